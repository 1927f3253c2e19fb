//! Alert conditions and their kinds, severities and labels. A condition is one current problem. The
//! submodules detect them, starting from [`evaluate`] for node health.

pub mod batch;
pub mod clock;
pub mod evaluate;
pub mod expiry;
mod failback;
mod failover_targets;
pub mod file_faults;
pub mod flapping;
pub mod git_sync;
pub mod inventory;
pub(crate) mod isolation;
pub mod large_removal;
mod limited;
pub mod listeners;
pub mod masked;
pub mod measurements;
pub(super) mod names;
pub(crate) mod node_health;
mod outage_extent;
mod overloaded;
mod overridden;
pub mod receiver_failures;
pub mod recovery;
pub mod rejected;
pub mod secondaries;
pub mod segment_mismatch;
pub mod signing;
pub mod slow_path;
pub mod traffic_share;
pub mod unlocated;
mod unprobeable;
pub mod viewer_impact;
pub mod withdrawal;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use super::legacy;
use super::text::outage::{AlertText, OutageFacts, deserialize_known_facts};
use crate::base::text::to_single_line;
use crate::dns::wire::digest::stable_digest;

/// How urgent a condition is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertSeverity {
    #[default]
    Info,
    /// Needs attention during working hours: viewers are served, but with less redundancy.
    Warning,
    /// Worth paging someone: viewers are routed far away, or are not served.
    Critical,
}

impl AlertSeverity {
    /// All severities, with their names in the configuration.
    pub const ALL: [(&str, AlertSeverity); 3] = [
        ("info", AlertSeverity::Info),
        ("warning", AlertSeverity::Warning),
        ("critical", AlertSeverity::Critical),
    ];

    /// Returns the name used in the configuration, messages and metrics.
    pub fn name(self) -> &'static str {
        AlertSeverity::ALL[self as usize].0
    }
}

/// Which nameservers can observe a kind of condition.
#[derive(PartialEq)]
enum AlertScope {
    /// Any member of the fleet.
    Fleet,
    /// Only the nameserver that has the problem.
    Server,
}

