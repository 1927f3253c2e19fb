//! Connects this server to the other nameservers of its fleet.
//!
//! ```text
//! SnapshotCell --votes--> gossip --> peers          gossip --peers' votes--> quorum --request--> publisher
//! operator command, once applied --outbound--> gossip --inbound--> peers' publishers, disks and audit logs
//! ```
//!
//! | module | purpose |
//! | --- | --- |
//! | `clock_recovery` | restarts with a logical clock that is behind |
//! | `consistency` | what each server serves, for `/status`, metrics and alerts |
//! | `dedup` | which server sends an alert |
//! | `peer_deliveries` | which alerts the peers have sent |
//! | `takeover` | how long to wait for a peer that is sending an alert |
//! | `evictions` | which server evicts the clients of a node |
//! | `first_sync` | readiness of a server that starts with an empty state directory |
//! | `identity` | this server's name and credentials |
//! | `keys` | DNSSEC keys |
//! | `sync_state` | which server generates missing DNSSEC keys |
//! | `loads` | how much of its capacity each node uses |
//! | `histories` | peers' histories, fetched for a report |
//! | `records` | replication of dynamic records by push and pull |
//!
//! None of this runs without `[fleet]`. Without credentials, the server waits until `steerdns fleet init` or
//! `join` has written them, unless it can issue its own with a shared CA key.
#![allow(clippy::disallowed_methods)] // I/O layer: reads the clock.

mod clock_recovery;
mod consistency;
pub(crate) mod dedup;
mod evictions;
mod first_sync;
pub(crate) mod histories;
pub(crate) mod identity;
mod inbound;
mod join_state;
mod keys;
mod legacy_notifications;
mod legacy_records;
mod loads;
mod notification_log;
mod outbound;
mod peer_deliveries;
mod published_keys;
mod records;
mod sync_state;
mod takeover;
mod votes;

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

pub(crate) use self::join_state::FleetHandle;
use self::join_state::{FleetFault, FleetFaults};
use crate::alerts::AlertInputs;
use crate::context::ServerContext;
use crate::publishing::requests::PublisherRequest;
use steerdns_config::server::fleet as files;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::quorum::Quorum;
use steerdns_io::clock::{duration_to_millis, unix_now};
use steerdns_io::fleet::command_store::CommandStore;
use steerdns_io::fleet::credentials::{Base64Bytes, FleetCredentials, FleetSigner};
use steerdns_io::fleet::gossip::{GossipEntry, GossipHandle, GossipPriority, GossipSinks, GossipTransport};
use steerdns_io::fleet::key_election::KeyElectionResult;
use steerdns_io::fleet::member_state::{LINKS_KEY, MemberSummary, split_gossip_key};
use steerdns_io::fleet::members::{CERTIFICATE_KEY, HEARTBEAT_KEY, MemberTable, sign_and_split_value};
use steerdns_io::fleet::mesh::{FleetMesh, PeerMessage};
use steerdns_io::state;

/// How often to check this server's verdicts for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a server sends a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often to persist the fleet state that the next run needs. See [`state::StoredFleetState`].
const PERSIST_INTERVAL: Duration = Duration::from_secs(60);
/// How often to check whether certificates need renewal.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// How often to retry when credentials are missing or the port is in use.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The gossip key prefix under which the server with the CA key publishes renewed certificates.
const RENEWED_CERT_PREFIX: &str = "renewed/";

/// This server's running membership in its fleet.
pub(crate) struct Fleet {
    shared: ServerContext,
    settings: files::FleetConfig,
    /// The git fetch interval, or zero without a repository.
    fetch_interval: Duration,
    credentials: Mutex<Arc<FleetCredentials>>,
    signer: FleetSigner,
    gossip: GossipHandle,
    mesh: Arc<FleetMesh>,
    view: Mutex<FleetView>,
    /// Serializes operator commands. Held while a local or remote
    /// [`SignedCommand`](steerdns_io::fleet::commands::SignedCommand) is applied and recorded in the
    /// [`CommandStore`].
    command_lock: tokio::sync::Mutex<()>,
    /// Held shared from stamping a value until gossip has it, and exclusively while all values are stamped
    /// again, so that no value with an outdated stamp follows.
    publish_lock: RwLock<()>,
    /// Held while a peer's DNSSEC key is written to disk.
    key_write_lock: Arc<Mutex<()>>,
    /// Signals that values have arrived from peers. Wakes tasks that wait for a command to propagate.
    gossip_received: watch::Sender<()>,
    faults: Arc<FleetFaults>,
    first_sync: Arc<first_sync::FirstSync>,
    /// How many commands and DNSSEC keys have arrived from peers but have not been applied or stored yet.
    pending_imports: Arc<AtomicUsize>,
    /// Says whether a destructive reload is awaiting confirmation.
    alert_inputs: watch::Receiver<Arc<AlertInputs>>,
    replication: records::ReplicationState,
    /// Distinguishes this run of the server from its other runs.
    run_id: u64,
    started_at: Instant,
}

