//! Code that several commands share: the control socket client and terminal output.

pub mod control_client;
pub mod screen;
pub mod table;
