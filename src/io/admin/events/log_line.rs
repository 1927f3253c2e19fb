//! Writes the log line of an event. Its fields are a released interface.

use steerdns_core::authority::publisher::changes::MembershipEvent;
use steerdns_core::authority::rerank::shedding::SheddingEvent;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::observability::alert::notification::AlertEvent;
use steerdns_core::observability::event::{
    CommitAction, EventPayload, EventTarget, EvictionEventStep, RejectionOccasion,
};
use steerdns_core::steering::path_trouble::PathKey;

pub(super) fn log_event(payload: &EventPayload) {
    let message = payload.summary();
    match payload {
        EventPayload::Verdict { target, to, cause, starting, .. } => {
            let EventTarget { cluster, node, address, check } = target;
            if to == Verdict::Down.as_str() && !starting {
                tracing::warn!(%cluster, %node, %address, %check, verdict = %to, %cause, "{message}");
            } else {
                tracing::info!(%cluster, %node, %address, %check, verdict = %to, %cause, "{message}");
            }
        }
        EventPayload::Certificate { target, days_left: days, expires_within } => {
            let EventTarget { cluster, node, address, check } = target;
            if expires_within.is_some() {
                tracing::warn!(%cluster, %node, %address, %check, days, "{message}");
            } else {
                tracing::info!(%cluster, %node, %address, %check, days, "{message}");
            }
        }
        EventPayload::Service { service, family, others, down: true, .. } => {
            tracing::error!(%service, family, others, "{message}");
        }
        EventPayload::Service { service, family, others, .. } => {
            tracing::info!(%service, family, others, "{message}");
        }
        EventPayload::Isolation { is_suspected: true, family, failed_targets, failing_canaries, .. } => {
            let fallen = failed_targets.count;
            let targets = failed_targets.total;
            let canaries = failing_canaries.count;
            let of = failing_canaries.total;
            tracing::error!(family, fallen, targets, canaries, of, "{message}");
        }
        EventPayload::Isolation { family, .. } => {
            tracing::warn!(family, "{message}");
        }
        EventPayload::Override { target: nodes, verdict, who, why, .. } => {
            tracing::warn!(%nodes, %verdict, %who, %why, "{message}");
        }
        EventPayload::Failback { cluster, .. } | EventPayload::Limit { cluster, percent: Some(_) } => {
            tracing::warn!(%cluster, "{message}");
        }
        EventPayload::Shedding(SheddingEvent { cluster, is_shedding: shedding, load_percent }) => {
            tracing::info!(%cluster, shedding, load_percent, "{message}");
        }
        EventPayload::Limit { cluster, .. } => tracing::info!(%cluster, "{message}"),
        EventPayload::Quality(event) => {
            tracing::info!(cluster = %event.cluster, penalty_ms = event.penalty_ms, "{message}");
        }
        EventPayload::Path { key: PathKey { country, asn, cluster, trouble }, ended, .. } => {
            let trouble = trouble.name();
            tracing::info!(%cluster, %country, asn, trouble, ended, "{message}");
        }
        EventPayload::Reload { has_removals: true, .. } => {
            tracing::warn!("{message}");
        }
        EventPayload::Reload { .. } => tracing::info!("{message}"),
        EventPayload::Rejected { commit: Some(commit), .. } => {
            tracing::error!(%commit, "{message}");
        }
        EventPayload::Rejected { occasion: RejectionOccasion::Reload { .. }, .. } => {
            tracing::error!("{message}");
        }
        EventPayload::Commit { commit, action } => match action {
            CommitAction::Activated => {
                tracing::info!(%commit, "{message}")
            }
            CommitAction::Pinned { who, why } => {
                tracing::warn!(%commit, %who, %why, "{message}");
            }
            CommitAction::Unpinned { who } => {
                tracing::warn!(%commit, %who, "{message}");
            }
        },
        EventPayload::Alert { alert, event, group, .. } => match event {
            AlertEvent::Fired => {
                tracing::warn!(alert, %group, "alert firing: {message}");
            }
            AlertEvent::Repeated => {
                tracing::warn!(alert, %group, "alert still firing: {message}");
            }
            AlertEvent::Resolved => {
                tracing::info!(alert, %group, "alert {message}");
            }
        },
        EventPayload::Eviction { hook, cluster, node, step, .. } => match step {
            EvictionEventStep::Failed => {
                tracing::error!(%hook, %cluster, %node, "{message}");
            }
            EvictionEventStep::Postponed | EvictionEventStep::Retrying => {
                tracing::warn!(%hook, %cluster, %node, "{message}");
            }
            _ => tracing::info!(%hook, %cluster, %node, "{message}"),
        },
        EventPayload::Inventory(MembershipEvent { cluster, added, draining, retained, removed }) => {
            tracing::info!(%cluster, added, draining, retained, removed, "{message}");
        }
        EventPayload::Drill { kill, who, .. } => {
            tracing::warn!(%kill, %who, "{message}");
        }
        // Startup is logged in more detail, before these events are published.
        EventPayload::Start { .. } | EventPayload::Rejected { .. } | EventPayload::Lost => {}
    }
}
