//! Finds the objects whose [effective settings](crate::authority::plan::effective_settings) changed.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::{ObjectChange, ObjectChangeKind};
use crate::authority::plan::effective_settings::{
    EffectiveSettings, ObjectSettings, Setting, SettingsSection, TIMING_KEYS,
};

/// A longer list is shown by the elements that changed.
const WHOLE_LIST_MAX: usize = 8;
/// Programs that read the JSON report find a node's addresses without this key.
const ADDRESSES_KEY: &str = "addresses";
/// The keys of an inline policy that have a default.
const POLICY_KEYS: [&str; 5] = ["cdn_after", "distance", "ecs", "rtt_margin", "spread"];

/// An element of a list of tables, such as a rule: its number, and its settings by their keys within the table.
type NumberedTable = (usize, ObjectSettings);

pub(super) fn diff_section(
    section: SettingsSection,
    before: &EffectiveSettings,
    after: &EffectiveSettings,
) -> Vec<ObjectChange> {
    // A zone has these settings even if none is written.
    let defaults = ObjectSettings::new();
    let implied = matches!(section, SettingsSection::Zones | SettingsSection::Signing).then_some(&defaults);

    let objects: BTreeSet<_> =
        before.0.keys().chain(after.0.keys()).filter(|(of, _)| *of == section).collect();
    let changes = objects.into_iter().filter_map(|object| {
        let (_, name) = object;
        diff_object(name, before.0.get(object).or(implied), after.0.get(object).or(implied))
    });
    changes.collect()
}

fn diff_object(
    name: &str,
    old: Option<&ObjectSettings>,
    new: Option<&ObjectSettings>,
) -> Option<ObjectChange> {
    let kind = match (old, new) {
        (None, _) => ObjectChangeKind::Added,
        (_, None) => ObjectChangeKind::Removed,
        _ if old == new => return None,
        _ => ObjectChangeKind::Modified,
    };
    let mut change = ObjectChange { object: name.to_owned(), kind, removed: Vec::new(), added: Vec::new() };

    let (old_values, mut old_lists) = split_lists(old);
    let (new_values, mut new_lists) = split_lists(new);
    change.add_table(["", ""], old.and(Some(&old_values)), new.and(Some(&new_values)));

    let lists: BTreeSet<&str> = old_lists.keys().chain(new_lists.keys()).copied().collect();
    for list in lists {
        let old_tables = Vec::from_iter(old_lists.remove(list).unwrap_or_default());
        let new_tables = Vec::from_iter(new_lists.remove(list).unwrap_or_default());
        change.add_list(list, &old_tables, &new_tables);
    }
    Some(change)
}

/// Separates the lists of tables, by name and number, from an object's other settings.
fn split_lists(
    settings: Option<&ObjectSettings>,
) -> (ObjectSettings, BTreeMap<&str, BTreeMap<usize, ObjectSettings>>) {
    let mut values = ObjectSettings::new();
    let mut lists: BTreeMap<&str, BTreeMap<usize, ObjectSettings>> = BTreeMap::new();
    for (key, setting) in settings.into_iter().flatten() {
        let (table, key) = match parse_element_key(key) {
            Some((list, number, key)) => (lists.entry(list).or_default().entry(number).or_default(), key),
            None => (&mut values, key.as_str()),
        };
        table.insert(key.to_owned(), setting.clone());
    }
    (values, lists)
}

/// Splits a key such as `rule[2].prefer`. Brackets after a quote are user text.
fn parse_element_key(key: &str) -> Option<(&str, usize, &str)> {
    let (list, rest) = key.split_once('[').filter(|(list, _)| !list.contains('"'))?;
    let (number, key) = rest.split_once("].")?;
    Some((list, number.parse().ok()?, key))
}

/// Returns the indexes of the nearest pair of equal tables.
fn find_next_match(old: &[NumberedTable], new: &[NumberedTable]) -> Option<(usize, usize)> {
    let mut pairs =
        (0..old.len() + new.len()).flat_map(|sum| (0..=sum).map(move |index| (index, sum - index)));
    pairs.find(|&(old_index, new_index)| {
        old.get(old_index).zip(new.get(new_index)).is_some_and(|(old, new)| old.1 == new.1)
    })
}

fn is_similar(old: &ObjectSettings, new: &ObjectSettings) -> bool {
    let count_values =
        |table: &ObjectSettings| table.values().map(|setting| setting.items.len()).sum::<usize>();
    let kept = old.iter().filter_map(|(key, setting)| {
        Some(setting.items.len() - missing_items(&setting.items, &new.get(key)?.items).len())
    });
    2 * kept.sum::<usize>() >= count_values(old).max(count_values(new))
}

