//! Compares failover with gdnsd and PowerDNS, whose own health checks probe listeners in a network namespace.
//!
//! Each outage has its own copy of every name and address, so one running server covers all of them.

use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::time::{Duration, Instant};

use super::{STARTUP_TIMEOUT, query_peer, start_imported};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::netns::{NetworkMode, run_checked, run_in_namespaces};
use crate::support::ports::{free_port, shut_down_listener};
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::sim_server::SimServer;
use crate::support::skip_without_ipv6;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_import::ImportFormat;

/// The nodes of the pools `a`, `b` and `c`.
const NODES: [&str; 5] = ["a1", "a2", "a3", "b1", "c1"];
/// The nodes that are down in each outage, and in uppercase those that are slow.
const OUTAGES: [&str; 11] = [
    "",
    "a1",
    "a1 a2",
    "a1 a2 a3",
    "b1",
    "c1",
    "a1 a2 a3 b1",
    "a1 a2 a3 c1",
    "a1 a2 a3 b1 c1",
    "A1 A2 A3",
    "a1 B1",
];
/// The response time of a slow node: above the default timeout of steerdns, and below that of the sources.
const SLOW_RESPONSE_TIME: Duration = Duration::from_secs(3);
/// A client that gets the default answer, and one that has its own rule.
const CLIENTS: [&str; 2] = ["11.0.0.0/24", "11.1.0.0/24"];
const ZONE_HEADER: &str = "$TTL 60\n@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\n";

/// Returns the IPv4 and IPv6 address of `NODES[node]` in the copy for `OUTAGES[outage]`.
fn node_addresses(outage: usize, node: usize) -> [IpAddr; 2] {
    let v4 = Ipv4Addr::new(127, 100, outage as u8, node as u8 + 1);
    [v4.into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, outage as u16, node as u16 + 1).into()]
}

/// `address` is one of the [`node_addresses`]. Returns `None` if its node is down.
fn response_time(address: IpAddr) -> Option<Duration> {
    let (outage, node) = match address {
        IpAddr::V4(v4) => (v4.octets()[2], v4.octets()[3]),
        IpAddr::V6(v6) => (v6.octets()[13], v6.octets()[15]),
    };
    let outage = OUTAGES[usize::from(outage)];
    let node = NODES[usize::from(node) - 1];
    if outage.contains(&node.to_uppercase()) {
        return Some(SLOW_RESPONSE_TIME);
    }
    (!outage.contains(node)).then_some(Duration::ZERO)
}

fn is_down(address: IpAddr) -> bool {
    response_time(address).is_none()
}

/// Returns a copy of `template` for each outage, with the outage's index instead of `$N`, and node addresses
/// instead of `$a1` (IPv4), `$6a1` (IPv6) and the like.
fn repeat_for_outages(template: &str) -> String {
    let copy = |outage: usize| {
        let text = template.replace("$N", &outage.to_string()) + "\n";
        NODES.iter().enumerate().fold(text, |text, (node, name)| {
            let [v4, v6] = node_addresses(outage, node).map(|address| address.to_string());
            text.replace(&format!("${name}"), &v4).replace(&format!("$6{name}"), &v6)
        })
    };
    (0..OUTAGES.len()).map(copy).collect()
}

/// HTTP servers at the addresses of all nodes that are up. They stop on drop.
struct HealthyNodes {
    port: u16,
    listeners: Vec<TcpListener>,
}

impl HealthyNodes {
    /// Starts the servers, which answer every request with status 200.
    fn start() -> HealthyNodes {
        let port = free_port().port();
        let addresses = (0..OUTAGES.len())
            .flat_map(|outage| (0..NODES.len()).flat_map(move |node| node_addresses(outage, node)));
        for address in addresses.clone().filter(IpAddr::is_ipv6) {
            run_checked(&["ip", "address", "add", &address.to_string(), "dev", "lo", "nodad"]);
        }

        let listeners: Vec<TcpListener> = addresses
            .filter(|address| !is_down(*address))
            .map(|address| TcpListener::bind((address, port)).unwrap())
            .collect();
        for listener in &listeners {
            let listener = listener.try_clone().unwrap();
            let delay = response_time(listener.local_addr().unwrap().ip()).unwrap();
            std::thread::spawn(move || {
                for mut stream in listener.incoming().map_while(Result::ok) {
                    std::thread::spawn(move || {
                        if stream.read(&mut [0; 4096]).is_ok_and(|len| len > 0) {
                            std::thread::sleep(delay);
                            let _ = stream.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n");
                        }
                    });
                }
            });
        }
        HealthyNodes { port, listeners }
    }
}

impl Drop for HealthyNodes {
    /// Shuts down the listeners, which ends their threads.
    fn drop(&mut self) {
        self.listeners.iter().for_each(shut_down_listener);
    }
}

