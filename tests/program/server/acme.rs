//! Tests publishing and removing ACME DNS-01 challenges with `steerdns challenge`.

use std::fs;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVICES_TOML, ServerFixture};
use crate::support::server_process::{ServerProcess, wait_until};

const CHALLENGE: &str = "[challenge.play]\n";

/// Returns the text of each TXT record at the challenge name of `play`.
fn query_challenges(server: &ServerProcess) -> Vec<String> {
    let answers = server.query(&TestQuery::new("_acme-challenge.play.live.example.com.", "TXT")).answers();
    answers.iter().map(|line| line.rsplit(" TXT").next().unwrap().trim().to_owned()).collect()
}

#[test]
fn a_challenge_survives_reload_and_restart_until_it_is_removed() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}{CHALLENGE}"));
    let server = fixture.start_server();
    wait_until("the challenge name is served", || query_challenges(&server) == [""]);
    // Publish one challenge for a name and one for its wildcard, as certbot's hook does.
    for (name, text) in [("play.live.example.com", "one"), ("*.play.live.example.com", "two")] {
        let output = server.run_cli(&["challenge", name, text, "--who", "certbot"]);
        let message = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(
            message,
            "published the ACME challenge at _acme-challenge.play.live.example.com.; \
             it expires in 6h unless removed earlier\n"
        );
    }
    assert_eq!(query_challenges(&server), ["one", "two"]);
    let audit = String::from_utf8(server.run_cli(&["audit"]).stdout).unwrap();
    let last = audit.lines().last().unwrap();
    assert!(
        last.contains("certbot from uid ")
            && last.contains("added ACME challenge `two` at _acme-challenge.play.live.example.com."),
        "{audit}"
    );
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!(query_challenges(&server), ["one", "two"]);
    assert!(server.stop().success());

    let server = fixture.start_server();
    wait_until("the challenges are restored", || query_challenges(&server) == ["one", "two"]);
    assert!(server.run_cli(&["challenge", "--remove", "play.live.example.com", "one"]).status.success());
    assert_eq!(query_challenges(&server), ["two"]);
    assert!(server.run_cli(&["challenge", "--remove", "play.live.example.com"]).status.success());
    assert_eq!(query_challenges(&server), [""]);
    let output = server.run_cli(&["challenge", "www.live.example.com", "one"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("not listed in any zone's `[challenge]`"));
}

#[test]
fn a_challenge_that_cannot_be_persisted_is_rejected_with_an_error() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}{CHALLENGE}"));
    let server = fixture.start_server();
    wait_until("the challenge name is served", || query_challenges(&server) == [""]);
    let journal = fixture.path("state/records.jsonl");
    assert!(server.run_cli(&["challenge", "play.live.example.com", "one"]).status.success());
    fs::remove_file(&journal).unwrap();
    fs::create_dir(&journal).unwrap();
    let output = server.run_cli(&["challenge", "play.live.example.com", "two"]);
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && message.contains("cannot write the change to disk"), "{message}");
    assert_eq!(query_challenges(&server), ["one"], "the rejected challenge is not served");
    fs::remove_dir(&journal).unwrap();
    assert!(server.run_cli(&["challenge", "play.live.example.com", "two"]).status.success());
    assert_eq!(query_challenges(&server), ["one", "two"]);
}
