//! What alerts, the history and `_why` say about load.

use steerdns_core::observability::alert::manager::AlertManager;
use steerdns_core::observability::alert::timing::AlertTiming;
use steerdns_core::observability::full_nodes::FULL_NODE_NOTICE;
use steerdns_core::observability::history::period::ClockReading;
use steerdns_core::observability::history::traffic_shifts::TrafficShiftTracker;
use steerdns_core::steering::choose::ChoiceReason;
use steerdns_server::stats::ServerStats;

use super::*;

const ARCHIVE_CHECK: &str = "[check.archive]\nkind = 'http'\npath = '/archive'\n";
const ARCHIVE_SERVICE: &str = "[service.archive]\npolicy = 'near'\ncheck = 'archive'\nttl = '10m'\n";

fn start_with_archive(check_keys: &str) -> ReportingServer {
    let mut files = config_with_check(LOAD_CHECKS, &format!("{ARCHIVE_CHECK}{check_keys}\n"));
    files.append("zones/x.test.toml", ARCHIVE_SERVICE);
    ReportingServer::start(&files)
}

#[test]
fn stopped_source_is_neither_hidden_by_another_nor_delayed_by_a_slow_check() {
    let mut server = start_with_archive("interval = '5m'");
    server.probed.insert(("sin", "cpu"), 0.1);
    server.run(10);
    server.probed.remove(&("sin", "traffic"));
    server.run(80);
    assert_eq!(server.problems(), ["CheckBlind sin"]);
    assert!(server.conditions()[0].summary.contains("\"traffic\""));
    assert_eq!((server.node_load(), server.share_in_singapore()), (Some(0.1), 1.0));
}

#[test]
fn slow_source_has_time_for_two_samples_and_is_not_missed_where_its_service_is_down() {
    let mut server = start_with_archive("interval = '30s'\nload = { json = '/sent', max = 1, rate = true }");
    server.bring_down("sin", Some("archive"));
    for (seconds, expected) in [(95, &[][..]), (20, &["bkk", "fra", "jkt"])] {
        server.run(seconds);
        let missing: Vec<&str> =
            server.sim.snapshot.rank_adjustments.missing_loads.keys().map(|key| &**key).collect();
        assert_eq!(missing, expected);
    }
}

#[test]
fn worsening_overload_resolves_nothing_and_full_nodes_are_not_counted_as_clusters() {
    let mut files = config_with_check(LOAD_CHECKS, SECOND_FRA_NODE);
    for text in files.0.values_mut() {
        *text = text.replace("103.82]", "103.82]\nregion = 'r'").replace("8.68]", "8.68]\nregion = 'r'");
    }
    let mut server = ReportingServer::start(&files);
    let mut manager = AlertManager::new(AlertTiming::default());

    let phases: [(&[&str], f64, &[&str]); 3] = [
        (&["sin/sin-1", "fra/fra-1"], 1.04, &["node fra-1", "node sin-1"]),
        (&["sin", "fra"], 1.3, &["r: 2 of 2 clusters overloaded"]),
        (&["jkt", "bkk"], 1.3, &[]),
    ];
    for (selectors, load, expected) in phases {
        server.probed.extend(selectors.iter().map(|selector| ((*selector, "cpu"), load)));
        server.sim.bring_all_up();
        let mut summaries = String::new();
        for _ in 0..150 {
            server.run(1);
            manager.update_conditions(server.conditions(), server.sim.uptime());
            summaries.extend(
                manager.tick(server.sim.uptime()).into_iter().map(|notification| notification.summary),
            );
        }
        assert!(
            expected.iter().all(|text| summaries.contains(text)) && !summaries.contains("resolved"),
            "{summaries}"
        );
    }
    assert!(server.problems().contains(&"CapacityShort ".to_owned()));
}

#[test]
fn full_backup_sheds_like_any_cluster_and_shows_when_its_clients_return() {
    let mut files = config_with_check(LOAD_CHECKS, "");
    files.append("zones/clusters.toml", "[[policy.near.rule]]\nonly = ['jkt', 'sin', 'fra']\n");
    let mut server = ReportingServer::start(&files);
    server.run(30);
    server.sim.apply_override("drain", "jkt", None).unwrap();
    server.run(60);
    assert_eq!((server.share_in_singapore(), server.events.len()), (1.0, 0));

    for (load, seconds, is_returning) in [(1.1, 20, false), (0.01, 10, true)] {
        server.probed.insert(("sin", "traffic"), load);
        server.run(seconds);
        let share = server.sim.snapshot.rank_adjustments.shed_shares["sin"];
        assert!((share.fraction + server.share_in_singapore() - 1.0).abs() < 0.1, "{share:?}");
        assert_eq!(share.is_returning, is_returning);
    }

    server.run_minutes(5);
    let events: Vec<_> = server.events.iter().map(|event| (&*event.cluster, event.is_shedding)).collect();
    assert_eq!(events, [("sin", true), ("sin", false)]);
}

#[test]
fn history_has_the_start_and_peak_of_a_surge_but_few_entries_for_steady_shedding() {
    let mut server = ReportingServer::with_load_checks();
    let mut tracker = TrafficShiftTracker::default();
    let mut late_scans = 0;
    for second in 0..400 {
        let load = if second < 10 { 0.2 } else { 1.6 * server.share_in_singapore() };
        server.probed.insert(("sin", "traffic"), if (10..25).contains(&second) { 1.1 } else { load });
        server.run(1);

        let now = ClockReading { instant: server.sim.now, unix_ms: 1000 * second };
        let snapshot = Arc::new(server.sim.snapshot.clone());
        tracker.observe_snapshot(&snapshot, now);
        late_scans += u32::from(!tracker.poll_changes(now).is_empty() && second >= 200);

        // A new tracker always scans.
        let mut exact = TrafficShiftTracker::default();
        exact.observe_snapshot(&snapshot, now);
        exact.poll_changes(now);
        let [recorded, actual] =
            [&tracker, &exact].map(|tracker| tracker.ongoing_shifts().map(|shift| shift.share).sum::<f64>());
        assert!((recorded - actual).abs() <= 0.25 * actual, "{recorded} instead of {actual} at {second} s");
        assert!(actual > 0.0 || second < 20);
    }
    assert!(late_scans <= 5, "{late_scans}");
}

