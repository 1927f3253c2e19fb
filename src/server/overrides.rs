//! Overrides by command: their requests, what they mean for viewers, and their file.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

mod set_time;

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::set_time::wait;
use super::alerting::unix_now;
use super::failback;
use super::keeping::Keeper;
use super::requests::Reply;
use crate::files::clusters::selectors::resolve_selector;
use crate::files::text::duration;
use crate::files::text::wording;
use crate::health::overrides::{
    ClearScope, MAX_OVERRIDES, MAX_TEXT_CHARS, NodeSelector, OverrideChange, OverrideEvent, OverrideStage,
    RuntimeOverride, ScheduledStart,
};
use crate::io::admin::events::EventKind;
use crate::io::state::{self, OVERRIDES_FILE};
use crate::places::cluster::OverrideKind;
use crate::server::stats::Stats;
use crate::serving::impact::clients::describe_names_losing_answers;
use crate::serving::impact::estimate::{ClusterEstimate, FailoverEstimate, estimate_failover};
use crate::serving::plan::ServiceGroup;
use crate::serving::publisher::Publisher;
use crate::serving::snapshot::Snapshot;

/// The longest time that an override may name. One for longer has no end, or stands in the files.
const LENGTH_MAX: Duration = Duration::from_secs(366 * 86_400);

/// How many targets a sentence names.
const NAMED_MAX: usize = 5;

/// The request of `steerdns drain`, `down`, `up` and `clear`, and of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OverrideRequest {
    /// The nodes: see [`NodeSelector`].
    pub target: String,
    /// `drain`, `down`, `up`, or `clear`.
    pub verdict: String,
    /// The operator's reason; needed unless it clears.
    #[serde(default)]
    pub why: String,
    /// The operator's name.
    #[serde(default)]
    pub who: String,
    /// How long the override lasts, written as in files; empty: until it is cleared.
    #[serde(default, rename = "for")]
    pub length: String,
    /// When the override begins, e.g. `2027-01-10 02:00`, in UTC unless it names an offset; empty: now.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub at: String,
    /// Whether the override holds on this nameserver alone, though that is in a fleet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub here: bool,
    /// Whether the operator means it, even if a service loses its last node: see [`UNSURE`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub yes: bool,
}

/// The end of the refusal of an override that leaves a service without a node, with `[reload] losses = "hold"`.
pub const UNSURE: &str = "`--yes` says that you mean it";

/// The effect of an override on viewers. The publishing task only makes the Snapshots without and with it: comparing them takes long with
/// thousands of services, so the request does that on a thread of its own.
#[derive(Debug)]
pub(super) struct Effect {
    /// The nodes, their number, the override and its end.
    what: String,
    /// The Snapshots without and with the override; `None`: it takes no node out of the answers.
    worlds: Option<Box<[Snapshot; 2]>>,
    /// The services that lose their last node, and the clusters that get too few nodes, a line each.
    missed: String,
    /// Whether a service loses its last node.
    pub(super) is_last: bool,
    /// Why the override is not on the disk.
    unwritten: Option<String>,
    /// The change, with its target as the inventory has it.
    pub(super) change: OverrideChange,
}

impl Effect {
    /// A change that was made on another nameserver of the fleet, whose operator knows its effect.
    pub(super) fn elsewhere(change: OverrideChange) -> Effect {
        Effect {
            what: "in force".into(),
            worlds: None,
            missed: String::new(),
            is_last: false,
            unwritten: None,
            change,
        }
    }

    /// Why an override that takes the last node of a service away is not given, and how an operator says that it is meant.
    pub(super) fn unsure(&self) -> String {
        format!("{}: not done{}\n{UNSURE}", self.what, self.missed)
    }

