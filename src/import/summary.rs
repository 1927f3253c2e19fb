//! Counts what an import converted exactly, approximated and left out.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::ops::Range;

use super::format_truncated_list;
use super::ledger::LedgerBalance;
use super::model::{ImportedService, ImportedZone};
use steerdns_config::diagnostic::import_effect::ImportOutcome;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_core::base::text::format_count;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

/// The totals that end the output of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportSummary {
    /// The number of static records that were imported unchanged. SOA records are not counted, because
    /// many sources have none.
    pub exact_records: usize,
    /// The number of services that no warning concerns.
    pub exact_services: usize,
    /// The names that were imported, but whose answers or failover may differ from the source's.
    pub approximated_names: BTreeSet<Name>,
    /// The number of other differences, which concern no particular name.
    pub approximated_settings: usize,
    /// The number of zones, records and settings that were not imported.
    pub omitted: usize,
    /// The kinds of settings that were skipped because they cannot affect DNS responses.
    pub irrelevant: Vec<&'static str>,
}

/// The name of a service and the source locations that define it, by which the summary finds its diagnostics.
pub(super) struct ServiceSource {
    owner: Name,
    spans: Vec<SourceSpan>,
}

impl ServiceSource {
    pub(super) fn new(service: &ImportedService) -> ServiceSource {
        let mut spans = vec![service.span.clone()];
        spans.extend_from_slice(&service.part_spans);
        for site in &service.sites {
            spans.extend(site.probes.iter().map(|probe| probe.span.clone()));
            for target in site.nodes.iter().filter_map(|node| node.target.as_ref()) {
                spans.push(target.span.clone());
                spans.extend(target.probes.iter().flatten().map(|probe| probe.span.clone()));
            }
        }
        ServiceSource { owner: service.owner.clone(), spans }
    }

    pub(super) fn owner(&self) -> &Name {
        &self.owner
    }
}

impl ImportSummary {
    /// A service counts as approximated if a diagnostic is marked with its name or points to its definition,
    /// or if its definition has an unread part.
    pub(super) fn new(
        zones: &[&ImportedZone],
        services: &[ServiceSource],
        balance: &LedgerBalance,
        diagnostics: &[Diagnostic],
    ) -> ImportSummary {
        let irrelevant = balance.irrelevant_reasons.iter().copied().collect();
        let mut summary = ImportSummary { irrelevant, ..ImportSummary::default() };
        let records = || zones.iter().flat_map(|zone| &zone.records);
        let record_names: HashSet<&Name> = records().map(|record| &record.owner).collect();
        let service_spans: HashSet<_> =
            services.iter().flat_map(|service| &service.spans).map(span_key).collect();

        let mut inexact_spans: HashSet<_> = balance.incomplete_spans.iter().map(span_key).collect();
        let mut inexact_names = HashSet::<&Name>::new();
        let mut seen = HashSet::new();
        let mut placeholder_count = 0;
        for diagnostic in diagnostics {
            let effect = &diagnostic.import_effect;
            let span = diagnostic.span.as_ref().map(span_key);
            if effect.outcome == ImportOutcome::Advice {
                continue;
            }
            if let ImportOutcome::Placeholders(count) = effect.outcome {
                placeholder_count += count;
                summary.approximated_settings += 1;
                continue;
            }

            inexact_names.extend(&effect.names);
            inexact_spans.extend(span.clone());
            // A duplicate is not shown, so it is not counted.
            let is_new = seen.insert((span.clone(), &diagnostic.message));
            if let ImportOutcome::Omitted(count) = effect.outcome {
                summary.omitted += if is_new { count } else { 0 };
                continue;
            }

            let changed = effect.names.iter().filter(|name| record_names.contains(*name));
            summary.approximated_names.extend(changed.cloned());
            if is_new && effect.names.is_empty() && span.is_none_or(|span| !service_spans.contains(&span)) {
                summary.approximated_settings += 1;
            }
        }

        let exact = records().filter(|record| {
            record.rtype != rtype::SOA && !summary.approximated_names.contains(&record.owner)
        });
        summary.exact_records = exact.count().saturating_sub(placeholder_count);
        for ServiceSource { owner, spans } in services {
            if inexact_names.contains(owner)
                || spans.iter().any(|span| inexact_spans.contains(&span_key(span)))
            {
                summary.approximated_names.insert(owner.clone());
            } else {
                summary.exact_services += 1;
            }
        }
        summary
    }
}

impl fmt::Display for ImportSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let records = format_count(self.exact_records, "record");
        let services = format_count(self.exact_services, "service");
        writeln!(f, "imported exactly: {records} and {services}")?;
        let names = &self.approximated_names;
        let listed_names =
            format!("{} ({})", format_count(names.len(), "name"), format_truncated_list(names));
        let settings = format_count(self.approximated_settings, "setting");
        match (names.len(), self.approximated_settings) {
            (0, 0) => writeln!(f, "approximated: nothing")?,
            (0, _) => writeln!(f, "approximated: {settings}")?,
            (_, 0) => writeln!(f, "approximated: {listed_names}")?,
            _ => writeln!(f, "approximated: {listed_names} and {settings}")?,
        }
        match self.omitted {
            0 => writeln!(f, "left out: nothing")?,
            1 => writeln!(f, "left out: 1 record or setting")?,
            count => writeln!(f, "left out: {count} records or settings")?,
        }
        if !self.irrelevant.is_empty() {
            writeln!(f, "not needed: {}", self.irrelevant.join("; "))?;
        }
        Ok(())
    }
}

fn span_key(span: &SourceSpan) -> (&str, Range<usize>) {
    (&*span.source.path, span.range.clone())
}

/// Runs `convert`, and marks each diagnostic that it adds as affecting `owner`.
pub(super) fn attribute_to_name<T>(
    owner: &Name,
    diagnostics: &mut Vec<Diagnostic>,
    convert: impl FnOnce(&mut Vec<Diagnostic>) -> T,
) -> T {
    let mut added = Vec::new();
    let result = convert(&mut added);
    diagnostics.extend(added.into_iter().map(|diagnostic| diagnostic.affecting(owner)));
    result
}
