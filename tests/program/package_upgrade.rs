//! Tests how the Debian package's postinst script moves a running server to the new release.

use std::fs;
use std::process::Command;

const POSTINST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/debian/postinst");
/// Creates mock commands that record their first argument, and then runs the script `$0`. The variables
/// `IS_ACTIVE`, `REPLACE` and `CHECK` hold the exit statuses.
const RUN_WITH_MOCKS: &str = r#"
mock() { printf '#!/bin/sh\n%s\n' "$2" >"$1"; chmod +x "$1"; }
mock systemctl 'exit $IS_ACTIVE'
mock steerdns 'echo $1 >>calls; [ $1 = check ] && exit $CHECK; exit $REPLACE'
mock deb-systemd-invoke 'echo $1 >>calls'
: >calls
PATH=$PWD exec /bin/sh "$0" "$@"
"#;

#[test]
fn upgrade_hands_over_and_restarts_only_a_server_that_cannot() {
    for (old_version, is_active, replace, check, expected) in [
        ("0.1.0-1", "0", "0", "0", "replace\n"),
        ("0.1.0-1", "0", "1", "0", "replace\n"),
        ("0.1.0-1", "0", "139", "0", "replace\n"),
        ("0.1.0-1", "0", "3", "0", "replace\ncheck\nrestart\n"),
        ("0.1.0-1", "0", "3", "1", "replace\ncheck\n"),
        ("0.1.0-1", "3", "0", "0", ""),
        ("", "0", "0", "0", ""),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let output = Command::new("sh")
            .args(["-c", RUN_WITH_MOCKS, POSTINST, "configure", old_version])
            .envs([("IS_ACTIVE", is_active), ("REPLACE", replace), ("CHECK", check)])
            .current_dir(directory.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let calls = fs::read_to_string(directory.path().join("calls")).unwrap();
        assert_eq!(calls, expected, "replace exits with {replace}, and check with {check}");
        let is_outdated = replace != "0" && !expected.contains("restart");
        assert_eq!(!output.stderr.is_empty(), is_outdated, "{output:?}");
    }
}
