//! Parses zone files into records (RFC 1035 §5, RFC 2308 §4, RFC 3597 §5, and BIND 9's `$GENERATE`).
//!
//! ```text
//! SourceFile -> lexer: entries of tokens -> directive, or owner, TTL, class, type -> rdata -> Record
//!                                           each entry -> lint_typos: typing and pasting errors
//!                                           all records -> integrity: rules for the zone as a whole
//! ```

pub(crate) mod dangling;
pub(crate) mod diagnostics;
pub mod encoding;
pub(crate) mod generate;
pub(crate) mod integrity;
pub(crate) mod lexer;
pub(crate) mod lint_targets;
pub mod normalize;
pub mod rdata;
pub(crate) mod record_header;
pub(crate) mod reverse;
pub mod ttl;

mod directives;
pub(crate) mod file;
mod lint_owners;
mod lint_typos;
mod out_of_zone;
mod vendor_comments;
mod windows;

use std::ops::Range;
use std::sync::Arc;

use self::diagnostics::{DiagnosticCollector, SharedCause};
use self::lexer::{ZoneLexer, ZoneSyntaxError, ZoneToken, truncate_token};
use self::normalize::ZoneSyntax;
use self::out_of_zone::{OutOfZoneRecord, OutOfZoneRecords};
use self::record_header::RawRecordHeader;
use self::ttl::TTL_SECS_MAX;
use crate::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan};
use crate::text::lines::lint_missing_final_newline;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::{Record, rtype};

pub use self::dangling::lint_dangling_targets;
pub use self::file::ZoneFile;

/// The maximum nesting depth of `$INCLUDE`, the same as in NSD.
pub(crate) const INCLUDE_DEPTH_MAX: usize = 10;
/// The maximum number of files that one zone may include. Nested includes can fan out.
pub const INCLUDE_FILES_MAX: usize = 1000;
/// The maximum number of records that all `$GENERATE` directives of a zone may create: four /16 networks.
pub const GENERATED_RECORDS_MAX: usize = 1 << 18;

/// A function that loads a file for `$INCLUDE`. It takes the path as written, and the path of the including
/// file, whose directory is the base for a relative path. The error is a message.
pub type IncludeLoader<'a> = &'a mut dyn FnMut(&str, &str) -> Result<Arc<SourceFile>, String>;

/// The nonstandard extensions in another server's zone files.
#[derive(Clone, Copy, Debug, Default)]
pub struct ZoneDialect {
    /// The record types specific to that server, in uppercase. Their entries are returned as `VendorRecord`.
    pub vendor_types: &'static [&'static str],
    /// The TTL for records without one, before any `$TTL`.
    pub default_ttl_secs: Option<u32>,
    /// The syntax that [`normalize_zone_file`](self::normalize::normalize_zone_file) converts to the standard
    /// form.
    pub syntax: ZoneSyntax,
}

/// An entry with a server-specific record type, such as gdnsd's `www 300/30 DYNA geoip!www`.
#[derive(Clone, Debug)]
pub struct VendorRecord {
    pub owner: Name,
    /// The TTL as written, because it may have a nonstandard form such as `300/30`.
    pub ttl: Option<String>,
    /// The default TTL in effect at this entry.
    pub default_ttl_secs: Option<u32>,
    /// The record type, in uppercase.
    pub type_name: &'static str,
    /// The fields after the type, unquoted and unescaped.
    pub fields: Vec<String>,
    pub span: SourceSpan,
    /// The byte range of all lines of the entry.
    pub line_bytes: Range<usize>,
}

