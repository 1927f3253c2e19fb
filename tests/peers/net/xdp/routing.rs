//! Tests that responses to XDP queries take the route that the kernel would choose.

use std::io::Write;
use std::process::{Command, Stdio};

use super::veth::{
    PacketSocket, SERVER_V4, SERVER_V6, VethPair, engine_status, run_ip, run_with_veth, xdp_fixture,
    xdp_packet_count,
};
use super::{NO_RATE_LIMIT, zone_query};
use crate::support::frames::TestFrame;
use crate::support::netns::run_checked;
use crate::support::programs::are_installed;
use crate::support::server_process::{ServerProcess, udp_exchange, wait_until};

/// The last bytes of the MAC addresses of a load balancer and two routers. The routers' IP addresses end in
/// the same number.
const BALANCER: u8 = 0x77;
const ROUTER: u8 = 0x80;
const BACKUP_ROUTER: u8 = 0x81;
const CLIENT_V4: &str = "198.51.100.7:4000";
const CLIENT_V6: &str = "[2001:db8:7::7]:4000";

/// Adds both routers to the server's neighbor table, and routes everything through [`ROUTER`].
fn add_routers() {
    for router in [ROUTER, BACKUP_ROUTER] {
        for network in ["10.97.0.", "fd97::"] {
            run_ip(&format!("neighbor add {network}{router:x} lladdr 02:00:00:00:00:{router:x} dev near"));
        }
    }
    run_ip("route add default via 10.97.0.80");
    run_ip("route add default via fd97::80");
}

/// Sends a query from `client` to `server` in a frame from the MAC address that ends in `sender`.
fn send_query(link: &PacketSocket, sender: u8, client: &str, server: &str) {
    let frame = TestFrame::new(client, server, &zone_query("ns1.", "A").to_bytes());
    link.send(&TestFrame { src_mac: [2, 0, 0, 0, 0, sender], ..frame }.to_bytes());
}

/// Sends a query through the load balancer, and returns the last byte of the response's destination MAC
/// address.
fn next_hop(link: &PacketSocket, client: &str, server: &str) -> u8 {
    send_query(link, BALANCER, client, server);
    link.receive()[5]
}

/// Returns how many responses to XDP queries were sent through a socket for `reason`.
fn socket_responses(server: &ServerProcess, reason: &str) -> f64 {
    server.metric(&format!("steerdns_xdp_socket_responses_total{{reason=\"{reason}\"}}"))
}

#[test]
fn responses_bypass_a_load_balancer_with_direct_server_return() {
    run_with_veth(1, |veth| {
        add_routers();
        let (fixture, link) = (xdp_fixture(&[SERVER_V4, SERVER_V6], ""), veth.open_packet_socket());
        let server = fixture.start_warm_server();
        assert_eq!(
            [next_hop(&link, CLIENT_V4, SERVER_V4), next_hop(&link, CLIENT_V6, SERVER_V6)],
            [ROUTER; 2]
        );
        assert_eq!(next_hop(&link, "10.97.0.81:4000", SERVER_V4), BACKUP_ROUTER, "a client on the link");
        assert_eq!(xdp_packet_count(&server), 3.0);
        assert_eq!(server.metric_sum("steerdns_xdp_socket_responses_total"), 0.0);
        assert_eq!(engine_status(&server)["xdp_restrictions"], serde_json::json!([]));

        // The kernel would drop a packet that claims to come from one of its own addresses.
        veth.add_to_loopback("192.0.2.53/32");
        wait_until("the query is dropped", || {
            send_query(&link, BALANCER, "192.0.2.53:4000", SERVER_V4);
            server.metric_sum("steerdns_dns_dropped_total") > 0.0
        });
    });
}

#[test]
fn without_the_route_check_responses_return_to_the_sender() {
    run_with_veth(1, |veth| {
        add_routers();
        let fixture = xdp_fixture(&[SERVER_V4], "route_check = false\n");
        let _server = fixture.start_warm_server();
        assert_eq!(next_hop(&veth.open_packet_socket(), CLIENT_V4, SERVER_V4), BALANCER);
    });
}

