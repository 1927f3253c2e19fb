//! What the files in force offer viewers, and what new ones would take away: told, or held until an operator's word.
//!
//! ```text
//! the offer to compare with, also on the disk for the next start --Weighed: new files-->
//!     little is gone: their offer replaces it
//!     much is gone:   it stays, and an alert fires until the services are back or an operator accepts the loss
//!                     with `losses = "hold"`: the files are rejected until then
//! ```

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::keeping::Keeper;
use super::requests::Word;
use crate::files::diagnostic::Diagnostic;
use crate::files::server::{RemovalPolicy, ServerConfig};
use crate::insight::alert::large_removal::{CONFIRM_COMMAND, LargeRemoval};
use crate::io::load::LoadedConfig;
use crate::io::state::{self, REMOVAL_BASELINE_FILE, StoredRemovalBaseline};
use crate::serving::dynamic::DynamicZones;
use crate::serving::impact::removals::{RemovalBaseline, RemovalReport};
use crate::serving::plan::Plan;

/// What new files offer, and what they take away.
#[derive(Debug, Default)]
pub(super) struct Weighed {
    pub(super) losses: RemovalReport,
    offer: Arc<RemovalBaseline>,
    /// The loss that the new files would cause, if they wait for an operator's word.
    pub(super) held: Option<LargeRemoval>,
}

impl Weighed {
    /// [`Weighed::of`] with the dynamic records of the state directory.
    pub(super) fn at_start(kept: &StoredRemovalBaseline, loaded: &LoadedConfig) -> Weighed {
        Weighed::of(kept, &loaded.plan, || Arc::new(stored_records(&loaded.server.state)))
    }

    /// Compares the offer of new files with `kept`. Calls `records` only if the files serve dynamic records differently.
    pub(super) fn of(
        kept: &StoredRemovalBaseline,
        plan: &Plan,
        records: impl FnOnce() -> Arc<DynamicZones>,
    ) -> Weighed {
        let offer = RemovalBaseline::from_plan(plan);
        let mut losses = kept.baseline.find_removals(&offer, plan);
        if kept.baseline.has_changed_dynamic_filters(&offer) {
            kept.baseline.add_dynamic_removals(&offer, plan, &records(), &mut losses);
        }
        // An equal offer shares the `Arc`: the publishing task, which has
        // no time to compare offers, sees that nothing changed.
        let is_same = offer == *kept.baseline;
        let offer = if is_same { Arc::clone(&kept.baseline) } else { Arc::new(offer) };
        Weighed { losses, offer, held: None }
    }

    /// Requires an operator's word for files that take much away, if `kept` or steerdns.toml want one.
    ///
    /// # Errors
    /// What would be gone, and the command that lets it pass.
    pub(super) fn allowed(
        &mut self,
        kept: &StoredRemovalBaseline,
        server: &ServerConfig,
        now: Duration,
    ) -> Result<(), Vec<Diagnostic>> {
        let is_to_wait = kept.requires_confirmation || server.reload.removal_policy == RemovalPolicy::Hold;
        let Some(what) = self.losses.destructive_summary().filter(|_| is_to_wait) else { return Ok(()) };
        self.held = Some(LargeRemoval {
            since: now,
            description: (&*what).into(),
            is_from_repository: server.git.is_some(),
        });
        Err(vec![
            Diagnostic::global_error(format!("with these files {what}"))
                .with_hint(format!("`{CONFIRM_COMMAND}` lets it pass")),
        ])
    }
}

/// The offer that new files are compared with. While the files in force take much away without an operator's word, it
/// is that of earlier files.
pub(super) struct Offering {
    pub(super) kept: Arc<StoredRemovalBaseline>,
    keeper: Arc<Keeper>,
}

impl Offering {
    /// Begins with the offer that an earlier life of the server kept in its state directory, if there is one.
    pub(super) fn new(directory: &Path, keeper: &Arc<Keeper>) -> Offering {
        Offering { kept: Arc::new(earlier(directory)), keeper: Arc::clone(keeper) }
    }

    /// Notes that new files come into force. Their offer becomes the one to compare with, unless they take much away
    /// without an operator's word. Returns that loss.
    pub(super) fn settle(
        &mut self,
        weighed: Weighed,
        word: Word,
        server: &ServerConfig,
        now: Duration,
    ) -> Option<LargeRemoval> {
        let Weighed { losses, offer, .. } = weighed;
        let is_held = server.reload.removal_policy == RemovalPolicy::Hold || word == Word::LastGood;
        let lost = losses.destructive_summary().filter(|_| word == Word::Unsaid);
        let since = lost.as_ref().map(|_| self.kept.reduced_since.unwrap_or(now));
        let offer = if lost.is_some() { Arc::clone(&self.kept.baseline) } else { offer };
        let StoredRemovalBaseline {
            baseline: earlier,
            reduced_since: begun,
            requires_confirmation: was_held,
        } = &*self.kept;
        if !Arc::ptr_eq(&offer, earlier) || (since, is_held) != (*begun, *was_held) {
            self.kept = Arc::new(StoredRemovalBaseline {
                baseline: offer,
                reduced_since: since,
                requires_confirmation: is_held,
            });
            let (directory, kept) = (server.state.clone(), Arc::clone(&self.kept));
            let write =
                move || state::write_removal_baseline(&directory, &kept).map_err(|error| error.to_string());
            self.keeper.keep(REMOVAL_BASELINE_FILE, write);
        }
        Some(LargeRemoval {
            since: since?,
            description: lost?.into(),
            is_from_repository: server.git.is_some(),
        })
    }
}

/// Rejects files under which the dynamic `records` would need more probes than a cluster can have.
///
/// # Errors
/// An issue for each such cluster.
pub(super) fn require_room(
    loaded: LoadedConfig,
    records: &DynamicZones,
) -> Result<LoadedConfig, Vec<Diagnostic>> {
    let remedy = "split the names among several `[dynamic.name]` patterns, each with a `check`";
    let issue = |what| Diagnostic::global_error(what).with_hint(remedy);
    let issues: Vec<Diagnostic> =
        records.describe_pool_overflows(&loaded.plan).into_iter().map(issue).collect();
    if issues.is_empty() { Ok(loaded) } else { Err(issues) }
}

/// The dynamic records of the state directory, before any files serve them.
pub(super) fn stored_records(directory: &Path) -> DynamicZones {
    DynamicZones::from_journal(&state::read_journal(directory).journal, &Plan::default())
}

/// The offer that an earlier life of the server kept to compare files with; an empty one if there is none.
pub(super) fn earlier(directory: &Path) -> StoredRemovalBaseline {
    let kept = state::read_removal_baseline(directory).unwrap_or_else(|what| {
        tracing::warn!("{what}");
        None
    });
    kept.unwrap_or_default()
}
