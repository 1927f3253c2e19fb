//! Splits zone files into entries and tokens, handling whitespace, comments, parentheses, quotes and escapes
//! (RFC 1035 §5.1).

use std::ops::Range;

use crate::zonefile::diagnostics::SharedCause;
use steerdns_core::dns::wire::name::parse_escape;

/// A word or quoted string in an entry, stored as a byte range in the source text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ZoneToken {
    start: usize,
    end: usize,
    is_quoted: bool,
}

impl ZoneToken {
    /// Returns the token's byte range, including quotes.
    pub(super) fn range(&self) -> Range<usize> {
        self.start..self.end
    }

    pub(super) fn start(&self) -> usize {
        self.start
    }

    pub(super) fn is_quoted(&self) -> bool {
        self.is_quoted
    }

    pub(super) fn is_unquoted(&self) -> bool {
        !self.is_quoted
    }

    /// Returns the token's part of `text` without surrounding quotes, leaving escapes unresolved.
    pub(super) fn raw_text<'a>(&self, text: &'a str) -> &'a str {
        if self.is_quoted() { &text[self.start + 1..self.end - 1] } else { &text[self.start..self.end] }
    }

    /// Returns the token's value with quotes removed and escapes resolved. The lexer has already validated
    /// the escapes.
    pub(super) fn unescaped_bytes(&self, text: &str) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.end - self.start);
        for (byte, _) in self.bytes_with_escape_flags(text) {
            bytes.push(byte);
        }
        bytes
    }

    /// Yields each byte of the token's value, and whether it was escaped.
    pub(super) fn bytes_with_escape_flags<'a>(
        &self,
        text: &'a str,
    ) -> impl Iterator<Item = (u8, bool)> + use<'a> {
        let mut rest = self.raw_text(text).as_bytes();
        std::iter::from_fn(move || {
            let (&byte, remainder) = rest.split_first()?;
            if byte == b'\\'
                && let Some((byte, remainder)) = parse_escape(remainder)
            {
                rest = remainder;
                return Some((byte, true));
            }
            rest = remainder;
            Some((byte, false))
        })
    }
}

/// A problem in a zone file entry, and the byte range that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZoneSyntaxError {
    pub(super) range: Range<usize>,
    pub(super) message: String,
    pub(super) hint: Option<String>,
    /// The cause that this error shares with other lines, if it should be reported only once.
    pub(super) cause: Option<SharedCause>,
}

impl ZoneSyntaxError {
    pub(super) fn new(range: Range<usize>, message: impl Into<String>) -> ZoneSyntaxError {
        ZoneSyntaxError { range, message: message.into(), hint: None, cause: None }
    }

    pub(super) fn with_hint(self, hint: impl Into<String>) -> ZoneSyntaxError {
        ZoneSyntaxError { hint: Some(hint.into()), ..self }
    }
}

/// Splits a zone file into entries. An entry is a non-empty line, or several lines joined by parentheses.
pub(super) struct ZoneLexer<'a> {
    text: &'a str,
    pos: usize,
}

