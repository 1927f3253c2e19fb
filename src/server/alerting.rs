//! Alerting: looks at the state of the server twice a second, and sends the notifications that the
//! [`AlertManager`] finds due.
//!
//! ```text
//! Live (the Snapshot in force) \
//! watch: Facts (reloads)        --> Desk --> a Mailbox for each receiver --> couriers (webhooks, mail)
//!                                    \----> firing alerts --> couriers (Alertmanager), /status, /metrics, state file
//! ```
//!
//! Alerting reads the Snapshot in force instead of the publisher's News, so the publishing task never waits
//! for it, and no change can get lost on the way.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::watch;

pub(super) use crate::io::clock::unix_now;

use super::fleet::Joined;
use super::fleet::once::Once;
use super::keeping::Keeper;
use super::post::Post;
use super::shared::Shared;
use crate::files::diagnostic::render;
use crate::files::diagnostic::{Diagnostic, Severity};
use crate::insight::alert::clock::clock_skew_condition;
use crate::insight::alert::condition::AlertCondition;
use crate::insight::alert::evaluate::{
    ConfigErrorSummary, DatabaseBuildDate, failed_expectation_condition, health_conditions,
    probe_lag_condition, rejected_reload_condition, stale_database_conditions, stale_measurement_conditions,
};
use crate::insight::alert::expiry::expiry_conditions;
use crate::insight::alert::file_faults::{
    FileFault, closed_listener_condition, listener_certificate_condition, lost_state_conditions,
    unusable_source_conditions, unwritable_state_condition,
};
use crate::insight::alert::flapping::FlapMonitor;
use crate::insight::alert::git_sync::repository_conditions;
use crate::insight::alert::large_removal::{LargeRemoval, removal_conditions};
use crate::insight::alert::manager::AlertManager;
use crate::insight::alert::masked::MaskedNameMonitor;
use crate::insight::alert::notification::{Alert, AlertEvent, Notification};
use crate::insight::alert::receiver::AlertingConfig;
use crate::insight::alert::secondaries::{
    RestoredSecondaryAlerts, lagging_secondary_conditions, old_tls_conditions,
};
use crate::insight::alert::signing::signing_conditions;
use crate::insight::alert::slow_path::SlowPathMonitor;
use crate::insight::alert::timing::AlertTiming;
use crate::insight::alert::unlocated::UnlocatedMonitor;
use crate::io::admin::events::EventKind;
use crate::io::load::LoadedConfig;
use crate::io::state::{self, ALERTS, StoredAlerts};
use crate::server::stats::Stats;
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// How often alerting looks at the server. A problem that is over sooner needs no alert.
const LOOK: Duration = Duration::from_millis(500);
/// The pause before alerting starts again after a panic.
const BEGIN_AGAIN: Duration = Duration::from_secs(1);

/// What alerts need besides the Snapshot.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    /// Receivers and timing.
    pub(super) alerting: AlertingConfig,
    /// The GeoIP databases that the files name, with their build dates.
    pub(super) databases: Vec<DatabaseBuildDate>,
    /// The name of this server.
    pub(super) server: Arc<str>,
    /// The last rejected reload, if no good one followed.
    pub(super) refused: Option<ConfigErrorSummary>,
    /// GeoIP databases, geofeeds and RTT tables that cannot be used, so that their last good versions serve.
    pub(super) unusable: Vec<FileFault>,
    /// Expectations that the files in force break.
    pub(super) broken: Option<ConfigErrorSummary>,
    /// The services and addresses that the files in force took away, if they are many.
    pub(super) removed: Option<LargeRemoval>,
    /// The services and addresses that would be gone with the files that wait for an operator.
    pub(super) held: Option<LargeRemoval>,
}

impl Facts {
    /// The facts of files in force.
    pub(super) fn of(loaded: &LoadedConfig) -> Facts {
        Facts {
            alerting: loaded.alerts.clone(),
            databases: loaded.databases.clone(),
            server: loaded.server.name(),
            refused: None,
            unusable: loaded.unusable_files.clone(),
            broken: first_error(&loaded.expectations.failures, unix_now()),
            removed: None,
            held: None,
        }
    }

    /// Adds files that wait for an operator, since much would be gone with them.
    pub(super) fn waiting(self, loss: LargeRemoval) -> Facts {
        let since = self.held.as_ref().map_or(loss.since, |earlier| earlier.since);
        Facts { held: Some(LargeRemoval { since, ..loss }), refused: None, ..self }
    }

    /// Adds a rejected reload.
    pub(super) fn refused(&self, issues: &[Diagnostic], now: Duration) -> Facts {
        let since = self.refused.as_ref().map_or(now, |earlier| earlier.since);
        Facts { refused: first_error(issues, since), held: None, ..self.clone() }
    }
}

