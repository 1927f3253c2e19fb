//! Tests that unusual input is imported, and that unsupported input is reported.

use serde_json::{Value, json};

use super::*;

/// Returns the record sets of a Route 53 hosted zone as a bare JSON array: SOA, NS, then `records`.
fn hosted_zone_records(records: &[Value]) -> Value {
    let apex = |kind: &str, data: &str| json!({ "Name": "example.com.", "Type": kind, "TTL": 900, "ResourceRecords": [{ "Value": data }] });
    [
        &[apex("SOA", "ns.example.net. h.example.net. 1 7200 900 1209600 60"), apex("NS", "ns.example.net.")],
        records,
    ]
    .concat()
    .into()
}

#[test]
fn route53_lists_may_be_bare_arrays_with_nulls_and_decimal_numbers() {
    let record = |id: &str, address: &str, weight: f64| {
        json!({ "Name": "www.example.com.", "Type": "A", "TTL": 60.0, "SetIdentifier": id, "Weight": weight, "Region": null,
                "AliasTarget": null, "HealthCheckId": "c", "ResourceRecords": [{ "Value": address }] })
    };
    let alias = json!({ "Name": "old.example.com.", "Type": "CNAME", "TTL": 45.0, "MultiValueAnswer": false, "ResourceRecords": [{ "Value": "a.example.net" }] });
    let records = format!(
        "\u{feff}{}",
        hosted_zone_records(&[record("a", "192.0.2.1", 1.0), record("b", "192.0.2.2", 0.0), alias])
    );
    let checks = json!([{ "Id": "c", "HealthCheckConfig": { "Type": "TCP", "Port": 1935.0 } }]).to_string();
    let imported =
        import_in_memory(ImportFormat::Route53, &[("records.json", &records), ("checks.json", &checks)]);
    assert!(generated_file(&imported, "clusters.toml").contains("port = 1935"));
    let (sim, _) = serve_imported(imported);
    assert_eq!(query_records(&sim, "www.example.com", "A"), ["www.example.com. 60 A 192.0.2.1"]);
    assert_eq!(
        query_records(&sim, "old.example.com", "CNAME"),
        ["old.example.com. 45 CNAME a.example.net."],
        "a name without a trailing dot is fully qualified"
    );
}

#[test]
fn traffic_policy_invalid_ttl_and_unknown_key_are_reported() {
    let values = json!([{ "Value": "192.0.2.7" }]);
    let records = hosted_zone_records(&[
        json!({ "Name": "a.example.com.", "Type": "A", "TrafficPolicyInstanceId": "p1" }),
        json!({ "Name": "b.example.com.", "Type": "A", "TTL": 60, "TrafficPolicyInstanceId": "p2", "ResourceRecords": values }),
        json!({ "Name": "c.example.com.", "Type": "A", "TTL": "soon", "ResourceRecords": values }),
        json!({ "Name": "d.example.com.", "Type": "A", "Tomorrow": 1, "ResourceRecords": values }),
        json!({ "Name": "e.example.com.", "Type": "TXT", "TTL": 60 }),
    ]);
    let (_, diagnostics) =
        serve_imported(import_in_memory(ImportFormat::Route53, &[("records.json", &records.to_string())]));
    assert_contains_all(
        &diagnostics,
        &[
            "A record for `a.example.com.` is managed by a traffic policy",
            "A record for `b.example.com.` is managed by a traffic policy",
            "--id p2",
        ],
    );
    assert_contains_all(
        &diagnostics,
        &[
            "invalid `TTL`: expected a non-negative integer, found `soon`",
            "`d.example.com.` has no `TTL`",
            "`Tomorrow` is not imported",
            "`e.example.com.` has no values",
        ],
    );
    let twice =
        import_in_memory(ImportFormat::Route53, &[("records.json", &format!("{records}\n{records}"))]);
    assert_contains_all(
        &render_diagnostics(&twice.unwrap_err(), DiagnosticFormat::Short),
        &["records.json:2:1: error: unexpected data"],
    );
}

