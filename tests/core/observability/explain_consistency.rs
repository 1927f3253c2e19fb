//! Tests that `explain`, DNS answers, `_why`, the status and logged events stay consistent whenever the
//! chosen cluster changes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::support::dns_client::{TestQuery, TestResponse, test_now};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer, mark_down, mark_up};
use serde_json::Value;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::scheduler::VerdictChange;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::explain::{AnswerExplanation, ExplainContext, explain_route};
use steerdns_core::observability::status::TargetStatus;
use steerdns_core::observability::why_txt::answer_why_query;
use steerdns_core::steering::slots::SLOTS;
use steerdns_io::admin::explain_request::ExplainRequest;
use steerdns_server::stats::ServerStats;
use steerdns_server::stats::status::target_statuses;

const SERVICE: &str = "play.live.example.com.";
/// A viewer in Germany.
const CLIENT: &str = "20.2.1.0/24";

const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
fall = 3
rise = 2
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
[cluster.fra.node]
fra-1 = ["198.51.100.21"]
fra-2 = ["198.51.100.22"]
[cluster.lhr]
place = [51.51, -0.13]
check = "edge"
[cluster.lhr.node]
lhr-1 = ["198.51.100.31"]
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
[cluster.sin.node]
sin-1 = ["192.0.2.11"]
[policy.near]
"#;

fn config_files() -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"test-asn.mmdb\", \"nowhere.mmdb\"]\ngeofeeds = [\"own.csv\"]\n",
    );
    files.insert("own.csv", "20.2.0.0/16,DE,,,\n");
    files.insert("zones/clusters.toml", CLUSTERS);
    files.insert("zones/live.example.com.toml", "[service.play]\npolicy = \"near\"\nttl = \"20s\"\n");
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

/// What each interface reports at one instant.
struct InterfaceViews {
    dns_answer: TestResponse,
    explanation: AnswerExplanation,
    /// The explanation with GeoIP data, as `steerdns explain` prints it.
    explain_text: String,
    why_lines: Vec<String>,
    status: Value,
    verdict_changes: Vec<VerdictChange>,
}

/// Queries every interface about [`SERVICE`] for [`CLIENT`], and drains the pending state changes.
fn capture_views(sim: &mut SimServer) -> InterfaceViews {
    let question = TestQuery::new(SERVICE, "A").with_subnet(CLIENT);
    let dns_answer = question.resolve(&sim.snapshot, &mut Worker::default(), sim.now);

    let query =
        "name=play.live.example.com&type=A&client=20.2.1.0/24&resolver=192.0.2.53&format=text&all=true";
    let request = ExplainRequest::from_query_string(query).unwrap();
    let locate = |address| Ok(sim.geography.lookup_vicinity(address, &sim.geography.build_location_table()));
    let explanation = request.explain(&sim.snapshot, locate, &[], sim.now).unwrap();

    let peer: IpAddr = "127.0.0.1".parse().unwrap();
    let question =
        TestQuery { peer, ..TestQuery::new(&format!("_why.{SERVICE}"), "TXT").with_subnet(CLIENT) };
    let query = question.to_bytes();
    let mut buf = vec![0; 4096];
    let mut worker = Worker::default();
    let mut send_query = |worker: &mut Worker| {
        buf[..query.len()].copy_from_slice(&query);
        let (now, len) = (test_now(sim.now), query.len());
        (respond(&sim.snapshot, worker, now, &mut buf, len, peer, Transport::Udp), buf.clone())
    };
    let (ReplyAction::Defer(deferred), _) = send_query(&mut worker) else {
        panic!("`_why` was not deferred")
    };
    worker.explanation =
        answer_why_query(&sim.snapshot, &deferred.query, peer, sim.now, &[], |_| Err(String::new()))
            .map(Box::new);
    let (ReplyAction::Send(len, _), response_bytes) = send_query(&mut worker) else {
        panic!("`_why` was not answered")
    };
    let why = TestResponse::parse(&response_bytes[..len], None);
    assert_eq!(why.scope_len, dns_answer.scope_len, "`_why` has the scope of the answer that it explains");
    let why = why.message.answers.iter().map(|stats| stats.data.to_string()).collect();

    let stats = ServerStats::new(sim.now);
    let verdict_changes = std::mem::take(&mut sim.changes)
        .into_iter()
        .flat_map(|verdict_changes| verdict_changes.verdicts)
        .collect();
    let explain_text = request.format_explanation(&explanation);
    InterfaceViews {
        dns_answer,
        explain_text,
        explanation,
        why_lines: why,
        status: serde_json::json!(stats.build_status(&sim.snapshot, sim.now)),
        verdict_changes,
    }
}

