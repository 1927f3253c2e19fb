//! Tests probes of external targets, which are resolved by name: how they handle resolver responses and
//! timeouts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use steerdns_core::dns::wire::name::{Name, wire_len};
use steerdns_core::health::check::CheckKind;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::target::{NamedHost, ProbeSpec};
use steerdns_core::topology::geo::location::Prefix;
use steerdns_io::probe::TargetProbeState;
use steerdns_io::probe::check_state::SharedCheckState;
use tokio::net::{TcpListener, UdpSocket};

use super::mock_udp::spawn_udp_server;
use crate::support::netns::{NetworkMode, run_checked, run_in_namespaces};
use crate::support::ports::{free_port, shut_down_listener};
use crate::support::probing::{LONG_TIMEOUT, probe_spec, probe_with_state};

const TARGET_NAME: &str = "play.cdn-a.example.net.";

/// How the mock resolver responds.
#[derive(Clone, Copy, Debug)]
enum ResolverMode {
    /// Returns 127.0.0.1 and an unroutable IPv6 address, both with a TTL of 0.
    Answer,
    Silent,
    /// Returns SERVFAIL, as a resolver also does when its own queries go unanswered.
    ServFail,
    /// Returns NXDOMAIN.
    NxDomain,
    /// Returns SERVFAIL for A, and an empty answer for AAAA.
    ServFailForA,
    Refused,
    /// Returns SERVFAIL for the target's name, and NXDOMAIN for all others.
    ServFailForTarget,
}

/// An external target named [`TARGET_NAME`], with its mock resolver and the state that its probes share.
struct NamedTarget {
    spec: ProbeSpec,
    prepared: SharedCheckState,
    memory: TargetProbeState,
    mode: Arc<AtomicU8>,
}

impl NamedTarget {
    /// Creates a target with a `tcp` check on `port`.
    async fn new(port: u16) -> NamedTarget {
        let mode = Arc::new(AtomicU8::new(ResolverMode::Answer as u8));
        let shared_mode = Arc::clone(&mode);
        let resolver =
            spawn_udp_server(move |_, query| resolver_response(query, shared_mode.load(Ordering::SeqCst)))
                .await;
        let mut spec = probe_spec(CheckKind::Tcp, ([0, 1, 2, 3], port).into());
        let name = Name::parse(TARGET_NAME, None).unwrap();
        spec.named_host =
            Some(Arc::new(NamedHost { name, resolvers: [resolver.addr].into(), private_networks: None }));
        NamedTarget {
            prepared: SharedCheckState::new(&spec.check),
            spec,
            memory: TargetProbeState::default(),
            mode,
        }
    }

    fn set_resolver_mode(&self, mode: ResolverMode) {
        self.mode.store(mode as u8, Ordering::SeqCst);
    }

    async fn run_probe(&self) -> String {
        probe_with_state(&self.spec, &self.prepared, &self.memory, LONG_TIMEOUT).await.0
    }

    /// Probes until the result differs from `last`, and returns the new result.
    async fn probe_until_changed(&self, last: &str) -> String {
        let started = Instant::now();
        loop {
            let result = self.run_probe().await;
            if result != last {
                return result;
            }
            assert!(started.elapsed() < LONG_TIMEOUT, "still {last}");
        }
    }
}

/// Builds the resolver's response to `query`, or none if it is silent. `mode` is a `ResolverMode`
/// discriminant.
fn resolver_response(query: &[u8], mode: u8) -> Vec<Vec<u8>> {
    let question = &query[12..12 + wire_len(&query[12..]).unwrap() + 4];
    let is_a = question[question.len() - 3] == 1;
    let (rcode, address): (u8, &[u8]) = match (mode, is_a) {
        (0, true) => (0, &[127, 0, 0, 1]),
        (6, _) if question.starts_with(b"\x04play") => (2, &[]),
        (0, false) => (0, &[0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]),
        (1, _) => return Vec::new(),
        (2, _) | (4, true) => (2, &[]),
        (4, false) => (0, &[]),
        (5, _) => (5, &[]),
        _ => (3, &[]),
    };
    let mut bytes = vec![query[0], query[1], 0x81, 0x80 | rcode, 0, 1, 0, 0, 0, 0, 0, 0];
    bytes.extend(question);
    if !address.is_empty() {
        bytes[7] = 1;
        let rtype = question[question.len() - 3];
        bytes.extend([0xc0, 12, 0, rtype, 0, 1, 0, 0, 0, 0, 0, address.len() as u8]);
        bytes.extend(address);
    }
    vec![bytes]
}

