//! The DNS protocol: names, messages, zones and DNSSEC.

pub mod delegation;
pub mod dnssec;
pub mod dynamic;
pub mod wire;
pub mod zone;
