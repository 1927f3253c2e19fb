//! Gossip replication: each server writes its own values, and chitchat spreads them to all others, including
//! through intermediate servers.
//!
//! chitchat sends a server's values in write order, as many as fit into a 64 KiB message. A value too large
//! for any message would block all later ones forever, so values longer than [`MAX_ENTRY_LEN`] are never
//! written.
//! Urgent values, such as operator commands and the votes on a few clusters, must not wait behind thousands of
//! others, so they are also pushed directly to connected servers:
//!
//! ```text
//! all values ------------> chitchat --> peers' chitchat --> GossipSinks::gossip
//! Expedited, Immediate --> transport ---------------------> GossipSinks::direct   stamps identify the newest copy
//! ```
//!
//! chitchat runs as a single task. If a message makes it panic, it restarts with the same values, and nothing
//! else is affected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};
use std::panic::catch_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable, FailureDetectorConfig,
    Serializable, spawn_chitchat,
};
use tokio::sync::{Mutex, mpsc};

use super::credentials::FleetSigner;
pub use super::direct_push::PushKind;
use super::direct_push::{PushFrameBuilder, parse_push_frame};
use super::mesh::PeerMessage;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::wire::digest::stable_digest;
use steerdns_core::fleet::gossip_entry::{GossipEntry, GossipPriority, MAX_ENTRY_LEN};
use steerdns_core::fleet::members::restamp_values;

/// The interval between gossip rounds.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);
/// How many servers to gossip with immediately about a [`GossipPriority::High`] value. They relay it to the
/// rest.
const URGENT_FANOUT: usize = 12;
/// How long chitchat remembers a failed server or a deleted value.
const TOMBSTONE_RETENTION: Duration = Duration::from_mins(15);
/// The maximum total size of all servers' values in the engine. Only a malfunctioning fleet member could
/// reach it.
const MAX_STATE_BYTES: usize = 512 << 20;
/// How often [`MAX_STATE_BYTES`] is checked.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// After this process was suspended for longer, the engine restarts, because chitchat would make up every missed round.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The delay before the engine restarts.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// chitchat's cluster ID. All fleets use the same one, since certificates keep them apart.
const CLUSTER_ID: &str = "steerdns";

/// The callbacks and channel through which gossip exchanges messages with other servers.
pub struct GossipTransport {
    /// Sends a message to one server. The message may be dropped.
    pub send: SendFn,
    /// Pushes a frame to the connected servers, and returns those that it was not sent to.
    pub broadcast: BroadcastFn,
    /// Closes the connection to a server that sent a malformed message, with a reason.
    pub disconnect: DisconnectFn,
    /// Incoming messages, with the names of their senders.
    pub inbox: mpsc::Receiver<PeerMessage>,
}

pub type SendFn = Box<dyn Fn(&str, Vec<u8>) + Send + Sync>;
pub type BroadcastFn = Box<dyn Fn(Vec<u8>, PushKind) -> Vec<Arc<str>> + Send + Sync>;
pub type DisconnectFn = Box<dyn Fn(&str, &str) + Send + Sync>;

/// The channels that receive other servers' values. A value sent to `direct` may arrive again on `gossip`.
#[derive(Clone, Debug)]
pub struct GossipSinks {
    /// Receives the values that were pushed directly.
    pub direct: mpsc::UnboundedSender<GossipEntry>,
    /// Receives all values as gossip delivers them.
    pub gossip: mpsc::UnboundedSender<GossipEntry>,
}

#[derive(Debug)]
enum EngineRequest {
    Publish { key: String, value: String, priority: GossipPriority },
    Delete(String),
    SyncWith(Arc<str>),
    Restart { signer: FleetSigner, first_stamp: u64, clock: u64 },
}

/// A handle for publishing this server's values to the fleet.
#[derive(Clone, Debug)]
pub struct GossipHandle {
    requests: mpsc::UnboundedSender<EngineRequest>,
    /// The generation of the running engine.
    generation: Arc<AtomicU64>,
}

