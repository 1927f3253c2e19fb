//! Services: resolves names to ids, and reports collisions with the records of the zone.

use hashbrown::HashMap;

use super::names::Names;
use super::policies::Policies;
use super::world::{World, WrittenZone};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::issue::{At, Issue};
use crate::files::steering::{WrittenAllDown, WrittenService};
use crate::files::text::words::shown;
use crate::files::zone::rdata::mnemonic;
use crate::places::cluster::{CheckId, ClusterId};
use crate::steering::rules::PolicyId;
use crate::steering::service::{AllDownAction, Ipv6Mode, Service};
use crate::steering::svcb_srv::BindingRecords;

/// A service, resolved.
pub(super) struct Resolved<'w> {
    /// The service as it is written.
    pub(super) written: &'w WrittenService,
    /// The index of the service's zone among the zones.
    pub(super) zone: usize,
    /// The index of the service's policy among all policies; `None` if it could not be resolved, which is reported.
    pub(super) policy: Option<usize>,
    /// The service's check; `None` if the service names none, or an unknown one, which is reported.
    pub(super) check: Option<CheckId>,
    /// The answer while no node is up; `None` if it names an unknown cluster, which is reported.
    pub(super) all_down: Option<AllDownAction>,
}

impl Resolved<'_> {
    /// The service with its ids; `ids` maps the index of a policy to its id. `None` if something could not be resolved.
    pub(super) fn linked(self, ids: &std::collections::HashMap<usize, PolicyId>) -> Option<Service> {
        Some(Service {
            owner: self.written.owner.value.clone(),
            policy: *ids.get(&self.policy?)?,
            check: self.check,
            ttl_secs: self.written.ttl_s.value,
            max_addresses: self.written.answers,
            spread_answers: self.written.spread_answers,
            all_down: self.all_down?,
            ipv6: self.written.ipv6.unwrap_or(Ipv6Mode::Far),
            sticky: self.written.sticky,
            failback: self.written.failback,
            demand: self.written.demand,
            detect_within: self.written.detect_within.as_ref().map(|within| within.value),
            is_exposed: self.written.is_exposed,
        })
    }

    /// The service's HTTPS, SVCB and SRV records: owner, type, form, and how many further clusters each names. Without
    /// `next` that is one if clusters have names, else none.
    pub(super) fn bindings(&self, world: &World) -> Vec<(Name, u16, BindingRecords, u8)> {
        let exposed = world.zones[self.zone].steering.expose.is_some();
        let linked = self.written.bindings.iter().map(|binding| {
            let next = binding.next.as_ref().map_or(u8::from(exposed), |next| next.value);
            (binding.owner.value.clone(), binding.rtype, binding.form.clone(), next)
        });
        linked.collect()
    }

    /// The cluster that `all_down` names as the fallback.
    pub(super) fn fallback(&self) -> Option<ClusterId> {
        self.all_down?.fallback_cluster()
    }
}

/// Resolves all services of all zones.
pub(super) fn resolve<'w>(
    world: &'w World,
    names: &Names<'_>,
    policies: &Policies<'_>,
    issues: &mut Vec<Issue>,
) -> Vec<Resolved<'w>> {
    let mut services = Vec::new();
    let origins: HashMap<&Name, usize> =
        world.zones.iter().enumerate().map(|(at, zone)| (&zone.origin, at)).collect();
    for (zone, file) in world.zones.iter().enumerate() {
        if file.steering.services.is_empty() {
            continue;
        }
        let records = Standing::of(file);
        let (mut owners, mut bound) = (HashMap::new(), HashMap::new());
        for written in &file.steering.services {
            let owner = &written.owner;
            if let Some(first) = owners.insert(&owner.value, &owner.at) {
                let issue = Issue::error(owner.at.clone(), format!("`{}` is a service already", owner.value));
                issues.push(issue.also(first.clone(), "the same name"));
            }
            match nested(&owner.value, zone, &origins, world) {
                Some(child) => {
                    let issue =
                        Issue::error(owner.at.clone(), format!("`{}` is in the zone `{child}`", owner.value));
                    let child = child.to_string();
                    issues.push(issue.remedy(format!("write it in {}.toml", child.trim_end_matches('.'))));
                }
                None => {
                    let types = [rtype::A, rtype::AAAA, rtype::CNAME];
                    issues.extend(records.fault(&owner.value, &owner.at, "steered", &types, &file.origin));
                    bindings(written, file, &records, &mut bound, issues);
                }
            }
            if written.sticky && written.answers != 1 {
                let what = "`sticky` keeps the set of addresses, but players take the first one, and the order changes";
                issues.push(Issue::note(owner.at.clone(), what).remedy("write `answers = 1`, too"));
            }
            services.push(Resolved {
                written,
                zone,
                policy: policies.of(written, zone, world, names, issues),
                check: written.check.as_ref().and_then(|check| names.check(check, issues)),
                all_down: match &written.all_down {
                    WrittenAllDown::ServeAll => Some(AllDownAction::ServeAll),
                    WrittenAllDown::ServFail => Some(AllDownAction::ServFail),
                    WrittenAllDown::Fallback(key) => names.cluster(key, issues).map(AllDownAction::Fallback),
                },
            });
        }
    }
    services
}

