//! RFC 2136: UPDATE. It may change only the TXT records at challenge names; all rules of §3 apply.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use steerdns::dns::wire::name::Name;
use steerdns::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};
use steerdns::dns::zone::acme_challenge::TOKENS_PER_NAME_MAX;
use steerdns::serving::answer::worker::{ReplyAction, UpdateResponse};
use steerdns::serving::publisher::PublisherEvent;
use steerdns::serving::update::evaluate_challenge_update;

use crate::support::desk::{Desk, NOW_S, SECRET, Told, files, header, name, plain_opt, question};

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
const ALL: u16 = 255;
/// Classes.
const IN: u16 = 1;
const NONE: u16 = 254;
const ANY: u16 = 255;

/// The small test world: both keys may change the challenge name of the apex, one that of `play`.
fn desk() -> Desk {
    let mut files = files();
    files.append(
        "zones/live.example.com.toml",
        "[challenge.play]\nkeys = [\"test\"]\nlasts = \"1h\"\n[challenge.\"@\"]\nkeys = [\"test\", \"wide\"]\n",
    );
    files.append("zones/live.example.com.zone", "proof CNAME _acme-challenge.play\n");
    Desk::of(&files)
}

fn rr(owner: &str, rtype: u16, class: u16, ttl_s: u32, rdata: &[u8]) -> Vec<u8> {
    let fixed = [&rtype.to_be_bytes()[..], &class.to_be_bytes(), &ttl_s.to_be_bytes()].concat();
    [&name(owner)[..], &fixed, &(rdata.len() as u16).to_be_bytes(), rdata].concat()
}

