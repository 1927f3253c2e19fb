//! Property tests that compare zone lookup with a naive scan of all records (RFC 1034 §4.3.2, RFC 4592 §3.3,
//! RFC 6672 §3.2).

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::support::dns_client::test_now;
use crate::support::message::{ParsedMessage, ParsedRecord};
use proptest::prelude::*;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::input::{PlanInput, ZoneInput};
use steerdns_core::authority::plan::zones::SecondariesConfig;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::qname::QueryName;
use steerdns_core::dns::zone::cname_chain::CNAME_CHAIN_MAX;
use steerdns_core::dns::zone::compile::AdditionalRecords;
use steerdns_core::dns::zone::lookup::{AliasEnd, CompiledZones, LookupResult};
use steerdns_core::dns::zone::precompiled::TemplateId;
use steerdns_core::dns::zone::record::{Record, rtype};
use steerdns_core::dns::zone::tree::{RouteId, SteeredKind, SteeredName, ZoneRecords};
use steerdns_core::topology::geo::location_table::LocationTable;

const APEXES: [&str; 4] = ["z.", "a.z.", "b.a.z.", "a.b.z."];
const LABELS: [&str; 3] = ["a", "b", "*"];
const TYPES: [u16; 10] = [
    rtype::A,
    rtype::AAAA,
    rtype::TXT,
    rtype::NS,
    rtype::SOA,
    rtype::CNAME,
    rtype::DNAME,
    rtype::DS,
    rtype::ANY,
    rtype::RRSIG,
];
const TTL_SECS: u32 = 300;
const NEGATIVE_TTL_SECS: u32 = 60;

/// The kind of data at an owner name.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DataKind {
    A,
    Txt,
    Ns,
    Cname,
    Dname,
    Ds,
    Steered,
}

/// A zone as flat lists of records and steered names.
#[derive(Clone, Debug)]
struct ModelZone {
    origin: Name,
    records: Vec<Record>,
    steered: Vec<(Name, RouteId)>,
}

/// The result of a lookup, in a form that both implementations can produce.
#[derive(Clone, Debug, PartialEq)]
enum ModelAnswer {
    OutOfZone,
    Message {
        rcode: u16,
        authoritative: bool,
        answer: BTreeSet<ParsedRecord>,
        authority: BTreeSet<ParsedRecord>,
    },
    /// The CNAME chain that leads to a steered name, and that name's route.
    Steered(BTreeSet<ParsedRecord>, RouteId),
    /// The CNAME chain that leads below a DNAME, and the DNAME's owner.
    BelowDname(BTreeSet<ParsedRecord>, Name),
}

/// The reference implementation, which scans every record of every zone.
struct NaiveResolver(Vec<ModelZone>);

impl NaiveResolver {
    fn resolve(&self, name: &Name, qtype: u16) -> ModelAnswer {
        let mut chain: Vec<ParsedRecord> = Vec::new();
        let mut visited: Vec<Name> = Vec::new();
        let mut name = name.clone();
        loop {
            let (source, result) = self.lookup_step(&name, qtype);
            // A wildcard that leads back to itself is followed only once.
            if !chain.is_empty() && source == visited.first().cloned() {
                return message_answer(0, true, chain, vec![]);
            }
            let (alias, target) = match result {
                LookupStep::Alias(alias, target) => (alias, target),
                LookupStep::End(ModelAnswer::OutOfZone) if !chain.is_empty() => {
                    return message_answer(0, true, chain, vec![]);
                }
                LookupStep::End(result) => return prepend_chain(chain, result),
            };
            visited.push(if visited.is_empty() { source.unwrap() } else { name });
            chain.push(alias);
            if visited.contains(&target) || chain.len() == CNAME_CHAIN_MAX {
                return message_answer(0, true, chain, vec![]);
            }
            name = target;
        }
    }

