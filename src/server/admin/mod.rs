//! Starts the admin listener and the control socket, and connects their routes to the server.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

pub mod audit_log;
pub mod explain_request;
pub mod world_map;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use self::explain_request::ExplainRequest;
use self::world_map::WorldMapBuilder;
use super::alerts::unix_now;
use super::context::ServerContext;
use super::fleet::histories::read_local_page;
use super::listeners::format_bind_error;
use super::process;
use super::publishing::handle::ServerHandle;
use super::publishing::requests::SHUTTING_DOWN;
use super::start::StartError;
use super::traffic::balancer::{SharedQuality, lock_quality};
use super::traffic::drill_requests::{self, DrillCommand};
use crate::authority::plan::Plan;
use crate::config::clusters::selectors::resolve_selector;
use crate::config::server::ServerConfig;
use crate::health::overrides::NodeSelector;
use crate::io::admin::backend::{
    AdminAction, AdminBackend, AuditActor, ChangeRequest, HistoryRequest, LoadReportError, LoadReporter,
    PushedLoad,
};
use crate::io::admin::control::{self, ControlBindError, SOCKET_FILE};
use crate::io::admin::http;
use crate::io::admin::token_auth::TokenAuthenticator;
use crate::observability::status::{ServerStatus, TargetStatus};
use crate::server::stats::ServerStats;
use crate::server::stats::status;
use crate::steering::balance::input::UTILIZATION_MAX;
use crate::topology::cluster::{Cluster, Inventory, Node};

/// Starts the admin listener, if one is configured. Returns its address and a task that finishes after the
/// last response is sent.
pub(super) fn start_admin_listener(
    runtime: &Runtime,
    config: &ServerConfig,
    backend: &AdminBackend,
    shutdown: &watch::Receiver<bool>,
) -> Result<Option<(SocketAddr, JoinHandle<()>)>, StartError> {
    let Some(admin) = &config.admin else { return Ok(None) };
    let address = admin.listen;
    let listener = runtime.block_on(tokio::net::TcpListener::bind(address));
    let listener = listener.map_err(|error| StartError(format_bind_error(address, &error)))?;
    let address = listener.local_addr().unwrap_or(address);
    let (stop, stopped) = oneshot::channel();
    let (mut shutdown, backend) = (shutdown.clone(), backend.clone());
    runtime.spawn(async move {
        let _ = shutdown.wait_for(|shutdown| *shutdown).await;
        let _ = stop.send(());
    });
    let task = runtime.spawn(async move {
        if let Err(error) = http::serve(listener, backend, stopped).await {
            tracing::error!(target: "steerdns::server::desks", "the admin listener ended: {error}");
        }
    });
    Ok(Some((address, task)))
}

/// Delay between attempts to create the control socket.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Starts the control socket and returns a task that finishes after the last response is sent. If a disk
/// error prevents creating the socket, the server still starts and keeps retrying.
pub(super) fn start_control_socket(
    runtime: &Runtime,
    config: &ServerConfig,
    backend: &AdminBackend,
    stats: &Arc<ServerStats>,
    shutdown: &watch::Receiver<bool>,
) -> Result<JoinHandle<()>, StartError> {
    let path = control::socket_path(&config.state);
    let initial = match runtime.block_on(control::bind(&path)) {
        Ok(listener) => Some(listener),
        Err(ControlBindError::Fatal(message)) => return Err(StartError(message)),
        Err(ControlBindError::Transient(message)) => {
            let fallback = match &config.admin {
                Some(admin) => format!("by the admin listener alone, {}", admin.listen),
                None => "not, since no `[admin]` is set up".into(),
            };
            tracing::error!(target: "steerdns::server::desks", "nothing is kept for a restart, and commands reach this server {fallback}: {message}");
            stats.write_errors().record_failure(SOCKET_FILE, &message, unix_now());
            None
        }
    };
    let (mut shutdown, backend, stats) = (shutdown.clone(), backend.clone(), Arc::clone(stats));
    Ok(runtime.spawn(async move {
        let mut bound = initial;
        let listener = loop {
            if let Some(listener) = bound {
                break listener;
            }
            tokio::select! {
                () = tokio::time::sleep(BIND_RETRY_INTERVAL) => {}
                _ = shutdown.wait_for(|shutdown| *shutdown) => return,
            }
            bound = control::bind(&path).await.ok();
        };
        if stats.write_errors().record_success(SOCKET_FILE, Instant::now()) {
            tracing::info!(target: "steerdns::server::desks", "commands reach this server again by `{}`", path.display());
        }
        let events = Arc::clone(&backend.events);
        let stopped = async move {
            let _ = shutdown.wait_for(|shutdown| *shutdown).await;
            // Clients that stream events must not block shutdown.
            events.close();
        };
        if let Err(error) = control::serve(listener, &path, backend, stopped).await {
            tracing::error!(target: "steerdns::server::desks", "the control socket ended: {error}");
        }
    }))
}

