//! `learn` in the demo: one carrier takes a detour, the clusters' logs know, and its viewers change over.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock and writes files.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Instant;

use tokio::process::Command;

use super::demo::{LOOK, PATIENCE};
use super::print;
use crate::server::Server;
use crate::server::admin::explain_request::ExplainRequest;

/// The carrier's networks, as a geofeed has them. They are public ones, since `diff` counts no clients in others.
pub(super) const CARRIER: &str = "\
# An invented carrier in Perth. It takes a detour to Jakarta: type `learn`, and its viewers get Singapore.
1.129.0.0/16,AU,AU-WA,Perth,
";

/// Networks by their first octets, and the ms that their viewers measured to clusters.
type Routes = (&'static [&'static str], &'static [(&'static str, u32)]);

/// The round-trip times of the log. All of them are invented.
const TIMES: [Routes; 4] = [
    (&["1.129.0", "1.129.1", "1.129.2"], &[("jkt", 160), ("sin", 62), ("bkk", 115)]),
    (&["1.128.0", "1.128.1", "1.128.2", "1.128.3", "1.128.4"], &[("jkt", 88), ("sin", 108), ("bkk", 138)]),
    (&["196.25.0", "196.25.1", "196.25.2"], &[("gru", 330), ("lhr", 165), ("cdg", 170), ("fra", 175)]),
    (&["49.32.0", "49.32.1", "49.32.2"], &[("bkk", 95), ("sin", 60)]),
];

/// What the clusters' access logs have.
pub(super) fn log() -> String {
    let mut log = String::from("# address,cluster,microseconds; invented\n");
    for (networks, times) in TIMES {
        for (network, (cluster, ms)) in
            networks.iter().flat_map(|of| times.iter().map(move |time| (of, time)))
        {
            let _ = writeln!(log, "{network}.7,{cluster},{}", ms * 1000);
        }
    }
    log
}

/// Learns from the log, shows what would change, puts the table in force, and prints when the carrier's viewers changed over.
pub(super) async fn learn(server: &Server, home: &Path) {
    match learnt(server, home).await {
        Ok(words) => print(words),
        Err(what) => print(format_args!("{what}\n")),
    };
}

async fn learnt(server: &Server, home: &Path) -> Result<String, String> {
    let next = home.join("next");
    let table = Path::new("geoip").join("rtt.csv");
    copy(home, &next).map_err(|error| format!("`{}` cannot be written: {error}", next.display()))?;
    let text = |path: &Path| path.display().to_string();
    let (config, fresh, log) =
        (text(&home.join("steerdns.toml")), text(&next.join(&table)), text(&home.join("viewers.log")));
    run(&["learn", "--config", &config, "--output", &fresh, &log]).await?;
    run(&["diff", &text(home), &text(&next)]).await?;
    let (before, began) = (cluster(server)?, Instant::now());
    let put = fs::copy(next.join(&table), home.join(&table));
    put.map_err(|error| format!("the table cannot be written: {error}"))?;
    while began.elapsed() < PATIENCE {
        let now = cluster(server)?;
        if now != before {
            let seconds = began.elapsed().as_secs_f64();
            return Ok(format!(
                "the carrier's viewers in Perth got {before}, and get {now} after {seconds:.1} s\n"
            ));
        }
        tokio::time::sleep(LOOK).await;
    }
    Ok(format!("the carrier's viewers in Perth get {before}, as before\n"))
}

/// Runs a command of this program, and prints it as one types it, with its output.
async fn run(words: &[&str]) -> Result<(), String> {
    print(format_args!("\n$ steerdns {}\n", words.join(" ")));
    let cannot = |error: io::Error| format!("`steerdns {}` does not start: {error}", words[0]);
    let output =
        Command::new(std::env::current_exe().map_err(cannot)?).args(words).output().await.map_err(cannot)?;
    let said = [output.stderr, output.stdout].concat();
    print(String::from_utf8_lossy(&said));
    if output.status.success() { Ok(()) } else { Err(format!("`steerdns {}` failed", words[0])) }
}

/// The cluster that the carrier's viewers get, in a network that sent no samples.
fn cluster(server: &Server) -> Result<String, String> {
    let asked = ExplainRequest::from_query_string("name=play.live.example.com&client=1.129.9.0/24")?;
    let unknown = |_| Err(String::new());
    let explanation = asked.explain(&server.snapshot_cell().load(), unknown, &[], Instant::now())?;
    explanation.cluster.ok_or_else(|| "no cluster is up".into())
}

/// Copies the files of a demo, without what the server writes.
fn copy(home: &Path, to: &Path) -> io::Result<()> {
    for part in ["", "zones", "geoip"] {
        fs::create_dir_all(to.join(part))?;
        for entry in fs::read_dir(home.join(part))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), to.join(part).join(entry.file_name()))?;
            }
        }
    }
    Ok(())
}
