//! The requests of `steerdns records` and of the API: list the records that machines wrote, and take some out.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Writing;
use super::telling::in_words;
use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::draft::RrSetEdit;
use crate::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::files::text::wording::{format_count, format_list};
use crate::files::zonefile::rdata::{format_wire_rdata, parse_rtype, type_mnemonic};
use crate::insight::alert::message::format_rfc3339;
use crate::io::admin::backend::AuditActor;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::serving::dynamic::DynamicZones;
use crate::serving::plan::Plan;
use crate::serving::snapshot::Snapshot;

/// A record that a machine wrote, as `/records` has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedRecord {
    /// The owner.
    pub name: String,
    /// The type.
    #[serde(rename = "type")]
    pub rtype: String,
    /// The TTL as it was written, in seconds. Steered answers have that of `[dynamic.service]`.
    pub ttl_s: u32,
    /// The RDATA as a master file has it.
    pub data: String,
    /// The cluster whose record it is; `keys` for an ordinary record, `acme` for a proof.
    pub by: String,
    /// Whether clients get the record by their place and by health.
    pub steered: bool,
    /// Why clients do not get the record; `None`: they do.
    pub unserved: Option<String>,
    /// The TSIG key or the operator that last wrote the RRset.
    pub who: String,
    /// From where the RRset was last written.
    pub from: String,
    /// The nameserver at which the RRset was last written; empty outside a fleet.
    pub server: String,
    /// When the RRset was last written, as in RFC 3339.
    pub at: String,
}

/// Which records a request means.
#[derive(Clone, Debug, Default)]
pub struct RecordFilter {
    name: Option<Name>,
    /// Whether names below `name` count, too.
    is_below: bool,
    rtype: Option<u16>,
    by: Option<String>,
    data: Option<String>,
}

impl RecordFilter {
    /// Reads `name`, `below`, `type`, `by` and `data` of a request, whose parameters `value` gives.
    ///
    /// # Errors
    /// A sentence that names the invalid parameter.
    pub fn parse(value: impl Fn(&str) -> Option<String>) -> Result<RecordFilter, String> {
        let value = |key| value(key).filter(|value| !value.is_empty());
        let name = |name: String| {
            Name::parse(&name, Some(&Name::root())).map_err(|error| format!("`{name}`: {error}"))
        };
        let of_type =
            |word: String| parse_rtype(&word).ok_or_else(|| format!("`{word}` is no type of record"));
        Ok(RecordFilter {
            name: value("name").map(name).transpose()?,
            is_below: value("below").is_some_and(|below| below == "true"),
            rtype: value("type").map(of_type).transpose()?,
            by: value("by"),
            data: value("data"),
        })
    }

    fn has(&self, write: &RrsetWrite) -> bool {
        let RrsetKey { owner, rtype, writer, .. } = &write.key;
        self.name.as_ref().is_none_or(|name| owner == name || self.is_below && owner.is_within(name))
            && self.rtype.is_none_or(|own| own == *rtype)
            && self.by.as_ref().is_none_or(|by| by.eq_ignore_ascii_case(called(writer)))
            && write.rdatas.iter().any(|rdata| self.has_data(*rtype, rdata))
            && write.lease.as_ref().is_none_or(|lease| lease.until_ms > duration_to_millis(unix_now()))
    }

    fn has_data(&self, rtype: u16, rdata: &[u8]) -> bool {
        let bare = |text: &str| text.trim_matches(['"', '.']).to_owned();
        self.data.as_ref().is_none_or(|data| bare(data) == bare(&format_wire_rdata(rtype, rdata)))
    }

    /// The records of these writes that the request means, sorted by name, type and writer.
    pub fn list(&self, writes: &[Arc<RrsetWrite>], zones: &DynamicZones, plan: &Plan) -> Vec<ListedRecord> {
        let mut records: Vec<ListedRecord> = Vec::new();
        for write in writes.iter().filter(|write| self.has(write)) {
            let (RrsetKey { zone, owner, rtype, writer }, by) = (&write.key, &write.author);
            let dynamic = plan.apexes.get(zone).and_then(|number| plan.dynamic_config(*number));
            let holding = zones.zone(zone).and_then(|zone| zone.entry(owner.as_wire()));
            let unserved = holding.and_then(|holding| holding.unserved_reason(write, dynamic));
            records.extend(write.rdatas.iter().filter(|rdata| self.has_data(*rtype, rdata)).map(|rdata| {
                ListedRecord {
                    name: owner.to_string(),
                    rtype: type_mnemonic(*rtype).to_string(),
                    ttl_s: write.ttl_secs,
                    data: format_wire_rdata(*rtype, rdata),
                    by: called(writer).into(),
                    steered: write.is_steered() || dynamic.is_some_and(|zone| zone.is_load_balancer(write)),
                    unserved: unserved.map(|why| why.description().into()),
                    who: by.who.to_string(),
                    from: by.from.to_string(),
                    server: by.server.to_string(),
                    at: format_rfc3339(Duration::from_millis(by.at_ms)),
                }
            }));
        }
        records.sort_by(|one, other| {
            (&one.name, &one.rtype, &one.by).cmp(&(&other.name, &other.rtype, &other.by))
        });
        records
    }
}

