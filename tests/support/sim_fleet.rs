//! Lets several [`SimServer`]s vote on node health, without the delays and faults of the fleet simulation.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::time::CurrentTime;
use steerdns_core::health::quorum::{ClusterVotes, Quorum, QuorumPeer, VotesByCluster, fingerprint_targets};
use steerdns_core::health::shared_details::{ClusterDetails, DetailsByCluster};

use super::sim_server::SimServer;

/// Gives each server the current votes and details of the others.
pub fn exchange_votes(servers: &mut [SimServer]) {
    let time = |server: &SimServer| CurrentTime {
        instant: server.now,
        unix_time: Duration::from_secs(1_800_000_000) + server.uptime(),
    };
    let to_peer = |(index, server): (usize, &SimServer)| QuorumPeer {
        name: format!("ns{index}").into(),
        region: "".into(),
        cluster_votes: Arc::new(cluster_votes(&server.snapshot)),
        cluster_details: Arc::new(cluster_details(&server.snapshot, time(server), |text| text)),
        failbacks: server.snapshot.failbacks.clone(),
    };
    let members: Vec<QuorumPeer> = servers.iter().enumerate().map(to_peer).collect();

    for (server, own) in servers.iter_mut().zip(&members) {
        let quorum = Quorum {
            name: Arc::clone(&own.name),
            region: "".into(),
            peers: members.iter().filter(|peer| peer.name != own.name).cloned().collect(),
            region_probers: members.iter().map(|peer| Arc::clone(&peer.name)).collect(),
            built_at: Some(time(server)),
        };
        server.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)));
    }
}

pub fn cluster_details(
    snapshot: &Snapshot,
    time: CurrentTime,
    edit: impl Fn(String) -> String,
) -> DetailsByCluster {
    let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    let details = clusters.map(|(cluster, pools)| {
        let text = pools.encode_details(time);
        (Arc::clone(&cluster.key), Arc::new(ClusterDetails::parse(&edit(text))))
    });
    details.collect()
}

pub fn cluster_votes(snapshot: &Snapshot) -> VotesByCluster {
    let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    let votes = clusters.map(|(cluster, pools)| {
        let votes = ClusterVotes {
            targets_fingerprint: fingerprint_targets(pools.targets.iter().map(|state| &state.target)),
            votes: pools.targets.iter().map(|state| state.vote).collect(),
            target_hashes: Vec::new(),
        };
        (Arc::clone(&cluster.key), Arc::new(votes))
    });
    votes.collect()
}
