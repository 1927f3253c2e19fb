//! Tests that each Terraform record ends up in its own zone, and that private records never become public.

use super::*;

const PUBLIC_ADDRESS: &str = "192.0.2.80";
const PRIVATE_ADDRESS: &str = "10.0.0.5";

/// Returns a Route 53 zone for example.com with the given `id` and `extra` attributes.
fn route53_zone(id: &str, extra: Value) -> (&'static str, Value) {
    ("aws_route53_zone", merge_objects(json!({ "id": id, "zone_id": id, "name": "example.com" }), extra))
}

/// Returns a Route 53 A record for `label`.example.com in the zone with the ID `zone_id`.
fn route53_record(zone_id: &str, label: &str, address: &str) -> (&'static str, Value) {
    let values = json!({ "zone_id": zone_id, "name": label, "fqdn": format!("{label}.example.com"), "type": "A",
        "ttl": 60, "records": [address] });
    ("aws_route53_record", values)
}

/// Returns a Cloud DNS zone named `main` for example.com in `project`.
fn google_zone(project: &str, visibility: &str) -> (&'static str, Value) {
    let values = json!({ "id": format!("projects/{project}/managedZones/main"), "name": "main",
        "project": project, "dns_name": "example.com.", "visibility": visibility });
    ("google_dns_managed_zone", values)
}

/// Returns a Cloud DNS A record for `label`.example.com. `zone` has the attributes that identify its zone.
fn google_record(zone: Value, label: &str, address: &str) -> (&'static str, Value) {
    let values =
        json!({ "name": format!("{label}.example.com."), "type": "A", "ttl": 60, "rrdatas": [address] });
    ("google_dns_record_set", merge_objects(values, zone))
}

/// Asserts that, in either order of `resources`, the public view has only the public address and the private
/// view has only the private one.
#[track_caller]
fn assert_views_are_separate(mut resources: Vec<(&str, Value)>) {
    for _ in 0..2 {
        let state = state_json(&resources);
        let read_file = |_: &Path| Ok(state.clone().into_bytes());
        for view in [None, Some("private")] {
            let files = FileSystem { read_file: &read_file, list_dir: &|_| Ok(Vec::new()) };
            let options = ImportOptions { view: view.map(String::from), ..default_options() };
            let imported =
                import_config(ImportFormat::Terraform, &["state.json".into()], files, &options).unwrap();
            let zones = zone_files(&imported);
            let found = [PUBLIC_ADDRESS, PRIVATE_ADDRESS].map(|address| zones.contains(address));
            assert_eq!(found, [view.is_none(), view.is_some()], "view {view:?}:\n{zones}");
            assert_contains_all(&diagnostic_lines(&imported), &["and its records are not imported"]);
        }
        resources.reverse();
    }
}

#[test]
fn google_records_belong_to_the_zone_in_their_own_project() {
    let references: [fn(&str) -> Value; 3] = [
        |project| json!({ "managed_zone": "main", "project": project }),
        |project| json!({ "managed_zone": format!("projects/{project}/managedZones/main") }),
        |project| json!({ "managed_zone": "main", "id": format!("projects/{project}/managedZones/main/rrsets/x/A") }),
    ];
    for reference in references {
        assert_views_are_separate(vec![
            google_zone("inside", "private"),
            google_zone("outside", "public"),
            google_record(reference("inside"), "db", PRIVATE_ADDRESS),
            google_record(reference("outside"), "www", PUBLIC_ADDRESS),
        ]);
    }
}

