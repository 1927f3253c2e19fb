//! The XDP engine on a virtual cable between two network namespaces: its answers, beside those of the sockets.

mod cable;
mod filter;
mod life;
mod rights;

use std::cell::Cell;
use std::net::{TcpStream, UdpSocket};
use std::process::Command;

use self::cable::{Cable, IPV4, IPV6, around_xdp, engine, taken, with_cable, world};
use crate::support::ask::{Answer, Question};
use crate::support::frames::Framed;
use crate::support::programs::{Program, found};
use crate::support::served::{Served, exchange, until, until_equal};
use crate::support::site::{GERMANY, SERVICES, SINGAPORE, World, ZONE, play};

/// Addresses on `lo`, as with anycast.
const ANYCAST: [&str; 2] = ["192.0.2.53:53", "[2001:db8::53]:53"];

fn question(name: &str, qtype: &str) -> Question {
    Question::new(&format!("{name}live.example.com."), qtype)
}

/// A query of each kind.
fn queries() -> Vec<Vec<u8>> {
    let kinds = [
        ("", "SOA"),
        ("ns1.", "A"),
        ("ns1.", "MX"),
        ("no.", "A"),
        ("www.", "A"),
        ("x.docs.", "TXT"),
        ("x.sub.", "A"),
    ];
    let mut questions: Vec<_> = kinds.into_iter().map(|(name, qtype)| question(name, qtype)).collect();
    questions.extend([play(SINGAPORE), play(GERMANY), question("_why.play.", "TXT").subnet(GERMANY)]);
    questions.extend(
        ["t1100.", "t1460.", "t3000."].map(|name| Question { edns: Some(4096), ..question(name, "TXT") }),
    );
    let signed =
        questions.clone().into_iter().map(|plain| Question { dnssec_ok: true, edns: Some(4096), ..plain });
    let odd = [
        question("t1100.", "TXT"),
        Question::new("elsewhere.example.", "A"),
        Question { nsid: true, ..play(GERMANY) },
    ];
    let mut queries: Vec<_> =
        questions.into_iter().chain(signed).chain(odd).map(|question| question.octets()).collect();
    let with_record = |record: &[u8]| {
        let mut query = question("", "SOA").octets();
        query[11] = 1;
        [&query, record].concat()
    };
    queries.push(with_record(b"\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x0a\0\x08a cookie"));
    queries.push(with_record(b"\0\0\x29\x04\xd0\0\x01\0\0\0\0")); // EDNS version 1
    queries.push(with_record(b"")); // a record is missing
    queries.push(vec![0xab, 0xcd, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0]); // opcode STATUS: the answer is shorter than a frame may be
    queries
}

/// Serves a signed zone with long records, and compares the answers of both engines. `listen` covers the cable and [`ANYCAST`].
fn compare(cable: &Cable, listen: &[&str], size: u16) -> (World, Served) {
    for address in ["192.0.2.53/32", "2001:db8::53/128"] {
        cable.add_to_loopback(address);
    }
    let world =
        world(listen, &format!("[edns]\nsize = {size}\n[explain]\nallow = [\"0.0.0.0/0\", \"::/0\"]\n"));
    let text =
        |octets: usize| format!("t{octets} TXT{}\n", format!(" {}", "x".repeat(19)).repeat(octets / 20));
    world.write(
        "zones/live.example.com.zone",
        &[ZONE.to_owned(), text(1100), text(1460), text(3000)].concat(),
    );
    let dnssec = "[dnssec]\nsign = true\nalgorithm = \"ed25519\"\nparent = [\"127.0.0.1:9\"]\n";
    world.write("zones/live.example.com.toml", &format!("{SERVICES}{dnssec}"));
    let served = world.serve_warm();
    assert_eq!(engine(&served)["xdp"], "on `near`: 1 queue, native mode, copying");
    let (asked, mut longest) = (Cell::new(0.0), 0);
    for server in [IPV4, IPV6, ANYCAST[0], ANYCAST[1]] {
        let (by_xdp, by_socket) = (cable.client(server), around_xdp(cable.client(server)));
        for query in queries() {
            // Pairs differ if a second begins between them (cookies), or a verdict grows older (`_why`).
            let ask = |client: &UdpSocket| exchange(client, &query).unwrap();
            let counted = || (asked.set(asked.get() + 1.0), ask(&by_xdp)).1;
            longest = longest.max(until_equal(counted, || ask(&by_socket)).len());
        }
    }
    assert_eq!(taken(&served), asked.get(), "XDP took exactly the queries without IP options");
    assert!(longest > if size > 3000 { 3000 } else { 1100 }, "{longest}");
    assert!(served.total("steerdns_dns_late_total") >= 8.0, "`_why` took the cold lane");
    assert_eq!(
        served.total("steerdns_dns_send_errors_total") + served.total("steerdns_dns_dropped_total"),
        0.0
    );
    (world, served)
}

