//! What `dnscontrol get-zones --format=zone` writes.
//!
//! It is not quite a master file: it has several zones, often without a SOA, and types that DNS lacks stand in comments.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{FORMATS, Record, TTL_S, name};
use crate::dns::wire::name::Name;
use crate::files::import::listed::Listed;
use crate::files::import::master;
use crate::files::issue::{At, Issue, Source};
use crate::files::text::words::shown;
use crate::files::zone::ttl::seconds;

/// The zones of a file: each begins with `$ORIGIN`, and each line is `[owner] [ttl] IN type data`.
pub(super) fn read(
    source: &Arc<Source>,
    remarks: &mut Vec<Issue>,
) -> Result<Vec<(Listed, Vec<Record>)>, Issue> {
    if !source.text.lines().any(|line| line.starts_with("$TTL ") || line.starts_with("$ORIGIN ")) {
        return Err(
            Issue::of_all(format!("`{}` is neither JSON nor a zone", shown(&source.path))).remedy(FORMATS)
        );
    }
    let mut zones: Vec<(Listed, Vec<Record>)> = Vec::new();
    let mut ttl_s = TTL_S;
    for (line, at) in master::lines(source) {
        let lost = |what: &str| {
            Issue::warning(at.clone(), what).remedy("left out; `steerdns import bind` reads any master file")
        };
        if let Some(written) = line.strip_prefix("$TTL ") {
            ttl_s = seconds(written.trim()).map_err(|_| Issue::error(at, "`$TTL` has no time"))?;
            continue;
        }
        if let Some(written) = line.strip_prefix("$ORIGIN ") {
            let origin = Name::parse(written.trim(), Some(&Name::root()))
                .map_err(|why| Issue::error(at.clone(), why.to_string()))?;
            zones.push((Listed::new(origin, at), Vec::new()));
            continue;
        }
        // A comment has a blank behind its `;`, and a type that DNS lacks has none.
        if line.trim_start().is_empty() || line == ";" || line.trim_start().starts_with("; ") {
            continue;
        }
        if zones.is_empty() {
            zones.push((Listed::new(master::origin(source, remarks)?, at.clone()), Vec::new()));
        }
        let Some((zone, records)) = zones.last_mut() else { continue };
        match of_line(line.trim_start_matches(';'), &zone.origin, records.last(), ttl_s, &at) {
            Some(record) => records.push(record),
            None if line.starts_with(';') => {}
            None => remarks.push(lost("this line is not a record as DNSControl writes them")),
        }
    }
    Ok(zones)
}

/// The record of a line. Without an owner, it has that of the record `before`.
fn of_line(line: &str, origin: &Name, before: Option<&Record>, ttl_s: u32, at: &At) -> Option<Record> {
    let (head, rest) = line.split_once(" IN ")?;
    let mut head = head.split_whitespace();
    let owner =
        if line.starts_with([' ', '\t']) { before?.owner.clone() } else { name(head.next()?, origin)? };
    let ttl_s =
        head.next().map_or(Some(ttl_s), |written| seconds(written).ok()).filter(|_| head.next().is_none())?;
    let (kind, data) = rest.trim_start().split_once(' ')?;
    let (data, comment) = data
        .split_once(" ; CF_")
        .filter(|(data, _)| data.matches('"').count() % 2 == 0)
        .unwrap_or((data, ""));
    let mut meta = BTreeMap::new();
    for (word, key) in [("PROXY_ON", "cloudflare_proxy"), ("CNAME_FLATTEN_ON", "cloudflare_cname_flatten")] {
        meta.extend(comment.contains(word).then(|| (key.to_owned(), "on".to_owned())));
    }
    let mut words = data.split_whitespace();
    let data = match kind {
        "A" | "AAAA" => words.next()?.into(),
        "CNAME" | "DNAME" | "NS" | "PTR" | "ALIAS" | "R53_ALIAS" => name(words.next()?, origin)?.to_string(),
        _ => data.trim().into(),
    };
    let of_alias =
        words.find_map(|word| word.strip_prefix("atype=")).filter(|_| kind == "R53_ALIAS").map(String::from);
    Some(Record { owner, ttl_s, kind: kind.into(), data, of_alias, meta, at: at.clone() })
}
