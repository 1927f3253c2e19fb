//! Tests that "safe to stop" is true for random roles, shared machines, readings and targets.
//!
//! `STEERDNS_SEEDS=2000` runs more seeds, and `STEERDNS_FIRST_SEED` reproduces a failure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use steerdns_config::clusters::selectors::{parse_unambiguous_selector, resolve_selector};
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::observability::status::{DrainInputs, DrainProgress, DrainTracker};

use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::signed_zone::config_files;
use crate::support::sim_server::{MemoryFiles, SimServer};

/// Each is also the name of a service. `twin` is a site of its own, which shares a machine with Frankfurt.
const ROLES: [&str; 3] = ["edge", "ingest", "twin"];
/// For how long a role's clients can connect after the last answer. Only encoders are no browsers.
const CACHE_SECS: [u64; 3] = [65, 5, 65];
const STEP_SECS: u64 = 2;
const END_SECS: u64 = 320;

const CHECKS: &str = r#"
check.web = { kind = "http" }
check.push = { kind = "tcp", port = 1935 }
check.viewers = { kind = "http", port = 81, load = { json = "/viewers", max = 100, clients = true } }
check.all = { kind = "http", port = 82, load = { json = "/open", max = 100, clients = true } }
check.bytes = { kind = "http", port = 83, load = { prometheus = "transmit_bytes_total", rate = true, max = 1e9 } }
check.units = { kind = "http", port = 84, load = { json = "/sessions" } }
check.cpu = { kind = "http", port = 85, load = { json = "/cpu", max = 100 } }
check.cpu-time = { kind = "http", port = 86, load = { prometheus = "cpu_seconds_total", rate = true, max = 8 } }
"#;
/// The checks that the edges can use for their load. All but `viewers` measure the whole machine.
const READINGS: [&str; 7] = ["", "viewers", "all", "bytes", "units", "cpu", "cpu-time"];

#[derive(Debug)]
struct Machine {
    name: &'static str,
    address: IpAddr,
    roles: [bool; 3],
    /// For how long clients stay after the last one has connected.
    linger_secs: u64,
    /// By role.
    cached_until: [u64; 3],
    dies_at: u64,
    /// When its exporter is down.
    unreadable: std::ops::Range<u64>,
}

