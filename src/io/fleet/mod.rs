//! Fleet replication: nameservers that serve the same zones share their observations and operator commands.
//!
//! ```text
//! credentials       the fleet's private CA, one certificate per server, signatures
//! mesh              connections between servers: TCP with mutual TLS 1.3, one message per frame
//! handshakes        inbound connections that have not authenticated yet
//! gossip            the engine (chitchat): each server writes its own values, which spread to all others
//! direct_push       urgent values, which their author sends straight to all connected servers
//! rpc               requests to one connected server, and its replies
//! oversized         skips values that are too long to gossip
//! members           each server's values, after signature verification; liveness
//! clock_report      lets a restarted server catch up with its own earlier logical clock
//! member_state      the parsed state that each server publishes about itself
//! key_election      which server generates a zone's first DNSSEC keys
//! notification_log  which server has delivered which notifications to the alert receivers
//! commands          operator commands, signed by the server that received them
//! command_store     the commands in effect: the newest for each subject
//! ```
//!
//! chitchat chooses gossip partners and finds the values that each server is missing. [`members`] tracks
//! liveness with heartbeats. chitchat's own transport is unencrypted and unauthenticated, so frames travel
//! through [`mesh`], and each value is signed by its author. A server can relay the values of others but
//! cannot modify them.

pub mod clock_report;
pub mod command_store;
pub mod commands;
pub mod credentials;
mod direct_push;
pub mod gossip;
mod handshakes;
pub mod key_election;
pub mod member_state;
pub mod members;
pub mod mesh;
pub mod notification_log;
mod oversized;
pub(crate) mod rpc;
