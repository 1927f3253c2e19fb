//! Compares what the servers of the fleet serve, for `/status`, metrics and alerts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::outbound::has_command;
use super::{LocalMember, REGION_KEY, to_json};
use crate::authority::plan::Plan;
use crate::authority::snapshot::{Snapshot, TargetState};
use crate::base::metrics::{self, Exposition};
use crate::base::text::format_list;
use crate::base::time::CurrentTime;
use crate::dns::wire::digest::stable_digest;
use crate::fleet::commit_history::PeerCommit;
use crate::fleet::gossip_entry::GossipPriority;
use crate::fleet::member_state::{MemberSummary, SUMMARY_KEY};
use crate::fleet::members::FleetMember;
use crate::health::verdict::Verdict;
use crate::observability::alert::condition::{
    AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line,
};
use crate::steering::rules::RuleKind;

/// The maximum number of zones whose serials are published.
const MAX_PUBLISHED_SERIALS: usize = 50;
/// How long a peer may be silent before it is reported.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long configurations and GeoIP databases may differ, in addition to two git fetch intervals.
const ROLLOUT_GRACE_PERIOD: Duration = Duration::from_mins(10);
/// How long verdicts may differ.
const VERDICT_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// The parts of a member's summary that are not in its snapshot.
#[derive(Clone, Debug, Default)]
pub struct SummaryInputs {
    /// See [`rule_networks_digest`].
    pub rule_networks_digest: u64,
    /// The checksums of the GeoIP databases and geofeeds.
    pub geoip_checksums: Vec<u64>,
    /// The databases with their dates.
    pub databases: Vec<String>,
    /// The digest of the record journal.
    pub records_digest: u64,
}

/// Digests of dynamic records.
#[derive(Clone, Debug, Default)]
pub struct RecordDigests {
    /// The digest of this server's journal.
    pub local: u64,
    /// The digests that replication has seen, which are more recent than the gossiped ones.
    pub peers: HashMap<Arc<str>, u64>,
}

/// Since when the members have differed.
#[derive(Debug, Default)]
pub(super) struct Divergence {
    /// By aspect: `files`, `databases` or `verdicts`.
    aspects: BTreeMap<&'static str, Instant>,
    /// The peers whose dynamic records differ from ours, each with its digest and when that was first seen.
    records: HashMap<Arc<str>, (String, Instant)>,
}

/// A value that members compare. It is empty if a member does not report it.
type ComparedValue = fn(&MemberSummary) -> String;

/// The aspects in which members may differ: the name, what alerts call it, and the values to compare.
const ASPECTS: [(&str, &str, &[ComparedValue]); 3] = [
    (
        "files",
        "configuration",
        &[
            |summary| format!("{:?}", summary.serials),
            |summary| summary.zone_records.clone(),
            |summary| summary.settings.clone(),
        ],
    ),
    ("databases", "GeoIP data", &[|summary| summary.geoip.clone()]),
    ("verdicts", "node health status", &[|summary| summary.verdicts.clone()]),
];

/// Digests the networks in routing rules. This is slow with large prefix files.
pub fn rule_networks_digest(plan: &Plan) -> u64 {
    let rules = plan
        .policies
        .iter()
        .flat_map(|policy| &policy.rules)
        .filter(|rule| !matches!(rule.kind, RuleKind::Drain(_)));
    let networks: Vec<String> =
        rules.flat_map(|rule| rule.clients.listed_prefixes()).map(ToString::to_string).collect();
    if networks.is_empty() { 0 } else { stable_digest([networks.join(" ").as_bytes()]) }
}

/// Digests the verdicts that answers are based on, for comparison with peers. A suspect node counts as up.
/// Nodes that have left an inventory are omitted, because a server that started later never had them.
fn verdicts_digest(snapshot: &Snapshot) -> u64 {
    let letter = |target: &TargetState| match target.effective_verdict {
        Verdict::Up | Verdict::Suspect { .. } => b'u',
        // Members compare the digest across versions, so these letters must not change.
        Verdict::Down if !target.is_starting => b'd',
        Verdict::Down | Verdict::Unknown => b'n',
    };
    let is_shared = |state: &&TargetState| {
        let cluster = snapshot.plan.inventory.cluster(state.target.cluster);
        !cluster.nodes[usize::from(state.target.node)].origin.is_delisted()
    };
    let targets = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let letters: Vec<u8> = targets.filter(is_shared).map(letter).collect();
    stable_digest([&letters[..]])
}

