//! `steerdns drain`, `down`, `up`, `clear`, `overrides`

use std::collections::HashSet;
use std::io::{self, BufRead, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;

use super::change::Change;
use super::running::Running;
use super::table::age;
use super::{failed, print, query};
use crate::files::text::duration;
use crate::insight::alert::message::humanize_rfc3339;
use crate::server::traffic::overrides::{CONFIRMATION_HINT, OverrideRequest, format_time_remaining};

/// Sets an override.
#[derive(Debug, clap::Args)]
pub(super) struct Set {
    /// Which nodes: `cluster`, `cluster/node`, `node` or `region:name`; `*` stands for any characters
    #[arg(value_name = "TARGET")]
    target: String,
    /// When it begins, e.g. "2027-01-10 02:00" in UTC, or "2027-01-10 02:00+07:00"; by default now
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// How long it lasts, e.g. 30m, 2h, 7d; by default until it is cleared
    #[arg(long = "for", value_name = "TIME")]
    length: Option<String>,
    /// Your reason: status, alerts and the audit log show it
    #[arg(long, value_name = "WORDS")]
    why: String,
    /// Changes only the server that runs here, not the others of its fleet
    #[arg(long)]
    here: bool,
    /// Do not ask, even if a service loses its last node
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    change: Change,
}

impl Set {
    /// Sets an override with this `verdict`: `drain`, `down` or `up`.
    pub(super) fn run(self, verdict: &str) -> ExitCode {
        let (length, who) = (self.length.unwrap_or_default(), self.change.who());
        let mut request = OverrideRequest {
            target: self.target,
            verdict: verdict.into(),
            why: self.why,
            who,
            length,
            at: self.at.unwrap_or_default(),
            here: self.here,
            yes: self.yes,
        };
        let send = |request: &OverrideRequest| {
            self.change.ask("POST", "/overrides", serde_json::to_string(request).unwrap_or_default())
        };
        let mut outcome = send(&request);
        if let Ok(Err(what)) = &outcome
            && what.trim_end().ends_with(CONFIRMATION_HINT)
            && confirmed(what)
        {
            request.yes = true;
            outcome = send(&request);
        }
        match outcome {
            Ok(Ok(reply)) => self.change.print(&reply),
            Ok(Err(what)) | Err(what) => failed(what),
        }
    }
}

/// Asks the operator at a terminal whether a refused change is meant. Without a terminal it is not.
fn confirmed(what: &str) -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    eprint!("{}\nDo you? [y/N] ", what.trim_end());
    let mut answer = String::new();
    let is_read = io::stdin().lock().read_line(&mut answer).is_ok();
    is_read && matches!(answer.trim(), "y" | "Y" | "yes")
}

/// Ends a drain, down or up: checks decide again, or an override in the files. Lets clients return to a cluster with manual failback.
#[derive(Debug, clap::Args)]
pub(super) struct Clear {
    /// The target of the override, as `steerdns overrides` lists it
    #[arg(value_name = "TARGET")]
    target: String,
    /// Your reason, for the audit log
    #[arg(long, value_name = "WORDS", default_value = "", hide_default_value = true)]
    why: String,
    /// Clears only what was set with --here
    #[arg(long)]
    here: bool,
    #[command(flatten)]
    change: Change,
}

impl Clear {
    pub(super) fn run(self) -> ExitCode {
        let here = if self.here { "true" } else { "" };
        let who = self.change.who();
        let query = query([("target", &*self.target), ("who", &who), ("why", &self.why), ("here", here)]);
        self.change.run("DELETE", &format!("/overrides?{query}"), String::new())
    }
}

