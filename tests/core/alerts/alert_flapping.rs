//! Tests alerts for clusters and nodes that fail briefly and repeatedly.

use std::time::Duration;

use crate::alerts::alert_conditions::{CLUSTERS, NOW, active_conditions, config_files};
use crate::support::sim_server::SimServer;
use steerdns_core::observability::alert::condition::flapping::FlapMonitor;
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKind};

const SECOND: Duration = Duration::from_secs(1);

/// A simulation whose flap conditions are evaluated every second.
struct FlapFixture {
    sim: SimServer,
    monitor: FlapMonitor,
}

impl FlapFixture {
    fn new() -> FlapFixture {
        let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
        sim.bring_all_up();
        let mut fixture = FlapFixture { sim, monitor: FlapMonitor::default() };
        fixture.evaluate_conditions();
        fixture
    }

    /// Feeds the current state to the flap monitor and returns its conditions.
    fn evaluate_conditions(&mut self) -> Vec<AlertCondition> {
        let unix_time = NOW + self.sim.uptime();
        self.monitor.update(&self.sim.snapshot, &active_conditions(&self.sim), self.sim.now, unix_time)
    }

    /// Advances by `seconds`, and returns for how many of them a cluster was reported as flapping.
    fn count_flapping_secs(&mut self, seconds: u32) -> u32 {
        let flagged_secs = (0..seconds).filter(|_| {
            self.sim.advance(SECOND);
            !self.evaluate_conditions().is_empty()
        });
        flagged_secs.count() as u32
    }

    /// Takes Singapore down for 5 s and up for 9 s. Returns for how many seconds it was reported as flapping.
    fn run_flap_cycle(&mut self) -> u32 {
        for target in self.sim.select_targets("sin", None) {
            self.sim.bring_down(&target);
        }
        let flagged_secs = self.count_flapping_secs(5);
        for target in self.sim.select_targets("sin", None) {
            self.sim.bring_up(&target);
        }
        flagged_secs + self.count_flapping_secs(9)
    }
}

#[test]
fn flapping_cluster_is_reported_continuously_from_its_third_failure() {
    let mut fixture = FlapFixture::new();
    assert_eq!([(); 4].map(|()| fixture.run_flap_cycle()), [0, 0, 14, 14]);
    let condition = fixture.evaluate_conditions().remove(0);
    assert_eq!(condition.identity.kind, AlertKind::ClusterFlapping);
    assert_eq!(
        condition.summary,
        "cluster sin is flapping: it went down 4 times within 30 minutes, and its traffic fails over each time"
    );
    // The flap history survives a reload.
    let mut edited_config = config_files(CLUSTERS);
    edited_config.append("zones/clusters.toml", "fra-2 = [\"192.0.2.22\"]\n");
    fixture.sim.reload(&edited_config).unwrap();
    assert_eq!(fixture.count_flapping_secs(60), 60);
    // The condition clears once the cluster has stayed up for half an hour.
    assert_eq!(fixture.count_flapping_secs(1800), 1799 - 60 - 9);
}

#[test]
fn cluster_that_is_forced_down_is_not_reported_as_flapping() {
    let mut fixture = FlapFixture::new();
    assert_eq!([(); 3].map(|()| fixture.run_flap_cycle()), [0, 0, 14]);
    fixture.sim.apply_override("hold-down", "sin", None).unwrap();
    assert_eq!(fixture.count_flapping_secs(5), 0);
    fixture.sim.apply_override("clear", "sin", None).unwrap();
    assert_eq!((fixture.count_flapping_secs(5), fixture.run_flap_cycle()), (0, 0), "the count restarts");
}

#[test]
fn flapping_node_is_reported_continuously_from_its_second_failure() {
    let mut fixture = FlapFixture::new();
    let flagged_secs = [(); 3].map(|()| {
        let node = fixture.sim.select_targets("sin/sin-1/192.0.2.11", None).remove(0);
        let mut flagged_secs = 0;
        for second in 0..14 {
            match second {
                0 => fixture.sim.bring_down(&node),
                5 => fixture.sim.bring_up(&node),
                _ => {}
            }
            fixture.sim.advance(SECOND);
            flagged_secs += active_conditions(&fixture.sim).len();
        }
        flagged_secs
    });
    assert_eq!(flagged_secs, [5, 14, 14], "hold-down keeps the node down after its second failure");
}
