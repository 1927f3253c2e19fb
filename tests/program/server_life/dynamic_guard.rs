//! The guard against destructive reloads covers the names of dynamic zones.

use std::time::SystemTime;

use crate::support::ask::Question;
use crate::support::desk::Told;
use crate::support::served::{Served, client, exchange, until};
use crate::support::site::{SERVER, World};
use crate::support::updates::{K8S_ZONE, keys, signed, update, whole};

const TOML: &str = "zones/k8s.example.com.toml";
const DYNAMIC: &str = "[dynamic]\nnetworks = [\"127.0.0.0/8\"]\nfrom = { sin = \"sin\" }\n[dynamic.service]\ncheck = \"ingress\"\n";

/// A server that serves the name `app`, while its files have a typo in `networks`.
fn with_typo(losses: &str) -> (World, Served) {
    let world = World::new();
    let at = world.backends[0].at;
    let check = format!("[check.ingress]\nkind = \"tcp\"\nport = {}\n", at.port());
    world.write("steerdns.toml", &format!("{SERVER}{}[reload]\nlosses = \"{losses}\"\n", keys(&["sin"])));
    world.write("zones/clusters.toml", &world.clusters(&["sin-1", "sin-2"], &check));
    world.write("zones/k8s.example.com.zone", K8S_ZONE);
    world.write(TOML, DYNAMIC);
    let served = world.serve_warm();
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let packet = signed("sin", &update(&[format!("add app 60 A {}", at.ip())]), now_s);
    assert_eq!(Told::read(&exchange(&client(served.addresses[0]), &packet).unwrap()).said.rcode, 0);
    until("the good files are copied", || world.path("state/last-good.tar").exists());
    world.write(TOML, &DYNAMIC.replace("127.0.0.0/8", "128.0.0.0/8"));
    (world, served)
}

fn is_served(served: &Served) -> bool {
    !served.ask(&Question::new(&whole("app"), "A")).answers().is_empty()
}

#[test]
fn a_reload_that_drops_dynamic_names_is_held_also_across_a_restart() {
    let (world, served) = with_typo("hold");
    assert!(!served.run(&["reload"]).status.success());
    assert!(is_served(&served));
    assert!(served.stop().success());
    let served = world.serve_warm();
    assert!(is_served(&served));
    served.told(&["reload", "--accept-losses"]);
    assert!(!is_served(&served));
}

#[test]
fn a_reload_that_drops_dynamic_names_raises_an_alert_if_it_is_not_held() {
    let (_world, served) = with_typo("tell");
    served.run(&["reload"]);
    assert!(!is_served(&served));
    until("the alert is listed", || served.get("/status").contains("AnswersRemoved"));
}
