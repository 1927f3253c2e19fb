//! Tests the warnings for settings that have no effect, even though each file is valid on its own.

use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};

use crate::support::sim_server::MemoryFiles;

const CLUSTERS: &str = "[check.edge]\nkind = \"tcp\"\nport = 1\n\
    [cluster.sin]\nplace = [1.35, 103.82]\n[cluster.sin.node]\nsin-1 = [\"192.0.2.11\"]\n\
    [cluster.fra]\nplace = [50.11, 8.68]\n[cluster.fra.node]\n\
    fra-1 = { addresses = [\"192.0.2.21\"], weight = 100 }\n\
    fra-2 = { addresses = [\"192.0.2.22\"], weight = 100 }\n\
    fra-3 = { addresses = [\"192.0.2.23\"], weight = 100 }\n";

/// Returns the clusters with another weight for the last node.
fn with_last_weight(weight: u32) -> String {
    CLUSTERS.replace("23\"], weight = 100", &format!("23\"], weight = {weight}"))
}

/// Returns the diagnostics for a configuration with these clusters and this service.
fn load_diagnostics(clusters: &str, service: &str) -> String {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\nzones = \"small\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert("small/clusters.toml", clusters);
    files.insert("small/live.example.com.toml", &format!("[service.play]\ncheck = \"edge\"\n{service}"));
    files.insert(
        "small/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    render_diagnostics(&files.load().unwrap().diagnostics, DiagnosticFormat::Short)
}

#[test]
fn weight_too_small_for_a_slot_is_reported_with_the_minimum_weight() {
    assert_eq!(load_diagnostics(&with_last_weight(50), "answers = 1\n"), "");
    let heavy = (3..30).map(|n| format!("n{n} = {{ addresses = [\"10.0.0.{n}\"], weight = 1000 }}\n"));
    let heavy: String = heavy.collect();
    let with_weight = |weight: u32| with_last_weight(weight) + &heavy;
    let warning = load_diagnostics(&with_weight(1), "answers = 1\n");
    let expected = "small/clusters.toml:13:24: warning: node `fra-3` is never returned to clients because its \
                    weight (1) is too low to be assigned any of the cluster's 4096 node slots (increase the \
                    weight to at least ";
    let suggested = warning.strip_prefix(expected).and_then(|rest| rest.strip_suffix(")\n")).expect(&warning);
    let suggested: u32 = suggested.parse().unwrap();
    assert_eq!(load_diagnostics(&with_weight(suggested), "answers = 1\n"), "");
    assert_ne!(load_diagnostics(&with_weight(suggested - 1), "answers = 1\n"), "");
}

#[test]
fn weights_take_effect_in_long_answers_and_get_no_note() {
    assert_eq!(load_diagnostics(&with_last_weight(50), "answers = 8\n"), "");
    assert_eq!(load_diagnostics(&with_last_weight(50), ""), "");
}

#[test]
fn service_whose_clusters_are_all_overridden_down_is_reported() {
    let down = "override = { verdict = \"down\", why = \"moved\" }\n[cluster.";
    let with_override = |key: &str| format!("{down}{key}.node]");
    let one = CLUSTERS.replace("[cluster.sin.node]", &with_override("sin"));
    assert_eq!(load_diagnostics(&one, ""), "");
    let all = one.replace("[cluster.fra.node]", &with_override("fra"));
    let output = load_diagnostics(&all, "");
    let expected = "`play.live.example.com.` returns no A records to its clients because every cluster";
    assert!(output.contains(expected) && output.lines().count() == 1, "{output}");
    let rule = "[[policy.p.rule]]\nfrom = { continent = [\"AS\"] }\nonly = [\"sin\"]\n";
    let output = load_diagnostics(&format!("{one}{rule}"), "policy = \"p\"\n");
    assert!(output.contains("`play.live.example.com.` returns no A records to some clients"), "{output}");
}

#[test]
fn rule_that_matches_no_client_is_reported_with_its_position() {
    let rules = "[[policy.p.rule]]\nfrom = { continent = [\"AS\"] }\nonly = [\"sin\"]\n\
        [[policy.p.rule]]\nfrom = { country = [\"TR\"] }\nonly = [\"fra\"]\n\
        [[policy.p.rule]]\nfrom = { asn = [64500] }\nonly = [\"fra\"]\n";
    let output = load_diagnostics(&format!("{CLUSTERS}{rules}"), "policy = \"p\"\n");
    let output: Vec<&str> = output.lines().collect();
    assert_eq!(output.len(), 2, "{output:?}");
    assert!(
        output[0].starts_with("small/clusters.toml:17:1: warning: this rule is unreachable"),
        "{output:?}"
    );
    assert!(output[1].starts_with(
        "small/clusters.toml:20:1: warning: this rule matches no clients because no GeoIP source has AS numbers"
    ));
}

#[test]
fn private_address_among_public_ones_gets_a_note_unless_it_is_deliberate() {
    let stray = CLUSTERS.replace("192.0.2.23", "10.0.0.5");
    assert!(load_diagnostics(&stray, "").contains("note: node `fra-3` has the private address `10.0.0.5`"));
    assert_eq!(load_diagnostics(&stray.replace("0.5\"]", "0.5\"], probe = [\"10.0.0.5\"]"), ""), "");
    assert_eq!(load_diagnostics(&CLUSTERS.replace("192.0.2.", "10.0.0."), ""), "");
}

#[test]
fn second_name_at_a_cdn_gets_a_note_if_no_probe_requests_it() {
    let service = "clusters = ['sin', 'fra', 'cdn']\n";
    let second = format!("{service}[service.vod]\ncheck = 'edge'\n{service}");
    for (kind, services, has_note) in [
        ("'https'", second.as_str(), true),
        ("'https'", service, false),
        ("'https'\nhost = 'play.example.com'", &second, false),
        ("'tcp'", &second, false),
    ] {
        let clusters = CLUSTERS.replace("\"tcp\"", kind) + "[cluster.cdn]\ntarget = 'play.cdn.example.net'\n";
        let diagnostics = load_diagnostics(&clusters, services);
        assert_eq!(diagnostics.contains("note: probes of external target `cdn`"), has_note, "{diagnostics}");
    }
}
