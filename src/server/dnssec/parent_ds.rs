//! Tracks the DS records of signed zones at their parents. Validators trust a zone through these records, so
//! a zone that has one must stay signed, and a rollover advances when they change.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::zones::ServedZone;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::dns::dnssec::rollover::{CachedDs, DEFAULT_DS_TTL_SECS, ParentDs};
use steerdns_core::dns::dnssec::signer::{SigningPolicy, SigningState, ZoneSigner};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::signing::SigningFault;
use steerdns_io::clock::unix_now;
use steerdns_io::probe::parent_ds::{ParentDiscovery, lookup_parent_ds};
use steerdns_io::state::{ParentDsExpiry, read_cached_ds, read_parent_ds, write_cached_ds, write_parent_ds};

/// Polling interval for a parent that a rollover is waiting on, or that is not responding.
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Polling interval for a parent that nothing is waiting on.
const IDLE_POLL_INTERVAL: Duration = Duration::from_hours(1);
/// Maximum number of parents queried concurrently.
const MAX_CONCURRENT_QUERIES: usize = 8;
/// How long a start or reload that enables or disables signing waits for the parents, per hundred zones.
const TIMEOUT_PER_100_ZONES: Duration = Duration::from_secs(5);
/// Delay before a start or reload retries a parent that did not respond.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Tracks the DS responses of parent zones, and which zones validators may trust through a DS record.
#[derive(Debug)]
pub(crate) struct ParentDsTracker {
    state_dir: PathBuf,
    /// The latest response from each zone's parent, and when it was queried.
    responses: Mutex<HashMap<Name, (Instant, Arc<ParentDs>)>>,
    /// The zones whose parents did not respond to the last query.
    unresponsive: Mutex<HashSet<Name>>,
    trusted: Mutex<TrustedZoneState>,
    query_permits: Semaphore,
}

/// The zones whose DS records validators may have, including those known before a restart.
#[derive(Debug, Default)]
struct TrustedZoneState {
    zones: ParentDsExpiry,
    cached: BTreeMap<Name, CachedDs>,
    /// Whether either map has changed since it was last persisted.
    is_dirty: bool,
}

impl TrustedZoneState {
    /// Records whether the parent publishes DS records for a zone. `ttl_secs` is the last TTL of removed records.
    /// `now` is in Unix seconds.
    fn record_ds_status(&mut self, origin: &Name, is_published: bool, ttl_secs: u32, now: u64) {
        let previous = self.zones.get(origin).copied();
        let cached_until = self.cached.get(origin).map_or(0, |cached| cached.expiry(now));
        let next = match previous {
            _ if is_published => Some(None),
            Some(None) => Some(Some(cached_until.max(now + u64::from(ttl_secs)))),
            Some(Some(until)) if until > now => previous,
            _ => None,
        };
        match next {
            Some(until) => _ = self.zones.insert(origin.clone(), until),
            None => _ = self.zones.remove(origin),
        }
        self.is_dirty |= next != previous;
    }
}

impl ParentDsTracker {
    pub(crate) fn new(state_dir: PathBuf) -> ParentDsTracker {
        let warn = |error: &String| tracing::warn!("{error}");
        let zones = read_parent_ds(&state_dir).inspect_err(warn).unwrap_or_default();
        let cached = read_cached_ds(&state_dir).inspect_err(warn).unwrap_or_default();
        ParentDsTracker {
            state_dir,
            responses: Mutex::default(),
            unresponsive: Mutex::default(),
            trusted: Mutex::new(TrustedZoneState { zones, cached, is_dirty: false }),
            query_permits: Semaphore::new(MAX_CONCURRENT_QUERIES),
        }
    }

    pub(crate) fn last_response(&self, origin: &Name) -> Option<Arc<ParentDs>> {
        lock_ignore_poison(&self.responses).get(origin).map(|(_, parent)| Arc::clone(parent))
    }

