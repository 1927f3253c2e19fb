//! Property tests of dynamic zones with random updates. The oracles are a simple model of RFC 2136 and the
//! code that serves master files.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use proptest::prelude::*;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::export::{self, dynamic::build_incremental_version};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::dnssec::key::{DnssecKey, KSK};
use steerdns_core::dns::dnssec::key_file::KeyTiming;
use steerdns_core::dns::dnssec::signer::{SigningState, ZoneKey, ZoneSigner};
use steerdns_core::dns::dynamic::draft::JournalDraft;
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::dns::dynamic::replica::DotIssuer;
use steerdns_core::dns::dynamic::rrset_write::{ChangeAuthor, RrsetWrite};

use super::{DYNAMIC_TOML, DynamicZoneFixture, ZONE_TOML_PATH, config_files};
use crate::support::dns_client::TestQuery;
use crate::support::message::ParsedMessage;
use crate::support::packet_server::{NOW_SECS, PacketServer};
use crate::support::proptest_config;
use crate::support::sim_server::SimServer;
use crate::support::updates::{K8S_ZONE, qualify_name};

const NAMES: [&str; 7] = ["@", "a", "b.a", "c.b.a", "*.a", "*", "z"];
/// Names that never appear in an update.
const UNTOUCHED_NAMES: [&str; 5] = ["x.a", "x.b.a", "y.x.c.b.a", "x.z", "0"];
const RECORD_DATA: [(&str, &str); 6] = [
    ("A", "203.0.113.1"),
    ("A", "203.0.113.2"),
    ("TXT", "\"t\""),
    ("CNAME", "one.example.org."),
    ("CNAME", "two.example.org."),
    ("SRV", "1 2 3 srv.example.org."),
];
const DNSSEC_MODES: [&str; 3] = ["", "[dnssec]\nsign = true\n", "[dnssec]\nsign = true\nproof = \"nsec3\"\n"];

/// A line of an UPDATE: the verb; how many of owner, type and data it specifies; the owner; the type and
/// data; and the TTL.
type UpdateLine = (&'static str, usize, &'static str, (&'static str, &'static str), u32);
/// The records of a zone, each as owner, type, data and TTL.
type ZoneModel = BTreeSet<(&'static str, &'static str, &'static str, u32)>;

fn arb_updates() -> impl Strategy<Value = Vec<Vec<UpdateLine>>> {
    let verb = prop_oneof![8 => Just("add"), 4 => Just("delete"), 1 => Just("yx"), 1 => Just("nx")];
    let (name, data) = (prop::sample::select(&NAMES[..]), prop::sample::select(&RECORD_DATA[..]));
    prop::collection::vec(prop::collection::vec((verb, 1..=3usize, name, data, 60..62u32), 1..5), 1..10)
}

fn format_line(&(verb, parts, owner, (rtype, data), ttl_secs): &UpdateLine) -> String {
    match verb {
        "add" => format!("add {owner} {ttl_secs} {rtype} {data}"),
        _ => [verb, owner, rtype, data][..=parts.min(if verb == "nx" { 2 } else { 3 })].join(" "),
    }
}

/// Applies an UPDATE to the model as RFC 2136 §3.2.5 and §3.4.2.7 specify, and returns the RCODE. As in BIND,
/// an added record sets the TTL of its RRset.
fn apply_to_model(model: &mut ZoneModel, lines: &[UpdateLine]) -> &'static str {
    let matches_line = |&(_, parts, owner, (rtype, data), _): &UpdateLine,
                        entry: &(&str, &str, &str, u32)| {
        [entry.0, entry.1, entry.2][..parts] == [owner, rtype, data][..parts]
    };
    for &(verb, parts, owner, entry, ttl_secs) in lines {
        let line = (verb, parts.min(2), owner, entry, ttl_secs);
        let exists = model.iter().any(|entry| matches_line(&line, entry)) || (owner, parts) == ("@", 1);
        match (verb, parts, exists) {
            ("yx", 1, false) => return "NXDOMAIN",
            ("yx", 2, false) => return "NXRRSET",
            ("nx", 1, true) => return "YXDOMAIN",
            ("nx", _, true) => return "YXRRSET",
            _ => {}
        }
    }
    let by_value = || lines.iter().filter(|line| (line.0, line.1) == ("yx", 3));
    for &(_, _, owner, (rtype, _), _) in by_value() {
        let expected: BTreeSet<&str> = by_value()
            .filter(|entry| (entry.2, entry.3.0) == (owner, rtype))
            .map(|entry| entry.3.1)
            .collect();
        if expected
            != model
                .iter()
                .filter(|entry| (entry.0, entry.1) == (owner, rtype))
                .map(|entry| entry.2)
                .collect()
        {
            return "NXRRSET";
        }
    }
    for line @ &(verb, _, owner, (rtype, data), ttl_secs) in lines {
        let is_cname = rtype == "CNAME";
        let conflicts = is_cname && owner == "@"
            || model.iter().any(|entry| entry.0 == owner && (entry.1 == "CNAME") != is_cname);
        if verb == "delete" {
            model.retain(|entry| !matches_line(line, entry));
        } else if verb == "add" && !conflicts {
            let rrset: Vec<_> = model
                .iter()
                .filter(|entry| (entry.0, entry.1) == (owner, rtype) && !is_cname)
                .map(|entry| entry.2)
                .collect();
            model.retain(|entry| (entry.0, entry.1) != (owner, rtype));
            model.extend(rrset.into_iter().chain([data]).map(|data| (owner, rtype, data, ttl_secs)));
        }
    }
    "NOERROR"
}

