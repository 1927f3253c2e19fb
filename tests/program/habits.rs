//! What people type out of habit: `version`, `-V`, `completions`, and `status` through ssh.

use std::process::Command;

use serde_json::Value;

use crate::support::served::steerdns_with;
use crate::support::site::World;

const PROGRAM: &str = env!("CARGO_BIN_EXE_steerdns");

fn printed(program: &str, words: &[&str]) -> String {
    let output = Command::new(program).args(words).output().unwrap();
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_version_is_told_however_it_is_asked_for() {
    for word in ["--version", "-V", "version"] {
        assert_eq!(printed(PROGRAM, &[word]), concat!("steerdns ", env!("CARGO_PKG_VERSION"), "\n"));
        let verbose = printed(PROGRAM, &[word, "--verbose"]);
        assert!(verbose.contains("\nembedded country table: "), "{word}");
        assert!(verbose.contains("\nbuilt-in region table: DB-IP"), "{word}");
    }
}

#[test]
#[cfg(unix)]
fn bash_completes_commands_and_flags() {
    let script = "source <(\"$0\" completions bash); COMP_WORDS=(steerdns \"$@\"); COMP_CWORD=$#; \
                  _steerdns steerdns \"${COMP_WORDS[-1]}\" \"${COMP_WORDS[-2]}\"; echo \"${COMPREPLY[*]}\"";
    assert_eq!(printed("bash", &["-c", script, PROGRAM, "expl"]), "explain\n");
    assert_eq!(printed("bash", &["-c", script, PROGRAM, "init", "--cl"]), "--cluster\n");
    assert!(printed(PROGRAM, &["completions", "zsh"]).starts_with("#compdef steerdns"));
}

#[test]
fn status_in_a_pipe_is_a_line_of_json_that_begins_with_the_summary_unless_the_shell_wants_text() {
    let world = World::new();
    let served = world.serve_warm();
    let said = |words: &[&str], format: &str| {
        let output = steerdns_with(words, &served.config, &[("STEERDNS_FORMAT", format)]);
        assert!(output.status.success(), "{words:?}");
        [output.stdout, output.stderr].map(|octets| String::from_utf8(octets).unwrap())
    };
    let [json, _] = said(&["status"], "");
    assert!(json.starts_with("{\"summary\":\"Viewers are served") && json.lines().count() == 1, "{json}");
    let status: Value = serde_json::from_str(&json).unwrap();
    let [viewers, headline] = ["viewers", "headline"].map(|key| status[key].as_str().unwrap());
    assert_eq!(status["summary"], format!("{viewers}. {headline}"));

    assert!(said(&["status"], "text")[0].starts_with("Viewers are served"));
    assert!(
        said(&["status", "--format", "json"], "text")[0].starts_with('{'),
        "the flag outranks the variable"
    );
    assert!(said(&["check"], "text")[0].starts_with("1 zone"));
    assert_eq!(said(&["overrides"], "json")[0], said(&["overrides", "--format", "json"], "")[0]);
    let [json, complaint] = said(&["status"], "txt");
    assert!(json.starts_with('{') && complaint.contains("must be `text` or `json`, is `txt`"), "{complaint}");

    let schema =
        Command::new(PROGRAM).args(["schema", "clusters.toml"]).env("STEERDNS_FORMAT", "text").output();
    assert!(schema.unwrap().stdout.starts_with(b"{"), "editors need JSON");
}
