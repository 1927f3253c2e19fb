//! Sends mutated queries, like those from attackers and buggy software. Every response must fit the size
//! limit, match its query, and be parsable by our own parser, by hickory-proto and (for a sample) by
//! dnspython.
//!
//! `STEERDNS_LONG=1` sends 50 million queries instead of 100,000.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::thread;

use crate::support::packet_server::{
    NOW_SECS, PacketServer, RawResponse, default_config, default_opt, encode_edns_query, encode_header,
    encode_name, encode_opt, encode_query, encode_question,
};
use crate::support::peers::find_dnspython;
use crate::support::seeded_rng::SeededRng;
use hickory_proto::op::Message;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport};
use steerdns_core::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};

const QUERY_COUNT: usize = 100_000;
const QUERY_COUNT_LONG: usize = 50_000_000;
/// hickory-proto parses one in this many responses; in a long run, one in 40.
const HICKORY_INTERVAL: usize = 15;
/// The number of responses that dnspython parses.
const DNSPYTHON_SAMPLES: usize = 5_000;
/// The largest datagram that the server sends.
const UDP_PAYLOAD_MAX: usize = 1232;

const NAMES: [&str; 19] = [
    "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb.\
     ccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccc.ddddddddddddddddddddddddddddddddddddddddd.live.example.com.",
    "live.example.com.",
    "play.live.example.com.",
    "q.any.live.example.com.",
    "last.live.example.com.",
    "www.live.example.com.",
    "one.live.example.com.",
    "out.live.example.com.",
    "x.old.live.example.com.",
    "x.sub.live.example.com.",
    "ns.sub.live.example.com.",
    "nothing.live.example.com.",
    "b.c.live.example.com.",
    "sin.live.example.com.",
    "sin-1.sin.live.example.com.",
    "_rtmp._tcp.play.live.example.com.",
    "version.bind.",
    "example.org.",
    ".",
];
const TYPES: [&str; 20] = [
    "A",
    "AAAA",
    "NS",
    "SOA",
    "MX",
    "TXT",
    "CNAME",
    "DNAME",
    "SRV",
    "HTTPS",
    "TYPE64",
    "DS",
    "ANY",
    "AXFR",
    "IXFR",
    "RRSIG",
    "TYPE41",
    "TYPE250",
    "TYPE0",
    "TYPE65535",
];

fn choose_random<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[rng.next_below(choices.len())]
}

fn random_byte(rng: &mut SeededRng) -> u8 {
    rng.next_u64() as u8
}

/// Starts the small test configuration, which has all kinds of names. If `is_rate_limited`, RRL applies to
/// almost all clients.
fn start_server(is_rate_limited: bool) -> PacketServer {
    let mut files = default_config();
    if is_rate_limited {
        files.append("steerdns.toml", "[rrl]\nrate = 1\nslip = 1\nallow = []\n");
    }
    let path = std::path::Path::new("zones/live.example.com.toml");
    let text =
        files.0[path].replacen("ttl = \"20s\"\n", "ttl = \"20s\"\nhttps = true\nsrv = [\"_rtmp._tcp\"]\n", 1);
    files.insert("zones/live.example.com.toml", &format!("expose = \"nodes\"\n{text}"));
    PacketServer::from_config(&files)
}

