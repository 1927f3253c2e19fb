//! Collects the license texts of all libraries compiled into steerdns, which must be distributed with it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use serde_json::Value;

/// The prefixes of license file names, in lowercase.
const LICENSE_FILE_PREFIXES: [&str; 6] =
    ["license", "licence", "copying", "copyright", "notice", "unlicense"];

/// Returns one document with each distinct license text, preceded by the libraries that use it.
pub(crate) fn collect_license_texts() -> io::Result<String> {
    let rustc = command_stdout("rustc", &["--version", "--verbose"])?;
    let host = rustc.lines().find_map(|line| line.strip_prefix("host: ")).unwrap_or_default();
    let metadata = ["metadata", "--locked", "--format-version", "1", "--filter-platform", host];
    let metadata: Value = serde_json::from_str(&command_stdout("cargo", &metadata)?)?;
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let linked = linked_package_ids(&metadata);
    // The crates of this workspace have no `source`.
    let is_third_party =
        |package: &&Value| linked.contains(json_str(&package["id"])) && !package["source"].is_null();
    for package in json_items(&metadata["packages"]).filter(is_third_party) {
        let name = format!(
            "{} {} ({})",
            json_str(&package["name"]),
            json_str(&package["version"]),
            json_str(&package["license"])
        );
        let directory = Path::new(json_str(&package["manifest_path"])).parent().unwrap_or(Path::new("/"));
        let mut found = false;
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let file = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
            if path.is_file() && LICENSE_FILE_PREFIXES.iter().any(|prefix| file.starts_with(prefix)) {
                texts.entry(fs::read_to_string(&path)?.trim().to_owned()).or_default().insert(name.clone());
                found = true;
            }
        }
        if !found {
            texts.entry("(No license text is included.)".into()).or_default().insert(name);
        }
    }
    let format_section = |(text, names): (&String, &BTreeSet<String>)| {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        format!("{}\n\n{text}\n\n{}\n\n", names.join("\n"), "-".repeat(80))
    };
    Ok(texts.iter().map(format_section).collect())
}

/// Runs a program and returns its standard output. If it fails, the error contains its standard error.
fn command_stdout(program: &str, args: &[&str]) -> io::Result<String> {
    let output = Command::new(program).args(args).output()?;
    match output.status.success() {
        true => String::from_utf8(output.stdout).map_err(io::Error::other),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned())),
    }
}

/// Returns the IDs of all direct and transitive dependencies in the output of `cargo metadata`, excluding
/// build and dev dependencies.
fn linked_package_ids(metadata: &Value) -> BTreeSet<&str> {
    let nodes: BTreeMap<&str, &Value> =
        json_items(&metadata["resolve"]["nodes"]).map(|node| (json_str(&node["id"]), node)).collect();
    let is_steerdns = |package: &&Value| package["name"] == "steerdns";
    let root_id = json_items(&metadata["packages"]).find(is_steerdns).map(|package| json_str(&package["id"]));
    let (mut found, mut pending) = (BTreeSet::new(), Vec::from_iter(root_id));
    while let Some(id) = pending.pop() {
        let needed = json_items(&nodes[id]["deps"])
            .filter(|dep| json_items(&dep["dep_kinds"]).any(|kind| kind["kind"].is_null()));
        pending.extend(needed.map(|dep| json_str(&dep["pkg"])).filter(|id| found.insert(*id)));
    }
    found
}

/// Iterates over a JSON array. Any other value yields nothing.
fn json_items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns a JSON string, or `""` for any other value.
fn json_str(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
