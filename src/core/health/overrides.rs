//! Operator overrides (`drain`, `down` and `up`), which take precedence over verdicts. They are set in the
//! configuration or at runtime; this module stores the runtime ones.

mod change;
pub(crate) mod forecast;
mod lifecycle;
mod machine;
mod persistence;
mod renames;
mod scheduled;
mod selector;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use self::change::{ClearScope, OverrideChange, OverrideIdentity};
pub use self::lifecycle::{OverrideEvent, OverrideStage};
pub use self::persistence::OverrideEntry;
pub use self::renames::Coverage;
pub use self::scheduled::ScheduledStart;
pub use self::selector::{MARKET_SEPARATOR, NodeSelector};
use crate::topology::cluster::{Cluster, Node, OverrideKind};

/// The maximum number of active and scheduled runtime overrides. Any more belong in the configuration.
pub const MAX_OVERRIDES: usize = 1000;
/// An override is reported as expiring this long before its end, if its duration is more than twice this.
pub(crate) const EXPIRY_NOTICE: Duration = Duration::from_mins(10);
/// How long an expired override stays listed, for alerts.
pub(crate) const EXPIRED_RETENTION: Duration = Duration::from_mins(10);
/// The maximum number of expired overrides that are listed. Nobody reads more.
const MAX_EXPIRED: usize = 100;
/// The maximum length of an override's reason and operator name, in characters.
pub const MAX_TEXT_CHARS: usize = 200;

/// An override that an operator set at runtime. It takes precedence over the configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct RuntimeOverride {
    /// The nodes that the override applies to.
    pub target: NodeSelector,
    /// If `target` named one node of an inventory, the addresses of that machine. The override then applies to
    /// the node that has one of them, whatever its name. Empty otherwise.
    pub addresses: Vec<IpAddr>,
    pub coverage: Coverage,
    /// `drain`, `down` or `up`.
    pub kind: OverrideKind,
    pub reason: Arc<str>,
    pub operator: Arc<str>,
    /// When the override was set.
    pub since: Instant,
    /// When the override starts, if it was scheduled. `None` if it took effect immediately.
    pub scheduled_start: Option<ScheduledStart>,
    /// When the override expires. `None` if it lasts until an operator clears it.
    pub until: Option<Instant>,
    /// The fleet timestamp, if the override applies to all nameservers of a fleet. `None` if it is local to
    /// this one.
    pub stamp: Option<FleetStamp>,
}

/// When an override was submitted to a fleet. All nameservers sort overrides by this stamp, so they agree on
/// the order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FleetStamp {
    /// The time on the fleet's clock: Unix time in microseconds, but later than any change that the author
    /// had received.
    pub clock: u64,
    /// The name of the nameserver on which the override was set.
    pub author: Arc<str>,
}

impl RuntimeOverride {
    /// A new override with the same identity replaces this one.
    pub fn identity(&self) -> OverrideIdentity<'_> {
        let start_unix_ms = self.scheduled_start.map(|scheduled_start| scheduled_start.unix_ms);
        OverrideIdentity { target: &self.target, is_fleet_wide: self.stamp.is_some(), start_unix_ms }
    }

    pub fn start_time(&self) -> Instant {
        self.scheduled_start.map_or(self.since, |scheduled_start| scheduled_start.instant)
    }

    /// Orders overrides identically on all nameservers: by start on the fleet's clock, as Unix microseconds,
    /// then by stamp. Returns `None` for a local override.
    fn fleet_sort_key(&self) -> Option<(u64, &FleetStamp)> {
        let stamp = self.stamp.as_ref()?;
        Some((
            self.scheduled_start
                .map_or(stamp.clock, |scheduled_start| scheduled_start.unix_ms.saturating_mul(1000)),
            stamp,
        ))
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Always `false` for an override whose total duration is at most twice [`EXPIRY_NOTICE`].
    pub(crate) fn is_expiring_soon(&self, now: Instant) -> bool {
        let Some(until) = self.until else { return false };
        let is_long = until.saturating_duration_since(self.start_time()) > 2 * EXPIRY_NOTICE;
        is_long && until > now && until - now <= EXPIRY_NOTICE
    }
}

