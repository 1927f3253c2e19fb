//! Tests of the DNS protocol with other nameservers and resolvers.

mod cookies;
mod delegation;
mod differential;
mod differential_load;
mod dnssec;
mod dual_stack;
pub(crate) mod secondaries;
mod secondaries_chaos;
