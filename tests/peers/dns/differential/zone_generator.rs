//! Generates a random zone: its names, records and zone file.

use std::collections::{BTreeMap, BTreeSet};

use steerdns_core::dns::wire::name::Name;

use crate::support::dns_client::type_number;
use crate::support::seeded_rng::SeededRng;

/// The kind of records that an owner name gets.
#[derive(Clone, Copy, PartialEq)]
enum OwnerKind {
    Data,
    Large,
    Cname,
    Delegation,
    Dname,
}

/// The names of a zone and the kind of each, before records are generated.
pub struct ZoneLayout {
    /// The zone's apex.
    pub origin: String,
    owners: BTreeMap<Name, (String, OwnerKind)>,
    /// Owners and empty non-terminals.
    pub names: Vec<String>,
}

const LABELS: [&str; 24] = [
    "a",
    "b",
    "c",
    "d",
    "w",
    "x",
    "mail",
    "WwW",
    "A",
    "_tcp",
    "_sip",
    "ns",
    "0",
    "42",
    "xn--bcher-kva",
    "a-b",
    r"a\.b",
    r"sp\032ace",
    r"\000",
    r"\255\254",
    r"q\;q",
    r"\@",
    "a-label-of-thirty-one-octets-xyz",
    "sixty-three-octets-are-the-most-that-a-label-of-the-dns-may-have",
];
const TTLS: [u32; 8] = [0, 1, 20, 60, 300, 3600, 86_400, 0x7fff_ffff];
const EXTERNAL_NAMES: [&str; 4] =
    ["host.elsewhere.org.", "NS.Elsewhere.ORG.", "w0.test.example.net.", "test."];

