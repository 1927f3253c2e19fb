//! What each server of the fleet serves, and whether they agree: for `/status`, metrics and alerts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Fleet, Known, said, views};
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{self, Exposition};
use crate::dns::wire::digest::stable_digest;
use crate::files::text::wording::format_list;
use crate::health::verdict::Verdict;
use crate::insight::alert::condition::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::insight::alert::message::format_date;
use crate::io::fleet::credentials::RENEWAL_WINDOW;
use crate::io::fleet::gossip::GossipPriority;
use crate::io::fleet::member_state::{MemberSummary, SUMMARY_KEY};
use crate::io::fleet::members::FleetMember;
use crate::serving::plan::Plan;
use crate::serving::snapshot::{Snapshot, TargetState};

/// The most zones whose serials are told.
const SERIALS_MAX: usize = 50;
/// A silent server is reported after this long.
const SILENT_AFTER: Duration = Duration::from_secs(60);
/// Files and databases may differ for this long, beyond two intervals at which commits are fetched.
const ROLLED_OUT_WITHIN: Duration = Duration::from_secs(600);
/// Verdicts may differ for this long.
const AGREED_WITHIN: Duration = Duration::from_secs(60);
/// A certificate that was not renewed for this long after it could have been is reported.
const RENEWAL_LATE: Duration = Duration::from_secs(60 * 86_400);

