//! Recognizes files that are not what their name promises: Git LFS pointers, saved error pages, archives and
//! other programs' binary formats. Every reader uses this, so that it can report one error with the fix
//! instead of syntax errors.

use super::archives::ArchiveFormat;

/// What a file really is, judging by its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Archive(ArchiveFormat),
    /// The placeholder that Git checks out if Git LFS is not installed.
    GitLfsPointer,
    /// The placeholder of a file whose contents git-annex has not fetched.
    GitAnnexPointer,
    /// An HTML page, such as an error or sign-in page, or an XML document.
    WebPage,
    /// An HTTP response that was saved with its status line and headers.
    HttpResponse,
    /// A web server's error message in plain text or JSON, such as `404: Not Found`.
    DownloadError,
    /// A zone in BIND's binary `raw` format.
    BindRaw,
    /// A zone in the binary `map` format, which BIND had before 9.18.
    BindMap,
    /// BIND's journal of the changes to a zone (`.jnl`).
    BindJournal,
    /// A GeoIP database in MaxMind's format (`.mmdb`).
    GeoipDatabase,
    Sqlite,
    /// A certificate, key or PKCS #12 bundle in binary (DER) form.
    Der,
    /// A file encrypted with git-crypt.
    GitCrypt,
    /// A file encrypted with Ansible Vault, age or OpenPGP.
    Encrypted,
    /// A word processor's Rich Text Format.
    RichText,
    /// A PDF file, or a Word or Excel file in the format before 2007.
    OfficeDocument,
    /// A Windows shortcut or a macOS alias.
    Shortcut,
    /// The `._` file in which macOS stores another file's attributes.
    AppleDouble,
    /// Text in UTF-16, with or without a byte order mark.
    Utf16,
}

