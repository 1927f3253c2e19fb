//! Runs one nginx per node, each in its own network namespace behind its own veth pair. All of them exit with
//! this process.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;
use std::time::Instant;

use tempfile::TempDir;

use crate::support::netns::{NetNamespace, NetworkMode, command_in, run_checked};
use crate::support::nginx;
use crate::support::ports::free_port;
use crate::support::server_process::{POLL_INTERVAL, TEST_TIMEOUT};

/// The name in all nodes' certificates.
pub(crate) const CERTIFICATE_NAME: &str = "edge.test";

/// A way in which a node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailureMode {
    /// kill -9: the kernel refuses connections.
    Killed,
    /// kill -STOP: the kernel accepts connections, but nothing responds.
    Frozen,
    /// A firewall drops every packet.
    Dropped,
    /// The link is down, so even ARP gets no reply.
    Unplugged,
}

impl FailureMode {
    /// All failure modes. The ones that require namespaces come last.
    pub(crate) const ALL: [FailureMode; 4] =
        [FailureMode::Killed, FailureMode::Frozen, FailureMode::Dropped, FailureMode::Unplugged];

    /// Returns the label used in tables.
    pub(crate) fn label(self) -> &'static str {
        match self {
            FailureMode::Killed => "killed (SIGKILL)",
            FailureMode::Frozen => "frozen (SIGSTOP)",
            FailureMode::Dropped => "all packets dropped",
            FailureMode::Unplugged => "cable unplugged",
        }
    }
}

/// The ports of the three services, which are the same on every node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServicePorts {
    pub(crate) http: u16,
    pub(crate) https: u16,
    pub(crate) rtmp: u16,
}

/// A node that runs nginx.
#[derive(Debug)]
pub(crate) struct NginxNode {
    /// The node's addresses, IPv4 first.
    pub(crate) addresses: Vec<IpAddr>,
    /// The root of the node's certificate in PEM format.
    pub(crate) roots: String,
    /// The node's network namespace; `None` on loopback.
    netns: Option<NetNamespace>,
    nginx: Child,
    dir: TempDir,
}

impl ServicePorts {
    /// Chooses free ports.
    pub(crate) fn allocate() -> ServicePorts {
        let [http, https, rtmp] = [(); 3].map(|()| free_port().port());
        ServicePorts { http, https, rtmp }
    }
}

impl NginxNode {
    /// Starts node `number` and waits until it listens on all ports.
    pub(crate) fn start(number: u8, mode: NetworkMode, ports: ServicePorts) -> NginxNode {
        let netns = (mode == NetworkMode::Namespaces).then(|| NetNamespace::new(number));
        let addresses = match &netns {
            Some(netns) => netns.addresses(),
            None => vec![Ipv4Addr::new(127, 99, number, 2).into()],
        };
        let dir = tempfile::tempdir().unwrap();
        let with_port = |port| -> Vec<_> { addresses.iter().map(|ip| SocketAddr::new(*ip, port)).collect() };
        let (http, https, rtmp) = (with_port(ports.http), with_port(ports.https), with_port(ports.rtmp));
        let roots = nginx::write_config(dir.path(), CERTIFICATE_NAME, &http, &https, &rtmp);
        let nginx = spawn_nginx(netns.as_ref(), dir.path());
        let node = NginxNode { addresses, roots, netns, nginx, dir };
        let start = Instant::now();
        for addr in [http, https, rtmp].concat() {
            while TcpStream::connect(addr).is_err() {
                let error_log = fs::read_to_string(node.dir.path().join("error.log")).unwrap_or_default();
                assert!(start.elapsed() < TEST_TIMEOUT, "nginx does not listen on {addr}: {error_log}");
                thread::sleep(POLL_INTERVAL);
            }
        }
        node
    }

    /// Makes the node fail in the given way.
    pub(crate) fn inject_failure(&mut self, failure: FailureMode) {
        match failure {
            FailureMode::Killed => {
                self.nginx.kill().unwrap();
                self.nginx.wait().unwrap();
            }
            FailureMode::Frozen => self.send_signal("STOP"),
            FailureMode::Dropped => self.netns().drop_all_packets(),
            FailureMode::Unplugged => self.netns().run_command(&["ip", "link", "set", "eth0", "down"]),
        }
    }

    /// Undoes `failure`.
    pub(crate) fn repair(&mut self, failure: FailureMode) {
        match failure {
            FailureMode::Killed => self.nginx = spawn_nginx(self.netns.as_ref(), self.dir.path()),
            FailureMode::Frozen => self.send_signal("CONT"),
            FailureMode::Dropped => self.netns().stop_dropping(),
            FailureMode::Unplugged => self.netns().run_command(&["ip", "link", "set", "eth0", "up"]),
        }
    }

    fn send_signal(&self, name: &str) {
        run_checked(&["kill", &format!("-{name}"), &self.nginx.id().to_string()]);
    }

    /// Returns the node's network namespace. Panics if the node runs on loopback.
    pub(crate) fn netns(&self) -> &NetNamespace {
        self.netns.as_ref().expect("the node runs in a network namespace")
    }
}

impl Drop for NginxNode {
    fn drop(&mut self) {
        let _ = self.nginx.kill();
        let _ = self.nginx.wait();
    }
}

fn spawn_nginx(netns: Option<&NetNamespace>, dir: &Path) -> Child {
    command_in(netns, &nginx::command_line(dir)).stderr(Stdio::null()).spawn().unwrap()
}
