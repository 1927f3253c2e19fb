//! Slips of typing and pasting within one entry: comments of other languages, lookalikes of blanks and quotes, strings without quotes.
//!
//! An entry that can be read keeps the meaning that RFC 1035 gives it, as in BIND, NSD and Knot, and gets a note. Of one that cannot, the
//! slip is reported in place of the mistake that follows from it.

use super::lexer::{Fault, Token, shown};
use crate::dns::zone::record::rtype;
use crate::files::text::lookalikes::{Lookalike, lookalikes};

/// What begins a comment in shells, TOML and named.conf.
const OTHER_COMMENTS: [&str; 3] = ["#", "//", "/*"];
const COMMENT_REMEDY: &str = "a comment begins with `;`";
/// Octets of Windows-1252, as [`octets`](super::octets) escapes them, and their characters.
const ESCAPED: [(&str, char); 4] = [("\\160", '\u{a0}'), ("\\147", '“'), ("\\148", '”'), ("\\150", '–')];
/// What begins a term of SPF (RFC 7208 §5, §6).
const SPF_TERMS: [&str; 10] =
    ["include:", "ip4:", "ip6:", "exists:", "redirect=", "a ", "mx ", "-all", "~all", "?all"];

/// The slip that causes a mistake, else the mistake itself. `tokens` are those of the entry, as far as they were read.
pub(super) fn cause(text: &str, tokens: &[Token], fault: Fault) -> Fault {
    let is_include = tokens.first().is_some_and(|first| first.written(text).eq_ignore_ascii_case("$INCLUDE"));
    let suspects = tokens.iter().enumerate().take_while(|(_, token)| token.start() < fault.span.end);
    let mut suspects = suspects.filter(|(index, token)| token.is_word() && !(is_include && *index == 1));
    let slip = suspects.find_map(|(_, token)| {
        let (written, is_at_fault) = (token.written(text), fault.span.contains(&token.start()));
        let attached = (is_at_fault && written.contains('#') && !written.contains("\\#")).then_some("#");
        if let Some(mark) = comment_mark(written).or(attached) {
            let what = format!("`{mark}` begins no comment in a master file");
            return Some(Fault::new(token.span(), what).remedy(COMMENT_REMEDY));
        }
        let escaped = ESCAPED.iter().find(|(escape, _)| is_at_fault && written.contains(escape));
        let escaped =
            escaped.and_then(|(_, character)| Some(named(*token, *character, Lookalike::of(*character)?)));
        lookalike(text, *token).or(escaped)
    });
    slip.unwrap_or(fault)
}

/// The slip in an owner that was read.
pub(super) fn in_owner(text: &str, token: Token) -> Option<Fault> {
    let written = token.written(text);
    if let Some(mark) = comment_mark(written).filter(|_| token.is_word()) {
        let what = format!("`{mark}` begins no comment: this record is served under `{}`", shown(written));
        return Some(Fault::new(token.span(), what).remedy(COMMENT_REMEDY));
    }
    at_sign(text, token).or_else(|| lookalike(text, token))
}

/// An `@` that is only a part of a name, as in the exports of GoDaddy: `_sip._tls.@`.
fn at_sign(text: &str, token: Token) -> Option<Fault> {
    let written = token.written(text);
    if written == "@" || !written.contains('@') || written.contains("\\@") {
        return None;
    }
    let what = format!(
        "the `@` in `{}` is a letter of the name: it means the origin only where it stands alone",
        shown(written)
    );
    let remedy = match written.trim_end_matches('.').strip_suffix(".@") {
        Some(front) => format!("write `{}`", shown(front)),
        None => "write `@` alone, or the name without it".into(),
    };
    Some(Fault::new(token.span(), what).remedy(remedy))
}

/// The slip in the fields of a record of type `of` that was read.
pub(super) fn in_data(of: u16, text: &str, fields: &[Token]) -> Option<Fault> {
    if fields.first()?.written(text) == "\\#" {
        return None;
    }
    if let Some(slip) = fields.iter().find_map(|token| lookalike(text, *token)) {
        return Some(slip);
    }
    match of {
        rtype::TXT | SPF => commented(text, fields)
            .or_else(|| cut_short(text, fields))
            .or_else(|| misquoted(text, fields))
            .or_else(|| glued(text, fields)),
        CAA | URI => cut_short(text, fields).or_else(|| misquoted(text, &fields[fields.len() - 1..])),
        _ => None,
    }
}

/// The type SPF (RFC 7208 §3.1), which is written like TXT.
const SPF: u16 = 99;
/// The type CAA (RFC 8659), whose value may have parameters behind a `;`.
const CAA: u16 = 257;
/// The type URI (RFC 7553).
const URI: u16 = 256;

