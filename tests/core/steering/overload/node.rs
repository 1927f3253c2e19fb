//! A simulated media server: how load and faults affect its viewers and its probes.

use std::net::IpAddr;
use std::time::Duration;

use steerdns_core::health::verdict::{FailureCause, ProbeResult};

use crate::support::seeded_rng::SeededRng;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum NodeModel {
    /// Responds in 3 ms up to 60% load, rising linearly to 2 s at 100% and on from there.
    Gradual,
    /// Responds in 3 ms up to 100% load, and not at all beyond it.
    Cliff,
    /// Responds in 3 ms, with status 503 beyond 100% load.
    Rejects,
    /// Responds in 600 ms from 10% load, and not at all beyond 100%.
    SlowPage,
    /// Responds in 3 ms at any load, so only its load reports show an overload.
    AlwaysFast,
}

/// A fault that affects a node's probes, but not its viewers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum CheckFault {
    MonitorGap,
    Hang,
    Status(u16),
    /// The status page takes 600 ms, and 1% of the packets are lost.
    SlowAndLossy,
}

pub(super) struct Node {
    pub(super) cluster: usize,
    pub(super) address: IpAddr,
    pub(super) capacity: usize,
    /// The share of `capacity` that the state of the cache allows.
    pub(super) warmth: f64,
    /// The share of `capacity` that a bottleneck leaves which the load reports do not show.
    pub(super) hidden_limit: f64,
    pub(super) viewers: usize,
    pub(super) is_running: bool,
    /// How many of every three requests get status 502.
    pub(super) errors_in_three: u32,
    pub(super) check_fault: Option<CheckFault>,
}

impl Node {
    pub(super) fn load(&self) -> f64 {
        self.reported_load() / self.hidden_limit
    }

    pub(super) fn reported_load(&self) -> f64 {
        self.viewers as f64 / self.capacity as f64 / self.warmth
    }

    pub(super) fn is_working(&self) -> bool {
        self.is_running && self.errors_in_three == 0
    }

    /// Returns the share of the time for which the node's viewers are frozen.
    pub(super) fn frozen_share(&self) -> f64 {
        if self.load() > 1.0 { 1.0 } else { f64::from(self.errors_in_three) / 3.0 }
    }
}

/// The source of one router's probes.
pub(super) struct NodeProber {
    /// The number of probes so far, for each node.
    counts: Vec<u32>,
    rng: SeededRng,
}

impl NodeProber {
    pub(super) fn new(node_count: usize, rng: SeededRng) -> NodeProber {
        NodeProber { counts: vec![0; node_count], rng }
    }

    /// Returns how long a probe that starts now takes, and its result.
    pub(super) fn probe(
        &mut self,
        nodes: &[Node],
        index: usize,
        model: NodeModel,
        timeout: Duration,
    ) -> (Duration, ProbeResult) {
        let node = &nodes[index];
        let failed = |layer, message: &str| ProbeResult::Failed(FailureCause::new(layer, message));
        let status = |code: u16| ProbeResult::Failed(FailureCause::http_status(code, code.to_string()));
        self.counts[index] += 1;
        if !node.is_running {
            return (Duration::ZERO, ProbeResult::Failed(FailureCause::refused("connect")));
        }
        if self.counts[index] % 3 < node.errors_in_three {
            return (Duration::ZERO, status(502));
        }
        let load_secs = match (model, node.load()) {
            (NodeModel::Rejects, load) if load > 1.0 => return (Duration::ZERO, status(503)),
            (NodeModel::AlwaysFast | NodeModel::Rejects, _) => 0.0,
            (NodeModel::Gradual, load) => (load - 0.6).max(0.0) / 0.4 * 1.997,
            (NodeModel::SlowPage, load @ ..=1.0) => (6.0 * load).min(0.6),
            (NodeModel::Cliff | NodeModel::SlowPage, load) => f64::from(u8::from(load > 1.0)) * 60.0,
        };
        let fault_secs = match node.check_fault {
            Some(CheckFault::Hang) => 60.0,
            Some(CheckFault::SlowAndLossy) => 0.6 + self.retransmission_secs(),
            _ => 0.0,
        };
        let latency = Duration::from_secs_f64(0.003 + load_secs + fault_secs);
        match node.check_fault {
            _ if latency > timeout => (timeout, failed("request", "no response")),
            Some(CheckFault::MonitorGap) => (latency, failed("playlist", "stalled")),
            Some(CheckFault::Status(code)) => (latency, status(code)),
            _ => (latency, ProbeResult::Succeeded(latency)),
        }
    }

    /// A probe needs four packets: two for the handshake, the request and the response.
    fn retransmission_secs(&mut self) -> f64 {
        let mut total = 0.0;
        for mut timeout_secs in [1.0, 1.0, 0.2, 0.2] {
            while self.rng.next_bool(1) {
                total += timeout_secs;
                timeout_secs *= 2.0;
            }
        }
        total
    }
}
