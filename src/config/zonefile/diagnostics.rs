//! Collects the diagnostics of a zone file and its includes. Only the first ones are reported and the rest
//! are counted, so that a file of the wrong kind does not flood the output.

use crate::diagnostic::import_effect::ImportOutcome;
use crate::diagnostic::{Diagnostic, Severity};

/// The maximum number of diagnostics per severity that [`DiagnosticCollector`] reports. It only counts the
/// rest.
pub(super) const REPORTED_MAX: usize = 100;

/// All severities in enum order, each with its plural noun.
const SEVERITIES: [(Severity, &str); 3] =
    [(Severity::Note, "notes"), (Severity::Warning, "warnings"), (Severity::Error, "errors")];

/// A problem that many lines share. The first occurrence is reported and the rest are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SharedCause {
    /// Signatures and related records (RFC 4034, RFC 5155), which accompany every record of a signed zone.
    DnssecRecord,
    /// Owners that end with the zone name but lack the trailing dot, so that the zone name is repeated.
    MissingTrailingDot,
    /// TTLs of 1 in an export where 1 means "automatic".
    AutomaticTtl,
    /// Windows timestamps, which every record registered by a client has.
    WindowsTimestamp,
    /// Typos in the target names of this record type, after the first few. A script repeats the same error in
    /// every record.
    TargetTypo(u16),
}

/// Collects the diagnostics of a zone file and its includes, and counts those over the limit.
pub(super) struct DiagnosticCollector<'a> {
    diagnostics: &'a mut Vec<Diagnostic>,
    /// The number of diagnostics of each severity, including those over the limit.
    counts: [usize; SEVERITIES.len()],
    /// The causes seen so far, each with the index of its diagnostic (`None` if over the limit) and the
    /// number of repeats.
    causes: Vec<(SharedCause, Option<usize>, usize)>,
}

impl<'a> DiagnosticCollector<'a> {
    /// Existing entries of `diagnostics` do not count toward the limits.
    pub(super) fn new(diagnostics: &'a mut Vec<Diagnostic>) -> DiagnosticCollector<'a> {
        DiagnosticCollector { diagnostics, counts: [0; SEVERITIES.len()], causes: Vec::new() }
    }

    /// Over the limit for its severity, the diagnostic is only counted.
    pub(super) fn report(&mut self, diagnostic: Diagnostic) {
        let count = &mut self.counts[diagnostic.severity as usize];
        *count += 1;
        if *count <= REPORTED_MAX {
            self.diagnostics.push(diagnostic);
        }
    }

    /// Reports the first diagnostic with this `cause`, and only counts later ones.
    pub(super) fn report_once(&mut self, cause: SharedCause, diagnostic: Diagnostic) {
        match self.causes.iter_mut().find(|(known, ..)| *known == cause) {
            Some((.., repeats)) => *repeats += 1,
            None => {
                let index = self.diagnostics.len();
                self.report(diagnostic);
                // Over the limit, `report` only counts the diagnostic.
                self.causes.push((cause, (self.diagnostics.len() > index).then_some(index), 0));
            }
        }
    }

    pub(super) fn has_errors(&self) -> bool {
        self.counts[Severity::Error as usize] > 0
    }

    /// Reports how many diagnostics were omitted.
    pub(super) fn finish(self) {
        for (_, index, repeats) in self.causes.into_iter().filter(|(.., repeats)| *repeats > 0) {
            if let Some(diagnostic) = index.and_then(|index| self.diagnostics.get_mut(index)) {
                let lines = if repeats == 1 { "line" } else { "lines" };
                diagnostic.message += &format!(" (and {repeats} more {lines} like this)");
                if diagnostic.severity == Severity::Error {
                    diagnostic.import_effect.outcome = ImportOutcome::Omitted(repeats + 1);
                }
            }
        }
        for (count, (severity, noun)) in self.counts.into_iter().zip(SEVERITIES).rev() {
            let last = self.diagnostics.iter().rev().find(|diagnostic| diagnostic.severity == severity);
            let Some(span) = last.map(|diagnostic| diagnostic.span.clone()).filter(|_| count > REPORTED_MAX)
            else {
                continue;
            };
            let more = count - REPORTED_MAX;
            let message = format!("showing only the first {REPORTED_MAX} {noun} ({more} omitted)");
            self.diagnostics
                .push(Diagnostic { severity, span, ..Diagnostic::global_error(message) }.advisory());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeat_count_over_the_limit_is_not_added_to_another_diagnostic() {
        let mut diagnostics = Vec::new();
        let mut collector = DiagnosticCollector::new(&mut diagnostics);
        (0..REPORTED_MAX).for_each(|_| collector.report(Diagnostic::global_error("an error")));
        (0..2).for_each(|_| {
            collector.report_once(SharedCause::DnssecRecord, Diagnostic::global_error("a signature"))
        });
        collector.report(Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error("a warning") });
        collector.finish();
        assert!(
            diagnostics.iter().all(|diagnostic| !diagnostic.message.contains("like this")),
            "{diagnostics:?}"
        );
    }
}
