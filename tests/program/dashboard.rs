//! Tests the dashboard without a browser: it agrees with the other reports, stays small, loads no external
//! resources, and escapes all markup.

mod lists;

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    GERMANY, MockBackend, SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, play_query, resolve_play,
};
use crate::support::server_process::{ServerProcess, wait_until};
use serde_json::{Value, json};
use steerdns_core::authority::impact::coverage_map::{ClusterCoverage, CoverageMap, UnusedReason};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::explain::{AnswerExplanation, ExplainedCluster, ExplainedNode};
use steerdns_core::observability::status::{NodeStatus, ServerStatus};
use steerdns_core::topology::cluster::{Node, OverrideKind};
use steerdns_core::topology::machines::MachineId;
use steerdns_io::admin::dashboard::{CSP, DashboardData, DashboardParams, render_dashboard};

/// Maximum size of the dashboard, including everything that it loads.
const MAX_PAGE_BYTES: usize = 150_000;
const EXPLAIN_QUERY: &str = "name=play.live.example.com&type=A&client=11.0.1.7";

fn get_json(server: &ServerProcess, path: &str) -> Value {
    serde_json::from_str(&server.admin_get(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Sends a GET request with `headers` to the admin listener, and returns the response head and body.
fn get_with_headers(server: &ServerProcess, path: &str, headers: &str) -> (String, String) {
    let mut stream = TcpStream::connect(server.admin.unwrap()).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{headers}\r\n").as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// Returns the values of the attribute `name` in all tags.
fn attribute_values<'p>(page: &'p str, name: &str) -> Vec<&'p str> {
    let prefix = format!(" {name}=\"");
    page.split(&*prefix).skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

#[test]
fn dashboard_cli_api_dig_and_log_report_the_same_reason() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    fixture.backends[1].close();
    wait_until("Singapore is down", || resolve_play(&server, SINGAPORE) == ["203.0.113.11"]);

    let api = get_json(&server, &format!("/explain?{EXPLAIN_QUERY}"));
    assert_eq!((&api["cluster"], &api["reason"]), (&json!("fra"), &json!("next")));
    let sin_entry = api["list"].as_array().unwrap().iter().find(|entry| entry["cluster"] == "sin").unwrap();
    let cause = sin_entry["nodes"][0]["cause"].as_str().unwrap();
    assert!(cause.contains("refused"), "{cause}");

    let output = server.run_cli(&["explain", "play.live.example.com", "--client", "11.0.1.7"]);
    let output = String::from_utf8(output.stdout).unwrap();
    assert!(output.contains("answer   fra (next)") && output.contains(cause), "CLI: {output}");

    let dig = server.query(&TestQuery::new("_why.play.live.example.com.", "TXT").with_subnet(SINGAPORE));
    let dig: Vec<String> = dig.message.answers.iter().map(|record| record.data.to_string()).collect();
    let dig_contains = |expected: &str| dig.iter().any(|line| line.contains(expected));
    assert!(dig_contains("answer fra (next)") && dig_contains(cause), "dig: {dig:?}");

    let page = server.admin_get(&format!("/?{EXPLAIN_QUERY}"));
    for expected in ["<b>fra</b> serves play.live.example.com A", "<b id=\"reason\">next</b>", cause] {
        assert!(page.contains(expected), "dashboard: `{expected}` is not in {page}");
    }
    let log = server.log_entries();
    let mentions_failure =
        |line: &Value| line.to_string().contains("sin-1") && line.to_string().contains(cause);
    assert!(log.iter().any(mentions_failure), "log: {log:#?}");
    assert!(server.metric("steerdns_answers_total{service=\"play.live.example.com.\",cluster=\"fra\",region=\"\",reason=\"next\"}") >= 1.0);
}

#[test]
fn dashboard_is_small_and_self_contained_and_links_json_for_every_view() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let (head, page) = get_with_headers(&server, &format!("/?{EXPLAIN_QUERY}"), "");
    let (style, script) = (server.admin_get("/page.css"), server.admin_get("/page.js"));
    let size = page.len() + style.len() + script.len();
    assert!(size < MAX_PAGE_BYTES, "{size} bytes");
    assert!(
        head.to_ascii_lowercase().contains(&format!("content-security-policy: {CSP}").to_ascii_lowercase()),
        "{head}"
    );
    let links =
        [attribute_values(&page, "src"), attribute_values(&page, "href"), attribute_values(&page, "action")]
            .concat();
    assert!(links.len() > 10);
    let attribution = "https://db-ip.com";
    assert!(
        page.contains(&format!("<a href=\"{attribution}\"")),
        "the license of the region table requires the link"
    );
    for link in links.into_iter().filter(|link| *link != attribution) {
        assert!(!link.contains("//") || link.starts_with("data:"), "{link}");
    }
    assert!(
        !style.contains("url(")
            && !style.contains("@import")
            && !script.contains("//w")
            && !script.contains("http")
    );
    assert!(
        !page.contains(" style=") && !page.contains("<style") && !page.contains(" onclick="),
        "the CSP forbids inline styles and handlers"
    );

    let json_links = page
        .split("<a class=\"twin\"")
        .skip(1)
        .map(|rest| attribute_values(rest, "href")[0].replace("&amp;", "&"));
    let json_links: Vec<String> = json_links.collect();
    for path in &json_links {
        get_json(&server, path);
    }
    for view in ["/status", "/map", "/nodes", "/explain", "/events", "/overrides"] {
        assert!(json_links.iter().any(|link| link.starts_with(view)), "{view} is not in {json_links:?}");
    }
}

#[test]
fn untrusted_text_is_html_escaped() {
    let payload = "\"'><script>alert(1)</script><img src=x onerror=alert(1)>";
    let target = json!({
        "node": payload, "address": payload, "check": payload, "verdict": "down", "counts_as": "down", "cause": payload, "warning": payload,
        "age_s": 1, "held_down_for_s": null, "override": { "verdict": payload, "why": payload },
    });
    let alert = json!({ "alert": payload, "summary": payload, "since": payload, "more": [payload], "labels": { "cluster": payload } });
    let view = |explanation| DashboardData {
        params: DashboardParams::parse(&format!(
            "name={payload}&client={payload}&map={payload}&problem={payload}"
        )),
        status: parse_status(json!({
            "server": payload, "viewers": payload, "headline": payload, "wrong": [alert, alert], "services": [{ "service": payload }],
            "clusters": [{ "cluster": payload, "region": payload, "targets": [target] }],
            "overrides": [{ "target": payload, "verdict": payload, "why": payload, "who": payload }],
        })),
        map: Err(payload.into()),
        explanation: Some(explanation),
        events: vec![json!({ "at": payload, "kind": payload, "what": payload })],
        recorded: Default::default(),
        drill: Some(
            serde_json::from_value(
                json!({ "state": "over", "why": payload, "addresses": [{ "address": payload }] }),
            )
            .unwrap(),
        ),
        timestamp: payload.into(),
        has_operate_token: true,
    };
    let text = || payload.to_owned();
    let node = ExplainedNode {
        node: text(),
        address: text(),
        verdict: payload,
        cause: text(),
        pinned: text(),
        ..Default::default()
    };
    let cluster = ExplainedCluster {
        cluster: text(),
        pool_status: payload,
        why: text(),
        nodes: vec![node],
        ..Default::default()
    };
    let explanation = AnswerExplanation {
        service: text(),
        family: payload,
        client: text(),
        place: text(),
        source_data: vec![text()],
        rule: text(),
        cluster: Some(text()),
        reason: payload,
        list: vec![cluster],
        ..Default::default()
    };
    for explanation in [Ok(explanation), Err(payload.into())] {
        let mut data = view(explanation);
        // The overview, the cluster's detail view, and filters that match nothing.
        for query in ["", "cluster={}&q={}", "state={}&region={}&sort={}"] {
            if !query.is_empty() {
                data.params = DashboardParams::parse(&query.replace("{}", payload));
            }
            let page = render_dashboard(&data).into_string();
            assert!(page.matches("&lt;script&gt;alert(1)").count() > 15);
            assert!(!page.contains("<script>") && !page.contains("<img") && !page.contains("\"'>"), "{page}");
        }
    }
}

#[test]
fn query_lookup_mentions_a_hold_down() {
    let node = ExplainedNode {
        verdict: "down",
        cause: "status: 503".into(),
        held_down_s: Some(12),
        ..Default::default()
    };
    let cluster = ExplainedCluster { nodes: vec![node], ..Default::default() };
    let explanation = AnswerExplanation { list: vec![cluster], ..Default::default() };

    let data = DashboardData { explanation: Some(Ok(explanation)), ..empty_view() };
    assert!(render_dashboard(&data).into_string().contains("hold-down ends in 12 s"));
}

#[test]
fn full_node_is_named_but_stays_healthy() {
    let mut target = target_json("sin-1", "up");
    target["full"] = true.into();
    let cluster = json!({ "cluster": "sin", "used": true, "reported_load": 0.6, "targets": [target] });
    let mut data = DashboardData { status: parse_status(json!({ "clusters": [cluster] })), ..empty_view() };
    assert!(render_dashboard(&data).into_string().contains("sin-1 is full and gets no new clients"));

    data.params = DashboardParams::parse("cluster=sin&state=healthy");
    assert!(render_dashboard(&data).into_string().contains("full, gets no new clients"));
}

/// Derives what `json` omits from the results of its targets.
fn parse_status(json: Value) -> ServerStatus {
    let mut status: ServerStatus = serde_json::from_value(json).unwrap();
    for cluster in status.clusters.iter_mut().filter(|cluster| cluster.nodes.is_empty()) {
        for target in cluster.targets.iter_mut().filter(|target| target.health == Default::default()) {
            target.health = target.local.clone();
        }

        for targets in cluster.targets.chunk_by(|a, b| a.node == b.node) {
            let kind =
                targets[0].active_override.as_ref().and_then(|active| OverrideKind::parse(&active.verdict));
            let states: Vec<_> = targets
                .iter()
                .map(|target| if kind.is_some() { target.health.verdict } else { target.counts_as })
                .collect();
            let state = DisplayState::from_address_states(&states, kind, targets[0].drain);
            cluster.nodes.push(NodeStatus { node: targets[0].node.clone(), state, ..NodeStatus::default() });
        }
        cluster.state =
            DisplayState::from_node_states(&Vec::from_iter(cluster.nodes.iter().map(|node| node.state)));
    }

    for cluster in &mut status.clusters {
        if cluster.site.is_empty() {
            cluster.site = cluster.cluster.clone();
        }
        for node in &mut cluster.nodes {
            node.machine = MachineId::from_configured(&Node::new(
                &format!("{}/{}", cluster.site, node.node),
                Vec::new(),
            ));
        }
    }
    status
}

/// Renders the dashboard for the given `/status` and `/map` data.
fn render_with_status(json: Value, map: Result<CoverageMap, String>) -> String {
    render_dashboard(&DashboardData { status: parse_status(json), map, ..empty_view() }).into_string()
}

/// Returns a view with no data and no filters.
fn empty_view() -> DashboardData {
    let (params, timestamp) = (DashboardParams::default(), "2026-12-17T03:12:10.000Z".into());
    DashboardData {
        params,
        status: ServerStatus::default(),
        map: Err("no map".into()),
        explanation: None,
        events: Vec::new(),
        recorded: Default::default(),
        drill: None,
        timestamp,
        has_operate_token: false,
    }
}

/// Returns a routing map with no clusters or countries.
fn empty_map() -> CoverageMap {
    CoverageMap {
        service: "play.live.example.com.".into(),
        family: "A",
        queries: 0,
        clusters: Vec::new(),
        unanswered: 0.0,
        dead: 0.0,
        countries: Vec::new(),
        places: Vec::new(),
        land: Vec::new(),
    }
}

/// Returns the part of `page` between `from` and `to`. Panics if either is missing.
fn text_between<'p>(page: &'p str, from: &str, to: &str) -> &'p str {
    let (_, rest) = page.split_once(from).unwrap_or_else(|| panic!("`{from}` is not in {page}"));
    rest.split_once(to).unwrap_or_else(|| panic!("`{to}` is not in {rest}")).0
}

