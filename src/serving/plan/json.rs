//! The Plan as JSON: the operator's files as this server understood them. Contains no secrets and no health.

use std::time::Duration;

use serde_json::{Map as Object, Value, json};

use super::parts::Commit;
use super::served::ServedZone;
use super::{Map, Plan};
use crate::health::check::{CheckKind, HealthCheck};
use crate::places::cluster::{CheckId, Cluster, ClusterId, Node, StaticOverride};
use crate::steering::rules::{ClientMatch, Policy, PolicyRule, RuleOrder};
use crate::steering::service::{AllDownAction, Ipv6Mode, Service};

impl Plan {
    /// The zones, services, policies, checks, clusters and maps, and the given commit.
    pub fn json(&self, commit: Option<&Commit>) -> Value {
        let list = |of: Vec<Value>| Value::Array(of);
        json!({
            "commit": commit.map(|commit| json!({
                "id": &*commit.id, "modified": commit.is_modified,
            })),
            "zones": list(self.served.iter().map(zone).collect()),
            "services": list(self.services.iter().map(|service| self.service(service)).collect()),
            "policies": list(self.policies.iter().map(|policy| self.policy(policy)).collect()),
            "checks": list(self.checks.iter().map(|check| self.check(check)).collect()),
            "clusters": list(self.inventory.clusters.iter().map(|cluster| self.cluster(cluster)).collect()),
            "maps": list(self.maps.iter().map(|map| self.map(map)).collect()),
        })
    }

    fn keys(&self, clusters: &[ClusterId]) -> Vec<&str> {
        clusters.iter().map(|id| &*self.inventory.cluster(*id).key).collect()
    }

    fn check_key(&self, check: Option<CheckId>) -> Option<&str> {
        check.map(|id| &*self.checks[usize::from(id.0)].key)
    }

    fn service(&self, service: &Service) -> Value {
        json!({
            "service": service.owner.to_string(),
            "policy": &*self.policies[usize::from(service.policy.0)].key,
            "check": self.check_key(service.check),
            "ttl_s": service.ttl_secs,
            "answers": service.max_addresses,
            "all_down": match service.all_down {
                AllDownAction::ServeAll => json!("serve-all"),
                AllDownAction::ServFail => json!("servfail"),
                AllDownAction::Fallback(id) => json!({ "fallback": &*self.inventory.cluster(id).key }),
            },
            "ipv6": match service.ipv6 { Ipv6Mode::Far => "far", Ipv6Mode::Off => "off" },
            "sticky": service.sticky,
            "failback": service.failback.keyword(),
            "demand": service.demand,
            "detect_within_s": service.detect_within.map(|within| within.as_secs_f64()),
            "exposed": service.is_exposed,
        })
    }

    fn policy(&self, policy: &Policy) -> Value {
        json!({
            "policy": &*policy.key,
            "clusters": self.keys(&policy.clusters),
            "rules": policy.rules.iter().map(|rule| self.rule(rule)).collect::<Vec<_>>(),
            "spread": { "ipv4": policy.spread.ipv4, "ipv6": policy.spread.ipv6 },
            "ecs": policy.ecs,
            "measured": policy.rtt_rows.len(),
            "rtt_margin_s": policy.rtt_margin.as_secs_f64(),
            "quality": policy.quality,
        })
    }

    fn rule(&self, rule: &PolicyRule) -> Value {
        let (word, clusters) = match &rule.order {
            RuleOrder::Prefer(clusters) => ("prefer", clusters),
            RuleOrder::Only(clusters) => ("only", clusters),
        };
        let mut named: Vec<Value> = self.keys(clusters).into_iter().map(Value::from).collect();
        for run in rule.distance_groups.iter().rev() {
            let group: Vec<Value> = named.drain(run.clone()).collect();
            named.insert(run.start, group.into());
        }
        json!({ "from": from(&rule.clients), word: named })
    }

    fn check(&self, check: &HealthCheck) -> Value {
        let of = match &check.kind {
            CheckKind::Composite(several) => Some(json!({
                "least": several.min_up,
                "checks": several.components.iter().map(|id| self.check_key(Some(*id))).collect::<Vec<_>>(),
            })),
            _ => None,
        };
        json!({
            "check": &*check.key,
            "kind": check.kind.as_str(),
            "port": check.port,
            "interval_s": check.interval.as_secs_f64(),
            "timeout_s": check.timeout.as_secs_f64(),
            "fall": check.fall,
            "rise": check.rise,
            "of": of,
        })
    }

    fn cluster(&self, cluster: &Cluster) -> Value {
        json!({
            "cluster": &*cluster.key,
            "region": cluster.region.as_deref(),
            "place": cluster.location.map(|place| [place.lat(), place.lon()]),
            "target": cluster.target.as_ref().map(ToString::to_string),
            "capacity": cluster.capacity,
            "check": self.check_key(cluster.check),
            "min_nodes": cluster.min_nodes,
            "ramp_s": Duration::as_secs_f64(&cluster.slow_start),
            "failback": cluster.failback.keyword(),
            "override": cluster.static_override.as_ref().map(pinned),
            "nodes": cluster.nodes.iter().map(|of| node(of, cluster.target.is_none())).collect::<Vec<_>>(),
        })
    }

    fn map(&self, map: &Map) -> Value {
        json!({
            "policy": &*map.policy,
            "clusters": self.keys(&map.candidates),
            "lists": map.mapped.lists.len(),
            "octets": map.mapped.memory_bytes(),
        })
    }
}

fn zone(zone: &ServedZone) -> Value {
    let secondaries: Vec<String> =
        zone.secondaries.notify.iter().map(|notified| notified.address.to_string()).collect();
    let mut json = json!({
        "zone": zone.origin.to_string(),
        "serial": zone.serial,
        "records": zone.records.len(),
        "notified": secondaries,
    });
    if let Some(dynamic) = &zone.dynamic {
        json["dynamic"] = dynamic.terms().into();
    }
    json
}

/// The clients of a rule: only the keys that are set, so nothing for a rule that applies to everyone. Counts networks instead
/// of listing them, since there may be thousands.
fn from(from: &ClientMatch) -> Value {
    let mut keys = Object::new();
    let mut list = |key: &str, words: Vec<Value>| {
        if !words.is_empty() {
            keys.insert(key.into(), words.into());
        }
    };
    list("continent", from.continents.iter().map(|continent| continent.code().into()).collect());
    list("country", from.countries.iter().map(|country| country.to_string().into()).collect());
    list("subdivision", from.subdivisions.iter().map(|subdivision| subdivision.to_string().into()).collect());
    list("asn", from.asns.iter().map(|asn| (*asn).into()).collect());
    if !from.prefixes.is_empty() {
        keys.insert("prefixes".into(), from.prefixes.len().into());
    }
    keys.into()
}

/// A node. The only node of a cluster that is reached by name has no addresses of its own.
fn node(node: &Node, has_addresses: bool) -> Value {
    let addresses = node.addresses.iter().filter(|_| has_addresses).map(|address| json!(address.ip));
    json!({
        "node": &*node.key,
        "addresses": addresses.collect::<Vec<_>>(),
        "weight": node.weight,
        "override": node.static_override.as_ref().map(pinned),
    })
}

fn pinned(pinned: &StaticOverride) -> Value {
    json!({ "verdict": pinned.kind.keyword(), "why": pinned.reason })
}
