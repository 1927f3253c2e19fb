//! DNSSEC key management, presigning, and checks of the parent zone.

pub mod key_manager;
pub mod parent_ds;
pub mod presign;
