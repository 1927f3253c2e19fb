//! Tests XDP on interfaces whose queues are unpaired or unevenly used.

use std::net::UdpSocket;
use std::time::Instant;

use super::veth::{
    SERVER_V4, VethPair, VethQueues, bypass_xdp, engine_status, run_with_queues, xdp_fixture,
    xdp_packet_count,
};
use super::zone_query;
use crate::support::server_process::udp_exchange;

/// Returns 64 client sockets. A hash of its port selects the queue of each.
fn connect_clients(veth: &VethPair) -> Vec<UdpSocket> {
    (0..64).map(|_| veth.connect_client(SERVER_V4)).collect()
}

/// Sends `count` queries from `clients` in turn, and returns how many responses were not truncated.
fn count_full_responses(clients: &[UdpSocket], count: usize) -> usize {
    let query = zone_query("ns1.", "A").to_bytes();
    let is_full = |client: &&UdpSocket| udp_exchange(client, &query).unwrap()[2] & 2 == 0;
    clients.iter().cycle().take(count).filter(is_full).count()
}

#[test]
fn sockets_serve_receive_queues_that_have_no_transmit_queue() {
    run_with_queues(VethQueues { server_rx: 4, server_tx: 2, client: 4 }, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let server = fixture.start_warm_server();
        assert_eq!(count_full_responses(&connect_clients(veth), 64), 64);
        assert!((1.0..64.0).contains(&xdp_packet_count(&server)), "both engines answer");
        let restriction = "XDP serves 2 of the 4 receive queues of `near`, and regular sockets serve the queues \
                           that have no transmit queue (see `ethtool -l near`)";
        assert_eq!(engine_status(&server)["xdp_restrictions"], serde_json::json!([restriction]));
        assert!(server.cli_stdout(&["status", "--format", "text"]).contains(restriction));
    });
}

/// With one queue at the client's end, all queries arrive on the first of the server's 16 queues.
#[test]
fn resolver_whose_queries_all_reach_one_queue_gets_the_full_rate() {
    run_with_queues(VethQueues { server_rx: 16, server_tx: 16, client: 1 }, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "[rrl]\nslip = 1\n");
        let server = fixture.start_warm_server();
        assert_eq!(count_full_responses(&connect_clients(veth), 500), 500);
        assert_eq!(xdp_packet_count(&server), 500.0);
    });
}

#[test]
fn all_queues_and_sockets_enforce_one_rate_limit() {
    run_with_queues(VethQueues { server_rx: 8, server_tx: 8, client: 8 }, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "[rrl]\nrate = 10\nslip = 1\n");
        let _server = fixture.start_warm_server();
        let mut clients = connect_clients(veth);
        clients.extend(connect_clients(veth).into_iter().take(16).map(bypass_xdp));
        let started = Instant::now();
        let full = count_full_responses(&clients, 400);
        let seconds = started.elapsed().as_secs() as usize + 2;
        assert!((10..=10 * seconds).contains(&full), "{full} full responses in {seconds} s");
    });
}