#[test]
fn responses_follow_changes_to_routes_rules_and_neighbors() {
    run_with_veth(1, |veth| {
        add_routers();
        veth.add_to_loopback("192.0.2.53/32");
        let fixture = xdp_fixture(&["0.0.0.0:53", "[::]:53"], NO_RATE_LIMIT);
        let (server, link) = (fixture.start_warm_server(), veth.open_packet_socket());
        let expect_after = |changes: &[&str], client: &str, address: &str, router: u8| {
            changes.iter().for_each(|change| run_ip(change));
            wait_until(&format!("{changes:?} takes effect"), || next_hop(&link, client, address) == router);
        };
        expect_after(&["route add 198.51.100.0/29 via 10.97.0.81"], CLIENT_V4, SERVER_V4, BACKUP_ROUTER);
        assert_eq!(next_hop(&link, "198.51.100.8:4000", SERVER_V4), ROUTER, "just outside the prefix");
        expect_after(&["route add 2001:db8:7::/48 via fd97::81"], CLIENT_V6, SERVER_V6, BACKUP_ROUTER);
        assert_eq!(next_hop(&link, "[2001:db8:8::]:4000", SERVER_V6), ROUTER);

        let policy = ["route add default via 10.97.0.81 table 5", "rule add from 192.0.2.53 lookup 5"];
        expect_after(&policy, "203.0.113.7:4000", "192.0.2.53:53", BACKUP_ROUTER);
        assert_eq!(
            next_hop(&link, "203.0.113.7:4000", SERVER_V4),
            ROUTER,
            "the rule is for the other address"
        );

        expect_after(
            &["route replace 198.51.100.0/29 via inet6 fd97::80 dev near"],
            CLIENT_V4,
            SERVER_V4,
            ROUTER,
        );
        expect_after(
            &["neighbor replace fd97::80 lladdr 02:00:00:00:00:99 dev near"],
            CLIENT_V4,
            SERVER_V4,
            0x99,
        );
        let object = ["nexthop add id 1 via 10.97.0.81 dev near", "route replace 198.51.100.0/29 nhid 1"];
        std::fs::write("/proc/sys/net/ipv4/nexthop_compat_mode", "0").unwrap();
        expect_after(&object, CLIENT_V4, SERVER_V4, BACKUP_ROUTER);
        run_ip("route add 2001:db8:9::/48 nexthop via fd97::80 nexthop via fd97::81 weight 3");
        wait_until("three quarters of the clients use the second router", || {
            let hops =
                (0..40).map(|host| next_hop(&link, &format!("[2001:db8:9::{host:x}]:4000"), SERVER_V6));
            (27..=33).contains(&hops.filter(|hop| *hop == BACKUP_ROUTER).count())
        });

        assert_eq!(server.metric_sum("steerdns_xdp_socket_responses_total"), 0.0);
    });
}

#[test]
fn responses_that_the_kernel_cannot_send_return_to_the_sender_with_a_warning() {
    if !are_installed(&["/usr/sbin/nft"]) {
        return;
    }
    run_with_veth(1, |veth| {
        let firewall = "table ip t { chain c { type filter hook output priority 0; udp sport 53 drop; }; }";
        run_checked(&["/usr/sbin/nft", firewall]);
        let (fixture, link) = (xdp_fixture(&[SERVER_V4], ""), veth.open_packet_socket());
        let server = fixture.start_warm_server();
        assert_eq!(next_hop(&link, CLIENT_V4, SERVER_V4), BALANCER, "no route");
        assert_eq!(
            next_hop(&link, "10.97.0.7:4000", SERVER_V4),
            BALANCER,
            "no neighbor, and the firewall blocks sockets"
        );
        server.wait_for_log(0, "XDP returns some responses to the MAC address that sent the query");
    });
}

/// Routes the clients through a second veth pair, so that their queries arrive on `near` and the responses must
/// leave through `egress`.
fn add_asymmetric_route(veth: &VethPair) {
    veth.add_second_link("egress", "10.98.0.1/24", "10.98.0.2/24");
    run_ip("route add 10.97.0.2/32 via 10.98.0.2");
}

#[test]
fn sockets_send_responses_that_are_routed_through_another_interface() {
    run_with_veth(1, |veth| {
        add_asymmetric_route(veth);
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let server = fixture.start_warm_server();
        udp_exchange(&veth.connect_client(SERVER_V4), &zone_query("ns1.", "A").to_bytes()).unwrap();
        assert_eq!((xdp_packet_count(&server), socket_responses(&server, "route")), (1.0, 1.0));
        let cause = server.wait_for_log(0, "regular sockets send some responses to XDP queries, because ");
        assert!(
            cause.contains("`near`") && server.cli_stdout(&["status", "--format", "text"]).contains(&cause)
        );
    });
}

#[test]
fn kernel_resolves_an_unknown_next_hop_and_xdp_then_uses_it() {
    run_with_veth(1, |veth| {
        // The client does not need ARP, which would teach the server its address.
        veth.run_client_ip("neighbor add 10.97.0.1 lladdr 02:00:00:00:00:01 dev far");
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let server = fixture.start_warm_server();
        let (client, query) = (veth.connect_client(SERVER_V4), zone_query("ns1.", "A").to_bytes());
        wait_until("XDP sends a response itself", || {
            udp_exchange(&client, &query).unwrap();
            xdp_packet_count(&server) > socket_responses(&server, "unresolved")
        });
        assert!(socket_responses(&server, "unresolved") >= 1.0);
    });
}

#[test]
fn sockets_take_over_when_there_are_too_many_routes_to_check() {
    run_with_veth(1, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let server = fixture.start_warm_server();
        let route = |index: u32| format!("route add 11.{}.{}.0/24 via 10.97.0.2\n", index / 256, index % 256);
        let mut ip = Command::new("ip").args(["-batch", "-"]).stdin(Stdio::piped()).spawn().unwrap();
        ip.stdin.take().unwrap().write_all((0..10_000).map(route).collect::<String>().as_bytes()).unwrap();
        assert!(ip.wait().unwrap().success());
        let reason = server.wait_for_log(0, "serving UDP with sockets instead of XDP: ");
        assert!(reason.contains("`route_check = false`"), "{reason}");
        udp_exchange(&veth.connect_client(SERVER_V4), &zone_query("ns1.", "A").to_bytes()).unwrap();
    });
}
