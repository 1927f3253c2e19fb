//! Tests that the listening sockets, and the queries in them, survive a restart under systemd.

use std::io::{self, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use socket2::SockRef;
use steerdns_io::admin::control;

use crate::support::dns_client::TestResponse;
use crate::support::fixture::{GERMANY, SERVER_TOML, ServerFixture, play_query};
use crate::support::ports::free_port;
use crate::support::retry_interrupted;
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, connect_udp, run_steerdns, wait_until};

/// The number of UDP clients. The kernel distributes them by port, so that every socket gets queries.
const CLIENT_COUNT: usize = 40;

/// Acts as systemd: holds named descriptors, and passes them to each server that it starts.
struct MockSystemd {
    fixture: ServerFixture,
    notifications: UnixDatagram,
    held: Vec<(String, OwnedFd)>,
    admin: SocketAddr,
}

impl MockSystemd {
    /// Creates a service manager that holds no descriptors.
    fn new() -> MockSystemd {
        let fixture = ServerFixture::new();
        let notifications = UnixDatagram::bind(fixture.path("notify")).unwrap();
        notifications.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        MockSystemd { fixture, notifications, held: Vec::new(), admin: free_port() }
    }

    /// Writes a steerdns.toml with one DNS address, this many UDP threads, and `extra` appended.
    fn configure(&self, address: SocketAddr, threads: usize, extra: &str) {
        let text = SERVER_TOML.replacen("127.0.0.1:0", &address.to_string(), 1);
        let text = text.replace("127.0.0.1:0", &self.admin.to_string());
        self.fixture.write_file("steerdns.toml", &format!("{text}[udp]\nthreads = {threads}\n{extra}"));
    }

    /// Starts a server with the held descriptors, and processes its notifications until it is ready.
    #[allow(unsafe_code, reason = "the descriptors must be renumbered between fork and exec")]
    fn start(&mut self) -> ServerProcess {
        wait_until("the previous server has exited", || {
            !control::is_server_reachable(&self.fixture.path("state"))
        });
        // The copies have high numbers, so that none is overwritten before it is used.
        let copies: Vec<OwnedFd> =
            self.held.iter().map(|(_, held)| rustix::io::fcntl_dupfd_cloexec(held, 100).unwrap()).collect();
        let renumber = move || {
            for (target, copy) in (3..).zip(&copies) {
                // SAFETY: only the child's descriptor table changes, right before exec.
                if unsafe { libc::dup2(copy.as_raw_fd(), target) } < 0 {
                    return Err(io::Error::last_os_error());
                }
            }
            Ok(())
        };
        let mut command = Command::new("sh");
        command.args(["-c", "export LISTEN_PID=$$; exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_steerdns")]);
        // SAFETY: `renumber` only calls dup2, which is async-signal-safe.
        unsafe { command.pre_exec(renumber) };
        let (path, count) = (self.fixture.path("notify"), self.held.len().to_string());
        let variables =
            [("NOTIFY_SOCKET", path.to_str().unwrap()), ("LISTEN_FDS", count.as_str()), ("FDSTORE", "4096")];
        let server = ServerProcess::start_command(&mut command, &self.fixture.config_path(), &variables);
        while !self.process_notification().contains("READY=1") {}
        server
    }

    /// Receives one notification, stores or removes the descriptors that it names, and returns its text.
    fn process_notification(&mut self) -> String {
        let (mut buf, mut space) = ([0; 4096], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC;
        let len = recvmsg(&self.notifications, &mut [IoSliceMut::new(&mut buf)], &mut ancillary, flags)
            .unwrap()
            .bytes;
        let text = String::from_utf8(buf[..len].to_vec()).unwrap();
        let name = text.lines().find_map(|line| line.strip_prefix("FDNAME=")).unwrap_or_default();
        if text.contains("FDSTOREREMOVE=1") {
            self.held.retain(|(held, _)| held != name);
        }
        let is_new = text.contains("FDSTORE=1") && self.held.iter().all(|(held, _)| held != name);
        for message in ancillary.drain().filter(|_| is_new) {
            if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                self.held.extend(descriptors.map(|descriptor| (name.to_owned(), descriptor)));
            }
        }
        text
    }

    /// Returns how many of the held sockets are bound to `address`.
    fn count_held(&self, address: SocketAddr) -> usize {
        let addresses =
            self.held.iter().map(|(_, held)| SockRef::from(held).local_addr().unwrap().as_socket());
        addresses.filter(|held| *held == Some(address)).count()
    }
}

/// Sends a query for a steered name to `address` from each of many UDP sockets, and returns the sockets.
fn send_queries(address: SocketAddr) -> Vec<UdpSocket> {
    let clients: Vec<UdpSocket> = (0..CLIENT_COUNT).map(|_| connect_udp(address)).collect();
    for client in &clients {
        client.send(&play_query(GERMANY).to_bytes()).unwrap();
    }
    clients
}

