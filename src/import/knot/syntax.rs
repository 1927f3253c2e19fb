//! Parses the syntax of knot.conf and of mod-geoip files. It resembles YAML, but has only two levels, and no
//! character is special at the start of a value: `file: %s.zone` and `geo: *;CZ` are valid.

use std::collections::HashMap;
use std::sync::Arc;

use crate::zonefile;
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::foreign::yaml;

/// Parses a Knot DNS configuration file or mod-geoip file into a table of sections. A repeated key becomes
/// one key with a list of values.
///
/// A file that Knot would reject is also accepted if it is valid YAML, such as the input of a tool that
/// generates knot.conf.
pub(super) fn parse_knot_file(source: &Arc<SourceFile>) -> Result<SourceValue, Diagnostic> {
    // Any text is a YAML scalar.
    let is_table = |document: &SourceValue| matches!(document.content, SourceContent::Table(_));
    let parsed = parse_sections(source)
        .or_else(|error| yaml::parse_first_document(source).ok().filter(is_table).ok_or(error));
    parsed.map(merge_repeated_keys)
}

/// Parses a file in Knot DNS syntax. Each unindented key starts a section, which has a value, indented
/// settings, or a list of items that each start with `-`.
fn parse_sections(source: &Arc<SourceFile>) -> Result<SourceValue, Diagnostic> {
    let mut sections: Vec<SourceEntry> = Vec::new();
    // The column of the keys in the current section or item.
    let mut key_column = None;
    for (line, line_span) in zonefile::lines_with_spans(source) {
        let text = line.trim_start();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let item_start = text.strip_prefix("- ").map(str::trim_start);
        let mut cursor = KnotLineCursor { rest: item_start.unwrap_or(text), line_span: &line_span };
        let column = line.len() - cursor.rest.len();
        let entry = cursor.parse_setting()?;
        if column == 0 {
            sections.push(entry);
            key_column = None;
            continue;
        }
        let span = entry.key_span.clone();
        let is_aligned = item_start.is_some() || key_column.is_none_or(|previous| previous == column);
        key_column = Some(column);
        let section = sections.last_mut().filter(|_| is_aligned).map(|section| &mut section.value);
        let Some(entries) = section.and_then(|section| open_table(section, item_start.map(|_| &span))) else {
            return Err(Diagnostic::error(span, "invalid indentation")
                .with_hint("align this setting with the other settings of its section or item"));
        };
        entries.push(entry);
    }
    let span = SourceSpan { source: source.clone(), range: 0..0 };
    Ok(SourceValue::new(span, SourceContent::Table(sections)))
}

/// Returns the entries that the next setting is added to: those of `section`, or of its last item. `new_item`
/// is set if the setting starts an item. Returns `None` if the section cannot contain it.
fn open_table<'v>(
    section: &'v mut SourceValue,
    new_item: Option<&SourceSpan>,
) -> Option<&'v mut Vec<SourceEntry>> {
    if matches!(section.content, SourceContent::Null) {
        section.content = match new_item {
            Some(_) => SourceContent::List(Vec::new()),
            None => SourceContent::Table(Vec::new()),
        };
    }
    match &mut section.content {
        SourceContent::Table(entries) => new_item.is_none().then_some(entries),
        SourceContent::List(items) => {
            items.extend(
                new_item.map(|span| SourceValue::new(span.clone(), SourceContent::Table(Vec::new()))),
            );
            open_table(items.last_mut()?, None)
        }
        SourceContent::Null | SourceContent::Scalar(_) => None,
    }
}

/// The part of a line that has not been parsed yet.
struct KnotLineCursor<'t> {
    rest: &'t str,
    /// The location of the whole line, which ends where `rest` does.
    line_span: &'t SourceSpan,
}

impl<'t> KnotLineCursor<'t> {
    /// Parses `key:`, `key: value` or `key: [value, …]`, and any comment after it.
    fn parse_setting(&mut self) -> Result<SourceEntry, Diagnostic> {
        let is_key_char = |c: char| c.is_alphanumeric() || "\\/._*-".contains(c);
        let key_len = self.rest.find(|c| !is_key_char(c)).unwrap_or(self.rest.len());
        let key_span = self.span_of_next(key_len);
        let key = self.take_text(key_len);
        if key.is_empty() || !self.skip_symbol(':') {
            return Err(self.syntax_error("`key: value`"));
        }
        let value = if self.is_at_end() {
            SourceValue::new(key_span.clone(), SourceContent::Null)
        } else if self.rest.starts_with('[') {
            self.parse_list()?
        } else {
            self.parse_scalar()?
        };
        if !self.is_at_end() {
            return Err(self.syntax_error("the end of the line").with_hint(
                "put double quotes around a value that contains spaces, commas or square brackets",
            ));
        }
        Ok(SourceEntry { key: key.into(), key_span, value })
    }

    fn parse_list(&mut self) -> Result<SourceValue, Diagnostic> {
        let span = self.span_of_next(1);
        let mut items = Vec::new();
        self.take_text(1);
        while !self.skip_symbol(']') {
            if !items.is_empty() && !self.skip_symbol(',') {
                return Err(self.syntax_error("`,` or `]`"));
            }
            items.push(self.parse_scalar()?);
        }
        Ok(SourceValue::new(span, SourceContent::List(items)))
    }