/// The first error, and how many more there are; `None`: there is none.
fn first_error(issues: &[Diagnostic], since: Duration) -> Option<ConfigErrorSummary> {
    let errors = || issues.iter().filter(|issue| issue.severity == Severity::Error);
    let first =
        render::render_diagnostics(std::slice::from_ref(errors().next()?), render::DiagnosticFormat::Short);
    Some(ConfigErrorSummary {
        since,
        first_error: first.trim_end().to_owned(),
        other_error_count: errors().count() - 1,
    })
}

/// Restores the alerts that were reported before a restart for the first answer of `/status`. [`watch_over`] restores
/// them for itself.
pub(super) fn show_told(state: &Path, stats: &Stats) {
    let kept = state::read_alerts(state).unwrap_or_default();
    let mut desk = AlertManager::new(AlertTiming::default());
    desk.restore(kept.reported, unix_now());
    stats.alerts().set_stages(desk.stages());
}

/// Runs alerting until the server ends.
pub(super) async fn watch_over(shared: Shared, fleet: Joined, facts: watch::Receiver<Arc<Facts>>) {
    let ended = shared.ended.clone();
    restarting(|| run(shared.clone(), fleet.clone(), facts.clone()), ended).await;
}

/// Runs a task until the server ends. If the task panics, starts it again: it restores its state from the disk.
async fn restarting<Task>(mut task: impl FnMut() -> Task, mut ended: watch::Receiver<bool>)
where
    Task: Future<Output = ()> + Send + 'static,
{
    while tokio::spawn(task()).await.is_err() {
        tracing::error!("alerting ended, and begins anew: this is a bug");
        tokio::select! {
            () = tokio::time::sleep(BEGIN_AGAIN) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
    }
}

async fn run(shared: Shared, fleet: Joined, mut latest: watch::Receiver<Arc<Facts>>) {
    let Shared { live, stats, state, keeper, historian, mut ended, .. } = shared;
    let facts = Arc::clone(&latest.borrow_and_update());
    let kept = state::read_alerts(&state).unwrap_or_else(|error| {
        tracing::warn!("{error}");
        StoredAlerts::default()
    });
    let mut keeping = Keeping { state, keeper, last: Arc::new(kept.clone()) };
    let mut desk = AlertManager::new(facts.alerting.timing);
    let mut flapping = FlapMonitor::from_stored(&kept.reported, Instant::now());
    let mut earlier = RestoredSecondaryAlerts::from_stored(&kept.reported, Instant::now());
    desk.restore(kept.reported, unix_now());
    let current = Arc::clone(stats.alerts());
    let mut post = Post::new(Arc::clone(&current), historian);
    post.follow(&facts);
    post.resume(kept.waiting);
    let mut tick = tokio::time::interval(LOOK);
    let (mut health, mut once, mut lane) =
        (Health::default(), Once::new(kept.incidents), SlowPathMonitor::default());
    let mut unlocated = UnlocatedMonitor::default();
    let mut masked = MaskedNameMonitor::default();
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            _ = ended.wait_for(|ended| *ended) => break,
        }
        // With thousands of alerts and dozens of receivers, one look takes longer than `LOOK`. The runtime's sockets and tasks, among them the
        // fleet's, must not wait for it, and a pause must follow it.
        tokio::task::block_in_place(|| {
            let facts = Arc::clone(&latest.borrow_and_update());
            let now = unix_now();
            desk.set_timing(facts.alerting.timing);
            post.follow(&facts);
            let snapshot = arc_swap::Guard::into_inner(live.load());
            let mut others = others(&live, &stats, &facts, &mut lane, now);
            others.extend(unlocated.update(stats.answer_counts(), Instant::now(), now));
            others.extend(masked.update(&snapshot, Instant::now(), now));
            others.extend(fleet.conditions(now));
            others.extend(earlier.active_conditions(&snapshot, &others, Instant::now()));
            let conditions = health.of(&snapshot, now);
            others.extend(
                conditions.iter().flat_map(|own| flapping.update(&snapshot, own, Instant::now(), now)),
            );
            // `/status` lists these conditions from the start, though alerts wait for the first probes.
            current.set_external_conditions(others.clone());
            if let Some(conditions) = conditions {
                let terms = expiry_conditions(&snapshot, Instant::now(), now);
                desk.update_conditions([conditions, &terms, &others].concat(), now);
            }
            let due = desk.tick(now);
            due.iter().for_each(|notification| report(notification, &stats));
            once.pass(due, fleet.get(), &post, Instant::now());
            let is_in_fleet = fleet.get().is_some();
            let shared = |alert: Alert| Alert {
                is_shared: is_in_fleet && !alert.identity.kind.is_server_local(),
                ..alert
            };
            post.fire(desk.firing_alerts().into_iter().map(shared).collect());
            current.set_stages(desk.stages());
            keeping.keep(StoredAlerts {
                reported: desk.alerts_to_store(),
                waiting: post.waiting(),
                incidents: once.incidents(),
            });
        });
        tick.reset();
    }
    keeping.keep(StoredAlerts {
        reported: desk.alerts_to_store(),
        waiting: post.waiting(),
        incidents: once.incidents(),
    });
}

