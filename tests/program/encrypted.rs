//! Tests the encrypted listeners: DNS over TLS, HTTPS and QUIC, and HTTPDNS.

use std::fs;
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::version::{TLS12, TLS13};
use serde_json::{Value, json};

use crate::abuse::resident_memory_kib;
use crate::support::dns_client::TestQuery;
use crate::support::encrypted::{
    EncryptedClient, HTTPS_TOML, http_exchange, query_over_stream, wrap_in_tls, write_certificate,
};
use crate::support::fixture::{
    GERMANY, SERVER_TOML, SERVICES_TOML, ServerFixture, fetch_status, resolve_play,
};
use crate::support::message::{ParsedMessage, parse_edns_options};
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::{
    ServerProcess, connect_udp, udp_exchange, wait_until, wait_until_equal,
};
use crate::support::signed_zone::UNREACHABLE_PARENT;
use crate::support::stall_detector::Deadline;

/// Starts a server with encrypted listeners; `extra_config` is appended to its `[https]` table. Returns the
/// fixture, the server, and clients for the listeners.
pub(crate) fn start_encrypted_server(extra_config: &str) -> (ServerFixture, ServerProcess, EncryptedClient) {
    let fixture = ServerFixture::new();
    write_certificate(&fixture);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{HTTPS_TOML}{extra_config}"));
    let expose = "expose = { names = \"clusters\", check = \"edge\" }\n";
    fixture.write_file("zones/live.example.com.toml", &format!("{expose}{SERVICES_TOML}"));
    let server = fixture.start_warm_server();
    let clients = EncryptedClient::new(&server);
    (fixture, server, clients)
}

/// Asserts that an HTTP response has status 200, and parses its body as JSON.
pub(crate) fn parse_json_response((head, body): (String, Vec<u8>)) -> Value {
    assert!(head.starts_with("http/1.1 200 "), "{head}");
    serde_json::from_slice(&body).unwrap()
}

/// Parses a DNS response and its EDNS options, without the transport-specific parts, such as length and
/// padding.
fn normalize_response(answer: &[u8]) -> (ParsedMessage, Vec<(u16, Vec<u8>)>) {
    let parsed = ParsedMessage { len: 0, additional_len: 0, ..ParsedMessage::parse(answer).unwrap() };
    (parsed, parse_edns_options(answer).into_iter().filter(|(code, _)| *code != 12).collect())
}

