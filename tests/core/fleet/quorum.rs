//! Tests a server's role in the fleet quorum: how it votes, what it answers before it has its own probe
//! results, and which probes it delegates to peers.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::quorum::{
    ClusterVotes, Quorum, QuorumPeer, TargetVote, VoteStatus, VotesByCluster, fingerprint_targets,
};
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;

use crate::support::dns_client::TestQuery;
use crate::support::sim_fleet::exchange_votes;
use crate::support::sim_server::{MemoryFiles, SimServer, mark_up};

const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
ramp = "0s"
node = { sin-1 = ["192.0.2.11"], sin-2 = ["192.0.2.12"] }
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
node = { fra-1 = ["198.51.100.21"], fra-2 = ["198.51.100.22"], fra-3 = ["198.51.100.23"], fra-4 = ["198.51.100.24"] }
[policy.in-order]
"#;

fn start_server() -> SimServer {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"test-asn.mmdb\", \"nowhere.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", CLUSTERS);
    files.insert("zones/live.example.com.toml", "[service.play]\npolicy = \"in-order\"\nttl = \"20s\"\n");
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    SimServer::start(&files).unwrap()
}

/// Queries the `play` service. Returns the sorted addresses and the TTL.
fn query_play(sim: &SimServer) -> (Vec<String>, u32) {
    let query = TestQuery::new("play.live.example.com.", "A");
    let answer = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now);
    let mut addresses: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
    addresses.sort();
    (addresses, answer.message.answers[0].ttl)
}

/// Returns the votes of a peer with the same configuration, which reports `status_for(cluster)` for every
/// node of a cluster.
fn peer_votes(sim: &SimServer, status_for: impl Fn(&str) -> VoteStatus) -> Arc<VotesByCluster> {
    let cluster_votes = |cluster: &str| {
        let targets = sim.select_targets(cluster, None);
        let votes = vec![TargetVote { status: status_for(cluster), drain_flag: false }; targets.len()];
        (
            Arc::from(cluster),
            Arc::new(ClusterVotes {
                targets_fingerprint: fingerprint_targets(targets.iter()),
                votes,
                target_hashes: Vec::new(),
            }),
        )
    };
    Arc::new(["fra", "sin"].map(cluster_votes).into())
}

/// Delivers the votes of these peers, all in the server's own region.
fn receive_votes(sim: &mut SimServer, peer_list: &[(&str, Arc<VotesByCluster>)]) {
    let to_peer = |(name, votes): &(&str, Arc<VotesByCluster>)| QuorumPeer {
        cluster_details: Arc::default(),
        name: (*name).into(),
        region: "".into(),
        cluster_votes: Arc::clone(votes),
        failbacks: Arc::default(),
    };
    let mut sharers: Vec<Arc<str>> =
        peer_list.iter().map(|(name, _)| (*name).into()).chain(["ns1".into()]).collect();
    sharers.sort();
    let peers = peer_list.iter().map(to_peer).collect();
    sim.handle_event(PublisherEvent::QuorumChanged(Arc::new(Quorum {
        name: "ns1".into(),
        region: "".into(),
        peers,
        region_probers: sharers,
        built_at: None,
    })));
}

#[test]
fn restored_health_state_has_a_short_ttl_until_a_probe_confirms_it() {
    let mut before = start_server();
    before.bring_all_up();
    before.advance(Duration::from_secs(10));
    assert_eq!(query_play(&before), (vec!["192.0.2.11".into(), "192.0.2.12".into()], 20));
    let mut sim = before.restart_after(Duration::from_secs(30));
    assert!(!sim.snapshot.is_warming_up, "restored state skips the warm-up");
    assert_eq!(query_play(&sim), (vec!["192.0.2.11".into(), "192.0.2.12".into()], 1));
    // One node failed during the restart: its first probe is late, while the other node responds.
    let [failed, healthy] = [0, 1].map(|index| sim.select_targets("sin", None)[index].clone());
    sim.record_late_probe(&failed, Duration::from_secs(3));
    sim.record_success(&healthy);
    assert_eq!(query_play(&sim), (vec!["192.0.2.12".into()], 20));
    sim.bring_down(&failed);
    assert_eq!(query_play(&sim), (vec!["192.0.2.12".into()], 20));
}

