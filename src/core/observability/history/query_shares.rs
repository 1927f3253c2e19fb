//! Estimates the share of a server's queries that the clients in a traffic shift send.
//!
//! The query path counts answers by service and by the cluster in the answer, not by the cluster that the
//! client prefers. Each cluster's share is therefore learned while it serves its own clients, and is retained
//! while they are elsewhere. The caller divides a cluster's queries among its clients.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use crate::authority::impact::displaced::{ClientGroup, DisplacedClients};
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::steering::choose::ChoiceReason;
use crate::topology::cluster::{AnswerCounterId, ClusterId};

/// The age at which a query counts 1/e as much as a new one.
const DECAY_TIME: Duration = Duration::from_mins(5);
/// A share of fewer queries than this is mostly noise, and is not reported.
const MIN_QUERIES: f64 = 100.0;
/// How often the query rate is reported.
const RATE_INTERVAL: Duration = Duration::from_secs(60);
/// Nothing is learned from a smaller fraction of the clients than this. One hash slot is 1.6%.
const MIN_OBSERVED_FRACTION: f64 = 0.01;

/// The number of answers so far, by answer counter (one for each service and cluster) and reason.
type CounterValues = HashMap<(AnswerCounterId, ChoiceReason), u64>;

/// Learns which share of the steered queries comes from the clients that prefer each cluster.
#[derive(Debug, Default)]
pub(super) struct QueryShareEstimator {
    /// One entry for each answer counter in use, so their fixed number limits the size.
    counters: BTreeMap<AnswerCounterId, HomeTraffic>,
    /// The estimated share of queries that get no address, which no answer counter includes.
    unanswered_share: f64,
    /// When the answer counters were last read, and their values.
    last_reading: Option<(Instant, CounterValues)>,
    /// The time and the number of queries since the query rate was last reported.
    unreported: (Duration, u64),
    has_reported_rate: bool,
}

/// The clients of one service that prefer one cluster.
#[derive(Debug, Default)]
struct HomeTraffic {
    /// The clients' address space. Each name and address family of the service has a total of 1.
    space: f64,
    /// The part of `space` that does not get healthy nodes of the cluster.
    displaced_space: f64,
    /// Whether the cluster's answers also go to displaced clients.
    is_destination: bool,
    /// The recent queries of the clients that the cluster served.
    queries: f64,
    /// All steered queries in that time, multiplied by the fraction of the clients that the cluster served.
    all_queries: f64,
}

/// The answers that one counter gained between two readings.
#[derive(Clone, Copy, Debug, Default)]
struct NewAnswers {
    all: u64,
    /// The answers for which the cluster was the client's first choice.
    first_choice: u64,
    /// Whether the cluster was chosen for lack of a healthy one, which hides whose first choice it is.
    has_last_resort: bool,
}

impl QueryShareEstimator {
    /// `counts` has the totals since startup. Returns the steered queries per second as soon as there are
    /// enough to estimate shares, and then once per minute.
    pub(super) fn record_counts(
        &mut self,
        counts: HashMap<(AnswerCounterId, ChoiceReason), u64>,
        now: Instant,
    ) -> Option<f64> {
        let (then, before) = self.last_reading.take().unwrap_or_else(|| (now, counts.clone()));
        let mut new_answers: HashMap<AnswerCounterId, NewAnswers> = HashMap::new();
        for (key @ (id, reason), count) in counts.iter().filter(|((id, _), _)| self.counters.contains_key(id))
        {
            let added = count.saturating_sub(before.get(key).copied().unwrap_or(0));
            let answers = new_answers.entry(*id).or_default();
            answers.all += added;
            match reason {
                ChoiceReason::First => answers.first_choice += added,
                ChoiceReason::Load | ChoiceReason::Next => {}
                _ => answers.has_last_resort |= added > 0,
            }
        }
        self.last_reading = Some((now, counts));
        let elapsed = now.saturating_duration_since(then);
        let total: u64 = new_answers.values().map(|answers| answers.all).sum();
        let answered_share = 1.0 - self.unanswered_share;
        if total > 0 && answered_share >= MIN_OBSERVED_FRACTION {
            for (id, traffic) in &mut self.counters {
                let answers = new_answers.get(id).copied().unwrap_or_default();
                traffic.learn(answers, total as f64 / answered_share, elapsed);
            }
        }
        self.unreported = (self.unreported.0 + elapsed, self.unreported.1 + total);
        self.take_query_rate()
    }