    /// Returns the complete answer, also following DNAMEs (RFC 6672 §3.2). Visits each name once, and at most
    /// [`CNAME_CHAIN_MAX`] names.
    fn resolve_fully(&self, name: &Name, qtype: u16) -> ModelAnswer {
        let (mut chain, mut seen, mut name) = (Vec::new(), Vec::new(), name.clone());
        loop {
            let (links, owner) = match self.resolve(&name, qtype) {
                ModelAnswer::BelowDname(links, owner) => (links, owner),
                ModelAnswer::OutOfZone if !chain.is_empty() => return message_answer(0, true, chain, vec![]),
                result => return prepend_chain(chain, result),
            };
            let owners: Vec<_> = links.iter().map(|link| name_from_wire(&link.owner)).collect();
            let last = links.iter().find(|link| !owners.contains(&name_from_wire(&link.rdata)));
            name = last.map_or(name, |link| name_from_wire(&link.rdata));
            chain.extend(links);
            if seen.contains(&name) || seen.len() == CNAME_CHAIN_MAX {
                return message_answer(0, true, chain, vec![]);
            }
            let zone = self.closest_zone(Some(owner.clone())).unwrap();
            let dname = zone.collect_rrs(&owner, &owner, rtype::DNAME).remove(0);
            let prefix_len = name.as_wire().len() - owner.as_wire().len();
            let substituted = [&name.as_wire()[..prefix_len], &dname.rdata].concat();
            let cname = ParsedRecord {
                owner: name.as_wire().to_vec(),
                rtype: rtype::CNAME,
                rdata: substituted,
                ..dname.clone()
            };
            if !chain.contains(&dname) {
                chain.push(dname);
            }
            if cname.rdata.len() > 255 {
                return message_answer(6, true, chain, vec![]);
            }
            seen.push(name);
            name = name_from_wire(&cname.rdata);
            chain.push(cname);
            if seen.contains(&name) || matches!(qtype, rtype::CNAME | rtype::ANY) {
                return message_answer(0, true, chain, vec![]);
            }
        }
    }

    /// Looks up one name without following aliases. Returns the owner of the matching records (the name
    /// itself or a wildcard) and the result.
    fn lookup_step(&self, name: &Name, qtype: u16) -> (Option<Name>, LookupStep) {
        let Some(nearest) = self.closest_zone(Some(name.clone())) else {
            return (None, LookupStep::End(ModelAnswer::OutOfZone));
        };
        let parent_zone = self.closest_zone(name.parent());
        // RFC 4035 §3.1.4.1: the parent zone answers DS queries for an apex.
        let is_apex_ds = qtype == rtype::DS && nearest.origin == *name;
        let zone = if is_apex_ds { parent_zone.unwrap_or(nearest) } else { nearest };
        let end = |result| (Some(name.clone()), LookupStep::End(result));
        for ancestor in names_from_apex(name, &zone.origin) {
            let is_cut = ancestor != zone.origin && zone.has_rrset(&ancestor, rtype::NS);
            if is_cut && !(ancestor == *name && qtype == rtype::DS) {
                return end(message_answer(
                    0,
                    false,
                    vec![],
                    zone.collect_rrs(&ancestor, &ancestor, rtype::NS),
                ));
            }
            if is_cut {
                break;
            }
            if ancestor != *name && zone.has_rrset(&ancestor, rtype::DNAME) {
                return end(ModelAnswer::BelowDname(BTreeSet::new(), ancestor));
            }
        }
        if is_apex_ds && parent_zone.is_some() {
            let ds = zone.collect_rrs(name, name, rtype::DS);
            let soa = if ds.is_empty() { zone.negative_soa() } else { vec![] };
            return end(message_answer(0, true, ds, soa));
        }
        let source = if zone.name_exists(name) {
            name.clone()
        } else {
            let encloser = std::iter::successors(name.parent(), Name::parent)
                .find(|ancestor| zone.name_exists(ancestor))
                .unwrap();
            let wildcard = encloser.prepend_label(b"*").unwrap();
            if !zone.name_exists(&wildcard) {
                return end(message_answer(3, true, vec![], zone.negative_soa()));
            }
            wildcard
        };
        let steered = zone.steered.iter().find(|(owner, _)| *owner == source);
        if let (Some((_, route)), rtype::A) = (steered, qtype) {
            return (Some(source), LookupStep::End(ModelAnswer::Steered(BTreeSet::new(), *route)));
        }
        let has_data = TYPES.iter().any(|rtype| zone.has_rrset(&source, *rtype)) || steered.is_some();
        let hinfo = ParsedRecord {
            owner: name.as_wire().to_vec(),
            rtype: rtype::HINFO,
            class: 1,
            rdata: b"\x07RFC8482\0".into(),
            ttl_secs: 3600,
        };
        let answer = match qtype {
            rtype::ANY if zone.has_rrset(&source, rtype::CNAME) => {
                zone.collect_rrs(&source, name, rtype::CNAME)
            }
            rtype::ANY if has_data => vec![hinfo],
            _ => zone.collect_rrs(&source, name, qtype),
        };
        let alias = zone.collect_rrs(&source, name, rtype::CNAME);
        let result = match alias.first() {
            Some(alias) if answer.is_empty() && qtype != rtype::RRSIG => {
                LookupStep::Alias(alias.clone(), Name::from_wire(&alias.rdata).unwrap())
            }
            _ if answer.is_empty() => LookupStep::End(message_answer(0, true, vec![], zone.negative_soa())),
            _ => LookupStep::End(message_answer(0, true, answer, vec![])),
        };
        (Some(source), result)
    }

