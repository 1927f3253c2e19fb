//! Health: outcomes of probes become verdicts on targets. Each suspect target has a deadline by which it is up or down.
//!
//! ```text
//! rounds   all targets' state machines, on the prober's thread    List -> Start, Withdraw, Report
//!   pace     one target: when to probe it           tracker  its verdict, outcome by outcome
//!                                                   lapses   whether it fails partly
//! stalls   times in which this nameserver could not run; they count against no target
//! known    what the publisher knows of one target, and the form in which it survives a restart
//! board    what the publisher knows of all targets of a Plan
//! council  one verdict from the votes of all nameservers of a fleet
//! failback which clusters have failed, until an operator lets their clients back
//! quality  latency and loss to each cluster   Observation -> Measure   (a Way for each target, with its Baseline)
//! ```

pub mod baseline;
pub mod board;
pub mod budget;
pub mod certificate;
pub mod check;
pub mod clocks;
pub mod council;
pub mod doubt;
pub mod drill;
pub mod failback;
pub mod known;
pub mod lag;
pub mod lapses;
pub mod layers;
pub mod load;
pub mod note;
pub mod overrides;
pub mod pace;
pub mod promise;
pub mod quality;
pub mod resource;
pub mod rounds;
pub mod stalls;
pub mod stats;
pub mod target;
pub mod tracker;
pub mod usual;
pub mod verdict;
pub mod wall_clock;
pub mod way;
