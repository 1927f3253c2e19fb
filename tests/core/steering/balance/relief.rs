//! What load balancing promises about a full cluster, for viewers who follow a move quickly or slowly, and with a near
//! cluster, a far one or a CDN as the overflow. Nodes report a byte counter's rate.

use steerdns_core::steering::balance::output::BalanceSummary;

use super::*;
use crate::steering::viewers::{BOTH_LAGS, Conditions, Event, Steering};

/// The load of a saturated link, if `max` is 90% of its speed.
const SATURATED: f64 = 1.046;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Overflow {
    Near,
    Far,
    Cdn,
}

/// The clusters are home, the overflow, and a distant one with spare capacity. List `n` has the clients of cluster `n`.
struct ThreeClusters {
    overflow: Overflow,
    topology: TestTopology,
    balancer: LoadBalancer,
    summary: BalanceSummary,
    /// What home reports instead of its counter's rate.
    false_load: Option<f64>,
}

/// Returns one event for each combination of conditions, in which home has been at `load` for a while.
fn all_events(load: f64) -> Vec<Event<ThreeClusters>> {
    let mut events = Vec::new();
    for connection_secs in [3.0, 30.0, 60.0, 600.0] {
        for overflow in [Overflow::Near, Overflow::Far, Overflow::Cdn] {
            events.push(start_event(connection_secs, overflow, load));
        }
    }
    events
}

fn start_event(connection_secs: f64, overflow: Overflow, load: f64) -> Event<ThreeClusters> {
    let (cost_ms, capacity, own_load) = match overflow {
        Overflow::Near => (20.0, 100.0, 0.4),
        Overflow::Far => (155.0, 300.0, 0.4),
        Overflow::Cdn => (105.0, 5000.0, 0.0),
    };
    let mut topology = TestTopology { points: Vec::new(), lists: Vec::new(), clusters: Vec::new() };
    for (order, costs_ms, capacity, weight) in [
        ([0, 1, 2], [5.0, cost_ms, 200.0], 100.0, 1.0),
        ([1, 0, 2], [5.0, cost_ms, 200.0], capacity, own_load),
        ([2, 1, 0], [5.0, 190.0, 200.0], 400.0, 1.0),
    ] {
        let clusters = order.map(ClusterId).into();
        topology.lists.push(TestList { clusters, costs_ms: costs_ms.into(), weight, kind: 0 });
        let open_slots = vec![u64::MAX];
        topology.clusters.push(TestCluster { capacity, up_fraction: 1.0, open_slots, report: None });
    }

    let balancer = LoadBalancer::new(BalanceConfig::default());
    let summary = BalanceSummary::default();
    let steering = ThreeClusters { overflow, topology, balancer, summary, false_load: None };
    let conditions = Conditions { connection_secs, ceiling: SATURATED, ..BOTH_LAGS };
    let size = capacity / 100.0;
    let mut event = Event::new(steering, conditions, vec![1.0, size, 4.0], vec![load, own_load * size, 1.2]);
    event.run(200);
    event
}

impl Steering for ThreeClusters {
    fn step(event: &mut Event<ThreeClusters>) {
        let ThreeClusters { topology, balancer, summary, .. } = &mut event.steering;
        *summary = topology.step_balancer(balancer, SECOND);
        for (list, shares) in event.answers.iter_mut().enumerate() {
            for (cluster, slots) in topology.slots_per_cluster(balancer.table(), list) {
                shares[cluster] = slots / 64.0;
            }
        }

        event.move_viewers();
        let home = event.steering.false_load.unwrap_or(event.measured_load(0));
        let overflow = (event.steering.overflow != Overflow::Cdn).then_some(event.measured_load(1));
        let loads = [Some(home), overflow, Some(event.measured_load(2))];
        for (cluster, load) in event.steering.topology.clusters.iter_mut().zip(loads) {
            cluster.report = load.map(|utilization| UtilizationReport { utilization, age: Duration::ZERO });
        }
    }
}

impl Event<ThreeClusters> {
    fn case(&self) -> (f64, Overflow) {
        (self.conditions.connection_secs, self.steering.overflow)
    }

