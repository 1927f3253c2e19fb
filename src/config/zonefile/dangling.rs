//! Warns about records whose target does not exist. These checks depend on the services, so they run after
//! validation.

use hashbrown::{HashMap, HashSet};

use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::zonefile::diagnostics::{DiagnosticCollector, SharedCause};
use crate::zonefile::file::ZoneFile;
use crate::zonefile::lint_targets::{guess_intended_fqdn, lint_non_hostname_target, relative_part_as_fqdn};
use crate::zonefile::rdata::{embedded_names, type_mnemonic};
use crate::zonefile::reverse::is_reverse_name;
use steerdns_core::dns::wire::name::{Name, name_and_ancestors};
use steerdns_core::dns::zone::record::{Record, rtype};
use steerdns_core::dns::zone::record_index::OwnerIndex;

/// The maximum number of notes per record type. The last note includes a count of the rest.
const NOTES_PER_TYPE_MAX: usize = 10;

/// Warns about nameservers and mail exchangers that are aliases or have no address, missing glue, aliases to
/// nonexistent names, and alias loops. Also adds notes about names in any RDATA that do not exist or look
/// mistyped. Only names within the zone are looked up, because other zones are unknown.
///
/// `is_steered` returns whether a service, including a wildcard service, answers a name.
pub fn lint_dangling_targets(
    zone: &ZoneFile,
    is_steered: &dyn Fn(&Name) -> bool,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut collector = DiagnosticCollector::new(diagnostics);
    let linter = TargetLinter::new(zone, is_steered);
    let mut note_counts: HashMap<u16, usize> = HashMap::new();
    for (record, span) in zone.records.iter().zip(&zone.spans) {
        let typos = embedded_names(record.rtype, &record.rdata)
            .filter_map(|(role, name)| linter.find_name_typo(record, role, &name));
        let typos = typos.map(|(message, hint)| Diagnostic::note(span.clone(), message).with_hint(hint));
        match linter.check_target(record, span) {
            Some(warning) => collector.report(warning),
            None => typos.for_each(|typo| {
                let count = note_counts.entry(record.rtype).or_default();
                *count += 1;
                match *count < NOTES_PER_TYPE_MAX {
                    true => collector.report(typo),
                    false => collector.report_once(SharedCause::TargetTypo(record.rtype), typo),
                }
            }),
        }
    }
    linter.report_cname_loops(&mut collector);
    collector.finish();
}

/// Returns the name that an NS, CNAME or MX record points to, preceded by its description for messages, such
/// as `mail exchanger`. Returns `None` for other types, or if the name is the root, as in a null MX.
fn record_target(record: &Record) -> Option<(&'static str, Name)> {
    let (role, offset) = match record.rtype {
        rtype::NS => ("nameserver", 0),
        rtype::CNAME => ("target", 0),
        rtype::MX => ("mail exchanger", 2),
        _ => return None,
    };
    let target = record.rdata.get(offset..).and_then(Name::from_wire)?;
    (target != Name::root()).then_some((role, target)) // RFC 7505: a null MX
}

/// The result of looking up a target's addresses in the zone.
enum TargetLookup {
    /// The name is outside the zone or is steered, so there is nothing to report.
    AssumedValid,
    Exists {
        has_address: bool,
    },
    /// The index of a CNAME at the name, or of a DNAME above it.
    Alias(usize),
    Delegated {
        has_glue: bool,
    },
    NotFound,
}

/// The records at one owner that affect a target lookup. `cname` and `dname` are record indices.
#[derive(Clone, Default)]
struct OwnerInfo {
    has_address: bool,
    cname: Option<u32>,
    dname: Option<u32>,
    has_ns: bool,
}

/// An index of a zone for checking the targets of its records.
struct TargetLinter<'a> {
    zone: &'a ZoneFile,
    is_steered: &'a dyn Fn(&Name) -> bool,
    by_owner: OwnerIndex<'a>,
    /// Indexed by the groups of `by_owner`.
    owners: Vec<OwnerInfo>,
    /// The ancestors of all owners, because empty non-terminals exist too (RFC 4592 §2.2.2).
    ancestors: HashSet<&'a [u8]>,
}

