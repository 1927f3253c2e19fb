//! Tests that unmodified ACME clients can change challenge records with UPDATE: `nsupdate`, which acme.sh
//! runs, and certbot's plugin.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, SERVICES_TOML, ServerFixture};
use crate::support::programs::{are_installed, find_python_with_module};
use crate::support::server_process::ServerProcess;

const SECRET: &str = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=";
const CHALLENGE_NAME: &str = "_acme-challenge.play.live.example.com";

/// A script that adds or removes a record, using the calls that certbot makes for each certificate.
const CERTBOT_SCRIPT: &str = "
import sys, dns.tsig
from certbot_dns_rfc2136._internal.dns_rfc2136 import _RFC2136Client
port, secret, word, name, text = sys.argv[1:]
client = _RFC2136Client('127.0.0.1', int(port), 'certbot.example.com', secret, dns.tsig.HMAC_SHA256)
if word == 'add':
    client.add_txt_record(name, text, 120)
else:
    client.del_txt_record(name, text)
";

/// Starts a server with two TSIG keys, of which only `certbot.example.com` may change the challenge.
fn start_server() -> (ServerFixture, ServerProcess) {
    let fixture = ServerFixture::new();
    let keys = format!(
        "[key.\"certbot.example.com\"]\nsecret = \"{SECRET}\"\n[key.\"other.example.com\"]\nsecret = \"{SECRET}\"\n"
    );
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{keys}"));
    let challenge = "[challenge.play]\nkeys = [\"certbot.example.com\"]\n";
    fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}{challenge}"));
    let served = fixture.start_warm_server();
    (fixture, served)
}

/// Returns the sorted TXT values at the challenge name.
fn challenge_texts(served: &ServerProcess) -> Vec<String> {
    let answers = served.query(&TestQuery::new(&format!("{CHALLENGE_NAME}."), "TXT")).answers();
    let mut texts: Vec<_> =
        answers.iter().map(|line| line.rsplit(" TXT").next().unwrap().trim().to_owned()).collect();
    texts.sort();
    texts
}

/// Runs `nsupdate` with `lines` as input, signed with `key`. Returns its output, which is empty on success.
fn run_nsupdate(served: &ServerProcess, key: &str, args: &[&str], lines: &str) -> String {
    let mut command = Command::new("/usr/bin/nsupdate");
    command.args(["-y", &format!("hmac-sha256:{key}:{SECRET}")]).args(args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let server = format!("server 127.0.0.1 {}\n", served.addresses[0].port());
    child.stdin.take().unwrap().write_all((server + lines).as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn nsupdate_adds_and_deletes_texts_over_udp_and_tcp() {
    if !are_installed(&["/usr/bin/nsupdate"]) {
        return;
    }
    let (_fixture, served) = start_server();
    // `nsupdate` finds the zone itself, as it does with acme.sh.
    for transport_args in [&[][..], &["-v"]] {
        let update = |lines: &str| {
            run_nsupdate(&served, "certbot.example.com", transport_args, &format!("{lines}\nsend\n"))
        };
        assert_eq!(update(&format!("update add {CHALLENGE_NAME}. 60 in txt \"one\"")), "");
        assert_eq!(update(&format!("update add {CHALLENGE_NAME}. 60 in txt \"two\"")), "");
        assert_eq!(challenge_texts(&served), ["one", "two"]);
        assert_eq!(update(&format!("update delete {CHALLENGE_NAME}. in txt \"one\"")), "");
        assert_eq!(challenge_texts(&served), ["two"]);
        assert_eq!(update(&format!("update delete {CHALLENGE_NAME}. txt")), "");
        assert_eq!(challenge_texts(&served), [""]);
    }
    let add = format!("update add {CHALLENGE_NAME}. 60 in txt \"one\"\nsend\n");
    assert_eq!(run_nsupdate(&served, "other.example.com", &[], &add), "update failed: REFUSED\n");
    let other = "update add www.live.example.com. 60 in a 192.0.2.66\nsend\n";
    assert_eq!(run_nsupdate(&served, "certbot.example.com", &[], other), "update failed: REFUSED\n");
    assert_eq!(challenge_texts(&served), [""]);
    let audit = String::from_utf8(served.run_cli(&["audit"]).stdout).unwrap();
    let has_line =
        |needles: [&str; 2]| audit.lines().any(|line| needles.iter().all(|needle| line.contains(needle)));
    assert!(
        has_line([
            "key certbot.example.com. from 127.0.0.1",
            &format!("added ACME challenge `one` at {CHALLENGE_NAME}.")
        ]),
        "{audit}"
    );
    assert!(
        has_line(["key other.example.com. from 127.0.0.1", "not authorized to update this name"]),
        "{audit}"
    );
}

/// acme.sh deletes all records of the name when it finishes; lego and Traefik do so before they add their
/// own.
#[test]
fn concurrent_renewals_do_not_delete_each_others_challenges() {
    if !are_installed(&["/usr/bin/nsupdate"]) {
        return;
    }
    let (_fixture, served) = start_server();
    let update_from = |machine: &str, lines: &str| {
        let lines = format!("local {machine}\n{lines}\nsend\n");
        assert_eq!(run_nsupdate(&served, "certbot.example.com", &[], &lines), "");
    };
    let [one, other] = ["127.0.0.1", "127.0.0.2"];
    let delete = format!("update delete {CHALLENGE_NAME}. txt");
    update_from(one, &format!("{delete}\nupdate add {CHALLENGE_NAME}. 60 in txt \"one\""));
    update_from(other, &format!("{delete}\nupdate add {CHALLENGE_NAME}. 60 in txt \"other\""));
    assert_eq!(challenge_texts(&served), ["one", "other"]);
    update_from(one, &delete);
    assert_eq!(challenge_texts(&served), ["other"]);
    update_from(other, &delete);
    assert_eq!(challenge_texts(&served), [""]);
}

#[test]
fn certbot_plugin_publishes_challenges_for_a_name_and_its_wildcard() {
    let Some(python) = find_python_with_module("certbot_dns_rfc2136") else { return };
    let (_fixture, served) = start_server();
    let port = served.addresses[0].port().to_string();
    let certbot = |action: &str, text: &str| {
        let output = Command::new(python)
            .args(["-c", CERTBOT_SCRIPT, &port, SECRET, action, CHALLENGE_NAME, text])
            .output();
        let output = output.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    certbot("add", "of-the-name");
    certbot("add", "of-the-wildcard");
    assert_eq!(challenge_texts(&served), ["of-the-name", "of-the-wildcard"]);
    certbot("delete", "of-the-name");
    certbot("delete", "of-the-wildcard");
    assert_eq!(challenge_texts(&served), [""]);
}
