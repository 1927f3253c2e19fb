//! Redacts secrets from the source lines that diagnostics quote, because those end up in CI logs and pull
//! request comments.
//!
//! A file with a diagnostic may not parse, so the scanners work line by line and mask the rest of a line if
//! they cannot find the end of a value. In TOML files, the schema in [`crate::schema`] defines which
//! values are secret. In other servers' files, secrets are recognized by the name of the setting.

use std::ops::Range;

use super::SourceFile;
use crate::schema::{is_root_key, is_secret_key, is_secret_path};
use crate::text::wording::find_value_credentials;

/// Replaces each character of a secret, so that column numbers stay correct.
const MASK: char = '*';
/// Substrings that mark the name of a secret setting in any program, in lowercase and without `-` and `_`.
const SECRET_NAME_PARTS: [&str; 9] = [
    "secret",
    "token",
    "passw",
    "passphrase",
    "authorization",
    "credential",
    "apikey",
    "privatekey",
    "headers",
];
/// The delimiters of TOML multi-line strings.
const MULTILINE_QUOTES: [&str; 2] = ["\"\"\"", "'''"];

/// The byte ranges of a file that may contain secrets, sorted and non-overlapping.
pub(super) struct SecretSpans(Vec<Range<usize>>);

impl SecretSpans {
    pub(super) fn scan(source: &SourceFile) -> SecretSpans {
        let mut toml = is_toml(source).then(TomlSecretScanner::default);
        let mut ranges: Vec<Range<usize>> = Vec::new();
        let mut start = 0;
        for raw_line in source.text.split_inclusive('\n') {
            let line = raw_line.trim_end();
            let mut line_ranges = match &mut toml {
                Some(toml) => toml.scan_line(line),
                None => find_named_secrets(line),
            };
            line_ranges.extend(find_credentials(line));
            // Records can contain a question mark that does not start a query string, such as
            // `dohpath=/q{?dns}`.
            line_ranges.extend(
                find_query_strings(line)
                    .into_iter()
                    .filter(|range| toml.is_some() || line[range.clone()].contains('=')),
            );
            line_ranges.sort_by_key(|range| range.start);
            for range in line_ranges {
                match ranges.last_mut() {
                    Some(last) if last.end >= start + range.start => {
                        last.end = last.end.max(start + range.end)
                    }
                    _ => ranges.push(start + range.start..start + range.end),
                }
            }
            start += raw_line.len();
        }
        SecretSpans(ranges)
    }

    /// Masks the secrets in `text`, which starts at byte offset `start` in the file. Returns the masked text
    /// and the position in it of the range `highlight`.
    pub(super) fn redact(&self, text: &str, start: usize, highlight: Range<usize>) -> (String, Range<usize>) {
        let is_secret = |offset: usize| {
            self.0
                .get(self.0.partition_point(|range| range.end <= offset))
                .is_some_and(|range| range.start <= offset)
        };
        let mut out = String::with_capacity(text.len());
        let [from, to, _] = [0..highlight.start, highlight.clone(), highlight.end..text.len()].map(|part| {
            let mask_char = |(offset, character): (usize, char)| {
                if is_secret(start + part.start + offset) { MASK } else { character }
            };
            out.extend(text[part.clone()].char_indices().map(mask_char));
            out.len()
        });
        (out, from..to)
    }
}

/// Returns whether `source` is a steerdns TOML file. `--config` accepts any file name, so this also looks at
/// the first key.
fn is_toml(source: &SourceFile) -> bool {
    let mut lines = source.text.lines().map(trim_indent);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    let (keys, rest) = split_dotted_key(first.trim_start_matches('['));
    source.path.ends_with(".toml")
        || keys.first().is_some_and(|key| is_root_key(key)) && rest.starts_with(['=', ']'])
}

/// Finds secrets in a TOML file line by line, tracking the current table and multi-line values.
#[derive(Default)]
struct TomlSecretScanner<'t> {
    /// The keys of the most recent table header.
    table: Vec<&'t str>,
    /// The secret that continues from an earlier line, if any.
    open_secret: Option<OpenSecret>,
}

