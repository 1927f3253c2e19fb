//! Signed zones: signatures that hold at any time, made once, and no change for clients that want none. Whether validators accept the answers
//! is tried with real ones, in `peers`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ring::signature::{ECDSA_P256_SHA256_FIXED, ED25519, UnparsedPublicKey, VerificationAlgorithm};
use steerdns::dns::dnssec::key::{DnssecKey, KSK, PublicKey, ZSK};
use steerdns::dns::dnssec::key_file::KeyTiming;
use steerdns::dns::dnssec::signer::{SigningState, ZoneKey, ZoneSigner};
use steerdns::dns::wire::compression::compressible_name_layout;
use steerdns::dns::wire::name::{Name, decompress_name};
use steerdns::dns::zone::denial::DenialMethod;
use steerdns::dns::zone::record::{Record, rtype};
use steerdns::serving::answer::respond::respond;
use steerdns::serving::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns::serving::export::build_first_version;
use steerdns::serving::plan::Plan;
use steerdns::serving::snapshot::Snapshot;

use crate::support::ask::Question;
use crate::support::signed::{NAMES, ORIGIN, TYPES, ZONE as RECORDS, files, is_asked};
use crate::support::world::World;

/// 2027-01-15.
const BEGUN: u64 = 1_800_000_000;
const DAY: u64 = 86_400;

/// A Snapshot with all nodes up, whose zone is signed with the keys that its files ask for.
fn signed(dnssec: &str) -> (Snapshot, Vec<PublicKey>) {
    signed_of(files(dnssec).load().unwrap().plan)
}

fn signed_of(plan: Plan) -> (Snapshot, Vec<PublicKey>) {
    let policy = plan.served_zones[0].dnssec.clone().unwrap();
    let roles = if policy.has_separate_zsk { &[KSK, ZSK][..] } else { &[KSK] };
    let held = roles.iter().map(|flags| ZoneKey {
        key: Arc::new(DnssecKey::generate(policy.algorithm, *flags, &[]).unwrap()),
        times: KeyTiming::default(),
    });
    let held: Vec<ZoneKey> = held.collect();
    let signer = ZoneSigner::new(&plan.served_zones[0].origin, &held, &policy, BEGUN).unwrap();
    let signing = SigningState { zones: vec![Some(Arc::new(signer))], ..SigningState::default() };
    let keys = held.iter().map(|held| held.key.public_key().clone()).collect();
    (Snapshot { signing: Arc::new(signing), ..Snapshot::all_up(Arc::new(plan)) }, keys)
}

/// A thread that makes signatures.
fn lane() -> Worker {
    Worker { may_sign: true, ..Worker::default() }
}

fn ask(
    snapshot: &Snapshot,
    worker: &mut Worker,
    question: &Question,
    unix_s: u64,
) -> Result<Vec<u8>, Vec<u8>> {
    let (query, mut buf) = (question.octets(), vec![0; 65_535]);
    buf[..query.len()].copy_from_slice(&query);
    let (now, peer) =
        (QueryTime { instant: Instant::now(), unix_secs: unix_s }, IpAddr::from([192, 0, 2, 53]));
    match respond(snapshot, worker, now, &mut buf, query.len(), peer, question.transport) {
        ReplyAction::Send(len, _) => Ok(buf[..len].to_vec()),
        ReplyAction::Defer(ask) => Err(ask.query.into()),
        reply => panic!("{reply:?}"),
    }
}

fn question(name: &str, rtype: &str) -> Question {
    let whole = Question::new(&format!("{name}{ORIGIN}"), rtype);
    Question { edns: Some(4096), dnssec_ok: true, transport: Transport::Tcp, ..whole }
}

