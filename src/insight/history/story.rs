//! The story of a period: the logs of all servers as one. Its JSON is that of `steerdns report --format json`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::entry::{Alerted, Audited, Delivery, DeliveryOutcome, Happening, MoveKey, Outage};
use super::period::{Period, WallTime};
use super::testimony::{Course, Gap, Lasting, ServerLog, Testimony};

/// Servers tell of the same thing if they tell the same within this time, in ms.
const SAME_MS: u64 = 15_000;

/// What happened in a period.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Story {
    /// When the period begins.
    pub since: WallTime,
    /// When the period ends.
    pub until: WallTime,
    /// The servers whose logs were read.
    pub servers: Vec<String>,
    /// Where the logs tell nothing, or not all.
    pub gaps: Vec<Gap>,
    /// The nodes that were down.
    pub failures: Vec<NodeFailure>,
    /// The clients that did not get the cluster that they prefer.
    pub moves: Vec<ClientMove>,
    /// What operators and the servers themselves changed.
    pub changes: Vec<Retold<Audited>>,
    /// Other events.
    pub events: Vec<Retold<Occurrence>>,
    /// The alerts that fired or ended.
    pub alerts: Vec<Retold<Alerted>>,
    /// The notifications to receivers.
    pub notifications: Vec<Retold<NotificationTold>>,
}

/// A node that was down by one check, whichever of its addresses and of the servers found it so.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeFailure {
    /// The cluster's key.
    pub cluster: String,
    /// The node's key.
    pub node: String,
    /// The check's key.
    pub check: String,
    /// The addresses that were down.
    pub addresses: BTreeSet<String>,
    /// Why the first address went down.
    pub cause: String,
    /// The first failed probe, else the first verdict. It may be before the period.
    pub since: WallTime,
    /// When the last address had left the answers of the last server; `None`: one stayed, or none was in answers before.
    pub out: Option<WallTime>,
    /// The longest time from an address's first failed probe until it had left the answers.
    pub removal_s: Option<f64>,
    /// The longest time from an address's last good probe until it had left the answers: it was dead for no longer.
    pub unseen_s: Option<f64>,
    /// The longest time that the TTL, or `detect_within`, allows for that.
    pub promise_s: Option<f64>,
    /// Whether an address left the answers later than promised.
    pub late: bool,
    /// Whether an address that was in the answers never left them.
    pub stayed: bool,
    /// When the node was up again, or else until when it is known to have been down.
    pub until: WallTime,
    /// Whether the node was up again at `until`.
    pub ended: bool,
    /// What else explains the times.
    pub notes: BTreeSet<String>,
    /// The servers that found the node down.
    pub servers: BTreeSet<String>,
}

/// Clients that did not get living nodes of the cluster that they prefer.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ClientMove {
    /// Whose clients went from where to where, and why.
    #[serde(flatten)]
    pub key: MoveKey,
    /// When the first server began to move the clients. It may be before the period.
    pub since: WallTime,
    /// When the last server ceased to, or else until when the move is known to have gone on.
    pub until: WallTime,
    /// Whether the move ended at `until`.
    pub ended: bool,
    /// The greatest share of the services' clients that was moved.
    pub share: f64,
    /// The mean increase of the clients' costs, in ms.
    pub added_ms: Option<f64>,
    /// The countries with most of the clients, each with its share of them.
    pub countries: Vec<(String, f64)>,
    /// The servers that moved the clients.
    pub servers: BTreeSet<String>,
}

/// Something that one server tells, or several tell alike.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Retold<T> {
    /// When the first server told it.
    pub at: WallTime,
    /// What the servers tell.
    #[serde(flatten)]
    pub told: T,
    /// The servers that tell it.
    pub servers: BTreeSet<String>,
}

/// An event, as `steerdns events` has it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Occurrence {
    /// The event's kind.
    pub kind: String,
    /// The event's sentence.
    pub what: String,
}

/// The outcome of a notification to a receiver.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NotificationTold {
    /// The receiver, for email with its mailbox.
    pub receiver: String,
    /// What the notification says.
    #[serde(flatten)]
    pub about: Alerted,
    /// When the condition of the alerts began.
    pub began: WallTime,
    /// What became of the notification.
    pub outcome: DeliveryOutcome,
    /// Why the notification was not delivered.
    pub why: Option<String>,
}

