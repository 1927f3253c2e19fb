//! Simulates three nameservers that read one inventory, with their publishers, votes and eviction managers.
//!
//! Each round changes the machines or the overrides while one nameserver is stopped or misses lists. Safety is
//! checked every second, and convergence at the end of the round. Gossip is immediate.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::overrides::{
    ClearScope, FleetStamp, NodeSelector, OverrideChange, RuntimeOverride,
};
use steerdns_core::health::quorum::{
    ClusterVotes, Quorum, QuorumPeer, fingerprint_targets, hash_each_target,
};
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::observability::alert::condition::{AlertKind, AlertSeverity};
use steerdns_core::observability::alert::evaluate::health_conditions;
use steerdns_core::observability::eviction::claim::{EvictionClaims, FleetEvictions, PeerEvictions};
use steerdns_core::observability::eviction::hook::EvictionHook;
use steerdns_core::observability::eviction::manager::{EvictionManager, EvictionStep};
use steerdns_core::topology::cluster::{Cluster, NodeOrigin, OverrideKind};
use steerdns_core::topology::node_list::{InventoryEntry, NodeList};

use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};

const SECOND: Duration = Duration::from_secs(1);
const TTL_SECS: u64 = 5;
const ROUNDS: usize = 10;
/// How long a fault of a nameserver lasts. It exceeds the inventory's `drain` time.
const FAULT_SECS: u64 = 16;
const SETTLE_SECS: u64 = 30;
/// How long an inventory that filters by health keeps listing a stopped machine.
const FILTER_DELAY_SECS: u64 = 2;

struct SimMachine {
    name: String,
    is_registered: bool,
    stopped_at: Option<u64>,
    /// Whether a nameserver has returned the machine since its last eviction.
    has_clients: bool,
    /// When a nameserver last returned the machine.
    returned_at: u64,
    /// The target of the machine's `down` override.
    override_target: Option<String>,
}

struct SimMember {
    name: Arc<str>,
    sim: SimServer,
    evictions: EvictionManager,
    is_stopped: bool,
    misses_lists: bool,
}

struct InventorySim {
    rng: SeededRng,
    second: u64,
    filters_by_health: bool,
    is_list_broken: bool,
    machines: BTreeMap<IpAddr, SimMachine>,
    members: Vec<SimMember>,
    hooks: Vec<Arc<EvictionHook>>,
    /// The fleet's active overrides, by target.
    commands: BTreeMap<String, RuntimeOverride>,
    /// The seed and the operations so far, for a failed assertion.
    trace: String,
}

fn config_files() -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[geoip]\ndatabases = [\"countries.mmdb\"]\n\
         [evict.edges]\nkind = \"exec\"\ncommand = [\"/bin/true\"]\nmax_per_minute = 100\n",
    );
    files.insert(
        "zones/clusters.toml",
        "[check.edge]\nkind = \"tcp\"\nport = 80\ninterval = \"500ms\"\ntimeout = \"1s\"\nfall = 3\nrise = 2\n\
         [cluster.sin]\nplace = [1.35, 103.82]\n\
         inventory = { file = \"sin.json\", networks = [\"198.51.100.0/24\"], max = 50, interval = \"2s\", drain = \"10s\" }\n\
         [cluster.fra]\nplace = [50.11, 8.68]\nnode.a = [\"192.0.2.1\"]\n",
    );
    files.insert("zones/x.test.toml", &format!("[service.play]\ncheck = \"edge\"\nttl = \"{TTL_SECS}s\"\n"));
    files.insert("zones/x.test.zone", "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
    files
}

impl SimMember {
    fn cluster(&self) -> &Cluster {
        &self.sim.snapshot.plan.inventory.clusters[0]
    }

    fn rotation(&self) -> BTreeSet<IpAddr> {
        let nodes = self.cluster().nodes.iter().zip(&self.sim.snapshot.pools[0].pools[0].slots);
        nodes.filter(|(_, slots)| **slots > 0).map(|(node, _)| node.addresses[0].ip).collect()
    }

    fn alerts(&self) -> Vec<AlertKind> {
        let conditions = health_conditions(&self.sim.snapshot, self.sim.now, Duration::ZERO);
        conditions.iter().flatten().map(|condition| condition.identity.kind).collect()
    }

