//! Measures what a failure or a change of the files would do: compares two Snapshots, before and after.
//!
//! ```text
//! ground   the share of a map's clients in each ranked list and slot (address space that GeoIP sources place)
//! clients  who gets an address now, and who would be left without an answer
//! stage    a Snapshot and which cluster its clients are at    + the Snapshot after a failure -> Impact
//! seats    which cluster answers each list and slot, and the share of clients that each node gets
//! flow     clients who move from one cluster to another
//! spread   median, 95th percentile and maximum of the latency that a move adds
//! result   the Impact, in the words of the files; which of two is worse
//! next     a fast estimate for a running server: which clusters take over clients
//! away     which clients of a running server are not at the cluster that they prefer, and why
//! text     an Impact as text and Markdown
//! change   the effect of a change of the files: compares two Plans
//! losses   what a change of the files takes away, fast enough for each reload
//!
//! whereabouts   the country and grid cell of each address    + a Snapshot -> territory: which cluster serves which part of the world
//! ```
//!
//! Both Snapshots choose clusters by the same code as for queries, so this module cannot disagree with real answers.

pub mod away;
pub mod change;
pub mod clients;
mod flow;
pub mod ground;
pub mod losses;
pub mod next;
pub mod result;
mod seats;
mod spread;
pub mod stage;
pub mod territory;
pub mod text;
pub mod whereabouts;
