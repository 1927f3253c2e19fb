//! Tests that the guard against destructive reloads covers names in dynamic zones.

use std::time::SystemTime;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::packet_server::RawResponse;
use crate::support::server_process::{ServerProcess, connect_udp, udp_exchange, wait_until};
use crate::support::updates::{K8S_ZONE, encode_update, keys_toml, qualify_name, sign_message};

const ZONE_CONFIG_PATH: &str = "zones/k8s.example.com.toml";
const DYNAMIC: &str = "[dynamic]\nnetworks = [\"127.0.0.0/8\"]\nfrom = { sin = \"sin\" }\n[dynamic.service]\ncheck = \"ingress\"\n";

/// Starts a server that serves the dynamic name `app`, then writes a typo into `networks` without reloading.
/// `losses` is the value of `reload.losses`.
fn start_with_pending_typo(losses: &str) -> (ServerFixture, ServerProcess) {
    let fixture = ServerFixture::new();
    let address = fixture.backends[0].address;
    let check = format!("[check.ingress]\nkind = \"tcp\"\nport = {}\n", address.port());
    fixture.write_file(
        "steerdns.toml",
        &format!("{SERVER_TOML}{}[reload]\nlosses = \"{losses}\"\n", keys_toml(&["sin"])),
    );
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &check));
    fixture.write_file("zones/k8s.example.com.zone", K8S_ZONE);
    fixture.write_file(ZONE_CONFIG_PATH, DYNAMIC);
    let server = fixture.start_warm_server();
    let now_secs = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let packet = sign_message("sin", &encode_update(&[format!("add app 60 A {}", address.ip())]), now_secs);
    assert_eq!(
        RawResponse::parse(&udp_exchange(&connect_udp(server.addresses[0]), &packet).unwrap()).message.rcode,
        0
    );
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    fixture.write_file(ZONE_CONFIG_PATH, &DYNAMIC.replace("127.0.0.0/8", "128.0.0.0/8"));
    (fixture, server)
}

fn is_app_served(server: &ServerProcess) -> bool {
    !server.query(&TestQuery::new(&qualify_name("app"), "A")).answers().is_empty()
}

#[test]
fn a_reload_that_drops_dynamic_names_is_held_even_across_a_restart() {
    let (fixture, server) = start_with_pending_typo("hold");
    assert!(!server.run_cli(&["reload"]).status.success());
    assert!(is_app_served(&server));
    assert!(server.stop().success());
    let server = fixture.start_warm_server();
    assert!(is_app_served(&server));
    server.cli_stdout(&["reload", "--accept-losses"]);
    assert!(!is_app_served(&server));
}

#[test]
fn a_reload_that_drops_dynamic_names_raises_an_alert_if_it_is_not_held() {
    let (_fixture, server) = start_with_pending_typo("tell");
    server.run_cli(&["reload"]);
    assert!(!is_app_served(&server));
    wait_until("the alert is listed", || server.admin_get("/status").contains("AnswersRemoved"));
}
