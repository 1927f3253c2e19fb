//! Cloudflare's load balancers: which pools, in which order, for whom.

use super::pool;
use crate::dns::wire::name::Name;
use crate::files::import::draft::{Rule, Service, Site};
use crate::files::import::some;
use crate::files::import::terraform::state::{Stack, blocks, is_set, tell_rest, text, texts};
use crate::files::import::terraform::{pools, regions};
use crate::files::import::tree::Value;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::places::geo::countries;
use crate::places::geo::location::Country;
use crate::steering::rules::ClientMatch;

/// The attributes that are read, or change no answer. Those of sessions only matter beside `session_affinity`, which a remark names.
const OF_BALANCER: &str = "zone_id zone_name ttl proxied enabled steering_policy default_pool_ids default_pools fallback_pool_id \
    fallback_pool region_pools country_pools random_steering location_strategy session_affinity_attributes session_affinity_ttl networks";

/// The pools of one load balancer, each of which is a site of its service.
struct Pools<'a> {
    stack: &'a Stack,
    balancer: &'a Value,
    ids: Vec<&'a str>,
    sites: Vec<Site>,
}

impl<'a> Pools<'a> {
    /// The sites of these pools. A remark names a pool that is in no file.
    fn of(&mut self, ids: &[&'a str], remarks: &mut Vec<Issue>) -> Vec<usize> {
        let site = |id: &&'a str| {
            self.ids.iter().position(|own| own == id).or_else(|| {
                let pool = self.stack.linked(id, self.balancer, "the pool is left out", remarks)?;
                self.ids.push(id);
                self.sites.push(pool::site(&pool.value, self.stack, remarks));
                Some(self.sites.len() - 1)
            })
        };
        ids.iter().filter_map(site).collect()
    }
}

/// The service of a load balancer. `None`, with a remark: it is disabled.
pub(super) fn service(
    owner: Name,
    balancer: &Value,
    stack: &Stack,
    remarks: &mut Vec<Issue>,
) -> Option<Service> {
    if text(balancer, "enabled") == Some("false") {
        remarks.push(balancer.remark(
            format!("the load balancer of `{owner}` is disabled"),
            "left out: it has no answers there, either",
        ));
        return None;
    }
    tell_rest(balancer, OF_BALANCER, remarks);
    let mut pools = Pools { stack, balancer, ids: Vec::new(), sites: Vec::new() };
    let mut usual =
        pools.of(&[texts(balancer, "default_pool_ids"), texts(balancer, "default_pools")].concat(), remarks);
    let has_places =
        ["region_pools", "country_pools"].iter().any(|key| balancer.get(key).is_some_and(is_set));
    let policy = text(balancer, "steering_policy").unwrap_or(if has_places { "geo" } else { "off" });
    let mut rules = if policy == "geo" { by_place(&mut pools, &usual, remarks) } else { Vec::new() };
    if has_places && policy != "geo" {
        let what = format!(
            "`region_pools` and `country_pools` are left out beside the `steering_policy` `{}`",
            shown(policy)
        );
        remarks.push(
            balancer.remark(what, "all clients get the default pools: write rules if some are to get others"),
        );
    }
    if !["off", "geo", "proximity", "random"].contains(&policy) {
        let fate = if policy == "dynamic_latency" {
            "the nearest pool answers"
        } else {
            "the weights alone divide clients"
        };
        remarks.push(
            balancer.remark(format!("`steering_policy` is `{}`", shown(policy)), format!("here {fate}")),
        );
    }
    let is_weighted = !["off", "geo", "proximity", "dynamic_latency"].contains(&policy);
    if is_weighted {
        let steering = blocks(balancer, "random_steering").first();
        let weight = |id: &str| {
            let own = steering.and_then(|own| own.get("pool_weights")?.number_of(id));
            own.or_else(|| steering?.number_of("default_weight")).unwrap_or(1.0)
        };
        let sites = usual.iter().map(|at| (weight(pools.ids[*at]), pools.sites[*at].clone())).collect();
        pools.ids.push("");
        pools.sites.push(pools::weighted(sites, balancer, remarks));
        usual = vec![pools.sites.len() - 1];
    }
    rules.push(match policy {
        "proximity" | "dynamic_latency" => Rule::nearest(ClientMatch::default(), usual),
        _ => Rule::ordered(ClientMatch::default(), usual),
    });
    for fallback in pools.of(&Vec::from_iter(text(balancer, "fallback_pool_id fallback_pool")), remarks) {
        rules.iter_mut().for_each(|rule| rule.then(fallback));
        // All clusters of a service answer with as many addresses, and weights need answers of one.
        if is_weighted {
            pools.sites[fallback].answers = 1;
        }
    }
    let ttl_s = balancer.number_of("ttl").filter(|ttl_s| *ttl_s > 0).unwrap_or(30);
    let ecs =
        blocks(balancer, "location_strategy").iter().all(|own| text(own, "prefer_ecs") != Some("never"));
    Some(Service { sites: pools.sites, rules, ecs, ..Service::new(owner, ttl_s, &balancer.at) })
}

