//! An in-memory server for tests that build raw packets and check responses byte by byte.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::transfer::ZoneTransfer;
use steerdns_core::authority::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::dns::wire::name;

use super::dns_client::type_number;
use super::message::{ParsedMessage, ParsedRecord, parse_edns_options};
use super::sim_server::{MemoryFiles, SimServer};

/// The wall-clock time of these tests, as Unix time.
pub(crate) const NOW_SECS: u64 = 1_800_000_000;
/// The decoded secret of `[key.test]`.
pub(crate) const TSIG_SECRET: &[u8] = b"12345678901234567890123456789012";
/// The DNS cookie secret, from RFC 9018 Appendix A.
pub(crate) const COOKIE_SECRET: &str = "e5e973e5a6b2a43f48e7dc849e37bfcf";

const SERVER_TOML: &str = "
listen = [\"127.0.0.1:5300\"]
zones = \"zones\"
nsid = \"ns1\"
[geoip]
builtin = 'countries'
databases = [\"test-country.mmdb\"]
geofeeds = [\"own.csv\"]
[explain]
allow = []
[cookies]
secret_file = \"cookies\"
[key.test]
secret = \"MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=\"
[key.\"wide\"]
algorithm = \"hmac-sha512\"
secret = \"MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=\"
[transfer]
allow = [\"192.0.2.7\", { key = \"test\" }, { key = \"wide\" }]
";

/// A minimal steerdns.toml, with a small GeoIP database that loads quickly.
const MINIMAL_SERVER_TOML: &str = "
listen = [\"127.0.0.1:5300\"]
zones = \"zones\"
geoip = { builtin = 'countries', databases = [\"test-country.mmdb\"] }
";

const CLUSTERS_TOML: &str = "
[check.edge]
kind = \"tcp\"
port = 443
[policy.near]
clusters = [\"sin\", \"fra\"]
[policy.fra]
clusters = [\"fra\"]
[cluster.sin]
place = [1.35, 103.82]
[cluster.sin.node]
sin-1 = [\"192.0.2.11\", \"2001:db8:1::11\"]
sin-2 = [\"192.0.2.12\", \"2001:db8:1::12\"]
[cluster.fra]
place = [50.11, 8.68]
[cluster.fra.node]
fra-1 = [\"198.51.100.21\", \"2001:db8:2::21\"]
";

const SERVICES_TOML: &str = "
[service.play]
policy = \"near\"
check = \"edge\"
ttl = \"20s\"
[service.\"*.any\"]
policy = \"near\"
check = \"edge\"
ttl = \"20s\"
[service.last]
policy = \"fra\"
check = \"edge\"
ttl = \"20s\"
";

const ZONE_TEXT: &str = "
$TTL 1h
@     SOA   ns1 hostmaster 7 1h 15m 2w 5m
@     NS    ns1
@     NS    ns.elsewhere.org.
@     MX    10 mail
ns1   A     192.0.2.53
ns1   AAAA  2001:db8::53
mail  A     192.0.2.25
www   CNAME play
out   CNAME www.example.org.
here  CNAME mail
gone  CNAME nothing
one   CNAME two
two   CNAME one
text  TXT   \"word\"
sub   NS    ns.sub
sub   NS    ns.elsewhere.org.
ns.sub A    192.0.2.54
old   DNAME new
x.new A     192.0.2.80
_s._tcp SRV 1 2 443 mail
a.b.c TXT   \"deep\"
";

/// An in-memory server that answers raw packets from one client.
pub(crate) struct PacketServer {
    pub(crate) sim: SimServer,
    worker: Worker,
    /// The client's address.
    pub(crate) peer: IpAddr,
    /// The transport.
    pub(crate) transport: Transport,
    /// The wall-clock time.
    pub(crate) unix_secs: u64,
}

/// A response, both in wire format and parsed.
#[derive(Clone, Debug)]
pub(crate) struct RawResponse {
    pub(crate) bytes: Vec<u8>,
    pub(crate) message: ParsedMessage,
    /// The EDNS options, as code and data.
    pub(crate) options: Vec<(u16, Vec<u8>)>,
}

/// Returns the default test configuration: one zone, three services and two clusters.
pub(crate) fn default_config() -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert("steerdns.toml", SERVER_TOML);
    files.insert("own.csv", "11.0.0.0/12,SG,,,\n11.16.0.0/12,DE,,,\n2a01::/32,DE,,,\n");
    files.insert("cookies", &format!("{COOKIE_SECRET}\n"));
    files.insert("zones/clusters.toml", CLUSTERS_TOML);
    files.insert("zones/live.example.com.toml", SERVICES_TOML);
    files.insert("zones/live.example.com.zone", ZONE_TEXT);
    files
}

impl PacketServer {
    /// Creates a server with the default configuration and all nodes up. The configuration is compiled once
    /// for all tests.
    pub(crate) fn new() -> PacketServer {
        static PLAN: LazyLock<Arc<Plan>> = LazyLock::new(|| {
            SimServer::start(&default_config())
                .unwrap_or_else(|diagnostics| panic!("{diagnostics}"))
                .snapshot
                .plan
        });
        PacketServer::from_sim(SimServer::from_plan(Arc::clone(&PLAN)))
    }

    /// Creates a server with the default configuration and `lines` appended to its zone file.
    pub(crate) fn with_records(lines: &str) -> PacketServer {
        let mut files = default_config();
        files.append("zones/live.example.com.zone", lines);
        PacketServer::from_config(&files)
    }

    /// Creates a server with one zone file and no services.
    pub(crate) fn from_zone(origin: &str, text: &str) -> PacketServer {
        let mut files = MemoryFiles::default();
        files.insert("steerdns.toml", MINIMAL_SERVER_TOML);
        files.insert(&format!("zones/{origin}zone"), text);
        PacketServer::from_config(&files)
    }

    /// Creates a server with this configuration and all nodes up.
    pub(crate) fn from_config(files: &MemoryFiles) -> PacketServer {
        PacketServer::from_sim(SimServer::start(files).unwrap_or_else(|diagnostics| panic!("{diagnostics}")))
    }

    /// Wraps a simulated server, and brings all its nodes up.
    pub(crate) fn from_sim(mut sim: SimServer) -> PacketServer {
        sim.bring_all_up();
        let peer = "192.0.2.200".parse().unwrap();
        PacketServer { sim, worker: Worker::default(), peer, transport: Transport::Udp, unix_secs: NOW_SECS }
    }

    /// Switches the client to TCP.
    pub(crate) fn over_tcp(mut self) -> PacketServer {
        self.transport = Transport::Tcp;
        self
    }

    /// Returns the state of the worker thread.
    pub(crate) fn worker_mut(&mut self) -> &mut Worker {
        &mut self.worker
    }

    /// Passes a packet to the query handler. Returns its result and the entire response buffer.
    pub(crate) fn handle_packet(&mut self, packet: &[u8]) -> (ReplyAction, Vec<u8>) {
        let mut buf = vec![0xaa; 70_000];
        buf[..packet.len()].copy_from_slice(packet);
        let now = QueryTime { instant: self.sim.now, unix_secs: self.unix_secs };
        let PacketServer { sim, worker, peer, transport, .. } = self;
        let reply = respond(&sim.snapshot, worker, now, &mut buf, packet.len(), *peer, *transport);
        (reply, buf)
    }

    /// Returns the response to a packet, or `None` if it is dropped or rate limited.
    pub(crate) fn send_packet(&mut self, packet: &[u8]) -> Option<RawResponse> {
        match self.handle_packet(packet) {
            (ReplyAction::Drop | ReplyAction::RateLimited, _) => None,
            (ReplyAction::Send(len, _), buf) => Some(RawResponse::parse(&buf[..len])),
            (reply, _) => panic!("{reply:?}"),
        }
    }

    /// Returns the response to a query of class IN without EDNS.
    pub(crate) fn query(&mut self, name: &str, qtype: &str) -> RawResponse {
        self.send_packet(&encode_query(name, qtype)).unwrap()
    }

    /// Starts the zone transfer that a packet requests. Panics if the server responds otherwise.
    pub(crate) fn start_transfer(&mut self, packet: &[u8]) -> Box<ZoneTransfer> {
        match self.handle_packet(packet) {
            (ReplyAction::Stream(transfer), _) => transfer,
            (ReplyAction::Send(len, _), buf) => panic!("{}", RawResponse::parse(&buf[..len]).message),
            (reply, _) => panic!("{reply:?}"),
        }
    }
}

impl RawResponse {
    /// Parses a response. Panics if it is malformed.
    pub(crate) fn parse(bytes: &[u8]) -> RawResponse {
        let message = ParsedMessage::parse(bytes).unwrap_or_else(|error| panic!("{error}: {bytes:02x?}"));
        RawResponse { bytes: bytes.to_vec(), message, options: parse_edns_options(bytes) }
    }

    /// Returns the data of the EDNS option with this code.
    pub(crate) fn edns_option(&self, code: u16) -> Option<&[u8]> {
        self.options.iter().find(|(other, _)| *other == code).map(|(_, bytes)| &bytes[..])
    }

    /// Returns the RCODE and the record counts of the answer, authority and additional sections.
    pub(crate) fn rcode_and_counts(&self) -> (u16, usize, usize, usize) {
        let ParsedMessage { rcode, answer, authority, additional, .. } = &self.message;
        (*rcode, answer.len(), authority.len(), additional.len())
    }

    /// Returns the record types in the answer section, in ascending order.
    pub(crate) fn answer_types(&self) -> Vec<u16> {
        let mut types: Vec<u16> = self.message.answer.iter().map(|rr| rr.rtype).collect();
        types.sort_unstable();
        types
    }

    /// Returns the record of this type in the answer section. Panics unless there is exactly one.
    pub(crate) fn single_answer(&self, rtype: &str) -> &ParsedRecord {
        let rtype = type_number(rtype);
        let mut matching = self.message.answer.iter().filter(|rr| rr.rtype == rtype);
        let record = matching.next().unwrap_or_else(|| panic!("no {rtype}: {}", self.message));
        assert!(matching.next().is_none(), "{}", self.message);
        record
    }

    /// Formats each record of a section as `owner TTL TYPE`, with a numeric type.
    pub(crate) fn summarize_section(section: &std::collections::BTreeSet<ParsedRecord>) -> Vec<String> {
        let format_record = |rr: &ParsedRecord| {
            let owner = name::Name::from_wire(&rr.owner).unwrap();
            format!("{owner} {} {}", rr.ttl_secs, rr.rtype)
        };
        section.iter().map(format_record).collect()
    }
}

/// Encodes a domain name in wire format.
pub(crate) fn encode_name(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    name::encode_name(text.as_bytes(), None, &mut bytes).unwrap();
    bytes
}

/// Encodes an entry of the question section.
pub(crate) fn encode_question(qname: &str, qtype: &str, class: u16) -> Vec<u8> {
    [&encode_name(qname)[..], &type_number(qtype).to_be_bytes(), &class.to_be_bytes()].concat()
}

/// Encodes a header with the ID 0xabcd, these flags and the four section counts.
pub(crate) fn encode_header(flags: u16, counts: [u16; 4]) -> Vec<u8> {
    let fields = [0xabcd, flags].into_iter().chain(counts);
    fields.flat_map(u16::to_be_bytes).collect()
}

/// Encodes a query of class IN without EDNS.
pub(crate) fn encode_query(qname: &str, qtype: &str) -> Vec<u8> {
    [encode_header(0, [1, 0, 0, 0]), encode_question(qname, qtype, 1)].concat()
}

/// Encodes a query of class IN, followed by the encoded OPT record `opt`.
pub(crate) fn encode_edns_query(qname: &str, qtype: &str, opt: &[u8]) -> Vec<u8> {
    [&encode_header(0, [1, 0, 0, 1]), &encode_question(qname, qtype, 1), opt].concat()
}

/// Encodes an OPT record. `options` are pairs of code and data.
pub(crate) fn encode_opt(payload_size: u16, version: u8, flags: u16, options: &[(u16, &[u8])]) -> Vec<u8> {
    let option = |(code, bytes): &(u16, &[u8])| {
        [&code.to_be_bytes()[..], &(bytes.len() as u16).to_be_bytes(), bytes].concat()
    };
    let options: Vec<u8> = options.iter().flat_map(option).collect();
    let [high, low] = payload_size.to_be_bytes();
    let [flags_high, flags_low] = flags.to_be_bytes();
    let [len_high, len_low] = (options.len() as u16).to_be_bytes();
    let fixed = [0, 0, 41, high, low, 0, version, flags_high, flags_low, len_high, len_low];
    [&fixed[..], &options].concat()
}

/// Encodes an OPT record with a payload size of 1232 and no flags or options.
pub(crate) fn default_opt() -> Vec<u8> {
    encode_opt(1232, 0, 0, &[])
}