#[test]
fn history_has_the_shedding_of_a_market_with_few_addresses_but_many_queries() {
    for (queries_per_s, is_recorded) in [(1000, true), (0, false)] {
        let mut files = config_with_check(LOAD_CHECKS, "");
        let germany = ["0.0.0.0/2", "64.0.0.0/2", "128.0.0.0/2", "192.0.0.0/2", "2000::/3"]
            .map(|prefix| format!("{prefix},DE,,,\n"));
        files.insert("geoip/own.csv", &(germany.concat() + "16.0.0.0/12,SG,,,\n"));
        let mut server = ReportingServer::start(&files);
        let plan = Arc::clone(&server.sim.snapshot.plan);
        let counter = |key: &str| plan.counter_ids[usize::from(plan.inventory.find_id(key).unwrap().0)];

        let mut tracker = TrafficShiftTracker::default();
        for second in 0..100 {
            server.probed.insert(("sin", "traffic"), if second < 20 { 0.2 } else { 1.1 });
            server.run(1);

            let now = ClockReading { instant: server.sim.now, unix_ms: 1000 * second };
            let rates = [(counter("sin"), queries_per_s), (counter("fra"), 1000)];
            let counts = rates.map(|(id, rate)| ((id, ChoiceReason::First), rate * second));
            tracker.record_answer_counts(counts.into(), now.instant);
            tracker.observe_snapshot(&Arc::new(server.sim.snapshot.clone()), now);
            tracker.poll_changes(now);
        }

        assert!(server.sim.snapshot.rank_adjustments.shed_shares.contains_key("sin"));
        assert!(tracker.ongoing_shifts().all(|shift| shift.share < 0.001));
        assert_eq!(tracker.ongoing_shifts().any(|shift| shift.key.from == "sin"), is_recorded);
    }
}

#[test]
fn why_names_the_optional_check_that_fails() {
    let mut server = ReportingServer::with_load_checks();
    server.bring_down("sin/sin-1", Some("traffic"));
    let SimServer { snapshot, now, .. } = &server.sim;
    let resolver = [16, 0, 0, 1].into();
    let lines =
        explain_route(snapshot, &snapshot.plan.routes[0], None, resolver, *now, &ExplainContext::default())
            .to_short_lines();
    assert!(
        lines.iter().any(|line| line.starts_with("sin-1 ") && line.contains("s (health check traffic): ")),
        "{lines:?}"
    );
}

#[test]
fn shortage_covers_every_overloaded_cluster_although_earlier_surges_have_skewed_the_plan() {
    let mut server = ReportingServer::with_load_checks();
    for load in [1.3, 0.0, 1.3, 0.3, 1.3] {
        server.probed.insert(("sin", "traffic"), load);
        server.run(25);
    }
    server.probed.values_mut().for_each(|load| *load = 1.3);
    server.run(15);
    assert_eq!(server.problems(), ["CapacityShort "]);
}

#[test]
fn views_name_a_full_node_without_making_it_a_problem() {
    for (settings, is_full) in [("", true), ("answers = 1\nsticky = true\n", false)] {
        let mut files = config_with_check(LOAD_CHECKS, "");
        files.append("zones/x.test.toml", settings);
        let mut server = ReportingServer::start(&files);
        server.probed.insert(("sin/sin-1", "traffic"), 0.9);
        server.run(60);
        assert_eq!(server.problems(), NO_PROBLEMS);
        assert!(server.events.is_empty());

        let SimServer { snapshot, now, .. } = &server.sim;
        let status = ServerStats::new(*now).build_status(snapshot, *now);
        let sin = status.clusters.iter().find(|cluster| &*cluster.cluster == "sin").unwrap();
        assert_eq!(sin.count_nodes().in_rotation, 3);
        assert_eq!(sin.full_nodes_notice().is_some(), is_full);
        for target in &sin.targets {
            assert_eq!(target.is_full, is_full && &*target.node == "sin-1");
            assert_eq!(target.warning, None);
        }

        let resolver = [16, 0, 0, 1].into();
        let explanation = explain_route(
            snapshot,
            &snapshot.plan.routes[0],
            None,
            resolver,
            *now,
            &ExplainContext::default(),
        );
        let why = explanation.to_short_lines().join("\n");
        assert_eq!(why.matches(FULL_NODE_NOTICE).count(), usize::from(is_full), "{why}");
        assert_eq!(explanation.to_string().contains(FULL_NODE_NOTICE), is_full);
    }
}

#[test]
fn shortage_of_link_capacity_is_a_speed() {
    let mut files = config_with_check(LOAD_CHECKS, "");
    for text in files.0.values_mut() {
        *text = text.replace("capacity = 100", "capacity = '100 Gbit/s'");
    }
    let mut server = ReportingServer::start(&files);
    server.probed.values_mut().for_each(|load| *load = 1.3);
    server.run(60);

    let conditions = server.conditions();
    assert!(conditions.iter().any(|condition| condition.summary.ends_with(" Gbit/s")));
}
