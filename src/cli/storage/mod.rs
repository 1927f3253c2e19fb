//! Commands that work on the state directory: backup, restore and DNSSEC keys.

pub(crate) mod backup;
pub(crate) mod dnssec_key;
pub(crate) mod dnssec_key_files;
pub(crate) mod restore;
