//! What the publisher knows of all targets of a Plan, as their state machines ([`Rounds`](super::rounds::Rounds))
//! report it.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::certificate::{Certificate, CertificateChange};
use super::check::{Check, Kind};
use super::council::{Judgement, SPREAD_MAX, Sight, Vote, is_drilled};
use super::known::{Kept, TargetVerdict};
use super::layers::together;
use super::note::{Note, SelfReport};
use super::rounds::Listed;
use super::target::{Aim, Target, TargetId, TargetKey};
use super::tracker::Tracker;
use super::verdict::{DatedVerdict, Verdict};
use crate::places::cluster::{CheckId, ClusterId, IpFamily};

/// What is known of each target.
#[derive(Clone, Debug, Default)]
pub struct Board {
    slots: Vec<BoardEntry>,
    by_key: HashMap<TargetKey, TargetId>,
    by_probe: HashMap<SocketAddr, Vec<TargetId>>,
    pools: HashMap<(ClusterId, CheckId, IpFamily), Vec<TargetId>>,
}

#[derive(Clone, Debug)]
struct BoardEntry {
    target: Target,
    known: TargetVerdict,
    /// The certificate that the target last presented.
    certificate: Option<Certificate>,
    /// What the target last reported about itself.
    reported: SelfReport,
    /// The verdict of the fleet, which answers use; `None`: they use this nameserver's own.
    agreed: Option<FleetVerdict>,
    /// For a target that other nameservers have taken over: until when this one's last verdict on it counts. `None`:
    /// this nameserver probes the target.
    resigned: Option<Instant>,
}

/// How long this nameserver's last verdict on a target counts once others probe it, if none of them votes.
const RESIGNED_MAX: Duration = Duration::from_secs(30);

/// The verdict of a fleet on a target.
#[derive(Clone, Copy, Debug)]
struct FleetVerdict {
    judged: MemberVerdict,
    /// Since when a vantage finds the target down although the fleet's verdict is up.
    split: Option<Instant>,
}

/// What was known of a target before [`Board::presume`] replaced it.
#[derive(Debug)]
pub struct Presumed(TargetId, TargetVerdict, Option<FleetVerdict>);

/// The verdict of a pool's check on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberVerdict {
    /// The verdict that answers use.
    pub verdict: Verdict,
    /// The verdict without hold-down.
    pub unheld: Verdict,
    /// When probes brought the member up from down; `None` if it was not down before, or if the cause of that fall was
    /// this server's own network.
    pub returned: Option<Instant>,
    /// Whether the node asks for no new clients.
    pub drains: bool,
    /// Whether the member is held down, and fails most of its probes.
    pub mostly_fails: bool,
    /// Whether the member is down because of a drill.
    pub is_drilled: bool,
    /// Bit n: the vantages of region n find the opposite of `unheld`. 0 without a fleet.
    pub apart: u64,
}

impl MemberVerdict {
    /// Whether probes find the member up, hold-down ignored.
    fn passes(&self) -> bool {
        matches!(self.unheld, Verdict::Up | Verdict::Suspect { .. })
    }

    /// The verdict without hold-down, as the vantages of a region find it.
    fn seen_from(&self, region: u32) -> Verdict {
        match (self.apart >> region & 1, self.passes()) {
            (0, _) => self.unheld,
            (_, true) => Verdict::Down,
            (_, false) => Verdict::Up,
        }
    }
}

/// What a change to a target affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affects {
    /// Answers may change.
    Answers,
    /// Only displayed details change.
    Display,
}

impl Board {
    /// The board of a new Plan. A target keeps what was known of the old one that was probed alike
    /// ([`Aim::is_probed_as`]), even if its node, cluster or check has another name now. For an address that is probed
    /// in another way now, answers use its best old verdict until probes decide. All other targets are unknown.
    pub fn carried(&self, targets: Vec<Target>, now: Instant) -> Board {
        let likely = self.by_address();
        let mut board = Board::default();
        for target in targets {
            let id =
                TargetId(u32::try_from(board.slots.len()).expect("clusters x addresses x checks of a Plan"));
            let slot = match self.kin(&target.aim).next() {
                Some(kin) => BoardEntry { target, ..self.slot(kin).clone() },
                None => {
                    let known = TargetVerdict::unknown(now);
                    let counts = likely.get(&target.aim.key.address).copied().unwrap_or(Verdict::Unknown);
                    let known = TargetVerdict { counts, ..known };
                    let reported = SelfReport::default();
                    BoardEntry { target, known, certificate: None, reported, agreed: None, resigned: None }
                }
            };
            board.by_key.insert(slot.target.aim.key.clone(), id);
            board.by_probe.entry(slot.target.aim.probe).or_default().push(id);
            let pool = (slot.target.cluster, slot.target.check, slot.target.family());
            board.pools.entry(pool).or_default().push(id);
            board.slots.push(slot);
        }
        board
    }