/// Defines [`AlertKind`] from rows of `name: severity, scope;`. A kind whose alerts are counted by cluster or
/// region adds its [phrases](AlertKind::count_phrases). The last row must be `Test`.
macro_rules! alert_kinds {
    ($($(#[$doc:meta])* $kind:ident: $severity:ident, $scope:ident $(, $phrases:expr)?;)*) => {
        /// The kinds of alert conditions, in reporting order. A new kind needs a row in the table, code that
        /// detects it, and a section in both docs/runbook.md and docs/zh/runbook.md.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[derive(strum::IntoStaticStr)]
        pub enum AlertKind {
            $($(#[$doc])* $kind,)*
        }

        impl AlertKind {
            /// All kinds except [`AlertKind::Test`].
            pub const ALL: [AlertKind; AlertKind::Test as usize] =
                *[$(AlertKind::$kind),*].first_chunk().expect("`Test` is a row of the table");

            /// Returns the stable name used in messages, metrics and Alertmanager's `alertname`.
            pub fn name(self) -> &'static str {
                self.into()
            }

            /// A [noncritical](AlertCondition::is_noncritical) alert may have a lower one.
            pub fn severity(self) -> AlertSeverity {
                match self {
                    $(AlertKind::$kind => AlertSeverity::$severity,)*
                }
            }

            /// Returns what a summary such as "2 of 8 nodes down" counts, then its state while the alerts fire,
            /// and after they resolve.
            pub(super) fn count_phrases(self) -> [&'static str; 3] {
                // The array starts with the row's phrases if it has any, and otherwise with the default.
                match self {
                    $(AlertKind::$kind => [$($phrases,)? ["clusters", "affected", "recovered"]][0],)*
                }
            }

            fn scope(self) -> AlertScope {
                match self {
                    $(AlertKind::$kind => AlertScope::$scope,)*
                }
            }
        }
    };
}

alert_kinds! {
    /// A service has no healthy node in any cluster, in one address family.
    AllDown: Critical, Fleet, ["services", "down", "recovered"];
    /// Names have no healthy address of a family in any cluster that some of their viewers may use.
    NamesDown: Critical, Fleet;
    /// This server appears to be isolated by a local network failure, so verdicts are frozen; or it cannot
    /// determine whether its own network or all nodes failed.
    VantageInDoubt: Critical, Server;
    /// A cluster has no healthy address of a family under one check.
    ClusterDown: Critical, Fleet, ["clusters", "down", "recovered"];
    /// A cluster has healthy nodes, but is below `min_nodes` by their number or weight.
    ClusterShort: Critical, Fleet, ["clusters", "below min_nodes", "recovered"];
    /// Demand exceeds the capacity of the healthy clusters that may serve it.
    CapacityShort: Critical, Fleet;
    /// A cluster has recovered, but is waiting for a manual failback.
    ClusterHeldBack: Warning, Fleet, ["clusters", "awaiting manual failback", "failed back"];
    /// A cluster has had a client limit for over five minutes.
    ClusterLimited: Warning, Fleet, ["clusters", "limited", "no longer limited"];
    /// An address of a node is down under the check that services use.
    NodeDown: Warning, Fleet, ["nodes", "down", "recovered"];
    /// An address of a node fails too many probes, but stays in rotation because too few other nodes are up.
    NodePartlyFailing: Warning, Fleet, ["nodes", "failing intermittently", "recovered"];
    /// Probes or verdicts are delayed, so failures may be detected too late.
    ProbesBehind: Warning, Server;
    /// This server cannot probe some targets of a check or some canaries, or gets no load reports from a cluster that should send them.
    CheckBlind: Warning, Server, ["clusters", "without load reports", "reporting again"];
    /// Dynamic names, or services with an inventory, have IPv6 in only some of their clusters, and `ipv6` is not set.
    Ipv6Incomplete: Info, Fleet;
    /// A certificate expires within two days, or has expired.
    CertificateLastDays: Critical, Fleet, ["nodes", "very close to certificate expiry", "renewed"];
    /// A certificate expires within the check's `expires_within`.
    CertificateExpiring: Warning, Fleet, ["nodes", "close to certificate expiry", "renewed"];
    /// An override will soon expire.
    OverrideExpiring: Info, Fleet;
    OverrideExpired: Info, Fleet;
    /// A reload was rejected because of configuration errors. The last good configuration stays active.
    ReloadRefused: Warning, Server;
    /// The newest commit of the repository was rejected. The last good commit stays active.
    CommitRefused: Warning, Fleet;
    /// The active configuration violates an expectation.
    ExpectationBroken: Warning, Fleet;
    /// The repository's copy of steerdns.toml locates clients differently than the server's own.
    SettingsIgnored: Warning, Server;
    /// The repository cannot be fetched.
    RepositoryUnreached: Warning, Server;
    /// A GeoIP database is older than `database_age`.
    DatabaseTooOld: Warning, Fleet;
    /// The newest measurement of an RTT table is older than `measurements_age`.
    MeasurementsTooOld: Warning, Fleet;
    /// A GeoIP database, geofeed or RTT table has become unusable. Its last good contents stay in use.
    SourceUnusable: Warning, Server;
    /// A cluster's inventory is unreachable, or its list of nodes is oversized or invalid, or has too few working nodes.
    InventoryUnusable: Warning, Server;
    /// An eviction hook failed, so a node that is out of rotation may still have clients.
    EvictionFailed: Warning, Server;
    /// The state directory cannot be written: a restart would lose changes.
    StateUnwritten: Warning, Server;
    /// A parent zone has DS records for a signed zone, but none matches its keys, so validators reject every
    /// answer.
    ZoneUntrusted: Critical, Fleet;
    /// The keys of a signed zone cannot be used.
    KeysUnusable: Warning, Server;
    /// An operator has pinned a commit, so the branch is not tracked.
    CommitPinned: Info, Fleet;
    /// This nameserver receives nothing from the rest of its fleet, cannot join it, or cannot be reached by
    /// the other members.
    NameserverAlone: Warning, Server;
    /// The other fleet members receive nothing from one nameserver.
    NameserverSilent: Warning, Fleet;
    /// An operator withdrew this nameserver from its routers and load balancers long ago.
    NameserverWithdrawn: Warning, Server;
    /// The nameservers of a fleet have different configurations, databases or verdicts.
    FleetDiffers: Warning, Fleet;
    /// This nameserver's fleet certificate was not renewed in time.
    FleetCertificate: Warning, Server;
    /// The certificate of the encrypted listeners expires within days, or cannot be used.
    ListenerCertificate: Warning, Server;
    /// A listen address could not be opened.
    ListenerClosed: Warning, Server;
    /// The server listens on an address that the machine does not have.
    AddressMissing: Warning, Server;
    /// A reload has changed settings that take effect only after a restart.
    RestartRequired: Warning, Server;
    /// The slow path is overloaded: some queries that need a new signature or an explanation get no answer.
    QuestionsRefused: Warning, Server;
    /// This machine's clock differs greatly from those of most nodes, or is behind the newest file in the
    /// state directory.
    ClockOff: Warning, Server;
    /// A cluster fails repeatedly, so its traffic flaps between clusters.
    ClusterFlapping: Warning, Fleet, ["clusters", "flapping", "stabilized"];
    /// A cluster's load is far above its capacity, or a cluster or one of its nodes stays full.
    ClusterOverloaded: Warning, Fleet, ["clusters", "overloaded", "recovered"];
    /// Overrides cover every node of a service, and at least one of them was set by command.
    AllOverridden: Warning, Fleet;
    /// A new configuration made a destructive change: it removed a quarter of a zone's services, half of the
    /// clusters, or most addresses of a cluster.
    AnswersRemoved: Critical, Fleet;
    /// A destructive reload is waiting for an operator's confirmation.
    ReloadHeld: Warning, Server;
    /// A state file was found corrupt at startup, and its contents are lost.
    StateLost: Warning, Server;
    /// A secondary has not fetched the newest serial of a zone.
    SecondaryBehind: Warning, Fleet;
    /// A secondary transfers zones over TLS, but does not meet the requirements of RFC 9103.
    SecondaryOldTls: Info, Fleet;
    /// Most steered queries have no known location, so they all get the same cluster.
    ClientsUnlocated: Warning, Server;
    /// The UPDATEs of a key are rejected repeatedly.
    UpdatesRejected: Warning, Server;
    /// A wildcard of a dynamic zone does not cover a name, because there are records below that name.
    WildcardMasked: Warning, Fleet;
    /// Nodes that a service can return to the same client list different HLS segments.
    SegmentsDiffer: Info, Server;
    /// Notifications to a receiver keep failing, or one was rejected and dropped.
    ReceiverFailing: Warning, Server;
    /// Not a real problem: an operator is testing a receiver.
    Test: Info, Server;
}

impl AlertKind {
    pub(super) fn noncritical_severity(self) -> AlertSeverity {
        self.severity().min(AlertSeverity::Warning)
    }

    /// Returns the kinds that can be reported instead of this one: see [`AlertCondition::is_inhibited`].
    pub fn inhibitors(self) -> &'static [AlertKind] {
        match self {
            AlertKind::ClusterDown | AlertKind::ClusterShort => &[AlertKind::AllDown],
            AlertKind::NamesDown => &[AlertKind::AllDown, AlertKind::ClusterDown],
            AlertKind::NodeDown | AlertKind::NodePartlyFailing => {
                &[AlertKind::AllDown, AlertKind::ClusterDown, AlertKind::ClusterShort]
            }
            AlertKind::ClusterOverloaded => &[AlertKind::CapacityShort],
            AlertKind::CertificateExpiring => &[AlertKind::CertificateLastDays],
            _ => &[],
        }
    }

    /// Returns whether alerts fire without the `hold` delay. If all clusters of a service are down or its
    /// name was removed, viewers get unreachable addresses or none at all. The expiry of an override cannot
    /// be transient.
    pub(crate) fn is_urgent(self) -> bool {
        matches!(self, AlertKind::AllDown | AlertKind::AnswersRemoved) || self.is_scheduled()
    }

    /// Returns whether alerts result from an override's scheduled expiry. They do not flap, and each
    /// occurrence is a new alert.
    pub(crate) fn is_scheduled(self) -> bool {
        matches!(self, AlertKind::OverrideExpiring | AlertKind::OverrideExpired)
    }
}

/// The labels that distinguish conditions of the same kind.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum AlertLabel {
    /// The owner name of a service.
    Service,
    /// `ipv4` or `ipv6`.
    Family,
    Cluster,
    Node,
    /// An address that is returned in DNS responses.
    Address,
    Check,
    /// A GeoIP database, by its configured name.
    Database,
    /// A third-party file, by its configured name, or a file in the state directory.
    File,
    Zone,
    /// The target of an override.
    Target,
    /// What an override sets: `drain`, `down` or `up`.
    Verdict,
    Nameserver,
    /// What differs between nameservers: `files`, `databases` or `verdicts`.
    Difference,
    /// The address of a secondary.
    Secondary,
    /// The name of a TSIG key.
    Key,
    /// A name in a dynamic zone.
    Name,
    /// The name of an alert receiver, followed by the recipient for email.
    Receiver,
}

impl AlertLabel {
    /// Returns the label name used in messages and Alertmanager.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Identifies an alert condition. It is stable across reloads and restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertKey {
    pub kind: AlertKind,
    /// What is affected. Each label occurs at most once, the most general first.
    #[serde(deserialize_with = "deserialize_labels")]
    pub labels: Vec<(AlertLabel, Arc<str>)>,
}

fn deserialize_labels<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<(AlertLabel, Arc<str>)>, D::Error> {
    let mut labels: Vec<(AlertLabel, Arc<str>)> = Vec::deserialize(deserializer)?;
    for (_, check) in labels.iter_mut().filter(|(label, _)| *label == AlertLabel::Check) {
        *check = crate::health::check::migrate_check_key(check).into();
    }
    Ok(labels)
}

impl AlertKey {
    pub fn with_label(kind: AlertKind, label: AlertLabel, value: Arc<str>) -> AlertKey {
        AlertKey { kind, labels: vec![(label, value)] }
    }

    /// Returns the text that fleet members hash to identify this alert. It is part of the fleet protocol,
    /// and so are the variant names of the kind and the labels.
    pub fn digest_text(&self) -> String {
        format!("Identity {{ kind: {:?}, labels: {:?} }}", self.kind, self.labels)
    }

    /// Identifies the alert on all members of a fleet, and in the history.
    pub fn id(&self) -> u64 {
        stable_digest([self.digest_text().as_bytes()])
    }

    /// Returns whether only this nameserver can report the alert, such as a failed reload. A missing load is
    /// fleet-wide, although other `CheckBlind` alerts are not.
    pub fn is_server_local(&self) -> bool {
        self.kind.scope() == AlertScope::Server && self.cluster_without_load().is_none()
    }

    pub fn cluster_without_load(&self) -> Option<&Arc<str>> {
        if self.kind == AlertKind::CheckBlind { self.label(AlertLabel::Cluster) } else { None }
    }

    /// An alert about a full node has the same kind as one about a whole cluster, but must not be counted with those.
    pub(super) fn is_full_node(&self) -> bool {
        self.kind == AlertKind::ClusterOverloaded && self.label(AlertLabel::Node).is_some()
    }

    pub fn label(&self, label: AlertLabel) -> Option<&Arc<str>> {
        self.labels.iter().find(|(other, _)| *other == label).map(|(_, value)| value)
    }
}

/// The cluster that a condition affects, with the sizes used to group and count alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedCluster {
    pub cluster: Arc<str>,
    pub nodes: usize,
    /// Set if the cluster is a [part](crate::topology::cluster::Cluster::part_of).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<AffectedSite>,
    pub region: Option<AffectedRegion>,
}

