//! Tests shipped files: the examples answer, systemd accepts the unit, and Kubernetes the manifests.
#![cfg(unix)]

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::ask::Question;
use crate::support::ports::free_port;
use crate::support::served::{Served, steerdns, until};
use serde_json::{Value, json};

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging");

/// Lays out an example's first machine, with the test's own paths and ports. The example's nodes are probed at the admin listener.
fn laid_out(server: &str, port: u16, zones: &[&str], directory: &Path) -> PathBuf {
    let (own, admin) = (free_port(), free_port());
    let moved = |text: String| {
        text.replace(&format!("127.0.0.1:{port}\""), &format!("{own}\""))
            .replace("127.0.0.1:9353\"", &format!("{admin}\""))
    };
    let text = fs::read_to_string(format!("{PACKAGING}/{server}")).unwrap();
    let text = text
        .replace("\"/zones\"", "\"zones\"")
        .replace("/var/lib/steerdns", "state")
        .replace("/etc/steerdns-cookies/secret", "cookies")
        .replace("0.0.0.0", "127.0.0.1");
    fs::write(directory.join("cookies"), "000102030405060708090a0b0c0d0e0f\n").unwrap();
    fs::create_dir(directory.join("zones")).unwrap();
    for entry in zones.iter().flat_map(|zones| fs::read_dir(format!("{PACKAGING}/{zones}")).unwrap()) {
        let path = entry.unwrap().path();
        let text = moved(fs::read_to_string(&path).unwrap());
        fs::write(directory.join("zones").join(path.file_name().unwrap()), text).unwrap();
    }
    let config = directory.join("steerdns.toml");
    fs::write(&config, moved(text)).unwrap();
    config
}

#[test]
fn every_example_that_is_shipped_answers_at_once_and_is_well() {
    let balanced = "kubernetes/load-balancer/zones";
    for (server, port, zones) in [
        ("etc/steerdns.toml", 5300, &["etc/zones"][..]),
        ("container/steerdns.toml", 5300, &["etc/zones"]),
        ("kubernetes/load-balancer/steerdns.toml", 5300, &[balanced]),
        ("kubernetes/host-network/steerdns.toml", 53, &[balanced, "kubernetes/host-network/zones"]),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let config = laid_out(server, port, zones, directory.path());
        let check = steerdns(&["check", "--strict"], &config);
        assert!(String::from_utf8_lossy(&check.stdout).contains("built-in region table: "), "{server}");
        assert!(check.status.success(), "{server}: {}", String::from_utf8_lossy(&check.stderr));
        let served = Served::start(&config);
        let answer = served.ask(&Question::new("play.live.example.com.", "A").subnet("175.139.142.0/24"));
        assert_eq!(answer.addresses(), ["192.0.2.11".parse::<std::net::IpAddr>().unwrap()], "{server}");
        assert_eq!(served.get("/healthz"), "ok\n");
        let status = || -> Value { serde_json::from_str(&served.get("/status")).unwrap() };
        let are_up = || {
            let clusters = status()["clusters"].as_array().unwrap().clone();
            let mut targets = clusters.iter().flat_map(|cluster| cluster["targets"].as_array().unwrap());
            targets.all(|target| target["verdict"] == "up")
        };
        until(&format!("all nodes of {server} are up"), are_up);
        until(&format!("nothing is wrong at {server}"), || status()["alerts"] == json!([]));
    }
}