impl Story {
    /// Makes one story of the logs. `missing` are the servers of the fleet whose logs could not be had, each with why.
    pub fn of(logs: &[ServerLog], missing: &[(String, String)], period: Period) -> Story {
        let (since, until) = (WallTime(period.since_ms), WallTime(period.until_ms));
        let testimonies: Vec<_> = logs.iter().map(|log| (&*log.name, Testimony::of(log, period))).collect();
        let unheard = missing.iter().cloned().map(|(server, why)| Gap { server, since, until, why });
        let mut gaps: Vec<Gap> =
            testimonies.iter().flat_map(|(_, own)| own.gaps.clone()).chain(unheard).collect();
        gaps.sort_by_key(|gap| gap.since);
        // A change that a server passed on to the others is told once, by that server.
        let is_echo = |change: &Audited| {
            let author = change.from.strip_prefix("server ");
            change.done && logs.iter().any(|log| Some(&*log.name) == author && !log.entries.is_empty())
        };
        Story {
            since,
            until,
            servers: logs.iter().map(|log| log.name.clone()).collect(),
            gaps,
            failures: failures(&testimonies, period),
            moves: moves(&testimonies, period),
            changes: retold(logs, period, |what| match what {
                Happening::Change(change) if !is_echo(change) => Some(Audited::clone(change)),
                _ => None,
            }),
            events: retold(logs, period, |what| match what {
                Happening::Event { of, what } => Some(Occurrence { kind: of.clone(), what: what.clone() }),
                _ => None,
            }),
            alerts: retold(logs, period, |what| match what {
                Happening::Alert(alerted) => Some(Alerted::clone(alerted)),
                _ => None,
            }),
            notifications: retold(logs, period, |what| match what {
                Happening::Notification(delivery) => {
                    let Delivery { receiver, about, since_ms, outcome, why } = Delivery::clone(delivery);
                    Some(NotificationTold { receiver, about, began: WallTime(since_ms), outcome, why })
                }
                _ => None,
            }),
        }
    }
}

/// What servers tell of one subject, each with its begin.
type Accounts<'t, T> = Vec<(u64, &'t str, &'t Lasting<T>)>;

