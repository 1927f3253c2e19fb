//! The status of the clusters' inventories in `/status`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The status of the external inventory that lists a cluster's nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InventoryStatus {
    pub cluster: Arc<str>,
    /// The inventory's URL without its query, or its file or DNS name.
    pub source: String,
    /// The number of nodes from the last valid list.
    pub listed: usize,
    /// The number of nodes that are no longer listed, but stay in rotation until their checks fail.
    pub retained: usize,
    /// The number of nodes that are no longer listed and get no new clients.
    pub draining: usize,
    /// How many seconds ago a valid list was last fetched, or `None` if none has been since startup.
    pub fetched_s_ago: Option<u64>,
    /// What was wrong with the last fetch.
    pub error: Option<String>,
}