/// The records of the answer and authority sections, uncompressed.
fn records(message: &[u8]) -> Vec<Record> {
    let count = |at: usize| usize::from(u16::from_be_bytes([message[at], message[at + 1]]));
    let mut at = 12;
    Name::from_message(message, &mut at).unwrap();
    at += 4;
    let record = |_| {
        let owner = Name::from_message(message, &mut at).unwrap();
        let (rtype, len, start) = (count(at) as u16, count(at + 8), at + 10);
        let ttl_s = u32::from_be_bytes(message[at + 4..at + 8].try_into().unwrap());
        let (fixed, names) = compressible_name_layout(rtype, &message[start..start + len]);
        let (mut rdata, mut here) = (message[start..start + fixed].to_vec(), start + fixed);
        (0..names).for_each(|_| rdata.extend(decompress_name(message, &mut here).unwrap()));
        at = start + len;
        rdata.extend(&message[here..at]);
        Record { owner, rtype, ttl_secs: ttl_s, rdata: rdata.into() }
    };
    (0..count(6) + count(8)).map(record).collect()
}

/// Checks that each RRset has a valid signature by one of the keys, and returns in how many seconds the first one ends. Names in RDATA must be in
/// lower case.
fn left_s(message: &[u8], keys: &[PublicKey], unix_s: u64) -> u64 {
    let records = records(message);
    let (rrsigs, others): (Vec<&Record>, Vec<&Record>) =
        records.iter().partition(|record| record.rtype == rtype::RRSIG);
    let renamed = |owner: &Name| {
        others.iter().any(|of| of.rtype == rtype::DNAME && of.owner != *owner && owner.is_within(&of.owner))
    };
    let mut least = u64::MAX;
    for set in others.chunk_by(|a, b| (&a.owner, a.rtype) == (&b.owner, b.rtype)) {
        let Record { owner, rtype, .. } = set[0];
        // The NS records of a delegation, and CNAMEs that a DNAME implies.
        let is_cut = *rtype == rtype::NS && owner.to_string() != ORIGIN;
        if is_cut || *rtype == rtype::CNAME && renamed(owner) {
            continue;
        }
        let covers = |rrsig: &&&Record| rrsig.owner == *owner && rrsig.rdata[..2] == rtype.to_be_bytes();
        let rrsig = rrsigs.iter().find(covers).unwrap_or_else(|| panic!("{owner} {rtype} is not signed"));
        assert_eq!(rrsig.ttl_secs, set[0].ttl_secs, "{owner} {rtype}");
        let (head, signature) = rrsig.rdata.split_at(rrsig.rdata.len() - 64);
        let number = |at: usize| u64::from(u32::from_be_bytes(head[at..at + 4].try_into().unwrap()));
        let (expiration, inception) = (number(8), number(12));
        assert!((inception..expiration).contains(&unix_s), "{owner} {rtype}: {inception} {expiration}");
        least = least.min(expiration - unix_s);
        let mut source = owner.clone();
        while source.label_count() > usize::from(head[3]) {
            let above = source.parent().unwrap();
            source = if above.label_count() == usize::from(head[3]) {
                above.prepend_label(b"*").unwrap()
            } else {
                above
            };
            if source.is_wildcard() {
                break;
            }
        }
        let mut rdatas: Vec<&[u8]> = set.iter().map(|record| &*record.rdata).collect();
        rdatas.sort_unstable();
        let fixed = [&rtype.to_be_bytes()[..], &[0, 1], &head[4..8]].concat();
        let one =
            |rdata: &&[u8]| [source.as_wire(), &fixed, &(rdata.len() as u16).to_be_bytes(), rdata].concat();
        let octets = [head.to_vec(), rdatas.iter().flat_map(one).collect()].concat();
        let is_valid = |key: &PublicKey| {
            let (algorithm, front): (&dyn VerificationAlgorithm, &[u8]) = match head[2] {
                13 => (&ECDSA_P256_SHA256_FIXED, &[4]),
                _ => (&ED25519, &[]),
            };
            let key = UnparsedPublicKey::new(algorithm, [front, &key.bytes].concat());
            key.verify(&octets, signature).is_ok()
        };
        assert!(keys.iter().any(is_valid), "{owner} {rtype}: no key made this signature");
    }
    least
}

