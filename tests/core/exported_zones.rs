//! Tests the diagnostics for records that zone files bring along from other DNS services.

use steerdns_config::diagnostic::Severity::{Error, Note};

use crate::support::config_dir::{ConfigDir, ZONE_HEADER};

#[test]
fn exported_alias_names_the_importer() {
    for (line, importer) in [
        ("www 86400 AWS ALIAS A d1.example.net. Z2 false", "route53"),
        ("@ AWS ALIAS AAAA www $self true", "route53"),
        ("www 60 aws alias A d1.example.net. Z2 false", "route53"),
        ("www 60 IN R53_ALIAS d1.example.net. atype=A", "dnscontrol"),
        ("www IN AZURE_ALIAS /subscriptions/1 atype=A", "dnscontrol"),
    ] {
        let config = ConfigDir::new("");
        config.write_file("zones/example.com.zone", format!("{ZONE_HEADER}{line}\n"));
        config.assert_diagnostic(Error, &format!("steerdns import {importer}"));
    }
}

#[test]
fn zone_digest_gets_a_note_only_if_records_are_added() {
    let config = ConfigDir::new("");
    config.write_file("zones/example.com.zone", format!("{ZONE_HEADER}@ ZONEMD 1 1 1 {}\n", "6A".repeat(48)));
    config.assert_no_diagnostics();
    config.write_file(
        "zones/clusters.toml",
        "[check.web]\nkind = \"tcp\"\nport = 443\n[cluster.sin]\nplace = [1.35, 103.82]\n\
         [cluster.sin.node]\nsin-1 = [\"192.0.2.11\"]\n",
    );
    config.write_file("zones/example.com.toml", "[service.play]\ncheck = \"web\"\n");
    config.assert_diagnostic(Note, "remove the ZONEMD record");
}
