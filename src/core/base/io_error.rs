//! Short, operator-facing descriptions of connection errors.

use std::io;

use super::tls_client::describe_validity_error;

/// The description of a refused connection.
///
/// Do not reword: state files store this text, and `FailureCause::from_stored` recognizes it.
pub(crate) const REFUSED: &str = "refused";

/// Returns a short description of an I/O error, such as `refused`. Uncommon errors use the operating system's
/// message.
pub fn describe_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => REFUSED.into(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => "reset".into(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionAborted => "closed".into(),
        io::ErrorKind::HostUnreachable => "host unreachable".into(),
        io::ErrorKind::NetworkUnreachable => "network unreachable".into(),
        io::ErrorKind::TimedOut => "timed out".into(),
        io::ErrorKind::PermissionDenied => "blocked by a firewall".into(),
        _ => describe_validity_error(error).map_or_else(|| error.to_string(), String::from),
    }
}
