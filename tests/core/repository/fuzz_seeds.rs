//! Runs the fuzzers' seeds and findings as plain tests.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "allowed in tests")]

#[path = "../../../fuzz/src/lib.rs"]
#[allow(unreachable_pub, reason = "the file is also built as a library")]
mod fuzz;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// Returns all seeds and saved findings of a fuzz target, each with a label.
fn collect_inputs(target: &str) -> Vec<(String, Vec<u8>)> {
    let seeds =
        fuzz::seed_inputs(target).into_iter().zip(0..).map(|(bytes, index)| (format!("seed {index}"), bytes));
    let findings = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/found").join(target);
    let findings = fs::read_dir(findings).into_iter().flatten().map(|entry| {
        let path = entry.unwrap().path();
        (path.display().to_string(), fs::read(&path).unwrap())
    });
    seeds.chain(findings).collect()
}

#[test]
fn fuzz_targets_pass_on_seeds_and_findings() {
    for (target, run) in fuzz::TARGETS {
        let inputs = collect_inputs(target);
        assert!(!inputs.is_empty());
        for (name, bytes) in inputs {
            let result = catch_unwind(AssertUnwindSafe(|| run(&bytes)));
            assert!(result.is_ok(), "{target}: {name}");
        }
    }
}

/// Writes the seeds to `<directory>/<target>/`. `./check fuzz` passes its corpus directory in
/// `STEERDNS_FUZZ_CORPUS`.
#[test]
fn seeds_are_written() {
    let scratch = tempfile::tempdir().unwrap();
    let directory = std::env::var_os("STEERDNS_FUZZ_CORPUS").map_or(scratch.path().to_owned(), PathBuf::from);
    for (target, _) in fuzz::TARGETS {
        let (target_dir, seeds) = (directory.join(target), fuzz::seed_inputs(target));
        fs::create_dir_all(&target_dir).unwrap();
        for (number, seed) in seeds.iter().enumerate() {
            fs::write(target_dir.join(format!("seed-{number}")), seed).unwrap();
        }
        assert!(fs::read_dir(&target_dir).unwrap().count() >= seeds.len());
    }
}

/// Truncates each seed and changes single bytes, which is what a fuzzer tries first.
#[test]
fn fuzz_targets_pass_on_truncated_and_mutated_seeds() {
    for (target, run) in fuzz::TARGETS {
        for (bytes, number) in fuzz::seed_inputs(target).into_iter().zip(0..) {
            // Files are slow to parse, so only some offsets are tried. Packets are tried at every byte.
            let step =
                (bytes.len() * if matches!(target, "respond" | "frame") { 1 } else { 20 } / 400).max(1);
            for offset in (0..bytes.len()).step_by(step) {
                let mut mutated = bytes.clone();
                mutated[offset] = mutated[offset].wrapping_add(offset as u8 | 1);
                for input in [&bytes[..offset], &mutated] {
                    let result = catch_unwind(AssertUnwindSafe(|| run(input)));
                    assert!(result.is_ok(), "{target}: seed {number} at {offset}");
                }
            }
        }
    }
}
