//! Simulates clients in all countries that query all nameservers several times per second, and checks their
//! answers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::model::{CLUSTERS, ExpectedAnswer, FleetState, NetworkEndpoint, StateHistory, cluster_region};
use super::network::find_node;
use super::servers::client_network;
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::server_process::connect_udp;

/// The pause between two rounds of queries.
const PAUSE: Duration = Duration::from_millis(200);
/// A response counts as lost after this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of lines to print for each kind of error.
const MAX_PRINTED_LINES: usize = 40;

/// A sorted list of nodes, each as a cluster index and a node index.
type NodeList = Vec<(usize, usize)>;

/// An error in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AnswerError {
    /// No response, or a response without addresses.
    Empty,
    /// A node that is drained, or has been unusable for this client for longer than the TTL.
    DownNode,
    /// The client was sent to another cluster, although nothing changed for it.
    WrongCluster,
}

/// The simulated clients and the log of their answers.
pub(crate) struct SimulatedClients<'t> {
    history: &'t Mutex<StateHistory>,
    servers: Vec<SocketAddr>,
    /// Each client's ranked list of clusters.
    ranked: Vec<Vec<usize>>,
    start: Instant,
    queries_sent: AtomicU64,
    /// For each kind of error, the seconds in which it occurred, with one description per second.
    errors: Mutex<BTreeMap<AnswerError, BTreeMap<u64, String>>>,
    /// Every change of an answer, with its time.
    log: Mutex<Vec<String>>,
}

/// Queries `server` once for each of `clients`. Returns the nodes in each answer, or `None` where no response
/// arrived.
pub(crate) fn query_as_clients(server: SocketAddr, clients: Range<usize>) -> Vec<Option<NodeList>> {
    let socket = connect_udp(server);
    let mut answers = vec![None; clients.len()];
    let first = clients.start;
    for client in clients {
        let question = TestQuery::new("play.live.example.com.", "A")
            .with_subnet(&format!("{}/24", client_network(client)));
        let mut query = question.to_bytes();
        query[..2].copy_from_slice(&(client as u16).to_be_bytes());
        // Sending fails if an earlier query was refused.
        let _ = socket.send(&query);
    }
    let end = Instant::now() + RESPONSE_TIMEOUT;
    let mut buf = [0; 4096];
    while answers.iter().any(Option::is_none) {
        let remaining = end.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            break;
        }
        socket.set_read_timeout(Some(remaining)).unwrap();
        let Ok(len) = socket.recv(&mut buf) else { break };
        let answer = TestResponse::parse(&buf[..len], None);
        let node = |address: IpAddr| match address {
            IpAddr::V4(v4) => find_node(v4).expect("the address belongs to a node"),
            IpAddr::V6(_) => panic!("{address} in an answer for A"),
        };
        let mut nodes: NodeList = answer.addresses().into_iter().map(node).collect();
        nodes.sort_unstable();
        answers[usize::from(u16::from_be_bytes([buf[0], buf[1]])) - first] = Some(nodes);
    }
    answers
}

/// Formats nodes as in `fra-0 fra-1`.
fn format_nodes(nodes: Option<&NodeList>) -> String {
    let join_names = |nodes: &NodeList| {
        let names: Vec<_> =
            nodes.iter().map(|(cluster, node)| format!("{}-{node}", CLUSTERS[*cluster].0)).collect();
        names.join(" ")
    };
    nodes.map_or_else(|| "no answer".into(), join_names)
}

