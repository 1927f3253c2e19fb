//! What a fleet guarantees, checked against what its clients, operators and receivers have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::RData;
use serde_json::Value;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::fleet::commands::SignedCommand;
use steerdns_core::health::overrides::OverrideChange;

use super::config::{CLIENTS, NODES};
use super::gossip::FakeCredentials;
use super::incidents::IncidentKnowledge;
use super::process::{Disk, Process};
use super::simulation::Simulation;
use super::violation::{Invariant, InvariantResult};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::updates::K8S_ORIGIN;

/// How long `status` may take to show that two members differ.
const STATUS_DELAY_SECS: u64 = 12;
/// How long it may take to show that a client gets only dead nodes: five probes, the gossip of the votes, and five
/// seconds until the outdated vote of a stopped member expires.
const OUTAGE_DELAY_SECS: u64 = 5 + 8 + 5;

/// A set of dynamic records, by their numbers.
type RecordSet = u64;

pub(super) fn record_name(number: usize) -> String {
    format!("r{number}.{K8S_ORIGIN}")
}

/// An operator's change to the override of one target.
#[derive(Default)]
struct OperatorChange {
    target: String,
    is_clear: bool,
    /// The earlier changes that its server had, which it therefore supersedes.
    supersedes: BTreeSet<usize>,
    is_confirmed: bool,
    /// Whether any member had the change when the faults ended.
    has_survived: bool,
}

/// What a member serves: the change in effect for each target, the records, and the configuration.
type ServedState = (BTreeMap<String, usize>, RecordSet, u64);

/// What was last seen of one host.
#[derive(Default)]
struct HostObservation {
    snapshot: Option<Arc<Snapshot>>,
    /// `None` if the state that it depends on was lost.
    serial: Option<u32>,
    /// The addresses that each of the [`CLIENTS`] gets.
    answers: [Vec<IpAddr>; CLIENTS.len()],
    /// For how many steps each client has had the same unusable answer.
    unserved_secs: [u64; CLIENTS.len()],
    /// The state of the running process, and since when.
    served: Option<(ServedState, u64)>,
}

pub(super) struct Observations {
    changes: Vec<OperatorChange>,
    record_count: usize,
    pub(super) confirmed_records: RecordSet,
    surviving_records: RecordSet,
    /// For each host and peer, the records that the host must not deny, because that peer has them and has been
    /// reachable since the host could have received them.
    pub(super) owed: Vec<Vec<RecordSet>>,
    pub(super) incidents: IncidentKnowledge,
    hosts: Vec<HostObservation>,
    worker: Worker,
}

impl Observations {
    pub(super) fn new(count: usize) -> Observations {
        Observations {
            changes: Vec::new(),
            record_count: 0,
            confirmed_records: 0,
            surviving_records: 0,
            owed: vec![vec![0; count]; count],
            incidents: IncidentKnowledge::default(),
            hosts: (0..count).map(|_| HostObservation::default()).collect(),
            worker: Worker::default(),
        }
    }

    pub(super) fn next_override(&mut self) -> usize {
        self.changes.push(OperatorChange::default());
        self.changes.len() - 1
    }

    pub(super) fn next_record(&mut self) -> Option<usize> {
        self.record_count += 1;
        (self.record_count <= RecordSet::BITS as usize).then_some(self.record_count - 1)
    }

    /// Records that a server with the stored `commands` has applied a change.
    pub(super) fn note_override(&mut self, number: usize, change: &OverrideChange, commands: &[Arc<str>]) {
        let (target, mut supersedes) = (change.target().to_string(), BTreeSet::new());
        for earlier in change_numbers(commands).filter(|earlier| self.changes[*earlier].target == target) {
            supersedes.extend(self.changes[earlier].supersedes.iter().copied().chain([earlier]));
        }
        // A drain with an end eventually has the same effect as a clear.
        let is_clear = !matches!(change, OverrideChange::Set(runtime) if runtime.until.is_none());
        self.changes[number] = OperatorChange { target, is_clear, supersedes, ..OperatorChange::default() };
    }

