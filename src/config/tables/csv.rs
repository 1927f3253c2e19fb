//! A lenient CSV parser for published feeds and spreadsheet exports: RFC 4180 and common variants.
//!
//! ```text
//! encoding    UTF-8, or UTF-16 with a byte order mark
//! line ends   LF, CRLF or CR
//! separators  comma, semicolon (in locales with a decimal comma) or tab
//! comments    from `#` to the end of the line, except inside a quoted field
//! ```

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan};
use crate::text::file_kind::FileKind;
use steerdns_core::base::text::format_count;

/// The possible field separators. `CsvLine::detect_separator` detects the one that a line uses.
pub(crate) const SEPARATORS: [u8; 3] = *b",;\t";
/// Excel declares a file's separator on a separate first line: `sep=;`.
const SEPARATOR_LINE: &str = "sep=";
/// Maximum number of warnings per file.
const WARNINGS_MAX: usize = 100;
/// After this many invalid lines without a valid one, the file is assumed to have another format, and parsing
/// stops.
const ABORT_AFTER_INVALID_LINES: usize = 100;

/// Returns what a file really is if [`decode_text`] cannot turn its contents, `bytes`, into lines of text.
pub fn detect_undecodable(bytes: &[u8]) -> Option<FileKind> {
    FileKind::detect(bytes).filter(|kind| !kind.is_text() && *kind != FileKind::Utf16)
}

/// An invalid byte affects only its own field. Converts line endings to LF.
pub fn decode_text(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.replace("\r\n", "\n").replace('\r', "\n")
}

pub(crate) const MISENCODED: &str = "is not valid UTF-8; save the file as UTF-8";

/// Returns whether [`decode_text`] met another encoding in `line`, other than in a comment.
pub(crate) fn is_misencoded(line: &str) -> bool {
    line.split('#').next().unwrap_or_default().contains([char::REPLACEMENT_CHARACTER, '\0'])
}

/// A CSV field and its position in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CsvField<'t> {
    /// The text of the field, without surrounding quotes and whitespace.
    pub text: Cow<'t, str>,
    /// The byte range of the field in the file, including quotes.
    pub span: Range<usize>,
}

/// A line that is neither empty nor a comment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CsvLine<'t> {
    /// The line without its terminator.
    pub text: &'t str,
    /// The byte offset of the line in the file.
    pub start: usize,
}

/// Returns the lines of the CSV `text` that hold data. Skips empty lines, `#` comments, lines with only
/// separators, and Excel's `sep=` line.
pub(crate) fn data_lines(text: &str) -> impl Iterator<Item = CsvLine<'_>> {
    let mut next = 0;
    let all = text.split_inclusive('\n').map(move |line| {
        let start = next;
        next += line.len();
        CsvLine { text: line.trim_end_matches(['\n', '\r']), start }
    });
    all.filter(|line| {
        let first = line.text.trim_start().trim_start_matches('"').trim_start();
        let has_only_separators =
            first.bytes().all(|byte| SEPARATORS.contains(&byte) || b"\" ".contains(&byte));
        !has_only_separators && !first.starts_with('#') && !first.starts_with(SEPARATOR_LINE)
    })
}

impl<'t> CsvLine<'t> {
    pub(crate) fn span(&self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }

    /// Returns the first separator character outside quotes, or a comma if there is none.
    pub(crate) fn detect_separator(&self) -> u8 {
        let mut is_quoted = false;
        let found = self.text.bytes().find(|byte| {
            is_quoted ^= *byte == b'"';
            !is_quoted && SEPARATORS.contains(byte)
        });
        found.unwrap_or(b',')
    }

    /// A quoted field may contain separators and `#`, and escapes a quote by doubling it. The error is the
    /// byte range from an unclosed quote to the end of the line.
    pub(crate) fn split_fields(
        &self,
        separator: u8,
        fields: &mut Vec<CsvField<'t>>,
    ) -> Result<(), Range<usize>> {
        self.split_fields_until(separator, Some(b'#'), fields)
    }

    /// Like `split_fields`, but stops at the first unquoted `comment` character.
    pub(crate) fn split_fields_until(
        &self,
        separator: u8,
        comment: Option<u8>,
        fields: &mut Vec<CsvField<'t>>,
    ) -> Result<(), Range<usize>> {
        fields.clear();
        let bytes = self.text.as_bytes();
        let mut offset = 0;
        loop {
            let field_start = offset;
            offset += bytes[offset..].iter().take_while(|byte| **byte == b' ').count();
            if bytes.get(offset) == Some(&b'"') {
                let quote = offset;
                offset = find_closing_quote(bytes, quote + 1)
                    .ok_or(self.start + quote..self.start + bytes.len())?;
            }
            let end = bytes[offset..].iter().position(|byte| *byte == separator || Some(*byte) == comment);
            offset = end.map_or(bytes.len(), |end| offset + end);
            fields.push(self.parse_field(field_start..offset));
            if bytes.get(offset) != Some(&separator) {
                return Ok(());
            }
            offset += 1;
        }
    }

