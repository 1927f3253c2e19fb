//! Starts the threads that answer queries. If a load takes long, they answer static names before it ends.
//!
//! ```text
//! the load takes longer than PATIENCE -> Front: sockets, answering threads, a Plan without geography; steered questions wait
//! the load is done                    -> `start` takes the Front over and puts the first whole Snapshot in force
//! ```
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::alerting::unix_now;
use super::cold_lane;
use super::listening::{Listening, chance};
use super::showing::Showing;
use super::start::NotStarted;
use super::threads::named;
use crate::base::lock::lock_ignore_poison;
use crate::files::server::ServerConfig;
use crate::io::admin::control;
use crate::io::load::load_without_geo_data;
use crate::io::net::deferred::{SlowPathJob, slow_path_channel};
use crate::io::net::handler::HandlerContext;
use crate::io::net::panics;
use crate::server::stats::Stats;
use crate::serving::answer::respond::respond;
use crate::serving::answer::worker::Worker;
use crate::serving::plan::Plan;
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// A load that takes longer than this has a [`Front`]: most files load in less, and need not be read twice.
const PATIENCE: Duration = Duration::from_secs(1);

/// The threads that answer, and what they share with the tasks of a server.
#[derive(Debug)]
pub(super) struct Answerers {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) threads: Vec<JoinHandle<()>>,
    /// Set to end the threads.
    pub(super) stop: Arc<AtomicBool>,
    /// The questions of the cold lane, which [`cold_lane::serve`] answers.
    pub(super) errands: mpsc::Receiver<SlowPathJob>,
    pub(super) showing: Showing,
    /// The worker of the cold lane.
    pub(super) late: Worker,
}

impl Answerers {
    /// Answers on these sockets from `live`.
    pub(super) fn start(
        listening: Listening,
        server: &ServerConfig,
        live: &Arc<SnapshotCell>,
        stats: &Stats,
    ) -> Result<Answerers, NotStarted> {
        let (stop, mut showing) = (Arc::new(AtomicBool::new(false)), Showing::new(stats.auth_failures()));
        let (lane, errands) = slow_path_channel(cold_lane::ERRANDS);
        let (live, panics) = (Arc::clone(live), Arc::default());
        let answering = HandlerContext {
            snapshot_cell: live,
            respond,
            slow_path: lane,
            panic_log: panics,
            stop: Arc::clone(&stop),
        };
        let addresses = listening.addresses.clone();
        let threads = listening.serve(server, &answering, stats, &mut showing)?;
        let late = showing.watched(Worker::new(1, chance()?))?;
        Ok(Answerers { addresses, threads, stop, errands, showing, late })
    }
}

/// Sockets, with or without the threads that answer on them.
pub(super) enum Door {
    Open(Box<Answerers>),
    Bound(Listening),
}

impl Door {
    /// The addresses of the sockets, with the ports that the system chose.
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        match self {
            Door::Open(answerers) => &answerers.addresses,
            Door::Bound(listening) => &listening.addresses,
        }
    }

    /// Starts the threads, which answer from `live`; an open door has them already.
    pub(super) fn open(
        self,
        server: &ServerConfig,
        live: &Arc<SnapshotCell>,
        stats: &Stats,
    ) -> Result<Answerers, NotStarted> {
        match self {
            Door::Open(answerers) => Ok(*answerers),
            Door::Bound(listening) => Answerers::start(listening, server, live, stats),
        }
    }
}

/// Answers static names until a server takes it over.
#[derive(Debug)]
pub struct Front {
    server: ServerConfig,
    pub(super) live: Arc<SnapshotCell>,
    pub(super) stats: Arc<Stats>,
    pub(super) answerers: Answerers,
}

impl Front {
    /// Opens the sockets, and starts to answer static names. `None`:
    /// - Answers need the state directory, which has the keys of signed zones, the written records, and the serials of zones that
    ///   follow health.
    /// - Another server uses that directory, so this one will not start.
    /// - The program must become another user first.
    /// - A socket cannot be bound.
    fn open(server: ServerConfig, mut plan: Plan) -> Option<Front> {
        let rests_on_state =
            plan.served_zones.iter().any(|zone| zone.secondaries.follows_health || zone.dnssec.is_some())
                || plan.accepts_updates();
        if rests_on_state || server.user.is_some() || control::is_server_reachable(&server.state) {
            return None;
        }
        panics::install_panic_hook();
        let stats = Arc::new(Stats::new(Instant::now()).dated(unix_now()));
        stats.count(&mut plan);
        let snapshot = Snapshot { is_warming_up: true, ..Snapshot::all_up(Arc::new(plan)) };
        let live = Arc::new(SnapshotCell::new(snapshot));
        // The server will try to bind the same sockets, and report the error.
        let listening = Listening::bind(&server).ok()?;
        let answerers = Answerers::start(listening, &server, &live, &stats).ok()?;
        let addresses: Vec<String> = answerers.addresses.iter().map(ToString::to_string).collect();
        tracing::info!("static names are answered on {} while the rest loads", addresses.join(", "));
        Some(Front { server, live, stats, answerers })
    }

