//! What must hold for the records of a zone together, whatever is steered in it (RFC 1034, 2181, 6672).

use std::borrow::Cow;
use std::sync::Arc;

use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};

use crate::dns::wire::name::{Name, wire_len};
use crate::dns::zone::precompiled::BODY_LEN_MAX;
use crate::dns::zone::record::{Record, rtype};
use crate::files::issue::{At, Issue, Source};
use crate::files::zone::file::ZoneFile;
use crate::files::zone::findings::{Cause, Findings};
use crate::files::zone::rdata::{a, mnemonic};

/// Drops duplicates, evens out the TTLs of an RRset, and reports and removes records that no zone may hold.
///
/// After earlier errors, a missing SOA or NS is not reported: it may stand in a line that could not be read. A record that no zone may
/// hold is removed even if its issue is beyond the limit of reported ones.
pub(super) fn check(zone: &mut ZoneFile, source: &Arc<Source>, findings: &mut Findings<'_>) {
    let whole = !findings.has_errors();
    drop_duplicates(zone, findings);
    check_sizes(zone, findings);
    level_ttls(zone, findings);
    doubt_ttls(zone, findings);
    let mut wrong = Wrong { findings, records: HashSet::new() };
    check_apex(zone, source, whole, &mut wrong);
    let owners = owners(zone, &mut wrong);
    check_hidden(zone, &owners, &mut wrong);
    drop(owners);
    let Wrong { records, .. } = wrong;
    if !records.is_empty() {
        keep(&mut zone.records, &records);
        keep(&mut zone.at, &records);
    }
}

/// The records that no zone may hold, and their issues.
struct Wrong<'f, 'i> {
    findings: &'f mut Findings<'i>,
    /// The indices of these records in `ZoneFile::records`.
    records: HashSet<usize>,
}

impl Wrong<'_, '_> {
    /// Reports an issue of the record at `index`, and marks the record for removal.
    fn tell(&mut self, index: usize, issue: Issue) {
        self.records.insert(index);
        self.findings.tell(issue);
    }
}

/// The records of one owner that decide what may stand beside or below them: indices in `ZoneFile::records`.
#[derive(Default)]
struct Owner {
    cname: Option<usize>,
    dname: Option<usize>,
    ns: Option<usize>,
    /// The first record that is no CNAME.
    other: Option<usize>,
}

/// A record's RDATA as it compares: the names of the older types in lower case (RFC 4034 §6.2).
fn comparable(record: &Record) -> Cow<'_, [u8]> {
    let name_at = match record.rtype {
        rtype::NS | rtype::CNAME | rtype::PTR | rtype::DNAME | rtype::SOA => 0,
        rtype::MX => 2,
        rtype::SRV => 6,
        _ => return Cow::Borrowed(&record.rdata),
    };
    let mut rdata = record.rdata.to_vec();
    let mut end = name_at + rdata.get(name_at..).and_then(wire_len).unwrap_or(0);
    if record.rtype == rtype::SOA {
        end += rdata.get(end..).and_then(wire_len).unwrap_or(0);
    }
    rdata[name_at..end].make_ascii_lowercase();
    Cow::Owned(rdata)
}

