//! What load balancing promises during a live event, whose viewers stay on a cluster until they reconnect.

use steerdns_core::authority::answer::worker::QueryTime;
use steerdns_core::authority::content_steering::{
    Pathway, PathwayMode, PathwaySettings, SteeredPlayer, rank_pathways,
};
use steerdns_core::dns::wire::name::Name;

use super::platform::{Nameserver, Platform};
use super::*;
use crate::steering::viewers::{Conditions, NO_LAG};

const SIN_NODES: u8 = 8;
const NETWORKS: u32 = 512;

/// Returns one calm event for each combination of conditions.
fn all_events(extra_toml: &str) -> Vec<Platform> {
    let mut events = Vec::new();
    for connection_secs in [3.0, 300.0] {
        for report_secs in [1, 5, 25] {
            for ceiling in [1.0, 10.0] {
                events.push(start_event(connection_secs, report_secs, ceiling, extra_toml));
            }
        }
    }
    events
}

/// Singapore, Jakarta, Bangkok and Frankfurt each have an audience and a capacity of 1.
fn start_event(connection_secs: f64, report_secs: u32, ceiling: f64, extra_toml: &str) -> Platform {
    let mut files = config_with_sin_nodes("capacity = 100\nramp = \"30s\"", SIN_NODES);
    files.append("zones/clusters.toml", extra_toml);
    files.append("zones/x.test.toml", "[expose]\nnames = \"clusters\"\n");
    let mut nameserver = Nameserver::start(&files, vec![16, 64, 128, 192], NETWORKS);
    nameserver.sim.advance(Duration::from_secs(30));

    let conditions = Conditions { connection_secs, report_secs, stagger_secs: 3, ceiling, ..NO_LAG };
    let mut event = Platform::new(nameserver, conditions, vec![1.0; 4], vec![0.6, 0.2, 0.2, 0.2]);
    event.resolve();
    event.steering.moved = 0.0;
    event.run(180);
    event
}

impl Platform {
    fn is_reported_as_overloaded(&self) -> bool {
        self.steering.sim.snapshot.rank_adjustments.overloads.contains_key("sin")
    }

    fn falsify_singapore(&mut self, load: f64) {
        self.steering.false_loads.extend((1..=SIN_NODES).map(|node| (format!("sin-{node}"), load)));
    }

    /// Returns the share of Singapore's players in Jakarta that Content Steering sends home with their next manifest.
    fn share_steered_home(&self) -> f64 {
        let inventory = &self.steering.sim.snapshot.plan.inventory;
        let service = Name::parse("s.x.test.", None).unwrap();
        let settings = PathwaySettings { mode: PathwayMode::Clusters, drain_time: Duration::from_secs(300) };
        let now = QueryTime { instant: self.steering.sim.now, unix_secs: 1_800_000_000 };
        let current_pathway =
            Some((Pathway { cluster: inventory.find_id("jkt").unwrap(), node: None }, now.unix_secs - 5));

        let mut count = 0;
        for network in 0..NETWORKS {
            let address = IpAddr::V4(Ipv4Addr::from(16 << 24 | network << 16));
            let player = SteeredPlayer { address, network: None, current_pathway };
            let ranking =
                rank_pathways(&self.steering.sim.snapshot, &service, player, settings, now).unwrap();
            count += u32::from(&*inventory.cluster(ranking.available[0].0.cluster).key == "sin");
        }
        f64::from(count) / f64::from(NETWORKS)
    }
}

#[test]
fn full_cluster_soon_gets_almost_no_new_clients_and_all_return_after_the_event() {
    for mut event in all_events("") {
        let conditions = event.conditions;
        // Five halvings follow the wait for the end of a short peak.
        let relief_secs = 2 + 7 * conditions.report_secs;
        event.audience[0] = 2.0;
        let mut full_secs = 0;
        let mut harmful_secs = 0;
        for _ in 0..600 {
            event.run(1);
            let gets_clients = event.answers[0][0] > 0.05;
            full_secs = if event.load(0) >= 1.0 { full_secs + 1 } else { 0 };
            harmful_secs += u32::from(full_secs > 0 && gets_clients);
            assert!(full_secs <= relief_secs || !gets_clients, "{conditions:?}: {:?}", event.answers);
        }
        assert!(harmful_secs <= 10 + 7 * conditions.report_secs, "{conditions:?}: {harmful_secs} s");
        assert!((0..4).all(|cluster| event.load(cluster) < 1.0), "{conditions:?}: {:?}", event.viewers);

        event.audience[0] = 0.6;
        event.run(900);
        assert!(
            (0..4).all(|region| event.answers[region][region] == 1.0),
            "{conditions:?}: {:?}",
            event.answers
        );
    }
}

#[test]
fn clients_of_a_failed_neighbor_avoid_a_cluster_that_connected_viewers_fill() {
    let mut event = start_event(300.0, 5, 1.0, "");
    event.audience[0] = 1.3;
    event.run(45);
    for target in event.steering.sim.select_targets("jkt", None) {
        event.steering.sim.bring_down(&target);
    }
    event.run(1);
    assert!(event.load(0) > 1.0 && event.answers[1][0] == 0.0, "{:?}", event.answers);
}

