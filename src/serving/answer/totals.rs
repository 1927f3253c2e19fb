//! Sums the counters of all answering threads, and writes them as metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::accounts::{Account, Accounts, COUNTS, ZONES_MAX};
use super::tally::{QueryCount, RCODES, TYPES, Tally};
use crate::base::metrics::{Exposition, MetricKind, sum_counters};
use crate::places::cluster::{AnswerCounterId, IpFamily};
use crate::steering::choose::ChoiceReason;

/// The tallies of one transport and family; there is at least one.
#[derive(Clone, Debug)]
pub struct Path(Vec<Arc<Tally>>);

impl Path {
    /// Queries answered.
    pub fn answered(&self) -> u64 {
        (0..ZONES_MAX).flat_map(|zone| self.by_rcode(zone)).map(|(_, count)| count).sum()
    }

    /// The sums of all counters.
    pub fn counts(&self) -> [u64; QueryCount::LEN] {
        let mut counts = sum_counters(&self.0, |tally| &tally.counts);
        let scopes = [0, 1].map(|family| sum_counters(&self.0, |tally| &tally.scopes[family]));
        counts[QueryCount::Ecs as usize] = scopes.as_flattened().iter().sum();
        counts[QueryCount::Unlocated as usize] = sum_counters(&self.0, |tally| &tally.by_location)[1];
        counts
    }

    /// Answered queries of a zone by name of their type, without zeros.
    fn by_type(&self, zone: usize) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        named(TYPES.map(|(_, name)| name), sum_counters(&self.0, |tally| &tally.zones[zone].types))
    }

    /// Answers of a zone by name of their response code, without zeros.
    fn by_rcode(&self, zone: usize) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        named(RCODES, sum_counters(&self.0, |tally| &tally.zones[zone].rcodes))
    }
}

