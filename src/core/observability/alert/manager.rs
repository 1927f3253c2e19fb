//! The alert manager: tracks conditions, groups them into alerts, and decides when to notify.
//!
//! ```text
//! (none)    --a condition becomes active--> pending
//! pending   --`hold` elapsed, and `group_wait` of the first in its group--> reported
//!           --inhibited by a more severe condition--> pending: its hold restarts
//!           --the condition clears--> (none)
//! reported  --`repeat` elapsed--> reported again, unless the alert is advisory
//!           --the condition clears--> ending
//! ending    --the condition is active again--> reported: no notification
//!           --`resolve_after` elapsed, and `group_wait` unless its whole group cleared--> (none): reported as resolved
//!             (no `resolve_after` for the expiry of an override: the next occurrence is a new alert)
//! ```
//!
//! An alert that fires after its group's notification gets a new group key, so that the receiver does not merge a new
//! problem into an old incident. Alerts are grouped by [site](crate::topology::cluster::Cluster::part_of), or by region
//! when more than half of the region's sites (and at least two) have the same problem.
//!
//! While the conditions stay the same, a tick costs nothing until the next notification can be due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::condition::batch::{ConditionBatch, are_batches_equivalent};
use super::condition::{AlertCondition, AlertKey, AlertKind, AlertLabel, AlertSeverity};
use super::notification::{
    AffectedCount, Alert, AlertEvent, AlertGroup, AlertScope, MAX_LISTED_ALERTS, Notification,
    format_summary, site_and_node,
};
use super::text::outage::OutageEnd;
use super::timing::AlertTiming;

/// A larger step between two calls means that the clock was changed or the machine was suspended. Such a step
/// does not count toward the age of a condition.
const CLOCK_JUMP_THRESHOLD: Duration = Duration::from_secs(60);

/// Tracks all active conditions and reported alerts, and produces notifications.
#[derive(Clone, Debug, Default)]
pub struct AlertManager {
    timing: AlertTiming,
    alerts: BTreeMap<AlertKey, TrackedAlert>,
    /// How often the current conditions have been received. Until they have, no restored alert can resolve.
    update_count: u64,
    /// The current conditions, if they came from [`AlertManager::update_batches`].
    batches: Option<Vec<ConditionBatch>>,
    last_call: Option<Duration>,
    last_tick: Duration,
    /// No notification is due before this time, unless the conditions or the timing change.
    quiet_until: Duration,
    revision: u64,
    /// The outages that have cleared without a recovery.
    unrecovered: BTreeSet<AlertKey>,
}

#[derive(Clone, Debug)]
struct TrackedAlert {
    condition: AlertCondition,
    phase: AlertPhase,
    /// The number of the last update that listed the condition.
    last_update: u64,
}

impl TrackedAlert {
    /// Returns whether this alert is included when receivers are reminded that its group is still firing.
    fn is_repeatable(&self) -> bool {
        matches!(self.phase, AlertPhase::Reported { cleared_at: None, .. }) && !self.condition.is_inhibited
    }
}

#[derive(Clone, Debug)]
enum AlertPhase {
    /// The condition has not been reported yet. `hold_start` is ignored while it is inhibited.
    Pending { hold_start: Duration },
    /// The condition was reported in `group`, most recently at `reported_at`. `cleared_at` is `None` while it
    /// is active.
    Reported { group: Arc<AlertGroup>, reported_at: Duration, cleared_at: Option<Duration> },
}

/// Conditions that are due for a notification, each with the time at which it became due.
type DueAlerts = Vec<(Duration, AlertKey)>;
/// The total number of sites in a region, and the keys of the affected ones.
type RegionClusters<'d> = (usize, BTreeSet<&'d Arc<str>>);

/// Counts for notification summaries. They are computed in one pass, because there may be a thousand
/// notifications about ten thousand alerts at once.
#[derive(Default)]
struct SummaryCounts {
    /// The number of reported alerts in each group.
    reported: BTreeMap<Arc<AlertGroup>, usize>,
    /// How many nodes or clusters are down, by alert kind and by cluster or region.
    down: BTreeMap<(AlertKind, AlertScope), AffectedCount>,
}

