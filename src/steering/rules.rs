//! Policies: which clusters serve which clients, in which order.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::shares::{Share, ShareId};
use crate::places::cluster::ClusterId;
use crate::places::geo::location::{Continent, Country, GeoLocation, GeoPoint, Prefix, Subdivision};

/// An index into the Plan's policies. Each load assigns new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PolicyId(pub u16);

/// Which clusters serve which clients, in which order.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// The policy's key: `service <owner>` for an inline policy, and `<key> for <owner>` for a service that uses part
    /// of a policy.
    pub key: Arc<str>,
    /// The clusters that the policy may choose, without duplicates, in file order.
    pub clusters: Vec<ClusterId>,
    /// The policy's rules; the first one that matches a client applies.
    pub rules: Vec<Rule>,
    /// How the policy and its rules divide clients among clusters.
    pub shares: Vec<Share>,
    /// The share of clients to whom no rule with a share applies.
    pub share: Option<ShareId>,
    /// How widely clients of one tile are spread over the slots.
    pub spread: Spread,
    /// Whether EDNS Client Subnet is used. Otherwise the resolver's address decides, and the scope is 0.
    pub ecs: bool,
    /// Measured round-trip times.
    pub rtt: Vec<Rtt>,
    /// The date of the table; `None`: it has none.
    pub measured: Option<Arc<TableDate>>,
    /// By how much another cluster must beat the nearest one in the RTT table before measured times replace estimates; default
    /// 20 ms.
    pub rtt_margin: Duration,
    /// How a degraded path to a cluster affects its rank; `None`, the default: not at all.
    pub quality: Option<QualityWeight>,
    /// Where the vantages of a fleet are, by region: each client belongs to the nearest. Empty: clients are not divided.
    pub vantages: Arc<[GeoPoint]>,
}

/// How a degraded path to a cluster affects its rank.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct QualityWeight {
    /// The penalty in ms for each ms above the usual latency; above 0, at most 10; default 1.
    pub weight: f32,
    /// The rise in ms that is ignored; 0..=1000, default 10. Turn it up where lists change although viewers notice nothing.
    pub tolerate_ms: f32,
}

/// The widest network whose clients share a slot: in a wider tile, slot and scope go by a network of this length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Spread {
    /// 1..=24, default 16.
    pub ipv4: u8,
    /// 1..=56, default 40.
    pub ipv6: u8,
}

impl Default for Spread {
    fn default() -> Spread {
        Spread { ipv4: 16, ipv6: 40 }
    }
}

/// A rule of a policy: the clients to which it applies, and the clusters that they get.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// The clients to which the rule applies.
    pub from: From,
    /// The clusters that the rule names.
    pub order: Order,
    /// Groups within the order whose clusters are sorted by distance to the client: `only = [["fra", "ams"], "iad"]` has `0..2`.
    pub nearest: Vec<Range<usize>>,
    /// How the rule divides its clients; `None`: as the policy does.
    pub share: Option<ShareId>,
}

impl Policy {
    /// The share of the clients to whom a rule applies, or none.
    pub fn share_of(&self, rule: Option<usize>) -> Option<ShareId> {
        rule.and_then(|rule| self.rules[rule].share).or(self.share)
    }
}

/// The clients to which a rule applies: every key that is not empty must match, by any of its values. All keys empty: every client.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub struct From {
    /// The client's continent is one of these.
    pub continents: Vec<Continent>,
    /// The client's country is one of these.
    pub countries: Vec<Country>,
    /// The client's subdivision is one of these.
    pub subdivisions: Vec<Subdivision>,
    /// The client's autonomous system is one of these.
    pub asns: Vec<u32>,
    /// The client's address is in one of these (`prefix` and `prefix_file` together).
    pub prefixes: Vec<Prefix>,
}

impl From {
    /// Whether all keys but the prefixes match; prefixes are checked through the [`Mark`](super::marks::Mark).
    pub fn matches_place(&self, place: &GeoLocation) -> bool {
        self.matches_country(place) && self.matches_subdivision(place) && any(&self.asns, place.asn)
    }

    /// Whether continents and countries match.
    pub(super) fn matches_country(&self, place: &GeoLocation) -> bool {
        self.matches_continent(place) && any(&self.countries, place.country)
    }

    /// Whether the continents match.
    pub(super) fn matches_continent(&self, place: &GeoLocation) -> bool {
        any(&self.continents, place.continent)
    }

    /// Whether the subdivisions match.
    pub(super) fn matches_subdivision(&self, place: &GeoLocation) -> bool {
        any(&self.subdivisions, place.subdivision)
    }
}

/// Whether a client's value is among these; an empty list matches any value.
fn any<T: PartialEq>(values: &[T], known: Option<T>) -> bool {
    values.is_empty() || known.is_some_and(|known| values.contains(&known))
}

/// How a rule changes the order of clusters.
#[derive(Clone, Debug, PartialEq)]
pub enum Order {
    /// The named clusters first, in this order; then the others of the policy by distance.
    Prefer(Vec<ClusterId>),
    /// Only the named clusters, in this order.
    Only(Vec<ClusterId>),
}

/// When the newest time of a table of round-trip times was measured.
#[derive(Clone, Debug, PartialEq)]
pub struct TableDate {
    /// The name of the file.
    pub file: Arc<str>,
    /// When the newest time was measured, since 1970.
    pub until: Duration,
}

impl TableDate {
    /// How long before `now`, a time since 1970, the newest time was measured: in hours, or days.
    pub fn age(&self, now: Duration) -> String {
        match now.saturating_sub(self.until).as_secs() / 3600 {
            1 => "1 hour".into(),
            hours if hours < 48 => format!("{hours} hours"),
            hours => format!("{} days", hours / 24),
        }
    }
}

/// One row of a table of measured round-trip times.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rtt {
    /// The origin of the measurement.
    pub from: RttFrom,
    /// The measured cluster.
    pub to: ClusterId,
    /// Milliseconds, finite and not negative.
    pub ms: f64,
    /// How many networks' measurements are behind the row; 0: the table does not say.
    pub networks: u32,
    /// The country at whose border a point ends; `None`: the point applies to all clients around it.
    pub only_in: Option<Country>,
}

impl Rtt {
    /// A row of a table without further columns.
    pub fn new(from: RttFrom, to: ClusterId, ms: f64) -> Rtt {
        Rtt { from, to, ms, networks: 0, only_in: None }
    }
}

/// The origin of a measured round-trip time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RttFrom {
    /// A network.
    Prefix(Prefix),
    /// A carrier near a point: applies to places of this autonomous system within 400 km; the nearest point counts.
    Carrier(u32, GeoPoint),
    /// An autonomous system, worldwide.
    Asn(u32),
    /// A subdivision.
    Subdivision(Subdivision),
    /// A country.
    Country(Country),
    /// A point: applies to places within 400 km; the nearest point counts.
    Point(GeoPoint),
}

impl fmt::Display for RttFrom {
    /// As in a table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = |point: &GeoPoint| format!("{};{}", point.lat(), point.lon());
        match self {
            RttFrom::Prefix(prefix) => write!(f, "{prefix}"),
            RttFrom::Carrier(asn, point) => write!(f, "AS{asn};{}", at(point)),
            RttFrom::Asn(asn) => write!(f, "AS{asn}"),
            RttFrom::Subdivision(subdivision) => write!(f, "{subdivision}"),
            RttFrom::Country(country) => write!(f, "{country}"),
            RttFrom::Point(point) => f.write_str(&at(point)),
        }
    }
}
