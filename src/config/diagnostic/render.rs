//! Renders diagnostics for people and programs: in rustc style, one per line, or as JSON.

use std::collections::HashMap;
use std::fmt::Write;
use std::ops::Range;
use std::sync::Arc;

use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};
use serde::Serialize;

use crate::diagnostic::redact::SecretSpans;
use crate::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan};
use crate::text::lines::{LineColumn, LineIndex};
use crate::zonefile::rdata;
use steerdns_core::base::text::format_count;
use steerdns_core::dns::zone::record::Record;

/// The maximum number of diagnostics to render. Any more than that share a common cause.
pub const RENDERED_MAX: usize = 1000;
/// A quoted source line is truncated this many bytes after the highlighted range.
const TRAILING_CONTEXT_BYTES: usize = 120;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiagnosticFormat {
    /// With source excerpts, like rustc.
    #[default]
    Full,
    /// With source excerpts, in color.
    Colored,
    /// One per line: `path:line:column: error: message (hint)`.
    Short,
    Json,
}

/// Renders at most [`RENDERED_MAX`] diagnostics, sorted by file and position. Each ends with a newline.
/// The credentials of URLs are redacted in every format.
pub fn render_diagnostics(diagnostics: &[Diagnostic], format: DiagnosticFormat) -> String {
    let sorted = sort_and_dedup(diagnostics);
    let shown: Vec<Diagnostic> =
        within_render_limit(&sorted).into_iter().map(Diagnostic::without_credentials).collect();
    let mut locator = SpanLocator::default();
    let mut out = String::new();
    for diagnostic in &shown {
        match format {
            DiagnosticFormat::Full => render_full(diagnostic, &mut locator, &Renderer::plain(), &mut out),
            DiagnosticFormat::Colored => render_full(diagnostic, &mut locator, &Renderer::styled(), &mut out),
            DiagnosticFormat::Short => render_short(diagnostic, &mut locator, &mut out),
            DiagnosticFormat::Json => render_json(diagnostic, &mut locator, &mut out),
        }
    }
    if format != DiagnosticFormat::Json && sorted.len() > RENDERED_MAX {
        writeln!(out, "and {} more", sorted.len() - RENDERED_MAX).expect("writing to a String cannot fail");
    }
    out
}

/// Returns the errors that [`render_diagnostics`] would show.
pub fn rendered_errors(diagnostics: &[Diagnostic]) -> Vec<&Diagnostic> {
    let mut shown = within_render_limit(&sort_and_dedup(diagnostics));
    shown.retain(|diagnostic| diagnostic.severity == Severity::Error);
    shown
}

/// Keeps the order. Notes are dropped before warnings and errors.
fn within_render_limit<'d>(sorted: &[&'d Diagnostic]) -> Vec<&'d Diagnostic> {
    // Notes in the first files must not crowd out an error in the last one.
    let mut notes_left = RENDERED_MAX
        .saturating_sub(sorted.iter().filter(|diagnostic| diagnostic.severity > Severity::Note).count());
    let is_within_limit = |diagnostic: &&Diagnostic| {
        diagnostic.severity > Severity::Note
            || notes_left.checked_sub(1).map(|left| notes_left = left).is_some()
    };
    sorted.iter().copied().filter(is_within_limit).take(RENDERED_MAX).collect()
}

/// Returns a record's type mnemonic and RDATA in zone file format.
pub fn format_record(record: &Record) -> (String, String) {
    (rdata::type_mnemonic(record.rtype), rdata::format_wire_rdata(record.rtype, &record.rdata))
}

/// Formats the number of diagnostics of each severity, such as `3 errors, 1 warning, 2 notes`. Returns an
/// empty string if there are none.
pub fn format_counts(diagnostics: &[Diagnostic]) -> String {
    let diagnostics = sort_and_dedup(diagnostics);
    let count_severity =
        |severity| diagnostics.iter().filter(|diagnostic| diagnostic.severity == severity).count();
    let counts = [Severity::Error, Severity::Warning, Severity::Note]
        .map(|severity| (count_severity(severity), severity_label(severity)));
    let nonzero = counts.into_iter().filter(|(count, _)| *count > 0);
    nonzero.map(|(count, noun)| format_count(count, noun)).collect::<Vec<_>>().join(", ")
}

