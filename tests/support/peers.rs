//! Runs NSD, Knot and BIND on loopback for interoperability tests. Each has a temporary directory and is
//! stopped on drop.

use super::report_missing;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::dns::wire::name;
use tempfile::TempDir;

use super::ports::free_port;
use super::retry_interrupted;

/// The time in which a server must answer for all its zones.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout and the number of attempts per query. Loopback loses no packets, but machines stall.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const QUERY_ATTEMPTS: usize = 3;
/// The number of ports to try if other programs take them first.
const PORT_ATTEMPTS: usize = 5;

/// A third-party nameserver implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerKind {
    /// NLnet Labs' NSD.
    Nsd,
    /// CZ.NIC's Knot DNS.
    Knot,
    /// ISC's BIND.
    Bind,
}

/// The origin and contents of a zone file.
#[derive(Clone, Debug)]
pub struct ZoneText {
    /// The fully qualified zone apex.
    pub origin: String,
    /// The contents of the zone file.
    pub text: String,
}

/// The primary from which a secondary transfers its zones.
#[derive(Clone, Debug)]
pub struct PrimaryConfig {
    /// The primary's DNS address.
    pub address: SocketAddr,
    /// The fully qualified zone apexes.
    pub origins: Vec<String>,
    /// The name of the TSIG key that both servers use.
    pub key: &'static str,
    /// The TSIG algorithm.
    pub algorithm: &'static str,
    /// The TSIG secret, in base64.
    pub secret: &'static str,
    /// The primary's certificate for `localhost`, for transfers over TLS (BIND only). `None` means plain TCP.
    pub tls_certificate: Option<PathBuf>,
}

/// The placeholder RCODE for a query that got no response.
pub const NO_RESPONSE_RCODE: u16 = 15;

/// The DNS cookie secret that all servers share (RFC 9018).
pub const COOKIE_SECRET: &str = "e5e973e5a6b2a43f48e7dc849e37bfcf";

/// A running third-party nameserver.
#[derive(Debug)]
pub struct PeerServer {
    /// Which implementation this is.
    pub kind: PeerKind,
    /// The address on which it serves UDP and TCP.
    pub address: SocketAddr,
    udp: UdpSocket,
    child: Child,
    dir: TempDir,
    next_id: AtomicU16,
    /// Whether it has left a query unanswered while running.
    pub has_timed_out: AtomicBool,
}

