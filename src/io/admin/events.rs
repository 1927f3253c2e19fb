//! A bounded buffer of recent, numbered events for subscribers.
//!
//! A writer never waits, and a reader stores only the ID of the last event it read. A slow reader misses old
//! events and receives a `lost` event instead.

mod log_line;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::observability::event::EventPayload;

/// The maximum total size of buffered events: about 6,000 verdict changes.
const MAX_BUFFER_BYTES: usize = 2 << 20;
/// The maximum size of an event. A larger event is stored without its details.
const MAX_EVENT_BYTES: usize = 4 << 10;
/// The maximum length of an event's message.
const MAX_MESSAGE_CHARS: usize = 1000;

/// A server event, serialized for subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerEvent {
    /// The event's Unix time in milliseconds, or the previous ID plus one if that is greater. IDs therefore
    /// also increase across restarts.
    pub id: u64,
    /// The event as JSON: `id`, `at`, `kind`, `what` (the message), and kind-specific details.
    pub json: String,
}

impl ServerEvent {
    /// Truncates a long message, and omits the details if the JSON would exceed `MAX_EVENT_BYTES`.
    fn new(id: u64, unix_time: Duration, payload: &EventPayload) -> ServerEvent {
        let message: String = payload.message().chars().take(MAX_MESSAGE_CHARS).collect();
        let base =
            json!({ "id": id, "at": format_rfc3339(unix_time), "kind": payload.kind(), "what": message });
        let mut full = base.clone();
        if let (Some(full), Value::Object(details)) = (full.as_object_mut(), json!(payload)) {
            full.extend(details);
        }
        let json = full.to_string();
        ServerEvent { id, json: if json.len() > MAX_EVENT_BYTES { base.to_string() } else { json } }
    }
}

/// A bounded log of recent events that readers can poll or wait on.
#[derive(Debug, Default)]
pub struct EventLog {
    ring: Mutex<EventRing>,
    head: watch::Sender<EventLogHead>,
    tap: OnceLock<EventTap>,
}

/// A callback that receives every event.
#[derive(derive_more::Debug)]
#[debug("EventTap")]
struct EventTap(Box<EventTapFn>);
type EventTapFn = dyn Fn(&EventPayload) + Send + Sync;

#[derive(Debug, Default)]
struct EventRing {
    /// Oldest first.
    events: VecDeque<Arc<ServerEvent>>,
    /// The total size of the buffered events.
    total_bytes: usize,
    /// The ID of the last evicted event. A reader that has seen it has missed nothing. 0 until the first
    /// event of this run.
    last_evicted_id: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct EventLogHead {
    id: u64,
    /// Whether the server is shutting down, so no more events will follow.
    is_closed: bool,
}

impl EventLog {
    /// Logs an event that happened at Unix time `now`, passes it to the tap, appends it to the buffer, and
    /// wakes waiting readers.
    pub fn publish(&self, now: Duration, payload: &EventPayload) {
        log_line::log_event(payload);
        if let Some(EventTap(tap)) = self.tap.get() {
            tap(payload);
        }
        let mut ring = self.lock_ring();
        if ring.last_evicted_id == 0 {
            ring.last_evicted_id = id_from_time(now).saturating_sub(1);
        }
        let last_id = ring.events.back().map_or(ring.last_evicted_id, |event| event.id);
        let event = ServerEvent::new(id_from_time(now).max(last_id + 1), now, payload);
        let id = event.id;
        ring.total_bytes += event.json.len();
        ring.events.push_back(Arc::new(event));
        while ring.total_bytes > MAX_BUFFER_BYTES {
            let Some(oldest) = ring.events.pop_front() else { break };
            ring.total_bytes -= oldest.json.len();
            ring.last_evicted_id = oldest.id;
        }
        drop(ring);
        self.head.send_modify(|head| head.id = id);
    }

    /// Registers a callback that receives every future event. It must not block. Unlike a reader of the
    /// bounded buffer, it never misses an event. Only the first registration takes effect.
    pub fn set_tap(&self, tap: impl Fn(&EventPayload) + Send + Sync + 'static) {
        let _ = self.tap.set(EventTap(Box::new(tap)));
    }

    /// Returns the `count` most recent events, oldest first.
    pub(crate) fn recent_events(&self, count: usize) -> Vec<Arc<ServerEvent>> {
        let ring = self.lock_ring();
        ring.events.iter().skip(ring.events.len().saturating_sub(count)).cloned().collect()
    }

