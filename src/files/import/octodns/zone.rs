//! Records of octoDNS: lines of a master file, and services.

use super::dynamic;
use crate::dns::wire::name::Name;
use crate::files::import::draft::{Service, Zone, join};
use crate::files::import::master;
use crate::files::import::tree::{Form, Value};
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;

/// All files of a zone.
pub(super) struct Written {
    pub(super) parts: Vec<Part>,
    /// The providers to which octoDNS publishes the zone, if a configuration names them.
    pub(super) targets: Option<Vec<String>>,
}

/// A file of a zone.
pub(super) struct Part {
    /// The TTL of records that have none.
    pub(super) ttl_s: u32,
    /// Whether the records of this file replace those of earlier files with the same name and type.
    pub(super) replaces: bool,
    pub(super) root: Value,
}

/// A record with its name.
struct Record<'v> {
    name: &'v str,
    at: &'v At,
    value: &'v Value,
    ttl_s: u32,
}

impl Record<'_> {
    fn kind(&self) -> &str {
        self.value.text_of("type").unwrap_or_default()
    }
}

/// Reads the zone `name`, which the source names at `at`.
pub(super) fn read(name: &str, at: &At, written: &Written, remarks: &mut Vec<Issue>) -> Option<Zone> {
    let here = At { span: 0..0, ..at.clone() };
    let is_empty = written.parts.iter().all(|part| !matches!(part.root.form, Form::Table(_)));
    let origin = match Name::parse(name, Some(&Name::root())) {
        Ok(origin) if !is_empty => origin,
        Ok(origin) => {
            remarks.push(Issue::warning(
                here,
                format!("no records of `{origin}` are here: the zone is left out"),
            ));
            return None;
        }
        Err(why) => {
            let what = format!("`{}` is not named after a zone: {why}", shown(name));
            remarks.push(Issue::warning(here, what).remedy("left out"));
            return None;
        }
    };
    let mut lines: Vec<(String, At)> = Vec::new();
    let mut services: Vec<Service> = Vec::new();
    let records = records(written, remarks);
    for record in &records {
        let (kind, owner) = (record.kind(), if record.name.is_empty() { "@" } else { record.name });
        if record.value.get("dynamic").or_else(|| record.value.get("geo")).is_some() {
            let Ok(owner) = Name::parse(owner, Some(&origin)) else {
                remarks.push(record.value.remark(format!("`{}` is not a name", shown(owner)), "left out"));
                continue;
            };
            if !matches!(kind, "A" | "AAAA" | "CNAME") {
                let what = format!("the {} of `{owner}` depends on the client", shown(kind));
                remarks.push(
                    record.value.remark(what, "left out: write the record into the zone, the same for all"),
                );
                continue;
            }
            let service = Service {
                owner,
                at: record.at.clone(),
                policy: if record.name.is_empty() { "apex".into() } else { record.name.into() },
                ttl_s: record.ttl_s,
                ecs: true,
                sites: Vec::new(),
                rules: Vec::new(),
            };
            join(&mut services, dynamic::service(service, record.value, remarks), remarks);
            continue;
        }
        let values = record.value.get("values").or_else(|| record.value.get("value"));
        if values.is_none_or(|values| values.elements().is_empty()) {
            let what = format!("the {} of `{}` has no `value`", shown(kind), shown(owner));
            remarks.push(record.value.remark(what, "left out"));
        }
        for value in values.map(Value::elements).unwrap_or_default() {
            lines.push((format!("{owner} {} {kind} {}", record.ttl_s, data(kind, value)), value.at.clone()));
        }
    }
    // octoDNS leaves the SOA to the provider, and often the nameservers, too.
    lines.push(("@ 3600 SOA ns1 hostmaster 1 3600 900 1209600 300".into(), here.clone()));
    if !records.iter().any(|record| record.name.is_empty() && record.kind() == "NS") {
        lines.push(("@ 3600 NS ns1".into(), here.clone()));
        if records.iter().all(|record| record.name != "ns1") {
            lines.push(("ns1 3600 A 192.0.2.53".into(), here.clone()));
        }
        let what = format!("the nameservers of `{origin}` are not here: its provider has them");
        let remedy = "`ns1` stands for yours in the zone: write their names and addresses";
        remarks.push(Issue::warning(here.clone(), what).remedy(remedy));
    }
    let records = master::records(&origin, &lines, remarks)?;
    Some(Zone { origin, at: here, records, own: None, services })
}

