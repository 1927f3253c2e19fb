//! Tests that a running server fetches the lists of inventories, stores them and reports on them.

use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, ResponseCode};
use hickory_proto::rr::rdata::{SOA, SRV};
use hickory_proto::rr::{self, RData, Record, RecordType};
use serde_json::{Value, json};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::discovery::{DiscoveryEndpoint, DiscoverySource, NodeDiscovery};
use steerdns_core::topology::geo::location::Prefix;
use steerdns_core::topology::node_list::InventoryEntry;
use steerdns_io::inventory::fetch_inventory;

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::encrypted::query_over_stream;
use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, fetch_status, resolve_play,
};
use crate::support::inventory::{
    FRANKFURT_NODE, ListServer, MockNodes, RehearsedInventory, alerting_fixture, fetch_events,
    node_addresses, rehearse_event, target_groups, wait_for_inventory_alert, wait_for_members,
    wait_for_nodes_up, write_inventory_clusters,
};
use crate::support::ports::free_port;
use crate::support::server_process::{TEST_TIMEOUT, run_steerdns, wait_until};

impl RehearsedInventory for ListServer {
    fn list(&self, addresses: &[IpAddr]) {
        self.serve(&target_groups(addresses));
    }

    fn corrupt(&self) {
        self.serve("[{\"targets\": [\"127.0.1.1\", \"127.0.");
    }
}

/// Returns the settings of an inventory at `source` that is fetched every 15 seconds.
fn discovery(source: DiscoverySource) -> NodeDiscovery {
    NodeDiscovery {
        source,
        resolvers: Vec::new(),
        networks: Vec::new(),
        nodes_max: 100,
        interval: Duration::from_secs(15),
        drain_time: Duration::ZERO,
        probes_listed_port: false,
    }
}

/// Fetches the list at `source` once, without a server. DNS queries go to `resolvers`.
fn fetch(source: DiscoverySource, resolvers: &[SocketAddr]) -> Result<Vec<InventoryEntry>, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(fetch_inventory(&discovery(source), resolvers)).map(|list| list.entries)
}

/// Returns an inventory at `address` that has secrets in its URL and headers.
fn url_source(address: SocketAddr) -> DiscoverySource {
    let headers = vec![("Authorization".to_owned(), "Bearer hunter2".to_owned())];
    DiscoverySource::Url(DiscoveryEndpoint {
        url: format!("http://{address}/sin?key=hunter2"),
        headers,
        token_file: None,
        roots: None,
    })
}

/// Starts a DNS server on TCP. `respond` completes an empty response to a query for a name and type.
fn start_resolver(
    respond: impl Fn(&rr::Name, RecordType, &mut Message) + Copy + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || {
                let mut length = [0; 2];
                while stream.read_exact(&mut length).is_ok() {
                    let mut bytes = vec![0; usize::from(u16::from_be_bytes(length))];
                    stream.read_exact(&mut bytes).unwrap();
                    let mut message = Message::from_vec(&bytes).unwrap();
                    message.metadata.message_type = MessageType::Response;
                    message.metadata.recursion_available = true;
                    let query = message.queries[0].clone();
                    respond(query.name(), query.query_type(), &mut message);
                    let bytes = message.to_vec().unwrap();
                    let length = u16::try_from(bytes.len()).unwrap().to_be_bytes();
                    let _ = stream.write_all(&[&length[..], &bytes[..]].concat());
                }
            });
        }
    });
    address
}

/// Starts a DNS server on TCP that responds to every query with `rcode` and no records.
fn start_failing_resolver(rcode: u8) -> SocketAddr {
    start_resolver(move |_, _, response| response.metadata.response_code = ResponseCode::from_low(rcode))
}

