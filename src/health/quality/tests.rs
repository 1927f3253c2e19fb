use super::measure::{SIGMAS, score};
use super::*;
use crate::health::check::{Check, Kind};
use crate::health::verdict::{Outcome, TimedOutcome};

/// Targets, each probed once a second.
struct Bench {
    quality: Quality,
    clusters: Vec<Arc<str>>,
    aims: Vec<Arc<Aim>>,
    /// The verdicts on nodes that are not up.
    ill: HashMap<Arc<str>, Verdict>,
    now: Instant,
}

impl Bench {
    /// Targets as `cluster/node/address`.
    fn new(targets: &[&str]) -> Bench {
        let mut clusters: Vec<Arc<str>> =
            targets.iter().map(|target| target.split('/').next().unwrap().into()).collect();
        clusters.dedup();
        let now = Instant::now();
        let aims = targets.iter().map(|target| aim(target, Kind::Tcp)).collect();
        Bench { quality: Quality::new(now), clusters, aims, ill: HashMap::new(), now }
    }

    /// Probes each target once a second, for `seconds`. `took_ms` has the duration of its probes; `None`: it is not probed.
    fn pass(&mut self, seconds: u32, took_ms: &[Option<u64>]) -> Vec<Ways> {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for (at, took) in took_ms.iter().enumerate() {
                if let Some(ms) = took {
                    self.observe(at, Outcome::Succeeded(Duration::from_millis(*ms)));
                }
            }
        }
        self.ways()
    }

    fn observe(&mut self, target: usize, outcome: Outcome) {
        let seen = TimedOutcome { outcome, started: self.now, at: self.now, decided_by: self.now };
        self.quality.observe(&TargetOutcome { aim: self.aims[target].clone(), seen });
    }

    fn ways(&mut self) -> Vec<Ways> {
        let ill = &self.ill;
        let verdict = |key: &TargetKey| ill.get(&key.node).copied().unwrap_or(Verdict::Up);
        measure(&self.quality.recent(verdict, self.now), &self.clusters)
    }

    /// Probes a target `probes` times. The first `lost` probes are late, and newer ones succeed before they end.
    fn lossy(&mut self, target: usize, probes: u32, lost: u32) -> Measure {
        for probe in 0..probes {
            self.now += Duration::from_secs(1);
            if probe < lost {
                self.observe(target, Outcome::Late);
                self.now += Duration::from_millis(200);
            }
            self.observe(target, Outcome::Succeeded(Duration::from_millis(10)));
        }
        self.ways()[0][0].unwrap()
    }
}

fn aim(target: &str, kind: Kind) -> Arc<Aim> {
    let mut words = target.split('/');
    let (cluster, node) = (words.next().unwrap().into(), words.next().unwrap().into());
    let address = words.next().unwrap_or("192.0.2.1").parse().unwrap();
    let check = Check { timeout: Duration::from_secs(1), ..Check::new("c", kind, 1) };
    let key = TargetKey { cluster, node, address, check: check.key.clone() };
    Arc::new(Aim { key, probe: "192.0.2.1:1".parse().unwrap(), check: Arc::new(check), by_name: None })
}

/// The rise of the IPv4 path to each cluster, in ms.
fn rises(ways: &[Ways]) -> Vec<Option<i32>> {
    ways.iter().map(|ways| ways[0].map(|way| way.rise_ms.round() as i32)).collect()
}

#[test]
fn checks_that_wait_for_media_or_run_a_program_measure_no_path() {
    use crate::health::check::{Exec, Rtmp};
    let rtmp = |play: Option<&str>| {
        Kind::Rtmp(Rtmp { app: "live".into(), host: None, play: play.map(str::to_owned), publish: None })
    };
    let exec = Kind::Exec(Exec { command: vec![], load: "load".into(), unknown_fails: false });
    let measures = [Kind::Tcp, rtmp(None), rtmp(Some("a")), exec].map(|kind| kind.measures_way());
    assert_eq!(measures, [true, true, false, false]);
}

#[test]
fn only_the_rise_over_the_usual_counts() {
    let mut bench = Bench::new(&["near/a", "far/a", "farther/a", "farthest/a"]);
    let usual = [Some(5), Some(150), Some(200), Some(250)];
    assert_eq!(rises(&bench.pass(600, &usual)), [Some(0), Some(0), Some(0), Some(0)]);
    let ways = bench.pass(20, &[Some(5), Some(190), Some(200), Some(250)]);
    assert_eq!(rises(&ways), [Some(0), Some(40), Some(0), Some(0)]);
    assert_eq!(ways[1][0].unwrap().usual_ms, 150.0);
    assert_eq!(rises(&bench.pass(20, &usual)), [Some(0), Some(0), Some(0), Some(0)]);
}

#[test]
fn a_rise_common_to_all_clusters_is_our_own_networks() {
    let mut bench = Bench::new(&["a/a", "b/a", "c/a"]);
    bench.pass(600, &[Some(10), Some(100), Some(200)]);
    let ways = bench.pass(20, &[Some(40), Some(130), Some(290)]);
    assert_eq!(rises(&ways), [Some(0), Some(0), Some(60)]);
    assert_eq!(ways[2][0].unwrap().common_ms, 30.0);
}

