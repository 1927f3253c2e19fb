//! Probes beyond plain HTTP against servers of ours that misbehave on command.

mod agent;
mod dns;
mod exec;
mod fake;
mod names;
mod publish;
mod rtmp;
mod srt;
mod stalls;
mod stun;
