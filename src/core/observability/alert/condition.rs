//! Alert conditions and their kinds, severities and labels. A condition is one current problem.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How urgent a condition is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertSeverity {
    /// Informational only.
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

/// The kinds of alert conditions, in reporting order. A new kind needs an entry in [`AlertKind::ALL`] and in
/// the methods below, code that detects it, and a section in both docs/runbook.md and docs/zh/runbook.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlertKind {
    /// A service has no healthy node in any cluster, in one address family.
    AllDown,
    /// Names have no healthy address of a family in any cluster that some of their viewers may use.
    NamesDown,
    /// This server appears to be isolated by a local network failure, so verdicts are frozen; or it cannot
    /// determine whether its own network or all nodes failed.
    VantageInDoubt,
    /// A cluster has no healthy address of a family under one check.
    ClusterDown,
    /// A cluster has healthy nodes, but fewer than `min_nodes`.
    ClusterShort,
    /// Demand exceeds the capacity of the healthy clusters that may serve it.
    CapacityShort,
    /// A cluster has recovered, but is waiting for a manual failback.
    ClusterHeldBack,
    /// An address of a node is down under the check that services use.
    NodeDown,
    /// An address of a node fails too many probes, but stays in rotation because too few other nodes are up.
    NodePartlyFailing,
    /// Probes or verdicts are delayed, so failures may be detected too late.
    ProbesBehind,
    /// This server cannot probe some targets of a check.
    CheckBlind,
    /// Dynamic names have IPv6 in only some of their clusters, and `ipv6` is not set.
    Ipv6Incomplete,
    /// A certificate expires within two days, or has expired.
    CertificateLastDays,
    /// A certificate expires within the check's `expires_within`.
    CertificateExpiring,
    /// An override will soon expire.
    OverrideExpiring,
    /// An override has expired.
    OverrideExpired,
    /// A reload was rejected because of configuration errors. The last good configuration stays active.
    ReloadRefused,
    /// The newest commit of the repository was rejected. The last good commit stays active.
    CommitRefused,
    /// The active configuration violates an expectation.
    ExpectationBroken,
    /// The repository cannot be fetched.
    RepositoryUnreached,
    /// A GeoIP database is older than `database_age`.
    DatabaseTooOld,
    /// The newest measurement of an RTT table is older than `measurements_age`.
    MeasurementsTooOld,
    /// A GeoIP database, geofeed or RTT table has become unusable. Its last good contents stay in use.
    SourceUnusable,
    /// A cluster's inventory is unreachable, or its list of nodes is oversized or invalid, or has long had no working node.
    InventoryUnusable,
    /// An eviction hook failed, so a node that is out of rotation may still have clients.
    EvictionFailed,
    /// The state directory cannot be written: a restart would lose changes.
    StateUnwritten,
    /// A parent zone has DS records for a signed zone, but none matches its keys, so validators reject every
    /// answer.
    ZoneUntrusted,
    /// The keys of a signed zone cannot be used.
    KeysUnusable,
    /// An operator has pinned a commit, so the branch is not tracked.
    CommitPinned,
    /// This nameserver receives nothing from the rest of its fleet, cannot join it, or cannot be reached by
    /// the other members.
    NameserverAlone,
    /// The other fleet members receive nothing from one nameserver.
    NameserverSilent,
    /// An operator withdrew this nameserver from its routers and load balancers long ago.
    NameserverWithdrawn,
    /// The nameservers of a fleet have different configurations, databases or verdicts.
    FleetDiffers,
    /// This nameserver's fleet certificate was not renewed in time.
    FleetCertificate,
    /// The certificate of the encrypted listeners expires within days, or cannot be used.
    ListenerCertificate,
    /// A listen address could not be opened.
    ListenerClosed,
    /// The server listens on an address that the machine does not have.
    AddressMissing,
    /// A reload has changed settings that take effect only after a restart.
    RestartRequired,
    /// The slow path is overloaded: some queries that need a new signature or an explanation get no answer.
    QuestionsRefused,
    /// This machine's clock differs greatly from those of most nodes, or is behind the newest file in the
    /// state directory.
    ClockOff,
    /// A cluster fails repeatedly, so its traffic flaps between clusters.
    ClusterFlapping,
    /// A cluster's load is far above its capacity.
    ClusterOverloaded,
    /// Overrides cover every node of a service, and at least one of them was set by command.
    AllOverridden,
    /// A new configuration made a destructive change: it removed a quarter of a zone's services, half of the
    /// clusters, or most addresses of a cluster.
    AnswersRemoved,
    /// A destructive reload is waiting for an operator's confirmation.
    ReloadHeld,
    /// A state file was found corrupt at startup, and its contents are lost.
    StateLost,
    /// A secondary has not fetched the newest serial of a zone.
    SecondaryBehind,
    /// A secondary transfers zones over TLS, but does not meet the requirements of RFC 9103.
    SecondaryOldTls,
    /// Most steered queries have no known location, so they all get the same cluster.
    ClientsUnlocated,
    /// The UPDATEs of a key are rejected repeatedly.
    UpdatesRejected,
    /// A wildcard of a dynamic zone does not cover a name, because there are records below that name.
    WildcardMasked,
    /// Nodes that a service can return to the same client list different HLS segments.
    SegmentsDiffer,
    /// Notifications to a receiver keep failing, or one was rejected and dropped.
    ReceiverFailing,
    /// Not a real problem: an operator is testing a receiver.
    Test,
}

