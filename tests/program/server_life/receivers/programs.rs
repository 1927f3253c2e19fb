//! Receivers that are programs.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use nix::unistd::User;
use serde_json::{Value, json};

use super::{TIMING, example, tried, world};
use crate::support::served::{steerdns_with, until};
use crate::support::site::World;

fn shell(name: &str, script: &str, more: &str) -> String {
    format!("[alert.to.{name}]\nkind = \"exec\"\ncommand = [\"/bin/sh\", \"-c\", '{script}']\n{more}\n")
}

#[test]
fn the_exit_status_tells_whether_a_program_delivered_and_its_errors_show_no_secret() {
    let receivers = [
        shell("deaf", "exit 0", ""),
        shell("failing", "echo denied for $KEY >&2; exit 1", "env_file = \"call.env\""),
        shell("killed", "kill -9 $$", ""),
        shell("leaving", "sleep 600 & echo ok", ""),
        shell("loud", "head -c 300000 /dev/zero; head -c 300000 /dev/zero >&2", ""),
        "[alert.to.missing]\nkind = \"exec\"\ncommand = [\"/no/such/program\"]\n".into(),
        shell("slow", "sleep 600", "timeout = \"1s\""),
    ];
    let world = world(&receivers.concat());
    world.write("call.env", "\u{feff}export KEY=\"s3cret key\"\r\n");
    let (lines, is_good) = tried(&world);
    assert!(
        lines[5].starts_with(
            "missing: the test alert was not taken: `/no/such/program` does not start: No such file"
        ),
        "{lines:#?}"
    );
    let expected = [
        "deaf: took the test alert and its resolution",
        "failing: the test alert was not taken: exit status 1: denied for …",
        "killed: the test alert was not taken: killed by signal 9",
        "leaving: took the test alert and its resolution",
        "loud: took the test alert and its resolution",
        &lines[5],
        "slow: the test alert was not taken: killed, since it did not end within 1s",
    ];
    assert_eq!((&lines, is_good), (&expected.map(String::from).to_vec(), false));
}

#[test]
fn a_tool_that_exits_with_0_after_a_refusal_has_not_delivered() {
    let world = world(&example("aliyun-call"));
    let tool =
        "#!/bin/sh\nprintf %s \"$8\" >\"$0.param\"\necho \"{\\\"Code\\\": \\\"$ANSWER\\\"}\" | tr _ .\n";
    world.write("aliyun", tool);
    fs::set_permissions(world.path("aliyun"), Permissions::from_mode(0o755)).unwrap();
    let answered = |code: &str| {
        world.write("aliyun.env", &format!("PATH={}:/usr/bin:/bin\nANSWER={code}", world.path("").display()));
        tried(&world)
    };
    assert_eq!(answered("OK"), (vec!["aliyun-call: took the test alert".into()], true));
    assert_eq!(fs::read_to_string(world.path("aliyun.param")).unwrap(), r#"{"alert": "Test", "scope": ""}"#);
    let refused = r#"aliyun-call: the test alert was not taken: exit status 0, but `/Code` is not "OK": {"Code": "isv.LIMIT"}"#;
    assert_eq!(answered("isv_LIMIT"), (vec![refused.into()], false));
}

#[test]
fn a_program_gets_nothing_of_the_callers_environment() {
    let world = world(&shell("call", "test -z \"$OURS\"", ""));
    assert!(steerdns_with(&["alert", "test"], &world.config(), &[("OURS", "1")]).status.success());
}

#[test]
fn a_server_runs_the_program_as_its_user_until_it_delivers() {
    let Some(mut world) = World::of_nobody() else { return };
    fs::create_dir(world.path("out")).unwrap();
    fs::set_permissions(world.path("out"), Permissions::from_mode(0o777)).unwrap();
    // It fails once. A busy machine may have other alerts.
    let script =
        "cd \"$OUT\"; mkdir tried && exit 1; echo \"$(id -un) $HOME\" >who; cat >part; mv part alert";
    let receiver = shell("call", script, "env_file = \"call.env\"\nalerts = [\"NodeDown\"]");
    world.write("steerdns.toml", &(fs::read_to_string(world.config()).unwrap() + TIMING + &receiver));
    world.write("call.env", &format!("OUT={}\n", world.path("out").display()));
    let served = world.serve_warm();
    world.backends[0].close();
    until("it is delivered", || world.path("out/alert").exists());
    let alert: Value = serde_json::from_slice(&fs::read(world.path("out/alert")).unwrap()).unwrap();
    assert_eq!(
        [&alert["alerts"][0]["labels"]["node"], &alert["runbook"]],
        [&json!("sin-1"), &json!("docs/runbook.md#nodedown")]
    );
    let home = User::from_name("nobody").unwrap().unwrap().dir;
    assert_eq!(fs::read_to_string(world.path("out/who")).unwrap(), format!("nobody {}\n", home.display()));
    served.until_logged(0, "notifications to call fail and are retried: exit status 1");
}