    /// The best verdict on each address under any check, for targets whose check is new: a wrong "up" is soon
    /// corrected, whereas a reload that changes a check or the probed addresses must not put a whole cluster in doubt.
    fn by_address(&self) -> HashMap<IpAddr, Verdict> {
        let mut known = HashMap::new();
        for slot in &self.slots {
            let Some(settled) = slot.known.settled() else { continue };
            let best = known.entry(slot.target.aim.key.address).or_insert(settled);
            if settled == Verdict::Up {
                *best = settled;
            }
        }
        known
    }

    /// The target with this name; `None` if it is gone or probed in another way now.
    pub fn find(&self, aim: &Aim) -> Option<TargetId> {
        let id = *self.by_key.get(&aim.key)?;
        self.target(id).aim.same(aim).then_some(id)
    }

    /// The targets to which an outcome for this [`Aim`] applies: the one with its name, or else, since a reload may
    /// have renamed it, all that are probed alike.
    pub fn kin(&self, aim: &Aim) -> impl Iterator<Item = TargetId> + use<> {
        let own = self.find(aim);
        let alike = self.by_probe.get(&aim.probe).filter(|_| own.is_none()).into_iter().flatten();
        let alike: Vec<TargetId> =
            alike.filter(|id| self.target(**id).aim.is_probed_as(aim)).copied().collect();
        own.into_iter().chain(alike)
    }

    /// All targets.
    pub fn ids(&self) -> impl Iterator<Item = TargetId> + use<> {
        (0..u32::try_from(self.slots.len()).expect("as many as carried counted")).map(TargetId)
    }

    /// A target.
    pub fn target(&self, id: TargetId) -> &Target {
        &self.slot(id).target
    }

    /// What is known of a target.
    pub fn known(&self, id: TargetId) -> &TargetVerdict {
        &self.slot(id).known
    }

    /// This nameserver's verdict on a target, with its age and cause.
    pub fn dated(&self, id: TargetId) -> DatedVerdict {
        self.slot(id).known.tracker.dated()
    }

    /// The certificate that a target last presented, if any.
    pub fn certificate(&self, id: TargetId) -> Option<Certificate> {
        self.slot(id).certificate
    }

    /// What a target last reported about itself.
    pub fn reported(&self, id: TargetId) -> &SelfReport {
        &self.slot(id).reported
    }

