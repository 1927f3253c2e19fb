//! The wording and the formats of alerts.

pub mod message;
pub mod outage;
pub mod runbook;
pub mod template;
pub(super) mod title;