/// Builds a realistic random query.
fn random_query(rng: &mut SeededRng) -> Vec<u8> {
    let (owner, qtype) = (choose_random(rng, &NAMES), choose_random(rng, &TYPES));
    let option = |rng: &mut SeededRng| -> (u16, Vec<u8>) {
        match rng.next_below(8) {
            0 => (3, Vec::new()),
            1 => (8, vec![0, 1, 24, 0, 11, 0, random_byte(rng)]),
            2 => (8, vec![0, 2, 32, 0, 0x2a, 1, 0, 0]),
            3 => (10, (0..8).collect()),
            4 => (10, (0..24).collect()),
            5 => (11, Vec::new()),
            6 => (19, Vec::new()),
            _ => (rng.next_below(65_536) as u16, vec![random_byte(rng); rng.next_below(20)]),
        }
    };
    let packet = match rng.next_below(12) {
        0 => encode_query(owner, qtype),
        1 => [encode_header(0x0120, [1, 0, 0, 0]), encode_question(owner, "TXT", 3)].concat(),
        2 => {
            let soa = [&encode_name(owner)[..], &[0, 6, 0, 1, 0, 0, 0, 0, 0, 22, 0, 0], &[0; 20]].concat();
            [encode_header(0, [1, 0, 1, 0]), encode_question(owner, "IXFR", 1), soa].concat()
        }
        3 => [
            encode_header((rng.next_below(16) as u16) << 11, [1, 0, 0, 1]),
            encode_question(owner, qtype, 1),
            default_opt(),
        ]
        .concat(),
        4 => [encode_header(0, [0, 0, 0, 1]), encode_opt(1232, 0, 0, &[(10, &[1; 8])])].concat(),
        _ => {
            let options: Vec<_> = (0..rng.next_below(4)).map(|_| option(rng)).collect();
            let options: Vec<(u16, &[u8])> =
                options.iter().map(|(code, bytes)| (*code, &bytes[..])).collect();
            let payload = choose_random(rng, &[0, 512, 513, 1232, 4096, 65_535]);
            encode_edns_query(owner, qtype, &encode_opt(payload, 0, 0x8000, &options))
        }
    };
    let long = format!("{0}.{0}.{0}.{1}.", "k".repeat(63), "k".repeat(rng.next_below(61) + 1));
    match rng.next_below(10) {
        0 => sign_packet(packet, "test."),
        1 => sign_packet(packet, &long),
        _ => packet,
    }
}

/// Signs a packet with a TSIG key named `key`. The signature is valid for `test.`, unless a mutation breaks
/// it.
fn sign_packet(packet: Vec<u8>, key: &str) -> Vec<u8> {
    let secret = b"12345678901234567890123456789012";
    let key = TsigKey::new(
        steerdns_core::dns::wire::name::Name::parse(key, None).unwrap(),
        TsigAlgorithm::Sha256,
        secret,
    );
    let len = packet.len();
    let mut buf = packet;
    let id = [buf[0], buf[1]];
    buf.resize(len + 512, 0);
    let end = TsigSigner::for_query(key.into(), id).sign(&mut buf, len, NOW_SECS);
    buf.truncate(end);
    buf
}

/// Applies one random mutation to a packet.
fn mutate_packet(packet: &mut Vec<u8>, rng: &mut SeededRng) {
    let random_offset = |rng: &mut SeededRng, len: usize| rng.next_below(len.max(1));
    let len = packet.len();
    let pos = random_offset(rng, len);
    match rng.next_below(14) {
        0 if len > 0 => packet[pos] ^= 1 << rng.next_below(8),
        1 if len > 0 => packet[pos] = choose_random(rng, &[0, 1, 0x3f, 0x40, 0x7f, 0x80, 0xc0, 0xfe, 0xff]),
        2 if len > 1 => {
            let value =
                choose_random(rng, &[0u16, 1, 41, 250, 251, 252, 255, 512, 0x7fff, 0x8000, 0xc00c, 0xffff]);
            let offset = pos.min(len - 2);
            packet[offset..offset + 2].copy_from_slice(&value.to_be_bytes());
        }
        3 => packet.truncate(pos),
        4 => {
            let more: Vec<u8> = (0..1 + rng.next_below(39)).map(|_| random_byte(rng)).collect();
            packet.splice(pos..pos, more);
        }
        5 => {
            let end = (pos + 1 + rng.next_below(19)).min(len);
            packet.drain(pos..end);
        }
        // Repeats a part.
        6 => {
            let end = (pos + 1 + rng.next_below(59)).min(len);
            let part = packet[pos..end].to_vec();
            let to = random_offset(rng, len);
            packet.splice(to..to, part);
        }
        // Changes one of the four counts.
        7 if len >= 12 => {
            let count = 4 + 2 * rng.next_below(4);
            packet[count + 1] = packet[count + 1].wrapping_add(choose_random(rng, &[1, 2, 255, 254]));
        }
        // Inserts a compression pointer to a random offset.
        8 if len > 14 => {
            let offset = 12 + rng.next_below(len - 13);
            packet[offset] = 0xc0 | rng.next_below(64) as u8;
            packet[offset + 1] = random_byte(rng);
        }
        9 if len >= 12 => packet[2] = random_byte(rng),
        10 if len >= 12 => packet[3] = random_byte(rng),
        // Adds another OPT.
        11 if len >= 12 => {
            packet.extend(default_opt());
            packet[11] = packet[11].wrapping_add(1);
        }
        // Changes the case of letters.
        12 => packet.iter_mut().skip(12).for_each(|byte| {
            if byte.is_ascii_alphabetic() && rng.next_bool(50) {
                *byte ^= 0x20;
            }
        }),
        _ => packet.extend((0..1 + rng.next_below(29)).map(|_| random_byte(rng))),
    }
}

