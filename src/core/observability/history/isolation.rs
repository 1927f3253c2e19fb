//! Discards what a nameserver recorded while it was isolated, if another one was not. Its failed probes then say nothing
//! about the nodes, and clients were unlikely to reach it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::entry::{HistoryEvent, TrafficShiftKey};
use super::period::{ReportPeriod, WallTime};
use super::server_log::{HistoryGap, LoggedInterval, ServerLog, ServerTimeline};
use crate::observability::alert::condition::AlertKind;
use crate::observability::alert::notification::AlertEvent;
use crate::observability::event::EventPayload;
use crate::topology::cluster::IpFamily;

/// Probes fail shortly before an isolation is detected, and health takes a moment to settle after it.
const ISOLATION_MARGIN_MS: u64 = 15_000;
/// How long before `NameserverAlone` fires the server is assumed to have lost its peers. This covers the default `hold`.
const ALONE_DELAY_MS: u64 = 60_000;

/// A period for which a report uses the records of other nameservers instead of this one's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IsolatedPeriod {
    pub server: String,
    pub since: WallTime,
    pub until: WallTime,
}

#[derive(Clone, Copy)]
struct Isolation {
    since_ms: u64,
    until_ms: u64,
    /// The family in which the server detected that its own network had failed. `None` if it only lost its peers,
    /// which may be their fault.
    family: Option<IpFamily>,
}

impl Isolation {
    fn with_margins(self) -> RangeInclusive<u64> {
        self.since_ms.saturating_sub(ISOLATION_MARGIN_MS)..=self.until_ms.saturating_add(ISOLATION_MARGIN_MS)
    }

    fn affects(self, family: IpFamily) -> bool {
        self.family.is_none_or(|own| own == family)
    }
}

/// The times at which one server's records are missing or in doubt.
struct ServerCoverage {
    gaps: Vec<HistoryGap>,
    isolations: Vec<Isolation>,
}

impl ServerCoverage {
    /// Returns whether this server's records at `ms` are better than those of one that has `isolation`.
    fn can_replace(&self, isolation: Isolation, ms: u64, period: ReportPeriod) -> bool {
        // Gaps are known only within the period.
        let reported_ms = ms.max(period.since_ms);
        let is_in_gap = self.gaps.iter().any(|gap| (gap.since.0..=gap.until.0).contains(&reported_ms));
        let is_also_isolated = self.isolations.iter().any(|own| {
            (isolation.family.is_none() || own.family == isolation.family) && own.with_margins().contains(&ms)
        });
        !is_in_gap && !is_also_isolated
    }
}

