//! The veth pair for the XDP tests, and clients at its far end.
//!
//! ```text
//! the test's namespace: the server                    another namespace: the clients
//!   near  10.97.0.1 fd97::1 02:…:01   ==veth==          far  10.97.0.2 fd97::2 02:…:02
//! ```
#![allow(
    unsafe_code,
    reason = "no dependency has safe wrappers for thread namespaces, packet sockets and bpf(2)"
)]

use std::fs::File;
use std::mem::MaybeUninit;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::process::Command;
use std::time::Duration;
use std::{io, mem, thread};

use serde_json::Value;
use socket2::{Domain, MaybeUninitSlice, MsgHdrMut, Socket, Type};

use crate::support::fixture::{SERVER_TOML, ServerFixture, fetch_status};
use crate::support::netns::{NetNamespace, NetworkMode, run_checked, run_in_namespaces};
use crate::support::report_skipped;
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, connect_udp};

/// The server's addresses on the veth pair.
pub(super) const SERVER_V4: &str = "10.97.0.1:53";
pub(super) const SERVER_V6: &str = "[fd97::1]:53";
/// A MAC address that no interface has.
pub(super) const UNKNOWN_MAC: [u8; 6] = [2, 0, 0, 0, 0, 0x77];

/// The numbers of queues at the two ends of the veth pair.
#[derive(Clone, Copy)]
pub(super) struct VethQueues {
    pub(super) server_rx: u8,
    pub(super) server_tx: u8,
    pub(super) client: u8,
}

/// Runs `body` as [`run_with_queues`] does, with `queues` queues in each direction.
pub(super) fn run_with_veth(queues: u8, body: impl FnOnce(&VethPair)) {
    run_with_queues(VethQueues { server_rx: queues, server_tx: queues, client: queues }, body);
}

/// Reruns the current test in its own namespaces, and calls `body` with a veth pair that has these `queues`.
/// Skips the test if the kernel does not allow XDP.
pub(super) fn run_with_queues(queues: VethQueues, body: impl FnOnce(&VethPair)) {
    run_in_namespaces(|mode| {
        // Try to create an XSKMAP with one entry.
        let allowed = Socket::new(Domain::from(libc::AF_XDP), Type::RAW, None)
            .and_then(|_| bpf_syscall(0, &mut [17, 4, 4, 1]));
        match (mode, allowed) {
            (NetworkMode::Loopback, _) => report_skipped("XDP is attached only within network namespaces"),
            (_, Err(error)) => report_skipped(&format!("the kernel does not allow XDP: {error}")),
            (NetworkMode::Namespaces, Ok(_)) => {
                let veth = VethPair { client_netns: NetNamespace::new(0), queues };
                veth.create_interfaces();
                body(&veth);
            }
        }
    });
}

/// Creates a fixture whose server uses XDP on `near`. `extra` is appended to steerdns.toml.
pub(super) fn xdp_fixture(listen: &[&str], extra: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    let server = SERVER_TOML.replacen("[\"127.0.0.1:0\"]", &format!("{listen:?}"), 1);
    fixture.write_file(
        "steerdns.toml",
        &format!("{server}[udp]\nthreads = 1\nengine = \"xdp\"\ninterface = \"near\"\n{extra}"),
    );
    fixture
}

/// Replaces the first occurrence of `old` with `new` in the fixture's steerdns.toml.
pub(super) fn edit_config(fixture: &ServerFixture, old: &str, new: &str) {
    fixture.write_file(
        "steerdns.toml",
        &std::fs::read_to_string(fixture.config_path()).unwrap().replacen(old, new, 1),
    );
}

/// Returns the UDP engine section of `/status`.
pub(super) fn engine_status(served: &ServerProcess) -> Value {
    fetch_status(served)["udp"].clone()
}

/// Returns the number of packets that XDP has received.
pub(super) fn xdp_packet_count(served: &ServerProcess) -> f64 {
    served.metric("steerdns_xdp_packets_total")
}

/// Returns the JSON output of `ip link show` for the server's interface.
pub(super) fn server_link_info() -> Value {
    let output = Command::new("ip").args(["-json", "link", "show", "near"]).output().unwrap();
    serde_json::from_slice::<Value>(&output.stdout).unwrap()[0].clone()
}

