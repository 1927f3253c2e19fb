//! Tests the problem summary in typical situations: its headline, its list of problems, and the states of
//! nodes and clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;

use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::authority::plan::input::GitCommit;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::display_state::{DisplayState, collect_node_states};
use steerdns_core::observability::alert::summary::ProblemSummary;
use steerdns_core::steering::choose::choose_cluster;

const NOW: Duration = Duration::from_secs(1_800_000_000);

const CLUSTERS: &str = "\
[check.edge]
kind = \"tcp\"
port = 80
interval = \"100ms\"
timeout = \"1s\"
fall = 3
rise = 3
[policy.everywhere]
clusters = [\"sin\", \"fra\"]
[cluster.sin]
place = [1.35, 103.82]
check = \"edge\"
[cluster.sin.node]
sin-1 = [\"192.0.2.11\", \"2001:db8:1::11\"]
sin-2 = [\"192.0.2.12\", \"2001:db8:1::12\"]
[cluster.fra]
place = [50.11, 8.68]
check = \"edge\"
[cluster.fra.node]
fra-1 = [\"192.0.2.21\", \"2001:db8:2::21\"]
[cluster.dallas]
place = [32.78, -96.8]
check = \"edge\"
[cluster.dallas.node]
dallas-1 = [\"192.0.2.31\", \"2001:db8:3::31\"]
";

/// Starts a simulation of [`CLUSTERS`] in which all probed nodes are up. No service uses Dallas.
fn start_sim(service_settings: &str) -> SimServer {
    start_sim_with_clusters(CLUSTERS, service_settings)
}

fn config_files(clusters: &str, service_settings: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", clusters);
    let service_settings =
        format!("[service.play]\npolicy = \"everywhere\"\nttl = \"5s\"\n{service_settings}");
    files.insert("zones/live.example.com.toml", &service_settings);
    let zone = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    files.insert("zones/live.example.com.zone", zone);
    files
}

/// Starts a simulation of `clusters`, brings all nodes up, and advances 100 s. `service_settings` is TOML for
/// the service `play`.
fn start_sim_with_clusters(clusters: &str, service_settings: &str) -> SimServer {
    let mut sim = SimServer::start(&config_files(clusters, service_settings)).unwrap();
    sim.bring_all_up();
    sim.advance(Duration::from_secs(100));
    sim
}

fn mark_down(sim: &mut SimServer, selectors: &[&str]) {
    for selector in selectors {
        for target in sim.select_targets(selector, None) {
            sim.bring_down(&target);
        }
    }
}

fn problem_summary(sim: &SimServer) -> ProblemSummary {
    let conditions = health_conditions(&sim.snapshot, sim.now, NOW).unwrap_or_default();
    ProblemSummary::new(&sim.snapshot, &conditions, &BTreeMap::new())
}

/// Returns the headline after the targets that match `selectors` go down.
fn headline_after_failure(selectors: &[&str]) -> String {
    let mut sim = start_sim("");
    mark_down(&mut sim, selectors);
    problem_summary(&sim).one_line_summary()
}

/// Returns the headline after the targets in `failed` go down and `target` gets the override `verdict`.
fn headline_after_override(verdict: &str, target: &str, failed: &[&str]) -> String {
    let mut sim = start_sim("");
    mark_down(&mut sim, failed);
    sim.apply_override(verdict, target, None).unwrap();
    problem_summary(&sim).one_line_summary()
}

#[test]
fn headline_states_viewer_impact_and_what_is_down() {
    assert_eq!(headline_after_failure(&[]), "All services have healthy nodes. No problems: 3 nodes, 0 down");
    assert_eq!(
        headline_after_failure(&["sin/sin-1"]),
        "All services have healthy nodes. Node sin/sin-1 is down"
    );
    assert_eq!(
        headline_after_failure(&["sin/sin-1/192.0.2.11"]),
        "All services have healthy nodes. Node sin/sin-1 is partially down"
    );
    assert_eq!(
        headline_after_failure(&["sin"]),
        "All services have healthy nodes. Cluster sin is down: 0/2 nodes healthy (connect: refused)"
    );
    let ipv4_targets = ["sin/sin-1/192.0.2.11", "sin/sin-2/192.0.2.12"];
    assert_eq!(
        headline_after_failure(&ipv4_targets),
        "All services have healthy nodes. 1 problem: cluster sin is down for IPv4: 0/2 nodes healthy (health check \
         \"edge\", connect: refused); traffic has failed over to fra"
    );
    let expected = "Clients of play.live.example.com are routed to unhealthy nodes. All nodes are failing \
                    (2 clusters failed within 1s); without canaries, this nameserver cannot distinguish a local \
                    network fault from a global outage, such as one caused by a bad release";
    assert_eq!(headline_after_failure(&["sin", "fra"]), expected);
    let ipv4_targets = [&ipv4_targets[..], &["fra/fra-1/192.0.2.21"]].concat();
    let expected = "Clients of play.live.example.com over IPv4 are routed to unhealthy nodes. No healthy \
                    nodes for play.live.example.com over IPv4";
    assert_eq!(headline_after_failure(&ipv4_targets), expected);
}

#[test]
fn server_without_steered_names_reports_that_no_service_uses_a_node() {
    let mut files = config_files(CLUSTERS, "");
    files.insert("zones/live.example.com.toml", "# Nothing is steered.\n");
    let headline = problem_summary(&SimServer::start(&files).unwrap()).one_line_summary();
    assert!(headline.contains("No problems, but no service uses any nodes"), "{headline}");
}

#[test]
fn headline_reports_no_answer_when_all_down_is_servfail() {
    let mut sim = start_sim("all_down = \"servfail\"\n");
    mark_down(&mut sim, &["sin", "fra"]);
    assert!(
        problem_summary(&sim)
            .one_line_summary()
            .starts_with("Clients of play.live.example.com get no answer. ")
    );
}

#[test]
fn viewers_pinned_to_a_down_cluster_are_reported_as_not_served() {
    let rule = "[[policy.everywhere.rule]]\nfrom = { country = [\"SG\"] }\nonly = [\"sin\"]\n[cluster.sin]";
    let mut sim = start_sim_with_clusters(&CLUSTERS.replacen("[cluster.sin]", rule, 1), "");
    assert!(problem_summary(&sim).are_viewers_served());
    mark_down(&mut sim, &["sin"]);
    let headline = problem_summary(&sim).one_line_summary();
    let expected = "Clients in some networks are routed to unhealthy nodes. Cluster sin is down";
    assert!(headline.starts_with(expected), "{headline}");
}

#[test]
fn forcing_down_the_only_cluster_of_a_rule_is_critical_and_draining_it_is_not() {
    let rule = "[[policy.everywhere.rule]]\nfrom = { country = [\"SG\"] }\nonly = [\"sin\"]\n[cluster.sin]";
    let mut sim = start_sim_with_clusters(&CLUSTERS.replacen("[cluster.sin]", rule, 1), "");
    sim.apply_override("drain", "sin", None).unwrap();
    assert_eq!(problem_summary(&sim).problems, []);
    sim.apply_override("hold-down", "sin", None).unwrap();
    let summary = problem_summary(&sim);
    assert_eq!(summary.viewers, "Clients in some networks get no answer");
    assert!(
        summary.problem_count() > 0 && summary.problems.iter().all(|problem| problem.alert == "NamesDown")
    );
    sim.apply_override("clear", "sin", None).unwrap();
    assert_eq!(problem_summary(&sim).problems, []);
}

#[test]
fn unused_cluster_has_a_state_but_is_not_a_problem() {
    let sim = start_sim("");
    assert_eq!(problem_summary(&sim).problems, []);
    let states = collect_node_states(&sim.snapshot);
    assert_eq!([0, 1, 2].map(|index| states[index].is_used), [true, true, false]);
    assert_eq!(DisplayState::from_node_states(&states[2].states), DisplayState::Unused);
}

#[test]
fn override_of_all_nodes_is_reported_with_its_viewer_impact() {
    let down = headline_after_override("hold-down", "*", &[]);
    let expected = "Clients of play.live.example.com get no answer. The `down` override for * removes all \
                    nodes of play.live.example.com from rotation";
    assert_eq!(down, expected);
    let drained = headline_after_override("drain", "*", &[]);
    let expected = "All services have healthy nodes. 1 problem: the `drain` override for * covers all nodes of \
                    play.live.example.com";
    assert!(drained.starts_with(expected), "{drained}");
    let up = headline_after_override("hold-up", "*", &[]);
    assert!(
        up.starts_with("All services have healthy nodes. 1 problem: the `up` override for * covers"),
        "{up}"
    );
    let up = headline_after_override("hold-up", "*", &["sin", "fra"]);
    assert!(up.starts_with("Clients are routed to unhealthy nodes. "), "{up}");
    assert_eq!(
        headline_after_override("drain", "sin", &[]),
        "All services have healthy nodes. No problems: 3 nodes, 0 down, 2 drained or forced down"
    );
}

proptest! {
    #![proptest_config(crate::support::proptest_config(64))]

    // For any failures and overrides, the headline agrees with the problem list, the node states and the DNS
    // answers.
    #[test]
    fn headline_is_consistent_with_problems_node_states_and_answers(
        failed in prop::collection::vec(any::<bool>(), 6),
        overrides in prop::collection::vec((0..3usize, 0..5usize), 0..3),
    ) {
        let mut sim = start_sim("");
        let addresses = ["sin/sin-1/192.0.2.11", "sin/sin-1/2001:db8:1::11", "sin/sin-2/192.0.2.12", "sin/sin-2/2001:db8:1::12",
            "fra/fra-1/192.0.2.21", "fra/fra-1/2001:db8:2::21"];
        let failed: Vec<&str> = addresses.into_iter().zip(failed).filter(|(_, failed)| *failed).map(|(address, _)| address).collect();
        mark_down(&mut sim, &failed);
        for (verdict, target) in overrides {
            let target = ["sin", "fra", "sin/sin-1", "*", "fra/fra-1"][target];
            sim.apply_override(["drain", "hold-down", "hold-up"][verdict], target, None).unwrap();
        }
        let summary = problem_summary(&sim);
        let headline = summary.one_line_summary();
        prop_assert!(!headline.contains(" 0 problem") && !headline.contains("+0 other"), "{}", headline);
        prop_assert_eq!(headline.contains("No problems:"), summary.problems.is_empty(), "{}", headline);
        let is_unhealthy = |state: &DisplayState| matches!(state, DisplayState::Down | DisplayState::PartlyDown | DisplayState::HeldUp);
        let has_unhealthy = collect_node_states(&sim.snapshot).iter().filter(|nodes| nodes.is_used).flat_map(|nodes| nodes.states.clone()).any(|state| is_unhealthy(&state));
        prop_assert!(!has_unhealthy || !summary.problems.is_empty(), "{}", headline);
        let snapshot = &sim.snapshot;
        let unanswered = snapshot.plan.groups.iter().any(|group| {
            let pool = |id: steerdns_core::topology::cluster::ClusterId| snapshot.pools[usize::from(id.0)].pools[usize::from(group.kind)].pool;
            choose_cluster(&group.candidates, 0, 0, pool).is_none()
        });
        prop_assert!(!unanswered || !headline.starts_with("All services have healthy nodes"), "{}", headline);
    }
}

#[test]
fn headline_counts_healthy_nodes_that_an_override_excludes() {
    for (action, failed, expected) in [
        ("drain", "sin/sin-1", "1/2 nodes healthy but drained"),
        ("hold-down", "sin/sin-1", "1/2 nodes healthy but forced down"),
        ("drain", "sin", "0/2 nodes healthy"),
    ] {
        let headline = headline_after_override(action, "sin/sin-2", &[failed]);
        let expected = format!("Cluster sin is down: {expected} (connect: refused)");
        assert!(headline.contains(&expected), "{headline}");
    }
}

/// Reloads with a check on another port, which the nodes in `failing` fail. Returns how many nodes the reload
/// reports as failed.
fn change_check(sim: &mut SimServer, port: u16, failing: &[&str]) -> Option<usize> {
    let clusters = CLUSTERS.replace("port = 80", &format!("port = {port}"));
    let mut plan = config_files(&clusters, "").load().unwrap().plan;
    plan.settings.commit = Some(GitCommit { id: format!("c{port}").into(), is_modified: false });
    plan.settings.has_repository = true;
    sim.changes.clear();
    sim.load_plan(plan.into());

    for target in sim.select_targets("all", None) {
        match failing.contains(&&*target.spec.key.node) {
            true => sim.bring_down(&target),
            false => sim.bring_up(&target),
        }
    }
    let results = sim.changes.iter().find_map(|changes| changes.changed_checks.as_ref())?;
    Some(results.failed)
}

fn blamed_commit(sim: &SimServer) -> Option<String> {
    let outage = problem_summary(sim).problems.into_iter().find(|problem| problem.is_outage()).unwrap();
    let (_, rest) = outage.summary.split_once("began when commit ")?;
    assert!(rest.contains("`steerdns rollback`"), "{rest}");
    rest.split(' ').next().map(String::from)
}

#[test]
fn outage_names_the_commit_that_broke_the_check() {
    for failing in [&["sin-1", "sin-2"][..], &["sin-1", "sin-2", "fra-1"][..]] {
        let mut sim = start_sim("");
        assert_eq!(change_check(&mut sim, 81, failing), Some(failing.len()));
        sim.advance(Duration::from_secs(200));
        assert_eq!(blamed_commit(&sim).as_deref(), Some("c81"));

        change_check(&mut sim, 82, failing);
        assert_eq!(blamed_commit(&sim).as_deref(), Some("c81"), "a failed fix is not the cause");

        change_check(&mut sim, 80, failing);
        assert_eq!(blamed_commit(&sim), None, "the original check fails too");
    }
}

#[test]
fn rollback_does_not_count_nodes_as_failed_while_they_wait_for_a_segment() {
    let waiting = FailureCause { is_awaiting_progress: true, ..FailureCause::new("playlist", "waiting") };
    for (cause, expected) in [(waiting, 0), (FailureCause::http_status(404, "404"), 3)] {
        let mut sim = start_sim("");
        change_check(&mut sim, 81, &["sin-1", "sin-2", "fra-1"]);

        sim.changes.clear();
        sim.reload(&config_files(CLUSTERS, "")).unwrap();
        let (dallas, used): (Vec<_>, Vec<_>) = sim
            .select_targets("all", None)
            .into_iter()
            .partition(|target| &*target.spec.key.cluster == "dallas");
        dallas.iter().for_each(|target| sim.bring_up(target));
        (0..3).for_each(|_| sim.record_result_for_all(&used, &ProbeResult::Failed(cause.clone())));

        let results = sim.changes.iter().find_map(|changes| changes.changed_checks.as_ref());
        assert_eq!(results.map_or(0, |results| results.failed), expected, "{cause}");
    }
}

#[test]
fn headline_of_a_total_outage_names_the_commit_only_if_its_check_never_passed() {
    let mut broken = start_sim("");
    change_check(&mut broken, 81, &["sin-1", "sin-2", "fra-1"]);
    let headline = problem_summary(&broken).headline;
    assert!(headline.contains("commit c81") && !headline.contains("network"), "{headline}");

    let mut passed = start_sim("");
    change_check(&mut passed, 81, &[]);
    mark_down(&mut passed, &["sin", "fra"]);
    let headline = problem_summary(&passed).headline;
    assert!(!headline.contains("commit") && headline.contains("network"), "{headline}");
}

#[test]
fn outage_before_or_after_a_changed_check_names_no_commit() {
    let mut earlier = start_sim("");
    mark_down(&mut earlier, &["sin"]);
    assert_eq!(change_check(&mut earlier, 81, &["sin-1", "sin-2"]), None);
    assert_eq!(blamed_commit(&earlier), None);

    for (suspects, expected) in [("sin", None), ("sin/sin-1", Some("c81"))] {
        let mut sim = start_sim("");
        sim.select_targets(suspects, None).iter().for_each(|target| sim.record_failure(target));
        assert_eq!(change_check(&mut sim, 81, &["sin-1", "sin-2"]), Some(2));
        assert_eq!(blamed_commit(&sim).as_deref(), expected, "{suspects}");
    }

    let mut passed = start_sim("");
    assert_eq!(change_check(&mut passed, 81, &[]), None);
    mark_down(&mut passed, &["sin"]);
    assert_eq!(blamed_commit(&passed), None);

    let mut later = start_sim("");
    change_check(&mut later, 81, &["sin-1"]);
    later.advance(Duration::from_secs(200));
    mark_down(&mut later, &["sin/sin-2"]);
    assert_eq!(blamed_commit(&later), None);
}
