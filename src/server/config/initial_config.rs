//! Selects the configuration to start with, falling back to the last known good one if the files on disk are
//! unusable.
//!
//! ```text
//! valid configuration -> serve it
//! errors, an emptied file, a zone that goes unsigned too early, unconfirmed removals, or a newly failed expectation
//!     -> the last good configuration, copied to the state directory; the ReloadRefused alert fires
//!     -> if that does not load either (e.g. after an upgrade): the newest git commit -> earlier good commits
//! ```

use std::cell::LazyCell;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::git_pin::restore_commits;
use super::git_sync::{GIT_TIMEOUT, INTERACTIVE_GIT_TIMEOUT, check_ancestry, configured_mirror};
use crate::backup::last_good;
use crate::config::load::ConfigLoadFn;
use crate::dnssec::parent_ds::find_premature_unsigning;
use crate::error::StartError;
use crate::process::memory::tune_allocator;
use crate::process::privileges;
use crate::removal_guard::{RemovalCheck, check_probe_limits, read_baseline, read_stored_records};
use steerdns_config::diagnostic::{Diagnostic, Severity, render};
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::observability::alert::condition::git_sync::{CommitPin, short_commit_id};
use steerdns_core::observability::alert::condition::large_removal::LargeRemoval;
use steerdns_io::clock::unix_now;
use steerdns_io::git::command::GitLimits;
use steerdns_io::git::mirror::GitMirror;
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::load::{self, LoadedConfig, TrackedLoad};
use steerdns_io::state::{self, StoredCommits};

/// `reload` cannot confirm a commit before the first fetch.
const FIRST_COMMIT_HINT: &str = "the first commit cannot be confirmed: push one that matches the running zones, and make the change afterward";

/// The configuration that a server starts with.
#[derive(Debug)]
pub struct InitialConfig {
    pub(crate) loaded: LoadedConfig,
    /// The state of the files on disk at load time.
    pub(crate) file_versions: FileStamps,
    /// The errors in the files on disk, if the last good configuration is used instead.
    pub(crate) rejection_errors: Vec<Diagnostic>,
    /// What the files on disk would remove, if they are waiting for operator confirmation.
    pub(crate) pending_removals: Option<LargeRemoval>,
}

impl InitialConfig {
    /// Does not fall back to the last good configuration.
    pub fn from_load(load_result: TrackedLoad) -> Result<InitialConfig, StartError> {
        let TrackedLoad { result: loaded, stamps: file_versions } = load_result;
        loaded
            .map(|loaded| InitialConfig {
                loaded,
                file_versions,
                rejection_errors: Vec::new(),
                pending_removals: None,
            })
            .map_err(|diagnostics| diagnostics_to_error(&diagnostics))
    }
}

fn diagnostics_to_error(diagnostics: &[Diagnostic]) -> StartError {
    StartError(render::render_diagnostics(diagnostics, render::DiagnosticFormat::Full))
}

