//! The drill under way: the nodes whose probes fail, and when targets and addresses reacted.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use serde_json::{Value, json};
use tokio::sync::watch;

use super::alerting::unix_now;
use super::drill_requests::{DrillCommand, DrillRequest, addresses, selectors};
use super::listening::chance;
use crate::files::text::duration;
use crate::health::drill::{DRILL_POLL_TIMEOUT, DrilledNodes, MAX_DRILL_DURATION};
use crate::health::overrides::MAX_TEXT_CHARS;
use crate::health::target::TargetKey;
use crate::health::verdict::Verdict;
use crate::io::admin::events::EventKind;
use crate::io::probe::runner::DrillReceiver;
use crate::places::cluster::{IpFamily, format_address};
use crate::server::stats::Stats;
use crate::serving::impact::clients::{describe_names_losing_answers, find_routes_losing_answers};
use crate::serving::plan::ServiceRoute;
use crate::serving::publisher::Publisher;
use crate::serving::publisher::changes::StateChanges;
use crate::serving::snapshot::{PoolSnapshot, Snapshot};
use crate::steering::choose::PoolStatus;

/// How many targets and addresses a report lists.
const TARGETS_MAX: usize = 1000;

/// The drill under way, or the last one.
pub(super) struct Drilling {
    stats: Arc<Stats>,
    /// The nodes whose probes fail, for the prober.
    nodes: watch::Sender<Option<Arc<DrilledNodes>>>,
    last: Option<Rehearsal>,
}

/// A drill, and its measurements.
struct Rehearsal {
    /// A random number, known only to whoever began it.
    id: u64,
    kill: Vec<String>,
    who: String,
    began: Instant,
    /// When the drill's time is up.
    end: Instant,
    /// When the drill's command last asked for a report.
    looked: Instant,
    /// When the drill ended, and why.
    ended: Option<(Instant, &'static str)>,
    targets: BTreeMap<TargetKey, TargetTimes>,
    /// The addresses that were in answers when the drill began.
    addresses: BTreeMap<IpAddr, AddressTimes>,
}

/// When a target's verdict changed.
#[derive(Default)]
struct TargetTimes {
    suspect: Option<Instant>,
    down: Option<Instant>,
    /// When the target was up again after the end of the drill.
    up: Option<Instant>,
}

/// When an address left the answers of its cluster, and when it came back after the drill.
struct AddressTimes {
    cluster: Arc<str>,
    removed: Option<Instant>,
    back: Option<Instant>,
}

impl Drilling {
    /// No drill yet; and the receiver for the prober.
    pub(super) fn new(stats: Arc<Stats>) -> (Drilling, DrillReceiver) {
        let (nodes, drill) = watch::channel(None);
        (Drilling { stats, nodes, last: None }, drill)
    }

    /// Serves a request, and gives the report of the drill.
    pub(super) fn serve(
        &mut self,
        command: &DrillCommand,
        publisher: &Publisher,
        before: &Snapshot,
        now: Instant,
    ) -> Result<Value, String> {
        match command {
            DrillCommand::Begin(request) => self.begin(request, publisher, before, now),
            DrillCommand::Watch(id) => {
                id.map_or(Ok(()), |id| self.check_id(id))?;
                if let Some(last) = self.running().filter(|_| id.is_some()) {
                    last.looked = now;
                    let until = last.until();
                    let later = |nodes: &mut Option<Arc<DrilledNodes>>| {
                        *nodes = nodes.as_ref().map(|nodes| Arc::new(nodes.with_end_time(until)));
                    };
                    self.nodes.send_modify(later);
                }
                self.report(now)
            }
            DrillCommand::End(id) => {
                self.check_id(*id)?;
                self.end("an operator ended it", now);
                self.report(now)
            }
        }
    }

    /// Checks that the last drill has this ID.
    fn check_id(&self, id: u64) -> Result<(), String> {
        let is_it = self.last.as_ref().is_some_and(|last| last.id == id);
        is_it.then_some(()).ok_or_else(|| "this drill is over".into())
    }

    fn running(&mut self) -> Option<&mut Rehearsal> {
        self.last.as_mut().filter(|last| last.ended.is_none())
    }

