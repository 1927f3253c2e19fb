//! Measures the CPU cost and the punctuality of probes, with many local targets that all fail at the end.
//!
//! `cargo bench --bench probe_load -- 5000 [tcp|http] [interval in ms] [pinned]`
//!
//! With `pinned`, `taskset` puts the prober on one core and the process of the probed servers on another.

#![allow(clippy::unwrap_used, reason = "allowed in benchmarks")]

use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::health::check::{CheckKind, HealthCheck, HttpCheck, HttpMethod, HttpVersion};
use steerdns_core::health::scheduler::{ProbeList, ProbeListEntry};
use steerdns_core::health::target::{ProbeSpec, TargetKey};
use steerdns_core::health::target_status::TargetVerdict;
use steerdns_core::health::verdict::ProbeResult;
use steerdns_io::probe::runner::{DEFAULT_MAX_IN_FLIGHT, ProberMessage, run_prober};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, watch};

/// The time until all targets have been probed once and the server process has warmed up.
const WARM_UP_TIME: Duration = Duration::from_secs(4);
/// How long all targets are up, and then down.
const UP_SECS: u64 = 20;
const DOWN_SECS: u64 = 8;

/// The parameters of a measurement.
struct ProbeWorkload {
    targets: u32,
    http: bool,
    interval: Duration,
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let has_flag = |flag: &str| args.iter().any(|arg| arg == flag);
    let build_runtime = |count| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.worker_threads(count).enable_all().build().unwrap()
    };
    if has_flag("serve") {
        return build_runtime(1).block_on(serve_probes(has_flag("http")));
    }
    let mut numbers = args.iter().filter_map(|flag| flag.parse().ok());
    let targets = numbers.next().unwrap_or(5000);
    let interval = Duration::from_millis(numbers.next().unwrap_or(1000).into());
    let (http, pinned) = (has_flag("http"), has_flag("pinned"));
    if pinned {
        // Before any thread starts, so that all inherit it.
        let pid = std::process::id().to_string();
        let status = Command::new("taskset").args(["-cp", "1", &pid]).stdout(Stdio::null()).status().unwrap();
        assert!(status.success(), "cannot pin to a second core");
    }
    let (mut servers, port) = spawn_servers(http, pinned);
    build_runtime(2).block_on(measure_prober(ProbeWorkload { targets, http, interval }, port, &mut servers));
    let _ = servers.kill();
}

/// Starts the probed servers in a child process. Returns the process and its port.
fn spawn_servers(http: bool, pinned: bool) -> (Child, u16) {
    let exe = std::env::current_exe().unwrap();
    let mut command = match pinned {
        true => Command::new("taskset"),
        false => Command::new(&exe),
    };
    if pinned {
        command.args(["-c", "0"]).arg(&exe);
    }
    let mut child =
        command.args(["serve", if http { "http" } else { "tcp" }]).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (child, line.trim().parse().unwrap())
}

/// Listens on a free port, prints it, and accepts probes. With `http`, responds to each with status 200.
async fn serve_probes(http: bool) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("0.0.0.0:0".parse().unwrap()).unwrap();
    let listener: TcpListener = socket.listen(4096).unwrap();
    println!("{}", listener.local_addr().unwrap().port());
    while let Ok((mut stream, _)) = listener.accept().await {
        if http {
            tokio::spawn(async move {
                let _ = stream.read(&mut [0; 1024]).await;
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nalive").await;
            });
        }
    }
}

