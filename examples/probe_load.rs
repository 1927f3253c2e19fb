//! Measures what probing costs, and how punctual probes are, with many targets on this machine that all die at the end.
//!
//! `cargo run --release --example probe_load -- 5000 [tcp|http] [interval in ms] [pinned]`; *pinned*: the prober has one core,
//! and the probed servers, in a process of their own, another (`taskset`).

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a measurement owns the clock and sockets"
)]

use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns::health::check::{CheckKind, HealthCheck, HttpCheck, HttpMethod, HttpVersion};
use steerdns::health::scheduler::{ProbeList, ProbeListEntry};
use steerdns::health::target::{ProbeSpec, TargetKey};
use steerdns::health::target_status::TargetVerdict;
use steerdns::health::verdict::ProbeResult;
use steerdns::io::probe::runner::{DEFAULT_MAX_IN_FLIGHT, ProberMessage, run_prober};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, watch};

/// The time until all targets have been probed and the servers' process has warmed up.
const WARMS_UP: Duration = Duration::from_secs(4);
/// How long all targets are up, and then down.
const LIVES: u64 = 20;
const DEAD: u64 = 8;

/// What is measured.
struct Load {
    targets: u32,
    http: bool,
    interval: Duration,
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let has = |word: &str| words.iter().any(|given| given == word);
    let threads = |count| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.worker_threads(count).enable_all().build().unwrap()
    };
    if has("serve") {
        return threads(1).block_on(serve(has("http")));
    }
    let mut numbers = words.iter().filter_map(|word| word.parse().ok());
    let targets = numbers.next().unwrap_or(5000);
    let interval = Duration::from_millis(numbers.next().unwrap_or(1000).into());
    let (http, pinned) = (has("http"), has("pinned"));
    if pinned {
        // Before any thread starts, so that all inherit it.
        let own = std::process::id().to_string();
        let done = Command::new("taskset").args(["-cp", "1", &own]).stdout(Stdio::null()).status().unwrap();
        assert!(done.success(), "there is no second core");
    }
    let (mut servers, port) = servers(http, pinned);
    threads(2).block_on(measure(Load { targets, http, interval }, port, &mut servers));
    let _ = servers.kill();
}

/// The process of the probed servers, and their port.
fn servers(http: bool, pinned: bool) -> (Child, u16) {
    let this = std::env::current_exe().unwrap();
    let mut command = match pinned {
        true => Command::new("taskset"),
        false => Command::new(&this),
    };
    if pinned {
        command.args(["-c", "0"]).arg(&this);
    }
    let mut child =
        command.args(["serve", if http { "http" } else { "tcp" }]).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (child, line.trim().parse().unwrap())
}

async fn serve(http: bool) {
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

async fn measure(load: Load, port: u16, servers: &mut Child) {
    let (_lists, list) = watch::channel(Arc::new(list(&load, port)));
    let (tell, mut seen) = mpsc::channel(4096);
    let (_drills, drill) = watch::channel(None);
    tokio::spawn(run_prober(list, drill, tell, DEFAULT_MAX_IN_FLIGHT));
    println!(
        "{:>10} {:>10} {:>8} {:>8} {:>8} {:>8} {:>8}",
        "", "succeeded", "late", "failed", "local", "cpu", "RSS"
    );
    let begun = Instant::now();
    let mut starts: HashMap<IpAddr, Vec<Instant>> = HashMap::new();
    let mut spent = Vec::new();
    for second in 0..LIVES + DEAD {
        if second == LIVES {
            servers.kill().unwrap();
            servers.wait().unwrap();
            println!("the port closes");
        }
        let (mut succeeded, mut late, mut failed, mut local) = (0, 0, 0, 0);
        let (end, cpu) = (Instant::now() + Duration::from_secs(1), cpu_ms());
        while let Ok(Some(told)) = tokio::time::timeout_at(end.into(), seen.recv()).await {
            let ProberMessage::Observation(observation) = told else { continue };
            match observation.timed.result {
                ProbeResult::Succeeded(_) => {
                    succeeded += 1;
                    if second < LIVES && observation.timed.started > begun + WARMS_UP {
                        starts
                            .entry(observation.spec.key.address)
                            .or_default()
                            .push(observation.timed.started);
                    }
                }
                ProbeResult::Late => late += 1,
                ProbeResult::Failed(_) => failed += 1,
                ProbeResult::LocalError(_) | ProbeResult::Unsent(_) | ProbeResult::Interrupted => local += 1,
                ProbeResult::SucceededUntimed => succeeded += 1,
            }
        }
        let cpu = (cpu_ms() - cpu) / 10;
        if second >= WARMS_UP.as_secs() && second < LIVES {
            spent.push(cpu);
        }
        let rss = resident_mb();
        println!("{second:>8} s {succeeded:>10} {late:>8} {failed:>8} {local:>8} {cpu:>6} % {rss:>5.1} MB");
    }
    spent.sort_unstable();
    println!("the prober's processor time, all alive: median {} %", spent[spent.len() / 2]);
    let mut behind: Vec<_> = starts.values().flat_map(|starts| behind(starts, load.interval)).collect();
    behind.sort_unstable();
    let at = |share: f64| behind[((behind.len() - 1) as f64 * share) as usize].as_secs_f64() * 1000.0;
    println!(
        "{} starts, behind their time: median {:.2} ms, 99 % {:.2} ms, worst {:.2} ms",
        behind.len(),
        at(0.5),
        at(0.99),
        at(1.0)
    );
}

/// The delays of probes behind each target's schedule, whose points are one interval apart and begin with its most punctual probe.
/// Re-probes follow no schedule, and are left out.
fn behind(starts: &[Instant], interval: Duration) -> Vec<Duration> {
    let first = starts[0];
    let off = |start: &Instant| {
        // Half an interval more, so that an early probe does not count as a very late one.
        let since = start.saturating_duration_since(first) + interval / 2;
        Duration::from_nanos((since.as_nanos() % interval.as_nanos()) as u64)
    };
    let earliest = starts.iter().map(off).min().unwrap_or_default();
    starts.iter().map(|start| off(start) - earliest).filter(|behind| *behind < interval / 4).collect()
}

fn list(load: &Load, port: u16) -> ProbeList {
    let asked = HttpCheck {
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
    let kind = if load.http { CheckKind::Http(asked) } else { CheckKind::Tcp };
    let check = Arc::new(HealthCheck { interval: load.interval, ..HealthCheck::new("c", kind, port) });
    let aims = (0..load.targets).map(|n| {
        let address = IpAddr::V4(Ipv4Addr::from(0x7f01_0000 + n));
        let key = TargetKey { cluster: "c".into(), node: "n".into(), address, check: "c".into() };
        let aim = ProbeSpec {
            key,
            probe_addr: SocketAddr::new(address, port),
            check: check.clone(),
            named_host: None,
        };
        ProbeListEntry {
            spec: Arc::new(aim),
            status: TargetVerdict::unknown(Instant::now()),
            is_withdrawn: false,
        }
    });
    ProbeList { targets: aims.collect(), ..ProbeList::default() }
}

/// The processor time of this process, kernel included, in ms: /proc/self/stat, fields 14 and 15, in ticks of 10 ms.
fn cpu_ms() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    (fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()) * 10
}

/// The memory of this process that is resident, in MB.
fn resident_mb() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<f64>().unwrap() / 1024.0
}