    fn begin(
        &mut self,
        request: &DrillRequest,
        publisher: &Publisher,
        before: &Snapshot,
        now: Instant,
    ) -> Result<Value, String> {
        let plan = publisher.plan();
        let kill = selectors(&request.kill, &plan.inventory)?;
        let length = duration::parse_duration(&request.length)
            .filter(|length| !length.is_zero() && *length <= MAX_DRILL_DURATION);
        let length = length.ok_or_else(|| {
            format!("`{}` is no length of a drill: write e.g. `60s`, at most 10m", request.length)
        })?;
        if let Some(last) = self.running() {
            let (kill, left) = (last.kill.join(", "), last.end.saturating_duration_since(now).as_secs());
            return Err(format!("a drill by {} is under way: {kill}, for {left} s more", last.who));
        }
        if before.isolated_since.is_some() {
            return Err("this server doubts its own network, so a drill would prove nothing".into());
        }
        let felled = addresses(plan, &kill);
        // A drill cannot measure addresses that are in no answer: the node is drained or down, or its family has no answers.
        let answered = |address: &IpAddr| is_answered(before, &felled[address].0, *address);
        let (answered, others): (Vec<IpAddr>, Vec<IpAddr>) = felled.keys().copied().partition(answered);
        if answered.is_empty() {
            return Err("none of these nodes is in an answer now: there is nothing to rehearse".into());
        }
        let dead = |target: &_| kill.iter().any(|of| of.matches_target(&plan.inventory, target));
        let after = publisher.simulate_failure(dead, now);
        let left = find_routes_losing_answers(before, &after);
        let name = |route: &&ServiceRoute| {
            let owner = &plan.services[route.service.0 as usize].owner;
            format!("{owner} {}", route.rtype_name())
        };
        let left: Vec<String> =
            left.iter().map(name).chain(describe_names_losing_answers(before, &after)).collect();
        if !left.is_empty() && !request.force {
            return Err(format!(
                "clients of {} would get no answer: choose fewer nodes, or use --force",
                left.join(", ")
            ));
        }
        let hit = plan.routes.iter().filter(|route| {
            let cluster = |key: &Arc<str>| plan.inventory.find_id(key);
            let policy = plan.services[route.service.0 as usize].policy;
            let clusters = &plan.policies[usize::from(policy.0)].clusters;
            felled.iter().any(|(ip, (key, _))| {
                IpFamily::from_address(*ip) == route.family
                    && cluster(key).is_some_and(|id| clusters.contains(&id))
            })
        });
        let services: Vec<Value> =
            hit.map(|route| json!({ "service": name(&route), "ttl_s": route.ttl_secs })).collect();
        let nodes: BTreeSet<_> = felled.values().cloned().collect();
        let named: Vec<String> = kill.iter().map(ToString::to_string).collect();
        let mut report = json!({
            "kill": named,
            "nodes": nodes.iter().map(|(cluster, node)| format!("{cluster}/{node}")).collect::<Vec<_>>(),
            "addresses": answered.iter().copied().map(format_address).collect::<Vec<_>>(),
            "not_in_answers": others.iter().map(|address| {
                let (cluster, node) = &felled[address];
                format!("{cluster}/{node} {}", format_address(*address))
            }).collect::<Vec<_>>(),
            "for_s": length.as_secs_f64(),
            "services": services,
            "left": left,
        });
        if request.dry {
            report["state"] = "dry".into();
            return Ok(report);
        }
        let who: String = request.who.chars().filter(|c| !c.is_control()).take(MAX_TEXT_CHARS).collect();
        let gone =
            |ip: &IpAddr| (*ip, AddressTimes { cluster: felled[ip].0.clone(), removed: None, back: None });
        let held = before.pools.iter().flat_map(|pools| &pools.targets);
        let falls = held.filter(|held| {
            let key = &held.target.spec.key;
            dead(&held.target)
                && answered.contains(&key.address)
                && held.local_verdict.verdict != Verdict::Down
        });
        let last = Rehearsal {
            // 53 bits: every JSON reader keeps such a number exact.
            id: chance().map_err(|error| error.to_string())? >> 11,
            kill: named,
            began: now,
            end: now + length,
            looked: now,
            ended: None,
            targets: falls.map(|held| (held.target.spec.key.clone(), TargetTimes::default())).collect(),
            addresses: answered.iter().map(gone).collect(),
            who,
        };
        let (kill, who, length) = (last.kill.join(", "), &last.who, duration::format_duration(length));
        self.log(&kill, who, &format!("drill started: all probes of {kill} fail for {length}"));
        let what = format!("a drill by {who}, for {length}");
        self.nodes.send_replace(Some(Arc::new(DrilledNodes::new(nodes, last.until(), &what))));
        report["state"] = "running".into();
        report["id"] = last.id.into();
        self.last = Some(last);
        Ok(report)
    }

