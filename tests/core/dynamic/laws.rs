//! Laws of dynamic zones, tried with random updates. The judges are a plain model of RFC 2136, and the code that serves master files.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use proptest::prelude::*;
use steerdns::dns::dnssec::key::{DnssecKey, KSK};
use steerdns::dns::dnssec::key_file::KeyTiming;
use steerdns::dns::dnssec::signer::{SigningState, ZoneKey, ZoneSigner};
use steerdns::dns::dynamic::draft::JournalDraft;
use steerdns::dns::dynamic::journal::RecordJournal;
use steerdns::dns::dynamic::replica::DotIssuer;
use steerdns::dns::dynamic::rrset_write::{ChangeAuthor, RrsetWrite};
use steerdns::serving::answer::worker::Worker;
use steerdns::serving::export::{self, dynamic::build_incremental_version};
use steerdns::serving::plan::Plan;
use steerdns::serving::snapshot::Snapshot;

use super::{DYNAMIC, TOML, Zone, files};
use crate::support::ask::Question;
use crate::support::cases;
use crate::support::desk::{Desk, NOW_S};
use crate::support::message::Said;
use crate::support::updates::{K8S_ZONE, whole};
use crate::support::world::World;

const NAMES: [&str; 7] = ["@", "a", "b.a", "c.b.a", "*.a", "*", "z"];
/// Names that no update has.
const OTHERS: [&str; 5] = ["x.a", "x.b.a", "y.x.c.b.a", "x.z", "0"];
const DATA: [(&str, &str); 6] = [
    ("A", "203.0.113.1"),
    ("A", "203.0.113.2"),
    ("TXT", "\"t\""),
    ("CNAME", "one.example.org."),
    ("CNAME", "two.example.org."),
    ("SRV", "1 2 3 srv.example.org."),
];
const PROOFS: [&str; 3] = ["", "[dnssec]\nsign = true\n", "[dnssec]\nsign = true\nproof = \"nsec3\"\n"];

/// A line of an UPDATE: its verb, how many of owner, type and data it names, these, and the TTL.
type Line = (&'static str, usize, &'static str, (&'static str, &'static str), u32);
/// Owner, type, data, TTL.
type Model = BTreeSet<(&'static str, &'static str, &'static str, u32)>;

fn updates() -> impl Strategy<Value = Vec<Vec<Line>>> {
    let verb = prop_oneof![8 => Just("add"), 4 => Just("delete"), 1 => Just("yx"), 1 => Just("nx")];
    let (name, data) = (prop::sample::select(&NAMES[..]), prop::sample::select(&DATA[..]));
    prop::collection::vec(prop::collection::vec((verb, 1..=3usize, name, data, 60..62u32), 1..5), 1..10)
}

fn text(&(verb, parts, owner, (rtype, data), ttl_s): &Line) -> String {
    match verb {
        "add" => format!("add {owner} {ttl_s} {rtype} {data}"),
        _ => [verb, owner, rtype, data][..=parts.min(if verb == "nx" { 2 } else { 3 })].join(" "),
    }
}

/// Applies an UPDATE as RFC 2136 §3.2.5 and §3.4.2.7 spell it out, and returns the RCODE. As in BIND, an addition gives its RRset its TTL.
fn apply(model: &mut Model, lines: &[Line]) -> &'static str {
    let is_named = |&(_, parts, owner, (rtype, data), _): &Line, of: &(&str, &str, &str, u32)| {
        [of.0, of.1, of.2][..parts] == [owner, rtype, data][..parts]
    };
    for &(verb, parts, owner, of, ttl_s) in lines {
        let line = (verb, parts.min(2), owner, of, ttl_s);
        let is_there = model.iter().any(|of| is_named(&line, of)) || (owner, parts) == ("@", 1);
        match (verb, parts, is_there) {
            ("yx", 1, false) => return "NXDOMAIN",
            ("yx", 2, false) => return "NXRRSET",
            ("nx", 1, true) => return "YXDOMAIN",
            ("nx", _, true) => return "YXRRSET",
            _ => {}
        }
    }
    let by_value = || lines.iter().filter(|line| (line.0, line.1) == ("yx", 3));
    for &(_, _, owner, (rtype, _), _) in by_value() {
        let wanted: BTreeSet<&str> =
            by_value().filter(|of| (of.2, of.3.0) == (owner, rtype)).map(|of| of.3.1).collect();
        if wanted != model.iter().filter(|of| (of.0, of.1) == (owner, rtype)).map(|of| of.2).collect() {
            return "NXRRSET";
        }
    }
    for line @ &(verb, _, owner, (rtype, data), ttl_s) in lines {
        let is_alias = rtype == "CNAME";
        let clashes =
            is_alias && owner == "@" || model.iter().any(|of| of.0 == owner && (of.1 == "CNAME") != is_alias);
        if verb == "delete" {
            model.retain(|of| !is_named(line, of));
        } else if verb == "add" && !clashes {
            let set: Vec<_> = model
                .iter()
                .filter(|of| (of.0, of.1) == (owner, rtype) && !is_alias)
                .map(|of| of.2)
                .collect();
            model.retain(|of| (of.0, of.1) != (owner, rtype));
            model.extend(set.into_iter().chain([data]).map(|data| (owner, rtype, data, ttl_s)));
        }
    }
    "NOERROR"
}

