//! Commands that change a running server or its fleet.

pub mod challenge;
pub mod change_args;
pub mod fleet;
pub mod overrides;
pub mod records;
pub mod reload;
pub mod rollback;
