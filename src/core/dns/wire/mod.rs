//! The DNS wire format: names, queries, EDNS, cookies, responses, UPDATE, TSIG and digests.

pub mod client;
pub mod compression;
pub mod cookie;
pub mod digest;
pub mod edns;
pub mod name;
pub mod qname;
pub mod query;
pub(crate) mod rdata;
pub mod rdata_rules;
pub(crate) mod records;
pub(crate) mod response;
pub mod tsig;
pub mod update;
