//! Recognizes files that are not what their name promises: Git LFS pointers, saved web pages, archives and
//! other programs' binary formats. Every reader uses this, so that it can report one error with the fix
//! instead of syntax errors.

/// What a file really is, judging by its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Gzip,
    Tar,
    /// The placeholder that Git checks out if Git LFS is not installed.
    GitLfsPointer,
    /// An HTML page, such as an error or sign-in page, or an XML document.
    WebPage,
    /// A zone in BIND's binary `raw` format.
    BindRaw,
    /// A zone in the binary `map` format, which BIND had before 9.18.
    BindMap,
    /// BIND's journal of the changes to a zone (`.jnl`).
    BindJournal,
    /// A GeoIP database in MaxMind's format (`.mmdb`).
    GeoipDatabase,
    /// Text in UTF-16 with a byte order mark.
    Utf16,
    /// Any other binary format, with its usual extension.
    Binary(&'static str),
}

/// The formats that `infer` lacks.
const SIGNATURES: &[(&[u8], FileKind)] = &[
    (b"version https://git-lfs.github.com/spec/", FileKind::GitLfsPointer),
    (b"\0\0\0\x02\0\0\0", FileKind::BindRaw),
    (b"\0\0\0\x03\0\0\0", FileKind::BindMap),
    (b";BIND LOG V9\n\0", FileKind::BindJournal),
    (b";BIND LOG V9.2\n\0", FileKind::BindJournal),
    (b"\xff\xfe", FileKind::Utf16),
    (b"\xfe\xff", FileKind::Utf16),
];
/// How many bytes identify a file, except for a GeoIP database.
const HEAD_BYTES: usize = 1024;
/// The marker that precedes the metadata at the end of a GeoIP database.
pub const MMDB_MARKER: &[u8] = b"\xab\xcd\xefMaxMind.com";
/// The maximum distance of [`MMDB_MARKER`] from the end of the file.
pub const MMDB_MARKER_WINDOW_BYTES: u64 = 128 << 10;
/// A GeoIP database has a zero byte within this many bytes, so other files need no search for the marker.
const MMDB_ZERO_WITHIN_BYTES: usize = 16;

impl FileKind {
    /// Returns `None` for anything else, including every text format that steerdns reads.
    pub fn detect(bytes: &[u8]) -> Option<FileKind> {
        let head = &bytes[..bytes.len().min(HEAD_BYTES)];
        if infer::archive::is_gz(head) {
            return Some(FileKind::Gzip);
        }
        // Text can start like a binary format, as a record for `MZ` does.
        let is_binary = head.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
        if is_binary && infer::archive::is_tar(head) {
            return Some(FileKind::Tar);
        }
        // A database can start with the same bytes as other formats.
        if head.iter().take(MMDB_ZERO_WITHIN_BYTES).any(|byte| *byte == 0) && has_mmdb_marker(bytes) {
            return Some(FileKind::GeoipDatabase);
        }
        if let Some((_, kind)) = SIGNATURES.iter().find(|(signature, _)| head.starts_with(signature)) {
            return Some(*kind);
        }

        match infer::get(head)?.extension() {
            "html" | "xml" => Some(FileKind::WebPage),
            extension => is_binary.then_some(FileKind::Binary(extension)),
        }
    }

    /// A parser that skips invalid lines may find valid ones in a text file of the wrong kind, so it should
    /// report the kind only if it finds none.
    pub fn is_text(self) -> bool {
        matches!(self, FileKind::GitLfsPointer | FileKind::WebPage)
    }

