//! Commands that work on the state directory: backup, restore and DNSSEC keys.

pub mod backup;
pub mod dnssec_key;
pub mod dnssec_key_files;
pub mod restore;