impl AlertKind {
    /// All kinds except [`AlertKind::Test`].
    pub const ALL: [AlertKind; 53] = [
        AlertKind::AllDown,
        AlertKind::NamesDown,
        AlertKind::VantageInDoubt,
        AlertKind::ClusterDown,
        AlertKind::ClusterShort,
        AlertKind::CapacityShort,
        AlertKind::ClusterHeldBack,
        AlertKind::NodeDown,
        AlertKind::NodePartlyFailing,
        AlertKind::ProbesBehind,
        AlertKind::CheckBlind,
        AlertKind::Ipv6Incomplete,
        AlertKind::CertificateLastDays,
        AlertKind::CertificateExpiring,
        AlertKind::OverrideExpiring,
        AlertKind::OverrideExpired,
        AlertKind::ReloadRefused,
        AlertKind::CommitRefused,
        AlertKind::ExpectationBroken,
        AlertKind::RepositoryUnreached,
        AlertKind::DatabaseTooOld,
        AlertKind::MeasurementsTooOld,
        AlertKind::SourceUnusable,
        AlertKind::InventoryUnusable,
        AlertKind::EvictionFailed,
        AlertKind::StateUnwritten,
        AlertKind::ZoneUntrusted,
        AlertKind::KeysUnusable,
        AlertKind::CommitPinned,
        AlertKind::NameserverAlone,
        AlertKind::NameserverSilent,
        AlertKind::NameserverWithdrawn,
        AlertKind::FleetDiffers,
        AlertKind::FleetCertificate,
        AlertKind::ListenerCertificate,
        AlertKind::ListenerClosed,
        AlertKind::AddressMissing,
        AlertKind::RestartRequired,
        AlertKind::QuestionsRefused,
        AlertKind::ClockOff,
        AlertKind::ClusterFlapping,
        AlertKind::ClusterOverloaded,
        AlertKind::AllOverridden,
        AlertKind::AnswersRemoved,
        AlertKind::ReloadHeld,
        AlertKind::StateLost,
        AlertKind::SecondaryBehind,
        AlertKind::SecondaryOldTls,
        AlertKind::ClientsUnlocated,
        AlertKind::UpdatesRejected,
        AlertKind::WildcardMasked,
        AlertKind::SegmentsDiffer,
        AlertKind::ReceiverFailing,
    ];

