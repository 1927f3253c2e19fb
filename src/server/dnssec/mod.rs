//! DNSSEC key management, presigning, and checks of the parent zone.

pub mod key_manager;
pub(crate) mod parent_ds;
pub(crate) mod presign;