/// Starts a DNS server on TCP that responds to every query with NXDOMAIN and the SOA record of `zone`.
fn start_nxdomain_resolver(zone: &'static str) -> SocketAddr {
    start_resolver(move |_, _, response| {
        let zone = rr::Name::from_ascii(zone).unwrap();
        let soa = SOA::new(zone.clone(), zone.clone(), 1, 3600, 600, 86400, 0);
        response.metadata.response_code = ResponseCode::NXDomain;
        response.add_authority(Record::from_rdata(zone, 0, RData::SOA(soa)));
    })
}

fn address_record(name: &rr::Name, ip: &str) -> Record {
    Record::from_rdata(name.clone(), 0, RData::from(ip.parse::<IpAddr>().unwrap()))
}

fn consul_name() -> Name {
    Name::parse("edge.service.consul.", None).unwrap()
}

/// Runs a command with the fixture's configuration, asserts that it succeeds, and returns its standard output
/// followed by its standard error.
fn run_command(fixture: &ServerFixture, args: &[&str]) -> String {
    let output = run_steerdns(args, &fixture.config_path());
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned();
    assert!(output.status.success(), "{args:?}: {text}");
    text
}

#[test]
fn event_rehearsal_with_an_http_inventory() {
    let endpoint = ListServer::start();
    rehearse_event(&endpoint, &format!("url = \"http://{}/sin\"", endpoint.address));
}

#[test]
fn http_request_follows_the_prometheus_protocol() {
    let endpoint = ListServer::start();
    endpoint.serve_raw(
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
         d\r\n[{\"targets\":[\r\n11\r\n\"192.0.2.1:80\"]}]\r\n0\r\n\r\n",
    );
    let expected = InventoryEntry::new("192.0.2.1".parse().unwrap(), Some(80));
    assert_eq!(fetch(url_source(endpoint.address), &[]), Ok(vec![expected]));
    let request = endpoint.last_request();
    let host = format!("host: {}", endpoint.address);
    for line in [
        "GET /sin?key=hunter2 HTTP/1.1",
        host.as_str(),
        "authorization: Bearer hunter2",
        "x-prometheus-refresh-interval-seconds: 15",
    ] {
        assert!(request.lines().any(|sent| sent == line), "{line}: {request}");
    }
}

#[test]
fn failed_downloads_give_the_reason_but_no_secret() {
    let endpoint = ListServer::start();
    let oversized = format!("HTTP/1.1 200 OK\r\n\r\n[]{}", " ".repeat(1 << 20));
    for (response, expected) in [
        ("HTTP/1.1 503 Busy\r\n\r\nhunter2", "unexpected HTTP status 503"),
        ("HTTP/1.1 204 No Content\r\n\r\n", "unexpected HTTP status 204"),
        ("HTTP/1.1 302 Found\r\nlocation: /login\r\n\r\n", "redirects are not followed"),
        ("HTTP/1.1 200 OK\r\n\r\n<html>hunter2</html>", "found an HTML or XML page"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", "the document is empty"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n[]", "incomplete response"),
        ("SSH-2.0-OpenSSH\r\n", "invalid HTTP/1.1 response"),
        (oversized.as_str(), "larger than 1 MiB"),
    ] {
        endpoint.serve_raw(response);
        let error = fetch(url_source(endpoint.address), &[]).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
    }
    assert!(fetch(url_source(free_port()), &[]).unwrap_err().ends_with("refused"));
}

#[tokio::test(start_paused = true)]
async fn endpoint_that_never_responds_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = discovery(url_source(listener.local_addr().unwrap()));
    let error = fetch_inventory(&settings, &[]).await.unwrap_err();
    assert!(error.contains("timed out after"), "{error}");
}

#[test]
fn file_is_parsed_by_its_extension_and_must_be_a_small_regular_file() {
    let directory = tempfile::tempdir().unwrap();
    let read = |name: &str| fetch(DiscoverySource::File(directory.path().join(name)), &[]);
    for name in ["sin.yml", "sin.json"] {
        fs::write(directory.path().join(name), "- targets: [192.0.2.1]\n").unwrap();
    }
    fs::write(directory.path().join("large.json"), format!("[]{}", " ".repeat(1 << 20))).unwrap();
    assert_eq!(read("sin.yml"), Ok(vec![InventoryEntry::new("192.0.2.1".parse().unwrap(), None)]));
    for (name, expected) in [
        ("sin.json", "invalid JSON"),
        ("large.json", "larger than 1 MiB"),
        ("missing.json", "cannot read the file"),
        (".", "not a regular file"),
    ] {
        let error = read(name).unwrap_err();
        assert!(error.contains(expected), "{name}: {error}");
    }
}

#[test]
fn dns_inventory_reads_addresses_and_srv_records() {
    let fixture = ServerFixture::new();
    let many = (1..=100).map(|number| format!("many A 192.0.2.{number}\n")).collect::<Vec<_>>().concat();
    let records = "many AAAA 2001:db8::1\nedge-1 A 192.0.2.1\nedge-1 AAAA 2001:db8::1\n\
                   _edge._tcp SRV 1 1 8443 edge-1\n_off._tcp SRV 0 0 0 .\n";
    fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}{many}{records}"));
    // Without additional records, the SRV targets need their own queries.
    fixture.write_file("steerdns.toml", &format!("minimal_responses = true\n{SERVER_TOML}"));
    let resolver = fixture.start_server();
    let name = |label: &str| Name::parse(&format!("{label}.live.example.com."), None).unwrap();
    let addresses = |label: &str| fetch(DiscoverySource::DnsAddresses(name(label)), &resolver.addresses);
    let services = |label: &str| fetch(DiscoverySource::DnsSrv(name(label)), &resolver.addresses);
    assert_eq!(addresses("many").map(|entries| entries.len()), Ok(101));
    let named = |ip: &str| InventoryEntry {
        name: Some("edge-1".into()),
        ..InventoryEntry::new(ip.parse().unwrap(), Some(8443))
    };
    assert_eq!(services("_edge._tcp"), Ok(vec![named("192.0.2.1"), named("2001:db8::1")]));
    for empty in [addresses("no_such_name"), addresses("long"), services("long"), services("_off._tcp")] {
        assert_eq!(empty, Ok(Vec::new()));
    }
    assert!(addresses("edge.sub").unwrap_err().contains("referral"));
    for (rcode, expected) in [(2, "SERVFAIL"), (5, "REFUSED")] {
        let error = fetch(DiscoverySource::DnsAddresses(name("many")), &[start_failing_resolver(rcode)]);
        assert!(error.as_ref().is_err_and(|error| error.contains(expected)), "{error:?}");
    }
}

