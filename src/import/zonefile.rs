//! Reads zone records from master files or record lists, and writes them as a master file.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;

use super::emit::format_relative_name;
use super::loader::{ImportFileLoader, resolve_relative_to};
use super::model::{CommentReason, ImportedNode, ImportedService, ImportedZone, OriginalZoneFile};
use super::rdata_text::format_structured_rdata;
use steerdns_config::diagnostic::import_effect::ImportOutcome;
use steerdns_config::diagnostic::render;
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan, has_errors};
use steerdns_config::read::zone_filename::ZoneGuess;
use steerdns_config::text::lines::LineIndex;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::normalize::{
    NormalizedZoneFile, ZoneSyntax, normalize_zone_file, quote_character_string,
};
use steerdns_config::zonefile::{
    VendorRecord, ZoneDialect, ZoneFile, parse_zone_file, parse_zone_file_with_dialect,
};
use steerdns_core::base::text::encode_hex;
use steerdns_core::dns::dynamic::rrset_write::parse_address;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::{Record, rtype};

/// The comments after the numeric fields of a SOA.
const SOA_FIELD_COMMENTS: [&str; 5] =
    ["serial (increment on every change)", "refresh", "retry", "expire", "negative caching TTL"];

/// Apex record types that are valid only for the zone as the old server signed it: DNSKEY, CDS, CDNSKEY,
/// ZONEMD (RFC 8976), and the private type in which BIND stores its signing state.
const SIGNING_TYPES: [u16; 5] = [rtype::DNSKEY, rtype::CDS, rtype::CDNSKEY, rtype::ZONEMD, 65_534];

