//! Eviction: decides when to run the hooks that disconnect the clients of a drained or failed node. This
//! module does no I/O.
//!
//! Like alerts, evictions are derived from state, not from events, so it does not matter what removed a node
//! from rotation: a command, a schedule, a reload or the votes of a fleet.
//!
//! The members of a fleet try a hook in order of name, 5 seconds apart, until one succeeds. For a node that left its
//! inventory, they wait one `interval` longer. Members that cannot reach one another each run it. A nameserver runs no
//! hook for 10 seconds after it was paused. After a handover, the TTL counts from when the old process stopped answering.
//!
//! ```text
//! Snapshot, hooks --assessment--> state of each node --> EvictionManager --> attempts, and events to report
//! claims and rotation reports of the other nameservers ---/           \--> claims, rotation report, alerts
//! ```

mod assessment;
pub mod claim;
pub mod hook;
pub mod manager;
pub mod request;
pub mod rotation;
