//! What commands foresee of a failure is what the server then answers: a whole server in virtual time, with its balance.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use crate::support::dice::Dice;
use crate::support::world::{Files, World};
use steerdns::dns::wire::edns::ClientSubnet;
use steerdns::places::geo::location_table::LocationTable;
use steerdns::serving::plan::ServiceRoute;
use steerdns::serving::publisher::PublisherEvent;
use steerdns::serving::publisher::simulate_balance::predict_snapshot;
use steerdns::serving::rerank::{RerankMeasurements, Reranker};
use steerdns::serving::snapshot::Snapshot;

/// How full the fullest cluster is before the failure.
const PEAK: f64 = 0.7;

/// Lets a server's balance run without any report of load.
fn live(world: &mut World, bending: &mut Reranker, seconds: u32) {
    for _ in 0..seconds {
        world.after(Duration::from_secs(1));
        let bends = bending.rerank_lists(&world.snapshot, &RerankMeasurements::default(), world.now);
        let plan = Arc::clone(&world.snapshot.plan);
        world.handle(PublisherEvent::Reranked(plan, Arc::new(bends)));
    }
}

/// 200 client networks all over the public internet.
fn clients(dice: &mut Dice) -> Vec<IpAddr> {
    let v4 = |dice: &mut Dice| {
        Ipv4Addr::new(dice.below(223) as u8 + 1, dice.below(256) as u8, dice.below(256) as u8, 0)
    };
    let v6 = |dice: &mut Dice| {
        let block = [0x2001, 0x2400, 0x2600, 0x2800, 0x2a00, 0x2c00][dice.below(6)];
        Ipv6Addr::new(block + dice.below(16) as u16, dice.below(65536) as u16, 0, 0, 0, 0, 0, 0)
    };
    (0..200).map(|at| if at % 2 == 0 { v4(dice).into() } else { v6(dice).into() }).collect()
}

/// The cluster that a client gets, and the addresses.
fn answer(snapshot: &Snapshot, route: &ServiceRoute, client: IpAddr) -> (String, Vec<u8>) {
    let subnet = ClientSubnet::new(client, if client.is_ipv4() { 24 } else { 56 }).unwrap();
    let of = snapshot.plan.identify_client(route, Some(&subnet), client);
    let placed = snapshot.plan.map_client(route, &of);
    let choice = snapshot.choose_cluster(route, &placed).unwrap();
    let octets = snapshot.addresses_for_slot(route, &choice, placed.slot, of.source, 0).as_bytes().to_vec();
    (snapshot.plan.inventory.cluster(choice.cluster).key.to_string(), octets)
}

#[test]
fn explain_says_before_a_cluster_dies_what_its_clients_get_after_it() {
    let plan = Arc::new(Files::default().load().unwrap().plan);
    let (clusters, clients) = (plan.inventory.clusters.len(), clients(&mut Dice::new(1)));
    let mut turned = BTreeMap::new();
    for dead in plan.inventory.ids() {
        let key = plan.inventory.cluster(dead).key.to_string();
        let mut world = World::of(Arc::clone(&plan));
        let said = predict_snapshot(
            &plan,
            |target| target.cluster == dead,
            &LocationTable::new_empty(),
            PEAK,
            world.now,
        );
        world.all_up();
        let mut bending = Reranker::default();
        live(&mut world, &mut bending, 5);
        let before = world.snapshot.clone();
        world.targets(&key, None).iter().for_each(|target| world.down(target));
        // At once, after the first step of the balance, and when it has settled.
        for seconds in [0, 1, 180] {
            live(&mut world, &mut bending, seconds);
            for (route, client) in plan
                .routes
                .iter()
                .filter(|route| route.is_steering())
                .flat_map(|route| clients.iter().map(move |client| (route, *client)))
            {
                let is = answer(&world.snapshot, route, client);
                assert_eq!(answer(&said, route, client), is, "{key} dead for {seconds} s: {client}");
                *turned.entry(key.clone()).or_insert(0) +=
                    usize::from(answer(&before, route, client).0 != is.0);
            }
        }
    }
    assert_eq!(turned.len(), clusters);
    assert!(turned.values().filter(|turned| **turned > 0).count() > clusters / 2, "{turned:?}");
}
