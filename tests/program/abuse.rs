//! Attacks on the program itself. After each one, the same process answers an honest client's SOA query at once.
//!
//! Attacks by single packets are in `conformance` and `mutations`, those on sockets in `server`.

use crate::support::site;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::ask::Question;
use crate::support::message::{Said, options};
use crate::support::pulse::Pulse;
use crate::support::served::{PATIENCE, Served, client, exchange, until};
use crate::support::site::{SERVER, World};
use crate::support::skipped;
use socket2::{Domain, Socket, Type};
use steerdns::dns::wire::name;

const ZONE: &str = "live.example.com.";
/// The time within which an honest client must have its answer: stub resolvers wait so long.
const SOON: Duration = Duration::from_secs(5);
/// Half-open and slow TCP clients.
const HELD: usize = 10_000;
/// The most memory of a connection, in KiB: an incomplete message (64), unread answers (80), and its own state.
const CONNECTION_KIB: usize = 148;
/// The default limit of connections.
const CONNECTIONS: usize = 1024;

/// A world with `[rrl]` and more, which also limits loopback addresses; by default they are exempt.
fn limited(more: &str) -> World {
    let world = World::new();
    world.write("steerdns.toml", &format!("{SERVER}{more}"));
    world
}

/// A socket of that address.
fn from(address: [u8; 4], server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind((Ipv4Addr::from(address), 0)).unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    socket
}

fn soa() -> Vec<u8> {
    Question::new(ZONE, "SOA").octets()
}

/// Checks that an honest client gets answers over UDP and TCP.
fn is_well(served: &Served) {
    let server = served.addresses[0];
    let (pulse, begun) = (Pulse::start(), Instant::now());
    let socket = from([127, 9, 9, 9], server);
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let answer = exchange(&socket, &soa()).unwrap();
    assert_eq!(Said::read(&answer).unwrap().answer.len(), 1);
    let mut stream = connect([127, 9, 9, 8], server);
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(Said::read(&over(&mut stream, &soa()).unwrap()).unwrap().answer.len(), 1);
    // On a machine that is out of processor time, nobody is in time.
    let (took, stalled) = (begun.elapsed(), pulse.stalled(begun, Instant::now()));
    assert!(took < SOON + stalled, "{took:?}, of which the machine stood still for {stalled:?}");
}

/// A connection from that address.
fn connect(address: [u8; 4], server: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((address, 0)).into()).unwrap();
    socket.connect(&server.into()).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u16).to_be_bytes()[..], message].concat()
}

/// Asks over a connection.
fn over(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<Vec<u8>> {
    stream.write_all(&framed(message))?;
    let mut len = [0; 2];
    stream.read_exact(&mut len)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(len))];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

/// All datagrams that arrive until there is a pause.
fn received(socket: &UdpSocket) -> Vec<Vec<u8>> {
    socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let mut buf = [0; 4096];
    std::iter::from_fn(|| socket.recv(&mut buf).ok().map(|len| buf[..len].to_vec())).collect()
}

/// The resident memory of the process, in KiB.
pub(crate) fn memory_kib(served: &Served) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", served.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

/// CVE-2000-0333, CVE-2015-1868, CVE-2015-5311: compression loops, long chains of pointers, and invalid label types.
#[test]
fn names_that_never_end() {
    let served = World::new().serve();
    let pointer = |to: usize| [0xc0 | (to >> 8) as u8, to as u8];
    let chain: Vec<u8> = (0..120).flat_map(|at| pointer(14 + 2 * at)).collect();
    let names: [&[u8]; 6] =
        [&pointer(12), &pointer(14), &[1, b'a', 0xc0, 12], &[0xc0, 14, 0xc0, 12], &chain, &[0x41, 1, 0]];
    for name in names {
        let question = [&[0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], name, &[0, 1, 0, 1]].concat();
        // Puts the malformed name into the owner of a record, behind a valid question.
        let owner =
            [&Question::new(ZONE, "SOA").octets()[..], name, &[0, 41, 4, 208, 0, 0, 0, 0, 0, 0]].concat();
        for mut packet in [question, owner] {
            packet[11] = u8::from(packet.len() > 60);
            let answer = exchange(&client(served.addresses[0]), &packet).unwrap();
            assert_eq!(answer[3] & 15, 1, "FORMERR: {packet:02x?}");
        }
    }
    is_well(&served);
}