fn sort_markets<'o>(overrides: impl Iterator<Item = &'o Arc<RuntimeOverride>>) -> Vec<NodeSelector> {
    let markets = overrides.map(|runtime| &runtime.target).filter(|target| target.is_market());
    let mut targets: Vec<NodeSelector> = markets.cloned().collect();
    targets.sort_by_cached_key(NodeSelector::to_string);
    targets.dedup();
    targets
}

/// The override that currently applies to a node.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveOverride {
    /// `drain`, `down` or `up`.
    pub kind: OverrideKind,
    pub reason: Arc<str>,
    /// The runtime override, or `None` if the override comes from the configuration.
    pub runtime: Option<Arc<RuntimeOverride>>,
}

/// All overrides that were set at runtime.
#[derive(Clone, Debug, Default)]
pub struct OverrideStore {
    /// The active overrides in order of their start, followed by the scheduled ones, earliest first.
    current: Vec<OverrideEntry>,
    /// Recently expired overrides, most recent last.
    expired: Vec<Arc<RuntimeOverride>>,
    /// Overrides that had expired according to the wall clock at startup, or when that clock was set. They
    /// are reactivated if the clock turns out to have been ahead.
    clock_expired: Vec<OverrideEntry>,
    /// When the overrides of each machine that has left its inventory's list end, unless it returns. A restart
    /// starts these periods again.
    absences: Vec<machine::MachineAbsence>,
}

impl OverrideStore {
    /// Yields the newest last.
    pub fn active_overrides(&self) -> impl DoubleEndedIterator<Item = &Arc<RuntimeOverride>> {
        self.current.iter().filter(|entry| entry.has_started()).map(|entry| &entry.runtime)
    }

    /// Yields the earliest first.
    pub fn scheduled_overrides(&self) -> impl Iterator<Item = &Arc<RuntimeOverride>> {
        self.current.iter().filter(|entry| !entry.has_started()).map(|entry| &entry.runtime)
    }

    /// Returns the targets of the active drains for some clients, in a fixed order.
    pub fn market_drains(&self) -> Vec<NodeSelector> {
        sort_markets(self.active_overrides())
    }

    /// Returns what [`Self::market_drains`] will be after the next of them starts or ends, if that is before `limit`.
    pub fn next_market_drains(&self, limit: Instant) -> Option<Vec<NodeSelector>> {
        let markets = self.current.iter().filter(|entry| entry.runtime.target.is_market());
        let changes = markets.clone().filter_map(|entry| {
            if entry.has_started() { entry.runtime.until } else { Some(entry.runtime.start_time()) }
        });
        let next = changes.min().filter(|next| *next < limit)?;

        let runtimes = markets.map(|entry| &entry.runtime);
        Some(sort_markets(
            runtimes.filter(|runtime| runtime.start_time() <= next && !runtime.is_expired(next)),
        ))
    }

    /// Returns the overrides that expired within [`EXPIRED_RETENTION`] and whose target has no newer one.
    pub(crate) fn recently_expired(&self) -> impl Iterator<Item = &Arc<RuntimeOverride>> {
        self.expired.iter()
    }

    /// A new override is dropped if [`MAX_OVERRIDES`] are already active or scheduled.
    pub fn apply_change(&mut self, change: OverrideChange, events: &mut Vec<OverrideEvent>) {
        if let OverrideChange::Clear(target, _) = &change {
            self.expired.retain(|expired| expired.target != *target);
        }
        self.clock_expired.retain(|entry| !change.removes_override(entry.runtime.identity()));
        let cleared = self.current.extract_if(.., |entry| change.removes_override(entry.runtime.identity()));
        events.extend(
            cleared.map(|entry| OverrideEvent { runtime: entry.runtime, stage: OverrideStage::Cleared }),
        );
        if let OverrideChange::Set(runtime) = change
            && self.current.len() < MAX_OVERRIDES
        {
            self.insert_entry(OverrideEntry::new(runtime), events);
        }
    }

