//! Tests that the CLI's prediction of a failure matches what the server then answers. Runs a complete server,
//! including load balancing, in virtual time.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::authority::plan::ServiceRoute;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::publisher::simulate_balance::predict_snapshot;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::topology::geo::location_table::LocationTable;

/// Utilization of the clusters before the failure.
const PEAK_UTILIZATION: f64 = 0.7;

/// Runs the server's load balancing for `seconds`, without any load reports.
fn run_balancer(sim: &mut SimServer, reranker: &mut Reranker, seconds: u32) {
    for _ in 0..seconds {
        sim.advance(Duration::from_secs(1));
        let rerankings = reranker.rerank_lists(&sim.snapshot, &RerankMeasurements::default(), sim.now);
        let plan = Arc::clone(&sim.snapshot.plan);
        sim.handle_event(PublisherEvent::Reranked(plan, Arc::new(rerankings)));
    }
}

/// Returns 200 client networks spread across the public internet.
fn random_clients(rng: &mut SeededRng) -> Vec<IpAddr> {
    let v4 = |rng: &mut SeededRng| {
        Ipv4Addr::new(rng.next_below(223) as u8 + 1, rng.next_below(256) as u8, rng.next_below(256) as u8, 0)
    };
    let v6 = |rng: &mut SeededRng| {
        let block = [0x2001, 0x2400, 0x2600, 0x2800, 0x2a00, 0x2c00][rng.next_below(6)];
        Ipv6Addr::new(block + rng.next_below(16) as u16, rng.next_below(65536) as u16, 0, 0, 0, 0, 0, 0)
    };
    (0..200).map(|index| if index % 2 == 0 { v4(rng).into() } else { v6(rng).into() }).collect()
}

/// Returns the cluster and the addresses that `client` gets.
fn resolve_client(snapshot: &Snapshot, route: &ServiceRoute, client: IpAddr) -> (String, Vec<u8>) {
    let subnet = ClientSubnet::new(client, if client.is_ipv4() { 24 } else { 56 }).unwrap();
    let identity = snapshot.plan.identify_client(route, Some(&subnet), client);
    let located = snapshot.plan.map_client(route, &identity);
    let choice = snapshot.choose_cluster(route, &located).unwrap();
    let bytes = snapshot
        .addresses_for_slot(route, &choice, located.node_slot, identity.source, 0)
        .as_bytes()
        .to_vec();
    (snapshot.plan.inventory.cluster(choice.cluster).key.to_string(), bytes)
}

#[test]
fn explain_predicts_what_clients_get_after_their_cluster_fails() {
    let plan = Arc::new(MemoryFiles::default().load().unwrap().plan);
    let (clusters, clients) = (plan.inventory.clusters.len(), random_clients(&mut SeededRng::new(1)));
    let mut moved = BTreeMap::new();
    for failed in plan.inventory.ids() {
        let key = plan.inventory.cluster(failed).key.to_string();
        let mut sim = SimServer::from_plan(Arc::clone(&plan));
        let predicted = predict_snapshot(
            &plan,
            |target| target.cluster == failed,
            &LocationTable::new_empty(),
            PEAK_UTILIZATION,
            sim.now,
        );
        sim.bring_all_up();
        let mut reranker = Reranker::default();
        run_balancer(&mut sim, &mut reranker, 5);
        let before = sim.snapshot.clone();
        sim.select_targets(&key, None).iter().for_each(|target| sim.bring_down(target));
        // Compare immediately, after the first balancing step, and after balancing has settled.
        for seconds in [0, 1, 180] {
            run_balancer(&mut sim, &mut reranker, seconds);
            for (route, client) in plan
                .routes
                .iter()
                .filter(|route| route.is_steering())
                .flat_map(|route| clients.iter().map(move |client| (route, *client)))
            {
                let actual = resolve_client(&sim.snapshot, route, client);
                assert_eq!(
                    resolve_client(&predicted, route, client),
                    actual,
                    "{key} down for {seconds} s: {client}"
                );
                *moved.entry(key.clone()).or_insert(0) +=
                    usize::from(resolve_client(&before, route, client).0 != actual.0);
            }
        }
    }
    assert_eq!(moved.len(), clusters);
    assert!(moved.values().filter(|moved| **moved > 0).count() > clusters / 2, "{moved:?}");
}
