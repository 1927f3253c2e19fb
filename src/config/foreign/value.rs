//! A syntax-independent value tree for imported configurations: scalars, lists and tables, each with its
//! span.
//!
//! Reading a scalar's text consumes it, and the importers' ledger reports the scalars that were never
//! consumed. Use the `peek` methods to look at a value without importing it, as in a search.

use std::cell::Cell;
use std::rc::Rc;

use serde_json::Value as Json;

use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::text::wording::format_value;

/// The maximum nesting depth of lists and tables. Hand-written files never exceed it.
pub const MAX_NESTING_DEPTH: usize = 64;

/// A value from an imported configuration, with its span.
#[derive(Clone, Debug)]
pub struct SourceValue {
    pub span: SourceSpan,
    pub content: SourceContent,
    /// Whether the importer consumed this scalar, or recognized this table. Clones share the flag.
    is_read: Rc<Cell<bool>>,
}

/// The content of a value. Numbers and booleans are also scalars, because only the key determines their type.
#[derive(Clone, Debug)]
pub enum SourceContent {
    /// No value, as after `key:` in YAML.
    Null,
    Scalar(String),
    List(Vec<SourceValue>),
    Table(Vec<SourceEntry>),
}

#[derive(Clone, Debug)]
pub struct SourceEntry {
    pub key: String,
    pub key_span: SourceSpan,
    pub value: SourceValue,
}

impl SourceValue {
    /// The value starts out unread.
    pub fn new(span: SourceSpan, content: SourceContent) -> SourceValue {
        SourceValue { span, content, is_read: Rc::default() }
    }

    /// Returns a deep copy with every part unread. Unlike a clone, reading it does not affect the original.
    pub fn unread_copy(&self) -> SourceValue {
        let copy_entry = |entry: &SourceEntry| SourceEntry {
            key: entry.key.clone(),
            key_span: entry.key_span.clone(),
            value: entry.value.unread_copy(),
        };
        let content = match &self.content {
            SourceContent::List(items) => {
                SourceContent::List(items.iter().map(SourceValue::unread_copy).collect())
            }
            SourceContent::Table(entries) => SourceContent::Table(entries.iter().map(copy_entry).collect()),
            other => other.clone(),
        };
        SourceValue::new(self.span.clone(), content)
    }

    /// Returns the text of a scalar, and consumes it.
    pub fn as_str(&self) -> Option<&str> {
        self.peek_text().inspect(|_| self.is_read.set(true))
    }

