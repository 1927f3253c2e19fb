//! The credentials and connections of a fleet. [`steerdns_core::fleet`] decides what they carry.
//!
//! ```text
//! credentials       the fleet's private CA, one certificate per server, signatures
//! mesh              connections between servers: TCP with mutual TLS 1.3, one message per frame
//! handshakes        inbound connections that have not authenticated yet
//! gossip            the engine (chitchat): each server writes its own values, which spread to all others
//! direct_push       urgent values, which their author sends straight to connected servers
//! rpc               requests to one connected server, and its replies
//! ```
//!
//! chitchat chooses gossip partners and finds the values that each server is missing. Its
//! own transport is unencrypted and unauthenticated, so frames travel
//! through [`mesh`], and each value is signed by its author. A server can relay the values of others but
//! cannot modify them.

pub mod credentials;
mod direct_push;
pub mod gossip;
mod handshakes;
pub mod mesh;
pub(crate) mod rpc;
