//! The definition of an expectation, as an operator configures it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::authority::impact::client_weights::SlotSource;
use crate::dns::wire::name::Name;
use crate::health::overrides::NodeSelector;
use crate::steering::rules::{ClientMatch, Policy};
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location::{Country, Prefix};

/// Declares which answer certain clients must get for a service while certain nodes are down.
#[derive(Clone, Debug, PartialEq)]
pub struct Expectation {
    /// The queried name: a service, or an alias of one.
    pub name: Name,
    /// Whether A or AAAA is queried.
    pub family: IpFamily,
    /// Whether queries carry a client subnet, or come from resolvers at the clients' own addresses.
    pub known_by: SlotSource,
    pub clients: ExpectationClients,
    /// The nodes that are down. All others are up, unless the configuration excludes them.
    pub down: Vec<NodeSelector>,
    pub expected: ExpectedAnswer,
    /// The minimum share of the clients that must get that answer: above 0, at most 1.
    pub min_share: f64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ExpectationClients {
    Network(Prefix),
    /// All clients that a rule's `from` would match.
    Matching(ClientMatch),
}

#[derive(Clone, Debug, PartialEq)]
pub enum ExpectedAnswer {
    /// Healthy nodes of these clusters.
    Clusters(Vec<NodeSelector>),
    /// Exactly these addresses: each is returned to some clients, and no other address to any.
    Addresses(BTreeSet<IpAddr>),
}

impl Expectation {
    /// Returns whether the clients are selected by geography or ASN.
    pub fn needs_geolocation(&self) -> bool {
        matches!(&self.clients, ExpectationClients::Matching(matcher) if has_geo_criteria(matcher))
    }

    /// Returns whether a row of `policy`'s RTT table has trouble, and may apply to one of the clients.
    pub fn may_see_trouble(&self, policy: &Policy) -> bool {
        let countries: &[Country] = match &self.clients {
            ExpectationClients::Network(_) => &[],
            ExpectationClients::Matching(matcher) => &matcher.countries,
        };
        let mut troubled = policy.rtt_rows.iter().filter(|row| row.trouble.is_some());
        troubled.any(|row| {
            countries.is_empty() || row.country_filter.is_none_or(|country| countries.contains(&country))
        })
    }
}

pub(super) fn has_geo_criteria(matcher: &ClientMatch) -> bool {
    let ClientMatch { continents, countries, subdivisions, asns, prefixes: _ } = matcher;
    !(continents.is_empty() && countries.is_empty() && subdivisions.is_empty() && asns.is_empty())
}