    /// Returns the text of a scalar without consuming it.
    pub fn peek_text(&self) -> Option<&str> {
        match &self.content {
            SourceContent::Scalar(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the text of the scalar under `key` without consuming it.
    pub fn peek_str(&self, key: &str) -> Option<&str> {
        self.get(key)?.peek_text()
    }

    /// Makes warnings name this table's unread keys instead of the whole table, even if none of its keys is
    /// read.
    pub fn recognize_table(&self) {
        if matches!(self.content, SourceContent::Table(_)) {
            self.is_read.set(true);
        }
    }

    pub fn is_read(&self) -> bool {
        self.is_read.get()
    }

    /// Returns whether `predicate` accepts any scalar in this value, at any depth.
    pub fn any_scalar(&self, predicate: &dyn Fn(&SourceValue) -> bool) -> bool {
        match &self.content {
            SourceContent::Null => false,
            SourceContent::Scalar(_) => predicate(self),
            SourceContent::List(items) => items.iter().any(|item| item.any_scalar(predicate)),
            SourceContent::Table(entries) => entries.iter().any(|entry| entry.value.any_scalar(predicate)),
        }
    }

    /// Consumes this value and everything in it, so that it is not reported as left over. Use this only if
    /// another diagnostic covers the value, or if the source's own program does not use it either.
    pub fn consume(&self) {
        match &self.content {
            SourceContent::Null => {}
            SourceContent::Scalar(_) => self.is_read.set(true),
            SourceContent::List(items) => items.iter().for_each(SourceValue::consume),
            SourceContent::Table(entries) => entries.iter().for_each(|entry| entry.value.consume()),
        }
    }

    /// Consumes this value and everything in it, and creates the warning that says why it is not imported.
    pub fn reject(&self, message: impl Into<String>, hint: impl Into<String>) -> Diagnostic {
        self.consume();
        self.warning(message, hint).omitting(1)
    }

    /// Returns the entries of a table, or an empty slice for any other value.
    pub fn entries(&self) -> &[SourceEntry] {
        match &self.content {
            SourceContent::Table(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the elements of a list. A scalar or a table counts as a one-element list.
    pub fn elements(&self) -> &[SourceValue] {
        match &self.content {
            SourceContent::List(elements) => elements,
            SourceContent::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }

    /// Returns the text of each scalar in this list, skipping other elements. A value that is itself a scalar
    /// counts as a one-element list.
    pub fn string_elements(&self) -> Vec<&str> {
        self.elements().iter().filter_map(SourceValue::as_str).collect()
    }

    pub fn get(&self, key: &str) -> Option<&SourceValue> {
        self.entries().iter().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    pub fn get_str(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// Returns `None` if the key is missing or not a valid `T`.
    pub fn get_number<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.get(key)?.parse_number()
    }

    /// Parses the scalar as a number. JSON has only one number type, so `60.0` and `6e1` also count as
    /// integers. Consumes the scalar only if it is valid.
    pub fn parse_number<T: std::str::FromStr>(&self) -> Option<T> {
        let text = self.peek_text()?.trim();
        let number: Option<T> =
            text.parse().ok().or_else(|| text.parse::<f64>().ok()?.to_string().parse().ok());
        number.inspect(|_| self.consume())
    }

    /// Warns about each scalar under one of `keys`, at any depth, that is not an unsigned integer. The
    /// importer uses the default instead.
    pub fn warn_non_integers(&self, keys: &[&str], diagnostics: &mut Vec<Diagnostic>) {
        if let SourceContent::List(elements) = &self.content {
            elements.iter().for_each(|element| element.warn_non_integers(keys, diagnostics));
        }
        for SourceEntry { key, value, .. } in self.entries() {
            if value.peek_text().is_some()
                && keys.contains(&key.as_str())
                && value.unread_copy().parse_number::<u32>().is_none()
            {
                value.consume();
                let message =
                    format!("invalid `{key}`: expected a non-negative integer, found {}", value.describe());
                diagnostics.push(
                    value.warning(message, "the default is used instead; fix the value and import again"),
                );
            }
            value.warn_non_integers(keys, diagnostics);
        }
    }

    /// Uses `span` for every part. Omits keys whose value is `null`.
    pub fn from_json(json: &Json, span: &SourceSpan) -> SourceValue {
        let entry = |(key, value): (&String, &Json)| SourceEntry {
            key: key.clone(),
            key_span: span.clone(),
            value: SourceValue::from_json(value, span),
        };
        let content = match json {
            Json::Null => SourceContent::Null,
            Json::String(text) => SourceContent::Scalar(text.clone()),
            Json::Array(list) => {
                SourceContent::List(list.iter().map(|json| SourceValue::from_json(json, span)).collect())
            }
            Json::Object(table) => {
                SourceContent::Table(table.iter().filter(|(_, value)| !value.is_null()).map(entry).collect())
            }
            other => SourceContent::Scalar(other.to_string()),
        };
        SourceValue::new(span.clone(), content)
    }

    /// Recurses to any depth. Cloud SDKs write `null` where the provider's CLI omits the key.
    pub fn remove_null_entries(&mut self) {
        match &mut self.content {
            SourceContent::List(elements) => elements.iter_mut().for_each(SourceValue::remove_null_entries),
            SourceContent::Table(entries) => {
                entries.retain(|entry| !matches!(entry.value.content, SourceContent::Null));
                entries.iter_mut().for_each(|entry| entry.value.remove_null_entries());
            }
            _ => {}
        }
    }

    /// Returns whether the value of `key` is `true`, `on` or `yes`, ignoring case. Consumes the value only if it
    /// is one of these words or their opposites.
    pub fn is_enabled(&self, key: &str) -> bool {
        let is_any = |words: [&str; 3]| {
            self.peek_str(key).is_some_and(|text| words.iter().any(|word| text.eq_ignore_ascii_case(word)))
        };
        let is_on = is_any(["true", "on", "yes"]);
        if is_on || is_any(["false", "off", "no"]) {
            self.get(key).into_iter().for_each(SourceValue::consume);
        }
        is_on
    }

    pub fn warning(&self, message: impl Into<String>, hint: impl Into<String>) -> Diagnostic {
        Diagnostic::warning(self.span.clone(), message).with_hint(hint)
    }

    /// Returns a scalar's text in backticks, or else `a list`, `a table` or `an empty value`.
    pub fn describe(&self) -> String {
        match &self.content {
            SourceContent::Null => "an empty value".into(),
            SourceContent::Scalar(text) => format!("`{}`", format_value(text)),
            SourceContent::List(_) => "a list".into(),
            SourceContent::Table(_) => "a table".into(),
        }
    }
}
