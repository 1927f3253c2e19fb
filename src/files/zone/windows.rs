//! What the DNS server of Windows writes into master files beyond the standard.

use super::head::is_class;
use super::lexer::{Fault, Token};

/// What begins the time at which a client last refreshed its record: in files, and in the output of `dnscmd /zoneprint`.
const STAMPS: [&str; 2] = ["[AGE:", "[AGING:"];
/// Types that make that server ask NetBIOS for names that the zone lacks.
const WINS: [&str; 3] = ["WINS", "WINSR", "WINS-R"];

/// The index of the first token behind TTL and class; `head` is the index behind the owner.
fn behind_head(text: &str, tokens: &[Token], head: usize) -> Option<usize> {
    let is_head = |word: &str| word.starts_with(|first: char| first.is_ascii_digit()) || is_class(word);
    (head..tokens.len()).find(|at| !is_head(tokens[*at].written(text))).filter(|at| tokens[*at].is_word())
}

/// Takes a time stamp, `[AGE:3687212]`, out of an entry, and returns the note about it.
pub(super) fn unstamp(text: &str, tokens: &mut Vec<Token>, head: usize) -> Option<Fault> {
    let at = behind_head(text, tokens, head).filter(|at| at + 1 < tokens.len())?;
    let word = tokens[at].written(text).strip_suffix(']')?;
    let (front, _) = word.split_at(word.find(':')? + 1);
    STAMPS.iter().find(|stamp| stamp.eq_ignore_ascii_case(front))?;
    let note = Fault::new(
        tokens.remove(at).span(),
        "a time stamp of Windows, which is ignored: no record ages here",
    );
    Some(note.remedy("delete it: BIND, NSD and Knot refuse it"))
}

/// The warning that an entry is a WINS record, which is left out.
pub(super) fn wins(text: &str, tokens: &[Token], head: usize) -> Option<Fault> {
    let token = tokens[behind_head(text, tokens, head)?];
    let word = WINS.iter().find(|word| word.eq_ignore_ascii_case(token.written(text)))?;
    let what = format!(
        "`{word}` makes the DNS server of Windows ask NetBIOS for names that the zone lacks; it is left out"
    );
    Some(
        Fault::new(token.span(), what)
            .remedy("delete it, and write records for the hosts that only WINS knows"),
    )
}
