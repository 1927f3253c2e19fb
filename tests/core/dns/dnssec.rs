//! Tests signed zones: signatures are valid at all times and made only once, and clients that do not request
//! them see no change. The tests in `peers` check the answers with real validators.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, ED25519, UnparsedPublicKey, VerificationAlgorithm};
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns_core::authority::export::{build_first_version, build_next_version};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::dnssec::key::{DnssecKey, KSK, PublicKey, ZSK};
use steerdns_core::dns::dnssec::key_file::KeyTiming;
use steerdns_core::dns::dnssec::signer::{SigningState, ZoneKey, ZoneSigner};
use steerdns_core::dns::wire::compression::compressible_name_layout;
use steerdns_core::dns::wire::name::{Name, decompress_name};
use steerdns_core::dns::zone::denial::DenialMethod;
use steerdns_core::dns::zone::record::{Record, rtype};
use steerdns_core::dns::zone::version::is_newer_serial;

use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::signed_zone::{
    ORIGIN, QUERY_NAMES, QUERY_TYPES, ZONE_TEXT, config_files, is_authoritative_for,
};
use crate::support::sim_server::SimServer;

/// 2027-01-15.
const START_SECS: u64 = 1_800_000_000;
const DAY_SECS: u64 = 86_400;

/// Returns a snapshot with all nodes up and a signed zone, and the zone's public keys. `dnssec` is the body
/// of the `[dnssec]` table.
fn signed_snapshot(dnssec: &str) -> (Snapshot, Vec<PublicKey>) {
    signed_snapshot_from_plan(config_files(dnssec).load().unwrap().plan)
}

/// Generates the keys that the first zone of `plan` requires. Returns a signed snapshot with all nodes up,
/// and the public keys.
fn signed_snapshot_from_plan(plan: Plan) -> (Snapshot, Vec<PublicKey>) {
    let policy = plan.served_zones[0].dnssec.clone().unwrap();
    let roles = if policy.has_separate_zsk { &[KSK, ZSK][..] } else { &[KSK] };
    let zone_keys = roles.iter().map(|flags| ZoneKey {
        key: Arc::new(DnssecKey::generate(policy.algorithm, *flags, &[]).unwrap()),
        times: KeyTiming::default(),
    });
    let zone_keys: Vec<ZoneKey> = zone_keys.collect();
    let signer = ZoneSigner::new(&plan.served_zones[0].origin, &zone_keys, &policy, START_SECS).unwrap();
    let signing = SigningState { zones: vec![Some(Arc::new(signer))], ..SigningState::default() };
    let keys = zone_keys.iter().map(|zone_key| zone_key.key.public_key().clone()).collect();
    (Snapshot { signing: Arc::new(signing), ..Snapshot::all_up(Arc::new(plan)) }, keys)
}

/// Returns a worker that may create signatures, like those of the slow path.
fn signing_worker() -> Worker {
    Worker { may_sign: true, ..Worker::default() }
}

/// Returns the response bytes, or `Err` with the query bytes if the query was deferred to the slow path.
fn send_query(
    snapshot: &Snapshot,
    worker: &mut Worker,
    question: &TestQuery,
    unix_secs: u64,
) -> Result<Vec<u8>, Vec<u8>> {
    let (query, mut buf) = (question.to_bytes(), vec![0; 65_535]);
    buf[..query.len()].copy_from_slice(&query);
    let (now, peer) = (QueryTime { instant: Instant::now(), unix_secs }, IpAddr::from([192, 0, 2, 53]));
    match respond(snapshot, worker, now, &mut buf, query.len(), peer, question.transport) {
        ReplyAction::Send(len, _) => Ok(buf[..len].to_vec()),
        ReplyAction::Defer(deferred) => Err(deferred.query.into()),
        reply => panic!("{reply:?}"),
    }
}

/// Builds a TCP query with DO set. `name` is relative to the zone, and is empty or ends in a dot.
fn dnssec_query(name: &str, rtype: &str) -> TestQuery {
    let full = TestQuery::new(&format!("{name}{ORIGIN}"), rtype);
    TestQuery { edns: Some(4096), dnssec_ok: true, transport: Transport::Tcp, ..full }
}

