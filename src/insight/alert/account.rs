//! The account of what is wrong: one ordered list with what viewers notice, and its headline. The page, `status`, `top`, `/status` and
//! systemd's status line all print it.

use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::condition::{Condition, Identity, Kind, Label, Severity};
use super::desk::Stage;
use super::message::moment;
use super::names::subject;
use super::notification::Alert;
use super::state::{Nodes, State, states};
use super::viewers::{Served, Viewers};
use crate::health::verdict::Verdict;
use crate::places::cluster::OverrideKind;
use crate::serving::snapshot::Snapshot;

/// One thing that is wrong. Conditions that differ only in address, family or check are one thing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wrong {
    /// The name of the alert: [`Kind::name`].
    pub alert: Cow<'static, str>,
    /// How urgent the alert is.
    pub severity: Severity,
    /// What is affected: the labels of the alert, by name.
    pub labels: BTreeMap<Cow<'static, str>, Arc<str>>,
    /// The region of the affected cluster, if it has one.
    pub region: Option<Arc<str>>,
    /// The sentence of the first condition.
    pub summary: String,
    /// What viewers notice.
    pub viewers: Viewers,
    /// When the earliest of the conditions began (RFC 3339).
    pub since: String,
    /// The stage of the alert; with several conditions, [`Stage::Firing`] if any was reported.
    pub stage: Stage,
    /// The sentences of the other conditions.
    pub more: Vec<String>,
}

impl Wrong {
    /// What is wrong by a single alert.
    pub fn of(alert: &Alert, stage: Stage, viewers: Viewers) -> Wrong {
        let Alert { identity: Identity { kind, labels }, summary, since, region, .. } = alert;
        Wrong {
            alert: kind.name().into(),
            severity: kind.severity(),
            labels: labels.iter().map(|(label, value)| (label.word().into(), Arc::clone(value))).collect(),
            region: region.clone(),
            summary: summary.clone(),
            viewers,
            since: moment(*since),
            stage,
            more: Vec::new(),
        }
    }

    /// The value of a label; empty without that label.
    pub fn label(&self, label: Label) -> &str {
        self.labels.get(label.word()).map_or("", |value| value)
    }

    /// Adds another condition of the same thing.
    fn add(&mut self, other: Wrong) {
        self.viewers = self.viewers.max(other.viewers);
        if other.since < self.since {
            self.since = other.since;
        }
        if other.stage == Stage::Firing {
            self.stage = Stage::Firing;
        }
        self.more.push(other.summary);
    }
}

/// The thing that a condition is about: its identity without the labels in which conditions of one thing differ.
fn thing(identity: &Identity) -> Identity {
    let is_common = |label| !matches!(label, Label::Family | Label::Address | Label::Check);
    let labels = identity.labels.iter().filter(|(label, _)| is_common(*label)).cloned();
    Identity { kind: identity.kind, labels: labels.collect() }
}

/// What is wrong now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    /// Whether viewers are served: a sentence without its full stop.
    pub viewers: String,
    /// The gravest of what is wrong, and how much more there is: a sentence without its full stop.
    pub headline: String,
    /// All that is wrong, the gravest first.
    pub wrong: Vec<Wrong>,
}

/// The headline before the first probes have ended.
const WARMING: &str = "This server has just started: its probes do not know yet which nodes are up";

impl Account {
    /// The account of these conditions, which are all that stand. `told` has the stage of those that the desk knows, and since when they
    /// stand.
    pub fn new(
        snapshot: &Snapshot,
        conditions: &[Condition],
        told: &BTreeMap<Identity, (Stage, Duration)>,
    ) -> Account {
        let (mut wrong, mut known): (Vec<Wrong>, HashMap<Identity, usize>) = Default::default();
        let served = Served::new(snapshot);
        for condition in conditions.iter().filter(|condition| !condition.is_inhibited) {
            let (stage, since) =
                told.get(&condition.identity).copied().unwrap_or((Stage::Pending, condition.since));
            // After a restart, a restored alert is `Ending` until the desk sees its condition, which stands.
            let stage = if stage == Stage::Ending { Stage::Firing } else { stage };
            let alert = Alert { since, ..Alert::of(condition) };
            let one = Wrong::of(&alert, stage, served.notice(&condition.identity));
            match known.entry(thing(&condition.identity)) {
                Entry::Occupied(at) => wrong[*at.get()].add(one),
                Entry::Vacant(free) => {
                    free.insert(wrong.len());
                    wrong.push(one);
                }
            }
        }
        wrong.sort_by_key(|one| std::cmp::Reverse((one.severity, one.viewers)));
        let scene = Scene { snapshot, served: &served, states: states(snapshot), wrong: &wrong };
        let (viewers, headline) = (scene.viewers(), scene.headline());
        Account { viewers, headline, wrong }
    }

