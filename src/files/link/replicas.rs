//! Notes dynamic zones whose other nameservers have no way to receive the records.

use super::world::World;
use crate::dns::zone::record::rtype;
use crate::files::document::Wholeness;
use crate::files::issue::Issue;
use crate::serving::plan::zones::SecondariesConfig;

/// Adds a note for each dynamic zone that has several NS records, but neither a fleet nor secondaries. `secondaries` has an entry for each
/// zone.
pub(super) fn check(world: &World, secondaries: &[SecondariesConfig], issues: &mut Vec<Issue>) {
    if world.server.fleet.is_some() {
        return;
    }
    for (zone, secondaries) in world.zones.iter().zip(secondaries) {
        let Some(dynamic) = &zone.steering.dynamic else { continue };
        let nameservers = zone
            .records
            .iter()
            .filter(|record| record.rtype == rtype::NS && record.owner == zone.origin)
            .count();
        if nameservers > 1 && secondaries.grants.is_empty() && zone.steering.wholeness == Wholeness::Whole {
            let what = format!(
                "dynamic zone `{}` has {nameservers} nameservers, but no `[fleet]` and no secondaries: the other nameservers do not \
                 receive its records, and answer NXDOMAIN",
                zone.origin
            );
            let remedy = "join the nameservers with `steerdns fleet init`, or make the others secondaries with `[transfer]`";
            issues.push(Issue::note(dynamic.at.clone(), what).remedy(remedy));
        }
    }
}