impl AffectedCluster {
    pub(super) fn site_key(&self) -> &Arc<str> {
        self.site.as_ref().map_or(&self.cluster, |site| &site.key)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedSite {
    pub key: Arc<str>,
    /// The number of machines in all parts.
    pub nodes: usize,
}

/// The region of an affected cluster, and its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedRegion {
    pub key: Arc<str>,
    /// The number of sites in the region.
    pub clusters: usize,
    /// The number of machines in these sites.
    pub nodes: usize,
}

/// A problem that exists right now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertCondition {
    pub identity: AlertKey,
    /// A one-line description for operators.
    pub summary: String,
    /// What the summary of an outage is built from. Earlier releases omit it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "deserialize_known_facts")]
    pub facts: Option<Arc<OutageFacts>>,
    /// When the condition started, as Unix time.
    pub since: Duration,
    /// The affected cluster, if there is exactly one.
    pub place: Option<AffectedCluster>,
    /// Whether a more severe condition covers this one, which is then not reported separately. The state file
    /// uses the older name `is_said`. Only a kind that has [inhibitors](AlertKind::inhibitors) may set this.
    #[serde(rename = "is_said")]
    pub is_inhibited: bool,
    /// Whether a drill is the only cause. Earlier releases omit it.
    pub is_drill: Option<bool>,
    /// Whether a missing load is that of a health check, as opposed to pushed reports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_check_load: bool,
    /// Whether no client of a critical service is affected, so that the alert is at most a warning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_noncritical: bool,
}

