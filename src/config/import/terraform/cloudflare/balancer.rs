//! Converts Cloudflare load balancers into services: which clients get which pools, and in what order.

use super::pool;
use crate::diagnostic::Diagnostic;
use crate::import::format_truncated_list;
use crate::import::model::{ImportedRule, ImportedService, ImportedSite};
use crate::import::terraform::state::{
    TerraformState, is_set, nested_blocks, string_attr, string_list_attr, warn_unsupported_attributes,
};
use crate::import::terraform::{pools, regions};
use crate::import::value::SourceValue;
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::Country;

/// Attributes that are imported, or that do not affect answers. Session attributes matter only with
/// `session_affinity`, which gets a warning.
const BALANCER_ATTRIBUTES: &str = "zone_id zone_name ttl proxied enabled steering_policy default_pool_ids default_pools fallback_pool_id \
    fallback_pool region_pools country_pools random_steering location_strategy session_affinity_attributes session_affinity_ttl networks";

/// The pools of one load balancer. Each becomes a site of its service.
struct BalancerPools<'a> {
    state: &'a TerraformState,
    balancer: &'a SourceValue,
    ids: Vec<&'a str>,
    sites: Vec<ImportedSite>,
}

impl<'a> BalancerPools<'a> {
    /// Returns the indexes of the sites (address groups) for the Cloudflare load balancer pools `ids`,
    /// converting each pool on first use. Warns about pools that are not in the imported files.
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
                self.sites.push(pool::convert_pool(&pool.value, self.state, diagnostics));
                Some(self.sites.len() - 1)
            })
        };
        ids.iter().filter_map(site).collect()
    }
}

/// Converts a Cloudflare load balancer into a service (steered name) at `owner`. Returns `None`, with a
/// warning, if it is disabled.
pub(super) fn build_service(
    owner: Name,
    balancer: &SourceValue,
    state: &TerraformState,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedService> {
    if string_attr(balancer, "enabled") == Some("false") {
        diagnostics.push(balancer.warning(
            format!("the load balancer for `{owner}` is disabled"),
            "the load balancer is not imported; Cloudflare does not serve it either",
        ));
        return None;
    }
    warn_unsupported_attributes(balancer, BALANCER_ATTRIBUTES, diagnostics);
    let mut pools = BalancerPools { state, balancer, ids: Vec::new(), sites: Vec::new() };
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
        let message = format!(
            "`region_pools` and `country_pools` are not imported, because `steering_policy` is `{}`",
            format_value(policy)
        );
        diagnostics.push(balancer.warning(
            message,
            "all clients are routed to the default pools; add rules to route some clients to other pools",
        ));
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
    if is_weighted {
        let steering = nested_blocks(balancer, "random_steering").first();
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
    for fallback in pools.find_or_add_sites(
        &Vec::from_iter(string_attr(balancer, "fallback_pool_id fallback_pool")),
        diagnostics,
    ) {
        rules.iter_mut().for_each(|rule| rule.add_fallback(fallback));
        // All clusters of a service return the same number of addresses, and weights need one per answer.
        if is_weighted {
            pools.sites[fallback].max_answers = 1;
        }
    }
    let ttl_secs = balancer.get_number("ttl").filter(|ttl_secs| *ttl_secs > 0).unwrap_or(30);
    let ecs = nested_blocks(balancer, "location_strategy")
        .iter()
        .all(|strategy| string_attr(strategy, "prefer_ecs") != Some("never"));
    Some(ImportedService {
        sites: pools.sites,
        rules,
        ecs,
        ..ImportedService::new(owner, ttl_secs, &balancer.span)
    })
}

/// Returns the (country or region code, pool IDs) pairs in the attribute `key` of a Cloudflare load balancer.
/// They are blocks with the code in `code_key` or, since Terraform provider version 5, a map. Skips lists
/// whose pools are unknown in a plan.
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

/// Converts a Cloudflare load balancer's `country_pools`, followed by its `region_pools`, into steering
/// rules. `default_sites` are the indexes of the converted pools that serve all other clients.
fn build_geo_rules(
    pools: &mut BalancerPools<'_>,
    default_sites: &[usize],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<ImportedRule> {
    let (balancer, mut rules) = (pools.balancer, Vec::new());
    let unknown_location = |code: &str| {
        balancer.warning(
            format!("unknown location `{}`", format_value(code)),
            "the location is not imported because it matches no clients",
        )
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