/// The stage of an alert, as shown to operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertStage {
    /// The condition is active, but has not been reported yet.
    #[default]
    Pending,
    /// The condition is active, but a more severe alert covers it.
    Inhibited,
    /// The condition was reported and is still active.
    Firing,
    /// The condition was reported and has cleared. It will soon be reported as resolved.
    Ending,
}

/// All tracked alerts, each with its stage.
pub type AlertStages = BTreeMap<AlertKey, (Alert, AlertStage)>;

/// A reported alert, as stored in the state file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredAlert {
    pub condition: AlertCondition,
    /// The group in which the alert was reported.
    pub group: Arc<AlertGroup>,
    /// When the alert was last reported, as Unix time.
    pub at: Duration,
}

impl AlertManager {
    pub fn new(timing: AlertTiming) -> AlertManager {
        AlertManager { timing, ..AlertManager::default() }
    }

    /// Call this before [`AlertManager::tick`]. A resolution says that a node, cluster or service is back only if it is.
    pub fn check_recoveries(&mut self, is_back: impl Fn(&AlertKey) -> bool) {
        let cleared = self.alerts.iter().filter(|(_, alert)| {
            (alert.condition.facts.is_some()
                || matches!(
                    alert.condition.identity.kind,
                    AlertKind::NodeDown | AlertKind::NodePartlyFailing | AlertKind::ClusterOverloaded
                ))
                && matches!(alert.phase, AlertPhase::Reported { cleared_at: Some(_), .. })
        });
        self.unrecovered = cleared.map(|(key, _)| key).filter(|key| !is_back(key)).cloned().collect();
    }

    pub fn set_timing(&mut self, timing: AlertTiming) {
        if timing != self.timing {
            self.timing = timing;
            self.quiet_until = Duration::ZERO;
        }
    }

    /// Returns a number that increases whenever the tracked alerts or their stages may have changed, so that
    /// callers need not copy thousands of unchanged alerts.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Sends no new notification for the restored alerts. They resolve after `resolve_after` unless they are
    /// detected again.
    pub fn restore(&mut self, stored: Vec<StoredAlert>, now: Duration) {
        self.advance_clock(now);
        self.batches = None;
        for StoredAlert { condition, group, at: reported_at } in stored {
            // The clock may have been set back, which must not delay the reminder indefinitely.
            let phase =
                AlertPhase::Reported { group, reported_at: reported_at.min(now), cleared_at: Some(now) };
            self.alerts.insert(condition.identity.clone(), TrackedAlert { condition, phase, last_update: 0 });
        }
        self.record_change();
    }

    /// Like [`AlertManager::update_conditions`]. Does nothing if the conditions are unchanged, which is cheap
    /// to detect for reused batches.
    pub fn update_batches(&mut self, active: Vec<ConditionBatch>, now: Duration) {
        if !self.batches.as_ref().is_some_and(|last| are_batches_equivalent(last, &active)) {
            let conditions = active.concat();
            debug_assert_eq!(
                find_kind_without_inhibitors(&conditions),
                None,
                "add this kind to `AlertKind::inhibitors`"
            );
            self.update_conditions(conditions, now);
        }
        self.batches = Some(active);
    }

