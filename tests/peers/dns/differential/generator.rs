//! Generates random zones, and random queries about them, from a seed.

use std::collections::{BTreeMap, BTreeSet};

use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::authority::plan::input::ZoneInput;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

use super::zone_generator::{ZoneLayout, random_nearby_name, randomize_case};
use crate::support::dns_client::{TestQuery, type_number};
use crate::support::parse_zone;
use crate::support::peers::ZoneText;
use crate::support::seeded_rng::SeededRng;

/// Zones that are served together, and the names worth querying.
pub struct ZoneSet {
    /// The zone files.
    pub zones: Vec<ZoneText>,
    /// The zones as our server parses them.
    pub parts: Vec<ZoneInput>,
    /// Owners, empty non-terminals and targets, as absolute names in zone file syntax.
    pub names: Vec<String>,
    /// Owners and types of RRsets whose records have different TTLs in the file.
    pub mixed_ttls: BTreeSet<(Name, u16)>,
    /// The types at each owner.
    types: BTreeMap<Name, BTreeSet<u16>>,
}

/// The types to query in addition to those that exist.
const QUERY_TYPES: [&str; 24] = [
    "A",
    "A",
    "A",
    "AAAA",
    "NS",
    "SOA",
    "MX",
    "TXT",
    "CNAME",
    "DNAME",
    "DS",
    "SRV",
    "ANY",
    "PTR",
    "HTTPS",
    "CAA",
    "DNSKEY",
    "NSEC",
    "RRSIG",
    "NSEC3PARAM",
    "HINFO",
    "TYPE65534",
    "TYPE1000",
    "ANY",
];
/// Meta types, which are queried occasionally.
const META_TYPES: [&str; 6] = ["TYPE128", "TYPE251", "TYPE252", "TYPE253", "TYPE254", "TYPE41"];

impl ZoneSet {
    /// Generates random zones at and below `w<number>.test.`. Their aliases may point to `others`.
    pub fn generate(seed: u64, number: usize, others: &[String]) -> ZoneSet {
        let rng = &mut SeededRng::new(seed ^ (number as u64) << 40);
        let mut layouts = vec![ZoneLayout::new(rng, format!("w{number}.test."))];
        for _ in 0..rng.next_below(4) {
            let parent = rng.next_below(layouts.len());
            let Some(apex) = layouts[parent].pick_child_apex(rng) else { continue };
            if layouts.iter().all(|layout| !layout.origin.eq_ignore_ascii_case(&apex)) {
                layouts.push(ZoneLayout::new(rng, apex));
            }
        }
        let apexes: Vec<_> =
            layouts.iter().map(|layout| Name::parse(&layout.origin, None).unwrap()).collect();
        let mut dname_owners = Vec::new();
        for layout in &mut layouts {
            layout.remove_dnames_above(&apexes);
            dname_owners.extend(layout.dname_owners());
        }
        let mut names: Vec<String> = layouts.iter().flat_map(|layout| layout.names.iter().cloned()).collect();
        let targets: Vec<&str> = names.iter().chain(others.iter().take(20)).map(String::as_str).collect();
        let mut mixed_ttls = BTreeSet::new();
        let mut zones = Vec::new();
        for layout in &layouts {
            let zone_file = layout.generate_zone_file(rng, &targets, &dname_owners);
            mixed_ttls.extend(zone_file.mixed_ttls);
            zones.push(ZoneText { origin: layout.origin.clone(), text: zone_file.text });
        }
        names.extend((0..5).map(|index| format!("ns{index}.{}", layouts[0].origin)));
        ZoneSet { mixed_ttls, ..ZoneSet::from_zone_files(zones, names) }
    }

    /// Parses `zones`. If `names` is empty, all owner names are queried.
    pub fn from_zone_files(zones: Vec<ZoneText>, mut names: Vec<String>) -> ZoneSet {
        let parts: Vec<_> = zones.iter().map(|text| parse_zone(&text.origin, &text.text)).collect();
        let mut types: BTreeMap<Name, BTreeSet<u16>> = BTreeMap::new();
        for record in parts.iter().flat_map(|part| &part.records) {
            types.entry(record.owner.clone()).or_default().insert(record.rtype);
        }
        if names.is_empty() {
            names = types.keys().map(Name::to_string).collect();
        }
        ZoneSet { zones, parts, names, types, mixed_ttls: BTreeSet::new() }
    }

    /// Returns whether BIND can load the zones, which requires that no wildcard has NS records.
    pub fn is_loadable_by_bind(&self) -> bool {
        !self.types.iter().any(|(owner, types)| owner.is_wildcard() && types.contains(&rtype::NS))
    }

    /// Returns a random query about these zones.
    pub fn random_query(&self, rng: &mut SeededRng) -> TestQuery {
        let base = &self.names[rng.next_below(self.names.len())];
        let name = random_nearby_name(rng, base);
        let name = if Name::parse(&name, None).is_ok() { name } else { base.clone() };
        let mut question = TestQuery::new(&randomize_case(rng, &name), rng.choose(&QUERY_TYPES));
        let existing_types: Option<Vec<u16>> =
            self.types.get(&Name::parse(base, None).unwrap()).map(|types| types.iter().copied().collect());
        match existing_types {
            Some(types) if rng.next_bool(45) => question.qtype = types[rng.next_below(types.len())],
            _ if rng.next_bool(3) => question.qtype = type_number(rng.choose(&META_TYPES)),
            _ => {}
        }
        question.edns = match rng.next_below(10) {
            0..4 => None,
            4 => Some(512),
            5 => Some(rng.next_below(1500) as u16),
            6 => Some(4096),
            _ => Some(1232),
        };
        question.dnssec_ok = rng.next_bool(30);
        question.recursion_desired = rng.next_bool(40);
        question.checking_disabled = rng.next_bool(15);
        question.authentic_data = rng.next_bool(15);
        if rng.next_bool(10) {
            question.transport = Transport::Tcp;
        }
        question
    }
}
