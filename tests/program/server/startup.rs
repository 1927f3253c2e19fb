//! Tests server startup and shutdown.

use crate::support::report_skipped;
use std::io::Read;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::encrypted::query_over_stream;
use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, fetch_verdicts, play_query, resolve_play,
    wait_for_verdict,
};
use crate::support::retry_interrupted;
use crate::support::server_process::{
    ServerProcess, TEST_TIMEOUT, connect_udp, run_steerdns, udp_exchange, wait_until, wait_until_equal,
};
use crate::support::stall_detector::Deadline;

/// How long steered queries wait for the first probe results, plus slack. Shorter than the check's timeout.
const MAX_WARMUP: Duration = Duration::from_secs(1 + 19);

#[test]
fn static_names_resolve_immediately_and_steered_ones_after_a_second_of_probing() {
    let fixture = ServerFixture::new();
    // This node accepts connections but sends nothing, so it has no probe result within the first second.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let check = "[check.slow]\nkind = \"http\"\nport = 1\n";
    let clusters =
        fixture.clusters_toml(&["sin-1", "sin-2"], check).replace("kind = \"tcp\"", "kind = \"http\"");
    let clusters = clusters.replace("timeout = \"1s\"", "timeout = \"30s\"");
    let node = |backend: usize| format!("\"{}\"", fixture.backends[backend].address);
    let clusters = (0..3).fold(clusters, |text, backend| {
        text.replace(&node(backend), &format!("\"{}\"", silent.local_addr().unwrap()))
    });
    fixture.write_file("zones/clusters.toml", &clusters);
    fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}detect_within = \"2m\"\n"));

    // Returns whether the static response arrived while the steered one was still pending.
    let static_came_first = || {
        let server = fixture.start_server();
        let deadline = Deadline::start(MAX_WARMUP);
        let steered = connect_udp(server.addresses[0]);
        steered.send(&play_query(SINGAPORE).to_bytes()).unwrap();
        let static_response = server.query(&TestQuery::new("ns1.live.example.com.", "A"));
        assert_eq!(static_response.answers(), ["ns1.live.example.com. 3600 A 192.0.2.53"]);
        let mut buf = [0; 4096];
        steered.set_nonblocking(true).unwrap();
        let early = steered.recv(&mut buf);
        steered.set_nonblocking(false).unwrap();
        let static_came_first = early.is_err();
        let len = early.or_else(|_| retry_interrupted(|| steered.recv(&mut buf))).unwrap();
        assert_eq!(
            TestResponse::parse(&buf[..len], None).addresses().len(),
            2,
            "nodes with unknown health are served if no node is up"
        );
        deadline.assert_met("answering a steered query");
        static_came_first
    };
    // Retry, because the machine may stall for that second.
    assert!((0..5).any(|_| static_came_first()));
}

#[test]
fn a_restart_preserves_verdicts_and_their_age() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    let sin_1_verdict = |server: &ServerProcess| {
        fetch_verdicts(server).into_iter().find(|(node, ..)| node == "sin-1").unwrap()
    };
    wait_until("the node has been down for a second", || sin_1_verdict(&server).2 >= 1);
    assert_eq!(server.stop().code(), Some(0));

    fixture.backends[0].open();
    let server = fixture.start_server();
    let (_, verdict, age_secs) = sin_1_verdict(&server);
    assert!(verdict == "down" && age_secs >= 1 || verdict == "up", "{verdict} for {age_secs} s");
    wait_until("the recovery is logged", || {
        server.log_messages().iter().any(|message| message.ends_with(": down -> up"))
    });
    assert!(
        !server.log_messages().iter().any(|message| message.contains(": unknown -> ")),
        "no node started as unknown"
    );
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn a_restart_after_a_crash_uses_the_persisted_state() {
    let mut fixture = ServerFixture::new();
    let mut server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    wait_until("the failure is saved", || {
        std::fs::read_to_string(fixture.path("state/verdicts.json"))
            .is_ok_and(|text| text.contains("\"down\""))
    });
    server.send_signal("KILL");
    assert_eq!(server.wait_for_exit().code(), None);
    assert!(fixture.path("state/control.sock").exists(), "the stale socket remains");

    let server = fixture.start_server();
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.12"]);
    assert!(
        !server.log_messages().iter().any(|message| message.contains(": unknown -> ")),
        "no node started as unknown"
    );
    assert_eq!(server.run_cli(&["reload"]).status.code(), Some(0));
}