    /// Returns up to `count` events after the one with ID `id`, oldest first. If some of them are no longer
    /// in the buffer, the result starts with a placeholder event of kind `lost`.
    pub(crate) fn events_after(&self, id: u64, count: usize) -> Vec<Arc<ServerEvent>> {
        let ring = self.lock_ring();
        let newest_id = ring.events.back().map_or(ring.last_evicted_id, |event| event.id);
        // An ID from the future means that the clock was set back across a restart.
        let id = if id > newest_id { 0 } else { id };
        let lost = (id < ring.last_evicted_id).then(|| {
            let unix_time = Duration::from_millis(ring.last_evicted_id);
            Arc::new(ServerEvent::new(ring.last_evicted_id, unix_time, &EventPayload::Lost))
        });
        let start = ring.events.partition_point(|event| event.id <= id);
        lost.into_iter().chain(ring.events.iter().skip(start).cloned()).take(count).collect()
    }

    /// Returns the ID of the newest event, or 0 if there is none yet.
    pub(crate) fn newest_id(&self) -> u64 {
        self.head.borrow().id
    }

    /// Waits for an event newer than `id`. Returns `false` if the log is closed without one.
    pub(crate) async fn wait_for_newer(&self, id: u64) -> bool {
        let mut head = self.head.subscribe();
        let head = head.wait_for(|head| head.is_closed || head.id > id).await;
        head.is_ok_and(|head| head.id > id)
    }

    /// Closes the log at shutdown, which wakes all waiting readers.
    pub fn close(&self) {
        self.head.send_modify(|head| head.is_closed = true);
    }

    fn lock_ring(&self) -> std::sync::MutexGuard<'_, EventRing> {
        lock_ignore_poison(&self.ring)
    }
}

/// Returns the lowest ID that an event at `unix_time` can get, which is that time in milliseconds.
fn id_from_time(unix_time: Duration) -> u64 {
    u64::try_from(unix_time.as_millis()).unwrap_or(u64::MAX / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_000_000;

    fn time_at(ms: u64) -> Duration {
        Duration::from_millis(START_MS + ms)
    }

    fn drill(kill: &str, description: &str) -> EventPayload {
        EventPayload::Drill { kill: kill.into(), who: "ana".into(), description: description.into() }
    }

    fn relative_ids(events: &[Arc<ServerEvent>]) -> Vec<u64> {
        events.iter().map(|event| event.id - START_MS).collect()
    }

    #[test]
    fn reader_resumes_after_its_last_event() {
        let events = EventLog::default();
        for ms in [5, 5, 5, 3, 9] {
            events.publish(time_at(ms), &drill("sin-1", "a"));
        }
        assert_eq!(
            relative_ids(&events.recent_events(10)),
            [5, 6, 7, 8, 9],
            "IDs increase even if the clock goes backward"
        );
        assert_eq!(relative_ids(&events.recent_events(2)), [8, 9]);
        assert_eq!(relative_ids(&events.events_after(START_MS + 6, 2)), [7, 8]);
        assert!(events.events_after(START_MS + 9, 2).is_empty());
        let event: Value = serde_json::from_str(&events.recent_events(1)[0].json).unwrap();
        let expected = json!({ "id": START_MS + 9, "at": format_rfc3339(time_at(9)), "kind": "drill", "what": "a", "kill": "sin-1", "who": "ana" });
        assert_eq!(event, expected);
    }

    #[test]
    fn lost_events_are_reported_across_restarts() {
        let events = EventLog::default();
        assert!(events.events_after(START_MS, 10).is_empty());
        events.publish(time_at(1), &drill("sin", "a"));
        for earlier in [START_MS - 1, 0, START_MS + 1_000_000] {
            let after = events.events_after(earlier, 10);
            assert_eq!(relative_ids(&after), [0, 1], "{earlier}");
            assert!(after[0].json.contains("\"kind\":\"lost\""), "{:?}", after[0]);
        }
        assert_eq!(
            relative_ids(&events.events_after(START_MS, 10)),
            [1],
            "no events were lost before the first one"
        );
    }

    #[test]
    fn buffer_size_is_bounded() {
        let events = EventLog::default();
        let long = "x".repeat(2 * MAX_EVENT_BYTES);
        for ms in 0..5_000 {
            events.publish(time_at(ms), &drill(&long, &long));
        }
        let buffered = events.recent_events(usize::MAX);
        let total_bytes: usize = buffered.iter().map(|event| event.json.len()).sum();
        assert!(total_bytes <= MAX_BUFFER_BYTES && total_bytes > MAX_BUFFER_BYTES / 2, "{total_bytes}");
        assert!(buffered.iter().all(|event| event.json.len() <= MAX_EVENT_BYTES));
        assert!(events.events_after(START_MS + 1, 1)[0].json.contains("lost"));
    }

    #[tokio::test]
    async fn waiting_reader_wakes_on_new_event_and_on_close() {
        let events = Arc::new(EventLog::default());
        let reader = Arc::clone(&events);
        let task = tokio::spawn(async move {
            (reader.wait_for_newer(START_MS).await, reader.wait_for_newer(START_MS + 7).await)
        });
        events.publish(time_at(7), &drill("sin", "a"));
        events.close();
        assert_eq!(task.await.unwrap(), (true, false));
        assert!(events.wait_for_newer(START_MS).await, "events published before closing can still be read");
    }
}
