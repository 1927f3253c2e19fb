use super::measure::{SIGMAS, wilson_interval};
use super::*;
use crate::health::check::{CheckKind, HealthCheck};
use crate::health::verdict::{ProbeResult, TimedProbeResult};

/// Simulates targets that are each probed once per second.
struct QualityFixture {
    quality: QualityMonitor,
    clusters: Vec<Arc<str>>,
    specs: Vec<Arc<ProbeSpec>>,
    /// The verdicts on nodes that are not up.
    unhealthy: HashMap<Arc<str>, Verdict>,
    now: Instant,
}

impl QualityFixture {
    /// Creates a fixture from targets written as `cluster/node/address`.
    fn new(targets: &[&str]) -> QualityFixture {
        let mut clusters: Vec<Arc<str>> =
            targets.iter().map(|target| target.split('/').next().unwrap().into()).collect();
        clusters.dedup();
        let now = Instant::now();
        let specs = targets.iter().map(|target| make_spec(target, CheckKind::Tcp)).collect();
        QualityFixture { quality: QualityMonitor::new(now), clusters, specs, unhealthy: HashMap::new(), now }
    }

    /// Probes each target once per second for `seconds`. `latencies_ms` has each target's probe duration, or
    /// `None` if it is not probed.
    fn run_probes(&mut self, seconds: u32, latencies_ms: &[Option<u64>]) -> Vec<PathQualityByFamily> {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for (index, latency_ms) in latencies_ms.iter().enumerate() {
                if let Some(ms) = latency_ms {
                    self.record_result(index, ProbeResult::Succeeded(Duration::from_millis(*ms)));
                }
            }
        }
        self.path_quality()
    }

    fn record_result(&mut self, target: usize, result: ProbeResult) {
        let timed =
            TimedProbeResult { result, started: self.now, timestamp: self.now, decision_deadline: self.now };
        self.quality.record_result(&TargetResult { spec: self.specs[target].clone(), timed });
    }

    fn path_quality(&mut self) -> Vec<PathQualityByFamily> {
        let unhealthy = &self.unhealthy;
        let verdict = |key: &TargetKey| unhealthy.get(&key.node).copied().unwrap_or(Verdict::Up);
        compute_path_quality(&self.quality.collect_recent_stats(verdict, self.now), &self.clusters)
    }

    /// Probes a target `probes` times. The first `lost` probes are late, and newer ones succeed before they
    /// end.
    fn run_lossy_probes(&mut self, target: usize, probes: u32, lost: u32) -> PathQuality {
        for probe in 0..probes {
            self.now += Duration::from_secs(1);
            if probe < lost {
                self.record_result(target, ProbeResult::Late);
                self.now += Duration::from_millis(200);
            }
            self.record_result(target, ProbeResult::Succeeded(Duration::from_millis(10)));
        }
        self.path_quality()[0][0].unwrap()
    }
}

fn make_spec(target: &str, kind: CheckKind) -> Arc<ProbeSpec> {
    let mut parts = target.split('/');
    let cluster = parts.next().unwrap().into();
    let node = parts.next().unwrap().into();
    let address = parts.next().unwrap_or("192.0.2.1").parse().unwrap();
    let check = HealthCheck { timeout: Duration::from_secs(1), ..HealthCheck::new("c", kind, 1) };
    let key = TargetKey { cluster, node, address, check: check.key.clone() };
    Arc::new(ProbeSpec {
        key,
        probe_addr: "192.0.2.1:1".parse().unwrap(),
        check: Arc::new(check),
        named_host: None,
        site: None,
        full_load: None,
    })
}

/// Returns the latency increase of the IPv4 path to each cluster, in ms.
fn increases_ms(paths: &[PathQualityByFamily]) -> Vec<Option<i32>> {
    paths.iter().map(|paths| paths[0].map(|path| path.rise_ms.round() as i32)).collect()
}

