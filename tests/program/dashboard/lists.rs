//! Tests the dashboard's lists: their order, search, filters and pages, and the labels in their rows.

use serde_json::{Value, json};

use super::{MAX_PAGE_BYTES, empty_map, empty_view, parse_status, target_json, text_between};
use steerdns_core::authority::impact::coverage_map::{ClusterCoverage, CoverageMap};
use steerdns_io::admin::dashboard::{DashboardData, DashboardParams, render_dashboard};

/// Renders the dashboard for the `/status` data in `status` and the query string `query`.
fn render(status: &Value, query: &str) -> String {
    let (status, params) = (parse_status(status.clone()), DashboardParams::parse(query));
    render_dashboard(&DashboardData { status, params, ..empty_view() }).into_string()
}

/// Returns a cluster in the JSON format of `/status`, with one node for each of `verdicts`.
fn cluster_json(name: &str, region: &str, verdicts: &[&str]) -> Value {
    let targets = verdicts.iter().zip(1..).map(|(verdict, n)| target_json(&format!("{name}-{n}"), verdict));
    json!({ "cluster": name, "region": region, "targets": targets.collect::<Vec<_>>() })
}

/// Returns the names in the dashboard's list of `kind`, which is `cluster` or `node`.
fn listed<'p>(page: &'p str, kind: &str) -> Vec<&'p str> {
    let marker = format!("id=\"{kind}-");
    let tags = page.split("<tbody ").skip(1).filter_map(|rest| rest.split('>').next());
    tags.filter_map(|tag| tag.split_once(&marker)?.1.split('"').next()).collect()
}

/// Returns the markup of the row of the cluster or node whose HTML ID is `id`.
fn row<'p>(page: &'p str, id: &str) -> &'p str {
    text_between(page, &format!("id=\"{id}\""), "</tbody>")
}

/// Returns a status with a healthy cluster, one that is partially down, and one that is down.
fn outage() -> Value {
    json!({ "clusters": [
        cluster_json("ams", "europe", &["up", "up"]),
        cluster_json("fra", "europe", &["up", "down"]),
        cluster_json("sin", "asia", &["down", "down"]),
    ] })
}

#[test]
fn clusters_with_problems_come_first_and_filters_combine() {
    for (query, expected) in [
        ("", "sin fra ams"),
        ("sort=name", "ams fra sin"),
        ("state=problems", "sin fra"),
        ("state=healthy", "ams"),
        ("region=europe", "fra ams"),
        ("region=europe&state=problems", "fra"),
        ("q=EUROPE", "fra ams"),
        ("q=ams/ams-2", "ams"),
        ("q=refused+europe", "fra"),
        ("q=nothing", ""),
        ("state=invalid", ""),
    ] {
        assert_eq!(listed(&render(&outage(), query), "cluster").join(" "), expected, "{query}");
    }
    assert!(render(&outage(), "q=nothing").contains("0 of 3 clusters."));
}

#[test]
fn totals_count_degraded_clusters_as_in_rotation_and_use_the_labels_of_the_table() {
    let mut status = outage();
    status["clusters"][0]["targets"][0]["override"] = json!({ "verdict": "drain", "why": "disk" });
    let page = render(&status, "");
    let tile = text_between(&page, "Clusters in rotation", "</div>");
    assert!(tile.contains("<b>2</b> of 3"), "{tile}");
    for (cluster, label) in [("ams", "partially out of rotation"), ("fra", "partially down"), ("sin", "down")]
    {
        assert!(tile.contains(&format!(">1 {label}</a>")), "{tile}");
        assert!(row(&page, &format!("cluster-{cluster}")).contains(&format!("</svg>{label}</span>")));
    }
}

#[test]
fn tables_come_before_the_graphs() {
    for (query, table) in [("", "clusters"), ("cluster=fra", "nodes")] {
        let page = render(&outage(), query);
        let position = |id: &str| page.find(&format!("<section id=\"{id}\"")).unwrap();
        assert!(position(table) < position("graphs"), "{query}");
    }
}