#[test]
fn signatures_hold_for_days_at_any_time_of_two_months() {
    let ways = ["sign = true", "sign = true\nkeys = \"two\"\nalgorithm = \"ed25519\"\nproof = \"nsec3\""];
    for dnssec in ways {
        let ((snapshot, keys), mut worker) = (signed(dnssec), lane());
        for day in (0..60).step_by(5) {
            let now = BEGUN + day * DAY;
            for name in NAMES {
                for rtype in TYPES.into_iter().filter(|rtype| is_asked(name, rtype)) {
                    let answer = ask(&snapshot, &mut worker, &question(name, rtype), now).unwrap();
                    let left = left_s(&answer, &keys, now);
                    assert!(left > 14 * DAY / 3, "{name} {rtype} on day {day}: {left} s");
                }
            }
        }
    }
}

#[test]
fn a_signature_is_made_once_and_by_the_cold_lane_alone() {
    let ((snapshot, _), mut worker, mut lane) = (signed("sign = true"), Worker::default(), lane());
    for (name, rtype) in [("play.", "A"), ("mail.", "A"), ("nix.", "A"), ("x.wild.", "A"), ("www.", "AAAA")] {
        // Each turn has other addresses, so that the first ones come again.
        let question = Question { subnet: None, ..question(name, rtype) }.subnet("203.0.113.0/24");
        let asked = ask(&snapshot, &mut worker, &question, BEGUN).unwrap_err();
        assert_eq!(asked, question.octets(), "the whole query");
        let made = ask(&snapshot, &mut lane, &question, BEGUN).unwrap();
        let count = snapshot.signing.cache.count();
        let mut known = records(&ask(&snapshot, &mut worker, &question, BEGUN).unwrap());
        let mut made = records(&made);
        known.sort_by(|a, b| (a.rtype, &a.rdata).cmp(&(b.rtype, &b.rdata)));
        made.sort_by(|a, b| (a.rtype, &a.rdata).cmp(&(b.rtype, &b.rdata)));
        assert_eq!(known, made, "{name} {rtype}");
        assert_eq!(snapshot.signing.cache.count(), count);
    }
}

#[test]
fn a_signed_zone_delegates_the_zones_below_it_unless_others_lie_between() {
    let with = |records: &str| {
        let mut files = files("sign = true");
        files.put("zones/live.example.com.zone", &format!("{RECORDS}{records}"));
        let child = "$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
        files.put("zones/a.b.live.example.com.zone", child);
        files.load().map(|_| ())
    };
    let what = "`live.example.com.` is signed, and has no NS records for the zone `a.b.live.example.com.`";
    assert!(with("").unwrap_err().contains(what));
    assert_eq!(with("a.b NS ns1.a.b\nns1.a.b A 192.0.2.53\n"), Ok(()));
    assert_eq!(with("b NS ns.example.org.\n"), Ok(()), "its parent is the zone of others");
}

/// While a flood keeps the cold lane full, whoever is sent there gets no answer.
#[test]
fn few_questions_wait_for_a_signature_that_is_made_anew() {
    // The answer without records has three signatures, of which each is made anew in its own second.
    for (name, rtype, at_most) in [("", "SOA", 1), ("mail.", "TXT", 3)] {
        let question = question(name, rtype);
        for (left, expected) in [(6 * DAY, 0..=0), (4 * DAY, 1..=at_most), (DAY, 16..=16)] {
            let ((snapshot, keys), mut worker, mut lane) = (signed("sign = true"), Worker::default(), lane());
            let made = ask(&snapshot, &mut lane, &question, BEGUN).unwrap();
            let begun = BEGUN + left_s(&made, &keys, BEGUN) - left;
            let mut waits = |now: &u64| ask(&snapshot, &mut worker, &question, *now).is_err();
            let waiting = (begun..begun + 16).filter(&mut waits).count();
            assert!(expected.contains(&waiting), "{name} {rtype}, {left} s left: {waiting}");
            let anew = ask(&snapshot, &mut lane, &question, begun + 16).unwrap();
            assert!(left_s(&anew, &keys, begun + 16) > 5 * DAY);
            // Another of several signatures may be due by now.
            assert!(at_most > 1 || !(begun + 16..begun + 32).any(|now| waits(&now)));
        }
    }
}

