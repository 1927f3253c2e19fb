//! Creates a fleet with the `fleet` commands. Each path is that of a member's steerdns.toml.

use std::path::Path;

use super::server_process::{run_steerdns, stdout_text};

/// Makes `ca` the first member of a new fleet.
pub fn init_fleet(ca: &Path) {
    run_fleet_command(&["init"], ca);
}

/// Invites `name` on `ca`, and accepts the invitation on `member`.
pub fn join_fleet(ca: &Path, name: &str, member: &Path) {
    let token = run_fleet_command(&["add", name], ca);
    run_fleet_command(&["join", token.trim()], member);
}

fn run_fleet_command(args: &[&str], config: &Path) -> String {
    let output = run_steerdns(&[&["fleet"], args].concat(), config);
    assert!(output.status.success(), "fleet {}: {output:?}", args[0]);
    stdout_text(&output)
}
