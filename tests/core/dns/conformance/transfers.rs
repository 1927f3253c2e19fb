//! Tests zone transfers: AXFR (RFC 5936), IXFR (RFC 1995) and serial arithmetic (RFC 1982).

use crate::support::message::ParsedRecord;
use crate::support::packet_server::{
    NOW_SECS, PacketServer, RawResponse, default_config, default_opt, encode_edns_query, encode_header,
    encode_name, encode_query, encode_question,
};
use steerdns_core::authority::answer::transfer::ZoneTransfer;
use steerdns_core::authority::answer::worker::ReplyAction;
use steerdns_core::authority::export::{attach_zone_versions, build_next_version};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::snapshot::Snapshot;

const ZONE: &str = "live.example.com.";
const SOA: u16 = 6;
const ALLOWED_PEER: &str = "192.0.2.7";

/// Switches the client to TCP and to an address that is allowed to transfer.
fn with_transfer_access(mut server: PacketServer) -> PacketServer {
    server.peer = ALLOWED_PEER.parse().unwrap();
    server.over_tcp()
}

/// Returns the test configuration with the given SOA serial, and `extra_records` appended to the zone file.
fn config_with_serial(serial: u32, extra_records: &str) -> crate::support::sim_server::MemoryFiles {
    let mut files = default_config();
    let path = std::path::Path::new("zones/live.example.com.zone");
    let text = files.0[path].replace("hostmaster 7 ", &format!("hostmaster {serial} "));
    files.insert("zones/live.example.com.zone", &(text + extra_records));
    files
}

/// Runs a transfer to completion and returns its messages.
fn collect_messages(mut transfer: Box<ZoneTransfer>) -> Vec<RawResponse> {
    let mut buf = vec![0; 65_535];
    std::iter::from_fn(|| {
        transfer.write_next_message(&mut buf, NOW_SECS).map(|len| RawResponse::parse(&buf[..len]))
    })
    .collect()
}

/// Returns the answer records of all `messages`, in wire order.
fn answer_records(messages: &[RawResponse]) -> Vec<ParsedRecord> {
    let mut all = Vec::new();
    for response in messages {
        let bytes = &response.bytes;
        let mut offset = 12;
        let count = |offset: usize| usize::from(u16::from_be_bytes([bytes[offset], bytes[offset + 1]]));
        if count(4) == 1 {
            offset = 12 + encode_name(ZONE).len() + 4;
        }
        for _ in 0..count(6) {
            // Each record is parsed within its message, since its names may be compressed.
            let (rr, end) = crate::support::message::parse_record_at(bytes, offset);
            all.push(rr);
            offset = end;
        }
    }
    all
}

fn fetch_axfr(server: &mut PacketServer) -> Vec<ParsedRecord> {
    answer_records(&collect_messages(server.start_transfer(&encode_query(ZONE, "AXFR"))))
}

fn ixfr_query(serial: u32) -> Vec<u8> {
    let rdata = [&[0, 0][..], &serial.to_be_bytes(), &[0; 16]].concat();
    let soa = [&encode_name(ZONE)[..], &[0, 6, 0, 1, 0, 0, 0, 0, 0, rdata.len() as u8], &rdata].concat();
    [encode_header(0, [1, 0, 1, 0]), encode_question(ZONE, "IXFR", 1), soa].concat()
}

fn soa_serial(rr: &ParsedRecord) -> u32 {
    u32::from_be_bytes(rr.rdata[rr.rdata.len() - 20..][..4].try_into().unwrap())
}

/// Returns the serials of the SOA records, in order.
fn soa_serials(records: &[ParsedRecord]) -> Vec<u32> {
    records.iter().filter(|rr| rr.rtype == SOA).map(soa_serial).collect()
}

