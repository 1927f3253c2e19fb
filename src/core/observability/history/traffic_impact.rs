//! Computes the share of traffic that a set of traffic shifts affected over time. A traffic shift is a set of
//! clients that do not get healthy nodes of their preferred cluster.
//!
//! Every share in a report, from one shift to the whole incident, is computed here from the times at which
//! the shares changed. A brief peak therefore never stands for a longer time.

use std::collections::BTreeMap;

use serde::Serialize;

use super::entry::TrafficShiftKey;
use super::period::WallTime;
use super::period::round_step_ms;
use crate::observability::shares::ClusterShareBasis;

/// Shares are added as multiples of this fraction, so that no rounding error remains when a shift ends.
const SHARE_UNIT: f64 = 1e-12;
/// A share within this fraction of the peak counts toward the duration of the peak.
const PEAK_TOLERANCE: f64 = 0.005;
/// The maximum number of countries listed for a set of shifts.
const MAX_LISTED_COUNTRIES: usize = 4;
/// Countries with a smaller share of the moved clients are omitted.
const MIN_LISTED_COUNTRY_SHARE: f64 = 0.01;

/// A time within a report's period in which one server moved a constant set of clients.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ShiftPhase {
    /// The server's index among those of the report.
    pub(super) server: usize,
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
    /// The clients' share of their services' address space.
    pub(super) share: f64,
    /// The clients' share of the server's steered queries, if it was recorded.
    pub(super) query_share: Option<f64>,
    pub(super) added_ms: Option<f64>,
    /// The clients' main countries with their shares; empty if unknown.
    pub(super) countries: Vec<(String, f64)>,
}

impl ShiftPhase {
    /// Returns the share of queries, or else of clients, multiplied by the duration in ms.
    fn weight(&self) -> f64 {
        self.query_share.unwrap_or(self.share) * (self.until_ms - self.since_ms).max(1) as f64
    }
}

/// How much one server contributes to the queries of a fleet.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ServerQueryWeight {
    /// The server's mean query rate, or 0 if it recorded none although other servers did.
    pub(super) weight: f64,
    /// The start and end of each gap or discarded time in the server's history, in Unix milliseconds.
    pub(super) gaps: Vec<(u64, u64)>,
}

/// The affected share of traffic from one time until that of the next point.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct TrafficImpactPoint {
    pub at: WallTime,
    /// The share that did not get healthy nodes of its preferred cluster.
    pub affected_share: f64,
    /// The part of `affected_share` that got down nodes or SERVFAIL, also as a share of all traffic.
    pub failed_share: f64,
}

/// The affected share of traffic during one time range.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct TrafficImpactInterval {
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
    pub(super) peak_share: f64,
    /// The peak share that got down nodes or SERVFAIL.
    pub(super) failed_peak_share: f64,
}

/// The share of traffic that did not get healthy nodes of its preferred cluster, within a report's period.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TrafficImpact {
    /// What all of the shares are shares of: the steered queries of all services, or the address space of the
    /// service and record type that is most affected at each time.
    pub basis: ClusterShareBasis,
    /// The total time in which any clients were affected.
    pub duration_s: f64,
    /// The time-weighted mean share during that time.
    pub mean_share: f64,
    pub peak_share: f64,
    /// The total time at the highest share.
    pub peak_s: f64,
    /// The highest share that got down nodes or SERVFAIL.
    pub failed_peak_share: f64,
    /// The total time in which any clients got down nodes or SERVFAIL.
    pub failed_s: f64,
    /// Each change of the shares, in time order. Both shares of the last point are 0.
    pub timeline: Vec<TrafficImpactPoint>,
}

pub(super) type PhasedShift<'s> = (&'s TrafficShiftKey, &'s [ShiftPhase]);

/// The clients whose shares add up: a server's index and, for address space, the services and record type.
type ShareScope<'s> = (usize, Option<(&'s [String], usize, &'s str)>);

/// The affected and the failed share in each scope that has ongoing shifts, in multiples of [`SHARE_UNIT`].
type OngoingShares<'s> = BTreeMap<ShareScope<'s>, [i64; 2]>;

