//! Simulates two to five servers in virtual time, with concurrent writers, crashes, partitions, slow links,
//! long downtime, restored backups, lost or full disks and clock jumps. The servers run the real journal,
//! encoding, protocol, confirmation and catch-up logic; only sockets and files are simulated.
//!
//! After each change, a server is compared with the [model](super::model).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use steerdns_core::dns::dynamic::catch_up::{CatchUpState, PeerProgress};
use steerdns_core::dns::dynamic::confirmation::{ConfirmationStatus, PendingConfirmation};
use steerdns_core::dns::dynamic::delta::JournalDelta;
use steerdns_core::dns::dynamic::dots::Dot;
use steerdns_core::dns::dynamic::draft::{JournalDraft, RrSetEdit, build_deletion_delta, find_obsolete_dots};
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::dns::dynamic::journal_entry::{DeltaDecoder, encode_delta, encode_snapshot};
use steerdns_core::dns::dynamic::replica::DotIssuer;
use steerdns_core::dns::dynamic::rrset_write::{RrsetKey, RrsetWrite};
use steerdns_core::dns::dynamic::sync::{
    DeltaTransfer, SyncReply, SyncRequest, SyncSession, TransferProgress,
};

use super::model::{AdditionLog, KnownChanges};
use super::{CNAME, TXT, make_authorship, make_rdata, make_write, rdata_values, rrset_key};
use crate::support::seeded_rng::SeededRng;

/// The number of names; the last one has a CNAME.
const NAME_COUNT: u8 = 4;
/// The number of values that clients choose from. It is small so that changes collide.
const VALUE_COUNT: usize = 4;
/// The number of updates and faults in a run.
const STEP_COUNT: usize = 30;
const PULL_INTERVAL_MS: u64 = 6000;
const CONNECT_TIMEOUT_MS: u64 = 5000;
const YEAR_MS: u64 = 365 * 86_400_000;

/// The error describes the invariant that was violated.
type InvariantResult = Result<(), String>;

#[derive(Clone, Default)]
struct SimulatedDisk {
    lines: Vec<Rc<str>>,
    known: KnownChanges,
    /// The journal's head after the last change, whether or not that was written.
    head: u64,
    /// Whether the server has applied changes that `lines` lack.
    is_behind: bool,
}

struct SimulatedServer {
    disk: SimulatedDisk,
    is_disk_full: bool,
    backups: Vec<SimulatedDisk>,
    /// The wall clock at virtual time 0.
    clock_ms: u64,
    process: Option<ServerProcess>,
}

struct ServerProcess {
    journal: RecordJournal,
    known: KnownChanges,
    replica: DotIssuer,
    /// The updates whose clients are waiting, by ID.
    updates: BTreeMap<u64, WaitingUpdate>,
    started_ms: u64,
    catch_up: CatchUpState,
    is_starting: bool,
    is_waiting: bool,
    peers: Vec<PeerState>,
}

struct WaitingUpdate {
    confirmation: PendingConfirmation<usize>,
    pushed_ms: u64,
    effect: KnownChanges,
    /// The peers that the update was pushed to, each with the ID of its connection.
    connections: Vec<(usize, u64)>,
}

#[derive(Clone)]
struct PeerState {
    session: SyncSession,
    last_progress_ms: u64,
    /// The changes that the peer had when the connection was established.
    known_at_connect: KnownChanges,
    /// The changes that this server had when it answered the peer's last pull.
    offered: KnownChanges,
}

#[derive(Clone, Copy)]
struct SimulatedLink {
    is_partitioned: bool,
    latency_ms: u64,
    /// Incremented whenever the connection ends, which drops its in-flight messages.
    connection_id: u64,
}

enum SyncMessage {
    /// Fires the receiver's timer for its next pull from the sender.
    PullDue,
    Request(SyncRequest),
    Reply(SyncReply, Vec<u8>, KnownChanges),
    /// Starts with the ID of the update.
    Push(u64, Rc<DeltaTransfer>, KnownChanges),
    PushReply(u64, SyncReply),
}

