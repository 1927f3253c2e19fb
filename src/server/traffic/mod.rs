//! Tasks that decide where traffic goes: probing, load balancing, overrides, failback and drills.

pub mod balancer;
pub mod drill;
pub mod drill_requests;
pub mod failback;
pub mod lost_overrides;
pub mod overrides;
pub mod prober;
