//! Profiles of Traffic Manager. Each has a name below `trafficmanager.net`; the record that leads there becomes its service.

use std::collections::{BTreeSet, HashMap};

use super::clients::{by_network, by_place};
use super::{ENDPOINTS, OTHERS};
use crate::dns::wire::name::Name;
use crate::files::import::choice::Choice;
use crate::files::import::draft::{Probe, Service, Site, add};
use crate::files::import::listed::Listed;
use crate::files::import::terraform::state::{Resource, Stack, blocks, tell_rest, text, texts};
use crate::files::import::terraform::zones::{Zones, whole};
use crate::files::import::terraform::{pools, regions};
use crate::files::import::tree::Value;
use crate::files::import::web;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::CheckKind;

const DOMAIN: &str = "trafficmanager.net";
/// The most profiles that are followed for one name, and how deep Azure lets them nest: a file may still have them in a circle.
const FOLLOWED_MAX: usize = 1000;
const DEPTH_MAX: usize = 10;

/// The attributes that are read, or change no answer.
const OF_PROFILE: &str =
    "traffic_routing_method dns_config monitor_config max_return profile_status traffic_view_enabled";
const OF_ENDPOINT: &str = "profile_id profile_name type target target_resource_id weight priority enabled endpoint_status \
    endpoint_monitor_status endpoint_location geo_mappings subnet custom_header always_serve_enabled minimum_child_endpoints \
    min_child_endpoints";

/// The profiles of all files.
pub(in crate::files::import::terraform) struct Managers<'s> {
    stack: &'s Stack,
    /// The profiles by their names, in lower case and without a dot at the end.
    by_name: HashMap<String, &'s Resource>,
    /// The endpoints of each profile, by its address.
    endpoints: HashMap<&'s str, Vec<&'s Resource>>,
    /// The addresses of the profiles that a service has taken.
    taken: BTreeSet<&'s str>,
    followed: usize,
}

fn name_of(profile: &Resource) -> Option<String> {
    let relative = text(blocks(&profile.value, "dns_config").first()?, "relative_name")?;
    Some(format!("{}.{DOMAIN}", relative.to_ascii_lowercase()))
}

impl<'s> Managers<'s> {
    pub(in crate::files::import::terraform) fn new(stack: &'s Stack) -> Managers<'s> {
        let by_name = stack.all(&OTHERS).filter_map(|profile| Some((name_of(profile)?, profile))).collect();
        let mut endpoints: HashMap<&str, Vec<&Resource>> = HashMap::new();
        for endpoint in stack.all(&ENDPOINTS) {
            let is_named = |profile: &&Resource| {
                text(&profile.value, "name") == text(&endpoint.value, "profile_name")
                    && text(&profile.value, "resource_group_name")
                        == text(&endpoint.value, "resource_group_name")
            };
            let profile = text(&endpoint.value, "profile_id").and_then(|id| stack.find(id));
            let profile = profile.or_else(|| stack.all(&OTHERS).find(is_named));
            endpoints.entry(profile.map_or("", |profile| &profile.address)).or_default().push(endpoint);
        }
        Managers { stack, by_name, endpoints, taken: BTreeSet::new(), followed: 0 }
    }

    /// The profile with a name or an id.
    fn profile(&self, target: &str) -> Option<&'s Resource> {
        let named = self.by_name.get(&target.trim_end_matches('.').to_ascii_lowercase()).copied();
        named.or_else(|| self.stack.find(target).filter(|own| !own.is_data && own.kind == OTHERS[0]))
    }

    /// Steers `owner` as the profile does to whose name or id its `record` leads. `false`: `target` is no profile of these files.
    pub(in crate::files::import::terraform) fn steer(
        &mut self,
        zone: &mut Listed,
        owner: &Name,
        target: &str,
        record: &Value,
        remarks: &mut Vec<Issue>,
    ) -> bool {
        let Some(profile) = self.profile(target) else { return false };
        self.followed = 0;
        let Choice { sites, rules } = self.choice(profile, 0, remarks);
        let ttl_s = blocks(&profile.value, "dns_config").first().and_then(|own| own.number_of("ttl"));
        zone.steer(
            Service { sites, rules, ..Service::new(owner.clone(), ttl_s.unwrap_or(60), &record.at) },
            remarks,
        );
        true
    }