    /// Trims and unquotes the field at `span`, which is relative to the line.
    fn parse_field(&self, span: Range<usize>) -> CsvField<'t> {
        let raw = &self.text[span.clone()];
        let text = raw.trim();
        let first = self.start + span.start + raw.len() - raw.trim_start().len();
        let quoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).map(str::trim);
        let unquoted = match quoted {
            Some(quoted) if quoted.contains("\"\"") => quoted.replace("\"\"", "\"").into(),
            Some(quoted) => quoted.into(),
            None => text.into(),
        };
        CsvField { text: unquoted, span: first..first + text.len() }
    }
}

/// Returns the offset just past the quote that closes a quoted CSV field, searching from `offset` and
/// skipping doubled quotes. Returns `None` if there is none.
fn find_closing_quote(bytes: &[u8], mut offset: usize) -> Option<usize> {
    loop {
        offset += bytes.get(offset..)?.iter().position(|byte| *byte == b'"')? + 1;
        match bytes.get(offset) {
            Some(b'"') => offset += 1,
            _ => return Some(offset),
        }
    }
}

/// Collects the warnings about a CSV file, whose invalid lines are skipped while the rest is used.
pub(crate) struct CsvDiagnostics<'s> {
    source: &'s Arc<SourceFile>,
    diagnostics: Vec<Diagnostic>,
    /// The total number of warnings, including those over the limit.
    warning_count: usize,
    skipped_lines: usize,
}

