//! `steerdns records`: lists or deletes dynamic records.

use std::process::ExitCode;
use std::sync::Arc;

use crate::cli::support::control_client::{ControlClient, ControlError, extract_outcome, parse_reply};
use crate::cli::support::offline_change::login_name;
use crate::cli::support::output::OutputFormat;
use crate::cli::support::table::{format_table, is_color_enabled};
use crate::cli::{encode_query, print_stderr_line, print_stdout, report_failure};
use steerdns_core::authority::dynamic::DynamicZones;
use steerdns_core::observability::history::entry::format_actor;
use steerdns_io::admin::requests::{RecordQuery, to_query_string};
use steerdns_io::admin::responses::ListedRecord;
use steerdns_io::load;
use steerdns_io::state;
use steerdns_server::dynamic_update::records::RecordFilter;

/// List or delete dynamic (RFC 2136) records.
///
/// Lists ACME challenges and the records in dynamic zones, with the origin and time of each update. With
/// --remove, deletes the matching records; in a fleet, they are deleted on all nameservers.
#[derive(Debug, clap::Args)]
pub(crate) struct RecordsArgs {
    /// Domain name or zone; the listing also includes all names below it
    name: Option<String>,
    /// Record type, such as A
    #[arg(value_name = "TYPE")]
    rtype: Option<String>,
    /// Record data, as shown in the listing
    data: Option<String>,
    /// Select records by source: the name of a cluster in `[dynamic.from]`, `keys` for ordinary dynamic
    /// records, or `acme` for ACME challenges
    #[arg(long, value_name = "WRITER")]
    by: Option<String>,
    /// Delete the matching records at NAME
    #[arg(long, requires = "name")]
    remove: bool,
    /// Also delete records at all names below NAME, for example after decommissioning a cluster
    #[arg(long = "recursive", visible_alias = "below", requires_all = ["remove", "by"])]
    below: bool,
    /// Reason to record in the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON", requires = "remove")]
    why: Option<String>,
    /// User to record in the audit log [default: the logged-in user]
    #[arg(long = "user", visible_alias = "who", value_name = "USER", requires = "remove")]
    who: Option<String>,
    /// Output format; `json` prints one object per line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    server: ControlClient,
}

impl RecordsArgs {
    pub(crate) fn run(self) -> ExitCode {
        let result = if self.remove {
            self.delete_records()
        } else {
            self.fetch_records().map(|records| self.format_records(&records))
        };
        result.map_or_else(report_failure, print_stdout)
    }

    fn record_query(&self) -> RecordQuery {
        RecordQuery {
            name: self.name.clone(),
            below: self.below || !self.remove,
            rtype: self.rtype.clone(),
            by: self.by.clone(),
            data: self.data.clone(),
        }
    }

    fn delete_records(&self) -> Result<String, String> {
        let who = self.who.clone().unwrap_or_else(login_name);
        let audit_params = [("who", &*who), ("why", self.why.as_deref().unwrap_or_default())];
        let path =
            format!("/records?{}&{}", to_query_string(&self.record_query()), encode_query(audit_params));
        let reply = self.server.send_request("DELETE", &path, String::new())?;
        Ok(if self.format == OutputFormat::Json {
            reply.trim_end().to_owned()
        } else {
            extract_outcome(&reply)
        } + "\n")
    }

    /// Reads the state directory if no server is running.
    fn fetch_records(&self) -> Result<Vec<ListedRecord>, String> {
        match self.server.get(&format!("/records?{}", to_query_string(&self.record_query()))) {
            Ok(reply) => parse_reply(&reply),
            Err(ControlError::NotRunning(message)) => {
                let (server, plan) = load::ConfigLoader::new(self.server.config_path()?)
                    .load_without_geo_data()
                    .ok_or(message)?;
                let stored = state::read_journal(&server.state);
                stored
                    .corruption
                    .iter()
                    .for_each(|message| print_stderr_line(format_args!("steerdns: {message}")));
                let writes: Vec<_> = stored.journal.rrsets().map(Arc::clone).collect();
                let filter = RecordFilter::parse(&self.record_query()).map_err(|error| error.message)?;
                Ok(filter.matching_records(
                    &writes,
                    &DynamicZones::from_journal(&stored.journal, &plan),
                    &plan,
                ))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn format_records(&self, records: &[ListedRecord]) -> String {
        let row = |record: &ListedRecord| {
            let ListedRecord { name, rtype, ttl_s: ttl_secs, data, by, who, from, at: timestamp, .. } =
                record.clone();
            let status = match &record.unserved {
                Some(reason) => format!("NOT SERVED: {reason}"),
                None if record.steered => "steered".into(),
                None => "served".into(),
            };
            vec![name, ttl_secs.to_string(), rtype, by, timestamp, format_actor(&who, &from), status, data]
        };
        match self.format {
            OutputFormat::Json => records
                .iter()
                .map(|record| serde_json::to_string(record).unwrap_or_default() + "\n")
                .collect(),
            OutputFormat::Text if records.is_empty() => "no matching dynamic records\n".into(),
            OutputFormat::Text => {
                format_table(&records.iter().map(row).collect::<Vec<_>>(), is_color_enabled()).join("\n")
                    + "\n"
            }
        }
    }
}