    /// Makes a service of each profile to which no record leads, in the zone `within` or else in Azure's own.
    pub(in crate::files::import::terraform) fn name_the_rest(
        mut self,
        zones: &mut Zones<'_>,
        within: Option<&Name>,
        remarks: &mut Vec<Issue>,
    ) {
        for endpoint in self.endpoints.get("").into_iter().flatten() {
            remarks.push(
                endpoint
                    .value
                    .remark("its profile is in no file", "left out: give the state that has it, too"),
            );
        }
        let stack = self.stack;
        let nested = stack.all(&ENDPOINTS).filter_map(|endpoint| self.child(&endpoint.value));
        let nested: BTreeSet<&str> = nested.map(|child| &*child.address).collect();
        // Parents come first, and take their children.
        let (children, parents): (Vec<_>, Vec<_>) =
            stack.all(&OTHERS).partition(|own| nested.contains(&*own.address));
        for profile in parents.into_iter().chain(children) {
            if self.taken.contains(&*profile.address) {
                continue;
            }
            let (value, name) = (&profile.value, name_of(profile).unwrap_or_default());
            let origin = within.cloned().or_else(|| whole(DOMAIN));
            let owner =
                Name::parse(name.trim_end_matches(DOMAIN).trim_end_matches('.'), origin.as_ref()).ok();
            let Some((origin, owner)) = origin.zip(owner).filter(|_| !name.is_empty()) else {
                remarks.push(value.remark("the profile has no `relative_name` that can be read", "left out"));
                continue;
            };
            let what =
                format!("no record of these files leads to `{}`: its service is `{owner}`", shown(&name));
            remarks.push(value.remark(
                what,
                "give it the name that clients ask for; `--zone` puts it into a zone of yours",
            ));
            self.steer(zones.listed(&origin, &value.at), &owner, &name, value, remarks);
        }
    }