/// CVE-2012-0206, CVE-2024-2169: servers that answer responses would answer each other for ever.
#[test]
fn answers_are_not_answered() {
    let served = World::new().serve();
    let socket = from([127, 0, 0, 1], served.addresses[0]);
    for flags in [0x80, 0x84, 0xff] {
        let mut packet = soa();
        packet[2] = flags;
        socket.send(&packet).unwrap();
    }
    assert_eq!(received(&socket).len(), 0);
    until("they are counted", || served.total("steerdns_dns_dropped_total") >= 3.0);
    is_well(&served);
}

/// CVE-2018-5744, CVE-2016-7068, CVE-2015-5477, CVE-2024-1975: many options, many records, TKEY and SIG(0) do not increase memory.
#[test]
fn floods_within_a_message_leave_no_memory_behind() {
    let served = World::new().serve();
    let options: Vec<u8> = (0..20).flat_map(|_| [0, 3, 0, 4, 1, 2, 3, 4]).collect();
    let opt = [&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, options.len() as u8], &options[..]].concat();
    let with = |count: u16, records: Vec<u8>| {
        let mut packet = [soa(), records].concat();
        packet[10..12].copy_from_slice(&count.to_be_bytes());
        packet
    };
    let record = |rtype: u8| [0, 0, rtype, 0, 255, 0, 0, 0, 0, 0, 0];
    let records = |count: u16| with(count, (0..count).flat_map(|_| record(16)).collect());
    let packets = [with(1, opt), records(100), with(1, record(249).to_vec()), with(1, record(24).to_vec())];
    let socket = from([127, 0, 0, 1], served.addresses[0]);
    let flood = |rounds: usize| {
        for _ in 0..rounds {
            packets.iter().for_each(|packet| _ = socket.send(packet));
            // There is an answer to each question.
            (0..packets.len()).for_each(|_| _ = socket.recv(&mut [0; 2048]).unwrap());
        }
    };
    let mut stream = connect([127, 0, 0, 2], served.addresses[0]);
    let mut round = || {
        let before = memory_kib(&served);
        flood(6000);
        (0..500).for_each(|_| assert_eq!(over(&mut stream, &records(300)).unwrap()[3] & 15, 1));
        memory_kib(&served).saturating_sub(before)
    };
    // A leak grows in each round, by 250 KiB if ten octets of each message remain; memory that is only touched for the first time grows
    // once.
    let grown = [round(), round(), round(), round(), round()];
    assert!(grown[1..].iter().min() < Some(&128), "{grown:?} KiB");
    is_well(&served);
}

/// CVE-2019-10163, CVE-2016-9131: thousands of NOTIFY and UPDATE messages are refused, and the zone does not change.
#[test]
fn bursts_of_notify_and_update_change_nothing() {
    let world = World::new();
    world.write("steerdns.toml", &format!("{SERVER}[transfer]\nallow = [\"127.0.0.0/8\"]\n"));
    let served = world.serve_warm();
    let axfr = || {
        let mut question = Question::new(ZONE, "SOA");
        question.qtype = 252;
        over(&mut connect([127, 0, 0, 1], served.addresses[0]), &question.octets()).unwrap()
    };
    let before = axfr();
    let socket = from([127, 0, 0, 1], served.addresses[0]);
    let mut delete = Vec::new();
    name::encode_name(b"ns1.live.example.com.", None, &mut delete).unwrap();
    let update = [&soa()[..], &delete, &[0, 1, 0, 255, 0, 0, 0, 0, 0, 0]].concat();
    for at in 0..2000 {
        let (mut packet, opcode) = if at % 2 == 0 { (soa(), 4) } else { (update.clone(), 5) };
        packet[2] = opcode << 3;
        packet[9] = u8::from(opcode == 5);
        let answer = exchange(&socket, &packet).unwrap();
        assert_eq!(answer[3] & 15, 4, "NOTIMP");
    }
    assert_eq!(axfr(), before);
    is_well(&served);
}