/// A server with the dynamic zone, signed as one of [`PROOFS`] says. Its files are loaded once for all cases.
fn zone(proof: usize) -> Zone {
    static PLANS: LazyLock<[Arc<Plan>; 3]> = LazyLock::new(|| {
        PROOFS.map(|dnssec| {
            let mut files = files();
            files.put(TOML, &format!("{DYNAMIC}{dnssec}"));
            Arc::new(files.load().unwrap().plan)
        })
    });
    Zone { desk: Desk::at(World::of(Arc::clone(&PLANS[proof]))).tcp(), writes: Vec::new() }
}

/// What signs a zone. Snapshots that share it have the same signatures for the same records.
fn signing(zone: &Zone) -> Arc<SigningState> {
    let served = &zone.desk.world.snapshot.plan.served_zones;
    let zones = served.iter().map(|served| {
        let policy = served.dnssec.as_ref()?;
        let key = Arc::new(DnssecKey::generate(policy.algorithm, KSK, &[]).unwrap());
        ZoneSigner::new(&served.origin, &[ZoneKey { key, times: KeyTiming::default() }], policy, NOW_S)
            .map(Arc::new)
    });
    Arc::new(SigningState { zones: zones.collect(), ..SigningState::default() })
}

/// The answers to all names and types, with signatures.
fn answers(snapshot: &Snapshot, zone: &Zone) -> Vec<String> {
    let mut worker = Worker { may_sign: true, ..Worker::default() };
    let types = ["A", "TXT", "CNAME", "SRV", "MX", "ANY", "NSEC", "RRSIG"];
    let questions = NAMES.iter().chain(&OTHERS).flat_map(|owner| types.map(|rtype| (owner, rtype)));
    let answer = |(owner, rtype): (&&str, &str)| {
        let question = Question { edns: Some(4096), dnssec_ok: true, ..Question::new(&whole(owner), rtype) };
        let said = Said::read(&question.ask(snapshot, &mut worker, zone.desk.world.now).octets).unwrap();
        let all = |section: &BTreeSet<_>| section.iter().map(super::shown).collect::<Vec<_>>();
        format!(
            "{owner} {rtype}: {} {:?} {:?} {:?}",
            said.rcode,
            said.flags,
            all(&said.answer),
            all(&said.authority)
        )
    };
    questions.map(answer).collect()
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn updates_by_one_key_leave_what_rfc_2136_leaves(updates in updates(), key in prop::sample::select(&["ci", "ams"][..])) {
        let (mut zone, mut model) = (zone(0), Model::new());
        for lines in &updates {
            prop_assert_eq!(zone.update(key, &lines.iter().map(text).collect::<Vec<_>>()), apply(&mut model, lines));
            let left: BTreeSet<String> = model.iter().map(|(owner, rtype, data, ttl_s)| format!("{owner} {ttl_s} {rtype} {data}")).collect();
            prop_assert_eq!(zone.transfer(key), Vec::from_iter(left));
        }
    }
}

