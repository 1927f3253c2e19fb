//! Sends queries and answers to the reader of dnstap, and to the log, on a thread that no answer waits for.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle as Task;
use tokio::time::{sleep, timeout};

use super::alerting::unix_now;
use super::listening::chance;
use super::start::NotStarted;
use super::threads::named;
use crate::files::server::ServerConfig;
use crate::files::server::logs::{DnstapConfig, QueryLogConfig};
use crate::io::dnstap::{self, DnstapSender, FrameQueue};
use crate::io::logs::QUERY_LOG_TARGET;
use crate::server::stats::Stats;
use crate::serving::answer::auth_failures::AuthFailureTracker;
use crate::serving::answer::log_line::QueryLogEntry;
use crate::serving::answer::query_tap::{QueryTap, TapObserver, TapReceiver, TapSampling, TappedExchange};
use crate::serving::answer::worker::Worker;
use crate::serving::plan::input::VERSION;

/// How often the thread looks at the queues.
const LOOK: Duration = Duration::from_millis(10);
/// How many exchanges the thread takes from one queue before the next one.
const AT_ONCE: usize = 8192;
/// How long the reader of dnstap may take for the rest when the server ends.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// The queues from the answering threads, and which queries these put into them.
#[derive(Debug, Default)]
pub(super) struct Showing {
    wanted: Arc<TapSampling>,
    queues: Vec<TapReceiver>,
    auth_failures: Arc<AuthFailureTracker>,
}

/// The thread that empties the queues.
#[derive(Debug)]
pub(super) struct Shower {
    end: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Shower {
    /// Sends what the queues still hold, and ends the thread.
    pub(super) fn end(self) {
        let _ = self.end.send(());
        let _ = self.thread.join();
    }
}

impl Showing {
    /// No queues yet. Workers report failed authentication to `auth_failures`.
    pub(super) fn new(auth_failures: &Arc<AuthFailureTracker>) -> Showing {
        Showing { auth_failures: Arc::clone(auth_failures), ..Showing::default() }
    }

    /// Adds a queue to a worker.
    pub(super) fn watched(&mut self, worker: Worker) -> Result<Worker, NotStarted> {
        let (witness, queue) = QueryTap::new(Arc::clone(&self.wanted), chance()?);
        self.queues.push(queue);
        Ok(Worker {
            tap: Some(witness.into()),
            auth_failures: Some(Arc::clone(&self.auth_failures)),
            ..worker
        })
    }

    /// Starts the thread, which follows the settings in force.
    pub(super) fn start(
        self,
        mut settings: watch::Receiver<Arc<ServerConfig>>,
        stats: Arc<Stats>,
    ) -> Result<Shower, NotStarted> {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime
            .map_err(|error| NotStarted(format!("no runtime for dnstap and the query log: {error}")))?;
        let (end, mut ended) = oneshot::channel();
        let thread = named("shown", move || {
            runtime.block_on(async {
                let mut desk = Desk { showing: self, stats, octets: Vec::new(), tap: None, lines: None };
                desk.follow(&settings.borrow_and_update().clone());
                loop {
                    let is_watching = desk.tap.is_some() || desk.lines.is_some();
                    tokio::select! {
                        () = sleep(LOOK), if is_watching => desk.show(),
                        Ok(()) = settings.changed() => desk.follow(&settings.borrow_and_update().clone()),
                        _ = &mut ended => break,
                    }
                }
                desk.show();
                if let Some(tap) = desk.tap.take() {
                    tap.sender.queue().close();
                    let _ = timeout(LAST_WORDS, tap.sending).await;
                }
            });
        });
        Ok(Shower { end, thread })
    }
}

/// The state of the thread that empties the queues.
struct Desk {
    showing: Showing,
    stats: Arc<Stats>,
    octets: Vec<u8>,
    tap: Option<Tap>,
    lines: Option<Lines>,
}

/// The connection to the reader of dnstap.
struct Tap {
    settings: DnstapConfig,
    name: Arc<str>,
    sender: DnstapSender,
    sending: Task<()>,
}

/// The rate limit of logged queries.
struct Lines {
    settings: QueryLogConfig,
    since: Instant,
    /// How many queries the log was allowed to get since `since`.
    allowed: u64,
}

impl Desk {
    /// Takes over new settings.
    fn follow(&mut self, server: &ServerConfig) {
        let name = server.name();
        let is_same = |tap: &Tap| Some(&tap.settings) == server.dnstap.as_ref() && tap.name == name;
        if !self.tap.as_ref().is_some_and(is_same) {
            if let Some(tap) = self.tap.take() {
                tap.sender.queue().close();
            }
            self.tap = server.dnstap.clone().map(|settings| {
                let (outbox, counts) = (Arc::<FrameQueue>::default(), Arc::clone(self.stats.dnstap()));
                let sender = DnstapSender::new(&name, VERSION, Arc::clone(&outbox), Arc::clone(&counts));
                let sending = tokio::spawn(dnstap::run_writer(settings.endpoint.clone(), outbox, counts));
                Tap { settings, name, sender, sending }
            });
        }
        if self.lines.as_ref().map(|lines| lines.settings) != server.log.queries {
            let lines = |settings| Lines { settings, since: Instant::now(), allowed: 0 };
            self.lines = server.log.queries.map(lines);
        }
        let dnstap = server.dnstap.as_ref().map_or(0.0, |dnstap| dnstap.sample);
        let log = server.log.queries.map_or(0.0, |queries| queries.sample);
        self.showing.wanted.set_rates([dnstap, log]);
    }

    /// Empties the queues.
    fn show(&mut self) {
        let Desk { showing, stats, octets, tap, lines } = self;
        let (now, wall) = (Instant::now(), unix_now());
        let at_wall = |at: Instant| wall.saturating_sub(now.saturating_duration_since(at));
        for queue in &mut showing.queues {
            for _ in 0..AT_ONCE {
                let Some(exchange) = queue.pop_exchange(octets) else { break };
                if let Some(tap) = tap.as_ref().filter(|_| exchange.is_sampled_by(TapObserver::Dnstap)) {
                    tap.sender.send_exchange(&exchange, at_wall);
                }
                if let Some(lines) = lines.as_ref().filter(|_| exchange.is_sampled_by(TapObserver::Log)) {
                    log(&exchange, lines.settings, stats);
                }
            }
            stats.unseen(queue.take_dropped_counts());
        }
        if let Some(tap) = tap {
            tap.sender.queue().flush();
        }
        if let Some(lines) = lines {
            let most = lines.settings.per_second;
            // One query may be logged at once, further ones evenly over time.
            let due = 1 + (lines.since.elapsed().as_secs_f64() * f64::from(most)) as u64;
            let more = due.saturating_sub(lines.allowed).try_into().unwrap_or(most);
            lines.allowed = due;
            showing.wanted.refill_log_budget(more, most);
        }
    }
}

/// Logs a query.
fn log(exchange: &TappedExchange<'_>, settings: QueryLogConfig, stats: &Stats) {
    let QueryLogEntry { client, resolver, transport, name, qtype, rcode, cluster, reason } =
        QueryLogEntry::from_exchange(exchange, !settings.full_addresses);
    let words = if rcode.is_some() { "answered" } else { "not answered" };
    tracing::info!(
        target: QUERY_LOG_TARGET,
        name = name.as_ref().map(display),
        "type" = name.as_ref().map(|_| display(&qtype)),
        %client,
        %resolver,
        %transport,
        rcode = rcode.as_ref().map(display),
        cluster = cluster.and_then(|id| stats.key(id)).as_ref().map(display),
        reason = reason.map(display),
        "{words}"
    );
    stats.logged();
}
