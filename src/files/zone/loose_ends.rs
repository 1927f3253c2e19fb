//! Warnings about records whose target does not exist. They need the services, so they come after linking.

use hashbrown::{HashMap, HashSet};

use crate::dns::wire::name::Name;
use crate::dns::zone::record::{Record, rtype};
use crate::files::issue::{At, Issue};
use crate::files::zone::file::ZoneFile;
use crate::files::zone::findings::{Cause, Findings};
use crate::files::zone::rdata::{a, names};
use crate::files::zone::reverse::is_reverse;
use crate::files::zone::targets::{dotted, no_name, undotted};

/// The most notes about the records of one type; the last one counts the rest.
const NOTED_MAX: usize = 10;

/// Warns of nameservers and mail exchangers that are aliases or have no address, of missing glue, of aliases
/// to missing names and of loops of aliases; all within the zone, since other zones are unknown. Notes
/// names in the RDATA of any type that do not exist, or were meant as something else.
///
/// `is_steered`: whether a service, a wildcard one included, answers a name.
pub fn loose_ends(zone: &ZoneFile, is_steered: &dyn Fn(&Name) -> bool, issues: &mut Vec<Issue>) {
    let mut findings = Findings::new(issues);
    let ends = Ends::new(zone, is_steered);
    let mut noted: HashMap<u16, usize> = HashMap::new();
    for (record, at) in zone.records.iter().zip(&zone.at) {
        let slips =
            names(record.rtype, &record.rdata).filter_map(|(role, name)| ends.slip(record, role, &name));
        let slips = slips.map(|(what, remedy)| Issue::note(at.clone(), what).remedy(remedy));
        match ends.warning(record, at) {
            Some(warning) => findings.tell(warning),
            None => slips.for_each(|slip| {
                let count = noted.entry(record.rtype).or_default();
                *count += 1;
                match *count < NOTED_MAX {
                    true => findings.tell(slip),
                    false => findings.tell_once(Cause::Target(record.rtype), slip),
                }
            }),
        }
    }
    ends.tell_loops(&mut findings);
    findings.finish();
}

/// The role of a record's target, as sentences call it, and the target.
fn target(record: &Record) -> Option<(&'static str, Name)> {
    let (role, at) = match record.rtype {
        rtype::NS => ("nameserver", 0),
        rtype::CNAME => ("target", 0),
        rtype::MX => ("mail exchanger", 2),
        _ => return None,
    };
    let target = record.rdata.get(at..).and_then(Name::from_wire)?;
    (target != Name::root()).then_some((role, target)) // RFC 7505: a null MX
}

enum Found {
    /// Outside the zone, or steered: nothing to say.
    Well,
    Here {
        address: bool,
    },
    /// A CNAME at the name, or a DNAME above it: the index of that record.
    Alias(usize),
    Delegated {
        glue: bool,
    },
    Nothing,
}

#[derive(Default)]
struct Marks {
    address: bool,
    cname: Option<usize>,
    dname: Option<usize>,
    ns: bool,
}

struct Ends<'a> {
    zone: &'a ZoneFile,
    is_steered: &'a dyn Fn(&Name) -> bool,
    marks: HashMap<&'a [u8], Marks>,
    /// All owners and the names above them: empty non-terminals exist (RFC 4592 §2.2.2).
    exist: HashSet<&'a [u8]>,
}