#[tokio::test]
async fn dynamic_target_is_probed_on_loopback_only_if_networks_allows_it() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    for (network, expected) in [("127.0.0.0/8", "succeeded"), ("203.0.113.0/24", "non-public address")] {
        let mut target = NamedTarget::new(edge.local_addr().unwrap().port()).await;
        let by_name = Arc::make_mut(target.spec.named_host.as_mut().unwrap());
        by_name.private_networks = Some([Prefix::parse(network).unwrap()].into());
        let result = target.run_probe().await;
        assert!(result.contains(expected), "{result}");
    }
}

#[tokio::test]
async fn cached_addresses_are_probed_while_resolution_fails() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    let target = NamedTarget::new(edge.local_addr().unwrap().port()).await;
    assert_eq!(target.run_probe().await, "succeeded");
    for failure_mode in [ResolverMode::ServFailForA, ResolverMode::Silent, ResolverMode::ServFail] {
        target.set_resolver_mode(failure_mode);
        let mut quickest = LONG_TIMEOUT;
        for _ in 0..3 {
            let started = Instant::now();
            assert_eq!(target.run_probe().await, "succeeded", "{failure_mode:?}");
            quickest = quickest.min(started.elapsed());
        }
        assert!(quickest < LONG_TIMEOUT / 20, "the probe waited for the resolver: {failure_mode:?}");
    }
    shut_down_listener(&edge);
    assert_eq!(
        target.run_probe().await,
        "connect: refused (at 127.0.0.1)",
        "a failure of a cached address is detected"
    );
}

#[tokio::test]
async fn nxdomain_is_a_failure_but_a_name_never_resolved_is_not() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    let target = NamedTarget::new(edge.local_addr().unwrap().port()).await;
    target.set_resolver_mode(ResolverMode::ServFail);
    assert!(target.run_probe().await.starts_with("Local("), "the name has never been resolved");
    target.set_resolver_mode(ResolverMode::Answer);
    assert_eq!(target.run_probe().await, "succeeded");
    target.set_resolver_mode(ResolverMode::NxDomain);
    let gone = target.probe_until_changed("succeeded").await;
    assert_eq!(gone, format!("resolve: lookup of `{TARGET_NAME}` failed (Non-Existent Domain)"));

    target.set_resolver_mode(ResolverMode::ServFail);
    let unverified = target.probe_until_changed(&gone).await;
    assert!(unverified.starts_with("Local("), "{unverified}");

    target.set_resolver_mode(ResolverMode::Answer);
    assert_eq!(target.probe_until_changed(&unverified).await, "succeeded");
}

/// Covers a CDN and the hostname in a dynamic record.
#[tokio::test]
async fn name_that_does_not_resolve_fails_unless_the_resolver_is_at_fault() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    let port = edge.local_addr().unwrap().port();
    tokio::spawn(async move { while edge.accept().await.is_ok() {} });

    let mut targets = Vec::new();
    for mode in [ResolverMode::ServFailForTarget, ResolverMode::ServFail] {
        for networks in [None, Some([Prefix::parse("127.0.0.0/8").unwrap()].into())] {
            let mut target = NamedTarget::new(port).await;
            Arc::make_mut(target.spec.named_host.as_mut().unwrap()).private_networks = networks;
            assert_eq!(target.run_probe().await, "succeeded");
            target.set_resolver_mode(mode);
            targets.push((mode, target));
        }
    }

    let started = Instant::now();
    while !targets.is_empty() {
        assert!(started.elapsed() < Duration::from_secs(120), "{} targets show no failure", targets.len());
        tokio::time::sleep(Duration::from_millis(200)).await;

        for (mode, target) in std::mem::take(&mut targets) {
            let (result, details) =
                probe_with_state(&target.spec, &target.prepared, &target.memory, LONG_TIMEOUT).await;
            let is_stale = details.iter().any(|detail| matches!(detail, ProbeDetail::StaleLookup(Some(_))));
            match mode {
                ResolverMode::ServFailForTarget if result != "succeeded" => {
                    assert!(result.starts_with("resolve: cannot resolve") && !is_stale, "{result}");
                    assert!(started.elapsed() >= Duration::from_secs(10));

                    target.set_resolver_mode(ResolverMode::ServFail);
                    let unverified = target.probe_until_changed(&result).await;
                    assert!(unverified.starts_with("Local("), "{unverified}");

                    target.set_resolver_mode(ResolverMode::Answer);
                    assert_eq!(target.probe_until_changed(&unverified).await, "succeeded");
                }
                ResolverMode::ServFail if is_stale => assert_eq!(result, "succeeded"),
                _ => {
                    assert_eq!(result, "succeeded");
                    targets.push((mode, target));
                }
            }
        }
    }
}

