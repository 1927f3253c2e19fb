//! Reads a TOML document key by key. The range and default of each value come from the schema ([`schema`]).
//! Tables and values report their errors to the document's [`DiagnosticSink`].
//!
//! ```text
//! parse_document(..) -> TableReader --take("listen")--> ConfigValue --parse_list(), parse_string()..-->
//!                         ├──take_duration("idle"), take_bool("watch")..: a key's value, or its default
//!                         └──finish(): reports unknown keys, and suggests the closest known one
//! ```

pub(crate) mod canonical;
pub(crate) mod syntax;

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use toml::de::{DeTable, Error};

use self::syntax::SyntaxReport;
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceFile, SourceSpan};
use crate::schema;
use crate::text::lines::LineIndex;
use crate::text::wording::format_value;

mod paths;
mod spanned;
mod table;
mod value;

pub(crate) use paths::resolve_relative_path;
pub use paths::{normalize_path, remove_parent_components};
use spanned::DocumentContext;
pub use spanned::{ParseStatus, SpannedValue};
pub(crate) use table::TableReader;
pub(crate) use value::ConfigValue;

/// Parses a TOML document and passes its root table to `visit`. Reports syntax errors together with the
/// diagnostics from `visit`.
///
/// Drops diagnostics from `visit` on lines with syntax errors, because the parser only guessed those values.
pub(crate) fn parse_document<T>(
    source: &Arc<SourceFile>,
    schema: &schema::FileSchema,
    diagnostics: &mut Vec<Diagnostic>,
    visit: impl FnOnce(TableReader<'_>) -> T,
) -> (T, ParseStatus) {
    let (root, errors): (_, Vec<Error>) = DeTable::parse_recoverable(&source.text);
    let lines = LineIndex::new(&source.text);
    let syntax = SyntaxReport::new(source, &lines, root.get_ref(), &errors);
    let parse_status = if errors.is_empty() { ParseStatus::Complete } else { ParseStatus::Partial };
    let sink = DiagnosticSink::default();
    let document = DocumentContext { source, parse_status, root_schema: schema.root, diagnostics: &sink };
    let table = TableReader::new(
        document,
        schema.root,
        Some(root.get_ref()),
        String::new(),
        document.source_span(0..0),
    );
    let (result, mut visit_diagnostics) = sink.capture(|| visit(table));
    visit_diagnostics.retain(|diagnostic| {
        diagnostic
            .span
            .as_ref()
            .is_none_or(|span| !syntax.has_error_on_line(lines.line_at_offset(span.range.start)))
    });
    diagnostics.extend(syntax.diagnostics);
    diagnostics.extend(visit_diagnostics);
    (result, parse_status)
}

/// Removes duplicates from a list, and reports each as an error.
pub(crate) fn reject_duplicates<T: Clone + Eq + Hash + ToString>(
    list: Vec<SpannedValue<T>>,
    diagnostics: &DiagnosticSink,
) -> Vec<SpannedValue<T>> {
    let mut first_spans: HashMap<T, SourceSpan> = HashMap::new();
    let mut unique = Vec::new();
    for element in list {
        if let Some(span) = first_spans.get(&element.value) {
            let message = format!("duplicate entry `{}`", format_value(&element.value.to_string()));
            diagnostics.push(
                Diagnostic::error(element.span, message).with_related(span.clone(), "first listed here"),
            );
            continue;
        }
        first_spans.insert(element.value.clone(), element.span.clone());
        unique.push(element);
    }
    unique
}

/// Reports keys that differ only in case. `noun` is what the keys name, such as "cluster".
pub(crate) fn reject_case_collisions<'k>(
    keys: impl Iterator<Item = &'k SpannedValue<Arc<str>>>,
    noun: &str,
    diagnostics: &DiagnosticSink,
) {
    let mut seen: HashMap<String, &SpannedValue<Arc<str>>> = HashMap::new();
    for key in keys {
        if let Some(first) = seen.insert(key.value.to_ascii_lowercase(), key) {
            let name = format_value(&key.value);
            let first_name = format_value(&first.value);
            let message = format!("{noun} `{name}` differs from `{first_name}` only in case");
            diagnostics.push(
                Diagnostic::error(key.span.clone(), message)
                    .with_related(first.span.clone(), "first defined here"),
            );
        }
    }
}

/// Reports an error at `span` if `count` exceeds `max`. `plural_noun` names what is counted.
pub(crate) fn enforce_max_count(
    count: usize,
    max: usize,
    plural_noun: &str,
    span: &SourceSpan,
    diagnostics: &DiagnosticSink,
) {
    if count > max {
        diagnostics.push(Diagnostic::error(
            span.clone(),
            format!("too many {plural_noun}: {count} (the maximum is {max})"),
        ));
    }
}
