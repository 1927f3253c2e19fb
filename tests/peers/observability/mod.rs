//! Tests of alerts, metrics, query logs and the dashboard.

mod admin_proxy;
mod alerts;
mod dashboard_actions;
mod dashboard_browser;
mod dnstap;
mod prometheus;
