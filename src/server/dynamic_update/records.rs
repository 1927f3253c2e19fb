//! Handles `steerdns records` and the API requests that list and delete dynamic records.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::UpdateService;
use super::audit::format_rejection;
use crate::authority::dynamic::DynamicZones;
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::base::lock::lock_ignore_poison;
use crate::config::text::wording::{format_count, format_list};
use crate::config::zonefile::rdata::{format_wire_rdata, parse_rtype, type_mnemonic};
use crate::dns::dynamic::draft::RrSetEdit;
use crate::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::io::admin::backend::AuditActor;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::observability::alert::message::format_rfc3339;

/// A dynamic record, as `/records` lists it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedRecord {
    /// The owner name.
    pub name: String,
    /// The record type.
    #[serde(rename = "type")]
    pub rtype: String,
    /// The TTL as the client set it, in seconds. Steered answers use the TTL of `[dynamic.service]`.
    pub ttl_s: u32,
    /// The RDATA in zone file format.
    pub data: String,
    /// The cluster that owns the record, `keys` for an ordinary record, or `acme` for an ACME challenge.
    pub by: String,
    /// Whether the record is steered by client location and health.
    pub steered: bool,
    /// Why the record is not served, or `None` if it is.
    pub unserved: Option<String>,
    /// The TSIG key or the operator that last wrote the RRset.
    pub who: String,
    /// Where the last write to the RRset came from.
    pub from: String,
    /// The nameserver that accepted the last write to the RRset. Empty outside a fleet.
    pub server: String,
    /// When the RRset was last written, in RFC 3339 format.
    pub at: String,
}

/// Selects the records that a request applies to.
#[derive(Clone, Debug, Default)]
pub struct RecordFilter {
    name: Option<Name>,
    /// Whether names below `name` also match.
    includes_subdomains: bool,
    rtype: Option<u16>,
    writer: Option<String>,
    data: Option<String>,
}

impl RecordFilter {
    /// Parses the request parameters `name`, `below`, `type`, `by` and `data`. `param` looks up a parameter
    /// by name.
    ///
    /// # Errors
    /// A parameter is invalid. The message names it.
    pub fn parse(param: impl Fn(&str) -> Option<String>) -> Result<RecordFilter, String> {
        let param = |key| param(key).filter(|param| !param.is_empty());
        let name = |name: String| {
            Name::parse(&name, Some(&Name::root())).map_err(|error| format!("`{name}`: {error}"))
        };
        let parse_type =
            |text: String| parse_rtype(&text).ok_or_else(|| format!("`{text}` is no type of record"));
        Ok(RecordFilter {
            name: param("name").map(name).transpose()?,
            includes_subdomains: param("below").is_some_and(|below| below == "true"),
            rtype: param("type").map(parse_type).transpose()?,
            writer: param("by"),
            data: param("data"),
        })
    }

    /// Returns whether `write` matches the filter and has not expired.
    fn matches_write(&self, write: &RrsetWrite) -> bool {
        let RrsetKey { owner, rtype, writer, .. } = &write.key;
        self.name
            .as_ref()
            .is_none_or(|name| owner == name || self.includes_subdomains && owner.is_within(name))
            && self.rtype.is_none_or(|wanted| wanted == *rtype)
            && self.writer.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(writer_name(writer)))
            && write.rdatas.iter().any(|rdata| self.matches_rdata(*rtype, rdata))
            && write.lease.as_ref().is_none_or(|lease| lease.until_ms > duration_to_millis(unix_now()))
    }

    /// Returns whether `rdata` matches the filter's data, ignoring surrounding quotes and dots.
    fn matches_rdata(&self, rtype: u16, rdata: &[u8]) -> bool {
        let trim = |text: &str| text.trim_matches(['"', '.']).to_owned();
        self.data.as_ref().is_none_or(|data| trim(data) == trim(&format_wire_rdata(rtype, rdata)))
    }

    /// Returns the records in `writes` that match the filter, sorted by name, type and writer.
    pub fn matching_records(
        &self,
        writes: &[Arc<RrsetWrite>],
        zones: &DynamicZones,
        plan: &Plan,
    ) -> Vec<ListedRecord> {
        let mut records: Vec<ListedRecord> = Vec::new();
        for write in writes.iter().filter(|write| self.matches_write(write)) {
            let (RrsetKey { zone, owner, rtype, writer }, authorship) = (&write.key, &write.author);
            let dynamic = plan.apexes.get(zone).and_then(|index| plan.dynamic_config(*index));
            let holding = zones.zone(zone).and_then(|zone| zone.entry(owner.as_wire()));
            let unserved = holding.and_then(|holding| holding.unserved_reason(write, dynamic));
            records.extend(write.rdatas.iter().filter(|rdata| self.matches_rdata(*rtype, rdata)).map(
                |rdata| ListedRecord {
                    name: owner.to_string(),
                    rtype: type_mnemonic(*rtype).to_string(),
                    ttl_s: write.ttl_secs,
                    data: format_wire_rdata(*rtype, rdata),
                    by: writer_name(writer).into(),
                    steered: write.is_steered() || dynamic.is_some_and(|zone| zone.is_load_balancer(write)),
                    unserved: unserved.map(|reason| reason.description().into()),
                    who: authorship.who.to_string(),
                    from: authorship.from.to_string(),
                    server: authorship.server.to_string(),
                    at: format_rfc3339(Duration::from_millis(authorship.at_ms)),
                },
            ));
        }
        records.sort_by(|a, b| (&a.name, &a.rtype, &a.by).cmp(&(&b.name, &b.rtype, &b.by)));
        records
    }
}