impl<'s> CsvDiagnostics<'s> {
    pub(crate) fn new(source: &'s Arc<SourceFile>) -> CsvDiagnostics<'s> {
        CsvDiagnostics { source, diagnostics: Vec::new(), warning_count: 0, skipped_lines: 0 }
    }

    /// `describe` returns the message and hint. Warnings over the limit are only counted, without calling it.
    pub(crate) fn warn(&mut self, span: &Range<usize>, describe: impl FnOnce() -> (String, Option<String>)) {
        self.warning_count += 1;
        if self.warning_count <= WARNINGS_MAX {
            let (message, hint) = describe();
            self.diagnostics
                .push(Diagnostic { hint, ..Diagnostic::warning(self.source_span(span.clone()), message) });
        }
    }

    /// Attaches a second location to the last warning, unless that warning was over the limit.
    pub(crate) fn add_related(&mut self, span: impl FnOnce() -> Range<usize>, message: &str) {
        if self.warning_count <= WARNINGS_MAX
            && let Some(last) = self.diagnostics.last_mut()
        {
            last.related =
                Some((SourceSpan { source: Arc::clone(self.source), range: span() }, message.to_owned()));
        }
    }

    /// Counts a skipped line. The caller reports the reason in a warning.
    pub(crate) fn count_skipped_line(&mut self) {
        self.skipped_lines += 1;
    }

    pub(crate) fn skipped_lines(&self) -> usize {
        self.skipped_lines
    }

    /// Returns whether the file appears to have another format: many lines were skipped and none was
    /// `accepted`.
    pub(crate) fn should_abort(&self, accepted: usize) -> bool {
        accepted == 0 && self.skipped_lines >= ABORT_AFTER_INVALID_LINES
    }

    /// Returns the file's diagnostics, given the number of `accepted` lines. If all lines were skipped,
    /// returns one error that the file is not a valid `kind`, with `example` as a valid line. If it has no
    /// data lines, returns one warning that it is empty.
    pub(crate) fn finish(mut self, accepted: usize, kind: &str, example: &str) -> Vec<Diagnostic> {
        let path = &self.source.path;
        if accepted == 0 {
            if self.skipped_lines > 0
                && let Some(actual) = FileKind::detect(self.source.text.as_bytes())
            {
                // The first line of a downloaded page can be long, and quoting it would not help.
                let message = format!("`{path}` {}", actual.error_message());
                return vec![Diagnostic::global_error(message).with_external_file(path)];
            }
            let diagnostic = match self.skipped_lines {
                0 => {
                    let message = format!("`{path}` has no effect because it contains no entries");
                    let diagnostic = Diagnostic::warning(self.source_span(0..0), message)
                        .with_hint("if the file was downloaded, check that the download succeeded");
                    // A blank file may be a failed download, so the server keeps the last good version. A
                    // header or a comment shows that it is empty on purpose.
                    let is_blank = self.source.text.trim().is_empty();
                    return vec![if is_blank { diagnostic.with_external_file(path) } else { diagnostic }];
                }
                count => {
                    let reason = match count {
                        1 => "its only line is invalid".into(),
                        _ => format!("its first {count} lines are all invalid"),
                    };
                    let first =
                        self.diagnostics.first().map(|first| format!("first error: {}", first.message));
                    let diagnostic = Diagnostic::error(
                        self.source_span(0..0),
                        format!("`{path}` is not a valid {kind}: {reason}"),
                    );
                    Diagnostic { details: first.into_iter().collect(), ..diagnostic }
                        .with_hint(format!("expected lines such as `{example}`"))
                }
            };
            return vec![diagnostic.with_external_file(path)];
        }

        if let Some(line) = data_lines(&self.source.text).find(|line| is_misencoded(line.text)) {
            self.diagnostics
                .push(Diagnostic::note(self.source_span(line.span()), format!("this line {MISENCODED}")));
        }
        if self.warning_count > WARNINGS_MAX {
            let total = format_count(self.warning_count, "warning");
            let skipped = format_count(self.skipped_lines, "line");
            let message = format!(
                "showing the first {WARNINGS_MAX} of {total} for this file; skipped {skipped} in total"
            );
            let span = self.diagnostics.last().and_then(|last| last.span.clone());
            self.diagnostics.push(Diagnostic {
                severity: Severity::Warning,
                span,
                ..Diagnostic::global_error(message)
            });
        }
        self.diagnostics
    }

    fn source_span(&self, span: Range<usize>) -> SourceSpan {
        SourceSpan { source: Arc::clone(self.source), range: span }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse_rows(text: &str) -> Vec<Vec<String>> {
        let row = |line: CsvLine<'_>| -> Vec<String> {
            let mut fields = Vec::new();
            line.split_fields(line.detect_separator(), &mut fields).unwrap();
            fields.iter().map(|field| field.text.to_string()).collect()
        };
        data_lines(text).map(row).collect()
    }

    #[test]
    fn parses_all_spreadsheet_export_variants() {
        let original = "# of May\na,b c,\"d, \"\"e\"\"\"\n\n1,2,3 # three\n,,\n";
        let expected = [["a", "b c", "d, \"e\""], ["1", "2", "3"]];
        assert_eq!(parse_rows(original), expected);
        for (separator, delimiter) in [(";", ";"), ("\t", "\t"), (",", " , ")] {
            let saved = original
                .replace("a,b c,", &format!("a{delimiter}b c{delimiter}"))
                .replace("1,2,3", &format!("1{delimiter}2{delimiter}3"));
            let saved = saved.replace(",,", &separator.repeat(2));
            assert_eq!(parse_rows(&saved), expected, "{separator}");
        }
        assert_eq!(parse_rows("sep=;\n\"# no\";\"row\"\n\"a\";\"b c\";\"d, \"\"e\"\"\"\n1;2;3"), expected);
        let utf_16 = |bytes: fn(u16) -> [u8; 2]| {
            format!("\u{feff}{original}").encode_utf16().flat_map(bytes).collect()
        };
        for bytes in [
            original.as_bytes().to_vec(),
            format!("\u{feff}{original}").into_bytes(),
            utf_16(u16::to_le_bytes),
            utf_16(u16::to_be_bytes),
            original.replace('\n', "\r\n").into_bytes(),
            original.replace('\n', "\r").into_bytes(),
        ] {
            assert_eq!(parse_rows(&decode_text(&bytes)), expected, "{bytes:?}");
        }
        let mixed = [b"# S\xe3o Paulo\n", "成都".as_bytes()].concat();
        assert_eq!(parse_rows(&decode_text(&mixed)), [["成都"]], "a Latin-1 comment garbles nothing else");
    }

    #[test]
    fn unclosed_quote_is_reported_at_its_start() {
        let line = data_lines("\na, \"b\"\"\n").next().unwrap();
        assert_eq!(line.split_fields(b',', &mut Vec::new()), Err(4..8));
        assert_eq!(parse_rows("Saint \"X\",b"), [["Saint \"X\"", "b"]]);
    }

    proptest! {
        /// For any input, field spans are ordered and lie within the text.
        #[test]
        fn arbitrary_bytes_yield_valid_spans(bytes in proptest::collection::vec(prop_oneof![any::<u8>(), Just(b','), Just(b'"'), Just(b'\n')], 0..80)) {
            let text = decode_text(&bytes);
            for line in data_lines(&text) {
                let mut fields = Vec::new();
                let _ = line.split_fields(line.detect_separator(), &mut fields);
                prop_assert!(fields.is_sorted_by_key(|field| field.span.start));
                prop_assert!(fields.iter().all(|field| text.get(field.span.clone()).is_some()));
            }
        }
    }
}