    /// Returns the zone with the longest apex at or above `name`.
    fn closest_zone(&self, name: Option<Name>) -> Option<&ModelZone> {
        let name = name?;
        self.0.iter().filter(|zone| name.is_within(&zone.origin)).max_by_key(|zone| zone.origin.label_count())
    }
}

/// The result of looking up one name in an alias chain.
enum LookupStep {
    Alias(ParsedRecord, Name),
    End(ModelAnswer),
}

impl ModelZone {
    fn has_rrset(&self, owner: &Name, rtype: u16) -> bool {
        self.records.iter().any(|record| record.owner == *owner && record.rtype == rtype)
    }

    /// A name exists if it or a name below it owns a record (RFC 4592 §2.2.2).
    fn name_exists(&self, name: &Name) -> bool {
        let steered = self.steered.iter().any(|(owner, _)| owner.is_within(name));
        steered || self.records.iter().any(|record| record.owner.is_within(name))
    }

    /// Returns the records of type `rtype` at `source`, with `owner` as their owner name.
    fn collect_rrs(&self, source: &Name, owner: &Name, rtype: u16) -> Vec<ParsedRecord> {
        let matching = self.records.iter().filter(|record| record.owner == *source && record.rtype == rtype);
        matching.map(|record| make_rr(owner, rtype, &record.rdata, record.ttl_secs)).collect()
    }

    fn negative_soa(&self) -> Vec<ParsedRecord> {
        let soa = self.collect_rrs(&self.origin, &self.origin, rtype::SOA);
        soa.into_iter().map(|rr| ParsedRecord { ttl_secs: NEGATIVE_TTL_SECS, ..rr }).collect()
    }
}

fn make_rr(owner: &Name, rtype: u16, rdata: &[u8], ttl_secs: u32) -> ParsedRecord {
    ParsedRecord { owner: owner.as_wire().to_vec(), rtype, class: 1, rdata: rdata.to_vec(), ttl_secs }
}

fn message_answer(
    rcode: u16,
    authoritative: bool,
    answer: Vec<ParsedRecord>,
    authority: Vec<ParsedRecord>,
) -> ModelAnswer {
    let (answer, authority) = (answer.into_iter().collect(), authority.into_iter().collect());
    ModelAnswer::Message { rcode, authoritative, answer, authority }
}

/// Prepends an alias chain to the answer for its final name. The AA flag depends on the first name.
fn prepend_chain(chain: Vec<ParsedRecord>, result: ModelAnswer) -> ModelAnswer {
    let aliased = !chain.is_empty();
    match result {
        ModelAnswer::Message { rcode, authoritative, answer, authority } => {
            let answer = answer.into_iter().chain(chain).collect();
            ModelAnswer::Message { rcode, authoritative: authoritative || aliased, answer, authority }
        }
        ModelAnswer::Steered(_, route) => ModelAnswer::Steered(chain.into_iter().collect(), route),
        ModelAnswer::BelowDname(_, dname) => ModelAnswer::BelowDname(chain.into_iter().collect(), dname),
        result => result,
    }
}

