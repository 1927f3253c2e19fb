//! Benchmarks the time and memory needed to load a configuration: with each built-in GeoIP table, with a City
//! database (`STEERDNS_CITY_DB=<file>`), with that database when only rules have changed, and with 100,000
//! static names. Run `cargo bench --bench load [rounds]`. Memory is reported on Linux only.
//!
//! Each round of each case runs in its own process, so that one load cannot affect the next.

mod support;

use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Arc;

use steerdns_config::validate::ValidatedConfig;
use steerdns_io::load::{ConfigLoader, LoadTimings, LoadedConfig};
use support::{city_db_path, load_example};
use tempfile::TempDir;

const ROUNDS: usize = 5;
/// The number of static names in the large-zone case.
const STATIC_NAMES: usize = 100_000;
/// The flag that selects the child process, which measures one load.
const CHILD_FLAG: &str = "--of-kind";
const CASE_COUNTRY_TABLE: &str = "built-in country table";
const CASE_REGION_TABLE: &str = "built-in region table";
const CASE_CITY_DB: &str = "City database";
/// A reload by a server that has cached the locations and the maps of the previous rules.
const CASE_RULES_CHANGED: &str = "City database, rules changed";
const CASE_MANY_NAMES: &str = "100,000 names";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    if let [flag, case, directory @ ..] = args.as_slice()
        && flag == CHILD_FLAG
    {
        measure_load(case, directory.first().map(Path::new));
        return ExitCode::SUCCESS;
    }
    let rounds = args.first().and_then(|arg| arg.parse().ok()).unwrap_or(ROUNDS);
    println!(
        "median of {rounds} rounds: seconds to read, geolocate and compile; resident MB after loading and at peak"
    );
    for case in [CASE_COUNTRY_TABLE, CASE_REGION_TABLE, CASE_CITY_DB, CASE_RULES_CHANGED, CASE_MANY_NAMES] {
        if [CASE_CITY_DB, CASE_RULES_CHANGED].contains(&case) && city_db_path().is_none() {
            println!("{case}: skipped because {} is not set", support::CITY_DB_VAR);
            continue;
        }
        let cached_dir = (case == CASE_RULES_CHANGED)
            .then(|| city_db_path().map(|database| prepare_cached_config(&database)))
            .flatten();
        let directory = cached_dir.as_ref().map(TempDir::path);
        let runs = (0..rounds).map(|_| measure_in_child(case, directory));
        let Some(mut runs) = runs.collect::<Option<Vec<_>>>() else {
            eprintln!("load: a run failed");
            return ExitCode::FAILURE;
        };
        let mut median = |column: usize| {
            runs.sort_by(|a, b| a.0[column].total_cmp(&b.0[column]));
            runs[rounds / 2].0[column]
        };
        let row: Vec<String> = (0..5).map(|column| format!("{:8.3}", median(column))).collect();
        println!("{case:<28}{}   {}", row.join(""), runs[0].1);
    }
    ExitCode::SUCCESS
}

/// Writes the example configuration with this GeoIP database, loads it once to fill the cache, and then
/// changes one rule.
fn prepare_cached_config(database: &Path) -> TempDir {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let config = directory.path().join("steerdns.toml");
    let write =
        |name: &str, text: &str| fs::write(directory.path().join(name), text).expect("cannot write file");
    for name in ["zones", "geoip"] {
        fs::create_dir(directory.path().join(name)).expect("cannot create directory");
    }
    write(
        "steerdns.toml",
        &format!(
            "listen = ['127.0.0.1:5300']\n[geoip]\ndatabases = [{:?}]\n",
            fs::canonicalize(database).expect("the database should exist")
        ),
    );
    let clusters = include_str!("../zones/clusters.toml");
    write("zones/clusters.toml", clusters);
    write("zones/live.example.com.toml", include_str!("../zones/live.example.com.toml"));
    write("zones/live.example.com.zone", include_str!("../zones/live.example.com.zone"));
    write("geoip/rtt.csv", include_str!("../geoip/rtt.csv"));
    load_with_cache(&config).cache_update.expect("caching is enabled").run().expect("cannot write cache");
    let changed = clusters.replace("prefer = [\"jkt\", \"sin\"]", "prefer = [\"sin\", \"jkt\"]");
    assert_ne!(changed, clusters, "the rule to change is missing from the example");
    write("zones/clusters.toml", &changed);
    directory
}

/// Loads a configuration with caching enabled, as the server does at startup.
fn load_with_cache(config: &Path) -> LoadedConfig {
    ConfigLoader { map_cache: Some(&Arc::default()), ..ConfigLoader::new(config) }
        .load()
        .expect("the example is valid")
}

/// Measures one load in a child process. Returns its timings and memory figures and a description of the
/// maps, or `None` if it failed.
fn measure_in_child(case: &str, directory: Option<&Path>) -> Option<(Vec<f64>, String)> {
    let mut command = Command::new(std::env::current_exe().ok()?);
    let output = command.args([CHILD_FLAG, case]).args(directory).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let (numbers, maps) = text.trim_end().split_once(';')?;
    let numbers: Vec<f64> = numbers.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
    Some((numbers, maps.to_string()))
}

/// Loads the configuration for one case and prints the results. Runs in the child process.
fn measure_load(case: &str, directory: Option<&Path>) {
    let database = if case == CASE_CITY_DB { city_db_path() } else { None };
    let names = if case == CASE_MANY_NAMES { STATIC_NAMES } else { 0 };
    let loaded = match directory {
        Some(directory) => load_with_cache(&directory.join("steerdns.toml")),
        None if case == CASE_REGION_TABLE => {
            let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("steerdns.toml");
            let without_expectations = |validated: &mut ValidatedConfig| validated.expectations.clear();
            ConfigLoader { adjust: &without_expectations, ..ConfigLoader::new(&example) }
                .load()
                .expect("the example is valid")
        }
        None => load_example(names, database.as_deref()),
    };
    let LoadedConfig { plan, geo_data: geography, timings, .. } = loaded;
    if case == CASE_RULES_CHANGED {
        assert!(geography.databases.is_empty(), "locations should be cached, so no database is read");
    }
    drop(geography); // As `serve` does.
    let LoadTimings { reading, geo_data: geography, compiling } = timings;
    let seconds = [reading, geography, compiling].map(|duration| duration.as_secs_f64());
    let (resident, peak) = (proc_status_mb("VmRSS:"), proc_status_mb("VmHWM:"));
    let maps: Vec<String> = plan
        .maps
        .iter()
        .map(|map| {
            let (mapped, mb) = (&map.policy_map, map.policy_map.memory_bytes() as f64 / 1e6);
            let (v4, v6) = (mapped.v4.prefix_count(), mapped.v6.prefix_count());
            format!("{} rankings, {v4} + {v6} prefixes, {mb:.1} MB", mapped.lists.len())
        })
        .collect();
    let zones = plan.zones.memory_bytes() as f64 / 1e6;
    println!(
        "{} {} {} {resident} {peak};maps: {}; {} names, {zones:.1} MB",
        seconds[0],
        seconds[1],
        seconds[2],
        maps.join("; "),
        plan.zones.name_count(),
    );
}

/// Reads a memory field of /proc/self/status, in MB. Returns 0 if it is unavailable.
fn proc_status_mb(field: &str) -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with(field));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)).and_then(|kib| kib.parse::<f64>().ok());
    kib.unwrap_or(0.0) * 1024.0 / 1e6
}
