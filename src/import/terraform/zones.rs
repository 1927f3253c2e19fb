//! Finds the zone of each Terraform record. Records refer to it by ID, and that resource may be in another
//! state.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;

use super::state::{TerraformResource, TerraformState, is_set, nested_blocks, string_attr};
use super::zone_identity::{VPC_ASSOCIATION_TYPES, ZoneDefinition, ZoneReference, ZoneVisibility};
use crate::answer_differences::is_private;
use crate::model::ImportedZone;
use crate::record_list::ImportedZoneBuilder;
use crate::route53::{octal_escapes_to_decimal, parse_fqdn};
use crate::{ImportOptions, format_truncated_list};
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// The attributes that hold a record's name, starting with those that are fully qualified.
const RECORD_NAME_ATTRIBUTES: &str = "fqdn hostname name";
/// The negative caching TTL of the SOA record that the import generates.
const GENERATED_NEGATIVE_TTL: &str = "300";

/// All zones, with the records added so far.
pub(super) struct TerraformZones {
    builders: BTreeMap<Name, ImportedZoneBuilder>,
    /// The zone of each record that is imported, by the record's resource index.
    origins: HashMap<usize, Name>,
    /// The names of the provider's zones that are imported so far.
    claimed: HashSet<Name>,
    /// Whether the public or the private zones are imported.
    view: ZoneVisibility,
}

/// A zone that records refer to, but that no input file defines.
struct UndefinedZone<'s> {
    reference: ZoneReference,
    origin: Name,
    records: Vec<&'s TerraformResource>,
}

/// A record resource, with its owner name and its zone.
pub(super) struct RecordInZone<'r> {
    pub(super) resource: &'r TerraformResource,
    pub(super) owner: Name,
    pub(super) zone: &'r mut ImportedZoneBuilder,
}

pub(super) fn parse_owner(raw: &str, origin: &Name) -> Option<Name> {
    if ["", "@"].contains(&raw) {
        return Some(origin.clone());
    }
    let fqdn = parse_fqdn(raw).filter(|name| name.is_within(origin));
    fqdn.or_else(|| Name::parse(&octal_escapes_to_decimal(raw), Some(origin)).ok())
}

impl TerraformZones {
    /// Assigns each of `records` to its zone, inferring zones that no file defines. Warns about the records
    /// that are not imported.
    pub(super) fn new(
        state: &TerraformState,
        records: &[&TerraformResource],
        options: &ImportOptions,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> TerraformZones {
        let is_private_view = options.view.as_deref() == Some("private");
        let mut zones = TerraformZones {
            builders: BTreeMap::new(),
            origins: HashMap::new(),
            claimed: HashSet::new(),
            view: if is_private_view { ZoneVisibility::Private } else { ZoneVisibility::Public },
        };

        let mut groups: BTreeMap<ZoneReference, Vec<&TerraformResource>> = BTreeMap::new();
        for &record in records {
            groups.entry(ZoneReference::from_record(record)).or_default().push(record);
        }
        let mut definitions = collect_definitions(state);
        definitions
            .retain(|zone| !zone.resource.is_data || groups.keys().any(|reference| zone.matches(reference)));
        let defined = definitions.iter().filter(|zone| zone.visibility == zones.view);
        let defined: Vec<Name> = defined.map(|zone| zone.origin.clone()).collect();
        let known = [&options.zones[..], &defined[..]].concat();

        let mut members: Vec<Vec<&TerraformResource>> = vec![Vec::new(); definitions.len()];
        let mut undefined = Vec::new();
        for (reference, records) in groups {
            let candidates = find_candidates(&reference, &records, &definitions);
            if candidates.is_empty() {
                undefined.extend(infer_zones(&reference, &records, &known, diagnostics));
                continue;
            }
            for record in records {
                match choose_candidate(record, &candidates, &definitions) {
                    Some(index) => members[index].push(record),
                    None => diagnostics.push(record.value.reject(
                        format!("`{}` may belong to more than one zone", format_value(record_name(record))),
                        "the record is not imported, because its zone ID or project is unknown; import the \
                         state after `terraform apply`",
                    )),
                }
            }
        }

        for (zone, records) in definitions.iter().zip(members) {
            zones.add_defined_zone(zone, &records, diagnostics);
        }

        for zone in &undefined {
            let is_rival = |other: &&UndefinedZone<'_>| {
                other.origin == zone.origin && other.reference.provider == zone.reference.provider
            };
            // Two zones of one provider with the same name are usually a public and a private one.
            let has_rival = undefined.iter().filter(is_rival).count() > 1;
            let guess = match zone.records.iter().copied().any(has_private_address) {
                true => ZoneVisibility::Private,
                false => ZoneVisibility::Public,
            };
            let visibility = zone.reference.provider.default_visibility().or(has_rival.then_some(guess));
            let span = &zone.records[0].value.span;
            if visibility.is_some_and(|visibility| visibility != zones.view) {
                diagnostics.push(zones.skip_other_view(&zone.origin, span, &zone.records));
            } else if defined.contains(&zone.origin) {
                diagnostics.push(skip_foreign_records(zone));
            } else {
                if !options.zones.contains(&zone.origin) {
                    diagnostics.push(unmanaged_zone_warning(&zone.origin, span));
                }
                if visibility.is_none() && guess == ZoneVisibility::Private && !is_private_view {
                    diagnostics.push(maybe_private_warning(&zone.origin, span));
                }
                zones.add_zone(&zone.origin, span, &zone.records, diagnostics);
            }
        }
        zones
    }

