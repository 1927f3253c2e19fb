//! Probes many addresses over lossy links, and counts how often healthy addresses become suspect or are
//! marked down.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use steerdns_core::health::check::{CheckKind, HealthCheck, RtmpCheck};

use super::observer::{ProberObserver, default_check};
use crate::support::netns::{NetNamespace, command_in};
use crate::support::nginx;
use crate::support::ports::free_port;
use crate::support::programs::ChildProcess;
use crate::support::web::alive_http_check;

/// The packet loss of each link in each direction, in percent.
const LOSS_PERCENTAGES: [u8; 3] = [1, 5, 10];
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// An nginx server behind a lossy link.
struct LossyServer {
    loss_percent: u8,
    netns: NetNamespace,
    addresses: Vec<IpAddr>,
    _dir: tempfile::TempDir,
    _server: ChildProcess,
}

/// The number of addresses per server and the duration of the lossy phase.
struct TestSize {
    addresses: u8,
    lossy_duration: Duration,
}

/// Measures and prints the effect of packet loss. The `long` version requires fewer than one false positive
/// per address and hour at 5% loss. With `STEERDNS_RECORD=directory`, it only records which packets are lost.
pub(crate) fn measure_false_positives(long: bool) {
    if let Some(directory) = std::env::var_os("STEERDNS_RECORD") {
        return super::record::record_loss_patterns(std::path::Path::new(&directory));
    }
    let size = match long {
        true => TestSize { addresses: 100, lossy_duration: Duration::from_secs(900) },
        false => TestSize { addresses: 30, lossy_duration: Duration::from_secs(30) },
    };
    let [http, rtmp] = [(); 2].map(|()| free_port().port());
    let servers: Vec<_> = LOSS_PERCENTAGES
        .into_iter()
        .zip(1..)
        .map(|(loss_percent, n)| LossyServer::new(loss_percent, n, http, rtmp, &size))
        .collect();
    let checks = [
        (default_check("tcp", CheckKind::Tcp), http),
        (default_check("http", CheckKind::Http(alive_http_check("/"))), http),
        (
            default_check(
                "rtmp",
                CheckKind::Rtmp(RtmpCheck { app: "live".into(), host: None, play: None, publish: None }),
            ),
            rtmp,
        ),
    ];
    let targets = |server: &LossyServer| -> Vec<(Arc<HealthCheck>, SocketAddr)> {
        let expand = |(check, port): &(Arc<HealthCheck>, u16)| {
            let (check, port) = (check.clone(), *port);
            server
                .addresses
                .iter()
                .map(move |ip| (check.clone(), SocketAddr::new(*ip, port)))
                .collect::<Vec<_>>()
        };
        checks.iter().flat_map(expand).collect()
    };
    let all: Vec<_> = servers.iter().flat_map(targets).collect();
    let observer = ProberObserver::start(&all);
    let start = Instant::now();
    for target in 0..all.len() {
        while !observer.is_up(target) {
            assert!(start.elapsed() < STARTUP_TIMEOUT, "not up: {}", observer.describe_target(target));
            thread::sleep(Duration::from_millis(5));
        }
    }
    let read_counts = || (0..all.len()).map(|target| observer.transition_counts(target)).collect::<Vec<_>>();
    let before = read_counts();
    servers.iter().for_each(|server| server.netns.set_packet_loss(server.loss_percent));
    thread::sleep(size.lossy_duration);
    servers.iter().for_each(|server| server.netns.stop_dropping());
    let after = read_counts();

    println!(
        "| check | loss each way | address-hours | suspect per hour | false positives | per hour |\n| --- | --- | --- | --- | --- | --- |"
    );
    let per_group = usize::from(size.addresses);
    let hours = size.lossy_duration.as_secs_f64() / 3600.0 * per_group as f64;
    for (group, offset) in all.chunks(per_group).zip((0..).step_by(per_group)) {
        let sum = |field: fn(&super::observer::TransitionCounts) -> u64| -> u64 {
            (offset..offset + per_group).map(|target| field(&after[target]) - field(&before[target])).sum()
        };
        let (suspects, false_positives) = (sum(|counts| counts.suspect), sum(|counts| counts.down));
        let (label, loss_percent) = (&group[0].0.key, LOSS_PERCENTAGES[offset / (per_group * checks.len())]);
        println!(
            "| {label} | {loss_percent}% | {hours:.1} | {:.0} | {false_positives} | {:.3} |",
            suspects as f64 / hours,
            false_positives as f64 / hours
        );
        assert!(suspects > 0, "packet loss made no address suspect");
        if loss_percent <= 5 {
            // Fewer than 0.01 per hour are expected, plus those caused by machine stalls.
            assert!(
                false_positives as f64 <= (hours * 0.1).max(1.0),
                "{false_positives} false positives in {hours:.1} address-hours"
            );
        }
    }
}

impl LossyServer {
    fn new(loss_percent: u8, number: u8, http: u16, rtmp: u16, size: &TestSize) -> LossyServer {
        let netns = NetNamespace::new(number);
        let addresses = netns.add_addresses(size.addresses);
        let dir = tempfile::tempdir().unwrap();
        let any = |port| [SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port)];
        nginx::write_config(dir.path(), "edge.test", &any(http), &any(free_port().port()), &any(rtmp));
        let mut server = command_in(Some(&netns), &nginx::command_line(dir.path()));
        server.stderr(Stdio::null());
        LossyServer { loss_percent, netns, addresses, _dir: dir, _server: ChildProcess::spawn(server) }
    }
}
