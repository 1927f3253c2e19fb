//! Overrides: operators' `drain`, `down` and `up`, which outrank verdicts. An operator writes them in the files, or
//! gives them while the server runs: this module keeps those that were given at run time.

mod beginning;
mod change;
mod outliving;
mod selector;
mod stage;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub use self::beginning::Beginning;
pub use self::change::{Identity, OverrideChange, Reach};
pub use self::outliving::KeptOverride;
pub use self::selector::Selector;
pub use self::stage::{OverrideEvent, OverrideStage};
use crate::places::cluster::{Cluster, Node, OverrideKind};

/// The most overrides that stand or are scheduled at a time. More belong in the files.
pub const OVERRIDES_MAX: usize = 1000;
/// An override is reported as ending this long before its end, if it was given for more than twice that time.
pub const ENDING_BEFORE: Duration = Duration::from_secs(600);
/// How long an expired override stays listed, for alerts.
pub const EXPIRED_KEPT: Duration = Duration::from_secs(600);
/// The most expired overrides that are listed: nobody reads more.
const EXPIRED_MAX: usize = 100;
/// The longest `why` and `who`, in characters.
pub const WORDS_MAX: usize = 200;

/// An override that an operator gave while the server runs. It outranks the files.
#[derive(Clone, Debug, PartialEq)]
pub struct LiveOverride {
    /// The nodes that the override concerns.
    pub target: Selector,
    /// `drain`, `down` or `up`.
    pub kind: OverrideKind,
    /// The operator's reason.
    pub why: Arc<str>,
    /// The operator's name.
    pub who: Arc<str>,
    /// When the override was given.
    pub since: Instant,
    /// When the override begins, if it was given for a later time; `None`: it began when it was given.
    pub begins: Option<Beginning>,
    /// When the override ends; `None`: once an operator clears it.
    pub until: Option<Instant>,
    /// When the override was given to a fleet, whose nameservers all have it; `None`: only this one has it.
    pub stamp: Option<Stamp>,
}

/// When an override was given to a fleet. All nameservers of the fleet order overrides by their stamps, so in the same
/// way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The time by the fleet's clock: microseconds since 1970, but later than any change that the author had heard of.
    pub clock: u64,
    /// The name of the nameserver to which the override was given.
    pub author: Arc<str>,
}

impl LiveOverride {
    /// What distinguishes the override from others: a new one with the same identity replaces it.
    pub fn identity(&self) -> Identity<'_> {
        let begins_ms = self.begins.map(|begins| begins.unix_ms);
        Identity { target: &self.target, is_fleets: self.stamp.is_some(), begins_ms }
    }

    /// When the override began, or will begin.
    pub fn start(&self) -> Instant {
        self.begins.map_or(self.since, |begins| begins.at)
    }

    /// When the override began by its fleet's clock, in microseconds since 1970: the same on all nameservers. `None`:
    /// it holds on this nameserver alone.
    fn rank(&self) -> Option<(u64, &Stamp)> {
        let stamp = self.stamp.as_ref()?;
        Some((self.begins.map_or(stamp.clock, |begins| begins.unix_ms.saturating_mul(1000)), stamp))
    }

    /// Whether the override's time is over.
    fn is_over(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Whether the override ends within [`ENDING_BEFORE`] and was given for more than twice that.
    pub fn is_ending(&self, now: Instant) -> bool {
        let Some(until) = self.until else { return false };
        let is_long = until.saturating_duration_since(self.start()) > 2 * ENDING_BEFORE;
        is_long && until > now && until - now <= ENDING_BEFORE
    }
}

/// The override that is in force for a node.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveOverride {
    /// `drain`, `down` or `up`.
    pub kind: OverrideKind,
    /// The operator's reason.
    pub why: Arc<str>,
    /// The override given at run time; `None`: it is written in the files.
    pub live: Option<Arc<LiveOverride>>,
}

/// All overrides that were given at run time.
#[derive(Clone, Debug, Default)]
pub struct LiveOverrides {
    /// The overrides in force, in the order in which they began; then the scheduled ones, the next one first.
    current: Vec<KeptOverride>,
    /// Recently expired overrides, the latest last.
    expired: Vec<Arc<LiveOverride>>,
    /// Overrides whose end had passed by the wall clock when the server started, or when that clock was set. They stand
    /// again if the clock proves to have been ahead.
    overslept: Vec<KeptOverride>,
}

