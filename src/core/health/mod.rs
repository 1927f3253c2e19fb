//! Health checking: turns probe results into a verdict on each target. A suspect target is resolved to up or
//! down by a deadline.
//!
//! ```text
//! scheduler        state machines of all targets, on the prober thread    ProbeList -> Start, Cancel, Report
//!   probe_timer      when to probe one target
//!   state_machine    the target's verdict, updated by each probe result
//!   partial_failure  whether the target fails intermittently
//!   unprobeable      why probes may say nothing about the target
//! stream           whether a playlist advances, a segment counts as bad, or media is overdue
//! stalls           periods in which this nameserver could not run; they do not count against any target
//! target_status    the publisher's view of one target, and its persisted form
//! state_table      the publisher's view of all targets of a Plan
//! first_success    whether a target has ever been up; a node from an inventory is starting until then
//! quorum           combines the votes of all nameservers of a fleet into one verdict
//! probe_assignment divides the probes among the nameservers of a region
//! shared_details   the cause, slowness and certificate that the probing nameservers share
//! record           the result of both, which all decisions and views use
//! failback         clusters that have failed and wait for a manual failback
//! segments         the HLS segments that each target lists, for comparison between nodes
//! quality          latency and loss to each cluster    TargetResult -> PathQuality (PathStats for each target)
//! ```
//!
//! [`VerdictSource`](verdict_source::VerdictSource) lists what can replace a target's own result.

pub(crate) mod adaptive_timeout;
mod address_rotation;
pub mod baseline;
pub mod certificate;
pub mod check;
pub mod clock_skew;
pub mod clock_step;
pub(crate) mod composite;
pub mod counter_rate;
pub mod detection_bound;
pub mod drill;
pub mod failback;
mod first_success;
pub mod http_resource;
pub mod isolation_detector;
pub mod load_source;
pub mod lookup_failure;
pub mod overrides;
pub mod partial_failure;
pub(crate) mod path_stats;
pub mod probe_assignment;
pub mod probe_details;
pub mod probe_lag;
pub(crate) mod probe_timer;
pub mod quality;
pub mod quorum;
pub mod record;
pub(crate) mod reprobe_budget;
mod responsiveness;
pub mod scheduler;
pub mod segments;
pub mod shared_details;
pub mod stalls;
pub mod state_machine;
pub mod state_table;
pub mod stats;
pub mod stream;
pub mod target;
pub mod target_status;
pub mod unprobeable;
pub mod verdict;
pub mod verdict_source;