/// Parses the zone file `source` for the zone `origin`, along with all files that it includes.
///
/// Every problem is added to `diagnostics`. If there are errors, the result contains the records that could
/// be parsed.
pub fn parse_zone_file(
    source: &Arc<SourceFile>,
    origin: &Name,
    include: IncludeLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ZoneFile {
    parse_zone_file_with_dialect(source, origin, ZoneDialect::default(), include, diagnostics).0
}

/// Like [`parse_zone_file`], for another server's `dialect`. Entries of its vendor types are returned
/// separately.
pub fn parse_zone_file_with_dialect(
    source: &Arc<SourceFile>,
    origin: &Name,
    dialect: ZoneDialect,
    include: IncludeLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> (ZoneFile, Vec<VendorRecord>) {
    let mut reader = ZoneParser {
        zone: ZoneFile { origin: origin.clone(), records: Vec::new(), spans: Vec::new() },
        collector: DiagnosticCollector::new(diagnostics),
        include,
        zone_suffix: origin.to_string().trim_end_matches('.').to_owned(),
        include_stack: Vec::new(),
        included_count: 0,
        generated_count: 0,
        default_ttl_secs: dialect.default_ttl_secs,
        last_ttl_secs: None,
        vendor_types: dialect.vendor_types,
        vendor_records: Vec::new(),
        out_of_zone: OutOfZoneRecords::default(),
        entry_end: 0,
    };
    reader.parse_file(
        source,
        CurrentOrigin { name: origin.clone(), wire: origin.as_wire().into() },
        CurrentOwner::Unset,
    );
    let ZoneParser { mut zone, mut collector, vendor_records, out_of_zone, .. } = reader;
    out_of_zone.report(&zone, zone.records.is_empty() && vendor_records.is_empty(), &mut collector);
    integrity::check_zone_integrity(&mut zone, source, &mut collector);
    collector.finish();
    (zone, vendor_records)
}

/// The state of parsing one zone, across all included files.
struct ZoneParser<'a> {
    zone: ZoneFile,
    collector: DiagnosticCollector<'a>,
    include: IncludeLoader<'a>,
    /// The zone name without the trailing dot.
    zone_suffix: String,
    /// The paths of the files being parsed, each included by the previous one.
    include_stack: Vec<Arc<str>>,
    included_count: usize,
    generated_count: usize,
    /// The value of `$TTL` (RFC 2308 §4). Before the first one, the dialect's default or the SOA minimum.
    default_ttl_secs: Option<u32>,
    /// The last explicit TTL, for files without `$TTL` (RFC 1035 §5.1).
    last_ttl_secs: Option<u32>,
    /// The record types whose entries go to `vendor_records`.
    vendor_types: &'static [&'static str],
    vendor_records: Vec<VendorRecord>,
    out_of_zone: OutOfZoneRecords,
    /// The byte offset at which the last line of the current entry ends.
    entry_end: usize,
}

/// The state that an entry inherits from the preceding lines.
#[derive(Clone)]
struct EntryContext {
    origin: CurrentOrigin,
    owner: CurrentOwner,
    /// Whether the entry directly follows an `$ORIGIN`.
    follows_origin: bool,
}

/// The origin for relative names, both as a comparable name and in wire format with its original case.
#[derive(Clone)]
struct CurrentOrigin {
    name: Name,
    wire: Box<[u8]>,
}

/// The owner of the previous entry, which an entry without an owner inherits.
#[derive(Clone)]
enum CurrentOwner {
    /// No entry has had an owner yet.
    Unset,
    /// The owner is not a valid name, which has been reported. Records that inherit it are skipped silently.
    Invalid,
    /// The owner is outside the zone, so its records are skipped.
    OutOfZone(Name),
    InZone(Name),
}

/// The text being parsed, and the file that it comes from.
struct SourceText<'a> {
    text: &'a str,
    source: &'a Arc<SourceFile>,
    /// The byte range of the `$GENERATE` directive that produced the text, or `None` if the text is the file
    /// itself.
    generated_by: Option<Range<usize>>,
}

impl SourceText<'_> {
    /// For text that `$GENERATE` produced, returns the location of that directive.
    fn source_span(&self, range: Range<usize>) -> SourceSpan {
        SourceSpan { source: self.source.clone(), range: self.generated_by.clone().unwrap_or(range) }
    }

    /// If the text is a line that `$GENERATE` produced, the message quotes it.
    fn error_diagnostic(&self, error: ZoneSyntaxError) -> Diagnostic {
        let message = match &self.generated_by {
            Some(_) => format!("in `$GENERATE` output `{}`: {}", truncate_token(self.text), error.message),
            None => error.message,
        };
        Diagnostic { hint: error.hint, ..Diagnostic::error(self.source_span(error.range), message) }
    }

    /// Use this for problems that do not prevent the file from loading.
    fn diagnostic_with_severity(&self, severity: Severity, error: ZoneSyntaxError) -> Diagnostic {
        Diagnostic { severity, ..self.error_diagnostic(error) }
    }
}

