//! Compares what alerts and reports say about the clients of a service with the answers that they get, following the CNAME.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::observability::alert::condition::viewer_impact::ViewerImpact;
use steerdns_core::observability::alert::condition::{AlertKind, AlertLabel};
use steerdns_core::observability::alert::summary::ProblemSummary;
use steerdns_core::observability::history::period::ClockReading;
use steerdns_core::observability::history::traffic_shifts::TrafficShiftTracker;
use steerdns_core::topology::cluster::IpFamily;

use super::alert_conditions::{active_conditions, config_files};
use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::SimServer;

const CDN_TARGET: &str = "play.cdn.example.net.";
const CLUSTERS: [&str; 3] = ["sin", "fra", "iad"];
/// One network for each rule, and one for the default order.
const NETWORKS: [&str; 3] = ["18.1.0.0/24", "18.2.0.0/24", "18.3.0.0/24"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Healthy,
    Cdn,
    Unhealthy,
    NoData,
    ServFail,
}

/// Returns `None` if the configuration is invalid.
fn start_random_server(rng: &mut SeededRng) -> Option<(SimServer, String)> {
    let mut clusters = "check.edge = { kind = 'tcp', port = 80, hold_down = '0s' }\n\
                        cluster.cdn = { target = 'play.cdn.example.net', ramp = '0s' }\n"
        .to_owned();
    for (key, host) in CLUSTERS.iter().zip(1..) {
        let ipv6 =
            if host == 1 || rng.next_bool(60) { format!(", '2001:db8::{host}'") } else { String::new() };
        clusters += &format!(
            "cluster.{key} = {{ place = [1, 1], ramp = '0s', node.{key}-1 = ['192.0.2.{host}'{ipv6}] }}\n"
        );
    }

    let (listed, all_down) = [
        (vec!["sin", "fra", "iad", "cdn"], "'serve-all'"),
        (vec!["sin", "fra", "iad"], "{ fallback = 'cdn' }"),
        (vec!["sin", "fra", "cdn"], "{ fallback = 'iad' }"),
        (vec!["sin", "fra", "cdn"], "'servfail'"),
        (vec!["sin", "fra", "iad"], "'serve-all'"),
    ][rng.next_below(5)]
    .clone();
    let mut service = format!(
        "[service.play]\ncheck = 'edge'\nipv6 = 'far'\nclusters = {listed:?}\nall_down = {all_down}\n"
    );
    for network in &NETWORKS[..2] {
        let mut named = listed.clone();
        rng.shuffle(&mut named);
        named.truncate(1 + rng.next_below(3));
        let order = rng.choose(&["only", "prefer"]);
        service += &format!("[[service.play.rule]]\nfrom.prefix = ['{network}']\n{order} = {named:?}\n");
    }

    let mut files = config_files(&clusters);
    files.insert(
        "steerdns.toml",
        "listen = ['127.0.0.1:0']\ngeoip.builtin = 'countries'\ngeoip.databases = ['nowhere.mmdb']\n",
    );
    files.insert("zones/live.example.com.toml", &service);
    Some((SimServer::start(&files).ok()?, clusters + &service))
}

/// `down` has the failed addresses, including the CDN's placeholder.
fn resolve(sim: &SimServer, down: &BTreeSet<IpAddr>, network: &str, family: IpFamily) -> Outcome {
    let query = |name: &str| {
        TestQuery::new(name, family.rtype()).with_subnet(network).resolve(
            &sim.snapshot,
            &mut Worker::default(),
            sim.now,
        )
    };
    let mut response = query("play.live.example.com.");
    let alias = response.answers().iter().find_map(|record| Some(record.split_once(" CNAME ")?.1.to_owned()));
    if alias.as_deref() == Some(CDN_TARGET) {
        let is_down = down.contains(&sim.select_targets("cdn", None)[0].spec.key.address);
        return if is_down { Outcome::Unhealthy } else { Outcome::Cdn };
    }
    if let Some(alias) = alias {
        response = query(&alias);
    }

    match response.addresses().first() {
        Some(address) if down.contains(address) => Outcome::Unhealthy,
        Some(_) => Outcome::Healthy,
        None if response.status().starts_with("SERVFAIL") => Outcome::ServFail,
        None => Outcome::NoData,
    }
}

