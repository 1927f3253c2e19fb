//! Tests certificate renewal with unmodified certbot and lego against a fleet of two nameservers. Every
//! UPDATE, and every query from the CA (pebble, the Let's Encrypt test server), goes to a random nameserver,
//! and no client waits for propagation.

use std::fs::{create_dir, write};
use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use hickory_proto::op::{Message, OpCode};
use hickory_proto::rr::RecordType;
use hickory_proto::serialize::binary::BinDecodable;
use rcgen::generate_simple_self_signed;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::fetch_status;
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, find_python_with_module};
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::{ServerProcess, connect_udp, run_steerdns, udp_exchange, wait_until};

const CERTBOT: &str = "/usr/bin/certbot";
const LEGO: &str = "/usr/bin/lego";
const PEBBLE: &str = "/usr/bin/pebble";

const SECRET: &str = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=";
const ZONE: &str = "@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
/// Each ACME client, the number of machines that run it, and the number of certificates per machine: 10 in
/// total for certbot and 10 for lego. pebble queries without EDNS, so a name can have at most 8 challenges at
/// once. certbot publishes two per machine, lego one.
const MACHINES: [(&str, usize, usize); 2] = [("certbot", 2, 5), ("lego", 5, 2)];

/// One address for both nameservers: forwards each UDP message and each TCP connection to a random one.
struct AnycastProxy {
    addr: SocketAddr,
    servers: [SocketAddr; 2],
    rng: Mutex<SeededRng>,
    /// The number of TXT queries that each server received.
    txt_queries: [AtomicUsize; 2],
}

impl AnycastProxy {
    fn start(servers: [SocketAddr; 2]) -> Arc<AnycastProxy> {
        let (addr, rng) = (free_port(), Mutex::new(SeededRng::new(18)));
        let (udp, tcp) = (Arc::new(UdpSocket::bind(addr).unwrap()), TcpListener::bind(addr).unwrap());
        let anycast = Arc::new(AnycastProxy { addr, servers, rng, txt_queries: Default::default() });
        let udp_proxy = Arc::clone(&anycast);
        thread::spawn(move || {
            let mut buf = [0; 4096];
            while let Ok((len, source)) = udp.recv_from(&mut buf) {
                let (message, udp, anycast) = (buf[..len].to_vec(), Arc::clone(&udp), Arc::clone(&udp_proxy));
                thread::spawn(move || {
                    let response = udp_exchange(&connect_udp(anycast.pick_server(&message)), &message);
                    response.and_then(|response| udp.send_to(&response, source))
                });
            }
        });
        let tcp_proxy = Arc::clone(&anycast);
        thread::spawn(move || {
            for stream in tcp.incoming().map_while(Result::ok) {
                let server = TcpStream::connect(tcp_proxy.pick_server(&[])).unwrap();
                let reverse = (server.try_clone().unwrap(), stream.try_clone().unwrap());
                for (mut source, mut to) in [(stream, server), reverse] {
                    thread::spawn(move || {
                        copy(&mut source, &mut to).and_then(|_| to.shutdown(Shutdown::Write))
                    });
                }
            }
        });
        anycast
    }

    /// Picks a random server for `message`, and counts the message if it is a TXT query.
    fn pick_server(&self, message: &[u8]) -> SocketAddr {
        let index = self.rng.lock().unwrap().next_below(2);
        let is_txt = |message: Message| {
            message.metadata.op_code == OpCode::Query && message.queries[0].query_type() == RecordType::TXT
        };
        if Message::from_bytes(message).is_ok_and(is_txt) {
            self.txt_queries[index].fetch_add(1, Ordering::Relaxed);
        }
        self.servers[index]
    }
}