    /// The profile that an endpoint leads to.
    fn child(&self, endpoint: &Value) -> Option<&'s Resource> {
        ["target_resource_id", "target"].into_iter().find_map(|key| self.profile(text(endpoint, key)?))
    }

    /// The choice that a profile makes among its endpoints. `depth`: how many profiles led here.
    fn choice(&mut self, profile: &'s Resource, depth: usize, remarks: &mut Vec<Issue>) -> Choice {
        let value = &profile.value;
        self.taken.insert(&profile.address);
        self.followed += 1;
        tell_rest(value, OF_PROFILE, remarks);
        if depth > DEPTH_MAX || self.followed > FOLLOWED_MAX {
            remarks.push(
                value.remark("profiles are nested in a circle, or too deep", "the innermost is left out"),
            );
            return Choice::default();
        }
        if text(value, "profile_status").is_some_and(|status| status.eq_ignore_ascii_case("disabled")) {
            remarks
                .push(value.remark("the profile is disabled", "left out: it has no answers there, either"));
            return Choice::default();
        }
        let method = text(value, "traffic_routing_method").unwrap_or_default();
        let mut endpoints = self.endpoints.get(&*profile.address).cloned().unwrap_or_default();
        endpoints.sort_by_key(|own| {
            own.value.number_of::<u32>("priority").filter(|own| *own > 0).unwrap_or(u32::MAX)
        });
        let mut parts: Vec<(&Value, Choice)> = Vec::new();
        for endpoint in endpoints {
            let choice = self.endpoint(endpoint, value, depth, remarks);
            parts.extend((!choice.sites.is_empty()).then_some((&endpoint.value, choice)));
        }
        let mut all = Choice::default();
        match method {
            "Priority" => {
                if parts.iter().filter(|(own, _)| own.number_of::<u32>("priority").unwrap_or(0) == 0).count()
                    > 1
                {
                    let what = "several endpoints have no `priority`: Azure orders them as it creates them";
                    remarks.push(
                        value.remark(
                            what,
                            "here they come last, in the order of the file: correct the policy",
                        ),
                    );
                }
                parts.into_iter().for_each(|(_, choice)| all.then(choice));
            }
            "Performance" => {
                let placed = parts.into_iter().filter_map(|(endpoint, mut choice)| {
                    let target = text(endpoint, "target_resource_id").and_then(|id| self.stack.find(id));
                    let region =
                        text(endpoint, "endpoint_location").or_else(|| text(&target?.value, "location"));
                    choice
                        .sites
                        .iter_mut()
                        .for_each(|site| site.place = region.and_then(regions::place).or(site.place));
                    if !choice.is_for_all() {
                        remarks.push(endpoint.remark(
                            "its nested profile depends on the client, too",
                            "left out: write rules for it",
                        ));
                    }
                    choice.is_for_all().then_some(choice)
                });
                all = Choice::nearest(placed.collect());
            }
            "Weighted" | "MultiValue" => {
                let sites = parts.into_iter().map(|(endpoint, mut choice)| {
                    if choice.sites.len() > 1 {
                        let what = "its nested profile chooses among several places, within a weight";
                        remarks.push(endpoint.remark(
                            what,
                            "only the first of them is carried over: write a `share` and rules",
                        ));
                    }
                    let weight =
                        endpoint.number_of("weight").filter(|own| *own > 0.0 && method == "Weighted");
                    (weight.unwrap_or(1.0), choice.sites.swap_remove(0))
                });
                let mut site = pools::weighted(sites.collect(), value, remarks);
                if method == "MultiValue" {
                    site.answers = value.number_of("max_return").unwrap_or(0);
                }
                all = Choice::ordered(vec![site]);
            }
            "Geographic" => all = by_place(parts, remarks),
            "Subnet" => all = by_network(parts, remarks),
            _ => remarks.push(
                value.remark(format!("the routing method `{}` is not known here", shown(method)), "left out"),
            ),
        }
        all
    }

    /// The site of an endpoint, or the choice of its nested profile. It has no sites if it is left out, which a remark says.
    fn endpoint(
        &mut self,
        endpoint: &Resource,
        profile: &Value,
        depth: usize,
        remarks: &mut Vec<Issue>,
    ) -> Choice {
        let (value, name) = (&endpoint.value, text(&endpoint.value, "name").unwrap_or_default());
        tell_rest(value, OF_ENDPOINT, remarks);
        if matches!(text(value, "enabled endpoint_status"), Some("false" | "Disabled")) {
            remarks.push(value.remark(
                format!("the endpoint `{}` is disabled", shown(name)),
                "left out: nobody gets it there, either",
            ));
            return Choice::default();
        }
        if let Some(child) = self.child(value) {
            let mut choice = self.choice(child, depth + 1, remarks);
            let least =
                text(value, "minimum_child_endpoints min_child_endpoints").and_then(|own| own.parse().ok());
            match &mut choice.sites[..] {
                [site] => (site.name, site.min_nodes) = (name.into(), least.unwrap_or(1)),
                [_, _, ..] if least > Some(1) => {
                    remarks.push(value.remark(
                        "`minimum_child_endpoints` is not carried over",
                        "here one that is up is enough",
                    ));
                }
                _ => {}
            }
            return choice;
        }
        let target = text(value, "target").or_else(|| {
            let target = self.stack.linked(
                text(value, "target_resource_id")?,
                value,
                "the endpoint is left out",
                remarks,
            )?;
            text(&target.value, "ip_address default_hostname default_site_hostname fqdn")
        });
        let Some(target) = target else {
            let what = format!("the endpoint `{}` has no address and no name in these files", shown(name));
            remarks.push(
                value.remark(what, "left out: import the state after `apply`, or write its cluster by hand"),
            );
            return Choice::default();
        };
        let mut site = Site { name: name.into(), ..Site::default() };
        pools::node(name, target, value, remarks).into_iter().for_each(|node| add(&mut site.nodes, node));
        site.probes
            .extend(blocks(profile, "monitor_config").first().map(|monitor| probe(monitor, value, remarks)));
        if value.flag_of("always_serve_enabled") {
            site.nodes.iter_mut().for_each(|node| {
                node.held = Some(("up", "`always_serve_enabled` in Traffic Manager".into()))
            });
        }
        Choice::ordered(vec![site])
    }
}

/// The check of a profile, with the headers of one endpoint.
fn probe(monitor: &Value, endpoint: &Value, remarks: &mut Vec<Issue>) -> Probe {
    let protocol = text(monitor, "protocol").unwrap_or_default().to_ascii_uppercase();
    let mut kind = match &*protocol {
        "TCP" => CheckKind::Tcp,
        _ => web::kind(protocol == "HTTPS", None, text(monitor, "path").unwrap_or("/"), (200, 200), None),
    };
    if let Some(http) = pools::request(&mut kind) {
        pools::expect(http, &texts(monitor, "expected_status_code_ranges"), monitor, remarks);
        for header in [monitor, endpoint].into_iter().flat_map(|own| blocks(own, "custom_header")) {
            pools::set_header(
                http,
                text(header, "name").unwrap_or_default(),
                text(header, "value").unwrap_or_default(),
            );
        }
    }
    let number = |key: &str, usual: u32| monitor.number_of(key).unwrap_or(usual);
    let fall = number("tolerated_number_of_failures", 3).saturating_add(1);
    let pace = (number("interval_in_seconds", 30), number("timeout_in_seconds", 10), fall);
    pools::probe(kind, monitor.number_of("port").filter(|port| *port > 0).unwrap_or(80), pace, monitor)
}
