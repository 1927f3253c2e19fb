//! Compares imported configurations with the original servers: the same queries from clients in all countries
//! must get the same addresses.

mod failover;

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::sim_server::{MemoryFiles, SimServer};
use maxminddb_writer::Database;
use maxminddb_writer::paths::IpAddrWithMask;
use serde_json::json;
use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::Country;
use steerdns_import::{ImportFormat, ImportOptions, import_config};
use steerdns_io::load::disk::local_file_system;
use tempfile::TempDir;

/// Subdivisions (ISO 3166-2) for additional clients, which follow the countries in the database.
const REGIONS: [&str; 4] = ["US-CA", "US-TX", "CA-QC", "BR-SP"];
/// The time within which a server must answer.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(40);

/// Returns the location code of each client. The first has 11.0.0.0/16, the next 11.1.0.0/16, and so on.
fn client_locations() -> Vec<String> {
    let codes = ('A'..='Z').flat_map(|first| ('A'..='Z').map(move |second| format!("{first}{second}")));
    let countries = codes.filter(|code| countries::is_known_country(&Country::parse(code).unwrap()));
    countries.chain(REGIONS.map(String::from)).collect()
}

/// Builds a MaxMind database that locates all clients.
fn build_geoip_database() -> Vec<u8> {
    let mut database = Database::default();
    database.metadata.binary_format_major_version = 2;
    database.metadata.database_type = "GeoIP2-City".into();
    database.metadata.build_epoch = 1_750_000_000;
    for (number, location) in (0..).zip(client_locations()) {
        let (code, region) = location.split_once('-').unwrap_or((&location, ""));
        let country = Country::parse(code).unwrap();
        let (continent, point) =
            (countries::continent(country).unwrap(), countries::country_point(country).unwrap());
        let mut value = json!({
            "continent": { "code": continent.code() }, "country": { "iso_code": code },
            "location": { "latitude": point.lat(), "longitude": point.lon() },
        });
        if !region.is_empty() {
            value["subdivisions"] = json!([{ "iso_code": region }]);
        }
        let value = database.insert_value(value).unwrap();
        database.insert_node(IpAddrWithMask::new(IpAddr::V4(Ipv4Addr::new(11, number, 0, 0)), 16), value);
    }
    database.write_to(Vec::new()).unwrap()
}

/// Copies the sample configuration `source` to a temporary directory, and adds a GeoIP database at
/// `database_path`. Each of `replacements` is a file, a text and its replacement, in which `$DIR` expands to
/// the directory.
fn copy_sample_config(source: &str, database_path: &str, replacements: &[(&str, &str, &str)]) -> TempDir {
    fn copy_recursively(from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap() {
            let path = entry.unwrap().path();
            let to = to.join(path.file_name().unwrap());
            if path.is_dir() { copy_recursively(&path, &to) } else { _ = fs::copy(&path, to).unwrap() }
        }
    }
    let directory = tempfile::tempdir().unwrap();
    copy_recursively(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/import").join(source),
        directory.path(),
    );
    fs::create_dir_all(directory.path().join(database_path).parent().unwrap()).unwrap();
    fs::write(directory.path().join(database_path), build_geoip_database()).unwrap();
    for (file, from, to) in replacements {
        let path = directory.path().join(file);
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{file} has no `{from}`");
        fs::write(path, text.replace(from, &to.replace("$DIR", directory.path().to_str().unwrap()))).unwrap();
    }
    directory
}

/// Imports `files`, which refer to a GeoIP database, and returns an in-process server with all nodes up.
fn import_and_start(peer: ImportFormat, files: &[PathBuf]) -> SimServer {
    let (server, _) = start_imported(peer, files);
    assert_eq!(server.geography.databases.len(), 1, "both servers use the same GeoIP database");
    server
}

/// Imports `files` and returns an in-process server with all nodes up, and the import's warnings.
fn start_imported(peer: ImportFormat, files: &[PathBuf]) -> (SimServer, String) {
    let imported = import_config(
        peer,
        files,
        local_file_system(),
        &ImportOptions { current_dir: "/".into(), default_check_port: 443, ..ImportOptions::default() },
    );
    let imported = imported.unwrap_or_else(|diagnostics| {
        panic!("{}", render_diagnostics(&diagnostics, DiagnosticFormat::Short))
    });
    let mut texts = MemoryFiles::default();
    imported.files.iter().for_each(|(path, text)| texts.insert(path.to_str().unwrap(), text));
    let mut server = SimServer::start(&texts).unwrap();
    server.bring_all_up();
    (server, render_diagnostics(&imported.diagnostics, DiagnosticFormat::Short))
}

