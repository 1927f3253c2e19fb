//! Reports records whose owner is outside the zone. They are skipped, as in BIND and Knot.

use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::read::filesystem::zone_file_stem;
use crate::text::idn;
use crate::zonefile::diagnostics::DiagnosticCollector;
use crate::zonefile::file::ZoneFile;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

/// The out-of-zone records of one zone file.
#[derive(Default)]
pub(super) struct OutOfZoneRecords(Vec<OutOfZoneRecord>);

pub(super) struct OutOfZoneRecord {
    pub(super) owner: Name,
    pub(super) rtype: u16,
    /// The span of the owner.
    pub(super) span: SourceSpan,
    /// Whether the owner is `@` or another relative name under `$ORIGIN .`.
    pub(super) is_relative_to_root: bool,
}

impl OutOfZoneRecords {
    pub(super) fn push(&mut self, record: OutOfZoneRecord) {
        self.0.push(record);
    }

    /// Warns about each record whose owner is outside the zone, or reports an error if it is the only SOA. If
    /// the zone has no records (`is_empty`) and no other errors, reports a single error instead: the file
    /// belongs to a different zone.
    pub(super) fn report(self, zone: &ZoneFile, is_empty: bool, collector: &mut DiagnosticCollector<'_>) {
        let origin = &zone.origin;
        let is_wrong_zone =
            is_empty && !collector.has_errors() && !self.0.iter().any(|record| record.is_relative_to_root);
        let Some(first) = self.0.first().filter(|_| is_wrong_zone) else {
            let lacks_soa = !zone.records.iter().any(|record| record.rtype == rtype::SOA);
            self.0.into_iter().for_each(|record| collector.report(record.into_diagnostic(origin, lacks_soa)));
            return;
        };

        let soa = self.0.iter().find(|record| record.rtype == rtype::SOA);
        let apex = &soa.unwrap_or(first).owner;
        let queried = idn::to_queried_name(apex);
        let message = match &queried {
            Some(queried) if queried.is_within(origin) => format!(
                "all records are outside zone `{origin}`, because their names are in Unicode instead of \
                 Punycode"
            ),
            _ => format!(
                "the file is named after zone `{origin}`, but all of its records are outside that zone"
            ),
        };

        let use_punycode =
            |name: &Name| format!("write `{name}` in `$ORIGIN` and in fully qualified names (RFC 5891)");
        let hint = match (queried, soa) {
            (Some(queried), _) if queried.is_within(origin) => use_punycode(origin),
            (Some(queried), Some(_)) => {
                format!(
                    "rename the file to `{}.zone`, and {}",
                    zone_file_stem(&queried),
                    use_punycode(&queried)
                )
            }
            (None, Some(_)) => format!("rename the file to `{}.zone`", zone_file_stem(apex)),
            (_, None) => "rename the file after the zone that it contains".into(),
        };
        collector.report(Diagnostic::error(first.span.clone(), message).with_hint(hint));
    }
}

impl OutOfZoneRecord {
    /// Builds the warning that this record is skipped, or an error if it is an SOA and the zone has none
    /// (`lacks_soa`).
    fn into_diagnostic(self, origin: &Name, lacks_soa: bool) -> Diagnostic {
        let OutOfZoneRecord { owner, rtype, span, is_relative_to_root } = self;
        let is_root = owner == Name::root();
        let (message, hint) = match (is_relative_to_root, owner.label_count()) {
            (true, 0) => (
                "`@` refers to the DNS root because of `$ORIGIN .`".into(),
                format!("use `{origin}` instead"),
            ),
            (true, _) => (
                format!("`{}` expands to `{owner}` because of `$ORIGIN .`", zone_file_stem(&owner)),
                format!(
                    "add `$ORIGIN {origin}` above the record, or remove the record if it belongs to \
                     another zone"
                ),
            ),
            (false, labels) => (
                format!("`{owner}` is outside zone `{origin}`"),
                match labels {
                    _ if rtype == rtype::SOA && lacks_soa || is_root => "use `@` for the zone apex".into(),
                    // `www.` is usually `www` with an extra dot.
                    1 => format!(
                        "use `{}`; a trailing dot makes a name fully qualified",
                        zone_file_stem(&owner)
                    ),
                    _ => "remove the record; it belongs to another zone".into(),
                },
            ),
        };

        let hint = match idn::to_queried_name(&owner).filter(|queried| queried.is_within(origin)) {
            Some(queried) => {
                format!("use the Punycode form `{queried}`, which is the name that clients query (RFC 5891)")
            }
            None => hint,
        };

        match rtype == rtype::SOA && lacks_soa {
            true => {
                Diagnostic::error(span, format!("{message}, so the zone has no SOA record")).with_hint(hint)
            }
            false => Diagnostic::warning(span, format!("{message}; ignoring the record"))
                .with_hint(hint)
                .omitting(1),
        }
    }
}
