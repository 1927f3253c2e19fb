//! Loads the server's configuration and determines its git commit.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::backup::last_good;
use crate::process::privileges;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::read::parent_directory;
use steerdns_config::server::ServerConfig;
use steerdns_config::validate::ValidatedConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::input::GitCommit;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::condition::file_faults::FileFault;
use steerdns_core::steering::path_trouble::replace_trouble;
use steerdns_io::clock::unix_now;
use steerdns_io::git::command::GitLimits;
use steerdns_io::git::worktree;
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::load::map_cache::MapCache;
use steerdns_io::load::{ConfigLoader, LoadedConfig, TrackedLoad};

/// Loads the entire configuration. Repository files come from the given working copy, or else from the active
/// one. `demo` supplies its own loader.
pub type ConfigLoadFn = Arc<dyn Fn(Option<&Path>) -> TrackedLoad + Send + Sync>;

/// Timeout for looking up the commit. It is short because a load waits for it.
const COMMIT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a function that loads the configuration from the steerdns.toml at `config_path`. The first load of
/// the active working copy sends `early_plans` a plan as soon as its zones are compiled.
pub fn make_loader(config_path: PathBuf, early_plans: Option<Sender<(ServerConfig, Plan)>>) -> ConfigLoadFn {
    let map_cache = Arc::<MapCache>::default();
    let early_plans = Mutex::new(early_plans);
    Arc::new(move |tree| {
        let early_plans = lock_ignore_poison(&early_plans).take_if(|_| tree.is_none());
        let send_early_plan = early_plans
            .map(|sender| move |config: &ServerConfig, plan: Plan| _ = sender.send((config.clone(), plan)));
        let mut load_result = load_with_fallback(ConfigLoader {
            working_copy: tree,
            map_cache: Some(&map_cache),
            on_early_plan: send_early_plan.as_ref().map(|send| send as &dyn Fn(&ServerConfig, Plan)),
            ..ConfigLoader::new(&config_path)
        });
        if let Ok(loaded) = &mut load_result.result {
            match find_config_commit(&loaded.server, &load_result.stamps) {
                Ok(commit) => loaded.plan.settings.commit = commit,
                Err(message) => {
                    loaded.diagnostics.push(Diagnostic {
                        severity: Severity::Warning,
                        ..Diagnostic::global_error(message)
                    });
                }
            }
        }
        load_result
    })
}

/// Loads the configuration. Falls back to the last good versions of unusable GeoIP files and RTT tables, so that neither a
/// vendor's error nor the result of `steerdns learn` blocks an operator's change.
fn load_with_fallback(load: ConfigLoader<'_>) -> TrackedLoad {
    let mut load_result = load.load_consistent();
    let diagnostics =
        load_result.result.as_ref().map_or_else(Vec::clone, |loaded| loaded.diagnostics.clone());
    if let Some(retry) = load_with_last_good_files(load, &diagnostics) {
        load_result = retry;
    }

    // A table is at fault only if the expectations pass without its change.
    let Ok(loaded) = &load_result.result else { return load_result };
    let suspects = suspect_learned_tables(loaded);
    let mut selections: Vec<&[Diagnostic]> = suspects.chunks(1).collect();
    if suspects.len() > 1 {
        selections.push(&suspects);
    }

    // Only the usual RTTs are held back. Expectations ignore blocked and slow paths.
    let adjust = |validated: &mut ValidatedConfig| {
        for (policy, newest) in validated.parts.policies.iter_mut().zip(&loaded.plan.policies) {
            if newest.learned_table.is_some() && policy.clusters == newest.clusters {
                replace_trouble(&mut policy.rtt_rows, &newest.rtt_rows);
            }
        }
    };
    let load = ConfigLoader { adjust: &adjust, ..load };

    for selection in selections {
        if let Some(retry) = load_with_last_good_files(load, &[&diagnostics, selection].concat())
            && retry.result.as_ref().is_ok_and(|loaded| loaded.expectations.failures.is_empty())
        {
            return retry;
        }
    }
    load_result
}

/// If an expectation fails, returns an error for each learned RTT table outside the repository. Nobody reviews those.
fn suspect_learned_tables(loaded: &LoadedConfig) -> Vec<Diagnostic> {
    let Some(failure) = loaded.expectations.failures.first() else { return Vec::new() };

    // A table in the repository is named by its relative path.
    let tables = loaded.plan.policies.iter().filter_map(|policy| policy.learned_table.as_ref());
    let mut files: BTreeSet<&str> = tables.map(|table| &*table.file).collect();
    files.retain(|file| loaded.rtt_tables.iter().any(|table| table == Path::new(file)));

    let to_error = |file| {
        let message = format!("`{file}` fails an expectation: {}", failure.message);
        let hint =
            "if the measurements are right, lower the expectation's `share` or allow the other cluster";
        Diagnostic { message, ..failure.clone() }.with_hint(hint).with_external_file(file)
    };
    files.into_iter().map(to_error).collect()
}

/// Replaces the external files that `diagnostics` reports. Returns `None` if that is not possible, or does not help.
fn load_with_last_good_files(load: ConfigLoader<'_>, diagnostics: &[Diagnostic]) -> Option<TrackedLoad> {
    let mut retry = last_good::with_last_good_data(load, diagnostics, |load| load.load_consistent())?;
    let loaded = retry.result.as_mut().ok()?;
    let faults: Vec<&Diagnostic> =
        diagnostics.iter().filter(|diagnostic| diagnostic.external_file.is_some()).collect();
    for diagnostic in faults {
        let message = format!("{}; using the last known good version of the file", diagnostic.message);
        loaded.diagnostics.push(Diagnostic { severity: Severity::Warning, message, ..diagnostic.clone() });
        let file = diagnostic.external_file.clone().unwrap_or_default();
        loaded.unusable_files.push(FileFault {
            file,
            since: unix_now(),
            reason: diagnostic.message.as_str().into(),
        });
    }
    Some(retry)
}

/// Returns the git commit that the configuration was loaded from: that of the synced repository, or else of
/// the working tree that contains the zones, or else of the one that contains steerdns.toml. `file_versions`
/// lists the loaded files, to detect whether they differ from that commit.
pub(crate) fn find_config_commit(
    config: &ServerConfig,
    file_versions: &FileStamps,
) -> Result<Option<GitCommit>, String> {
    if let Some(tree) = &config.working_copy {
        let id = tree.file_name().map(|id| id.to_string_lossy());
        return Ok(id.map(|id| GitCommit { id: id.into(), is_modified: false }));
    }
    let user = match &config.user {
        // A repository's settings can name commands, which must not run as root before the process has
        // dropped privileges.
        Some(user) if privileges::is_root() => match privileges::resolve_git_user(&user.value) {
            // Startup will fail anyway, because this user does not exist.
            None => return Ok(None),
            known => known,
        },
        _ => None,
    };
    let limit = GitLimits { timeout: COMMIT_LOOKUP_TIMEOUT, cancel: &AtomicBool::new(false) };
    let mut found = None;
    let config_path = Path::new(&*config.zones.span.source.path);
    for directory in [&config.zones.value, parent_directory(config_path)] {
        found = worktree::head_commit(directory, file_versions.readable_files(), user.as_ref(), limit)?;
        if found.is_some() {
            break;
        }
    }
    // Files that changed after they were read may belong to another commit.
    let has_changed = found.is_some() && file_versions.rescan().first_changed_path(file_versions).is_some();
    Ok(found.map(|commit| GitCommit { is_modified: commit.is_modified || has_changed, ..commit }))
}