    /// The effect as text.
    ///
    /// # Errors
    /// The override is in force, but not on the disk: the same text, and why.
    pub(super) fn words(self) -> Result<String, String> {
        let Effect { what, worlds, missed, unwritten, change, .. } = self;
        let moves = worlds.map(|worlds| moves(&worlds[0], &worlds[1])).unwrap_or_default();
        let is_scheduled = matches!(&change, OverrideChange::Set(given) if given.scheduled_start.is_some());
        let (is, health) = match is_scheduled {
            true if moves.is_empty() && missed.is_empty() => ("scheduled", ""),
            true => ("scheduled", "\nif the health of all nodes is then as it is now:"),
            false => ("in force", ""),
        };
        let words = format!("{what}{health}{moves}{missed}");
        match unwritten {
            None => Ok(words),
            Some(error) => Err(format!(
                "{words}\nit is {is}, but not on the disk, so a restart would forget it; the server keeps trying: {error}"
            )),
        }
    }
}

impl OverrideRequest {
    /// When the override begins, since 1970, if the request came at the time `asked` since then.
    pub(super) fn begins(&self, asked: Duration) -> Duration {
        set_time::parse(&self.at, asked).map_or(asked, Duration::from_millis)
    }

    /// Checks the request, and makes a change of it. The wall clock shows `shown` since 1970 at `now`.
    ///
    /// # Errors
    /// A sentence.
    pub fn change(&self, now: Instant, shown: Duration) -> Result<OverrideChange, String> {
        let target = NodeSelector::parse(&self.target)?;
        let verdict = &*self.verdict;
        if verdict == "clear" {
            return Ok(OverrideChange::Clear(
                target,
                if self.here { ClearScope::Local } else { ClearScope::All },
            ));
        }
        let no_override = || format!("`{verdict}` is no override: use `drain`, `down`, `up` or `clear`");
        let kind = OverrideKind::parse(verdict).ok_or_else(no_override)?;
        let why = one_line(&self.why);
        if why.is_empty() {
            return Err("give a reason: --why \"disk replaced\"".into());
        }
        let begins = match &*self.at {
            "" => None,
            text => Some(ScheduledStart::new(set_time::parse(text, shown)?, shown, now)),
        };
        let until = match &*self.length {
            "" => None,
            text => {
                let length = duration::parse_duration(text)
                    .filter(|length| !length.is_zero() && *length <= LENGTH_MAX);
                let wrong =
                    || format!("`{text}` is no length: write e.g. `30m`, `2h` or `7d`, at most a year");
                Some(begins.map_or(now, |begins| begins.instant) + length.ok_or_else(wrong)?)
            }
        };
        let who = one_line(&self.who);
        let who = if who.is_empty() { "unknown" } else { &*who };
        Ok(OverrideChange::Set(RuntimeOverride {
            target,
            kind,
            reason: (&*why).into(),
            operator: who.into(),
            since: now,
            scheduled_start: begins,
            until,
            stamp: None,
        }))
    }
}

