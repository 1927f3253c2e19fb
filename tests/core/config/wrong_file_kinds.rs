//! Tests that each reader reports a file of the wrong kind with one error that says what to do, and the
//! diagnostics for zone files that were copied from elsewhere.

use steerdns_config::diagnostic::Severity::{Error, Note, Warning};

use crate::support::config_dir::{ConfigDir, ZONE_HEADER};

const LFS_POINTER: &[u8] =
    b"version https://git-lfs.github.com/spec/v1\noid sha256:50d858e0\nsize 61000000\n";

/// Files of the wrong kind, each with a part of the advice that it must get.
const WRONG_FILES: [(&[u8], &str); 4] = [
    (LFS_POINTER, "`git lfs pull`"),
    (b"\0\0\0\x02\0\0\0\x01\x6b\x2a\xc4\x04\0\0\0\0", "`named-compilezone -f raw -F text"),
    (b"<!DOCTYPE html>\n<html>\n<title>Sign in</title>\n</html>", "is an HTML or XML page"),
    (b"PK\x03\x04\x14\0\xff\xff", "is a binary `.zip` file"),
];
/// Files that each parser must reject by itself.
const UNRECOGNIZED_FILES: [&[u8]; 3] = [
    b"{\n  \"message\": \"Not Found\"\n}\n",
    b"\0GITCRYPT\0\x9c\xff",
    b"$ANSIBLE_VAULT;1.1;AES256\n62313365\n",
];

const CLUSTERS: &str = "[check.web]\nkind = \"tcp\"\nport = 443\n\
    [cluster.sin]\nplace = \"Singapore\"\nnode.a = [\"192.0.2.11\"]\n\
    [cluster.fra]\nplace = \"Frankfurt\"\nnode.a = [\"192.0.2.21\"]\n\
    [policy.near]\nclusters = [\"sin\", \"fra\"]\n";

/// Writes a configuration with one service, and appends `policy` to the service's policy.
fn steered_config(policy: &str) -> ConfigDir {
    let dir = ConfigDir::new("");
    dir.write_file("zones/clusters.toml", format!("{CLUSTERS}{policy}"));
    dir.write_file("zones/example.com.toml", "[service.play]\npolicy = \"near\"\ncheck = \"web\"\n");
    dir
}

#[test]
fn every_reader_reports_one_error_with_the_fix() {
    let including = ConfigDir::new("");
    including.write_file("zones/example.com.zone", format!("{ZONE_HEADER}$INCLUDE ../hosts\n"));
    let prefix_rule = "[[policy.near.rule]]\nfrom = { prefix_file = \"own.txt\" }\nprefer = [\"fra\"]\n";
    let readers = [
        (ConfigDir::new(""), "steerdns.toml"),
        (ConfigDir::new(""), "zones/clusters.toml"),
        (ConfigDir::new(""), "zones/example.com.toml"),
        (ConfigDir::new(""), "zones/example.com.zone"),
        (including, "hosts"),
        (steered_config("rtt = \"rtt.csv\"\n"), "zones/rtt.csv"),
        (steered_config(prefix_rule), "zones/own.txt"),
        (ConfigDir::new("[geoip]\ngeofeeds = [\"own.csv\"]\n"), "own.csv"),
        (ConfigDir::new("[geoip]\ndatabases = [\"City.mmdb\"]\n"), "City.mmdb"),
        (ConfigDir::new("[key.standby]\nsecret_file = \"standby.key\"\n"), "standby.key"),
        (ConfigDir::new("[cookies]\nsecret_file = \"cookie.key\"\n"), "cookie.key"),
        (
            ConfigDir::new(
                "[admin]\nlisten = \"127.0.0.1:0\"\n[admin.token.ana]\nfile = \"ana.token\"\nrole = \"operate\"\n",
            ),
            "ana.token",
        ),
        (
            ConfigDir::new(
                "[alert.to.chat]\nkind = \"slack\"\nurl = \"https://chat.example/{{token}}\"\ntoken_file = \"chat.token\"\n",
            ),
            "chat.token",
        ),
    ];
    for (dir, file) in readers {
        for bytes in UNRECOGNIZED_FILES {
            assert!(dir.write_file(file, bytes).load().is_err(), "{file}: {}", bytes.escape_ascii());
        }
        for (bytes, advice) in WRONG_FILES {
            let (_, output) = dir.write_file(file, bytes).load_diagnostics();
            let errors: Vec<&str> = output.lines().filter(|line| line.contains("error: ")).collect();
            assert!(matches!(errors[..], [error] if error.contains(advice)), "{file}, {advice}: {output}");
            if file.ends_with(".toml") || file.ends_with(".zone") {
                assert!(errors[0].contains(":1:1: error: "), "the error has no position: {output}");
            }
        }
    }
}

#[test]
fn running_server_can_keep_the_previous_version_of_downloaded_data() {
    for (dir, file) in [
        (steered_config("rtt = \"rtt.csv\"\n"), "zones/rtt.csv"),
        (ConfigDir::new("[geoip]\ngeofeeds = [\"own.csv\"]\n"), "own.csv"),
        (ConfigDir::new("[geoip]\ndatabases = [\"City.mmdb\"]\n"), "City.mmdb"),
    ] {
        for bytes in [LFS_POINTER, b"404: Not Found"] {
            let diagnostics = dir.write_file(file, bytes).load().unwrap_err();
            let error = diagnostics.iter().find(|diagnostic| diagnostic.severity == Error).unwrap();
            assert!(error.external_file.is_some(), "{file}");
        }
    }
}