impl InterfaceViews {
    /// Asserts that all interfaces agree on the cluster, the reason, the addresses and the TTL.
    fn assert_choice(&self, cluster: &str, reason: &str, addresses: &[&str], ttl_secs: u32) {
        let sorted_strings = |mut ips: Vec<IpAddr>| {
            ips.sort();
            ips.iter().map(IpAddr::to_string).collect::<Vec<_>>()
        };
        assert_eq!(sorted_strings(self.dns_answer.addresses()), addresses, "dig");
        assert!(
            self.dns_answer.message.answers.iter().all(|stats| stats.ttl == ttl_secs),
            "dig: TTL {ttl_secs}"
        );
        let steered = self.dns_answer.info.unwrap().decision.unwrap();
        assert_eq!(steered.reason.name(), reason, "metrics");

        let explanation = &self.explanation;
        assert_eq!((explanation.cluster.as_deref(), explanation.reason), (Some(cluster), reason), "explain");
        assert_eq!(
            (sorted_strings(explanation.answer.clone()), explanation.ttl_s),
            (sorted_strings(self.dns_answer.addresses()), ttl_secs)
        );
        assert_eq!(Some(explanation.scope), self.dns_answer.scope_len, "explain: scope");
        assert!(
            self.explain_text.contains(&format!("answer   {cluster} ({reason})")),
            "{}",
            self.explain_text
        );

        let answer = format!("answer {cluster} ({reason})");
        let ttl = format!(" ttl {ttl_secs}: ");
        let why = self
            .why_lines
            .iter()
            .find_map(|line| Some(line.strip_prefix(&answer)?.split_once(&ttl)?.1))
            .unwrap_or_else(|| panic!("{:?}", self.why_lines));
        let why = sorted_strings(why.split(' ').map(|address| address.parse().unwrap()).collect());
        assert_eq!(why, addresses, "_why");
    }

    /// Asserts that `explain` and `_why` give the same reason for a reduced TTL, which contains `expected`.
    fn assert_ttl_reason(&self, expected: &str) {
        let AnswerExplanation { ttl_s, ttl_why, .. } = &self.explanation;
        assert!(ttl_why.contains(expected), "{ttl_why}");
        assert!(self.explain_text.contains(ttl_why.as_str()), "{}", self.explain_text);
        assert!(self.why_lines.contains(&format!("ttl {ttl_s}: {ttl_why}")), "{:?}", self.why_lines);
    }

    /// Asserts that all interfaces agree on a node's verdict and its cause.
    fn assert_node_verdict(&self, node: &str, verdict: &str, cause: Option<&str>) {
        let nodes: Vec<_> = self.explanation.list.iter().flat_map(|entry| &entry.nodes).collect();
        let explained_node = nodes.iter().find(|entry| entry.node == node).unwrap();
        assert_eq!(
            (explained_node.verdict, &*explained_node.cause),
            (verdict, cause.unwrap_or_default()),
            "explain"
        );

        let line = self.why_lines.iter().find(|line| line.starts_with(&format!("{node} ")));
        match cause {
            Some(cause) => {
                let line = line.unwrap_or_else(|| panic!("{:?}", self.why_lines));
                assert!(line.contains(verdict) && line.ends_with(cause), "_why: {line}");
            }
            None => assert!(
                line.is_none() || explained_node.override_kind.is_some() || explained_node.drains,
                "{line:?}"
            ),
        }

        let clusters = self.status["clusters"].as_array().unwrap();
        let mut targets = clusters.iter().flat_map(|cluster| cluster["targets"].as_array().unwrap());
        let target = targets.find(|target| target["node"] == node).unwrap();
        assert_eq!(target["verdict"], verdict, "status");
        if let Some(cause) = cause {
            assert_eq!(target["cause"], cause, "status");
        }

        if let Some(change) = self.verdict_changes.iter().rev().find(|change| *change.spec.key.node == *node)
        {
            assert_eq!(change.to.as_str(), verdict, "log");
            let logged = change.cause.as_ref().map(|logged| logged.to_string());
            assert!(cause.is_none() || logged.as_deref() == cause, "log: {logged:?}");
        }
    }
}

