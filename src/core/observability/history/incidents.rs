//! Divides a report's node failures and traffic shifts into incidents.
//!
//! Records of one [`Origin`] belong together if they overlap and start within a minute of each other, or if the same
//! node or cluster is affected again within a minute. A shift also belongs to the failure in its cluster that caused it.

use std::collections::{BTreeMap, BTreeSet};

use super::outages::is_drill_cause;
use super::period::WallTime;
use super::report::{NodeFailure, TrafficShift};
use super::server_log::HistoryGap;
use crate::authority::impact::displaced::DisplacementReason;

const RELATED_WITHIN_MS: u64 = 60_000;

/// What set off a failure or a shift. An incident has only one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    #[default]
    Failure,
    Drill,
    /// An override, or an inventory that is scaled to zero.
    Planned,
    /// Clusters that are entering rotation for the first time.
    Startup,
    /// Load or path quality.
    Balancing,
    /// Anything that affects only services with `critical = false`.
    Noncritical,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Incident {
    pub(super) origin: Origin,
    /// Indexes into the report's failures, in time order.
    pub(super) failures: Vec<usize>,
    /// The same for its shifts.
    pub(super) shifts: Vec<usize>,
}

/// A failure or a shift. The shifts are numbered after the failures.
#[derive(Clone, Copy)]
struct Record {
    number: usize,
    since_ms: u64,
    until_ms: u64,
}

impl Record {
    /// `since_ms` is not before this record's start.
    fn is_continued_at(self, since_ms: u64) -> bool {
        since_ms <= self.until_ms.saturating_add(RELATED_WITHIN_MS)
    }

    /// Returns a record that stands for both, and starts with `next`.
    fn followed_by(self, next: Record) -> Record {
        Record { until_ms: self.until_ms.max(next.until_ms), ..next }
    }
}

