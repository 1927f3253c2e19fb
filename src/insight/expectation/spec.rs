//! An expectation, as an operator writes it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::dns::wire::name::Name;
use crate::health::overrides::NodeSelector;
use crate::places::cluster::IpFamily;
use crate::places::geo::location::Prefix;
use crate::serving::impact::client_weights::SlotSource;
use crate::steering::rules::ClientMatch;

/// Which clients must get what of a service, while some nodes are down.
#[derive(Clone, Debug, PartialEq)]
pub struct Expectation {
    /// The queried name: a service, or an alias of one.
    pub name: Name,
    /// Whether A or AAAA is queried.
    pub family: IpFamily,
    /// Whether queries have a client subnet, or the clients' own addresses as resolvers.
    pub known_by: SlotSource,
    /// The clients.
    pub clients: Clients,
    /// The nodes that are down. All others are up, except where the files exclude them.
    pub down: Vec<NodeSelector>,
    /// What the clients must get.
    pub gets: Gets,
    /// The least share of the clients that must get it: above 0, at most 1.
    pub share: f64,
}

/// The clients of an expectation.
#[derive(Clone, Debug, PartialEq)]
pub enum Clients {
    /// A single network.
    Network(Prefix),
    /// All clients that a rule's `from` would match.
    From(ClientMatch),
}

/// What clients must get.
#[derive(Clone, Debug, PartialEq)]
pub enum Gets {
    /// Living nodes of these clusters.
    Clusters(Vec<NodeSelector>),
    /// Exactly these addresses: each of them goes to some clients, and no other to any.
    Addresses(BTreeSet<IpAddr>),
}

impl Expectation {
    /// Whether judging it requires the places of addresses.
    pub fn is_of_places(&self) -> bool {
        matches!(&self.clients, Clients::From(from) if is_of_places(from))
    }
}

/// Whether a `from` has keys other than prefixes.
pub(super) fn is_of_places(from: &ClientMatch) -> bool {
    let ClientMatch { continents, countries, subdivisions, asns, prefixes: _ } = from;
    !(continents.is_empty() && countries.is_empty() && subdivisions.is_empty() && asns.is_empty())
}
