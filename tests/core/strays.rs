//! What lies in the directory of the zones and is not read, and keys in the wrong file.

use std::os::unix::fs::symlink;

use steerdns::files::diagnostic::Severity::{Error, Note, Warning};
use steerdns::io::load::ConfigLoader;

use crate::support::saved::{HEAD, Saved};

fn with(name: &str, text: impl AsRef<[u8]>) -> Saved {
    let saved = Saved::new("");
    saved.put(&format!("zones/{name}"), text);
    saved
}

#[test]
fn a_file_that_an_editor_renamed_is_not_passed_over() {
    for (name, text, words) in [
        ("example.com.toml.txt", "", "`zones/example.com.toml.txt` is not read (call it `example.com.toml`)"),
        ("example.com.TOML", "", "call it `example.com.toml`"),
        ("example.com.expect.toml.TXT", "", "call it `example.com.expect.toml`"),
        ("Clusters.toml.rtf", "", "call it `clusters.toml`"),
        ("clusters.txt", "[cluster.sin]\n", "TOML is read from `clusters.toml`"),
        ("example.net.zone.txt", HEAD, "is a master file, and is not read (call it `example.net.zone`)"),
        ("example.net.zone.new", HEAD, "call it `example.net.zone`"),
        ("example.com.zone.txt", HEAD, "is not read, but `example.com.zone` is"),
        ("db.example.com", HEAD, "is not read, but `example.com.zone` is"),
        ("db.example.swiss", HEAD, "call it `example.swiss.zone`"),
        ("db.local", HEAD, "call it after its zone"),
        ("forward", &format!("$ORIGIN example.org.\n{HEAD}"), "call it `example.org.zone`"),
    ] {
        with(name, text).says(Note, words);
    }
    let utf_16: Vec<u8> = format!("\u{feff}{HEAD}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    with("example.net.dns", utf_16).says(Note, "call it `example.net.zone`");
    with("example.net.zone.gz", b"\x1f\x8b\x08\0").says(Note, "is a gzip archive");
}

#[test]
fn the_advised_name_is_that_of_a_zone_that_clients_ask_for() {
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
        with(name, HEAD).says(Warning, &format!("(call it `{zone}.zone`"));
    }
    with("db.192-0-2", HEAD)
        .says(Note, "`2.0.192.in-addr.arpa.zone`, if it is the reverse zone of 192.0.2.0/24");
    with("reverse.example.net", format!("{HEAD}1 PTR a.example.\n")).says(Warning, "call it after its zone");
    with("192.0.2.zone", HEAD).says(
        Note,
        "no client asks for the zone of `zones/192.0.2.zone` (call it `2.0.192.in-addr.arpa.zone`",
    );
    with("example.net.txt.zone", HEAD).says(Note, "call it `example.net.zone`");
}

#[test]
fn zones_in_a_directory_below_are_named_and_never_read() {
    let saved = with("customers/a/example.org.zone", "no zone");
    saved
        .put("zones/customers/db.example.net", "")
        .put("zones/customers/example.de", "")
        .put("zones/customers/README.md", "");
    saved.says(
        Note,
        "`zones/customers` holds `a/example.org.zone` (and 2 more), but directories below are not read",
    );
    assert_eq!(saved.load().unwrap().plan.served_zones.len(), 1);
    symlink("..", saved.path("zones/customers/again")).unwrap();
    saved.says(Note, "`zones/customers` holds");
}

#[test]
fn a_link_that_leads_nowhere_is_named() {
    let saved = Saved::new("");
    symlink("gone", saved.path("zones/example.org.zone")).unwrap();
    saved.says(Note, "`zones/example.org.zone` is not read: it is a directory, a link that leads nowhere");
}

#[test]
fn copies_hidden_files_and_included_ones_get_no_word() {
    let saved = with("example.com.zone", format!("{HEAD}$INCLUDE parts/hosts.db\n"));
    saved
        .put("zones/parts/hosts.db", "a A 192.0.2.1\n$INCLUDE more.db\n")
        .put("zones/parts/more.db", "b A 192.0.2.1\n");
    for name in [
        "example.com.zone.bak",
        "example.com.zone~",
        "example.com.toml.dpkg-old",
        "example.org.zone.disabled",
        "example.com.zone.20260101",
        ".old/a.zone",
    ] {
        saved.put(&format!("zones/{name}"), HEAD);
    }
    saved
        .put("zones/README.md", "Raise the serial of the SOA first.\n[service.play]\n")
        .put("zones/tools/deploy.sh", "")
        .says_nothing();
}

#[test]
fn a_file_that_is_only_looked_at_is_in_no_backup_and_may_be_emptied() {
    let saved = with("notes", "");
    assert!(saved.load().unwrap().reject_emptied_files(|_| true).is_ok());
    // Backups of release 0.1 hold this one, and must be restored.
    saved.put("zones/example.com.toml.txt", "# play\n");
    let files = ConfigLoader::new(&saved.path("steerdns.toml")).read_referenced_files().unwrap().files;
    let is_held = |name: &str| files.contains_key(&saved.path(name));
    assert_eq!([is_held("zones/notes"), is_held("zones/example.com.toml.txt")], [false, true]);
}

#[test]
fn a_key_of_another_file_is_sent_there() {
    Saved::new("[dnssec]\nsign = true\n")
        .says(Error, "`dnssec` is not a key (it belongs into `zones/<origin>.toml`)");
    Saved::new("[cluster.sin]\n").says(Error, "it belongs into `zones/clusters.toml`");
    with("clusters.toml", "[service.play]\n").says(Error, "it belongs into `zones/<origin>.toml`");
    with("example.com.toml", "[geoip]\n").says(Error, "it belongs into `steerdns.toml`");
}
