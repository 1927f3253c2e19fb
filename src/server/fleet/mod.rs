//! The fleet: connects this server with the other nameservers of its zones.
//!
//! ```text
//! Live --votes (views)--> gossip --> the others         gossip --votes--> Council --Request::Council--> publishing
//! an operator's change, once in force --Word (said)--> gossip --> the others' publishing, disks, audit logs (heard)
//! facts    what each server serves, for /status, metrics and alerts    once    which server sends an alert
//! keys     those of signed zones                                       loads   how much of its capacity each node uses
//! histories   those of the others, fetched for a report                     records what machines wrote, by pushes and pulls
//! ```
//!
//! Without `[fleet]` none of this runs. Without credentials it waits
//! until `steerdns fleet init` or `join` has written them.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

mod earlier;
mod facts;
mod heard;
pub(super) mod histories;
mod keys;
mod legacy_records;
mod loads;
pub(super) mod once;
mod outside;
mod records;
mod said;
mod sent;
mod told;
mod views;

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

pub(super) use self::outside::Joined;
use self::outside::{Trouble, Troubles};
use super::requests::Request;
use super::shared::Shared;
use crate::base::lock::lock_ignore_poison;
use crate::files::server::fleet as files;
use crate::health::quorum::Quorum;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::fleet::command_store::CommandStore;
use crate::io::fleet::credentials::{Base64Bytes, FleetCredentials, FleetSigner};
use crate::io::fleet::gossip::{GossipEntry, GossipHandle, GossipPriority, GossipSinks, GossipTransport};
use crate::io::fleet::member_state::{LINKS_KEY, MemberSummary, split_gossip_key};
use crate::io::fleet::members::{CERTIFICATE_KEY, HEARTBEAT_KEY, MemberTable, sign_and_split_value};
use crate::io::fleet::mesh::{FleetMesh, PeerMessage};
use crate::io::state;

/// How often changes of this server's verdicts are looked for.
const LOOK: Duration = Duration::from_millis(100);
/// How often a server says that it lives.
const PULSE_EVERY: Duration = Duration::from_secs(1);
/// How often the state directory gets what the next life of this server must know: see
/// [`state::StoredFleetState`].
const KEPT_EVERY: Duration = Duration::from_secs(60);
/// How often certificates are looked at.
const RENEW_EVERY: Duration = Duration::from_secs(3600);
/// How often missing credentials, or a busy port, are looked at again.
const AGAIN: Duration = Duration::from_secs(2);
/// The prefix of keys under which the authority's server writes renewed certificates.
const RENEWED: &str = "renewed/";

/// This server in its fleet.
pub(super) struct Fleet {
    shared: Shared,
    settings: files::FleetConfig,
    /// How often new commits are fetched; zero without a repository.
    fetched_every: Duration,
    credentials: Mutex<Arc<FleetCredentials>>,
    signer: FleetSigner,
    gossip: GossipHandle,
    mesh: Arc<FleetMesh>,
    known: Mutex<Known>,
    /// Held while an operator's change (a [`SignedCommand`](crate::io::fleet::commands::SignedCommand)), made
    /// here or at another server, comes into force and is noted in the [`CommandStore`]: one change at a
    /// time.
    turn: tokio::sync::Mutex<()>,
    /// Held while a key of another server is written.
    writing_keys: Arc<Mutex<()>>,
    /// Signals that values of other servers came, to whoever waits until all of them have an operator's change.
    news: watch::Sender<()>,
    troubles: Arc<Troubles>,
    replication: records::Replication,
    /// Tells this life of the server from its others.
    life: u64,
    began: Instant,
}

impl std::fmt::Debug for Fleet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fleet").field("name", &self.signer.name).finish_non_exhaustive()
    }
}

/// What this server knows of the other servers of its fleet, and what it has told them.
#[derive(Default)]
struct Known {
    members: MemberTable,
    book: CommandStore,
    /// The greatest stamp of any value that this server wrote.
    clock: u64,
    council: Arc<Quorum>,
    /// What this server serves.
    own: MemberSummary,
    /// The values that this server wrote for the others, to write each again only once it has changed.
    told: told::Told,
    /// The loads that this server last told, and when.
    loads: HashMap<(Arc<str>, Arc<str>), (f64, Instant)>,
    /// Since when the servers of the fleet differ in their `files`, `databases` or `verdicts`.
    differ: HashMap<&'static str, Instant>,
    /// The servers whose dynamic records differ from this one's: the digest of theirs, and since when they have had it.
    stale_records: HashMap<Arc<str>, (String, Instant)>,
}