    /// `active` is the complete list, and applies until the next call. Any other condition is considered
    /// cleared.
    pub fn update_conditions(&mut self, active: Vec<AlertCondition>, now: Duration) {
        self.advance_clock(now);
        self.record_change();
        self.batches = None;
        self.update_count += 1;
        let last_update = self.update_count;

        let mut no_longer_drills = BTreeSet::new();
        let mut now_critical = BTreeSet::new();
        for mut condition in active {
            let Some(alert) = self.alerts.get_mut(&condition.identity) else {
                let phase = AlertPhase::Pending { hold_start: now };
                self.alerts
                    .insert(condition.identity.clone(), TrackedAlert { condition, phase, last_update });
                continue;
            };
            // An alert can be listed twice, such as once for each address family. Only its last entry counts.
            let was_inhibited = alert.condition.is_inhibited && alert.last_update != last_update;
            match &mut alert.phase {
                AlertPhase::Pending { hold_start } if was_inhibited => {
                    *hold_start = self.last_tick.max(*hold_start);
                }
                AlertPhase::Pending { .. } => {}
                AlertPhase::Reported { cleared_at, group, .. } => {
                    *cleared_at = None;
                    if alert.condition.is_drill() && !condition.is_drill() {
                        no_longer_drills.insert(Arc::clone(group));
                    }
                    if condition.severity() > alert.condition.severity() {
                        now_critical.insert(Arc::clone(group));
                    }
                    // The receivers that were paged must get the resolution too.
                    condition.is_noncritical &= alert.condition.is_noncritical;
                }
            }
            alert.condition = AlertCondition { since: alert.condition.since, ..condition };
            alert.last_update = last_update;
        }

        self.alerts.retain(|_, alert| {
            let is_active = alert.last_update == last_update;
            match &mut alert.phase {
                AlertPhase::Pending { .. } => is_active,
                AlertPhase::Reported { cleared_at, group, reported_at } => {
                    if now_critical.contains(group) {
                        alert.condition.is_noncritical = false;
                    }
                    if no_longer_drills.contains(group) || now_critical.contains(group) {
                        // A reminder tells the receivers now that the problem is real.
                        *reported_at = now.saturating_sub(self.timing.repeat);
                    }
                    if !is_active {
                        cleared_at.get_or_insert(now);
                    }
                    true
                }
            }
        });
    }

    /// Advances the alert timers to the Unix time `now` and returns the notifications that are due, those for
    /// resolved alerts first.
    pub fn tick(&mut self, now: Duration) -> Vec<Notification> {
        self.advance_clock(now);
        self.last_tick = now;
        if now < self.quiet_until {
            return Vec::new();
        }
        let mut due = if self.update_count > 0 { self.resolve_cleared_alerts(now) } else { Vec::new() };
        due.extend(self.fire_due_alerts(now));
        due.extend(self.repeat_firing_alerts(now));
        if !due.is_empty() {
            self.record_change();
        }
        self.quiet_until = self.earliest_notification_time(now);
        due
    }

    /// Returns all alerts that were reported and have not resolved.
    pub fn firing_alerts(&self) -> Vec<Alert> {
        let reported =
            self.alerts.values().filter(|alert| matches!(alert.phase, AlertPhase::Reported { .. }));
        reported.map(|alert| Alert::from_condition(&alert.condition)).collect()
    }

    pub fn stages(&self) -> Vec<(Alert, AlertStage)> {
        let stage = |alert: &TrackedAlert| match alert.phase {
            AlertPhase::Reported { cleared_at: None, .. } => AlertStage::Firing,
            AlertPhase::Reported { .. } => AlertStage::Ending,
            AlertPhase::Pending { .. } if alert.condition.is_inhibited => AlertStage::Inhibited,
            AlertPhase::Pending { .. } => AlertStage::Pending,
        };
        self.alerts.values().map(|alert| (Alert::from_condition(&alert.condition), stage(alert))).collect()
    }

    /// Yields each condition with the group in which it was reported, if any.
    pub(crate) fn tracked_conditions(
        &self,
    ) -> impl Iterator<Item = (&AlertCondition, Option<&Arc<AlertGroup>>)> {
        self.alerts.values().map(|alert| match &alert.phase {
            AlertPhase::Reported { group, .. } => (&alert.condition, Some(group)),
            AlertPhase::Pending { .. } => (&alert.condition, None),
        })
    }

    /// Yields the reported alerts whose conditions have not cleared.
    pub(crate) fn uncleared_alerts(&self) -> impl Iterator<Item = &AlertKey> {
        self.alerts.iter().filter(|(_, alert)| alert.is_repeatable()).map(|(key, _)| key)
    }

