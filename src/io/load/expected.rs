//! Judges operators' expectations by the compiled Plan.

use std::sync::Arc;
use std::time::Instant;

use crate::files::diagnostic::Diagnostic;
use crate::files::expect::RawExpectation;
use crate::insight::expectation::evaluate::{ExpectationResult, evaluate_expectations};
use crate::insight::expectation::spec::Expectation;
use crate::places::geo::location_table::LocationTable;
use crate::serving::plan::Plan;

/// The results for all expectations.
#[derive(Debug, Default)]
pub struct Expected {
    /// How many expectations are met.
    pub held: usize,
    /// Errors for expectations that are not met. `check` and a reload fail on them, but a start does not.
    pub broken: Vec<Diagnostic>,
}

/// Judges the expectations. Adds a warning to `issues` for each one that cannot be judged.
pub(super) fn judged(
    plan: &Arc<Plan>,
    written: &[RawExpectation],
    places: Option<&LocationTable>,
    issues: &mut Vec<Diagnostic>,
) -> Expected {
    let mut expected = Expected::default();
    if written.is_empty() {
        return expected;
    }
    let expectations: Vec<&Expectation> = written.iter().map(|written| &written.expectation).collect();
    let verdicts = evaluate_expectations(plan, &expectations, places, Instant::now());
    for (verdict, RawExpectation { span: at, .. }) in verdicts.into_iter().zip(written) {
        match verdict {
            ExpectationResult::Passed => expected.held += 1,
            ExpectationResult::Failed { message: what, explanation: because } => {
                expected.broken.push(Diagnostic { details: because, ..Diagnostic::error(at.clone(), what) });
            }
            ExpectationResult::Inconclusive(what) => issues.push(Diagnostic::warning(at.clone(), what)),
        }
    }
    expected
}