/// Joins the fleet, and stays in it until the server ends.
/// `fetched_every` tells how often new commits are fetched; zero without a repository.
pub(super) async fn run(
    shared: Shared,
    joined: Joined,
    settings: files::FleetConfig,
    fetched_every: Duration,
) {
    let mut ended = shared.ended.clone();
    let fleet = async {
        let entry = loop {
            match enter(&shared.state, &settings) {
                Ok(entry) => break entry,
                Err(what) => joined.troubles.begin(Trouble::Outside, &settings.name, &what),
            }
            tokio::time::sleep(AGAIN).await;
        };
        live(shared, settings, fetched_every, entry, &joined).await;
    };
    tokio::select! {
        () = fleet => {}
        _ = ended.wait_for(|ended| *ended) => {}
    }
}

/// What a server with usable credentials enters its fleet with.
struct Entry {
    credentials: Arc<FleetCredentials>,
    signer: FleetSigner,
    mesh: Arc<FleetMesh>,
    inbox: mpsc::Receiver<PeerMessage>,
    /// Empty until gossip begins. The mesh then has it exchange all news with each server that connects.
    gossip: Arc<OnceLock<GossipHandle>>,
}

/// Reads the credentials, and makes what needs them.
///
/// # Errors
/// There are none, or they are unusable: a sentence.
fn enter(state: &Path, settings: &files::FleetConfig) -> Result<Entry, String> {
    let credentials = read_credentials(state)?;
    if credentials.name != settings.name {
        let (own, its) = (&settings.name, &credentials.name);
        return Err(format!(
            "`[fleet]` calls this server `{own}`, its certificate `{its}`: is the state directory that of `{its}`?"
        ));
    }
    let credentials = Arc::new(credentials);
    let gossip = Arc::new(OnceLock::<GossipHandle>::new());
    let greeting = Arc::clone(&gossip);
    let greeted = move |name: &Arc<str>| {
        if let Some(gossip) = greeting.get() {
            gossip.sync_with(name);
        }
    };
    let port = settings.listen.map(|listen| listen.port());
    let signer = credentials.signer()?;
    let (mesh, inbox) = FleetMesh::new(Arc::clone(&credentials), port, greeted)?;
    Ok(Entry { credentials, signer, mesh, inbox, gossip })
}

/// The credentials of the state directory.
///
/// # Errors
/// There are none, or they are damaged: a sentence that tells what to do.
pub fn read_credentials(state: &Path) -> Result<FleetCredentials, String> {
    let text = state::read_credentials(state)?;
    let none = "it has no certificate: `steerdns fleet init` makes a fleet, and `steerdns fleet join` takes the line of `fleet add`";
    let damaged = |what: String| {
        let path = state.join(state::CREDENTIALS_FILE);
        format!(
            "{} is damaged ({what}): restore it, or let this server join anew by `steerdns fleet join`",
            path.display()
        )
    };
    let credentials: FleetCredentials =
        serde_json::from_str(&text.ok_or(none)?).map_err(|error| damaged(error.to_string()))?;
    credentials.signer().map_err(damaged)?;
    Ok(credentials)
}