    /// Parses one value, with or without double quotes. Keeps backslash escapes, because they belong to the
    /// domain name or record data in the value.
    fn parse_scalar(&mut self) -> Result<SourceValue, Diagnostic> {
        let quote_len = usize::from(self.rest.starts_with('"'));
        let mut is_escaped = false;
        let end = self.rest.char_indices().skip(quote_len).find(|&(_, c)| {
            let is_delimiter = c == '"' || quote_len == 0 && (c.is_whitespace() || "[],#".contains(c));
            let is_end = is_delimiter && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_end
        });
        if quote_len == 1 && end.is_none() {
            return Err(Diagnostic::error(self.span_of_next(1), "unterminated string"));
        }
        let end = end.map_or(self.rest.len(), |(offset, _)| offset);
        // Knot has no single quotes, so a file that uses them is meant as YAML.
        if end == 0 || self.rest.starts_with('\'') {
            return Err(self.syntax_error("a value, either unquoted or in double quotes"));
        }
        let span = self.span_of_next(end + quote_len);
        let text = &self.take_text(end + quote_len)[quote_len..end];
        Ok(SourceValue::new(span, SourceContent::Scalar(text.into())))
    }

    /// Returns the next `len` bytes of the line, and moves past them and any whitespace after them.
    fn take_text(&mut self, len: usize) -> &'t str {
        let (text, rest) = self.rest.split_at(len);
        self.rest = rest.trim_start();
        text
    }

    /// Moves past the ASCII character `symbol` if it is next on the line. Returns whether it was.
    fn skip_symbol(&mut self, symbol: char) -> bool {
        let is_next = self.rest.starts_with(symbol);
        self.take_text(usize::from(is_next));
        is_next
    }

    fn is_at_end(&self) -> bool {
        self.rest.is_empty() || self.rest.starts_with('#')
    }

    fn span_of_next(&self, len: usize) -> SourceSpan {
        let start = self.line_span.range.end - self.rest.len();
        SourceSpan { source: self.line_span.source.clone(), range: start..start + len }
    }

    fn syntax_error(&self, expected: &str) -> Diagnostic {
        Diagnostic::error(self.span_of_next(0), format!("invalid Knot DNS syntax: expected {expected}"))
    }
}

/// Merges the repeated keys of each table in `value` into one key with a list of values, as Knot DNS does.
fn merge_repeated_keys(mut value: SourceValue) -> SourceValue {
    value.content = match value.content {
        SourceContent::List(elements) => {
            SourceContent::List(elements.into_iter().map(merge_repeated_keys).collect())
        }
        SourceContent::Table(entries) => {
            let mut merged: Vec<SourceEntry> = Vec::with_capacity(entries.len());
            let mut indexes = HashMap::new();
            for entry in entries {
                let entry = SourceEntry { value: merge_repeated_keys(entry.value), ..entry };
                let index = *indexes.entry(entry.key.clone()).or_insert(merged.len());
                let Some(same) = merged.get_mut(index) else {
                    merged.push(entry);
                    continue;
                };
                if !matches!(same.value.content, SourceContent::List(_)) {
                    same.value.content = SourceContent::List(same.value.elements().to_vec());
                }
                if let SourceContent::List(values) = &mut same.value.content {
                    values.extend_from_slice(entry.value.elements());
                }
            }
            SourceContent::Table(merged)
        }
        content => content,
    };
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse_text(text: &str) -> Result<SourceValue, Diagnostic> {
        parse_knot_file(&Arc::new(SourceFile { path: "knot.conf".into(), text: text.into() }))
    }

    #[test]
    fn characters_that_are_special_in_yaml_are_ordinary() {
        for text in
            ["%s.zone", "*;CZ", "*", "@", "&a", "!a", "{a}", "|", ">", "null", "~", "2001:db8::", "a\\ b"]
        {
            for written in [format!("{text} # comment"), format!("\"{text}\""), format!("[ {text} ]")] {
                let root = parse_text(&format!("zone:\r\n- id : a\r\n  file: {written}\r\n")).unwrap();
                let [zone] = root.get("zone").unwrap().elements() else { panic!("{written}") };
                assert_eq!(zone.get("file").unwrap().string_elements(), [text], "{written}");
            }
        }
    }

    #[test]
    fn syntax_error_points_to_its_cause() {
        for (text, rest) in [("  b: %s c\n", "c\n"), ("  b: [%s\n", "\n"), ("  b: %s\n   c: d\n", "c: d\n")] {
            let text = format!("a:\n{text}");
            assert_eq!(&text[parse_text(&text).unwrap_err().span.unwrap().range.start..], rest);
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "(a:|- |  |\n|[\"'\\\\\\[\\],#:é% ]){0,40}") {
            let _ = parse_text(&text);
        }
    }

    #[test]
    fn text_without_sections_is_rejected() {
        let source =
            SourceFile { path: "knot.conf".into(), text: "$ANSIBLE_VAULT;1.1;AES256\n6231\n".into() };
        assert!(parse_knot_file(&Arc::new(source)).is_err());
    }
}
