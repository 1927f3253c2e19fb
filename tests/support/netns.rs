//! Network namespaces for tests, each connected by a veth pair that can drop packets. They are removed when
//! the process that created them exits.
//!
//! ```text
//! the test's namespace (the prober)             node namespaces
//!   n0  10.99.0.1 fd99:0:0:1::1  ==veth==         eth0  10.99.0.2 fd99:0:0:1::2
//!   n1  10.99.1.1 fd99:0:0:2::1  ==veth==         eth0  10.99.1.2 fd99:0:0:2::2
//! ```
//!
//! Packets are dropped on ingress, at both ends, so that the sender gets no error.

use super::{current_test_name, report_missing};
use std::env;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::{Child, Command, Stdio};

/// The environment variable that is set when a test runs inside its namespaces.
const NETWORK_MODE_VAR: &str = "STEERDNS_TEST_LAND";
/// The command prefix that runs a program in new namespaces, which are removed when it exits.
const UNSHARE: [&str; 6] = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Where a test's servers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkMode {
    /// Each server has its own network namespace.
    Namespaces,
    /// All servers are on loopback. They can be killed or paused, but their links cannot be cut.
    Loopback,
}

/// Runs `body` in new namespaces, by re-executing this test binary for the current test. Must be called
/// on the test's own thread.
///
/// If namespaces are unavailable, runs `body` on loopback and reports that on standard error. With
/// `STEERDNS_REQUIRE_PEERS=1`, the test fails instead.
pub(crate) fn run_in_namespaces(body: impl FnOnce(NetworkMode)) {
    if env::var(NETWORK_MODE_VAR).as_deref() == Ok("namespaces") {
        run_checked(&["ip", "link", "set", "lo", "up"]);
        return body(NetworkMode::Namespaces);
    }
    let test = current_test_name();
    let Some(unshare) = find_unshare_command() else {
        report_missing("network namespace support (needed to simulate link failures and packet loss)");
        return body(NetworkMode::Loopback);
    };
    let mut command = Command::new(unshare[0]);
    command.args(&unshare[1..]).arg(env::current_exe().unwrap()).args(["--exact", &test, "--nocapture"]);
    assert!(
        command.env(NETWORK_MODE_VAR, "namespaces").status().unwrap().success(),
        "the test failed in its namespaces; see the output above"
    );
}

/// Returns an `unshare` command that creates namespaces in which veth pairs and nftables work, if there is
/// one.
pub(crate) fn find_unshare_command() -> Option<Vec<&'static str>> {
    let as_root = UNSHARE.to_vec();
    let as_user = [&UNSHARE[..], &["--map-root-user"]].concat();
    let script = "ip link set lo up && ip link add n0 type veth peer name eth0 && nft list ruleset && nsenter --version";
    [as_root, as_user].into_iter().find(|unshare| {
        let result = Command::new(unshare[0]).args(&unshare[1..]).args(["sh", "-c", script]).output();
        result.is_ok_and(|output| output.status.success())
    })
}

/// A network namespace, connected to the current one by a veth pair.
#[derive(Debug)]
pub(crate) struct NetNamespace {
    number: u8,
    /// A process that keeps the namespace alive.
    holder: Child,
}