    /// Warns about the zone settings that are lost. Skips the zone if it is private in an import of public
    /// zones, or the reverse.
    fn add_defined_zone(
        &mut self,
        zone: &ZoneDefinition<'_>,
        records: &[&TerraformResource],
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let value = &zone.resource.value;
        let origin = &zone.origin;
        if zone.visibility != self.view {
            value.consume();
            return diagnostics.push(self.skip_other_view(origin, &value.span, records));
        }
        let is_signed = |dnssec: &SourceValue| dnssec.get_str("state").is_some_and(|state| state != "off");
        if nested_blocks(value, "dnssec_config").iter().any(is_signed) {
            let message = format!("zone `{origin}` is signed, but its DNSSEC keys are not imported");
            let hint = "remove the DS record from the parent zone before you change the delegation";
            diagnostics.push(value.warning(message, hint).omitting(1));
        }
        for key in ["forwarding_config", "peering_config"] {
            diagnostics.extend(value.get(key).filter(|setting| is_set(setting)).map(|setting| {
                setting.reject(
                    format!("zone `{origin}` sets `{key}`, which applies only to resolvers"),
                    "the setting is not imported",
                )
            }));
        }
        let negative_ttls =
            nested_blocks(value, "soa_record").iter().filter_map(|soa| soa.get("minimum_ttl"));
        negative_ttls
            .filter(|ttl| ttl.peek_text() == Some(GENERATED_NEGATIVE_TTL))
            .for_each(SourceValue::consume);
        if zone.resource.is_data {
            diagnostics.push(unmanaged_zone_warning(origin, &value.span));
        }
        self.add_zone(origin, &value.span, records, diagnostics);
    }

    /// Assigns `records` to `origin`. Warns if another zone with that name is also imported.
    fn add_zone(
        &mut self,
        origin: &Name,
        span: &SourceSpan,
        records: &[&TerraformResource],
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        if !self.claimed.insert(origin.clone()) {
            let message = format!("the input files have more than one zone named `{origin}`");
            diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(
                "the records of these zones are merged; delete the records that do not belong in the \
                 imported zone",
            ));
        }
        self.get_or_create(origin, span);
        self.origins.extend(records.iter().map(|record| (record.index, origin.clone())));
    }

    /// Skips a zone that is private in an import of public zones, or the reverse, and returns the warning.
    fn skip_other_view(
        &self,
        origin: &Name,
        span: &SourceSpan,
        records: &[&TerraformResource],
    ) -> Diagnostic {
        records.iter().for_each(|record| record.value.consume());
        let (visibility, preposition) = match self.view {
            ZoneVisibility::Public => ("private", "with"),
            ZoneVisibility::Private => ("public", "without"),
        };
        let message = format!("{visibility} zone `{origin}` and its records are not imported");
        let hint = format!(
            "to import this zone, run the import again {preposition} `--view private` and use a separate \
             output directory"
        );
        Diagnostic::warning(span.clone(), message).with_hint(hint).omitting(1 + records.len())
    }

    pub(super) fn get_or_create(&mut self, origin: &Name, span: &SourceSpan) -> &mut ImportedZoneBuilder {
        self.builders
            .entry(origin.clone())
            .or_insert_with(|| ImportedZoneBuilder::new(origin.clone(), span.clone()))
    }

    /// Returns the record's owner and its zone's builder, or `None`, with a warning, if it is skipped.
    pub(super) fn resolve_record(
        &mut self,
        record: &TerraformResource,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<(Name, &mut ImportedZoneBuilder)> {
        let value = &record.value;
        let raw = record_name(record);
        let origin = self.origins.get(&record.index)?.clone();
        // Without these values, the record would be served under the wrong name or to the wrong clients.
        let is_essential = |key: &String| {
            ["name", "type", "alias", "alias.name", "routing_policy"].contains(&key.as_str())
                || key.contains("_routing_policy") && !key.ends_with("collection_id")
        };
        if record.pending.iter().any(is_essential) {
            value.consume();
            return None;
        }
        let Some(owner) = parse_owner(raw, &origin) else {
            diagnostics
                .push(value.reject(format!("invalid record name `{}`", format_value(raw)), "not imported"));
            return None;
        };
        Some((owner, self.get_or_create(&origin, &value.span)))
    }

    /// Skips zones that cannot be built.
    pub(super) fn build_all(self, diagnostics: &mut Vec<Diagnostic>) -> Vec<ImportedZone> {
        self.builders.into_values().filter_map(|builder| builder.build(diagnostics)).collect()
    }
}