impl<'t> SimulatedClients<'t> {
    pub(crate) fn new(
        history: &'t Mutex<StateHistory>,
        servers: Vec<SocketAddr>,
        ranked: Vec<Vec<usize>>,
    ) -> SimulatedClients<'t> {
        let (queries_sent, errors, log) = (AtomicU64::new(0), Mutex::default(), Mutex::default());
        SimulatedClients { history, servers, ranked, start: Instant::now(), queries_sent, errors, log }
    }

    /// Queries `server` and checks its answers until `stop` is set.
    pub(crate) fn monitor_server(&self, server: usize, stop: &AtomicBool) {
        let mut last = vec![None; CLUSTERS.len()];
        while !stop.load(Ordering::Relaxed) {
            if self.history.lock().unwrap().current().is_running(server) {
                let answers = query_as_clients(self.servers[server], 0..CLUSTERS.len());
                for (client, answer) in answers.iter().enumerate() {
                    self.check_answer(server, client, answer.as_ref());
                    if last[client] != *answer {
                        self.log_line(&format!(
                            "ns{} to {}: {}",
                            server + 1,
                            CLUSTERS[client].1,
                            format_nodes(answer.as_ref())
                        ));
                    }
                }
                last = answers;
            }
            thread::sleep(PAUSE);
        }
    }

    /// Adds a timestamped line to the log.
    pub(crate) fn log_line(&self, message: &str) {
        self.log.lock().unwrap().push(format!("{:6.1} s  {message}", self.start.elapsed().as_secs_f64()));
    }

    /// Counts an answer, and logs it if it is wrong.
    fn check_answer(&self, server: usize, client: usize, answer: Option<&NodeList>) {
        self.queries_sent.fetch_add(1, Ordering::Relaxed);
        let history = self.history.lock().unwrap();
        let Some(error) = self.classify_error(&history, server, client, answer) else { return };
        let now = history.current();
        let expected = now.expected_answer(server, client, &self.ranked[client]);
        let message = format!(
            "{error:?}: ns{} to {}: {}; expected: {} {:?}; {:?}",
            server + 1,
            CLUSTERS[client].1,
            format_nodes(answer),
            CLUSTERS[expected.cluster].0,
            expected.nodes,
            now.faults
        );
        self.log_line(&message);
        let second = self.start.elapsed().as_secs();
        self.errors.lock().unwrap().entry(error).or_default().entry(second).or_insert(message);
    }

    /// Compares an answer with the expected answers for all fault states within the last TTL. Returns the
    /// error, if any.
    fn classify_error(
        &self,
        history: &StateHistory,
        server: usize,
        client: usize,
        answer: Option<&NodeList>,
    ) -> Option<AnswerError> {
        let (states, region) = (history.recent_states(Instant::now()), cluster_region(client));
        let nodes = match answer {
            None if states.iter().any(|state| !state.is_running(server)) => return None,
            Some(nodes) if !nodes.is_empty() => nodes,
            _ => return Some(AnswerError::Empty),
        };
        let expected: Vec<ExpectedAnswer> =
            states.iter().map(|state| state.expected_answer(server, client, &self.ranked[client])).collect();
        let matches_answer = |expected: &ExpectedAnswer| {
            nodes.iter().all(|(cluster, node)| *cluster == expected.cluster && expected.nodes.contains(node))
        };
        // If no client of the region can reach the server, any answer is acceptable.
        if expected.iter().any(matches_answer) || !history.current().can_query(region, server) {
            return None;
        }
        let works = |(cluster, node): &(usize, usize)| {
            let is_drained = |state: &FleetState<'_>| state.drained[server] >> cluster & 1 == 1;
            states.iter().any(|state| {
                state.is_node_reachable(NetworkEndpoint::Clients(region), *cluster, *node)
                    && !is_drained(state)
            })
        };
        if !nodes.iter().all(works) {
            return Some(AnswerError::DownNode);
        }
        // While a server detects a fault node by node, affected clients may get any working node.
        let is_same = |other: &ExpectedAnswer| {
            (other.cluster, other.usability) == (expected[0].cluster, expected[0].usability)
        };
        expected.iter().all(is_same).then_some(AnswerError::WrongCluster)
    }

    /// Queries all running servers, and describes each answer that differs from the expected answer after
    /// convergence.
    pub(crate) fn find_unconverged_answers(&self) -> Vec<String> {
        let mut mismatches = Vec::new();
        for server in 0..self.servers.len() {
            if !self.history.lock().unwrap().current().is_running(server) {
                continue;
            }
            let answers = query_as_clients(self.servers[server], 0..CLUSTERS.len());
            let history = self.history.lock().unwrap();
            let state = history.current();
            for (client, answer) in answers
                .iter()
                .enumerate()
                .filter(|(client, _)| state.can_query(cluster_region(*client), server))
            {
                let expected = state.expected_answer(server, client, &self.ranked[client]);
                let nodes: NodeList = expected.nodes.iter().map(|node| (expected.cluster, *node)).collect();
                if answer.as_ref() != Some(&nodes) {
                    let (actual, wanted) = (format_nodes(answer.as_ref()), format_nodes(Some(&nodes)));
                    mismatches.push(format!(
                        "ns{} to {}: got {actual}, expected {wanted}",
                        server + 1,
                        CLUSTERS[client].1
                    ));
                }
            }
        }
        mismatches
    }

    /// Returns the number of seconds in which any client had this `error`.
    pub(crate) fn seconds_with_error(&self, error: AnswerError) -> usize {
        self.errors.lock().unwrap().get(&error).map_or(0, BTreeMap::len)
    }

    /// Returns the log of all answer changes.
    pub(crate) fn format_log(&self) -> String {
        self.log.lock().unwrap().join("\n")
    }
}

impl fmt::Display for SimulatedClients<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [empty, down, moved] = [AnswerError::Empty, AnswerError::DownNode, AnswerError::WrongCluster]
            .map(|error| self.seconds_with_error(error));
        write!(
            f,
            "{} answers in {}s; seconds with a missing or empty answer: {empty}, with an unusable node: \
             {down}, with needless rerouting: {moved}",
            self.queries_sent.load(Ordering::Relaxed),
            self.start.elapsed().as_secs(),
        )?;
        let errors = self.errors.lock().unwrap();
        let mut lines = errors.values().flat_map(|seconds| seconds.iter().take(MAX_PRINTED_LINES));
        lines.try_for_each(|(second, message)| write!(f, "\n  {second:3} s  {message}"))
    }
}