impl NetNamespace {
    /// Creates and connects a namespace. `number` determines its addresses and the name of its link.
    pub(crate) fn new(number: u8) -> NetNamespace {
        let mut command = Command::new("unshare");
        command.args(["-n", "sh", "-c", "echo here; exec sleep infinity"]).stdout(Stdio::piped());
        let mut holder = command.stdin(Stdio::null()).spawn().unwrap();
        let mut ready_line = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut ready_line).unwrap();
        assert_eq!(ready_line, "here\n");
        let namespace = NetNamespace { number, holder };
        namespace.create_link();
        namespace
    }

    /// Creates the veth pair, assigns addresses to both ends, and brings it up.
    fn create_link(&self) {
        let (device, pid) = (self.device_name(), self.holder.id().to_string());
        run_checked(&["ip", "link", "add", &device, "type", "veth", "peer", "name", "eth0", "netns", &pid]);
        // Otherwise the IPv6 address would be removed when the link goes down.
        self.run_command(&["sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/eth0/keep_addr_on_down"]);
        for (near, far) in self.link_addresses(1).iter().zip(&self.addresses()) {
            let (prefix_len, nodad) = if near.is_ipv4() { (24, &[][..]) } else { (64, &["nodad"][..]) };
            let (near, far) = (format!("{near}/{prefix_len}"), format!("{far}/{prefix_len}"));
            run_checked(&[&["ip", "addr", "add", &near, "dev", &device], nodad].concat());
            self.run_command(&[&["ip", "addr", "add", &far, "dev", "eth0"], nodad].concat());
        }
        run_checked(&["ip", "link", "set", &device, "up"]);
        self.run_command(&["ip", "link", "set", "eth0", "up"]);
        self.run_command(&["ip", "link", "set", "lo", "up"]);
    }

    /// Returns the namespace's addresses, IPv4 first.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.link_addresses(2)
    }

    /// Routes `10.98.<number>.0/24` to the namespace, and returns its first `count` host addresses (at most
    /// 254).
    pub(crate) fn add_addresses(&self, count: u8) -> Vec<IpAddr> {
        let network = format!("10.98.{}.0/24", self.number);
        self.run_command(&["ip", "addr", "add", &network, "dev", "lo"]);
        run_checked(&["ip", "route", "add", &network, "via", &self.addresses()[0].to_string()]);
        (1..=count).map(|host| Ipv4Addr::new(10, 98, self.number, host).into()).collect()
    }

    /// Returns the addresses at one end of the link: 1 is this side, and 2 is the namespace.
    fn link_addresses(&self, end: u8) -> Vec<IpAddr> {
        let v6 = Ipv6Addr::new(0xfd99, 0, 0, u16::from(self.number) + 1, 0, 0, 0, u16::from(end));
        vec![Ipv4Addr::new(10, 99, self.number, end).into(), v6.into()]
    }

    /// Returns the command prefix that runs a program in the namespace. The spawned process becomes the
    /// program itself.
    pub(crate) fn nsenter_prefix(&self) -> [String; 4] {
        ["nsenter".into(), "-n".into(), "-t".into(), self.holder.id().to_string()]
    }

    /// Runs a command in the namespace. Panics if it fails.
    pub(crate) fn run_command(&self, args: &[&str]) {
        run_checked(&[&["nsenter", "-n", "-t", &self.holder.id().to_string()], args].concat());
    }

    /// Drops each packet with this probability, independently in each direction.
    pub(crate) fn set_packet_loss(&self, percent: u8) {
        self.install_drop_rule(&format!("numgen random mod 100 < {percent} drop"));
    }

    /// Drops every packet in both directions.
    pub(crate) fn drop_all_packets(&self) {
        self.install_drop_rule("drop");
    }

    /// Stops dropping packets.
    pub(crate) fn stop_dropping(&self) {
        self.run_command(&["nft", "delete", "table", "inet", "lossy"]);
        run_checked(&["nft", "delete", "table", "inet", &format!("lossy{}", self.number)]);
    }

    /// Applies an nftables rule to incoming packets at both ends of the link.
    fn install_drop_rule(&self, rule: &str) {
        let table = |table: &str, device: &str| {
            format!(
                "table inet {table} {{ chain arriving {{\n\
                 type filter hook prerouting priority -300;\n iifname \"{device}\" {rule}\n }}\n }}\n"
            )
        };
        self.run_command(&["nft", &table("lossy", "eth0")]);
        run_checked(&["nft", &table(&format!("lossy{}", self.number), &self.device_name())]);
    }

    /// Returns the name of the link's interface on this side.
    fn device_name(&self) -> String {
        format!("n{}", self.number)
    }
}

impl Drop for NetNamespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Builds a command that runs in `namespace`, or in the current namespace for `None`. The first of `args` is
/// the program.
pub(crate) fn command_in(namespace: Option<&NetNamespace>, args: &[impl AsRef<OsStr>]) -> Command {
    let prefix: Vec<_> = namespace.map(NetNamespace::nsenter_prefix).into_iter().flatten().collect();
    let mut argv: Vec<&OsStr> = prefix.iter().map(AsRef::as_ref).collect();
    argv.extend(args.iter().map(AsRef::as_ref));
    let mut command = Command::new(argv[0]);
    command.args(&argv[1..]).stdin(Stdio::null());
    command
}

/// Runs a command, and panics if it fails. The first of `args` is the program.
pub(crate) fn run_checked(args: &[&str]) {
    let output = Command::new(args[0]).args(&args[1..]).stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
}
