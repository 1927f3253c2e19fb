//! Parses YAML, and JSON as a subset of it (YAML 1.2 §1.3), so that diagnostics for both have a line number.
#![allow(clippy::result_large_err)] // Parsing a file stops at the first error, so there is at most one.

use std::cell::Cell;
use std::sync::Arc;

use saphyr_parser::{Event, Parser, ScanError, Span};

use super::value::{MAX_NESTING_DEPTH, SourceContent, SourceEntry, SourceValue};
use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::text::wording::format_value;

/// The maximum number of values in a file and its includes, enough for 100,000 records.
const MAX_VALUES: usize = 2_000_000;
/// Each run of this many bytes in a scalar counts as one more value.
const SCALAR_BYTES_PER_VALUE: usize = 256;

/// Reads the files that `!include` names.
pub trait YamlIncludes {
    /// `path` is relative to `parent`.
    fn read_include(&self, parent: &SourceFile, path: &str) -> Result<Arc<SourceFile>, String>;

    /// Receives each document after a file's first.
    fn report_extra_document(&self, document: &SourceValue);
}

/// Parses the first document in `source`. The error points to the invalid YAML.
pub fn parse_first_document(source: &Arc<SourceFile>) -> Result<SourceValue, Diagnostic> {
    parse_document(source, None, 0, &ValueBudget::new(MAX_VALUES))
}

/// Fails if a second JSON value follows the first. Tools can write several in a row, and all but the first
/// would be lost.
pub fn parse_single_document(source: &Arc<SourceFile>) -> Result<SourceValue, Diagnostic> {
    parse_single_document_with_limit(source, MAX_VALUES)
}

/// Like [`parse_single_document`], but fails if the file expands to more than `max_values` values.
pub(super) fn parse_single_document_with_limit(
    source: &Arc<SourceFile>,
    max_values: usize,
) -> Result<SourceValue, Diagnostic> {
    let mut values = serde_json::Deserializer::from_str(&source.text).into_iter::<serde::de::IgnoredAny>();
    if values.next().is_some_and(|first| first.is_ok()) {
        let end = source.text.len() - source.text[values.byte_offset()..].trim_start().len();
        if end < source.text.len() {
            let diagnostic = Diagnostic::error(
                SourceSpan { source: source.clone(), range: end..end },
                "unexpected data after the first JSON value",
            );
            return Err(diagnostic.with_hint(
                "each file must contain exactly one JSON value; use `jq --slurp` to combine \
         multiple values into a list",
            ));
        }
    }
    parse_document(source, None, 0, &ValueBudget::new(max_values))
}

/// Parses the first document of an octoDNS file, replacing `!include path` with the contents of that file.
pub fn parse_with_includes(
    source: &Arc<SourceFile>,
    loader: &dyn YamlIncludes,
) -> Result<SourceValue, Diagnostic> {
    parse_document(source, Some(loader), 0, &ValueBudget::new(MAX_VALUES))
}

/// Parses the first document. `loader` enables `!include`, and reports any further documents.
/// `depth` counts the enclosing includes.
fn parse_document(
    source: &Arc<SourceFile>,
    loader: Option<&dyn YamlIncludes>,
    depth: usize,
    budget: &ValueBudget,
) -> Result<SourceValue, Diagnostic> {
    let spans = YamlSpanMapper::new(source);
    let mut parser = YamlParser { spans, anchors: Vec::new(), budget, loader, include_depth: depth };
    let text = &*source.text;
    let without_surrogates = replace_json_surrogates(text);
    let mut events = Parser::new_from_str(without_surrogates.as_deref().unwrap_or(text));
    let first = parser.parse_next_document(&mut events)?;
    if let Some(loader) = loader
        && first.is_some()
    {
        while let Some(document) = parser.parse_next_document(&mut events)? {
            loader.report_extra_document(&document);
        }
    }
    Ok(first.unwrap_or_else(|| SourceValue::new(parser.spans.start_span(), SourceContent::Null)))
}

