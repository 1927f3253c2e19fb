//! Runs fleets whose members lose results: routes disappear, scripts fail, and providers drop an address family.
//! Meanwhile nodes fail, their agents request drains, a cluster registers other names, an inventory adds
//! a node, and members without IPv6 restart.
//!
//! The members stay connected, so that nothing else excuses a wrong answer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::snapshot::{Snapshot, TargetState};
use steerdns_core::base::time::CurrentTime;
use steerdns_core::dns::dynamic::delta::JournalDelta;
use steerdns_core::dns::dynamic::draft::{JournalDraft, RrSetEdit};
use steerdns_core::dns::dynamic::rrset_write::{RrsetKey, RrsetWrite, RrsetWriter};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::quorum::MAX_VOTE_PROPAGATION;
use steerdns_core::health::unprobeable::{LOCAL_ERROR_GRACE, VOTE_GRACE};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, Verdict};
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::topology::node_list::InventoryEntry;

use super::config::ConfigVersion;
use super::process::{Disk, Process};
use super::violation::{Invariant, InvariantResult, Violation};
use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::MemoryFiles;
use crate::support::updates::{K8S_ORIGIN, K8S_ZONE, keys_toml};

const GRACE_SECS: u64 = LOCAL_ERROR_GRACE.as_secs() + VOTE_GRACE.as_secs();
/// Three probes, a brief error, the grace, and the gossip of an abstention and then of the next member's vote.
const REMOVAL_SECS: u64 = 3 + BRIEF_ERROR_SECS + GRACE_SECS + 2 * MAX_VOTE_PROPAGATION.as_secs();
/// A return may also have to wait for the longest hold-down.
const RETURN_SECS: u64 = REMOVAL_SECS + 8;
/// A minute and one probe interval, for the last member that takes over.
const REPORT_SECS: u64 = 61 + 2 * MAX_VOTE_PROPAGATION.as_secs();
/// The alert's grace period for local errors, and one probe interval.
const REPORT_AFTER_ISOLATION: Duration = Duration::from_secs(16);
const BRIEF_ERROR_SECS: u64 = 3;
/// How long a freeze outlasts its cause.
const THAW_SECS: u64 = 35;

const SERVER_TOML: &str = r#"
listen = ["127.0.0.1:5300"]
geoip.builtin = 'countries'
geoip.databases = ["countries.mmdb"]
"#;
const CANARIES: &str = "health.canaries = ['198.51.100.99:53', '[2001:db8::99]:53']\n";
const CLUSTERS_TOML: &str = r#"
check.edge = { kind = "agent", port = 9777, interval = "1s", timeout = "1s", fall = 3, rise = 2, hold_down = "4s", hold_down_max = "8s" }
policy.near.rule = [
    { from.prefix = ["18.1.0.0/16"], prefer = ["sin"] },
    { from.prefix = ["18.2.0.0/16"], prefer = ["fra"] },
    { from.prefix = ["18.4.0.0/16"], prefer = ["ams"] },
]
[cluster.sin]
place = [1.35, 103.82]
ramp = "0s"
node = { sin-1 = ["192.0.2.11", "2001:db8::11"], sin-2 = ["192.0.2.12", "2001:db8::12"] }
[cluster.fra]
place = [50.11, 8.68]
ramp = "0s"
node = { fra-1 = ["192.0.2.21", "2001:db8::21"], fra-2 = ["192.0.2.22"] }
[cluster.lon]
place = [51.51, -0.13]
ramp = "0s"
node = { lon-1 = ["192.0.2.31", "2001:db8::31"], lon-2 = ["192.0.2.32", "2001:db8::32"] }
[cluster.ams]
place = [52.37, 4.9]
ramp = "0s"
inventory = { file = "ams.json", max = 10, networks = ["192.0.2.40/29", "2001:db8::40/124"] }
"#;
const DYNAMIC_TOML: &str = r#"
[dynamic]
from = { sin = "sin", lon = "lon" }
networks = ["192.0.2.0/24"]
service = { check = "edge", policy = "near", ttl = "20s" }
"#;
/// The addresses that can fail. Those of `lon` never do, so no service fails open. The last one has a dynamic name.
const ADDRESSES: [&str; 8] = [
    "192.0.2.11",
    "2001:db8::11",
    "192.0.2.12",
    "2001:db8::12",
    "192.0.2.21",
    "2001:db8::21",
    "192.0.2.22",
    "192.0.2.19",
];
/// The node that the inventory may add.
const NEW_NODE: [&str; 2] = ["192.0.2.41", "2001:db8::41"];

static CONFIG: LazyLock<Arc<ConfigVersion>> = LazyLock::new(|| load_config(CANARIES));

