//! Tests common CLI conventions: `version`, `-V`, `completions`, and `status` through a pipe, as with ssh.

use std::process::Command;

use serde_json::Value;

use crate::support::fixture::ServerFixture;
use crate::support::server_process::run_steerdns_with_env;

const PROGRAM: &str = env!("CARGO_BIN_EXE_steerdns");

/// Runs `program`, asserts success, and returns its stdout.
fn run_for_stdout(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn all_version_spellings_print_the_version() {
    for arg in ["--version", "-V", "version"] {
        assert_eq!(run_for_stdout(PROGRAM, &[arg]), concat!("steerdns ", env!("CARGO_PKG_VERSION"), "\n"));
        let verbose = run_for_stdout(PROGRAM, &[arg, "--verbose"]);
        assert!(verbose.contains("\nbuilt-in country table: "), "{arg}");
        assert!(verbose.contains("\nbuilt-in region table: DB-IP"), "{arg}");
    }
}

#[test]
fn bash_completes_commands_and_flags() {
    let script = "source <(\"$0\" completions bash); COMP_WORDS=(steerdns \"$@\"); COMP_CWORD=$#; \
                  _steerdns steerdns \"${COMP_WORDS[-1]}\" \"${COMP_WORDS[-2]}\"; echo \"${COMPREPLY[*]}\"";
    assert_eq!(run_for_stdout("bash", &["-c", script, PROGRAM, "expl"]), "explain\n");
    assert_eq!(run_for_stdout("bash", &["-c", script, PROGRAM, "init", "--cl"]), "--cluster\n");
    assert!(run_for_stdout(PROGRAM, &["completions", "zsh"]).starts_with("#compdef steerdns"));
}

#[test]
fn piped_status_is_one_json_line_unless_the_environment_selects_text() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let run = |args: &[&str], format: &str| {
        let output = run_steerdns_with_env(args, &server.config, &[("STEERDNS_FORMAT", format)]);
        assert!(output.status.success(), "{args:?}");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
    };
    let [json, _] = run(&["status"], "");
    assert!(
        json.starts_with("{\"summary\":\"All services have healthy nodes") && json.lines().count() == 1,
        "{json}"
    );
    let status: Value = serde_json::from_str(&json).unwrap();
    let [viewers, headline] = ["viewers", "headline"].map(|key| status[key].as_str().unwrap());
    assert_eq!(status["summary"], format!("{viewers}. {headline}"));

    assert!(run(&["status"], "text")[0].starts_with(viewers));
    assert!(
        run(&["status", "--format", "json"], "text")[0].starts_with('{'),
        "the flag overrides the variable"
    );
    assert!(run(&["check"], "text")[0].starts_with("1 zone"));
    assert_eq!(run(&["overrides"], "json")[0], run(&["overrides", "--format", "json"], "")[0]);
    let [json, warning] = run(&["status"], "txt");
    assert!(json.starts_with('{') && warning.contains("expected `text` or `json`, found `txt`"), "{warning}");

    let schema =
        Command::new(PROGRAM).args(["schema", "clusters.toml"]).env("STEERDNS_FORMAT", "text").output();
    assert!(schema.unwrap().stdout.starts_with(b"{"), "editors need JSON");
}