#[test]
fn later_resolver_is_used_only_after_an_error_or_a_timeout() {
    let slow = start_resolver(|name, rtype, response| {
        thread::sleep(Duration::from_millis(50));
        if rtype == RecordType::A {
            response.add_answer(address_record(name, "192.0.2.1"));
        }
    });
    let empty = start_nxdomain_resolver("consul.");
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let count = |resolvers: &[SocketAddr]| {
        fetch(DiscoverySource::DnsAddresses(consul_name()), resolvers).map(|entries| entries.len())
    };
    assert_eq!(count(&[slow, empty]), Ok(1));
    assert_eq!(count(&[empty, slow]), Ok(0));
    for broken in
        [start_failing_resolver(2), start_failing_resolver(5), free_port(), silent.local_addr().unwrap()]
    {
        assert_eq!(count(&[broken, slow]), Ok(1));
    }
}

#[test]
fn domain_that_the_resolver_lacks_is_an_error_but_an_empty_service_is_not() {
    for source in [DiscoverySource::DnsAddresses(consul_name()), DiscoverySource::DnsSrv(consul_name())] {
        assert_eq!(fetch(source.clone(), &[start_nxdomain_resolver("consul.")]), Ok(Vec::new()));
        let error = fetch(source, &[start_nxdomain_resolver(".")]).unwrap_err();
        assert!(error.contains("top-level domain"), "{error}");
    }
}

