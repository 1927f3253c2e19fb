//! Builds zone versions for secondaries and sends NOTIFY.
//!
//! ```text
//! publishing --changed--> run_zone_export: at most once per second, a new version of each zone with generated serials
//!    --PublisherEvent::ZoneUpdated--> publishing --StateChanges--> NotifySender: NOTIFY to each secondary;
//!                                                                    a newer NOTIFY for a zone replaces an older one
//! ```
//!
//! A zone *follows health* if its file sets `export = "health"`: its secondaries get the current answers
//! instead of the answers with all nodes up. Such a zone has *generated serials*. So does a signed or dynamic
//! zone that secondaries may transfer, because its signatures and records change without a configuration
//! change.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::requests::PublisherSender;
use crate::state_writer::StateWriter;
use crate::stats::ServerStats;
use steerdns_core::authority::export::dynamic::build_incremental_version;
use steerdns_core::authority::export::notify::SecondaryRequest;
use steerdns_core::authority::export::{
    attach_zone_versions, build_first_version, build_next_version, initial_serial,
};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::zones::NotifyTarget;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::dns::dnssec::signer::SigningState;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::version::{ZoneCheckpoint, ZoneVersion, is_newer_serial};
use steerdns_io::clock::unix_now;
use steerdns_io::dns_notify;
use steerdns_io::load::LoadedConfig;
use steerdns_io::state::{self, SERIALS_FILE};

/// Minimum interval between versions of a zone with generated serials. Secondaries may transfer the entire
/// zone each time.
const MIN_VERSION_INTERVAL: Duration = Duration::from_secs(1);
/// How often signatures are renewed when nothing else changes.
const RESIGN_INTERVAL: Duration = Duration::from_hours(1);
/// How often [`run_zone_export`] checks whether signatures are due. [`RESIGN_INTERVAL`] is measured by the
/// wall clock, which can be stepped.
const RESIGN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn unix_secs() -> u64 {
    unix_now().as_secs()
}

/// The serials that secondaries have seen, persisted across restarts. Unless the disk fails, each serial is
/// written before a secondary receives it, so that serials never go backward and are never reused unnoticed.
#[derive(Debug)]
pub(crate) struct SerialStore {
    state_writer: Arc<StateWriter>,
    checkpoints: Mutex<HashMap<Name, ZoneCheckpoint>>,
}

impl SerialStore {
    /// Starts empty if the previous run's serials cannot be read.
    pub(crate) fn load(state_dir: &Path, state_writer: Arc<StateWriter>) -> SerialStore {
        let checkpoints =
            state::read_serials(state_dir).inspect_err(|error| tracing::warn!("{error}")).unwrap_or_default();
        SerialStore { state_writer, checkpoints: Mutex::new(checkpoints) }
    }

    fn checkpoint(&self, origin: &Name) -> Option<ZoneCheckpoint> {
        self.checkpoints.lock().ok()?.get(origin).copied()
    }

    /// Records the SOA serials of the zone versions offered to secondaries, and waits for the disk write.
    /// Each version is paired with `true` if this server generates that zone's serials, in which case only a
    /// newer serial is recorded.
    fn record_versions<'e>(&self, versions: impl Iterator<Item = (&'e ZoneVersion, bool)>) {
        let Ok(mut checkpoints) = self.checkpoints.lock() else { return };
        let mut changed = false;
        for (version, has_generated_serials) in versions {
            let given_unix_secs = has_generated_serials.then(unix_secs);
            let checkpoint = ZoneCheckpoint { assigned_unix_secs: given_unix_secs, ..version.checkpoint() };
            let last = checkpoints.get(version.origin());
            let needs_update = last.is_none_or(|last| {
                if has_generated_serials {
                    is_newer_serial(checkpoint.serial, last.serial)
                } else {
                    *last != checkpoint
                }
            });
            if needs_update {
                checkpoints.insert(version.origin().clone(), checkpoint);
                changed = true;
            }
        }
        if changed {
            let checkpoints = checkpoints.clone();
            let write = move |state_dir: &Path| state::write_serials(state_dir, &checkpoints);
            // If the disk fails, secondaries still get the new version, and the write is retried.
            let _ = self.state_writer.write_blocking(SERIALS_FILE, write);
        }
    }
}

