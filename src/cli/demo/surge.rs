//! The demo's `surge` and `calm` commands, which overload a cluster to show load balancing.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::CHANGE_TIMEOUT;
use super::viewers::{Audience, GROWTH_TIME, Surge, serves_viewers};
use crate::cli::write_stdout;
use steerdns_core::topology::cluster::{Cluster, Inventory};
use steerdns_server::Server;

/// The size of a surge, relative to the cluster's capacity.
const SURGE_LOAD: f64 = 1.35;
/// Viewers have settled once none has moved for this long. Each subnet queries about twice in this time.
const QUIET_TIME: Duration = Duration::from_secs(10);
const MAX_WATCH_TIME: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Prints the outcome of a command. It runs while the demo waits for the next command.
pub(super) type Watch<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

pub(super) fn end_surge<'a>(server: &'a Server, audience: &Audience) -> Result<Watch<'a>, String> {
    if audience.subnets().iter().all(|subnet| subnet.surge.is_none()) {
        return Err("there is no surge; start one with `surge sin`".into());
    }

    audience.subnets().iter_mut().for_each(|subnet| subnet.surge = None);
    write_stdout("the audience is back to normal; most moved viewers return within a minute\n");
    Ok(Box::pin(watch_return(server)))
}

/// Multiplies the viewers of the cluster `key`. Ends an earlier surge.
pub(super) async fn start_surge<'a>(
    server: &'a Server,
    audience: &'a Audience,
    key: &str,
) -> Result<Watch<'a>, String> {
    let plan = Arc::clone(&server.snapshot_cell().load().plan);
    let inventory = &plan.inventory;
    let Some(cluster) = inventory.find_named(key).find(|cluster| serves_viewers(cluster)) else {
        return Err(format!("unknown cluster `{key}`: use the name of a cluster, such as `sin`"));
    };
    let (Some(capacity), Some(balance)) = (cluster.total_capacity(), plan.balance) else {
        return Err("load balancing is disabled: set `capacity` on every cluster".into());
    };

    let deadline = Instant::now() + CHANGE_TIMEOUT;
    while audience.subnets().is_empty() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }

    let factor = multiply_viewers(audience, cluster, SURGE_LOAD * capacity as f64)
        .ok_or_else(|| format!("cluster {key} has no viewers to multiply"))?;
    let viewers = factor * audience.count_viewers(cluster);
    write_stdout(format_args!(
        "{key}: the audience grows {factor}-fold in {}s, to {viewers:.0} viewers for a capacity of {capacity}\n",
        GROWTH_TIME.as_secs()
    ));

    let key = key.to_owned();
    Ok(Box::pin(async move { watch_surge(audience, &plan.inventory, &key, balance.hold_time).await }))
}

/// Viewers who were sent far away move nearer only `hold_time` after an overload.
async fn watch_surge(audience: &Audience, inventory: &Inventory, key: &str, hold_time: Duration) {
    let started_at = Instant::now();
    let mut changed_at = started_at;
    let mut min_time = GROWTH_TIME;
    let mut destinations = String::new();
    let mut overloaded = Vec::new();
    while changed_at.elapsed() < QUIET_TIME && started_at.elapsed() < MAX_WATCH_TIME {
        sleep(POLL_INTERVAL).await;
        let elapsed = started_at.elapsed();

        let previous = std::mem::take(&mut overloaded);
        for cluster in inventory.clusters.iter().filter(|cluster| is_overloaded(audience, cluster)) {
            if !previous.contains(&&cluster.key) {
                write_stdout(format_args!("{} is overloaded after {}s\n", cluster.key, elapsed.as_secs()));
            }
            overloaded.push(&cluster.key);
            min_time = elapsed + hold_time;
        }
        if overloaded.is_empty() && !previous.is_empty() {
            write_stdout(format_args!("no cluster is overloaded after {}s\n", elapsed.as_secs()));
        }

        let current = describe_destinations(audience, inventory);
        if current != destinations || elapsed < min_time {
            destinations = current;
            changed_at = Instant::now();
        }
    }

    let state = if changed_at.elapsed() < QUIET_TIME { "is still moving, and is now" } else { "has settled" };
    write_stdout(format_args!(
        "the audience of {key} {state} in {destinations}; type `calm` to end the surge\n"
    ));
}

async fn watch_return(server: &Server) {
    let started_at = Instant::now();
    while !server.snapshot_cell().load().rank_adjustments.shed_shares.is_empty() {
        sleep(POLL_INTERVAL).await;
    }
    write_stdout(format_args!(
        "all viewers get their usual cluster after {}s\n",
        started_at.elapsed().as_secs()
    ));
}

/// Returns the factor that gives `cluster` about `target` viewers, or `None` if it has none.
fn multiply_viewers(audience: &Audience, cluster: &Cluster, target: f64) -> Option<f64> {
    audience.subnets().iter_mut().for_each(|subnet| subnet.surge = None);
    let usual = audience.count_viewers(cluster);
    if usual <= 0.0 {
        return None;
    }

    let factor = (target / usual).round().max(2.0);
    for subnet in audience.subnets().iter_mut().filter(|subnet| subnet.is_at(cluster)) {
        subnet.surge = Some(Surge { factor, started_at: Instant::now() });
    }
    Some(factor)
}

/// Returns a list such as `jkt (40%), sin (35%), bkk (25%)`.
fn describe_destinations(audience: &Audience, inventory: &Inventory) -> String {
    let subnets = audience.subnets();
    let surging: Vec<_> = subnets.iter().filter(|subnet| subnet.surge.is_some()).collect();

    let mut destinations = Vec::new();
    for cluster in &inventory.clusters {
        let count = surging.iter().filter(|subnet| subnet.is_at(cluster)).count();
        if count > 0 {
            destinations.push((100.0 * count as f64 / surging.len() as f64, &cluster.key));
        }
    }
    destinations.sort_by(|a, b| b.0.total_cmp(&a.0));
    let parts: Vec<_> = destinations.iter().map(|(percent, key)| format!("{key} ({percent:.0}%)")).collect();
    parts.join(", ")
}

fn is_overloaded(audience: &Audience, cluster: &Cluster) -> bool {
    cluster.total_capacity().is_some_and(|capacity| audience.count_viewers(cluster) > capacity as f64)
}