struct InFlightMessage {
    from: usize,
    to: usize,
    connection_id: u64,
    message: SyncMessage,
}

struct FleetSimulation {
    rng: SeededRng,
    now_ms: u64,
    servers: Vec<SimulatedServer>,
    links: Vec<SimulatedLink>,
    /// Keyed by arrival time, then by send order.
    in_flight: BTreeMap<(u64, u64), InFlightMessage>,
    sent_count: u64,
    page_bytes: usize,
    log_bytes: usize,
    subjects: Vec<RrsetKey>,
    additions: AdditionLog,
    /// The additions that were migrated from a legacy journal.
    migrated: u128,
    issued_dots: BTreeSet<Dot>,
}

/// Runs the simulation for one seed.
pub(super) fn run_seed(seed: u64) -> InvariantResult {
    let mut simulation = FleetSimulation::new(seed);
    if simulation.rng.next_bool(40) {
        simulation.migrate_legacy_journal()?;
    }
    (0..simulation.servers.len()).try_for_each(|index| simulation.start_server(index))?;
    simulation.advance(CONNECT_TIMEOUT_MS)?;
    for _ in 0..STEP_COUNT {
        simulation.run_random_step()?;
        let pause_ms = [0, 0, 30, 700, 3000][simulation.rng.next_below(5)];
        simulation.advance(pause_ms)?;
    }
    simulation.converge()
}

impl FleetSimulation {
    fn new(seed: u64) -> FleetSimulation {
        let mut rng = SeededRng::new(seed);
        let count = [2, 2, 2, 3, 3, 3, 4, 5][rng.next_below(8)];
        let server = |_| SimulatedServer {
            disk: SimulatedDisk::default(),
            is_disk_full: false,
            backups: vec![SimulatedDisk::default()],
            clock_ms: 50 * YEAR_MS,
            process: None,
        };
        let link = |_| SimulatedLink {
            is_partitioned: false,
            latency_ms: [1, 20, 100, 900][rng.next_below(4)],
            connection_id: 0,
        };
        FleetSimulation {
            now_ms: 0,
            servers: (0..count).map(server).collect(),
            links: (0..count * count).map(link).collect(),
            in_flight: BTreeMap::new(),
            sent_count: 0,
            page_bytes: [400, 60_000][rng.next_below(2)],
            log_bytes: [0, 500, 1 << 20][rng.next_below(3)],
            subjects: (0..NAME_COUNT)
                .map(|name| rrset_key(name, if name + 1 == NAME_COUNT { CNAME } else { TXT }))
                .collect(),
            additions: AdditionLog::default(),
            migrated: 0,
            issued_dots: BTreeSet::new(),
            rng,
        }
    }

    /// Migrates the same legacy journal on every server. The journal contains a deletion with a timestamp in
    /// the future.
    fn migrate_legacy_journal(&mut self) -> InvariantResult {
        let content: [&[u8]; NAME_COUNT as usize] = [&[0, 1, 2], &[], &[3], &[1]];
        let mut writes: Vec<RrsetWrite> = Vec::new();
        for (name, values) in (0..).zip(content) {
            self.migrated |= values.iter().map(|value| self.additions.add(name, *value)).sum::<u128>();
            let author = make_authorship(0, if values.is_empty() { 60 } else { 49 } * YEAR_MS * 1000);
            writes.push(make_write(self.subjects[usize::from(name)].clone(), 60, values, &author));
        }
        for index in 0..self.servers.len() {
            let mut replica = DotIssuer::new(self.rng.next_u64());
            let delta = JournalDraft::default().stage_legacy_writes(
                &RecordJournal::default(),
                &mut replica,
                writes.clone(),
            );
            self.check_dots_unique(&delta)?;
            let known = KnownChanges { added: self.migrated, deleted: 0 };
            let lines = encode_delta(&delta).map(Rc::from).collect();
            let disk = SimulatedDisk { lines, known, ..SimulatedDisk::default() };
            self.servers[index].backups.push(disk.clone());
            self.servers[index].disk = disk;
        }
        Ok(())
    }

