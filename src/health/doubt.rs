//! Self-doubt: when many targets fail at once and most canaries fail too, this server's own network (its *vantage*) is probably at fault,
//! and verdicts are frozen. When most probes cannot even leave this server, its network certainly is.
//!
//! ```text
//! trusting --more than `share` of the targets fall at once, and most canaries fail--> doubting: verdicts are frozen
//! trusting --most probes cannot leave this server--> doubting
//! doubting --probes leave, and most canaries, or all but `share` of the targets, answer--> calm: targets that answer again thaw at once,
//!            the others once they had time to answer--> trusting
//! calm     --the canaries and the targets fail again--> doubting
//! ```
//!
//! IPv4 and IPv6 are judged separately: either may be broken alone.
//!
//! A target that its probes bring up counts as up at once, even while verdicts are frozen: a success cannot be the vantage's fault.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::check::{Check, Kind};
use super::target::{Aim, Target, TargetKey};
use crate::places::cluster::{CheckId, ClusterId, IpFamily};

/// Falls within this time, plus the interval of their check, count as one event.
pub const WINDOW: Duration = Duration::from_secs(10);
/// The least time that targets get to answer again once the vantage is calm. Answers lose the targets that still fail after it.
pub const GRACE: Duration = Duration::from_secs(30);
/// The most canaries.
pub const CANARIES_MAX: usize = 16;

/// The settings of self-doubt.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Distrust {
    /// The share of a family's targets that must fall at once; 0..=1.
    pub share: f64,
    /// Addresses that always answer, probed by connecting over TCP. Without any, the server doubts itself only while
    /// its probes cannot leave it: it cannot tell other faults of its network from dead targets.
    pub canaries: Vec<SocketAddr>,
}

impl Distrust {
    /// The canaries as targets.
    pub fn targets(&self) -> Vec<Target> {
        let check = Arc::new(Check { fall: 3, rise: 2, ..Check::new(KEY, Kind::Tcp, 0) });
        let target = |(address, member): (&SocketAddr, u8)| {
            let key = TargetKey {
                cluster: KEY.into(),
                node: address.to_string().into(),
                address: address.ip(),
                check: KEY.into(),
            };
            let aim = Arc::new(Aim { key, probe: *address, check: check.clone(), by_name: None });
            Target { cluster: ClusterId(0), node: 0, member, check: CheckId(0), aim }
        };
        self.canaries.iter().zip(0..).map(target).collect()
    }
}

/// The cluster and check key of canaries: no key in files can contain parentheses.
const KEY: &str = "(canary)";

/// A part of a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// How many are in the part.
    pub some: usize,
    /// How many there are in all.
    pub all: usize,
}

impl Share {
    /// Whether the part is more than this share of the whole.
    pub fn exceeds(self, share: f64) -> bool {
        self.some as f64 > share * self.all as f64
    }
}

/// The vantage's self-doubt about one address family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Doubt {
    /// When the doubt began; `None`: there is none.
    pub since: Option<Instant>,
    /// When the canaries, or nearly all targets, began to answer again.
    calm: Option<Instant>,
    /// Whether verdicts were frozen because probes could not leave this server.
    pub is_certain: bool,
}

/// Why this server cannot reach anything: its probes cannot leave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoWay {
    /// The address family, if probes over the other one leave.
    pub only: Option<IpFamily>,
    /// The last error.
    pub what: Arc<str>,
}

impl fmt::Display for NoWay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let over = self.only.map(|family| format!(" over {}", family.name())).unwrap_or_default();
        write!(f, "this nameserver cannot reach anything{over}: its probes cannot be sent ({})", self.what)
    }
}

/// What the vantage observes in one family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sight {
    /// Targets that recently went down or suspect.
    pub fallen: Share,
    /// Targets that count as up, though their probes say otherwise.
    pub astray: Share,
    /// Canaries that fail.
    pub failing: Share,
    /// Targets whose probes cannot leave this server.
    pub unsent: Share,
}

/// What to do with the verdicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing changes.
    Stay,
    /// The vantage is in doubt: freeze the verdicts.
    Freeze,
    /// The canaries, or nearly all targets, have answered again for this long: thaw the verdicts on targets that answer
    /// again, or that had enough time to.
    Thaw(Duration),
}

impl Doubt {
    /// Whether [`Doubt::step`] could do anything: there is a doubt, or most canaries fail, or most probes cannot be sent.
    pub fn is_uneasy(&self, failing: Share, unsent: Share) -> bool {
        self.since.is_some() || is_most(failing) || is_most(unsent)
    }