/// RFC 5936 §2.2: a transfer starts and ends with the SOA, and has every other record once.
#[test]
fn rfc5936_s2_2_soa_first_and_last() {
    let mut server = with_transfer_access(PacketServer::new());
    let all = fetch_axfr(&mut server);
    assert_eq!((all[0].rtype, all.last()), (SOA, all.first()));
    let between = &all[1..all.len() - 1];
    assert!(between.iter().all(|rr| rr.rtype != SOA));
    let mut unique = between.to_vec();
    unique.sort();
    unique.dedup();
    assert_eq!(unique.len(), between.len());
    let has = |owner: &str, rtype: u16| {
        between.iter().any(|rr| rr.owner == encode_name(owner) && rr.rtype == rtype)
    };
    assert!(has("ns.sub.live.example.com.", 1), "§3.3: glue");
    assert!(has("old.live.example.com.", 39) && !has("x.old.live.example.com.", 5));
    assert!(has("play.live.example.com.", 1) && has("*.any.live.example.com.", 28), "services, as records");
}

/// RFC 5936 §2.2.1: the first message has the question and AA, and later ones have no question. §2.2.5: it
/// has an OPT record if the query does.
#[test]
fn rfc5936_s2_2_1_headers() {
    let mut server = with_transfer_access(PacketServer::with_records(
        &(0..4000).map(|index| format!("n{index} TXT \"{index}\"\n")).collect::<String>(),
    ));
    for (packet, has_opt) in
        [(encode_query(ZONE, "AXFR"), false), (encode_edns_query(ZONE, "AXFR", &default_opt()), true)]
    {
        let messages = collect_messages(server.start_transfer(&packet));
        assert!(messages.len() > 3, "{}", messages.len());
        for (response, index) in messages.iter().zip(0..) {
            assert_eq!(response.bytes[..2], [0xab, 0xcd]);
            assert!(
                response.message.has_flag("aa")
                    && !response.message.has_flag("tc")
                    && response.message.rcode == 0
            );
            assert_eq!(response.message.question.is_some(), index == 0);
            assert_eq!(response.message.opt.is_some(), has_opt && index == 0);
            assert_eq!((response.message.authority.len(), response.message.additional.len()), (0, 0));
        }
    }
}

/// RFC 5936 §2.2.2: a transfer is rejected if the name is not a zone apex (NOTAUTH), without permission
/// (REFUSED), and over UDP (undefined, §4.2).
#[test]
fn rfc5936_s2_2_2_rejected_transfers() {
    let mut server = with_transfer_access(PacketServer::new());
    let rcode =
        |server: &mut PacketServer, packet: &[u8]| server.send_packet(packet).unwrap().rcode_and_counts();
    assert_eq!(rcode(&mut server, &encode_query("mail.live.example.com.", "AXFR")), (9, 0, 0, 0));
    assert_eq!(rcode(&mut server, &encode_query("example.org.", "AXFR")), (9, 0, 0, 0));
    assert_eq!(rcode(&mut PacketServer::new().over_tcp(), &encode_query(ZONE, "AXFR")), (5, 0, 0, 0));
    assert_eq!(rcode(&mut PacketServer::new().over_tcp(), &ixfr_query(6)), (5, 0, 0, 0));
    let mut udp = PacketServer::new();
    udp.peer = ALLOWED_PEER.parse().unwrap();
    assert_eq!(rcode(&mut udp, &encode_query(ZONE, "AXFR")), (5, 0, 0, 0));
}

/// RFC 5936 §3.1: a transfer has one version of the zone, even if the zone is reloaded during it.
#[test]
fn rfc5936_s3_1_one_version_though_the_zone_is_reloaded() {
    let many = |text: &str| (0..4000).map(|index| format!("n{index} TXT \"{text}\"\n")).collect::<String>();
    let mut server = with_transfer_access(PacketServer::from_config(&config_with_serial(1, &many("before"))));
    let mut transfer = server.start_transfer(&encode_query(ZONE, "AXFR"));
    let mut buf = vec![0; 65_535];
    let len = transfer.write_next_message(&mut buf, NOW_SECS).unwrap();
    let first = RawResponse::parse(&buf[..len]);
    server.sim.reload(&config_with_serial(2, &many("behind"))).unwrap();
    let rest = collect_messages(transfer);
    let all = answer_records(&[vec![first], rest].concat());
    assert_eq!(soa_serials(&all), [1, 1]);
    assert_eq!(all.iter().filter(|rr| rr.rdata == b"\x06before").count(), 4000);
    assert_eq!(all.iter().filter(|rr| rr.rdata == b"\x06behind").count(), 0);
    assert_eq!(soa_serials(&fetch_axfr(&mut server)), [2, 2]);
}

