//! Mistakes of TOML syntax, in an operator's words.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use toml::de::{DeTable, DeValue, Error};

use crate::files::issue::{At, Issue, Source};
use crate::files::keys::holds_secret;
use crate::files::text::lines::Lines;
use crate::files::text::lookalikes::Lookalike;
use crate::files::text::words::{shown, without_query};

/// The most errors of syntax that are reported of one file: with more it is no TOML at all.
const SYNTAX_ISSUES_MAX: usize = 20;

/// The parser's message for a key or table that is written twice.
const DUPLICATE: &str = "duplicate key";

/// Mistakes of syntax, and the lines that hold one.
pub struct Syntax {
    /// The first mistake of each line, in the order of the file.
    pub issues: Vec<Issue>,
    /// The indices of the lines that were not understood, in order.
    lines: Vec<usize>,
}

impl Syntax {
    /// The parser's errors in an operator's words.
    pub fn new(source: &Arc<Source>, lines: &Lines<'_>, root: &DeTable<'_>, errors: &[Error]) -> Syntax {
        let mut sorted: Vec<(usize, &Error)> =
            errors.iter().map(|error| (lines.index(start(error)), error)).collect();
        sorted.sort_by_key(|(_, error)| start(error));
        // One mistake can cause further errors on its line: the first one is the one to mend.
        sorted.dedup_by_key(|(line, _)| *line);
        drop_repeated_tables(&mut sorted, lines);
        let mut torn: Vec<usize> = sorted.iter().map(|(line, _)| *line).collect();
        // The parser takes all that follows an unclosed list for its elements, so the errors from there on are left
        // out. Only errors that may be reported are looked at, since each look reads the file from its start.
        let open = sorted
            .iter()
            .take(SYNTAX_ISSUES_MAX)
            .enumerate()
            .find_map(|(at, (line, error))| Some((at, unclosed(&source.text, lines, *line, error)?)));
        if let Some((at, _)) = open {
            sorted.truncate(at);
        }
        let told = sorted.iter().take(SYNTAX_ISSUES_MAX);
        let mut issues: Vec<Issue> = told.map(|(_, error)| issue(source, lines, root, error)).collect();
        if let Some((_, error)) = sorted.get(SYNTAX_ISSUES_MAX) {
            let at = At { source: source.clone(), span: start(error)..start(error) };
            issues.push(Issue::error(at, "more mistakes of syntax follow").remedy("is this a TOML file?"));
        }
        if let Some((_, open)) = open {
            let at = At { source: source.clone(), span: open..open + 1 };
            let issue = Issue::error(at, "this is not TOML: a list that is not closed");
            issues.push(issue.remedy("write `]` behind its last element"));
            torn.extend(lines.index(open)..lines.count());
            torn.sort_unstable();
            torn.dedup();
        }
        Syntax { issues, lines: torn }
    }

    /// Whether the line of this index holds a mistake.
    pub fn tears(&self, line: usize) -> bool {
        self.lines.binary_search(&line).is_ok()
    }
}

fn start(error: &Error) -> usize {
    error.span().map_or(0, |span| span.start)
}

/// Where the unclosed list begins that causes an error: the file ends within the list, or a line within it sets a key.
fn unclosed(text: &str, lines: &Lines<'_>, line: usize, error: &Error) -> Option<usize> {
    let is_at_end = error.message().starts_with("unclosed array") && !error.message().contains("table");
    let key = lines.line(line).split_once('=').map(|(key, _)| key.trim());
    let is_bare = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let sets_key = key.is_some_and(|key| !key.is_empty() && key.chars().all(is_bare));
    if !is_at_end && !sets_key {
        return None;
    }
    open_list(&text[..if is_at_end { text.len() } else { lines.start(line) }])
}

/// The last `[` that nothing closes; brackets in strings and comments do not count.
fn open_list(text: &str) -> Option<usize> {
    let (mut open, mut at) = (Vec::new(), 0);
    while let Some(octet) = text.as_bytes().get(at) {
        at += match octet {
            b'"' | b'\'' | b'#' => unread(&text.as_bytes()[at..]),
            b'[' => {
                open.push(at);
                1
            }
            b']' => {
                open.pop();
                1
            }
            _ => 1,
        };
    }
    open.pop()
}

