//! Finds the zone of each Terraform record. Records refer to it by ID, and that resource may be in another
//! state.

use std::collections::{BTreeMap, HashMap};

use super::state::{TerraformResource, TerraformState, is_set, nested_blocks, string_attr};
use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::import::model::ImportedZone;
use crate::import::record_list::ImportedZoneBuilder;
use crate::import::route53::octal_escapes_to_decimal;
use crate::import::{ImportOptions, format_truncated_list};
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// The resource types of zones.
pub(super) const ZONE_TYPES: [&str; 4] =
    ["aws_route53_zone", "google_dns_managed_zone", "cloudflare_zone", "azurerm_dns_zone"];
/// The attributes by which a record refers to its zone.
const ZONE_REFERENCE_ATTRIBUTES: &str = "zone_id managed_zone zone_name";

/// All zones, with the records added so far.
pub(super) struct TerraformZones<'s> {
    builders: BTreeMap<Name, ImportedZoneBuilder>,
    /// The origin of each zone, by the string that records use to refer to it. `None` if the zone was skipped
    /// with a warning.
    origins: HashMap<&'s str, Option<Name>>,
    /// The zones from the files and from `--zone`, for records that refer to none of them.
    known: Vec<Name>,
}

/// A record resource, with its owner name and its zone.
pub(super) struct RecordInZone<'r> {
    pub(super) resource: &'r TerraformResource,
    pub(super) owner: Name,
    pub(super) zone: &'r mut ImportedZoneBuilder,
}

/// Parses a record's owner, which can be relative to `origin` or fully qualified, with or without a trailing
/// dot.
pub(super) fn parse_owner(raw: &str, origin: &Name) -> Option<Name> {
    if ["", "@"].contains(&raw) {
        return Some(origin.clone());
    }
    let fqdn = parse_fqdn(raw).filter(|name| name.is_within(origin));
    fqdn.or_else(|| Name::parse(&octal_escapes_to_decimal(raw), Some(origin)).ok())
}

/// Parses a fully qualified name, with or without a trailing dot.
pub(super) fn parse_fqdn(raw: &str) -> Option<Name> {
    Name::parse(&octal_escapes_to_decimal(raw), Some(&Name::root())).ok()
}

impl<'s> TerraformZones<'s> {
    /// Collects the DNS zones that the Terraform `state` defines, and infers those that the record resources
    /// in `records` refer to but no input file defines.
    pub(super) fn new(
        state: &'s TerraformState,
        records: &[&'s TerraformResource],
        options: &ImportOptions,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> TerraformZones<'s> {
        let mut zones = TerraformZones {
            builders: BTreeMap::new(),
            origins: HashMap::new(),
            known: options.zones.clone(),
        };
        let mut by_zone_ref: BTreeMap<&str, Vec<&TerraformResource>> = BTreeMap::new();
        for record in records {
            by_zone_ref
                .entry(string_attr(&record.value, ZONE_REFERENCE_ATTRIBUTES).unwrap_or_default())
                .or_default()
                .push(record);
        }
        for TerraformResource { value, resource_type, is_data, .. } in
            state.resources.iter().filter(|resource| ZONE_TYPES.contains(&&*resource.resource_type))
        {
            let Some(origin) = string_attr(value, "dns_name zone name").and_then(parse_fqdn) else {
                continue;
            };
            // Google and Azure records refer to their zone by its `name`.
            let is_named = resource_type.starts_with("google") || resource_type.starts_with("azurerm");
            let keys = ["id", "zone_id"].into_iter().chain(is_named.then_some("name"));
            let zone_refs: Vec<&str> = keys.filter_map(|key| string_attr(value, key)).collect();
            if *is_data && zone_refs.iter().all(|zone_ref| !by_zone_ref.contains_key(zone_ref)) {
                continue;
            }
            let is_private = !nested_blocks(value, "vpc").is_empty()
                || value.is_enabled("private_zone")
                || value.get_str("visibility") == Some("private");
            let is_wanted = is_private == (options.view.as_deref() == Some("private"));
            zones
                .origins
                .extend(zone_refs.into_iter().map(|zone_ref| (zone_ref, is_wanted.then(|| origin.clone()))));
            if !is_wanted {
                let (visibility, preposition) =
                    if is_private { ("private", "with") } else { ("public", "without") };
                let message = format!("{visibility} zone `{origin}` and its records are not imported");
                diagnostics.push(value.warning(
                    message,
                    format!(
                        "to import this zone, run the import again {preposition} `--view private` and \
                             use a separate output directory"
                    ),
                ));
                continue;
            }
            if nested_blocks(value, "dnssec_config")
                .iter()
                .any(|dnssec| dnssec.get_str("state").is_some_and(|state| state != "off"))
            {
                let hint = "remove the DS record from the parent zone before you change the delegation";
                diagnostics.push(value.warning(
                    format!("zone `{origin}` is signed, but its DNSSEC keys are not imported"),
                    hint,
                ));
            }
            for key in ["forwarding_config", "peering_config"]
                .into_iter()
                .filter(|key| value.get(key).is_some_and(is_set))
            {
                diagnostics.push(value.warning(
                    format!("zone `{origin}` sets `{key}`, which applies only to resolvers"),
                    "the setting is not imported",
                ));
            }
            zones.known.push(origin.clone());
            if *is_data {
                zones.add_unmanaged_zone(origin, &value.span, diagnostics);
            } else {
                zones.get_or_create(&origin, &value.span);
            }
        }
        for (zone_ref, records) in by_zone_ref {
            if !zones.origins.contains_key(zone_ref) {
                zones.infer_zone(zone_ref, &records, diagnostics);
            }
        }
        zones
    }

    /// Adds a zone that has records in the Terraform files but is managed elsewhere, and warns that it may
    /// have more records. Does nothing if the zone was already added.
    fn add_unmanaged_zone(&mut self, origin: Name, span: &SourceSpan, diagnostics: &mut Vec<Diagnostic>) {
        if !self.builders.contains_key(&origin) {
            let message = format!(
                "zone `{origin}` is not managed by this Terraform configuration and may have \
         records that are not in the input files"
            );
            diagnostics.push(
                Diagnostic::warning(span.clone(), message)
                    .with_hint("compare the imported zone with the provider's record list"),
            );
            self.get_or_create(&origin, span);
        }
    }

    /// Determines the DNS zone of `records`, whose zone ID or name `zone_ref` matches no Terraform resource.
    /// Uses their attributes, otherwise the known zones, and otherwise guesses their common ancestor with a
    /// warning.
    fn infer_zone(
        &mut self,
        zone_ref: &'s str,
        records: &[&TerraformResource],
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let names =
            records.iter().filter_map(|record| parse_fqdn(string_attr(&record.value, "fqdn hostname name")?));
        let names: Vec<Name> = names.filter(|name| name.label_count() > 1).collect();
        let declared = records.iter().find_map(|record| declared_zone(record));
        let is_known = |name: &Name| self.known.iter().any(|zone| name.is_within(zone));
        if declared.is_none() && (names.iter().any(is_known) || names.is_empty()) {
            return;
        }
        let span = &records[0].value.span;
        let Some(origin) = declared.clone().or_else(|| common_ancestor(&names)) else { return };
        if declared.is_none() {
            let message = format!(
                "the input files contain no zone for {}; assuming `{origin}`",
                format_truncated_list(&names)
            );
            diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(
                "set the zone with `--zone`, or also pass the state file that contains the \
                                zone",
            ));
        }
        self.origins.insert(zone_ref, Some(origin.clone()));
        self.add_unmanaged_zone(origin, span, diagnostics);
    }

