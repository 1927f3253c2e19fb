//! Tests that the example configurations in packaging/ pass `check`, answer queries, and become healthy.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::dns_client::TestQuery;
use crate::support::ports::free_port;
use crate::support::programs::assert_succeeds;
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until};
use serde_json::{Value, json};

const PACKAGING_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging");

/// Copies a packaged example to `directory`, with test paths and with a free port in place of `port`. Returns
/// the path of its steerdns.toml. The example's nodes are probed at the admin listener.
fn install_example(config_file: &str, port: u16, zones: &[&str], directory: &Path) -> PathBuf {
    let (dns_addr, admin_addr) = (free_port(), free_port());
    let replace_ports = |text: String| {
        text.replace(&format!("127.0.0.1:{port}\""), &format!("{dns_addr}\""))
            .replace("127.0.0.1:9353\"", &format!("{admin_addr}\""))
    };
    let text = fs::read_to_string(format!("{PACKAGING_DIR}/{config_file}")).unwrap();
    let text = text
        .replace("\"/zones\"", "\"zones\"")
        .replace("/var/lib/steerdns", "state")
        .replace("/etc/steerdns-cookies/secret", "cookies")
        .replace("0.0.0.0", "127.0.0.1");
    fs::write(directory.join("cookies"), "000102030405060708090a0b0c0d0e0f\n").unwrap();
    fs::create_dir(directory.join("zones")).unwrap();
    for entry in zones.iter().flat_map(|zones| fs::read_dir(format!("{PACKAGING_DIR}/{zones}")).unwrap()) {
        let path = entry.unwrap().path();
        let text = replace_ports(fs::read_to_string(&path).unwrap());
        fs::write(directory.join("zones").join(path.file_name().unwrap()), text).unwrap();
    }
    let config = directory.join("steerdns.toml");
    fs::write(&config, replace_ports(text)).unwrap();
    config
}

#[test]
fn every_packaged_example_answers_immediately_and_becomes_healthy() {
    let balanced = "kubernetes/load-balancer/zones";
    for (config_file, port, zones) in [
        ("etc/steerdns.toml", 5300, &["etc/zones"][..]),
        ("container/steerdns.toml", 5300, &["etc/zones"]),
        ("kubernetes/load-balancer/steerdns.toml", 5300, &[balanced]),
        ("kubernetes/host-network/steerdns.toml", 53, &[balanced, "kubernetes/host-network/zones"]),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let config = install_example(config_file, port, zones, directory.path());
        let check = run_steerdns(&["check", "--strict"], &config);
        assert!(String::from_utf8_lossy(&check.stdout).contains("built-in region table: "), "{config_file}");
        assert!(check.status.success(), "{config_file}: {}", String::from_utf8_lossy(&check.stderr));
        let process = ServerProcess::start(&config);
        let answer =
            process.query(&TestQuery::new("play.live.example.com.", "A").with_subnet("175.139.142.0/24"));
        assert_eq!(answer.addresses(), ["192.0.2.11".parse::<std::net::IpAddr>().unwrap()], "{config_file}");
        assert_eq!(process.admin_get("/healthz"), "ok\n");
        let status = || -> Value { serde_json::from_str(&process.admin_get("/status")).unwrap() };
        let are_up = || {
            let clusters = status()["clusters"].as_array().unwrap().clone();
            let mut targets = clusters.iter().flat_map(|cluster| cluster["targets"].as_array().unwrap());
            targets.all(|target| target["verdict"] == "up")
        };
        wait_until(&format!("all nodes of {config_file} are up"), are_up);
        wait_until(&format!("{config_file} has no alerts"), || status()["alerts"] == json!([]));
    }
}

/// Runs the packaged example in `directory` once, with `first_node` as the address of its first node. Then
/// replaces it with the zone tv.example.org, and returns the restarted server.
fn replace_example(directory: &Path, first_node: &str) -> ServerProcess {
    let config = install_example("etc/steerdns.toml", 5300, &["etc/zones"], directory);
    let clusters = directory.join("zones/clusters.toml");
    fs::write(&clusters, fs::read_to_string(&clusters).unwrap().replace("192.0.2.11", first_node)).unwrap();
    let example = ServerProcess::start(&config);
    wait_until("the example has been saved", || directory.join("state/last-good.tar").exists());
    assert!(example.stop().success());
    for extension in ["zone", "toml"] {
        fs::remove_file(directory.join(format!("zones/live.example.com.{extension}"))).unwrap();
    }
    let (listen, cluster) = (free_port().to_string(), format!("sin=198.51.100.11@{}", free_port()));
    let mut init = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    init.args(["init", "--force", "--zone", "tv.example.org", "--listen", &listen, "--cluster", &cluster]);
    assert_succeeds(init.arg("--into").arg(directory));
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("127.0.0.1:9353", "127.0.0.1:0")).unwrap();
    ServerProcess::start(&config)
}

#[test]
fn own_zone_replaces_the_packaged_example_without_confirmation() {
    let directory = tempfile::tempdir().unwrap();
    let server = replace_example(directory.path(), "192.0.2.11");
    let answer = server.query(&TestQuery::new("play.tv.example.org.", "A"));
    assert_eq!(answer.addresses(), ["198.51.100.11".parse::<std::net::IpAddr>().unwrap()]);
    // The user's own zone is protected from now on.
    fs::write(directory.path().join("zones/tv.example.org.toml"), "# no services\n[transfer]\n").unwrap();
    let reload = server.run_cli(&["reload"]);
    let stderr = String::from_utf8_lossy(&reload.stderr);
    assert!(stderr.contains("destructive change requires confirmation"), "{stderr}");
}

#[test]
fn example_with_a_real_node_is_protected_across_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let server = replace_example(directory.path(), "11.0.0.11");
    let status: Value = serde_json::from_str(&server.admin_get("/status")).unwrap();
    assert_eq!(status["zones"][0]["zone"], "live.example.com.");
}

#[test]
fn image_that_can_run_scripts_has_an_init() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/container/Dockerfile");
    let dockerfile = std::fs::read_to_string(path).unwrap();
    let stage = dockerfile.split("\nFROM ").find(|stage| stage.contains(" AS with-git\n")).unwrap();
    assert!(stage.contains(" tini ") && stage.contains("ENTRYPOINT [\"/sbin/tini\", \"--\","), "{stage}");
}