/// RDATA without names, for all types that have a zone file mnemonic and that both peers parse.
const PLAIN_RDATA: [(&str, &str); 36] = [
    ("A", "192.0.2.1"),
    ("A", "198.51.100.255"),
    ("AAAA", "2001:db8::1"),
    ("AAAA", "2001:DB8:0:0:1::ffff"),
    ("TXT", "\"v=spf1 -all\""),
    ("TXT", r#""quote \" backslash \\ semicolon ; \000\127\255" "" "two""#),
    ("TXT", "plain words"),
    ("SPF", "\"v=spf1 -all\""),
    ("CAA", "0 issue \"letsencrypt.org; validationmethods=dns-01\""),
    ("CAA", "128 iodef \"mailto:security@example.com\""),
    ("TLSA", "3 1 1 d2abde240d7cd3ee6b4b28c54df034b9 7983a1d16e8a410e4561cb106618e971"),
    ("SSHFP", "4 2 123456789abcdef67890123456789abcdef67890123456789abcdef123456789"),
    ("SMIMEA", "3 1 1 d2abde240d7cd3ee6b4b28c54df034b97983a1d16e8a410e4561cb106618e971"),
    ("LOC", "42 21 54 N 71 06 18 W -24m 30m"),
    ("LOC", "42 21 43.952 N 71 5 6.344 W -24m 1m 200m"),
    ("HINFO", "\"PC-Intel-700mhz\" \"Redhat Linux 7.1\""),
    ("URI", "10 1 \"ftp://ftp1.example.com/public\""),
    ("SVCB", "1 . alpn=h2,h3 port=8443 ipv4hint=192.0.2.1,192.0.2.2 ipv6hint=2001:db8::1"),
    ("SVCB", "2 Elsewhere.example. key667=hello"),
    (
        "HTTPS",
        "1 . alpn=\"h2,h3\" ech=AEn+DQBFKwAgACABWIHUGj4u+PIggYXcR5JF0gYk3dCRioBW8uJq9H4mKAAIAAEAAQABAANAEnB1YmxpYy50bHMtZWNoLmRldgAA",
    ),
    ("HTTPS", "1 Svc.Elsewhere.example. no-default-alpn alpn=h3"),
    ("DNSKEY", "256 3 5 AQPSKmynfzW4kyBv015MUG2DeIQ3Cbl+BBZH4b/0PY1kxkmvHjcZc8no"),
    ("CDS", "60485 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118"),
    ("CDNSKEY", "256 3 5 AQPSKmynfzW4kyBv015MUG2DeIQ3Cbl+BBZH4b/0PY1kxkmvHjcZc8no"),
    ("OPENPGPKEY", "AQPSKmynfzW4kyBv015MUG2DeIQ3Cbl+BBZH4b/0PY1kxkmvHjcZc8no"),
    ("EUI48", "00-00-5e-00-53-2a"),
    ("EUI64", "00-00-5e-ef-10-00-00-2a"),
    ("NID", "10 0014:4fff:ff20:ee64"),
    ("L32", "10 10.1.2.0"),
    ("L64", "10 2001:0DB8:1140:1000"),
    ("TYPE65534", r"\# 4 deadbeef"),
    ("TYPE65280", r"\# 0"),
    ("type731", r"\# 6 abcd ef012345"),
    ("A", r"\# 4 0A000001"),
    ("TXT", r"\# 4 03 616263"),
    ("NAPTR", "100 20 \"U\" \"E2U+sip\" \"!^.*$!sip:info@example.com!\" ."),
];
/// RDATA prefixes that are completed with a name.
const NAME_RDATA_PREFIXES: [(&str, &str); 13] = [
    ("MX", "10 "),
    ("MX", "20 "),
    ("SRV", "0 5 5060 "),
    ("SRV", "1 0 443 "),
    ("PTR", ""),
    ("NAPTR", "100 10 \"S\" \"SIP+D2U\" \"\" "),
    ("AFSDB", "1 "),
    ("KX", "10 "),
    ("LP", "10 "),
    ("SVCB", "0 "),
    ("HTTPS", "3 "),
    ("RP", "hostmaster.example.com. "),
    ("MINFO", "errors.example.com. "),
];
/// Returns a random name related to `base`: usually the same name, a sibling, a descendant or the parent.
pub fn random_nearby_name(rng: &mut SeededRng, base: &str) -> String {
    let parent = base.split_once('.').map_or(".", |(_, parent)| if parent.is_empty() { "." } else { parent });
    // An escaped dot does not separate labels.
    let parent = if base.contains('\\') { base } else { parent };
    let label = rng.choose(&LABELS);
    match rng.next_below(100) {
        0..40 => base.into(),
        40..60 => format!("{label}.{base}"),
        60..68 => format!("{}.{label}.{base}", rng.choose(&LABELS)),
        68..78 if parent != "." => format!("{label}.{parent}"),
        78..85 => parent.into(),
        85..89 if parent != "." => format!("*.{parent}"),
        89..92 => format!("*.{base}"),
        92..96 => random_long_name(rng, base),
        96..98 => rng.choose(&EXTERNAL_NAMES).into(),
        _ => format!("{label}.*.{base}"),
    }
}

/// Returns a name below `base` that is 255 bytes long or slightly shorter.
fn random_long_name(rng: &mut SeededRng, base: &str) -> String {
    let mut name = base.to_owned();
    let remaining = |name: &str| 255 - Name::parse(name, None).map_or(255, |name| name.as_wire().len());
    let spare = rng.next_below(3) * rng.next_below(20);
    while remaining(&name) > spare + 1 {
        let len = (remaining(&name) - spare - 1).min(1 + rng.next_below(63));
        name = format!("{}.{name}", "p".repeat(len));
    }
    name
}

/// Returns `name`, sometimes with randomized case.
pub fn randomize_case(rng: &mut SeededRng, name: &str) -> String {
    if rng.next_bool(60) {
        return name.into();
    }
    name.chars()
        .map(|c| if rng.next_bool(50) { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() })
        .collect()
}

impl ZoneLayout {
    /// Generates random names and owner kinds for the zone `origin`.
    pub fn new(rng: &mut SeededRng, origin: String) -> ZoneLayout {
        let mut names = vec![origin.clone()];
        let mut owners = BTreeMap::new();
        if rng.next_bool(5) {
            // No names may exist below a DNAME at the apex (RFC 6672 §2.4).
            owners.insert(Name::parse(&origin, None).unwrap(), (origin.clone(), OwnerKind::Dname));
            return ZoneLayout { origin, owners, names };
        }
        for _ in 0..20 + rng.next_below(40) {
            let mut name = names[rng.next_below(names.len())].clone();
            for _ in 0..if rng.next_bool(20) { 2 + rng.next_below(2) } else { 1 } {
                let label = if rng.next_bool(14) { "*" } else { rng.choose(&LABELS) };
                name = format!("{label}.{name}");
                if Name::parse(&name, None).is_ok_and(|name| name.as_wire().len() < 200) {
                    names.push(name.clone());
                }
            }
            let Ok(owner) = Name::parse(&name, None) else { continue };
            if owner.as_wire().len() >= 200 {
                continue;
            }
            let kind = match rng.next_below(100) {
                0..55 => OwnerKind::Data,
                55..62 => OwnerKind::Large,
                62..80 => OwnerKind::Cname,
                80..94 if !owner.is_wildcard() || rng.next_bool(6) => OwnerKind::Delegation,
                94.. if !owner.is_wildcard() || rng.next_bool(20) => OwnerKind::Dname,
                _ => OwnerKind::Data,
            };
            owners.entry(owner).or_insert((name, kind));
        }
        ZoneLayout { origin, owners, names }
    }

    /// Picks a name as the apex of a child zone, and usually delegates it.
    pub fn pick_child_apex(&mut self, rng: &mut SeededRng) -> Option<String> {
        let plain = |name: &&String| **name != self.origin && !name.contains(['\\', '*']);
        let candidates: Vec<&String> = self.names.iter().filter(plain).collect();
        let name = (*candidates.get(rng.next_below(candidates.len().max(1)))?).clone();
        if rng.next_bool(80) {
            self.owners.insert(Name::parse(&name, None).unwrap(), (name.clone(), OwnerKind::Delegation));
        }
        Some(name)
    }

    /// Removes DNAMEs above any of `apexes`. NSD does not load a zone below a DNAME, even if the DNAME is in
    /// another zone.
    pub fn remove_dnames_above(&mut self, apexes: &[Name]) {
        let origin = Name::parse(&self.origin, None).unwrap();
        let another = |apex: &Name, owner: &Name| apex != owner || *owner != origin;
        for (owner, (_, kind)) in &mut self.owners {
            let is_below_owner = |apex: &Name| apex.is_within(owner) && another(apex, owner);
            if *kind == OwnerKind::Dname && apexes.iter().any(is_below_owner) {
                *kind = OwnerKind::Data;
            }
        }
    }

    /// Generates the zone file. Records point to `targets`, and names below `dname_owners` are omitted.
    pub fn generate_zone_file(
        &self,
        rng: &mut SeededRng,
        targets: &[&str],
        dname_owners: &[Name],
    ) -> ZoneFileBuilder {
        let mut builder = ZoneFileBuilder {
            text: String::new(),
            rrsets: BTreeSet::new(),
            mixed_ttls: BTreeSet::new(),
            dname_owners: dname_owners.to_vec(),
            rng: SeededRng::new(rng.next_u64()),
        };
        let origin = &self.origin;
        let minimum = TTLS[rng.next_below(TTLS.len())];
        let soa = format!("ns0.{origin} Host.Master.{origin} 2026 3600 600 86400 {minimum}");
        builder.add_rrset(origin, "SOA", &[soa]);
        let ns: Vec<String> =
            (0..1 + rng.next_below(3)).map(|index| random_nameserver(rng, index, origin, targets)).collect();
        builder.add_rrset(origin, "NS", &ns);
        builder.add_addresses(rng, &format!("ns0.{origin}"));
        let apex_kind = self.owners.get(&Name::parse(origin, None).unwrap()).map(|(_, kind)| *kind);
        for _ in 0..rng.next_below(3) {
            builder.add_random_rrset(rng, origin, targets);
        }
        if apex_kind == Some(OwnerKind::Dname) {
            builder.add_rrset(origin, "DNAME", &[random_target(rng, targets)]);
            return builder;
        }
        for (name, kind) in self.owners.values() {
            match kind {
                OwnerKind::Data => {
                    for _ in 0..1 + rng.next_below(3) {
                        builder.add_random_rrset(rng, name, targets);
                    }
                }
                OwnerKind::Large => builder.add_large_rrset(rng, name, targets),
                OwnerKind::Cname => builder.add_rrset(name, "CNAME", &[random_target(rng, targets)]),
                OwnerKind::Dname => {
                    builder.add_rrset(name, "DNAME", &[random_target(rng, targets)]);
                    if rng.next_bool(30) {
                        builder.add_random_rrset(rng, name, targets);
                    }
                }
                OwnerKind::Delegation => builder.add_delegation(rng, name, targets),
            }
        }
        builder
    }

    /// Returns the owners of DNAME records.
    pub fn dname_owners(&self) -> Vec<Name> {
        self.owners
            .iter()
            .filter(|(_, (_, kind))| *kind == OwnerKind::Dname)
            .map(|(name, _)| name.clone())
            .collect()
    }
}

/// A zone file under construction.
pub struct ZoneFileBuilder {
    /// The text so far.
    pub text: String,
    /// The owner and type of each RRset added so far.
    rrsets: BTreeSet<(Name, String)>,
    /// The RRsets whose records have different TTLs.
    pub mixed_ttls: BTreeSet<(Name, u16)>,
    /// No names may exist below these (RFC 6672 §2.4).
    dname_owners: Vec<Name>,
    /// Randomness for TTLs and case.
    rng: SeededRng,
}

impl ZoneFileBuilder {
    /// Adds an RRset unless `owner` already has one of this type. A few RRsets get mixed TTLs.
    fn add_rrset(&mut self, owner: &str, rtype: &str, rdatas: &[String]) {
        let Ok(name) = Name::parse(owner, None) else { return };
        if self.dname_owners.iter().any(|dname| name != *dname && name.is_within(dname)) {
            return;
        }
        // RFC 2181 §10.1: a CNAME cannot coexist with other data, so the first RRset wins.
        let existing =
            || self.rrsets.range((name.clone(), String::new())..).take_while(|(owner, _)| *owner == name);
        let is_alias = rtype == "CNAME";
        if existing().any(|(_, other)| is_alias || other == "CNAME") {
            return;
        }
        if !self.rrsets.insert((name.clone(), rtype.to_uppercase())) {
            return;
        }
        let ttl_secs = TTLS[self.rng.next_below(TTLS.len())];
        let has_mixed_ttls = ["A", "AAAA", "MX", "NS", "TXT"].contains(&rtype) && self.rng.next_bool(3);
        if has_mixed_ttls {
            self.mixed_ttls.insert((name, type_number(rtype)));
        }
        for rdata in rdatas {
            let ttl_secs = if has_mixed_ttls { TTLS[self.rng.next_below(TTLS.len())] } else { ttl_secs };
            self.text += &format!("{} {ttl_secs} IN {rtype} {rdata}\n", randomize_case(&mut self.rng, owner));
        }
    }

    fn add_random_rrset(&mut self, rng: &mut SeededRng, owner: &str, targets: &[&str]) {
        if rng.next_bool(35) {
            let (rtype, prefix) = NAME_RDATA_PREFIXES[rng.next_below(NAME_RDATA_PREFIXES.len())];
            let rdatas: Vec<_> = (0..1 + rng.next_below(3))
                .map(|_| format!("{prefix}{}", random_target(rng, targets)))
                .collect();
            return self.add_rrset(owner, rtype, &rdatas);
        }
        if rng.next_bool(35) {
            return self.add_addresses(rng, owner);
        }
        let (rtype, _) = PLAIN_RDATA[rng.next_below(PLAIN_RDATA.len())];
        let known: Vec<_> = PLAIN_RDATA.iter().filter(|(other, _)| *other == rtype).collect();
        let count = 1 + rng.next_below(known.len());
        let rdatas: Vec<_> = known[..count].iter().map(|(_, rdata)| (*rdata).to_owned()).collect();
        self.add_rrset(owner, rtype, &rdatas);
    }

    fn add_addresses(&mut self, rng: &mut SeededRng, owner: &str) {
        if rng.next_bool(85) {
            let count = 1 + rng.next_below(3);
            let rdatas: Vec<_> =
                (0..count).map(|index| format!("203.0.113.{}", index * 80 + rng.next_below(80))).collect();
            self.add_rrset(owner, "A", &rdatas);
        }
        if rng.next_bool(40) {
            self.add_rrset(owner, "AAAA", &[format!("2001:db8::{:x}", rng.next_below(65_536))]);
        }
    }

    /// Adds an RRset that exceeds 512 bytes, 1232 bytes, or the range of compression pointers.
    fn add_large_rrset(&mut self, rng: &mut SeededRng, owner: &str, targets: &[&str]) {
        match rng.next_below(4) {
            0 => {
                let count = 10 + rng.next_below(120);
                let rdatas: Vec<_> =
                    (0..count).map(|index| format!("10.7.{}.{index}", rng.next_below(250))).collect();
                self.add_rrset(owner, "A", &rdatas);
            }
            1 => {
                let count = 2 + rng.next_below(20);
                let rdatas: Vec<_> = (0..count)
                    .map(|index| format!("\"{index}\" {}", "t".repeat(20 + rng.next_below(200))))
                    .collect();
                self.add_rrset(owner, "TXT", &rdatas);
            }
            2 => {
                let count = 5 + rng.next_below(40);
                let rdatas: Vec<_> =
                    (0..count).map(|index| format!("{index} {}", random_target(rng, targets))).collect();
                self.add_rrset(owner, "MX", &rdatas);
            }
            _ => {
                let count = 300 + rng.next_below(200);
                let long = "m".repeat(50);
                let rdatas: Vec<_> =
                    (0..count).map(|index| format!("{index} x{index}.{long}.{index}.example.")).collect();
                self.add_rrset(owner, "MX", &rdatas);
            }
        }
        self.add_addresses(rng, owner);
    }

    /// Adds NS records at `name`, usually with glue and sometimes with a DS record.
    fn add_delegation(&mut self, rng: &mut SeededRng, name: &str, targets: &[&str]) {
        let max = if rng.next_bool(10) { 13 } else { 3 };
        let count = 1 + rng.next_below(max);
        let ns: Vec<String> = (0..count).map(|index| random_nameserver(rng, index, name, targets)).collect();
        self.add_rrset(name, "NS", &ns);
        for host in &ns {
            let glue = host.starts_with("ns") && host.ends_with(&format!(".{name}"));
            if glue && rng.next_bool(85) {
                self.add_addresses(rng, host);
            }
        }
        if rng.next_bool(40) {
            self.add_rrset(name, "DS", &["60485 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118".to_owned()]);
        }
    }
}

/// Returns a random nameserver name: in `zone`, in another of our zones, or external.
fn random_nameserver(rng: &mut SeededRng, index: usize, zone: &str, targets: &[&str]) -> String {
    match rng.next_below(10) {
        0..6 => format!("ns{index}.{zone}"),
        6..9 => random_target(rng, targets),
        _ => rng.choose(&EXTERNAL_NAMES).into(),
    }
}

/// Returns a random record target, usually one of `targets`.
fn random_target(rng: &mut SeededRng, targets: &[&str]) -> String {
    let base = rng.choose(targets);
    let name = match rng.next_below(100) {
        0..60 => base.to_owned(),
        60..85 => random_nearby_name(rng, base),
        85..92 => rng.choose(&EXTERNAL_NAMES).into(),
        _ => randomize_case(rng, base),
    };
    if Name::parse(&name, None).is_ok() { name } else { base.into() }
}
