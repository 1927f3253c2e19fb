//! Route 53: routing policies, alone and combined, and health checks.

use serde_json::{Value, json};
use steerdns::files::diagnostic::render::{DiagnosticFormat, render_diagnostics as shown};
use steerdns::files::import::ImportFormat;

use super::{
    AMERICAN, BRITISH, GERMAN, MALAYSIAN, PEERS, asked, gets, shares, started, text_of, world, written,
};

#[test]
fn route_53s_policies_are_clusters_and_rules() {
    let (world, _) = world(ImportFormat::Route53, PEERS[4].1);
    gets(
        &world,
        &[
            ("play.example.com", "A", GERMAN, "198.51.100.1"),
            ("play.example.com", "AAAA", MALAYSIAN, "2001:db8::3"),
            ("alias.example.com", "A", AMERICAN, "198.51.100.2"),
            ("www.example.com", "A", GERMAN, "192.0.2.1"),
            ("www.example.com", "A", BRITISH, "192.0.2.2"),
            ("www.example.com", "A", MALAYSIAN, "192.0.2.4"),
            ("ingest.example.com", "A", MALAYSIAN, "203.0.113.1"),
            ("any.example.com", "A", GERMAN, "192.0.2.71 192.0.2.72"),
            ("near.example.com", "A", "196.216.2.0/24", "192.0.2.82"),
            ("office.example.com", "A", MALAYSIAN, "192.0.2.91"),
            ("office.example.com", "A", GERMAN, "192.0.2.92"),
            ("x.docs.example.com", "A", GERMAN, "192.0.2.80"),
            ("cdn.example.com", "A", GERMAN, "d111111abcdef8.cloudfront.net"),
        ],
    );
    let drained = world.snapshot.plan.inventory.clusters.iter().flat_map(|cluster| &cluster.nodes);
    assert_eq!(drained.filter(|node| node.static_override.is_some()).count(), 1, "weight 0");
}

/// The output of `aws route53 list-resource-record-sets` for example.com: names, an address or an alias target, and further fields.
fn listed(records: &[(&str, &str, Value)]) -> String {
    let whole = |name: &str| format!("{name}.example.com.");
    let own = records.iter().map(|(name, to, more)| {
        let mut record = json!({ "Name": whole(name), "Type": "A", "SetIdentifier": to });
        let values = match to.starts_with("192.") {
            true => json!({ "TTL": 60, "ResourceRecords": [{ "Value": to }] }),
            false => json!({ "AliasTarget": { "DNSName": whole(to) } }),
        };
        for part in [&values, more] {
            record.as_object_mut().unwrap().extend(part.as_object().unwrap().clone());
        }
        record
    });
    let soa = json!({
        "Name": "example.com.", "Type": "SOA", "TTL": 60,
        "ResourceRecords": [{ "Value": "ns.example.net. h.example.com. 1 7200 900 1209600 60" }],
    });
    let ns = json!({
        "Name": "example.com.", "Type": "NS", "TTL": 60, "ResourceRecords": [{ "Value": "ns.example.net." }],
    });
    let all: Vec<Value> = [soa, ns].into_iter().chain(own).collect();
    json!({ "ResourceRecordSets": all }).to_string()
}

#[test]
fn an_alias_of_weighted_records_keeps_their_weights() {
    let records = listed(&[
        ("live", "eu", json!({ "Region": "eu-central-1" })),
        ("live", "us", json!({ "Region": "us-east-1" })),
        ("eu", "192.0.2.1", json!({ "Weight": 100 })),
        ("eu", "192.0.2.2", json!({ "Weight": 0 })),
        ("us", "192.0.2.11", json!({ "Weight": 30 })),
        ("us", "192.0.2.12", json!({ "Weight": 10 })),
    ]);
    let (world, _) = started(written(ImportFormat::Route53, &[("z.json", &records)]));
    assert_eq!(shares(&world, "live.example.com", "A").into_keys().collect::<Vec<_>>(), ["192.0.2.1"]);
    assert!(["192.0.2.11", "192.0.2.12"].contains(&&*asked(&world, "live.example.com", "A", AMERICAN)));
}