/// Starts two nameservers and waits until they have formed a fleet.
fn start_fleet(dir: &Path) -> [ServerProcess; 2] {
    create_dir(dir.join("zones")).unwrap();
    write(dir.join("zones/live.example.com.zone"), ZONE).unwrap();
    let (mut challenges, mut keys) = (String::new(), String::new());
    for (name, machines, _) in MACHINES {
        let names: Vec<_> = (1..=machines).map(|number| format!("{name}-{number}")).collect();
        challenges += &format!("[challenge.{name}]\nkeys = {names:?}\n");
        keys.extend(names.iter().map(|name| format!("[key.{name}]\nsecret = \"{SECRET}\"\n")));
    }
    write(dir.join("zones/live.example.com.toml"), challenges).unwrap();
    let first_addr = free_port();
    let configs =
        [("ns1", first_addr, String::new()), ("ns2", free_port(), format!("peers = [\"{first_addr}\"]\n"))];
    let configs = configs.map(|(name, addr, peers)| {
        let config = dir.join(name).join("steerdns.toml");
        create_dir(dir.join(name)).unwrap();
        let text = format!(
            "listen = [\"127.0.0.1:0\"]\nzones = \"../zones\"\n[admin]\nlisten = \"127.0.0.1:0\"\n{keys}\
             [fleet]\nname = \"{name}\"\nlisten = \"{addr}\"\n{peers}"
        );
        write(&config, text).unwrap();
        config
    });
    expect_stdout(&run_steerdns(&["fleet", "init"], &configs[0]));
    let invitation = expect_stdout(&run_steerdns(&["fleet", "add", "ns2"], &configs[0]));
    expect_stdout(&run_steerdns(&["fleet", "join", invitation.trim()], &configs[1]));
    let servers = configs.map(|config| ServerProcess::start(&config));
    wait_until("both nameservers can reach each other", || {
        servers.iter().all(|server| {
            let fleet = fetch_status(server)["fleet"]["servers"].as_array().cloned().unwrap_or_default();
            fleet.len() == 2 && fleet.iter().all(|server| server["heard"] == true)
        })
    });
    servers
}