    /// Decides what to do about the verdicts.
    pub fn step(&mut self, distrust: &Distrust, sight: Sight, now: Instant) -> Step {
        let Sight { fallen, astray, failing, unsent } = sight;
        let (is_certain, cut_off) = (is_most(unsent), is_most(failing));
        match self.since {
            _ if is_certain => {
                *self = Doubt { since: self.since.or(Some(now)), calm: None, is_certain };
                Step::Freeze
            }
            None if cut_off && fallen.all > 0 && fallen.exceeds(distrust.share) => {
                *self = Doubt { since: Some(now), calm: None, is_certain };
                Step::Freeze
            }
            None => Step::Stay,
            // The targets must fail, too: if only the canaries do, somebody has shut them off.
            Some(_) if cut_off && astray.exceeds(distrust.share) => {
                (self.calm, self.is_certain) = (None, false);
                // Freezes what has fallen since, too.
                Step::Freeze
            }
            Some(_) => {
                let calm = *self.calm.get_or_insert(now);
                Step::Thaw(now.saturating_duration_since(calm))
            }
        }
    }

    /// Ends the doubt.
    pub fn end(&mut self) {
        *self = Doubt::default();
    }
}

/// Whether the part is more than half of the whole.
fn is_most(share: Share) -> bool {
    share.all > 0 && share.exceeds(0.5)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests {
    use super::*;

    fn share(some: usize, all: usize) -> Share {
        Share { some, all }
    }

    fn sight(fallen: Share, astray: Share, failing: Share) -> Sight {
        Sight { fallen, astray, failing, unsent: Share::default() }
    }

    #[test]
    fn it_doubts_itself_only_where_canaries_fail_too() {
        let distrust = Distrust { share: 0.5, canaries: Vec::new() };
        let now = Instant::now();
        let step =
            |fallen, failing| Doubt::default().step(&distrust, sight(fallen, share(0, 0), failing), now);
        assert_eq!(step(share(51, 100), share(2, 3)), Step::Freeze);
        assert_eq!(step(share(51, 100), share(1, 3)), Step::Stay, "the targets really fail");
        assert_eq!(step(share(50, 100), share(3, 3)), Step::Stay, "only half of the targets fall");
        assert_eq!(step(share(100, 100), share(0, 0)), Step::Stay, "without canaries");
        assert_eq!(step(share(0, 0), share(3, 3)), Step::Stay);
    }

    #[test]
    fn it_knows_that_it_is_blind_when_its_probes_cannot_leave() {
        let (distrust, now) = (Distrust::default(), Instant::now());
        let mut doubt = Doubt::default();
        let mut step =
            |unsent| doubt.step(&distrust, Sight { unsent: share(unsent, 10), ..Sight::default() }, now);
        assert_eq!(
            [step(5), step(6), step(5)],
            [Step::Stay, Step::Freeze, Step::Thaw(Duration::ZERO)],
            "without canaries, too"
        );
    }

    #[test]
    fn it_comes_back_by_itself_when_the_canaries_do() {
        let distrust = Distrust { share: 0.5, canaries: Vec::new() };
        let start = Instant::now();
        let mut doubt = Doubt::default();
        let mut step = |second, fallen: usize, astray: usize, failing: usize| {
            let now = start + Duration::from_secs(second);
            let sight = sight(share(fallen, 10), share(astray, 10), share(failing, 3));
            doubt.step(&distrust, sight, now)
        };
        let thaw = |seconds| Step::Thaw(Duration::from_secs(seconds));
        assert_eq!(step(0, 9, 9, 3), Step::Freeze);
        assert_eq!(step(60, 0, 9, 3), Step::Freeze, "as long as it lasts, it does not matter when they fell");
        assert_eq!(step(61, 0, 9, 1), thaw(0));
        assert_eq!(step(80, 0, 6, 2), Step::Freeze, "the canaries fail again");
        assert_eq!(step(81, 0, 6, 0), thaw(0));
        assert_eq!(step(111, 0, 6, 0), thaw(30));
    }

    #[test]
    fn it_comes_back_when_the_world_does_though_its_canaries_stay_away() {
        let distrust = Distrust { share: 0.5, canaries: Vec::new() };
        let (mut doubt, now) = (Doubt::default(), Instant::now());
        let mut step =
            |astray| doubt.step(&distrust, sight(share(9, 10), share(astray, 10), share(3, 3)), now);
        assert_eq!([step(9), step(6), step(5)], [Step::Freeze, Step::Freeze, Step::Thaw(Duration::ZERO)]);
    }
}