/// A secret value that continues past its first line.
#[derive(Clone, Copy)]
enum OpenSecret {
    /// A multi-line string, which ends at this delimiter.
    MultilineString(&'static str),
    /// An array, a table or invalid syntax, which ends at a closing bracket, a table header or a known key.
    Value,
}

impl<'t> TomlSecretScanner<'t> {
    /// Call this with each line of the file in order, because it tracks the current table and multi-line
    /// values.
    fn scan_line(&mut self, line: &'t str) -> Vec<Range<usize>> {
        let text = trim_indent(line);
        let whole_line = std::iter::once(line.len() - text.len()..line.len());
        if let Some(OpenSecret::MultilineString(quotes)) = self.open_secret {
            if text.contains(quotes) {
                self.open_secret = None;
            }
            return whole_line.collect();
        }
        let (keys, rest) = split_dotted_key(text.trim_start_matches('['));
        let is_header = text.starts_with('[') && keys.first().is_some_and(|key| is_root_key(key));
        if is_header || text.starts_with('[') && rest.starts_with(']') && self.open_secret.is_none() {
            self.table = keys;
            self.open_secret = None;
            return Vec::new();
        }
        let is_known = rest.starts_with('=') && keys.first().is_some_and(|key| is_secret_key(key).is_some());
        if self.open_secret.is_some() && !is_known || is_secret_path(&self.table) {
            if text.ends_with([']', '}']) {
                self.open_secret = None;
            }
            return whole_line.collect();
        }
        self.open_secret = None;
        self.scan_key_values(line)
    }

