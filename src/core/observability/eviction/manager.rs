//! Decides when each eviction starts, is retried or is canceled.
//!
//! An *episode* lasts from a node's removal from rotation until its return, and has one successful eviction
//! per hook in the whole fleet, or more while a health check still counts clients on the node. Nameservers take
//! turns, as they do for notifications: each starts an eviction only if no other has claimed it by its turn.

pub mod machines;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::machines::StoredMachines;
use super::assessment::{ClientAlternative, EvictionAssessment, EvictionEligibility, assess_nodes};
use super::claim::{EvictionClaim, EvictionClaims, EvictionKey, EvictionProgress, FleetEvictions};
use super::hook::EvictionHook;
use super::request::EvictionRequest;
use super::rotation::{RotationReport, RotationReporter};
use crate::authority::snapshot::Snapshot;
use crate::observability::alert::condition::{
    AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line,
};
use crate::observability::alert::isolation::may_be_isolated;

/// The delay before each retry. A nameserver therefore makes at most four attempts per eviction.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(5)];
/// The period that [`EvictionHook::max_per_minute`] applies to.
const RATE_WINDOW: Duration = Duration::from_secs(60);
/// The time between the evictions of a node that still has clients. Resolvers that serve expired answers send
/// evicted clients back.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
/// How long after it is due the eviction of a node that an inventory has removed may still run. The address may
/// be reassigned at any time.
const REMOVED_NODE_GRACE: Duration = Duration::from_secs(60);
/// A longer gap between two updates means that the process was paused or starved.
const STALL_THRESHOLD: Duration = Duration::from_secs(3);
/// How long evictions wait after a stall, so that peers can reconnect and probes can finish.
const STALL_RECOVERY_TIME: Duration = Duration::from_secs(10);
/// How long the earlier claims of a peer that has become reachable may take to arrive.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// A step of an eviction, which the caller must report. The caller also runs the attempts.
#[derive(Clone, Debug, PartialEq)]
pub struct EvictionEvent {
    pub request: Arc<EvictionRequest>,
    pub step: EvictionStep,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvictionStep {
    /// The hook must run now. Its result goes to [`EvictionManager::finish_attempt`], with this claim ID.
    Attempt(u64),
    /// A safeguard postpones the eviction.
    Postponed(EvictionObstacle),
    /// An attempt failed with this error, and another one will follow.
    Retrying(String),
    Succeeded,
    /// The last attempt failed with this error.
    Failed(String),
    /// The node returned, or the hook no longer selects it. A running attempt must be stopped.
    Canceled {
        /// Whether the hook had already been run in this episode.
        has_started: bool,
    },
    /// The named nameserver has reported the eviction as done.
    Skipped(Arc<str>),
}

/// Why an eviction is postponed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionObstacle {
    /// Some of the node's clients have no healthy node to go to.
    NoAlternative,
    /// This nameserver may be isolated from the network.
    Isolated,
    /// The hook has reached its `max_per_minute`.
    RateLimited,
    /// Another nameserver still returns the node.
    ReturnedByPeer,
}

/// Why an attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionError {
    pub message: String,
    /// The minimum delay before a retry, or `None` if a retry cannot succeed.
    pub retry_after: Option<Duration>,
}

/// Tracks the nodes that eviction hooks select.
#[derive(Debug, Default)]
pub struct EvictionManager {
    /// The snapshot and the hooks that `nodes` reflects.
    assessed: Option<(Arc<Snapshot>, Vec<Arc<EvictionHook>>)>,
    /// Whether this nameserver may be isolated, according to that snapshot.
    is_isolated: bool,
    nodes: BTreeMap<EvictionKey, EvictionSubject>,
    /// The previous run's claims, until the nodes have been assessed.
    restored: EvictionClaims,
    /// When the fleet's evictions in the last [`RATE_WINDOW`] started, by hook, oldest first.
    recent_starts: BTreeMap<Arc<str>, VecDeque<Instant>>,
    /// The ID of this nameserver's latest claim.
    last_id: u64,
    updated_at: Option<Instant>,
    /// Until when the snapshot and the peers' claims may date from before a stall.
    stale_until: Option<Instant>,
    /// Since when each reachable peer has been reachable.
    reachable_since: BTreeMap<Arc<str>, Instant>,
    rotation: RotationReporter,
    stored_machines: StoredMachines,
    /// The `saved_at` for which `stored_machines` is current, or `None` after a change.
    machines_listed_at: Option<u64>,
}