proptest! {
    #![proptest_config(cases(18))]

    #[test]
    fn written_records_are_answered_and_proven_as_those_of_a_master_file(updates in updates(), proof in 0..3usize) {
        let mut zone = zone(proof);
        updates.iter().for_each(|lines| _ = zone.update("ci", &lines.iter().map(text).collect::<Vec<_>>()));
        let written = Snapshot { signing: signing(&zone), ..zone.desk.world.snapshot.clone() };
        let mut files = files();
        files.put("zones/clusters.toml", &crate::support::desk::files().0[std::path::Path::new("zones/clusters.toml")]);
        files.put(TOML, &format!("{}[transfer]\nallow = []\n", PROOFS[proof]));
        let soa = K8S_ZONE.replace(" 7 ", &format!(" {} ", written.serial(zone.number())));
        files.put("zones/k8s.example.com.zone", &(soa + &zone.transfer("ci").join("\n") + "\n"));
        let of_file = Snapshot { signing: Arc::clone(&written.signing), ..Snapshot::all_up(Arc::new(files.load().unwrap().plan)) };
        for (written, of_file) in answers(&written, &zone).into_iter().zip(answers(&of_file, &zone)) {
            prop_assert_eq!(written, of_file);
        }
    }

    #[test]
    fn an_edition_made_of_the_changed_names_is_that_made_of_all(updates in updates(), proof in 0..3usize) {
        let mut zone = zone(proof);
        let (signing, number, now) = (signing(&zone), zone.number(), zone.desk.world.now);
        let all_up = |zone: &Zone| {
            let Snapshot { plan, dynamic, .. } = zone.desk.world.snapshot.clone();
            Snapshot { signing: Arc::clone(&signing), dynamic, ..Snapshot::all_up(plan) }
        };
        let mut edition = export::build_first_version(&all_up(&zone), &all_up(&zone), number, None, now, NOW_S).unwrap();
        for (lines, key) in updates.iter().zip(["ci", "sin", "ams"].into_iter().cycle()) {
            zone.update(key, &lines.iter().map(text).collect::<Vec<_>>());
            let snapshot = all_up(&zone);
            edition = build_incremental_version(&snapshot, number, &edition, now, NOW_S).unwrap_or(edition);
            prop_assert!(export::build_next_version(&snapshot, &snapshot, number, &edition, false, now, NOW_S).is_none(), "{lines:?}");
        }
    }

    #[test]
    fn nameservers_that_were_apart_answer_alike_once_they_have_all_writes(one in updates(), other in updates()) {
        let mut zones = [zone(1), zone(1)];
        for (zone, (updates, keys)) in zones.iter_mut().zip([(one, ["ci", "sin", "ams"]), (other, ["ams", "ci", "sin"])]) {
            for (lines, key) in updates.iter().zip(keys.into_iter().cycle()) {
                zone.update(key, &lines.iter().map(text).collect::<Vec<_>>());
            }
        }
        let at = |server: &str, zone: &Zone| -> Vec<Arc<RrsetWrite>> {
            let by = |write: &RrsetWrite| Arc::new(ChangeAuthor { server: server.into(), ..ChangeAuthor::clone(&write.author) });
            zone.writes.iter().map(|write| Arc::new(RrsetWrite { author: by(write), ..RrsetWrite::clone(write) })).collect()
        };
        let (first, second) = (at("ns1", &zones[0]), at("ns2", &zones[1]));
        let signing = signing(&zones[0]);
        let answered = [[first.clone(), second.clone()], [second, first]].map(|writes| {
            let (mut zone, mut journal) = (zone(1), RecordJournal::default());
            let mut replica = DotIssuer::new(1);
            for write in writes.concat() {
                let delta = JournalDraft::default().stage_legacy_writes(&journal, &mut replica, vec![RrsetWrite::clone(&write)]);
                zone.take(journal.apply(&delta).writes);
            }
            zone.probe("all", true);
            let mut answers = answers(&Snapshot { signing: Arc::clone(&signing), ..zone.desk.world.snapshot.clone() }, &zone);
            // Each nameserver has serials of its own.
            answers.iter_mut().filter(|answer| answer.contains(" SOA ")).for_each(|answer| answer.truncate(answer.find('{').unwrap()));
            answers
        });
        prop_assert_eq!(&answered[0], &answered[1]);
    }
}