    fn run_random_step(&mut self) -> InvariantResult {
        let (index, other) =
            (self.rng.next_below(self.servers.len()), self.rng.next_below(self.servers.len()));
        let roll = self.rng.next_below(100);
        if self.servers[index].process.is_none() {
            match roll {
                // The server stays down while the others continue.
                0..45 => return self.send_update(other),
                45..65 => {
                    // Restore its own backup or snapshot, a copy of another server's disk, or an empty disk.
                    let backups = &self.servers[if roll < 60 { index } else { other }].backups;
                    self.servers[index].disk = backups[self.rng.next_below(backups.len())].clone();
                }
                _ => {}
            }
            return self.start_server(index);
        }
        match roll {
            0..50 => return self.send_update(index),
            50..58 => {
                self.servers[index].is_disk_full ^= true;
                self.rewrite_if_behind(index);
            }
            58..70 => {
                self.servers[index].process = None;
                (0..self.servers.len()).for_each(|peer| self.reconnect(index, peer));
            }
            70..83 => {
                self.link_mut(index, other).is_partitioned ^= true;
                self.reconnect(index, other);
            }
            83..90 => {
                let server = &mut self.servers[index];
                server.backups.push(server.disk.clone());
            }
            90..95 => self.servers[index].clock_ms = (48 + self.rng.next_below(5) as u64) * YEAR_MS,
            _ => return self.compact_journal(index),
        }
        Ok(())
    }

    fn start_server(&mut self, index: usize) -> InvariantResult {
        let (mut journal, mut decoder) =
            (RecordJournal::with_log_size(self.log_bytes), DeltaDecoder::default());
        for line in &self.servers[index].disk.lines {
            let delta = decoder.decode_line(line.as_bytes()).map_err(|_| format!("invalid line {line}"))?;
            delta.iter().for_each(|delta| _ = journal.apply(delta));
        }
        let SimulatedDisk { known, head, is_behind, .. } = self.servers[index].disk;
        if is_behind {
            journal.raise_head(head);
        }
        let peer = PeerState {
            session: SyncSession::new(self.page_bytes),
            last_progress_ms: self.now_ms,
            known_at_connect: KnownChanges::default(),
            offered: KnownChanges::default(),
        };
        self.servers[index].process = Some(ServerProcess {
            replica: DotIssuer::resume_or_create(None, journal.context(), self.rng.next_u64()),
            journal,
            known,
            updates: BTreeMap::new(),
            started_ms: self.now_ms,
            catch_up: CatchUpState::new(Duration::from_millis(CONNECT_TIMEOUT_MS)),
            is_starting: true,
            is_waiting: true,
            peers: vec![peer; self.servers.len()],
        });
        self.rewrite_if_behind(index);
        (0..self.servers.len()).for_each(|peer| self.reconnect(index, peer));
        self.check_records(index)
    }

    fn compact_journal(&mut self, index: usize) -> InvariantResult {
        if self.servers[index].is_disk_full {
            return Ok(());
        }
        let ServerProcess { journal, replica, .. } = self.process_mut(index);
        let delta = build_deletion_delta(replica, find_obsolete_dots(journal, 0));
        self.apply_deltas(index, &[delta], KnownChanges::default())?;
        self.rewrite_journal(index);
        Ok(())
    }

    fn rewrite_if_behind(&mut self, index: usize) {
        if self.servers[index].disk.is_behind && !self.servers[index].is_disk_full {
            self.rewrite_journal(index);
        }
    }