#[test]
fn cluster_that_failed_during_a_restart_is_removed_while_still_suspect() {
    let mut before = start_server();
    before.bring_all_up();
    let mut sim = before.restart_after(Duration::from_secs(30));
    mark_up(&mut sim, "fra");
    for failed in sim.select_targets("sin", None) {
        sim.record_late_probe(&failed, Duration::from_secs(3));
    }
    assert!(
        query_play(&sim).0.iter().all(|address| address.starts_with("198.51.100.")),
        "{:?}",
        query_play(&sim)
    );
}

#[test]
fn server_votes_for_a_node_only_after_probing_it_in_this_run() {
    let mut before = start_server();
    before.bring_all_up();
    let mut sim = before.restart_after(Duration::from_secs(30));
    let statuses = |sim: &SimServer| {
        let states = sim.snapshot.pools.iter().flat_map(|pools| &pools.targets);
        states
            .filter(|state| &*state.target.spec.key.cluster == "sin")
            .map(|state| state.vote.status)
            .collect::<Vec<_>>()
    };
    assert_eq!(statuses(&sim), [VoteStatus::Abstain; 2]);
    mark_up(&mut sim, "sin/sin-1");
    assert_eq!(statuses(&sim), [VoteStatus::Up, VoteStatus::Abstain]);
}

#[test]
fn peer_verdicts_apply_until_the_server_has_probed_a_node() {
    let mut before = start_server();
    before.bring_all_up();
    let mut sim = before.restart_after(Duration::from_secs(30));
    let votes = peer_votes(&sim, |cluster| if cluster == "sin" { VoteStatus::Down } else { VoteStatus::Up });
    receive_votes(&mut sim, &[("ns2", votes)]);
    let (addresses, ttl_secs) = query_play(&sim);
    assert!(
        ttl_secs == 20 && addresses.iter().all(|address| address.starts_with("198.51.100.")),
        "{addresses:?}"
    );
}