    /// What is to be probed, for [`Rounds::load`](super::rounds::Rounds::load). `withdrawn` tells whether an operator
    /// has taken the target's node out of the answers.
    pub fn listed<'b>(
        &'b self,
        withdrawn: impl Fn(&Target) -> bool + 'b,
    ) -> impl Iterator<Item = Listed> + 'b {
        self.slots.iter().map(move |slot| Listed {
            aim: slot.target.aim.clone(),
            known: slot.known.clone(),
            withdrawn: withdrawn(&slot.target),
        })
    }

    /// The verdicts of a check on the members of a pool, in the order of
    /// [`Cluster::members`](crate::places::cluster::Cluster::members). `checks` are the Plan's.
    pub fn judged(
        &self,
        checks: &[Arc<Check>],
        cluster: ClusterId,
        check: CheckId,
        family: IpFamily,
    ) -> Vec<MemberVerdict> {
        let Kind::Several(several) = &checks[usize::from(check.0)].kind else {
            let ids = self.pools.get(&(cluster, check, family)).into_iter().flatten();
            return ids.map(|id| self.slot(*id).judged()).collect();
        };
        let layers = several.of.iter().map(|layer| self.judged(checks, cluster, *layer, family));
        let layers: Vec<_> = layers.collect();
        let members = layers.iter().map(Vec::len).min().unwrap_or(0);
        let of_member = |member: usize| {
            let layers = || layers.iter().map(|layer| layer[member]);
            let judged = MemberVerdict {
                verdict: together(several.least, layers().map(|layer| layer.verdict)),
                unheld: together(several.least, layers().map(|layer| layer.unheld)),
                returned: returned(several.least, layers()),
                drains: layers().any(|layer| layer.drains),
                mostly_fails: layers().any(|layer| layer.mostly_fails),
                is_drilled: layers().any(|layer| layer.is_drilled),
                apart: 0,
            };
            let any = layers().fold(0, |any, layer| any | layer.apart);
            let is_apart = |region: &u32| {
                let there = together(several.least, layers().map(|layer| layer.seen_from(*region)));
                any >> region & 1 == 1 && (there == Verdict::Down) == judged.passes()
            };
            let apart = if any == 0 {
                0
            } else {
                (0..64).filter(is_apart).fold(0, |apart, region| apart | 1 << region)
            };
            MemberVerdict { apart, ..judged }
        };
        (0..members).map(of_member).collect()
    }

    /// Takes what a state machine reports of its target; `None` if neither answers nor displays change.
    pub fn update(&mut self, target: TargetId, known: &TargetVerdict) -> Option<Affects> {
        let slot = &mut self.slots[target.0 as usize];
        slot.resigned = None;
        let last = std::mem::replace(&mut slot.known, known.clone());
        let bears = |known: &TargetVerdict| {
            let tracker = &known.tracker;
            let seen = tracker.seen().verdict;
            (known.counts, tracker.verdict(), seen, tracker.returned(), tracker.is_remembered())
        };
        let shown =
            |known: &TargetVerdict| (known.tracker.dated().cause_now().cloned(), known.tracker.relapses());
        match (bears(&last) == bears(known), shown(&last) == shown(known)) {
            (false, _) => Some(Affects::Answers),
            (true, false) => Some(Affects::Display),
            (true, true) => None,
        }
    }

    /// Replaces what is known of a target by a verdict of up or down, for rehearsals. [`Board::put_back`] takes the
    /// result to undo it.
    pub fn presume(&mut self, target: TargetId, verdict: Verdict, now: Instant) -> Presumed {
        let presumed = TargetVerdict::of(Tracker::holding(verdict, now, None));
        let slot = &mut self.slots[target.0 as usize];
        Presumed(target, std::mem::replace(&mut slot.known, presumed), slot.agreed.take())
    }

    /// Undoes [`Board::presume`].
    pub fn put_back(&mut self, Presumed(target, before, agreed): Presumed) {
        let slot = &mut self.slots[target.0 as usize];
        (slot.known, slot.agreed) = (before, agreed);
    }

    /// This nameserver's vote on a target.
    pub fn vote(&self, target: TargetId) -> Vote {
        let slot = self.slot(target);
        Vote::of(&slot.known.tracker, slot.reported.drain)
    }

    /// The verdict on one target that answers use.
    pub fn judged_alone(&self, target: TargetId) -> MemberVerdict {
        self.slot(target).judged()
    }

    /// Takes the verdict of a fleet on a target; `None`: this nameserver's own counts. Returns when to call this again:
    /// vantages that disagree put a target in doubt only for a while, and the last own verdict on a target that others
    /// probe expires.
    pub fn agree(
        &mut self,
        target: TargetId,
        judgement: Option<Judgement>,
        drains: bool,
        now: Instant,
    ) -> Option<Instant> {
        let slot = &mut self.slots[target.0 as usize];
        let last = slot.agreed.take();
        let Some(Judgement { is_down, is_held, is_split, mostly_fails, apart }) = judgement else {
            if let (Some(until), Some(last)) = (&mut slot.resigned, last) {
                // The nameservers that probed this target are gone: their verdict counts until this one has its own.
                (slot.known.counts, *until) = (last.judged.verdict, now + RESIGNED_MAX);
            }
            let resigned = slot.resigned.filter(|until| *until > now);
            if slot.resigned.is_some() && resigned.is_none() {
                slot.known.counts = Verdict::Unknown;
            }
            return resigned;
        };
        let (own, before) = (slot.judged(), last.map(|last| last.judged));
        let doubt = match slot.known.counts {
            Verdict::Suspect { until } if Vote::of(&slot.known.tracker, false).sight == Sight::Up => {
                Some(until)
            }
            _ => None,
        };
        let split = is_split.then(|| last.and_then(|last| last.split).unwrap_or(now));
        let until = split.map(|since| since + SPREAD_MAX).filter(|until| *until > now);
        let unheld = match (is_down, doubt.or(until)) {
            (true, _) => Verdict::Down,
            (false, Some(until)) => Verdict::Suspect { until },
            (false, None) => Verdict::Up,
        };
        let returned = match before {
            _ if is_down => None,
            Some(before) if before.unheld == Verdict::Down => Some(now),
            Some(before) => before.returned,
            None => own.returned,
        };
        let verdict = if is_held { Verdict::Down } else { unheld };
        let judged =
            MemberVerdict { verdict, unheld, returned, drains, mostly_fails, is_drilled: false, apart };
        slot.agreed = Some(FleetVerdict { judged, split });
        until
    }

    /// Forgets this nameserver's verdict on a target that other vantages probe from now on. Answers use it for a while
    /// longer, until those vote.
    pub fn resign(&mut self, target: TargetId, now: Instant) {
        let counts = self.slot(target).judged().verdict;
        let slot = &mut self.slots[target.0 as usize];
        if slot.resigned.is_none() {
            (slot.known, slot.resigned) =
                (TargetVerdict { counts, ..TargetVerdict::unknown(now) }, Some(now + RESIGNED_MAX));
        }
    }

    /// Takes a detail that a probe learned. `None` if the target is gone, is probed in another way now, or has reported
    /// the same before; loads are compared as whole percentages. The change is `CertificateChange::Other` for all
    /// details but certificates.
    pub fn note(&mut self, aim: &Aim, note: &Note, now: Instant) -> Option<(TargetId, CertificateChange)> {
        let id = self.find(aim)?;
        let slot = &mut self.slots[id.0 as usize];
        let before = slot.reported.clone();
        match note {
            Note::Certificate { left } => {
                let within = aim.check.kind.tls()?.expires_within;
                let (fresh, look) = Certificate::look(slot.certificate, *left, within, now)?;
                slot.certificate = Some(fresh);
                return Some((id, look));
            }
            Note::Load { used } => slot.reported.load = Some((used * 100.0).round() / 100.0),
            Note::Drain(drain) => slot.reported.drain = *drain,
            // Clock differences serve to check this machine's clock, and say nothing about the target.
            Note::Clock { .. } => return None,
            Note::Warning(warning) => slot.reported.warning.clone_from(warning),
        }
        (slot.reported != before).then_some((id, CertificateChange::Other))
    }

    /// The verdicts on all targets that were ever probed, for the state file.
    pub fn kept(&self, now: Instant) -> Vec<Kept> {
        self.slots.iter().filter_map(|slot| slot.known.kept(&slot.target.aim, now)).collect()
    }

    /// Restores stored verdicts on targets that are still unknown. An entry must have the target's probed address, port
    /// and kind of check; of several, the one with the target's name counts.
    pub fn restore(&mut self, kept: &[Kept], now: Instant) {
        let mut by_probe: HashMap<(SocketAddr, &str), Vec<&Kept>> = HashMap::new();
        for old in kept {
            by_probe.entry((old.probe, &old.kind)).or_default().push(old);
        }
        for slot in &mut self.slots {
            let aim = &slot.target.aim;
            let Some(alike) = by_probe.get(&(aim.probe, aim.check.kind.word())) else { continue };
            let old = alike.iter().find(|old| old.key == aim.key).or(alike.first());
            if let Some(known) = old.and_then(|old| old.known(now))
                && slot.known.tracker.verdict() == Verdict::Unknown
            {
                slot.known = known;
            }
        }
    }

    fn slot(&self, id: TargetId) -> &BoardEntry {
        &self.slots[id.0 as usize]
    }
}

