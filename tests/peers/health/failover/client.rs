//! Sends queries in a closed loop, checks every answer, and records when each address last appeared in an
//! answer.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::{connect_udp, udp_exchange};

/// The services and their common TTL.
pub(crate) const SERVICES: [&str; 3] = ["http", "https", "rtmp"];
pub(crate) const TTL_SECS: u32 = 7;
/// Each cluster's name, the country whose clients are nearest to it, and the index of their fallback cluster.
pub(crate) const CLUSTERS: [(&str, &str, usize); 3] = [("sin", "SG", 1), ("fra", "DE", 2), ("iad", "US", 1)];

/// The number of sockets per thread. With SO_REUSEPORT, the source port selects the server thread.
const SOCKETS: usize = 8;
/// The queries per burst and the pause between bursts: about 4,000 queries per second from two threads.
const BURST_SIZE: usize = 4;
const PAUSE: Duration = Duration::from_millis(2);
/// A response counts as lost after this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of wrong answers to describe.
const MAX_MESSAGES: usize = 20;

/// The expectations and observations that the query threads share.
#[derive(Debug)]
pub(crate) struct AnswerTracker {
    start: Instant,
    /// All addresses with their clusters.
    addresses: Vec<(IpAddr, usize)>,
    /// Per service and address, in microseconds since `start` (0 for never): when an answer last contained
    /// the address, and when the last such answer expires from a cache that respects TTLs.
    last_seen: Vec<AtomicU64>,
    cache_expiry: Vec<AtomicU64>,
    /// Clusters without a reliably working node, whose clients may get the fallback cluster.
    pub(crate) cluster_down: [AtomicBool; 3],
    sent: AtomicU64,
    lost: AtomicU64,
    wrong: AtomicU64,
    messages: Mutex<Vec<String>>,
    stop: AtomicBool,
}

/// The final query counts, with descriptions of the first wrong answers.
#[derive(Debug)]
pub(crate) struct QueryTotals {
    pub(crate) sent: u64,
    pub(crate) lost: u64,
    pub(crate) wrong: u64,
    pub(crate) messages: Vec<String>,
}

/// A query and the criteria for its answer.
struct QueryCase {
    service: usize,
    cluster: usize,
    qtype: u16,
    question: TestQuery,
}

impl AnswerTracker {
    pub(crate) fn new(addresses: Vec<(IpAddr, usize)>) -> AnswerTracker {
        let zeros = || (0..SERVICES.len() * addresses.len()).map(|_| AtomicU64::new(0)).collect();
        AnswerTracker {
            start: Instant::now(),
            last_seen: zeros(),
            cache_expiry: zeros(),
            addresses,
            cluster_down: Default::default(),
            sent: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            wrong: AtomicU64::new(0),
            messages: Mutex::default(),
            stop: AtomicBool::new(false),
        }
    }

    /// Returns when an answer for `service` last contained `address`.
    pub(crate) fn last_seen(&self, service: usize, address: IpAddr) -> Option<Instant> {
        self.load_instant(&self.last_seen[self.slot_index(service, address)?])
    }

    /// Returns when the last answer for `service` that contained `address` expires from caches.
    pub(crate) fn cache_expiry(&self, service: usize, address: IpAddr) -> Option<Instant> {
        self.load_instant(&self.cache_expiry[self.slot_index(service, address)?])
    }

    pub(crate) fn queries_sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Stops and joins the query threads, and returns the totals.
    pub(crate) fn stop_threads(&self, threads: Vec<JoinHandle<()>>) -> QueryTotals {
        self.stop.store(true, Ordering::Relaxed);
        for handle in threads {
            handle.join().unwrap();
        }
        QueryTotals {
            sent: self.queries_sent(),
            lost: self.lost.load(Ordering::Relaxed),
            wrong: self.wrong.load(Ordering::Relaxed),
            messages: std::mem::take(&mut self.messages.lock().unwrap()),
        }
    }

    /// Converts stored microseconds since the start to an instant. Returns `None` for 0, which means never.
    fn load_instant(&self, micros: &AtomicU64) -> Option<Instant> {
        let micros = micros.load(Ordering::Relaxed);
        (micros > 0).then(|| self.start + Duration::from_micros(micros))
    }

    /// Returns the index into `last_seen` and `cache_expiry`, or `None` if `address` is unknown.
    fn slot_index(&self, service: usize, address: IpAddr) -> Option<usize> {
        let index = self.addresses.iter().position(|(own, _)| *own == address)?;
        Some(service * self.addresses.len() + index)
    }

    fn is_cluster_down(&self, cluster: usize) -> bool {
        self.cluster_down[cluster].load(Ordering::SeqCst)
    }

