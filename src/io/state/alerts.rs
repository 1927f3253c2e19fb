//! Persists reported alerts and undelivered notifications.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{FORMAT_VERSION, MAX_FILE_BYTES, check_version, read_json, too_large_message, write_atomically};
use steerdns_core::fleet::alerting::StoredAlerts;
use steerdns_core::fleet::notifications::DeferredNotification;
use steerdns_core::fleet::notifications::shared_incidents::SharedIncidents;
use steerdns_core::observability::alert::delivery::incident_keys::OpenIncidents;
use steerdns_core::observability::alert::manager;
use steerdns_core::observability::alert::notification::Notification;

pub const ALERTS_FILE: &str = "alerts.json";

/// The file format. A notification that is queued for many receivers is stored only once.
#[derive(Serialize, Deserialize)]
struct AlertsFile<State, Notification> {
    steerdns_alerts: u32,
    #[serde(flatten)]
    state: State,
    #[serde(default = "Vec::new")]
    notifications: Vec<Notification>,
    /// Indices into `notifications`, by receiver.
    #[serde(default)]
    undelivered: BTreeMap<Arc<str>, Vec<usize>>,
}

/// [`StoredAlerts`] as it is written, borrowed because it may hold thousands of alerts.
#[derive(Serialize)]
struct WrittenAlerts<'s> {
    told: &'s [manager::StoredAlert],
    /// Always empty, because the queues are in [`AlertsFile`]. Readers require the key.
    waiting: BTreeMap<Arc<str>, Vec<Notification>>,
    incidents: &'s OpenIncidents,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    deferred: &'s [DeferredNotification],
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    shared: &'s SharedIncidents,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    standalone: &'s BTreeSet<Arc<str>>,
}

/// Also fails if the state is too large to be read back.
pub fn write_alerts(directory: &Path, stored: &StoredAlerts) -> io::Result<()> {
    let mut notifications = Vec::new();
    let mut indices = HashMap::new();
    let mut intern = |notification: &Arc<Notification>| {
        *indices.entry(Arc::as_ptr(notification)).or_insert_with(|| {
            notifications.push(Arc::clone(notification));
            notifications.len() - 1
        })
    };
    let waiting = stored.waiting.iter();
    let undelivered = waiting
        .map(|(receiver, queue)| (Arc::clone(receiver), queue.iter().map(&mut intern).collect()))
        .collect();
    let StoredAlerts { reported, incidents, deferred, shared, standalone, .. } = stored;
    let stored =
        WrittenAlerts { told: reported, waiting: BTreeMap::new(), incidents, deferred, shared, standalone };
    let file = AlertsFile { steerdns_alerts: FORMAT_VERSION, state: stored, notifications, undelivered };
    let text = serde_json::to_string(&file)? + "\n";
    if text.len() > MAX_FILE_BYTES {
        return Err(io::Error::other(too_large_message()));
    }
    write_atomically(directory, ALERTS_FILE, text.as_bytes())
}

/// The result is empty if the file does not exist.
pub fn read_alerts(directory: &Path) -> Result<StoredAlerts, String> {
    type ParsedFile = AlertsFile<StoredAlerts, Arc<Notification>>;
    read_json(
        directory,
        ALERTS_FILE,
        "notifications for firing alerts will be sent again",
        |file: ParsedFile| {
            let AlertsFile { steerdns_alerts, state: mut stored, notifications, undelivered } = file;
            check_version("alert state", steerdns_alerts)?;
            for (receiver, indices) in undelivered {
                let queue = indices.iter().filter_map(|index| notifications.get(*index).cloned());
                stored.waiting.entry(receiver).or_default().extend(queue);
            }
            Ok(stored)
        },
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use steerdns_core::observability::alert::condition::{
        AffectedCluster, AffectedRegion, AlertCondition, AlertKey, AlertKind, AlertLabel,
    };
    use steerdns_core::observability::alert::notification::{AlertGroup, AlertScope};
    use steerdns_core::observability::alert::text::message::test_notifications;

    fn sample_alerts(summary: String) -> StoredAlerts {
        let region = Some(AffectedRegion { key: "asia".into(), clusters: 3, nodes: 12 });
        let condition = AlertCondition {
            place: Some(AffectedCluster { cluster: "sin".into(), nodes: 4, site: None, region }),
            is_inhibited: true,
            ..AlertCondition::new(
                AlertKey::with_label(AlertKind::NodeDown, AlertLabel::Cluster, "sin".into()),
                summary,
                Duration::from_millis(1_795_000_000_123),
            )
        };
        let group =
            AlertGroup { name: "NodeDown/sin/1".into(), scope: Some(AlertScope::Cluster("sin".into())) };
        let reported = vec![manager::StoredAlert {
            condition,
            group: group.into(),
            at: Duration::from_secs(1_795_000_030),
        }];
        let waiting = BTreeMap::from([(
            "chat".into(),
            test_notifications(Duration::from_secs(1)).map(Arc::new).into(),
        )]);
        StoredAlerts { reported, waiting, ..StoredAlerts::default() }
    }

    #[test]
    fn alerts_round_trip_and_a_corrupt_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), StoredAlerts::default());
        let stored = sample_alerts("sin-1 is \"down\"".into());
        write_alerts(directory.path(), &stored).unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), stored);
        let path = directory.path().join(ALERTS_FILE);
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), 1, "the JSON is compact");
        for corrupt in ["", "{}", &text[..text.len() / 2], &text.replace("_alerts\":1", "_alerts\":2")] {
            fs::write(&path, corrupt).unwrap();
            let message = read_alerts(directory.path()).unwrap_err();
            assert!(message.ends_with("notifications for firing alerts will be sent again"), "{message}");
        }
    }

    #[test]
    fn notification_queued_for_many_receivers_is_stored_once() {
        let directory = tempfile::tempdir().unwrap();
        let [first, last] = test_notifications(Duration::from_secs(1)).map(Arc::new);
        let both = vec![Arc::clone(&first), Arc::clone(&last)];
        let waiting = (0..64).map(|receiver| (format!("r{receiver}").into(), both.clone()));
        let waiting = waiting.chain([("late".into(), vec![last])]).collect();
        let stored = StoredAlerts { waiting, ..sample_alerts("sin-1".into()) };
        write_alerts(directory.path(), &stored).unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), stored);
        let text = fs::read_to_string(directory.path().join(ALERTS_FILE)).unwrap();
        assert_eq!(
            text.matches(&*first.summary).count(),
            4,
            "once in each notification and once in its alert"
        );
    }

    #[test]
    fn reads_the_format_of_the_previous_release() {
        let directory = tempfile::tempdir().unwrap();
        let stored = sample_alerts("sin-1".into());
        let earlier = json!({ "steerdns_alerts": 1, "told": stored.reported, "waiting": stored.waiting });
        fs::write(directory.path().join(ALERTS_FILE), earlier.to_string()).unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), stored);
    }

    #[test]
    fn an_oversized_state_does_not_replace_a_readable_file() {
        let directory = tempfile::tempdir().unwrap();
        let small = sample_alerts("sin-1".into());
        write_alerts(directory.path(), &small).unwrap();
        // Each of these characters takes six bytes in JSON.
        let large = "\u{1}".repeat(MAX_FILE_BYTES / 6 + 1);
        let error = write_alerts(directory.path(), &sample_alerts(large)).unwrap_err();
        assert_eq!(error.to_string(), "larger than 64 MiB");
        assert_eq!(read_alerts(directory.path()).unwrap(), small);
    }
}