impl PeerKind {
    fn binary_name(self) -> &'static str {
        match self {
            PeerKind::Nsd => "nsd",
            PeerKind::Knot => "knotd",
            PeerKind::Bind => "named",
        }
    }

    /// Returns whether the server is installed. If not, reports a skip, or panics if
    /// `STEERDNS_REQUIRE_PEERS=1`.
    pub fn is_installed(self) -> bool {
        let result =
            Command::new(self.binary_name()).arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status();
        if result.is_err() {
            report_missing(self.binary_name());
        }
        result.is_ok()
    }

    /// Returns the global part of the server's configuration file, without zones.
    fn base_config(self, dir: &Path, port: u16) -> String {
        let dir = dir.display();
        match self {
            PeerKind::Nsd => format!(
                "server:\n ip-address: 127.0.0.1@{port}\n username: \"\"\n server-count: 1\n database: \"\"\n \
                 zonesdir: \"{dir}\"\n pidfile: \"{dir}/pid\"\n xfrdfile: \"{dir}/xfrd\"\n xfrdir: \"{dir}\"\n \
                 zonelistfile: \"{dir}/list\"\n rrl-ratelimit: 0\n answer-cookie: yes\n cookie-secret: \"{COOKIE_SECRET}\"\nremote-control:\n control-enable: no\n"
            ),
            PeerKind::Knot => format!(
                "server:\n  listen: 127.0.0.1@{port}\n  rundir: {dir}\n  udp-workers: 1\n  tcp-workers: 1\n  \
                 background-workers: 1\ndatabase:\n  storage: {dir}\nlog:\n- target: stderr\n  any: warning\nmod-cookies:\n- id: shared\n  secret: 0x{COOKIE_SECRET}\n  badcookie-slip: 1\n"
            ),
            PeerKind::Bind => format!(
                "options {{ directory \"{dir}\"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};\n \
                 pid-file none; session-keyfile none; recursion no; notify no; dnssec-validation no; empty-zones-enable no;\n \
                 check-names secondary ignore; check-integrity no; check-wildcard no; check-sibling no; check-mx ignore;\n \
                 check-mx-cname ignore; check-srv-cname ignore; check-dup-records ignore; check-spf ignore;\n \
                 zero-no-soa-ttl no; cookie-secret \"{COOKIE_SECRET}\"; require-server-cookie yes; max-records-per-type 0; max-types-per-name 0; masterfile-format text; }};\n\
                 controls {{ }};\nlogging {{ channel all {{ stderr; severity warning; }}; category default {{ all; }}; }};\n"
            ),
        }
    }

    /// Returns the configuration file for serving `zones` from zone files.
    fn zone_file_config(self, dir: &Path, port: u16, zones: &[ZoneText]) -> String {
        let mut config = self.base_config(dir, port);
        if self == PeerKind::Knot {
            let dir = dir.display();
            config += &format!(
                "template:\n- id: default\n  storage: {dir}\n  semantic-checks: off\n  global-module: mod-cookies/shared\n  zonefile-load: whole\n  \
                 zonefile-sync: -1\n  journal-content: none\nzone:\n"
            );
        }
        for (zone, index) in zones.iter().zip(0..) {
            let origin = &zone.origin;
            config += &match self {
                PeerKind::Nsd => format!("zone:\n name: \"{origin}\"\n zonefile: \"{index}.zone\"\n"),
                PeerKind::Knot => format!("- domain: \"{origin}\"\n  file: {index}.zone\n"),
                // As a secondary without a reachable primary, BIND accepts its zone file as is. As a primary,
                // it rejects unusual records.
                PeerKind::Bind => format!(
                    "zone \"{origin}\" {{ type secondary; primaries {{ 127.0.0.1 port 1; }}; file \"{index}.zone\"; }};\n"
                ),
            };
        }
        config
    }

    /// Returns the configuration file for a secondary of `primary`.
    fn secondary_config(self, dir: &Path, port: u16, primary: &PrimaryConfig) -> String {
        let PrimaryConfig { address, origins, key, algorithm, secret, tls_certificate } = primary;
        let (ip, primary_port) = (address.ip(), address.port());
        let mut config = self.base_config(dir, port);
        let tls_clause = if tls_certificate.is_some() { "tls \"primary\"" } else { "" };
        if let Some(certificate) = tls_certificate {
            assert_eq!(self, PeerKind::Bind);
            config += &format!(
                "tls \"primary\" {{ ca-file \"{}\"; remote-hostname \"localhost\"; }};\n",
                certificate.display()
            );
        }
        config += &match self {
            PeerKind::Nsd => {
                format!("key:\n name: \"{key}\"\n algorithm: {algorithm}\n secret: \"{secret}\"\n")
            }
            PeerKind::Knot => format!(
                "key:\n- id: {key}\n  algorithm: {algorithm}\n  secret: {secret}\nremote:\n- id: primary\n  \
                 address: {ip}@{primary_port}\n  key: {key}\nacl:\n- id: told\n  address: {ip}\n  key: {key}\n  action: notify\n\
                 template:\n- id: default\n  storage: {}\n  master: primary\n  acl: told\n  zonefile-load: none\n  zonefile-sync: -1\n  journal-content: all\nzone:\n",
                dir.display()
            ),
            PeerKind::Bind => format!(
                "key \"{key}\" {{ algorithm {algorithm}; secret \"{secret}\"; }};\nserver {ip} {{ keys {{ \"{key}\"; }}; }};\n"
            ),
        };
        for (origin, index) in origins.iter().zip(0..) {
            config += &match self {
                PeerKind::Nsd => format!(
                    "zone:\n name: \"{origin}\"\n zonefile: \"{index}.zone\"\n allow-notify: {ip} {key}\n \
                     request-xfr: {ip}@{primary_port} {key}\n"
                ),
                PeerKind::Knot => format!("- domain: \"{origin}\"\n"),
                PeerKind::Bind => format!(
                    "zone \"{origin}\" {{ type secondary; primaries {{ {ip} port {primary_port} key \"{key}\" {tls_clause}; }}; file \"{index}.zone\"; \
                     }};\n"
                ),
            };
        }
        config
    }

    /// Builds the command that runs the server in the foreground with the configuration in `dir`.
    fn build_command(self, dir: &Path) -> Command {
        let mut command = Command::new(self.binary_name());
        match self {
            PeerKind::Nsd => _ = command.arg("-d"),
            PeerKind::Knot => {}
            PeerKind::Bind => _ = command.args(["-g", "-n", "1"]),
        }
        command.arg("-c").arg(dir.join("conf"));
        command
    }
}