/// Rewrites JSON's surrogate pairs (RFC 8259 §7), which the YAML parser rejects, as `\U` escapes, and an unpaired
/// surrogate as U+FFFD. Spaces after the string preserve the offsets. Returns `None` unless `text` is JSON with
/// such escapes.
fn replace_json_surrogates(text: &str) -> Option<String> {
    const ESCAPE_LEN: usize = r"\uD800".len();
    if !text.contains(r"\ud") && !text.contains(r"\uD") {
        return None;
    }
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok()?;

    let parse_escape =
        |text: &str| u16::from_str_radix(text.get(..ESCAPE_LEN)?.strip_prefix(r"\u")?, 16).ok();
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(index) = rest.find(['\\', '"']) {
        replaced += &rest[..index];
        rest = &rest[index..];
        if let Some(after) = rest.strip_prefix('"') {
            rest = after;
            replaced.push('"');
            let padding = text.len() - rest.len() - replaced.len();
            replaced += &" ".repeat(padding);
            continue;
        }

        let units = [0, ESCAPE_LEN].into_iter().map_while(|offset| parse_escape(rest.get(offset..)?));
        let (escape, len) = match char::decode_utf16(units).next() {
            Some(Ok(pair)) if pair.len_utf16() == 2 => {
                (format!(r"\U{:08X}", u32::from(pair)), 2 * ESCAPE_LEN)
            }
            Some(Err(_)) => (r"\uFFFD".to_owned(), ESCAPE_LEN),
            _ => (rest.get(..2)?.to_owned(), 2),
        };
        replaced += &escape;
        rest = &rest[len..];
    }
    Some(replaced + rest)
}

type YamlEvents<'t> = Parser<'t, saphyr_parser::StrInput<'t>>;

/// Limits the values in memory: those of the tree, with aliases and includes expanded, and the copy that the
/// parser keeps of each anchor.
struct ValueBudget {
    max: usize,
    in_tree: Cell<usize>,
    in_anchors: Cell<usize>,
}

impl ValueBudget {
    fn new(max: usize) -> ValueBudget {
        ValueBudget { max, in_tree: Cell::new(0), in_anchors: Cell::new(0) }
    }

    fn add_to_tree(&self, count: usize, span: &SourceSpan) -> Result<(), Diagnostic> {
        self.in_tree.set(self.in_tree.get() + count);
        self.check_limit(span)
    }

    fn add_to_anchors(&self, count: usize, span: &SourceSpan) -> Result<(), Diagnostic> {
        self.in_anchors.set(self.in_anchors.get() + count);
        self.check_limit(span)
    }

    fn check_limit(&self, span: &SourceSpan) -> Result<(), Diagnostic> {
        if self.in_tree.get() + self.in_anchors.get() <= self.max {
            return Ok(());
        }
        Err(Diagnostic::error(span.clone(), format!("the file expands to more than {} values", self.max)))
    }
}

struct YamlParser<'s> {
    spans: YamlSpanMapper<'s>,
    /// The anchors (`&name`): the parser's ID, the value, and the number of values in it.
    anchors: Vec<(usize, SourceValue, usize)>,
    budget: &'s ValueBudget,
    /// Loads the files that `!include` names. If `None`, the tag is ignored.
    loader: Option<&'s dyn YamlIncludes>,
    /// The number of includes that led to this file.
    include_depth: usize,
}

impl<'s> YamlParser<'s> {
    /// Returns `None` at the end of the file.
    fn parse_next_document(
        &mut self,
        events: &mut YamlEvents<'s>,
    ) -> Result<Option<SourceValue>, Diagnostic> {
        while let Some(event) = events.next_event() {
            match event.map_err(|error| self.spans.convert_error(&error))? {
                (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd | Event::Nothing, _) => {}
                (Event::StreamEnd, _) => break,
                (event, parser_span) => return self.parse_value(event, parser_span, events, 0).map(Some),
            }
        }
        Ok(None)
    }

