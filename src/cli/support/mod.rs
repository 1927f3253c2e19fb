//! Code that several commands share: the control socket client, auditing and terminal output.

pub(crate) mod control_client;
pub(crate) mod offline_change;
pub(crate) mod output;
pub(crate) mod running_demos;
pub(crate) mod screen;
pub(crate) mod server_args;
pub(crate) mod status_text;
pub(crate) mod table;
