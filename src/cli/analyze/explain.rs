//! `steerdns explain`: shows the answer that a client gets, and why.
#![allow(clippy::disallowed_methods)] // I/O layer: reads the clock.

use std::collections::HashSet;
use std::net::IpAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use serde_json::Value;

use super::simulation::DEFAULT_PEAK_UTILIZATION;
use super::stored_nodes::add_stored_nodes;
use crate::cli::monitor::status::OutputFormat;
use crate::cli::support::control_client::{ControlClient, ControlError};
use crate::cli::{encode_query, print_stdout, report_failure};
use steerdns_config::clusters::selectors::resolve_selector;
use steerdns_config::diagnostic::render;
use steerdns_core::authority::dynamic::DynamicZones;
use steerdns_core::authority::publisher::simulate_balance::{is_load_known, predict_snapshot};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_io::admin::explain_request::ExplainRequest;
use steerdns_io::load::{ConfigLoader, LoadedConfig};
use steerdns_io::state;

/// Show which answer a client gets, and why.
///
/// Prints the address used to locate the client, the client's location, the matching rule, the cluster
/// ranking with costs, the health status of each node, and the answer with its TTL and ECS scope.
///
/// Queries the running server. If no server is running, computes the answer from the configuration and
/// assumes that all nodes are up. With --down, simulates the response, taking into account load balancing and
/// any nodes that are already out of rotation.
#[derive(Debug, clap::Args)]
pub(crate) struct ExplainArgs {
    /// Domain name to query, such as play.live.example.com
    name: String,
    /// Record type: A or AAAA
    #[arg(value_name = "TYPE", default_value = "A")]
    qtype: String,
    /// Client IP address or prefix; as in a query from a resolver, an address is truncated to /24 for IPv4 or
    /// /56 for IPv6
    #[arg(long, value_name = "ADDRESS")]
    client: Option<String>,
    /// IP address of the resolver that sends the query
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    resolver: IpAddr,
    /// Simulate a failure of a node (`sin-1`), a cluster (`sin`) or a region (`region:NAME`); may be repeated
    #[arg(long, value_name = "TARGET", value_parser = NodeSelector::parse)]
    down: Vec<NodeSelector>,
    /// Use only the configuration, not the running server; assumes that all nodes are up except those
    /// selected with --down
    #[arg(long)]
    offline: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    /// Print JSON (same as --format json)
    #[arg(long, conflicts_with = "format")]
    json: bool,
    #[command(flatten)]
    server: ControlClient,
}

impl ExplainArgs {
    /// Prints the answer that the given client would get, and the reasons for it.
    pub(crate) fn run(self) -> ExitCode {
        let is_json = self.json || self.format == OutputFormat::Json;
        let (resolver, format) = (self.resolver.to_string(), if is_json { "json" } else { "text" });
        let params =
            [("name", &*self.name), ("type", &self.qtype), ("resolver", &resolver), ("format", format)];
        let client = self.client.iter().map(|client| ("client", &**client));
        let request = match ExplainRequest::from_query_string(&encode_query(params.into_iter().chain(client)))
        {
            Ok(request) => request,
            Err(message) => return report_failure(message),
        };
        match self.build_explanation(&request) {
            Ok(text) => print_stdout(text),
            Err(message) => report_failure(message),
        }
    }

    /// Returns the formatted explanation of which DNS answer the client in `request` gets, and why. Asks the
    /// running server if possible, and otherwise, or with --down or --offline, computes it from the
    /// configuration.
    fn build_explanation(&self, request: &ExplainRequest) -> Result<String, String> {
        if self.down.is_empty() && !self.offline {
            match self.server.get(&format!("/explain?{}", request.to_query_string())) {
                Ok(reply) => return Ok(reply),
                Err(ControlError::Rejected(message)) => return Err(message),
                // A server may be running that this user cannot access. Its answer could differ from one
                // based on the configuration.
                Err(ControlError::PermissionDenied(message)) => {
                    return Err(format!(
                        "{message}; alternatively, use --offline to compute the answer from the \
                         configuration, assuming that all nodes are up"
                    ));
                }
                Err(ControlError::Unreachable(message)) => {
                    eprintln!(
                        "steerdns: {message}\n\
                         steerdns: computing the answer from the configuration, assuming that all nodes \
                         are up"
                    )
                }
            }
        }
        let loaded = ConfigLoader::new(self.server.config_path()?).load();
        let LoadedConfig { server, plan, geo_data: geography, locations, .. } =
            loaded.map_err(|diagnostics| {
                render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Full)
            })?;
        let mut plan = add_stored_nodes(plan, &server.state);
        // Without dynamic records, a name in a dynamic zone is explained as if every cluster had written it.
        let journal = plan
            .accepts_updates()
            .then(|| state::read_journal(&server.state).journal)
            .filter(|journal| journal.entry_count() > 0);
        let dynamic = journal.map(|journal| DynamicZones::from_journal(&journal, &plan)).unwrap_or_default();
        if dynamic.iter().next().is_some() {
            plan = dynamic.plan_with_dynamic_nodes(&plan);
        }
        let resolve_selector =
            |down: &NodeSelector| resolve_selector(down, &plan.inventory).map_err(|error| error.to_string());
        let down = self.down.iter().map(resolve_selector).collect::<Result<Vec<NodeSelector>, String>>()?;
        let now = Instant::now();

        let unavailable =
            if down.is_empty() || self.offline { HashSet::new() } else { self.fetch_unavailable_targets() };
        if !unavailable.is_empty() {
            eprintln!(
                "steerdns: nodes that are out of rotation on the running server are treated as down; use \
                 --offline to treat them as up"
            );
        }
        let is_down = |target: &ProbeTarget| {
            let key = &target.spec.key;
            down.iter().any(|down| down.matches_target(&plan.inventory, target))
                || unavailable.contains(
                    &[&*key.cluster, &*key.node, &target.spec.format_address(), &*key.check].join(" "),
                )
        };
        if !down.is_empty() && is_load_known(&plan) {
            let peak_percent = DEFAULT_PEAK_UTILIZATION * 100.0;
            eprintln!(
                "steerdns: simulating load balancing, assuming that the busiest cluster is at \
                 {peak_percent:.0}% of its capacity before the failure"
            );
        }
        let locations = locations.unwrap_or_else(LocationTable::new_empty);
        let snapshot = Snapshot {
            dynamic: Arc::new(dynamic),
            ..predict_snapshot(&plan, is_down, &locations, DEFAULT_PEAK_UTILIZATION, now)
        };
        let locate = |address| Ok(geography.lookup_vicinity(address, &locations));
        let explanation = request.explain(&snapshot, locate, &[], now)?;
        Ok(request.format_explanation(&explanation))
    }

    /// Returns the probe targets (one health check of one node address) that probes or an operator have
    /// removed from answers on the running server, each as `cluster node address check`. The result is empty
    /// without a server.
    fn fetch_unavailable_targets(&self) -> HashSet<String> {
        let nodes = self.server.get_json("/nodes").unwrap_or_default();
        let is_out = |target: &&Value| match target["override"]["verdict"].as_str() {
            Some(kind) => kind != "up",
            None => target["counts_as"] == "down",
        };
        let field = |target: &Value, key: &str| target[key].as_str().unwrap_or_default().to_owned();
        let name =
            |target: &Value| ["cluster", "node", "address", "check"].map(|key| field(target, key)).join(" ");
        nodes.as_array().into_iter().flatten().filter(is_out).map(name).collect()
    }
}
