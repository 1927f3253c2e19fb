//! Counts the instructions per response for each kind of query. Unlike timings, the counts are exactly
//! reproducible, so they decide whether a change to the query path is acceptable. Requires valgrind.
//!
//! ```text
//! cargo bench --bench instructions            all kinds
//! cargo bench --bench instructions -- ECS     kinds whose label contains "ECS"
//! cargo bench --bench instructions -- --check fails if a kind exceeds its baseline in benches/instructions.txt
//! cargo bench --bench instructions -- --renew rewrites that file
//! ```
//!
//! Runs itself under callgrind once per kind, counts only inside [`answer`], and divides by the number of
//! responses. The latest profile of each kind stays in target/callgrind, for use with `callgrind_annotate`.
//! The counts exclude network I/O. Queries use EDNS, names of 18 to 27 bytes, and 100,000 random /24 subnets.

mod support;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use steerdns_core::authority::answer::worker::ReplyAction;
use support::{BenchFixture, QUERY_CASES, QueryCase, QueryRunner};

/// The number of queries answered in each run.
const ITERATIONS: u64 = 20_000;
/// The flag that selects the child process, which runs under callgrind.
const CHILD_FLAG: &str = "--of-kind";
/// The allowed deviation from the baseline. Unrelated changes make the compiler lay out code slightly
/// differently.
const TOLERANCE_PERCENT: f64 = 3.0;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args.as_slice() {
        [CHILD_FLAG, label] => {
            run_queries(
                QUERY_CASES.into_iter().find(|kind| kind.label == *label).expect("unknown query kind"),
            );
            Ok(())
        }
        ["--check"] => check_against_baseline(),
        ["--renew"] => write_baseline(),
        filters => print_counts(filters),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("instructions: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the instruction count of each kind whose label contains all `filters`.
fn print_counts(filters: &[&str]) -> Result<(), String> {
    for kind in
        QUERY_CASES.into_iter().filter(|kind| filters.iter().all(|filter| kind.label.contains(filter)))
    {
        println!("{:<20}{:>8.1}", kind.label, instructions_per_query(kind)?);
    }
    Ok(())
}

/// Compares every kind with the baseline file, and fails on a regression beyond the tolerance.
fn check_against_baseline() -> Result<(), String> {
    let text = std::fs::read_to_string(baseline_path())
        .map_err(|error| format!("{}: {error}", baseline_path().display()))?;
    let (compiler, mut baseline) = parse_baseline(&text)?;
    let (mut regressed, mut improved) = (Vec::new(), Vec::new());
    for kind in QUERY_CASES {
        let label = kind.label;
        let baseline =
            baseline.remove(label).ok_or_else(|| format!("no baseline for `{label}`; run with --renew"))?;
        let count = instructions_per_query(kind)?;
        let percent = (count / baseline - 1.0) * 100.0;
        println!("{label:<20}{count:>8.1}{baseline:>8.1}{percent:>+8.1}%");
        if percent > TOLERANCE_PERCENT {
            regressed.push(label);
        } else if percent < -TOLERANCE_PERCENT {
            improved.push(label);
        }
    }
    if let Some(label) = baseline.keys().next() {
        return Err(format!("the baseline has the unknown query kind `{label}`; run with --renew"));
    }
    let compiler_note = match rustc_version() {
        current if current == compiler => String::new(),
        current => {
            format!(" (the baseline was recorded with {compiler}, but the current compiler is {current})")
        }
    };
    if !improved.is_empty() {
        println!(
            "improved by more than {TOLERANCE_PERCENT}%: {}; run with --renew{compiler_note}",
            improved.join("; ")
        );
    }
    if regressed.is_empty() {
        return Ok(());
    }
    Err(format!("regressed by more than {TOLERANCE_PERCENT}%: {}{compiler_note}", regressed.join("; ")))
}

/// Measures every kind and rewrites the baseline file.
fn write_baseline() -> Result<(), String> {
    let mut text = format!(
        "# Instructions per answer, by `cargo bench --bench instructions -- --renew`: {}\n",
        rustc_version()
    );
    for kind in QUERY_CASES {
        writeln!(text, "{:<20}{:>8.1}", kind.label, instructions_per_query(kind)?)
            .expect("writing to a String cannot fail");
    }
    print!("{text}");
    std::fs::write(baseline_path(), text).map_err(|error| format!("{}: {error}", baseline_path().display()))
}

/// Returns the path of the file with the recorded instruction counts.
fn baseline_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/instructions.txt")
}

/// Parses the baseline file into the compiler version that produced it and the counts by label.
fn parse_baseline(text: &str) -> Result<(&str, BTreeMap<&str, f64>), String> {
    let (header, lines) = text.split_once('\n').unwrap_or_default();
    let (_, compiler) = header.rsplit_once(": ").unwrap_or_default();
    let baseline = lines.lines().map(|line| {
        let (label, count) = line.rsplit_once(' ')?;
        Some((label.trim_end(), count.parse().ok()?))
    });
    let baseline =
        baseline.collect::<Option<_>>().ok_or("invalid line in the baseline file; run with --renew")?;
    Ok((compiler, baseline))
}

/// Returns the version of the compiler that cargo uses. Counts from different compilers are not comparable.
fn rustc_version() -> String {
    let output = Command::new("rustc").arg("--version").output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}

/// Measures the mean number of instructions needed to answer one query of this kind.
fn instructions_per_query(kind: QueryCase) -> Result<f64, String> {
    let count = run_under_callgrind(kind).map_err(|reason| format!("`{}`: {reason}", kind.label))?;
    Ok(count as f64 / ITERATIONS as f64)
}

/// Runs this program under callgrind for one kind of query, and returns the total instruction count.
fn run_under_callgrind(kind: QueryCase) -> Result<u64, String> {
    let out = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/callgrind");
    std::fs::create_dir_all(&out).map_err(|error| format!("{}: {error}", out.display()))?;
    let out = out.join(kind.label.replace([' ', ','], "_"));
    let exe = std::env::current_exe()
        .map_err(|error| format!("cannot find the path of this executable: {error}"))?;
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--collect-atstart=no", "--toggle-collect=*instructions::answer*"])
        .arg(format!("--callgrind-out-file={}", out.display()))
        .arg(exe)
        .args([CHILD_FLAG, kind.label])
        .output()
        .map_err(|error| format!("cannot start valgrind: {error}"))?;
    let text = String::from_utf8_lossy(&output.stderr);
    // `==123== Collected : 4660000`
    let count = text
        .lines()
        .find(|line| line.contains("Collected"))
        .and_then(|line| line.rsplit(' ').next()?.parse().ok());
    match count {
        Some(count) if output.status.success() => Ok(count),
        _ => Err(format!("valgrind failed ({}):\n{text}", output.status)),
    }
}

/// Answers a fixed number of queries of one kind. This is the workload of the child process.
fn run_queries(kind: QueryCase) {
    let fixture = BenchFixture::new();
    let mut runner = QueryRunner::new(&fixture, kind);
    for _ in 0..ITERATIONS {
        runner.prepare_query();
        black_box(answer(&mut runner));
    }
}

/// Answers the prepared query. Callgrind counts only inside this function, and selects it by name.
#[inline(never)]
fn answer(runner: &mut QueryRunner<'_>) -> ReplyAction {
    runner.answer_query()
}