fn drop_duplicates(zone: &mut ZoneFile, findings: &mut Findings<'_>) {
    let mut first: HashMap<(&Name, u16, Cow<'_, [u8]>), usize> = HashMap::with_capacity(zone.records.len());
    let mut again = Vec::new();
    for (index, record) in zone.records.iter().enumerate() {
        match first.entry((&record.owner, record.rtype, comparable(record))) {
            Entry::Occupied(known) => again.push((index, *known.get())),
            Entry::Vacant(new) => {
                new.insert(index);
            }
        }
    }
    drop(first);
    for &(index, known) in &again {
        let record = &zone.records[index];
        let what =
            format!("this {} of `{}` stands here for the second time", mnemonic(record.rtype), record.owner);
        let issue = Issue::warning(zone.at[index].clone(), what).remedy("delete it: it counts once");
        findings.tell(issue.also(zone.at[known].clone(), "first written here"));
    }
    if again.is_empty() {
        return;
    }
    for &(index, known) in &again {
        zone.records[known].ttl_secs = zone.records[known].ttl_secs.min(zone.records[index].ttl_secs);
    }
    let again: HashSet<usize> = again.into_iter().map(|(index, _)| index).collect();
    keep(&mut zone.records, &again);
    keep(&mut zone.at, &again);
}

fn keep<T>(all: &mut Vec<T>, without: &HashSet<usize>) {
    let mut index = 0;
    all.retain(|_| {
        index += 1;
        !without.contains(&(index - 1))
    });
}

/// Octets of a record in an answer beside its RDATA: a pointer to its owner, type, class, TTL and length.
const RECORD_HEAD: usize = 12;

/// Reports RRsets that no message can hold. One that is only a little too large is reported when its answer is laid out.
fn check_sizes(zone: &ZoneFile, findings: &mut Findings<'_>) {
    let mut sizes: HashMap<(&Name, u16), (usize, usize)> = HashMap::new();
    for (index, record) in zone.records.iter().enumerate() {
        // A name that can be compressed takes two octets at the least (RFC 1035 §4.1.4).
        let rdata = match record.rtype {
            rtype::NS | rtype::CNAME | rtype::PTR => 2,
            rtype::MX => 4,
            _ => record.rdata.len(),
        };
        let (octets, first) = sizes.entry((&record.owner, record.rtype)).or_insert((0, index));
        let before = std::mem::replace(octets, *octets + RECORD_HEAD + rdata);
        if before <= BODY_LEN_MAX && *octets > BODY_LEN_MAX {
            let (of, owner) = (mnemonic(record.rtype), &record.owner);
            let what =
                format!("the {of} records of `{owner}` are more than a message of 65,535 octets can hold");
            let issue = Issue::error(zone.at[index].clone(), what).remedy("spread them over several names");
            findings.tell(issue.also(zone.at[*first].clone(), "the first of them"));
        }
    }
}

/// Gives all records of an RRset its lowest TTL (RFC 2181 §5.2).
fn level_ttls(zone: &mut ZoneFile, findings: &mut Findings<'_>) {
    let mut lowest: HashMap<(&Name, u16), (u32, usize)> = HashMap::new();
    let mut uneven = Vec::new();
    for (index, record) in zone.records.iter().enumerate() {
        let (ttl_s, first) = lowest.entry((&record.owner, record.rtype)).or_insert((record.ttl_secs, index));
        if *ttl_s != record.ttl_secs {
            uneven.push((index, *first));
            *ttl_s = record.ttl_secs.min(*ttl_s);
        }
    }
    if uneven.is_empty() {
        return;
    }
    let ttls: Vec<u32> = zone.records.iter().map(|record| lowest[&(&record.owner, record.rtype)].0).collect();
    drop(lowest);
    for (index, first) in uneven {
        let (record, ttl_s) = (&zone.records[index], ttls[index]);
        if record.ttl_secs == zone.records[first].ttl_secs {
            continue;
        }
        let (of, owner) = (mnemonic(record.rtype), &record.owner);
        let what = format!(
            "the {of} records of `{owner}` have TTLs of {} and {}; the lowest, {ttl_s}, is used for all",
            zone.records[first].ttl_secs, record.ttl_secs
        );
        let issue =
            Issue::warning(zone.at[index].clone(), what).remedy("give all records of a set the same TTL");
        findings.tell(issue.also(zone.at[first].clone(), "the first of them"));
    }
    for (record, ttl_s) in zone.records.iter_mut().zip(ttls) {
        record.ttl_secs = ttl_s;
    }
}

/// Warns of TTLs of 1 in an export of Cloudflare, where 1 means "automatic".
fn doubt_ttls(zone: &ZoneFile, findings: &mut Findings<'_>) {
    const MARK: &str = "cf_tags=";
    let short = zone.records.iter().zip(&zone.at).filter(|(record, _)| record.ttl_secs == 1);
    let mut short = short.map(|(_, at)| at).peekable();
    if !short.peek().is_some_and(|at| at.source.text.contains(MARK)) {
        return;
    }
    for at in short {
        let issue = Issue::warning(at.clone(), "a TTL of 1 second, by which Cloudflare means \"automatic\"");
        findings.tell_once(Cause::Automatic, issue.remedy("write how long it may be kept: `300`"));
    }
}

fn check_apex(zone: &ZoneFile, source: &Arc<Source>, whole: bool, wrong: &mut Wrong<'_, '_>) {
    let origin = &zone.origin;
    let mut soa: Option<usize> = None;
    let (mut ns, mut is_elsewhere) = (false, false);
    for (index, record) in zone.records.iter().enumerate() {
        match record.rtype {
            rtype::SOA if record.owner != *origin => {
                is_elsewhere = true;
                let issue = Issue::error(
                    zone.at[index].clone(),
                    format!("the SOA of `{}` in the zone `{origin}`", record.owner),
                );
                let twice = format!("{origin}{origin}");
                wrong.tell(
                    index,
                    match record.owner.to_string() == twice {
                        true => issue.remedy(format!("write a dot at its end: `{origin}`")),
                        false => issue.remedy("the SOA stands at the apex: `@`"),
                    },
                );
            }
            rtype::SOA => match soa {
                None => soa = Some(index),
                Some(first) => {
                    let issue = Issue::error(zone.at[index].clone(), "the zone has a second SOA");
                    wrong.tell(index, issue.also(zone.at[first].clone(), "the first"));
                }
            },
            rtype::NS if record.owner == *origin => ns = true,
            _ => {}
        }
    }
    // Where the SOA has a wrong owner, its nameservers may have it, too.
    if !whole || (soa.is_none() && is_elsewhere) {
        return;
    }
    let start = || At { source: source.clone(), span: 0..0 };
    if soa.is_none() {
        wrong.findings.tell(
            Issue::error(start(), format!("the zone `{origin}` has no SOA"))
                .remedy("write `@ SOA ns1 hostmaster 1 1h 15m 2w 5m` as its first record"),
        );
    }
    if !ns {
        let at = soa.map_or_else(start, |soa| zone.at[soa].clone());
        wrong.findings.tell(
            Issue::error(at, format!("the zone `{origin}` has no NS at its apex"))
                .remedy("write `@ NS` with the name of each of its nameservers"),
        );
    }
}

/// The owners by their octets; reports CNAME and DNAME beside records that exclude them.
fn owners<'a>(zone: &'a ZoneFile, wrong: &mut Wrong<'_, '_>) -> HashMap<&'a [u8], Owner> {
    let mut owners: HashMap<&[u8], Owner> = HashMap::with_capacity(zone.records.len());
    for (index, record) in zone.records.iter().enumerate() {
        let name = &record.owner;
        let owner = owners.entry(name.as_wire()).or_default();
        let mut tell = |what: String, other: usize, also: &str, remedy: &str| {
            let issue = Issue::error(zone.at[index].clone(), what).remedy(remedy);
            wrong.tell(index, issue.also(zone.at[other].clone(), also));
        };
        let beside = "a CNAME stands for all data of its name (RFC 2181 §10.1): keep the one or the other";
        match (record.rtype, owner.cname, owner.other) {
            (rtype::CNAME, Some(first), _) => {
                tell(format!("`{name}` has a second CNAME"), first, "the first", "an alias has one target");
            }
            (rtype::CNAME, None, Some(other)) => {
                let what = format!("`{name}` has a CNAME beside its {}", mnemonic(zone.records[other].rtype));
                tell(what, other, "the other data", beside);
            }
            (rtype::CNAME, None, None) => owner.cname = Some(index),
            (_, Some(_), Some(_)) => _ = wrong.records.insert(index), // only the first one beside the CNAME is reported
            (other, Some(cname), None) => {
                tell(format!("`{name}` has {} beside its CNAME", a(other)), cname, "the CNAME", beside);
            }
            _ => {}
        }
        match record.rtype {
            rtype::DNAME => {
                if let Some(first) = owner.dname {
                    let issue = Issue::error(zone.at[index].clone(), format!("`{name}` has a second DNAME"))
                        .remedy("a subtree has one target (RFC 6672 §2.4)");
                    wrong.tell(index, issue.also(zone.at[first].clone(), "the first"));
                }
                owner.dname = owner.dname.or(Some(index));
            }
            rtype::NS => owner.ns = owner.ns.or(Some(index)),
            _ => {}
        }
        if record.rtype != rtype::CNAME {
            owner.other = owner.other.or(Some(index));
        }
        if let (Some(dname), Some(ns), false) = (owner.dname, owner.ns, *name == zone.origin)
            && index == dname.max(ns)
        {
            let what = format!("`{name}` has a DNAME and is delegated: the DNAME is never answered");
            let issue = Issue::warning(zone.at[index].clone(), what);
            let issue = issue.remedy("one of them must go (RFC 6672 §2.3)");
            wrong.findings.tell(issue.also(zone.at[dname.min(ns)].clone(), "the other"));
        }
    }
    owners
}