#[test]
fn all_transports_give_the_same_response() {
    for (seed, dnssec) in [(21, ""), (22, &*format!("[dnssec]\n{UNREACHABLE_PARENT}sign = true\n"))] {
        let (fixture, server, clients) = start_encrypted_server("");
        let file = fixture.path("zones/live.example.com.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap() + dnssec).unwrap();
        if !dnssec.is_empty() {
            server.cli_stdout(&["key", "generate"]);
        }
        server.cli_stdout(&["reload"]);
        let udp = connect_udp(server.addresses[0]);
        let mut tcp = TcpStream::connect(server.addresses[0]).unwrap();
        let mut tls = clients.connect(clients.dot, "dot");
        let mut rng = SeededRng::new(seed);
        for _ in 0..40 {
            let labels = ["play.", "www.", "sin.", "ns1.", "long.", "a.docs.", "a.sub.", "no.", ""];
            let name = format!("{}live.example.com.", rng.choose(&labels));
            let qtype = rng.choose(&["A", "AAAA", "TXT", "SOA", "HTTPS", "ANY", "DNSKEY"]);
            let subnet = format!("11.{}.{}.0/24", rng.next_below(32), rng.next_below(256));
            let dnssec_ok = rng.next_bool(if dnssec.is_empty() { 30 } else { 70 });
            let question = TestQuery { dnssec_ok, ..TestQuery::new(&name, qtype).with_subnet(&subnet) };
            let mut query = question.to_bytes();
            query[..2].fill(0); // DoQ requires ID 0
            let expected = || udp_exchange(&udp, &query).unwrap();
            let encoded = encode_base64url(&query);
            let post = format!(
                "POST /dns-query HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/dns-message\r\n\
                 Content-Length: {}\r\n\r\n",
                query.len()
            );
            let assert_matches_udp = |transport: &str, send: &mut dyn FnMut() -> Vec<u8>| {
                wait_until_equal(
                    || (name.clone(), qtype, &*subnet, transport, normalize_response(&expected())),
                    || {
                        let answer = send();
                        assert!(
                            transport == "tcp" || answer.len().is_multiple_of(468),
                            "{transport} pads to {}",
                            answer.len()
                        );
                        (name.clone(), qtype, &*subnet, transport, normalize_response(&answer))
                    },
                );
            };
            assert_matches_udp("tcp", &mut || query_over_stream(&mut tcp, &query));
            assert_matches_udp("tls", &mut || query_over_stream(&mut tls, &query));
            assert_matches_udp("quic", &mut || clients.query_over_quic(&query).unwrap());
            assert_matches_udp("get", &mut || clients.get(&format!("/dns-query?dns={encoded}")).1);
            assert_matches_udp("post", &mut || {
                clients.send_https_request(&[post.as_bytes(), &query].concat()).1
            });
            let do_param = if dnssec_ok { "&do=1" } else { "" };
            let path = format!("/resolve?name={name}&type={qtype}&edns_client_subnet={subnet}{do_param}");
            let (reply, expected) = (parse_json_response(clients.get(&path)), expected());
            let records = reply["Answer"].as_array().map_or(0, Vec::len);
            let answers = ParsedMessage::parse(&expected).unwrap().answer.len();
            // HTTPDNS follows a CNAME, as a resolver does.
            let records = if name.starts_with("www.") { records.min(answers) } else { records };
            assert_eq!(
                (reply["Status"].as_u64(), records),
                (Some((expected[3] & 15).into()), answers),
                "{name} {qtype} {reply}"
            );
        }
    }
}

/// RFC 9103 §7.1, §7.2: zone transfers over TLS require TLS 1.3 and the ALPN `dot`.
#[test]
fn transfer_over_noncompliant_tls_raises_an_alert_or_is_refused() {
    let (fixture, server, clients) = start_encrypted_server("[transfer]\nallow = [\"127.0.0.0/8\"]\n");
    let compliant = || clients.custom_tls_config(&[&TLS13], &["dot"]);
    let noncompliant =
        [clients.custom_tls_config(&[&TLS12], &["dot"]), clients.custom_tls_config(&[&TLS13], &[])];
    let send_query = |config: ClientConfig, qtype: &str| {
        let question = TestQuery { edns: Some(1232), ..TestQuery::new("live.example.com.", qtype) };
        let mut stream = wrap_in_tls(TcpStream::connect(clients.dot).unwrap(), config);
        let answer = query_over_stream(&mut stream, &question.to_bytes());
        ((answer[3] & 15, String::from_utf8_lossy(&answer).contains("RFC 9103")), stream)
    };
    let alert_summary = || {
        let problems = fetch_status(&server)["wrong"].as_array().cloned().unwrap_or_default();
        problems
            .iter()
            .find(|problem| problem["alert"] == "SecondaryOldTls")
            .map(|problem| problem["summary"].to_string())
    };
    assert_eq!((send_query(compliant(), "AXFR").0, alert_summary()), ((0, false), None));
    for config in &noncompliant {
        // A secondary that closes the connection before the transfer ends has not fetched the zone.
        let (answer, _open) = send_query(config.clone(), "AXFR");
        assert_eq!(answer, (0, false));
        wait_until("the alert is raised", || {
            alert_summary().is_some_and(|summary| summary.contains("127.0.0.1 transfers live.example.com. "))
        });
        let (answer, _open) = send_query(compliant(), "AXFR");
        assert_eq!(answer, (0, false));
        wait_until("the alert resolves", || alert_summary().is_none());
    }
    let file = fixture.path("steerdns.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "strict_tls = true\n").unwrap();
    server.cli_stdout(&["reload"]);
    assert_eq!(send_query(compliant(), "AXFR").0, (0, false));
    for config in noncompliant {
        assert_eq!(send_query(config.clone(), "AXFR").0, (5, true));
        assert_eq!(send_query(config, "SOA").0, (0, false), "ordinary queries are still answered");
    }
    for qtype in ["AXFR", "IXFR"] {
        let mut query = TestQuery::new("live.example.com.", qtype).to_bytes();
        query[..2].fill(0);
        assert_eq!(clients.query_over_quic(&query).unwrap()[3] & 15, 5, "{qtype} over QUIC");
    }
}

/// For example, a web server already uses port 443.
#[test]
fn port_in_use_does_not_affect_other_listeners() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let fixture = ServerFixture::new();
    write_certificate(&fixture);
    let https = HTTPS_TOML.replacen("[\"127.0.0.1:0\"]", &format!("[\"{address}\", \"127.0.0.1:0\"]"), 1);
    assert_ne!(https, HTTPS_TOML);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{https}"));
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    assert!(EncryptedClient::new(&server).get("/healthz").0.starts_with("http/1.1 200 "));
    let expected = format!("`{address}`: address already in use");
    wait_until("an alert reports the bind error", || server.admin_get("/status").contains(&expected));
}

#[test]
fn quic_connections_are_limited_per_client() {
    let (_fixture, server, clients) = start_encrypted_server("per_client = 4\n");
    let held: Vec<_> = (0..4).map(|_| clients.connect_quic()).collect();
    assert!(held.iter().all(Option::is_some));
    assert!(clients.connect_quic().is_none(), "a connection over the limit is rejected");
    assert!(server.metric("steerdns_quic_refused_total") >= 1.0);
    let soa = TestQuery::new("live.example.com.", "SOA").to_bytes();
    assert!(!clients.query_over_tls(&soa).is_empty(), "TLS clients are still served");
    for (runtime, endpoint, connection) in held.into_iter().flatten() {
        connection.close(0_u32.into(), b"");
        runtime.block_on(endpoint.wait_idle());
    }
    assert!(clients.connect_quic().is_some(), "closed connections no longer count toward the limit");
}

#[test]
fn both_httpdns_apis_answer_queries() {
    let (_fixture, _server, clients) = start_encrypted_server("");
    let reply = parse_json_response(
        clients.get(&format!("/resolve?name=play.live.example.com&edns_client_subnet={GERMANY}")),
    );
    let answer = json!([{ "name": "play.live.example.com.", "type": 1, "TTL": 5, "data": "203.0.113.11" }]);
    assert_eq!((&reply["Answer"], &reply["Status"]), (&answer, &json!(0)));
    let reply = parse_json_response(clients.get("/dns-query?name=long.live.example.com&type=txt"));
    assert_eq!(reply["Answer"][0]["data"], "word");
    let reply = parse_json_response(clients.get("/1000/d?host=www.live.example.com&ip=11.16.1.9"));
    assert_eq!(reply["ips"], json!(["203.0.113.11"]), "behind a CNAME");
    let reply = parse_json_response(clients.get("/1000/d?host=play.live.example.com&ip=11.16.1.9&query=4,6"));
    let expected = json!({ "host": "play.live.example.com", "ips": ["203.0.113.11"], "ipsv6": [], "ttl": 5, "origin_ttl": 5 });
    assert_eq!(reply, expected);
    let status = |path: &str| clients.get(path).0.lines().next().unwrap().to_owned();
    for (path, code) in [
        ("/resolve", 400),
        ("/resolve?name=a..b", 400),
        ("/resolve?name=play.live.example.com&type=NIX", 400),
        ("/resolve?name=play.live.example.com&edns_client_subnet=all", 400),
        ("/dns-query?dns=%25", 400),
        ("/dns-query?dns=AAAA", 400),
        ("/1000/d?ip=11.16.1.9", 403),
        ("/1000/d?host=play.live.example.com&query=5", 403),
        ("/1000/d?host=play.example.org", 403),
        ("/steering/live.example.com", 404),
        ("/steering/nix.live.example.com", 404),
        ("/steering/nix.live.example.com?base=dns", 200),
        ("/steering/play.live.example.com?edns_client_subnet=all", 400),
        ("/steering/play.live.example.com?base=dns&edns_client_subnet=all", 200),
        ("/nix", 404),
        ("/healthz", 200),
    ] {
        assert!(status(path).starts_with(&format!("http/1.1 {code} ")), "{path}: {}", status(path));
    }
}

#[test]
fn responses_are_privately_cacheable_and_allow_cors() {
    let (_fixture, _server, clients) = start_encrypted_server("");
    let (head, _) = clients.get("/resolve?name=play.live.example.com");
    assert!(head.contains("\r\ncache-control: private, max-age=5\r\n"), "{head}");
    assert!(head.contains("\r\naccess-control-allow-origin: *\r\n"), "{head}");
    let preflight = "OPTIONS /dns-query HTTP/1.1\r\nHost: localhost\r\nOrigin: https://player.example\r\nConnection: close\r\n\r\n";
    let (head, _) = clients.send_https_request(preflight.as_bytes());
    assert!(head.starts_with("http/1.1 204 "), "{head}");
    assert!(head.contains("access-control-allow-methods: get, head, post, options\r\n"), "{head}");
    let preflight =
        preflight.replace("Connection", "Access-Control-Request-Headers: authorization\r\nConnection");
    let (head, _) = clients.send_https_request(preflight.as_bytes());
    for line in ["origin: https://player.example", "credentials: true", "headers: authorization"] {
        assert!(head.contains(&format!("access-control-allow-{line}\r\n")), "{line}: {head}");
    }
}

#[test]
fn only_trusted_proxies_can_set_the_client_address() {
    let (fixture, server, clients) = start_encrypted_server("proxies = [\"127.0.0.1\"]\n");
    let resolve_forwarded = |clients: &EncryptedClient, client_ip: &str| {
        let request = format!(
            "GET /resolve?name=play.live.example.com HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nForwarded: for={client_ip}\r\n\r\n"
        );
        parse_json_response(clients.send_https_request(request.as_bytes()))["Answer"][0]["data"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let germany = "203.0.113.11";
    assert_eq!(resolve_forwarded(&clients, "11.16.1.9"), germany);
    assert!(resolve_forwarded(&clients, "11.0.1.9").starts_with("192.0.2."));

    // A PROXY protocol header, sent before the handshake: source 11.16.1.9, port 1000.
    let header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0b\x10\x01\x09\x7f\0\0\x01\x03\xe8\0\x35";
    let connect_proxied = |addr| {
        let mut stream = TcpStream::connect(addr).unwrap();
        stream.write_all(header).unwrap();
        stream
    };
    let query = TestQuery::new("play.live.example.com.", "A").to_bytes();
    let answer = query_over_stream(&mut clients.start_tls(connect_proxied(clients.dot), "dot"), &query);
    assert!(answer.ends_with(&[203, 0, 113, 11]), "{answer:?}");
    drop(server);

    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{HTTPS_TOML}"));
    let server = fixture.start_warm_server();
    let clients = EncryptedClient::new(&server);
    let routes_to_germany = |client_ip| resolve_forwarded(&clients, client_ip) == germany;
    assert_eq!(
        routes_to_germany("11.16.1.9"),
        routes_to_germany("11.0.1.9"),
        "an untrusted `Forwarded` header is ignored"
    );
    let mut stream = clients.start_tls(connect_proxied(clients.dot), "dot");
    let error =
        stream.conn.complete_io(&mut stream.sock).expect_err("an untrusted PROXY header fails the handshake");
    assert!(!matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{error}");
}

#[test]
fn new_certificate_is_loaded_without_a_restart_and_an_invalid_one_is_rejected() {
    let (fixture, server, clients) = start_encrypted_server("");
    let query = TestQuery::new("live.example.com.", "SOA").to_bytes();
    assert_eq!(clients.query_over_tls(&query)[3] & 15, 0);
    let log_offset = server.log_line_count();
    fixture.write_file(
        "key.pem",
        &std::fs::read_to_string(fixture.path("key.pem")).unwrap().replace("PRIVATE", "PUBLIC"),
    );
    server.wait_for_log(log_offset, "failed to reload the TLS certificate");
    assert_eq!(clients.query_over_tls(&query)[3] & 15, 0);
    write_certificate(&fixture);
    server.wait_for_log(log_offset, "loaded a new TLS certificate");
    assert_eq!(EncryptedClient::new(&server).query_over_tls(&query)[3] & 15, 0);
    drop(server);

    std::fs::write(fixture.path("key.pem"), rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let output = crate::support::server_process::run_steerdns(&["check"], &fixture.config_path());
    let text =
        String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success() && text.contains("does not match certificate"), "{text}");

    // Plain DNS is served even without a valid certificate.
    let server = fixture.start_server();
    assert_eq!(udp_exchange(&connect_udp(server.addresses[0]), &query).unwrap()[3] & 15, 0);
    server.wait_for_log(0, "failed to load the `[https]` certificate");
    write_certificate(&fixture);
    server.wait_for_log(0, "loaded a new TLS certificate");
    assert_eq!(EncryptedClient::new(&server).query_over_tls(&query)[3] & 15, 0);
}

/// DNS, TLS and HTTP respond promptly while 400 connections never start their handshake. Oversized or
/// unterminated requests get an error.
#[test]
fn stalled_handshakes_and_endless_requests_do_not_block_other_clients() {
    let (_fixture, server, clients) =
        start_encrypted_server("per_client = 100\nconnections = 200\nidle = \"2s\"\n");
    let held: Vec<TcpStream> = (0..400).filter_map(|_| TcpStream::connect(clients.https).ok()).collect();
    let deadline = Deadline::start(Duration::from_secs(5));
    let query = TestQuery::new("live.example.com.", "SOA").to_bytes();
    assert_eq!(udp_exchange(&connect_udp(server.addresses[0]), &query).unwrap()[3] & 15, 0);
    // This request is queued behind the held connections. Accepting those later could evict the DoT connection.
    assert!(clients.get("/healthz").0.starts_with("http/1.1 200 "));
    assert_eq!(clients.query_over_tls(&query)[3] & 15, 0);
    deadline.assert_met("serving other clients");
    assert!(server.metric_sum_with_label("steerdns_tls_closed_total", "evicted") > 0.0);
    drop(held);

    let headers = |len: usize| format!("GET / HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n", "x".repeat(len));
    let post = |length: &str, body: usize| {
        let head = "POST /dns-query HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/dns-message\r\n";
        format!("{head}{length}\r\n\r\n{}", "x".repeat(body))
    };
    // Short enough to arrive in full: the kernel discards the response if a connection is closed with unread
    // bytes.
    let chunk = format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{}", 5000, "x".repeat(5000));
    for (label, request, codes) in [
        ("long headers", headers(17_000), &["431"][..]),
        // This one does not arrive in full.
        ("endless headers", headers(10 << 20), &["431", ""]),
        ("a long body", post("Content-Length: 10000000", 1000), &["413"]),
        ("a chunked body that is too long", post(&chunk, 0), &["413"]),
        ("a short body", post("Content-Length: 1000", 10), &["408", "400"]),
    ] {
        let deadline = Deadline::start(Duration::from_secs(15));
        let mut stream = clients.connect(clients.https, "http/1.1");
        let (head, _) = http_exchange(&mut stream, request.as_bytes());
        assert!(codes.contains(&head.get(9..12).unwrap_or_default()), "{label}: {head}");
        deadline.assert_met(label);
    }
    // Queries over QUIC must have ID 0 and no keepalive option (RFC 9250 §4.2.1, §5.5.2).
    assert_eq!(clients.query_over_quic(&query), None);
    let query = [&[0, 0], &query[2..]].concat();
    assert_eq!(clients.query_over_quic(&query).unwrap()[3] & 15, 0);
    let mut with_keepalive = [&query[..], &[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 4, 0, 11, 0, 0]].concat();
    with_keepalive[11] = 1;
    assert_eq!(clients.query_over_quic(&with_keepalive), None);
}

/// A 15 KB query string can hold 7,500 pairs. If parsed, they would occupy a third of a megabyte for as long
/// as the body is incomplete.
#[test]
fn pending_request_uses_little_more_memory_than_its_size() {
    let (_fixture, server, clients) = start_encrypted_server("");
    let start_request = |pairs: usize| {
        let mut stream = clients.connect(clients.https, "http/1.1");
        let head = "HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/dns-message\r\nContent-Length: 100\r\n\r\n";
        stream.write_all(format!("POST /dns-query?{} {head}x", "=&".repeat(pairs)).as_bytes()).unwrap();
        stream
    };
    let _first = start_request(7500);
    let before = resident_memory_kib(&server);
    let held: Vec<_> = (0..100).map(|_| start_request(7500)).collect();
    // Once the same threads have answered other requests, they have also read the last pending one.
    (0..8).for_each(|_| assert!(clients.get("/healthz").0.starts_with("http/1.1 200 ")));
    let after = resident_memory_kib(&server);
    assert!(after < before + held.len() * 150, "{before} KiB, then {after} KiB");
}

/// CVE-2023-44487 (HTTP/2 rapid reset): requests that are canceled immediately cost the client nothing.
#[test]
fn http2_rapid_reset_closes_the_connection() {
    let (_fixture, server, clients) = start_encrypted_server("");
    let mut stream = clients.connect(clients.https, "h2");
    let frame = |kind: u8, flags: u8, id: u32, payload: &[u8]| {
        let len = (payload.len() as u32).to_be_bytes();
        [&len[1..], &[kind, flags], &id.to_be_bytes(), payload].concat()
    };
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    stream.write_all(&frame(4, 0, 0, &[])).unwrap();
    // The header block of `GET https://localhost/`.
    let head = [&[0x82, 0x87, 0x84, 0x41, 9], &b"localhost"[..]].concat();
    let request_and_reset = |id: u32| [frame(1, 5, id, &head), frame(3, 0, id, &[0, 0, 0, 8])].concat();
    let sent = (0..100_000)
        .take_while(|number| stream.write_all(&request_and_reset(number * 2 + 1)).is_ok())
        .count();
    assert!(sent < 100_000, "the server closes the connection");
    let query = TestQuery::new("live.example.com.", "SOA").to_bytes();
    assert_eq!(udp_exchange(&connect_udp(server.addresses[0]), &query).unwrap()[3] & 15, 0);
    assert!(clients.get("/healthz").0.starts_with("http/1.1 200 "));
}

#[test]
fn returning_client_resumes_its_tls_session() {
    let (_fixture, _server, clients) = start_encrypted_server("");
    let config = std::sync::Arc::new(clients.tls_config("dot"));
    let query = TestQuery::new("live.example.com.", "SOA").to_bytes();
    let handshake = || {
        let connection =
            rustls::ClientConnection::new(config.clone(), "localhost".try_into().unwrap()).unwrap();
        let mut stream = rustls::StreamOwned::new(connection, TcpStream::connect(clients.dot).unwrap());
        assert_eq!(query_over_stream(&mut stream, &query)[3] & 15, 0);
        stream.conn.handshake_kind().unwrap()
    };
    assert_eq!([handshake(), handshake()], [rustls::HandshakeKind::Full, rustls::HandshakeKind::Resumed]);
}

fn encode_base64url(bytes: &[u8]) -> String {
    use base64::Engine;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes)
}

#[test]
fn unusable_certificate_files_are_a_problem_until_they_are_repaired() {
    let (fixture, _server, _) = start_encrypted_server("");
    let wait_for_problem = |is_expected: bool| {
        let started = std::time::Instant::now();
        loop {
            let output = crate::support::server_process::run_steerdns(&["status"], &fixture.config_path());
            if String::from_utf8_lossy(&output.stdout).contains("files cannot be loaded") == is_expected {
                return started.elapsed();
            }
            assert!(started.elapsed() < Duration::from_secs(120), "{output:?}");
            std::thread::sleep(Duration::from_millis(500));
        }
    };

    fixture.write_file("key.pem", &rcgen::KeyPair::generate().unwrap().serialize_pem());
    assert!(wait_for_problem(true) > Duration::from_secs(5), "a renewal gets time to replace both files");
    write_certificate(&fixture);
    wait_for_problem(false);
}
