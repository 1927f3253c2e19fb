//! General utilities that do not depend on DNS: parallel execution, certificate fields and expiry,
//! hashing, I/O error messages, IP addresses, locks, Markdown escaping, metrics, child processes,
//! TLS clients, time formats, percent-encoding and the redaction of passwords in URLs.

pub mod cert_expiry;
pub(crate) mod hash;
pub mod io_error;
pub mod ip;
pub mod lock;
pub mod markdown;
pub mod metrics;
pub(crate) mod parallel;
pub mod processes;
pub mod redact;
pub mod text;
pub mod time;
pub mod tls_client;
pub mod uri;
mod x509;