const CLI53_EXPORT: &str = "$ORIGIN example.com.\n\
    @\t900\tIN\tSOA\tns.example.net. h.example.net. 1 7200 900 1209600 60\n@\t900\tIN\tNS\tns.example.net.\n\
    play\t60\tIN\tA\t192.0.2.1 ; AWS routing=\"LATENCY\" region=\"us-east-1\" identifier=\"use1\"\n\
    play\t60\tIN\tA\t192.0.2.2 ; AWS routing=\"LATENCY\" region=\"eu-west-1\" identifier=\"euw1\"\n\
    play\t60\tIN\tA\t192.0.2.3 ; AWS routing=\"LATENCY\" region=\"eu-west-1\" identifier=\"euw1\"\n\
    geo\t60\tIN\tCNAME\tde.example.net. ; AWS routing=\"GEOLOCATION\" countryCode=\"DE\" identifier=\"de\"\n\
    geo\t60\tIN\tCNAME\tmail ; AWS routing=\"GEOLOCATION\" countryCode=\"*\" healthCheckId=\"c\" identifier=\"all\"\n\
    mail\t60\tIN\tA\t192.0.2.25\n";

#[test]
fn routing_in_cli53_comments_is_imported() {
    let export = format!("{CLI53_EXPORT}www\t86400\tAWS\tALIAS\tA play $self false\n");
    let (sim, diagnostics) =
        serve_imported(import_in_memory(ImportFormat::Route53, &[("export.txt", &export)]));
    assert_answers(
        &sim,
        &[
            ("play.example.com", "A", CLIENT_US, "192.0.2.1"),
            ("www.example.com", "A", CLIENT_DE, "192.0.2.2 192.0.2.3"),
            ("geo.example.com", "A", CLIENT_DE, "de.example.net"),
            ("geo.example.com", "A", CLIENT_US, "192.0.2.25"),
            ("mail.example.com", "A", CLIENT_DE, "192.0.2.25"),
        ],
    );
    assert_contains_all(&diagnostics, &["health check `c` not found"]);
}

#[test]
fn check_reports_routing_and_aliases_in_comments_of_an_exported_zone() {
    let zone = format!(
        "{ZONE_HEADER}a A 192.0.2.1 ; AWS routing=\"WEIGHTED\" weight=1 identifier=\"a\"\n;www IN ALIAS a.example.net.\n"
    );
    let directory = write_temp_dir(&[
        ("steerdns.toml", b"listen = [\"127.0.0.1:5300\"]\n"),
        ("zones/example.com.zone", zone.as_bytes()),
    ]);
    let run = run_steerdns(directory.path(), &["check", "--strict", "--format", "short"]);
    let stdout = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "{stdout}");
    assert_contains_all(
        &stdout,
        &[
            "zone:5:15: note: Route 53 routing policies",
            "steerdns import route53",
            "steerdns import dnscontrol",
        ],
    );
}

const GEO_ZONE: &str = "zone:
  domain: example.com
  ttl: 30
  records:
    example.com: [ soa: ns.example.net h.example.net 1 7200 3600 1209600 60, ns: ns.example.net ]
    eu.example.com: [ cname: { content: eu.example.net, ttl: 10 } ]
    all.example.com: [ cname: { content: all.example.net, ttl: 10.0 } ]
    slow.example.com: [ a: { content: 192.0.2.1, ttl: 120 } ]
    me.example.com: [ txt: you are in %cc ]
  services:
    www.example.com: [ '%cn.example.com', all.example.com ]
    one.example.com: slow.example.com
";

