//! State that a target's probes leave for later ones.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Instant;

use super::clock::StallClock;
use super::fault::Fault;
use super::load::Sample;
use super::position::Positions;
use super::resolve::Found;
use crate::base::lock::lock_ignore_poison;
use crate::health::check::{IcmpCheck, StreamSuffix};
use crate::health::stalls::ProbeFailureKind;
use crate::health::state_machine::VerdictTracker;
use crate::health::verdict::Verdict;

/// State that a target's probes leave for later ones, for checks that need more than a single look.
#[derive(Debug, Default)]
pub struct Memory {
    /// The prober's clock, which counts this server's stalls.
    pub(super) stall_clock: StallClock,
    /// The last reading of a load that is a rate.
    pub(super) load: Mutex<Option<Sample>>,
    /// Where the target's playlist stood at earlier probes.
    pub(super) playlist: Mutex<Positions>,
    /// By how many seconds the target's clock was ahead of ours when that was last reported, and when it was.
    pub(super) clock: Mutex<Option<(i64, Instant)>>,
    /// How many times in a row the target's command timed out.
    pub(super) hung: AtomicU32,
    /// The last answer for the target's name.
    pub(super) found: Arc<Mutex<Option<Found>>>,
    /// How many probes have taken an address of `found`: each takes the next one.
    pub(super) turn: AtomicU32,
    /// The random part of the names of the target's streams.
    streams: OnceLock<[u8; 5]>,
    /// How many probes have taken a stream name.
    published: AtomicU32,
    /// Whether the last echoes came back, oldest first; as many as the check's window.
    echoes: Mutex<VecDeque<bool>>,
}

/// An echo in flight. It counts as lost if it is dropped before it came back: its deadline passed, or the probe was
/// withdrawn, e.g. since a later echo came back first. It does not if a long stall of this server may have cost the reply.
#[derive(Debug)]
pub(super) struct SentEcho<'m> {
    memory: &'m Memory,
    sent: Instant,
    window: usize,
    counts: bool,
    returned: bool,
}

impl Memory {
    /// The memory of a target before its first probe. If the target is down, its commands count as hung from the start; if its verdict is
    /// unknown, after one timeout. So it does not take the slots of living targets for long.
    pub(super) fn of(tracker: Option<&VerdictTracker>, fall: u32, stall_clock: StallClock) -> Memory {
        let hung = match tracker.map(|tracker| tracker.raw_verdict().verdict) {
            None | Some(Verdict::Up | Verdict::Suspect { .. }) => 0,
            Some(Verdict::Unknown) => fall.saturating_sub(1),
            Some(Verdict::Down) => fall,
        };
        Memory { hung: AtomicU32::new(hung), stall_clock, ..Memory::default() }
    }

    /// The suffix of the next probe's stream name.
    pub(super) fn next_stream(&self) -> Result<StreamSuffix, Fault> {
        let drawn = super::random()?;
        Ok(StreamSuffix {
            target: *self.streams.get_or_init(|| drawn),
            probe: self.published.fetch_add(1, Relaxed),
        })
    }

    /// Records that an echo was sent.
    pub(super) fn echo_sent(&self, icmp: &IcmpCheck) -> SentEcho<'_> {
        let window = icmp.loss.as_ref().map_or(0, |loss| usize::from(loss.window));
        SentEcho {
            memory: self,
            sent: self.stall_clock.read().at,
            window,
            counts: window > 0,
            returned: false,
        }
    }

    /// The share of lost echoes in the window; `None` until the window is full, and if the check has none.
    pub(super) fn echo_loss(&self, icmp: &IcmpCheck) -> Option<f64> {
        let window = usize::from(icmp.loss.as_ref()?.window);
        let echoes = self.echoes();
        let lost = echoes.iter().filter(|returned| !**returned).count();
        (echoes.len() >= window).then(|| lost as f64 / echoes.len() as f64)
    }

    fn echoes(&self) -> MutexGuard<'_, VecDeque<bool>> {
        lock_ignore_poison(&self.echoes)
    }
}

impl SentEcho<'_> {
    /// The echo came back.
    pub(super) fn returned(&mut self) {
        self.returned = true;
    }

    /// The echo does not count: this server could not send or await it.
    pub(super) fn forget(&mut self) {
        self.counts = false;
    }
}

impl Drop for SentEcho<'_> {
    fn drop(&mut self) {
        let is_excused = || self.memory.stall_clock.may_have_caused(ProbeFailureKind::Error, self.sent);
        if !self.counts || (!self.returned && is_excused()) {
            return;
        }
        let mut echoes = self.memory.echoes();
        while echoes.len() >= self.window {
            echoes.pop_front();
        }
        echoes.push_back(self.returned);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::IcmpLossLimit;

    fn icmp(window: u16) -> IcmpCheck {
        IcmpCheck { loss: Some(IcmpLossLimit { max: 0.2, window }) }
    }

    fn send(memory: &Memory, icmp: &IcmpCheck, returns: bool) {
        let mut sent = memory.echo_sent(icmp);
        if returns {
            sent.returned();
        }
    }

    #[test]
    fn loss_is_computed_once_the_window_is_full() {
        let (memory, four) = (Memory::default(), icmp(4));
        for returns in [false, false, true] {
            send(&memory, &four, returns);
            assert_eq!(memory.echo_loss(&four), None);
        }
        send(&memory, &four, true);
        assert_eq!(memory.echo_loss(&four), Some(0.5));
        send(&memory, &four, true);
        assert_eq!(memory.echo_loss(&four), Some(0.25));
    }

    #[test]
    fn without_a_window_nothing_is_kept() {
        let (memory, none) = (Memory::default(), IcmpCheck { loss: None });
        send(&memory, &none, false);
        assert_eq!(memory.echo_loss(&none), None);
        assert!(memory.echoes().is_empty());
    }

    #[test]
    fn an_echo_that_failed_on_our_side_is_not_counted() {
        let (memory, one) = (Memory::default(), icmp(1));
        memory.echo_sent(&one).forget();
        assert_eq!(memory.echo_loss(&one), None);
    }
}