    /// No report shows how many viewers a CDN has, and these follow a move much later than `follow` says.
    fn hides_demand(&self) -> bool {
        self.case() == (600.0, Overflow::Cdn)
    }

    fn is_any_overloaded(&self) -> bool {
        (0..3).any(|cluster| self.load(cluster) > 1.0)
    }

    /// Returns the share of its new clients that home gets.
    fn share_at_home(&self) -> f64 {
        self.answers[0][0]
    }
}

#[test]
fn peak_of_four_seconds_moves_nobody_even_if_it_recurs_every_minute() {
    for load in [0.3, 0.6, 0.79] {
        for (background, false_load) in [(1.0, None), (0.0, Some(1.0))] {
            for mut event in all_events(load) {
                for second in 0..300 {
                    let is_peak = second % 60 < 4;
                    event.background = if is_peak { background } else { 0.0 };
                    event.steering.false_load = if is_peak { false_load } else { None };
                    event.run(1);
                    assert_eq!(
                        event.steering.summary.moved_slots,
                        0,
                        "{:?}: {load} at {second} s",
                        event.case()
                    );
                }
            }
        }
    }
}

#[test]
fn clients_are_home_about_a_minute_after_a_longer_peak() {
    for (peak_secs, return_secs) in [(6, 60), (10, 75), (20, 90)] {
        for mut event in all_events(0.6) {
            event.steering.false_load = Some(1.0);
            event.run(peak_secs);
            event.steering.false_load = None;
            event.run(1);
            assert!(event.share_at_home() < 0.5, "{:?}: the peak should move clients", event.case());

            event.run(return_secs);
            for _ in 0..120 {
                event.run(1);
                let share = event.share_at_home();
                assert!(share >= 0.9, "{:?}: {share} after a peak of {peak_secs} s", event.case());
            }
        }
    }
}

#[test]
fn small_excess_keeps_the_cluster_well_used_and_overloads_none() {
    for (from, to, seconds) in [(0.8, 0.97, 1), (0.8, 0.99, 30), (0.85, 1.0, 60), (0.88, 1.05, 180)] {
        for mut event in all_events(from) {
            let lowest = event.ramp_to(0, to, seconds).min(event.ramp_to(0, to, 600));
            let minimum = if event.conditions.connection_secs <= 60.0 { 0.69 } else { 0.6 };
            assert!(lowest >= minimum, "{:?}: {lowest} after growing to {to} in {seconds} s", event.case());
            assert!(event.load(0) < 0.96, "{:?}: {} of {to}", event.case(), event.load(0));
        }
    }
}

#[test]
fn no_cluster_is_overloaded_again_once_the_audience_has_been_steady_for_three_minutes() {
    for (to, seconds) in [(1.1, 20), (1.4, 10), (2.0, 60), (2.0, 180), (3.0, 60)] {
        for mut event in all_events(0.3) {
            event.ramp_to(0, to, seconds);
            event.run(180);

            // Viewers who connected during the surge may keep a cluster overloaded for longer.
            let mut was_overloaded = event.is_any_overloaded();
            for second in 180..900 {
                event.run(1);
                let is_overloaded = event.is_any_overloaded();
                assert!(was_overloaded || !is_overloaded, "{:?}: {to} at {second} s", event.case());
                was_overloaded = is_overloaded;
            }
            assert!(!was_overloaded && event.load(0) > 0.6, "{:?}: {to}, {:?}", event.case(), event.viewers);
        }
    }
}

#[test]
fn saturated_cluster_soon_gets_almost_no_new_clients_and_all_return_after_the_event() {
    // A nearly full cluster shows little of a surge.
    for (from, relief_secs) in [(0.3, 14), (0.6, 13), (0.87, 13)] {
        for mut event in all_events(from) {
            event.audience[0] = 2.0;
            for second in 1..=300 {
                event.run(1);
                let share = event.share_at_home();
                let is_harmful = event.load(0) > SATURATED && share > 0.05;
                let is_late = (relief_secs..30).contains(&second);
                assert!(!(is_harmful && is_late), "{:?}: {share} at {second} s from {from}", event.case());
            }

            event.audience[0] = 0.6;
            event.run(240);
            assert_eq!(event.steering.balancer.table().count_modified_lists(), 0, "{:?}", event.case());
        }
    }
}

