//! Tests the Linux capabilities that XDP needs, and what `check`, `status` and the log report when XDP is
//! unavailable.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};

use super::veth::{
    SERVER_V4, VethPair, edit_config, engine_status, run_with_veth, server_link_info, xdp_fixture,
    xdp_packet_count,
};
use super::zone_query;
use crate::support::fixture::{ServerFixture, ZONE_TEXT};
use crate::support::server_process::{ServerProcess, run_steerdns, udp_exchange, wait_until};

const CAP_NET_BIND_SERVICE: u64 = 1 << 10;
const CAP_NET_RAW: u64 = 1 << 13;
/// The capabilities that docs/xdp.md grants the service.
const DOCUMENTED_CAPABILITIES: &str = "+net_bind_service,+net_raw,+net_admin,+bpf";

/// Creates an XDP fixture whose directory other users can read.
fn readable_fixture() -> ServerFixture {
    let fixture = xdp_fixture(&[SERVER_V4], "");
    fs::set_permissions(fixture.path(""), Permissions::from_mode(0o755)).unwrap();
    fixture
}

/// Starts the server as systemd does: as another user, with ambient capabilities and a locked memory limit.
fn serve_as_service(fixture: &ServerFixture, capabilities: &str, locked_mib: u64) -> ServerProcess {
    // The limit applies to all processes of a user, so each test uses its own user.
    let user = 60_000 + u32::from(fixture.backends[0].address.port()) % 5_000;
    fs::create_dir_all(fixture.path("state")).unwrap();
    chown(fixture.path("state"), Some(user), Some(user)).unwrap();
    let wrapper = format!(
        "prlimit --memlock={} setpriv --reuid={user} --regid={user} --clear-groups --no-new-privs \
         --inh-caps={capabilities} --ambient-caps={capabilities}",
        locked_mib << 20
    );
    ServerProcess::start_with_wrapper(&wrapper.split(' ').collect::<Vec<_>>(), &fixture.config_path(), &[])
}

/// Returns the distinct values of the effective, permitted, inheritable and ambient capability sets of all
/// server threads.
fn capability_sets(server: &ServerProcess) -> Vec<u64> {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
    let all: String =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok()).collect();
    let sets = all.lines().filter(|line| line.starts_with("Cap") && !line.starts_with("CapBnd"));
    let values: BTreeSet<_> = sets.map(|line| u64::from_str_radix(&line[8..], 16).unwrap()).collect();
    values.into_iter().collect()
}

/// Sends a query and returns whether XDP answered it.
fn is_answered_by_xdp(veth: &VethPair, server: &ServerProcess) -> bool {
    let before = xdp_packet_count(server);
    udp_exchange(&veth.connect_client(SERVER_V4), &zone_query("ns1.", "A").to_bytes()).unwrap();
    xdp_packet_count(server) > before
}

#[test]
fn all_threads_drop_capabilities_and_xdp_keeps_answering() {
    run_with_veth(1, |veth| {
        let fixture = readable_fixture();
        edit_config(&fixture, SERVER_V4, "0.0.0.0:53");
        let server = serve_as_service(&fixture, DOCUMENTED_CAPABILITIES, 8);
        assert_eq!(
            server.wait_for_log(0, "serving UDP with XDP "),
            "on `near`: 1 queue, native mode, no zero-copy"
        );
        assert!(server.cli_stdout(&["status", "--format", "text"]).contains("with XDP on `near`"));
        assert_eq!(capability_sets(&server), [CAP_NET_BIND_SERVICE]);
        assert!(is_answered_by_xdp(veth, &server));
        assert_eq!(server.metric("steerdns_xdp_fallback"), 0.0);

        // The filter follows the host's addresses without any capabilities.
        veth.add_to_loopback("192.0.2.53/32");
        let (client, before) = (veth.connect_client("192.0.2.53:53"), xdp_packet_count(&server));
        let is_redirected = || {
            udp_exchange(&client, &zone_query("ns1.", "A").to_bytes()).is_ok()
                && xdp_packet_count(&server) > before
        };
        wait_until("XDP handles the new address", is_redirected);
        drop(server);

        let fixture = readable_fixture();
        edit_config(&fixture, "nsid", "user = \"nobody\"\nnsid");
        let server = fixture.start_server();
        assert_eq!(capability_sets(&server), [0]);
        assert!(is_answered_by_xdp(veth, &server));
        drop(server);

        // In a new namespace, no group may use unprivileged ICMP sockets.
        let fixture = readable_fixture();
        fixture.write_file(
            "zones/clusters.toml",
            &fixture.clusters_toml(&["sin-1"], "[check.ping]\nkind = \"icmp\"\n"),
        );
        assert_eq!(
            capability_sets(&serve_as_service(&fixture, DOCUMENTED_CAPABILITIES, 8)),
            [CAP_NET_BIND_SERVICE | CAP_NET_RAW]
        );
    });
}

