//! A bad night on the running server: releases and rollbacks, deaths, hangs, errors, half-broken nodes, standing playlists, flapping nodes,
//! a flapping cluster, cut cables, a wrong drain, reloads and an emptied file, several at a time, while others read its state constantly. Every second, every viewer's answer
//! is judged, and what `status`, the page and the alerts say is compared with what is wrong. Afterwards, `steerdns report` is
//! compared with what happened.
//!
//! Part of the tier `peers`. With `STEERDNS_LONG=1` it takes ten minutes; `STEERDNS_SEED=7` selects another night.
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "a test has clocks, sockets and programs of its own")]

mod ears;
mod farm;
mod judge;
mod outage;
mod report;
mod story;
mod truth;
mod uplink;
mod viewers;

use std::env;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use steerdns::insight::alert::message::format_rfc3339;
use steerdns::io::clock::unix_now;

use self::ears::Ears;
use self::farm::{CLUSTERS, Farm, NODES, address};
use self::judge::judge;
use self::report::Night;
use self::story::{Deed, FLAPPER, night};
use self::truth::troubles;
use self::viewers::{Ordered, Viewers, Wrong};
use crate::support::chance::Chance;
use crate::support::home::{Land, within_land};
use crate::support::hook::Hook;
use crate::support::ports::free_port;
use crate::support::served::{Served, steerdns, until};
use crate::support::skipped;

/// The clusters' places, each with a country whose viewers are nearest to it.
const PLACES: [(&str, &str); CLUSTERS] = [
    ("[1.35, 103.82]", "SG"),
    ("[50.11, 8.68]", "DE"),
    ("[39.04, -95.0]", "US"),
    ("[-23.55, -46.63]", "BR"),
    ("[-26.2, 28.05]", "ZA"),
    ("[-33.87, 151.21]", "AU"),
    ("[35.68, 139.69]", "JP"),
    ("[19.08, 72.88]", "IN"),
];
/// The zone whose file is emptied, with the same services as the other one.
const MORE: &str = "zones/more.example.com.toml";
const SERVICES: &str = "[service.play]\npolicy = \"near\"\nttl = \"20s\"\n\
                        [service.stream]\npolicy = \"near\"\nttl = \"20s\"\ncheck = \"stream\"\n";
/// How soon alerts follow, and how long one may take: `hold`, `group_wait` and 10 s.
const TIMING: &str = "[alert]\nhold = \"1s\"\ngroup_wait = \"1s\"\nresolve_after = \"1s\"\n";
const ALERTED: Duration = Duration::from_secs(12);
const ZONE: &str = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
/// The number of threads that read `/status` in a loop.
const READERS: usize = 2;

#[test]
fn no_viewer_is_sent_far_while_a_node_near_him_works() {
    if env::var("STEERDNS_REQUIRE_PEERS").is_err() {
        skipped("a part of `./check peers`");
        return;
    }
    let seconds = if env::var("STEERDNS_LONG").as_deref() == Ok("1") { 600 } else { 130 };
    let seed = env::var("STEERDNS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let deeds = night(Duration::from_secs(seconds), &mut Chance(seed));
    let farm = Farm::start(free_port().port());
    let scratch = tempfile::tempdir().unwrap();
    let hook = Hook::start(&[]);
    let config = write_files(scratch.path(), farm.port, hook.at);
    let served = Served::start(&config);
    until("all nodes are up", || {
        served.get("/status").matches("\"verdict\":\"up\"").count() == 2 * CLUSTERS * NODES
    });
    let mut viewers = Viewers::at_home(served.addresses[0]);

    let (ordered, over, begun) = (Ordered::default(), AtomicBool::new(false), Instant::now());
    let began = unix_now();
    let (ears, done) = (Ears::of(&served.config, begun), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        scope.spawn(|| ears.listen(&over));
        for _ in 0..READERS {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    served.get("/status");
                }
            });
        }
        scope.spawn(|| {
            let mut names = 0;
            for (at, deed) in deeds {
                thread::sleep((begun + at).saturating_duration_since(Instant::now()));
                let run = |words: &[&str]| {
                    let output = served.run(words);
                    assert!(
                        output.status.success(),
                        "{words:?}: {}",
                        String::from_utf8_lossy(&output.stderr)
                    );
                };
                // Matches the cluster under any of its names.
                let whole = |cluster: usize| format!("c{cluster}-*");
                // A server knows a file once it has read it.
                let (at, is_reload) = (begun.elapsed(), matches!(deed, Deed::Empty | Deed::Refill));
                match deed {
                    Deed::Turn(cluster, node, state) => farm.turn(cluster, node, state),
                    Deed::Drain(cluster) => {
                        ordered.say(cluster, true);
                        run(&["drain", &whole(cluster), "--why", "a mistake"]);
                    }
                    Deed::Clear(cluster) => {
                        run(&["clear", &whole(cluster)]);
                        ordered.say(cluster, false);
                    }
                    Deed::Rename => {
                        names += 1;
                        write_clusters(scratch.path(), farm.port, names);
                        run(&["reload"]);
                    }
                    // The reload may be refused.
                    Deed::Empty => {
                        fs::write(scratch.path().join(MORE), "").unwrap();
                        served.run(&["reload"]);
                    }
                    Deed::Refill => {
                        fs::write(scratch.path().join(MORE), SERVICES).unwrap();
                        run(&["reload"]);
                    }
                }
                done.lock().unwrap().push((if is_reload { begun.elapsed() } else { at }, deed));
            }
        });
        for second in 0..seconds {
            thread::sleep((begun + Duration::from_secs(second)).saturating_duration_since(Instant::now()));
            viewers.look(&farm, &ordered, begun);
        }
        over.store(true, Ordering::Relaxed);
    });
    let (done, end) = (done.into_inner().unwrap(), begun.elapsed());
    assert_eq!(served.stop().code(), Some(0));
    let troubles = troubles(&done, end);
    let stalled = |from, to| viewers.pulse().stalled(begun + from, begun + to);
    let judgement = judge(&troubles, &ears.heard(), ALERTED, stalled);
    println!("seed {seed}: {viewers}\n{judgement}");
    for wrong in [Wrong::Empty, Wrong::Dead, Wrong::Far] {
        assert_eq!(viewers.seconds_of(wrong), 0, "{wrong:?}: {viewers}");
    }
    assert!(judgement.findings.is_empty(), "see above");

    let report = |format: &str| {
        steerdns(&["report", "--since", &format_rfc3339(began), "--format", format], &config).stdout
    };
    let markdown = String::from_utf8(report("markdown")).unwrap();
    println!("{}", markdown.split("\n## ").next().unwrap());
    let heard =
        hook.heard(0).iter().map(|heard| heard.body["summary"].as_str().unwrap().to_owned()).collect();
    let night = Night { begun: began, end, deeds: &done, got: &viewers.got, heard, stalled: &stalled };
    let told: Value = serde_json::from_slice(&report("json")).unwrap();
    let disagreements = night.disagreements(&told);
    assert!(disagreements.is_empty(), "{markdown}\n{}", disagreements.join("\n"));
    for part in ["failures", "moves", "changes", "notifications"] {
        let mut half = told.clone();
        half[part].as_array_mut().unwrap().truncate(told[part].as_array().unwrap().len() / 2);
        assert!(!night.disagreements(&half).is_empty(), "half of the {part} are missed by nobody");
    }
}

