//! Drills: makes the probes of selected nodes fail for a limited time. The resulting verdicts, DNS responses
//! and alerts are real.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::target::TargetKey;
use super::verdict::{DRILL_LAYER, FailureCause, ProbeResult};

/// The maximum duration of a drill. Use `steerdns down` to take nodes out of rotation for longer.
pub const MAX_DRILL_DURATION: Duration = Duration::from_mins(10);
/// A drill ends if nobody has polled its state for this long, since its operator is gone.
pub const DRILL_POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// Nodes by their cluster key and node key.
pub type NodeKeys = BTreeSet<(Arc<str>, Arc<str>)>;

/// The nodes whose probes fail in a drill.
#[derive(Clone, Debug, PartialEq)]
pub struct DrilledNodes {
    nodes: NodeKeys,
    /// When the drill expires.
    until: Instant,
    cause: FailureCause,
}

impl DrilledNodes {
    /// `description` names the drill and its operator in failure causes.
    pub fn new(nodes: NodeKeys, until: Instant, description: &str) -> DrilledNodes {
        DrilledNodes { nodes, until, cause: FailureCause::new(DRILL_LAYER, description) }
    }

    pub fn nodes(&self) -> &NodeKeys {
        &self.nodes
    }

    pub fn with_end_time(&self, until: Instant) -> DrilledNodes {
        DrilledNodes { until, ..self.clone() }
    }

    /// Returns whether the drill is still running and includes the node of `key`.
    pub fn affects_target(&self, key: &TargetKey, now: Instant) -> bool {
        now < self.until && self.nodes.contains(&(Arc::clone(&key.cluster), Arc::clone(&key.node)))
    }

    pub fn probe_result(&self) -> ProbeResult {
        ProbeResult::Failed(self.cause.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drilled_nodes_fail_until_the_drill_expires() {
        let now = Instant::now();
        let key = |node: &str| TargetKey {
            cluster: "sin".into(),
            node: node.into(),
            address: "192.0.2.1".parse().unwrap(),
            check: "edge".into(),
        };
        let nodes = BTreeSet::from([(Arc::from("sin"), Arc::from("sin-1"))]);
        let drilled = DrilledNodes::new(nodes, now + DRILL_POLL_TIMEOUT, "simulated by ana");
        let just_before = now + DRILL_POLL_TIMEOUT - Duration::from_millis(1);
        assert!(
            drilled.affects_target(&key("sin-1"), just_before) && !drilled.affects_target(&key("sin-2"), now)
        );
        assert!(!drilled.affects_target(&key("sin-1"), now + DRILL_POLL_TIMEOUT));
        assert!(
            drilled
                .with_end_time(now + MAX_DRILL_DURATION)
                .affects_target(&key("sin-1"), now + DRILL_POLL_TIMEOUT)
        );
        let ProbeResult::Failed(cause) = drilled.probe_result() else { panic!("expected a failed probe") };
        assert_eq!(cause.to_string(), "drill: simulated by ana");
    }
}
