//! The alerts for secondaries: those that are behind, and those whose TLS is too old for transfers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::condition::{Condition, Identity, Kind, Label, one_line};
use super::desk::Kept;
use crate::dns::wire::name::Name;
use crate::serving::export::secondaries::{LAG_DETECTION_TIME, LaggingSecondary};
use crate::serving::snapshot::Snapshot;

/// How long a secondary is reported after its last transfer over old TLS: zones may change once a week, and secondaries
/// may be gone.
const OLD_TLS_STANDS: Duration = Duration::from_secs(8 * 86_400);

/// The conditions of secondaries that are behind: one each, however many zones are concerned. `now` and `unix` are the same moment.
pub fn of_secondaries(
    behind: &[LaggingSecondary],
    now: Instant,
    unix: Duration,
) -> impl Iterator<Item = Condition> {
    behind.iter().map(
        move |LaggingSecondary { address, description: what, other_zone_count: others, since }| {
            let since = unix.saturating_sub(now.saturating_duration_since(*since));
            condition(Kind::SecondaryBehind, address, what, *others, since)
        },
    )
}

/// The conditions of secondaries that transfer zones over TLS, but not as RFC 9103 demands it: one each. `now` and `unix` are the same moment.
pub fn of_old_tls(snapshot: &Snapshot, now: Instant, unix: Duration) -> impl Iterator<Item = Condition> {
    let mut found: BTreeMap<IpAddr, Vec<(&Name, Instant)>> = BTreeMap::new();
    for (number, zone) in (0..).zip(&snapshot.plan.served_zones) {
        let fetched = snapshot.zone_version(number).map(|edition| edition.transfers());
        for (address, since) in fetched
            .into_iter()
            .flat_map(|fetched| fetched.noncompliant_tls_peers(now.checked_sub(OLD_TLS_STANDS)))
        {
            found.entry(address).or_default().push((&zone.origin, since));
        }
    }
    let told = move |(address, zones): (IpAddr, Vec<(&Name, Instant)>)| {
        let what = format!("transfers {} over TLS, but not by TLS 1.3 with the ALPN `dot`", zones[0].0);
        let since = zones.iter().map(|(_, since)| *since).min().unwrap_or(now);
        let since = unix.saturating_sub(now.saturating_duration_since(since));
        condition(Kind::SecondaryOldTls, &address, &what, zones.len() - 1, since)
    };
    found.into_iter().map(told)
}

/// What is wrong with a secondary: `what` is about the first zone, and `others` counts the further ones.
fn condition(kind: Kind, address: &impl ToString, what: &str, others: usize, since: Duration) -> Condition {
    let (address, more) = (
        address.to_string(),
        match others {
            0 => String::new(),
            1 => " (and 1 more zone)".into(),
            others => format!(" (and {others} more zones)"),
        },
    );
    Condition {
        summary: one_line(&format!("the secondary {address} {what}{more}")),
        identity: Identity { kind, labels: vec![(Label::Secondary, address.into())] },
        since,
        place: None,
        is_inhibited: false,
    }
}

/// Secondaries that were reported before a restart. Their alerts stand until the restarted server knows more.
#[derive(Debug)]
pub struct Earlier {
    conditions: Vec<Condition>,
    begun: Instant,
}

impl Earlier {
    /// Takes the alerts that were reported before the start.
    pub fn restored(reported: &[Kept], now: Instant) -> Earlier {
        let all = reported.iter().map(|kept| &kept.condition);
        let own = all.filter(|condition| condition.identity.label(Label::Secondary).is_some());
        Earlier { conditions: own.cloned().collect(), begun: now }
    }

    /// The alerts from before the restart that still stand, without those that `found` has, too.
    pub fn still(&mut self, snapshot: &Snapshot, found: &[Condition], now: Instant) -> Vec<Condition> {
        let age = now.saturating_duration_since(self.begun);
        let is_open = |condition: &Condition| {
            let Some(address) = condition.identity.label(Label::Secondary) else { return false };
            match condition.identity.kind {
                Kind::SecondaryOldTls => age < OLD_TLS_STANDS && !has_fetched(snapshot, address),
                _ => age < LAG_DETECTION_TIME && is_notified(snapshot, address),
            }
        };
        self.conditions.retain(is_open);
        let is_found = |own: &&Condition| found.iter().any(|other| other.identity == own.identity);
        self.conditions.iter().filter(|own| !is_found(own)).cloned().collect()
    }
}

/// Whether a secondary still gets NOTIFY.
fn is_notified(snapshot: &Snapshot, address: &str) -> bool {
    let mut notified = snapshot.plan.served_zones.iter().flat_map(|zone| &zone.secondaries.notify);
    notified.any(|notified| address == notified.address.to_string())
}

/// Whether a secondary has transferred a zone since the server started.
fn has_fetched(snapshot: &Snapshot, address: &str) -> bool {
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let mut editions =
        (0..).zip(&snapshot.plan.served_zones).filter_map(|(number, _)| snapshot.zone_version(number));
    editions.any(|edition| edition.transfers().last_transfer(address).is_some())
}
