//! The alert for names in dynamic zones that a wildcard no longer covers because there are records below
//! them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::dynamic::masked::find_masked_names;
use crate::authority::dynamic::zone::DynamicZone;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::name::Name;

/// The maximum number of alerts for one zone, so that a key cannot flood the receivers.
const MAX_ALERTS_PER_ZONE: usize = 20;
/// The delay between two scans of a changing zone, per name. It limits scans to a few percent of one core in
/// the worst case.
const PAUSE_PER_NAME: Duration = Duration::from_micros(20);

/// Watches the dynamic zones for masked names.
#[derive(Debug, Default)]
pub struct MaskedNameMonitor(BTreeMap<Name, ZoneScan>);

/// The result of the last scan of a zone.
#[derive(Debug)]
struct ZoneScan {
    version: u64,
    scanned_at: Instant,
    /// The reported names.
    conditions: BTreeMap<Name, AlertCondition>,
}

impl MaskedNameMonitor {
    /// Scans the zones that changed, and returns a condition per masked name. `now` and `unix_time` must be
    /// the same moment.
    pub fn update(&mut self, snapshot: &Snapshot, now: Instant, unix_time: Duration) -> Vec<AlertCondition> {
        for zone in snapshot.dynamic.iter() {
            let last = self.0.get(zone.origin());
            let pause = PAUSE_PER_NAME * u32::try_from(zone.name_count()).unwrap_or(u32::MAX);
            let is_due = |last: &ZoneScan| last.version != zone.version() && now >= last.scanned_at + pause;
            if last.is_none_or(is_due) {
                let scan = ZoneScan {
                    version: zone.version(),
                    scanned_at: now,
                    conditions: scan_zone(zone, last, unix_time),
                };
                self.0.insert(zone.origin().clone(), scan);
            }
        }
        self.0.values().flat_map(|scan| scan.conditions.values().cloned()).collect()
    }
}

/// Returns at most `MAX_ALERTS_PER_ZONE` conditions. Names from the `last` scan keep their start time.
fn scan_zone(
    zone: &DynamicZone,
    last: Option<&ZoneScan>,
    unix_time: Duration,
) -> BTreeMap<Name, AlertCondition> {
    let earlier = |name: &Name| last.and_then(|last| last.conditions.get(name));
    let mut masked: Vec<(&Name, Name)> = find_masked_names(zone).into_iter().collect();
    // Reported names stay reported, so that no alert resolves while its name is masked.
    masked.sort_by_key(|(name, _)| earlier(name).is_none());
    let more = match masked.len() {
        0..=MAX_ALERTS_PER_ZONE => String::new(),
        count => format!(" (one of {count} affected names)"),
    };
    let condition = |(name, wildcard): (&Name, Name)| {
        let labels = vec![
            (AlertLabel::Zone, zone.origin().to_string().into()),
            (AlertLabel::Name, name.to_string().into()),
        ];
        let condition = AlertCondition::new(
            AlertKey { kind: AlertKind::WildcardMasked, labels },
            sanitize_line(&format!(
                "queries for {name}{more} get empty answers because a record below that name, such as an ACME \
                 challenge, prevents the wildcard {wildcard} from matching"
            )),
            earlier(name).map_or(unix_time, |earlier| earlier.since),
        );
        (name.clone(), condition)
    };
    masked.into_iter().take(MAX_ALERTS_PER_ZONE).map(condition).collect()
}