#[test]
fn nodes_are_listed_only_in_the_detail_view() {
    assert!(listed(&render(&outage(), ""), "node").is_empty());
    assert_eq!(listed(&render(&outage(), "cluster=fra"), "node"), ["fra-2", "fra-1"]);
    assert_eq!(listed(&render(&outage(), "cluster=fra&state=healthy"), "node"), ["fra-1"]);
    assert!(render(&outage(), "cluster=removed").contains("no cluster named <code>removed</code>"));
}

#[test]
fn shares_are_labeled_and_a_failed_cluster_shows_where_its_traffic_went() {
    let mut status = outage();
    status["clusters"][0]["share"] = json!({ "fraction": 0.041, "of": "address-space" });
    status["clusters"][1]["share"] = json!({ "fraction": 0.46, "of": "queries" });
    status["clusters"][2]["share"] = json!({ "fraction": 0.07, "of": "queries" });
    status["clusters"][2]["failover"] = json!({
        "before": { "fraction": 0.4, "of": "queries" }, "to_of": "queries",
        "to": [{ "cluster": "fra", "fraction": 0.75 }, { "cluster": "ams", "fraction": 0.25 }],
    });
    let page = render(&status, "");
    for (id, expected) in [
        ("cluster-ams", "4.1% <span class=\"quiet\">of address space"),
        ("cluster-fra", "46% <span class=\"quiet\">of queries"),
        ("cluster-sin", "had 40% <span class=\"quiet\">of queries"),
        ("cluster-sin", "Its queries now go to <a href=\"/?cluster=fra\">fra</a> (75%), "),
    ] {
        assert!(row(&page, id).contains(expected), "{}", row(&page, id));
    }
    assert!(render(&status, "cluster=ams").contains(">sin</a> (25% of its queries)"));
}

#[test]
fn cluster_or_node_above_its_capacity_is_not_shown_as_up() {
    let loaded = |name: &str, assigned: f64, known: bool| {
        let mut cluster = cluster_json(name, "europe", &["up"]);
        cluster["load"] = json!({ "assigned": assigned, "capacity": 1.0, "known": known });
        cluster["reported_load"] = json!(known.then_some(assigned));
        cluster["targets"][0]["load"] = assigned.into();
        cluster
    };
    let status = json!({ "clusters": [loaded("ams", 1.0, true), loaded("fra", 2.2, true), loaded("lhr", 2.2, false)] });
    let page = render(&status, "");
    assert_eq!(listed(&page, "cluster"), ["fra", "lhr", "ams"]);
    assert!(row(&page, "cluster-ams").contains("</svg>up</span>"));
    assert!(row(&page, "cluster-fra").contains("</svg>overloaded</span>"));
    assert!(row(&page, "cluster-lhr").contains("</svg>may be overloaded</span>"));
    assert!(row(&render(&status, "cluster=fra"), "node-fra-1").contains("</svg>overloaded</span>"));
}

#[test]
fn backticks_in_messages_are_shown_as_code() {
    let message = "run `steerdns clear`";
    let mut status = outage();
    status["clusters"][2]["targets"][0]["cause"] = message.into();
    status["headline"] = message.into();
    status["wrong"] = json!([{ "summary": message, "more": [message], "labels": { "cluster": "sin" } }]);
    status["withdrawn"] = json!({ "since": "now", "who": "ana", "why": message });
    status["fleet"] = json!({ "outside": message });
    for query in ["", "cluster=sin"] {
        let page = render(&status, query);
        assert!(page.contains("run <code>steerdns clear</code>") && !page.contains('`'), "{page}");
    }
}

#[test]
fn headline_distinguishes_warnings_from_critical_problems() {
    for (severity, class) in [("warning", "\"verdict ill minor\""), ("critical", "\"verdict ill\"")] {
        let problem = json!({ "alert": "P", "severity": severity, "viewers": "are sent farther" });
        let page = render(&json!({ "wrong": [problem] }), "");
        assert!(page.contains(class), "{page}");
    }
}

#[test]
fn problems_have_pages_and_a_search() {
    let problem =
        |n: u32| json!({ "alert": format!("P{n}"), "severity": "warning", "summary": format!("fault {n};") });
    let status = json!({ "wrong": (1..=12).map(problem).collect::<Vec<_>>() });
    let shown = |query: &str| {
        let page = render(&status, query);
        (1..=12).filter(|n| page.contains(&format!("fault {n};"))).collect::<Vec<u32>>()
    };
    assert_eq!(shown(""), [1, 2, 3, 4, 5]);
    assert_eq!(shown("problems=3"), [11, 12]);
    assert_eq!(shown("problem=warning+p7"), [7]);
}

