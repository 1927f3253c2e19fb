//! Amazon Route 53: what `aws route53` lists, as JSON, and the zones that cli53 exports.
//!
//! The records of one name that have a routing policy (by place, by weight, by health) become one service.

mod cli53;
mod health;
mod order;
mod service;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::draft::Draft;
use super::listed::Listed;
use super::sources::Sources;
use super::tree::{Form, Value};
use super::{some, yaml};
use crate::dns::wire::name::Name;
use crate::files::issue::{Issue, is_grave};
use crate::files::text::words::shown;

/// The keys of routing policies. A record with one of them is one of several for its name and type.
const ROUTED: [&str; 7] = [
    "Weight",
    "Region",
    "GeoLocation",
    "GeoProximityLocation",
    "Failover",
    "MultiValueAnswer",
    "CidrRoutingConfig",
];
/// The most aliases that are followed in a zone, and the longest chain of them: aliases can lead to aliases, even in circles.
const FOLLOWED_MAX: usize = 100_000;
const ALIASES_MAX: usize = 8;

/// The other keys of a record that are read.
const READ: [&str; 8] = [
    "Name",
    "Type",
    "TTL",
    "ResourceRecords",
    "AliasTarget",
    "SetIdentifier",
    "HealthCheckId",
    "TrafficPolicyInstanceId",
];
/// The keys of whole numbers.
const NUMBERS: [&str; 5] = ["TTL", "Weight", "Port", "RequestInterval", "FailureThreshold"];
/// The TTL of a record that has none.
const TTL_S: u32 = 300;

/// The health checks and networks of all files.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) checks: Vec<Value>,
    pub(super) networks: Vec<Value>,
}

/// The records of one zone, with the health checks and networks of all files.
struct Lists<'v> {
    /// The records that have addresses or lead to some, by name.
    addresses: BTreeMap<Name, Vec<&'v Value>>,
    /// How often an alias was followed.
    followed: Cell<usize>,
    /// The lowest TTL of the records that were read for the present service.
    ttl_s: Cell<Option<u32>>,
    checks: &'v [Value],
    networks: &'v [Value],
}

/// Reads `list-resource-record-sets`, `list-health-checks`, `list-cidr-blocks` and `cli53 export`, told apart by what is in them.
pub(super) fn read(files: &[PathBuf], sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Draft {
    let (mut roots, mut exports) = (Vec::new(), Vec::new());
    for file in files {
        match sources.text(file) {
            Ok(source) if cli53::is_export(&source) => exports.push(source),
            Ok(source) => roots.extend(yaml::read_alone(&source).map_err(|issue| remarks.push(issue))),
            Err(why) => remarks.push(Issue::of_all(why)),
        }
    }
    for root in &mut roots {
        root.drop_nothing();
        root.doubt_numbers(&NUMBERS, remarks);
    }
    // `jq --slurp` makes a list of what several commands wrote.
    let is_table = |value: &Value| LISTS.iter().any(|(key, _)| value.get(key).is_some());
    let roots = roots.iter().flat_map(|root| match root.elements() {
        tables if tables.iter().any(is_table) => tables,
        _ => std::slice::from_ref(root),
    });
    let roots: Vec<&Value> = roots.collect();
    let all = |of| roots.iter().filter_map(|root| list(root, of)).flatten().cloned().collect();
    let (shared, mut draft) = (Shared { checks: all(CHECKS), networks: all(NETWORKS) }, Draft::default());
    for root in &roots {
        // SDKs list 300 records at a time; the command line stops at `--max-items`.
        if root.flag_of("IsTruncated") || root.text_of("NextToken").is_some() {
            let next = root.text_of("NextRecordName").map(|name| format!(" at `{}`", shown(name)));
            let what = format!("this list is cut off: it goes on{}", next.unwrap_or_default());
            let remedy = "`aws route53 list-resource-record-sets --hosted-zone-id ID`, without `--max-items`, writes it whole";
            remarks.push(Issue::error(root.at.clone(), what).remedy(remedy));
            continue;
        }
        let records = list(root, RECORDS).unwrap_or_default();
        let Some(soa) = records.iter().find(|record| record.text_of("Type") == Some("SOA")) else {
            let is_empty = matches!(&root.form, Form::List(list) if list.is_empty());
            if !records.is_empty()
                || !is_empty && list(root, CHECKS).or_else(|| list(root, NETWORKS)).is_none()
            {
                let issue = Issue::error(
                    root.at.clone(),
                    "no zone is here: a list of `ResourceRecordSets` has a SOA",
                );
                remarks.push(
                    issue.remedy("`aws route53 list-resource-record-sets --hosted-zone-id ID` writes one"),
                );
            }
            continue;
        };
        let Some(origin) = name(soa) else {
            remarks.push(soa.remark("the `Name` of this SOA is no name", "the zone is left out"));
            continue;
        };
        let mut listed = Listed::new(origin, soa.at.clone());
        add(&mut listed, records, &shared, remarks);
        draft.zones.extend(listed.zone(remarks));
    }
    draft.zones.extend(exports.iter().filter_map(|source| cli53::zone(source, &shared, sources, remarks)));
    if draft.zones.is_empty() && !is_grave(remarks) {
        remarks.push(
            Issue::of_all("no list of records was given")
                .remedy("`aws route53 list-resource-record-sets` writes one"),
        );
    }
    draft
}

/// The lists that the command line writes: the key of each, and a key of its elements.
const RECORDS: (&str, &str) = ("ResourceRecordSets", "Type");
const CHECKS: (&str, &str) = ("HealthChecks", "HealthCheckConfig");
const NETWORKS: (&str, &str) = ("CidrBlocks", "CidrBlock");
const LISTS: [(&str, &str); 3] = [RECORDS, CHECKS, NETWORKS];

/// A list within its table, or alone, as `--query` and `jq` write it.
fn list<'v>(root: &'v Value, (key, of_element): (&str, &str)) -> Option<&'v [Value]> {
    let alone = || root.elements().iter().any(|element| element.get(of_element).is_some()).then_some(root);
    root.get(key).or_else(alone).map(Value::elements)
}