    pub(super) fn confirm_override(&mut self, number: usize) {
        self.changes[number].is_confirmed = true;
    }

    /// Returns what the host `index` last answered to the client of the site.
    pub(super) fn site_answer(&self, index: usize) -> &[IpAddr] {
        &self.hosts[index].answers[2]
    }

    /// Records that the others can no longer get records from `peer`.
    pub(super) fn release_peer(&mut self, peer: usize) {
        self.owed.iter_mut().for_each(|owed| owed[peer] = 0);
        self.hosts[peer].served = None;
        self.hosts[peer].unserved_secs.fill(0);
    }

    /// Records that the host `index` continues with the state `after` instead of `before`.
    pub(super) fn note_state_change(&mut self, index: usize, name: &str, before: &Disk, after: &Disk) {
        self.incidents.note_state_change(index, name, before, after);
        let is_kept = |(old, new)| Arc::ptr_eq(old, new);
        if after.journal.len() < before.journal.len()
            || !before.journal.iter().zip(&after.journal).all(is_kept)
        {
            self.hosts[index].serial = None;
            self.hosts[index].snapshot = None;
        }
    }
}

impl Simulation {
    /// Checks what must hold at every moment.
    pub(super) fn check_answers(&mut self) -> InvariantResult {
        for index in 0..self.hosts.len() {
            self.observe_served_state(index);
        }
        for index in 0..self.hosts.len() {
            let host = &self.hosts[index];
            let snapshot = host.suspended.as_ref().or(host.process.as_ref().map(|process| &process.snapshot));
            match snapshot.filter(|_| !self.is_paused(index)).cloned() {
                Some(snapshot) => {
                    self.check_no_denial(index, &snapshot)?;
                    self.check_serial_and_status(index, &snapshot)?;
                    self.check_reported_agreement(index)?;
                }
                None => self.observed.hosts[index].unserved_secs.fill(0),
            }
        }
        Ok(())
    }

    fn observe_served_state(&mut self, index: usize) {
        let process = self.hosts[index].process.as_ref().filter(|_| !self.is_paused(index));
        let state = process.filter(|process| process.membership.is_some()).map(served_state);
        let served = &mut self.observed.hosts[index].served;
        if served.as_ref().map(|(state, _)| state) != state.as_ref() {
            *served = state.map(|state| (state, self.second));
        }
    }

    fn check_no_denial(&mut self, index: usize, snapshot: &Snapshot) -> InvariantResult {
        let records = |index: usize| {
            self.observed.hosts[index].served.as_ref().map_or(0, |((_, records, _), _)| *records)
        };
        let own = if self.hosts[index].suspended.is_some() { 0 } else { records(index) };
        let shared: Vec<RecordSet> = (0..self.hosts.len())
            .map(|peer| if self.is_reachable(index, peer) { own & records(peer) } else { 0 })
            .collect();
        let mut missing = 0;
        for (owed, shared) in self.observed.owed[index].iter_mut().zip(shared) {
            *owed |= shared;
            missing |= *owed & self.observed.confirmed_records & !own;
        }
        // Queries wait for the end of the warm-up.
        for number in numbers(missing).filter(|_| !snapshot.is_warming_up) {
            if self
                .query(index, snapshot, &TestQuery::new(&record_name(number), "TXT"))
                .status()
                .starts_with("NXDOMAIN")
            {
                return Invariant::NoDenial.violated(format!(
                    "ns{index} denies record {number}, which a reachable peer has confirmed"
                ));
            }
        }
        Ok(())
    }