fn latest_summary(peer: &FleetMember) -> &MemberSummary {
    let newest = &peer.unconfirmed_state().summary;
    if newest.settings.is_empty() { &peer.state().summary } else { newest }
}

impl LocalMember {
    /// Publishes what this server serves, so that peers can detect differences.
    pub fn publish_summary(&mut self, snapshot: &Snapshot, mut inputs: SummaryInputs, time: CurrentTime) {
        let plan = &snapshot.plan;
        inputs.geoip_checksums.sort_unstable();
        let serials =
            plan.served_zones.iter().filter(|zone| !zone.has_generated_serials()).take(MAX_PUBLISHED_SERIALS);
        let overrides = snapshot.overrides.iter().chain(&snapshot.scheduled);
        let zone_records = plan
            .served_zones
            .iter()
            .map(|zone| zone.records_digest)
            .fold(inputs.rule_networks_digest, u64::wrapping_add);
        self.summary = MemberSummary {
            version: plan.settings.version.clone(),
            commit: snapshot.commit.as_ref().map(ToString::to_string),
            zone_records: format!("{zone_records:016x}"),
            settings: plan.settings_digest(),
            geoip: format!("{:016x}", stable_digest([format!("{:?}", inputs.geoip_checksums).as_bytes()])),
            databases: inputs.databases,
            serials: serials.map(|zone| (zone.origin.to_string(), zone.serial)).collect(),
            verdicts: format!("{:016x}", verdicts_digest(snapshot)),
            records: format!("{:016x}", inputs.records_digest),
            local_overrides: overrides.filter(|runtime| runtime.stamp.is_none()).count(),
        };
        self.publish_if_changed(SUMMARY_KEY, &to_json(&self.summary), GossipPriority::Normal, time);
    }

    /// Returns the commits of the reachable peers. Empty during a fleet-wide rollback, which puts all members on one commit
    /// even if their summaries do not show that yet.
    pub fn peer_commits(&self, now: Instant) -> Vec<PeerCommit> {
        if self.is_fleet_pinned() {
            return Vec::new();
        }

        let mut commits = Vec::new();
        for (name, peer) in self.peers.iter() {
            if self.is_reachable(name, peer, now)
                && let Some(id) = latest_summary(peer).commit.as_deref()
            {
                commits.push(PeerCommit { member: Arc::clone(name), id: id.into() });
            }
        }
        commits
    }

    /// Returns the fleet's section of `/status`, with this server listed first.
    pub fn status_json(&self, digests: &RecordDigests, now: Instant) -> Value {
        let records = format!("{:016x}", digests.local);
        let differing = self.differing_records(digests, now);
        let differences = self.list_differences(&differing, now);
        let row = |name: &str, region: &str, summary: &MemberSummary| {
            let mut json = json!(summary);
            if let Some(aspects) = differences.get(name) {
                json["differs"] = json!(aspects);
            }
            if let Some(fields) = json.as_object_mut() {
                fields.remove("effective_settings");
            }
            json["files"] = summary.settings.as_str().into();
            json["settings"] = summary.settings.as_str().into();
            json["server"] = name.into();
            json["region"] = region.into();
            json
        };

        let mut local_row = row(&self.settings.name, &self.settings.region, &self.summary);
        local_row["heard"] = true.into();
        local_row["lacks"] = 0.into();
        local_row["clock_ahead_s"] = 0.0.into();
        local_row["records"] = records.clone().into();
        let mut servers = vec![local_row];

        let unknown = self.never_seen_peers();
        let never_seen = FleetMember::default();
        let current_commands = self
            .commands
            .commands()
            .filter(|signed| !self.commands.has_long_ended(&signed.envelope, self.pruned_at.unix_time));
        for (name, peer) in self.peers.iter().chain(unknown.iter().map(|name| (name, &never_seen))) {
            let region = peer.raw_value(REGION_KEY).map_or("", |region| region);
            let mut json = row(name, region, latest_summary(peer));

            let is_reachable = self.is_reachable(name, peer, now);
            if is_reachable {
                json["records"] = differing.get(name).unwrap_or(&records).clone().into();
            }
            json["heard"] = is_reachable.into();
            json["heard_s_ago"] =
                peer.last_seen.map(|time| now.saturating_duration_since(time).as_secs()).into();
            json["linked"] = self.is_connected(name).into();
            json["lacks"] =
                current_commands.clone().filter(|command| !has_command(peer, command)).count().into();
            json["clock_ahead_s"] = ((peer.clock_offset_ms as f64 / 100.0).round() / 10.0).into();
            servers.push(json);
        }

        let differ =
            self.divergence.aspects.keys().copied().chain((!differing.is_empty()).then_some("records"));
        json!({
            "server": &*self.settings.name,
            "alone": self.quorum.peers.is_empty(),
            "differ": differ.collect::<Vec<_>>(),
            "servers": servers,
        })
    }

