//! Serializes the Plan as JSON: the configuration as this server understood it. Contains no secrets and no
//! health status.

use std::time::Duration;

use serde_json::{Map as Object, Value, json};

use super::input::GitCommit;
use super::zones::ServedZone;
use super::{Plan, RoutingMap};
use crate::base::edition::Edition;
use crate::health::check::{CheckKind, HealthCheck};
use crate::steering::rules::{ClientMatch, Policy, PolicyRule, RuleOrder};
use crate::steering::service::{AllDownAction, Ipv6Mode, Service};
use crate::topology::cluster::{CheckId, Cluster, ClusterId, Node, StaticOverride};
use crate::topology::discovery::NodeDiscovery;

impl Plan {
    /// Returns this compiled configuration as JSON: its zones, services, steering policies, health checks,
    /// clusters and client-to-cluster maps, and the git `commit` that it was loaded from.
    pub fn to_json(&self, commit: Option<&GitCommit>) -> Value {
        let list = |values: Vec<Value>| Value::Array(values);
        let mut json = json!({
            "commit": commit.map(|commit| json!({
                "id": &*commit.id, "modified": commit.is_modified,
            })),
            "zones": list(self.served_zones.iter().map(zone_to_json).collect()),
            "services": list(self.services.iter().map(|service| self.service_to_json(service)).collect()),
            "policies": list(self.policies.iter().map(|policy| self.policy_to_json(policy)).collect()),
            "checks": list(self.checks.iter().map(|check| self.check_to_json(check)).collect()),
            "clusters": list(self.inventory.clusters.iter().map(|cluster| self.cluster_to_json(cluster)).collect()),
            "maps": list(self.maps.iter().map(|map| self.map_to_json(map)).collect()),
        });
        // Fleet members compare a digest of this JSON, and releases without editions are in edition 1.
        if self.settings.edition > Edition::V1 {
            json["edition"] = self.settings.edition.number().into();
        }
        json
    }

    /// Returns the configured names of `clusters`, in the same order.
    fn cluster_keys(&self, clusters: &[ClusterId]) -> Vec<&str> {
        clusters.iter().map(|id| &*self.inventory.cluster(*id).key).collect()
    }

    /// Returns the configured name of the health check with the ID `check`, or `None` if `check` is `None`.
    fn check_name(&self, check: Option<CheckId>) -> Option<&str> {
        check.map(|id| &*self.checks[usize::from(id.0)].key)
    }

    /// Describes a service's settings, with its policy, check and fallback cluster given by name.
    fn service_to_json(&self, service: &Service) -> Value {
        json!({
            "service": service.owner.to_string(),
            "policy": &*self.policies[usize::from(service.policy.0)].key,
            "check": self.check_name(service.check),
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

    /// Serializes a steering policy (the rules that map clients to clusters) as JSON. Its table of measured
    /// RTTs appears only as a row count.
    fn policy_to_json(&self, policy: &Policy) -> Value {
        json!({
            "policy": &*policy.key,
            "clusters": self.cluster_keys(&policy.clusters),
            "rules": policy.rules.iter().map(|rule| self.rule_to_json(rule)).collect::<Vec<_>>(),
            "spread": { "ipv4": policy.spread.ipv4, "ipv6": policy.spread.ipv6 },
            "ecs": policy.ecs,
            "measured": policy.rtt_rows.len(),
            "rtt_margin_s": policy.rtt_margin.as_secs_f64(),
            "quality": policy.quality,
        })
    }

    /// Serializes a steering policy rule: which clients it matches, and their clusters in order of
    /// preference. Clusters that are ordered among themselves by distance become a nested array.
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

    /// Describes a health check's kind, timing and thresholds, and the components of a composite check.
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

    /// Serializes a cluster's settings, such as its location, capacity and health check, and its nodes as
    /// JSON.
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
            "nodes": cluster.nodes.iter().map(|node| node_to_json(node, cluster.target.is_none())).collect::<Vec<_>>(),
        });
        if let Some(discovery) = &cluster.discovery {
            description["inventory"] = discovery_to_json(discovery);
        }
        if let Some(capacity) = cluster.capacity_per_node {
            description["capacity_per_node"] = capacity.into();
        }
        description
    }

    /// Summarizes a client-to-cluster map: its policy, candidate clusters, number of cluster preference lists
    /// and size in bytes.
    fn map_to_json(&self, map: &RoutingMap) -> Value {
        json!({
            "policy": &*map.policy,
            "clusters": self.cluster_keys(&map.candidates),
            "lists": map.policy_map.lists.len(),
            "octets": map.policy_map.memory_bytes(),
        })
    }
}

/// Summarizes a zone: origin, serial, record count, NOTIFY targets and, if dynamic, update permissions.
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

/// Serializes as JSON which clients a steering policy rule applies to: by continent, country, subdivision,
/// ASN or network. Includes only the keys that are set, so a rule for all clients is empty. Counts networks
/// instead of listing them, because there may be thousands.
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
    if !from.prefixes.is_empty() {
        keys.insert("prefixes".into(), from.prefixes.len().into());
    }
    keys.into()
}

/// Serializes the settings with which a cluster fetches its node list from an external inventory. Omits the
/// URL or path, which may contain a secret or differ between the nameservers of a fleet.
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

/// Serializes a node's name, addresses, weight and configured override. `has_addresses` is false for the
/// single node that represents an external target such as a CDN, which has no addresses of its own.
fn node_to_json(node: &Node, has_addresses: bool) -> Value {
    let addresses = node.addresses.iter().filter(|_| has_addresses).map(|address| json!(address.ip));
    json!({
        "node": &*node.key,
        "addresses": addresses.collect::<Vec<_>>(),
        "weight": node.weight,
        "override": node.static_override.as_ref().map(override_to_json),
    })
}

/// Serializes as JSON an override in the configuration, which forces the state of a node or cluster
/// regardless of health probes: that state and the reason.
fn override_to_json(pinned: &StaticOverride) -> Value {
    json!({ "verdict": pinned.kind.keyword(), "why": pinned.reason })
}