    fn check_serial_and_status(&mut self, index: usize, snapshot: &Arc<Snapshot>) -> InvariantResult {
        let last = self.observed.hosts[index].snapshot.replace(Arc::clone(snapshot));
        let is_suspended = self.hosts[index].suspended.is_some();
        if last.as_ref().is_none_or(|last| !Arc::ptr_eq(&last.dynamic, &snapshot.dynamic)) {
            let response = self.query(index, snapshot, &TestQuery::new(K8S_ORIGIN, "SOA"));
            let serial = &mut self.observed.hosts[index].serial;
            // An old process may answer from records that it could not save.
            if let Some(RData::SOA(soa)) = response.message.answers.first().map(|record| &record.data)
                && (serial.is_some() || !is_suspended)
                && let Some(last) = serial.replace(soa.serial).filter(|last| *last > soa.serial)
            {
                return Invariant::SerialRises
                    .violated(format!("the serial of ns{index} went from {last} back to {}", soa.serial));
            }
        }
        if is_suspended || snapshot.is_warming_up {
            let observed = &mut self.observed.hosts[index];
            (observed.snapshot, observed.unserved_secs) = (None, Default::default());
            return Ok(());
        }
        let last_answers = self.observed.hosts[index].answers.clone();
        if last.is_none_or(|last| !Arc::ptr_eq(&last, snapshot)) {
            self.observed.hosts[index].answers = CLIENTS.map(|(name, network)| {
                let query = TestQuery::new(name, "A").with_subnet(network);
                let response = self.query(index, snapshot, &query);
                response.message.answers.iter().filter_map(|record| record.data.ip_addr()).collect()
            });
        }
        let (time, observed) = (self.clock(index), &mut self.observed.hosts[index]);
        let is_alive = |address: &IpAddr| {
            NODES.iter().zip(self.is_node_up).any(|((_, own), is_up)| is_up && own == address)
                || self.site.is_running(*address, self.second)
        };
        for ((secs, answer), last) in
            observed.unserved_secs.iter_mut().zip(&observed.answers).zip(last_answers)
        {
            let is_same = answer.iter().any(|address| last.contains(address));
            *secs = if is_same && !answer.iter().any(is_alive) { *secs + 1 } else { 0 };
        }
        if observed.answers.iter().any(Vec::is_empty)
            || observed.unserved_secs.iter().any(|secs| *secs > OUTAGE_DELAY_SECS)
        {
            let alerts = &self.hosts[index].process.as_ref().unwrap().active_alerts;
            if alerts.problem_line(snapshot, time.instant, time.unix_time).is_none() {
                return Invariant::ProblemShown.violated(format!(
                    "ns{index} reports no problem, but its clients get {:?}",
                    observed.answers
                ));
            }
        }
        Ok(())
    }

    fn check_reported_agreement(&self, index: usize) -> InvariantResult {
        let lasting_state = |index: usize| {
            let served = self.observed.hosts[index].served.as_ref();
            served.filter(|(_, since)| self.second > since + STATUS_DELAY_SECS).map(|(state, _)| state)
        };
        let Some(own) = lasting_state(index) else { return Ok(()) };
        for peer in
            (0..self.hosts.len()).filter(|peer| lasting_state(*peer).is_some_and(|state| state != own))
        {
            if self.reports_agreement(index, peer) && self.reports_agreement(peer, index) {
                return Invariant::AgreementIsTrue.violated(format!(
                    "ns{index} and ns{peer} report agreement on {own:?} and {:?}",
                    lasting_state(peer)
                ));
            }
        }
        Ok(())
    }

    /// Returns whether `status --fleet` on the host `index` shows `peer` as up and in sync.
    pub(super) fn reports_agreement(&self, index: usize, peer: usize) -> bool {
        let process = self.hosts[index].process.as_ref().unwrap();
        let member = &process.membership.as_ref().unwrap().member;
        let status = member.status_json(&process.record_digests(), self.clock(index).instant);
        let servers = status["servers"].as_array().unwrap();
        let agrees = |row: &Value| {
            let is_same = ["records", "files"].iter().all(|key| row[key] == servers[0][key]);
            is_same && row["heard"] == true && row["lacks"] == 0 && row["local_overrides"] == 0
        };
        servers.iter().any(|row| row["server"] == *self.hosts[peer].name && agrees(row))
    }

