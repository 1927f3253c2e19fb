//! Tests real stub resolvers (musl and glibc) behind a validating Unbound while one address family is down.
//! The scenario is in `dual_stack.py`.

use std::process::Command;
use std::thread;

use crate::support::programs::are_installed;
use crate::support::report_skipped;

const SCENARIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/dns/dual_stack.py");
/// The scenario replaces /etc/resolv.conf and uses port 53, so it needs its own mount and network namespaces.
const UNSHARE_ARGS: [&str; 3] = ["--map-root-user", "--mount", "--net"];

#[test]
fn musl_and_glibc_resolve_a_service_while_ipv6_is_down() {
    if !are_installed(&[
        "/usr/sbin/unbound",
        "/usr/bin/musl-gcc",
        "/usr/sbin/nft",
        "/usr/bin/ldns-verify-zone",
    ]) {
        return;
    }
    if !Command::new("unshare").args(UNSHARE_ARGS).arg("true").status().is_ok_and(|status| status.success()) {
        return report_skipped("namespaces cannot be created here");
    }
    thread::scope(|scope| {
        for proof in ["unsigned", "nsec", "nsec3"] {
            scope.spawn(move || {
                let mut command = Command::new("unshare");
                command.args(UNSHARE_ARGS).args([
                    "python3",
                    "-B",
                    SCENARIO,
                    env!("CARGO_BIN_EXE_steerdns"),
                    proof,
                ]);
                assert!(command.env_remove("RUST_LOG").status().unwrap().success(), "{proof}: see above");
            });
        }
    });
}