    /// Expands aliases and includes. Fails if `depth` or the number of values exceeds its limit.
    fn parse_value(
        &mut self,
        event: Event<'s>,
        parser_span: Span,
        events: &mut YamlEvents<'s>,
        depth: usize,
    ) -> Result<SourceValue, Diagnostic> {
        let span = self.spans.convert_span(parser_span);
        if depth > MAX_NESTING_DEPTH {
            return Err(Diagnostic::error(
                span,
                format!("lists and tables are nested more than {MAX_NESTING_DEPTH} levels deep"),
            ));
        }

        let before = self.budget.in_tree.get();
        self.budget.add_to_tree(1, &span)?;
        let (content, anchor) = match event {
            Event::Scalar(path, _, anchor, Some(tag)) if tag.suffix == "include" && self.loader.is_some() => {
                (self.parse_include(&path, &span)?.content, anchor)
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == saphyr_parser::ScalarStyle::Plain
                    && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                // Keeps aliases of a long scalar from exhausting memory.
                self.budget.add_to_tree(text.len() / SCALAR_BYTES_PER_VALUE, &span)?;
                (if is_null { SourceContent::Null } else { SourceContent::Scalar(text.into_owned()) }, anchor)
            }
            Event::Alias(anchor) => {
                let anchored = self.anchors.iter().rev().find(|(number, ..)| *number == anchor);
                let Some((_, value, count)) = anchored else {
                    return Err(Diagnostic::error(span, "alias refers to an undefined anchor"));
                };
                self.budget.add_to_tree(*count, &span)?;
                return Ok(value.unread_copy());
            }
            Event::SequenceStart(anchor, _) => {
                let mut list = Vec::new();
                loop {
                    match self.next_event(events)? {
                        (Event::SequenceEnd, _) => break,
                        (event, parser_span) => {
                            list.push(self.parse_value(event, parser_span, events, depth + 1)?)
                        }
                    }
                }
                (SourceContent::List(list), anchor)
            }
            Event::MappingStart(anchor, _) => {
                (SourceContent::Table(self.parse_mapping(events, depth)?), anchor)
            }
            _ => return Err(Diagnostic::error(span, "unexpected end of file")),
        };

        let value = SourceValue::new(span, content);
        if anchor != 0 {
            let count = self.budget.in_tree.get() - before;
            self.budget.add_to_anchors(count, &value.span)?;
            self.anchors.push((anchor, value.clone(), count));
        }
        Ok(value)
    }

    fn parse_include(&self, path: &str, span: &SourceSpan) -> Result<SourceValue, Diagnostic> {
        let source = self.spans.source;
        let loaded = self.loader.ok_or_else(String::new);
        let loaded = loaded.and_then(|loader| loader.read_include(source, path));
        let loaded = loaded.map_err(|reason| Diagnostic::error(span.clone(), reason))?;
        if self.include_depth == MAX_NESTING_DEPTH {
            return Err(Diagnostic::error(
                span.clone(),
                format!("includes are nested more than {MAX_NESTING_DEPTH} levels deep"),
            ));
        }
        parse_document(&loaded, self.loader, self.include_depth + 1, self.budget)
    }