/// Returns the name, fully qualified if possible, or an empty string.
fn record_name(record: &TerraformResource) -> &str {
    string_attr(&record.value, RECORD_NAME_ATTRIBUTES).unwrap_or_default()
}

/// Returns the names that may be fully qualified, because they have several labels.
fn qualified_names(records: &[&TerraformResource]) -> Vec<Name> {
    let names = records.iter().filter_map(|record| parse_fqdn(record_name(record)));
    names.filter(|name| name.label_count() > 1).collect()
}

fn has_private_address(record: &TerraformResource) -> bool {
    record.value.any_scalar(&|scalar: &SourceValue| {
        scalar
            .peek_text()
            .and_then(|text| text.parse::<IpAddr>().ok())
            .is_some_and(|address| is_private(&address))
    })
}

/// Returns each zone once.
fn collect_definitions(state: &TerraformState) -> Vec<ZoneDefinition<'_>> {
    let associations = state.managed_resources(&VPC_ASSOCIATION_TYPES);
    let vpc_zone_ids: Vec<&str> =
        associations.filter_map(|association| string_attr(&association.value, "zone_id")).collect();
    let mut all: Vec<ZoneDefinition<'_>> = state
        .resources
        .iter()
        .filter_map(|resource| ZoneDefinition::from_resource(resource, &vpc_zone_ids))
        .collect();
    // A data source does not always show that its zone is private.
    all.sort_by_key(|zone| (zone.resource.is_data, zone.visibility == ZoneVisibility::Public));
    let mut unique: Vec<ZoneDefinition<'_>> = Vec::new();
    for zone in all {
        if unique.iter().any(|other| other.is_same_zone(&zone)) {
            zone.resource.value.consume();
        } else {
            unique.push(zone);
        }
    }
    unique
}

