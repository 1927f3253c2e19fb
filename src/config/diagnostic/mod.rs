//! Diagnostics (errors, warnings and notes) about the configuration, each with a source location, a message
//! and a hint.

pub mod import_effect;
mod redact;
pub mod render;
mod sink;

use std::ops::Range;
use std::sync::Arc;

pub(crate) use self::sink::DiagnosticSink;

use self::import_effect::ImportEffect;
use crate::text::wording::redact_quoted_credentials;
use steerdns_core::base::redact::redact_url_credentials;

/// The path and contents of a file that has been read.
#[derive(Debug)]
pub struct SourceFile {
    /// The path to display in diagnostics.
    pub path: Arc<str>,
    pub text: String,
}

/// A byte range in a source file.
#[derive(Clone, Debug)]
pub struct SourceSpan {
    pub source: Arc<SourceFile>,
    /// The byte range within the file's text. May be empty.
    pub range: Range<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The configuration still loads. The finding is informational, or earlier releases did not report it, so
    /// only `check --strict=new` fails.
    Note,
    /// The configuration still loads, but `check --strict` fails.
    Warning,
    /// The configuration does not load, unless the invalid file can be replaced by its last good version
    /// (`Diagnostic::with_external_file`).
    Error,
}

/// An error, warning or note about the configuration.
#[derive(Clone, Debug)]
pub struct Diagnostic {
    pub severity: Severity,
    /// The location of the problem. `None` if it concerns a whole file (which the message names) or no
    /// particular file.
    pub span: Option<SourceSpan>,
    /// The problem in one sentence: lowercase, no final period, values in backticks.
    pub message: String,
    /// A stable name in JSON, for a diagnostic that scripts must recognize.
    pub code: Option<&'static str>,
    /// Further lines of explanation, if one sentence is not enough.
    pub details: Vec<String>,
    /// A suggested fix, if one is known, in the same style as `message`.
    pub hint: Option<String>,
    /// A related location and its label, such as `first written here`.
    pub related: Option<(SourceSpan, String)>,
    /// The path of an unusable file that another program generates (a GeoIP database, geofeed or RTT table).
    /// A running server keeps using that file's previous contents.
    pub external_file: Option<Arc<str>>,
    /// How the summary of `steerdns import` counts this diagnostic.
    pub import_effect: ImportEffect,
}

pub fn has_errors(diagnostics: &[Diagnostic]) -> bool {
    diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Error)
}

/// Turns each error in `diagnostics` into a warning that it will become an error once the nodes have public
/// addresses. Used for clusters with loopback or link-local addresses.
///
/// Release 0.1 did not validate such clusters, so deployed configurations may contain these errors.
pub(crate) fn downgrade_errors(diagnostics: &mut [Diagnostic]) {
    for diagnostic in diagnostics.iter_mut().filter(|diagnostic| diagnostic.severity == Severity::Error) {
        diagnostic.severity = Severity::Warning;
        diagnostic.message = format!(
            "{} (this warning becomes an error once the nodes have public addresses)",
            diagnostic.message
        );
    }
}

impl Diagnostic {
    pub fn error(span: SourceSpan, message: impl Into<String>) -> Diagnostic {
        Diagnostic { span: Some(span), ..Diagnostic::global_error(message) }
    }

    /// Creates an error without a location, for a problem with a whole file or with no particular file.
    pub fn global_error(message: impl Into<String>) -> Diagnostic {
        let severity = Severity::Error;
        Diagnostic {
            severity,
            span: None,
            message: message.into(),
            details: Vec::new(),
            hint: None,
            related: None,
            code: None,
            external_file: None,
            import_effect: ImportEffect::default(),
        }
    }

    pub fn warning(span: SourceSpan, message: impl Into<String>) -> Diagnostic {
        Diagnostic { severity: Severity::Warning, ..Diagnostic::error(span, message) }
    }

    pub fn note(span: SourceSpan, message: impl Into<String>) -> Diagnostic {
        Diagnostic { severity: Severity::Note, ..Diagnostic::error(span, message) }
    }

    pub fn with_hint(self, hint: impl Into<String>) -> Diagnostic {
        Diagnostic { hint: Some(hint.into()), ..self }
    }

    pub fn with_related(self, span: SourceSpan, label: impl Into<String>) -> Diagnostic {
        Diagnostic { related: Some((span, label.into())), ..self }
    }

    /// Makes the diagnostic's locations refer to `source`, which must be another copy of the same file's
    /// text. The byte ranges stay the same.
    pub fn with_source(mut self, source: &Arc<SourceFile>) -> Diagnostic {
        let spans = self.span.iter_mut().chain(self.related.as_mut().map(|(span, _)| span));
        spans.for_each(|span| span.source = Arc::clone(source));
        self
    }

    /// Sets [`Diagnostic::external_file`].
    pub fn with_external_file(self, path: &str) -> Diagnostic {
        Diagnostic { external_file: Some(path.into()), ..self }
    }

    /// Returns a copy in which no message, detail, hint or label contains the credentials of a URL.
    fn without_credentials(&self) -> Diagnostic {
        let mut copy = self.clone();
        let label = copy.related.as_mut().map(|(_, label)| label);
        for text in copy.details.iter_mut().chain([&mut copy.message]).chain(&mut copy.hint).chain(label) {
            *text = redact_url_credentials(&redact_quoted_credentials(text)).into_owned();
        }
        copy
    }
}