impl ZoneParser<'_> {
    /// `origin` is the initial `$ORIGIN`. An indented first record inherits `owner`.
    fn parse_file(&mut self, source: &Arc<SourceFile>, origin: CurrentOrigin, owner: CurrentOwner) {
        self.include_stack.push(source.path.clone());
        let source_text = SourceText { text: &source.text, source, generated_by: None };
        let mut context = EntryContext { origin, owner, follows_origin: false };
        let mut lexer = ZoneLexer::new(&source.text);
        let mut tokens = Vec::new();

        if source.text.starts_with('\u{feff}') {
            let bom_error = ZoneSyntaxError::new(
                0..3,
                "file starts with a byte order mark (BOM), which is not allowed in zone files",
            );
            self.collector.report(
                source_text.error_diagnostic(bom_error.with_hint("save the file as UTF-8 without a BOM")),
            );
            lexer = ZoneLexer::starting_at(&source.text, 3);
        }

        while let Some(entry) = lexer.next_entry(&mut tokens) {
            self.entry_end = lexer.position();
            let result = entry.and_then(|indented| {
                let first = tokens[0];
                match first.raw_text(source_text.text) {
                    text if !indented && first.is_unquoted() && text.starts_with('$') => {
                        self.parse_directive(&source_text, &tokens, &mut context)
                    }
                    _ => {
                        if let Some(stamp) =
                            windows::strip_timestamp(source_text.text, &mut tokens, usize::from(!indented))
                        {
                            self.collector.report_once(
                                SharedCause::WindowsTimestamp,
                                source_text.diagnostic_with_severity(Severity::Note, stamp).advisory(),
                            );
                        }
                        self.parse_record(&source_text, &tokens, indented, &mut context)
                    }
                }
            });
            if let Err(error) = result {
                self.report_error(
                    &source_text,
                    lint_typos::find_root_cause(source_text.text, &tokens, error),
                );
            }
        }

        if let Some(diagnostic) = lint_missing_final_newline(source) {
            self.collector.report(diagnostic);
        }
        vendor_comments::lint_vendor_comments(source)
            .for_each(|diagnostic| self.collector.report(diagnostic));
        self.include_stack.pop();
    }

    /// An error with a cause that other lines share is reported only once.
    fn report_error(&mut self, source_text: &SourceText<'_>, error: ZoneSyntaxError) {
        match error.cause {
            Some(cause) => self.collector.report_once(cause, source_text.error_diagnostic(error)),
            None => self.collector.report(source_text.error_diagnostic(error)),
        }
    }

    /// Adds a note about a likely typo, if there is one, in an entry that still parses.
    fn report_note(&mut self, source_text: &SourceText<'_>, typo: Option<ZoneSyntaxError>) {
        if let Some(typo) = typo {
            self.collector.report(source_text.diagnostic_with_severity(Severity::Note, typo).advisory());
        }
    }

    /// Parses `[owner] [ttl] [class] type rdata`, with the TTL and class in either order, and adds the record
    /// to the zone. An `indented` entry inherits the previous owner.
    fn parse_record(
        &mut self,
        source_text: &SourceText<'_>,
        tokens: &[ZoneToken],
        indented: bool,
        context: &mut EntryContext,
    ) -> Result<(), ZoneSyntaxError> {
        let follows_origin = std::mem::take(&mut context.follows_origin);
        if !indented {
            // If the owner is invalid, the following records must not inherit the one before it.
            context.owner = CurrentOwner::Invalid;
            let name = record_header::parse_name(source_text.text, tokens[0], &context.origin.name)?;
            context.owner = if name.is_within(&self.zone.origin) {
                CurrentOwner::InZone(name)
            } else {
                CurrentOwner::OutOfZone(name)
            };
        } else if follows_origin {
            self.lint_inherited_owner(source_text, tokens[0], context);
        }

        if let Some(vendor_record) =
            self.parse_vendor_record(source_text, tokens, usize::from(!indented), &context.owner)
        {
            self.vendor_records.push(vendor_record);
            return Ok(());
        }

        let RawRecordHeader { ttl_secs, rtype, type_range, rdata_index } =
            match RawRecordHeader::parse(source_text.text, tokens, usize::from(!indented)) {
                Ok(header) => header,
                Err(error) => {
                    let wins = windows::detect_wins_record(source_text.text, tokens, usize::from(!indented))
                        .ok_or(error)?;
                    self.collector
                        .report(source_text.diagnostic_with_severity(Severity::Warning, wins).omitting(1));
                    return Ok(());
                }
            };
        let data = rdata::parse_rdata(
            rtype,
            source_text.text,
            &tokens[rdata_index..],
            type_range.clone(),
            &context.origin.wire,
        )
        .inspect_err(|_| self.suppress_missing_ttl_errors(rtype))?;

        let owner = match &context.owner {
            CurrentOwner::InZone(name) | CurrentOwner::OutOfZone(name) => name.clone(),
            CurrentOwner::Invalid => return Ok(()),
            CurrentOwner::Unset => {
                let message = "missing owner name: the line is indented, but there is no previous record";
                return Err(ZoneSyntaxError::new(tokens[0].range(), message)
                    .with_hint("start the line with a name, or with `@` for the zone apex"));
            }
        };
        let ttl_secs = match ttl_secs.inspect(|&ttl_secs| self.last_ttl_secs = Some(ttl_secs)) {
            Some(explicit) => explicit,
            None => self.resolve_default_ttl(rtype, &data).ok_or_else(|| {
                self.last_ttl_secs = Some(0); // Report this only once.
                ZoneSyntaxError::new(type_range.clone(), "record has no TTL, and no default TTL is set")
                    .with_hint("add `$TTL 1h` at the top of the file")
            })?,
        };

        if matches!(context.owner, CurrentOwner::OutOfZone(_)) {
            if !indented {
                let is_relative_to_root = context.origin.name == Name::root()
                    && !tokens[0].raw_text(source_text.text).ends_with('.');
                self.out_of_zone.push(OutOfZoneRecord {
                    owner,
                    rtype,
                    span: source_text.source_span(tokens[0].range()),
                    is_relative_to_root,
                });
            }
            return Ok(());
        }

        if let Some((message, hint)) = rdata::lint_rdata(rtype, &data, &self.zone.origin) {
            self.collector.report(
                Diagnostic::warning(source_text.source_span(type_range.clone()), message)
                    .with_hint(hint)
                    .advisory(),
            );
        }
        self.report_note(
            source_text,
            lint_typos::find_rdata_typo(rtype, source_text.text, &tokens[rdata_index..]),
        );
        if !indented {
            self.lint_owner(source_text, tokens[0], &owner, rtype);
        }

        self.zone.records.push(Record { owner, rtype, ttl_secs, rdata: data });
        self.zone.spans.push(source_text.source_span(tokens[0].start()..type_range.end));
        Ok(())
    }

    /// Returns `None` if the type is not in `vendor_types` or the owner is not in the zone. `header_start` is
    /// the index after the owner.
    fn parse_vendor_record(
        &self,
        source_text: &SourceText<'_>,
        tokens: &[ZoneToken],
        header_start: usize,
        owner: &CurrentOwner,
    ) -> Option<VendorRecord> {
        if self.vendor_types.is_empty() {
            return None;
        }
        let token_text = |token: &ZoneToken| token.raw_text(source_text.text);
        let is_ttl = |token: &&ZoneToken| token_text(token).starts_with(|first: char| first.is_ascii_digit());
        let is_ttl_or_class =
            |token: &&ZoneToken| is_ttl(token) || token_text(token).eq_ignore_ascii_case("IN");
        let type_index =
            header_start + tokens.get(header_start..)?.iter().take_while(is_ttl_or_class).count();
        let type_name = self.vendor_types.iter().find(|candidate| {
            token_text(&tokens[type_index.min(tokens.len() - 1)]).eq_ignore_ascii_case(candidate)
        })?;
        let (CurrentOwner::InZone(owner), Some(fields)) = (owner, tokens.get(type_index + 1..)) else {
            return None;
        };
        let unescape = |token: &ZoneToken| {
            String::from_utf8_lossy(&token.unescaped_bytes(source_text.text)).into_owned()
        };
        let start = tokens[0].start();
        let line_start = source_text.text[..start].rfind('\n').map_or(0, |newline| newline + 1);
        Some(VendorRecord {
            owner: owner.clone(),
            ttl: tokens[header_start..type_index].iter().find(is_ttl).map(unescape),
            default_ttl_secs: self.default_ttl_secs.or(self.last_ttl_secs),
            type_name,
            fields: fields.iter().map(unescape).collect(),
            span: source_text.source_span(start..tokens[tokens.len() - 1].range().end),
            line_bytes: line_start..self.entry_end.max(line_start),
        })
    }

    /// Sets a dummy default TTL after the SOA failed to parse, because every record that relies on its
    /// minimum would otherwise be reported.
    fn suppress_missing_ttl_errors(&mut self, rtype: u16) {
        if rtype == rtype::SOA {
            self.default_ttl_secs.get_or_insert(0);
        }
    }

    /// Returns the TTL in seconds for a record without one: `$TTL` (RFC 2308 §4), else the last explicit TTL
    /// (RFC 1035 §5.1), else the SOA minimum, as in BIND.
    fn resolve_default_ttl(&mut self, rtype: u16, rdata: &[u8]) -> Option<u32> {
        if let Some(known) = self.default_ttl_secs.or(self.last_ttl_secs) {
            return Some(known);
        }
        if rtype == rtype::SOA {
            let minimum = rdata.last_chunk().map(|minimum| u32::from_be_bytes(*minimum));
            self.default_ttl_secs = minimum.filter(|&minimum| minimum <= TTL_SECS_MAX);
        }
        self.default_ttl_secs
    }
}