/// Stores the new versions in `loaded.plan`. They succeed those in `previous`, or at startup those in
/// `serial_store`. Returns a warning for each zone that changed without a serial increase.
pub(crate) fn build_zone_versions(
    loaded: &mut LoadedConfig,
    previous: Option<&Snapshot>,
    serial_store: &SerialStore,
) -> Vec<String> {
    let previous_version = |origin: &Name| {
        let previous = previous?;
        previous.zone_version(*previous.plan.apexes.get(origin)?).cloned()
    };
    let stored_checkpoint = |origin: &Name| serial_store.checkpoint(origin);
    let plan = std::mem::take(&mut loaded.plan);
    loaded.plan =
        attach_zone_versions(plan, &previous_version, &stored_checkpoint, Instant::now(), unix_secs());

    // A zone with dynamic records or an inventory gets its first version later, and its serial must not go
    // backward in the meantime.
    for zone in loaded.plan.served_zones.iter_mut().filter(|zone| zone.has_generated_serials()) {
        zone.initial_serial = Some(initial_serial(zone.serial, stored_checkpoint(&zone.origin), unix_secs()));
    }

    let mut warnings = Vec::new();
    let versions = loaded.plan.zone_versions.iter().zip(&loaded.plan.served_zones);
    let versions =
        versions.filter_map(|(version, zone)| Some((version.as_ref()?, zone.has_generated_serials())));
    for (version, _) in versions.clone().filter(|(_, has_generated_serials)| !has_generated_serials) {
        let before = match previous_version(version.origin()) {
            Some(before) if Arc::ptr_eq(&before, version) => continue,
            Some(before) => before.serial(),
            None => match stored_checkpoint(version.origin())
                .filter(|checkpoint| version.conflicts_with(*checkpoint))
            {
                Some(checkpoint) => checkpoint.serial,
                None => continue,
            },
        };

        let zone = version.origin();
        let serial = version.serial();
        let detail = match version.shadowing_serial() {
            _ if !is_newer_serial(serial, before) => format!("the previous serial {before}"),
            Some(max_used) => format!("{max_used}, which was already used for different records"),
            None => continue,
        };
        let warning = format!(
            "zone `{zone}` changed, but its serial {serial} is not higher than {detail}; \
             increase the serial so that secondaries pick up the change"
        );
        tracing::warn!(%zone, serial, "{warning}");
        warnings.push(warning);
    }

    serial_store.record_versions(
        versions.map(|(version, has_generated_serials)| (&**version, has_generated_serials)),
    );
    warnings
}

/// After each change, builds and publishes new versions of the zones whose serials this server generates
/// (because their content changes with health, updates or signing). Also renews their signatures
/// periodically.
pub(crate) async fn run_zone_export(
    snapshot_cell: Arc<SnapshotCell>,
    changed: Arc<Notify>,
    requests: PublisherSender,
    serial_store: Arc<SerialStore>,
) {
    // Verdicts restored from the state directory may already be active, in which case no change may follow
    // for a long time.
    changed.notify_one();
    // At startup, build the first version even if nothing changed, because it triggers the first NOTIFY to
    // secondaries.
    let mut last_full_export: Option<(Arc<Plan>, Arc<SigningState>, u64)> = None;

    loop {
        // Signatures must be renewed even if nothing changes.
        let is_changed = tokio::time::timeout(RESIGN_CHECK_INTERVAL, changed.notified()).await.is_ok();
        let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
        if snapshot.is_warming_up
            || snapshot.plan.served_zones.iter().all(|zone| !zone.has_generated_serials())
        {
            continue;
        }

        let scope = match &last_full_export {
            None => ExportScope::Forced,
            // Health does not affect a zone that is signed as if all nodes were up. A clock step in either
            // direction changes the age of signatures.
            Some((plan, signing, exported_at))
                if plan.is_from_same_load(&snapshot.plan)
                    && Arc::ptr_eq(signing, &snapshot.signing)
                    && unix_secs().abs_diff(*exported_at) < RESIGN_INTERVAL.as_secs() =>
            {
                ExportScope::HealthAndDynamic
            }
            Some(_) => ExportScope::All,
        };
        if scope == ExportScope::HealthAndDynamic && !is_changed {
            continue;
        }
        if scope != ExportScope::HealthAndDynamic {
            last_full_export = Some((Arc::clone(&snapshot.plan), Arc::clone(&snapshot.signing), unix_secs()));
        }

        let serial_store = Arc::clone(&serial_store);
        let task = tokio::task::spawn_blocking(move || {
            let versions = build_due_versions(&snapshot, scope, &serial_store);
            serial_store.record_versions(versions.iter().map(|version| (&**version, true)));
            versions
        });
        match task.await {
            Ok(versions) => {
                for version in versions {
                    requests.send_event(PublisherEvent::ZoneUpdated(version)).await;
                }
            }
            Err(error) => {
                tracing::error!("failed to prepare updated zones for transfer to secondaries: {error}")
            }
        }
        tokio::time::sleep(MIN_VERSION_INTERVAL).await;
    }
}

