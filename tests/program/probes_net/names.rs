//! Targets that clients reach by name: what probes make of the answers of a resolver, and of its silence.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Instant;

use steerdns::dns::wire::name::{Name, wire_len};
use steerdns::health::check::CheckKind;
use steerdns::health::target::{NamedHost, ProbeSpec};
use steerdns::io::probe::TargetProbeState;
use steerdns::io::probe::check_state::SharedCheckState;
use steerdns::places::geo::location::Prefix;
use tokio::net::TcpListener;

use super::fake::datagrams;
use crate::support::ports::{close, free_port};
use crate::support::probing::{LONG, aim, remembering};

const NAME: &str = "play.cdn-a.example.net.";

/// What the resolver does.
#[derive(Clone, Copy, Debug)]
enum Mode {
    /// It gives 127.0.0.1 and an IPv6 address to which no machine has a route, both with a TTL of 0.
    Answers,
    Silent,
    /// SERVFAIL: also what a resolver says that gets no answer itself.
    Fails,
    /// NXDOMAIN.
    Missing,
}

/// A target with the name [`NAME`], its resolver, and what its probes remember.
struct Named {
    aim: ProbeSpec,
    prepared: SharedCheckState,
    memory: TargetProbeState,
    mode: Arc<AtomicU8>,
}

impl Named {
    /// A target that is probed by `tcp` at this port.
    async fn new(port: u16) -> Named {
        let mode = Arc::new(AtomicU8::new(Mode::Answers as u8));
        let now = Arc::clone(&mode);
        let resolver = datagrams(move |_, heard| response(heard, now.load(Ordering::SeqCst))).await;
        let mut aim = aim(CheckKind::Tcp, ([0, 1, 2, 3], port).into());
        let name = Name::parse(NAME, None).unwrap();
        aim.named_host =
            Some(Arc::new(NamedHost { name, resolvers: [resolver.at].into(), private_networks: None }));
        Named { prepared: SharedCheckState::new(&aim.check), aim, memory: TargetProbeState::default(), mode }
    }

    fn set(&self, mode: Mode) {
        self.mode.store(mode as u8, Ordering::SeqCst);
    }

    async fn probe(&self) -> String {
        remembering(&self.aim, &self.prepared, &self.memory, LONG).await.0
    }

    /// Probes until the outcome is another than this one, and returns that.
    async fn probe_until_other_than(&self, last: &str) -> String {
        let begun = Instant::now();
        loop {
            let outcome = self.probe().await;
            if outcome != last {
                return outcome;
            }
            assert!(begun.elapsed() < LONG, "still {last}");
        }
    }
}

/// The resolver's response to a query.
fn response(heard: &[u8], mode: u8) -> Vec<Vec<u8>> {
    let question = &heard[12..12 + wire_len(&heard[12..]).unwrap() + 4];
    let is_a = question[question.len() - 3] == 1;
    let (rcode, address): (u8, &[u8]) = match (mode, is_a) {
        (0, true) => (0, &[127, 0, 0, 1]),
        (0, false) => (0, &[0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]),
        (1, _) => return Vec::new(),
        (2, _) => (2, &[]),
        _ => (3, &[]),
    };
    let mut octets = vec![heard[0], heard[1], 0x81, 0x80 | rcode, 0, 1, 0, 0, 0, 0, 0, 0];
    octets.extend(question);
    if !address.is_empty() {
        octets[7] = 1;
        let rtype = question[question.len() - 3];
        octets.extend([0xc0, 12, 0, rtype, 0, 1, 0, 0, 0, 0, 0, address.len() as u8]);
        octets.extend(address);
    }
    vec![octets]
}

#[tokio::test]
async fn a_name_from_an_update_leads_probes_to_loopback_only_if_networks_has_it() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    for (network, expected) in [("127.0.0.0/8", "succeeded"), ("203.0.113.0/24", "which is not public")] {
        let mut named = Named::new(edge.local_addr().unwrap().port()).await;
        let by_name = Arc::make_mut(named.aim.named_host.as_mut().unwrap());
        by_name.private_networks = Some([Prefix::parse(network).unwrap()].into());
        let outcome = named.probe().await;
        assert!(outcome.contains(expected), "{outcome}");
    }
}

#[tokio::test]
async fn the_last_addresses_are_probed_while_no_resolver_has_an_answer() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    let named = Named::new(edge.local_addr().unwrap().port()).await;
    assert_eq!(named.probe().await, "succeeded");
    for trouble in [Mode::Silent, Mode::Fails] {
        named.set(trouble);
        let mut quickest = LONG;
        for _ in 0..3 {
            let begun = Instant::now();
            assert_eq!(named.probe().await, "succeeded", "{trouble:?}");
            quickest = quickest.min(begun.elapsed());
        }
        assert!(quickest < LONG / 20, "it waits for the resolver: {trouble:?}");
    }
    close(&edge);
    assert_eq!(named.probe().await, "connect: refused", "and their death is seen");
}

#[tokio::test]
async fn a_name_that_vanished_is_a_failure_and_one_that_was_never_resolved_is_none() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    let named = Named::new(edge.local_addr().unwrap().port()).await;
    named.set(Mode::Fails);
    assert!(named.probe().await.starts_with("Local("), "nothing is known of it yet");
    named.set(Mode::Answers);
    assert_eq!(named.probe().await, "succeeded");
    named.set(Mode::Missing);
    let gone = named.probe_until_other_than("succeeded").await;
    assert_eq!(gone, format!("resolve: `{NAME}`: Non-Existent Domain"));
    named.set(Mode::Answers);
    assert_eq!(named.probe_until_other_than(&gone).await, "succeeded");
}

/// Half of the probes of a dead CDN would go to addresses that a machine without IPv6 cannot reach, and so tell nothing.
#[tokio::test]
async fn addresses_without_a_route_are_left_out() {
    let edge = TcpListener::bind(free_port()).await.unwrap();
    let named = Named::new(edge.local_addr().unwrap().port()).await;
    for _ in 0..4 {
        assert_eq!(named.probe().await, "succeeded");
    }
    close(&edge);
    for _ in 0..4 {
        assert_eq!(named.probe().await, "connect: refused");
    }
}
