//! A cursor for parsing the RDATA tokens of one record.

use std::ops::Range;

use domain::utils::base64::Decoder;

use crate::zonefile::lexer::{ZoneSyntaxError, ZoneToken, parse_decimal, truncate_token};
use steerdns_core::dns::wire::name;

/// The maximum length of a character-string (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;
/// The maximum length of RDATA, limited by its 16-bit length field (RFC 1035 §3.2.1).
const RDATA_BYTES_MAX: usize = 65_535;

/// A cursor over the tokens that follow a record's type.
pub(super) struct RdataCursor<'a> {
    /// The text that the tokens refer to.
    pub(super) text: &'a str,
    /// The origin for relative names, in wire format.
    pub(super) origin: &'a [u8],
    tokens: &'a [ZoneToken],
    /// The number of tokens consumed so far.
    consumed: usize,
    /// The byte range of the record type, where empty RDATA is reported.
    type_range: Range<usize>,
}

impl<'a> RdataCursor<'a> {
    pub(super) fn new(
        text: &'a str,
        origin: &'a [u8],
        tokens: &'a [ZoneToken],
        type_range: Range<usize>,
    ) -> RdataCursor<'a> {
        RdataCursor { text, origin, tokens, consumed: 0, type_range }
    }

    pub(super) fn peek(&self) -> Option<ZoneToken> {
        self.tokens.get(self.consumed).copied()
    }

    pub(super) fn next_token(&mut self) -> Option<ZoneToken> {
        let token = self.peek()?;
        self.consumed += 1;
        Some(token)
    }

    /// Consumes the next token if it is a quoted string directly after the previous token, such as the value
    /// in `key="value"`.
    pub(super) fn next_adjacent_string(&mut self) -> Option<ZoneToken> {
        let is_attached = |next: &ZoneToken| next.is_quoted() && next.start() == self.last_range().end;
        self.peek().filter(is_attached)?;
        self.next_token()
    }

    /// Returns the byte range of the last consumed token, or of the record type if none has been consumed.
    pub(super) fn last_range(&self) -> Range<usize> {
        self.consumed
            .checked_sub(1)
            .map_or_else(|| self.type_range.clone(), |index| self.tokens[index].range())
    }

    /// Creates an error at the last consumed token. The first `%` in `template` is replaced by that token.
    pub(super) fn error_at_last_token(&self, template: &str) -> ZoneSyntaxError {
        let range = self.last_range();
        let token_text = truncate_token(&self.text[range.clone()]);
        ZoneSyntaxError::new(range, template.replacen('%', &token_text, 1))
    }

    /// Consumes the next token and returns its raw text without quotes. `field_name` names it in the error if
    /// it is missing.
    pub(super) fn require_text(&mut self, field_name: &str) -> Result<&'a str, ZoneSyntaxError> {
        let token = self.require_token(field_name)?;
        Ok(token.raw_text(self.text))
    }

    /// Consumes and returns the next token. `field_name` names it in the error if it is missing.
    pub(super) fn require_token(&mut self, field_name: &str) -> Result<ZoneToken, ZoneSyntaxError> {
        let token = self.peek_required(field_name)?;
        self.consumed += 1;
        Ok(token)
    }

    /// `field_name` names the token in the error if it is missing.
    pub(super) fn peek_required(&self, field_name: &str) -> Result<ZoneToken, ZoneSyntaxError> {
        let missing =
            || ZoneSyntaxError::new(self.last_range(), format!("incomplete record: missing {field_name}"));
        self.peek().ok_or_else(missing)
    }

    /// Parses the next token as a decimal number no greater than `max`.
    pub(super) fn parse_number(&mut self, field_name: &str, max: u32) -> Result<u32, ZoneSyntaxError> {
        let text = self.require_text(field_name)?;
        parse_decimal(text)
            .filter(|&number| number <= u64::from(max))
            .and_then(|number| u32::try_from(number).ok())
            .ok_or_else(|| {
                self.error_at_last_token(&format!(
                    "invalid {field_name} `%`: expected an integer from 0 to {max}"
                ))
            })
    }

    /// Parses the next token as a domain name, and appends it to `out` in wire format.
    pub(super) fn parse_name(&mut self, field_name: &str, out: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
        let token = self.require_token(field_name)?;
        if !token.is_unquoted() {
            return Err(
                self.error_at_last_token(&format!("invalid {field_name} `%`: names must not be quoted"))
            );
        }
        let text = token.raw_text(self.text);
        name::encode_name(text.as_bytes(), Some(self.origin), out)
            .map_err(|error| self.error_at_last_token(&format!("invalid {field_name} `%`: {error}")))
    }

    /// Parses the next token as a character-string, and appends it to `out` with a length prefix.
    pub(super) fn parse_character_string(
        &mut self,
        field_name: &str,
        out: &mut Vec<u8>,
    ) -> Result<(), ZoneSyntaxError> {
        let bytes = self.require_token(field_name)?.unescaped_bytes(self.text);
        let len = u8::try_from(bytes.len()).map_err(|_| {
            self.error_at_last_token(&format!(
                "{field_name} is too long ({} bytes, maximum {STRING_BYTES_MAX})",
                bytes.len()
            ))
            .with_hint("split the text into several quoted strings")
        })?;
        out.push(len);
        out.extend(bytes);
        self.check_rdata_len(out)
    }

    /// Decodes all remaining tokens as hexadecimal digits, which may be split anywhere, and appends the bytes
    /// to `out`.
    pub(super) fn parse_hex(&mut self, out: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
        let mut high_nibble: Option<u8> = None;
        while let Some(token) = self.next_token() {
            for byte in token.raw_text(self.text).bytes() {
                let Some(digit) = char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
                else {
                    return Err(self.error_at_last_token("invalid hexadecimal data `%`"));
                };
                high_nibble = match high_nibble {
                    None => Some(digit),
                    Some(high) => {
                        out.push(high << 4 | digit);
                        None
                    }
                };
            }
            self.check_rdata_len(out)?;
        }
        if high_nibble.is_some() {
            return Err(self.error_at_last_token("hexadecimal data has an odd number of digits"));
        }
        Ok(())
    }

    /// Decodes all remaining tokens (at least one) as base64 (RFC 4648 §4), which may be split anywhere, and
    /// appends the bytes to `out`.
    pub(super) fn parse_base64(
        &mut self,
        field_name: &str,
        out: &mut Vec<u8>,
    ) -> Result<(), ZoneSyntaxError> {
        self.peek_required(field_name)?;
        let mut decoder = Decoder::<Vec<u8>>::new();
        while let Some(token) = self.next_token() {
            let pushed = token.raw_text(self.text).chars().try_for_each(|letter| decoder.push(letter));
            pushed.map_err(|_| self.error_at_last_token("invalid base64 data `%`"))?;
        }
        out.extend(decoder.finalize().map_err(|_| self.error_at_last_token("base64 data is truncated"))?);
        self.check_rdata_len(out)
    }

    pub(super) fn check_rdata_len(&self, out: &[u8]) -> Result<(), ZoneSyntaxError> {
        if out.len() > RDATA_BYTES_MAX {
            return Err(self
                .error_at_last_token(&format!("record data is too long (maximum {RDATA_BYTES_MAX} bytes)")));
        }
        Ok(())
    }
}

/// Parses the next token as a number that fits in `T`, or as one of `mnemonics`, ignoring case.
pub(super) fn read_number_or_mnemonic<T: Copy + TryFrom<u64>>(
    fields: &mut RdataCursor<'_>,
    field_name: &str,
    mnemonics: &[(&str, T)],
) -> Result<T, ZoneSyntaxError> {
    parse_number_or_mnemonic(fields.require_text(field_name)?, mnemonics).ok_or_else(|| {
        fields
            .error_at_last_token(&format!("invalid {field_name} `%`: expected a number or a known mnemonic"))
    })
}

/// Parses `text` as a number that fits in `T`, or as one of `mnemonics`, ignoring case.
pub(super) fn parse_number_or_mnemonic<T: Copy + TryFrom<u64>>(
    text: &str,
    mnemonics: &[(&str, T)],
) -> Option<T> {
    let named = mnemonics.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, number)| *number);
    named.or_else(|| parse_decimal(text).and_then(|number| T::try_from(number).ok()))
}
