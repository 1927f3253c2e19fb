//! The demo's `learn` command: access logs reveal that one carrier has a slow route, and its clients move to
//! another cluster.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Instant;

use tokio::process::Command;

use super::{CHANGE_TIMEOUT, POLL_INTERVAL};
use crate::cli::write_stdout;
use steerdns_io::admin::explain_request::ExplainRequest;
use steerdns_server::Server;

pub(crate) const CARRIER_GEOFEED: &str = "\
# A fictional carrier in Perth with a slow route to Singapore. Type `learn` to move its clients to Jakarta.
1.129.0.0/16,AU,AU-WA,Perth,
";

/// Networks by their first three bytes, and the RTT in milliseconds from their clients to each cluster.
type NetworkRtts = (&'static [&'static str], &'static [(&'static str, u32)]);

/// The fictional round-trip times in the access log.
const SAMPLE_RTTS: [NetworkRtts; 4] = [
    (&["1.129.0", "1.129.1", "1.129.2"], &[("sin", 190), ("jkt", 62), ("bkk", 145)]),
    (&["1.128.0", "1.128.1", "1.128.2", "1.128.3", "1.128.4"], &[("sin", 130), ("jkt", 148), ("bkk", 172)]),
    (&["196.25.0", "196.25.1", "196.25.2"], &[("gru", 330), ("lhr", 165), ("cdg", 170), ("fra", 175)]),
    (&["49.32.0", "49.32.1", "49.32.2"], &[("bkk", 95), ("sin", 60)]),
];

/// Each line has a client address, a cluster and the RTT in microseconds.
pub(crate) fn generate_access_log() -> String {
    let mut log = String::from("# address,cluster,microseconds (synthetic data)\n");
    for (networks, times) in SAMPLE_RTTS {
        for (network, (cluster, ms)) in
            networks.iter().flat_map(|network| times.iter().map(move |time| (network, time)))
        {
            let _ = writeln!(log, "{network}.7,{cluster},{}", ms * 1000);
        }
    }
    log
}

pub(crate) async fn run_learn_demo(server: &Server, demo_dir: &Path) {
    match learn_and_apply(server, demo_dir).await {
        Ok(summary) => write_stdout(summary),
        Err(message) => write_stdout(format_args!("{message}\n")),
    }
}

/// Runs `learn` and `diff` on a copy of the configuration, and installs the new RTT table. Returns a line
/// that says whether the carrier's clients moved, and how quickly.
async fn learn_and_apply(server: &Server, demo_dir: &Path) -> Result<String, String> {
    let next = demo_dir.join("next");
    let table = Path::new("geoip").join("rtt.csv");
    copy_config(demo_dir, &next).map_err(|error| format!("cannot write `{}`: {error}", next.display()))?;
    let text = |path: &Path| path.display().to_string();
    let config = text(&demo_dir.join("steerdns.toml"));
    let output = text(&next.join(&table));
    let log = text(&demo_dir.join("access.log"));
    run_subcommand(&["learn", "--config", &config, "--output", &output, &log]).await?;
    run_subcommand(&["diff", &text(demo_dir), &text(&next)]).await?;
    let before = carrier_cluster(server)?;
    let started_at = Instant::now();
    let copied = fs::copy(next.join(&table), demo_dir.join(&table));
    copied.map_err(|error| format!("cannot write the RTT table: {error}"))?;
    while started_at.elapsed() < CHANGE_TIMEOUT {
        let current = carrier_cluster(server)?;
        if current != before {
            let seconds = started_at.elapsed().as_secs_f64();
            return Ok(format!(
                "the carrier's clients in Perth moved from {before} to {current} after {seconds:.1}s\n"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(format!("the carrier's clients in Perth are still routed to {before}\n"))
}

/// Runs this program with `args`, and prints the command line and its output.
async fn run_subcommand(args: &[&str]) -> Result<(), String> {
    write_stdout(format_args!("\n$ steerdns {}\n", args.join(" ")));
    let spawn_error = |error: io::Error| format!("cannot run `steerdns {}`: {error}", args[0]);
    let output = Command::new(std::env::current_exe().map_err(spawn_error)?)
        .args(args)
        .output()
        .await
        .map_err(spawn_error)?;
    let combined = [output.stderr, output.stdout].concat();
    write_stdout(String::from_utf8_lossy(&combined));
    if output.status.success() { Ok(()) } else { Err(format!("`steerdns {}` failed", args[0])) }
}

/// Queries for one of the carrier's networks that has no RTT samples of its own.
fn carrier_cluster(server: &Server) -> Result<String, String> {
    let request = ExplainRequest::from_query_string("name=play.live.example.com&client=1.129.9.0/24")?;
    let unknown = |_| Err(String::new());
    let explanation = request.explain(&server.snapshot_cell().load(), unknown, &[], Instant::now())?;
    explanation.cluster.ok_or_else(|| "no cluster is up".into())
}

/// Copies a demo's configuration, without the files that the server writes.
fn copy_config(demo_dir: &Path, destination: &Path) -> io::Result<()> {
    for subdir in ["", "zones", "geoip"] {
        fs::create_dir_all(destination.join(subdir))?;
        for entry in fs::read_dir(demo_dir.join(subdir))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), destination.join(subdir).join(entry.file_name()))?;
            }
        }
    }
    Ok(())
}