/// A reload may change what stands behind the same octets: a compressed name means what the question's name makes of it.
#[test]
fn a_wildcard_that_changes_gets_a_signature_of_its_own() {
    let of = |target: &str| {
        let mut files = files("sign = true");
        files.put("zones/live.example.com.zone", &format!("{RECORDS}*.far CNAME {target}\n"));
        files.load().unwrap().plan
    };
    let ((before, keys), mut lane) = (signed_of(of("play")), lane());
    let after = Snapshot {
        signing: Arc::clone(&before.signing),
        ..Snapshot::all_up(Arc::new(of("play.example.com.")))
    };
    let mut octets = Vec::new();
    for (snapshot, name) in [(&before, "abcdef.far."), (&after, "a.far.")] {
        // With a client subnet, the CNAME comes alone.
        let question = question(name, "A").subnet("203.0.113.0/24");
        let answer = ask(snapshot, &mut lane, &question, BEGUN).unwrap();
        left_s(&answer, &keys, BEGUN);
        let rdata = answer.windows(5).position(|five| five == b"\x04play").unwrap();
        octets.push(answer[rdata..rdata + 7].to_vec());
    }
    assert_eq!(octets[0], octets[1], "or this test tries nothing");
}

/// Strangers choose such names, and could keep the lane busy.
#[test]
fn a_cname_that_a_dname_implies_is_signed_for_nobody() {
    let mut files = files("sign = true");
    files.put("zones/live.example.com.zone", &format!("{RECORDS}twice DNAME {ORIGIN}\n"));
    let ((snapshot, keys), mut lane) = (signed_of(files.load().unwrap().plan), lane());
    let mut count = None;
    for name in ["y1.twice.twice.", "y2.twice.twice.twice."] {
        let answer = ask(&snapshot, &mut lane, &question(name, "A"), BEGUN).unwrap();
        left_s(&answer, &keys, BEGUN);
        let made = snapshot.signing.cache.count();
        assert_eq!(*count.get_or_insert(made), made, "{name}");
    }
}

/// The TTL falls by the second while a node is in doubt.
#[test]
fn a_name_made_for_a_cluster_needs_no_new_signature_for_each_ttl() {
    let mut files = files("sign = true");
    files.append("zones/clusters.toml", "[cluster.cdn]\ntarget = \"cdn.example.net\"\n");
    let outside = "[service.tv]\nclusters = [\"fra\", \"cdn\"]\ncheck = \"edge\"\nttl = \"5s\"\n";
    files.append("zones/live.example.com.toml", outside);
    let (Snapshot { plan, signing, .. }, keys) = signed_of(files.load().unwrap().plan);
    let (mut world, mut lane) =
        (World::of(Arc::new(Plan { signing, ..Arc::into_inner(plan).unwrap() })), lane());
    world.all_up();
    let mut ttls = Vec::new();
    for decided_within in [0, 4, 3] {
        for target in world.targets("fra/fra-1", None) {
            if decided_within > 0 {
                world.suspect(&target, Duration::from_secs(decided_within));
            }
        }
        let answer = ask(&world.snapshot, &mut lane, &question("fra.tv.steerdns.", "AAAA"), BEGUN).unwrap();
        left_s(&answer, &keys, BEGUN);
        ttls.push(records(&answer)[0].ttl_secs);
        assert_eq!(world.snapshot.signing.cache.count(), 1, "{ttls:?}");
    }
    assert!(ttls[1] < ttls[0], "{ttls:?}");
}