    fn rewrite_journal(&mut self, index: usize) {
        let ServerProcess { journal, known, .. } = self.process_mut(index);
        let lines = encode_snapshot(&journal.snapshot()).map(Rc::from).collect();
        self.servers[index].disk =
            SimulatedDisk { lines, known: *known, head: journal.head(), is_behind: false };
    }

    /// Sends an UPDATE for one or two names to a server, if it is accepting updates.
    fn send_update(&mut self, index: usize) -> InvariantResult {
        let SimulatedServer { process, is_disk_full, .. } = &self.servers[index];
        if *is_disk_full || process.as_ref().is_none_or(|process| process.is_waiting) {
            return Ok(());
        }
        let first = self.rng.next_below(NAME_COUNT.into()) as u8;
        let names = &[first, (first + 1) % NAME_COUNT][..1 + self.rng.next_below(2)];
        let mut effect = KnownChanges::default();
        let edits = names.iter().map(|name| self.random_edit(index, *name, &mut effect)).collect();
        let ServerProcess { journal, replica, .. } = self.process_mut(index);
        let delta = JournalDraft::default().stage_edits(journal, replica, edits);
        self.check_dots_unique(&delta)?;
        self.apply_deltas(index, std::slice::from_ref(&delta), effect)?;
        let transfer = Rc::new(DeltaTransfer::new([&delta], 0, self.clock_ms(index)));
        let peers: Vec<usize> = (0..self.servers.len()).filter(|peer| self.is_linked(index, *peer)).collect();
        let (id, mut connections) = (self.rng.next_u64(), Vec::new());
        for &peer in &peers {
            connections.push((peer, self.link_mut(index, peer).connection_id));
            self.send(index, peer, 0, SyncMessage::Push(id, Rc::clone(&transfer), effect));
        }
        let confirmation = PendingConfirmation::new(peers);
        let update = WaitingUpdate { confirmation, pushed_ms: self.now_ms, effect, connections };
        self.process_mut(index).updates.insert(id, update);
        Ok(())
    }

    /// Builds a random edit of `name`, and adds its effect on the model to `effect`.
    fn random_edit(&mut self, index: usize, name: u8, effect: &mut KnownChanges) -> RrSetEdit {
        let (key, value) = (self.subjects[usize::from(name)].clone(), self.rng.next_below(VALUE_COUNT) as u8);
        let mut result = rdata_values(self.process_mut(index).journal.current_rrset(&key));
        let (adds, is_replacement) = (self.rng.next_bool(65), self.rng.next_bool(25) || key.rtype == CNAME);
        result.retain(|existing| !is_replacement && *existing != value);
        let live = self.known_changes(index).live_additions();
        let deleted = live & self.additions.matching_mask(name, (!is_replacement).then_some(value));
        effect.deleted |= deleted;
        if deleted & self.migrated != 0 {
            // A deletion from a migrated RRset also sends the remaining records.
            let migrated = self.migrated & self.additions.matching_mask(name, None);
            effect.merge(KnownChanges { added: migrated, deleted: migrated & !live });
        }
        if adds {
            result.push(value);
            result.sort_unstable();
            effect.added |= self.additions.add(name, value);
        }
        let (ttl_secs, author) =
            (60 + self.rng.next_below(2) as u32, make_authorship(index, self.clock_ms(index) * 1000));
        RrSetEdit {
            result: make_write(key, ttl_secs, &result, &author),
            explicit_rdatas: vec![make_rdata(value)],
            is_replacement,
        }
    }

    /// Applies `deltas`, and persists them unless the disk is full. `known` is the model's view of the changes
    /// that they carry.
    fn apply_deltas(
        &mut self,
        index: usize,
        deltas: &[JournalDelta],
        known: KnownChanges,
    ) -> InvariantResult {
        let SimulatedServer { disk, is_disk_full, process, .. } = &mut self.servers[index];
        let ServerProcess { journal, known: in_memory, .. } = process.as_mut().unwrap();
        if deltas.is_empty() && in_memory.includes(known) {
            return Ok(());
        }
        for delta in deltas {
            let head = journal.head();
            let applied = journal.apply(delta);
            if !applied.changed.is_empty() && journal.head() <= head {
                return Err(format!("records of ns{index} changed, but its serial did not"));
            }
            if !*is_disk_full {
                disk.lines.extend(encode_delta(&applied.delta).map(Rc::from));
            }
        }
        in_memory.merge(known);
        if *is_disk_full {
            disk.is_behind = true;
        } else {
            disk.known = *in_memory;
        }
        self.check_records(index)
    }

