//! Evaluates the operator's expectations against the compiled plan.

use std::sync::Arc;
use std::time::Instant;

use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::expect::RawExpectation;
use steerdns_core::authority::plan::Plan;
use steerdns_core::observability::expectation::evaluate::{ExpectationResult, evaluate_expectations};
use steerdns_core::observability::expectation::spec::Expectation;
use steerdns_core::topology::geo::location_table::LocationTable;

#[derive(Debug, Default)]
pub struct ExpectationResults {
    /// How many expectations are met.
    pub passed: usize,
    /// An error for each expectation that is not met. These fail `check` and a reload, but not startup.
    pub failures: Vec<Diagnostic>,
}

/// Adds a warning to `diagnostics` for each expectation that cannot be evaluated.
pub(super) fn check_expectations(
    plan: &Arc<Plan>,
    raw: &[RawExpectation],
    locations: Option<&LocationTable>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ExpectationResults {
    let mut results = ExpectationResults::default();
    if raw.is_empty() {
        return results;
    }
    let expectations: Vec<&Expectation> = raw.iter().map(|raw| &raw.expectation).collect();
    let outcomes = evaluate_expectations(plan, &expectations, locations, Instant::now());
    for (outcome, RawExpectation { span, .. }) in outcomes.into_iter().zip(raw) {
        match outcome {
            ExpectationResult::Passed => results.passed += 1,
            ExpectationResult::Failed { message, explanation: because } => {
                results
                    .failures
                    .push(Diagnostic { details: because, ..Diagnostic::error(span.clone(), message) });
            }
            ExpectationResult::Inconclusive(message) => {
                diagnostics.push(Diagnostic::warning(span.clone(), message))
            }
        }
    }
    results
}
