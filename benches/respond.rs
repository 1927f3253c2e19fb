//! Benchmarks answering one query in place, from an in-memory snapshot. Run `cargo bench --bench respond`.
//!
//! Each iteration first copies the query into the buffer, as the kernel does for a datagram; `query copied`
//! measures only that copy. The second group queries the example configuration, including steered names. It
//! cycles through 100,000 client subnets, and uses the City database in `STEERDNS_CITY_DB` if that is set.

#[path = "support/mod.rs"]
mod bench_support;
#[path = "../tests/support/mod.rs"]
mod support;
#[path = "support/timing.rs"]
mod timing;

use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

use bench_support::{BenchFixture, QUERY_CASES, QueryRunner};
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};
use support::dns_client::{TestQuery, test_now};
use support::packet_server;
use support::sample_queries::{SAMPLE_QUERIES, sample_snapshot};
use timing::run_bench;

/// Benchmarks each kind of response from a zone without services.
fn bench_static_zone() {
    let snapshot = sample_snapshot();
    let mut worker = Worker::default();
    let now = Instant::now();
    let mut buf = vec![0; 4096];
    println!("\nrespond");
    for (label, name, qtype, edns) in SAMPLE_QUERIES {
        let request = TestQuery { edns: edns.then_some(1232), ..TestQuery::new(name, qtype) };
        let query = request.to_bytes();
        let peer = request.peer;
        run_bench(label, || {
            buf[..query.len()].copy_from_slice(black_box(&query));
            let len = query.len();
            let reply = respond(&snapshot, &mut worker, test_now(now), &mut buf, len, peer, Transport::Udp);
            assert!(matches!(black_box(reply), ReplyAction::Send(..)));
        });
    }
    let query = TestQuery::new("web.live.example.com.", "A").to_bytes();
    run_bench("query copied", || buf[..query.len()].copy_from_slice(black_box(&query)));
}

/// Benchmarks each kind of response from the example configuration.
fn bench_example_config() {
    let fixture = BenchFixture::new();
    println!("\nexample");
    for kind in QUERY_CASES {
        let mut runner = QueryRunner::new(&fixture, kind);
        run_bench(kind.label, || {
            runner.prepare_query();
            runner.answer_query()
        });
    }
}

/// Benchmarks hostile and other rare queries against a plain SOA query. None should cost many times as much.
fn bench_rare_queries() {
    let mut config_files = packet_server::default_config();
    let services = Path::new("zones/live.example.com.toml");
    let text = config_files.0[services].replacen("check", "https = true\nsrv = [\"_rtmp._tcp\"]\ncheck", 1);
    config_files.insert("zones/live.example.com.toml", &format!("expose = \"nodes\"\n{text}"));
    let many: String = (0..200).map(|i| format!("many MX {i} m{i}\nm{i} A 192.0.2.{i}\n")).collect();
    config_files.append("zones/live.example.com.zone", &many);
    let server = packet_server::PacketServer::from_config(&config_files).sim;
    let soa = || packet_server::encode_query("live.example.com.", "SOA");
    let with_additional = |count: u16, rtype: u8| {
        let record = [0, 0, rtype, 0, 255, 0, 0, 0, 0, 0, 0];
        let question = packet_server::encode_question("live.example.com.", "SOA", 1);
        [packet_server::encode_header(0, [1, 0, 0, count]), question, record.repeat(count.into())].concat()
    };
    let with_options = |options: &[(u16, &[u8])]| {
        packet_server::encode_edns_query(
            "live.example.com.",
            "SOA",
            &packet_server::encode_opt(1232, 0, 0, options),
        )
    };
    let long = format!("{}live.example.com.", "a.".repeat(40));
    let key = TsigKey::new(parse_name("test."), TsigAlgorithm::Sha256, packet_server::TSIG_SECRET);
    let mut signed = soa();
    let len = signed.len();
    signed.resize(len + 200, 0);
    let len = TsigSigner::for_query(key.into(), [0xab, 0xcd]).sign(&mut signed, len, packet_server::NOW_SECS);
    signed.truncate(len);
    let queries = [
        ("SOA", soa()),
        ("SOA and TKEY", with_additional(1, 249)),
        ("SOA and SIG(0)", with_additional(1, 24)),
        ("SOA and 15 records", with_additional(15, 16)),
        ("SOA and 20 options", with_options(&[(3, &[][..]); 20])),
        ("SOA and a client cookie", with_options(&[(10, &[7; 8])])),
        ("SOA, signed", signed),
        ("a name of 44 labels", packet_server::encode_query(&long, "A")),
        ("MX of 200 names", packet_server::encode_query("many.live.example.com.", "MX")),
        ("DNAME", packet_server::encode_query("x.old.live.example.com.", "A")),
        ("HTTPS", packet_server::encode_query("play.live.example.com.", "HTTPS")),
        ("SRV", packet_server::encode_query("_rtmp._tcp.play.live.example.com.", "SRV")),
    ];
    println!("\nrare");
    let mut buf = vec![0; 65_535];
    let mut worker = Worker::default();
    let peer = [192, 0, 2, 200].into();
    for (label, query) in queries {
        run_bench(label, || {
            buf[..query.len()].copy_from_slice(black_box(&query));
            let (now, len) = (test_now(server.now), query.len());
            respond(&server.snapshot, &mut worker, now, &mut buf, len, peer, Transport::Tcp)
        });
    }
}

fn parse_name(text: &str) -> Name {
    Name::parse(text, None).expect("a name")
}

fn main() {
    bench_static_zone();
    bench_example_config();
    bench_rare_queries();
}