    pub(crate) fn cached_ds(&self, origin: &Name) -> Option<CachedDs> {
        lock_ignore_poison(&self.trusted).cached.get(origin).copied()
    }

    pub(crate) fn set_cached_ds(&self, origin: &Name, cached: CachedDs) {
        let mut trusted = lock_ignore_poison(&self.trusted);
        let previous = trusted.cached.insert(origin.clone(), cached);
        trusted.is_dirty |= previous != Some(cached);
    }

    /// Returns the latest response and the time of its query, if that is later than `time`.
    pub(crate) fn response_after(
        &self,
        origin: &Name,
        time: Option<Instant>,
    ) -> Option<(Instant, Arc<ParentDs>)> {
        lock_ignore_poison(&self.responses)
            .get(origin)
            .filter(|(queried_at, _)| Some(*queried_at) > time)
            .cloned()
    }

    /// Returns whether the parent publishes DS records for `origin`, or removed ones may still be cached.
    pub(crate) fn may_have_ds(&self, origin: &Name) -> bool {
        let is_published = lock_ignore_poison(&self.responses)
            .get(origin)
            .is_some_and(|(_, parent)| !parent.on_any_server.is_empty());
        is_published
            || is_ds_in_effect(lock_ignore_poison(&self.trusted).zones.get(origin), unix_now().as_secs())
    }

    /// Returns whether there is neither stored state nor a recent response for `origin`.
    pub(crate) fn is_ds_status_unknown(&self, origin: &Name) -> bool {
        let is_fresh = |(queried_at, _): &(Instant, Arc<ParentDs>)| queried_at.elapsed() < FAST_POLL_INTERVAL;
        !lock_ignore_poison(&self.trusted).zones.contains_key(origin)
            && !lock_ignore_poison(&self.responses).get(origin).is_some_and(is_fresh)
    }

    /// Queries the parents of the zones that are signed in `previous` but not in `plan`. Returns an error for
    /// each that must stay signed.
    pub(crate) fn check_unsigning(
        self: &Arc<ParentDsTracker>,
        plan: &Plan,
        previous: &Snapshot,
    ) -> Vec<String> {
        let signed = previous
            .plan
            .served_zones
            .iter()
            .zip(&previous.signing.zones)
            .filter(|(_, signer)| signer.is_some());
        let unsigning = signed.map(|(zone, _)| zone).filter(|zone| is_unsigned(plan, &zone.origin));
        let unsigning: Vec<&ServedZone> = unsigning.collect();
        self.query_parents_blocking(&unsigning, &plan.settings.resolvers);
        let unsigning: HashSet<&Name> = unsigning.iter().map(|zone| &zone.origin).collect();
        let mut trusted = lock_ignore_poison(&self.trusted).zones.clone();
        trusted.retain(|origin, _| unsigning.contains(origin));
        find_premature_unsigning(plan, &trusted, unix_now().as_secs())
    }

    /// Discards the stored DS record status of zones that the active configuration does not sign, and
    /// persists the result.
    pub(crate) fn prune_unsigned_zones(&self, active_plan: &Plan) {
        let mut trusted = lock_ignore_poison(&self.trusted);
        let before = trusted.zones.len() + trusted.cached.len();
        let is_signed =
            |origin: &Name| active_plan.apexes.contains_key(origin) && !is_unsigned(active_plan, origin);
        trusted.zones.retain(|origin, _| is_signed(origin));
        trusted.cached.retain(|origin, _| is_signed(origin));
        trusted.is_dirty |= trusted.zones.len() + trusted.cached.len() != before;
        drop(trusted);
        self.persist_if_changed();
    }

