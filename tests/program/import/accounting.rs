//! The property that every importer must have: an unknown key or record, added anywhere in a valid source,
//! produces a diagnostic.

use std::collections::BTreeSet;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use serde_json::{Value as Json, json};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_import::{ImportFormat, ImportOutput};

use super::import_in_memory;

/// The maximum number of changed sources that one call imports, unless `STEERDNS_LONG` is set.
const MAX_IMPORTS: usize = 40;

/// A source file with one addition.
pub(super) struct SourceAddition {
    /// Where the addition is, for failure messages.
    pub(super) location: String,
    pub(super) text: String,
}

/// Asserts that importing fails, or produces a new diagnostic, whenever the file `name` among `files` is
/// replaced by one of `additions`. `files` are (name, content) pairs, and must import successfully.
#[track_caller]
pub(super) fn assert_additions_are_reported(
    format: ImportFormat,
    files: &[(&str, &str)],
    name: &str,
    additions: &[SourceAddition],
) {
    let messages = |diagnostics: Vec<Diagnostic>| -> BTreeSet<String> {
        diagnostics.into_iter().map(|diagnostic| diagnostic.message).collect()
    };
    let original = messages(import_in_memory(format, files).expect("the source is valid").diagnostics);
    assert!(
        !additions.is_empty() && files.iter().any(|(file, _)| *file == name),
        "nothing to add to `{name}`"
    );
    let is_long = std::env::var_os("STEERDNS_LONG").is_some();
    let step = if is_long { 1 } else { additions.len().div_ceil(MAX_IMPORTS) };
    let mut silent = Vec::new();
    for addition in additions.iter().step_by(step) {
        let changed: Vec<(&str, &str)> = files
            .iter()
            .map(|&(file, text)| (file, if file == name { addition.text.as_str() } else { text }))
            .collect();
        let (Ok(ImportOutput { diagnostics, .. }) | Err(diagnostics)) = import_in_memory(format, &changed);
        if messages(diagnostics).is_subset(&original) {
            silent.push(&addition.location);
        }
    }
    assert!(silent.is_empty(), "additions to `{name}` that produced no diagnostic: {silent:#?}");
}

/// Returns one copy of the JSON `text` for each object in it, with an unknown key, and one for each array,
/// with an unknown item. Skips the values whose JSON pointer contains one of `exempt`, such as `/tags`.
pub(super) fn json_additions(text: &str, exempt: &[&str]) -> Vec<SourceAddition> {
    let root: Json = serde_json::from_str(text).unwrap();
    let (mut runner, mut additions) = (TestRunner::deterministic(), Vec::new());
    let mut pending = vec![String::new()];
    while let Some(pointer) = pending.pop() {
        if exempt.iter().any(|part| pointer.contains(part)) {
            continue;
        }
        let (key, mut changed) = (unknown_key(&mut runner), root.clone());
        let values = [json!("text"), json!(7), json!(true), json!(["text"]), json!({ "nested": "text" })];
        match changed.pointer_mut(&pointer).unwrap() {
            Json::Object(table) => {
                let escape = |key: &String| key.replace('~', "~0").replace('/', "~1");
                pending.extend(table.keys().map(|key| format!("{pointer}/{}", escape(key))));
                table.insert(key, values[additions.len() % values.len()].clone());
            }
            Json::Array(items) => {
                pending.extend((0..items.len()).map(|index| format!("{pointer}/{index}")));
                items.push(Json::Object([(key, json!("text"))].into_iter().collect()));
            }
            _ => continue,
        }
        additions.push(SourceAddition {
            location: pointer,
            text: serde_json::to_string_pretty(&changed).unwrap(),
        });
    }
    additions
}

/// Returns one copy of `text` for each of its non-empty lines, with `template` inserted before that line at
/// the same indentation. `KEY` in `template` is replaced by an unknown key.
pub(super) fn line_additions(text: &str, template: &str) -> Vec<SourceAddition> {
    let (mut runner, mut additions, mut offset) = (TestRunner::deterministic(), Vec::new(), 0);
    for line in text.split_inclusive('\n') {
        if !line.trim().is_empty() {
            let indentation = &line[..line.len() - line.trim_start().len()];
            let added = template.replace("KEY", &unknown_key(&mut runner));
            additions.push(SourceAddition {
                location: format!("before `{}`", line.trim()),
                text: format!("{}{indentation}{added}\n{}", &text[..offset], &text[offset..]),
            });
        }
        offset += line.len();
    }
    additions
}

/// Generates a key that no source format defines.
fn unknown_key(runner: &mut TestRunner) -> String {
    "zq[a-z]{3,10}".new_tree(runner).unwrap().current()
}