#[test]
fn an_unreadable_state_file_is_reported_and_ignored() {
    let fixture = ServerFixture::new();
    std::fs::create_dir(fixture.path("state")).unwrap();
    fixture.write_file("state/verdicts.json", "{ half of");
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    let message = server.wait_for_log(0, "cannot load ");
    assert!(message.contains("verdicts.json: not a valid steerdns state file"), "{message}");
}

#[test]
fn shutdown_is_clean_with_open_connections() {
    for signal in ["TERM", "INT"] {
        let fixture = ServerFixture::new();
        let mut server = fixture.start_warm_server();
        let idle = TcpStream::connect(server.addresses[0]).unwrap();
        let admin = TcpStream::connect(server.admin.unwrap()).unwrap();
        assert!(fixture.path("state/control.sock").exists());
        server.send_signal(signal);
        assert_eq!(server.wait_for_exit().code(), Some(0), "{:#?}", server.log_messages());
        assert!(!fixture.path("state/control.sock").exists());
        assert!(fixture.path("state/verdicts.json").exists());
        drop((idle, admin));
        let server = fixture.start_server();
        assert_eq!(server.stop().code(), Some(0), "the server can start again");
    }
}

#[test]
fn a_port_in_use_prints_one_line_and_exits_with_1() {
    let fixture = ServerFixture::new();
    let occupied = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = occupied.local_addr().unwrap();
    fixture.write_file(
        "steerdns.toml",
        &SERVER_TOML.replace("127.0.0.1:0\"]\nnsid", &format!("{address}\"]\nnsid")),
    );
    let output = run_steerdns(&["serve"], &fixture.config_path());
    assert_eq!(output.status.code(), Some(1));
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(
        message,
        format!("steerdns: cannot bind `{address}`: address already in use by another process\n")
    );
}

#[test]
fn a_state_directory_in_use_prints_one_line_and_exits_with_1() {
    let fixture = ServerFixture::new();
    let _first = fixture.start_server();
    let output = run_steerdns(&["serve"], &fixture.config_path());
    assert_eq!(output.status.code(), Some(1));
    let message = String::from_utf8(output.stderr).unwrap();
    let state = fixture.path("state");
    assert_eq!(
        message,
        format!("steerdns: another server is already running with `state = \"{}\"`\n", state.display())
    );
}

#[test]
fn an_invalid_configuration_reports_all_errors_and_prevents_startup() {
    let fixture = ServerFixture::new();
    fixture.write_file(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"nowhere\"\ncheck = \"egde\"\nttl = \"5s\"\n",
    );
    let output = run_steerdns(&["serve"], &fixture.config_path());
    assert_eq!(output.status.code(), Some(1));
    let message = String::from_utf8(output.stderr).unwrap();
    for expected in ["`nowhere`", "`egde`", "live.example.com.toml:2:", "live.example.com.toml:3:"] {
        assert!(message.contains(expected), "{expected} is not in {message}");
    }
}

/// The values of `udp.engine` that select a specific implementation.
const ENGINES: [&str; 2] = ["mmsg", "hickory"];

/// Returns a fixture with this `udp.engine`, and `extra` appended to steerdns.toml.
fn fixture_with_engine(engine: &str, extra: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[udp]\nengine = \"{engine}\"\n{extra}"));
    fixture
}

