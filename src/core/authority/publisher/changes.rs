//! The state changes that the publisher reports with each publication.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::dns::wire::name::Name;
use crate::dns::zone::version::ZoneVersion;
use crate::health::certificate::CertificateProfile;
use crate::health::overrides::OverrideEvent;
use crate::health::scheduler::{IsolationEvent, VerdictChange};
use crate::health::state_table::changed_checks::ChangedCheckResults;
use crate::health::target::ProbeSpec;
use crate::health::verdict::FailureTimeline;
use crate::topology::cluster::IpFamily;

/// The state changes since the last publication, for alerts, logs, the dashboard and the state directory.
#[derive(Debug, Default)]
pub struct StateChanges {
    /// Changes to the status in health records, in order.
    pub verdicts: Vec<VerdictChange>,
    /// Whether this server's own verdict on a target changed, even if the fleet's did not.
    pub(super) results_changed: bool,
    /// Service groups that lost their last node or regained one.
    pub all_down: Vec<AllDownEvent>,
    pub overrides: Vec<OverrideEvent>,
    /// Whether existing overrides were bound to their machines, and so must be stored again.
    pub overrides_bound: bool,
    /// Clusters that have recovered but wait for an operator, and clusters whose clients are now returning.
    pub failbacks: Vec<FailbackEvent>,
    /// Whether [`FailbackTracker::to_stored`](crate::health::failback::FailbackTracker::to_stored) has
    /// changed.
    pub failbacks_changed: bool,
    /// Client limits that were set, lowered or lifted.
    pub client_limits: Vec<ClientLimitEvent>,
    /// Starts and ends of this server's isolation.
    pub isolation: Vec<IsolationEvent>,
    /// Nodes that failed while the server was isolated and that leave rotation only now.
    pub deferred_failures: Vec<(Arc<ProbeSpec>, FailureTimeline)>,
    /// Whether a new plan became active.
    pub plan_activated: bool,
    /// The first results of the health checks that this plan changed, unless all have passed.
    pub changed_checks: Option<ChangedCheckResults>,
    /// Whether the set of targets to probe changed, because nameservers joined or left the region or clusters
    /// gained or lost nodes.
    pub probe_list_changed: bool,
    /// Changes to the nodes that clusters have from their inventories.
    pub memberships: Vec<MembershipEvent>,
    /// New zone versions for secondaries.
    pub zone_versions: Vec<Arc<ZoneVersion>>,
    /// Certificates that expire soon, and those that were renewed afterward. Each is reported once.
    pub certificates: Vec<CertificateExpiryEvent>,
}

impl StateChanges {
    /// Returns whether the verdicts must be stored again.
    pub fn has_new_verdicts(&self) -> bool {
        self.results_changed || !self.verdicts.is_empty()
    }
}

/// A change to the nodes that a cluster has from its inventory. All counts are zero if only names, weights or
/// ports changed, or if the first list is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipEvent {
    pub cluster: Arc<str>,
    /// The number of nodes that joined the list or returned to it.
    pub added: usize,
    /// The number of nodes that left the list and are now drained.
    pub draining: usize,
    /// The number of nodes that left the list but stay in rotation because no listed node works.
    pub retained: usize,
    /// The number of nodes that the cluster no longer has.
    pub removed: usize,
}

impl MembershipEvent {
    pub(super) fn for_removal(cluster: &str, removed: usize) -> MembershipEvent {
        MembershipEvent { cluster: cluster.into(), added: 0, draining: 0, retained: 0, removed }
    }
}

/// A certificate that expires soon
/// ([`CheckTlsConfig::expires_within`](crate::health::check::CheckTlsConfig::expires_within)) or was renewed
/// afterward.
#[derive(Clone, Debug, PartialEq)]
pub struct CertificateExpiryEvent {
    /// The target that presented the certificate.
    pub spec: Arc<ProbeSpec>,
    /// The time until the certificate expires. Zero if it has expired.
    pub remaining: Duration,
    pub profile: CertificateProfile,
    /// Whether the certificate was renewed. If not, it expires soon.
    pub renewed: bool,
}

/// A cluster with manual failback that has recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailbackEvent {
    pub cluster: Arc<str>,
    /// Whether the cluster's clients wait for an operator. If not, they are returning.
    pub is_held_back: bool,
}

/// A change to a cluster's [client limit](crate::steering::admission).
#[derive(Clone, Debug, PartialEq)]
pub struct ClientLimitEvent {
    pub cluster: Arc<str>,
    /// The share of its clients that the cluster may get, 0 to 1. `None` if the limit was lifted.
    pub share: Option<f64>,
}

/// A service group whose clusters all went down, or that recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllDownEvent {
    /// The first service of the group.
    pub service: Name,
    /// Number of other services in the group.
    pub other_count: usize,
    /// The family of the answers.
    pub family: IpFamily,
    /// Whether the group is now all down. If not, it has recovered.
    pub is_down: bool,
}
