//! Tests load balancing, expectations and status while an RTT table changes.

use steerdns_core::observability::path_text::describe_paths_to_cluster;

use super::*;
use crate::support::sim_server::{mark_down, mark_up};

const HEADER: &str = "from,cluster,ms,recent_delay_ms\n";
/// The first byte of Indonesia's addresses.
const INDONESIA: u8 = 64;

fn files_with_table(policy: &str, rows: &str) -> MemoryFiles {
    let mut files = config_files(&format!("rtt = \"../rtt.csv\"\n{policy}"), "");
    files.insert("rtt.csv", &format!("{HEADER}{rows}"));
    files
}

/// Reranks for `seconds`, while Indonesia's audience is 130% of a cluster and each other country's is 20%.
fn rerank_during_peak(sim: &mut SimServer, reranker: &mut Reranker, seconds: u32) {
    for _ in 0..seconds {
        let counts = count_networks(sim, INDONESIA, 256);
        let used = ["sin", "jkt", "bkk", "fra"].map(|key| {
            let own = if key == "jkt" { 0.0 } else { 0.2 };
            own + 1.3 * f64::from(counts.get(key).copied().unwrap_or(0)) / 256.0
        });
        rerank_with_loads(sim, reranker, used, 1);
    }
}

fn start_shedding() -> (SimServer, Reranker) {
    let mut sim = start_all_up(&files_with_table("", "ID,jkt,10,\nID,sin,20,\n"));
    let mut reranker = Reranker::default();
    rerank_during_peak(&mut sim, &mut reranker, 200);
    (sim, reranker)
}

#[test]
fn new_table_keeps_shed_clients_where_they_are_unless_they_cannot_reach_that_cluster() {
    let (mut sim, mut reranker) = start_shedding();
    let shed = count_by_cluster(&sim, INDONESIA);
    assert!(shed["sin"] > 400, "{shed:?}");

    // Other RTTs, and another country's trouble.
    sim.reload(&files_with_table(
        "",
        "ID,jkt,11,\nID,sin,19,\nID,bkk,400,\nID,fra,200,\nDE,jkt,10200,timeout\n",
    ))
    .unwrap();
    assert_eq!(count_by_cluster(&sim, INDONESIA), shed, "immediately after the reload");
    let (mut unchanged, mut unchanged_reranker) = start_shedding();
    unchanged.reload(&files_with_table("", "ID,jkt,10,\nID,sin,20,\n")).unwrap();
    rerank_during_peak(&mut sim, &mut reranker, 30);
    rerank_during_peak(&mut unchanged, &mut unchanged_reranker, 30);
    assert_eq!(count_by_cluster(&sim, INDONESIA), count_by_cluster(&unchanged, INDONESIA));

    sim.reload(&files_with_table("", "ID,jkt,10,\nID,sin,10020,timeout\n")).unwrap();
    for second in 0..120 {
        assert!(!count_networks(&sim, INDONESIA, 256).contains_key("sin"), "after {second} s");
        rerank_during_peak(&mut sim, &mut reranker, 1);
    }
    let shed = count_by_cluster(&sim, INDONESIA);
    assert!(f64::from(shed["jkt"]) / 4096.0 * 1.3 < 1.0, "{shed:?}");
}

#[test]
fn slow_start_of_the_only_reachable_cluster_sends_nobody_to_the_other() {
    let policy = "rtt = \"../rtt.csv\"\nclusters = [\"sin\", \"jkt\"]\n";
    for (rows, is_kept) in [("ID,sin,10020,timeout\n", true), ("ID,sin,20,\n", false)] {
        let clusters = CLUSTERS.replace("capacity = 100", "ramp = \"30s\"");
        let mut files = config_files_with_clusters(&clusters, policy, "");
        files.insert("rtt.csv", &format!("{HEADER}{rows}"));
        let mut sim = start_all_up(&files);
        sim.advance(Duration::from_secs(60));
        mark_down(&mut sim, "jkt");
        assert_eq!(count_by_cluster(&sim, INDONESIA), all_clients_at("sin"));

        mark_up(&mut sim, "jkt");
        sim.advance(Duration::from_secs(5));
        assert_eq!(count_by_cluster(&sim, INDONESIA) == all_clients_at("jkt"), is_kept, "{rows}");
    }
}

