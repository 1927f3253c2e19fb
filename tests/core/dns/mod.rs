//! Tests of the DNS protocol and authoritative answers.

pub(crate) mod allocations;
pub(crate) mod answer_properties;
mod auth_failures;
mod conformance;
mod dnssec;
mod lookup_properties;
mod malformed_queries;
mod proxied_udp;
mod secondaries;
mod static_answers;
mod xdp_frames;
