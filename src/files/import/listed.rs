//! A zone of a source that lists records one by one, as providers and their tools do.

use std::collections::BTreeSet;

use super::draft::{Node, Service, Site, Zone, join};
use super::master;
use super::settle::distinct;
use crate::dns::wire::name::Name;
use crate::files::issue::{At, Issue};
use crate::places::cluster::IpFamily;

/// The records and services of a zone, as far as they were met.
pub(super) struct Listed {
    pub(super) origin: Name,
    pub(super) at: At,
    /// The lines of a master file, each with its place in the source.
    lines: Vec<(String, At)>,
    /// The types that the apex has.
    apex: BTreeSet<String>,
    services: Vec<Service>,
}

impl Listed {
    pub(super) fn new(origin: Name, at: At) -> Listed {
        // To providers, a name in a record's data is whole, with or without a dot at its end.
        let lines = vec![("$ORIGIN .".into(), at.clone())];
        Listed { origin, at, lines, apex: BTreeSet::new(), services: Vec::new() }
    }

    /// Adds a record, whose data is written as in a master file.
    pub(super) fn record(&mut self, owner: &Name, ttl_s: u32, kind: &str, data: &str, at: &At) {
        if *owner == self.origin {
            // Some providers answer such a CNAME with the addresses of its target.
            if let Some(target) = Name::parse(data, Some(&Name::root())).ok().filter(|_| kind == "CNAME") {
                return self.services.push(alias(owner.clone(), target, ttl_s, at));
            }
            self.apex.insert(kind.into());
        }
        self.lines.push((format!("{owner} {ttl_s} {kind} {data}"), at.clone()));
    }

    /// Adds a service. Those of one name, each for a family, become one.
    pub(super) fn steer(&mut self, service: Service, remarks: &mut Vec<Issue>) {
        let families =
            |service: &Service| IpFamily::ALL.map(|family| service.sites.iter().any(|site| site.has(family)));
        let is_rival = |other: &Service| {
            other.owner == service.owner
                && families(other).into_iter().zip(families(&service)).any(|(one, other)| one && other)
        };
        // An A and an AAAA that are aliases of one profile are the same service.
        if let Some(first) = self.services.iter().find(|other| is_rival(other)) {
            let addresses = |service: &Service| -> Vec<_> {
                service
                    .sites
                    .iter()
                    .flat_map(|site| &site.nodes)
                    .flat_map(|node| node.addresses.clone())
                    .collect()
            };
            if addresses(first) != addresses(&service) {
                let issue = Issue::warning(service.at, format!("`{}` is steered twice", service.owner));
                remarks.push(
                    issue.also(first.at.clone(), "this one is imported").remedy("the second is left out"),
                );
            }
            return;
        }
        if service.sites.iter().all(|site| site.nodes.is_empty()) {
            let what = format!("`{}` has no addresses that could be answered", service.owner);
            return remarks
                .push(Issue::warning(service.at, what).remedy("left out: write its service by hand"));
        }
        join(&mut self.services, service, remarks);
    }

    /// The services so far.
    pub(super) fn services(self) -> Vec<Service> {
        self.services
    }

    /// The zone. It gets a SOA and a nameserver if the source leaves them to its provider, with a remark.
    pub(super) fn zone(mut self, remarks: &mut Vec<Issue>) -> Option<Zone> {
        let (origin, at) = (self.origin.clone(), self.at.clone());
        let below = |label: &[u8]| origin.prepend_label(label).unwrap_or_else(|| origin.clone());
        // A nameserver's name must not be steered: it could answer CNAME.
        let is_steered = |label: &str| {
            self.services
                .iter()
                .any(|own| origin.prepend_label(label.as_bytes()).as_ref() == Some(&own.owner))
        };
        let label = distinct("ns1", is_steered);
        let server = below(label.as_bytes());
        if !self.apex.contains("SOA") {
            let data = format!("{server} {} 1 3600 900 1209600 300", below(b"hostmaster"));
            self.record(&origin, 3600, "SOA", &data, &at);
        }
        if !self.apex.contains("NS") {
            self.record(&origin, 3600, "NS", &server.to_string(), &at);
            let begin = format!("{server} ");
            if !self.lines.iter().any(|(line, _)| line.starts_with(&begin)) {
                self.record(&server, 3600, "A", "192.0.2.53", &at);
            }
            let what = format!("the nameservers of `{origin}` are not here: its provider has them");
            let remedy = format!("`{label}` stands for yours in the zone: write their names and addresses");
            remarks.push(Issue::warning(at.clone(), what).remedy(remedy));
        }
        let records = master::records(&origin, &self.lines, remarks)?;
        Some(Zone { origin, at, records, own: None, services: self.services })
    }
}

/// The service of a name that has the addresses of `target`.
pub(super) fn alias(owner: Name, target: Name, ttl_s: u32, at: &At) -> Service {
    let site = Site { nodes: vec![Node::of_name("1", target, at.clone())], ..Site::default() };
    Service { sites: vec![site], ..Service::new(owner, ttl_s, at) }
}
