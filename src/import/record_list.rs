//! Builds a zone from a source that lists records one by one, as DNS providers and their tools do.

use std::collections::BTreeSet;

use super::dual_stack::add_service;
use super::lower::unique_key;
use super::model::{ImportedNode, ImportedService, ImportedSite, ImportedZone};
use super::zonefile;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::IpFamily;

/// The records and services of a zone that have been collected so far.
pub(super) struct ImportedZoneBuilder {
    pub(super) origin: Name,
    pub(super) span: SourceSpan,
    /// Master file lines, each with its span in the source.
    lines: Vec<(String, SourceSpan)>,
    /// The record types present at the apex.
    apex_types: BTreeSet<String>,
    services: Vec<ImportedService>,
}

impl ImportedZoneBuilder {
    /// Starts an empty zone in which names in record data are treated as fully qualified.
    pub(super) fn new(origin: Name, span: SourceSpan) -> ImportedZoneBuilder {
        // Providers treat names in record data as fully qualified, with or without a trailing dot.
        let lines = vec![("$ORIGIN .".into(), span.clone())];
        ImportedZoneBuilder { origin, span, lines, apex_types: BTreeSet::new(), services: Vec::new() }
    }

    /// `data` is RDATA in master file syntax. A CNAME at the apex becomes a service that answers with the
    /// target's addresses.
    pub(super) fn add_record(
        &mut self,
        owner: &Name,
        ttl_secs: u32,
        record_type: &str,
        data: &str,
        span: &SourceSpan,
    ) {
        if *owner == self.origin {
            // Some providers flatten an apex CNAME into the addresses of its target.
            if let Some(target) = Name::parse(data, Some(&Name::root())).ok()
                && record_type == "CNAME"
            {
                return self.services.push(alias_service(owner.clone(), target, ttl_secs, span));
            }
            self.apex_types.insert(record_type.into());
        }
        self.lines.push((format!("{owner} {ttl_secs} {record_type} {data}"), span.clone()));
    }

    /// Merges services with the same name and different address families. Skips, with a warning, one that has
    /// no nodes or conflicts with an earlier one.
    pub(super) fn add_service(&mut self, service: ImportedService, diagnostics: &mut Vec<Diagnostic>) {
        let families = |service: &ImportedService| {
            IpFamily::ALL.map(|family| service.sites.iter().any(|site| site.has_family(family)))
        };
        let conflicts = |other: &ImportedService| {
            other.owner == service.owner
                && families(other).into_iter().zip(families(&service)).any(|(first, other)| first && other)
        };

        // An A and an AAAA record that alias the same profile are the same service.
        if let Some(first) = self.services.iter().find(|other| conflicts(other)) {
            let addresses = |service: &ImportedService| -> Vec<_> {
                service
                    .sites
                    .iter()
                    .flat_map(|site| &site.nodes)
                    .flat_map(|node| node.addresses.clone())
                    .collect()
            };
            if addresses(first) != addresses(&service) {
                let diagnostic = Diagnostic::warning(
                    service.span,
                    format!("`{}` has more than one steering configuration", service.owner),
                );
                diagnostics.push(
                    diagnostic
                        .with_related(first.span.clone(), "first defined here")
                        .with_hint("only the first steering configuration is imported")
                        .omitting(1)
                        .affecting(&service.owner),
                );
            }
            return;
        }

        if service.sites.iter().all(|site| site.nodes.is_empty()) {
            let message = format!("`{}` has no usable addresses", service.owner);
            return diagnostics.push(
                Diagnostic::warning(service.span, message)
                    .with_hint("the service is not imported; add it manually")
                    .omitting(1),
            );
        }
        add_service(&mut self.services, service, diagnostics);
    }

    /// Discards the static records.
    pub(super) fn into_services(self) -> Vec<ImportedService> {
        self.services
    }

    /// If the source leaves the SOA or NS records to its provider, adds a placeholder SOA and, with a
    /// warning, a placeholder nameserver. Returns `None` if the zone has no valid SOA.
    pub(super) fn build(mut self, diagnostics: &mut Vec<Diagnostic>) -> Option<ImportedZone> {
        let origin = self.origin.clone();
        let span = self.span.clone();
        let subdomain = |label: &[u8]| origin.prepend_label(label).unwrap_or_else(|| origin.clone());

        // A nameserver's name must not be steered, because it could then be a CNAME.
        let is_steered = |label: &str| {
            self.services
                .iter()
                .any(|service| origin.prepend_label(label.as_bytes()).as_ref() == Some(&service.owner))
        };
        let label = unique_key("ns1", is_steered);
        let server = subdomain(label.as_bytes());

        if !self.apex_types.contains("SOA") {
            let data = format!("{server} {} 1 3600 900 1209600 300", subdomain(b"hostmaster"));
            self.add_record(&origin, 3600, "SOA", &data, &span);
        }

        if !self.apex_types.contains("NS") {
            self.add_record(&origin, 3600, "NS", &server.to_string(), &span);
            let line_prefix = format!("{server} ");
            let needs_address = !self.lines.iter().any(|(line, _)| line.starts_with(&line_prefix));
            if needs_address {
                self.add_record(&server, 3600, "A", "192.0.2.53", &span);
            }
            let message = format!(
                "zone `{origin}` has no NS records in the input files, because the DNS provider \
             manages those records"
            );
            let hint = format!(
                "`{label}` was added as a placeholder nameserver; replace it with the names \
         and addresses of your own nameservers"
            );
            let warning = Diagnostic::warning(span.clone(), message).with_hint(hint);
            diagnostics.push(warning.adding_placeholders(1 + usize::from(needs_address)));
        }

        let records = zonefile::parse_record_lines(&origin, &self.lines, diagnostics)?;
        Some(ImportedZone { origin, span, records, original: None, services: self.services })
    }
}

/// Makes `owner` resolve to the addresses of `target`, like an ALIAS record.
pub(super) fn alias_service(owner: Name, target: Name, ttl_secs: u32, span: &SourceSpan) -> ImportedService {
    let site = ImportedSite {
        nodes: vec![ImportedNode::from_hostname("1", target, span.clone())],
        ..ImportedSite::default()
    };
    ImportedService { sites: vec![site], ..ImportedService::new(owner, ttl_secs, span) }
}