#[test]
fn clients_stop_leaving_and_returning_after_a_lasting_excess() {
    for mut event in all_events(0.6) {
        event.audience[0] = 1.2;
        event.run(900);
        for second in 900..1800 {
            event.run(1);
            let share = event.share_at_home();
            assert!(!event.is_any_overloaded(), "{:?} at {second} s", event.case());
            assert!(
                (0.6..0.82).contains(&share) || event.hides_demand(),
                "{:?}: {share} at {second} s",
                event.case()
            );
        }
    }
}

#[test]
fn saturated_cluster_is_relieved_even_if_its_reports_hide_the_excess() {
    // The last value makes every so many reports low, as bursts of segment requests do.
    for (ceiling, high, dip_interval, relief_secs) in
        [(0.96, 0.95, None, 45), (1.0, 1.0, None, 20), (1.0, 0.95, Some(4), 30), (1.0, 0.95, Some(3), 45)]
    {
        for mut event in all_events(0.6) {
            let watermarks = LoadWatermarks::new(0.8, high).unwrap();
            event.steering.balancer =
                LoadBalancer::new(BalanceConfig { watermarks, ..BalanceConfig::default() });
            event.conditions.ceiling = ceiling;
            event.run(60);

            event.audience[0] = 1.6;
            let mut smallest_share = 1.0_f64;
            for second in 1..=relief_secs {
                let is_dip = dip_interval.is_some_and(|interval| second % interval == 0);
                event.steering.false_load = is_dip.then_some(0.75);
                event.run(1);
                smallest_share = smallest_share.min(event.share_at_home());
            }
            let case = (event.case(), ceiling, high, dip_interval);
            assert!(smallest_share * 1.6 < 0.8, "{case:?}: {smallest_share}");
        }
    }
}

#[test]
fn cluster_is_refilled_after_a_surge_even_if_the_overflow_reports_no_load() {
    for mut event in all_events(0.6).into_iter().filter(|event| event.conditions.connection_secs <= 30.0) {
        event.conditions.ceiling = 1.0;
        event.audience[0] = 2.5;
        event.run(270);
        assert!((0.7..0.95).contains(&event.load(0)), "{:?}: {}", event.case(), event.load(0));
    }
}

#[test]
fn clients_are_home_soon_after_an_event_ends() {
    for mut event in all_events(0.6) {
        event.audience[0] = 1.8;
        event.run(300);
        event.audience[0] = 0.6;
        event.run(if event.hides_demand() { 120 } else { 90 });
        assert!(event.share_at_home() >= 0.9, "{:?}: {}", event.case(), event.share_at_home());
    }
}

/// The audience may be in any one of a cluster's lists, and would overload a neighbor that got all of it.
#[test]
fn lists_of_a_full_cluster_share_a_small_neighbor() {
    let mut topology = start_event(30.0, Overflow::Near, 0.6).steering.topology;
    topology.lists.extend(vec![topology.lists[0].clone(); 7]);
    let mut balancer = LoadBalancer::new(BalanceConfig::default());
    for (utilization, seconds) in [(0.6, 60), (SATURATED, 12)] {
        topology.clusters[0].report = Some(UtilizationReport { utilization, age: Duration::ZERO });
        for _ in 0..seconds {
            topology.step_balancer(&mut balancer, SECOND);
        }
    }

    let lists = [0, 3, 4, 5, 6, 7, 8, 9];
    let slots = lists.map(|list| topology.slots_per_cluster(balancer.table(), list).nth(1).unwrap().1);
    assert!(slots.iter().all(|slots| *slots >= 8.0), "{slots:?}");
}

/// A restart keeps only the learned demand.
#[test]
fn overflow_is_not_mistaken_for_the_demand_of_the_neighbor() {
    for mut event in all_events(0.6).into_iter().filter(|event| event.conditions.connection_secs <= 30.0) {
        event.ramp_to(0, 1.4, 10);
        event.run(180);
        for second in 180..900 {
            event.run(1);
            let demand = event.steering.summary.clusters[0].home_demand;
            assert!((120.0..170.0).contains(&demand), "{:?}: {demand} of 140 at {second} s", event.case());
        }
    }
}
