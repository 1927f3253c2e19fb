//! Steering: chooses a cluster and its nodes for each client.
//!
//! ```text
//! rules, service, binding         what an operator wrote
//! marks       address -> the policy's own prefixes that contain it
//! measured    client -> the rows of the policy's RTT table that apply
//! rule_index  client -> the first rule that matches
//! ranker      what each cluster costs a client, and the class of clients that share a ranked list
//! rank        one client -> the order of clusters, and why
//! pieces, kinds, cells, exact     the steps of compiling
//! idle        rules that apply to no client, and why
//! compile     all places -> Mapped: address -> (ranked list, tile)
//! alike       policies over clusters at the same sites share a Mapped; packed encodes it for the next start
//! shares      the parts of clients that get certain clusters first: one ranked list -> one for each group of clusters
//! slots       an address -> one of 64 slots, and one of 1000 parts
//! deal        a slot -> the nodes of a pool
//! ramp        slow start: how many slots a recovering cluster or node has regained
//! pool        health checks, overrides and slow starts of a pool's members -> its state for a service
//! client      the address that an answer is for: the query's client subnet, else the resolver's
//! choose      ranked list, slot, state of the pools -> Choice
//! census      how many clients each part of the address space counts for
//! ways        the round-trip time to each cluster, whatever rules prefer
//! bend        adds penalties for degraded paths to a ranked list, and sorts it again
//! learn       the times that clusters measured to their clients -> a table of round-trip times
//! balance     moves clients away from full clusters: (list, slot) -> the rank at which the choice begins
//! ```

pub mod alike;
pub mod balance;
pub mod bend;
pub mod binding;
pub mod cells;
pub mod census;
pub mod choose;
pub mod client;
pub mod compile;
pub mod deal;
pub mod exact;
pub mod idle;
pub mod kinds;
pub mod learn;
pub mod marks;
mod measured;
mod packed;
mod pieces;
pub mod pool;
pub mod ramp;
pub mod rank;
pub mod ranker;
mod rule_index;
pub mod rules;
pub mod service;
pub mod sets;
pub mod shares;
pub mod slots;
pub mod ways;