fn start_sim() -> SimServer {
    let mut sim = SimServer::start(&config_files()).unwrap();
    sim.bring_all_up();
    sim
}

#[test]
fn status_shows_node_reported_details_until_they_change() {
    let mut sim = start_sim();
    let first_node = sim.select_targets("fra/fra-1", None)[0].clone();
    let node_details = |sim: &mut SimServer| {
        // Details that do not change answers are displayed within a second.
        sim.advance(Duration::from_secs(1));
        let status = capture_views(sim).status;
        let targets = status["clusters"].as_array().unwrap().iter();
        let mut targets = targets.flat_map(|cluster| cluster["targets"].as_array().unwrap().clone());
        let target = targets.find(|target| target["node"] == "fra-1").unwrap();
        ["drain", "warning"].map(|key| target[key].to_string())
    };
    assert_eq!(node_details(&mut sim), ["false", "null"]);
    sim.record_detail(&first_node, ProbeDetail::Drain(true));
    sim.record_detail(&first_node, ProbeDetail::Warning(Some("disk is filling".into())));
    assert_eq!(node_details(&mut sim), ["true", "\"disk is filling\""]);
    sim.record_detail(&first_node, ProbeDetail::Drain(false));
    sim.record_detail(&first_node, ProbeDetail::Warning(None));
    assert_eq!(node_details(&mut sim), ["false", "null"]);
}

#[test]
fn self_draining_node_gets_no_clients_while_others_are_available() {
    let mut sim = start_sim();
    let [first_node, second_node] =
        ["fra/fra-1", "fra/fra-2"].map(|node| sim.select_targets(node, None)[0].clone());
    let assert_answer = |sim: &mut SimServer, cluster: &str, reason: &str, addresses: &[&str]| {
        capture_views(sim).assert_choice(cluster, reason, addresses, 20);
    };
    sim.record_detail(&first_node, ProbeDetail::Drain(true));
    assert_answer(&mut sim, "fra", "first", &["198.51.100.22"]);
    sim.record_detail(&second_node, ProbeDetail::Drain(true));
    assert_answer(&mut sim, "lhr", "next", &["198.51.100.31"]);
    // Once all other clusters are down, the draining nodes serve again.
    for other in ["lhr", "sin"].map(|cluster| sim.select_targets(cluster, None)).concat() {
        sim.bring_down(&other);
    }
    assert_answer(&mut sim, "fra", "short", &["198.51.100.21", "198.51.100.22"]);
    sim.record_detail(&second_node, ProbeDetail::Drain(false));
    assert_answer(&mut sim, "fra", "first", &["198.51.100.22"]);
    // An override takes precedence over the node's own drain request.
    sim.apply_override("hold-up", "fra/fra-1", None).unwrap();
    assert_answer(&mut sim, "fra", "first", &["198.51.100.21", "198.51.100.22"]);
}

