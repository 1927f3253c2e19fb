//! Turns TOML syntax errors into diagnostics that an operator can act on.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use toml::de::{DeTable, DeValue, Error};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::schema::is_secret_key;
use crate::text::confusables::ConfusableChar;
use crate::text::lines::LineIndex;
use crate::text::wording::{format_value, redact_url_secrets};

/// Maximum number of syntax errors reported per file. A file with more is probably not TOML.
const SYNTAX_ERRORS_MAX: usize = 20;

/// The parser's message for a duplicate key or table.
const DUPLICATE_KEY_MESSAGE: &str = "duplicate key";

/// The syntax errors of a file, and the lines that they affect.
pub(crate) struct SyntaxReport {
    /// The first error on each line, in file order.
    pub diagnostics: Vec<Diagnostic>,
    /// The sorted indices of the lines that did not parse.
    invalid_lines: Vec<usize>,
}

impl SyntaxReport {
    /// Drops follow-on errors. `root` is the partially parsed document.
    pub(crate) fn new(
        source: &Arc<SourceFile>,
        lines: &LineIndex<'_>,
        root: &DeTable<'_>,
        errors: &[Error],
    ) -> SyntaxReport {
        let mut sorted: Vec<(usize, &Error)> =
            errors.iter().map(|error| (lines.line_at_offset(error_offset(error)), error)).collect();
        sorted.sort_by_key(|(_, error)| error_offset(error));
        // One error can cause others on the same line. Only the first needs fixing.
        sorted.dedup_by_key(|(line, _)| *line);
        drop_errors_in_duplicate_tables(&mut sorted, lines);
        let mut invalid_lines: Vec<usize> = sorted.iter().map(|(line, _)| *line).collect();

        // The parser treats everything after an unclosed list as its elements, so drop the errors from there
        // on. Inspect only the errors that can be reported, because each inspection rescans the file.
        let open = sorted.iter().take(SYNTAX_ERRORS_MAX).enumerate().find_map(|(index, (line, error))| {
            Some((index, find_unclosed_list_for_error(&source.text, lines, *line, error)?))
        });
        if let Some((index, _)) = open {
            sorted.truncate(index);
        }

        let reported = sorted.iter().take(SYNTAX_ERRORS_MAX);
        let mut diagnostics: Vec<Diagnostic> =
            reported.map(|(_, error)| diagnose_syntax_error(source, lines, root, error)).collect();
        if let Some((_, error)) = sorted.get(SYNTAX_ERRORS_MAX) {
            let span = SourceSpan { source: source.clone(), range: error_offset(error)..error_offset(error) };
            diagnostics.push(
                Diagnostic::error(span, "too many syntax errors; the rest are not shown")
                    .with_hint("check that this is a TOML file"),
            );
        }

        if let Some((_, open)) = open {
            let span = SourceSpan { source: source.clone(), range: open..open + 1 };
            let diagnostic = Diagnostic::error(span, "invalid TOML: unclosed list");
            diagnostics.push(diagnostic.with_hint("add `]` after the last element"));
            invalid_lines.extend(lines.line_at_offset(open)..lines.line_count());
            invalid_lines.sort_unstable();
            invalid_lines.dedup();
        }
        SyntaxReport { diagnostics, invalid_lines }
    }

    /// `line` is zero-based.
    pub(crate) fn has_error_on_line(&self, line: usize) -> bool {
        self.invalid_lines.binary_search(&line).is_ok()
    }
}

fn error_offset(error: &Error) -> usize {
    error.span().map_or(0, |span| span.start)
}

/// Returns the offset of the unclosed `[` that caused `error`: either the file ends inside the list, or
/// `line` is inside it and assigns a key.
fn find_unclosed_list_for_error(
    text: &str,
    lines: &LineIndex<'_>,
    line: usize,
    error: &Error,
) -> Option<usize> {
    let is_at_end = error.message().starts_with("unclosed array") && !error.message().contains("table");
    let key = lines.line_text(line).split_once('=').map(|(key, _)| key.trim());
    let is_bare = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let sets_key = key.is_some_and(|key| !key.is_empty() && key.chars().all(is_bare));
    if !is_at_end && !sets_key {
        return None;
    }
    find_last_open_bracket(&text[..if is_at_end { text.len() } else { lines.line_start(line) }])
}