#[tokio::test]
async fn later_resolver_counts_only_if_the_earlier_one_fails() {
    use ResolverMode::{Answer, NxDomain, Refused, ServFail, Silent};

    let edge = TcpListener::bind(free_port()).await.unwrap();
    for (first_mode, second_mode, expected) in [
        (Refused, Answer, "succeeded"),
        (ServFail, Answer, "succeeded"),
        (Silent, Answer, "succeeded"),
        (Answer, NxDomain, "succeeded"),
        (NxDomain, Answer, "resolve: "),
        (Silent, NxDomain, "resolve: "),
    ] {
        // A resolver that has the answer is the slower one, because it responds only to retransmissions.
        let start = |mode: ResolverMode| {
            spawn_udp_server(move |index, query| match mode {
                Answer if index < 2 => Vec::new(),
                _ => resolver_response(query, mode as u8),
            })
        };
        let resolvers = [start(first_mode).await.addr, start(second_mode).await.addr];
        let mut target = NamedTarget::new(edge.local_addr().unwrap().port()).await;
        Arc::make_mut(target.spec.named_host.as_mut().unwrap()).resolvers = resolvers.into();
        let result = target.run_probe().await;
        assert!(result.starts_with(expected), "{first_mode:?}, {second_mode:?}: {result}");
    }
}

/// Otherwise, on a machine without IPv6, half of the probes of a failed CDN would go to unreachable addresses
/// and be inconclusive.
#[tokio::test]
async fn addresses_without_a_route_are_skipped() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    let target = NamedTarget::new(edge.local_addr().unwrap().port()).await;
    for _ in 0..4 {
        assert_eq!(target.run_probe().await, "succeeded");
    }
    shut_down_listener(&edge);
    for _ in 0..4 {
        assert_eq!(target.run_probe().await, "connect: refused (at 127.0.0.1)");
    }
}

async fn spawn_system_resolver(ip: &str, mode: Arc<AtomicU8>) {
    let socket = UdpSocket::bind((ip, 53)).await.unwrap();
    tokio::spawn(async move {
        let mut query = [0; 512];
        while let Ok((len, client)) = socket.recv_from(&mut query).await {
            for response in resolver_response(&query[..len], mode.load(Ordering::SeqCst)) {
                socket.send_to(&response, client).await.unwrap();
            }
        }
    });
}

#[test]
fn failed_lookup_switches_to_a_new_resolv_conf_unless_it_is_unusable() {
    run_in_namespaces(|network| {
        if network == NetworkMode::Loopback {
            return;
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        run_checked(&["mount", "--bind", file.path().to_str().unwrap(), "/etc/resolv.conf"]);
        let write_resolv_conf = |text: &str| std::fs::write(file.path(), text).unwrap();
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let edge = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut target = NamedTarget::new(edge.local_addr().unwrap().port()).await;
            Arc::make_mut(target.spec.named_host.as_mut().unwrap()).resolvers = Arc::default();
            spawn_system_resolver("127.0.0.2", Arc::new(AtomicU8::new(ResolverMode::ServFail as u8))).await;
            spawn_system_resolver("127.0.0.3", Arc::clone(&target.mode)).await;

            write_resolv_conf("nameserver 127.0.0.2\n");
            let unresolved = target.run_probe().await;
            assert!(unresolved.starts_with("Local("), "{unresolved}");
            write_resolv_conf("nameserver 127.0.0.3\n");
            assert_eq!(target.probe_until_changed(&unresolved).await, "succeeded");

            write_resolv_conf("");
            target.set_resolver_mode(ResolverMode::NxDomain);
            let gone = target.probe_until_changed("succeeded").await;
            target.set_resolver_mode(ResolverMode::Answer);
            assert_eq!(target.probe_until_changed(&gone).await, "succeeded");
        });
    });
}