    fn votes(&self) -> QuorumPeer {
        let states = &self.sim.snapshot.pools[0].targets;
        let votes = ClusterVotes {
            targets_fingerprint: fingerprint_targets(states.iter().map(|state| &state.target)),
            votes: states.iter().map(|state| state.vote).collect(),
            target_hashes: hash_each_target(states.iter().map(|state| &state.target)),
        };
        let cluster_votes = Arc::new([(Arc::from("sin"), Arc::new(votes))].into());
        QuorumPeer {
            name: Arc::clone(&self.name),
            region: "".into(),
            cluster_votes,
            failbacks: Arc::default(),
        }
    }
}

impl InventorySim {
    fn start(seed: u64) -> InventorySim {
        let loaded = config_files().load().unwrap();
        let plan = Arc::new(loaded.plan);
        let members = (1..=3).map(|number| SimMember {
            name: format!("ns{number}").into(),
            sim: SimServer::from_plan(Arc::clone(&plan)),
            evictions: EvictionManager::new(EvictionClaims::new(), number * 1000),
            is_stopped: false,
            misses_lists: false,
        });
        let mut fleet = InventorySim {
            rng: SeededRng::new(seed),
            second: 0,
            filters_by_health: seed.is_multiple_of(2),
            is_list_broken: false,
            machines: BTreeMap::new(),
            members: members.collect(),
            hooks: loaded.eviction_hooks,
            commands: BTreeMap::new(),
            trace: format!("seed {seed}"),
        };
        (0..3).for_each(|_| fleet.add_machine());
        fleet.run_for(10);
        fleet
    }

    /// Registers a machine with the lowest free name and address, as autoscalers do.
    fn add_machine(&mut self) {
        let is_free =
            |name: &String| !self.machines.values().any(|other| other.is_registered && other.name == *name);
        let name = (0..).map(|number| format!("edge-{number}")).find(is_free).unwrap();
        let mut addresses = (1..=254).map(|host| IpAddr::from([198, 51, 100, host]));
        let address = addresses.find(|ip| !self.machines.contains_key(ip)).unwrap();
        let machine = SimMachine {
            name,
            is_registered: true,
            stopped_at: None,
            has_clients: false,
            returned_at: 0,
            override_target: None,
        };
        self.machines.insert(address, machine);
    }

    fn select(&self, predicate: impl Fn(&SimMachine) -> bool) -> Vec<IpAddr> {
        self.machines.iter().filter(|(_, machine)| predicate(machine)).map(|(ip, _)| *ip).collect()
    }

    fn working_machines(&self) -> Vec<IpAddr> {
        self.select(|machine| {
            machine.is_registered && machine.stopped_at.is_none() && machine.override_target.is_none()
        })
    }

    fn update(&mut self, addresses: &[IpAddr], change: impl Fn(&mut SimMachine)) {
        addresses.iter().for_each(|ip| change(self.machines.get_mut(ip).unwrap()));
    }

    /// Forces a machine down, as an operator does on the nameserver at `author`.
    fn force_down(&mut self, address: IpAddr, author: usize) {
        let SimMember { name, sim, .. } = &self.members[author];
        let machine = self.machines.get_mut(&address).unwrap();
        let runtime = RuntimeOverride {
            target: NodeSelector::parse(&format!("sin/{}", machine.name)).unwrap(),
            addresses: Vec::new(),
            kind: OverrideKind::Down,
            reason: "corrupt video".into(),
            operator: "ana".into(),
            since: sim.now,
            scheduled_start: None,
            until: None,
            stamp: Some(FleetStamp { clock: self.second, author: Arc::clone(name) }),
        };
        let runtime = sim.publisher().overrides().bind_new_override(runtime, &sim.snapshot.plan.inventory);
        machine.override_target = Some(runtime.target.to_string());
        self.commands.insert(runtime.target.to_string(), runtime);
    }

    /// Gives a nameserver the fleet's commands, and lets it clear the overrides that it has ended.
    fn exchange_commands(&mut self, index: usize) {
        let sim = &mut self.members[index].sim;
        for ended in &sim.snapshot.inventories.ended_overrides {
            self.commands.retain(|_, command| command.stamp != ended.stamp);
        }
        let known = sim.snapshot.overrides.iter().chain(&sim.snapshot.inventories.ended_overrides);
        let cleared = known.filter(|known| !self.commands.contains_key(&known.target.to_string()));
        let mut changes: Vec<_> = cleared
            .map(|known| OverrideChange::Clear(known.target.clone(), ClearScope::Fleet(None)))
            .collect();
        let missing = self
            .commands
            .values()
            .filter(|command| sim.snapshot.overrides.iter().all(|known| known.stamp != command.stamp));
        changes.extend(
            missing.map(|command| OverrideChange::Set(RuntimeOverride { since: sim.now, ..command.clone() })),
        );
        changes.into_iter().for_each(|change| sim.handle_event(PublisherEvent::Override(change)));
    }

