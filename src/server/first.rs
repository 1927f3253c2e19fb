//! The files that a server starts with; if they have errors, the last good ones.
//!
//! ```text
//! good files: they serve
//! errors, an emptied file, a zone that goes unsigned too early, losses that wait for a word -> the last good files, of which the state directory has a copy; the alert ReloadRefused fires
//!        \-> these do not load either, as after an upgrade: the newest commit of the repository -> earlier good commits
//! ```

use std::cell::LazyCell;
use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use super::alerting::unix_now;
use super::following::{ASKED_WITHIN, GIT_WITHIN, follows, mirror};
use super::offering::{Weighed, earlier, require_room, stored_records};
use super::parents::unsigned_too_early;
use super::pinned::kept_commits;
use super::start::{Loader, NotStarted};
use super::upkeep::thrift;
use super::user;
use crate::files::diagnostic::Diagnostic;
use crate::files::diagnostic::render;
use crate::insight::alert::git_sync::{CommitPin, short_commit_id};
use crate::insight::alert::large_removal::LargeRemoval;
use crate::insight::alert::message::format_rfc3339;
use crate::io::git::command::GitLimits;
use crate::io::git::mirror::GitMirror;
use crate::io::load::file_stamps::FileStamps;
use crate::io::load::{self, LoadedConfig, TrackedLoad};
use crate::io::state::{self, StoredCommits};
use crate::server::backup::last_good;

/// The files that a server starts with.
#[derive(Debug)]
pub struct First {
    pub(super) loaded: LoadedConfig,
    /// The files on the disk, as the load saw them.
    pub(super) seen: FileStamps,
    /// The errors of the files on the disk, if the last good ones serve in their place.
    pub(super) refused: Vec<Diagnostic>,
    /// What the files on the disk would take away, if they wait for an operator's word.
    pub(super) held: Option<LargeRemoval>,
}

impl First {
    /// Starts with the files on the disk, as they were read.
    ///
    /// # Errors
    /// All errors of the files.
    pub fn of(reading: TrackedLoad) -> Result<First, NotStarted> {
        let TrackedLoad { result: loaded, stamps: seen } = reading;
        loaded
            .map(|loaded| First { loaded, seen, refused: Vec::new(), held: None })
            .map_err(|issues| bad(&issues))
    }
}

fn bad(issues: &[Diagnostic]) -> NotStarted {
    NotStarted(render::render_diagnostics(issues, render::DiagnosticFormat::Full))
}

/// Reads the files for a start, or finds others that serve in their place.
///
/// # Errors
/// No files can serve: the errors of those on the disk, or why the repository gave none.
pub fn first(config: &Path, loader: &Loader) -> Result<First, NotStarted> {
    thrift();
    prepare(config, loader)?;
    let mut reading = loader(None);
    reading.result = reading.result.and_then(|loaded| not_emptied(config, loaded)).and_then(has_room);
    let (refused, held, usable) = match reading.result {
        Err(refused) => (refused, None, None),
        Ok(loaded) => {
            let trusted = state::read_parent_ds(&loaded.server.state).unwrap_or_default();
            let early = unsigned_too_early(&loaded.plan, &trusted, unix_now().as_secs());
            let unsigned: Vec<Diagnostic> = early.into_iter().map(Diagnostic::global_error).collect();
            match waiting(&loaded) {
                _ if !unsigned.is_empty() => (unsigned, None, Some(loaded)),
                Some((losses, held)) => (losses, Some(held), Some(loaded)),
                None => return First::of(TrackedLoad { result: Ok(loaded), ..reading }),
            }
        }
    };
    let why = if held.is_some() { "the files take much away" } else { "the files have mistakes" };
    if let Some(loaded) = last_good(config, why) {
        tracing::error!("of these files none is in force:\n{}", bad(&refused).0.trim_end());
        return Ok(First { loaded, seen: reading.stamps, refused, held });
    }
    if let Some(loaded) = usable {
        // Unsigned answers still serve resolvers that do not validate, and some answers are better than none.
        tracing::error!("{}", bad(&refused).0.trim_end());
        return First::of(TrackedLoad { result: Ok(loaded), ..reading });
    }
    match mend(config, loader) {
        true => First::of(loader(None)),
        false => {
            let NotStarted(what) = bad(&refused);
            // Only a broken steerdns.toml hides the state directory, so that a hint may help.
            let torn =
                load::read_server_config(config).is_err().then(|| last_good::guessed(config)).flatten();
            Err(NotStarted(torn.map_or(what.clone(), |guessed| format!("{}\n{guessed}", what.trim_end()))))
        }
    }
}

/// What the files would take away, if they must wait for an operator's word: as issues, and for the alert.
fn waiting(loaded: &LoadedConfig) -> Option<(Vec<Diagnostic>, LargeRemoval)> {
    let kept = earlier(&loaded.server.state);
    let mut weighed = Weighed::at_start(&kept, loaded);
    let losses = weighed.allowed(&kept, &loaded.server, unix_now()).err()?;
    Some((losses, weighed.held?))
}

/// Requires that the stored dynamic records need no more probes than a cluster can have.
fn has_room(loaded: LoadedConfig) -> Result<LoadedConfig, Vec<Diagnostic>> {
    let mut zones = loaded.plan.served_zones.iter().filter_map(|zone| zone.dynamic.as_ref());
    if !zones.any(|dynamic| dynamic.may_multiply_nodes()) {
        return Ok(loaded);
    }
    let records = stored_records(&loaded.server.state);
    require_room(loaded, &records)
}