/// A name and query type whose answers differ from the peer's, and a part of the warning that must say so.
type ReportedDifference = (&'static str, &'static str, &'static str);

/// Takes down the nodes that fail their imported checks, and asserts that the server answers A and AAAA queries
/// for each of `names` in each outage like the peer at `addr`, apart from the `reported` differences. If no
/// usable node is left, the peer may add other nodes that are down.
fn assert_same_failover(
    (mut server, warnings): (SimServer, String),
    addr: SocketAddr,
    names: &[&str],
    reported: &[ReportedDifference],
) {
    for (.., warning) in reported {
        assert!(warnings.contains(warning), "no `{warning}` in:\n{warnings}");
    }
    for target in server.select_targets("all", None) {
        let check = &target.spec.check;
        let is_too_slow = |time: Duration| check.kind.as_str() == "http" && time > check.timeout;
        if response_time(target.spec.key.address).is_none_or(is_too_slow) {
            server.bring_down(&target);
        }
    }

    let questions = names.iter().flat_map(|name| [(*name, "A"), (*name, "AAAA")]);
    let questions: Vec<_> =
        questions.flat_map(|(name, qtype)| CLIENTS.map(|client| (name, qtype, client))).collect();
    let sorted_addresses = |response: TestResponse| {
        let mut addresses = response.addresses();
        addresses.sort();
        addresses
    };
    let (mut worker, deadline) = (Worker::default(), Instant::now() + STARTUP_TIMEOUT);
    // PowerDNS starts to probe an address only when a query needs it, so its first answers differ.
    loop {
        let mut differences = Vec::new();
        for (outage, down) in OUTAGES.iter().enumerate() {
            for &(name, qtype, client) in &questions {
                let query =
                    TestQuery::new(&format!("{name}{outage}.example.com."), qtype).with_subnet(client);
                let ours = sorted_addresses(query.resolve(&server.snapshot, &mut worker, server.now));
                let theirs = sorted_addresses(query_peer(&query, addr));
                let fails_open = !ours.is_empty()
                    && theirs.iter().copied().all(is_down)
                    && ours.iter().all(|address| theirs.contains(address));
                // No warning excuses an address for a client that got none.
                let is_reported =
                    !theirs.is_empty() && reported.iter().any(|known| (known.0, known.1) == (name, qtype));
                // Failing open never returns a drained node.
                let is_acceptable = if name == "depooled" && down.contains("b1") {
                    ours.is_empty()
                } else {
                    (ours == theirs || fails_open || is_reported) && (qtype != "A" || !ours.is_empty())
                };
                if !is_acceptable {
                    differences.push(format!(
                        "{name} {qtype} for {client} in outage `{down}`: expected {theirs:?}, got {ours:?}"
                    ));
                }
            }
        }
        if differences.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "{}", differences.join("\n"));
        std::thread::park_timeout(Duration::from_millis(200));
    }
}

/// Runs `compare` in a network namespace, where the nodes can have IPv6 addresses.
fn run_with_peer(program: &str, compare: fn()) {
    if are_installed(&[program]) {
        run_in_namespaces(|mode| {
            if mode == NetworkMode::Namespaces && !skip_without_ipv6() {
                compare();
            }
        });
    }
}

#[test]
fn gdnsd_import_fails_over_like_gdnsd_with_each_pool_down_or_slow() {
    run_with_peer("/usr/sbin/gdnsd", compare_with_gdnsd);
}