/// Returns the UDP payload size of the first OPT record, if one can be found.
fn edns_payload_size(packet: &[u8]) -> Option<u16> {
    let read_u16 = |offset: usize| Some(u16::from_be_bytes([*packet.get(offset)?, *packet.get(offset + 1)?]));
    let skip_name = |mut offset: usize| loop {
        match *packet.get(offset)? {
            0 => return Some(offset + 1),
            len @ 1..=63 => offset += usize::from(len) + 1,
            0xc0.. => return Some(offset + 2),
            _ => return None,
        }
    };
    let mut offset = 12;
    for _ in 0..read_u16(4)? {
        offset = skip_name(offset)? + 4;
    }
    for _ in 0..u32::from(read_u16(6)?) + u32::from(read_u16(8)?) + u32::from(read_u16(10)?) {
        offset = skip_name(offset)?;
        if read_u16(offset)? == 41 {
            return read_u16(offset + 2);
        }
        offset += 10 + usize::from(read_u16(offset + 8)?);
    }
    None
}

/// Checks that a response is within the size limit, and has the ID, opcode and question of the query in
/// `packet`.
fn validate_response(packet: &[u8], response: &[u8], transport: Transport) -> Result<(), String> {
    let parsed = RawResponse::parse(response);
    let max_len = match edns_payload_size(packet).filter(|_| parsed.message.opt.is_some()) {
        Some(payload) => usize::from(payload).clamp(512, UDP_PAYLOAD_MAX),
        None => 512,
    };
    if transport == Transport::Udp && response.len() > max_len {
        return Err(format!("the response has {} bytes, but the limit is {max_len}", response.len()));
    }
    if response[..2] != packet[..2] || (response[2] ^ packet[2]) & 0x78 != 0 {
        return Err("the ID or opcode does not match the query".into());
    }
    if response[4..6] == [0, 1] {
        let mut end = 12;
        while response[end] != 0 {
            end += usize::from(response[end]) + 1;
        }
        if response[12..end + 5] != packet[12..end + 5] {
            return Err("the question section does not match the query".into());
        }
    }
    Ok(())
}

#[derive(Default)]
struct RunStats {
    answered: usize,
    dropped: usize,
    transfers: usize,
    rcodes: std::collections::BTreeMap<u16, usize>,
    hickory_parsed: usize,
    dnspython_samples: Vec<Vec<u8>>,
}

fn run_mutations(seed: u64, count: usize, hickory_interval: usize) -> RunStats {
    let mut rng = SeededRng::new(seed);
    let mut servers = [start_server(false), start_server(true)];
    let mut stats = RunStats::default();
    let mut message = vec![0; 65_535];
    let peers: [IpAddr; 3] = ["192.0.2.7", "198.51.100.1", "2001:db8::1"].map(|peer| peer.parse().unwrap());
    for round in 0..count {
        let mut packet = random_query(&mut rng);
        for _ in 0..choose_random(&mut rng, &[0, 1, 1, 1, 2, 3]) {
            mutate_packet(&mut packet, &mut rng);
        }
        let server = &mut servers[usize::from(rng.next_bool(10))];
        server.peer = choose_random(&mut rng, &peers);
        server.transport = if rng.next_bool(50) { Transport::Udp } else { Transport::Tcp };
        let transport = server.transport;
        let response = match server.handle_packet(&packet) {
            (ReplyAction::Send(len, _), buf) => buf[..len].to_vec(),
            (ReplyAction::Stream(mut transfer), _) => {
                stats.transfers += 1;
                let mut last = None;
                while let Some(len) = transfer.write_next_message(&mut message, NOW_SECS) {
                    last = Some(message[..len].to_vec());
                }
                last.unwrap_or_else(|| panic!("empty zone transfer for {packet:02x?}"))
            }
            (ReplyAction::Drop | ReplyAction::RateLimited, _) => {
                stats.dropped += 1;
                continue;
            }
            (ReplyAction::Defer(_), _) => continue,
        };
        stats.answered += 1;
        validate_response(&packet, &response, transport)
            .unwrap_or_else(|error| panic!("{error}\n{packet:02x?}\n{response:02x?}"));
        *stats.rcodes.entry(RawResponse::parse(&response).message.rcode).or_default() += 1;
        // The other parsers know only some opcodes.
        if ![0, 2, 4, 5].contains(&(response[2] >> 3 & 15)) {
            continue;
        }
        if round % hickory_interval == 0 {
            stats.hickory_parsed += 1;
            if let Err(error) = Message::from_vec(&response) {
                panic!("hickory-proto: {error}\n{packet:02x?}\n{response:02x?}");
            }
        }
        // dnspython expects more in the answer to an UPDATE.
        if response[2] & 0x78 == 0
            && stats.dnspython_samples.len() < DNSPYTHON_SAMPLES / 2
            && rng.next_below(8) == 0
        {
            stats.dnspython_samples.push(response);
        }
    }
    stats
}