/// Queries the server at `addr`, retrying while it starts.
fn query_peer(question: &TestQuery, addr: SocketAddr) -> TestResponse {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    socket.connect(addr).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    let mut buf = [0; 4096];
    loop {
        let _ = socket.send(&question.to_bytes());
        if let Ok(len) = socket.recv(&mut buf) {
            return TestResponse::parse(&buf[..len], None);
        }
        assert!(Instant::now() < deadline, "{addr} does not answer");
        // Until the server listens, queries are refused immediately.
        std::thread::park_timeout(Duration::from_millis(50));
    }
}

/// Returns the datacenters in an answer, regardless of the chosen nodes. In the sample configurations, each
/// datacenter from .10 upward has ten addresses.
fn answer_datacenters(answer: &TestResponse) -> Vec<String> {
    let datacenter = |address: IpAddr| match address {
        IpAddr::V4(v4) if v4.octets()[3] >= 10 => format!("{}.{}x", v4.octets()[0], v4.octets()[3] / 10),
        address => address.to_string(),
    };
    let mut found: Vec<String> = answer.addresses().into_iter().map(datacenter).collect();
    found.sort();
    found.dedup();
    found
}

/// Returns the sorted addresses in an answer.
fn answer_addresses(answer: &TestResponse) -> Vec<String> {
    let mut found: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
    found.sort();
    found
}

/// Sends a query, follows CNAMEs, and returns the final response.
fn resolve_following_cnames(
    question: &TestQuery,
    send_query: &mut dyn FnMut(&TestQuery) -> TestResponse,
) -> TestResponse {
    let answer = send_query(question);
    let alias = answer.answers().iter().find_map(|line| Some(line.split_once(" CNAME ")?.1.to_owned()));
    match alias.filter(|_| answer.addresses().is_empty()) {
        Some(name) => resolve_following_cnames(&TestQuery { name, ..question.clone() }, send_query),
        None => answer,
    }
}