    /// Parses the entries of a mapping after its start event, and applies merge keys.
    fn parse_mapping(
        &mut self,
        events: &mut YamlEvents<'s>,
        depth: usize,
    ) -> Result<Vec<SourceEntry>, Diagnostic> {
        let mut entries: Vec<SourceEntry> = Vec::new();
        let mut merged: Vec<Vec<SourceEntry>> = Vec::new();
        loop {
            let (event, parser_span) = self.next_event(events)?;
            if matches!(event, Event::MappingEnd) {
                break;
            }

            // A key such as `null` keeps its spelling, because the empty key means the zone apex in octoDNS.
            let null_spelling = match &event {
                Event::Scalar(text, ..) => ["null", "Null", "NULL"].into_iter().find(|word| **word == **text),
                _ => None,
            };
            let key = self.parse_value(event, parser_span, events, depth + 1)?;
            let (event, parser_span) = self.next_event(events)?;
            let value = self.parse_value(event, parser_span, events, depth + 1)?;
            let text = match key.content {
                SourceContent::Scalar(text) => text,
                SourceContent::Null => null_spelling.unwrap_or("~").to_owned(),
                _ => return Err(Diagnostic::error(key.span, "invalid key: expected a string")),
            };

            // The YAML 1.1 merge key, which octoDNS and others support.
            if text == "<<" {
                merged.push(value.elements().iter().flat_map(|value| value.entries().to_vec()).collect());
                continue;
            }
            entries.push(SourceEntry { key: text, key_span: key.span, value });
        }

        // With several merge keys, the last takes precedence.
        for entry in merged.into_iter().rev().flatten() {
            if entries.iter().all(|existing| existing.key != entry.key) {
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    /// Consumes the next YAML event. A syntax error or the end of the input becomes a diagnostic.
    fn next_event(&mut self, events: &mut YamlEvents<'s>) -> Result<(Event<'s>, Span), Diagnostic> {
        match events.next_event() {
            Some(event) => event.map_err(|error| self.spans.convert_error(&error)),
            None => Err(Diagnostic::error(self.spans.end_span(), "unexpected end of file")),
        }
    }
}

/// Converts the parser's character offsets to byte offsets.
struct YamlSpanMapper<'s> {
    source: &'s Arc<SourceFile>,
    /// The byte offset of each character. Empty if the text is ASCII.
    char_offsets: Vec<usize>,
}

impl<'s> YamlSpanMapper<'s> {
    fn new(source: &'s Arc<SourceFile>) -> YamlSpanMapper<'s> {
        let text = &source.text;
        let char_offsets = if text.is_ascii() {
            Vec::new()
        } else {
            text.char_indices().map(|(offset, _)| offset).collect()
        };
        YamlSpanMapper { source, char_offsets }
    }

    /// Converts a character index to a byte offset, clamped to the end of the file.
    fn byte_offset(&self, char_index: usize) -> usize {
        let len = self.source.text.len();
        if self.char_offsets.is_empty() {
            char_index.min(len)
        } else {
            self.char_offsets.get(char_index).copied().unwrap_or(len)
        }
    }

    fn convert_span(&self, parser_span: Span) -> SourceSpan {
        let start = self.byte_offset(parser_span.start.index());
        SourceSpan {
            source: self.source.clone(),
            range: start..self.byte_offset(parser_span.end.index()).max(start),
        }
    }

    fn start_span(&self) -> SourceSpan {
        SourceSpan { source: self.source.clone(), range: 0..0 }
    }

    fn end_span(&self) -> SourceSpan {
        let end = self.source.text.len();
        SourceSpan { source: self.source.clone(), range: end..end }
    }

    fn convert_error(&self, error: &ScanError) -> Diagnostic {
        let offset = self.byte_offset(error.marker().index());
        let message = format!("invalid YAML or JSON: {}", format_value(error.info()));
        Diagnostic::error(SourceSpan { source: self.source.clone(), range: offset..offset }, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yaml_source(text: &str) -> Arc<SourceFile> {
        Arc::new(SourceFile { path: "a.yaml".into(), text: text.into() })
    }

    #[test]
    fn json_with_tabs_and_escapes_is_read_as_yaml() {
        let value = parse_first_document(&yaml_source(
            "{\n\t\"Name\": \"\\\\052.example.com.\",\n\t\"TTL\": 60,\n\t\"A\": [ ]\n}\n",
        ))
        .unwrap();
        assert_eq!(value.get_str("Name"), Some("\\052.example.com."));
        assert_eq!(value.get_number::<u32>("TTL"), Some(60));
        assert!(value.get("A").unwrap().elements().is_empty());
    }

    #[test]
    fn json_surrogates_are_decoded_without_moving_later_values() {
        let text = r#"{"\ud83d\ude00":"é\"\uD83D\uDE00\u00e9 \\ud83d \ud83d\u0041\ude00","b":1}"#;
        let value = parse_single_document(&yaml_source(text)).unwrap();
        assert_eq!(value.get_str("\u{1f600}"), Some("é\"\u{1f600}é \\ud83d \u{fffd}A\u{fffd}"));
        assert_eq!(&text[value.get("b").unwrap().span.range.clone()], "1");

        let yaml = parse_first_document(&yaml_source(r"a: '\ud83d\ude00'")).unwrap();
        assert_eq!(yaml.get_str("a"), Some(r"\ud83d\ude00"));
    }

    #[test]
    fn aliases_and_merge_keys_are_expanded() {
        let text = "é: &a {x: 1, y: 2}\nb: *a\nc:\n  <<: *a\n  x: 3\n";
        let value = parse_first_document(&yaml_source(text)).unwrap();
        assert_eq!(value.get("b").unwrap().get_str("y"), Some("2"));
        assert_eq!(value.get("c").unwrap().get_str("x"), Some("3"));
        assert_eq!(value.get("c").unwrap().get_str("y"), Some("2"));
        assert_eq!(value.get("c").unwrap().get("x").unwrap().span.range, text.len() - 2..text.len() - 1);
    }

    #[test]
    fn nested_aliases_do_not_exhaust_memory() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..12 {
            let before = level - 1;
            let names = vec![format!("*a{before}"); 10].join(", ");
            text += &format!("a{level}: &a{level} [{names}]\n");
        }
        assert!(parse_first_document(&yaml_source(&text)).unwrap_err().message.contains("more than"));
    }
}
