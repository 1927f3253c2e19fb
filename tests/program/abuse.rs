//! Denial-of-service tests against the running server. After each attack, the same process must promptly
//! answer a legitimate SOA query.
//!
//! Single-packet attacks are in `conformance` and `malformed_queries`; attacks on sockets are in
//! `transports`.

use crate::support::fixture;
use crate::support::quick_or_full;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::message::{ParsedMessage, parse_edns_options, with_length_prefix};
use crate::support::report_skipped;
use crate::support::retry_interrupted;
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, connect_udp, udp_exchange, wait_until};
use crate::support::stall_detector::Deadline;
use socket2::{Domain, Socket, Type};
use steerdns_core::dns::wire::name;

const ZONE: &str = "live.example.com.";
/// How soon a legitimate client must get its response: the timeout of stub resolvers.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(5);
/// Number of half-open and slow TCP clients.
const HELD_CONNECTIONS: usize = 10_000;
/// Maximum memory per connection, in KiB: an incomplete message (64), unread responses (80), and the
/// connection state.
const MAX_CONNECTION_KIB: usize = 148;
/// The default connection limit.
const MAX_CONNECTIONS: usize = 1024;

/// Creates a fixture with `rrl_config` appended to steerdns.toml. To limit loopback clients, which are exempt
/// by default, it must set `allow = []`.
fn fixture_with_rrl(rrl_config: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{rrl_config}"));
    fixture
}

/// Returns a UDP socket that is bound to `source` and connected to `server`.
fn udp_client_from(source: [u8; 4], server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind((Ipv4Addr::from(source), 0)).unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket
}

fn soa_query() -> Vec<u8> {
    TestQuery::new(ZONE, "SOA").to_bytes()
}

/// Asserts that a legitimate client gets timely responses over UDP and TCP.
fn assert_responsive(process: &ServerProcess) {
    let server = process.addresses[0];
    let deadline = Deadline::start(RESPONSE_DEADLINE);
    let socket = udp_client_from([127, 9, 9, 9], server);
    let answer = udp_exchange(&socket, &soa_query()).unwrap();
    assert_eq!(ParsedMessage::parse(&answer).unwrap().answer.len(), 1);
    let mut stream = connect_from([127, 9, 9, 8], server);
    assert_eq!(
        ParsedMessage::parse(&exchange_tcp(&mut stream, &soa_query()).unwrap()).unwrap().answer.len(),
        1
    );
    deadline.assert_met("answering a legitimate client");
}

/// Opens a TCP connection from `source` to `server`.
fn connect_from(source: [u8; 4], server: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source, 0)).into()).unwrap();
    socket.connect(&server.into()).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream
}

/// Sends a DNS message over TCP and reads one response.
fn exchange_tcp(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<Vec<u8>> {
    stream.write_all(&with_length_prefix(message))?;
    let mut len = [0; 2];
    stream.read_exact(&mut len)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(len))];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

/// Returns all datagrams that arrive until the socket has been idle for 300 ms.
fn receive_until_idle(socket: &UdpSocket) -> Vec<Vec<u8>> {
    socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let mut buf = [0; 4096];
    std::iter::from_fn(|| retry_interrupted(|| socket.recv(&mut buf)).ok().map(|len| buf[..len].to_vec()))
        .collect()
}

/// Returns the resident memory of the server process, in KiB.
pub(crate) fn resident_memory_kib(process: &ServerProcess) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