    /// Sends queries until stopped.
    fn run_query_loop(&self, server: SocketAddr, mut rng: SeededRng) {
        let sockets: Vec<_> = (0..SOCKETS).map(|_| connect_udp(server)).collect();
        for socket in &sockets {
            socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        }
        let ipv6 = self.addresses.iter().any(|(address, _)| address.is_ipv6());
        while !self.stop.load(Ordering::Relaxed) {
            for _ in 0..BURST_SIZE {
                let case = QueryCase::random(&mut rng, ipv6);
                let mut query = case.question.to_bytes();
                query[..2].copy_from_slice(&(rng.next_u64_below(65_536) as u16).to_be_bytes());
                let was_down = self.is_cluster_down(case.cluster);
                let socket = &sockets[rng.next_below(SOCKETS)];
                self.sent.fetch_add(1, Ordering::Relaxed);
                match udp_exchange(socket, &query) {
                    Ok(response) => {
                        let allow_fallback = was_down || self.is_cluster_down(case.cluster);
                        if let Err(message) = self.check_response(&case, &query, response, allow_fallback) {
                            self.wrong.fetch_add(1, Ordering::Relaxed);
                            let mut messages = self.messages.lock().unwrap();
                            if messages.len() < MAX_MESSAGES {
                                messages.push(format!("{:?}: {message}", case.question));
                            }
                        }
                    }
                    Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                        self.lost.fetch_add(1, Ordering::Relaxed);
                    }
                    Err(error) => panic!("cannot query the server: {error}"),
                }
            }
            thread::sleep(PAUSE);
        }
    }

    /// Checks `response` against all expectations, and records its addresses if it is correct.
    /// `allow_fallback` also accepts the client's fallback cluster.
    fn check_response(
        &self,
        case: &QueryCase,
        query: &[u8],
        response: Vec<u8>,
        allow_fallback: bool,
    ) -> Result<(), String> {
        let answer = TestResponse::parse(&response, None);
        let (mut addresses, mut clusters) = (Vec::new(), Vec::new());
        let question_end = 12 + case.question.name.len() + 1 + 4;
        let same_question = response.get(12..question_end) == query.get(12..question_end);
        let (subnet, requested) = (answer.subnet_option().unwrap_or_default(), case.question.subnet.as_ref());
        let same_subnet = subnet.get(..3) == requested.and_then(|option| option.get(..3))
            && subnet.get(4..) == requested.and_then(|option| option.get(4..));
        for (is_ok, message) in [
            (answer.status() == "NOERROR aa", "status"),
            (same_question, "question"),
            (same_subnet, "client subnet"),
            (answer.scope_len.is_some_and(|scope| scope > 0), "scope"),
            (!answer.message.answers.is_empty(), "empty"),
        ] {
            if !is_ok {
                return Err(format!("{message}: {:?}", answer.message));
            }
        }
        for record in &answer.message.answers {
            let address = record.data.ip_addr().ok_or("no address")?;
            let own = self.addresses.iter().find(|(own, _)| *own == address);
            let (_, cluster) = own.ok_or_else(|| format!("{address} is not a node's address"))?;
            clusters.push(*cluster);
            addresses.push(address);
            let has_query_name = record.name.to_string() == case.question.name;
            if !has_query_name
                || u16::from(record.record_type()) != case.qtype
                || !(1..=TTL_SECS).contains(&record.ttl)
            {
                return Err(format!("record: {record}"));
            }
        }
        let first = clusters[0];
        let is_expected = first == case.cluster || allow_fallback && first == CLUSTERS[case.cluster].2;
        if !is_expected || clusters.iter().any(|cluster| *cluster != first) {
            return Err(format!("{addresses:?} for a client of {}", CLUSTERS[case.cluster].0));
        }
        if addresses.iter().collect::<BTreeSet<_>>().len() != addresses.len() {
            return Err(format!("duplicate addresses: {addresses:?}"));
        }
        let ttl = Duration::from_secs(answer.message.answers[0].ttl.into());
        self.record_addresses(case.service, &addresses, ttl);
        Ok(())
    }

    /// Records that an answer for `service` with this `ttl` contained `addresses` just now.
    fn record_addresses(&self, service: usize, addresses: &[IpAddr], ttl: Duration) {
        let now = self.start.elapsed();
        for index in addresses.iter().filter_map(|address| self.slot_index(service, *address)) {
            self.last_seen[index].fetch_max(now.as_micros() as u64, Ordering::Relaxed);
            self.cache_expiry[index].fetch_max((now + ttl).as_micros() as u64, Ordering::Relaxed);
        }
    }
}

