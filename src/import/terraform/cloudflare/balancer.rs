//! Converts Cloudflare load balancers into services: which clients get which pools, and in what order.

use super::pool;
use crate::format_truncated_list;
use crate::model::{ImportedRule, ImportedService, ImportedSite};
use crate::terraform::state::{
    TerraformResource, TerraformState, consume_attrs, is_set, nested_blocks, string_attr, string_list_attr,
};
use crate::terraform::{pools, regions};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::Country;

/// The pools of one load balancer. Each becomes a site of its service.
struct BalancerPools<'a> {
    state: &'a TerraformState,
    balancer: &'a SourceValue,
    ids: Vec<&'a str>,
    sites: Vec<ImportedSite>,
    /// The indexes of the sites whose pools have no monitor.
    unmonitored: Vec<usize>,
}

impl<'a> BalancerPools<'a> {
    /// Converts each pool on first use. Warns about pools that are not in the imported files.
    fn find_or_add_sites(&mut self, ids: &[&'a str], diagnostics: &mut Vec<Diagnostic>) -> Vec<usize> {
        let site = |id: &&'a str| {
            self.ids.iter().position(|known| known == id).or_else(|| {
                let pool = self.state.resolve_reference(
                    id,
                    self.balancer,
                    "the pool is not imported",
                    diagnostics,
                )?;
                self.ids.push(id);
                if !has_monitor(pool) {
                    self.unmonitored.push(self.sites.len());
                }
                self.sites.push(pool::convert_pool(&pool.value, self.state, diagnostics));
                Some(self.sites.len() - 1)
            })
        };
        ids.iter().filter_map(site).collect()
    }

    /// Cloudflare treats pools without a monitor as healthy. Does nothing if no pool has one, so that all get
    /// the default check.
    fn force_unmonitored_pools_up(&mut self) {
        if self.unmonitored.len() == self.sites.len() {
            return;
        }
        for index in &self.unmonitored {
            pools::force_nodes_up(&mut self.sites[*index].nodes, "the pool had no monitor in Cloudflare");
        }
        pools::share_health_check(&mut self.sites);
    }
}

/// True even if a plan does not know which monitor it is.
fn has_monitor(pool: &TerraformResource) -> bool {
    ["monitor", "monitor_group"].into_iter().any(|key| {
        pool.value.get(key).is_some_and(is_set) || pool.pending.iter().any(|pending| pending == key)
    })
}

/// Returns `None`, with a warning, if the load balancer is disabled.
pub(super) fn build_service(
    owner: Name,
    balancer: &SourceValue,
    state: &TerraformState,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedService> {
    if string_attr(balancer, "enabled") == Some("false") {
        diagnostics.push(balancer.reject(
            format!("the load balancer for `{owner}` is disabled"),
            "the load balancer is not imported; Cloudflare does not serve it either",
        ));
        return None;
    }

    let mut pools =
        BalancerPools { state, balancer, ids: Vec::new(), sites: Vec::new(), unmonitored: Vec::new() };
    let mut default_sites = pools.find_or_add_sites(
        &[string_list_attr(balancer, "default_pool_ids"), string_list_attr(balancer, "default_pools")]
            .concat(),
        diagnostics,
    );

    let has_geo_pools =
        ["region_pools", "country_pools"].iter().any(|key| balancer.get(key).is_some_and(is_set));
    let policy =
        string_attr(balancer, "steering_policy").unwrap_or(if has_geo_pools { "geo" } else { "off" });
    let mut rules =
        if policy == "geo" { build_geo_rules(&mut pools, &default_sites, diagnostics) } else { Vec::new() };
    if has_geo_pools && policy != "geo" {
        consume_attrs(balancer, "region_pools country_pools");
        let message = format!(
            "`region_pools` and `country_pools` are not imported, because `steering_policy` is `{}`",
            format_value(policy)
        );
        diagnostics.push(balancer.warning(
            message,
            "all clients are routed to the default pools; add rules to route some clients to other pools",
        ).omitting(1));
    }
    if !["off", "geo", "proximity", "random"].contains(&policy) {
        let outcome = if policy == "dynamic_latency" {
            "clients are routed to the nearest pool"
        } else {
            "clients are distributed by weight only"
        };
        diagnostics.push(
            balancer
                .warning(format!("unsupported `steering_policy` value `{}`", format_value(policy)), outcome),
        );
    }

    let is_weighted = !["off", "geo", "proximity", "dynamic_latency"].contains(&policy);
    let listed_count = pools.sites.len();
    let fallback_id = string_attr(balancer, "fallback_pool_id fallback_pool");
    let fallback = pools.find_or_add_sites(fallback_id.as_slice(), diagnostics).pop();
    pools.force_unmonitored_pools_up();

    let steering = nested_blocks(balancer, "random_steering").first();
    // Cloudflare ignores the weights unless the policy uses them.
    let unused_weights = if is_weighted { "default_weight" } else { "default_weight pool_weights" };
    steering.into_iter().for_each(|settings| consume_attrs(settings, unused_weights));
    if is_weighted {
        let weight = |id: &str| {
            let explicit = steering.and_then(|settings| settings.get("pool_weights")?.get_number(id));
            explicit.or_else(|| steering?.get_number("default_weight")).unwrap_or(1.0)
        };
        let sites = default_sites
            .iter()
            .map(|index| (weight(pools.ids[*index]), pools.sites[*index].clone()))
            .collect();
        pools.ids.push("");
        pools.sites.push(pools::merge_weighted_sites(sites, balancer, diagnostics));
        default_sites = vec![pools.sites.len() - 1];
    }

    rules.push(match policy {
        "proximity" | "dynamic_latency" => ImportedRule::from_nearest(ClientMatch::default(), default_sites),
        _ => ImportedRule::from_failover_order(ClientMatch::default(), default_sites),
    });
    if let Some(fallback) = fallback {
        rules.iter_mut().for_each(|rule| rule.add_fallback(fallback));
        // Cloudflare ignores the health of the fallback pool.
        if fallback >= listed_count {
            if listed_count > 0 {
                pools::force_nodes_up(&mut pools.sites[fallback].nodes, "the fallback pool in Cloudflare");
            }
        } else if listed_count > 1 && rules.iter().any(|rule| rule.tiers[0] != [fallback]) {
            let message = format!(
                "if all pools of `{owner}` are down, Cloudflare returns the fallback pool `{}`, but steerdns \
                 returns each client's preferred pool",
                format_value(&pools.sites[fallback].name)
            );
            let hint = "failover is unchanged while any pool is up; to choose the response for a total outage, \
                 see `all_down` in docs/routing.md";
            diagnostics.push(balancer.warning(message, hint));
        }
        // All clusters of a service have the same `answers`, and a weighted pool returns one address.
        if is_weighted {
            pools.sites[fallback].max_answers = 1;
        }
    }

    let ttl_secs = balancer.get_number("ttl").filter(|ttl_secs| *ttl_secs > 0).unwrap_or(30);
    // steerdns has no data centers whose location could replace the client's.
    nested_blocks(balancer, "location_strategy").iter().for_each(|strategy| consume_attrs(strategy, "mode"));
    let ecs = nested_blocks(balancer, "location_strategy")
        .iter()
        .all(|strategy| string_attr(strategy, "prefer_ecs") != Some("never"));
    let used_pools = pools.ids.iter().filter(|id| !id.is_empty()).filter_map(|id| state.find_by_id(id));
    let part_spans = used_pools.map(|pool| pool.value.span.clone()).collect();
    Some(ImportedService {
        part_spans,
        sites: pools.sites,
        rules,
        ecs,
        ..ImportedService::new(owner, ttl_secs, &balancer.span)
    })
}

/// Returns (country or region code, pool IDs) pairs, from blocks with the code in `code_key` or, since
/// provider version 5, a map. Skips lists whose pools are unknown in a plan.
fn pool_lists<'v>(balancer: &'v SourceValue, key: &str, code_key: &str) -> Vec<(&'v str, Vec<&'v str>)> {
    let mut lists = Vec::new();
    for block in nested_blocks(balancer, key) {
        match string_attr(block, code_key) {
            Some(code) => lists.push((code, string_list_attr(block, "pool_ids"))),
            None => {
                lists.extend(block.entries().iter().map(|entry| (&*entry.key, entry.value.string_elements())))
            }
        }
    }
    lists.retain(|(_, ids)| !ids.is_empty());
    lists
}