#[test]
fn both_engines_give_the_same_octets_and_the_kernel_gets_the_rest() {
    with_cable("xdp::both_engines_give_the_same_octets_and_the_kernel_gets_the_rest", 1, |cable| {
        let _served = compare(cable, &[IPV4, IPV6, ANYCAST[0], ANYCAST[1]], 1232);
        cable.afar(|| TcpStream::connect(IPV4).and(TcpStream::connect(IPV6))).unwrap();
        let other = cable.client("10.97.0.1:54");
        assert_eq!(exchange(&other, &[0; 12]).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);

        // XDP would send a frame that is too long for the cable, until it has seen the new MTU.
        cable.set_mtu(1000);
        let (client, long) =
            (cable.impatient(IPV4), Question { edns: Some(1232), ..question("t1100.", "TXT") }.octets());
        until("the kernel fragments the answer", || {
            exchange(&client, &long).is_ok_and(|answer| answer.len() > 1100)
        });
    });
}

#[test]
fn answers_beyond_a_frame_are_the_same_too_and_leave_from_the_address_that_was_asked() {
    let test = "xdp::answers_beyond_a_frame_are_the_same_too_and_leave_from_the_address_that_was_asked";
    with_cable(test, 1, |cable| drop(compare(cable, &["0.0.0.0:53", "[::]:53"], 4096)));
}

#[test]
fn an_answer_has_the_tags_and_goes_to_the_hardware_address_of_its_query_and_bad_frames_get_none() {
    let test =
        "xdp::an_answer_has_the_tags_and_goes_to_the_hardware_address_of_its_query_and_bad_frames_get_none";
    with_cable(test, 1, |cable| {
        let world = world(&[IPV4, IPV6], "");
        let (served, wire, query) = (world.serve_warm(), cable.wire(), question("ns1.", "A").octets());
        let answer = exchange(&cable.client(IPV4), &query).unwrap();
        assert_eq!(Answer::read(&answer, None).status(), "NOERROR aa");
        // The server has no route to these networks, and knows no neighbour with this hardware address.
        for (from, to, loopback) in [("198.51.100.7", IPV4, "127.0.0.1"), ("[2001:db8:7::7]", IPV6, "[::1]")]
        {
            let framed = |from: &str, port: u16| Framed {
                from_hardware: cable::STRANGER,
                ..Framed::new(&format!("{from}:{port}"), to, &query)
            };
            let mut corrupt = framed(from, 4001).octets();
            *corrupt.last_mut().unwrap() ^= 1;
            for bad in [
                corrupt,
                framed(loopback, 4002).octets(),
                framed(from, 0).octets(),
                framed(from, 53).octets(),
            ] {
                wire.send(&bad);
            }
            // One queue answers in order, so an answer to a bad frame would come first.
            for tags in [vec![], vec![(0x8100, 7)], vec![(0x88a8, 5), (0x8100, 0x2007)]] {
                let asked = Framed { tags, ..framed(from, 4000) };
                wire.send(&asked.octets());
                let frame = wire.receive();
                let id = u16::from_be_bytes([frame[asked.ip_at() + 4], frame[asked.ip_at() + 5]]);
                assert_eq!(frame, asked.back(&answer, id).octets(), "{asked:?}");
            }
        }
        let dropped = |family: &str| served.total_of("steerdns_dns_dropped_total", family);
        assert_eq!(dropped("proto=\"udp\""), 8.0);
    });
}

