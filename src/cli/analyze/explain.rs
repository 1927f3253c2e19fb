//! `steerdns explain`: shows the answer that a client gets, and why.

use std::net::IpAddr;
use std::process::ExitCode;
use std::sync::Arc;

use super::live_server::LiveServer;
use super::simulation::{DEFAULT_PEAK_UTILIZATION, SimulationBaseline, skip_expectations};
use super::stored_nodes::{add_dynamic_nodes, add_stored_nodes};
use crate::cli::support::control_client::{ControlClient, ControlError};
use crate::cli::support::output::{OutputFormat, format_full_diagnostics};
use crate::cli::{encode_query, print_stderr_line, print_stdout, report_failure};
use steerdns_config::clusters::selectors::resolve_selector;
use steerdns_core::authority::publisher::simulate_balance::is_load_known;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_io::admin::explain_request::ExplainRequest;
use steerdns_io::load::{ConfigLoader, LoadedConfig};

/// Show which answer a client gets, and why.
///
/// Prints the address used to locate the client, the client's location, the matching rule, the cluster
/// ranking with costs, the health status of each node down to the chosen cluster, and the answer with its
/// TTL and ECS scope.
///
/// Queries the running server. If no server is running, computes the answer from the configuration and
/// assumes that all nodes are up. With --down, simulates the response, starting from the running server's
/// current health and overrides.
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
    /// Outgoing IP address of the resolver that sends the query
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    resolver: IpAddr,
    /// Simulate a failure of a node (`sin-1`), a cluster (`sin`) or a region (`region:NAME`); may be repeated
    #[arg(long, value_name = "TARGET", value_parser = NodeSelector::parse)]
    down: Vec<NodeSelector>,
    /// Use only the configuration, not the running server; assumes that all nodes are up except those
    /// selected with --down
    #[arg(long)]
    offline: bool,
    /// List all clusters with their nodes, as JSON output always does
    #[arg(long)]
    all: bool,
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
    pub(crate) fn run(mut self) -> ExitCode {
        self.server.args.is_config_a_checkout = !self.down.is_empty();
        if self.qtype.split('/').next().is_some_and(|address| address.parse::<IpAddr>().is_ok()) {
            return report_failure(format!("`{0}` is not a record type; use `--client {0}`", self.qtype));
        }

        let is_json = self.json || self.format == OutputFormat::Json;
        let resolver = self.resolver.to_string();
        let format = if is_json { "json" } else { "text" };
        let params =
            [("name", &*self.name), ("type", &self.qtype), ("resolver", &resolver), ("format", format)];
        let client = self.client.iter().map(|client| ("client", &**client));
        let request = match ExplainRequest::from_query_string(&encode_query(params.into_iter().chain(client)))
        {
            Ok(request) => ExplainRequest { all: self.all, ..request },
            Err(message) => return report_failure(message),
        };
        self.build_explanation(&request).map_or_else(report_failure, print_stdout)
    }

    /// Queries the running server if possible. Otherwise, or with --down or --offline, uses the
    /// configuration.
    fn build_explanation(&self, request: &ExplainRequest) -> Result<String, String> {
        if self.down.is_empty() && !self.offline {
            match self.server.get(&format!("/explain?{}", request.to_query_string())) {
                Ok(reply) => return Ok(reply),
                Err(ControlError::Rejected(message) | ControlError::Unconfirmed(message)) => {
                    return Err(message);
                }
                // A server may be running that this user cannot access. Its answer could differ from one
                // based on the configuration.
                Err(ControlError::Denied(message) | ControlError::NoResponse(message)) => {
                    return Err(format!(
                        "{message}; alternatively, use --offline to compute the answer from the \
                         configuration, assuming that all nodes are up"
                    ));
                }
                Err(ControlError::NotRunning(message)) => print_stderr_line(format_args!(
                    "steerdns: {message}\n\
                         steerdns: computing the answer from the configuration, assuming that all nodes \
                         are up"
                )),
            }
        }

        let loaded =
            ConfigLoader { adjust: &skip_expectations, ..ConfigLoader::new(self.server.config_path()?) }
                .load();
        let LoadedConfig { server, plan, geo_data: geography, locations, geo_fingerprint, .. } =
            loaded.map_err(format_full_diagnostics)?;
        let locations = locations.unwrap_or_else(LocationTable::new_empty);
        let live = (!self.down.is_empty() && !self.offline).then(|| LiveServer::fetch(&self.server));
        let plan = match &live {
            Some(Ok(live)) => live.inventory_nodes().apply_to(&live.apply_market_drains(
                plan.into(),
                &locations,
                geo_fingerprint,
            )),
            _ => add_stored_nodes(plan, &server.state),
        };
        let (plan, dynamic) = add_dynamic_nodes(plan, &server.state);

        let resolve_selector =
            |down: &NodeSelector| resolve_selector(down, &plan.inventory).map_err(|error| error.to_string());
        let down = self.down.iter().map(resolve_selector).collect::<Result<Vec<NodeSelector>, String>>()?;
        let simulation = match live {
            Some(Ok(live)) => {
                let (simulation, mut notes) = live.start_simulation(&plan, &[]);
                live.check_configuration(&plan, "the configuration on disk", &mut notes);
                notes.print_to_stderr();
                simulation
            }
            Some(Err(message)) => {
                print_stderr_line(format_args!(
                    "steerdns: {message}\n\
                     steerdns: WARNING: this prediction ignores current health and overrides, and assumes that \
                     all other nodes are up"
                ));
                SimulationBaseline::new(&plan, &[])
            }
            None => SimulationBaseline::new(&plan, &[]),
        };
        if !down.is_empty() && is_load_known(&plan) {
            let peak_percent = DEFAULT_PEAK_UTILIZATION * 100.0;
            print_stderr_line(format_args!(
                "steerdns: simulating load balancing, assuming that each cluster with clients is at \
                 {peak_percent:.0}% of its capacity before the failure"
            ));
        }

        let (predicted, now) = simulation.predict_snapshot(&down, &locations);
        let snapshot = Snapshot { dynamic: Arc::new(dynamic), ..predicted };
        let locate = |address| Ok(geography.lookup_vicinity(address, &locations));
        let explanation = request.explain(&snapshot, locate, &[], now)?;
        Ok(request.format_explanation(&explanation))
    }
}
