//! The publishing task: feeds probe reports and requests to the [`Publisher`], publishes the resulting
//! snapshots, and reports state changes.

pub(crate) mod event_log;

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::{Notify, watch};

use crate::context::{ServerContext, lock_quality};
use steerdns_core::authority::update::acme_journal;
use steerdns_core::base::time::duration_to_millis;
use steerdns_io::admin::error::AdminError;
use steerdns_io::clock::unix_now;

use self::event_log::{LocalFailureLogger, report_state_changes};
use crate::config::reload::ConfigReloader;
use crate::dnssec::presign::PresignTrigger;
use crate::error::ReplySender;
use crate::history::recorder::RecorderHandle;
use crate::inventory::report::persist_memberships;
use crate::overrides::market_compiler::MarketCompiler;
use crate::overrides::{self, OverrideEffect, failback};
use crate::process::threads::{delaying_interval, spawn_named};
use crate::removal_guard::OperatorConfirmation;
use crate::requests::{PublisherReceiver, PublisherRequest};
use crate::traffic::drill::DrillRunner;
use crate::traffic::prober::ProberHandle;
use crate::transfers::zone_export::NotifySender;
use steerdns_config::server::RemovalPolicy;
use steerdns_config::text::duration::format_duration;
use steerdns_core::authority::publisher::changes::StateChanges;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::clock_step::{ClockStep, WallClock};
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::scheduler::TargetResult;
use steerdns_core::health::target_status::StoredVerdict;
use steerdns_io::probe::runner::ProberMessage;
use steerdns_io::state::{VerdictsSaver, VerdictsWrite};

const TICK_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum delay before changed verdicts are written to the state file.
const CHANGED_SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the stored verdicts are confirmed when none changes. Far below the age at which startup ignores
/// them.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The publishing task. It never waits for disk, logging, compilation or readers, because health changes must
/// reach DNS responses promptly.
pub(crate) struct PublishingTask {
    /// Signaled on every tick and closed when this task exits, so that `Server::wait_for_heartbeat` and
    /// `Server::wait_for_failure` can detect whether health changes still reach DNS responses.
    pub(crate) heartbeat: watch::Sender<()>,
    pub(crate) publisher: Publisher,
    pub(crate) prober: ProberHandle,
    pub(crate) requests: PublisherReceiver,
    pub(crate) reloader: ConfigReloader,
    pub(crate) drill_runner: DrillRunner,
    pub(crate) market_compiler: MarketCompiler,
    pub(crate) recorder: Arc<RecorderHandle>,
    /// Detects steps of the system clock, which determines when scheduled overrides start and when restored
    /// overrides expire.
    pub(crate) wall_clock: WallClock,
    pub(crate) context: ServerContext,
    /// Wakes `zone_export::run_zone_export` on each new snapshot, to build zone versions for secondaries.
    pub(crate) export_trigger: Arc<Notify>,
    pub(crate) balancer_trigger: Arc<Notify>,
    pub(crate) presign_trigger: PresignTrigger,
    /// Sends NOTIFY to secondaries.
    pub(crate) notify_sender: NotifySender,
}

/// Work that a loop iteration defers until its changes are published.
#[derive(Default)]
struct PostPublishWork {
    observations: Vec<TargetResult>,
    override_reply: Option<(ReplySender<OverrideEffect>, OverrideEffect)>,
    /// The reply to a record update.
    update_reply: Option<ReplySender<()>>,
    /// Whether a reload may have changed the probe targets.
    targets_changed: bool,
    /// Whether the system clock was stepped, so that override expiry times must be rewritten.
    clock_stepped: bool,
}

