//! The progress of a `drain` or `down` override in `/status`: what remains before its nodes can be stopped.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::text::join_truncated;
use crate::base::time::humanize_rfc3339;

/// The maximum number of nodes or nameservers that a description names.
const MAX_LISTED_NAMES: usize = 3;
const UNPAIRED_ADDRESSES: &str =
    "the inventory does not pair the IPv4 and IPv6 addresses of dual-stack machines";

/// What remains before the nodes of a `drain` or `down` override can be stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrainProgress {
    /// For how many seconds caches and steered players can use the nodes after they have left rotation.
    pub cache_time_s: u64,
    /// Whether Content Steering, rather than a TTL, determines `cache_time_s`.
    pub content_steering: bool,
    /// When that time ends (RFC 3339). It keeps moving while `in_rotation` or `pending_servers` has entries.
    pub caches_expire: String,
    /// The seconds until `caches_expire`, rounded up; 0 once it has passed.
    pub caches_expire_in_s: u64,
    /// The nodes that are still in rotation, as `cluster/node`: as a last resort, because of a newer `up`,
    /// because they share an address with a selected node, or because they may be the other address
    /// of a node in `unpaired`.
    pub in_rotation: Vec<String>,
    /// The nodes that may be one address of a dual-stack machine, whose other address is another node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unpaired: Vec<String>,
    /// The other nameservers of the fleet that have not confirmed the override.
    pub pending_servers: Vec<Arc<str>>,
    /// How many clients are connected to the nodes. `None` if no health check has read a count.
    pub clients: Option<u64>,
    /// The nodes whose health check should read a client count but does not, unless they stay down.
    pub uncounted: Vec<String>,
    /// The seconds until the DNS caches of browsers expire; 0 if browsers cannot use the nodes' services.
    pub browser_caches_expire_in_s: u64,
    /// Whether nothing remains but the caches of browsers.
    pub safe_except_for_browsers: bool,
    /// Whether nothing remains.
    pub safe_to_stop: bool,
}

impl DrainProgress {
    pub fn describe(&self, format_seconds: fn(u64) -> String) -> String {
        let mut parts = Vec::new();
        let is_cached_by_browsers = self.browser_caches_expire_in_s > 0;
        if self.safe_to_stop {
            let condition = if is_cached_by_browsers { " unless viewers use browsers" } else { "" };
            parts.push(format!("safe to stop{condition}"));
        }

        parts.push(if !self.in_rotation.is_empty() {
            self.describe_rotation()
        } else if !self.pending_servers.is_empty() {
            format!(
                "waiting for the override to take effect on {}",
                join_truncated(&self.pending_servers, MAX_LISTED_NAMES)
            )
        } else if self.caches_expire_in_s > 0 {
            let event = if self.content_steering {
                "players that use content steering will switch to other nodes"
            } else {
                "caches expire"
            };
            let remaining = format_seconds(self.caches_expire_in_s);
            format!("{event} within {remaining}, by {}", humanize_rfc3339(&self.caches_expire))
        } else if is_cached_by_browsers {
            let remaining = format_seconds(self.browser_caches_expire_in_s);
            format!("resolver caches have expired, but browsers may use the nodes for another {remaining}")
        } else {
            "caches have expired".to_owned()
        });

        parts.extend(self.clients.map(format_client_count));
        if !self.uncounted.is_empty() {
            parts.push(format!(
                "cannot read the number of clients connected to {}",
                join_truncated(&self.uncounted, MAX_LISTED_NAMES)
            ));
        } else if !self.safe_to_stop
            && !is_cached_by_browsers
            && self.caches_expire_in_s == 0
            && self.clients == Some(0)
        {
            parts.push("confirming that no clients remain".to_owned());
        }
        if self.in_rotation.is_empty() && !self.unpaired.is_empty() {
            parts.push(format!(
                "{UNPAIRED_ADDRESSES}, so check that both drained addresses belong to one machine"
            ));
        }
        parts.join("; ")
    }

    /// There must be at least one node in `in_rotation`.
    pub fn describe_rotation(&self) -> String {
        let verb = if self.in_rotation.len() == 1 { "is" } else { "are" };
        let rotation =
            format!("{} {verb} still in rotation", join_truncated(&self.in_rotation, MAX_LISTED_NAMES));
        if self.unpaired.is_empty() {
            return rotation;
        }
        let unpaired = join_truncated(&self.unpaired, MAX_LISTED_NAMES);
        format!("{rotation}; {UNPAIRED_ADDRESSES}, so also drain the other address of {unpaired}")
    }
}

/// Formats a number of clients, such as `17 clients connected`.
pub fn format_client_count(count: impl Into<u64>) -> String {
    match count.into() {
        1 => "1 client connected".to_owned(),
        count => format!("{count} clients connected"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_says_what_remains() {
        let describe = |progress: DrainProgress| progress.describe(|seconds| format!("{seconds}s"));
        let cached = || DrainProgress {
            caches_expire: "2027-01-10T02:00:20.000Z".into(),
            caches_expire_in_s: 20,
            ..DrainProgress::default()
        };
        assert_eq!(
            describe(DrainProgress { clients: Some(17), ..cached() }),
            "caches expire within 20s, by 2027-01-10 02:00:20 UTC; 17 clients connected"
        );
        assert_eq!(
            describe(DrainProgress { pending_servers: vec!["ns3".into()], ..cached() }),
            "waiting for the override to take effect on ns3"
        );
        let in_rotation = (1..=5).map(|number| format!("sin/sin-{number}")).collect();
        assert_eq!(
            describe(DrainProgress { in_rotation, ..cached() }),
            "sin/sin-1, sin/sin-2, sin/sin-3 and 2 more are still in rotation"
        );
        assert_eq!(
            describe(DrainProgress { uncounted: vec!["sin/sin-1".into()], ..DrainProgress::default() }),
            "caches have expired; cannot read the number of clients connected to sin/sin-1"
        );
        assert_eq!(
            describe(DrainProgress { clients: Some(0), safe_to_stop: true, ..DrainProgress::default() }),
            "safe to stop; caches have expired; 0 clients connected"
        );
        assert_eq!(
            describe(DrainProgress {
                browser_caches_expire_in_s: 60,
                safe_to_stop: true,
                ..DrainProgress::default()
            }),
            "safe to stop unless viewers use browsers; resolver caches have expired, but browsers may use the \
             nodes for another 60s"
        );
    }
}
