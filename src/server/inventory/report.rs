//! Reports and persists changes to the nodes that clusters have from their inventories.

use serde_json::json;

use crate::context::ServerContext;
use crate::stats::ServerStats;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::publisher::changes::MembershipEvent;
use steerdns_core::base::text::format_count;
use steerdns_io::admin::events::EventKind;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{self, MEMBERSHIPS_FILE};

/// Logs that nodes from an external inventory joined or left a cluster, and adds this to the event stream,
/// from which it also enters the history.
pub(crate) fn log_membership_event(event: &MembershipEvent, stats: &ServerStats) {
    let MembershipEvent { cluster, added, draining, retained, removed } = event;
    let message = describe_event(event);
    tracing::info!(
        target: "steerdns::server::inventory",
        %cluster, added, draining, retained, removed, "{message}"
    );
    let details = json!({
        "cluster": &**cluster, "added": added, "draining": draining, "retained": retained, "removed": removed,
    });
    stats.events().publish(unix_now(), EventKind::Inventory, &message, details);
}

/// Describes how the nodes that a cluster has from its external inventory changed, such as
/// `inventory of cluster sin: 2 nodes added, 1 node draining`. Incident reports parse this text from stored
/// history to add up the changes, so keep its format.
fn describe_event(event: &MembershipEvent) -> String {
    let counts = [
        (event.added, "added"),
        (event.draining, "draining"),
        (event.retained, "no longer listed but kept in rotation"),
        (event.removed, "removed"),
    ];
    let parts: Vec<String> = counts
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, change)| format!("{} {change}", format_count(count, "node")))
        .collect();
    let changes = if parts.is_empty() { "list updated".to_owned() } else { parts.join(", ") };
    format!("inventory of cluster {}: {changes}", event.cluster)
}

/// Queues a write to the state directory of the node lists that clusters got from their external inventories
/// (service discovery sources). `publisher` owns the serving state, which holds these lists.
pub(crate) fn persist_memberships(context: &ServerContext, publisher: &Publisher) {
    let (state_dir, memberships) = (context.state_dir.clone(), publisher.memberships().clone());
    context.state_writer.enqueue(MEMBERSHIPS_FILE, move || {
        state::write_memberships(&state_dir, &memberships).map_err(|error| error.to_string())
    });
}