/// `timelines` has one entry for each of `logs`. Returns the periods from which records were discarded.
pub(super) fn discard_isolated_records(
    logs: &[ServerLog],
    timelines: &mut [(&str, ServerTimeline<'_>)],
    period: ReportPeriod,
) -> Vec<IsolatedPeriod> {
    let mut servers = Vec::new();
    for (log, (_, timeline)) in logs.iter().zip(timelines.iter()) {
        servers.push(ServerCoverage { gaps: timeline.gaps.clone(), isolations: find_isolations(log) });
    }

    for (coverage, (_, timeline)) in servers.iter_mut().zip(timelines.iter()) {
        let others = timelines.iter().filter(|(_, other)| !std::ptr::eq(other, timeline));
        let is_unconfirmed =
            |outage: &Isolation| others.clone().any(|(_, other)| !has_outage_during(other, *outage));
        coverage.isolations.extend(find_total_outages(timeline).into_iter().filter(is_unconfirmed));
        coverage.isolations.sort_by_key(|isolation| isolation.since_ms);
    }

    let mut periods: Vec<IsolatedPeriod> = Vec::new();
    for ((server, timeline), coverage) in timelines.iter_mut().zip(&servers) {
        for &isolation in &coverage.isolations {
            let is_replaced_at =
                |ms: u64| servers.iter().any(|other| other.can_replace(isolation, ms, period));
            if !discard_records(timeline, isolation, &is_replaced_at) {
                continue;
            }

            let since = WallTime(isolation.since_ms.max(period.since_ms));
            let until = WallTime(isolation.until_ms.min(period.until_ms)).max(since);
            match periods.last_mut() {
                Some(last) if last.server == **server && since <= last.until => {
                    last.until = last.until.max(until)
                }
                _ => periods.push(IsolatedPeriod { server: (*server).to_owned(), since, until }),
            }
        }
    }
    periods
}

/// Returns the times at which the clients of several clusters got no healthy node. If another server saw no failure at all, this
/// one had lost its uplink, which a server without canaries cannot detect by itself.
fn find_total_outages(timeline: &ServerTimeline<'_>) -> Vec<Isolation> {
    let mut failed: Vec<_> = timeline.shifts.iter().filter(|((key, _), _)| key.is_failure()).collect();
    failed.sort_by_key(|((key, since_ms), _)| (shift_family(key), *since_ms));

    let mut outages: Vec<(Isolation, BTreeSet<&str>)> = Vec::new();
    for (&(key, since_ms), shift) in failed {
        let family = Some(shift_family(key));
        match outages.last_mut() {
            Some((last, clusters)) if last.family == family && since_ms <= last.until_ms => {
                last.until_ms = last.until_ms.max(shift.until_ms);
                clusters.insert(&key.from);
            }
            _ => {
                outages.push((Isolation { since_ms, until_ms: shift.until_ms, family }, [&*key.from].into()))
            }
        }
    }
    outages.into_iter().filter(|(_, clusters)| clusters.len() > 1).map(|(outage, _)| outage).collect()
}

/// Also returns `true` if the server may have missed one, and ignores nodes that were down long before.
fn has_outage_during(timeline: &ServerTimeline<'_>, isolation: Isolation) -> bool {
    let outages = timeline.outages.iter().map(|((_, since_ms), outage)| (*since_ms, outage.until_ms));
    let gaps = timeline.gaps.iter().map(|gap| (gap.since.0, gap.until.0));
    let recent = isolation.with_margins();
    let outages =
        outages.filter(|(since_ms, _)| *since_ms >= isolation.since_ms.saturating_sub(ALONE_DELAY_MS));
    outages
        .chain(gaps)
        .any(|(since_ms, until_ms)| since_ms <= *recent.end() && until_ms >= isolation.since_ms)
}

fn shift_family(key: &TrafficShiftKey) -> IpFamily {
    if key.rtype == "AAAA" { IpFamily::V6 } else { IpFamily::V4 }
}

/// Returns whether any outage or traffic shift started during `isolation`, and was discarded.
fn discard_records(
    timeline: &mut ServerTimeline<'_>,
    isolation: Isolation,
    is_replaced_at: &dyn Fn(u64) -> bool,
) -> bool {
    let count = timeline.outages.len() + timeline.shifts.len();
    timeline.outages.retain(|&(_, since_ms), outage| {
        let family = if outage.value.address.contains(':') { IpFamily::V6 } else { IpFamily::V4 };
        !isolation.affects(family) || trim_interval(outage, since_ms, isolation, is_replaced_at)
    });

    let mut until_ms = isolation.until_ms;
    timeline.shifts.retain(|&(key, since_ms), shift| {
        let family = shift_family(key);
        let logged_until_ms = shift.until_ms;
        let is_kept = !isolation.affects(family) || trim_interval(shift, since_ms, isolation, is_replaced_at);
        if !is_kept || shift.until_ms < logged_until_ms {
            until_ms = until_ms.max(logged_until_ms);
        }
        is_kept
    });

    if is_replaced_at(isolation.since_ms) {
        timeline.discarded.push((*isolation.with_margins().start(), until_ms));
    }
    timeline.outages.len() + timeline.shifts.len() < count
}

/// Returns `false` if the interval started during `isolation`. One that only ended then is cut off where that began,
/// because the server may have noticed the end late.
fn trim_interval<T>(
    interval: &mut LoggedInterval<T>,
    since_ms: u64,
    isolation: Isolation,
    is_replaced_at: &dyn Fn(u64) -> bool,
) -> bool {
    let in_doubt = isolation.with_margins();
    if in_doubt.contains(&since_ms) {
        return !is_replaced_at(since_ms);
    }

    if in_doubt.contains(&interval.until_ms) && is_replaced_at(interval.until_ms) {
        interval.until_ms = interval.until_ms.min(isolation.since_ms);
    }
    true
}

/// The result is sorted by start time.
fn find_isolations(log: &ServerLog) -> Vec<Isolation> {
    let mut isolations: Vec<Isolation> = Vec::new();
    let mut ongoing: Vec<Isolation> = Vec::new();
    for entry in &log.entries {
        // The end of an isolation may be among the dropped entries.
        if matches!(entry.event, HistoryEvent::Start | HistoryEvent::Dropped { .. }) {
            isolations.append(&mut ongoing);
        }
        for isolation in &mut ongoing {
            isolation.until_ms = isolation.until_ms.max(entry.ms);
        }

        let Some((family, is_isolated)) = parse_isolation_change(&entry.event) else { continue };
        match ongoing.iter().position(|isolation| isolation.family == family) {
            Some(index) if !is_isolated => isolations.push(ongoing.remove(index)),
            None if is_isolated => {
                let delay_ms = if family.is_none() { ALONE_DELAY_MS } else { 0 };
                ongoing.push(Isolation {
                    since_ms: entry.ms.saturating_sub(delay_ms),
                    until_ms: entry.ms,
                    family,
                });
            }
            // The start was logged before the entries that the report has read.
            None if isolations.iter().all(|isolation| isolation.family != family) => {
                isolations.push(Isolation { since_ms: 0, until_ms: entry.ms, family });
            }
            Some(_) | None => {}
        }
    }

    isolations.append(&mut ongoing);
    isolations.sort_by_key(|isolation| isolation.since_ms);
    isolations
}

/// Returns the [family](Isolation::family), and whether the server is now isolated.
fn parse_isolation_change(event: &HistoryEvent) -> Option<(Option<IpFamily>, bool)> {
    match event {
        HistoryEvent::Event(stored) => {
            let Some(EventPayload::Isolation { is_suspected, family, .. }) = &stored.details else {
                return None;
            };
            let family = IpFamily::ALL.into_iter().find(|known| known.name() == family.as_str())?;
            Some((Some(family), *is_suspected))
        }
        HistoryEvent::Alert(record) if record.alert == AlertKind::NameserverAlone.name() => {
            Some((None, record.event != AlertEvent::Resolved))
        }
        _ => None,
    }
}