async fn live(
    shared: Shared,
    settings: files::FleetConfig,
    fetched_every: Duration,
    entry: Entry,
    joined: &Joined,
) {
    let Entry { credentials, signer, mesh, inbox, gossip: late } = entry;
    let ((told, mut urgent), (heard, mut written)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let (sending, telling, cutting) = (Arc::clone(&mesh), Arc::clone(&mesh), Arc::clone(&mesh));
    let wires = GossipTransport {
        send: Box::new(move |to, message| sending.send_to(to, message)),
        broadcast: Box::new(move |message| telling.broadcast_push(message)),
        disconnect: Box::new(move |from, what| cutting.disconnect_peer(from, what)),
        inbox,
    };
    let life = state::read_fleet_state(&shared.state).unwrap_or_default();
    let now = u64::try_from(unix_now().as_micros()).unwrap_or(u64::MAX);
    // Others ignore a value whose stamp is not greater than the last one. So after the wall clock was set back, stamps
    // go on from the saved one, and skip those given since it was saved.
    let ahead = u64::try_from(2 * KEPT_EVERY.as_micros()).unwrap_or(u64::MAX);
    let clock = if now >= life.clock { now } else { life.clock.saturating_add(ahead) };
    let gossip = GossipHandle::start(
        Arc::clone(&signer.name),
        clock,
        wires,
        GossipSinks { direct: told, gossip: heard },
    );
    let _ = late.set(gossip.clone());
    let fleet = Arc::new(Fleet {
        shared,
        settings,
        fetched_every,
        credentials: Mutex::new(credentials),
        signer,
        gossip,
        mesh,
        known: Mutex::new(Known { clock, told: told::Told::since(life.published_keys), ..Known::default() }),
        turn: tokio::sync::Mutex::default(),
        writing_keys: Arc::default(),
        news: watch::channel(()).0,
        troubles: Arc::clone(&joined.troubles),
        replication: records::Replication::default(),
        life: clock,
        began: Instant::now(),
    });
    let (words, said) = mpsc::unbounded_channel();
    life.members.into_iter().for_each(|(name, its)| {
        lock_ignore_poison(&fleet.known)
            .members
            .restore_member(&name, Base64Bytes::from_base64(&its).unwrap_or_default())
    });
    *lock_ignore_poison(&fleet.replication.upgraded) = life.upgraded;
    fleet.introduce();
    fleet.recall().await;
    joined.enter(Arc::clone(&fleet));
    tokio::spawn(Arc::clone(&fleet).reply());
    tokio::spawn(Arc::clone(&fleet).listen());
    tokio::spawn(Arc::clone(&fleet).attend(said));
    for peer in &fleet.settings.peers {
        fleet.mesh.start_dialer(peer);
    }
    let mut tick = tokio::time::interval(LOOK);
    let (mut own, mut pulsed, mut values) = (views::Own::default(), None::<Instant>, Vec::new());
    loop {
        tokio::select! {
            // Urgent values come first: an outage may bring thousands of others.
            biased;
            Some(written) = urgent.recv() => {
                fleet.hear(&written, &words);
                fleet.news.send_replace(());
            }
            _ = tick.tick() => {
                fleet.vote(&mut own);
                if pulsed.is_none_or(|at| at.elapsed() >= PULSE_EVERY) {
                    pulsed = Some(Instant::now());
                    fleet.update_policy();
                    fleet.pulse(&mut own).await;
                }
                // A pause follows however long that took: a tick that is always due would keep the others' values waiting.
                tick.reset();
            }
            count = written.recv_many(&mut values, 1000) => {
                if count == 0 {
                    return;
                }
                values.drain(..).for_each(|written| fleet.hear(&written, &words));
                fleet.news.send_replace(());
            }
        }
        if let Some(council) = fleet.convened()
            && !fleet.shared.requests.send(Request::Council(council)).await
        {
            return;
        }
    }
}

impl Fleet {
    /// Accepts connections of the fleet's other servers, if `[fleet]` has an address to `listen` on.
    async fn listen(self: Arc<Fleet>) {
        let Some(address) = self.settings.listen else { return };
        loop {
            match TcpListener::bind(address).await {
                Ok(listener) => {
                    self.troubles.end(Trouble::Closed);
                    return Arc::clone(&self.mesh).accept_loop(listener).await;
                }
                Err(error) => {
                    let what = format!("{address} cannot be opened: {error}");
                    self.troubles.begin(Trouble::Closed, &self.signer.name, &what);
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// This server's name in its fleet.
    pub(super) fn name(&self) -> Arc<str> {
        Arc::clone(&self.signer.name)
    }

    /// Replies to the other servers' calls. Each server asks one question of a kind at a time.
    async fn reply(self: Arc<Fleet>) {
        let mut calls = self.mesh.rpc.subscribe_requests();
        while let Some(call) = calls.recv().await {
            let fleet = Arc::clone(&self);
            tokio::spawn(async move {
                let after = |prefix: &str| call.payload.strip_prefix(prefix.as_bytes());
                let reply = if let Some(request) = after(records::REQUEST) {
                    fleet.serve_sync(&fleet.peer(&call.from), request).await.unwrap_or_default()
                } else if let Some(request) = after(legacy_records::REQUEST) {
                    fleet.serve_legacy(&fleet.peer(&call.from), request).await.unwrap_or_default()
                } else {
                    fleet.show_history(&call.payload).await
                };
                fleet.mesh.send_to(&call.from, call.encode_reply(&reply));
            });
        }
    }

    /// Signs a value, a long one in parts, and writes it for all other servers of the fleet.
    fn write(&self, key: &str, value: &str, haste: GossipPriority) {
        let stamp = self.tick();
        for (key, value) in sign_and_split_value(&self.signer, key, stamp, value) {
            self.gossip.publish(key, value, haste);
        }
    }

    /// The clock of the next operator's change: microseconds since 1970, but greater than that of any change that this
    /// server has heard. It follows the median of the servers' wall clocks, so that a change at a server whose clock is
    /// hours ahead does not outrank for hours all changes at others.
    pub(super) fn word_clock(&self) -> u64 {
        let (now, now_us) = (Instant::now(), u64::try_from(unix_now().as_micros()).unwrap_or(u64::MAX));
        let mut known = lock_ignore_poison(&self.known);
        let heard = known.members.iter().filter(|(_, member)| member.is_alive(now));
        let mut ahead: Vec<i64> = heard.map(|(_, member)| member.clock_offset_ms).chain([0]).collect();
        ahead.sort_unstable();
        let middle_us = ahead[(ahead.len() - 1) / 2].saturating_mul(1000);
        known.book.max_clock =
            now_us.saturating_add_signed(middle_us).max(known.book.max_clock.saturating_add(1));
        known.book.max_clock
    }

    /// The stamp of the next value: microseconds since 1970, but greater than the last one.
    fn tick(&self) -> u64 {
        let now = u64::try_from(unix_now().as_micros()).unwrap_or(u64::MAX);
        let mut known = lock_ignore_poison(&self.known);
        known.clock = now.max(known.clock.saturating_add(1));
        known.clock
    }

    /// Writes this server's certificate, by which others check all of its other values, and its region.
    fn introduce(&self) {
        let certificate = lock_ignore_poison(&self.credentials).certificate.to_base64();
        self.gossip.publish(CERTIFICATE_KEY, certificate, GossipPriority::Normal);
        let region = self.settings.region.as_deref().unwrap_or_default();
        self.write(views::REGION, region, GossipPriority::Normal);
        self.write(records::PROTOCOL_KEY, records::PROTOCOL_VERSION, GossipPriority::Normal);
    }

    /// Says that this server lives, and what it serves. Looks after connections and certificates.
    async fn pulse(&self, own: &mut views::Own) {
        self.write(HEARTBEAT_KEY, &unix_now().as_millis().to_string(), GossipPriority::Immediate);
        self.tell_facts(own).await;
        self.tell_keys(own).await;
        if own.renewed.is_none_or(|at| at.elapsed() >= RENEW_EVERY) {
            own.renewed = Some(Instant::now());
            self.renew();
        }
        // After a restart, the rules for records depend on the members and their releases.
        let upgraded = lock_ignore_poison(&self.replication.upgraded).clone();
        let members = (lock_ignore_poison(&self.known).members.iter().count(), upgraded);
        if own.kept.is_none_or(|at| at.elapsed() >= KEPT_EVERY) || own.kept_members != members {
            (own.kept, own.kept_members) = (Some(Instant::now()), members);
            self.keep_life();
        }
        let links = self.mesh.connected_peers();
        let reached: std::collections::BTreeMap<_, _> =
            links.iter().filter_map(|(name, address)| Some((name, (*address)?))).collect();
        let reached = serde_json::to_string(&reached).unwrap_or_default();
        self.update(LINKS_KEY, &reached, GossipPriority::Normal);
        let mut known = lock_ignore_poison(&self.known);
        known.members.prune_silent(self.began, Instant::now());
        let reached = known.members.iter().flat_map(|(_, member)| &member.state.links);
        let missing = reached.filter(|(name, _)| {
            **name != *self.signer.name && !links.iter().any(|(linked, _)| **linked == ***name)
        });
        let addresses: Vec<_> = missing.map(|(_, address)| *address).collect();
        drop(known);
        addresses.iter().for_each(|address| self.mesh.start_dialer(&address.to_string()));
    }

    /// Saves in the state directory what the next life of this server must know of its fleet.
    fn keep_life(&self) {
        let upgraded = lock_ignore_poison(&self.replication.upgraded).clone();
        let life = {
            let known = lock_ignore_poison(&self.known);
            let members = known
                .members
                .iter()
                .map(|(name, its)| (Arc::clone(name), its.certificate().to_base64()))
                .collect();
            state::StoredFleetState {
                clock: known.clock,
                members,
                published_keys: known.told.keys(),
                upgraded,
            }
        };
        self.keep_file(state::FLEET_STATE_FILE, move |state| state::write_fleet_state(state, &life));
    }

    /// Has a file of the state directory written.
    fn keep_file(&self, file: &'static str, write: impl Fn(&Path) -> io::Result<()> + Send + 'static) {
        let state = self.shared.state.clone();
        self.shared.keeper.keep(file, move || write(&state).map_err(|error| error.to_string()));
    }

    /// Takes a value of another server, and does at once what it asks for. [`MemberTable`] keeps what it
    /// tells of that server.
    fn hear(&self, written: &GossipEntry, words: &mpsc::UnboundedSender<Arc<str>>) {
        let (owner, now) = (&written.owner, Instant::now());
        let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
        let taken = lock_ignore_poison(&self.known).members.receive_entry(
            &credentials,
            written,
            duration_to_millis(unix_now()),
            now,
        );
        let Some((key, value)) = taken else { return };
        match split_gossip_key(&key) {
            (CERTIFICATE_KEY, _) => {
                let early = lock_ignore_poison(&self.known).members.take_unverified(owner);
                for (key, value) in early {
                    self.hear(&GossipEntry { key, value, ..written.clone() }, words);
                }
            }
            (said::WORD, subject) => {
                let is_known = lock_ignore_poison(&self.known)
                    .book
                    .command_for(subject)
                    .is_some_and(|word| word.wire_json == value);
                if !is_known {
                    let _ = words.send(value);
                }
            }
            (keys::KEYS, _) => self.take_key(owner, &value),
            (RENEWED, name) if *name == *self.signer.name => {
                serde_json::from_str(&value).iter().for_each(|renewed| self.take_certificate(renewed));
            }
            (loads::LOAD, node) => _ = self.take_load(owner, node, &value, now),
            _ => {}
        }
    }

    /// Takes a renewed certificate.
    fn take_certificate(&self, renewed: &Base64Bytes) {
        let mut fresh = (**lock_ignore_poison(&self.credentials)).clone();
        if !fresh.adopt_renewed_certificate(renewed) {
            return;
        }
        let fresh = Arc::new(fresh);
        if let Err(what) = self.mesh.update_credentials(Arc::clone(&fresh)) {
            return self.troubles.begin(Trouble::Certificate, &self.signer.name, &what);
        }
        self.troubles.end(Trouble::Certificate);
        *lock_ignore_poison(&self.credentials) = Arc::clone(&fresh);
        tracing::info!("the certificate of this server in its fleet is renewed");
        let text = serde_json::to_string_pretty(&*fresh).unwrap_or_default();
        self.keep_file(state::CREDENTIALS_FILE, move |state| state::write_credentials(state, &text));
        self.introduce();
    }

    /// Renews all certificates for which it is time, where this server has the authority's key.
    fn renew(&self) {
        let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
        if let Some(renewed) = credentials.renew_certificate(&credentials.certificate) {
            self.take_certificate(&renewed);
        }
        let certificates: Vec<(Arc<str>, Base64Bytes)> = {
            let known = lock_ignore_poison(&self.known);
            known.members.iter().map(|(name, its)| (Arc::clone(name), its.certificate().clone())).collect()
        };
        for (name, certificate) in certificates {
            if let Some(renewed) = credentials.renew_certificate(&certificate) {
                let value = serde_json::to_string(&renewed).unwrap_or_default();
                self.write(&format!("{RENEWED}{name}"), &value, GossipPriority::Normal);
            }
        }
    }
}
