//! What `cli53 export` writes: a master file, with the routing in comments, and aliases in a class of their own.
//!
//! ```text
//! play  60     IN   A      192.0.2.1 ; AWS routing="LATENCY" region="us-east-1" identifier="use1"
//! www   86400  AWS  ALIAS  A play $self false
//! ```

use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::{Shared, add};
use crate::dns::wire::name::Name;
use crate::files::import::draft::{Fate, Zone};
use crate::files::import::listed::Listed;
use crate::files::import::master;
use crate::files::import::sources::Sources;
use crate::files::import::tree::Value;
use crate::files::issue::{Issue, Source};
use crate::files::text::words::shown;
use crate::files::zone::Dialect;
use crate::files::zone::ttl::seconds;

/// What begins the comment with a record's routing.
const MARK: &str = "; AWS ";

/// Whether a file is a master file, and not JSON or YAML.
pub(super) fn is_export(source: &Source) -> bool {
    let is_soa = |line: &str| !line.contains(['"', ':']) && line.split_whitespace().any(|word| word == "SOA");
    !source.text.trim_start().starts_with(['{', '['])
        && source.text.lines().any(|line| is_soa(line.split(';').next().unwrap_or_default()))
}

/// Reads the zone of an export.
pub(super) fn zone(
    source: &Arc<Source>,
    shared: &Shared,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) -> Option<Zone> {
    let origin = master::origin(source, remarks).map_err(|issue| remarks.push(issue)).ok()?;
    // The file without the lines that are Route 53's own, each other line in its place.
    let (mut plain, mut records) = (String::new(), Vec::<(Json, _)>::new());
    for (line, at) in master::lines(source) {
        let (data, routing) = line.split_once(MARK).unwrap_or((line, ""));
        let words: Vec<&str> = data.split_whitespace().collect();
        let is_alias = words.windows(2).take(3).any(|pair| pair == ["AWS", "ALIAS"]);
        if words.first().is_none_or(|first| first.starts_with(';'))
            || !is_alias && !routing.starts_with("routing=")
        {
            plain += line;
        } else if let Some(mut record) = record(&words, routing, &origin) {
            // The values of one record set stand on lines of their own.
            let keys = ["Name", "Type", "SetIdentifier"];
            let same = records.last_mut().filter(|(last, _)| keys.iter().all(|key| last[key] == record[key]));
            match same.and_then(|(same, _)| same.get_mut("ResourceRecords")?.as_array_mut()) {
                Some(values) => values.push(record["ResourceRecords"][0].take()),
                None => records.push((record, at)),
            }
        } else {
            let what = format!("`{}` is not a record as cli53 writes them", shown(line));
            remarks.push(Issue::warning(at, what).remedy("left out"));
        }
        plain.push('\n');
    }
    let plain = Arc::new(Source { path: source.path.clone(), text: plain });
    let (mut zone, _) = master::zone(&plain, &origin, Dialect::default(), None, sources, remarks)?;
    let mut records: Vec<Value> = records.iter().map(|(record, at)| Value::of_json(record, at)).collect();
    // Aliases lead to static addresses, too.
    let mut fixed = std::collections::BTreeMap::<_, Vec<Json>>::new();
    for (record, address) in zone.records.iter().filter_map(|record| Some((record, master::address(record)?)))
    {
        let key = (record.owner.to_string(), if address.is_ipv4() { "A" } else { "AAAA" }, record.ttl_secs);
        fixed.entry(key).or_default().push(json!({ "Value": address }));
    }
    records.extend(fixed.into_iter().map(|((name, kind, ttl_s), values)| {
        Value::of_json(
            &json!({ "Name": name, "Type": kind, "TTL": ttl_s, "ResourceRecords": values }),
            &zone.at,
        )
    }));
    let mut listed = Listed::new(origin, zone.at.clone());
    add(&mut listed, &records, shared, remarks);
    zone.services = listed.services();
    for owner in zone.services.iter().map(|service| service.owner.clone()).collect::<Vec<_>>() {
        master::take(&mut zone, &owner, Fate::Steered);
    }
    zone.own = None;
    Some(zone)
}

/// A line as `list-resource-record-sets` has it. `None`: it is not `owner ttl class type data`, or its routing is unknown.
fn record(words: &[&str], routing: &str, origin: &Name) -> Option<Json> {
    let name = |written: &str| match written {
        "@" => Some(origin.to_string()),
        _ => Some(Name::parse(written, Some(origin)).ok()?.to_string()),
    };
    let mut record = match *words {
        // Only services are taken from these records, so an alias of a CNAME becomes one of addresses.
        [owner, _, "AWS", "ALIAS", kind, target, ..] => {
            let kind = if kind == "CNAME" && routing.is_empty() { "A" } else { kind };
            json!({ "Name": name(owner)?, "Type": kind, "AliasTarget": { "DNSName": name(target)? } })
        }
        [owner, ttl, "IN", kind, ref data @ ..] => {
            let data = if kind == "CNAME" { name(data.first()?)? } else { data.join(" ") };
            let ttl_s = seconds(ttl).ok()?;
            json!({ "Name": name(owner)?, "Type": kind, "TTL": ttl_s, "ResourceRecords": [{ "Value": data }] })
        }
        _ => return None,
    };
    let of = |key: &str| {
        let (_, rest) = routing.split_once(&format!("{key}="))?;
        rest.strip_prefix('"').map_or_else(|| rest.split(' ').next(), |quoted| quoted.split('"').next())
    };
    match of("routing") {
        None => return Some(record),
        Some("LATENCY") => record["Region"] = of("region")?.into(),
        Some("WEIGHTED") => record["Weight"] = of("weight")?.parse::<u32>().ok()?.into(),
        Some("FAILOVER") => record["Failover"] = of("failover")?.into(),
        Some("MULTIVALUE") => record["MultiValueAnswer"] = true.into(),
        Some("GEOLOCATION") => {
            record["GeoLocation"] = json!({
                "ContinentCode": of("continentCode"), "CountryCode": of("countryCode"), "SubdivisionCode": of("subdivisionCode"),
            });
        }
        Some(_) => return None,
    }
    record["SetIdentifier"] = of("identifier").into();
    record["HealthCheckId"] = of("healthCheckId").into();
    Some(record)
}
