//! Starts the admin listener and the control socket, and gives their routes the functions of the server.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::alerting::unix_now;
use super::balancing::{Senses, senses};
use super::drill_requests::{self, DrillCommand};
use super::fleet::histories::own_page;
use super::handle::Handle;
use super::listening::cannot_listen;
use super::mapping::Mapper;
use super::process;
use super::requests::ENDING;
use super::shared::Shared;
use super::start::NotStarted;
use crate::files::clusters::selectors::resolve_selector;
use crate::files::server::ServerConfig;
use crate::health::overrides::NodeSelector;
use crate::insight::status::{ServerStatus, TargetStatus};
use crate::io::admin::backend::{
    AdminAction, AdminBackend, AuditActor, ChangeRequest, HistoryRequest, LoadReportError, LoadReporter,
    PushedLoad,
};
use crate::io::admin::control::{self, ControlBindError, SOCKET_FILE};
use crate::io::admin::http;
use crate::io::admin::token_auth::TokenAuthenticator;
use crate::places::cluster::{Cluster, Inventory, Node};
use crate::server::asked::Asked;
use crate::server::stats::Stats;
use crate::server::stats::status;
use crate::serving::plan::Plan;
use crate::steering::balance::input::UTILIZATION_MAX;

/// Starts the admin listener if the files have one. Gives its address, and the task that ends after its last response.
pub(super) fn admin(
    runtime: &Runtime,
    server: &ServerConfig,
    desk: &AdminBackend,
    ended: &watch::Receiver<bool>,
) -> Result<Option<(SocketAddr, JoinHandle<()>)>, NotStarted> {
    let Some(admin) = &server.admin else { return Ok(None) };
    let address = admin.listen;
    let listener = runtime.block_on(tokio::net::TcpListener::bind(address));
    let listener = listener.map_err(|error| NotStarted(cannot_listen(address, &error)))?;
    let address = listener.local_addr().unwrap_or(address);
    let (stop, stopped) = oneshot::channel();
    let (mut ended, desk) = (ended.clone(), desk.clone());
    runtime.spawn(async move {
        let _ = ended.wait_for(|ended| *ended).await;
        let _ = stop.send(());
    });
    let served = runtime.spawn(async move {
        if let Err(error) = http::serve(listener, desk, stopped).await {
            tracing::error!("the admin listener ended: {error}");
        }
    });
    Ok(Some((address, served)))
}

/// How soon to try again to create the control socket.
const BIND_AGAIN: Duration = Duration::from_secs(2);