fn name(record: &Value) -> Option<Name> {
    Name::parse(&decimal(record.text_of("Name")?), Some(&Name::root())).ok()
}

/// Route 53 escapes octets by three octal digits (`\052` is `*`), where master files have decimal ones.
pub(super) fn decimal(text: &str) -> String {
    rebased(text, 8, |octet| format!("{octet:03}"))
}

/// The text of a master file, with the escapes of Route 53.
pub(super) fn octal(text: &str) -> String {
    rebased(text, 10, |octet| format!("{octet:03o}"))
}

/// Writes anew each escape of three digits to the base `radix`.
fn rebased(text: &str, radix: u32, written: fn(u8) -> String) -> String {
    // An escaped backslash begins no escape.
    let between = text.split("\\\\").map(|text| {
        let mut parts = text.split('\\');
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let digits = part.get(..3).filter(|digits| digits.bytes().all(|octet| octet.is_ascii_digit()));
            match digits.and_then(|digits| u8::from_str_radix(digits, radix).ok()) {
                Some(octet) => out += &format!("\\{}{}", written(octet), &part[3..]),
                None => out += &format!("\\{part}"),
            }
        }
        out
    });
    between.collect::<Vec<_>>().join("\\\\")
}

/// The name that an alias leads to.
fn target(record: &Value) -> Option<Name> {
    Name::parse(&decimal(record.get("AliasTarget")?.text_of("DNSName")?), Some(&Name::root())).ok()
}

fn is_routed(record: &Value) -> bool {
    routing(record).is_some()
}

/// The key of a record's routing policy.
fn routing(record: &Value) -> Option<&'static str> {
    ROUTED.into_iter().find(|key| record.get(key).is_some_and(|value| value.text() != Some("false")))
}

/// Whether a record has addresses, or leads to some and depends on the client.
fn is_address(record: &Value) -> bool {
    let kind = record.text_of("Type");
    matches!(kind, Some("A" | "AAAA")) || kind == Some("CNAME") && is_routed(record)
}

