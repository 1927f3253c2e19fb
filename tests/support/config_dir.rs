//! Writes configuration files to a temporary directory, and checks the diagnostics from loading them.

use std::fs;
use std::path::PathBuf;

use steerdns_config::diagnostic::render::{self, DiagnosticFormat};
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_io::load::{ConfigLoader, LoadedConfig};
use tempfile::TempDir;

/// The first three lines of a valid zone.
pub const ZONE_HEADER: &str =
    "$TTL 1h\n@ SOA ns1.example.net. host.example.net. 1 2 3 4 5\n@ NS ns1.example.net.\n";

/// A temporary directory with steerdns.toml and the zone example.com.
pub struct ConfigDir(TempDir);

impl ConfigDir {
    /// Creates a minimal valid configuration, with `server_toml` appended to steerdns.toml.
    pub fn new(server_toml: &str) -> ConfigDir {
        let dir = ConfigDir(tempfile::tempdir().unwrap());
        dir.write_file("steerdns.toml", format!("listen = [\"127.0.0.1:0\"]\n{server_toml}"));
        dir.write_file("zones/example.com.zone", ZONE_HEADER);
        dir
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Writes a file, creating its parent directories. `name` is relative to the configuration directory.
    pub fn write_file(&self, name: &str, contents: impl AsRef<[u8]>) -> &ConfigDir {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), contents).unwrap();
        self
    }

    /// Loads the configuration from disk.
    pub fn load(&self) -> Result<LoadedConfig, Vec<Diagnostic>> {
        ConfigLoader::new(&self.path("steerdns.toml")).load()
    }

    /// Loads the configuration. Returns the highest severity, and all diagnostics, one per line, with
    /// relative paths.
    pub fn load_diagnostics(&self) -> (Option<Severity>, String) {
        let diagnostics = self.load().map_or_else(|diagnostics| diagnostics, |loaded| loaded.diagnostics);
        let lines = render::render_diagnostics(&diagnostics, DiagnosticFormat::Short)
            .replace(&format!("{}/", self.0.path().display()), "");
        (diagnostics.iter().map(|diagnostic| diagnostic.severity).max(), lines)
    }

    /// Asserts that loading produces exactly one diagnostic, which has this severity and contains `expected`.
    #[track_caller]
    pub fn assert_diagnostic(&self, severity: Severity, expected: &str) {
        let (max_severity, output) = self.load_diagnostics();
        assert!(
            max_severity == Some(severity) && output.lines().count() == 1 && output.contains(expected),
            "expected exactly one {severity:?} containing {expected:?}, found:\n{output}"
        );
    }

    #[track_caller]
    pub fn assert_no_diagnostics(&self) {
        assert_eq!(self.load_diagnostics().1, "");
    }
}
