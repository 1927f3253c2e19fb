//! Commands that show the state and history of a running server.

pub mod alert;
pub mod audit;
pub mod events;
pub mod nodes;
pub mod report;
pub mod report_period;
pub mod status;
pub mod status_text;
pub mod top;
