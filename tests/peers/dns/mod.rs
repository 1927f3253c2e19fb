//! Tests of the DNS protocol with other nameservers and resolvers.

mod cookies;
#[cfg(target_os = "linux")]
mod delegation;
mod differential;
mod differential_load;
mod dnssec;
#[cfg(target_os = "linux")]
mod dual_stack;
pub(crate) mod secondaries;
mod secondaries_chaos;
