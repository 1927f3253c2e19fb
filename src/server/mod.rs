//! A running server: starts the threads and tasks, connects them, and ends them in order.
//!
//! ```text
//! probing ----reports----> publishing --Snapshot--> Live --> answering threads (listening) --Errand--> cold_lane
//! anybody ----Request----/     \--News--> the log, stats and events (telling), the state directory (keeping),
//!                                         NOTIFY (exporting)
//! ```
//!
//! The prober and the publishing task run on threads of their own, so that nothing delays a verdict. Most other tasks share the threads
//! named `control`.
//!
//! | | |
//! | --- | --- |
//! | `start`, `first` | start a server, with its files or, if these have errors, with the last good ones |
//! | `front` | answers static names during a long load |
//! | `xdp` | runs the XDP engine beside the sockets, and drops its capabilities |
//! | `running`, `handle` | a started server, and the requests of operators to it |
//! | `requests` | the one channel to the publishing task |
//! | `shared` | the handles that most tasks need |
//! | `reloading`, `reading` | read the files again, while the old ones serve |
//! | `watching`, `following`, `rollback` | reload files that changed, and new commits of a repository; pin an earlier one |
//! | `overrides`, `drill_requests`, `drilling` | overrides and drills |
//! | `writing` | changes of records: dynamic zones, ACME challenges |
//! | `balancing` | shifts clients by latency and load, once a second |
//! | `exporting`, `secondaries` | make editions of zones for secondaries, at most one a second; ask them which they have |
//! | `signing`, `signing_ahead`, `parents` | the keys of signed zones; signatures before anybody asks; the parents' DS records |
//! | `fleet` | shares overrides, verdicts and alerts with the other nameservers of the zones |
//! | `alerting`, `post` | decide which alerts fire, and send them |
//! | `desks`, `clerk`, `mapping` | answer the admin listener and the control socket; write the audit log; draw the world map |
//! | `history` | writes outages, moves, changes and notifications to the state directory, for reports |
//! | `showing` | sends queries to the reader of dnstap, and to the log |
//! | `keeping`, `upkeep` | write the state directory; write compiled maps and check databases in the background |
//! | `lost` | tells which overrides a damaged state file held |
//! | `dating` | finds out at the start whether this machine's clock is behind the state directory |
//! | `cookies`, `user` | keep the secret of DNS cookies; become another user than root |
//! | `threads`, `process`, `in_short` | start threads; limits and metrics of the process; the state in a line |

mod alerting;
pub mod asked;
#[cfg(unix)]
mod auth_log;
pub mod backup;
mod balancing;

mod clerk;
mod cold_lane;
mod cookies;
mod dating;
mod desks;
pub mod drill_requests;
mod drilling;
mod encrypted;
mod exporting;
mod failback;
pub mod first;
pub mod fleet;
mod following;
pub mod front;
mod handle;
pub mod history;
mod in_short;
mod keeping;
mod listening;
mod lost;
mod mapping;
mod offering;
pub mod overrides;
mod parents;
mod pinned;
mod post;
mod probing;
mod process;
mod publishing;
pub mod reading;
mod reloading;
mod requests;
pub mod rollback;
mod running;
mod secondaries;
mod shared;
mod showing;
pub mod signing;
mod signing_ahead;
mod start;
pub mod stats;
mod telling;
mod threads;
mod upkeep;
#[cfg(unix)]
pub mod user;
mod watching;
pub mod writing;
#[cfg_attr(not(target_os = "linux"), path = "no_xdp.rs")]
pub mod xdp;

pub use handle::Handle;
pub use running::Server;
pub use start::{Loader, NotStarted, start, start_behind};