    /// Returns the stable name used in messages, metrics and Alertmanager's `alertname`.
    pub fn name(self) -> &'static str {
        match self {
            AlertKind::AllDown => "AllDown",
            AlertKind::NamesDown => "NamesDown",
            AlertKind::VantageInDoubt => "VantageInDoubt",
            AlertKind::ClusterDown => "ClusterDown",
            AlertKind::ClusterShort => "ClusterShort",
            AlertKind::CapacityShort => "CapacityShort",
            AlertKind::ClusterHeldBack => "ClusterHeldBack",
            AlertKind::NodeDown => "NodeDown",
            AlertKind::NodePartlyFailing => "NodePartlyFailing",
            AlertKind::ProbesBehind => "ProbesBehind",
            AlertKind::CheckBlind => "CheckBlind",
            AlertKind::Ipv6Incomplete => "Ipv6Incomplete",
            AlertKind::CertificateLastDays => "CertificateLastDays",
            AlertKind::CertificateExpiring => "CertificateExpiring",
            AlertKind::OverrideExpiring => "OverrideExpiring",
            AlertKind::OverrideExpired => "OverrideExpired",
            AlertKind::ReloadRefused => "ReloadRefused",
            AlertKind::CommitRefused => "CommitRefused",
            AlertKind::ExpectationBroken => "ExpectationBroken",
            AlertKind::RepositoryUnreached => "RepositoryUnreached",
            AlertKind::DatabaseTooOld => "DatabaseTooOld",
            AlertKind::MeasurementsTooOld => "MeasurementsTooOld",
            AlertKind::SourceUnusable => "SourceUnusable",
            AlertKind::InventoryUnusable => "InventoryUnusable",
            AlertKind::EvictionFailed => "EvictionFailed",
            AlertKind::StateUnwritten => "StateUnwritten",
            AlertKind::ZoneUntrusted => "ZoneUntrusted",
            AlertKind::KeysUnusable => "KeysUnusable",
            AlertKind::CommitPinned => "CommitPinned",
            AlertKind::NameserverAlone => "NameserverAlone",
            AlertKind::NameserverSilent => "NameserverSilent",
            AlertKind::NameserverWithdrawn => "NameserverWithdrawn",
            AlertKind::FleetDiffers => "FleetDiffers",
            AlertKind::FleetCertificate => "FleetCertificate",
            AlertKind::ListenerCertificate => "ListenerCertificate",
            AlertKind::ListenerClosed => "ListenerClosed",
            AlertKind::AddressMissing => "AddressMissing",
            AlertKind::RestartRequired => "RestartRequired",
            AlertKind::QuestionsRefused => "QuestionsRefused",
            AlertKind::ClockOff => "ClockOff",
            AlertKind::ClusterFlapping => "ClusterFlapping",
            AlertKind::ClusterOverloaded => "ClusterOverloaded",
            AlertKind::AllOverridden => "AllOverridden",
            AlertKind::AnswersRemoved => "AnswersRemoved",
            AlertKind::ReloadHeld => "ReloadHeld",
            AlertKind::StateLost => "StateLost",
            AlertKind::SecondaryBehind => "SecondaryBehind",
            AlertKind::SecondaryOldTls => "SecondaryOldTls",
            AlertKind::ClientsUnlocated => "ClientsUnlocated",
            AlertKind::UpdatesRejected => "UpdatesRejected",
            AlertKind::WildcardMasked => "WildcardMasked",
            AlertKind::SegmentsDiffer => "SegmentsDiffer",
            AlertKind::ReceiverFailing => "ReceiverFailing",
            AlertKind::Test => "Test",
        }
    }

    /// Returns the fixed severity of alerts of this kind, such as critical for a cluster that is down.
    pub fn severity(self) -> AlertSeverity {
        match self {
            AlertKind::AllDown
            | AlertKind::NamesDown
            | AlertKind::VantageInDoubt
            | AlertKind::ClusterDown
            | AlertKind::ClusterShort
            | AlertKind::CapacityShort
            | AlertKind::CertificateLastDays
            | AlertKind::ZoneUntrusted
            | AlertKind::AnswersRemoved => AlertSeverity::Critical,
            AlertKind::ClusterHeldBack
            | AlertKind::NodeDown
            | AlertKind::NodePartlyFailing
            | AlertKind::ProbesBehind
            | AlertKind::CheckBlind
            | AlertKind::CertificateExpiring
            | AlertKind::ReloadRefused
            | AlertKind::CommitRefused
            | AlertKind::ExpectationBroken
            | AlertKind::RepositoryUnreached
            | AlertKind::DatabaseTooOld
            | AlertKind::MeasurementsTooOld
            | AlertKind::SourceUnusable
            | AlertKind::InventoryUnusable
            | AlertKind::EvictionFailed
            | AlertKind::StateUnwritten
            | AlertKind::KeysUnusable
            | AlertKind::NameserverAlone
            | AlertKind::NameserverSilent
            | AlertKind::NameserverWithdrawn
            | AlertKind::FleetDiffers
            | AlertKind::FleetCertificate
            | AlertKind::ListenerCertificate
            | AlertKind::ListenerClosed
            | AlertKind::AddressMissing
            | AlertKind::RestartRequired
            | AlertKind::QuestionsRefused
            | AlertKind::ClockOff
            | AlertKind::ClusterFlapping
            | AlertKind::ClusterOverloaded
            | AlertKind::AllOverridden
            | AlertKind::ReloadHeld
            | AlertKind::StateLost
            | AlertKind::ClientsUnlocated
            | AlertKind::UpdatesRejected
            | AlertKind::WildcardMasked
            | AlertKind::ReceiverFailing
            | AlertKind::SecondaryBehind => AlertSeverity::Warning,
            AlertKind::OverrideExpiring
            | AlertKind::OverrideExpired
            | AlertKind::Ipv6Incomplete
            | AlertKind::CommitPinned
            | AlertKind::SecondaryOldTls
            | AlertKind::SegmentsDiffer
            | AlertKind::Test => AlertSeverity::Info,
        }
    }

    /// Returns whether alerts of this kind fire at once, without first having to persist for the `hold`
    /// delay. If all clusters of a service are down or its name was removed, end users get unreachable
    /// addresses or none at all. The expiry of an operator's override cannot be transient.
    pub(crate) fn is_urgent(self) -> bool {
        matches!(self, AlertKind::AllDown | AlertKind::AnswersRemoved) || self.is_scheduled()
    }

    /// Returns whether alerts of this kind are advice on a setup that may have been like this for a long
    /// time. They are sent only to alert receivers that list them in their `alerts` setting, and are not
    /// repeated.
    pub(crate) fn is_advisory(self) -> bool {
        self == AlertKind::SegmentsDiffer
    }

    /// Returns whether alerts of this kind concern a single nameserver or what only it has observed, such as
    /// a failed reload, so that no other nameserver in the fleet can report them.
    pub fn is_server_local(self) -> bool {
        matches!(
            self,
            AlertKind::VantageInDoubt
                | AlertKind::ProbesBehind
                | AlertKind::CheckBlind
                | AlertKind::ReloadRefused
                | AlertKind::RepositoryUnreached
                | AlertKind::SourceUnusable
                | AlertKind::InventoryUnusable
                | AlertKind::EvictionFailed
                | AlertKind::StateUnwritten
                | AlertKind::KeysUnusable
                | AlertKind::NameserverAlone
                | AlertKind::NameserverWithdrawn
                | AlertKind::FleetCertificate
                | AlertKind::ListenerCertificate
                | AlertKind::ListenerClosed
                | AlertKind::AddressMissing
                | AlertKind::RestartRequired
                | AlertKind::QuestionsRefused
                | AlertKind::ClockOff
                | AlertKind::ReloadHeld
                | AlertKind::StateLost
                | AlertKind::ClientsUnlocated
                | AlertKind::UpdatesRejected
                | AlertKind::SegmentsDiffer
                | AlertKind::ReceiverFailing
                | AlertKind::Test
        )
    }

    /// Returns whether alerts of this kind result from the scheduled expiry of an operator's override, such
    /// as a drain. Such alerts do not flap, and each occurrence is a new alert.
    pub(crate) fn is_scheduled(self) -> bool {
        matches!(self, AlertKind::OverrideExpiring | AlertKind::OverrideExpired)
    }
}