#[tokio::test]
async fn srv_targets_get_their_missing_family_and_a_target_without_addresses_is_skipped() {
    let resolver = start_resolver(|name, rtype, response| {
        let [edge, gone] = ["edge-1.consul.", "gone.consul."].map(|host| rr::Name::from_ascii(host).unwrap());
        if rtype == RecordType::SRV {
            response.add_additional(address_record(&edge, "192.0.2.1"));
            for host in [edge, gone] {
                response.add_answer(Record::from_rdata(
                    name.clone(),
                    0,
                    RData::SRV(SRV::new(1, 1, 80, host)),
                ));
            }
        } else if rtype == RecordType::AAAA && *name == edge {
            response.add_answer(address_record(name, "2001:db8::1"));
        }
    });
    let mut settings = discovery(DiscoverySource::DnsSrv(consul_name()));
    for (network, expected) in
        [("192.0.2.0/24", &["192.0.2.1"][..]), ("2001:db8::/64", &["192.0.2.1", "2001:db8::1"][..])]
    {
        settings.networks.push(Prefix::parse(network).unwrap());
        let list = fetch_inventory(&settings, &[resolver]).await.unwrap();
        assert_eq!(list.entries.iter().map(|entry| entry.ip.to_string()).collect::<Vec<_>>(), expected);
        assert!(matches!(&list.skipped[..], [reason] if reason.contains("gone.consul")), "{list:?}");
    }
}