/// The server components that admin routes use.
pub(super) struct AdminContext {
    pub(super) context: ServerContext,
    pub(super) handle: ServerHandle,
    /// Computes the world map.
    pub(super) world_map: Arc<WorldMapBuilder>,
    /// The addresses of the DNS listeners.
    pub(super) addresses: Vec<SocketAddr>,
}

impl AdminContext {
    /// Builds the callbacks that implement the admin routes.
    pub(super) fn into_backend(self, config: &ServerConfig) -> AdminBackend {
        let names = config.admin.iter().flat_map(|admin| admin.allowed_hosts.iter().cloned());
        let nsid = config.nsid.iter().map(|nsid| nsid.to_ascii_lowercase());
        let this = Arc::new(self);
        let clone_this = || Arc::clone(&this);
        let (access, audit_log) =
            (Arc::clone(&this.context.snapshot_cell), Arc::clone(&this.context.audit_log));
        let access = move || Arc::clone(&access.load().plan.settings.access);
        let (metrics, ready, status, overrides, nodes, plan) =
            (clone_this(), clone_this(), clone_this(), clone_this(), clone_this(), clone_this());
        let (world_map, records) = (Arc::clone(&this.world_map), this.handle.updates.clone());
        let (explain, audit, history, drill, change, push) =
            (clone_this(), clone_this(), clone_this(), clone_this(), clone_this(), clone_this());
        AdminBackend {
            allowed_hosts: names.chain(nsid).collect(),
            authenticator: Arc::new(TokenAuthenticator::new(access, move |misuse| {
                audit_log.record_invalid_tokens(misuse)
            })),
            events: Arc::clone(this.context.stats.events()),
            metrics: Arc::new(move || {
                let mut text = metrics
                    .context
                    .stats
                    .render_metrics(&metrics.context.snapshot_cell.load(), Instant::now());
                if let Some(fleet) = metrics.handle.fleet.get() {
                    fleet.write_metrics(&mut text);
                }
                process::write_process_metrics(&mut text);
                text
            }),
            check_ready: Arc::new(move || match ready.context.snapshot_cell.load().is_warming_up {
                true => Err("the first probes have not ended yet".into()),
                false => Ok(()),
            }),
            status: Arc::new(move || {
                let fleet = status.handle.fleet.status_json();
                ServerStatus {
                    fleet,
                    ..status.context.stats.build_status(&status.context.snapshot_cell.load(), Instant::now())
                }
            }),
            overrides: Arc::new(move || {
                overrides
                    .context
                    .stats
                    .override_statuses(&overrides.context.snapshot_cell.load(), Instant::now())
            }),
            nodes: Arc::new(move |target| nodes.list_nodes(target.as_deref())),
            plan: Arc::new(move || {
                let snapshot = plan.context.snapshot_cell.load();
                snapshot.plan.to_json(snapshot.commit.as_ref())
            }),
            explain: Arc::new(move |query_string| explain.explain_query(&query_string)),
            routing_map: Arc::new(move |request| world_map.build_map(&request)),
            dynamic_records: Arc::new(move |query| {
                records.list_records(&query).map(|listed| serde_json::to_vec(&listed).unwrap_or_default())
            }),
            audit_entries: Arc::new(move |count| audit.context.audit_log.read_recent(count)),
            history: Arc::new(move |request| {
                let this = Arc::clone(&history);
                Box::pin(async move { this.read_history(request).await })
            }),
            drill: Arc::new(move |id| {
                let this = Arc::clone(&drill);
                Box::pin(async move { this.handle.send_drill_command(DrillCommand::Poll(id)).await })
            }),
            apply_change: Arc::new(move |request, actor| {
                let this = Arc::clone(&change);
                // Use a separate task so that the change completes and is audited even if the client
                // disconnects.
                let task = tokio::spawn(async move { this.apply_change(request, actor).await });
                Box::pin(async move { task.await.unwrap_or_else(|_| Err(SHUTTING_DOWN.into())) })
            }),
            report_load: Arc::new(move |report| {
                let (cluster, node) = record_load_report(
                    &report,
                    &push.context.snapshot_cell.load().plan,
                    &push.context.quality,
                )?;
                if let Some(fleet) = push.handle.fleet.get() {
                    fleet.publish_load(&cluster, &node, report.utilization);
                }
                Ok(())
            }),
        }
    }

