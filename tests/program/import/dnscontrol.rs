//! Tests imports from DNSControl.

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
