//! Reports from the prober's thread to the publisher.

use std::sync::Arc;
use std::time::Instant;

use super::Isolation;
use crate::health::doubt::{NoWay, Share};
use crate::health::known::TargetVerdict;
use crate::health::target::Aim;
use crate::health::tracker::{Change, Tracker};
use crate::health::verdict::{Cause, Death, Verdict};
use crate::places::cluster::IpFamily;

/// The most verdict changes that wait for a busy publisher; beyond it, the older half is dropped. The resulting state is always reported.
const TURNED_MAX: usize = 100_000;

/// What has changed since the last report.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Targets whose state has changed.
    pub known: Vec<(Arc<Aim>, TargetVerdict)>,
    /// Verdict changes, in order.
    pub turned: Vec<VerdictChange>,
    /// When the vantage began to doubt itself; `None`: it does not.
    pub doubting: Option<Instant>,
    /// Why probes cannot leave this server, if that is why it doubts itself.
    pub no_way: Option<Arc<NoWay>>,
    /// For each address family, whether this server may have lost its own connectivity.
    pub isolation: [Isolation; 2],
    /// Doubts that began or ended.
    pub doubts: Vec<DoubtNews>,
    /// Targets that died while the vantage doubted itself, and leave the answers only now.
    pub buried: Vec<(Arc<Aim>, Death)>,
}

/// A verdict that changed.
#[derive(Clone, Debug)]
pub struct VerdictChange {
    /// The target.
    pub aim: Arc<Aim>,
    /// The old verdict.
    pub from: Verdict,
    /// The new verdict.
    pub to: Verdict,
    /// The last failure.
    pub cause: Option<Cause>,
    /// How the death was detected, if the change is one.
    pub death: Option<Death>,
}

/// A doubt of the vantage that began or ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DoubtNews {
    /// The address family.
    pub family: IpFamily,
    /// Whether the doubt began; else it ended.
    pub began: bool,
    /// The targets that fell recently.
    pub fallen: Share,
    /// The canaries that fail.
    pub failing: Share,
    /// Why probes cannot leave this server, if that began the doubt.
    pub no_way: Option<Arc<NoWay>>,
}

impl Report {
    /// Whether there is nothing to report.
    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.turned.is_empty() && self.doubts.is_empty() && self.buried.is_empty()
    }

    /// Adds a verdict change, unless only the deadline of a doubt has changed.
    pub(super) fn add_change(&mut self, aim: &Arc<Aim>, tracker: &Tracker, change: Change) {
        let Change { from, to, death } = change;
        if let (Verdict::Suspect { .. }, Verdict::Suspect { .. }) = (from, to) {
            return;
        }
        if self.turned.len() >= TURNED_MAX {
            self.turned.drain(..TURNED_MAX / 2);
        }
        self.turned.push(VerdictChange { aim: aim.clone(), from, to, cause: tracker.dated().cause, death });
    }
}