/// Converts `country_pools`, then `region_pools`. `default_sites` serve all other clients.
fn build_geo_rules(
    pools: &mut BalancerPools<'_>,
    default_sites: &[usize],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<ImportedRule> {
    let balancer = pools.balancer;
    let mut rules = Vec::new();
    let unknown_location = |code: &str| {
        balancer
            .warning(
                format!("unknown location `{}`", format_value(code)),
                "the location is not imported because it matches no clients",
            )
            .omitting(1)
    };
    for (code, ids) in pool_lists(balancer, "country_pools", "country") {
        match Country::parse(code).filter(countries::is_known_country) {
            Some(country) => rules.push(ImportedRule::from_failover_order(
                ClientMatch { countries: vec![country], ..ClientMatch::default() },
                pools.find_or_add_sites(&ids, diagnostics),
            )),
            None => diagnostics.push(unknown_location(code)),
        }
    }

    let region_pools = pool_lists(balancer, "region_pools", "region");
    let is_unknown = |code: &&str| regions::CLOUDFLARE_REGIONS.iter().all(|(region, ..)| region != code);
    diagnostics.extend(region_pools.iter().map(|(code, _)| *code).filter(is_unknown).map(unknown_location));
    let pool_ids_for =
        |code: &str| region_pools.iter().find(|(region, _)| *region == code).map(|(_, ids)| ids);

    for (code, continent, area_codes) in regions::CLOUDFLARE_REGIONS {
        let clients = match area_codes {
            "" => ClientMatch { continents: vec![continent], ..ClientMatch::default() },
            _ => regions::parse_area_codes(area_codes),
        };
        let rest = regions::CLOUDFLARE_REGIONS.iter().find(|(_, region_continent, area_codes)| {
            *region_continent == continent && area_codes.is_empty()
        });
        let rest_pool_ids = rest.and_then(|(rest, ..)| pool_ids_for(rest));
        match pool_ids_for(code) {
            // The rule for the rest of the continent is equivalent.
            Some(ids) if !area_codes.is_empty() && rest_pool_ids == Some(ids) => {}
            Some(ids) => rules
                .push(ImportedRule::from_failover_order(clients, pools.find_or_add_sites(ids, diagnostics))),
            // The rule for the rest of the continent must not match these clients.
            None if rest_pool_ids.is_some() => {
                rules.push(ImportedRule::from_failover_order(clients, default_sites.iter().copied()))
            }
            None => {}
        }
    }

    if !region_pools.is_empty() {
        let message = format!(
            "the conversion of Cloudflare regions ({}) is approximate, because they are groups of \
             data centers rather than geographic areas",
            format_truncated_list(region_pools.iter().map(|(code, _)| code))
        );
        let hint = "each region is imported as a list of countries near its data centers; review the \
             generated rules, and note that the `WNAM` region requires GeoIP data with states and \
             provinces";
        diagnostics.push(balancer.warning(message, hint));
    }
    rules
}
