//! Records of one name as a service: what each answers, and for whom.

use std::net::IpAddr;

use super::order::{fall_back, location, proximity};
use super::{ALIASES_MAX, FOLLOWED_MAX, Lists, is_routed, routing, target};
use crate::dns::wire::name::Name;
use crate::files::import::choice::Choice;
use crate::files::import::draft::{Node, Service, Site, Target, add, join, together};
use crate::files::import::tree::Value;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::places::geo::cities;
use crate::places::geo::location::Prefix;
use crate::steering::rules::ClientMatch;

/// The most addresses in a multivalue answer.
const VALUES_MAX: usize = 8;
/// The TTL where no record lists one: aliases have none of their own.
pub(super) const ALIAS_TTL_S: u32 = 60;
/// The types of records that can be steered; a CNAME only if it depends on the client.
const KINDS: [&str; 3] = ["A", "AAAA", "CNAME"];

impl Lists<'_> {
    /// The service for a name. `None`: no addresses are left; remarks say why.
    pub(super) fn service(&self, owner: &Name, remarks: &mut Vec<Issue>) -> Option<Service> {
        let mut services = Vec::new();
        for kind in KINDS {
            let records = self.of(owner, kind);
            let Some(first) = records.first() else { continue };
            self.ttl_s.set(None);
            let Choice { sites, rules } = self.choice(owner, &records, 0, remarks);
            if sites.iter().all(|site| site.nodes.is_empty()) {
                continue;
            }
            let service = Service {
                owner: owner.clone(),
                at: first.at.clone(),
                policy: owner.to_string().split('.').next().unwrap_or_default().into(),
                ttl_s: self.ttl_s.get().unwrap_or(ALIAS_TTL_S),
                ecs: true,
                sites,
                rules,
            };
            join(&mut services, service, remarks);
        }
        services.pop()
    }

    /// The choice that the records of one name and type make together. All of them have the same routing policy. `depth`: how many aliases
    /// led here.
    fn choice(&self, owner: &Name, records: &[&Value], depth: usize, remarks: &mut Vec<Issue>) -> Choice {
        let routing = records.first().and_then(|record| routing(record));
        let mut choice = Choice::default();
        match routing {
            Some("Region" | "GeoProximityLocation") => return self.nearest(owner, records, depth, remarks),
            Some("Weight" | "MultiValueAnswer") => return self.drawn(owner, records, depth, remarks),
            Some("Failover") => {
                let mut records = records.to_vec();
                records.sort_by_key(|record| record.text_of("Failover") != Some("PRIMARY"));
                for record in records {
                    let mut next = self.answered(owner, record, depth, remarks);
                    let word = record.text_of("Failover").unwrap_or_default().to_ascii_lowercase();
                    let id = record.text_of("SetIdentifier").unwrap_or_default();
                    for site in next.sites.iter_mut().filter(|site| site.name.is_empty()) {
                        site.name = if site.target().is_some() { id.into() } else { word.clone() };
                    }
                    choice.then(next);
                }
            }
            Some(_) => {
                for record in records {
                    let from = match record.get("CidrRoutingConfig") {
                        Some(network) => self.network(network, remarks),
                        None => record.get("GeoLocation").and_then(|place| location(place, remarks)),
                    };
                    let Some(from) = from else { continue };
                    let mut own = self.answered(owner, record, depth, remarks);
                    let id = record.text_of("SetIdentifier").unwrap_or_default();
                    own.sites
                        .iter_mut()
                        .filter(|site| site.name.is_empty())
                        .for_each(|site| site.name = id.into());
                    choice.otherwise(own.within(&from));
                }
                fall_back(&mut choice);
            }
            None => {
                for record in records {
                    choice.then(self.answered(owner, record, depth, remarks));
                }
            }
        }
        choice
    }

    /// The choice of one record; for an alias, that of the name that it leads to.
    fn answered(&self, owner: &Name, record: &Value, depth: usize, remarks: &mut Vec<Issue>) -> Choice {
        let Some(alias) = record.get("AliasTarget") else {
            let ttl_s = record.number_of("TTL").unwrap_or(ALIAS_TTL_S);
            self.ttl_s.set(Some(self.ttl_s.get().unwrap_or(ttl_s).min(ttl_s)));
            let mut site = Site { nodes: self.nodes(record, remarks), ..Site::default() };
            self.monitor(record, &mut site, remarks);
            return Choice::ordered(vec![site]);
        };
        self.followed.set(self.followed.get() + 1);
        let is_followed = depth < ALIASES_MAX && self.followed.get() <= FOLLOWED_MAX;
        let target = target(record).filter(|_| is_followed);
        let kind = record.text_of("Type").unwrap_or_default();
        let behind = target.as_ref().map(|target| self.of(target, kind)).unwrap_or_default();
        if behind.is_empty() {
            // The alias leads out of the zone, such as to a load balancer, a distribution or a bucket.
            if let Some(target) = target.filter(|target| !self.addresses.contains_key(target)) {
                let nodes = vec![Node::of_name("1", target, alias.at.clone())];
                let mut site = Site { nodes, ..Site::default() };
                self.monitor(record, &mut site, remarks);
                return Choice::ordered(vec![site]);
            }
            let name = alias.text_of("DNSName").unwrap_or_default();
            let what =
                format!("`{owner}` is an alias of `{}`, which has no {kind} in this zone", shown(name));
            remarks.push(alias.remark(what, "left out: write addresses instead"));
            return Choice::default();
        }
        let mut choice = self.choice(owner, &behind, depth + 1, remarks);
        if record.get("HealthCheckId").is_some() {
            choice.sites.iter_mut().for_each(|site| self.monitor(record, site, remarks));
        }
        choice
    }

    /// Latency and geoproximity: a site for each region, the nearest answering.
    fn nearest(&self, owner: &Name, records: &[&Value], depth: usize, remarks: &mut Vec<Issue>) -> Choice {
        let mut choices = Vec::new();
        for record in records {
            let mut own = self.answered(owner, record, depth, remarks);
            if !own.is_for_all() {
                self.tell_choice(owner, record, !own.sites.is_empty(), remarks);
                continue;
            }
            let place = record.get("GeoProximityLocation");
            let region = record.text_of("Region").or_else(|| place?.text_of("AWSRegion"));
            let point = match place {
                Some(place) => proximity(place, remarks),
                None => region.and_then(cities::find_hub_in_name).map(cities::DataCenterCity::point),
            };
            let name = region.or_else(|| record.text_of("SetIdentifier")).unwrap_or_default();
            for (at, site) in own.sites.iter_mut().enumerate() {
                site.name = if at == 0 { name.into() } else { format!("{name}-{}", at + 1) };
                site.place = point;
            }
            choices.push(own);
        }
        Choice::nearest(choices)
    }

    /// Weighted and multivalue records: nodes of one site.
    fn drawn(&self, owner: &Name, records: &[&Value], depth: usize, remarks: &mut Vec<Issue>) -> Choice {
        let mut all = Site::default();
        for (at, record) in records.iter().enumerate() {
            let own = self.answered(owner, record, depth, remarks);
            let [site] = &own.sites[..] else {
                self.tell_choice(owner, record, !own.sites.is_empty(), remarks);
                continue;
            };
            let id = record.text_of("SetIdentifier").unwrap_or_default();
            let Some(weight) = record.get("Weight").map(|weight| weight.number().unwrap_or(1)) else {
                all.answers = VALUES_MAX;
                site.nodes
                    .iter()
                    .for_each(|node| add(&mut all.nodes, Node { name: id.into(), ..node.clone() }));
                self.judge(owner, record, &mut all, site, at == 0, remarks);
                continue;
            };
            all.answers = 1;
            let mut weights = site.nodes.iter().map(|node| node.weight).filter(|weight| *weight > 0);
            let first = weights.next();
            if weights.any(|weight| Some(weight) != first) {
                let what = format!("`{owner}` gives a weight to addresses that have weights of their own");
                remarks.push(
                    record.remark(what, "they share it evenly: correct each `weight` in zones/clusters.toml"),
                );
            }
            // The weight is that of the record, however many addresses it has.
            let node = match &site.nodes[..] {
                [node @ Node { target: Some(target), .. }] => {
                    // A name becomes a cluster of its own, with the check of this record.
                    let target = Some(Target { probes: Some(site.probes.clone()), ..target.clone() });
                    Node { name: id.into(), weight, target, ..node.clone() }
                }
                _ if site.target().is_some() => {
                    self.tell_choice(owner, record, true, remarks);
                    continue;
                }
                nodes => {
                    let is_first = all.nodes.iter().all(|node| node.target.is_some());
                    self.judge(owner, record, &mut all, site, is_first, remarks);
                    let held = nodes.first().and_then(|node| node.held.clone());
                    Node { held, ..together(id, nodes.to_vec(), weight) }
                }
            };
            if !node.addresses.is_empty() || node.target.is_some() {
                add(&mut all.nodes, node);
            }
        }
        Choice::ordered(if all.nodes.is_empty() { Vec::new() } else { vec![all] })
    }

    /// One check judges all nodes of a site: that of the first record.
    fn judge(
        &self,
        owner: &Name,
        record: &Value,
        all: &mut Site,
        own: &Site,
        is_first: bool,
        remarks: &mut Vec<Issue>,
    ) {
        if is_first {
            all.probes.clone_from(&own.probes);
        } else if all.probes.iter().map(|probe| &probe.check).ne(own.probes.iter().map(|probe| &probe.check))
        {
            let what = format!("the health checks of `{owner}` differ from record to record");
            remarks.push(
                record.remark(what, "here one check judges all nodes of a cluster: the first record's"),
            );
        }
    }

    fn tell_choice(&self, owner: &Name, record: &Value, is_choice: bool, remarks: &mut Vec<Issue>) {
        if is_choice {
            let what = format!("`{owner}` chooses among names that choose again");
            remarks.push(
                record.remark(
                    what,
                    "left out: write a service for it by hand; its clients get its other records",
                ),
            );
        }
    }

    /// The networks of a location.
    fn network(&self, config: &Value, remarks: &mut Vec<Issue>) -> Option<ClientMatch> {
        let location = config.text_of("LocationName").unwrap_or("*");
        let own = self.networks.iter().filter(|block| {
            let collection = block.text_of("CollectionId").zip(config.text_of("CollectionId"));
            block.text_of("LocationName") == Some(location)
                && collection.is_none_or(|(one, other)| one == other)
        });
        let prefixes: Vec<Prefix> =
            own.filter_map(|block| Prefix::parse(block.text_of("CidrBlock")?)).collect();
        if prefixes.is_empty() && location != "*" {
            let what = format!("the networks of `{}` are in no list", shown(location));
            remarks
                .push(config.remark(what, "give the file that `aws route53 list-cidr-blocks` writes, too"));
            return None;
        }
        Some(ClientMatch { prefixes, ..ClientMatch::default() })
    }

    /// The addresses that a record lists, or the name that it leads to.
    fn nodes(&self, record: &Value, remarks: &mut Vec<Issue>) -> Vec<Node> {
        let mut nodes = Vec::new();
        for (at, value) in (1..).zip(record.get("ResourceRecords").map(Value::elements).unwrap_or_default()) {
            let text = value.text_of("Value").unwrap_or_default().trim();
            let name = u32::to_string(&at);
            if let Ok(ip) = text.parse::<IpAddr>() {
                add(&mut nodes, Node::new(name, ip));
            } else if let Ok(target) = Name::parse(&super::decimal(text), Some(&Name::root())) {
                add(&mut nodes, Node::of_name(name, target, value.at.clone()));
            } else {
                remarks.push(value.remark(format!("`{}` is no address", shown(text)), "left out"));
            }
        }
        nodes
    }

    /// The records of a name that are steered, or may be behind an alias.
    fn of(&self, owner: &Name, kind: &str) -> Vec<&Value> {
        let all = self.addresses.get(owner).map(Vec::as_slice).unwrap_or_default();
        let is_own =
            |record: &&&Value| record.text_of("Type") == Some(kind) && (kind != "CNAME" || is_routed(record));
        all.iter().filter(is_own).copied().collect()
    }
}