/// Parses and decompresses the records of the answer and authority sections.
fn parse_records(message: &[u8]) -> Vec<Record> {
    let count = |offset: usize| usize::from(u16::from_be_bytes([message[offset], message[offset + 1]]));
    let mut offset = 12;
    Name::from_message(message, &mut offset).unwrap();
    offset += 4;
    let record = |_| {
        let owner = Name::from_message(message, &mut offset).unwrap();
        let (rtype, len, start) = (count(offset) as u16, count(offset + 8), offset + 10);
        let ttl_secs = u32::from_be_bytes(message[offset + 4..offset + 8].try_into().unwrap());
        let (fixed, names) = compressible_name_layout(rtype, &message[start..start + len]);
        let (mut rdata, mut pos) = (message[start..start + fixed].to_vec(), start + fixed);
        (0..names).for_each(|_| rdata.extend(decompress_name(message, &mut pos).unwrap()));
        offset = start + len;
        rdata.extend(&message[pos..offset]);
        Record { owner, rtype, ttl_secs, rdata: rdata.into() }
    };
    (0..count(6) + count(8)).map(record).collect()
}

/// Asserts that each RRset has a valid signature by one of `keys`, and returns the seconds until the first
/// signature expires. Names in RDATA must be lowercase.
fn verify_signatures(message: &[u8], keys: &[PublicKey], unix_secs: u64) -> u64 {
    let records = parse_records(message);
    let (rrsigs, others): (Vec<&Record>, Vec<&Record>) =
        records.iter().partition(|record| record.rtype == rtype::RRSIG);
    let is_below_dname = |owner: &Name| {
        others.iter().any(|record| {
            record.rtype == rtype::DNAME && record.owner != *owner && owner.is_within(&record.owner)
        })
    };
    let mut min_remaining = u64::MAX;
    for rrset in others.chunk_by(|a, b| (&a.owner, a.rtype) == (&b.owner, b.rtype)) {
        let Record { owner, rtype, .. } = rrset[0];
        // The NS records of a delegation and CNAMEs synthesized from a DNAME are unsigned.
        let is_delegation = *rtype == rtype::NS && owner.to_string() != ORIGIN;
        if is_delegation || *rtype == rtype::CNAME && is_below_dname(owner) {
            continue;
        }
        let covers = |rrsig: &&&Record| rrsig.owner == *owner && rrsig.rdata[..2] == rtype.to_be_bytes();
        let rrsig = rrsigs.iter().find(covers).unwrap_or_else(|| panic!("{owner} {rtype} is not signed"));
        assert_eq!(rrsig.ttl_secs, rrset[0].ttl_secs, "{owner} {rtype}");
        let (head, signature) = rrsig.rdata.split_at(rrsig.rdata.len() - 64);
        let read_u32 =
            |offset: usize| u64::from(u32::from_be_bytes(head[offset..offset + 4].try_into().unwrap()));
        let (expiration, inception) = (read_u32(8), read_u32(12));
        assert!((inception..expiration).contains(&unix_secs), "{owner} {rtype}: {inception} {expiration}");
        min_remaining = min_remaining.min(expiration - unix_secs);
        let mut source = owner.clone();
        while source.label_count() > usize::from(head[3]) {
            let parent = source.parent().unwrap();
            source = if parent.label_count() == usize::from(head[3]) {
                parent.prepend_label(b"*").unwrap()
            } else {
                parent
            };
            if source.is_wildcard() {
                break;
            }
        }
        let mut rdatas: Vec<&[u8]> = rrset.iter().map(|record| &*record.rdata).collect();
        rdatas.sort_unstable();
        let fixed = [&rtype.to_be_bytes()[..], &[0, 1], &head[4..8]].concat();
        let canonical_rr =
            |rdata: &&[u8]| [source.as_wire(), &fixed, &(rdata.len() as u16).to_be_bytes(), rdata].concat();
        let bytes = [head.to_vec(), rdatas.iter().flat_map(canonical_rr).collect()].concat();
        let is_valid = |key: &PublicKey| {
            let (algorithm, key_prefix): (&dyn VerificationAlgorithm, &[u8]) = match head[2] {
                13 => (&ECDSA_P256_SHA256_FIXED, &[4]),
                _ => (&ED25519, &[]),
            };
            let key = UnparsedPublicKey::new(algorithm, [key_prefix, &key.bytes].concat());
            key.verify(&bytes, signature).is_ok()
        };
        assert!(keys.iter().any(is_valid), "{owner} {rtype}: no key verifies this signature");
    }
    min_remaining
}