#[test]
fn suspect_down_and_recovered_nodes_are_reported_consistently() {
    let mut sim = start_sim();
    let all_up = capture_views(&mut sim);
    all_up.assert_choice("fra", "first", &["198.51.100.21", "198.51.100.22"], 20);
    all_up.assert_node_verdict("fra-1", "up", None);
    assert!(
        all_up.verdict_changes.iter().all(|change| change.to.as_str() == "up")
            && all_up.verdict_changes.len() == 4
    );

    let [first_node, second_node] =
        ["fra/fra-1", "fra/fra-2"].map(|node| sim.select_targets(node, None)[0].clone());
    sim.record_late_probe(&first_node, Duration::from_secs(7));
    sim.advance(Duration::from_secs(2));
    let suspect = capture_views(&mut sim);
    suspect.assert_choice("fra", "first", &["198.51.100.21", "198.51.100.22"], 5);
    suspect.assert_ttl_reason("suspect node");
    suspect.assert_node_verdict("fra-1", "suspect", Some("late: no response after 10 ms"));
    assert_eq!(suspect.verdict_changes.len(), 1);
    assert_eq!(suspect.status["clusters"][0]["targets"][0]["decided_within_s"], 5.0);

    sim.bring_down(&first_node);
    let one_down = capture_views(&mut sim);
    one_down.assert_choice("fra", "first", &["198.51.100.22"], 20);
    one_down.assert_node_verdict("fra-1", "down", Some("connect: refused"));
    assert!(one_down.verdict_changes.last().unwrap().failure.is_some());

    sim.bring_down(&second_node);
    let both_down = capture_views(&mut sim);
    both_down.assert_choice("lhr", "next", &["198.51.100.31"], 20);
    both_down.assert_node_verdict("fra-2", "down", Some("connect: refused"));
    both_down.assert_node_verdict("lhr-1", "up", None);

    let quiet = capture_views(&mut sim);
    assert!(quiet.verdict_changes.is_empty(), "nothing happened, nothing is logged");

    sim.bring_up(&second_node);
    let one_recovered = capture_views(&mut sim);
    one_recovered.assert_choice("fra", "first", &["198.51.100.22"], 20);
    one_recovered.assert_node_verdict("fra-2", "up", None);
    assert_eq!(one_recovered.verdict_changes.len(), 1);
}

#[test]
fn last_resort_answer_is_reported_consistently() {
    let mut sim = start_sim();
    for target in sim.select_targets("all", None) {
        sim.bring_down(&target);
    }
    let all_down = capture_views(&mut sim);
    all_down.assert_choice("fra", "serve-all", &["198.51.100.21", "198.51.100.22"], 5);
    all_down.assert_ttl_reason("failing open");
    assert!(all_down.explanation.list.iter().all(|entry| entry.pool_status == "dead"));
    assert!(all_down.why_lines.iter().any(|line| line.contains("fra") && line.contains("down 0/2")));
}

#[test]
fn ttl_before_an_override_change_is_reported_consistently() {
    let mut sim = start_sim();
    let (both_nodes, seconds) = (["198.51.100.21", "198.51.100.22"], |secs| Some(Duration::from_secs(secs)));
    sim.schedule_override("drain", "fra/fra-2", seconds(12), None).unwrap();
    let before_drain = capture_views(&mut sim);
    before_drain.assert_choice("fra", "first", &both_nodes, 12);
    before_drain.assert_ttl_reason("`drain` override starts in 12s");

    sim.apply_override("hold-up", "fra/fra-1", seconds(7)).unwrap();
    for target in sim.select_targets("fra/fra-1", None) {
        sim.bring_down(&target);
    }
    let before_expiry = capture_views(&mut sim);
    before_expiry.assert_choice("fra", "first", &both_nodes, 7);
    before_expiry.assert_ttl_reason("`up` override expires in 7s");
}

