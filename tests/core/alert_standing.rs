//! The conditions that alerts find in a Snapshot, from its state alone.

use std::sync::Arc;
use std::time::Duration;

use crate::support::world::{Files, World};
use steerdns::health::probe_details::ProbeDetail;
use steerdns::insight::alert::condition::{AlertCondition, AlertKind, AlertLabel};
use steerdns::insight::alert::evaluate::{DatabaseBuildDate, health_conditions, stale_database_conditions};
use steerdns::insight::alert::expiry::expiry_conditions;
use steerdns::serving::publisher::PublisherEvent;
use steerdns::steering::balance::output::{BalanceRole, ClusterBalance};
use steerdns::steering::rerank::RankAdjustments;

pub(crate) const NOW: Duration = Duration::from_secs(1_800_000_000);

pub(crate) const CLUSTERS: &str = "\
[check.edge]
kind = \"tcp\"
port = 80
interval = \"100ms\"
timeout = \"1s\"
fall = 3
rise = 3
[policy.everywhere]
[cluster.sin]
place = [1.35, 103.82]
region = \"asia\"
check = \"edge\"
[cluster.sin.node]
sin-1 = [\"192.0.2.11\", \"2001:db8:1::11\"]
sin-2 = { addresses = [\"192.0.2.12\", \"2001:db8:1::12\"] }
[cluster.fra]
place = [50.11, 8.68]
check = \"edge\"
[cluster.fra.node]
fra-1 = [\"192.0.2.21\", \"2001:db8:2::21\"]
";

pub(crate) fn files(clusters: &str) -> Files {
    let mut files = Files::default();
    files.put("steerdns.toml", "listen = [\"127.0.0.1:0\"]\n[geoip]\ndatabases = [\"countries.mmdb\"]\n");
    files.put("zones/clusters.toml", clusters);
    files.put("zones/live.example.com.toml", "[service.play]\npolicy = \"everywhere\"\nttl = \"5s\"\n");
    let zone = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    files.put("zones/live.example.com.zone", zone);
    files
}

/// A world with all targets up except these, some time later.
fn world(clusters: &str, down: &[&str]) -> World {
    let mut world = World::start(&files(clusters)).unwrap();
    world.all_up();
    for whose in down {
        for target in world.targets(whose, None) {
            world.down(&target);
        }
    }
    world.after(Duration::from_secs(100));
    world
}

pub(crate) fn standing(world: &World) -> Vec<AlertCondition> {
    health_conditions(&world.snapshot, world.now, NOW).expect("all was observed")
}

/// The kind, the most specific label, and whether a graver condition covers it.
fn told(conditions: &[AlertCondition]) -> Vec<(AlertKind, &str, bool)> {
    let label =
        |condition: &AlertCondition, label| condition.identity.label(label).map(|value| value.to_string());
    let telling = |condition: &AlertCondition| {
        let found = [AlertLabel::Address, AlertLabel::Family].into_iter().find_map(|of| label(condition, of));
        found.unwrap_or_default()
    };
    let all =
        conditions.iter().map(|own| (own.identity.kind, &*String::leak(telling(own)), own.is_inhibited));
    all.collect()
}

#[test]
fn nothing_stands_while_nothing_is_known_or_all_is_up() {
    let fresh = World::start(&files(CLUSTERS)).unwrap();
    assert_eq!(health_conditions(&fresh.snapshot, fresh.now, NOW), None);
    assert_eq!(standing(&world(CLUSTERS, &[])), []);
}

#[test]
fn an_address_that_is_down_stands_since_its_verdict() {
    let conditions = standing(&world(CLUSTERS, &["sin/sin-1/192.0.2.11"]));
    assert_eq!(told(&conditions), [(AlertKind::NodeDown, "192.0.2.11", false)]);
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(100));
    assert_eq!(
        conditions[0].summary,
        "sin-1 (192.0.2.11) in sin is down (check edge, tcp port 80): connect: refused"
    );
    let place = conditions[0].place.as_ref().unwrap();
    let region = place.region.as_ref().unwrap();
    assert_eq!((&*place.cluster, place.nodes), ("sin", 2));
    assert_eq!((&*region.key, region.clusters, region.nodes), ("asia", 1, 2));
}

#[test]
fn a_family_without_an_address_says_what_its_addresses_say() {
    let conditions = standing(&world(CLUSTERS, &["sin/sin-1/192.0.2.11", "sin/sin-2"]));
    let expected = [
        (AlertKind::ClusterDown, "ipv4", false),
        (AlertKind::NodeDown, "192.0.2.11", true),
        (AlertKind::NodeDown, "192.0.2.12", true),
        (AlertKind::NodeDown, "2001:db8:1::12", false),
    ];
    assert_eq!(told(&conditions), expected);
}

#[test]
fn where_all_is_down_the_clusters_of_that_family_are_said() {
    let conditions = standing(&world(CLUSTERS, &["fra", "sin/sin-1/192.0.2.11", "sin/sin-2/192.0.2.12"]));
    let graver = &told(&conditions)[..4];
    let expected = [
        (AlertKind::AllDown, "ipv4", false),
        (AlertKind::ClusterDown, "ipv4", true),
        (AlertKind::ClusterDown, "ipv4", true),
        (AlertKind::ClusterDown, "ipv6", false),
    ];
    assert_eq!(graver, expected);
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(100));
}

#[test]
fn who_is_taken_out_is_expected_to_be_down_and_who_is_held_up_is_not() {
    let with = |verdict: &str| {
        let drained = format!(", override = {{ verdict = \"{verdict}\", why = \"a test\" }} }}");
        CLUSTERS.replace("::12\"] }", &format!("::12\"]{drained}"))
    };
    for out in ["drain", "down"] {
        assert_eq!(told(&standing(&world(&with(out), &["sin/sin-2"]))), [], "{out}");
        // The remaining node is the whole cluster.
        let conditions = standing(&world(&with(out), &["sin/sin-1/192.0.2.11"]));
        assert_eq!(
            told(&conditions),
            [(AlertKind::ClusterDown, "ipv4", false), (AlertKind::NodeDown, "192.0.2.11", true)]
        );
    }
    let conditions = standing(&world(&with("up"), &["sin/sin-2/192.0.2.12"]));
    assert!(conditions[0].summary.contains("but still answered (override up)"), "{conditions:?}");
}

#[test]
fn a_reload_leaves_what_stands() {
    let mut world = world(CLUSTERS, &["sin/sin-1/192.0.2.11"]);
    let before = standing(&world);
    world.reload(&files(&CLUSTERS.replace("region = \"asia\"\n", ""))).unwrap();
    let after = standing(&world);
    assert_eq!(before[0].identity, after[0].identity);
    assert_eq!(before[0].since, after[0].since);
}

#[test]
fn a_database_is_too_old_from_the_day_on_that_it_is() {
    let day = Duration::from_secs(86_400);
    let databases = [100, 181]
        .map(|days| DatabaseBuildDate { name: format!("{days}.mmdb").into(), built_at: NOW - day * days });
    let old = stale_database_conditions(&databases, day * 180, NOW);
    assert_eq!(old.len(), 1);
    assert_eq!(
        (&*old[0].summary, old[0].since),
        ("181.mmdb was built on 2026-07-18, more than 180 days ago", NOW - day)
    );
    assert_eq!(stale_database_conditions(&databases, day * 181, NOW), []);
}

/// The usual world under a check that combines others.
fn layered(kind: &str) -> String {
    let layers = "[check.port]\nkind = \"tcp\"\nport = 80\ninterval = \"100ms\"\ntimeout = \"1s\"\nfall = 3\n[check.media]\nkind = \"rtmp\"\ninterval = \"100ms\"\ntimeout = \"1s\"\nfall = 3\n";
    let whole = format!("[check.works]\n{kind}\nof = [\"port\", \"media\"]\n");
    let tail = &CLUSTERS[CLUSTERS.find("[policy").unwrap()..];
    layers.to_owned() + &whole + &tail.replace("\"edge\"", "\"works\"")
}

/// The conditions after these layers of sin-1's first address went down, ten seconds apart.
fn without(kind: &str, layers: &[&str]) -> Vec<AlertCondition> {
    let mut world = world(&layered(kind), &[]);
    for layer in layers {
        for target in world.targets("sin/sin-1/192.0.2.11", Some(layer)) {
            world.down(&target);
        }
        world.after(Duration::from_secs(10));
    }
    standing(&world)
}

#[test]
fn a_node_is_judged_by_all_layers_of_its_check_together_and_is_one_alert() {
    let one = without("kind = \"all\"", &["media"]);
    assert_eq!(told(&one), [(AlertKind::NodeDown, "192.0.2.11", false)]);
    assert_eq!(&**one[0].identity.label(AlertLabel::Check).unwrap(), "works");
    assert_eq!(
        one[0].summary,
        "sin-1 (192.0.2.11) in sin is down (check works); media (rtmp port 1935): connect: refused"
    );
    let both = without("kind = \"all\"", &["media", "port"]);
    assert_eq!(
        both[0].summary,
        "sin-1 (192.0.2.11) in sin is down (check works); port (tcp port 80): connect: refused; media (rtmp port 1935): connect: refused"
    );
    assert_eq!((both.len(), both[0].since), (1, NOW - Duration::from_secs(20)), "with the first layer");
}

#[test]
fn a_layer_that_decides_nothing_is_no_alert() {
    assert_eq!(without("kind = \"any\"", &["media"]), []);
    let both = without("kind = \"at-least\"\nleast = 1", &["media", "port"]);
    assert_eq!((both.len(), both[0].since), (1, NOW - Duration::from_secs(10)), "with the last layer");
}

#[test]
fn a_cluster_with_fewer_nodes_than_it_needs_says_so_and_how_many() {
    let needs_two = CLUSTERS.replace("region = \"asia\"", "region = \"asia\"\nmin_nodes = 2");
    let conditions = standing(&world(&needs_two, &["sin/sin-1/192.0.2.11"]));
    assert_eq!(
        told(&conditions),
        [(AlertKind::ClusterShort, "ipv4", false), (AlertKind::NodeDown, "192.0.2.11", true)]
    );
    let summary = "sin is short of nodes: 1 of 2 needed have an IPv4 address up (check edge); missing: sin-1";
    assert_eq!((&*conditions[0].summary, conditions[0].since), (summary, NOW - Duration::from_secs(100)));
    // The last node falls: the cluster is down, and no longer short.
    let conditions = standing(&world(&needs_two, &["sin/sin-1/192.0.2.11", "sin/sin-2/192.0.2.12"]));
    assert_eq!(told(&conditions)[0], (AlertKind::ClusterDown, "ipv4", false));
}

#[test]
fn a_check_that_can_probe_no_more_says_of_how_many_it_knows_nothing() {
    let mut world = world(CLUSTERS, &[]);
    let [fra, ..] = &world.targets("fra", None)[..] else { panic!("fra has targets") };
    let (fra, others) = (fra.clone(), world.targets("sin", None));
    world.after(Duration::from_secs(450));
    others.iter().for_each(|target| world.succeed(target));
    // fra had no outcome for ten minutes: it is unknown, and a minute later there is an alert.
    world.after(Duration::from_secs(51));
    assert_eq!(standing(&world), []);
    world.after(Duration::from_secs(61));
    let conditions = standing(&world);
    let told: Vec<_> =
        conditions.iter().map(|told| (told.identity.kind, &*told.summary, told.since)).collect();
    let summary = "check edge: this server cannot probe 2 of 6 targets; the first is fra/fra-1 at 192.0.2.21";
    assert_eq!(told, [(AlertKind::CheckBlind, summary, NOW - Duration::from_secs(61))]);
    world.succeed(&fra);
    assert!(standing(&world)[0].summary.starts_with("check edge: this server cannot probe 1 of 6"));
}

#[test]
fn a_cluster_that_is_short_because_of_an_operator_is_so_since_he_said_it() {
    let needs_two = CLUSTERS.replace("region = \"asia\"", "region = \"asia\"\nmin_nodes = 2");
    let mut world = world(&needs_two, &[]);
    world.order("drain", "sin/sin-2", None).unwrap();
    world.after(Duration::from_secs(7));
    let conditions = standing(&world);
    let short = |condition: &&AlertCondition| condition.identity.kind == AlertKind::ClusterShort;
    assert_eq!(conditions.iter().filter(short).count(), conditions.len());
    assert_eq!((conditions.len(), conditions[0].since), (2, NOW - Duration::from_secs(7)));
}

#[test]
fn what_operators_say_today_counts_as_what_the_files_say() {
    let mut world = world(CLUSTERS, &["sin/sin-2"]);
    assert_eq!(standing(&world).len(), 2);
    for out in ["drain", "hold-down"] {
        world.order(out, "sin/sin-2", None).unwrap();
        assert_eq!(standing(&world), [], "{out}");
    }
    world.order("hold-up", "sin/sin-2", None).unwrap();
    let conditions = standing(&world);
    assert_eq!(conditions.len(), 2);
    assert!(conditions[0].summary.contains("but still answered (override up)"), "{conditions:?}");
    world.order("clear", "sin/sin-2", None).unwrap();
    assert!(!standing(&world)[0].summary.contains("override"));
}

#[test]
fn more_than_all_clusters_can_carry_is_told_until_it_fits_again() {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    let plan = Arc::clone(&world.snapshot.plan);
    let short = |is_known| {
        let (demand, assigned, capacity) = (140.0, 140.0, 100.0);
        let (price_ms, shed, taken, why) = (0.0, 0, 0, BalanceRole::Overloaded);
        let share = ClusterBalance {
            home_demand: demand,
            assigned,
            capacity,
            price_ms,
            shed_slots: shed,
            taken_slots: taken,
            is_load_known: is_known,
            role: why,
        };
        Arc::new(RankAdjustments {
            shortage: 40.0,
            cluster_balances: vec![share; plan.inventory.clusters.len()],
            ..RankAdjustments::default()
        })
    };
    world.handle(PublisherEvent::Reranked(Arc::clone(&plan), short(false)));
    assert_eq!(told(&standing(&world)), [], "what is only assumed wakes nobody");
    world.handle(PublisherEvent::Reranked(Arc::clone(&plan), short(true)));
    let conditions = standing(&world);
    assert_eq!(told(&conditions), [(AlertKind::CapacityShort, "", false)]);
    assert!(
        conditions[0].summary.starts_with("demand exceeds the capacity of "),
        "{}",
        conditions[0].summary
    );
    world.handle(PublisherEvent::Reranked(plan, Arc::default()));
    assert_eq!(told(&standing(&world)), []);
}

#[test]
fn a_cluster_far_over_its_capacity_is_told_if_its_nodes_report_that() {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    let mut told_at = |assigned: f64, is_known: bool| {
        let (demand, capacity, price_ms, shed, taken, why) =
            (assigned, 100.0, 0.0, 0, 0, BalanceRole::HomeOnly);
        let share = ClusterBalance {
            home_demand: demand,
            assigned,
            capacity,
            price_ms,
            shed_slots: shed,
            taken_slots: taken,
            is_load_known: is_known,
            role: why,
        };
        let idle = ClusterBalance { assigned: 10.0, ..share };
        let plan = Arc::clone(&world.snapshot.plan);
        world.handle(PublisherEvent::Reranked(
            plan,
            Arc::new(RankAdjustments { cluster_balances: vec![share, idle], ..RankAdjustments::default() }),
        ));
        standing(&world).into_iter().map(|condition| condition.summary).collect::<Vec<_>>()
    };
    assert_eq!(told_at(110.0, true), [""; 0]);
    assert_eq!(told_at(150.0, false), [""; 0], "what is only assumed");
    assert_eq!(
        told_at(150.0, true),
        ["sin carries 150 % of its capacity, by the loads that its nodes report"]
    );
}

#[test]
fn a_server_that_doubts_itself_tells_that_and_not_what_it_sees_fail() {
    let mut files = files(CLUSTERS);
    files.append("steerdns.toml", "[health]\ncanaries = [\"9.9.9.9:53\", \"1.1.1.1:53\"]\n");
    let mut world = World::start(&files).unwrap();
    world.all_up();
    world.canaries(true);
    world.after(Duration::from_secs(100));
    for target in world.targets("all", None) {
        world.down(&target);
    }
    world.canaries(false);
    world.after(Duration::from_secs(3));
    let conditions = standing(&world);
    assert_eq!(told(&conditions), [(AlertKind::VantageInDoubt, "", false)]);
    assert_eq!(
        conditions[0].summary,
        "this server doubts its own network: 6 of 6 targets fail from here, and so do most canaries; answers keep \
         using the verdicts from before"
    );
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(3));
    world.canaries(true);
    for target in world.targets("all", None) {
        world.up(&target);
    }
    world.after(Duration::from_secs(1));
    assert_eq!(standing(&world), []);
}

fn terms(world: &World) -> Vec<AlertCondition> {
    expiry_conditions(&world.snapshot, world.now, NOW)
}

const DAY: Duration = Duration::from_secs(86_400);

/// The usual world over https, with one certificate that is valid for `left`.
fn certified(left: Duration) -> World {
    let https = CLUSTERS.replace("kind = \"tcp\"\nport = 80", "kind = \"https\"");
    let mut world = world(&https, &[]);
    let target = world.targets("sin/sin-1/192.0.2.11", None).remove(0);
    world.noted(&target, ProbeDetail::Certificate { remaining: left });
    world
}

#[test]
fn a_certificate_that_ends_soon_is_a_warning_and_in_its_last_days_a_graver_one() {
    assert_eq!(terms(&certified(DAY * 14)), [], "14 days are enough by default");
    let mut world = certified(DAY * 3);
    let conditions = terms(&world);
    assert_eq!(told(&conditions), [(AlertKind::CertificateExpiring, "192.0.2.11", false)]);
    assert_eq!(
        conditions[0].summary,
        "the certificate of sin-1 (192.0.2.11) in sin expires in 3 days (check edge)"
    );
    assert_eq!(conditions[0].since, NOW - DAY * 11);
    assert_eq!(conditions[0].place.as_ref().unwrap().nodes, 2);
    // Time alone changes the condition, without a probe.
    world.after(DAY + Duration::from_secs(60));
    let conditions = terms(&world);
    let expected = [
        (AlertKind::CertificateLastDays, "192.0.2.11", false),
        (AlertKind::CertificateExpiring, "192.0.2.11", true),
    ];
    assert_eq!(told(&conditions), expected);
    assert!(conditions[0].summary.contains(" expires in 47 hours "), "{}", conditions[0].summary);
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(60));
    world.after(DAY * 3);
    assert!(terms(&world)[0].summary.contains(" has expired "), "{:?}", terms(&world));
    let target = world.targets("sin/sin-1/192.0.2.11", None).remove(0);
    world.noted(&target, ProbeDetail::Certificate { remaining: DAY * 90 });
    assert_eq!(terms(&world), []);
}

