//! RDATA: the fields behind a record's type -> wire octets, uncompressed, names absolute.
//!
//! `types` is the table of all types and their fields, `layout` reads each kind of field. The crate `domain` has the
//! mnemonics, and writes RDATA as text; nothing of it leaves this folder.

mod apl;
mod doubts;
mod fields;
mod layout;
mod loc;
mod ports;
mod svcb;
mod type_bitmap;
mod types;

use std::ops::Range;

use domain::base::iana::Rtype;
use domain::base::name::ParsedName;
use domain::base::rdata::ParseRecordData;
use domain::base::zonefile_fmt::{DisplayKind, ZonefileFmt};
use domain::dep::octseq::parse::Parser;
use domain::rdata::ZoneRecordData;

pub(in crate::files) use self::doubts::{doubt, names};
pub(in crate::files) use self::types::{a, is_meta};
pub use self::types::{mnemonic, rtype};
use crate::dns::wire::rdata_rules::follows_type_rules;
use crate::files::zone::lexer::{Fault, Token};
use crate::files::zone::rdata::fields::Fields;
use crate::files::zone::rdata::types::layout;

/// RDATA (uncompressed wire octets of `rtype`) as a master file has it: in hexadecimal digits (RFC 3597 §5) if `domain`
/// does not know the type.
pub fn written(rtype: u16, wire: &[u8]) -> String {
    let mut parser = Parser::from_ref(wire);
    match ZoneRecordData::<_, ParsedName<_>>::parse_rdata(Rtype::from_int(rtype), &mut parser) {
        Ok(Some(data)) => data.display_zonefile(DisplayKind::Simple).to_string(),
        _ => {
            let digits: String = wire.iter().map(|octet| format!("{octet:02x}")).collect();
            format!("\\# {} {digits}", wire.len())
        }
    }
}

/// The RDATA of a record of `rtype`, whose fields are `tokens`, behind the type at `at`.
///
/// `origin` (wire octets) completes relative names.
pub(in crate::files) fn read(
    rtype: u16,
    text: &str,
    tokens: &[Token],
    at: Range<usize>,
    origin: &[u8],
) -> Result<Box<[u8]>, Fault> {
    let mut fields = Fields::new(text, origin, tokens, at);
    if fields.peek().is_some_and(|token| token.is_word() && token.written(text) == "\\#") {
        return generic(rtype, &mut fields);
    }
    let Some(layout) = layout(rtype) else {
        return Err(Fault::new(fields.last(), format!("the text form of {} is not known here", a(rtype)))
            .remedy("write its data as `\\# length hexadecimal` (RFC 3597)"));
    };
    let mut out = Vec::new();
    let read = layout.iter().try_for_each(|(what, field)| field.read(rtype, what, &mut fields, &mut out));
    read.map_err(|fault| written_as(rtype, fault))?;
    if fields.take().is_some() {
        return Err(written_as(rtype, fields.fault(&format!("`%` is more than {} holds", a(rtype)))));
    }
    Ok(out.into())
}

/// `\# length hex` (RFC 3597 §5), which is allowed for all types. For a known type, the octets must be valid RDATA.
fn generic(rtype: u16, fields: &mut Fields<'_>) -> Result<Box<[u8]>, Fault> {
    let marker = fields.take().map(|token| token.span());
    let len = fields.number("length", u16::MAX.into())?;
    let length = fields.last();
    let mut out = Vec::new();
    fields.hex(&mut out)?;
    if out.len() != len as usize {
        return Err(Fault::new(length, format!("the length says {len}, and {} octets follow", out.len())));
    }
    if !matches_layout(rtype, &out) {
        let span = marker.unwrap_or(length);
        let fault = Fault::new(span, format!("these octets are no data of {}", a(rtype)));
        return Err(match types::form(rtype) {
            Some(fields) => fault.remedy(format!("write it in its own form: `{fields}`")),
            None => fault,
        });
    }
    Ok(out.into())
}

/// Whether `wire` is valid RDATA of `rtype`, which secondaries can parse. Any RDATA of an unassigned or private-use type is valid.
pub fn is_sound(rtype: u16, wire: &[u8]) -> bool {
    matches_layout(rtype, wire) && follows_type_rules(rtype, wire)
}

/// Whether `wire` has the fields of `rtype`, if these are known. Master files require only this.
fn matches_layout(rtype: u16, wire: &[u8]) -> bool {
    let Some(layout) = layout(rtype) else { return true };
    layout.iter().try_fold(0, |at, (_, field)| field.end(wire, at)) == Some(wire.len())
}

/// Adds to a mistake how records of the type are written, unless it has a remedy.
fn written_as(rtype: u16, fault: Fault) -> Fault {
    match (&fault.remedy, types::form(rtype)) {
        (None, Some(fields)) => fault.remedy(format!("{} is written `{fields}`", a(rtype))),
        _ => fault,
    }
}
