//! Tests the XDP filter of a running server with synthetic frames (`BPF_PROG_TEST_RUN`).

use super::veth::{
    SERVER_V4, SERVER_V6, UNKNOWN_MAC, bpf_syscall, run_ip, run_with_veth, server_link_info, xdp_fixture,
};
use crate::support::frames::TestFrame;
use crate::support::server_process::wait_until;

/// The file descriptor of the attached BPF program, and the index of its interface.
struct AttachedFilter {
    program: u32,
    interface: u32,
}

impl AttachedFilter {
    fn from_server_link() -> AttachedFilter {
        let (link, get_fd_by_id) = (server_link_info(), 13);
        let program =
            bpf_syscall(get_fd_by_id, &mut [link["xdp"]["prog"]["id"].as_u64().unwrap() as u32]).unwrap();
        AttachedFilter { program, interface: link["ifindex"].as_u64().unwrap() as u32 }
    }

    /// Returns whether the filter redirects `frame` to XDP. Panics if it neither redirects the frame nor
    /// passes it to the kernel.
    fn redirects_frame(&self, frame: &[u8]) -> bool {
        let (test_run, pass, redirect) = (10, 2, 4);
        let context: [u32; 6] = [0, frame.len() as u32, 0, self.interface, 0, 0];
        let halves = |address: usize| {
            let bytes = (address as u64).to_ne_bytes();
            [0, 4].map(|offset| u32::from_ne_bytes(*bytes[offset..].first_chunk().unwrap()))
        };
        let (data, context) = (halves(frame.as_ptr() as usize), halves(context.as_ptr() as usize));
        let mut attributes =
            [&[self.program, 0, frame.len() as u32, 0][..], &data, &[0, 0, 1, 0, 24, 0], &context, &[0; 6]]
                .concat();
        bpf_syscall(test_run, &mut attributes).unwrap();
        assert!([pass, redirect].contains(&attributes[1]), "verdict {}", attributes[1]);
        attributes[1] == redirect
    }

    /// Returns whether the filter redirects a UDP query for the socket address `to`.
    fn redirects_query_to(&self, to: &str) -> bool {
        self.redirects_frame(&query_frame_to(to).to_bytes())
    }
}

fn query_frame_to(to: &str) -> TestFrame {
    TestFrame::new(if to.starts_with('[') { "[fd97::2]:4000" } else { "10.97.0.2:4000" }, to, &[0; 30])
}

#[test]
fn filter_redirects_plain_udp_to_our_addresses_and_passes_everything_else() {
    run_with_veth(1, |veth| {
        veth.add_to_loopback("192.0.2.53/32");
        let fixture = xdp_fixture(&[SERVER_V4, SERVER_V6, "192.0.2.53:5300", "127.0.0.1:53", "[::1]:53"], "");
        let (_server, filter) = (fixture.start_server(), AttachedFilter::from_server_link());
        assert!(filter.redirects_query_to("192.0.2.53:5300"));
        // `[a61:1::]` starts with the bytes of 10.97.0.1.
        let others = [
            "10.97.0.1:5300",
            "192.0.2.53:53",
            "10.97.0.3:53",
            "127.0.0.1:53",
            "[::1]:53",
            "[fd97::1]:54",
            "[fd97::3]:53",
        ];
        for other in others.into_iter().chain(["[fe97::1]:53", "[::ffff:10.97.0.1]:53", "[a61:1::]:53"]) {
            assert!(!filter.redirects_query_to(other), "{other}");
        }
        for to in [SERVER_V4, SERVER_V6] {
            assert!(!filter.redirects_frame(
                &TestFrame { vlan_tags: vec![(0x8100, 7); 3], ..query_frame_to(to) }.to_bytes()
            ));
            for tags in [vec![], vec![(0x8100, 7)], vec![(0x88a8, 5), (0x8100, 7)]] {
                let query = TestFrame { vlan_tags: tags, ..query_frame_to(to) };
                let (frame, ip, headers) = (query.to_bytes(), query.ip_offset(), query.udp_offset() + 8);
                assert!(filter.redirects_frame(&frame), "{query:?}");
                let redirects_patched = |offset: usize, bytes: &[u8]| {
                    filter
                        .redirects_frame(&[&frame[..offset], bytes, &frame[offset + bytes.len()..]].concat())
                };
                let mut passed: Vec<(&str, usize, &[u8])> = vec![
                    ("to another host", 0, &UNKNOWN_MAC),
                    ("broadcast", 0, &[0xff; 6]),
                    ("ARP", ip - 2, &[8, 6]),
                ];
                if to == SERVER_V4 {
                    assert!(redirects_patched(ip + 6, &[0x40]), "don't fragment");
                    passed.extend([
                        ("options", ip, &[0x46][..]),
                        ("TCP", ip + 9, &[6]),
                        ("ICMP", ip + 9, &[1]),
                    ]);
                    passed.extend([("first fragment", ip + 6, &[0x20][..]), ("last fragment", ip + 7, &[1])]);
                } else {
                    passed.extend([
                        ("TCP", ip + 6, &[6][..]),
                        ("ND", ip + 6, &[58]),
                        ("fragment", ip + 6, &[44]),
                    ]);
                }
                for (description, offset, bytes) in passed {
                    assert!(!redirects_patched(offset, bytes), "{description}: {query:?}");
                }
                assert!(
                    (14..headers).all(|len| !filter.redirects_frame(&frame[..len])),
                    "truncated: {query:?}"
                );
                let frame_with_len =
                    |len: usize| TestFrame { payload: vec![0; len - headers], ..query.clone() }.to_bytes();
                assert!(
                    filter.redirects_frame(&frame_with_len(1280))
                        && !filter.redirects_frame(&frame_with_len(1281))
                );
            }
        }
        assert!(
            !AttachedFilter { interface: 1, ..filter }.redirects_query_to(SERVER_V4),
            "from another interface"
        );
    });
}

#[test]
fn filter_follows_added_and_removed_host_addresses() {
    run_with_veth(1, |veth| {
        veth.add_to_loopback("192.0.2.53/32");
        let fixture = xdp_fixture(&["0.0.0.0:53", "[::]:53", "192.0.2.53:5300"], "");
        let (_server, filter) = (fixture.start_server(), AttachedFilter::from_server_link());
        let redirected = || {
            [SERVER_V4, "192.0.2.53:53", "192.0.2.53:5300", "[2001:db8::53]:53"]
                .map(|to| filter.redirects_query_to(to))
        };
        assert_eq!(redirected(), [true, true, true, false]);
        assert!(
            !filter.redirects_query_to("127.0.0.1:53") && !filter.redirects_query_to("[fe80::ff:fe00:1]:53")
        );
        veth.add_to_loopback("2001:db8::53/128");
        run_ip("address delete 192.0.2.53/32 dev lo");
        wait_until("the filter has the new addresses", || redirected() == [true, false, false, true]);
    });
}
