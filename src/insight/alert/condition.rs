//! Conditions: each is one thing that is wrong now.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How urgent a condition is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// For information.
    #[default]
    Info,
    /// To be looked at by day: viewers are served, but with less redundancy.
    Warning,
    /// Worth waking somebody: viewers are sent far away, or nowhere.
    Critical,
}

impl Severity {
    /// All severities, with their names in files.
    pub const ALL: [(&str, Severity); 3] =
        [("info", Severity::Info), ("warning", Severity::Warning), ("critical", Severity::Critical)];

    /// The name of the severity in files, messages and metrics.
    pub fn word(self) -> &'static str {
        Severity::ALL[self as usize].0
    }
}

/// The kinds of conditions, in the order in which they are reported. A new kind needs a place in [`Kind::ALL`] and in
/// the functions below, code that finds it, a row in docs/alerts.md, and a section in docs/runbook.md; the same in docs/zh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// No cluster of a service has a node up, in one address family.
    AllDown,
    /// Dynamic names have no address of a family up in any cluster that some of their viewers may use.
    NamesDown,
    /// This server's own network seems to have failed, and verdicts are frozen; or nothing can tell whether its network
    /// or all nodes failed.
    VantageInDoubt,
    /// A cluster has no address of a family up under one check.
    ClusterDown,
    /// A cluster has nodes up, but fewer than `min_nodes`.
    ClusterShort,
    /// Demand exceeds the capacity of the clusters that are up and may serve it.
    CapacityShort,
    /// A cluster is up again, but its clients wait for an operator.
    ClusterHeldBack,
    /// An address of a node is down under the check that services use.
    NodeDown,
    /// An address of a node fails too many of its probes, but stays in the answers, since too few other nodes are up.
    NodePartlyFailing,
    /// Probes or verdicts are late: deaths may be detected too late.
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
    /// A reload was refused, since its files have errors; the last good ones stay in force.
    ReloadRefused,
    /// The newest commit of the repository was refused; the last good one stays in force.
    CommitRefused,
    /// The configuration in force breaks an expectation.
    ExpectationBroken,
    /// The repository cannot be fetched.
    RepositoryUnreached,
    /// A GeoIP database is older than `database_age`.
    DatabaseTooOld,
    /// The newest measurement of an RTT table is older than `measurements_age`.
    MeasurementsTooOld,
    /// A GeoIP database, geofeed or RTT table has become unusable; its last good contents stay in force.
    SourceUnusable,
    /// The state directory cannot be written: a restart would lose changes.
    StateUnwritten,
    /// A parent zone has DS records for a signed zone, but none for its keys: validators refuse every answer.
    ZoneUntrusted,
    /// The keys of a signed zone cannot be used.
    KeysUnusable,
    /// An operator has pinned a commit; the branch is not followed.
    CommitPinned,
    /// This nameserver hears no other of its fleet, cannot join it, or cannot be reached by the others.
    NameserverAlone,
    /// The others of a fleet do not hear one of its nameservers.
    NameserverSilent,
    /// The nameservers of a fleet serve different files, databases or verdicts.
    FleetDiffers,
    /// The certificate of this nameserver in its fleet is not renewed in time.
    FleetCertificate,
    /// The certificate of the encrypted listeners expires within days, or cannot be used.
    ListenerCertificate,
    /// An address of the encrypted listeners could not be opened.
    ListenerClosed,
    /// The cold lane is full: some questions that need a new signature or an explanation get no answer.
    QuestionsRefused,
    /// This machine's clock is far from those of most nodes, or behind the newest file in the state directory.
    ClockOff,
    /// A cluster goes down again and again: its viewers are sent to and fro.
    ClusterFlapping,
    /// A cluster carries far more than its capacity.
    ClusterOverloaded,
    /// Overrides, at least one of them by command, select every node of a service.
    AllOverridden,
    /// New files took much away: a quarter of a zone's services, half of the clusters, or most addresses of a cluster.
    AnswersRemoved,
    /// A reload that takes much away waits for an operator's word.
    ReloadHeld,
    /// A state file was damaged at the start: what it held is lost.
    StateLost,
    /// A secondary has not fetched the newest serial of a zone.
    SecondaryBehind,
    /// A secondary transfers zones over TLS, but not as RFC 9103 demands it.
    SecondaryOldTls,
    /// Most steered queries have no known location, so they all get the same cluster.
    ClientsUnlocated,
    /// The UPDATEs of a key are rejected repeatedly.
    UpdatesRejected,
    /// A wildcard of a dynamic zone does not cover a name, because there are records below that name.
    WildcardMasked,
    /// Nothing is wrong: an operator tests a receiver.
    Test,
}