#[test]
fn server_falls_back_to_sockets_and_reports_why_when_xdp_is_unavailable() {
    run_with_veth(1, |veth| {
        let assert_fallback = |server: ServerProcess, reason: &str| {
            assert!(
                server.wait_for_log(0, "serving UDP with sockets instead of XDP: ").starts_with(reason),
                "{:?}",
                server.log_messages()
            );
            let engine = engine_status(&server);
            assert!(
                engine["engine"] == "mmsg" && engine["why_not_xdp"].as_str().unwrap().starts_with(reason)
            );
            assert!(!is_answered_by_xdp(veth, &server));
            capability_sets(&server)
        };
        let lacking = serve_as_service(&readable_fixture(), "+net_bind_service,+net_raw", 8);
        assert_eq!(
            assert_fallback(lacking, "missing capabilities: CAP_NET_ADMIN, CAP_BPF"),
            [CAP_NET_BIND_SERVICE]
        );
        let limited = serve_as_service(&readable_fixture(), DOCUMENTED_CAPABILITIES, 1);
        assert_eq!(
            assert_fallback(limited, "the locked memory limit is below the required 8 MiB"),
            [CAP_NET_BIND_SERVICE]
        );
        assert!(server_link_info()["xdp"].is_null());

        let first = xdp_fixture(&["10.97.0.1:5300"], "");
        let (_first, fixture) = (first.start_server(), xdp_fixture(&[SERVER_V4], ""));
        assert_fallback(fixture.start_server(), "another program is already using XDP on `near`");
        edit_config(&fixture, "\"near\"", "\"absent0\"");
        assert_fallback(fixture.start_server(), "interface `absent0` not found");
    });
}

#[test]
fn check_reports_which_engine_would_answer() {
    run_with_veth(2, |_| {
        for (old, new, passes, expected) in [
            ("", "", true, "UDP will use XDP on `near`: 2 queues, 16 MiB of locked memory"),
            ("\"near\"", "\"absent0\"", true, "UDP would use regular sockets: interface `absent0` not found"),
            ("\"near\"", "\"lo\"", true, "`lo` is not an Ethernet interface"),
            (SERVER_V4, "127.0.0.1:53", true, "only loopback or link-local addresses"),
            ("\"xdp\"", "\"auto\"", true, "`interface` has no effect without `engine = \"xdp\"`"),
            ("interface = \"near\"", "", false, "`engine = \"xdp\"` requires `interface`"),
            ("\"near\"", "\"../near\"", false, "a single interface name"),
        ] {
            let fixture = xdp_fixture(&[SERVER_V4], "");
            edit_config(&fixture, old, new);
            fixture.write_file("zones/live.example.com.zone", &ZONE_TEXT.replace("192.0.2.53", "10.97.0.1"));
            let output = run_steerdns(&["check", "--strict"], &fixture.config_path());
            let stdout = String::from_utf8(output.stdout).unwrap();
            assert!(output.status.success() == passes && stdout.contains(expected), "{new}: {stdout}");
        }
        assert!(server_link_info()["xdp"].is_null(), "`check` attaches nothing");
    });
}
