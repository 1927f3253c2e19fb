//! Handles operator requests to start, poll and stop a drill (a simulated node failure).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::authority::impact::clients::select_monitored_queries;
use crate::authority::plan::{Plan, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::config::clusters::selectors::resolve_selector;
use crate::health::overrides::NodeSelector;
use crate::io::admin::backend::AuditActor;
use crate::server::publishing::handle::ServerHandle;
use crate::topology::cluster::Inventory;
use crate::topology::cluster::IpFamily;

/// How often the drill command polls for a report. Much shorter than
/// [`DRILL_POLL_TIMEOUT`](crate::health::drill::DRILL_POLL_TIMEOUT).
pub const DRILL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of targets in one request.
const MAX_KILL_TARGETS: usize = 100;

/// A request to start a drill, from `steerdns drill --real` or the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// The nodes to fail. See [`NodeSelector`].
    pub kill: Vec<String>,
    /// How long the drill lasts, in configuration file syntax. At most
    /// [`MAX_DRILL_DURATION`](crate::health::drill::MAX_DRILL_DURATION).
    #[serde(rename = "for")]
    pub length: String,
    /// The operator's name.
    #[serde(default)]
    pub who: String,
    /// The operator's reason, for the audit log.
    #[serde(default)]
    pub why: String,
    /// Start even if clients of a service would get no answer. Defaults to false.
    #[serde(default)]
    pub force: bool,
    /// Report the effect without starting the drill. Defaults to false.
    #[serde(default)]
    pub dry: bool,
}

/// A command to start, poll or stop a drill.
#[derive(Clone, Debug)]
pub(crate) enum DrillCommand {
    /// Start a drill.
    Start(DrillRequest),
    /// Report on the drill with this ID and keep it alive. A drill that is not polled ends after
    /// [`DRILL_POLL_TIMEOUT`](crate::health::drill::DRILL_POLL_TIMEOUT). Without an ID, report on the latest
    /// drill.
    Poll(Option<u64>),
    /// Stop the drill with this ID.
    Stop(u64),
}

/// Starts a drill and records it in the audit log, or only reports its effect in a dry run. The report lists
/// queries whose answers contain the affected nodes, so that a client can measure the drill over DNS.
///
/// # Errors
/// Returns a message if the request is invalid or the drill cannot start.
pub(crate) async fn start_drill(
    body: Value,
    actor: AuditActor,
    handle: &ServerHandle,
    addresses: &[SocketAddr],
) -> Result<Value, String> {
    let report = try_start_drill(&body, handle, addresses).await;
    if body["dry"] != true {
        let duration = body["for"].as_str().unwrap_or_default();
        let result = report.as_ref().map(|_| format!("drill started for {duration}")).map_err(String::clone);
        let _ = handle.context.audit_log.record("drill", actor, body, result).await;
    }
    report
}

/// Parses and submits a drill request, then adds the test queries and their destination address to the
/// report.
async fn try_start_drill(
    body: &Value,
    handle: &ServerHandle,
    addresses: &[SocketAddr],
) -> Result<Value, String> {
    let request = DrillRequest::deserialize(body).map_err(|error| format!("not a drill: {error}"))?;
    let snapshot = Arc::clone(&handle.context.snapshot_cell.load());
    let kill = resolve_selectors(&request.kill, &snapshot.plan.inventory)?;
    let query_addr = addresses
        .first()
        .map(|query_addr| local_query_address(*query_addr))
        .ok_or("this server answers nowhere")?;
    let queries =
        tokio::task::spawn_blocking(move || build_test_queries(&snapshot, &kill, query_addr.ip())).await;
    let queries = queries.map_err(|error| format!("looking for clients failed: {error}"))?;
    let mut report = handle.send_drill_command(DrillCommand::Start(request)).await?;
    report["questions"] = Value::Array(queries);
    report["asked_at"] = query_addr.to_string().into();
    Ok(report)
}