    /// Returns the text that follows the file's path in an error: what the file is, and what to do. It never
    /// quotes the file, which may contain a secret.
    pub fn error_message(self) -> String {
        let message = match self {
            FileKind::Gzip => {
                "is a gzip archive: unpack it with `gunzip`, or with `tar xzf` if it is a .tar.gz"
            }
            FileKind::Tar => "is a tar archive: unpack it with `tar xf`",
            FileKind::GitLfsPointer => {
                "is a Git LFS pointer, not the file itself; install Git LFS and run `git lfs pull` in the \
                 repository"
            }
            FileKind::WebPage => {
                "is an HTML or XML page, probably an error or sign-in page; check the URL and credentials, \
                 and download the raw file again with `curl --fail --location`"
            }
            FileKind::BindRaw => {
                "is a zone in BIND's raw format; convert it to text with \
                 `named-compilezone -f raw -F text -o OUT ZONE FILE`"
            }
            FileKind::BindMap => {
                "is a zone in BIND's map format; convert it to text with \
                 `named-compilezone -f map -F text -o OUT ZONE FILE`"
            }
            FileKind::BindJournal => {
                "is a BIND journal, which contains only a zone's recent changes; run `rndc sync` and use \
                 the zone file, or run `steerdns import bind`"
            }
            FileKind::GeoipDatabase => {
                "is a GeoIP database (.mmdb); list it in `databases` under `[geoip]` instead"
            }
            FileKind::Utf16 => "is encoded as UTF-16; save it as UTF-8",
            FileKind::Binary(extension) => {
                return format!("is a binary `.{extension}` file; unpack or convert it");
            }
        };
        message.into()
    }
}

/// Returns why a file with the contents `bytes` could not be parsed, as text that follows its path: what the
/// file really is if that is recognizable, and otherwise the parser's `reason`.
pub fn explain_parse_failure(bytes: &[u8], reason: impl Into<String>) -> String {
    FileKind::detect(bytes).map_or_else(|| reason.into(), FileKind::error_message)
}

/// Returns whether `bytes` look like a GeoIP database: the .mmdb metadata marker appears near their end.
pub fn has_mmdb_marker(bytes: &[u8]) -> bool {
    let tail = &bytes[bytes.len().saturating_sub(MMDB_MARKER_WINDOW_BYTES as usize)..];
    tail.windows(MMDB_MARKER.len()).any(|window| window == MMDB_MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_recognized_by_their_contents() {
        let cases: &[(&[u8], FileKind)] = &[
            (b"version https://git-lfs.github.com/spec/v1\noid sha256:50d8\n", FileKind::GitLfsPointer),
            (b"\n\n\n<!DOCTYPE html>\n<html lang=\"en\">", FileKind::WebPage),
            (b"<?xml version=\"1.0\"?>\n<Error><Code>NoSuchKey</Code></Error>", FileKind::WebPage),
            (b"\0\0\0\x02\0\0\0\x01\x6b\x2a\xc4\x04", FileKind::BindRaw),
            (b"\0\0\0\x03\0\0\0\x01\x6b\x2a\xc4\x04", FileKind::BindMap),
            (b";BIND LOG V9.2\n\0\0\0\0\x01", FileKind::BindJournal),
            (b"\0\0\0\x02\0\0\0\x01\xab\xcd\xefMaxMind.com\xe9", FileKind::GeoipDatabase),
            (b"SQLite format 3\0\x10\0", FileKind::Binary("sqlite")),
            (b"\xff\xfe$\0", FileKind::Utf16),
            (b"\x1f\x8b\x08\0", FileKind::Gzip),
        ];
        for (bytes, kind) in cases {
            assert_eq!(FileKind::detect(bytes), Some(*kind), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn similar_text_in_a_supported_format_is_not_recognized() {
        for text in [
            "",
            "MZ A 192.0.2.1\n",
            "BM,sin,12\n",
            "version TXT \"https://git-lfs.github.com/spec/v1\"\n",
            "; <html>\n@ TXT \"<html>\"\n",
            ";BIND LOG V9\n@ A 192.0.2.1\n",
            "<<<<<<< HEAD\n",
            "<134>Oct 11 22:14:15 edge nginx: 192.0.2.1,fra,1200\n",
            "-----BEGIN CERTIFICATE-----\n",
        ] {
            assert_eq!(FileKind::detect(text.as_bytes()), None, "{text}");
        }
    }
}