/// Adds records in the form of `list-resource-record-sets` to a zone.
pub(super) fn add(zone: &mut Listed, records: &[Value], shared: &Shared, remarks: &mut Vec<Issue>) {
    let mut addresses: BTreeMap<Name, Vec<&Value>> = BTreeMap::new();
    for record in records.iter().filter(|record| is_address(record)) {
        name(record).into_iter().for_each(|name| addresses.entry(name).or_default().push(record));
    }
    let Shared { checks, networks } = shared;
    let lists = Lists { addresses, followed: Cell::new(0), ttl_s: Cell::new(None), checks, networks };
    let is_steered = |record: &&Value| is_routed(record) || record.get("AliasTarget").is_some();
    let steered = lists.addresses.iter().filter(|(_, records)| records.iter().any(is_steered));
    let owners: BTreeSet<&Name> = steered.map(|(owner, _)| owner).collect();
    for record in records {
        let (Some(owner), Some(kind)) = (name(record), record.text_of("Type")) else {
            remarks
                .push(record.remark("this record has no `Name` or no `Type` that can be read", "left out"));
            continue;
        };
        doubt(record, &owner, kind, remarks);
        if is_address(record) && owners.contains(&owner) {
            continue;
        }
        if let Some(target) = target(record).filter(|_| kind == "CNAME") {
            // An alias has the data of the record that it leads to, and both names lead to the same host.
            zone.record(&owner, service::ALIAS_TTL_S, kind, &target.to_string(), &record.at);
            continue;
        }
        if is_steered(&record) {
            let what = format!("the {kind} of `{owner}` depends on the client, or leads elsewhere");
            remarks.push(record.remark(what, "left out: write the record into the zone, the same for all"));
            continue;
        }
        let ttl_s = record.number_of("TTL").unwrap_or(TTL_S);
        for value in record.get("ResourceRecords").map(Value::elements).unwrap_or_default() {
            zone.record(&owner, ttl_s, kind, &decimal(value.text_of("Value").unwrap_or_default()), &value.at);
        }
        if kind == "NS" && owner == zone.origin {
            remarks.push(record.remark(
                format!("the nameservers of `{owner}` are those of Route 53"),
                "write your own into the zone before it is delegated to them",
            ));
        }
    }
    for service in owners.into_iter().filter_map(|owner| lists.service(owner, remarks)).collect::<Vec<_>>() {
        zone.steer(service, remarks);
    }
}

/// Remarks on what a record says, or lacks, beyond the keys that are read.
fn doubt(record: &Value, owner: &Name, kind: &str, remarks: &mut Vec<Issue>) {
    let has_values = record.get("ResourceRecords").is_some_and(|values| !values.elements().is_empty());
    let has_data = has_values || record.get("AliasTarget").is_some();
    if let Some(id) = record.text_of("TrafficPolicyInstanceId") {
        let what =
            format!("a traffic policy steers the {kind} of `{owner}`, and its rules are not in this list");
        let fate = if has_data { "all clients get what the list has" } else { "left out" };
        let remedy = format!(
            "{fate}: write a service by hand; `aws route53 get-traffic-policy-instance --id {}` names the policy, and \
             `get-traffic-policy` shows it",
            shown(id)
        );
        remarks.push(record.remark(what, remedy));
    } else if !has_data {
        remarks.push(record.remark(format!("the {kind} of `{owner}` has no values"), "left out"));
    }
    if has_values && record.get("TTL").is_none() {
        remarks.push(
            record
                .remark(format!("the {kind} of `{owner}` has no `TTL`"), "correct the one that it has here"),
        );
    }
    if record.get("HealthCheckId").is_some() && !is_routed(record) && record.get("AliasTarget").is_none() {
        let what = format!("the {kind} of `{owner}` has a health check, but no routing policy");
        remarks.push(record.remark(what, "the record is answered whatever its health, there and here"));
    }
    let is_unread = |key: &&str| !READ.contains(key) && !ROUTED.contains(key);
    let unread: Vec<&str> = record.entries().iter().map(|entry| &*entry.key).filter(is_unread).collect();
    if !unread.is_empty() {
        remarks.push(record.remark(
            format!("{} of `{owner}` is not read", some(unread)),
            "the record is imported without it",
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octal_escapes_are_those_of_master_files() {
        assert_eq!(decimal("\\052.example.com."), "\\042.example.com.");
        assert_eq!(decimal("\"a\\\"b\\\\\""), "\"a\\\"b\\\\\"");
        assert_eq!(decimal("\\é\\"), "\\é\\");
    }
}
