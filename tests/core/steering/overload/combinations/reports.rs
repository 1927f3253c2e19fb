//! How the nodes' true loads reach the nameserver.

use std::collections::VecDeque;

use crate::support::seeded_rng::SeededRng;

/// A counter's rate covers this many seconds.
const RATE_WINDOW_SECS: usize = 6;
/// What a saturated link reads.
const SATURATED_LOAD: f64 = 1.046;
/// What a node reads that only answers probes.
const MIN_LOAD: f64 = 0.0005;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum LoadSource {
    /// The health check reads an exact value.
    #[default]
    Gauge,
    /// The health check reads a byte counter.
    Counter,
    /// Nodes push the rate of their byte counter, also while probes fail.
    Push,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reporting {
    pub(super) source: LoadSource,
    /// The seconds without a report between two reports.
    pub(super) pause_secs: u64,
}

/// The recent loads of one node.
#[derive(Debug)]
pub(super) struct LoadMeter {
    /// The part of its load that the node reports.
    pub(super) scale: f64,
    recent: VecDeque<f64>,
}

impl Reporting {
    pub(super) fn random(rng: &mut SeededRng) -> Reporting {
        Reporting {
            source: [LoadSource::Gauge, LoadSource::Counter, LoadSource::Push][rng.next_below(3)],
            pause_secs: [0, 0, 1, 4, 9][rng.next_below(5)],
        }
    }
}

impl LoadMeter {
    pub(super) fn new() -> LoadMeter {
        LoadMeter { scale: 1.0, recent: VecDeque::new() }
    }

    /// Call once a second.
    pub(super) fn measure(&mut self, load: f64, source: LoadSource) -> f64 {
        if source == LoadSource::Gauge {
            return self.scale * load;
        }

        self.recent.push_front(load.clamp(MIN_LOAD, SATURATED_LOAD));
        self.recent.truncate(RATE_WINDOW_SECS);
        self.scale * self.recent.iter().sum::<f64>() / self.recent.len() as f64
    }
}