    /// Returns the mean steered queries per second since the last report, and starts a new interval. Returns
    /// `None` if there are too few queries or, except for the first report, if less than a minute has passed.
    fn take_query_rate(&mut self) -> Option<f64> {
        let (elapsed, queries) = self.unreported;
        let has_shares = self.counters.values().any(|traffic| traffic.all_queries >= MIN_QUERIES);
        let is_first = has_shares && !self.has_reported_rate;
        if elapsed.is_zero() || (elapsed < RATE_INTERVAL && !is_first) {
            return None;
        }
        self.unreported = (Duration::ZERO, 0);
        self.has_reported_rate |= has_shares;
        (has_shares && queries > 0).then(|| queries as f64 / elapsed.as_secs_f64())
    }

    /// Records which clusters clients are sent to from now on, so that later answer counts are attributed to
    /// the right clients.
    pub(super) fn set_routing(
        &mut self,
        snapshot: &Snapshot,
        groups: &[ClientGroup],
        displacements: &[DisplacedClients],
    ) {
        let plan = &*snapshot.plan;
        let mut counters: BTreeMap<AnswerCounterId, HomeTraffic> = BTreeMap::new();
        for group in groups.iter().filter(|group| group.route.is_steering()) {
            for (cluster, share) in group.home_shares(snapshot) {
                for (id, names) in answer_counters(plan, group, cluster) {
                    counters.entry(id).or_default().space += names * share;
                }
            }
        }

        // A shift after a CNAME changes no counter, because only the CNAME is counted.
        let counted =
            displacements.iter().filter(|displaced| groups[displaced.client_group].route.is_steering());
        for displaced in counted.clone() {
            let group = &groups[displaced.client_group];
            for (id, names) in answer_counters(plan, group, displaced.from) {
                counters.entry(id).or_default().displaced_space += names * displaced.share;
            }
            for (id, _) in displaced.to.into_iter().flat_map(|to| answer_counters(plan, group, to)) {
                counters.entry(id).or_default().is_destination = true;
            }
        }

        for (id, traffic) in &mut counters {
            if let Some(learned) = self.counters.get(id) {
                traffic.queries = learned.queries;
                traffic.all_queries = learned.all_queries;
            }
        }
        self.counters = counters;

        let unanswered = counted.filter(|displaced| displaced.to.is_none());
        self.unanswered_share = unanswered
            .filter_map(|displaced| {
                self.query_share(plan, &groups[displaced.client_group], displaced.from, displaced.share)
            })
            .sum();
    }

    /// Estimates the share of all steered queries that comes from clients that prefer `home`, and have `address_share`
    /// of the group. Returns `None` if too few queries were counted while `home` still served them.
    pub(super) fn query_share(
        &self,
        plan: &Plan,
        group: &ClientGroup,
        home: ClusterId,
        address_share: f64,
    ) -> Option<f64> {
        let shares = answer_counters(plan, group, home).map(|(id, names)| {
            let traffic = self.counters.get(&id).filter(|traffic| traffic.all_queries >= MIN_QUERIES)?;
            Some(traffic.queries / traffic.all_queries * names * address_share / traffic.space)
        });
        shares.sum::<Option<f64>>().map(|share| share.min(1.0))
    }

    /// Like [`Self::query_share`], for the AAAA queries that follow a CNAME. `homes` has the address share for each first choice
    /// of the CNAME, whose counters include both A and AAAA queries.
    pub(super) fn query_share_after_cname(
        &self,
        plan: &Plan,
        group: &ClientGroup,
        homes: &BTreeMap<ClusterId, f64>,
    ) -> Option<f64> {
        homes.iter().map(|(home, share)| self.query_share(plan, group, *home, share / 2.0)).sum()
    }
}

impl HomeTraffic {
    /// Updates the moving average from the `answers` that pointed to the cluster during `elapsed`, out of
    /// `all_queries` steered queries. Does nothing if failover distorts the counts too much.
    fn learn(&mut self, answers: NewAnswers, all_queries: f64, elapsed: Duration) {
        let served_fraction = if self.space > 0.0 { 1.0 - self.displaced_space / self.space } else { 1.0 };
        if served_fraction < MIN_OBSERVED_FRACTION || (self.is_destination && answers.has_last_resort) {
            return;
        }
        let queries = if self.is_destination { answers.first_choice } else { answers.all };
        let retained = (-served_fraction * elapsed.as_secs_f64() / DECAY_TIME.as_secs_f64()).exp();
        self.queries = self.queries * retained + queries as f64;
        self.all_queries = self.all_queries * retained + all_queries * served_fraction;
    }
}

/// Names can share a counter, so each ID comes with the number of the group's names that it covers.
fn answer_counters(
    plan: &Plan,
    group: &ClientGroup,
    cluster: ClusterId,
) -> impl Iterator<Item = (AnswerCounterId, f64)> {
    group.counter_rows.iter().map(move |(offset, names)| {
        (plan.counter_ids[*offset as usize + usize::from(cluster.0)], *names as f64)
    })
}
