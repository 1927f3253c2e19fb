use std::time::Duration;

use super::*;
use crate::health::check::Several;
use crate::health::verdict::Cause;

fn check(key: &str, kind: Kind) -> Arc<Check> {
    Arc::new(Check::new(key, kind, 80))
}

fn target(node: &str, address: &str, member: u8, check: &Arc<Check>) -> Target {
    let address: IpAddr = address.parse().unwrap();
    let key = TargetKey { cluster: "sin".into(), node: node.into(), address, check: check.key.clone() };
    let aim = Arc::new(Aim { key, probe: SocketAddr::new(address, 80), check: check.clone(), by_name: None });
    Target { cluster: ClusterId(0), node: 0, member, check: CheckId(0), aim }
}

fn board(now: Instant) -> Board {
    let check = check("edge", Kind::Tcp);
    let targets = (0..4).map(|n| target("sin-1", &format!("192.0.2.{n}"), n, &check));
    Board::default().carried(targets.collect(), now)
}

fn words(board: &Board) -> Vec<&'static str> {
    board.ids().map(|id| board.known(id).counts.word()).collect()
}

#[test]
fn a_pools_check_has_a_verdict_on_each_member() {
    let now = Instant::now();
    let mut board = board(now);
    board.presume(TargetId(0), Verdict::Up, now);
    board.presume(TargetId(2), Verdict::Down, now);
    let checks = [check("edge", Kind::Tcp)];
    let judged = board.judged(&checks, ClusterId(0), CheckId(0), IpFamily::V4);
    let words: Vec<_> = judged.iter().map(|judged| judged.verdict.word()).collect();
    assert_eq!(words, ["up", "unknown", "down", "unknown"]);
    assert_eq!(board.judged(&checks, ClusterId(0), CheckId(0), IpFamily::V6), []);
}

#[test]
fn a_combined_check_judges_by_the_verdicts_of_its_parts() {
    let now = Instant::now();
    let (ping, rtmp) = (check("ping", Kind::Tcp), check("rtmp", Kind::Stun));
    let target = |number, member, check: &Arc<Check>| {
        let own = target("sin-1", &format!("192.0.2.{member}"), member, check);
        Target { check: CheckId(number), ..own }
    };
    let of = |number, check| (0..3).map(move |member| target(number, member, check));
    let mut board = Board::default().carried(of(0, &ping).chain(of(1, &rtmp)).collect(), now);
    // The first member is up under both checks, the second only under `ping`. The third is up under `ping` and was never probed by `rtmp`.
    for (id, verdict) in
        [(0, Verdict::Up), (1, Verdict::Up), (2, Verdict::Up), (3, Verdict::Up), (4, Verdict::Down)]
    {
        board.presume(TargetId(id), verdict, now);
    }
    let words = |least| {
        let several = Kind::Several(Several { least, of: vec![CheckId(0), CheckId(1)] });
        let checks = [ping.clone(), rtmp.clone(), check("both", several)];
        let judged = board.judged(&checks, ClusterId(0), CheckId(2), IpFamily::V4);
        judged.iter().map(|judged| judged.verdict.word()).collect::<Vec<_>>()
    };
    assert_eq!(words(2), ["up", "down", "unknown"]);
    assert_eq!(words(1), ["up", "up", "up"]);
}

#[test]
fn what_is_known_goes_with_what_is_probed_and_not_with_its_names() {
    let now = Instant::now();
    let mut old = board(now);
    old.presume(TargetId(0), Verdict::Up, now);
    old.presume(TargetId(2), Verdict::Down, now);
    let renamed = check("front", Kind::Tcp);
    let targets =
        ["192.0.2.2", "192.0.2.0", "192.0.2.9"].map(|address| target("edge-1", address, 0, &renamed));
    let board = old.carried(targets.to_vec(), now);
    assert_eq!(words(&board), ["down", "up", "unknown"]);
    assert_eq!(board.find(&old.target(TargetId(0)).aim), None, "no target has this name any more");
}

#[test]
fn an_address_that_is_probed_otherwise_is_likely_what_it_was() {
    let now = Instant::now();
    let mut old = board(now);
    old.presume(TargetId(0), Verdict::Up, now);
    let stun = check("edge", Kind::Stun);
    let board = old.carried(vec![target("sin-1", "192.0.2.0", 0, &stun)], now);
    assert_eq!((board.dated(TargetId(0)).verdict, words(&board)), (Verdict::Unknown, vec!["up"]));
}