/// Requires that no file was emptied since the last good ones were copied.
fn not_emptied(config: &Path, loaded: LoadedConfig) -> Result<LoadedConfig, Vec<Diagnostic>> {
    // Most starts find no empty file, and need not read the copy.
    let last = LazyCell::new(|| last_good::find(config).ok().flatten());
    loaded.reject_emptied_files(|path| last.as_ref().is_some_and(|last| last.held(path)))
}

/// The last good files, if there is a copy that still loads. `why` tells the log why the files on the disk do not
/// serve.
fn last_good(config: &Path, why: &str) -> Option<LoadedConfig> {
    let found = last_good::find(config).unwrap_or_else(|what| {
        tracing::error!("{what}");
        None
    })?;
    let at = format_rfc3339(found.made());
    match found.load() {
        Ok(loaded) => {
            tracing::error!("{why}; those that served at {at} serve in their place");
            Some(loaded)
        }
        Err(issues) => {
            tracing::error!("nor do the files load that served at {at}:\n{}", bad(&issues).0.trim_end());
            None
        }
    }
}

/// Fetches and checks a commit if the repository has none here yet.
///
/// # Errors
/// The commit cannot be fetched, or has errors; or the state directory cannot be given to the server's user.
fn prepare(config: &Path, loader: &Loader) -> Result<(), NotStarted> {
    // The load that follows reports the errors of steerdns.toml.
    let Ok(server) = load::read_server_config(config) else { return Ok(()) };
    let Some(mirror) = mirror(&server).filter(|mirror| mirror.active_commit().is_none()) else {
        return Ok(());
    };
    // Git already runs as the user that the server will become.
    if let Some(user) = server.user.as_ref().and_then(|user| user::of_git(&user.value)) {
        let owned = user::own(&server.state, user.uid.into(), user.gid.into());
        owned.map_err(|error| NotStarted(format!("`{}`: {error}", server.state.display())))?;
    }
    let limit = GitLimits { timeout: GIT_WITHIN, cancel: &AtomicBool::new(false) };
    if mirror.last_active_commit().is_some_and(|id| mirror.check_out(&id, limit).is_ok()) {
        return Ok(()); // The commit's working copy was gone, and is made again from the mirror.
    }
    tracing::info!("no commit of the repository is here yet: it is fetched");
    let pin = kept_commits(&server.state, &mirror).pin;
    let taken = take_first(&mirror, pin.as_ref(), None, loader, limit);
    taken.map_err(|what| NotStarted(format!("no commit of the repository is here yet, and {what}")))
}

/// Replaces a commit that no longer loads, as after an upgrade, with the newest one, or else with the latest earlier one that loads.
/// Returns whether it found one.
fn mend(config: &Path, loader: &Loader) -> bool {
    let Ok(server) = load::read_server_config(config) else { return false };
    let Some(mirror) = mirror(&server) else { return false };
    let StoredCommits { known_good: good, pin } = kept_commits(&server.state, &mirror);
    if pin.is_some() {
        return false;
    }
    let in_force = mirror.active_commit();
    tracing::error!("the commit in force loads no more: the newest one is tried");
    let limit = GitLimits { timeout: ASKED_WITHIN, cancel: &AtomicBool::new(false) };
    let taken = take_first(&mirror, None, in_force.as_deref(), loader, limit);
    if taken.inspect_err(|what| tracing::error!("{what}")).is_ok() {
        return true;
    }
    // Old answers are better than none. The running server will look at the newest commit again, and raise the alert.
    let mut earlier = good.iter().filter(|id| in_force.as_deref() != Some(&***id));
    earlier.any(|id| {
        let taken = take(&mirror, id, loader, limit);
        match &taken {
            Ok(()) => {
                tracing::error!(commit = %id, "commit {} serves: it was good before", short_commit_id(id))
            }
            Err(what) => tracing::error!(commit = %id, "{what}"),
        }
        taken.is_ok()
    })
}

/// Fetches the repository, and puts the newest commit in force, or the pinned one, if that may follow `in_force`: see
/// [`follows`].
///
/// # Errors
/// A sentence, or all that is wrong with the files.
fn take_first(
    mirror: &GitMirror,
    pin: Option<&CommitPin>,
    in_force: Option<&str>,
    loader: &Loader,
    limit: GitLimits<'_>,
) -> Result<(), String> {
    let newest = mirror.fetch(limit).map_err(|failed| format!("it cannot be fetched: {failed}"))?;
    let id = pin.and_then(|pin| mirror.resolve_commit(&pin.id, limit).ok()).unwrap_or(newest);
    in_force
        .map_or(Ok(()), |in_force| follows(mirror, &id, in_force, limit))
        .map_err(|why| format!("commit {} cannot be taken: {}", short_commit_id(&id), why.what))?;
    take(mirror, &id, loader, limit)
}

/// Puts a commit in force if its signature is good and it loads.
///
/// # Errors
/// A sentence, or all that is wrong with the files.
fn take(mirror: &GitMirror, id: &str, loader: &Loader, limit: GitLimits<'_>) -> Result<(), String> {
    let not = |what: &dyn Display| format!("commit {} cannot be taken: {what}", short_commit_id(id));
    mirror.verify_signature(id, limit).map_err(|failed| not(&failed))?;
    let tree = mirror.check_out(id, limit).map_err(|failed| not(&failed))?;
    let loaded = loader(Some(&tree)).result;
    loaded.map_err(|issues| {
        not(&format_args!("\n{}", render::render_diagnostics(&issues, render::DiagnosticFormat::Full)))
    })?;
    mirror.set_active_commit(id).map_err(|error| not(&error))
}
