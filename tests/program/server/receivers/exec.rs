//! Tests `exec` receivers, which run a program for each notification.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use nix::unistd::User;
use serde_json::{Value, json};

use super::{TIMING, documented_receiver, fixture_with_receivers, run_alert_test};
use crate::support::fixture::ServerFixture;
use crate::support::server_process::{run_steerdns_with_env, wait_until};

/// Returns the TOML table of an `exec` receiver that runs `script` with `/bin/sh`.
fn shell_receiver(name: &str, script: &str, extra: &str) -> String {
    format!("[alert.to.{name}]\nkind = \"exec\"\ncommand = [\"/bin/sh\", \"-c\", '{script}']\n{extra}\n")
}

#[test]
fn the_exit_status_determines_delivery_and_errors_redact_secrets() {
    let receivers = [
        shell_receiver("deaf", "exit 0", ""),
        shell_receiver("failing", "echo denied for $KEY >&2; exit 1", "env_file = \"call.env\""),
        shell_receiver("killed", "kill -9 $$", ""),
        shell_receiver("leaving", "sleep 600 & echo ok", ""),
        shell_receiver("loud", "head -c 300000 /dev/zero; head -c 300000 /dev/zero >&2", ""),
        "[alert.to.missing]\nkind = \"exec\"\ncommand = [\"/no/such/program\"]\n".into(),
        shell_receiver("slow", "sleep 600", "timeout = \"1s\""),
    ];
    let fixture = fixture_with_receivers(&receivers.concat());
    fixture.write_file("call.env", "\u{feff}export KEY=\"s3cret key\"\r\n");
    let (lines, succeeded) = run_alert_test(&fixture);
    assert!(
        lines[5].starts_with(
            "missing: failed to deliver the test alert: cannot start `/no/such/program`: No such file"
        ),
        "{lines:#?}"
    );
    let expected = [
        "deaf: delivered the test alert and the resolved notification",
        "failing: failed to deliver the test alert: exit status 1: denied for …",
        "killed: failed to deliver the test alert: killed by signal 9",
        "leaving: delivered the test alert and the resolved notification",
        "loud: delivered the test alert and the resolved notification",
        &lines[5],
        "slow: failed to deliver the test alert: command timed out after 1s and was killed",
    ];
    assert_eq!((&lines, succeeded), (&expected.map(String::from).to_vec(), false));
}

#[test]
fn a_tool_that_prints_a_rejection_but_exits_with_0_has_not_delivered() {
    let fixture = fixture_with_receivers(&documented_receiver("aliyun-call"));
    let tool =
        "#!/bin/sh\nprintf %s \"$8\" >\"$0.param\"\necho \"{\\\"Code\\\": \\\"$ANSWER\\\"}\" | tr _ .\n";
    fixture.write_file("aliyun", tool);
    fs::set_permissions(fixture.path("aliyun"), Permissions::from_mode(0o755)).unwrap();
    let run_with_code = |code: &str| {
        fixture.write_file(
            "aliyun.env",
            &format!("PATH={}:/usr/bin:/bin\nANSWER={code}", fixture.path("").display()),
        );
        run_alert_test(&fixture)
    };
    assert_eq!(run_with_code("OK"), (vec!["aliyun-call: delivered the test alert".into()], true));
    assert_eq!(
        fs::read_to_string(fixture.path("aliyun.param")).unwrap(),
        r#"{"alert": "Test", "scope": ""}"#
    );
    let rejection = r#"aliyun-call: failed to deliver the test alert: exit status 0, but `/Code` in the response is not "OK": {"Code": "isv.LIMIT"}"#;
    assert_eq!(run_with_code("isv_LIMIT"), (vec![rejection.into()], false));
}

#[test]
fn a_program_does_not_inherit_the_environment() {
    let fixture = fixture_with_receivers(&shell_receiver("call", "test -z \"$OURS\"", ""));
    assert!(
        run_steerdns_with_env(&["alert", "test"], &fixture.config_path(), &[("OURS", "1")]).status.success()
    );
}

#[test]
fn a_server_runs_the_program_as_its_user_until_it_delivers() {
    let Some(mut fixture) = ServerFixture::with_user_nobody() else { return };
    fs::create_dir(fixture.path("out")).unwrap();
    fs::set_permissions(fixture.path("out"), Permissions::from_mode(0o777)).unwrap();
    // The script fails once. A busy machine may raise other alerts, so only `NodeDown` is routed to it.
    let script =
        "cd \"$OUT\"; mkdir tried && exit 1; echo \"$(id -un) $HOME\" >who; cat >part; mv part alert";
    let receiver = shell_receiver("call", script, "env_file = \"call.env\"\nalerts = [\"NodeDown\"]");
    fixture.write_file(
        "steerdns.toml",
        &(fs::read_to_string(fixture.config_path()).unwrap() + TIMING + &receiver),
    );
    fixture.write_file("call.env", &format!("OUT={}\n", fixture.path("out").display()));
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_until("the alert is delivered", || fixture.path("out/alert").exists());
    let alert: Value = serde_json::from_slice(&fs::read(fixture.path("out/alert")).unwrap()).unwrap();
    assert_eq!(
        [&alert["alerts"][0]["labels"]["node"], &alert["runbook"]],
        [&json!("sin-1"), &json!("docs/runbook.md#nodedown")]
    );
    let home = User::from_name("nobody").unwrap().unwrap().dir;
    assert_eq!(fs::read_to_string(fixture.path("out/who")).unwrap(), format!("nobody {}\n", home.display()));
    server.wait_for_log(0, "failed to deliver a notification to receiver call (will retry): exit status 1");
}