fn collect_outcomes(sim: &SimServer, down: &BTreeSet<IpAddr>, family: IpFamily) -> [Outcome; 3] {
    NETWORKS.map(|network| resolve(sim, down, network, family))
}

fn reports_unhealthy_nodes(sim: &SimServer) -> bool {
    let now = ClockReading { instant: sim.now, unix_ms: 0 };
    let mut shifts = TrafficShiftTracker::default();
    shifts.observe_snapshot(&Arc::new(sim.snapshot.clone()), now);
    shifts.poll_changes(now).iter().any(|change| change.state.key.gets == "dead nodes")
}

/// `healthy` has the outcomes without any failure. Returns the first claim that the answers contradict.
fn find_false_claim(sim: &SimServer, down: &BTreeSet<IpAddr>, healthy: &[[Outcome; 3]; 2]) -> Option<String> {
    let outcomes = IpFamily::ALL.map(|family| collect_outcomes(sim, down, family));
    let has_unhealthy = outcomes.as_flattened().contains(&Outcome::Unhealthy);
    let changes = |family: usize| healthy[family].into_iter().zip(outcomes[family]);
    let is_stranded = |family: usize| {
        changes(family).any(|(before, now)| before != Outcome::NoData && now >= Outcome::Unhealthy)
    };
    // Nobody knows whether the CDN has IPv6.
    let may_have_lost_ipv6 = changes(1).any(|change| change == (Outcome::Cdn, Outcome::NoData));

    if reports_unhealthy_nodes(sim) != has_unhealthy {
        return Some(format!("the report is wrong about unhealthy nodes: {outcomes:?}"));
    }
    // Alerts describe the state after the wait that follows a total outage.
    if !sim.snapshot.recovering.is_empty() {
        return None;
    }

    let conditions = active_conditions(sim);
    let mut problems = ProblemSummary::new(&sim.snapshot, &conditions, &Default::default()).problems;
    problems.retain(|problem| problem.alert != AlertKind::VantageInDoubt.name());
    let impact = problems.iter().map(|problem| problem.viewers).max().unwrap_or_default();
    let claims_unhealthy = matches!(impact, ViewerImpact::DownNodes | ViewerImpact::SomeDownNodes);
    let is_certain = is_stranded(0) || !may_have_lost_ipv6;
    let is_wrong = is_certain && impact.are_viewers_served() == (is_stranded(0) || is_stranded(1));
    if is_wrong || claims_unhealthy && !has_unhealthy {
        return Some(format!("the impact is {impact:?}: {outcomes:?}"));
    }

    for condition in conditions.iter().filter(|condition| condition.identity.kind == AlertKind::ClusterDown) {
        let family = IpFamily::from_label(condition.identity.label(AlertLabel::Family).unwrap()).unwrap();
        let claims_stranded = condition.summary.contains("no healthy cluster to fail over to");
        if claims_stranded && !condition.is_inhibited && !is_stranded(family as usize) {
            return Some(format!("{}: {outcomes:?}", condition.summary));
        }
    }
    None
}

#[test]
fn claims_about_stranded_clients_match_the_answers() {
    let mut failures = Vec::new();
    for seed in 0..quick_or_full(150, 1500) {
        let mut rng = SeededRng::new(seed);
        let Some((mut sim, config)) = start_random_server(&mut rng) else { continue };
        sim.bring_all_up();
        let healthy = IpFamily::ALL.map(|family| collect_outcomes(&sim, &BTreeSet::new(), family));

        'steps: for _ in 0..6 {
            let percent = [20, 50, 100][rng.next_below(3)];
            let mut down = BTreeSet::new();
            for target in sim.select_targets("all", None) {
                if rng.next_bool(if target.spec.named_host.is_some() { 25 } else { percent }) {
                    down.insert(target.spec.key.address);
                    sim.bring_down(&target);
                } else {
                    sim.bring_up(&target);
                }
            }

            for seconds in [0, 60] {
                sim.advance(Duration::from_secs(seconds));
                if let Some(claim) = find_false_claim(&sim, &down, &healthy) {
                    failures.push(format!("seed {seed}, {seconds} s with {down:?} down: {claim}\n{config}"));
                    break 'steps;
                }
            }
        }
    }
    assert!(
        failures.is_empty(),
        "{} seeds failed:\n{}",
        failures.len(),
        failures[..failures.len().min(12)].join("\n")
    );
}
