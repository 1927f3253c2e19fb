//! Observability: answer explanations, alerts, status, incident history, and checks of operators'
//! expectations.

pub mod alert;
pub mod expectation;
pub mod explain;
pub mod history;
pub mod status;
pub mod why_txt;
