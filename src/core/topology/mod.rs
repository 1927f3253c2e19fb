//! Network topology: IP geolocation, clusters, and the nodes that external inventories list for them.

pub mod cluster;
pub mod discovery;
pub mod geo;
pub mod machines;
pub mod member_set;
pub mod membership;
pub mod node_list;
pub mod succession;
pub mod traffic;
