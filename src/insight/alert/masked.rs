//! The alert for names of dynamic zones that a wildcard no longer covers because there are records below them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::condition::{Condition, Identity, Kind, Label, one_line};
use crate::dns::wire::name::Name;
use crate::serving::dynamic::masked::find_masked_names;
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::snapshot::Snapshot;

/// The most alerts for one zone, so that a key cannot flood the receivers.
const ALERTS_MAX: usize = 20;
/// The pause between two scans of a changing zone, per name. It keeps scans at a few percent of one core in the worst case.
const PAUSE_PER_NAME: Duration = Duration::from_micros(20);

/// Watches the dynamic zones for masked names.
#[derive(Debug, Default)]
pub struct MaskedNameMonitor(BTreeMap<Name, Scan>);

/// The result of the last scan of a zone.
#[derive(Debug)]
struct Scan {
    version: u64,
    at: Instant,
    /// The reported names.
    conditions: BTreeMap<Name, Condition>,
}

impl MaskedNameMonitor {
    /// Scans the zones that changed, and returns a condition for each masked name. `now` and `unix` are the same moment.
    pub fn update(&mut self, snapshot: &Snapshot, now: Instant, unix: Duration) -> Vec<Condition> {
        for zone in snapshot.dynamic.iter() {
            let last = self.0.get(zone.origin());
            let pause = PAUSE_PER_NAME * u32::try_from(zone.name_count()).unwrap_or(u32::MAX);
            let is_due = |last: &Scan| last.version != zone.version() && now >= last.at + pause;
            if last.is_none_or(is_due) {
                let scan = Scan { version: zone.version(), at: now, conditions: scan(zone, last, unix) };
                self.0.insert(zone.origin().clone(), scan);
            }
        }
        self.0.values().flat_map(|scan| scan.conditions.values().cloned()).collect()
    }
}

fn scan(zone: &DynamicZone, last: Option<&Scan>, unix: Duration) -> BTreeMap<Name, Condition> {
    let earlier = |name: &Name| last.and_then(|last| last.conditions.get(name));
    let mut masked: Vec<(&Name, Name)> = find_masked_names(zone).into_iter().collect();
    // Reported names stay reported, so that no alert resolves while its name is masked.
    masked.sort_by_key(|(name, _)| earlier(name).is_none());
    let more = match masked.len() {
        0..=ALERTS_MAX => String::new(),
        count => format!(" (one of {count} such names)"),
    };
    let condition = |(name, wildcard): (&Name, Name)| {
        let labels =
            vec![(Label::Zone, zone.origin().to_string().into()), (Label::Name, name.to_string().into())];
        let condition = Condition {
            identity: Identity { kind: Kind::WildcardMasked, labels },
            summary: one_line(&format!(
                "{name} has no records{more}: a record below it, such as an ACME challenge, stops {wildcard} from matching it"
            )),
            since: earlier(name).map_or(unix, |earlier| earlier.since),
            place: None,
            is_inhibited: false,
        };
        (name.clone(), condition)
    };
    masked.into_iter().take(ALERTS_MAX).map(condition).collect()
}