impl Kind {
    /// All kinds but [`Kind::Test`].
    pub const ALL: [Kind; 46] = [
        Kind::AllDown,
        Kind::NamesDown,
        Kind::VantageInDoubt,
        Kind::ClusterDown,
        Kind::ClusterShort,
        Kind::CapacityShort,
        Kind::ClusterHeldBack,
        Kind::NodeDown,
        Kind::NodePartlyFailing,
        Kind::ProbesBehind,
        Kind::CheckBlind,
        Kind::Ipv6Incomplete,
        Kind::CertificateLastDays,
        Kind::CertificateExpiring,
        Kind::OverrideExpiring,
        Kind::OverrideExpired,
        Kind::ReloadRefused,
        Kind::CommitRefused,
        Kind::ExpectationBroken,
        Kind::RepositoryUnreached,
        Kind::DatabaseTooOld,
        Kind::MeasurementsTooOld,
        Kind::SourceUnusable,
        Kind::StateUnwritten,
        Kind::ZoneUntrusted,
        Kind::KeysUnusable,
        Kind::CommitPinned,
        Kind::NameserverAlone,
        Kind::NameserverSilent,
        Kind::FleetDiffers,
        Kind::FleetCertificate,
        Kind::ListenerCertificate,
        Kind::ListenerClosed,
        Kind::QuestionsRefused,
        Kind::ClockOff,
        Kind::ClusterFlapping,
        Kind::ClusterOverloaded,
        Kind::AllOverridden,
        Kind::AnswersRemoved,
        Kind::ReloadHeld,
        Kind::StateLost,
        Kind::SecondaryBehind,
        Kind::SecondaryOldTls,
        Kind::ClientsUnlocated,
        Kind::UpdatesRejected,
        Kind::WildcardMasked,
    ];

