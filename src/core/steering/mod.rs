//! Steering: chooses a cluster and its nodes for each client.
//!
//! ```text
//! rules, service, svcb_srv   the configured policies, services and their HTTPS/SVCB/SRV records
//! market            the clients of a drain, as an operator writes them
//! prefix_match      address -> the policy prefixes that contain it
//! rtt_lookup        client -> the rows of the policy's RTT table that apply
//! path_trouble      the rows of an RTT table -> the paths that are unreachable or slower than usual
//! rule_index        client -> the first matching rule
//! distance          client -> the great-circle or backbone distance to each cluster, and its estimated RTT
//! table_costs       a client's RTTs in the table -> its costs, if they justify another order than distance
//! cdn_ranks         where a CDN without a location ranks among the other clusters
//! ranker            client -> the cost of each cluster, and the class of clients that share its ranked list
//! rank              one client -> the order of clusters, with reasons
//! segments, client_classes, subnets, exact_prefixes   the stages of compilation
//! unused_rules      rules that apply to no client, with reasons
//! compile           all locations -> PolicyMap: address -> (ranked list, scope)
//! map_sharing       policies with clusters at the same sites share a PolicyMap, and all share an address trie
//! codec             serializes the PolicyMaps for the next start
//! shares            percentage splits: one ranked list -> one list per group of clusters
//! slots             address -> one of 64 slots, one of 4096 node slots, and one of 1000 buckets
//! node_assignment   node slot -> the nodes of a pool
//! slow_start        how many slots a recovering cluster or node has regained
//! admission         failures and slow responses of a recovered cluster -> a limit on its slots
//! reserve           the precautions that yield while clients fit nowhere else
//! pool              health checks, overrides and slow starts of a pool's members -> its state for a service
//! fail_open         how the nodes fail -> their ranks in a total outage
//! ttl_cap           suspect addresses, upcoming overrides and failing open -> a lower TTL
//! client            the address to steer by: the query's client subnet, or else the resolver's address
//! choose            ranked list, slot, pool states -> ClusterChoice
//! address_weights   how many clients each part of the address space represents
//! path_cost         the RTT to each cluster, ignoring rule preferences
//! rerank            adds penalties for degraded paths to a ranked list and sorts it again
//! learn             RTT samples from clusters to their clients -> an RTT table
//! balance           moves clients away from full clusters: (list, slot) -> the rank where selection starts
//! ```

pub(crate) mod address_sets;
pub mod address_weights;
pub(crate) mod admission;
pub mod balance;
mod cdn_ranks;
pub mod choose;
pub mod client;
pub mod client_classes;
pub mod codec;
pub mod compile;
pub mod distance;
pub(crate) mod exact_prefixes;
pub(crate) mod fail_open;
pub mod failover_load;
pub mod learn;
pub mod map_sharing;
pub mod market;
pub mod node_assignment;
pub(crate) mod path_cost;
pub mod path_trouble;
pub(crate) mod pool;
pub(crate) mod prefix_match;
pub mod rank;
pub mod ranker;
pub mod rerank;
pub mod reserve;
mod rtt_lookup;
mod rule_index;
pub mod rules;
mod segments;
pub mod service;
pub mod shares;
pub mod slots;
pub(crate) mod slow_start;
pub(crate) mod subnets;
pub mod svcb_srv;
mod table_costs;
pub(crate) mod ttl_cap;
pub mod unused_rules;
mod weighted_answers;
