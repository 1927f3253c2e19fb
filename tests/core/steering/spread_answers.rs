//! Tests how `diff` and `check` report the clients that `spread_answers` sends to more distant clusters.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use steerdns_config::diagnostic::{Severity, render};
use steerdns_core::authority::impact::change::{ChangeReport, DiffSide};
use steerdns_core::authority::impact::map_overlay::MapOverlays;
use steerdns_core::authority::snapshot::Snapshot;

use crate::alerts::alert_conditions::config_files;
use crate::support::sim_server::MemoryFiles;

const CLUSTERS: &str = "[check.edge]\nkind = \"tcp\"\nport = 80\n\
    [cluster.sin]\nplace = [1.35, 103.82]\nnode = { sin-1 = [\"192.0.2.11\"] }\n\
    [cluster.fra]\nplace = [50.11, 8.68]\nnode = { fra-1 = [\"192.0.2.21\"] }\n\
    [cluster.gru]\nplace = [-23.55, -46.63]\nnode = { gru-1 = [\"192.0.2.31\"] }\n";

/// Returns a configuration whose only service uses `clusters` and has this `spread_answers`.
fn spread_config(clusters: &[&str], spread_answers: u8) -> MemoryFiles {
    let mut files = config_files(CLUSTERS);
    let service = format!(
        "[service.play]\ncheck = \"edge\"\nclusters = {clusters:?}\nspread_answers = {spread_answers}\n"
    );
    files.insert("zones/live.example.com.toml", &service);
    files
}

/// Compares two configurations like `steerdns diff`.
fn compare(configs: [MemoryFiles; 2], answer_counts: Option<&BTreeMap<Arc<str>, u64>>) -> ChangeReport {
    let versions = configs.map(|files| {
        let loaded = files.load().unwrap();
        (Snapshot::all_up(Arc::new(loaded.plan)), loaded.geo_data.build_location_table())
    });
    let side = |index: usize| DiffSide {
        snapshot: &versions[index].0,
        locations: &versions[index].1,
        zones: &[],
        format_record: &render::format_record,
    };
    ChangeReport::new(&side(0), &side(1), answer_counts, &mut MapOverlays::new(side(1).locations))
}

/// Reports a change of `spread_answers` for a service that uses `clusters`.
fn change_spread(clusters: &[&str], before: u8, after: u8) -> ChangeReport {
    compare([before, after].map(|spread| spread_config(clusters, spread)), None)
}

fn assert_near(actual: f64, expected: f64) {
    assert!((actual - expected).abs() < 1e-6, "{actual} is not {expected}");
}

#[test]
fn raising_spread_answers_moves_half_of_each_clusters_clients_farther() {
    let change = change_spread(&["sin", "fra"], 1, 2);
    assert_near(change.moved, 0.5);
    let moves = &change.moves[0].moves;
    let mut paths: Vec<_> = moves.iter().map(|entry| (entry.from.as_deref(), entry.to.as_deref())).collect();
    paths.sort_unstable();
    assert_eq!(paths, [(Some("fra"), Some("sin")), (Some("sin"), Some("fra"))]);
    for movement in moves {
        assert!(movement.added_ms.unwrap().median > 0.0 && !movement.countries.is_empty(), "{movement:?}");
    }
    assert_eq!(json!(change)["moves"][0]["spread_answers"], json!({ "was": 1, "is": 2 }));
}

#[test]
fn lowering_spread_answers_returns_clients_to_their_nearest_cluster() {
    let change = change_spread(&["sin", "fra"], 2, 1);
    assert_near(change.moved, 0.5);
    assert!(change.moves[0].moves.iter().all(|movement| movement.added_ms.unwrap().median < 0.0));
}

#[test]
fn moved_share_follows_the_number_of_clusters_in_an_answer() {
    let all = ["sin", "fra", "gru"];
    assert_near(change_spread(&all, 1, 3).moved, 2.0 / 3.0);
    assert_near(change_spread(&all, 2, 3).moved, 1.0 / 3.0);
    assert_near(change_spread(&all, 3, 2).moved, 1.0 / 3.0);
    assert_near(change_spread(&all[..2], 1, 8).moved, 0.5);
    for (clusters, before, after) in [(&all[..1], 1, 2), (&all[..], 3, 8), (&all[..], 2, 2)] {
        let change = change_spread(clusters, before, after);
        assert!(change.moves.is_empty(), "{clusters:?}, {before} to {after}: {change:?}");
    }
}

#[test]
fn a_new_second_cluster_takes_clients_although_it_is_not_their_nearest() {
    let reached_share = |spread| {
        let configs = [spread_config(&["sin"], spread), spread_config(&["sin", "fra"], spread)];
        compare(configs, None).moved
    };
    // Half of the clients that stay nearest to Singapore also reach Frankfurt.
    let nearest = reached_share(1);
    assert_near(reached_share(2), nearest + (1.0 - nearest) / 2.0);
}

#[test]
fn queries_are_attributed_to_the_cluster_that_came_first() {
    let counts = BTreeMap::from([(Arc::<str>::from("sin"), 1000)]);
    let change = compare([2, 1].map(|spread| spread_config(&["sin", "fra"], spread)), Some(&counts));
    let queries_to = |cluster: &str| {
        let movement = change.moves[0].moves.iter().find(|entry| entry.to.as_deref() == Some(cluster));
        movement.unwrap().part.queries.unwrap()
    };
    assert!(queries_to("sin") > 0.0);
    assert_near(queries_to("fra"), 0.0);
}

#[test]
fn text_and_markdown_explain_why_clients_may_move() {
    let change = change_spread(&["sin", "fra"], 1, 2);
    assert_eq!(
        change.summary(),
        "up to 50.0% of the clients of play.live.example.com. may move to another cluster"
    );
    let (text, markdown) = (change.format_text(), change.format_markdown());
    assert!(text.contains("sin -> fra") && text.contains("added RTT"), "{text}");
    assert!(markdown.contains("| sin | fra |"), "{markdown}");
    for report in [text, markdown] {
        assert!(report.contains("from 1 to 2") && report.contains("resolvers shuffle records"), "{report}");
    }
}

#[test]
fn check_has_a_note_on_the_key_only_above_one() {
    let notes = |spread| {
        let diagnostics = spread_config(&["sin", "fra", "gru"], spread).load().unwrap().diagnostics;
        diagnostics.into_iter().filter(|note| note.message.contains("spread_answers")).collect::<Vec<_>>()
    };
    assert!(notes(1).is_empty());
    let notes = notes(3);
    let [note] = &notes[..] else { panic!("{notes:?}") };
    assert_eq!(note.severity, Severity::Note);
    let line = render::render_diagnostics(&notes, render::DiagnosticFormat::Short);
    assert!(line.contains("live.example.com.toml:4:1: note: ") && line.contains("up to 67%"), "{line}");
    assert!(line.contains("over IPv6"), "{line}");
}
