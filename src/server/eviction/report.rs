//! Reports the steps of evictions in the log, the event stream, the audit log and the metrics.

use serde_json::json;

use crate::context::ServerContext;
use crate::stats::evictions::EvictionOutcome;
use steerdns_core::observability::event::{EventPayload, EvictionEventStep};
use steerdns_core::observability::eviction::claim::EvictionKey;
use steerdns_core::observability::eviction::manager::{EvictionEvent, EvictionObstacle, EvictionStep};
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::clock::unix_now;

/// Logs the step and adds it to the event stream. If the eviction has ended, counts it, and audits it if its
/// hook was run.
pub(super) fn report_event(context: &ServerContext, event: &EvictionEvent) {
    let EvictionKey { hook, cluster, node } = &event.request.key;
    let (step, message) = describe_event(event);
    let subject = json!({
        "hook": &**hook, "cluster": &**cluster, "node": &**node, "cause": event.request.cause.keyword(),
    });
    let payload = EventPayload::Eviction {
        hook: hook.to_string(),
        cluster: cluster.to_string(),
        node: node.to_string(),
        cause: event.request.cause.keyword().into(),
        step,
        description: message.clone(),
    };
    context.stats.events().publish(unix_now(), &payload);
    let (outcome, result) = match event.step {
        EvictionStep::Succeeded => (EvictionOutcome::Succeeded, Some(Ok(message))),
        EvictionStep::Failed(_) => (EvictionOutcome::Failed, Some(Err(message))),
        EvictionStep::Canceled { has_started } => {
            (EvictionOutcome::Canceled, has_started.then_some(Err(message)))
        }
        _ => return,
    };
    context.stats.metrics.evictions.record(hook, outcome);
    if let Some(result) = result {
        context.audit_log.record_in_background("evict", &AuditActor::system("eviction"), &subject, &result);
    }
}

/// Returns the step's name in the event stream (such as `started` or `retrying`) and a message.
fn describe_event(EvictionEvent { request, step }: &EvictionEvent) -> (EvictionEventStep, String) {
    let EvictionKey { hook, cluster, node } = &request.key;
    let clients = format!("the clients of {cluster}/{node} (hook {hook}, cause {})", request.cause.keyword());
    match step {
        EvictionStep::Attempt(_) => (EvictionEventStep::Started, format!("evicting {clients}")),
        EvictionStep::Postponed(obstacle) => {
            let reason = match obstacle {
                EvictionObstacle::NoAlternative => "some clients have no healthy alternative",
                EvictionObstacle::ReturnedByPeer => "another nameserver still returns the node",
                EvictionObstacle::Isolated => "this nameserver may be isolated from the network",
                EvictionObstacle::RateLimited => "the hook has reached its `max_per_minute` limit",
            };
            (EvictionEventStep::Postponed, format!("postponed evicting {clients} because {reason}"))
        }
        EvictionStep::Retrying(error) => {
            (EvictionEventStep::Retrying, format!("failed to evict {clients} and will retry: {error}"))
        }
        EvictionStep::Succeeded => (EvictionEventStep::Succeeded, format!("evicted {clients}")),
        EvictionStep::Failed(error) => {
            (EvictionEventStep::Failed, format!("failed to evict {clients}: {error}"))
        }
        EvictionStep::Canceled { .. } => (
            EvictionEventStep::Canceled,
            format!(
                "canceled the eviction of {clients} because the node is back in service, the node \
                 no longer exists, or the configuration changed"
            ),
        ),
        EvictionStep::Skipped(server) => (
            EvictionEventStep::Skipped,
            format!("skipped evicting {clients} because nameserver {server} has already evicted them"),
        ),
    }
}