#[test]
fn geofeed_with_valid_lines_inside_a_page_still_loads() {
    let dir = ConfigDir::new("[geoip]\ngeofeeds = [\"own.csv\"]\n");
    assert!(dir.write_file("own.csv", "<pre>\n192.0.2.0/24,SG,,,\n</pre>\n").load().is_ok());
}

#[test]
fn macos_attribute_file_is_rejected() {
    ConfigDir::new("")
        .write_file("zones/._example.com.zone", b"\0\x05\x16\x07\0\x02\0\0Mac OS X")
        .assert_diagnostic(Error, "._example.com.zone");
}

#[test]
fn zonemd_gets_a_note_only_if_steerdns_adds_records() {
    let zone = format!("{ZONE_HEADER}@ ZONEMD 1 1 1 {}\n", "6A".repeat(48));
    ConfigDir::new("").write_file("zones/example.com.zone", &zone).assert_no_diagnostics();
    let (exposed, signed) = (steered_config(""), ConfigDir::new(""));
    exposed.write_file("zones/example.com.toml", "expose = { names = \"nodes\", check = \"web\" }\n");
    signed.write_file("zones/example.com.toml", "[dnssec]\nsign = true\n");
    for dir in [steered_config(""), exposed, signed] {
        let (_, output) = dir.write_file("zones/example.com.zone", &zone).load_diagnostics();
        assert!(output.contains("example.com.zone:4:1: note: the ZONEMD digest"), "{output}");
    }
}

#[test]
fn record_type_of_another_product_names_its_importer() {
    for (record, importer) in [
        ("www 86400 AWS ALIAS A d1.example.net. Z2FDTNDATAQYW2 false", "route53"),
        ("@ aws alias AAAA www $self false", "route53"),
        ("www 300 IN R53_ALIAS d1.example.net. atype=A", "dnscontrol"),
        ("www IN AZURE_ALIAS /subscriptions/1 atype=A", "dnscontrol"),
        ("www 300 DYNA geoip!www", "gdnsd"),
        ("www DYNC geoip!www", "gdnsd"),
        ("www IN LUA A \"pickclosest({'192.0.2.1'})\"", "pdns"),
    ] {
        ConfigDir::new("")
            .write_file("zones/example.com.zone", format!("{ZONE_HEADER}{record}\n"))
            .assert_diagnostic(Error, &format!("`steerdns import {importer}`"));
    }
}

#[test]
fn unicode_name_in_a_punycode_zone_is_to_be_rewritten_instead_of_the_file_name() {
    let file = "zones/xn--exmple-cua.com.zone";
    let with_origin = |origin: &[u8]| [&b"$ORIGIN "[..], origin, b"\n", ZONE_HEADER.as_bytes()].concat();
    for text in [
        with_origin("exämple.com.".as_bytes()),
        with_origin("EXÄMPLE.com.".as_bytes()),
        with_origin("exa\u{308}mple.com.".as_bytes()),
        with_origin(br"ex\195\164mple.com."),
        with_origin(br"ex\228mple.com."),
        ZONE_HEADER.replace('@', "exämple.com.").into_bytes(),
    ] {
        ConfigDir::new("")
            .write_file(file, text)
            .assert_diagnostic(Error, "`xn--exmple-cua.com.` in `$ORIGIN`");
    }
    ConfigDir::new("")
        .write_file(file, format!("{ZONE_HEADER}www.exämple.com. A 192.0.2.1\n"))
        .assert_diagnostic(Warning, "`www.xn--exmple-cua.com.`");
    ConfigDir::new("")
        .write_file("zones/example.net.zone", with_origin("exämple.com.".as_bytes()))
        .assert_diagnostic(Error, "rename the file to `xn--exmple-cua.com.zone`");
    ConfigDir::new("")
        .write_file("zones/example.com.zone", format!("{ZONE_HEADER}$ORIGIN münchen\nwww A 192.0.2.1\n"))
        .assert_diagnostic(Note, "`xn--mnchen-3ya`");
}

#[test]
fn decomposed_unicode_file_name_gets_a_warning() {
    ConfigDir::new("")
        .write_file("zones/exa\u{308}mple.com.zone", ZONE_HEADER)
        .assert_diagnostic(Warning, "rename the file to `xn--exmple-cua.com.zone`");
}

#[test]
fn copy_of_a_zone_file_gets_a_note() {
    for stem in [
        "example.com - Copy",
        "example.com (1)",
        "example.com(2)",
        "example.com copy",
        "Copy of example.com",
        "example.com-copy",
        "example.com_old",
        "example.com.bak",
        "example.com.2026-01-05",
    ] {
        ConfigDir::new("")
            .write_file(&format!("zones/{stem}.zone"), ZONE_HEADER)
            .assert_diagnostic(Note, &format!("{stem}.zone` appears to be a copy"));
    }
    for stem in ["example.com.au", "example.community", "example.com.xn--p1ai", "example.com-shop.net"] {
        ConfigDir::new("").write_file(&format!("zones/{stem}.zone"), ZONE_HEADER).assert_no_diagnostics();
    }
}
