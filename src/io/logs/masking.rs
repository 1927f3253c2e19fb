//! Masks the credentials of URLs in log output, whatever its format and whichever module or library logs them.

use std::io::{self, Write};

use steerdns_core::base::redact::mask_url_credentials;

/// A writer adapter that masks the credentials of URLs. Each write must be one complete log message.
pub(super) struct MaskingWriter<W>(pub(super) W);

impl<W: Write> Write for MaskingWriter<W> {
    /// Writes all of `message`, with the user name and password of each URL overwritten by asterisks.
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        self.0.write_all(&mask_url_credentials(message))?;
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_masked_without_breaking_json_or_journal_messages() {
        let json = r#"{"message":"cannot fetch http://ana:pw@a.example/x","to":"ops@example.com"}"#;
        let journal = "MESSAGE\n\x18\0\0\0\0\0\0\0failed:\nhttp://ana:pw@a/\nPRIORITY=3\n";
        for message in [json, journal] {
            let mut writer = MaskingWriter(Vec::new());
            writer.write_all(message.as_bytes()).unwrap();
            assert_eq!(String::from_utf8(writer.0).unwrap(), message.replace("ana:pw", "******"));
        }
    }
}
