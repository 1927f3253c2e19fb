//! Closes inherited UDP sockets in excess of the configured number of threads.
//!
//! The kernel delivers a share of the queries to such a socket for as long as any process holds it. So a
//! temporary thread answers them until systemd and the previous process have closed their descriptors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use crate::process::threads::spawn_named;
use steerdns_net::handler::STOP_POLL_INTERVAL;
use steerdns_net::socket_pool::SocketPool;

/// How long other processes have to close their descriptors, in multiples of [`STOP_POLL_INTERVAL`] (five
/// seconds in total). Neither systemd nor the previous process confirms that it has done so.
const GRACE_ROUNDS: usize = 20;

/// Sets `surplus_stop`, which stops the readers of the surplus sockets, a few seconds after `sockets` permits
/// closing them, or as soon as `server_stop` is set.
pub(super) fn spawn_surplus_timer(
    sockets: Arc<SocketPool>,
    server_stop: Arc<AtomicBool>,
    surplus_stop: Arc<AtomicBool>,
) -> JoinHandle<()> {
    spawn_named("dns-surplus", move || {
        let mut rounds = 0;
        while rounds < GRACE_ROUNDS && !server_stop.load(Ordering::Relaxed) {
            thread::park_timeout(STOP_POLL_INTERVAL);
            rounds += usize::from(sockets.is_retiring_surplus());
        }
        surplus_stop.store(true, Ordering::Relaxed);
        tracing::info!("closing the inherited UDP sockets that exceed the number of threads");
    })
}