impl PublishingTask {
    /// Runs until shutdown. `changes` accompanied the first snapshot, and includes for example overrides that
    /// expired while the server was stopped.
    pub(crate) async fn run(mut self, changes: StateChanges) {
        let reaper = spawn_snapshot_reaper();
        let mut answer_count = delaying_interval(ANSWER_COUNT_INTERVAL);
        let mut tick = delaying_interval(TICK_INTERVAL);

        let mut saver = VerdictsSaver::default();
        let mut saved_at = Instant::now();
        let mut is_dirty = false;
        let mut local_failures = LocalFailureLogger::default();
        let mut reports = Vec::new();

        self.notify_sender.notify_at_startup(&self.context.snapshot_cell.load());
        report_state_changes(&changes, &self.context.stats, Instant::now());
        if !changes.overrides.is_empty() {
            overrides::persist_overrides(&self.context.state_writer, &self.publisher, None);
        }

        loop {
            let mut deferred = PostPublishWork::default();
            tokio::select! {
                is_alive = self.prober.recv_reports(&mut reports) => {
                    if !is_alive {
                        tracing::error!("the prober stopped unexpectedly and will be restarted; this is a bug");
                        self.prober.restart(self.publisher.build_probe_list());
                        tick.tick().await;
                    }
                    self.handle_probe_reports(&mut reports, &mut deferred);
                }
                _ = tick.tick() => self.handle_tick(&mut deferred),
                _ = answer_count.tick() => {
                    let (by_pool, by_service) =
                        self.context.stats.metrics.answers_by_pool_and_service(self.publisher.plan());
                    self.publisher.handle_event(PublisherEvent::AnswersCounted(by_pool, by_service), Instant::now());
                }
                Some(request) = self.requests.recv() => self.handle_request(request, &mut deferred),
                () = wait_for_shutdown(&mut self.context.shutdown) => break,
            }

            self.market_compiler.update(&mut self.publisher, &self.context, Instant::now());
            self.publisher.set_drilled_nodes(&self.drill_runner.drilled_nodes(), Instant::now());
            let (snapshot, changes) = self.publisher.publish(Instant::now());
            let has_changes = snapshot.is_some() || !changes.verdicts.is_empty();
            if let Some(snapshot) = snapshot {
                let snapshot = Arc::new(snapshot);
                let _ = reaper.send(self.context.snapshot_cell.replace(Arc::clone(&snapshot)));
                // Send NOTIFY only after publishing: a secondary queries the SOA immediately and must not get
                // the old one.
                if changes.plan_activated {
                    self.notify_sender.notify_new_secondaries(&snapshot);
                }
                self.notify_sender.notify_versions(&changes.zone_versions, &snapshot);
                self.export_trigger.notify_one();
                self.balancer_trigger.notify_one();
                // A full channel is harmless: the presigning thread has yet to wake up, and will then read
                // the latest snapshot.
                let _ = self.presign_trigger.try_send(());
            }

            // The verdicts are published, so there is now time for bookkeeping.
            if has_changes {
                self.recorder.queue_snapshot(Arc::clone(&self.context.snapshot_cell.load()), &changes);
            }
            for observation in deferred.observations.drain(..) {
                self.context.stats.metrics.record_probe_result(&observation);
                lock_quality(&self.context.quality).record_result(&observation);
                local_failures.log_if_local_failure(&observation, observation.timed.timestamp);
            }
            is_dirty |= changes.has_new_verdicts() || deferred.clock_stepped;
            self.finish_publish(&changes, deferred);

            let save_interval = if is_dirty { CHANGED_SAVE_INTERVAL } else { IDLE_SAVE_INTERVAL };
            if saved_at.elapsed() >= save_interval {
                let save = if is_dirty { VerdictsSaver::save_all } else { VerdictsSaver::refresh };
                self.persist_verdicts(|verdicts, now| save(&mut saver, verdicts, now));
                saved_at = Instant::now();
                is_dirty = false;
            }
        }

        self.publish_last_snapshot();
        self.persist_verdicts(|verdicts, now| saver.save_all(verdicts, now));
        self.prober.stop().await;
    }

    /// Publishes the snapshot from which the server answers during a handover.
    fn publish_last_snapshot(&mut self) {
        let may_lack_records = self.context.stats.state.readiness.update(|lifecycle| {
            lifecycle.suspend();
            lifecycle.may_lack_records(self.publisher.plan(), &[], Instant::now())
        });
        if may_lack_records {
            self.publisher.handle_event(PublisherEvent::CatchingUp(true), Instant::now());
            if let (Some(snapshot), _) = self.publisher.publish(Instant::now()) {
                self.context.snapshot_cell.replace(Arc::new(snapshot));
            }
        }
    }

