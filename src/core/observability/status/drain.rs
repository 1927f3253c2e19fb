//! The progress of a `drain` or `down` override in `/status`: what remains before its nodes can be stopped.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::text::join_truncated;
use crate::base::time::humanize_rfc3339;

/// The maximum number of nodes or nameservers that a description names.
const MAX_LISTED_NAMES: usize = 3;
/// An idle node still sends a little, for probes, logs and relays.
pub(super) const MAX_IDLE_TRAFFIC_PERCENT: u32 = 2;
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
    /// The traffic of the busiest node without a client count, as a share of its capacity, rounded up.
    pub traffic_percent: Option<u32>,
    /// The nodes whose check should read a client count or their traffic but does not, unless they stay down.
    pub uncounted: Vec<String>,
    /// The nodes whose clients are not waited for, because nothing measures them.
    pub unmeasured: Vec<String>,
    /// The nodes that may have clients, and for which an eviction hook is still to run.
    pub pending_evictions: Vec<String>,
    /// The nodes as which the machines still serve other roles.
    pub other_roles: Vec<String>,
    /// The seconds until the DNS caches of browsers expire; 0 if browsers cannot use the nodes' services.
    pub browser_caches_expire_in_s: u64,
    /// Whether nothing remains to wait for but the caches of browsers.
    pub complete_except_for_browsers: bool,
    /// Whether nothing remains to wait for.
    pub complete: bool,
    /// `complete_except_for_browsers`, if there are no `other_roles`.
    pub safe_except_for_browsers: bool,
    /// `complete`, if there are no `other_roles`.
    pub safe_to_stop: bool,
}

impl DrainProgress {
    /// Returns whether resolvers no longer send clients to the nodes.
    pub fn have_caches_expired(&self) -> bool {
        self.in_rotation.is_empty() && self.pending_servers.is_empty() && self.caches_expire_in_s == 0
    }

    /// Returns whether the nodes have clients, or cannot show that they have none.
    pub fn awaits_clients(&self) -> bool {
        self.clients > Some(0)
            || self.traffic_percent > Some(MAX_IDLE_TRAFFIC_PERCENT)
            || !self.uncounted.is_empty()
            || !self.pending_evictions.is_empty()
    }

    pub fn describe(&self, format_seconds: fn(u64) -> String) -> String {
        let mut parts = Vec::new();
        let is_cached_by_browsers = self.browser_caches_expire_in_s > 0;
        if self.safe_to_stop || self.complete {
            let outcome = if self.safe_to_stop { "safe to stop" } else { "drained" };
            let condition = if is_cached_by_browsers { " unless viewers use browsers" } else { "" };
            parts.push(format!("{outcome}{condition}"));
        }
        if !self.other_roles.is_empty() {
            let roles = join_truncated(&self.other_roles, MAX_LISTED_NAMES);
            parts.push(format!("do not stop machines that still serve other roles: {roles}"));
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

        parts.extend(self.describe_clients());
        if self.in_rotation.is_empty() && !self.unpaired.is_empty() {
            parts.push(format!(
                "{UNPAIRED_ADDRESSES}, so check that both drained addresses belong to one machine"
            ));
        }
        parts.join("; ")
    }

    fn describe_clients(&self) -> Vec<String> {
        let list = |nodes: &[String]| join_truncated(nodes, MAX_LISTED_NAMES);
        let mut parts = Vec::from_iter(self.clients.map(format_client_count));
        parts.extend(self.traffic_percent.map(|percent| format!("traffic at {percent}% of capacity")));
        let has_reading = !parts.is_empty();

        if !self.uncounted.is_empty() {
            parts.push(format!("cannot read the clients or traffic of {}", list(&self.uncounted)));
        }
        if !self.pending_evictions.is_empty() {
            parts.push(format!("waiting for the eviction of {}", list(&self.pending_evictions)));
        }

        if !self.safe_to_stop && !self.complete {
            let is_cached = !self.have_caches_expired() || self.browser_caches_expire_in_s > 0;
            if has_reading && !is_cached && !self.awaits_clients() {
                parts.push("confirming that no clients remain".to_owned());
            }
        } else if !has_reading {
            parts.push("connected clients were not counted".to_owned());
        } else if !self.unmeasured.is_empty() {
            parts.push(format!("the clients of {} were not counted", list(&self.unmeasured)));
        }
        parts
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
            "caches have expired; cannot read the clients or traffic of sin/sin-1"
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
             nodes for another 60s; connected clients were not counted"
        );
        assert_eq!(
            describe(DrainProgress { traffic_percent: Some(67), ..DrainProgress::default() }),
            "caches have expired; traffic at 67% of capacity"
        );
        assert_eq!(
            describe(DrainProgress {
                other_roles: vec!["sin-edge/sin-1".into()],
                clients: Some(0),
                complete: true,
                ..DrainProgress::default()
            }),
            "drained; do not stop machines that still serve other roles: sin-edge/sin-1; caches have expired; \
             0 clients connected"
        );
    }
}
