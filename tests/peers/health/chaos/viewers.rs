//! Simulates viewers worldwide that each query once per second, and checks their answers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::backends::{CLUSTERS, MockBackends, NODES, ViewerService, find_node};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::server_process::{connect_udp, udp_exchange};
use crate::support::stall_detector::StallDetector;

/// The number of viewer networks.
const NETWORKS: usize = 410;
/// One in this many viewers requests the stream.
const STREAM_VIEWER_RATIO: usize = 5;
/// The TTL of the services.
const TTL: Duration = Duration::from_secs(20);
/// The time within which a recovered node must be back in rotation: `rise` successes one interval apart, up
/// to one interval before the first, and a margin for the test machine.
const RECOVERY_DEADLINE: Duration = Duration::from_millis(7500);
/// Only responses that arrive within this time have a timestamp accurate enough to compare with the report.
const MAX_RESPONSE_TIME: Duration = Duration::from_millis(100);
/// The maximum number of error messages to print.
const MAX_MESSAGES: usize = 20;

/// Whether an operator has drained each cluster, and when that last changed.
#[derive(Debug, Default)]
pub(crate) struct DrainTracker(Mutex<BTreeMap<usize, (bool, Option<Instant>)>>);

impl DrainTracker {
    /// Records that `cluster` was drained or that its drain was cleared.
    pub(crate) fn set_drained(&self, cluster: usize, is_drained: bool) {
        self.0.lock().unwrap().insert(cluster, (is_drained, Some(Instant::now())));
    }

    /// Returns whether `cluster` is drained or was drained within the last second.
    fn is_drained(&self, cluster: usize) -> bool {
        let entry = self.0.lock().unwrap().get(&cluster).copied();
        entry.is_some_and(|(is_drained, since)| {
            is_drained || since.is_some_and(|since| since.elapsed().as_secs() < 1)
        })
    }
}

/// An error in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AnswerError {
    /// No response, or a response without addresses.
    Empty,
    /// An address that has been down for longer than the TTL.
    DownNode,
    /// Another cluster, although the viewer's usual cluster has a working node.
    WrongCluster,
}

/// The answer that a viewer received.
#[derive(Debug)]
pub(crate) struct ViewerAnswer {
    /// When the answer arrived, relative to the start of the run.
    pub(crate) time: Duration,
    /// The viewer's usual cluster.
    pub(crate) home_cluster: usize,
    pub(crate) service: ViewerService,
    pub(crate) cluster: usize,
    pub(crate) nodes: Vec<usize>,
}

/// All simulated viewers, and the errors in their answers.
pub(crate) struct SimulatedViewers {
    socket: UdpSocket,
    queries: Vec<TestQuery>,
    /// The usual cluster of each viewer.
    home_clusters: Vec<usize>,
    /// The seconds in which each kind of error occurred for any viewer.
    error_seconds: BTreeMap<AnswerError, Vec<u64>>,
    messages: Vec<String>,
    seconds: u64,
    queries_sent: u64,
    stall_detector: StallDetector,
    /// All answers that arrived quickly enough for their time to be known.
    pub(crate) answers: Vec<ViewerAnswer>,
}

/// Returns a viewer's subnet, which is in one of the blocks that the geofeed locates near a cluster.
fn viewer_subnet(viewer: usize) -> String {
    let (cluster, low) = (viewer % CLUSTERS, viewer / CLUSTERS);
    format!("{}/24", Ipv4Addr::from(11 << 24 | (cluster as u32) << 20 | (low as u32) << 8))
}

/// Returns the service that a viewer requests.
fn viewer_service(viewer: usize) -> ViewerService {
    if (viewer / CLUSTERS).is_multiple_of(STREAM_VIEWER_RATIO) {
        ViewerService::Stream
    } else {
        ViewerService::Play
    }
}

impl SimulatedViewers {
    /// Creates the viewers and determines the usual cluster of each. All nodes must be healthy.
    pub(crate) fn new(server: SocketAddr) -> SimulatedViewers {
        let build_query = |viewer| {
            let name = match viewer_service(viewer) {
                ViewerService::Play => "play.live.example.com.",
                ViewerService::Stream => "stream.live.example.com.",
            };
            TestQuery::new(name, "A").with_subnet(&viewer_subnet(viewer))
        };
        let mut viewers = SimulatedViewers {
            socket: connect_udp(server),
            queries: (0..NETWORKS).map(build_query).collect(),
            home_clusters: Vec::new(),
            error_seconds: BTreeMap::new(),
            messages: Vec::new(),
            seconds: 0,
            queries_sent: 0,
            stall_detector: StallDetector::start(),
            answers: Vec::new(),
        };
        viewers.socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let home_clusters = (0..NETWORKS)
            .map(|viewer| viewers.resolve_viewer(viewer).expect("every client gets an address").0);
        viewers.home_clusters = home_clusters.collect();
        let count_viewers =
            |cluster| viewers.home_clusters.iter().filter(|home_cluster| **home_cluster == cluster).count();
        assert!(
            (0..CLUSTERS).all(|cluster| count_viewers(cluster) > NETWORKS / CLUSTERS / 2),
            "{:?}",
            viewers.home_clusters
        );
        viewers
    }

