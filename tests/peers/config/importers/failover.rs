//! Compares failover with gdnsd and PowerDNS, whose own health checks probe listeners on loopback addresses.
//!
//! Each outage has its own copy of every name and address, so one running server covers all of them.

use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::time::{Duration, Instant};

use super::{STARTUP_TIMEOUT, query_peer, start_imported};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::ports::{free_port, shut_down_listener};
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::sim_server::SimServer;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_import::ImportFormat;

/// The nodes of the pools `a`, `b` and `c`.
const NODES: [&str; 5] = ["a1", "a2", "a3", "b1", "c1"];
/// The nodes that are down in each outage.
const OUTAGES: [&str; 9] =
    ["", "a1", "a1 a2", "a1 a2 a3", "b1", "c1", "a1 a2 a3 b1", "a1 a2 a3 c1", "a1 a2 a3 b1 c1"];
/// A client that gets the default answer, and one that has its own rule.
const CLIENTS: [&str; 2] = ["11.0.0.0/24", "11.1.0.0/24"];
const ZONE_HEADER: &str = "$TTL 60\n@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\n";

/// Returns the loopback address of `NODES[node]` in the copy for `OUTAGES[outage]`.
fn node_address(outage: usize, node: usize) -> IpAddr {
    Ipv4Addr::new(127, 100, outage as u8, node as u8 + 1).into()
}

/// Returns whether `address`, a result of [`node_address`], belongs to a node that is down.
fn is_down(address: IpAddr) -> bool {
    let IpAddr::V4(address) = address else { panic!("unexpected address {address}") };
    let [_, _, outage, node] = address.octets().map(usize::from);
    OUTAGES[outage].contains(NODES[node - 1])
}

/// Returns a copy of `template` for each outage, with the outage's index instead of `$N`, and node addresses
/// instead of `$a1` and the like.
fn repeat_for_outages(template: &str) -> String {
    let copy = |outage: usize| {
        let text = template.replace("$N", &outage.to_string()) + "\n";
        NODES.iter().enumerate().fold(text, |text, (node, name)| {
            text.replace(&format!("${name}"), &node_address(outage, node).to_string())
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
            .flat_map(|outage| (0..NODES.len()).map(move |node| node_address(outage, node)));
        let listeners: Vec<TcpListener> = addresses
            .filter(|address| !is_down(*address))
            .map(|address| TcpListener::bind((address, port)).unwrap())
            .collect();
        for listener in &listeners {
            let listener = listener.try_clone().unwrap();
            std::thread::spawn(move || {
                for mut stream in listener.incoming().map_while(Result::ok) {
                    if stream.read(&mut [0; 4096]).is_ok_and(|len| len > 0) {
                        let _ = stream.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n");
                    }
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

/// Takes down the failed nodes in `server`, and asserts that it answers for each of `names` in each outage
/// like the peer at `addr`. If no usable node is left, the peer may add other nodes that are down.
fn assert_same_failover(mut server: SimServer, addr: SocketAddr, names: &[&str]) {
    for target in server.select_targets("all", None) {
        if is_down(target.spec.key.address) {
            server.bring_down(&target);
        }
    }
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
            for (name, client) in names.iter().flat_map(|name| CLIENTS.map(|client| (name, client))) {
                let query = TestQuery::new(&format!("{name}{outage}.example.com."), "A").with_subnet(client);
                let ours = sorted_addresses(query.resolve(&server.snapshot, &mut worker, server.now));
                let theirs = sorted_addresses(query_peer(&query, addr));
                let fails_open = theirs.iter().copied().all(is_down)
                    && ours.iter().all(|address| theirs.contains(address));
                if ours.is_empty() || ours != theirs && !fails_open {
                    differences.push(format!(
                        "{name} for {client} without `{down}`: expected {theirs:?}, got {ours:?}"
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

#[test]
fn gdnsd_import_fails_over_like_gdnsd_with_each_pool_down() {
    if !are_installed(&["/usr/sbin/gdnsd"]) {
        return;
    }
    let (nodes, addr, directory) = (HealthyNodes::start(), free_port(), tempfile::tempdir().unwrap());
    let (port, path) = (nodes.port, directory.path().to_str().unwrap());
    let geoip =
        repeat_for_outages("geo$N => { map => m, dcmap => { a => [$a1, $a2, $a3], b => $b1, c => $c1 } }");
    let metafo = repeat_for_outages(
        "chain$N => { datacenters => [a, b], dcmap => {
           a => { up_thresh => 0.1, 1 => $a1, 2 => $a2, 3 => $a3 }
           b => { plugin => simplefo, primary => $b1, secondary => $c1 } } }
         even$N => { datacenters => [a, b], plugin => weighted, dcmap => {
           a => { multi => true, 1 => [$a1, 5], 2 => [$a2, 5], 3 => [$a3, 5] }
           b => $b1 } }
         nested$N => { datacenters => [x, y], dcmap => { x => %geoip!geo$N/b, y => $c1 } }",
    );
    let config = format!(
        "options => {{ listen => \"{addr}\", run_dir => {path}/run, state_dir => {path} }}
         service_types => {{ tcp => {{ plugin => tcp_connect, port => {port}, up_thresh => 2, down_thresh => 2 }} }}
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
        "geo$N DYNA geoip!geo$N\nchain$N DYNA metafo!chain$N\neven$N DYNA metafo!even$N\nnested$N DYNA metafo!nested$N",
    );
    fs::write(directory.path().join("config"), config).unwrap();
    fs::create_dir(directory.path().join("zones")).unwrap();
    fs::write(directory.path().join("zones/example.com"), format!("{ZONE_HEADER}{records}")).unwrap();
    let _gdnsd = ChildProcess::start("/usr/sbin/gdnsd", &["-c", path, "start"]);
    let server = start_imported(ImportFormat::Gdnsd, &[directory.path().join("config")]);
    assert_same_failover(server, addr, &["geo", "chain", "even", "nested"]);
}

#[test]
fn powerdns_import_fails_over_like_powerdns_with_each_pool_down() {
    if !are_installed(&["/usr/sbin/pdns_server"]) {
        return;
    }
    let (nodes, addr, directory) = (HealthyNodes::start(), free_port(), tempfile::tempdir().unwrap());
    let path = directory.path().to_str().unwrap();
    let records = repeat_for_outages(
        "groups$N LUA A \"ifurlup('http://www.example.com:$PORT/', {{'$a1', '$a2', '$a3'}, {'$b1'}, {'$c1'}}, $ALL)\"\n\
         geo$N LUA A \";if netmask({'11.1.0.0/16'}) then return ifportup($PORT, {'$b1', '$c1'}, $ALL) end \" \
         \"return ifportup($PORT, {'$a1', '$a2', '$a3'}, $ALL)\"",
    );
    let records = records
        .replace("$PORT", &nodes.port.to_string())
        .replace("$ALL", "{selector='all', backupSelector='all'}");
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
    assert_same_failover(server, addr, &["groups", "geo"]);
}