/// Returns the name that requests and listings use for a writer.
fn writer_name(writer: &RrsetWriter) -> &str {
    match writer {
        RrsetWriter::ZoneKeys => "keys",
        RrsetWriter::Cluster(key) => key,
        RrsetWriter::AcmeChallenge(_) => "acme",
    }
}

impl UpdateService {
    /// Returns the dynamic records that match the URL query string `query`.
    pub(in crate::server) fn list_records(&self, query: &str) -> Result<Vec<ListedRecord>, String> {
        let value = |key: &str| {
            form_urlencoded::parse(query.as_bytes())
                .find(|(name, _)| name == key)
                .map(|(_, value)| value.into())
        };
        let (filter, snapshot) = (RecordFilter::parse(value)?, self.shared.snapshot_cell.load());
        let writes: Vec<Arc<RrsetWrite>> =
            lock_ignore_poison(&self.shared.committer.journal).rrsets().cloned().collect();
        Ok(filter.matching_records(&writes, &snapshot.dynamic, &snapshot.plan))
    }

    /// Deletes the records of one writer that match the JSON `request`. Returns a message that describes the
    /// outcome.
    pub(in crate::server) async fn delete_records(
        &self,
        request: Value,
        actor: AuditActor,
    ) -> Result<String, String> {
        let filter = RecordFilter::parse(|key| request[key].as_str().map(str::to_owned))?;
        super::initial_sync::wait_for_sync(&self.shared).await;
        let name = filter.name.clone().ok_or("say which name")?;
        let journal = Arc::clone(&self.shared.committer.journal);
        let find_writes = move |filter: &RecordFilter| -> Vec<Arc<RrsetWrite>> {
            lock_ignore_poison(&journal)
                .rrsets()
                .filter(|write| filter.matches_write(write))
                .cloned()
                .collect()
        };
        let found = find_writes(&filter);
        let mut writers: Vec<&str> = found.iter().map(|write| writer_name(&write.key.writer)).collect();
        writers.sort_unstable();
        writers.dedup();
        let writer = match writers[..] {
            [] => return Err(format!("{name} has no such record: `steerdns records` lists all")),
            [only] if !filter.includes_subdomains || filter.writer.is_some() => only,
            _ => return Err(format!("say whose records, with --by: {}", format_list(&writers, "or"))),
        };
        let count_matches = |write: &Arc<RrsetWrite>| {
            write.rdatas.iter().filter(|rdata| filter.matches_rdata(write.key.rtype, rdata)).count()
        };
        let message = format!(
            "{} of `{writer}` taken out",
            format_count(found.iter().map(count_matches).sum(), "record")
        );
        let filter = RecordFilter { writer: Some(writer.to_owned()), ..filter };
        let derive_edits = move |snapshot: &Snapshot, authorship: &Arc<ChangeAuthor>| {
            let to_deletion = |write: Arc<RrsetWrite>| {
                // An update in the same batch may have added to the RRset.
                let holding = snapshot
                    .dynamic
                    .zone(&write.key.zone)
                    .and_then(|zone| zone.entry(write.key.owner.as_wire()));
                let current = holding
                    .and_then(|holding| holding.writes.iter().find(|existing| existing.key == write.key));
                let mut rdatas = current.map(|current| current.rdatas.clone()).unwrap_or_default();
                rdatas.retain(|rdata| !filter.matches_rdata(write.key.rtype, rdata));
                let result = RrsetWrite {
                    rdatas,
                    lease: None,
                    author: Arc::clone(authorship),
                    ..RrsetWrite::clone(&write)
                };
                RrSetEdit { result, explicit_rdatas: Vec::new(), is_replacement: filter.data.is_none() }
            };
            Ok(find_writes(&filter).into_iter().map(to_deletion).collect())
        };
        self.apply_change("records", actor, request, derive_edits)
            .await
            .map_err(|rejection| format_rejection(&rejection))?;
        Ok(format!("{message}; a client that still wants one writes it again"))
    }
}