impl TrafficImpact {
    /// Measures shares of queries if the nameservers recorded them for all shifts, and otherwise shares of
    /// address space.
    pub(super) fn measure(shifts: &[PhasedShift<'_>], servers: &[ServerQueryWeight]) -> TrafficImpact {
        TrafficImpact::measure_queries(shifts, servers)
            .unwrap_or_else(|| TrafficImpact::measure_address_space(shifts))
    }

    /// Weights each nameserver by its query rate. Returns `None` if a share is missing from the history of a
    /// nameserver that counted queries, or if no such nameserver moved the clients.
    pub(super) fn measure_queries(
        shifts: &[PhasedShift<'_>],
        servers: &[ServerQueryWeight],
    ) -> Option<TrafficImpact> {
        let phases = each_phase(shifts).filter(|(_, phase)| servers[phase.server].weight > 0.0);
        let phases = phases.map(|(key, phase)| Some((key, phase, (phase.server, None), phase.query_share?)));
        let phases = phases.collect::<Option<Vec<_>>>().filter(|phases| !phases.is_empty())?;
        let weighted_mean = |ongoing: &OngoingShares<'_>, ms: u64| {
            let mut sums = [0.0_f64; 2];
            let mut total = 0.0_f64;
            for (index, ServerQueryWeight { weight, gaps }) in servers.iter().enumerate() {
                let shares = ongoing.iter().find(|(scope, _)| scope.0 == index).map(|(_, shares)| *shares);
                if shares.is_some() || !gaps.iter().any(|(since, until)| (*since..*until).contains(&ms)) {
                    total += weight;
                    sums = [0, 1].map(|kind| sums[kind] + weight * shares.unwrap_or_default()[kind] as f64);
                }
            }
            sums.map(|sum| if total > 0.0 { sum / total } else { 0.0 })
        };
        Some(TrafficImpact::from_timeline(ClusterShareBasis::Queries, build_timeline(phases, weighted_mean)))
    }

    /// Shares of different services cannot be added, so each point has that of the most affected service,
    /// record type and nameserver.
    pub(super) fn measure_address_space(shifts: &[PhasedShift<'_>]) -> TrafficImpact {
        let phases = each_phase(shifts).map(|(key, phase)| {
            let services = (key.services.as_slice(), key.other_services, key.rtype.as_str());
            (key, phase, (phase.server, Some(services)), phase.share)
        });
        let maximum = |ongoing: &OngoingShares<'_>, _: u64| {
            [0, 1].map(|kind| ongoing.values().map(|shares| shares[kind]).max().unwrap_or(0) as f64)
        };
        TrafficImpact::from_timeline(
            ClusterShareBasis::AddressSpace,
            build_timeline(phases.collect(), maximum),
        )
    }

    fn from_timeline(basis: ClusterShareBasis, timeline: Vec<TrafficImpactPoint>) -> TrafficImpact {
        let steps = || timeline.windows(2).map(|pair| (pair[0], pair[1].at.0 - pair[0].at.0));
        let seconds_where = |predicate: &dyn Fn(&TrafficImpactPoint) -> bool| {
            steps().filter(|(point, _)| predicate(point)).map(|(_, ms)| ms).sum::<u64>() as f64 / 1000.0
        };
        let peak_share = timeline.iter().map(|point| point.affected_share).fold(0.0, f64::max);
        let duration_s = seconds_where(&|point| point.affected_share > 0.0);
        let share_ms: f64 = steps().map(|(point, ms)| point.affected_share * ms as f64).sum();
        let peak_s = seconds_where(&|point| point.affected_share > peak_share * (1.0 - PEAK_TOLERANCE));
        let failed_s = seconds_where(&|point| point.failed_share > 0.0);
        TrafficImpact {
            basis,
            duration_s,
            mean_share: if duration_s > 0.0 { share_ms / 1000.0 / duration_s } else { 0.0 },
            peak_share,
            peak_s,
            failed_peak_share: timeline.iter().map(|point| point.failed_share).fold(0.0, f64::max),
            failed_s,
            timeline,
        }
    }

    /// Returns one interval for each change of the shares if there are at most `max_count`, and otherwise
    /// intervals of a round length, of which the last may be shorter.
    pub(super) fn split_into_intervals(&self, max_count: usize) -> Vec<TrafficImpactInterval> {
        let bounds: Vec<u64> = match self.timeline.as_slice() {
            [first, .., last] if self.timeline.len() > max_count + 1 => {
                let length_ms = (last.at.0 - first.at.0).div_ceil(max_count as u64).max(1);
                let length_ms = if length_ms < 500 { length_ms } else { round_step_ms(length_ms) };
                let starts =
                    (first.at.0..last.at.0).step_by(usize::try_from(length_ms).unwrap_or(usize::MAX));
                starts.chain([last.at.0]).collect()
            }
            points => points.iter().map(|point| point.at.0).collect(),
        };
        let summarize = |bounds: &[u64]| {
            let since_ms = bounds[0];
            let until_ms = bounds[1];
            let mut interval =
                TrafficImpactInterval { since_ms, until_ms, ..TrafficImpactInterval::default() };
            let first = self.timeline.partition_point(|point| point.at.0 <= since_ms).saturating_sub(1);
            for pair in self.timeline[first..].windows(2).take_while(|pair| pair[0].at.0 < until_ms) {
                interval.peak_share = interval.peak_share.max(pair[0].affected_share);
                interval.failed_peak_share = interval.failed_peak_share.max(pair[0].failed_share);
            }
            interval
        };
        bounds.windows(2).filter(|bounds| bounds[0] < bounds[1]).map(summarize).collect()
    }
}

fn each_phase<'s>(shifts: &[PhasedShift<'s>]) -> impl Iterator<Item = (&'s TrafficShiftKey, &'s ShiftPhase)> {
    shifts.iter().flat_map(|&(key, phases)| phases.iter().map(move |phase| (key, phase)))
}