#[test]
fn powerdns_zones_dir_is_read_and_services_inherit_record_ttls() {
    let directory = write_temp_dir(&[
        (
            "pdns.conf",
            b"launch=geoip\nlaunch+=gsqlite3\ngeoip-zones-file=geo.yaml # all\nedns-subnet-processing=yes\n",
        ),
        ("geo.yaml", b"zones_dir: zd\n"),
        ("zd/a.yml", GEO_ZONE.as_bytes()),
        ("zd/b.yaml", b"domain: example.org\n"),
        ("zd/c.yaml.txt", b""),
    ]);
    let imported =
        import_from_disk(ImportFormat::Pdns, directory.path().join("pdns.conf"), &default_options());
    assert_contains_all(&generated_file(&imported, "example.com.toml"), &["ttl = \"10s\"", "ttl = \"2m\""]);
    let (sim, diagnostics) = serve_imported(imported);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "eu.example.net"),
            ("www.example.com", "A", CLIENT_US, "all.example.net"),
        ],
    );
    assert_contains_all(
        &diagnostics,
        &[
            "`b.yaml` in `zones_dir`",
            "`c.yaml.txt` in `zones_dir`",
            "`gsqlite3` backend",
            "placeholders in `you are in %cc`",
        ],
    );
}

#[test]
fn knot_include_without_matches_is_allowed_and_other_modules_are_reported() {
    let config = b"include: empty/*.conf\ninclude: gone/*.conf\n\
        zone:\n  - domain: example.com\n    storage: .\n    module: mod-synthrecord/a\n    zonefile-sync: -1\n";
    let directory = write_temp_dir(&[
        ("knot.conf", config),
        ("empty/README", b""),
        ("example.com.zone", ZONE_HEADER.as_bytes()),
    ]);
    let (_, diagnostics) = serve_imported(import_from_disk(
        ImportFormat::Knot,
        directory.path().join("knot.conf"),
        &default_options(),
    ));
    assert_contains_all(
        &diagnostics,
        &["`gone/*.conf`", "`mod-synthrecord/a` is not imported for `example.com.`", "zone-flush"],
    );
    assert!(!diagnostics.contains("empty/"), "{diagnostics}");
}

#[test]
fn gdnsd_resources_on_one_map_can_mix_addresses_and_names() {
    let (sim, _) = import_and_serve(ImportFormat::Gdnsd, &["gdnsd-mixed/config"]);
    assert_answers(
        &sim,
        &[
            ("a.example.com", "A", CLIENT_DE, "192.0.2.2"),
            ("b.example.com", "A", CLIENT_DE, "two.example.net"),
            ("b.example.com", "A", CLIENT_US, "one.example.net"),
            ("c.example.com", "A", CLIENT_US, "192.0.2.3"),
            ("d.example.com", "A", CLIENT_DE, "four.example.net"),
        ],
    );
}

#[test]
fn invalid_records_are_omitted_so_that_the_generated_config_loads() {
    let weighted = |name: &str, address: &str| {
        json!({ "Name": name, "Type": "A", "TTL": 60, "SetIdentifier": address, "Weight": 1, "HealthCheckId": "c",
                "ResourceRecords": [{ "Value": address }] })
    };
    let records = hosted_zone_records(&[
        json!({ "Name": "sub.example.com.", "Type": "NS", "TTL": 60, "ResourceRecords": [{ "Value": "ns.example.net." }] }),
        weighted("a.sub.example.com.", "192.0.2.1"),
        weighted("a.example.org.", "192.0.2.1"),
        weighted("www.example.com.", "192.0.2.2"),
        weighted("www.example.com.", "0.0.0.0"),
    ]);
    let config =
        json!({ "Type": "HTTP", "ResourcePath": "/ü p", "FullyQualifiedDomainName": "*.example.com" });
    let checks = json!([{ "Id": "c", "HealthCheckConfig": config }]);
    let imported = import_in_memory(
        ImportFormat::Route53,
        &[("records.json", &records.to_string()), ("checks.json", &checks.to_string())],
    );
    assert_contains_all(&generated_file(&imported, "clusters.toml"), &["path = \"/%C3%BC%20p\""]);
    let (sim, diagnostics) = serve_imported(imported);
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_DE, "192.0.2.2")]);
    assert_contains_all(
        &diagnostics,
        &["hidden by the delegation", "`a.example.org.` is outside", "returns `0.0.0.0`", "invalid hostname"],
    );
}
