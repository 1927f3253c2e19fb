//! Settings of zones that are not carried over, such as transfers. One remark names a setting for all zones that have it.

use std::collections::BTreeMap;

use super::some;
use crate::dns::wire::name::Name;
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;

/// What to do about a zone that its old server got from a primary.
pub(super) const SECONDARY: &str =
    "steerdns is a primary: it serves the zone as it is in the file now, and follows no other server";
/// What to do about secondaries and their keys.
pub(super) const TRANSFERS: &str = "name the secondaries in steerdns.toml: see docs/secondaries.md";
/// What to do about a zone that only some clients could ask.
pub(super) const QUERIES: &str =
    "steerdns answers everybody: delete the files of zones that are not for the public";

/// The settings that were met, by their keys: where each stands first, what to do, and its zones.
#[derive(Default)]
pub(super) struct Settings(BTreeMap<String, (At, &'static str, Vec<Name>)>);

impl Settings {
    /// Notes that the zone `origin` has a setting.
    pub(super) fn note(&mut self, key: &str, remedy: &'static str, origin: &Name, at: &At) {
        let (.., zones) = self.0.entry(key.to_owned()).or_insert_with(|| (at.clone(), remedy, Vec::new()));
        if zones.last() != Some(origin) {
            zones.push(origin.clone());
        }
    }

    /// Adds a remark for each setting.
    pub(super) fn tell(self, remarks: &mut Vec<Issue>) {
        for (key, (at, remedy, zones)) in self.0 {
            let what = format!("`{}` of {} is not carried over", shown(&key), some(zones));
            remarks.push(Issue::warning(at, what).remedy(remedy));
        }
    }
}
