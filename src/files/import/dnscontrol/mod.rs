//! DNSControl: the JSON of `print-ir`, and the zones of `get-zones --format=zone`.

mod ir;
mod zones;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Value as Json, json};

use super::draft::Draft;
use super::listed::{self, Listed};
use super::route53::{self, Shared};
use super::settings::Settings;
use super::sources::Sources;
use super::tree::Value;
use super::yaml;
use crate::dns::wire::name::Name;
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;

/// DNSControl's default TTL.
const TTL_S: u32 = 300;
/// Keys of a record's `meta` that are read, or change no answer.
const META: [&str; 9] = [
    "r53_weight",
    "r53_set_identifier",
    "r53_health_check_id",
    "cloudflare_comment",
    "cloudflare_tags",
    "skip_fqdn_check",
    "orig_custom_type",
    "split",
    "flatten",
];
/// What this command reads.
const FORMATS: &str =
    "`dnscontrol print-ir --out ir.json` and `dnscontrol get-zones --format=zone` write what can be imported";

/// A record of either format.
struct Record {
    owner: Name,
    ttl_s: u32,
    kind: String,
    /// The data as a master file has it; of an alias, its target.
    data: String,
    /// The type of the records that an `R53_ALIAS` leads to.
    of_alias: Option<String>,
    /// The settings of the record's provider.
    meta: BTreeMap<String, String>,
    at: At,
}

/// Reads files of both formats. `tag` chooses among zones of one name, as in `D("example.com!inside")`.
pub(super) fn read(
    files: &[PathBuf],
    tag: Option<&str>,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) -> Draft {
    let (mut zones, mut settings, mut shared) = (Vec::new(), Settings::default(), Shared::default());
    for file in files {
        let read = sources.text(file).map_err(Issue::of_all).and_then(|source| {
            if !source.text.trim_start_matches('\u{feff}').trim_start().starts_with('{') {
                return zones::read(&source, remarks);
            }
            let root = yaml::read_alone(&source)?;
            match root.get("HealthChecks") {
                Some(checks) => shared.checks.extend_from_slice(checks.elements()),
                None => return ir::read(&root, tag, &mut settings, remarks),
            }
            Ok(Vec::new())
        });
        zones.extend(read.map_err(|issue| remarks.push(issue)).unwrap_or_default());
    }
    let zones = zones.into_iter().filter_map(|(mut zone, records)| {
        add(&mut zone, records, &shared, &mut settings, remarks);
        zone.zone(remarks)
    });
    let draft = Draft { zones: zones.collect(), databases: Vec::new() };
    settings.tell(remarks);
    draft
}

/// Adds records to their zone. Addresses, and what Route 53 steers, go the way of its own lists.
fn add(
    zone: &mut Listed,
    records: Vec<Record>,
    shared: &Shared,
    settings: &mut Settings,
    remarks: &mut Vec<Issue>,
) {
    let mut sets: BTreeMap<(Name, String, Option<String>), (Json, At)> = BTreeMap::new();
    for Record { owner, ttl_s, kind, data, of_alias, meta, at } in records {
        let ttl_s = if ttl_s == 1 && !kind.contains('_') {
            settings.note(
                "TTL(1)",
                "Cloudflare means \"automatic\" by it: here it is 5 minutes",
                &owner,
                &at,
            );
            TTL_S
        } else {
            ttl_s
        };
        let is_on = |value: &str| !["", "off", "false"].contains(&value);
        for key in meta
            .iter()
            .filter(|(key, value)| !META.contains(&key.as_str()) && is_on(value))
            .map(|(key, _)| key)
        {
            settings.note(
                key,
                "all clients get the record as it stands, without what its provider did",
                &owner,
                &at,
            );
        }
        if ["A", "AAAA", "R53_ALIAS"].contains(&&*kind) || meta.contains_key("r53_weight") {
            let (id, is_alias) = (meta.get("r53_set_identifier"), kind == "R53_ALIAS");
            let kind = of_alias.unwrap_or(kind);
            let set = json!({
                "Name": route53::octal(&owner.to_string()), "Type": kind, "TTL": ttl_s, "SetIdentifier": id,
                "Weight": meta.get("r53_weight"), "HealthCheckId": meta.get("r53_health_check_id"), "ResourceRecords": [],
            });
            let (set, _) = sets.entry((owner, kind, id.cloned())).or_insert((set, at));
            match set["ResourceRecords"].as_array_mut() {
                Some(values) if !is_alias => values.push(json!({ "Value": data })),
                _ => set["AliasTarget"] = json!({ "DNSName": data }),
            }
        } else if let ("ALIAS", Ok(target)) = (&*kind, Name::parse(&data, Some(&Name::root()))) {
            zone.steer(listed::alias(owner, target, ttl_s, &at), remarks);
        } else if kind.contains('_')
            || ["URL", "URL301", "FRAME", "LUA", "AKAMAICDN", "AKAMAITLC"].contains(&&*kind)
        {
            let what = format!(
                "the {} of `{owner}` is no record of DNS, but a service of its provider",
                shown(&kind)
            );
            remarks
                .push(Issue::warning(at, what).remedy("left out: write a service or a record in its place"));
        } else {
            zone.record(&owner, ttl_s, &kind, &data, &at);
        }
    }
    let sets: Vec<Value> = sets.values().map(|(set, at)| Value::of_json(set, at)).collect();
    route53::add(zone, &sets, shared, remarks);
}

/// A name as DNSControl has it: relative to its zone, unless it ends with a dot.
fn name(written: &str, origin: &Name) -> Option<Name> {
    if written == "@" { Some(origin.clone()) } else { Name::parse(written, Some(origin)).ok() }
}