/// RFC 1995 §4: each difference sequence has the old SOA, the deleted records, the new SOA and the added
/// records. The newest SOA comes first and last.
#[test]
fn rfc1995_s4_difference_sequences() {
    let mut server = with_transfer_access(PacketServer::from_config(&config_with_serial(1, "")));
    server.sim.reload(&config_with_serial(2, "added A 192.0.2.99\n")).unwrap();
    server.sim.reload(&config_with_serial(3, "added A 192.0.2.100\n")).unwrap();
    let all = answer_records(&collect_messages(server.start_transfer(&ixfr_query(1))));
    let actual: Vec<(u16, u32)> = all
        .iter()
        .map(|rr| (rr.rtype, if rr.rtype == SOA { soa_serial(rr) } else { rr.rdata[3].into() }))
        .collect();
    assert_eq!(actual, [(6, 3), (6, 1), (6, 2), (1, 99), (6, 2), (1, 99), (6, 3), (1, 100), (6, 3)]);
    let all = answer_records(&collect_messages(server.start_transfer(&ixfr_query(2))));
    assert_eq!(soa_serials(&all), [3, 2, 3, 3]);
}

/// RFC 1995 §2, §4: a client with the current serial or a newer one (RFC 1982) gets only the SOA. A client
/// with an unknown serial gets the full zone.
#[test]
fn rfc1995_s2_current_and_unknown_serials() {
    let mut server = with_transfer_access(PacketServer::from_config(&config_with_serial(7, "")));
    for client_serial in [7, 8, 7 + 0x7fff_ffff] {
        let response = server.send_packet(&ixfr_query(client_serial)).unwrap();
        assert_eq!(response.answer_types(), [SOA], "{client_serial}");
    }
    let all = answer_records(&collect_messages(server.start_transfer(&ixfr_query(3))));
    assert_eq!(soa_serials(&all), [7, 7]);
    assert!(all.len() > 20);
}

/// RFC 1995 §2: over UDP, the client gets the differences if they fit. Otherwise it gets only the SOA and
/// retries over TCP.
#[test]
fn rfc1995_s2_over_udp() {
    let mut server = PacketServer::from_config(&config_with_serial(1, ""));
    server.peer = ALLOWED_PEER.parse().unwrap();
    server.sim.reload(&config_with_serial(2, "added A 192.0.2.99\n")).unwrap();
    assert_eq!(server.send_packet(&ixfr_query(1)).unwrap().message.answer.len(), 3, "two SOAs and a record");
    let many: String = (0..100).map(|index| format!("added A 192.0.2.{index}\n")).collect();
    server.sim.reload(&config_with_serial(3, &many)).unwrap();
    let response = server.send_packet(&ixfr_query(1)).unwrap();
    assert_eq!((response.answer_types(), response.message.has_flag("tc")), (vec![SOA], false));
}

/// RFC 1995 §3: a query without the client's SOA in the authority section gets FORMERR.
#[test]
fn rfc1995_s3_without_a_serial() {
    let mut server = with_transfer_access(PacketServer::new());
    let without = encode_query(ZONE, "IXFR");
    let text = [&encode_name(ZONE)[..], &[0, 16, 0, 1, 0, 0, 0, 0, 0, 2, 1, b'x']].concat();
    let other = [encode_header(0, [1, 0, 1, 0]), encode_question(ZONE, "IXFR", 1), text].concat();
    let mut short = ixfr_query(1);
    short.truncate(short.len() - 4);
    for packet in [without, other, short] {
        match server.handle_packet(&packet) {
            (ReplyAction::Send(len, _), buf) => assert_eq!(RawResponse::parse(&buf[..len]).message.rcode, 1),
            (reply, _) => panic!("{reply:?}"),
        }
    }
}

/// There are no differences from a serial that was used for two versions. Clients with that serial get the
/// full zone.
#[test]
fn rfc1995_s4_reused_serial_gets_the_full_zone() {
    let mut server =
        with_transfer_access(PacketServer::from_config(&config_with_serial(1, "added A 192.0.2.1\n")));
    server.sim.reload(&config_with_serial(1, "added A 192.0.2.2\n")).unwrap();
    server.sim.reload(&config_with_serial(2, "added A 192.0.2.2\n")).unwrap();
    let all = answer_records(&collect_messages(server.start_transfer(&ixfr_query(1))));
    assert_eq!(soa_serials(&all), [2, 2], "the whole zone");
    assert!(all.len() > 20);
}

