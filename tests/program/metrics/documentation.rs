//! Compares docs/metrics.md, the Grafana dashboard and the Prometheus rules with the metrics that a server
//! exports.

use std::collections::{BTreeMap, BTreeSet};

use crate::support::full_stats::{send_varied_queries, start_busy_server};
use crate::support::generated_page::assert_page_is_current;
use crate::support::read_repo_file;
use crate::support::server_process::wait_until_with_details;

/// Maps a metric name to its type and label names. The labels are `None` if the metric has no samples yet.
type MetricSchemas = BTreeMap<String, (String, Option<BTreeSet<String>>)>;

/// Returns the text of each span between backticks.
fn code_spans(text: &str) -> impl Iterator<Item = String> {
    text.split('`').skip(1).step_by(2).map(ToOwned::to_owned)
}

/// Parses the metrics in the tables of docs/metrics.md.
fn documented_metrics() -> MetricSchemas {
    let page = read_repo_file("docs/metrics.md");
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    let metric = |row: &str| {
        let mut cells = row.split('|').skip(1);
        let name = code_spans(cells.next().unwrap()).next().unwrap();
        let kind = cells.next().unwrap().trim().to_owned();
        (name, (kind, Some(code_spans(cells.next().unwrap()).collect())))
    };
    rows.map(metric).collect()
}

/// Parses the metrics in the Prometheus text format.
fn parse_exposition(text: &str) -> MetricSchemas {
    let mut metrics = MetricSchemas::new();
    for line in text.lines() {
        if let Some(head) = line.strip_prefix("# TYPE ") {
            let (name, kind) = head.split_once(' ').unwrap();
            metrics.insert(name.into(), (kind.into(), None));
        } else if !line.starts_with('#') {
            let (sample, _) = line.rsplit_once(' ').unwrap();
            let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
            let labels = labels.split(',').filter_map(|label| label.split_once("=\"")).map(|(key, _)| key);
            let labels = labels.filter(|key| *key != "le").map(ToOwned::to_owned).collect();
            let metric = metrics.get_mut(metric_family(name)).unwrap_or_else(|| panic!("{line}: no TYPE"));
            metric.1 = Some(labels);
        }
    }
    metrics
}

/// Returns docs/metrics.md with the help text from `exposition` as the description of each metric.
fn page_with_exported_help(exposition: &str) -> String {
    let help: BTreeMap<&str, &str> =
        exposition.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' ')).collect();
    let update_row = |line: &str| match line.strip_prefix("| `").and_then(|row| row.split_once('`')) {
        Some((name, _)) => {
            let (description_start, _) = line.match_indices('|').nth(3).unwrap();
            format!("{}| {} |\n", &line[..description_start], help[name])
        }
        None => format!("{line}\n"),
    };
    read_repo_file("docs/metrics.md").lines().map(update_row).collect()
}

/// Strips the histogram suffix from a series name. Other names are returned unchanged.
fn metric_family(name: &str) -> &str {
    ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name)
}

#[test]
fn metrics_page_is_up_to_date() {
    let (_fixture, server) = start_busy_server();
    send_varied_queries(&server);
    let documented = documented_metrics();
    let names = |metrics: &MetricSchemas| metrics.keys().cloned().collect::<BTreeSet<_>>();
    let all = names(&documented);
    // Load metrics appear only after the first balancing step.
    let scrape = || parse_exposition(&server.admin_get("/metrics"));
    let describe_difference = || {
        format!(
            "only documented or only exported: {:?}",
            names(&scrape()).symmetric_difference(&all).collect::<Vec<_>>()
        )
    };
    wait_until_with_details(
        "the page lists the exported metrics",
        || names(&scrape()) == all,
        describe_difference,
    );
    let mut without_samples = Vec::new();
    for (name, (kind, labels)) in scrape() {
        let (doc_kind, doc_labels) = &documented[&name];
        assert_eq!((&name, &kind), (&name, doc_kind));
        match labels {
            Some(_) => assert_eq!((&name, &labels), (&name, doc_labels)),
            None => without_samples.push(name),
        }
    }
    // Network paths are evaluated only after a while, no node here has a certificate, no zone is dynamic,
    // there is no eviction hook, inventory or load report, and the fleet has no other server.
    let may_be_empty = [
        "steerdns_certificate_expiry_seconds",
        "steerdns_dynamic_records",
        "steerdns_evictions_total",
        "steerdns_fleet_heard",
        "steerdns_inventory_fetched_timestamp_seconds",
        "steerdns_inventory_fetches_total",
        "steerdns_inventory_nodes",
        "steerdns_load_reported_ratio",
        "steerdns_updates_total",
        "steerdns_way_loss_ratio",
        "steerdns_way_rise_seconds",
    ];
    assert!(without_samples.iter().all(|name| may_be_empty.contains(&&**name)), "{without_samples:?}");
    assert_page_is_current("docs/metrics.md", &page_with_exported_help(&server.admin_get("/metrics")));
}

#[test]
fn answers_are_counted_by_zone_service_cluster_and_reason() {
    let (_fixture, server) = start_busy_server();
    send_varied_queries(&server);
    let responses = |labels: &str| {
        let (zone, rcode) = labels.split_once(' ').unwrap();
        let labels = format!("{{zone=\"{zone}\",proto=\"udp\",family=\"ipv4\",rcode=\"{rcode}\"}}");
        server.metric(&format!("steerdns_dns_responses_total{labels}"))
    };
    assert_eq!(
        responses("live.example.com. NOERROR"),
        5.0,
        "steered, behind an alias, a wildcard's, a referral"
    );
    assert_eq!(responses("live.example.com. NXDOMAIN"), 1.0);
    assert_eq!(responses("none REFUSED"), 1.0);
    let play_labels = "service=\"play.live.example.com.\",cluster=\"fra\",region=\"here\"";
    let answers = |reason: &str| {
        server.metric_sum_with_label(
            "steerdns_answers_total",
            &format!("{{{play_labels},reason=\"{reason}\"}}"),
        )
    };
    // After the first balancing step (one runs every second), the reason for Singapore's clients changes from
    // `next` to `load`.
    let rerouted = answers("next") + answers("load");
    assert!(rerouted >= 1.0, "for Singapore, where nobody is left:\n{}", server.admin_get("/metrics"));
    assert_eq!(rerouted + answers("first"), 3.0);
    assert_eq!(server.metric_sum("steerdns_answers_total"), 3.0);
}

#[test]
fn dashboard_and_rules_use_only_documented_metrics() {
    let documented = documented_metrics();
    for file in ["docs/grafana.json", "docs/prometheus-rules.yml", "docs/security.md"] {
        let text = read_repo_file(file);
        let tokens = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let named: BTreeSet<&str> = tokens.filter(|token| token.starts_with("steerdns_")).collect();
        assert!(named.len() > 2, "{file}: {named:?}");
        for name in named {
            assert!(documented.contains_key(metric_family(name)), "{file}: there is no `{name}`");
        }
    }
}
