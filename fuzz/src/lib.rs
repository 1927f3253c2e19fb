//! Fuzz targets for all external input. Each accepts arbitrary bytes and panics if steerdns misbehaves.
//!
//! ```text
//! respond      a DNS packet: the response must fit the size limit and match its query
//! master_file  a zone file, as written by an operator or a script
//! files        the configuration files and an RTT table: if they load, the result must answer queries. Or an access log
//! stream       bytes from a TCP client: only complete frames come back, and the connection closes
//! database     a GeoIP database
//! frame        an Ethernet frame from XDP: parsing stays in bounds, and the response headers are correct
//! ```

mod frames;
#[path = "../../tests/support/geo_databases.rs"]
#[allow(dead_code, clippy::duplicate_mod, reason = "shared with the tests, which also include this crate")]
mod geo_databases;

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use steerdns_config::diagnostic::SourceFile;
use steerdns_config::read::FileSystem;
use steerdns_config::tables::rtt_log::{LogLineParser, LogParseOptions, srt};
use steerdns_config::zonefile;
use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::respond::respond as answer;
use steerdns_core::authority::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns_core::authority::export::attach_zone_versions;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_core::topology::geo::database::GeoDatabase;
use steerdns_io::load::{ConfigLoader, LoadedConfig};
use steerdns_net::handler::HandlerContext;
use steerdns_net::stream::{self, ConnectionCounters, ConnectionLimits, StreamProtocol};
use steerdns_net::{deferred, listen};

pub use self::frames::fuzz_frame;

/// The maximum size of a DNS message, in bytes.
const MAX_MESSAGE_LEN: usize = 65_535;
/// The largest datagram that steerdns sends, and the size that every client accepts.
const MAX_UDP_PAYLOAD: usize = 1232;
const MIN_UDP_PAYLOAD: usize = 512;
/// Long enough that only a stuck connection reaches it.
const IO_TIMEOUT: Duration = Duration::from_secs(15);

/// A function that checks one fuzz input.
pub type FuzzTarget = fn(&[u8]);
/// All fuzz targets, by name.
pub const TARGETS: [(&str, FuzzTarget); 6] = [
    ("respond", fuzz_respond),
    ("master_file", fuzz_master_file),
    ("files", fuzz_config_files),
    ("stream", fuzz_tcp_stream),
    ("database", fuzz_geoip_database),
    ("frame", fuzz_frame),
];