#[test]
fn who_wants_no_signatures_gets_what_an_unsigned_zone_answers() {
    let ((signed, _), mut lane) = (signed("sign = true"), lane());
    let plain = Snapshot::all_up(Arc::new(files("").load().unwrap().plan));
    for name in NAMES {
        for rtype in TYPES.into_iter().filter(|rtype| !["DNSKEY", "TYPE59"].contains(rtype)) {
            let question = Question { dnssec_ok: false, ..question(name, rtype) };
            let [own, other] = [&signed, &plain].map(|of| ask(of, &mut Worker::default(), &question, BEGUN));
            assert_eq!(own, other, "{name} {rtype}");
        }
    }
    // `dig NSEC` without DO shows the record.
    let question = Question { dnssec_ok: false, ..question("play.", "TYPE47") };
    let answer = records(&ask(&signed, &mut lane, &question, BEGUN).unwrap());
    assert_eq!(answer.iter().map(|record| record.rtype).collect::<Vec<_>>(), [rtype::NSEC]);
}

#[test]
fn who_asks_for_nsec_or_rrsig_itself_gets_it_wherever_there_are_records() {
    for (proof, nsecs) in [("nsec", 1), ("nsec3", 0)] {
        let ((snapshot, _), mut lane) = (signed(&format!("sign = true\nproof = \"{proof}\"")), lane());
        for name in ["", "play.", "www.", "x.docs.", "a.wild.", "mail."] {
            let mut answer = |rtype: &str| {
                let message = ask(&snapshot, &mut lane, &question(name, rtype), BEGUN).unwrap();
                let types = records(&message).into_iter().map(|record| record.rtype);
                types.take(usize::from(message[7])).collect::<Vec<_>>()
            };
            assert_eq!(answer("TYPE46"), [rtype::RRSIG], "{proof} {name}");
            let expected = [rtype::NSEC, rtype::RRSIG].repeat(nsecs);
            assert_eq!(answer("TYPE47"), expected, "{proof} {name}");
        }
        // The name above a wildcard has no records.
        let message = ask(&snapshot, &mut lane, &question("docs.", "TYPE47"), BEGUN).unwrap();
        assert_eq!((message[3] & 15, message[7]), (0, 0), "{proof}");
    }
}

#[test]
fn an_answer_that_does_not_fit_is_truncated_and_whole_over_tcp() {
    let ((snapshot, keys), mut lane) = (signed("sign = true"), lane());
    for (name, rtype) in [("nix.", "A"), ("play.", "HTTPS"), ("", "DNSKEY"), ("play.", "A")] {
        let whole = question(name, rtype);
        let short = Question { edns: Some(512), transport: Transport::Udp, ..whole.clone() };
        let len = ask(&snapshot, &mut lane, &whole, BEGUN).unwrap().len();
        let answer = ask(&snapshot, &mut lane, &short, BEGUN).unwrap();
        let is_truncated = answer[2] & 2 != 0;
        assert_eq!(is_truncated, len > 512, "{name} {rtype}: {len}");
        assert!(answer.len() <= 512);
        if !is_truncated {
            left_s(&answer, &keys, BEGUN);
        }
    }
}