#[test]
fn an_override_is_told_ten_minutes_before_its_end_and_for_ten_minutes_after_it() {
    let minute = Duration::from_secs(60);
    let mut world = world(CLUSTERS, &[]);
    world.order("drain", "sin", Some(minute * 30)).unwrap();
    world.after(minute * 20 - Duration::from_secs(1));
    assert_eq!(terms(&world), []);
    world.after(Duration::from_secs(61));
    let conditions = terms(&world);
    assert_eq!(told(&conditions), [(AlertKind::OverrideExpiring, "", false)]);
    let summary = "the override `drain` of sin ends in 9 min (given by nobody: a scenario)";
    assert_eq!((&*conditions[0].summary, conditions[0].since), (summary, NOW - minute));
    let labels = conditions[0].identity.labels.iter().map(|(label, value)| (label.name(), &**value));
    assert_eq!(labels.collect::<Vec<_>>(), [("target", "sin"), ("verdict", "drain")]);
    world.after(minute * 10);
    let conditions = terms(&world);
    assert_eq!(told(&conditions), [(AlertKind::OverrideExpired, "", false)]);
    let summary = "the override `drain` of sin has ended (given by nobody: a scenario)";
    assert_eq!((&*conditions[0].summary, conditions[0].since), (summary, NOW - minute));
    world.after(minute * 9);
    assert_eq!(terms(&world), []);
}

#[test]
fn the_end_of_a_short_override_is_not_announced_and_one_that_is_given_again_has_not_ended() {
    let minute = Duration::from_secs(60);
    let mut world = world(CLUSTERS, &[]);
    world.order("drain", "sin", Some(minute * 20)).unwrap();
    world.after(minute * 19);
    assert_eq!(terms(&world), []);
    world.after(minute);
    assert_eq!(told(&terms(&world)), [(AlertKind::OverrideExpired, "", false)]);
    world.order("drain", "sin", None).unwrap();
    assert_eq!(terms(&world), []);
    // Nor does the end of a scheduled one matter once there is a newer one.
    world.order_in("drain", "sin", Some(minute), Some(minute * 30)).unwrap();
    world.after(minute * 22);
    assert_eq!(told(&terms(&world)), [(AlertKind::OverrideExpiring, "", false)]);
    world.order("drain", "sin", None).unwrap();
    assert_eq!(terms(&world), []);
    world.after(minute * 10);
    assert_eq!(terms(&world), []);
    // A cleared override has not expired.
    world.order("clear", "sin", None).unwrap();
    assert_eq!(terms(&world), []);
}
