//! Tools that know nothing of DNS: two threads, dates and other fields of certificates, connection errors, locks, Markdown, metrics,
//! private directories, processes, TLS clients, percent-encoding.

pub mod both;
pub mod expiry;
pub mod io_error;
pub mod lock;
pub mod markdown;
pub mod metrics;
pub mod private_dir;
pub mod processes;
pub mod tls_client;
pub mod uri;
mod x509;
