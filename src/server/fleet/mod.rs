//! Connects this server to the other nameservers of its fleet: feeds events to a [`LocalMember`], which makes the
//! decisions, and performs its actions.
//!
//! | module | purpose |
//! | --- | --- |
//! | `handle` | how other tasks reach the fleet, once this server has joined it |
//! | `identity` | this server's name and credentials |
//! | `membership` | applies the member's registry to connections |
//! | `inbound`, `outbound` | apply the peers' operator commands, and issue this server's |
//! | `keys`, `sync_state` | DNSSEC keys, and the saved votes on who generates them |
//! | `status` | `/status`, metrics and alerts |
//! | `histories` | peers' histories, fetched for a report |
//! | `node_surveys` | whether peers have nodes in rotation, for `clear --wait` |
//! | `records` | replication of dynamic records by push and pull |
//!
//! None of this runs without `[fleet]`. Without credentials, the server waits until `steerdns fleet init` or
//! `join` has written them, unless it can issue its own with a shared CA key.

mod handle;
pub(crate) mod histories;
mod inbound;
mod keys;
mod membership;
pub(crate) mod node_surveys;
mod outbound;
mod records;
mod status;
mod sync_state;

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, watch};

pub(crate) use self::handle::FleetHandle;
use crate::alert_inputs::AlertInputs;
use crate::context::{ServerContext, lock_quality};
use crate::identity;
use steerdns_config::server::fleet as files;
use steerdns_core::authority::plan::Plan;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::CurrentTime;
use steerdns_core::fleet::gossip_entry::{GossipEntry, GossipPriority};
use steerdns_core::fleet::join_state::FleetFault;
use steerdns_core::fleet::local::{
    FleetAction, LocalMember, MemberSettings, RENEWED_CERT_PREFIX, StampedValue,
};
use steerdns_core::fleet::members::{CERTIFICATE_KEY, sign_and_split_value};
use steerdns_core::fleet::retention::RetentionPeriods;
use steerdns_core::fleet::signing::Base64Bytes;
use steerdns_core::fleet::signing::MemberVerifier as _;
use steerdns_core::health::detection_bound::VOTE_POLL_INTERVAL;
use steerdns_io::clock::read_clocks;
use steerdns_io::fleet::credentials::{FleetCredentials, FleetSigner};
use steerdns_io::fleet::gossip::{GossipHandle, GossipSinks, GossipTransport};
use steerdns_io::fleet::mesh::{FleetMesh, PeerMessage};
use steerdns_io::state;

/// How often to check the progress of replication.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of received values that are handled before the quorum is rebuilt.
const MAX_BATCH_LEN: usize = 1000;
/// How often to check whether the peers' certificates need renewal.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_hours(1);
/// How often to retry when credentials are missing or the port is in use.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// This server's running membership in its fleet.
#[derive(derive_more::Debug)]
#[debug("Fleet({})", signer.name)]
pub(crate) struct Fleet {
    shared: ServerContext,
    settings: files::FleetConfig,
    signer: FleetSigner,
    gossip: GossipHandle,
    mesh: Arc<FleetMesh>,
    member: Arc<Mutex<LocalMember>>,
    /// Held from an event until its actions have been performed, which keeps them in order. Signing is slow, so
    /// `member` is not locked meanwhile.
    action_lock: Mutex<()>,
    /// Held while an operator command, local or from a peer, is applied and published, but not while it is saved.
    command_lock: tokio::sync::Mutex<()>,
    /// Held for reading while a peer's ACME challenge is applied. Acquire it only under `command_lock`.
    challenge_imports: Arc<tokio::sync::RwLock<()>>,
    /// Held while a peer's DNSSEC key is written to disk.
    key_write_lock: Arc<tokio::sync::Mutex<()>>,
    /// Signals that values have arrived from peers. Wakes tasks that wait for a command to propagate.
    gossip_received: watch::Sender<()>,
    commands_received: Notify,
    heartbeat_sent: Notify,
    /// Says whether a destructive reload is awaiting confirmation.
    alert_inputs: watch::Receiver<Arc<AlertInputs>>,
    replication: records::ReplicationState,
    /// Whether this server has just issued its own certificate, and no peer has accepted that yet.
    may_postdate_admission: AtomicBool,
}

