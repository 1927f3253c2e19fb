//! Requests for drills: an operator begins, watches and ends a rehearsed failure.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::handle::Handle;
use crate::files::clusters::selectors::resolve_selector;
use crate::health::overrides::NodeSelector;
use crate::io::admin::backend::AuditActor;
use crate::places::cluster::Inventory;
use crate::places::cluster::IpFamily;
use crate::serving::impact::clients::select_monitored_queries;
use crate::serving::plan::{Plan, ServiceRoute};
use crate::serving::snapshot::Snapshot;

/// How often the command of a drill asks for a report: many times within each
/// [`DRILL_POLL_TIMEOUT`](crate::health::drill::DRILL_POLL_TIMEOUT).
pub const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The most targets of a request.
const KILLS_MAX: usize = 100;

/// The request of `steerdns drill --real` and of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// The nodes that fail: see [`NodeSelector`].
    pub kill: Vec<String>,
    /// How long the drill lasts, written as in files; at most
    /// [`MAX_DRILL_DURATION`](crate::health::drill::MAX_DRILL_DURATION).
    #[serde(rename = "for")]
    pub length: String,
    /// The operator's name.
    #[serde(default)]
    pub who: String,
    /// The operator's reason, for the audit log.
    #[serde(default)]
    pub why: String,
    /// Start even if clients of a service would get no answer; default false.
    #[serde(default)]
    pub force: bool,
    /// Report the effect, and start no drill; default false.
    #[serde(default)]
    pub dry: bool,
}

/// A request to begin, watch or end a drill.
#[derive(Clone, Debug)]
pub(super) enum DrillCommand {
    /// Begin a drill.
    Begin(DrillRequest),
    /// Report the drill of this ID, and let it go on: without such a request it ends after
    /// [`DRILL_POLL_TIMEOUT`](crate::health::drill::DRILL_POLL_TIMEOUT). Without an ID, report the last one.
    Watch(Option<u64>),
    /// End the drill of this ID.
    End(u64),
}

/// Begins a drill, or reports what it would do. The report has questions whose answers hold the nodes, so that a client can measure the
/// drill over DNS.
///
/// # Errors
/// A sentence.
pub(super) async fn begin(
    asked: Value,
    by: AuditActor,
    handle: &Handle,
    addresses: &[SocketAddr],
) -> Result<Value, String> {
    let report = started(&asked, handle, addresses).await;
    if asked["dry"] != true {
        let length = asked["for"].as_str().unwrap_or_default();
        let outcome = report.as_ref().map(|_| format!("drill started for {length}")).map_err(String::clone);
        let _ = handle.shared.clerk.written("drill", by, asked, outcome).await;
    }
    report
}

async fn started(asked: &Value, handle: &Handle, addresses: &[SocketAddr]) -> Result<Value, String> {
    let request = DrillRequest::deserialize(asked).map_err(|error| format!("not a drill: {error}"))?;
    let before = Arc::clone(&handle.shared.live.load());
    let kill = selectors(&request.kill, &before.plan.inventory)?;
    let at = addresses.first().map(|at| asked_at(*at)).ok_or("this server answers nowhere")?;
    let questions = tokio::task::spawn_blocking(move || questions(&before, &kill, at.ip())).await;
    let questions = questions.map_err(|error| format!("looking for clients failed: {error}"))?;
    let mut report = handle.drill(DrillCommand::Begin(request)).await?;
    report["questions"] = Value::Array(questions);
    report["asked_at"] = at.to_string().into();
    Ok(report)
}

/// Ends the drill whose `id` the request names.
///
/// # Errors
/// A sentence.
pub(super) async fn end(asked: Value, by: AuditActor, handle: &Handle) -> Result<Value, String> {
    let report = match asked["id"].as_str().and_then(|id| id.parse().ok()) {
        Some(id) => handle.drill(DrillCommand::End(id)).await,
        None => Err("`id` is missing: which drill?".into()),
    };
    let outcome = report.as_ref().map(|_| "drill ended".to_owned()).map_err(String::clone);
    let _ = handle.shared.clerk.written("drill", by, asked, outcome).await;
    report
}

/// The address to which a client on this machine sends queries, and from which they come: the one on which the server listens, or loopback
/// if that is unspecified.
fn asked_at(listening: SocketAddr) -> SocketAddr {
    let here: IpAddr = match listening.ip() {
        IpAddr::V4(v4) if v4.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(v6) if v6.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        own => own,
    };
    SocketAddr::new(here, listening.port())
}

/// Resolves the targets: `sin-1` to `sin/sin-1`.
pub(super) fn selectors(kill: &[String], inventory: &Inventory) -> Result<Vec<NodeSelector>, String> {
    let selector = |text: &String| {
        resolve_selector(&NodeSelector::parse(text)?, inventory).map_err(|unclear| unclear.to_string())
    };
    match kill.len() {
        0 => Err("no target is given, e.g. --kill sin/sin-1".into()),
        1..=KILLS_MAX => kill.iter().map(selector).collect(),
        _ => Err(format!("at most {KILLS_MAX} targets: use a pattern")),
    }
}

/// Questions whose answers now hold nodes that will fail, if they come from `from`.
fn questions(snapshot: &Snapshot, kill: &[NodeSelector], from: IpAddr) -> Vec<Value> {
    let felled: Vec<IpAddr> = addresses(&snapshot.plan, kill).into_keys().collect();
    // Of a dynamic zone, the name that most clusters wrote among those that lead to a failing node.
    let asked = |route: &ServiceRoute| {
        let fails = |ip: IpAddr| IpFamily::from_address(ip) == route.family && felled.contains(&ip);
        let names = snapshot.dynamic_zone(route.zone).into_iter().flat_map(|zone| zone.entries());
        let names =
            names.filter(|(_, holding)| holding.steered.iter().any(|write| write.addresses().any(fails)));
        let written = names.max_by_key(|(name, holding)| (holding.steered.len(), *name));
        written.map_or(&snapshot.plan.services[route.service.0 as usize].owner, |(name, _)| name)
    };
    let watched = select_monitored_queries(snapshot, &felled, from);
    let questions = watched.iter().map(|watched| {
        json!({
            "name": asked(watched.route).to_string(),
            "type": watched.route.family.rtype(),
            "ttl_s": watched.route.ttl_secs,
            "client": watched.client.map(|(address, bits)| format!("{address}/{bits}")),
        })
    });
    questions.collect()
}

/// The addresses of the nodes that match, each with the keys of its cluster and node.
pub(super) fn addresses(plan: &Plan, kill: &[NodeSelector]) -> BTreeMap<IpAddr, (Arc<str>, Arc<str>)> {
    let mut all = BTreeMap::new();
    for cluster in &plan.inventory.clusters {
        for node in cluster.nodes.iter().filter(|node| kill.iter().any(|of| of.matches_node(cluster, node))) {
            let keys = (Arc::clone(&cluster.key), Arc::clone(&node.key));
            all.extend(node.addresses.iter().map(|address| (address.ip, keys.clone())));
        }
    }
    all
}
