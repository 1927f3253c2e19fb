//! Tests the permissions of the state directory and of secret files.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use super::git_sync;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::server_process::run_steerdns;
use crate::support::signed_zone::zone_toml;

#[test]
fn the_state_directory_is_private_whichever_command_creates_it() {
    let mode = |fixture: &ServerFixture| fs::metadata(fixture.path("state")).unwrap().mode() & 0o777;
    let (fixture, repository) = git_sync::git_fixture();
    git_sync::commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    assert_eq!(mode(&fixture), 0o700, "created for the Git mirror");
    server.stop();
    for args in [&["key", "generate"][..], &["fleet", "init", "--name", "ns1"], &["drain", "sin"]] {
        let fixture = ServerFixture::new();
        fixture.write_file("zones/live.example.com.toml", &zone_toml("sign = true"));
        let _ = run_steerdns(args, &fixture.config_path());
        if fixture.path("state").exists() {
            assert_eq!(mode(&fixture), 0o700, "created by {args:?}");
        }
        let _server = fixture.start_server();
        assert_eq!(mode(&fixture), 0o700, "after {args:?}");
    }
}

#[test]
fn a_world_readable_secret_is_reported_by_check_and_at_startup() {
    let fixture = ServerFixture::new();
    fixture.write_file("ana.token", "0123456789abcdef0123456789abcdef\n");
    let token = "[admin.token.ana]\nfile = \"ana.token\"\nrole = \"operate\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{token}"));
    let is_reported = |mode| {
        fs::set_permissions(fixture.path("ana.token"), fs::Permissions::from_mode(mode)).unwrap();
        let output = run_steerdns(&["check", "--strict"], &fixture.config_path());
        assert!(output.status.success(), "a note does not fail `--strict`");
        let server = fixture.start_server();
        let is_logged =
            server.log_messages().iter().any(|line| line.contains("ana.token") && line.contains("chmod 600"));
        (String::from_utf8(output.stdout).unwrap().contains("chmod 600"), is_logged)
    };
    assert_eq!([is_reported(0o644), is_reported(0o640)], [(true, true), (false, false)]);
}
