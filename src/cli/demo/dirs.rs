//! Manages the directories of running demos, so that commands in other terminals can find them.
//!
//! ```text
//! /tmp/steerdns-demo-1000/     one directory for each user ID, accessible only to that user
//!   1/steerdns.toml            the first demo's `--config`, with zones/ and geoip/ next to it
//!   1/state/control.sock       that demo's control socket
//! ```
#![allow(clippy::disallowed_methods)] // I/O layer: writes the demo's files.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use super::learn::{self, CARRIER_GEOFEED};
use steerdns_io::admin::control;

/// The example configuration that ships in the repository.
const EXAMPLE_FILES: [(&str, &str); 5] = [
    ("steerdns.toml", include_str!("../../../steerdns.toml")),
    ("zones/clusters.toml", include_str!("../../../zones/clusters.toml")),
    ("zones/live.example.com.toml", include_str!("../../../zones/live.example.com.toml")),
    ("zones/live.example.com.zone", include_str!("../../../zones/live.example.com.zone")),
    ("geoip/rtt.csv", include_str!("../../../geoip/rtt.csv")),
];

/// The file, the anchor text, and the text to insert after it. These add a carrier for `learn` and cluster
/// names for the player.
const INSERTIONS: [(&str, &str, &str); 2] = [
    ("steerdns.toml", "\n[geoip]\n", "geofeeds = [\"geoip/carrier.csv\"]\n"),
    ("zones/live.example.com.toml", "", "expose = { names = \"clusters\", check = \"edge\" }\n\n"),
];

/// Appended to steerdns.toml to enable automatic reloads and a listener for the player.
const EXTRA_CONFIG: &str = "\n[reload]\nwatch = true\n[https]\nlisten = [\"127.0.0.1:0\"]\nproxies = [\"127.0.0.1\"]\ndrain = \"10s\"\n";

/// A demo's directory, which is deleted on drop.
#[derive(Debug)]
pub(crate) struct DemoDir(PathBuf);

impl DemoDir {
    /// Writes the example configuration to a new directory, and removes those of crashed demos. Fails if
    /// other users can access their parent directory.
    pub(crate) fn create() -> Result<DemoDir, String> {
        let root = demo_root();
        let write_error =
            |error: io::Error| format!("cannot write the demo files to `{}`: {error}", root.display());
        match DirBuilder::new().mode(0o700).create(&root) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(write_error(error)),
            _ if !is_private_dir(&root) => {
                return Err(format!(
                    "`{}` is not a private directory owned by the current user: remove it, or set TMPDIR to \
                     another directory in every terminal that you use for the demo",
                    root.display()
                ));
            }
            _ => {}
        }
        for dir in list_demo_dirs(&root).into_iter().filter(|dir| has_crashed(dir)) {
            let _ = fs::remove_dir_all(dir);
        }
        let mut number = 1;
        let dir = loop {
            let dir = root.join(number.to_string());
            match fs::create_dir(&dir) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
                created => break created.map(|()| DemoDir(dir)).map_err(write_error)?,
            }
        };
        let log = learn::generate_access_log();
        for (name, text) in
            EXAMPLE_FILES.into_iter().chain([("geoip/carrier.csv", CARRIER_GEOFEED), ("access.log", &log)])
        {
            let path = dir.0.join(name);
            let inserted = INSERTIONS.iter().find(|(file, ..)| *file == name);
            let (_, anchor, inserted) = inserted.copied().unwrap_or_default();
            let text = text.replacen(anchor, &[anchor, inserted].concat(), 1);
            let appended = if name == EXAMPLE_FILES[0].0 { EXTRA_CONFIG } else { "" };
            let created = path.parent().map_or(Ok(()), fs::create_dir_all);
            created.and_then(|()| fs::write(&path, text + appended)).map_err(write_error)?;
        }
        Ok(dir)
    }

    pub(crate) fn config_path(&self) -> PathBuf {
        demo_config_path(&self.0)
    }
}

impl Drop for DemoDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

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
    fs::read(config).is_ok_and(|bytes| bytes == EXAMPLE_FILES[0].1.as_bytes())
}

fn demo_root() -> PathBuf {
    std::env::temp_dir().join(format!("steerdns-demo-{}", rustix::process::geteuid().as_raw()))
}

/// Returns whether `directory` is a real directory, not a symlink, that only this user can access.
fn is_private_dir(directory: &Path) -> bool {
    fs::symlink_metadata(directory).is_ok_and(|metadata| {
        metadata.is_dir()
            && metadata.uid() == rustix::process::geteuid().as_raw()
            && metadata.mode() & 0o077 == 0
    })
}

/// Returns the numbered subdirectories of `root`, in order.
fn list_demo_dirs(root: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let mut dirs: Vec<(u32, PathBuf)> =
        entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()))).collect();
    dirs.sort();
    dirs.into_iter().map(|(_, dir)| dir).collect()
}

/// Returns whether a demo's control socket exists but nothing listens on it. A demo that is still starting
/// has no socket yet.
fn has_crashed(dir: &Path) -> bool {
    let connected = UnixStream::connect(control::socket_path(&demo_state_dir(dir)));
    connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

fn demo_config_path(dir: &Path) -> PathBuf {
    dir.join(EXAMPLE_FILES[0].0)
}

/// Returns a demo's state directory, as set in the example steerdns.toml.
fn demo_state_dir(dir: &Path) -> PathBuf {
    dir.join("state")
}