impl PeerServer {
    /// Starts a server for `zones`. Returns `None` if it is not installed.
    ///
    /// # Panics
    /// Panics with the server's output if it does not load the zones.
    pub fn start(kind: PeerKind, zones: &[ZoneText]) -> Option<PeerServer> {
        if !kind.is_installed() {
            return None;
        }
        let origins: Vec<String> = zones.iter().map(|zone| zone.origin.clone()).collect();
        for _ in 0..PORT_ATTEMPTS {
            let port = free_port().port();
            let mut peer = PeerServer::launch(kind, port, |dir| {
                for (zone, index) in zones.iter().zip(0..) {
                    fs::write(dir.join(format!("{index}.zone")), &zone.text).unwrap();
                }
                kind.zone_file_config(dir, port, zones)
            });
            match peer.wait_for_zones(&origins) {
                Ok(()) => return Some(peer),
                Err(output) if output.to_lowercase().contains("address already in use") => {}
                Err(output) => panic!("{} did not start answering: {output}", kind.binary_name()),
            }
        }
        panic!("{}: no free port", kind.binary_name());
    }

    /// Starts a secondary on this port, and waits until it has transferred its zones.
    pub fn start_secondary(kind: PeerKind, port: u16, primary: &PrimaryConfig) -> PeerServer {
        let mut peer = PeerServer::launch(kind, port, |dir| kind.secondary_config(dir, port, primary));
        if let Err(output) = peer.wait_for_zones(&primary.origins) {
            panic!("{} did not transfer its zones: {output}", kind.binary_name());
        }
        peer
    }

    /// Returns everything that the server has logged.
    pub fn read_log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Kills the server with SIGKILL, simulating a machine failure.
    pub fn kill(&mut self) {
        // Kill the entire process group, because NSD answers from a child process.
        let group = format!("-{}", self.child.id());
        let _ = Command::new("kill").args(["-KILL", "--", &group]).stderr(Stdio::null()).status();
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Starts a killed server again with its existing directory.
    pub fn restart(&mut self) {
        self.child = PeerServer::spawn_process(self.kind, self.dir.path());
    }

    /// Spawns the server in its own process group, appending its output to `log` in `dir`.
    fn spawn_process(kind: PeerKind, dir: &Path) -> Child {
        let log = File::options().create(true).append(true).open(dir.join("log")).unwrap();
        let mut command = kind.build_command(dir);
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).process_group(0);
        command.spawn().unwrap()
    }

