//! Tests draining and clearing from the dashboard in a real browser: Debian's chromium, driven by Playwright
//! (tests/peers/observability/dashboard_actions.js), with accessibility checks by axe-core.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::programs::{are_installed, find_node_module};

const CHROMIUM: &str = "/usr/bin/chromium";
/// The directory in which screenshots are saved for review.
const SCREENSHOT_DIR: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/page");
const TOKEN: &str = "0123456789abcdef-operate";

#[test]
fn operator_drains_and_clears_in_a_browser_and_another_site_cannot() {
    if !are_installed(&[CHROMIUM]) {
        return;
    }
    let (Some(modules), Some(_)) = (find_node_module("playwright-core"), find_node_module("axe-core")) else {
        return;
    };
    let fixture = ServerFixture::new();
    fixture.write_file("ana.token", TOKEN);
    let access =
        "names = [\"dashboard.test\"]\n[admin.token.ana]\nfile = \"ana.token\"\nrole = \"operate\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{access}"));
    let server = fixture.start_warm_server();

    std::fs::create_dir_all(SCREENSHOT_DIR).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/peers/observability/dashboard_actions.js");
    let mut node = Command::new("node");
    node.arg(script).arg(server.admin.unwrap().port().to_string()).args([TOKEN, CHROMIUM, SCREENSHOT_DIR]);
    let output = node.env("NODE_PATH", modules.join("node_modules")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let audit_log = server.admin_get("/audit");
    let entries: Vec<Value> = serde_json::from_str(&audit_log).unwrap();
    let changes = entries.iter().filter(|entry| entry["what"] == "override").map(|entry| {
        let params = &entry["asked"];
        json!([entry["who"], params["verdict"], params["target"], params["why"], params["for"]])
    });
    assert_eq!(
        changes.collect::<Vec<_>>(),
        [
            json!(["ana", "drain", "sin", "new kernel", "15m"]),
            json!(["ana", "clear", "sin", "done", null]),
            json!(["ana", "drain", "fra", "without a script", ""]),
        ]
    );
    assert!(!audit_log.contains(TOKEN) && !format!("{:?}", server.log_entries()).contains(TOKEN));
}