#[test]
fn signatures_stay_valid_for_days_throughout_two_months() {
    let configs = ["sign = true", "sign = true\nkeys = \"two\"\nalgorithm = \"ed25519\"\nproof = \"nsec3\""];
    for dnssec in configs {
        let ((snapshot, keys), mut worker) = (signed_snapshot(dnssec), signing_worker());
        for day in (0..60).step_by(quick_or_full(25, 5)) {
            let now = START_SECS + day * DAY_SECS;
            for name in QUERY_NAMES {
                for rtype in QUERY_TYPES.into_iter().filter(|rtype| is_authoritative_for(name, rtype)) {
                    let answer = send_query(&snapshot, &mut worker, &dnssec_query(name, rtype), now).unwrap();
                    let remaining = verify_signatures(&answer, &keys, now);
                    assert!(remaining > 14 * DAY_SECS / 3, "{name} {rtype} on day {day}: {remaining} s");
                }
            }
        }
    }
}

#[test]
fn signature_is_created_once_and_only_on_the_slow_path() {
    let ((snapshot, _), mut worker, mut slow_path) =
        (signed_snapshot("sign = true"), Worker::default(), signing_worker());
    for (name, rtype) in [("play.", "A"), ("mail.", "A"), ("nix.", "A"), ("x.wild.", "A"), ("www.", "AAAA")] {
        // Addresses rotate between responses, so the records are sorted before they are compared.
        let question = TestQuery { subnet: None, ..dnssec_query(name, rtype) }.with_subnet("203.0.113.0/24");
        let deferred_query = send_query(&snapshot, &mut worker, &question, START_SECS).unwrap_err();
        assert_eq!(deferred_query, question.to_bytes(), "the whole query");
        let fresh = send_query(&snapshot, &mut slow_path, &question, START_SECS).unwrap();
        let count = snapshot.signing.cache.count();
        let mut cached = parse_records(&send_query(&snapshot, &mut worker, &question, START_SECS).unwrap());
        let mut fresh = parse_records(&fresh);
        cached.sort_by(|a, b| (a.rtype, &a.rdata).cmp(&(b.rtype, &b.rdata)));
        fresh.sort_by(|a, b| (a.rtype, &a.rdata).cmp(&(b.rtype, &b.rdata)));
        assert_eq!(cached, fresh, "{name} {rtype}");
        assert_eq!(snapshot.signing.cache.count(), count);
    }
}

#[test]
fn signed_zone_must_delegate_child_zones_unless_another_zone_lies_between() {
    let load_with = |records: &str| {
        let mut files = config_files("sign = true");
        files.insert("zones/live.example.com.zone", &format!("{ZONE_TEXT}{records}"));
        let child = "$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
        files.insert("zones/a.b.live.example.com.zone", child);
        files.load().map(|_| ())
    };
    let expected = "`live.example.com.` has no NS records for its child zone `a.b.live.example.com.`";
    assert!(load_with("").unwrap_err().contains(expected));
    assert_eq!(load_with("a.b NS ns1.a.b\nns1.a.b A 192.0.2.53\n"), Ok(()));
    assert_eq!(load_with("b NS ns.example.org.\n"), Ok(()), "its parent zone is delegated elsewhere");
}

/// While a flood keeps the slow path full, deferred queries get no answer.
#[test]
fn few_queries_are_deferred_while_a_signature_is_renewed() {
    // A NODATA response has three signatures, each of which is renewed in its own second.
    for (name, rtype, max_deferred) in [("", "SOA", 1), ("mail.", "TXT", 3)] {
        let question = dnssec_query(name, rtype);
        for (remaining, expected) in
            [(6 * DAY_SECS, 0..=0), (4 * DAY_SECS, 1..=max_deferred), (DAY_SECS, 16..=16)]
        {
            let ((snapshot, keys), mut worker, mut slow_path) =
                (signed_snapshot("sign = true"), Worker::default(), signing_worker());
            let fresh = send_query(&snapshot, &mut slow_path, &question, START_SECS).unwrap();
            let start = START_SECS + verify_signatures(&fresh, &keys, START_SECS) - remaining;
            let mut is_deferred = |now: &u64| send_query(&snapshot, &mut worker, &question, *now).is_err();
            let deferred_count = (start..start + 16).filter(&mut is_deferred).count();
            assert!(
                expected.contains(&deferred_count),
                "{name} {rtype}, {remaining} s left: {deferred_count}"
            );
            let renewed = send_query(&snapshot, &mut slow_path, &question, start + 16).unwrap();
            assert!(verify_signatures(&renewed, &keys, start + 16) > 5 * DAY_SECS);
            // Another of several signatures may be due by now.
            assert!(max_deferred > 1 || !(start + 16..start + 32).any(|now| is_deferred(&now)));
        }
    }
}