/// Divides accounts into episodes: those that overlap belong together.
fn episodes<T>(mut accounts: Accounts<'_, T>) -> Vec<Accounts<'_, T>> {
    accounts.sort_by_key(|(since_ms, ..)| *since_ms);
    let (mut all, mut until_ms): (Vec<Accounts<'_, T>>, u64) = (Vec::new(), 0);
    for account in accounts {
        match all.last_mut().filter(|_| account.0 < until_ms) {
            Some(episode) => episode.push(account),
            None => all.push(vec![account]),
        }
        until_ms = until_ms.max(account.2.until_ms);
    }
    all
}

/// The end of an episode within the period, and whether it is more than the end of what is known.
fn end<T>(episode: &Accounts<'_, T>, period: Period) -> (WallTime, bool) {
    let (until_ms, has_ended) =
        episode.iter().map(|(.., of)| (of.until_ms, of.has_ended)).max().unwrap_or_default();
    (WallTime(until_ms.min(period.until_ms)), has_ended && until_ms <= period.until_ms)
}

fn servers<T>(episode: &Accounts<'_, T>) -> BTreeSet<String> {
    episode.iter().map(|(_, server, _)| (*server).to_owned()).collect()
}

fn failures(testimonies: &[(&str, Testimony<'_>)], period: Period) -> Vec<NodeFailure> {
    let mut nodes: BTreeMap<[&str; 3], Accounts<'_, &Outage>> = BTreeMap::new();
    for (server, testimony) in testimonies {
        for (([cluster, node, _, check], down_ms), outage) in &testimony.outages {
            nodes.entry([cluster, node, check]).or_default().push((*down_ms, server, outage));
        }
    }
    let mut all: Vec<_> =
        nodes.into_values().flat_map(episodes).map(|episode| failure(&episode, period)).collect();
    all.sort_by_key(|failure| failure.since);
    all
}

/// Each duration is taken within one server's log, so that clocks which differ do not falsify it.
fn failure(episode: &Accounts<'_, &Outage>, period: Period) -> NodeFailure {
    let outages = || episode.iter().map(|(.., outage)| outage.what);
    let answered = || outages().filter(|outage| !outage.was_out);
    let removal = |outage: &Outage| Some(outage.out_ms?.saturating_sub(outage.failed_ms?));
    let unseen = |outage: &Outage| Some(outage.out_ms?.saturating_sub(outage.alive_ms?));
    let is_late = |outage: &Outage| {
        unseen(outage).or(removal(outage)).zip(outage.promise_ms).is_some_and(|(took, most)| took > most)
    };
    let seconds = |ms: u64| ms as f64 / 1000.0;
    // A server that made the probes knows the cause better than one that follows votes.
    let first = outages().find(|outage| outage.alive_ms.is_some()).unwrap_or(episode[0].2.what);
    let (until, ended) = end(episode, period);
    let stayed = answered().any(|outage| outage.out_ms.is_none());
    NodeFailure {
        cluster: first.cluster.clone(),
        node: first.node.clone(),
        check: first.check.clone(),
        addresses: outages().map(|outage| outage.address.clone()).collect(),
        cause: first.cause.clone(),
        since: WallTime(outages().map(|of| of.failed_ms.unwrap_or(of.down_ms)).min().unwrap_or_default()),
        out: answered().filter_map(|outage| outage.out_ms).max().filter(|_| !stayed).map(WallTime),
        removal_s: answered().filter_map(removal).max().map(seconds),
        unseen_s: answered().filter_map(unseen).max().map(seconds),
        promise_s: outages().filter_map(|outage| outage.promise_ms).min().map(seconds),
        late: answered().any(is_late),
        stayed,
        until,
        ended,
        notes: outages().flat_map(|outage| outage.notes.iter().cloned()).collect(),
        servers: servers(episode),
    }
}

fn moves(testimonies: &[(&str, Testimony<'_>)], period: Period) -> Vec<ClientMove> {
    let mut moves: BTreeMap<&MoveKey, Accounts<'_, Course>> = BTreeMap::new();
    for (server, testimony) in testimonies {
        for ((key, since_ms), course) in &testimony.moves {
            moves.entry(key).or_default().push((*since_ms, server, course));
        }
    }
    let all = moves.into_values().flat_map(episodes).filter_map(|episode| {
        let courses = || episode.iter().map(|(.., course)| &course.what);
        let state = &courses().max_by(|a, b| a.state.share.total_cmp(&b.state.share))?.state;
        let (until, ended) = end(&episode, period);
        Some(ClientMove {
            key: state.key.clone(),
            since: WallTime(episode.first()?.0),
            until,
            ended,
            share: state.share,
            added_ms: state.added_ms,
            countries: courses()
                .map(|of| &of.countries)
                .find(|of| !of.is_empty())
                .cloned()
                .unwrap_or_default(),
            servers: servers(&episode),
        })
    });
    let mut all: Vec<_> = all.collect();
    all.sort_by(|a, b| a.since.cmp(&b.since).then(b.share.total_cmp(&a.share)));
    all
}

/// The entries of the period that `pick` takes, in order. What several servers tell alike stands once.
fn retold<T: Serialize>(
    logs: &[ServerLog],
    period: Period,
    pick: impl Fn(&Happening) -> Option<T>,
) -> Vec<Retold<T>> {
    let entries = logs.iter().flat_map(|log| log.entries.iter().map(move |entry| (entry, &log.name)));
    let entries = entries.filter(|(entry, _)| period.holds(entry.ms));
    let mut picked: Vec<_> =
        entries.filter_map(|(entry, server)| Some((entry.ms, server, pick(&entry.what)?))).collect();
    picked.sort_by_key(|(ms, ..)| *ms);
    let (mut all, mut latest): (Vec<Retold<T>>, BTreeMap<String, usize>) = Default::default();
    for (ms, server, told) in picked {
        let text = serde_json::to_string(&told).unwrap_or_default();
        let known = latest.get(&text).map(|at| &mut all[*at]).filter(|known| ms - known.at.0 <= SAME_MS);
        if !known.is_some_and(|known| known.servers.insert(server.clone())) {
            latest.insert(text, all.len());
            all.push(Retold { at: WallTime(ms), told, servers: [server.clone()].into() });
        }
    }
    all
}