    /// Passes health changes to the publisher and measurements to their monitors. Individual probe results
    /// are left in `deferred`.
    fn handle_probe_reports(&mut self, reports: &mut Vec<ProberMessage>, deferred: &mut PostPublishWork) {
        let now = Instant::now();
        for report in reports.drain(..) {
            match report {
                ProberMessage::StateReport(report) => {
                    self.publisher.handle_event(PublisherEvent::HealthReport(report), now)
                }
                ProberMessage::Detail(spec, ProbeDetail::Clock { ahead_secs }) => {
                    self.context.stats.state.clock_monitor().record_node_offset(&spec.key, ahead_secs, now);
                }
                ProberMessage::Detail(spec, ProbeDetail::Segments(window)) => {
                    self.context.stats.state.record_segments(&spec, window, now);
                }
                ProberMessage::Detail(spec, detail @ ProbeDetail::Load { .. }) => {
                    lock_quality(&self.context.quality).record_detail(&spec, &detail, now);
                }
                ProberMessage::Detail(spec, detail) => {
                    self.publisher.handle_event(PublisherEvent::ProbeDetail(spec, detail), now);
                }
                ProberMessage::Heartbeat { sent_at: at, max_lag: behind } => {
                    self.context.stats.state.record_probe_lag(at, behind, now)
                }
                ProberMessage::Observation(observation) => deferred.observations.push(observation),
            }
        }
    }

    /// Signals that this task is alive, advances the publisher to the current time, and checks whether the
    /// system clock jumped.
    fn handle_tick(&mut self, deferred: &mut PostPublishWork) {
        self.heartbeat.send_replace(());
        self.publisher.handle_event(PublisherEvent::Tick, Instant::now());
        self.check_clock_step(deferred);
    }

    /// If the system clock has jumped, logs that, informs the publisher, and flags it in `deferred`.
    fn check_clock_step(&mut self, deferred: &mut PostPublishWork) {
        if let Some(step) = self.wall_clock.detect_step(Instant::now(), unix_now()) {
            let (direction, amount) = match step {
                ClockStep::Back(amount) => ("backward", amount),
                ClockStep::Ahead(amount) => ("forward", amount),
            };
            tracing::warn!("the system clock jumped {direction} by {}", format_duration(amount));
            self.context.stats.state.clock_monitor().mark_clock_set();
            self.publisher.handle_event(PublisherEvent::ClockStepped(step), Instant::now());
            deferred.clock_stepped = true;
        }
    }

    /// Replies that must wait until the next snapshot is published are stored in `deferred`.
    fn handle_request(&mut self, request: PublisherRequest, deferred: &mut PostPublishWork) {
        if let PublisherRequest::Override(..) | PublisherRequest::FleetOverride(..) = request {
            // An override may start at a wall-clock time, which an earlier clock step must not shift.
            self.check_clock_step(deferred);
        }

        let now = Instant::now();
        match request {
            PublisherRequest::Event(event) => self.publisher.handle_event(event, now),
            PublisherRequest::MarketsCompiled(result) => self.market_compiler.finish(result, now),
            PublisherRequest::Reload(reload) => self.reloader.enqueue(reload),
            PublisherRequest::LoadFinished(load_result, removal_check, stale_serials, reload) => {
                deferred.targets_changed = self.reloader.handle_load_result(
                    *load_result,
                    *removal_check,
                    &stale_serials,
                    reload,
                    &mut self.publisher,
                );
            }
            PublisherRequest::Override(change, confirmation, reply) => {
                let needs_confirmation = confirmation == OperatorConfirmation::Unconfirmed
                    && self.reloader.active_config.reload.removal_policy == RemovalPolicy::Hold;
                match overrides::prepare_change(&self.publisher, change) {
                    Ok((_, effect)) if needs_confirmation && effect.removes_last_node => {
                        _ = reply.send(Err(AdminError::unconfirmed(effect.format_confirmation_error())))
                    }
                    Ok((change, effect)) => {
                        self.publisher.handle_event(PublisherEvent::Override(change), now);
                        deferred.override_reply = Some((reply, effect));
                    }
                    Err(error) => _ = reply.send(Err(error)),
                }
            }
            PublisherRequest::FleetOverride(change, reply) => {
                self.publisher.handle_event(PublisherEvent::Override(change.clone()), now);
                deferred.override_reply = Some((reply, OverrideEffect::from_fleet_change(change)));
            }
            PublisherRequest::PreviewOverride(change, reply) => {
                _ = reply.send(overrides::preview::simulate_change(&self.publisher, change, now))
            }
            PublisherRequest::ApplyWrites(writes, head, reply) => {
                let steps = writes
                    .iter()
                    .filter_map(|write| {
                        acme_journal::write_to_change(write, now, duration_to_millis(unix_now()))
                    })
                    .collect();
                self.publisher.handle_event(PublisherEvent::AcmeChanged(steps), now);
                self.publisher.handle_event(PublisherEvent::DynamicUpdate(writes, head), now);
                deferred.update_reply = Some(reply);
            }
            PublisherRequest::StartDrill(request, reply) => {
                let snapshot = self.context.snapshot_cell.load();
                let _ = reply.send(self.drill_runner.start_drill(&request, &self.publisher, &snapshot, now));
            }
            PublisherRequest::PollDrill(id, reply) => _ = reply.send(self.drill_runner.poll_drill(id, now)),
            PublisherRequest::StopDrill(id, reply) => _ = reply.send(self.drill_runner.cancel_drill(id, now)),
            PublisherRequest::ExportLiveState(reply) => {
                _ = reply.send(Ok(self.publisher.export_live_state(now)))
            }
            // Another configuration may have become active since the commit was looked up.
            PublisherRequest::CommitChanged(config, _)
                if !Arc::ptr_eq(&config, &self.reloader.active_config) => {}
            PublisherRequest::CommitChanged(_, commit) => {
                self.publisher.handle_event(PublisherEvent::CommitChanged(commit), now)
            }
        }
    }