    /// Returns the Front if a server with these settings can go on with its sockets and threads; otherwise ends these.
    pub(super) fn fit_for(self, server: &ServerConfig) -> Option<Front> {
        if self.server.changes_requiring_restart(server).is_empty() {
            return Some(self);
        }
        self.answerers.stop.store(true, Ordering::Relaxed);
        self.answerers.threads.into_iter().for_each(|thread| drop(thread.join()));
        None
    }
}

/// Opens a [`Front`] if a load takes long.
#[derive(Debug)]
pub struct Opening {
    /// Dropped once all is loaded.
    loading: Sender<()>,
    /// `Err`: all is loaded, and no Front may be opened any more.
    front: Arc<Mutex<Result<Option<Front>, ()>>>,
}

impl Opening {
    /// To be called when the load of this steerdns.toml begins. If that takes long, a [`Front`] opens.
    pub fn begin(config: PathBuf) -> Opening {
        let (loading, loaded) = channel();
        let front = Arc::new(Mutex::new(Ok(None)));
        let opened = Arc::clone(&front);
        drop(named("front", move || open(config, &loaded, &opened)));
        Opening { loading, front }
    }

    /// To be called once all is loaded. Gives the Front, if one was opened.
    pub fn end(self) -> Option<Front> {
        drop(self.loading);
        let mut front = lock_ignore_poison(&self.front);
        std::mem::replace(&mut *front, Err(())).ok().flatten()
    }
}

fn open(config: PathBuf, loaded: &Receiver<()>, opened: &Mutex<Result<Option<Front>, ()>>) {
    if loaded.recv_timeout(PATIENCE) != Err(RecvTimeoutError::Timeout) {
        return;
    }
    let Some((server, plan)) = load_without_geo_data(&config) else { return };
    let mut opened = lock_ignore_poison(opened);
    if opened.is_ok() {
        *opened = Ok(Front::open(server, plan));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::UdpSocket;
    use std::os::unix::net::UnixListener;
    use std::path::Path;

    use tempfile::TempDir;

    use super::*;
    use crate::io::load::ConfigLoader;
    use crate::server::first::First;
    use crate::server::start::{Loader, start_behind};

    const SERVER: &str = "listen = [\"127.0.0.1:0\"]\n";
    const ZONE: &str = "@ SOA ns1 ops 1 1h 15m 1w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    const CLUSTERS: &str = "[check.port]\nkind = \"tcp\"\nport = 9\n[cluster.sin]\nplace = [1.35, 103.82]\ncheck = \"port\"\n\
                            override = { verdict = \"up\", why = \"a test\" }\n[cluster.sin.node]\nsin-1 = [\"192.0.2.11\"]\n";

    /// The last octet of the first answer to an A question for `label.live.example.com`; `None`: no answer came, or none with an address.
    fn ask(server: SocketAddr, label: &str) -> Option<u8> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        let mut query = vec![0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in [label, "live", "example", "com"] {
            query.push(label.len() as u8);
            query.extend(label.as_bytes());
        }
        query.extend([0, 0, 1, 0, 1]);
        socket.send_to(&query, server).unwrap();
        let mut answer = [0; 512];
        let len = socket.recv(&mut answer).ok()?;
        // After the question: a pointer, type, class, TTL, length, and the address.
        (answer[7] > 0).then(|| answer[query.len() + 15]).filter(|_| len > query.len() + 15)
    }

    fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
        for _ in 0..600 {
            if let Some(found) = look() {
                return found;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("30 s were not enough");
    }

    /// A world in a temporary directory, and its steerdns.toml.
    fn world() -> (TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| fs::write(directory.path().join(path), text).unwrap();
        fs::create_dir(directory.path().join("zones")).unwrap();
        write("steerdns.toml", SERVER);
        write("zones/clusters.toml", CLUSTERS);
        write("zones/live.example.com.zone", ZONE);
        write("zones/live.example.com.toml", "[service.play]\nclusters = [\"sin\"]\n");
        let config = directory.path().join("steerdns.toml");
        (directory, config)
    }

    #[test]
    fn static_names_are_answered_while_the_rest_loads_and_the_server_goes_on_with_the_same_sockets() {
        let (_directory, config) = world();
        let opening = Opening::begin(config.clone());
        let opened = || {
            opening.front.lock().unwrap().as_ref().unwrap().as_ref().map(|front| front.answerers.addresses[0])
        };
        let address = until(opened);
        assert_eq!(until(|| ask(address, "ns1")), 53);
        assert_eq!(ask(address, "play"), None, "where clients go is not known yet");

        let loader: Loader = Arc::new(move |_: Option<&Path>| ConfigLoader::new(&config).load_tracked());
        let first = First::of(loader(None)).unwrap();
        let server = start_behind(opening.end(), first, &loader).unwrap();
        assert_eq!(server.addresses(), [address]);
        assert_eq!(until(|| ask(address, "play")), 11);
        server.stop();
    }

    #[test]
    fn who_will_not_start_since_another_server_has_the_state_directory_answers_nothing_before() {
        let (_directory, config) = world();
        let (server, plan) = load_without_geo_data(&config).unwrap();
        fs::create_dir_all(&server.state).unwrap();
        let _other = UnixListener::bind(control::socket_path(&server.state)).unwrap();
        assert!(Front::open(server, plan).is_none());
    }

    #[test]
    fn a_load_that_is_over_opens_nothing() {
        let opening = Opening::begin("no/such/steerdns.toml".into());
        assert!(opening.end().is_none());
    }
}
