//! Isolation detection. If many targets fail at once and most canaries fail too, this server's own network is
//! probably at fault, and verdicts are frozen. If most probes cannot even be sent, it certainly is.
//!
//! ```text
//! normal     --more than `threshold` of the targets fail at once, and most canaries fail--> isolated: verdicts freeze
//! normal     --most probes cannot be sent--> isolated
//! isolated   --probes can be sent, and most canaries or all but `threshold` of the targets respond--> recovering
//! recovering --targets that respond thaw at once, the others after they have had time to respond--> normal
//! recovering --the canaries and the targets fail again--> isolated
//! ```
//!
//! IPv4 and IPv6 are evaluated separately, since either can fail without the other.
//!
//! A target that recovers counts as up immediately, even while verdicts are frozen: a local network fault
//! cannot cause a success.
//!
//! The freeze ends when at least half of the canaries respond, or when the fraction of failing targets drops
//! to the `distrust` threshold or below. The second condition allows the freeze to end even if traffic to the
//! canaries is blocked. After a freeze, targets have at least 30 seconds to respond before they are marked
//! down.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::check::{CheckKind, HealthCheck};
use super::target::{ProbeSpec, ProbeTarget, TargetKey};
use crate::topology::cluster::{CheckId, ClusterId, IpFamily};

/// Failures within this time, plus the interval of their check, count as one event.
pub(crate) const FAILURE_WINDOW: Duration = Duration::from_secs(10);
/// The minimum time that targets get to respond again once this server is recovering. Targets that still fail
/// after it are removed from DNS responses.
pub(crate) const RECOVERY_GRACE: Duration = Duration::from_secs(30);
/// The maximum number of canaries.
pub const MAX_CANARIES: usize = 16;

/// The settings of isolation detection.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IsolationConfig {
    /// The fraction of an address family's targets that must fail at once; 0..=1.
    pub threshold: f64,
    /// Addresses that always respond, probed with a TCP connection. Without any, the server considers itself
    /// isolated only while its probes cannot be sent: it cannot distinguish other local network faults from
    /// failed targets.
    pub canaries: Vec<SocketAddr>,
}

impl IsolationConfig {
    pub fn canary_targets(&self) -> Vec<ProbeTarget> {
        let check =
            Arc::new(HealthCheck { fall: 3, rise: 2, ..HealthCheck::new(CANARY_KEY, CheckKind::Tcp, 0) });
        let target = |(address, member): (&SocketAddr, u8)| {
            let key = TargetKey {
                cluster: CANARY_KEY.into(),
                node: address.to_string().into(),
                address: address.ip(),
                check: CANARY_KEY.into(),
            };
            let spec = Arc::new(ProbeSpec {
                key,
                probe_addr: *address,
                check: check.clone(),
                named_host: None,
                site: None,
                full_load: None,
            });
            ProbeTarget {
                cluster: ClusterId(0),
                node: 0,
                member,
                check: CheckId(0),
                is_discovered: false,
                spec,
            }
        };
        self.canaries.iter().zip(0..).map(target).collect()
    }
}

/// The cluster and check key of canaries. It cannot collide, since configured keys cannot contain
/// parentheses.
pub(crate) const CANARY_KEY: &str = "(canary)";

/// A number of targets out of a total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetFraction {
    pub count: usize,
    pub total: usize,
}

impl TargetFraction {
    /// `threshold` is a fraction of the total, 0 to 1.
    pub(crate) fn exceeds(self, threshold: f64) -> bool {
        self.count as f64 > threshold * self.total as f64
    }

    /// Returns `false` if the total is zero.
    pub(crate) fn is_majority(self) -> bool {
        self.exceeds(0.5)
    }
}

/// Tracks whether this server is isolated in one address family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IsolationDetector {
    /// When the isolation began, or `None` if the server is not isolated.
    pub since: Option<Instant>,
    /// When the canaries, or nearly all targets, started to respond again.
    recovering_since: Option<Instant>,
    /// Whether verdicts were frozen because probes could not be sent.
    pub is_certain: bool,
}

/// Describes a loss of connectivity in which this server's probes cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectivityLoss {
    /// The affected address family, if probes over the other one can still be sent.
    pub only_family: Option<IpFamily>,
    pub last_error: Arc<str>,
}

impl fmt::Display for ConnectivityLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = self.only_family.map(|family| format!(" {}", family.name())).unwrap_or_default();
        write!(f, "this nameserver has no{family} connectivity: probes cannot be sent ({})", self.last_error)
    }
}

/// The evidence for isolation in one address family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IsolationSignals {
    /// Targets that recently went down or became suspect.
    pub recently_failed: TargetFraction,
    /// Targets that count as up although their probes fail.
    pub masked_failures: TargetFraction,
    pub failing_canaries: TargetFraction,
    /// Targets whose probes cannot be sent.
    pub unprobeable: TargetFraction,
}

/// What isolation detection does with the verdicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FreezeAction {
    NoChange,
    /// This server is isolated: freeze the verdicts.
    Freeze,
    /// The canaries, or nearly all targets, have been responding again for this long: thaw the verdicts on
    /// targets that respond, or that have had enough time to.
    Thaw(Duration),
}

impl IsolationDetector {
    /// Returns whether [`IsolationDetector::evaluate`] could have any effect: the server is isolated, most
    /// canaries fail, or most probes cannot be sent.
    pub(crate) fn needs_evaluation(
        &self,
        failing_canaries: TargetFraction,
        unprobeable: TargetFraction,
    ) -> bool {
        self.since.is_some() || failing_canaries.is_majority() || unprobeable.is_majority()
    }