/// A secondary would take a signature behind the only SOA record for the beginning of a difference.
#[test]
fn a_secondary_that_is_up_to_date_gets_the_soa_record_alone() {
    let mut files = files("sign = true");
    files.append("steerdns.toml", "[transfer]\nallow = [\"192.0.2.0/24\"]\n");
    let (snapshot, _) = signed_of(files.load().unwrap().plan);
    let edition = build_first_version(&snapshot, &snapshot, 0, None, Instant::now(), BEGUN).unwrap();
    // SOA records have their serials 20 octets before their end; IXFR has the secondary's in the authority section.
    let soa =
        [&[0xc0, 12, 0, 6, 0, 1, 0, 0, 0, 0, 0, 22, 0, 0][..], &edition.serial().to_be_bytes(), &[0; 16]]
            .concat();
    let snapshot = Snapshot { zone_versions: vec![Some(Arc::new(edition))], ..snapshot };
    let mut query = question("", "IXFR").octets();
    query[9] = 1;
    let opt = query.len() - 11;
    query.splice(opt..opt, soa);
    let mut buf = vec![0; 65_535];
    buf[..query.len()].copy_from_slice(&query);
    let (now, peer) =
        (QueryTime { instant: Instant::now(), unix_secs: BEGUN }, IpAddr::from([192, 0, 2, 53]));
    let reply = respond(&snapshot, &mut lane(), now, &mut buf, query.len(), peer, Transport::Udp);
    let ReplyAction::Send(len, _) = reply else { panic!("{reply:?}") };
    let types: Vec<u16> = records(&buf[..len]).iter().map(|record| record.rtype).collect();
    assert_eq!((buf[3] & 15, types), (0, vec![rtype::SOA]));
}

/// A signed Snapshot in which all IPv6 addresses are down.
fn signed_without_ipv6(plan: Plan) -> (Snapshot, Vec<PublicKey>) {
    let (all_up, keys) = signed_of(plan);
    let mut world = World::of(Arc::clone(&all_up.plan));
    for target in world.targets("all", None) {
        if target.spec.probe_addr.is_ipv4() { world.up(&target) } else { world.down(&target) }
    }
    (Snapshot { signing: Arc::clone(&all_up.signing), ..world.snapshot }, keys)
}

/// Whether an NSEC or NSEC3 record lists A, and whether it lists AAAA.
fn address_types(proof: &Record) -> (bool, bool) {
    let at = if proof.rtype == rtype::NSEC3 {
        26
    } else {
        Name::from_message(&proof.rdata, &mut 0).unwrap().as_wire().len()
    };
    let has = |rtype: usize| {
        proof.rdata.get(at + 2 + rtype / 8).is_some_and(|byte| byte & 0x80 >> (rtype % 8) != 0)
    };
    (has(1), has(28))
}

#[test]
fn a_family_that_is_down_gets_a_signed_short_lived_proof_without_its_type() {
    for (dnssec, proof) in
        [("sign = true", DenialMethod::Nsec), ("sign = true\nproof = \"nsec3\"", DenialMethod::Nsec3)]
    {
        let (snapshot, keys) = signed_without_ipv6(files(dnssec).load().unwrap().plan);
        let absolute = |name: &str| Name::parse(&format!("{name}{ORIGIN}"), None).unwrap();
        for (name, owner) in [
            ("play.", "play."),
            ("www.", "play."),
            ("x.al.", "play."),
            ("many.", "many."),
            ("a.wild.", "*.wild."),
            ("to-wild.", "*.wild."),
        ] {
            let answer = ask(&snapshot, &mut lane(), &question(name, "AAAA"), BEGUN).unwrap();
            assert!(left_s(&answer, &keys, BEGUN) > DAY);
            let (records, owner) = (records(&answer), proof.record_owner(&absolute(""), &absolute(owner)));
            let is_proof = |record: &&Record| {
                record.owner == owner && [rtype::NSEC, rtype::NSEC3].contains(&record.rtype)
            };
            let proofs: Vec<_> =
                records.iter().filter(is_proof).map(|of| (address_types(of), of.ttl_secs)).collect();
            assert_eq!(proofs, [((true, false), 5)], "{dnssec}: {name}");
            let soa = records.iter().find(|record| record.rtype == rtype::SOA);
            assert_eq!(soa.map(|soa| soa.ttl_secs), Some(5), "{dnssec}: {name}");
        }
    }
}