    /// Returns the detector of test machine stalls.
    pub(crate) fn stall_detector(&self) -> &StallDetector {
        &self.stall_detector
    }

    /// Returns how long the test machine stalled within the last `window`.
    fn recent_stall_time(&self, window: Duration) -> Duration {
        let now = Instant::now();
        self.stall_detector.stall_time(now.checked_sub(window).unwrap_or(now), now)
    }

    /// Queries as `viewer`. Returns the cluster and nodes in the answer, or `None` if it contains no address.
    fn resolve_viewer(&mut self, viewer: usize) -> Option<(usize, Vec<usize>)> {
        self.queries_sent += 1;
        let mut query = self.queries[viewer].to_bytes();
        query[..2].copy_from_slice(&(self.queries_sent as u16).to_be_bytes());
        let answer = TestResponse::parse(&udp_exchange(&self.socket, &query).ok()?, None);
        let nodes: Vec<_> = answer.addresses().into_iter().filter_map(find_node).collect();
        Some((nodes.first()?.0, nodes.iter().map(|(_, node)| *node).collect()))
    }

    /// Sends one query per viewer, and checks the answers against the actual state of `backends`.
    pub(crate) fn query_and_check(&mut self, backends: &MockBackends, drains: &DrainTracker, start: Instant) {
        for viewer in 0..NETWORKS {
            let (home_cluster, service) = (self.home_clusters[viewer], viewer_service(viewer));
            let (sent_at, answer, time) = (start.elapsed(), self.resolve_viewer(viewer), start.elapsed());
            let timely = answer.clone().filter(|_| time - sent_at < MAX_RESPONSE_TIME);
            self.answers.extend(timely.map(|(cluster, nodes)| ViewerAnswer {
                time,
                home_cluster,
                service,
                cluster,
                nodes,
            }));
            let error = match answer {
                None => Some((AnswerError::Empty, String::new())),
                Some((cluster, nodes)) => {
                    let down = nodes.iter().find(|node| {
                        backends
                            .unhealthy_for(cluster, **node, service)
                            .is_some_and(|unhealthy| unhealthy > TTL)
                    });
                    let healthy = (0..NODES).find(|node| {
                        let healthy = backends.healthy_for(home_cluster, *node, service);
                        healthy.is_some_and(|healthy| {
                            healthy > RECOVERY_DEADLINE + self.recent_stall_time(healthy)
                        })
                    });
                    match (down, healthy) {
                        (Some(node), _) => {
                            Some((AnswerError::DownNode, format!("node {node} of cluster {cluster}")))
                        }
                        (None, Some(node)) if cluster != home_cluster && !drains.is_drained(home_cluster) => {
                            Some((
                                AnswerError::WrongCluster,
                                format!("got cluster {cluster}, although node {node} is healthy"),
                            ))
                        }
                        _ => None,
                    }
                }
            };
            let Some((error, message)) = error else { continue };
            let seconds = self.error_seconds.entry(error).or_default();
            if seconds.last() != Some(&self.seconds) {
                seconds.push(self.seconds);
                if self.messages.len() < MAX_MESSAGES {
                    self.messages.push(format!(
                        "{}s: {error:?} for a client of cluster {home_cluster}: {message}",
                        self.seconds
                    ));
                }
            }
        }
        self.seconds += 1;
    }

    /// Returns the number of seconds in which any viewer had this `error`.
    pub(crate) fn seconds_with_error(&self, error: AnswerError) -> usize {
        self.error_seconds.get(&error).map_or(0, Vec::len)
    }
}

impl fmt::Display for SimulatedViewers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [empty, down, far] = [AnswerError::Empty, AnswerError::DownNode, AnswerError::WrongCluster]
            .map(|error| self.seconds_with_error(error));
        write!(
            f,
            "{}s, {NETWORKS} client networks, {} answers; seconds with an empty answer: {empty}, with a node \
             down for longer than the TTL: {down}, with needless rerouting: {far}",
            self.seconds, self.queries_sent
        )?;
        self.messages.iter().try_for_each(|message| write!(f, "\n  {message}"))
    }
}