/// For a member that must pass `least` of several checks: when the `least`-th of them passed again after a failure.
/// Checks that were never down count as the earliest.
fn returned(least: u8, layers: impl Iterator<Item = MemberVerdict>) -> Option<Instant> {
    let up = layers.filter(|layer| matches!(layer.unheld, Verdict::Up | Verdict::Suspect { .. }));
    let mut since: Vec<_> = up.map(|layer| layer.returned).collect();
    since.sort_unstable();
    since.get(usize::from(least).saturating_sub(1)).copied().flatten()
}

impl BoardEntry {
    /// The verdict that answers use: a fleet's, else this nameserver's own.
    fn judged(&self) -> MemberVerdict {
        if let Some(agreed) = &self.agreed {
            return agreed.judged;
        }
        let TargetVerdict { tracker, counts } = &self.known;
        let is_held = *counts == Verdict::Down && tracker.passes();
        // A verdict from before a restart counts as suspect until a probe confirms it, which shortens the TTL. After a
        // late or failed probe it counts as unknown, so that nodes that are surely up come first.
        let believed = |verdict| match (tracker.observed().filter(|_| tracker.is_remembered()), verdict) {
            (Some(until), Verdict::Up) => Verdict::Suspect { until },
            (Some(_), Verdict::Suspect { .. }) => Verdict::Unknown,
            (_, verdict) => verdict,
        };
        let unheld = believed(if is_held { tracker.seen().verdict } else { *counts });
        let returned = tracker.returned().filter(|_| unheld != Verdict::Down);
        let (drains, is_drilled) = (self.reported.drain, is_drilled(tracker));
        let mostly_fails = is_held && tracker.mostly_fails();
        MemberVerdict {
            verdict: believed(*counts),
            unheld,
            returned,
            drains,
            mostly_fails,
            is_drilled,
            apart: 0,
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests;