    pub fn alerts_to_store(&self) -> Vec<StoredAlert> {
        let reported = self.alerts.values().filter_map(|alert| match &alert.phase {
            AlertPhase::Reported { group, reported_at, .. } => Some(StoredAlert {
                condition: alert.condition.clone(),
                group: Arc::clone(group),
                at: *reported_at,
            }),
            AlertPhase::Pending { .. } => None,
        });
        reported.collect()
    }

    /// Records that the tracked alerts have changed, so that the next tick examines them all.
    fn record_change(&mut self) {
        self.revision += 1;
        self.quiet_until = Duration::ZERO;
    }

    /// Returns the earliest Unix time at which an alert can fire, repeat or resolve if the conditions stay the
    /// same. The notifications that are due at `now` must have been produced.
    fn earliest_notification_time(&self, now: Duration) -> Duration {
        let due_times = self.alerts.iter().filter_map(|(key, alert)| {
            let group_wait = self.timing.group_wait_for(key.kind);
            match alert.phase {
                AlertPhase::Pending { hold_start } if !alert.condition.is_inhibited => {
                    Some(hold_start.saturating_add(self.timing.hold_for(key.kind)).saturating_add(group_wait))
                }
                AlertPhase::Reported { cleared_at: Some(cleared_at), .. } => {
                    // The alert resolves without waiting if it is the last of its group.
                    let due_time = cleared_at.saturating_add(self.timing.resolve_delay_for(key.kind));
                    Some(if due_time > now { due_time } else { due_time.saturating_add(group_wait) })
                }
                AlertPhase::Pending { .. } | AlertPhase::Reported { .. } => None,
            }
        });
        due_times.chain(self.reminder_times().into_values()).min().unwrap_or(Duration::MAX)
    }

    /// Returns the Unix time at which each group of firing alerts is next reported again. Omits groups without
    /// an alert that is repeated.
    fn reminder_times(&self) -> BTreeMap<&Arc<AlertGroup>, Duration> {
        let mut groups: BTreeMap<&Arc<AlertGroup>, (Duration, bool)> = BTreeMap::new();
        for alert in self.alerts.values() {
            let AlertPhase::Reported { group, reported_at, .. } = &alert.phase else { continue };
            let (last, is_repeatable) = groups.entry(group).or_default();
            *last = (*last).max(*reported_at);
            *is_repeatable |= alert.is_repeatable();
        }
        let repeatable = groups.into_iter().filter(|(_, (_, is_repeatable))| *is_repeatable);
        repeatable.map(|(group, (last, _))| (group, last.saturating_add(self.timing.repeat))).collect()
    }

    /// If the clock was set back or jumped ahead, shifts all stored times by the same amount, so that no
    /// alert fires or resolves.
    fn advance_clock(&mut self, now: Duration) {
        let Some(last) = self.last_call.replace(now) else { return };
        if now >= last && now - last < CLOCK_JUMP_THRESHOLD {
            return;
        }
        let shift = |time: &mut Duration| {
            *time =
                if now < last { time.saturating_sub(last - now) } else { time.saturating_add(now - last) };
        };
        self.record_change();
        shift(&mut self.last_tick);
        for alert in self.alerts.values_mut() {
            shift(&mut alert.condition.since);
            match &mut alert.phase {
                AlertPhase::Pending { hold_start } => shift(hold_start),
                AlertPhase::Reported { reported_at, cleared_at, .. } => {
                    shift(reported_at);
                    cleared_at.iter_mut().for_each(shift);
                }
            }
        }
    }