#[test]
fn checks_that_wait_for_media_or_run_a_program_measure_no_path() {
    use crate::health::check::{ExecCheck, RtmpCheck};
    let rtmp = |play: Option<&str>| {
        CheckKind::Rtmp(RtmpCheck {
            app: "live".into(),
            host: None,
            play: play.map(str::to_owned),
            publish: None,
        })
    };
    let exec = CheckKind::Exec(ExecCheck {
        command: vec![],
        load_label: "load".into(),
        has_load_key: false,
        unknown_is_failure: false,
        expected_statuses: Vec::new(),
    });
    let measures =
        [CheckKind::Tcp, rtmp(None), rtmp(Some("a")), exec].map(|kind| kind.properties().measures_path);
    assert_eq!(measures, [true, true, false, false]);
}

#[test]
fn only_the_increase_over_the_baseline_counts() {
    let mut fixture = QualityFixture::new(&["near/a", "far/a", "farther/a", "farthest/a"]);
    let baseline = [Some(5), Some(150), Some(200), Some(250)];
    assert_eq!(increases_ms(&fixture.run_probes(600, &baseline)), [Some(0), Some(0), Some(0), Some(0)]);
    let paths = fixture.run_probes(20, &[Some(5), Some(190), Some(200), Some(250)]);
    assert_eq!(increases_ms(&paths), [Some(0), Some(40), Some(0), Some(0)]);
    assert_eq!(paths[1][0].unwrap().usual_ms, 150.0);
    assert_eq!(increases_ms(&fixture.run_probes(20, &baseline)), [Some(0), Some(0), Some(0), Some(0)]);
}

#[test]
fn increase_common_to_all_clusters_is_attributed_to_the_local_network() {
    let mut fixture = QualityFixture::new(&["a/a", "b/a", "c/a"]);
    fixture.run_probes(600, &[Some(10), Some(100), Some(200)]);
    let paths = fixture.run_probes(20, &[Some(40), Some(130), Some(290)]);
    assert_eq!(increases_ms(&paths), [Some(0), Some(0), Some(60)]);
    assert_eq!(paths[2][0].unwrap().common_ms, 30.0);
}

#[test]
fn two_clusters_are_too_few_to_detect_a_common_increase() {
    let mut fixture = QualityFixture::new(&["a/a", "b/a"]);
    fixture.run_probes(600, &[Some(10), Some(100)]);
    assert_eq!(increases_ms(&fixture.run_probes(20, &[Some(40), Some(130)])), [Some(30), Some(30)]);
}

#[test]
fn a_target_that_leaves_does_not_make_its_cluster_slower() {
    // A nearby HTTP check, and an RTMP check that takes three round trips.
    let mut fixture = QualityFixture::new(&["a/http", "a/rtmp"]);
    assert_eq!(increases_ms(&fixture.run_probes(600, &[Some(30), Some(90)])), [Some(0)]);
    fixture.unhealthy = HashMap::from([("http".into(), Verdict::Down)]);
    assert_eq!(increases_ms(&fixture.run_probes(60, &[None, Some(90)])), [Some(0)]);
    fixture.unhealthy.clear();
    assert_eq!(increases_ms(&fixture.run_probes(20, &[Some(30), Some(90)])), [Some(0)]);
}

#[test]
fn each_address_family_is_measured_separately() {
    let mut fixture = QualityFixture::new(&["a/a/192.0.2.1", "a/a/2001:db8::1"]);
    fixture.run_probes(600, &[Some(10), Some(10)]);
    let [v4, v6] = fixture.run_probes(20, &[Some(10), Some(60)])[0];
    assert_eq!((v4.unwrap().rise_ms, v6.unwrap().rise_ms), (0.0, 50.0));
    // A common increase is subtracted only within its own address family.
    let mut fixture =
        QualityFixture::new(&["a/a", "a/a/2001:db8::1", "b/a", "b/a/2001:db8::1", "c/a", "c/a/2001:db8::1"]);
    fixture.run_probes(600, &[Some(10); 6]);
    let paths = fixture.run_probes(20, &[Some(50), Some(60), Some(10), Some(60), Some(10), Some(60)]);
    let family_increases =
        |family: usize| paths.iter().map(move |paths| paths[family].unwrap().rise_ms).collect::<Vec<_>>();
    assert_eq!((family_increases(0), family_increases(1)), (vec![40.0, 0.0, 0.0], vec![0.0; 3]));
}