impl LiveOverrides {
    /// The standing overrides, newest last.
    pub fn standing(&self) -> impl DoubleEndedIterator<Item = &Arc<LiveOverride>> {
        self.current.iter().filter(|kept| kept.has_begun()).map(|kept| &kept.live)
    }

    /// The overrides that begin later, the next one first.
    pub fn scheduled(&self) -> impl Iterator<Item = &Arc<LiveOverride>> {
        self.current.iter().filter(|kept| !kept.has_begun()).map(|kept| &kept.live)
    }

    /// Overrides that expired within [`EXPIRED_KEPT`] and whose target has no newer one.
    pub fn expired(&self) -> impl Iterator<Item = &Arc<LiveOverride>> {
        self.expired.iter()
    }

    /// Applies a change. With [`OVERRIDES_MAX`] standing or scheduled, a new override is dropped.
    pub fn change(&mut self, change: OverrideChange, events: &mut Vec<OverrideEvent>) {
        if let OverrideChange::Clear(target, _) = &change {
            self.expired.retain(|expired| expired.target != *target);
        }
        self.overslept.retain(|kept| !change.ends(kept.live.identity()));
        let cleared = self.current.extract_if(.., |kept| change.ends(kept.live.identity()));
        events.extend(cleared.map(|kept| OverrideEvent { live: kept.live, what: OverrideStage::Cleared }));
        if let OverrideChange::Give(live) = change
            && self.current.len() < OVERRIDES_MAX
        {
            self.put(KeptOverride::new(live), events);
        }
    }

    /// Puts an override in force, or lets it wait for its beginning.
    fn put(&mut self, kept: KeptOverride, events: &mut Vec<OverrideEvent>) {
        let live = &kept.live;
        self.expired.retain(|expired| match kept.has_begun() {
            true => expired.target != live.target,
            // By a clock that was ahead, the whole time of this scheduled override had passed.
            false => expired.identity() != live.identity(),
        });
        events.push(OverrideEvent { live: Arc::clone(live), what: kept.stage });
        let at = self.current.iter().position(|other| kept.precedes(other)).unwrap_or(self.current.len());
        self.current.insert(at, kept);
    }

    /// Begins scheduled overrides, removes expired ones, and reports those that began, expired, or soon will.
    pub fn pass(&mut self, now: Instant, events: &mut Vec<OverrideEvent>) {
        self.expired.retain(|live| {
            live.until.is_some_and(|until| now.saturating_duration_since(until) < EXPIRED_KEPT)
        });
        let known = self.expired.len();
        // The whole time of a scheduled one may have passed while the server was stopped: then it only expires.
        let is_due = |kept: &mut KeptOverride| {
            !kept.has_begun() && kept.live.start() <= now && !kept.live.is_over(now)
        };
        let due: Vec<KeptOverride> = self.current.extract_if(.., is_due).collect();
        due.into_iter()
            .for_each(|kept| self.put(KeptOverride { stage: OverrideStage::Given, ..kept }, events));
        self.current.retain_mut(|kept| {
            let stage = match kept.live.is_over(now) {
                true => OverrideStage::Expired,
                false if kept.live.is_ending(now) => OverrideStage::Ending,
                false => return true,
            };
            if kept.stage != stage {
                kept.stage = stage;
                events.push(OverrideEvent { live: Arc::clone(&kept.live), what: stage });
            }
            if stage == OverrideStage::Expired {
                self.expired.push(Arc::clone(&kept.live));
            }
            stage != OverrideStage::Expired
        });
        if self.expired.len() > known {
            let is_newer = |kept: &KeptOverride, expired: &LiveOverride| {
                kept.has_begun() && kept.live.target == expired.target && kept.live.start() > expired.start()
            };
            self.expired.retain(|expired| !self.current.iter().any(|kept| is_newer(kept, expired)));
        }
        let beyond = self.expired.len().saturating_sub(EXPIRED_MAX);
        self.expired.drain(..beyond);
    }

