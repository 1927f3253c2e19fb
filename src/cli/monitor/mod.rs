//! Commands that show the state and history of a running server.

pub(crate) mod alert;
pub(crate) mod audit;
pub(crate) mod events;
pub(crate) mod fleet_status;
pub(crate) mod nodes;
pub(crate) mod report;
pub(crate) mod report_period;
pub(crate) mod status;
pub(crate) mod status_check;
pub(crate) mod top;
