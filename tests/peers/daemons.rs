//! Runs nameservers and resolvers on loopback, each in its own directory, and stops them on drop. The
//! resolvers send only from 127.0.0.1, so no traffic leaves this machine.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::ports::free_port;
use crate::support::programs::ChildProcess;
use crate::support::report_missing;
use crate::support::server_process::{connect_udp, udp_exchange, wait_until_with_details};

/// The query timeout while a daemon is starting.
const STARTUP_QUERY_TIMEOUT: Duration = Duration::from_millis(100);

/// A running nameserver or resolver.
pub(crate) struct DnsDaemon {
    pub(crate) addr: SocketAddr,
    process: ChildProcess,
    directory: TempDir,
}

/// Zone origins, each with the address of its authoritative server.
pub(crate) type StubZones<'z> = [(&'z str, SocketAddr)];

impl DnsDaemon {
    /// Starts Knot DNS with one zone. It echoes client subnets with scope 0; see
    /// [`DnsDaemon::start_unbound`].
    pub(crate) fn start_knot(origin: &str, zone: &str) -> Option<DnsDaemon> {
        let config = |directory: &str, port: u16| {
            format!(
                "server:\n  listen: 127.0.0.1@{port}\n  rundir: {directory}\n  udp-workers: 1\n  tcp-workers: 1\n  \
                 background-workers: 1\n  edns-client-subnet: on\ndatabase:\n  storage: {directory}\nlog:\n- target: stderr\n  \
                 any: info\ntemplate:\n- id: default\n  storage: {directory}\n  zonefile-load: whole\n  zonefile-sync: -1\n  \
                 journal-content: none\nzone:\n- domain: {origin}\n  file: zone\n"
            )
        };
        let args = |directory: &Path| vec!["-c".into(), directory.join("conf").display().to_string()];
        DnsDaemon::start("knotd", "conf", config, args, Some(zone), origin, &[])
    }

    /// Starts unbound. It sends client subnets to the server address `ecs_server`, if one is given.
    ///
    /// If the server of the last name in a chain does not echo the client subnet, unbound caches the chain
    /// for all clients, regardless of the scope of the preceding CNAMEs
    /// (<https://github.com/NLnetLabs/unbound/issues/37>). All servers in these tests therefore echo it.
    pub(crate) fn start_unbound(zones: &StubZones<'_>, ecs_server: Option<&str>) -> Option<DnsDaemon> {
        let stubs: String = zones
            .iter()
            .map(|(origin, addr)| {
                format!("stub-zone:\n name: \"{origin}\"\n stub-addr: {}@{}\n", addr.ip(), addr.port())
            })
            .collect();
        let modules = match ecs_server {
            Some(to) => format!("module-config: \"subnetcache iterator\"\n send-client-subnet: {to}"),
            None => "module-config: \"iterator\"".into(),
        };
        let config = |directory: &str, port: u16| {
            format!(
                "server:\n username: \"\"\n chroot: \"\"\n directory: \"{directory}\"\n pidfile: \"\"\n do-daemonize: no\n \
                 use-syslog: no\n \
                 interface: 127.0.0.1@{port}\n outgoing-interface: 127.0.0.1\n do-ip6: no\n do-not-query-localhost: no\n num-threads: 1\n \
                 {modules}\nremote-control:\n control-enable: no\n{stubs}"
            )
        };
        let args = |directory: &Path| vec!["-dc".into(), directory.join("conf").display().to_string()];
        DnsDaemon::start("unbound", "conf", config, args, None, zones[0].0, &[])
    }

    /// Starts PowerDNS Recursor. It sends client subnets in queries for names below `ecs_domain`, if one is
    /// given.
    pub(crate) fn start_recursor(zones: &StubZones<'_>, ecs_domain: Option<&str>) -> Option<DnsDaemon> {
        let forward_zones: Vec<_> = zones.iter().map(|(origin, addr)| format!("{origin}={addr}")).collect();
        let ecs_config = ecs_domain.map_or(String::new(), |below| {
            format!("edns-subnet-allow-list={below}\nuse-incoming-edns-subnet=yes\n")
        });
        let config = |directory: &str, port: u16| {
            format!(
                "local-address=127.0.0.1\nlocal-port={port}\nquery-local-address=127.0.0.1\ndont-query=\nforward-zones={}\nhint-file=no\n\
                 security-poll-suffix=\ndnssec=off\nnetwork-timeout=10000\nthreads=1\nsocket-dir={directory}\nwrite-pid=no\ndisable-syslog=yes\n{ecs_config}",
                forward_zones.join(",")
            )
        };
        let args =
            |directory: &Path| vec!["--daemon=no".into(), format!("--config-dir={}", directory.display())];
        DnsDaemon::start("pdns_recursor", "recursor.conf", config, args, None, zones[0].0, &[])
    }

    /// Starts the program `name` in a temporary directory, and waits until it answers an SOA query for
    /// `origin`. Returns `None` if the program is not installed.
    ///
    /// `config` returns the text of `config_file`, given the directory and the port. `args` returns the
    /// arguments, given the directory. `zone` is written to the file `zone`.
    pub(crate) fn start(
        name: &str,
        config_file: &str,
        config: impl Fn(&str, u16) -> String,
        args: impl Fn(&Path) -> Vec<String>,
        zone: Option<&str>,
        origin: &str,
        env_vars: &[(&str, String)],
    ) -> Option<DnsDaemon> {
        let version =
            Command::new(name).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
        if version.is_err() {
            report_missing(name);
            return None;
        }
        let (directory, addr) = (tempfile::tempdir().unwrap(), free_port());
        let path = directory.path();
        fs::write(path.join(config_file), config(&path.display().to_string(), addr.port())).unwrap();
        fs::write(path.join("zone"), zone.unwrap_or_default()).unwrap();
        let mut command = Command::new(name);
        command.envs(env_vars.iter().map(|(name, value)| (name, value)));
        command.args(args(path)).stderr(File::create(path.join("log")).unwrap());
        let daemon = DnsDaemon { addr, process: ChildProcess::spawn(command), directory };
        let query = TestQuery { recursion_desired: true, ..TestQuery::new(origin, "SOA") }.to_bytes();
        let is_ready = || {
            let socket = connect_udp(addr);
            socket.set_read_timeout(Some(STARTUP_QUERY_TIMEOUT)).unwrap();
            udp_exchange(&socket, &query).is_ok_and(|response| response[3] & 0xf == 0 && response[7] == 1)
        };
        wait_until_with_details(&format!("{name} answers queries"), is_ready, || daemon.read_log());
        Some(daemon)
    }

    /// Sends a recursive query and returns the response.
    pub(crate) fn query(&self, query: &TestQuery) -> TestResponse {
        let query = TestQuery { recursion_desired: true, ..query.clone() };
        let response = udp_exchange(&connect_udp(self.addr), &query.to_bytes());
        TestResponse::parse(&response.unwrap_or_else(|error| panic!("{error}\n{}", self.read_log())), None)
    }

    /// Replaces the zone file and makes the daemon reload it.
    pub(crate) fn reload_zone(&self, zone: &str) {
        let file = |name: &str| self.directory.path().join(name);
        fs::write(file("fresh"), zone).unwrap();
        fs::rename(file("fresh"), file("zone")).unwrap();
        self.send_signal("HUP");
    }

    /// Sends the signal `name`, such as `HUP`, to the daemon.
    pub(crate) fn send_signal(&self, name: &str) {
        self.process.send_signal(name);
    }

    pub(crate) fn read_log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}
