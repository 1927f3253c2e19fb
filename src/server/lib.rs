//! The running server: starts the threads and tasks, connects them, and shuts them down in order.
//!
//! ```text
//! prober ---reports---> publishing --Snapshot--> SnapshotCell --> DNS threads (listeners) --deferred queries--> slow_path
//! any task --requests--/     \--StateChanges--> log, stats and events (event_log), state directory (state_writer),
//!                                               NOTIFY (zone_export)
//! ```
//!
//! The prober and the publishing task run on dedicated threads so that nothing delays a health status change.
//! Most other tasks share the threads named `control`.
//!
//! | module | purpose |
//! | --- | --- |
//! | `start`, `lifecycle` | start a server; inspect and stop a running one |
//! | `handover` | replaces the process with a new one without losing queries |
//! | `context` | the handles that most tasks need |
//! | `config` | initial load, reloads, file watching, git sync, rollbacks, the removal guard, background work after a load |
//! | `listeners` | DNS sockets and threads (plain, TLS, XDP), bind errors, the slow path, early serving, the cookie secret, query logging |
//! | `publishing` | the publishing task, its request channel, the handle for operator requests, the event log |
//! | `traffic` | the prober, overrides, drills, manual failback, and balancing by latency and load |
//! | `dynamic_update` | record changes: dynamic zones and ACME challenges |
//! | `transfers` | zone versions for secondaries (at most one per second), NOTIFY, and serial monitoring |
//! | `dnssec` | zone keys, presigning, and the DS records at parent zones |
//! | `fleet` | shares overrides, verdicts and alerts with the other nameservers of the zones |
//! | `alerts` | decides which alerts fire, and sends notifications |
//! | `eviction` | runs the hooks that disconnect the clients of drained or failed nodes |
//! | `inventory` | fetches the lists of nodes from the clusters' inventories |
//! | `admin` | the admin listener, the control socket, the audit log, withdrawals, and the world map |
//! | `history` | records outages, traffic moves, changes and notifications in the state directory, for reports |
//! | `series` | samples the counters for the dashboard's graphs and the clusters' shares of traffic |
//! | `stats` | counters and measurements for `/metrics` and `/status`, and the state of `/readyz` |
//! | `backup` | saves the configuration and state to an archive, and restores them |
//! | `state_writer`, `write_permit` | write the state directory, and release it to another process |
//! | `process` | threads, privileges, resource limits, process metrics, the clock check, and the status line |

mod alerts;
pub mod backup;
pub mod config;
pub mod dnssec;
pub mod traffic;
mod transfers;

mod admin;
mod context;
pub mod dynamic_update;
mod eviction;
pub mod fleet;
pub mod handover;
pub mod history;
mod inventory;
mod lifecycle;
pub mod listeners;
pub mod process;
mod publishing;
mod series;
mod start;
mod state_writer;
pub mod stats;
mod write_permit;

pub use lifecycle::Server;
pub use publishing::handle::ServerHandle;
pub use start::{ConfigLoadFn, StartError, start_server, start_with_early_server};
