use super::*;
use crate::health::check::{Check, Kind};
use crate::health::doubt::Share;
use crate::health::verdict::{Cause, Death};
use crate::places::cluster::IpFamily;

fn aim(node: &str, address: &str, kind: Kind, interval_s: u64) -> Arc<Aim> {
    let second = Duration::from_secs(1);
    let interval = second * u32::try_from(interval_s).unwrap();
    let check = Check { interval, timeout: second, fall: 2, rise: 2, ..Check::new("c", kind, 80) };
    let address = address.parse().unwrap();
    let key = TargetKey { cluster: "sin".into(), node: node.into(), address, check: "c".into() };
    Arc::new(Aim { key, probe: (address, 80).into(), check: Arc::new(check), by_name: None })
}

fn tcp(node: &str, address: &str) -> Arc<Aim> {
    aim(node, address, Kind::Tcp, 1)
}

fn list(aims: &[Arc<Aim>], now: Instant) -> List {
    let listed =
        |aim: &Arc<Aim>| Listed { aim: aim.clone(), known: TargetVerdict::unknown(now), withdrawn: false };
    List { targets: aims.iter().map(listed).collect(), distrust: Distrust::default() }
}

fn starts(actions: &[Action]) -> Vec<ProbeId> {
    let starts = actions.iter().filter_map(|action| match action {
        Action::Start { probe, .. } => Some(*probe),
        _ => None,
    });
    starts.collect()
}

/// Rounds that receive outcomes by the second, without probes.
struct Replay {
    rounds: Rounds,
    start: Instant,
}

impl Replay {
    fn new(aims: &[Arc<Aim>]) -> Replay {
        let start = Instant::now();
        let mut rounds = Rounds::new(start);
        rounds.load(&list(aims, start), start, &mut Vec::new());
        rounds.report(start);
        Replay { rounds, start }
    }

    fn at(&self, second: u64) -> Instant {
        self.start + Duration::from_secs(second)
    }

    fn sees(&mut self, aim: &Arc<Aim>, outcome: Outcome, second: u64) {
        let at = self.at(second);
        let started = at.checked_sub(Duration::from_millis(10)).unwrap();
        let seen = TimedOutcome { outcome, started, at, decided_by: at + Duration::from_secs(3) };
        self.rounds.observe(&TargetOutcome { aim: aim.clone(), seen }, &mut Vec::new());
    }

    fn counts(&self, aim: &Aim) -> Verdict {
        self.rounds.targets[&self.rounds.by_key[&aim.key]].counts()
    }
}

fn failed() -> Outcome {
    Outcome::Failed(Cause { layer: "connect", what: "refused".into() })
}

const SUCCEEDED: Outcome = Outcome::Succeeded(Duration::from_millis(10));

#[test]
fn a_reload_does_not_restart_the_probes_of_targets_that_stay() {
    let now = Instant::now();
    let (mut rounds, mut actions) = (Rounds::new(now), Vec::new());
    let (a, b, c) = (tcp("a", "192.0.2.1"), tcp("b", "192.0.2.2"), tcp("c", "192.0.2.3"));
    rounds.load(&list(&[a, b.clone(), c], now), now, &mut actions);
    let later = now + Duration::from_millis(300);
    rounds.tick(later, &mut actions);
    let out = starts(&actions);
    assert_eq!(out.len(), 3);

    actions.clear();
    // One is renamed, and one is probed for something else.
    let (renamed, other) = (tcp("edge-1", "192.0.2.1"), aim("c", "192.0.2.3", Kind::Stun, 1));
    rounds.load(&list(&[b, renamed.clone(), other], now), later, &mut actions);
    assert!(matches!(actions[..], [Action::Withdraw(_)]), "the one that is probed for something else");
    actions.clear();
    for probe in out {
        rounds.ended(probe, SUCCEEDED, later, &mut actions);
    }
    let reports: Vec<_> = actions.iter().filter(|action| matches!(action, Action::Report(_))).collect();
    assert_eq!(reports.len(), 2, "the outcome of a withdrawn probe is ignored");
    assert_eq!(rounds.tracker(&renamed).unwrap().verdict(), Verdict::Up);
}