/// Parses a zone from a master file. `$INCLUDE` looks in the server's `directory`, then next to the including
/// file.
///
/// Also returns the entries with non-DNS types (DYNA, LUA), for the caller to convert or skip. Returns
/// `None`, with a warning, if the zone has no SOA.
pub(super) fn parse_zone(
    source: &Arc<SourceFile>,
    origin: &Name,
    dialect: ZoneDialect,
    directory: Option<&Path>,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<(ImportedZone, Vec<VendorRecord>)> {
    let mut zone_diagnostics = Vec::new();
    let mut syntax_diagnostics = Vec::new();
    let NormalizedZoneFile { source, mut includes } =
        normalize_zone_file(source, origin, origin, dialect.syntax, &mut syntax_diagnostics);

    let mut include = |include_path: &str, parent: &str| {
        let path = directory.map(|directory| directory.join(include_path)).filter(|path| loader.exists(path));
        let text = loader
            .read_text(&path.unwrap_or_else(|| resolve_relative_to(Path::new(parent), include_path)))?;
        let include_origin =
            includes.iter().position(|(path, _)| path == include_path).map(|index| includes.remove(index).1);
        let include_origin = include_origin.unwrap_or_else(|| origin.clone());
        let normalized =
            normalize_zone_file(&text, origin, &include_origin, dialect.syntax, &mut syntax_diagnostics);
        // Files that this one includes are read before the files that follow it.
        includes.splice(0..0, normalized.includes);
        Ok(normalized.source)
    };

    let (file, foreign) =
        parse_zone_file_with_dialect(&source, origin, dialect, &mut include, &mut zone_diagnostics);
    diagnostics.append(&mut syntax_diagnostics);

    // The text can be preserved only if it holds all records, with none in an included file.
    let is_self_contained =
        !has_errors(&zone_diagnostics) && file.spans.iter().all(|span| Arc::ptr_eq(&span.source, &source));
    let (records, record_spans) = filter_valid_records(file, zone_diagnostics, diagnostics, Clone::clone)?;
    let original = OriginalZoneFile {
        source: source.clone(),
        record_spans,
        commented_lines: Vec::new(),
        default_ttl_secs: dialect.default_ttl_secs,
    };
    let span = SourceSpan { source, range: 0..0 };
    let original = is_self_contained.then_some(original);
    Some((ImportedZone { origin: origin.clone(), span, records, original, services: Vec::new() }, foreign))
}

/// Returns the lines of a file, without line endings, each with its span.
pub(super) fn lines_with_spans(source: &Arc<SourceFile>) -> impl Iterator<Item = (&str, SourceSpan)> {
    source.text.split_inclusive('\n').scan(0, |start, line| {
        let span = SourceSpan { source: source.clone(), range: *start..*start + line.trim_end().len() };
        *start += line.len();
        Some((line.trim_end(), span))
    })
}

/// Infers the origin of a standalone master file from its contents, or else from its file name. Warns if the
/// file name may not be the zone's name.
pub(super) fn infer_origin(
    source: &Arc<SourceFile>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Name, Diagnostic> {
    let hint = "specify the zone name in an `$ORIGIN` line at the top of the file";
    let name = Path::new(&*source.path).file_name().unwrap_or_default().to_string_lossy();
    let guess = ZoneGuess::from_file(&name, &source.text).unwrap_or_else(|| {
        let stem = name.trim_end_matches(".zone").trim_start_matches("db.").to_owned();
        ZoneGuess { stem, network: None, is_reliable: false }
    });
    let origin = Name::parse(&guess.stem, Some(&Name::root())).map_err(|reason| {
        let message = format!("cannot infer the zone from the file name `{}`: {reason}", format_value(&name));
        Diagnostic::global_error(message).with_hint(hint)
    })?;

    if !guess.is_reliable {
        let message = match guess.network {
            Some(network) => {
                format!("assuming that this file contains `{origin}`, the reverse zone for {network}")
            }
            None => format!("assuming from its name that this file contains the zone `{origin}`"),
        };
        let warning = Diagnostic::warning(SourceSpan { source: source.clone(), range: 0..0 }, message);
        diagnostics
            .push(warning.with_hint(format!("if the file contains a different zone, {hint}")).advisory());
    }
    Ok(origin)
}

/// Comments out `entry`, such as a DYNA record, and calls `add` with the `service` that replaces it. Without
/// a service, the lines are marked as skipped.
pub(super) fn replace_entry_with_service(
    zone: &mut ImportedZone,
    entry: &VendorRecord,
    service: Option<ImportedService>,
    add: impl FnOnce(&mut Vec<ImportedService>, ImportedService),
) {
    let reason = if service.is_some() { CommentReason::Steered } else { CommentReason::Skipped };
    zone.original
        .iter_mut()
        .for_each(|original| original.commented_lines.push((entry.line_bytes.clone(), reason)));
    if let Some(service) = service {
        add(&mut zone.services, service);
    }
}

/// Removes the A, AAAA and CNAME records of `owner`, and returns their values as nodes. Their lines are
/// commented out for `reason`.
pub(super) fn take_address_records(
    zone: &mut ImportedZone,
    owner: &Name,
    reason: CommentReason,
) -> Vec<ImportedNode> {
    let mut nodes: Vec<ImportedNode> = Vec::new();
    for index in (0..zone.records.len()).rev() {
        let record = &zone.records[index];
        if record.owner != *owner {
            continue;
        }
        let node = match record.rtype {
            rtype::CNAME => {
                cname_target(record).map(|name| ImportedNode::from_hostname("", name, zone.span.clone()))
            }
            _ => parse_address(record.rtype, &record.rdata).map(|address| ImportedNode::new("", address)),
        };
        let Some(node) = node else { continue };
        nodes.push(node);
        remove_record(zone, index, reason);
    }
    nodes.reverse();
    nodes
}

/// Also marks the record's lines to be commented out. Returns its span, or `None` if the original file is not
/// preserved.
pub(super) fn remove_record(
    zone: &mut ImportedZone,
    index: usize,
    reason: CommentReason,
) -> Option<SourceSpan> {
    zone.records.remove(index);
    let original = zone.original.as_mut()?;
    let text = &original.source.text;
    let record_span = original.record_spans.remove(index);
    let range = &record_span.range;
    let start = text[..range.start.min(text.len())].rfind('\n').map_or(0, |newline| newline + 1);
    let end =
        text[range.end.min(text.len())..].find('\n').map_or(text.len(), |newline| range.end + newline + 1);
    original.commented_lines.push((start..end, reason));
    Some(record_span)
}

/// Removes the [`SIGNING_TYPES`] at the apex, and warns once for each type.
pub(super) fn remove_signing_records(zone: &mut ImportedZone, diagnostics: &mut Vec<Diagnostic>) {
    let mut removed = BTreeMap::new();
    for index in (0..zone.records.len()).rev() {
        let record = &zone.records[index];
        if record.owner == zone.origin && SIGNING_TYPES.contains(&record.rtype) {
            let record_type = record.rtype;
            let type_name = render::format_record(record).0;
            removed.insert(record_type, (type_name, remove_record(zone, index, CommentReason::Skipped)));
        }
    }
    for (record_type, (type_name, span)) in removed {
        let hint = match record_type {
            rtype::ZONEMD => {
                "the ZONEMD digest matches only the original zone, so secondaries that verify digests \
                 (RFC 8976) would reject the imported zone"
            }
            _ => {
                "steerdns generates its own DNSSEC records; before you change the delegation, see \
                 docs/dnssec.md for how to migrate a signed zone"
            }
        };
        let message = format!("the {type_name} record for `{}` is not imported", zone.origin);
        diagnostics.push(
            Diagnostic::warning(span.unwrap_or_else(|| zone.span.clone()), message)
                .with_hint(hint)
                .omitting(1),
        );
    }
}

/// Formats the type and data of a record in master file syntax. Data that would not parse back to the same
/// bytes is written in hexadecimal (RFC 3597 §5).
pub(super) fn format_record(record: &Record) -> (String, String) {
    let (record_type, data) = render::format_record(record);
    if matches!(record.rtype, rtype::A | rtype::AAAA | rtype::SOA) {
        return (record_type, data);
    }
    let data = format_structured_rdata(record).unwrap_or(data);
    let (reparsed, _) = parse_generated(format!("a. 60 {record_type} {data}\n"), &Name::root());
    if reparsed.first().is_some_and(|reparsed| reparsed.rdata == record.rdata) {
        return (record_type, data);
    }
    let digits = encode_hex(&record.rdata);
    (record_type, format!("\\# {} {digits}", record.rdata.len()))
}

/// Formats `text` as the quoted strings of a TXT record, each at most 255 bytes long.
pub(super) fn format_txt_strings(text: &str) -> String {
    let parts: Vec<String> = text.as_bytes().chunks(255).map(quote_character_string).collect();
    if parts.is_empty() { quote_character_string(&[]) } else { parts.join(" ") }
}

pub(super) fn cname_target(record: &Record) -> Option<Name> {
    let (_, raw) = render::format_record(record);
    if record.rtype == rtype::CNAME { Name::parse(&raw, None).ok() } else { None }
}

/// Parses `owner ttl type data` lines, skipping invalid ones with a warning. Returns `None`, with a warning,
/// if there is no SOA.
pub(super) fn parse_record_lines(
    origin: &Name,
    lines: &[(String, SourceSpan)],
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Vec<Record>> {
    let text: String = lines.iter().map(|(line, _)| line.replace(['\n', '\r'], " ") + "\n").collect();
    let source = Arc::new(SourceFile { path: "records".into(), text });
    let mut zone_diagnostics = Vec::new();
    let NormalizedZoneFile { source, .. } =
        normalize_zone_file(&source, origin, origin, ZoneSyntax::Standard, &mut zone_diagnostics);
    let file = parse_zone_file(
        &source,
        origin,
        &mut |_, _| Err("`$INCLUDE` is not supported in imported records".into()),
        &mut zone_diagnostics,
    );
    let line_index = LineIndex::new(&source.text);
    let map_span = |span: &SourceSpan| {
        lines
            .get(line_index.line_at_offset(span.range.start))
            .or(lines.last())
            .map(|(_, source_span)| source_span.clone())
    };
    filter_valid_records(file, zone_diagnostics, diagnostics, |span| {
        map_span(span).unwrap_or_else(|| span.clone())
    })
    .map(|(records, _)| records)
}

/// Skips records with an error in `zone_diagnostics`, and reports those errors as warnings. `map_span`
/// translates a span to the original input file. Returns `None` if there is no SOA.
fn filter_valid_records(
    file: ZoneFile,
    zone_diagnostics: Vec<Diagnostic>,
    diagnostics: &mut Vec<Diagnostic>,
    map_span: impl Fn(&SourceSpan) -> SourceSpan,
) -> Option<(Vec<Record>, Vec<SourceSpan>)> {
    let (errors, warnings): (Vec<Diagnostic>, Vec<Diagnostic>) =
        zone_diagnostics.into_iter().partition(|diagnostic| diagnostic.severity == Severity::Error);
    // A regenerated zone no longer shows what the parser warned about or dropped, such as out-of-zone
    // records.
    diagnostics.extend(warnings.into_iter().map(|diagnostic| Diagnostic {
        span: diagnostic.span.as_ref().map(&map_span),
        related: None,
        ..diagnostic
    }));

    let is_valid = |span: &SourceSpan| {
        let same = |other: &SourceSpan| Arc::ptr_eq(&span.source, &other.source) && span.range == other.range;
        !errors.iter().filter_map(|diagnostic| diagnostic.span.as_ref()).any(same)
    };
    let records = file.records.into_iter().zip(file.spans);
    let records = records.filter(|(record, span)| record.rtype == rtype::SOA || is_valid(span));
    let (records, spans): (Vec<Record>, Vec<SourceSpan>) = records.unzip();

    let has_soa = records.iter().any(|record| record.rtype == rtype::SOA && record.owner == file.origin);
    for diagnostic in errors {
        let span = diagnostic.span.as_ref().map(&map_span);
        let message = match has_soa {
            true => format!("not imported: {}", diagnostic.message),
            false => format!("zone `{}` is not imported: {}", file.origin, diagnostic.message),
        };
        // One error can stand for many lines with the same problem.
        let count = match diagnostic.import_effect.outcome {
            ImportOutcome::Omitted(count) => count,
            _ => 1,
        };
        diagnostics.push(
            Diagnostic { severity: Severity::Warning, span, message, related: None, ..diagnostic }
                .omitting(count),
        );
    }
    has_soa.then_some((records, spans))
}

/// Returns the original zone file, with its comments, and with replaced or skipped lines commented out.
/// Returns `None` if that text would not yield the zone's records.
fn render_original(zone: &ImportedZone) -> Option<String> {
    let OriginalZoneFile { source, commented_lines, default_ttl_secs, .. } = zone.original.as_ref()?;
    let mut text = String::with_capacity(source.text.len());
    let mut commented_lines = commented_lines.clone();
    commented_lines.sort_by_key(|(lines, _)| lines.start);
    let mut offset = 0;
    for (lines, reason) in commented_lines {
        text += source.text.get(offset..lines.start)?;
        for line in source.text.get(lines.clone())?.split_inclusive('\n') {
            text += match reason {
                CommentReason::Steered => "; steered: ",
                CommentReason::Skipped => "; NOT IMPORTED: ",
            };
            text += line;
        }
        offset = lines.end;
    }
    text += source.text.get(offset..)?;
    let with_ttl = default_ttl_secs.map(|ttl_secs| format!("$TTL {ttl_secs}\n{text}"));
    std::iter::once(text).chain(with_ttl).find(|text| {
        let (records, error) = parse_generated(text.clone(), &zone.origin);
        error.is_none() && records == zone.records
    })
}

/// Fails with the first parse error if the generated text is not a valid zone.
pub(super) fn render_zone_file(zone: &ImportedZone, banner: &str) -> Result<String, Diagnostic> {
    if let Some(text) = render_original(zone) {
        return Ok(format!("; {banner}\n{text}"));
    }
    let text = render_records(zone, banner);
    let (_, error) = parse_generated(text.clone(), &zone.origin);
    match error {
        Some(diagnostic) => Err(Diagnostic { span: Some(zone.span.clone()), related: None, ..diagnostic }),
        None => Ok(text),
    }
}

/// Parses master file text that the import generated. Returns the records and the first error.
fn parse_generated(text: String, origin: &Name) -> (Vec<Record>, Option<Diagnostic>) {
    let source = Arc::new(SourceFile { path: "records".into(), text });
    let mut diagnostics = Vec::new();
    let parsed = parse_zone_file(
        &source,
        origin,
        &mut |_, _| Err("`$INCLUDE` is not supported in a generated zone file".into()),
        &mut diagnostics,
    );
    (parsed.records, diagnostics.into_iter().find(|diagnostic| diagnostic.severity == Severity::Error))
}

/// Writes `banner` as a leading comment, and the apex records first.
fn render_records(zone: &ImportedZone, banner: &str) -> String {
    let ImportedZone { origin, records, .. } = zone;
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    records.iter().for_each(|record| *counts.entry(record.ttl_secs).or_default() += 1);
    let default_ttl_secs =
        counts.iter().rev().max_by_key(|(_, count)| **count).map_or(3600, |(ttl_secs, _)| *ttl_secs);

    let mut sorted: Vec<&Record> = records.iter().collect();
    sorted.sort_by_key(|record| (record.rtype != rtype::SOA, record.owner != *origin));
    let owners: Vec<String> =
        sorted.iter().map(|record| format_relative_name(&record.owner, origin)).collect();
    let width = owners.iter().map(String::len).filter(|len| *len <= 40).max().unwrap_or(1).max(8);

    let mut out = format!("; {banner}\n\n$ORIGIN {origin}\n$TTL {default_ttl_secs}\n\n");
    for (record, owner) in sorted.into_iter().zip(&owners) {
        let ttl =
            if record.ttl_secs == default_ttl_secs { String::new() } else { record.ttl_secs.to_string() };
        let (record_type, data) = format_record(record);
        let fields: Vec<&str> = data.split(' ').collect();
        let data = match fields[..] {
            [primary, mailbox, ref numbers @ ..]
                if record.rtype == rtype::SOA && numbers.len() == SOA_FIELD_COMMENTS.len() =>
            {
                let numbers = numbers
                    .iter()
                    .zip(SOA_FIELD_COMMENTS)
                    .map(|(number, comment)| format!("\n    {number:<11} ; {comment}"));
                format!("{primary} {mailbox} ({}\n    )\n", numbers.collect::<String>())
            }
            _ => data,
        };
        writeln!(out, "{owner:width$} {ttl:>6} {record_type:<6} {data}")
            .expect("writing to a String cannot fail");
    }
    out
}
