//! Compares imported files with the original servers: the same questions from clients of all countries get the same addresses.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::ask::{Answer, Question};
use crate::support::ports::free_port;
use crate::support::programs::{Program, found};
use crate::support::world::{Files, World};
use maxminddb_writer::Database;
use maxminddb_writer::paths::IpAddrWithMask;
use serde_json::json;
use steerdns::files::diagnostic::render::{DiagnosticFormat, render_diagnostics as shown};
use steerdns::files::import::{ImportFormat, ImportOptions, import_config};
use steerdns::io::load::disk::local_file_system;
use steerdns::places::geo::countries;
use steerdns::places::geo::location::Country;
use steerdns::serving::answer::worker::Worker;
use tempfile::TempDir;

/// Subdivisions (ISO 3166-2) for more clients, which follow those of countries in the database.
const REGIONS: [&str; 4] = ["US-CA", "US-TX", "CA-QC", "BR-SP"];
/// The time within which a server must answer.
const READY_WITHIN: Duration = Duration::from_secs(40);

/// All clients by place: the first has 11.0.0.0/16, the next 11.1.0.0/16, and so on.
fn clients() -> Vec<String> {
    let codes = ('A'..='Z').flat_map(|first| ('A'..='Z').map(move |second| format!("{first}{second}")));
    let countries = codes.filter(|code| countries::is_known_country(&Country::parse(code).unwrap()));
    countries.chain(REGIONS.map(String::from)).collect()
}

