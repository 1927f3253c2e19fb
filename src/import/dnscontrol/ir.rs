//! Parses the output of `dnscontrol print-ir`: the zones of a dnsconfig.js as JSON.

use std::collections::BTreeMap;

use super::{
    DEFAULT_TTL_SECS, DnsControlRecord, EVALUATE_HEALTH_KEY, FORMATS_HINT, is_provider_specific, parse_name,
};
use crate::ledger::LedgerRules;
use crate::record_list::ImportedZoneBuilder;
use crate::unsupported_settings::UnsupportedSettings;
use crate::zonefile;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::normalize::quote_character_string;
use steerdns_core::dns::wire::name::Name;

/// The parts of `print-ir` output that do not affect DNS responses.
pub(super) const LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "/registrars /dns_providers /domains/registrar /domains/dnsProviders */r53_alias/zone_id",
            "registrar and provider accounts",
        ),
        (
            "/domains/uniquename /domains/meta/dnscontrol_* */name_raw */name_unicode */records/subdomain \
             */records/comparable */records/fields */records/filepos",
            "source positions and alternative spellings",
        ),
        (
            "/skip_record_audit /domains/recordsabsent /domains/unmanaged_disable_safety_check",
            "instructions for updating the provider",
        ),
    ],
    unset_values: &[""],
};
/// The keys of a zone that describe records which are not in the file. Warnings about the zone cover them.
const UNMANAGED_KEYS: [&str; 4] = ["unmanaged", "ignored_names", "ignored_targets", "external_dns_prefix"];

const UNMANAGED_HINT: &str = "the zone may have records that are not in this file; export the complete zone with \
             `dnscontrol get-zones --format=zone`";