impl std::fmt::Debug for Fleet {
    /// Formats only this server's name in the fleet.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fleet").field("name", &self.signer.name).finish_non_exhaustive()
    }
}

/// This server's view of its fleet, and what it has published to its peers.
#[derive(Default)]
struct FleetView {
    members: MemberTable,
    commands: CommandStore,
    /// The highest timestamp of any value that this server has published.
    clock: u64,
    quorum: Arc<Quorum>,
    /// The sync state and key votes as last saved.
    stored_sync: sync_state::StoredFleetSync,
    /// The state of the election for each zone that this server needs DNSSEC keys for, by zone ID.
    key_elections: HashMap<String, KeyElectionResult>,
    /// What this server serves.
    local_summary: MemberSummary,
    /// The values that this server has published, so that each is republished only when it changes.
    published: published_keys::PublishedValues,
    /// The load that this server last published for each cluster and node, and when.
    published_loads: HashMap<(Arc<str>, Arc<str>), (f64, Instant)>,
    /// Since when the fleet's servers have differed in `files`, `databases` or `verdicts`.
    diverged_since: HashMap<&'static str, Instant>,
    /// The peers whose dynamic records differ from ours, each with its digest and the time that digest was
    /// first seen.
    stale_records: HashMap<Arc<str>, (String, Instant)>,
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
    let name = identity::member_name(&settings);
    let mut shutdown = shared.shutdown.clone();
    let fleet = async {
        let context = loop {
            match prepare_join(&shared.state_dir, &settings) {
                Ok(context) => break context,
                Err(reason) => handle.faults.raise(FleetFault::NotJoined, &name, &reason),
            }
            handle.is_joining.send_replace(false);
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        run_event_loop(shared, settings, fetch_interval, alert_inputs, context, &handle).await;
    };
    tokio::select! {
        () = fleet => {}
        _ = shutdown.wait_for(|shutdown| *shutdown) => {}
    }
    handle.is_joining.send_replace(false);
}

/// What a server needs to join its fleet, built from valid credentials.
struct JoinContext {
    credentials: Arc<FleetCredentials>,
    signer: FleetSigner,
    mesh: Arc<FleetMesh>,
    inbox: mpsc::Receiver<PeerMessage>,
    /// Empty until gossip starts. After that, the mesh triggers a full exchange with each server that
    /// connects.
    gossip: Arc<OnceLock<GossipHandle>>,
}

/// Prepares this server to join its fleet (the nameservers that share state): loads its certificate and key,
/// and creates from them the signer for the values that it gossips and the manager of its connections to
/// peers.
///
/// # Errors
/// The credentials are missing or unusable.
fn prepare_join(state_dir: &Path, settings: &files::FleetConfig) -> Result<JoinContext, String> {
    let credentials = Arc::new(identity::load_credentials(state_dir, settings)?);
    let gossip = Arc::new(OnceLock::<GossipHandle>::new());
    let gossip_cell = Arc::clone(&gossip);
    let on_connect = move |name: &Arc<str>| {
        if let Some(gossip) = gossip_cell.get() {
            gossip.sync_with(name);
        }
    };
    let port = settings.listen.map(|listen| listen.port());
    let signer = credentials.signer()?;
    let (mesh, inbox) = FleetMesh::new(Arc::clone(&credentials), port, on_connect)?;
    Ok(JoinContext { credentials, signer, mesh, inbox, gossip })
}

/// Reads the fleet credentials from the state directory.
///
/// # Errors
/// The credentials are missing or corrupt. The message says how to fix that.
pub fn read_credentials(state_dir: &Path) -> Result<FleetCredentials, String> {
    let text = state::read_credentials(state_dir)?;
    let missing = "no fleet certificate found; run `steerdns fleet init` to create a fleet, or \
        `steerdns fleet join` to join an existing fleet (get a token with `steerdns fleet add`)";
    let corrupt = |reason: String| {
        let path = state_dir.join(state::CREDENTIALS_FILE);
        format!(
            "{} is corrupt ({reason}); restore it from a backup, or rejoin with `steerdns fleet join`",
            path.display()
        )
    };
    let credentials: FleetCredentials =
        serde_json::from_str(&text.ok_or(missing)?).map_err(|error| corrupt(error.to_string()))?;
    credentials.signer().map_err(corrupt)?;
    Ok(credentials)
}

/// Starts gossip and the fleet's background tasks, then runs the fleet's main loop, which handles the values
/// that peers gossip, and publishes this server's heartbeats and votes on node health.
async fn run_event_loop(
    shared: ServerContext,
    settings: files::FleetConfig,
    fetch_interval: Duration,
    alert_inputs: watch::Receiver<Arc<AlertInputs>>,
    context: JoinContext,
    handle: &FleetHandle,
) {
    let JoinContext { credentials, signer, mesh, inbox, gossip: gossip_cell } = context;
    let ((urgent_tx, mut urgent_rx), (gossip_tx, mut gossip_rx)) =
        (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let (send_mesh, broadcast_mesh, disconnect_mesh) =
        (Arc::clone(&mesh), Arc::clone(&mesh), Arc::clone(&mesh));
    let wires = GossipTransport {
        send: Box::new(move |to, message| send_mesh.send_to(to, message)),
        broadcast: Box::new(move |message| broadcast_mesh.broadcast_push(message)),
        disconnect: Box::new(move |from, reason| disconnect_mesh.disconnect_peer(from, reason)),
        inbox,
    };
    let saved_state = state::read_fleet_state(&shared.state_dir).unwrap_or_default();
    let now_us = u64::try_from(unix_now().as_micros()).unwrap_or(u64::MAX);
    // Peers ignore a value whose timestamp is not greater than the previous one. If the wall clock was set
    // back, continue from the saved timestamp and skip any that were issued after it was saved.
    let margin_us = u64::try_from(2 * PERSIST_INTERVAL.as_micros()).unwrap_or(u64::MAX);
    let clock =
        if now_us >= saved_state.clock { now_us } else { saved_state.clock.saturating_add(margin_us) };
    let gossip = GossipHandle::start(
        Arc::clone(&signer.name),
        clock,
        wires,
        GossipSinks { direct: urgent_tx, gossip: gossip_tx },
    );
    let _ = gossip_cell.set(gossip.clone());
    let stored_sync = sync_state::StoredFleetSync::load(&shared.state_dir);
    let fleet = Arc::new(Fleet {
        shared,
        settings,
        fetch_interval,
        credentials: Mutex::new(credentials),
        signer,
        gossip,
        mesh,
        view: Mutex::new(FleetView {
            clock,
            stored_sync,
            published: published_keys::PublishedValues::from_previous_run(saved_state.published_keys),
            ..FleetView::default()
        }),
        command_lock: tokio::sync::Mutex::default(),
        publish_lock: RwLock::default(),
        key_write_lock: Arc::default(),
        gossip_received: watch::channel(()).0,
        faults: Arc::clone(&handle.faults),
        first_sync: Arc::clone(&handle.first_sync),
        pending_imports: Arc::default(),
        alert_inputs,
        replication: records::ReplicationState::default(),
        run_id: clock,
        started_at: Instant::now(),
    });
    let (command_tx, command_rx) = mpsc::unbounded_channel();
    saved_state.members.into_iter().for_each(|(name, certificate)| {
        lock_ignore_poison(&fleet.view)
            .members
            .restore_member(&name, Base64Bytes::from_base64(&certificate).unwrap_or_default())
    });
    *lock_ignore_poison(&fleet.replication.upgraded) = saved_state.upgraded;
    fleet.publish_identity();
    fleet.restore_commands().await;
    handle.set_joined(Arc::clone(&fleet));
    tokio::spawn(Arc::clone(&fleet).serve_calls());
    tokio::spawn(Arc::clone(&fleet).accept_peers());
    tokio::spawn(Arc::clone(&fleet).process_commands(command_rx));
    for peer in &fleet.settings.peers {
        fleet.mesh.start_dialer(peer, None);
    }
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    let (mut tracker, mut last_heartbeat, mut values) =
        (votes::PublishTracker::default(), None::<Instant>, Vec::new());
    // A peer that receives the first heartbeat assumes that it has this server's keys too.
    fleet.publish_dnssec_keys(&mut tracker).await;
    loop {
        tokio::select! {
            // Handle urgent values first, because an outage can produce thousands of others.
            biased;
            Some(update) = urgent_rx.recv() => {
                fleet.handle_gossip(&update, &command_tx);
                fleet.gossip_received.send_replace(());
            }
            _ = tick.tick() => {
                fleet.publish_votes(&mut tracker);
                if last_heartbeat.is_none_or(|time| time.elapsed() >= HEARTBEAT_INTERVAL) {
                    last_heartbeat = Some(Instant::now());
                    fleet.update_replication_policy();
                    fleet.send_heartbeat(&mut tracker).await;
                }
                // Always pause, however long that took. A tick that is always due would starve the peers'
                // values.
                tick.reset();
            }
            count = gossip_rx.recv_many(&mut values, 1000) => {
                if count == 0 {
                    return;
                }
                for update in values.drain(..) {
                    fleet.handle_gossip(&update, &command_tx);
                    lock_ignore_poison(&fleet.view).members.track_backlog(&update);
                }
                fleet.gossip_received.send_replace(());
            }
        }
        if let Some(quorum) = fleet.update_quorum()
            && !fleet.shared.requests.send(PublisherRequest::QuorumVotes(quorum)).await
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
                    self.faults.clear(FleetFault::NotListening);
                    return Arc::clone(&self.mesh).accept_loop(listener).await;
                }
                Err(error) => {
                    let reason = format!("cannot listen on {address}: {error}");
                    self.faults.raise(FleetFault::NotListening, &self.signer.name, &reason);
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns this server's name in its fleet.
    pub(crate) fn name(&self) -> Arc<str> {
        Arc::clone(&self.signer.name)
    }

    /// Serves RPC calls from peers, which replicate dynamic records or fetch pages of the event history. Each
    /// peer has at most one request of each kind in flight.
    async fn serve_calls(self: Arc<Fleet>) {
        let mut calls = self.mesh.rpc.subscribe_requests();
        while let Some(call) = calls.recv().await {
            let fleet = Arc::clone(&self);
            tokio::spawn(async move {
                let strip_prefix = |prefix: &str| call.payload.strip_prefix(prefix.as_bytes());
                let reply = if let Some(request) = strip_prefix(records::REQUEST_PREFIX) {
                    fleet.serve_sync(&fleet.get_or_start_peer(&call.from), request).await.unwrap_or_default()
                } else if let Some(request) = strip_prefix(legacy_records::REQUEST_PREFIX) {
                    fleet
                        .serve_legacy(&fleet.get_or_start_peer(&call.from), request)
                        .await
                        .unwrap_or_default()
                } else {
                    fleet.serve_history(&call.payload).await
                };
                fleet.mesh.send_to(&call.from, call.encode_reply(&reply));
            });
        }
    }

    /// Signs `value` and gossips it under `key` to all fleet peers. A long value is split into parts.
    fn publish(&self, key: &str, value: &str, priority: GossipPriority) {
        let _shared = self.publish_lock.read().unwrap_or_else(PoisonError::into_inner);
        let timestamp = self.next_timestamp();
        for (key, value) in sign_and_split_value(&self.signer, key, timestamp, value) {
            self.gossip.publish(key, value, priority);
        }
    }

    /// Returns the logical clock for the next operator command: Unix microseconds, but greater than that of
    /// any command seen so far.
    ///
    /// It follows the median of the servers' wall clocks. Otherwise, a command from a server whose clock is
    /// hours ahead would outrank all others for hours.
    pub(crate) fn next_command_clock(&self) -> u64 {
        let (now, now_us) = (Instant::now(), u64::try_from(unix_now().as_micros()).unwrap_or(u64::MAX));
        let mut view = lock_ignore_poison(&self.view);
        let reachable = view.members.iter().filter(|(_, member)| member.is_alive(now));
        let mut offsets_ms: Vec<i64> =
            reachable.map(|(_, member)| member.clock_offset_ms).chain([0]).collect();
        offsets_ms.sort_unstable();
        let median_us = offsets_ms[(offsets_ms.len() - 1) / 2].saturating_mul(1000);
        view.commands.max_clock =
            now_us.saturating_add_signed(median_us).max(view.commands.max_clock.saturating_add(1));
        view.commands.max_clock
    }

    /// Returns the timestamp for the next value that this server gossips to the fleet: Unix microseconds, but
    /// greater than the previous one.
    fn next_timestamp(&self) -> u64 {
        let now_us = u64::try_from(unix_now().as_micros()).unwrap_or(u64::MAX);
        let mut view = lock_ignore_poison(&self.view);
        view.clock = now_us.max(view.clock.saturating_add(1));
        view.clock
    }

    /// Gossips to the fleet this server's region, its record replication protocol version, and its
    /// certificate, which peers use to verify everything else that it gossips.
    fn publish_identity(&self) {
        let certificate = lock_ignore_poison(&self.credentials).certificate.to_base64();
        self.gossip.publish(CERTIFICATE_KEY, certificate, GossipPriority::Normal);
        let region = self.settings.region.as_deref().unwrap_or_default();
        self.publish(votes::REGION_KEY, region, GossipPriority::Normal);
        self.publish(records::PROTOCOL_KEY, records::PROTOCOL_VERSION, GossipPriority::Normal);
    }

    /// Gossips a heartbeat, a summary of the configuration that this server serves, and changed DNSSEC keys.
    /// Also renews certificates, persists the fleet state, and dials unconnected peers.
    async fn send_heartbeat(&self, tracker: &mut votes::PublishTracker) {
        self.publish(HEARTBEAT_KEY, &unix_now().as_millis().to_string(), GossipPriority::Immediate);
        self.publish_clock_reports();
        self.recover_clock(tracker);
        self.publish_summary(tracker).await;
        self.publish_dnssec_keys(tracker).await;
        if tracker.renewal_checked_at.is_none_or(|time| time.elapsed() >= RENEWAL_CHECK_INTERVAL) {
            tracker.renewal_checked_at = Some(Instant::now());
            self.renew_certificates();
        }
        // After a restart, the merge rules for records depend on the members and their versions.
        let upgraded = lock_ignore_poison(&self.replication.upgraded).clone();
        let members = (lock_ignore_poison(&self.view).members.iter().count(), upgraded);
        if tracker.persisted_at.is_none_or(|time| time.elapsed() >= PERSIST_INTERVAL)
            || tracker.persisted_members != members
        {
            (tracker.persisted_at, tracker.persisted_members) = (Some(Instant::now()), members);
            self.persist_fleet_state();
        }
        let links = self.mesh.connected_peers();
        let peer_addresses: std::collections::BTreeMap<_, _> =
            links.iter().filter_map(|(name, address)| Some((name, (*address)?))).collect();
        let peer_addresses = serde_json::to_string(&peer_addresses).unwrap_or_default();
        self.publish_if_changed(LINKS_KEY, &peer_addresses, GossipPriority::Normal);
        let mut view = lock_ignore_poison(&self.view);
        view.members.prune_silent(self.started_at, Instant::now());
        let advertised = view.members.iter().flat_map(|(_, member)| &member.state.links);
        let missing = advertised.filter(|(name, _)| {
            **name != *self.signer.name && !links.iter().any(|(linked, _)| **linked == ***name)
        });
        let addresses: Vec<_> =
            missing.map(|(name, address)| (Arc::<str>::from(name.as_str()), *address)).collect();
        drop(view);
        for (name, address) in addresses {
            self.mesh.start_dialer(&address.to_string(), Some(name));
        }
    }

    /// Queues a write of what the next run needs to know about the fleet: the logical clock, the members'
    /// certificates, the gossip keys to retract eventually, and which peers are upgraded.
    fn persist_fleet_state(&self) {
        let upgraded = lock_ignore_poison(&self.replication.upgraded).clone();
        let saved_state = {
            let view = lock_ignore_poison(&self.view);
            let members = view
                .members
                .iter()
                .map(|(name, member)| (Arc::clone(name), member.certificate().to_base64()))
                .collect();
            state::StoredFleetState {
                clock: view.clock,
                members,
                published_keys: view.published.retractable_keys(),
                upgraded,
            }
        };
        self.persist_file(state::FLEET_STATE_FILE, move |state| {
            state::write_fleet_state(state, &saved_state)
        });
    }

    /// Queues a background write of `file`. `write` is called with the state directory.
    fn persist_file(&self, file: &'static str, write: impl Fn(&Path) -> io::Result<()> + Send + 'static) {
        let state = self.shared.state_dir.clone();
        self.shared.state_writer.enqueue(file, move || write(&state).map_err(|error| error.to_string()));
    }

    /// Handles a key and value gossiped by a fleet peer. [`MemberTable`] stores what the value says about
    /// that peer, and a new operator command (such as a drain) is queued on `commands`.
    fn handle_gossip(&self, update: &GossipEntry, commands: &mpsc::UnboundedSender<Arc<str>>) {
        let (owner, now) = (&update.owner, Instant::now());
        let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
        let accepted = lock_ignore_poison(&self.view).members.receive_entry(
            &credentials,
            update,
            duration_to_millis(unix_now()),
            now,
        );
        let Some((key, value)) = accepted else { return };
        match split_gossip_key(&key) {
            (CERTIFICATE_KEY, _) => {
                let buffered = lock_ignore_poison(&self.view).members.take_unverified(owner);
                for (key, value) in buffered {
                    self.handle_gossip(&GossipEntry { key, value, ..update.clone() }, commands);
                }
            }
            (outbound::COMMAND_PREFIX, subject) => {
                let is_known = lock_ignore_poison(&self.view)
                    .commands
                    .command_for(subject)
                    .is_some_and(|command| command.wire_json == value);
                if !is_known {
                    self.pending_imports.fetch_add(1, Ordering::Release);
                    let _ = commands.send(value);
                }
            }
            (keys::DNSSEC_KEY_PREFIX, _) => self.store_peer_key(owner, &value),
            (RENEWED_CERT_PREFIX, name) if *name == *self.signer.name => {
                serde_json::from_str(&value).iter().for_each(|renewed| self.install_certificate(renewed));
            }
            (loads::LOAD_PREFIX, node) => _ = self.receive_load(owner, node, &value, now),
            _ => {}
        }
    }

    /// Installs a renewed certificate with which this server authenticates to its fleet peers, then persists
    /// it and gossips it to them.
    fn install_certificate(&self, renewed: &Base64Bytes) {
        let mut updated = (**lock_ignore_poison(&self.credentials)).clone();
        if !updated.adopt_renewed_certificate(renewed) {
            return;
        }
        let updated = Arc::new(updated);
        if let Err(reason) = self.mesh.update_credentials(Arc::clone(&updated)) {
            return self.faults.raise(FleetFault::UnusableCertificate, &self.signer.name, &reason);
        }
        self.faults.clear(FleetFault::UnusableCertificate);
        *lock_ignore_poison(&self.credentials) = Arc::clone(&updated);
        tracing::info!(target: "steerdns::server::fleet", "renewed this nameserver's fleet certificate");
        let text = serde_json::to_string_pretty(&*updated).unwrap_or_default();
        self.persist_file(state::CREDENTIALS_FILE, move |state| state::write_credentials(state, &text));
        self.publish_identity();
    }

    /// Renews the certificates with which fleet servers authenticate to each other, where due, if this server
    /// has the fleet's CA key. Installs its own renewed certificate and gossips those of its peers.
    fn renew_certificates(&self) {
        let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
        if let Some(renewed) = credentials.renew_certificate(&credentials.certificate) {
            self.install_certificate(&renewed);
        }
        let certificates: Vec<(Arc<str>, Base64Bytes)> = {
            let view = lock_ignore_poison(&self.view);
            view.members
                .iter()
                .map(|(name, member)| (Arc::clone(name), member.certificate().clone()))
                .collect()
        };
        for (name, certificate) in certificates {
            if let Some(renewed) = credentials.renew_certificate(&certificate) {
                let value = serde_json::to_string(&renewed).unwrap_or_default();
                self.publish(&format!("{RENEWED_CERT_PREFIX}{name}"), &value, GossipPriority::Normal);
            }
        }
    }
}
