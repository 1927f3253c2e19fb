//! Sums the counters of all worker threads and writes them as metrics.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use strum::VariantArray;

use super::counter_ids::{CounterLabels, CounterRegistry, STEERED_COUNTERS, ZONE_COUNTERS};
use super::counters::{COUNTED_TYPES, QueryCounters, QueryEvent, RCODE_NAMES};
use crate::authority::plan::{Plan, PoolKind};
use crate::base::metrics::{Exposition, MetricKind, sum_counters};
use crate::steering::choose::ChoiceReason;
use crate::steering::failover_load::{AnswersByPool, AnswersByService};
use crate::topology::cluster::{AnswerCounterId, CLUSTERS_MAX, IpFamily};

/// The counters of all threads that serve one transport and address family. Never empty.
#[derive(Clone, Debug)]
pub struct TransportTotals(Vec<Arc<QueryCounters>>);

impl TransportTotals {
    pub fn answered_count(&self) -> u64 {
        (0..ZONE_COUNTERS).flat_map(|zone| self.counts_by_rcode(zone)).map(|(_, count)| count).sum()
    }

    /// Returns the sums over all threads, indexed by `QueryEvent`.
    pub fn event_counts(&self) -> [u64; QueryEvent::LEN] {
        let mut counts = sum_counters(&self.0, |counters| &counters.counts);
        let scopes = [0, 1].map(|family| sum_counters(&self.0, |counters| &counters.scopes[family]));
        counts[QueryEvent::Ecs as usize] = scopes.as_flattened().iter().sum();
        counts[QueryEvent::Unlocated as usize] = sum_counters(&self.0, |counters| &counters.by_location)[1];
        counts
    }

    /// Returns a zone's nonzero query counts by type name.
    fn counts_by_type(&self, zone: usize) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        label_counts(
            COUNTED_TYPES.map(|(_, name)| name),
            sum_counters(&self.0, |counters| &counters.zones[zone].types),
        )
    }

    /// Returns a zone's nonzero response counts by RCODE name.
    fn counts_by_rcode(&self, zone: usize) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        label_counts(RCODE_NAMES, sum_counters(&self.0, |counters| &counters.zones[zone].rcodes))
    }
}

