//! Two to five servers in virtual time, with concurrent writers, crashes, partitions, slow links, long absences, restored backups, lost
//! disks and clock jumps. They run the server's journal, encoding, protocol and catch-up logic; only sockets and files are simulated.
//!
//! After each change, a server is compared with the [model](super::model).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use steerdns::dns::dynamic::catch_up::{CatchUpState, PeerProgress};
use steerdns::dns::dynamic::delta::JournalDelta;
use steerdns::dns::dynamic::dots::Dot;
use steerdns::dns::dynamic::draft::{
    JournalDraft, MergeRules, RrSetEdit, build_deletion_delta, find_obsolete_dots,
};
use steerdns::dns::dynamic::journal::RecordJournal;
use steerdns::dns::dynamic::journal_entry::{DeltaDecoder, encode_delta, encode_snapshot};
use steerdns::dns::dynamic::replica::DotIssuer;
use steerdns::dns::dynamic::rrset_write::{RrsetKey, RrsetWrite};
use steerdns::dns::dynamic::sync::{DeltaTransfer, SyncReply, SyncRequest, SyncSession, TransferProgress};

use super::model::{Additions, Knowledge};
use super::{CNAME, TXT, author, rdata, subject, values, write};
use crate::support::dice::Dice;

/// The number of names; the last one has a CNAME.
const NAMES: u8 = 4;
/// The number of values that clients choose from. Few, so that changes collide.
const VALUES: usize = 4;
/// The number of updates and faults in a run.
const STEPS: usize = 30;
const PULL_EVERY_MS: u64 = 6000;
const CONNECT_TIMEOUT_MS: u64 = 5000;
const YEAR_MS: u64 = 365 * 86_400_000;

/// A violated guarantee.
type Outcome = Result<(), String>;

#[derive(Clone, Default)]
struct Disk {
    lines: Vec<Rc<str>>,
    knowledge: Knowledge,
    /// The journal's head when the last line was written.
    head: u64,
}

struct Server {
    disk: Disk,
    backups: Vec<Disk>,
    /// The wall clock at virtual time 0.
    clock_ms: u64,
    process: Option<Process>,
}

struct Process {
    journal: RecordJournal,
    replica: DotIssuer,
    started_ms: u64,
    catch_up: CatchUpState,
    is_starting: bool,
    is_waiting: bool,
    peers: Vec<Peer>,
}

#[derive(Clone)]
struct Peer {
    session: SyncSession,
    progressed_ms: u64,
    /// What the peer had when the link was made.
    at_link: Knowledge,
    /// What this server had when it answered the peer's last pull.
    offered: Knowledge,
}

#[derive(Clone, Copy)]
struct Link {
    is_cut: bool,
    latency_ms: u64,
    /// Changes whenever the connection ends, which drops its messages.
    connection: u64,
}

enum Message {
    /// The receiver's timer for its next pull from the sender.
    PullDue,
    Request(SyncRequest),
    Reply(SyncReply, Vec<u8>, Knowledge),
    Push(Rc<DeltaTransfer>, Knowledge),
}

struct Envelope {
    from: usize,
    to: usize,
    connection: u64,
    message: Message,
}

struct Simulation {
    dice: Dice,
    now_ms: u64,
    servers: Vec<Server>,
    links: Vec<Link>,
    /// By arrival time, then by order of sending.
    in_flight: BTreeMap<(u64, u64), Envelope>,
    sent: u64,
    page_bytes: usize,
    log_bytes: usize,
    subjects: Vec<RrsetKey>,
    additions: Additions,
    /// The additions that were migrated from a legacy journal.
    migrated: u128,
    issued: BTreeSet<Dot>,
}