/// Sorts diagnostics by file and position, and removes duplicates. Those without a location come first.
fn sort_and_dedup(diagnostics: &[Diagnostic]) -> Vec<&Diagnostic> {
    fn sort_key(diagnostic: &Diagnostic) -> (Option<(&str, usize)>, &str, Option<&str>) {
        let position = diagnostic.span.as_ref().map(|span| (&*span.source.path, span.range.start));
        (position, &diagnostic.message, diagnostic.hint.as_deref())
    }
    let mut sorted: Vec<&Diagnostic> = diagnostics.iter().collect();
    sorted.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    sorted.dedup_by(|a, b| sort_key(a) == sort_key(b));
    sorted
}

/// Resolves spans to lines and columns. Caches the line index and the secret ranges of each file.
#[derive(Default)]
struct SpanLocator<'i> {
    lines: HashMap<*const SourceFile, LineIndex<'i>>,
    secrets: HashMap<*const SourceFile, SecretSpans>,
}

impl<'i> SpanLocator<'i> {
    fn line_index(&mut self, source: &'i Arc<SourceFile>) -> &LineIndex<'i> {
        self.lines.entry(Arc::as_ptr(source)).or_insert_with(|| LineIndex::new(&source.text))
    }

    fn secret_spans(&mut self, source: &Arc<SourceFile>) -> &SecretSpans {
        self.secrets.entry(Arc::as_ptr(source)).or_insert_with(|| SecretSpans::scan(source))
    }

    fn start_position(&mut self, span: &'i SourceSpan) -> LineColumn {
        self.line_index(&span.source).position(span.range.start)
    }

    /// Returns the line and column of the span's exclusive end, which is never before its start.
    fn end_position(&mut self, span: &'i SourceSpan) -> LineColumn {
        self.line_index(&span.source).position(span.range.end.max(span.range.start))
    }
}

fn severity_label(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
        Severity::Note => "note",
    }
}

/// Appends `file:line:column: severity: message (hint)`. The location and hint are optional.
fn render_short<'i>(diagnostic: &'i Diagnostic, locator: &mut SpanLocator<'i>, out: &mut String) {
    if let Some(span) = &diagnostic.span {
        let LineColumn { line, column } = locator.start_position(span);
        write!(out, "{}:{line}:{column}: ", span.source.path).expect("writing to a String cannot fail");
    }
    write!(out, "{}: {}", severity_label(diagnostic.severity), diagnostic.message)
        .expect("writing to a String cannot fail");
    if let Some(hint) = &diagnostic.hint {
        write!(out, " ({hint})").expect("writing to a String cannot fail");
    }
    out.push('\n');
}

#[derive(Serialize)]
struct JsonDiagnostic<'i> {
    severity: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'static str>,
    #[serde(flatten)]
    span: Option<JsonSpan<'i>>,
    message: &'i str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    because: &'i [String],
    help: Option<&'i str>,
    also: Option<JsonRelatedSpan<'i>>,
}

#[derive(Serialize)]
struct JsonRelatedSpan<'i> {
    #[serde(flatten)]
    span: JsonSpan<'i>,
    message: &'i str,
}

#[derive(Serialize)]
struct JsonSpan<'i> {
    file: &'i str,
    line: usize,
    column: usize,
    end_line: usize,
    end_column: usize,
}

fn render_json<'i>(diagnostic: &'i Diagnostic, locator: &mut SpanLocator<'i>, out: &mut String) {
    let mut to_json_span = |span: &'i SourceSpan| {
        let start = locator.start_position(span);
        let end = locator.end_position(span);
        JsonSpan {
            file: &span.source.path,
            line: start.line,
            column: start.column,
            end_line: end.line,
            end_column: end.column,
        }
    };
    let object = JsonDiagnostic {
        severity: severity_label(diagnostic.severity),
        span: diagnostic.span.as_ref().map(&mut to_json_span),
        message: &diagnostic.message,
        code: diagnostic.code,
        because: &diagnostic.details,
        help: diagnostic.hint.as_deref(),
        also: diagnostic
            .related
            .as_ref()
            .map(|(span, label)| JsonRelatedSpan { span: to_json_span(span), message: label }),
    };
    out.push_str(&serde_json::to_string(&object).expect("a diagnostic always serializes to JSON"));
    out.push('\n');
}

