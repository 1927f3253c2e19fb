//! The error type of probes, which distinguishes target failures from local errors.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use hyper::StatusCode;

use steerdns_core::base::io_error;
use steerdns_core::base::text::to_single_line;
use steerdns_core::health::verdict::FailureCause;

/// Maximum length of text taken from a target.
const MAX_MESSAGE_CHARS: usize = 160;

#[derive(Debug)]
pub(super) enum ProbeError {
    Target(FailureCause),
    /// An error on this server, so nothing was learned about the target.
    Local(Arc<str>),
    /// The probe could not leave this server, for example because of a missing route or the local firewall.
    NoRoute(Arc<str>),
    /// It is too early to tell whether the target works.
    Undecided,
}

impl ProbeError {
    /// Blames the target for failing at `layer`, such as `tls`. `message` may come from it: it is sanitized,
    /// and query strings are redacted.
    pub(super) fn at_layer(layer: &'static str, message: impl AsRef<str>) -> ProbeError {
        ProbeError::Target(FailureCause::new(layer, sanitize_line(&redact_query_strings(message.as_ref()))))
    }

    /// `details` follows the code in the message, and is treated as in [`ProbeError::at_layer`].
    pub(super) fn http_status(status: StatusCode, details: impl AsRef<str>) -> ProbeError {
        let message = format!("{} {}", status.as_u16(), redact_query_strings(details.as_ref()));
        ProbeError::Target(FailureCause::http_status(status.as_u16(), sanitize_line(&message)))
    }

    pub(super) fn refused(layer: &'static str) -> ProbeError {
        ProbeError::Target(FailureCause::refused(layer))
    }

    /// Converts an I/O error that is known to be the target's fault.
    pub(super) fn from_target_io(layer: &'static str, error: &io::Error) -> ProbeError {
        match error.kind() {
            io::ErrorKind::ConnectionRefused => ProbeError::refused(layer),
            _ => ProbeError::at_layer(layer, io_error::describe_error(error)).caused_by(error),
        }
    }

    /// Invalid data, such as a TLS alert or an expired certificate, is a response at any layer.
    pub(super) fn caused_by(self, error: &io::Error) -> ProbeError {
        if error.kind() == io::ErrorKind::InvalidData { self.after_response() } else { self }
    }

    /// Names the probed address of a hostname.
    pub(super) fn at_address(self, ip: IpAddr) -> ProbeError {
        match self {
            ProbeError::Target(cause) => {
                let message = format!("{} (at {ip})", cause.message).into();
                ProbeError::Target(FailureCause { message, ..cause })
            }
            local => local,
        }
    }

    pub(super) fn after_response(self) -> ProbeError {
        match self {
            ProbeError::Target(cause) => ProbeError::Target(FailureCause { has_response: true, ..cause }),
            local => local,
        }
    }

    /// For an established connection. Running out of buffers or memory is blamed on this server, and anything
    /// else on the target.
    pub(super) fn from_io(layer: &'static str, error: &io::Error) -> ProbeError {
        match error.raw_os_error() {
            Some(libc::ENOBUFS | libc::ENOMEM) => ProbeError::Local(sanitize_line(&error.to_string())),
            _ => ProbeError::from_target_io(layer, error),
        }
    }
}

/// Converts untrusted text into one short line without control characters, safe for logs, terminals and
/// responses.
pub(super) fn sanitize_line(text: &str) -> Arc<str> {
    to_single_line(text, MAX_MESSAGE_CHARS).trim().into()
}

/// Replaces the query string of each path, URL or stream name in `text` with `?…`, because query strings
/// contain keys and tokens.
pub(super) fn redact_query_strings(text: &str) -> String {
    let redact_token = |token: &str| {
        let is_end = |c: char| c.is_whitespace() || c == '`';
        let (token, end) = token.split_at(token.find(is_end).unwrap_or(token.len()));
        match token.split_once('?') {
            Some((before, query)) if query.contains(char::is_alphanumeric) => format!("{before}?…{end}"),
            _ => format!("{token}{end}"),
        }
    };
    text.split_inclusive(|c: char| c.is_whitespace() || c == '`').map(redact_token).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_strings_are_redacted() {
        let text = "401 for `/api?secret=abc`, rtmp://a/b?k=1&l=2 is refused: is the key right? Why?!";
        assert_eq!(
            redact_query_strings(text),
            "401 for `/api?…`, rtmp://a/b?… is refused: is the key right? Why?!"
        );
    }

    #[test]
    fn untrusted_text_becomes_one_short_line() {
        assert_eq!(&*sanitize_line("\x1b[2J evil\r\nlog line\0"), "[2J evil  log line");
        assert_eq!(sanitize_line(&"x".repeat(100_000)).len(), MAX_MESSAGE_CHARS);
    }
}
