//! Compares what the servers of the fleet serve, for `/status`, metrics and alerts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Fleet, FleetView, outbound, votes};
use steerdns_config::text::wording::{format_count, format_list};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::{Snapshot, TargetState};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{self, Exposition};
use steerdns_core::dns::wire::digest::stable_digest;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::observability::alert::condition::{
    AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line,
};
use steerdns_core::observability::alert::message::format_date;
use steerdns_io::fleet::credentials::RENEWAL_WINDOW;
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::member_state::{MemberSummary, SUMMARY_KEY};
use steerdns_io::fleet::members::FleetMember;

/// The maximum number of zones whose serials are published.
const MAX_PUBLISHED_SERIALS: usize = 50;
/// How long a peer may be silent before it is reported.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long configurations and GeoIP databases may differ, in addition to two git fetch intervals.
const ROLLOUT_GRACE_PERIOD: Duration = Duration::from_secs(600);
/// How long verdicts may differ.
const VERDICT_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// How long a certificate's renewal may be overdue before it is reported.
const RENEWAL_GRACE_PERIOD: Duration = Duration::from_secs(60 * 86_400);

/// Returns a digest of the compiled configuration, by which fleet servers detect that their configurations
/// differ. Excludes compiled routing maps, nodes added by DNS UPDATE or by inventories, and zone serials
/// that each server generates itself.
fn config_digest(plan: &Plan) -> u64 {
    let mut json = plan.to_json(None);
    // The maps also depend on the GeoIP databases.
    json["maps"] = Value::Null;
    let clusters = json["clusters"].as_array_mut().into_iter().flatten().zip(&plan.inventory.clusters);
    for (cluster_json, cluster) in clusters {
        if cluster.writer.is_some() {
            cluster_json["nodes"] = Value::Null;
        } else if let Some(nodes) = cluster_json["nodes"].as_array_mut() {
            // The configured nodes come first.
            nodes.truncate(cluster.configured_nodes().count());
        }
    }
    if let Some(zones) = json["zones"].as_array_mut() {
        for (zone, served) in zones.iter_mut().zip(&plan.served_zones) {
            if served.has_generated_serials() {
                zone["serial"] = Value::Null;
            }
        }
    }
    let vantages = plan.policies.first().map(|policy| &policy.vantages);
    stable_digest([format!("{json} {:?} {vantages:?}", plan.settings.vantages).as_bytes()])
}

/// Returns a digest of the node health states (up, down or unknown) that answers are based on, for comparison
/// with other fleet servers. A suspect node (failing checks, but not yet down) counts as up. Nodes that
/// have left an inventory are omitted, because a server that started later never had them.
fn verdicts_digest(snapshot: &Snapshot) -> u64 {
    let letter = |target: &TargetState| match target.effective_verdict {
        Verdict::Up | Verdict::Suspect { .. } => b'u',
        // A booting node is down for the nameservers that probe it, and unknown for the others.
        Verdict::Down if !target.is_starting => b'd',
        Verdict::Down | Verdict::Unknown => b'n',
    };
    let is_shared = |state: &&TargetState| {
        let cluster = snapshot.plan.inventory.cluster(state.target.cluster);
        !cluster.nodes[usize::from(state.target.node)].origin.is_departing()
    };
    let targets = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let letters: Vec<u8> = targets.filter(is_shared).map(letter).collect();
    stable_digest([&letters[..]])
}

impl Fleet {
    /// Gossips a summary of what this server serves (version, commit, zone serials, and digests of its
    /// configuration, GeoIP data and health verdicts), if it has changed, so that peers can detect
    /// differences.
    pub(super) async fn publish_summary(&self, tracker: &mut votes::PublishTracker) {
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        let plan = &snapshot.plan;
        let cached = tracker
            .config_digest
            .as_ref()
            .filter(|(cached_plan, _)| cached_plan.is_from_same_load(plan))
            .map(|(_, digest)| *digest);
        let config_hash = match cached {
            Some(config_hash) => config_hash,
            None => {
                let plan_ref = Arc::clone(plan);
                // This takes a while with thousands of services.
                let Ok(config_hash) = tokio::task::spawn_blocking(move || config_digest(&plan_ref)).await
                else {
                    return;
                };
                tracker.config_digest = Some((Arc::clone(plan), config_hash));
                config_hash
            }
        };
        let mut geoip: Vec<u64> = self.shared.stats.geo_sources().checksums().collect();
        geoip.sort_unstable();
        let databases = self.shared.stats.database_ages();
        let databases = databases.iter().map(|database| {
            let name = database.name.rsplit('/').next().unwrap_or_default();
            format!("{name} {}", format_date(database.built_at))
        });
        let serials =
            plan.served_zones.iter().filter(|zone| !zone.has_generated_serials()).take(MAX_PUBLISHED_SERIALS);
        let facts = MemberSummary {
            version: plan.settings.version.clone(),
            commit: snapshot.commit.as_ref().map(ToString::to_string),
            edition: plan.settings.edition.number(),
            files: format!("{config_hash:016x}"),
            geoip: format!("{:016x}", stable_digest([format!("{geoip:?}").as_bytes()])),
            databases: databases.collect(),
            serials: serials.map(|zone| (zone.origin.to_string(), zone.serial)).collect(),
            verdicts: format!("{:016x}", verdicts_digest(&snapshot)),
            records: format!("{:016x}", self.records_digest()),
        };
        let text = serde_json::to_string(&facts).unwrap_or_default();
        self.publish_if_changed(SUMMARY_KEY, &text, GossipPriority::Normal);
        lock_ignore_poison(&self.view).local_summary = facts;
    }