/// RFC 5936 §3.4: names in RDATA keep their case, regardless of the case of the question or of earlier names.
/// Owner names are lowercase.
#[test]
fn rfc5936_s3_4_case_is_preserved() {
    let mut server =
        with_transfer_access(PacketServer::with_records("mixed CNAME MiXed.live.example.com.\n"));
    let packet = encode_query("LIVE.EXAMPLE.COM.", "AXFR");
    let mut transfer = server.start_transfer(&packet);
    let mut buf = vec![0; 65_535];
    let len = transfer.write_next_message(&mut buf, NOW_SECS).unwrap();
    let contains = |text: &[u8]| buf[packet.len()..len].windows(text.len()).any(|bytes| bytes == text);
    assert!(contains(b"\x04live\x07example\x03com\0") && contains(b"\x05mixed") && contains(b"\x05MiXed"));
}

/// A zone with `export = "health"` is not transferred while health is unknown.
#[test]
fn health_exported_zone_is_not_transferred_while_health_is_unknown() {
    let mut files = default_config();
    let path = "zones/live.example.com.toml";
    let text = format!("export = \"health\"\n{}", files.0[std::path::Path::new(path)]);
    files.insert(path, &text);
    let mut server = with_transfer_access(PacketServer::from_config(&files));
    assert!(!fetch_axfr(&mut server).is_empty());
    server.sim = crate::support::sim_server::SimServer::start(&files).unwrap();
    assert_eq!(server.send_packet(&encode_query(ZONE, "AXFR")).unwrap().message.rcode, 2);
}

/// With `export = "health"`, an SOA reached through a CNAME to the apex has the same serial as one queried
/// directly.
#[test]
fn soa_reached_through_a_cname_has_the_exported_serial() {
    let mut files = default_config();
    let path = "zones/live.example.com.toml";
    let text = format!("export = \"health\"\n{}", files.0[std::path::Path::new(path)]);
    files.insert(path, &text);
    files.append("zones/live.example.com.zone", "apex CNAME @\n");
    let mut server = with_transfer_access(PacketServer::from_config(&files));
    let soa = |response: RawResponse| {
        response.message.answer.iter().find(|rr| rr.rtype == SOA).map(soa_serial).unwrap()
    };
    let via_cname = soa(server.query("apex.live.example.com.", "SOA"));
    assert_eq!((via_cname, via_cname), (soa(server.query(ZONE, "SOA")), 1_800_000_000));
}

/// RFC 1995 §2: serials never decrease. A zone version that a health change creates during a reload stays
/// current, and secondaries are not notified of an older one.
#[test]
fn reload_does_not_restore_an_older_zone_version() {
    let mut files = default_config();
    let path = "zones/live.example.com.toml";
    files.insert(path, &format!("export = \"health\"\n{}", files.0[std::path::Path::new(path)]));
    let mut server = with_transfer_access(PacketServer::from_config(&files));
    let sim = &mut server.sim;
    let before = sim.snapshot.zone_version(0).unwrap().clone();
    let plan = attach_zone_versions(
        files.load().unwrap().plan,
        &|_| Some(before.clone()),
        &|_| None,
        sim.now,
        NOW_SECS,
    );
    let all_up = Snapshot::all_up(sim.snapshot.plan.clone());
    let last = sim.snapshot.zone_version(0).unwrap();
    let next = build_next_version(&sim.snapshot, &all_up, 0, last, true, sim.now, NOW_SECS).unwrap();
    let serial = next.serial();
    assert!(serial > before.serial());
    sim.handle_event(PublisherEvent::ZoneUpdated(next.into()));
    sim.handle_event(PublisherEvent::PlanLoaded(plan.into()));
    assert_eq!(sim.snapshot.zone_version(0).unwrap().serial(), serial);
    assert!(sim.changes.last().unwrap().zone_versions.is_empty(), "{:?}", sim.changes.last());
}