#[test]
fn path_penalty_does_not_stop_shedding_or_promote_an_unreachable_cluster() {
    let mut sim = start_all_up(&files_with_table("quality = {}\n", "ID,sin,10020,timeout\n"));
    let mut reranker = Reranker::default();
    for _ in 0..90 {
        let loads =
            vec![load_report(&sim, "jkt", 1.3), load_report(&sim, "sin", 0.1), load_report(&sim, "fra", 0.1)];
        rerank_once(
            &mut sim,
            &mut reranker,
            &RerankMeasurements { loads, ..path_measurements([0.0, 0.0, 900.0, 0.0]) },
        );
    }

    let counts = count_by_cluster(&sim, INDONESIA);
    assert!(counts.contains_key("fra") && !counts.contains_key("sin"), "{counts:?}");
}

#[test]
fn expectation_ignores_temporary_trouble_but_not_usual_rtts_or_rules() {
    let to_singapore = "rule = [{ from = { country = [\"ID\"] }, prefer = [\"sin\", \"jkt\"] }]\n";
    for client in ["{ country = [\"ID\"] }", "\"64.1.1.0/24\""] {
        for (policy, rows, answer, is_met) in [
            ("", "ID,jkt,90,80\nID,sin,20,\n", "sin", true),
            ("", "ID,jkt,10010,timeout\n", "sin", true),
            ("", "ID,jkt,90,\nID,sin,20,\n", "sin", false),
            ("", "ID,jkt,120,30\nID,sin,20,\n", "sin", false),
            // The trouble must not hide a rule that moves the market once it ends.
            (to_singapore, "ID,sin,10020,timeout\n", "jkt", false),
        ] {
            let mut files = files_with_table(policy, rows);
            assert_eq!(count_by_cluster(&start_all_up(&files), INDONESIA), all_clients_at(answer), "{rows}");

            let expectation = format!("[[expect]]\nname = \"s\"\nclient = {client}\ngets = [\"jkt\"]\n");
            files.insert("zones/x.test.expect.toml", &expectation);
            let results = files.load().unwrap().expectations;
            assert_eq!(
                (results.passed, results.failures.is_empty()),
                (usize::from(is_met), is_met),
                "{client} {rows}"
            );
        }
    }
}

#[test]
fn why_lines_and_status_name_the_trouble() {
    let mut files = files_with_table("", "");
    let rows = ["AS64500;-6;107,sin,10020,9,ID,timeout", "-6;107,sin,100,30,ID,80", "3;99,sin,20,5,ID,"];
    let more = ["14;100,sin,90,20,TH,60", "AS64501;14;100,sin,95,8,TH,60", "64.0.0.0/2,jkt,10010,,,timeout"];
    let header = "from,cluster,ms,networks,only_in,recent_delay_ms";
    files.insert("rtt.csv", &format!("{header}\n{}\n{}\n", rows.join("\n"), more.join("\n")));
    let sim = start_all_up(&files);
    let plan = &sim.snapshot.plan;

    let note = |key: &str| describe_paths_to_cluster(plan, plan.inventory.find_id(key).unwrap());
    let blocked_first = "AS64500 in ID cannot reach sin, part of ID needs 80 ms more than usual to reach sin";
    assert_eq!((note("sin"), note("fra")), (Some(format!("{blocked_first} and 1 more")), None));

    let client = IpAddr::from([INDONESIA, 1, 1, 1]);
    let explanation =
        explain_route(&sim.snapshot, &plan.routes[0], None, client, sim.now, &ExplainContext::default());
    let lines = explanation.to_short_lines();
    assert!(lines.contains(&"path jkt is unreachable for this client".into()), "{lines:?}");
}