impl<'a> Ends<'a> {
    fn new(zone: &'a ZoneFile, is_steered: &'a dyn Fn(&Name) -> bool) -> Ends<'a> {
        let mut marks: HashMap<&[u8], Marks> = HashMap::with_capacity(zone.records.len());
        let mut exist = HashSet::with_capacity(zone.records.len());
        for (index, record) in zone.records.iter().enumerate() {
            let marks = marks.entry(record.owner.as_wire()).or_default();
            match record.rtype {
                rtype::A | rtype::AAAA => marks.address = true,
                rtype::CNAME => marks.cname = Some(index),
                rtype::DNAME => marks.dname = Some(index),
                rtype::NS => marks.ns = true,
                _ => {}
            }
            let mut octets = record.owner.as_wire();
            while exist.insert(octets) && octets.len() > zone.origin.as_wire().len() {
                octets = &octets[1 + usize::from(octets[0])..];
            }
        }
        Ends { zone, is_steered, marks, exist }
    }

    /// The warning about the target of an NS, MX or CNAME.
    fn warning(&self, record: &Record, at: &At) -> Option<Issue> {
        let (owner, (role, target)) = (&record.owner, target(record)?);
        let warning = |what: String| Issue::warning(at.clone(), what);
        let found = self.found(&target);
        if let Found::Nothing = found
            && let Some((what, remedy)) = no_name(record, &target, &self.zone.origin)
        {
            return Some(warning(what).remedy(remedy));
        }
        Some(match (record.rtype, found) {
            (rtype::CNAME, Found::Nothing) => {
                warning(format!("`{owner}` is an alias of `{target}`, which does not exist"))
                    .remedy("write the target with a dot at its end if it lies outside the zone")
            }
            (rtype::CNAME, _) => return None,
            (_, Found::Alias(alias)) => {
                warning(format!("the {role} `{target}` is an alias (RFC 2181 §10.3)"))
                    .remedy("name the host itself")
                    .also(self.zone.at[alias].clone(), "the alias")
            }
            (_, Found::Nothing | Found::Here { address: false }) => {
                warning(format!("the {role} `{target}` has no address"))
                    .remedy("give it an A or AAAA, or write a dot at its end if it lies outside the zone")
            }
            (rtype::NS, Found::Delegated { glue: false }) if target.is_within(owner) => {
                warning(format!("the {role} `{target}` lies below the delegation and has no glue"))
                    .remedy("give it an A or AAAA here: without one nobody can ask it (RFC 1034 §4.2.1)")
            }
            _ => return None,
        })
    }

    /// What is odd about a name in the field `role` of a record, and the remedy. A wildcard may answer the name, and hide the slip.
    fn slip(&self, record: &Record, role: &str, name: &Name) -> Option<(String, String)> {
        let zone = &self.zone.origin;
        if self.exist.contains(name.as_wire()) {
            return None;
        }
        let other = no_name(record, name, zone);
        if other.is_some() || !name.is_within(zone) {
            return other;
        }
        let subject = format!("the {role} of {} is `{name}`", a(record.rtype));
        // Aliases in reverse zones lead to delegated parts of them (RFC 2317).
        let is_classless = is_reverse(zone) && matches!(record.rtype, rtype::CNAME | rtype::DNAME);
        if let Some(whole) = undotted(name, zone).filter(|whole| !is_classless || whole.ends_with(".arpa.")) {
            return Some((subject, format!("write a dot at its end: `{whole}`")));
        }
        // Mailboxes and hidden primaries need not exist, nor need the apex of what a DNAME leads to.
        let may_lack =
            record.rtype == rtype::SOA || record.rtype == rtype::DNAME || role.ends_with("mailbox");
        if may_lack || !matches!(self.found(name), Found::Nothing) {
            return None;
        }
        let remedy = match dotted(name, zone) {
            Some(whole) => format!("write a dot at its end if it lies outside the zone: `{whole}`"),
            None => "add it, or write the whole name with a dot at its end".into(),
        };
        Some((format!("{subject}, which does not exist"), remedy))
    }

    /// What a query for the addresses of `name` would find.
    fn found(&self, name: &Name) -> Found {
        let origin = self.zone.origin.as_wire().len();
        if !name.is_within(&self.zone.origin) {
            return Found::Well;
        }
        // From the apex down: the first cut or DNAME on the way decides.
        let mut starts: Vec<usize> = vec![0];
        let octets = name.as_wire();
        while let Some(&start) = starts.last()
            && octets.len() - start > origin
        {
            starts.push(start + 1 + usize::from(octets[start]));
        }
        let mut encloser = self.zone.origin.as_wire();
        for &start in starts.iter().rev() {
            let here = &octets[start..];
            if self.exist.contains(here) {
                encloser = here;
            }
            let Some(marks) = self.marks.get(here) else { continue };
            if marks.ns && here.len() > origin {
                return Found::Delegated { glue: self.marks.get(octets).is_some_and(|marks| marks.address) };
            }
            if let Some(dname) = marks.dname.filter(|_| start > 0) {
                return Found::Alias(dname);
            }
        }
        if (self.is_steered)(name) {
            return Found::Well;
        }
        if encloser.len() == octets.len() {
            return self.marks.get(octets).map_or(Found::Here { address: false }, Marks::found);
        }
        let wildcard = [b"\x01*", encloser].concat();
        self.marks.get(&*wildcard).map_or(Found::Nothing, Marks::found)
    }

    /// Warns of each ring of aliases once, at the record by which the search entered it.
    fn tell_loops(&self, findings: &mut Findings<'_>) {
        const UNSEEN: usize = usize::MAX;
        let mut walk_of = vec![UNSEEN; self.zone.records.len()];
        for (start, record) in self.zone.records.iter().enumerate() {
            let mut next = (record.rtype == rtype::CNAME).then_some(start);
            while let Some(index) = next {
                if walk_of[index] != UNSEEN {
                    if walk_of[index] == start {
                        let owner = &self.zone.records[index].owner;
                        let what = format!("the alias `{owner}` leads back to itself");
                        findings.tell(
                            Issue::warning(self.zone.at[index].clone(), what)
                                .remedy("one alias of the ring must go"),
                        );
                    }
                    break;
                }
                walk_of[index] = start;
                next = match target(&self.zone.records[index]).map(|(_, target)| self.found(&target)) {
                    Some(Found::Alias(alias)) if self.zone.records[alias].rtype == rtype::CNAME => {
                        Some(alias)
                    }
                    _ => None,
                };
            }
        }
    }
}

impl Marks {
    fn found(&self) -> Found {
        match self.cname {
            Some(cname) => Found::Alias(cname),
            None => Found::Here { address: self.address },
        }
    }
}
