//! Values with source spans, and the context shared by all values of a document.

use std::ops::Range;
use std::sync::Arc;

use crate::diagnostic::{DiagnosticSink, SourceFile, SourceSpan};
use crate::schema;

/// A value and its span in the source file.
#[derive(Clone, Debug)]
pub struct SpannedValue<T> {
    pub value: T,
    pub span: SourceSpan,
}

impl<T> SpannedValue<T> {
    pub(crate) fn map<U>(self, f: impl FnOnce(T) -> U) -> SpannedValue<U> {
        SpannedValue { value: f(self.value), span: self.span }
    }
}

/// Whether a TOML document parsed without syntax errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ParseStatus {
    #[default]
    Complete,
    /// Some lines have syntax errors. A key that seems to be missing may be on one of them.
    Partial,
}

/// The context shared by all tables and values of a document.
#[derive(Clone, Copy)]
pub(super) struct DocumentContext<'d> {
    pub(super) source: &'d Arc<SourceFile>,
    pub(super) parse_status: ParseStatus,
    pub(super) root_schema: &'static schema::TableSchema,
    pub(super) diagnostics: &'d DiagnosticSink,
}

impl DocumentContext<'_> {
    pub(super) fn source_span(self, span: Range<usize>) -> SourceSpan {
        SourceSpan { source: self.source.clone(), range: span }
    }
}