/// The labels that distinguish conditions of the same kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertLabel {
    /// The owner name of a service.
    Service,
    /// `ipv4` or `ipv6`.
    Family,
    /// A cluster's key.
    Cluster,
    /// A node's key.
    Node,
    /// An address that is returned in DNS responses.
    Address,
    /// A check's key.
    Check,
    /// A GeoIP database, by its configured name.
    Database,
    /// A third-party file, by its configured name, or a file in the state directory.
    File,
    /// A zone.
    Zone,
    /// The target of an override.
    Target,
    /// What an override sets: `drain`, `down` or `up`.
    Verdict,
    /// A nameserver of the fleet.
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
        match self {
            AlertLabel::Service => "service",
            AlertLabel::Family => "family",
            AlertLabel::Cluster => "cluster",
            AlertLabel::Node => "node",
            AlertLabel::Address => "address",
            AlertLabel::Check => "check",
            AlertLabel::Database => "database",
            AlertLabel::File => "file",
            AlertLabel::Zone => "zone",
            AlertLabel::Target => "target",
            AlertLabel::Verdict => "verdict",
            AlertLabel::Nameserver => "nameserver",
            AlertLabel::Difference => "difference",
            AlertLabel::Secondary => "secondary",
            AlertLabel::Key => "key",
            AlertLabel::Name => "name",
            AlertLabel::Receiver => "receiver",
        }
    }
}

