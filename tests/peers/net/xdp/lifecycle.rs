//! Tests XDP across restarts, `kill -9`, and interface changes while the server runs.

use std::time::{Duration, Instant};

use steerdns_config::server::udp::XdpOptions;
use steerdns_net::xdp::attach::XdpAttachment;

use super::veth::{
    SERVER_V4, VethPair, edit_config, engine_status, run_ip, run_with_veth, server_link_info, xdp_fixture,
    xdp_packet_count,
};
use super::zone_query;
use crate::support::server_process::{ServerProcess, udp_exchange, wait_until};
use crate::support::stall_detector::StallDetector;

/// The maximum time that XDP may add to an outage.
const MAX_EXTRA_OUTAGE: Duration = Duration::from_secs(1);

/// Runs `event`. Returns the time from its start to the first response after it, excluding machine stalls,
/// and the result of `event`.
fn measure_outage<T>(veth: &VethPair, event: impl FnOnce() -> T) -> (Duration, T) {
    let (stall_detector, start) = (StallDetector::start(), Instant::now());
    let result = event();
    let (client, query) = (veth.connect_short_timeout_client(SERVER_V4), zone_query("ns1.", "A").to_bytes());
    wait_until("a query is answered", || udp_exchange(&client, &query).is_ok());
    (start.elapsed().saturating_sub(stall_detector.stall_time(start, Instant::now())), result)
}

/// Waits until the server has fallen back to sockets for `reason`, and asserts that `status`, the log and the
/// metrics report it.
fn wait_for_socket_fallback(server: &ServerProcess, reason: &str) {
    let reason = format!("{reason}; restart the server to re-enable XDP");
    wait_until("`status` reports the reason", || engine_status(server)["why_not_xdp"] == reason);
    assert_eq!(engine_status(server)["engine"], "mmsg");
    assert_eq!(server.wait_for_log(0, "serving UDP with sockets instead of XDP: "), reason);
    assert!(server.cli_stdout(&["status", "--format", "text"]).contains(&reason));
    assert_eq!(server.metric("steerdns_xdp_fallback"), 1.0);
    assert!(server_link_info()["xdp"].is_null());
}

#[test]
fn restart_and_sigkill_detach_xdp_and_add_at_most_one_second_of_outage() {
    run_with_veth(2, |veth| {
        let fixtures = [("mmsg", xdp_fixture(&[SERVER_V4], "")), ("xdp", xdp_fixture(&[SERVER_V4], ""))];
        edit_config(&fixtures[0].1, "\"xdp\"", "\"mmsg\"");
        let [sockets, xdp] = fixtures.map(|(name, fixture)| {
            let mut server = fixture.start_server();
            ["TERM", "KILL"].map(|signal| {
                let restart = |_| {
                    let (outage, next) = measure_outage(veth, || {
                        server.send_signal(signal);
                        server.wait_for_exit();
                        assert!(server_link_info()["xdp"].is_null(), "after {signal}");
                        fixture.start_server()
                    });
                    server = next;
                    assert_eq!(engine_status(&server)["engine"], name, "{:?}", server.log_messages());
                    assert_eq!(xdp_packet_count(&server) > 0.0, name == "xdp");
                    outage
                };
                [(); 2].map(restart).into_iter().min().unwrap()
            })
        });
        eprintln!("from SIGTERM and SIGKILL to the next answer: sockets {sockets:.2?}, XDP {xdp:.2?}");
        assert!(xdp[0] < sockets[0] + MAX_EXTRA_OUTAGE && xdp[1] < sockets[1] + MAX_EXTRA_OUTAGE);
    });
}

#[test]
fn attaching_waits_for_queues_that_are_still_busy() {
    run_with_veth(2, |_| {
        // Without a configuration load in between, the kernel has rarely released the queues yet.
        for _ in 0..10 {
            let options = XdpOptions { zero_copy: true, route_check: true };
            XdpAttachment::attach("near", &[SERVER_V4.parse().unwrap()], options).unwrap();
        }
    });
}

#[test]
fn xdp_survives_a_link_flap_and_sockets_take_over_on_a_recreated_interface() {
    run_with_veth(1, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let server = fixture.start_server();
        run_ip("link set near down");
        let (after_up, ()) = measure_outage(veth, || run_ip("link set near up"));
        assert!(xdp_packet_count(&server) > 0.0 && engine_status(&server)["engine"] == "xdp");

        run_ip("link delete near");
        veth.create_interfaces();
        let (after_return, ()) = measure_outage(veth, || ());
        wait_for_socket_fallback(&server, "interface `near` was removed or renamed");
        eprintln!(
            "time to the next answer: {after_up:.2?} after link up, {after_return:.2?} after recreating the interface"
        );
        assert!(after_up < MAX_EXTRA_OUTAGE && after_return < MAX_EXTRA_OUTAGE);
    });
}

#[test]
fn sockets_take_over_after_the_interface_moves_between_namespaces() {
    run_with_veth(1, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let server = fixture.start_server();
        // The filter stays attached and the interface index is unchanged, but the queues' sockets are
        // unbound.
        server.send_signal("STOP");
        veth.move_server_link_out_and_back();
        run_ip("address add 10.97.0.1/24 dev near");
        run_ip("link set near up");
        let (outage, ()) = measure_outage(veth, || server.send_signal("CONT"));
        wait_for_socket_fallback(&server, "interface `near` was removed or renamed");
        assert!(outage < MAX_EXTRA_OUTAGE, "{outage:?}");
    });
}

#[test]
fn sockets_take_over_when_the_hardware_address_changes() {
    run_with_veth(1, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let server = fixture.start_server();
        let (outage, ()) = measure_outage(veth, || run_ip("link set near address 02:00:00:00:00:09"));
        wait_for_socket_fallback(&server, "the MAC address of interface `near` changed");
        assert!(outage < MAX_EXTRA_OUTAGE, "{outage:?}");
    });
}

#[test]
fn generic_mode_is_used_when_the_driver_rejects_the_filter() {
    run_with_veth(1, |veth| {
        // veth has no native XDP for frames larger than a page.
        veth.set_mtu(65_000);
        let fixture = xdp_fixture(&[SERVER_V4], "");
        let (_, server) = measure_outage(veth, || fixture.start_server());
        assert_eq!(engine_status(&server)["xdp"], "on `near`: 1 queue, generic mode, no zero-copy");
        server.wait_for_log(
            0,
            "XDP uses the slower generic mode, because the driver of `near` rejected native mode: ",
        );
        assert!(xdp_packet_count(&server) > 0.0);
    });
}