/// One node, as one hook tracks it.
#[derive(Debug)]
struct EvictionSubject {
    assessment: EvictionAssessment,
    /// Until when resolvers may return the node from their caches, as of the latest assessment.
    cached_until: Instant,
    /// The same for the responses of the reachable peers that report on the node.
    peers_cached_until: Instant,
    /// The IDs of the peers' claims at the time when the node left rotation. This identifies the claims of
    /// earlier episodes without comparing clocks.
    stale_ids: Vec<u64>,
    /// Whether this process has returned the node. An eviction that a peer ran without contact to this nameserver
    /// may have missed those clients.
    was_returned: bool,
    /// `None` until the node becomes eligible, and after it has returned.
    episode: Option<EvictionEpisode>,
    /// When a finished eviction may be repeated.
    repeat_at: Option<Instant>,
    /// When tracking ends, if an inventory has removed the node.
    expires_at: Option<Instant>,
    /// The last error, and since when evictions have failed in this episode.
    failure: Option<(String, Instant)>,
}

#[derive(Debug)]
enum EvictionEpisode {
    Pending(PendingEviction),
    Finished(EvictionClaim),
}

/// An eviction that has not finished.
#[derive(Debug)]
struct PendingEviction {
    request: Arc<EvictionRequest>,
    phase: EvictionPhase,
    attempts: usize,
    /// The obstacle that was last reported.
    obstacle: Option<EvictionObstacle>,
    /// The IDs of the peers' claims that have been counted toward the rate limit.
    counted_ids: Vec<u64>,
}

/// What a pending eviction is waiting for.
#[derive(Clone, Copy, Debug)]
enum EvictionPhase {
    /// The expiry of cached responses, the end of an obstacle, or a peer's result.
    Blocked,
    /// This nameserver's turn. The eviction has been possible since this time.
    Ready(Instant),
    /// The result of an attempt under this claim ID.
    Running(u64),
    /// The time of the next attempt under this claim ID.
    Backoff(u64, Instant),
}

impl EvictionManager {
    /// `restored` holds the previous run's claims. New claims get IDs above `last_id`, which must exceed all
    /// earlier ones, as the Unix time in microseconds does.
    pub fn new(restored: EvictionClaims, last_id: u64) -> EvictionManager {
        EvictionManager { restored, last_id, ..EvictionManager::default() }
    }

