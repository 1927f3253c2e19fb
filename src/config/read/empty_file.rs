//! Detects empty files. A full disk, an interrupted copy or a failed template can leave an empty file, which
//! is valid TOML.

/// Returns whether a file contains anything other than whitespace, a byte order mark and NUL bytes (which
/// file systems leave after a crash). Comments count as content, because an operator may comment out
/// everything on purpose.
pub fn has_content(bytes: &[u8]) -> bool {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    bytes.iter().any(|byte| !byte.is_ascii_whitespace() && *byte != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_is_not_content_but_comments_are() {
        for empty in ["", " \r\n\t\n", "\u{feff}", "\u{feff}\n", "\0\0\0\n\0"] {
            assert!(!has_content(empty.as_bytes()), "{empty:?}");
        }
        assert!(has_content(b"# [service.play]\n") && has_content(b"\xff"));
    }
}
