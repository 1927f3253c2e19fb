//! Wire format: names, queries, EDNS, cookies, responses, UPDATE, TSIG, and digests of octets.

pub mod client;
pub mod cookie;
pub mod digest;
pub mod edns;
pub mod lowered;
pub mod name;
pub mod query;
pub mod rdata;
pub mod rdata_rules;
pub mod response;
pub mod suffixes;
pub mod tsig;
pub mod update;