/// Returns the zones with the split-horizon `tag` (as in `example.com!inside`), and the untagged ones that
/// have no counterpart with that tag.
pub(super) fn parse_zones(
    root: &SourceValue,
    tag: Option<&str>,
    settings: &mut UnsupportedSettings,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Vec<(ImportedZoneBuilder, Vec<DnsControlRecord>)>, Diagnostic> {
    let domains = root.get("domains").ok_or_else(|| {
        Diagnostic::error(root.span.clone(), "missing required key `domains`").with_hint(FORMATS_HINT)
    })?;
    root.warn_non_integers(&["ttl"], diagnostics);

    let split_tag = |domain: &SourceValue| {
        let raw = domain.get_str("name").unwrap_or_default();
        let (name, zone_tag) = raw.split_once('!').unwrap_or((raw, ""));
        let zone_tag = domain
            .get_str("tag")
            .or_else(|| domain.get("meta")?.get_str("dnscontrol_tag"))
            .unwrap_or(zone_tag);
        (name.to_ascii_lowercase(), zone_tag.to_owned())
    };
    let tagged_names: Vec<(String, String)> = domains.elements().iter().map(split_tag).collect();

    let mut zones = Vec::new();
    for (domain, (zone_name, zone_tag)) in domains.elements().iter().zip(&tagged_names) {
        let has_requested_tag =
            || tagged_names.iter().any(|(name, zone_tag)| name == zone_name && Some(&**zone_tag) == tag);
        if Some(&**zone_tag) != tag && (!zone_tag.is_empty() || has_requested_tag()) {
            let message = format!(
                "zone `{}` with tag `{}` is not imported",
                format_value(zone_name),
                format_value(zone_tag)
            );
            diagnostics.push(domain.reject(
                message,
                "import each tag into a separate directory, using `--view` to select the tag",
            ));
            continue;
        }
        let Ok(origin) = Name::parse(zone_name, Some(&Name::root())) else {
            diagnostics.push(
                domain.reject(format!("invalid zone name `{}`", format_value(zone_name)), "not imported"),
            );
            continue;
        };

        let list = |key: &str| domain.get(key).map_or_default(SourceValue::elements);
        let mut report_if = |setting, hint, is_set: bool| {
            is_set.then(|| settings.record_setting(setting, hint, &origin, &domain.span))
        };
        report_if("NO_PURGE", UNMANAGED_HINT, domain.is_enabled("keepunknown"));
        report_if(
            "IGNORE",
            UNMANAGED_HINT,
            domain.is_enabled("ignore_external_dns")
                || UNMANAGED_KEYS.iter().any(|key| !list(key).is_empty()),
        );
        report_if(
            "AUTODNSSEC_ON",
            "remove the DS record from the parent zone before you change the delegation",
            domain.is_enabled("auto_dnssec"),
        );
        report_if("rawrecords", "run `dnscontrol print-ir` without `--raw`", !list("rawrecords").is_empty());
        UNMANAGED_KEYS
            .into_iter()
            .chain(["rawrecords"])
            .filter_map(|key| domain.get(key))
            .for_each(SourceValue::consume);
        let is_proxied = domain.get("meta").is_some_and(|meta| meta.is_enabled("cloudflare_proxy_default"));
        report_if(
            "cloudflare_proxy_default",
            "steerdns does not proxy traffic, so the origin addresses will be visible to clients",
            is_proxied,
        );

        let mut zone = ImportedZoneBuilder::new(origin.clone(), domain.span.clone());
        let ttl_secs =
            domain.get("meta").and_then(|meta| meta.get_number("ns_ttl")).unwrap_or(DEFAULT_TTL_SECS);
        for server in list("nameservers") {
            zone.add_record(
                &origin,
                ttl_secs,
                "NS",
                server.get_str("name").unwrap_or_default(),
                &server.span,
            );
        }

        let records = list("records").iter().filter_map(|record| {
            let parsed = parse_record(record, &origin);
            if parsed.is_none() {
                let [record_type, name] =
                    ["type", "name"].map(|key| format_value(record.get_str(key).unwrap_or_default()));
                diagnostics.push(record.reject(
                    format!("cannot parse the {record_type} record for `{name}`"),
                    "not imported; add the record to the zone file manually",
                ));
            }
            parsed
        });
        zones.push((zone, records.collect()));
    }
    Ok(zones)
}

/// `print-ir` omits fields that are 0 or empty. Returns `None` if the record is malformed.
fn parse_record(record: &SourceValue, origin: &Name) -> Option<DnsControlRecord> {
    let record_type = record.get_str("type")?;
    let target = record.get_str("target").unwrap_or_default();

    let numbers = |keys: &str| {
        keys.split(' ').map(|key| record.get_str(key).unwrap_or("0")).collect::<Vec<_>>().join(" ")
    };
    let text = |key: &str| record.get_str(key).unwrap_or_default();
    let string = |key: &str| quote_character_string(text(key).as_bytes());
    let host = || Some(parse_name(if target.is_empty() { "." } else { target }, origin)?.to_string());

    let data = match record_type {
        _ if !text("zonfefilepartial").is_empty() => {
            // The same data is repeated in keys that start with the type, such as `dskeytag`.
            let prefix = record_type.to_ascii_lowercase();
            record
                .entries()
                .iter()
                .filter(|entry| entry.key.starts_with(&prefix))
                .for_each(|entry| entry.value.consume());
            text("zonfefilepartial").into()
        }
        "CNAME" | "DNAME" | "NS" | "PTR" | "ALIAS" | "R53_ALIAS" => host()?,
        "TXT" => match record
            .get("txtstrings")
            .map(SourceValue::string_elements)
            .filter(|strings| !strings.is_empty())
        {
            Some(strings) => {
                strings.into_iter().map(zonefile::format_txt_strings).collect::<Vec<_>>().join(" ")
            }
            None => zonefile::format_txt_strings(target),
        },
        "MX" => format!("{} {}", numbers("mxpreference"), host()?),
        "SRV" => format!("{} {}", numbers("srvpriority srvweight srvport"), host()?),
        "CAA" => format!("{} {} {}", numbers("caaflag"), text("caatag"), string("target")),
        "DS" => format!("{} {}", numbers("dskeytag dsalgorithm dsdigesttype"), text("dsdigest")),
        "DNSKEY" => {
            format!("{} {}", numbers("dnskeyflags dnskeyprotocol dnskeyalgorithm"), text("dnskeypublickey"))
        }
        "SSHFP" => format!("{} {target}", numbers("sshfpalgorithm sshfpfingerprint")),
        "TLSA" => format!("{} {target}", numbers("tlsausage tlsaselector tlsamatchingtype")),
        "SMIMEA" => format!("{} {target}", numbers("smimeausage smimeaselector smimeamatchingtype")),
        "HTTPS" | "SVCB" => format!("{} {} {}", numbers("svcpriority"), host()?, text("svcparams")),
        "NAPTR" => {
            let strings = ["naptrflags", "naptrservice", "naptrregexp"].map(string).join(" ");
            format!("{} {strings} {}", numbers("naptrorder naptrpreference"), host()?)
        }
        "SOA" => {
            let mailbox = parse_name(&text("soambox").replacen('@', ".", 1), origin)?;
            format!("{} {mailbox} {}", host()?, numbers("soaserial soarefresh soaretry soaexpire soaminttl"))
        }
        // The fields are in wire format (RFC 1876 §2).
        "LOC" => {
            let hex =
                |key: &str, width: usize| format!("{:0width$x}", record.get_number::<u32>(key).unwrap_or(0));
            let bytes =
                ["locversion", "locsize", "lochorizpre", "locvertpre"].map(|key| hex(key, 2)).concat();
            format!(
                "\\# 16 {bytes}{}",
                ["loclatitude", "loclongitude", "localtitude"].map(|key| hex(key, 8)).concat()
            )
        }
        _ => target.into(),
    };

    if is_provider_specific(record_type) && record_type != "R53_ALIAS" {
        // The warning about the type covers the whole record.
        record.consume();
    }

    let meta = record.get("meta").map_or_default(SourceValue::entries).iter();
    let mut meta: BTreeMap<String, String> =
        meta.filter_map(|entry| Some((entry.key.clone(), entry.value.as_str()?.into()))).collect();
    let alias = record.get("r53_alias");
    if let Some(value) = alias.and_then(|alias| alias.get_str(EVALUATE_HEALTH_KEY)) {
        meta.insert(EVALUATE_HEALTH_KEY.into(), value.into());
    }

    Some(DnsControlRecord {
        owner: parse_name(record.get_str("name")?, origin)?,
        ttl_secs: record.get_number("ttl").filter(|ttl_secs| *ttl_secs > 0).unwrap_or(DEFAULT_TTL_SECS),
        record_type: record_type.into(),
        data,
        alias_type: alias.and_then(|alias| alias.get_str("type")).map(String::from),
        meta,
        span: record.span.clone(),
    })
}