#[test]
fn new_voter_returns_a_failed_node_only_once_its_vote_cannot_be_outdated() {
    let mut sim = start_server();
    sim.bring_all_up();
    sim.bring_down(&sim.select_targets("sin/sin-1", None)[0]);
    let votes = peer_votes(&sim, |_| VoteStatus::Up);
    receive_votes(&mut sim, &[("ns2", votes)]);
    assert_eq!(query_play(&sim).0, ["192.0.2.12"]);
    sim.advance(Duration::from_secs(7));
    assert_eq!(query_play(&sim).0, ["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn restarted_server_that_cannot_reach_a_node_is_outvoted_at_once() {
    let mut before = start_server();
    before.bring_all_up();
    let mut sim = before.restart_after(Duration::from_secs(1));
    sim.bring_down(&sim.select_targets("sin/sin-1", None)[0]);
    let votes = peer_votes(&sim, |_| VoteStatus::Up);
    receive_votes(&mut sim, &[("ns2", votes)]);
    assert_eq!(query_play(&sim).0, ["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn restored_failure_yields_once_two_members_reach_the_node() {
    let mut before = start_server();
    before.bring_all_up();
    let target = before.select_targets("sin/sin-1", None)[0].clone();
    before.bring_down(&target);
    let votes = peer_votes(&before, |_| VoteStatus::Up);
    for is_confirmed_by_peer in [true, false] {
        let mut sim = before.restart_after(Duration::from_secs(20));
        receive_votes(&mut sim, &[("ns2", Arc::clone(&votes))]);
        assert_eq!(query_play(&sim).0, ["192.0.2.12"], "one vote may be outdated");
        match is_confirmed_by_peer {
            true => receive_votes(&mut sim, &["ns2", "ns3"].map(|name| (name, Arc::clone(&votes)))),
            false => sim.record_success(&target),
        }
        assert_eq!(query_play(&sim).0, ["192.0.2.11", "192.0.2.12"]);
    }
}

/// Returns whether an alert reports that the server cannot probe.
fn has_cannot_probe_alert(sim: &SimServer) -> bool {
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::from_secs(1_800_000_000)).unwrap();
    conditions.iter().any(|condition| condition.identity.kind == AlertKind::CheckBlind)
}

/// Advances time by `seconds`, and reports successful probes for the targets that are not delegated to peers.
fn run_own_probes(sim: &mut SimServer, seconds: u64) {
    for _ in 0..seconds / 10 {
        sim.advance(Duration::from_secs(10));
        let is_own = |state: &&steerdns_core::authority::snapshot::TargetState| !state.is_probed_by_peers;
        let states = sim.snapshot.pools.iter().flat_map(|pools| &pools.targets).filter(is_own);
        let own: Vec<_> = states.map(|state| state.target.clone()).collect();
        own.iter().for_each(|target| sim.record_success(target));
    }
}

#[test]
fn delegated_target_causes_no_cannot_probe_alert() {
    let mut sim = start_server();
    sim.bring_all_up();
    let votes = peer_votes(&sim, |_| VoteStatus::Up);
    receive_votes(&mut sim, &["ns2", "ns3", "ns4", "ns5"].map(|name| (name, Arc::clone(&votes))));
    let delegated = sim
        .snapshot
        .pools
        .iter()
        .flat_map(|pools| &pools.targets)
        .filter(|state| state.is_probed_by_peers)
        .count();
    assert!(delegated > 0, "only three of five nameservers probe each target");
    run_own_probes(&mut sim, 100);
    assert!(!has_cannot_probe_alert(&sim));
    // The peers that should probe those targets have no results either.
    let abstentions = peer_votes(&sim, |_| VoteStatus::Abstain);
    receive_votes(&mut sim, &["ns2", "ns3", "ns4", "ns5"].map(|name| (name, Arc::clone(&abstentions))));
    run_own_probes(&mut sim, 100);
    assert!(has_cannot_probe_alert(&sim));
}

#[test]
fn peers_that_lack_a_cluster_leave_no_gap_in_its_probes() {
    let mut sim = start_server();
    sim.bring_all_up();
    let votes = peer_votes(&sim, |_| VoteStatus::Up);
    let mut without_fra = VotesByCluster::clone(&votes);
    without_fra.remove("fra");
    // Half of the region has a different configuration, so this server must probe every target of `fra`.
    receive_votes(
        &mut sim,
        &[("ns2", Arc::new(without_fra.clone())), ("ns3", Arc::new(without_fra)), ("ns4", votes)],
    );
    let is_delegated = |cluster: &str| {
        let states = sim.snapshot.pools.iter().flat_map(|pools| &pools.targets);
        states
            .filter(|state| *state.target.spec.key.cluster == *cluster)
            .any(|state| state.is_probed_by_peers)
    };
    assert!(!is_delegated("fra"));
}

fn start_fleet(size: usize) -> Vec<SimServer> {
    let mut servers: Vec<SimServer> = (0..size).map(|_| start_server()).collect();
    servers.iter_mut().for_each(SimServer::bring_all_up);
    (0..2).for_each(|_| exchange_votes(&mut servers));
    servers
}

fn fail_first_node(sim: &mut SimServer) {
    sim.bring_down(&sim.select_targets("sin/sin-1", None)[0]);
}

#[test]
fn own_probes_decide_once_the_votes_are_no_longer_renewed() {
    let mut servers = start_fleet(3);
    let sim = &mut servers[0];
    let quorum = Arc::clone(&sim.snapshot.quorum);
    fail_first_node(sim);
    for _ in 0..30 {
        sim.advance(Duration::from_secs(1));
        assert_eq!(query_play(sim).0.len(), 2, "the peers outvote this server");
        sim.handle_event(PublisherEvent::QuorumChanged(Arc::clone(&quorum)));
    }

    (0..6).for_each(|_| sim.advance(Duration::from_secs(1)));
    assert_eq!(query_play(sim).0, ["192.0.2.12"]);

    sim.handle_event(PublisherEvent::QuorumChanged(quorum));
    assert_eq!(query_play(sim).0.len(), 2, "the votes count again");
}

#[test]
fn pause_of_the_process_does_not_expire_the_votes() {
    let mut servers = start_fleet(3);
    servers[1..].iter_mut().for_each(fail_first_node);
    exchange_votes(&mut servers);
    for secs in [1, 60, 1, 1] {
        servers[0].advance(Duration::from_secs(secs));
        assert_eq!(query_play(&servers[0]).0, ["192.0.2.12"]);
    }
}

#[test]
fn dead_node_that_only_peers_probed_stays_out_when_their_votes_expire() {
    let mut servers = start_fleet(5);
    servers.iter_mut().for_each(fail_first_node);
    exchange_votes(&mut servers);
    for sim in &mut servers {
        for _ in 0..10 {
            sim.advance(Duration::from_secs(1));
            assert_eq!(query_play(sim).0, ["192.0.2.12"]);
        }
        assert_eq!(sim.publisher().build_probe_list().targets.len(), 6);
    }
}