    fn fetch_list(&mut self, index: usize) {
        let is_filtered = |at: u64| self.filters_by_health && self.second > at + FILTER_DELAY_SECS;
        let listed = self.machines.iter().filter(|(_, machine)| {
            machine.is_registered && !self.is_list_broken && !machine.stopped_at.is_some_and(is_filtered)
        });
        let entries: Vec<_> = listed
            .map(|(ip, machine)| InventoryEntry {
                name: Some(machine.name.clone()),
                ..InventoryEntry::new(*ip, None)
            })
            .collect();
        let member = &mut self.members[index];
        let list = NodeList::from_entries(member.cluster(), &entries).unwrap();
        member.sim.handle_event(PublisherEvent::NodesListed("sin".into(), list));
    }

    fn probe_and_vote(&mut self, index: usize) {
        let peers =
            self.members.iter().enumerate().filter(|(other, peer)| *other != index && !peer.is_stopped);
        let peers = peers.map(|(_, peer)| peer.votes()).collect();
        let SimMember { name, sim, .. } = &mut self.members[index];
        let (passing, failing): (Vec<_>, Vec<_>) =
            sim.snapshot.plan.targets.iter().cloned().partition(|target| {
                let machine = self.machines.get(&target.spec.key.address);
                &*target.spec.key.cluster == "fra"
                    || machine.is_some_and(|machine| machine.stopped_at.is_none())
            });
        sim.record_result_for_all(&passing, &ProbeResult::Succeeded(Duration::from_millis(10)));
        sim.record_result_for_all(&failing, &ProbeResult::Failed(FailureCause::refused("connect")));
        let quorum = Quorum { name: Arc::clone(name), peers, ..Quorum::default() };
        sim.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)));
        sim.changes.clear();
        sim.reports.clear();
    }

    fn evict(&mut self, index: usize) {
        let others = self.members.iter().enumerate().filter(|(other, _)| *other != index);
        let peers = others.map(|(_, peer)| PeerEvictions {
            server: Arc::clone(&peer.name),
            is_reachable: !peer.is_stopped,
            claims: Arc::new(peer.evictions.claims()),
            rotation: Some(Arc::new(peer.evictions.rotation_report().clone())),
        });
        let turn = self.members[..index].iter().filter(|peer| !peer.is_stopped).count();
        let fleet = FleetEvictions {
            turn_delay: 5 * SECOND * turn as u32,
            is_discovering: false,
            peers: peers.collect(),
        };
        let SimMember { sim, evictions, .. } = &mut self.members[index];
        for event in evictions.update(&Arc::new(sim.snapshot.clone()), &self.hooks, &fleet, sim.now) {
            let EvictionStep::Attempt(id) = event.step else { continue };
            evictions.finish_attempt(&event.request.key, id, Ok(()), sim.now);
            let address = event.request.addresses[0];
            let Some(machine) = self.machines.get_mut(&address) else { continue };
            assert!(
                self.second >= machine.returned_at + TTL_SECS,
                "{address} is evicted while it is cached: {}",
                self.trace
            );
            machine.has_clients = false;
        }
    }

    fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let running: Vec<usize> = (0..3).filter(|index| !self.members[*index].is_stopped).collect();
            for &index in &running {
                self.members[index].sim.advance(SECOND);
                self.exchange_commands(index);
                self.probe_and_vote(index);
                if (self.second + index as u64).is_multiple_of(2) && !self.members[index].misses_lists {
                    self.fetch_list(index);
                }
                for address in self.members[index].rotation() {
                    let machine = self.machines.get_mut(&address).unwrap();
                    let is_forced_down = machine
                        .override_target
                        .as_ref()
                        .is_some_and(|target| self.commands.contains_key(target));
                    assert!(
                        !is_forced_down,
                        "{address} is returned although it is forced down: {}",
                        self.trace
                    );
                    (machine.has_clients, machine.returned_at) = (true, self.second);
                }
            }
            running.into_iter().for_each(|index| self.evict(index));
        }
    }

    fn assert_converged(&self) {
        let (expected, trace) = (BTreeSet::from_iter(self.working_machines()), &self.trace);
        for member in &self.members {
            assert_eq!(member.rotation(), expected, "{}: {trace}", member.name);
            let is_listed = member.cluster().nodes.iter().all(|node| node.origin == NodeOrigin::Listed);
            assert!(is_listed || expected.is_empty(), "{} still has delisted nodes: {trace}", member.name);
        }
        let stranded = self.select(|machine| machine.has_clients);
        assert!(stranded.iter().all(|ip| expected.contains(ip)), "{stranded:?} have clients: {trace}");
    }

    fn play_round(&mut self) {
        let faulty = self.rng.next_u64_below(3) as usize;
        let (witness, fault) = ((faulty + 1) % 3, self.rng.next_u64_below(3));
        let (working, registered) = (self.working_machines(), self.select(|machine| machine.is_registered));
        let one = [working[self.rng.next_u64_below(working.len() as u64) as usize]];
        let operations = [
            "scale out",
            "scale in",
            "scale to zero",
            "blue/green",
            "failure",
            "outage",
            "replace",
            "empty list",
        ];
        let operation = operations[self.rng.next_u64_below(operations.len() as u64) as usize];
        self.trace += &format!("; at {} {operation} {one:?}, fault {fault} on ns{}", self.second, faulty + 1);
        let now = self.second;
        (self.members[faulty].is_stopped, self.members[faulty].misses_lists) = (fault == 1, fault == 2);
        match operation {
            "scale in" if working.len() > 1 => self.update(&one, |machine| machine.is_registered = false),
            "scale to zero" | "blue/green" => {
                self.update(&registered, |machine| machine.is_registered = false)
            }
            "failure" if working.len() > 1 => self.update(&one, |machine| machine.stopped_at = Some(now)),
            "outage" => self.update(&working, |machine| machine.stopped_at = Some(now)),
            "replace" => {
                self.force_down(one[0], witness);
                self.run_for(3);
                self.update(&one, |machine| machine.is_registered = false);
            }
            "empty list" => self.is_list_broken = true,
            _ => self.add_machine(),
        }
        if matches!(operation, "blue/green" | "replace") {
            (0..2).for_each(|_| self.add_machine());
        }
        self.run_for(5);
        if operation == "scale to zero" {
            self.update(&registered, |machine| machine.stopped_at = Some(now + 5));
        }
        self.run_for(FAULT_SECS - 5);
        let alerts = self.members[witness].alerts();
        let is_paged = alerts.iter().any(|kind| kind.severity() == AlertSeverity::Critical);
        assert_eq!(is_paged, operation == "outage", "{alerts:?}: {}", self.trace);
        if operation == "empty list" {
            assert_eq!(Vec::from_iter(self.members[witness].rotation()), working, "{}", self.trace);
        }

        let member = &mut self.members[faulty];
        if member.is_stopped {
            member.sim = member.sim.restart_after(SECOND);
            member.evictions = EvictionManager::new(member.evictions.claims(), self.second * 10_000);
        }
        (member.is_stopped, member.misses_lists, self.is_list_broken) = (false, false, false);
        self.run_for(SETTLE_SECS);
        self.assert_converged();
        assert_eq!(
            self.members[witness].alerts().contains(&AlertKind::ClusterDown),
            operation == "outage",
            "{}",
            self.trace
        );

        // The addresses of the machines that have left or failed are reused.
        self.update(&self.select(|machine| machine.stopped_at.is_some()), |machine| {
            machine.is_registered = false
        });
        if self.working_machines().is_empty() {
            (0..3).for_each(|_| self.add_machine());
        }
        self.run_for(12);
        self.assert_converged();
        self.machines.retain(|_, machine| machine.is_registered);
        assert!(self.commands.is_empty(), "an override has outlived its machine: {}", self.trace);
    }
}

/// `STEERDNS_SEEDS=1000` runs more seeds. Use `STEERDNS_FIRST_SEED` to reproduce a failure.
#[test]
fn nameservers_that_read_one_inventory_converge_alert_and_evict() {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);
    for seed in first..first + env_number("STEERDNS_SEEDS", 8) {
        let mut fleet = InventorySim::start(seed);
        (0..ROUNDS).for_each(|_| fleet.play_round());
    }
}