#[derive(Debug)]
struct Scenario {
    machines: Vec<Machine>,
    /// The load check of each role.
    readings: [&'static str; 3],
    /// When which override is set on which target.
    commands: Vec<(u64, &'static str, String)>,
}

impl Machine {
    fn has_clients(&self, role: usize, second: u64) -> bool {
        self.roles[role] && second < self.dies_at.min(self.cached_until[role] + self.linger_secs)
    }

    fn count_clients(&self, check: &str, second: u64) -> u32 {
        let roles = if check == "viewers" { 0..1 } else { 0..ROLES.len() };
        roles.map(|role| 20 * u32::from(self.has_clients(role, second))).sum()
    }
}

impl Scenario {
    fn new(seed: u64) -> Scenario {
        let mut rng = SeededRng::new(seed);
        let mut machines = Vec::new();
        for (index, name) in ["one", "two", rng.choose(&["three", "fra-ingest"])].into_iter().enumerate() {
            let [edge, ingest] =
                [[true, true], [true, false], [false, true]][rng.next_below(1 + 2 * index.min(1))];
            let outage = rng.next_u64_below(100);
            machines.push(Machine {
                name,
                address: [192, 0, 2, 11 + index as u8].into(),
                roles: [edge, ingest, index == 1 && rng.next_bool(30)],
                linger_secs: rng.next_u64_below(100),
                cached_until: [0; 3],
                dies_at: if rng.next_bool(15) { rng.next_u64_below(150) } else { u64::MAX },
                unreadable: if rng.next_bool(30) { outage..outage + 90 } else { 0..0 },
            });
        }

        let edge = rng.choose(&READINGS);
        let ingest = if edge != "viewers" && rng.next_bool(50) { edge } else { "" };
        let mut commands = Vec::new();
        let machine = &machines[rng.next_below(machines.len())];
        for second in [10, 10 + STEP_SECS * rng.next_u64_below(50)].into_iter().take(1 + rng.next_below(2)) {
            let cluster = rng.choose(&["fra", "fra-edge", "fra-ingest", "*"]);
            let target = match rng.next_below(6) {
                0 => machine.name.to_owned(),
                1 => machine.address.to_string(),
                2 if cluster != "*" => cluster.to_owned(),
                _ => format!("{cluster}/{}", machine.name),
            };
            commands.push((second, rng.choose(&["drain", "drain", "hold-down"]), target));
        }
        Scenario { machines, readings: [edge, ingest, ""], commands }
    }

    fn files(&self) -> MemoryFiles {
        let site = |name| {
            format!("[cluster.{name}]\nplace = '{name}'\ncapacity = 300\nroles = ['edge', 'ingest']\n")
        };
        let mut clusters = format!("{CHECKS}{}node.spare = ['192.0.2.21']\n{}", site("sin"), site("fra"));
        for Machine { name, address, roles, .. } in &self.machines {
            let roles = Vec::from_iter((0..2).filter(|role| roles[*role]).map(|role| ROLES[role]));
            clusters += &format!("node.{name} = {{ addresses = ['{address}'], roles = {roles:?} }}\n");
        }
        clusters +=
            "[cluster.twin]\nplace = 'fra'\ncapacity = 300\nroles = ['twin']\nnode.other = ['192.0.2.31']\n";
        for Machine { name, address, .. } in self.machines.iter().filter(|machine| machine.roles[2]) {
            clusters += &format!("node.{name} = ['{address}']\n");
        }

        let mut services = String::new();
        for (role, reading) in ROLES.into_iter().zip(self.readings) {
            let check = if role == "ingest" { "push" } else { "web" };
            let only = if role == "twin" { "['twin']" } else { "['fra', 'sin']" };
            services += &format!(
                "[service.{role}]\nrole = '{role}'\ncheck = '{check}'\nrule = [{{ only = {only} }}]\n"
            );
            if !reading.is_empty() {
                services += &format!("load = '{reading}'\n");
            }
        }

        let mut files = config_files("");
        files.insert("zones/clusters.toml", &clusters);
        files.insert("zones/live.example.com.toml", &services);
        files
    }

    fn run(&mut self) {
        let mut sim = SimServer::start(&self.files()).unwrap();
        sim.bring_all_up();
        let mut tracker = DrainTracker::new(sim.now);
        let mut loads = Vec::new();

        for second in (0..=END_SECS).step_by(STEP_SECS as usize) {
            for (_, action, target) in self.commands.iter().filter(|(at, ..)| *at == second) {
                self.set_override(&mut sim, action, target);
            }
            self.probe(&mut sim, &mut loads, second);

            let served = ROLES.map(|role| resolve(&sim, role));
            for machine in &mut self.machines {
                for role in (0..ROLES.len()).filter(|role| served[*role].contains(&machine.address)) {
                    machine.cached_until[role] = second + CACHE_SECS[role];
                }
            }

            let all_progress = tracker.update(DrainInputs {
                snapshot: &sim.snapshot,
                steering: None,
                pending_servers: &|_| Vec::new(),
                lost_servers: &[],
                loads: &loads,
                pending_evictions: &BTreeSet::new(),
                now: sim.now,
                unix_now: sim.uptime(),
            });
            for (runtime, progress) in sim.snapshot.overrides.iter().zip(all_progress) {
                let nodes = sim.snapshot.plan.inventory.nodes();
                let selected = nodes.filter(|(cluster, node)| runtime.matches_node(cluster, node));
                let names: BTreeSet<&str> = selected.map(|(_, node)| &*node.key).collect();
                let machines =
                    Vec::from_iter(self.machines.iter().filter(|machine| names.contains(machine.name)));
                self.verify(&machines, &progress.unwrap(), second);
            }
            sim.advance(Duration::from_secs(STEP_SECS));
        }
    }

    /// A machine's name must select all of its nodes, or be refused.
    fn set_override(&self, sim: &mut SimServer, action: &str, target: &str) {
        let inventory = &sim.snapshot.plan.inventory;
        let Ok(selector) = parse_unambiguous_selector(target, inventory) else { return };
        let Ok(selector) = resolve_selector(&selector, inventory) else { return };
        for (cluster, node) in inventory.nodes().filter(|(_, node)| *node.key == *target) {
            assert!(selector.matches_node(cluster, node), "{target} omits {}: {self:?}", cluster.key);
        }
        sim.apply_override(action, &selector.to_string(), None).unwrap();
    }

    /// An idle machine still has some traffic, and a busy CPU.
    fn probe(&self, sim: &mut SimServer, loads: &mut Vec<ReportedLoad>, second: u64) {
        for target in sim.select_targets("all", None) {
            let key = &target.spec.key;
            let Some(machine) = self.machines.iter().find(|machine| machine.address == key.address) else {
                sim.record_success(&target);
                continue;
            };

            let is_exporter = READINGS.contains(&&*key.check);
            let is_up = second < machine.dies_at && !(is_exporter && machine.unreadable.contains(&second));
            if is_up {
                sim.record_success(&target)
            } else {
                sim.record_failure(&target)
            }

            let clients = machine.count_clients(&key.check, second);
            if target.spec.check.kind.counts_clients() {
                sim.record_detail(&target, ProbeDetail::Clients(is_up.then_some(clients)));
            }
            if is_exporter && is_up {
                let idle = if key.check.starts_with("cpu") { 0.3 } else { 0.01 };
                loads.retain(|load| load.cluster != key.cluster || load.node != key.node);
                loads.push(ReportedLoad {
                    cluster: key.cluster.clone(),
                    node: key.node.clone(),
                    check: Some(key.check.clone()),
                    used: idle + f64::from(clients) / 100.0,
                    reported_at: sim.now,
                });
            }
        }
    }

    fn verify(&self, machines: &[&Machine], progress: &DrainProgress, second: u64) {
        let text = progress.describe(|seconds| format!("{seconds}s"));
        let context = || format!("at {second} s: {text}; {self:?}");
        assert_eq!(text.contains("safe to stop"), progress.safe_to_stop, "{}", context());

        for machine in machines.iter().filter(|_| progress.safe_to_stop) {
            for role in 0..ROLES.len() {
                assert!(machine.cached_until[role] <= second, "still returned or cached {}", context());
                let is_measured = !self.readings[role].is_empty() && !self.readings[role].starts_with("cpu");
                let is_disclosed = !is_measured && text.contains("not counted");
                assert!(!machine.has_clients(role, second) || is_disclosed, "has clients {}", context());
            }
        }

        if second == END_SECS {
            let is_served = |machine: &&Machine, role: usize| machine.cached_until[role] > second;
            let has_twin = machines.iter().any(|machine| machine.roles[2]);
            assert!(
                progress.complete || has_twin && !progress.in_rotation.is_empty(),
                "never ends {}",
                context()
            );

            for role in (0..2).filter(|role| machines.iter().any(|machine| is_served(machine, *role))) {
                assert!(text.contains(&format!("fra-{}/", ROLES[role])), "omits a role {}", context());
            }
            let is_idle = |machine: &&Machine| {
                machine.dies_at == u64::MAX && (0..ROLES.len()).all(|role| !is_served(machine, role))
            };
            assert!(progress.safe_to_stop || !machines.iter().all(is_idle), "never safe {}", context());
        }
    }
}

fn resolve(sim: &SimServer, service: &str) -> BTreeSet<IpAddr> {
    let mut worker = Worker::default();
    let answers = (0..12).flat_map(|client| {
        let query = TestQuery::new(&format!("{service}.live.example.com."), "A");
        query
            .with_subnet(&format!("11.{client}.0.0/24"))
            .resolve(&sim.snapshot, &mut worker, sim.now)
            .addresses()
    });
    answers.collect()
}

#[test]
fn machine_is_safe_to_stop_only_without_answers_and_known_clients() {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);
    for seed in first..first + env_number("STEERDNS_SEEDS", quick_or_full(40, 150)) {
        println!("seed {seed}");
        Scenario::new(seed).run();
    }
}
