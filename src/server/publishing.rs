//! The publishing task: reports and requests go into the [`Publisher`], Snapshots come out, and News are reported.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::sync::Arc;
use std::sync::mpsc as std_mpsc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::{Notify, mpsc, watch};

use super::alerting::unix_now;
use super::balancing::senses;
use crate::io::clock::duration_to_millis;
use crate::serving::update::acme_journal;

use super::drilling::Drilling;
use super::exporting::Noticing;
use super::failback;
use super::history::recording::Recording;
use super::overrides::{self, Effect};
use super::probing::Probing;
use super::reloading::Reloading;
use super::requests::{Reply, Request, Word};
use super::shared::Shared;
use super::signing_ahead::Changed;
use super::telling::{LocalFailures, tell};
use super::threads::named;
use crate::files::server::RemovalPolicy;
use crate::health::clock_step::WallClock;
use crate::health::probe_details::ProbeDetail;
use crate::health::scheduler::TargetResult;
use crate::io::probe::runner::ProberMessage;
use crate::io::state;
use crate::serving::publisher::changes::StateChanges;
use crate::serving::publisher::{Publisher, PublisherEvent};
use crate::serving::snapshot::Snapshot;

/// The time between ticks, by which the publisher learns that time has passed.
const TICK: Duration = Duration::from_millis(100);
/// How soon verdicts that changed are in the state file.
const SAVE_CHANGED: Duration = Duration::from_secs(5);
/// How old the state file may be while no verdict changes: far less than the age at which a start ignores it.
const SAVE_ALL: Duration = Duration::from_secs(60);

/// The publishing task. It waits for no disk, no log, no compilation and no reader: a verdict must reach the answers.
pub(super) struct Publishing {
    /// Signals each tick, and closes when this task ends, so that `Server::lives` and `Server::failed` can tell whether
    /// verdicts still reach the answers.
    pub(super) living: watch::Sender<()>,
    pub(super) publisher: Publisher,
    pub(super) probing: Probing,
    pub(super) requests: mpsc::Receiver<Request>,
    pub(super) reloading: Reloading,
    pub(super) drilling: Drilling,
    pub(super) recording: Arc<Recording>,
    /// Detects when this machine's clock is set: scheduled overrides begin
    /// by it, and those that were restored at the start end by it.
    pub(super) wall_clock: WallClock,
    pub(super) shared: Shared,
    /// Wakes `exporting::run` at each new Snapshot, to make editions of zones for secondaries.
    pub(super) changed: Arc<Notify>,
    pub(super) signing: Changed,
    /// Sends NOTIFY to secondaries.
    pub(super) noticing: Noticing,
}

/// What a turn of the loop has left to do once its changes are in the answers.
#[derive(Default)]
struct Afterwards {
    observations: Vec<TargetResult>,
    /// The reply to an override, which waits for the disk.
    overridden: Option<(Reply<Effect>, Effect)>,
    /// The reply to a change of records.
    written: Option<Reply<()>>,
    /// Whether a reload may have changed the targets of probes.
    is_relisted: bool,
    /// Whether the ends of overrides must be written again, since the clock was set.
    is_reclocked: bool,
}