/// Starts the control socket, and gives the task that ends after its last response. If the disk cannot hold the socket, the server answers
/// all the same, and tries again.
pub(super) fn control_socket(
    runtime: &Runtime,
    server: &ServerConfig,
    desk: &AdminBackend,
    stats: &Arc<Stats>,
    ended: &watch::Receiver<bool>,
) -> Result<JoinHandle<()>, NotStarted> {
    let path = control::socket_path(&server.state);
    let first = match runtime.block_on(control::bind(&path)) {
        Ok(listener) => Some(listener),
        Err(ControlBindError::Fatal(what)) => return Err(NotStarted(what)),
        Err(ControlBindError::Transient(what)) => {
            let way = match &server.admin {
                Some(admin) => format!("by the admin listener alone, {}", admin.listen),
                None => "not, since no `[admin]` is set up".into(),
            };
            tracing::error!("nothing is kept for a restart, and commands reach this server {way}: {what}");
            stats.unwritten().failed(SOCKET_FILE, &what, unix_now());
            None
        }
    };
    let (mut ended, desk, stats) = (ended.clone(), desk.clone(), Arc::clone(stats));
    Ok(runtime.spawn(async move {
        let mut bound = first;
        let listener = loop {
            if let Some(listener) = bound {
                break listener;
            }
            tokio::select! {
                () = tokio::time::sleep(BIND_AGAIN) => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
            bound = control::bind(&path).await.ok();
        };
        if stats.unwritten().written(SOCKET_FILE, Instant::now()) {
            tracing::info!("commands reach this server again by `{}`", path.display());
        }
        let events = Arc::clone(&desk.events);
        let stopped = async move {
            let _ = ended.wait_for(|ended| *ended).await;
            // Clients that follow events must not keep the server from ending.
            events.close();
        };
        if let Err(error) = control::serve(listener, &path, desk, stopped).await {
            tracing::error!("the control socket ended: {error}");
        }
    }))
}

/// The parts of the server that routes need.
pub(super) struct Behind {
    pub(super) shared: Shared,
    pub(super) handle: Handle,
    /// Draws the map of the world.
    pub(super) mapper: Arc<Mapper>,
    /// The addresses that answer queries.
    pub(super) addresses: Vec<SocketAddr>,
}

impl Behind {
    /// The functions for the routes.
    pub(super) fn desk(self, server: &ServerConfig) -> AdminBackend {
        let names = server.admin.iter().flat_map(|admin| admin.allowed_hosts.iter().cloned());
        let nsid = server.nsid.iter().map(|nsid| nsid.to_ascii_lowercase());
        let own = Arc::new(self);
        let of = || Arc::clone(&own);
        let (access, clerk) = (Arc::clone(&own.shared.live), Arc::clone(&own.shared.clerk));
        let access = move || Arc::clone(&access.load().plan.settings.access);
        let (metrics, ready, status, overrides, nodes, plan) = (of(), of(), of(), of(), of(), of());
        let (mapper, records) = (Arc::clone(&own.mapper), own.handle.writing.clone());
        let (explain, audit, history, drill, change, push) = (of(), of(), of(), of(), of(), of());
        AdminBackend {
            allowed_hosts: names.chain(nsid).collect(),
            authenticator: Arc::new(TokenAuthenticator::new(access, move |misuse| clerk.misused(misuse))),
            events: Arc::clone(own.shared.stats.events()),
            metrics: Arc::new(move || {
                let mut text = metrics.shared.stats.exposition(&metrics.shared.live.load(), Instant::now());
                if let Some(fleet) = metrics.handle.fleet.get() {
                    fleet.expose(&mut text);
                }
                process::write(&mut text);
                text
            }),
            check_ready: Arc::new(move || match ready.shared.live.load().is_warming_up {
                true => Err("the first probes have not ended yet".into()),
                false => Ok(()),
            }),
            status: Arc::new(move || {
                let fleet = status.handle.fleet.status();
                ServerStatus {
                    fleet,
                    ..status.shared.stats.status(&status.shared.live.load(), Instant::now())
                }
            }),
            overrides: Arc::new(move || {
                overrides.shared.stats.overrides(&overrides.shared.live.load(), Instant::now())
            }),
            nodes: Arc::new(move |target| nodes.nodes(target.as_deref())),
            plan: Arc::new(move || {
                let snapshot = plan.shared.live.load();
                snapshot.plan.to_json(snapshot.commit.as_ref())
            }),
            explain: Arc::new(move |asked| explain.explain(&asked)),
            routing_map: Arc::new(move |of| mapper.territory(&of)),
            dynamic_records: Arc::new(move |query| {
                records.list(&query).map(|listed| serde_json::to_vec(&listed).unwrap_or_default())
            }),
            audit_entries: Arc::new(move |count| audit.shared.clerk.newest(count)),
            history: Arc::new(move |wanted| {
                let own = Arc::clone(&history);
                Box::pin(async move { own.history(wanted).await })
            }),
            drill: Arc::new(move |id| {
                let own = Arc::clone(&drill);
                Box::pin(async move { own.handle.drill(DrillCommand::Watch(id)).await })
            }),
            apply_change: Arc::new(move |change_, by| {
                let own = Arc::clone(&change);
                // In a task of its own: if the client hangs up, the change still goes through, and into the audit log.
                let doing = tokio::spawn(async move { own.change(change_, by).await });
                Box::pin(async move { doing.await.unwrap_or_else(|_| Err(ENDING.into())) })
            }),
            report_load: Arc::new(move |push_| {
                let (cluster, node) = take_load(&push_, &push.shared.live.load().plan, &push.shared.senses)?;
                if let Some(fleet) = push.handle.fleet.get() {
                    fleet.tell_load(&cluster, &node, push_.utilization);
                }
                Ok(())
            }),
        }
    }

    fn nodes(&self, target: Option<&str>) -> Result<Vec<TargetStatus>, String> {
        let snapshot = arc_swap::Guard::into_inner(self.shared.live.load());
        let meant = |target| {
            let target = NodeSelector::parse(target)?;
            resolve_selector(&target, &snapshot.plan.inventory).map_err(|unclear| unclear.to_string())
        };
        let selector = target.map(meant).transpose()?;
        Ok(status::nodes(&snapshot, selector.as_ref(), Instant::now()))
    }

    fn explain(&self, asked: &str) -> Result<String, String> {
        let asked = Asked::parse(asked)?;
        let (snapshot, sources) =
            (arc_swap::Guard::into_inner(self.shared.live.load()), self.shared.stats.sources());
        let ways = self.shared.stats.ways(&snapshot.plan);
        let explanation =
            asked.explain(&snapshot, |address| sources.lookup_vicinity(address), &ways, Instant::now())?;
        Ok(asked.shown(&explanation))
    }

    async fn history(
        &self,
        HistoryRequest { server, period, cursor: from }: HistoryRequest,
    ) -> Result<Value, String> {
        let page = match (server, self.handle.fleet.get()) {
            (None, _) => own_page(&self.shared.state, period, from).await,
            (Some(server), Some(fleet)) => fleet.page_of(&server, period, from).await,
            (Some(_), None) => Err("this server is in no fleet".into()),
        };
        page.map(|page| json!(page))
    }

    async fn change(
        &self,
        ChangeRequest { action: deed, params: mut asked }: ChangeRequest,
        by: AuditActor,
    ) -> Result<Value, String> {
        let handle = &self.handle;
        let outcome = match deed {
            AdminAction::Reload => handle.reload(asked, by).await,
            AdminAction::SetOverride => handle.override_nodes(asked, by).await,
            AdminAction::ClearOverride => {
                let word = |key: &str| asked[key].as_str().unwrap_or_default();
                let (target, why) = (word("target"), word("why"));
                let here = word("here") == "true";
                let cleared =
                    json!({ "target": target, "verdict": "clear", "why": why, "who": by.name, "here": here });
                handle.override_nodes(cleared, by).await
            }
            AdminAction::AddChallenge => handle.writing.prove(asked, by).await,
            AdminAction::RemoveChallenge => {
                asked["stands"] = false.into();
                handle.writing.prove(asked, by).await
            }
            AdminAction::DeleteRecords => handle.writing.remove(asked, by).await,
            AdminAction::Rollback => handle.roll_back(asked, by).await,
            AdminAction::RemoveServer => handle.remove_server(asked, by).await,
            AdminAction::StartDrill => {
                return drill_requests::begin(asked, by, handle, &self.addresses).await;
            }
            AdminAction::EndDrill => return drill_requests::end(asked, by, handle).await,
        };
        outcome.map(|words| json!({ "outcome": words }))
    }
}

/// Takes the load that a node reports. Returns the keys of the node's cluster and of the node.
fn take_load(
    push: &PushedLoad,
    plan: &Plan,
    quality: &Senses,
) -> Result<(Arc<str>, Arc<str>), LoadReportError> {
    if !(0.0..=UTILIZATION_MAX).contains(&push.utilization) {
        return Err(LoadReportError::InvalidValue(format!(
            "a load is from 0 to {UTILIZATION_MAX}: the used share of what the node can carry"
        )));
    }
    let (cluster, node) = node_of(&push.reporter, &plan.inventory)?;
    if plan.balance.is_none() {
        return Err(LoadReportError::BalancingDisabled(
            "load is not balanced: see `[balance]` and `capacity` in clusters.toml".into(),
        ));
    }
    senses(quality).record_pushed_load(
        cluster.key.clone(),
        node.key.clone(),
        push.utilization,
        Instant::now(),
    );
    Ok((cluster.key.clone(), node.key.clone()))
}

/// The node of a report. A key is unique only within its cluster: alone it must belong to one node, and so must an address.
fn node_of<'p>(
    whose: &LoadReporter,
    inventory: &'p Inventory,
) -> Result<(&'p Cluster, &'p Node), LoadReportError> {
    let all = || {
        inventory.clusters.iter().flat_map(|cluster| cluster.nodes.iter().map(move |node| (cluster, node)))
    };
    let named =
        |cluster: &str, node: &str| all().find(|(own, other)| *own.key == *cluster && *other.key == *node);
    let unknown = || LoadReportError::UnknownNode("no node of this key or address".into());
    let (device, ip) = match whose {
        LoadReporter::Node { cluster, node } => return named(cluster, node).ok_or_else(unknown),
        LoadReporter::SrsDevice(device, ip) => (device, ip),
    };
    if let Some((cluster, node)) = device.split_once('/') {
        return named(cluster, node).ok_or_else(unknown);
    }
    let of_key: Vec<_> = all().filter(|(_, node)| *node.key == **device).collect();
    let ip: Option<IpAddr> = ip.parse().ok();
    let is_its =
        |node: &Node| node.addresses.iter().any(|own| Some(own.ip) == ip || Some(own.probe_ip) == ip);
    let of_address: Vec<_> = all().filter(|(_, node)| is_its(node)).collect();
    match (&of_key[..], &of_address[..]) {
        ([one], _) | ([], [one]) => Ok(*one),
        ([], []) => Err(unknown()),
        ([], _) => Err(LoadReportError::UnknownNode(format!("{} nodes have this address", of_address.len()))),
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
    use crate::files::read::FileSystem;
    use crate::io::load::ConfigLoader;

    #[test]
    fn a_heartbeat_is_taken_for_the_node_that_it_means_or_for_none() {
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
        let meant = |device: &str, ip: &str| {
            let whose = LoadReporter::SrsDevice(device.into(), ip.into());
            node_of(&whose, &plan.inventory)
                .map(|(cluster, node)| format!("{}/{}", cluster.key, node.key))
                .ok()
        };
        assert_eq!(meant("fra/a", "10.0.0.1").as_deref(), Some("fra/a"));
        assert_eq!(meant("a", "192.0.2.21"), None, "two are called so");
        assert_eq!(meant("fra-2", "192.0.2.11").as_deref(), Some("fra/fra-2"), "the key before the address");
        assert_eq!(meant("", "192.0.2.12").as_deref(), Some("sin/sin-2"));
        assert_eq!(meant("srs", "198.51.100.1"), None);
    }
}
