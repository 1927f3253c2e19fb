//! Lists every command and API route, and checks that each one that changes state records who asked for the
//! change and why. A new command or route fails these tests until it is listed here.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory};
use serde_json::{Value, json};
use steerdns::cli::CommandLine;
use steerdns_io::admin::requests::to_query_string;

use super::api::{OPERATOR_TOKEN, admin_request, fixture_with_tokens};
use crate::support::fixture::{ServerFixture, ZONE_TEXT};
use crate::support::server_process::run_steerdns;
use crate::support::signed_zone::zone_toml;

/// The commands that change neither a running server nor its state directory. Some write new files for the
/// user, and `serve` and `demo` run a server, which audits its own changes.
const UNAUDITED_COMMANDS: [&str; 22] = [
    "alert test",
    "audit",
    "backup",
    "check",
    "completions",
    "demo",
    "diff",
    "events",
    "explain",
    "import",
    "init",
    "key ds",
    "key list",
    "learn",
    "nodes",
    "overrides",
    "report",
    "schema",
    "serve",
    "status",
    "top",
    "version",
];

/// The commands that write to the state directory themselves: name, arguments, and whether the change is
/// applied. `BACKUP` stands for the path of a backup, and `OUTPUT` for the previous command's output.
const OFFLINE_COMMANDS: [(&str, &str, bool); 7] = [
    ("restore", "BACKUP --replace", true),
    ("key generate", "", true),
    ("key roll", "live.example.com", true),
    ("key import", "missing.private", false),
    ("fleet init", "--name ns1", true),
    ("fleet add", "ns2", true),
    ("fleet join", "OUTPUT", true),
];

/// The commands that change the running server: name, arguments, and whether the change is applied.
const SERVER_COMMANDS: [(&str, &str, bool); 13] = [
    ("drill", "--real --yes --force --kill sin/sin-1 --for 1s", true),
    ("drain", "sin/sin-1", true),
    ("down", "sin/sin-1", true),
    ("up", "sin/sin-1", true),
    ("clear", "sin/sin-1", true),
    ("reload", "", true),
    ("rollback", "", false),
    ("withdraw", "", true),
    ("announce", "", true),
    ("challenge", "play.live.example.com proof", true),
    ("records", "_acme-challenge.play.live.example.com --remove", true),
    ("fleet remove", "ns2", false),
    ("replace", "", false),
];

/// The routes other than GET that [`every_changing_route_is_audited_with_who_and_why`] skips. Load reports are
/// measurements, and only the `replace` command can use `/replace`.
const SKIPPED_ROUTES: [&str; 4] =
    ["PUT /load/{cluster}/{node}", "POST /load/srs", "POST /load/srs/token/{token}", "POST /replace"];

/// Returns the full names of the commands below `parent` that have no subcommands.
fn leaf_commands(parent: &Command, prefix: &str) -> Vec<String> {
    let leaves = |command: &Command| {
        let name = format!("{prefix}{}", command.get_name());
        if command.has_subcommands() { leaf_commands(command, &format!("{name} ")) } else { vec![name] }
    };
    parent.get_subcommands().flat_map(leaves).collect()
}

/// Returns the audit log as JSON Lines.
fn read_audit_log(fixture: &ServerFixture) -> String {
    std::fs::read_to_string(fixture.path("state/audit.jsonl")).unwrap_or_default()
}

/// Asserts that the audit log has an entry by the user `bob` with the reason `why`.
fn assert_audited(fixture: &ServerFixture, why: &str, is_applied: bool, output: &str) {
    let log = read_audit_log(fixture);
    let mut entries = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let entry = entries.find(|entry| entry["asked"]["why"] == why);
    let entry = entry.unwrap_or_else(|| panic!("`{why}` is not audited: {output}\n{log}"));
    assert!(entry["who"].as_str().unwrap().starts_with("bob") && entry["done"] == is_applied, "{entry}");
}