/// Returns all names from `origin` down to `name`, inclusive.
fn names_from_apex(name: &Name, origin: &Name) -> Vec<Name> {
    let mut names: Vec<Name> = std::iter::successors(Some(name.clone()), Name::parent).collect();
    names.retain(|name| name.is_within(origin));
    names.reverse();
    names
}

/// Runs the real lookup, and converts its result for comparison with the naive scan.
fn actual_lookup(zones: &CompiledZones, name: &Name, qtype: u16) -> ModelAnswer {
    let qname = QueryName::from_wire(name.as_wire());
    match zones.lookup(&qname, &mut QueryName::default(), qtype) {
        LookupResult::OutOfZone => ModelAnswer::OutOfZone,
        LookupResult::Steered(route) => ModelAnswer::Steered(BTreeSet::new(), route),
        LookupResult::Alias(alias) => {
            let alias = zones.alias(alias);
            let ModelAnswer::Message { answer, .. } = parse_template(zones, alias.chain, name) else {
                panic!()
            };
            match alias.end {
                AliasEnd::Steered(SteeredKind::Addresses(route)) => ModelAnswer::Steered(answer, route),
                AliasEnd::Steered(kind) => panic!("{kind:?}"),
                AliasEnd::Dname(dname) => {
                    ModelAnswer::BelowDname(answer, name_from_wire(&zones.dname(dname).owner))
                }
            }
        }
        LookupResult::Dname(dname) => {
            ModelAnswer::BelowDname(BTreeSet::new(), name_from_wire(&zones.dname(dname).owner))
        }
        LookupResult::Template(template) => parse_template(zones, template, name),
        LookupResult::Binding(binding) => panic!("{binding:?}"),
    }
}

fn name_from_wire(bytes: &[u8]) -> Name {
    Name::from_wire(bytes).unwrap()
}

/// Parses a response template as the answer to a query for `name`.
fn parse_template(zones: &CompiledZones, id: TemplateId, name: &Name) -> ModelAnswer {
    let template = zones.template(id);
    let mut body = zones.templates().body(template).to_vec();
    let delta = (name.as_wire().len() as u16).wrapping_sub(u16::from(template.name_len));
    for offset in zones.templates().fixups(template).iter().map(|offset| usize::from(*offset)) {
        let shifted = u16::from_be_bytes([body[offset], body[offset + 1]]).wrapping_add(delta);
        body[offset..offset + 2].copy_from_slice(&shifted.to_be_bytes());
    }
    let mut bytes = vec![0; 12];
    template.header().write_to(&mut bytes);
    bytes.extend(name.as_wire());
    bytes.extend([0, 1, 0, 1]);
    bytes.extend(body);
    let response = ParsedMessage::parse(&bytes).unwrap();
    assert!(response.duplicates.is_empty(), "{response}");
    ModelAnswer::Message {
        rcode: response.rcode,
        authoritative: response.has_flag("aa"),
        answer: response.answer,
        authority: response.authority,
    }
}

/// Builds the zones that `apexes` enables from `entries`, and skips data that zone validation would reject.
fn build_zones(apexes: &[bool], entries: &[(usize, Name, DataKind, Name)]) -> Vec<ModelZone> {
    let present =
        APEXES.iter().zip(apexes).filter(|(_, is_enabled)| **is_enabled).map(|(apex, _)| parse_name(apex));
    let mut zones: Vec<ModelZone> = present
        .map(|origin| {
            let soa = [origin.as_wire(), b"\x01h\0", &[0; 16], &NEGATIVE_TTL_SECS.to_be_bytes()].concat();
            let records = vec![
                make_record(&origin, rtype::SOA, soa),
                make_record(&origin, rtype::NS, b"\x02ns\0".into()),
            ];
            ModelZone { origin, records, steered: Vec::new() }
        })
        .collect();
    let count = zones.len();
    for (route, (zone, owner, kind, target)) in entries.iter().enumerate() {
        let zone = &mut zones[zone % count];
        if owner.is_within(&zone.origin) && is_allowed(zone, owner, *kind) {
            let (rtype, rdata) = match kind {
                DataKind::A => (rtype::A, vec![192, 0, 2, route as u8]),
                DataKind::Txt => (rtype::TXT, vec![1, route as u8]),
                DataKind::Ns => (rtype::NS, target.as_wire().to_vec()),
                DataKind::Cname => (rtype::CNAME, target.as_wire().to_vec()),
                DataKind::Dname => (rtype::DNAME, target.as_wire().to_vec()),
                DataKind::Ds => (rtype::DS, vec![0, 1, 5, 1, route as u8]),
                DataKind::Steered => {
                    zone.steered.push((owner.clone(), RouteId(route as u32)));
                    continue;
                }
            };
            zone.records.push(make_record(owner, rtype, rdata));
        }
    }
    for zone in &mut zones {
        drop_occluded_services(zone);
    }
    zones
}