/// Returns the offset of the last unclosed `[`, ignoring brackets in strings and comments.
fn find_last_open_bracket(text: &str) -> Option<usize> {
    let mut open = Vec::new();
    for token in Source::new(text).lex() {
        match token.kind() {
            TokenKind::LeftSquareBracket => open.push(token.span().start()),
            TokenKind::RightSquareBracket => _ = open.pop(),
            _ => {}
        }
    }
    open.pop()
}

/// Returns the unquoted IP address around `offset`, which the TOML parser treats as a number or a time.
fn find_unquoted_address(text: &str, offset: usize) -> Option<&str> {
    let is_part = |c: char| c.is_ascii_hexdigit() || ".:/".contains(c);
    let token = &text[text.get(..offset)?.trim_end_matches(is_part).len()..];
    let token = &token[..token.find(|c| !is_part(c)).unwrap_or(token.len())];
    let ip = token.split_once('/').map_or(token, |(ip, _)| ip);
    let is_address = ip.parse::<IpAddr>().is_ok() || ip.parse::<SocketAddr>().is_ok();
    is_address.then_some(token)
}

/// Returns the value on a `key = value` line if it is unquoted or in curly quotes. The TOML parser's own
/// message is misleading here: it treats `info` as a number and `tcp` as `true`.
fn find_unquoted_value(line: &str) -> Option<&str> {
    const CURLY: [char; 6] = ['“', '”', '„', '‘', '’', '‚'];
    let (_, value) = line.split_once('=')?;
    let value = value.split('#').next().unwrap_or_default().trim();
    let token = value.trim_matches(CURLY);
    let is_curly = token.len() < value.len();
    let is_word = token.starts_with(|c: char| c.is_ascii_alphabetic())
        && token.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    (is_curly && !token.contains('"') || is_word && !["true", "false"].contains(&token)).then_some(token)
}

/// Skips strings and comments, and control characters, which the TOML parser reports itself.
fn find_invisible_char(line: &str) -> Option<(char, ConfusableChar)> {
    let atoms = Source::new(line).lex().filter(|token| token.kind() == TokenKind::Atom);
    let characters = atoms.flat_map(|token| line[token.span().start()..token.span().end()].chars());
    characters.filter(|character| !character.is_control()).find_map(|character| {
        Some((character, ConfusableChar::classify(character).filter(|lookalike| lookalike.is_invisible())?))
    })
}

/// Returns the part of `value` that is safe to show in a hint: `…` if its key is unknown, or if the key, an
/// enclosing key or the table may contain a secret.
fn redact_value<'t>(text: &str, offset: usize, value: &'t str) -> Cow<'t, str> {
    let before = &text[..offset];
    let key = before.rsplit_once('=').and_then(|(before, _)| is_secret_key(trailing_key(before)));
    let line = &before[before.rfind('\n').map_or(0, |end| end + 1)..];
    let outer = line.split_once('=').map(|(before, _)| before);
    let list = find_last_open_bracket(before).and_then(|open| Some(before[..open].rsplit_once('=')?.0));
    let header = before
        .rfind("\n[")
        .map(|header| &before[header..])
        .and_then(|header| Some(header.split_once(']')?.0));
    let is_inside_secret = [outer, list, header]
        .into_iter()
        .flatten()
        .any(|before| is_secret_key(trailing_key(before)) == Some(true));
    if key == Some(false) && !is_inside_secret { redact_url_secrets(value) } else { "…".into() }
}

fn trailing_key(text: &str) -> &str {
    let text = text.trim_end();
    &text[text.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "-_".contains(c)).len()..]
}

