//! Mock web servers on loopback that each serve a live playlist and fail on command. Also tracks their actual
//! state.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// The number of clusters, and the number of nodes per cluster.
pub(crate) const CLUSTERS: usize = 8;
pub(crate) const NODES: usize = 3;
/// How long an unanswered connection is kept open.
const HANG_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeState {
    /// Responds normally.
    Healthy,
    /// The port is closed.
    Down,
    /// Accepts connections but never responds.
    Hung,
    /// Responds with 503.
    Failing,
    /// One of two workers responds with 503.
    PartlyFailing,
    /// Responds, but the playlist does not advance.
    StalePlaylist,
}

/// The service that a viewer requests from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewerService {
    /// Needs any successful response.
    Play,
    /// Needs a playlist that advances.
    Stream,
}

impl ViewerService {
    /// Returns whether a node in `state` provides this service.
    fn is_available_in(self, state: NodeState) -> bool {
        state == NodeState::Healthy || (self, state) == (ViewerService::Play, NodeState::StalePlaylist)
    }
}

/// A node's state and the time at which the node entered it.
type TimedState = (NodeState, Instant);

/// The mock web servers of all nodes.
#[derive(Debug)]
pub(crate) struct MockBackends {
    pub(crate) port: u16,
    states: Vec<watch::Sender<TimedState>>,
    /// Whether each node has ever failed, in which case it may be in hold-down.
    has_failed: Vec<AtomicBool>,
    _runtime: Runtime,
}

/// Returns the IP address of a node.
pub(crate) fn node_address(cluster: usize, node: usize) -> IpAddr {
    Ipv4Addr::new(127, 90, cluster as u8 + 1, node as u8 + 1).into()
}

/// Returns the cluster index and node index of the node with `address`.
pub(crate) fn find_node(address: IpAddr) -> Option<(usize, usize)> {
    (0..CLUSTERS * NODES)
        .map(|index| (index / NODES, index % NODES))
        .find(|(c, n)| self::node_address(*c, *n) == address)
}

impl MockBackends {
    /// Starts all nodes in the healthy state.
    pub(crate) fn start(port: u16) -> MockBackends {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let (runtime, start) = (runtime.unwrap(), Instant::now());
        let states = (0..CLUSTERS * NODES).map(|index| {
            let (sender, state) = watch::channel((NodeState::Healthy, start));
            let node = Arc::new(NodeWorkers { start, requests: Default::default() });
            runtime.spawn(run_node(
                SocketAddr::new(node_address(index / NODES, index % NODES), port),
                node,
                state,
            ));
            sender
        });
        let has_failed = (0..CLUSTERS * NODES).map(|_| AtomicBool::new(false)).collect();
        MockBackends { port, states: states.collect(), has_failed, _runtime: runtime }
    }

    /// Changes the state of a node.
    pub(crate) fn set_state(&self, cluster: usize, node: usize, state: NodeState) {
        let index = cluster * NODES + node;
        self.has_failed[index].fetch_or(state != NodeState::Healthy, Ordering::Relaxed);
        self.states[index].send_replace((state, Instant::now()));
    }

    /// Returns how long a node has been providing `service`, or `None` if it is not.
    pub(crate) fn healthy_for(
        &self,
        cluster: usize,
        node: usize,
        service: ViewerService,
    ) -> Option<Duration> {
        let (state, since) = *self.states[cluster * NODES + node].borrow();
        service.is_available_in(state).then(|| since.elapsed())
    }

    /// Returns how long a node has been failing to provide `service`. Returns `None` if the node provides it,
    /// or if the node is only partly failing and may be needed because others in its cluster may be in
    /// hold-down.
    pub(crate) fn unhealthy_for(
        &self,
        cluster: usize,
        node: usize,
        service: ViewerService,
    ) -> Option<Duration> {
        let (state, since) = *self.states[cluster * NODES + node].borrow();
        let has_failed = |other: usize| self.has_failed[cluster * NODES + other].load(Ordering::Relaxed);
        let is_needed =
            state == NodeState::PartlyFailing && (0..NODES).any(|other| other != node && has_failed(other));
        (!service.is_available_in(state) && !is_needed).then(|| since.elapsed())
    }
}

/// State that the workers of a node share.
struct NodeWorkers {
    /// When the playlist started. It advances by one segment per second.
    start: Instant,
    /// The number of requests from each check. With one count, a check could get only the healthy worker's turns.
    requests: [AtomicU32; 2],
}

/// Accepts connections on `addr`, and closes the port while the node is down.
async fn run_node(addr: SocketAddr, node: Arc<NodeWorkers>, mut state: watch::Receiver<TimedState>) {
    loop {
        if state.borrow_and_update().0 == NodeState::Down {
            if state.changed().await.is_err() {
                return;
            }
            continue;
        }
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(addr).unwrap();
        let listener = socket.listen(512).unwrap();
        loop {
            tokio::select! {
                changed = state.changed() => match changed {
                    Ok(()) if state.borrow_and_update().0 == NodeState::Down => break,
                    Ok(()) => {}
                    Err(_) => return,
                },
                Ok((stream, _)) = listener.accept() => {
                    tokio::spawn(handle_request(stream, Arc::clone(&node), state.clone()));
                }
            }
        }
    }
}

/// Reads one request and responds according to the node's state.
async fn handle_request(
    mut stream: TcpStream,
    node: Arc<NodeWorkers>,
    mut state: watch::Receiver<TimedState>,
) {
    let mut request = [0; 2048];
    let length = stream.read(&mut request).await.unwrap_or(0);
    let (current, since) = *state.borrow_and_update();
    let check = usize::from(request.starts_with(b"GET / "));
    let is_broken = node.requests[check].fetch_add(1, Ordering::Relaxed) % 2 == 1;
    let status = match current {
        NodeState::Failing => "503 Service Unavailable",
        NodeState::PartlyFailing if is_broken => "503 Service Unavailable",
        NodeState::Healthy | NodeState::PartlyFailing | NodeState::StalePlaylist => "200 OK",
        NodeState::Hung | NodeState::Down => {
            let _ = tokio::time::timeout(HANG_TIMEOUT, state.changed()).await;
            return;
        }
    };
    let playlist_time = if current == NodeState::StalePlaylist { since } else { Instant::now() };
    let body = match request[..length].starts_with(b"GET /live.m3u8") {
        true => build_playlist((playlist_time - node.start).as_secs()),
        // One MPEG-TS packet, which also serves as the body of the HTTP check.
        false => format!("G{}", "\0".repeat(187)),
    };
    let length = body.len();
    let response =
        format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
    let _ = stream.write_all(response.as_bytes()).await;
}

/// Returns a live playlist that starts at media sequence number `first`.
fn build_playlist(first: u64) -> String {
    let segments: String = (first..first + 3).map(|number| format!("#EXTINF:1.0,\n{number}.ts\n")).collect();
    format!("#EXTM3U\n#EXT-X-VERSION:3\n#EXT-X-TARGETDURATION:1\n#EXT-X-MEDIA-SEQUENCE:{first}\n{segments}")
}
