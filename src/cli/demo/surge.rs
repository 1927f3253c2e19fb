//! The demo's `surge` and `calm` commands, which overload a cluster to show load balancing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::CHANGE_TIMEOUT;
use super::viewers::Audience;
use crate::cli::print_stdout;
use steerdns_core::topology::cluster::{Cluster, Inventory};
use steerdns_server::Server;

/// The size of a surge, relative to the cluster's capacity.
const SURGE_LOAD: f64 = 1.5;
/// How long all viewers take to follow a change: each subnet queries about once in this time.
const FOLLOW_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Multiplies the viewers of the cluster `key`, and prints where load balancing moves them. Ends an earlier surge.
pub(super) async fn run_surge(server: &Server, audience: &Audience, key: &str) {
    if let Err(message) = start_and_watch(server, audience, key).await {
        print_stdout(format_args!("{message}\n"));
    }
}

pub(super) fn end_surge(audience: &Audience) {
    let has_surge = audience.subnets().iter().any(|subnet| subnet.surge.is_some());
    audience.subnets().iter_mut().for_each(|subnet| subnet.surge = None);
    print_stdout(match has_surge {
        true => "the audience is back to normal; the moved viewers return within a few minutes\n",
        false => "there is no surge; start one with `surge sin`\n",
    });
}

async fn start_and_watch(server: &Server, audience: &Audience, key: &str) -> Result<(), String> {
    let plan = Arc::clone(&server.snapshot_cell().load().plan);
    let inventory = &plan.inventory;
    let Some(cluster) = inventory.find_id(key).map(|id| inventory.cluster(id)) else {
        return Err(format!("unknown cluster `{key}`: use the name of a cluster, such as `sin`"));
    };
    let (Some(capacity), Some(_)) = (cluster.total_capacity(), plan.balance) else {
        return Err("load balancing is disabled: set `capacity` on every cluster".into());
    };

    let deadline = Instant::now() + CHANGE_TIMEOUT;
    while audience.subnets().is_empty() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }

    let factor = multiply_viewers(audience, cluster, SURGE_LOAD * capacity as f64)
        .ok_or_else(|| format!("cluster {key} has no viewers to multiply"))?;
    let viewers = audience.count_viewers(cluster);
    print_stdout(format_args!(
        "{key}: the audience grew {factor}-fold, to {viewers:.0} viewers for a capacity of {capacity}\n"
    ));

    match wait_for_relief(audience, inventory).await {
        Some(time) => {
            print_stdout(format_args!("no cluster is overloaded after {:.1}s\n", time.as_secs_f64()))
        }
        None => print_stdout(format_args!("viewers are still moving after {}s\n", CHANGE_TIMEOUT.as_secs())),
    };
    let destinations = describe_destinations(audience, inventory);
    print_stdout(format_args!(
        "the audience of {key} is now in {destinations}; type `calm` to end the surge\n"
    ));
    Ok(())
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
        subnet.surge = Some(factor);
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

/// Returns how long any cluster was overloaded, or `None` after [`CHANGE_TIMEOUT`]. The moved viewers may overload a
/// neighbor for a while.
async fn wait_for_relief(audience: &Audience, inventory: &Inventory) -> Option<Duration> {
    let started_at = Instant::now();
    let mut overloaded_at = started_at;
    while overloaded_at.elapsed() < FOLLOW_TIME {
        if started_at.elapsed() >= CHANGE_TIMEOUT {
            return None;
        }
        if inventory.clusters.iter().any(|cluster| is_overloaded(audience, cluster)) {
            overloaded_at = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
    Some(overloaded_at - started_at)
}

fn is_overloaded(audience: &Audience, cluster: &Cluster) -> bool {
    cluster.total_capacity().is_some_and(|capacity| audience.count_viewers(cluster) > capacity as f64)
}
