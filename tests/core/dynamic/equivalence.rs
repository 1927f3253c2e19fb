//! Tests that a configured service and a dynamic name with the same nodes behave identically, whatever
//! happens to those nodes.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use steerdns_core::authority::impact::estimate::estimate_failover;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::summary::ProblemSummary;
use steerdns_core::observability::history::period::ClockReading;
use steerdns_core::observability::history::traffic_shifts::TrafficShiftTracker;

use super::{DynamicZoneFixture, NEAR_AMS, NEAR_SIN, ZONE_TOML_PATH};
use crate::support::updates::{K8S_ZONE, keys_toml};
use crate::support::{packet_server, proptest_config};

const CLUSTERS: [(&str, &str); 3] = [("sgp", "1.35, 103.82"), ("ams", "52.37, 4.9"), ("nyc", "40.71, -74.0")];

#[derive(Clone, Debug)]
struct ScenarioConfig {
    /// The number of addresses in each cluster, for each family.
    sizes: [usize; 3],
    has_ipv6: bool,
    /// Whether a rule pins clients in Germany to `ams`.
    has_rule: bool,
    is_servfail: bool,
    has_slow_start: bool,
    /// Whether each cluster needs all of its nodes.
    needs_all_nodes: bool,
    /// Whether each cluster also writes another name, with an address that stays healthy.
    has_neighbor: bool,
}

#[derive(Clone, Debug)]
enum ScenarioStep {
    Probe { address: usize, is_up: bool },
    ProbeCluster { cluster: usize, is_up: bool },
    Suspect { address: usize },
    Override { command: &'static str, cluster: usize },
    Wait { secs: u64 },
}

impl ScenarioConfig {
    fn cluster_addresses(&self, cluster: usize) -> Vec<String> {
        let numbers = || (0..self.sizes[cluster]).map(|node| 10 * (cluster + 1) + node);
        let v6 = numbers().filter(|_| self.has_ipv6).map(|number| format!("2001:db8:9::{number}"));
        numbers().map(|number| format!("203.0.113.{number}")).chain(v6).collect()
    }

