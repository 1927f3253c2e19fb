//! Tests that every file that states the version has the one in `Cargo.toml`.

use steerdns_core::authority::plan::input::VERSION;

use crate::support::read_repo_file;

const PACKAGE_VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn crates_manifests_and_documents_have_the_same_version() {
    assert_eq!(VERSION, format!("steerdns {PACKAGE_VERSION}"));

    // Each file, and the text before and after the first version in it.
    for (path, before, after) in [
        ("CHANGELOG.md", "\n## ", "\n"),
        ("docs/formats.md", "such as `steerdns/", "`"),
        ("docs/upgrades.md", "./steerdns_", "-1_"),
        ("packaging/kubernetes/fleet/statefulset.yaml", "image: steerdns:", "\n"),
        ("packaging/kubernetes/load-balancer/daemonset.yaml", "image: steerdns:", "\n"),
        ("src/io/admin/routes/openapi.json", "\"version\": \"", "\""),
    ] {
        let text = read_repo_file(path);
        let found = text.split(before).nth(1).and_then(|rest| rest.split(after).next());
        assert_eq!(found, Some(PACKAGE_VERSION), "{path}");
    }
}

#[test]
fn changelog_starts_with_the_steps_from_the_previous_version() {
    let changelog = read_repo_file("CHANGELOG.md");
    let previous = changelog.lines().filter_map(|line| line.strip_prefix("## ")).nth(1);

    assert_eq!(changelog.lines().find_map(|line| line.strip_prefix("### Upgrading from ")), previous);
}
