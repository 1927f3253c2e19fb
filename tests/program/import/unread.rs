//! What a source says in an unusual way is read, and what is not carried over is named.

use serde_json::{Value, json};

use super::*;

/// The records of a hosted zone, without the table around them.
fn hosted(records: &[Value]) -> Value {
    let apex = |kind: &str, data: &str| json!({ "Name": "example.com.", "Type": kind, "TTL": 900, "ResourceRecords": [{ "Value": data }] });
    [
        &[apex("SOA", "ns.example.net. h.example.net. 1 7200 900 1209600 60"), apex("NS", "ns.example.net.")],
        records,
    ]
    .concat()
    .into()
}

#[test]
fn route53s_lists_are_read_without_their_tables_with_nulls_and_with_points_in_numbers() {
    let record = |id: &str, address: &str, weight: f64| {
        json!({ "Name": "www.example.com.", "Type": "A", "TTL": 60.0, "SetIdentifier": id, "Weight": weight, "Region": null,
                "AliasTarget": null, "HealthCheckId": "c", "ResourceRecords": [{ "Value": address }] })
    };
    let alias = json!({ "Name": "old.example.com.", "Type": "CNAME", "TTL": 45.0, "MultiValueAnswer": false, "ResourceRecords": [{ "Value": "a.example.net" }] });
    let records =
        format!("\u{feff}{}", hosted(&[record("a", "192.0.2.1", 1.0), record("b", "192.0.2.2", 0.0), alias]));
    let checks = json!([{ "Id": "c", "HealthCheckConfig": { "Type": "TCP", "Port": 1935.0 } }]).to_string();
    let imported = written(ImportFormat::Route53, &[("records.json", &records), ("checks.json", &checks)]);
    assert!(text_of(&imported, "clusters.toml").contains("port = 1935"));
    let (world, _) = started(imported);
    assert_eq!(answers(&world, "www.example.com", "A"), ["www.example.com. 60 A 192.0.2.1"]);
    assert_eq!(
        answers(&world, "old.example.com", "CNAME"),
        ["old.example.com. 45 CNAME a.example.net."],
        "a name is whole without its dot"
    );
}

#[test]
fn a_traffic_policy_a_strange_ttl_and_an_unknown_key_are_named() {
    let values = json!([{ "Value": "192.0.2.7" }]);
    let records = hosted(&[
        json!({ "Name": "a.example.com.", "Type": "A", "TrafficPolicyInstanceId": "p1" }),
        json!({ "Name": "b.example.com.", "Type": "A", "TTL": 60, "TrafficPolicyInstanceId": "p2", "ResourceRecords": values }),
        json!({ "Name": "c.example.com.", "Type": "A", "TTL": "soon", "ResourceRecords": values }),
        json!({ "Name": "d.example.com.", "Type": "A", "Tomorrow": 1, "ResourceRecords": values }),
        json!({ "Name": "e.example.com.", "Type": "TXT", "TTL": 60 }),
    ]);
    let (_, remarks) = started(written(ImportFormat::Route53, &[("records.json", &records.to_string())]));
    tells(
        &remarks,
        &[
            "traffic policy steers the A of `a.example.com.`",
            "traffic policy steers the A of `b.example.com.`",
            "--id p2",
        ],
    );
    tells(
        &remarks,
        &[
            "`TTL` is `soon`",
            "`d.example.com.` has no `TTL`",
            "`Tomorrow` of",
            "`e.example.com.` has no values",
        ],
    );
    let twice = written(ImportFormat::Route53, &[("records.json", &format!("{records}\n{records}"))]);
    tells(&shown(&twice.unwrap_err(), DiagnosticFormat::Short), &["records.json:2:1: error: a second value"]);
}

const CLI53: &str = "$ORIGIN example.com.\n\
    @\t900\tIN\tSOA\tns.example.net. h.example.net. 1 7200 900 1209600 60\n@\t900\tIN\tNS\tns.example.net.\n\
    play\t60\tIN\tA\t192.0.2.1 ; AWS routing=\"LATENCY\" region=\"us-east-1\" identifier=\"use1\"\n\
    play\t60\tIN\tA\t192.0.2.2 ; AWS routing=\"LATENCY\" region=\"eu-west-1\" identifier=\"euw1\"\n\
    play\t60\tIN\tA\t192.0.2.3 ; AWS routing=\"LATENCY\" region=\"eu-west-1\" identifier=\"euw1\"\n\
    geo\t60\tIN\tCNAME\tde.example.net. ; AWS routing=\"GEOLOCATION\" countryCode=\"DE\" identifier=\"de\"\n\
    geo\t60\tIN\tCNAME\tmail ; AWS routing=\"GEOLOCATION\" countryCode=\"*\" healthCheckId=\"c\" identifier=\"all\"\n\
    mail\t60\tIN\tA\t192.0.2.25\n";

#[test]
fn the_routing_in_the_comments_of_cli53_is_imported() {
    let export = format!("{CLI53}www\t86400\tAWS\tALIAS\tA play $self false\n");
    let (world, remarks) = started(written(ImportFormat::Route53, &[("export.txt", &export)]));
    gets(
        &world,
        &[
            ("play.example.com", "A", AMERICAN, "192.0.2.1"),
            ("www.example.com", "A", GERMAN, "192.0.2.2 192.0.2.3"),
            ("geo.example.com", "A", GERMAN, "de.example.net"),
            ("geo.example.com", "A", AMERICAN, "192.0.2.25"),
            ("mail.example.com", "A", GERMAN, "192.0.2.25"),
        ],
    );
    tells(&remarks, &["health check `c` is in no list"]);
}