impl<'a> ZoneLexer<'a> {
    pub(super) fn new(text: &'a str) -> ZoneLexer<'a> {
        ZoneLexer { text, pos: 0 }
    }

    pub(super) fn starting_at(text: &'a str, pos: usize) -> ZoneLexer<'a> {
        ZoneLexer { text, pos }
    }

    /// Returns the byte offset at which the search for the next entry starts, just after the last line of the
    /// previous entry.
    pub(super) fn position(&self) -> usize {
        self.pos
    }

    /// Reads the next entry into `tokens`, which gets at least one token. Returns whether the entry is
    /// indented and thus inherits the previous owner, or `None` at the end of the text.
    ///
    /// After an error, the next call resumes after the invalid entry.
    pub(super) fn next_entry(
        &mut self,
        tokens: &mut Vec<ZoneToken>,
    ) -> Option<Result<bool, ZoneSyntaxError>> {
        tokens.clear();
        let bytes = self.text.as_bytes();
        let mut indented = self.is_at_whitespace();
        let mut open_paren = None;

        while let Some(&byte) = bytes.get(self.pos) {
            let error = match byte {
                b' ' | b'\t' => {
                    self.pos += 1;
                    continue;
                }
                b'\n' | b'\r' => {
                    self.pos += 1;
                    if open_paren.is_some() {
                        continue;
                    }
                    if !tokens.is_empty() {
                        return Some(Ok(indented));
                    }
                    indented = self.is_at_whitespace();
                    continue;
                }
                b';' => {
                    self.pos = self.line_end();
                    continue;
                }
                b'(' if open_paren.is_none() => {
                    open_paren = Some(self.pos);
                    self.pos += 1;
                    continue;
                }
                b'(' => ZoneSyntaxError::new(self.pos..self.pos + 1, "nested parentheses are not allowed")
                    .with_hint("close the previous `(`, or escape this one as `\\(`"),
                b')' if open_paren.is_some() => {
                    open_paren = None;
                    self.pos += 1;
                    continue;
                }
                b')' => ZoneSyntaxError::new(self.pos..self.pos + 1, "unmatched `)`")
                    .with_hint("for a literal parenthesis, use `\\)`"),
                _ => match self.read_token(byte) {
                    Ok(token) => {
                        tokens.push(token);
                        continue;
                    }
                    Err(error) => error,
                },
            };
            self.skip_invalid_entry(open_paren.is_some());
            return Some(Err(error));
        }

        if let Some(open_paren) = open_paren {
            self.pos = open_paren;
            self.skip_invalid_entry(true);
            return Some(Err(ZoneSyntaxError::new(open_paren..open_paren + 1, "unclosed `(`")
                .with_hint("add `)` at the end of the record")));
        }
        (!tokens.is_empty()).then_some(Ok(indented))
    }

    /// Returns whether the next byte is a space or a tab. Line breaks do not count.
    fn is_at_whitespace(&self) -> bool {
        matches!(self.text.as_bytes().get(self.pos), Some(b' ' | b'\t'))
    }

    fn line_end(&self) -> usize {
        let rest = &self.text.as_bytes()[self.pos..];
        self.pos + rest.iter().position(|byte| matches!(byte, b'\n' | b'\r')).unwrap_or(rest.len())
    }

    /// Advances to the next line or, if the error was inside parentheses, to the next line that starts with
    /// an owner or directive.
    fn skip_invalid_entry(&mut self, parenthesized: bool) {
        loop {
            self.pos = (self.line_end() + 1).min(self.text.len());
            let first = self.text.as_bytes().get(self.pos);
            if !parenthesized || !matches!(first, Some(b' ' | b'\t' | b'\r' | b'\n' | b')' | b';')) {
                return;
            }
        }
    }

    /// Reads the token at the current position, whose first byte is `first`.
    fn read_token(&mut self, first: u8) -> Result<ZoneToken, ZoneSyntaxError> {
        let start = self.pos;
        let is_quoted = first == b'"';
        if is_quoted {
            self.consume_quoted(start)?
        } else {
            self.consume_unquoted()?
        }
        Ok(ZoneToken { start, end: self.pos, is_quoted })
    }

    /// Advances to the end of an unquoted token.
    fn consume_unquoted(&mut self) -> Result<(), ZoneSyntaxError> {
        while let Some(&byte) = self.text.as_bytes().get(self.pos) {
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' | b';' | b'(' | b')' | b'"' => break,
                b'\\' | 0 => self.consume_escape(byte)?,
                _ => self.pos += 1,
            }
        }
        Ok(())
    }

    /// Advances past the closing quote of the string that opens at `quote_pos`.
    fn consume_quoted(&mut self, quote_pos: usize) -> Result<(), ZoneSyntaxError> {
        self.pos = quote_pos + 1;
        loop {
            match self.text.as_bytes().get(self.pos) {
                Some(b'"') => {
                    self.pos += 1;
                    return Ok(());
                }
                None | Some(b'\n' | b'\r') => {
                    return Err(ZoneSyntaxError::new(quote_pos..quote_pos + 1, "unterminated quoted string")
                        .with_hint(
                            "add a closing `\"` on the same line, or use `\\\"` for a literal quote",
                        ));
                }
                Some(&byte @ (b'\\' | 0)) => self.consume_escape(byte)?,
                Some(_) => self.pos += 1,
            }
        }
    }

    /// Advances past the escape sequence that `byte` starts, or rejects it if it is NUL.
    fn consume_escape(&mut self, byte: u8) -> Result<(), ZoneSyntaxError> {
        let rest = &self.text.as_bytes()[self.pos + 1..];
        match byte {
            0 => Err(ZoneSyntaxError::new(self.pos..self.pos + 1, "unexpected NUL byte")
                .with_hint("check that this is a text file, or escape the byte as `\\000`")),
            _ if matches!(rest.first(), None | Some(b'\r' | b'\n')) => {
                Err(ZoneSyntaxError::new(self.pos..self.pos + 1, "unexpected `\\` at the end of the line")
                    .with_hint(
                        "use parentheses to continue a record on the next line, or `\\\\` for a \
                         literal backslash",
                    ))
            }
            _ => {
                let Some((_, remainder)) = parse_escape(rest) else {
                    let digits = rest.iter().take(3).take_while(|digit| digit.is_ascii_digit()).count();
                    return Err(ZoneSyntaxError::new(
                        self.pos..self.pos + 1 + digits,
                        "invalid escape sequence: `\\` must be followed by a non-digit or by three digits \
                         (000 to 255)",
                    ));
                };
                self.pos += 1 + rest.len() - remainder.len();
                Ok(())
            }
        }
    }
}

/// Truncates a long token for display in a message.
pub(super) fn truncate_token(token: &str) -> String {
    const DISPLAY_CHARS_MAX: usize = 48;
    match token.char_indices().nth(DISPLAY_CHARS_MAX) {
        None => token.to_string(),
        Some((cut, _)) => format!("{}…", &token[..cut]),
    }
}

/// Parses a number that consists only of decimal digits.
pub(super) fn parse_decimal(text: &str) -> Option<u64> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lex_entries(text: &str) -> Vec<Result<(bool, Vec<String>), ZoneSyntaxError>> {
        let mut lexer = ZoneLexer::new(text);
        let mut tokens = Vec::new();
        let mut all = Vec::new();
        while let Some(entry) = lexer.next_entry(&mut tokens) {
            all.push(entry.map(|indented| {
                let values = tokens
                    .iter()
                    .map(|token| String::from_utf8_lossy(&token.unescaped_bytes(text)).into_owned());
                (indented, values.collect())
            }));
        }
        all
    }