impl<'a> TargetLinter<'a> {
    fn new(zone: &'a ZoneFile, is_steered: &'a dyn Fn(&Name) -> bool) -> TargetLinter<'a> {
        let by_owner = OwnerIndex::new(&zone.records);
        let mut owners = vec![OwnerInfo::default(); zone.records.len()];
        let mut ancestors = HashSet::new();
        for (record, index) in zone.records.iter().zip(0u32..) {
            let info = &mut owners[by_owner.group_of(index as usize)];
            match record.rtype {
                rtype::A | rtype::AAAA => info.has_address = true,
                rtype::CNAME => info.cname = Some(index),
                rtype::DNAME => info.dname = Some(index),
                rtype::NS => info.has_ns = true,
                _ => {}
            }
            for ancestor in name_and_ancestors(record.owner.as_wire()).skip(1) {
                if ancestor.len() < zone.origin.as_wire().len() || !ancestors.insert(ancestor) {
                    break;
                }
            }
        }
        TargetLinter { zone, is_steered, by_owner, owners, ancestors }
    }

    fn find_owner(&self, name: &[u8]) -> Option<&OwnerInfo> {
        self.by_owner.find(name).map(|group| &self.owners[group])
    }

    fn has_name(&self, name: &[u8]) -> bool {
        self.ancestors.contains(name) || self.by_owner.find(name).is_some()
    }

    /// Warns about a CNAME to a nonexistent name, or an NS or MX that points to an alias or a name without
    /// addresses.
    fn check_target(&self, record: &Record, span: &SourceSpan) -> Option<Diagnostic> {
        let owner = &record.owner;
        let (role, target) = record_target(record)?;
        let warning = |message: String| Diagnostic::warning(span.clone(), message);
        let result = self.lookup(&target);
        if let TargetLookup::NotFound = result
            && let Some((message, hint)) = lint_non_hostname_target(record, &target, &self.zone.origin)
        {
            return Some(warning(message).with_hint(hint));
        }

        Some(match (record.rtype, result) {
            (rtype::CNAME, TargetLookup::NotFound) => {
                warning(format!("CNAME `{owner}` points to `{target}`, which does not exist"))
                    .with_hint("if the target is outside this zone, add a trailing dot")
            }
            (rtype::CNAME, _) => return None,
            (_, TargetLookup::Alias(alias)) => {
                warning(format!("{role} `{target}` is an alias, which is not allowed (RFC 2181 §10.3)"))
                    .with_hint("use the canonical hostname instead")
                    .with_related(self.zone.spans[alias].clone(), "alias defined here")
            }
            (_, TargetLookup::NotFound | TargetLookup::Exists { has_address: false }) => warning(format!(
                "{role} `{target}` has no address records"
            ))
            .with_hint("add an A or AAAA record; if the name is outside this zone, add a trailing dot"),
            (rtype::NS, TargetLookup::Delegated { has_glue: false }) if target.is_within(owner) => {
                warning(format!("{role} `{target}` is inside the delegated zone but has no glue records"))
                    .with_hint(
                        "add an A or AAAA record to this zone so that resolvers can reach the \
                         nameserver (RFC 1034 §4.2.1)",
                    )
            }
            _ => return None,
        })
    }

    /// Returns a message and hint if `name`, the RDATA field `role`, looks mistyped, such as by a missing
    /// trailing dot. A wildcard may match the name and hide the typo.
    fn find_name_typo(&self, record: &Record, role: &str, name: &Name) -> Option<(String, String)> {
        let zone = &self.zone.origin;
        if self.has_name(name.as_wire()) {
            return None;
        }
        let non_hostname = lint_non_hostname_target(record, name, zone);
        if non_hostname.is_some() || !name.is_within(zone) {
            return non_hostname;
        }

        let subject = format!("{} {role} `{name}`", type_mnemonic(record.rtype));
        // Aliases in reverse zones point into classless delegations (RFC 2317).
        let is_classless = is_reverse_name(zone) && matches!(record.rtype, rtype::CNAME | rtype::DNAME);
        if let Some(fqdn) =
            guess_intended_fqdn(name, zone).filter(|fqdn| !is_classless || fqdn.ends_with(".arpa."))
        {
            let message = format!(
                "{subject} looks like a fully qualified name that had the origin appended by mistake"
            );
            return Some((message, format!("add a trailing dot: `{fqdn}`")));
        }

        // Mailboxes, hidden primaries and the apex of a DNAME target need not exist.
        let may_be_absent =
            record.rtype == rtype::SOA || record.rtype == rtype::DNAME || role.ends_with("mailbox");
        if may_be_absent || !matches!(self.lookup(name), TargetLookup::NotFound) {
            return None;
        }
        let hint = match relative_part_as_fqdn(name, zone) {
            Some(fqdn) => format!("if the name is outside this zone, add a trailing dot: `{fqdn}`"),
            None => "add a record for the name, or use a fully qualified name with a trailing dot".into(),
        };
        Some((format!("{subject} does not exist"), hint))
    }

    /// Looks up `name` as an address query would.
    fn lookup(&self, name: &Name) -> TargetLookup {
        let origin_len = self.zone.origin.as_wire().len();
        if !name.is_within(&self.zone.origin) {
            return TargetLookup::AssumedValid;
        }

        // Walk down from the apex. The first zone cut or DNAME determines the result.
        let mut starts: Vec<usize> = vec![0];
        let bytes = name.as_wire();
        while let Some(&start) = starts.last()
            && bytes.len() - start > origin_len
        {
            starts.push(start + 1 + usize::from(bytes[start]));
        }

        let mut encloser = self.zone.origin.as_wire();
        for &start in starts.iter().rev() {
            let suffix = &bytes[start..];
            if self.has_name(suffix) {
                encloser = suffix;
            }
            let Some(info) = self.find_owner(suffix) else { continue };
            if info.has_ns && suffix.len() > origin_len {
                return TargetLookup::Delegated {
                    has_glue: self.find_owner(bytes).is_some_and(|info| info.has_address),
                };
            }
            if let Some(dname) = info.dname
                && start > 0
            {
                return TargetLookup::Alias(dname as usize);
            }
        }

        if (self.is_steered)(name) {
            return TargetLookup::AssumedValid;
        }
        if encloser.len() == bytes.len() {
            return self
                .find_owner(bytes)
                .map_or(TargetLookup::Exists { has_address: false }, OwnerInfo::to_lookup_result);
        }
        let wildcard = [b"\x01*", encloser].concat();
        self.find_owner(&wildcard).map_or(TargetLookup::NotFound, OwnerInfo::to_lookup_result)
    }

    /// Warns about each CNAME loop once, at the record where the search entered it.
    fn report_cname_loops(&self, collector: &mut DiagnosticCollector<'_>) {
        const UNSEEN: usize = usize::MAX;
        let mut visited_from = vec![UNSEEN; self.zone.records.len()];
        for (start, record) in self.zone.records.iter().enumerate() {
            let mut next = (record.rtype == rtype::CNAME).then_some(start);
            while let Some(index) = next {
                if visited_from[index] != UNSEEN {
                    if visited_from[index] == start {
                        let owner = &self.zone.records[index].owner;
                        let message = format!("CNAME loop detected at `{owner}`");
                        collector.report(
                            Diagnostic::warning(self.zone.spans[index].clone(), message)
                                .with_hint("remove one of the CNAME records in the loop"),
                        );
                    }
                    break;
                }
                visited_from[index] = start;
                next = match record_target(&self.zone.records[index]).map(|(_, target)| self.lookup(&target))
                {
                    Some(TargetLookup::Alias(alias)) if self.zone.records[alias].rtype == rtype::CNAME => {
                        Some(alias)
                    }
                    _ => None,
                };
            }
        }
    }
}

impl OwnerInfo {
    fn to_lookup_result(&self) -> TargetLookup {
        match self.cname {
            Some(cname) => TargetLookup::Alias(cname as usize),
            None => TargetLookup::Exists { has_address: self.has_address },
        }
    }
}
