//! Parses the output of `dnscontrol get-zones --format=zone`.
//!
//! The format is not quite a master file: it holds several zones, often without a SOA, and puts non-DNS
//! record types in comments.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{DEFAULT_TTL_SECS, DnsControlRecord, FORMATS_HINT, parse_name};
use crate::record_list::ImportedZoneBuilder;
use crate::zonefile;
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::ttl::parse_seconds;
use steerdns_core::dns::wire::name::Name;

/// Each zone starts with `$ORIGIN`, and each record line is `[owner] [ttl] IN type data`.
pub(super) fn parse_zones(
    source: &Arc<SourceFile>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Vec<(ImportedZoneBuilder, Vec<DnsControlRecord>)>, Diagnostic> {
    if !source.text.lines().any(|line| line.starts_with("$TTL ") || line.starts_with("$ORIGIN ")) {
        return Err(Diagnostic::global_error(format!(
            "`{}` is neither JSON nor a zone file",
            format_value(&source.path)
        ))
        .with_hint(FORMATS_HINT));
    }

    let mut zones: Vec<(ImportedZoneBuilder, Vec<DnsControlRecord>)> = Vec::new();
    let mut ttl_secs = DEFAULT_TTL_SECS;
    for (line, span) in zonefile::lines_with_spans(source) {
        let skipped_warning = |message: &str| {
            Diagnostic::warning(span.clone(), message)
                .with_hint("not imported; use `steerdns import bind` for standard zone files")
                .omitting(1)
        };
        if let Some(raw) = line.strip_prefix("$TTL ") {
            ttl_secs =
                parse_seconds(raw.trim()).map_err(|_| Diagnostic::error(span, "invalid `$TTL` value"))?;
            continue;
        }
        if let Some(raw) = line.strip_prefix("$ORIGIN ") {
            let origin = Name::parse(raw.trim(), Some(&Name::root()))
                .map_err(|reason| Diagnostic::error(span.clone(), reason.to_string()))?;
            zones.push((ImportedZoneBuilder::new(origin, span), Vec::new()));
            continue;
        }

        // A real comment has a space after the `;`. A commented-out non-DNS record does not.
        if line.trim_start().is_empty() || line == ";" || line.trim_start().starts_with("; ") {
            continue;
        }

        if zones.is_empty() {
            zones.push((
                ImportedZoneBuilder::new(zonefile::infer_origin(source, diagnostics)?, span.clone()),
                Vec::new(),
            ));
        }
        let Some((zone, records)) = zones.last_mut() else { continue };
        match parse_record_line(line.trim_start_matches(';'), &zone.origin, records.last(), ttl_secs, &span) {
            Some(record) => records.push(record),
            None if line.starts_with(';') && !line.contains(" IN ") => {}
            None => diagnostics.push(skipped_warning("cannot parse this line as a DNSControl record")),
        }
    }
    Ok(zones)
}

/// A line without an owner inherits that of `previous`. `ttl_secs` is the default TTL.
fn parse_record_line(
    line: &str,
    origin: &Name,
    previous: Option<&DnsControlRecord>,
    ttl_secs: u32,
    span: &SourceSpan,
) -> Option<DnsControlRecord> {
    let (head, rest) = line.split_once(" IN ")?;
    let mut head = head.split_whitespace();
    let owner = if line.starts_with([' ', '\t']) {
        previous?.owner.clone()
    } else {
        parse_name(head.next()?, origin)?
    };
    let ttl_secs = head.next().map_or(Some(ttl_secs), |raw| parse_seconds(raw).ok())?;
    if head.next().is_some() {
        return None;
    }

    let (record_type, data) = rest.trim_start().split_once(' ')?;
    let (data, comment) = data
        .split_once(" ; CF_")
        .filter(|(data, _)| data.matches('"').count() % 2 == 0)
        .unwrap_or((data, ""));
    let mut meta = BTreeMap::new();
    for (marker, key) in [("PROXY_ON", "cloudflare_proxy"), ("CNAME_FLATTEN_ON", "cloudflare_cname_flatten")]
    {
        if comment.contains(marker) {
            meta.insert(key.to_owned(), "on".to_owned());
        }
    }

    let mut fields = data.split_whitespace();
    let data = match record_type {
        "A" | "AAAA" => fields.next()?.into(),
        "CNAME" | "DNAME" | "NS" | "PTR" | "ALIAS" | "R53_ALIAS" => {
            parse_name(fields.next()?, origin)?.to_string()
        }
        _ => {
            fields = "".split_whitespace();
            data.trim().into()
        }
    };
    // Settings can follow an address or a target. Unknown ones are reported as provider features.
    for field in fields.take_while(|field| !field.starts_with(';')) {
        let (key, value) = field.split_once('=').unwrap_or((field, "on"));
        meta.insert(key.to_owned(), value.to_owned());
    }

    let mut alias_type = None;
    if record_type == "R53_ALIAS" {
        meta.remove("zone_id");
        alias_type = meta.remove("atype");
    }

    Some(DnsControlRecord {
        owner,
        ttl_secs,
        record_type: record_type.into(),
        data,
        alias_type,
        meta,
        span: span.clone(),
    })
}