    /// Returns one notification for each group of alerts with the same kind, severity, and site or region.
    fn fire_due_alerts(&mut self, now: Duration) -> Vec<Notification> {
        let timing = self.timing;
        let due_time = |alert: &TrackedAlert| match alert.phase {
            AlertPhase::Pending { hold_start } if !alert.condition.is_inhibited => {
                let due_time = hold_start.saturating_add(timing.hold_for(alert.condition.identity.kind));
                (due_time <= now).then_some(due_time)
            }
            _ => None,
        };

        let mut groups: BTreeMap<(AlertKind, AlertSeverity, Option<AlertScope>), DueAlerts> = BTreeMap::new();
        let regional_outages = self.find_regional_outages(&due_time);
        for (key, alert) in &self.alerts {
            let Some(due_time) = due_time(alert) else { continue };
            let scope = grouping_scope(&alert.condition, &regional_outages);
            groups
                .entry((key.kind, alert.condition.severity(), scope))
                .or_default()
                .push((due_time, key.clone()));
        }

        let is_wait_over = |kind: AlertKind, members: &[(Duration, AlertKey)]| {
            let first = members.iter().map(|(due_time, _)| *due_time).min();
            first.is_some_and(|first| first.saturating_add(timing.group_wait_for(kind)) <= now)
        };
        let ready = groups.into_iter().filter(|((kind, ..), members)| is_wait_over(*kind, members));
        let ready: Vec<_> = ready.collect();

        let mut fired = Vec::new();
        for ((kind, severity, scope), members) in ready {
            let scope = scope.map(|scope| self.narrow_scope(scope, &members));
            let scope_suffix = scope.as_ref().map_or_else(String::new, |scope| format!("/{}", scope.key()));
            let severity_suffix = if severity < kind.severity() { "/noncritical" } else { "" };
            let name = format!("{}{scope_suffix}{severity_suffix}/{}", kind.name(), now.as_millis()).into();
            let group = Arc::new(AlertGroup { name, scope });
            for (_, key) in &members {
                let alert =
                    self.alerts.get_mut(key).expect("every member of an alert group is a tracked alert");
                alert.phase =
                    AlertPhase::Reported { group: Arc::clone(&group), reported_at: now, cleared_at: None };
            }
            let members: Vec<_> = members.into_iter().map(|(_, key)| key).collect();
            fired.push((group, members));
        }

        let counts = if fired.is_empty() { SummaryCounts::default() } else { self.compute_summary_counts() };
        let notification = |(group, members): &(_, Vec<_>)| {
            self.build_notification(AlertEvent::Fired, group, members, &counts)
        };
        fired.iter().map(notification).collect()
    }

    /// Replaces a site with one of its parts if all `members` are about that part.
    fn narrow_scope(&self, scope: AlertScope, members: &[(Duration, AlertKey)]) -> AlertScope {
        let affected = members.iter().filter_map(|(_, key)| self.alerts[key].condition.place.as_ref());
        let clusters: BTreeSet<&Arc<str>> = affected.map(|affected| &affected.cluster).collect();
        match clusters.first().copied() {
            Some(only) if clusters.len() == 1 && matches!(scope, AlertScope::Cluster(_)) => {
                AlertScope::Cluster(Arc::clone(only))
            }
            _ => scope,
        }
    }

    /// Returns the regions in which most sites have the same kind of alert, each with that kind. This is
    /// treated as one event, not one per site. `due_time` returns `Some` for a pending alert that is due.
    fn find_regional_outages(
        &self,
        due_time: &impl Fn(&TrackedAlert) -> Option<Duration>,
    ) -> BTreeSet<(AlertKind, Arc<str>)> {
        let mut by_region: BTreeMap<(AlertKind, Arc<str>), RegionClusters<'_>> = BTreeMap::new();
        for (key, alert) in &self.alerts {
            let is_active = matches!(alert.phase, AlertPhase::Reported { cleared_at: None, .. })
                || due_time(alert).is_some();
            if let (true, Some(affected), Some(region)) =
                (is_active && alert.condition.is_counted(), &alert.condition.place, alert.condition.region())
            {
                let clusters = &mut by_region
                    .entry((key.kind, Arc::clone(&region.key)))
                    .or_insert((region.clusters, BTreeSet::new()))
                    .1;
                clusters.insert(affected.site_key());
            }
        }
        let is_majority =
            |(total, clusters): &(usize, BTreeSet<_>)| clusters.len() > 1 && clusters.len() * 2 > *total;
        by_region
            .into_iter()
            .filter(|(_, clusters)| is_majority(clusters))
            .map(|(region, _)| region)
            .collect()
    }

