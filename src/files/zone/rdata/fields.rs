//! The fields of one record's RDATA: a cursor over its tokens.

use std::ops::Range;

use domain::utils::base64::Decoder;

use crate::dns::wire::name;
use crate::files::zone::lexer::{Fault, Token, decimal, shown};

/// The most octets of a character-string (RFC 1035 §3.3).
const STRING_OCTETS_MAX: usize = 255;
/// The most octets of RDATA: what its 16 bit length can say (RFC 1035 §3.2.1).
const RDATA_OCTETS_MAX: usize = 65_535;

/// The fields behind a record's type, read from the left.
pub(super) struct Fields<'a> {
    /// The text that the tokens were cut from.
    pub(super) text: &'a str,
    /// The origin that completes relative names, as wire octets.
    pub(super) origin: &'a [u8],
    tokens: &'a [Token],
    /// How many tokens were taken.
    taken: usize,
    /// The place of the record's type, where an empty RDATA is reported.
    rtype: Range<usize>,
}

impl<'a> Fields<'a> {
    /// The fields in `tokens`, which stand behind the type at `rtype`.
    pub(super) fn new(
        text: &'a str,
        origin: &'a [u8],
        tokens: &'a [Token],
        rtype: Range<usize>,
    ) -> Fields<'a> {
        Fields { text, origin, tokens, taken: 0, rtype }
    }

    /// The next token, without taking it.
    pub(super) fn peek(&self) -> Option<Token> {
        self.tokens.get(self.taken).copied()
    }

    /// The next token; `None` behind the last.
    pub(super) fn take(&mut self) -> Option<Token> {
        let token = self.peek()?;
        self.taken += 1;
        Some(token)
    }

    /// The next token, if it is a string whose quote stands directly behind the last token: the value of `key="value"`.
    pub(super) fn take_attached(&mut self) -> Option<Token> {
        let is_attached = |next: &Token| next.is_quoted() && next.start() == self.last().end;
        self.peek().filter(is_attached)?;
        self.take()
    }

    /// Where the last token taken stands in the text; before any was taken, where the type stands.
    pub(super) fn last(&self) -> Range<usize> {
        self.taken.checked_sub(1).map_or_else(|| self.rtype.clone(), |index| self.tokens[index].span())
    }

    /// A mistake in the last token taken; `%` in the sentence stands for it.
    pub(super) fn fault(&self, what: &str) -> Fault {
        let span = self.last();
        let shown = shown(&self.text[span.clone()]);
        Fault::new(span, what.replacen('%', &shown, 1))
    }

    /// The next token as written, without quotes if it has any; `what` names it in the error if there is none.
    pub(super) fn word(&mut self, what: &str) -> Result<&'a str, Fault> {
        let token = self.needed(what)?;
        Ok(token.written(self.text))
    }

    /// The next token; `what` names it in the error if there is none.
    pub(super) fn needed(&mut self, what: &str) -> Result<Token, Fault> {
        let token = self.peek_needed(what)?;
        self.taken += 1;
        Ok(token)
    }

    /// Like [`Fields::needed`], but without taking the token.
    pub(super) fn peek_needed(&self, what: &str) -> Result<Token, Fault> {
        let missing = || Fault::new(self.last(), format!("the record ends where its {what} ought to stand"));
        self.peek().ok_or_else(missing)
    }

    /// A decimal number of at most `max`.
    pub(super) fn number(&mut self, what: &str, max: u32) -> Result<u32, Fault> {
        let word = self.word(what)?;
        decimal(word)
            .filter(|&number| number <= u64::from(max))
            .and_then(|number| u32::try_from(number).ok())
            .ok_or_else(|| self.fault(&format!("`%` is no {what}: that is a number from 0 to {max}")))
    }

    /// A domain name, written behind `out` as wire octets.
    pub(super) fn name(&mut self, what: &str, out: &mut Vec<u8>) -> Result<(), Fault> {
        let token = self.needed(what)?;
        if !token.is_word() {
            return Err(self.fault(&format!("`%` is no {what}: names are not quoted")));
        }
        let word = token.written(self.text);
        name::encode_name(word.as_bytes(), Some(self.origin), out)
            .map_err(|error| self.fault(&format!("`%` is no {what}: {error}")))
    }

    /// A character-string, written behind `out` with its length in front.
    pub(super) fn string(&mut self, what: &str, out: &mut Vec<u8>) -> Result<(), Fault> {
        let octets = self.needed(what)?.octets(self.text);
        let len = u8::try_from(octets.len()).map_err(|_| {
            self.fault(&format!("a {what} has {} octets, and {STRING_OCTETS_MAX} is the most", octets.len()))
                .remedy("split it into several strings, each in quotes of its own")
        })?;
        out.push(len);
        out.extend(octets);
        self.bounded(out)
    }

    /// Hexadecimal digits to the end of the record, blanks between them as one likes.
    pub(super) fn hex(&mut self, out: &mut Vec<u8>) -> Result<(), Fault> {
        let mut half: Option<u8> = None;
        while let Some(token) = self.take() {
            for octet in token.written(self.text).bytes() {
                let Some(digit) = char::from(octet).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
                else {
                    return Err(self.fault("`%` is not hexadecimal"));
                };
                half = match half {
                    None => Some(digit),
                    Some(high) => {
                        out.push(high << 4 | digit);
                        None
                    }
                };
            }
            self.bounded(out)?;
        }
        if half.is_some() {
            return Err(self.fault("an odd number of hexadecimal digits"));
        }
        Ok(())
    }

    /// Base64 (RFC 4648 §4) to the end of the record, blanks within as one likes; at least one word.
    pub(super) fn base64(&mut self, what: &str, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.peek_needed(what)?;
        let mut decoder = Decoder::<Vec<u8>>::new();
        while let Some(token) = self.take() {
            let pushed = token.written(self.text).chars().try_for_each(|letter| decoder.push(letter));
            pushed.map_err(|_| self.fault("`%` is not base64"))?;
        }
        out.extend(decoder.finalize().map_err(|_| self.fault("the base64 is cut short"))?);
        self.bounded(out)
    }

    /// Refuses what is longer than RDATA may be.
    pub(super) fn bounded(&self, out: &[u8]) -> Result<(), Fault> {
        if out.len() > RDATA_OCTETS_MAX {
            return Err(self.fault(&format!("the record's data has more than {RDATA_OCTETS_MAX} octets")));
        }
        Ok(())
    }
}

/// A number that fits into `T`, or one of `names`, in upper or lower case.
pub(super) fn named<T: Copy + TryFrom<u64>>(
    fields: &mut Fields<'_>,
    what: &str,
    names: &[(&str, T)],
) -> Result<T, Fault> {
    numbered(fields.word(what)?, names)
        .ok_or_else(|| fields.fault(&format!("`%` is no {what}: neither a number nor a known name")))
}

/// The number that `word` is, or that it names.
pub(super) fn numbered<T: Copy + TryFrom<u64>>(word: &str, names: &[(&str, T)]) -> Option<T> {
    let named = names.iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, number)| *number);
    named.or_else(|| decimal(word).and_then(|number| T::try_from(number).ok()))
}
