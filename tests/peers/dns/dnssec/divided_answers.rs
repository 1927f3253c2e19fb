//! Resolves a service and its backup name during a surge, through a validating Unbound, which sends no ECS.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::validators::{TrustAnchor, start_unbound};
use crate::support::fixture::ServerFixture;
use crate::support::server_process::{run_steerdns, wait_until};
use crate::support::signed_zone::{ORIGIN, UNREACHABLE_PARENT};

/// The clusters in the order of preference. The addresses of cluster n are 198.18.n.x.
const KEYS: [&str; 3] = ["sin", "bkk", "fra"];

#[test]
fn resolver_gets_several_clusters_during_a_surge_and_another_one_as_the_backup() {
    let fixture = ServerFixture::new();
    let set_load = |key: &str, percent: u32| fixture.write_file(key, &format!("OK | load={percent}%\n"));
    let mut clusters = String::new();
    for (index, key) in KEYS.iter().enumerate() {
        set_load(key, 10);
        let (report, probe) = (fixture.path(key), fixture.backends[0].address.ip());
        clusters += &format!("[check.{key}]\nkind = 'exec'\ncommand = ['/bin/cat', {report:?}]\n");
        clusters += &format!(
            "[cluster.{key}]\nplace = '{key}'\ncheck = '{key}'\ncapacity = {}\n",
            100 << (2 * index)
        );
        for node in 1..=4 {
            clusters += &format!(
                "node.{key}-{node} = {{ addresses = ['198.18.{index}.{node}'], probe = ['{probe}'] }}\n"
            );
        }
    }
    fixture.write_file("zones/clusters.toml", &clusters);
    // The load balancer would move a small area as a whole.
    fixture.write_file("own.csv", "0.0.0.0/1,SG,,,\n128.0.0.0/1,SG,,,\n127.0.0.0/8,SG,,,\n");
    let service =
        format!("[service.play]\nbackup = 'backup'\nttl = '60s'\n[[service.play.rule]]\nonly = {KEYS:?}\n");
    fixture.write_file(
        "zones/live.example.com.toml",
        &format!("{service}[dnssec]\nsign = true\n{UNREACHABLE_PARENT}"),
    );
    assert!(run_steerdns(&["key", "generate"], &fixture.config_path()).status.success());

    let server = fixture.start_warm_server();
    let anchor = TrustAnchor::from_server(&server, ORIGIN);
    let Some(unbound) = start_unbound(server.addresses[0], &anchor, &[]) else { return };
    let resolve = |label: &str| -> BTreeSet<u8> {
        unbound.resolve_authenticated(&format!("{label}.{ORIGIN}")).into_iter().map(cluster_of).collect()
    };
    assert_eq!((resolve("play"), resolve("backup")), ([0].into(), [1].into()));

    set_load("sin", 120);
    wait_until("the answer is divided, and the backup avoids it", || {
        (resolve("play"), resolve("backup")) == ([0, 1].into(), [2].into())
    });

    set_load("sin", 10);
    wait_until("the viewers have returned", || {
        (resolve("play"), resolve("backup")) == ([0].into(), [1].into())
    });
}

fn cluster_of(address: IpAddr) -> u8 {
    let IpAddr::V4(address) = address else { panic!("{address} is not an IPv4 address") };
    address.octets()[2]
}
