//! The results of events.

use std::sync::Arc;
use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::dns::zone::version::ZoneVersion;
use crate::health::overrides::OverrideEvent;
use crate::health::scheduler::{IsolationEvent, VerdictChange};
use crate::health::target::ProbeSpec;
use crate::health::verdict::FailureTimeline;
use crate::places::cluster::IpFamily;

/// The results of events, for alerts, logs, the page and the state directory.
#[derive(Debug, Default)]
pub struct News {
    /// Changed verdicts, in order.
    pub turned: Vec<VerdictChange>,
    /// Groups of services that lost their last node, or regained one.
    pub all_down: Vec<AllDownNews>,
    /// Changes of overrides.
    pub overrides: Vec<OverrideEvent>,
    /// Clusters that are up again while their clients must wait for an operator, and those to which clients return.
    pub failbacks: Vec<FailbackNews>,
    /// Whether [`FailbackTracker::to_stored`](crate::health::failback::FailbackTracker::to_stored) has
    /// changed.
    pub remembers: bool,
    /// Begins and ends of the server's distrust of its own network.
    pub doubts: Vec<IsolationEvent>,
    /// Nodes that died while the server distrusted its network, and that leave the answers only now.
    pub buried: Vec<(Arc<ProbeSpec>, FailureTimeline)>,
    /// Whether a new Plan came into force.
    pub loaded: bool,
    /// Whether other targets are to be probed from now on, since nameservers of the region came or went, or clusters wrote addresses.
    pub shared: bool,

    /// New editions for secondaries.
    pub edited: Vec<Arc<ZoneVersion>>,
    /// Certificates that expire soon, and those that were renewed after that; each is reported once.
    pub certificates: Vec<CertificateNews>,
}

/// A certificate that expires soon
/// ([`CheckTlsConfig::expires_within`](crate::health::check::CheckTlsConfig::expires_within)), or that was
/// renewed after that.
#[derive(Clone, Debug, PartialEq)]
pub struct CertificateNews {
    /// The target that presented the certificate.
    pub aim: Arc<ProbeSpec>,
    /// The certificate's remaining time; zero once it has expired.
    pub left: Duration,
    /// Whether the certificate was renewed; else it expires soon.
    pub renewed: bool,
}

/// A cluster with manual failback that is up again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailbackNews {
    /// The cluster's key.
    pub cluster: Arc<str>,
    /// Whether the cluster's clients wait for an operator; else they return.
    pub is_held_back: bool,
}

/// A group of services that became all down, or recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllDownNews {
    /// The first service of the group.
    pub service: Name,
    /// How many other services the group has.
    pub others: usize,
    /// The family of the answers.
    pub family: IpFamily,
    /// Whether all is down now; else the group recovered.
    pub down: bool,
}