/// If the configuration is invalid or has an unconfirmed destructive change, falls back to the last good one,
/// or for an invalid one to another git commit. If none can be served, returns the errors in the files on
/// disk, or why the repository provided none.
pub fn load_initial_config(config_path: &Path, loader: &ConfigLoadFn) -> Result<InitialConfig, StartError> {
    tune_allocator();
    ensure_git_checkout(config_path, loader)?;

    let mut load_result = loader(None);
    load_result.result = load_result
        .result
        .and_then(|loaded| reject_emptied_files(config_path, loaded))
        .and_then(check_stored_record_limits);

    let (rejection_errors, pending_removals, usable) = match load_result.result {
        Err(rejection_errors) => (rejection_errors, None, None),
        Ok(loaded) => {
            let unsigned = find_unsigned_too_early(&loaded);
            match find_unconfirmed_removals(&loaded) {
                _ if !unsigned.is_empty() => (unsigned, None, Some(loaded)),
                Some((errors, pending_removals)) => (errors, Some(pending_removals), Some(loaded)),
                None if !loaded.expectations.failures.is_empty()
                    && does_last_good_meet_expectations(config_path) =>
                {
                    (loaded.expectations.failures.clone(), None, Some(loaded))
                }
                None => return InitialConfig::from_load(TrackedLoad { result: Ok(loaded), ..load_result }),
            }
        }
    };

    let reason = if pending_removals.is_some() {
        "the configuration contains an unconfirmed destructive change"
    } else {
        "the configuration has errors"
    };
    if let Some(loaded) = load_last_good(config_path, reason) {
        tracing::error!(
            "the configuration on disk was not applied:\n{}",
            diagnostics_to_error(&rejection_errors).0.trim_end()
        );
        return Ok(InitialConfig {
            loaded,
            file_versions: load_result.stamps,
            rejection_errors,
            pending_removals,
        });
    }

    if let Some(loaded) = usable {
        // Unsigned responses still work for non-validating resolvers, and some responses are better than
        // none.
        tracing::error!("{}", diagnostics_to_error(&rejection_errors).0.trim_end());
        return InitialConfig::from_load(TrackedLoad { result: Ok(loaded), ..load_result });
    }

    match fall_back_to_other_commit(config_path, loader) {
        true => InitialConfig::from_load(loader(None)),
        false => {
            let StartError(message) = diagnostics_to_error(&rejection_errors);
            // A hint only helps if steerdns.toml is broken, because only then is the state directory unknown.
            let hint = load::read_server_config(config_path)
                .is_err()
                .then(|| last_good::search_hint(config_path))
                .flatten();
            Err(StartError(
                hint.map_or(message.clone(), |guessed| format!("{}\n{guessed}", message.trim_end())),
            ))
        }
    }
}

/// Loads the configuration for the new process of a handover. Fails wherever a reload would, instead of
/// falling back, because the old process keeps serving. Fetches the Git repository only if no commit is active.
pub(crate) fn load_without_fallback(
    config_path: &Path,
    loader: &ConfigLoadFn,
) -> Result<InitialConfig, StartError> {
    tune_allocator();
    let path = config_path.to_owned();
    let loader = Arc::clone(loader);
    // A first commit that fails these checks must not become active, or the next attempt would not fetch its fix.
    let strict_loader: ConfigLoadFn = Arc::new(move |tree: Option<&Path>| {
        let TrackedLoad { result, stamps } = loader(tree);
        // Only `ensure_git_checkout` passes a tree, for the first commit.
        let removal_hint = tree.map(|_| FIRST_COMMIT_HINT);
        TrackedLoad { result: result.and_then(|loaded| check_as_reload(&path, loaded, removal_hint)), stamps }
    });
    ensure_git_checkout(config_path, &strict_loader)?;
    InitialConfig::from_load(strict_loader(None))
}

/// Rejects a configuration that an unconfirmed reload would reject. `removal_hint` replaces the advice to
/// confirm a destructive change.
fn check_as_reload(
    config_path: &Path,
    loaded: LoadedConfig,
    removal_hint: Option<&str>,
) -> Result<LoadedConfig, Vec<Diagnostic>> {
    let replace_hints = |mut diagnostics: Vec<Diagnostic>| {
        for error in diagnostics.iter_mut().filter(|diagnostic| diagnostic.severity == Severity::Error) {
            error.hint = removal_hint.map(Into::into).or(error.hint.take());
        }
        diagnostics
    };
    let loaded =
        reject_emptied_files(config_path, loaded.require_expectations_met()?).map_err(replace_hints)?;
    let loaded = check_stored_record_limits(loaded)?;
    let mut errors = find_unsigned_too_early(&loaded);
    errors.extend(
        find_unconfirmed_removals(&loaded).into_iter().flat_map(|(removals, _)| replace_hints(removals)),
    );
    if errors.is_empty() { Ok(loaded) } else { Err(errors) }
}

