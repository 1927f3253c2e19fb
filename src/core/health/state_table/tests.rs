use std::net::IpAddr;

use std::time::Duration;

use super::*;
use crate::health::check::CompositeCheck;
use crate::health::verdict::FailureCause;

fn make_check(key: &str, kind: CheckKind) -> Arc<HealthCheck> {
    Arc::new(HealthCheck::new(key, kind, 80))
}

fn make_target(node: &str, address: &str, member: u8, check: &Arc<HealthCheck>) -> ProbeTarget {
    let address: IpAddr = address.parse().unwrap();
    let key = TargetKey { cluster: "sin".into(), node: node.into(), address, check: check.key.clone() };
    let spec = Arc::new(ProbeSpec {
        key,
        probe_addr: SocketAddr::new(address, 80),
        check: check.clone(),
        named_host: None,
        site: None,
        full_load: None,
    });
    ProbeTarget { cluster: ClusterId(0), node: 0, member, check: CheckId(0), is_discovered: false, spec }
}

fn make_table(now: Instant) -> HealthTable {
    let check = make_check("edge", CheckKind::Tcp);
    let targets = (0..4).map(|n| make_target("sin-1", &format!("192.0.2.{n}"), n, &check));
    HealthTable::default().rebuild_for_targets(targets.collect(), now)
}

fn verdict_names(table: &HealthTable) -> Vec<&'static str> {
    table.target_ids().map(|id| table.entry(id).status.effective.as_str()).collect()
}

#[test]
fn pool_has_a_verdict_for_each_member() {
    let now = Instant::now();
    let mut table = make_table(now);
    table.simulate_verdict(TargetId(0), Verdict::Up, now);
    table.simulate_verdict(TargetId(2), Verdict::Down, now);
    let checks = [make_check("edge", CheckKind::Tcp)];
    let verdicts = table.pool_verdicts(&checks, ClusterId(0), CheckId(0), IpFamily::V4);
    let names: Vec<_> = verdicts.iter().map(|verdicts| verdicts.verdict.as_str()).collect();
    assert_eq!(names, ["up", "unknown", "down", "unknown"]);
    assert_eq!(table.pool_verdicts(&checks, ClusterId(0), CheckId(0), IpFamily::V6), []);
}

