//! A draft: the form into which every source is read first. It has zones and their services, still with the source's own names.
//!
//! Then [`settle`](super::settle) chooses names, places and checks, by one code for all sources.

use std::net::IpAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::choice::Choice;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;
use crate::files::issue::{At, Issue, Source};
use crate::health::check::HealthCheck;
use crate::places::cluster::IpFamily;
use crate::places::geo::location::GeoPoint;
use crate::steering::rules::ClientMatch;

/// All that is read from a source.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) zones: Vec<Zone>,
    /// The source's GeoIP databases, and whether each is on this machine.
    pub(super) databases: Vec<(PathBuf, bool)>,
}

/// A zone as it will be served.
pub(super) struct Zone {
    pub(super) origin: Name,
    /// Where the source defines the zone.
    pub(super) at: At,
    /// The records that are the same for all clients.
    pub(super) records: Vec<Record>,
    /// The source's own master file, if its text can be kept.
    pub(super) own: Option<Own>,
    pub(super) services: Vec<Service>,
}

/// A master file of the source, some of whose lines become comments.
pub(super) struct Own {
    pub(super) source: Arc<Source>,
    /// Where each record of the zone stands.
    pub(super) at: Vec<At>,
    /// The lines that become comments, as ranges of octets, and why.
    pub(super) others: Vec<(Range<usize>, Fate)>,
    /// The TTL of records without one, before any `$TTL`.
    pub(super) default_ttl_s: Option<u32>,
}

/// Why a line of a master file becomes a comment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// A service answers in place of the record.
    Steered,
    /// The record could not be carried over: a remark says why.
    LeftOut,
}

/// A name whose addresses depend on the client.
#[derive(Clone, Debug)]
pub(super) struct Service {
    pub(super) owner: Name,
    /// Where the source defines the service.
    pub(super) at: At,
    /// The wanted key of the service's policy.
    pub(super) policy: String,
    pub(super) ttl_s: u32,
    pub(super) ecs: bool,
    /// The sites whose addresses answer.
    pub(super) sites: Vec<Site>,
    /// The first rule that matches a client decides; a client that matches none gets no answer from the source. Without any rules, every
    /// client gets the nearest site.
    pub(super) rules: Vec<Rule>,
}

/// Addresses that are answered together.
#[derive(Clone, Debug, Default)]
pub(super) struct Site {
    /// The source's name for the site; empty if it has none.
    pub(super) name: String,
    /// The location of the site, if the source says so.
    pub(super) place: Option<GeoPoint>,
    pub(super) nodes: Vec<Node>,
    /// The checks of the site, all of which must succeed; empty: the source probes nothing.
    pub(super) probes: Vec<Probe>,
    /// How many nodes must be up for the site to be up; 0 means 1.
    pub(super) min_nodes: usize,
    /// How many of the site's addresses an answer has; 0: all.
    pub(super) answers: usize,
}

/// One machine, or several addresses that share one weight.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
    /// A node of weight 0 gets no clients, unless all nodes of its site have 0.
    pub(super) weight: u32,
    /// The override (`up`, `down` or `drain`), and the reason.
    pub(super) held: Option<(&'static str, String)>,
    /// The name that stands for the node's addresses. [`names`](super::names) replaces those that have addresses in the
    /// imported zones; to any other, such as a CDN's, clients are led by a CNAME.
    pub(super) target: Option<Target>,
}

/// A name in place of addresses.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) name: Name,
    pub(super) at: At,
    /// The probes of this name; `None`: those of its site.
    pub(super) probes: Option<Vec<Probe>>,
}

/// Some clients, and the only sites that they get.
#[derive(Clone, Debug, Default)]
pub(super) struct Rule {
    pub(super) from: ClientMatch,
    /// Indexes of the service's sites, in groups: the first group with a site that is up answers, with its nearest one.
    pub(super) sites: Vec<Vec<usize>>,
    /// The sites among which the rule's clients are divided, whichever is nearest, each with its tenths of a percent;
    /// empty: clients are not divided.
    pub(super) shares: Vec<(usize, u16)>,
}