/// The lists of pools by their country or region: blocks, or from version 5 on a map. Those whose pools a plan does not know are left out.
fn lists<'v>(balancer: &'v Value, key: &str, of_block: &str) -> Vec<(&'v str, Vec<&'v str>)> {
    let mut found = Vec::new();
    for own in blocks(balancer, key) {
        match text(own, of_block) {
            Some(code) => found.push((code, texts(own, "pool_ids"))),
            None => found.extend(own.entries().iter().map(|entry| (&*entry.key, entry.value.texts()))),
        }
    }
    found.retain(|(_, ids)| !ids.is_empty());
    found
}

/// The rules for countries, then those for regions. `usual` are the sites of all other clients.
fn by_place(pools: &mut Pools<'_>, usual: &[usize], remarks: &mut Vec<Issue>) -> Vec<Rule> {
    let (balancer, mut rules) = (pools.balancer, Vec::new());
    let no_place = |code: &str| {
        balancer.remark(format!("`{}` is no place", shown(code)), "left out: no client is there")
    };
    for (code, ids) in lists(balancer, "country_pools", "country") {
        match Country::parse(code).filter(countries::is_known_country) {
            Some(country) => rules.push(Rule::ordered(
                ClientMatch { countries: vec![country], ..ClientMatch::default() },
                pools.of(&ids, remarks),
            )),
            None => remarks.push(no_place(code)),
        }
    }
    let written = lists(balancer, "region_pools", "region");
    let is_unknown = |code: &&str| regions::OF_CLOUDFLARE.iter().all(|(own, ..)| own != code);
    remarks.extend(written.iter().map(|(code, _)| *code).filter(is_unknown).map(no_place));
    let ids_of = |code: &str| written.iter().find(|(own, _)| *own == code).map(|(_, ids)| ids);
    for (code, continent, places) in regions::OF_CLOUDFLARE {
        let from = match places {
            "" => ClientMatch { continents: vec![continent], ..ClientMatch::default() },
            _ => regions::within(places),
        };
        let rest =
            regions::OF_CLOUDFLARE.iter().find(|(_, own, places)| *own == continent && places.is_empty());
        let of_rest = rest.and_then(|(rest, ..)| ids_of(rest));
        match ids_of(code) {
            // The rule for the rest of the continent says the same.
            Some(ids) if !places.is_empty() && of_rest == Some(ids) => {}
            Some(ids) => rules.push(Rule::ordered(from, pools.of(ids, remarks))),
            // The rule for the rest of the continent must not take these clients.
            None if of_rest.is_some() => rules.push(Rule::ordered(from, usual.iter().copied())),
            None => {}
        }
    }
    if !written.is_empty() {
        let what = format!(
            "the regions {} are sets of Cloudflare's data centres",
            some(written.iter().map(|(code, _)| code))
        );
        let remedy = "here they are the countries near those: check the rules; `WNAM` needs a GeoIP database with subdivisions";
        remarks.push(balancer.remark(what, remedy));
    }
    rules
}
