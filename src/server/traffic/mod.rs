//! Tasks that decide where traffic goes: probing, load balancing and drills.

pub(crate) mod balancer;
pub(crate) mod drill;
pub(crate) mod drill_targets;
pub(crate) mod prober;