    /// Returns one notification for each group of alerts that were reported together.
    fn resolve_cleared_alerts(&mut self, now: Duration) -> Vec<Notification> {
        let timing = self.timing;
        let mut groups: BTreeMap<Arc<AlertGroup>, DueAlerts> = BTreeMap::new();
        for (key, alert) in &self.alerts {
            let AlertPhase::Reported { group, cleared_at: Some(cleared_at), .. } = &alert.phase else {
                continue;
            };
            let due_at = cleared_at.saturating_add(timing.resolve_delay_for(key.kind));
            if due_at <= now {
                groups.entry(Arc::clone(group)).or_default().push((due_at, key.clone()));
            }
        }

        let counts = if groups.is_empty() { SummaryCounts::default() } else { self.compute_summary_counts() };
        let mut notifications = Vec::new();
        for (group, members) in groups {
            let kind = members[0].1.kind;
            let first = members.iter().map(|(due_at, _)| *due_at).min().unwrap_or(now);
            let is_whole_group = counts.reported.get(&group) == Some(&members.len());
            // There is no need to wait if the whole group has cleared.
            if !is_whole_group && first.saturating_add(timing.group_wait_for(kind)) > now {
                continue;
            }

            let members: Vec<_> = members.into_iter().map(|(_, key)| key).collect();
            members.iter().for_each(|key| self.record_outage_end(key));
            let resolved = self.build_notification(AlertEvent::Resolved, &group, &members, &counts);
            for key in &members {
                self.alerts.remove(key);
            }
            notifications.push(resolved);
        }
        notifications
    }

    fn record_outage_end(&mut self, key: &AlertKey) {
        if let Some(TrackedAlert { condition, phase, .. }) = self.alerts.get_mut(key)
            && let (Some(facts), AlertPhase::Reported { cleared_at: Some(cleared_at), .. }) =
                (&mut condition.facts, phase)
        {
            let is_back = !self.unrecovered.contains(key);
            Arc::make_mut(facts).end =
                Some(OutageEnd { duration: cleared_at.saturating_sub(condition.since), is_back });
        }
    }

    fn repeat_firing_alerts(&mut self, now: Duration) -> Vec<Notification> {
        let due = self.reminder_times().into_iter().filter(|(_, due_time)| *due_time <= now);
        let mut groups: BTreeMap<Arc<AlertGroup>, Vec<AlertKey>> =
            due.map(|(group, _)| (Arc::clone(group), Vec::new())).collect();
        if groups.is_empty() {
            return Vec::new();
        }
        for (key, alert) in self.alerts.iter().filter(|(_, alert)| alert.is_repeatable()) {
            if let AlertPhase::Reported { group, .. } = &alert.phase
                && let Some(members) = groups.get_mut(group)
            {
                members.push(key.clone());
            }
        }
        let counts = self.compute_summary_counts();
        let mut notifications = Vec::new();
        for (group, members) in groups {
            for key in &members {
                let alert =
                    self.alerts.get_mut(key).expect("every member of an alert group is a tracked alert");
                if let AlertPhase::Reported { reported_at, .. } = &mut alert.phase {
                    *reported_at = now;
                }
            }
            notifications.push(self.build_notification(AlertEvent::Repeated, &group, &members, &counts));
        }
        notifications
    }