    /// Closes the connection between two servers, and opens a new one if possible.
    fn reconnect(&mut self, one: usize, other: usize) {
        self.link_mut(one, other).connection_id += 1;
        for (index, peer) in [(one, other), (other, one)] {
            let (known_at_connect, now_ms) = (self.known_changes(peer), self.now_ms);
            if let Some(process) = &mut self.servers[index].process {
                let state = &mut process.peers[peer];
                state.session.mark_interrupted();
                (state.known_at_connect, state.last_progress_ms) = (known_at_connect, now_ms);
            }
            self.send(peer, index, 0, SyncMessage::PullDue);
        }
    }

    fn send(&mut self, from: usize, to: usize, delay_ms: u64, message: SyncMessage) {
        if self.is_linked(from, to) {
            let SimulatedLink { latency_ms, connection_id, .. } = *self.link_mut(from, to);
            self.sent_count += 1;
            self.in_flight.insert(
                (self.now_ms + delay_ms + latency_ms, self.sent_count),
                InFlightMessage { from, to, connection_id, message },
            );
        }
    }

    fn advance(&mut self, duration_ms: u64) -> InvariantResult {
        let end_ms = self.now_ms + duration_ms;
        while let Some(next) = self.in_flight.first_entry().filter(|next| next.key().0 <= end_ms) {
            let ((arrival_ms, _), InFlightMessage { from, to, connection_id, message }) = next.remove_entry();
            self.now_ms = arrival_ms;
            if self.link_mut(from, to).connection_id == connection_id {
                self.receive(from, to, message)?;
                self.check_catch_up(to)?;
                self.check_updates(to)?;
            }
        }
        self.now_ms = end_ms;
        (0..self.servers.len())
            .try_for_each(|index| self.check_catch_up(index).and(self.check_updates(index)))
    }

    fn receive(&mut self, from: usize, index: usize, message: SyncMessage) -> InvariantResult {
        let (now_ms, clock_ms, page_bytes) = (self.now_ms, self.clock_ms(index), self.page_bytes);
        let known = self.known_changes(index);
        let ServerProcess { journal, peers, updates, .. } = self.process_mut(index);
        let peer = &mut peers[from];
        let response = match message {
            SyncMessage::PullDue => SyncMessage::Request(peer.session.next_pull_request(journal)),
            SyncMessage::Request(SyncRequest::Pull { context, digest }) => {
                let context = context.decode().ok_or("invalid context")?;
                let delta = journal.delta_for_peer(&context, digest);
                if delta.added.iter().any(|(dot, _)| context.dot_in(*dot)) {
                    return Err(format!("ns{from} was sent a record that it already has"));
                }
                let (reply, body) =
                    peer.session.start_pull_reply(DeltaTransfer::new([&delta], journal.digest(), clock_ms));
                peer.offered = known;
                SyncMessage::Reply(reply, body, known)
            }
            SyncMessage::Request(SyncRequest::Fetch { transfer, offset }) => {
                let (reply, body) = peer.session.handle_fetch(transfer, offset);
                SyncMessage::Reply(reply, body, peer.offered)
            }
            SyncMessage::Request(SyncRequest::Push(_)) => unreachable!("pushes have their own message"),
            SyncMessage::Reply(reply, body, offered) => {
                peer.last_progress_ms = now_ms;
                if let TransferProgress::Complete(received) = peer.session.receive_pulled(reply, &body) {
                    self.apply_deltas(index, &received.decode(clock_ms).ok_or("invalid transfer")?, offered)?;
                    let session = &mut self.process_mut(index).peers[from].session;
                    session.finish_pull();
                    let pause_ms = if session.is_synced() { PULL_INTERVAL_MS } else { 0 };
                    self.send(from, index, pause_ms, SyncMessage::PullDue);
                    return Ok(());
                }
                SyncMessage::Request(peer.session.next_pull_request(journal))
            }
            SyncMessage::Push(id, transfer, effect) => {
                let mut last = TransferProgress::Failed;
                for (page, body) in transfer.pages(page_bytes) {
                    last = peer.session.receive_pushed(page, body);
                }
                let TransferProgress::Complete(received) = last else { return Err("incomplete push".into()) };
                self.apply_deltas(index, &received.decode(clock_ms).ok_or("invalid push")?, effect)?;
                let digest = self.process_mut(index).journal.digest();
                SyncMessage::PushReply(id, SyncReply::Stored { digest })
            }
            SyncMessage::PushReply(id, reply) => {
                if let (Some(update), Some(_)) = (updates.get_mut(&id), reply.applied_digest()) {
                    update.confirmation.record_applied(&from);
                }
                return Ok(());
            }
        };
        self.send(index, from, 0, response);
        Ok(())
    }

