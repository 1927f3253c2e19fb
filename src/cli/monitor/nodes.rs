//! `steerdns nodes`: lists nodes and their health.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use crate::cli::support::control_client::ControlClient;
use crate::cli::support::output::OutputFormat;
use crate::cli::support::status_text::{has_problem, rows_by_node, target_row};
use crate::cli::support::table::{format_table, is_color_enabled};
use crate::cli::{encode_query, print_stdout, report_failure};
use steerdns_core::base::text::format_count;
use steerdns_core::observability::full_nodes::describe_full_nodes;
use steerdns_core::observability::status::TargetStatus;

const TABLE_HEADER: [&str; 6] = ["node", "address", "check", "status", "duration", "details"];

/// List nodes with their health status and health check errors.
///
/// On a terminal, only nodes with a problem or an override are listed by default. If the output is not a
/// terminal, all nodes are listed, with one line per address and health check.
#[derive(Debug, clap::Args)]
pub(crate) struct NodesArgs {
    /// Nodes to list: `CLUSTER`, `CLUSTER/NODE`, `NODE`, `region:NAME` or an IP address; `*` in a name
    /// matches any characters
    #[arg(value_name = "TARGET")]
    target: Option<String>,
    /// Include healthy nodes, which are hidden by default on a terminal
    #[arg(long)]
    all: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    server: ControlClient,
}

impl NodesArgs {
    /// On a terminal, lists only unhealthy nodes by default.
    pub(crate) fn run(self) -> ExitCode {
        let query = encode_query(self.target.iter().map(|target| ("target", &**target)));
        let path = format!("/nodes?{query}");
        if self.format == OutputFormat::Json {
            return match self.server.get_typed::<serde_json::Value>(&path) {
                Ok(nodes) => print_stdout(serde_json::to_string_pretty(&nodes).unwrap_or_default() + "\n"),
                Err(message) => report_failure(message),
            };
        }
        let targets: Vec<TargetStatus> = match self.server.get_typed(&path) {
            Ok(targets) => targets,
            Err(message) => return report_failure(message),
        };
        if targets.is_empty() && self.target.is_some() {
            return print_stdout(
                "the matching nodes are not being health-checked because no service uses their cluster\n",
            );
        }
        // Nodes that were requested by name are listed even if they are healthy.
        match self.all || self.target.is_some() || !io::stdout().is_terminal() {
            true => print_stdout(format_node_table(
                targets.iter().map(|target| target_row(&target.cluster, target)).collect(),
            )),
            false => print_stdout(format_unhealthy_nodes(&targets) + format_full_nodes(&targets).as_str()),
        }
    }
}

fn format_node_table(rows: Vec<Vec<String>>) -> String {
    let rows: Vec<_> = std::iter::once(TABLE_HEADER.map(str::to_owned).to_vec()).chain(rows).collect();
    format_table(&rows, is_color_enabled()).join("\n") + "\n"
}

/// `targets` has one entry for each check of each node address.
fn format_unhealthy_nodes(targets: &[TargetStatus]) -> String {
    let mut addresses: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for target in targets {
        addresses.entry((&*target.cluster, &*target.node)).or_default().insert(&target.address);
    }

    // A machine has the same name and addresses in each of its clusters.
    let mut all = BTreeSet::new();
    let mut unhealthy = BTreeSet::new();
    for target in targets {
        let machine = (&target.node, &addresses[&(&*target.cluster, &*target.node)]);
        all.insert(machine);
        if has_problem(target) {
            unhealthy.insert(machine);
        }
    }

    let healthy = format_count(all.len() - unhealthy.len(), "healthy node");
    if unhealthy.is_empty() {
        return format!("{healthy}, no problems; run `steerdns nodes --all` to list all nodes\n");
    }
    let unhealthy_targets = targets.iter().filter(|target| has_problem(target));
    let rows = rows_by_node(unhealthy_targets.map(|target| (&target.cluster, target)));
    format!(
        "{}\n{healthy} not shown; run `steerdns nodes --all` to list all nodes\n",
        format_node_table(rows)
    )
}

/// Returns one line, or an empty string if no node is full.
fn format_full_nodes(targets: &[TargetStatus]) -> String {
    let notice = describe_full_nodes(targets, |target| format!("{}/{}", target.cluster, target.node));
    notice.map_or_else(String::new, |notice| notice + "\n")
}
