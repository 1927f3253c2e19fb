//! Reports the parts of the source that no importer consumed, so that nothing is dropped silently.
//!
//! Every scalar of a [`SourceValue`] tree records whether its text was read. An importer registers each tree
//! that it parses. When the import ends, an unread scalar is either on the format's list of irrelevant
//! settings, or it gets a warning.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::format_truncated_list;
use super::loader::matches_glob;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::foreign::value::{SourceContent, SourceValue};

/// The maximum number of warnings about the keys of one table. More keys share a single warning.
const MAX_WARNINGS_PER_TABLE: usize = 30;
/// The maximum number of warnings about one key. If more tables have the key, as when each record has its own
/// table, they share a single warning.
const MAX_WARNINGS_PER_KEY: usize = 3;
const LEFTOVER_HINT: &str = "the importer does not convert this part of the source; if it affects DNS responses, \
     add an equivalent to the generated files";

/// What may stay unread in one source format without a warning.
pub(super) struct LedgerRules {
    /// Pairs of space-separated path patterns and the reason why those settings cannot affect DNS responses,
    /// as a noun phrase for the summary, such as `("*/Id */CreatedAt", "IDs and timestamps")`.
    ///
    /// A path consists of the keys from the root, each after a `/`; lists add nothing to it. `*` matches any
    /// text. A pattern also covers everything nested in the value that it matches.
    pub(super) irrelevant: &'static [(&'static str, &'static str)],
    /// The scalars that the format writes for a setting that is not set, such as `""` or `"false"`.
    pub(super) unset_values: &'static [&'static str],
}

impl LedgerRules {
    /// The rules for a source in which every value matters.
    pub(super) const STRICT: LedgerRules = LedgerRules { irrelevant: &[], unset_values: &[] };
}

/// The parsed source files of one import.
#[derive(Default)]
pub(super) struct ImportLedger {
    trees: RefCell<Vec<(SourceValue, &'static LedgerRules)>>,
}

/// What the importers did not consume.
#[derive(Default)]
pub(super) struct LedgerBalance {
    /// The unread values, by their key and then by the key of the table that contains them.
    leftovers: BTreeMap<String, BTreeMap<String, LeftoverGroup>>,
    /// The locations of the unread values, and of the records and tables that contain them.
    pub(super) incomplete_spans: Vec<SourceSpan>,
    /// The reasons why the other unread values are irrelevant.
    pub(super) irrelevant_reasons: BTreeSet<&'static str>,
}

/// The unread values that have the same key.
#[derive(Clone)]
struct LeftoverGroup {
    first_span: SourceSpan,
    count: usize,
    /// Whether the values are items of a list whose other items were read.
    is_list_item: bool,
}

/// The position of a value in its tree.
#[derive(Clone, Copy)]
struct TreePosition<'a> {
    path: &'a str,
    /// The key of the table that contains `key`. Empty at the top level.
    parent: &'a str,
    /// The key of the value, or of the list that contains it. Empty for the root.
    key: &'a str,
    /// The location of the key, or of the value if it is a list item or the root.
    span: &'a SourceSpan,
    is_list_item: bool,
}

impl ImportLedger {
    /// Registers a parsed file, whose unread settings are reported when the import ends. Reading a clone of a
    /// value counts as reading the value.
    pub(super) fn track(&self, root: &SourceValue, rules: &'static LedgerRules) {
        self.trees.borrow_mut().push((root.clone(), rules));
    }

    /// Returns the settings that the importer never read, and releases the files.
    pub(super) fn close(&self) -> LedgerBalance {
        let mut balance = LedgerBalance::default();
        for (root, rules) in self.trees.take() {
            let position =
                TreePosition { path: "", parent: "", key: "", span: &root.span, is_list_item: false };
            balance.collect_children(&root, position, rules);
        }
        balance
    }
}

impl LedgerBalance {
    /// All occurrences of a key share one warning, and so do the keys of a table that has many unread ones.
    pub(super) fn warnings(&self) -> Vec<Diagnostic> {
        let mut tables: BTreeMap<&str, Vec<(&str, LeftoverGroup)>> = BTreeMap::new();
        for (key, parents) in &self.leftovers {
            if let Some(first) = parents.values().next()
                && parents.len() > MAX_WARNINGS_PER_KEY
            {
                let count = parents.values().map(|group| group.count).sum();
                tables.entry("").or_default().push((key.as_str(), LeftoverGroup { count, ..first.clone() }));
                continue;
            }
            for (parent, group) in parents {
                tables.entry(parent.as_str()).or_default().push((key.as_str(), group.clone()));
            }
        }
        let mut warnings = Vec::new();
        for (parent, groups) in &tables {
            let chunk_len = if groups.len() > MAX_WARNINGS_PER_TABLE { groups.len() } else { 1 };
            warnings.extend(groups.chunks(chunk_len).map(|groups| leftover_warning(parent, groups)));
        }
        warnings
    }

    /// Returns whether any item or entry of `value` needs a warning.
    fn collect_children(
        &mut self,
        value: &SourceValue,
        position: TreePosition<'_>,
        rules: &LedgerRules,
    ) -> bool {
        let mut has_leftovers = false;
        if let SourceContent::List(items) = &value.content {
            for item in items {
                let position = TreePosition { span: &item.span, is_list_item: true, ..position };
                has_leftovers |= self.collect_value(item, position, rules);
            }
        }
        for entry in value.entries() {
            let path = format!("{}/{}", position.path, entry.key);
            let position = TreePosition {
                path: &path,
                parent: position.key,
                key: &entry.key,
                span: &entry.key_span,
                is_list_item: false,
            };
            has_leftovers |= self.collect_value(&entry.value, position, rules);
        }
        has_leftovers
    }