/// Links records, which it must receive in time order.
#[derive(Default)]
struct RecordLinker<'r> {
    /// A union-find forest, by record number.
    parents: Vec<usize>,
    /// The latest series of records that started together.
    bursts: BTreeMap<Origin, Record>,
    /// By cluster, node and check.
    last_failures: BTreeMap<(Origin, [&'r str; 3]), Record>,
    /// By cluster, oldest first.
    recent_failures: BTreeMap<(Origin, &'r str), Vec<Record>>,
    /// By the cluster that the clients prefer.
    last_shifts: BTreeMap<(Origin, &'r str), Record>,
}

/// `failures` and `shifts` are in time order, and so is the result. Omits the failures of optional checks.
pub(super) fn find_incidents(
    failures: &[NodeFailure],
    shifts: &[TrafficShift],
    gaps: &[HistoryGap],
) -> Vec<Incident> {
    let mut records = Vec::new();
    for (number, failure) in failures.iter().enumerate().filter(|(_, failure)| !failure.optional) {
        let until =
            if failure.ended { failure.until } else { skip_gap(failure.until, &failure.servers, gaps) };
        records.push(Record { number, since_ms: failure.since.0, until_ms: until.0 });
    }
    for (shift, number) in shifts.iter().zip(failures.len()..) {
        let until = if shift.ended { shift.until } else { skip_gap(shift.until, &shift.servers, gaps) };
        records.push(Record { number, since_ms: shift.since.0, until_ms: until.0 });
    }
    records.sort_by_key(|record| record.since_ms);

    let noncritical_clusters = find_noncritical_clusters(shifts);
    let mut linker =
        RecordLinker { parents: (0..failures.len() + shifts.len()).collect(), ..RecordLinker::default() };
    let mut origins = Vec::new();
    for &record in &records {
        origins.push(match failures.get(record.number) {
            Some(failure) => linker.add_failure(record, failure, &noncritical_clusters),
            None => linker.add_shift(record, &shifts[record.number - failures.len()]),
        });
    }

    let mut incidents: Vec<Incident> = Vec::new();
    let mut index_by_root = BTreeMap::new();
    for (record, origin) in records.into_iter().zip(origins) {
        let index = *index_by_root.entry(linker.find_root(record.number)).or_insert(incidents.len());
        if index == incidents.len() {
            incidents.push(Incident { origin, ..Incident::default() });
        }
        match record.number.checked_sub(failures.len()) {
            Some(shift) => incidents[index].shifts.push(shift),
            None => incidents[index].failures.push(record.number),
        }
    }
    incidents
}

/// A record that a restart has cut off at `until` may continue once the history resumes.
fn skip_gap(until: WallTime, servers: &BTreeSet<String>, gaps: &[HistoryGap]) -> WallTime {
    let own = gaps.iter().filter(|gap| gap.since <= until && servers.contains(&gap.server));
    own.map(|gap| gap.until).fold(until, WallTime::max)
}

/// Returns the clusters that lost only clients of noncritical services.
fn find_noncritical_clusters(shifts: &[TrafficShift]) -> BTreeSet<&str> {
    let keys = shifts.iter().map(|shift| &shift.key);
    let mut clusters: BTreeSet<&str> =
        keys.clone().filter(|key| key.noncritical).map(|key| key.from.as_str()).collect();
    for key in keys.filter(|key| !key.noncritical) {
        clusters.remove(key.from.as_str());
    }
    clusters
}

impl<'r> RecordLinker<'r> {
    fn add_failure(
        &mut self,
        record: Record,
        failure: &'r NodeFailure,
        noncritical_clusters: &BTreeSet<&str>,
    ) -> Origin {
        let cluster = failure.cluster.as_str();
        let origin = if noncritical_clusters.contains(cluster) {
            Origin::Noncritical
        } else if is_drill_cause(&failure.cause) {
            Origin::Drill
        } else {
            Origin::Failure
        };

        let key = (origin, [cluster, failure.node.as_str(), failure.check.as_str()]);
        if let Some(last) = self.last_failures.insert(key, record)
            && last.is_continued_at(record.since_ms)
        {
            self.link(last, record);
        }
        self.recent_failures.entry((origin, cluster)).or_default().push(record);
        self.join_burst(origin, record);
        origin
    }

    fn add_shift(&mut self, record: Record, shift: &'r TrafficShift) -> Origin {
        let cluster = shift.key.from.as_str();
        let origin = self.find_origin(record, shift);
        let previous = self.find_previous_shift(origin, cluster, record);
        self.last_shifts
            .insert((origin, cluster), previous.map_or(record, |previous| previous.followed_by(record)));
        if let Some(previous) = previous {
            self.link(previous, record);
        }

        // An old failure does not explain a shift that only continues another.
        if let Some(failure) = self.find_recent_failure(origin, cluster, record)
            && (previous.is_none() || record.since_ms - failure.since_ms <= RELATED_WITHIN_MS)
        {
            self.link(failure, record);
        }

        // A long outage becomes part of a new one only if the two leave its clients without a healthy node.
        if previous.is_none() || shift.key.is_failure() {
            self.join_burst(origin, record);
        }
        origin
    }

    fn find_origin(&mut self, record: Record, shift: &'r TrafficShift) -> Origin {
        let cluster = shift.key.from.as_str();
        match shift.key.why {
            _ if shift.key.noncritical => Origin::Noncritical,
            _ if shift.key.scaled_to_zero => Origin::Planned,
            DisplacementReason::Override => Origin::Planned,
            DisplacementReason::Drill => Origin::Drill,
            DisplacementReason::Load | DisplacementReason::Quality => Origin::Balancing,
            DisplacementReason::Down | DisplacementReason::Failing => Origin::Failure,
            // Drained nodes can also leave a cluster below `min_nodes`.
            DisplacementReason::Short => match self.find_recent_failure(Origin::Failure, cluster, record) {
                Some(_) => Origin::Failure,
                None => Origin::Planned,
            },
            // These follow whatever last kept the clients away.
            DisplacementReason::HeldBack
            | DisplacementReason::SlowStart
            | DisplacementReason::Waiting
            | DisplacementReason::Unprobed => {
                let previous =
                    [Origin::Failure, Origin::Drill, Origin::Planned].into_iter().filter_map(|origin| {
                        Some((self.find_previous_shift(origin, cluster, record)?.until_ms, origin))
                    });
                match previous.max() {
                    Some((_, origin)) => origin,
                    None if self.find_recent_failure(Origin::Failure, cluster, record).is_some() => {
                        Origin::Failure
                    }
                    None => Origin::Startup,
                }
            }
        }
    }

    fn find_previous_shift(&self, origin: Origin, cluster: &'r str, record: Record) -> Option<Record> {
        self.last_shifts.get(&(origin, cluster)).copied().filter(|last| last.is_continued_at(record.since_ms))
    }

    /// Returns the cluster's newest failure that is ongoing or has just ended.
    fn find_recent_failure(&mut self, origin: Origin, cluster: &'r str, record: Record) -> Option<Record> {
        let failures = self.recent_failures.get_mut(&(origin, cluster))?;
        while failures.last().is_some_and(|failure| !failure.is_continued_at(record.since_ms)) {
            failures.pop();
        }
        failures.last().copied()
    }

    fn join_burst(&mut self, origin: Origin, record: Record) {
        let burst = self.bursts.get(&origin).copied().filter(|burst| {
            record.since_ms <= burst.until_ms && record.since_ms - burst.since_ms <= RELATED_WITHIN_MS
        });
        self.bursts.insert(origin, burst.map_or(record, |burst| burst.followed_by(record)));
        if let Some(burst) = burst {
            self.link(burst, record);
        }
    }

    fn link(&mut self, earlier: Record, later: Record) {
        let root = self.find_root(earlier.number);
        let other_root = self.find_root(later.number);
        self.parents[other_root] = root;
    }

    fn find_root(&mut self, mut number: usize) -> usize {
        while self.parents[number] != number {
            self.parents[number] = self.parents[self.parents[number]];
            number = self.parents[number];
        }
        number
    }
}