/// BCP 140: a network that exceeds the limit gets a limited number of answers, then empty ones with TC and silence; others get all of
/// theirs.
#[test]
fn response_rate_limiting_holds_a_network_to_its_limit() {
    let served = limited("[rrl]\nrate = 50\nslip = 2\nallow = []\n").serve();
    let attacker = from([127, 1, 1, 1], served.addresses[0]);
    let beside = from([127, 1, 1, 200], served.addresses[0]);
    let honest = from([127, 2, 2, 2], served.addresses[0]);
    let begun = Instant::now();
    for at in 0..2000 {
        [&attacker, &beside][at % 2].send(&soa()).unwrap();
        if at % 200 == 0 {
            assert_eq!(Said::read(&exchange(&honest, &soa()).unwrap()).unwrap().answer.len(), 1);
        }
    }
    let answers = [received(&attacker), received(&beside)].concat();
    let seconds = begun.elapsed().as_secs() as usize + 2;
    let (empty, full): (Vec<_>, Vec<_>) =
        answers.iter().map(|answer| Said::read(answer).unwrap()).partition(|said| said.answer.is_empty());
    // Each thread gives its share, with some random deviation (docs/limits.md).
    assert!((25..=100 * seconds).contains(&full.len()), "{} full answers in {seconds} s", full.len());
    assert!(empty.iter().all(|said| said.is("tc") && said.rcode == 0));
    // Every second excess query that arrived: a flood also fills the queues of both sockets.
    let (limited, slipped) =
        (served.total("steerdns_rate_limited_total"), served.total("steerdns_rate_slipped_total"));
    assert!((100..=slipped as usize).contains(&empty.len()), "{} empty, {slipped} slipped", empty.len());
    assert!((slipped - limited).abs() <= 8.0, "{limited} limited, {slipped} slipped");
    // Over TCP, nobody is limited.
    let mut stream = connect([127, 1, 1, 1], served.addresses[0]);
    for _ in 0..200 {
        assert_eq!(Said::read(&over(&mut stream, &soa()).unwrap()).unwrap().answer.len(), 1);
    }
    is_well(&served);
}

/// RFC 7873 §5.2.3: a client with a client cookie gets BADCOOKIE instead of silence, and with the server cookie in it all answers.
#[test]
fn with_a_cookie_nobody_is_limited() {
    let served = limited("[rrl]\nrate = 10\nslip = 1\nallow = []\n").serve();
    let socket = from([127, 1, 1, 1], served.addresses[0]);
    let with = |cookie: &[u8]| {
        let len = cookie.len() as u8;
        let opt = [&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, len + 4, 0, 10, 0, len], cookie].concat();
        let mut packet = [soa(), opt].concat();
        packet[11] = 1;
        packet
    };
    let mut cookie = vec![7; 8];
    let limited = (0..1000).any(|_| {
        let answer = exchange(&socket, &with(&[7; 8])).unwrap();
        cookie = options(&answer)[0].1.clone();
        Said::read(&answer).unwrap().rcode == 23
    });
    assert!(limited && cookie.len() == 24);
    for _ in 0..500 {
        assert_eq!(Said::read(&exchange(&socket, &with(&cookie)).unwrap()).unwrap().answer.len(), 1);
    }
}

/// CVE-2018-5743, CVE-2020-8620, slowloris: ten thousand connections from many addresses that send nothing, or an octet now and then.
#[test]
fn ten_thousand_held_connections_stop_nobody() {
    let most = rlimit::increase_nofile_limit(HELD as u64 + 2000).unwrap();
    if most < HELD as u64 + 1000 {
        return skipped(&format!("at most {most} files may be open here"));
    }
    let served = World::new().serve();
    let server = served.addresses[0];
    let before = memory_kib(&served);
    let query = framed(&soa());
    let mut held = Vec::new();
    for at in 0..HELD {
        let address = [127, 3, (at / 200) as u8, (at % 200) as u8 + 1];
        let mut stream = connect(address, server);
        // Half of them send nothing; the others have each sent another part of a message, some of one of 64 KiB.
        match at % 4 {
            0 | 1 => {}
            2 => _ = stream.write_all(&query[..at % query.len()]),
            _ => _ = stream.write_all(&[&[0xff, 0xff][..], &vec![0; at % 60_000]].concat()),
        }
        held.push(stream);
        if at % 1000 == 999 {
            for stream in held.iter_mut().skip(2).step_by(4) {
                // Writing fails on connections that the server has closed.
                let _ = stream.write(&[0]);
            }
            is_well(&served);
        }
    }
    let (now, open) = (memory_kib(&served), served.total("steerdns_tcp_connections"));
    assert!(open <= CONNECTIONS as f64, "{open}");
    assert!(now < before + CONNECTIONS * CONNECTION_KIB, "{before} KiB, then {now} KiB");
    eprintln!("{HELD} connections held: {open} seated, {} KiB more than before", now.saturating_sub(before));
    assert!(served.total("steerdns_tcp_closed_total") >= (HELD - CONNECTIONS) as f64);
    is_well(&served);
}

