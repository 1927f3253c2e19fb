//! Observability: answer explanations, alerts, events, status, time series, traffic shares, incident history,
//! and checks of operators' expectations. Eviction hooks are here too, because they are triggered and
//! delivered like alerts.

pub mod alert;
pub mod event;
pub mod eviction;
pub mod expectation;
pub mod explain;
pub mod full_nodes;
pub mod history;
pub mod legacy;
pub mod path_text;
pub mod series;
pub mod shares;
pub mod source_text;
pub mod status;
pub mod why_txt;