/// Returns an error for each zone that `loaded` no longer signs although resolvers may still trust its DS
/// record.
fn find_unsigned_too_early(loaded: &LoadedConfig) -> Vec<Diagnostic> {
    let trusted = state::read_parent_ds(&loaded.server.state).unwrap_or_default();
    let too_early = find_premature_unsigning(&loaded.plan, &trusted, unix_now().as_secs());
    too_early.into_iter().map(Diagnostic::global_error).collect()
}

/// If `loaded` is a destructive change that an operator must confirm, returns the removals as diagnostics and
/// as alert data.
fn find_unconfirmed_removals(loaded: &LoadedConfig) -> Option<(Vec<Diagnostic>, LargeRemoval)> {
    let baseline = read_baseline(&loaded.server.state);
    let mut check = RemovalCheck::evaluate_at_startup(&baseline, loaded);
    let errors = check.require_confirmation(&baseline, &loaded.server, unix_now()).err()?;
    Some((errors, check.pending_removals?))
}

/// Rejects the configuration if the stored dynamic records would give a cluster more nodes to probe than its
/// limit allows.
fn check_stored_record_limits(loaded: LoadedConfig) -> Result<LoadedConfig, Vec<Diagnostic>> {
    let mut zones = loaded.plan.served_zones.iter().filter_map(|zone| zone.dynamic.as_ref());
    if !zones.any(|dynamic| dynamic.may_multiply_nodes()) {
        return Ok(loaded);
    }
    let records = read_stored_records(&loaded.server.state);
    check_probe_limits(loaded, &records)
}

/// Rejects the configuration if a file has become empty since the last good configuration was saved.
fn reject_emptied_files(config_path: &Path, loaded: LoadedConfig) -> Result<LoadedConfig, Vec<Diagnostic>> {
    // Most starts find no empty file and do not need to read the saved copy.
    let last = LazyCell::new(|| last_good::find_last_good(config_path).ok().flatten());
    loaded.reject_emptied_files(|path| last.as_ref().is_some_and(|last| last.has_content(path)))
}

/// It may not, after an upgrade or an update of the GeoIP data. The files on disk are then no worse.
fn does_last_good_meet_expectations(config_path: &Path) -> bool {
    let Ok(Some(found)) = last_good::find_last_good(config_path) else { return false };
    found.load().is_ok_and(|loaded| loaded.expectations.failures.is_empty())
}

/// Returns `None` unless the copy exists and is still valid. `reason` is logged to explain why the files on
/// disk are not used.
fn load_last_good(config_path: &Path, reason: &str) -> Option<LoadedConfig> {
    let found =
        last_good::find_last_good(config_path).inspect_err(|error| tracing::error!("{error}")).ok()??;
    let saved_at = format_rfc3339(found.created_at());
    match found.load() {
        Ok(loaded) => {
            tracing::error!(
                "{reason}; falling back to the last known good configuration (saved at {saved_at})"
            );
            Some(loaded)
        }
        Err(diagnostics) => {
            tracing::error!(
                "the last known good configuration (saved at {saved_at}) also failed to load:\n{}",
                diagnostics_to_error(&diagnostics).0.trim_end()
            );
            None
        }
    }
}

/// Fetches, validates and activates a commit if a repository is configured and no commit is active yet. Also
/// fails if ownership of the state directory cannot be given to the server's user.
fn ensure_git_checkout(config_path: &Path, loader: &ConfigLoadFn) -> Result<(), StartError> {
    // The load that follows reports any errors in steerdns.toml.
    let Ok(server_config) = load::read_server_config(config_path) else { return Ok(()) };
    let Some(mirror) = configured_mirror(&server_config).filter(|mirror| mirror.active_commit().is_none())
    else {
        return Ok(());
    };
    // Git already runs as the user that the server will switch to.
    if let Some(user) = server_config.user.as_ref().and_then(|user| privileges::resolve_git_user(&user.value))
    {
        let chown_result =
            privileges::create_and_chown(&server_config.state, user.uid.into(), user.gid.into());
        chown_result.map_err(|error| {
            StartError(format!(
                "cannot create directory `{}` or change its owner: {error}",
                server_config.state.display()
            ))
        })?;
    }
    let limit = GitLimits { timeout: GIT_TIMEOUT, cancel: &AtomicBool::new(false) };
    if mirror.last_active_commit().is_some_and(|id| mirror.check_out(&id, limit).is_ok()) {
        return Ok(()); // The commit's working copy was missing and has been recreated from the mirror.
    }
    tracing::info!("no commit is checked out yet; fetching the Git repository");
    let pin = restore_commits(&server_config.state, &mirror).pin;
    let result = fetch_and_activate(&mirror, pin.as_ref(), None, loader, limit);
    result.map_err(|message| StartError(format!("no commit is checked out yet; {message}")))
}

