//! Tests reading TSIG and DNSSEC key files written by the tools of BIND and Knot.

use std::fs;
use std::process::Command;

use steerdns_config::diagnostic::Severity::Note;

use crate::support::config_dir::ConfigDir;
use crate::support::report_missing;
use crate::support::server_process::{ServerProcess, run_steerdns};

/// Runs a program, asserts that it succeeds, and returns its standard output. Returns `None` if it is not
/// installed.
fn run_tool(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).output().inspect_err(|_| report_missing(program)).ok()?;
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Some(String::from_utf8(output.stdout).unwrap())
}

/// Creates a configuration that allows transfers signed with the key `xfr`. `extra` holds additional lines
/// for that key's table.
fn tsig_config(extra: &str) -> ConfigDir {
    ConfigDir::new(&format!(
        "state = \"state\"\n[transfer]\nallow = [{{ key = \"xfr\" }}]\n[key.xfr]\nsecret_file = \"xfr.key\"\n{extra}"
    ))
}

#[test]
fn transfers_use_the_algorithm_named_in_the_key_file() {
    let Some(other) = run_tool("tsig-keygen", &["other"]) else { return };
    let Some(knot) = run_tool("keymgr", &["-t", "xfr", "hmac-sha384"]) else { return };
    let bind = run_tool("tsig-keygen", &["-a", "hmac-sha512", "xfr"]).unwrap();
    let bind_key = format!("hmac-sha512:xfr:{}", bind.split('"').nth(3).unwrap());
    let knot_key = knot.lines().next().unwrap().trim_start_matches("# ");
    for (file, key) in [
        (&*bind, &*bind_key),
        (&format!("{other}{bind}"), &bind_key),
        (&knot, knot_key),
        (knot_key, knot_key),
    ] {
        let config = tsig_config("");
        config.write_file("xfr.key", file).assert_no_diagnostics();
        let server = ServerProcess::start(&config.path("steerdns.toml"));
        let port = server.addresses[0].port().to_string();
        let Some(zone) = run_tool("dig", &["-y", key, "@127.0.0.1", "-p", &port, "example.com", "AXFR"])
        else {
            return;
        };
        assert!(zone.contains("XFR size: 3 records"), "{zone}");
    }
    tsig_config("algorithm = \"hmac-sha256\"\n")
        .write_file("xfr.key", &bind)
        .assert_diagnostic(Note, "`hmac-sha512`, but this key is configured to use `hmac-sha256`");
    tsig_config("")
        .write_file("xfr.key", run_tool("tsig-keygen", &["-a", "hmac-sha1", "xfr"]).unwrap())
        .assert_diagnostic(Note, "generate a new key");
    tsig_config("")
        .write_file("xfr.key", &other)
        .assert_diagnostic(Note, "`xfr.` is named `other.` in `xfr.key`");
}

#[test]
fn dnssec_keys_are_imported_from_knot() {
    for algorithm in ["ecdsap256sha256", "ed25519"] {
        let config = ConfigDir::new("state = \"state\"\n");
        config.write_file("zones/example.com.toml", "[dnssec]\nsign = true\nparent = [\"127.0.0.1:9\"]\n");
        let (kasp, algorithm) = (config.path("kasp").display().to_string(), format!("algorithm={algorithm}"));
        fs::create_dir(&kasp).unwrap();
        let keymgr = |args: &[&str]| run_tool("keymgr", &[&["-D", &*kasp], args].concat());
        let Some(ksk) = keymgr(&["example.com", "generate", &algorithm, "ksk=yes"]) else { return };
        let zsk = keymgr(&["example.com", "generate", &algorithm]).unwrap();
        let foreign = keymgr(&["example.org", "generate", "algorithm=ecdsap384sha384"]).unwrap();
        let records = [&ksk, &zsk].map(|id| keymgr(&["example.com", "dnskey", id.trim()]).unwrap());
        config.write_file(
            "dnskey.txt",
            records.concat() + "example.com. 60 IN RRSIG DNSKEY 13 2 60 1 2 3 example.com. QUJD\n",
        );
        let [ksk, zsk, foreign] = [ksk, zsk, foreign].map(|id| format!("{kasp}/keys/{}.pem", id.trim()));
        let run_key_command = |args: &[&str]| {
            let output = run_steerdns(&[&["key"], args].concat(), &config.path("steerdns.toml"));
            (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
        };
        let assert_output = |args: &[&str], succeeds: bool, expected: &str| {
            let output = run_key_command(args);
            assert!(output.0 == succeeds && output.1.contains(expected), "{args:?}: {}", output.1);
        };
        let dnskey = config.path("dnskey.txt").display().to_string();
        assert_output(&["import", &ksk], false, "is a PEM file");
        assert_output(
            &["import", "--dnskey", &dnskey, &ksk],
            false,
            "none of the files contains the private key",
        );
        assert_output(&["ds"], false, "has no keys yet");
        assert_output(
            &["import", "--dnskey", &dnskey, &ksk, &zsk, &foreign],
            true,
            "skipped 1 of 3 key files",
        );
        let ds = keymgr(&["example.com", "ds"]).unwrap().to_ascii_uppercase();
        let sha256_ds = ds.lines().find(|line| line.split(' ').nth(4) == Some("2")).unwrap();
        assert_output(&["ds"], true, sha256_ds.split_once(" DS ").unwrap().1);
        assert_output(&["list"], true, " ZSK ");
    }
}
