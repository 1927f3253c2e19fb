//! Tests UPDATE (RFC 2136) of ACME challenge names. Only their TXT records may change, and all rules of §3
//! apply.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::worker::{ReplyAction, UpdateResponse};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::update::evaluate_challenge_update;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};
use steerdns_core::dns::zone::acme_challenge::TOKENS_PER_NAME_MAX;

use crate::support::packet_server::{
    NOW_SECS, PacketServer, RawResponse, TSIG_SECRET, default_config, default_opt, encode_header,
    encode_name, encode_question,
};

const ZONE: &str = "live.example.com.";
const PLAY: &str = "_acme-challenge.play.live.example.com.";
const APEX: &str = "_acme-challenge.live.example.com.";

const NOERROR: u16 = 0;
const FORMERR: u16 = 1;
const NXDOMAIN: u16 = 3;
const REFUSED: u16 = 5;
const YXDOMAIN: u16 = 6;
const YXRRSET: u16 = 7;
const NXRRSET: u16 = 8;
const NOTAUTH: u16 = 9;
const NOTZONE: u16 = 10;

const A: u16 = 1;
const TXT: u16 = 16;
const AXFR: u16 = 252;
const TYPE_ANY: u16 = 255;
/// DNS classes.
const CLASS_IN: u16 = 1;
const CLASS_NONE: u16 = 254;
const CLASS_ANY: u16 = 255;

/// Starts a server where the keys `test` and `wide` may update the apex's challenge name, but only `test` may
/// update that of `play`.
fn start_server() -> PacketServer {
    let mut files = default_config();
    files.append(
        "zones/live.example.com.toml",
        "[challenge.play]\nkeys = [\"test\"]\nlasts = \"1h\"\n[challenge.\"@\"]\nkeys = [\"test\", \"wide\"]\n",
    );
    files.append("zones/live.example.com.zone", "proof CNAME _acme-challenge.play\n");
    PacketServer::from_config(&files)
}

fn encode_rr(owner: &str, rtype: u16, class: u16, ttl_secs: u32, rdata: &[u8]) -> Vec<u8> {
    let fixed = [&rtype.to_be_bytes()[..], &class.to_be_bytes(), &ttl_secs.to_be_bytes()].concat();
    [&encode_name(owner)[..], &fixed, &(rdata.len() as u16).to_be_bytes(), rdata].concat()
}

