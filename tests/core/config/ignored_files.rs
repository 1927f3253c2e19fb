//! Tests the diagnostics for ignored files in the zone directory, and for keys in the wrong file.

use std::os::unix::fs::symlink;

use steerdns_config::diagnostic::Severity::{Error, Note, Warning};
use steerdns_io::load::ConfigLoader;

use crate::support::config_dir::{ConfigDir, ZONE_HEADER};

fn config_with_file(name: &str, text: impl AsRef<[u8]>) -> ConfigDir {
    let config = ConfigDir::new("");
    config.write_file(&format!("zones/{name}"), text);
    config
}

#[test]
fn misnamed_file_is_not_silently_ignored() {
    for (name, text, expected) in [
        (
            "example.com.toml.txt",
            "",
            "`zones/example.com.toml.txt` is ignored because of its name (rename the file to \
             `example.com.toml`)",
        ),
        ("example.com.TOML", "", "rename the file to `example.com.toml`"),
        ("example.com.expect.toml.TXT", "", "rename the file to `example.com.expect.toml`"),
        ("Clusters.toml.rtf", "", "rename the file to `clusters.toml`"),
        ("clusters.txt", "[cluster.sin]\n", "move these settings to `clusters.toml`"),
        (
            "example.net.zone.txt",
            ZONE_HEADER,
            "looks like a zone file, but is ignored because of its name (rename the file to \
             `example.net.zone`)",
        ),
        ("example.net.zone.new", ZONE_HEADER, "rename the file to `example.net.zone`"),
        ("example.com.zone.txt", ZONE_HEADER, "is ignored; `example.com.zone` is loaded instead"),
        ("db.example.com", ZONE_HEADER, "is ignored; `example.com.zone` is loaded instead"),
        ("db.example.swiss", ZONE_HEADER, "rename the file to `example.swiss.zone`"),
        ("db.local", ZONE_HEADER, "name the file after its zone"),
        ("forward", &format!("$ORIGIN example.org.\n{ZONE_HEADER}"), "rename the file to `example.org.zone`"),
    ] {
        config_with_file(name, text).assert_diagnostic(Note, expected);
    }
    let utf_16: Vec<u8> =
        format!("\u{feff}{ZONE_HEADER}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    config_with_file("example.net.dns", utf_16)
        .assert_diagnostic(Note, "rename the file to `example.net.zone`");
    config_with_file("example.net.zone.gz", b"\x1f\x8b\x08\0").assert_diagnostic(Note, "is a gzip archive");
}

#[test]
fn suggested_file_name_is_a_zone_that_clients_query() {
    let (v4, v6) = ("2.0.192.in-addr.arpa", "1.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa");
    for (name, zone) in [
        ("example.net.txt", "example.net"),
        ("Example.NET.ZONE", "example.net"),
        ("named.example.net.db.txt", "example.net"),
        ("db.192.0.2", v4),
        ("192.0.2.rev", v4),
        ("db.192.0.2.0", v4),
        ("db.192.0.2.0_24", v4),
        ("db.2.0.192", v4),
        ("2.0.192.in-addr.arpa.db", v4),
        ("db.10.1", "1.10.in-addr.arpa"),
        ("db.0.0.127", "0.0.127.in-addr.arpa"),
        ("db.2001.db8.1", v6),
        ("2001:db8:1::_48.rev", v6),
        ("db.1.0.0.0.8.b.d.0.1.0.0.2", v6),
    ] {
        config_with_file(name, ZONE_HEADER)
            .assert_diagnostic(Warning, &format!("(rename the file to `{zone}.zone`"));
    }
    config_with_file("db.192-0-2", ZONE_HEADER)
        .assert_diagnostic(Note, "`2.0.192.in-addr.arpa.zone` if it is the reverse zone for 192.0.2.0/24");
    config_with_file("reverse.example.net", format!("{ZONE_HEADER}1 PTR a.example.\n"))
        .assert_diagnostic(Warning, "name the file after its zone");
    config_with_file("192.0.2.zone", ZONE_HEADER).assert_diagnostic(
        Note,
        "`zones/192.0.2.zone` defines a zone that will receive no queries, because the zone is named after \
         the file and the file appears to be misnamed (rename the file to \
         `2.0.192.in-addr.arpa.zone`",
    );
    config_with_file("example.net.txt.zone", ZONE_HEADER)
        .assert_diagnostic(Note, "rename the file to `example.net.zone`");
}

#[test]
fn zones_in_subdirectories_are_reported_but_not_loaded() {
    let config = config_with_file("customers/a/example.org.zone", "no zone");
    config
        .write_file("zones/customers/db.example.net", "")
        .write_file("zones/customers/example.de", "")
        .write_file("zones/customers/README.md", "");
    config.assert_diagnostic(
        Note,
        "`zones/customers` contains `a/example.org.zone` (and 2 more), but subdirectories are not loaded",
    );
    assert_eq!(config.load().unwrap().plan.served_zones.len(), 1);
    symlink("..", config.path("zones/customers/again")).unwrap();
    config.assert_diagnostic(Note, "`zones/customers` contains");
}

#[test]
fn dangling_symlink_is_reported() {
    let config = ConfigDir::new("");
    symlink("gone", config.path("zones/example.org.zone")).unwrap();
    config.assert_diagnostic(
        Note,
        "`zones/example.org.zone` is ignored because it is a directory or a broken symlink",
    );
}

#[test]
fn backup_hidden_and_included_files_cause_no_diagnostics() {
    let config = config_with_file("example.com.zone", format!("{ZONE_HEADER}$INCLUDE parts/hosts.db\n"));
    config
        .write_file("zones/parts/hosts.db", "a A 192.0.2.1\n$INCLUDE more.db\n")
        .write_file("zones/parts/more.db", "b A 192.0.2.1\n");
    for name in [
        "example.com.zone.bak",
        "example.com.zone~",
        "example.com.toml.dpkg-old",
        "example.org.zone.disabled",
        "example.com.zone.20260101",
        ".old/a.zone",
    ] {
        config.write_file(&format!("zones/{name}"), ZONE_HEADER);
    }
    config
        .write_file("zones/README.md", "Raise the serial of the SOA first.\n[service.play]\n")
        .write_file("zones/tools/deploy.sh", "")
        .assert_no_diagnostics();
}

#[test]
fn ignored_file_is_not_backed_up_and_may_be_emptied() {
    let config = config_with_file("notes", "");
    assert!(config.load().unwrap().reject_emptied_files(|_| true).is_ok());
    // Backups made by release 0.1 contain this file, and must still be restorable.
    config.write_file("zones/example.com.toml.txt", "# play\n");
    let files = ConfigLoader::new(&config.path("steerdns.toml")).read_referenced_files().unwrap().files;
    let is_backed_up = |name: &str| files.contains_key(&config.path(name));
    assert_eq!([is_backed_up("zones/notes"), is_backed_up("zones/example.com.toml.txt")], [false, true]);
}

#[test]
fn misplaced_key_gets_a_hint_with_the_right_file() {
    ConfigDir::new("[dnssec]\nsign = true\n")
        .assert_diagnostic(Error, "unknown key `dnssec` (this key belongs in `zones/<origin>.toml`)");
    ConfigDir::new("[cluster.sin]\n").assert_diagnostic(Error, "belongs in `zones/clusters.toml`");
    config_with_file("clusters.toml", "[service.play]\n")
        .assert_diagnostic(Error, "belongs in `zones/<origin>.toml`");
    config_with_file("example.com.toml", "[geoip]\n").assert_diagnostic(Error, "belongs in `steerdns.toml`");
}