/// The kinds that a fixed sequence of bytes at the start of the file identifies.
const SIGNATURES: &[(&[u8], FileKind)] = &[
    (b"\0\0\0\x02\0\0\0\0", FileKind::BindRaw),
    (b"\0\0\0\x02\0\0\0\x01", FileKind::BindRaw),
    (b"\0\0\0\x03\0\0\0\0", FileKind::BindMap),
    (b"\0\0\0\x03\0\0\0\x01", FileKind::BindMap),
    (b";BIND LOG V9\n\0", FileKind::BindJournal),
    (b";BIND LOG V9.2\n\0", FileKind::BindJournal),
    (b"SQLite format 3\0", FileKind::Sqlite),
    (b"\0GITCRYPT\0", FileKind::GitCrypt),
    (b"%PDF-1.", FileKind::OfficeDocument),
    (b"%PDF-2.", FileKind::OfficeDocument),
    (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", FileKind::OfficeDocument),
    (b"L\0\0\0\x01\x14\x02\0", FileKind::Shortcut),
    (b"book\0\0\0\0mark", FileKind::Shortcut),
    (b"\0\x05\x16\x07\0\x02\0\0", FileKind::AppleDouble),
    (b"\xff\xfe", FileKind::Utf16),
    (b"\xfe\xff", FileKind::Utf16),
];

/// The kinds of text that their first characters identify, in any case and after any whitespace.
const TEXT_PREFIXES: &[(&str, FileKind)] = &[
    ("version https://git-lfs.github.com/spec/", FileKind::GitLfsPointer),
    ("version https://hawser.github.com/spec/", FileKind::GitLfsPointer),
    ("/annex/objects/", FileKind::GitAnnexPointer),
    ("<!--", FileKind::WebPage),
    ("HTTP/1.0 ", FileKind::HttpResponse),
    ("HTTP/1.1 ", FileKind::HttpResponse),
    ("HTTP/2 ", FileKind::HttpResponse),
    ("HTTP/3 ", FileKind::HttpResponse),
    ("$ANSIBLE_VAULT;", FileKind::Encrypted),
    ("age-encryption.org/v1", FileKind::Encrypted),
    ("-----BEGIN AGE ENCRYPTED FILE-----", FileKind::Encrypted),
    ("-----BEGIN PGP MESSAGE-----", FileKind::Encrypted),
    ("{\\rtf1", FileKind::RichText),
];

/// The tags that web pages and XML error responses start with. Other text can start with `<` too, such as a
/// syslog line or a Git conflict marker.
const OPENING_TAGS: &[&str] = &[
    "!doctype", "?xml", "html", "head", "body", "title", "meta", "script", "style", "link", "center", "div",
    "h1", "h2", "p", "pre", "a", "br", "error",
];

/// The complete plain-text bodies of failed downloads, without their status code.
const ERROR_PHRASES: &[&str] = &[
    "bad request",
    "unauthorized",
    "forbidden",
    "access denied",
    "not found",
    "page not found",
    "too many requests",
    "internal server error",
    "bad gateway",
    "service unavailable",
    "gateway timeout",
    "invalid license key",
    "invalid account id or license key",
];

/// A JSON error response has at least one of these keys.
const ERROR_KEYS: &[&str] = &["error", "errors", "message", "detail"];
/// The other keys that a JSON error response may have.
const ERROR_DETAIL_KEYS: &[&str] =
    &["code", "status", "statusCode", "success", "title", "type", "error_description", "documentation_url"];
/// The maximum size of a file that is considered as an error message in plain text or JSON.
const ERROR_BYTES_MAX: usize = 1024;

/// The marker that precedes the metadata at the end of a GeoIP database.
pub const MMDB_MARKER: &[u8] = b"\xab\xcd\xefMaxMind.com";
/// The maximum distance of [`MMDB_MARKER`] from the end of the file.
pub const MMDB_MARKER_WINDOW_BYTES: u64 = 128 << 10;
/// A GeoIP database has a zero byte within this many bytes, so other files need no search for the marker.
const MMDB_ZERO_WITHIN_BYTES: usize = 16;

impl FileKind {
    /// Recognizes a file from its contents. Returns `None` for anything else, including every text format
    /// that steerdns reads. The first kilobyte is enough, except for GeoIP databases and DER files.
    pub fn detect(bytes: &[u8]) -> Option<FileKind> {
        if let Some(format) = ArchiveFormat::detect(bytes) {
            return Some(FileKind::Archive(format));
        }
        // Checked early, because a database can start with the same bytes as BIND's formats.
        if bytes.iter().take(MMDB_ZERO_WITHIN_BYTES).any(|byte| *byte == 0) && has_mmdb_marker(bytes) {
            return Some(FileKind::GeoipDatabase);
        }
        let signed = SIGNATURES.iter().find(|(signature, _)| bytes.starts_with(signature));
        signed
            .map(|(_, kind)| *kind)
            .or_else(|| is_utf16_without_bom(bytes).then_some(FileKind::Utf16))
            .or_else(|| is_der(bytes).then_some(FileKind::Der))
            .or_else(|| detect_text(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).trim_ascii_start()))
    }

    /// A parser that skips invalid lines may find valid ones in a text file of the wrong kind, so it should
    /// report the kind only if it finds none.
    pub fn is_text(self) -> bool {
        matches!(
            self,
            FileKind::GitLfsPointer
                | FileKind::GitAnnexPointer
                | FileKind::WebPage
                | FileKind::HttpResponse
                | FileKind::DownloadError
                | FileKind::Encrypted
                | FileKind::RichText
        )
    }

    /// Returns the text that follows the file's path in an error: what the file is, and what to do. It never
    /// quotes the file, which may contain a secret.
    pub fn error_message(self) -> &'static str {
        match self {
            FileKind::Archive(format) => format.error_message(),
            FileKind::GitLfsPointer => {
                "is a Git LFS pointer, not the file itself; install Git LFS and run `git lfs pull` in the \
                 repository"
            }
            FileKind::GitAnnexPointer => {
                "is a git-annex pointer, not the file itself; run `git annex get` in the repository"
            }
            FileKind::WebPage => {
                "is an HTML or XML page, probably an error or sign-in page; check the URL and credentials, \
                 and download the raw file again with `curl --fail --location`"
            }
            FileKind::HttpResponse => {
                "starts with HTTP response headers; download it again without `curl --include` or \
                 `wget --save-headers`"
            }
            FileKind::DownloadError => {
                "is a web server's error message; check the URL and credentials, and download the file \
                 again with `curl --fail --location`"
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
            FileKind::Sqlite => {
                "is an SQLite database; export its contents as text, for example with `pdnsutil list-zone` \
                 for a PowerDNS zone"
            }
            FileKind::Der => {
                "is a certificate or key in binary (DER) form; convert it to PEM with \
                 `openssl x509 -inform der`, `openssl pkey -inform der` or `openssl pkcs12 -nodes`"
            }
            FileKind::GitCrypt => "is encrypted with git-crypt; run `git-crypt unlock` in the repository",
            FileKind::Encrypted => {
                "is encrypted; decrypt it with `ansible-vault decrypt`, `age --decrypt` or `gpg --decrypt`"
            }
            FileKind::RichText => "is in Rich Text Format (RTF); save it as plain text",
            FileKind::OfficeDocument => "is a PDF, Word or Excel document; save it as plain text or CSV",
            FileKind::Shortcut => {
                "is a Windows shortcut or a macOS alias; replace it with the file that it points to"
            }
            FileKind::AppleDouble => {
                "contains only macOS file attributes (AppleDouble); delete it, and use the file whose name \
                 does not start with `._`"
            }
            FileKind::Utf16 => "is encoded as UTF-16; save it as UTF-8",
        }
    }
}