impl Publishing {
    /// Runs until the server ends. `news` came with the first Snapshot,
    /// e.g. of overrides that ended while the server was stopped.
    pub(super) async fn run(mut self, news: StateChanges) {
        let graveyard = graveyard();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut saved, mut is_unsaved) = (Instant::now(), false);
        let (mut local, mut reports) = (LocalFailures::default(), Vec::new());
        self.noticing.start(&self.shared.live.load());
        tell(&news, &self.shared.stats, Instant::now());
        if !news.overrides.is_empty() {
            overrides::keep(&self.shared.keeper, &self.shared.state, &self.publisher, None);
        }
        loop {
            let mut after = Afterwards::default();
            tokio::select! {
                is_alive = self.probing.reports(&mut reports) => {
                    if !is_alive {
                        tracing::error!("probing ended, and begins anew: this is a bug");
                        self.probing.restart(self.publisher.build_probe_list());
                        tick.tick().await;
                    }
                    self.hear(&mut reports, &mut after);
                }
                _ = tick.tick() => self.tick(&mut after),
                Some(request) = self.requests.recv() => self.serve(request, &mut after),
                () = is_over(&mut self.shared.ended) => break,
            }
            let (snapshot, news) = self.publisher.publish(Instant::now());
            let is_news = snapshot.is_some() || !news.verdicts.is_empty();
            if let Some(snapshot) = snapshot {
                let snapshot = Arc::new(snapshot);
                let _ = graveyard.send(self.shared.live.replace(Arc::clone(&snapshot)));
                // NOTIFY follows the Snapshot: a secondary asks for the SOA at once, and must not get the old one.
                if news.plan_activated {
                    self.noticing.follow(&snapshot);
                }
                self.noticing.tell(&news.zone_versions, &snapshot);
                self.changed.notify_one();
                // A full channel does no harm: the thread that signs ahead has
                // yet to wake up, and then reads the newest Snapshot.
                let _ = self.signing.try_send(());
            }
            // Verdicts are in the answers: now there is time to count.
            if is_news {
                self.recording.published(Arc::clone(&self.shared.live.load()), &news);
            }
            for observation in after.observations.drain(..) {
                self.shared.stats.observed(&observation);
                senses(&self.shared.senses).record_result(&observation);
                local.tell(&observation, observation.timed.timestamp);
            }
            is_unsaved |= !news.verdicts.is_empty();
            self.follow_up(&news, after);
            if saved.elapsed() >= if is_unsaved { SAVE_CHANGED } else { SAVE_ALL } {
                self.save_verdicts();
                (saved, is_unsaved) = (Instant::now(), false);
            }
        }
        self.save_verdicts();
    }

    /// Takes reports of the prober.
    fn hear(&mut self, reports: &mut Vec<ProberMessage>, after: &mut Afterwards) {
        let now = Instant::now();
        for report in reports.drain(..) {
            match report {
                ProberMessage::StateReport(report) => {
                    self.publisher.handle_event(PublisherEvent::HealthReport(report), now)
                }
                ProberMessage::Detail(aim, ProbeDetail::Clock { ahead_secs: ahead_s }) => {
                    self.shared.stats.clocks().record_node_offset(&aim.key, ahead_s, now);
                }
                ProberMessage::Detail(aim, note) => {
                    senses(&self.shared.senses).record_detail(&aim, &note, now);
                    self.publisher.handle_event(PublisherEvent::ProbeDetail(aim, note), now);
                }
                ProberMessage::Heartbeat { sent_at: at, max_lag: behind } => {
                    self.shared.stats.pulse(at, behind, now)
                }
                ProberMessage::Observation(observation) => after.observations.push(observation),
            }
        }
    }

    /// Tells the publisher that time has passed.
    fn tick(&mut self, after: &mut Afterwards) {
        self.living.send_replace(());
        self.publisher.handle_event(PublisherEvent::Tick, Instant::now());
        self.look_at_clock(after);
    }

    /// Tells the publisher whether this machine's clock was set.
    fn look_at_clock(&mut self, after: &mut Afterwards) {
        if let Some(step) = self.wall_clock.detect_step(Instant::now(), unix_now()) {
            tracing::warn!("this machine's clock was set: {step:?}");
            self.shared.stats.clocks().mark_clock_set();
            self.publisher.handle_event(PublisherEvent::ClockStepped(step), Instant::now());
            after.is_reclocked = true;
        }
    }

    /// Serves a request.
    fn serve(&mut self, request: Request, after: &mut Afterwards) {
        if let Request::Override(..) | Request::FleetOverride(..) = request {
            // An override may begin at a wall-clock time: an earlier step of that clock must not move it.
            self.look_at_clock(after);
        }
        let now = Instant::now();
        match request {
            Request::Reload(reload) => self.reloading.request(reload),
            Request::Loaded(reading, weighed, reload) => {
                after.is_relisted = self.reloading.loaded(*reading, *weighed, reload, &mut self.publisher);
            }
            Request::Override(change, word, reply) => {
                let is_to_ask = word == Word::Unsaid
                    && self.reloading.in_force.reload.removal_policy == RemovalPolicy::Hold;
                match overrides::prepare(&self.publisher, change) {
                    Ok((_, effect)) if is_to_ask && effect.is_last => _ = reply.send(Err(effect.unsure())),
                    Ok((change, effect)) => {
                        self.publisher.handle_event(PublisherEvent::Override(change), now);
                        after.overridden = Some((reply, effect));
                    }
                    Err(why) => _ = reply.send(Err(why)),
                }
            }
            Request::FleetOverride(change, reply) => {
                self.publisher.handle_event(PublisherEvent::Override(change.clone()), now);
                after.overridden = Some((reply, Effect::elsewhere(change)));
            }
            Request::Council(council) => {
                self.publisher.handle_event(PublisherEvent::QuorumChanged(council), now)
            }
            Request::Write(writes, head, reply) => {
                let steps = writes
                    .iter()
                    .filter_map(|write| {
                        acme_journal::write_to_change(write, now, duration_to_millis(unix_now()))
                    })
                    .collect();
                self.publisher.handle_event(PublisherEvent::AcmeChanged(steps), now);
                self.publisher.handle_event(PublisherEvent::DynamicUpdate(writes, head), now);
                after.written = Some(reply);
            }
            Request::CatchingUp(is_waiting) => {
                self.publisher.handle_event(PublisherEvent::CatchingUp(is_waiting), now)
            }
            Request::Drill(command, reply) => {
                let _ =
                    reply.send(self.drilling.serve(&command, &self.publisher, &self.shared.live.load(), now));
            }
            Request::Keyed(plan, signing) => {
                self.publisher.handle_event(PublisherEvent::KeysChanged(plan, signing), now)
            }
            Request::Edition(edition) => {
                self.publisher.handle_event(PublisherEvent::ZoneUpdated(edition), now)
            }
            Request::Bend(plan, bends) => {
                self.publisher.handle_event(PublisherEvent::Reranked(plan, bends), now)
            }
            // Other files may have come into force since their commit was looked up.
            Request::Commit(of, _) if !Arc::ptr_eq(&of, &self.reloading.in_force) => {}
            Request::Commit(_, commit) => {
                self.publisher.handle_event(PublisherEvent::CommitChanged(commit), now)
            }
        }
    }

    /// Reports the News of a Snapshot in force, and replies to requests that waited for it.
    fn follow_up(&mut self, news: &StateChanges, after: Afterwards) {
        self.drilling.watch(&self.shared.live.load(), news, Instant::now());
        tell(news, &self.shared.stats, Instant::now());
        if news.plan_activated || news.probe_list_changed {
            senses(&self.shared.senses)
                .retain_targets(self.publisher.plan().targets.iter().map(|target| &target.spec));
        }
        if news.plan_activated {
            self.reloading.finish();
        }
        // The prober must know the overrides: a node that goes down
        // while one keeps it out of the answers has not relapsed.
        if after.is_relisted || news.plan_activated || news.probe_list_changed || !news.overrides.is_empty() {
            self.probing.relist(self.publisher.build_probe_list());
        }
        // The failbacks are written before the overrides, since the operator of
        // a `clear` gets the reply once the latter are on the disk.
        if news.failbacks_changed {
            failback::keep(&self.shared.keeper, &self.shared.state, &self.publisher);
        }
        if after.overridden.is_some() || after.is_reclocked || !news.overrides.is_empty() {
            overrides::keep(&self.shared.keeper, &self.shared.state, &self.publisher, after.overridden);
        }
        after.written.into_iter().for_each(|reply| _ = reply.send(Ok(())));
    }

    /// Has the verdicts written to the state file.
    fn save_verdicts(&self) {
        let (state, now) = (self.shared.state.clone(), SystemTime::now());
        let verdicts = self.publisher.health_table().to_stored(Instant::now());
        self.shared.keeper.keep(state::VERDICTS_FILE, move || {
            state::write_verdicts(&state, &verdicts, now).map_err(|error| error.to_string())
        });
    }
}

/// Waits until the server ends.
async fn is_over(ended: &mut watch::Receiver<bool>) {
    let _ = ended.wait_for(|ended| *ended).await;
}

/// A thread that drops old Snapshots once no answering thread reads them any more, since that may take milliseconds.
fn graveyard() -> std_mpsc::Sender<Arc<Snapshot>> {
    let (sender, receiver) = std_mpsc::channel::<Arc<Snapshot>>();
    named("graveyard", move || {
        let mut waiting: Vec<Arc<Snapshot>> = Vec::new();
        loop {
            let next = match waiting.is_empty() {
                true => receiver.recv().map_err(|_| std_mpsc::RecvTimeoutError::Disconnected),
                false => receiver.recv_timeout(TICK),
            };
            match next {
                Ok(old) => waiting.push(old),
                Err(std_mpsc::RecvTimeoutError::Timeout) => {}
                Err(std_mpsc::RecvTimeoutError::Disconnected) => return,
            }
            waiting.retain(|old| Arc::strong_count(old) > 1);
        }
    });
    sender
}