#[test]
fn invalid_target_is_reported_and_the_rest_of_the_list_applies() {
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    fixture.write_file("sin.json", r#"[{"targets": ["127.0.1.1", "edge.example.com:80", "127.0.1.2"]}]"#);
    write_inventory_clusters(&fixture, "file = \"../sin.json\"", nodes.port);
    let server = fixture.start_warm_server();
    wait_for_members(&server, [2, 0, 0]);
    wait_for_inventory_alert(&server, true);
    assert!(fetch_status(&server)["inventories"][0]["error"].as_str().unwrap().contains("edge.example.com"));
}

#[test]
fn token_of_8_kib_is_sent_and_reread_for_each_fetch() {
    let (fixture, nodes, endpoint) = (alerting_fixture(""), MockNodes::reserve(), ListServer::start());
    let token = "t".repeat(8192);
    endpoint.list(&node_addresses(1..=1));
    fixture.write_file("sin.token", &token);
    let source = format!("url = \"http://{}/sin\", token_file = \"../sin.token\"", endpoint.address);
    write_inventory_clusters(&fixture, &source, nodes.port);
    let server = fixture.start_warm_server();
    wait_for_members(&server, [1, 0, 0]);
    assert!(endpoint.last_request().contains(&format!("Bearer {token}")));
    fixture.write_file("sin.token", "rotated\n");
    wait_until("the new token is sent", || endpoint.last_request().contains("Bearer rotated"));
    assert_eq!(server.metric_sum("steerdns_reloads_total"), 0.0);
}

#[test]
fn check_notes_that_a_file_name_is_not_a_pattern() {
    let fixture = ServerFixture::new();
    write_inventory_clusters(&fixture, "file = \"../lists/*.json\"", 80);
    assert!(run_command(&fixture, &["check"]).contains("does not expand glob patterns"));
}

#[test]
fn json_list_may_have_many_foreign_labels_but_not_many_groups() {
    let directory = tempfile::tempdir().unwrap();
    let read = |text: String| {
        let path = directory.path().join("sin.json");
        fs::write(&path, text).unwrap();
        fetch(DiscoverySource::File(path), &[]).map(|entries| entries.len())
    };
    let filler = "{\"a\":0},".repeat(100_000);
    let bad = r#"{"targets": ["192.0.2.2"], "labels": {"steerdns_node": []}}"#;
    assert_eq!(
        read(format!(r#"[{bad}, {{"targets": ["192.0.2.1"], "labels": {{"other": [{filler}0]}}}}]"#)),
        Ok(1)
    );
    assert!(read(format!("[{filler}{{}}]")).unwrap_err().contains("more than 4096 targets"));
}

#[test]
fn server_without_a_stored_list_is_not_ready_during_the_first_fetch() {
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    nodes.boot(&node_addresses(1..=1));
    let endpoint = TcpListener::bind("127.0.0.1:0").unwrap();
    write_inventory_clusters(
        &fixture,
        &format!("url = \"http://{}/\"", endpoint.local_addr().unwrap()),
        nodes.port,
    );
    let server = fixture.start_server();
    let (mut stream, _) = endpoint.accept().unwrap();
    wait_until("the first health checks are over", || fetch_status(&server)["warming"] == false);
    assert_eq!(server.metric("steerdns_ready"), 0.0);
    let body = target_groups(&node_addresses(1..=1));
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    wait_until("the server is ready", || server.metric("steerdns_ready") == 1.0);
    assert_eq!(resolve_play(&server, SINGAPORE), ["127.0.1.1"]);
}

#[test]
fn nested_yaml_anchors_count_against_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("sin.yaml");
    let read = |anchors: usize| {
        let mut text = "- targets: [192.0.2.1]\n  labels:\n    a0: &a0 x\n".to_owned();
        for level in 1..=4 {
            text +=
                &format!("    a{level}: &a{level} [{}]\n", vec![format!("*a{}", level - 1); 10].join(","));
        }
        let nested = (0..anchors).fold("*a4".to_owned(), |inner, level| format!("&b{level} [{inner}]"));
        fs::write(&path, format!("{text}    b: {nested}\n")).unwrap();
        fetch(DiscoverySource::File(path.clone()), &[])
    };
    assert_eq!(read(2).map(|entries| entries.len()), Ok(1));
    assert!(read(50).unwrap_err().contains("expands to more than"));
}

#[test]
fn own_resolvers_of_an_inventory_replace_the_default_resolvers() {
    let directory = ServerFixture::new();
    directory.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}pool A 127.0.1.1\n"));
    let resolver = directory.start_server();
    let fixture = alerting_fixture(&format!("[health]\nresolvers = [\"{}\"]\n", start_failing_resolver(5)));
    let nodes = MockNodes::reserve();
    let source = "dns = \"pool.live.example.com\"";
    write_inventory_clusters(&fixture, source, nodes.port);
    let server = fixture.start_warm_server();
    wait_until("the default resolver refuses the query", || {
        fetch_status(&server)["inventories"][0]["error"]
            .as_str()
            .is_some_and(|error| error.contains("REFUSED"))
    });

    let source = format!("{source}, resolvers = [\"{}\"]", resolver.addresses[0]);
    write_inventory_clusters(&fixture, &source, nodes.port);
    server.cli_stdout(&["reload"]);
    wait_for_members(&server, [1, 0, 0]);
}

#[test]
fn joins_leaves_and_problems_are_reported_and_reloads_are_followed() {
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    nodes.boot(&node_addresses(1..=3));
    let server = fixture.start_warm_server();
    assert_eq!(fetch_status(&server)["inventories"], json!([]));

    fixture.write_file("sin.json", &target_groups(&node_addresses(1..=3)));
    write_inventory_clusters(&fixture, "file = \"../sin.json\"", nodes.port);
    server.cli_stdout(&["reload", "--accept-losses"]);
    wait_for_nodes_up(&server, 3);

    // The address outside `networks` is reported, and the rest of the list applies.
    let outside: IpAddr = "127.0.2.1".parse().unwrap();
    fixture.write_file("sin.json", &target_groups(&[node_addresses(1..=2), vec![outside]].concat()));
    wait_for_members(&server, [2, 0, 1]);
    wait_for_inventory_alert(&server, true);
    assert!(fetch_status(&server)["inventories"][0]["error"].as_str().unwrap().contains("127.0.2.1"));
    assert!(server.cli_stdout(&["status", "--format", "text"]).contains("2 listed, 1 draining"));
    assert_eq!(server.metric("steerdns_inventory_nodes{cluster=\"sin\",state=\"draining\"}"), 1.0);
    assert_eq!(server.metric("steerdns_inventory_fetches_total{cluster=\"sin\",outcome=\"failed\"}"), 0.0);
    let counts = |event: &Value| json!([event["added"], event["draining"]]);
    let changes: Vec<Value> = fetch_events(&server, "inventory").iter().map(counts).collect();
    assert_eq!(changes, [json!([3, 0]), json!([0, 1])]);
    wait_until("the report has the change", || {
        server.cli_stdout(&["report", "--since", "1h", "--format", "json"]).contains("1 node draining")
    });

    fixture.write_file("other.yaml", "- targets: [127.0.1.1, 127.0.1.2, 127.0.1.3]\n");
    write_inventory_clusters(&fixture, "file = \"../other.yaml\"", nodes.port);
    server.cli_stdout(&["reload", "--accept-losses"]);
    wait_for_members(&server, [3, 0, 0]);
    wait_for_inventory_alert(&server, false);

    // Removing the inventory ends its alert and removes its stored nodes.
    fs::remove_file(fixture.path("other.yaml")).unwrap();
    wait_for_inventory_alert(&server, true);
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], ""));
    server.cli_stdout(&["reload", "--accept-losses"]);
    wait_for_inventory_alert(&server, false);
    wait_until("the stored nodes are removed", || {
        steerdns_io::state::read_memberships(&fixture.path("state")).unwrap().is_empty()
    });
}

