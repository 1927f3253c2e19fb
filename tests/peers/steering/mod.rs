//! Tests of CDNs, inventories and learned latency.

mod cdn;
mod consul;
mod learn;
