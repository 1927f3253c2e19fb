//! `steerdns explain`
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::HashSet;
use std::net::IpAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use serde_json::Value;

use super::paper::PEAK;
use super::running::{Running, Unreached};
use super::status::Form;
use super::{failed, print, query};
use crate::files::clusters::selectors::resolve_selector;
use crate::files::diagnostic::render;
use crate::health::overrides::NodeSelector;
use crate::health::target::ProbeTarget;
use crate::io::load::{ConfigLoader, LoadedConfig};
use crate::io::state;
use crate::places::geo::location_table::LocationTable;
use crate::server::admin::explain_request::ExplainRequest;
use crate::serving::dynamic::DynamicZones;
use crate::serving::publisher::simulate_balance::{is_load_known, predict_snapshot};
use crate::serving::snapshot::Snapshot;

/// Explains an answer: which address located the client, where that is, which rule applies, the ranked list with its costs, each node's
/// verdict, the answer, its TTL and its scope. Asks the running server; without one, it reads the files and takes all nodes to be up. With
/// --down, it foresees the server's answer: nodes that are out of its answers now stay out, and load is balanced.
#[derive(Debug, clap::Args)]
pub(super) struct Explain {
    /// The name, e.g. play.live.example.com
    name: String,
    /// A or AAAA
    #[arg(default_value = "A")]
    qtype: String,
    /// The viewer: an address, of which the query holds the /24 or /56 as from a resolver, or a network
    #[arg(long, value_name = "IP")]
    client: Option<String>,
    /// The resolver that asks
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    resolver: IpAddr,
    /// Take these to be down: a node (`sin-1`), a cluster (`sin`), or `region:name`
    #[arg(long, value_name = "TARGET", value_parser = NodeSelector::parse)]
    down: Vec<NodeSelector>,
    /// Read the files, and do not ask the running server: all nodes are up but those that --down names
    #[arg(long)]
    offline: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    /// Print JSON, like --format json
    #[arg(long, conflicts_with = "format")]
    json: bool,
    #[command(flatten)]
    server: Running,
}

impl Explain {
    pub(super) fn run(self) -> ExitCode {
        let is_json = self.json || self.format == Form::Json;
        let (resolver, format) = (self.resolver.to_string(), if is_json { "json" } else { "text" });
        let words =
            [("name", &*self.name), ("type", &self.qtype), ("resolver", &resolver), ("format", format)];
        let client = self.client.iter().map(|client| ("client", &**client));
        let asked = match ExplainRequest::from_query_string(&query(words.into_iter().chain(client))) {
            Ok(asked) => asked,
            Err(what) => return failed(what),
        };
        match self.explained(&asked) {
            Ok(words) => print(words),
            Err(what) => failed(what),
        }
    }

    fn explained(&self, asked: &ExplainRequest) -> Result<String, String> {
        if self.down.is_empty() && !self.offline {
            match self.server.ask(&format!("/explain?{}", asked.to_query_string())) {
                Ok(reply) => return reply,
                // A server may run that this user may not ask. Its answer may differ from one by the files.
                Err(Unreached { what, is_barred: true }) => {
                    return Err(format!("{what}; --offline explains by the files, as if all nodes were up"));
                }
                Err(Unreached { what, .. }) => {
                    eprintln!("steerdns: {what}; this is by the files, as if all nodes were up:")
                }
            }
        }
        let loaded = ConfigLoader::new(self.server.config()?).load();
        let LoadedConfig { server, plan, geo_data: geography, locations: places, .. } =
            loaded.map_err(|issues| render::render_diagnostics(&issues, render::DiagnosticFormat::Full))?;
        let mut plan = Arc::new(plan);
        // Without written records, a name of a dynamic zone is explained as if every cluster had written it.
        let journal = plan
            .accepts_updates()
            .then(|| state::read_journal(&server.state).journal)
            .filter(|journal| journal.entry_count() > 0);
        let dynamic = journal.map(|journal| DynamicZones::from_journal(&journal, &plan)).unwrap_or_default();
        if dynamic.iter().next().is_some() {
            plan = dynamic.plan_with_dynamic_nodes(&plan);
        }
        let resolved = |down: &NodeSelector| {
            resolve_selector(down, &plan.inventory).map_err(|unclear| unclear.to_string())
        };
        let down = self.down.iter().map(resolved).collect::<Result<Vec<NodeSelector>, String>>()?;
        let now = Instant::now();

        let out = if down.is_empty() || self.offline { HashSet::new() } else { self.out_now() };
        if !out.is_empty() {
            eprintln!(
                "steerdns: what is out of the running server's answers now stays out; with --offline it is up"
            );
        }
        let dead = |target: &ProbeTarget| {
            let key = &target.spec.key;
            down.iter().any(|down| down.matches_target(&plan.inventory, target))
                || out.contains(
                    &[&*key.cluster, &*key.node, &target.spec.format_address(), &*key.check].join(" "),
                )
        };
        if !down.is_empty() && is_load_known(&plan) {
            let full = PEAK * 100.0;
            eprintln!(
                "steerdns: clusters report their load: this is with the fullest at {full:.0} % before the failure"
            );
        }
        let places = places.unwrap_or_else(LocationTable::new_empty);
        let snapshot =
            Snapshot { dynamic: Arc::new(dynamic), ..predict_snapshot(&plan, dead, &places, PEAK, now) };
        let located = |address| Ok(geography.lookup_vicinity(address, &places));
        let explanation = asked.explain(&snapshot, located, &[], now)?;
        Ok(asked.format_explanation(&explanation))
    }

    /// The targets that are out of the running server's answers, by probes or by an operator: cluster, node, address and check. Empty
    /// without a server.
    fn out_now(&self) -> HashSet<String> {
        let nodes = self.server.json("/nodes").unwrap_or_default();
        let is_out = |of: &&Value| match of["override"]["verdict"].as_str() {
            Some(kind) => kind != "up",
            None => of["counts_as"] == "down",
        };
        let word = |of: &Value, key: &str| of[key].as_str().unwrap_or_default().to_owned();
        let name = |of: &Value| ["cluster", "node", "address", "check"].map(|key| word(of, key)).join(" ");
        nodes.as_array().into_iter().flatten().filter(is_out).map(name).collect()
    }
}