#[test]
fn unreachable_nameservers_come_first_and_differences_are_named() {
    let servers = json!([
        { "server": "ns1", "heard": true, "version": "0.2.0" },
        { "server": "ns2", "heard": true, "differs": ["files"], "lacks": 2, "version": "0.1.0" },
        { "server": "ns3", "heard": false },
    ]);
    let page = render(&json!({ "fleet": { "differ": ["files"], "servers": servers } }), "");
    let rows: Vec<&str> =
        text_between(&page, "<section id=\"fleet\"", "</section>").split("<tbody").collect();
    assert!(rows[1].contains("ns3") && rows[1].contains("never seen") && !rows[1].contains("different"));
    assert!(rows[2].contains("this nameserver"), "{}", rows[2]);
    assert!(rows[3].contains("0.1.0") && rows[3].contains("behind by 2 changes, different configuration"));
    assert!(!rows[0].contains("Probe region"), "an empty column is omitted");

    let tile = text_between(&page, "Reachable nameservers", "</div>");
    assert!(
        tile.contains(">ns3: unreachable<") && tile.contains(">ns2: behind by") && !tile.contains("ns1"),
        "{tile}"
    );
}

#[test]
fn fleet_with_local_overrides_is_not_shown_as_in_sync() {
    let render_fleet = |ours: u64, theirs: u64| {
        let server =
            |name: &str, count: u64| json!({ "server": name, "heard": true, "local_overrides": count });
        render(&json!({ "fleet": { "servers": [server("ns1", ours), server("ns2", theirs)] } }), "")
    };
    let page = render_fleet(0, 0);
    assert!(page.contains(">in sync<") && !page.contains("Out of sync") && !page.contains("local override"));
    for (page, row) in [(render_fleet(2, 0), 1), (render_fleet(0, 2), 2)] {
        assert!(page.contains(&format!(">ns{row}: 2 local overrides</a>")), "{page}");
        let section = text_between(&page, "<section id=\"fleet\"", "</section>");
        let rows: Vec<&str> = section.split("<tbody").collect();
        assert!(rows[0].contains("Out of sync: local overrides."), "{section}");
        assert!(rows[row].contains("2 local overrides") && !rows[row].contains("in sync"), "{section}");
    }
}

#[test]
fn page_stays_small_when_500_clusters_and_5000_nodes_are_down() {
    let names: Vec<String> = (0..500).map(|n| format!("c{n}")).collect();
    let for_each = |make: fn(&str) -> Value| names.iter().map(|name| make(name)).collect::<Vec<_>>();
    let status = parse_status(json!({
        "clusters": for_each(|name| cluster_json(name, "europe", &["down"; 10])),
        "services": for_each(|name| json!({ "service": format!("{name}.live.example.com.") })),
        "overrides": for_each(|name| json!({ "target": name, "verdict": "drain" })),
        "wrong": for_each(|name| json!({ "alert": "ClusterDown", "summary": name, "labels": { "cluster": name } })),
    }));
    let coverage =
        |name: &String| ClusterCoverage { cluster: name.clone(), place: None, clients: 0.0, unused: None };
    let map = Ok(CoverageMap { clusters: names.iter().map(coverage).collect(), ..empty_map() });
    let mut data = DashboardData { status, map, ..empty_view() };
    for (query, first) in [("", "c0"), ("page=2", "c25"), ("page=999", "c475"), ("q=refused", "c0")] {
        data.params = DashboardParams::parse(query);
        let page = render_dashboard(&data).into_string();
        let clusters = listed(&page, "cluster");
        assert_eq!((clusters.len(), clusters[0]), (25, first), "{query}");
        assert!(page.len() < MAX_PAGE_BYTES, "{} bytes", page.len());
        assert!(page.contains("Markers show 40 of 500 clusters"));
    }
}