/// Returns whether zone validation allows adding `kind` at `owner`, given the existing data (RFC 2181 §10.1,
/// RFC 6672 §2.3 and §2.4).
fn is_allowed(zone: &ModelZone, owner: &Name, kind: DataKind) -> bool {
    let has_type = |rtype| zone.has_rrset(owner, rtype);
    let steered = zone.steered.iter().any(|(name, _)| name == owner);
    let has_data = steered || TYPES.iter().any(|rtype| has_type(*rtype));
    let is_below_dname =
        std::iter::successors(owner.parent(), Name::parent).any(|above| zone.has_rrset(&above, rtype::DNAME));
    let below = |name: &Name| name != owner && name.is_within(owner);
    let has_descendants = zone.records.iter().any(|record| below(&record.owner))
        || zone.steered.iter().any(|(name, _)| below(name));
    let apex = *owner == zone.origin;
    !is_below_dname
        && !has_type(rtype::CNAME)
        && match kind {
            DataKind::Cname => !has_data,
            DataKind::Dname => !has_type(rtype::DNAME) && !has_descendants && (apex || !has_type(rtype::NS)),
            DataKind::Ns => !has_type(rtype::DNAME) && !apex && !steered,
            DataKind::Ds => !apex && has_type(rtype::NS),
            DataKind::A => !steered,
            DataKind::Steered => !has_type(rtype::A) && !steered && (apex || !has_type(rtype::NS)),
            DataKind::Txt => true,
        }
}

/// Removes services at or below a delegation, which validation rejects.
fn drop_occluded_services(zone: &mut ModelZone) {
    let ModelZone { origin, records, steered } = zone;
    let is_cut = |name: &Name| {
        *name != *origin && records.iter().any(|record| record.owner == *name && record.rtype == rtype::NS)
    };
    steered.retain(|(owner, _)| !names_from_apex(owner, origin).iter().any(is_cut));
}

fn make_record(owner: &Name, rtype: u16, rdata: Vec<u8>) -> Record {
    Record { owner: owner.clone(), rtype, ttl_secs: TTL_SECS, rdata: rdata.into() }
}

fn steered_name(owner: &Name, route: RouteId) -> SteeredName {
    SteeredName {
        owner: owner.clone(),
        ttl_secs: TTL_SECS,
        types: vec![(rtype::A, SteeredKind::Addresses(route))],
        alias: None,
    }
}

fn parse_name(text: &str) -> Name {
    Name::parse(text, None).unwrap()
}

/// Returns all names up to three labels below `z.`, some with four, and some outside the zone.
fn all_query_names() -> Vec<Name> {
    let mut names = vec![parse_name("z.")];
    let mut last = names.clone();
    for _ in 0..3 {
        last = last
            .iter()
            .flat_map(|name| LABELS.map(|label| name.prepend_label(label.as_bytes()).unwrap()))
            .collect();
        names.extend(last.iter().cloned());
    }
    names.extend(["a.b.a.b.z.", "abcde.b.z.", "c.a.*.a.z.", "y.", "."].map(parse_name));
    names
}

fn arb_name() -> impl Strategy<Value = Name> {
    prop::collection::vec(0..LABELS.len(), 0..4).prop_map(|labels| {
        let text: String = labels.iter().map(|label| format!("{}.", LABELS[*label])).collect();
        parse_name(&format!("{text}z."))
    })
}

fn arb_target() -> impl Strategy<Value = Name> {
    prop_oneof![6 => arb_name(), 1 => Just(parse_name("a.b.a.b.z.")), 1 => Just(parse_name("outside.y."))]
}