/// Returns the value of `key`, which only `own` has, in the `other` version. Returns `None` if the key may not apply
/// to that version at all.
fn implied_value<'s>(key: &str, own: &'s ObjectSettings, other: &ObjectSettings) -> Option<&'s str> {
    let has_other_kind = own.get("kind") != other.get("kind") && !TIMING_KEYS.contains(&key);
    let has_named_policy = other.contains_key("policy")
        && key.split('.').next().is_some_and(|first| POLICY_KEYS.contains(&first));
    // An optional table has an entry of its own or a required key.
    let lacks_table = key.match_indices('.').any(|(dot, _)| {
        let table = &key[..dot];
        let is_inside = |name: &str| name == table || name.starts_with(&key[..=dot]);
        let is_optional =
            own.iter().any(|(name, setting)| name == table || is_inside(name) && setting.default.is_none());
        is_optional && !other.keys().any(|name| is_inside(name))
    });

    if has_other_kind || has_named_policy || lacks_table {
        return None;
    }
    own.get(key)?.default.as_deref()
}

impl ObjectChange {
    /// Skips the tables that only have another number. A moved table is removed and added.
    fn add_list(&mut self, list: &str, mut old: &[NumberedTable], mut new: &[NumberedTable]) {
        while !old.is_empty() || !new.is_empty() {
            let (old_end, new_end) = find_next_match(old, new).unwrap_or((old.len(), new.len()));
            let mut unpaired = &old[..old_end];
            for (number, table) in &new[..new_end] {
                // An edited table has kept its position, or at least half of its values.
                let edited =
                    unpaired.iter().position(|(_, old)| old_end == new_end || is_similar(old, table));
                let (removed, rest) = unpaired.split_at(edited.unwrap_or(0));
                self.add_removed_tables(list, removed);
                let (old_number, before) =
                    edited.map(|index| (unpaired[index].0, &unpaired[index].1)).unzip();
                let prefixes =
                    [old_number.unwrap_or(*number), *number].map(|number| format!("{list}[{number}]."));
                self.add_table(prefixes.each_ref().map(String::as_str), before, Some(table));
                unpaired = &rest[usize::from(edited.is_some())..];
            }
            self.add_removed_tables(list, unpaired);

            old = old.get(old_end + 1..).unwrap_or_default();
            new = new.get(new_end + 1..).unwrap_or_default();
        }
    }

    fn add_removed_tables(&mut self, list: &str, tables: &[NumberedTable]) {
        for (number, table) in tables {
            self.add_table([format!("{list}[{number}].").as_str(), ""], Some(table), None);
        }
    }

    /// `prefixes` precede the keys of the old and the new version.
    fn add_table(&mut self, prefixes: [&str; 2], old: Option<&ObjectSettings>, new: Option<&ObjectSettings>) {
        let keys: BTreeSet<&String> = old.into_iter().chain(new).flat_map(ObjectSettings::keys).collect();
        for key in keys {
            let [old_key, new_key] = prefixes.map(|prefix| format!("{prefix}{key}"));
            let format_implied =
                |label: &str, own: Option<&ObjectSettings>, other: Option<&ObjectSettings>| {
                    Some(format!("{label} {}", implied_value(key, own?, other?)?))
                };
            match (old.and_then(|old| old.get(key)), new.and_then(|new| new.get(key))) {
                (Some(before), Some(after)) if before != after => {
                    self.add_changed_value(&old_key, &new_key, before, after)
                }
                (Some(before), None) => {
                    self.removed.extend(format_value(&old_key, &before.items));
                    self.added.extend(format_implied(&new_key, old, new));
                }
                (None, Some(after)) => {
                    self.removed.extend(format_implied(&old_key, new, old));
                    self.added.extend(format_value(&new_key, &after.items));
                }
                _ => {}
            }
        }
    }

    fn add_changed_value(&mut self, old_key: &str, key: &str, old: &Setting, new: &Setting) {
        if old.items == new.items {
            self.added.push(format!("{key} changed"));
            return;
        }
        if key != ADDRESSES_KEY && old.items.len().max(new.items.len()) <= WHOLE_LIST_MAX {
            self.removed.extend(format_value(old_key, &old.items));
            self.added.extend(format_value(key, &new.items));
            return;
        }

        let removed = missing_items(&old.items, &new.items);
        let added = missing_items(&new.items, &old.items);
        if removed.is_empty() && added.is_empty() {
            self.added.push(format!("{key} reordered"));
        }
        self.removed.extend(format_elements(old_key, removed));
        self.added.extend(format_elements(key, added));
    }
}

fn missing_items<'i>(items: &'i [String], from: &[String]) -> Vec<&'i String> {
    let present: HashSet<&String> = from.iter().collect();
    items.iter().filter(|item| !present.contains(item)).collect()
}

fn format_value(key: &str, items: &[String]) -> Vec<String> {
    match items {
        _ if key == ADDRESSES_KEY || items.len() > WHOLE_LIST_MAX => format_elements(key, items),
        // These two keep their released spelling.
        [value] if key == "sign" && value == "true" => vec!["signed".into()],
        [value] if key == "override.verdict" => vec![format!("override {value}")],
        [value] if !value.starts_with('[') => vec![format!("{key} {value}")],
        _ => vec![format!("{key} [{}]", items.join(", "))],
    }
}

fn format_elements<'i>(key: &str, items: impl IntoIterator<Item = &'i String>) -> Vec<String> {
    let format =
        |item: &String| if key == ADDRESSES_KEY { item.clone() } else { format!("{key} includes {item}") };
    items.into_iter().map(format).collect()
}