/// Which zones are candidates for a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExportScope {
    /// Zones that follow health, and the updated names of dynamic zones.
    HealthAndDynamic,
    /// All zones with generated serials.
    All,
    /// All zones with generated serials, even if nothing has changed.
    Forced,
}

/// Builds a new version of each zone in `scope` that needs one. Covers only zones with generated serials.
fn build_due_versions(
    snapshot: &Snapshot,
    scope: ExportScope,
    serial_store: &SerialStore,
) -> Vec<Arc<ZoneVersion>> {
    let signing = Arc::clone(&snapshot.signing);
    let dynamic = Arc::clone(&snapshot.dynamic);
    let all_up = Snapshot { signing, dynamic, ..snapshot.with_started_nodes_up() };

    let zones = (0..).zip(&snapshot.plan.served_zones).filter(|(_, zone)| zone.has_generated_serials());
    zones
        .filter(|(_, zone)| {
            zone.secondaries.follows_health
                || zone.dynamic.is_some()
                || scope != ExportScope::HealthAndDynamic
        })
        .filter(|(_, zone)| zone.dynamic.is_none() || !snapshot.dynamic.is_catching_up)
        .filter_map(|(zone_index, zone)| {
            let source = if zone.secondaries.follows_health { snapshot } else { &all_up };
            let now = Instant::now();
            let now_secs = unix_secs();
            match snapshot.zone_version(zone_index) {
                Some(last) if scope == ExportScope::HealthAndDynamic && !zone.secondaries.follows_health => {
                    build_incremental_version(&all_up, zone_index, last, now, now_secs)
                }
                Some(last) => build_next_version(
                    source,
                    &all_up,
                    zone_index,
                    last,
                    scope == ExportScope::Forced,
                    now,
                    now_secs,
                ),
                // The zone has no version yet, because it was incomplete or its keys were unusable.
                None => build_first_version(
                    source,
                    &all_up,
                    zone_index,
                    serial_store.checkpoint(&zone.origin),
                    now,
                    now_secs,
                ),
            }
        })
        .map(Arc::new)
        .collect()
}

pub(crate) struct NotifySender {
    /// Runs the sending tasks, off the publisher's thread.
    runtime: Handle,
    /// Source addresses: the addresses that this server listens on.
    sources: Vec<IpAddr>,
    in_flight: HashMap<(Name, SocketAddr), JoinHandle<()>>,
    /// The secondaries of each zone, with the fingerprints of their TSIG keys.
    key_fingerprints: HashMap<(Name, SocketAddr), Option<u64>>,
    stats: Arc<ServerStats>,
}

/// Returns the distinct, specific listen IPs, for use as source addresses of messages to secondaries.
pub(crate) fn source_addresses(addresses: &[SocketAddr]) -> Vec<IpAddr> {
    let mut sources: Vec<IpAddr> = Vec::new();
    for ip in addresses.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()) {
        // Several ports on one address count as one source.
        if !sources.contains(&ip) {
            sources.push(ip);
        }
    }
    sources
}

/// Returns the sources in the same address family as `destination`. If there are none, returns a single
/// `None`, which lets the OS choose.
pub(crate) fn sources_for_destination(destination: SocketAddr, sources: &[IpAddr]) -> Vec<Option<IpAddr>> {
    let matching = sources.iter().filter(|source| source.is_ipv4() == destination.is_ipv4());
    let matching: Vec<_> = matching.copied().map(Some).collect();
    if matching.is_empty() { vec![None] } else { matching }
}

impl NotifySender {
    pub(crate) fn new(addresses: &[SocketAddr], runtime: Handle, stats: Arc<ServerStats>) -> NotifySender {
        let (in_flight, key_fingerprints) = Default::default();
        NotifySender { runtime, sources: source_addresses(addresses), in_flight, key_fingerprints, stats }
    }

    /// Sends NOTIFY for new zone versions, replacing any still in flight for the same zones.
    pub(crate) fn notify_versions(&mut self, versions: &[Arc<ZoneVersion>], snapshot: &Snapshot) {
        self.in_flight.retain(|_, task| !task.is_finished());
        for version in versions {
            let Some(&zone) = snapshot.plan.apexes.get(version.origin()) else { continue };
            for secondary in &snapshot.plan.served_zones[zone as usize].secondaries.notify {
                self.spawn_notify(version, secondary);
            }
        }
    }

