//! Handles `steerdns records` and the API requests that list and delete dynamic records.

use std::sync::Arc;
use std::time::Duration;

use super::{UpdateService, to_admin_error};
use steerdns_config::zonefile::rdata::{format_wire_rdata, parse_rtype, type_mnemonic};
use steerdns_core::authority::dynamic::DynamicZones;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::text::{format_count, format_list};
use steerdns_core::base::time::{duration_to_millis, format_rfc3339};
use steerdns_core::dns::dynamic::draft::RrSetEdit;
use steerdns_core::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use steerdns_core::dns::wire::name::Name;
use steerdns_io::admin::backend::AuditContext;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::RecordQuery;
use steerdns_io::admin::responses::ListedRecord;
use steerdns_io::clock::unix_now;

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
    /// An empty parameter matches everything. An error names the invalid parameter.
    pub fn parse(query: &RecordQuery) -> Result<RecordFilter, AdminError> {
        let non_empty = |param: &Option<String>| param.clone().filter(|param| !param.is_empty());
        let parse_name = |name: String| {
            Name::parse(&name, Some(&Name::root()))
                .map_err(|error| AdminError::invalid(format!("invalid name `{name}`: {error}")))
        };
        let parse_type = |text: String| {
            parse_rtype(&text).ok_or_else(|| AdminError::invalid(format!("unknown record type `{text}`")))
        };
        Ok(RecordFilter {
            name: non_empty(&query.name).map(parse_name).transpose()?,
            includes_subdomains: query.below,
            rtype: non_empty(&query.rtype).map(parse_type).transpose()?,
            writer: non_empty(&query.by),
            data: non_empty(&query.data),
        })
    }

    /// Returns whether the dynamic RRset `write` has a record that matches the filter, and its lease, if any,
    /// has not expired.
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

    /// The result is sorted by name, type and writer. `zones` and `plan` determine whether each record is
    /// served and steered.
    pub fn matching_records(
        &self,
        writes: &[Arc<RrsetWrite>],
        zones: &DynamicZones,
        plan: &Plan,
    ) -> Vec<ListedRecord> {
        let mut records: Vec<ListedRecord> = Vec::new();
        for write in writes.iter().filter(|write| self.matches_write(write)) {
            let RrsetKey { zone, owner, rtype, writer } = &write.key;
            let authorship = &write.author;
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

/// Returns the cluster's key, `keys` for the zone's own TSIG keys, or `acme`.
fn writer_name(writer: &RrsetWriter) -> &str {
    match writer {
        RrsetWriter::ZoneKeys => "keys",
        RrsetWriter::Cluster(key) => key,
        RrsetWriter::AcmeChallenge(_) => "acme",
    }
}

impl UpdateService {
    pub(crate) fn list_records(&self, query: &RecordQuery) -> Result<Vec<ListedRecord>, AdminError> {
        let filter = RecordFilter::parse(query)?;
        let snapshot = self.context.snapshot_cell.load();
        let writes: Vec<Arc<RrsetWrite>> =
            lock_ignore_poison(&self.context.committer.journal).rrsets().cloned().collect();
        Ok(filter.matching_records(&writes, &snapshot.dynamic, &snapshot.plan))
    }

    /// All matching records must have the same writer. Returns a message that describes the outcome.
    pub(crate) async fn delete_records(
        &self,
        query: &RecordQuery,
        audit: AuditContext,
    ) -> Result<String, AdminError> {
        let journal = Arc::clone(&self.context.committer.journal);
        let find_writes = move |filter: &RecordFilter| -> Vec<Arc<RrsetWrite>> {
            lock_ignore_poison(&journal)
                .rrsets()
                .filter(|write| filter.matches_write(write))
                .cloned()
                .collect()
        };

        let selection = async {
            let filter = RecordFilter::parse(query)?;
            super::initial_sync::wait_for_sync(&self.context).await;
            let name = filter.name.clone().ok_or_else(|| AdminError::invalid("missing record name"))?;

            let found = find_writes(&filter);
            let mut writers: Vec<&str> = found.iter().map(|write| writer_name(&write.key.writer)).collect();
            writers.sort_unstable();
            writers.dedup();
            let writer = match writers[..] {
                [] => {
                    return Err(AdminError::not_found(format!(
                        "no matching dynamic records at {name}; run `steerdns records` to list all records"
                    )));
                }
                [only] if !filter.includes_subdomains || filter.writer.is_some() => only,
                _ => {
                    return Err(AdminError::invalid(format!(
                        "the owner of the records to delete must be specified; set `--by` to {}",
                        format_list(&writers, "or")
                    )));
                }
            };

            let count_matches = |write: &Arc<RrsetWrite>| {
                write.rdatas.iter().filter(|rdata| filter.matches_rdata(write.key.rtype, rdata)).count()
            };
            let message = format!(
                "deleted {} added by `{writer}`",
                format_count(found.iter().map(count_matches).sum(), "record")
            );
            Ok::<_, AdminError>((RecordFilter { writer: Some(writer.to_owned()), ..filter }, message))
        };
        let selection = selection.await;
        let (filter, message) = match selection {
            Ok(selection) => selection,
            Err(error) => return self.context.audit_log.record_change("records", audit, Err(error)).await,
        };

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

        self.apply_change("records", audit.actor, audit.params, derive_edits)
            .await
            .map_err(|rejection| to_admin_error(&rejection))?;
        Ok(format!("{message}; note that update clients can re-create deleted records"))
    }
}