#[test]
fn stored_nodes_serve_offline_commands_backups_and_restarts() {
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    nodes.boot(&node_addresses(7..=7));
    fixture.write_file("sin.json", &target_groups(&node_addresses(7..=7)));
    write_inventory_clusters(&fixture, "file = \"../sin.json\"", nodes.port);
    let config = fixture.config_path().display().to_string();
    let explain = ["explain", "play.live.example.com", "--client", SINGAPORE, "--offline"];
    let commands: [&[&str]; 4] = [&["check"], &explain, &["drill", "--kill", "sin"], &["diff", &config]];
    for args in commands {
        assert!(run_command(&fixture, args).contains("no stored inventory list for `sin`"), "{args:?}");
    }

    let server = fixture.start_warm_server();
    wait_for_nodes_up(&server, 1);
    // The node must survive a restart although the last valid list is empty.
    fixture.write_file("sin.json", "[]");
    wait_for_members(&server, [0, 1, 0]);
    fs::remove_file(fixture.path("sin.json")).unwrap();
    assert!(server.stop().success());
    for args in commands {
        assert!(run_command(&fixture, args).contains("stored inventory list for `sin` (1 node)"), "{args:?}");
    }
    assert!(run_command(&fixture, &explain).contains("127.0.1.7"));
    run_command(&fixture, &["drill", "--kill", "sin/127-0-1-7"]);

    let (stored, backup) = (fixture.path("state/inventories.json"), fixture.path("backup.tar"));
    run_command(&fixture, &["backup", backup.to_str().unwrap()]);
    fs::remove_file(&stored).unwrap();
    run_command(&fixture, &["restore", "--replace", backup.to_str().unwrap()]);
    let server = fixture.start_server();
    assert_eq!(fetch_status(&server)["inventories"][0]["retained"], 1);
    wait_for_nodes_up(&server, 1);
    assert_eq!(resolve_play(&server, SINGAPORE), ["127.0.1.7"]);
    wait_for_inventory_alert(&server, true);
    assert!(server.stop().success());

    fs::write(&stored, "{\"version\": 1, \"clus").unwrap();
    fixture.write_file("sin.json", &target_groups(&node_addresses(7..=7)));
    let server = fixture.start_server();
    wait_for_members(&server, [1, 0, 0]);
    assert!(fixture.path("state/inventories.json.unusable").exists());
}