#[test]
fn composite_check_combines_the_verdicts_of_its_components() {
    let now = Instant::now();
    let ping = make_check("ping", CheckKind::Tcp);
    let rtmp = make_check("rtmp", CheckKind::Stun);
    let check_target = |check_id, member, check: &Arc<HealthCheck>| {
        let base = make_target("sin-1", &format!("192.0.2.{member}"), member, check);
        ProbeTarget { check: CheckId(check_id), ..base }
    };
    let targets_for = |check_id, check| (0..3).map(move |member| check_target(check_id, member, check));
    let mut table = HealthTable::default()
        .rebuild_for_targets(targets_for(0, &ping).chain(targets_for(1, &rtmp)).collect(), now);
    // The first member is up under both checks, the second only under `ping`. The third is up under `ping`
    // and was never probed by `rtmp`.
    for (id, verdict) in
        [(0, Verdict::Up), (1, Verdict::Up), (2, Verdict::Up), (3, Verdict::Up), (4, Verdict::Down)]
    {
        table.simulate_verdict(TargetId(id), verdict, now);
    }
    let names = |min_up| {
        let composite = CheckKind::Composite(CompositeCheck {
            is_for_hostname: false,
            min_up,
            components: vec![CheckId(0), CheckId(1)],
        });
        let checks = [ping.clone(), rtmp.clone(), make_check("both", composite)];
        let verdicts = table.pool_verdicts(&checks, ClusterId(0), CheckId(2), IpFamily::V4);
        verdicts.iter().map(|verdicts| verdicts.verdict.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(names(2), ["up", "down", "unknown"]);
    assert_eq!(names(1), ["up", "up", "up"]);
}

#[test]
fn status_survives_renaming_a_target() {
    let now = Instant::now();
    let mut old = make_table(now);
    old.simulate_verdict(TargetId(0), Verdict::Up, now);
    old.simulate_verdict(TargetId(2), Verdict::Down, now);
    let renamed = make_check("front", CheckKind::Tcp);
    let targets =
        ["192.0.2.2", "192.0.2.0", "192.0.2.9"].map(|address| make_target("edge-1", address, 0, &renamed));
    let table = old.rebuild_for_targets(targets.to_vec(), now);
    assert_eq!(verdict_names(&table), ["down", "up", "unknown"]);
    assert_eq!(table.find_target(&old.target(TargetId(0)).spec), None, "the old key no longer exists");
}

#[test]
fn address_keeps_its_effective_verdict_when_its_check_changes() {
    let now = Instant::now();
    let mut old = make_table(now);
    old.simulate_verdict(TargetId(0), Verdict::Up, now);
    let stun = make_check("edge", CheckKind::Stun);
    let table = old.rebuild_for_targets(vec![make_target("sin-1", "192.0.2.0", 0, &stun)], now);
    assert_eq!(
        (table.record(TargetId(0)).status.verdict, verdict_names(&table)),
        (Verdict::Unknown, vec!["up"])
    );
}

#[test]
fn only_changed_details_are_reported() {
    let now = Instant::now();
    let mut table = make_table(now);
    let spec = table.target(TargetId(1)).spec.clone();
    let mut record = |detail: ProbeDetail| table.record_detail(&spec, &detail, now);
    assert_eq!(record(ProbeDetail::Load { used: 0.5 }), None);
    assert_eq!(record(ProbeDetail::Drain(false)), None);
    assert_eq!(record(ProbeDetail::Drain(true)), Some(TargetId(1)));
    assert_eq!(record(ProbeDetail::Warning(None)), None);
    assert_eq!(record(ProbeDetail::Warning(Some("disk".into()))), Some(TargetId(1)));
    let self_report = SelfReport { drain: true, warning: Some("disk".into()), ..SelfReport::default() };
    assert_eq!(&table.entry(TargetId(1)).self_report, &self_report);
    assert_eq!(&table.entry(TargetId(0)).self_report, &SelfReport::default());
}

#[test]
fn a_new_cause_changes_displays_and_a_new_verdict_changes_answers() {
    let now = Instant::now();
    let mut table = make_table(now);
    let down = |message: &str| {
        let cause = FailureCause::new("connect", message);
        TargetVerdict::from_tracker(VerdictTracker::from_verdict(Verdict::Down, now, Some(cause)))
    };
    let mut update = |status: TargetVerdict| table.update_status(TargetId(0), &status);
    assert_eq!(update(down("refused")), Some(ChangeEffect::Answers));
    assert_eq!(update(down("reset")), Some(ChangeEffect::Display));
    assert_eq!(update(down("reset")), None);
}

#[test]
fn verdicts_are_restored_with_age_and_cause_even_after_renaming() {
    let start = Instant::now();
    let at = |second| start + Duration::from_secs(second);
    let mut old = make_table(start);
    let cause = FailureCause::refused("connect");
    let restored_status = |verdict, since, cause, observed| {
        TargetVerdict::from_tracker(
            VerdictTracker::from_verdict(verdict, at(since), cause).into_unconfirmed(at(observed), None),
        )
    };
    old.update_status(TargetId(0), &restored_status(Verdict::Up, 0, None, 90));
    old.update_status(TargetId(1), &restored_status(Verdict::Down, 95, Some(cause), 95));
    let stored = old.to_stored(at(100));

    let restart = at(5000);
    let edge = make_check("front", CheckKind::Tcp);
    let targets = (0..4).map(|n| make_target("fra-1", &format!("192.0.2.{n}"), n, &edge));
    for mut new in
        [make_table(restart), HealthTable::default().rebuild_for_targets(targets.collect(), restart)]
    {
        new.restore_verdicts(&stored, restart);
        let up =
            DatedVerdict { verdict: Verdict::Up, since: restart - Duration::from_secs(100), cause: None };
        assert_eq!(new.record(TargetId(0)).status, up);
        assert_eq!(new.record(TargetId(1)).status.cause.as_ref().unwrap().to_string(), "connect: refused");
        assert_eq!(verdict_names(&new), ["up", "down", "unknown", "unknown"]);
    }
    for (age, expected) in [(690, "up"), (691, "unknown")] {
        let mut new = make_table(start);
        new.restore_verdicts(&old.to_stored(at(age)), start);
        assert_eq!(verdict_names(&new)[0], expected, "a stored verdict expires after ten minutes");
    }
}

#[test]
fn composite_check_recovers_when_enough_components_have() {
    let start = Instant::now();
    let member = |verdict, recovered_secs: Option<u64>| MemberVerdict {
        verdict,
        without_hold_down: verdict,
        recovered_at: recovered_secs.map(|second| start + Duration::from_secs(second)),
        is_draining: false,
        is_mostly_failing: false,
        is_slow: false,
        is_responding: false,
        is_released: false,
        is_drilled: false,
        dissenting_regions: 0,
    };
    let up = Verdict::Up;
    let down = Verdict::Down;
    let recovery_secs = |min_up, layers: [MemberVerdict; 3]| {
        composite_recovery_time(min_up, layers.into_iter())
            .map(|time| time.saturating_duration_since(start).as_secs())
    };
    let layers = [member(up, Some(7)), member(up, None), member(up, Some(3))];
    assert_eq!([1, 2, 3].map(|min_up| recovery_secs(min_up, layers)), [None, Some(3), Some(7)]);
    assert_eq!(recovery_secs(1, [member(up, Some(7)), member(down, None), member(down, None)]), Some(7));
}
