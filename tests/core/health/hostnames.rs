//! Tests the health of a target that has a hostname with several addresses, in virtual time.

use std::time::{Duration, Instant};

use steerdns_core::health::lookup_failure::LookupError;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::scheduler::{ProbeScheduler, SchedulerAction};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, RESOLVE_LAYER, Verdict};
use steerdns_core::observability::alert::condition::AlertKind;

use crate::alerts::alert_conditions::{active_conditions, config_files};
use crate::support::sim_fleet::exchange_votes;
use crate::support::sim_server::SimServer;

const CLUSTERS: &str = r#"
check.edge = { kind = "tcp", port = 80, interval = "500ms", timeout = "2s", rise = 10 }
policy.everywhere.clusters = ["sin", "cdn"]
cluster.sin = { place = [1.35, 103.82], check = "edge", node.sin-1 = ["192.0.2.11"] }
cluster.cdn = { target = "play.cdn.example.net", check = "edge" }
"#;

fn start_server() -> SimServer {
    SimServer::start(&config_files(CLUSTERS)).unwrap()
}

fn find_down_seconds(address_count: usize, is_silent: impl Fn(u64, usize) -> bool) -> Vec<u64> {
    find_down_seconds_with(&FailureCause::new("connect", "timed out"), address_count, is_silent)
}

/// Probes the CDN for a minute, and returns the seconds in which it was down. `is_dead` gets the second and the index
/// of the address.
fn find_down_seconds_with(
    cause: &FailureCause,
    address_count: usize,
    is_dead: impl Fn(u64, usize) -> bool,
) -> Vec<u64> {
    let mut list = start_server().publisher().build_probe_list();
    list.targets.retain(|entry| entry.spec.named_host.is_some());
    let start = Instant::now();
    let mut scheduler = ProbeScheduler::new(start);
    scheduler.set_targets(&list, start, &mut Vec::new());

    let mut running: Vec<(Instant, _, _)> = Vec::new();
    let mut down = Vec::new();
    for now in (0..6000).map(|step| start + step * Duration::from_millis(10)) {
        let second = (now - start).as_secs();
        let mut actions = Vec::new();
        for (_, probe, result) in running.extract_if(.., |(ends_at, ..)| *ends_at <= now) {
            scheduler.set_address_count(probe, address_count);
            scheduler.complete_probe(probe, result, now, &mut actions);
        }
        scheduler.tick(now, &mut actions);

        for action in actions {
            let SchedulerAction::Start { probe, timeout, turn, .. } = action else { continue };
            let latency = Duration::from_millis(20);
            let failure_time = if cause.is_refused { latency } else { timeout };
            running.push(match is_dead(second, turn % address_count) {
                true => (now + failure_time, probe, ProbeResult::Failed(cause.clone())),
                false => (now + latency, probe, ProbeResult::Succeeded(latency)),
            });
        }
        if scheduler.tracker(&list.targets[0].spec).unwrap().verdict() == Verdict::Down {
            down.push(second);
        }
    }
    down.dedup();
    down
}

#[test]
fn one_silent_address_does_not_remove_a_cdn() {
    for count in 2..=4 {
        for silent in 0..count {
            let down = find_down_seconds(count, |second, address| second >= 10 && address == silent);
            assert_eq!(down, [0_u64; 0], "address {silent} of {count}");
        }
    }
}

#[test]
fn cdn_fails_with_all_of_its_addresses_and_returns_without_one() {
    for count in 2..=4 {
        let down = find_down_seconds(count, |second, address| {
            (10..20).contains(&second) || second >= 20 && address == 0
        });
        assert!(down[0] <= 13 && down[down.len() - 1] <= 31, "{count} addresses: {down:?}");
    }
}

#[test]
fn cdn_returns_for_good_with_half_of_its_addresses_unless_the_rest_can_remove_it() {
    const FALL: usize = 5;
    for (count, silent) in
        [(4, 2), (5, 2), (5, 3), (6, 2), (6, 3), (6, 4), (8, 2), (8, 4), (8, 5), (12, FALL)]
    {
        let down = find_down_seconds(count, |second, address| {
            (10..20).contains(&second) || second >= 20 && address < silent
        });
        let last = down[down.len() - 1];
        assert_eq!(down, Vec::from_iter(down[0]..=last), "{silent} of {count}");
        assert_eq!(last < 59, silent <= count / 2 && silent < FALL, "{silent} of {count}: {last}");
    }
}