fn compare_with_gdnsd() {
    let (nodes, addr, directory) = (HealthyNodes::start(), free_port(), tempfile::tempdir().unwrap());
    let (port, path) = (nodes.port, directory.path().to_str().unwrap());
    let geoip =
        repeat_for_outages("geo$N => { map => m, dcmap => { a => [$a1, $a2, $a3], b => $b1, c => $c1 } }
         dual$N => { map => m, service_types => web, dcmap => { a => { addrs_v4 => [$a1], addrs_v6 => [$6a1] }
           b => { addrs_v4 => [$b1], addrs_v6 => [$6b1] }, c => { addrs_v4 => [$c1], addrs_v6 => [$6c1] } } }
         partial$N => { map => m, dcmap => { a => { addrs_v4 => [$a1], addrs_v6 => [$6a1] }, b => $b1, c => $c1 } }
         brief$N => { map => m, service_types => brief, dcmap => { a => $a1, b => $b1, c => $c1 } }");
    let metafo = repeat_for_outages(
        "chain$N => { datacenters => [a, b], dcmap => {
           a => { up_thresh => 0.1, 1 => $a1, 2 => $a2, 3 => $a3 }
           b => { plugin => simplefo, primary => $b1, secondary => $c1 } } }
         even$N => { datacenters => [a, b], plugin => weighted, dcmap => {
           a => { multi => true, 1 => [$a1, 5], 2 => [$a2, 5], 3 => [$a3, 5] }
           b => $b1 } }
         nested$N => { datacenters => [x, y], dcmap => { x => %geoip!geo$N/b, y => $c1 } }
         depooled$N => { datacenters => [b], dcmap => { b => $b1 } }",
    );
    let config = format!(
        "options => {{ listen => \"{addr}\", run_dir => {path}/run, state_dir => {path} }}
         service_types => {{
           tcp => {{ plugin => tcp_connect, port => {port}, up_thresh => 2, down_thresh => 2 }}
           web => {{ plugin => http_status, port => {port}, timeout => 9, up_thresh => 1 }}
           brief => {{ plugin => http_status, port => {port}, timeout => 9, up_thresh => 1 }}
         }}
         plugins => {{
           geoip => {{
             service_types => tcp
             maps => {{ m => {{ datacenters => [a, b, c], nets => {{ 11.1.0.0/16 => [b, a] }} }} }}
             resources => {{ {geoip} }}
           }}
           metafo => {{ service_types => tcp, resources => {{ {metafo} }} }}
         }}\n"
    );
    let records = repeat_for_outages(
        "geo$N DYNA geoip!geo$N\nchain$N DYNA metafo!chain$N\neven$N DYNA metafo!even$N\nnested$N DYNA metafo!nested$N\n\
         dual$N DYNA geoip!dual$N\npartial$N DYNA geoip!partial$N\nbrief$N 5 DYNA geoip!brief$N\n\
         depooled$N DYNA metafo!depooled$N",
    );
    fs::write(directory.path().join("config"), config).unwrap();
    fs::write(directory.path().join("admin_state"), "metafo/depooled*/b => DOWN\n").unwrap();
    fs::create_dir(directory.path().join("zones")).unwrap();
    fs::write(directory.path().join("zones/example.com"), format!("{ZONE_HEADER}{records}")).unwrap();
    let _gdnsd = ChildProcess::start("/usr/sbin/gdnsd", &["-c", path, "start"]);
    let server = start_imported(ImportFormat::Gdnsd, &[directory.path().join("config")]);
    assert_same_failover(
        server,
        addr,
        &["geo", "chain", "even", "nested", "dual", "partial", "brief", "depooled"],
        &[
            ("partial", "AAAA", "`partial0.example.com.` has IPv6 addresses at only some sites"),
            ("brief", "A", "the timeout is shortened from 9s"),
        ],
    );
}

#[test]
fn powerdns_import_fails_over_like_powerdns_with_each_pool_down_or_slow() {
    run_with_peer("/usr/sbin/pdns_server", compare_with_powerdns);
}

fn compare_with_powerdns() {
    let (nodes, addr, directory) = (HealthyNodes::start(), free_port(), tempfile::tempdir().unwrap());
    let path = directory.path().to_str().unwrap();
    let records = repeat_for_outages(
        "groups$N LUA A \"ifurlup('http://www.example.com:$PORT/', {{'$a1', '$a2', '$a3'}, {'$b1'}, {'$c1'}}, $ALL)\"\n\
         groups$N LUA AAAA \"ifurlup('http://www.example.com:$PORT/', {{'$6a1', '$6a2', '$6a3'}, {'$6b1'}, {'$6c1'}}, $ALL)\"\n\
         brief$N 5 LUA A \"ifurlup('http://www.example.com:$PORT/brief', {{'$a1'}, {'$b1'}}, $ALL)\"\n\
         geo$N LUA AAAA \";if netmask({'11.1.0.0/16'}) then return ifportup($PORT, {'$6b1'}, $ALL) end\"\n\
         geo$N LUA A \";if netmask({'11.1.0.0/16'}) then return ifportup($PORT, {'$b1', '$c1'}, $ALL) end \" \
         \"return ifportup($PORT, {'$a1', '$a2', '$a3'}, $ALL)\"",
    );
    let records = records
        .replace("$PORT", &nodes.port.to_string())
        .replace("$ALL", "{selector='all', backupSelector='all', timeout=9}");
    // An empty `security-poll-suffix` keeps PowerDNS from contacting its vendor.
    let config = format!(
        "security-poll-suffix=\nlocal-address=127.0.0.1\nlocal-port={}\nsocket-dir={path}\ncache-ttl=0\n\
         query-cache-ttl=0\nlaunch=bind\nbind-config={path}/named.conf\nedns-subnet-processing=yes\n\
         enable-lua-records=yes\nlua-health-checks-interval=1\n",
        addr.port()
    );
    let zones = format!("zone \"example.com\" {{ type native; file \"{path}/db\"; }};\n");
    for (name, text) in
        [("pdns.conf", config), ("named.conf", zones), ("db", format!("{ZONE_HEADER}{records}"))]
    {
        fs::write(directory.path().join(name), text).unwrap();
    }
    let mut command = Command::new("/usr/sbin/pdns_server");
    // Without the environment, no proxy setting can divert the probes.
    command.env_clear().arg(format!("--config-dir={path}")).args([
        "--daemon=no",
        "--guardian=no",
        "--loglevel=3",
    ]);
    let _pdns = ChildProcess::spawn(command);
    let server = start_imported(ImportFormat::Pdns, &[directory.path().join("pdns.conf")]);
    assert_same_failover(
        server,
        addr,
        &["groups", "geo", "brief"],
        &[
            ("geo", "AAAA", "`geo0.example.com.` has IPv6 addresses at only some sites"),
            ("brief", "A", "the timeout is shortened from 9s"),
        ],
    );
}
