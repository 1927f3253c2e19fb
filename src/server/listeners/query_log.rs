//! Sends queries and responses to the dnstap collector and the query log, on a thread that never blocks a
//! response.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle as TaskHandle;
use tokio::time::{sleep, timeout};

use super::random_u64;
use crate::error::StartError;
use crate::process::threads::spawn_named;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_config::server::logs::{DnstapConfig, QueryLogConfig};
use steerdns_core::authority::answer::auth_failures::AuthFailureTracker;
use steerdns_core::authority::answer::log_line::QueryLogEntry;
use steerdns_core::authority::answer::query_tap::{
    QueryTap, TapObserver, TapReceiver, TapSampling, TappedExchange,
};
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::plan::input::VERSION;
use steerdns_io::clock::unix_now;
use steerdns_io::dnstap::{self, DnstapSender, FrameQueue};
use steerdns_io::logs::QUERY_LOG_TARGET;

/// How often the thread drains the queues.
const DRAIN_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of exchanges taken from one queue before moving to the next.
const MAX_BATCH_SIZE: usize = 8192;
/// How long the dnstap collector may take to receive the remaining data on shutdown.
const DNSTAP_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The tap queues of the DNS threads, and the sampling settings that control which queries enter them.
#[derive(Debug, Default)]
pub(crate) struct QueryTapSet {
    sampling: Arc<TapSampling>,
    queues: Vec<TapReceiver>,
    auth_failures: Arc<AuthFailureTracker>,
}

/// A handle to the thread that drains the tap queues.
#[derive(Debug)]
pub(crate) struct QueryLoggerHandle {
    shutdown_tx: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl QueryLoggerHandle {
    /// Flushes the queued queries to dnstap and the query log, and waits for the logger thread to stop.
    pub(crate) fn shutdown(self) {
        let _ = self.shutdown_tx.send(());
        let _ = self.thread.join();
    }
}

impl QueryTapSet {
    /// Workers that get a tap report authentication failures to `auth_failures`.
    pub(crate) fn new(auth_failures: &Arc<AuthFailureTracker>) -> QueryTapSet {
        QueryTapSet { auth_failures: Arc::clone(auth_failures), ..QueryTapSet::default() }
    }

    /// Gives `worker` its own tap queue.
    pub(crate) fn attach_tap(&mut self, worker: Worker) -> Result<Worker, StartError> {
        let (tap, queue) = QueryTap::new(Arc::clone(&self.sampling), random_u64()?);
        self.queues.push(queue);
        Ok(Worker { tap: Some(tap.into()), auth_failures: Some(Arc::clone(&self.auth_failures)), ..worker })
    }

    /// The logger thread applies configuration changes from `config_rx` as they arrive.
    pub(crate) fn start_logger(
        self,
        mut config_rx: watch::Receiver<Arc<ServerConfig>>,
        stats: Arc<ServerStats>,
    ) -> Result<QueryLoggerHandle, StartError> {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| {
            StartError(format!("cannot start the runtime for dnstap and the query log: {error}"))
        })?;
        let (shutdown_tx, mut shutdown_rx) = oneshot::channel();
        let thread = spawn_named("shown", move || {
            runtime.block_on(async {
                let mut logger = QueryLogger { taps: self, stats, buf: Vec::new(), dnstap: None, log_limiter: None };
                logger.apply_config(&config_rx.borrow_and_update().clone());
                loop {
                    let is_enabled = logger.dnstap.is_some() || logger.log_limiter.is_some();
                    tokio::select! {
                        () = sleep(DRAIN_INTERVAL), if is_enabled => logger.drain_queues(),
                        Ok(()) = config_rx.changed() => logger.apply_config(&config_rx.borrow_and_update().clone()),
                        _ = &mut shutdown_rx => break,
                    }
                }
                logger.drain_queues();
                if let Some(tap) = logger.dnstap.take() {
                    tap.sender.queue().close();
                    let _ = timeout(DNSTAP_FLUSH_TIMEOUT, tap.task).await;
                }
            });
        });
        Ok(QueryLoggerHandle { shutdown_tx, thread })
    }
}

struct QueryLogger {
    taps: QueryTapSet,
    stats: Arc<ServerStats>,
    buf: Vec<u8>,
    dnstap: Option<DnstapConnection>,
    log_limiter: Option<QueryLogLimiter>,
}