    /// Advances all evictions to `now`. Call this several times per second.
    pub fn update(
        &mut self,
        snapshot: &Arc<Snapshot>,
        hooks: &[Arc<EvictionHook>],
        fleet: &FleetEvictions,
        now: Instant,
    ) -> Vec<EvictionEvent> {
        let mut events = Vec::new();
        if self.updated_at.replace(now).is_some_and(|last| now > last + STALL_THRESHOLD) {
            self.stale_until = Some(now + STALL_RECOVERY_TIME);
        }
        let is_stale = fleet.is_discovering || self.stale_until.is_some_and(|until| now < until);
        if snapshot.is_warming_up {
            return events;
        }
        let is_current = self.assessed.as_ref().is_some_and(|(last_snapshot, last_hooks)| {
            Arc::ptr_eq(last_snapshot, snapshot) && last_hooks.as_slice() == hooks
        });
        if !is_current {
            self.reassess(snapshot, hooks, fleet, now, &mut events);
        }
        self.recent_starts.retain(|_, starts| {
            starts.retain(|start| now.saturating_duration_since(*start) < RATE_WINDOW);
            !starts.is_empty()
        });
        self.nodes.retain(|_, subject| {
            let is_expired = subject.expires_at.is_some_and(|expiry| now >= expiry);
            events.extend(subject.episode.take_if(|_| is_expired).and_then(EvictionEpisode::cancel));
            !is_expired
        });
        self.update_rotation_report(snapshot, fleet);
        let has_silent_peers = fleet.rotation_reports().count() < fleet.peers.len();
        let reachable = fleet.peers.iter().filter(|peer| peer.is_reachable).map(|peer| &peer.server);
        self.reachable_since = reachable
            .map(|name| (Arc::clone(name), *self.reachable_since.get(name).unwrap_or(&now)))
            .collect();
        let is_in_contact =
            |name: &str| self.reachable_since.get(name).is_some_and(|since| now >= *since + RECONNECT_TIME);
        for (key, subject) in &mut self.nodes {
            subject.discard_uncoordinated_claims(key, fleet, is_in_contact);
            subject.adopt_peer_success(key, fleet);
            subject.repeat_if_occupied(now);
            let is_returned_by_peer = subject
                .possible_eviction()
                .is_some_and(|request| fleet.rotation_reports().any(|report| !report.has_withdrawn(request)));
            if is_returned_by_peer {
                subject.peers_cached_until = subject.peers_cached_until.max(now + subject.assessment.ttl);
            }
            let Some(EvictionEpisode::Pending(pending)) = &mut subject.episode else { continue };
            let starts = self.recent_starts.entry(Arc::clone(&key.hook)).or_default();
            let request = Arc::clone(&pending.request);
            let peer_claim = pending.follow_peers(fleet, &subject.stale_ids, starts, now);
            let step = match (pending.phase, peer_claim) {
                (EvictionPhase::Running(_), _) => None,
                (_, Some((server, claim))) if claim.progress == EvictionProgress::Done => {
                    (subject.episode, subject.failure) = (Some(EvictionEpisode::Finished(claim)), None);
                    Some(EvictionStep::Skipped(server))
                }
                (_, peer_claim) => {
                    let peer_lag =
                        if has_silent_peers { subject.assessment.peer_lag } else { Duration::ZERO };
                    let is_due = now >= subject.cached_until + peer_lag + request.hook.delay
                        && peer_claim.is_none()
                        && !is_stale;
                    let is_rate_limited = starts.len() >= request.hook.max_per_minute
                        && !matches!(pending.phase, EvictionPhase::Backoff(..));
                    match &subject.assessment.eligibility {
                        EvictionEligibility::InService | EvictionEligibility::Exempt => pending.block(None),
                        EvictionEligibility::Eligible(_, ClientAlternative::Healthy) => {
                            if !is_due {
                                pending.block(None)
                            } else if now < subject.peers_cached_until + request.hook.delay
                                || is_returned_by_peer
                            {
                                pending.block(is_returned_by_peer.then_some(EvictionObstacle::ReturnedByPeer))
                            } else if self.is_isolated {
                                pending.block(Some(EvictionObstacle::Isolated))
                            } else if is_rate_limited {
                                pending.block(Some(EvictionObstacle::RateLimited))
                            } else {
                                pending.proceed(fleet.turn_delay, &mut self.last_id, starts, now)
                            }
                        }
                        EvictionEligibility::Eligible(..) => {
                            pending.block(Some(EvictionObstacle::NoAlternative))
                        }
                    }
                }
            };
            events.extend(step.map(|step| EvictionEvent { request, step }));
        }
        events
    }

    /// `id` is the claim ID under which the attempt started. Returns `None` if that eviction has been
    /// canceled.
    pub fn finish_attempt(
        &mut self,
        key: &EvictionKey,
        id: u64,
        result: Result<(), EvictionError>,
        now: Instant,
    ) -> Option<EvictionEvent> {
        let subject = self.nodes.get_mut(key)?;
        let Some(EvictionEpisode::Pending(pending)) = &mut subject.episode else { return None };
        if !matches!(pending.phase, EvictionPhase::Running(running) if running == id) {
            return None;
        }
        let request = Arc::clone(&pending.request);
        let (progress, step) = match result {
            Ok(()) => (EvictionProgress::Done, EvictionStep::Succeeded),
            Err(EvictionError { message, retry_after }) => {
                if let Some((requested, delay)) = retry_after.zip(RETRY_DELAYS.get(pending.attempts - 1)) {
                    pending.phase = EvictionPhase::Backoff(id, now + requested.max(*delay));
                    return Some(EvictionEvent { request, step: EvictionStep::Retrying(message) });
                }
                (EvictionProgress::Failed, EvictionStep::Failed(message))
            }
        };
        let failing_since = subject.failure.take().map_or(now, |(_, since)| since);
        if let EvictionStep::Failed(message) = &step {
            subject.failure = Some((message.clone(), failing_since));
        }
        subject.episode = Some(EvictionEpisode::Finished(EvictionClaim { id, progress, address: None }));
        Some(EvictionEvent { request, step })
    }

