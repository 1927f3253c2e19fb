//! Serializes the Plan as JSON: the configuration as this server understood it. Contains no secrets and no
//! health status.

use std::time::Duration;

use serde_json::{Map as Object, Value, json};

use super::input::{EDITION, GitCommit};
use super::zones::ServedZone;
use super::{Plan, RoutingMap};
use crate::health::check::{CheckKind, HealthCheck};
use crate::steering::distance::DistanceModel;
use crate::steering::rules::{ClientMatch, Policy, PolicyRule, RuleOrder};
use crate::steering::service::{AllDownAction, Ipv6Mode, Service};
use crate::topology::cluster::{CheckId, Cluster, ClusterId, Node, StaticOverride};
use crate::topology::discovery::NodeDiscovery;

impl Plan {
    pub fn to_json(&self, commit: Option<&GitCommit>) -> Value {
        let list = |values: Vec<Value>| Value::Array(values);
        json!({
            "edition": EDITION,
            "commit": commit.map(|commit| json!({
                "id": &*commit.id, "modified": commit.is_modified,
            })),
            "zones": list(self.served_zones.iter().map(zone_to_json).collect()),
            "services": list(self.services.iter().map(|service| self.service_to_json(service)).collect()),
            "policies": list(self.policies.iter().map(|policy| self.policy_to_json(policy)).collect()),
            "checks": list(self.checks.iter().map(|check| self.check_to_json(check)).collect()),
            "clusters": list(self.inventory.clusters.iter().map(|cluster| self.cluster_to_json(cluster)).collect()),
            "maps": list(self.maps.iter().map(|map| self.map_to_json(map)).collect()),
        })
    }

    fn cluster_keys(&self, clusters: &[ClusterId]) -> Vec<&str> {
        clusters.iter().map(|id| &*self.inventory.cluster(*id).key).collect()
    }

    fn check_name(&self, check: Option<CheckId>) -> Option<&str> {
        check.map(|id| &*self.check(id).key)
    }

    fn service_to_json(&self, service: &Service) -> Value {
        let mut json = json!({
            "service": service.owner.to_string(),
            "policy": &*self.policy(service.policy).key,
            "check": self.check_name(service.check),
            "ttl_s": service.ttl_secs,
            "answers": service.answers.max_addresses,
            "all_down": match service.all_down {
                AllDownAction::ServeAll => json!("serve-all"),
                AllDownAction::ServFail => json!("servfail"),
                AllDownAction::Fallback(id) => json!({ "fallback": &*self.inventory.cluster(id).key }),
            },
            "ipv6": if service.ipv6 == Some(Ipv6Mode::Off) { "off" } else { "far" },
            "sticky": service.sticky,
            "failback": service.failback.keyword(),
            "demand": service.demand,
            "detect_within_s": service.detect_within.map(|within| within.as_secs_f64()),
            "exposed": service.is_exposed,
        });
        if let Some(backup) = &service.backup {
            json["backup"] = backup.to_string().into();
        }
        if service.answers.follows_weights {
            json["answers_follow_weights"] = true.into();
        }
        json
    }

    /// The table of measured RTTs appears only as a row count.
    fn policy_to_json(&self, policy: &Policy) -> Value {
        let mut json = json!({
            "policy": &*policy.key,
            "clusters": self.cluster_keys(&policy.clusters),
            "rules": policy.rules.iter().map(|rule| self.rule_to_json(rule)).collect::<Vec<_>>(),
            "spread": { "ipv4": policy.spread.ipv4, "ipv6": policy.spread.ipv6 },
            "ecs": policy.ecs,
            "measured": policy.rtt_rows.len(),
            "rtt_margin_s": policy.rtt_margin.as_secs_f64(),
            "quality": policy.quality,
        });
        // Fleet members hash this JSON, so settings that earlier releases lack appear only if they are used.
        if policy.distance != DistanceModel::GreatCircle {
            json["distance"] = policy.distance.keyword().into();
        }
        json
    }

    /// Clusters that are ordered among themselves by distance become a nested array.
    fn rule_to_json(&self, rule: &PolicyRule) -> Value {
        let (order_key, clusters) = match &rule.order {
            RuleOrder::Prefer(clusters) => ("prefer", clusters),
            RuleOrder::Only(clusters) => ("only", clusters),
        };
        let mut ranked: Vec<Value> = self.cluster_keys(clusters).into_iter().map(Value::from).collect();
        for range in rule.distance_groups.iter().rev() {
            let group: Vec<Value> = ranked.drain(range.clone()).collect();
            ranked.insert(range.start, group.into());
        }
        json!({ "from": client_match_to_json(&rule.clients), order_key: ranked })
    }

