//! What a server votes in its fleet, what it answers until it knows something itself, and which probes it leaves to others.

use std::sync::Arc;
use std::time::Duration;

use steerdns::health::quorum::{
    ClusterVotes, Quorum, QuorumPeer, TargetVote, VoteStatus, VotesByCluster, fingerprint_targets,
};
use steerdns::insight::alert::condition::AlertKind;
use steerdns::insight::alert::evaluate::health_conditions;
use steerdns::serving::answer::worker::Worker;
use steerdns::serving::publisher::PublisherEvent;

use crate::support::ask::Question;
use crate::support::world::{Files, World};

const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
node = { sin-1 = ["192.0.2.11"], sin-2 = ["192.0.2.12"] }
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
node = { fra-1 = ["198.51.100.21"], fra-2 = ["198.51.100.22"], fra-3 = ["198.51.100.23"], fra-4 = ["198.51.100.24"] }
[policy.in-order]
"#;

fn world() -> World {
    let mut files = Files::default();
    files.put(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\ndatabases = [\"tests/data/maxmind/GeoLite2-ASN-Test.mmdb\"]\n",
    );
    files.put("zones/clusters.toml", CLUSTERS);
    files.put("zones/live.example.com.toml", "[service.play]\npolicy = \"in-order\"\nttl = \"20s\"\n");
    files.put(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    World::start(&files).unwrap()
}

/// What viewers get: addresses, and the TTL.
fn answer(world: &World) -> (Vec<String>, u32) {
    let question = Question::new("play.live.example.com.", "A");
    let answer = question.ask(&world.snapshot, &mut Worker::default(), world.now);
    let mut addresses: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
    addresses.sort();
    (addresses, answer.message.answers[0].ttl)
}

fn up(world: &mut World, whose: &str) {
    world.targets(whose, None).iter().for_each(|target| world.up(target));
}

/// The ballots of a server with the same files that finds all nodes of a cluster the same.
fn ballots(world: &World, sight: impl Fn(&str) -> VoteStatus) -> Arc<VotesByCluster> {
    let of_cluster = |cluster: &str| {
        let targets = world.targets(cluster, None);
        let votes = vec![TargetVote { status: sight(cluster), drain_flag: false }; targets.len()];
        (
            Arc::from(cluster),
            Arc::new(ClusterVotes { targets_fingerprint: fingerprint_targets(targets.iter()), votes }),
        )
    };
    Arc::new(["fra", "sin"].map(of_cluster).into())
}

/// Lets the server hear others of its region, each with these ballots.
fn hear(world: &mut World, others: &[(&str, Arc<VotesByCluster>)]) {
    let voice = |(name, ballots): &(&str, Arc<VotesByCluster>)| QuorumPeer {
        name: (*name).into(),
        region: "".into(),
        cluster_votes: Arc::clone(ballots),
        failbacks: Arc::default(),
    };
    let mut sharers: Vec<Arc<str>> =
        others.iter().map(|(name, _)| (*name).into()).chain(["ns1".into()]).collect();
    sharers.sort();
    let voices = others.iter().map(voice).collect();
    world.handle(PublisherEvent::QuorumChanged(Arc::new(Quorum {
        name: "ns1".into(),
        region: "".into(),
        peers: voices,
        region_probers: sharers,
    })));
}

#[test]
fn what_a_server_remembers_has_a_short_ttl_until_a_probe_confirms_it() {
    let mut before = world();
    before.all_up();
    before.after(Duration::from_secs(10));
    assert_eq!(answer(&before), (vec!["192.0.2.11".into(), "192.0.2.12".into()], 20));
    let mut world = before.restarted(Duration::from_secs(30));
    assert!(!world.snapshot.is_warming_up, "it answers at once");
    assert_eq!(answer(&world), (vec!["192.0.2.11".into(), "192.0.2.12".into()], 1));
    // One node died meanwhile: its first probe is late, and the other one answers.
    let [dead, alive] = [0, 1].map(|at| world.targets("sin", None)[at].clone());
    world.suspect(&dead, Duration::from_secs(3));
    world.succeed(&alive);
    assert_eq!(answer(&world), (vec!["192.0.2.12".into()], 20));
    world.down(&dead);
    assert_eq!(answer(&world), (vec!["192.0.2.12".into()], 20));
}

#[test]
fn a_region_that_died_while_a_server_restarted_leaves_its_answers_before_it_is_known_to_be_down() {
    let mut before = world();
    before.all_up();
    let mut world = before.restarted(Duration::from_secs(30));
    up(&mut world, "fra");
    for dead in world.targets("sin", None) {
        world.suspect(&dead, Duration::from_secs(3));
    }
    assert!(
        answer(&world).0.iter().all(|address| address.starts_with("198.51.100.")),
        "{:?}",
        answer(&world)
    );
}

#[test]
fn a_server_votes_on_a_node_only_once_it_has_probed_it_in_this_life() {
    let mut before = world();
    before.all_up();
    let mut world = before.restarted(Duration::from_secs(30));
    let sights = |world: &World| {
        let held = world.snapshot.pools.iter().flat_map(|pools| &pools.targets);
        held.filter(|held| &*held.target.spec.key.cluster == "sin")
            .map(|held| held.vote.status)
            .collect::<Vec<_>>()
    };
    assert_eq!(sights(&world), [VoteStatus::Abstain; 2]);
    up(&mut world, "sin/sin-1");
    assert_eq!(sights(&world), [VoteStatus::Up, VoteStatus::Abstain]);
}

#[test]
fn until_it_has_probed_a_node_the_verdict_of_the_others_counts() {
    let mut before = world();
    before.all_up();
    let mut world = before.restarted(Duration::from_secs(30));
    let seen = ballots(&world, |cluster| if cluster == "sin" { VoteStatus::Down } else { VoteStatus::Up });
    hear(&mut world, &[("ns2", seen)]);
    let (addresses, ttl_s) = answer(&world);
    assert!(
        ttl_s == 20 && addresses.iter().all(|address| address.starts_with("198.51.100.")),
        "{addresses:?}"
    );
}

/// Whether an alert says that the server cannot probe.
fn is_blind(world: &World) -> bool {
    let conditions =
        health_conditions(&world.snapshot, world.now, Duration::from_secs(1_800_000_000)).unwrap();
    conditions.iter().any(|condition| condition.identity.kind == AlertKind::CheckBlind)
}

/// Lets the server probe for a while what is its part.
fn live(world: &mut World, seconds: u64) {
    for _ in 0..seconds / 10 {
        world.after(Duration::from_secs(10));
        let left = |held: &&steerdns::serving::snapshot::TargetState| !held.is_probed_by_peers;
        let held = world.snapshot.pools.iter().flat_map(|pools| &pools.targets).filter(left);
        let own: Vec<_> = held.map(|held| held.target.clone()).collect();
        own.iter().for_each(|target| world.succeed(target));
    }
}

#[test]
fn a_target_that_others_probe_is_not_one_that_cannot_be_probed() {
    let mut world = world();
    world.all_up();
    let seen = ballots(&world, |_| VoteStatus::Up);
    hear(&mut world, &[("ns2", Arc::clone(&seen)), ("ns3", Arc::clone(&seen))]);
    let left = world
        .snapshot
        .pools
        .iter()
        .flat_map(|pools| &pools.targets)
        .filter(|held| held.is_probed_by_peers)
        .count();
    assert!(left > 0, "two of three probe each target");
    live(&mut world, 100);
    assert!(!is_blind(&world));
    // Those who should probe them find nothing either.
    let nothing = ballots(&world, |_| VoteStatus::Abstain);
    hear(&mut world, &[("ns2", Arc::clone(&nothing)), ("ns3", nothing)]);
    live(&mut world, 100);
    assert!(is_blind(&world));
}

#[test]
fn servers_without_a_cluster_leave_no_gap_in_its_probes() {
    let mut world = world();
    world.all_up();
    let seen = ballots(&world, |_| VoteStatus::Up);
    let mut others = VotesByCluster::clone(&seen);
    others.remove("fra");
    // Half of a region has other files: each target of `fra` needs this server.
    hear(&mut world, &[("ns2", Arc::new(others.clone())), ("ns3", Arc::new(others)), ("ns4", seen)]);
    let is_left = |cluster: &str| {
        let held = world.snapshot.pools.iter().flat_map(|pools| &pools.targets);
        held.filter(|held| *held.target.spec.key.cluster == *cluster).any(|held| held.is_probed_by_peers)
    };
    assert!(!is_left("fra"));
}