    /// The override in force for a node: the newest given one that matches it, else the one in the files.
    pub fn effective(&self, cluster: &Cluster, node: &Node) -> Option<EffectiveOverride> {
        match self.standing().rev().find(|live| live.target.matches(cluster, node)) {
            Some(live) => Some(EffectiveOverride {
                kind: live.kind,
                why: live.why.clone(),
                live: Some(Arc::clone(live)),
            }),
            None => {
                let pinned = node.static_override.as_ref().or(cluster.static_override.as_ref())?;
                Some(EffectiveOverride { kind: pinned.kind, why: pinned.reason.as_str().into(), live: None })
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests {
    use super::*;
    use crate::places::cluster::StaticOverride;
    use crate::places::geo::location::GeoPoint;

    fn node(key: &str) -> Node {
        Node { key: key.into(), addresses: Vec::new(), weight: 1, static_override: None }
    }

    fn sin() -> Cluster {
        let nodes = vec![node("sin-1"), node("sin-2"), node("edge-1")];
        let place = GeoPoint::new(1.35, 103.82).unwrap();
        Cluster { region: Some("southeast-asia".into()), ..Cluster::new("sin", place, nodes) }
    }

    fn give(target: &str, kind: OverrideKind, since: Instant, until_s: Option<u64>) -> OverrideChange {
        OverrideChange::Give(LiveOverride {
            target: Selector::parse(target).unwrap(),
            kind,
            why: "disk".into(),
            who: "ana".into(),
            since,
            begins: None,
            until: until_s.map(|s| since + Duration::from_secs(s)),
            stamp: None,
        })
    }

    fn words(overrides: &LiveOverrides) -> Vec<Option<OverrideKind>> {
        let sin = sin();
        sin.nodes.iter().map(|node| overrides.effective(&sin, node).map(|effective| effective.kind)).collect()
    }

    #[test]
    fn the_newest_matching_override_is_in_force_and_outranks_the_files() {
        let start = Instant::now();
        let (mut overrides, mut events) = (LiveOverrides::default(), Vec::new());
        overrides.change(give("sin", OverrideKind::Drain, start, None), &mut events);
        overrides.change(give("sin/sin-1", OverrideKind::Up, start, None), &mut events);
        assert_eq!(
            words(&overrides),
            [Some(OverrideKind::Up), Some(OverrideKind::Drain), Some(OverrideKind::Drain)]
        );
        overrides.change(OverrideChange::Clear(Selector::parse("sin").unwrap(), Reach::All), &mut events);
        assert_eq!(words(&overrides), [Some(OverrideKind::Up), None, None]);
        let seen: Vec<_> = events.iter().map(|event| (event.live.target.to_string(), event.what)).collect();
        let of = |target: &str, what| (target.to_owned(), what);
        assert_eq!(
            seen,
            [
                of("sin", OverrideStage::Given),
                of("sin/sin-1", OverrideStage::Given),
                of("sin", OverrideStage::Cleared)
            ]
        );
        let mut pinned = sin();
        pinned.nodes[0].static_override =
            Some(StaticOverride { kind: OverrideKind::Down, reason: "file".into() });
        let effective = overrides.effective(&pinned, &pinned.nodes[0]).unwrap();
        assert_eq!((effective.kind, &*effective.why), (OverrideKind::Up, "disk"));
        let effective = LiveOverrides::default().effective(&pinned, &pinned.nodes[0]).unwrap();
        assert_eq!((effective.kind, &*effective.why, effective.live), (OverrideKind::Down, "file", None));
        // In the files, a node's own override outranks its cluster's.
        pinned.static_override =
            Some(StaticOverride { kind: OverrideKind::Drain, reason: "all of it".into() });
        let words: Vec<_> = pinned
            .nodes
            .iter()
            .map(|node| LiveOverrides::default().effective(&pinned, node).unwrap().kind)
            .collect();
        assert_eq!(words, [OverrideKind::Down, OverrideKind::Drain, OverrideKind::Drain]);
    }

    #[test]
    fn a_second_override_of_the_same_target_replaces_the_first() {
        let start = Instant::now();
        let (mut overrides, mut events) = (LiveOverrides::default(), Vec::new());
        overrides.change(give("sin", OverrideKind::Drain, start, Some(60)), &mut events);
        overrides.change(give("sin", OverrideKind::Down, start, None), &mut events);
        assert_eq!(overrides.standing().count(), 1);
        overrides.pass(start + Duration::from_secs(61), &mut events);
        assert_eq!(words(&overrides), [Some(OverrideKind::Down); 3]);
    }

    #[test]
    fn the_end_of_a_long_override_is_announced_once_and_then_reported() {
        let start = Instant::now();
        let (mut overrides, mut events) = (LiveOverrides::default(), Vec::new());
        overrides.change(give("sin", OverrideKind::Drain, start, Some(7200)), &mut events);
        overrides.change(give("sin/sin-1", OverrideKind::Drain, start, Some(60)), &mut events);
        let mut seen = Vec::new();
        for second in [59, 60, 6599, 6600, 6601, 7199, 7200, 7201] {
            events.clear();
            overrides.pass(start + Duration::from_secs(second), &mut events);
            seen.extend(events.iter().map(|event| (second, event.what)));
        }
        assert_eq!(
            seen,
            [(60, OverrideStage::Expired), (6600, OverrideStage::Ending), (7200, OverrideStage::Expired)]
        );
        assert_eq!(words(&overrides), [None; 3]);
    }

    #[test]
    fn an_expired_override_is_listed_for_a_while_unless_its_target_has_a_newer_one() {
        let start = Instant::now();
        let at = |s| start + Duration::from_secs(s);
        let (mut overrides, mut events) = (LiveOverrides::default(), Vec::new());
        for target in ["sin", "fra", "gru"] {
            overrides.change(give(target, OverrideKind::Drain, start, Some(60)), &mut events);
        }
        let expired = |overrides: &LiveOverrides| -> Vec<String> {
            overrides.expired().map(|live| live.target.to_string()).collect()
        };
        overrides.pass(at(59), &mut events);
        assert!(expired(&overrides).is_empty());
        overrides.pass(at(60), &mut events);
        assert_eq!(expired(&overrides), ["sin", "fra", "gru"]);
        overrides.change(give("sin", OverrideKind::Down, at(61), None), &mut events);
        overrides.change(OverrideChange::Clear(Selector::parse("fra").unwrap(), Reach::All), &mut events);
        assert_eq!(expired(&overrides), ["gru"]);
        overrides.pass(at(659), &mut events);
        assert_eq!(expired(&overrides), ["gru"]);
        overrides.pass(at(660), &mut events);
        assert!(expired(&overrides).is_empty());
        // Of very many, the latest stay.
        for number in 0..OVERRIDES_MAX - 1 {
            overrides.change(give(&format!("c{number}"), OverrideKind::Drain, at(700), Some(1)), &mut events);
        }
        overrides.pass(at(701), &mut events);
        let kept = expired(&overrides);
        assert_eq!((kept.len(), &*kept[EXPIRED_MAX - 1]), (EXPIRED_MAX, "c998"));
    }

    #[test]
    fn in_a_fleet_the_order_of_their_stamps_counts_and_one_for_this_nameserver_stays_apart() {
        let start = Instant::now();
        let (mut overrides, mut events) = (LiveOverrides::default(), Vec::new());
        let fleet = |target: &str, kind, clock| match give(target, kind, start, None) {
            OverrideChange::Give(live) => OverrideChange::Give(LiveOverride {
                stamp: Some(Stamp { clock, author: "ns1".into() }),
                ..live
            }),
            other => other,
        };
        overrides.change(fleet("sin/sin-1", OverrideKind::Up, 9), &mut events);
        overrides.change(fleet("sin", OverrideKind::Drain, 5), &mut events);
        assert_eq!(words(&overrides)[0], Some(OverrideKind::Up), "the older one came later");
        overrides.change(give("sin", OverrideKind::Down, start, None), &mut events);
        let clear = |reach| OverrideChange::Clear(Selector::parse("sin").unwrap(), reach);
        overrides.change(clear(Reach::Fleet(None)), &mut events);
        assert_eq!(words(&overrides), [Some(OverrideKind::Down); 3]);
        overrides.change(clear(Reach::Here), &mut events);
        assert_eq!(words(&overrides), [Some(OverrideKind::Up), None, None]);
    }

    #[test]
    fn the_number_of_overrides_is_bounded() {
        let start = Instant::now();
        let (mut overrides, mut events) = (LiveOverrides::default(), Vec::new());
        for number in 0..OVERRIDES_MAX + 10 {
            overrides.change(give(&format!("c{number}"), OverrideKind::Drain, start, None), &mut events);
        }
        assert_eq!((overrides.standing().count(), events.len()), (OVERRIDES_MAX, OVERRIDES_MAX));
    }
}
