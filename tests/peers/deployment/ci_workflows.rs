//! Tests the workflows in packaging/ci: the Git hosts' schemas and linters accept them, and their jobs behave
//! as packaging/ci/README.md describes.

use std::fs;
use std::process::Command;

use crate::support::countries;
use crate::support::programs::{are_installed, assert_succeeds, find_conda_programs};

const MANIFEST_DIR: &str = env!("CARGO_MANIFEST_DIR");
const PYTHON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/python/bin/python");
const CHECK_JSONSCHEMA: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/python/bin/check-jsonschema");

#[test]
fn workflows_match_the_github_and_gitlab_schemas() {
    if !are_installed(&[CHECK_JSONSCHEMA]) {
        return;
    }
    for (schema, file) in [("vendor.github-workflows", "github.yml"), ("vendor.gitlab-ci", "gitlab.yml")] {
        let path = format!("{MANIFEST_DIR}/packaging/ci/{file}");
        assert_succeeds(Command::new(CHECK_JSONSCHEMA).args(["--builtin-schema", schema, &path]));
    }
}

#[test]
fn workflow_and_its_script_pass_the_linters() {
    let Some([actionlint, shellcheck]) = find_conda_programs(["actionlint", "shellcheck"]) else { return };
    let workflow = format!("{MANIFEST_DIR}/packaging/ci/github.yml");
    assert_succeeds(Command::new(actionlint).args(["-shellcheck", &shellcheck, &workflow]));
    assert_succeeds(Command::new(shellcheck).arg(format!("{MANIFEST_DIR}/packaging/ci/steerdns-review")));
}

#[test]
fn release_workflow_rejects_a_tag_that_differs_from_the_version() {
    let workflow = include_str!("../../../.github/workflows/ci.yml");
    let step = workflow.split("\n      - ").find(|step| step.starts_with("name: Compare the tag")).unwrap();
    let script = step.split_once("run: |").unwrap().1;
    let is_accepted = |tag: &str| {
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", script]).current_dir(MANIFEST_DIR).env("GITHUB_REF_NAME", tag);
        bash.output().unwrap().status.success()
    };
    let version = env!("CARGO_PKG_VERSION");
    assert!(is_accepted(version) && is_accepted(&format!("v{version}")));
    assert!(!is_accepted(&format!("v{version}1")));
}

#[test]
fn the_jobs_review_pull_requests_and_keep_one_comment() {
    // check-jsonschema is installed together with the modules that the script imports.
    if !are_installed(&[CHECK_JSONSCHEMA, "/bin/busybox", "/usr/bin/curl", "/usr/bin/jq"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let database = dir.path().join(countries::DATABASE_FILE);
    fs::write(&database, countries::build_database()).unwrap();
    let script = format!("{MANIFEST_DIR}/tests/peers/deployment/review.py");
    assert_succeeds(
        Command::new(PYTHON).args([&script, env!("CARGO_BIN_EXE_steerdns")]).env("COUNTRIES", database),
    );
}