/// Runs one seed.
pub(super) fn run(seed: u64) -> Outcome {
    let mut simulation = Simulation::new(seed);
    if simulation.dice.chance(40) {
        simulation.migrate()?;
    }
    (0..simulation.servers.len()).try_for_each(|at| simulation.start(at))?;
    simulation.advance(CONNECT_TIMEOUT_MS)?;
    for _ in 0..STEPS {
        simulation.step()?;
        let pause_ms = [0, 0, 30, 700, 3000][simulation.dice.below(5)];
        simulation.advance(pause_ms)?;
    }
    simulation.converge()
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let mut dice = Dice::new(seed);
        let count = [2, 2, 2, 3, 3, 3, 4, 5][dice.below(8)];
        let server = |_| Server {
            disk: Disk::default(),
            backups: vec![Disk::default()],
            clock_ms: 50 * YEAR_MS,
            process: None,
        };
        let link = |_| Link { is_cut: false, latency_ms: [1, 20, 100, 900][dice.below(4)], connection: 0 };
        Simulation {
            now_ms: 0,
            servers: (0..count).map(server).collect(),
            links: (0..count * count).map(link).collect(),
            in_flight: BTreeMap::new(),
            sent: 0,
            page_bytes: [400, 60_000][dice.below(2)],
            log_bytes: [0, 500, 1 << 20][dice.below(3)],
            subjects: (0..NAMES)
                .map(|name| subject(name, if name + 1 == NAMES { CNAME } else { TXT }))
                .collect(),
            additions: Additions::default(),
            migrated: 0,
            issued: BTreeSet::new(),
            dice,
        }
    }

    /// Lets each server migrate the same legacy journal, which has a deletion with a timestamp in the future.
    fn migrate(&mut self) -> Outcome {
        let content: [&[u8]; NAMES as usize] = [&[0, 1, 2], &[], &[3], &[1]];
        let mut writes: Vec<RrsetWrite> = Vec::new();
        for (name, values) in (0..).zip(content) {
            self.migrated |= values.iter().map(|value| self.additions.add(name, *value)).sum::<u128>();
            let by = author(0, if values.is_empty() { 60 } else { 49 } * YEAR_MS * 1000);
            writes.push(write(self.subjects[usize::from(name)].clone(), 60, values, &by));
        }
        for at in 0..self.servers.len() {
            let mut replica = DotIssuer::new(self.dice.next());
            let delta = JournalDraft::default().stage_legacy_writes(
                &RecordJournal::default(),
                &mut replica,
                writes.clone(),
            );
            self.check_dots(&delta)?;
            let knowledge = Knowledge { added: self.migrated, deleted: 0 };
            let disk = Disk { lines: encode_delta(&delta).map(Rc::from).collect(), knowledge, head: 0 };
            self.servers[at].backups.push(disk.clone());
            self.servers[at].disk = disk;
        }
        Ok(())
    }

    fn step(&mut self) -> Outcome {
        let (at, other) = (self.dice.below(self.servers.len()), self.dice.below(self.servers.len()));
        let roll = self.dice.below(100);
        if self.servers[at].process.is_none() {
            match roll {
                // It stays away while the others go on.
                0..45 => return self.update(other),
                45..65 => {
                    // Its own backup or snapshot, a copy of another server's disk, or an empty disk.
                    let backups = &self.servers[if roll < 60 { at } else { other }].backups;
                    self.servers[at].disk = backups[self.dice.below(backups.len())].clone();
                }
                _ => {}
            }
            return self.start(at);
        }
        match roll {
            0..58 => return self.update(at),
            58..70 => {
                self.servers[at].process = None;
                (0..self.servers.len()).for_each(|peer| self.reconnect(at, peer));
            }
            70..83 => {
                self.link(at, other).is_cut ^= true;
                self.reconnect(at, other);
            }
            83..90 => {
                let server = &mut self.servers[at];
                server.backups.push(server.disk.clone());
            }
            90..95 => self.servers[at].clock_ms = (48 + self.dice.below(5) as u64) * YEAR_MS,
            _ => return self.compact(at),
        }
        Ok(())
    }

    fn start(&mut self, at: usize) -> Outcome {
        let (mut journal, mut decoder) =
            (RecordJournal::with_log_size(self.log_bytes), DeltaDecoder::default());
        for line in &self.servers[at].disk.lines {
            let delta = decoder.decode_line(line.as_bytes()).map_err(|_| format!("invalid line {line}"))?;
            delta.iter().for_each(|delta| _ = journal.apply(delta));
        }
        let peer = Peer {
            session: SyncSession::new(self.page_bytes),
            progressed_ms: self.now_ms,
            at_link: Knowledge::default(),
            offered: Knowledge::default(),
        };
        self.servers[at].process = Some(Process {
            replica: DotIssuer::resume_or_create(None, journal.context(), self.dice.next()),
            journal,
            started_ms: self.now_ms,
            catch_up: CatchUpState::new(Duration::from_millis(CONNECT_TIMEOUT_MS)),
            is_starting: true,
            is_waiting: true,
            peers: vec![peer; self.servers.len()],
        });
        (0..self.servers.len()).for_each(|peer| self.reconnect(at, peer));
        self.check_records(at)
    }

    fn compact(&mut self, at: usize) -> Outcome {
        let Process { journal, replica, .. } = self.process(at);
        let delta = build_deletion_delta(replica, find_obsolete_dots(journal, MergeRules::ObservedRemove, 0));
        self.apply(at, &[delta], Knowledge::default())?;
        let snapshot = self.process(at).journal.snapshot();
        self.servers[at].disk.lines = encode_snapshot(&snapshot).map(Rc::from).collect();
        Ok(())
    }

    /// Sends an UPDATE of one or two names to a server, if that accepts any.
    fn update(&mut self, at: usize) -> Outcome {
        if self.servers[at].process.as_ref().is_none_or(|process| process.is_waiting) {
            return Ok(());
        }
        let first = self.dice.below(NAMES.into()) as u8;
        let names = &[first, (first + 1) % NAMES][..1 + self.dice.below(2)];
        let mut effect = Knowledge::default();
        let edits = names.iter().map(|name| self.edit(at, *name, &mut effect)).collect();
        let Process { journal, replica, .. } = self.process(at);
        let delta = JournalDraft::default().stage_edits(journal, replica, edits, MergeRules::ObservedRemove);
        self.check_dots(&delta)?;
        self.apply(at, std::slice::from_ref(&delta), effect)?;
        let transfer = Rc::new(DeltaTransfer::new([&delta], 0, self.clock_ms(at)));
        for peer in 0..self.servers.len() {
            self.send(at, peer, 0, Message::Push(Rc::clone(&transfer), effect));
        }
        Ok(())
    }

    /// A random edit of a name. Adds what it means to `effect`.
    fn edit(&mut self, at: usize, name: u8, effect: &mut Knowledge) -> RrSetEdit {
        let (subject, value) = (self.subjects[usize::from(name)].clone(), self.dice.below(VALUES) as u8);
        let mut result = values(self.process(at).journal.current_rrset(&subject));
        let (adds, is_replacement) = (self.dice.chance(65), self.dice.chance(25) || subject.rtype == CNAME);
        result.retain(|known| !is_replacement && *known != value);
        let live = self.servers[at].disk.knowledge.live();
        let deleted = live & self.additions.matching(name, (!is_replacement).then_some(value));
        effect.deleted |= deleted;
        if deleted & self.migrated != 0 {
            // Deleting from a migrated RRset sends what is left of it.
            let migrated = self.migrated & self.additions.matching(name, None);
            effect.merge(Knowledge { added: migrated, deleted: migrated & !live });
        }
        if adds {
            result.push(value);
            result.sort_unstable();
            effect.added |= self.additions.add(name, value);
        }
        let (ttl_s, by) = (60 + self.dice.below(2) as u32, author(at, self.clock_ms(at) * 1000));
        RrSetEdit {
            result: write(subject, ttl_s, &result, &by),
            explicit_rdatas: vec![rdata(value)],
            is_replacement,
        }
    }

    /// Applies and stores deltas, which bring this knowledge.
    fn apply(&mut self, at: usize, deltas: &[JournalDelta], knowledge: Knowledge) -> Outcome {
        let Server { disk, process, .. } = &mut self.servers[at];
        if deltas.is_empty() && disk.knowledge.includes(knowledge) {
            return Ok(());
        }
        let journal = &mut process.as_mut().unwrap().journal;
        for delta in deltas {
            let head = journal.head();
            let applied = journal.apply(delta);
            if !applied.changed.is_empty() && journal.head() <= head {
                return Err(format!("records of ns{at} changed, but its serial did not"));
            }
            disk.lines.extend(encode_delta(&applied.delta).map(Rc::from));
        }
        disk.knowledge.merge(knowledge);
        self.check_records(at)
    }

    /// Ends the connection between two servers, and makes a new one if that is possible.
    fn reconnect(&mut self, one: usize, other: usize) {
        self.link(one, other).connection += 1;
        for (at, peer) in [(one, other), (other, one)] {
            let (at_link, now_ms) = (self.servers[peer].disk.knowledge, self.now_ms);
            if let Some(process) = &mut self.servers[at].process {
                let state = &mut process.peers[peer];
                state.session.mark_interrupted();
                (state.at_link, state.progressed_ms) = (at_link, now_ms);
            }
            self.send(peer, at, 0, Message::PullDue);
        }
    }

    fn send(&mut self, from: usize, to: usize, delay_ms: u64, message: Message) {
        if self.is_linked(from, to) {
            let Link { latency_ms, connection, .. } = *self.link(from, to);
            self.sent += 1;
            self.in_flight.insert(
                (self.now_ms + delay_ms + latency_ms, self.sent),
                Envelope { from, to, connection, message },
            );
        }
    }

    fn advance(&mut self, duration_ms: u64) -> Outcome {
        let end_ms = self.now_ms + duration_ms;
        while let Some(next) = self.in_flight.first_entry().filter(|next| next.key().0 <= end_ms) {
            let ((at_ms, _), Envelope { from, to, connection, message }) = next.remove_entry();
            self.now_ms = at_ms;
            if self.link(from, to).connection == connection {
                self.receive(from, to, message)?;
                self.check_catch_up(to)?;
            }
        }
        self.now_ms = end_ms;
        (0..self.servers.len()).try_for_each(|at| self.check_catch_up(at))
    }

    fn receive(&mut self, from: usize, at: usize, message: Message) -> Outcome {
        let (now_ms, clock_ms, page_bytes) = (self.now_ms, self.clock_ms(at), self.page_bytes);
        let knowledge = self.servers[at].disk.knowledge;
        let Process { journal, peers, .. } = self.process(at);
        let peer = &mut peers[from];
        let response = match message {
            Message::PullDue => Message::Request(peer.session.next_pull_request(journal)),
            Message::Request(SyncRequest::Pull { context, digest }) => {
                let context = context.decode().ok_or("invalid context")?;
                let delta = journal.delta_for_peer(&context, digest);
                if delta.added.iter().any(|(dot, _)| context.dot_in(*dot)) {
                    return Err(format!("ns{from} gets a record that it has"));
                }
                let (reply, body) =
                    peer.session.start_pull_reply(DeltaTransfer::new([&delta], journal.digest(), clock_ms));
                peer.offered = knowledge;
                Message::Reply(reply, body, knowledge)
            }
            Message::Request(SyncRequest::Fetch { transfer, offset }) => {
                let (reply, body) = peer.session.handle_fetch(transfer, offset);
                Message::Reply(reply, body, peer.offered)
            }
            Message::Request(SyncRequest::Push(_)) => unreachable!("pushes have their own message"),
            Message::Reply(reply, body, offered) => {
                peer.progressed_ms = now_ms;
                if let TransferProgress::Complete(received) = peer.session.receive_pulled(reply, &body) {
                    self.apply(at, &received.decode(clock_ms).ok_or("invalid transfer")?, offered)?;
                    let session = &mut self.process(at).peers[from].session;
                    session.finish_pull();
                    let pause_ms = if session.is_synced() { PULL_EVERY_MS } else { 0 };
                    self.send(from, at, pause_ms, Message::PullDue);
                    return Ok(());
                }
                Message::Request(peer.session.next_pull_request(journal))
            }
            Message::Push(transfer, effect) => {
                let mut last = TransferProgress::Failed;
                for (page, body) in transfer.pages(page_bytes) {
                    last = peer.session.receive_pushed(page, body);
                }
                let TransferProgress::Complete(received) = last else { return Err("incomplete push".into()) };
                return self.apply(at, &received.decode(clock_ms).ok_or("invalid push")?, effect);
            }
        };
        self.send(at, from, 0, response);
        Ok(())
    }

    /// Ends all faults. Then all servers must get everything that any disk has, and agree.
    fn converge(&mut self) -> Outcome {
        let (count, mut all) = (self.servers.len(), Knowledge::default());
        for at in 0..count {
            all.merge(self.servers[at].disk.knowledge);
            for peer in 0..at {
                if std::mem::take(&mut self.link(at, peer).is_cut) {
                    self.reconnect(at, peer);
                }
            }
        }
        for at in 0..count {
            if self.servers[at].process.is_none() {
                self.start(at)?;
            }
        }
        for _ in 0..100 {
            self.advance(PULL_EVERY_MS)?;
            let processes: Vec<&Process> =
                self.servers.iter().filter_map(|server| server.process.as_ref()).collect();
            let first = &processes[0].journal;
            if processes
                .iter()
                .any(|process| process.is_waiting || process.journal.digest() != first.digest())
            {
                continue;
            }
            let serves_the_same = |Process { journal, .. }: &&Process| {
                journal.head() == first.head()
                    && self
                        .subjects
                        .iter()
                        .all(|subject| journal.current_rrset(subject) == first.current_rrset(subject))
            };
            if !processes.iter().all(serves_the_same) {
                return Err("servers with equal digests serve different records".into());
            }
            self.servers[0].disk.knowledge.merge(all);
            return self.check_records(0);
        }
        Err("the servers do not converge".into())
    }

    fn check_records(&mut self, at: usize) -> Outcome {
        let Server { disk, process, .. } = &mut self.servers[at];
        let journal = &process.as_ref().unwrap().journal;
        for (name, subject) in (0..).zip(&self.subjects) {
            let (served, expected) =
                (values(journal.current_rrset(subject)), self.additions.values(disk.knowledge, name));
            let is_one_cname = subject.rtype == CNAME && served.len() == 1 && expected.contains(&served[0]);
            if !is_one_cname && (served != expected || subject.rtype == CNAME && served.len() > 1) {
                return Err(format!(
                    "at {} ms, ns{at} serves {served:?} instead of {expected:?} at name {name}",
                    self.now_ms
                ));
            }
        }
        match std::mem::replace(&mut disk.head, journal.head()) {
            before if before > disk.head => Err(format!("the serial of ns{at} went backwards")),
            _ => Ok(()),
        }
    }

    /// A server that has just started may deny names only once it has what its reachable peers had.
    fn check_catch_up(&mut self, at: usize) -> Outcome {
        let Some(process) = &self.servers[at].process else { return Ok(()) };
        let others = || (0..).zip(&process.peers).filter(|(peer, _)| *peer != at);
        let progress = |(peer, state): (usize, &Peer)| PeerProgress {
            is_connected: self.is_linked(at, peer),
            is_synced: state.session.is_synced(),
            has_backlog: state.session.has_backlog(),
            idle: Duration::from_millis(self.now_ms - state.progressed_ms),
        };
        let progress: Vec<PeerProgress> = others().map(progress).collect();
        let knowledge = self.servers[at].disk.knowledge;
        let is_ahead = |(peer, state): &(usize, &Peer)| {
            self.is_linked(at, *peer) && state.at_link.live() & !(knowledge.added | knowledge.deleted) != 0
        };
        let ahead = others().find(is_ahead).map(|(peer, _)| peer);
        let uptime = Duration::from_millis(self.now_ms - process.started_ms);
        let process = self.process(at);
        process.is_waiting = process.catch_up.is_waiting(&progress, uptime);
        match ahead.filter(|_| process.is_starting && !process.is_waiting) {
            Some(peer) => Err(format!("ns{at} denies names that ns{peer} is still sending")),
            None => {
                process.is_starting &= process.is_waiting;
                Ok(())
            }
        }
    }

    fn check_dots(&mut self, delta: &JournalDelta) -> Outcome {
        let reused = delta.added.iter().find(|(dot, _)| !self.issued.insert(*dot));
        reused.map_or(Ok(()), |(dot, _)| Err(format!("dot {dot:?} is issued twice")))
    }

    fn process(&mut self, at: usize) -> &mut Process {
        self.servers[at].process.as_mut().unwrap()
    }

    fn clock_ms(&self, at: usize) -> u64 {
        self.servers[at].clock_ms + self.now_ms
    }

    fn link(&mut self, one: usize, other: usize) -> &mut Link {
        &mut self.links[one.min(other) * self.servers.len() + one.max(other)]
    }

    fn is_linked(&self, one: usize, other: usize) -> bool {
        let is_cut = self.links[one.min(other) * self.servers.len() + one.max(other)].is_cut;
        one != other && !is_cut && [one, other].iter().all(|at| self.servers[*at].process.is_some())
    }
}
