//! What alerting and eviction need from the configuration and the last reload.

use crate::identity::alert_server_name;
use std::sync::Arc;
use std::time::Duration;
use steerdns_config::diagnostic::{Diagnostic, Severity, render};
use steerdns_config::read::IGNORED_SETTINGS_CODE;
use steerdns_core::observability::alert::condition::AlertCondition;
use steerdns_core::observability::alert::condition::evaluate::{
    ConfigErrorSummary, DatabaseBuildDate, ignored_settings_condition,
};
use steerdns_core::observability::alert::condition::file_faults::FileFault;
use steerdns_core::observability::alert::condition::large_removal::LargeRemoval;
use steerdns_core::observability::alert::delivery::receiver::AlertingConfig;
use steerdns_core::observability::eviction::hook::EvictionHook;
use steerdns_io::clock::unix_now;
use steerdns_io::load::LoadedConfig;
use steerdns_io::notifier::SenderName;

/// The data that alerting and eviction need in addition to the snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct AlertInputs {
    /// Receivers and timing.
    pub(crate) config: AlertingConfig,
    pub(crate) eviction_hooks: Vec<Arc<EvictionHook>>,
    /// The configured GeoIP databases, with their build dates.
    pub(crate) databases: Vec<DatabaseBuildDate>,
    pub(crate) server_name: SenderName,
    /// The last rejected reload, unless a successful one followed.
    pub(crate) rejected_reload: Option<ConfigErrorSummary>,
    /// GeoIP databases, geofeeds and RTT tables that are unusable. Their last good versions are used instead.
    pub(crate) unusable_sources: Vec<FileFault>,
    /// Expectations that the active configuration violates.
    pub(crate) failed_expectations: Option<ConfigErrorSummary>,
    pub(crate) ignored_settings: Option<AlertCondition>,
    /// The services and addresses that the active configuration removed, if the change was destructive.
    pub(crate) applied_removals: Option<LargeRemoval>,
    /// The services and addresses that a configuration awaiting operator confirmation would remove.
    pub(crate) pending_removals: Option<LargeRemoval>,
}

impl AlertInputs {
    pub(crate) fn from_config(loaded: &LoadedConfig) -> AlertInputs {
        let ignored =
            loaded.diagnostics.iter().find(|diagnostic| diagnostic.code == Some(IGNORED_SETTINGS_CODE));
        AlertInputs {
            ignored_settings: ignored.map(|warning| ignored_settings_condition(&warning.message, unix_now())),
            config: loaded.alerts.clone(),
            eviction_hooks: loaded.eviction_hooks.clone(),
            databases: loaded.databases.clone(),
            server_name: alert_server_name(&loaded.server),
            rejected_reload: None,
            unusable_sources: loaded.unusable_files.clone(),
            failed_expectations: summarize_errors(&loaded.expectations.failures, unix_now()),
            applied_removals: None,
            pending_removals: None,
        }
    }

    /// Reports that a reload is waiting for an operator to confirm `removals`.
    pub(crate) fn with_pending_removals(self, removals: LargeRemoval) -> AlertInputs {
        let since = self.pending_removals.as_ref().map_or(removals.since, |previous| previous.since);
        AlertInputs {
            pending_removals: Some(LargeRemoval { since, ..removals }),
            rejected_reload: None,
            ..self
        }
    }

    /// Returns a copy of these inputs that reports a reload rejected with `diagnostics`, instead of any
    /// reload awaiting confirmation. Consecutive rejections keep the time of the first. `now` is Unix time.
    pub(crate) fn with_rejected_reload(&self, diagnostics: &[Diagnostic], now: Duration) -> AlertInputs {
        let since = self.rejected_reload.as_ref().map_or(now, |previous| previous.since);
        AlertInputs {
            rejected_reload: summarize_errors(diagnostics, since),
            pending_removals: None,
            ..self.clone()
        }
    }
}

/// Returns `None` if there are no errors. `since` is the Unix time at which the problem began.
fn summarize_errors(diagnostics: &[Diagnostic], since: Duration) -> Option<ConfigErrorSummary> {
    let errors = || diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Error);
    let first =
        render::render_diagnostics(std::slice::from_ref(errors().next()?), render::DiagnosticFormat::Short);
    Some(ConfigErrorSummary {
        since,
        first_error: first.trim_end().to_owned(),
        other_error_count: errors().count() - 1,
    })
}