    /// Once the DNS threads have a new snapshot, logs its `changes`, persists affected state, and replies to
    /// the requests in `deferred`.
    fn finish_publish(&mut self, changes: &StateChanges, deferred: PostPublishWork) {
        self.drill_runner.observe_changes(&self.context.snapshot_cell.load(), changes, Instant::now());
        report_state_changes(changes, &self.context.stats, Instant::now());

        if changes.plan_activated || changes.probe_list_changed {
            lock_quality(&self.context.quality)
                .retain_targets(self.publisher.plan().targets.iter().map(|target| &target.spec));
        }
        if changes.plan_activated {
            self.reloader.finish_reload(changes.changed_checks.as_ref());
        }

        // The prober must know the overrides: a node that goes down while an override keeps it out of
        // rotation is not flapping.
        if deferred.targets_changed
            || changes.plan_activated
            || changes.probe_list_changed
            || !changes.overrides.is_empty()
        {
            self.prober.set_targets(self.publisher.build_probe_list());
        }

        if !changes.memberships.is_empty() {
            persist_memberships(&self.context, &self.publisher);
        }
        // Write failbacks before overrides, because the operator who ran `clear` gets the reply as soon as
        // the overrides are on disk.
        if changes.failbacks_changed {
            failback::persist_failbacks(&self.context.state_writer, &self.publisher);
        }
        if deferred.override_reply.is_some()
            || deferred.clock_stepped
            || changes.overrides_bound
            || !changes.overrides.is_empty()
        {
            overrides::persist_overrides(
                &self.context.state_writer,
                &self.publisher,
                deferred.override_reply,
            );
        }

        deferred.update_reply.into_iter().for_each(|reply| _ = reply.send(Ok(())));
    }

    /// Queues a write of the verdicts.
    fn persist_verdicts(&self, prepare: impl FnOnce(Vec<StoredVerdict>, SystemTime) -> VerdictsWrite) {
        let write = prepare(self.publisher.health_table().to_stored(Instant::now()), SystemTime::now());
        self.context.state_writer.enqueue(write.file_name(), move |state_dir| write.write(state_dir));
    }
}

/// Waits until `shutdown` is `true` or its sender is dropped.
async fn wait_for_shutdown(shutdown: &mut watch::Receiver<bool>) {
    let _ = shutdown.wait_for(|shutdown| *shutdown).await;
}

/// Starts a thread that drops old snapshots once no DNS thread reads them anymore, because dropping one can
/// take milliseconds.
fn spawn_snapshot_reaper() -> mpsc::Sender<Arc<Snapshot>> {
    let (sender, receiver) = mpsc::channel::<Arc<Snapshot>>();
    spawn_named("snapshot-reaper", move || {
        let mut retired: Vec<Arc<Snapshot>> = Vec::new();
        loop {
            let next = match retired.is_empty() {
                true => receiver.recv().map_err(|_| mpsc::RecvTimeoutError::Disconnected),
                false => receiver.recv_timeout(TICK_INTERVAL),
            };
            match next {
                Ok(old) => retired.push(old),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
            retired.retain(|old| Arc::strong_count(old) > 1);
        }
    });
    sender
}