    /// Returns the evictions known to be running or finished, to share with other nameservers and to keep
    /// across a restart.
    pub fn claims(&self) -> EvictionClaims {
        let current = self.nodes.iter().filter_map(|(key, subject)| {
            let claim = match subject.episode.as_ref()? {
                EvictionEpisode::Finished(claim) => *claim,
                EvictionEpisode::Pending(pending) => match pending.phase {
                    EvictionPhase::Running(id) | EvictionPhase::Backoff(id, _) => {
                        EvictionClaim { id, progress: EvictionProgress::Running, address: None }
                    }
                    EvictionPhase::Blocked | EvictionPhase::Ready(_) => return None,
                },
            };
            let address = subject.assessment.addresses.first().filter(|_| subject.assessment.is_discovered);
            Some((key.clone(), EvictionClaim { address: address.copied(), ..claim }))
        });
        current.chain(self.restored.clone()).collect()
    }

    pub fn rotation_report(&self) -> &RotationReport {
        &self.rotation.report
    }

    /// Returns an alert condition for each cluster with a node that may still have clients because its eviction
    /// failed. A node that its inventory has removed is expected to be unreachable, and does not count. `now` and
    /// `unix_time` must be the same moment.
    pub fn alert_conditions(&self, now: Instant, unix_time: Duration) -> Vec<AlertCondition> {
        let mut by_cluster: BTreeMap<&Arc<str>, Vec<_>> = BTreeMap::new();
        for (key, EvictionSubject { failure, assessment, .. }) in &self.nodes {
            if let Some((error, since)) = failure
                && !assessment.is_removed
                && assessment.clients != Some(0)
            {
                by_cluster.entry(&key.cluster).or_default().push((*since, key, error));
            }
        }
        let conditions = by_cluster.into_values().filter_map(|failures| {
            let (since, EvictionKey { hook, cluster, node }, error) = *failures.iter().min()?;
            let others = if failures.len() > 1 {
                format!(" (and {} more)", failures.len() - 1)
            } else {
                String::new()
            };
            Some(AlertCondition {
                identity: AlertKey {
                    kind: AlertKind::EvictionFailed,
                    labels: vec![(AlertLabel::Cluster, Arc::clone(cluster))],
                },
                summary: sanitize_line(&format!(
                    "hook {hook} failed to evict the clients of {cluster}/{node}{others}: {error}"
                )),
                since: unix_time.saturating_sub(now.saturating_duration_since(since)),
                place: None,
                is_inhibited: false,
            })
        });
        conditions.collect()
    }

    fn update_rotation_report(&mut self, snapshot: &Arc<Snapshot>, fleet: &FleetEvictions) {
        if fleet.peers.is_empty() {
            return;
        }
        let is_pending =
            |subject: &&EvictionSubject| matches!(subject.episode, Some(EvictionEpisode::Pending(_)));
        // A finished eviction may have to be repeated.
        let finished = self.nodes.values().filter(|subject| !is_pending(subject));
        let subjects = self.nodes.values().filter(is_pending).chain(finished);
        self.rotation.update(
            snapshot,
            subjects.filter_map(EvictionSubject::possible_eviction),
            fleet.rotation_reports(),
        );
    }