#[test]
fn one_or_two_lost_probes_are_ignored_but_many_count() {
    let with_loss = |probes, lost| {
        let mut fixture = QualityFixture::new(&["a/a"]);
        fixture.run_probes(600, &[Some(10)]);
        fixture.run_lossy_probes(0, probes, lost)
    };
    assert_eq!((with_loss(60, 1).rise_ms, with_loss(60, 2).rise_ms), (0.0, 0.0));
    assert!(with_loss(60, 3).rise_ms < 15.0, "{:?}", with_loss(60, 3));
    let many = with_loss(170, 17);
    assert!((0.08..0.1).contains(&many.loss), "{many:?}");
    assert!((40.0..90.0).contains(&many.rise_ms), "{many:?}");
    assert_eq!(many.time_ms, 10.0, "loss does not affect the median");
}

#[test]
fn more_targets_make_loss_certain_sooner() {
    let [few, more, upper] = [100, 1000, 10_000].map(|probes| wilson_interval(0.05, probes, SIGMAS).0);
    assert!(few < more && more < upper && upper < 0.05, "{few} {more} {upper}");
    assert_eq!(wilson_interval(0.0, 100, SIGMAS).0, 0.0);
    // Newcombe, 1998, table I: 15 of 148, method 3.
    let (lower, upper) = wilson_interval(15.0 / 148.0, 148, 1.96);
    assert!((lower - 0.0624).abs() < 1e-4 && (upper - 0.1605).abs() < 1e-4, "{lower} {upper}");
}

#[test]
fn loss_common_to_all_clusters_is_attributed_to_the_local_network() {
    let mut fixture = QualityFixture::new(&["a/a", "b/a", "c/a", "d/a"]);
    fixture.run_probes(600, &[Some(10); 4]);
    for probe in 0..150 {
        fixture.now += Duration::from_secs(1);
        for (index, every) in [10, 12, 16, 2].into_iter().enumerate() {
            if probe % every == 0 {
                fixture.record_result(index, ProbeResult::Late);
            }
            let started = fixture.now + Duration::from_millis(200);
            let result = ProbeResult::Succeeded(Duration::from_millis(10));
            let timed = TimedProbeResult { result, started, timestamp: started, decision_deadline: started };
            fixture.quality.record_result(&TargetResult { spec: fixture.specs[index].clone(), timed });
        }
    }
    let paths = fixture.path_quality();
    let increases = increases_ms(&paths);
    assert_eq!(increases[..3], [Some(0); 3]);
    assert!(increases[3] > Some(100), "{paths:?}");
}

#[test]
fn constant_loss_becomes_part_of_the_baseline() {
    let mut fixture = QualityFixture::new(&["a/a"]);
    for _ in 0..60 {
        fixture.run_lossy_probes(0, 20, 1);
    }
    let quality = fixture.run_lossy_probes(0, 20, 1);
    assert!((0.03..0.06).contains(&quality.usual_loss), "{quality:?}");
    assert_eq!(quality.rise_ms, 0.0, "{quality:?}");
}

#[test]
fn suspect_and_down_nodes_do_not_count_for_the_path_to_their_cluster() {
    let mut fixture = QualityFixture::new(&["a/a", "a/b", "b/a", "c/a"]);
    let baseline = [Some(10), Some(10), Some(20), Some(30)];
    fixture.run_probes(600, &baseline);
    for verdict in [Verdict::Suspect { until: fixture.now }, Verdict::Unknown, Verdict::Down] {
        fixture.unhealthy = HashMap::from([("b".into(), verdict)]);
        let paths = fixture.run_probes(60, &[Some(10), Some(500), Some(20), Some(30)]);
        assert_eq!(increases_ms(&paths), [Some(0), Some(0), Some(0)], "{verdict:?}");
    }
    // Latencies from while the node was down are discarded when it recovers.
    fixture.unhealthy.clear();
    assert_eq!(increases_ms(&fixture.run_probes(5, &baseline)), [Some(0), Some(0), Some(0)]);
    // With all nodes down, there is no measurement.
    fixture.unhealthy = ["a", "b"].map(|node| (node.into(), Verdict::Down)).into();
    assert_eq!(increases_ms(&fixture.run_probes(1, &baseline)), [None, None, None]);
}