/// Returns indexes of `definitions`. If a plan does not know `reference` yet, these are all zones of the same
/// provider, unless the records' names are outside all of them.
fn find_candidates(
    reference: &ZoneReference,
    records: &[&TerraformResource],
    definitions: &[ZoneDefinition<'_>],
) -> Vec<usize> {
    let indexes = 0..definitions.len();
    if !reference.key.is_empty() {
        return indexes.filter(|index| definitions[*index].matches(reference)).collect();
    }
    let candidates: Vec<usize> =
        indexes.filter(|index| definitions[*index].provider == reference.provider).collect();
    let is_enclosed =
        |name: &Name| candidates.iter().any(|index| name.is_within(&definitions[*index].origin));
    let names = qualified_names(records);
    if names.is_empty() || names.iter().any(is_enclosed) { candidates } else { Vec::new() }
}

/// Prefers the closest enclosing zone. Returns `None` if the record's name does not decide it, or if it fits
/// both a public and a private zone.
fn choose_candidate(
    record: &TerraformResource,
    candidates: &[usize],
    definitions: &[ZoneDefinition<'_>],
) -> Option<usize> {
    let name = parse_fqdn(record_name(record));
    let encloses =
        |index: &usize| name.as_ref().is_some_and(|name| name.is_within(&definitions[*index].origin));
    let enclosing: Vec<usize> = candidates.iter().copied().filter(encloses).collect();
    let is_relative = enclosing.is_empty();
    let remaining = if is_relative { candidates } else { &enclosing[..] };
    let chosen = *remaining.iter().max_by_key(|index| definitions[**index].origin.label_count())?;
    let is_compatible = |index: &usize| {
        let zone = &definitions[chosen];
        let other = &definitions[*index];
        zone.visibility == other.visibility && (!is_relative || zone.origin == other.origin)
    };
    remaining.iter().all(is_compatible).then_some(chosen)
}

/// For `records` whose `reference` matches no zone resource, uses their attributes, otherwise the `known`
/// zones, and otherwise their common ancestor with a warning. Warns about the records that fit no zone.
fn infer_zones<'s>(
    reference: &ZoneReference,
    records: &[&'s TerraformResource],
    known: &[Name],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<UndefinedZone<'s>> {
    let names = qualified_names(records);
    let mut common = records.iter().find_map(|record| declared_zone(record));
    if common.is_none() && !names.iter().any(|name| known.iter().any(|zone| name.is_within(zone))) {
        common = common_ancestor(&names);
        diagnostics.extend(common.as_ref().map(|origin| {
            let names = format_truncated_list(&names);
            let message = format!("the input files contain no zone for {names}; assuming `{origin}`");
            let hint = "set the zone with `--zone`, or also pass the state file that contains the zone";
            records[0].value.warning(message, hint).advisory()
        }));
    }
    // A relative name is unambiguous only if there is a single zone.
    let only_zone = known.first().filter(|first| known.iter().all(|zone| zone == *first));
    let mut by_origin: BTreeMap<Name, Vec<&TerraformResource>> = BTreeMap::new();
    for &record in records {
        let name = parse_fqdn(record_name(record));
        let enclosing = known.iter().filter(|zone| name.as_ref().is_some_and(|name| name.is_within(zone)));
        match common.as_ref().or(enclosing.max_by_key(|zone| zone.label_count())).or(only_zone) {
            Some(origin) => by_origin.entry(origin.clone()).or_default().push(record),
            None => diagnostics.push(record.value.reject(
                format!("the input files contain no zone for `{}`", format_value(record_name(record))),
                "the record is not imported; set the zone with `--zone`, or also pass the state file that \
                 contains the zone",
            )),
        }
    }
    let zones = by_origin.into_iter();
    zones.map(|(origin, records)| UndefinedZone { reference: reference.clone(), origin, records }).collect()
}

/// Use this if no file defines `zone` but one defines a different zone with the same name, so that `zone` may
/// be a private one.
fn skip_foreign_records(zone: &UndefinedZone<'_>) -> Diagnostic {
    zone.records.iter().for_each(|record| record.value.consume());
    let message = format!(
        "the zone of {} is not the zone `{}` that the input files define, and may be private",
        format_truncated_list(zone.records.iter().map(|record| &record.address)),
        zone.origin
    );
    let hint = "the records are not imported; also pass the state file that contains their zone, or if it is a \
         subdomain, set it with `--zone`";
    zone.records[0].value.warning(message, hint).omitting(zone.records.len())
}

fn unmanaged_zone_warning(origin: &Name, span: &SourceSpan) -> Diagnostic {
    let message = format!(
        "zone `{origin}` is not managed by this Terraform configuration and may have records that are not in \
         the input files"
    );
    Diagnostic::warning(span.clone(), message)
        .with_hint("compare the imported zone with the provider's record list")
        .advisory()
}

fn maybe_private_warning(origin: &Name, span: &SourceSpan) -> Diagnostic {
    let message = format!(
        "zone `{origin}` has private addresses, and the input files do not show whether it is public"
    );
    Diagnostic::warning(span.clone(), message)
        .with_hint(
            "steerdns answers queries from any client; if the zone is private, delete its generated files",
        )
        .advisory()
}

/// Returns the record's `zone_name`, or else its FQDN without its relative name.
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

/// Returns `None` if the ancestor has fewer than two labels. A single distinct name is assumed to be below
/// the apex.
fn common_ancestor(names: &[Name]) -> Option<Name> {
    let first = names.first()?;
    let is_single_name = first.label_count() > 2 && names.iter().all(|name| name == first);
    let mut ancestors =
        std::iter::successors(Some(first.clone()), Name::parent).skip(usize::from(is_single_name));
    ancestors.find(|zone| names.iter().all(|name| name.is_within(zone))).filter(|zone| zone.label_count() > 1)
}
