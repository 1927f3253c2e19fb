//! Impact analysis: predicts the effect of a failure or a configuration change by comparing the snapshots
//! before and after.
//!
//! ```text
//! client_weights    the share of a map's clients in each ranked list and slot (by geolocated address space)
//! cluster_sizes     how many clients a cluster has, judging by its size
//! map_overlay       which ranked list each client has in two versions of a map
//! clients           which clients get an address now, and which would lose their answer
//! baseline          a snapshot with its clients assigned to clusters; compares it with the snapshot after a failure
//!   audience        the viewers of an event, as further clients
//!   headroom        how much larger that audience can be
//! assignment        which cluster serves each list and slot, and each node's share of clients
//! flow              clients that move from one cluster to another
//! percentiles       median, 95th percentile and maximum of the latency that a move adds
//! report            the impact report, with configured names; ordering by severity
//! estimate          a fast estimate for a running server: which clusters take over clients
//! last_resort       which nodes stay in rotation because some clients have no other
//! market_moves      where a drain for some clients sends them
//! displaced         which clients of a running server are not at their preferred cluster, and why
//! address_shares    each cluster's share of address space on a running server, across all services
//! text              formats an impact report as text and Markdown
//! route_succession  which route of a new plan continues each old one
//! change            the effect of a configuration change: compares two plans
//! removals          what a configuration change removes; fast enough for every reload
//! drained_nodes     which removed nodes were already out of rotation
//!
//! client_locations  the country and grid cell of each address
//! coverage_map      which cluster serves which part of the world, from client locations and a snapshot
//! ```
//!
//! Both snapshots choose clusters with the same code as the query path, so the analysis cannot disagree with
//! real answers.

pub mod address_shares;
mod assignment;
pub mod baseline;
pub mod change;
pub mod client_locations;
pub mod client_weights;
pub mod clients;
mod cluster_sizes;
pub mod coverage_map;
pub mod displaced;
pub(crate) mod diversions;
pub mod drained_nodes;
pub mod estimate;
mod flow;
pub mod last_resort;
pub mod map_overlay;
pub mod market_moves;
mod percentiles;
pub mod removals;
pub mod report;
pub mod route_succession;
mod rtt_sample;
pub(crate) mod shared_addresses;
pub(crate) mod text;