    pub(crate) fn evaluate(
        &mut self,
        config: &IsolationConfig,
        signals: IsolationSignals,
        now: Instant,
    ) -> FreezeAction {
        let IsolationSignals { recently_failed, masked_failures, failing_canaries, unprobeable } = signals;
        let is_certain = unprobeable.is_majority();
        let canaries_down = failing_canaries.is_majority();

        match self.since {
            _ if is_certain => {
                *self =
                    IsolationDetector { since: self.since.or(Some(now)), recovering_since: None, is_certain };
                FreezeAction::Freeze
            }
            None if canaries_down
                && recently_failed.total > 0
                && recently_failed.exceeds(config.threshold) =>
            {
                *self = IsolationDetector { since: Some(now), recovering_since: None, is_certain };
                FreezeAction::Freeze
            }
            None => FreezeAction::NoChange,
            // The targets must be failing too. If only the canaries are, someone has shut them down.
            Some(_) if canaries_down && masked_failures.exceeds(config.threshold) => {
                self.recovering_since = None;
                self.is_certain = false;
                // Also freezes the targets that have failed since.
                FreezeAction::Freeze
            }
            Some(_) => {
                let recovering_since = *self.recovering_since.get_or_insert(now);
                FreezeAction::Thaw(now.saturating_duration_since(recovering_since))
            }
        }
    }

    pub(crate) fn reset(&mut self) {
        *self = IsolationDetector::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fraction(count: usize, total: usize) -> TargetFraction {
        TargetFraction { count, total }
    }

    fn make_signals(
        recently_failed: TargetFraction,
        masked_failures: TargetFraction,
        failing_canaries: TargetFraction,
    ) -> IsolationSignals {
        IsolationSignals {
            recently_failed,
            masked_failures,
            failing_canaries,
            unprobeable: TargetFraction::default(),
        }
    }

    #[test]
    fn isolation_requires_canaries_to_fail_too() {
        let config = IsolationConfig { threshold: 0.5, canaries: Vec::new() };
        let now = Instant::now();
        let evaluate = |recently_failed, failing_canaries| {
            IsolationDetector::default().evaluate(
                &config,
                make_signals(recently_failed, fraction(0, 0), failing_canaries),
                now,
            )
        };
        assert_eq!(evaluate(fraction(51, 100), fraction(2, 3)), FreezeAction::Freeze);
        assert_eq!(
            evaluate(fraction(51, 100), fraction(1, 3)),
            FreezeAction::NoChange,
            "most canaries respond, so the failures are real"
        );
        assert_eq!(
            evaluate(fraction(50, 100), fraction(3, 3)),
            FreezeAction::NoChange,
            "only half of the targets failed"
        );
        assert_eq!(evaluate(fraction(100, 100), fraction(0, 0)), FreezeAction::NoChange, "without canaries");
        assert_eq!(evaluate(fraction(0, 0), fraction(3, 3)), FreezeAction::NoChange);
    }

    #[test]
    fn isolation_is_certain_when_probes_cannot_be_sent() {
        let config = IsolationConfig::default();
        let now = Instant::now();
        let mut detector = IsolationDetector::default();
        let mut evaluate = |unprobeable| {
            detector.evaluate(
                &config,
                IsolationSignals { unprobeable: fraction(unprobeable, 10), ..IsolationSignals::default() },
                now,
            )
        };
        assert_eq!(
            [evaluate(5), evaluate(6), evaluate(5)],
            [FreezeAction::NoChange, FreezeAction::Freeze, FreezeAction::Thaw(Duration::ZERO)],
            "no canaries are needed"
        );
    }

    #[test]
    fn isolation_ends_when_the_canaries_recover() {
        let config = IsolationConfig { threshold: 0.5, canaries: Vec::new() };
        let start = Instant::now();
        let mut detector = IsolationDetector::default();
        let mut evaluate =
            |second, recently_failed: usize, masked_failures: usize, failing_canaries: usize| {
                let now = start + Duration::from_secs(second);
                let signals = make_signals(
                    fraction(recently_failed, 10),
                    fraction(masked_failures, 10),
                    fraction(failing_canaries, 3),
                );
                detector.evaluate(&config, signals, now)
            };
        let thaw = |seconds| FreezeAction::Thaw(Duration::from_secs(seconds));
        assert_eq!(evaluate(0, 9, 9, 3), FreezeAction::Freeze);
        assert_eq!(
            evaluate(60, 0, 9, 3),
            FreezeAction::Freeze,
            "during isolation, it does not matter when the targets failed"
        );
        assert_eq!(evaluate(61, 0, 9, 1), thaw(0));
        assert_eq!(evaluate(80, 0, 6, 2), FreezeAction::Freeze, "the canaries fail again");
        assert_eq!(evaluate(81, 0, 6, 0), thaw(0));
        assert_eq!(evaluate(111, 0, 6, 0), thaw(30));
    }

    #[test]
    fn isolation_ends_when_targets_recover_even_if_canaries_do_not() {
        let config = IsolationConfig { threshold: 0.5, canaries: Vec::new() };
        let mut detector = IsolationDetector::default();
        let now = Instant::now();
        let mut evaluate = |masked_failures| {
            detector.evaluate(
                &config,
                make_signals(fraction(9, 10), fraction(masked_failures, 10), fraction(3, 3)),
                now,
            )
        };
        assert_eq!(
            [evaluate(9), evaluate(6), evaluate(5)],
            [FreezeAction::Freeze, FreezeAction::Freeze, FreezeAction::Thaw(Duration::ZERO)]
        );
    }
}