    /// Clears all faults except full disks, then checks that the servers converge on every change that any of
    /// them has.
    fn converge(&mut self) -> InvariantResult {
        let (count, mut all) = (self.servers.len(), KnownChanges::default());
        for index in 0..count {
            all.merge(self.known_changes(index));
            for peer in 0..index {
                if std::mem::take(&mut self.link_mut(index, peer).is_partitioned) {
                    self.reconnect(index, peer);
                }
            }
        }
        for index in 0..count {
            if self.servers[index].process.is_none() {
                self.start_server(index)?;
            }
        }
        for _ in 0..100 {
            self.advance(PULL_INTERVAL_MS)?;
            let processes: Vec<&ServerProcess> =
                self.servers.iter().filter_map(|server| server.process.as_ref()).collect();
            let first = &processes[0].journal;
            if processes
                .iter()
                .any(|process| process.is_waiting || process.journal.digest() != first.digest())
            {
                continue;
            }
            let serves_the_same = |ServerProcess { journal, .. }: &&ServerProcess| {
                journal.head() == first.head()
                    && self.subjects.iter().all(|key| journal.current_rrset(key) == first.current_rrset(key))
            };
            if !processes.iter().all(serves_the_same) {
                return Err("servers with equal digests serve different records".into());
            }
            self.process_mut(0).known.merge(all);
            return self.check_records(0);
        }
        Err("the servers do not converge".into())
    }

    fn check_records(&mut self, index: usize) -> InvariantResult {
        let SimulatedServer { disk, process, .. } = &mut self.servers[index];
        let ServerProcess { journal, known, .. } = process.as_ref().unwrap();
        for (name, key) in (0..).zip(&self.subjects) {
            let (served, expected) =
                (rdata_values(journal.current_rrset(key)), self.additions.expected_values(*known, name));
            let is_one_cname = key.rtype == CNAME && served.len() == 1 && expected.contains(&served[0]);
            if !is_one_cname && (served != expected || key.rtype == CNAME && served.len() > 1) {
                return Err(format!(
                    "at {} ms, ns{index} serves {served:?} instead of {expected:?} at name {name}",
                    self.now_ms
                ));
            }
        }
        match std::mem::replace(&mut disk.head, journal.head()) {
            before if before > disk.head => Err(format!("the serial of ns{index} went backwards")),
            _ => Ok(()),
        }
    }