/// CVE-2000-0333, CVE-2015-1868, CVE-2015-5311: compression loops, long pointer chains, and invalid label
/// types.
#[test]
fn malformed_names_get_formerr() {
    let process = ServerFixture::new().start_server();
    let pointer = |offset: usize| [0xc0 | (offset >> 8) as u8, offset as u8];
    let chain: Vec<u8> = (0..120).flat_map(|i| pointer(14 + 2 * i)).collect();
    let names: [&[u8]; 6] =
        [&pointer(12), &pointer(14), &[1, b'a', 0xc0, 12], &[0xc0, 14, 0xc0, 12], &chain, &[0x41, 1, 0]];
    for name in names {
        let question = [&[0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], name, &[0, 1, 0, 1]].concat();
        // Use the malformed name as the owner of a record that follows a valid question.
        let owner =
            [&TestQuery::new(ZONE, "SOA").to_bytes()[..], name, &[0, 41, 4, 208, 0, 0, 0, 0, 0, 0]].concat();
        for mut packet in [question, owner] {
            packet[11] = u8::from(packet.len() > 60);
            let answer = udp_exchange(&connect_udp(process.addresses[0]), &packet).unwrap();
            assert_eq!(answer[3] & 15, 1, "FORMERR: {packet:02x?}");
        }
    }
    assert_responsive(&process);
}

/// CVE-2012-0206, CVE-2024-2169: two servers that reply to responses would loop forever.
#[test]
fn responses_are_dropped() {
    let process = ServerFixture::new().start_server();
    let socket = udp_client_from([127, 0, 0, 1], process.addresses[0]);
    for flags in [0x80, 0x84, 0xff] {
        let mut packet = soa_query();
        packet[2] = flags;
        socket.send(&packet).unwrap();
    }
    assert_eq!(receive_until_idle(&socket).len(), 0);
    wait_until("the dropped packets are counted", || process.metric_sum("steerdns_dns_dropped_total") >= 3.0);
    assert_responsive(&process);
}

/// CVE-2018-5744, CVE-2016-7068, CVE-2015-5477, CVE-2024-1975: messages with many options, many records, TKEY
/// or SIG(0) do not leak memory.
#[test]
fn messages_with_many_options_or_records_do_not_leak_memory() {
    let process = ServerFixture::new().start_server();
    let options: Vec<u8> = (0..20).flat_map(|_| [0, 3, 0, 4, 1, 2, 3, 4]).collect();
    let opt = [&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, options.len() as u8], &options[..]].concat();
    let with_additional = |count: u16, with_txt_records: Vec<u8>| {
        let mut packet = [soa_query(), with_txt_records].concat();
        packet[10..12].copy_from_slice(&count.to_be_bytes());
        packet
    };
    let record = |rtype: u8| [0, 0, rtype, 0, 255, 0, 0, 0, 0, 0, 0];
    let with_txt_records = |count: u16| with_additional(count, (0..count).flat_map(|_| record(16)).collect());
    let packets = [
        with_additional(1, opt),
        with_txt_records(100),
        with_additional(1, record(249).to_vec()),
        with_additional(1, record(24).to_vec()),
    ];
    let socket = udp_client_from([127, 0, 0, 1], process.addresses[0]);
    let flood = |rounds: usize| {
        for _ in 0..rounds {
            packets.iter().for_each(|packet| _ = socket.send(packet));
            // Every query gets a response.
            (0..packets.len()).for_each(|_| _ = retry_interrupted(|| socket.recv(&mut [0; 2048])).unwrap());
        }
    };
    let measure_round = || {
        let before = resident_memory_kib(&process);
        flood(6000);
        // On a busy machine, an earlier connection would reach its idle timeout during the flood.
        let mut stream = connect_from([127, 0, 0, 2], process.addresses[0]);
        (0..500)
            .for_each(|_| assert_eq!(exchange_tcp(&mut stream, &with_txt_records(300)).unwrap()[3] & 15, 1));
        resident_memory_kib(&process).saturating_sub(before)
    };
    // A leak shows in every round: 250 KiB if ten bytes of each message are retained. Memory that is touched
    // for the first time grows only once.
    let is_stable = |growth_kib: &[usize]| growth_kib.iter().skip(1).any(|kib| *kib < 128);
    let mut growth_kib: Vec<usize> = (0..quick_or_full(2, 5)).map(|_| measure_round()).collect();
    while growth_kib.len() < 5 && !is_stable(&growth_kib) {
        growth_kib.push(measure_round());
    }
    assert!(is_stable(&growth_kib), "{growth_kib:?} KiB");
    assert_responsive(&process);
}

