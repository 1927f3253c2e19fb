//! Starts the DNS threads. If the initial load is slow, they serve static names before it finishes.
//!
//! ```text
//! load exceeds EARLY_SERVE_DELAY -> EarlyServer: sockets, DNS threads, a plan without location data; steered queries wait
//! load finishes                  -> `start` takes over the EarlyServer and publishes the first complete snapshot
//! ```

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::error::StartError;
use crate::listeners::query_log::QueryTapSet;
use crate::listeners::{BoundListeners, slow_path};
use crate::process::random_u64;
use crate::process::threads::spawn_named;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::topology::membership::Memberships;
use steerdns_io::admin::control;
use steerdns_io::clock::unix_now;
use steerdns_net::deferred::{SlowPathReceiver, slow_path_channel};
use steerdns_net::handler::HandlerContext;
use steerdns_net::panics;
use steerdns_net::socket_pool::SocketPool;

/// A load that takes longer than this starts a [`EarlyServer`]. Most configurations load faster.
const EARLY_SERVE_DELAY: Duration = Duration::from_secs(1);
/// Replaces [`EARLY_SERVE_DELAY`] if the inherited sockets can queue more queries than an [`EarlyServer`],
/// which would read steered queries only to drop them. After this long, their senders have given up anyway.
const QUEUED_EARLY_SERVE_DELAY: Duration = Duration::from_secs(10);
/// How much of a socket's receive buffer a query takes on Linux, including the kernel's overhead.
const QUEUED_QUERY_BYTES: usize = 832;

/// The threads that answer queries, and the state they share with the server's tasks.
#[derive(Debug)]
pub(crate) struct DnsThreads {
    pub(crate) addresses: Vec<SocketAddr>,
    /// See [`BoundListeners::describe`].
    description: String,
    pub(crate) threads: Vec<JoinHandle<()>>,
    /// Set to stop the threads.
    pub(crate) stop: Arc<AtomicBool>,
    /// Deferred queries, which [`slow_path::run_slow_path`] answers.
    pub(crate) slow_path_queue: SlowPathReceiver,
    pub(crate) taps: QueryTapSet,
    pub(crate) slow_path_worker: Worker,
}

impl DnsThreads {
    pub(crate) fn start(
        listeners: BoundListeners,
        config: &ServerConfig,
        snapshot_cell: &Arc<SnapshotCell>,
        stats: &ServerStats,
    ) -> Result<DnsThreads, StartError> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut taps = QueryTapSet::new(&stats.metrics.auth_failures);
        let (slow_path, slow_path_queue) = slow_path_channel(slow_path::QUEUE_CAPACITY);
        let snapshot_cell = Arc::clone(snapshot_cell);
        let panics = Arc::default();
        let handler_context =
            HandlerContext { snapshot_cell, respond, slow_path, panic_log: panics, stop: Arc::clone(&stop) };
        let addresses = listeners.addresses.clone();
        let description = listeners.describe();
        let threads = listeners.spawn_threads(config, &handler_context, stats, &mut taps)?;
        let slow_path_worker = taps.attach_tap(Worker::new(random_u64()?))?;
        Ok(DnsThreads { addresses, description, threads, stop, slow_path_queue, taps, slow_path_worker })
    }
}

/// Bound sockets, with or without running DNS threads.
pub(crate) enum ListenerState {
    Serving(Box<DnsThreads>),
    Bound(BoundListeners),
}

impl ListenerState {
    /// Returns the addresses of the plain DNS sockets, including any ports that the OS chose.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        match self {
            ListenerState::Serving(dns_threads) => &dns_threads.addresses,
            ListenerState::Bound(listeners) => &listeners.addresses,
        }
    }

    /// See [`BoundListeners::describe`].
    pub(crate) fn describe(&self) -> String {
        match self {
            ListenerState::Serving(dns_threads) => dns_threads.description.clone(),
            ListenerState::Bound(listeners) => listeners.describe(),
        }
    }

    pub(crate) fn ensure_serving(
        self,
        config: &ServerConfig,
        snapshot_cell: &Arc<SnapshotCell>,
        stats: &ServerStats,
    ) -> Result<DnsThreads, StartError> {
        match self {
            ListenerState::Serving(dns_threads) => Ok(*dns_threads),
            ListenerState::Bound(listeners) => DnsThreads::start(listeners, config, snapshot_cell, stats),
        }
    }
}

/// Serves static names until the full server takes over.
#[derive(Debug)]
pub struct EarlyServer {
    config: ServerConfig,
    pub(crate) snapshot_cell: Arc<SnapshotCell>,
    pub(crate) stats: Arc<ServerStats>,
    pub(crate) dns_threads: DnsThreads,
}