impl GossipHandle {
    /// `generation` identifies this run of the server and must be higher than in any previous run.
    pub fn start(
        name: Arc<str>,
        generation: u64,
        transport: GossipTransport,
        sinks: GossipSinks,
    ) -> GossipHandle {
        let (requests, request_rx) = mpsc::unbounded_channel();
        let generation = Arc::new(AtomicU64::new(generation));
        let shared = Arc::clone(&generation);
        tokio::spawn(supervise_engine(name, shared, transport, sinks, request_rx));
        GossipHandle { requests, generation }
    }

    /// Publishes a value to the other servers. An entry longer than [`MAX_ENTRY_LEN`] is rejected and logged,
    /// and the previous value stays.
    pub fn publish(&self, key: impl Into<String>, value: String, priority: GossipPriority) {
        // This fails only during shutdown.
        let _ = self.requests.send(EngineRequest::Publish { key: key.into(), value, priority });
    }

    /// Deletes a value from the engines of all servers. Their [`GossipSinks`] receive nothing.
    pub fn delete(&self, key: String) {
        let _ = self.requests.send(EngineRequest::Delete(key));
    }

    /// Starts a gossip round with server `name` immediately.
    pub fn sync_with(&self, name: &Arc<str>) {
        let _ = self.requests.send(EngineRequest::SyncWith(Arc::clone(name)));
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Restarts the engine with a generation above `clock`, and publishes all values again, signed by
    /// `signer` with version numbers from `first_stamp`. Peers then accept the values even if they ignored
    /// them as outdated before.
    pub fn restart_ahead(&self, signer: FleetSigner, first_stamp: u64, clock: u64) {
        let _ = self.requests.send(EngineRequest::Restart { signer, first_stamp, clock });
    }
}

/// Returns the synthetic address that identifies server `name` in chitchat. Nothing connects to it: messages
/// are routed by name, so a server may change its real address or have none.
fn synthetic_address(name: &str) -> SocketAddr {
    let [a, b, c, d] = [48, 32, 16, 0].map(|shift| (stable_digest([name.as_bytes()]) >> shift) as u16);
    SocketAddr::new(Ipv6Addr::new(0xfd00, 0, 0, 0, a, b, c, d).into(), 1)
}

/// Runs the engine until all handles are dropped. Restarts it on request, if it fails or if its state grows
/// too large, each time with a higher generation, which it stores in `last_generation`.
async fn supervise_engine(
    name: Arc<str>,
    last_generation: Arc<AtomicU64>,
    GossipTransport { send, broadcast, disconnect, inbox }: GossipTransport,
    sinks: GossipSinks,
    mut request_rx: mpsc::UnboundedReceiver<EngineRequest>,
) {
    let direct = sinks.direct;
    let inbox = Mutex::new(inbox);
    let names = Default::default();
    let transport = ChitchatTransport(Arc::new(TransportState { send, disconnect, inbox, direct, names }));
    let mut local = LocalValues::default();
    loop {
        let generation = last_generation.fetch_add(1, Ordering::Relaxed) + 1;
        let values = local.values.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        let engine = match spawn_chitchat(chitchat_config(&name, generation), values, &transport).await {
            Ok(engine) => engine,
            Err(error) => {
                tracing::error!("failed to start gossip: {error:#}");
                tokio::time::sleep(RESTART_DELAY).await;
                continue;
            }
        };
        let listener = {
            let gossip_sink = sinks.gossip.clone();
            let name = Arc::clone(&name);
            engine.chitchat().lock().await.subscribe_event("", move |event| {
                if event.node.node_id != name {
                    let owner = Arc::clone(&event.node.node_id);
                    let generation = event.node.generation_id;
                    let key = event.key.to_owned();
                    let value = event.value.to_owned();
                    let _ = gossip_sink.send(GossipEntry { owner, generation, key, value });
                }
            })
        };
        // After a restart, the engine has no peers of its own.
        transport.0.known_peers().iter().for_each(|name| _ = engine.gossip(synthetic_address(name)));
        let ended = engine.termination_watcher();
        tokio::select! {
            ended = ended => {
                let reason = ended.err().map(|error| format!("{error:#}")).unwrap_or_default();
                tracing::error!("gossip stopped unexpectedly and will be restarted: {reason}");
            }
            () = wait_for_size_limit(&engine) => {
                tracing::error!(
                    "the fleet's gossip state exceeds {} MiB; restarting gossip", MAX_STATE_BYTES >> 20
                );
                engine.abort();
            }
            () = wait_for_pause() => {
                last_generation.fetch_max(crate::clock::read_clocks().unix_micros(), Ordering::Relaxed);
                engine.abort();
                continue;
            }
            restart = handle_requests(&engine, &mut request_rx, &mut local, &transport.0, &broadcast) => {
                let Some(clock) = restart else { return };
                last_generation.fetch_max(clock, Ordering::Relaxed);
                engine.abort();
                continue;
            }
        }
        drop(listener);
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

async fn wait_for_pause() {
    loop {
        let started_at = tokio::time::Instant::now();
        tokio::time::sleep(GOSSIP_INTERVAL).await;
        if started_at.elapsed() > PAUSE_MAX {
            return;
        }
    }
}

/// Completes once the values of all servers exceed `MAX_STATE_BYTES`. Checks periodically.
async fn wait_for_size_limit(engine: &ChitchatHandle) {
    loop {
        tokio::time::sleep(SIZE_CHECK_INTERVAL).await;
        let engine = engine.chitchat();
        let engine = engine.lock().await;
        let values = engine.node_states().values().flat_map(|state| state.key_values());
        if values.map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_STATE_BYTES {
            return;
        }
    }
}

/// The values that this server has published.
#[derive(Default)]
struct LocalValues {
    values: BTreeMap<String, String>,
    /// The keys whose last value was rejected as too long.
    rejected_keys: BTreeSet<String>,
}

impl LocalValues {
    /// Returns whether the entry is small enough to publish. Logs only the first of consecutive rejections
    /// for a key.
    fn check_entry_size(&mut self, key: &str, value: &str) -> bool {
        let len = key.len() + value.len();
        if len <= MAX_ENTRY_LEN {
            self.rejected_keys.remove(key);
            return true;
        }
        if self.rejected_keys.insert(key.to_owned()) {
            tracing::error!(
                "cannot publish `{key}` to the fleet: the entry is {len} bytes, but the limit is {MAX_ENTRY_LEN}"
            );
        }
        false
    }
}

/// Returns the clock value that the next generation must exceed if a restart is requested, or `None` when the
/// last [`GossipHandle`] is dropped.
async fn handle_requests(
    engine: &ChitchatHandle,
    request_rx: &mut mpsc::UnboundedReceiver<EngineRequest>,
    local: &mut LocalValues,
    shared: &TransportState,
    broadcast: &BroadcastFn,
) -> Option<u64> {
    let mut requests = Vec::new();
    let mut fanout_start = 0;
    while request_rx.recv_many(&mut requests, 1000).await > 0 {
        let mut entries = Vec::new();
        let mut is_any_urgent = false;
        let mut restart_clock = None;
        let mut required = PushFrameBuilder::new(engine.chitchat_id().generation_id);
        let mut optional = PushFrameBuilder::new(engine.chitchat_id().generation_id);
        for request in requests.drain(..) {
            match request {
                EngineRequest::Publish { key, value, priority } => {
                    if !local.check_entry_size(&key, &value) {
                        continue;
                    }
                    match priority {
                        GossipPriority::Normal => {}
                        GossipPriority::High => is_any_urgent = true,
                        GossipPriority::Expedited => {
                            optional.push_entry(&key, &value);
                            is_any_urgent = true;
                        }
                        GossipPriority::Immediate => required.push_entry(&key, &value),
                    }
                    entries.push((key, value));
                }
                EngineRequest::Delete(key) => {
                    entries.retain(|(pending, _)| *pending != key);
                    if local.values.remove(&key).is_some() {
                        engine.chitchat().lock().await.self_node_state().delete(&key);
                    }
                }
                EngineRequest::SyncWith(name) => {
                    shared.register_peer(&name);
                    let _ = engine.gossip(synthetic_address(&name));
                }
                EngineRequest::Restart { signer, first_stamp, clock } => {
                    local.values.extend(std::mem::take(&mut entries));
                    restamp_values(&signer, &mut local.values, first_stamp);
                    restart_clock = Some(clock);
                }
            }
        }
        if restart_clock.is_some() {
            local.values.extend(entries);
            return restart_clock;
        }
        if entries.is_empty() {
            continue;
        }

        let mut missed = BTreeSet::new();
        for frame in required.into_frames() {
            missed.extend(broadcast(frame, PushKind::Required));
        }
        for frame in optional.into_frames() {
            broadcast(frame, PushKind::Optional);
        }

        {
            let engine = engine.chitchat();
            let mut engine = engine.lock().await;
            for (key, value) in &entries {
                engine.self_node_state().set(key, value);
            }
        }
        local.values.extend(entries);
        missed.iter().for_each(|name| _ = engine.gossip(synthetic_address(name)));
        if is_any_urgent {
            let peers = shared.known_peers();
            fanout_start = if peers.is_empty() { 0 } else { (fanout_start + URGENT_FANOUT) % peers.len() };
            for name in peers.iter().cycle().skip(fanout_start).take(peers.len().min(URGENT_FANOUT)) {
                let _ = engine.gossip(synthetic_address(name));
            }
        }
    }
    None
}

/// Uses no seed nodes and a synthetic address, since messages are routed by name.
fn chitchat_config(name: &Arc<str>, generation: u64) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(Arc::clone(name), generation, synthetic_address(name)),
        cluster_id: CLUSTER_ID.into(),
        gossip_interval: GOSSIP_INTERVAL,
        listen_addr: synthetic_address(name),
        seed_nodes: Vec::new(),
        failure_detector_config: FailureDetectorConfig {
            initial_interval: GOSSIP_INTERVAL,
            dead_node_grace_period: TOMBSTONE_RETENTION,
            ..FailureDetectorConfig::default()
        },
        marked_for_deletion_grace_period: TOMBSTONE_RETENTION,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// Implements chitchat's transport on top of [`GossipTransport`].
struct ChitchatTransport(Arc<TransportState>);

struct TransportState {
    send: SendFn,
    disconnect: DisconnectFn,
    inbox: Mutex<mpsc::Receiver<PeerMessage>>,
    direct: mpsc::UnboundedSender<GossipEntry>,
    /// Every server that has ever been connected, by synthetic address.
    names: std::sync::Mutex<BTreeMap<SocketAddr, Arc<str>>>,
}

impl TransportState {
    /// Returns the peer's synthetic address.
    fn register_peer(&self, name: &Arc<str>) -> SocketAddr {
        let address = synthetic_address(name);
        lock_ignore_poison(&self.names).entry(address).or_insert_with(|| Arc::clone(name));
        address
    }

    fn known_peers(&self) -> Vec<Arc<str>> {
        lock_ignore_poison(&self.names).values().cloned().collect()
    }
}

struct ChitchatSocket(Arc<TransportState>);

#[async_trait]
impl Transport for ChitchatTransport {
    /// Ignores the address, since no port is bound: messages are routed by server name.
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(ChitchatSocket(Arc::clone(&self.0))))
    }
}

#[async_trait]
impl Socket for ChitchatSocket {
    /// Drops the message if no known server has the synthetic address `to`.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let name = lock_ignore_poison(&self.0.names).get(&to).cloned();
        if let Some(name) = name {
            (self.0.send)(&name, message.serialize_to_vec());
        }
        Ok(())
    }