/// The conditions of this server, which do not follow from the health of nodes.
fn others(
    live: &SnapshotCell,
    stats: &Stats,
    facts: &Facts,
    lane: &mut SlowPathMonitor,
    now: Duration,
) -> Vec<AlertCondition> {
    let mut standing = Vec::new();
    standing.extend(probe_lag_condition(stats.behind(Instant::now()), now));
    standing.extend(facts.refused.as_ref().map(rejected_reload_condition));
    standing.extend(facts.broken.as_ref().map(failed_expectation_condition));
    standing.extend(removal_conditions(facts.removed.as_ref(), facts.held.as_ref()));
    standing.extend(stats.followed().iter().flat_map(|followed| repository_conditions(followed)));
    standing.extend(stale_database_conditions(&facts.databases, facts.alerting.max_database_age, now));
    standing.extend(stale_measurement_conditions(&live.load().plan, facts.alerting.max_measurement_age, now));
    standing.extend(unusable_source_conditions(&facts.unusable));
    standing.extend(unwritable_state_condition(&stats.unwritten().faults()));
    standing.extend(lost_state_conditions(&stats.lost()));
    standing.extend(signing_conditions(&stats.zone_faults()));
    let certificate = stats.certificate();
    standing.extend(certificate.and_then(|own| {
        listener_certificate_condition(own.remaining_validity(), own.validity_period(), now)
    }));
    standing.extend(stats.closed().and_then(|(closed, since)| closed_listener_condition(closed, *since)));
    standing.extend(lane.update(stats.refused_by_lane(), Instant::now(), now));
    standing.extend({
        let (mut clocks, instant) = (stats.clocks(), Instant::now());
        clock_skew_condition(clocks.skew_secs(instant), clocks.lag_behind_files(instant, now), now)
    });
    standing.extend(lagging_secondary_conditions(&stats.behind_secondaries(), Instant::now(), now));
    standing.extend(stats.updates().conditions(Instant::now()));
    standing.extend(old_tls_conditions(&live.load(), Instant::now(), now));
    standing
}

/// Logs a notification, and adds it to the events.
fn report(notification: &Notification, stats: &Stats) {
    let (summary, group, kind) = (&notification.summary, &notification.group.name, notification.kind.name());
    let details = json!({
        "alert": kind, "event": notification.event, "severity": notification.kind.severity().name(), "group": &**group,
        "count": notification.count,
    });
    stats.events().publish(unix_now(), EventKind::Alert, summary, details);
    match notification.event {
        AlertEvent::Fired => tracing::warn!(alert = kind, %group, "alert: {summary}"),
        AlertEvent::Repeated => tracing::warn!(alert = kind, %group, "alert, still: {summary}"),
        AlertEvent::Resolved => tracing::info!(alert = kind, %group, "alert {summary}"),
    }
}

/// How long the conditions of an unchanged Snapshot are reused. Some arise without a change, as time passes.
const REVIEW: Duration = Duration::from_secs(5);

/// The conditions of the last Snapshot, which is most often still in force.
#[derive(Default)]
struct Health {
    /// The Snapshot, and when its conditions were computed, since 1970.
    of: Option<(Arc<Snapshot>, Duration)>,
    conditions: Vec<AlertCondition>,
}

impl Health {
    /// The conditions of a Snapshot; `None` while the first probes after a start are under way.
    fn of(&mut self, snapshot: &Arc<Snapshot>, now: Duration) -> Option<&[AlertCondition]> {
        let is_known = |(last, then): &(Arc<Snapshot>, Duration)| {
            Arc::ptr_eq(last, snapshot) && now.checked_sub(*then).is_some_and(|age| age < REVIEW)
        };
        if !self.of.as_ref().is_some_and(is_known) {
            self.conditions = health_conditions(snapshot, Instant::now(), now)?;
            self.of = Some((Arc::clone(snapshot), now));
        }
        Some(&self.conditions)
    }
}

/// Has the state of alerts written when it changes. It does not wait for that, since a slow disk must delay no alert.
struct Keeping {
    state: PathBuf,
    keeper: Arc<Keeper>,
    last: Arc<StoredAlerts>,
}

impl Keeping {
    fn keep(&mut self, now: StoredAlerts) {
        if now == *self.last {
            return;
        }
        self.last = Arc::new(now);
        let (state, kept) = (self.state.clone(), Arc::clone(&self.last));
        self.keeper
            .keep(ALERTS, move || state::write_alerts(&state, &kept).map_err(|error| error.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn alerting_that_ends_by_a_bug_begins_anew() {
        let (_end, ended) = watch::channel(false);
        let mut count = 0;
        let task = || {
            count += 1;
            let is_last = count == 3;
            async move { assert!(is_last, "this test has such a bug") }
        };
        restarting(task, ended).await;
        assert_eq!(count, 3);
    }
}
