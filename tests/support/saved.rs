//! Files in a real directory, saved as people save them, and what a load says about them.

use std::fs;
use std::path::PathBuf;

use steerdns::files::diagnostic::render::{self, DiagnosticFormat};
use steerdns::files::diagnostic::{Diagnostic, Severity};
use steerdns::io::load::{ConfigLoader, LoadedConfig};
use tempfile::TempDir;

/// The first three lines of a valid zone.
pub const HEAD: &str = "$TTL 1h\n@ SOA ns1.example.net. host.example.net. 1 2 3 4 5\n@ NS ns1.example.net.\n";

/// A directory with steerdns.toml and the zone example.com.
pub struct Saved(TempDir);

impl Saved {
    /// `server` is added to steerdns.toml.
    pub fn new(server: &str) -> Saved {
        let saved = Saved(tempfile::tempdir().unwrap());
        saved.put("steerdns.toml", format!("listen = [\"127.0.0.1:0\"]\n{server}"));
        saved.put("zones/example.com.zone", HEAD);
        saved
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn put(&self, name: &str, octets: impl AsRef<[u8]>) -> &Saved {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), octets).unwrap();
        self
    }

    pub fn load(&self) -> Result<LoadedConfig, Vec<Diagnostic>> {
        ConfigLoader::new(&self.path("steerdns.toml")).load()
    }

    /// The gravest issue, and all of them one a line, with paths within the directory.
    pub fn said(&self) -> (Option<Severity>, String) {
        let issues = self.load().map_or_else(|issues| issues, |loaded| loaded.diagnostics);
        let lines = render::render_diagnostics(&issues, DiagnosticFormat::Short)
            .replace(&format!("{}/", self.0.path().display()), "");
        (issues.iter().map(|issue| issue.severity).max(), lines)
    }

    /// Asserts that there is one issue, of this severity and with these words.
    #[track_caller]
    pub fn says(&self, severity: Severity, words: &str) {
        let (gravest, said) = self.said();
        assert!(
            gravest == Some(severity) && said.lines().count() == 1 && said.contains(words),
            "no {severity:?} with «{words}»:\n{said}"
        );
    }

    #[track_caller]
    pub fn says_nothing(&self) {
        assert_eq!(self.said().1, "");
    }
}