    /// Whether viewers are served, and the headline, as one text.
    pub fn in_short(&self) -> String {
        let sentences = [&*self.viewers, &*self.headline];
        sentences.into_iter().filter(|sentence| !sentence.is_empty()).collect::<Vec<_>>().join(". ")
    }

    /// Whether all viewers get answers that lead to nodes which are up.
    pub fn are_served(&self) -> bool {
        self.wrong.iter().all(|one| one.viewers.are_served())
    }

    /// How many things are wrong, without those for information.
    pub fn count(&self) -> usize {
        grave(&self.wrong).count()
    }
}

/// Whether an override `down` takes out all nodes of a service.
fn takes_all_out(wrong: &Wrong) -> bool {
    wrong.alert == Kind::AllOverridden.name() && wrong.label(Label::Verdict) == OverrideKind::Down.keyword()
}

/// Makes the first letter of a sentence a capital.
fn capitalized(sentence: &str) -> String {
    let mut letters = sentence.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

fn grave(wrong: &[Wrong]) -> impl Iterator<Item = &Wrong> {
    wrong.iter().filter(|one| one.severity != Severity::Info)
}

/// What the sentences of an account are made from.
struct Scene<'s> {
    snapshot: &'s Snapshot,
    served: &'s Served<'s>,
    states: Vec<Nodes>,
    wrong: &'s [Wrong],
}

