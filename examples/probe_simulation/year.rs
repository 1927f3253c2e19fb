//! Simulates years of a cluster with three nodes: releases and rollbacks, crashes, flapping nodes and cut cables. Judges what its viewers
//! get each second.

use std::io;
use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Duration;

use steerdns::files::read::FileSystem;
use steerdns::health::check::{HealthCheck, HoldDown};
use steerdns::health::scheduler::HealthReport;
use steerdns::health::state_machine::VerdictTracker;
use steerdns::health::target::TargetId;
use steerdns::health::target_status::TargetVerdict;
use steerdns::health::verdict::Verdict;
use steerdns::io::load::ConfigLoader;
use steerdns::places::cluster::ClusterId;
use steerdns::serving::plan::Plan;
use steerdns::serving::publisher::{Publisher, PublisherEvent};
use steerdns::serving::snapshot::Snapshot;
use steerdns::steering::choose::PoolStatus;

use crate::world::{Dice, Dying, Loss, Path, TCP, World, check};

const NODES: u32 = 3;
/// The time within which `rise` successes must raise a node that works again.
const BACK_WITHIN: Duration = Duration::from_millis(7500);
/// The kinds of trouble, how often a year each happens, and for how long it is observed.
const EPISODES: [(&str, u32, u64); 5] = [
    ("releases", 52, 300),
    ("releases that are rolled back", 12, 400),
    ("crashes", 36, 500),
    ("nodes that flap", 36, 1500),
    ("cables that are cut, again and again", 12, 1500),
];