/// A writer's name in requests and lists.
fn called(writer: &RrsetWriter) -> &str {
    match writer {
        RrsetWriter::ZoneKeys => "keys",
        RrsetWriter::Cluster(key) => key,
        RrsetWriter::AcmeChallenge(_) => "acme",
    }
}

impl Writing {
    /// The records that a query string means.
    pub(in crate::server) fn list(&self, query: &str) -> Result<Vec<ListedRecord>, String> {
        let value = |key: &str| {
            form_urlencoded::parse(query.as_bytes())
                .find(|(name, _)| name == key)
                .map(|(_, value)| value.into())
        };
        let (filter, snapshot) = (RecordFilter::parse(value)?, self.shared.live.load());
        let writes: Vec<Arc<RrsetWrite>> =
            lock_ignore_poison(&self.shared.scribe.journal).rrsets().cloned().collect();
        Ok(filter.list(&writes, &snapshot.dynamic, &snapshot.plan))
    }

    /// Takes the records of one writer out. Gives the outcome as a sentence.
    pub(in crate::server) async fn remove(&self, asked: Value, by: AuditActor) -> Result<String, String> {
        let filter = RecordFilter::parse(|key| asked[key].as_str().map(str::to_owned))?;
        super::catching_up::hold(&self.shared).await;
        let name = filter.name.clone().ok_or("say which name")?;
        let journal = Arc::clone(&self.shared.scribe.journal);
        let meant = move |filter: &RecordFilter| -> Vec<Arc<RrsetWrite>> {
            lock_ignore_poison(&journal).rrsets().filter(|write| filter.has(write)).cloned().collect()
        };
        let found = meant(&filter);
        let mut writers: Vec<&str> = found.iter().map(|write| called(&write.key.writer)).collect();
        writers.sort_unstable();
        writers.dedup();
        let writer = match writers[..] {
            [] => return Err(format!("{name} has no such record: `steerdns records` lists all")),
            [only] if !filter.is_below || filter.by.is_some() => only,
            _ => return Err(format!("say whose records, with --by: {}", format_list(&writers, "or"))),
        };
        let matching = |write: &Arc<RrsetWrite>| {
            write.rdatas.iter().filter(|of| filter.has_data(write.key.rtype, of)).count()
        };
        let words =
            format!("{} of `{writer}` taken out", format_count(found.iter().map(matching).sum(), "record"));
        let filter = RecordFilter { by: Some(writer.to_owned()), ..filter };
        let judge = move |snapshot: &Snapshot, by: &Arc<ChangeAuthor>| {
            let without = |write: Arc<RrsetWrite>| {
                // An update that shares this write to the disk may have added to the RRset.
                let holding = snapshot
                    .dynamic
                    .zone(&write.key.zone)
                    .and_then(|zone| zone.entry(write.key.owner.as_wire()));
                let current =
                    holding.and_then(|holding| holding.writes.iter().find(|of| of.key == write.key));
                let mut rdatas = current.map(|current| current.rdatas.clone()).unwrap_or_default();
                rdatas.retain(|rdata| !filter.has_data(write.key.rtype, rdata));
                let result =
                    RrsetWrite { rdatas, lease: None, author: Arc::clone(by), ..RrsetWrite::clone(&write) };
                RrSetEdit { result, explicit_rdatas: Vec::new(), is_replacement: filter.data.is_none() }
            };
            Ok(meant(&filter).into_iter().map(without).collect())
        };
        self.change("records", by, asked, judge).await.map_err(|rejection| in_words(&rejection))?;
        Ok(format!("{words}; a client that still wants one writes it again"))
    }
}