/// The name of the next test.
const APART: &str = "bad_night::nobody_hears_that_all_is_well_while_an_uplink_or_half_a_fleet_is_gone";

#[test]
fn nobody_hears_that_all_is_well_while_an_uplink_or_half_a_fleet_is_gone() {
    if env::var("STEERDNS_REQUIRE_PEERS").is_err() {
        skipped("a part of `./check peers`");
        return;
    }
    within_land(APART, |land| {
        // Both at the same time: neither measures anything.
        let judged = thread::scope(|scope| {
            let uplink = (land == Land::Namespaces).then(|| scope.spawn(uplink::prove));
            let mut judged = outage::prove();
            if let Some(uplink) = uplink {
                judged.add("uplink", uplink.join().unwrap());
            }
            judged
        });
        println!("{judged}");
        assert!(judged.findings.is_empty(), "see above");
    });
}

fn write_files(directory: &Path, port: u16, hook: SocketAddr) -> PathBuf {
    let file = |name: &str, text: &str| fs::write(directory.join(name), text).unwrap();
    fs::create_dir(directory.join("zones")).unwrap();
    file(
        "steerdns.toml",
        &format!(
            "listen = [\"127.0.0.1:0\"]\n{TIMING}[geoip]\ngeofeeds = [\"own.csv\"]\n[admin]\nlisten = \"127.0.0.1:0\"\n\
             [alert.to.chat]\nkind = \"webhook\"\nurl = \"http://{hook}/\"\nseverity = \"warning\"\n"
        ),
    );
    let feed =
        PLACES.iter().enumerate().map(|(at, (_, country))| format!("11.{}.0.0/12,{country},,,\n", at * 16));
    file("own.csv", &feed.collect::<String>());
    write_clusters(directory, port, 0);
    for (services, records) in [
        ("zones/live.example.com.toml", "zones/live.example.com.zone"),
        (MORE, "zones/more.example.com.zone"),
    ] {
        file(services, SERVICES);
        file(records, ZONE);
    }
    directory.join("steerdns.toml")
}

/// Writes the same nodes with new names each time. [`FLAPPER`] keeps its names and its check: by them a cluster is known to flap.
fn write_clusters(directory: &Path, port: u16, renamed: u32) {
    let check = |key: &str| format!("[check.edge-{key}]\nkind = \"http\"\nport = {port}\n");
    let mut text = check("old") + &check(&renamed.to_string());
    writeln!(text, "[check.stream]\nkind = \"hls\"\npath = \"/live.m3u8\"\nport = {port}").unwrap();
    for (cluster, (place, _)) in PLACES.iter().enumerate() {
        let names = if cluster == FLAPPER { "old".into() } else { renamed.to_string() };
        write!(text, "[cluster.c{cluster}-{names}]\nplace = {place}\ncheck = \"edge-{names}\"\n").unwrap();
        writeln!(text, "[cluster.c{cluster}-{names}.node]").unwrap();
        for node in 0..NODES {
            writeln!(text, "n{node}-{names} = [\"{}\"]", address(cluster, node)).unwrap();
        }
    }
    text += "[policy.near]\n";
    fs::write(directory.join("zones/clusters.toml"), text).unwrap();
}