#[test]
fn check_notes_routing_and_aliases_that_an_export_has_in_comments() {
    let zone = format!(
        "{HEAD}a A 192.0.2.1 ; AWS routing=\"WEIGHTED\" weight=1 identifier=\"a\"\n;www IN ALIAS a.example.net.\n"
    );
    let directory = laid(&[
        ("steerdns.toml", b"listen = [\"127.0.0.1:5300\"]\n"),
        ("zones/example.com.zone", zone.as_bytes()),
    ]);
    let run = steerdns(directory.path(), &["check", "--strict", "--format", "short"]);
    let said = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "{said}");
    tells(&said, &["zone:5:15: note: cli53", "steerdns import route53", "steerdns import dnscontrol"]);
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
fn powerdns_zones_dir_is_read_and_a_service_has_the_ttl_of_its_records() {
    let directory = laid(&[
        (
            "pdns.conf",
            b"launch=geoip\nlaunch+=gsqlite3\ngeoip-zones-file=geo.yaml # all\nedns-subnet-processing=yes\n",
        ),
        ("geo.yaml", b"zones_dir: zd\n"),
        ("zd/a.yml", GEO_ZONE.as_bytes()),
        ("zd/b.yaml", b"domain: example.org\n"),
        ("zd/c.yaml.txt", b""),
    ]);
    let imported = from_disk(ImportFormat::Pdns, directory.path().join("pdns.conf"), &options());
    tells(&text_of(&imported, "example.com.toml"), &["ttl = \"10s\"", "ttl = \"2m\""]);
    let (world, remarks) = started(imported);
    gets(
        &world,
        &[
            ("www.example.com", "A", GERMAN, "eu.example.net"),
            ("www.example.com", "A", AMERICAN, "all.example.net"),
        ],
    );
    tells(
        &remarks,
        &[
            "`b.yaml` of `zones_dir`",
            "`c.yaml.txt` of `zones_dir`",
            "backend `gsqlite3`",
            "placeholders in `you are in %cc`",
        ],
    );
}

#[test]
fn an_include_of_knot_that_matches_nothing_is_no_error_and_other_modules_are_named() {
    let config = b"include: empty/*.conf\ninclude: gone/*.conf\n\
        zone:\n  - domain: example.com\n    storage: .\n    module: mod-synthrecord/a\n    zonefile-sync: -1\n";
    let directory =
        laid(&[("knot.conf", config), ("empty/README", b""), ("example.com.zone", HEAD.as_bytes())]);
    let (_, remarks) = started(from_disk(ImportFormat::Knot, directory.path().join("knot.conf"), &options()));
    tells(&remarks, &["`gone/*.conf`", "`mod-synthrecord/a` of `example.com.`", "zone-flush"]);
    assert!(!remarks.contains("empty/"), "{remarks}");
}

#[test]
fn gdnsds_resources_on_one_map_load_whether_they_have_addresses_or_names() {
    let (world, _) = world(ImportFormat::Gdnsd, &["gdnsd-mixed/config"]);
    gets(
        &world,
        &[
            ("a.example.com", "A", GERMAN, "192.0.2.2"),
            ("b.example.com", "A", GERMAN, "two.example.net"),
            ("b.example.com", "A", AMERICAN, "one.example.net"),
            ("c.example.com", "A", AMERICAN, "192.0.2.3"),
            ("d.example.com", "A", GERMAN, "four.example.net"),
        ],
    );
}

#[test]
fn what_steerdns_would_refuse_is_left_out_so_that_the_new_files_load() {
    let weighted = |name: &str, address: &str| {
        json!({ "Name": name, "Type": "A", "TTL": 60, "SetIdentifier": address, "Weight": 1, "HealthCheckId": "c",
                "ResourceRecords": [{ "Value": address }] })
    };
    let records = hosted(&[
        json!({ "Name": "sub.example.com.", "Type": "NS", "TTL": 60, "ResourceRecords": [{ "Value": "ns.example.net." }] }),
        weighted("a.sub.example.com.", "192.0.2.1"),
        weighted("a.example.org.", "192.0.2.1"),
        weighted("www.example.com.", "192.0.2.2"),
        weighted("www.example.com.", "0.0.0.0"),
    ]);
    let config =
        json!({ "Type": "HTTP", "ResourcePath": "/ü p", "FullyQualifiedDomainName": "*.example.com" });
    let checks = json!([{ "Id": "c", "HealthCheckConfig": config }]);
    let imported = written(
        ImportFormat::Route53,
        &[("records.json", &records.to_string()), ("checks.json", &checks.to_string())],
    );
    tells(&text_of(&imported, "clusters.toml"), &["path = \"/%C3%BC%20p\""]);
    let (world, remarks) = started(imported);
    gets(&world, &[("www.example.com", "A", GERMAN, "192.0.2.2")]);
    tells(
        &remarks,
        &["below the delegation", "`a.example.org.` lies outside", "answers `0.0.0.0`", "is no host name"],
    );
}