#[test]
fn single_false_report_sets_off_no_halving() {
    for mut event in all_events("") {
        let conditions = event.conditions;
        event.steering.false_loads.insert("sin-1".into(), 9.0);
        event.steering.false_loads.insert("jkt-1".into(), 9.0);
        let during = event.run(conditions.report_secs);
        event.steering.false_loads.clear();
        assert!(during.min(event.run(60)) > 0.65, "{conditions:?}");
        assert_eq!(event.answers[1][1], 1.0, "{conditions:?}");
    }
}

#[test]
fn one_node_with_a_wrong_unit_sets_off_no_halving() {
    for mut event in all_events("") {
        event.steering.false_loads.insert("sin-1".into(), 9.0);
        assert!(event.run(60) > 0.6 && event.run(500) > 0.2, "{:?}", event.conditions);
    }
}

#[test]
fn cluster_below_the_high_watermark_sheds_only_its_excess() {
    for mut event in all_events("") {
        event.audience[0] = 0.85;
        assert_eq!(event.run(200), 1.0, "{:?}", event.conditions);
        event.audience[0] = 0.94;
        assert!(event.run(200) > 0.75, "{:?}", event.conditions);
    }
}

#[test]
fn clients_are_not_passed_around_if_all_clusters_are_nearly_full() {
    for mut event in all_events("") {
        event.audience = vec![0.82; 4];
        event.run(200);
        event.audience = vec![0.99, 0.92, 0.96, 0.92];
        event.run(600);
        assert!(event.steering.moved < 0.4, "{:?}: {}", event.conditions, event.steering.moved);
    }
}

#[test]
fn equal_watermarks_settle() {
    for mut event in all_events("[balance]\nlow = 0.8\nhigh = 0.8\n") {
        event.audience[0] = 1.2;
        event.run(1200);
        assert!(event.run(600) > 0.5, "{:?}", event.conditions);
    }
}

#[test]
fn recovered_cluster_gets_a_slow_start_despite_the_hold() {
    let mut event = start_event(3.0, 1, 1.0, "");
    let targets = event.steering.sim.select_targets("sin", None);
    targets.iter().for_each(|target| event.steering.sim.bring_down(target));
    assert_eq!(event.run(10), 0.0);

    targets.iter().for_each(|target| event.steering.sim.bring_up(target));
    let mut shares = vec![0.0];
    for _ in 0..12 {
        event.run(3);
        shares.push(event.answers[0][0]);
    }
    assert!(shares.windows(2).all(|pair| (0.0..0.4).contains(&(pair[1] - pair[0]))), "{shares:?}");
    assert!(shares[1] > 0.0 && shares[12] == 1.0, "{shares:?}");
}

#[test]
fn steered_players_return_gradually_after_an_outage_unless_their_cluster_is_busy() {
    for (jakarta_load, expected) in [(0.5, 0.0..0.05), (0.85, 0.99..1.01)] {
        let mut event = start_event(3.0, 1, 1.0, "");
        let targets = event.steering.sim.select_targets("sin", None);
        targets.iter().for_each(|target| event.steering.sim.bring_down(target));
        event.run(90);

        event.steering.false_loads.insert("jkt-1".into(), jakarta_load);
        targets.iter().for_each(|target| event.steering.sim.bring_up(target));
        for second in 1..=60 {
            event.run(1);
            let share = event.share_steered_home();
            assert!(share < expected.end, "{share} at {second} s, with Jakarta at {jakarta_load}");
        }
        let share = event.share_steered_home();
        assert!(expected.contains(&share), "{share} with Jakarta at {jakarta_load}");
    }
}

#[test]
fn steered_players_return_with_dns_after_a_peak_down_to_the_last_one() {
    let mut event = start_event(3.0, 1, 1.0, "");
    event.falsify_singapore(1.0);
    assert!(event.run(10) < 0.1);

    event.steering.false_loads.clear();
    for _ in 0..180 {
        event.run(1);
        if event.answers[0][0] == 1.0 {
            break;
        }
    }
    event.run(20);
    assert_eq!(event.share_steered_home(), 1.0);

    event.run(60);
    assert!(event.share_steered_home() < 0.05, "a later outage would end with a sudden return");
}

#[test]
fn cluster_that_stays_full_is_reported_despite_dips_but_peaks_are_not() {
    for mut event in all_events("") {
        let conditions = event.conditions;
        for (usual, exception, is_problem) in [(0.9, 1.0, false), (0.99, 0.9, true), (0.5, 0.5, false)] {
            for second in 0..200 {
                event.falsify_singapore(if second / conditions.report_secs % 6 == 5 {
                    exception
                } else {
                    usual
                });
                event.run(1);
                if second >= 70 {
                    assert_eq!(
                        event.is_reported_as_overloaded(),
                        is_problem,
                        "{conditions:?}: {usual} at {second} s"
                    );
                }
            }
        }
    }
}