#[test]
fn cdn_with_scattered_working_addresses_returns_for_good_or_not_at_all() {
    for (working, returns) in [
        ("110010000000", false),
        ("1100100000", false),
        ("101000000000", false),
        ("111000100000", false),
        ("111100001000", false),
        ("111011100000", false),
        ("10101010", true),
        ("11001100", true),
        ("11011010", true),
    ] {
        let down = find_down_seconds(working.len(), |second, address| {
            (10..20).contains(&second) || second >= 20 && working.as_bytes()[address] == b'0'
        });
        let last = down[down.len() - 1];
        assert_eq!(down, Vec::from_iter(down[0]..=last), "{working}");
        assert_eq!(last < 59, returns, "{working}: {last}");
    }
}

#[test]
fn cdn_with_refusing_addresses_returns_only_if_they_are_few() {
    for (working, returns) in [
        ("10", false),
        ("1100", false),
        ("11001100", false),
        ("11110000", false),
        ("110000111", false),
        ("11110", true),
        ("11111111111111110000", true),
        ("1111111100", true),
    ] {
        let down =
            find_down_seconds_with(&FailureCause::refused("connect"), working.len(), |second, address| {
                (10..20).contains(&second) || second >= 20 && working.as_bytes()[address] == b'0'
            });
        let last = down[down.len() - 1];
        assert_eq!(down, Vec::from_iter(down[0]..=last), "{working}");
        assert_eq!(last < 59, returns, "{working}: {last}");
    }
}

#[test]
fn cdn_stays_down_while_only_one_of_many_addresses_is_back() {
    for count in 3..=6 {
        let down = find_down_seconds(count, |second, address| {
            (10..20).contains(&second) || second >= 20 && address != 0
        });
        assert_eq!(down, Vec::from_iter(down[0]..60), "{count} addresses");
    }
}

#[test]
fn failed_resolver_is_reported_after_15_seconds() {
    let mut sim = start_server();
    sim.bring_all_up();
    let cdn = sim.select_targets("cdn", None).remove(0);
    let error = LookupError { since: sim.now, message: "cannot resolve `play.cdn.example.net.`".into() };
    sim.record_detail(&cdn, ProbeDetail::StaleLookup(Some(error)));
    sim.advance(Duration::from_secs(14));
    assert!(active_conditions(&sim).is_empty());

    sim.advance(Duration::from_secs(1));
    let [alert] = &active_conditions(&sim)[..] else { panic!("expected one alert") };
    assert!(alert.identity.kind == AlertKind::CheckBlind && alert.summary.contains("cannot resolve"));

    sim.record_detail(&cdn, ProbeDetail::StaleLookup(None));
    sim.advance(Duration::from_secs(1));
    assert!(active_conditions(&sim).is_empty());
}

/// What a fleet member finds when it probes the CDN.
#[derive(Clone, Copy, Debug)]
enum CdnView {
    Healthy,
    /// The member's resolver has failed, and the last known addresses respond.
    StalePass,
    /// The member's resolver has failed, and the last known addresses do not respond.
    StaleFailure,
    /// The member's resolver works, but the CDN's nameservers do not.
    LookupFails,
    Unreachable,
    /// The member has just started, or its resolver has failed since the last failed lookup.
    NoResult,
}

fn start_fleet(size: usize) -> Vec<SimServer> {
    let mut members: Vec<SimServer> = (0..size).map(|_| start_server()).collect();
    members.iter_mut().for_each(SimServer::bring_all_up);
    members
}

/// Returns for each second whether each member has the CDN in rotation.
fn run_fleet(members: &mut [SimServer], views: &[CdnView], seconds: u64) -> Vec<Vec<bool>> {
    let mut history = Vec::new();
    for _ in 0..seconds {
        for (member, view) in members.iter_mut().zip(views) {
            member.advance(Duration::from_secs(1));
            member.record_success(&member.select_targets("sin", None)[0]);
            probe_cdn(member, *view);
        }
        exchange_votes(members);
        history.push(members.iter().map(has_cdn_in_rotation).collect());
    }
    history
}

#[track_caller]
fn assert_always(history: &[Vec<bool>], is_in_rotation: bool, context: &str) {
    for (second, members) in history.iter().enumerate() {
        assert!(!members.contains(&!is_in_rotation), "{context}, second {second}: {members:?}");
    }
}

