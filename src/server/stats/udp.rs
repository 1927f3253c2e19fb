//! Which engine answers UDP, and the counts of XDP.

use std::sync::{Arc, Mutex};

use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{Exposition, MetricKind};
use crate::insight::status::UdpEngineStatus;
use crate::io::net::xdp::XdpQueueCounters;

/// Which engine answers UDP, and the counts of XDP.
#[derive(Debug, Default)]
pub struct UdpStats {
    /// With the engine of the sockets, also while XDP answers.
    engine: Mutex<UdpEngineStatus>,
    queues: Mutex<Vec<Arc<XdpQueueCounters>>>,
}

impl UdpStats {
    /// Sets the engine that reads the sockets.
    pub fn sockets_answer(&self, engine: &'static str) {
        lock_ignore_poison(&self.engine).engine = engine.into();
    }

    /// Notes that XDP answers, on which interface and in which mode.
    pub fn xdp_answers(&self, how: String) {
        lock_ignore_poison(&self.engine).xdp = Some(how);
    }

    /// Notes why XDP does not answer although the files ask for it.
    pub fn xdp_fails(&self, why: String) {
        let mut engine = lock_ignore_poison(&self.engine);
        (engine.xdp, engine.why_not_xdp) = (None, Some(why));
    }

    /// Adds the counters of a receive queue.
    pub fn add_queue(&self, counts: &Arc<XdpQueueCounters>) {
        lock_ignore_poison(&self.queues).push(Arc::clone(counts));
    }

    /// The engine, for `/status`.
    pub(super) fn engine(&self) -> UdpEngineStatus {
        let engine = lock_ignore_poison(&self.engine).clone();
        if engine.xdp.is_some() { UdpEngineStatus { engine: "xdp".into(), ..engine } } else { engine }
    }

    /// The queries that the kernel dropped because a queue of XDP was full.
    #[cfg(target_os = "linux")]
    pub(super) fn dropped(&self) -> u64 {
        lock_ignore_poison(&self.queues).iter().map(|queue| queue.dropped.count()).sum()
    }

    /// Writes the metrics of XDP.
    pub(super) fn write(&self, text: &mut Exposition) {
        let is_failing = self.engine().why_not_xdp.is_some();
        let help = "Whether sockets answer UDP although the files ask for XDP.";
        text.family("steerdns_xdp_fallback", MetricKind::Gauge, help).add_sample(&[], u64::from(is_failing));
        let received: u64 = lock_ignore_poison(&self.queues).iter().map(|queue| queue.received.count()).sum();
        let help = "Packets that XDP took in front of the sockets.";
        text.family("steerdns_xdp_packets_total", MetricKind::Counter, help).add_sample(&[], received);
    }
}