/// A check of the source.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) check: HealthCheck,
    pub(super) at: At,
    /// The longest time for which the source does not notice a silent death.
    pub(super) unseen: Duration,
}

impl Zone {
    /// Keeps the services that `keep` accepts. The lines of the others are marked as left out.
    pub(super) fn retain_services(&mut self, mut keep: impl FnMut(&mut Service) -> bool) {
        self.services.retain_mut(|service| {
            let is_kept = keep(service);
            if !is_kept {
                let others = self.own.iter_mut().flat_map(|own| &mut own.others);
                let own = others.filter(|(lines, _)| lines.contains(&service.at.span.start));
                own.for_each(|(_, fate)| *fate = Fate::LeftOut);
            }
            is_kept
        });
    }
}

impl Site {
    /// How many addresses of `family` the site's nodes have.
    pub(super) fn count(&self, family: IpFamily) -> usize {
        self.nodes.iter().map(|node| node.count(family)).sum()
    }

    /// Whether a node has an address of `family`.
    pub(super) fn has(&self, family: IpFamily) -> bool {
        self.count(family) > 0
    }

    /// The first name to which the site leads clients.
    pub(super) fn target(&self) -> Option<&Name> {
        self.nodes.iter().find_map(Node::target)
    }
}

impl Node {
    pub(super) fn new(name: impl Into<String>, address: IpAddr) -> Node {
        Node { name: name.into(), addresses: vec![address], weight: 1, held: None, target: None }
    }

    /// How many addresses of `family` the node has.
    pub(super) fn count(&self, family: IpFamily) -> usize {
        self.addresses.iter().filter(|address| IpFamily::from_address(**address) == family).count()
    }

    /// A node whose addresses are those of the name `target`, written `at`.
    pub(super) fn of_name(name: impl Into<String>, target: Name, at: At) -> Node {
        let target = Some(Target { name: target, at, probes: None });
        Node { name: name.into(), addresses: Vec::new(), weight: 1, held: None, target }
    }

    /// The name that stands for the node's addresses.
    pub(super) fn target(&self) -> Option<&Name> {
        self.target.as_ref().map(|target| &target.name)
    }
}

impl Rule {
    /// A rule for these sites one after the other: the first that is up answers.
    pub(super) fn ordered(from: ClientMatch, sites: impl IntoIterator<Item = usize>) -> Rule {
        Rule { from, sites: sites.into_iter().map(|site| vec![site]).collect(), ..Rule::default() }
    }

    /// A rule by which the nearest of these sites answers.
    pub(super) fn nearest(from: ClientMatch, sites: impl IntoIterator<Item = usize>) -> Rule {
        Rule { from, sites: vec![sites.into_iter().collect()], ..Rule::default() }
    }

    /// All sites of the rule.
    pub(super) fn all(&self) -> impl Iterator<Item = usize> {
        self.sites.iter().flatten().copied()
    }

    /// Adds a site that answers when all others are down, unless the rule has it.
    pub(super) fn then(&mut self, site: usize) {
        if self.all().all(|own| own != site) {
            self.sites.push(vec![site]);
        }
    }
}

/// Joins nodes that share one weight into one node. Those of weight 0 are left out, unless all have 0.
pub(super) fn together(name: &str, nodes: Vec<Node>, weight: u32) -> Node {
    let are_idle = nodes.iter().all(|node| node.weight == 0);
    let nodes = nodes.into_iter().filter(|node| are_idle || node.weight > 0);
    let addresses = nodes.flat_map(|node| node.addresses).collect();
    Node { name: name.into(), addresses, weight, held: None, target: None }
}

/// Adds a node, unless a known one takes it in: one with the same addresses adds its weight; one with the same name and weight, but only
/// the other family, adds its addresses.
pub(super) fn add(nodes: &mut Vec<Node>, node: Node) {
    if node.target.is_some() {
        return nodes.push(node);
    }
    if let Some(same) = nodes.iter_mut().find(|other| other.addresses == node.addresses) {
        same.weight = same.weight.saturating_add(node.weight);
        return;
    }
    let family = node.addresses.first().map(|address| address.is_ipv4());
    let twin = nodes.iter_mut().find(|other| {
        other.name == node.name
            && other.weight == node.weight
            && other.held == node.held
            && other.addresses.iter().all(|address| Some(address.is_ipv4()) != family)
    });
    match twin {
        Some(twin) => twin.addresses.extend(node.addresses),
        None => nodes.push(node),
    }
}