fn txt(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

/// Adds a TXT record.
fn add(owner: &str, text: &str) -> Vec<u8> {
    rr(owner, TXT, IN, 120, &txt(text))
}

fn update(prerequisites: &[Vec<u8>], changes: &[Vec<u8>]) -> Vec<u8> {
    let counts = [1, prerequisites.len() as u16, changes.len() as u16, 0];
    let head = [header(5 << 11, counts), question(ZONE, "SOA", 1)].concat();
    [&[head][..], prerequisites, changes].concat().concat()
}

fn signed_by(key: &str, packet: &[u8]) -> Vec<u8> {
    let algorithm = if key == "wide." { TsigAlgorithm::Sha512 } else { TsigAlgorithm::Sha256 };
    let key = Arc::new(TsigKey::new(Name::parse(key, None).unwrap(), algorithm, SECRET));
    let (len, mut buf) = (packet.len(), packet.to_vec());
    buf.resize(len + 500, 0);
    let len = TsigSigner::for_query(key, [packet[0], packet[1]]).sign(&mut buf, len, NOW_S);
    buf.truncate(len);
    buf
}

/// The answer after the update was applied.
fn tell(desk: &mut Desk, packet: &[u8]) -> Told {
    let ask = match desk.reply(packet) {
        (ReplyAction::Defer(ask), _) => ask,
        (ReplyAction::Send(len, _), buf) => return Told::read(&buf[..len]),
        (reply, _) => panic!("{reply:?}"),
    };
    let from = Ipv4Addr::new(192, 0, 2, 7).into();
    let updated = match evaluate_challenge_update(
        &desk.world.snapshot,
        &ask.query,
        &ask.key.unwrap(),
        from,
        desk.world.now,
    ) {
        Ok(steps) => {
            desk.world.handle(PublisherEvent::AcmeChanged(steps));
            UpdateResponse { rcode: NOERROR, error: None }
        }
        Err(updated) => updated,
    };
    desk.worker().update_response = Some(updated);
    desk.tell(packet).unwrap()
}

/// The RCODE of an update signed by the key `test`.
fn rcode(desk: &mut Desk, prerequisites: &[Vec<u8>], changes: &[Vec<u8>]) -> u16 {
    tell(desk, &signed_by("test.", &update(prerequisites, changes))).said.rcode
}

/// The TXT records at a name.
fn texts(desk: &mut Desk, owner: &str) -> Vec<String> {
    let answer = desk.ask(owner, "TXT").said.answer;
    let texts = answer.iter().filter(|rr| rr.rtype == TXT);
    texts.map(|rr| String::from_utf8(rr.rdata[1..].to_vec()).unwrap()).collect()
}

/// §2.5.1 to §2.5.4: add, delete an RRset, delete all of a name, delete one record; by this name and by an alias.
#[test]
fn s2_5_texts_are_added_and_deleted() {
    let mut desk = desk();
    let idle = [""];
    assert_eq!(texts(&mut desk, PLAY), idle);
    let delete = |rtype, class, rdata: &[u8]| [rr(PLAY, rtype, class, 0, rdata)];
    for (deleted, left) in [
        (delete(TXT, ANY, b""), &idle[..]),
        (delete(ALL, ANY, b""), &idle[..]),
        (delete(TXT, NONE, &txt("a")), &["b"][..]),
        (delete(TXT, NONE, &txt("c")), &["a", "b"][..]),
    ] {
        assert_eq!(rcode(&mut desk, &[], &[add(PLAY, "a"), add(PLAY, "b"), add(PLAY, "a")]), NOERROR);
        assert_eq!(texts(&mut desk, PLAY), ["a", "b"]);
        assert_eq!(texts(&mut desk, "proof.live.example.com."), ["a", "b"]);
        assert_eq!(rcode(&mut desk, &[], &deleted), NOERROR);
        assert_eq!(texts(&mut desk, PLAY), left);
    }
    // As some clients do: delete all, then add one.
    assert_eq!(rcode(&mut desk, &[], &[rr(PLAY, TXT, ANY, 0, b""), add(PLAY, "new")]), NOERROR);
    assert_eq!(texts(&mut desk, PLAY), ["new"]);
    assert_eq!(texts(&mut desk, APEX), idle);
}

/// §2.4, §3.2: each kind of prerequisite, held and not; nothing changes where one does not hold.
#[test]
fn s3_2_prerequisites() {
    let mut desk = desk();
    rcode(&mut desk, &[], &[add(APEX, "a"), add(APEX, "b")]);
    let of = |owner: &str, rtype, class, rdata: &[u8]| rr(owner, rtype, class, 0, rdata);
    let (missing, mail) = ("missing.live.example.com.", "mail.live.example.com.");
    for (prerequisite, wanted) in [
        (of(APEX, TXT, ANY, b""), NOERROR),
        (of(mail, A, ANY, b""), NOERROR),
        (of("play.live.example.com.", A, ANY, b""), NOERROR),
        (of(mail, TXT, ANY, b""), NXRRSET),
        (of(missing, ALL, NONE, b""), NOERROR),
        // §2.4.4: empty non-terminals and names from a wildcard are not in use.
        (of("c.live.example.com.", ALL, NONE, b""), NOERROR),
        (of("x.any.live.example.com.", ALL, ANY, b""), NXDOMAIN),
        (of(missing, ALL, ANY, b""), NXDOMAIN),
        (of(mail, ALL, NONE, b""), YXDOMAIN),
        (of(mail, A, NONE, b""), YXRRSET),
        (of(mail, A, IN, &[192, 0, 2, 25]), NOERROR),
        (of(mail, A, IN, &[192, 0, 2, 26]), NXRRSET),
        (of(APEX, TXT, IN, &txt("a")), NXRRSET),
        (of("www.example.org.", ALL, NONE, b""), NOTZONE),
        (of(mail, A, ANY, &[192, 0, 2, 25]), FORMERR),
        (rr(mail, A, ANY, 60, b""), FORMERR),
        (of(mail, A, 3, b""), FORMERR),
        (of(ZONE, 15, IN, b"\0\x0a\x04mail\0"), REFUSED),
    ] {
        let told = rcode(&mut desk, std::slice::from_ref(&prerequisite), &[add(PLAY, "new")]);
        assert_eq!(told, wanted, "{prerequisite:02x?}");
        let left = if wanted == NOERROR { "new" } else { "" };
        assert_eq!(texts(&mut desk, PLAY), [left]);
        rcode(&mut desk, &[], &[rr(PLAY, TXT, ANY, 0, b"")]);
    }
    let both = [of(APEX, TXT, IN, &txt("b")), of(APEX, TXT, IN, &txt("a"))];
    assert_eq!(rcode(&mut desk, &both, &[]), NOERROR);
}

/// §3.1: the zone section has one entry, of type SOA, for a zone of ours.
#[test]
fn s3_1_the_zone_section() {
    let mut desk = desk();
    let mut of = |counts, questions: Vec<u8>| {
        let packet = [header(5 << 11, counts), questions].concat();
        tell(&mut desk, &signed_by("test.", &packet)).said.rcode
    };
    assert_eq!(of([1, 0, 0, 0], question(ZONE, "SOA", 1)), NOERROR);
    assert_eq!(of([1, 0, 0, 0], question("play.live.example.com.", "SOA", 1)), NOTAUTH);
    assert_eq!(of([1, 0, 0, 0], question("example.org.", "SOA", 1)), NOTAUTH);
    assert_eq!(of([1, 0, 0, 0], question(ZONE, "A", 1)), FORMERR);
    assert_eq!(of([1, 0, 1, 0], question(ZONE, "SOA", 1)), FORMERR);
}

/// §3.3: permissions by key. Unsigned updates may change nothing.
#[test]
fn s3_3_only_a_name_s_own_keys_change_it() {
    let mut desk = desk();
    let wanted = update(&[], &[add(PLAY, "a")]);
    assert_eq!(tell(&mut desk, &wanted).said.rcode, REFUSED);
    assert_eq!(tell(&mut desk, &signed_by("wide.", &wanted)).said.rcode, REFUSED);
    assert_eq!(tell(&mut desk, &signed_by("other.", &wanted)).said.rcode, NOTAUTH);
    assert_eq!(texts(&mut desk, PLAY), [""]);
    assert_eq!(tell(&mut desk, &signed_by("wide.", &update(&[], &[add(APEX, "a")]))).said.rcode, NOERROR);
    for other in [
        rr("mail.live.example.com.", A, IN, 60, &[192, 0, 2, 66]),
        rr("mail.live.example.com.", ALL, ANY, 0, b""),
        rr(PLAY, A, IN, 60, &[192, 0, 2, 66]),
        add("new.live.example.com.", "a"),
    ] {
        assert_eq!(rcode(&mut desk, &[], &[add(PLAY, "a"), other]), REFUSED);
    }
    assert_eq!(texts(&mut desk, PLAY), [""], "all of it, or nothing");
    // The extended error has the reason.
    let mut packet = [&wanted[..], &plain_opt()].concat();
    packet[11] = 1;
    let told = tell(&mut desk, &packet);
    assert!(told.option(15).unwrap().ends_with(b"an UPDATE must be signed (TSIG)"));
}

/// §3.4.1: what is malformed changes nothing.
#[test]
fn s3_4_1_the_update_section_is_looked_at_before_anything_is_done() {
    let mut desk = desk();
    for (wrong, wanted) in [
        (add("www.example.org.", "a"), NOTZONE),
        (rr(PLAY, AXFR, IN, 0, b""), FORMERR),
        (rr(PLAY, TXT, ANY, 1, b""), FORMERR),
        (rr(PLAY, TXT, ANY, 0, &txt("a")), FORMERR),
        (rr(PLAY, TXT, NONE, 1, &txt("a")), FORMERR),
        (rr(PLAY, ALL, NONE, 0, b""), FORMERR),
        (rr(PLAY, TXT, 3, 0, &txt("a")), FORMERR),
        // Invalid TXT data: no string, and one longer than its length.
        (rr(PLAY, TXT, IN, 0, b"\x05a"), REFUSED),
        (rr(PLAY, TXT, IN, 0, &[txt(&"a".repeat(250)), txt("abcdef")].concat()), REFUSED),
    ] {
        assert_eq!(rcode(&mut desk, &[], &[add(PLAY, "a"), wrong]), wanted);
        assert_eq!(texts(&mut desk, PLAY), [""]);
    }
}

/// The number of challenge records and their lifetime are limited.
#[test]
fn proofs_are_bounded_and_end_by_themselves() {
    let mut desk = desk().tcp();
    let many: Vec<_> = (0..TOKENS_PER_NAME_MAX).map(|number| add(PLAY, &format!("{number:043}"))).collect();
    assert_eq!(rcode(&mut desk, &[], &many), NOERROR);
    assert_eq!(rcode(&mut desk, &[], &[add(PLAY, "more")]), REFUSED);
    assert_eq!(texts(&mut desk, PLAY).len(), TOKENS_PER_NAME_MAX);
    desk.transport = steerdns::serving::answer::worker::Transport::Udp;
    assert!(desk.ask(PLAY, "TXT").said.flags.contains("tc"));
    desk.world.after(Duration::from_secs(3599));
    assert!(desk.ask(PLAY, "TXT").said.flags.contains("tc"));
    desk.world.after(Duration::from_secs(1));
    assert_eq!(texts(&mut desk, PLAY), [""]);
}
