//! `steerdns nodes`

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;

use super::running::Running;
use super::status::Form;
use super::summary::{is_trouble, row, rows_by_node};
use super::table::{is_coloured, lines};
use super::{failed, print, query};
use crate::files::text::wording::format_count;
use crate::insight::status::TargetStatus;

const HEAD: [&str; 6] = ["node", "address", "check", "verdict", "for", "why"];

/// Lists nodes with their verdicts, and what their failing checks report. On a terminal, only nodes with a problem; else all of them, with
/// a line for each address and check.
#[derive(Debug, clap::Args)]
pub(super) struct Nodes {
    /// Which nodes: `cluster`, `cluster/node`, `node` or `region:name`; `*` stands for any characters
    #[arg(value_name = "PATTERN")]
    target: Option<String>,
    /// List all nodes on a terminal, too
    #[arg(long)]
    all: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    server: Running,
}

impl Nodes {
    pub(super) fn run(self) -> ExitCode {
        let query = query(self.target.iter().map(|target| ("target", &**target)));
        let path = format!("/nodes?{query}");
        if self.format == Form::Json {
            return match self.server.json(&path) {
                Ok(nodes) => print(serde_json::to_string_pretty(&nodes).unwrap_or_default() + "\n"),
                Err(what) => failed(what),
            };
        }
        let targets: Vec<TargetStatus> = match self.server.read(&path) {
            Ok(targets) => targets,
            Err(what) => return failed(what),
        };
        if targets.is_empty() && self.target.is_some() {
            return print("no check probes these nodes, since no service chooses their cluster\n");
        }
        // Nodes that are named are listed even if they are well.
        match self.all || self.target.is_some() || !io::stdout().is_terminal() {
            true => print(table(targets.iter().map(|target| row(&target.cluster, target)).collect())),
            false => print(not_well(&targets)),
        }
    }
}

fn table(rows: Vec<Vec<String>>) -> String {
    let rows: Vec<_> = std::iter::once(HEAD.map(str::to_owned).to_vec()).chain(rows).collect();
    lines(&rows, is_coloured()).join("\n") + "\n"
}

/// The nodes that are not well, and how many others there are.
fn not_well(targets: &[TargetStatus]) -> String {
    let key = |target: &'_ TargetStatus| (Arc::clone(&target.cluster), Arc::clone(&target.node));
    let all: BTreeSet<_> = targets.iter().map(key).collect();
    let troubles = || targets.iter().filter(|target| is_trouble(target));
    let troubled: BTreeSet<_> = troubles().map(key).collect();
    let well = format_count(all.len() - troubled.len(), "node");
    if troubled.is_empty() {
        return format!("{well}, and all are well: `steerdns nodes --all` lists them\n");
    }
    let rows = rows_by_node(troubles().map(|target| (&target.cluster, target)));
    format!("{}\nand {well} that are well: `steerdns nodes --all` lists them, too\n", table(rows))
}