    /// Schedules new evictions after `snapshot` or `hooks` have changed, cancels obsolete ones, and appends
    /// the cancellations to `events`.
    fn reassess(
        &mut self,
        snapshot: &Arc<Snapshot>,
        hooks: &[Arc<EvictionHook>],
        fleet: &FleetEvictions,
        now: Instant,
        events: &mut Vec<EvictionEvent>,
    ) {
        let (mut previous, restored) = (std::mem::take(&mut self.nodes), std::mem::take(&mut self.restored));
        let mut machine_keys = BTreeMap::new();
        for (key, subject) in previous.iter().filter(|(_, subject)| subject.assessment.is_discovered) {
            let addresses = subject.assessment.addresses.iter();
            machine_keys
                .extend(addresses.map(|ip| ((key.hook.clone(), key.cluster.clone(), *ip), key.clone())));
        }
        let removed = find_removed_machines(snapshot, &previous);
        let assessments: Vec<_> =
            hooks.iter().flat_map(|hook| assess_nodes(snapshot, hook, &removed)).collect();
        for (key, assessment) in assessments {
            // A node that appears at the address of a removed machine is a new one.
            let is_same_machine = |last_key: &&EvictionKey| {
                assessment.is_removed
                    || previous.get(*last_key).is_some_and(|last| !last.assessment.is_removed)
            };
            let find_key = |ip: &IpAddr| {
                machine_keys.get(&(key.hook.clone(), key.cluster.clone(), *ip)).filter(is_same_machine)
            };
            let is_tracked_by_name =
                previous.get(&key).is_some_and(|subject| !subject.assessment.is_discovered);
            let last_key =
                assessment.addresses.iter().find_map(find_key).or(is_tracked_by_name.then_some(&key));
            let mut subject = last_key.and_then(|last_key| previous.remove(last_key)).unwrap_or_else(|| {
                let claim = find_finished_claim(&restored, &key, &assessment.addresses);
                EvictionSubject::new(assessment.ttl, claim, now)
            });
            if let Some(EvictionEpisode::Pending(pending)) = &mut subject.episode
                && last_key != Some(&key)
            {
                // The result of a running attempt would arrive under the old name.
                pending.block(None);
            }
            let addresses = assessment.addresses.clone();
            let peer_ids = || fleet.claims_on(&key, &addresses).map(|(_, claim)| claim.id).collect();
            events.extend(subject.apply_assessment(assessment, peer_ids, now));
            self.nodes.insert(key, subject);
        }
        events.extend(previous.into_values().filter_map(|removed| removed.episode?.cancel()));
        self.is_isolated = !hooks.is_empty() && may_be_isolated(snapshot);
        self.machines_listed_at = None;
        self.assessed = Some((Arc::clone(snapshot), hooks.to_vec()));
    }
}

/// Skips a running claim, because an eviction that a restart interrupted starts again.
fn find_finished_claim(
    claims: &EvictionClaims,
    key: &EvictionKey,
    addresses: &[IpAddr],
) -> Option<EvictionClaim> {
    let (_, claim) = claims.iter().find(|(own_key, claim)| claim.is_for_node(own_key, key, addresses))?;
    (claim.progress != EvictionProgress::Running).then_some(*claim)
}

/// Returns the last assessments of the inventory nodes that no longer exist. If another node has taken over an
/// address, its clients must not be disconnected.
fn find_removed_machines<'s>(
    snapshot: &Snapshot,
    subjects: &'s BTreeMap<EvictionKey, EvictionSubject>,
) -> Vec<(&'s EvictionKey, &'s EvictionAssessment)> {
    let assessments = subjects.iter().map(|(key, subject)| (key, &subject.assessment));
    let mut machines: Vec<_> = assessments.filter(|(_, assessment)| assessment.is_discovered).collect();
    if !machines.is_empty() {
        let nodes = snapshot.plan.inventory.clusters.iter().flat_map(|cluster| &cluster.nodes);
        let used: HashSet<IpAddr> =
            nodes.flat_map(|node| &node.addresses).map(|address| address.ip).collect();
        machines.retain(|(_, assessment)| !assessment.addresses.iter().any(|ip| used.contains(ip)));
    }
    machines
}