/// The length of the string or comment that a text begins with. A one-line string ends with its line, even without its closing quote.
fn unread(text: &[u8]) -> usize {
    let quote = text[0];
    let end: &[u8] = match text {
        [b'#', ..] => b"\n",
        [first, second, third, ..] if first == second && second == third => &text[..3],
        _ => &text[..1],
    };
    let mut at = end.len();
    while at < text.len() && !text[at..].starts_with(end) && (end.len() == 3 || text[at] != b'\n') {
        at += if quote == b'"' && text[at] == b'\\' { 2 } else { 1 };
    }
    (at + end.len()).min(text.len())
}

/// The whole address around a mistake: the parser takes an address without quotes for a number or a time, and fails within it.
fn address(text: &str, at: usize) -> Option<&str> {
    let is_part = |c: char| c.is_ascii_hexdigit() || ".:/".contains(c);
    let word = &text[text.get(..at)?.trim_end_matches(is_part).len()..];
    let word = &word[..word.find(|c| !is_part(c)).unwrap_or(word.len())];
    let ip = word.split_once('/').map_or(word, |(ip, _)| ip);
    let is_address = ip.parse::<IpAddr>().is_ok() || ip.parse::<SocketAddr>().is_ok();
    is_address.then_some(word)
}

/// The word that a line sets a key to without quotes, or within the curly quotes of a text processor. The parser's own message would
/// mislead: it takes `info` for a number, and `tcp` for `true`.
fn bare_word(line: &str) -> Option<&str> {
    const CURLY: [char; 6] = ['“', '”', '„', '‘', '’', '‚'];
    let (_, value) = line.split_once('=')?;
    let value = value.split('#').next().unwrap_or_default().trim();
    let word = value.trim_matches(CURLY);
    let is_curly = word.len() < value.len();
    let is_word = word.starts_with(|c: char| c.is_ascii_alphabetic())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    (is_curly && !word.contains('"') || is_word && !["true", "false"].contains(&word)).then_some(word)
}

/// The first character of a line that nobody can see, outside of strings and comments. The parser reports control characters itself.
fn unseen(line: &str) -> Option<(char, Lookalike)> {
    let mut at = 0;
    while let Some(character) = line.get(at..)?.chars().next() {
        let like = Lookalike::of(character).filter(|like| like.is_unseen() && !character.is_control());
        // A byte order mark may begin the file.
        if let Some(like) = like.filter(|_| at > 0 || character != '\u{feff}') {
            return Some((character, like));
        }
        at += if "\"'#".contains(character) { unread(&line.as_bytes()[at..]) } else { character.len_utf8() };
    }
    None
}

/// What a remedy may repeat of the value at an offset: nothing where its key is unknown, or where the key, one around it or the table may
/// hold a secret.
fn repeated<'t>(text: &str, at: usize, value: &'t str) -> Cow<'t, str> {
    let before = &text[..at];
    let key = before.rsplit_once('=').and_then(|(before, _)| holds_secret(last_key(before)));
    let line = &before[before.rfind('\n').map_or(0, |end| end + 1)..];
    let outer = line.split_once('=').map(|(before, _)| before);
    let list = open_list(before).and_then(|open| Some(before[..open].rsplit_once('=')?.0));
    let header = before
        .rfind("\n[")
        .map(|header| &before[header..])
        .and_then(|header| Some(header.split_once(']')?.0));
    let around = [outer, list, header]
        .into_iter()
        .flatten()
        .any(|before| holds_secret(last_key(before)) == Some(true));
    if key == Some(false) && !around { without_query(value) } else { "…".into() }
}

/// The last bare key of a text that ends with one.
fn last_key(text: &str) -> &str {
    let text = text.trim_end();
    &text[text.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "-_".contains(c)).len()..]
}