/// Checks the HTTPS, SVCB and SRV records of a service.
fn bindings<'w>(
    service: &'w WrittenService,
    file: &WrittenZone,
    records: &Standing<'_>,
    bound: &mut HashMap<(&'w Name, u16), &'w At>,
    issues: &mut Vec<Issue>,
) {
    for binding in &service.bindings {
        let (owner, word) = (&binding.owner, binding.word());
        let types = [binding.rtype, rtype::CNAME];
        issues.extend(records.fault(&owner.value, &owner.at, "steered", &types, &file.origin));
        if let Some(first) = bound.insert((&owner.value, binding.rtype), &owner.at) {
            let issue =
                Issue::error(owner.at.clone(), format!("`{}` is steered in {word} already", owner.value));
            issues.push(issue.also(first.clone(), "by this"));
        }
        let expose = file.steering.expose.as_ref();
        let (missing, wanted) = match &binding.form {
            BindingRecords::Srv { .. } => (expose.is_none_or(|expose| !expose.nodes), "nodes"),
            BindingRecords::Svcb { .. } => {
                (expose.is_none() && binding.next.as_ref().is_some_and(|next| next.value > 0), "clusters")
            }
        };
        if missing {
            let at = binding.next.as_ref().map_or(&owner.at, |next| &next.at);
            let at = if wanted == "nodes" { &owner.at } else { at };
            let issue =
                Issue::error(at.clone(), format!("{word} leads to names of {wanted}, and they have none"));
            issues.push(issue.remedy(format!("write `expose = \"{wanted}\"` at the top of this file")));
        }
    }
}

/// The zone that `owner` belongs to, if that is not `zone` but another one of this server, below it.
pub(super) fn nested<'w>(
    owner: &Name,
    zone: usize,
    origins: &HashMap<&Name, usize>,
    world: &'w World,
) -> Option<&'w Name> {
    let ancestors = std::iter::successors(Some(owner.clone()), Name::parent);
    let nearest = ancestors.into_iter().find_map(|name| origins.get(&name).copied())?;
    (nearest != zone).then(|| &world.zones[nearest].origin)
}

/// The records that exclude a steered name beside or below them.
pub(super) struct Standing<'z> {
    here: HashMap<(&'z Name, u16), &'z At>,
    delegations: HashMap<&'z Name, &'z At>,
    renames: HashMap<&'z Name, &'z At>,
}

impl<'z> Standing<'z> {
    pub(super) fn of(zone: &'z WrittenZone) -> Standing<'z> {
        let (mut here, mut delegations, mut renames) = (HashMap::new(), HashMap::new(), HashMap::new());
        for (record, at) in zone.records.iter().zip(&zone.records_at) {
            let owner = &record.owner;
            here.entry((owner, record.rtype)).or_insert(at);
            match record.rtype {
                rtype::NS if *owner != zone.origin => _ = delegations.entry(owner).or_insert(at),
                rtype::DNAME => _ = renames.entry(owner).or_insert(at),
                _ => {}
            }
        }
        Standing { here, delegations, renames }
    }

    /// The error if the master file has one of these `types` at `owner`, or excludes `owner` by a delegation or a DNAME. `at` is where
    /// `owner` is written, and `is` how the message describes it.
    pub(super) fn fault(
        &self,
        owner: &Name,
        at: &At,
        is: &str,
        types: &[u16],
        origin: &Name,
    ) -> Option<Issue> {
        let error = |what: String| Issue::error(at.clone(), what);
        let beside = types.iter().find_map(|&rtype| Some((rtype, self.here.get(&(owner, rtype))?)));
        if let Some((rtype, other)) = beside {
            let what = format!("`{owner}` is {is}, and has {} records in the master file", mnemonic(rtype));
            return Some(error(what).also((*other).clone(), "this record").remedy("leave one of them out"));
        }
        let within = std::iter::successors(Some(owner.clone()), Name::parent);
        for name in within.take_while(|name| name.is_within(origin)) {
            if let Some(other) = self.delegations.get(&name) {
                let issue =
                    error(format!("`{owner}` is below the delegation of `{name}`: others answer for it"));
                return Some(issue.also((*other).clone(), "delegated here"));
            }
            // RFC 6672 §2.4: what is below a DNAME does not exist; its owner does.
            if let Some(other) = self.renames.get(&name).filter(|_| name != *owner) {
                let issue = error(format!("`{owner}` is below the DNAME of `{name}`: it does not exist"));
                return Some(issue.also((*other).clone(), "renamed here"));
            }
        }
        None
    }
}

/// How sentences call a service.
pub(super) fn called(service: &WrittenService) -> String {
    format!("`{}`", shown(&service.owner.value.to_string()))
}
