//! Tests backward compatibility with the interfaces and stored state of released versions. See
//! tests/compat/README.md.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::{is_full_run, report_missing};

#[test]
fn released_interfaces_and_stored_state_still_work() {
    for program in ["python3", "git"] {
        if Command::new(program).arg("--version").output().is_err() {
            return report_missing(program);
        }
    }
    let kit = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat");
    let mut command = Command::new("python3");
    command.arg(kit.join("compat-check")).arg(env!("CARGO_BIN_EXE_steerdns"));
    if !is_full_run() {
        let mut releases: Vec<_> = fs::read_dir(kit.join("releases")).unwrap().map(Result::unwrap).collect();
        releases.sort_by_cached_key(|release| fs::read_to_string(release.path().join("made")).unwrap());
        command.args([releases.first(), releases.last()].map(|release| release.unwrap().file_name()));
    }
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(output.status.success(), "compatibility violations:\n{text}");
}