/// Returns why a file with the contents `bytes` could not be parsed, as text that follows its path: what the
/// file really is if that is recognizable, and otherwise the parser's `reason`.
pub fn explain_parse_failure(bytes: &[u8], reason: impl Into<String>) -> String {
    FileKind::detect(bytes).map_or_else(|| reason.into(), |kind| kind.error_message().into())
}

/// Returns whether `bytes` look like a GeoIP database: the .mmdb metadata marker appears near their end.
pub fn has_mmdb_marker(bytes: &[u8]) -> bool {
    let tail = &bytes[bytes.len().saturating_sub(MMDB_MARKER_WINDOW_BYTES as usize)..];
    tail.windows(MMDB_MARKER.len()).any(|window| window == MMDB_MARKER)
}

/// `text` starts at the file's first visible character.
fn detect_text(text: &[u8]) -> Option<FileKind> {
    let has_prefix = |prefix: &str| {
        text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    };
    let prefixed = TEXT_PREFIXES.iter().find(|(prefix, _)| has_prefix(prefix));
    prefixed
        .map(|(_, kind)| *kind)
        .or_else(|| starts_with_html_tag(text).then_some(FileKind::WebPage))
        .or_else(|| is_error_response(text).then_some(FileKind::DownloadError))
}

/// Returns whether `text` starts with a tag that is usual at the start of an HTML page or XML document.
fn starts_with_html_tag(text: &[u8]) -> bool {
    let is_name_end = |byte: &u8| byte.is_ascii_whitespace() || b"/>".contains(byte);
    let name = text.strip_prefix(b"<").and_then(|rest| rest.split(is_name_end).next());
    name.is_some_and(|name| OPENING_TAGS.iter().any(|tag| name.eq_ignore_ascii_case(tag.as_bytes())))
}

/// Returns whether all of `text` is a web server's error message, in plain text or as a JSON object.
fn is_error_response(text: &[u8]) -> bool {
    if text.len() > ERROR_BYTES_MAX {
        return false;
    }
    if let Ok(serde_json::Value::Object(object)) = serde_json::from_slice(text) {
        let keys = || object.keys().map(String::as_str);
        return keys().any(|key| ERROR_KEYS.contains(&key))
            && keys().all(|key| ERROR_KEYS.contains(&key) || ERROR_DETAIL_KEYS.contains(&key));
    }
    let text = String::from_utf8_lossy(text);
    let phrase = text.trim_start_matches(|c: char| c.is_ascii_digit() || ": -".contains(c));
    ERROR_PHRASES.iter().any(|known| phrase.trim_end().trim_end_matches('.').eq_ignore_ascii_case(known))
}

/// Returns whether `bytes` start with four ASCII characters in UTF-16, in either byte order.
fn is_utf16_without_bom(bytes: &[u8]) -> bool {
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let Some(start) = bytes.first_chunk::<8>() else { return false };
    [(0, 1), (1, 0)]
        .into_iter()
        .any(|(low, high)| start.chunks_exact(2).all(|unit| is_text(unit[low]) && unit[high] == 0))
}