    /// Returns the digest of this server's dynamic records, and the digests of reachable peers where they are
    /// different or unknown.
    fn compare_record_digests(&self) -> (String, BTreeMap<Arc<str>, String>) {
        let (direct, local_digest) = (self.peer_digests(), format!("{:016x}", self.records_digest()));
        let (is_reachable, view) = (self.reachability_check(), lock_ignore_poison(&self.view));
        let digests =
            view.members.iter().filter(|(name, member)| is_reachable(name, member)).map(|(name, member)| {
                let direct = direct.get(name).map(|digest| format!("{digest:016x}"));
                (Arc::clone(name), direct.unwrap_or_else(|| member.state.summary.records.clone()))
            });
        let differing = digests.filter(|(_, digest)| *digest != local_digest).collect();
        (local_digest, differing)
    }

    /// Returns the fleet's status as JSON, with this server listed first.
    pub(crate) fn status_json(&self) -> Value {
        let (links, is_reachable) = (self.mesh.connected_peers(), self.reachability_check());
        let (records, differing) = self.compare_record_digests();
        let (view, now) = (lock_ignore_poison(&self.view), Instant::now());
        let row = |name: &str, region: &str, facts: &MemberSummary| {
            let mut json = json!(facts);
            (json["server"], json["region"]) = (name.into(), region.into());
            json
        };
        let mut local_row =
            row(&self.signer.name, self.settings.region.as_deref().unwrap_or_default(), &view.local_summary);
        (local_row["heard"], local_row["lacks"], local_row["clock_ahead_s"]) =
            (true.into(), 0.into(), 0.0.into());
        local_row["records"] = records.clone().into();
        let mut servers = vec![local_row];
        for (name, member) in view.members.iter() {
            let region = member.raw_value(votes::REGION_KEY).map_or("", |region| region);
            let mut json = row(name, region, &member.state.summary);
            let missing_commands =
                view.commands.commands().filter(|command| !outbound::has_command(member, command));
            if is_reachable(name, member) {
                json["records"] = differing.get(name).unwrap_or(&records).clone().into();
            }
            json["heard"] = is_reachable(name, member).into();
            json["heard_s_ago"] =
                member.last_seen.map(|time| now.saturating_duration_since(time).as_secs()).into();
            json["linked"] = links.iter().any(|(linked, _)| linked == name).into();
            json["lacks"] = missing_commands.count().into();
            json["clock_ahead_s"] = ((member.clock_offset_ms as f64 / 100.0).round() / 10.0).into();
            servers.push(json);
        }
        json!({
            "server": &*self.signer.name,
            "alone": view.quorum.peers.is_empty(),
            "differ": view.diverged_since.keys().copied().chain((!differing.is_empty()).then_some("records")).collect::<Vec<_>>(),
            "certificate_days_left": lock_ignore_poison(&self.credentials).remaining_validity().as_secs() / 86_400,
            "servers": servers,
        })
    }