/// Asserts that a program succeeded, and returns its standard output.
fn expect_stdout(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Starts a CA that queries `resolver` and uses `ca.pem` as its HTTPS certificate. Returns the process and
/// its ACME directory URL.
fn start_ca(dir: &Path, resolver: SocketAddr) -> (ChildProcess, String) {
    let [addr, management] = [free_port(), free_port()];
    let self_signed = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    write(dir.join("ca.pem"), self_signed.cert.pem()).unwrap();
    write(dir.join("ca.key"), self_signed.signing_key.serialize_pem()).unwrap();
    let config = serde_json::json!({ "pebble": {
        "listenAddress": addr, "managementListenAddress": management, "certificate": "ca.pem", "privateKey": "ca.key",
    }});
    write(dir.join("pebble.json"), config.to_string()).unwrap();
    let mut command = Command::new(PEBBLE);
    command.args(["-config", "pebble.json", "-dnsserver", &resolver.to_string()]).current_dir(dir);
    // Validate without delay, and again for each certificate.
    command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "0"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
    let program = ChildProcess::spawn(command);
    wait_until("pebble listens", || TcpStream::connect(addr).is_ok());
    (program, format!("https://{addr}/dir"))
}

/// Runs the ACME client `client` to obtain or renew the certificate of `machine`.
fn request_certificate(client: &str, machine: &str, dir: &Path, ca_url: &str, dns: SocketAddr) -> Output {
    let (home, ca_file) = (dir.join(machine), dir.join("ca.pem"));
    let name = format!("{client}.live.example.com");
    let mut command = Command::new(if client == "certbot" { CERTBOT } else { LEGO });
    command.args(["--server", ca_url, "-d", &name, "-d", &format!("*.{name}")]);
    command.env("REQUESTS_CA_BUNDLE", &ca_file).env("LEGO_CA_CERTIFICATES", &ca_file);
    command.env("no_proxy", "127.0.0.1");
    if client == "certbot" {
        configure_certbot(&mut command, &home, machine, dns);
    } else {
        configure_lego(&mut command, &home, machine, dns);
    }
    command.output().unwrap()
}

/// Writes certbot's RFC 2136 credentials to `home`, and adds the arguments that request a certificate.
fn configure_certbot(command: &mut Command, home: &Path, machine: &str, dns: SocketAddr) {
    let credentials = home.join("steerdns.ini");
    let (address, port) = (dns.ip(), dns.port());
    let text = format!(
        "dns_rfc2136_server = {address}\ndns_rfc2136_port = {port}\ndns_rfc2136_name = {machine}\n\
         dns_rfc2136_secret = {SECRET}\ndns_rfc2136_algorithm = HMAC-SHA256\n"
    );
    write(&credentials, text).unwrap();
    command.args(["certonly", "--non-interactive", "--agree-tos", "--register-unsafely-without-email"]);
    command.args(["--force-renewal", "--dns-rfc2136", "--dns-rfc2136-propagation-seconds", "0"]);
    command.arg("--dns-rfc2136-credentials").arg(credentials);
    for directory in ["--config-dir", "--work-dir", "--logs-dir"] {
        command.arg(directory).arg(home);
    }
}

/// Adds lego's arguments and environment: `renew` if `home` has a certificate, otherwise `run`.
fn configure_lego(command: &mut Command, home: &Path, machine: &str, dns: SocketAddr) {
    let server = dns.to_string();
    command.args(["--accept-tos", "--email", "ops@example.com", "--path"]).arg(home);
    command.args(["--dns", "rfc2136", "--dns.disable-cp", "--dns.resolvers", &server]);
    command.envs([("RFC2136_NAMESERVER", &*server), ("RFC2136_TSIG_ALGORITHM", "hmac-sha256.")]);
    command.envs([("RFC2136_TSIG_KEY", machine), ("RFC2136_TSIG_SECRET", SECRET)]);
    command.envs([("RFC2136_POLLING_INTERVAL", "0"), ("RFC2136_SEQUENCE_INTERVAL", "0")]);
    let has_certificate = home.join("certificates").exists();
    let renew: &[&str] = &["renew", "--days", "9999", "--no-random-sleep"];
    command.args(if has_certificate { renew } else { &["run"] });
}

#[test]
fn certbot_and_lego_renew_through_random_nameservers_of_a_fleet() {
    if !are_installed(&[CERTBOT, LEGO, PEBBLE]) || find_python_with_module("certbot_dns_rfc2136").is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let servers = start_fleet(dir);
    let challenges = || {
        let query_txt = |server: &ServerProcess, name| {
            server
                .query(&TestQuery::new(&format!("_acme-challenge.{name}.live.example.com."), "TXT"))
                .answers()
        };
        servers.each_ref().map(|server| MACHINES.map(|(name, ..)| query_txt(server, name)))
    };
    let initial = challenges();
    let anycast = AnycastProxy::start(servers.each_ref().map(|server| server.addresses[0]));
    let (_pebble, ca_url) = start_ca(dir, anycast.addr);

    let renew = &|client: &str, number: usize, times: usize| -> Vec<Output> {
        let machine = format!("{client}-{number}");
        create_dir(dir.join(&machine)).unwrap();
        (0..times).map(|_| request_certificate(client, &machine, dir, &ca_url, anycast.addr)).collect()
    };
    let outputs: Vec<Output> = thread::scope(|scope| {
        let mut machines = Vec::new();
        for (client, count, times) in MACHINES {
            machines.extend((1..=count).map(|number| scope.spawn(move || renew(client, number, times))));
        }
        machines.into_iter().flat_map(|machine| machine.join().unwrap()).collect()
    });

    let failed: Vec<_> = outputs.iter().filter(|output| !output.status.success()).collect();
    assert!(failed.is_empty(), "{} of {} failed: {failed:#?}", failed.len(), outputs.len());
    assert_eq!(outputs.len(), 20);
    assert_eq!(challenges(), initial, "ACME challenges were not cleaned up");
    // pebble queries the challenge of each name and each wildcard three times.
    let queries = anycast.txt_queries.each_ref().map(|count| count.load(Ordering::Relaxed));
    assert!(queries.iter().sum::<usize>() >= 3 * 2 * 20 && !queries.contains(&0), "{queries:?}");
}
