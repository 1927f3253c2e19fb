//! Finds host names that a wildcard would cover if there were no records below them. Such a name is an empty
//! non-terminal, which no wildcard matches (RFC 4592 §2.2.2), so it has no address.

use std::collections::{BTreeMap, HashMap};

use super::zone::DynamicZone;
use crate::dns::wire::name::Name;

/// Maps each masked name to the wildcard that would cover it. The cost is proportional to the number of names
/// that have records below them.
pub(crate) fn find_masked_names(zone: &DynamicZone) -> BTreeMap<&Name, Name> {
    let mut cache = HashMap::new();
    // Names such as `_tcp` are not host names (RFC 8552).
    let is_host = |name: &&Name| {
        let mut relative_labels =
            name.labels().take(name.label_count().saturating_sub(zone.origin().label_count()));
        !name.is_wildcard() && !relative_labels.any(|label| label.starts_with(b"_"))
    };
    let mut masked = BTreeMap::new();
    for name in zone.parents().iter().filter(is_host) {
        let wildcard = find_wildcard_parent(zone, name.as_wire(), &mut cache)
            .and_then(Name::from_wire)
            .and_then(|parent| parent.prepend_label(b"*"));
        masked.extend(wildcard.map(|wildcard| (name, wildcard)));
    }
    masked
}

/// If `name` is an empty non-terminal, returns the parent of the nearest wildcard above it, provided that
/// only empty non-terminals lie between. `cache` stores the results, so that each name is visited once.
fn find_wildcard_parent<'n>(
    zone: &DynamicZone,
    name: &'n [u8],
    cache: &mut HashMap<&'n [u8], Option<&'n [u8]>>,
) -> Option<&'n [u8]> {
    let is_empty_non_terminal = zone.entry(name).is_some_and(|entry| entry.exists() && !entry.has_records());
    if !is_empty_non_terminal || name.len() <= zone.origin().as_wire().len() {
        return None;
    }
    if let Some(found) = cache.get(name) {
        return *found;
    }
    let parent = &name[1 + usize::from(name[0])..];
    let found = match zone.entry(&[&b"\x01*"[..], parent].concat()).filter(|wildcard| wildcard.exists()) {
        Some(wildcard) => wildcard.has_records().then_some(parent),
        None => find_wildcard_parent(zone, parent, cache),
    };
    cache.insert(name, found);
    found
}