fn load_config(canaries: &str) -> Arc<ConfigVersion> {
    let mut files = MemoryFiles::default();
    files.insert("steerdns.toml", &format!("{SERVER_TOML}{canaries}{}", keys_toml(&["sin", "lon"])));
    files.insert("zones/clusters.toml", CLUSTERS_TOML);
    files.insert("zones/live.example.com.zone", K8S_ZONE);
    files.insert(
        "zones/live.example.com.toml",
        "service.play = { check = \"edge\", policy = \"near\", ttl = \"20s\" }\n",
    );
    files.insert("zones/k8s.example.com.zone", K8S_ZONE);
    files.insert("zones/k8s.example.com.toml", DYNAMIC_TOML);
    ConfigVersion::load(&files)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Scope {
    All,
    Ipv4,
    Ipv6,
    /// Both addresses of the node with this host number. The tens are its site.
    Node(u8),
    Site(u8),
    Address(IpAddr),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum FaultKind {
    NodeFails,
    AgentDrains,
    BadPath,
    NoRoute,
    ScriptError,
    /// Probes time out, also those of the canaries.
    DroppedUpstream,
}

#[derive(Clone, Copy, Debug)]
struct Fault {
    kind: FaultKind,
    scope: Scope,
    /// Bit n is member n.
    members: u8,
}

/// What a member can learn about an address.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Passes,
    Drains,
    Fails,
    NoResult,
    /// The member gets a result, but may have frozen the status because it has lost most results of the family.
    Frozen,
}

struct ProbeFaultSimulation {
    rng: SeededRng,
    members: Vec<Process>,
    start: Instant,
    second: u64,
    faults: Vec<Fault>,
    has_regions: bool,
    listed: Vec<InventoryEntry>,
    /// The members whose only fault so far is that they have never had IPv6. Bit n is member n.
    only_without_ipv6: u8,
    /// The member that has brief errors, their result, and their last second.
    brief_errors: Option<(usize, ProbeResult, u64)>,
    /// The updates that the other members get in the next step.
    updates: Vec<JournalDelta>,
    /// By member and whether the family is IPv6, the last second in which it lost a result there.
    lost_result_at: BTreeMap<(usize, bool), u64>,
    /// The members' outcomes for each address, and since when.
    outcomes: BTreeMap<IpAddr, (Vec<Outcome>, u64)>,
    trace: Vec<String>,
}

fn host_number(address: IpAddr) -> u8 {
    address.to_string().rsplit(['.', ':']).next().unwrap().parse().unwrap()
}

impl Fault {
    fn is_missing_ipv6(&self) -> bool {
        self.kind == FaultKind::NoRoute && self.scope == Scope::Ipv6
    }
}

impl Scope {
    fn contains(self, address: IpAddr) -> bool {
        match self {
            Scope::All => true,
            Scope::Ipv4 => address.is_ipv4(),
            Scope::Ipv6 => address.is_ipv6(),
            Scope::Node(host) => host_number(address) == host,
            Scope::Site(site) => host_number(address) / 10 == site,
            Scope::Address(own) => own == address,
        }
    }
}

/// A fault of the member's own hides those of the path and the node.
fn find_fault(faults: &[Fault], member: usize, address: IpAddr) -> Option<FaultKind> {
    let applying =
        faults.iter().filter(|fault| fault.members >> member & 1 == 1 && fault.scope.contains(address));
    applying.map(|fault| fault.kind).max_by_key(|kind| match kind {
        FaultKind::AgentDrains => 0,
        FaultKind::NodeFails => 1,
        FaultKind::BadPath => 2,
        FaultKind::DroppedUpstream => 3,
        FaultKind::NoRoute => 4,
        FaultKind::ScriptError => 5,
    })
}

fn respond(fault: Option<FaultKind>) -> (ProbeResult, Vec<ProbeDetail>) {
    let result = match fault {
        None | Some(FaultKind::AgentDrains) => {
            let drain = ProbeDetail::Drain(fault.is_some());
            return (ProbeResult::Succeeded(Duration::from_millis(10)), vec![drain]);
        }
        Some(FaultKind::NodeFails) => ProbeResult::Failed(FailureCause::refused("connect")),
        Some(FaultKind::BadPath | FaultKind::DroppedUpstream) => {
            ProbeResult::Failed(FailureCause::new("connect", "timed out"))
        }
        Some(FaultKind::NoRoute) => ProbeResult::NoRoute("no route".into()),
        Some(FaultKind::ScriptError) => ProbeResult::Local("cannot run".into()),
    };
    (result, Vec::new())
}

impl ProbeFaultSimulation {
    fn new(config: &Arc<ConfigVersion>, seed: u64, size: usize, faults: Vec<Fault>) -> ProbeFaultSimulation {
        let mut simulation = ProbeFaultSimulation {
            rng: SeededRng::new(seed),
            members: Vec::new(),
            start: Instant::now() + Duration::from_secs(86_400),
            second: 0,
            trace: vec![format!("{size} members start with {faults:?}")],
            has_regions: seed % 4 == 3,
            listed: Vec::new(),
            only_without_ipv6: faults
                .iter()
                .filter(|fault| fault.is_missing_ipv6())
                .fold(0, |all, fault| all | fault.members),
            faults,
            brief_errors: None,
            updates: Vec::new(),
            lost_result_at: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        };

        for index in 0..size {
            let process = simulation.start_member(index, &Disk::default(), config);
            simulation.members.push(process);
        }

        simulation.register(0, "sin", "app", 19);
        simulation.register(0, "lon", "app", 39);
        simulation
    }

    fn start_member(&self, index: usize, disk: &Disk, config: &Arc<ConfigVersion>) -> Process {
        let time = self.time();
        let name = format!("ns{index}").into();
        let mut process = Process::start(&name, disk, config, 1, 10 * self.second + index as u64 + 1, time);
        process.apply_list(Some(&self.listed), time.instant);
        process.join(if self.has_regions && index >= 2 { "west" } else { "east" }, time);
        process
    }

    /// The invariants allow the same time after this as after a fault.
    fn restart(&mut self, member: usize) {
        self.log(format!("ns{member} restarts"));
        self.deliver_updates();
        let now = self.time().instant;
        self.members[member].suspend(now);

        let Process { files, config, .. } = &self.members[member];
        self.members[member] = self.start_member(member, files, config);
        self.outcomes.clear();
    }

    fn list_new_node(&mut self) {
        self.log("the inventory lists a node".into());
        let entry = |ip: &str| InventoryEntry {
            name: Some("ams-1".into()),
            ..InventoryEntry::new(ip.parse().unwrap(), None)
        };
        self.listed = NEW_NODE.map(entry).into();

        let now = self.time().instant;
        self.members.iter_mut().for_each(|process| process.apply_list(Some(&self.listed), now));
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let configured = ADDRESSES.iter().map(|address| address.parse().unwrap());
        configured.chain(self.listed.iter().map(|entry| entry.ip)).collect()
    }

    fn run_randomly(&mut self) -> InvariantResult {
        self.run_for(10)?;
        for _ in 0..4 {
            for _ in 0..=self.rng.next_below(3) {
                self.change_faults();
                let pause = self.rng.next_u64_below(7);
                self.run_for(pause)?;
            }
            let seconds = [RETURN_SECS, RETURN_SECS, REPORT_SECS][self.rng.next_below(3)];
            self.run_for(seconds + 5)?;
        }
        Ok(())
    }

    fn change_faults(&mut self) {
        let member = self.rng.next_below(self.members.len());
        if self.only_without_ipv6 >> member & 1 == 1 && self.rng.next_bool(40) {
            return self.restart(member);
        }

        if self.listed.is_empty() && self.rng.next_bool(20) {
            let failing = [Scope::Node(41), Scope::Address(NEW_NODE[1].parse().unwrap())];
            if let Some(scope) = failing.get(self.rng.next_below(3)) {
                self.add_fault(fault(FaultKind::NodeFails, *scope, u8::MAX));
            }
            return self.list_new_node();
        }

        if !self.faults.is_empty() && self.rng.next_bool(30) {
            let ended = self.faults.remove(self.rng.next_below(self.faults.len()));
            if ended.is_missing_ipv6() {
                self.only_without_ipv6 &= !ended.members;
            }
            return self.log(format!("{ended:?} ends"));
        }

        let addresses = self.addresses();
        let address = addresses[self.rng.next_below(addresses.len())];
        let host = host_number(address);
        let part =
            [Scope::Address(address), Scope::Node(host), Scope::Site(host / 10)][self.rng.next_below(3)];
        let family = if self.rng.next_bool(80) { Scope::Ipv6 } else { Scope::Ipv4 };
        let one = 1 << self.rng.next_below(self.members.len());
        let some = one | self.rng.next_below(32) as u8;

        let (kind, scope, members) = match self.rng.next_below(100) {
            0..22 => (FaultKind::NodeFails, part, u8::MAX),
            22..34 => (FaultKind::AgentDrains, Scope::Site(host / 10), u8::MAX),
            34..48 => (FaultKind::BadPath, part, one),
            48..62 => (FaultKind::NoRoute, part, some),
            62..72 => (FaultKind::NoRoute, family, some),
            72..84 => (FaultKind::ScriptError, part, some),
            84..90 => (FaultKind::ScriptError, Scope::All, some),
            _ => (FaultKind::DroppedUpstream, family, some),
        };
        self.add_fault(Fault { kind, scope, members });
    }

    fn add_fault(&mut self, fault: Fault) {
        self.log(format!("{fault:?} starts"));
        if !matches!(fault.kind, FaultKind::NodeFails | FaultKind::AgentDrains | FaultKind::BadPath) {
            self.only_without_ipv6 &= !fault.members;
        }
        self.faults.push(fault);
    }

    fn run_for(&mut self, seconds: u64) -> InvariantResult {
        for _ in 0..seconds {
            self.second += 1;
            self.deliver_updates();
            self.add_noise();
            self.probe();
            self.gossip();
            self.check()?;
        }
        Ok(())
    }

    /// Adds what must change no answer: a brief local error, or an update of another name.
    fn add_noise(&mut self) {
        let member = self.rng.next_below(self.members.len());
        if self.second.is_multiple_of(25) {
            let result = match self.rng.next_bool(50) {
                true => ProbeResult::Local("UNKNOWN".into()),
                false => ProbeResult::NoRoute("no route".into()),
            };
            self.log(format!("ns{member} briefly has {result:?} for one node"));
            self.brief_errors =
                Some((member, result, self.second + self.rng.next_u64_below(BRIEF_ERROR_SECS)));
        }
        if self.rng.next_bool(4) {
            let host = 13 + self.rng.next_below(3) as u8;
            self.register(member, "sin", "other", host);
        }
    }

    fn register(&mut self, member: usize, cluster: &str, label: &str, host: u8) {
        self.log(format!("{cluster} registers {label} with host {host} at ns{member}"));
        let [zone, owner] =
            [K8S_ORIGIN, &format!("{label}.{K8S_ORIGIN}")].map(|name| Name::parse(name, None).unwrap());
        let key = RrsetKey { zone, owner, rtype: 1, writer: RrsetWriter::Cluster(cluster.into()) };
        let rdatas = vec![Box::from([192, 0, 2, host])];
        let write = RrsetWrite { key, ttl_secs: 60, rdatas, lease: None, author: Arc::default() };

        let now = self.time().instant;
        let process = &mut self.members[member];
        let edits = vec![RrSetEdit::from_replacement(write)];
        let delta = JournalDraft::default().stage_edits(&process.journal, &mut process.dots, edits);
        process.commit(&delta, now);
        self.updates.push(delta);
    }

    fn deliver_updates(&mut self) {
        let now = self.time().instant;
        for delta in std::mem::take(&mut self.updates) {
            self.members.iter_mut().for_each(|process| process.commit(&delta, now));
        }
    }

    fn probe(&mut self) {
        let now = self.time().instant;
        for (index, process) in self.members.iter_mut().enumerate() {
            process.probe_all(
                |spec| match &self.brief_errors {
                    Some((member, result, until))
                        if *member == index
                            && self.second <= *until
                            && host_number(spec.key.address) == 11 =>
                    {
                        (result.clone(), Vec::new())
                    }
                    _ => respond(find_fault(&self.faults, index, spec.key.address)),
                },
                now,
            );
        }
    }

    /// A value reaches each peer in this step or the next.
    fn gossip(&mut self) {
        let time = self.time();
        let mut order: Vec<usize> = (0..self.members.len()).collect();
        self.rng.shuffle(&mut order);
        for index in order {
            for peer in (0..self.members.len()).filter(|peer| *peer != index) {
                let [own, other] = self.members.get_disjoint_mut([index, peer]).unwrap();
                let engine = &mut own.membership.as_mut().unwrap().engine;
                own.gossiped.extend(engine.pull_from(&other.membership.as_ref().unwrap().engine, usize::MAX));
            }
            self.members[index].run_member(false, time);
        }
    }

    fn check(&mut self) -> InvariantResult {
        for (index, process) in self.members.iter().enumerate() {
            if self.only_without_ipv6 >> index & 1 == 1 && process.snapshot.isolated_since.is_some() {
                return Invariant::NoFalseIsolation
                    .violated(format!("ns{index} only lacks IPv6, but is isolated"));
            }
        }

        for address in self.addresses() {
            let outcomes: Vec<Outcome> =
                (0..self.members.len()).map(|index| self.observe(index, address)).collect();
            let (last, since) = self.outcomes.entry(address).or_default();
            if *last != outcomes {
                last.clone_from(&outcomes);
                *since = self.second;
            }

            let age = self.second - *since;
            let count = |outcome| outcomes.iter().filter(|own| **own == outcome).count();
            let detail = format!("{address} has had {outcomes:?} for {age} s");
            match (count(Outcome::Passes), count(Outcome::Drains), count(Outcome::Fails)) {
                _ if outcomes.contains(&Outcome::Frozen) => {}
                (0, 0, 0) if age == REPORT_SECS => self.check_reported(address, detail)?,
                (0, 0, 1..) if age >= REMOVAL_SECS => {
                    self.check_rotation(address, false, Invariant::DeadNodeLeavesInTime, &detail)?;
                }
                (0, 1.., _) if age >= REMOVAL_SECS => {
                    self.check_rotation(address, false, Invariant::DrainFollowsAgent, &detail)?;
                }
                // One member's bad path never outvotes another member.
                (1.., _, 0 | 1) if age >= RETURN_SECS => {
                    self.check_rotation(address, true, Invariant::WorkingNodeStaysUp, &detail)?;
                }
                _ => {}
            }
        }
        self.members.iter_mut().for_each(|process| process.published.clear());
        Ok(())
    }

    fn observe(&mut self, member: usize, address: IpAddr) -> Outcome {
        let family = (member, address.is_ipv6());
        let outcome = match find_fault(&self.faults, member, address) {
            None => Outcome::Passes,
            Some(FaultKind::AgentDrains) => Outcome::Drains,
            Some(FaultKind::NodeFails | FaultKind::BadPath) => Outcome::Fails,
            Some(FaultKind::NoRoute | FaultKind::ScriptError | FaultKind::DroppedUpstream) => {
                self.lost_result_at.insert(family, self.second);
                Outcome::NoResult
            }
        };

        let is_frozen = self.members[member].snapshot.isolated_since.is_some()
            && self.lost_result_at.get(&family).is_some_and(|second| self.second <= second + THAW_SECS);
        if is_frozen && outcome != Outcome::NoResult { Outcome::Frozen } else { outcome }
    }

    /// Checks every snapshot of the last step.
    fn check_rotation(
        &self,
        address: IpAddr,
        expected: bool,
        invariant: Invariant,
        detail: &str,
    ) -> InvariantResult {
        for (index, process) in self.members.iter().enumerate() {
            let is_wrong = |snapshot: &Arc<Snapshot>| is_usable(snapshot, address) != expected;
            if process.published.iter().any(is_wrong)
                || self.is_answered(&process.snapshot, address) != expected
            {
                let verb = if expected { "omits" } else { "returns" };
                let votes = self.describe_votes(address);
                return invariant.violated(format!("{detail}, but ns{index} {verb} it:\n{votes}"));
            }
        }
        Ok(())
    }

    fn describe_votes(&self, address: IpAddr) -> String {
        let mut text = String::new();
        for (index, process) in self.members.iter().enumerate() {
            for snapshot in process.published.iter().chain([&process.snapshot]) {
                let TargetState { effective_verdict, vote, is_probed_by_peers, .. } =
                    find_target(snapshot, address);
                let is_isolated = snapshot.isolated_since.is_some();
                let peers = snapshot.quorum.peers.len();
                text += &format!(
                    "ns{index}: {effective_verdict:?}, {vote:?}, delegated: {is_probed_by_peers}, isolated: {is_isolated}, {peers} peers\n"
                );
            }
        }
        text
    }

    fn is_answered(&self, snapshot: &Snapshot, address: IpAddr) -> bool {
        let host = host_number(address);
        let name = if host == 19 { "app.k8s.example.com." } else { "play.live.example.com." };
        let query = TestQuery::new(name, if address.is_ipv4() { "A" } else { "AAAA" });
        let query = query.with_subnet(&format!("18.{}.0.0/24", host / 10));
        query.resolve(snapshot, &mut Worker::default(), self.time().instant).addresses().contains(&address)
    }

    fn check_reported(&mut self, address: IpAddr, detail: String) -> InvariantResult {
        if (0..self.members.len()).any(|index| self.reports_missing_results(index)) {
            return Ok(());
        }

        // A node that is still booting raises no alert, because it gets no clients.
        if self.members.iter().all(|process| find_target(&process.snapshot, address).is_starting) {
            return self.check_rotation(address, false, Invariant::DeadNodeLeavesInTime, &detail);
        }

        // An isolation has its own alert, and does not count toward this one. Check again in the next second.
        let now = self.time().instant;
        let mut isolations =
            self.members.iter().filter_map(|process| process.snapshot.last_isolation.as_ref());
        if isolations.any(|isolation| now <= isolation.end + REPORT_AFTER_ISOLATION) {
            self.outcomes.get_mut(&address).unwrap().1 += 1;
            return Ok(());
        }

        Invariant::MissingResultReported.violated(format!("{detail}, but no member reports that"))
    }

    fn reports_missing_results(&self, member: usize) -> bool {
        let time = self.time();
        let conditions = health_conditions(&self.members[member].snapshot, time.instant, time.unix_time);
        let mut kinds = conditions.iter().flatten().map(|condition| condition.identity.kind);
        kinds.any(|kind| matches!(kind, AlertKind::CheckBlind | AlertKind::VantageInDoubt))
    }

    fn time(&self) -> CurrentTime {
        let elapsed = Duration::from_secs(self.second);
        CurrentTime { instant: self.start + elapsed, unix_time: Duration::from_secs(1_800_000_000) + elapsed }
    }

    fn log(&mut self, message: String) {
        self.trace.push(format!("{:3} s  {message}", self.second));
    }
}

fn find_target(snapshot: &Snapshot, address: IpAddr) -> &TargetState {
    let mut targets = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    targets.find(|state| state.target.spec.key.address == address).unwrap()
}

fn is_usable(snapshot: &Snapshot, address: IpAddr) -> bool {
    let state = find_target(snapshot, address);
    matches!(state.effective_verdict, Verdict::Up | Verdict::Suspect { .. })
        && !state.health.self_report.drain
}

#[test]
fn members_with_a_current_result_decide() {
    let mut failures = Vec::new();
    for seed in super::seeds(quick_or_full(5, 100)) {
        let without_ipv6 =
            Fault { kind: FaultKind::NoRoute, scope: Scope::Ipv6, members: (seed / 5 % 32) as u8 };
        let faults = if seed % 3 == 1 { vec![without_ipv6] } else { Vec::new() };
        let mut simulation = ProbeFaultSimulation::new(&CONFIG, seed, 1 + seed as usize % 5, faults);

        let Err(Violation { invariant, detail }) = simulation.run_randomly() else { continue };
        if failures.is_empty() {
            println!("{}", simulation.trace.join("\n"));
        }
        println!("seed {seed} violates {invariant:?} at {} s: {detail}", simulation.second);
        failures.push(seed);
    }
    assert!(failures.is_empty(), "{} seeds failed: {failures:?}", failures.len());
}

const SINGAPORE: Scope = Scope::Site(1);

fn fault(kind: FaultKind, scope: Scope, members: u8) -> Fault {
    Fault { kind, scope, members }
}

fn start_fleet(size: usize, faults: Vec<Fault>) -> ProbeFaultSimulation {
    let mut simulation = ProbeFaultSimulation::new(&CONFIG, 0, size, faults);
    simulation.run_for(15).unwrap();
    simulation
}

/// Returns how many members answer with `address`.
fn count_answering(simulation: &ProbeFaultSimulation, address: &str) -> usize {
    let answers = |process: &&Process| simulation.is_answered(&process.snapshot, address.parse().unwrap());
    simulation.members.iter().filter(answers).count()
}

#[test]
fn dead_node_stays_out_when_the_last_member_with_a_result_loses_it() {
    let node = Scope::Node(22);
    let mut simulation = start_fleet(2, Vec::new());
    simulation.add_fault(fault(FaultKind::NoRoute, node, 0b01));
    simulation.add_fault(fault(FaultKind::NodeFails, node, u8::MAX));
    simulation.run_for(REMOVAL_SECS).unwrap();

    simulation.add_fault(fault(FaultKind::ScriptError, node, 0b10));
    for second in 0..40 {
        if second == 20 {
            simulation.members.truncate(1);
        }
        simulation.run_for(1).unwrap();
        assert_eq!(count_answering(&simulation, "192.0.2.22"), 0, "after {second} s");
    }
    assert!(simulation.reports_missing_results(0));
}

#[test]
fn outvoted_member_does_not_decide_if_all_scripts_fail_together() {
    let node = Scope::Node(22);
    let mut simulation = start_fleet(2, Vec::new());
    simulation.add_fault(fault(FaultKind::BadPath, node, 0b10));
    simulation.run_for(10).unwrap();

    simulation.add_fault(fault(FaultKind::ScriptError, node, 0b01));
    simulation.run_for(2).unwrap();
    simulation.add_fault(fault(FaultKind::ScriptError, node, 0b10));
    for second in 0..30 {
        simulation.run_for(1).unwrap();
        assert_eq!(count_answering(&simulation, "192.0.2.22"), 2, "after {second} s");
    }
}

#[test]
fn drain_ends_although_a_member_no_longer_reaches_the_agent() {
    for kind in [FaultKind::BadPath, FaultKind::NoRoute] {
        let mut simulation = start_fleet(3, vec![fault(FaultKind::AgentDrains, SINGAPORE, u8::MAX)]);
        simulation.add_fault(fault(kind, SINGAPORE, 0b100));
        simulation.run_for(10).unwrap();
        assert_eq!(count_answering(&simulation, "192.0.2.11"), 0);

        simulation.faults.remove(0);
        simulation.run_for(3).unwrap();
        assert_eq!(count_answering(&simulation, "192.0.2.11"), 3);
    }
}

#[test]
fn dynamic_update_lets_no_outvoted_member_decide() {
    let mut simulation = start_fleet(3, Vec::new());
    simulation.add_fault(fault(FaultKind::BadPath, Scope::Node(19), 0b010));
    simulation.run_for(RETURN_SECS + 1).unwrap();
    for host in 13..17 {
        simulation.register(1, "sin", "other", host);
        simulation.run_for(2).unwrap();
    }
}

#[test]
fn members_with_ipv6_cover_those_without() {
    let mut simulation = start_fleet(5, vec![fault(FaultKind::NoRoute, Scope::Ipv6, 0b11100)]);
    simulation.run_for(REPORT_SECS).unwrap();
    assert!(!(0..5).any(|member| simulation.reports_missing_results(member)));

    for address in ["2001:db8::11", "2001:db8::12", "2001:db8::21"] {
        simulation.add_fault(fault(FaultKind::NodeFails, Scope::Address(address.parse().unwrap()), u8::MAX));
        simulation.run_for(6).unwrap();
        assert_eq!(count_answering(&simulation, address), 0);
    }
}

#[test]
fn member_without_ipv6_restarts_without_an_alert() {
    let mut simulation = start_fleet(3, vec![fault(FaultKind::NoRoute, Scope::Ipv6, 0b001)]);
    simulation.restart(0);
    simulation.run_for(REPORT_SECS + 5).unwrap();
    assert!(!simulation.reports_missing_results(0));
}

#[test]
fn address_that_peers_saw_fail_alone_stays_out_across_a_restart() {
    for address in ["2001:db8::11", NEW_NODE[1]] {
        let mut simulation = start_fleet(2, vec![fault(FaultKind::NoRoute, Scope::Ipv6, 0b01)]);
        simulation.add_fault(fault(FaultKind::NodeFails, Scope::Address(address.parse().unwrap()), 0b11));
        simulation.list_new_node();
        simulation.run_for(REMOVAL_SECS).unwrap();

        simulation.members.truncate(1);
        simulation.restart(0);
        for second in 0..20 {
            simulation.run_for(1).unwrap();
            assert_eq!(count_answering(&simulation, address), 0, "{address} after {second} s");
        }
    }
}

#[test]
fn peer_that_can_probe_a_new_address_decides() {
    for lack in [FaultKind::NoRoute, FaultKind::DroppedUpstream] {
        let mut simulation = start_fleet(3, vec![fault(lack, Scope::Ipv6, 0b001)]);
        simulation.add_fault(fault(
            FaultKind::NodeFails,
            Scope::Address(NEW_NODE[1].parse().unwrap()),
            u8::MAX,
        ));
        simulation.list_new_node();
        simulation.run_for(REPORT_SECS + 5).unwrap();
        assert_eq!(NEW_NODE.map(|address| count_answering(&simulation, address)), [3, 0]);
        assert_eq!(simulation.reports_missing_results(0), lack == FaultKind::DroppedUpstream);

        simulation.faults.pop();
        simulation.run_for(6).unwrap();
        assert_eq!(count_answering(&simulation, NEW_NODE[1]), 3);
    }
}

#[test]
fn new_address_starts_with_its_node_if_no_member_has_ipv6() {
    for config in [CONFIG.clone(), load_config("")] {
        for lack in [FaultKind::NoRoute, FaultKind::DroppedUpstream] {
            let mut simulation =
                ProbeFaultSimulation::new(&config, 0, 3, vec![fault(lack, Scope::Ipv6, u8::MAX)]);
            simulation.run_for(15).unwrap();
            simulation.add_fault(fault(FaultKind::NodeFails, Scope::Node(41), u8::MAX));
            simulation.list_new_node();
            simulation.run_for(10).unwrap();
            assert_eq!(count_answering(&simulation, NEW_NODE[1]), 0, "{lack:?}");

            simulation.faults.pop();
            simulation.run_for(6).unwrap();
            assert_eq!(count_answering(&simulation, NEW_NODE[1]), 3, "{lack:?}");
        }
    }
}

#[test]
fn member_that_loses_ipv6_keeps_its_ipv4_votes() {
    for kind in [FaultKind::DroppedUpstream, FaultKind::NoRoute] {
        let mut simulation = start_fleet(3, Vec::new());
        simulation.add_fault(fault(kind, Scope::Ipv6, 0b001));
        simulation.run_for(12).unwrap();

        simulation.add_fault(fault(FaultKind::BadPath, Scope::Address([192, 0, 2, 12].into()), 0b011));
        simulation.run_for(6).unwrap();
        assert_eq!(count_answering(&simulation, "192.0.2.12"), 0);
        assert_eq!(count_answering(&simulation, "2001:db8::12"), 3);
    }
}

#[test]
fn only_member_with_ipv6_loses_it_without_emptying_the_aaaa_answers() {
    for config in [CONFIG.clone(), load_config("")] {
        let mut simulation =
            ProbeFaultSimulation::new(&config, 0, 2, vec![fault(FaultKind::NoRoute, Scope::Ipv6, 0b01)]);
        simulation.run_for(15).unwrap();
        simulation.add_fault(fault(
            FaultKind::NodeFails,
            Scope::Address("2001:db8::12".parse().unwrap()),
            0b11,
        ));
        simulation.run_for(20).unwrap();

        simulation.add_fault(fault(FaultKind::DroppedUpstream, Scope::Ipv6, 0b10));
        simulation.run_for(20).unwrap();
        assert_eq!(count_answering(&simulation, "2001:db8::11"), 2);
        assert_eq!(count_answering(&simulation, "2001:db8::12"), 0);
        assert!(simulation.reports_missing_results(1));

        simulation.add_fault(fault(FaultKind::NodeFails, SINGAPORE, 0b11));
        simulation.run_for(6).unwrap();
        assert_eq!(count_answering(&simulation, "2001:db8::11"), 0);
    }
}

#[test]
fn brief_error_of_the_only_member_with_ipv6_returns_no_dead_address() {
    let address = Scope::Address("2001:db8::11".parse().unwrap());
    let mut simulation = start_fleet(2, Vec::new());
    simulation.add_fault(fault(FaultKind::NoRoute, Scope::Ipv6, 0b01));
    simulation.add_fault(fault(FaultKind::NodeFails, address, 0b11));
    simulation.run_for(REMOVAL_SECS).unwrap();

    simulation.brief_errors = Some((1, ProbeResult::NoRoute("no route".into()), simulation.second + 2));
    simulation.run_for(10).unwrap();
}

#[test]
fn brief_isolation_does_not_resolve_the_alert_for_a_missing_route() {
    let mut simulation = start_fleet(1, Vec::new());
    simulation.add_fault(fault(FaultKind::NoRoute, Scope::Node(22), 1));
    simulation.run_for(20).unwrap();

    simulation.add_fault(fault(FaultKind::NoRoute, Scope::Ipv6, 1));
    simulation.run_for(3).unwrap();
    simulation.faults.pop();
    for second in 0..20 {
        simulation.run_for(1).unwrap();
        assert!(simulation.reports_missing_results(0), "after {second} s");
    }
}

#[test]
fn address_that_a_former_peer_saw_fail_alone_does_not_return_with_its_node() {
    let address = Scope::Address("2001:db8::11".parse().unwrap());
    let mut simulation = start_fleet(2, vec![fault(FaultKind::NoRoute, Scope::Ipv6, 0b01)]);
    simulation.add_fault(fault(FaultKind::NodeFails, address, 0b11));
    simulation.run_for(REMOVAL_SECS).unwrap();

    simulation.members.truncate(1);
    simulation.add_fault(fault(FaultKind::NodeFails, Scope::Node(11), 0b11));
    simulation.run_for(REMOVAL_SECS).unwrap();
    simulation.faults.pop();
    simulation.run_for(RETURN_SECS).unwrap();
    assert_eq!(count_answering(&simulation, "192.0.2.11"), 1);
    assert_eq!(count_answering(&simulation, "2001:db8::11"), 0);
}

#[test]
fn failure_that_only_a_former_peer_saw_expires() {
    let address = Scope::Address("2001:db8::11".parse().unwrap());
    let mut simulation = start_fleet(2, vec![fault(FaultKind::NoRoute, Scope::Ipv6, 0b01)]);
    simulation.add_fault(fault(FaultKind::NodeFails, address, 0b11));
    simulation.run_for(REMOVAL_SECS).unwrap();

    simulation.members.truncate(1);
    simulation.run_for(590).unwrap();
    assert_eq!(count_answering(&simulation, "2001:db8::11"), 0);
    simulation.run_for(40).unwrap();
    assert_eq!(count_answering(&simulation, "2001:db8::11"), 1);
}
