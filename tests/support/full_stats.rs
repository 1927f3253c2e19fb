//! Sets up a server in which every metric and status field has a value.

use super::dns_client::TestQuery;
use super::encrypted::{EncryptedClient, HTTPS_TOML, write_certificate};
use super::fixture::{
    GERMANY, SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, play_query, wait_for_verdict,
};
use super::git::TestRepository;
use super::server_process::{ServerProcess, run_steerdns, wait_until};

/// Settings in addition to the encrypted listeners: a fleet, a Git repository, and alerts with a receiver
/// that is never reachable.
const EXTRA_CONFIG: &str = "[fleet]\nname = \"ns1\"\n[git]\nrepository = \"upstream\"\ninterval = \"1s\"\n[alert]\nhold = \"300ms\"\ngroup_wait = \"300ms\"\n\
                    [alert.to.nobody]\nkind = \"webhook\"\nurl = \"http://127.0.0.1:9/\"\n";

/// Starts a server with one Singapore node down, the other drained, and a failed reload.
pub fn start_busy_server() -> (ServerFixture, ServerProcess) {
    let mut fixture = ServerFixture::new();
    std::fs::create_dir(fixture.path("upstream")).unwrap();
    for name in ["zones", "own.csv", "countries.mmdb"] {
        std::fs::rename(fixture.path(name), fixture.path(&format!("upstream/{name}"))).unwrap();
    }
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    let clusters = clusters.replace("\nplace = ", "\nregion = \"here\"\ncapacity = 100\nplace = ");
    fixture.write_file("upstream/zones/clusters.toml", &clusters);
    fixture.write_file(
        "upstream/zones/live.example.com.toml",
        &format!("expose = \"clusters\"\n{SERVICES_TOML}"),
    );
    TestRepository::new(&fixture.path("upstream")).commit_all("all of it");
    write_certificate(&fixture);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{EXTRA_CONFIG}{HTTPS_TOML}"));
    assert!(run_steerdns(&["fleet", "init"], &fixture.config_path()).status.success());
    let server = fixture.start_warm_server();
    let drained = server.run_cli(&["drain", "sin/sin-2", "--for", "1h", "--why", "a test"]);
    assert!(drained.status.success(), "{}", String::from_utf8_lossy(&drained.stderr));
    fixture.write_file("steerdns.toml", "listen = 7\n");
    server.send_signal("HUP");
    wait_until("the reload has failed", || server.metric("steerdns_reload_refused") == 1.0);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{EXTRA_CONFIG}{HTTPS_TOML}"));
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    (fixture, server)
}

/// Sends DNS queries of many kinds and one content steering request, to populate the query metrics.
pub fn send_varied_queries(server: &ServerProcess) {
    for network in [SINGAPORE, GERMANY] {
        server.query(&play_query(network));
    }
    for (name, qtype) in [
        ("www.live.example.com.", "A"),
        ("any.docs.live.example.com.", "TXT"),
        ("missing.live.example.com.", "A"),
        ("host.sub.live.example.com.", "A"),
        ("live.example.org.", "A"),
    ] {
        server.query(&TestQuery::new(name, qtype));
    }
    let (head, _) = EncryptedClient::new(server)
        .get("/steering/play.live.example.com?due=1&_HLS_pathway=fra&_HLS_throughput=1");
    assert!(head.starts_with("http/1.1 200 "), "{head}");
}