    /// Queries the parents of `zones` for DS records and waits for the responses. If a parent does not
    /// respond in time, its previous state is retained.
    pub(crate) fn query_parents_blocking(
        self: &Arc<ParentDsTracker>,
        zones: &[&ServedZone],
        resolvers: &Arc<[SocketAddr]>,
    ) {
        if zones.is_empty() {
            return;
        }
        let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            // All zones share one deadline, so that blocked queries to their parents leave time for the resolver.
            let discovery = Some(ParentDiscovery::start());
            let mut queries = JoinSet::new();
            for zone in zones {
                let tracker = Arc::clone(self);
                let resolvers = Arc::clone(resolvers);
                let origin = zone.origin.clone();
                let policy = zone.dnssec.clone().unwrap_or_default();
                queries.spawn(async move {
                    // Right after boot, the network and the resolver may need a few seconds.
                    while !tracker.query_parent(&origin, &policy, &resolvers, discovery).await {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                });
            }
            let timeout = TIMEOUT_PER_100_ZONES * zones.len().div_ceil(100) as u32;
            let _ = tokio::time::timeout(timeout, queries.join_all()).await;
        });
        // Persist now, in case the server restarts immediately.
        self.persist_if_changed();
    }

    /// Queries a zone's parent for DS records and stores the result. Returns whether the parent responded.
    async fn query_parent(
        &self,
        origin: &Name,
        policy: &SigningPolicy,
        resolvers: &[SocketAddr],
        shared_discovery: Option<ParentDiscovery>,
    ) -> bool {
        let _permit = self.query_permits.acquire().await;
        let queried_at = Instant::now();
        let discovery = shared_discovery.unwrap_or_else(ParentDiscovery::start);
        match lookup_parent_ds(origin, &policy.parent_servers, resolvers, discovery).await {
            Ok(parent) => {
                if lock_ignore_poison(&self.unresponsive).remove(origin) {
                    tracing::info!(zone = %origin, "the parent zone of {origin} is responding again");
                }

                let mut responses = lock_ignore_poison(&self.responses);
                if responses.get(origin).is_some_and(|(stored_at, _)| *stored_at > queried_at) {
                    return true; // A more recent query has already been answered.
                }

                let is_published = !parent.on_any_server.is_empty();
                let last =
                    responses.insert(origin.clone(), (queried_at, parent.into())).map(|(_, last)| last);
                let ttl_secs = last
                    .filter(|last| !last.on_any_server.is_empty())
                    .map_or(DEFAULT_DS_TTL_SECS, |last| last.ttl_secs);
                lock_ignore_poison(&self.trusted).record_ds_status(
                    origin,
                    is_published,
                    ttl_secs,
                    unix_now().as_secs(),
                );
                true
            }
            // Log only once, although a waiting rollover keeps querying an unresponsive parent.
            Err(error) if lock_ignore_poison(&self.unresponsive).insert(origin.clone()) => {
                tracing::warn!(zone = %origin, "{error}");
                false
            }
            Err(_) => false,
        }
    }

    /// Persists which zones have DS records, and their TTLs, if that has changed.
    pub(crate) fn persist_if_changed(&self) {
        let mut trusted = lock_ignore_poison(&self.trusted);
        if std::mem::take(&mut trusted.is_dirty)
            && let Err(error) = write_parent_ds(&self.state_dir, &trusted.zones)
                .and_then(|()| write_cached_ds(&self.state_dir, &trusted.cached))
        {
            tracing::warn!(
                "failed to save the DS record status of signed zones in `{}`: {error}",
                self.state_dir.display()
            );
        }
    }

    /// `last_queried` holds Unix times. Parents that a key rollover is waiting on are queried more often.
    pub(crate) fn spawn_due_queries(
        self: &Arc<ParentDsTracker>,
        snapshot: &Snapshot,
        last_queried: &mut HashMap<Name, Duration>,
    ) {
        let now = unix_now();
        for (zone_index, zone) in (0..).zip(&snapshot.plan.served_zones) {
            let Some(policy) = &zone.dnssec else { continue };
            // Whether a rollover or a DS withdrawal is waiting on the parent.
            let is_waiting = snapshot.signing.signer(zone_index).is_some_and(|signer| {
                let parent =
                    self.last_response(&zone.origin).filter(|parent| !parent.on_any_server.is_empty());
                let has_untrusted_key = |parent: &ParentDs| {
                    signer.cds_keys().iter().any(|key| !parent.has_ds_on_all_servers(&zone.origin, key))
                };
                parent.is_some_and(|parent| {
                    policy.withdraw_ds || signer.has_recent_rollover || has_untrusted_key(&parent)
                })
            });
            let is_unresponsive = lock_ignore_poison(&self.unresponsive).contains(&zone.origin);
            let interval =
                if is_waiting || is_unresponsive { FAST_POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
            if last_queried
                .get(&zone.origin)
                .and_then(|time| now.checked_sub(*time))
                .is_some_and(|elapsed| elapsed < interval)
            {
                continue;
            }
            last_queried.insert(zone.origin.clone(), now);
            let resolvers = Arc::clone(&snapshot.plan.settings.resolvers);
            let tracker = Arc::clone(self);
            let origin = zone.origin.clone();
            let policy = policy.clone();
            tokio::spawn(async move { tracker.query_parent(&origin, &policy, &resolvers, None).await });
        }
    }

    /// Returns a fault for each zone whose parent has DS records that match none of its keys, so that
    /// validation fails.
    pub(crate) fn find_untrusted_zones(&self, signing: &SigningState, plan: &Plan) -> Vec<SigningFault> {
        let responses = lock_ignore_poison(&self.responses);
        let zones = plan.served_zones.iter().zip(&signing.zones).filter(|(zone, _)| zone.dnssec.is_some());
        let is_broken = |origin: &Name, signer: &Option<Arc<ZoneSigner>>| {
            let ds = responses.get(origin).map(|(_, ds)| ds).filter(|ds| !ds.on_any_server.is_empty());
            ds.is_some_and(|ds| {
                signer.as_ref().is_none_or(|signer| !signer.matches_any_ds(&ds.on_any_server))
            })
        };
        let broken = zones.filter(|(zone, signer)| is_broken(&zone.origin, signer));
        let fault = |zone: &ServedZone| SigningFault {
            zone: zone.origin.to_string().into(),
            kind: AlertKind::ZoneUntrusted,
            since: unix_now(),
            description: format!(
                "DNSSEC validation fails for {}: no DS record in the parent zone matches a signing key \
                 on this nameserver",
                zone.origin
            )
            .into(),
        };
        broken.map(|(zone, _)| fault(zone)).collect()
    }
}

