//! Tracks which engine serves UDP, and the XDP counters.

use std::sync::{Arc, Mutex};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::observability::status::UdpEngineStatus;
use steerdns_net::xdp::XdpQueueCounters;

/// Which engine serves UDP, and the XDP counters.
#[derive(Debug, Default)]
pub(crate) struct UdpStats {
    /// Names the socket engine even while XDP is active.
    engine: Mutex<UdpEngineStatus>,
    queues: Mutex<Vec<Arc<XdpQueueCounters>>>,
}

impl UdpStats {
    /// Records, for `/status`, the name of the I/O implementation that reads the UDP sockets, such as `mmsg`.
    pub(crate) fn set_socket_engine(&self, engine: &'static str) {
        lock_ignore_poison(&self.engine).engine = engine.into();
    }

    /// Records that XDP is active. `description` names the interface and the mode.
    pub(crate) fn set_xdp_active(&self, description: String) {
        lock_ignore_poison(&self.engine).xdp = Some(description);
    }

    /// Records why XDP is not active even though it is configured.
    pub(crate) fn set_xdp_failed(&self, reason: String) {
        let mut engine = lock_ignore_poison(&self.engine);
        (engine.xdp, engine.why_not_xdp) = (None, Some(reason));
    }

    /// Registers the counters of an XDP receive queue, so that they appear in the metrics.
    pub(crate) fn add_queue(&self, counts: &Arc<XdpQueueCounters>) {
        lock_ignore_poison(&self.queues).push(Arc::clone(counts));
    }

    /// Returns, for `/status`, which I/O implementation answers UDP queries: `xdp` while XDP is active, or
    /// else the one that reads the sockets.
    pub(super) fn active_engine(&self) -> UdpEngineStatus {
        let engine = lock_ignore_poison(&self.engine).clone();
        if engine.xdp.is_some() { UdpEngineStatus { engine: "xdp".into(), ..engine } } else { engine }
    }

    /// Returns the number of queries that the kernel dropped because an XDP queue was full.
    #[cfg(target_os = "linux")]
    pub(super) fn xdp_drops(&self) -> u64 {
        lock_ignore_poison(&self.queues).iter().map(|queue| queue.dropped.count()).sum()
    }

    /// Writes the Prometheus metrics for XDP: whether the server has fallen back to ordinary UDP sockets, and
    /// how many packets it received through XDP.
    pub(super) fn write_metrics(&self, text: &mut Exposition) {
        let is_failing = self.active_engine().why_not_xdp.is_some();
        let help = "Whether the server has fallen back from XDP to regular UDP sockets (1) or not (0). \
                    `steerdns status` shows the reason.";
        text.family("steerdns_xdp_fallback", MetricKind::Gauge, help).add_sample(&[], u64::from(is_failing));
        let received: u64 = lock_ignore_poison(&self.queues).iter().map(|queue| queue.received.count()).sum();
        let help = "Total number of packets received through XDP instead of regular sockets. These packets \
                    are also counted in the UDP metrics.";
        text.family("steerdns_xdp_packets_total", MetricKind::Counter, help).add_sample(&[], received);
    }
}
