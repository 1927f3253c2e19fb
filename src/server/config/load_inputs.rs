//! The part of a reload that runs on a background thread: loads the configuration, and decides whether it may be applied.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::load::ConfigLoadFn;
use crate::backup::last_good;
use crate::dnssec::key_manager::KeyManager;
use crate::error::SHUTTING_DOWN;
use crate::listeners::cookie_secret::LocalCookieSecret;
use crate::overrides::market_compiler::keep_market_drains;
use crate::removal_guard::{OperatorConfirmation, RemovalCheck, check_probe_limits};
use crate::requests::{ReloadJob, ReloadKind};
use crate::transfers::zone_export::{SerialStore, build_zone_versions};
use crate::write_permit::WritePermit;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::impact::drained_nodes::RotationState;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_io::clock::unix_now;
use steerdns_io::load::emptied_files::FileEmptiness;
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::load::{LoadedConfig, TrackedLoad};
use steerdns_io::state::StoredRemovalBaseline;

/// What the background thread of a reload needs.
pub(super) struct LoadInputs {
    pub(super) loader: ConfigLoadFn,
    pub(super) cookie_secret: LocalCookieSecret,
    pub(super) key_manager: KeyManager,
    pub(super) serial_store: Arc<SerialStore>,
    pub(super) current: Arc<Snapshot>,
    /// The Git working copy to load, if any.
    pub(super) tree: Option<PathBuf>,
    pub(super) non_empty_files: Arc<FileEmptiness>,
    pub(super) baseline: Arc<StoredRemovalBaseline>,
    pub(super) config: Arc<ServerConfig>,
    pub(super) write_permit: Arc<WritePermit>,
}

impl LoadInputs {
    /// Sets `stale_serials` to the warnings about zones that changed without a serial increase.
    pub(super) fn load(
        &self,
        reload: &ReloadJob,
        stale_serials: &mut Vec<Diagnostic>,
    ) -> (TrackedLoad, RemovalCheck) {
        let LoadInputs {
            loader,
            cookie_secret,
            key_manager,
            serial_store,
            current,
            tree,
            non_empty_files,
            baseline,
            config,
            write_permit,
        } = self;
        // A rollback, `--accept-losses` and `--last-good` need no confirmation, because the operator has
        // already chosen the configuration.
        let needs_confirmation =
            reload.confirmation == OperatorConfirmation::Unconfirmed && reload.kind == ReloadKind::Normal;

        let mut removal_check = RemovalCheck::default();
        let mut load_result = match reload.confirmation {
            OperatorConfirmation::LastGood => load_last_good(config),
            OperatorConfirmation::Unconfirmed | OperatorConfirmation::Accepted => loader(tree.as_deref()),
        };

        if reload.kind == ReloadKind::Normal {
            load_result.result = load_result.result.and_then(LoadedConfig::require_expectations_met);
        }
        if reload.confirmation == OperatorConfirmation::Unconfirmed {
            load_result.result = load_result
                .result
                .and_then(|loaded| loaded.reject_emptied_files(|path| non_empty_files.has_content(path)));
        }
        load_result.result =
            load_result.result.and_then(|loaded| check_probe_limits(loaded, &current.dynamic));

        if let Ok(loaded) = &load_result.result {
            removal_check = RemovalCheck::evaluate(
                baseline,
                &loaded.plan,
                || Arc::clone(&current.dynamic),
                || RotationState::from_snapshot(current),
            );
            if needs_confirmation
                && let Err(errors) = removal_check.require_confirmation(baseline, config, unix_now())
            {
                load_result.result = Err(errors);
            }
        }

        if let Ok(loaded) = &mut load_result.result
            && let Err(errors) = write_permit
                .run(|| key_manager.attach_signers(&mut loaded.plan, Some(current)))
                .unwrap_or_else(|| Err(vec![SHUTTING_DOWN.to_owned()]))
        {
            load_result.result = Err(errors.into_iter().map(Diagnostic::global_error).collect());
        }

        if let Ok(loaded) = &mut load_result.result {
            cookie_secret.apply_to(loaded);
            keep_market_drains(loaded, &current.plan.market_drains);
            let serial_warnings = build_zone_versions(loaded, Some(current), serial_store);
            let warning =
                |message| Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error(message) };
            *stale_serials = serial_warnings.into_iter().map(warning).collect();
        }
        (load_result, removal_check)
    }
}

/// Loads the last good configuration from its copy in the state directory.
fn load_last_good(config: &ServerConfig) -> TrackedLoad {
    let found = last_good::find_last_good(Path::new(&*config.zones.span.source.path));
    let found = found.and_then(|found| {
        found.ok_or_else(|| "no last known good configuration found in the state directory".into())
    });
    let loaded = found
        .map_err(|message: String| vec![Diagnostic::global_error(message)])
        .and_then(|found| found.load());
    TrackedLoad { result: loaded, stamps: FileStamps::default() }
}