/// Asserts that steerdns and the peer at `addr` give each client the same answer for each name, after
/// applying `summarize`. The peer may return no address for the names in `may_be_empty`, which the import
/// reports in a remark.
fn assert_same_answers(
    server: &SimServer,
    addr: SocketAddr,
    names: &[&str],
    may_be_empty: &[&str],
    summarize: fn(&TestResponse) -> Vec<String>,
) {
    let mut worker = Worker::default();
    let (mut differences, mut distinct) = (Vec::new(), BTreeSet::new());
    for name in names.iter().chain(may_be_empty) {
        for (number, location) in client_locations().iter().enumerate() {
            let question =
                TestQuery::new(&format!("{name}."), "A").with_subnet(&format!("11.{number}.0.0/24"));
            let ours = summarize(&resolve_following_cnames(&question, &mut |query| {
                query.resolve(&server.snapshot, &mut worker, server.now)
            }));
            let theirs =
                summarize(&resolve_following_cnames(&question, &mut |query| query_peer(query, addr)));
            if theirs.is_empty() && may_be_empty.contains(name) {
                continue;
            }
            assert!(!theirs.is_empty(), "{name} {location}: no addresses from {addr}");
            distinct.insert(theirs.clone());
            if ours != theirs {
                differences.push(format!("{name} {location}: expected {theirs:?}, got {ours:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(distinct.len() > 4, "answers vary by client: {distinct:?}");
}

/// Starts gdnsd with the sample configuration `source`, and imports the same configuration.
fn start_gdnsd(
    source: &str,
    replacements: &[(&str, &str, &str)],
) -> Option<(SimServer, SocketAddr, ChildProcess, TempDir)> {
    if !are_installed(&["/usr/sbin/gdnsd"]) {
        return None;
    }
    let addr = free_port();
    let options = format!("options => {{ listen => \"{addr}\", run_dir => $DIR/run, state_dir => $DIR,");
    let replacements = [&[("config", "options => {", options.as_str())], replacements].concat();
    let directory = copy_sample_config(source, "geoip/City.mmdb", &replacements);
    let gdnsd = ChildProcess::start("/usr/sbin/gdnsd", &["-c", directory.path().to_str().unwrap(), "start"]);
    let server = import_and_start(ImportFormat::Gdnsd, &[directory.path().join("config")]);
    Some((server, addr, gdnsd, directory))
}

#[test]
fn gdnsd_import_gives_clients_the_same_datacenters() {
    // Disable gdnsd's own checks, which would fail here.
    let replacements = [
        ("config", "service_types => edge", "service_types => up"),
        ("config", "service_types => [rtmp, disk]", "service_types => up"),
    ];
    let Some((server, addr, ..)) = &start_gdnsd("gdnsd", &replacements) else { return };
    let names = ["www.example.com", "www-fra.example.com", "play.example.com", "ingest.example.com"];
    assert_same_answers(server, *addr, &names, &[], answer_datacenters);
}

#[test]
fn gdnsd_import_gives_clients_worldwide_the_same_addresses() {
    let Some((server, addr, ..)) = &start_gdnsd("gdnsd-world", &[]) else { return };
    let names = ["www", "near", "cdn", "play", "out", "spare", "even", "post", "in.post", "beside"];
    let names = names.map(|name| format!("{name}.example.com"));
    assert_same_answers(server, *addr, &names.each_ref().map(String::as_str), &[], answer_addresses);
}

/// Starts Knot with the sample configuration `source`, and imports the same configuration.
fn start_knot(source: &str) -> Option<(SimServer, SocketAddr, ChildProcess, TempDir)> {
    if !are_installed(&["/usr/sbin/knotd", "/usr/lib/x86_64-linux-gnu/knot/modules-3.2/geoip.so"]) {
        return None;
    }
    let addr = free_port();
    let listen = format!("listen: 127.0.0.1@{}\n    rundir: $DIR", addr.port());
    let directory = copy_sample_config(
        source,
        "City.mmdb",
        &[
            ("knot.conf", "listen: 127.0.0.1@5398", &listen),
            ("knot.conf", "config-file: ", "config-file: $DIR/"),
            ("knot.conf", "geodb-file: ", "geodb-file: $DIR/"),
            ("knot.conf", "storage: zones", "storage: $DIR/zones"),
            ("knot.conf", "mod-geoip:", "database:\n    storage: $DIR/db\n\nmod-geoip:"),
        ],
    );
    let config = directory.path().join("knot.conf");
    let knot = ChildProcess::start("/usr/sbin/knotd", &["-c", config.to_str().unwrap()]);
    Some((import_and_start(ImportFormat::Knot, &[config]), addr, knot, directory))
}

#[test]
fn knot_import_gives_clients_the_same_addresses() {
    let Some((server, addr, ..)) = &start_knot("knot") else { return };
    assert_same_answers(
        server,
        *addr,
        &["www.example.com", "play.example.com", "ingest.example.com"],
        &[],
        answer_datacenters,
    );
}

#[test]
fn knot_import_gives_clients_worldwide_the_same_addresses() {
    let Some((server, addr, ..)) = &start_knot("knot-world") else { return };
    // Clients in Japan get an alias to another domain.
    assert_same_answers(
        server,
        *addr,
        &["www.example.com", "in.example.com"],
        &["search.example.com"],
        answer_addresses,
    );
}

/// Starts PowerDNS with the sample configuration `source`, and imports the same configuration.
fn start_powerdns(source: &str) -> Option<(SimServer, SocketAddr, ChildProcess, TempDir)> {
    if !are_installed(&["/usr/sbin/pdns_server", "/usr/lib/x86_64-linux-gnu/pdns/libgeoipbackend.so"]) {
        return None;
    }
    let addr = free_port();
    let listen = format!(
        // Disable the security poll, which would contact the vendor.
        "security-poll-suffix=\nlocal-address=127.0.0.1\nlocal-port={}\nsocket-dir=$DIR\ncache-ttl=0\nquery-cache-ttl=0\nlaunch=",
        addr.port()
    );
    let directory = copy_sample_config(
        source,
        "City.mmdb",
        &[
            ("pdns.conf", "launch=", &listen),
            ("pdns.conf", "bind-config=", "bind-config=$DIR/"),
            ("pdns.conf", "mmdb:", "mmdb:$DIR/"),
            ("pdns.conf", "geoip-zones-file=", "geoip-zones-file=$DIR/"),
            ("named.conf", "directory \".\"", "directory \"$DIR\""),
        ],
    );
    let config = format!("--config-dir={}", directory.path().display());
    let pdns = ChildProcess::start(
        "/usr/sbin/pdns_server",
        &[config.as_str(), "--daemon=no", "--guardian=no", "--loglevel=3"],
    );
    Some((import_and_start(ImportFormat::Pdns, &[directory.path().join("pdns.conf")]), addr, pdns, directory))
}

#[test]
fn powerdns_import_gives_clients_the_same_addresses() {
    let Some((server, addr, ..)) = &start_powerdns("pdns") else { return };
    let names = ["play.example.com", "some.example.com", "ingest.example.com", "www.geo.example.org"];
    assert_same_answers(server, *addr, &names, &[], answer_datacenters);
}

#[test]
fn powerdns_import_gives_clients_worldwide_the_same_addresses() {
    let Some((server, addr, ..)) = &start_powerdns("pdns-world") else { return };
    let names = [
        "www.example.com",
        "only.example.com",
        "named.example.com",
        "dl.example.com",
        "old.example.com",
        "mapped.example.org",
        "mirror.example.org",
    ];
    assert_same_answers(server, *addr, &names, &["wild.example.org", "office.example.org"], answer_addresses);
}

/// Follows CNAMEs and returns the final addresses, or the target name if the chain leaves example.com.
fn resolve_destination(
    question: &TestQuery,
    send_query: &mut dyn FnMut(&TestQuery) -> TestResponse,
) -> Vec<String> {
    let answer = send_query(question);
    let alias = answer.answers().iter().rev().find_map(|line| Some(line.split_once(" CNAME ")?.1.to_owned()));
    match alias.filter(|_| answer.addresses().is_empty()) {
        Some(name) if name.ends_with(".example.com.") => {
            resolve_destination(&TestQuery { name, ..question.clone() }, send_query)
        }
        Some(name) => vec![name],
        None => answer_addresses(&answer),
    }
}

/// Asserts that each name resolves to the same destination for each client in steerdns and the peer. Returns
/// the number of distinct destinations.
fn assert_same_destinations(server: &SimServer, addr: SocketAddr, names: &[&str]) -> usize {
    let (mut worker, mut distinct) = (Worker::default(), BTreeSet::new());
    for (name, (number, location)) in
        names.iter().flat_map(|name| std::iter::repeat(name).zip(client_locations().into_iter().enumerate()))
    {
        let question = TestQuery::new(name, "A").with_subnet(&format!("11.{number}.0.0/24"));
        let ours = resolve_destination(&question, &mut |query| {
            query.resolve(&server.snapshot, &mut worker, server.now)
        });
        assert_eq!(
            ours,
            resolve_destination(&question, &mut |query| query_peer(query, addr)),
            "{name} {location}"
        );
        distinct.insert(ours);
    }
    distinct.len()
}

#[test]
fn gdnsd_import_gives_the_same_addresses_and_cnames_from_one_map() {
    let Some((server, addr, ..)) = &start_gdnsd("gdnsd-mixed", &[]) else { return };
    assert_eq!(
        assert_same_destinations(
            server,
            *addr,
            &["a.example.com.", "b.example.com.", "c.example.com.", "d.example.com."]
        ),
        8
    );
}

#[test]
fn powerdns_import_gives_the_same_answers_for_a_zone_in_zones_dir() {
    let Some((_, addr, _pdns, directory)) = &start_powerdns("pdns-directory") else { return };
    // PowerDNS supports `zones_dir` only since 4.8, so it serves the same zone from `domains` while the
    // import reads the directory.
    let listed = fs::read_to_string(directory.path().join("geo.yaml")).unwrap();
    let copy = copy_sample_config("pdns-directory", "City.mmdb", &[("pdns.conf", "mmdb:", "mmdb:$DIR/")]);
    fs::create_dir(copy.path().join("zd")).unwrap();
    fs::write(copy.path().join("zd/example.com.yaml"), listed.replace("domains:\n- ", "zone:\n  ")).unwrap();
    fs::write(copy.path().join("geo.yaml"), "zones_dir: /etc/powerdns/zd\n").unwrap();
    let server = import_and_start(ImportFormat::Pdns, &[copy.path().join("pdns.conf")]);
    assert_eq!(assert_same_destinations(&server, *addr, &["www.example.com."]), 3);
}

/// Imports `config`, and asserts that steerdns and the peer at `addr` have the same records at `names`.
fn assert_same_records(peer: ImportFormat, config: PathBuf, addr: SocketAddr, names: &[&str]) {
    let options = ImportOptions { default_check_port: 443, ..ImportOptions::default() };
    let imported =
        import_config(peer, &[config], local_file_system(), &options).unwrap_or_else(|diagnostics| {
            panic!("{}", render_diagnostics(&diagnostics, DiagnosticFormat::Short))
        });
    let mut texts = MemoryFiles::default();
    imported.files.iter().for_each(|(path, text)| texts.insert(path.to_str().unwrap(), text));
    let (server, mut count) = (SimServer::start(&texts).unwrap(), 0);
    let sorted = |answer: TestResponse| {
        (answer.status().starts_with("NXDOMAIN"), BTreeSet::from_iter(answer.answers()))
    };
    for name in names {
        for qtype in ["SOA", "NS", "A", "AAAA", "TXT", "MX", "SRV", "CAA", "HTTPS"] {
            let question = TestQuery::new(name, qtype);
            let theirs = sorted(query_peer(&question, addr));
            count += theirs.1.len();
            assert_eq!(
                sorted(question.resolve(&server.snapshot, &mut Worker::default(), server.now)),
                theirs,
                "{name} {qtype}"
            );
        }
    }
    assert!(count > names.len(), "the server has the zones");
}

/// Waits until a server has loaded a zone.
fn wait_for_zone(zone: &str, addr: SocketAddr) {
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    while query_peer(&TestQuery::new(zone, "SOA"), addr).answers().is_empty() {
        assert!(Instant::now() < deadline, "{addr} does not load {zone}");
        std::thread::park_timeout(Duration::from_millis(50));
    }
}

#[test]
fn bind_import_matches_the_public_view_with_a_raw_file_and_a_journal() {
    if !are_installed(&["/usr/sbin/named", "/usr/bin/named-compilezone", "/usr/bin/nsupdate"]) {
        return;
    }
    let addr = free_port();
    let port = addr.port().to_string();
    let directory = copy_sample_config(
        "bind",
        "City.mmdb",
        &[("named.conf", "5398", &port), ("named.conf", "\".\"", "\"$DIR\"")],
    );
    let output = |program: &str, args: &[&str]| {
        let output = Command::new(program).args(args).current_dir(directory.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    output(
        "/usr/bin/named-compilezone",
        &["-i", "none", "-F", "raw", "-o", "example.org.raw", "example.org", "public.zone"],
    );
    let config = directory.path().join("named.conf");
    let _named =
        ChildProcess::start("/usr/sbin/named", &["-f", "-4", "-n", "1", "-c", config.to_str().unwrap()]);
    ["example.com.", "example.org."].into_iter().for_each(|zone| wait_for_zone(zone, addr));
    let updates = "update add new.example.com. 30 A 192.0.2.7\nupdate add new.example.com. 30 TXT \"a; b\"\nsend\n\
                   update delete www.example.com. A\nupdate add www.example.com. 90 A 192.0.2.81\nupdate delete gone.example.com.\nsend\n";
    fs::write(
        directory.path().join("updates"),
        format!("server 127.0.0.1 {port}\nzone example.com\n{updates}"),
    )
    .unwrap();
    output("/usr/bin/nsupdate", &["updates"]);
    assert!(
        !fs::read_to_string(directory.path().join("public.zone")).unwrap().contains("new"),
        "the update is only in the journal"
    );
    let names = ["", "www.", "new.", "gone.", "_rtmp._tcp."]
        .map(|name| [format!("{name}example.com."), format!("{name}example.org.")]);
    assert_same_records(
        ImportFormat::Bind,
        config,
        addr,
        &names.as_flattened().iter().map(String::as_str).collect::<Vec<_>>(),
    );
}

#[test]
fn nsd_import_serves_the_same_records() {
    if !are_installed(&["/usr/sbin/nsd"]) {
        return;
    }
    let addr = free_port();
    let directory = copy_sample_config(
        "bind",
        "City.mmdb",
        &[("nsd.conf", "5398", &addr.port().to_string()), ("nsd.conf", "\".", "\"$DIR")],
    );
    let config = directory.path().join("nsd.conf");
    let _nsd = ChildProcess::start("/usr/sbin/nsd", &["-d", "-c", config.to_str().unwrap()]);
    wait_for_zone("example.com.", addr);
    assert_same_records(
        ImportFormat::Nsd,
        config,
        addr,
        &["example.com.", "www.example.com.", "_rtmp._tcp.example.com.", "new.example.com."],
    );
}
