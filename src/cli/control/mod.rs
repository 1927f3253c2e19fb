//! Commands that change a running server or its fleet.

pub(crate) mod challenge;
pub(crate) mod change_args;
pub(crate) mod clear;
pub(crate) mod drain;
mod drain_wait;
pub(crate) mod fleet;
pub(crate) mod overrides;
mod polling;
pub(crate) mod records;
pub(crate) mod reload;
pub(crate) mod replace;
pub(crate) mod rollback;
pub(crate) mod withdrawal;
