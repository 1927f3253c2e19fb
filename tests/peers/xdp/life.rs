//! Restarts, `kill -9`, and interfaces that change under a running server.

use std::time::{Duration, Instant};

use super::cable::{Cable, IPV4, edit, engine, ip, near, taken, with_cable, world};
use super::question;
use crate::support::pulse::Pulse;
use crate::support::served::{Served, exchange, until};

/// What XDP may add to an outage.
const LOSS_MAX: Duration = Duration::from_secs(1);

/// The time from the start of an event to the first answer after it, without the stalls of this machine.
fn outage<T>(cable: &Cable, event: impl FnOnce() -> T) -> (Duration, T) {
    let (pulse, begun) = (Pulse::start(), Instant::now());
    let result = event();
    let (client, query) = (cable.impatient(IPV4), question("ns1.", "A").octets());
    until("an answer comes", || exchange(&client, &query).is_ok());
    (begun.elapsed().saturating_sub(pulse.stalled(begun, Instant::now())), result)
}

/// Waits until sockets have taken over for this reason, and `status`, the log and the metrics say so.
fn until_sockets_answer(served: &Served, why: &str) {
    let why = format!("{why}; XDP wants a restart");
    until("`status` says why", || engine(served)["why_not_xdp"] == why);
    assert_eq!(engine(served)["engine"], "mmsg");
    assert_eq!(served.until_logged(0, "sockets answer UDP, not XDP: "), why);
    assert!(served.told(&["status", "--format", "text"]).contains(&why));
    assert_eq!(served.metric("steerdns_xdp_fallback"), 1.0);
    assert!(near()["xdp"].is_null());
}

#[test]
fn a_restart_and_kill_9_leave_nothing_attached_and_lose_at_most_a_second_more_than_with_sockets() {
    let test = "xdp::life::a_restart_and_kill_9_leave_nothing_attached_and_lose_at_most_a_second_more_than_with_sockets";
    with_cable(test, 2, |cable| {
        let worlds = [("mmsg", world(&[IPV4], "")), ("xdp", world(&[IPV4], ""))];
        edit(&worlds[0].1, "\"xdp\"", "\"mmsg\"");
        let [sockets, xdp] = worlds.map(|(name, world)| {
            let mut served = world.serve();
            ["TERM", "KILL"].map(|signal| {
                let restart = |_| {
                    let (lost, next) = outage(cable, || {
                        served.signal(signal);
                        served.ended();
                        assert!(near()["xdp"].is_null(), "after {signal}");
                        world.serve()
                    });
                    served = next;
                    assert_eq!(engine(&served)["engine"], name, "{:?}", served.messages());
                    assert_eq!(taken(&served) > 0.0, name == "xdp");
                    lost
                };
                [(); 2].map(restart).into_iter().min().unwrap()
            })
        });
        eprintln!("from SIGTERM and SIGKILL to the next answer: sockets {sockets:.2?}, XDP {xdp:.2?}");
        assert!(xdp[0] < sockets[0] + LOSS_MAX && xdp[1] < sockets[1] + LOSS_MAX);
    });
}

#[test]
fn a_start_waits_for_queues_that_are_still_busy() {
    with_cable("xdp::life::a_start_waits_for_queues_that_are_still_busy", 2, |_| {
        // Without the load of files in between, the kernel has rarely freed the queues yet.
        for _ in 0..10 {
            steerdns::io::net::xdp::attach::XdpAttachment::attach("near", &[IPV4.parse().unwrap()], true)
                .unwrap();
        }
    });
}

#[test]
fn xdp_outlasts_a_link_that_is_down_and_sockets_answer_on_an_interface_that_comes_back() {
    let test =
        "xdp::life::xdp_outlasts_a_link_that_is_down_and_sockets_answer_on_an_interface_that_comes_back";
    with_cable(test, 1, |cable| {
        let world = world(&[IPV4], "");
        let served = world.serve();
        ip("link set near down");
        let (after_up, ()) = outage(cable, || ip("link set near up"));
        assert!(taken(&served) > 0.0 && engine(&served)["engine"] == "xdp");

        ip("link delete near");
        cable.plug();
        let (after_return, ()) = outage(cable, || ());
        until_sockets_answer(&served, "`near` went away");
        eprintln!(
            "to the next answer: after the link is up {after_up:.2?}, after the interface is back {after_return:.2?}"
        );
        assert!(after_up < LOSS_MAX && after_return < LOSS_MAX);
    });
}

#[test]
fn an_interface_that_was_in_another_namespace_swallows_no_queries() {
    with_cable("xdp::life::an_interface_that_was_in_another_namespace_swallows_no_queries", 1, |cable| {
        let world = world(&[IPV4], "");
        let served = world.serve();
        // The filter stays attached and the index stays the same, but the sockets of the queues are unbound.
        served.signal("STOP");
        cable.lend_near();
        ip("address add 10.97.0.1/24 dev near");
        ip("link set near up");
        let (lost, ()) = outage(cable, || served.signal("CONT"));
        until_sockets_answer(&served, "`near` went away");
        assert!(lost < LOSS_MAX, "{lost:?}");
    });
}

#[test]
fn sockets_take_over_when_the_hardware_address_changes() {
    with_cable("xdp::life::sockets_take_over_when_the_hardware_address_changes", 1, |cable| {
        let world = world(&[IPV4], "");
        let served = world.serve();
        let (lost, ()) = outage(cable, || ip("link set near address 02:00:00:00:00:09"));
        until_sockets_answer(&served, "`near` got another hardware address");
        assert!(lost < LOSS_MAX, "{lost:?}");
    });
}

#[test]
fn a_driver_that_refuses_the_filter_gets_it_in_generic_mode() {
    with_cable("xdp::life::a_driver_that_refuses_the_filter_gets_it_in_generic_mode", 1, |cable| {
        // veth has no native XDP for frames beyond a page.
        cable.set_mtu(65_000);
        let world = world(&[IPV4], "");
        let (_, served) = outage(cable, || world.serve());
        assert_eq!(engine(&served)["xdp"], "on `near`: 1 queue, generic mode, copying");
        assert!(taken(&served) > 0.0);
    });
}