/// Runs `ip` with the space-separated `args` in the server's namespace.
pub(super) fn run_ip(args: &str) {
    run_checked(&["ip"].into_iter().chain(args.split(' ')).collect::<Vec<_>>());
}

/// Adds an IP option or extension header to the packets of `client`, so that the XDP filter passes them to
/// the sockets.
pub(super) fn bypass_xdp(client: UdpSocket) -> UdpSocket {
    if client.local_addr().unwrap().is_ipv4() {
        set_socket_option(&client, libc::IPPROTO_IP, libc::IP_OPTIONS, &[1; 4]); // no operation
    } else {
        set_socket_option(&client, libc::IPPROTO_IPV6, libc::IPV6_DSTOPTS, &[0, 0, 1, 4, 0, 0, 0, 0]); // padding
    }
    client
}

/// Calls bpf(2), with `attributes` given as an array of 32-bit values.
pub(super) fn bpf_syscall(command: i32, attributes: &mut [u32]) -> io::Result<u32> {
    // SAFETY: the callers' attributes point only to memory that outlives the call, and that the kernel only
    // reads.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, attributes.as_mut_ptr(), size_of_val(attributes)) };
    u32::try_from(result).map_err(|_| io::Error::last_os_error())
}

fn set_socket_option(socket: &impl AsRawFd, level: i32, name: i32, value: &[u8]) {
    // SAFETY: `value` has the length that is given.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, value.as_ptr().cast(), value.len() as _) };
    assert_eq!(result, 0, "{}", io::Error::last_os_error());
}

/// A veth pair between the server's namespace and the clients' namespace.
pub(super) struct VethPair {
    client_netns: NetNamespace,
    queues: VethQueues,
}

impl VethPair {
    /// Creates both interfaces and assigns their addresses.
    pub(super) fn create_interfaces(&self) {
        let (VethQueues { server_rx, server_tx, client }, netns) =
            (self.queues, &self.client_netns.nsenter_prefix()[3]);
        run_ip(&format!(
            "link add near index 77 address 02:00:00:00:00:01 numrxqueues {server_rx} numtxqueues {server_tx} type veth \
             peer name far address 02:00:00:00:00:02 numrxqueues {client} numtxqueues {client} netns {netns}"
        ));

        for args in
            ["address add 10.97.0.2/24 dev far", "address add fd97::2/64 dev far nodad", "link set far up"]
        {
            self.run_client_ip(args);
        }
        for args in
            ["address add 10.97.0.1/24 dev near", "address add fd97::1/64 dev near nodad", "link set near up"]
        {
            run_ip(args);
        }
    }

    /// Connects the namespaces with another veth pair, whose ends are both called `name`. The clients accept
    /// packets on it from any source address.
    pub(super) fn add_second_link(&self, name: &str, server_prefix: &str, client_prefix: &str) {
        let netns = &self.client_netns.nsenter_prefix()[3];
        run_ip(&format!("link add {name} type veth peer name {name} netns {netns}"));
        run_ip(&format!("address add {server_prefix} dev {name}"));
        run_ip(&format!("link set {name} up"));
        self.run_client_ip(&format!("address add {client_prefix} dev {name}"));
        self.run_client_ip(&format!("link set {name} up"));
        let disable_rp_filter = "for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $file; done";
        run_checked(&["sh", "-c", disable_rp_filter]);
        self.client_netns.run_command(&["sh", "-c", disable_rp_filter]);
    }

    /// Adds `prefix` to the server's `lo`, and gives the clients a route to it.
    pub(super) fn add_to_loopback(&self, prefix: &str) {
        let (via, nodad) = if prefix.contains(':') { ("fd97::1", " nodad") } else { ("10.97.0.1", "") };
        run_ip(&format!("address add {prefix} dev lo{nodad}"));
        self.run_client_ip(&format!("route add {prefix} via {via}"));
    }

    pub(super) fn set_mtu(&self, mtu: u16) {
        run_ip(&format!("link set near mtu {mtu}"));
        self.run_client_ip(&format!("link set far mtu {mtu}"));
    }