fn txt_rdata(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

/// Encodes an update record that adds a TXT record.
fn add_txt(owner: &str, text: &str) -> Vec<u8> {
    encode_rr(owner, TXT, CLASS_IN, 120, &txt_rdata(text))
}

fn encode_update(prerequisites: &[Vec<u8>], changes: &[Vec<u8>]) -> Vec<u8> {
    let counts = [1, prerequisites.len() as u16, changes.len() as u16, 0];
    let head = [encode_header(5 << 11, counts), encode_question(ZONE, "SOA", 1)].concat();
    [&[head][..], prerequisites, changes].concat().concat()
}

fn sign_with_key(key: &str, packet: &[u8]) -> Vec<u8> {
    let algorithm = if key == "wide." { TsigAlgorithm::Sha512 } else { TsigAlgorithm::Sha256 };
    let key = Arc::new(TsigKey::new(Name::parse(key, None).unwrap(), algorithm, TSIG_SECRET));
    let (len, mut buf) = (packet.len(), packet.to_vec());
    buf.resize(len + 500, 0);
    let len = TsigSigner::for_query(key, [packet[0], packet[1]]).sign(&mut buf, len, NOW_SECS);
    buf.truncate(len);
    buf
}

/// Sends an UPDATE, applies it as the slow path would, and returns the response.
fn send_update(server: &mut PacketServer, packet: &[u8]) -> RawResponse {
    let deferred = match server.handle_packet(packet) {
        (ReplyAction::Defer(deferred), _) => deferred,
        (ReplyAction::Send(len, _), buf) => return RawResponse::parse(&buf[..len]),
        (reply, _) => panic!("{reply:?}"),
    };
    let client = Ipv4Addr::new(192, 0, 2, 7).into();
    let result = match evaluate_challenge_update(
        &server.sim.snapshot,
        &deferred.query,
        &deferred.key.unwrap(),
        client,
        server.sim.now,
    ) {
        Ok(steps) => {
            server.sim.handle_event(PublisherEvent::AcmeChanged(steps));
            UpdateResponse { rcode: NOERROR, error: None }
        }
        Err(result) => result,
    };
    server.worker_mut().update_response = Some(result);
    server.send_packet(packet).unwrap()
}

/// Sends an UPDATE signed with the key `test`, and returns its RCODE.
fn update_rcode(server: &mut PacketServer, prerequisites: &[Vec<u8>], changes: &[Vec<u8>]) -> u16 {
    send_update(server, &sign_with_key("test.", &encode_update(prerequisites, changes))).message.rcode
}

/// Queries the TXT records of `owner` and returns their strings.
fn query_txt(server: &mut PacketServer, owner: &str) -> Vec<String> {
    let answer = server.query(owner, "TXT").message.answer;
    let texts = answer.iter().filter(|rr| rr.rtype == TXT);
    texts.map(|rr| String::from_utf8(rr.rdata[1..].to_vec()).unwrap()).collect()
}

/// §2.5.1 to §2.5.4: add a record, delete an RRset, delete all RRsets of a name, and delete one record.
/// Additions are also visible through a CNAME.
#[test]
fn s2_5_txt_records_are_added_and_deleted() {
    let mut server = start_server();
    let empty = [""];
    assert_eq!(query_txt(&mut server, PLAY), empty);
    let delete = |rtype, class, rdata: &[u8]| [encode_rr(PLAY, rtype, class, 0, rdata)];
    for (deleted, remaining) in [
        (delete(TXT, CLASS_ANY, b""), &empty[..]),
        (delete(TYPE_ANY, CLASS_ANY, b""), &empty[..]),
        (delete(TXT, CLASS_NONE, &txt_rdata("a")), &["b"][..]),
        (delete(TXT, CLASS_NONE, &txt_rdata("c")), &["a", "b"][..]),
    ] {
        assert_eq!(
            update_rcode(&mut server, &[], &[add_txt(PLAY, "a"), add_txt(PLAY, "b"), add_txt(PLAY, "a")]),
            NOERROR
        );
        assert_eq!(query_txt(&mut server, PLAY), ["a", "b"]);
        assert_eq!(query_txt(&mut server, "proof.live.example.com."), ["a", "b"]);
        assert_eq!(update_rcode(&mut server, &[], &deleted), NOERROR);
        assert_eq!(query_txt(&mut server, PLAY), remaining);
    }
    // Some clients delete all records and then add one.
    assert_eq!(
        update_rcode(&mut server, &[], &[encode_rr(PLAY, TXT, CLASS_ANY, 0, b""), add_txt(PLAY, "new")]),
        NOERROR
    );
    assert_eq!(query_txt(&mut server, PLAY), ["new"]);
    assert_eq!(query_txt(&mut server, APEX), empty);
}

/// §2.4, §3.2: tests each kind of prerequisite, both met and unmet. An unmet prerequisite changes nothing.
#[test]
fn s3_2_prerequisites() {
    let mut server = start_server();
    update_rcode(&mut server, &[], &[add_txt(APEX, "a"), add_txt(APEX, "b")]);
    let prereq = |owner: &str, rtype, class, rdata: &[u8]| encode_rr(owner, rtype, class, 0, rdata);
    let (missing, mail) = ("missing.live.example.com.", "mail.live.example.com.");
    for (prerequisite, expected) in [
        (prereq(APEX, TXT, CLASS_ANY, b""), NOERROR),
        (prereq(mail, A, CLASS_ANY, b""), NOERROR),
        (prereq("play.live.example.com.", A, CLASS_ANY, b""), NOERROR),
        (prereq(mail, TXT, CLASS_ANY, b""), NXRRSET),
        (prereq(missing, TYPE_ANY, CLASS_NONE, b""), NOERROR),
        // §2.4.4: empty non-terminals and names that only match a wildcard are not "in use".
        (prereq("c.live.example.com.", TYPE_ANY, CLASS_NONE, b""), NOERROR),
        (prereq("x.any.live.example.com.", TYPE_ANY, CLASS_ANY, b""), NXDOMAIN),
        (prereq(missing, TYPE_ANY, CLASS_ANY, b""), NXDOMAIN),
        (prereq(mail, TYPE_ANY, CLASS_NONE, b""), YXDOMAIN),
        (prereq(mail, A, CLASS_NONE, b""), YXRRSET),
        (prereq(mail, A, CLASS_IN, &[192, 0, 2, 25]), NOERROR),
        (prereq(mail, A, CLASS_IN, &[192, 0, 2, 26]), NXRRSET),
        (prereq(APEX, TXT, CLASS_IN, &txt_rdata("a")), NXRRSET),
        (prereq("www.example.org.", TYPE_ANY, CLASS_NONE, b""), NOTZONE),
        (prereq(mail, A, CLASS_ANY, &[192, 0, 2, 25]), FORMERR),
        (encode_rr(mail, A, CLASS_ANY, 60, b""), FORMERR),
        (prereq(mail, A, 3, b""), FORMERR),
        (prereq(ZONE, 15, CLASS_IN, b"\0\x0a\x04mail\0"), REFUSED),
    ] {
        let actual = update_rcode(&mut server, std::slice::from_ref(&prerequisite), &[add_txt(PLAY, "new")]);
        assert_eq!(actual, expected, "{prerequisite:02x?}");
        let remaining = if expected == NOERROR { "new" } else { "" };
        assert_eq!(query_txt(&mut server, PLAY), [remaining]);
        update_rcode(&mut server, &[], &[encode_rr(PLAY, TXT, CLASS_ANY, 0, b"")]);
    }
    let both = [prereq(APEX, TXT, CLASS_IN, &txt_rdata("b")), prereq(APEX, TXT, CLASS_IN, &txt_rdata("a"))];
    assert_eq!(update_rcode(&mut server, &both, &[]), NOERROR);
}

/// §3.1: the zone section must have exactly one entry, of type SOA, for one of our zones.
#[test]
fn s3_1_the_zone_section() {
    let mut server = start_server();
    let mut rcode_for = |counts, questions: Vec<u8>| {
        let packet = [encode_header(5 << 11, counts), questions].concat();
        send_update(&mut server, &sign_with_key("test.", &packet)).message.rcode
    };
    assert_eq!(rcode_for([1, 0, 0, 0], encode_question(ZONE, "SOA", 1)), NOERROR);
    assert_eq!(rcode_for([1, 0, 0, 0], encode_question("play.live.example.com.", "SOA", 1)), NOTAUTH);
    assert_eq!(rcode_for([1, 0, 0, 0], encode_question("example.org.", "SOA", 1)), NOTAUTH);
    assert_eq!(rcode_for([1, 0, 0, 0], encode_question(ZONE, "A", 1)), FORMERR);
    assert_eq!(rcode_for([1, 0, 1, 0], encode_question(ZONE, "SOA", 1)), FORMERR);
}

/// §3.3: permissions are granted per key. Unsigned updates cannot change anything.
#[test]
fn s3_3_only_authorized_keys_can_update_a_name() {
    let mut server = start_server();
    let request = encode_update(&[], &[add_txt(PLAY, "a")]);
    assert_eq!(send_update(&mut server, &request).message.rcode, REFUSED);
    assert_eq!(send_update(&mut server, &sign_with_key("wide.", &request)).message.rcode, REFUSED);
    assert_eq!(send_update(&mut server, &sign_with_key("other.", &request)).message.rcode, NOTAUTH);
    assert_eq!(query_txt(&mut server, PLAY), [""]);
    assert_eq!(
        send_update(&mut server, &sign_with_key("wide.", &encode_update(&[], &[add_txt(APEX, "a")])))
            .message
            .rcode,
        NOERROR
    );
    for other in [
        encode_rr("mail.live.example.com.", A, CLASS_IN, 60, &[192, 0, 2, 66]),
        encode_rr("mail.live.example.com.", TYPE_ANY, CLASS_ANY, 0, b""),
        encode_rr(PLAY, A, CLASS_IN, 60, &[192, 0, 2, 66]),
        add_txt("new.live.example.com.", "a"),
    ] {
        assert_eq!(update_rcode(&mut server, &[], &[add_txt(PLAY, "a"), other]), REFUSED);
    }
    assert_eq!(query_txt(&mut server, PLAY), [""], "updates are atomic");
    // The extended error gives the reason.
    let mut packet = [&request[..], &default_opt()].concat();
    packet[11] = 1;
    let response = send_update(&mut server, &packet);
    assert!(response.edns_option(15).unwrap().ends_with(b"requires a TSIG signature"));
}

/// §3.4.1: a malformed update changes nothing.
#[test]
fn s3_4_1_update_section_is_validated_before_any_change() {
    let mut server = start_server();
    for (invalid, expected) in [
        (add_txt("www.example.org.", "a"), NOTZONE),
        (encode_rr(PLAY, AXFR, CLASS_IN, 0, b""), FORMERR),
        (encode_rr(PLAY, TXT, CLASS_ANY, 1, b""), FORMERR),
        (encode_rr(PLAY, TXT, CLASS_ANY, 0, &txt_rdata("a")), FORMERR),
        (encode_rr(PLAY, TXT, CLASS_NONE, 1, &txt_rdata("a")), FORMERR),
        (encode_rr(PLAY, TYPE_ANY, CLASS_NONE, 0, b""), FORMERR),
        (encode_rr(PLAY, TXT, 3, 0, &txt_rdata("a")), FORMERR),
        // Unacceptable TXT data: a string shorter than its length byte, and a text that is too long.
        (encode_rr(PLAY, TXT, CLASS_IN, 0, b"\x05a"), REFUSED),
        (
            encode_rr(PLAY, TXT, CLASS_IN, 0, &[txt_rdata(&"a".repeat(250)), txt_rdata("abcdef")].concat()),
            REFUSED,
        ),
    ] {
        assert_eq!(update_rcode(&mut server, &[], &[add_txt(PLAY, "a"), invalid]), expected);
        assert_eq!(query_txt(&mut server, PLAY), [""]);
    }
}

/// The number of challenge records and their lifetime are limited.
#[test]
fn acme_challenges_are_limited_and_expire() {
    let mut server = start_server().over_tcp();
    let many: Vec<_> =
        (0..TOKENS_PER_NAME_MAX).map(|number| add_txt(PLAY, &format!("{number:043}"))).collect();
    assert_eq!(update_rcode(&mut server, &[], &many), NOERROR);
    assert_eq!(update_rcode(&mut server, &[], &[add_txt(PLAY, "more")]), REFUSED);
    assert_eq!(query_txt(&mut server, PLAY).len(), TOKENS_PER_NAME_MAX);
    server.transport = steerdns_core::authority::answer::worker::Transport::Udp;
    assert!(server.query(PLAY, "TXT").message.flags.contains("tc"));
    server.sim.advance(Duration::from_secs(3599));
    assert!(server.query(PLAY, "TXT").message.flags.contains("tc"));
    server.sim.advance(Duration::from_secs(1));
    assert_eq!(query_txt(&mut server, PLAY), [""]);
}
