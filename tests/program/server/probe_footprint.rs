//! Tests the memory and the disk writes that probes cause.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use steerdns_core::health::target::TargetKey;
use steerdns_core::health::target_status::StoredVerdict;
use steerdns_io::state::{VERDICTS_FILE, VerdictsSaver, read_verdicts};

use crate::support::fixture::{SERVICES_TOML, SINGAPORE, ServerFixture, resolve_play};
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, wait_until, wait_until_with_details};

/// Adds a service whose 100 nodes are all probed at `probe_addr`, with the given check settings.
fn add_many_nodes(fixture: &ServerFixture, check: &str, probe_addr: SocketAddr) {
    let mut extra = format!("[check.many]\nport = 1\n{check}\n[cluster.iad]\nplace = [38.95, -77.45]\n");
    extra.extend((1..=100).map(|number| {
        format!("node.iad-{number} = {{ addresses = ['198.51.100.{number}'], probe = ['{probe_addr}'] }}\n")
    }));
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], &extra);
    let clusters =
        clusters.replace("[policy.everywhere]\n", "[policy.everywhere]\nclusters = ['sin', 'fra']\n");
    fixture.write_file("zones/clusters.toml", &clusters);
    let service = "[service.many]\nclusters = ['iad']\ncheck = 'many'\nttl = '60s'\n";
    fixture.write_file("zones/live.example.com.toml", &[SERVICES_TOML, service].concat());
}

fn anonymous_kib(server: &ServerProcess) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
#[cfg(target_env = "gnu")]
fn waiting_probes_are_small_and_their_memory_is_returned() {
    const WAITING_PROBES: usize = 400;
    const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    rlimit::increase_nofile_limit(8192).unwrap();
    let (fixture, listener) = (ServerFixture::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let check = "kind = 'http'\ninterval = '1s'\ntimeout = '8s'\nfall = 5";
    add_many_nodes(&fixture, check, listener.local_addr().unwrap());
    // The connections that wait for a response, while the nodes are frozen.
    let frozen = Arc::new(Mutex::new(None::<Vec<TcpStream>>));
    let waiting = Arc::clone(&frozen);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 1024]);
            match &mut *waiting.lock().unwrap() {
                Some(waiting) => waiting.push(stream),
                None => _ = stream.write_all(RESPONSE),
            }
        }
    });
    let server = fixture.start_warm_server();
    let before = anonymous_kib(&server);

    *frozen.lock().unwrap() = Some(Vec::new());
    let waiting_count = || frozen.lock().unwrap().as_ref().unwrap().len();
    wait_until("several probes wait for each node", || waiting_count() >= WAITING_PROBES);
    let per_probe = anonymous_kib(&server).saturating_sub(before) / waiting_count();
    assert!(per_probe <= 28, "{per_probe} KiB per waiting probe");

    let waiting = frozen.lock().unwrap().take().unwrap();
    waiting.into_iter().for_each(|mut stream| _ = stream.write_all(RESPONSE));
    let retained = || anonymous_kib(&server).saturating_sub(before);
    wait_until_with_details(
        "the memory is returned",
        || retained() <= 4096,
        || format!("{} KiB", retained()),
    );
}

#[test]
fn failures_are_detected_after_a_reload_moves_the_prober_to_two_threads() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    add_many_nodes(&fixture, "kind = 'tls'\ninterval = '180ms'\ntimeout = '1s'", free_port());
    server.cli_stdout(&["reload"]);
    fixture.backends[0].close();
    wait_until("sin-1 is removed", || resolve_play(&server, SINGAPORE) == ["192.0.2.12"]);
}

fn healthy_verdict(number: usize, last_result_secs: u64) -> StoredVerdict {
    let probe_addr: SocketAddr = "192.0.2.1:80".parse().unwrap();
    let node = format!("sin-{number}").into();
    StoredVerdict {
        key: TargetKey { cluster: "sin".into(), node, address: probe_addr.ip(), check: "edge".into() },
        probe_addr,
        kind: "http".into(),
        is_up: true,
        verdict_age: Duration::from_secs(last_result_secs + 60),
        last_result_age: Duration::from_secs(last_result_secs),
        cause: None,
        recovered: false,
        flaps: 0,
        hold_down_remaining: None,
        is_passing: true,
        last_latency: Some(Duration::from_millis(last_result_secs)),
        partial_failure_age: None,
        has_been_up: true,
        is_followed: false,
        has_failed_alone: false,
    }
}

fn at_minute(minute: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_800_000_000 + 60 * minute)
}

fn stored_ages_secs(directory: &Path, minute: u64) -> Vec<u64> {
    let stored = read_verdicts(directory, at_minute(minute)).unwrap();
    stored.iter().map(|verdict| verdict.last_result_age.as_secs()).collect()
}

#[test]
fn idle_nodes_cause_few_disk_writes_and_stay_fresh() {
    let (directory, mut saver, mut bytes) = (tempfile::tempdir().unwrap(), VerdictsSaver::default(), 0);
    for minute in 0..120 {
        let verdicts = (0..500).map(|number| healthy_verdict(number, (number as u64 + minute) % 30));
        let write = saver.refresh(verdicts.collect(), at_minute(minute));
        write.write(directory.path()).unwrap();
        bytes += fs::metadata(directory.path().join(write.file_name())).unwrap().len().next_multiple_of(4096);
    }
    assert!(12 * bytes < 15_000_000, "{} bytes a day", 12 * bytes);
    assert_eq!(stored_ages_secs(directory.path(), 119), [29; 500]);
}

#[test]
fn confirmation_applies_only_to_the_verdicts_that_probes_confirmed() {
    let (directory, mut saver) = (tempfile::tempdir().unwrap(), VerdictsSaver::default());
    let mut refresh = |verdicts: [StoredVerdict; 2], minute| {
        let write = saver.refresh(verdicts.into(), at_minute(minute));
        write.write(directory.path()).unwrap();
        (write.file_name() == VERDICTS_FILE, stored_ages_secs(directory.path(), minute))
    };
    let with_ages = |ages: [u64; 2]| [healthy_verdict(0, ages[0]), healthy_verdict(1, ages[1])];
    assert_eq!(refresh(with_ages([5, 100]), 0), (true, vec![5, 100]));
    assert_eq!(refresh(with_ages([5, 160]), 1), (true, vec![5, 160]), "sin-1 is no longer probed");
    assert_eq!(refresh(with_ages([7, 700]), 10), (false, vec![7, 700]));
    let down = StoredVerdict { is_up: false, ..healthy_verdict(0, 3) };
    assert_eq!(refresh([down, healthy_verdict(1, 760)], 11), (true, vec![3, 760]));

    // A file from another run, such as a restored backup, does not inherit the confirmation.
    let restored = VerdictsSaver::default().save_all(with_ages([5, 5]).into(), at_minute(0));
    restored.write(directory.path()).unwrap();
    assert_eq!(stored_ages_secs(directory.path(), 11), [665, 665]);
}
