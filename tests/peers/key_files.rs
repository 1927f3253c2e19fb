//! Keys in the files that the tools of BIND and Knot write.

use std::fs;
use std::process::Command;

use steerdns::files::diagnostic::Severity::Note;

use crate::support::missing;
use crate::support::saved::Saved;
use crate::support::served::{Served, steerdns};

/// What a program prints; `None`: it is not installed.
fn output(program: &str, words: &[&str]) -> Option<String> {
    let output = Command::new(program).args(words).output().inspect_err(|_| missing(program)).ok()?;
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Some(String::from_utf8(output.stdout).unwrap())
}

/// A world whose zone is transferred to those who sign with the key `xfr`; `more` are further keys of its table.
fn with_tsig(more: &str) -> Saved {
    Saved::new(&format!(
        "state = \"state\"\n[transfer]\nallow = [{{ key = \"xfr\" }}]\n[key.xfr]\nsecret_file = \"xfr.key\"\n{more}"
    ))
}

#[test]
fn a_transfer_is_signed_with_the_algorithm_that_the_file_of_the_key_names() {
    let Some(other) = output("tsig-keygen", &["other"]) else { return };
    let Some(knot) = output("keymgr", &["-t", "xfr", "hmac-sha384"]) else { return };
    let bind = output("tsig-keygen", &["-a", "hmac-sha512", "xfr"]).unwrap();
    let of_bind = format!("hmac-sha512:xfr:{}", bind.split('"').nth(3).unwrap());
    let of_knot = knot.lines().next().unwrap().trim_start_matches("# ");
    for (file, key) in
        [(&*bind, &*of_bind), (&format!("{other}{bind}"), &of_bind), (&knot, of_knot), (of_knot, of_knot)]
    {
        let saved = with_tsig("");
        saved.put("xfr.key", file).says_nothing();
        let served = Served::start(&saved.path("steerdns.toml"));
        let port = served.addresses[0].port().to_string();
        let Some(zone) = output("dig", &["-y", key, "@127.0.0.1", "-p", &port, "example.com", "AXFR"]) else {
            return;
        };
        assert!(zone.contains("XFR size: 3 records"), "{zone}");
    }
    with_tsig("algorithm = \"hmac-sha256\"\n")
        .put("xfr.key", &bind)
        .says(Note, "names `hmac-sha512`, but the key is used with `hmac-sha256`");
    with_tsig("")
        .put("xfr.key", output("tsig-keygen", &["-a", "hmac-sha1", "xfr"]).unwrap())
        .says(Note, "make a new key");
    with_tsig("").put("xfr.key", &other).says(Note, "the key is `xfr.` here, and `other.` in `xfr.key`");
}

#[test]
fn a_zone_moves_in_with_the_keys_of_knot() {
    for algorithm in ["ecdsap256sha256", "ed25519"] {
        let saved = Saved::new("state = \"state\"\n");
        saved.put("zones/example.com.toml", "[dnssec]\nsign = true\nparent = [\"127.0.0.1:9\"]\n");
        let (kasp, algorithm) = (saved.path("kasp").display().to_string(), format!("algorithm={algorithm}"));
        fs::create_dir(&kasp).unwrap();
        let keymgr = |words: &[&str]| output("keymgr", &[&["-D", &*kasp], words].concat());
        let Some(entry) = keymgr(&["example.com", "generate", &algorithm, "ksk=yes"]) else { return };
        let data = keymgr(&["example.com", "generate", &algorithm]).unwrap();
        let foreign = keymgr(&["example.org", "generate", "algorithm=ecdsap384sha384"]).unwrap();
        let records = [&entry, &data].map(|id| keymgr(&["example.com", "dnskey", id.trim()]).unwrap());
        saved.put(
            "dnskey.txt",
            records.concat() + "example.com. 60 IN RRSIG DNSKEY 13 2 60 1 2 3 example.com. QUJD\n",
        );
        let [entry, data, foreign] =
            [entry, data, foreign].map(|id| format!("{kasp}/keys/{}.pem", id.trim()));
        let key = |words: &[&str]| {
            let said = steerdns(&[&["key"], words].concat(), &saved.path("steerdns.toml"));
            (said.status.success(), String::from_utf8([said.stdout, said.stderr].concat()).unwrap())
        };
        let says = |words: &[&str], succeeds: bool, wanted: &str| {
            let said = key(words);
            assert!(said.0 == succeeds && said.1.contains(wanted), "{words:?}: {}", said.1);
        };
        let dnskey = saved.path("dnskey.txt").display().to_string();
        says(&["import", &entry], false, "is a PEM file");
        says(&["import", "--dnskey", &dnskey, &entry], false, "none of these files has the private half");
        says(&["ds"], false, "has no keys here yet");
        says(&["import", "--dnskey", &dnskey, &entry, &data, &foreign], true, "left out 1 of 3 files");
        let ds = keymgr(&["example.com", "ds"]).unwrap().to_ascii_uppercase();
        let of_sha256 = ds.lines().find(|line| line.split(' ').nth(4) == Some("2")).unwrap();
        says(&["ds"], true, of_sha256.split_once(" DS ").unwrap().1);
        says(&["list"], true, " data ");
    }
}
