//! Tests of alert conditions and notifications.

mod alert_cache;
pub(crate) mod alert_conditions;
mod alert_flapping;
mod alert_isolation;
mod alert_outage_text;
mod alert_properties;
mod alert_rejected;
mod alert_summary;
mod alert_withheld;
mod behind_cdn;
mod cdn_answers;
mod incident_keys;
mod pages;
