//! Handles operator requests to start, poll and stop a drill (a simulated node failure).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::handle::ServerHandle;
use crate::requests::PublisherRequest;
use crate::traffic::drill_targets::{DrilledAddresses, resolve_selectors};
use steerdns_core::authority::impact::clients::select_monitored_queries;
use steerdns_core::authority::plan::ServiceRoute;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_io::admin::backend::AuditContext;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::{DrillRequest, StopDrillRequest};
use steerdns_io::admin::responses::{DrillDescription, DrillStatus, DrillTestQuery};

/// How often the drill command polls for a report. Much shorter than
/// [`DRILL_POLL_TIMEOUT`](steerdns_core::health::drill::DRILL_POLL_TIMEOUT).
pub const DRILL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts and audits a drill, or only reports its effect in a dry run. The report lists queries whose answers
/// contain the affected nodes, so that a client can measure the drill over DNS.
pub(crate) async fn start_drill(
    request: &DrillRequest,
    audit: AuditContext,
    handle: &ServerHandle,
    addresses: &[SocketAddr],
) -> Result<DrillDescription, AdminError> {
    let description = try_start_drill(request, handle, addresses).await;
    if !request.dry {
        let result = description.as_ref().map(|_| format!("drill started (duration {})", request.length));
        handle
            .context
            .audit_log
            .record("drill", audit.actor, audit.params, result.map_err(ToString::to_string))
            .await;
    }
    description
}

/// Adds test queries to the drill's description, and where to send them, based on the first of the listen
/// `addresses`.
async fn try_start_drill(
    request: &DrillRequest,
    handle: &ServerHandle,
    addresses: &[SocketAddr],
) -> Result<DrillDescription, AdminError> {
    let snapshot = Arc::clone(&handle.context.snapshot_cell.load());
    let kill = resolve_selectors(&request.kill, &snapshot.plan.inventory)?;
    let query_addr = addresses
        .first()
        .map(|query_addr| local_query_address(*query_addr))
        .ok_or_else(|| AdminError::conflict("this nameserver has no DNS listeners"))?;
    let queries =
        tokio::task::spawn_blocking(move || build_test_queries(&snapshot, &kill, query_addr.ip())).await;
    let queries = queries.map_err(|error| {
        AdminError::internal(format!("cannot select test queries for the drill: {error}"))
    })?;
    let description =
        handle.context.requests.call(|reply| PublisherRequest::StartDrill(request.clone(), reply)).await?;
    Ok(DrillDescription { queries, query_addr: Some(query_addr), ..description })
}

/// Stops a drill and audits that. Fails if the ID is missing or does not match the latest drill.
pub(crate) async fn stop_drill(
    request: &StopDrillRequest,
    audit: AuditContext,
    handle: &ServerHandle,
) -> Result<DrillStatus, AdminError> {
    let status = match request.id {
        Some(id) => handle.context.requests.call(|reply| PublisherRequest::StopDrill(id, reply)).await,
        None => Err(AdminError::invalid("missing required field `id`")),
    };
    let result = status.as_ref().map(|_| "drill ended".to_owned()).map_err(ToString::to_string);
    handle.context.audit_log.record("drill", audit.actor, audit.params, result).await;
    status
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

/// Returns queries that, when sent from `resolver`, are currently answered with the nodes that `kill`
/// selects.
fn build_test_queries(snapshot: &Snapshot, kill: &[NodeSelector], resolver: IpAddr) -> Vec<DrillTestQuery> {
    let drilled = DrilledAddresses::find(&snapshot.plan.inventory, kill);
    let failing: Vec<IpAddr> = drilled.0.keys().copied().collect();
    // For a dynamic zone, among the names that point to a failing node, pick the one that the most clusters
    // wrote.
    let query_name = |route: &ServiceRoute| {
        let fails = |ip: IpAddr| IpFamily::from_address(ip) == route.family && failing.contains(&ip);
        let names = snapshot.dynamic_zone(route.zone).into_iter().flat_map(|zone| zone.entries());
        let names = names.filter(|(_, entry)| entry.steered.iter().any(|write| write.addresses().any(fails)));
        let dynamic_name = names.max_by_key(|(name, entry)| (entry.steered.len(), *name));
        dynamic_name.map_or(&snapshot.plan.service(route.service).owner, |(name, _)| name)
    };
    let affected = select_monitored_queries(snapshot, &drilled.clusters(), &failing, resolver);
    let queries = affected.iter().map(|affected| DrillTestQuery {
        name: query_name(affected.route).to_string(),
        rtype: affected.route.family.rtype().into(),
        ttl_secs: affected.route.ttl_secs,
        client: affected.client.map(|(address, prefix_len)| format!("{address}/{prefix_len}")),
    });
    queries.collect()
}
