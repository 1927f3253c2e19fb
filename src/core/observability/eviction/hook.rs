//! Validated configuration of eviction hooks.

use std::sync::Arc;
use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::observability::alert::delivery::receiver::DeliveryMethod;

/// A webhook or program that disconnects the clients of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct EvictionHook {
    pub name: Arc<str>,
    pub filter: EvictionFilter,
    /// The additional wait after cached DNS responses have expired. If `None`, it depends on the eviction.
    pub delay: Option<Duration>,
    /// The maximum number of evictions that the whole fleet starts in any minute.
    pub max_per_minute: usize,
    /// How the hook is run: [`DeliveryMethod::Webhook`] or [`DeliveryMethod::Exec`].
    pub delivery: DeliveryMethod,
}

/// Selects the nodes that an eviction hook runs for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionFilter {
    pub causes: Vec<EvictionCause>,
    /// The keys of the clusters or sites whose nodes are evicted; empty means all.
    pub clusters: Vec<Arc<str>>,
    /// The services for which a node must be out of rotation; empty means all.
    pub services: Vec<Name>,
}

/// Why a node's clients are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EvictionCause {
    /// An override drains the node.
    Drain,
    /// The node fails its health checks, or is forced down.
    Down,
}

impl EvictionCause {
    pub const ALL: [(&str, EvictionCause); 2] =
        [("drain", EvictionCause::Drain), ("down", EvictionCause::Down)];

    /// Returns the keyword used in the configuration, in request bodies and in events.
    pub fn keyword(self) -> &'static str {
        EvictionCause::ALL[self as usize].0
    }
}