    /// Returns the builder that collects the imported records of the zone `origin`, creating it if needed.
    /// `span` is the source location for diagnostics about a new zone.
    pub(super) fn get_or_create(&mut self, origin: &Name, span: &SourceSpan) -> &mut ImportedZoneBuilder {
        self.builders
            .entry(origin.clone())
            .or_insert_with(|| ImportedZoneBuilder::new(origin.clone(), span.clone()))
    }

    /// Returns the owner name of a Terraform DNS record and the builder of the zone that it belongs to.
    /// Returns `None` if the record is skipped, for example because its zone is unknown; a warning explains
    /// why.
    pub(super) fn resolve_record(
        &mut self,
        record: &TerraformResource,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<(Name, &mut ImportedZoneBuilder)> {
        if record.pending.iter().any(|key| key == "name") {
            return None;
        }
        let value = &record.value;
        let raw = string_attr(value, "fqdn hostname name").unwrap_or_default();
        let origin = match self.origins.get(string_attr(value, ZONE_REFERENCE_ATTRIBUTES).unwrap_or_default())
        {
            Some(origin) => Some(origin.clone()?),
            None => {
                let enclosing =
                    self.known.iter().filter(|zone| parse_fqdn(raw).is_some_and(|name| name.is_within(zone)));
                // A relative name is unambiguous only if there is a single zone.
                let has_single_zone = self.known.iter().all(|zone| Some(zone) == self.known.first());
                enclosing
                    .max_by_key(|zone| zone.label_count())
                    .or(self.known.first().filter(|_| has_single_zone))
                    .cloned()
            }
        };
        let Some(origin) = origin else {
            let message = format!("the input files contain no zone for `{}`", format_value(raw));
            diagnostics.push(value.warning(
                message,
                "the record is not imported; set the zone with `--zone`, or also pass the state file that \
                 contains the zone",
            ));
            return None;
        };
        let Some(owner) = parse_owner(raw, &origin) else {
            diagnostics
                .push(value.warning(format!("invalid record name `{}`", format_value(raw)), "not imported"));
            return None;
        };
        Some((owner, self.get_or_create(&origin, &value.span)))
    }

    /// Finishes the Terraform import by turning the records collected for each DNS zone into an imported
    /// zone. Skips zones that cannot be built.
    pub(super) fn build_all(self, diagnostics: &mut Vec<Diagnostic>) -> Vec<ImportedZone> {
        self.builders.into_values().filter_map(|builder| builder.build(diagnostics)).collect()
    }
}

/// Returns the DNS zone of a Terraform record resource from its own attributes: `zone_name`, or else its FQDN
/// without its relative name.
fn declared_zone(record: &TerraformResource) -> Option<Name> {
    if let Some(zone) = string_attr(&record.value, "zone_name") {
        return parse_fqdn(zone);
    }
    let name = parse_fqdn(string_attr(&record.value, "fqdn hostname")?)?;
    let labels = match record.value.get_str("name")? {
        "" | "@" => 0,
        relative => parse_fqdn(relative)?.label_count(),
    };
    std::iter::successors(Some(name), Name::parent).nth(labels).filter(|zone| zone.label_count() > 1)
}

/// Guesses the zone of the owner `names` by returning their longest common ancestor, or `None` if that has
/// fewer than two labels. If there is only one distinct name, it is assumed to be below the apex.
fn common_ancestor(names: &[Name]) -> Option<Name> {
    let first = names.first()?;
    let is_single_name = first.label_count() > 2 && names.iter().all(|name| name == first);
    let mut ancestors =
        std::iter::successors(Some(first.clone()), Name::parent).skip(usize::from(is_single_name));
    ancestors.find(|zone| names.iter().all(|name| name.is_within(zone))).filter(|zone| zone.label_count() > 1)
}
