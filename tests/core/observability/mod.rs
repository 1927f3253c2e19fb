//! Tests of explanations, predictions, history and reports.

mod drill;
mod events;
mod explain_consistency;
pub(crate) mod history;
mod live_prediction;
mod outage_views;
mod override_preview;
mod path_incidents;
mod prediction;
mod report_figures;
mod series;
mod sites;