#[test]
fn all_queues_answer_for_longer_than_their_frames_last_and_count_what_overflows() {
    with_cable(
        "xdp::all_queues_answer_for_longer_than_their_frames_last_and_count_what_overflows",
        3,
        |cable| {
            let world = world(&[IPV4, IPV6], "[rrl]\nrate = 0\n");
            let (served, query) = (world.serve_warm(), question("ns1.", "A").octets());
            assert_eq!(engine(&served)["xdp"], "on `near`: 3 queues, native mode, copying");
            // A hash of the ports chooses the queue. All ask at once, so that batches have both families.
            let clients: Vec<_> =
                [IPV4, IPV6].iter().cycle().take(64).map(|server| cable.client(server)).collect();
            for _ in 0..250 {
                clients.iter().for_each(|client| _ = client.send(&query).unwrap());
                clients.iter().for_each(|client| assert!(client.recv(&mut [0; 512]).unwrap() > query.len()));
            }
            assert_eq!(taken(&served), 16_000.0);
            assert_eq!(served.total_of("steerdns_dns_requests_total", "family=\"ipv6\""), 8_000.0);

            served.signal("STOP");
            (0..5_000).for_each(|_| _ = clients[0].send(&query).unwrap());
            served.signal("CONT");
            let dropped = || served.metric("steerdns_udp_kernel_drops_total");
            until("each query is counted", || dropped() > 0.0 && taken(&served) + dropped() == 21_000.0);
        },
    );
}

#[test]
fn the_rate_limit_holds_and_dnstap_has_both_ends() {
    let (capture, tell) = ("/usr/bin/fstrm_capture", "/usr/bin/dnstap-ldns");
    if !found(&[capture, tell]) {
        return;
    }
    with_cable("xdp::the_rate_limit_holds_and_dnstap_has_both_ends", 1, |cable| {
        let world = world(&["0.0.0.0:53"], "[rrl]\nrate = 5\nslip = 1\n[dnstap]\nsocket = \"tap.sock\"\n");
        let [socket, file] = ["tap.sock", "queries.tap"].map(|name| world.path(name).display().to_string());
        let reader = Program::start(capture, &["-t", "protobuf:dnstap.Dnstap", "-w", &file, "-u", &socket]);
        let served = world.serve_warm();
        until("it reads", || served.messages().iter().any(|message| message.ends_with(" is connected")));
        let (client, query) = (cable.client(IPV4), question("ns1.", "A").octets());
        (0..40).for_each(|_| _ = client.send(&query).unwrap());
        let is_truncated = |_: &u8| {
            let mut answer = [0; 512];
            client.recv(&mut answer).unwrap();
            answer[2] & 2 != 0
        };
        let truncated = (0..40).filter(is_truncated).count() as f64;
        assert!((20.0..=35.0).contains(&truncated), "{truncated}");
        assert_eq!((taken(&served), served.total("steerdns_rate_slipped_total")), (40.0, truncated));

        until("all is sent", || served.metric("steerdns_dnstap_messages_total{outcome=\"sent\"}") == 80.0);
        assert_eq!(served.stop().code(), Some(0));
        reader.signal("TERM");
        let port = format!("query_port: {}", client.local_addr().unwrap().port());
        until("each message has both ends", || {
            let told = Command::new(tell).args(["-y", "-r", &file]).output().unwrap();
            let told = String::from_utf8(told.stdout).unwrap();
            let ends = [
                "query_address: \"10.97.0.2\"",
                &port,
                "response_address: \"10.97.0.1\"",
                "response_port: 53",
            ];
            ends.iter().all(|words| told.lines().filter(|line| line.trim() == *words).count() == 80)
        });
    });
}

#[test]
fn an_update_and_a_query_with_tsig_get_signed_answers() {
    if !found(&["/usr/bin/nsupdate", "/usr/bin/dig"]) {
        return;
    }
    with_cable("xdp::an_update_and_a_query_with_tsig_get_signed_answers", 1, |cable| {
        let secret = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=";
        let world = world(&[IPV4], &format!("[key.acme]\nsecret = \"{secret}\"\n"));
        let challenge = "[challenge.play]\nkeys = [\"acme\"]\n";
        world.write("zones/live.example.com.toml", &format!("{SERVICES}{challenge}"));
        let name = "_acme-challenge.play.live.example.com.";
        let update = format!("server 10.97.0.1\nzone live.example.com\nupdate add {name} 60 TXT one\nsend\n");
        world.write("update", &update);
        let served = world.serve_warm();
        let signed = |program: &str, words: &[&str]| {
            let key = format!("hmac-sha256:acme:{secret}");
            let told = cable.afar(|| Command::new(program).args(["-y", &key]).args(words).output()).unwrap();
            String::from_utf8([told.stdout, told.stderr].concat()).unwrap()
        };
        // Both programs complain of an answer without a valid signature.
        assert_eq!(signed("/usr/bin/nsupdate", &[world.path("update").to_str().unwrap()]), "");
        assert_eq!(signed("/usr/bin/dig", &["@10.97.0.1", "+short", name, "TXT"]), "\"one\"\n");
        assert_eq!(taken(&served), 2.0);
    });
}