    /// Writes the Prometheus metrics about the fleet of nameservers, such as peer reachability, differences
    /// between servers, certificate lifetime and bytes exchanged.
    pub(crate) fn write_metrics(&self, text: &mut Exposition) {
        let (_, differing) = self.compare_record_digests();
        let (view, now) = (lock_ignore_poison(&self.view), Instant::now());
        let up = |member: &FleetMember| u64::from(member.is_alive(now));
        let help = "Whether another nameserver in the fleet is reachable (1) or not (0).";
        let mut family = text.family("steerdns_fleet_heard", metrics::MetricKind::Gauge, help);
        for (name, member) in view.members.iter() {
            family.add_sample(&[("server", name)], up(member));
        }
        let help = "Whether the nameservers in the fleet are inconsistent (1) or not (0). The comparison \
                    covers the configuration, GeoIP databases, health status and dynamic records.";
        let mut family = text.family("steerdns_fleet_differs", metrics::MetricKind::Gauge, help);
        for aspect in ["files", "databases", "verdicts"] {
            family.add_sample(&[("what", aspect)], u64::from(view.diverged_since.contains_key(aspect)));
        }
        family.add_sample(&[("what", "records")], u64::from(!differing.is_empty()));
        let help = "Seconds until this nameserver's fleet certificate expires.";
        let remaining = lock_ignore_poison(&self.credentials).remaining_validity().as_secs();
        text.family("steerdns_fleet_certificate_seconds", metrics::MetricKind::Gauge, help)
            .add_sample(&[], remaining);
        for (direction, bytes) in ["sent", "received"].into_iter().zip(&self.mesh.traffic_bytes) {
            let help = format!("Total bytes {direction} over fleet connections.");
            let name = format!("steerdns_fleet_{direction}_bytes_total");
            text.family(&name, metrics::MetricKind::Counter, &help)
                .add_sample(&[], bytes.load(Ordering::Relaxed));
        }
    }

    /// Returns the current reasons to alert about the fleet: unreachable nameservers, differences in
    /// configuration, GeoIP data, node health or dynamic records, and an expiring fleet certificate.
    /// `unix_time` is the current time.
    pub(crate) fn alert_conditions(&self, unix_time: Duration) -> Vec<AlertCondition> {
        let (_, differing) = self.compare_record_digests();
        let (mut view, now) = (lock_ignore_poison(&self.view), Instant::now());
        let condition = |kind, label, since: Duration, summary: String| AlertCondition {
            identity: AlertKey { kind, labels: vec![label] },
            summary: sanitize_line(&summary),
            since: unix_time.saturating_sub(since),
            place: None,
            is_inhibited: false,
        };
        let server = |name: &Arc<str>| (AlertLabel::Nameserver, Arc::clone(name));
        let mut conditions = Vec::new();
        let silence =
            |member: &FleetMember| now.saturating_duration_since(member.last_seen.unwrap_or(self.started_at));
        let silent: Vec<_> =
            view.members.iter().filter(|(_, member)| silence(member) >= SILENCE_TIMEOUT).collect();
        if !silent.is_empty() && silent.len() == view.members.iter().count() {
            let since = silent.iter().map(|(_, member)| silence(member)).min().unwrap_or_default();
            let summary =
                "this nameserver cannot reach any other fleet member and is relying on its own health checks"
                    .to_owned();
            conditions.push(condition(AlertKind::NameserverAlone, server(&self.signer.name), since, summary));
        } else {
            conditions.extend(silent.into_iter().map(|(name, member)| {
                let summary = format!("nameserver {name} is unreachable from the rest of the fleet");
                condition(AlertKind::NameserverSilent, server(name), silence(member), summary)
            }));
        }
        for (aspect, grace_period, outliers) in view.find_outliers(&self.signer.name, now) {
            let since = *view.diverged_since.entry(aspect).or_insert(now);
            let since = now.saturating_duration_since(since);
            let fetch_allowance = if aspect == "verdicts" { Duration::ZERO } else { 2 * self.fetch_interval };
            if since >= grace_period + fetch_allowance {
                let subject = match aspect {
                    "files" => "configuration",
                    "databases" => "GeoIP data",
                    _ => "node health status",
                };
                let summary = format!(
                    "the {subject} on {} differs from the rest of the fleet",
                    format_list(&outliers, "and")
                );
                conditions.push(condition(
                    AlertKind::FleetDiffers,
                    (AlertLabel::Difference, aspect.into()),
                    since,
                    summary,
                ));
            }
        }
        if let Some((names, since)) = view.find_stale_peers(differing, now) {
            let summary = format!(
                "the dynamic records on {} differ from those on this nameserver",
                format_list(&names, "and")
            );
            conditions.push(condition(
                AlertKind::FleetDiffers,
                (AlertLabel::Difference, "records".into()),
                since,
                summary,
            ));
        }
        let remaining = lock_ignore_poison(&self.credentials).remaining_validity();
        if remaining + RENEWAL_GRACE_PERIOD < RENEWAL_WINDOW {
            let days = format_count((remaining.as_secs() / 86_400) as usize, "day");
            let summary = format!(
                "the fleet certificate of nameserver {} expires in {days} and has not been renewed; \
                 check that the nameserver with the fleet's CA key is reachable",
                self.signer.name
            );
            conditions.push(condition(
                AlertKind::FleetCertificate,
                server(&self.signer.name),
                RENEWAL_WINDOW - RENEWAL_GRACE_PERIOD - remaining,
                summary,
            ));
        }
        conditions
    }
}