/// The same bytes can mean different data after a reload, because a compressed name depends on the query
/// name.
#[test]
fn changed_wildcard_gets_a_new_signature() {
    let plan_with_target = |target: &str| {
        let mut files = config_files("sign = true");
        files.insert("zones/live.example.com.zone", &format!("{ZONE_TEXT}*.far CNAME {target}\n"));
        files.load().unwrap().plan
    };
    let ((before, keys), mut slow_path) =
        (signed_snapshot_from_plan(plan_with_target("play")), signing_worker());
    let after = Snapshot {
        signing: Arc::clone(&before.signing),
        ..Snapshot::all_up(Arc::new(plan_with_target("play.example.com.")))
    };
    let mut bytes = Vec::new();
    for (snapshot, name) in [(&before, "abcdef.far."), (&after, "a.far.")] {
        // With a client subnet, the response has only the CNAME.
        let question = dnssec_query(name, "A").with_subnet("203.0.113.0/24");
        let answer = send_query(snapshot, &mut slow_path, &question, START_SECS).unwrap();
        verify_signatures(&answer, &keys, START_SECS);
        let rdata = answer.windows(5).position(|window| window == b"\x04play").unwrap();
        bytes.push(answer[rdata..rdata + 7].to_vec());
    }
    assert_eq!(bytes[0], bytes[1], "the test requires identical RDATA bytes");
}

/// Untrusted clients choose these names, and could use them to keep the slow path busy.
#[test]
fn cname_synthesized_from_a_dname_is_never_signed() {
    let mut files = config_files("sign = true");
    files.insert("zones/live.example.com.zone", &format!("{ZONE_TEXT}twice DNAME {ORIGIN}\n"));
    let ((snapshot, keys), mut slow_path) =
        (signed_snapshot_from_plan(files.load().unwrap().plan), signing_worker());
    let mut count = None;
    for name in ["y1.twice.twice.", "y2.twice.twice.twice."] {
        let answer = send_query(&snapshot, &mut slow_path, &dnssec_query(name, "A"), START_SECS).unwrap();
        verify_signatures(&answer, &keys, START_SECS);
        let current_count = snapshot.signing.cache.count();
        assert_eq!(*count.get_or_insert(current_count), current_count, "{name}");
    }
}

/// The TTL decreases every second while a node is suspect.
#[test]
fn generated_cluster_name_reuses_its_signature_across_ttls() {
    let mut files = config_files("sign = true");
    files.append("zones/clusters.toml", "[cluster.cdn]\ntarget = \"cdn.example.net\"\n");
    let external_service = "[service.tv]\nclusters = [\"fra\", \"cdn\"]\ncheck = \"edge\"\nttl = \"5s\"\n";
    files.append("zones/live.example.com.toml", external_service);
    let (Snapshot { plan, signing, .. }, keys) = signed_snapshot_from_plan(files.load().unwrap().plan);
    let (mut sim, mut slow_path) = (
        SimServer::from_plan(Arc::new(Plan { signing, ..Arc::into_inner(plan).unwrap() })),
        signing_worker(),
    );
    sim.bring_all_up();
    let mut ttls = Vec::new();
    for decided_within in [0, 4, 3] {
        for target in sim.select_targets("fra/fra-1", None) {
            if decided_within > 0 {
                sim.record_late_probe(&target, Duration::from_secs(decided_within));
            }
        }
        let answer =
            send_query(&sim.snapshot, &mut slow_path, &dnssec_query("fra.tv.steerdns.", "AAAA"), START_SECS)
                .unwrap();
        verify_signatures(&answer, &keys, START_SECS);
        ttls.push(parse_records(&answer)[0].ttl_secs);
        assert_eq!(sim.snapshot.signing.cache.count(), 1, "{ttls:?}");
    }
    assert!(ttls[1] < ttls[0], "{ttls:?}");
}

