//! Clusters and nodes that fail again and again, each time for a moment.

use std::time::Duration;

use crate::alert_standing::{CLUSTERS, NOW, files, standing};
use crate::support::world::World;
use steerdns::insight::alert::condition::{AlertCondition, AlertKind};
use steerdns::insight::alert::flapping::FlapMonitor;

const SECOND: Duration = Duration::from_secs(1);

/// A world whose conditions are looked at every second.
struct Watch {
    world: World,
    flapping: FlapMonitor,
}

impl Watch {
    fn new() -> Watch {
        let mut world = World::start(&files(CLUSTERS)).unwrap();
        world.all_up();
        let mut watch = Watch { world, flapping: FlapMonitor::default() };
        watch.look();
        watch
    }

    fn look(&mut self) -> Vec<AlertCondition> {
        let unix = NOW + self.world.age();
        self.flapping.update(&self.world.snapshot, &standing(&self.world), self.world.now, unix)
    }

    /// Lets seconds pass; returns in how many of them a cluster was said to keep failing.
    fn told(&mut self, seconds: u32) -> u32 {
        let told = (0..seconds).filter(|_| {
            self.world.after(SECOND);
            !self.look().is_empty()
        });
        told.count() as u32
    }

    /// Singapore is down for 5 s and up for 9 s. Returns for how many seconds it was said to keep failing.
    fn fall(&mut self) -> u32 {
        for target in self.world.targets("sin", None) {
            self.world.down(&target);
        }
        let told = self.told(5);
        for target in self.world.targets("sin", None) {
            self.world.up(&target);
        }
        told + self.told(9)
    }
}

#[test]
fn a_cluster_that_dies_for_5_s_in_every_14_is_told_from_its_third_fall_on_without_gaps() {
    let mut watch = Watch::new();
    assert_eq!([(); 4].map(|()| watch.fall()), [0, 0, 14, 14]);
    let told = watch.look().remove(0);
    assert_eq!(told.identity.kind, AlertKind::ClusterFlapping);
    assert_eq!(
        told.summary,
        "sin keeps failing: it went down 4 times within half an hour, and its viewers change over each time"
    );
    // A reload forgets nothing.
    let mut renamed = files(CLUSTERS);
    renamed.append("zones/clusters.toml", "fra-2 = [\"192.0.2.22\"]\n");
    watch.world.reload(&renamed).unwrap();
    assert_eq!(watch.told(60), 60);
    // It ends once the cluster has stayed up for half an hour.
    assert_eq!(watch.told(1800), 1799 - 60 - 9);
}

#[test]
fn a_cluster_that_an_operator_has_taken_out_no_longer_flaps() {
    let mut watch = Watch::new();
    assert_eq!([(); 3].map(|()| watch.fall()), [0, 0, 14]);
    watch.world.order("hold-down", "sin", None).unwrap();
    assert_eq!(watch.told(5), 0);
    watch.world.order("clear", "sin", None).unwrap();
    assert_eq!((watch.told(5), watch.fall()), (0, 0), "it begins afresh");
}

#[test]
fn a_node_that_dies_for_5_s_in_every_14_is_told_from_its_second_fall_on_without_gaps() {
    let mut watch = Watch::new();
    let told = [(); 3].map(|()| {
        let node = watch.world.targets("sin/sin-1/192.0.2.11", None).remove(0);
        let mut told = 0;
        for second in 0..14 {
            match second {
                0 => watch.world.down(&node),
                5 => watch.world.up(&node),
                _ => {}
            }
            watch.world.after(SECOND);
            told += standing(&watch.world).len();
        }
        told
    });
    assert_eq!(told, [5, 14, 14], "it is held down then");
}
