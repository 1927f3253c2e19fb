//! Measures whether health checks slow down DNS responses. `steerdns serve` runs on one core with thousands
//! of loopback targets. A client on another core sends queries at a steady rate, in time slices that
//! alternate between probing every 2 s and no probing (an interval of 1 h).
//!
//! `cargo bench --bench answers_beside_probes -- [targets] [pairs of slices]`

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "the measurement uses the real clock and sockets"
)]

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

const NODES_PER_CLUSTER: u32 = 125;
/// The time between two queries, unless the previous one takes longer.
const QUERY_INTERVAL: Duration = Duration::from_micros(500);
const QUERY_TIMEOUT: Duration = Duration::from_millis(100);
/// The label and the check interval of each kind of slice.
const SLICE_KINDS: [(&str, &str); 2] = [("idle", "1h"), ("probing", "2s")];
const SLICE_DURATION: Duration = Duration::from_secs(4);
/// The pause after a reload.
const SETTLE_TIME: Duration = Duration::from_millis(2500);
/// An A query for a service in the example zone, with the client subnet 198.51.100.0/24.
const QUERY: &[u8] = b"\0\0\0\0\0\x01\0\0\0\0\0\x01\x04play\x04live\x07example\x03com\0\0\x01\0\x01\
    \0\0\x29\x04\xd0\0\0\0\0\0\x0b\0\x08\0\x07\0\x01\x18\0\xc6\x33\x64";

fn main() {
    let mut numbers = std::env::args().skip(1).filter(|arg| arg != "--bench").map(|arg| arg.parse().unwrap());
    let (targets, pairs) = (numbers.next().unwrap_or(5000), numbers.next().unwrap_or(8));
    pin_to_core(std::process::id(), 0);
    let listener = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || listener.incoming().for_each(drop));
    let directory = std::env::temp_dir().join(format!("answers_beside_probes-{}", std::process::id()));
    fs::create_dir_all(directory.join("zones")).unwrap();
    write_base_config(&directory);
    write_clusters(&directory, targets, port, "1h");
    let (mut server, address) = start_server(&directory);
    pin_to_core(server.id(), 1);
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    client.connect(address).unwrap();
    client.set_read_timeout(Some(QUERY_TIMEOUT)).unwrap();
    // Wait for the first probe of every target.
    thread::sleep(SETTLE_TIME);
    println!("{targets} targets, {} queries per second", 1.0 / QUERY_INTERVAL.as_secs_f64());
    println!(
        "{:>8} {:>10} {:>10} {:>10} {:>9} {:>8}",
        "", "median us", "p99 us", "p99.9 us", "queries", "cpu"
    );
    let mut all_latencies: [Vec<Duration>; 2] = Default::default();
    let mut ratios = Vec::new();
    for pair in 0..pairs {
        let mut medians = [0.0; 2];
        // Reverse the order in every other pair.
        for kind in if pair % 2 == 0 { [0, 1] } else { [1, 0] } {
            write_clusters(&directory, targets, port, SLICE_KINDS[kind].1);
            let id = server.id().to_string();
            assert!(Command::new("kill").args(["-HUP", &id]).status().unwrap().success());
            thread::sleep(SETTLE_TIME);
            let cpu = process_cpu_ms(server.id());
            let latencies = measure_slice(&client);
            let cpu = (process_cpu_ms(server.id()) - cpu) as f64 / SLICE_DURATION.as_millis() as f64 * 100.0;
            medians[kind] = print_latencies(SLICE_KINDS[kind].0, &latencies, Some(cpu));
            all_latencies[kind].extend(latencies);
        }
        ratios.push(medians[1] / medians[0]);
    }
    println!("all slices");
    for (latencies, (label, _)) in all_latencies.iter_mut().zip(SLICE_KINDS) {
        latencies.sort_unstable();
        print_latencies(label, latencies, None);
    }
    ratios.sort_by(f64::total_cmp);
    let quantile = |fraction: f64| ratios[((ratios.len() - 1) as f64 * fraction).round() as usize];
    println!(
        "median latency ratio per pair (probing/idle): lower quartile {:.3}, median {:.3}, upper quartile {:.3}",
        quantile(0.25),
        quantile(0.5),
        quantile(0.75)
    );
    let _ = server.kill();
    let _ = server.wait();
    let _ = fs::remove_dir_all(&directory);
}