/// CVE-2024-0760: from a client that sends queries but reads no answers the server stops reading, and its memory is bounded.
#[test]
fn who_never_reads_is_held_to_a_bound() {
    let served = World::new().serve();
    let before = memory_kib(&served);
    let many: Vec<u8> = framed(&soa()).repeat(2000);
    let mut streams: Vec<TcpStream> =
        (0..50).map(|at| connect([127, 4, 0, at + 1], served.addresses[0])).collect();
    for stream in &mut streams {
        stream.set_nonblocking(true).unwrap();
        // Sends until all buffers are full.
        let mut stuck = 0;
        while stuck < 20 {
            match stream.write(&many) {
                Ok(_) => stuck = 0,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    stuck += 1;
                    thread::sleep(Duration::from_millis(1));
                }
                // Slow machines take longer for this than the server waits for a reader.
                Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                    break;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
    is_well(&served);
    let now = memory_kib(&served);
    assert!(now < before + streams.len() * CONNECTION_KIB + 4096, "{before} KiB, then {now} KiB");
}

/// RFC 5936: secondaries that request transfers but do not read are held at their TCP window, and others get the whole zone.
#[test]
fn transfers_that_nobody_reads_are_held_back() {
    let world = World::new();
    world.write("steerdns.toml", &format!("{SERVER}[transfer]\nallow = [\"127.0.0.0/8\"]\n"));
    let many: String = (0..50_000).map(|at| format!("n{at} TXT \"{}\"\n", "x".repeat(100))).collect();
    world.write("zones/live.example.com.zone", &(site::ZONE.to_owned() + &many));
    let served = world.serve_warm();
    let mut question = Question::new(ZONE, "SOA");
    question.qtype = 252;
    let packet = framed(&question.octets());
    let before = memory_kib(&served);
    let stuck: Vec<TcpStream> = (0..40)
        .map(|at| {
            let mut stream = connect([127, 5, 0, at + 1], served.addresses[0]);
            stream.write_all(&packet).unwrap();
            stream
        })
        .collect();
    is_well(&served);
    let mut whole = connect([127, 6, 0, 1], served.addresses[0]);
    whole.set_read_timeout(Some(PATIENCE)).unwrap();
    whole.write_all(&packet).unwrap();
    let (mut octets, mut len) = (0, [0; 2]);
    while octets < many.len() {
        whole.read_exact(&mut len).unwrap();
        let mut message = vec![0; usize::from(u16::from_be_bytes(len))];
        whole.read_exact(&mut message).unwrap();
        octets += message.len();
    }
    let now = memory_kib(&served);
    assert!(now < before + stuck.len() * CONNECTION_KIB + 4096, "{before} KiB, then {now} KiB");
    is_well(&served);
}

/// CVE-2016-7072, CVE-2023-3341: many connections to the admin listener, and garbage on them, do not stop DNS.
#[test]
fn the_admin_listener_is_no_way_to_stop_dns() {
    let served = World::new().serve();
    let admin = served.admin.unwrap();
    let mut held = Vec::new();
    // It has 64 seats.
    for at in 0..HELD / 20 {
        let Ok(mut stream) = TcpStream::connect_timeout(&admin, Duration::from_millis(200)) else { break };
        let _ = stream.write_all(&b"GET / HTTP/1.1\r\nX: "[..at % 19]);
        held.push(stream);
    }
    is_well(&served);
    for nonsense in [&b"\0\0\0\0\r\n\r\n"[..], b"GET \xff HTTP/9.9\r\n\r\n", &[b'A'; 100_000]] {
        if let Some(stream) = held.last_mut() {
            let _ = stream.write_all(nonsense);
        }
        held.pop();
    }
    is_well(&served);
    drop(held);
    until("metrics come again", || served.get("/metrics").contains("steerdns_"));
}