/// An operator's text as one short line.
pub(super) fn one_line(words: &str) -> String {
    let plain: String =
        words.chars().take(MAX_TEXT_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    plain.trim().to_owned()
}

/// Resolves the target of a change (`sin-1` to `sin/sin-1`), and finds its effect.
///
/// # Errors
/// The change cannot be made: a sentence.
pub(super) fn prepare(
    publisher: &Publisher,
    change: OverrideChange,
) -> Result<(OverrideChange, Effect), String> {
    let inventory = &publisher.plan().inventory;
    match change {
        OverrideChange::Set(given) => {
            let target = resolve_selector(&given.target, inventory).map_err(|unclear| unclear.to_string())?;
            let (count, given) =
                (target.count_matching_nodes(inventory), RuntimeOverride { target, ..given });
            let overrides = publisher.overrides();
            let standing = overrides.active_overrides().chain(overrides.scheduled_overrides());
            let replaces = |standing: &RuntimeOverride| standing.identity() == given.identity();
            let (others, all) = standing
                .fold((0, 0), |(others, all), standing| (others + usize::from(!replaces(standing)), all + 1));
            if others >= MAX_OVERRIDES {
                return Err(format!("there are {all} overrides already: write some into the files"));
            }
            let end = match given.until {
                Some(until) => {
                    format!(
                        "for {}",
                        duration::format_duration(until.saturating_duration_since(given.start_time()))
                    )
                }
                None => "until it is cleared".into(),
            };
            let count = wording::format_count(count, "node");
            let begins = given.scheduled_start.map_or_else(String::new, |begins| {
                let left = begins.instant.saturating_duration_since(given.since);
                format!("at {}, in {}, ", set_time::shown(begins.unix_ms), wait(left))
            });
            let what = format!("{} ({count}): {} {begins}{end}", given.target, given.kind.keyword());
            let takes_out = |is_out: bool| {
                publisher.simulate_failure(
                    |target| is_out && given.target.matches_target(inventory, target),
                    given.since,
                )
            };
            let worlds = (given.kind != OverrideKind::Up).then(|| Box::new([false, true].map(takes_out)));
            let (missed, is_last) =
                worlds.as_ref().map(|worlds| missed(publisher, &given, worlds)).unwrap_or_default();
            let change = OverrideChange::Set(given);
            Ok((change.clone(), Effect { what, worlds, missed, is_last, unwritten: None, change }))
        }
        OverrideChange::Clear(written, reach) => {
            let overrides = publisher.overrides();
            let is_meant = |given: &&Arc<RuntimeOverride>| reach.includes(given.identity());
            let mut standing: Vec<&NodeSelector> = Vec::new();
            for given in overrides.active_overrides().chain(overrides.scheduled_overrides()).filter(is_meant)
            {
                if !standing.contains(&&given.target) {
                    standing.push(&given.target);
                }
            }
            // The target as written comes first, since its nodes may be gone from the files.
            let resolved = resolve_selector(&written, inventory).ok();
            let known = [Some(&written), resolved.as_ref()]
                .into_iter()
                .flatten()
                .find(|target| standing.contains(target));
            let returning = failback::returning(publisher, &written, reach).join("\n");
            match known {
                Some(target) => {
                    let is_its = |given: &&Arc<RuntimeOverride>| is_meant(given) && given.target == *target;
                    let stands = overrides.active_overrides().any(|given| is_its(&given));
                    let cleared = stands.then(|| format!("{target}: override cleared, probes decide again"));
                    let cancelled = overrides.scheduled_overrides().filter(is_its).map(|given| {
                        let at = given
                            .scheduled_start
                            .map(|begins| set_time::shown(begins.unix_ms))
                            .unwrap_or_default();
                        format!("{target}: {} at {at} cancelled", given.kind.keyword())
                    });
                    let returning = Some(returning).filter(|returning| !returning.is_empty());
                    let what = cleared.into_iter().chain(cancelled).chain(returning);
                    let what = what.collect::<Vec<_>>().join("\n");
                    let change = OverrideChange::Clear(target.clone(), reach);
                    Ok((change.clone(), Effect { what, ..Effect::elsewhere(change) }))
                }
                None if !returning.is_empty() => {
                    let change = OverrideChange::Clear(written, reach);
                    Ok((change.clone(), Effect { what: returning, ..Effect::elsewhere(change) }))
                }
                None if standing.is_empty() && reach == ClearScope::Local => {
                    Err("there are no overrides for this nameserver alone".into())
                }
                None if standing.is_empty() => Err("there are no overrides".into()),
                None => Err(format!("there is no override of `{written}`, only of {}", some_of(&standing))),
            }
        }
    }
}

/// Names the first targets, and counts the others.
fn some_of(targets: &[&NodeSelector]) -> String {
    let first: Vec<String> = targets.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    match targets.len().saturating_sub(NAMED_MAX) {
        0 => wording::format_list(&first, "and"),
        more => format!("{} and {more} more: see `steerdns overrides`", wording::format_list(&first, "and")),
    }
}

/// How many clusters a sentence names.
const CLUSTERS_NAMED: usize = 3;

/// The clusters to which clients move between two Snapshots, and how full these get, as a line; empty: no client moves.
fn moves(before: &Snapshot, after: &Snapshot) -> String {
    let inventory = &before.plan.inventory;
    let FailoverEstimate { takeovers: elsewhere, degraded: here } = estimate_failover(before, after);
    let cluster = |gets: &ClusterEstimate, share: Option<String>| {
        let full = gets.utilization.map(|full| format!("{:.0} % full then", full * 100.0));
        let words: Vec<String> = share.into_iter().chain(full).collect();
        let words = if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) };
        format!("{}{words}", inventory.cluster(gets.cluster).key)
    };
    let named = |all: &[ClusterEstimate], has_share: bool| {
        let share = |gets: &ClusterEstimate| has_share.then(|| format!("{:.0} %", gets.share * 100.0));
        let mut named: Vec<String> =
            all.iter().take(CLUSTERS_NAMED).map(|gets| cluster(gets, share(gets))).collect();
        if all.len() > CLUSTERS_NAMED {
            named.push(wording::format_count(all.len() - CLUSTERS_NAMED, "other cluster"));
        }
        named.join(", ")
    };
    match (&elsewhere[..], &here[..]) {
        ([], []) => String::new(),
        ([], here) => format!("\nits clients go to the other nodes of {}", named(here, false)),
        (elsewhere, _) => format!("\nits clients go to {}", named(elsewhere, elsewhere.len() > 1)),
    }
}