/// CVE-2019-10163, CVE-2016-9131: thousands of NOTIFY and UPDATE messages are rejected, and the zone does not
/// change.
#[test]
fn bursts_of_notify_and_update_change_nothing() {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[transfer]\nallow = [\"127.0.0.0/8\"]\n"));
    let process = fixture.start_warm_server();
    let axfr = || {
        let mut question = TestQuery::new(ZONE, "SOA");
        question.qtype = 252;
        exchange_tcp(&mut connect_from([127, 0, 0, 1], process.addresses[0]), &question.to_bytes()).unwrap()
    };
    let before = axfr();
    let socket = udp_client_from([127, 0, 0, 1], process.addresses[0]);
    let mut delete = Vec::new();
    name::encode_name(b"ns1.live.example.com.", None, &mut delete).unwrap();
    let update = [&soa_query()[..], &delete, &[0, 1, 0, 255, 0, 0, 0, 0, 0, 0]].concat();
    for i in 0..2000 {
        let (mut packet, opcode) = if i % 2 == 0 { (soa_query(), 4) } else { (update.clone(), 5) };
        packet[2] = opcode << 3;
        packet[9] = u8::from(opcode == 5);
        let answer = udp_exchange(&socket, &packet).unwrap();
        assert_eq!(answer[3] & 15, 4, "NOTIMP");
    }
    assert_eq!(axfr(), before);
    assert_responsive(&process);
}

/// BCP 140: a network that exceeds the limit gets a limited number of full responses; the rest are truncated
/// (TC) or dropped. Other networks are not affected.
#[test]
fn rrl_limits_only_the_network_that_exceeds_the_rate() {
    let process = fixture_with_rrl("[rrl]\nrate = 50\nslip = 2\nallow = []\n").start_server();
    let attacker = udp_client_from([127, 1, 1, 1], process.addresses[0]);
    let same_subnet = udp_client_from([127, 1, 1, 200], process.addresses[0]);
    let legitimate = udp_client_from([127, 2, 2, 2], process.addresses[0]);
    let started = Instant::now();
    for i in 0..2000 {
        [&attacker, &same_subnet][i % 2].send(&soa_query()).unwrap();
        if i % 200 == 0 {
            assert_eq!(
                ParsedMessage::parse(&udp_exchange(&legitimate, &soa_query()).unwrap()).unwrap().answer.len(),
                1
            );
        }
    }
    let answers = [receive_until_idle(&attacker), receive_until_idle(&same_subnet)].concat();
    let seconds = started.elapsed().as_secs() as usize + 2;
    let (empty, full): (Vec<_>, Vec<_>) = answers
        .iter()
        .map(|answer| ParsedMessage::parse(answer).unwrap())
        .partition(|response| response.answer.is_empty());
    // The threads may exceed the rate by one-eighth (docs/design.md).
    assert!((50..=57 * seconds).contains(&full.len()), "{} full answers in {seconds} s", full.len());
    assert!(empty.iter().all(|response| response.has_flag("tc") && response.rcode == 0));
    // Every second excess query slips. Count only those that arrived, because a flood also overflows the
    // queues of both sockets.
    let (limited, slipped) = (
        process.metric_sum("steerdns_rate_limited_total"),
        process.metric_sum("steerdns_rate_slipped_total"),
    );
    assert!((100..=slipped as usize).contains(&empty.len()), "{} empty, {slipped} slipped", empty.len());
    assert!((slipped - limited).abs() <= 8.0, "{limited} limited, {slipped} slipped");
    // TCP is not rate limited.
    let mut stream = connect_from([127, 1, 1, 1], process.addresses[0]);
    for _ in 0..200 {
        assert_eq!(
            ParsedMessage::parse(&exchange_tcp(&mut stream, &soa_query()).unwrap()).unwrap().answer.len(),
            1
        );
    }
    assert_responsive(&process);
}

