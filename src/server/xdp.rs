//! Runs the XDP engine beside the sockets: a thread for each queue, and one that watches the interface.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use socket2::{Domain, Protocol, Socket, Type};

use super::listening::chance;
use super::showing::Showing;
use super::start::NotStarted;
use super::threads::named;
use crate::files::server::ServerConfig;
use crate::files::server::udp::XdpConfig;
use crate::files::text::wording::format_count;
use crate::health::check::CheckKind;
use crate::io::net::handler::{HandlerContext, QueryHandler, STOP_POLL_INTERVAL};
use crate::io::net::xdp::attach::{XdpAttachment, XdpError, lookup_usable_interface};
use crate::io::net::xdp::interface::is_xdp_eligible;
use crate::io::net::xdp::kernel::capabilities::{self, NET_RAW, XDP_ONLY};
use crate::io::net::xdp::queue::{XdpListener, XdpQueue};
use crate::places::cluster::IpFamily;
use crate::server::stats::Stats;
use crate::server::stats::udp::UdpStats;
use crate::serving::answer::worker::{Transport, Worker};
use crate::serving::plan::Plan;

/// The interval between two examinations of the interface and the addresses, in multiples of
/// [`STOP_POLL_INTERVAL`]: half a second.
const FOLLOW_EACH: usize = 2;

/// An attached filter, and its queues, which have no threads yet.
pub(super) struct Xdp {
    attached: XdpAttachment,
    queues: Vec<XdpQueue>,
}

impl Xdp {
    /// Attaches XDP for the bound addresses. The error is a sentence.
    pub(super) fn attach(wish: &XdpConfig, listen: &[SocketAddr]) -> Result<Xdp, String> {
        let attached = XdpAttachment::attach(&wish.interface.value, listen, wish.zero_copy);
        let (attached, queues) = attached.map_err(|why| why.describe(&wish.interface.value))?;
        Ok(Xdp { attached, queues })
    }

    /// Starts all threads, and returns the one that ends last. `sockets` has one socket of each address.
    pub(super) fn serve<R: QueryHandler>(
        self,
        sockets: &[(SocketAddr, Arc<UdpSocket>)],
        octets: usize,
        answering: &HandlerContext<R>,
        stats: &Stats,
        showing: &mut Showing,
    ) -> Result<JoinHandle<()>, NotStarted> {
        let Xdp { attached, queues } = self;
        let (share, mut threads) = (queues.len(), Vec::new());
        for queue in queues {
            let mut listeners = Vec::new();
            for (address, socket) in sockets.iter().filter(|(address, _)| is_xdp_eligible(address.ip())) {
                let worker = showing.watched(Worker::new(share, chance()?))?;
                let tally = stats.tally(Transport::Udp, IpFamily::from_address(address.ip()));
                listeners.push(XdpListener {
                    address: *address,
                    socket: Arc::clone(socket),
                    worker,
                    counters: tally,
                });
            }
            stats.udp().add_queue(&queue.counters);
            let (answering, chance) = (answering.clone(), chance()?);
            threads.push(named("dns-xdp", move || {
                if let Err(error) = queue.serve(listeners, &answering, octets, chance) {
                    tracing::debug!("a queue of XDP ended: {error}");
                }
            }));
        }
        let how = format!(
            "on `{}`: {}, {} mode, {}",
            attached.interface.name,
            format_count(share, "queue"),
            if attached.is_native { "native" } else { "generic" },
            if attached.is_zero_copy { "zero copy" } else { "copying" },
        );
        tracing::info!("XDP answers UDP {how}");
        stats.udp().xdp_answers(how);
        let (stop, stats) = (Arc::clone(&answering.stop), Arc::clone(stats.udp()));
        Ok(named("xdp", move || watch(attached, threads, &stop, &stats)))
    }
}

/// Keeps the filter in step with the machine until the server stops or XDP must end; then detaches it.
fn watch(mut attached: XdpAttachment, queues: Vec<JoinHandle<()>>, stop: &AtomicBool, stats: &UdpStats) {
    let mut rounds = 0;
    let ended = loop {
        thread::park_timeout(STOP_POLL_INTERVAL);
        let has_ended = queues.iter().any(JoinHandle::is_finished);
        rounds += 1;
        if stop.load(Ordering::Relaxed) {
            break None;
        }
        if has_ended {
            break Some(XdpError::InterfaceGone);
        }
        if rounds % FOLLOW_EACH == 0
            && let Err(why) = attached.refresh()
        {
            break Some(why);
        }
    };
    let interface = attached.interface.name.clone();
    drop(attached);
    // The kernel frees the queues for the next start once their threads have closed the sockets.
    queues.into_iter().for_each(|queue| drop(queue.join()));
    if let Some(why) = ended {
        // The capabilities for attaching it again are gone.
        let why = format!("{}; XDP wants a restart", why.describe(&interface));
        tracing::warn!("sockets answer UDP, not XDP: {why}");
        stats.xdp_fails(why);
    }
}

/// What a server with these settings would do on this machine, for `steerdns check`. The error tells why sockets would answer.
pub fn foreseen(wish: &XdpConfig, listen: &[SocketAddr]) -> Result<String, String> {
    let name = &wish.interface.value;
    let interface = lookup_usable_interface(name, listen).map_err(|why| why.describe(name))?;
    let (queues, mib) =
        (format_count(interface.queue_count as usize, "queue"), interface.locked_bytes() >> 20);
    let mut line = format!("XDP answers UDP on `{name}`: {queues}, {mib} MiB of locked memory");
    let lacking = capabilities::missing_for_xdp();
    if !lacking.is_empty() {
        line += &format!(", if the server has {} (this command has not)", lacking.join(", "));
    }
    Ok(line)
}

/// Keeps the capabilities of XDP from git, which may run before they are dropped. Call it before any thread starts.
pub fn withhold_capabilities(server: &ServerConfig) {
    if server.udp.xdp.is_some() {
        // `drop_capabilities` reports a system that refuses this.
        let _ = capabilities::prevent_inheritance();
    }
}

/// Drops the capabilities that were given for XDP, whether or not it could be attached. CAP_NET_RAW stays if `icmp` checks depend on it.
pub(super) fn drop_capabilities(server: &ServerConfig, plan: &Plan) {
    if server.udp.xdp.is_none() {
        return;
    }
    let pings = plan.checks.iter().any(|check| matches!(check.kind, CheckKind::Icmp(_)));
    let opens = |kind| Socket::new(Domain::IPV4, kind, Some(Protocol::ICMPV4)).is_ok();
    let dropped = if pings && !opens(Type::DGRAM) && opens(Type::RAW) {
        tracing::info!(
            "it keeps CAP_NET_RAW for `icmp` checks, since `net.ipv4.ping_group_range` lacks its group"
        );
        capabilities::drop_in_all_threads::<XDP_ONLY>()
    } else {
        capabilities::drop_in_all_threads::<{ XDP_ONLY | NET_RAW }>()
    };
    if let Err(error) = dropped {
        tracing::warn!("the capabilities of XDP cannot be dropped: {error}");
    }
}
