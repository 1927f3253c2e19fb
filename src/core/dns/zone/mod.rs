//! Zones: their names and records, and the precompiled answer for each name and type.

pub mod acme_challenge;
pub mod cname_chain;
pub mod compile;
pub mod denial;
pub mod lookup;
mod nsec;
mod nsec3;
pub mod precompiled;
pub mod record;
pub mod record_index;
mod rrset_store;
pub(crate) mod transfer_data;
pub(crate) mod transfer_status;
pub mod tree;
pub mod version;
