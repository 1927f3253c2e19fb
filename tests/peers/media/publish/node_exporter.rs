//! Tests the production checklist's load check against the real node_exporter.

use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play,
};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::server_process::wait_until;

const NODE_EXPORTER: &str = "/usr/bin/prometheus-node-exporter";

#[test]
fn exporter_reports_the_load_but_does_not_decide_the_health() {
    if !are_installed(&[NODE_EXPORTER]) {
        return;
    }
    let mut fixture = ServerFixture::new();
    let address = free_port();
    let listen = format!("--web.listen-address={address}");
    let exporter =
        ChildProcess::start(NODE_EXPORTER, &[listen.as_str(), "--collector.netdev.device-exclude=^$"]);

    let blocks = include_str!("../../../../docs/production.md").split("```");
    let recipe = blocks
        .filter_map(|block| block.strip_prefix("toml\n"))
        .find(|block| block.contains("[check.traffic]"))
        .unwrap();

    // The probes themselves are the traffic.
    let play = format!("[check.play]\nkind = 'tcp'\nport = {}\n", fixture.backends[0].address.port());
    let checks = recipe.replace("9100", &address.port().to_string()).replace("eth0", "lo");
    let cluster = "[policy.everywhere]\n[cluster.sin]\nplace = 'Singapore'\ncapacity_per_node = '1 Mbit/s'\nnode.sin-1 = { addresses = ['192.0.2.11'], probe = ['127.0.0.1'] }";
    fixture.write_file("zones/clusters.toml", &format!("{play}{checks}{cluster}"));
    fixture.write_file(
        "zones/live.example.com.toml",
        &(SERVICES_TOML.replace("edge", "play") + "load = 'traffic'\n"),
    );
    fixture.write_file("steerdns.toml", SERVER_TOML);
    let server = fixture.start_warm_server();
    let traffic = || {
        let targets = fetch_status(&server)["clusters"][0]["targets"].take();
        targets.as_array().unwrap().iter().find(|target| target["check"] == "traffic").unwrap().clone()
    };
    let is_down = || fetch_status(&server)["services"][0]["all_down"].as_bool().unwrap();
    wait_until("the load is read", || traffic()["load"].as_f64().is_some_and(|load| load > 0.0));

    fixture.backends[0].close();
    wait_until("the dead web server is detected", is_down);
    fixture.backends[0].open();
    wait_until("the web server has recovered", || !is_down());

    drop(exporter);
    wait_until("the exporter is down", || traffic()["verdict"] == "down");
    assert!(!is_down());
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11"]);
}
