//! The answers that a nameserver may give for a zone's services, whatever the client and the nodes' health.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use super::{Plan, ServiceRoute};
use crate::dns::delegation::{AnswerRule, SurveyQuery};
use crate::dns::zone::record::rtype;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location::Prefix;

/// Each service costs a round trip to every nameserver.
const MAX_SERVICES: usize = 32;

impl Plan {
    /// `zone` is an index into [`Plan::served_zones`]. Omits what depends on dynamic updates.
    pub fn expected_service_answers(&self, zone: u32) -> Vec<SurveyQuery> {
        if self.dynamic_config(zone).is_some() {
            return Vec::new();
        }
        // An AAAA answer may be empty while IPv4 works.
        let is_main_family =
            |route: &&ServiceRoute| route.family == IpFamily::V4 || route.other_family.is_none();
        let routes = self.routes.iter().filter(|route| route.zone == zone && route.is_steering());
        routes
            .filter(is_main_family)
            .filter_map(|route| self.expected_answer(route))
            .take(MAX_SERVICES)
            .collect()
    }

    fn expected_answer(&self, route: &ServiceRoute) -> Option<SurveyQuery> {
        let service = self.service(route.service);
        let alias = self.find_service_alias(route.service);
        let clusters = self.policy(service.policy).clusters.iter().copied();
        let mut addresses = Vec::new();
        let mut aliases = BTreeSet::new();
        for id in clusters.chain(service.all_down.fallback_cluster()) {
            let cluster = self.inventory.cluster(id);
            if cluster.writer.is_some() {
                return None;
            }
            let configured = cluster.configured_nodes().flat_map(|node| &node.addresses);
            addresses.extend(configured.map(|address| address.ip..=address.ip));
            addresses
                .extend(cluster.discovery.iter().flat_map(|discovery| &discovery.networks).map(to_range));
            aliases.extend(alias.and_then(|alias| alias.cname_target(id)).cloned());
        }
        Some(SurveyQuery {
            name: service.owner.clone(),
            rtype: if route.family == IpFamily::V4 { rtype::A } else { rtype::AAAA },
            rule: AnswerRule::Service { addresses, aliases },
        })
    }
}

fn to_range(network: &Prefix) -> RangeInclusive<IpAddr> {
    let host_mask = u128::MAX.checked_shr(u32::from(network.prefix_len())).unwrap_or(0);
    let last = match network.address() {
        IpAddr::V4(first) => IpAddr::V4(first | Ipv4Addr::from((host_mask >> 96) as u32)),
        IpAddr::V6(first) => IpAddr::V6(first | Ipv6Addr::from(host_mask)),
    };
    network.address()..=last
}