/// Returns `false` if `plan` does not serve the zone at all.
fn is_unsigned(plan: &Plan, origin: &Name) -> bool {
    plan.apexes.get(origin).is_some_and(|zone| plan.served_zones[*zone as usize].dnssec.is_none())
}

/// `until` is the zone's entry in [`ParentDsExpiry`], if any. `now` is in Unix seconds.
fn is_ds_in_effect(until: Option<&Option<u64>>, now: u64) -> bool {
    until.is_some_and(|until| until.is_none_or(|until| until > now))
}

/// Returns an error for each zone that `plan` serves unsigned although validators may still have its DS
/// records. `now` is in Unix seconds.
pub(crate) fn find_premature_unsigning(plan: &Plan, trusted: &ParentDsExpiry, now: u64) -> Vec<String> {
    let early = trusted
        .iter()
        .filter(|(origin, until)| is_unsigned(plan, origin) && is_ds_in_effect(Some(until), now));
    let format_error = |(origin, until): (&Name, &Option<u64>)| match until {
        None => format!(
            "cannot disable DNSSEC for {origin} yet: the parent zone still has a DS record, so validating \
             resolvers would reject every response. Set `withdraw = true` in the zone's `[dnssec]` table, \
             wait until the DS record is gone, and then remove the table"
        ),
        Some(until) => format!(
            "cannot disable DNSSEC for {origin} before {}: validating resolvers may have the DS record \
             cached until then and would reject every response",
            format_rfc3339(Duration::from_secs(*until))
        ),
    };
    early.map(format_error).collect()
}