/// Runs the command `name` with a user and a reason, checks its audit log entry, and returns its output.
fn run_and_check(fixture: &ServerFixture, name: &str, args: &str, is_applied: bool) -> String {
    let why = format!("test of {name}");
    let args: Vec<&str> = name
        .split(' ')
        .chain(args.split_whitespace())
        .chain(["--who", "bob", "--why", why.as_str()])
        .collect();
    let output = run_steerdns(&args, &fixture.config_path());
    assert_audited(fixture, &why, is_applied, &String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn every_command_is_listed_as_audited_or_not() {
    let audited = OFFLINE_COMMANDS.iter().chain(&SERVER_COMMANDS).map(|(name, ..)| *name);
    let listed: BTreeSet<&str> = audited.chain(UNAUDITED_COMMANDS).collect();
    let mut unlisted = leaf_commands(&CommandLine::command(), "");
    assert!(unlisted.iter().any(|name| name == "key roll"), "{unlisted:?}");
    unlisted.retain(|name| !listed.contains(name.as_str()));
    assert!(unlisted.is_empty(), "audit these commands if they change state, and list them: {unlisted:?}");
}

#[test]
fn commands_that_work_without_a_server_are_audited_with_who_and_why() {
    let fixture = ServerFixture::new();
    // A backup of a server that has never run has no state, so restoring it creates no audit log.
    assert!(fixture.start_warm_server().stop().success());
    fixture.write_file("zones/live.example.com.toml", &zone_toml("sign = true"));
    let backup = fixture.path("backup.tar").display().to_string();
    assert!(run_steerdns(&["backup", &backup], &fixture.config_path()).status.success());
    let mut output = String::new();
    for (name, args, is_applied) in OFFLINE_COMMANDS {
        let args = args.replace("BACKUP", &backup).replace("OUTPUT", output.trim());
        output = run_and_check(&fixture, name, &args, is_applied);
        assert!(
            name != "fleet join" || !read_audit_log(&fixture).contains(&args),
            "the join token is a secret"
        );
    }
    let listing = fixture.start_server().cli_stdout(&["audit"]);
    assert!(listing.contains("started a key rollover for live.example.com."), "{listing}");
}

#[test]
fn commands_that_change_the_server_are_audited_with_who_and_why() {
    let fixture = fixture_with_tokens();
    let _server = fixture.start_warm_server();
    for (name, args, is_applied) in SERVER_COMMANDS {
        if name == "replace" {
            // The new process must fail, because it would outlive the test.
            fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}bad A nonsense\n"));
        }
        run_and_check(&fixture, name, args, is_applied);
    }
}

#[test]
fn every_changing_route_is_audited_with_who_and_why() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    let document: Value = serde_json::from_str(&server.admin_get("/openapi.json")).unwrap();
    let mut unlisted = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys().filter(|method| *method != "get");
        unlisted.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    unlisted.retain(|route| !SKIPPED_ROUTES.contains(&route.as_str()));
    let name = "play.live.example.com";
    for (route, mut params, is_applied) in [
        ("POST /drill", json!({ "kill": ["sin/sin-2"], "for": "1m", "force": true }), true),
        ("DELETE /drill", json!({ "id": "0" }), false),
        ("POST /overrides", json!({ "target": "fra", "verdict": "up" }), true),
        ("DELETE /overrides", json!({ "target": "fra" }), true),
        ("POST /challenges", json!({ "name": name, "text": "proof" }), true),
        ("DELETE /challenges", json!({ "name": name }), true),
        ("DELETE /records", json!({ "name": name }), false),
        ("POST /reload", json!({}), true),
        ("POST /rollback", json!({}), false),
        ("POST /withdrawal", json!({}), true),
        ("DELETE /withdrawal", json!({}), true),
        ("POST /fleet/remove", json!({ "server": "ns2" }), false),
    ] {
        params["who"] = json!("bob");
        params["why"] = json!(route);
        let (method, path) = route.split_once(' ').unwrap();
        let (path, body) = match method {
            "DELETE" => (format!("{path}?{}", to_query_string(&params)), String::new()),
            _ => (path.to_owned(), params.to_string()),
        };
        let (_, response) = admin_request(&server, method, &path, Some(OPERATOR_TOKEN), &body);
        assert_audited(&fixture, route, is_applied, &response);
        unlisted.remove(route);
    }
    assert!(unlisted.is_empty(), "audit these routes if they change state, and list them: {unlisted:?}");
}
