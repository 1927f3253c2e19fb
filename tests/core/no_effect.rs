//! Settings without effect cause warnings, though each file by itself is valid.

use steerdns::files::diagnostic::render::{DiagnosticFormat, render_diagnostics as shown};

use crate::support::world::Files;

const CLUSTERS: &str = "[check.edge]\nkind = \"tcp\"\nport = 1\n\
    [cluster.sin]\nplace = [1.35, 103.82]\n[cluster.sin.node]\nsin-1 = [\"192.0.2.11\"]\n\
    [cluster.fra]\nplace = [50.11, 8.68]\n[cluster.fra.node]\n\
    fra-1 = { addresses = [\"192.0.2.21\"], weight = 100 }\n\
    fra-2 = { addresses = [\"192.0.2.22\"], weight = 100 }\n\
    fra-3 = { addresses = [\"192.0.2.23\"], weight = 50 }\n";

/// The messages for a world with these clusters and this service.
fn said(clusters: &str, service: &str) -> String {
    let mut files = Files::default();
    files.put(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\nzones = \"small\"\n[geoip]\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.put("small/clusters.toml", clusters);
    files.put("small/live.example.com.toml", &format!("[service.play]\ncheck = \"edge\"\n{service}"));
    files.put(
        "small/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    shown(&files.load().unwrap().diagnostics, DiagnosticFormat::Short)
}

#[test]
fn a_node_whose_weight_comes_to_no_share_is_told_with_the_least_that_has_one() {
    assert_eq!(said(CLUSTERS, "answers = 1\n"), "");
    let light = CLUSTERS.replace("weight = 50", "weight = 1");
    assert_eq!(
        said(&light, "answers = 1\n"),
        "small/clusters.toml:13:24: warning: no viewer gets `fra-3`: its weight of 1 is too small for any of 64 shares (a weight of \
         3 is the least that gets one)\n"
    );
    let enough = CLUSTERS.replace("weight = 50", "weight = 3");
    assert_eq!(said(&enough, "answers = 1\n"), "", "what is told would do");
    assert_eq!(said(&light, "answers = 3\n"), "", "every viewer gets all three");
}

#[test]
fn a_service_whose_clusters_the_files_hold_down_is_told() {
    let down = "override = { verdict = \"down\", why = \"moved\" }\n[cluster.";
    let held = |key: &str| format!("{down}{key}.node]");
    let one = CLUSTERS.replace("[cluster.sin.node]", &held("sin"));
    assert_eq!(said(&one, ""), "");
    let all = one.replace("[cluster.fra.node]", &held("fra"));
    let told = said(&all, "");
    let wanted =
        "the clients of `play.live.example.com.` get no address for A: overrides in the files keep all";
    assert!(told.contains(wanted) && told.lines().count() == 1, "{told}");
    let rule = "[[policy.p.rule]]\nfrom = { continent = [\"AS\"] }\nonly = [\"sin\"]\n";
    let told = said(&format!("{one}{rule}"), "policy = \"p\"\n");
    assert!(told.contains("some clients of `play.live.example.com.` get no address"), "{told}");
}

#[test]
fn a_rule_that_means_nobody_is_told_where_it_stands() {
    let rules = "[[policy.p.rule]]\nfrom = { continent = [\"AS\"] }\nonly = [\"sin\"]\n\
        [[policy.p.rule]]\nfrom = { country = [\"TR\"] }\nonly = [\"fra\"]\n\
        [[policy.p.rule]]\nfrom = { asn = [64500] }\nonly = [\"fra\"]\n";
    let told = said(&format!("{CLUSTERS}{rules}"), "policy = \"p\"\n");
    let told: Vec<&str> = told.lines().collect();
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[0].starts_with("small/clusters.toml:17:1: warning: this rule never matches"), "{told:?}");
    assert!(told[1].starts_with(
        "small/clusters.toml:20:1: warning: this rule matches no client: no source has AS numbers"
    ));
}