    /// Keeps the list sorted by start, so that later overrides win.
    fn insert_entry(&mut self, entry: OverrideEntry, events: &mut Vec<OverrideEvent>) {
        let runtime = &entry.runtime;
        self.expired.retain(|expired| match entry.has_started() {
            true => expired.target != runtime.target,
            // This scheduled override had expired only because the clock was ahead.
            false => expired.identity() != runtime.identity(),
        });
        events.push(OverrideEvent { runtime: Arc::clone(runtime), stage: entry.stage });
        let index =
            self.current.iter().position(|other| entry.sorts_before(other)).unwrap_or(self.current.len());
        self.current.insert(index, entry);
    }

    /// Starts and expires the overrides that are due. Appends an event for each one that started, expired, or
    /// will expire soon.
    pub fn advance_time(&mut self, now: Instant, events: &mut Vec<OverrideEvent>) {
        self.expired.retain(|runtime| {
            runtime.until.is_some_and(|until| now.saturating_duration_since(until) < EXPIRED_RETENTION)
        });
        let expired_before = self.expired.len();

        // A scheduled override's whole period may have passed while the server was stopped. It then expires
        // without starting.
        let is_due = |entry: &mut OverrideEntry| {
            !entry.has_started() && entry.runtime.start_time() <= now && !entry.runtime.is_expired(now)
        };
        let due: Vec<OverrideEntry> = self.current.extract_if(.., is_due).collect();
        for entry in due {
            self.insert_entry(OverrideEntry { stage: OverrideStage::Active, ..entry }, events);
        }

        self.current.retain_mut(|entry| {
            let stage = match entry.runtime.is_expired(now) {
                true => OverrideStage::Expired,
                false if entry.runtime.is_expiring_soon(now) => OverrideStage::Expiring,
                false => return true,
            };
            if entry.stage != stage {
                entry.stage = stage;
                events.push(OverrideEvent { runtime: Arc::clone(&entry.runtime), stage });
            }
            if stage == OverrideStage::Expired {
                self.expired.push(Arc::clone(&entry.runtime));
            }
            stage != OverrideStage::Expired
        });

        if self.expired.len() > expired_before {
            let is_newer = |entry: &OverrideEntry, expired: &RuntimeOverride| {
                entry.has_started()
                    && entry.runtime.target == expired.target
                    && entry.runtime.start_time() > expired.start_time()
            };
            self.expired.retain(|expired| !self.current.iter().any(|entry| is_newer(entry, expired)));
        }

        let excess = self.expired.len().saturating_sub(MAX_EXPIRED);
        self.expired.drain(..excess);
    }

