//! Tests how clients are divided among the nodes of one cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;

use steerdns_core::authority::answer::worker::Worker;

use crate::support::dns_client::TestQuery;
use crate::support::sim_server::{MemoryFiles, SimServer};

const NETWORK_COUNT: usize = 4000;

/// Returns a configuration with one node for each weight. Node `n0` has the address 192.0.2.1.
fn configure(weights: &[u32], service: &str) -> MemoryFiles {
    let node = |(index, weight): (usize, &u32)| {
        format!("n{index} = {{ addresses = [\"192.0.2.{}\"], weight = {weight} }}\n", index + 1)
    };
    let nodes: String = weights.iter().enumerate().map(node).collect();
    let mut files = MemoryFiles::default();
    files.insert("steerdns.toml", "listen = [\"127.0.0.1:0\"]\nzones = \"small\"\n");
    files.insert(
        "small/clusters.toml",
        &format!(
            "[check.edge]\nkind = \"tcp\"\nport = 1\n\
             [cluster.sin]\nplace = \"Singapore\"\nramp = \"0s\"\n[cluster.sin.node]\n{nodes}"
        ),
    );
    files.insert("small/live.example.com.toml", &format!("[service.play]\ncheck = \"edge\"\n{service}"));
    files.insert(
        "small/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

fn start(files: &MemoryFiles) -> SimServer {
    let mut server = SimServer::start(files).unwrap();
    server.bring_all_up();
    server
}

/// Returns the answers for many client networks.
fn sample_answers(server: &SimServer) -> Vec<Vec<IpAddr>> {
    let mut worker = Worker::default();
    let answer = |network: usize| {
        let subnet = format!("{}.{}.0.0/24", 60 + network / 256, network % 256);
        let query = TestQuery::new("play.live.example.com.", "A").with_subnet(&subnet);
        query.resolve(&server.snapshot, &mut worker, server.now).addresses()
    };
    (0..NETWORK_COUNT).map(answer).collect()
}

/// Returns each node's fraction of the clients, in the order of the addresses.
fn client_shares(files: &MemoryFiles) -> Vec<f64> {
    let mut shares: BTreeMap<IpAddr, f64> = BTreeMap::new();
    for answer in sample_answers(&start(files)) {
        for address in &answer {
            *shares.entry(*address).or_default() += 1.0 / (answer.len() * NETWORK_COUNT) as f64;
        }
    }
    shares.into_values().collect()
}

#[test]
fn each_of_100_nodes_gets_clients() {
    let shares = client_shares(&configure(&[1; 100], "answers = 1\n"));
    assert_eq!(shares.len(), 100);
    assert!(shares.iter().all(|share| (0.004..0.018).contains(share)), "{shares:?}");
}

#[test]
fn new_node_takes_clients_only_once_it_is_up_and_moves_no_others() {
    let service = "answers = 1\nsticky = true\n";
    let mut server = start(&configure(&[1; 10], service));
    let before = sample_answers(&server);
    server.reload(&configure(&[1; 11], service)).unwrap();
    assert!(sample_answers(&server) == before);
    server.bring_all_up();
    let after = sample_answers(&server);
    let moved: Vec<IpAddr> =
        before.iter().zip(&after).filter(|(a, b)| a != b).map(|(_, new)| new[0]).collect();
    assert!(moved.iter().all(|address| *address == IpAddr::from([192, 0, 2, 11])));
    assert!((0.07..0.11).contains(&(moved.len() as f64 / NETWORK_COUNT as f64)), "{}", moved.len());
}

#[test]
fn unequal_weights_hold_with_any_answer_size() {
    for service in ["", "answers = 8\n"] {
        let share = client_shares(&configure(&[9, 1], service))[0];
        assert!((share - 0.9).abs() < 0.03, "{service:?}: {share}");
    }
    assert_eq!(sample_answers(&start(&configure(&[3, 3], "")))[0].len(), 2);
}