#[test]
fn cluster_page_lists_alerts_and_drills_by_their_targets() {
    let alert = |target: &str, what: &str| {
        json!({
            "kind": "alert", "alert": "ClusterLimited", "event": "fired", "severity": "warning", "group": "a", "count": 1,
            "targets": [target], "what": what,
        })
    };
    let drill = |kill: &str, what: &str| json!({ "kind": "drill", "kill": kill, "who": "ana", "what": what });
    let events = vec![
        alert("sin", "own"),
        drill("fra, region:asia", "own"),
        alert("fra", "not sin"),
        drill("fra", "not sin"),
    ];
    let status = parse_status(json!({ "clusters": [cluster_json("sin", "asia", &["up"])] }));
    let params = DashboardParams::parse("cluster=sin");
    let page = render_dashboard(&DashboardData { status, params, events, ..empty_view() }).into_string();
    let events = text_between(&page, "<ol class=\"events\">", "</ol>");
    assert_eq!([events.matches("<li>").count(), events.matches(">own<").count()], [2, 2], "{events}");
}

#[test]
fn shedding_cluster_shows_destinations_that_add_up_to_100_percent() {
    let mut status =
        json!({ "clusters": [cluster_json("sin", "asia", &["up"]), cluster_json("jkt", "asia", &["up"])] });
    let destinations = [("jkt", 0.456), ("bkk", 0.356), ("sgn", 0.188)]
        .map(|(cluster, fraction)| json!({ "cluster": cluster, "fraction": fraction }));
    status["clusters"][0]["load"] = json!({ "capacity": 1.0, "shed_share": 0.78, "shed_to": destinations });

    let page = render(&status, "");
    for expected in ["sheds 78%", ">jkt</a> (46%)", ">bkk</a> (36%)", ">sgn</a> (18%)"] {
        assert!(row(&page, "cluster-sin").contains(expected), "{}", row(&page, "cluster-sin"));
    }
    assert!(render(&status, "cluster=jkt").contains(">sin</a> (46% of its shed clients)"));
}

#[test]
fn cluster_that_sheds_or_has_an_overloaded_node_needs_attention() {
    let cluster = |name: &str, second_node: &str, first_load: f64, shed_share: f64| {
        let mut cluster = cluster_json(name, "asia", &["up", second_node]);
        cluster["load"] = json!({ "capacity": 1.0, "known": true, "shed_share": shed_share });
        cluster["reported_load"] = 0.9.into();
        cluster["targets"][0]["load"] = first_load.into();
        cluster
    };
    let mut status = json!({ "clusters": [
        cluster("bkk", "down", 1.5, 0.0),
        cluster("fra", "up", 0.9, 0.0),
        cluster("jkt", "up", 1.5, 0.0),
        cluster("sgn", "up", 0.9, 0.5),
        cluster("sin", "up", 1.0, 0.98),
        cluster("syd", "up", 0.9, 0.05),
    ] });
    for index in [3, 5] {
        status["clusters"][index]["load"]["returning"] = true.into();
    }
    status["clusters"][4]["targets"][1]["override"] = json!({ "verdict": "drain", "why": "disk" });

    for query in ["state=overloaded", "state=problems"] {
        assert_eq!(listed(&render(&status, query), "cluster"), ["bkk", "jkt", "sgn", "sin"], "{query}");
    }
}

#[test]
fn node_in_hold_down_is_not_shown_as_failing() {
    let mut status = outage();
    status["clusters"][1]["targets"][1]["only_held_down"] = true.into();
    status["wrong"] = json!([{ "alert": "NodeDown", "labels": { "cluster": "fra", "node": "fra-2" } }]);
    let page = render(&status, "");
    assert!(
        row(&page, "cluster-fra").contains("hold-down") && !row(&page, "cluster-fra").contains("refused")
    );
    assert!(text_between(&page, "<section id=\"wrong\"", "</section>").contains("hold-down"));
    assert!(render(&status, "cluster=fra").contains("last error: <q>connect: refused"));
}

