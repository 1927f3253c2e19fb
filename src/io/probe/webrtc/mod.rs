//! The WHIP and STUN probes.

mod ice;
mod sdp;
pub(super) mod stun;
pub(super) mod whip;
