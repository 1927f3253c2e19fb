//! Validates the substitution expression of a NAPTR record (RFC 3402 §3.2).
//!
//! Regex crates do not parse POSIX extended regular expressions. This parser accepts the subset of that
//! syntax that BIND accepts, except for collating elements, equivalence classes and a literal `[` inside
//! brackets.

use super::split_string;

const POSIX_CLASSES: [&str; 12] = [
    "[:alnum:]",
    "[:alpha:]",
    "[:blank:]",
    "[:cntrl:]",
    "[:digit:]",
    "[:graph:]",
    "[:lower:]",
    "[:print:]",
    "[:punct:]",
    "[:space:]",
    "[:upper:]",
    "[:xdigit:]",
];

/// Returns whether the REGEXP field of NAPTR RDATA is empty or valid.
pub(super) fn has_valid_regexp(rdata: &[u8]) -> bool {
    let regexp = || {
        let (_flags, rest) = split_string(rdata.get(4..)?)?;
        let (_services, rest) = split_string(rest)?;
        Some(split_string(rest)?.0)
    };
    regexp().is_some_and(|regexp| regexp.is_empty() || check_substitution(regexp).is_some())
}

/// Validates `!expression!replacement!flags`, where `!` is any delimiter.
fn check_substitution(text: &[u8]) -> Option<()> {
    let (&delimiter, rest) = text.split_first()?;
    if matches!(delimiter, b'0'..=b'9' | b'\\' | b'i') || text.contains(&0) {
        return None;
    }
    let (expression, rest) = split_at_delimiter(rest, delimiter)?;
    let (mut replacement, flags) = split_at_delimiter(rest, delimiter)?;
    let groups = count_groups(expression)?;
    loop {
        replacement = match replacement {
            [] => return flags.iter().all(|flag| *flag == b'i').then_some(()),
            [b'\\', digit @ b'0'..=b'9', ..] if !(1..=groups).contains(&(digit - b'0')) => return None,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

/// Splits `text` at the first `delimiter` that is not escaped with a backslash. Returns `None` if there is
/// none.
fn split_at_delimiter(text: &[u8], delimiter: u8) -> Option<(&[u8], &[u8])> {
    let mut offset = 0;
    while *text.get(offset)? != delimiter {
        offset += if text[offset] == b'\\' { 2 } else { 1 };
    }
    Some((&text[..offset], &text[offset + 1..]))
}

/// What precedes a position in an expression.
#[derive(Clone, Copy, PartialEq)]
enum PreviousToken {
    /// The start of the expression, or `|`.
    Nothing,
    GroupStart,
    /// Something that can be repeated.
    Atom,
    /// An anchor or a repetition.
    Unrepeatable,
}

/// Returns `None` if the expression is invalid.
fn count_groups(mut text: &[u8]) -> Option<u8> {
    use PreviousToken::{Atom, GroupStart, Nothing, Unrepeatable};
    let mut groups = 0u8;
    let mut open = 0u8;
    let mut previous = Nothing;

    while let Some((&byte, mut rest)) = text.split_first() {
        previous = match byte {
            b'\\' => {
                let (&escaped, after) = rest.split_first()?;
                rest = after;
                (!escaped.is_ascii_digit() || escaped - b'0' <= groups).then_some(Atom)?
            }
            b'[' => {
                rest = skip_brackets(rest)?;
                Atom
            }
            b'(' => {
                groups = groups.checked_add(1)?;
                open = open.checked_add(1)?;
                GroupStart
            }
            b')' => {
                open = open.checked_sub(1)?;
                (previous != Nothing).then_some(Atom)?
            }
            b'|' => matches!(previous, Atom | Unrepeatable).then_some(Nothing)?,
            b'^' | b'$' => Unrepeatable,
            b'*' | b'+' | b'?' => (previous == Atom).then_some(Unrepeatable)?,
            b'{' => {
                rest = skip_bound(rest)?;
                (previous == Atom).then_some(Unrepeatable)?
            }
            _ => Atom,
        };
        text = rest;
    }

    (open == 0 && previous != Nothing).then_some(groups)
}

/// `text` starts after the `{`, with `m}`, `m,}` or `m,n}`. Returns the text after the `}`, or `None` if the
/// count is invalid.
fn skip_bound(text: &[u8]) -> Option<&[u8]> {
    let end = text.iter().position(|byte| *byte == b'}')?;
    let bound = std::str::from_utf8(&text[..end]).ok().filter(|bound| !bound.contains('+'))?;
    let (low, high) = bound.split_once(',').unwrap_or((bound, ""));
    let low: u8 = low.parse().ok()?;
    (high.is_empty() || high.parse::<u8>().ok()? >= low).then_some(&text[end + 1..])
}

/// `text` starts after the `[`. Returns the text after the `]`, or `None` if the expression is invalid.
fn skip_brackets(text: &[u8]) -> Option<&[u8]> {
    let mut text = text.strip_prefix(b"^").unwrap_or(text);
    let mut is_first = true;
    let mut is_after_range = false;
    loop {
        (text, is_after_range) = match text {
            [b']', rest @ ..] if !is_first => return Some(rest),
            [b'[', ..] => {
                (POSIX_CLASSES.iter().find_map(|class| text.strip_prefix(class.as_bytes()))?, is_after_range)
            }
            [b'-', b']', rest @ ..] if !is_after_range => return Some(rest),
            [b'-', ..] if !is_first => return None,
            [low, b'-', high, rest @ ..] if *high != b']' => {
                ((low <= high && *high != b'[').then_some(rest)?, true)
            }
            [_, rest @ ..] => (rest, false),
            [] => return None,
        };
        is_first = false;
    }
}