/// Tells of records that no query reaches: below a DNAME (an error: NSD and Knot refuse the zone, too),
/// at or below a delegation unless they are glue (a warning).
fn check_hidden(zone: &ZoneFile, owners: &HashMap<&[u8], Owner>, wrong: &mut Wrong<'_, '_>) {
    if !owners.values().any(|owner| owner.dname.is_some() || owner.ns.is_some()) {
        return;
    }
    let is_ns = |record: &&Record| record.rtype == rtype::NS;
    let hosts: HashSet<Name> =
        zone.records.iter().filter(is_ns).filter_map(|record| Name::from_wire(&record.rdata)).collect();
    for (index, record) in zone.records.iter().enumerate() {
        let (name, of) = (&record.owner, the(record));
        let (mut cut, mut dname) = (None, None);
        for (octets, itself) in upwards(name, &zone.origin) {
            let Some(owner) = owners.get(octets) else { continue };
            if octets != zone.origin.as_wire() {
                cut = owner.ns.map(|ns| (ns, itself)).or(cut);
            }
            dname = owner.dname.filter(|_| !itself).or(dname);
        }
        if let Some(dname) = dname {
            let above = &zone.records[dname].owner;
            let what = format!("{of} of `{name}` lies below the DNAME of `{above}`");
            let issue = Issue::error(zone.at[index].clone(), what)
                .remedy("all names below a DNAME belong to its target (RFC 6672 §2.4)");
            wrong.tell(index, issue.also(zone.at[dname].clone(), "the DNAME"));
            continue;
        }
        let Some((ns, itself)) = cut else { continue };
        let is_glue = matches!(record.rtype, rtype::A | rtype::AAAA) && hosts.contains(name);
        if is_glue || (itself && matches!(record.rtype, rtype::NS | rtype::DS | rtype::DNAME)) {
            continue;
        }
        let child = &zone.records[ns].owner;
        let what = format!("{of} of `{name}` is never answered: `{child}` is delegated");
        let issue = Issue::warning(zone.at[index].clone(), what)
            .remedy("it belongs into the delegated zone; only NS, DS and glue stand here");
        wrong.findings.tell(issue.also(zone.at[ns].clone(), "the delegation"));
    }
}

fn the(record: &Record) -> String {
    format!("the {}", mnemonic(record.rtype))
}

/// The octets of `name` and of all above it up to `origin`, each with whether it is `name` itself.
fn upwards<'a>(name: &'a Name, origin: &Name) -> impl Iterator<Item = (&'a [u8], bool)> + use<'a> {
    let (octets, end) = (name.as_wire(), origin.as_wire().len());
    let mut at = Some(0);
    std::iter::from_fn(move || {
        let here = at?;
        let rest = &octets[here..];
        at = (rest.len() > end).then(|| here + 1 + usize::from(rest[0]));
        Some((rest, here == 0))
    })
}