impl AlertCondition {
    pub fn new(identity: AlertKey, summary: String, since: Duration) -> AlertCondition {
        let is_drill = Some(false);
        AlertCondition {
            identity,
            summary,
            facts: None,
            since,
            place: None,
            is_inhibited: false,
            is_drill,
            is_check_load: false,
            is_noncritical: false,
        }
    }

    /// Creates a condition without labels. `since` is Unix time.
    pub(super) fn server_wide(kind: AlertKind, summary: String, since: Duration) -> AlertCondition {
        AlertCondition::new(AlertKey { kind, labels: Vec::new() }, summary, since)
    }

    /// Creates a condition whose summary states `facts`.
    pub(super) fn outage(identity: AlertKey, facts: OutageFacts, since: Duration) -> AlertCondition {
        let summary = sanitize_line(&facts.summary(&identity));
        let is_drill = Some(facts.is_only_drill());
        AlertCondition {
            facts: Some(Arc::new(facts)),
            is_drill,
            ..AlertCondition::new(identity, summary, since)
        }
    }

    pub fn severity(&self) -> AlertSeverity {
        let kind = self.identity.kind;
        if self.is_noncritical { kind.noncritical_severity() } else { kind.severity() }
    }

    /// Returns whether the alert counts toward the "N of M" of its cluster or region.
    pub(super) fn is_counted(&self) -> bool {
        !self.identity.is_full_node() && self.severity() == self.identity.kind.severity()
    }