#[test]
fn only_a_changed_detail_is_an_event() {
    let now = Instant::now();
    let mut board = board(now);
    let aim = board.target(TargetId(1)).aim.clone();
    let mut news = |note: Note| board.note(&aim, &note, now);
    assert_eq!(news(Note::Load { used: 0.501 }), Some((TargetId(1), CertificateChange::Other)));
    assert_eq!(news(Note::Load { used: 0.499 }), None, "the same hundredth");
    assert_eq!(news(Note::Load { used: 0.52 }), Some((TargetId(1), CertificateChange::Other)));
    assert_eq!(news(Note::Drain(false)), None);
    assert_eq!(news(Note::Drain(true)), Some((TargetId(1), CertificateChange::Other)));
    assert_eq!(news(Note::Warning(None)), None);
    assert_eq!(news(Note::Warning(Some("disk".into()))), Some((TargetId(1), CertificateChange::Other)));
    let reported = SelfReport { load: Some(0.52), drain: true, warning: Some("disk".into()) };
    assert_eq!(board.reported(TargetId(1)), &reported);
    assert_eq!(board.reported(TargetId(0)), &SelfReport::default());
}

#[test]
fn a_new_cause_changes_displays_and_a_new_verdict_changes_answers() {
    let now = Instant::now();
    let mut board = board(now);
    let down = |what: &str| {
        let cause = Cause { layer: "connect", what: what.into() };
        TargetVerdict::of(Tracker::holding(Verdict::Down, now, Some(cause)))
    };
    let mut update = |known: TargetVerdict| board.update(TargetId(0), &known);
    assert_eq!(update(down("refused")), Some(Affects::Answers));
    assert_eq!(update(down("reset")), Some(Affects::Display));
    assert_eq!(update(down("reset")), None);
}

#[test]
fn verdicts_survive_with_their_age_and_cause_and_under_another_name() {
    let start = Instant::now();
    let at = |second| start + Duration::from_secs(second);
    let mut old = board(start);
    let cause = Cause { layer: "connect", what: "refused".into() };
    let seen = |verdict, since, cause, observed| {
        TargetVerdict::of(Tracker::holding(verdict, at(since), cause).as_remembered(at(observed), None))
    };
    old.update(TargetId(0), &seen(Verdict::Up, 0, None, 90));
    old.update(TargetId(1), &seen(Verdict::Down, 95, Some(cause), 95));
    let kept = old.kept(at(100));

    let again = at(5000);
    let edge = check("front", Kind::Tcp);
    let targets = (0..4).map(|n| target("fra-1", &format!("192.0.2.{n}"), n, &edge));
    for mut new in [board(again), Board::default().carried(targets.collect(), again)] {
        new.restore(&kept, again);
        let up = DatedVerdict { verdict: Verdict::Up, since: again - Duration::from_secs(100), cause: None };
        assert_eq!(new.dated(TargetId(0)), up);
        assert_eq!(new.dated(TargetId(1)).cause.as_ref().unwrap().to_string(), "connect: refused");
        assert_eq!(words(&new), ["up", "down", "unknown", "unknown"]);
    }
    for (age, word) in [(690, "up"), (691, "unknown")] {
        let mut new = board(start);
        new.restore(&old.kept(at(age)), start);
        assert_eq!(words(&new)[0], word, "observed over ten minutes ago");
    }
}

#[test]
fn a_combined_check_came_back_when_enough_layers_had() {
    let start = Instant::now();
    let judged = |verdict, returned: Option<u64>| MemberVerdict {
        verdict,
        unheld: verdict,
        returned: returned.map(|second| start + Duration::from_secs(second)),
        drains: false,
        mostly_fails: false,
        is_drilled: false,
        apart: 0,
    };
    let (up, down) = (Verdict::Up, Verdict::Down);
    let of = |least, layers: [MemberVerdict; 3]| {
        returned(least, layers.into_iter()).map(|at| at.saturating_duration_since(start).as_secs())
    };
    let layers = [judged(up, Some(7)), judged(up, None), judged(up, Some(3))];
    assert_eq!([1, 2, 3].map(|least| of(least, layers)), [None, Some(3), Some(7)]);
    assert_eq!(of(1, [judged(up, Some(7)), judged(down, None), judged(down, None)]), Some(7));
}