/// Returns a probe target in the JSON format of `/status`.
fn target_json(node: &str, verdict: &str) -> Value {
    let cause = (verdict == "down").then_some("connect: refused");
    json!({
        "node": node, "address": "192.0.2.11", "check": "edge", "verdict": verdict, "counts_as": verdict, "cause": cause, "age_s": 60,
    })
}

#[test]
fn down_node_forced_up_by_an_override_is_visible_in_the_cluster_list() {
    let mut forced_up = target_json("sin-1", "down");
    (forced_up["counts_as"], forced_up["override"]) =
        ("up".into(), json!({ "verdict": "up", "why": "the probe errs" }));
    let clusters = json!([{ "cluster": "sin", "targets": [forced_up, target_json("sin-2", "up")] }]);
    let page = render_with_status(json!({ "clusters": clusters }), Err("no map".into()));
    let sin = text_between(&page, "id=\"cluster-sin\"", "</tbody>");
    assert!(sin.contains("sin-1 forced up") && sin.contains("2 of 2 nodes"), "{sin}");
}

#[test]
fn headline_reports_what_is_down_and_the_impact_on_viewers() {
    let alert = |stage: &str, cluster: &str| json!({ "alert": "ClusterDown", "severity": "critical", "stage": stage, "summary": "no address up", "viewers": "are sent farther", "labels": { "cluster": cluster } });
    let headline = "Cluster sin is down: 0/2 nodes healthy (connect: refused)";
    let status = json!({
        "server": "ns1", "viewers": "All services have healthy nodes", "headline": headline,
        "wrong": [alert("firing", "sin")], "alerts": [alert("firing", "sin"), alert("ending", "fra")],
    });
    let map = empty_map();
    let answered = render_with_status(status.clone(), Ok(map.clone()));
    let problems = text_between(&answered, "<section id=\"wrong\"", "</section>");
    assert!(problems.contains(&format!("<h2>{headline} ")), "{problems}");
    assert!(
        problems.contains("All services have healthy nodes.") && problems.contains("clients are rerouted"),
        "{problems}"
    );
    assert!(
        problems.contains("All clients that reach play.live.example.com over IPv4 get healthy nodes."),
        "{problems}"
    );
    assert!(answered.contains("<title>1 problem · ns1</title>"));
    // Resolved alerts are listed separately, and are not marked critical.
    let (active, resolved) = problems.split_once("Resolved</h3>").unwrap();
    assert!(active.contains("critical") && !resolved.contains("critical"), "{problems}");
    let partly = render_with_status(status, Ok(CoverageMap { unanswered: 0.12, ..map }));
    assert!(
        partly.contains(
            "Clients in 12% of the address space get no answer for play.live.example.com over IPv4."
        )
    );
}

