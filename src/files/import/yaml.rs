//! Reads YAML, and JSON as a part of it (YAML 1.2 §1.3), so that remarks on both name a line.

use std::path::Path;
use std::sync::Arc;

use saphyr_parser::{Event, Parser, ScanError, Span};

use super::sources::{Sources, beside};
use super::tree::{DEPTH_MAX, Entry, Form, Value};
use crate::files::issue::{At, Issue, Source};
use crate::files::text::words::shown;

/// The most values in a file, enough for 100,000 records. Each alias counts all values of its anchor.
const VALUES_MAX: usize = 2_000_000;
/// So many octets of a text count as a further value.
const TEXT_OCTETS: usize = 256;

/// The first document of a text; the error names the place that is not YAML.
pub(super) fn read(source: &Arc<Source>) -> Result<Value, Issue> {
    document(source, None, 0)
}

/// The one document of a text. Tools write several values one after another, and all but the first would be lost.
pub(super) fn read_alone(source: &Arc<Source>) -> Result<Value, Issue> {
    let mut values = serde_json::Deserializer::from_str(&source.text).into_iter::<serde::de::IgnoredAny>();
    if values.next().is_some_and(|first| first.is_ok()) {
        let end = source.text.len() - source.text[values.byte_offset()..].trim_start().len();
        if end < source.text.len() {
            let issue = Issue::error(
                At { source: source.clone(), span: end..end },
                "a second value follows the first",
            );
            return Err(issue.remedy("a file holds one value: `jq --slurp` makes a list of several"));
        }
    }
    read(source)
}

/// The first document of an octoDNS file, in which `!include path` stands for the contents of another file.
pub(super) fn read_whole(source: &Arc<Source>, sources: &Sources<'_>) -> Result<Value, Issue> {
    document(source, Some(sources), 0)
}

/// `depth`: how many files include one another down to this one.
fn document(source: &Arc<Source>, sources: Option<&Sources<'_>>, depth: usize) -> Result<Value, Issue> {
    let places = Places::new(source);
    let mut reader = Reader { places, anchors: Vec::new(), values: 0, sources, depth };
    // Editors of Windows begin a file with a byte order mark. A line end takes its place, so that offsets stay.
    let unmarked = source.text.strip_prefix('\u{feff}').map(|text| format!("\n{text}"));
    let mut events = Parser::new_from_str(unmarked.as_deref().unwrap_or(&source.text));
    loop {
        let (event, span) = match events.next_event() {
            Some(event) => event.map_err(|error| reader.places.fault(&error))?,
            None => return Ok(Value { at: reader.places.start(), form: Form::Nothing }),
        };
        match event {
            Event::StreamStart | Event::DocumentStart(_) | Event::Nothing => {}
            Event::StreamEnd | Event::DocumentEnd => {
                return Ok(Value { at: reader.places.start(), form: Form::Nothing });
            }
            event => return reader.value(event, span, &mut events, 0),
        }
    }
}

type Events<'t> = Parser<'t, saphyr_parser::StrInput<'t>>;

struct Reader<'s> {
    places: Places<'s>,
    /// The anchors (`&name`): the parser's number, the value, and how many values that is made of.
    anchors: Vec<(usize, Value, usize)>,
    values: usize,
    /// Reads the files that `!include` names; `None`: the tag means nothing.
    sources: Option<&'s Sources<'s>>,
    /// How many files include one another down to this one.
    depth: usize,
}

impl<'s> Reader<'s> {
    /// The value that begins with `event`.
    fn value(
        &mut self,
        event: Event<'s>,
        span: Span,
        events: &mut Events<'s>,
        depth: usize,
    ) -> Result<Value, Issue> {
        let at = self.places.at(span);
        if depth > DEPTH_MAX {
            return Err(Issue::error(at, format!("lists and tables nest more than {DEPTH_MAX} deep")));
        }
        let before = self.values;
        self.values += 1;
        if self.values > VALUES_MAX {
            return Err(Issue::error(at, format!("the file holds more than {VALUES_MAX} values")));
        }
        let (form, anchor) = match event {
            Event::Scalar(path, _, anchor, Some(tag))
                if tag.suffix == "include" && self.sources.is_some() =>
            {
                (self.included(&path, &at)?.form, anchor)
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_nothing = style == saphyr_parser::ScalarStyle::Plain
                    && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                // So that aliases of a long text do not fill the memory.
                self.values += text.len() / TEXT_OCTETS;
                (if is_nothing { Form::Nothing } else { Form::Text(text.into_owned()) }, anchor)
            }
            Event::Alias(anchor) => {
                let named = self.anchors.iter().rev().find(|(number, ..)| *number == anchor);
                let Some((_, value, count)) = named else {
                    return Err(Issue::error(at, "an alias of what was not named before"));
                };
                self.values += count;
                if self.values > VALUES_MAX {
                    return Err(Issue::error(at, format!("the file holds more than {VALUES_MAX} values")));
                }
                return Ok(value.clone());
            }
            Event::SequenceStart(anchor, _) => {
                let mut list = Vec::new();
                loop {
                    match self.next(events)? {
                        (Event::SequenceEnd, _) => break,
                        (event, span) => list.push(self.value(event, span, events, depth + 1)?),
                    }
                }
                (Form::List(list), anchor)
            }
            Event::MappingStart(anchor, _) => (Form::Table(self.table(events, depth)?), anchor),
            _ => return Err(Issue::error(at, "the file ends within a value")),
        };
        let value = Value { at, form };
        if anchor != 0 {
            self.anchors.push((anchor, value.clone(), self.values - before));
        }
        Ok(value)
    }