    /// Returns the newest matching runtime override, or else the one in the configuration.
    pub fn effective_override(&self, cluster: &Cluster, node: &Node) -> Option<EffectiveOverride> {
        match self.active_overrides().rev().find(|runtime| runtime.matches_node(cluster, node)) {
            Some(runtime) => Some(EffectiveOverride {
                kind: runtime.kind,
                reason: runtime.reason.clone(),
                runtime: Some(Arc::clone(runtime)),
            }),
            None => {
                let configured = node.static_override.as_ref().or(cluster.static_override.as_ref())?;
                Some(EffectiveOverride {
                    kind: configured.kind,
                    reason: configured.reason.as_str().into(),
                    runtime: None,
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::cluster::StaticOverride;
    use crate::topology::geo::location::GeoPoint;

    fn make_node(key: &str) -> Node {
        Node::new(key, Vec::new())
    }

    pub(super) fn sin_cluster() -> Cluster {
        let nodes = vec![make_node("sin-1"), make_node("sin-2"), make_node("edge-1")];
        let location = GeoPoint::new(1.35, 103.82).unwrap();
        Cluster { region: Some("southeast-asia".into()), ..Cluster::new("sin", location, nodes) }
    }

    pub(super) fn make_override(
        target: &str,
        kind: OverrideKind,
        since: Instant,
        until: Option<Instant>,
    ) -> RuntimeOverride {
        RuntimeOverride {
            target: NodeSelector::parse(target).unwrap(),
            addresses: Vec::new(),
            coverage: Default::default(),
            kind,
            reason: "disk".into(),
            operator: "ana".into(),
            since,
            scheduled_start: None,
            until,
            stamp: None,
        }
    }

    pub(super) fn set_override(
        target: &str,
        kind: OverrideKind,
        since: Instant,
        duration_secs: Option<u64>,
    ) -> OverrideChange {
        let until = duration_secs.map(|s| since + Duration::from_secs(s));
        OverrideChange::Set(make_override(target, kind, since, until))
    }

    fn effective_kinds(overrides: &OverrideStore) -> Vec<Option<OverrideKind>> {
        let sin = sin_cluster();
        sin.nodes
            .iter()
            .map(|node| overrides.effective_override(&sin, node).map(|effective| effective.kind))
            .collect()
    }

    #[test]
    fn newest_matching_override_applies_and_beats_the_configuration() {
        let start = Instant::now();
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        overrides.apply_change(set_override("sin", OverrideKind::Drain, start, None), &mut events);
        overrides.apply_change(set_override("sin/sin-1", OverrideKind::Up, start, None), &mut events);
        assert_eq!(
            effective_kinds(&overrides),
            [Some(OverrideKind::Up), Some(OverrideKind::Drain), Some(OverrideKind::Drain)]
        );
        overrides.apply_change(
            OverrideChange::Clear(NodeSelector::parse("sin").unwrap(), ClearScope::All),
            &mut events,
        );
        assert_eq!(effective_kinds(&overrides), [Some(OverrideKind::Up), None, None]);
        let seen: Vec<_> =
            events.iter().map(|event| (event.runtime.target.to_string(), event.stage)).collect();
        let expected = |target: &str, stage| (target.to_owned(), stage);
        assert_eq!(
            seen,
            [
                expected("sin", OverrideStage::Active),
                expected("sin/sin-1", OverrideStage::Active),
                expected("sin", OverrideStage::Cleared)
            ]
        );
        let mut configured = sin_cluster();
        configured.nodes[0].static_override =
            Some(StaticOverride { kind: OverrideKind::Down, reason: "file".into() });
        let effective = overrides.effective_override(&configured, &configured.nodes[0]).unwrap();
        assert_eq!((effective.kind, &*effective.reason), (OverrideKind::Up, "disk"));
        let effective =
            OverrideStore::default().effective_override(&configured, &configured.nodes[0]).unwrap();
        assert_eq!(
            (effective.kind, &*effective.reason, effective.runtime),
            (OverrideKind::Down, "file", None)
        );
        // In the configuration, a node's own override takes precedence over its cluster's.
        configured.static_override =
            Some(StaticOverride { kind: OverrideKind::Drain, reason: "all of it".into() });
        let kinds: Vec<_> = configured
            .nodes
            .iter()
            .map(|node| OverrideStore::default().effective_override(&configured, node).unwrap().kind)
            .collect();
        assert_eq!(kinds, [OverrideKind::Down, OverrideKind::Drain, OverrideKind::Drain]);
    }

    #[test]
    fn a_second_override_of_the_same_target_replaces_the_first() {
        let start = Instant::now();
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        overrides.apply_change(set_override("sin", OverrideKind::Drain, start, Some(60)), &mut events);
        overrides.apply_change(set_override("sin", OverrideKind::Down, start, None), &mut events);
        assert_eq!(overrides.active_overrides().count(), 1);
        overrides.advance_time(start + Duration::from_secs(61), &mut events);
        assert_eq!(effective_kinds(&overrides), [Some(OverrideKind::Down); 3]);
    }

    #[test]
    fn long_override_is_reported_once_as_expiring_and_once_as_expired() {
        let start = Instant::now();
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        overrides.apply_change(set_override("sin", OverrideKind::Drain, start, Some(7200)), &mut events);
        overrides.apply_change(set_override("sin/sin-1", OverrideKind::Drain, start, Some(60)), &mut events);
        let mut seen = Vec::new();
        for second in [59, 60, 6599, 6600, 6601, 7199, 7200, 7201] {
            events.clear();
            overrides.advance_time(start + Duration::from_secs(second), &mut events);
            seen.extend(events.iter().map(|event| (second, event.stage)));
        }
        assert_eq!(
            seen,
            [(60, OverrideStage::Expired), (6600, OverrideStage::Expiring), (7200, OverrideStage::Expired)]
        );
        assert_eq!(effective_kinds(&overrides), [None; 3]);
    }

    #[test]
    fn an_expired_override_is_listed_for_a_while_unless_its_target_has_a_newer_one() {
        let start = Instant::now();
        let at = |s| start + Duration::from_secs(s);
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        for target in ["sin", "fra", "gru"] {
            overrides.apply_change(set_override(target, OverrideKind::Drain, start, Some(60)), &mut events);
        }
        let expired = |overrides: &OverrideStore| -> Vec<String> {
            overrides.recently_expired().map(|runtime| runtime.target.to_string()).collect()
        };
        overrides.advance_time(at(59), &mut events);
        assert!(expired(&overrides).is_empty());
        overrides.advance_time(at(60), &mut events);
        assert_eq!(expired(&overrides), ["sin", "fra", "gru"]);
        overrides.apply_change(set_override("sin", OverrideKind::Down, at(61), None), &mut events);
        overrides.apply_change(
            OverrideChange::Clear(NodeSelector::parse("fra").unwrap(), ClearScope::All),
            &mut events,
        );
        assert_eq!(expired(&overrides), ["gru"]);
        overrides.advance_time(at(659), &mut events);
        assert_eq!(expired(&overrides), ["gru"]);
        overrides.advance_time(at(660), &mut events);
        assert!(expired(&overrides).is_empty());
        // If there are too many, the most recent ones are kept.
        for number in 0..MAX_OVERRIDES - 1 {
            overrides.apply_change(
                set_override(&format!("c{number}"), OverrideKind::Drain, at(700), Some(1)),
                &mut events,
            );
        }
        overrides.advance_time(at(701), &mut events);
        let listed = expired(&overrides);
        assert_eq!((listed.len(), &*listed[MAX_EXPIRED - 1]), (MAX_EXPIRED, "c998"));
    }

    #[test]
    fn fleet_overrides_are_ordered_by_stamp_and_separate_from_local_ones() {
        let start = Instant::now();
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        let fleet = |target: &str, kind, clock| match set_override(target, kind, start, None) {
            OverrideChange::Set(runtime) => OverrideChange::Set(RuntimeOverride {
                stamp: Some(FleetStamp { clock, author: "ns1".into() }),
                ..runtime
            }),
            other => other,
        };
        overrides.apply_change(fleet("sin/sin-1", OverrideKind::Up, 9), &mut events);
        overrides.apply_change(fleet("sin", OverrideKind::Drain, 5), &mut events);
        assert_eq!(
            effective_kinds(&overrides)[0],
            Some(OverrideKind::Up),
            "the older override arrived later"
        );
        overrides.apply_change(set_override("sin", OverrideKind::Down, start, None), &mut events);
        let clear = |scope| OverrideChange::Clear(NodeSelector::parse("sin").unwrap(), scope);
        overrides.apply_change(clear(ClearScope::Fleet(None)), &mut events);
        assert_eq!(effective_kinds(&overrides), [Some(OverrideKind::Down); 3]);
        overrides.apply_change(clear(ClearScope::Local(u64::MAX)), &mut events);
        assert_eq!(effective_kinds(&overrides), [Some(OverrideKind::Up), None, None]);
    }

    #[test]
    fn the_number_of_overrides_is_bounded() {
        let start = Instant::now();
        let mut overrides = OverrideStore::default();
        let mut events = Vec::new();
        for number in 0..MAX_OVERRIDES + 10 {
            overrides.apply_change(
                set_override(&format!("c{number}"), OverrideKind::Drain, start, None),
                &mut events,
            );
        }
        assert_eq!((overrides.active_overrides().count(), events.len()), (MAX_OVERRIDES, MAX_OVERRIDES));
    }
}
