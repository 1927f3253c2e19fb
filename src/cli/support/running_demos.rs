//! Finds the directories of running demos, for commands in other terminals.
//!
//! ```text
//! /tmp/steerdns-demo-1000/     one directory for each user ID, accessible only to that user
//!   1/steerdns.toml            the first demo's `--config`, with zones/ and geoip/ next to it
//!   1/state/control.sock       that demo's control socket
//! ```

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use steerdns_io::admin::control;

/// The name and text of the example steerdns.toml.
pub(crate) const EXAMPLE_CONFIG: (&str, &str) = ("steerdns.toml", include_str!("../../../steerdns.toml"));

/// Returns the steerdns.toml of each demo that this user is running, ordered by directory number.
pub(crate) fn running_demo_configs() -> Vec<PathBuf> {
    let root = demo_root();
    // In a directory that other users can write to, the server could be theirs.
    let dirs = if is_private_dir(&root) { list_demo_dirs(&root) } else { Vec::new() };
    dirs.iter()
        .filter(|dir| control::is_server_reachable(&demo_state_dir(dir)))
        .map(|dir| demo_config_path(dir))
        .collect()
}

/// Returns whether `config` is the unmodified example steerdns.toml, as in a checkout of the repository.
pub(crate) fn is_example_config(config: &Path) -> bool {
    fs::read(config).is_ok_and(|bytes| bytes == EXAMPLE_CONFIG.1.as_bytes())
}

pub(crate) fn demo_root() -> PathBuf {
    std::env::temp_dir().join(format!("steerdns-demo-{}", rustix::process::geteuid().as_raw()))
}

/// Returns whether `directory` is a real directory, not a symlink, that only this user can access.
pub(crate) fn is_private_dir(directory: &Path) -> bool {
    fs::symlink_metadata(directory).is_ok_and(|metadata| {
        metadata.is_dir()
            && metadata.uid() == rustix::process::geteuid().as_raw()
            && metadata.mode() & 0o077 == 0
    })
}

/// Returns the numbered subdirectories of `root`, in order.
pub(crate) fn list_demo_dirs(root: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let mut dirs: Vec<(u32, PathBuf)> =
        entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()))).collect();
    dirs.sort();
    dirs.into_iter().map(|(_, dir)| dir).collect()
}

pub(crate) fn demo_config_path(dir: &Path) -> PathBuf {
    dir.join(EXAMPLE_CONFIG.0)
}

/// Returns a demo's state directory, as set in the example steerdns.toml.
pub(crate) fn demo_state_dir(dir: &Path) -> PathBuf {
    dir.join("state")
}