#[test]
fn answers_before_a_scheduled_drain_and_while_failing_open_have_valid_signatures() {
    let mut files = config_files("sign = true");
    let service = "[service.tv]\nclusters = [\"sin\"]\ncheck = \"edge\"\nttl = \"60s\"\nhttps = true\n";
    files.append("zones/live.example.com.toml", service);
    let (Snapshot { plan, signing, .. }, keys) = signed_snapshot_from_plan(files.load().unwrap().plan);
    let mut sim = SimServer::from_plan(Arc::new(Plan { signing, ..Arc::into_inner(plan).unwrap() }));
    sim.bring_all_up();
    let assert_signed_ttl = |sim: &SimServer, expected_secs: u32| {
        for qtype in ["A", "AAAA", "HTTPS"] {
            let (query, mut buf) = (dnssec_query("tv.", qtype).to_bytes(), vec![0; 65_535]);
            buf[..query.len()].copy_from_slice(&query);
            let (now, peer) =
                (QueryTime { instant: sim.now, unix_secs: START_SECS }, IpAddr::from([192, 0, 2, 53]));
            let reply = respond(
                &sim.snapshot,
                &mut signing_worker(),
                now,
                &mut buf,
                query.len(),
                peer,
                Transport::Tcp,
            );
            let ReplyAction::Send(len, _) = reply else { panic!("{reply:?}") };
            verify_signatures(&buf[..len], &keys, START_SECS);
            assert_eq!(parse_records(&buf[..len])[0].ttl_secs, expected_secs, "{qtype}");
        }
    };
    sim.schedule_override("drain", "sin", Some(Duration::from_secs(12)), None).unwrap();
    assert_signed_ttl(&sim, 12);
    for target in sim.select_targets("sin", None) {
        sim.bring_down(&target);
    }
    assert_signed_ttl(&sim, 5);
}

#[test]
fn query_without_do_gets_the_same_answer_as_from_an_unsigned_zone() {
    let ((signed, _), mut slow_path) = (signed_snapshot("sign = true"), signing_worker());
    let plain = Snapshot::all_up(Arc::new(config_files("").load().unwrap().plan));
    for name in QUERY_NAMES {
        for rtype in QUERY_TYPES.into_iter().filter(|rtype| !["DNSKEY", "TYPE59"].contains(rtype)) {
            let question = TestQuery { dnssec_ok: false, ..dnssec_query(name, rtype) };
            let [own, other] = [&signed, &plain]
                .map(|snapshot| send_query(snapshot, &mut Worker::default(), &question, START_SECS));
            assert_eq!(own, other, "{name} {rtype}");
        }
    }
    // `dig NSEC` without DO shows the record.
    let question = TestQuery { dnssec_ok: false, ..dnssec_query("play.", "TYPE47") };
    let answer = parse_records(&send_query(&signed, &mut slow_path, &question, START_SECS).unwrap());
    assert_eq!(answer.iter().map(|record| record.rtype).collect::<Vec<_>>(), [rtype::NSEC]);
}

#[test]
fn nsec_and_rrsig_queries_are_answered_at_every_name_with_records() {
    for (proof, nsecs) in [("nsec", 1), ("nsec3", 0)] {
        let ((snapshot, _), mut slow_path) =
            (signed_snapshot(&format!("sign = true\nproof = \"{proof}\"")), signing_worker());
        for name in ["", "play.", "www.", "x.docs.", "a.wild.", "mail."] {
            let mut answer = |rtype: &str| {
                let message =
                    send_query(&snapshot, &mut slow_path, &dnssec_query(name, rtype), START_SECS).unwrap();
                let types = parse_records(&message).into_iter().map(|record| record.rtype);
                types.take(usize::from(message[7])).collect::<Vec<_>>()
            };
            assert_eq!(answer("TYPE46"), [rtype::RRSIG], "{proof} {name}");
            let expected = [rtype::NSEC, rtype::RRSIG].repeat(nsecs);
            assert_eq!(answer("TYPE47"), expected, "{proof} {name}");
        }
        // The name above a wildcard has no records.
        let message =
            send_query(&snapshot, &mut slow_path, &dnssec_query("docs.", "TYPE47"), START_SECS).unwrap();
        assert_eq!((message[3] & 15, message[7]), (0, 0), "{proof}");
    }
}