#[test]
fn snapshot_for_zone_transfers_skips_a_cluster_below_min_nodes() {
    let mut files = config_files();
    let drained = r#"{ addresses = ["198.51.100.22"], override = { verdict = "drain", why = "repair" } }"#;
    let clusters = CLUSTERS.replace("[cluster.fra]", "[cluster.fra]\nmin_nodes = 2");
    files.insert("zones/clusters.toml", &clusters.replace(r#"["198.51.100.22"]"#, drained));
    let sim = SimServer::start(&files).unwrap();
    let all_up = Snapshot::all_up(sim.snapshot.plan.clone());
    let response =
        TestQuery::new(SERVICE, "A").with_subnet(CLIENT).resolve(&all_up, &mut Worker::default(), sim.now);
    assert_eq!(response.addresses(), [IpAddr::from([198, 51, 100, 31])]);
}

#[test]
fn explanation_names_the_policy_of_the_service_and_not_an_identical_one() {
    let rule = "rule = [{ from.country = ['DE'], prefer = ['sin'] }]";
    let mut sim = start_sim();
    for (settings, key, label) in [
        ("policy = 'first'", "first", "first"),
        ("policy = 'second'", "second", "second"),
        (rule, "service play.live.example.com.", "ranking"),
    ] {
        let mut files = config_files();
        files.append("zones/clusters.toml", &format!("[policy.first]\n{rule}\n[policy.second]\n{rule}\n"));
        let services = format!("[service.ingest]\npolicy = 'first'\n[service.play]\n{settings}\n");
        files.insert("zones/live.example.com.toml", &services);
        sim.reload(&files).unwrap();

        let views = capture_views(&mut sim);
        assert_eq!(views.explanation.policy, key);
        assert_eq!(views.status["services"][1]["policy"], key);
        assert_eq!(views.explanation.rule, format!("rule 1 of `{key}`: prefer sin"));
        assert!(views.why_lines.iter().any(|line| line.starts_with(&format!("policy {label}: "))));
    }
}

#[test]
fn policy_change_is_reported_consistently() {
    let mut sim = start_sim();
    let nearest = capture_views(&mut sim);
    assert!(nearest.explanation.rule.starts_with("none"), "{}", nearest.explanation.rule);

    let mut rule_config = config_files();
    rule_config.append(
        "zones/clusters.toml",
        "[[policy.near.rule]]\nfrom = { country = [\"DE\"] }\nprefer = [\"sin\"]\n",
    );
    sim.reload(&rule_config).unwrap();
    let by_rule = capture_views(&mut sim);
    by_rule.assert_choice("sin", "first", &["192.0.2.11"], 20);
    assert_eq!(by_rule.explanation.rule, "rule 1 of `near`: prefer sin");
    assert!(by_rule.explain_text.contains("rule     #1 of `near`: prefer sin"), "{}", by_rule.explain_text);
    assert!(by_rule.why_lines.iter().any(|line| line.starts_with("policy near: sin ")));

    let mut drain_config = config_files();
    let with_override = CLUSTERS.replace(
        "fra-1 = [\"198.51.100.21\"]",
        "fra-1 = { addresses = [\"198.51.100.21\"], override = { verdict = \"drain\", why = \"moving racks\" } }",
    );
    drain_config.insert("zones/clusters.toml", &with_override);
    sim.reload(&drain_config).unwrap();
    let by_operator = capture_views(&mut sim);
    by_operator.assert_choice("fra", "first", &["198.51.100.22"], 20);
    by_operator.assert_node_verdict("fra-1", "up", None);
    assert!(
        by_operator.explain_text.contains("override drain: moving racks"),
        "{}",
        by_operator.explain_text
    );
    assert_eq!(by_operator.status["clusters"][0]["targets"][0]["override"]["why"], "moving racks");

    let mut long_ttl_config = config_files();
    long_ttl_config.insert(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"near\"\nttl = \"45s\"\nanswers = 1\n",
    );
    sim.reload(&long_ttl_config).unwrap();
    let by_service = capture_views(&mut sim);
    let address = by_service.dns_answer.addresses()[0].to_string();
    by_service.assert_choice("fra", "first", &[&address], 45);
}

fn random_files(rng: &mut SeededRng) -> MemoryFiles {
    let (mut files, mut clusters) =
        (config_files(), "check.edge = { kind = \"tcp\", port = 80 }\n".to_owned());
    for cluster in 0..3 + rng.next_below(3) {
        let (lon, ramp) = (rng.next_below(100), 30 * rng.next_below(2));
        clusters += &format!("[cluster.c{cluster}]\nplace = [50, {lon}]\nramp = \"{ramp}s\"\n");
        for node in 0..=rng.next_below(4) {
            clusters +=
                &format!("node.n{node} = [\"192.0.2.1{cluster}{node}\", \"2001:db8:{cluster}::1{node}\"]\n");
        }
    }
    files.insert("zones/clusters.toml", &clusters);
    let size = rng.choose(&["", "answers = 1", "answers = 2", "spread_answers = 2", "spread_answers = 3"]);
    let other = rng.choose(&["", "sticky = true", "all_down = \"servfail\"", "share = { c0 = 70, c1 = 30 }"]);
    files.insert(
        "zones/live.example.com.toml",
        &format!("[service.play]\ncheck = \"edge\"\n{size}\n{other}\n"),
    );
    files
}

#[test]
fn node_in_hold_down_is_explained_as_in_rotation_only_while_it_is() {
    let mut sim = SimServer::start(&config_files()).unwrap();
    sim.bring_all_up();
    for _ in 0..2 {
        mark_down(&mut sim, "fra/fra-1");
        mark_up(&mut sim, "fra/fra-1");
    }
    sim.advance(Duration::from_secs(2));
    let line = explain_first_node(&mut sim);
    assert!(line.contains("hold-down") && !line.contains("in rotation"), "{line}");

    sim.apply_override("hold-up", "fra/fra-1", None).unwrap();
    let line = explain_first_node(&mut sim);
    assert!(line.contains("override up") && !line.contains("other nodes"), "{line}");

    sim.apply_override("clear", "fra/fra-1", None).unwrap();
    mark_down(&mut sim, "fra/fra-2");
    let line = explain_first_node(&mut sim);
    assert!(
        line.contains("up, last error: connect: refused") && line.contains("still in rotation"),
        "{line}"
    );
}

/// Returns the line of fra-1 in `steerdns explain`.
fn explain_first_node(sim: &mut SimServer) -> String {
    capture_views(sim).explain_text.lines().find(|line| line.contains("fra-1")).unwrap().to_owned()
}

#[test]
fn dns_explain_and_nodes_agree_on_the_served_nodes() {
    let mut notices = BTreeSet::new();
    let mut spread_count = 0;
    for seed in 0..quick_or_full(15, 40) {
        let rng = &mut SeededRng::new(seed);
        let files = random_files(rng);
        let limits_answers = files.0.values().any(|text| text.contains("answers = "));
        let mut sim = SimServer::start(&files).unwrap();
        sim.bring_all_up();
        let targets = sim.snapshot.plan.targets.clone();
        for _ in 0..60 {
            let target = &targets[rng.next_below(targets.len())];
            match rng.next_below(10) {
                0 => drop(sim.apply_override(
                    rng.choose(&["drain", "hold-down", "hold-up", "clear"]),
                    &target.spec.key.cluster,
                    None,
                )),
                1..4 => sim.bring_up(target),
                4 => {
                    for _ in 0..target.spec.check.fall {
                        sim.record_result(
                            target,
                            ProbeResult::Failed(FailureCause::http_status(502, "502")),
                            sim.now,
                        );
                    }
                }
                _ => sim.bring_down(target),
            }
            sim.advance(Duration::from_secs(2));
            let network = IpAddr::from([20, 1 + rng.next_below(2) as u8, rng.next_below(256) as u8, 0]);
            let nodes =
                target_statuses(&sim.snapshot, &Default::default(), &Default::default(), None, sim.now);
            notices.extend(nodes.iter().filter_map(TargetStatus::rotation_notice));
            for route in &sim.snapshot.plan.routes {
                let query = TestQuery::new(SERVICE, route.rtype_name()).with_subnet(&format!("{network}/24"));
                let mut answered = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now).addresses();
                let subnet: Option<ClientSubnet> = ClientSubnet::new(network, 24);
                let mut explained = explain_route(
                    &sim.snapshot,
                    route,
                    subnet.as_ref(),
                    query.peer,
                    sim.now,
                    &ExplainContext::default(),
                );
                answered.sort();
                explained.answer.sort();
                assert_eq!(explained.answer, answered, "seed {seed}");
                spread_count += explained.other_clusters.len();

                let Some(chosen) = explained.cluster.as_deref() else { continue };
                let skipped = explained.list.iter().filter(|entry| entry.skipped.is_some()).count();
                assert_eq!(explained.list[skipped].cluster, chosen, "seed {seed}");
                let pool = sim.snapshot.pool(sim.snapshot.plan.inventory.find_id(chosen).unwrap(), route);
                let is_complete = !limits_answers
                    && pool.slots.iter().all(|slots| [0, SLOTS].contains(slots))
                    && sim.snapshot.recovering.is_empty();
                for node in &nodes {
                    let address: IpAddr = node.address.parse().unwrap();
                    let is_served = answered.contains(&address);
                    let is_in_pool = &*node.cluster == chosen && address.is_ipv4() == answered[0].is_ipv4();
                    if is_served || is_complete && is_in_pool {
                        assert_eq!(is_shown_as_served(node), is_served, "seed {seed}: {node:?}\n{explained}");
                    }
                }
            }
        }
    }
    assert!(spread_count > 100);
    assert_eq!(notices.len(), 2, "{notices:?}");
}

fn is_shown_as_served(node: &TargetStatus) -> bool {
    node.rotation_notice().is_some()
        || match &node.active_override {
            Some(active) => &*active.verdict == "up",
            None => node.display_state() != DisplayState::Down,
        }
}
