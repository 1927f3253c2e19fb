//! The latest events, numbered, for clients that follow them.
//!
//! A writer never waits, and a reader holds only the number of its last event: a slow reader misses old events, and gets an event that says
//! so.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;

use crate::base::lock::lock_ignore_poison;
use crate::insight::alert::message::format_rfc3339;

/// Octets of events that are kept: some 6000 verdicts.
const KEPT_MAX: usize = 2 << 20;
/// The longest event, in octets; a longer one loses its details.
const EVENT_MAX: usize = 4 << 10;
/// The longest sentence of an event, in characters.
const WHAT_MAX: usize = 1000;

/// Kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The server began to answer.
    Start,
    /// A node's verdict changed.
    Verdict,
    /// All nodes of a service are down, or one is up again.
    Service,
    /// An override was set or cleared, or has ended.
    Override,
    /// A cluster is up again while its clients wait for an operator, or they return.
    Failback,
    /// New files are in force.
    Reload,
    /// New files, or a commit, were rejected.
    Refused,
    /// A commit of the repository came in force, was pinned or unpinned.
    Commit,
    /// An alert fires, still fires, or has ended.
    Alert,
    /// A drill began or ended.
    Drill,
    /// The server began or ceased to doubt its own network.
    Vantage,
    /// A certificate expires soon, or was renewed.
    Certificate,
    /// The reader missed events that are no longer kept.
    Lost,
}

impl Kind {
    /// The name of this kind in the JSON of events.
    pub fn word(self) -> &'static str {
        match self {
            Kind::Start => "start",
            Kind::Verdict => "verdict",
            Kind::Service => "service",
            Kind::Override => "override",
            Kind::Failback => "failback",
            Kind::Reload => "reload",
            Kind::Refused => "refused",
            Kind::Commit => "commit",
            Kind::Alert => "alert",
            Kind::Drill => "drill",
            Kind::Vantage => "vantage",
            Kind::Certificate => "certificate",
            Kind::Lost => "lost",
        }
    }
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The number of the event: its time in ms since 1970, or one more than the number of the event before if that is
    /// greater. So numbers grow over restarts, too.
    pub id: u64,
    /// The event as JSON: `id`, `at`, `kind`, `what` (a sentence), and details of its kind.
    pub json: String,
}

impl Event {
    fn new(id: u64, at: Duration, kind: Kind, what: &str, details: Value) -> Event {
        let what: String = what.chars().take(WHAT_MAX).collect();
        let bare = json!({ "id": id, "at": format_rfc3339(at), "kind": kind.word(), "what": what });
        let mut whole = bare.clone();
        if let (Some(whole), Value::Object(details)) = (whole.as_object_mut(), details) {
            whole.extend(details.into_iter().filter(|(key, _)| bare.get(key).is_none()));
        }
        let json = whole.to_string();
        Event { id, json: if json.len() > EVENT_MAX { bare.to_string() } else { json } }
    }
}

/// The latest events.
#[derive(Debug, Default)]
pub struct Events {
    ring: Mutex<Ring>,
    newest: watch::Sender<Newest>,
    tap: OnceLock<Tap>,
}

/// Is called with the kind, the sentence and the details of each event.
struct Tap(Box<Tapping>);
type Tapping = dyn Fn(Kind, &str, &Value) + Send + Sync;

impl std::fmt::Debug for Tap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tap").finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct Ring {
    /// The oldest first.
    kept: VecDeque<Arc<Event>>,
    /// The octets of all kept events.
    octets: usize,
    /// The number of the last event that is no longer kept: a reader that has it missed nothing. 0 before the first event since the start.
    gone: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Newest {
    id: u64,
    /// Whether the server ends, and no event follows.
    is_last: bool,
}

impl Events {
    /// Adds an event.
    pub fn tell(&self, now: Duration, kind: Kind, what: &str, details: Value) {
        if let Some(Tap(tap)) = self.tap.get() {
            tap(kind, what, &details);
        }
        let mut ring = self.ring();
        if ring.gone == 0 {
            ring.gone = number(now).saturating_sub(1);
        }
        let last = ring.kept.back().map_or(ring.gone, |event| event.id);
        let event = Event::new(number(now).max(last + 1), now, kind, what, details);
        let id = event.id;
        ring.octets += event.json.len();
        ring.kept.push_back(Arc::new(event));
        while ring.octets > KEPT_MAX {
            let Some(oldest) = ring.kept.pop_front() else { break };
            ring.octets -= oldest.json.len();
            ring.gone = oldest.id;
        }
        drop(ring);
        self.newest.send_modify(|newest| newest.id = id);
    }

    /// Calls `tap`, which must not wait, with each further event: unlike a reader it misses none. Only the first tap counts.
    pub fn tap(&self, tap: impl Fn(Kind, &str, &Value) + Send + Sync + 'static) {
        let _ = self.tap.set(Tap(Box::new(tap)));
    }