#[test]
fn oversized_answer_is_truncated_over_udp_and_complete_over_tcp() {
    let ((snapshot, keys), mut slow_path) = (signed_snapshot("sign = true"), signing_worker());
    for (name, rtype) in [("nix.", "A"), ("play.", "HTTPS"), ("", "DNSKEY"), ("play.", "A")] {
        let full = dnssec_query(name, rtype);
        let short = TestQuery { edns: Some(512), transport: Transport::Udp, ..full.clone() };
        let len = send_query(&snapshot, &mut slow_path, &full, START_SECS).unwrap().len();
        let answer = send_query(&snapshot, &mut slow_path, &short, START_SECS).unwrap();
        let is_truncated = answer[2] & 2 != 0;
        assert_eq!(is_truncated, len > 512, "{name} {rtype}: {len}");
        assert!(answer.len() <= 512);
        if !is_truncated {
            verify_signatures(&answer, &keys, START_SECS);
        }
    }
}

#[test]
fn secondaries_get_a_new_version_before_signatures_expire_and_after_a_restart() {
    let mut files = config_files("sign = true");
    files.append("steerdns.toml", "[transfer]\nallow = [\"192.0.2.0/24\"]\n");
    let (snapshot, _) = signed_snapshot_from_plan(files.load().unwrap().plan);
    let now = Instant::now();
    let mut unix_secs = START_SECS;
    let mut version = build_first_version(&snapshot, &snapshot, 0, None, now, unix_secs).unwrap();
    for _ in 0..4 {
        let next = |unix_secs| build_next_version(&snapshot, &snapshot, 0, &version, false, now, unix_secs);
        assert!(next(unix_secs + 3600).is_none());
        unix_secs += 12 * DAY_SECS;
        version = next(unix_secs).unwrap();
    }
    let restarted = build_first_version(&snapshot, &snapshot, 0, Some(version.checkpoint()), now, unix_secs);
    assert!(is_newer_serial(restarted.unwrap().serial(), version.serial()));
}

/// A secondary would misread a signature after the single SOA record as the start of a difference sequence.
#[test]
fn up_to_date_secondary_gets_only_the_soa_record() {
    let mut files = config_files("sign = true");
    files.append("steerdns.toml", "[transfer]\nallow = [\"192.0.2.0/24\"]\n");
    let (snapshot, _) = signed_snapshot_from_plan(files.load().unwrap().plan);
    let version = build_first_version(&snapshot, &snapshot, 0, None, Instant::now(), START_SECS).unwrap();
    // The serial starts 20 bytes before the end of an SOA record. An IXFR query has the secondary's SOA in
    // its authority section.
    let soa =
        [&[0xc0, 12, 0, 6, 0, 1, 0, 0, 0, 0, 0, 22, 0, 0][..], &version.serial().to_be_bytes(), &[0; 16]]
            .concat();
    let snapshot = Snapshot { zone_versions: vec![Some(Arc::new(version))], ..snapshot };
    let mut query = dnssec_query("", "IXFR").to_bytes();
    query[9] = 1;
    let opt = query.len() - 11;
    query.splice(opt..opt, soa);
    let mut buf = vec![0; 65_535];
    buf[..query.len()].copy_from_slice(&query);
    let (now, peer) =
        (QueryTime { instant: Instant::now(), unix_secs: START_SECS }, IpAddr::from([192, 0, 2, 53]));
    let reply = respond(&snapshot, &mut signing_worker(), now, &mut buf, query.len(), peer, Transport::Udp);
    let ReplyAction::Send(len, _) = reply else { panic!("{reply:?}") };
    let types: Vec<u16> = parse_records(&buf[..len]).iter().map(|record| record.rtype).collect();
    assert_eq!((buf[3] & 15, types), (0, vec![rtype::SOA]));
}

/// Returns a signed snapshot in which all IPv6 addresses are down, and the zone's public keys.
fn signed_snapshot_with_ipv6_down(plan: Plan) -> (Snapshot, Vec<PublicKey>) {
    let (all_up, keys) = signed_snapshot_from_plan(plan);
    let mut sim = SimServer::from_plan(Arc::clone(&all_up.plan));
    for target in sim.select_targets("all", None) {
        if target.spec.probe_addr.is_ipv4() { sim.bring_up(&target) } else { sim.bring_down(&target) }
    }
    (Snapshot { signing: Arc::clone(&all_up.signing), ..sim.snapshot }, keys)
}

/// Returns whether the type bitmap of an NSEC or NSEC3 record lists A, and whether it lists AAAA.
fn listed_address_types(proof: &Record) -> (bool, bool) {
    (lists_type(proof, rtype::A), lists_type(proof, rtype::AAAA))
}