/// Pairs each nonzero count with the metric label at the same position in `names`. `counts` has one extra
/// entry at the end, which is labeled `other`.
fn label_counts<const NAMES: usize, const ALL: usize>(
    names: [&'static str; NAMES],
    counts: [u64; ALL],
) -> impl Iterator<Item = (&'static str, u64)> {
    names.into_iter().chain(["other"]).zip(counts).filter(|(_, count)| *count > 0)
}

/// The upper bounds of the scope length histogram. The final bucket holds scopes longer than an IPv6 /64.
const SCOPE_BOUNDS: [usize; 12] = [0, 8, 12, 16, 20, 22, 24, 32, 40, 48, 56, 64];

/// Query totals over all worker threads. Each total is summed when it is read.
#[derive(Clone, Debug)]
pub struct QueryTotals {
    /// The counters grouped by the transports and address families that the server listens on.
    pub by_transport: Vec<TransportTotals>,
    thread_counters: Vec<Arc<QueryCounters>>,
}

impl QueryTotals {
    pub fn new(thread_counters: &[Arc<QueryCounters>]) -> QueryTotals {
        let mut groups: Vec<TransportTotals> = Vec::new();
        for counters in thread_counters {
            match groups.iter_mut().find(|group| group.0[0].labels == counters.labels) {
                Some(group) => group.0.push(Arc::clone(counters)),
                None => groups.push(TransportTotals(vec![Arc::clone(counters)])),
            }
        }
        QueryTotals { by_transport: groups, thread_counters: thread_counters.to_vec() }
    }

    /// Omits zero counts, and [backup answers](ChoiceReason::Backup). Clients look those up in advance, so they are neither
    /// demand nor rerouted traffic.
    pub fn steered_counts(&self) -> impl Iterator<Item = (AnswerCounterId, ChoiceReason, u64)> {
        self.all_steered_counts().filter(|(_, reason, _)| *reason != ChoiceReason::Backup)
    }

    fn all_steered_counts(&self) -> impl Iterator<Item = (AnswerCounterId, ChoiceReason, u64)> {
        (0..STEERED_COUNTERS).flat_map(|index| {
            let counts = sum_counters(&self.thread_counters, |counters| &counters.steered[index]);
            let reasons = ChoiceReason::VARIANTS.iter().copied().zip(counts).filter(|(_, count)| *count > 0);
            reasons.map(move |(reason, count)| (AnswerCounterId(index as u16), reason, count))
        })
    }

    /// Sums over all services, by cluster name and reason.
    pub fn steered_counts_by_cluster<'a>(
        &self,
        registry: &'a CounterRegistry,
    ) -> BTreeMap<(&'a str, &'static str), u64> {
        let mut sums = BTreeMap::new();
        for (id, reason, count) in self.steered_counts() {
            if let Some(labels) = registry.labels(id) {
                *sums.entry((labels.cluster, reason.name())).or_default() += count;
            }
        }
        sums
    }

    pub fn answers_by_pool(&self, plan: &Plan) -> AnswersByPool {
        // The first row has the counters that services share. Other rows may repeat them.
        let routes = plan.routes.iter().filter(|route| route.is_steering() && route.counter_offset > 0);
        let rows: BTreeMap<u32, Option<&PoolKind>> = routes
            .map(|route| (route.counter_offset, Some(plan.pool_kind(route))))
            .chain([(0, None)])
            .collect();
        let mut pools = HashMap::new();
        for (offset, kind) in rows {
            for (cluster, id) in plan.inventory.clusters.iter().zip(&plan.counter_ids[offset as usize..]) {
                pools
                    .entry(*id)
                    .or_insert_with(|| (cluster, kind.and_then(|kind| kind.effective_check(cluster))));
            }
        }
        let mut answers = AnswersByPool::new();
        for (id, reason, count) in self.steered_counts() {
            if let Some((cluster, check)) = pools.get(&id) {
                let check = check.map(|check| Arc::clone(&plan.check(check).key));
                answers.entry((Arc::clone(&cluster.key), check)).or_default().add(reason, count);
            }
        }
        answers
    }

    pub fn answers_by_service(&self, plan: &Plan) -> AnswersByService {
        let mut counts = vec![0_u64; STEERED_COUNTERS];
        // The first counters are those that services share.
        for (id, _, count) in self.steered_counts().filter(|(id, ..)| usize::from(id.0) >= CLUSTERS_MAX) {
            counts[usize::from(id.0)] += count;
        }
        let routes = plan.routes.iter().filter(|route| route.counter_offset > 0);
        let totals = routes.map(|route| {
            let row =
                plan.counter_ids[route.counter_offset as usize..].iter().take(plan.inventory.clusters.len());
            let total: u64 = row.map(|id| counts[usize::from(id.0)]).sum();
            (plan.service(route.service).owner.clone(), total)
        });
        totals.collect()
    }

    pub fn answered_count(&self) -> u64 {
        self.by_transport.iter().map(TransportTotals::answered_count).sum()
    }

    /// Returns the nonzero numbers of responses by RCODE name. A name can occur once per transport and zone.
    pub(crate) fn counts_by_rcode(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let groups = self.by_transport.iter();
        groups.flat_map(|group| (0..ZONE_COUNTERS).flat_map(move |zone| group.counts_by_rcode(zone)))
    }

    pub fn write_metrics(&self, exposition: &mut Exposition, registry: &CounterRegistry) {
        let help = "Total number of queries answered, by zone and query type.";
        self.write_zone_metric(
            exposition,
            registry,
            "steerdns_dns_requests_total",
            help,
            "type",
            TransportTotals::counts_by_type,
        );

        let help = "Total number of responses, by zone and response code.";
        self.write_zone_metric(
            exposition,
            registry,
            "steerdns_dns_responses_total",
            help,
            "rcode",
            TransportTotals::counts_by_rcode,
        );

        let counts: Vec<_> =
            self.by_transport.iter().map(|group| (group.0[0].labels, group.event_counts())).collect();
        QueryEvent::write(exposition, "", &counts);
        self.write_scope_histogram(exposition);

        let help = "Total number of steered answers, by service, selected cluster and selection reason.";
        let mut family = exposition.family("steerdns_answers_total", MetricKind::Counter, help);
        for (id, reason, count) in self.all_steered_counts() {
            if let Some(CounterLabels { service, cluster, region }) = registry.labels(id) {
                let labels = [("service", service), ("cluster", cluster), ("region", region)];
                let [service, cluster, region] = labels;
                family.add_sample(&[service, cluster, region, ("reason", reason.name())], count);
            }
        }
    }

    /// Writes the per-zone metric `name`. `counts` returns the values of `label`, each with its count, for
    /// one transport and zone index.
    fn write_zone_metric<Names: Iterator<Item = (&'static str, u64)>>(
        &self,
        exposition: &mut Exposition,
        registry: &CounterRegistry,
        name: &str,
        help: &str,
        label: &str,
        counts: impl Fn(&TransportTotals, usize) -> Names,
    ) {
        let mut family = exposition.family(name, MetricKind::Counter, help);
        for group in &self.by_transport {
            let [proto, ip] = group.0[0].labels;
            for (zone_index, zone) in registry.zone_names().iter().enumerate() {
                for (name, count) in counts(group, zone_index) {
                    family.add_sample(&[("zone", zone), proto, ip, (label, name)], count);
                }
            }
        }
    }

    /// Writes the histogram of ECS scope lengths for each address family.
    fn write_scope_histogram(&self, exposition: &mut Exposition) {
        let help = "Prefix length of the ECS scope in responses, by address family of the client subnet.";
        for (index, family) in IpFamily::ALL.into_iter().enumerate() {
            let scopes = sum_counters(&self.thread_counters, |counters| &counters.scopes[index]);
            let mut start = 0;
            let buckets = SCOPE_BOUNDS.map(|bound| {
                let count = scopes[start..=bound].iter().sum();
                start = bound + 1;
                (bound as f64, count)
            });
            let overflow_count = scopes[start..].iter().sum();
            let sum: u64 = (0..).zip(scopes).map(|(scope, count)| scope * count).sum();
            let labels = [("subnet", family.label())];
            exposition.write_buckets(
                "steerdns_ecs_scope_prefix_length",
                help,
                &labels,
                buckets,
                overflow_count,
                sum as f64,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::answer::worker::{EcsScope, ResponseInfo, SteeringDecision, Transport};
    use crate::steering::service::ServiceId;
    use crate::topology::cluster::ClusterId;

    fn response_info(qtype: u16, rcode: u16) -> ResponseInfo {
        ResponseInfo { rcode, qtype, ..ResponseInfo::default() }
    }

    fn steered_info(counter_id: u16, reason: ChoiceReason) -> ResponseInfo {
        let cluster = ClusterId(0);
        let counter_id = AnswerCounterId(counter_id);
        let decision =
            SteeringDecision { service: ServiceId(0), cluster, counter_id, reason, is_unlocated: false };
        ResponseInfo { decision: Some(decision), ..response_info(1, 0) }
    }

    fn udp_counters(infos: &[ResponseInfo]) -> Arc<QueryCounters> {
        let counters = QueryCounters::new(Transport::Udp, IpFamily::V4);
        infos.iter().for_each(|info| counters.record_response(info));
        Arc::new(counters)
    }

    fn render_metrics(counters: Arc<QueryCounters>) -> String {
        let mut text = Exposition::default();
        QueryTotals::new(&[counters]).write_metrics(&mut text, &CounterRegistry::default());
        text.into_text()
    }

    #[test]
    fn threads_are_summed_by_transport_and_family() {
        let third = QueryCounters::new(Transport::Tcp, IpFamily::V6);
        third.record_response(&ResponseInfo { truncated: true, ..response_info(65280, 4095) });
        let second = udp_counters(&[response_info(28, 3)]);
        second.counts[QueryEvent::Dropped].increment();
        let totals = QueryTotals::new(&[udp_counters(&[response_info(1, 0)]), second, Arc::new(third)]);
        assert_eq!(totals.by_transport.len(), 2);
        assert_eq!(totals.answered_count(), 3);
        let nonzero = |group: &TransportTotals| -> Vec<_> {
            (0..ZONE_COUNTERS)
                .flat_map(|zone| group.counts_by_type(zone).chain(group.counts_by_rcode(zone)))
                .collect()
        };
        assert_eq!(
            nonzero(&totals.by_transport[0]),
            [("A", 1), ("AAAA", 1), ("NOERROR", 1), ("NXDOMAIN", 1)]
        );
        assert_eq!(totals.by_transport[0].event_counts()[QueryEvent::Dropped], 1);
        assert_eq!(nonzero(&totals.by_transport[1]), [("other", 1), ("other", 1)]);
        assert_eq!(totals.by_transport[1].event_counts()[QueryEvent::Truncated], 1);
    }

    #[test]
    fn last_counter_id_is_counted_separately() {
        let last = STEERED_COUNTERS as u16 - 1;
        let totals = QueryTotals::new(&[udp_counters(&[
            steered_info(0, ChoiceReason::First),
            steered_info(last, ChoiceReason::Fallback),
        ])]);
        let all: Vec<_> = totals.steered_counts().collect();
        assert_eq!(
            all,
            [
                (AnswerCounterId(0), ChoiceReason::First, 1),
                (AnswerCounterId(last), ChoiceReason::Fallback, 1)
            ]
        );
    }

    #[test]
    fn a_panic_counts_as_a_servfail() {
        let counters = udp_counters(&[]);
        counters.record_panic();
        assert_eq!(
            QueryTotals::new(&[Arc::clone(&counters)]).by_transport[0].event_counts()[QueryEvent::Panicked],
            1
        );
        let text = render_metrics(counters);
        assert!(
            text.contains("{zone=\"none\",proto=\"udp\",family=\"ipv4\",rcode=\"SERVFAIL\"} 1\n"),
            "{text}"
        );
    }

    #[test]
    fn scope_lengths_are_bucketed_by_subnet_family() {
        let with_scope = |ipv6, prefix_length| ResponseInfo {
            ecs: Some(EcsScope { ipv6, prefix_length }),
            ..response_info(1, 0)
        };
        let text = render_metrics(udp_counters(&[
            with_scope(false, 0),
            with_scope(false, 21),
            with_scope(false, 24),
            with_scope(true, 48),
            with_scope(true, 128),
        ]));
        for line in [
            "steerdns_ecs_requests_total{proto=\"udp\",family=\"ipv4\"} 5",
            "steerdns_ecs_scope_prefix_length_bucket{subnet=\"ipv4\",le=\"0\"} 1",
            "steerdns_ecs_scope_prefix_length_bucket{subnet=\"ipv4\",le=\"20\"} 1",
            "steerdns_ecs_scope_prefix_length_bucket{subnet=\"ipv4\",le=\"22\"} 2",
            "steerdns_ecs_scope_prefix_length_bucket{subnet=\"ipv4\",le=\"24\"} 3",
            "steerdns_ecs_scope_prefix_length_sum{subnet=\"ipv4\"} 45",
            "steerdns_ecs_scope_prefix_length_bucket{subnet=\"ipv6\",le=\"40\"} 0",
            "steerdns_ecs_scope_prefix_length_bucket{subnet=\"ipv6\",le=\"64\"} 1",
            "steerdns_ecs_scope_prefix_length_bucket{subnet=\"ipv6\",le=\"+Inf\"} 2",
            "steerdns_ecs_scope_prefix_length_count{subnet=\"ipv6\"} 2",
        ] {
            assert!(text.lines().any(|l| l == line), "no `{line}` in\n{text}");
        }
    }
}