#[test]
fn node_addresses_are_listed_once_if_all_of_them_fail() {
    let make_target = |address: &str, check: &str, verdict: &str| {
        let mut target = target_json("sin-1", verdict);
        (target["address"], target["check"]) = (address.into(), check.into());
        target
    };
    let count_mentions = |second_verdict: &str| {
        let targets = [
            make_target("192.0.2.11", "edge", "down"),
            make_target("192.0.2.12", "edge", second_verdict),
            make_target("192.0.2.11", "play", "up"),
            make_target("192.0.2.12", "play", "up"),
        ];
        let clusters = json!([{ "cluster": "sin", "targets": targets }]);
        let (status, params) =
            (parse_status(json!({ "clusters": clusters })), DashboardParams::parse("cluster=sin"));
        render_dashboard(&DashboardData { status, params, ..empty_view() })
            .into_string()
            .matches("192.0.2.11")
            .count()
    };
    assert_eq!([count_mentions("down"), count_mentions("up")], [1, 2]);
}

#[test]
fn simultaneous_events_of_a_cluster_are_merged() {
    let verdict = |id: u64, node: &str, check: &str, to: &str| {
        let (from, cause) = if to == "down" { ("suspect", "connect: refused") } else { ("down", "") };
        json!({
            "id": id, "kind": "verdict", "cluster": "sin", "node": node, "address": "192.0.2.11", "check": check, "from": from, "to": to, "cause": cause,
            "what": format!("sin/{node} 192.0.2.11 by {check}: {from} -> {to}"),
        })
    };
    let alert = json!({
        "id": 1_003, "kind": "alert", "alert": "ClusterDown", "event": "fired", "severity": "critical", "group": "sin", "count": 1,
        "what": "sin has no IPv4 address up",
    });
    let events = vec![
        verdict(1_000, "sin-1", "edge", "down"),
        verdict(1_001, "sin-1", "ingest", "down"),
        verdict(1_002, "sin-2", "edge", "down"),
        alert,
        verdict(200_000, "sin-1", "edge", "up"),
        verdict(200_001, "sin-1", "ingest", "up"),
        verdict(240_000, "sin-2", "edge", "up"),
    ];
    let page = render_dashboard(&DashboardData { events, ..empty_view() }).into_string();
    let events = text_between(&page, "<ol class=\"events\">", "</ol>");
    assert_eq!(events.matches("<li>").count(), 3, "{events}");
    assert!(events.contains("sin-1 and sin-2 in sin are down: connect: refused"), "{events}");
    assert!(events.contains("sin/sin-1 is up again") && !events.contains("no IPv4 address"), "{events}");
    assert!(
        events.contains("sin/sin-2 192.0.2.11 by edge: down\u{a0}→\u{a0}up"),
        "a single event is shown in full: {events}"
    );
}