/// `rtype` is below 256.
fn lists_type(proof: &Record, rtype: u16) -> bool {
    let offset = if proof.rtype == rtype::NSEC3 {
        26
    } else {
        Name::from_message(&proof.rdata, &mut 0).unwrap().as_wire().len()
    };
    let [0, len, bitmap @ ..] = &proof.rdata[offset..] else { return false };
    bitmap[..usize::from(*len)]
        .get(usize::from(rtype / 8))
        .is_some_and(|byte| byte & 0x80 >> (rtype % 8) != 0)
}

#[test]
fn a_family_that_is_down_gets_a_signed_short_lived_proof_without_its_type() {
    for (dnssec, proof) in
        [("sign = true", DenialMethod::Nsec), ("sign = true\nproof = \"nsec3\"", DenialMethod::Nsec3)]
    {
        let (snapshot, keys) = signed_snapshot_with_ipv6_down(config_files(dnssec).load().unwrap().plan);
        let absolute = |name: &str| Name::parse(&format!("{name}{ORIGIN}"), None).unwrap();
        for (name, owner) in [
            ("play.", "play."),
            ("www.", "play."),
            ("x.al.", "play."),
            ("many.", "many."),
            ("a.wild.", "*.wild."),
            ("to-wild.", "*.wild."),
        ] {
            let answer =
                send_query(&snapshot, &mut signing_worker(), &dnssec_query(name, "AAAA"), START_SECS)
                    .unwrap();
            assert!(verify_signatures(&answer, &keys, START_SECS) > DAY_SECS);
            let (records, owner) =
                (parse_records(&answer), proof.record_owner(&absolute(""), &absolute(owner)));
            let is_proof = |record: &&Record| {
                record.owner == owner && [rtype::NSEC, rtype::NSEC3].contains(&record.rtype)
            };
            let proofs: Vec<_> = records
                .iter()
                .filter(is_proof)
                .map(|record| (listed_address_types(record), record.ttl_secs))
                .collect();
            assert_eq!(proofs, [((true, false), 5)], "{dnssec}: {name}");
            let soa = records.iter().find(|record| record.rtype == rtype::SOA);
            assert_eq!(soa.map(|soa| soa.ttl_secs), Some(5), "{dnssec}: {name}");
        }
        // A resolver may deny AAAA with the records that it cached from any other negative answer (RFC 8198).
        for (name, qtype) in [("play.", "TXT"), ("missing.", "A")] {
            let query = dnssec_query(name, qtype);
            let answer = send_query(&snapshot, &mut signing_worker(), &query, START_SECS).unwrap();
            let records = parse_records(&answer);
            let ttls = records.iter().filter(|record| record.rtype != 41).map(|record| record.ttl_secs);
            assert_eq!(ttls.max(), Some(5), "{dnssec}: {name}");
        }
    }
}

#[test]
fn proofs_list_cds_records_only_while_the_zone_has_them() {
    for proof in ["nsec", "nsec3"] {
        let (mut snapshot, _) = signed_snapshot(&format!("sign = true\nproof = '{proof}'"));
        let zone = snapshot.plan.served_zones[0].clone();
        let policy = zone.dnssec.unwrap();
        let key = Arc::new(DnssecKey::generate(policy.algorithm, KSK, &[]).unwrap());
        let keys = [ZoneKey {
            key,
            times: KeyTiming { sync_publish: Some(START_SECS + 1), ..KeyTiming::default() },
        }];

        for (now, qtype, has_cds) in
            [(START_SECS, "TYPE59", false), (START_SECS, "SRV", false), (START_SECS + 1, "SRV", true)]
        {
            let signer = ZoneSigner::new(&zone.origin, &keys, &policy, now).map(Arc::new);
            snapshot.signing = Arc::new(SigningState { zones: vec![signer], ..SigningState::default() });
            let response =
                send_query(&snapshot, &mut signing_worker(), &dnssec_query("", qtype), now).unwrap();
            verify_signatures(&response, &[keys[0].key.public_key().clone()], now);

            let records = parse_records(&response);
            let listed =
                [rtype::DNSKEY, rtype::CDS, rtype::CDNSKEY].map(|rtype| lists_type(&records[2], rtype));
            assert_eq!((records[0].rtype, listed), (rtype::SOA, [true, has_cds, has_cds]), "{proof} {qtype}");
        }
    }
}