/// A digest of what the files say.
fn digest_of(plan: &Plan) -> u64 {
    let mut json = plan.to_json(None);
    // The maps depend on the databases, too.
    json["maps"] = Value::Null;
    let clusters = json["clusters"].as_array_mut().into_iter().flatten().zip(&plan.inventory.clusters);
    clusters
        .filter(|(_, cluster)| cluster.writer.is_some())
        .for_each(|(written, _)| written["nodes"] = Value::Null);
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

/// A digest of the verdicts that answers use. Suspect counts as up.
fn verdicts(snapshot: &Snapshot) -> u64 {
    let letter = |held: &TargetState| match held.effective_verdict {
        Verdict::Up | Verdict::Suspect { .. } => b'u',
        Verdict::Down => b'd',
        Verdict::Unknown => b'n',
    };
    let letters: Vec<u8> = snapshot.pools.iter().flat_map(|pools| pools.targets.iter().map(letter)).collect();
    stable_digest([&letters[..]])
}

impl Fleet {
    /// Writes what this server serves, if that has changed.
    pub(super) async fn tell_facts(&self, own: &mut views::Own) {
        let snapshot = arc_swap::Guard::into_inner(self.shared.live.load());
        let plan = &snapshot.plan;
        let known =
            own.files.as_ref().filter(|(known, _)| known.is_from_same_load(plan)).map(|(_, files)| *files);
        let files = match known {
            Some(files) => files,
            None => {
                let of = Arc::clone(plan);
                // With thousands of services it takes a while.
                let Ok(files) = tokio::task::spawn_blocking(move || digest_of(&of)).await else { return };
                own.files = Some((Arc::clone(plan), files));
                files
            }
        };
        let mut geoip: Vec<u64> = self.shared.stats.sources().checksums().collect();
        geoip.sort_unstable();
        let databases = self.shared.stats.databases();
        let databases = databases.iter().map(|database| {
            let name = database.name.rsplit('/').next().unwrap_or_default();
            format!("{name} {}", format_date(database.built_at))
        });
        let serials = plan.served_zones.iter().filter(|zone| !zone.has_generated_serials()).take(SERIALS_MAX);
        let facts = MemberSummary {
            version: plan.settings.version.clone(),
            commit: snapshot.commit.as_ref().map(ToString::to_string),
            files: format!("{files:016x}"),
            geoip: format!("{:016x}", stable_digest([format!("{geoip:?}").as_bytes()])),
            databases: databases.collect(),
            serials: serials.map(|zone| (zone.origin.to_string(), zone.serial)).collect(),
            verdicts: format!("{:016x}", verdicts(&snapshot)),
            records: format!("{:016x}", self.records_digest()),
        };
        let text = serde_json::to_string(&facts).unwrap_or_default();
        self.update(SUMMARY_KEY, &text, GossipPriority::Normal);
        lock_ignore_poison(&self.known).own = facts;
    }

    /// The digest of this server's dynamic records, and those of the reachable servers whose digest is different or unknown.
    fn differing_records(&self) -> (String, BTreeMap<Arc<str>, String>) {
        let (direct, own) = (self.peer_digests(), format!("{:016x}", self.records_digest()));
        let (is_heard, known) = (self.hearing(), lock_ignore_poison(&self.known));
        let digests =
            known.members.iter().filter(|(name, member)| is_heard(name, member)).map(|(name, member)| {
                let direct = direct.get(name).map(|digest| format!("{digest:016x}"));
                (Arc::clone(name), direct.unwrap_or_else(|| member.state.summary.records.clone()))
            });
        let differing = digests.filter(|(_, digest)| *digest != own).collect();
        (own, differing)
    }

    /// All servers, this one first, as JSON.
    pub(in crate::server) fn status(&self) -> Value {
        let (links, is_heard) = (self.mesh.connected_peers(), self.hearing());
        let (records, differing) = self.differing_records();
        let (known, now) = (lock_ignore_poison(&self.known), Instant::now());
        let row = |name: &str, region: &str, facts: &MemberSummary| {
            let mut json = json!(facts);
            (json["server"], json["region"]) = (name.into(), region.into());
            json
        };
        let mut first =
            row(&self.signer.name, self.settings.region.as_deref().unwrap_or_default(), &known.own);
        (first["heard"], first["lacks"], first["clock_ahead_s"]) = (true.into(), 0.into(), 0.0.into());
        first["records"] = records.clone().into();
        let mut servers = vec![first];
        for (name, member) in known.members.iter() {
            let region = member.raw_value(views::REGION).map_or("", |region| region);
            let mut json = row(name, region, &member.state.summary);
            let lacks = known.book.commands().filter(|word| !said::has(member, word));
            if is_heard(name, member) {
                json["records"] = differing.get(name).unwrap_or(&records).clone().into();
            }
            json["heard"] = is_heard(name, member).into();
            json["heard_s_ago"] =
                member.last_seen.map(|at| now.saturating_duration_since(at).as_secs()).into();
            json["linked"] = links.iter().any(|(linked, _)| linked == name).into();
            json["lacks"] = lacks.count().into();
            json["clock_ahead_s"] = ((member.clock_offset_ms as f64 / 100.0).round() / 10.0).into();
            servers.push(json);
        }
        json!({
            "server": &*self.signer.name,
            "alone": known.council.peers.is_empty(),
            "differ": known.differ.keys().copied().chain((!differing.is_empty()).then_some("records")).collect::<Vec<_>>(),
            "certificate_days_left": lock_ignore_poison(&self.credentials).remaining_validity().as_secs() / 86_400,
            "servers": servers,
        })
    }

    /// Writes the metrics of the fleet.
    pub(in crate::server) fn expose(&self, text: &mut Exposition) {
        let (_, differing) = self.differing_records();
        let (known, now) = (lock_ignore_poison(&self.known), Instant::now());
        let up = |member: &FleetMember| u64::from(member.is_alive(now));
        let help = "Whether another nameserver of the fleet is heard.";
        let mut family = text.family("steerdns_fleet_heard", metrics::MetricKind::Gauge, help);
        for (name, member) in known.members.iter() {
            family.add_sample(&[("server", name)], up(member));
        }
        let help = "Whether the nameservers of the fleet serve different files, databases, verdicts or dynamic records.";
        let mut family = text.family("steerdns_fleet_differs", metrics::MetricKind::Gauge, help);
        for what in ["files", "databases", "verdicts"] {
            family.add_sample(&[("what", what)], u64::from(known.differ.contains_key(what)));
        }
        family.add_sample(&[("what", "records")], u64::from(!differing.is_empty()));
        let help = "How long the certificate of this nameserver in its fleet still lasts.";
        let left = lock_ignore_poison(&self.credentials).remaining_validity().as_secs();
        text.family("steerdns_fleet_certificate_seconds", metrics::MetricKind::Gauge, help)
            .add_sample(&[], left);
        for (way, octets) in ["sent", "received"].into_iter().zip(&self.mesh.traffic_bytes) {
            let help = format!("Octets that this nameserver {way} in its fleet.");
            let name = format!("steerdns_fleet_{way}_bytes_total");
            text.family(&name, metrics::MetricKind::Counter, &help)
                .add_sample(&[], octets.load(Ordering::Relaxed));
        }
    }

    /// What is wrong with the fleet.
    pub(in crate::server) fn conditions(&self, unix: Duration) -> Vec<AlertCondition> {
        let (_, differing) = self.differing_records();
        let (mut known, now) = (lock_ignore_poison(&self.known), Instant::now());
        let condition = |kind, label, since: Duration, summary: String| AlertCondition {
            identity: AlertKey { kind, labels: vec![label] },
            summary: sanitize_line(&summary),
            since: unix.saturating_sub(since),
            place: None,
            is_inhibited: false,
        };
        let server = |name: &Arc<str>| (AlertLabel::Nameserver, Arc::clone(name));
        let mut found = Vec::new();
        let quiet =
            |member: &FleetMember| now.saturating_duration_since(member.last_seen.unwrap_or(self.began));
        let silent: Vec<_> =
            known.members.iter().filter(|(_, member)| quiet(member) >= SILENT_AFTER).collect();
        if !silent.is_empty() && silent.len() == known.members.iter().count() {
            let since = silent.iter().map(|(_, member)| quiet(member)).min().unwrap_or_default();
            let what = "this nameserver hears no other of its fleet: it goes on with its own view".to_owned();
            found.push(condition(AlertKind::NameserverAlone, server(&self.signer.name), since, what));
        } else {
            found.extend(silent.into_iter().map(|(name, member)| {
                let what = format!("nameserver {name} is silent: the others of its fleet do not hear it");
                condition(AlertKind::NameserverSilent, server(name), quiet(member), what)
            }));
        }
        for (what, limit, odd) in known.odd_ones(&self.signer.name, now) {
            let since = *known.differ.entry(what).or_insert(now);
            let since = now.saturating_duration_since(since);
            let late = if what == "verdicts" { Duration::ZERO } else { 2 * self.fetched_every };
            if since >= limit + late {
                let summary = format!(
                    "{} differ from the other nameservers of the fleet in their {what}",
                    format_list(&odd, "and")
                );
                found.push(condition(
                    AlertKind::FleetDiffers,
                    (AlertLabel::Difference, what.into()),
                    since,
                    summary,
                ));
            }
        }
        if let Some((names, since)) = known.stale_ones(differing, now) {
            let summary = format!(
                "the dynamic records of {} differ from those of this nameserver",
                format_list(&names, "and")
            );
            found.push(condition(
                AlertKind::FleetDiffers,
                (AlertLabel::Difference, "records".into()),
                since,
                summary,
            ));
        }
        let left = lock_ignore_poison(&self.credentials).remaining_validity();
        if left + RENEWAL_LATE < RENEWAL_WINDOW {
            let days = left.as_secs() / 86_400;
            let what = format!(
                "the certificate of nameserver {} in its fleet expires in {days} days, and is not renewed: the server with \
                 the authority's key does so",
                self.signer.name
            );
            found.push(condition(
                AlertKind::FleetCertificate,
                server(&self.signer.name),
                RENEWAL_WINDOW - RENEWAL_LATE - left,
                what,
            ));
        }
        found
    }
}

/// An aspect in which servers may differ: its name, for how long they may differ in it, and the value to compare.
type Aspect = (&'static str, Duration, fn(&MemberSummary) -> String);

impl Known {
    /// The servers whose dynamic records have differed for too long without changing, and for how long. A steady flow of updates makes
    /// digests differ most of the time, which is not a fault.
    fn stale_ones(
        &mut self,
        differing: BTreeMap<Arc<str>, String>,
        now: Instant,
    ) -> Option<(Vec<Arc<str>>, Duration)> {
        self.stale_records.retain(|name, (digest, _)| differing.get(name) == Some(digest));
        let mut stale = Vec::new();
        for (name, digest) in differing.into_iter().filter(|(_, digest)| !digest.is_empty()) {
            let (_, since) = self.stale_records.entry(Arc::clone(&name)).or_insert((digest, now));
            let age = now.saturating_duration_since(*since);
            stale.extend((age >= ROLLED_OUT_WITHIN).then_some((name, age)));
        }
        let longest = stale.iter().map(|(_, age)| *age).max()?;
        Some((stale.into_iter().map(|(name, _)| name).collect(), longest))
    }

    /// The aspects in which the servers that are heard differ, for how long they may, and the servers in the minority.
    /// Forgets differences that are over.
    fn odd_ones(
        &mut self,
        own_name: &Arc<str>,
        now: Instant,
    ) -> Vec<(&'static str, Duration, Vec<Arc<str>>)> {
        let heard = self.members.iter().filter(|(_, member)| member.is_alive(now));
        let told = heard.map(|(name, member)| (name, &member.state.summary));
        let told = told.filter(|(_, facts)| !facts.files.is_empty());
        let all: Vec<(&Arc<str>, &MemberSummary)> = told.chain([(own_name, &self.own)]).collect();
        let aspects: [Aspect; 3] = [
            ("files", ROLLED_OUT_WITHIN, |facts| format!("{} {:?}", facts.files, facts.serials)),
            ("databases", ROLLED_OUT_WITHIN, |facts| facts.geoip.clone()),
            ("verdicts", AGREED_WITHIN, |facts| facts.verdicts.clone()),
        ];
        let mut odd = Vec::new();
        for (what, limit, of) in aspects {
            let mut groups: BTreeMap<String, Vec<Arc<str>>> = BTreeMap::new();
            for (name, facts) in &all {
                groups.entry(of(facts)).or_default().push(Arc::clone(name));
            }
            // With other files, verdicts are about other nodes.
            if groups.len() < 2 || what == "verdicts" && self.differ.contains_key("files") {
                self.differ.remove(what);
                continue;
            }
            let most = groups.values().map(Vec::len).max().unwrap_or_default();
            let kept = groups.iter().find(|(_, names)| names.len() == most).map(|(key, _)| key.clone());
            let others = groups.into_iter().filter(|(key, _)| Some(key) != kept.as_ref());
            let mut names: Vec<Arc<str>> = others.flat_map(|(_, names)| names).collect();
            names.sort_unstable();
            odd.push((what, limit, names));
        }
        odd
    }
}