/// The services without a node that is up, and the clusters with fewer than `min_nodes`, because of this override: a line each. And whether
/// there is such a service.
fn missed(publisher: &Publisher, given: &RuntimeOverride, [before, after]: &[Snapshot; 2]) -> (String, bool) {
    let plan = publisher.plan();
    let (groups, short) = publisher.find_new_outages(after);
    let mut words = String::new();
    for id in short {
        let cluster = plan.inventory.cluster(id);
        let (key, least) = (&cluster.key, cluster.min_nodes);
        let _ = write!(
            words,
            "\n{key} then has fewer than {least} nodes (`min_nodes`): its viewers go to other clusters"
        );
    }
    let name = |group: &ServiceGroup| {
        let (family, services) = (plan.pool_kinds[usize::from(group.kind)].family, &group.services);
        let first = &plan.services[services[0].0 as usize].owner;
        let others = match services.len() {
            1 => String::new(),
            count => format!(" and {} others", count - 1),
        };
        format!("{first} {}{others}", family.rtype())
    };
    let left: Vec<String> =
        groups.into_iter().map(name).chain(describe_names_losing_answers(before, after)).collect();
    let then = match given.kind {
        OverrideKind::Drain => "these stay in the answers",
        _ => {
            "clients use the other address family if it works; otherwise `all_down` decides what is answered"
        }
    };
    for name in &left {
        let _ = write!(words, "\nno other node is up for {name}: {then}");
    }
    let is_last = !left.is_empty();
    (words, is_last)
}

/// Logs that an override was set or cleared, or ends, and adds that to the events.
pub(super) fn report(news: &OverrideEvent, stats: &Stats) {
    let given = &news.runtime;
    let (target, who, why) = (&given.target, &given.operator, &given.reason);
    let (word, became) = (given.kind.keyword(), news.stage.as_str());
    let begins = given.scheduled_start.filter(|_| news.stage == OverrideStage::Scheduled);
    let at = begins.map_or_else(String::new, |at| format!(" at {}", set_time::shown(at.unix_ms)));
    let what = format!("override {became}: {target} {word}{at}");
    tracing::warn!(nodes = %target, verdict = %word, %who, %why, "{what}");
    let details = json!({
        "target": target.to_string(), "verdict": word, "became": became, "who": &**who, "why": &**why,
    });
    stats.events().publish(unix_now(), EventKind::Override, &what, details);
}

/// Has all overrides written, and replies to the operator of the last one whether it is on the disk.
pub(super) fn keep(
    keeper: &Keeper,
    state: &Path,
    publisher: &Publisher,
    last: Option<(Reply<Effect>, Effect)>,
) {
    let (state, now, at) = (state.to_owned(), SystemTime::now(), Instant::now());
    let overrides = publisher.overrides().to_stored(at);
    let write =
        move || state::write_overrides(&state, &overrides, now, at).map_err(|error| error.to_string());
    let Some((reply, effect)) = last else { return keeper.keep(OVERRIDES_FILE, write) };
    keeper.keep_then(OVERRIDES_FILE, write, move |written| {
        // The operator may have hung up.
        let _ = reply.send(Ok(Effect { unwritten: written.as_ref().err().cloned(), ..effect }));
    });
}