/// Sends queries for one slice and returns their latencies, sorted. An unanswered query counts as the time
/// spent waiting for it.
fn measure_slice(client: &UdpSocket) -> Vec<Duration> {
    let start = Instant::now();
    let (mut latencies, mut id) = (Vec::new(), 0u16);
    let (mut query, mut response) = (QUERY.to_vec(), [0; 1500]);
    let mut due = start;
    while due < start + SLICE_DURATION {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        id = id.wrapping_add(1);
        query[..2].copy_from_slice(&id.to_be_bytes());
        let sent = Instant::now();
        client.send(&query).unwrap();
        while let Ok(len) = client.recv(&mut response) {
            if len > 12 && response[..2] == id.to_be_bytes() {
                assert_eq!(response[3] & 0x0f, 0, "expected NOERROR");
                assert!(response[7] > 0, "the answer section is empty");
                break;
            }
        }
        latencies.push(sent.elapsed());
        due = (due + QUERY_INTERVAL).max(Instant::now());
    }
    latencies.sort_unstable();
    latencies
}

/// Prints quantiles of the sorted `latencies`, and the CPU usage in percent if given. Returns the median in
/// µs.
fn print_latencies(label: &str, latencies: &[Duration], cpu: Option<f64>) -> f64 {
    let cpu = cpu.map(|cpu| format!("{cpu:.1}%")).unwrap_or_default();
    let quantile =
        |fraction: f64| latencies[(latencies.len() as f64 * fraction) as usize].as_secs_f64() * 1e6;
    println!(
        "{label:>8} {:>10.0} {:>10.0} {:>10.0} {:>9} {cpu:>8}",
        quantile(0.5),
        quantile(0.99),
        quantile(0.999),
        latencies.len()
    );
    quantile(0.5)
}

/// Starts `steerdns serve` with the configuration in `directory`. Returns the process and its DNS address.
fn start_server(directory: &Path) -> (Child, SocketAddr) {
    let program = env!("CARGO_BIN_EXE_steerdns");
    let mut command = Command::new(program);
    command.arg("serve").arg("--config").arg(directory.join("steerdns.toml"));
    let mut server = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(server.stderr.take().unwrap()).lines();
    let marker = "answering on ";
    let listen_addr = log.find_map(|line| {
        let line = line.unwrap();
        let from = line.find(marker)? + marker.len();
        let address: String = line[from..].chars().take_while(|c| !matches!(c, ',' | '"' | ' ')).collect();
        address.parse().ok()
    });
    thread::spawn(move || log.for_each(drop));
    (server, listen_addr.expect("the server should log its listen address"))
}

/// Writes all configuration files except clusters.toml.
fn write_base_config(directory: &Path) {
    let write_file = |name: &str, text: &str| fs::write(directory.join(name), text).unwrap();
    write_file("steerdns.toml", "listen = [\"127.0.0.1:0\"]\n[udp]\nthreads = 1\n");
    write_file(
        "zones/live.example.com.zone",
        "$ORIGIN live.example.com.\n$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    write_file(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"everywhere\"\ncheck = \"edge\"\nipv6 = \"off\"\ndetect_within = \"3h\"\n",
    );
}

/// Writes clusters.toml with `targets` loopback nodes and a TCP check of `port` at the given interval.
fn write_clusters(directory: &Path, targets: u32, port: u16, interval: &str) {
    let mut text = format!(
        "[check.edge]\nkind = \"tcp\"\nport = {port}\ninterval = \"{interval}\"\n[policy.everywhere]\n"
    );
    for cluster in 0..targets.div_ceil(NODES_PER_CLUSTER) {
        let (lat, lon) = (f64::from(cluster % 10) * 10.0 - 45.0, f64::from(cluster / 10 % 36) * 10.0 - 175.0);
        write!(text, "[cluster.c{cluster}]\nplace = [{lat}, {lon}]\n[cluster.c{cluster}.node]\n").unwrap();
        for node in cluster * NODES_PER_CLUSTER..((cluster + 1) * NODES_PER_CLUSTER).min(targets) {
            writeln!(text, "n{node} = [\"{}\"]", Ipv4Addr::from(0x7f01_0000 + node)).unwrap();
        }
    }
    fs::write(directory.join("zones/clusters.toml"), text).unwrap();
}

/// Pins a process and all its threads to one core.
fn pin_to_core(pid: u32, core: u32) {
    let args = ["-acp", &core.to_string(), &pid.to_string()];
    assert!(Command::new("taskset").args(args).stdout(Stdio::null()).status().unwrap().success());
}

/// Returns the user and system CPU time of a process (fields 14 and 15 of /proc/pid/stat, in 10 ms ticks).
fn process_cpu_ms(pid: u32) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    (fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()) * 10
}