#[test]
fn no_measurement_without_enough_probes() {
    let mut fixture = QualityFixture::new(&["a/a"]);
    assert_eq!(increases_ms(&fixture.run_probes(4, &[Some(10)])), [None]);
    assert_eq!(increases_ms(&fixture.run_probes(600, &[Some(10)])), [Some(0)]);
    // Out of file descriptors for ten hours: the last latencies expire, and the baseline is kept.
    fixture.run_probes(20, &[Some(90)]);
    for _ in 0..36_000 {
        fixture.now += Duration::from_secs(1);
        fixture.record_result(0, ProbeResult::Local("too many open files".into()));
    }
    assert_eq!(increases_ms(&fixture.path_quality()), [None]);
    let paths = fixture.run_probes(20, &[Some(10)]);
    assert_eq!((increases_ms(&paths), paths[0][0].unwrap().usual_ms), (vec![Some(0)], 10.0));
}

#[test]
fn clearing_recent_data_keeps_baselines() {
    let mut fixture = QualityFixture::new(&["a/a"]);
    fixture.run_probes(600, &[Some(10)]);
    fixture.run_probes(60, &[Some(300)]);
    fixture.quality.clear_recent();
    assert_eq!(increases_ms(&fixture.path_quality()), [None]);
    let paths = fixture.run_probes(5, &[Some(50)]);
    assert_eq!(increases_ms(&paths), [Some(40)]);
}

#[test]
fn removed_or_differently_probed_targets_are_dropped() {
    let mut fixture = QualityFixture::new(&["a/a", "b/a"]);
    fixture.run_probes(600, &[Some(10), Some(20)]);
    let retained = make_spec("a/a", CheckKind::Tcp);
    fixture.quality.retain_targets([&retained].into_iter());
    assert_eq!(increases_ms(&fixture.path_quality()), [Some(0), None]);
    fixture.quality.record_detail(&retained, &ProbeDetail::Load { used: 0.4 }, fixture.now);
    let loads = fixture.quality.current_loads(fixture.now + MAX_LOAD_AGE);
    assert_eq!(loads.iter().map(|load| load.used).collect::<Vec<_>>(), [0.4]);
    assert_eq!(fixture.quality.current_loads(fixture.now + MAX_LOAD_AGE + Duration::from_secs(1)), []);
    // A different kind of probe has a different latency.
    let kind = CheckKind::Icmp(crate::health::check::IcmpCheck { loss: None });
    fixture.quality.retain_targets([&make_spec("a/a", kind)].into_iter());
    assert_eq!(increases_ms(&fixture.path_quality()), [None, None]);
}

#[test]
fn restart_during_a_slow_period_keeps_the_old_baseline() {
    let mut fixture = QualityFixture::new(&["a/a", "b/a", "c/a"]);
    fixture.run_probes(3600, &[Some(10), Some(20), Some(30)]);
    assert_eq!(
        increases_ms(&fixture.run_probes(20, &[Some(60), Some(20), Some(30)])),
        [Some(50), Some(0), Some(0)]
    );
    let stored = fixture.quality.stored_baselines(fixture.now);
    let later = |hours: u64| -> Vec<StoredBaseline> {
        let aged = |old: &StoredBaseline| StoredBaseline {
            age: old.age + Duration::from_secs(3600 * hours),
            ..old.clone()
        };
        stored.iter().map(aged).collect()
    };
    let mut restart_with = |stored: &[StoredBaseline]| {
        fixture.quality = QualityMonitor::new(fixture.now);
        let mut specs = fixture.specs.clone();
        // The last target is now probed at a different address.
        let moved = ProbeSpec { probe_addr: "192.0.2.9:1".parse().unwrap(), ..(*specs[2]).clone() };
        specs[2] = Arc::new(moved);
        fixture.quality.restore_baselines(stored, specs.iter(), fixture.now);
        fixture.run_probes(20, &[Some(60), Some(20), Some(90)])
    };
    assert_eq!(increases_ms(&restart_with(&later(1))), [Some(50), Some(0), Some(0)]);
    assert_eq!(increases_ms(&restart_with(&later(23))), [Some(50), Some(0), Some(0)]);
    assert_eq!(
        increases_ms(&restart_with(&later(25))),
        [Some(0), Some(0), Some(0)],
        "the stored baselines have expired"
    );
}