    /// Starts a server with all nodes up, where `app` is either a dynamic name or a configured service.
    fn start_server(&self, is_dynamic: bool) -> DynamicZoneFixture {
        let mut text = String::from("[policy.app]\nclusters = [\"sgp\", \"ams\", \"nyc\"]\n");
        if self.has_rule {
            text += "rule = [{ from = { country = [\"DE\"] }, only = [\"ams\"] }]\n";
        }
        for (index, (key, location)) in CLUSTERS.iter().enumerate() {
            let min_nodes = if self.needs_all_nodes { self.sizes[index] } else { 1 };
            let ramp = if self.has_slow_start { 60 } else { 0 };
            writeln!(
                text,
                "[cluster.{key}]\nplace = [{location}]\nmin_nodes = {min_nodes}\nramp = \"{ramp}s\""
            )
            .unwrap();
            for address in self.cluster_addresses(index).iter().filter(|_| !is_dynamic) {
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
        let mut files = packet_server::default_config();
        files.append("steerdns.toml", &keys_toml(&CLUSTERS.map(|(key, _)| key)));
        files.append("zones/clusters.toml", &text);
        files.insert("zones/k8s.example.com.zone", K8S_ZONE);
        files.insert(
            ZONE_TOML_PATH,
            &format!("{table}\npolicy = \"app\"\ncheck = \"edge\"\nall_down = \"{all_down}\"\n"),
        );
        let mut zone = DynamicZoneFixture::from_files(&files);
        for (index, (key, _)) in CLUSTERS.iter().enumerate().filter(|_| is_dynamic) {
            let add = |ip: String| format!("add app 60 {} {ip}", if ip.contains(':') { "AAAA" } else { "A" });
            let mut lines: Vec<String> = self.cluster_addresses(index).into_iter().map(add).collect();
            lines.extend(self.has_neighbor.then(|| format!("add other 60 A 203.0.113.{}", 200 + index)));
            assert_eq!(zone.send_update(key, &lines), "NOERROR");
        }
        zone.set_health("all", true);
        zone
    }

    fn apply_step(&self, zone: &mut DynamicZoneFixture, step: &ScenarioStep) {
        let all: Vec<String> = (0..CLUSTERS.len()).flat_map(|index| self.cluster_addresses(index)).collect();
        match *step {
            ScenarioStep::Probe { address, is_up } => zone.set_health(&all[address % all.len()], is_up),
            ScenarioStep::ProbeCluster { cluster, is_up } => {
                self.cluster_addresses(cluster).iter().for_each(|address| zone.set_health(address, is_up));
            }
            ScenarioStep::Suspect { address } => {
                let targets = &zone.server.sim.snapshot.plan.targets;
                let target = targets
                    .iter()
                    .find(|target| target.spec.format_address() == all[address % all.len()])
                    .unwrap()
                    .clone();
                zone.server.sim.record_late_probe(&target, Duration::from_secs(3));
            }
            ScenarioStep::Override { command, cluster } => {
                zone.server.sim.apply_override(command, CLUSTERS[cluster].0, None).unwrap()
            }
            ScenarioStep::Wait { secs } => zone.server.sim.advance(Duration::from_secs(secs)),
        }
        if self.has_neighbor {
            // Recovered clusters wait for each other only after an outage of all names.
            zone.server.sim.advance(Duration::from_secs(5));
        }
    }
}

/// Returns the formatted A and AAAA answers for `app` from several client networks.
fn sample_answers(zone: &mut DynamicZoneFixture) -> Vec<String> {
    let networks = [NEAR_SIN, NEAR_AMS, "11.1.7.0/24", "11.17.9.0/24", "11.2.3.0/24"];
    let answer = |(network, rtype)| {
        let answer = zone.query_from_network("app", rtype, network);
        let (mut addresses, ttl) =
            (answer.addresses(), answer.message.answers.first().map(|record| record.ttl));
        addresses.sort();
        format!("{network} {rtype}: {} {addresses:?} {ttl:?}", answer.status())
    };
    networks.into_iter().flat_map(|network| [(network, "A"), (network, "AAAA")]).map(answer).collect()
}

/// Returns what `status` shows, which includes all alerts.
fn status_lines(zone: &DynamicZoneFixture) -> Vec<String> {
    let sim = &zone.server.sim;
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
    let ProblemSummary { viewers, headline, problems } =
        ProblemSummary::new(&sim.snapshot, &conditions, &Default::default());
    let entries = problems.iter().map(|problem| {
        format!("{} {:?} {:?} {}", problem.alert, problem.labels, problem.viewers, problem.summary)
    });
    [viewers, headline].into_iter().chain(entries).map(|line| line.replace("*.k8s", "app.k8s")).collect()
}

/// Updates the history's open moves, which `report` uses, and returns those of `app` as sorted lines.
fn open_move_lines(zone: &DynamicZoneFixture, moves: &mut TrafficShiftTracker) -> Vec<String> {
    let sim = &zone.server.sim;
    let time = ClockReading { instant: sim.now, unix_ms: 0 };
    moves.observe_snapshot(&Arc::new(sim.snapshot.clone()), time);
    moves.poll_changes(ClockReading { instant: moves.next_scan_at().unwrap_or(time.instant), ..time });
    let app_moves =
        moves.ongoing_shifts().filter(|state| state.key.services.iter().any(|name| name.starts_with("app.")));
    // Names with the same moves are reported together.
    let each = app_moves.map(|state| (&state.key, state.share, state.added_ms));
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

/// Returns the clusters, with their shares, that `drain sgp` predicts clients will move to.
fn predict_drain(zone: &DynamicZoneFixture) -> Vec<String> {
    let sim = &zone.server.sim;
    let [before, after] = [false, true].map(|is_out| {
        sim.publisher().simulate_failure(|target| is_out && &*target.spec.key.cluster == "sgp", sim.now)
    });
    let key = |id| &before.plan.inventory.cluster(id).key;
    let elsewhere = estimate_failover(&before, &after).takeovers;
    let mut lines: Vec<_> = elsewhere
        .iter()
        .map(|destination| format!("{} {:.3}", key(destination.cluster), destination.share))
        .collect();
    lines.sort();
    lines
}

fn arb_config() -> impl Strategy<Value = ScenarioConfig> {
    ([1..=3usize, 1..=3usize, 1..=3usize], any::<[bool; 6]>()).prop_map(|(sizes, flags)| {
        let [has_ipv6, has_rule, is_servfail, has_slow_start, needs_all_nodes, has_neighbor] = flags;
        ScenarioConfig {
            sizes,
            has_ipv6,
            has_rule,
            is_servfail,
            has_slow_start,
            needs_all_nodes,
            has_neighbor,
        }
    })
}

fn arb_steps() -> impl Strategy<Value = Vec<ScenarioStep>> {
    let is_up = || prop::bool::weighted(0.4);
    let command = prop::sample::select(&["drain", "hold-down", "hold-up", "clear", "clear"][..]);
    let step = prop_oneof![
        4 => (0..18usize, is_up()).prop_map(|(address, is_up)| ScenarioStep::Probe { address, is_up }),
        4 => (0..3usize, is_up()).prop_map(|(cluster, is_up)| ScenarioStep::ProbeCluster { cluster, is_up }),
        1 => (0..18usize).prop_map(|address| ScenarioStep::Suspect { address }),
        2 => (command, 0..3usize).prop_map(|(command, cluster)| ScenarioStep::Override { command, cluster }),
        2 => (1..40u64).prop_map(|secs| ScenarioStep::Wait { secs }),
    ];
    prop::collection::vec(step, 1..16)
}

proptest! {
    #![proptest_config(proptest_config(16))]

    #[test]
    fn dynamic_name_matches_a_configured_service_in_answers_status_alerts_and_report(setup in arb_config(), steps in arb_steps()) {
        let mut servers = [false, true].map(|is_dynamic| (setup.start_server(is_dynamic), TrafficShiftTracker::default()));
        for step in &steps {
            let [configured, dynamic] = servers.each_mut().map(|(zone, open)| {
                setup.apply_step(zone, step);
                // With a neighbor, the clusters have more nodes than the service, so cluster alerts and
                // totals differ.
                let cluster_views = (!setup.has_neighbor).then(|| (status_lines(zone), predict_drain(zone)));
                (sample_answers(zone), open_move_lines(zone, open), cluster_views)
            });

            // In a dynamic zone, a client limit applies to the whole cluster, which a healthy neighbor keeps from failing.
            let mut configured_pools = servers[0].0.server.sim.snapshot.pools.iter().flat_map(|cluster| &cluster.pools);
            if setup.has_neighbor && configured_pools.any(|state| state.pool.is_limited) {
                break;
            }
            prop_assert_eq!(dynamic, configured, "after {:?}", step);
        }
    }
}