    fn compute_summary_counts(&self) -> SummaryCounts {
        let mut counts = SummaryCounts::default();
        let mut counted = BTreeSet::new();
        for alert in self.alerts.values() {
            if let AlertPhase::Reported { group, .. } = &alert.phase {
                *counts.reported.entry(Arc::clone(group)).or_default() += 1;
            }
            let Some(affected) = &alert.condition.place else { continue };
            let kind = alert.condition.identity.kind;
            let is_node_alert = alert.condition.identity.label(AlertLabel::Node).is_some();
            if !alert.condition.is_counted() {
                continue;
            }

            let mut totals = Vec::new();
            if is_node_alert {
                totals.push((AlertScope::Cluster(Arc::clone(&affected.cluster)), affected.nodes));
                totals.extend(
                    affected
                        .site
                        .as_ref()
                        .map(|site| (AlertScope::Cluster(Arc::clone(&site.key)), site.nodes)),
                );
            }
            if let Some(region) = &affected.region {
                let total = if is_node_alert { region.nodes } else { region.clusters };
                totals.push((AlertScope::Region(Arc::clone(&region.key)), total));
            }

            let is_down = matches!(alert.phase, AlertPhase::Reported { cleared_at: None, .. });
            let is_partial = alert.condition.facts.as_ref().is_some_and(|facts| facts.is_partial());
            for (scope, total) in totals {
                let is_new = is_down
                    && site_and_node(&alert.condition)
                        .is_some_and(|subject| counted.insert((kind, scope.clone(), subject)));
                let down = counts.down.entry((kind, scope)).or_default();
                down.affected += usize::from(is_new);
                down.is_partial |= is_down && is_partial;
                down.total = total;
            }
        }
        counts
    }

    /// `members` must be a non-empty subset of `group`.
    fn build_notification(
        &self,
        event: AlertEvent,
        group: &Arc<AlertGroup>,
        members: &[AlertKey],
        counts: &SummaryCounts,
    ) -> Notification {
        let conditions: Vec<&AlertCondition> =
            members.iter().map(|key| &self.alerts[key].condition).collect();
        let kind = members[0].kind;
        let down = group.scope.as_ref().and_then(|scope| counts.down.get(&(kind, scope.clone())).copied());
        let scope = group.scope.as_ref().map(AlertScope::key);
        let reported = counts.reported.get(group).copied().unwrap_or_default();
        let is_recovery = members.iter().all(|key| !self.unrecovered.contains(key));
        let (summary, facts) = format_summary(event, scope.map(|key| &**key), &conditions, down, is_recovery);
        Notification {
            event,
            kind,
            group: (**group).clone(),
            summary,
            facts: Some(facts),
            alerts: conditions
                .iter()
                .take(MAX_LISTED_ALERTS)
                .map(|condition| Alert::from_condition(condition))
                .collect(),
            count: conditions.len(),
            firing: if event == AlertEvent::Resolved { reported - conditions.len() } else { reported },
            since: conditions.iter().map(|condition| condition.since).min().unwrap_or_default(),
            incident: None,
        }
    }
}

/// Returns the alert's region if `regional_outages` lists it with the same kind, otherwise its site, if any.
fn grouping_scope(
    condition: &AlertCondition,
    regional_outages: &BTreeSet<(AlertKind, Arc<str>)>,
) -> Option<AlertScope> {
    let affected = condition.place.as_ref()?;
    let region = affected.region.as_ref().map(|region| (condition.identity.kind, Arc::clone(&region.key)));
    let region = region
        .filter(|region| regional_outages.contains(region) && condition.is_counted())
        .map(|(_, region_key)| AlertScope::Region(region_key));
    Some(region.unwrap_or_else(|| AlertScope::Cluster(Arc::clone(affected.site_key()))))
}