/// Returns the zone file with the negative TTL that dual-stack names impose anyway.
fn zone_file() -> String {
    K8S_ZONE.replace(" 3d 5m", " 3d 5")
}

/// Starts a server whose dynamic zone uses the settings at index `dnssec_mode` of [`DNSSEC_MODES`]. The
/// configuration is loaded once for all cases.
fn start_server(dnssec_mode: usize) -> DynamicZoneFixture {
    static PLANS: LazyLock<[Arc<Plan>; 3]> = LazyLock::new(|| {
        DNSSEC_MODES.map(|dnssec| {
            let mut files = config_files();
            files.insert("zones/k8s.example.com.zone", &zone_file());
            files.insert(ZONE_TOML_PATH, &format!("{DYNAMIC_TOML}{dnssec}"));
            Arc::new(files.load().unwrap().plan)
        })
    });
    DynamicZoneFixture {
        server: PacketServer::from_sim(SimServer::from_plan(Arc::clone(&PLANS[dnssec_mode]))).over_tcp(),
        writes: Vec::new(),
    }
}

/// Generates signing state for the zone. Snapshots that share it have the same signatures for the same
/// records.
fn generate_signing_state(zone: &DynamicZoneFixture) -> Arc<SigningState> {
    let served = &zone.server.sim.snapshot.plan.served_zones;
    let zones = served.iter().map(|served| {
        let policy = served.dnssec.as_ref()?;
        let key = Arc::new(DnssecKey::generate(policy.algorithm, KSK, &[]).unwrap());
        ZoneSigner::new(&served.origin, &[ZoneKey { key, times: KeyTiming::default() }], policy, NOW_SECS)
            .map(Arc::new)
    });
    Arc::new(SigningState { zones: zones.collect(), ..SigningState::default() })
}

/// Returns the formatted answers, with signatures, for all test names and types.
fn query_all_names(snapshot: &Snapshot, zone: &DynamicZoneFixture) -> Vec<String> {
    let mut worker = Worker { may_sign: true, ..Worker::default() };
    let types = ["A", "TXT", "CNAME", "SRV", "MX", "ANY", "NSEC", "RRSIG"];
    let questions = NAMES.iter().chain(&UNTOUCHED_NAMES).flat_map(|owner| types.map(|rtype| (owner, rtype)));
    let answer = |(owner, rtype): (&&str, &str)| {
        let question =
            TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new(&qualify_name(owner), rtype) };
        let message =
            ParsedMessage::parse(&question.resolve(snapshot, &mut worker, zone.server.sim.now).bytes)
                .unwrap();
        let format_section =
            |section: &BTreeSet<_>| section.iter().map(super::format_record).collect::<Vec<_>>();
        format!(
            "{owner} {rtype}: {} {:?} {:?} {:?}",
            message.rcode,
            message.flags,
            format_section(&message.answer),
            format_section(&message.authority)
        )
    };
    questions.map(answer).collect()
}

proptest! {
    #![proptest_config(proptest_config(100))]

    #[test]
    fn updates_by_one_key_match_the_rfc_2136_model(updates in arb_updates(), key in prop::sample::select(&["ci", "ams"][..])) {
        let (mut zone, mut model) = (start_server(0), ZoneModel::new());
        for lines in &updates {
            prop_assert_eq!(zone.send_update(key, &lines.iter().map(format_line).collect::<Vec<_>>()), apply_to_model(&mut model, lines));
            let expected: BTreeSet<String> = model.iter().map(|(owner, rtype, data, ttl_secs)| format!("{owner} {ttl_secs} {rtype} {data}")).collect();
            prop_assert_eq!(zone.transfer_records(key), Vec::from_iter(expected));
        }
    }
}

