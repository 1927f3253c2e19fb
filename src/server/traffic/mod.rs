//! Tasks that decide where traffic goes: probing, load balancing, overrides, failback and drills.

pub(crate) mod balancer;
pub(crate) mod drain_progress;
pub(crate) mod drill;
pub mod drill_requests;
pub(crate) mod failback;
pub(crate) mod lost_overrides;
pub mod overrides;
pub(crate) mod prober;