    /// Writes the metrics about the peers' reachability and the differences between members.
    pub fn write_metrics(&self, text: &mut Exposition, digests: &RecordDigests, now: Instant) {
        let help = "Whether another nameserver in the fleet is reachable (1) or not (0).";
        let mut family = text.family("steerdns_fleet_heard", metrics::MetricKind::Gauge, help);
        for (name, peer) in self.peers.iter() {
            family.add_sample(&[("server", name)], u64::from(peer.is_alive(now)));
        }
        let help = "Whether the nameservers in the fleet are inconsistent (1) or not (0). The comparison \
                    covers the configuration, GeoIP databases, health status and dynamic records.";
        let mut family = text.family("steerdns_fleet_differs", metrics::MetricKind::Gauge, help);
        for (aspect, ..) in ASPECTS {
            family.add_sample(&[("what", aspect)], u64::from(self.divergence.aspects.contains_key(aspect)));
        }
        family
            .add_sample(&[("what", "records")], u64::from(!self.differing_records(digests, now).is_empty()));
    }

    /// Returns the conditions about unreachable members, and about differences that have lasted too long.
    pub fn alert_conditions(&mut self, digests: &RecordDigests, time: CurrentTime) -> Vec<AlertCondition> {
        let now = time.instant;
        let mut conditions = Vec::new();
        let mut report = |kind, label, age: Duration, summary: String| {
            conditions.push(AlertCondition::new(
                AlertKey { kind, labels: vec![label] },
                sanitize_line(&summary),
                time.unix_time.saturating_sub(age),
            ));
        };

        let server = |name: &Arc<str>| (AlertLabel::Nameserver, Arc::clone(name));
        let silence =
            |peer: &FleetMember| now.saturating_duration_since(peer.last_seen.unwrap_or(self.started_at));
        let unknown = self.never_seen_peers();
        let never_seen = FleetMember::default();
        let peers = || self.peers.iter().chain(unknown.iter().map(|name| (name, &never_seen)));
        let shortest_silence = peers().map(|(_, peer)| silence(peer)).min();
        if let Some(age) = shortest_silence.filter(|age| *age >= SILENCE_TIMEOUT) {
            let summary =
                "this nameserver cannot reach any other fleet member and is relying on its own health checks";
            report(AlertKind::NameserverAlone, server(&self.settings.name), age, summary.into());
        } else {
            for (name, peer) in peers().filter(|(_, peer)| silence(peer) >= SILENCE_TIMEOUT) {
                let summary = format!("nameserver {name} is unreachable from the rest of the fleet");
                report(AlertKind::NameserverSilent, server(name), silence(peer), summary);
            }
        }

        for (aspect, subject, values) in ASPECTS {
            // With different configurations, the verdicts are for different nodes.
            let is_comparable = aspect != "verdicts" || !self.divergence.aspects.contains_key("files");
            let outliers: BTreeSet<_> =
                values.iter().flat_map(|value| self.find_outliers(*value, now)).collect();
            if outliers.is_empty() || !is_comparable {
                self.divergence.aspects.remove(aspect);
                continue;
            }

            let age = now.saturating_duration_since(*self.divergence.aspects.entry(aspect).or_insert(now));
            let grace_period = match aspect {
                "verdicts" => VERDICT_GRACE_PERIOD,
                _ => ROLLOUT_GRACE_PERIOD + 2 * self.settings.fetch_interval,
            };
            if age >= grace_period {
                let has_majority =
                    outliers.len() <= self.peers.iter().filter(|(_, peer)| peer.is_alive(now)).count();
                let names = format_list(&Vec::from_iter(outliers), "and");
                let summary = match has_majority {
                    true => format!("the {subject} on {names} differs from the rest of the fleet"),
                    false => format!("the {subject} differs between {names}"),
                };
                report(AlertKind::FleetDiffers, (AlertLabel::Difference, aspect.into()), age, summary);
            }
        }

        if let Some((names, age)) = self.find_stale_peers(digests, now) {
            let names = format_list(&names, "and");
            let summary = format!("the dynamic records on {names} differ from those on this nameserver");
            report(AlertKind::FleetDiffers, (AlertLabel::Difference, "records".into()), age, summary);
        }
        conditions
    }

