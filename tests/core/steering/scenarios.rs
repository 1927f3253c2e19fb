//! Runs the scenarios in tests/scenarios/*.txt. Their syntax is described in support/scenario.rs.
//!
//! `STEERDNS_SCENARIOS=renew cargo test --test core scenarios` writes the actual responses into the files.
//! Review each line before committing them.

use std::path::{Path, PathBuf};

use crate::support::scenario::run_scenario;

fn scenario_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios")
}

#[test]
fn every_scenario_passes() {
    let renew = std::env::var("STEERDNS_SCENARIOS").as_deref() == Ok("renew");
    let entries = std::fs::read_dir(scenario_dir()).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|extension| extension == "txt")).collect();
    paths.sort();
    let only = std::env::var("STEERDNS_SCENARIO").ok();
    paths.retain(|path| only.as_deref().is_none_or(|only| path.to_string_lossy().contains(only)));
    let (mut query_count, mut report) = (0, String::new());
    for path in paths {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        match run_scenario(&text, &scenario_dir().join("fixtures")) {
            Err(error) => report += &format!("{name} {error}\n"),
            Ok(result) => {
                query_count += result.query_count;
                for mismatch in &result.mismatches {
                    report += &format!("{name} {mismatch}");
                }
                if renew && !result.mismatches.is_empty() {
                    std::fs::write(&path, result.updated_text).unwrap();
                }
            }
        }
    }
    println!("{query_count} queries sent");
    assert!(report.is_empty(), "\n{report}");
}

/// Checks that the runner can fail: a wrong scenario is reported with the full expected and actual responses.
#[test]
fn mismatch_is_reported_with_the_full_response() {
    let scenario = "with small\nload zones/\n# No\nask mail.live.example.com A ecs 20.1.0.0/16\n    NOERROR aa scope 1\n    mail.live.example.com. 3600 A 192.0.2.25\n";
    let result = run_scenario(scenario, &scenario_dir().join("fixtures")).unwrap();
    let report = result.mismatches[0].to_string();
    let expected = "line 4: ask mail.live.example.com A ecs 20.1.0.0/16\n  expected\n      NOERROR aa scope 1\n      mail.live.example.com. 3600 A 192.0.2.25\n  answered\n      NOERROR aa scope 0\n      mail.live.example.com. 3600 A 192.0.2.25\n";
    assert_eq!(report, expected);
    assert_eq!(result.updated_text, scenario.replace("scope 1", "scope 0"));
}

#[test]
fn extra_missing_or_duplicate_record_is_a_mismatch() {
    let passes = |lines: &str| {
        let text = format!(
            "with small\nload zones/\nask play.live.example.com A ecs 20.2.1.0/24\n    NOERROR aa scope 16\n{lines}"
        );
        run_scenario(&text, &scenario_dir().join("fixtures")).unwrap().mismatches.is_empty()
    };
    let a = |last: u8| format!("    play.live.example.com. 5 A 198.51.100.{last}\n");
    assert!(passes(&(a(21) + &a(22))) && passes(&(a(22) + &a(21))));
    assert!(passes("    play.live.example.com. 5 A 2 of 198.51.100.21 198.51.100.22 198.51.100.23\n"));
    assert!(
        !passes(&a(21)) && !passes(&(a(21) + &a(21))) && !passes(&(a(21) + &a(22) + &a(23))) && !passes("")
    );
    assert!(!passes("    play.live.example.com. 5 A 1 of 198.51.100.21 198.51.100.22\n"));
}

#[test]
fn invalid_command_is_reported_with_its_line_number() {
    let error_for = |text: &str| run_scenario(text, &scenario_dir().join("fixtures")).unwrap_err();
    assert_eq!(error_for("\nbreak fra\n"), "line 2: `break fra`: unknown command");
    assert_eq!(
        error_for("with small\nload zones/\ndown fra/fra-9\n"),
        "line 3: `down fra/fra-9`: no target matches `fra/fra-9`"
    );
    assert!(
        error_for("with small\nappend zones/clusters.toml\n    [cluster.x]\nload zones/\n").contains("place")
    );
}
