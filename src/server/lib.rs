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
//! The table lists the modules from the highest layer down. A module imports only from rows below its own.
//!
//! | module | purpose |
//! | --- | --- |
//! | `handover` | replaces the process with a new one without losing queries |
//! | `start` | binds the sockets, restores the state and starts the tasks; serves static names during a slow load |
//! | `admin`, `lifecycle` | the admin listener and the control socket; inspect and stop a running server |
//! | `handle`, `publishing` | executes operator requests; the publishing task and its event log |
//! | `config` | initial load, reloads, file watching, git sync, rollbacks, background work after a load |
//! | `listeners` | DNS sockets and threads (plain, TLS, XDP), bind errors, the slow path, the cookie secret, query logging |
//! | `alerts`, `eviction` | send notifications; run the hooks that disconnect the clients of drained or failed nodes |
//! | `dnssec`, `dynamic_update`, `traffic` | zone keys and presigning; record changes; the prober, drills and load balancing |
//! | `fleet` | shares overrides, records, verdicts and alerts with the other nameservers of the zones |
//! | `inventory`, `series`, `transfers` | fetch the lists of nodes; sample the counters for graphs; serve secondaries |
//! | `context` | the handles that most tasks need |
//! | `journal`, `handover_tracker` | commits changes to dynamic records; accepts `replace` and reports its outcome |
//! | `audit_log` | records who changed what |
//! | `requests` | the channels to the publishing task and the git sync thread |
//! | `history`, `overrides`, `removal_guard` | the history for reports; overrides and manual failback; destructive reloads |
//! | `alert_inputs`, `state_writer` | what alerting needs from a reload; writes the state directory |
//! | `disk_thread` | the time limit for writes |
//! | `process` | threads, privileges, resource limits, process metrics, the clock check, and the status line |
//! | `backup`, `stats` | saves and restores archives; the metrics and shared state behind `/metrics`, `/status` and `/readyz` |
//! | `error`, `identity`, `write_permit` | shared errors; the server's name and credentials; releases the state directory |

mod admin;
mod alert_inputs;
mod alerts;
mod audit_log;
pub mod backup;
pub mod config;
mod context;
mod disk_thread;
pub mod dnssec;
pub mod dynamic_update;
mod error;
mod eviction;
mod fleet;
mod handle;
pub mod handover;
mod handover_tracker;
pub mod history;
pub mod identity;
mod inventory;
mod journal;
mod lifecycle;
pub mod listeners;
pub mod overrides;
pub mod process;
mod publishing;
mod removal_guard;
mod requests;
mod series;
mod start;
mod state_writer;
pub mod stats;
mod traffic;
mod transfers;
mod write_permit;

pub use config::load::ConfigLoadFn;
pub use error::StartError;
pub use handle::ServerHandle;
pub use handle::drills::DRILL_POLL_INTERVAL;
pub use lifecycle::Server;
pub use start::early_serve::{EarlyServeTimer, EarlyServer};
pub use start::{start_server, start_with_early_server};