impl EarlyServer {
    /// Binds the sockets and starts a temporary server that answers for static names while a slow initial
    /// configuration load finishes. Returns `None` if:
    /// - Responses depend on the state directory (DNSSEC keys, dynamic records, or serials of zones whose
    ///   transferred content changes with node health).
    /// - Another server is using the state directory, so this one will not start.
    /// - The process must switch to another user first.
    /// - A socket cannot be bound.
    fn try_start(config: ServerConfig, mut plan: Plan, sockets: &Arc<SocketPool>) -> Option<EarlyServer> {
        let needs_state_dir =
            plan.served_zones.iter().any(|zone| zone.secondaries.follows_health || zone.dnssec.is_some())
                || plan.accepts_updates();
        if needs_state_dir || config.user.is_some() || control::is_server_reachable(&config.state) {
            return None;
        }
        panics::install_panic_hook();
        let stats = Arc::new(ServerStats::new(Instant::now()).with_start_time(unix_now()));
        stats.metrics.register_plan(&mut plan);
        let plan = Arc::new(plan).with_served_memberships(&Memberships::new());
        let snapshot = Snapshot { is_warming_up: true, ..Snapshot::all_up(plan) };
        let snapshot_cell = Arc::new(SnapshotCell::new(snapshot));
        // The full server will try to bind the same sockets and report the error.
        let listeners = BoundListeners::bind(&config, sockets).ok()?;
        let dns_threads = DnsThreads::start(listeners, &config, &snapshot_cell, &stats).ok()?;
        let addresses: Vec<String> = dns_threads.addresses.iter().map(ToString::to_string).collect();
        tracing::info!(
            "serving static names on {} while the rest of the configuration loads",
            addresses.join(", ")
        );
        Some(EarlyServer { config, snapshot_cell, stats, dns_threads })
    }

    /// Returns `self` if the full server, with `config`, can take over its sockets and DNS threads. Otherwise
    /// stops the threads.
    pub(crate) fn reuse_or_stop(self, config: &ServerConfig) -> Option<EarlyServer> {
        if self.config.changes_requiring_restart(config).is_empty() {
            return Some(self);
        }
        self.dns_threads.stop.store(true, Ordering::Relaxed);
        self.dns_threads.threads.into_iter().for_each(|thread| drop(thread.join()));
        None
    }
}

/// Starts a [`EarlyServer`] if the initial load is slow.
#[derive(Debug)]
pub struct EarlyServeTimer {
    /// Dropped when the load finishes.
    loading_tx: Sender<()>,
    /// `Err` means that the load has finished and no early server may be started anymore.
    early_server: Arc<Mutex<Result<Option<EarlyServer>, ()>>>,
}

impl EarlyServeTimer {
    /// Starts a timer that launches an [`EarlyServer`], which answers for static names, if the initial load
    /// is slow. Call this when that load begins, and give the returned sender to its loader. The server gets
    /// its sockets from `sockets`.
    pub fn start(sockets: &Arc<SocketPool>) -> (EarlyServeTimer, Sender<(ServerConfig, Plan)>) {
        let (loading_tx, load_done) = channel();
        let (plans_tx, plans) = channel();
        let early_server = Arc::new(Mutex::new(Ok(None)));
        let slot = Arc::clone(&early_server);
        let sockets = Arc::clone(sockets);
        drop(spawn_named("front", move || serve_early_if_slow(&plans, &sockets, &load_done, &slot)));
        (EarlyServeTimer { loading_tx, early_server }, plans_tx)
    }

    /// Stops the timer, and returns the server that it started, if any. Call this when the load finishes.
    pub fn finish(self) -> Option<EarlyServer> {
        drop(self.loading_tx);
        let mut early_server = lock_ignore_poison(&self.early_server);
        std::mem::replace(&mut *early_server, Err(())).ok().flatten()
    }
}