fn comment_mark(word: &str) -> Option<&'static str> {
    OTHER_COMMENTS.into_iter().find(|mark| word.starts_with(mark))
}

/// The first lookalike of a token. Prose in quotes may have any: there it counts only among ASCII, and a visible one only in a record
/// that programs read (`v=…`).
fn lookalike(text: &str, token: Token) -> Option<Fault> {
    let written = token.written(text);
    let (_, character, like) =
        lookalikes(written).find(|(.., like)| token.is_word() || like.is_unseen() || is_tagged(written))?;
    let is_prose =
        token.is_quoted() && written.chars().any(|any| !any.is_ascii() && Lookalike::of(any).is_none());
    (!is_prose).then(|| named(token, character, like))
}

fn named(token: Token, character: char, like: Lookalike) -> Fault {
    Fault::new(token.span(), format!("{} stands here", like.named(character))).remedy(like.remedy())
}

/// Whether a text begins like SPF, DKIM, DMARC and their kin, quotes aside.
fn is_tagged(text: &str) -> bool {
    let text = text.trim_start_matches(|any| Lookalike::of(any).is_some());
    text.get(..2).is_some_and(|tag| tag.eq_ignore_ascii_case("v="))
}

/// A comment of another language behind the strings, whose words became strings, too.
fn commented(text: &str, fields: &[Token]) -> Option<Fault> {
    let mut words = fields[1..].iter().filter(|token| token.is_word());
    let (token, mark) = words.find_map(|token| Some((token, comment_mark(token.written(text))?)))?;
    let what = format!("`{mark}` begins no comment: the words from here on are a part of the record");
    Some(Fault::new(token.span(), what).remedy(COMMENT_REMEDY))
}

/// A value that ends at a `;` outside of quotes, though more of it follows: `v=DKIM1; k=rsa`.
fn cut_short(text: &str, fields: &[Token]) -> Option<Fault> {
    let is_cut = |token: &&Token| {
        let behind = &text[token.span().end..];
        let Some(comment) = behind.trim_start_matches([' ', '\t']).strip_prefix(';') else { return false };
        let comment = comment.trim_start_matches([' ', '\t']);
        let tag = comment.bytes().take_while(u8::is_ascii_alphanumeric).count();
        let goes_on = tag > 0 && comment[tag..].starts_with('=');
        let written = token.written(text);
        match token.is_word() {
            true => goes_on || behind.starts_with(';') && written.contains('='),
            false => goes_on && is_tagged(written) && !written.contains([' ', ';']),
        }
    };
    let token = fields.iter().find(is_cut)?;
    let what = format!(
        "the text ends behind `{}`: outside of quotes, a `;` begins a comment",
        shown(token.written(text))
    );
    Some(Fault::new(token.span(), what).remedy("put the whole text in quotes: `\"…\"`"))
}

/// Quotes that became a part of the text: single ones, or escaped ones within those of the string.
fn misquoted(text: &str, fields: &[Token]) -> Option<Fault> {
    let (first, last) = (fields.first()?, fields.last()?);
    let is_around =
        |quote: &&str| first.written(text).starts_with(*quote) && last.written(text).ends_with(*quote);
    ["'", "`", "\\\""].into_iter().find(is_around)?;
    let what = "the quotes around this text are a part of it";
    Some(Fault::new(first.span(), what).remedy("put it in one pair of double quotes: `\"…\"`"))
}

/// Several strings that were meant as one with blanks. Programs join strings without any (RFC 7208 §3.3, RFC 6376 §3.6.2.2).
fn glued(text: &str, fields: &[Token]) -> Option<Fault> {
    let is_spf = fields[0].written(text).get(..6).is_some_and(|tag| tag.eq_ignore_ascii_case("v=spf1"));
    fields.windows(2).find_map(|pair| {
        let [front, back] = [pair[0], pair[1]].map(|token| token.written(text));
        let between = &text[pair[0].span().end..pair[1].start()];
        let is_parted = !between.is_empty() && !between.contains('\n') && !front.ends_with(';');
        let (what, remedy) = if is_parted && pair.iter().any(Token::is_word) {
            ("each word outside of quotes is a string of its own", "put the whole text in quotes: `\"…\"`")
        } else if is_spf && !front.ends_with(' ') && SPF_TERMS.iter().any(|term| back.starts_with(term)) {
            ("no blank stands between these strings", "end the first one with a blank, within its quotes")
        } else {
            return None;
        };
        let seam = |part: &str| part.split(' ').next().map(shown).unwrap_or_default();
        let joined = seam(front.rsplit(' ').next().unwrap_or_default()) + &seam(back);
        let what = format!("{what}, and programs join them to `{joined}`");
        Some(Fault::new(pair[0].start()..pair[1].span().end, what).remedy(remedy))
    })
}