/// RFC 7873 §5.2.3: a rate-limited query with a client cookie gets BADCOOKIE instead of being dropped. With
/// that server cookie, every query is answered.
#[test]
fn valid_server_cookie_bypasses_rrl() {
    let process = fixture_with_rrl("[rrl]\nrate = 10\nslip = 1\nallow = []\n").start_server();
    let socket = udp_client_from([127, 1, 1, 1], process.addresses[0]);
    let query_with_cookie = |cookie: &[u8]| {
        let len = cookie.len() as u8;
        let opt = [&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, len + 4, 0, 10, 0, len], cookie].concat();
        let mut packet = [soa_query(), opt].concat();
        packet[11] = 1;
        packet
    };
    let mut cookie = vec![7; 8];
    let was_limited = (0..1000).any(|_| {
        let answer = udp_exchange(&socket, &query_with_cookie(&[7; 8])).unwrap();
        cookie = parse_edns_options(&answer)[0].1.clone();
        ParsedMessage::parse(&answer).unwrap().rcode == 23
    });
    assert!(was_limited && cookie.len() == 24);
    for _ in 0..500 {
        assert_eq!(
            ParsedMessage::parse(&udp_exchange(&socket, &query_with_cookie(&cookie)).unwrap())
                .unwrap()
                .answer
                .len(),
            1
        );
    }
}

/// CVE-2018-5743, CVE-2020-8620, slowloris: ten thousand connections from many addresses send nothing, or an
/// occasional byte.
#[test]
fn ten_thousand_idle_connections_do_not_block_other_clients() {
    let max_files = rlimit::increase_nofile_limit(HELD_CONNECTIONS as u64 + 2000).unwrap();
    if max_files < HELD_CONNECTIONS as u64 + 1000 {
        return report_skipped(&format!("the open file limit is only {max_files}"));
    }
    // No connection times out, so a server that waited for a free slot would never respond.
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[tcp]\nidle = \"1h\"\n"));
    let process = fixture.start_server();
    let server = process.addresses[0];
    let before = resident_memory_kib(&process);
    let query = with_length_prefix(&soa_query());
    let mut held = Vec::new();
    for i in 0..HELD_CONNECTIONS {
        let address = [127, 3, (i / 200) as u8, (i % 200) as u8 + 1];
        let mut stream = connect_from(address, server);
        // Half of the clients send nothing. The others send partial messages of varying length, some
        // announced as 64 KiB.
        match i % 4 {
            0 | 1 => {}
            2 => _ = stream.write_all(&query[..i % query.len()]),
            _ => _ = stream.write_all(&[&[0xff, 0xff][..], &vec![0; i % 60_000]].concat()),
        }
        held.push(stream);
        if i % 1000 == 999 {
            for stream in held.iter_mut().skip(2).step_by(4) {
                // Writing fails on connections that the server has closed.
                let _ = stream.write(&[0]);
            }
            assert_responsive(&process);
        }
    }
    let (after, open) = (resident_memory_kib(&process), process.metric_sum("steerdns_tcp_connections"));
    assert!(open <= MAX_CONNECTIONS as f64, "{open}");
    assert!(after < before + MAX_CONNECTIONS * MAX_CONNECTION_KIB, "{before} KiB, then {after} KiB");
    eprintln!(
        "{HELD_CONNECTIONS} connections held: {open} open on the server, memory grew by {} KiB",
        after.saturating_sub(before)
    );
    assert!(process.metric_sum("steerdns_tcp_closed_total") >= (HELD_CONNECTIONS - MAX_CONNECTIONS) as f64);
    assert_responsive(&process);
}