    fn lex_single_entry(text: &str) -> (bool, Vec<String>) {
        let mut all = lex_entries(text);
        assert_eq!(all.len(), 1, "{text:?} gives {all:?}");
        all.remove(0).unwrap()
    }

    #[test]
    fn comments_blank_lines_and_line_ends_do_not_matter() {
        for text in ["a b", "a b\n", "\r\n; c\r\na\tb ; \"c\r\n", "\n \n\t; x\na b", "a;b\n"] {
            let (indented, values) = lex_single_entry(text);
            assert!(!indented);
            assert_eq!(values[0], "a");
        }
        assert!(lex_entries("").is_empty());
        assert!(lex_entries(" \t\r\n;").is_empty());
    }

    #[test]
    fn leading_whitespace_marks_an_inherited_owner() {
        assert_eq!(lex_single_entry("  A"), (true, vec!["A".to_string()]));
        assert_eq!(lex_single_entry("; x\n\tA"), (true, vec!["A".to_string()]));
    }

    #[test]
    fn parentheses_join_lines() {
        assert_eq!(lex_single_entry("a ( b ; c )\n d\n)e").1, ["a", "b", "d", "e"]);
        assert_eq!(lex_single_entry("a(b)c").1, ["a", "b", "c"]);
    }

    #[test]
    fn special_characters_are_literal_inside_quotes() {
        assert_eq!(lex_single_entry(r#"a "b;c ( \" \\ " "" "d""e""#).1, ["a", "b;c ( \" \\ ", "", "d", "e"]);
    }

    #[test]
    fn quote_starts_a_new_token_even_after_an_equals_sign() {
        assert_eq!(lex_single_entry(r#"a b="c d" e"#).1, ["a", "b=", "c d", "e"]);
        assert_eq!(lex_single_entry(r#"a b"c""#).1, ["a", "b", "c"]);
    }

    #[test]
    fn escapes_decode_to_bytes_and_protect_special_characters() {
        assert_eq!(lex_single_entry(r"a\032b\;c\(\065").1, ["a b;c(A"]);
        assert_eq!(lex_single_entry("a\\\"b\\\\").1, ["a\"b\\"]);
    }

    #[test]
    fn lexing_resumes_on_the_next_line_after_an_error() {
        for bad in ["a \"b", "a )", "a \\256", "a \\25", "a \0", "a \\"] {
            let all = lex_entries(&format!("{bad}\nc d"));
            assert_eq!(all.len(), 2, "{bad:?}");
            assert!(all[0].is_err() && all[1].is_ok(), "{bad:?}");
        }
    }

    #[test]
    fn an_open_parenthesis_does_not_hide_the_rest_of_the_file() {
        let all = lex_entries("a SOA ( 1\n 2\n 3\n\n; x\nb A\nc A");
        assert!(all[0].is_err());
        assert_eq!(all.len(), 3);
    }

    #[test]
    fn decimal_numbers_allow_only_digits() {
        assert_eq!(parse_decimal("007"), Some(7));
        for bad in ["", "+1", "-1", "1 ", "0x1"] {
            assert_eq!(parse_decimal(bad), None, "{bad}");
        }
    }
}