impl EvictionSubject {
    /// `claim` is from before a restart, if any. It is unknown when the node left rotation, so this assumes
    /// that resolvers may cache it for another `ttl`, and that any peer's eviction of it is still relevant.
    fn new(ttl: Duration, claim: Option<EvictionClaim>, now: Instant) -> EvictionSubject {
        EvictionSubject {
            assessment: EvictionAssessment::new(ttl, EvictionEligibility::Exempt),
            cached_until: now + ttl,
            peers_cached_until: now,
            stale_ids: Vec::new(),
            was_returned: false,
            episode: claim.map(EvictionEpisode::Finished),
            repeat_at: None,
            expires_at: None,
            failure: claim
                .filter(|claim| claim.progress == EvictionProgress::Failed)
                .map(|_| ("all attempts failed before the nameserver restarted".to_owned(), now)),
        }
    }

    /// Returns the eviction that the node is eligible for, if its clients have a healthy alternative.
    fn possible_eviction(&self) -> Option<&EvictionRequest> {
        match &self.assessment.eligibility {
            EvictionEligibility::Eligible(request, ClientAlternative::Healthy) => Some(request),
            _ => None,
        }
    }

    /// See [`EvictionSubject::was_returned`].
    fn discard_uncoordinated_claims(
        &mut self,
        key: &EvictionKey,
        fleet: &FleetEvictions,
        is_in_contact: impl Fn(&str) -> bool,
    ) {
        if !self.was_returned || !matches!(self.episode, Some(EvictionEpisode::Pending(_))) {
            return;
        }
        for (peer, claim) in fleet.claims_on(key, &self.assessment.addresses) {
            if claim.progress == EvictionProgress::Done
                && !is_in_contact(&peer.server)
                && !self.stale_ids.contains(&claim.id)
            {
                self.stale_ids.push(claim.id);
            }
        }
    }

    /// Replaces this nameserver's failed eviction with a peer's successful one.
    fn adopt_peer_success(&mut self, key: &EvictionKey, fleet: &FleetEvictions) {
        if let Some(EvictionEpisode::Finished(own)) = &mut self.episode
            && own.progress == EvictionProgress::Failed
            && let Some((_, claim)) =
                fleet.claims_on(key, &self.assessment.addresses).find(|(peer, claim)| {
                    peer.is_reachable
                        && claim.progress == EvictionProgress::Done
                        && !self.stale_ids.contains(&claim.id)
                })
        {
            (*own, self.failure) = (claim, None);
        }
    }

    /// Starts another eviction if the node still has clients [`REPEAT_INTERVAL`] after the last one.
    fn repeat_if_occupied(&mut self, now: Instant) {
        let Some(EvictionEpisode::Finished(claim)) = self.episode else {
            self.repeat_at = None;
            return;
        };
        if now >= *self.repeat_at.get_or_insert(now + REPEAT_INTERVAL)
            && self.assessment.clients.is_some_and(|clients| clients > 0)
            && let Some(request) = self.assessment.request()
        {
            self.episode = Some(EvictionEpisode::new(request));
            self.repeat_at = None;
            // Peers that followed the last eviction publish the same ID.
            self.stale_ids.push(claim.id);
        }
    }

    /// `peer_ids` returns the IDs of the peers' current claims on the node. Returns an event if a pending
    /// eviction is canceled.
    fn apply_assessment(
        &mut self,
        assessment: EvictionAssessment,
        peer_ids: impl Fn() -> Vec<u64>,
        now: Instant,
    ) -> Option<EvictionEvent> {
        let last = std::mem::replace(&mut self.assessment, assessment);
        self.was_returned |= matches!(
            last.eligibility,
            EvictionEligibility::InService | EvictionEligibility::Eligible(_, ClientAlternative::LastResort)
        );
        let was_absent =
            matches!(last.eligibility, EvictionEligibility::Eligible(_, ClientAlternative::Healthy))
                || last.is_removed && last.ttl.is_zero();
        if !was_absent {
            // Responses may have contained the node until now, with the TTL from before any reload. A restored
            // machine has no TTL if the previous run had already stopped returning it.
            self.cached_until = self.cached_until.max(now + last.ttl);
        }
        let delay = self
            .assessment
            .request()
            .map(|request| request.hook.delay)
            .filter(|_| self.assessment.is_removed);
        let expiry =
            |delay| self.cached_until.max(now) + self.assessment.peer_lag + delay + REMOVED_NODE_GRACE;
        self.expires_at = delay.map(|delay| self.expires_at.unwrap_or_else(|| expiry(delay)));
        if matches!(self.assessment.eligibility, EvictionEligibility::InService) {
            self.failure = None;
            return self.episode.take()?.cancel();
        }
        if matches!(last.eligibility, EvictionEligibility::InService) {
            self.stale_ids = peer_ids();
        }
        let EvictionEligibility::Eligible(request, alternative) = &self.assessment.eligibility else {
            return None;
        };
        match &mut self.episode {
            Some(EvictionEpisode::Pending(pending)) => pending.request = Arc::clone(request),
            // A node that is served as a last resort gets new clients, which need a new eviction.
            Some(EvictionEpisode::Finished(_)) if *alternative == ClientAlternative::LastResort => {
                self.stale_ids = peer_ids();
                self.episode = Some(EvictionEpisode::new(request));
            }
            Some(EvictionEpisode::Finished(_)) => {}
            None => self.episode = Some(EvictionEpisode::new(request)),
        }
        None
    }
}

