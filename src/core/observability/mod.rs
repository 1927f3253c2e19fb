//! Observability: answer explanations, alerts, status, incident history, and checks of operators'
//! expectations. Eviction hooks are here too, because they are triggered and delivered like alerts.

pub mod alert;
pub mod eviction;
pub mod expectation;
pub mod explain;
pub mod history;
pub mod status;
pub mod why_txt;
