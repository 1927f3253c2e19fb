//! DNSControl.

use super::*;

#[test]
fn the_zones_of_get_zones_keep_the_aliases_in_their_comments() {
    let (world, remarks) = world(ImportFormat::Dnscontrol, &["dnscontrol/zones.txt"]);
    gets(
        &world,
        &[
            ("cdn.example.com", "A", GERMAN, "d1.cloudfront.net"),
            ("www.example.com", "A", GERMAN, "192.0.2.25"),
            ("shop.example.com", "A", GERMAN, "192.0.2.80"),
            ("www.example.org", "A", GERMAN, "198.51.100.1"),
        ],
    );
    assert_eq!(answers(&world, "mail.example.com", "A"), ["mail.example.com. 60 A 192.0.2.25"]);
    assert!(
        answers(&world, "www.example.com", "TXT")[0].contains("of www"),
        "a line takes the owner of a comment before it"
    );
    tells(&remarks, &["`cloudflare_proxy` of `shop.example.com.`", "the URL301 of `x.example.com.`"]);
}

#[test]
fn print_irs_fields_are_records_and_its_weights_a_service() {
    let imported = imported(ImportFormat::Dnscontrol, &["dnscontrol/ir.json"], None);
    let zone = text_of(&imported, "example.com.zone");
    tells(
        &zone,
        &[
            "0 mail.example.com.",
            "1 0 1935 mail.example.com.",
            r#""a \"b\"; c\\d""#,
            "ca.example.net; a=b",
            " RP ",
        ],
    );
    let (world, remarks) = started(imported);
    let shares = shares(&world, "play.example.com", "A");
    assert!(shares["192.0.2.1"] > 80 && shares["192.0.2.2"] > 2, "{shares:?}");
    gets(&world, &[("post.example.com", "A", GERMAN, "192.0.2.25")]);
    tells(
        &remarks,
        &[
            "`NO_PURGE`",
            "`gcore_countries` of `mail.example.com.`",
            "CF_WORKER_ROUTE",
            "the tag `inside` is left out",
        ],
    );
    let inside = ImportOptions { view: Some("inside".into()), ..options() };
    let (world, _) =
        started(from_disk(ImportFormat::Dnscontrol, paths(&["dnscontrol/ir.json"]).remove(0), &inside));
    gets(&world, &[("mail.example.com", "A", GERMAN, "10.0.0.25")]);
}
