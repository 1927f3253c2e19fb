//! A service from the files and a dynamic name with the same nodes behave alike, whatever happens to these nodes.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use steerdns::insight::alert::evaluate::health_conditions;
use steerdns::insight::alert::summary::ProblemSummary;
use steerdns::insight::history::period::ClockReading;
use steerdns::insight::history::traffic_shifts::TrafficShiftTracker;
use steerdns::serving::impact::estimate::estimate_failover;

use super::{NEAR_AMS, NEAR_SIN, TOML, Zone};
use crate::support::updates::{K8S_ZONE, keys};
use crate::support::{cases, desk};

const CLUSTERS: [(&str, &str); 3] = [("sgp", "1.35, 103.82"), ("ams", "52.37, 4.9"), ("nyc", "40.71, -74.0")];

#[derive(Clone, Debug)]
struct Setup {
    /// The number of addresses in each cluster, for each family.
    sizes: [usize; 3],
    has_ipv6: bool,
    /// Whether a rule keeps viewers in Germany at `ams`.
    has_rule: bool,
    is_servfail: bool,
    has_ramp: bool,
    /// Whether each cluster needs all of its nodes.
    needs_all: bool,
    /// Whether each cluster also writes another name, with an address that stays healthy.
    has_neighbor: bool,
}

#[derive(Clone, Debug)]
enum Step {
    Probe { address: usize, is_up: bool },
    ProbeCluster { cluster: usize, is_up: bool },
    Suspect { address: usize },
    Override { word: &'static str, cluster: usize },
    Wait { secs: u64 },
}

impl Setup {
    fn addresses(&self, cluster: usize) -> Vec<String> {
        let numbers = || (0..self.sizes[cluster]).map(|node| 10 * (cluster + 1) + node);
        let v6 = numbers().filter(|_| self.has_ipv6).map(|number| format!("2001:db8:9::{number}"));
        numbers().map(|number| format!("203.0.113.{number}")).chain(v6).collect()
    }

    fn server(&self, is_dynamic: bool) -> Zone {
        let mut text = String::from("[policy.app]\nclusters = [\"sgp\", \"ams\", \"nyc\"]\n");
        if self.has_rule {
            text += "rule = [{ from = { country = [\"DE\"] }, only = [\"ams\"] }]\n";
        }
        for (at, (key, place)) in CLUSTERS.iter().enumerate() {
            let min_nodes = if self.needs_all { self.sizes[at] } else { 1 };
            let ramp = if self.has_ramp { 60 } else { 0 };
            writeln!(text, "[cluster.{key}]\nplace = [{place}]\nmin_nodes = {min_nodes}\nramp = \"{ramp}s\"")
                .unwrap();
            for address in self.addresses(at).iter().filter(|_| !is_dynamic) {
                writeln!(text, "node.{} = [\"{address}\"]", address.replace(['.', ':'], "-")).unwrap();
            }
        }
        let table = match is_dynamic {
            true => {
                "[dynamic]\nnetworks = [\"203.0.113.0/24\", \"2001:db8:9::/48\"]\n\
                 from = { sgp = \"sgp\", ams = \"ams\", nyc = \"nyc\" }\n[dynamic.service]"
            }
            false => "[service.app]",
        };
        let all_down = if self.is_servfail { "servfail" } else { "serve-all" };
        let mut files = desk::files();
        files.append("steerdns.toml", &keys(&CLUSTERS.map(|(key, _)| key)));
        files.append("zones/clusters.toml", &text);
        files.put("zones/k8s.example.com.zone", K8S_ZONE);
        files.put(TOML, &format!("{table}\npolicy = \"app\"\ncheck = \"edge\"\nall_down = \"{all_down}\"\n"));
        let mut zone = Zone::of(&files);
        for (at, (key, _)) in CLUSTERS.iter().enumerate().filter(|_| is_dynamic) {
            let add = |ip: String| format!("add app 60 {} {ip}", if ip.contains(':') { "AAAA" } else { "A" });
            let mut lines: Vec<String> = self.addresses(at).into_iter().map(add).collect();
            lines.extend(self.has_neighbor.then(|| format!("add other 60 A 203.0.113.{}", 200 + at)));
            assert_eq!(zone.update(key, &lines), "NOERROR");
        }
        zone.probe("all", true);
        zone
    }