struct DnstapConnection {
    settings: DnstapConfig,
    server_name: Arc<str>,
    sender: DnstapSender,
    task: TaskHandle<()>,
}

struct QueryLogLimiter {
    settings: QueryLogConfig,
    since: Instant,
    /// Number of log lines granted since `since`.
    allowed: u64,
}

impl QueryLogger {
    /// Applies new dnstap and query log settings, reconnecting to the collector if needed.
    fn apply_config(&mut self, config: &ServerConfig) {
        let name = config.name();
        let is_same =
            |tap: &DnstapConnection| Some(&tap.settings) == config.dnstap.as_ref() && tap.server_name == name;
        if !self.dnstap.as_ref().is_some_and(is_same) {
            if let Some(tap) = self.dnstap.take() {
                tap.sender.queue().close();
            }
            self.dnstap = config.dnstap.clone().map(|settings| {
                let outbox = Arc::<FrameQueue>::default();
                let counts = Arc::clone(&self.stats.metrics.dnstap);
                let sender = DnstapSender::new(&name, VERSION, Arc::clone(&outbox), Arc::clone(&counts));
                let task = tokio::spawn(dnstap::run_writer(settings.endpoint.clone(), outbox, counts));
                DnstapConnection { settings, server_name: name, sender, task }
            });
        }
        if self.log_limiter.as_ref().map(|limiter| limiter.settings) != config.log.queries {
            let new_limiter = |settings| QueryLogLimiter { settings, since: Instant::now(), allowed: 0 };
            self.log_limiter = config.log.queries.map(new_limiter);
        }
        let dnstap_rate = config.dnstap.as_ref().map_or(0.0, |dnstap_rate| dnstap_rate.sample);
        let log_rate = config.log.queries.map_or(0.0, |queries| queries.sample);
        self.taps.sampling.set_rates([dnstap_rate, log_rate]);
    }

    /// Forwards the queued exchanges to dnstap and the query log, then refills the log's rate limit.
    fn drain_queues(&mut self) {
        let QueryLogger { taps, stats, buf, dnstap: tap, log_limiter: limiter } = self;
        let now = Instant::now();
        let unix_time = unix_now();
        let to_unix_time =
            |instant: Instant| unix_time.saturating_sub(now.saturating_duration_since(instant));
        for queue in &mut taps.queues {
            for _ in 0..MAX_BATCH_SIZE {
                let Some(exchange) = queue.pop_exchange(buf) else { break };
                if let Some(tap) = tap.as_ref()
                    && exchange.is_sampled_by(TapObserver::Dnstap)
                {
                    tap.sender.send_exchange(&exchange, to_unix_time);
                }
                if let Some(limiter) = limiter.as_ref()
                    && exchange.is_sampled_by(TapObserver::Log)
                {
                    log_query(&exchange, limiter.settings, stats);
                }
            }
            stats.metrics.count_dropped_queries(queue.take_dropped_counts());
        }
        if let Some(tap) = tap {
            tap.sender.queue().flush();
        }
        if let Some(limiter) = limiter {
            let per_second = limiter.settings.per_second;
            // Allow one query immediately, and spread the rest evenly over time.
            let total_allowed = 1 + (limiter.since.elapsed().as_secs_f64() * f64::from(per_second)) as u64;
            let newly_allowed =
                total_allowed.saturating_sub(limiter.allowed).try_into().unwrap_or(per_second);
            limiter.allowed = total_allowed;
            taps.sampling.refill_log_budget(newly_allowed, per_second);
        }
    }
}

/// `settings` says whether IP addresses are logged in full.
fn log_query(exchange: &TappedExchange<'_>, settings: QueryLogConfig, stats: &ServerStats) {
    let QueryLogEntry { client, resolver, transport, name, qtype, rcode, cluster, reason } =
        QueryLogEntry::from_exchange(exchange, !settings.full_addresses);
    let message = if rcode.is_some() { "answered" } else { "not answered" };
    tracing::info!(
        target: QUERY_LOG_TARGET,
        name = name.as_ref().map(display),
        "type" = name.as_ref().map(|_| display(&qtype)),
        %client,
        %resolver,
        %transport,
        rcode = rcode.as_ref().map(display),
        cluster = cluster.and_then(|id| stats.metrics.cluster_key(id)).as_ref().map(display),
        reason = reason.map(display),
        "{message}"
    );
    stats.metrics.count_logged_query();
}
