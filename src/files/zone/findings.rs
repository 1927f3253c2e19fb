//! The issues of a master file and its includes: the first ones are reported, the others counted, so that a file of
//! another kind does not fill the screen.

use crate::files::issue::{Issue, Severity};

/// The most issues of one severity that [`Findings`] reports; it counts the rest.
pub(super) const TOLD_MAX: usize = 100;

/// All severities, in the order of the enum, each with its plural.
const SEVERITIES: [(Severity, &str); 3] =
    [(Severity::Note, "notes"), (Severity::Warning, "warnings"), (Severity::Error, "errors")];

/// A mistake that many lines share: the first is reported, the others are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Signatures and what belongs to them (RFC 4034, RFC 5155): each record of a signed zone has one.
    Signed,
    /// Owners that end with the zone's name but without a dot, so that the name stands in them twice.
    NoDot,
    /// TTLs of 1 in an export that means "automatic" by it.
    Automatic,
    /// Time stamps of Windows: each record that a client registered has one.
    Stamped,
    /// Slips in the names that records of this type lead to, beyond the first ones: a script makes the same in each.
    Target(u16),
}

/// Collects the issues of a master file and its includes, and counts those beyond the limit.
pub(super) struct Findings<'a> {
    issues: &'a mut Vec<Issue>,
    /// The number of issues of each severity, also beyond the limit.
    counts: [usize; SEVERITIES.len()],
    /// The causes that were met, each with the index of its issue (`None`: beyond the limit) and the number of further
    /// lines.
    causes: Vec<(Cause, Option<usize>, usize)>,
}

impl<'a> Findings<'a> {
    pub(super) fn new(issues: &'a mut Vec<Issue>) -> Findings<'a> {
        Findings { issues, counts: [0; SEVERITIES.len()], causes: Vec::new() }
    }

    /// Reports a mistake, up to the limit.
    pub(super) fn tell(&mut self, issue: Issue) {
        let count = &mut self.counts[issue.severity as usize];
        *count += 1;
        if *count <= TOLD_MAX {
            self.issues.push(issue);
        }
    }

    /// Reports a mistake that many lines share, at the first of them.
    pub(super) fn tell_once(&mut self, cause: Cause, issue: Issue) {
        match self.causes.iter_mut().find(|(known, ..)| *known == cause) {
            Some((.., again)) => *again += 1,
            None => {
                let at = self.issues.len();
                self.tell(issue);
                // Beyond the limit, `tell` only counts the issue.
                self.causes.push((cause, (self.issues.len() > at).then_some(at), 0));
            }
        }
    }

    /// Whether there were errors.
    pub(super) fn has_errors(&self) -> bool {
        self.counts[Severity::Error as usize] > 0
    }

    /// Reports how many mistakes were only counted.
    pub(super) fn finish(self) {
        for (_, at, again) in self.causes.into_iter().filter(|(.., again)| *again > 0) {
            if let Some(issue) = at.and_then(|at| self.issues.get_mut(at)) {
                let lines = if again == 1 { "line is" } else { "lines are" };
                issue.what += &format!(" ({again} more {lines} like it)");
            }
        }
        for (count, (severity, noun)) in self.counts.into_iter().zip(SEVERITIES).rev() {
            let last = self.issues.iter().rev().find(|issue| issue.severity == severity);
            let Some(at) = last.map(|issue| issue.at.clone()).filter(|_| count > TOLD_MAX) else { continue };
            let more = count - TOLD_MAX;
            let what = format!("these were {TOLD_MAX} {noun}; there are {more} more");
            self.issues.push(Issue { severity, at, ..Issue::of_all(what) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_mistake_beyond_the_limit_leaves_no_count_on_another_issue() {
        let mut issues = Vec::new();
        let mut findings = Findings::new(&mut issues);
        (0..TOLD_MAX).for_each(|_| findings.tell(Issue::of_all("an error")));
        (0..2).for_each(|_| findings.tell_once(Cause::Signed, Issue::of_all("a signature")));
        findings.tell(Issue { severity: Severity::Warning, ..Issue::of_all("a warning") });
        findings.finish();
        assert!(issues.iter().all(|issue| !issue.what.contains("like it")), "{issues:?}");
    }
}
