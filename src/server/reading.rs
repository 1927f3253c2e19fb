//! Reads the files of a server, and the commit that they belong to.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::alerting::unix_now;
use super::start::Loader;
use super::user;
use crate::files::diagnostic::{Diagnostic, Severity};
use crate::files::read::parent_directory;
use crate::files::server::ServerConfig;
use crate::insight::alert::file_faults::FileFault;
use crate::io::git::command::GitLimits;
use crate::io::git::worktree;
use crate::io::load::file_stamps::FileStamps;
use crate::io::load::map_cache::MapCache;
use crate::io::load::{ConfigLoader, TrackedLoad};
use crate::server::backup::last_good;
use crate::serving::plan::input::GitCommit;

/// How long git may take to find the commit, since a load waits for it.
const GIT_WITHIN: Duration = Duration::from_secs(5);

/// A loader for this steerdns.toml.
pub fn loader(config: PathBuf) -> Loader {
    let kept = Arc::<MapCache>::default();
    Arc::new(move |tree| {
        let mut reading = read(&config, tree, &kept);
        if let Ok(loaded) = &mut reading.result {
            match commit(&loaded.server, &reading.stamps) {
                Ok(commit) => loaded.plan.settings.commit = commit,
                Err(what) => {
                    loaded
                        .diagnostics
                        .push(Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error(what) });
                }
            }
        }
        reading
    })
}

/// Reads the files. If GeoIP files cannot be used, their last good versions count, so that a supplier's mistake does not reject an
/// operator's change.
fn read(config: &Path, tree: Option<&Path>, kept: &Arc<MapCache>) -> TrackedLoad {
    let load = ConfigLoader { working_copy: tree, map_cache: Some(kept), ..ConfigLoader::new(config) };
    let reading = load.load_consistent();
    let issues = reading.result.as_ref().map_or_else(|issues| issues, |loaded| &loaded.diagnostics);
    let again = last_good::with_earlier(load, issues, |load| load.load_consistent());
    let Some(mut again) = again else { return reading };
    // The files do not load with the last good versions either: the errors of the first reading count.
    let Ok(loaded) = &mut again.result else { return reading };
    let faults: Vec<&Diagnostic> = issues.iter().filter(|issue| issue.external_file.is_some()).collect();
    for issue in faults {
        let what = format!("{}; its last good version still serves", issue.message);
        loaded.diagnostics.push(Diagnostic { severity: Severity::Warning, message: what, ..issue.clone() });
        let file = issue.external_file.clone().unwrap_or_default();
        loaded.unusable_files.push(FileFault {
            file,
            since: unix_now(),
            reason: issue.message.as_str().into(),
        });
    }
    again
}

/// The commit of the followed repository, else of the working tree around the zones, else of the one around steerdns.toml.
pub(super) fn commit(server: &ServerConfig, seen: &FileStamps) -> Result<Option<GitCommit>, String> {
    if let Some(tree) = &server.working_copy {
        let id = tree.file_name().map(|id| id.to_string_lossy());
        return Ok(id.map(|id| GitCommit { id: id.into(), is_modified: false }));
    }
    let user = match &server.user {
        // A repository's settings may name commands, which must not run as root before the program has changed its user.
        Some(user) if user::is_root() => match user::of_git(&user.value) {
            // The start will fail, since this machine has no such user.
            None => return Ok(None),
            known => known,
        },
        _ => None,
    };
    let limit = GitLimits { timeout: GIT_WITHIN, cancel: &AtomicBool::new(false) };
    let mut found = None;
    let config = Path::new(&*server.zones.span.source.path);
    for directory in [&server.zones.value, parent_directory(config)] {
        found = worktree::head_commit(directory, seen.readable_files(), user.as_ref(), limit)?;
        if found.is_some() {
            break;
        }
    }
    // Files that changed since they were read may belong to another commit.
    let is_other = found.is_some() && seen.rescan().first_changed_path(seen).is_some();
    Ok(found.map(|commit| GitCommit { is_modified: commit.is_modified || is_other, ..commit }))
}