/// An aspect in which servers may differ: its name, its grace period, and a function that extracts the value
/// to compare.
type ComparedAspect = (&'static str, Duration, fn(&MemberSummary) -> String);

impl FleetView {
    /// Returns the peers whose dynamic records have differed from this server's for too long without
    /// changing, and the longest such duration. `differing` maps each peer that differs now to the digest of
    /// its records.
    ///
    /// Under a steady flow of updates, digests differ most of the time, which is not a fault.
    fn find_stale_peers(
        &mut self,
        differing: BTreeMap<Arc<str>, String>,
        now: Instant,
    ) -> Option<(Vec<Arc<str>>, Duration)> {
        self.stale_records.retain(|name, (digest, _)| differing.get(name) == Some(digest));
        let mut stale = Vec::new();
        for (name, digest) in differing.into_iter().filter(|(_, digest)| !digest.is_empty()) {
            let (_, since) = self.stale_records.entry(Arc::clone(&name)).or_insert((digest, now));
            let age = now.saturating_duration_since(*since);
            stale.extend((age >= ROLLOUT_GRACE_PERIOD).then_some((name, age)));
        }
        let longest = stale.iter().map(|(_, age)| *age).max()?;
        Some((stale.into_iter().map(|(name, _)| name).collect(), longest))
    }

    /// Compares the configuration files, GeoIP databases and node health status of the reachable fleet
    /// servers. Returns each of these aspects that differs, with how long it may differ before an alert and
    /// the servers in the minority. Clears differences that have been resolved.
    fn find_outliers(
        &mut self,
        local_name: &Arc<str>,
        now: Instant,
    ) -> Vec<(&'static str, Duration, Vec<Arc<str>>)> {
        let reachable = self.members.iter().filter(|(_, member)| member.is_alive(now));
        let summaries = reachable.map(|(name, member)| (name, &member.state.summary));
        let summaries = summaries.filter(|(_, facts)| !facts.files.is_empty());
        let all: Vec<(&Arc<str>, &MemberSummary)> =
            summaries.chain([(local_name, &self.local_summary)]).collect();
        let aspects: [ComparedAspect; 3] = [
            ("files", ROLLOUT_GRACE_PERIOD, |facts| format!("{} {:?}", facts.files, facts.serials)),
            ("databases", ROLLOUT_GRACE_PERIOD, |facts| facts.geoip.clone()),
            ("verdicts", VERDICT_GRACE_PERIOD, |facts| facts.verdicts.clone()),
        ];
        let mut outliers = Vec::new();
        for (aspect, grace_period, extract) in aspects {
            let mut groups: BTreeMap<String, Vec<Arc<str>>> = BTreeMap::new();
            for (name, facts) in &all {
                groups.entry(extract(facts)).or_default().push(Arc::clone(name));
            }
            // With different configurations, the verdicts are for different nodes.
            if groups.len() < 2 || aspect == "verdicts" && self.diverged_since.contains_key("files") {
                self.diverged_since.remove(aspect);
                continue;
            }
            let majority_size = groups.values().map(Vec::len).max().unwrap_or_default();
            let majority =
                groups.iter().find(|(_, names)| names.len() == majority_size).map(|(key, _)| key.clone());
            let others = groups.into_iter().filter(|(key, _)| Some(key) != majority.as_ref());
            let mut names: Vec<Arc<str>> = others.flat_map(|(_, names)| names).collect();
            names.sort_unstable();
            outliers.push((aspect, grace_period, names));
        }
        outliers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::topology::cluster::{Cluster, Inventory, Node, NodeOrigin};
    use steerdns_core::topology::geo::location::GeoPoint;

    #[test]
    fn config_digest_ignores_the_nodes_from_an_inventory() {
        let digest = |origins: &[NodeOrigin]| {
            let nodes = origins.iter().enumerate().map(|(index, origin)| Node {
                origin: *origin,
                ..Node::new(&format!("sin-{index}"), Vec::new())
            });
            let clusters = vec![Cluster::new("sin", GeoPoint::new(1.35, 103.82).unwrap(), nodes.collect())];
            config_digest(&Plan { inventory: Inventory { clusters }, ..Plan::default() })
        };
        let configured = digest(&[NodeOrigin::Configured]);
        assert_eq!(configured, digest(&[NodeOrigin::Configured, NodeOrigin::Listed, NodeOrigin::Draining]));
        assert_ne!(configured, digest(&[NodeOrigin::Configured, NodeOrigin::Configured]));
    }
}
