//! The inventory task: fetches the list of nodes of each cluster that has an `inventory`.
//!
//! ```text
//! SnapshotCell --sources--> one task per cluster <--> io/inventory
//!                                  |--> valid lists: publishing --changes--> report: log, events, state file
//!                                  \--> outcomes: stats (status, metrics, alert)
//! ```

pub(crate) mod report;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};

use crate::context::ServerContext;
use crate::process::threads::{delaying_interval, restart_on_panic};
use crate::stats::inventories::InventoryFetchOutcome;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::observability::alert::condition::sanitize_line;
use steerdns_core::topology::cluster::Cluster;
use steerdns_core::topology::discovery::NodeDiscovery;
use steerdns_core::topology::node_list::NodeList;
use steerdns_io::clock::unix_now;
use steerdns_io::inventory::fetch_inventory;

/// How often the active configuration is checked for changed inventory settings.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);

/// The settings that determine a cluster's list of nodes. If a reload changes them, the list is fetched again
/// immediately.
#[derive(Clone, PartialEq)]
struct RefreshSettings {
    discovery: Arc<NodeDiscovery>,
    default_resolvers: Arc<[SocketAddr]>,
}

impl RefreshSettings {
    /// Returns `None` if the cluster has no inventory.
    fn from_cluster(plan: &Plan, cluster: &Cluster) -> Option<RefreshSettings> {
        let discovery = Arc::clone(cluster.discovery.as_ref()?);
        Some(RefreshSettings { discovery, default_resolvers: Arc::clone(&plan.settings.resolvers) })
    }
}

/// The tasks that fetch the clusters' lists of nodes. Dropping it stops them.
#[derive(Default)]
struct RefreshTasks {
    tasks: JoinSet<()>,
    by_cluster: BTreeMap<Arc<str>, (RefreshSettings, AbortHandle)>,
}

impl RefreshTasks {
    /// Starts, restarts and stops tasks, so that each cluster with an inventory has one that uses its current
    /// settings.
    fn reconcile(&mut self, context: &ServerContext, plan: &Plan) {
        let clusters = plan.inventory.clusters.iter();
        let wanted: BTreeMap<Arc<str>, RefreshSettings> = clusters
            .filter_map(|cluster| {
                Some((Arc::clone(&cluster.key), RefreshSettings::from_cluster(plan, cluster)?))
            })
            .collect();
        self.by_cluster.retain(|cluster, (settings, task)| {
            let is_current = wanted.get(cluster) == Some(&*settings);
            if !is_current {
                task.abort();
            }
            is_current
        });
        context.stats.state.inventories.set_clusters(wanted.keys());
        for (cluster, settings) in wanted {
            self.by_cluster.entry(Arc::clone(&cluster)).or_insert_with(|| {
                let task = self.tasks.spawn(refresh_periodically(context.clone(), cluster, settings.clone()));
                (settings, task)
            });
        }
    }
}

/// Runs the inventory task until shutdown, restarting it after a panic.
pub(crate) async fn supervise_inventories(context: ServerContext) {
    let shutdown = context.shutdown.clone();
    restart_on_panic("inventory", || follow_configuration(context.clone()), shutdown).await;
}

/// Runs one refresh task per cluster with an inventory, and adjusts them after each reload, until shutdown.
/// Panics if one of them does.
async fn follow_configuration(context: ServerContext) {
    let mut shutdown = context.shutdown.clone();
    let mut refresh = RefreshTasks::default();
    // A strong reference would keep a replaced plan in memory, and free it on this thread.
    let mut reconciled: Weak<Plan> = Weak::new();
    let mut tick = delaying_interval(RECONCILE_INTERVAL);
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            Some(joined) = refresh.tasks.join_next() => {
                if let Err(error) = joined
                    && error.is_panic()
                {
                    std::panic::resume_unwind(error.into_panic());
                }
            }
            _ = shutdown.wait_for(|shutdown| *shutdown) => return,
        }
        let snapshot = context.snapshot_cell.load();
        if !std::ptr::eq(reconciled.as_ptr(), Arc::as_ptr(&snapshot.plan)) {
            refresh.reconcile(&context, &snapshot.plan);
            reconciled = Arc::downgrade(&snapshot.plan);
        }
    }
}

/// Fetches immediately and then at the configured interval. Applies each valid list, and logs when a problem
/// starts, changes or ends.
async fn refresh_periodically(context: ServerContext, cluster: Arc<str>, settings: RefreshSettings) {
    let mut tick = delaying_interval(settings.discovery.interval);
    loop {
        tick.tick().await;
        let Some(outcome) = refresh_once(&context, &cluster, &settings).await else { continue };
        if !context.stats.state.inventories.record_fetch(&cluster, &outcome, unix_now()) {
            continue;
        }
        let source = &settings.discovery.source;
        match outcome.problem() {
            Some(problem) => {
                tracing::warn!(%cluster, %source, "{problem}");
            }
            None => {
                let message = format!("the inventory of cluster {cluster} is usable again");
                tracing::info!(%cluster, %source, "{message}");
            }
        }
    }
}

/// Applies the list if it is valid. Returns `None` if the server is shutting down, or if a reload replaced
/// `settings` during the fetch.
async fn refresh_once(
    context: &ServerContext,
    key: &Arc<str>,
    settings: &RefreshSettings,
) -> Option<InventoryFetchOutcome> {
    let fetched = fetch_inventory(&settings.discovery, &settings.default_resolvers).await;
    let validated = {
        let snapshot = context.snapshot_cell.load();
        let plan = &snapshot.plan;
        let cluster = plan.inventory.cluster(plan.inventory.find_id(key)?);
        if RefreshSettings::from_cluster(plan, cluster).as_ref() != Some(settings) {
            return None;
        }
        fetched.and_then(|mut targets| {
            let list =
                NodeList::from_entries(cluster, &targets.entries).map_err(|error| error.to_string())?;
            targets.skipped.extend(list.skipped_entries().iter().map(ToString::to_string));
            Ok((list, targets.skipped))
        })
    };

    let (list, skipped) = match validated {
        Ok(validated) => validated,
        Err(reason) => {
            context.requests.send_event(PublisherEvent::InventoryFailed(Arc::clone(key))).await;
            let message = format!("the inventory of cluster {key} is unusable: {reason}");
            return Some(InventoryFetchOutcome::Failed(sanitize_line(&message)));
        }
    };

    let problems = [
        summarize(list.rejected_addresses())
            .map(|addresses| format!("an address outside `networks`, which is ignored: {addresses}")),
        summarize(&skipped).map(|reasons| format!("an unusable target, which is ignored: {reasons}")),
    ];
    let problems: Vec<String> = problems.into_iter().flatten().collect();
    let outcome = if problems.is_empty() {
        InventoryFetchOutcome::Applied
    } else {
        let message = format!("the inventory of cluster {key} lists {}", problems.join("; it also lists "));
        InventoryFetchOutcome::PartlyApplied(sanitize_line(&message))
    };
    context.requests.send_event(PublisherEvent::NodesListed(Arc::clone(key), list)).await.then_some(outcome)
}

/// Formats the first of `items` and the number of others.
fn summarize(items: &[impl std::fmt::Display]) -> Option<String> {
    let (first, others) = items.split_first()?;
    Some(if others.is_empty() { first.to_string() } else { format!("{first} (and {} more)", others.len()) })
}
