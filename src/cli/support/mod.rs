//! Code that several commands share: the control socket client and terminal output.

pub(crate) mod control_client;
pub(crate) mod screen;
pub(crate) mod table;