/// Simultaneous shares add up within a [`ShareScope`]. `combine` reduces the sums of all scopes at a Unix
/// time in milliseconds to one affected and one failed share, in multiples of [`SHARE_UNIT`].
fn build_timeline<'s>(
    phases: Vec<(&TrafficShiftKey, &ShiftPhase, ShareScope<'s>, f64)>,
    combine: impl Fn(&OngoingShares<'s>, u64) -> [f64; 2],
) -> Vec<TrafficImpactPoint> {
    let mut changes = Vec::new();
    for (key, phase, scope, share) in phases {
        // Clients that sent no queries are affected nonetheless.
        let affected = ((share.clamp(0.0, 1.0) / SHARE_UNIT).round() as i64).max(1);
        let failed = if key.is_failure() { affected } else { 0 };
        changes.push((phase.since_ms, scope, [affected, failed]));
        changes.push((phase.until_ms, scope, [-affected, -failed]));
    }
    changes.sort_by_key(|change| change.0);
    let mut ongoing = OngoingShares::new();
    let mut timeline = Vec::<TrafficImpactPoint>::new();
    for simultaneous in changes.chunk_by(|a, b| a.0 == b.0) {
        for (_, scope, [affected, failed]) in simultaneous {
            let shares = ongoing.entry(*scope).or_default();
            *shares = [shares[0] + affected, shares[1] + failed];
        }
        ongoing.retain(|_, shares| shares[0] != 0);
        let ms = simultaneous[0].0;
        let [affected_share, failed_share] = combine(&ongoing, ms).map(|units| (units * SHARE_UNIT).min(1.0));
        let (last_affected, last_failed) =
            timeline.last().map_or((0.0, 0.0), |last| (last.affected_share, last.failed_share));
        // Dividing the same clients among other shifts changes the sum by rounding only.
        let differs = |old: f64, new: f64| (old - new).abs() > 1e3 * SHARE_UNIT || (old > 0.0) != (new > 0.0);
        if differs(last_affected, affected_share) || differs(last_failed, failed_share) {
            timeline.push(TrafficImpactPoint { at: WallTime(ms), affected_share, failed_share });
        }
    }
    timeline
}

/// Averages over the rerouted clients and the duration. Returns `None` if the increase is unknown for all
/// shifts.
pub(super) fn mean_added_ms(shifts: &[PhasedShift<'_>]) -> Option<f64> {
    let known = each_phase(shifts).filter_map(|(_, phase)| Some((phase.added_ms?, phase.weight())));
    let (sum, total) =
        known.fold((0.0, 0.0), |(sum, total), (ms, weight)| (sum + ms * weight, total + weight));
    (total > 0.0).then(|| sum / total)
}

/// Returns the main countries, largest first, each with its share of the clients averaged over
/// the whole duration. Ignores a nameserver that recorded the countries for less than half of the traffic
/// that it shifted.
pub(super) fn mean_countries(shifts: &[PhasedShift<'_>]) -> Vec<(String, f64)> {
    let mut known_surplus: BTreeMap<usize, f64> = BTreeMap::new();
    for (_, phase) in each_phase(shifts) {
        *known_surplus.entry(phase.server).or_default() +=
            if phase.countries.is_empty() { -phase.weight() } else { phase.weight() };
    }
    let mut sums = BTreeMap::<&str, f64>::new();
    let mut total = 0.0;
    for (_, phase) in each_phase(shifts) {
        if !phase.countries.is_empty() && known_surplus[&phase.server] >= 0.0 {
            total += phase.weight();
            for (country, share) in &phase.countries {
                *sums.entry(country.as_str()).or_default() += share * phase.weight();
            }
        }
    }
    let shares =
        sums.into_iter().map(|(country, sum)| (country.to_owned(), (sum / total * 1e3).round() / 1e3));
    let mut countries: Vec<_> = shares.filter(|(_, share)| *share >= MIN_LISTED_COUNTRY_SHARE).collect();
    countries.sort_by(|a, b| b.1.total_cmp(&a.1));
    countries.truncate(MAX_LISTED_COUNTRIES);
    countries
}
