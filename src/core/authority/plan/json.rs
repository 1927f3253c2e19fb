//! Serializes the Plan as JSON: the configuration as this server understood it. Contains no secrets and no
//! health status.

use serde_json::{Map as Object, Value, json};

use super::input::GitCommit;
use super::zones::ServedZone;
use super::{Plan, RoutingMap};
use crate::health::check::{CheckKind, HealthCheck};
use crate::steering::rules::{ClientMatch, Policy, PolicyRule, RuleOrder, ShareId};
use crate::steering::service::{AllDownAction, Ipv6Mode, Service};
use crate::topology::cluster::{CheckId, Cluster, ClusterId, Node, StaticOverride};
use crate::topology::discovery::NodeDiscovery;

impl Plan {
    /// Identifies the [effective settings](super::effective_settings), for predictions and the members of a fleet.
    pub fn settings_digest(&self) -> String {
        format!("{:016x}", self.settings.settings_digest)
    }

    pub fn to_json(&self, commit: Option<&GitCommit>) -> Value {
        let list = |values: Vec<Value>| Value::Array(values);
        json!({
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
        let Service {
            owner,
            backup,
            policy,
            policy_key: _,
            check,
            load,
            ttl_secs,
            answers,
            all_down,
            ipv6,
            sticky,
            failback,
            demand,
            is_critical,
            detect_within,
            spread_answers,
            is_exposed,
        } = service;

        let mut json = json!({
            "service": owner.to_string(),
            "policy": &*self.policy(*policy).key,
            "check": self.check_name(*check),
            "ttl_s": ttl_secs,
            "answers": answers.max_addresses,
            "spread_answers": spread_answers,
            "all_down": match all_down {
                AllDownAction::ServeAll => json!("serve-all"),
                AllDownAction::ServFail => json!("servfail"),
                AllDownAction::Fallback(id) => json!({ "fallback": &*self.inventory.cluster(*id).key }),
            },
            "ipv6": if *ipv6 == Some(Ipv6Mode::Off) { "off" } else { "far" },
            "sticky": sticky,
            "failback": failback.keyword(),
            "demand": demand,
            "detect_within_s": detect_within.map(|within| within.as_secs_f64()),
            "exposed": is_exposed,
        });
        if let Some(backup) = backup {
            json["backup"] = backup.to_string().into();
        }
        if let Some(load) = self.check_name(*load) {
            json["load"] = load.into();
        }
        if !is_critical {
            json["critical"] = false.into();
        }
        json
    }

    /// The table of measured RTTs appears only as a row count.
    fn policy_to_json(&self, policy: &Policy) -> Value {
        let Policy {
            key,
            clusters,
            rules,
            shares: _,
            default_share,
            spread,
            ecs,
            distance,
            rtt_rows,
            learned_table: _,
            rtt_margin,
            overflow_cdns: _,
            cdn_after,
            quality,
            vantages: _,
        } = policy;

        json!({
            "policy": &**key,
            "clusters": self.cluster_keys(clusters),
            "rules": rules.iter().map(|rule| self.rule_to_json(policy, rule)).collect::<Vec<_>>(),
            "share": default_share.map(|id| share_to_json(policy, id)),
            "spread": { "ipv4": spread.ipv4, "ipv6": spread.ipv6 },
            "ecs": ecs,
            "distance": distance.keyword(),
            "measured": rtt_rows.len(),
            "rtt_margin_s": rtt_margin.as_secs_f64(),
            "cdn_after_s": cdn_after.as_secs_f64(),
            "quality": quality,
        })
    }

    /// Clusters that are ordered among themselves by distance become a nested array.
    fn rule_to_json(&self, policy: &Policy, rule: &PolicyRule) -> Value {
        let (order_key, clusters) = match &rule.order {
            RuleOrder::Prefer(clusters) => ("prefer", clusters),
            RuleOrder::Only(clusters) => ("only", clusters),
        };
        let mut ranked: Vec<Value> = self.cluster_keys(clusters).into_iter().map(Value::from).collect();
        for range in rule.distance_groups.iter().rev() {
            let group: Vec<Value> = ranked.drain(range.clone()).collect();
            ranked.insert(range.start, group.into());
        }

        let mut json = json!({ "from": client_match_to_json(&rule.clients), order_key: ranked });
        if !rule.avoid.is_empty() {
            json["avoid"] = json!(self.cluster_keys(&rule.avoid));
        }
        if let Some(id) = rule.share {
            json["share"] = share_to_json(policy, id);
        }
        json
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
        let Cluster {
            key,
            location,
            country,
            target,
            region,
            capacity,
            has_link_speed,
            is_elastic: _,
            capacity_per_node,
            check,
            min_nodes,
            slow_start,
            failback,
            static_override,
            nodes,
            discovery,
            writer: _,
            role,
            part_of: _,
        } = cluster;

        let mut json = json!({
            "cluster": &**key,
            "site": cluster.site_key(),
            "role": role,
            "region": region.as_deref(),
            "place": location.map(|location| [location.lat(), location.lon()]),
            "country": country.map(|country| country.to_string()),
            "target": target.as_ref().map(ToString::to_string),
            "capacity": capacity,
            "check": self.check_name(*check),
            "min_nodes": min_nodes.count,
            "min_weight_percent": min_nodes.weight_percent,
            "ramp_s": slow_start.as_secs_f64(),
            "failback": failback.keyword(),
            "override": static_override.as_ref().map(override_to_json),
            "nodes": nodes.iter().map(|node| node_to_json(node, !cluster.is_external())).collect::<Vec<_>>(),
        });
        if *has_link_speed {
            json["capacity_unit"] = "Mbit/s".into();
        }
        if let Some(discovery) = discovery {
            json["inventory"] = discovery_to_json(discovery);
        }
        if let Some(capacity) = *capacity_per_node {
            json["capacity_per_node"] = capacity.into();
        }
        json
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

/// Returns the percentage of each group.
fn share_to_json(policy: &Policy, id: ShareId) -> Value {
    let groups = policy.shares[usize::from(id.0)].groups.iter();
    groups.map(|group| (group.name.to_string(), group.buckets.len() as f64 / 10.0)).collect()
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