    /// Creates a temporary directory, writes the configuration that `config` returns for it, and spawns the
    /// server without waiting for it.
    fn launch(kind: PeerKind, port: u16, config: impl FnOnce(&Path) -> String) -> PeerServer {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("conf"), config(dir.path())).unwrap();
        let child = PeerServer::spawn_process(kind, dir.path());
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        udp.connect(address).unwrap();
        udp.set_read_timeout(Some(QUERY_TIMEOUT)).unwrap();
        PeerServer {
            kind,
            address,
            udp,
            child,
            dir,
            next_id: AtomicU16::new(0),
            has_timed_out: AtomicBool::new(false),
        }
    }

    /// Waits until the server answers an SOA query for each zone. The error holds the server's output.
    fn wait_for_zones(&mut self, origins: &[String]) -> Result<(), String> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        self.udp.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        for origin in origins {
            let mut query = vec![0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
            name::encode_name(origin.as_bytes(), None, &mut query).unwrap();
            query.extend([0, 6, 0, 1]);
            // EDNS with a payload size of 4096, because an SOA with long names exceeds 512 bytes.
            query.extend([0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]);
            loop {
                let response = self.query_udp(&query);
                // NOERROR, and a record in the answer section.
                if response.as_ref().is_ok_and(|response| response[3] & 0xf == 0 && response[7] == 1) {
                    break;
                }
                let log = self.read_log();
                let has_exited = self.child.try_wait().unwrap().is_some();
                // BIND logs its build flags, and that it cannot watch for new interfaces. Both lines look
                // like errors.
                let is_harmless = |line: &str| line.contains("built with") || line.contains("route socket");
                let is_error =
                    |line: &&str| (line.contains("error") || line.contains("failed:")) && !is_harmless(line);
                let errors: Vec<_> = log.lines().filter(is_error).take(20).collect();
                if has_exited || !errors.is_empty() || Instant::now() > deadline {
                    let output = if errors.is_empty() { log } else { errors.join("\n") };
                    return Err(format!("{origin} SOA: {response:02x?}, exited: {has_exited}\n{output}"));
                }
            }
        }
        self.udp.set_read_timeout(Some(QUERY_TIMEOUT)).unwrap();
        Ok(())
    }

    /// Sends a query, with a new ID over UDP, and returns the response. If none arrives, returns a bare
    /// header with the RCODE [`NO_RESPONSE_RCODE`].
    pub fn query(&self, query: &[u8], transport: Transport) -> Vec<u8> {
        for _ in 0..QUERY_ATTEMPTS {
            let response = match transport {
                Transport::Udp => self.query_udp(query),
                _ => self.query_tcp(query),
            };
            if let Ok(response) = response {
                return response;
            }
        }
        // The server does not respond. Check that it is still running.
        self.has_timed_out.store(true, Ordering::Relaxed);
        let state = fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap_or_default();
        let is_alive = state.lines().any(|line| line.starts_with("State") && !line.contains('Z'));
        assert!(is_alive, "{} exited on query {query:02x?}\n{}", self.kind.binary_name(), self.read_log());
        [&query[..2], &[0x80, NO_RESPONSE_RCODE as u8, 0, 0, 0, 0, 0, 0, 0, 0]].concat()
    }

    /// Sends a query over UDP with a new ID, and waits for the matching response.
    fn query_udp(&self, query: &[u8]) -> std::io::Result<Vec<u8>> {
        let mut query = query.to_vec();
        let id = self.next_id.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        query[..2].copy_from_slice(&id);
        self.udp.send(&query)?;
        let mut buf = [0; 65_535];
        loop {
            let len = retry_interrupted(|| self.udp.recv(&mut buf))?;
            if len >= 12 && buf[..2] == id {
                return Ok(buf[..len].to_vec());
            }
        }
    }

    fn query_tcp(&self, query: &[u8]) -> std::io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(self.address)?;
        stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
        stream.write_all(&[&(query.len() as u16).to_be_bytes()[..], query].concat())?;
        let mut len = [0; 2];
        stream.read_exact(&mut len)?;
        let mut response = vec![0; usize::from(u16::from_be_bytes(len))];
        stream.read_exact(&mut response)?;
        if response.len() < 12 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(response) }
    }
}

impl Drop for PeerServer {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns a Python interpreter that has dnspython, or reports a skip.
pub fn find_dnspython() -> Option<&'static str> {
    let has_dnspython = |python: &&str| {
        let result = Command::new(python).args(["-c", "import dns.message"]).stderr(Stdio::null()).status();
        result.is_ok_and(|status| status.success())
    };
    let python = ["python3", "/usr/bin/python3"].into_iter().find(has_dnspython);
    if python.is_none() {
        report_missing("dnspython");
    }
    python
}