const CLUSTERS: &str = "
    [check.edge]
    kind = \"tcp\"
    port = 80
    [cluster.sin]
    place = [1.35, 103.82]
    check = \"edge\"
    node = { node-0 = [\"10.0.0.0\"], node-1 = [\"10.0.0.1\"], node-2 = [\"10.0.0.2\"] }
    [cluster.far]
    place = [39.04, -77.49]
    check = \"edge\"
    node = { far-1 = [\"10.9.9.9\"] }
    [policy.near]
";

/// Simulates a number of years, and prints the results.
pub(crate) fn years(years: u32) {
    println!("\n{years} years of a cluster of {NODES} nodes, tcp, rtt 20 ms, 1 % of packets lost each way");
    println!(
        "{:>38} {:>9} {:>13} {:>16} {:>32}",
        "", "episodes", "false deaths", "far-away seconds", "if held nodes were never answered"
    );
    let plan = plan();
    for (seed, (word, a_year, length_s)) in EPISODES.into_iter().enumerate() {
        let (mut deaths, mut far, mut far_if_held) = (0, 0, 0);
        for number in 0..a_year * years {
            let mut life = Life::new(&plan, u64::from(number) << 8 | seed as u64);
            life.live(seed, length_s);
            (deaths, far) = (deaths + life.false_deaths, far + life.far);
            far_if_held += life.far_if_held;
        }
        println!("{word:>38} {:>9} {deaths:>13} {far:>16} {far_if_held:>32}", a_year * years);
    }
}

fn plan() -> Arc<Plan> {
    let files = [
        ("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\nzones = \"zones\"\n"),
        ("zones/clusters.toml", CLUSTERS),
        ("zones/x.test.toml", "[service.play]\npolicy = \"near\"\n"),
        ("zones/x.test.zone", "@ 300 SOA ns1 hostmaster 1 2 3 4 5\n@ 300 NS ns1\nns1 300 A 192.0.2.1\n"),
    ];
    let file = |path: &FilePath| {
        let found = files.iter().find(|(name, _)| path == FilePath::new(name));
        found.map(|(_, text)| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    let names =
        |_: &FilePath| Ok(["clusters.toml", "x.test.toml", "x.test.zone"].map(str::to_owned).to_vec());
    let disk = FileSystem { read_file: &file, list_dir: &names };
    let loaded = ConfigLoader::from_file_system(disk, FilePath::new("steerdns.toml")).load();
    Arc::new(loaded.unwrap_or_else(|issues| panic!("{issues:?}")).plan)
}

/// One trouble, from its beginning to the end of its observation.
struct Life {
    world: World,
    publisher: Publisher,
    snapshot: Snapshot,
    dice: Dice,
    /// For each node, since when it has been up or down, and which.
    nodes: [(Duration, bool); NODES as usize],
    second: Duration,
    false_deaths: usize,
    /// Seconds in which viewers were sent away although a node worked.
    far: usize,
    /// Those seconds if nodes in hold-down were never used.
    far_if_held: usize,
}

impl Life {
    fn new(plan: &Arc<Plan>, seed: u64) -> Life {
        let hold_down = HoldDown { initial: Duration::from_secs(30), max: Duration::from_secs(600) };
        let how = HealthCheck { hold_down, ..check(1000, 2500, 5, 5) };
        let path = Path { loss: Loss::Even(0.01), rtt: Duration::from_millis(20), jitter: 0.3, answers: TCP };
        let mut world = World::new(NODES, how, path, seed);
        world.is_told = true;
        let mut publisher = Publisher::new(Arc::clone(plan), &[], world.now);
        let far =
            plan.targets.iter().find(|target| &*target.spec.key.cluster == "far").expect("it has a node");
        let up = TargetVerdict::from_tracker(VerdictTracker::from_verdict(Verdict::Up, world.now, None));
        let known = vec![(far.spec.clone(), up)];
        publisher.handle_event(
            PublisherEvent::HealthReport(HealthReport { statuses: known, ..HealthReport::default() }),
            world.now,
        );
        let mut life = Life {
            world,
            publisher,
            snapshot: Snapshot::default(),
            dice: Dice(seed),
            nodes: [(Duration::ZERO, true); NODES as usize],
            second: Duration::ZERO,
            false_deaths: 0,
            far: 0,
            far_if_held: 0,
        };
        life.pass(60);
        (life.false_deaths, life.far, life.far_if_held) = (0, 0, 0);
        life
    }

    fn below(&mut self, end: u64) -> u64 {
        self.dice.next() % end
    }

    /// Lets time pass, and judges each second.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let deaths = self.world.deaths.len();
            self.world.run(Duration::from_secs(1));
            self.second += Duration::from_secs(1);
            for report in std::mem::take(&mut self.world.reports) {
                self.publisher.handle_event(PublisherEvent::HealthReport(report), self.world.now);
            }
            if let (Some(snapshot), _) = self.publisher.publish(self.world.now) {
                self.snapshot = snapshot;
            }
            let died = self.world.deaths[deaths..].iter().map(|(server, _)| self.nodes[*server as usize]);
            self.false_deaths += died.filter(|(_, answers)| *answers).count();
            let is_well =
                |(since, answers): &(Duration, bool)| *answers && self.second - *since > BACK_WITHIN;
            let is_near = self.snapshot.pools[0].pools[0].pool.status == PoolStatus::Up;
            let is_any_well = self.nodes.iter().any(is_well);
            self.far += usize::from(!is_near && is_any_well);
            let board = self.publisher.health_table();
            let counts = |id: TargetId| {
                board.target(id).cluster == ClusterId(0) && board.status(id).up_or_down() == Some(Verdict::Up)
            };
            self.far_if_held += usize::from(!board.target_ids().any(counts) && is_any_well);
        }
    }

    fn falls(&mut self, node: u32) {
        self.nodes[node as usize] = (self.second, false);
        self.world.kill(node, Dying::Refusing);
    }

    fn returns(&mut self, node: u32) {
        self.nodes[node as usize] = (self.second, true);
        self.world.revive(node);
    }

    fn restart(&mut self, node: u32) {
        self.falls(node);
        let takes = 2 + self.below(6);
        self.pass(takes);
        self.returns(node);
        let until_next = 8 + self.below(12);
        self.pass(until_next);
    }

    fn live(&mut self, kind: usize, length_s: u64) {
        match kind {
            0 => (0..NODES).for_each(|node| self.restart(node)),
            1 => (0..2 * NODES).for_each(|turn| self.restart(turn % NODES)),
            2 => {
                let (node, for_s) = (self.below(u64::from(NODES)) as u32, 10 + self.below(300));
                self.falls(node);
                self.pass(for_s);
                self.returns(node);
            }
            // Sometimes two nodes at once, as if both had the same fault.
            3 => {
                let (first, nodes) = (self.below(u64::from(NODES)) as u32, 1 + self.below(2) as u32);
                for turn in 0..8 + self.below(8) as u32 {
                    let node = (first + turn % nodes) % NODES;
                    self.restart(node);
                }
            }
            _ => {
                for _ in 0..2 + self.below(4) {
                    (0..NODES).for_each(|node| self.falls(node));
                    let for_s = 5 + self.below(60);
                    self.pass(for_s);
                    (0..NODES).for_each(|node| self.returns(node));
                    let until_next = 10 + self.below(60);
                    self.pass(until_next);
                }
            }
        }
        let left = length_s.saturating_sub(self.second.as_secs());
        self.pass(left);
    }
}