impl EvictionEpisode {
    fn new(request: &Arc<EvictionRequest>) -> EvictionEpisode {
        EvictionEpisode::Pending(PendingEviction {
            request: Arc::clone(request),
            phase: EvictionPhase::Blocked,
            attempts: 0,
            obstacle: None,
            counted_ids: Vec::new(),
        })
    }

    /// Returns a cancellation event if the eviction was still pending, or `None` if it had finished.
    fn cancel(self) -> Option<EvictionEvent> {
        let EvictionEpisode::Pending(PendingEviction { request, attempts, .. }) = self else { return None };
        Some(EvictionEvent { request, step: EvictionStep::Canceled { has_started: attempts > 0 } })
    }
}

impl PendingEviction {
    /// Returns a reachable peer's claim on this node, preferring one that is done to one that is running.
    /// Ignores `stale_ids`, and adds newly seen claims to `starts`, which the rate limit counts.
    fn follow_peers(
        &mut self,
        fleet: &FleetEvictions,
        stale_ids: &[u64],
        starts: &mut VecDeque<Instant>,
        now: Instant,
    ) -> Option<(Arc<str>, EvictionClaim)> {
        let mut found = None;
        for (peer, claim) in fleet.claims_on(&self.request.key, &self.request.addresses) {
            if !peer.is_reachable || stale_ids.contains(&claim.id) {
                continue;
            }
            if !self.counted_ids.contains(&claim.id) {
                self.counted_ids.push(claim.id);
                starts.push_back(now);
            }
            match claim.progress {
                EvictionProgress::Done => return Some((Arc::clone(&peer.server), claim)),
                EvictionProgress::Running => found = Some((Arc::clone(&peer.server), claim)),
                EvictionProgress::Failed => {}
            }
        }
        found
    }

    /// Gives up this nameserver's claim, so that it must wait for its turn again. Returns a `Postponed` step
    /// if `obstacle` is set and differs from the last one reported.
    fn block(&mut self, obstacle: Option<EvictionObstacle>) -> Option<EvictionStep> {
        self.phase = EvictionPhase::Blocked;
        let obstacle = obstacle?;
        (self.obstacle.replace(obstacle) != Some(obstacle)).then_some(EvictionStep::Postponed(obstacle))
    }

    /// Starts an attempt once `turn_delay` or the retry backoff has passed; returns `None` until then. A new
    /// eviction gets the ID after `last_id`, and is added to `starts`, which the rate limit counts.
    fn proceed(
        &mut self,
        turn_delay: Duration,
        last_id: &mut u64,
        starts: &mut VecDeque<Instant>,
        now: Instant,
    ) -> Option<EvictionStep> {
        if matches!(self.phase, EvictionPhase::Blocked) {
            self.phase = EvictionPhase::Ready(now);
        }
        let id = match self.phase {
            EvictionPhase::Ready(since) if now >= since + turn_delay => {
                starts.push_back(now);
                *last_id += 1;
                *last_id
            }
            EvictionPhase::Backoff(id, retry_at) if now >= retry_at => id,
            _ => return None,
        };
        self.phase = EvictionPhase::Running(id);
        self.attempts += 1;
        Some(EvictionStep::Attempt(id))
    }
}