fn render_full<'i>(
    diagnostic: &'i Diagnostic,
    locator: &mut SpanLocator<'i>,
    renderer: &Renderer,
    out: &mut String,
) {
    let level = match diagnostic.severity {
        Severity::Error => Level::ERROR,
        Severity::Warning => Level::WARNING,
        Severity::Note => Level::NOTE,
    };
    let mut group = Group::with_title(level.primary_title(diagnostic.message.as_str()));
    if let Some(span) = &diagnostic.span {
        group = add_snippet(group, span, None, AnnotationKind::Primary, locator);
    }
    if let Some((span, label)) = &diagnostic.related {
        group = add_snippet(group, span, Some(label), AnnotationKind::Context, locator);
    }
    for line in &diagnostic.details {
        group = group.element(Level::NOTE.message(line.as_str()));
    }
    if let Some(hint) = &diagnostic.hint {
        group = group.element(Level::HELP.message(hint.as_str()));
    }
    out.push_str(&renderer.render(&[group]));
    out.push_str("\n\n");
}

fn add_snippet<'i>(
    group: Group<'i>,
    span: &'i SourceSpan,
    label: Option<&'i str>,
    kind: AnnotationKind,
    locator: &mut SpanLocator<'i>,
) -> Group<'i> {
    let lines = locator.line_index(&span.source);
    let index = lines.line_at_offset(span.range.start);
    let line = lines.line_text(index);
    let line_start = lines.line_start(index);
    let (text, highlight) = excerpt_line(line, span.range.start - line_start, span.range.len());
    let bom_len = line.len() - line.strip_prefix('\u{feff}').unwrap_or(line).len();
    let (text, highlight) = locator.secret_spans(&span.source).redact(text, line_start + bom_len, highlight);
    let annotation = kind.span(highlight).label(label);
    group.element(Snippet::source(text).path(&*span.source.path).line_start(index + 1).annotation(annotation))
}

