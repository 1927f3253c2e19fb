//! I/O errors of connections in an operator's words.

use std::io;

/// The text for a refused connection, which proves that the host is reachable.
pub const REFUSED: &str = "refused";

/// What an error means, e.g. `refused`. Rare ones have the system's own text.
pub fn words(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => REFUSED.into(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => "reset".into(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionAborted => "closed".into(),
        io::ErrorKind::HostUnreachable => "host unreachable".into(),
        io::ErrorKind::NetworkUnreachable => "network unreachable".into(),
        io::ErrorKind::TimedOut => "timed out".into(),
        io::ErrorKind::PermissionDenied => "forbidden by a firewall on the way".into(),
        _ => error.to_string(),
    }
}