/// Asserts that each of `clients` receives a response with an address, without repeating its query.
fn assert_answered(clients: &[UdpSocket]) {
    for client in clients {
        let mut buf = [0; 4096];
        let len = retry_interrupted(|| client.recv(&mut buf)).expect("the query is answered");
        assert!(!TestResponse::parse(&buf[..len], None).addresses().is_empty());
    }
}

#[test]
fn queries_sent_during_a_restart_or_after_a_crash_are_answered() {
    let (mut systemd, address, fleet) = (MockSystemd::new(), free_port(), free_port());
    systemd.configure(address, 2, &format!("[fleet]\nname = \"ns1\"\nlisten = \"{fleet}\"\n"));
    assert!(run_steerdns(&["fleet", "init"], &systemd.fixture.config_path()).status.success());
    let mut server = systemd.start();
    for signal in ["TERM", "KILL"] {
        assert_eq!([address, systemd.admin, fleet].map(|address| systemd.count_held(address)), [3, 1, 1]);
        // A graceful stop must answer these queries or leave them queued.
        let mut clients = if signal == "TERM" { send_queries(address) } else { Vec::new() };
        server.send_signal(signal);
        server.wait_for_exit();
        clients.extend(send_queries(address));
        let (mut stream, query) = (TcpStream::connect(address).unwrap(), play_query(GERMANY).to_bytes());
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream.write_all(&[&(query.len() as u16).to_be_bytes()[..], &query[..]].concat()).unwrap();

        server = systemd.start();
        assert_answered(&clients);
        let mut length_and_id = [0; 4];
        stream.read_exact(&mut length_and_id).unwrap();
        assert_eq!(length_and_id[2..], query[..2]);
        assert_eq!(server.metric("steerdns_restart_required"), 0.0, "the admin listener works");
    }
}

#[test]
fn a_changed_thread_count_leaves_no_socket_unread() {
    let (mut systemd, address) = (MockSystemd::new(), free_port());
    systemd.configure(address, 1, "");
    let mut server = systemd.start();
    for threads in [3, 2] {
        assert!(server.stop().success());
        let clients = send_queries(address);
        systemd.configure(address, threads, "");
        server = systemd.start();
        assert_answered(&clients);
        assert_answered(&send_queries(address));
        assert_eq!(systemd.count_held(address), threads + 1);
    }
    // Each line has the local address and port in hexadecimal.
    let local = format!(": 0100007F:{:04X} ", address.port());
    wait_until("the extra socket is closed", || {
        std::fs::read_to_string("/proc/net/udp").unwrap().matches(&local).count() == 2
    });
    assert_answered(&send_queries(address));
}

#[test]
fn sockets_that_are_no_longer_configured_are_closed_and_removed_from_the_store() {
    let (mut systemd, old, new) = (MockSystemd::new(), free_port(), free_port());
    systemd.configure(old, 2, "");
    assert!(systemd.start().stop().success());
    systemd.configure(new, 2, "");
    let _server = systemd.start();
    assert_eq!([old, new].map(|address| systemd.count_held(address)), [0, 3]);
    wait_until("the old port is free", || UdpSocket::bind(old).is_ok() && TcpListener::bind(old).is_ok());
    assert_answered(&send_queries(new));
}

#[test]
fn sockets_of_a_socket_unit_are_used_and_hidden_from_child_processes() {
    let (mut systemd, address) = (MockSystemd::new(), free_port());
    systemd.configure(address, 1, "");
    let (udp, tcp) = (UdpSocket::bind(address).unwrap(), TcpListener::bind(address).unwrap());
    let not_a_socket = std::fs::File::open(systemd.fixture.config_path()).unwrap();
    let passed: [OwnedFd; 3] = [udp.into(), tcp.into(), not_a_socket.into()];
    systemd.held.extend(passed.map(|descriptor| ("steerdns.socket".to_owned(), descriptor)));
    let clients = send_queries(address);
    let server = systemd.start();
    assert_answered(&clients);
    server.wait_for_log(0, "ignored a file descriptor in LISTEN_FDS");

    let inode = rustix::fs::fstat(&systemd.held[0].1).unwrap().st_ino;
    let mut copies = 0;
    for entry in std::fs::read_dir(format!("/proc/{}/fdinfo", server.pid())).unwrap() {
        let info = std::fs::read_to_string(entry.unwrap().path()).unwrap_or_default();
        if info.contains(&format!("\nino:\t{inode}\n")) {
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:\t")).unwrap();
            assert_ne!(i32::from_str_radix(flags, 8).unwrap() & libc::O_CLOEXEC, 0, "{info}");
            copies += 1;
        }
    }
    assert!(copies > 0);
}