    /// Spawns a task that notifies one secondary, and aborts any earlier task for the same zone and
    /// secondary.
    fn spawn_notify(&mut self, version: &Arc<ZoneVersion>, secondary: &NotifyTarget) {
        let to = secondary.address;
        let version = Arc::clone(version);
        let secondary = secondary.clone();
        let stats = Arc::clone(&self.stats);
        let zone = version.origin().clone();
        let sources = sources_for_destination(to, &self.sources);
        let task = self.runtime.spawn(async move {
            let is_accepted = send_notify(&version, &secondary, sources).await;
            stats.state.secondaries().record_notify_result(version.origin(), to, is_accepted, Instant::now());
        });
        if let Some(last) = self.in_flight.insert((zone, to), task) {
            last.abort();
        }
    }

    /// Stops notifying removed secondaries. Returns those that are new or whose TSIG key changed, each with
    /// its zone.
    fn update_secondaries(&mut self, plan: &Plan) -> Vec<(Name, NotifyTarget)> {
        let configured = plan.served_zones.iter().flat_map(|zone| {
            zone.secondaries.notify.iter().map(|secondary| (zone.origin.clone(), secondary.clone()))
        });
        let configured: Vec<(Name, NotifyTarget)> = configured.collect();
        let key = |secondary: &NotifyTarget| secondary.key.as_ref().map(|key| key.fingerprint());
        let wanted: HashMap<_, _> = configured
            .iter()
            .map(|(zone, secondary)| ((zone.clone(), secondary.address), key(secondary)))
            .collect();
        let previous = std::mem::replace(&mut self.key_fingerprints, wanted);
        let is_same = |id: &(Name, SocketAddr)| {
            previous.contains_key(id) && previous.get(id) == self.key_fingerprints.get(id)
        };
        self.in_flight.retain(|id, task| {
            let is_unchanged = is_same(id);
            if !is_unchanged {
                task.abort();
            }
            is_unchanged
        });
        configured
            .into_iter()
            .filter(|(zone, secondary)| !is_same(&(zone.clone(), secondary.address)))
            .collect()
    }

    /// Skips zones with generated serials, which are notified when [`run_zone_export`] builds their first
    /// version.
    pub(crate) fn notify_at_startup(&mut self, snapshot: &Snapshot) {
        self.update_secondaries(&snapshot.plan);
        let zones = snapshot.zone_versions.iter().zip(&snapshot.plan.served_zones);
        let static_zones = zones.filter(|(_, zone)| !zone.has_generated_serials());
        let versions: Vec<_> = static_zones.filter_map(|(version, _)| version.clone()).collect();
        self.notify_versions(&versions, snapshot);
    }

    /// Sends NOTIFY to the secondaries that a reload added, or whose TSIG key it changed.
    pub(crate) fn notify_new_secondaries(&mut self, snapshot: &Snapshot) {
        for (zone, secondary) in self.update_secondaries(&snapshot.plan) {
            let zone_index = snapshot.plan.apexes.get(&zone);
            if let Some(version) = zone_index.and_then(|&zone_index| snapshot.zone_version(zone_index)) {
                self.spawn_notify(version, &secondary);
            }
        }
    }
}

/// Sends NOTIFY from each source address in turn until the secondary accepts it, because a secondary
/// identifies its primary by the address in its own configuration. Returns whether it was accepted.
pub(crate) async fn send_notify(
    version: &ZoneVersion,
    secondary: &NotifyTarget,
    sources: Vec<Option<IpAddr>>,
) -> bool {
    let zone = version.origin();
    let serial = version.serial();
    let to = secondary.address;
    for source in sources {
        let mut id = [0; 2];
        if getrandom::fill(&mut id).is_err() {
            tracing::error!(
                "cannot send NOTIFY for {zone} serial {serial} to {to}: the random number generator failed"
            );
            return false;
        }

        let request =
            SecondaryRequest::notify(version, u16::from_be_bytes(id), secondary.key.clone(), unix_secs());
        let response = dns_notify::send_until_answered(
            to,
            source,
            request.as_bytes(),
            dns_notify::NOTIFY_TIMEOUTS,
            |message| request.match_response(message, unix_secs()),
        );

        let from = source.map(|source| format!(" (source address {source})")).unwrap_or_default();
        match response.await {
            Ok(Some(0)) => {
                tracing::info!(%zone, serial, secondary = %to, "{to} acknowledged NOTIFY for {zone} serial {serial}");
                return true;
            }
            Ok(Some(rcode)) => {
                tracing::warn!(%zone, serial, secondary = %to, rcode, "{to} rejected the NOTIFY for {zone}{from} with rcode {rcode}");
            }
            Ok(None) => {
                tracing::warn!(%zone, serial, secondary = %to, "{to} did not respond to the NOTIFY for {zone} serial {serial}{from}")
            }
            Err(error) => {
                tracing::warn!(%zone, serial, secondary = %to, "failed to send NOTIFY for {zone} to {to}{from}: {error}")
            }
        }
    }
    false
}