fn issue(source: &Arc<Source>, lines: &Lines<'_>, root: &DeTable<'_>, error: &Error) -> Issue {
    let span = error.span().unwrap_or(0..0);
    let at = At { source: source.clone(), span: span.clone() };
    let text = source.text.get(span.clone()).unwrap_or_default();
    if error.message() == DUPLICATE {
        let issue = Issue::error(at, format!("`{}` is written twice", shown(text)));
        return match first(source, lines, root, text, span.start) {
            Some(first) => issue.also(At { source: source.clone(), span: first }, "first written here"),
            None => issue,
        };
    }
    if let Some((character, like)) = unseen(lines.line(lines.index(span.start))) {
        let what = format!("this is not TOML: the line has {}", like.named(character));
        return Issue::error(at, what).remedy(like.remedy());
    }
    if let Some(word) = address(&source.text, span.start) {
        let issue = Issue::error(at, "this is not TOML: an address stands in quotes");
        return issue.remedy(format!("write `\"{word}\"`"));
    }
    if let Some(word) = bare_word(lines.line(lines.index(span.start))) {
        let issue = Issue::error(at, "this is not TOML: a string stands in quotes");
        return issue.remedy(format!("write `\"{}\"`", shown(&repeated(&source.text, span.start, word))));
    }
    let message = error.message();
    let unquoted = message.starts_with("string values must be quoted");
    let message = match (unquoted, text.trim()) {
        (true, "") => "a value is missing",
        (true, _) => "a string stands in quotes",
        (false, _) => message,
    };
    let issue = Issue::error(at, format!("this is not TOML: {}", message.replace('\n', " ")));
    match message {
        _ if unquoted && text.trim().is_empty() => issue,
        _ if unquoted && text.split_whitespace().all(|word| word.parse::<f64>().is_ok()) => {
            issue.remedy("between the elements of a list stands a comma")
        }
        _ if unquoted => {
            let text = repeated(&source.text, span.start, text.trim());
            issue.remedy(format!("write `\"{}\"`", shown(&text)))
        }
        m if m.starts_with("invalid unquoted key") => {
            issue.remedy("a key with other characters than letters, digits, `-` and `_` stands in quotes")
        }
        _ => issue,
    }
}

/// Of a table that is written twice, keeps the error of the header, and drops those of its keys, which are duplicates, too.
fn drop_repeated_tables(errors: &mut Vec<(usize, &Error)>, lines: &Lines<'_>) {
    let mut repeated = 0..0;
    errors.retain(|(line, error)| {
        if error.message() != DUPLICATE || repeated.contains(line) {
            return error.message() != DUPLICATE;
        }
        if lines.line(*line).starts_with('[') {
            let end = (line + 1..lines.count()).find(|next| lines.line(*next).trim_start().starts_with('['));
            repeated = line + 1..end.unwrap_or(lines.count());
        }
        true
    });
}

/// Where the key or header that is written again at `again` was written first.
fn first(
    source: &Source,
    lines: &Lines<'_>,
    root: &DeTable<'_>,
    key: &str,
    again: usize,
) -> Option<Range<usize>> {
    let index = lines.index(again);
    let header = lines.line(index).trim_end();
    if header.starts_with('[') {
        let same = (0..index).find(|earlier| lines.line(*earlier).trim_end() == header)?;
        let at = lines.start(same) + (again - lines.start(index));
        return Some(at..at + key.len());
    }
    let mut nearest = None;
    visit(root, &mut |span| {
        let same = source.text.get(span.clone()) == Some(key) && span.start < again;
        if same && nearest.as_ref().is_none_or(|near: &Range<usize>| near.start < span.start) {
            nearest = Some(span);
        }
    });
    nearest
}

/// Calls `see` with the span of every key of a table and of the tables within it.
fn visit(table: &DeTable<'_>, see: &mut impl FnMut(Range<usize>)) {
    for (key, value) in table {
        see(key.span());
        visit_value(value.get_ref(), see);
    }
}

fn visit_value(value: &DeValue<'_>, see: &mut impl FnMut(Range<usize>)) {
    match value {
        DeValue::Table(table) => visit(table, see),
        DeValue::Array(list) => list.iter().for_each(|element| visit_value(element.get_ref(), see)),
        _ => {}
    }
}