    /// Moves `near` to the clients' namespace and back, which removes its addresses.
    pub(super) fn move_server_link_out_and_back(&self) {
        run_ip(&format!("link set near netns {}", self.client_netns.nsenter_prefix()[3]));
        self.run_client_ip(&format!("link set near netns {}", std::process::id()));
    }

    /// Runs `ip` with the space-separated `args` in the clients' namespace.
    pub(super) fn run_client_ip(&self, args: &str) {
        self.client_netns.run_command(&["ip"].into_iter().chain(args.split(' ')).collect::<Vec<_>>());
    }

    /// Runs `action` in the clients' namespace. Sockets that it creates stay in that namespace.
    pub(super) fn run_in_client_netns<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T {
        let namespace =
            File::open(format!("/proc/{}/ns/net", self.client_netns.nsenter_prefix()[3])).unwrap();
        let entered = || {
            // SAFETY: the call takes no pointer, and moves only this thread.
            assert_eq!(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) }, 0);
            action()
        };
        thread::scope(|scope| scope.spawn(entered).join().unwrap())
    }

    /// Returns a client socket that is connected to `server`, so it accepts responses only from that address.
    pub(super) fn connect_client(&self, server: &str) -> UdpSocket {
        self.run_in_client_netns(|| connect_udp(server.parse().unwrap()))
    }

    /// Returns a connected client socket with a read timeout of 20 ms.
    pub(super) fn connect_short_timeout_client(&self, server: &str) -> UdpSocket {
        let client = self.connect_client(server);
        client.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        client
    }

    /// Opens a packet socket on the clients' interface.
    pub(super) fn open_packet_socket(&self) -> PacketSocket {
        self.run_in_client_netns(|| {
            let socket = Socket::new(Domain::PACKET, Type::RAW, None).unwrap();
            set_socket_option(&socket, libc::SOL_PACKET, libc::PACKET_AUXDATA, &1_i32.to_ne_bytes());
            socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
            // SAFETY: a sockaddr_ll may be all zero; the name is a C string, and the address has the length
            // that is given.
            let bound = unsafe {
                let mut address: libc::sockaddr_ll = mem::zeroed();
                (address.sll_family, address.sll_protocol) =
                    (libc::AF_PACKET as u16, (libc::ETH_P_ALL as u16).to_be());
                address.sll_ifindex = libc::if_nametoindex(c"far".as_ptr()) as i32;
                libc::bind(socket.as_raw_fd(), (&raw const address).cast(), size_of_val(&address) as _)
            };
            assert_eq!(bound, 0);
            PacketSocket(socket)
        })
    }
}

/// Sends and receives raw Ethernet frames.
pub(super) struct PacketSocket(Socket);

impl PacketSocket {
    pub(super) fn send(&self, frame: &[u8]) {
        self.0.send(frame).unwrap();
    }

    /// Receives the next frame addressed to [`UNKNOWN_MAC`] or a higher address that differs only in the last
    /// byte, as it was on the wire. The kernel moves the
    /// outer VLAN tag to a control message, so this reinserts it.
    pub(super) fn receive(&self) -> Vec<u8> {
        loop {
            let (mut frame, mut control) = ([MaybeUninit::new(0); 2048], [MaybeUninit::new(0); 64]);
            let mut parts = [MaybeUninitSlice::new(&mut frame)];
            let len = self
                .0
                .recvmsg(&mut MsgHdrMut::new().with_buffers(&mut parts).with_control(&mut control), 0)
                .unwrap();
            // SAFETY: both buffers were initialized, and the only control message is a tpacket_auxdata.
            let (mut frame, auxdata) = unsafe {
                let auxdata =
                    control.as_ptr().add(size_of::<libc::cmsghdr>()).cast::<libc::tpacket_auxdata>();
                (frame.map(|byte| byte.assume_init())[..len].to_vec(), auxdata.read_unaligned())
            };
            if auxdata.tp_status & libc::TP_STATUS_VLAN_VALID != 0 {
                frame.splice(
                    12..12,
                    [auxdata.tp_vlan_tpid, auxdata.tp_vlan_tci].map(u16::to_be_bytes).concat(),
                );
            }
            if frame[..5] == UNKNOWN_MAC[..5] && frame[5] >= UNKNOWN_MAC[5] {
                return frame;
            }
        }
    }
}