/// Identifies an alert condition. It is stable across reloads and restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertKey {
    /// The kind of problem.
    pub kind: AlertKind,
    /// What is affected. Each label occurs at most once, the most general first.
    pub labels: Vec<(AlertLabel, Arc<str>)>,
}

impl AlertKey {
    /// Returns the text that fleet members hash to identify this alert. It is part of the fleet protocol,
    /// and so are the variant names of the kind and the labels.
    pub fn digest_text(&self) -> String {
        format!("Identity {{ kind: {:?}, labels: {:?} }}", self.kind, self.labels)
    }

    /// Returns the value of a label, if present.
    pub fn label(&self, label: AlertLabel) -> Option<&Arc<str>> {
        self.labels.iter().find(|(other, _)| *other == label).map(|(_, value)| value)
    }
}

/// The cluster that a condition affects, with the sizes used to group and count alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedCluster {
    /// The cluster's key.
    pub cluster: Arc<str>,
    /// The number of nodes in the cluster.
    pub nodes: usize,
    /// The cluster's region, if any.
    pub region: Option<AffectedRegion>,
}

/// The region of an affected cluster, and its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedRegion {
    /// The region's key.
    pub key: Arc<str>,
    /// The number of clusters in the region.
    pub clusters: usize,
    /// The number of nodes in these clusters.
    pub nodes: usize,
}

/// A problem that exists right now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertCondition {
    /// The kind of problem, and what it affects.
    pub identity: AlertKey,
    /// A one-line description for operators.
    pub summary: String,
    /// When the condition started, as Unix time.
    pub since: Duration,
    /// The affected cluster, if there is exactly one.
    pub place: Option<AffectedCluster>,
    /// Whether a more severe condition covers this one, which is then not reported separately. The state file
    /// uses the older name `is_said`.
    #[serde(rename = "is_said")]
    pub is_inhibited: bool,
}

impl AlertCondition {
    /// Creates an alert condition that applies to this server as a whole, and so has no labels such as
    /// cluster or node. `since` is the Unix time at which the problem began.
    pub(super) fn server_wide(kind: AlertKind, summary: String, since: Duration) -> AlertCondition {
        AlertCondition {
            identity: AlertKey { kind, labels: Vec::new() },
            summary,
            since,
            place: None,
            is_inhibited: false,
        }
    }

    /// Returns the region of the cluster that this alert condition concerns, or `None` if there is no such
    /// cluster or it has no region.
    pub(crate) fn region(&self) -> Option<&AffectedRegion> {
        self.place.as_ref()?.region.as_ref()
    }
}

/// The maximum length of a summary, in characters.
const MAX_SUMMARY_CHARS: usize = 300;

/// Truncates `text` and replaces its control characters with spaces, which yields one short line. The text
/// may come from the network.
pub fn sanitize_line(text: &str) -> String {
    let end = text.char_indices().nth(MAX_SUMMARY_CHARS).map_or(text.len(), |(offset, _)| offset);
    let mut line = text[..end].replace(char::is_control, " ");
    if end < text.len() {
        line.push('…');
    }
    line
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
