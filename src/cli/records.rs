//! `steerdns records`

use std::process::ExitCode;
use std::sync::Arc;

use super::change::logged_in;
use super::running::{Running, Unreached, outcome, parsed};
use super::status::Form;
use super::table::{is_coloured, lines};
use super::{failed, print, query};
use crate::io::load;
use crate::io::state;
use crate::server::dynamic_update::records::{ListedRecord, RecordFilter};
use crate::serving::dynamic::DynamicZones;

/// Lists the records that machines wrote into dynamic zones, and the proofs of ACME clients, with who wrote them and when. With --remove,
/// takes records out, in a fleet at all servers.
#[derive(Debug, clap::Args)]
pub(super) struct Records {
    /// A name or a zone; the list has it and all names below it
    name: Option<String>,
    /// The type, e.g. A
    #[arg(value_name = "TYPE")]
    rtype: Option<String>,
    /// The data of one record, as the list shows it
    data: Option<String>,
    /// Whose records: a cluster of `[dynamic.from]`, `keys` for ordinary records, or `acme`
    #[arg(long, value_name = "WRITER")]
    by: Option<String>,
    /// Take the records at NAME out
    #[arg(long, requires = "name")]
    remove: bool,
    /// Take out those of all names below NAME, too, as of a cluster that is gone
    #[arg(long, requires_all = ["remove", "by"])]
    below: bool,
    /// Your reason, for the audit log
    #[arg(long, value_name = "WORDS", requires = "remove")]
    why: Option<String>,
    /// Your name, for the audit log; by default the logged-in user
    #[arg(long, value_name = "NAME", requires = "remove")]
    who: Option<String>,
    /// Output format; `json`: one object a line
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    server: Running,
}

impl Records {
    pub(super) fn run(self) -> ExitCode {
        let done =
            if self.remove { self.removed() } else { self.records().map(|records| self.shown(&records)) };
        done.map_or_else(failed, print)
    }

    /// The parameters that say which records are meant.
    fn meant(&self) -> Vec<(&'static str, &str)> {
        let given = [("name", &self.name), ("type", &self.rtype), ("data", &self.data), ("by", &self.by)];
        let given = given.into_iter().filter_map(|(key, value)| Some((key, value.as_deref()?)));
        given.chain((self.below || !self.remove).then_some(("below", "true"))).collect()
    }

    fn removed(&self) -> Result<String, String> {
        let who = self.who.clone().unwrap_or_else(logged_in);
        let words = [("who", &*who), ("why", self.why.as_deref().unwrap_or_default())];
        let path = format!("/records?{}", query(self.meant().into_iter().chain(words)));
        let reply = self.server.send("DELETE", &path, String::new())??;
        Ok(if self.format == Form::Json { reply.trim_end().to_owned() } else { outcome(&reply) } + "\n")
    }

    /// Asks the running server; where none runs, reads its state directory.
    fn records(&self) -> Result<Vec<ListedRecord>, String> {
        match self.server.ask(&format!("/records?{}", query(self.meant()))) {
            Ok(reply) => parsed(&reply?),
            Err(Unreached { what, is_barred: true }) => Err(what),
            Err(Unreached { what, .. }) => {
                let (server, plan) = load::load_without_geo_data(self.server.config()?).ok_or(what)?;
                let kept = state::read_journal(&server.state);
                kept.corruption.iter().for_each(|what| eprintln!("steerdns: {what}"));
                let value = |key: &str| {
                    self.meant().into_iter().find(|(name, _)| *name == key).map(|(_, value)| value.into())
                };
                let writes: Vec<_> = kept.journal.rrsets().map(Arc::clone).collect();
                Ok(RecordFilter::parse(value)?.matching_records(
                    &writes,
                    &DynamicZones::from_journal(&kept.journal, &plan),
                    &plan,
                ))
            }
        }
    }

    fn shown(&self, records: &[ListedRecord]) -> String {
        let row = |record: &ListedRecord| {
            let ListedRecord { name, rtype, ttl_s, data, by, who, from, at, .. } = record.clone();
            let how = match &record.unserved {
                Some(why) => format!("NOT SERVED: {why}"),
                None if record.steered => "steered".into(),
                None => "served".into(),
            };
            vec![name, ttl_s.to_string(), rtype, by, at, format!("{who} from {from}"), how, data]
        };
        match self.format {
            Form::Json => records
                .iter()
                .map(|record| serde_json::to_string(record).unwrap_or_default() + "\n")
                .collect(),
            Form::Text if records.is_empty() => "no such record was written\n".into(),
            Form::Text => {
                lines(&records.iter().map(row).collect::<Vec<_>>(), is_coloured()).join("\n") + "\n"
            }
        }
    }
}