/// Runs the prober, prints statistics every second, and kills `servers` partway through.
async fn measure_prober(load: ProbeWorkload, port: u16, servers: &mut Child) {
    let (_lists, list) = watch::channel(Arc::new(build_target_list(&load, port)));
    let (sender, mut receiver) = mpsc::channel(4096);
    let (_drills, drill) = watch::channel(None);
    tokio::spawn(run_prober(list, drill, sender, DEFAULT_MAX_IN_FLIGHT));
    println!(
        "{:>10} {:>10} {:>8} {:>8} {:>8} {:>8} {:>8}",
        "", "succeeded", "late", "failed", "local", "cpu", "RSS"
    );
    let start_time = Instant::now();
    let mut starts: HashMap<IpAddr, Vec<Instant>> = HashMap::new();
    let mut cpu_samples = Vec::new();
    for second in 0..UP_SECS + DOWN_SECS {
        if second == UP_SECS {
            servers.kill().unwrap();
            servers.wait().unwrap();
            println!("stopped the probed servers");
        }
        let (mut succeeded, mut late, mut failed, mut local) = (0, 0, 0, 0);
        let (end, cpu) = (Instant::now() + Duration::from_secs(1), process_cpu_ms());
        while let Ok(Some(message)) = tokio::time::timeout_at(end.into(), receiver.recv()).await {
            let ProberMessage::Observation(observation) = message else { continue };
            match observation.timed.result {
                ProbeResult::Succeeded(_) => {
                    succeeded += 1;
                    if second < UP_SECS && observation.timed.started > start_time + WARM_UP_TIME {
                        starts
                            .entry(observation.spec.key.address)
                            .or_default()
                            .push(observation.timed.started);
                    }
                }
                ProbeResult::Late => late += 1,
                ProbeResult::Failed(_) => failed += 1,
                ProbeResult::Local(_) | ProbeResult::Unsent(_) | ProbeResult::Interrupted => local += 1,
                ProbeResult::SucceededUntimed => succeeded += 1,
            }
        }
        let cpu = (process_cpu_ms() - cpu) / 10;
        if second >= WARM_UP_TIME.as_secs() && second < UP_SECS {
            cpu_samples.push(cpu);
        }
        let rss = resident_mb();
        println!("{second:>8} s {succeeded:>10} {late:>8} {failed:>8} {local:>8} {cpu:>7}% {rss:>5.1} MB");
    }
    cpu_samples.sort_unstable();
    println!("prober CPU usage with all targets up: median {}%", cpu_samples[cpu_samples.len() / 2]);
    let mut delays: Vec<_> =
        starts.values().flat_map(|starts| schedule_delays(starts, load.interval)).collect();
    delays.sort_unstable();
    let quantile =
        |fraction: f64| delays[((delays.len() - 1) as f64 * fraction) as usize].as_secs_f64() * 1000.0;
    println!(
        "start delay of {} probes: median {:.2} ms, p99 {:.2} ms, max {:.2} ms",
        delays.len(),
        quantile(0.5),
        quantile(0.99),
        quantile(1.0)
    );
}

/// Returns how late each probe of one target started. The schedule has one slot per interval, aligned with
/// the most punctual probe. Retries are not scheduled, and are excluded.
fn schedule_delays(starts: &[Instant], interval: Duration) -> Vec<Duration> {
    let first = starts[0];
    let phase = |start: &Instant| {
        // Add half an interval, so that an early probe does not count as a very late one.
        let since = start.saturating_duration_since(first) + interval / 2;
        Duration::from_nanos((since.as_nanos() % interval.as_nanos()) as u64)
    };
    let earliest = starts.iter().map(phase).min().unwrap_or_default();
    starts.iter().map(|start| phase(start) - earliest).filter(|delay| *delay < interval / 4).collect()
}

/// Builds the prober's target list: distinct loopback addresses, all probed at `port`.
fn build_target_list(load: &ProbeWorkload, port: u16) -> ProbeList {
    let http_check = HttpCheck {
        version: HttpVersion::Http1,
        method: HttpMethod::Get,
        path: "/".into(),
        host: None,
        headers: Vec::new(),
        status: vec![(200, 299)],
        body: None,
        expect_headers: Vec::new(),
        json: Vec::new(),
        load: None,
    };
    let kind = if load.http { CheckKind::Http(http_check) } else { CheckKind::Tcp };
    let check = Arc::new(HealthCheck { interval: load.interval, ..HealthCheck::new("c", kind, port) });
    let targets = (0..load.targets).map(|n| {
        let address = IpAddr::V4(Ipv4Addr::from(0x7f01_0000 + n));
        let key = TargetKey { cluster: "c".into(), node: "n".into(), address, check: "c".into() };
        let spec = ProbeSpec {
            key,
            probe_addr: SocketAddr::new(address, port),
            check: check.clone(),
            named_host: None,
        };
        ProbeListEntry {
            spec: Arc::new(spec),
            status: TargetVerdict::unknown(Instant::now()),
            is_withdrawn: false,
        }
    });
    ProbeList { targets: targets.collect(), ..ProbeList::default() }
}

/// Returns the user and system CPU time of this process (fields 14 and 15 of /proc/self/stat, in 10 ms
/// ticks).
fn process_cpu_ms() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    (fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()) * 10
}

/// Returns the resident memory of this process, in MB.
fn resident_mb() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<f64>().unwrap() / 1024.0
}
