//! What a member of a fleet decides. A fleet is a group of nameservers that serve the same zones and share
//! their observations and operator commands.
//!
//! Events and time go in, and actions come out. `server/fleet` performs the actions, and
//! `tests/core/fleet/fleet_simulation` runs whole fleets on this code under overlapping faults.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`lifecycle`] | the phases of startup, handover and shutdown; readiness |
//! | [`join_state`] | whether this server has joined its fleet, and if not, why |
//! | [`local`] | this server as a member: what it publishes, and what follows from its peers' values |
//! | [`alerting`], [`eviction`] | one step of each periodic task; they reach the member through [`member_access`] |
//! | [`notifications`] | which member notifies a receiver, and with which incident key |
//! | [`members`], [`member_run`], [`member_state`] | each peer's verified values, whether it is alive, and which of its runs counts |
//! | [`registry`] | which machines are members: admissions and removals |
//! | [`commands`], [`command_store`] | signed operator commands; the newest for each subject is in effect |
//! | [`commit_history`] | which Git commit a rollback returns to |
//! | [`retention`] | how long silent members are listed, and loads and harmless commands are kept |
//! | [`key_election`] | which member generates a zone's first DNSSEC keys |
//! | [`clock_report`] | lets a restarted member catch up with its earlier logical clock |
//! | [`gossip_entry`], [`signing`] | the interfaces to the gossip engine and to cryptography |

pub mod alerting;
pub mod clock_report;
pub mod command_store;
pub mod commands;
pub mod commit_history;
pub mod eviction;
pub mod gossip_entry;
pub mod join_state;
pub mod key_election;
pub mod lifecycle;
pub mod local;
pub mod member_access;
mod member_run;
pub mod member_state;
pub mod members;
pub mod notifications;
pub mod registry;
pub mod retention;
pub mod signing;