#[test]
fn zone_transfer_omits_a_booting_node_while_its_service_is_down() {
    let (fixture, nodes) =
        (alerting_fixture("[transfer]\nallow = [\"127.0.0.0/8\"]\n"), MockNodes::reserve());
    let (listed, frankfurt) = (node_addresses(1..=2), FRANKFURT_NODE.parse::<IpAddr>().unwrap());
    nodes.boot(&listed[..1]);
    fixture.write_file("sin.json", &target_groups(&listed));
    write_inventory_clusters(&fixture, "file = \"../sin.json\"", nodes.port);
    let strict = "[service.strict]\nclusters = [\"sin\"]\ncheck = \"edge\"\nall_down = \"servfail\"\n";
    fixture
        .write_file("zones/live.example.com.toml", &format!("export = \"health\"\n{SERVICES_TOML}{strict}"));
    let server = fixture.start_warm_server();
    let exported = || {
        let mut stream = TcpStream::connect(server.addresses[0]).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let query = TestQuery::new("live.example.com.", "AXFR").to_bytes();
        TestResponse::parse(&query_over_stream(&mut stream, &query), None).addresses()
    };
    wait_for_nodes_up(&server, 1);
    // `play` now returns Frankfurt only while Singapore is down, which shows when the export has caught up.
    server.cli_stdout(&["drain", "fra", "--why", "a test"]);
    wait_until("only Singapore is exported", || {
        let addresses = exported();
        addresses.contains(&listed[0]) && !addresses.contains(&frankfurt)
    });
    drop(nodes);
    wait_until("the outage is exported", || exported().contains(&frankfurt));
    let addresses = exported();
    assert!(addresses.contains(&listed[0]) && !addresses.contains(&listed[1]), "{addresses:?}");
}

#[test]
fn generated_serial_of_a_zone_with_an_inventory_does_not_go_backward_after_a_restart() {
    let fixture = alerting_fixture("[transfer]\nallow = [\"127.0.0.0/8\"]\n");
    // A node that never responds delays the zone's first version.
    let silent_node = TcpListener::bind("127.0.1.1:0").unwrap();
    fixture.write_file("sin.json", &target_groups(&node_addresses(1..=1)));
    write_inventory_clusters(&fixture, "file = \"../sin.json\"", silent_node.local_addr().unwrap().port());
    fixture.write_file("zones/live.example.com.toml", &format!("export = \"health\"\n{SERVICES_TOML}"));
    let mut previous = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    for _ in 0..3 {
        let server = fixture.start_server();
        let response = server.query(&TestQuery::new("live.example.com.", "SOA"));
        let serial: u64 = response.answers()[0].split(' ').nth(5).unwrap().parse().unwrap();
        assert!(serial >= previous, "{serial} follows {previous}");
        previous = serial;
        assert!(server.stop().success());
    }
}

#[test]
fn booting_node_is_shown_as_starting_and_not_counted_as_down() {
    let (fixture, nodes) = (alerting_fixture(""), MockNodes::reserve());
    nodes.boot(&node_addresses(1..=1));
    fixture.write_file("sin.json", &target_groups(&node_addresses(1..=2)));
    write_inventory_clusters(&fixture, "file = \"../sin.json\"", nodes.port);
    let server = fixture.start_warm_server();
    wait_for_nodes_up(&server, 1);
    for command in ["status", "nodes"] {
        wait_until(&format!("`{command}` shows the booting node and its error"), || {
            let text = server.cli_stdout(&[command, "--format", "text"]);
            text.lines()
                .any(|line| ["sin/127-0-1-2", "starting", "refused"].iter().all(|word| line.contains(word)))
        });
    }
    wait_until("the dashboard shows the booting node", || {
        server.admin_get("/?cluster=sin").contains(": starting for ")
    });
    assert!(!server.admin_get("/?cluster=sin&state=down").contains(": starting for "));
    let metrics = server.admin_get("/metrics");
    let has_health =
        |node: &str| metrics.contains(&format!("steerdns_health_up{{cluster=\"sin\",node=\"{node}\""));
    assert!(has_health("127-0-1-1") && !has_health("127-0-1-2"), "{metrics}");
}