#[test]
fn without_targets_there_is_nothing_to_wake_for() {
    let now = Instant::now();
    let (mut rounds, mut actions) = (Rounds::new(now), Vec::new());
    rounds.load(&list(&[tcp("a", "192.0.2.1")], now), now, &mut actions);
    assert!(rounds.wake().is_some());
    rounds.load(&List::default(), now, &mut actions);
    assert_eq!(rounds.wake(), None);
}

#[test]
fn a_target_begins_with_what_the_publisher_knows_of_it() {
    let now = Instant::now();
    let aim = tcp("a", "192.0.2.1");
    let known = TargetVerdict::of(Tracker::holding(Verdict::Down, now, None));
    let listed = Listed { aim: aim.clone(), known, withdrawn: false };
    let mut rounds = Rounds::new(now);
    rounds.load(&List { targets: vec![listed], ..List::default() }, now, &mut Vec::new());
    assert!(rounds.report(now).is_none(), "the publisher knows it already");
    assert_eq!(rounds.tracker(&aim).unwrap().verdict(), Verdict::Down);
}

#[test]
fn a_death_has_the_times_of_its_detection() {
    let aim = tcp("a", "192.0.2.1");
    let mut replay = Replay::new(std::slice::from_ref(&aim));
    replay.sees(&aim, SUCCEEDED, 0);
    replay.sees(&aim, Outcome::Late, 1);
    replay.sees(&aim, failed(), 2);
    replay.sees(&aim, failed(), 3);
    let report = replay.rounds.report(replay.at(3)).unwrap();
    let words: Vec<_> = report.turned.iter().map(|turned| turned.to.word()).collect();
    assert_eq!(words, ["up", "suspect", "down"]);
    let first_failure = replay.at(1) - Duration::from_millis(10);
    let death = Death { last_success: Some(replay.at(0)), first_failure, decided: replay.at(3) };
    assert_eq!(report.turned[2].death, Some(death));
    assert_eq!(report.known.len(), 1, "what is held now is replay once");
}

#[test]
fn a_target_that_was_never_up_does_not_die() {
    let aim = tcp("a", "192.0.2.1");
    let mut replay = Replay::new(std::slice::from_ref(&aim));
    replay.sees(&aim, failed(), 0);
    let report = replay.rounds.report(replay.at(0)).unwrap();
    assert_eq!((report.turned[0].to, report.turned[0].death), (Verdict::Down, None));
}

#[test]
fn a_target_that_fell_during_self_doubt_needs_no_slow_start_when_it_answers() {
    let aim = tcp("a", "192.0.2.1");
    let mut replay = Replay::new(std::slice::from_ref(&aim));
    replay.sees(&aim, SUCCEEDED, 0);
    for second in [1, 2] {
        replay.sees(&aim, failed(), second);
    }
    let now = replay.at(3);
    replay.rounds.freeze(IpFamily::V4, now);
    assert_eq!(replay.counts(&aim), Verdict::Up);
    let astray = |replay: &Replay| replay.rounds.astray(IpFamily::V4, replay.at(5));
    assert_eq!(astray(&replay), Share { some: 1, all: 1 });
    for second in [4, 5] {
        replay.sees(&aim, SUCCEEDED, second);
    }
    assert_eq!(astray(&replay), Share { some: 0, all: 1 });
    assert_eq!((replay.counts(&aim), replay.rounds.tracker(&aim).unwrap().returned()), (Verdict::Up, None));
}

#[test]
fn a_target_with_a_long_interval_gets_time_to_answer_once_the_canaries_do() {
    let aim = aim("a", "192.0.2.1", Kind::Tcp, 20);
    let mut replay = Replay::new(std::slice::from_ref(&aim));
    replay.sees(&aim, SUCCEEDED, 0);
    for second in [20, 40] {
        replay.sees(&aim, failed(), second);
    }
    let now = replay.at(70);
    assert_eq!(replay.rounds.fallen(IpFamily::V4, now), Share { some: 1, all: 1 });
    replay.rounds.freeze(IpFamily::V4, now);
    // Two successes take two intervals, and up to one more until the first begins.
    assert!(replay.rounds.thaw(IpFamily::V4, Duration::from_secs(60)));
    assert_eq!(replay.counts(&aim), Verdict::Up);
    assert!(!replay.rounds.thaw(IpFamily::V4, Duration::from_secs(61)));
    assert_eq!(replay.counts(&aim), Verdict::Down);
    assert_eq!(replay.rounds.report(now).unwrap().buried.len(), 1);
}