    /// The contents of the file that `!include` names.
    fn included(&self, path: &str, at: &At) -> Result<Value, Issue> {
        let source = self.places.source;
        let read = self.sources.ok_or_else(String::new);
        let read = read.and_then(|sources| sources.text(&beside(Path::new(&*source.path), path)));
        let read = read.map_err(|why| Issue::error(at.clone(), why))?;
        if self.depth == DEPTH_MAX {
            return Err(Issue::error(
                at.clone(),
                format!("files include one another more than {DEPTH_MAX} deep"),
            ));
        }
        document(&read, self.sources, self.depth + 1)
    }

    fn table(&mut self, events: &mut Events<'s>, depth: usize) -> Result<Vec<Entry>, Issue> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut merged: Vec<Vec<Entry>> = Vec::new();
        loop {
            let (event, span) = self.next(events)?;
            if matches!(event, Event::MappingEnd) {
                break;
            }
            let key = self.value(event, span, events, depth + 1)?;
            let (event, span) = self.next(events)?;
            let value = self.value(event, span, events, depth + 1)?;
            let text = match key.form {
                Form::Text(text) => text,
                Form::Nothing => String::new(),
                _ => return Err(Issue::error(key.at, "a key that is no text")),
            };
            // The merge key of YAML 1.1, which octoDNS and others understand.
            if text == "<<" {
                merged.push(value.elements().iter().flat_map(|value| value.entries().to_vec()).collect());
                continue;
            }
            entries.push(Entry { key: text, key_at: key.at, value });
        }
        // Of several merge keys the last goes over those before it.
        for entry in merged.into_iter().rev().flatten() {
            if entries.iter().all(|own| own.key != entry.key) {
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    fn next(&mut self, events: &mut Events<'s>) -> Result<(Event<'s>, Span), Issue> {
        match events.next_event() {
            Some(event) => event.map_err(|error| self.places.fault(&error)),
            None => Err(Issue::error(self.places.end(), "the file ends within a value")),
        }
    }
}

/// Converts the parser's offsets, which count characters, to octets.
struct Places<'s> {
    source: &'s Arc<Source>,
    /// The offset of each character; empty where each is one octet.
    starts: Vec<usize>,
}

impl<'s> Places<'s> {
    fn new(source: &'s Arc<Source>) -> Places<'s> {
        let text = &source.text;
        let starts =
            if text.is_ascii() { Vec::new() } else { text.char_indices().map(|(at, _)| at).collect() };
        Places { source, starts }
    }

    fn octet(&self, character: usize) -> usize {
        let len = self.source.text.len();
        if self.starts.is_empty() {
            character.min(len)
        } else {
            self.starts.get(character).copied().unwrap_or(len)
        }
    }

    fn at(&self, span: Span) -> At {
        let start = self.octet(span.start.index());
        At { source: self.source.clone(), span: start..self.octet(span.end.index()).max(start) }
    }

    fn start(&self) -> At {
        At { source: self.source.clone(), span: 0..0 }
    }

    fn end(&self) -> At {
        let end = self.source.text.len();
        At { source: self.source.clone(), span: end..end }
    }

    fn fault(&self, error: &ScanError) -> Issue {
        let at = self.octet(error.marker().index());
        let what = format!("this is neither YAML nor JSON: {}", shown(error.info()));
        Issue::error(At { source: self.source.clone(), span: at..at }, what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Arc<Source> {
        Arc::new(Source { path: "a.yaml".into(), text: text.into() })
    }

    #[test]
    fn json_with_tabs_and_escapes_is_read_as_yaml() {
        let value =
            read(&source("{\n\t\"Name\": \"\\\\052.example.com.\",\n\t\"TTL\": 60,\n\t\"A\": [ ]\n}\n"))
                .unwrap();
        assert_eq!(value.text_of("Name"), Some("\\052.example.com."));
        assert_eq!(value.number_of::<u32>("TTL"), Some(60));
        assert!(value.get("A").unwrap().elements().is_empty());
    }

    #[test]
    fn an_alias_stands_for_what_it_names_and_a_merge_key_for_the_keys() {
        let text = "é: &a {x: 1, y: 2}\nb: *a\nc:\n  <<: *a\n  x: 3\n";
        let value = read(&source(text)).unwrap();
        assert_eq!(value.get("b").unwrap().text_of("y"), Some("2"));
        assert_eq!(value.get("c").unwrap().text_of("x"), Some("3"));
        assert_eq!(value.get("c").unwrap().text_of("y"), Some("2"));
        assert_eq!(value.get("c").unwrap().get("x").unwrap().at.span, text.len() - 2..text.len() - 1);
    }

    #[test]
    fn aliases_of_aliases_do_not_fill_the_memory() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..12 {
            let before = level - 1;
            let names = vec![format!("*a{before}"); 10].join(", ");
            text += &format!("a{level}: &a{level} [{names}]\n");
        }
        assert!(read(&source(&text)).unwrap_err().what.contains("more than"));
    }
}
