//! Converts RDATA from zone file text to uncompressed wire format with absolute names.
//!
//! `types` lists the fields of each record type, and `layout` parses each kind of field. The `domain` crate
//! provides the mnemonics and formats RDATA as text. None of its types are exposed outside this module.

mod apl;
mod fields;
mod layout;
mod lint;
mod loc;
mod svcb;
mod type_bitmap;
mod types;
mod wks;

use std::ops::Range;

use domain::base::iana::Rtype;
use domain::base::name::ParsedName;
use domain::base::rdata::ParseRecordData;
use domain::base::zonefile_fmt::{DisplayKind, ZonefileFmt};
use domain::dep::octseq::parse::Parser;
use domain::rdata::ZoneRecordData;

pub(crate) use self::lint::{embedded_names, lint_rdata};
pub(crate) use self::types::{is_meta_type, mnemonic_with_article};
pub use self::types::{parse_rtype, type_mnemonic};
use crate::zonefile::lexer::{ZoneSyntaxError, ZoneToken};
use crate::zonefile::rdata::fields::RdataCursor;
use crate::zonefile::rdata::types::rdata_layout;
use steerdns_core::base::text::encode_hex;
use steerdns_core::dns::wire::rdata_rules::follows_type_rules;

/// Formats uncompressed RDATA for a zone file. Uses the generic hexadecimal form (RFC 3597 §5) if the
/// `domain` crate does not support the type.
pub fn format_wire_rdata(rtype: u16, wire: &[u8]) -> String {
    let mut parser = Parser::from_ref(wire);
    match ZoneRecordData::<_, ParsedName<_>>::parse_rdata(Rtype::from_int(rtype), &mut parser) {
        Ok(Some(data)) => data.display_zonefile(DisplayKind::Simple).to_string(),
        _ => format!("\\# {} {}", wire.len(), encode_hex(wire)),
    }
}

/// Parses `tokens` as the RDATA of an `rtype` record, and returns it in wire format.
///
/// `type_range` is the location of the record type in `text`. `origin`, in wire format, is appended to
/// relative names.
pub(crate) fn parse_rdata(
    rtype: u16,
    text: &str,
    tokens: &[ZoneToken],
    type_range: Range<usize>,
    origin: &[u8],
) -> Result<Box<[u8]>, ZoneSyntaxError> {
    let mut fields = RdataCursor::new(text, origin, tokens, type_range);
    if fields.peek().is_some_and(|token| token.is_unquoted() && token.raw_text(text) == "\\#") {
        return parse_generic_rdata(rtype, &mut fields);
    }
    let Some(layout) = rdata_layout(rtype) else {
        return Err(ZoneSyntaxError::new(
            fields.last_range(),
            format!("cannot parse {} records in text format", type_mnemonic(rtype)),
        )
        .with_hint("use the generic format `\\# length hex-data` (RFC 3597)"));
    };
    let mut out = Vec::new();
    let result = layout
        .iter()
        .try_for_each(|(field_name, field)| field.parse_into(rtype, field_name, &mut fields, &mut out));
    result.map_err(|error| with_syntax_hint(rtype, error))?;
    if fields.next_token().is_some() {
        return Err(with_syntax_hint(
            rtype,
            fields.error_at_last_token(&format!(
                "unexpected `%` at the end of {} record",
                mnemonic_with_article(rtype)
            )),
        ));
    }
    Ok(out.into())
}

/// Parses the generic form `\# length hex` (RFC 3597 §5), which all types allow. For a known type, the bytes
/// must be valid RDATA.
fn parse_generic_rdata(rtype: u16, fields: &mut RdataCursor<'_>) -> Result<Box<[u8]>, ZoneSyntaxError> {
    let marker = fields.next_token().map(|token| token.range());
    let len = fields.parse_number("length", u16::MAX.into())?;
    let length_range = fields.last_range();
    let mut out = Vec::new();
    fields.parse_hex(&mut out)?;
    if out.len() != len as usize {
        return Err(ZoneSyntaxError::new(
            length_range,
            format!("declared data length is {len}, but the actual length is {}", out.len()),
        ));
    }
    if !matches_layout(rtype, &out) {
        let range = marker.unwrap_or(length_range);
        let error = ZoneSyntaxError::new(
            range,
            format!("hexadecimal data is not valid for {} record", mnemonic_with_article(rtype)),
        );
        return Err(match types::rdata_syntax(rtype) {
            Some(syntax) => error.with_hint(format!("use the record type's standard syntax: `{syntax}`")),
            None => error,
        });
    }
    Ok(out.into())
}

/// Returns whether `wire` is valid RDATA for `rtype`, so that secondaries can parse it. Any RDATA is valid
/// for an unassigned or private-use type.
pub fn is_valid_rdata(rtype: u16, wire: &[u8]) -> bool {
    matches_layout(rtype, wire) && follows_type_rules(rtype, wire)
}

/// Returns whether the RDATA `wire` consists of exactly the fields of `rtype`, or the fields of that type are
/// unknown. Zone files require only this of RDATA in generic form, not the type-specific rules.
fn matches_layout(rtype: u16, wire: &[u8]) -> bool {
    let Some(layout) = rdata_layout(rtype) else { return true };
    layout.iter().try_fold(0, |offset, (_, field)| field.end_offset(wire, offset)) == Some(wire.len())
}

/// Adds a hint with the syntax of `rtype`, unless the error already has a hint.
fn with_syntax_hint(rtype: u16, error: ZoneSyntaxError) -> ZoneSyntaxError {
    match (&error.hint, types::rdata_syntax(rtype)) {
        (None, Some(syntax)) => {
            error.with_hint(format!("the syntax for {} record is `{syntax}`", mnemonic_with_article(rtype)))
        }
        _ => error,
    }
}
