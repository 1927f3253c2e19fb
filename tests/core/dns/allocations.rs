//! Uses a counting allocator to verify that answering a query does not allocate, and that loading a zone
//! allocates little.
#![allow(unsafe_code, reason = "a counting allocator must implement the unsafe `GlobalAlloc` trait")]

#[path = "../../../benches/support/mod.rs"]
mod bench_support;

use crate::support::packet_server;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use crate::support::dns_client::{TestQuery, test_now};
use crate::support::sample_queries::{SAMPLE_QUERIES, sample_snapshot};
use bench_support::{BenchFixture, QUERY_CASES, QueryRunner};
use steerdns_config::read::FileSystem;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_io::load::ConfigLoader;

thread_local! {
    /// The allocation count of this thread. It is per thread so that other tests do not affect it.
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    /// The bytes that this thread has allocated and not freed, and their maximum.
    static HEAP_BYTES: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

/// Returns the bytes that this thread has allocated and not freed.
pub(crate) fn live_heap_bytes() -> isize {
    HEAP_BYTES.get().0
}

fn record_resize(old_size: usize, new_size: usize) {
    let (live, peak) = HEAP_BYTES.get();
    let live = live + new_size as isize - old_size as isize;
    HEAP_BYTES.set((live, peak.max(live)));
}

/// Wraps the system allocator and counts allocations.
struct CountingAllocator;

// SAFETY: every call is forwarded to the system allocator, and counting neither allocates nor unwinds.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        record_resize(0, layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`, which is also that of `System`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        record_resize(layout.size(), size);
        // SAFETY: as above; `pointer` came from `System`.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        record_resize(layout.size(), 0);
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Answers each query and returns the number of allocations that it caused.
fn count_allocations(queries: &[Vec<u8>]) -> Vec<u64> {
    let snapshot = sample_snapshot();
    let mut worker = Worker::default();
    let now = Instant::now();
    let peer = TestQuery::new(".", "A").peer;
    let mut buf = vec![0; 4096];
    let count = |query: &Vec<u8>| {
        buf[..query.len()].copy_from_slice(query);
        let before = ALLOCATIONS.get();
        let reply =
            respond(&snapshot, &mut worker, test_now(now), &mut buf, query.len(), peer, Transport::Udp);
        let after = ALLOCATIONS.get();
        assert!(matches!(reply, ReplyAction::Send(..) | ReplyAction::Drop));
        after - before
    };
    queries.iter().map(count).collect()
}

#[test]
fn answers_from_templates_allocate_nothing() {
    for (description, name, qtype, edns) in SAMPLE_QUERIES {
        let question = TestQuery { edns: edns.then_some(1232), ..TestQuery::new(name, qtype) };
        assert_eq!(count_allocations(&[question.to_bytes()]), [0], "{description}");
        assert_eq!(
            count_allocations(&[question.with_subnet("203.0.113.0/24").to_bytes()]),
            [0],
            "{description}, with a client subnet"
        );
    }
}

#[test]
fn benchmark_answers_including_steered_ones_allocate_nothing() {
    let fixture = BenchFixture::new();
    for kind in QUERY_CASES {
        let mut client = QueryRunner::new(&fixture, kind);
        let before = ALLOCATIONS.get();
        let mut answers = 0;
        for _ in 0..1000 {
            client.prepare_query();
            answers += u32::from(matches!(client.answer_query(), ReplyAction::Send(..)));
            assert!(
                kind.address_count
                    .is_none_or(|count| client.answer_count() == u16::from(count) + u16::from(kind.signed)),
                "{}",
                kind.label
            );
        }
        assert_eq!((ALLOCATIONS.get() - before, answers), (0, 1000), "{}", kind.label);
    }
}

/// Covers uncommon queries and options: HTTPS, SRV, DNAME, cookies and others, and an exceeded rate limit.
#[test]
fn answers_to_uncommon_queries_allocate_nothing() {
    let mut files = packet_server::default_config();
    files.append("steerdns.toml", "[rrl]\nrate = 1000\nslip = 2\nallow = []\n");
    let path = Path::new("zones/live.example.com.toml");
    let text =
        files.0[path].replacen("ttl = \"20s\"\n", "ttl = \"20s\"\nhttps = true\nsrv = [\"_rtmp._tcp\"]\n", 1);
    files.insert("zones/live.example.com.toml", &format!("expose = \"nodes\"\n{text}"));
    let fixture = packet_server::PacketServer::from_config(&files).sim;
    let options: Vec<(u16, &[u8])> = vec![(3, &[]), (8, &[0, 1, 24, 0, 11, 0, 7]), (10, &[7; 8]), (19, &[])];
    let packets = [
        packet_server::encode_query("play.live.example.com.", "HTTPS"),
        packet_server::encode_query("_rtmp._tcp.play.live.example.com.", "SRV"),
        packet_server::encode_query("x.old.live.example.com.", "A"),
        packet_server::encode_query("play.live.example.com.", "ANY"),
        packet_server::encode_query("sin-1.sin.live.example.com.", "A"),
        packet_server::encode_edns_query(
            "play.live.example.com.",
            "A",
            &packet_server::encode_opt(1232, 0, 0x8000, &options),
        ),
        packet_server::encode_edns_query(
            "play.live.example.com.",
            "A",
            &packet_server::encode_opt(1232, 7, 0, &options),
        ),
        packet_server::encode_edns_query(
            "example.org.",
            "A",
            &packet_server::encode_opt(1232, 0, 0, &options),
        ),
        packet_server::encode_edns_query(
            "live.example.com.",
            "TYPE250",
            &packet_server::encode_opt(1232, 0, 0, &[]),
        ),
    ];
    let mut worker = Worker::new(7);
    let mut buf = vec![0; 4096];
    let peer = TestQuery::new(".", "A").peer;
    for (packet, index) in packets.iter().zip(0..) {
        let before = ALLOCATIONS.get();
        // Send enough queries to exceed the rate limit.
        for _ in 0..1500 {
            buf[..packet.len()].copy_from_slice(packet);
            let reply = respond(
                &fixture.snapshot,
                &mut worker,
                test_now(fixture.now),
                &mut buf,
                packet.len(),
                peer,
                Transport::Udp,
            );
            assert!(matches!(reply, ReplyAction::Send(..) | ReplyAction::RateLimited), "{index}: {reply:?}");
        }
        assert_eq!(ALLOCATIONS.get() - before, 0, "{index}");
    }
}

#[test]
fn rejecting_malformed_queries_allocates_nothing() {
    let valid = TestQuery::new("web.live.example.com.", "A").with_subnet("203.0.113.0/24").to_bytes();
    let truncated: Vec<_> = (0..valid.len()).map(|len| valid[..len].to_vec()).collect();
    assert!(count_allocations(&truncated).iter().all(|count| *count == 0));
    let corrupted: Vec<_> = (0..valid.len())
        .map(|index| {
            let mut corrupted = valid.clone();
            corrupted[index] ^= 0xff;
            corrupted
        })
        .collect();
    assert!(count_allocations(&corrupted).iter().all(|count| *count == 0));
}

/// Verifies that the allocator counts at all; otherwise the other tests could never fail.
#[test]
fn an_allocation_is_counted() {
    let before = ALLOCATIONS.get();
    let vector = std::hint::black_box(vec![1]);
    assert_eq!(ALLOCATIONS.get() - before, vector.len() as u64);
}

/// Loads a zone with `count` names, each with one address. Returns the allocations and the peak heap
/// bytes per name up to the point where the early server can answer.
fn measure_zone_load(count: usize) -> (f64, f64) {
    let mut zone = "$TTL 1h\n@ SOA ns1 ops 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n".to_string();
    zone.extend((0..count).map(|number| format!("h{number:06} IN A 203.0.113.1\n")));
    let read_file = |path: &Path| {
        Ok(match path.file_name().unwrap().to_str().unwrap() {
            "steerdns.toml" => "listen = ['127.0.0.1:5300']\n".into(),
            "live.example.com.zone" => zone.clone().into(),
            _ => return Err(std::io::ErrorKind::NotFound.into()),
        })
    };
    let list_dir = |_: &Path| Ok(vec!["live.example.com.zone".to_string()]);
    let file_system = FileSystem { read_file: &read_file, list_dir: &list_dir };
    let early = Cell::new(None);
    let record =
        |_: &ServerConfig, plan: Plan| early.set(Some((ALLOCATIONS.get(), HEAP_BYTES.get().1, plan.zones)));
    let loader = ConfigLoader::from_file_system(file_system, Path::new("steerdns.toml"));
    ALLOCATIONS.set(0);
    HEAP_BYTES.set((0, 0));
    let loaded = ConfigLoader { on_early_plan: Some(&record), ..loader }.load().unwrap();
    let (allocations, peak_bytes, early_zones) = early.take().unwrap();
    assert!(Arc::ptr_eq(&early_zones, &loaded.plan.zones), "the zones were compiled twice");
    assert_eq!(loaded.plan.zones.name_count(), count + 2);
    (allocations as f64 / count as f64, peak_bytes as f64 / count as f64)
}

#[test]
fn loading_a_large_zone_takes_little_more_than_the_compiled_zone() {
    let (allocations, peak_bytes) = measure_zone_load(30_000);
    assert!(
        allocations <= 5.5 && peak_bytes <= 240.0,
        "{allocations} allocations, {peak_bytes} bytes per name"
    );
}

#[test]
fn configuration_with_errors_is_not_served_early() {
    let read_file = |path: &Path| {
        Ok(match path.file_name().unwrap().to_str().unwrap() {
            "steerdns.toml" => "listen = ['127.0.0.1:5300']\n".into(),
            "live.example.com.zone" => {
                "$TTL 1h\n@ SOA ns1 ops 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\nwww A 1.2.3\n".into()
            }
            _ => return Err(std::io::ErrorKind::NotFound.into()),
        })
    };
    let list_dir = |_: &Path| Ok(vec!["live.example.com.zone".to_string()]);
    let file_system = FileSystem { read_file: &read_file, list_dir: &list_dir };
    let reject = |_: &ServerConfig, _: Plan| panic!("the early server would deny that `www` exists");
    let loader = ConfigLoader::from_file_system(file_system, Path::new("steerdns.toml"));
    assert!(ConfigLoader { on_early_plan: Some(&reject), ..loader }.load().is_err());
}