#[test]
fn healthy_cluster_without_clients_shows_the_reason() {
    let cluster_share = |cluster: &str, clients: f64, unused| ClusterCoverage {
        cluster: cluster.into(),
        place: Some([0.0, 0.0]),
        clients,
        unused,
    };
    let reason = Some(UnusedReason::Outranked);
    let map = CoverageMap {
        clusters: vec![cluster_share("sin", 1.0, None), cluster_share("pdx", 0.0, reason)],
        ..empty_map()
    };
    let cluster = |key: &str| {
        let load = json!({ "assigned": 0.5, "capacity": 1.0, "known": true });
        json!({ "cluster": key, "load": load, "targets": [target_json("a", "up")] })
    };
    let page = render_with_status(json!({ "clusters": [cluster("sin"), cluster("pdx")] }), Ok(map));
    let row_html = |key: &str| text_between(&page, &format!("id=\"cluster-{key}\""), "</tbody>");
    assert!(row_html("pdx").contains("No clients: other clusters rank higher"), "{}", row_html("pdx"));
    assert!(!row_html("sin").contains("No clients"), "{}", row_html("sin"));
    assert!(text_between(&page, "id=\"cluster-table\"", "</thead>").contains(">Load</th>"));
}

#[test]
fn events_show_actor_and_reason_and_do_not_wrap_at_arrows() {
    let events = vec![
        json!({ "kind": "verdict", "what": "sin/sin-1: suspect -> down", "from": "suspect", "to": "down" }),
        json!({
            "kind": "override", "what": "override applied: sin/sin-1 drain", "target": "sin/sin-1", "verdict": "drain", "became": "given",
            "who": "ana", "why": "new disk",
        }),
    ];
    let page = render_dashboard(&DashboardData { events, ..empty_view() }).into_string();
    assert!(page.contains("suspect\u{a0}→\u{a0}down"));
    assert!(page.contains("override applied: sin/sin-1 drain (set by ana: new disk)"));
}