/// Lists the overrides that operators set by command.
#[derive(Debug, clap::Args)]
pub(super) struct Overrides {
    /// Output format; `toml`: as clusters.toml would have them
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    server: Running,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Form {
    Text,
    Json,
    Toml,
}

impl Overrides {
    pub(super) fn run(self) -> ExitCode {
        let overrides = match self.server.json("/overrides") {
            Ok(overrides) => overrides.as_array().cloned().unwrap_or_default(),
            Err(what) => return failed(what),
        };
        print(match self.format {
            Form::Json => serde_json::to_string_pretty(&overrides).unwrap_or_default() + "\n",
            Form::Text if overrides.is_empty() => "there are no overrides\n".into(),
            Form::Text => overrides.iter().map(line).collect(),
            Form::Toml => exported(&overrides),
        })
    }
}

/// The line of an override.
pub(super) fn line(standing: &Value) -> String {
    let text = |key: &str| standing[key].as_str().unwrap_or_default();
    let end = match (scheduled(standing), standing["ends_in_s"].as_u64()) {
        (Some((left, _)), Some(seconds)) => format!("for {}", age(seconds.saturating_sub(left))),
        (None, Some(seconds)) => format!("for {} more", age(seconds)),
        (_, None) => "until it is cleared".into(),
    };
    let begins = scheduled(standing).map_or_else(String::new, |(left, at)| {
        format!("at {at}, in {}, ", format_time_remaining(Duration::from_secs(left)))
    });
    let nodes = match standing["nodes"].as_array().map_or(0, Vec::len) {
        1 => "1 node".into(),
        count => format!("{count} nodes"),
    };
    let (target, verdict, who, why) = (text("target"), text("verdict"), text("who"), text("why"));
    let kept =
        if standing["kept"] == false { " (a restart forgets it: it is not on the disk yet)" } else { "" };
    let whole = if standing["fleet"] == true { " in the whole fleet" } else { "" };
    format!("{target}  {verdict}  {begins}{end}, {nodes}{whole}, set by {who}: {why}{kept}\n")
}

/// For an override that begins later: in how many seconds, and when.
fn scheduled(standing: &Value) -> Option<(u64, String)> {
    Some((standing["begins_in_s"].as_u64()?, humanize_rfc3339(standing["begins"].as_str()?)))
}

/// Writes overrides as keys of clusters.toml, the newest first: for a whole cluster, or node by node. In that file the override of a node
/// outranks that of its cluster, whichever is newer. So only the newest override of a node is written, and a node that already has an
/// override in the files gets a line of its own.
fn exported(overrides: &[Value]) -> String {
    let mut written = HashSet::new();
    let mut out = String::new();
    for standing in overrides.iter().rev() {
        if let Some((_, at)) = scheduled(standing) {
            let [verdict, target] =
                ["verdict", "target"].map(|key| standing[key].as_str().unwrap_or_default());
            out += &format!("# `{verdict} {target}` begins at {at}: a file cannot say that\n");
            continue;
        }
        let nodes_of = |key: &str| standing[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        let fresh: Vec<(&str, &str)> = nodes_of("nodes")
            .filter(|node| written.insert(*node))
            .filter_map(|node| node.split_once('/'))
            .collect();
        let Some((cluster, _)) = fresh.first() else { continue };
        let text = |key: &str| standing[key].as_str().unwrap_or_default();
        // A JSON string is a TOML string, too: TOML has all escapes of JSON.
        let why = Value::from(format!("{} ({})", text("why"), text("who")));
        let line = format!("override = {{ verdict = \"{}\", why = {why} }}\n", text("verdict"));
        if let Some(seconds) = standing["ends_in_s"].as_u64() {
            let left = duration::format_duration(Duration::from_secs(seconds));
            out += &format!("# ends by itself in {left}; in a file it stands until you take it out\n");
        }
        let is_whole = !text("target").contains(['/', ':', '*']);
        if is_whole {
            out += &format!("# in [cluster.{cluster}]:\n{line}");
        }
        let in_files: HashSet<&str> = nodes_of("in_files").collect();
        for (cluster, node) in fresh {
            if !is_whole || in_files.contains(&*format!("{cluster}/{node}")) {
                out += &format!(
                    "# in [cluster.{cluster}.node], {node} = {{ addresses = …, and this }}:\n{line}"
                );
            }
        }
    }
    out
}
