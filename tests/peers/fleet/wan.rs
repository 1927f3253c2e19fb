//! Simulates the links between regions: each packet is delayed by 150 ms, and one in twenty is lost.
//!
//! ```text
//! router --packets between regions--> gateway (a namespace) --VXLAN over UDP--> relay (a thread) --150 ms later--> gateway --> router
//! ```
//!
//! `tc netem` does the same, but many kernels lack it.

use std::net::{SocketAddr, UdpSocket};
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::model::REGIONS;
use super::network::region_prefix;
use crate::support::netns::{NetNamespace, run_checked};
use crate::support::report_missing;
use crate::support::seeded_rng::SeededRng;

/// The number of the gateway's network namespace.
const GATEWAY: u8 = 90;
/// The VXLAN port (RFC 7348).
const VXLAN_PORT: u16 = 4789;
/// The length of a VXLAN header; an Ethernet frame follows.
const VXLAN_HEADER_LEN: usize = 8;
/// The MAC addresses of the gateway's VXLAN device and of its simulated neighbor.
const GATEWAY_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
const NEIGHBOR_MAC: [u8; 6] = [2, 0, 0, 0, 0, 2];
/// The one-way delay, for a round-trip time of 300 ms.
const LATENCY: Duration = Duration::from_millis(150);
/// One in this many packets is lost.
const LOSS_ONE_IN: u64 = 20;

/// Delays and drops packets between regions until this process exits. Returns the gateway namespace, which
/// must be kept alive that long. Returns `None` if the kernel lacks VXLAN; packets are then not delayed.
pub(crate) fn start_wan_emulation(mut rng: SeededRng) -> Option<NetNamespace> {
    let gateway = NetNamespace::new(GATEWAY);
    let [near, far] = [1, 2].map(|end| format!("10.99.{GATEWAY}.{end}"));
    let device = format!("n{GATEWAY}");
    let enter = gateway.nsenter_prefix();
    let tunnel = ["ip", "link", "add", "wan", "type", "vxlan", "id", "1", "remote", &near, "dstport", "4789"];
    let output = Command::new(&enter[0]).args(&enter[1..]).args(tunnel).output().unwrap();
    if !output.status.success() {
        report_missing("kernel VXLAN support (for latency and loss between regions)");
        return None;
    }
    // Leave space for the VXLAN headers around a full-size packet.
    run_checked(&["ip", "link", "set", &device, "mtu", "1600"]);
    let [near_mac, far_mac] =
        [GATEWAY_MAC, NEIGHBOR_MAC].map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":"));
    for command in [
        "ip link set eth0 mtu 1600",
        &format!("ip link set wan address {near_mac} mtu 1500 up"),
        "ip address add 10.97.0.1/24 dev wan",
        &format!("ip neighbour add 10.97.0.2 lladdr {far_mac} dev wan nud permanent"),
        &format!("ip route add default via {near}"),
        "ip route add default via 10.97.0.2 table 100",
        "ip rule add iif eth0 lookup 100",
        "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.wan.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0",
    ] {
        gateway.run_command(&command.split(' ').collect::<Vec<_>>());
    }
    let relay = UdpSocket::bind((near.as_str(), VXLAN_PORT)).unwrap();
    let gateway_addr: SocketAddr = format!("{far}:{VXLAN_PORT}").parse().unwrap();
    let (sender, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
    let send_socket = relay.try_clone().unwrap();
    thread::spawn(move || {
        let mut bytes = [0; 65_536];
        // An error is an ICMP message about an earlier packet.
        loop {
            let Ok(len) = relay.recv(&mut bytes) else { continue };
            if rng.next_u64_below(LOSS_ONE_IN) > 0 {
                let _ = sender.send((Instant::now() + LATENCY, reflect_packet(&bytes[..len])));
            }
        }
    });
    thread::spawn(move || {
        for (due_at, bytes) in delayed {
            thread::sleep(due_at.saturating_duration_since(Instant::now()));
            let _ = send_socket.send_to(&bytes, gateway_addr);
        }
    });
    // Route packets from the gateway to their destination, and all other packets between regions to the
    // gateway. These rules must precede the local table, because the nodes have local addresses.
    run_checked(&["ip", "route", "add", "default", "via", &far, "table", "100"]);
    run_checked(&["ip", "rule", "add", "pref", "1", "iif", &device, "lookup", "local"]);
    run_checked(&["ip", "rule", "add", "pref", "2", "iif", &device, "lookup", "main"]);
    for from in 0..REGIONS.len() {
        for to in (0..REGIONS.len()).filter(|to| *to != from) {
            let (from, to) = (region_prefix(from), region_prefix(to));
            run_checked(&["ip", "rule", "add", "pref", "3", "from", &from, "to", &to, "lookup", "100"]);
        }
    }
    run_checked(&["ip", "rule", "add", "pref", "4", "lookup", "local"]);
    run_checked(&["ip", "rule", "delete", "pref", "0"]);
    run_checked(&["sysctl", "-qw", &format!("net.ipv4.conf.{device}.accept_local=1")]);
    Some(gateway)
}

/// Readdresses a VXLAN packet to the gateway, and computes the TCP checksum, which veth devices omit.
fn reflect_packet(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let Some((ethernet, packet)) =
        bytes.get_mut(VXLAN_HEADER_LEN..).and_then(|frame| frame.split_at_mut_checked(14))
    else {
        return bytes;
    };
    ethernet[..6].copy_from_slice(&GATEWAY_MAC);
    ethernet[6..12].copy_from_slice(&NEIGHBOR_MAC);
    let is_tcp = ethernet[12..] == [8, 0] && packet.get(9) == Some(&6);
    if is_tcp {
        let header_len = usize::from(packet[0] & 15) * 4;
        packet[header_len + 16..header_len + 18].fill(0);
        let length = (packet.len() - header_len) as u16;
        let pairs = packet[12..20].chunks(2).chain(packet[header_len..].chunks(2));
        let sum = pairs
            .map(|pair| u32::from(u16::from_be_bytes([pair[0], *pair.get(1).unwrap_or(&0)])))
            .sum::<u32>();
        let mut sum = sum + 6 + u32::from(length);
        while sum > 0xffff {
            sum = (sum & 0xffff) + (sum >> 16);
        }
        packet[header_len + 16..header_len + 18].copy_from_slice(&(!(sum as u16)).to_be_bytes());
    }
    bytes
}
