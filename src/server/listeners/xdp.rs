//! Runs the XDP engine alongside the sockets, with one thread per queue and one that monitors the interface.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use socket2::{Domain, Protocol, Socket, Type};

use super::query_log::QueryTapSet;
use super::{ServedUdpAddress, random_u64};
use crate::error::StartError;
use crate::process::threads::spawn_named;
use crate::stats::ServerStats;
use crate::stats::udp::UdpStats;
use steerdns_config::server::ServerConfig;
use steerdns_config::server::udp::XdpConfig;
use steerdns_core::authority::answer::worker::{Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::base::text::format_count;
use steerdns_core::health::check::CheckKind;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_net::handler::{HandlerContext, STOP_POLL_INTERVAL};
use steerdns_net::xdp::SocketSendReason;
use steerdns_net::xdp::attach::{XdpAttachment, lookup_usable_interface};
use steerdns_net::xdp::error::XdpError;
use steerdns_net::xdp::interface::is_xdp_eligible;
use steerdns_net::xdp::kernel::capabilities::{self, NET_RAW, XDP_ONLY};
use steerdns_net::xdp::queue::{XdpListener, XdpQueue};

/// Interval between checks of the interface and its addresses, in multiples of [`STOP_POLL_INTERVAL`] (half a
/// second in total).
const RECHECK_ROUNDS: usize = 2;
/// How long `status` mentions responses that took an unusual path, in multiples of [`STOP_POLL_INTERVAL`] (ten
/// minutes in total).
const NOTICE_ROUNDS: usize = 2400;

/// An attached XDP filter and its queues, before their threads are started.
pub(crate) struct XdpEngine {
    filter: XdpAttachment,
    queues: Vec<XdpQueue>,
}

impl XdpEngine {
    /// `listen` holds the bound addresses. The error explains why XDP is unavailable.
    pub(crate) fn attach(xdp_config: &XdpConfig, listen: &[SocketAddr]) -> Result<XdpEngine, String> {
        let filter = XdpAttachment::attach(&xdp_config.interface.value, listen, xdp_config.options);
        let (filter, queues) = filter.map_err(|reason| reason.describe(&xdp_config.interface.value))?;
        Ok(XdpEngine { filter, queues })
    }

    /// Returns the number of receive queues that XDP serves, each on its own thread.
    pub(crate) fn queue_count(&self) -> usize {
        self.queues.len()
    }

    /// Starts one thread per XDP receive queue and one that monitors the interface, and returns the latter,
    /// which exits last. `max_len` is the maximum response length in bytes.
    pub(crate) fn spawn_threads(
        self,
        addresses: &[ServedUdpAddress],
        max_len: usize,
        handler_context: &HandlerContext,
        stats: &ServerStats,
        taps: &mut QueryTapSet,
    ) -> Result<JoinHandle<()>, StartError> {
        let XdpEngine { filter, queues } = self;
        let queue_count = queues.len();
        let mut threads = Vec::new();
        for queue in queues {
            let mut listeners = Vec::new();
            for ServedUdpAddress { address, socket, rate_counts } in
                addresses.iter().filter(|served| is_xdp_eligible(served.address.ip()))
            {
                let worker = taps.attach_tap(Worker::with_shared_limit(rate_counts))?;
                let counters = stats
                    .metrics
                    .register_query_counters(Transport::Udp, IpFamily::from_address(address.ip()));
                listeners.push(XdpListener {
                    address: *address,
                    socket: Arc::clone(socket),
                    worker,
                    counters,
                });
            }
            stats.metrics.udp.add_queue(&queue.counters);
            let handler_context = handler_context.clone();
            let seed = random_u64()?;
            threads.push(spawn_named("dns-xdp", move || {
                queue.serve(listeners, &handler_context, max_len, seed)
            }));
        }

        let description = format!(
            "on `{}`: {}, {} mode, {}",
            filter.interface.name,
            format_count(queue_count, "queue"),
            if filter.native_mode_error.is_none() { "native" } else { "generic" },
            if filter.is_zero_copy { "zero-copy" } else { "no zero-copy" },
        );
        tracing::info!("serving UDP with XDP {description}");
        stats.metrics.udp.set_xdp_active(description);
        report_restrictions(filter.list_restrictions(), &stats.metrics.udp);
        let stop = Arc::clone(&handler_context.stop);
        let stats = Arc::clone(&stats.metrics.udp);
        Ok(spawn_named("xdp", move || monitor_interface(filter, threads, &stop, &stats)))
    }
}

/// Shows in `status` why some traffic uses regular sockets or a slower mode, and logs the new reasons.
fn report_restrictions(restrictions: Vec<String>, stats: &UdpStats) {
    for restriction in stats.set_xdp_restrictions(restrictions) {
        tracing::warn!("{restriction}");
    }
}

/// Tracks whether a counter has risen recently.
#[derive(Default)]
struct RecentIncrease {
    count: u64,
    rounds_left: usize,
}

impl RecentIncrease {
    /// Records the counter's value in this round of monitoring, and returns whether it has risen within the
    /// last [`NOTICE_ROUNDS`].
    fn observe_count(&mut self, count: u64) -> bool {
        self.rounds_left =
            if count > self.count { NOTICE_ROUNDS } else { self.rounds_left.saturating_sub(1) };
        self.count = count;
        self.rounds_left > 0
    }
}

/// Keeps the attached XDP program in sync with its network interface and the routing table until the server
/// stops or XDP fails. Then detaches it and joins `queues`, the threads that serve the receive queues.
fn monitor_interface(
    mut filter: XdpAttachment,
    queues: Vec<JoinHandle<Result<(), XdpError>>>,
    stop: &AtomicBool,
    stats: &UdpStats,
) {
    let interface = filter.interface.name.clone();
    let mut rerouted = RecentIncrease::default();
    let mut unrouted = RecentIncrease::default();
    let mut rounds = 0;
    let mut failure = None;
    while failure.is_none() && !queues.iter().any(JoinHandle::is_finished) {
        thread::park_timeout(STOP_POLL_INTERVAL);
        if stop.load(Ordering::Relaxed) {
            break;
        }
        rounds += 1;
        let refreshed = if rounds % RECHECK_ROUNDS == 0 { filter.refresh() } else { Ok(()) };
        failure = refreshed.and_then(|()| filter.refresh_routes()).err();
        let mut restrictions = filter.list_restrictions();
        if rerouted.observe_count(
            stats.sum_queues(|queue| &queue.socket_responses[SocketSendReason::Route as usize]),
        ) {
            restrictions.push(format!(
                "regular sockets send some responses to XDP queries, because the route to the client does not \
                 leave directly through `{interface}` on the VLAN of the query"
            ));
        }
        if unrouted.observe_count(stats.sum_queues(|queue| &queue.unrouted_responses)) {
            restrictions.push(
                "XDP returns some responses to the MAC address that sent the query, because there is no route to \
                 the client or the firewall rejects the responses; a load balancer at that address may \
                 drop these responses"
                    .into(),
            );
        }

        report_restrictions(restrictions, stats);
    }
    drop(filter);
    // The kernel releases the queues for the next start once their threads have closed the sockets.
    for queue in queues {
        let result = queue.join().unwrap_or(Err(XdpError::ThreadPanicked));
        failure = failure.or(result.err());
    }

    if let Some(reason) = failure {
        // The capabilities needed to reattach have been dropped.
        let reason = format!("{}; restart the server to re-enable XDP", reason.describe(&interface));
        tracing::warn!("serving UDP with sockets instead of XDP: {reason}");
        stats.set_xdp_failed(reason);
    }
}

/// Describes how XDP would run on this machine with these settings, for `steerdns check`. The error explains
/// why the server would fall back to sockets.
pub fn check_xdp_support(xdp_config: &XdpConfig, listen: &[SocketAddr]) -> Result<String, String> {
    let name = &xdp_config.interface.value;
    let interface = lookup_usable_interface(name, listen).map_err(|reason| reason.describe(name))?;
    let queues = format_count(interface.queue_count as usize, "queue");
    let mib = interface.locked_bytes() >> 20;
    let mut line = format!("UDP will use XDP on `{name}`: {queues}, {mib} MiB of locked memory");
    line.extend(interface.describe_queue_mismatch().map(|mismatch| format!("; {mismatch}")));
    let missing = capabilities::missing_for_xdp();
    if !missing.is_empty() {
        line += &format!(
            "; the server will need {}, which the current process does not have",
            missing.join(", ")
        );
    }
    Ok(line)
}

/// Prevents git, which may run before the XDP capabilities are dropped, from inheriting them. Call this
/// before any thread starts.
pub fn withhold_capabilities(config: &ServerConfig) {
    if config.udp.xdp.is_some() {
        // If the system rejects this, `drop_capabilities` reports it.
        let _ = capabilities::prevent_inheritance();
    }
}

/// Drops the XDP capabilities from all threads, whether or not XDP was attached. Retains CAP_NET_RAW if
/// `icmp` checks depend on it.
pub(crate) fn drop_capabilities(config: &ServerConfig, plan: &Plan) {
    if config.udp.xdp.is_none() {
        return;
    }
    let has_icmp_checks = plan.checks.iter().any(|check| matches!(check.kind, CheckKind::Icmp(_)));
    let can_open = |kind| Socket::new(Domain::IPV4, kind, Some(Protocol::ICMPV4)).is_ok();
    let dropped = if has_icmp_checks && !can_open(Type::DGRAM) && can_open(Type::RAW) {
        tracing::info!(
            "retaining CAP_NET_RAW for `icmp` health checks because `net.ipv4.ping_group_range` does not \
             include the server's group"
        );
        capabilities::drop_in_all_threads::<XDP_ONLY>()
    } else {
        capabilities::drop_in_all_threads::<{ XDP_ONLY | NET_RAW }>()
    };
    if let Err(error) = dropped {
        tracing::warn!("failed to drop the capabilities granted for XDP: {error}");
    }
}