/// Starts two threads that send queries until [`AnswerTracker::stop_threads`].
pub(crate) fn spawn_query_threads(
    tracker: &Arc<AnswerTracker>,
    server: SocketAddr,
    rng: &mut SeededRng,
) -> Vec<JoinHandle<()>> {
    let spawn_thread = |_| {
        let (tracker, rng) = (Arc::clone(tracker), rng.fork());
        thread::spawn(move || tracker.run_query_loop(server, rng))
    };
    (0..2).map(spawn_thread).collect()
}

impl QueryCase {
    /// Returns a query with a random service, address family, country and subnet.
    fn random(rng: &mut SeededRng, ipv6: bool) -> QueryCase {
        let (service, cluster) = (rng.next_below(3), rng.next_below(3));
        let (qtype, type_name) = if ipv6 && rng.next_u64_below(2) == 1 { (28, "AAAA") } else { (1, "A") };
        let name = format!("{}.live.example.com.", SERVICES[service]);
        let question = TestQuery::new(&name, type_name).with_subnet(&random_client_subnet(cluster, rng));
        QueryCase { service, cluster, qtype, question }
    }
}

/// Returns the IPv4 and IPv6 prefixes of a cluster's country, for the geofeed (RFC 8805).
pub(crate) fn country_prefixes(cluster: usize) -> [String; 2] {
    let v6 = Ipv6Addr::new(0x2a0c, cluster as u16, 0, 0, 0, 0, 0, 0);
    [format!("11.{}.0.0/12", 16 * cluster), format!("{v6}/32")]
}

/// Returns a random /24 or /56 in the country of `cluster`.
fn random_client_subnet(cluster: usize, rng: &mut SeededRng) -> String {
    let low = rng.next_u64_below(1 << 12) as u32;
    if rng.next_u64_below(4) == 0 {
        return format!("{}/56", Ipv6Addr::new(0x2a0c, cluster as u16, low as u16, 0, 0, 0, 0, 0));
    }
    let network = 11 << 24 | (16 * cluster as u32) << 16 | low << 8;
    format!("{}/24", Ipv4Addr::from(network))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds and checks an `http` answer to a viewer in Singapore, with the given addresses, TTLs and scope.
    fn check_synthetic_response(
        records: &[(&str, u32)],
        scope: u8,
        allow_fallback: bool,
    ) -> Result<(), String> {
        let node = |text: &str, cluster| (text.parse().unwrap(), cluster);
        let tracker = AnswerTracker::new(vec![
            node("10.0.0.1", 0),
            node("10.0.0.2", 0),
            node("10.1.0.1", 1),
            node("10.2.0.1", 2),
        ]);
        let question = TestQuery::new("http.live.example.com.", "A").with_subnet("11.0.1.0/24");
        let case = QueryCase { service: 0, cluster: 0, qtype: 1, question };
        let query = case.question.to_bytes();
        let (header_and_question, opt) = query.split_at(12 + case.question.name.len() + 1 + 4);
        let mut answer = header_and_question.to_vec();
        (answer[2], answer[7]) = (0x84, records.len() as u8);
        for (address, ttl) in records {
            answer.extend([0xc0, 12, 0, 1, 0, 1]);
            answer.extend(ttl.to_be_bytes());
            answer.extend([0, 4]);
            answer.extend(address.parse::<Ipv4Addr>().unwrap().octets());
        }
        answer.extend(opt);
        let scope_offset = answer.len() - 4;
        answer[scope_offset] = scope;
        tracker.check_response(&case, &query, answer, allow_fallback)
    }

    #[test]
    fn correct_answers_are_accepted() {
        assert_eq!(check_synthetic_response(&[("10.0.0.1", 7)], 24, false), Ok(()));
        assert_eq!(check_synthetic_response(&[("10.0.0.2", 1), ("10.0.0.1", 1)], 16, false), Ok(()));
        assert_eq!(check_synthetic_response(&[("10.1.0.1", 7)], 24, true), Ok(()));
    }

    #[test]
    fn wrong_answers_are_detected() {
        let wrong: [(&[_], u8, bool); 9] = [
            (&[], 24, false),
            (&[("10.9.9.9", 7)], 24, false),
            (&[("10.1.0.1", 7)], 24, false),
            (&[("10.2.0.1", 7)], 24, true),
            (&[("10.0.0.1", 7), ("10.1.0.1", 7)], 24, true),
            (&[("10.0.0.1", 7), ("10.0.0.1", 7)], 24, false),
            (&[("10.0.0.1", 8)], 24, false),
            (&[("10.0.0.1", 0)], 24, false),
            (&[("10.0.0.1", 7)], 0, false),
        ];
        for (records, scope, allow_fallback) in wrong {
            assert!(
                check_synthetic_response(records, scope, allow_fallback).is_err(),
                "{records:?}, scope {scope}, {allow_fallback}"
            );
        }
    }
}
