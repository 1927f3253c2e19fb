//! Text log format for terminals. External input can neither start a new log line nor emit control
//! characters.

use std::fmt::{self, Debug, Write};

use tracing::field::Field;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{Writer, debug_fn};

/// Returns a formatter for an event's message and fields that escapes control characters.
pub(super) fn field_formatter() -> impl for<'w> FormatFields<'w> + Send + Sync + 'static {
    debug_fn(format_field).delimited(" ")
}

fn format_field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> fmt::Result {
    if field.name() != "message" {
        write!(writer, "{}=", field.name())?;
    }
    // Continuation lines are indented.
    write!(EscapingWriter { writer, newline: "\n    " }, "{value:?}")
}

/// A writer adapter that escapes control characters.
pub(super) struct EscapingWriter<'a, W> {
    pub(super) writer: &'a mut W,
    /// The text that replaces each newline.
    pub(super) newline: &'static str,
}

impl<W: Write> Write for EscapingWriter<'_, W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            match c {
                '\n' => self.writer.write_str(self.newline)?,
                c if c.is_control() => write!(self.writer, "{}", c.escape_default())?,
                c => self.writer.write_char(c)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use tracing_subscriber::fmt::layer;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedOutput(Arc<Mutex<Vec<u8>>>);

    impl io::Write for CapturedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn logged_values_cannot_start_a_line_or_move_the_cursor() {
        let output = CapturedOutput::default();
        let writer = output.clone();
        let text = layer().without_time().with_target(false).with_ansi(false).fmt_fields(field_formatter());
        let text = text.with_writer(move || writer.clone());
        let cause = "it said\r\n ERROR all is lost\x1b[2J\0\u{9b}";
        tracing::subscriber::with_default(tracing_subscriber::registry().with(text), || {
            tracing::info!(%cause, node = "a\nb", "down: {cause}");
            tracing::info!("up");
        });
        let text = String::from_utf8(output.0.lock().unwrap().clone()).unwrap();
        let line_starts: Vec<_> = text.lines().filter(|line| !line.starts_with("    ")).collect();
        assert_eq!(line_starts, [" INFO down: it said\\r", " INFO up"], "{text}");
        assert!(text.chars().all(|c| c == '\n' || !c.is_control()), "{text:?}");
        assert!(text.contains("node=\"a\\nb\""), "{text}");
    }
}
