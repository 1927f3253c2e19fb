//! Machine-independent paths of the files in a backup, and their names in the archive.

/// The state directory that packages use. A restore may always write there, wherever steerdns.toml is.
pub(super) const PACKAGED_STATE_DIR: &str = "/var/lib/steerdns";

/// The location of a file in a backup, relative to one of the server's directories. The path has no `..`, no
/// root, and nothing under `.git`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(super) enum EntryPath {
    /// steerdns.toml, under any name.
    #[display("steerdns.toml")]
    Config,
    /// Under the directory of steerdns.toml.
    #[display("beside/{_0}")]
    ConfigDir(String),
    /// Under the state directory.
    #[display("state/{_0}")]
    StateDir(String),
    /// In the git working copy of a commit: the commit ID and the path.
    #[display("tree/{_0}/{_1}")]
    WorkingCopy(String, String),
    /// Elsewhere on the machine, relative to `/`.
    #[display("machine/{_0}")]
    Absolute(String),
}

impl EntryPath {
    /// Parses an untrusted name such as `state/NAME`. Returns `None` if it is invalid or unsafe.
    pub(super) fn parse(name: &str) -> Option<EntryPath> {
        let entry_path = match name.split_once('/') {
            None if name == "steerdns.toml" => return Some(EntryPath::Config),
            Some(("beside", rest)) => EntryPath::ConfigDir(safe_relative_path(rest)?),
            Some(("state", rest)) => EntryPath::StateDir(safe_relative_path(rest)?),
            Some(("machine", rest)) => EntryPath::Absolute(safe_relative_path(rest)?),
            Some(("tree", rest)) => {
                let (id, rest) = rest.split_once('/')?;
                let is_id = id.len() >= 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
                is_id.then_some(EntryPath::WorkingCopy(id.to_owned(), safe_relative_path(rest)?))?
            }
            _ => return None,
        };
        Some(entry_path)
    }

    /// Returns whether [`EntryPath::parse`] reads this path back unchanged. The backup could not be restored
    /// otherwise.
    pub(super) fn is_valid(&self) -> bool {
        EntryPath::parse(&self.to_string()).as_ref() == Some(self)
    }
}

/// Returns `path` if it cannot escape its root or enter `.git`, whose files can name programs to run.
///
/// Backslashes are allowed, because the zone file of `0/25.2.0.192.in-addr.arpa` has one. Control characters
/// are not, because names are printed.
fn safe_relative_path(path: &str) -> Option<String> {
    let is_safe = |part: &str| {
        !matches!(part, "" | "." | "..")
            && !part.eq_ignore_ascii_case(".git")
            && !part.chars().any(char::is_control)
    };
    path.split('/').all(is_safe).then(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_rejects_path_traversal_and_unsafe_names() {
        let id = "3f1c0a8f5d0b7c4b1a0e2d9c8b7a6f5e4d3c2b1a";
        for good in [
            "steerdns.toml",
            "beside/zones/a.zone",
            "beside/zones/0\\04725.2.0.192.in-addr.arpa.zone",
            "state/verdicts.json",
            "machine/srv/own.csv",
        ] {
            assert_eq!(EntryPath::parse(good).unwrap().to_string(), good);
        }
        assert_eq!(
            EntryPath::parse(&format!("tree/{id}/zones/a")),
            Some(EntryPath::WorkingCopy(id.into(), "zones/a".into()))
        );
        for bad in [
            "",
            "/etc/passwd",
            "beside",
            "beside/",
            "beside//etc",
            "beside/../x",
            "beside/a/../../x",
            "beside/./x",
            "state/..",
            "tree/x/zones/a",
            "tree/../../a",
            "machine//etc",
            "other/x",
            "beside/.git/config",
            "beside/.GIT/hooks/x",
            "beside/a\nb",
            "beside/a\u{1b}[2J",
        ] {
            assert_eq!(EntryPath::parse(bad), None, "{bad:?}");
        }
    }
}
