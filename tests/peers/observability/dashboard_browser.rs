//! Tests the dashboard in a real browser: Debian's chromium, driven by Playwright
//! (tests/peers/dashboard_*.js), with accessibility checks by axe-core.

use std::path::Path;
use std::process::Command;

use crate::support::programs::{are_installed, find_node_module};

const CHROMIUM: &str = "/usr/bin/chromium";
/// The directory in which screenshots are saved for review.
const SCREENSHOT_DIR: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/page");

#[test]
fn dashboard_shows_problems_and_their_causes_in_a_browser() {
    run_browser_script("dashboard_browser.js");
}

#[test]
fn graphs_and_timelines_show_an_outage_in_a_browser() {
    run_browser_script("dashboard_graphs.js");
}

#[test]
fn dashboard_is_readable_and_searchable_with_500_clusters_and_5000_nodes() {
    run_browser_script("dashboard_scale.js");
}

#[test]
fn dashboard_drains_a_machine_with_two_roles_in_a_browser() {
    run_browser_script("dashboard_roles.js");
}

#[test]
fn dashboard_shows_a_surge_and_an_odd_fleet_member_in_a_browser() {
    run_browser_script("dashboard_load.js");
}

#[test]
fn dashboard_of_a_fleet_member_stays_truthful_behind_nginx() {
    if are_installed(&["/usr/sbin/nginx"]) {
        run_browser_script("dashboard_incident.js");
    }
}

/// Runs the browser test in the file `name` in this directory, and panics if it fails. Skips the test if the
/// browser or its driver is not installed.
fn run_browser_script(name: &str) {
    if !are_installed(&[CHROMIUM]) {
        return;
    }
    let (Some(modules), Some(_)) = (find_node_module("playwright-core"), find_node_module("axe-core")) else {
        return;
    };
    std::fs::create_dir_all(SCREENSHOT_DIR).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/peers/observability").join(name);
    let mut node = Command::new("node");
    node.arg(script).arg(env!("CARGO_BIN_EXE_steerdns")).arg(CHROMIUM).arg(SCREENSHOT_DIR);
    let output = node.env("NODE_PATH", modules.join("node_modules")).env_remove("RUST_LOG").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