    fn end(&mut self, why: &'static str, now: Instant) {
        let Some(last) = self.running() else { return };
        last.ended = Some((now, why));
        let (kill, who) = (last.kill.join(", "), last.who.clone());
        self.nodes.send_replace(None);
        self.log(&kill, &who, &format!("drill of {kill} ended: {why}"));
    }

    /// Logs a sentence, and adds it to the events.
    fn log(&self, kill: &str, who: &str, what: &str) {
        tracing::warn!(%kill, %who, "{what}");
        self.stats.events().publish(unix_now(), EventKind::Drill, what, json!({ "kill": kill, "who": who }));
    }

    /// Notes when targets and addresses reacted to the drill, and ends it once that is due.
    pub(super) fn watch(&mut self, snapshot: &Snapshot, news: &StateChanges, now: Instant) {
        let Some(last) = &mut self.last else { return };
        let is_over = last.ended.is_some();
        for turned in &news.verdicts {
            let Some(seen) = last.targets.get_mut(&turned.spec.key) else { continue };
            let of = match turned.to {
                Verdict::Suspect { .. } => &mut seen.suspect,
                Verdict::Down => &mut seen.down,
                Verdict::Up if is_over => &mut seen.up,
                _ => continue,
            };
            of.get_or_insert(now);
        }
        for (address, gone) in &mut last.addresses {
            let holds = || is_answered(snapshot, &gone.cluster, *address);
            match gone.removed {
                None if !is_over && !holds() => gone.removed = Some(now),
                Some(_) if is_over && gone.back.is_none() && holds() => gone.back = Some(now),
                _ => {}
            }
        }
        let why = match () {
            () if is_over => return,
            () if now >= last.end => "its time is up",
            () if now >= last.until() => "nobody watches it any more",
            () if snapshot.isolated_since.is_some() => "this server doubts its own network",
            () => return,
        };
        self.end(why, now);
    }

    /// The report as JSON; all times are in seconds since the drill began.
    fn report(&self, now: Instant) -> Result<Value, String> {
        let last = self.last.as_ref().ok_or("there was no drill yet")?;
        let since = |at: Instant| at.saturating_duration_since(last.began).as_secs_f64();
        let targets = last.targets.iter().take(TARGETS_MAX).map(|(key, seen)| {
            json!({
                "cluster": &*key.cluster, "node": &*key.node, "address": format_address(key.address), "check": &*key.check,
                "suspect_s": seen.suspect.map(since), "down_s": seen.down.map(since), "up_s": seen.up.map(since),
            })
        });
        let addresses = last.addresses.iter().take(TARGETS_MAX).map(|(address, gone)| {
            let address = format_address(*address);
            json!({ "address": address, "removed_s": gone.removed.map(since), "back_s": gone.back.map(since) })
        });
        let report = json!({
            "state": if last.ended.is_some() { "over" } else { "running" },
            "elapsed_s": since(now),
            "ended_s": last.ended.map(|(at, _)| since(at)),
            "why": last.ended.map(|(_, why)| why),
            "targets": targets.collect::<Vec<_>>(),
            "addresses": addresses.collect::<Vec<_>>(),
        });
        Ok(report)
    }
}

impl Rehearsal {
    /// When the drill ends if nobody asks for a report any more.
    fn until(&self) -> Instant {
        self.end.min(self.looked + DRILL_POLL_TIMEOUT)
    }
}

/// Whether answers with this cluster may hold the address.
fn is_answered(snapshot: &Snapshot, cluster: &Arc<str>, address: IpAddr) -> bool {
    let Some(id) = snapshot.plan.inventory.find_id(cluster) else { return false };
    let pools = &snapshot.pools[usize::from(id.0)];
    // The only node of a cluster that is reached by name has a made-up address, which no answer holds.
    let is_named = snapshot.plan.inventory.cluster(id).target.is_some();
    let holds = |pool: &PoolSnapshot| match is_named {
        true => pool.pool.status == PoolStatus::Up && pool.slots.iter().any(|slots| *slots > 0),
        false => pool.sets.contains(address),
    };
    let kinds = snapshot.plan.pool_kinds.iter().zip(&pools.pools);
    kinds.into_iter().any(|(kind, pool)| kind.family == IpFamily::from_address(address) && holds(pool))
}
