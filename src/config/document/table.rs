//! Reads a TOML table by taking its keys one at a time and validating them against the schema.

use std::borrow::Cow;
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::spanned::{DocumentContext, ParseStatus, SpannedValue};
use super::value::{ConfigValue, lookup_variant};
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::schema::{self, KeySchema, ValueType};
use crate::text::duration;
use crate::text::wording::{closest_match, format_value};
use steerdns_core::base::text::format_list;

type TomlEntry<'d> = (&'d Spanned<Cow<'d, str>>, &'d Spanned<DeValue<'d>>);

/// A TOML table whose keys are consumed one at a time. Keys that are left over are reported as errors.
pub(crate) struct TableReader<'d> {
    document: DocumentContext<'d>,
    schema: &'static schema::TableSchema,
    /// The value of `kind`, once read. It determines which other keys are allowed.
    kind: Option<&'static str>,
    /// The name of the table in diagnostics, such as ``check `ingest` ``; empty for the root table.
    title: String,
    span: SourceSpan,
    /// The entries not yet taken, in file order.
    remaining: Vec<TomlEntry<'d>>,
    is_empty: bool,
    /// The names of the keys that have been requested, whether present or not.
    requested_keys: Vec<&'static str>,
}

impl<'d> TableReader<'d> {
    /// `title` names the table in diagnostics. If `table` is `None`, it is absent from the file and every key
    /// has its default.
    pub(super) fn new(
        document: DocumentContext<'d>,
        schema: &'static schema::TableSchema,
        table: Option<&'d DeTable<'d>>,
        title: String,
        span: SourceSpan,
    ) -> TableReader<'d> {
        let mut remaining: Vec<TomlEntry<'d>> = table.into_iter().flatten().collect();
        remaining.sort_by_key(|(key, _)| key.span().start);
        let is_empty = remaining.is_empty();
        TableReader {
            document,
            schema,
            kind: None,
            title,
            span,
            remaining,
            is_empty,
            requested_keys: Vec::new(),
        }
    }

    /// Returns the span of the table: its key, or its braces if it is inline.
    pub(crate) fn span(&self) -> &SourceSpan {
        &self.span
    }

    pub(crate) fn diagnostics(&self) -> &'d DiagnosticSink {
        self.document.diagnostics
    }

    pub(crate) fn report(&self, diagnostic: Diagnostic) {
        self.diagnostics().push(diagnostic);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Panics if the schema has no such key for this table's `kind`.
    fn key_schema(&self, name: &str) -> &'static KeySchema {
        let mut allowed_keys = self.schema.keys_for_kind(self.kind);
        allowed_keys
            .find(|key| key.name == name)
            .expect("every key that is read must be defined in config/schema/")
    }

    pub(crate) fn peek(&self, name: &'static str) -> Option<ConfigValue<'d>> {
        let (key, value) = self.remaining.iter().find(|(key, _)| key.get_ref() == name)?;
        Some(ConfigValue::new(self.document, key, value, &self.key_schema(name).value_type))
    }

    /// Consumes the key `name`, so that it is not reported as unknown.
    pub(crate) fn take(&mut self, name: &'static str) -> Option<ConfigValue<'d>> {
        let value_type = &self.key_schema(name).value_type;
        self.requested_keys.push(name);
        let index = self.remaining.iter().position(|(key, _)| key.get_ref() == name)?;
        let (key, value) = self.remaining.remove(index);
        Some(ConfigValue::new(self.document, key, value, value_type))
    }

    /// Reports an error if the key is missing.
    pub(crate) fn take_required(&mut self, name: &'static str) -> Option<ConfigValue<'d>> {
        let value = self.take(name);
        if value.is_none() {
            self.report_missing(name);
        }
        value
    }

    /// Reports nothing if the file has syntax errors that may hide the key.
    pub(crate) fn report_missing(&self, name: &str) {
        if self.document.parse_status == ParseStatus::Partial {
            return;
        }
        let message = match &*self.title {
            "" => format!("missing required key `{name}`"),
            title => format!("missing required key `{name}` in {title}"),
        };
        let hint = format!("for example, `{}`", self.key_schema(name).example());
        self.report(Diagnostic::error(self.span.clone(), message).with_hint(hint));
    }

    /// Panics if the schema has no valid default.
    pub(crate) fn default_value<T>(&self, name: &str, parse: impl Fn(&'static str) -> Option<T>) -> T {
        let default = self.key_schema(name).default_text().and_then(parse);
        default.expect("the key must have a valid default in config/schema/")
    }

    /// Takes a non-empty string. Returns the schema's default if the key is absent or invalid.
    pub(crate) fn take_string(&mut self, name: &'static str) -> SpannedValue<&'d str> {
        let explicit =
            self.take(name).and_then(|value| Some(value.with_span(value.parse_non_empty_string()?)));
        explicit.unwrap_or_else(|| SpannedValue {
            value: self.default_value(name, Some),
            span: self.span.clone(),
        })
    }

    /// Returns the schema's default if the key is absent or invalid.
    pub(crate) fn take_bool(&mut self, name: &'static str) -> bool {
        let explicit = self.take(name).and_then(|value| value.parse_bool());
        explicit.unwrap_or_else(|| self.default_value(name, |default| default.parse().ok()))
    }

    /// Returns the schema's default if the key is absent or invalid.
    pub(crate) fn take_integer<T: TryFrom<i64>>(&mut self, name: &'static str) -> T {
        let explicit = self.take(name).and_then(|value| value.parse_integer());
        explicit.unwrap_or_else(|| {
            self.default_value(name, |default| default.parse::<i64>().ok()?.try_into().ok())
        })
    }

    /// Returns the schema's default if the key is absent or invalid.
    pub(crate) fn take_number(&mut self, name: &'static str) -> f64 {
        let explicit = self.take(name).and_then(|value| value.parse_number());
        explicit.unwrap_or_else(|| self.default_value(name, |default| default.parse().ok()))
    }

    /// Returns the schema's default if the key is absent or invalid.
    pub(crate) fn take_duration(&mut self, name: &'static str) -> Duration {
        let explicit = self.take(name).and_then(|value| value.parse_duration());
        explicit.unwrap_or_else(|| self.default_value(name, duration::parse_duration))
    }

    /// Returns the schema's default if the key is absent or invalid.
    pub(crate) fn take_enum<T: Copy>(&mut self, name: &'static str, variants: &[(&'static str, T)]) -> T {
        let explicit = self.take(name).and_then(|value| value.parse_enum(variants));
        explicit
            .unwrap_or_else(|| self.default_value(name, |default| Some(lookup_variant(default, variants))))
    }

    /// Returns the elements that `parse` accepts, or an empty list if the key is absent.
    pub(crate) fn take_list<T>(
        &mut self,
        name: &'static str,
        parse: impl FnMut(&ConfigValue<'d>) -> Option<T>,
    ) -> Vec<T> {
        let elements = self.take(name).map(|value| value.parse_list()).unwrap_or_default();
        elements.iter().filter_map(parse).collect()
    }

    /// Takes the required `kind` key, which determines which other keys are allowed.
    pub(crate) fn take_kind<T: Copy>(&mut self, variants: &[(&'static str, T)]) -> Option<T> {
        let value = self.take_required("kind")?;
        let variant = value.parse_enum(variants)?;
        self.kind =
            variants.iter().map(|(keyword, _)| *keyword).find(|keyword| value.as_str() == Some(keyword));
        Some(variant)
    }

    /// Returns `None` if the table is absent or, with an error, if it is not a table.
    pub(crate) fn take_table(&mut self, name: &'static str, title: &str) -> Option<TableReader<'d>> {
        self.take(name)?.parse_table(title)
    }

    /// Takes the section `[name]` of steerdns.toml. Returns an empty table if it is absent.
    pub(crate) fn take_section(&mut self, name: &'static str) -> TableReader<'d> {
        self.take_titled_table_or_default(name, format!("`[{name}]`"))
    }

    /// If the table is absent, returns an empty one in which every key has its default.
    pub(crate) fn take_table_or_default(&mut self, name: &'static str) -> TableReader<'d> {
        self.take_titled_table_or_default(name, format!("`{name}`"))
    }

    /// Like `take_table_or_default`, but diagnostics call the table `title`.
    fn take_titled_table_or_default(&mut self, name: &'static str, title: String) -> TableReader<'d> {
        let explicit = self.take_table(name, &title);
        explicit.unwrap_or_else(|| {
            TableReader::new(
                self.document,
                table_schema(&self.key_schema(name).value_type),
                None,
                title,
                self.span.clone(),
            )
        })
    }

    /// Parses each entry of a table whose keys the user chooses, as in `[cluster.fra]`. Returns the valid
    /// ones in file order.
    pub(crate) fn take_named_entries<T>(
        &mut self,
        name: &'static str,
        parse: impl Fn(&ConfigValue<'d>) -> Option<T>,
    ) -> Vec<T> {
        let entries = self.take(name).map(|value| value.parse_entries()).unwrap_or_default();
        entries.iter().filter_map(parse).collect()
    }

    /// Returns the span of the first remaining key that `other` defines, such as a policy setting written
    /// inline in a service.
    pub(crate) fn find_key_in_schema(&self, other: &schema::TableSchema) -> Option<SourceSpan> {
        let (key, _) = self
            .remaining
            .iter()
            .find(|(key, _)| other.all_keys().any(|other_key| *other_key.name == **key.get_ref()))?;
        Some(self.document.source_span(key.span()))
    }

    /// Consumes the remaining nested tables, except for misplaced top-level keys, and returns their keys and spans.
    pub(crate) fn take_remaining_tables(&mut self) -> Vec<(&'d str, SourceSpan)> {
        let is_top_level = |name: &str| self.document.root_schema.all_keys().any(|key| key.name == name);
        let (tables, remaining) = std::mem::take(&mut self.remaining)
            .into_iter()
            .partition(|(key, value)| value.get_ref().is_table() && !is_top_level(key.get_ref()));
        self.remaining = remaining;
        let tables: Vec<TomlEntry<'d>> = tables;
        tables.into_iter().map(|(key, _)| (&**key.get_ref(), self.document.source_span(key.span()))).collect()
    }

    /// If the key `name` is present, consumes it and reports an error with `message` and `hint`.
    pub(crate) fn reject_key(&mut self, name: &str, message: &str, hint: &str) {
        if let Some(index) = self.remaining.iter().position(|(key, _)| key.get_ref() == name) {
            let (key, _) = self.remaining.remove(index);
            self.report(Diagnostic::error(self.document.source_span(key.span()), message).with_hint(hint));
        }
    }

    /// Reports an error for each key that was not consumed.
    pub(crate) fn finish(self) {
        let has_kinds = self.schema.all_keys().any(|key| key.name == "kind");
        let mut known_keys: Vec<&str> = self.schema.keys_for_kind(self.kind).map(|key| key.name).collect();
        known_keys.dedup();
        let unread = known_keys.iter().find(|name| !self.requested_keys.contains(name));
        debug_assert!(
            unread.is_none() || has_kinds && self.kind.is_none(),
            "the parser never reads key {unread:?} of {}",
            self.title
        );

        for (key, _) in &self.remaining {
            let name = &**key.get_ref();
            let span = self.document.source_span(key.span());
            let kinds = self.schema.all_keys().filter(|key| key.name == name).flat_map(|key| key.kinds);
            let kinds: Vec<&str> = kinds.copied().collect();
            match self.kind {
                // Without a valid kind, it is unknown whether this key is allowed.
                None if !kinds.is_empty() => continue,
                Some(kind) if !kinds.is_empty() => {
                    let noun = self.title.split(' ').next().unwrap_or_default();
                    let message = format!("key `{name}` is not valid for a {noun} of kind `{kind}`");
                    let hint = format!("`{name}` requires kind {}", format_list(&kinds, "or"));
                    self.report(Diagnostic::error(span, message).with_hint(hint));
                    continue;
                }
                _ => {}
            }

            let title_suffix =
                if self.title.is_empty() { String::new() } else { format!(" in {}", self.title) };
            let diagnostic =
                Diagnostic::error(span, format!("unknown key `{}`{title_suffix}", format_value(name)));
            self.report(
                if !self.title.is_empty() && self.document.root_schema.all_keys().any(|key| key.name == name)
                {
                    diagnostic.with_hint("move this key to the top of the file, above the first `[table]`")
                } else if let Some(files) = list_files_with_root_key(name)
                    && self.title.is_empty()
                {
                    diagnostic.with_hint(format!("this key belongs in {files}"))
                } else if let Some(suggestion) = closest_match(name, known_keys.iter().copied()) {
                    diagnostic.with_hint(format!("did you mean `{suggestion}`?"))
                } else {
                    diagnostic.with_hint(format!("valid keys: {}", format_list(&known_keys, "and")))
                },
            );
        }
    }
}

/// Lists the kinds of file that allow the top-level key `name`, for a message.
fn list_files_with_root_key(name: &str) -> Option<String> {
    let files = schema::FILES.iter().filter(|file| file.root.all_keys().any(|key| key.name == name));
    let files: Vec<&str> = files.map(|file| file.name).collect();
    (!files.is_empty()).then(|| format_list(&files, "or"))
}

/// Panics if the type does not allow a table.
fn table_schema(value_type: &'static ValueType) -> &'static schema::TableSchema {
    let table =
        |value_type: &ValueType| if let ValueType::Table(schema) = value_type { Some(*schema) } else { None };
    value_type
        .alternatives()
        .iter()
        .find_map(table)
        .expect("a key that is read as a table must be defined as a table in config/schema/")
}

impl<'d> ConfigValue<'d> {
    pub(crate) fn parse_table(&self, title: impl Into<String>) -> Option<TableReader<'d>> {
        let Some(table) = self.value.as_table() else {
            self.report_type_mismatch("a table", None);
            return None;
        };
        // Diagnostics point to the key of a table with a header, and to the braces of an inline table.
        let inline = self.redacted_source().starts_with('{');
        let span = if inline { self.span.clone() } else { self.key_span.clone() };
        Some(TableReader::new(self.document, table_schema(self.value_type), Some(table), title.into(), span))
    }

    /// Reads a table whose key the user chose, such as `[cluster.fra]`. `noun` names it in diagnostics, such
    /// as "cluster".
    pub(crate) fn parse_named_table(&self, noun: &str) -> Option<TableReader<'d>> {
        self.parse_table(format!("{noun} `{}`", format_value(self.key)))
    }

    /// Returns a table of defaults for a value that is not a table, such as a shorthand. Diagnostics point to
    /// this value.
    pub(crate) fn empty_table(&self) -> TableReader<'d> {
        TableReader::new(self.document, table_schema(self.value_type), None, String::new(), self.span.clone())
    }

    /// Returns the entries of a table whose keys the user chooses, in file order.
    pub(crate) fn parse_entries(&self) -> Vec<ConfigValue<'d>> {
        let element = self.select_type(|value_type| match value_type {
            ValueType::Map(_, element) => Some(*element),
            _ => None,
        });
        let Some(table) = self.value.as_table() else {
            self.report_type_mismatch("a table", None);
            return Vec::new();
        };
        let value = |(key, value): TomlEntry<'d>| ConfigValue::new(self.document, key, value, element);
        let mut entries: Vec<ConfigValue<'d>> = table.iter().map(value).collect();
        entries.sort_by_key(|entry| entry.key_span.range.start);
        entries
    }
}
