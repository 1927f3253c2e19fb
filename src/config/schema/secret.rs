//! Determines which keys may contain secrets, so that syntax errors and source excerpts can redact their
//! values.

use super::file::FILES;
use super::key::{TableSchema, ValueType};

/// Returns whether a configuration key called `name` may contain a secret in any TOML table of any file, or
/// `None` if there is no such key.
pub(crate) fn is_secret_key(name: &str) -> Option<bool> {
    let mut flags = Vec::new();
    FILES.iter().for_each(|file| collect_secret_flags(file.root, name, &mut flags));
    flags.into_iter().reduce(|a, b| a || b)
}

pub(crate) fn is_root_key(name: &str) -> bool {
    FILES.iter().any(|file| file.root.all_keys().any(|key| key.name == name))
}

/// Returns whether the value at `path`, a key path from the root of a file, may be a secret. An unknown key
/// may be a typo, so it counts as secret in any table that has secrets.
pub(crate) fn is_secret_path(path: &[&str]) -> bool {
    let Some(first) = path.first() else { return false };
    let mut files = FILES.iter().filter(|file| file.root.all_keys().any(|key| key.name == *first)).peekable();
    files.peek().is_none() || files.any(|file| is_secret_path_in_table(file.root, path))
}

fn is_secret_path_in_table(table: &'static TableSchema, path: &[&str]) -> bool {
    let Some((name, rest)) = path.split_first() else { return false };
    let mut keys = table.all_keys().filter(|key| key.name == *name).peekable();
    match keys.peek() {
        Some(_) => keys.any(|key| is_secret_path_in_value(&key.value_type, rest)),
        None => {
            // Most of a cluster's keys are public, so its inventories do not hide a typo such as `plase`.
            let mut keys = table.all_keys().filter(|key| !matches!(key.name, "inventory" | "roles"));
            path.iter().any(|name| is_secret_key(name) == Some(true))
                || keys.any(|key| has_nested_secrets(&key.value_type))
        }
    }
}

fn is_secret_path_in_value(value_type: &'static ValueType, path: &[&str]) -> bool {
    match value_type {
        _ if value_type.may_contain_secret() => true,
        ValueType::Table(table) => is_secret_path_in_table(table, path),
        ValueType::Map(_, element) => {
            path.split_first().is_some_and(|(_, rest)| is_secret_path_in_value(element, rest))
        }
        ValueType::List(element) | ValueType::NonEmptyList(element) => is_secret_path_in_value(element, path),
        ValueType::AnyOf(value_types) => {
            value_types.iter().any(|value_type| is_secret_path_in_value(value_type, path))
        }
        _ => false,
    }
}

fn has_nested_secrets(value_type: &'static ValueType) -> bool {
    let mut keys = value_type.nested_tables().into_iter().flat_map(|table| table.all_keys());
    value_type.may_contain_secret() || keys.any(|key| has_nested_secrets(&key.value_type))
}

/// For each key called `name` at any depth, appends to `flags` whether it may contain a secret.
fn collect_secret_flags(table: &'static TableSchema, name: &str, flags: &mut Vec<bool>) {
    for key in table.all_keys() {
        if key.name == name {
            flags.push(key.value_type.may_contain_secret());
        }
        for nested in key.value_type.nested_tables() {
            collect_secret_flags(nested, name, flags);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_secret_key;

    #[test]
    fn key_that_is_secret_in_any_table_is_secret_everywhere() {
        assert_eq!(["kind", "port", "path"].map(is_secret_key), [Some(false); 3]);
        let secrets = ["secret", "token", "headers", "command", "url", "repository"];
        assert_eq!(secrets.map(is_secret_key), [Some(true); 6]);
        assert_eq!(["secert", "sin-1", ""].map(is_secret_key), [None; 3]);
    }
}