/// What each heartbeat keeps from the previous ones, to avoid slow work.
#[derive(Default)]
struct HeartbeatCache {
    renewal_checked_at: Option<Instant>,
    rule_networks_digest: Option<(Arc<Plan>, u64)>,
}

/// Joins the fleet, retrying until credentials are available, and participates until the server shuts down.
/// `fetch_interval` is the git fetch interval, or zero without a repository. `alert_inputs` says whether a
/// destructive reload is awaiting confirmation, which new peers must know.
pub(crate) async fn run_fleet(
    shared: ServerContext,
    handle: FleetHandle,
    settings: files::FleetConfig,
    fetch_interval: Duration,
    alert_inputs: watch::Receiver<Arc<AlertInputs>>,
) {
    let mut shutdown = shared.shutdown.clone();
    let fleet = async {
        let context = loop {
            match prepare_join(&shared.state_dir, &settings) {
                Ok(context) => break context,
                Err(reason) => shared.stats.state.readiness.raise_fault(FleetFault::NotJoined, &reason),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };

        let (pushed_tx, pushed_rx) = mpsc::unbounded_channel();
        let (gossip_tx, gossip_rx) = mpsc::unbounded_channel();
        let sinks = GossipSinks { direct: pushed_tx, gossip: gossip_tx };
        let fleet = Arc::new(build_fleet(shared, settings, fetch_interval, alert_inputs, context, sinks));
        join_fleet(&fleet, &handle).await;
        run_event_loop(&fleet, pushed_rx, gossip_rx).await;
    };
    tokio::select! {
        () = fleet => {}
        _ = shutdown.wait_for(|shutdown| *shutdown) => {}
    }
}

/// What a server needs to join its fleet, built from valid credentials.
struct JoinContext {
    signer: FleetSigner,
    mesh: Arc<FleetMesh>,
    inbox: mpsc::Receiver<PeerMessage>,
    /// Whether this run has issued the credentials with a shared CA key.
    has_new_credentials: bool,
}

/// Loads this server's credentials, and creates the signer and the mesh from them.
fn prepare_join(state_dir: &Path, settings: &files::FleetConfig) -> Result<JoinContext, String> {
    let stored = identity::read_credentials(state_dir).ok();
    let credentials = Arc::new(identity::load_credentials(state_dir, settings)?);
    let has_new_credentials =
        stored.is_none_or(|stored| stored.own_identity().key != credentials.own_identity().key);
    let port = settings.listen.map(|listen| listen.port());
    let signer = credentials.signer()?;
    let (mesh, inbox) = FleetMesh::new(credentials, port)?;
    Ok(JoinContext { signer, mesh, inbox, has_new_credentials })
}

/// Restores the member's state, and starts gossip.
fn build_fleet(
    shared: ServerContext,
    settings: files::FleetConfig,
    fetch_interval: Duration,
    alert_inputs: watch::Receiver<Arc<AlertInputs>>,
    context: JoinContext,
    sinks: GossipSinks,
) -> Fleet {
    let JoinContext { signer, mesh, inbox, has_new_credentials } = context;
    let send_mesh = Arc::clone(&mesh);
    let broadcast_mesh = Arc::clone(&mesh);
    let disconnect_mesh = Arc::clone(&mesh);
    let wires = GossipTransport {
        send: Box::new(move |to, message| send_mesh.send_to(to, message)),
        broadcast: Box::new(move |message, kind| broadcast_mesh.broadcast_push(message, kind)),
        disconnect: Box::new(move |from, reason| disconnect_mesh.disconnect_peer(from, reason)),
        inbox,
    };

    let saved_state = state::read_fleet_state(&shared.state_dir).unwrap_or_default();
    let stored_sync = state::read_fleet_sync(&shared.state_dir)
        .inspect_err(|error| tracing::error!("{error}"))
        .unwrap_or_default();
    let replication = records::ReplicationState::default();

    let member_settings = MemberSettings {
        name: Arc::clone(&signer.name),
        region: settings.region.as_deref().unwrap_or_default().into(),
        fetch_interval,
        has_shared_ca: settings.ca_key_file.is_some(),
        has_ca_key: mesh.credentials().authority_key.is_some(),
        retention: RetentionPeriods::default(),
    };
    let member = LocalMember::new(member_settings, saved_state, stored_sync, read_clocks());
    let gossip = GossipHandle::start(Arc::clone(&signer.name), member.clock(), wires, sinks);

    Fleet {
        may_postdate_admission: AtomicBool::new(has_new_credentials),
        shared,
        settings,
        signer,
        gossip,
        mesh,
        member: Arc::new(Mutex::new(member)),
        action_lock: Mutex::default(),
        command_lock: tokio::sync::Mutex::default(),
        challenge_imports: Arc::default(),
        key_write_lock: Arc::default(),
        gossip_received: watch::channel(()).0,
        commands_received: Notify::new(),
        heartbeat_sent: Notify::new(),
        alert_inputs,
        replication,
    }
}

/// Publishes this server's first values, and starts the background tasks.
async fn join_fleet(fleet: &Arc<Fleet>, handle: &FleetHandle) {
    fleet.publish_certificate();
    let has_predecessor = fleet.shared.stats.state.readiness.lifecycle().has_predecessor;
    fleet.update(|member, time| {
        if !has_predecessor {
            // The previous run may have stopped during a handover.
            member.end_handover(time);
        }
        member.publish_region(time);
        member.set_peer_addresses(fleet.peer_addresses(), time);
    });
    fleet.restore_commands().await;

    handle.set_joined(Arc::clone(fleet));
    fleet.mesh.set_member(Arc::<Fleet>::downgrade(fleet));
    fleet.enforce_membership();

    tokio::spawn(Arc::clone(fleet).serve_calls());
    tokio::spawn(Arc::clone(fleet).accept_peers());
    tokio::spawn(Arc::clone(fleet).process_commands());
    for peer in &fleet.settings.peers {
        fleet.mesh.start_dialer(peer, None);
    }

    // A peer that receives the first heartbeat assumes that it has this server's keys too.
    Arc::clone(fleet).start_key_sharing().await;
}

/// Handles the peers' values, and publishes this server's heartbeats and votes. Failover depends on this loop, so it
/// must never wait for the disk.
async fn run_event_loop(
    fleet: &Arc<Fleet>,
    mut pushed_rx: mpsc::UnboundedReceiver<GossipEntry>,
    mut gossip_rx: mpsc::UnboundedReceiver<GossipEntry>,
) {
    let mut tick = tokio::time::interval(VOTE_POLL_INTERVAL);
    let mut cache = HeartbeatCache::default();
    let mut last_heartbeat = None::<Instant>;
    let mut pushed = Vec::new();
    let mut gossiped = Vec::new();

    loop {
        tokio::select! {
            // Handle pushed values first, because an outage can produce thousands of gossiped ones.
            biased;
            1.. = pushed_rx.recv_many(&mut pushed, MAX_BATCH_LEN) => {
                for entry in pushed.drain(..) {
                    fleet.update(|member, time| member.receive_pushed(&entry, &*fleet.credentials(), time));
                }
                fleet.gossip_received.send_replace(());
                // A task that this batch woke, such as the one for commands, may be unable to run until this one
                // yields.
                tokio::task::yield_now().await;
            }
            _ = tick.tick() => {
                let snapshot = arc_swap::Guard::into_inner(fleet.shared.snapshot_cell.load());
                fleet.update(|member, time| {
                    member.set_connections(fleet.mesh.connected_peers());
                    member.set_peer_addresses(fleet.peer_addresses(), time);
                    member.publish_votes(&snapshot, time);
                });
                let interval = fleet.member().heartbeat_interval(Instant::now());
                if last_heartbeat.is_none_or(|time| time.elapsed() >= interval) {
                    last_heartbeat = Some(Instant::now());
                    fleet.report_sync_progress();
                    fleet.send_heartbeat(&mut cache).await;
                }
                // Always pause, however long that took. A tick that is always due would starve the peers'
                // values.
                tick.reset();
            }
            count = gossip_rx.recv_many(&mut gossiped, MAX_BATCH_LEN) => {
                if count == 0 {
                    return;
                }
                for entry in gossiped.drain(..) {
                    fleet.update(|member, time| member.receive_gossiped(&entry, &*fleet.credentials(), time));
                }
                // A restart before the next heartbeat must not lose a new peer.
                fleet.persist_state();
                fleet.gossip_received.send_replace(());
            }
        }
        let quorum = fleet.member().update_quorum(read_clocks());
        if let Some(quorum) = quorum
            && !fleet.shared.requests.send_quorum(quorum)
        {
            return;
        }
    }
}

impl Fleet {
    /// Accepts connections from peers if `[fleet]` has a `listen` address. Retries until the address can be
    /// bound.
    async fn accept_peers(self: Arc<Fleet>) {
        let Some(address) = self.settings.listen else { return };
        loop {
            match self.shared.sockets.bind_tcp(address).and_then(TcpListener::from_std) {
                Ok(listener) => {
                    self.shared.stats.state.readiness.clear_fault(FleetFault::NotListening);
                    return Arc::clone(&self.mesh).accept_loop(listener).await;
                }
                Err(error) => {
                    let reason = format!("cannot listen on {address}: {error}");
                    self.shared.stats.state.readiness.raise_fault(FleetFault::NotListening, &reason);
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    pub(crate) fn name(&self) -> Arc<str> {
        Arc::clone(&self.signer.name)
    }

    /// Serves RPC calls from peers, which replicate dynamic records, survey nodes or fetch pages of the event history.
    async fn serve_calls(self: Arc<Fleet>) {
        let mut calls = self.mesh.rpc.subscribe_requests();
        while let Some(call) = calls.recv().await {
            let fleet = Arc::clone(&self);
            tokio::spawn(async move {
                let strip_prefix = |prefix: &str| call.payload.strip_prefix(prefix.as_bytes());
                let reply = if let Some(request) = strip_prefix(records::REQUEST_PREFIX) {
                    fleet.serve_sync(&fleet.get_or_start_peer(&call.from), request).await.unwrap_or_default()
                } else if let Some(request) = strip_prefix(node_surveys::REQUEST_PREFIX) {
                    fleet.serve_survey(request).await.unwrap_or_default()
                } else {
                    fleet.serve_history(&call.payload).await
                };
                fleet.mesh.send_to(&call.from, call.encode_reply(&reply));
            });
        }
    }

    /// Locks the member for a call that produces no actions.
    pub(crate) fn member(&self) -> MutexGuard<'_, LocalMember> {
        let mut member = lock_ignore_poison(&self.member);
        // Connections decide who is reachable only during discovery. Later, each poll is soon enough.
        if member.is_discovering(Instant::now()) {
            member.set_connections(self.mesh.connected_peers());
        }
        member
    }

    /// Passes an event to the member, and performs the resulting actions.
    pub(crate) fn update<T>(&self, event: impl FnOnce(&mut LocalMember, CurrentTime) -> T) -> T {
        let _in_order = lock_ignore_poison(&self.action_lock);
        let mut member = self.member();
        let result = event(&mut member, read_clocks());
        let actions = member.take_actions();
        drop(member);
        actions.into_iter().for_each(|action| self.perform(action));
        result
    }

    fn perform(&self, action: FleetAction) {
        match action {
            FleetAction::Publish(StampedValue { key, stamp, value, priority }) => {
                for (key, value) in sign_and_split_value(&self.signer, &key, stamp, &value) {
                    self.gossip.publish(key, value, priority);
                }
            }
            FleetAction::Delete(key) => self.gossip.delete(key),
            FleetAction::RestartGossip { first_stamp, clock, lag } => {
                self.gossip.restart_ahead(self.signer.clone(), first_stamp, clock);
                let Some(lag) = lag else { return };
                tracing::warn!(
                    "advanced this nameserver's logical clock by {}s because the fleet was ignoring its messages as \
                     outdated; check whether the system clock is behind or was ahead before the last restart, or \
                     whether two nameservers are named `{}`",
                    lag.as_secs().max(1),
                    self.signer.name
                );
            }
            FleetAction::Persist(stored) => {
                self.shared
                    .state_writer
                    .enqueue(state::FLEET_STATE_FILE, move |state| state::write_fleet_state(state, &stored));
            }
            FleetAction::PersistCommands(commands) => {
                self.shared.state_writer.enqueue(state::FLEET_COMMANDS_FILE, move |state| {
                    state::write_fleet_commands(state, &commands)
                });
            }
            FleetAction::EnforceMembership => self.enforce_membership(),
            FleetAction::Dial(name, address) => self.mesh.start_dialer(&address.to_string(), Some(name)),
            FleetAction::ApplyCommands => self.commands_received.notify_one(),
            FleetAction::ImportKey(owner, value) => self.store_peer_key(owner, value),
            FleetAction::InstallCertificate(renewed) => self.install_certificate(&renewed),
            FleetAction::RecordLoad(peer, load) => {
                lock_quality(&self.shared.quality).record_relayed_load(peer, load);
            }
        }
    }

    fn credentials(&self) -> Arc<FleetCredentials> {
        self.mesh.credentials()
    }

    fn publish_certificate(&self) {
        self.gossip.publish(
            CERTIFICATE_KEY,
            self.credentials().certificate.to_base64(),
            GossipPriority::Normal,
        );
    }

    async fn send_heartbeat(&self, cache: &mut HeartbeatCache) {
        self.update(|member, time| member.send_heartbeat(self.gossip.generation(), time));
        self.publish_summary(cache).await;
        self.heartbeat_sent.notify_one();

        // A correction of the clock can invalidate this server's certificate at any time.
        let credentials = self.credentials();
        if let Some(renewed) = credentials.renew_certificate(&credentials.certificate) {
            self.install_certificate(&renewed);
        }
        if cache.renewal_checked_at.is_none_or(|time| time.elapsed() >= RENEWAL_CHECK_INTERVAL) {
            cache.renewal_checked_at = Some(Instant::now());
            self.renew_peer_certificates();
        }
    }

    fn install_certificate(&self, renewed: &Base64Bytes) {
        let readiness = &self.shared.stats.state.readiness;
        match self.mesh.adopt_renewed_certificate(renewed) {
            Ok(true) => readiness.clear_fault(FleetFault::UnusableCertificate),
            Ok(false) => return,
            Err(reason) => return readiness.raise_fault(FleetFault::UnusableCertificate, &reason),
        }
        tracing::info!("renewed this nameserver's fleet certificate");
        self.save_and_publish_certificate();
    }

    fn save_and_publish_certificate(&self) {
        let text = serde_json::to_string_pretty(&*self.credentials()).unwrap_or_default();
        self.shared
            .state_writer
            .enqueue(state::CREDENTIALS_FILE, move |state| state::write_credentials(state, &text));
        self.publish_certificate();
    }

    /// Does nothing without the CA key.
    fn renew_peer_certificates(&self) {
        let credentials = self.credentials();
        let certificates: Vec<(Arc<str>, Base64Bytes)> = self
            .member()
            .peers()
            .iter()
            .map(|(name, peer)| (Arc::clone(name), peer.certificate().clone()))
            .collect();
        for (name, certificate) in certificates {
            if let Some(renewed) = credentials.renew_certificate(&certificate) {
                let key = format!("{RENEWED_CERT_PREFIX}{name}");
                let value = serde_json::to_string(&renewed).unwrap_or_default();
                self.update(|member, time| member.publish(&key, &value, GossipPriority::Normal, time));
            }
        }
    }
}
