//! Detects typing and pasting errors within one entry: comment syntax from other languages, confusable spaces
//! and quotes, and unquoted strings.
//!
//! An entry that parses keeps its RFC 1035 meaning, as in BIND, NSD and Knot, and gets a note. If an entry
//! does not parse, the typo is reported instead of the error that it causes.

use super::lexer::{ZoneSyntaxError, ZoneToken, truncate_token};
use crate::text::confusables::{ConfusableChar, find_confusables};
use steerdns_core::dns::zone::record::rtype;

/// The comment markers of shells, TOML and named.conf.
const FOREIGN_COMMENT_MARKERS: [&str; 3] = ["#", "//", "/*"];
const COMMENT_HINT: &str = "use `;` to start a comment";
/// Windows-1252 bytes as escaped by [`super::encoding`], and the characters that they encode.
const WINDOWS_1252_ESCAPES: [(&str, char); 4] =
    [("\\160", '\u{a0}'), ("\\147", '“'), ("\\148", '”'), ("\\150", '–')];
/// The prefixes of SPF terms (RFC 7208 §5, §6).
const SPF_TERMS: [&str; 10] =
    ["include:", "ip4:", "ip6:", "exists:", "redirect=", "a ", "mx ", "-all", "~all", "?all"];

/// Replaces `error` if a typo explains it, such as `#` used to start a comment. `tokens` are those read
/// before the error.
pub(super) fn find_root_cause(text: &str, tokens: &[ZoneToken], error: ZoneSyntaxError) -> ZoneSyntaxError {
    let is_include =
        tokens.first().is_some_and(|first| first.raw_text(text).eq_ignore_ascii_case("$INCLUDE"));
    let suspects = tokens.iter().enumerate().take_while(|(_, token)| token.start() < error.range.end);
    let mut suspects = suspects.filter(|(index, token)| token.is_unquoted() && !(is_include && *index == 1));
    let typo = suspects.find_map(|(_, token)| {
        let raw = token.raw_text(text);
        let is_in_error = error.range.contains(&token.start());
        let attached = (is_in_error && raw.contains('#') && !raw.contains("\\#")).then_some("#");
        if let Some(marker) = foreign_comment_marker(raw).or(attached) {
            let message = format!("`{marker}` does not start a comment in a zone file");
            return Some(ZoneSyntaxError::new(token.range(), message).with_hint(COMMENT_HINT));
        }
        let escaped = WINDOWS_1252_ESCAPES.iter().find(|(escape, _)| is_in_error && raw.contains(escape));
        let escaped = escaped.and_then(|(_, character)| {
            Some(confusable_error(*token, *character, ConfusableChar::classify(*character)?))
        });
        find_confusable_in_token(text, *token).or(escaped)
    });
    typo.unwrap_or(error)
}

/// Finds another language's comment marker, a misplaced `@`, or a confusable character in an owner that
/// parsed.
pub(super) fn find_owner_typo(text: &str, token: ZoneToken) -> Option<ZoneSyntaxError> {
    let raw = token.raw_text(text);
    if let Some(marker) = foreign_comment_marker(raw)
        && token.is_unquoted()
    {
        let message = format!(
            "`{marker}` does not start a comment, so this record is served with the owner name `{}`",
            truncate_token(raw)
        );
        return Some(ZoneSyntaxError::new(token.range(), message).with_hint(COMMENT_HINT));
    }
    find_embedded_at_sign(text, token).or_else(|| find_confusable_in_token(text, token))
}

/// Finds an unescaped `@` among other characters, as in GoDaddy exports: `_sip._tls.@`. Only a standalone `@`
/// means the origin.
fn find_embedded_at_sign(text: &str, token: ZoneToken) -> Option<ZoneSyntaxError> {
    let raw = token.raw_text(text);
    if raw == "@" || !raw.contains('@') || raw.contains("\\@") {
        return None;
    }
    let message = format!(
        "`@` in `{}` is a literal character; only a standalone `@` refers to the origin",
        truncate_token(raw)
    );
    let hint = match raw.trim_end_matches('.').strip_suffix(".@") {
        Some(front) => format!("did you mean `{}`?", truncate_token(front)),
        None => "use `@` on its own, or remove it from the name".into(),
    };
    Some(ZoneSyntaxError::new(token.range(), message).with_hint(hint))
}

/// Returns the first likely typo in RDATA that parsed, such as a curly quote or an unquoted `;` in TXT data.
pub(super) fn find_rdata_typo(rtype: u16, text: &str, fields: &[ZoneToken]) -> Option<ZoneSyntaxError> {
    if fields.first()?.raw_text(text) == "\\#" {
        return None;
    }
    if let Some(typo) = fields.iter().find_map(|token| find_confusable_in_token(text, *token)) {
        return Some(typo);
    }
    match rtype {
        rtype::TXT | SPF => find_foreign_comment(text, fields)
            .or_else(|| find_unquoted_semicolon(text, fields))
            .or_else(|| find_literal_quotes(text, fields))
            .or_else(|| find_missing_space(text, fields)),
        CAA | URI => find_unquoted_semicolon(text, fields)
            .or_else(|| find_literal_quotes(text, &fields[fields.len() - 1..])),
        _ => None,
    }
}

/// The SPF record type (RFC 7208 §3.1), which has the same syntax as TXT.
const SPF: u16 = 99;
/// The CAA record type (RFC 8659), whose value may have parameters after a `;`.
const CAA: u16 = 257;
/// The URI record type (RFC 7553).
const URI: u16 = 256;