    /// Returns the health of the nodes that match the selector `target`, or of all nodes.
    fn list_nodes(&self, target: Option<&str>) -> Result<Vec<TargetStatus>, String> {
        let snapshot = arc_swap::Guard::into_inner(self.context.snapshot_cell.load());
        let resolve_target = |target| {
            let target = NodeSelector::parse(target)?;
            resolve_selector(&target, &snapshot.plan.inventory).map_err(|error| error.to_string())
        };
        let selector = target.map(resolve_target).transpose()?;
        Ok(status::target_statuses(&snapshot, selector.as_ref(), Instant::now()))
    }

    /// Runs the explain request encoded in a URL query string and returns the formatted result.
    fn explain_query(&self, query_string: &str) -> Result<String, String> {
        let request = ExplainRequest::from_query_string(query_string)?;
        let (snapshot, sources) = (
            arc_swap::Guard::into_inner(self.context.snapshot_cell.load()),
            self.context.stats.geo_sources(),
        );
        let paths = self.context.stats.cluster_paths(&snapshot.plan);
        let explanation =
            request.explain(&snapshot, |address| sources.lookup_vicinity(address), &paths, Instant::now())?;
        Ok(request.format_explanation(&explanation))
    }

    /// Returns one page of history, from this server or from the named fleet member.
    async fn read_history(
        &self,
        HistoryRequest { server: server_name, period, cursor: from }: HistoryRequest,
    ) -> Result<Value, String> {
        let page = match (server_name, self.handle.fleet.get()) {
            (None, _) => read_local_page(&self.context.state_dir, period, from).await,
            (Some(server_name), Some(fleet)) => fleet.fetch_history_page(&server_name, period, from).await,
            (Some(_), None) => Err("this server is in no fleet".into()),
        };
        page.map(|page| json!(page))
    }

    /// Dispatches an operator's change request and returns the result as JSON.
    async fn apply_change(
        &self,
        ChangeRequest { action, params: mut request }: ChangeRequest,
        actor: AuditActor,
    ) -> Result<Value, String> {
        let handle = &self.handle;
        let result = match action {
            AdminAction::Reload => handle.reload(request, actor).await,
            AdminAction::SetOverride => handle.override_nodes(request, actor).await,
            AdminAction::ClearOverride => {
                let string_field = |key: &str| request[key].as_str().unwrap_or_default();
                let (target, reason) = (string_field("target"), string_field("why"));
                let here = string_field("here") == "true";
                let cleared = json!({ "target": target, "verdict": "clear", "why": reason, "who": actor.name, "here": here });
                handle.override_nodes(cleared, actor).await
            }
            AdminAction::AddChallenge => handle.updates.update_challenge(request, actor).await,
            AdminAction::RemoveChallenge => {
                request["stands"] = false.into();
                handle.updates.update_challenge(request, actor).await
            }
            AdminAction::DeleteRecords => handle.updates.delete_records(request, actor).await,
            AdminAction::Rollback => handle.roll_back(request, actor).await,
            AdminAction::RemoveServer => handle.remove_server(request, actor).await,
            AdminAction::StartDrill => {
                return drill_requests::start_drill(request, actor, handle, &self.addresses).await;
            }
            AdminAction::EndDrill => return drill_requests::stop_drill(request, actor, handle).await,
        };
        result.map(|message| json!({ "outcome": message }))
    }
}

/// Validates and records a load report. Returns the keys of the reporting node's cluster and of the node.
fn record_load_report(
    report: &PushedLoad,
    plan: &Plan,
    quality: &SharedQuality,
) -> Result<(Arc<str>, Arc<str>), LoadReportError> {
    if !(0.0..=UTILIZATION_MAX).contains(&report.utilization) {
        return Err(LoadReportError::InvalidValue(format!(
            "a load is from 0 to {UTILIZATION_MAX}: the used share of what the node can carry"
        )));
    }
    let (cluster, node) = find_reporting_node(&report.reporter, &plan.inventory)?;
    if plan.balance.is_none() {
        return Err(LoadReportError::BalancingDisabled(
            "load is not balanced: see `[balance]` and `capacity` in clusters.toml".into(),
        ));
    }
    lock_quality(quality).record_pushed_load(
        cluster.key.clone(),
        node.key.clone(),
        report.utilization,
        Instant::now(),
    );
    Ok((cluster.key.clone(), node.key.clone()))
}

