//! Challenge names: resolves their keys, and reports names that collide with others.

use std::collections::HashSet;
use std::sync::Arc;

use hashbrown::HashMap;

use super::secondaries;
use super::services::{Standing, nested};
use super::world::{World, WrittenZone};
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::TsigKey;
use crate::dns::zone::acme_challenge::ChallengeName;
use crate::dns::zone::record::rtype;
use crate::files::issue::Issue;
use crate::files::steering::challenge::WrittenChallenge;

/// The challenge names of each zone.
pub(super) fn resolve(
    world: &World,
    keys: &[Arc<TsigKey>],
    issues: &mut Vec<Issue>,
) -> Vec<Vec<ChallengeName>> {
    let origins = world.zones.iter().enumerate().map(|(at, zone)| (&zone.origin, at)).collect();
    (0..).zip(&world.zones).map(|(at, zone)| of_zone(world, at, zone, &origins, keys, issues)).collect()
}

fn of_zone(
    world: &World,
    at: usize,
    zone: &WrittenZone,
    origins: &HashMap<&Name, usize>,
    keys: &[Arc<TsigKey>],
    issues: &mut Vec<Issue>,
) -> Vec<ChallengeName> {
    if zone.steering.challenges.is_empty() {
        return Vec::new();
    }
    let (records, existing) = (Standing::of(zone), existing(zone));
    let mut met = HashSet::new();
    let challenge = |written: &WrittenChallenge| {
        let owner = &written.owner;
        if !met.insert(owner.value.clone()) {
            issues.push(Issue::error(owner.at.clone(), format!("`{}` is written twice", owner.value)));
        }
        if let Some(child) = nested(&owner.value, at, origins, world) {
            let what = format!("`{}` is in the zone `{child}`", owner.value);
            let file = format!("write it in {}.toml", child.to_string().trim_end_matches('.'));
            issues.push(Issue::error(owner.at.clone(), what).remedy(file));
        } else {
            let types = [rtype::TXT, rtype::CNAME];
            issues.extend(records.fault(&owner.value, &owner.at, "a challenge name", &types, &zone.origin));
            issues.extend(hiding(written, &existing));
        }
        let known = written.keys.iter().filter_map(|key| secondaries::known(key, keys, issues));
        let keys = known.map(|key| key.name.clone()).collect();
        ChallengeName { owner: owner.value.clone(), keys, token_lifetime: written.lasts }
    };
    zone.steering.challenges.iter().map(challenge).collect()
}

/// All names that a zone has by its records and services, those between them and the apex included.
fn existing(zone: &WrittenZone) -> HashSet<Name> {
    let services = zone.steering.services.iter().map(|service| &service.owner.value);
    let mut names = HashSet::new();
    for owner in zone.records.iter().map(|record| &record.owner).chain(services) {
        let mut next = Some(owner.clone());
        while let Some(name) = next.filter(|name| name.is_within(&zone.origin) && !names.contains(name)) {
            next = name.parent();
            names.insert(name);
        }
    }
    names
}

/// The error of a challenge for a name that only a wildcard answers. The challenge would make that name exist without records, and the
/// wildcard would no longer answer it (RFC 4592 §2.2.2).
fn hiding(written: &WrittenChallenge, existing: &HashSet<Name>) -> Option<Issue> {
    let proven = written.owner.value.parent()?;
    let above = std::iter::successors(Some(proven.clone()), Name::parent);
    let closest = above.into_iter().find(|name| existing.contains(name))?;
    let wildcard =
        closest.prepend_label(b"*").filter(|wildcard| closest != proven && existing.contains(wildcard))?;
    let what = format!("`{proven}` is answered by `{wildcard}`, which a challenge below it would end");
    let issue = Issue::error(written.owner.at.clone(), what);
    Some(issue.remedy(format!("a certificate for the wildcard is proven at `{closest}`")))
}