#[test]
fn explanation_starts_with_the_best_cluster_if_it_is_down() {
    let render = |pool_status: &'static str| {
        let list = [("sin", pool_status), ("fra", "up")].map(|(cluster, pool_status)| ExplainedCluster {
            cluster: cluster.into(),
            pool_status,
            skipped: (pool_status == "dead").then_some("down"),
            nodes_in_rotation: usize::from(pool_status == "up"),
            ..Default::default()
        });
        let explanation = AnswerExplanation {
            service: "play.".into(),
            family: "A",
            cluster: Some("fra".into()),
            reason: "load",
            start_rank: 1,
            list: list.into(),
            ..Default::default()
        };
        render_dashboard(&DashboardData { explanation: Some(Ok(explanation)), ..empty_view() }).into_string()
    };
    assert!(
        render("dead")
            .contains("<b id=\"reason\">load</b>: top-ranked cluster sin is down; this is the next")
    );
    assert!(render("up").contains("<b id=\"reason\">load</b>: load balancing"));
}

#[test]
fn estimated_load_is_labeled_and_has_no_bar() {
    let cluster = |key: &str, assigned: f64, capacity: f64, known: bool| {
        let load = json!({ "assigned": assigned, "capacity": capacity, "known": known });
        let reported = (key == "fra").then_some(assigned);
        json!({ "cluster": key, "reported_load": reported, "load": load, "targets": [target_json("a", if key == "jkt" { "down" } else { "up" })] })
    };
    let mut clusters = [
        cluster("sin", 1.45, 1.0, false),
        cluster("fra", 0.98, 1.0, true),
        cluster("jkt", 0.3, 1.0, false),
        cluster("bkk", 0.34, 1.0, true),
    ];
    clusters[1]["load"]["shed_share"] = 0.4.into();
    clusters[3]["load"]["shed_share"] = 0.83.into();
    clusters[3]["load"]["returning"] = true.into();
    let page = render_with_status(json!({ "clusters": clusters }), Err("no map".into()));
    let row_html = |key: &str| text_between(&page, &format!("id=\"cluster-{key}\""), "</tbody>");
    assert!(
        row_html("sin").contains("~145% (estimated)") && !row_html("sin").contains("class=\"bar"),
        "{}",
        row_html("sin")
    );
    assert!(
        row_html("fra").contains("98% used") && row_html("fra").contains("class=\"bar over\""),
        "{}",
        row_html("fra")
    );
    assert!(row_html("jkt").contains(">–<"), "{}", row_html("jkt"));
    assert!(row_html("bkk").contains("no load reports") && !row_html("bkk").contains("34%"));
    assert!(row_html("bkk").contains("shed clients are returning (83% still away)"));
    assert!(row_html("fra").contains("sheds 40% of its clients") && !row_html("sin").contains("sheds"));
}

