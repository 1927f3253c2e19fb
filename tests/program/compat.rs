//! Tests backward compatibility with the interfaces and stored state of released versions. See
//! tests/compat/README.md.

use std::process::Command;

use crate::support::report_missing;

#[test]
fn released_interfaces_and_stored_state_still_work() {
    for program in ["python3", "git"] {
        if Command::new(program).arg("--version").output().is_err() {
            return report_missing(program);
        }
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/compat-check");
    let output = Command::new("python3").args([script, env!("CARGO_BIN_EXE_steerdns")]).output().unwrap();
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(output.status.success(), "compatibility violations:\n{text}");
}