#[test]
fn a_failover_to_names_by_place_keeps_the_places() {
    let records = listed(&[
        ("play", "geo", json!({ "Failover": "PRIMARY" })),
        ("play", "192.0.2.250", json!({ "Failover": "SECONDARY" })),
        ("geo", "192.0.2.1", json!({ "GeoLocation": { "ContinentCode": "EU" } })),
        ("geo", "192.0.2.2", json!({ "GeoLocation": { "CountryCode": "*" } })),
        ("odd", "geo", json!({ "Region": "eu-central-1" })),
        ("odd", "192.0.2.9", json!({ "Region": "us-east-1" })),
        ("near", "regions", json!({ "Failover": "PRIMARY" })),
        ("near", "192.0.2.250", json!({ "Failover": "SECONDARY" })),
        ("regions", "192.0.2.11", json!({ "Region": "eu-west-1" })),
        ("regions", "192.0.2.12", json!({ "Region": "us-east-1" })),
        ("plain", "one", json!({ "Failover": "PRIMARY" })),
        ("plain", "192.0.2.250", json!({ "Failover": "SECONDARY" })),
        ("one", "192.0.2.21", json!({ "Weight": 1 })),
    ]);
    let (mut world, remarks) = started(written(ImportFormat::Route53, &[("z.json", &records)]));
    let play = "play.example.com";
    gets(&world, &[(play, "A", GERMAN, "192.0.2.1"), (play, "A", AMERICAN, "192.0.2.2")]);
    gets(
        &world,
        &[
            ("plain.example.com", "A", "1.128.0.0/16", "192.0.2.21"),
            ("near.example.com", "A", GERMAN, "192.0.2.11"),
            ("near.example.com", "A", AMERICAN, "192.0.2.12"),
        ],
    );
    let all = world.targets("all", None);
    for target in all.iter().filter(|target| !target.spec.key.address.to_string().ends_with(".250")) {
        world.down(target);
    }
    gets(&world, &[(play, "A", GERMAN, "192.0.2.250"), (play, "A", AMERICAN, "192.0.2.250")]);
    gets(&world, &[("near.example.com", "A", GERMAN, "192.0.2.250")]);
    assert!(remarks.contains("`odd.example.com.` chooses among names that choose again"), "{remarks}");
}

#[test]
fn a_zone_that_is_given_twice_is_refused_with_both_files() {
    let (public, private) =
        (listed(&[("www", "192.0.2.1", json!({}))]), listed(&[("www", "192.0.2.2", json!({}))]));
    let issues =
        written(ImportFormat::Route53, &[("public.json", &public), ("private.json", &private)]).unwrap_err();
    let said = shown(&issues, DiagnosticFormat::Short);
    assert!(
        said.starts_with("private.json:1:") && said.contains("`example.com.` is in `public.json`, too"),
        "{said}"
    );
}

#[test]
fn a_list_that_is_cut_off_is_no_zone() {
    let mut records: Value = serde_json::from_str(&listed(&[("www", "192.0.2.1", json!({}))])).unwrap();
    records["IsTruncated"] = json!(true);
    records["NextRecordName"] = json!("x.example.com.");
    let issues = written(ImportFormat::Route53, &[("z.json", &records.to_string())]).unwrap_err();
    let said = shown(&issues, DiagnosticFormat::Short);
    assert!(said.contains("this list is cut off: it goes on at `x.example.com.`"), "{said}");
}

#[test]
fn clients_without_a_location_of_theirs_are_told_of() {
    let records = listed(&[("www", "192.0.2.1", json!({ "GeoLocation": { "CountryCode": "KR" } }))]);
    let (_, remarks) = started(written(ImportFormat::Route53, &[("z.json", &records)]));
    assert!(remarks.contains("`www.example.com.` has no addresses there for clients elsewhere"), "{remarks}");
}

#[test]
fn a_cname_by_place_leads_to_the_addresses_of_the_zone() {
    let cname = |to: &str, place: Value| {
        json!({ "Name": "www.example.com.", "Type": "CNAME", "SetIdentifier": to, "GeoLocation": place, "TTL": 30,
                "ResourceRecords": [{ "Value": format!("{to}.example.com") }] })
    };
    let mut records: Value =
        serde_json::from_str(&listed(&[("eu", "192.0.2.1", json!({})), ("us", "192.0.2.2", json!({}))]))
            .unwrap();
    let sets = records["ResourceRecordSets"].as_array_mut().unwrap();
    sets.extend([cname("eu", json!({ "CountryCode": "*" })), cname("us", json!({ "ContinentCode": "NA" }))]);
    let (world, _) = started(written(ImportFormat::Route53, &[("z.json", &records.to_string())]));
    let www = "www.example.com";
    gets(&world, &[(www, "A", GERMAN, "192.0.2.1"), (www, "A", AMERICAN, "192.0.2.2")]);
}

