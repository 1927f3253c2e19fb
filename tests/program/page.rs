//! The operators' page without a browser: it agrees with the other reports, stays small, loads nothing from elsewhere, and escapes all
//! markup.
#![cfg(unix)]

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::ask::Question;
use crate::support::served::{Served, until};
use crate::support::site::{Backend, GERMANY, SERVER, SERVICES, SINGAPORE, World, play, played};
use serde_json::{Value, json};
use steerdns::insight::status::ServerStatus;
use steerdns::io::admin::dashboard::{CSP, DashboardData, DashboardParams, render_dashboard};
use steerdns::serving::impact::coverage_map::{ClusterCoverage as ServedBy, CoverageMap};

/// The largest size of the page with everything that it loads, in octets.
const SIZE_MAX: usize = 150_000;
const QUESTION: &str = "name=play.live.example.com&type=A&client=11.0.1.7";

fn json_at(served: &Served, path: &str) -> Value {
    serde_json::from_str(&served.get(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The head and body of a response to a request with these headers.
fn asked(served: &Served, path: &str, headers: &str) -> (String, String) {
    let mut stream = TcpStream::connect(served.admin.unwrap()).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{headers}\r\n").as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// The values of an attribute in all tags.
fn attributes<'p>(page: &'p str, name: &str) -> Vec<&'p str> {
    let beginning = format!(" {name}=\"");
    page.split(&*beginning).skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

#[test]
fn the_page_the_command_the_api_dig_and_the_log_tell_the_same_reason() {
    let mut world = World::new();
    let served = world.serve_warm();
    world.backends[0].close();
    world.backends[1].close();
    until("Singapore is down", || played(&served, SINGAPORE) == ["203.0.113.11"]);

    let api = json_at(&served, &format!("/explain?{QUESTION}"));
    assert_eq!((&api["cluster"], &api["reason"]), (&json!("fra"), &json!("next")));
    let of_sin = api["list"].as_array().unwrap().iter().find(|listed| listed["cluster"] == "sin").unwrap();
    let cause = of_sin["nodes"][0]["cause"].as_str().unwrap();
    assert!(cause.contains("refused"), "{cause}");

    let told = served.run(&["explain", "play.live.example.com", "--client", "11.0.1.7"]);
    let told = String::from_utf8(told.stdout).unwrap();
    assert!(told.contains("answer   fra (next)") && told.contains(cause), "the command: {told}");

    let dig = served.ask(&Question::new("_why.play.live.example.com.", "TXT").subnet(SINGAPORE));
    let dig: Vec<String> = dig.message.answers.iter().map(|record| record.data.to_string()).collect();
    let tells = |words: &str| dig.iter().any(|line| line.contains(words));
    assert!(tells("answer fra (next)") && tells(cause), "dig: {dig:?}");

    let page = served.get(&format!("/?{QUESTION}"));
    for words in ["<b>fra</b> answers play.live.example.com A", "<b id=\"reason\">next</b>", cause] {
        assert!(page.contains(words), "the page: `{words}` is not in {page}");
    }
    let log = served.log();
    let says = |line: &Value| line.to_string().contains("sin-1") && line.to_string().contains(cause);
    assert!(log.iter().any(says), "the log: {log:#?}");
    assert!(served.metric("steerdns_answers_total{service=\"play.live.example.com.\",cluster=\"fra\",region=\"\",reason=\"next\"}") >= 1.0);
}

#[test]
fn the_page_is_small_and_loads_nothing_from_elsewhere_and_every_view_has_its_json() {
    let world = World::new();
    let served = world.serve_warm();
    let (head, page) = asked(&served, &format!("/?{QUESTION}"), "");
    let (style, script) = (served.get("/page.css"), served.get("/page.js"));
    let size = page.len() + style.len() + script.len();
    assert!(size < SIZE_MAX, "{size} octets");
    assert!(
        head.to_ascii_lowercase().contains(&format!("content-security-policy: {CSP}").to_ascii_lowercase()),
        "{head}"
    );
    let loaded = [attributes(&page, "src"), attributes(&page, "href"), attributes(&page, "action")].concat();
    assert!(loaded.len() > 10);
    let attribution = "https://db-ip.com";
    assert!(
        page.contains(&format!("<a href=\"{attribution}\"")),
        "the license of the region table requires the link"
    );
    for link in loaded.into_iter().filter(|link| *link != attribution) {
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
        "the policy forbids them"
    );

    let twins =
        page.split("<a class=\"twin\"").skip(1).map(|rest| attributes(rest, "href")[0].replace("&amp;", "&"));
    let twins: Vec<String> = twins.collect();
    for path in &twins {
        json_at(&served, path);
    }
    for view in ["/status", "/map", "/nodes", "/explain", "/events", "/overrides"] {
        assert!(twins.iter().any(|twin| twin.starts_with(view)), "{view} is not in {twins:?}");
    }
}

#[test]
fn what_a_node_says_is_text_and_never_markup() {
    let evil = "\"'><script>alert(1)</script><img src=x onerror=alert(1)>";
    let target = json!({
        "node": evil, "address": evil, "check": evil, "verdict": "down", "counts_as": "down", "cause": evil, "warning": evil,
        "age_s": 1, "held_down_for_s": null, "override": { "verdict": evil, "why": evil },
    });
    let alert = json!({ "alert": evil, "summary": evil, "since": evil, "more": [evil], "labels": { "cluster": evil } });
    let view = |explained| DashboardData {
        params: DashboardParams {
            name: evil.into(),
            client: evil.into(),
            rtype: evil.into(),
            map: evil.into(),
        },
        status: status(json!({
            "server": evil, "viewers": evil, "headline": evil, "wrong": [alert, alert], "services": [{ "service": evil }],
            "clusters": [{ "cluster": evil, "region": evil, "targets": [target] }],
            "overrides": [{ "target": evil, "verdict": evil, "why": evil, "who": evil }],
        })),
        map: Err(evil.into()),
        explanation: Some(explained),
        events: vec![json!({ "at": evil, "kind": evil, "what": evil })],
        drill: Some(json!({ "state": "over", "why": evil, "addresses": [{ "address": evil }] })),
        timestamp: evil.into(),
    };
    let node =
        json!({ "node": evil, "address": evil, "verdict": evil, "age_s": 1, "cause": evil, "pinned": evil });
    let explained = json!({
        "service": evil, "family": evil, "client": evil, "place": evil, "known": [evil], "rule": evil, "cluster": evil, "reason": evil,
        "answer": [evil], "list": [{ "cluster": evil, "standing": evil, "why": evil, "nodes": [node] }],
    });
    for explained in [Ok(explained), Err(evil.into())] {
        let page = render_dashboard(&view(explained)).into_string();
        assert!(page.matches("&lt;script&gt;alert(1)").count() > 20);
        assert!(!page.contains("<script>") && !page.contains("<img") && !page.contains("\"'>"), "{page}");
    }
}

fn status(json: Value) -> ServerStatus {
    serde_json::from_value(json).unwrap()
}

/// The page for this `/status` and `/map`.
fn page_of(json: Value, map: Result<CoverageMap, String>) -> String {
    render_dashboard(&DashboardData { status: status(json), map, ..view() }).into_string()
}

/// A view without any filter.
fn view() -> DashboardData {
    let (asked, at) = (DashboardParams::default(), "2026-12-17T03:12:10.000Z".into());
    DashboardData {
        params: asked,
        status: ServerStatus::default(),
        map: Err("no map".into()),
        explanation: None,
        events: Vec::new(),
        drill: None,
        timestamp: at,
    }
}

/// An empty map.
fn territory() -> CoverageMap {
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

/// The part of the page between two texts.
fn between<'p>(page: &'p str, from: &str, to: &str) -> &'p str {
    let (_, rest) = page.split_once(from).unwrap_or_else(|| panic!("`{from}` is not in {page}"));
    rest.split_once(to).unwrap_or_else(|| panic!("`{to}` is not in {rest}")).0
}

/// A target, as in `/status`.
fn target(node: &str, verdict: &str) -> Value {
    let cause = (verdict == "down").then_some("connect: refused");
    json!({
        "node": node, "address": "192.0.2.11", "check": "edge", "verdict": verdict, "counts_as": verdict, "cause": cause, "age_s": 60,
    })
}

#[test]
fn a_dead_node_that_an_override_holds_up_is_seen_in_the_list_of_clusters() {
    let mut held = target("sin-1", "down");
    (held["counts_as"], held["override"]) =
        ("up".into(), json!({ "verdict": "up", "why": "the probe errs" }));
    let clusters = json!([{ "cluster": "sin", "targets": [held, target("sin-2", "up")] }]);
    let page = page_of(json!({ "clusters": clusters }), Err("no map".into()));
    let sin = between(&page, "<details id=\"cluster-sin\"", "</details>");
    assert!(sin.starts_with(" open"), "{sin}");
    assert!(sin.contains("held up") && sin.contains("2 of 2 nodes"), "{sin}");
}

#[test]
fn the_headline_says_what_is_down_and_what_that_means_for_viewers() {
    let alert = |stage: &str, cluster: &str| json!({ "alert": "ClusterDown", "severity": "critical", "stage": stage, "summary": "no address up", "viewers": "are sent farther", "labels": { "cluster": cluster } });
    let headline = "sin is down: 0 of 2 nodes, connect: refused";
    let status = json!({
        "server": "ns1", "viewers": "Viewers are served", "headline": headline,
        "wrong": [alert("firing", "sin")], "alerts": [alert("firing", "sin"), alert("ending", "fra")],
    });
    let map = territory();
    let answered = page_of(status.clone(), Ok(map.clone()));
    let wrong = between(&answered, "<section id=\"wrong\"", "</section>");
    assert!(wrong.contains("<h2>sin is down: 0 of 2 nodes, connect: refused "), "{wrong}");
    assert!(wrong.contains("Viewers are served.") && wrong.contains("viewers are sent farther"), "{wrong}");
    assert!(wrong.contains("Every client of play.live.example.com A gets nodes that are up."), "{wrong}");
    assert!(answered.contains("<title>1 wrong · ns1</title>"));
    // Ended alerts are listed separately, and are not critical.
    let (standing, over) = wrong.split_once("Over</h3>").unwrap();
    assert!(standing.contains("critical") && !over.contains("critical"), "{wrong}");
    let partly = page_of(status, Ok(CoverageMap { unanswered: 0.12, ..map }));
    assert!(partly.contains("12 % of the clients of play.live.example.com A get no answer."));
}

#[test]
fn the_addresses_of_a_node_are_told_once_where_all_of_them_fail() {
    let of = |address: &str, check: &str, verdict: &str| {
        let mut target = target("sin-1", verdict);
        (target["address"], target["check"]) = (address.into(), check.into());
        target
    };
    let told = |second: &str| {
        let targets = [
            of("192.0.2.11", "edge", "down"),
            of("192.0.2.12", "edge", second),
            of("192.0.2.11", "play", "up"),
            of("192.0.2.12", "play", "up"),
        ];
        let clusters = json!([{ "cluster": "sin", "targets": targets }]);
        page_of(json!({ "clusters": clusters }), Err("no map".into())).matches("192.0.2.11").count()
    };
    assert_eq!([told("down"), told("up")], [1, 2]);
}

#[test]
fn what_happens_to_a_cluster_at_once_is_told_once() {
    let verdict = |id: u64, node: &str, check: &str, to: &str| {
        let (from, cause) = if to == "down" { ("suspect", "connect: refused") } else { ("down", "") };
        json!({
            "id": id, "kind": "verdict", "cluster": "sin", "node": node, "check": check, "from": from, "to": to, "cause": cause,
            "what": format!("sin/{node} 192.0.2.11 by {check}: {from} -> {to}"),
        })
    };
    let alert =
        json!({ "id": 1_003, "kind": "alert", "alert": "ClusterDown", "what": "sin has no IPv4 address up" });
    let events = vec![
        verdict(1_000, "sin-1", "edge", "down"),
        verdict(1_001, "sin-1", "ingest", "down"),
        verdict(1_002, "sin-2", "edge", "down"),
        alert,
        verdict(200_000, "sin-1", "edge", "up"),
        verdict(200_001, "sin-1", "ingest", "up"),
        verdict(400_000, "sin-2", "edge", "up"),
    ];
    let page = render_dashboard(&DashboardData { events, ..view() }).into_string();
    let events = between(&page, "<ol class=\"events\">", "</ol>");
    assert_eq!(events.matches("<li>").count(), 3, "{events}");
    assert!(events.contains("sin-1 and sin-2 of sin are down: connect: refused"), "{events}");
    assert!(events.contains("sin/sin-1 is up again") && !events.contains("no IPv4 address"), "{events}");
    assert!(
        events.contains("sin/sin-2 192.0.2.11 by edge: down\u{a0}→\u{a0}up"),
        "one alone is told whole: {events}"
    );
}

#[test]
fn a_cluster_that_is_up_and_gets_nobody_says_why() {
    let served = |cluster: &str, clients: f64, unused| ServedBy {
        cluster: cluster.into(),
        place: Some([0.0, 0.0]),
        clients,
        unused,
    };
    let why = Some("other clusters are better for nearly all clients");
    let map =
        CoverageMap { clusters: vec![served("sin", 1.0, None), served("pdx", 0.0, why)], ..territory() };
    let cluster = |key: &str| {
        let load = json!({ "assigned": 0.5, "capacity": 1.0, "known": true });
        json!({ "cluster": key, "load": load, "targets": [target("a", "up")] })
    };
    let page = page_of(json!({ "clusters": [cluster("sin"), cluster("pdx")] }), Ok(map));
    let of = |key: &str| between(&page, &format!("<details id=\"cluster-{key}\""), "</summary>");
    assert!(of("pdx").contains("No viewers: other clusters are better"), "{}", of("pdx"));
    assert!(!of("sin").contains("No viewers"), "{}", of("sin"));
    assert!(between(&page, "<div class=\"columns\"", "</div>").contains("<span>Load</span>"));
}

#[test]
fn what_happened_says_by_whom_and_why_and_keeps_arrows_in_their_line() {
    let events = vec![
        json!({ "kind": "verdict", "what": "sin/sin-1: suspect -> down", "from": "suspect", "to": "down" }),
        json!({ "kind": "override", "what": "override given: sin/sin-1 drain", "who": "ana", "why": "new disk" }),
    ];
    let page = render_dashboard(&DashboardData { events, ..view() }).into_string();
    assert!(page.contains("suspect\u{a0}→\u{a0}down"));
    assert!(page.contains("override given: sin/sin-1 drain, set by ana: new disk"));
}

#[test]
fn an_explanation_begins_with_the_best_cluster_where_that_is_down() {
    let explained = |standing: &str| {
        let list =
            json!([{ "cluster": "sin", "standing": standing }, { "cluster": "fra", "standing": "up" }]);
        let told =
            json!({ "service": "play.", "family": "A", "cluster": "fra", "reason": "load", "list": list });
        render_dashboard(&DashboardData { explanation: Some(Ok(told)), ..view() }).into_string()
    };
    assert!(
        explained("dead")
            .contains("<b id=\"reason\">load</b>: sin, the best, is down; this slot begins here")
    );
    assert!(explained("up").contains("<b id=\"reason\">load</b>: this slot begins here"));
}

#[test]
fn load_that_is_assumed_raises_no_alarm() {
    let cluster = |key: &str, assigned: f64, capacity: f64, known: bool| {
        let load = json!({ "assigned": assigned, "capacity": capacity, "known": known });
        json!({ "cluster": key, "load": load, "targets": [target("a", if key == "jkt" { "down" } else { "up" })] })
    };
    let clusters =
        [cluster("sin", 1.45, 1.0, false), cluster("fra", 0.98, 1.0, true), cluster("jkt", 0.3, 1.0, false)];
    let page = page_of(json!({ "clusters": clusters }), Err("no map".into()));
    let of = |key: &str| between(&page, &format!("<details id=\"cluster-{key}\""), "</summary>");
    assert!(of("sin").contains("~145 %, assumed") && !of("sin").contains("class=\"bar"), "{}", of("sin"));
    assert!(of("fra").contains("98 % full") && of("fra").contains("class=\"bar over\""), "{}", of("fra"));
    assert!(of("jkt").contains(">–<"), "{}", of("jkt"));
}

#[test]
fn after_a_drill_an_address_is_back_so_long_after_its_end() {
    let address = json!({ "address": "192.0.2.11", "removed_s": 1.25, "back_s": 14.0 });
    let drill =
        json!({ "state": "over", "ended_s": 10.5, "why": "its time is over", "addresses": [address] });
    let page = render_dashboard(&DashboardData { drill: Some(drill), ..view() }).into_string();
    assert!(
        page.contains("<td>1.2 s</td><td>3.5 s</td>"),
        "{}",
        between(&page, "<section id=\"drill\"", "</section>")
    );
}

#[test]
fn the_map_follows_the_dead_and_tells_where_queries_come_from() {
    let mut world = World::new();
    let served = world.serve_warm();
    let of = |country: &str| {
        let map = json_at(&served, "/map");
        let countries = map["countries"].as_array().unwrap().clone();
        countries.into_iter().find(|part| part["country"] == *country).unwrap_or_else(|| panic!("{map}"))
    };
    // Some networks are split between two countries.
    let most =
        |country: &str| (of(country)["by"][0][0].clone(), of(country)["by"][0][1].as_f64() > Some(0.99));
    assert_eq!(most("SG"), ("sin".into(), true));
    assert_eq!(most("DE"), ("fra".into(), true));
    (0..3).for_each(|_| drop(served.ask(&play(SINGAPORE))));
    served.ask(&play(GERMANY));
    until("queries are on the map", || of("SG")["queries"] == 3 && of("DE")["queries"] == 1);

    world.backends[0].close();
    world.backends[1].close();
    until("Singapore is down", || played(&served, SINGAPORE) == ["203.0.113.11"]);
    assert_eq!(most("SG"), ("fra".into(), true));
    assert!(
        asked(&served, "/map?name=nobody.example.", "").1.contains("no service is called `nobody.example.`")
    );
}

#[test]
fn a_link_to_a_service_that_is_called_otherwise_now_leads_to_those_that_there_are() {
    let world = World::new();
    let served = world.serve_warm();
    let page = served.get("/?map=old.live.example.com.+A");
    let map = between(&page, "<section id=\"map\"", "</section>");
    assert!(map.contains("no service is called `old.live.example.com.`"), "{map}");
    assert!(
        map.contains("<option value=\"play.live.example.com. A\">play.live.example.com A</option>"),
        "{map}"
    );
}

#[test]
fn who_gets_dead_nodes_is_told_apart_from_who_gets_no_answer() {
    let mut world = World::new();
    let strict = SERVICES.replace("play", "strict") + "all_down = \"servfail\"\n";
    world.write("zones/live.example.com.toml", &format!("{SERVICES}{strict}"));
    let served = world.serve_warm();
    world.backends.iter_mut().for_each(Backend::close);
    let shares = |service: &str| {
        let map = json_at(&served, &format!("/map?name={service}.live.example.com"));
        ["dead", "unanswered"].map(|key| map[key].as_f64().unwrap())
    };
    let is = |shares: [f64; 2], expected: [f64; 2]| {
        shares.iter().zip(expected).all(|(share, expected)| (share - expected).abs() < 1e-6)
    };
    until("all nodes are down", || is(shares("play"), [1.0, 0.0]));
    until("nobody answers", || is(shares("strict"), [0.0, 1.0]));
    let page = |service: &str| served.get(&format!("/?map={service}.live.example.com.+A"));
    assert!(page("play").contains("100 % of the clients of play.live.example.com A get nodes that are down"));
    assert!(page("strict").contains("100 % of the clients of strict.live.example.com A get no answer"));
}

#[test]
fn a_browser_shows_the_token_that_its_user_types_where_looking_takes_one() {
    let world = World::new();
    world.write("ana.token", "a-long-enough-token\n");
    let closed = "read = \"token\"\n[admin.token.ana]\nfile = \"ana.token\"\nrole = \"read\"\n";
    world.write("steerdns.toml", &format!("{SERVER}{closed}"));
    let served = world.serve();
    let (head, body) = asked(&served, "/", "");
    assert!(
        head.contains(" 401 ") && head.to_ascii_lowercase().contains("www-authenticate: basic realm="),
        "{head}"
    );
    assert!(!body.contains("sin"), "{body}");
    // `ana:a-long-enough-token`, and a wrong one.
    assert!(
        asked(&served, "/", "Authorization: Basic YW5hOmEtbG9uZy1lbm91Z2gtdG9rZW4=\r\n").0.contains(" 200 ")
    );
    assert!(asked(&served, "/", "Authorization: Basic YW5hOndyb25n\r\n").0.contains(" 401 "));
}

#[test]
fn the_page_status_and_the_api_begin_with_the_same_sentences_whatever_fails_and_each_alert_is_on_their_list()
{
    let mut world = World::new();
    world.write("steerdns.toml", &format!("{SERVER}[alert]\nhold = \"100ms\"\n"));
    let served = world.serve_warm();
    let all_say = |viewers: &str, headline: &str| {
        until(headline, || {
            let (page, api) = (served.get("/"), json_at(&served, "/status"));
            let text = served.told(&["status", "--format", "text"]);
            let stands = |alert: &&Value| alert["stage"] == "firing" || alert["stage"] == "pending";
            let mut alerts = api["alerts"].as_array().unwrap().iter().filter(stands);
            let wrong = api["wrong"].to_string();
            alerts.all(|alert| wrong.contains(&alert["summary"].to_string()))
                && page.contains(&format!("<h2>{headline}"))
                && page.contains(&format!("<p>{viewers}.</p>"))
                && text.starts_with(&format!("{viewers}. {headline}"))
                && (api["viewers"] == viewers && api["headline"].as_str().unwrap().starts_with(headline))
        });
    };
    all_say("Viewers are served", "All is well: 3 nodes, none of them down");
    world.backends[0].close();
    all_say("Viewers are served", "sin/sin-1 is down");
    world.backends[1].close();
    all_say("Viewers are served", "sin is down: 0 of 2 nodes, connect: refused");
    world.backends[2].close();
    let service = "play.live.example.com";
    // The headline depends on how soon all have failed.
    all_say(&format!("Viewers of {service} get dead addresses"), "");
}