/// Adds a service, or joins it with the service of the same name that answers for the other family.
pub(super) fn join(services: &mut Vec<Service>, service: Service, remarks: &mut Vec<Issue>) {
    let Some(other) = services.iter_mut().find(|other| other.owner == service.owner) else {
        return services.push(service);
    };
    let at = service.at.clone();
    if !other.join(service) {
        let what = format!("the A and the AAAA of `{}` have too many different rules", other.owner);
        remarks.push(
            Issue::warning(at, what)
                .remedy("only the first of them is carried over: write the other by hand"),
        );
    }
}

impl Service {
    /// A service without sites yet, whose policy is called after the first label of its name.
    pub(super) fn new(owner: Name, ttl_s: u32, at: &At) -> Service {
        let policy = owner.to_string().split('.').next().unwrap_or_default().into();
        Service { owner, at: at.clone(), policy, ttl_s, ecs: true, sites: Vec::new(), rules: Vec::new() }
    }

    /// Adds the sites of `other`, which answers for the same name and the other family. `false`: both together have too many rules, and
    /// `other` is dropped.
    fn join(&mut self, other: Service) -> bool {
        self.ttl_s = self.ttl_s.min(other.ttl_s);
        let is_alike = self.rules.len() == other.rules.len()
            && self.rules.iter().zip(&other.rules).all(|(own, other)| own.from == other.from);
        if !is_alike {
            return self.cross(&other);
        }
        self.join_alike(other);
        true
    }

    /// Joins a service whose rules are for other clients. `false`: both together have too many rules.
    fn cross(&mut self, other: &Service) -> bool {
        let Some(Choice { sites, rules }) = self.choice().beside(other.choice()) else { return false };
        (self.sites, self.rules) = (sites, rules);
        true
    }

    /// The service's sites and rules. Where it has no rules, one says the same: every client gets the nearest site.
    fn choice(&self) -> Choice {
        let rules = match self.rules.is_empty() {
            true => vec![Rule::nearest(ClientMatch::default(), 0..self.sites.len())],
            false => self.rules.clone(),
        };
        Choice { sites: self.sites.clone(), rules }
    }

    /// Joins a service whose rules are for the same clients: sites with the same name become one.
    fn join_alike(&mut self, other: Service) {
        let mut places = Vec::new();
        let count = |site: &Site| site.nodes.iter().filter(|node| node.target.is_none()).count();
        for site in other.sites {
            let is_same = |own: &Site| {
                let is_alike = !own.name.is_empty() || count(own) == count(&site);
                own.name == site.name && own.place == site.place && is_alike
            };
            // Each own site is joined with one other at most: a second one like it is a new site.
            let own = (0..self.sites.len()).find(|at| !places.contains(at) && is_same(&self.sites[*at]));
            places.push(own.unwrap_or(self.sites.len()));
            match own {
                Some(own) => {
                    let own = &mut self.sites[own].nodes;
                    for node in site.nodes {
                        // Both families lead to the same name.
                        let is_known =
                            node.target.is_some() && own.iter().any(|own| own.target() == node.target());
                        if !is_known {
                            add(own, node);
                        }
                    }
                }
                None => self.sites.push(site),
            }
        }
        for (own, other) in self.rules.iter_mut().zip(other.rules) {
            let mut known: Vec<usize> = own.all().collect();
            own.sites.resize(own.sites.len().max(other.sites.len()), Vec::new());
            for (own, other) in own.sites.iter_mut().zip(other.sites) {
                for place in other.into_iter().map(|site| places[site]) {
                    if !known.contains(&place) {
                        known.push(place);
                        own.push(place);
                    }
                }
            }
        }
    }
}