fn arb_data_kind() -> impl Strategy<Value = DataKind> {
    use DataKind::{A, Cname, Dname, Ds, Ns, Steered, Txt};
    prop_oneof![4 => Just(A), 2 => Just(Txt), 3 => Just(Ns), 4 => Just(Cname), 3 => Just(Dname), 2 => Just(Ds), 2 => Just(Steered)]
}

proptest! {
    /// Lookup agrees with a naive scan.
    #[test]
    fn lookup_agrees_with_a_naive_scan(
        nested in prop::collection::vec(any::<bool>(), 3),
        entries in prop::collection::vec((0usize..4, arb_name(), arb_data_kind(), arb_target()), 0..16),
    ) {
        let naive = NaiveResolver(build_zones(&[&[true], &nested[..]].concat(), &entries));
        let loaded = naive.0.iter().map(|zone| {
            let steered = zone.steered.iter();
            let steered = steered.map(|(owner, route)| steered_name(owner, *route));
            ZoneRecords { records: zone.records.clone(), max_negative_ttl_secs: None, steered: steered.collect(), uses_managed_serial: false, denial_method: None, dynamic: None }
        });
        let zones = CompiledZones::new(loaded.collect(), AdditionalRecords::Addresses).unwrap();
        for name in all_query_names() {
            for qtype in TYPES {
                let (expected, actual) = (naive.resolve(&name, qtype), actual_lookup(&zones, &name, qtype));
                prop_assert_eq!(expected, actual, "{} {}\n{:#?}", name, qtype, naive.0);
            }
        }
    }

    /// Complete answers that follow CNAMEs and DNAMEs also agree, and contain no duplicates.
    #[test]
    fn answers_agree_with_a_naive_scan(
        nested in prop::collection::vec(any::<bool>(), 3),
        entries in prop::collection::vec((0usize..4, arb_name(), arb_data_kind(), arb_target()), 0..16),
        qtype_index in 0..TYPES.len(),
    ) {
        let mut naive = NaiveResolver(build_zones(&[&[true], &nested[..]].concat(), &entries));
        naive.0.iter_mut().for_each(|zone| zone.steered.clear());
        let parts = naive.0.iter().map(|zone| ZoneInput {
            origin: zone.origin.clone(),
            records: zone.records.clone(),
            services: Vec::new(),
            challenges: Vec::new(),
            secondaries: SecondariesConfig::default(),
            dnssec: None,
            exposed_role: None,
            dynamic: None,
        });
        let parts = PlanInput { zones: parts.collect(), ..PlanInput::default() };
        let snapshot = Snapshot::all_up(Arc::new(Plan::new(parts, &LocationTable::new_empty()).unwrap()));
        for name in all_query_names() {
            let qtype = TYPES[qtype_index];
            let (expected, actual) = (naive.resolve_fully(&name, qtype), actual_answer(&snapshot, &name, qtype));
            prop_assert_eq!(expected, actual, "{} {}\n{:#?}", name, qtype, naive.0);
        }
    }
}

/// Returns the server's response over TCP.
fn actual_answer(snapshot: &Snapshot, name: &Name, qtype: u16) -> ModelAnswer {
    let query =
        [&b"\xab\xcd\0\0\0\x01\0\0\0\0\0\0"[..], name.as_wire(), &qtype.to_be_bytes(), &[0, 1]].concat();
    let mut buf = vec![0xaa; 65_535];
    buf[..query.len()].copy_from_slice(&query);
    let (worker, peer) = (&mut Worker::default(), "192.0.2.53".parse().unwrap());
    let now = test_now(std::time::Instant::now());
    let reply = respond(snapshot, worker, now, &mut buf, query.len(), peer, Transport::Tcp);
    let ReplyAction::Send(len, _) = reply else { panic!("{reply:?}") };
    let response = ParsedMessage::parse(&buf[..len]).unwrap();
    assert!(response.duplicates.is_empty(), "{response}");
    if response.rcode == 5 {
        return ModelAnswer::OutOfZone;
    }
    let ParsedMessage { rcode, answer, authority, .. } = response.clone();
    ModelAnswer::Message { rcode, authoritative: response.has_flag("aa"), answer, authority }
}