/// A database with these clients, in MaxMind's format.
fn database() -> Vec<u8> {
    let mut database = Database::default();
    database.metadata.binary_format_major_version = 2;
    database.metadata.database_type = "GeoIP2-City".into();
    database.metadata.build_epoch = 1_750_000_000;
    for (number, place) in (0..).zip(clients()) {
        let (code, region) = place.split_once('-').unwrap_or((&place, ""));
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

/// A copy of a source with a database, and with replacements in some files.
fn copied(source: &str, database_at: &str, words: &[(&str, &str, &str)]) -> TempDir {
    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap() {
            let path = entry.unwrap().path();
            let to = to.join(path.file_name().unwrap());
            if path.is_dir() { copy(&path, &to) } else { _ = fs::copy(&path, to).unwrap() }
        }
    }
    let directory = tempfile::tempdir().unwrap();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/import").join(source), directory.path());
    fs::create_dir_all(directory.path().join(database_at).parent().unwrap()).unwrap();
    fs::write(directory.path().join(database_at), database()).unwrap();
    for (file, from, to) in words {
        let path = directory.path().join(file);
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{file} has no `{from}`");
        fs::write(path, text.replace(from, &to.replace("$DIR", directory.path().to_str().unwrap()))).unwrap();
    }
    directory
}

/// The imported world, with all nodes up.
fn ours(peer: ImportFormat, files: &[PathBuf]) -> World {
    let imported = import_config(
        peer,
        files,
        local_file_system(),
        &ImportOptions { current_dir: "/".into(), default_check_port: 443, ..ImportOptions::default() },
    );
    let imported = imported.unwrap_or_else(|issues| panic!("{}", shown(&issues, DiagnosticFormat::Short)));
    let mut texts = Files::default();
    imported.files.iter().for_each(|(path, text)| texts.put(path.to_str().unwrap(), text));
    let mut world = World::start(&texts).unwrap();
    assert_eq!(world.geography.databases.len(), 1, "both look addresses up in the same database");
    world.all_up();
    world
}

/// The answer of a server, which may still be starting.
fn theirs(question: &Question, at: SocketAddr) -> Answer {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    socket.connect(at).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    let until = Instant::now() + READY_WITHIN;
    let mut buf = [0; 4096];
    loop {
        let _ = socket.send(&question.octets());
        if let Ok(len) = socket.recv(&mut buf) {
            return Answer::read(&buf[..len], None);
        }
        assert!(Instant::now() < until, "{at} does not answer");
        // Before the server listens, the query is refused at once.
        std::thread::park_timeout(Duration::from_millis(50));
    }
}

/// The datacentres in an answer, regardless of the chosen nodes. In the sources, those from .10 on have ten addresses each.
fn datacentres(answer: &Answer) -> Vec<String> {
    let of = |address: IpAddr| match address {
        IpAddr::V4(v4) if v4.octets()[3] >= 10 => format!("{}.{}x", v4.octets()[0], v4.octets()[3] / 10),
        address => address.to_string(),
    };
    let mut found: Vec<String> = answer.addresses().into_iter().map(of).collect();
    found.sort();
    found.dedup();
    found
}

/// The addresses of an answer.
fn addresses(answer: &Answer) -> Vec<String> {
    let mut found: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
    found.sort();
    found
}

/// An answer, and for a CNAME the answer for its target.
fn followed(question: &Question, ask: &mut dyn FnMut(&Question) -> Answer) -> Answer {
    let answer = ask(question);
    let alias = answer.answers().iter().find_map(|line| Some(line.split_once(" CNAME ")?.1.to_owned()));
    match alias.filter(|_| answer.addresses().is_empty()) {
        Some(name) => followed(&Question { name, ..question.clone() }, ask),
        None => answer,
    }
}

/// Compares both answers for each name and client. Names in `told` have no answer here, and a remark of the import says so.
fn same(world: &World, at: SocketAddr, names: &[&str], told: &[&str], seen: fn(&Answer) -> Vec<String>) {
    let mut worker = Worker::default();
    let (mut differ, mut met) = (Vec::new(), BTreeSet::new());
    for name in names.iter().chain(told) {
        for (number, place) in clients().iter().enumerate() {
            let question = Question::new(&format!("{name}."), "A").subnet(&format!("11.{number}.0.0/24"));
            let our =
                seen(&followed(&question, &mut |asked| asked.ask(&world.snapshot, &mut worker, world.now)));
            let their = seen(&followed(&question, &mut |asked| theirs(asked, at)));
            if their.is_empty() && told.contains(name) {
                continue;
            }
            assert!(!their.is_empty(), "{name} {place}: nothing comes from {at}");
            met.insert(their.clone());
            if our != their {
                differ.push(format!("{name} {place}: {their:?}, and here {our:?}"));
            }
        }
    }
    assert!(differ.is_empty(), "{}", differ.join("\n"));
    assert!(met.len() > 4, "clients are told apart: {met:?}");
}

/// Starts gdnsd with a source, and imports the same source.
fn gdnsd(source: &str, words: &[(&str, &str, &str)]) -> Option<(World, SocketAddr, Program, TempDir)> {
    if !found(&["/usr/sbin/gdnsd"]) {
        return None;
    }
    let at = free_port();
    let options = format!("options => {{ listen => \"{at}\", run_dir => $DIR/run, state_dir => $DIR,");
    let words = [&[("config", "options => {", options.as_str())], words].concat();
    let directory = copied(source, "geoip/City.mmdb", &words);
    let gdnsd = Program::start("/usr/sbin/gdnsd", &["-c", directory.path().to_str().unwrap(), "start"]);
    let world = ours(ImportFormat::Gdnsd, &[directory.path().join("config")]);
    Some((world, at, gdnsd, directory))
}

#[test]
fn gdnsds_clients_get_the_same_datacentres() {
    // Disables gdnsd's own checks, which would fail here.
    let words = [
        ("config", "service_types => edge", "service_types => up"),
        ("config", "service_types => [rtmp, disk]", "service_types => up"),
    ];
    let Some((world, at, ..)) = &gdnsd("gdnsd", &words) else { return };
    let names = ["www.example.com", "www-fra.example.com", "play.example.com", "ingest.example.com"];
    same(world, *at, &names, &[], datacentres);
}

#[test]
fn gdnsds_clients_all_over_the_world_get_the_same_addresses() {
    let Some((world, at, ..)) = &gdnsd("gdnsd-world", &[]) else { return };
    let names = ["www", "near", "cdn", "play", "out", "spare", "even", "post", "in.post", "beside"];
    let names = names.map(|name| format!("{name}.example.com"));
    same(world, *at, &names.each_ref().map(String::as_str), &[], addresses);
}

/// Starts Knot with a source, and imports the same source.
fn knot(source: &str) -> Option<(World, SocketAddr, Program, TempDir)> {
    if !found(&["/usr/sbin/knotd", "/usr/lib/x86_64-linux-gnu/knot/modules-3.2/geoip.so"]) {
        return None;
    }
    let at = free_port();
    let own = format!("listen: 127.0.0.1@{}\n    rundir: $DIR", at.port());
    let directory = copied(
        source,
        "City.mmdb",
        &[
            ("knot.conf", "listen: 127.0.0.1@5398", &own),
            ("knot.conf", "config-file: ", "config-file: $DIR/"),
            ("knot.conf", "geodb-file: ", "geodb-file: $DIR/"),
            ("knot.conf", "storage: zones", "storage: $DIR/zones"),
            ("knot.conf", "mod-geoip:", "database:\n    storage: $DIR/db\n\nmod-geoip:"),
        ],
    );
    let config = directory.path().join("knot.conf");
    let knot = Program::start("/usr/sbin/knotd", &["-c", config.to_str().unwrap()]);
    Some((ours(ImportFormat::Knot, &[config]), at, knot, directory))
}

#[test]
fn knots_clients_get_the_same_addresses() {
    let Some((world, at, ..)) = &knot("knot") else { return };
    same(world, *at, &["www.example.com", "play.example.com", "ingest.example.com"], &[], datacentres);
}

#[test]
fn knots_clients_all_over_the_world_get_the_same_addresses() {
    let Some((world, at, ..)) = &knot("knot-world") else { return };
    // Clients in Japan get an alias to another domain.
    same(world, *at, &["www.example.com", "in.example.com"], &["search.example.com"], addresses);
}

/// Starts PowerDNS with a source, and imports the same source.
fn powerdns(source: &str) -> Option<(World, SocketAddr, Program, TempDir)> {
    if !found(&["/usr/sbin/pdns_server", "/usr/lib/x86_64-linux-gnu/pdns/libgeoipbackend.so"]) {
        return None;
    }
    let at = free_port();
    let listen = format!(
        // Without its security poll, which would contact the makers.
        "security-poll-suffix=\nlocal-address=127.0.0.1\nlocal-port={}\nsocket-dir=$DIR\ncache-ttl=0\nquery-cache-ttl=0\nlaunch=",
        at.port()
    );
    let directory = copied(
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
    let pdns = Program::start(
        "/usr/sbin/pdns_server",
        &[config.as_str(), "--daemon=no", "--guardian=no", "--loglevel=3"],
    );
    Some((ours(ImportFormat::Pdns, &[directory.path().join("pdns.conf")]), at, pdns, directory))
}

#[test]
fn powerdns_clients_get_the_same_addresses() {
    let Some((world, at, ..)) = &powerdns("pdns") else { return };
    let names = ["play.example.com", "some.example.com", "ingest.example.com", "www.geo.example.org"];
    same(world, *at, &names, &[], datacentres);
}

#[test]
fn powerdns_clients_all_over_the_world_get_the_same_addresses() {
    let Some((world, at, ..)) = &powerdns("pdns-world") else { return };
    let names = [
        "www.example.com",
        "only.example.com",
        "named.example.com",
        "dl.example.com",
        "old.example.com",
        "mapped.example.org",
        "mirror.example.org",
    ];
    same(world, *at, &names, &["wild.example.org", "office.example.org"], addresses);
}

/// The addresses that a client gets, or the name in another domain to which CNAMEs lead it.
fn reached(question: &Question, ask: &mut dyn FnMut(&Question) -> Answer) -> Vec<String> {
    let answer = ask(question);
    let alias = answer.answers().iter().rev().find_map(|line| Some(line.split_once(" CNAME ")?.1.to_owned()));
    match alias.filter(|_| answer.addresses().is_empty()) {
        Some(name) if name.ends_with(".example.com.") => reached(&Question { name, ..question.clone() }, ask),
        Some(name) => vec![name],
        None => addresses(&answer),
    }
}

/// Compares where each name leads each client, and returns how many different answers there were.
fn same_reach(world: &World, at: SocketAddr, names: &[&str]) -> usize {
    let (mut worker, mut met) = (Worker::default(), BTreeSet::new());
    for (name, (number, place)) in
        names.iter().flat_map(|name| std::iter::repeat(name).zip(clients().into_iter().enumerate()))
    {
        let question = Question::new(name, "A").subnet(&format!("11.{number}.0.0/24"));
        let our = reached(&question, &mut |asked| asked.ask(&world.snapshot, &mut worker, world.now));
        assert_eq!(our, reached(&question, &mut |asked| theirs(asked, at)), "{name} {place}");
        met.insert(our);
    }
    met.len()
}

#[test]
fn gdnsds_clients_get_the_same_addresses_and_names_from_one_map() {
    let Some((world, at, ..)) = &gdnsd("gdnsd-mixed", &[]) else { return };
    assert_eq!(
        same_reach(world, *at, &["a.example.com.", "b.example.com.", "c.example.com.", "d.example.com."]),
        8
    );
}

#[test]
fn powerdns_clients_get_the_same_from_a_zone_of_zones_dir() {
    let Some((_, at, _pdns, directory)) = &powerdns("pdns-directory") else { return };
    // PowerDNS knows `zones_dir` from 4.8 on: it serves the same zone from `domains`, and the import reads the directory.
    let listed = fs::read_to_string(directory.path().join("geo.yaml")).unwrap();
    let copy = copied("pdns-directory", "City.mmdb", &[("pdns.conf", "mmdb:", "mmdb:$DIR/")]);
    fs::create_dir(copy.path().join("zd")).unwrap();
    fs::write(copy.path().join("zd/example.com.yaml"), listed.replace("domains:\n- ", "zone:\n  ")).unwrap();
    fs::write(copy.path().join("geo.yaml"), "zones_dir: /etc/powerdns/zd\n").unwrap();
    let world = ours(ImportFormat::Pdns, &[copy.path().join("pdns.conf")]);
    assert_eq!(same_reach(&world, *at, &["www.example.com."]), 3);
}

/// Waits until a server has loaded the zones, and asserts that the imported files have the same records at these names.
fn same_records(peer: ImportFormat, config: PathBuf, at: SocketAddr, names: &[&str]) {
    let options = ImportOptions { default_check_port: 443, ..ImportOptions::default() };
    let imported = import_config(peer, &[config], local_file_system(), &options)
        .unwrap_or_else(|issues| panic!("{}", shown(&issues, DiagnosticFormat::Short)));
    let mut texts = Files::default();
    imported.files.iter().for_each(|(path, text)| texts.put(path.to_str().unwrap(), text));
    let (world, mut count) = (World::start(&texts).unwrap(), 0);
    let sorted =
        |answer: Answer| (answer.status().starts_with("NXDOMAIN"), BTreeSet::from_iter(answer.answers()));
    for name in names {
        for kind in ["SOA", "NS", "A", "AAAA", "TXT", "MX", "SRV", "CAA", "HTTPS"] {
            let question = Question::new(name, kind);
            let their = sorted(theirs(&question, at));
            count += their.1.len();
            assert_eq!(
                sorted(question.ask(&world.snapshot, &mut Worker::default(), world.now)),
                their,
                "{name} {kind}"
            );
        }
    }
    assert!(count > names.len(), "the server has the zones");
}

/// Waits until a server has loaded a zone.
fn await_zone(zone: &str, at: SocketAddr) {
    let until = Instant::now() + READY_WITHIN;
    while theirs(&Question::new(zone, "SOA"), at).answers().is_empty() {
        assert!(Instant::now() < until, "{at} does not load {zone}");
        std::thread::park_timeout(Duration::from_millis(50));
    }
}

#[test]
fn binds_public_view_is_the_same_with_a_raw_file_and_a_journal() {
    if !found(&["/usr/sbin/named", "/usr/bin/named-compilezone", "/usr/bin/nsupdate"]) {
        return;
    }
    let at = free_port();
    let port = at.port().to_string();
    let directory =
        copied("bind", "City.mmdb", &[("named.conf", "5398", &port), ("named.conf", "\".\"", "\"$DIR\"")]);
    let run = |program: &str, words: &[&str]| {
        let run = Command::new(program).args(words).current_dir(directory.path()).output().unwrap();
        assert!(run.status.success(), "{run:?}");
    };
    run(
        "/usr/bin/named-compilezone",
        &["-i", "none", "-F", "raw", "-o", "example.org.raw", "example.org", "public.zone"],
    );
    let config = directory.path().join("named.conf");
    let _named = Program::start("/usr/sbin/named", &["-f", "-4", "-n", "1", "-c", config.to_str().unwrap()]);
    ["example.com.", "example.org."].into_iter().for_each(|zone| await_zone(zone, at));
    let updates = "update add new.example.com. 30 A 192.0.2.7\nupdate add new.example.com. 30 TXT \"a; b\"\nsend\n\
                   update delete www.example.com. A\nupdate add www.example.com. 90 A 192.0.2.81\nupdate delete gone.example.com.\nsend\n";
    fs::write(
        directory.path().join("updates"),
        format!("server 127.0.0.1 {port}\nzone example.com\n{updates}"),
    )
    .unwrap();
    run("/usr/bin/nsupdate", &["updates"]);
    assert!(
        !fs::read_to_string(directory.path().join("public.zone")).unwrap().contains("new"),
        "the journal alone has it"
    );
    let names = ["", "www.", "new.", "gone.", "_rtmp._tcp."]
        .map(|name| [format!("{name}example.com."), format!("{name}example.org.")]);
    same_records(
        ImportFormat::Bind,
        config,
        at,
        &names.as_flattened().iter().map(String::as_str).collect::<Vec<_>>(),
    );
}

#[test]
fn nsds_zones_are_the_same() {
    if !found(&["/usr/sbin/nsd"]) {
        return;
    }
    let at = free_port();
    let directory = copied(
        "bind",
        "City.mmdb",
        &[("nsd.conf", "5398", &at.port().to_string()), ("nsd.conf", "\".", "\"$DIR")],
    );
    let config = directory.path().join("nsd.conf");
    let _nsd = Program::start("/usr/sbin/nsd", &["-d", "-c", config.to_str().unwrap()]);
    await_zone("example.com.", at);
    same_records(
        ImportFormat::Nsd,
        config,
        at,
        &["example.com.", "www.example.com.", "_rtmp._tcp.example.com.", "new.example.com."],
    );
}