    fn apply(&self, zone: &mut Zone, step: &Step) {
        let all: Vec<String> = (0..CLUSTERS.len()).flat_map(|at| self.addresses(at)).collect();
        match *step {
            Step::Probe { address, is_up } => zone.probe(&all[address % all.len()], is_up),
            Step::ProbeCluster { cluster, is_up } => {
                self.addresses(cluster).iter().for_each(|address| zone.probe(address, is_up));
            }
            Step::Suspect { address } => {
                let targets = &zone.desk.world.snapshot.plan.targets;
                let target = targets
                    .iter()
                    .find(|of| of.spec.format_address() == all[address % all.len()])
                    .unwrap()
                    .clone();
                zone.desk.world.suspect(&target, Duration::from_secs(3));
            }
            // Only dynamic names raise an alert if an override removes the one cluster that a rule allows.
            Step::Override { word: "hold-down" | "drain", cluster: 1 } if self.has_rule => {}
            Step::Override { word, cluster } => {
                zone.desk.world.order(word, CLUSTERS[cluster].0, None).unwrap()
            }
            Step::Wait { secs } => zone.desk.world.after(Duration::from_secs(secs)),
        }
        if self.has_neighbor {
            // Recovered clusters wait for each other only after an outage of all names.
            zone.desk.world.after(Duration::from_secs(5));
        }
    }
}

fn answers(zone: &mut Zone) -> Vec<String> {
    let networks = [NEAR_SIN, NEAR_AMS, "11.1.7.0/24", "11.17.9.0/24", "11.2.3.0/24"];
    let answer = |(network, rtype)| {
        let answer = zone.answer("app", rtype, network);
        let (mut addresses, ttl) =
            (answer.addresses(), answer.message.answers.first().map(|record| record.ttl));
        addresses.sort();
        format!("{network} {rtype}: {} {addresses:?} {ttl:?}", answer.status())
    };
    networks.into_iter().flat_map(|network| [(network, "A"), (network, "AAAA")]).map(answer).collect()
}

/// What `status` shows, which includes all alerts.
fn status(zone: &Zone) -> Vec<String> {
    let world = &zone.desk.world;
    let conditions = health_conditions(&world.snapshot, world.now, Duration::ZERO).unwrap();
    let ProblemSummary { viewers, headline, problems: wrong } =
        ProblemSummary::new(&world.snapshot, &conditions, &Default::default());
    let entries =
        wrong.iter().map(|one| format!("{} {:?} {:?} {}", one.alert, one.labels, one.viewers, one.summary));
    [viewers, headline].into_iter().chain(entries).map(|line| line.replace("*.k8s", "app.k8s")).collect()
}

/// The moves of `app` that the history has open for `report`.
fn moves(zone: &Zone, moves: &mut TrafficShiftTracker) -> Vec<String> {
    let world = &zone.desk.world;
    let at = ClockReading { instant: world.now, unix_ms: 0 };
    moves.observe_snapshot(&Arc::new(world.snapshot.clone()), at);
    moves.poll_changes(ClockReading { instant: moves.next_scan_at().unwrap_or(at.instant), ..at });
    let own =
        moves.ongoing_shifts().filter(|state| state.key.services.iter().any(|name| name.starts_with("app.")));
    // Names with the same moves are reported together.
    let each = own.map(|state| (&state.key, state.share, state.added_ms));
    let mut lines: Vec<String> = each
        .map(|(key, share, added_ms)| {
            let route = format!("{} {} -> {:?}", key.rtype, key.from, key.to);
            format!(
                "{route} {:?} {} {:?} {share:.3} {:?}",
                key.why,
                key.gets,
                key.idle,
                added_ms.map(f64::round)
            )
        })
        .collect();
    lines.sort();
    lines
}

/// Where `drain sgp` says that clients go.
fn prediction(zone: &Zone) -> Vec<String> {
    let world = &zone.desk.world;
    let [before, after] = [false, true].map(|is_out| {
        world.publisher().simulate_failure(|of| is_out && &*of.spec.key.cluster == "sgp", world.now)
    });
    let key = |id| &before.plan.inventory.cluster(id).key;
    let elsewhere = estimate_failover(&before, &after).takeovers;
    let mut lines: Vec<_> =
        elsewhere.iter().map(|gets| format!("{} {:.3}", key(gets.cluster), gets.share)).collect();
    lines.sort();
    lines
}

fn setups() -> impl Strategy<Value = Setup> {
    ([1..=3usize, 1..=3usize, 1..=3usize], any::<[bool; 6]>()).prop_map(|(sizes, flags)| {
        let [has_ipv6, has_rule, is_servfail, has_ramp, needs_all, has_neighbor] = flags;
        Setup { sizes, has_ipv6, has_rule, is_servfail, has_ramp, needs_all, has_neighbor }
    })
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let is_up = || prop::bool::weighted(0.4);
    let word = prop::sample::select(&["drain", "hold-down", "hold-up", "clear", "clear"][..]);
    let step = prop_oneof![
        4 => (0..18usize, is_up()).prop_map(|(address, is_up)| Step::Probe { address, is_up }),
        4 => (0..3usize, is_up()).prop_map(|(cluster, is_up)| Step::ProbeCluster { cluster, is_up }),
        1 => (0..18usize).prop_map(|address| Step::Suspect { address }),
        2 => (word, 0..3usize).prop_map(|(word, cluster)| Step::Override { word, cluster }),
        2 => (1..40u64).prop_map(|secs| Step::Wait { secs }),
    ];
    prop::collection::vec(step, 1..16)
}

proptest! {
    #![proptest_config(cases(16))]

    #[test]
    fn a_dynamic_name_has_the_answers_status_alerts_and_report_of_a_service_from_files(setup in setups(), steps in steps()) {
        let mut servers = [false, true].map(|is_dynamic| (setup.server(is_dynamic), TrafficShiftTracker::default()));
        for step in &steps {
            let [of_files, dynamic] = servers.each_mut().map(|(zone, open)| {
                setup.apply(zone, step);
                // With a neighbor, the clusters have more nodes than the service, so cluster alerts and totals differ.
                let whole = (!setup.has_neighbor).then(|| (status(zone), prediction(zone)));
                (answers(zone), moves(zone, open), whole)
            });
            prop_assert_eq!(dynamic, of_files, "after {:?}", step);
        }
    }
}