/// `root` is the partially parsed document, used to find a duplicate key's first definition.
fn diagnose_syntax_error(
    source: &Arc<SourceFile>,
    lines: &LineIndex<'_>,
    root: &DeTable<'_>,
    error: &Error,
) -> Diagnostic {
    let range = error.span().unwrap_or(0..0);
    let source_span = SourceSpan { source: source.clone(), range: range.clone() };
    let text = source.text.get(range.clone()).unwrap_or_default();

    if error.message() == DUPLICATE_KEY_MESSAGE {
        let diagnostic = Diagnostic::error(source_span, format!("duplicate key `{}`", format_value(text)));
        return match find_first_definition(source, lines, root, text, range.start) {
            Some(first) => diagnostic
                .with_related(SourceSpan { source: source.clone(), range: first }, "first defined here"),
            None => diagnostic,
        };
    }

    if let Some((character, lookalike)) =
        find_invisible_char(lines.line_text(lines.line_at_offset(range.start)))
    {
        let message = format!("invalid TOML: the line contains {}", lookalike.describe(character));
        return Diagnostic::error(source_span, message).with_hint(lookalike.hint());
    }

    if let Some(token) = find_unquoted_address(&source.text, range.start) {
        let diagnostic = Diagnostic::error(source_span, "invalid TOML: addresses must be quoted");
        return diagnostic.with_hint(format!("use `\"{token}\"`"));
    }
    if let Some(token) = find_unquoted_value(lines.line_text(lines.line_at_offset(range.start))) {
        let diagnostic = Diagnostic::error(source_span, "invalid TOML: strings must be quoted");
        return diagnostic.with_hint(format!(
            "use `\"{}\"`",
            format_value(&redact_value(&source.text, range.start, token))
        ));
    }

    let message = error.message();
    let unquoted = message.starts_with("string values must be quoted");
    let message = match (unquoted, text.trim()) {
        (true, "") => "missing value",
        (true, _) => "strings must be quoted",
        (false, _) => message,
    };
    let diagnostic = Diagnostic::error(source_span, format!("invalid TOML: {}", message.replace('\n', " ")));
    match message {
        _ if unquoted && text.trim().is_empty() => diagnostic,
        _ if unquoted && text.split_whitespace().all(|token| token.parse::<f64>().is_ok()) => {
            diagnostic.with_hint("separate list elements with commas")
        }
        _ if unquoted => {
            let text = redact_value(&source.text, range.start, text.trim());
            diagnostic.with_hint(format!("use `\"{}\"`", format_value(&text)))
        }
        m if m.starts_with("invalid unquoted key") => {
            diagnostic.with_hint("quote keys that contain characters other than letters, digits, `-` and `_`")
        }
        _ => diagnostic,
    }
}

/// Keeps only the error on the header of a table that is defined twice. Each error is paired with its line
/// index.
fn drop_errors_in_duplicate_tables(errors: &mut Vec<(usize, &Error)>, lines: &LineIndex<'_>) {
    let mut duplicate_lines = 0..0;
    errors.retain(|(line, error)| {
        if error.message() != DUPLICATE_KEY_MESSAGE || duplicate_lines.contains(line) {
            return error.message() != DUPLICATE_KEY_MESSAGE;
        }
        if lines.line_text(*line).starts_with('[') {
            let end = (line + 1..lines.line_count())
                .find(|next| lines.line_text(*next).trim_start().starts_with('['));
            duplicate_lines = line + 1..end.unwrap_or(lines.line_count());
        }
        true
    });
}

/// Returns the byte range of the first definition of the key or table header that is repeated at
/// `duplicate_offset`.
fn find_first_definition(
    source: &SourceFile,
    lines: &LineIndex<'_>,
    root: &DeTable<'_>,
    key: &str,
    duplicate_offset: usize,
) -> Option<Range<usize>> {
    let index = lines.line_at_offset(duplicate_offset);
    let header = lines.line_text(index).trim_end();
    if header.starts_with('[') {
        let same = (0..index).find(|earlier| lines.line_text(*earlier).trim_end() == header)?;
        let offset = lines.line_start(same) + (duplicate_offset - lines.line_start(index));
        return Some(offset..offset + key.len());
    }
    let mut nearest = None;
    visit_key_spans(root, &mut |span| {
        let same = source.text.get(span.clone()) == Some(key) && span.start < duplicate_offset;
        if same && nearest.as_ref().is_none_or(|closest: &Range<usize>| closest.start < span.start) {
            nearest = Some(span);
        }
    });
    nearest
}

fn visit_key_spans(table: &DeTable<'_>, callback: &mut impl FnMut(Range<usize>)) {
    for (key, value) in table {
        callback(key.span());
        visit_nested_key_spans(value.get_ref(), callback);
    }
}

fn visit_nested_key_spans(value: &DeValue<'_>, callback: &mut impl FnMut(Range<usize>)) {
    match value {
        DeValue::Table(table) => visit_key_spans(table, callback),
        DeValue::Array(list) => {
            list.iter().for_each(|element| visit_nested_key_spans(element.get_ref(), callback))
        }
        _ => {}
    }
}