#[test]
fn drill_recovery_time_is_measured_from_the_end_of_the_drill() {
    let address = json!({ "address": "192.0.2.11", "removed_s": 1.25, "back_s": 14.0 });
    let drill =
        json!({ "state": "over", "ended_s": 10.5, "why": "its time is over", "addresses": [address] });
    let drill = serde_json::from_value(drill).unwrap();
    let page = render_dashboard(&DashboardData { drill: Some(drill), ..empty_view() }).into_string();
    assert!(
        page.contains("<td>1.2 s</td><td>3.5 s</td>"),
        "{}",
        text_between(&page, "<section id=\"drill\"", "</section>")
    );
}

#[test]
fn map_reflects_failover_and_shows_query_origins() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let country_entry = |country: &str| {
        let map = get_json(&server, "/map");
        let countries = map["countries"].as_array().unwrap().clone();
        countries.into_iter().find(|entry| entry["country"] == *country).unwrap_or_else(|| panic!("{map}"))
    };
    // Some networks are split between two countries.
    let dominant_cluster = |country: &str| {
        (country_entry(country)["by"][0][0].clone(), country_entry(country)["by"][0][1].as_f64() > Some(0.99))
    };
    assert_eq!(dominant_cluster("SG"), ("sin".into(), true));
    assert_eq!(dominant_cluster("DE"), ("fra".into(), true));
    (0..3).for_each(|_| drop(server.query(&play_query(SINGAPORE))));
    server.query(&play_query(GERMANY));
    wait_until("queries are on the map", || {
        country_entry("SG")["queries"] == 3 && country_entry("DE")["queries"] == 1
    });

    fixture.backends[0].close();
    fixture.backends[1].close();
    wait_until("Singapore is down", || resolve_play(&server, SINGAPORE) == ["203.0.113.11"]);
    assert_eq!(dominant_cluster("SG"), ("fra".into(), true));
    assert!(
        get_with_headers(&server, "/map?name=nobody.example.", "").1.contains("no service `nobody.example.`")
    );
}

#[test]
fn link_to_a_renamed_service_offers_the_existing_services() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let page = server.admin_get("/?map=old.live.example.com.+A");
    let map = text_between(&page, "<section id=\"map\"", "</section>");
    assert!(map.contains("no service <code>old.live.example.com.</code>"), "{map}");
    assert!(
        map.contains("<option value=\"play.live.example.com. A\">play.live.example.com A</option>"),
        "{map}"
    );
}