#[test]
fn all_engines_give_the_same_responses() {
    let fixtures = ENGINES.map(|engine| fixture_with_engine(engine, ""));
    let servers = fixtures.each_ref().map(ServerFixture::start_warm_server);
    let names = [
        "live",
        "ns1.live",
        "www.live",
        "play.live",
        "PLAY.Live",
        "x.docs.live",
        "docs.live",
        "none.live",
        "a.none.live",
        "sub.live",
        "x.sub.live",
        "long.live",
        "other",
    ];
    for name in names {
        for qtype in ["A", "AAAA", "TXT", "NS", "SOA", "CNAME", "ANY", "TYPE65280"] {
            let plain = TestQuery::new(&format!("{name}.example.com."), qtype);
            let with_edns = |edns| TestQuery { edns, ..plain.clone() };
            for query in [
                plain.clone(),
                TestQuery { recursion_desired: true, ..with_edns(Some(1232)) },
                TestQuery { nsid: true, dnssec_ok: true, ..with_edns(Some(4096)) },
                plain.clone().with_subnet(SINGAPORE),
                plain.clone().with_subnet("0.0.0.0/0"),
                plain.clone().with_subnet("2001:db8:1::/48"),
            ] {
                let query_server = |server: &ServerProcess| normalize_response(&server.query(&query));
                for other in &servers[1..] {
                    wait_until_equal(|| query_server(&servers[0]), || query_server(other));
                }
            }
        }
    }
}

/// RFC 5936 §2.2, RFC 1995 §4: the whole zone, with its SOA first and last.
#[test]
fn secondaries_get_the_zone_from_all_engines() {
    let axfr = TestQuery::new("live.example.com.", "AXFR").to_bytes();
    // The secondary has serial 0, for which the server has no deltas.
    let mut ixfr = TestQuery::new("live.example.com.", "IXFR").to_bytes();
    ixfr[9] = 1;
    ixfr.extend([0xc0, 12, 0, 6, 0, 1, 0, 0, 0, 0, 0, 22]);
    ixfr.extend([0; 22]);
    for engine in ENGINES {
        let fixture = fixture_with_engine(engine, "[transfer]\nallow = [\"127.0.0.0/8\"]\n");
        let server = fixture.start_warm_server();
        let mut stream = TcpStream::connect(server.addresses[0]).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        for query in [&axfr, &ixfr] {
            let response = TestResponse::parse(&query_over_stream(&mut stream, query), None);
            let records = response.answers();
            assert_eq!(response.status(), "NOERROR aa", "{engine}");
            assert!(records.len() > 2 && records[0].contains(" SOA "), "{engine}: {records:#?}");
            assert_eq!(records.first(), records.last(), "{engine}");
            assert!(
                records.contains(&"ns1.live.example.com. 3600 A 192.0.2.53".into()),
                "{engine}: {records:#?}"
            );
        }
    }
}

/// BIND may do this over TLS. An uncounted transfer would make the secondary appear out of date.
#[test]
fn a_transfer_is_counted_even_if_the_secondary_resets_after_the_last_message() {
    const TRANSFERS: usize = 300;
    let fixture = fixture_with_engine(ENGINES[0], "[transfer]\nallow = [\"127.0.0.0/8\"]\n");
    let (server, axfr) =
        (fixture.start_warm_server(), TestQuery::new("live.example.com.", "AXFR").to_bytes());
    for _ in 0..TRANSFERS {
        let mut stream = TcpStream::connect(server.addresses[0]).unwrap();
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        query_over_stream(&mut stream, &axfr);
    }
    let count_transfers =
        || server.log_messages().iter().filter(|message| message.ends_with(" via AXFR")).count();
    wait_until_equal(count_transfers, || TRANSFERS);
}

#[test]
fn connections_over_the_limit_evict_the_longest_idle_one_with_all_engines() {
    let query = TestQuery::new("ns1.live.example.com.", "A").to_bytes();
    for engine in ENGINES {
        let fixture = fixture_with_engine(engine, "[tcp]\nper_client = 2\n");
        let server = fixture.start_server();
        let [mut longest_idle, mut other, _newest] = [(); 3].map(|()| {
            let mut stream = TcpStream::connect(server.addresses[0]).unwrap();
            stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
            query_over_stream(&mut stream, &query);
            stream
        });
        assert_eq!(
            retry_interrupted(|| longest_idle.read(&mut [0])).ok(),
            Some(0),
            "{engine}: the connection is closed"
        );
        query_over_stream(&mut other, &query);
        assert_eq!(server.metric("steerdns_tcp_closed_total{cause=\"evicted\"}"), 1.0, "{engine}");
    }
}

