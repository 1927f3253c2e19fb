//! Tracks which engine serves UDP, and the XDP counters.

use std::sync::{Arc, Mutex};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Counter, Exposition, MetricKind};
use steerdns_core::observability::status::UdpEngineStatus;
use steerdns_net::xdp::{SocketSendReason, XdpQueueCounters};

#[derive(Debug, Default)]
pub(crate) struct UdpStats {
    /// Names the socket engine even while XDP is active.
    engine: Mutex<UdpEngineStatus>,
    queues: Mutex<Vec<Arc<XdpQueueCounters>>>,
}

impl UdpStats {
    /// `engine` is a name such as `mmsg`.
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
        engine.xdp = None;
        engine.why_not_xdp = Some(reason);
        engine.xdp_restrictions = Vec::new();
    }

    /// Records why some traffic uses regular sockets or a slower mode while XDP is active. Returns the
    /// reasons that are new.
    pub(crate) fn set_xdp_restrictions(&self, mut restrictions: Vec<String>) -> Vec<String> {
        let previous =
            std::mem::replace(&mut lock_ignore_poison(&self.engine).xdp_restrictions, restrictions.clone());
        restrictions.retain(|restriction| !previous.contains(restriction));
        restrictions
    }

    pub(crate) fn sum_queues(&self, select: impl Fn(&XdpQueueCounters) -> &Counter) -> u64 {
        lock_ignore_poison(&self.queues).iter().map(|queue| select(queue).count()).sum()
    }

    pub(crate) fn add_queue(&self, counts: &Arc<XdpQueueCounters>) {
        lock_ignore_poison(&self.queues).push(Arc::clone(counts));
    }

    /// Names `xdp` while XDP is active, or else the socket engine.
    pub(super) fn active_engine(&self) -> UdpEngineStatus {
        let mut engine = lock_ignore_poison(&self.engine).clone();
        if engine.xdp.is_some() {
            engine.engine = "xdp".into();
            // Queries may arrive on another interface, such as another member of a bond or a virtual function.
            if self.sum_queues(|queue| &queue.received) == 0 {
                engine.xdp_restrictions.push("XDP has not received a query on this interface yet".into());
            }
        }
        engine
    }

    /// Returns the number of queries that the kernel dropped because an XDP queue was full.
    pub(super) fn xdp_drops(&self) -> u64 {
        self.sum_queues(|queue| &queue.dropped)
    }

    pub(super) fn write_metrics(&self, text: &mut Exposition) {
        let is_failing = self.active_engine().why_not_xdp.is_some();
        let help = "Whether the server has fallen back from XDP to regular UDP sockets (1) or not (0). \
                    `steerdns status` shows the reason.";
        text.family("steerdns_xdp_fallback", MetricKind::Gauge, help).add_sample(&[], u64::from(is_failing));
        let received = self.sum_queues(|queue| &queue.received);
        let help = "Total number of packets received through XDP instead of regular sockets. These packets \
                    are also counted in the UDP metrics.";
        text.family("steerdns_xdp_packets_total", MetricKind::Counter, help).add_sample(&[], received);
        let help = "Total number of responses to XDP queries that were sent through a regular socket, because \
                    the route uses another interface or VLAN (`route`), the next hop's MAC address had to be \
                    resolved or verified (`unresolved`), or the response was too large (`size`).";
        let mut family = text.family("steerdns_xdp_socket_responses_total", MetricKind::Counter, help);
        for reason in SocketSendReason::ALL {
            let count = self.sum_queues(|queue| &queue.socket_responses[reason as usize]);
            family.add_sample(&[("reason", reason.label())], count);
        }
    }
}