/// Returns whether `bytes` are exactly one ASN.1 sequence in DER that starts with another sequence or a
/// version number, as certificates and keys do.
fn is_der(bytes: &[u8]) -> bool {
    let (len, content) = match bytes {
        [0x30, 0x82, high, low, content @ ..] => (u16::from_be_bytes([*high, *low]), content),
        [0x30, 0x81, len, content @ ..] | [0x30, len @ 0..=0x7f, content @ ..] => (u16::from(*len), content),
        _ => return false,
    };
    content.len() == usize::from(len) && matches!(content, [0x30, 0x81 | 0x82, ..] | [0x02, 0x01, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_recognized_by_their_contents() {
        let cases: &[(&[u8], FileKind)] = &[
            (
                b"version https://git-lfs.github.com/spec/v1\noid sha256:50d8\nsize 6\n",
                FileKind::GitLfsPointer,
            ),
            (b"\xef\xbb\xbfversion https://git-lfs.github.com/spec/v1\r\n", FileKind::GitLfsPointer),
            (b"/annex/objects/SHA256E-s6--50d8.mmdb\n", FileKind::GitAnnexPointer),
            (b"\n\n\n<!DOCTYPE html>\n<html lang=\"en\">", FileKind::WebPage),
            (b"<HTML><HEAD>\n<TITLE>Access Denied</TITLE>", FileKind::WebPage),
            (b"<?xml version=\"1.0\"?>\n<Error><Code>NoSuchKey</Code></Error>", FileKind::WebPage),
            (b"<a href=\"https://example.com/\">Found</a>.\n", FileKind::WebPage),
            (b"HTTP/2 200 \r\ncontent-type: text/csv\r\n\r\n", FileKind::HttpResponse),
            (b"404: Not Found", FileKind::DownloadError),
            (b"404 page not found\n", FileKind::DownloadError),
            (b"Invalid license key\n", FileKind::DownloadError),
            (br#"{"message": "Not Found", "status": "404"}"#, FileKind::DownloadError),
            (b"\0\0\0\x02\0\0\0\x01\x6b\x2a\xc4\x04", FileKind::BindRaw),
            (b"\0\0\0\x02\0\0\0\0\x6b\x2a\xc4\x04", FileKind::BindRaw),
            (b"\0\0\0\x03\0\0\0\x01\x6b\x2a\xc4\x04", FileKind::BindMap),
            (b";BIND LOG V9.2\n\0\0\0\0\x01", FileKind::BindJournal),
            (b"\0\0\0\x02\0\0\0\x01\xab\xcd\xefMaxMind.com\xe9", FileKind::GeoipDatabase),
            (b"SQLite format 3\0\x10\0", FileKind::Sqlite),
            (b"\x30\x82\0\x04\x30\x82\0\0", FileKind::Der),
            (b"\x30\x03\x02\x01\0", FileKind::Der),
            (b"\0GITCRYPT\0\x9c", FileKind::GitCrypt),
            (b"$ANSIBLE_VAULT;1.1;AES256\n6231", FileKind::Encrypted),
            (b"{\\rtf1\\ansi\\ansicpg1252", FileKind::RichText),
            (b"%PDF-1.7\n", FileKind::OfficeDocument),
            (b"L\0\0\0\x01\x14\x02\0\0", FileKind::Shortcut),
            (b"\0\x05\x16\x07\0\x02\0\0Mac OS X", FileKind::AppleDouble),
            (b"\xff\xfe$\0", FileKind::Utf16),
            (b"$\0T\0T\0L\0", FileKind::Utf16),
            (b"\0$\0T\0T\0L", FileKind::Utf16),
            (b"\x1f\x8b\x08\0", FileKind::Archive(ArchiveFormat::Gzip)),
            (b"7z\xbc\xaf\x27\x1c\0\x04", FileKind::Archive(ArchiveFormat::SevenZip)),
            (b"Rar!\x1a\x07\x01\0", FileKind::Archive(ArchiveFormat::Rar)),
            (b"\x04\x22\x4d\x18\x64", FileKind::Archive(ArchiveFormat::Lz4)),
        ];
        for (bytes, kind) in cases {
            assert_eq!(FileKind::detect(bytes), Some(*kind), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn similar_text_in_a_supported_format_is_not_recognized() {
        for text in [
            "",
            "version TXT \"https://git-lfs.github.com/spec/v1\"\n",
            "; <html>\n@ TXT \"<html>\"\n",
            ";BIND LOG V9\n@ A 192.0.2.1\n",
            "<<<<<<< HEAD\n",
            "<134>Oct 11 22:14:15 edge nginx: 192.0.2.1,fra,1200\n",
            "404 PTR not-found.example.com.\n",
            "forbidden A 192.0.2.1\n",
            "{}",
            r#"{"message": "ok", "client": "192.0.2.1"}"#,
            "{\"message\": \"a\"}\n{\"message\": \"b\"}\n",
            "0 0123456789012345678901234567890\n",
            "-----BEGIN CERTIFICATE-----\n",
        ] {
            assert_eq!(FileKind::detect(text.as_bytes()), None, "{text}");
        }
    }
}