#[test]
fn private_route53_zones_are_recognized_by_any_of_their_signs() {
    let signs = [
        vec![route53_zone("Z2", json!({ "vpc": [{ "vpc_id": "vpc-1" }] }))],
        vec![route53_zone("Z2", json!({ "name_servers": ["ns-0.awsdns-00.com."] }))],
        vec![route53_zone("Z2", json!({})), ("aws_route53_zone_association", json!({ "zone_id": "Z2" }))],
    ];
    for mut resources in signs {
        resources.extend([
            route53_zone("Z1", json!({ "vpc": [] })),
            route53_record("Z1", "www", PUBLIC_ADDRESS),
            route53_record("/hostedzone/Z2", "db", PRIVATE_ADDRESS),
        ]);
        assert_views_are_separate(resources);
    }
}

#[test]
fn two_undefined_zones_of_one_name_are_told_apart_by_their_addresses() {
    assert_views_are_separate(vec![
        route53_record("Z1", "www", PUBLIC_ADDRESS),
        route53_record("Z2", "db", PRIVATE_ADDRESS),
    ]);
}

#[test]
fn azure_private_zones_are_separate_from_public_zones_of_the_same_name() {
    let zone = json!({ "name": "example.com", "resource_group_name": "dns" });
    let record = |label: &str, address: &str| json!({ "zone_name": "example.com", "resource_group_name": "DNS", "name": label, "ttl": 60, "records": [address] });
    assert_views_are_separate(vec![
        ("azurerm_dns_zone", zone.clone()),
        ("azurerm_private_dns_zone", zone),
        ("azurerm_dns_a_record", record("www", PUBLIC_ADDRESS)),
        ("azurerm_private_dns_a_record", record("db", PRIVATE_ADDRESS)),
    ]);
}

#[test]
fn cloudflare_internal_zones_are_private() {
    let zone = |id: &str| ("cloudflare_zone", json!({ "id": id, "name": "example.com", "type": id }));
    let record = |zone_id: &str, name: &str, address: &str| {
        let values = json!({ "zone_id": zone_id, "name": name, "type": "A", "ttl": 1, "content": address });
        ("cloudflare_dns_record", values)
    };
    assert_views_are_separate(vec![
        zone("full"),
        zone("internal"),
        record("full", "www", PUBLIC_ADDRESS),
        record("internal", "db", PRIVATE_ADDRESS),
    ]);
}

#[test]
fn records_that_may_belong_to_another_zone_stay_out_of_the_public_zone() {
    let in_project = |project: &str| json!({ "managed_zone": "main", "project": project });
    let google =
        [google_zone("outside", "public"), google_record(in_project("outside"), "www", PUBLIC_ADDRESS)];
    let route53 = [route53_zone("Z1", json!({})), route53_record("Z1", "www", PUBLIC_ADDRESS)];
    let without_project = google_record(json!({ "managed_zone": "main" }), "db", PRIVATE_ADDRESS);
    let cases = [
        (&route53, vec![route53_record("Z2", "db", PRIVATE_ADDRESS)], "may be private"),
        (&google, vec![route53_record("Z2", "db", PRIVATE_ADDRESS)], "may be private"),
        (&google, vec![google_record(in_project("inside"), "db", PRIVATE_ADDRESS)], "may be private"),
        (&google, vec![google_zone("inside", "private"), without_project], "more than one zone"),
    ];
    for (public, others, warning) in cases {
        let imported = import_resources(&[&public[..], &others[..]].concat()).unwrap();
        let zones = zone_files(&imported);
        assert!(zones.contains(PUBLIC_ADDRESS) && !zones.contains(PRIVATE_ADDRESS), "{zones}");
        assert_contains_all(&diagnostic_lines(&imported), &[warning]);
    }
}

#[test]
fn merged_zones_and_zones_of_unknown_visibility_are_reported() {
    let twins = import_resources(&[route53_zone("Z1", json!({})), route53_zone("Z2", json!({}))]).unwrap();
    assert_contains_all(&diagnostic_lines(&twins), &["more than one zone named `example.com.`"]);
    let unknown = import_resources(&[route53_record("Z2", "db", PRIVATE_ADDRESS)]).unwrap();
    assert_contains_all(&diagnostic_lines(&unknown), &["has private addresses"]);
}