    /// The newest `count` events, the oldest first.
    pub fn last(&self, count: usize) -> Vec<Arc<Event>> {
        let ring = self.ring();
        ring.kept.iter().skip(ring.kept.len().saturating_sub(count)).cloned().collect()
    }

    /// The next `count` events after this number, the oldest first. If some are no longer kept, the first event says so.
    pub fn after(&self, id: u64, count: usize) -> Vec<Arc<Event>> {
        let ring = self.ring();
        let newest = ring.kept.back().map_or(ring.gone, |event| event.id);
        // A number from the future: the clock was set back over a restart.
        let id = if id > newest { 0 } else { id };
        let lost = (id < ring.gone).then(|| {
            let at = Duration::from_millis(ring.gone);
            let what = "what happened between the last event that was read and the next is not kept any more";
            Arc::new(Event::new(ring.gone, at, Kind::Lost, what, Value::Null))
        });
        let from = ring.kept.partition_point(|event| event.id <= id);
        lost.into_iter().chain(ring.kept.iter().skip(from).cloned()).take(count).collect()
    }

    /// The number of the newest event; 0 before the first one.
    pub fn newest(&self) -> u64 {
        self.newest.borrow().id
    }

    /// Waits for an event newer than this number. `false`: there will be none.
    pub async fn newer_than(&self, id: u64) -> bool {
        let mut newest = self.newest.subscribe();
        let newest = newest.wait_for(|newest| newest.is_last || newest.id > id).await;
        newest.is_ok_and(|newest| newest.id > id)
    }

    /// Ends the wait of all readers, since the server ends.
    pub fn end(&self) {
        self.newest.send_modify(|newest| newest.is_last = true);
    }

    fn ring(&self) -> std::sync::MutexGuard<'_, Ring> {
        lock_ignore_poison(&self.ring)
    }
}

/// The number that belongs to a moment.
fn number(since_1970: Duration) -> u64 {
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGUN: u64 = 1_800_000_000_000;

    fn at(ms: u64) -> Duration {
        Duration::from_millis(BEGUN + ms)
    }

    fn ids(events: &[Arc<Event>]) -> Vec<u64> {
        events.iter().map(|event| event.id - BEGUN).collect()
    }

    #[test]
    fn who_was_away_goes_on_where_he_was() {
        let events = Events::default();
        for ms in [5, 5, 5, 3, 9] {
            events.tell(at(ms), Kind::Verdict, "a", json!({ "node": "sin-1", "what": "not this" }));
        }
        assert_eq!(ids(&events.last(10)), [5, 6, 7, 8, 9], "numbers grow, whatever the clock does");
        assert_eq!(ids(&events.last(2)), [8, 9]);
        assert_eq!(ids(&events.after(BEGUN + 6, 2)), [7, 8]);
        assert!(events.after(BEGUN + 9, 2).is_empty());
        let event: Value = serde_json::from_str(&events.last(1)[0].json).unwrap();
        let expected = json!({ "id": BEGUN + 9, "at": format_rfc3339(at(9)), "kind": "verdict", "what": "a", "node": "sin-1" });
        assert_eq!(event, expected);
    }

    #[test]
    fn what_is_lost_is_told_over_restarts_too() {
        let events = Events::default();
        assert!(events.after(BEGUN, 10).is_empty());
        events.tell(at(1), Kind::Start, "a", Value::Null);
        for earlier in [BEGUN - 1, 0, BEGUN + 1_000_000] {
            let after = events.after(earlier, 10);
            assert_eq!(ids(&after), [0, 1], "{earlier}");
            assert!(after[0].json.contains("\"kind\":\"lost\""), "{:?}", after[0]);
        }
        assert_eq!(ids(&events.after(BEGUN, 10)), [1], "nothing was before the first one");
    }

    #[test]
    fn memory_is_bounded_whatever_happens() {
        let events = Events::default();
        let long = "x".repeat(2 * EVENT_MAX);
        for ms in 0..5_000 {
            events.tell(at(ms), Kind::Refused, &long, json!({ "cause": long }));
        }
        let kept = events.last(usize::MAX);
        let octets: usize = kept.iter().map(|event| event.json.len()).sum();
        assert!(octets <= KEPT_MAX && octets > KEPT_MAX / 2, "{octets}");
        assert!(kept.iter().all(|event| event.json.len() <= EVENT_MAX));
        assert!(events.after(BEGUN + 1, 1)[0].json.contains("lost"));
    }

    #[tokio::test]
    async fn who_waits_hears_of_news_and_of_the_end() {
        let events = Arc::new(Events::default());
        let waiting = Arc::clone(&events);
        let waits =
            tokio::spawn(
                async move { (waiting.newer_than(BEGUN).await, waiting.newer_than(BEGUN + 7).await) },
            );
        events.tell(at(7), Kind::Drill, "a", Value::Null);
        events.end();
        assert_eq!(waits.await.unwrap(), (true, false));
        assert!(events.newer_than(BEGUN).await, "what was told before the end is read yet");
    }
}