impl Scene<'_> {
    /// Whether viewers are served, else which of them are not.
    fn viewers(&self) -> String {
        if self.snapshot.is_warming_up {
            return WARMING.into();
        }
        let unserved = || self.wrong.iter().filter(|one| !one.viewers.are_served());
        let Some(worst) = unserved().map(|one| one.viewers).max() else { return "Viewers are served".into() };
        let mut names: BTreeSet<String> = BTreeSet::new();
        for one in unserved().filter(|one| one.viewers == worst) {
            if one.alert == Kind::AllDown.name() {
                names.extend(self.dead(|group| self.served.group(group) == worst));
            } else if one.alert == Kind::NamesDown.name() {
                let down = self.served.names_down().filter(|(group, viewers)| {
                    let origin = &self.snapshot.plan.served_zones[group.route.zone as usize].origin;
                    *viewers == worst && origin.to_string() == one.label(Label::Zone)
                });
                let groups: Vec<_> = down.map(|(group, _)| group).collect();
                // Names that are down in both families must count once.
                let family =
                    groups.iter().map(|group| group.route.family).min().filter(|_| !worst.is_by_rule());
                let of =
                    |family| subject(groups.iter().copied().filter(|group| group.route.family == family)).0;
                names.extend(family.map(of));
            } else {
                names.extend(one.labels.get(Label::Zone.word()).map(|zone| plain(zone).to_owned()));
            }
        }
        let whose = match names.len() {
            0 => String::new(),
            // The sentence names the family that works.
            1 if matches!(worst, Viewers::Ipv4Only | Viewers::Ipv6Only) => {
                format!(
                    " of {}",
                    names.first().and_then(|name| name.split(" over ").next()).unwrap_or_default()
                )
            }
            1 => format!(" of {}", names.into_iter().next().unwrap_or_default()),
            several if worst == Viewers::Untrusted => format!(" of {several} zones"),
            several => format!(" of {several} services"),
        };
        format!("Viewers{whose} {}", worst.words())
    }

    /// The services that have no node up, of the groups that `is_meant` accepts; with the family where only one is
    /// concerned.
    fn dead(&self, is_meant: impl Fn(usize) -> bool) -> BTreeSet<String> {
        let plan = &self.snapshot.plan;
        let mut families: BTreeMap<u32, [Option<bool>; 2]> = BTreeMap::new();
        for (number, group) in plan.groups.iter().enumerate() {
            let family = plan.pool_kinds[usize::from(group.kind)].family;
            let is_down = self.snapshot.all_down[number] && is_meant(number);
            for id in &group.services {
                families.entry(id.0).or_default()[family as usize] = Some(is_down);
            }
        }
        let named = |(id, families): (u32, [Option<bool>; 2])| {
            let owner = plan.services[id as usize].owner.to_string();
            let over = match families {
                [Some(true), Some(false)] => " over IPv4",
                [Some(false), Some(true)] => " over IPv6",
                _ if families.contains(&Some(true)) => "",
                _ => return None,
            };
            Some(format!("{}{over}", plain(&owner)))
        };
        families.into_iter().filter_map(named).collect()
    }

    /// The gravest thing that is wrong, and how many more there are.
    fn headline(&self) -> String {
        let Some(first) = grave(self.wrong).next() else {
            return match self.wrong {
                [] if self.snapshot.is_warming_up => String::new(),
                [] => self.well(),
                [note, ..] => format!("Nothing is wrong, but note: {}", note.summary),
            };
        };
        let all = grave(self.wrong).count();
        let is = |kind: Kind| first.alert == kind.name();
        let explains = |one: &Wrong| takes_all_out(one) || one.alert == Kind::VantageInDoubt.name();
        let is_alike = |one: &Wrong| one.alert == first.alert || is(Kind::AllDown) && explains(one);
        let alike = grave(self.wrong).filter(|one| is_alike(one)).count();
        let said = match alike {
            _ if is(Kind::AllDown) => Some(self.no_node()),
            1 if is(Kind::ClusterDown) => self.fallen(first),
            1 if is(Kind::NodeDown) => Some(self.failing(first)),
            several if is(Kind::ClusterDown) => Some(format!("{several} clusters are down or partly down")),
            several if is(Kind::NodeDown) => Some(format!("{several} nodes are down or partly down")),
            _ => None,
        };
        match (said, all - alike) {
            (Some(said), 0) => said,
            (Some(said), 1) => format!("{said}, and 1 more thing is wrong"),
            (Some(said), others) => format!("{said}, and {others} more things are wrong"),
            (None, _) if all == 1 => format!("1 thing is wrong: {}", first.summary),
            (None, _) => format!("{all} things are wrong, first of all: {}", first.summary),
        }
    }

    /// The headline if services have no node up. It gives the reason if an override takes all out, or if this server
    /// may be the one that is cut off.
    fn no_node(&self) -> String {
        let dead = self.dead(|_| true);
        let whose = match dead.first() {
            Some(one) if dead.len() == 1 => one.clone(),
            _ => format!("{} services", dead.len()),
        };
        match self.wrong.iter().find(|one| takes_all_out(one)) {
            Some(own) => {
                format!("The override `down` of {} takes out every node of {whose}", own.label(Label::Target))
            }
            None => match self.wrong.iter().find(|one| one.alert == Kind::VantageInDoubt.name()) {
                Some(doubt) => capitalized(&doubt.summary),
                None => format!("No node of {whose} is up"),
            },
        }
    }

    /// The headline if nothing is wrong: how many nodes there are, and how many of them overrides take out.
    fn well(&self) -> String {
        let nodes = || self.states.iter().filter(|nodes| nodes.is_used).flat_map(|nodes| &nodes.states);
        let out = nodes().filter(|state| matches!(state, State::Drained | State::TakenOut)).count();
        let out = if out > 0 { format!(", {out} out by override") } else { String::new() };
        match nodes().count() {
            // An operator may want zone files alone, or has lost the nodes by a slip: `0 nodes` would not show which.
            0 => "All is well, but no service uses a node: answers are the zone files' records alone".into(),
            1 => format!("All is well: 1 node, none of them down{out}"),
            count => format!("All is well: {count} nodes, none of them down{out}"),
        }
    }

    /// The sentence for a cluster without any node up, with the output of its checks. `None`: it is down for one family or some services
    /// only.
    fn fallen(&self, wrong: &Wrong) -> Option<String> {
        let key = wrong.label(Label::Cluster);
        let mut clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.states);
        let at = clusters.position(|(cluster, _)| *cluster.key == *key);
        let nodes = at.map_or(&[][..], |at| &self.states[at].states);
        if State::of_cluster(nodes) != State::Down {
            return None;
        }
        let held = at.into_iter().flat_map(|at| &self.snapshot.pools[at].targets);
        let causes: BTreeSet<String> =
            held.filter_map(|held| Some(held.local_verdict.current_cause()?.to_string())).collect();
        let others = if causes.len() > 1 { " and others" } else { "" };
        let cause = causes.first().map_or_else(String::new, |first| format!(", {first}{others}"));
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        Some(format!("{key} is down: 0 of {} {noun}{cause}", nodes.len()))
    }

    /// The sentence for a node.
    fn failing(&self, wrong: &Wrong) -> String {
        let [cluster, node] = [Label::Cluster, Label::Node].map(|label| wrong.label(label));
        let held = self.snapshot.pools.iter().flat_map(|pools| &pools.targets);
        let mut down = held.filter(|held| {
            let key = &held.target.spec.key;
            (&*key.cluster, &*key.node) == (cluster, node) && held.effective_verdict == Verdict::Down
        });
        if down.clone().next().is_some() && down.all(|held| held.local_verdict.is_partially_failing()) {
            return format!("{cluster}/{node} fails partly, and is out of the answers");
        }
        let mut clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.states);
        let state = clusters
            .find(|(own, _)| *own.key == *cluster)
            .and_then(|(own, nodes)| Some(nodes.states[own.nodes.iter().position(|own| *own.key == *node)?]));
        format!("{cluster}/{node} is {}", state.unwrap_or(State::Down).word())
    }
}

/// A name without its final dot.
fn plain(name: &str) -> &str {
    name.strip_suffix('.').unwrap_or(name)
}