/// CVE-2024-0760: the server stops reading from a client that sends queries but reads no responses, so memory
/// stays bounded.
#[test]
fn client_that_never_reads_uses_bounded_memory() {
    let process = ServerFixture::new().start_server();
    let before = resident_memory_kib(&process);
    let queries: Vec<u8> = with_length_prefix(&soa_query()).repeat(2000);
    let mut streams: Vec<TcpStream> =
        (0..50).map(|i| connect_from([127, 4, 0, i + 1], process.addresses[0])).collect();
    for stream in &mut streams {
        stream.set_nonblocking(true).unwrap();
        // Send until all buffers are full.
        let mut blocked_writes = 0;
        while blocked_writes < 20 {
            match stream.write(&queries) {
                Ok(_) => blocked_writes = 0,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    blocked_writes += 1;
                    thread::sleep(Duration::from_millis(1));
                }
                // On a slow machine, the server can time out the connection before the buffers fill.
                Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                    break;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
    assert_responsive(&process);
    let after = resident_memory_kib(&process);
    assert!(after < before + streams.len() * MAX_CONNECTION_KIB + 4096, "{before} KiB, then {after} KiB");
}

/// RFC 5936: secondaries that request transfers but do not read are throttled by their TCP window. Other
/// secondaries get the full zone.
#[test]
fn unread_zone_transfers_use_bounded_memory() {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[transfer]\nallow = [\"127.0.0.0/8\"]\n"));
    let records: String = (0..50_000).map(|i| format!("n{i} TXT \"{}\"\n", "x".repeat(100))).collect();
    fixture.write_file("zones/live.example.com.zone", &(fixture::ZONE_TEXT.to_owned() + &records));
    let process = fixture.start_warm_server();
    let mut question = TestQuery::new(ZONE, "SOA");
    question.qtype = 252;
    let packet = with_length_prefix(&question.to_bytes());
    let before = resident_memory_kib(&process);
    let stalled: Vec<TcpStream> = (0..40)
        .map(|i| {
            let mut stream = connect_from([127, 5, 0, i + 1], process.addresses[0]);
            stream.write_all(&packet).unwrap();
            stream
        })
        .collect();
    assert_responsive(&process);
    let mut reader = connect_from([127, 6, 0, 1], process.addresses[0]);
    reader.write_all(&packet).unwrap();
    let (mut received_bytes, mut len) = (0, [0; 2]);
    while received_bytes < records.len() {
        reader.read_exact(&mut len).unwrap();
        let mut message = vec![0; usize::from(u16::from_be_bytes(len))];
        reader.read_exact(&mut message).unwrap();
        received_bytes += message.len();
    }
    let after = resident_memory_kib(&process);
    assert!(after < before + stalled.len() * MAX_CONNECTION_KIB + 4096, "{before} KiB, then {after} KiB");
    assert_responsive(&process);
}

/// CVE-2016-7072, CVE-2023-3341: many connections and garbage input on the admin listener do not stop DNS.
#[test]
fn flooding_the_admin_listener_does_not_stop_dns() {
    let process = ServerFixture::new().start_server();
    let admin = process.admin.unwrap();
    let mut held = Vec::new();
    // The admin listener has 64 connection slots.
    for i in 0..HELD_CONNECTIONS / 20 {
        let Ok(mut stream) = TcpStream::connect_timeout(&admin, Duration::from_millis(200)) else { break };
        let _ = stream.write_all(&b"GET / HTTP/1.1\r\nX: "[..i % 19]);
        held.push(stream);
    }
    assert_responsive(&process);
    for garbage in [&b"\0\0\0\0\r\n\r\n"[..], b"GET \xff HTTP/9.9\r\n\r\n", &[b'A'; 100_000]] {
        if let Some(stream) = held.last_mut() {
            let _ = stream.write_all(garbage);
        }
        held.pop();
    }
    assert_responsive(&process);
    drop(held);
    wait_until("metrics are served again", || process.admin_get("/metrics").contains("steerdns_"));
}
