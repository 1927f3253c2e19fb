//! Tests the PROXY protocol on plain DNS. The load balancer is 127.0.0.1.

use std::io::Write;
use std::net::Ipv6Addr;
use std::os::unix::net::UnixListener;

use super::dnstap_reader::{DnstapReader, ProtoValue};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::encrypted::query_over_stream;
use crate::support::fixture::{SERVER_TOML, SINGAPORE, ServerFixture, play_query};
use crate::support::proxy_protocol::{
    CLIENT_PORT, connect_tcp_from, connect_udp_from, encode_v2_header, query_with_header,
};
use crate::support::retry_interrupted;
use crate::support::server_process::{ServerProcess, connect_udp, wait_until};

const PROXY_TOML: &str = "[proxy_protocol]\nallow = [\"127.0.0.1\"]\n";
const GERMAN_CLIENT: &str = "11.16.1.9";
const SINGAPORE_CLIENT: &str = "11.0.1.9";

/// Creates a fixture that trusts the load balancer, with `tables` appended to steerdns.toml.
fn proxied_fixture(tables: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{PROXY_TOML}{tables}"));
    fixture
}

/// Builds an A query for the `play` service without a client subnet.
fn plain_play_query() -> TestQuery {
    TestQuery::new("play.live.example.com.", "A")
}

/// Returns the name of the cluster whose addresses `response` contains.
fn cluster_of(response: &TestResponse) -> &'static str {
    if response.addresses()[0].to_string() == "203.0.113.11" { "fra" } else { "sin" }
}

/// Connects from the load balancer's address, sends `header` and then `query`, and returns the response.
fn query_over_tcp(server: &ServerProcess, header: &[u8], query: &[u8]) -> TestResponse {
    let mut stream = connect_tcp_from([127, 0, 0, 1], server.addresses[0]);
    stream.write_all(header).unwrap();
    TestResponse::parse(&query_over_stream(&mut stream, query), None)
}

#[test]
fn udp_header_sets_the_location() {
    let fixture = proxied_fixture("[ecs]\ndistrust = [\"11.16.2.0/24\"]\n");
    let server = fixture.start_warm_server();
    let socket = connect_udp(server.addresses[0]);
    let query = |client: &str, query: &TestQuery| query_with_header(&socket, client, query);
    assert_eq!(cluster_of(&query(GERMAN_CLIENT, &plain_play_query())), "fra");
    assert_eq!(cluster_of(&query(SINGAPORE_CLIENT, &plain_play_query())), "sin");

    // A client subnet takes precedence, unless the resolver in the header is distrusted.
    let direct = server.query(&play_query(SINGAPORE));
    let trusted = query(GERMAN_CLIENT, &play_query(SINGAPORE));
    assert_eq!((cluster_of(&trusted), trusted.scope_len), ("sin", direct.scope_len));
    assert!(trusted.scope_len > Some(0));
    let distrusted = query("11.16.2.9", &play_query(SINGAPORE));
    assert_eq!((cluster_of(&distrusted), distrusted.scope_len), ("fra", Some(0)));

    // Loopback may query `_why`, but neither through the load balancer nor as the load balancer.
    let why = TestQuery::new("_why.play.live.example.com.", "TXT");
    assert!(query("127.0.0.2", &why).answers().is_empty());
    assert!(server.query(&why).answers().is_empty());

    socket.send(&encode_v2_header(GERMAN_CLIENT)[..20]).unwrap();
    wait_until("the invalid header is counted", || server.metric_sum("steerdns_dns_dropped_total") == 1.0);
}

#[test]
fn udp_header_is_accepted_only_from_listed_addresses_and_a_reload_changes_the_list() {
    let fixture = proxied_fixture("");
    let server = fixture.start_warm_server();
    let socket = connect_udp_from([127, 0, 0, 2], server.addresses[0]);
    socket.send(&[encode_v2_header(GERMAN_CLIENT), plain_play_query().to_bytes()].concat()).unwrap();
    let mut response = [0; 512];
    assert!(retry_interrupted(|| socket.recv(&mut response)).unwrap() >= 12);
    assert_eq!(response[3] & 15, 4, "the header is read as a message with an unsupported opcode");

    let both = PROXY_TOML.replace("127.0.0.1", "127.0.0.0/30");
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{both}"));
    server.cli_stdout(&["reload"]);
    assert_eq!(cluster_of(&query_with_header(&socket, GERMAN_CLIENT, &plain_play_query())), "fra");
}