/// Counts by name, without zeros. The last count is that of all `other` names.
fn named<const NAMES: usize, const ALL: usize>(
    names: [&'static str; NAMES],
    counts: [u64; ALL],
) -> impl Iterator<Item = (&'static str, u64)> {
    names.into_iter().chain(["other"]).zip(counts).filter(|(_, count)| *count > 0)
}

/// The greatest scope of each bucket; the last bucket has those narrower than an IPv6 /64.
const SCOPE_BOUNDS: [usize; 12] = [0, 8, 12, 16, 20, 22, 24, 32, 40, 48, 56, 64];

/// Totals over all answering threads. Each is added up when it is read.
#[derive(Clone, Debug)]
pub struct Totals {
    /// The tallies by transport and family, as far as the server listens on them.
    pub paths: Vec<Path>,
    tallies: Vec<Arc<Tally>>,
}

impl Totals {
    /// The totals of all `tallies`.
    pub fn of(tallies: &[Arc<Tally>]) -> Totals {
        let mut paths: Vec<Path> = Vec::new();
        for tally in tallies {
            match paths.iter_mut().find(|path| path.0[0].labels == tally.labels) {
                Some(path) => path.0.push(Arc::clone(tally)),
                None => paths.push(Path(vec![Arc::clone(tally)])),
            }
        }
        Totals { paths, tallies: tallies.to_vec() }
    }

    /// Steered answers by counter and reason, without zeros.
    pub fn steered(&self) -> impl Iterator<Item = (AnswerCounterId, ChoiceReason, u64)> {
        (0..COUNTS).flat_map(|at| {
            let counts = sum_counters(&self.tallies, |tally| &tally.steered[at]);
            let reasons = ChoiceReason::ALL.into_iter().zip(counts).filter(|(_, count)| *count > 0);
            reasons.map(move |(reason, count)| (AnswerCounterId(at as u16), reason, count))
        })
    }

    /// Steered answers by the cluster's key and the reason's name, over all services.
    pub fn by_cluster<'a>(&self, accounts: &'a Accounts) -> BTreeMap<(&'a str, &'static str), u64> {
        let mut sums = BTreeMap::new();
        for (id, reason, count) in self.steered() {
            if let Some(account) = accounts.account(id) {
                *sums.entry((account.cluster, reason.name())).or_default() += count;
            }
        }
        sums
    }

    /// Queries answered.
    pub fn answered(&self) -> u64 {
        self.paths.iter().map(Path::answered).sum()
    }

    /// Writes all totals as metrics. `accounts` has the names of the counters.
    pub fn write(&self, text: &mut Exposition, accounts: &Accounts) {
        let help = "Queries answered, by the zone that the answer is of and by the type asked for.";
        self.write_zones(text, accounts, "steerdns_dns_requests_total", help, "type", Path::by_type);
        let help = "Answers, by the zone that they are of and by their response code.";
        self.write_zones(text, accounts, "steerdns_dns_responses_total", help, "rcode", Path::by_rcode);
        let counts: Vec<_> = self.paths.iter().map(|path| (path.0[0].labels, path.counts())).collect();
        QueryCount::write(text, "", &counts);
        self.write_scopes(text);
        let help = "Steered answers, by service, by the cluster that was answered, and why that one.";
        let mut family = text.family("steerdns_answers_total", MetricKind::Counter, help);
        for (id, reason, count) in self.steered() {
            if let Some(Account { service, cluster, region }) = accounts.account(id) {
                let of = [("service", service), ("cluster", cluster), ("region", region)];
                let [service, cluster, region] = of;
                family.add_sample(&[service, cluster, region, ("reason", reason.name())], count);
            }
        }
    }

    fn write_zones<Names: Iterator<Item = (&'static str, u64)>>(
        &self,
        text: &mut Exposition,
        accounts: &Accounts,
        name: &str,
        help: &str,
        label: &str,
        counts: impl Fn(&Path, usize) -> Names,
    ) {
        let mut family = text.family(name, MetricKind::Counter, help);
        for path in &self.paths {
            let [proto, ip] = path.0[0].labels;
            for (number, zone) in accounts.zones().iter().enumerate() {
                for (name, count) in counts(path, number) {
                    family.add_sample(&[("zone", zone), proto, ip, (label, name)], count);
                }
            }
        }
    }

    fn write_scopes(&self, text: &mut Exposition) {
        let help = "For whom answers to queries with a client subnet hold, by the subnet's family: SCOPE PREFIX-LENGTH.";
        for (at, family) in IpFamily::ALL.into_iter().enumerate() {
            let scopes = sum_counters(&self.tallies, |tally| &tally.scopes[at]);
            let mut from = 0;
            let buckets = SCOPE_BOUNDS.map(|bound| {
                let count = scopes[from..=bound].iter().sum();
                from = bound + 1;
                (bound as f64, count)
            });
            let beyond = scopes[from..].iter().sum();
            let sum: u64 = (0..).zip(scopes).map(|(scope, count)| scope * count).sum();
            let labels = [("subnet", family.label())];
            text.write_buckets(
                "steerdns_ecs_scope_prefix_length",
                help,
                &labels,
                buckets,
                beyond,
                sum as f64,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::cluster::ClusterId;
    use crate::serving::answer::worker::{Fact, Scope, Steered, Transport};
    use crate::steering::service::ServiceId;

    fn fact(qtype: u16, rcode: u16) -> Fact {
        Fact { rcode, qtype, ..Fact::default() }
    }

    fn steered(counted: u16, reason: ChoiceReason) -> Fact {
        let (cluster, counted) = (ClusterId(0), AnswerCounterId(counted));
        let steered = Steered { service: ServiceId(0), cluster, counted, reason, is_unlocated: false };
        Fact { steered: Some(steered), ..fact(1, 0) }
    }

    fn udp(facts: &[Fact]) -> Arc<Tally> {
        let tally = Tally::new(Transport::Udp, IpFamily::V4);
        facts.iter().for_each(|fact| tally.answered(fact));
        Arc::new(tally)
    }

    fn written(tally: Arc<Tally>) -> String {
        let mut text = Exposition::default();
        Totals::of(&[tally]).write(&mut text, &Accounts::default());
        text.into_text()
    }

    #[test]
    fn threads_are_summed_by_transport_and_family() {
        let third = Tally::new(Transport::Tcp, IpFamily::V6);
        third.answered(&Fact { truncated: true, ..fact(65280, 4095) });
        let second = udp(&[fact(28, 3)]);
        second.counts[QueryCount::Dropped].increment();
        let totals = Totals::of(&[udp(&[fact(1, 0)]), second, Arc::new(third)]);
        assert_eq!(totals.paths.len(), 2);
        assert_eq!(totals.answered(), 3);
        let nonzero = |path: &Path| -> Vec<_> {
            (0..ZONES_MAX).flat_map(|zone| path.by_type(zone).chain(path.by_rcode(zone))).collect()
        };
        assert_eq!(nonzero(&totals.paths[0]), [("A", 1), ("AAAA", 1), ("NOERROR", 1), ("NXDOMAIN", 1)]);
        assert_eq!(totals.paths[0].counts()[QueryCount::Dropped], 1);
        assert_eq!(nonzero(&totals.paths[1]), [("other", 1), ("other", 1)]);
        assert_eq!(totals.paths[1].counts()[QueryCount::Truncated], 1);
    }

    #[test]
    fn the_last_account_has_a_count_of_its_own() {
        let last = COUNTS as u16 - 1;
        let totals =
            Totals::of(&[udp(&[steered(0, ChoiceReason::First), steered(last, ChoiceReason::Fallback)])]);
        let all: Vec<_> = totals.steered().collect();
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
        let tally = udp(&[]);
        tally.panicked();
        assert_eq!(Totals::of(&[Arc::clone(&tally)]).paths[0].counts()[QueryCount::Panicked], 1);
        let text = written(tally);
        assert!(
            text.contains("{zone=\"none\",proto=\"udp\",family=\"ipv4\",rcode=\"SERVFAIL\"} 1\n"),
            "{text}"
        );
    }

    #[test]
    fn scopes_are_told_by_the_family_of_the_subnet_each_in_the_first_bucket_that_holds_it() {
        let of = |ipv6, prefix_length| Fact { ecs: Some(Scope { ipv6, prefix_length }), ..fact(1, 0) };
        let text = written(udp(&[of(false, 0), of(false, 21), of(false, 24), of(true, 48), of(true, 128)]));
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