    pub(super) fn note_surviving_changes(&mut self) {
        for host in &self.hosts {
            let files = host.process.as_ref().map_or(&host.disk, |process| &process.files);
            change_numbers(&files.commands)
                .for_each(|number| self.observed.changes[number].has_survived = true);
            let entries = files.journal.iter().flat_map(|delta| &delta.added);
            self.observed.surviving_records |=
                entries.fold(0, |set, (_, entry)| set | record_bit(&entry.write.key.owner));
        }
    }

    /// Checks that all members serve the same state, that it has every confirmed change that survived, and that
    /// `status` says so.
    pub(super) fn check_convergence(&mut self) -> InvariantResult {
        let states: Vec<_> =
            self.observed.hosts.iter().map(|host| host.served.clone().map(|(state, _)| state)).collect();
        let Some((overrides, ..)) =
            states[0].as_ref().filter(|_| states.iter().all(|state| *state == states[0]))
        else {
            return Invariant::MembersConverge.violated(format!("the members do not converge: {states:?}"));
        };
        let latest: Vec<usize> = change_numbers(&self.process(0).files.commands).collect();
        let changes = &self.observed.changes;
        for target in changes.iter().map(|change| change.target.as_str()).collect::<BTreeSet<_>>() {
            let cleared =
                latest.iter().find(|number| changes[**number].target == target && changes[**number].is_clear);
            let in_effect = overrides.get(target).or(cleared);
            let is_undone = |change: &OperatorChange| {
                let must_hold = change.target == target && change.is_confirmed && change.has_survived;
                must_hold && in_effect.is_none_or(|number| change.supersedes.contains(number))
            };
            if let Some(undone) = changes.iter().position(is_undone) {
                return Invariant::ChangesHold
                    .violated(format!("change {undone} was undone: {target} has {in_effect:?}"));
            }
        }
        for index in 0..self.hosts.len() {
            if let Some(peer) = (0..self.hosts.len()).find(|peer| !self.reports_agreement(index, *peer)) {
                return Invariant::AgreementShown
                    .violated(format!("ns{index} does not report that it agrees with ns{peer}"));
            }
        }
        let snapshot = Arc::clone(&self.process(0).snapshot);
        for number in numbers(self.observed.surviving_records) {
            if self
                .query(0, &snapshot, &TestQuery::new(&record_name(number), "TXT"))
                .message
                .answers
                .is_empty()
            {
                return Invariant::RecordsHold.violated(format!("record {number} was lost"));
            }
        }
        Ok(())
    }

    fn query(&mut self, index: usize, snapshot: &Snapshot, query: &TestQuery) -> TestResponse {
        let now = self.clock(index).instant;
        query.resolve(snapshot, &mut self.observed.worker, now)
    }
}

fn served_state(process: &Process) -> ServedState {
    // Each member ends a drain by its own clock.
    let overrides = process.snapshot.overrides.iter().filter(|runtime| runtime.until.is_none());
    let overrides = overrides.map(|runtime| (runtime.target.to_string(), runtime.reason.parse().unwrap()));
    let records = process.journal.rrsets().fold(0, |set, write| set | record_bit(&write.key.owner));
    (overrides.collect(), records, process.config.plan.settings.settings_digest)
}

fn record_bit(owner: &Name) -> RecordSet {
    let wire = owner.as_wire();
    1 << wire[2..=usize::from(wire[0])].iter().fold(0, |number, digit| 10 * number + (digit - b'0'))
}

fn numbers(set: RecordSet) -> impl Iterator<Item = usize> {
    (0..RecordSet::BITS as usize).filter(move |number| set >> number & 1 == 1)
}

/// Returns the numbers of the changes that stored commands carry as their reasons.
fn change_numbers(commands: &[Arc<str>]) -> impl Iterator<Item = usize> {
    let verifier = FakeCredentials::new(&"observer".into());
    commands.iter().map(move |text| {
        let signed = SignedCommand::parse_and_verify(text, &verifier, std::time::Duration::MAX).unwrap();
        signed.envelope.why.parse().unwrap()
    })
}