/// `_why` is answered on the slow path. If everyone may query it, so may the clients of a load balancer.
#[test]
fn deferred_udp_response_is_for_the_client_but_goes_to_the_load_balancer() {
    let fixture = proxied_fixture("[explain]\nallow = [\"0.0.0.0/0\"]\n");
    let server = fixture.start_warm_server();
    let why = TestQuery::new("_why.play.live.example.com.", "TXT");
    let lines = query_with_header(&connect_udp(server.addresses[0]), GERMAN_CLIENT, &why).answers();
    assert!(lines.iter().any(|line| line.contains(GERMAN_CLIENT)), "{lines:?}");
}

#[test]
fn tcp_header_of_either_version_sets_the_location_and_the_permissions() {
    let fixture = proxied_fixture("[transfer]\nallow = [\"11.16.1.9\", \"127.0.0.1\"]\n");
    let server = fixture.start_warm_server();
    let (play, axfr) =
        (plain_play_query().to_bytes(), TestQuery::new("live.example.com.", "AXFR").to_bytes());
    for (client, cluster, transfer) in
        [(GERMAN_CLIENT, "fra", "NOERROR aa"), (SINGAPORE_CLIENT, "sin", "REFUSED")]
    {
        let v1 = format!("PROXY TCP4 {client} 192.0.2.53 1000 53\r\n").into_bytes();
        for header in [v1, encode_v2_header(client)] {
            assert_eq!(cluster_of(&query_over_tcp(&server, &header, &play)), cluster);
            assert_eq!(query_over_tcp(&server, &header, &axfr).status(), transfer);
        }
    }
    assert_eq!(query_over_tcp(&server, b"", &axfr).status(), "REFUSED", "the client is unknown");

    // Without a header, the length of this padded query starts with the first byte of a v2 signature.
    let mut padded = TestQuery::new("ns1.live.example.com.", "A").to_bytes();
    padded[11] = 1;
    padded.extend(b"\0\0\x29\x04\xd0\0\0\0\0\x0d\x04\0\x0c\x0d\0");
    padded.resize(padded.len() + 0x0d00, 0);
    assert_eq!(query_over_tcp(&server, b"", &padded).status(), "NOERROR aa");
}

#[test]
fn dnstap_and_the_query_log_show_the_client_and_no_header() {
    let fixture = proxied_fixture("[dnstap]\nsocket = \"tap.sock\"\n[log.queries]\nper_second = 1000\n");
    let listener = UnixListener::bind(fixture.path("tap.sock")).unwrap();
    let server = fixture.start_warm_server();
    let mut reader = DnstapReader::accept(&listener);
    let (socket, query) = (connect_udp(server.addresses[0]), plain_play_query());
    let ipv6: Ipv6Addr = "2001:db8::9".parse().unwrap();
    let loopback = ProtoValue::Bytes(vec![127, 0, 0, 1]);
    for (client, bytes, family, local) in [
        (GERMAN_CLIENT, vec![11, 16, 1, 9], 1, Some(&loopback)),
        ("2001:db8::9", ipv6.octets().to_vec(), 2, None),
    ] {
        query_with_header(&socket, client, &query);
        let (_, message) = reader.read_message().unwrap();
        // The fields are family, protocol, client address, client port and query.
        let expected = [
            ProtoValue::Number(family),
            ProtoValue::Number(1),
            ProtoValue::Bytes(bytes),
            ProtoValue::Number(CLIENT_PORT.into()),
            ProtoValue::Bytes(query.to_bytes()),
        ];
        assert_eq!([2, 3, 4, 6, 10].map(|field| message[&field].clone()), expected);
        assert_eq!(message.get(&5), local, "the server's address must be of the same family");
        reader.read_message().unwrap(); // the response
    }
    wait_until("the client is logged", || {
        query_with_header(&socket, GERMAN_CLIENT, &query);
        let entries = server.log_entries();
        entries.iter().any(|line| line["resolver"] == "11.16.1.0/24" && line["transport"] == "udp")
    });
}