/// Returns the kind of an inhibited condition that [`AlertKind::inhibitors`] does not cover.
fn find_kind_without_inhibitors(conditions: &[AlertCondition]) -> Option<AlertKind> {
    let inhibited = conditions.iter().filter(|condition| condition.is_inhibited);
    inhibited.map(|condition| condition.identity.kind).find(|kind| kind.inhibitors().is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::observability::alert::condition::AffectedCluster;

    const TIMING: AlertTiming = AlertTiming {
        hold: Duration::from_secs(6),
        resolve_after: Duration::from_secs(8),
        group_wait: Duration::from_secs(4),
        repeat: Duration::from_secs(25),
    };

    /// Each cluster has four nodes.
    fn node_down(number: usize, is_inhibited: bool) -> AlertCondition {
        let labels = vec![(AlertLabel::Node, number.to_string().into())];
        AlertCondition {
            place: Some(AffectedCluster {
                cluster: (number / 4).to_string().into(),
                nodes: 4,
                site: None,
                region: None,
            }),
            is_inhibited,
            ..AlertCondition::new(
                AlertKey { kind: AlertKind::NodeDown, labels },
                String::new(),
                Duration::ZERO,
            )
        }
    }

    #[test]
    fn lasting_outage_is_examined_only_when_a_notification_is_due() {
        let mut manager = AlertManager::new(TIMING);
        let nodes: ConditionBatch = (0..100).map(|number| node_down(number, number == 0)).collect();
        let mut examined = Vec::new();
        let mut changed = Vec::new();
        for second in 0..70 {
            let now = Duration::from_secs(second);
            let revision = manager.revision();
            let recomputed = AlertCondition { since: now, ..node_down(100, false) };
            manager.set_timing(TIMING);
            manager.update_batches(vec![Arc::clone(&nodes), Arc::from([recomputed])], now);
            examined.extend((now >= manager.quiet_until).then_some(second));
            manager.tick(now);
            changed.extend((manager.revision() != revision).then_some(second));
        }
        assert_eq!(examined, [0, 10, 35, 60]);
        assert_eq!(changed, examined);
    }

    #[test]
    fn shorter_hold_applies_to_a_waiting_alert() {
        let mut manager = AlertManager::new(TIMING);
        manager.update_conditions(vec![node_down(0, false)], Duration::ZERO);
        assert_eq!(manager.tick(Duration::ZERO), []);
        manager.set_timing(AlertTiming { hold: Duration::ZERO, ..TIMING });
        assert_eq!(manager.tick(TIMING.group_wait).len(), 1);
    }

    #[test]
    fn inhibited_duplicate_does_not_restart_the_hold() {
        let mut manager = AlertManager::new(TIMING);
        let fired_at = (0..30).map(Duration::from_secs).find(|now| {
            manager.update_conditions(vec![node_down(0, true), node_down(0, false)], *now);
            !manager.tick(*now).is_empty()
        });
        assert_eq!(fired_at, Some(TIMING.hold + TIMING.group_wait));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        // A manager that skips unchanged conditions and quiet ticks behaves like one that examines them all.
        // Each phase has masks of active and inhibited nodes, a length, and perhaps a clock jump.
        #[test]
        fn skipping_work_changes_no_notification(
            phases in prop::collection::vec((any::<[u8; 3]>(), 1..40u64, prop::option::weighted(0.2, -200..200i64)), 1..20),
        ) {
            let mut lazy = AlertManager::new(TIMING);
            let mut eager = AlertManager::new(TIMING);
            let mut now_secs = 1_000_000u64;
            for ([active, a, b], length, jump) in phases {
                let numbers = (0..8).filter(|bit| active >> bit & 1 == 1);
                let conditions: Vec<_> = numbers.map(|bit| node_down(bit, (a & b) >> bit & 1 == 1)).collect();
                for step in 0..length {
                    let now = Duration::from_secs(now_secs);
                    let revision = lazy.revision();
                    let stored = lazy.alerts_to_store();
                    let stages = lazy.stages();
                    lazy.update_batches(conditions.chunks(3).map(ConditionBatch::from).collect(), now);
                    eager.update_conditions(conditions.clone(), now);
                    prop_assert_eq!(lazy.tick(now), eager.tick(now));
                    if lazy.revision() == revision {
                        prop_assert_eq!((stored, stages), (eager.alerts_to_store(), eager.stages()));
                    }
                    now_secs = now_secs.saturating_add_signed(jump.filter(|_| step == length / 2).unwrap_or(1));
                }
            }
        }
    }
}
