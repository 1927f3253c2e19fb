//! Compares docs/metrics.md, the dashboard and the rules with a server's metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::support::busy::{ask, busy};
use crate::support::served::until_or;

/// Metrics by name: kind and labels; `None`: no value at present.
type Metrics = BTreeMap<String, (String, Option<BTreeSet<String>>)>;

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// The words between backticks.
fn quoted(text: &str) -> impl Iterator<Item = String> {
    text.split('`').skip(1).step_by(2).map(ToOwned::to_owned)
}

/// The metrics in the page's tables.
fn explained() -> Metrics {
    let page = read("docs/metrics.md");
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    let metric = |row: &str| {
        let mut cells = row.split('|').skip(1);
        let name = quoted(cells.next().unwrap()).next().unwrap();
        let kind = cells.next().unwrap().trim().to_owned();
        (name, (kind, Some(quoted(cells.next().unwrap()).collect())))
    };
    rows.map(metric).collect()
}

/// The metrics of a server.
fn said(text: &str) -> Metrics {
    let mut metrics = Metrics::new();
    for line in text.lines() {
        if let Some(head) = line.strip_prefix("# TYPE ") {
            let (name, kind) = head.split_once(' ').unwrap();
            metrics.insert(name.into(), (kind.into(), None));
        } else if !line.starts_with('#') {
            let (sample, _) = line.rsplit_once(' ').unwrap();
            let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
            let labels = labels.split(',').filter_map(|label| label.split_once("=\"")).map(|(key, _)| key);
            let labels = labels.filter(|key| *key != "le").map(ToOwned::to_owned).collect();
            let metric = metrics.get_mut(family(name)).unwrap_or_else(|| panic!("{line}: no TYPE"));
            metric.1 = Some(labels);
        }
    }
    metrics
}

/// The name of the histogram that a series belongs to; other names are unchanged.
fn family(name: &str) -> &str {
    ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name)
}

#[test]
fn every_metric_is_explained_with_its_labels_and_nothing_else_is() {
    let (_world, served) = busy();
    ask(&served);
    let explained = explained();
    let names = |metrics: &Metrics| metrics.keys().cloned().collect::<BTreeSet<_>>();
    let all = names(&explained);
    // Metrics of load appear with the first balance.
    let now = || said(&served.get("/metrics"));
    let differ =
        || format!("only one knows: {:?}", names(&now()).symmetric_difference(&all).collect::<Vec<_>>());
    until_or("page and server know the same metrics", || names(&now()) == all, differ);
    let mut silent = Vec::new();
    for (name, (kind, labels)) in now() {
        let (told_kind, told_labels) = &explained[&name];
        assert_eq!((&name, &kind), (&name, told_kind));
        match labels {
            Some(_) => assert_eq!((&name, &labels), (&name, told_labels)),
            None => silent.push(name),
        }
    }
    // Paths are judged only after a while, no node here has a certificate, no zone is dynamic, and the fleet has no other server.
    let may_be = [
        "steerdns_certificate_expiry_seconds",
        "steerdns_dynamic_records",
        "steerdns_fleet_heard",
        "steerdns_updates_total",
        "steerdns_way_loss_ratio",
        "steerdns_way_rise_seconds",
    ];
    assert!(silent.iter().all(|name| may_be.contains(&&**name)), "{silent:?}");
}

#[test]
fn answers_are_counted_by_zone_service_cluster_and_reason() {
    let (_world, served) = busy();
    ask(&served);
    let responses = |labels: &str| {
        let (zone, rcode) = labels.split_once(' ').unwrap();
        let labels = format!("{{zone=\"{zone}\",proto=\"udp\",family=\"ipv4\",rcode=\"{rcode}\"}}");
        served.metric(&format!("steerdns_dns_responses_total{labels}"))
    };
    assert_eq!(
        responses("live.example.com. NOERROR"),
        5.0,
        "steered, behind an alias, a wildcard's, a referral"
    );
    assert_eq!(responses("live.example.com. NXDOMAIN"), 1.0);
    assert_eq!(responses("none REFUSED"), 1.0);
    let played = "service=\"play.live.example.com.\",cluster=\"fra\",region=\"here\"";
    let answers = |reason: &str| {
        served.total_of("steerdns_answers_total", &format!("{{{played},reason=\"{reason}\"}}"))
    };
    // Once load is balanced, which happens each second, Singapore's viewers are sent there for that reason.
    let instead = answers("next") + answers("load");
    assert!(instead >= 1.0, "for Singapore, where nobody is left:\n{}", served.get("/metrics"));
    assert_eq!(instead + answers("first"), 3.0);
    assert_eq!(served.total("steerdns_answers_total"), 3.0);
}

#[test]
fn dashboard_and_rules_use_metrics_that_are_explained() {
    let explained = explained();
    for file in ["docs/grafana.json", "docs/prometheus-rules.yml", "docs/alerts.md", "docs/limits.md"] {
        let text = read(file);
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let named: BTreeSet<&str> = words.filter(|word| word.starts_with("steerdns_")).collect();
        assert!(named.len() > 2, "{file}: {named:?}");
        for name in named {
            assert!(explained.contains_key(family(name)), "{file}: there is no `{name}`");
        }
    }
}