proptest! {
    #![proptest_config(proptest_config(18))]

    #[test]
    fn dynamic_records_get_the_same_answers_and_proofs_as_a_master_file(updates in arb_updates(), dnssec_mode in 0..3usize) {
        let mut zone = start_server(dnssec_mode);
        updates.iter().for_each(|lines| _ = zone.send_update("ci", &lines.iter().map(format_line).collect::<Vec<_>>()));
        let from_updates = Snapshot { signing: generate_signing_state(&zone), ..zone.server.sim.snapshot.clone() };
        let mut files = config_files();
        files.insert("zones/clusters.toml", &crate::support::packet_server::default_config().0[std::path::Path::new("zones/clusters.toml")]);
        files.insert(ZONE_TOML_PATH, &format!("{}[transfer]\nallow = []\n", DNSSEC_MODES[dnssec_mode]));
        let soa = zone_file().replace(" 7 ", &format!(" {} ", from_updates.serial(zone.zone_index())));
        files.insert("zones/k8s.example.com.zone", &(soa + &zone.transfer_records("ci").join("\n") + "\n"));
        let from_file = Snapshot { signing: Arc::clone(&from_updates.signing), ..Snapshot::all_up(Arc::new(files.load().unwrap().plan)) };
        for (from_updates, from_file) in query_all_names(&from_updates, &zone).into_iter().zip(query_all_names(&from_file, &zone)) {
            prop_assert_eq!(from_updates, from_file);
        }
    }

    #[test]
    fn incremental_zone_version_equals_a_full_rebuild(updates in arb_updates(), dnssec_mode in 0..3usize) {
        let mut zone = start_server(dnssec_mode);
        let (signing, zone_index, now) = (generate_signing_state(&zone), zone.zone_index(), zone.server.sim.now);
        let all_up = |zone: &DynamicZoneFixture| {
            let Snapshot { plan, dynamic, .. } = zone.server.sim.snapshot.clone();
            Snapshot { signing: Arc::clone(&signing), dynamic, ..Snapshot::all_up(plan) }
        };
        let mut version = export::build_first_version(&all_up(&zone), &all_up(&zone), zone_index, None, now, NOW_SECS).unwrap();
        for (lines, key) in updates.iter().zip(["ci", "sin", "ams"].into_iter().cycle()) {
            zone.send_update(key, &lines.iter().map(format_line).collect::<Vec<_>>());
            let snapshot = all_up(&zone);
            version = build_incremental_version(&snapshot, zone_index, &version, now, NOW_SECS).unwrap_or(version);
            prop_assert!(export::build_next_version(&snapshot, &snapshot, zone_index, &version, false, now, NOW_SECS).is_none(), "{lines:?}");
        }
    }

    #[test]
    fn partitioned_nameservers_converge_once_they_have_all_writes(one in arb_updates(), other in arb_updates()) {
        let mut zones = [start_server(1), start_server(1)];
        for (zone, (updates, keys)) in zones.iter_mut().zip([(one, ["ci", "sin", "ams"]), (other, ["ams", "ci", "sin"])]) {
            for (lines, key) in updates.iter().zip(keys.into_iter().cycle()) {
                zone.send_update(key, &lines.iter().map(format_line).collect::<Vec<_>>());
            }
        }
        let writes_from = |server: &str, zone: &DynamicZoneFixture| -> Vec<Arc<RrsetWrite>> {
            let authorship = |write: &RrsetWrite| Arc::new(ChangeAuthor { server: server.into(), ..ChangeAuthor::clone(&write.author) });
            zone.writes.iter().map(|write| Arc::new(RrsetWrite { author: authorship(write), ..RrsetWrite::clone(write) })).collect()
        };
        let (first, second) = (writes_from("ns1", &zones[0]), writes_from("ns2", &zones[1]));
        let signing = generate_signing_state(&zones[0]);
        let answered = [[first.clone(), second.clone()], [second, first]].map(|writes| {
            let (mut zone, mut journal) = (start_server(1), RecordJournal::default());
            let mut replica = DotIssuer::new(1);
            for write in writes.concat() {
                let delta = JournalDraft::default().stage_legacy_writes(&journal, &mut replica, vec![RrsetWrite::clone(&write)]);
                zone.apply_writes(journal.apply(&delta).writes);
            }
            zone.set_health("all", true);
            let mut answers = query_all_names(&Snapshot { signing: Arc::clone(&signing), ..zone.server.sim.snapshot.clone() }, &zone);
            // Each nameserver has its own serials.
            answers.iter_mut().filter(|answer| answer.contains(" SOA ")).for_each(|answer| answer.truncate(answer.find('{').unwrap()));
            answers
        });
        prop_assert_eq!(&answered[0], &answered[1]);
    }
}