    /// The name of the kind in messages, metrics and Alertmanager's `alertname`. It never changes.
    pub fn name(self) -> &'static str {
        match self {
            Kind::AllDown => "AllDown",
            Kind::NamesDown => "NamesDown",
            Kind::VantageInDoubt => "VantageInDoubt",
            Kind::ClusterDown => "ClusterDown",
            Kind::ClusterShort => "ClusterShort",
            Kind::CapacityShort => "CapacityShort",
            Kind::ClusterHeldBack => "ClusterHeldBack",
            Kind::NodeDown => "NodeDown",
            Kind::NodePartlyFailing => "NodePartlyFailing",
            Kind::ProbesBehind => "ProbesBehind",
            Kind::CheckBlind => "CheckBlind",
            Kind::Ipv6Incomplete => "Ipv6Incomplete",
            Kind::CertificateLastDays => "CertificateLastDays",
            Kind::CertificateExpiring => "CertificateExpiring",
            Kind::OverrideExpiring => "OverrideExpiring",
            Kind::OverrideExpired => "OverrideExpired",
            Kind::ReloadRefused => "ReloadRefused",
            Kind::CommitRefused => "CommitRefused",
            Kind::ExpectationBroken => "ExpectationBroken",
            Kind::RepositoryUnreached => "RepositoryUnreached",
            Kind::DatabaseTooOld => "DatabaseTooOld",
            Kind::MeasurementsTooOld => "MeasurementsTooOld",
            Kind::SourceUnusable => "SourceUnusable",
            Kind::StateUnwritten => "StateUnwritten",
            Kind::ZoneUntrusted => "ZoneUntrusted",
            Kind::KeysUnusable => "KeysUnusable",
            Kind::CommitPinned => "CommitPinned",
            Kind::NameserverAlone => "NameserverAlone",
            Kind::NameserverSilent => "NameserverSilent",
            Kind::FleetDiffers => "FleetDiffers",
            Kind::FleetCertificate => "FleetCertificate",
            Kind::ListenerCertificate => "ListenerCertificate",
            Kind::ListenerClosed => "ListenerClosed",
            Kind::QuestionsRefused => "QuestionsRefused",
            Kind::ClockOff => "ClockOff",
            Kind::ClusterFlapping => "ClusterFlapping",
            Kind::ClusterOverloaded => "ClusterOverloaded",
            Kind::AllOverridden => "AllOverridden",
            Kind::AnswersRemoved => "AnswersRemoved",
            Kind::ReloadHeld => "ReloadHeld",
            Kind::StateLost => "StateLost",
            Kind::SecondaryBehind => "SecondaryBehind",
            Kind::SecondaryOldTls => "SecondaryOldTls",
            Kind::ClientsUnlocated => "ClientsUnlocated",
            Kind::UpdatesRejected => "UpdatesRejected",
            Kind::WildcardMasked => "WildcardMasked",
            Kind::Test => "Test",
        }
    }

    /// The severity.
    pub fn severity(self) -> Severity {
        match self {
            Kind::AllDown
            | Kind::NamesDown
            | Kind::VantageInDoubt
            | Kind::ClusterDown
            | Kind::ClusterShort
            | Kind::CapacityShort
            | Kind::CertificateLastDays
            | Kind::ZoneUntrusted
            | Kind::AnswersRemoved => Severity::Critical,
            Kind::ClusterHeldBack
            | Kind::NodeDown
            | Kind::NodePartlyFailing
            | Kind::ProbesBehind
            | Kind::CheckBlind
            | Kind::CertificateExpiring
            | Kind::ReloadRefused
            | Kind::CommitRefused
            | Kind::ExpectationBroken
            | Kind::RepositoryUnreached
            | Kind::DatabaseTooOld
            | Kind::MeasurementsTooOld
            | Kind::SourceUnusable
            | Kind::StateUnwritten
            | Kind::KeysUnusable
            | Kind::NameserverAlone
            | Kind::NameserverSilent
            | Kind::FleetDiffers
            | Kind::FleetCertificate
            | Kind::ListenerCertificate
            | Kind::ListenerClosed
            | Kind::QuestionsRefused
            | Kind::ClockOff
            | Kind::ClusterFlapping
            | Kind::ClusterOverloaded
            | Kind::AllOverridden
            | Kind::ReloadHeld
            | Kind::StateLost
            | Kind::ClientsUnlocated
            | Kind::UpdatesRejected
            | Kind::WildcardMasked
            | Kind::SecondaryBehind => Severity::Warning,
            Kind::OverrideExpiring
            | Kind::OverrideExpired
            | Kind::Ipv6Incomplete
            | Kind::CommitPinned
            | Kind::SecondaryOldTls
            | Kind::Test => Severity::Info,
        }
    }

    /// Whether alerts of this kind skip `hold`. With all clusters of a service down, or its name gone, viewers get dead
    /// addresses or none; and the end of an override cannot be a blip.
    pub fn is_urgent(self) -> bool {
        matches!(self, Kind::AllDown | Kind::AnswersRemoved) || self.is_moment()
    }

    /// Whether conditions of this kind are about one nameserver, so that no other of its fleet can report them.
    pub fn is_of_one_server(self) -> bool {
        matches!(
            self,
            Kind::VantageInDoubt
                | Kind::ProbesBehind
                | Kind::CheckBlind
                | Kind::ReloadRefused
                | Kind::RepositoryUnreached
                | Kind::SourceUnusable
                | Kind::StateUnwritten
                | Kind::KeysUnusable
                | Kind::NameserverAlone
                | Kind::FleetCertificate
                | Kind::ListenerCertificate
                | Kind::ListenerClosed
                | Kind::QuestionsRefused
                | Kind::ClockOff
                | Kind::ReloadHeld
                | Kind::StateLost
                | Kind::ClientsUnlocated
                | Kind::UpdatesRejected
                | Kind::Test
        )
    }

    /// Whether conditions of this kind follow from the end of an override, which is set beforehand: then they do not
    /// flap, and a new occurrence is a new alert.
    pub fn is_moment(self) -> bool {
        matches!(self, Kind::OverrideExpiring | Kind::OverrideExpired)
    }
}