    /// Forwards directly pushed values instead of returning them, and disconnects a server that sends a
    /// malformed message.
    ///
    /// Cancel-safe: chitchat may drop this future at any time without losing a received message.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        let mut inbox = self.0.inbox.lock().await;
        loop {
            let Some((from, bytes)) = inbox.recv().await else {
                // The server is shutting down.
                return std::future::pending().await;
            };
            let address = self.0.register_peer(&from);
            if let Some(pushed) = parse_push_frame(&from, &bytes) {
                pushed.into_iter().for_each(|entry| _ = self.0.direct.send(entry));
                continue;
            }
            // chitchat may panic on a malformed message instead of returning an error.
            match catch_unwind(|| ChitchatMessage::deserialize(&mut &*bytes)) {
                Ok(Ok(message)) => return Ok((address, message)),
                Ok(Err(_)) | Err(_) => (self.0.disconnect)(&from, "malformed gossip message"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds one side of a transport between two servers: it sends to `to` as `own_name`, and receives from
    /// `inbox`.
    fn test_transport(
        own_name: &'static str,
        to: mpsc::Sender<PeerMessage>,
        inbox: mpsc::Receiver<PeerMessage>,
    ) -> GossipTransport {
        GossipTransport {
            send: Box::new(move |_, frame| _ = to.try_send((own_name.into(), frame))),
            broadcast: Box::new(|_, _| Vec::new()),
            disconnect: Box::new(|_, reason| panic!("{reason}")),
            inbox,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commands_are_pushed_before_votes_and_only_votes_are_optional() {
        let (to_peer, inbox) = mpsc::channel(100);
        let (pushed_tx, mut pushed_rx) = mpsc::unbounded_channel();
        let broadcast: BroadcastFn = Box::new(move |frame, kind| {
            for entry in parse_push_frame(&"ns1".into(), &frame).unwrap() {
                pushed_tx.send((entry.key, kind)).unwrap();
            }
            Vec::new()
        });
        let transport = GossipTransport { broadcast, ..test_transport("ns1", to_peer, inbox) };
        let sink = mpsc::unbounded_channel().0;
        let gossip = GossipHandle::start(
            "ns1".into(),
            1,
            transport,
            GossipSinks { direct: sink.clone(), gossip: sink },
        );

        gossip.publish("normal", String::new(), GossipPriority::Normal);
        gossip.publish("high", String::new(), GossipPriority::High);
        gossip.publish("vote", String::new(), GossipPriority::Expedited);
        gossip.publish("command", String::new(), GossipPriority::Immediate);
        tokio::time::sleep(GOSSIP_INTERVAL).await;

        let pushed: Vec<_> = std::iter::from_fn(|| pushed_rx.try_recv().ok()).collect();
        assert_eq!(pushed, [("command".into(), PushKind::Required), ("vote".into(), PushKind::Optional)]);
    }

    #[tokio::test(start_paused = true)]
    async fn late_peer_receives_all_values_except_the_deleted_ones() {
        for delay in [GOSSIP_INTERVAL, 2 * TOMBSTONE_RETENTION] {
            let (to_early, early_inbox) = mpsc::channel(100);
            let (to_late, late_inbox) = mpsc::channel(100);
            let (gossip, mut received) = mpsc::unbounded_channel();
            let sinks = GossipSinks { direct: gossip.clone(), gossip };
            let start = |name: &'static str, to, inbox| {
                GossipHandle::start(name.into(), 1, test_transport(name, to, inbox), sinks.clone())
            };
            let early = start("early", to_late, early_inbox);
            // These need several messages.
            for number in 0..8100_u32 {
                let value = stable_digest([&number.to_be_bytes()[..]]).to_string();
                early.publish(number.to_string(), value, GossipPriority::Normal);
            }
            tokio::time::sleep(GOSSIP_INTERVAL).await;
            (8000..8100).for_each(|number| early.delete(number.to_string()));
            tokio::time::sleep(GOSSIP_INTERVAL).await;
            tokio::time::advance(delay).await;
            tokio::time::sleep(GOSSIP_INTERVAL).await;
            let late = start("late", to_early, late_inbox);
            late.sync_with(&"early".into());
            tokio::time::sleep(Duration::from_secs(20)).await;
            let entries = std::iter::from_fn(|| received.try_recv().ok());
            let keys: BTreeSet<u32> = entries.map(|entry| entry.key.parse().unwrap()).collect();
            assert!(keys.into_iter().eq(0..8000));
        }
    }
}