#[test]
fn response_to_any_mutated_query_is_parsable() {
    let long = std::env::var_os("STEERDNS_LONG").is_some();
    let (count, hickory_interval) =
        if long { (QUERY_COUNT_LONG, 40) } else { (QUERY_COUNT, HICKORY_INTERVAL) };
    let halves = [1, 2].map(|seed| thread::spawn(move || run_mutations(seed, count / 2, hickory_interval)));
    let halves = halves.map(|half| half.join().unwrap());
    let sum = |field: fn(&RunStats) -> usize| halves.iter().map(field).sum::<usize>();
    let (answered, dropped) = (sum(|half| half.answered), sum(|half| half.dropped));
    println!(
        "{answered} answered, {dropped} dropped, {} transfers, {} parsed by hickory-proto, rcodes {:?}",
        sum(|half| half.transfers),
        sum(|half| half.hickory_parsed),
        halves[0].rcodes
    );
    // Most mutated queries must pass the initial checks, and every kind of response must occur.
    assert!(answered > count * 3 / 4);
    for rcode in [0, 1, 2, 3, 4, 5, 9, 16] {
        assert!(rcode == 2 || halves[0].rcodes.contains_key(&rcode), "no response had rcode {rcode}");
    }
    assert!(
        sum(|half| half.hickory_parsed) > count / hickory_interval / 2
            && sum(|half| half.transfers) > count / 10_000
    );
    let hex: String =
        halves.iter().flat_map(|half| &half.dnspython_samples).fold(String::new(), |mut hex, response| {
            response.iter().for_each(|byte| write!(hex, "{byte:02x}").unwrap());
            hex + "\n"
        });
    // TSIG is the last record, so a TSIG error means that everything before it was parsed.
    let script = "
import sys, dns.message, dns.tsig
for line in sys.stdin:
    try:
        dns.message.from_wire(bytes.fromhex(line), keyring=False)
    except (dns.tsig.BadTime, dns.tsig.BadSignature, dns.tsig.PeerError):
        pass
    except Exception as error:
        sys.exit(f'{error!r}: {line}')
";
    let Some(python) = find_dnspython() else { return };
    let mut child = Command::new(python)
        .args(["-c", script])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // If the child exits early, its output gives the reason.
    let _ = std::io::Write::write_all(child.stdin.as_mut().unwrap(), hex.as_bytes());
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Regression test for packets that earlier mutation runs found.
#[test]
fn previously_failing_packets_get_valid_responses() {
    let cookie_query = [encode_header(0, [0, 0, 0, 1]), encode_opt(1232, 0, 0, &[(10, &[1; 8])])].concat();
    let mut badly_signed = sign_packet(cookie_query.clone(), "test.");
    *badly_signed.last_mut().unwrap() ^= 1;
    // The response used to claim a question that it did not contain: for a cookie query with a bad signature,
    // and for a rate-limited query without a question.
    for (is_rate_limited, packet) in
        [(false, &badly_signed), (true, &cookie_query), (true, &encode_header(0, [0; 4]))]
    {
        let mut server = start_server(is_rate_limited);
        for _ in 0..3 {
            let (reply, buf) = server.handle_packet(packet);
            let ReplyAction::Send(len, _) = reply else { panic!("{reply:?}") };
            validate_response(packet, &buf[..len], Transport::Udp).unwrap();
        }
    }
}
