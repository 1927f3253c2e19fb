//! Compiles the drains for some clients into a plan.
//!
//! The override store holds such a drain like any other, as a [`NodeSelector::Market`]. In the plan, it is one more rule with
//! `avoid` in each policy that can select its clusters.

use std::collections::HashSet;
use std::sync::Arc;

use super::recompile::CompiledPolicies;
use super::{Plan, RoutingMap};
use crate::health::overrides::NodeSelector;
use crate::steering::market::Market;
use crate::steering::rules::{PolicyRule, RuleKind};
use crate::topology::geo::location_table::LocationTable;

/// The maps of one plan with other drains. They also apply to its copies with other nodes.
#[derive(Debug)]
pub struct MarketMaps {
    pub drains: Vec<NodeSelector>,
    replaced_maps: Vec<Arc<RoutingMap>>,
    compiled: CompiledPolicies,
}

impl MarketMaps {
    pub fn applies_to(&self, plan: &Plan) -> bool {
        self.replaced_maps.iter().map(Arc::as_ptr).eq(plan.maps.iter().map(Arc::as_ptr))
    }
}

impl Plan {
    /// Compiles the maps that differ if `drains` replace [`Plan::market_drains`]. That takes as long as after a change
    /// of a rule. `geo_fingerprint` identifies `locations`.
    pub fn compile_market_drains(
        &self,
        drains: Vec<NodeSelector>,
        locations: &LocationTable,
        geo_fingerprint: u64,
    ) -> MarketMaps {
        let rules: Vec<PolicyRule> = drains.iter().filter_map(|drain| self.to_drain_rule(drain)).collect();

        let mut policies = self.policies.clone();
        for policy in policies.iter_mut().filter(|policy| policy.clusters.len() > 1) {
            policy.rules.retain(|rule| !matches!(rule.kind, RuleKind::Drain(_)));
            let relevant =
                rules.iter().filter(|rule| rule.avoid.iter().any(|id| policy.clusters.contains(id)));
            policy.rules.extend(relevant.cloned());
        }

        let mut seen_maps = HashSet::new();
        let mut routes = Vec::new();
        for route in self.routes.iter().filter(|route| seen_maps.insert(route.map)) {
            let id = self.service(route.service).policy;
            if self.policy(id).rules != policies[usize::from(id.0)].rules {
                routes.push(route);
            }
        }

        let compiled = self.compile_policies(policies, &routes, locations, geo_fingerprint);
        MarketMaps { drains, replaced_maps: self.maps.clone(), compiled }
    }

    /// `maps` must [apply to](MarketMaps::applies_to) this plan.
    pub fn with_market_maps(&self, maps: MarketMaps) -> Plan {
        Plan { market_drains: maps.drains, ..self.with_policies(maps.compiled) }
    }

    fn to_drain_rule(&self, drain: &NodeSelector) -> Option<PolicyRule> {
        let NodeSelector::Market { clients: text, .. } = drain else { return None };
        let Market(clients) = text.parse().ok()?;

        Some(PolicyRule {
            clients,
            avoid: drain.market_clusters(&self.inventory).collect(),
            kind: RuleKind::Drain(Arc::from(&**text)),
            ..PolicyRule::default()
        })
    }
}