/// The labels that distinguish conditions of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Label {
    /// The owner name of a service.
    Service,
    /// `ipv4` or `ipv6`.
    Family,
    /// A cluster's key.
    Cluster,
    /// A node's key.
    Node,
    /// An address in the answers.
    Address,
    /// A check's key.
    Check,
    /// A GeoIP database, by its name in the files.
    Database,
    /// A third party's file, by its name in the files, or a file of the state directory.
    File,
    /// A zone.
    Zone,
    /// The target of an override.
    Target,
    /// What an override sets: `drain`, `down` or `up`.
    Verdict,
    /// A nameserver of the fleet.
    Nameserver,
    /// In what nameservers differ: `files`, `databases` or `verdicts`.
    Difference,
    /// The address of a secondary.
    Secondary,
    /// The name of a TSIG key.
    Key,
    /// A name in a dynamic zone.
    Name,
}

impl Label {
    /// The name of the label in messages and Alertmanager.
    pub fn word(self) -> &'static str {
        match self {
            Label::Service => "service",
            Label::Family => "family",
            Label::Cluster => "cluster",
            Label::Node => "node",
            Label::Address => "address",
            Label::Check => "check",
            Label::Database => "database",
            Label::File => "file",
            Label::Zone => "zone",
            Label::Target => "target",
            Label::Verdict => "verdict",
            Label::Nameserver => "nameserver",
            Label::Difference => "difference",
            Label::Secondary => "secondary",
            Label::Key => "key",
            Label::Name => "name",
        }
    }
}

/// The identity of a condition, stable over reloads and restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Identity {
    /// What is wrong.
    pub kind: Kind,
    /// What is affected: each label at most once, the most general first.
    pub labels: Vec<(Label, Arc<str>)>,
}

impl Identity {
    /// The value of a label.
    pub fn label(&self, label: Label) -> Option<&Arc<str>> {
        self.labels.iter().find(|(other, _)| *other == label).map(|(_, value)| value)
    }
}

/// The cluster of a condition, with the sizes by which alerts are grouped and counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The cluster.
    pub cluster: Arc<str>,
    /// The cluster's number of nodes.
    pub nodes: usize,
    /// The cluster's region, if any.
    pub region: Option<Region>,
}

/// A region and its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// The region's key.
    pub key: Arc<str>,
    /// The region's number of clusters.
    pub clusters: usize,
    /// The number of nodes in these clusters.
    pub nodes: usize,
}

/// One thing that is wrong now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Condition {
    /// What is wrong, and what is affected.
    pub identity: Identity,
    /// One line for operators.
    pub summary: String,
    /// When the condition began, since 1970.
    pub since: Duration,
    /// The affected cluster, if it is only one.
    pub place: Option<Place>,
    /// Whether a graver condition covers this one, which is then not reported by itself. The state file calls this
    /// `is_said`, its older name.
    #[serde(rename = "is_said")]
    pub is_inhibited: bool,
}

impl Condition {
    /// A condition without labels, since it is about this server as a whole.
    pub(super) fn of_server(kind: Kind, summary: String, since: Duration) -> Condition {
        Condition {
            identity: Identity { kind, labels: Vec::new() },
            summary,
            since,
            place: None,
            is_inhibited: false,
        }
    }

    /// The region, if any.
    pub fn region(&self) -> Option<&Region> {
        self.place.as_ref()?.region.as_ref()
    }
}

/// The longest summary, in characters.
const SUMMARY_CHARS_MAX: usize = 300;

/// Makes a text one line of limited length without control characters: it may come from the network.
pub fn one_line(text: &str) -> String {
    let mut line: String = text.chars().take(SUMMARY_CHARS_MAX).collect();
    if line.len() < text.len() {
        line.push('…');
    }
    line.chars().map(|character| if character.is_control() { ' ' } else { character }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn graver_is_more() {
        assert!(Severity::Critical > Severity::Warning && Severity::Warning > Severity::Info);
        for (word, severity) in Severity::ALL {
            assert_eq!(severity.word(), word);
        }
    }

    #[test]
    fn text_from_the_network_becomes_one_short_line() {
        assert_eq!(one_line("a\r\nBcc: b"), "a  Bcc: b");
        assert_eq!(one_line(&"é".repeat(1000)).chars().count(), 301);
    }
}