    /// A list or table of which nothing was read counts as one part. Returns whether any part needs a
    /// warning.
    fn collect_value(
        &mut self,
        value: &SourceValue,
        position: TreePosition<'_>,
        rules: &LedgerRules,
    ) -> bool {
        let is_unread = |scalar: &SourceValue| {
            !scalar.is_read() && scalar.peek_text().is_some_and(|text| !rules.unset_values.contains(&text))
        };
        if !value.any_scalar(&is_unread) {
            return false;
        }

        let is_match =
            |patterns: &str| patterns.split_whitespace().any(|glob| matches_glob(position.path, glob));
        if let Some(&(_, reason)) = rules.irrelevant.iter().find(|(patterns, _)| is_match(patterns)) {
            self.irrelevant_reasons.insert(reason);
            return false;
        }

        let mut unread_children = LedgerBalance::default();
        let has_leftovers = if value.is_read() || value.any_scalar(&SourceValue::is_read) {
            self.collect_children(value, position, rules)
        } else if value.peek_text().is_some() || unread_children.collect_children(value, position, rules) {
            let group =
                self.leftovers.entry(position.key.to_owned()).or_default().entry(position.parent.to_owned());
            let group = group.or_insert_with(|| LeftoverGroup {
                first_span: position.span.clone(),
                count: 0,
                is_list_item: position.is_list_item,
            });
            group.count += 1;
            true
        } else {
            self.irrelevant_reasons.append(&mut unread_children.irrelevant_reasons);
            false
        };

        if has_leftovers {
            self.incomplete_spans.extend([position.span.clone(), value.span.clone()]);
        }
        has_leftovers
    }
}

/// `groups` pairs each key with its occurrences, and must not be empty. Values are not quoted, because they
/// may be secrets.
fn leftover_warning(parent: &str, groups: &[(&str, LeftoverGroup)]) -> Diagnostic {
    let (first_key, first) = &groups[0];
    let count: usize = groups.iter().map(|(_, group)| group.count).sum();
    let keys = format_truncated_list(groups.iter().map(|(key, _)| key));
    let location =
        if parent.is_empty() { String::new() } else { format!(" in {}", format_truncated_list([parent])) };
    let subject = match (groups.len(), first.is_list_item) {
        (1, true) if first_key.is_empty() => "a list item is".to_owned(),
        (1, true) => format!("an item of {keys}{location} is"),
        (1, false) => format!("{keys}{location} is"),
        _ => format!("{keys}{location} are"),
    };
    let occurrences = if count > groups.len() { format!(" ({count} occurrences)") } else { String::new() };
    Diagnostic::warning(first.first_span.clone(), format!("{subject} not imported{occurrences}"))
        .with_hint(LEFTOVER_HINT)
        .omitting(count)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use steerdns_config::diagnostic::SourceFile;
    use steerdns_config::foreign::yaml::parse_first_document;

    const RULES: LedgerRules =
        LedgerRules { irrelevant: &[("*/id /owner", "IDs")], unset_values: &["false"] };

    /// Parses the YAML `text`, lets `read` consume parts of it, and returns the warnings about the rest.
    fn leftover_messages(text: &str, read: impl Fn(&SourceValue)) -> Vec<String> {
        let source = Arc::new(SourceFile { path: "a.yaml".into(), text: text.into() });
        let root = parse_first_document(&source).unwrap();
        let ledger = ImportLedger::default();
        ledger.track(&root, &RULES);
        read(&root);
        ledger.close().warnings().into_iter().map(|warning| warning.message).collect()
    }

    #[test]
    fn only_reading_a_value_consumes_it() {
        let messages = leftover_messages("{read: 1, seen: 2, peeked: 3, number: x, flag: maybe}", |root| {
            assert_eq!(root.get_str("read"), Some("1"));
            assert!(root.get("seen").is_some());
            assert_eq!(root.peek_str("peeked"), Some("3"));
            assert_eq!(root.get_number::<u32>("number"), None);
            assert!(!root.is_enabled("flag"));
        });
        assert_eq!(
            messages,
            ["flag", "number", "peeked", "seen"].map(|key| format!("`{key}` is not imported"))
        );
    }

    #[test]
    fn irrelevant_and_unset_values_get_no_warning() {
        let text = "{owner: {name: a}, off: false, empty: [], nested: {id: 7}, other: {owner: b}}";
        assert_eq!(leftover_messages(text, |_| {}), ["`other` is not imported"]);
    }

    #[test]
    fn many_records_share_one_warning() {
        let text = format!("records:\n{}", "- {name: a, color: red}\n".repeat(10_000));
        let messages = leftover_messages(&text, |root| {
            let records = root.get("records").unwrap().elements();
            assert!(records.iter().all(|record| record.get_str("name").is_some()));
        });
        assert_eq!(messages, ["`color` in `records` is not imported (10000 occurrences)"]);
        let text: String = (0..100).map(|number| format!("name{number}: {{ttl: 1, color: red}}\n")).collect();
        let messages = leftover_messages(&text, |root| {
            assert!(root.entries().iter().all(|entry| entry.value.get_str("ttl").is_some()));
        });
        assert_eq!(messages, ["`color` is not imported (100 occurrences)"]);
        let text: String = (0..100).map(|number| format!("key{number}: 1\n")).collect();
        let messages = leftover_messages(&text, |_| {});
        assert!(
            matches!(&messages[..], [only] if only.ends_with("and 94 more are not imported")),
            "{messages:?}"
        );
    }

    #[test]
    fn each_use_of_a_yaml_anchor_is_tracked_separately() {
        let messages = leftover_messages("a: &x {ttl: 1}\nb: *x\n", |root| root.get("a").unwrap().consume());
        assert_eq!(messages, ["`b` is not imported"]);
    }
}