#[test]
fn verdicts_on_targets_that_cannot_be_probed_expire() {
    let (well, doubtful) = (tcp("a", "192.0.2.1"), tcp("b", "192.0.2.2"));
    let blind = tcp("c", "192.0.2.3");
    let mut replay = Replay::new(&[well.clone(), doubtful.clone()]);
    replay.sees(&well, SUCCEEDED, 0);
    replay.sees(&doubtful, SUCCEEDED, 0);
    replay.sees(&doubtful, failed(), 1);
    // An address that was probed in another way before has a likely verdict.
    let now = replay.at(1);
    let mut listed = list(&[well.clone(), doubtful.clone(), blind.clone()], now);
    listed.targets[2].known.counts = Verdict::Up;
    replay.rounds.load(&listed, now, &mut Vec::new());
    replay.rounds.report(now);
    let mut expired = |second| {
        let now = replay.at(second);
        let turned = replay.rounds.report(now).map_or(0, |report| report.turned.len());
        (turned, [&well, &doubtful, &blind].map(|aim| replay.counts(aim).word()))
    };
    // The doubt was due by the fourth second, and expires an interval and a timeout later.
    assert_eq!(expired(6), (0, ["up", "suspect", "up"]));
    assert_eq!(expired(7), (1, ["up", "up", "up"]));
    assert_eq!(expired(30), (0, ["up", "up", "up"]));
    assert_eq!(expired(31), (1, ["up", "up", "unknown"]));
    assert_eq!(expired(600), (0, ["up", "up", "unknown"]));
    assert_eq!(expired(601), (1, ["unknown", "up", "unknown"]));
    assert_eq!(expired(602), (1, ["unknown"; 3]));
}

#[test]
fn a_node_that_died_before_the_network_went_away_does_not_come_back() {
    let aims = [tcp("a", "192.0.2.1"), tcp("b", "192.0.2.2"), tcp("c", "192.0.2.3")];
    let mut replay = Replay::new(&aims);
    let unsent = || Outcome::Unsent("no route".into());
    aims.iter().for_each(|aim| replay.sees(aim, SUCCEEDED, 0));
    for second in [1, 2] {
        replay.sees(&aims[0], failed(), second);
    }
    replay.sees(&aims[1], SUCCEEDED, 2);
    // The last probe under way is lost with the network, and the next ones cannot be sent.
    for second in [3, 4] {
        replay.sees(&aims[2], failed(), second);
    }
    for second in [4, 5] {
        aims.iter().for_each(|aim| replay.sees(aim, unsent(), second));
    }
    let report = replay.rounds.report(replay.at(6)).unwrap();
    assert_eq!((report.doubting, &*report.no_way.unwrap().what), (Some(replay.at(6)), "no route"));
    let counts = |replay: &Replay| [0, 1, 2].map(|at| replay.counts(&aims[at]).word());
    assert_eq!(counts(&replay), ["down", "up", "up"]);
    // One answer, and it trusts itself again: whoever is dead by now leaves as fast as ever.
    replay.sees(&aims[1], SUCCEEDED, 60);
    let report = replay.rounds.report(replay.at(61)).unwrap();
    assert_eq!((report.doubting, report.no_way), (None, None));
    assert_eq!(counts(&replay), ["down", "up", "up"]);
    for second in [61, 62] {
        replay.sees(&aims[2], failed(), second);
    }
    assert_eq!(counts(&replay), ["down", "up", "down"]);
}

#[test]
fn a_machine_without_free_descriptors_is_blind_only_if_no_probe_gets_through() {
    let aims = [tcp("a", "192.0.2.1"), tcp("b", "192.0.2.2"), tcp("c", "192.0.2.3")];
    let mut replay = Replay::new(&aims);
    aims.iter().for_each(|aim| replay.sees(aim, SUCCEEDED, 0));
    let mut doubts = |blind: usize, second| {
        for aim in &aims[..blind] {
            replay.sees(aim, Outcome::Local("too many open files".into()), second);
        }
        replay.rounds.report(replay.at(second + 1)).and_then(|report| report.doubting).is_some()
    };
    assert_eq!([doubts(2, 1), doubts(3, 3)], [false, true]);
}
