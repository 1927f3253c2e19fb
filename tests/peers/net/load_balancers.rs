//! Tests plain DNS behind HAProxy and dnsdist, which pass on the client's address with the PROXY protocol.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use crate::daemons::DnsDaemon;
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::encrypted::query_over_stream;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::proxy_protocol::{connect_tcp_from, connect_udp_from};
use crate::support::server_process::{ServerProcess, udp_exchange, wait_until};

const HAPROXY: &str = "/usr/sbin/haproxy";
/// A client that is routed to Frankfurt, and may query `_why`.
const FRANKFURT_CLIENT: [u8; 4] = [127, 16, 1, 9];
/// A client that is routed to Singapore.
const SINGAPORE_CLIENT: [u8; 4] = [127, 17, 1, 9];

/// Starts a server that trusts a load balancer at 127.0.0.1, and has locations for the two clients.
fn start_server() -> (ServerFixture, ServerProcess) {
    let fixture = ServerFixture::new();
    let tables =
        "[proxy_protocol]\nallow = [\"127.0.0.1\"]\n[explain]\nallow = [\"127.16.1.9\", \"127.0.0.1\"]\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{tables}"));
    fixture.write_file("own.csv", "127.16.0.0/16,DE,,,\n127.17.0.0/16,SG,,,\n");
    let server = fixture.start_warm_server();
    (fixture, server)
}

/// Sends `query` from `client` to `balancer` over TCP, and returns the response.
fn query_over_tcp(client: [u8; 4], balancer: SocketAddr, query: &[u8]) -> Vec<u8> {
    query_over_stream(&mut connect_tcp_from(client, balancer), query)
}

/// Asserts that each client is routed to its own cluster. `exchange` sends a query from a client and returns
/// the response. Returns whether each client, first the one in Frankfurt, gets an answer to a `_why` query.
fn assert_clients_are_located(exchange: impl Fn([u8; 4], &[u8]) -> Vec<u8>) -> [bool; 2] {
    [(FRANKFURT_CLIENT, "203.0.113."), (SINGAPORE_CLIENT, "192.0.2.")].map(|(client, cluster_network)| {
        let query = |name: &str, qtype: &str| {
            TestResponse::parse(&exchange(client, &TestQuery::new(name, qtype).to_bytes()), None)
        };
        let address = query("play.live.example.com.", "A").addresses()[0].to_string();
        assert!(address.starts_with(cluster_network), "{client:?} was routed to {address}");
        !query("_why.play.live.example.com.", "TXT").answers().is_empty()
    })
}

#[test]
fn haproxy_passes_on_tcp_clients_with_either_version() {
    if !are_installed(&[HAPROXY]) {
        return;
    }
    let (fixture, server) = start_server();
    let ([v1, v2], backend) = ([(); 2].map(|()| free_port()), server.addresses[0]);
    let config = format!(
        "global\n maxconn 100\n nbthread 1\n\
         defaults\n mode tcp\n timeout connect 60s\n timeout client 60s\n timeout server 60s\n\
         listen v1\n bind {v1}\n server ns {backend} send-proxy\n\
         listen v2\n bind {v2}\n server ns {backend} send-proxy-v2\n"
    );
    fixture.write_file("haproxy.cfg", &config);
    let _haproxy = ChildProcess::start_in(HAPROXY, &["-db", "-f", "haproxy.cfg"], &fixture.path(""));
    for balancer in [v1, v2] {
        wait_until("HAProxy listens", || TcpStream::connect(balancer).is_ok());
        let may_explain = assert_clients_are_located(|client, query| query_over_tcp(client, balancer, query));
        assert_eq!(may_explain, [true, false]);
    }
}

/// dnsdist forwards queries only after its health check, which has a LOCAL header, has passed.
#[test]
fn dnsdist_passes_on_udp_and_tcp_clients_but_udp_grants_no_permission() {
    let (_fixture, server) = start_server();
    let config = |_: &str, port: u16| {
        format!(
            "setSecurityPollSuffix('')\nsetLocal('127.0.0.1:{port}')\nsetACL({{'127.0.0.0/8'}})\n\
             setMaxTCPClientThreads(1)\nsetUDPTimeout(60)\n\
             newServer({{address='{}', useProxyProtocol=true, checkName='live.example.com.', checkType='SOA', \
             mustResolve=true, checkTimeout=30000, maxCheckFailures=30}})\n",
            server.addresses[0]
        )
    };
    let args = |directory: &Path| {
        let config = directory.join("conf").display().to_string();
        vec!["--supervised".into(), "--disable-syslog".into(), "-C".into(), config]
    };
    let Some(dnsdist) = DnsDaemon::start("dnsdist", "conf", config, args, None, "live.example.com.", &[])
    else {
        return;
    };
    let over_udp = assert_clients_are_located(|client, query| {
        udp_exchange(&connect_udp_from(client, dnsdist.addr), query).unwrap()
    });
    let over_tcp = assert_clients_are_located(|client, query| query_over_tcp(client, dnsdist.addr, query));
    assert_eq!((over_udp, over_tcp), ([false, false], [true, false]));
}
