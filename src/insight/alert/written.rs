//! Finds the names of dynamic zones that have no address up, while other names of their zone have one.

use std::time::Duration;

use super::condition::{Condition, Identity, Kind, Label, one_line};
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::written::NamesDown;

/// A condition for each zone and family with such names.
pub(super) fn names_down(snapshot: &Snapshot, unix: Duration) -> impl Iterator<Item = Condition> {
    snapshot.names_down().map(move |down| {
        let family = down.route.family;
        let labels =
            vec![(Label::Zone, down.zone.to_string().into()), (Label::Family, family.label().into())];
        let have = if down.count == 1 { "has" } else { "have" };
        Condition {
            identity: Identity { kind: Kind::NamesDown, labels },
            summary: one_line(&format!(
                "{} {have} no {} address up in any cluster",
                named(&down),
                family.name()
            )),
            since: unix,
            place: None,
            // `AllDown` covers all names of the zone.
            is_inhibited: snapshot.all_down.get(usize::from(down.route.group)) == Some(&true),
        }
    })
}

/// The first of the names, and how many more there are.
pub(super) fn named(down: &NamesDown<'_>) -> String {
    let first = down.first.to_string();
    let first = first.trim_end_matches('.');
    match down.count - 1 {
        0 => first.into(),
        1 => format!("{first} and 1 more name"),
        others => format!("{first} and {others} more names"),
    }
}
