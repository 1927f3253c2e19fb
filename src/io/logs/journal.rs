//! Structured logging to journald over its native protocol: <https://systemd.io/JOURNAL_NATIVE_PROTOCOL>.
//!
//! Each value becomes a journal field (`journalctl CLUSTER=sin`) and is also appended to the message text,
//! since that is all `journalctl` shows by default. Existing crates for this protocol write on the logging
//! thread, where a stalled journald would delay the publisher.

use std::fmt::{Debug, Write as _};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::{env, fs};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_appender::non_blocking::NonBlocking;
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::text::EscapingWriter;

pub(super) const SOCKET_PATH: &str = "/run/systemd/journal/socket";
/// The maximum length of a field value in bytes. A datagram holds about 200,000.
const MAX_FIELD_LEN: usize = 48 * 1024;

/// Returns whether file descriptor `fd` is connected to journald, according to systemd's `JOURNAL_STREAM`.
pub(super) fn is_journal_stream(fd: u8) -> bool {
    let Ok(stream) = env::var("JOURNAL_STREAM") else { return false };
    let metadata = fs::metadata(format!("/proc/self/fd/{fd}"));
    metadata.is_ok_and(|metadata| stream == format!("{}:{}", metadata.dev(), metadata.ino()))
}

/// A writer to journald's socket. Each write is one message.
#[derive(Debug)]
pub(super) struct JournalSocket {
    socket: UnixDatagram,
    /// Resolved for each message, since journald may restart.
    path: PathBuf,
}

impl JournalSocket {
    /// Creates an unbound socket. Does not check that `path` exists.
    pub(super) fn new(path: PathBuf) -> io::Result<JournalSocket> {
        Ok(JournalSocket { socket: UnixDatagram::unbound()?, path })
    }
}

impl Write for JournalSocket {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        self.socket.send_to(message, &self.path)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A tracing layer that writes each event as a journald message.
#[derive(derive_more::Debug)]
#[debug("Journal")]
pub(super) struct JournalLayer(NonBlocking);

impl JournalLayer {
    pub(super) fn new(writer: NonBlocking) -> JournalLayer {
        JournalLayer(writer)
    }
}

impl<S: Subscriber> Layer<S> for JournalLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let priority = match *event.metadata().level() {
            Level::ERROR => "3",
            Level::WARN => "4",
            Level::INFO => "6",
            Level::DEBUG | Level::TRACE => "7",
        };
        let mut message = JournalEntry::default();
        event.record(&mut message);
        let text = format!("{}{}", message.text, message.fields_text);
        message.append_field("MESSAGE", &text);
        message.append_field("PRIORITY", priority);
        message.append_field("SYSLOG_IDENTIFIER", "steerdns");
        let _ = self.0.clone().write_all(&message.encoded);
    }
}

#[derive(Debug, Default)]
struct JournalEntry {
    text: String,
    /// The fields formatted as text, to be appended to the message text.
    fields_text: String,
    encoded: Vec<u8>,
}

impl JournalEntry {
    /// Appends a field in journald's native format, truncating an overlong value. A multi-line value is
    /// length-prefixed.
    fn append_field(&mut self, name: &str, value: &str) {
        let value = &value.as_bytes()[..value.len().min(MAX_FIELD_LEN)];
        self.encoded.extend(name.as_bytes());
        if value.contains(&b'\n') {
            self.encoded.push(b'\n');
            self.encoded.extend((value.len() as u64).to_le_bytes());
        } else {
            self.encoded.push(b'=');
        }
        self.encoded.extend(value);
        self.encoded.push(b'\n');
    }
}

impl Visit for JournalEntry {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    /// Escapes control characters other than newlines. The `message` field becomes the entry's text; any
    /// other becomes an uppercase journald field and is also appended to the text.
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // `journalctl` hides messages that contain control characters other than newlines.
        let mut text = String::new();
        let _ = write!(EscapingWriter { writer: &mut text, newline: "\n" }, "{value:?}");
        if field.name() == "message" {
            self.text = text;
            return;
        }
        let name = field.name().replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
        self.append_field(&name, &text);
        self.fields_text += &format!(" {}={text}", field.name());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn values_are_sent_as_fields_and_repeated_in_the_message() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let journald = UnixDatagram::bind(&path).unwrap();
        journald.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let (writer, _worker_guard) = tracing_appender::non_blocking(JournalSocket::new(path).unwrap());
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(JournalLayer::new(writer)),
            || {
                tracing::warn!(cluster = "sin", verdict = %"down", "type" = 7, "suspect -> down");
                tracing::info!("two\nPRIORITY=0\x07");
            },
        );
        let received = || {
            let mut buf = [0; 4096];
            let len = journald.recv(&mut buf).unwrap();
            buf[..len].to_vec()
        };
        let text = String::from_utf8(received()).unwrap();
        let message = "MESSAGE=suspect -> down cluster=sin verdict=down type=7";
        let expected =
            ["CLUSTER=sin", "VERDICT=down", "TYPE=7", message, "PRIORITY=4", "SYSLOG_IDENTIFIER=steerdns"];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
        // A multi-line value is length-prefixed, so none of its lines is parsed as a field.
        let forged = received();
        assert!(
            forged.starts_with(b"MESSAGE\n\x13\0\0\0\0\0\0\0two\nPRIORITY=0\\u{7}\nPRIORITY=6\n"),
            "{}",
            forged.escape_ascii()
        );
    }
}