/// Waits for `load_done` to close. If that takes too long, starts an [`EarlyServer`] and stores it in `slot`,
/// unless that holds `Err` because the load has since finished.
fn serve_early_if_slow(
    plans: &Receiver<(ServerConfig, Plan)>,
    sockets: &Arc<SocketPool>,
    load_done: &Receiver<()>,
    slot: &Mutex<Result<Option<EarlyServer>, ()>>,
) {
    let has_large_queues = sockets.udp_buffer_bytes() / QUEUED_QUERY_BYTES > slow_path::QUEUE_CAPACITY;
    let delay = if has_large_queues { QUEUED_EARLY_SERVE_DELAY } else { EARLY_SERVE_DELAY };
    if load_done.recv_timeout(delay) != Err(RecvTimeoutError::Timeout) {
        return;
    }
    let Ok((config, plan)) = plans.recv() else { return };
    let mut slot = lock_ignore_poison(slot);
    if slot.is_ok() {
        *slot = Ok(EarlyServer::try_start(config, plan, sockets));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::UdpSocket;
    use std::os::unix::net::UnixListener;
    use std::path::PathBuf;

    use tempfile::TempDir;

    use super::*;
    use crate::config::initial_config::InitialConfig;
    use crate::config::load::make_loader;
    use crate::start::start_with_early_server;
    use steerdns_io::load::ConfigLoader;

    const SERVER: &str = "listen = [\"127.0.0.1:0\"]\n";
    const ZONE: &str = "@ SOA ns1 ops 1 1h 15m 1w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    const CLUSTERS: &str = "[check.port]\nkind = \"tcp\"\nport = 9\n[cluster.sin]\nplace = [1.35, 103.82]\ncheck = \"port\"\n\
                            override = { verdict = \"up\", why = \"a test\" }\n[cluster.sin.node]\nsin-1 = [\"192.0.2.11\"]\n";

    /// Sends an A query for `label.live.example.com` and returns the last byte of the first address, or
    /// `None` if there is no response or no address.
    fn query_last_byte(address: SocketAddr, label: &str) -> Option<u8> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        let mut query = vec![0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in [label, "live", "example", "com"] {
            query.push(label.len() as u8);
            query.extend(label.as_bytes());
        }
        query.extend([0, 0, 1, 0, 1]);
        socket.send_to(&query, address).unwrap();
        let mut answer = [0; 512];
        let len = socket.recv(&mut answer).ok()?;
        // The question is followed by a name pointer, type, class, TTL, length and the address.
        (answer[7] > 0).then(|| answer[query.len() + 15]).filter(|_| len > query.len() + 15)
    }

    fn poll_until_some<T>(mut poll: impl FnMut() -> Option<T>) -> T {
        for _ in 0..600 {
            if let Some(found) = poll() {
                return found;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("timed out after 30s");
    }

    /// Writes a configuration to a temporary directory, and returns the directory and the path of its
    /// steerdns.toml.
    fn write_test_config() -> (TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| fs::write(directory.path().join(path), text).unwrap();
        fs::create_dir(directory.path().join("zones")).unwrap();
        write("steerdns.toml", SERVER);
        write("zones/clusters.toml", CLUSTERS);
        write("zones/live.example.com.zone", ZONE);
        write("zones/live.example.com.toml", "[service.play]\nclusters = [\"sin\"]\n");
        let config_path = directory.path().join("steerdns.toml");
        (directory, config_path)
    }

    #[test]
    fn static_names_are_served_during_load_and_the_sockets_are_reused() {
        let (_directory, config_path) = write_test_config();
        let sockets = Arc::default();
        let (timer, early_plans) = EarlyServeTimer::start(&sockets);
        let loader = make_loader(config_path, Some(early_plans));
        // The load counts as running until the timer is finished.
        let initial = InitialConfig::from_load(loader(None)).unwrap();
        let early_address = || {
            timer
                .early_server
                .lock()
                .unwrap()
                .as_ref()
                .unwrap()
                .as_ref()
                .map(|early_server| early_server.dns_threads.addresses[0])
        };
        let address = poll_until_some(early_address);
        assert_eq!(poll_until_some(|| query_last_byte(address, "ns1")), 53);
        assert_eq!(query_last_byte(address, "play"), None, "steered names must wait for the full load");

        let server = start_with_early_server(timer.finish(), initial, &loader, &sockets).unwrap();
        assert_eq!(server.addresses(), [address]);
        assert_eq!(poll_until_some(|| query_last_byte(address, "play")), 11);
        server.stop();
    }

    #[test]
    fn early_server_does_not_start_if_another_server_uses_the_state_directory() {
        let (_directory, config_path) = write_test_config();
        let (config, plan) = ConfigLoader::new(&config_path).load_without_geo_data().unwrap();
        fs::create_dir_all(&config.state).unwrap();
        let _other = UnixListener::bind(control::socket_path(&config.state)).unwrap();
        assert!(EarlyServer::try_start(config, plan, &Arc::default()).is_none());
    }

    #[test]
    fn finished_load_starts_no_early_server() {
        let (timer, _early_plans) = EarlyServeTimer::start(&Arc::default());
        assert!(timer.finish().is_none());
    }
}
