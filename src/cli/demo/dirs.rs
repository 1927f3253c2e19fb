//! Creates and removes the [directory](crate::cli::support::running_demos) of a demo.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use super::learn::{self, CARRIER_GEOFEED};
use crate::cli::support::running_demos::{
    EXAMPLE_CONFIG, demo_config_path, demo_root, demo_state_dir, is_private_dir, list_demo_dirs,
};
use steerdns_io::admin::control;

/// The example configuration that ships in the repository.
const EXAMPLE_FILES: [(&str, &str); 5] = [
    EXAMPLE_CONFIG,
    ("zones/clusters.toml", include_str!("../../../zones/clusters.toml")),
    ("zones/live.example.com.toml", include_str!("../../../zones/live.example.com.toml")),
    ("zones/live.example.com.zone", include_str!("../../../zones/live.example.com.zone")),
    ("geoip/rtt.csv", include_str!("../../../geoip/rtt.csv")),
];

/// The file, the anchor text, and the text to insert after it. These add a carrier for `learn` and cluster
/// names for the player.
const INSERTIONS: [(&str, &str, &str); 2] = [
    ("steerdns.toml", "\n[geoip]\n", "geofeeds = [\"geoip/carrier.csv\"]\n"),
    ("zones/live.example.com.toml", "", "expose = { names = \"clusters\", role = \"edge\" }\n\n"),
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
            let appended = if name == EXAMPLE_CONFIG.0 { EXTRA_CONFIG } else { "" };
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

/// Returns whether a demo's control socket exists but nothing listens on it. A demo that is still starting
/// has no socket yet.
fn has_crashed(dir: &Path) -> bool {
    let connected = UnixStream::connect(control::socket_path(&demo_state_dir(dir)));
    connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}