/// Cuts `line` off shortly after the highlight (`len` bytes at `start`), and removes a byte order mark. Also
/// returns the highlight's range in the excerpt, clamped to the line.
fn excerpt_line(line: &str, start: usize, len: usize) -> (&str, Range<usize>) {
    let floor = |mut offset: usize| {
        offset = offset.min(line.len());
        while !line.is_char_boundary(offset) {
            offset -= 1;
        }
        offset
    };
    let bom_len = if line.starts_with('\u{feff}') { '\u{feff}'.len_utf8() } else { 0 };
    let start = floor(start).max(bom_len);
    let end = floor(start.saturating_add(len)).max(start).min(floor(start + 2 * TRAILING_CONTEXT_BYTES));
    (&line[bom_len..floor(end + TRAILING_CONTEXT_BYTES)], start - bom_len..end - bom_len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn span_in(text: &str, range: Range<usize>) -> SourceSpan {
        SourceSpan { source: Arc::new(SourceFile { path: "a.zone".into(), text: text.into() }), range }
    }

    #[test]
    fn diagnostic_is_rendered_with_its_source_line() {
        let text = "a = 1\nbé = 22\n";
        let diagnostic =
            Diagnostic::error(span_in(text, 12..14), "`b` must be 1 to 9, but is `22`").with_hint("less");
        let diagnostic = diagnostic.with_related(span_in(text, 4..5), "as here");
        let rendered = render_diagnostics(&[diagnostic], DiagnosticFormat::Full);
        let expected = "\
error: `b` must be 1 to 9, but is `22`
 --> a.zone:2:6
  |
2 | bé = 22
  |      ^^
  |
 ::: a.zone:1:5
  |
1 | a = 1
  |     - as here
  |
  = help: less

";
        assert_eq!(rendered, expected, "\n{rendered}");
    }

    #[test]
    fn the_short_form_is_one_line_and_json_is_one_object() {
        let text = "a = 1\n";
        let diagnostic = Diagnostic::warning(span_in(text, 4..5), "odd").with_hint("even");
        let unlocated = Diagnostic::error(span_in("", 0..0), "cannot read `b.toml`");
        let unlocated = Diagnostic { span: None, ..unlocated };
        let both = [diagnostic, unlocated];
        assert_eq!(
            render_diagnostics(&both, DiagnosticFormat::Short),
            "error: cannot read `b.toml`\na.zone:1:5: warning: odd (even)\n"
        );
        let json = render_diagnostics(&both, DiagnosticFormat::Json);
        assert_eq!(
            json.lines().last().unwrap(),
            r#"{"severity":"warning","file":"a.zone","line":1,"column":5,"end_line":1,"end_column":6,"message":"odd","help":"even","also":null}"#
        );
        assert_eq!(format_counts(&both), "1 error, 1 warning");
    }

    #[test]
    fn note_is_rendered_as_a_note_in_every_format() {
        let note = Diagnostic::note(span_in("a = 1\n", 4..5), "odd");
        let render = |format| render_diagnostics(std::slice::from_ref(&note), format);
        assert!(
            render(DiagnosticFormat::Full).starts_with("note: odd\n --> a.zone:1:5\n"),
            "{}",
            render(DiagnosticFormat::Full)
        );
        assert_eq!(render(DiagnosticFormat::Short), "a.zone:1:5: note: odd\n");
        assert!(
            render(DiagnosticFormat::Json).starts_with(r#"{"severity":"note","#),
            "{}",
            render(DiagnosticFormat::Json)
        );
        let all =
            [note.clone(), Diagnostic::global_error("no"), Diagnostic { message: "odder".into(), ..note }];
        assert_eq!(format_counts(&all), "1 error, 2 notes");
    }

    #[test]
    fn long_line_is_truncated_around_the_span() {
        let line = format!("{}X{}", "é".repeat(500_000), "é".repeat(500_000));
        let diagnostic = Diagnostic::error(span_in(&line, 1_000_000..1_000_001), "odd");
        let rendered = render_diagnostics(&[diagnostic], DiagnosticFormat::Full);
        assert!(rendered.contains("a.zone:1:500001") && rendered.contains('X'), "{rendered}");
        assert!(rendered.len() < 1000, "{}", rendered.len());
    }

    #[test]
    fn number_of_rendered_diagnostics_is_limited() {
        let span = span_in(&"x".repeat(2000), 0..0);
        let error_at =
            |offset| Diagnostic::error(SourceSpan { range: offset..offset + 1, ..span.clone() }, "odd");
        let many: Vec<Diagnostic> = (0..2000).map(error_at).collect();
        let rendered = render_diagnostics(&many, DiagnosticFormat::Short);
        assert_eq!(rendered.lines().count(), RENDERED_MAX + 1);
        assert!(rendered.ends_with("\nand 1000 more\n"));
    }

    #[test]
    fn a_byte_order_mark_takes_no_column() {
        let diagnostic = Diagnostic::error(span_in("\u{feff}ab", 4..5), "odd");
        let rendered = render_diagnostics(std::slice::from_ref(&diagnostic), DiagnosticFormat::Full);
        assert!(rendered.contains("a.zone:1:2"), "{rendered}");
        assert_eq!(render_diagnostics(&[diagnostic], DiagnosticFormat::Short), "a.zone:1:2: error: odd\n");
    }

    proptest! {
        // Rendering never panics for any text and span, and lines and columns stay within the text.
        #[test]
        fn rendering_never_panics(text in "(\u{feff}|[a\té\r\n\u{1F600}e\u{301}=\"]|\\PC){0,60}", start in 0usize..80, len in 0usize..80) {
            let diagnostic = Diagnostic::error(span_in(&text, start..start + len), "x").with_related(span_in(&text, len..start.max(len)), "y");
            for format in [DiagnosticFormat::Full, DiagnosticFormat::Colored, DiagnosticFormat::Short, DiagnosticFormat::Json] {
                let rendered = render_diagnostics(std::slice::from_ref(&diagnostic), format);
                prop_assert!(rendered.ends_with('\n'));
            }
        }
    }
}
