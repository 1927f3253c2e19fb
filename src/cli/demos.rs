//! Demos that run on this machine: each has its files in a directory where commands in other terminals find them.
//!
//! ```text
//! /tmp/steerdns-demo-1000/     one directory a user, by number: nobody else may enter it
//!   1/steerdns.toml            the first demo's file, as `--config` takes it, and zones/ and geoip/ beside it
//!   1/state/control.sock       where that demo takes commands
//! ```
#![allow(clippy::disallowed_methods)] // A shell: it writes the demo's files.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use super::demo_learn::{self, CARRIER};
use crate::io::admin::control;

/// The example world, as the repository ships it.
const FILES: [(&str, &str); 5] = [
    ("steerdns.toml", include_str!("../../steerdns.toml")),
    ("zones/clusters.toml", include_str!("../../zones/clusters.toml")),
    ("zones/live.example.com.toml", include_str!("../../zones/live.example.com.toml")),
    ("zones/live.example.com.zone", include_str!("../../zones/live.example.com.zone")),
    ("geoip/rtt.csv", include_str!("../../geoip/rtt.csv")),
];

/// What the demo inserts into these files, and after which text: a carrier for `learn`, and names of clusters for its player.
const INSERTED: [(&str, &str, &str); 2] = [
    ("steerdns.toml", "\n[geoip]\n", "geofeeds = [\"geoip/carrier.csv\"]\n"),
    ("zones/live.example.com.toml", "", "expose = { names = \"clusters\", check = \"edge\" }\n\n"),
];

/// What the demo appends to steerdns.toml: reloads of changed files, and a listener for its player.
const APPENDED: &str = "\n[reload]\nwatch = true\n[https]\nlisten = [\"127.0.0.1:0\"]\nproxies = [\"127.0.0.1\"]\ndrain = \"10s\"\n";

/// The directory of a demo, deleted when it ends.
#[derive(Debug)]
pub(super) struct Home(PathBuf);

impl Home {
    /// Writes the example's files into a new directory, and removes those of demos that crashed.
    ///
    /// # Errors
    /// A sentence: the files cannot be written, or other users may enter the directory of all demos.
    pub(super) fn make() -> Result<Home, String> {
        let top = top();
        let cannot =
            |error: io::Error| format!("the demo's files cannot be written to `{}`: {error}", top.display());
        match DirBuilder::new().mode(0o700).create(&top) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(cannot(error)),
            _ if !is_private(&top) => {
                return Err(format!(
                    "`{}` is not a directory of this user alone: remove it, or set TMPDIR to another directory, here and where you type commands",
                    top.display()
                ));
            }
            _ => {}
        }
        for home in homes(&top).into_iter().filter(|home| has_crashed(home)) {
            let _ = fs::remove_dir_all(home);
        }
        let mut number = 1;
        let home = loop {
            let home = top.join(number.to_string());
            match fs::create_dir(&home) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
                made => break made.map(|()| Home(home)).map_err(cannot)?,
            }
        };
        let log = demo_learn::log();
        for (name, text) in FILES.into_iter().chain([("geoip/carrier.csv", CARRIER), ("viewers.log", &log)]) {
            let path = home.0.join(name);
            let inserted = INSERTED.iter().find(|(file, ..)| *file == name);
            let (_, after, inserted) = inserted.copied().unwrap_or_default();
            let text = text.replacen(after, &[after, inserted].concat(), 1);
            let appended = if name == FILES[0].0 { APPENDED } else { "" };
            let made = path.parent().map_or(Ok(()), fs::create_dir_all);
            made.and_then(|()| fs::write(&path, text + appended)).map_err(cannot)?;
        }
        Ok(home)
    }

    /// The demo's steerdns.toml.
    pub(super) fn config(&self) -> PathBuf {
        config(&self.0)
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The steerdns.toml of each running demo of this user, by the numbers of their directories.
pub(super) fn running() -> Vec<PathBuf> {
    let top = top();
    // In a directory that others can write to, the server could be theirs.
    let homes = if is_private(&top) { homes(&top) } else { Vec::new() };
    homes.iter().filter(|home| control::is_server_reachable(&state(home))).map(|home| config(home)).collect()
}

/// Whether a file is the example's steerdns.toml, as in a checkout of the repository.
pub(super) fn is_example(config: &Path) -> bool {
    fs::read(config).is_ok_and(|octets| octets == FILES[0].1.as_bytes())
}

/// The directory of all demos of this user.
fn top() -> PathBuf {
    std::env::temp_dir().join(format!("steerdns-demo-{}", rustix::process::geteuid().as_raw()))
}

/// Whether this is a directory, and no link, that only this user can enter.
fn is_private(directory: &Path) -> bool {
    fs::symlink_metadata(directory).is_ok_and(|about| {
        about.is_dir() && about.uid() == rustix::process::geteuid().as_raw() && about.mode() & 0o077 == 0
    })
}

/// The directories of demos, by their numbers.
fn homes(top: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(top).into_iter().flatten().flatten();
    let mut homes: Vec<(u32, PathBuf)> =
        entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()))).collect();
    homes.sort();
    homes.into_iter().map(|(_, home)| home).collect()
}

/// Whether the control socket is there and nothing listens on it. A demo that is starting has none yet.
fn has_crashed(home: &Path) -> bool {
    let connected = UnixStream::connect(control::socket_path(&state(home)));
    connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

fn config(home: &Path) -> PathBuf {
    home.join(FILES[0].0)
}

/// The state directory that the example's steerdns.toml names.
fn state(home: &Path) -> PathBuf {
    home.join("state")
}