/// Finds the node that sent a load report. Node keys are only unique within a cluster, so a bare key or an
/// address must match exactly one node.
fn find_reporting_node<'p>(
    reporter: &LoadReporter,
    inventory: &'p Inventory,
) -> Result<(&'p Cluster, &'p Node), LoadReportError> {
    let all_nodes = || {
        inventory.clusters.iter().flat_map(|cluster| cluster.nodes.iter().map(move |node| (cluster, node)))
    };
    let find_by_key =
        |cluster: &str, node: &str| all_nodes().find(|(c, n)| *c.key == *cluster && *n.key == *node);
    let unknown = || LoadReportError::UnknownNode("no node of this key or address".into());
    let (device, ip) = match reporter {
        LoadReporter::Node { cluster, node } => return find_by_key(cluster, node).ok_or_else(unknown),
        LoadReporter::SrsDevice(device, ip) => (device, ip),
    };
    if let Some((cluster, node)) = device.split_once('/') {
        return find_by_key(cluster, node).ok_or_else(unknown);
    }
    let by_key: Vec<_> = all_nodes().filter(|(_, node)| *node.key == **device).collect();
    let ip: Option<IpAddr> = ip.parse().ok();
    let has_ip = |node: &Node| {
        node.addresses.iter().any(|address| Some(address.ip) == ip || Some(address.probe_ip) == ip)
    };
    let by_address: Vec<_> = all_nodes().filter(|(_, node)| has_ip(node)).collect();
    match (&by_key[..], &by_address[..]) {
        ([one], _) | ([], [one]) => Ok(*one),
        ([], []) => Err(unknown()),
        ([], _) => Err(LoadReportError::UnknownNode(format!("{} nodes have this address", by_address.len()))),
        (several, _) => {
            let names: Vec<_> =
                several.iter().map(|(cluster, node)| format!("{}/{}", cluster.key, node.key)).collect();
            Err(LoadReportError::UnknownNode(format!("say which `{device}`: {}", names.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use super::*;
    use crate::config::read::FileSystem;
    use crate::io::load::ConfigLoader;

    #[test]
    fn load_report_resolves_only_to_an_unambiguous_node() {
        let clusters = r#"
            [check.edge]
            kind = "tcp"
            port = 80
            [cluster.sin]
            place = [1.35, 103.82]
            check = "edge"
            node.a = ["192.0.2.11"]
            node.sin-2 = ["192.0.2.12"]
            [cluster.fra]
            place = [50.11, 8.68]
            check = "edge"
            node.a = ["192.0.2.21"]
            node.fra-2 = ["192.0.2.22"]
        "#;
        let files = [
            ("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\nzones = \"zones\"\n"),
            ("zones/clusters.toml", clusters),
            ("zones/x.test.zone", "@ 300 SOA ns1 hostmaster 1 2 3 4 5\n@ 300 NS ns1\nns1 300 A 192.0.2.1\n"),
        ];
        let file = |path: &Path| {
            let found = files.iter().find(|(name, _)| path == Path::new(name));
            found.map(|(_, text)| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
        };
        let names = |_: &Path| Ok(vec!["clusters.toml".to_owned(), "x.test.zone".to_owned()]);
        let disk = FileSystem { read_file: &file, list_dir: &names };
        let plan = ConfigLoader::from_file_system(disk, Path::new("steerdns.toml")).load().unwrap().plan;
        let find_node = |device: &str, ip: &str| {
            let reporter = LoadReporter::SrsDevice(device.into(), ip.into());
            find_reporting_node(&reporter, &plan.inventory)
                .map(|(cluster, node)| format!("{}/{}", cluster.key, node.key))
                .ok()
        };
        assert_eq!(find_node("fra/a", "10.0.0.1").as_deref(), Some("fra/a"));
        assert_eq!(find_node("a", "192.0.2.21"), None, "two are called so");
        assert_eq!(
            find_node("fra-2", "192.0.2.11").as_deref(),
            Some("fra/fra-2"),
            "the key before the address"
        );
        assert_eq!(find_node("", "192.0.2.12").as_deref(), Some("sin/sin-2"));
        assert_eq!(find_node("srs", "198.51.100.1"), None);
    }
}