#[test]
fn places_that_lead_to_a_failover_keep_both() {
    // The records that octoDNS creates for a pool with a fallback.
    let records = listed(&[
        ("www", "pool-na", json!({ "GeoLocation": { "ContinentCode": "NA" } })),
        ("www", "pool-eu", json!({ "GeoLocation": { "CountryCode": "*" } })),
        ("pool-na", "na", json!({ "Failover": "PRIMARY" })),
        ("pool-na", "eu", json!({ "Failover": "SECONDARY" })),
        ("pool-eu", "eu", json!({ "Failover": "PRIMARY" })),
        ("pool-eu", "192.0.2.9", json!({ "Failover": "SECONDARY" })),
        ("na", "192.0.2.1", json!({ "Weight": 1 })),
        ("eu", "192.0.2.2", json!({ "Weight": 1 })),
    ]);
    let (mut world, remarks) = started(written(ImportFormat::Route53, &[("z.json", &records)]));
    let www = "www.example.com";
    gets(&world, &[(www, "A", GERMAN, "192.0.2.2"), (www, "A", AMERICAN, "192.0.2.1")]);
    for target in
        world.targets("all", None).iter().filter(|target| target.spec.key.address.to_string() == "192.0.2.1")
    {
        world.down(target);
    }
    gets(&world, &[(www, "A", AMERICAN, "192.0.2.2")]);
    assert!(!remarks.contains("left out"), "{remarks}");
}

#[test]
fn a_check_that_is_disabled_holds_its_nodes() {
    let check = |id: &str, more: Value| {
        let mut config =
            json!({ "Type": "HTTPS", "FullyQualifiedDomainName": "www.example.com", "Port": 443 });
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "Id": id, "HealthCheckConfig": config })
    };
    let checks = json!({ "HealthChecks": [
        check("off", json!({ "Disabled": true })),
        check("out", json!({ "Disabled": true, "Inverted": true })),
        check("not", json!({ "Inverted": true })),
        check("on", json!({})),
    ] });
    let records = listed(&[
        ("off", "192.0.2.1", json!({ "Failover": "PRIMARY", "HealthCheckId": "off" })),
        ("off", "192.0.2.2", json!({ "Failover": "SECONDARY" })),
        ("out", "192.0.2.11", json!({ "Failover": "PRIMARY", "HealthCheckId": "out" })),
        ("out", "192.0.2.12", json!({ "Failover": "SECONDARY" })),
        ("not", "192.0.2.21", json!({ "Failover": "PRIMARY", "HealthCheckId": "not" })),
        ("not", "192.0.2.22", json!({ "Failover": "SECONDARY" })),
        ("on", "192.0.2.31", json!({ "Failover": "PRIMARY", "HealthCheckId": "on" })),
        ("on", "192.0.2.32", json!({ "Failover": "SECONDARY" })),
    ]);
    let imported =
        written(ImportFormat::Route53, &[("z.json", &records), ("checks.json", &checks.to_string())]);
    let clusters = text_of(&imported, "clusters.toml");
    assert!(clusters.contains("verify = false"), "Route 53 looks at no certificate: {clusters}");
    let (mut world, remarks) = started(imported);
    for (name, address) in
        [("off", "192.0.2.1"), ("out", "192.0.2.12"), ("not", "192.0.2.21"), ("on", "192.0.2.31")]
    {
        gets(&world, &[(&format!("{name}.example.com"), "A", GERMAN, address)]);
    }
    let primaries = world.targets("all", None);
    for target in primaries.iter().filter(|target| target.spec.key.address.to_string().ends_with('1')) {
        world.down(target);
    }
    for (name, address) in
        [("off", "192.0.2.1"), ("out", "192.0.2.12"), ("not", "192.0.2.21"), ("on", "192.0.2.32")]
    {
        gets(&world, &[(&format!("{name}.example.com"), "A", GERMAN, address)]);
    }
    assert!(remarks.contains("health check `not` is inverted"), "{remarks}");
}

#[test]
fn both_addresses_of_a_weighted_record_are_told_of() {
    let mut records: Value =
        serde_json::from_str(&listed(&[("www", "192.0.2.1", json!({ "Weight": 90 }))])).unwrap();
    records["ResourceRecordSets"][2]["ResourceRecords"] =
        json!([{ "Value": "192.0.2.1" }, { "Value": "192.0.2.2" }]);
    let (_, remarks) = started(written(ImportFormat::Route53, &[("z.json", &records.to_string())]));
    assert!(
        remarks.contains("`www.example.com.` answers several addresses that share one weight together"),
        "{remarks}"
    );
}
