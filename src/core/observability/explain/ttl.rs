//! Explains the TTL of an answer.

use std::time::Instant;

use crate::authority::plan::ClientMapping;
use crate::authority::snapshot::view::ServiceView;
use crate::health::overrides::forecast::OverrideTransition;
use crate::steering::choose::{ClusterChoice, NoClusterReason};
use crate::steering::client::AddressSource;
use crate::steering::ttl_cap::TtlReason;

/// The TTL of an answer, with its reason.
pub(super) struct ExplainedTtl {
    pub secs: u32,
    pub why: String,
    /// Whether the answer has records with a lower TTL than the service's.
    pub is_reduced: bool,
}

pub(super) fn explain_ttl(
    view: ServiceView<'_>,
    mapping: &ClientMapping<'_>,
    source: AddressSource,
    result: Result<ClusterChoice, NoClusterReason>,
    divided_ttl: Option<(u32, Option<TtlReason>)>,
    now: Instant,
) -> ExplainedTtl {
    let ServiceView { snapshot, route, .. } = view;
    let without_reduction = |secs: u32, why: &str| ExplainedTtl { secs, why: why.into(), is_reduced: false };
    let choice = match result {
        Ok(choice) => choice,
        Err(NoClusterReason::AllDown) => return without_reduction(0, "no records to cache"),
        Err(NoClusterReason::FamilyDown) => {
            let secs = snapshot.plan.served_zones[route.zone as usize].negative_ttl_secs;
            return without_reduction(secs, "the zone's negative TTL");
        }
    };
    let pools = snapshot.pools_for_client(route, mapping);
    let (choices, count) = snapshot.choose_spread_clusters(pools, route, mapping, choice);
    // A CNAME points to one cluster, even with `spread_answers`.
    let count = if view.cname_target(pools, &choice, mapping.node_slot).is_some() { 1 } else { count };
    let ttls = choices[..count].iter().map(|choice| {
        let mut buffer = None;
        let addresses = view.select_addresses(pools, choice, (mapping.node_slot, source, 0), &mut buffer);
        addresses.ttl_with_reason(route.ttl_secs, now)
    });
    match divided_ttl.or_else(|| ttls.min_by_key(|(secs, _)| *secs)) {
        Some((secs, Some(reason))) => {
            let why = format!("reduced from {}s; {}", route.ttl_secs, describe_ttl_reason(reason, secs));
            ExplainedTtl { secs, why, is_reduced: true }
        }
        _ => without_reduction(route.ttl_secs, "service TTL"),
    }
}

fn describe_ttl_reason(reason: TtlReason, secs: u32) -> String {
    match reason {
        TtlReason::Suspect => format!("a suspect node will be marked up or down within {secs}s"),
        TtlReason::Override(OverrideTransition::Start(kind)) => {
            format!("a scheduled `{}` override starts in {secs}s", kind.keyword())
        }
        TtlReason::Override(OverrideTransition::Expiry(kind)) => {
            format!("the `{}` override expires in {secs}s", kind.keyword())
        }
        TtlReason::FailOpen => "the service is failing open, so the returned nodes may be down".into(),
    }
}