/// The contents of a response, independent of record order, case and name compression.
#[derive(Debug, PartialEq)]
struct NormalizedResponse {
    status: String,
    recursion_desired: bool,
    sections: [Vec<String>; 3],
    subnet: Option<Vec<u8>>,
    /// EDNS payload size, version and DO bit.
    edns: Option<(u16, u8, bool)>,
}

fn normalize_response(response: &TestResponse) -> NormalizedResponse {
    let sorted = |mut lines: Vec<String>| {
        lines.iter_mut().for_each(|line| line.make_ascii_lowercase());
        lines.sort_unstable();
        lines
    };
    let edns = response.message.edns.as_ref();
    NormalizedResponse {
        status: response.status(),
        recursion_desired: response.message.metadata.recursion_desired,
        sections: [response.answers(), response.authorities(), response.additionals()].map(sorted),
        subnet: response.subnet_option(),
        edns: edns.map(|edns| (edns.max_payload(), edns.version(), edns.flags().dnssec_ok)),
    }
}

#[test]
fn tcp_and_udp_give_the_same_response() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let query = play_query(SINGAPORE).to_bytes();
    let mut stream = TcpStream::connect(server.addresses[0]).unwrap();
    let over_tcp = || normalize_response(&TestResponse::parse(&query_over_stream(&mut stream, &query), None));
    let over_udp = || udp_exchange(&connect_udp(server.addresses[0]), &query).unwrap();
    wait_until_equal(over_tcp, || normalize_response(&TestResponse::parse(&over_udp(), None)));
}

/// Returns a port below 1024 that can be bound for both UDP and TCP, if any.
fn find_privileged_port() -> Option<u16> {
    let loopback = |port: u16| std::net::SocketAddr::from(([127, 0, 0, 1], port));
    (700..1024)
        .find(|&port| UdpSocket::bind(loopback(port)).is_ok() && TcpListener::bind(loopback(port)).is_ok())
}

/// The server binds its ports as root, then answers as another user.
#[test]
fn binds_a_privileged_port_and_drops_privileges() {
    let Some(port) = find_privileged_port() else {
        report_skipped("binding a port below 1024 requires root");
        return;
    };
    let fixture = ServerFixture::new();
    let root = fixture.path("");
    let permissions = std::os::unix::fs::PermissionsExt::from_mode;
    std::fs::set_permissions(&root, permissions(0o755)).unwrap();
    fixture.write_file(
        "steerdns.toml",
        &SERVER_TOML.replace("127.0.0.1:0\"]", &format!("127.0.0.1:{port}\"]\nuser = \"nobody\"")),
    );
    let server = fixture.start_warm_server();
    assert_eq!(server.addresses[0].port(), port);
    assert_eq!(resolve_play(&server, SINGAPORE).len(), 2);
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    for line in ["Uid:", "Gid:"] {
        let ids = status.lines().find_map(|other| other.strip_prefix(line)).unwrap();
        assert!(ids.split_whitespace().all(|id| id != "0"), "{line} {ids}");
    }
    // That user owns the state files, and the configuration is read with that user's permissions.
    assert!(server.run_cli(&["reload"]).status.success());
    let log_start = server.log_line_count();
    std::fs::set_permissions(fixture.path("zones/clusters.toml"), permissions(0o600)).unwrap();
    assert!(!server.run_cli(&["reload"]).status.success(), "an unreadable file fails the reload");
    assert_eq!(resolve_play(&server, SINGAPORE).len(), 2);
    server.wait_for_log(log_start, "reload failed");
    server.stop();
    let server = fixture.start_server();
    server.wait_for_log(0, "user `nobody` cannot read 1 of the configuration files");
}