#[test]
fn two_clusters_are_too_few_to_find_a_common_rise() {
    let mut bench = Bench::new(&["a/a", "b/a"]);
    bench.pass(600, &[Some(10), Some(100)]);
    assert_eq!(rises(&bench.pass(20, &[Some(40), Some(130)])), [Some(30), Some(30)]);
}

#[test]
fn a_target_that_leaves_does_not_make_its_cluster_slower() {
    // An http check near by, an rtmp check that takes three round trips.
    let mut bench = Bench::new(&["a/http", "a/rtmp"]);
    assert_eq!(rises(&bench.pass(600, &[Some(30), Some(90)])), [Some(0)]);
    bench.ill = HashMap::from([("http".into(), Verdict::Down)]);
    assert_eq!(rises(&bench.pass(60, &[None, Some(90)])), [Some(0)]);
    bench.ill.clear();
    assert_eq!(rises(&bench.pass(20, &[Some(30), Some(90)])), [Some(0)]);
}

#[test]
fn each_family_has_a_path_of_its_own() {
    let mut bench = Bench::new(&["a/a/192.0.2.1", "a/a/2001:db8::1"]);
    bench.pass(600, &[Some(10), Some(10)]);
    let [v4, v6] = bench.pass(20, &[Some(10), Some(60)])[0];
    assert_eq!((v4.unwrap().rise_ms, v6.unwrap().rise_ms), (0.0, 50.0));
    // A common rise is subtracted within its own family only.
    let mut bench =
        Bench::new(&["a/a", "a/a/2001:db8::1", "b/a", "b/a/2001:db8::1", "c/a", "c/a/2001:db8::1"]);
    bench.pass(600, &[Some(10); 6]);
    let ways = bench.pass(20, &[Some(50), Some(60), Some(10), Some(60), Some(10), Some(60)]);
    let of = |family: usize| ways.iter().map(move |ways| ways[family].unwrap().rise_ms).collect::<Vec<_>>();
    assert_eq!((of(0), of(1)), (vec![40.0, 0.0, 0.0], vec![0.0; 3]));
}

#[test]
fn one_or_two_lost_probes_are_held_against_nobody_and_many_are() {
    let of = |probes, lost| {
        let mut bench = Bench::new(&["a/a"]);
        bench.pass(600, &[Some(10)]);
        bench.lossy(0, probes, lost)
    };
    assert_eq!((of(60, 1).rise_ms, of(60, 2).rise_ms), (0.0, 0.0));
    assert!(of(60, 3).rise_ms < 15.0, "{:?}", of(60, 3));
    let many = of(170, 17);
    assert!((0.08..0.1).contains(&many.loss), "{many:?}");
    assert!((40.0..90.0).contains(&many.rise_ms), "{many:?}");
    assert_eq!(many.time_ms, 10.0, "the median does not see it");
}

#[test]
fn more_targets_make_loss_certain_sooner() {
    let [few, more, most] = [100, 1000, 10_000].map(|probes| score(0.05, probes, SIGMAS).0);
    assert!(few < more && more < most && most < 0.05, "{few} {more} {most}");
    assert_eq!(score(0.0, 100, SIGMAS).0, 0.0);
    // Newcombe, 1998, table I: 15 of 148, method 3.
    let (least, most) = score(15.0 / 148.0, 148, 1.96);
    assert!((least - 0.0624).abs() < 1e-4 && (most - 0.1605).abs() < 1e-4, "{least} {most}");
}

#[test]
fn a_loss_common_to_all_clusters_is_our_own_networks() {
    let mut bench = Bench::new(&["a/a", "b/a", "c/a", "d/a"]);
    bench.pass(600, &[Some(10); 4]);
    for probe in 0..150 {
        bench.now += Duration::from_secs(1);
        for (at, every) in [10, 12, 16, 2].into_iter().enumerate() {
            if probe % every == 0 {
                bench.observe(at, Outcome::Late);
            }
            let started = bench.now + Duration::from_millis(200);
            let outcome = Outcome::Succeeded(Duration::from_millis(10));
            let seen = TimedOutcome { outcome, started, at: started, decided_by: started };
            bench.quality.observe(&TargetOutcome { aim: bench.aims[at].clone(), seen });
        }
    }
    let ways = bench.ways();
    let rises = rises(&ways);
    assert_eq!(rises[..3], [Some(0); 3]);
    assert!(rises[3] > Some(100), "{ways:?}");
}

#[test]
fn a_path_that_always_loses_some_is_as_usual() {
    let mut bench = Bench::new(&["a/a"]);
    for _ in 0..60 {
        bench.lossy(0, 20, 1);
    }
    let measure = bench.lossy(0, 20, 1);
    assert!((0.03..0.06).contains(&measure.usual_loss), "{measure:?}");
    assert_eq!(measure.rise_ms, 0.0, "{measure:?}");
}

