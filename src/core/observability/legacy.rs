//! Extracts from the messages of earlier releases what later releases put into fields. Call these
//! functions only for a stored entry that lacks the field, or must be matched with one that does.
//! The texts here belong to those releases, and must not follow a rewording.

use crate::authority::publisher::changes::MembershipEvent;
use crate::dns::wire::digest::stable_digest;
use crate::health::overrides::OverrideStage;
use crate::observability::alert::legacy::DRILL_PREFIX;
use crate::observability::alert::subject::AlertSubject;
use crate::observability::event::EventPayload;

/// Parses the message of a history entry about an override or an inventory. Other kinds yield `None`.
pub(super) fn parse_event(kind: &str, message: &str) -> Option<EventPayload> {
    match kind {
        "override" => parse_override_event(message),
        "inventory" => parse_inventory_event(message).map(EventPayload::Inventory),
        _ => None,
    }
}

/// Parses `override applied: sin/sin-1 drain`. Only overrides that took effect or expired were stored.
fn parse_override_event(message: &str) -> Option<EventPayload> {
    let mut words = message.split(' ').skip(1);
    let stage = if words.next()? == "expired:" { OverrideStage::Expired } else { OverrideStage::Active };
    let target = words.next()?.into();
    let verdict = words.next()?.into();
    Some(EventPayload::Override {
        target,
        verdict,
        stage,
        who: String::new(),
        why: String::new(),
        start: None,
    })
}

/// Parses `inventory of cluster sin: 2 nodes added, 1 node draining`.
fn parse_inventory_event(message: &str) -> Option<MembershipEvent> {
    let (cluster, parts) = message.strip_prefix("inventory of cluster ")?.split_once(": ")?;
    let mut change =
        MembershipEvent { cluster: cluster.into(), added: 0, draining: 0, retained: 0, removed: 0 };
    for part in parts.split(", ") {
        let mut words = part.splitn(3, ' ');
        let count = words.next()?.parse().ok()?;
        match words.nth(1)? {
            "added" => change.added = count,
            "draining" => change.draining = count,
            "no longer listed but kept in rotation" => change.retained = count,
            "removed" => change.removed = count,
            _ => return None,
        }
    }
    Some(change)
}

/// Returns whether an outage's note says that it ended without a recovery.
pub(super) fn is_removal_note(note: &str) -> bool {
    note == "the outage ended when the node was removed or its health check was changed"
}

/// Returns the fleet member in the origin of a replicated change, such as `server ns1`.
pub(super) fn parse_origin_server(origin: &str) -> Option<&str> {
    origin.strip_prefix("server ")
}

/// Returns the `target`, `verdict` and `why` in the parameters of a change, such as `target=sin verdict=drain
/// why=new disk yes=true`. Each is empty if it is missing.
pub(super) fn parse_parameters(parameters: &str) -> [&str; 3] {
    // The parameters are sorted by key, so only `yes` follows the reason, which is free text.
    let (others, reason) = parameters.split_once("why=").unwrap_or((parameters, ""));
    let find =
        |prefix: &str| others.split(' ').find_map(|pair| pair.strip_prefix(prefix)).unwrap_or_default();
    [find("target="), find("verdict="), reason.trim_end_matches(" yes=true")]
}

/// Returns the resolved target that starts the outcome of an override request: `sin/sin-1 (1 node): drain …`
/// or `sin/sin-1: override cleared`.
pub fn parse_override_target(outcome: &str) -> Option<&str> {
    outcome.split(" (").next()?.split(": ").next().filter(|target| !target.is_empty())
}

/// Returns the abbreviated ID that starts the outcome of a rollback: `commit c0ffee …`.
pub fn parse_pinned_commit(outcome: &str) -> Option<&str> {
    outcome.split(' ').nth(1)
}

/// The first clause of a summary identifies an alert, and its figures follow.
pub(super) fn parse_alert_subject(summary: &str) -> AlertSubject {
    let summary = summary.trim_start_matches("resolved: ");
    let clause = text_before(summary.trim_start_matches(DRILL_PREFIX), &[": ", "; ", " (and "]);
    // The start and the end of an outage have different verbs.
    let (subject, families) = clause.find(" for IPv").map_or((clause, ""), |start| {
        (text_before(clause, &[" is ", " are ", " has "]), text_before(&clause[start..], &[" after "]))
    });
    // Such as `sin: 2 of 8 nodes down`.
    let is_group = !subject.contains(' ');
    AlertSubject {
        scope: subject.split(' ').skip_while(|word| *word != "cluster").nth(1).unwrap_or(subject).into(),
        ids: Vec::from_iter((!is_group).then(|| stable_digest([subject, families].map(str::as_bytes)))),
        is_ongoing: is_group && summary.contains(" still "),
        is_drill: summary.starts_with(DRILL_PREFIX),
        ..AlertSubject::default()
    }
}

fn text_before<'t>(text: &'t str, separators: &[&str]) -> &'t str {
    &text[..separators.iter().filter_map(|separator| text.find(separator)).min().unwrap_or(text.len())]
}

/// Returns whether the message of an alert names `cluster`.
pub fn mentions_cluster(message: &str, cluster: &str) -> bool {
    message.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_').any(|word| word == cluster)
}