/// The records that octoDNS publishes.
fn records<'v>(written: &'v Written, remarks: &mut Vec<Issue>) -> Vec<Record<'v>> {
    let mut records: Vec<Record<'_>> = Vec::new();
    for part in &written.parts {
        let before = records.len();
        part.root.doubt_numbers(&["ttl", "weight", "port"], remarks);
        for (at, entry) in part.root.entries().iter().enumerate() {
            if part.root.entries()[at + 1..].iter().any(|later| later.key == entry.key) {
                let what = format!("`{}` is written twice", shown(&entry.key));
                remarks.push(
                    Issue::warning(entry.key_at.clone(), what)
                        .remedy("octoDNS takes the last: so it is here"),
                );
                continue;
            }
            for value in entry.value.elements() {
                if value.text_of("type").is_none() {
                    let what = format!("{} of `{}` has no `type`", value.called(), shown(&entry.key));
                    remarks.push(value.remark(what, "left out: octoDNS refuses it, too"));
                    continue;
                }
                let ttl_s = value.number_of("ttl").unwrap_or(part.ttl_s);
                let record = Record { name: &entry.key, at: &entry.key_at, value, ttl_s };
                if is_published(&record, written.targets.as_deref(), remarks) {
                    records.push(record);
                }
            }
        }
        if part.replaces {
            let new: Vec<(String, String)> =
                records[before..].iter().map(|record| (record.name.into(), record.kind().into())).collect();
            let mut at = 0;
            records.retain(|record| {
                at += 1;
                at > before || !new.iter().any(|(name, kind)| name == record.name && kind == record.kind())
            });
        }
    }
    records
}

/// Whether a record goes to the providers of its zone (`octodns: { ignored, included, excluded }`).
fn is_published(record: &Record<'_>, targets: Option<&[String]>, remarks: &mut Vec<Issue>) -> bool {
    let Some(octodns) = record.value.get("octodns") else { return true };
    if octodns.flag_of("ignored") {
        return false;
    }
    for (key, gets) in [("included", true), ("excluded", false)] {
        let Some(named) = octodns.get(key).filter(|named| !named.elements().is_empty()) else { continue };
        let names = named.texts();
        let targets = targets.unwrap_or_default();
        let with = targets.iter().filter(|target| names.contains(&target.as_str()) == gets).count();
        if with == 0 && !targets.is_empty() {
            return false;
        }
        if with < targets.len() || targets.is_empty() {
            let what = format!("`{}` goes to some providers alone", shown(record.name));
            remarks
                .push(named.remark(what, "here it is in the zone: delete it, if it was not meant for all"));
        }
    }
    true
}

/// The data of a record as a master file has it: the keys of a table in the order of the type's fields.
fn data(kind: &str, value: &Value) -> String {
    let keys: &[&str] = match kind {
        "MX" => &["preference|priority", "exchange|value"],
        "SRV" => &["priority", "weight", "port", "target"],
        "CAA" => &["flags", "tag", "value"],
        "SSHFP" => &["algorithm", "fingerprint_type", "fingerprint"],
        "TLSA" => &["certificate_usage", "selector", "matching_type", "certificate_association_data"],
        "DS" => &["key_tag", "algorithm", "digest_type", "digest"],
        "NAPTR" => &["order", "preference", "flags", "service", "regexp", "replacement"],
        _ => &[],
    };
    let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\\\""));
    match &value.form {
        Form::Table(_) => {
            let field = |key: &&str| {
                let text = key.split('|').find_map(|key| value.text_of(key)).unwrap_or(if *key == "flags" {
                    "0"
                } else {
                    ""
                });
                let is_text =
                    matches!((kind, *key), ("CAA", "value") | ("NAPTR", "flags" | "service" | "regexp"));
                if is_text { quoted(text) } else { text.to_owned() }
            };
            keys.iter().map(field).collect::<Vec<_>>().join(" ")
        }
        // octoDNS writes `;` as `\;`; strings are at most 255 octets long.
        Form::Text(text) if matches!(kind, "TXT" | "SPF") => {
            let text: Vec<char> = text.replace("\\;", ";").chars().collect();
            let parts = text.chunks(200).map(|part| quoted(&part.iter().collect::<String>()));
            parts.collect::<Vec<_>>().join(" ")
        }
        Form::Text(text) => text.clone(),
        _ => String::new(),
    }
}