#[test]
fn suspect_and_down_nodes_do_not_count_for_the_path_to_their_cluster() {
    let mut bench = Bench::new(&["a/a", "a/b", "b/a", "c/a"]);
    let usual = [Some(10), Some(10), Some(20), Some(30)];
    bench.pass(600, &usual);
    for verdict in [Verdict::Suspect { until: bench.now }, Verdict::Unknown, Verdict::Down] {
        bench.ill = HashMap::from([("b".into(), verdict)]);
        let ways = bench.pass(60, &[Some(10), Some(500), Some(20), Some(30)]);
        assert_eq!(rises(&ways), [Some(0), Some(0), Some(0)], "{verdict:?}");
    }
    // Latencies from while it was down are forgotten when it is back.
    bench.ill.clear();
    assert_eq!(rises(&bench.pass(5, &usual)), [Some(0), Some(0), Some(0)]);
    // With all nodes down, there is no measure.
    bench.ill = ["a", "b"].map(|node| (node.into(), Verdict::Down)).into();
    assert_eq!(rises(&bench.pass(1, &usual)), [None, None, None]);
}

#[test]
fn without_enough_probes_there_is_no_measure() {
    let mut bench = Bench::new(&["a/a"]);
    assert_eq!(rises(&bench.pass(4, &[Some(10)])), [None]);
    assert_eq!(rises(&bench.pass(600, &[Some(10)])), [Some(0)]);
    // Out of descriptors for ten hours: the last latencies are too old, and the baseline stays.
    bench.pass(20, &[Some(90)]);
    for _ in 0..36_000 {
        bench.now += Duration::from_secs(1);
        bench.observe(0, Outcome::Local("too many open files".into()));
    }
    assert_eq!(rises(&bench.ways()), [None]);
    let ways = bench.pass(20, &[Some(10)]);
    assert_eq!((rises(&ways), ways[0][0].unwrap().usual_ms), (vec![Some(0)], 10.0));
}

#[test]
fn recent_data_can_be_forgotten_while_baselines_stay() {
    let mut bench = Bench::new(&["a/a"]);
    bench.pass(600, &[Some(10)]);
    bench.pass(60, &[Some(300)]);
    bench.quality.forget_recent();
    assert_eq!(rises(&bench.ways()), [None]);
    let ways = bench.pass(5, &[Some(50)]);
    assert_eq!(rises(&ways), [Some(40)]);
}

#[test]
fn targets_that_are_gone_or_probed_in_another_way_are_forgotten() {
    let mut bench = Bench::new(&["a/a", "b/a"]);
    bench.pass(600, &[Some(10), Some(20)]);
    let stays = aim("a/a", Kind::Tcp);
    bench.quality.keep([&stays].into_iter());
    assert_eq!(rises(&bench.ways()), [Some(0), None]);
    bench.quality.note(&stays, &Note::Load { used: 0.4 }, bench.now);
    let loads = bench.quality.loads(bench.now + LOAD_AGE_MAX);
    assert_eq!(loads.iter().map(|load| load.used).collect::<Vec<_>>(), [0.4]);
    assert_eq!(bench.quality.loads(bench.now + LOAD_AGE_MAX + Duration::from_secs(1)), []);
    // Another kind of probe has another latency.
    let kind = Kind::Icmp(crate::health::check::Icmp { loss: None });
    bench.quality.keep([&aim("a/a", kind)].into_iter());
    assert_eq!(rises(&bench.ways()), [None, None]);
}

#[test]
fn a_restart_during_a_slow_spell_does_not_take_it_for_the_usual() {
    let mut bench = Bench::new(&["a/a", "b/a", "c/a"]);
    bench.pass(3600, &[Some(10), Some(20), Some(30)]);
    assert_eq!(rises(&bench.pass(20, &[Some(60), Some(20), Some(30)])), [Some(50), Some(0), Some(0)]);
    let kept = bench.quality.kept(bench.now);
    let later = |hours: u64| -> Vec<KeptUsual> {
        let aged =
            |old: &KeptUsual| KeptUsual { age: old.age + Duration::from_secs(3600 * hours), ..old.clone() };
        kept.iter().map(aged).collect()
    };
    let mut after = |kept: &[KeptUsual]| {
        bench.quality = Quality::new(bench.now);
        let mut aims = bench.aims.clone();
        // The last one is probed at another address now.
        let elsewhere = Aim { probe: "192.0.2.9:1".parse().unwrap(), ..(*aims[2]).clone() };
        aims[2] = Arc::new(elsewhere);
        bench.quality.restore(kept, aims.iter(), bench.now);
        bench.pass(20, &[Some(60), Some(20), Some(90)])
    };
    assert_eq!(rises(&after(&later(1))), [Some(50), Some(0), Some(0)]);
    assert_eq!(rises(&after(&later(23))), [Some(50), Some(0), Some(0)]);
    assert_eq!(rises(&after(&later(25))), [Some(0), Some(0), Some(0)], "too old to say what is usual");
}