    /// Returns the byte ranges of the secret values in a line, including those in inline tables and comments.
    fn scan_key_values(&mut self, line: &'t str) -> Vec<Range<usize>> {
        let mut ranges = Vec::new();
        let mut path = self.table.clone();
        let mut depths = Vec::new();
        let mut rest = trim_indent(line);

        // The first key on a line may lack its `=`, or use YAML's `:`.
        let mut is_first = !rest.starts_with(['"', '\'']);
        while let Some(next) = rest.chars().next() {
            let (keys, remainder) = split_dotted_key(rest);
            let is_pair = remainder.starts_with('=') || is_first && !remainder.is_empty();
            is_first = false;

            let Some(name) = keys.last().copied() else {
                match next {
                    // An unterminated string extends to the end of the line.
                    '"' | '\'' => break,
                    '{' => depths.push(path.len()),
                    '}' => path.truncate(depths.pop().unwrap_or(path.len())),
                    _ => {}
                }
                rest = rest[next.len_utf8()..].trim_start();
                continue;
            };
            rest = remainder;
            if !is_pair {
                continue;
            }

            path.truncate(depths.last().copied().unwrap_or(self.table.len()));
            path.extend(keys);
            rest = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start();
            if !is_secret_path(&path) && !is_secret_name(name) {
                continue;
            }

            let start = line.len() - rest.len();
            let terminators: &[char] = if depths.is_empty() { &['#'] } else { &[',', '}'] };
            let closed = split_quoted_string(rest).map(|(text, remainder)| (text, remainder.trim_start()));
            let Some((text, remainder)) =
                closed.filter(|(_, remainder)| remainder.is_empty() || remainder.starts_with(terminators))
            else {
                ranges.push(start..line.len());
                self.open_secret = OpenSecret::from_first_line(rest);
                break;
            };

            ranges.push(start + 1..start + 1 + text.len());
            if let Some(comment) = remainder.strip_prefix('#') {
                // A comment next to a secret may contain the previous secret.
                ranges.push(line.len() - comment.len()..line.len());
                break;
            }
            rest = remainder;
        }
        ranges
    }
}

impl OpenSecret {
    /// `value` is the rest of the line after a secret's key. Returns `None` if the secret ends on that line.
    fn from_first_line(value: &str) -> Option<OpenSecret> {
        match MULTILINE_QUOTES.into_iter().find(|quotes| value.starts_with(quotes)) {
            Some(quotes) => {
                (!value[quotes.len()..].contains(quotes)).then_some(OpenSecret::MultilineString(quotes))
            }
            None if value.parse::<f64>().is_ok() || value.parse::<bool>().is_ok() => None,
            None => (!value.ends_with([']', '}'])).then_some(OpenSecret::Value),
        }
    }
}

/// Returns the byte ranges of values that follow a secret's name in a line of any format: `secret "…"`,
/// `secret: …`, `api-key=…`, `"token": "…"`.
fn find_named_secrets(line: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut rest = line;
    while let Some(offset) = rest.find(is_bare_key_char) {
        let name;
        (name, rest) = split_bare_key(&rest[offset..]);
        let remainder = rest.strip_prefix(['"', '\'']).unwrap_or(rest).trim_start();
        // Unless a separator or quote follows, the word may be a record's owner name.
        if !remainder.starts_with(['=', ':', '"']) || !is_secret_name(name) {
            continue;
        }
        let value = remainder.trim_start_matches(['=', ':', '>']).trim_start();
        let start = line.len() - value.len();
        let (range, remainder) = match split_quoted_string(value) {
            Some((text, remainder)) => (start + 1..start + 1 + text.len(), remainder),
            None => (start..line.len(), ""),
        };
        ranges.push(range);
        rest = remainder;
    }
    ranges
}

/// Returns whether a setting's name indicates a secret value, as opposed to the path of a file that contains
/// one.
fn is_secret_name(name: &str) -> bool {
    let name = name.replace(['-', '_'], "").to_ascii_lowercase();
    // gdnsd's `cmd` contains the arguments of a health check command.
    name == "cmd" || !name.ends_with("file") && SECRET_NAME_PARTS.iter().any(|part| name.contains(part))
}

/// Returns the byte ranges of the credentials of the URLs in a line, which may overlap. A quoted string counts
/// as one value, so that a password with spaces or quotes is masked completely.
fn find_credentials(line: &str) -> impl Iterator<Item = Range<usize>> {
    let single_quoted = split_at_quotes(line, '\'').skip(1).step_by(2);
    split_at_quotes(line, '"').chain(single_quoted).filter_map(|(start, value)| {
        find_value_credentials(value).map(|range| start + range.start..start + range.end)
    })
}

/// Splits `line` at each `quote`, and returns the parts with their byte offsets. A backslash escapes only a
/// double quote, as in TOML.
fn split_at_quotes(line: &str, quote: char) -> impl Iterator<Item = (usize, &str)> {
    let mut next_start = 0;
    let mut is_escaped = false;
    let is_delimiter = move |character: char| {
        let is_quote = character == quote && !is_escaped;
        is_escaped = quote == '"' && character == '\\' && !is_escaped;
        is_quote
    };
    line.split(is_delimiter).map(move |part| {
        let start = next_start;
        next_start += part.len() + 1;
        (start, part)
    })
}

/// Returns the byte range of the query string of each URL or path in a line. A query string extends to the
/// value's closing quote, or else to the end of the line.
fn find_query_strings(line: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut from = 0;
    while let Some(offset) = line[from..].find('?') {
        let start = from + offset + 1;
        let rest = &line[start..];
        let is_end = |offset: &usize| {
            rest[offset + 1..].trim_start().chars().next().is_none_or(|c| ",;}]#".contains(c))
        };
        let mut quotes = rest.match_indices('"').map(|(offset, _)| offset);
        from = if rest.starts_with(' ') { start } else { start + quotes.find(is_end).unwrap_or(rest.len()) };
        ranges.push(start..from);
    }
    ranges
}

/// Splits a leading dotted key (`a."b.c".d`) off `text`. Returns its parts and the remaining text without
/// leading whitespace.
fn split_dotted_key(text: &str) -> (Vec<&str>, &str) {
    let mut keys = Vec::new();
    let mut rest = text;
    loop {
        let (key, remainder) =
            split_quoted_string(rest.trim_start()).unwrap_or_else(|| split_bare_key(rest.trim_start()));
        if remainder.len() == rest.trim_start().len() {
            return (keys, remainder);
        }
        keys.push(key);
        match remainder.trim_start().strip_prefix('.') {
            Some(more) => rest = more,
            None => return (keys, remainder.trim_start()),
        }
    }
}

/// Splits a leading quoted string off `text`, and returns its contents and the remaining text. Returns `None`
/// if `text` does not start with a terminated string.
fn split_quoted_string(text: &str) -> Option<(&str, &str)> {
    let quote = text.bytes().next().filter(|first| b"\"'".contains(first))?;
    let mut offset = 1;
    while *text.as_bytes().get(offset)? != quote {
        offset += if quote == b'"' && text.as_bytes()[offset] == b'\\' { 2 } else { 1 };
    }
    Some((&text[1..offset], &text[offset + 1..]))
}

fn split_bare_key(text: &str) -> (&str, &str) {
    text.split_at(text.find(|character| !is_bare_key_char(character)).unwrap_or(text.len()))
}

fn is_bare_key_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_".contains(character)
}

/// Removes the byte order mark and leading whitespace from a line.
fn trim_indent(line: &str) -> &str {
    line.trim_start_matches('\u{feff}').trim_start()
}