    /// Returns the aspects for which the alerts would name each member. `records` is the result of `differing_records`.
    fn list_differences(
        &self,
        records: &BTreeMap<Arc<str>, String>,
        now: Instant,
    ) -> BTreeMap<Arc<str>, BTreeSet<&'static str>> {
        let mut differences: BTreeMap<Arc<str>, BTreeSet<&'static str>> = BTreeMap::new();
        for (aspect, _, values) in ASPECTS {
            if !self.divergence.aspects.contains_key(aspect) {
                continue;
            }
            for name in values.iter().flat_map(|value| self.find_outliers(*value, now)) {
                differences.entry(name).or_default().insert(aspect);
            }
        }

        for (name, _) in records.iter().filter(|(_, digest)| !digest.is_empty()) {
            differences.entry(Arc::clone(name)).or_default().insert("records");
        }
        differences
    }

    /// Returns the digests of the reachable peers whose dynamic records are different or unknown.
    fn differing_records(&self, digests: &RecordDigests, now: Instant) -> BTreeMap<Arc<str>, String> {
        let local = format!("{:016x}", digests.local);
        let reachable = self.peers.iter().filter(|(name, peer)| self.is_reachable(name, peer, now));
        let peer_digests = reachable.map(|(name, peer)| {
            let direct = digests.peers.get(name).map(|digest| format!("{digest:016x}"));
            (Arc::clone(name), direct.unwrap_or_else(|| peer.state().summary.records.clone()))
        });
        peer_digests.filter(|(_, digest)| *digest != local).collect()
    }

    /// Returns the peers whose dynamic records have differed for too long without changing, and the longest such
    /// time. Under a steady flow of updates, digests differ most of the time, which is not a fault.
    fn find_stale_peers(
        &mut self,
        digests: &RecordDigests,
        now: Instant,
    ) -> Option<(Vec<Arc<str>>, Duration)> {
        let differing = self.differing_records(digests, now);
        self.divergence.records.retain(|name, (digest, _)| differing.get(name) == Some(digest));
        let mut stale = Vec::new();
        for (name, digest) in differing.into_iter().filter(|(_, digest)| !digest.is_empty()) {
            let (_, since) = self.divergence.records.entry(Arc::clone(&name)).or_insert((digest, now));
            let age = now.saturating_duration_since(*since);
            if age >= ROLLOUT_GRACE_PERIOD {
                stale.push((name, age));
            }
        }
        let longest = stale.iter().map(|(_, age)| *age).max()?;
        Some((stale.into_iter().map(|(name, _)| name).collect(), longest))
    }

    /// Returns the reachable members whose value differs from the most common one, or all if none is.
    fn find_outliers(&self, extract: ComparedValue, now: Instant) -> Vec<Arc<str>> {
        let alive = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.is_alive(now) && !peer.state().summary.settings.is_empty());
        let summaries = alive.map(|(name, peer)| (name, &peer.state().summary));
        let mut groups: BTreeMap<String, Vec<Arc<str>>> = BTreeMap::new();
        for (name, summary) in summaries.chain([(&self.settings.name, &self.summary)]) {
            groups.entry(extract(summary)).or_default().push(Arc::clone(name));
        }
        groups.remove("");
        let mut groups: Vec<Vec<Arc<str>>> = groups.into_values().collect();
        groups.sort_by_key(|names| Reverse(names.len()));
        let is_tied = groups.len() > 1 && groups[0].len() == groups[1].len();
        groups.into_iter().skip(usize::from(!is_tied)).flatten().collect()
    }
}