#[test]
fn site_is_one_row_that_opens_to_its_roles() {
    let part = |name: &str, verdict: &str| json!({ "cluster": name, "site": "lhr", "targets": [target_json("a", verdict), target_json(name, verdict)] });
    let status = json!({ "clusters": [part("lhr-edge", "up"), part("lhr-ingest", "down")] });
    for query in ["", "state=down", "q=edge"] {
        assert_eq!(listed(&render(&status, query), "cluster"), ["lhr"], "{query}");
    }

    let page = render(&status, "");
    for expected in
        ["</svg>down</span>", "(lhr-ingest)", "2 of 3 nodes", "href=\"/?cluster=lhr\"", "connect: refused"]
    {
        assert!(row(&page, "cluster-lhr").contains(expected), "{}", row(&page, "cluster-lhr"));
    }
    assert_eq!(listed(&render(&status, "cluster=lhr"), "cluster"), ["lhr-edge", "lhr-ingest"]);
}

#[test]
fn search_finds_a_cluster_by_its_city() {
    let mut status = outage();
    status["clusters"][1]["place"] = json!([50.11, 8.68]);
    status["clusters"][2]["place"] = json!([1.35, 103.82]);
    assert_eq!(listed(&render(&status, "q=singap"), "cluster"), ["sin"]);
    assert_eq!(listed(&render(&status, "q=Frankfurt"), "cluster"), ["fra"]);
}

#[test]
fn override_of_one_role_can_be_cleared_from_the_row_of_its_site() {
    let part = |name: &str| json!({ "cluster": name, "site": "lhr", "targets": [target_json("a", "up")] });
    let status = parse_status(json!({
        "clusters": [part("lhr-edge"), part("lhr-ingest")],
        "overrides": [{ "target": "lhr-ingest", "verdict": "drain", "why": "disk" }],
    }));
    let data = DashboardData { status, has_operate_token: true, ..empty_view() };

    let page = render_dashboard(&data).into_string();
    let site = row(&page, "cluster-lhr");
    assert!(site.contains("action=clear&amp;target=lhr-ingest&amp;at=now"), "{site}");
}

#[test]
fn site_with_a_failed_role_shows_the_share_that_it_still_serves() {
    let status = json!({ "clusters": [
        {
            "cluster": "lhr-edge", "site": "lhr", "targets": [target_json("a", "up")],
            "share": { "fraction": 0.46, "of": "queries" },
        },
        {
            "cluster": "lhr-ingest", "site": "lhr", "targets": [target_json("a", "down")],
            "failover": { "before": { "fraction": 0.12, "of": "queries" }, "to_of": "queries", "to": [] },
        },
    ] });

    let page = render(&status, "");
    let site = row(&page, "cluster-lhr");
    assert!(site.contains("class=\"share\">46% ") && site.contains(">lhr-ingest</a>: had 12% "), "{site}");
}

#[test]
fn legend_of_healthy_nodes_counts_a_machine_with_several_roles_once() {
    let part = |name: &str, verdict: &str| json!({ "cluster": name, "site": "lhr", "targets": [target_json("a", "up"), target_json("b", verdict)] });
    let page = render(&json!({ "clusters": [part("lhr-edge", "up"), part("lhr-ingest", "down")] }), "");
    let graph = text_between(&page, "id=\"graph-nodes\"", "</ul>");
    assert_eq!(text_between(graph, "<b>", "</b>"), "1", "{graph}");
}

#[test]
fn differences_that_are_still_propagating_are_not_named_at_the_top() {
    let servers = json!([
        { "server": "ns1", "heard": true },
        { "server": "ns2", "heard": true, "differs": ["records", "verdicts"] },
    ]);
    let page = render(&json!({ "fleet": { "servers": servers } }), "");
    assert!(!text_between(&page, "Reachable nameservers", "</div>").contains("ns2"));
    assert!(text_between(&page, "<section id=\"fleet\"", "</section>").contains("different dynamic records"));
}

#[test]
fn site_shows_the_reported_load_of_one_role_instead_of_the_estimate_for_another() {
    let estimate = json!({ "assigned": 60.0, "capacity": 100.0, "known": false });
    let status = json!({ "clusters": [
        { "cluster": "lhr-edge", "site": "lhr", "targets": [target_json("a", "up")], "reported_load": 0.17 },
        { "cluster": "lhr-ingest", "site": "lhr", "targets": [target_json("a", "up")], "load": estimate },
    ] });

    let page = render(&status, "");
    let site = row(&page, "cluster-lhr");
    assert!(site.contains("17% used") && !site.contains("estimated"), "{site}");
}
