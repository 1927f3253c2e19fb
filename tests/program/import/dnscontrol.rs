//! Tests imports from DNSControl.

use super::accounting::{SourceAddition, assert_additions_are_reported, json_additions, line_additions};
use super::*;

#[test]
fn aliases_in_get_zones_comments_are_imported() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Dnscontrol, &["dnscontrol/zones.txt"]);
    assert_answers(
        &sim,
        &[
            ("cdn.example.com", "A", CLIENT_DE, "d1.cloudfront.net"),
            ("www.example.com", "A", CLIENT_DE, "192.0.2.25"),
            ("shop.example.com", "A", CLIENT_DE, "192.0.2.80"),
            ("www.example.org", "A", CLIENT_DE, "198.51.100.1"),
        ],
    );
    assert_eq!(query_records(&sim, "mail.example.com", "A"), ["mail.example.com. 60 A 192.0.2.25"]);
    assert!(
        query_records(&sim, "www.example.com", "TXT")[0].contains("of www"),
        "a record without an owner inherits it from the preceding comment"
    );
    assert_contains_all(
        &diagnostics,
        &["`cloudflare_proxy` is not imported for `shop.example.com.`", "URL301 record for `x.example.com.`"],
    );
}

#[test]
fn print_ir_fields_become_records_and_weights_become_a_service() {
    let imported = import_test_data(ImportFormat::Dnscontrol, &["dnscontrol/ir.json"], None);
    let zone = generated_file(&imported, "example.com.zone");
    assert_contains_all(
        &zone,
        &[
            "0 mail.example.com.",
            "1 0 1935 mail.example.com.",
            r#""a \"b\"; c\\d""#,
            "ca.example.net; a=b",
            " RP ",
        ],
    );
    let (sim, diagnostics) = serve_imported(imported);
    let shares = answer_shares(&sim, "play.example.com", "A");
    assert!(shares["192.0.2.1"] > 80 && shares["192.0.2.2"] > 2, "{shares:?}");
    assert_answers(&sim, &[("post.example.com", "A", CLIENT_DE, "192.0.2.25")]);
    assert_contains_all(
        &diagnostics,
        &[
            "`NO_PURGE`",
            "`gcore_countries` is not imported for `mail.example.com.`",
            "CF_WORKER_ROUTE",
            "tag `inside` is not imported",
        ],
    );
    let inside = ImportOptions { view: Some("inside".into()), ..default_options() };
    let (sim, _) = serve_imported(import_from_disk(
        ImportFormat::Dnscontrol,
        source_paths(&["dnscontrol/ir.json"]).remove(0),
        &inside,
    ));
    assert_answers(&sim, &[("mail.example.com", "A", CLIENT_DE, "10.0.0.25")]);
}

#[test]
fn unknown_key_or_record_anywhere_is_reported() {
    let ir = serde_json::json!({ "registrars": [{ "name": "none" }], "domains": [{
        "name": "example.com", "meta": { "ns_ttl": "60" }, "nameservers": [{ "name": "ns.example.net" }],
        "records": [
            { "type": "A", "name": "a", "target": "192.0.2.1", "meta": { "r53_weight": "1", "r53_set_identifier": "a" } },
            { "type": "R53_ALIAS", "name": "b", "target": "a", "r53_alias": { "type": "A" } },
            { "type": "TXT", "name": "c", "txtstrings": ["text"], "filepos": "[line:1:1]" },
        ],
    }] })
    .to_string();
    let additions = json_additions(&ir, &["/registrars"]);
    assert_additions_are_reported(ImportFormat::Dnscontrol, &[("ir.json", &ir)], "ir.json", &additions);
}

#[test]
fn unknown_record_or_setting_in_get_zones_output_is_reported() {
    let zones = "$ORIGIN example.com.\n@ IN NS ns.example.net.\na IN A 192.0.2.1\n;b IN R53_ALIAS a atype=A zone_id=Z\n";
    let mut additions =
        [line_additions(zones, "KEY IN KEYKEY data"), line_additions(zones, ";KEY IN KEYKEY")];
    for line in zones.lines().skip(1) {
        let text = zones.replace(line, &format!("{line} tomorrow=1"));
        additions[0].push(SourceAddition { location: line.into(), text });
    }
    for additions in additions {
        assert_additions_are_reported(
            ImportFormat::Dnscontrol,
            &[("example.com.zone", zones)],
            "example.com.zone",
            &additions,
        );
    }
}