/// Replaces the active commit, which no longer loads (for example after an upgrade), with the newest one, or
/// else with the most recent good one that loads. Returns whether it succeeded. Does nothing if a commit is
/// pinned.
fn fall_back_to_other_commit(config_path: &Path, loader: &ConfigLoadFn) -> bool {
    let Ok(server_config) = load::read_server_config(config_path) else { return false };
    let Some(mirror) = configured_mirror(&server_config) else { return false };
    let StoredCommits { known_good: good, pin } = restore_commits(&server_config.state, &mirror);
    if pin.is_some() {
        return false;
    }

    let active = mirror.active_commit();
    tracing::error!("failed to load the configuration from the active commit; trying the newest commit");
    let limit = GitLimits { timeout: INTERACTIVE_GIT_TIMEOUT, cancel: &AtomicBool::new(false) };
    let result = fetch_and_activate(&mirror, None, active.as_deref(), loader, limit);
    if result.inspect_err(|message| tracing::error!("{message}")).is_ok() {
        return true;
    }

    // Stale responses are better than none. The running server will retry the newest commit and raise the
    // alert.
    let mut earlier = good.iter().filter(|id| active.as_deref() != Some(&***id));
    earlier.any(|id| {
        let result = activate_commit(&mirror, id, loader, limit);
        match &result {
            Ok(()) => tracing::error!(
                commit = %id,
                "fell back to known good commit {}",
                short_commit_id(id)
            ),
            Err(message) => tracing::error!(commit = %id, "{message}"),
        }
        result.is_ok()
    })
}

/// Activates `pin`, or else the newest commit. If signatures are required, it must descend from `active`; see
/// [`check_ancestry`].
fn fetch_and_activate(
    mirror: &GitMirror,
    pin: Option<&CommitPin>,
    active: Option<&str>,
    loader: &ConfigLoadFn,
    limit: GitLimits<'_>,
) -> Result<(), String> {
    let newest = mirror.fetch(limit).map_err(|error| format!("cannot fetch the Git repository: {error}"))?;
    let id = pin.and_then(|pin| mirror.resolve_commit(&pin.id, limit).ok()).unwrap_or(newest);
    active
        .map_or(Ok(()), |active| check_ancestry(mirror, &id, active, limit))
        .map_err(|error| format!("cannot activate commit {}: {}", short_commit_id(&id), error.message))?;
    activate_commit(mirror, &id, loader, limit)
}

/// Checks out commit `id` and makes it active, if its signature is valid and its configuration loads.
fn activate_commit(
    mirror: &GitMirror,
    id: &str,
    loader: &ConfigLoadFn,
    limit: GitLimits<'_>,
) -> Result<(), String> {
    let reject = |message: &dyn Display| format!("cannot activate commit {}: {message}", short_commit_id(id));
    mirror.verify_signature(id, limit).map_err(|error| reject(&error))?;
    let tree = mirror.check_out(id, limit).map_err(|error| reject(&error))?;
    let loaded = loader(Some(&tree)).result;
    loaded.map_err(|diagnostics| {
        reject(&format_args!(
            "\n{}",
            render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Full)
        ))
    })?;
    mirror.set_active_commit(id).map_err(|error| reject(&error))
}
