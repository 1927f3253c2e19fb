//! Reports owner names that are valid but probably not what was intended.

use super::diagnostics::SharedCause;
use super::lexer::{ZoneSyntaxError, ZoneToken, truncate_token};
use super::{CurrentOwner, EntryContext, SourceText, ZoneParser, lint_typos, reverse};
use crate::diagnostic::{Diagnostic, Severity};
use crate::text::idn;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

impl ZoneParser<'_> {
    pub(super) fn lint_owner(
        &mut self,
        source_text: &SourceText<'_>,
        token: ZoneToken,
        owner: &Name,
        rtype: u16,
    ) {
        let raw = token.raw_text(source_text.text);
        let typo = lint_typos::find_owner_typo(source_text.text, token);
        if !raw.is_ascii() {
            let message = "owner name contains non-ASCII characters, which are served as raw UTF-8 bytes";
            let error = typo.unwrap_or_else(|| {
                ZoneSyntaxError::new(token.range(), message).with_hint(idn::ascii_form_hint(raw))
            });
            self.collector.report(source_text.diagnostic_with_severity(Severity::Warning, error).advisory());
        } else {
            self.report_note(source_text, typo);
        }
        // For an SOA record this is an error, which `integrity` reports.
        if rtype != rtype::SOA && is_missing_trailing_dot(raw, owner, &self.zone_suffix) {
            let raw = truncate_token(raw);
            let diagnostic = Diagnostic::warning(
                source_text.source_span(token.range()),
                format!("relative name `{raw}` expands to `{owner}`"),
            )
            .advisory();
            let hint = format!("add a trailing dot: `{raw}.`");
            self.collector.report_once(SharedCause::MissingTrailingDot, diagnostic.with_hint(hint));
        } else if rtype == rtype::PTR {
            let problem = reverse::lint_ptr_owner(raw, owner, &self.zone.origin);
            self.report_note(
                source_text,
                problem.map(|(message, hint)| ZoneSyntaxError::new(token.range(), message).with_hint(hint)),
            );
        }
    }

    /// Warns about an entry without an owner directly after `$ORIGIN`, because it inherits the previous owner
    /// rather than the new origin.
    pub(super) fn lint_inherited_owner(
        &mut self,
        source_text: &SourceText<'_>,
        first: ZoneToken,
        context: &EntryContext,
    ) {
        let CurrentOwner::InZone(owner) = &context.owner else { return };
        let origin = &context.origin.name;
        if owner != origin {
            let message = format!(
                "this record belongs to `{owner}`, not `{origin}`, because the line starts with \
                 whitespace"
            );
            let diagnostic = Diagnostic::warning(source_text.source_span(first.range()), message).advisory();
            self.collector.report(
                diagnostic
                    .with_hint("start the line with an owner name, or with `@` for the current `$ORIGIN`"),
            );
        }
    }
}

/// Returns whether `raw` ends with the zone name `suffix` but has no trailing dot, so that `owner` repeats
/// it.
fn is_missing_trailing_dot(raw: &str, owner: &Name, suffix: &str) -> bool {
    let end = raw.len().checked_sub(suffix.len()).map(|offset| &raw.as_bytes()[offset..]);
    let is_absolute = || Name::parse(raw, Some(&Name::root())).as_ref() == Ok(owner);
    suffix.contains('.')
        && end.is_some_and(|end| end.eq_ignore_ascii_case(suffix.as_bytes()))
        && !is_absolute()
}