    pub(super) fn is_drill(&self) -> bool {
        self.is_drill.unwrap_or_else(|| legacy::is_drill_summary(&self.summary))
    }

    pub(super) fn text(&self) -> AlertText<'_> {
        (&self.identity, &self.summary, self.facts.as_deref())
    }

    pub(crate) fn region(&self) -> Option<&AffectedRegion> {
        self.place.as_ref()?.region.as_ref()
    }
}

pub(super) const MAX_SUMMARY_CHARS: usize = 300;

/// Truncates `text` and replaces its control characters with spaces, which yields one short line. The text
/// may come from the network.
pub fn sanitize_line(text: &str) -> String {
    let ellipsis = if text.chars().nth(MAX_SUMMARY_CHARS).is_some() { "…" } else { "" };
    to_single_line(text, MAX_SUMMARY_CHARS) + ellipsis
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn severities_are_ordered_and_named() {
        assert!(
            AlertSeverity::Critical > AlertSeverity::Warning && AlertSeverity::Warning > AlertSeverity::Info
        );
        for (name, severity) in AlertSeverity::ALL {
            assert_eq!(severity.name(), name);
        }
    }

    #[test]
    fn text_from_the_network_becomes_one_short_line() {
        assert_eq!(sanitize_line("a\r\nBcc: b"), "a  Bcc: b");
        assert_eq!(sanitize_line(&"é".repeat(1000)).chars().count(), 301);
    }
}