/// Stops the drill identified by the request's `id`, and records that in the audit log.
///
/// # Errors
/// Returns a message if the ID is missing or does not match the latest drill.
pub(crate) async fn stop_drill(
    body: Value,
    actor: AuditActor,
    handle: &ServerHandle,
) -> Result<Value, String> {
    let report = match body["id"].as_str().and_then(|id| id.parse().ok()) {
        Some(id) => handle.send_drill_command(DrillCommand::Stop(id)).await,
        None => Err("`id` is missing: which drill?".into()),
    };
    let result = report.as_ref().map(|_| "drill ended".to_owned()).map_err(String::clone);
    let _ = handle.context.audit_log.record("drill", actor, body, result).await;
    report
}

/// Returns the address that a local client sends queries to and from: the listen address, or loopback if that
/// is unspecified.
fn local_query_address(listen_addr: SocketAddr) -> SocketAddr {
    let ip: IpAddr = match listen_addr.ip() {
        IpAddr::V4(v4) if v4.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(v6) if v6.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        other => other,
    };
    SocketAddr::new(ip, listen_addr.port())
}

/// Parses the drill targets and resolves them against the inventory, for example `sin-1` to `sin/sin-1`.
pub(crate) fn resolve_selectors(kill: &[String], inventory: &Inventory) -> Result<Vec<NodeSelector>, String> {
    let selector = |text: &String| {
        resolve_selector(&NodeSelector::parse(text)?, inventory).map_err(|error| error.to_string())
    };
    match kill.len() {
        0 => Err("no target is given, e.g. --kill sin/sin-1".into()),
        1..=MAX_KILL_TARGETS => kill.iter().map(selector).collect(),
        _ => Err(format!("at most {MAX_KILL_TARGETS} targets: use a pattern")),
    }
}

/// Returns queries that, when sent from `resolver`, are currently answered with nodes that the drill will
/// fail.
fn build_test_queries(snapshot: &Snapshot, kill: &[NodeSelector], resolver: IpAddr) -> Vec<Value> {
    let failing: Vec<IpAddr> = matching_addresses(&snapshot.plan, kill).into_keys().collect();
    // For a dynamic zone, among the names that point to a failing node, pick the one that the most clusters
    // wrote.
    let query_name = |route: &ServiceRoute| {
        let fails = |ip: IpAddr| IpFamily::from_address(ip) == route.family && failing.contains(&ip);
        let names = snapshot.dynamic_zone(route.zone).into_iter().flat_map(|zone| zone.entries());
        let names = names.filter(|(_, entry)| entry.steered.iter().any(|write| write.addresses().any(fails)));
        let dynamic_name = names.max_by_key(|(name, entry)| (entry.steered.len(), *name));
        dynamic_name.map_or(&snapshot.plan.services[route.service.0 as usize].owner, |(name, _)| name)
    };
    let affected = select_monitored_queries(snapshot, &failing, resolver);
    let queries = affected.iter().map(|affected| {
        json!({
            "name": query_name(affected.route).to_string(),
            "type": affected.route.family.rtype(),
            "ttl_s": affected.route.ttl_secs,
            "client": affected.client.map(|(address, prefix_len)| format!("{address}/{prefix_len}")),
        })
    });
    queries.collect()
}

/// Maps each address of the nodes that match `kill` to its cluster key and node key.
pub(crate) fn matching_addresses(
    plan: &Plan,
    kill: &[NodeSelector],
) -> BTreeMap<IpAddr, (Arc<str>, Arc<str>)> {
    let mut matched = BTreeMap::new();
    for cluster in &plan.inventory.clusters {
        for node in cluster
            .nodes
            .iter()
            .filter(|node| kill.iter().any(|selector| selector.matches_node(cluster, node)))
        {
            let keys = (Arc::clone(&cluster.key), Arc::clone(&node.key));
            matched.extend(node.addresses.iter().map(|address| (address.ip, keys.clone())));
        }
    }
    matched
}