#[test]
fn clients_of_down_nodes_are_distinguished_from_unanswered_clients() {
    let mut fixture = ServerFixture::new();
    let strict = SERVICES_TOML.replace("play", "strict") + "all_down = \"servfail\"\n";
    fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}{strict}"));
    let server = fixture.start_warm_server();
    fixture.backends.iter_mut().for_each(MockBackend::close);
    let shares = |service: &str| {
        let map = get_json(&server, &format!("/map?name={service}.live.example.com"));
        ["dead", "unanswered"].map(|key| map[key].as_f64().unwrap())
    };
    let approx_eq = |shares: [f64; 2], expected: [f64; 2]| {
        shares.iter().zip(expected).all(|(share, expected)| (share - expected).abs() < 1e-6)
    };
    wait_until("all nodes are down", || approx_eq(shares("play"), [1.0, 0.0]));
    wait_until("no client gets an answer", || approx_eq(shares("strict"), [0.0, 1.0]));
    let page = |service: &str| server.admin_get(&format!("/?map={service}.live.example.com.+A"));
    assert!(page("play").contains("100% of the address space are sent to nodes that are down for play."));
    assert!(page("strict").contains("100% of the address space get no answer for strict."));
}

#[test]
fn dashboard_accepts_a_token_through_basic_auth_if_reads_require_one() {
    let fixture = ServerFixture::new();
    fixture.write_file("ana.token", "a-long-enough-token\n");
    let auth_config = "read = \"token\"\n[admin.token.ana]\nfile = \"ana.token\"\nrole = \"read\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{auth_config}"));
    let server = fixture.start_server();
    let (head, body) = get_with_headers(&server, "/", "");
    assert!(
        head.contains(" 401 ") && head.to_ascii_lowercase().contains("www-authenticate: basic realm="),
        "{head}"
    );
    assert!(!body.contains("sin"), "{body}");
    // Credentials `ana:a-long-enough-token`, then a wrong token.
    assert!(
        get_with_headers(&server, "/", "Authorization: Basic YW5hOmEtbG9uZy1lbm91Z2gtdG9rZW4=\r\n")
            .0
            .contains(" 200 ")
    );
    assert!(get_with_headers(&server, "/", "Authorization: Basic YW5hOndyb25n\r\n").0.contains(" 401 "));
}

#[test]
fn dashboard_cli_and_api_share_the_same_summary_and_list_every_alert() {
    let mut fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[alert]\nhold = \"100ms\"\n"));
    let server = fixture.start_warm_server();
    let wait_for_summary = |viewers: &str, headline: &str| {
        wait_until(headline, || {
            let (page, api) = (server.admin_get("/"), get_json(&server, "/status"));
            let text = server.cli_stdout(&["status", "--format", "text"]);
            let is_active = |alert: &&Value| alert["stage"] == "firing" || alert["stage"] == "pending";
            let mut alerts = api["alerts"].as_array().unwrap().iter().filter(is_active);
            let problems = api["wrong"].to_string();
            alerts.all(|alert| problems.contains(&alert["summary"].to_string()))
                && page.contains(&format!("<h2>{headline}"))
                && page.contains(&format!("<p>{viewers}.</p>"))
                && text.starts_with(&format!("{viewers}. {headline}"))
                && (api["viewers"] == viewers && api["headline"].as_str().unwrap().starts_with(headline))
        });
    };
    wait_for_summary("All services have healthy nodes", "No problems: 3 nodes, 0 down");
    fixture.backends[0].close();
    wait_for_summary("All services have healthy nodes", "Node sin/sin-1 is down");
    fixture.backends[1].close();
    wait_for_summary(
        "All services have healthy nodes",
        "Cluster sin is down: 0/2 nodes healthy (connect: refused)",
    );
    fixture.backends[2].close();
    let service = "play.live.example.com";
    // The headline depends on how quickly all nodes failed.
    wait_for_summary(&format!("Clients of {service} are routed to unhealthy nodes"), "");
}