const SERVER_TOML: &str = "
listen = [\"127.0.0.1:5300\"]
zones = \"zones\"
nsid = \"ns1\"
[geoip]
builtin = 'countries'
databases = [\"small.mmdb\"]
geofeeds = [\"own.csv\"]
[cookies]
secret_file = \"cookies\"
[rrl]
rate = 100
[key.test]
secret = \"MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=\"
[transfer]
allow = [\"192.0.2.0/24\", { key = \"test\" }]
";
const CLUSTERS_TOML: &str = "
[check.edge]
kind = \"tcp\"
port = 443
[policy.near]
clusters = [\"sin\", \"fra\"]
rtt = \"rtt.csv\"
[cluster.sin]
place = [1.35, 103.82]
[cluster.sin.node]
sin-1 = [\"192.0.2.11\", \"2001:db8:1::11\"]
sin-2 = { addresses = [\"192.0.2.12\", \"2001:db8:1::12\"], weight = 3 }
[cluster.fra]
place = [50.11, 8.68]
node.fra-1 = [\"198.51.100.21\", \"2001:db8:2::21\"]
";
const SERVICES_TOML: &str = "
expose = \"nodes\"
[service.play]
policy = \"near\"
check = \"edge\"
ttl = \"20s\"
https = { alpn = [\"h2\"], port = 8443 }
srv = [\"_rtmp._tcp\"]
[service.\"*.any\"]
policy = \"near\"
check = \"edge\"
ttl = \"20s\"
ipv6 = \"off\"
";
const ZONE_TEXT: &str = "
$TTL 1h
@     SOA   ns1 hostmaster ( 7 1h 15m 2w 5m ) ; a comment
@     NS    ns1
      MX    10 mail
ns1   A     192.0.2.53
      AAAA  2001:db8::53
mail  A     192.0.2.25
www   CNAME play
one   CNAME two
two   CNAME one
text  TXT   \"word\" unquoted \\\"\\255 \"; no comment\"
sub   NS    ns.sub
sub   DS    60485 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118
ns.sub A    192.0.2.54
old   DNAME new
*.w   TXT   wild
_s._tcp SRV 1 2 443 mail
svc   HTTPS 1 . alpn=h2,h3 ipv4hint=192.0.2.1
caa   CAA   0 issue \"ca.example\"
loc   LOC   42 21 54 N 71 06 18 W -24m 30m
odd   TYPE65280 \\# 4 01020304
$ORIGIN deep.live.example.com.
$GENERATE 1-3/2 h${0,3,x} A 192.0.2.$
$INCLUDE more.zone
";
const INCLUDED_ZONE_TEXT: &str = "more 60 IN TXT included\n";
const RTT_TABLE: &str = "# measured until 2027-01-15T08:00:00Z
# stale clusters: fra=2027-01-14T08:00:00Z
from,cluster,ms,networks,only_in,recent_delay_ms
203.0.113.0/24,sin,12.5,,,
AS64500,sin,18,,,
US-CA,fra,150,,,
DE,fra,9,0,,
1.35;103.82,fra,160,40,SG,
1.35;103.82,sin,10008,12,SG,timeout
AS64500;1.35;103.82,fra,210,5,SG,50
";
/// The valid version of each fuzzed file, in the order of the input.
const DEFAULT_FILES: [&str; FILE_COUNT] = [SERVER_TOML, CLUSTERS_TOML, SERVICES_TOML, ZONE_TEXT, RTT_TABLE];
const FILE_COUNT: usize = 5;
/// One log of each format that `steerdns learn` reads.
const ACCESS_LOGS: [&str; 7] = [
    "1767571200.123,203.0.113.7,sin,12500\n1767571201,2001:db8::7,fra,timeout\n",
    "Jan  5 00:00:00 lb haproxy[9]: 2026-01-05T08:00:00+08:00 203.0.113.7:52314 sin 12500\n",
    "time,client_ip,status,rtt_ms\n\"05/Jan/2026:08:00:00 +0800\",203.0.113.7,200,12.5\n",
    "203.0.113.7 - - [05/Jan/2026:08:00:00 +0800] \"GET / HTTP/1.1\" 200 5 remote_addr=203.0.113.7 rtt=12.5ms\n",
    r#"{"log":"1767571200,203.0.113.7,sin,12500\n"}"#,
    r#"{"request":{"remote_ip":"203.0.113.7"},"timestamp":1767571200000,"tcpinfo_rtt":12500}"#,
    r#"{"items":[{"remoteAddr":"203.0.113.7:5000","msRTT":12.5}]}{"error":"authentication error"}"#,
];

/// Reads a file of the in-memory configuration. `texts` replaces [`DEFAULT_FILES`].
fn read_virtual_file(path: &Path, texts: &[&[u8]; FILE_COUNT]) -> io::Result<Vec<u8>> {
    let bytes = match path.to_string_lossy().trim_start_matches("./") {
        "steerdns.toml" => texts[0],
        "zones/clusters.toml" => texts[1],
        "zones/live.example.com.toml" => texts[2],
        "zones/live.example.com.zone" => texts[3],
        name if name.ends_with("/rtt.csv") => texts[4],
        "zones/more.zone" => INCLUDED_ZONE_TEXT.as_bytes(),
        "own.csv" => b"11.0.0.0/12,SG,,,\n11.16.0.0/12,DE,,,\n",
        "cookies" => b"e5e973e5a6b2a43f48e7dc849e37bfcf\n",
        "small.mmdb" => return Ok(geo_databases::country().encode()),
        _ => return Err(ErrorKind::NotFound.into()),
    };
    Ok(bytes.to_vec())
}

/// Loads the configuration with these files. Returns `None` if it is invalid.
fn load_config(texts: &[&[u8]; FILE_COUNT]) -> Option<LoadedConfig> {
    let list_dir = |_: &Path| {
        Ok(["clusters.toml", "live.example.com.toml", "live.example.com.zone"].map(String::from).to_vec())
    };
    let file_system = FileSystem { read_file: &|path| read_virtual_file(path, texts), list_dir: &list_dir };
    ConfigLoader::from_file_system(file_system, Path::new("steerdns.toml")).load().ok()
}

/// Builds a snapshot of a loaded configuration that answers without waiting for first probes.
fn build_snapshot(loaded: LoadedConfig) -> Snapshot {
    let now = Instant::now();
    let plan = attach_zone_versions(loaded.plan, &|_| None, &|_| None, now, 1_800_000_000);
    let snapshot = Publisher::new(Arc::new(plan), &[], now).publish(now).0.expect("no initial snapshot");
    Snapshot { is_warming_up: false, ..snapshot }
}

/// The snapshot of the valid configuration, from which fuzzed queries are answered.
static SNAPSHOT: LazyLock<Snapshot> = LazyLock::new(|| {
    let texts = DEFAULT_FILES.map(str::as_bytes);
    build_snapshot(load_config(&texts).expect("the default configuration is valid"))
});

/// Passes a packet to the query handler, and asserts that any response is well-formed and matches it.
fn check_response(
    snapshot: &Snapshot,
    worker: &mut Worker,
    packet: &[u8],
    peer: IpAddr,
    transport: Transport,
) {
    let packet = &packet[..packet.len().min(MAX_MESSAGE_LEN)];
    let mut buf = vec![0xaa; MAX_MESSAGE_LEN + 2048];
    buf[..packet.len()].copy_from_slice(packet);
    let now = QueryTime { instant: Instant::now(), unix_secs: 1_800_000_000 };
    match answer(snapshot, worker, now, &mut buf, packet.len(), peer, transport) {
        ReplyAction::Send(len, _) => {
            let response = &buf[..len];
            let max_len = if transport == Transport::Tcp {
                MAX_MESSAGE_LEN
            } else if response[10..12] == [0, 0] {
                MIN_UDP_PAYLOAD
            } else {
                MAX_UDP_PAYLOAD
            };
            assert!((12..=max_len).contains(&len), "response of {len} bytes");
            assert_eq!(response[..2], packet[..2], "the ID");
            assert_eq!((response[2] & 0x80, (response[2] ^ packet[2]) & 0x79), (0x80, 0), "QR, opcode, RD");
        }
        ReplyAction::Stream(mut transfer) => {
            let mut message = vec![0; MAX_MESSAGE_LEN];
            let mut count = 0;
            while let Some(len) = transfer.write_next_message(&mut message, 1_800_000_000) {
                assert!(len > 12 && message[..2] == packet[..2]);
                count += 1;
            }
            assert!(count > 0);
        }
        ReplyAction::Drop | ReplyAction::RateLimited | ReplyAction::Defer(_) => {}
    }
}

/// Fuzzes the query handler. The first byte selects the client address and the transport.
pub fn fuzz_respond(data: &[u8]) {
    thread_local!(static WORKER: std::cell::RefCell<Worker> = std::cell::RefCell::default());
    let Some((&selector, packet)) = data.split_first() else { return };
    let peer: IpAddr = if selector & 1 == 0 {
        [192, 0, 2, selector].into()
    } else {
        Ipv4Addr::LOCALHOST.to_ipv6_mapped().into()
    };
    let transport = if selector & 2 == 0 { Transport::Udp } else { Transport::Tcp };
    WORKER.with_borrow_mut(|worker| check_response(&SNAPSHOT, worker, packet, peer, transport));
}

/// Fuzzes the zone file parser.
pub fn fuzz_master_file(data: &[u8]) {
    let text = String::from_utf8_lossy(data).into_owned();
    let source = Arc::new(SourceFile { path: "zones/live.example.com.zone".into(), text });
    let origin = Name::parse("live.example.com.", None).expect("a name");
    let mut diagnostics = Vec::new();
    let mut include = |_: &str, _: &str| {
        Ok(Arc::new(SourceFile { path: "zones/more.zone".into(), text: INCLUDED_ZONE_TEXT.into() }))
    };
    let file = zonefile::parse_zone_file(&source, &origin, &mut include, &mut diagnostics);
    assert!(file.records.iter().all(|record| record.owner.is_within(&origin)));
}

/// Fuzzes configuration loading. The input is five files separated by NUL; a missing or empty one is replaced
/// by a valid default. A sixth file is an access log, and is parsed instead of the others, which are far slower.
pub fn fuzz_config_files(data: &[u8]) {
    if let Some(log) = data.splitn(FILE_COUNT + 1, |byte| *byte == 0).nth(FILE_COUNT) {
        parse_access_log(log);
        return;
    }

    let mut texts = DEFAULT_FILES.map(str::as_bytes);
    for (text, data) in texts.iter_mut().zip(data.split(|byte| *byte == 0)) {
        if !data.is_empty() {
            *text = data;
        }
    }
    let Some(loaded) = load_config(&texts) else { return };
    let snapshot = build_snapshot(loaded);
    let packet = &valid_queries()[0];
    check_response(&snapshot, &mut Worker::default(), packet, Ipv4Addr::LOCALHOST.into(), Transport::Udp);
}

/// Reads `log` both line by line and as MediaMTX's lists of SRT connections.
fn parse_access_log(log: &[u8]) {
    let options = LogParseOptions::default();
    let mut parser = LogLineParser::new(&options);
    for line in String::from_utf8_lossy(log).split_inclusive('\n') {
        let _ = parser.parse_line(line);
    }
    let _ = parser.doubtful_rtt_name();

    let _ = srt::has_srt_list(log);
    srt::parse_srt_connections(log, |_| {}).expect("reading from memory cannot fail");
}

/// The address of a loopback TCP server for the `stream` target, started on first use.
static TCP_SERVER_ADDR: LazyLock<SocketAddr> = LazyLock::new(|| {
    let listeners = listen::bind_listeners(([127, 0, 0, 1], 0).into(), 1, 1).expect("a port");
    let (slow_path, _deferred) = deferred::slow_path_channel(1);
    let context = HandlerContext {
        snapshot_cell: Arc::new(SnapshotCell::new(SNAPSHOT.clone())),
        respond: answer,
        slow_path,
        panic_log: Arc::default(),
        stop: Arc::default(),
    };
    let counters = Arc::new(QueryCounters::new(Transport::Tcp, IpFamily::V4));
    let listeners_tcp = listeners
        .tcp
        .into_iter()
        .map(|listener| (listener, Arc::clone(&counters), StreamProtocol::Tcp))
        .collect();
    let counts = Arc::<ConnectionCounters>::default();
    thread::spawn(move || {
        stream::serve(listeners_tcp, &context, Worker::default(), ConnectionLimits::default(), counts)
            .expect("the TCP server failed");
    });
    listeners.address
});

/// Fuzzes the TCP listener. The first byte selects the chunk size in which the rest is sent.
pub fn fuzz_tcp_stream(data: &[u8]) {
    let Some((&chunk_factor, sent)) = data.split_first() else { return };
    let mut client = TcpStream::connect(*TCP_SERVER_ADDR).expect("cannot connect to the TCP server");
    client.set_nodelay(true).expect("a socket");
    client.set_read_timeout(Some(IO_TIMEOUT)).expect("a socket");
    client.set_write_timeout(Some(IO_TIMEOUT)).expect("a socket");
    let mut reader = client.try_clone().expect("a descriptor");
    let reader_thread = thread::spawn(move || {
        let mut responses = Vec::new();
        (reader.read_to_end(&mut responses).map_err(|error| error.kind()), responses)
    });
    for chunk in sent.chunks(usize::from(chunk_factor).max(1) * 64) {
        // The server closes the connection after invalid input.
        if client.write_all(chunk).is_err() {
            break;
        }
    }
    let _ = client.shutdown(Shutdown::Write);
    let (read_result, responses) = reader_thread.join().expect("the reader thread panicked");
    match read_result {
        Ok(_) => {
            let mut rest = &responses[..];
            while let Some((prefix, remainder)) = rest.split_first_chunk() {
                let len = usize::from(u16::from_be_bytes(*prefix));
                assert!(
                    (12..=remainder.len()).contains(&len),
                    "frame of {len} bytes, but {} bytes remain",
                    remainder.len()
                );
                rest = &remainder[len..];
            }
            assert!(rest.is_empty(), "incomplete frame");
        }
        Err(ErrorKind::ConnectionReset) => {}
        Err(kind) => panic!("the server neither responded nor closed the connection: {kind}"),
    }
}

/// Fuzzes the GeoIP database parser and address lookups.
pub fn fuzz_geoip_database(data: &[u8]) {
    let Ok(database) = GeoDatabase::parse("fuzz", data.to_vec()) else { return };
    for address in ["0.0.0.0", "31.2.7.9", "255.255.255.255", "::", "2001:db8::1", "ffff::"] {
        let address = address.parse().expect("an address");
        let _ = database.lookup(address);
        let _ = database.locations().lookup(address);
    }
}

/// Returns valid queries of many kinds, in wire format.
fn valid_queries() -> Vec<Vec<u8>> {
    let name = |text: &str| {
        let mut bytes = Vec::new();
        steerdns_core::dns::wire::name::encode_name(text.as_bytes(), None, &mut bytes).expect("a name");
        bytes
    };
    let query = |text: &str, qtype: u16, counts: [u8; 3], records: &[u8]| {
        let [an, ns, ar] = counts;
        let header = [0xab, 0xcd, 1, 0, 0, 1, 0, an, 0, ns, 0, ar];
        [&header[..], &name(text), &qtype.to_be_bytes(), &[0, 1], records].concat()
    };
    let opt = |options: &[u8]| [&[0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, options.len() as u8], options].concat();
    let all_options =
        [&[0, 3, 0, 0, 0, 8, 0, 7, 0, 1, 24, 0, 11, 0, 7, 0, 10, 0, 8][..], &[1; 8], &[0, 19, 0, 0]].concat();
    let soa = [&name("live.example.com.")[..], &[0, 6, 0, 1, 0, 0, 0, 0, 0, 22, 0, 0], &[0; 20]].concat();
    let tsig = b"\x04test\0\0\xfa\0\xff\0\0\0\0\0\x3d\x0bhmac-sha256\0\0\0\x6b\x49\xd2\0\x01\x2c\0\x20\x57\xed\x7a\0\x76\x50\x1a\x7b\x26\x7c\xbe\x39\x55\xcf\x49\x09\x91\xc1\x3d\xec\x7f\xca\x5c\x82\xff\x17\x02\xc0\xaf\x1c\x88\0\xab\xcd\0\0\0\0";
    vec![
        query("live.example.com.", 6, [0, 0, 0], &[]),
        query("play.live.example.com.", 1, [0, 0, 1], &opt(&all_options)),
        query("_rtmp._tcp.play.live.example.com.", 33, [0, 0, 1], &opt(&[])),
        query("play.live.example.com.", 65, [0, 0, 1], &opt(&[])),
        query("q.any.live.example.com.", 28, [0, 0, 0], &[]),
        query("www.live.example.com.", 1, [0, 0, 0], &[]),
        query("x.old.live.example.com.", 1, [0, 0, 0], &[]),
        query("x.sub.live.example.com.", 1, [0, 0, 0], &[]),
        query("one.live.example.com.", 255, [0, 0, 0], &[]),
        query("live.example.com.", 252, [0, 0, 0], &[]),
        query("live.example.com.", 251, [0, 1, 0], &soa),
        query("live.example.com.", 6, [0, 0, 1], tsig),
        [&[0xab, 0xcd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1][..], &opt(&[0, 10, 0, 8, 1, 1, 1, 1, 1, 1, 1, 1])]
            .concat(),
    ]
}

/// Returns the seed corpus of the named fuzz target: valid inputs of each kind.
pub fn seed_inputs(target: &str) -> Vec<Vec<u8>> {
    let with_selector = |first: u8, data: &[u8]| [&[first], data].concat();
    match target {
        "respond" => valid_queries()
            .iter()
            .flat_map(|packet| [with_selector(0, packet), with_selector(3, packet)])
            .collect(),
        "master_file" => vec![ZONE_TEXT.into(), INCLUDED_ZONE_TEXT.into()],
        "files" => {
            let mut seeds = vec![DEFAULT_FILES.join("\0")];
            for (index, text) in DEFAULT_FILES.iter().enumerate() {
                seeds.push(format!("{}{text}", "\0".repeat(index)));
            }
            for log in ACCESS_LOGS {
                seeds.push(format!("{}{log}", "\0".repeat(FILE_COUNT)));
            }
            seeds.into_iter().map(String::into_bytes).collect()
        }
        "stream" => {
            let frame = |packet: &Vec<u8>| [&(packet.len() as u16).to_be_bytes()[..], packet].concat();
            let frames: Vec<Vec<u8>> = valid_queries().iter().map(frame).collect();
            let pipelined = with_selector(1, &frames.concat());
            frames.iter().map(|frame| with_selector(0, frame)).chain([pipelined]).collect()
        }
        "frame" => frames::seed_frames(&valid_queries()[0]),
        "database" => vec![
            geo_databases::city().encode(),
            geo_databases::country().encode(),
            geo_databases::asn().encode(),
            geo_databases::enterprise().encode(),
        ],
        other => panic!("unknown fuzz target {other}"),
    }
}