    fn check_to_json(&self, check: &HealthCheck) -> Value {
        let sub_checks = match &check.kind {
            CheckKind::Composite(several) => Some(json!({
                "least": several.min_up,
                "checks": several.components.iter().map(|id| self.check_name(Some(*id))).collect::<Vec<_>>(),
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
            "of": sub_checks,
        })
    }

    fn cluster_to_json(&self, cluster: &Cluster) -> Value {
        let mut description = json!({
            "cluster": &*cluster.key,
            "region": cluster.region.as_deref(),
            "place": cluster.location.map(|location| [location.lat(), location.lon()]),
            "target": cluster.target.as_ref().map(ToString::to_string),
            "capacity": cluster.capacity,
            "check": self.check_name(cluster.check),
            "min_nodes": cluster.min_nodes,
            "ramp_s": Duration::as_secs_f64(&cluster.slow_start),
            "failback": cluster.failback.keyword(),
            "override": cluster.static_override.as_ref().map(override_to_json),
            "nodes": cluster.nodes.iter().map(|node| node_to_json(node, !cluster.is_external())).collect::<Vec<_>>(),
        });
        if let Some(discovery) = &cluster.discovery {
            description["inventory"] = discovery_to_json(discovery);
        }
        if let Some(capacity) = cluster.capacity_per_node {
            description["capacity_per_node"] = capacity.into();
        }
        description
    }

    fn map_to_json(&self, map: &RoutingMap) -> Value {
        json!({
            "policy": &*map.policy,
            "clusters": self.cluster_keys(&map.candidates),
            "lists": map.policy_map.lists.len(),
            "octets": map.policy_map.memory_bytes(),
        })
    }
}

fn zone_to_json(zone: &ServedZone) -> Value {
    let secondaries: Vec<String> =
        zone.secondaries.notify.iter().map(|target| target.address.to_string()).collect();
    let mut json = json!({
        "zone": zone.origin.to_string(),
        "serial": zone.serial,
        "records": zone.records.len(),
        "notified": secondaries,
    });
    if let Some(dynamic) = &zone.dynamic {
        json["dynamic"] = dynamic.describe_permissions().into();
    }
    json
}

/// Includes only the keys that are set. Counts networks instead of listing them, because there may be
/// thousands.
fn client_match_to_json(from: &ClientMatch) -> Value {
    let mut keys = Object::new();
    let mut insert_list = |key: &str, values: Vec<Value>| {
        if !values.is_empty() {
            keys.insert(key.into(), values.into());
        }
    };
    insert_list("continent", from.continents.iter().map(|continent| continent.code().into()).collect());
    insert_list("country", from.countries.iter().map(|country| country.to_string().into()).collect());
    insert_list(
        "subdivision",
        from.subdivisions.iter().map(|subdivision| subdivision.to_string().into()).collect(),
    );
    insert_list("asn", from.asns.iter().map(|asn| (*asn).into()).collect());
    if let Some(prefixes) = &from.prefixes {
        keys.insert("prefixes".into(), prefixes.len().into());
    }
    keys.into()
}

/// Omits the URL or path, which may contain a secret or differ between the nameservers of a fleet.
fn discovery_to_json(discovery: &NodeDiscovery) -> Value {
    json!({
        "source": discovery.source.keyword(),
        "networks": discovery.networks.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "max": discovery.nodes_max,
        "interval_s": discovery.interval.as_secs_f64(),
        "drain_s": discovery.drain_time.as_secs_f64(),
        "probe_port": if discovery.probes_listed_port { "list" } else { "check" },
    })
}

/// `has_addresses` is false for the single node that represents an external target.
fn node_to_json(node: &Node, has_addresses: bool) -> Value {
    let listed: &[_] = if has_addresses { &node.addresses[..] } else { &[] };
    let addresses = listed.iter().map(|address| json!(address.ip));
    json!({
        "node": &*node.key,
        "addresses": addresses.collect::<Vec<_>>(),
        "weight": node.weight,
        "override": node.static_override.as_ref().map(override_to_json),
    })
}

fn override_to_json(pinned: &StaticOverride) -> Value {
    json!({ "verdict": pinned.kind.keyword(), "why": pinned.reason })
}