fn probe_cdn(member: &mut SimServer, view: CdnView) {
    let result = match view {
        CdnView::Healthy | CdnView::StalePass => ProbeResult::Succeeded(Duration::from_millis(10)),
        CdnView::LookupFails => ProbeResult::Failed(FailureCause::new(RESOLVE_LAYER, "SERVFAIL")),
        CdnView::NoResult => ProbeResult::Local("cannot resolve".into()),
        CdnView::StaleFailure | CdnView::Unreachable => ProbeResult::Failed(FailureCause::refused("connect")),
    };
    let is_stale = matches!(view, CdnView::StalePass | CdnView::StaleFailure);
    let error = is_stale.then(|| LookupError { since: member.now, message: "timed out".into() });

    let cdn = member.select_targets("cdn", None).remove(0);
    member.record_detail(&cdn, ProbeDetail::StaleLookup(error));
    member.record_result(&cdn, result, member.now + Duration::from_secs(3));
}

fn has_cdn_in_rotation(member: &SimServer) -> bool {
    let mut states = member.snapshot.pools.iter().flat_map(|pools| &pools.targets);
    states.any(|state| state.target.spec.named_host.is_some() && state.effective_verdict != Verdict::Down)
}

#[test]
fn member_with_a_failed_resolver_yields_only_to_a_failed_lookup() {
    use CdnView::{Healthy, LookupFails, StaleFailure, StalePass, Unreachable};
    let cases: [(&[CdnView], bool); 8] = [
        (&[StalePass, LookupFails], false),
        (&[StalePass, StalePass, LookupFails], false),
        (&[StaleFailure, StaleFailure], false),
        (&[StalePass, StalePass], true),
        (&[StalePass, Healthy], true),
        (&[StalePass, Unreachable], true),
        (&[Healthy, LookupFails], true),
        (&[StalePass, Healthy, LookupFails], true),
    ];

    for (views, is_in_rotation) in cases {
        let mut members = start_fleet(views.len());
        assert_always(&run_fleet(&mut members, views, 30)[15..], is_in_rotation, &format!("{views:?}"));

        // The CDN recovers while the resolvers stay broken.
        let recovered = views.iter().map(|view| match view {
            StalePass | StaleFailure => StalePass,
            _ => Healthy,
        });
        let recovered: Vec<CdnView> = recovered.collect();
        assert_always(&run_fleet(&mut members, &recovered, 30)[15..], true, &format!("after {views:?}"));
    }
}

fn start_fleet_with_unresolvable_cdn() -> Vec<SimServer> {
    let mut members = start_fleet(2);
    run_fleet(&mut members, &[CdnView::StalePass, CdnView::LookupFails], 30);
    members
}

#[test]
fn unresolvable_cdn_stays_out_for_ten_minutes_without_the_member_that_found_it() {
    for views in [&[CdnView::StalePass, CdnView::NoResult][..], &[CdnView::StalePass]] {
        let mut members = start_fleet_with_unresolvable_cdn();
        members.truncate(views.len());

        let history = run_fleet(&mut members, views, 640);
        assert_always(&history[..590], false, &format!("{views:?}"));
        assert_always(&history[620..], true, &format!("{views:?}"));
    }
}

#[test]
fn unresolvable_cdn_stays_out_while_its_check_is_edited() {
    let views = [CdnView::StalePass, CdnView::LookupFails];
    let edited = config_files(&CLUSTERS.replace("port = 80", "port = 81"));
    let mut members = start_fleet_with_unresolvable_cdn();

    for index in 0..members.len() {
        members[index].reload(&edited).unwrap();
        assert_always(&run_fleet(&mut members, &views, 15), false, &format!("member {index}"));
    }
}

#[test]
fn outvoted_lookup_failure_does_not_decide_once_all_resolvers_fail() {
    use CdnView::{Healthy, LookupFails, NoResult, StalePass};
    let mut members = start_fleet(3);

    // A resolver's failure is confirmed after 10 seconds.
    for (views, seconds) in [
        ([Healthy, LookupFails, Healthy], 20),
        ([Healthy, NoResult, Healthy], 10),
        ([StalePass, NoResult, StalePass], 30),
    ] {
        assert_always(&run_fleet(&mut members, &views, seconds), true, &format!("{views:?}"));
    }
}
