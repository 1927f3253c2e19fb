//! Networks: in TOML, and in prefix files (one a line, `#` begins a comment).

use std::net::IpAddr;
use std::sync::Arc;

use crate::files::document::{Table, Value, Written};
use crate::files::issue::{At, Issue, Source};
use crate::files::text::words::{and_more, shown};
use crate::places::geo::location::Prefix;
use crate::places::geo::subnet_locations::enclosing_subnet;

/// Reads a prefix file.
pub fn read(source: &Arc<Source>, issues: &mut Vec<Issue>) -> Vec<Written<Prefix>> {
    let mut prefixes = Vec::new();
    let mut offset = 0;
    for line in source.text.split_inclusive('\n') {
        let body = line.split('#').next().unwrap_or_default();
        let body = if offset == 0 { body.trim_start_matches('\u{feff}') } else { body };
        let text = body.trim();
        if !text.is_empty() {
            let start = offset + line.find(text).unwrap_or(0);
            let at = At { source: source.clone(), span: start..start + text.len() };
            match Prefix::parse(text) {
                Some(prefix) => prefixes.push(Written { value: prefix, at }),
                None => issues.push(fault(text, at)),
            }
        }
        offset += line.len();
    }
    if prefixes.is_empty() {
        let at = At { source: source.clone(), span: 0..0 };
        issues
            .push(Issue::warning(at, "no prefix is in this file").remedy("one a line, e.g. `192.0.2.0/24`"));
    }
    prefixes
}

/// A prefix in TOML.
pub fn prefix(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Prefix> {
    let text = value.text(issues)?;
    let prefix = Prefix::parse(text);
    if prefix.is_none() {
        issues.push(fault(text, value.at.clone()));
    }
    prefix
}

/// The prefixes of a key that is a list, or those of its default.
pub fn prefixes(table: &mut Table<'_>, key: &'static str, issues: &mut Vec<Issue>) -> Vec<Prefix> {
    match table.take(key) {
        Some(value) => value.list(issues).iter().filter_map(|element| prefix(element, issues)).collect(),
        None => table.usual(key, |list| list.split('"').skip(1).step_by(2).map(Prefix::parse).collect()),
    }
}

/// Warns of prefixes that are longer than client subnets; one warning for all of a list.
pub fn warn_of_long(prefixes: &[Written<Prefix>], issues: &mut Vec<Issue>) {
    let mut long = prefixes.iter().filter(|prefix| is_long(prefix.value));
    issues.extend(long.next().map(|first| too_long(first, long.count())));
}

/// Whether a prefix is longer than client subnets. All client subnets in one /24 (/56) get the ranked list of most of its addresses, so
/// such a prefix matches exactly only a resolver's own address.
pub fn is_long(prefix: Prefix) -> bool {
    prefix.prefix_len() > enclosing_subnet(prefix.address()).prefix_len()
}

/// The warning that the `first` prefix of a list, and so many `more`, are [long](is_long).
pub fn too_long(first: &Written<Prefix>, more: usize) -> Issue {
    let (prefix, more) = (first.value, and_more(more));
    let bits = enclosing_subnet(prefix.address()).prefix_len();
    let what =
        format!("`{prefix}`{more} is longer than /{bits}: with ECS its /{bits} counts as most of it does");
    Issue::warning(first.at.clone(), what).remedy("it holds exactly for a resolver's own address alone")
}

/// The error that a text is no prefix; the remedy is the prefix that is probably meant.
fn fault(text: &str, at: At) -> Issue {
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let Ok(ip) = address.parse::<IpAddr>() else {
        let issue = Issue::error(at, format!("`{}` is not a prefix", shown(text)));
        return issue.remedy("e.g. `192.0.2.0/24` or `2001:db8::/32`");
    };
    let max: u8 = if ip.is_ipv4() { 32 } else { 128 };
    match bits.and_then(|bits| bits.parse::<u8>().ok()).filter(|bits| *bits <= max) {
        Some(bits) => {
            let issue = Issue::error(at, format!("`{}` has bits set behind its length", shown(text)));
            issue.remedy(format!("write `{}`", Prefix::new_masked(ip, bits)))
        }
        None => {
            let issue = Issue::error(at, format!("`{}` is not a prefix", shown(text)));
            issue.remedy(format!("its length must be 0 to {max}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Arc<Source> {
        Arc::new(Source { path: "telco.txt".into(), text: text.into() })
    }

    #[test]
    fn a_prefix_file_has_one_a_line_with_comments() {
        let mut issues = Vec::new();
        let text = "\u{feff}# ours\n192.0.2.0/24 # core\r\n\n  2001:db8::/32\n198.51.100.7";
        let prefixes: Vec<String> =
            read(&source(text), &mut issues).iter().map(|prefix| prefix.value.to_string()).collect();
        assert_eq!(prefixes, ["192.0.2.0/24", "2001:db8::/32", "198.51.100.7/32"]);
        assert!(issues.is_empty());
    }

    #[test]
    fn every_bad_line_is_told() {
        let mut issues = Vec::new();
        read(&source("192.0.2.1/24\nx\n192.0.2.0/33\n"), &mut issues);
        let remedies: Vec<_> = issues.iter().map(|issue| issue.remedy.as_deref().unwrap()).collect();
        assert_eq!(
            remedies,
            [
                "write `192.0.2.0/24`",
                "e.g. `192.0.2.0/24` or `2001:db8::/32`",
                "its length must be 0 to 32",
                "one a line, e.g. `192.0.2.0/24`"
            ]
        );
    }
}