    /// Checks that a newly started server sends no negative answers until it has the changes that its
    /// reachable peers had.
    fn check_catch_up(&mut self, index: usize) -> InvariantResult {
        let Some(process) = &self.servers[index].process else { return Ok(()) };
        let others = || (0..).zip(&process.peers).filter(|(peer, _)| *peer != index);
        let progress = |(peer, state): (usize, &PeerState)| PeerProgress {
            is_connected: self.is_linked(index, peer),
            is_synced: state.session.is_synced(),
            has_backlog: state.session.has_backlog(),
            idle: Duration::from_millis(self.now_ms - state.last_progress_ms),
        };
        let progress: Vec<PeerProgress> = others().map(progress).collect();
        let known = process.known;
        let is_ahead = |(peer, state): &(usize, &PeerState)| {
            self.is_linked(index, *peer)
                && state.known_at_connect.live_additions() & !(known.added | known.deleted) != 0
        };
        let ahead = others().find(is_ahead).map(|(peer, _)| peer);
        let uptime = Duration::from_millis(self.now_ms - process.started_ms);
        let process = self.process_mut(index);
        process.is_waiting = process.catch_up.is_waiting(&progress, uptime);
        match ahead.filter(|_| process.is_starting && !process.is_waiting) {
            Some(peer) => {
                Err(format!("ns{index} returns negative answers while it is still catching up with ns{peer}"))
            }
            None => {
                process.is_starting &= process.is_waiting;
                Ok(())
            }
        }
    }

    /// Checks that no update at a server fails, and that all peers that stayed connected serve an update by the
    /// time it is confirmed.
    fn check_updates(&mut self, index: usize) -> InvariantResult {
        let Some(process) = &mut self.servers[index].process else { return Ok(()) };
        for (id, mut update) in std::mem::take(&mut process.updates) {
            update
                .connections
                .retain(|(peer, connection)| self.link_mut(index, *peer).connection_id == *connection);
            let connected: Vec<usize> = update.connections.iter().map(|(peer, _)| *peer).collect();
            let elapsed = Duration::from_millis(self.now_ms - update.pushed_ms);
            match update.confirmation.poll(elapsed, |peer| connected.contains(peer)) {
                ConfirmationStatus::Waiting => _ = self.process_mut(index).updates.insert(id, update),
                ConfirmationStatus::Confirmed => {
                    let lacks_update = |peer: &&usize| !self.known_changes(**peer).includes(update.effect);
                    if let Some(peer) = connected.iter().find(lacks_update) {
                        return Err(format!("ns{index} confirmed an update that ns{peer} does not serve"));
                    }
                }
                ConfirmationStatus::TimedOut(peers) => {
                    return Err(format!("an update at ns{index} failed because of the peers {peers:?}"));
                }
            }
        }
        Ok(())
    }

    fn check_dots_unique(&mut self, delta: &JournalDelta) -> InvariantResult {
        let reused = delta.added.iter().find(|(dot, _)| !self.issued_dots.insert(*dot));
        reused.map_or(Ok(()), |(dot, _)| Err(format!("dot {dot:?} was issued twice")))
    }

    /// Returns the changes that a server serves, or would serve if it started.
    fn known_changes(&self, index: usize) -> KnownChanges {
        let server = &self.servers[index];
        server.process.as_ref().map_or(server.disk.known, |process| process.known)
    }

    fn process_mut(&mut self, index: usize) -> &mut ServerProcess {
        self.servers[index].process.as_mut().unwrap()
    }

    fn clock_ms(&self, index: usize) -> u64 {
        self.servers[index].clock_ms + self.now_ms
    }

    fn link_mut(&mut self, one: usize, other: usize) -> &mut SimulatedLink {
        &mut self.links[one.min(other) * self.servers.len() + one.max(other)]
    }

    fn is_linked(&self, one: usize, other: usize) -> bool {
        let is_cut = self.links[one.min(other) * self.servers.len() + one.max(other)].is_partitioned;
        one != other && !is_cut && [one, other].iter().all(|index| self.servers[*index].process.is_some())
    }
}
