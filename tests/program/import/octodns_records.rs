//! Tests imports from octoDNS: failover, record types, names, directories, and what is reported.

use serde_json::json;

use super::accounting::{assert_additions_are_reported, json_additions};
use super::*;

const APEX: &str = "'': {type: NS, value: ns.example.net.}\n";

/// Imports `records` as the zone example.com, and serves it. Also returns the diagnostics.
fn serve_zone(records: &str) -> (SimServer, String) {
    serve_imported(import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", records)]))
}

/// Returns a zone whose record `play` sends Europe to the pool `eu` (192.0.2.1) and everyone else to `na`
/// (192.0.2.2). `eu_settings` is added to the pool `eu`.
fn dynamic_zone(eu_settings: &str, values: &str) -> String {
    format!(
        "{APEX}play:\n  type: A\n  values: [{values}]\n  dynamic:\n    pools:\n      \
         eu: {{{eu_settings}values: [{{value: 192.0.2.1}}]}}\n      na: {{values: [{{value: 192.0.2.2}}]}}\n    \
         rules: [{{geos: [EU], pool: eu}}, {{pool: na}}]\n"
    )
}

#[test]
fn record_values_end_every_fallback_chain() {
    for (eu_settings, values, down, client, expected) in [
        ("", "192.0.2.8, 192.0.2.9", &[1][..], CLIENT_DE, "192.0.2.8 192.0.2.9"),
        ("", "192.0.2.9", &[2], CLIENT_US, "192.0.2.9"),
        ("", "192.0.2.9", &[1], CLIENT_US, "192.0.2.2"),
        ("fallback: na, ", "192.0.2.9", &[1], CLIENT_DE, "192.0.2.2"),
        ("fallback: na, ", "192.0.2.9", &[1, 2], CLIENT_DE, "192.0.2.9"),
        ("fallback: null, ", "192.0.2.2", &[1], CLIENT_DE, "192.0.2.2"),
        ("", "192.0.2.1, 192.0.2.2", &[2], CLIENT_US, "192.0.2.1"),
        // DNS providers do not probe the default values.
        ("", "192.0.2.9", &[1, 9], CLIENT_DE, "192.0.2.9"),
    ] {
        let (mut sim, diagnostics) = serve_zone(&dynamic_zone(eu_settings, values));
        assert!(find_omissions(&diagnostics).is_empty(), "{diagnostics}");
        fail_addresses(&mut sim, down);
        assert_eq!(
            resolve_name(&sim, "play.example.com", "A", client),
            expected,
            "{values} with {down:?} down"
        );
    }
}

#[test]
fn values_that_repeat_part_of_a_pool_do_not_duplicate_an_address() {
    for (values, expected) in [("192.0.2.2", "192.0.2.2"), ("192.0.2.2, 192.0.2.9", "192.0.2.9")] {
        let zone =
            dynamic_zone("", values).replace("{value: 192.0.2.2}", "{value: 192.0.2.2}, {value: 192.0.2.3}");
        let imported = import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", &zone)]);
        let clusters = generated_file(&imported, "clusters.toml");
        assert_eq!(clusters.matches("\"192.0.2.2\"").count(), 1, "{clusters}");
        let (mut sim, diagnostics) = serve_imported(imported);
        assert_contains_all(&diagnostics, &["include only part of pool `na`"]);
        fail_addresses(&mut sim, &[1, 3]);
        assert_eq!(resolve_name(&sim, "play.example.com", "A", CLIENT_DE), expected);
    }
}

#[test]
fn address_families_with_different_health_checks_are_reported() {
    for (port, is_reported) in [(443, false), (8443, true)] {
        let record = |record_type: &str, address: &str, port: u16| {
            json!({ "type": record_type, "value": address, "octodns": { "healthcheck": { "port": port } },
                "dynamic": { "pools": { "a": { "values": [{ "value": address }] } }, "rules": [{ "pool": "a" }] } })
        };
        let zone = json!({ "play": [record("A", "192.0.2.1", 443), record("AAAA", "2001:db8::1", port)] });
        let (_, diagnostics) = serve_zone(&zone.to_string());
        assert_eq!(diagnostics.contains("have different health checks"), is_reported, "{diagnostics}");
    }
}

#[test]
fn names_without_a_trailing_dot_are_fully_qualified() {
    let zone = "'': [{type: NS, value: ns.example.net}, {type: MX, value: {preference: 1, exchange: mx.example.net}}]
a: {type: CNAME, value: cdn.example.net}
b: {type: PTR, value: host.example.net}
_c._tcp: {type: SRV, value: {priority: 1, weight: 1, port: 1, target: srv.example.net}}
d: {type: HTTPS, value: {svcpriority: 0, targetname: svc.example.net}}
e: {type: ALIAS, value: g.example.com}
f: {type: CNAME, value: g}
g: {type: A, value: 192.0.2.7}
";
    let imported = import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", zone)]);
    let records = generated_file(&imported, "example.com.zone");
    for label in ["ns", "mx", "cdn", "host", "srv", "svc"] {
        assert_contains_all(&records, &[&format!(" {label}.example.net.\n")]);
    }
    assert_answers(
        &serve_imported(imported).0,
        &[("e.example.com", "A", CLIENT_DE, "192.0.2.7"), ("f.example.com", "A", CLIENT_DE, "192.0.2.7")],
    );
}

#[test]
fn cloudflare_settings_without_an_effect_get_no_warning() {
    let www = "www: {type: A, value: 192.0.2.1, octodns: {cloudflare: {proxied: false, comment: web}}}\n";
    assert_eq!(serve_zone(&format!("{APEX}{www}")).1, "");
}

#[test]
fn default_values_do_not_disable_pool_weights() {
    let zone = dynamic_zone("", "192.0.2.8, 192.0.2.9")
        .replace("{value: 192.0.2.1}", "{value: 192.0.2.1, weight: 9}, {value: 192.0.2.3}");
    let (sim, _) = serve_zone(&zone);
    assert!(["192.0.2.1", "192.0.2.3"].contains(&&*resolve_name(&sim, "play.example.com", "A", CLIENT_DE)));
}

#[test]
fn unusable_pools_and_rules_are_reported() {
    for (from, to, expected) in [
        ("eu: {", "eu: {fallback: gone, ", "expected the name of a pool, found `gone`"),
        ("pool: eu", "pool: na", "uses pool `eu`"),
        ("geos: [EU]", "geos: [EU], subnets: [nowhere]", "expected a subnet, found `nowhere`"),
        ("{value: 192.0.2.1}", "{value: 192.0.2.1, status: sick}", "unknown status `sick`"),
        ("  type: A\n", "  type: A\n  ttl: 0\n", "has a TTL of 0s"),
    ] {
        assert_contains_all(&serve_zone(&dynamic_zone("", "192.0.2.9").replace(from, to)).1, &[expected]);
    }
}

#[test]
fn http_health_check_uses_the_octodns_default_port() {
    let zone = dynamic_zone("", "192.0.2.9") + "  octodns: {healthcheck: {protocol: HTTP}}\n";
    assert_eq!(serve_zone(&zone).0.select_targets("eu", None)[0].spec.check.port, 443);
}

#[test]
fn structured_values_become_records() {
    let zone = format!(
        "{APEX}a: {{type: HTTPS, value: {{svcpriority: 1, targetname: ., svcparams: {{port: 8443, alpn: [h2, h3], no-default-alpn: null}}}}}}
b: {{type: SVCB, value: {{svcpriority: 0, targetname: svc.example.net.}}}}
_c._tcp: {{type: URI, value: {{priority: 1, weight: 2, target: 'rtmp://example.net/live'}}}}
d: {{type: LOC, value: {{lat_degrees: 1, lat_minutes: 21, lat_seconds: 0, lat_direction: N, long_degrees: 103, long_minutes: 49,
     long_seconds: 12.5, long_direction: E, altitude: 15, size: 10, precision_horz: 10, precision_vert: 2}}}}
e: [{{type: NS, value: ns.example.net.}}, {{type: DS, value: {{flags: 7, protocol: 13, algorithm: 2, public_key: {}}}}}]
f: {{type: ALIAS, value: g.example.com.}}
g: {{type: A, value: 192.0.2.7}}
",
        "ab".repeat(32)
    );
    let imported = import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", &zone)]);
    let records = generated_file(&imported, "example.com.zone");
    assert_contains_all(
        &records,
        &[
            "1 . alpn=h2,h3 no-default-alpn port=8443",
            "0 svc.example.net.",
            "1 2 \"rtmp://example.net/live\"",
            "1 21 0 N 103 49 12.5 E 15m 10m 10m 2m",
            "7 13 2 ",
        ],
    );
    let (sim, diagnostics) = serve_imported(imported);
    assert!(find_omissions(&diagnostics).is_empty(), "{diagnostics}");
    assert_answers(&sim, &[("f.example.com", "A", CLIENT_DE, "192.0.2.7")]);
}

#[test]
fn unconvertible_value_is_reported_with_its_reason() {
    let (_, diagnostics) = serve_zone(&format!(
        "{APEX}a: {{type: URLFWD, value: {{path: /}}}}\nb: {{type: SRV, value: {{priority: 1}}}}\n"
    ));
    assert_contains_all(
        &diagnostics,
        &["URLFWD record for `a.example.com.`: a table is not", "missing required key `weight`"],
    );
}

#[test]
fn txt_values_are_split_by_bytes() {
    let zone = format!(
        "{APEX}a: {{type: TXT, value: {}}}\nb: {{type: TXT, value: '\"x\" \"y\\;\"'}}\n",
        "é".repeat(200)
    );
    let imported = import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", &zone)]);
    let records = generated_file(&imported, "example.com.zone");
    assert_eq!(records.matches("\\195").count(), 200, "{records}");
    assert_contains_all(&records, &["\"xy;\""]);
}

#[test]
fn name_that_yaml_reinterprets_leaves_the_apex_alone() {
    for name in ["null", "Null", "NULL", "~", "no", "010", "1.10"] {
        let apex = "'': [{type: NS, value: ns.example.net.}, {type: A, value: 192.0.2.1}]";
        let (sim, diagnostics) = serve_zone(&format!("{apex}\n{name}: {{type: A, value: 192.0.2.2}}\n"));
        assert_answers(&sim, &[("example.com", "A", CLIENT_DE, "192.0.2.1")]);
        assert_contains_all(&diagnostics, &[&format!("the name `{name}` is not quoted")]);
    }
    let (sim, diagnostics) = serve_zone(&format!(
        "{APEX}'null': {{type: A, value: 192.0.2.2}}\nproviders: {{type: A, value: 192.0.2.3}}\nbücher: {{type: A, value: 192.0.2.4}}\n"
    ));
    assert_eq!(diagnostics, "");
    assert_answers(
        &sim,
        &[
            ("null.example.com", "A", CLIENT_DE, "192.0.2.2"),
            ("providers.example.com", "A", CLIENT_DE, "192.0.2.3"),
            ("xn--bcher-kva.example.com", "A", CLIENT_DE, "192.0.2.4"),
        ],
    );
}

#[test]
fn skipped_records_are_reported() {
    let ignored =
        "{type: MX, value: {exchange: mail.example.net., preference: 10}, octodns: {ignored: true}}";
    let www = "www: {type: A, value: 192.0.2.1}\n";
    for (zone, expected) in [
        (format!("{www}'': {ignored}\n"), "the MX record for `@` is not imported because `ignored` is set"),
        (format!("{www}'': {ignored}\n'': {ignored}\n"), "duplicate name `@`"),
        (format!("{www}empty:\n"), "`empty` has no records"),
        (format!("{www}---\nlater: {{type: A, value: 192.0.2.2}}\n"), "`later` is not imported"),
        (
            "www: {type: A, value: 192.0.2.1, octodns: {cloudflare: {proxied: true}}}\n".into(),
            "`proxied` in `cloudflare` is not imported",
        ),
        (
            "www: {type: Route53Provider/ALIAS, value: {name: web, type: A}}\n".into(),
            "has a provider-specific type",
        ),
    ] {
        assert_contains_all(&serve_zone(&zone).1, &[expected]);
    }
    let (_, diagnostics) = import_and_serve(ImportFormat::Octodns, &["octodns-world/octodns.yaml"]);
    assert_contains_all(&diagnostics, &["the A record for `elsewhere` is not imported because"]);
    let many: String = (0..500).map(|number| format!("r{number}: {ignored}\n")).collect();
    let (_, diagnostics) = serve_zone(&format!("{APEX}{many}"));
    assert!(diagnostics.lines().count() == 1 && diagnostics.contains("and 494 more"), "{diagnostics}");
}

#[test]
fn relative_directory_is_found_from_the_working_directory_or_the_configuration() {
    let import = |config_path: &str, directory: &str, zone_key: &str| {
        let config = format!(
            "providers:\n  files: {{class: octodns.provider.yaml.YamlProvider, directory: {directory}}}\n\
             zones:\n  '{zone_key}': {{sources: [files], targets: [files]}}\n"
        );
        let files = write_temp_dir(&[
            (config_path, config.as_bytes()),
            ("repo/config/example.com.yaml", APEX.as_bytes()),
        ]);
        let run =
            run_steerdns(&files.path().join("repo"), &["import", "octodns", &format!("../{config_path}")]);
        (run.status.success(), String::from_utf8(run.stdout).unwrap())
    };
    for (config_path, directory, zone_key) in [
        ("repo/config/production.yaml", "./config", "example.com."),
        ("repo/config/production.yaml", "config", "*"),
        ("repo/config/production.yaml", ".", "example.com."),
        ("repo/env/eu/production.yaml", "./config", "example.com."),
        ("repo/production.yaml", "./config", "*"),
    ] {
        let (is_imported, stdout) = import(config_path, directory, zone_key);
        assert!(
            is_imported && stdout.contains("everything was converted"),
            "{config_path} {directory}: {stdout}"
        );
    }
    let (is_imported, stdout) = import("repo/config/production.yaml", "./zones", "example.com.");
    assert!(!is_imported);
    assert_contains_all(&stdout, &["config/zones/example.com.yaml`", "`./zones/example.com.yaml`"]);
}

#[test]
fn unknown_key_or_record_anywhere_is_reported() {
    let zone = json!({
        "": [{ "type": "NS", "values": ["ns.example.net."] }, { "type": "MX", "value": { "exchange": "a.example.net.", "preference": 1 } }],
        "web": { "type": "HTTPS", "value": { "svcpriority": 1, "targetname": ".", "svcparams": { "alpn": ["h2"] } } },
        "old": { "type": "A", "geo": { "EU": ["192.0.2.1"] }, "value": "192.0.2.2" },
        "play": { "type": "A", "values": ["192.0.2.9"], "octodns": { "lenient": true, "healthcheck": { "port": 8443 } }, "dynamic": {
            "pools": { "eu": { "fallback": "na", "values": [{ "value": "192.0.2.3" }] }, "na": { "values": [{ "value": "192.0.2.4" }] } },
            "rules": [{ "geos": ["EU"], "subnets": ["10.0.0.0/8"], "pool": "eu" }, { "pool": "na" }],
        } },
    })
    .to_string();
    let name = "example.com.yaml";
    assert_additions_are_reported(ImportFormat::Octodns, &[(name, &zone)], name, &json_additions(&zone, &[]));
}
