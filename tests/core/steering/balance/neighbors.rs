//! A cluster's audience is in one of its lists, whatever that list's part of the address space, and grows until it fills
//! the cluster.

use super::*;
use crate::steering::viewers::{BOTH_LAGS, Conditions, Event, Steering};
use crate::support::quick_or_full;

/// Audience `n` has the clients of list `n`. Each resolver queries all nameservers alike.
struct Fleet {
    topology: TestTopology,
    nameservers: Vec<Nameserver>,
    now_secs: usize,
    /// The cluster that reports no load.
    cdn: Option<usize>,
}

struct Nameserver {
    balancer: LoadBalancer,
    loads: Vec<f64>,
}

impl Steering for Fleet {
    fn step(event: &mut Event<Fleet>) {
        let loads: Vec<f64> = (0..event.capacities.len())
            .map(|cluster| event.measured_load(cluster) * event.capacities[cluster])
            .collect();
        let Fleet { topology, nameservers, now_secs, cdn } = &mut event.steering;
        let count = nameservers.len();
        *now_secs += 1;

        event.answers.iter_mut().for_each(|shares| shares.fill(0.0));
        for (index, nameserver) in nameservers.iter_mut().enumerate() {
            // The members get their reports at different times, so their tables differ.
            if *now_secs % count == index {
                nameserver.loads.clone_from(&loads);
            }
            topology.report_loads(&nameserver.loads);
            if let Some(cdn) = *cdn {
                topology.clusters[cdn].report = None;
            }
            topology.step_balancer(&mut nameserver.balancer, SECOND);

            for (list, shares) in event.answers.iter_mut().enumerate() {
                for (cluster, slots) in topology.slots_per_cluster(nameserver.balancer.table(), list) {
                    shares[cluster] += slots / 64.0 / count as f64;
                }
            }
        }
        event.move_viewers();
    }
}

/// Apart from the audience that a test adds, each cluster's viewers are spread like addresses, and use `usual_loads` of it.
fn start_fleet(
    topology: TestTopology,
    usual_loads: &[f64],
    size: usize,
    connection_secs: f64,
    cdn: Option<usize>,
) -> Event<Fleet> {
    let capacities: Vec<f64> = topology.clusters.iter().map(|cluster| cluster.capacity).collect();
    let mut audience = Vec::new();
    let mut viewers = Vec::new();
    for list in &topology.lists {
        let home = usize::from(list.clusters[0].0);
        let siblings = topology.lists.iter().filter(|other| other.clusters[0] == list.clusters[0]);
        let size = usual_loads[home] * capacities[home] * list.weight
            / siblings.map(|other| other.weight).sum::<f64>();
        audience.push(size);
        viewers.push((0..capacities.len()).map(|cluster| if cluster == home { size } else { 0.0 }).collect());
    }

    let nameservers = (0..size)
        .map(|_| Nameserver { balancer: LoadBalancer::new(BalanceConfig::default()), loads: Vec::new() });
    let fleet = Fleet { topology, nameservers: nameservers.collect(), now_secs: 0, cdn };
    let mut event = Event::new(fleet, Conditions { connection_secs, ..BOTH_LAGS }, capacities, audience);
    event.viewers = viewers;
    for (shares, list) in event.answers.iter_mut().zip(&event.steering.topology.lists) {
        shares[usize::from(list.clusters[0].0)] = 1.0;
    }

    event.move_viewers();
    event.run(90);
    event
}

#[test]
fn no_cluster_is_overloaded_if_none_would_be_without_load_balancing() {
    let mut overloads = Vec::new();
    let (mut run_count, mut shedding_count) = (0, 0);
    for seed in 0..quick_or_full(12, 50) {
        let mut rng = SeededRng::new(seed);
        let cluster_count = 3 + rng.next_below(3);
        let mut topology = TestTopology::random(&mut rng, 16, cluster_count, 0);
        let home = usize::from(topology.lists[0].clusters[0].0);
        for (index, cluster) in topology.clusters.iter_mut().enumerate() {
            cluster.open_slots = vec![u64::MAX; 2];
            cluster.capacity = if index == home { 16.0 } else { 2.0 + 8.0 * random_fraction(&mut rng) };
        }

        // As with two services or address families.
        topology.lists.iter_mut().step_by(2).for_each(|list| list.kind = seed as usize % 2);

        let mut usual_loads: Vec<f64> =
            (0..cluster_count).map(|_| 0.1 + 0.4 * random_fraction(&mut rng)).collect();
        usual_loads[home] = 0.05;
        let fleet_size = [1, 3][rng.next_below(2)];
        let connection_secs = [10.0, 60.0][rng.next_below(2)];

        for list in
            (0..topology.lists.len()).filter(|list| usize::from(topology.lists[*list].clusters[0].0) == home)
        {
            let mut event = start_fleet(topology.clone(), &usual_loads, fleet_size, connection_secs, None);
            event.ramp_to(list, event.audience[list] + 0.95 * 16.0, 240);
            event.run(150);

            run_count += 1;
            shedding_count += usize::from(event.load(home) < 0.96);
            let peak = event.peak_load(0..cluster_count);
            if peak > 1.001 {
                overloads.push((seed, list, fleet_size, peak));
            }
        }
    }

    assert_eq!(overloads, [], "in {run_count} runs");
    assert_eq!(shedding_count, run_count, "the full cluster is still relieved");
}

/// The CDN, cluster 2, costs as much as the neighbor. List 0 is the cheapest to move, but its safe slots bring too little relief.
#[test]
fn cdn_gets_viewers_only_when_the_neighbor_is_full() {
    let mut topology = TestTopology { points: Vec::new(), lists: Vec::new(), clusters: Vec::new() };
    for (order, costs_ms, weight) in [
        ([0, 1, 2], [20.0, 30.0, 30.0], 0.1),
        ([0, 1, 2], [10.0, 45.0, 45.0], 0.9),
        ([1, 0, 2], [5.0, 35.0, 35.0], 0.1),
    ] {
        topology.lists.push(TestList {
            clusters: order.map(ClusterId).into(),
            costs_ms: costs_ms.into(),
            weight,
            kind: 0,
        });
    }
    for capacity in [100.0, 25.0, 125.0] {
        topology.clusters.push(TestCluster {
            capacity,
            up_fraction: 1.0,
            open_slots: vec![u64::MAX],
            report: None,
        });
    }

    let mut event = start_fleet(topology, &[0.8, 0.2, 0.0], 1, 10.0, Some(2));
    event.ramp_to(1, 88.0, 240);
    event.run(120);
    assert!(event.load(0) < 0.95, "{}", event.load(0));
    assert!(event.peak_load(2..3) < 0.001, "{}", event.peak_load(2..3));

    event.ramp_to(1, 125.0, 600);
    event.run(120);
    assert!(event.load(2) > 0.1, "{}", event.load(2));
    assert!(event.peak_load(0..2) < 1.05, "{}", event.peak_load(0..2));
}
