//! Tests Terraform plans that are partial, failed or have unknown values.

use super::*;

/// Returns a Route 53 zone resource named `name` for example.com, with `name` as its ID.
fn zone(name: &str, vpcs: Value) -> Value {
    root_resource(
        &format!("aws_route53_zone.{name}"),
        json!({ "id": name, "name": "example.com", "vpc": vpcs }),
    )
}

/// Returns a Route 53 A record resource for `label` in the zone `main`.
fn record(label: &str, address: &str) -> Value {
    let values = json!({ "zone_id": "main", "name": label, "type": "A", "ttl": 60, "records": [address] });
    root_resource(&format!("aws_route53_record.{label}"), values)
}

/// Imports a plan whose planned values have a zone, the record `www` and `planned`, and whose prior state also
/// has `prior`. `extra` has further top-level keys.
fn import_plan(planned: &[Value], prior: &[Value], extra: Value) -> Result<ImportOutput, Vec<Diagnostic>> {
    let common = [zone("main", json!([])), record("www", "192.0.2.80")];
    let values = |more: &[Value]| {
        let resources = [&common[..], more].concat();
        json!({ "root_module": { "resources": resources } })
    };
    let plan = json!({ "format_version": "1.2", "planned_values": values(planned), "prior_state": { "values": values(prior) } });
    import_in_memory(ImportFormat::Terraform, &[("plan.json", &merge_objects(plan, extra).to_string())])
}

/// Returns the `resource_changes` key of a plan with one `change` to the record `mail`.
fn change_mail(change: Value) -> Value {
    json!({ "resource_changes": [{ "address": "aws_route53_record.mail", "change": change }] })
}

#[test]
fn records_that_a_plan_omits_come_from_its_prior_state() {
    let deferred = json!({ "address": "aws_route53_record.mail", "type": "aws_route53_record" });
    let variants = [
        json!({ "complete": false }),
        // OpenTofu, and Terraform before 1.8, do not mark a targeted plan.
        json!({}),
        change_mail(json!({ "actions": ["forget"] })),
        json!({ "complete": false, "deferred_changes": [{ "resource_change": deferred }] }),
        json!({ "planned_values": { "root_module": {} } }),
    ];
    for extra in variants {
        let imported = import_plan(&[], &[record("mail", "192.0.2.25")], extra).unwrap();
        assert_contains_all(&zone_files(&imported), &["192.0.2.25", "192.0.2.80"]);
        assert_contains_all(&diagnostic_lines(&imported), &["does not cover", "`aws_route53_record.mail`"]);
    }
}

#[test]
fn complete_plan_has_its_planned_values_and_no_warning_about_itself() {
    let (planned, prior) = ([record("mail", "192.0.2.26")], [record("mail", "192.0.2.25")]);
    let imported = import_plan(&planned, &prior, json!({ "complete": true, "errored": false })).unwrap();
    let (zones, diagnostics) = (zone_files(&imported), diagnostic_lines(&imported));
    assert!(zones.contains("192.0.2.26") && !zones.contains("192.0.2.25"), "{zones}");
    assert!(!diagnostics.contains("plan `"), "{diagnostics}");
}

#[test]
fn record_that_a_plan_deletes_is_reported_and_not_imported() {
    let extra = change_mail(json!({ "actions": ["delete"] }));
    let imported = import_plan(&[], &[record("mail", "192.0.2.25")], extra).unwrap();
    assert!(!zone_files(&imported).contains("192.0.2.25"));
    assert_contains_all(&diagnostic_lines(&imported), &["deletes `aws_route53_record.mail`"]);
}

#[test]
fn new_records_that_a_plan_lacks_are_reported() {
    let new = json!({ "address": "aws_route53_record.new", "mode": "managed", "type": "aws_route53_record" });
    let module = json!({ "module_calls": { "edge": { "module": { "resources": [new] } } } });
    let variants = [
        (json!({ "complete": false }), "is partial"),
        (
            json!({ "deferred_changes": [{ "resource_change": new }] }),
            "defers the changes to `aws_route53_record.new`",
        ),
        (
            json!({ "configuration": { "root_module": module } }),
            "no values for `module.edge.aws_route53_record.new`",
        ),
    ];
    for (extra, warning) in variants {
        assert_contains_all(&diagnostic_lines(&import_plan(&[], &[], extra).unwrap()), &[warning]);
    }
}

#[test]
fn failed_plan_is_rejected() {
    let errors = import_plan(&[], &[], json!({ "errored": true })).unwrap_err();
    assert_contains_all(&render_diagnostics(&errors, DiagnosticFormat::Short), &["planning failed"]);
}

#[test]
fn record_with_an_unknown_zone_or_routing_policy_is_reported_and_not_imported() {
    let variants = [
        ("zone_id", "more than one zone"),
        ("name", "`name`"),
        ("records", "`records`"),
        ("alias", "`alias`"),
        ("geolocation_routing_policy", "`geolocation_routing_policy`"),
    ];
    for (key, warning) in variants {
        let mut mail = record("mail", "10.0.0.5");
        mail["values"][key] = Value::Null;
        let extra = change_mail(json!({ "actions": ["create"], "after_unknown": { key: true } }));
        let imported =
            import_plan(&[zone("inner", json!([{ "vpc_id": "vpc-1" }])), mail], &[], extra).unwrap();
        assert!(!zone_files(&imported).contains("10.0.0.5"), "{key}");
        assert_contains_all(&diagnostic_lines(&imported), &[warning]);
    }
}

#[test]
fn zone_whose_networks_are_unknown_counts_as_private() {
    let mut db = record("db", "10.0.0.5");
    db["values"]["zone_id"] = json!("inner");
    let change =
        json!({ "address": "aws_route53_zone.inner", "change": { "after_unknown": { "vpc": true } } });
    let imported =
        import_plan(&[zone("inner", Value::Null), db], &[], json!({ "resource_changes": [change] })).unwrap();
    assert!(!zone_files(&imported).contains("10.0.0.5"));
    assert_contains_all(&diagnostic_lines(&imported), &["private zone `example.com.`"]);
}
