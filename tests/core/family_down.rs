//! One address family is down: when the fault may be this server's own, and what operators see. The answers
//! themselves are in `tests/scenarios/family_down.txt`.

use std::time::Duration;

use steerdns::dns::wire::name::Name;
use steerdns::health::target::ProbeTarget;
use steerdns::health::verdict::{FailureCause, ProbeResult};
use steerdns::insight::alert::condition::AlertKind;
use steerdns::insight::alert::evaluate::health_conditions;
use steerdns::insight::alert::summary::ProblemSummary;
use steerdns::insight::alert::viewer_impact::ViewerImpact;
use steerdns::insight::explain::{ExplainContext, explain_route};
use steerdns::places::cluster::IpFamily;

use crate::support::ask::Question;
use crate::support::scenario::answer;
use crate::support::signed::files;
use crate::support::world::World;

const PLAY: &str = "play.live.example.com.";
const IPV4_CANARY: &str = "[health]\ncanaries = [\"192.0.2.200:53\"]\n";
const BOTH_CANARIES: &str = "[health]\ncanaries = [\"192.0.2.200:53\", \"[2001:db8:f::1]:53\"]\n";

/// Two dual-stack clusters, whose IPv4 addresses and canaries are up.
fn world_with_ipv4(health: &str) -> World {
    let mut files = files("");
    files.append("steerdns.toml", health);
    let mut world = World::start(&files).unwrap();
    for target in nodes_and_canaries(&world, IpFamily::V4) {
        world.up(&target);
    }
    world
}

fn healthy_world(health: &str) -> World {
    let mut world = world_with_ipv4(health);
    for target in nodes_and_canaries(&world, IpFamily::V6) {
        world.up(&target);
    }
    world.after(Duration::from_secs(1));
    world
}

fn nodes(world: &World, family: IpFamily) -> Vec<ProbeTarget> {
    world.targets("all", None).into_iter().filter(|target| target.family() == family).collect()
}

fn nodes_and_canaries(world: &World, family: IpFamily) -> Vec<ProbeTarget> {
    let canaries = world.snapshot.plan.isolation.canary_targets().into_iter();
    canaries.filter(|canary| canary.family() == family).chain(nodes(world, family)).collect()
}

fn fail_with(world: &mut World, targets: &[ProbeTarget], what: &str) {
    for _ in 0..targets.iter().map(|target| target.spec.check.fall).max().unwrap() {
        world.observe_all(
            targets,
            &ProbeResult::Failed(FailureCause { layer: "connect", message: what.into() }),
        );
        world.after(Duration::from_secs(1));
    }
}

fn time_out(world: &mut World, targets: &[ProbeTarget]) {
    fail_with(world, targets, "no answer within 1000 ms");
}

/// Whether AAAA has addresses, and whether the server reports that its own network may be at fault.
fn aaaa_and_alert(world: &World) -> (bool, bool) {
    let lines = answer(world, &Question::new(PLAY, "AAAA"), 0);
    assert_eq!(lines[0], "NOERROR aa");
    let conditions = health_conditions(&world.snapshot, world.now, Duration::ZERO).unwrap();
    let has_alert = conditions.iter().any(|condition| condition.identity.kind == AlertKind::VantageInDoubt);
    (lines.iter().any(|line| line.contains(" AAAA ")), has_alert)
}

#[test]
fn ipv6_stays_in_dns_while_its_canaries_fail_too() {
    let mut world = healthy_world(BOTH_CANARIES);
    let all = nodes_and_canaries(&world, IpFamily::V6);
    time_out(&mut world, &all);
    assert_eq!(aaaa_and_alert(&world), (true, true));
}

#[test]
fn ipv6_stays_in_dns_if_the_server_starts_without_ipv6_connectivity() {
    for health in ["", IPV4_CANARY, BOTH_CANARIES] {
        let mut world = world_with_ipv4(health);
        let all = nodes_and_canaries(&world, IpFamily::V6);
        time_out(&mut world, &all);
        world.after(Duration::from_secs(60));
        assert_eq!(aaaa_and_alert(&world), (true, true), "{health}");
    }
}

#[test]
fn ipv6_stays_in_dns_if_all_clusters_go_silent_and_there_is_no_ipv6_canary() {
    for health in ["", IPV4_CANARY] {
        let mut world = healthy_world(health);
        let all = nodes(&world, IpFamily::V6);
        time_out(&mut world, &all);
        assert_eq!(aaaa_and_alert(&world), (true, true), "{health}");
        // A refused connection proves that the network works.
        fail_with(&mut world, &all[..1], "refused");
        assert_eq!(aaaa_and_alert(&world), (false, false), "{health}");
    }
}

#[test]
fn ipv6_leaves_dns_if_its_canary_answers() {
    let mut world = healthy_world(BOTH_CANARIES);
    let all = nodes(&world, IpFamily::V6);
    time_out(&mut world, &all);
    assert_eq!(aaaa_and_alert(&world), (false, false));
}

#[test]
fn ipv4_fails_open_while_the_health_of_ipv6_is_only_assumed() {
    let mut world = healthy_world(BOTH_CANARIES);
    let (ipv6, ipv4) = (nodes_and_canaries(&world, IpFamily::V6), nodes(&world, IpFamily::V4));
    time_out(&mut world, &ipv6);
    fail_with(&mut world, &ipv4, "refused");
    assert!(answer(&world, &Question::new(PLAY, "A"), 0)[1].contains(" A "));
}

#[test]
fn status_and_explain_say_that_only_one_family_works() {
    for (family, viewers) in [(IpFamily::V6, ViewerImpact::Ipv4Only), (IpFamily::V4, ViewerImpact::Ipv6Only)]
    {
        let mut world = healthy_world("");
        let all = nodes(&world, family);
        fail_with(&mut world, &all, "refused");
        let conditions = health_conditions(&world.snapshot, world.now, Duration::ZERO).unwrap();
        let account = ProblemSummary::new(&world.snapshot, &conditions, &Default::default());
        let first = &account.problems[0];
        assert_eq!((&*first.alert, first.viewers, account.are_viewers_served()), ("AllDown", viewers, false));
        let name = Name::parse(PLAY, None).unwrap();
        let route = world.snapshot.plan.find_route(&name, family).unwrap();
        let explained = explain_route(
            &world.snapshot,
            route,
            None,
            [192, 0, 2, 1].into(),
            world.now,
            &ExplainContext::default(),
        );
        assert_eq!((explained.cluster, explained.reason, explained.ttl_s), (None, "nodata", 5));
    }
}

#[test]
fn srv_answers_leave_out_the_addresses_of_a_family_that_is_down() {
    let mut world = healthy_world("");
    let types = |world: &World| {
        let lines = answer(
            world,
            &Question { edns: Some(1232), ..Question::new(&format!("_rtmp._tcp.{PLAY}"), "SRV") },
            0,
        );
        [" A ", " AAAA "].map(|rtype| lines.iter().any(|line| line.contains(rtype)))
    };
    assert_eq!(types(&world), [true, true]);
    let all = nodes(&world, IpFamily::V6);
    fail_with(&mut world, &all, "refused");
    assert_eq!(types(&world), [true, false]);
}
