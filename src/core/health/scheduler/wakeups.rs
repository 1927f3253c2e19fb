//! The queue of targets whose timers are pending.

use std::collections::BTreeSet;
use std::time::Instant;

use crate::health::probe_timer::START_GRID;

/// When a target is next due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wakeup {
    pub(super) time: Instant,
    /// Whether the target goes ahead of the others while the prober is behind schedule.
    pub(super) is_urgent: bool,
}

/// Times and serial numbers of targets: the routine ones, and the urgent ones.
#[derive(Debug, Default)]
pub(super) struct WakeupQueue([BTreeSet<(Instant, u64)>; 2]);

impl WakeupQueue {
    pub(super) fn replace(&mut self, serial: u64, old: Option<Wakeup>, new: Option<Wakeup>) {
        if old == new {
            return;
        }
        if let Some(Wakeup { time, is_urgent }) = old {
            self.0[usize::from(is_urgent)].remove(&(time, serial));
        }
        if let Some(Wakeup { time, is_urgent }) = new {
            self.0[usize::from(is_urgent)].insert((time, serial));
        }
    }

    pub(super) fn earliest(&self) -> Option<Instant> {
        self.0.iter().filter_map(BTreeSet::first).map(|(time, _)| *time).min()
    }

    pub(super) fn next_due(&self, now: Instant) -> Option<u64> {
        let due = self.0.each_ref().map(|wakeups| wakeups.first().filter(|(time, _)| *time <= now));
        let (_, serial) = match due {
            [Some((routine, _)), Some(urgent)] if now > *routine + START_GRID => urgent,
            _ => due.into_iter().flatten().min()?,
        };
        Some(*serial)
    }
}