/// Returns the comment marker of another language that `text` starts with, if any.
fn foreign_comment_marker(text: &str) -> Option<&'static str> {
    FOREIGN_COMMENT_MARKERS.into_iter().find(|marker| text.starts_with(marker))
}

/// Quoted prose may contain any character, so in a quoted string a confusable counts only if the rest is
/// ASCII, and a visible one only in a machine-readable record (`v=…`).
fn find_confusable_in_token(text: &str, token: ZoneToken) -> Option<ZoneSyntaxError> {
    let raw = token.raw_text(text);
    let (_, character, kind) = find_confusables(raw)
        .find(|(.., kind)| token.is_unquoted() || kind.is_invisible() || has_version_tag(raw))?;
    let is_prose =
        token.is_quoted() && raw.chars().any(|c| !c.is_ascii() && ConfusableChar::classify(c).is_none());
    (!is_prose).then(|| confusable_error(token, character, kind))
}

fn confusable_error(token: ZoneToken, character: char, kind: ConfusableChar) -> ZoneSyntaxError {
    ZoneSyntaxError::new(token.range(), format!("found {}", kind.describe(character))).with_hint(kind.hint())
}

/// Returns whether `text` starts with `v=` like SPF, DKIM and DMARC records, ignoring leading confusables.
fn has_version_tag(text: &str) -> bool {
    let text = text.trim_start_matches(|c| ConfusableChar::classify(c).is_some());
    text.get(..2).is_some_and(|tag| tag.eq_ignore_ascii_case("v="))
}

/// Detects a trailing comment such as `# …` in a TXT or SPF record, whose words would be additional strings.
fn find_foreign_comment(text: &str, fields: &[ZoneToken]) -> Option<ZoneSyntaxError> {
    let mut unquoted = fields[1..].iter().filter(|token| token.is_unquoted());
    let (token, marker) =
        unquoted.find_map(|token| Some((token, foreign_comment_marker(token.raw_text(text))?)))?;
    let message = format!("`{marker}` does not start a comment, so the text after it is part of the record");
    Some(ZoneSyntaxError::new(token.range(), message).with_hint(COMMENT_HINT))
}

/// Detects a value that is truncated by an unquoted `;`, as in `v=DKIM1; k=rsa`.
fn find_unquoted_semicolon(text: &str, fields: &[ZoneToken]) -> Option<ZoneSyntaxError> {
    let is_truncated = |token: &&ZoneToken| {
        let rest = &text[token.range().end..];
        let Some(comment) = rest.trim_start_matches([' ', '\t']).strip_prefix(';') else { return false };
        let comment = comment.trim_start_matches([' ', '\t']);
        let tag = comment.bytes().take_while(u8::is_ascii_alphanumeric).count();
        let continues = tag > 0 && comment[tag..].starts_with('=');
        let raw = token.raw_text(text);
        match token.is_unquoted() {
            true => continues || rest.starts_with(';') && raw.contains('='),
            false => continues && has_version_tag(raw) && !raw.contains([' ', ';']),
        }
    };
    let token = fields.iter().find(is_truncated)?;
    let message = format!(
        "value is truncated after `{}` because an unquoted `;` starts a comment",
        truncate_token(token.raw_text(text))
    );
    Some(ZoneSyntaxError::new(token.range(), message).with_hint("enclose the entire value in double quotes"))
}

/// Detects quotes that would be served as part of the value: single quotes, backticks, or escaped double
/// quotes.
fn find_literal_quotes(text: &str, fields: &[ZoneToken]) -> Option<ZoneSyntaxError> {
    let first = fields.first()?;
    let last = fields.last()?;
    let is_around =
        |quote: &&str| first.raw_text(text).starts_with(*quote) && last.raw_text(text).ends_with(*quote);
    ["'", "`", "\\\""].into_iter().find(is_around)?;
    let message = "the quotes around this text are served as part of the value";
    Some(
        ZoneSyntaxError::new(first.range(), message)
            .with_hint("enclose the value in a single pair of unescaped double quotes"),
    )
}

/// Detects TXT or SPF strings that were probably intended as one, such as unquoted words or adjacent SPF
/// terms. Clients concatenate strings without a separator (RFC 7208 §3.3, RFC 6376 §3.6.2.2).
fn find_missing_space(text: &str, fields: &[ZoneToken]) -> Option<ZoneSyntaxError> {
    let is_spf = fields[0].raw_text(text).get(..6).is_some_and(|tag| tag.eq_ignore_ascii_case("v=spf1"));
    fields.windows(2).find_map(|pair| {
        let [front, back] = [pair[0], pair[1]].map(|token| token.raw_text(text));
        let between = &text[pair[0].range().end..pair[1].start()];
        let is_separated = !between.is_empty() && !between.contains('\n') && !front.ends_with(';');
        let (message, hint) = if is_separated && pair.iter().any(ZoneToken::is_unquoted) {
            ("each unquoted word is a separate string", "enclose the entire value in double quotes")
        } else if is_spf && !front.ends_with(' ') && SPF_TERMS.iter().any(|term| back.starts_with(term)) {
            ("missing space between SPF terms", "add a space before the closing quote of the first string")
        } else {
            return None;
        };
        let first_term = |part: &str| part.split(' ').next().map_or_default(truncate_token);
        let joined = first_term(front.rsplit(' ').next().unwrap_or_default()) + &first_term(back);
        let message = format!("{message}; clients concatenate the strings as `{joined}`");
        Some(ZoneSyntaxError::new(pair[0].start()..pair[1].range().end, message).with_hint(hint))
    })
}
