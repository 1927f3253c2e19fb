//! Alerts that were reported, and notifications that were not delivered.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{SIZE_MAX, VERSION, check_version, read_json, replace, too_large};
use crate::insight::alert::manager;
use crate::insight::alert::notification::Notification;

/// The file of alerts.
pub const FILE: &str = "alerts.json";

/// The incidents that other nameservers of a fleet began, so that this one can end them: by courier, and by the name of
/// this server's group of alerts.
pub type Incidents = BTreeMap<Arc<str>, BTreeMap<Arc<str>, Arc<str>>>;

/// The state of alerts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeptAlerts {
    /// Alerts that were reported and not resolved.
    #[serde(rename = "told")]
    pub reported: Vec<manager::StoredAlert>,
    /// Undelivered notifications, by receiver; for email, by mailbox.
    pub waiting: BTreeMap<Arc<str>, Vec<Arc<Notification>>>,
    /// The incidents of other nameservers.
    #[serde(default)]
    pub incidents: Arc<Incidents>,
}

/// The file: a notification that waits for many receivers stands in it once.
#[derive(Serialize, Deserialize)]
struct Written<Kept, Notification> {
    steerdns_alerts: u32,
    #[serde(flatten)]
    kept: Kept,
    #[serde(default = "Vec::new")]
    notifications: Vec<Notification>,
    /// Indices of `notifications`, by receiver.
    #[serde(default)]
    undelivered: BTreeMap<Arc<str>, Vec<usize>>,
}

/// Writes the state of alerts.
///
/// # Errors
/// An error of the disk, or a state that is too large to be read back.
pub fn write_alerts(directory: &Path, kept: &KeptAlerts) -> io::Result<()> {
    let (mut notifications, mut places) = (Vec::new(), HashMap::new());
    let mut place = |notification: &Arc<Notification>| {
        *places.entry(Arc::as_ptr(notification)).or_insert_with(|| {
            notifications.push(Arc::clone(notification));
            notifications.len() - 1
        })
    };
    let waiting = kept.waiting.iter();
    let undelivered =
        waiting.map(|(to, all)| (Arc::clone(to), all.iter().map(&mut place).collect())).collect();
    let KeptAlerts { reported, incidents, .. } = kept;
    let kept = json!({ "told": reported, "waiting": {}, "incidents": incidents });
    let written = Written { steerdns_alerts: VERSION, kept, notifications, undelivered };
    let text = serde_json::to_string(&written)? + "\n";
    if text.len() > SIZE_MAX {
        return Err(io::Error::other(too_large()));
    }
    replace(directory, FILE, text.as_bytes())
}

/// Reads the state of alerts; empty if there is no file.
///
/// # Errors
/// Why the file is unusable, in a sentence.
pub fn read_alerts(directory: &Path) -> Result<KeptAlerts, String> {
    type Read = Written<KeptAlerts, Arc<Notification>>;
    read_json(directory, FILE, "firing alerts are reported again", |read: Read| {
        let Written { steerdns_alerts, mut kept, notifications, undelivered } = read;
        check_version("alerts", steerdns_alerts)?;
        for (to, places) in undelivered {
            let all = places.iter().filter_map(|place| notifications.get(*place).cloned());
            kept.waiting.entry(to).or_default().extend(all);
        }
        Ok(kept)
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;
    use crate::insight::alert::condition::{
        AffectedCluster, AffectedRegion, AlertCondition, AlertKey, AlertKind, AlertLabel,
    };
    use crate::insight::alert::message::test_notifications;
    use crate::insight::alert::notification::{AlertGroup, AlertScope};

    fn kept(summary: String) -> KeptAlerts {
        let region = Some(AffectedRegion { key: "asia".into(), clusters: 3, nodes: 12 });
        let condition = AlertCondition {
            identity: AlertKey {
                kind: AlertKind::NodeDown,
                labels: vec![(AlertLabel::Cluster, "sin".into())],
            },
            summary,
            since: Duration::from_millis(1_795_000_000_123),
            place: Some(AffectedCluster { cluster: "sin".into(), nodes: 4, region }),
            is_inhibited: true,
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
        KeptAlerts { reported, waiting, ..KeptAlerts::default() }
    }

    #[test]
    fn alerts_are_kept_and_a_broken_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), KeptAlerts::default());
        let kept = kept("sin-1 is \"down\"".into());
        write_alerts(directory.path(), &kept).unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), kept);
        let path = directory.path().join(FILE);
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), 1, "it is no larger than it must be");
        for broken in ["", "{}", &text[..text.len() / 2], &text.replace("_alerts\":1", "_alerts\":2")] {
            fs::write(&path, broken).unwrap();
            let what = read_alerts(directory.path()).unwrap_err();
            assert!(what.ends_with("firing alerts are reported again"), "{what}");
        }
    }

    #[test]
    fn a_notification_that_waits_for_many_receivers_is_written_once() {
        let directory = tempfile::tempdir().unwrap();
        let [first, last] = test_notifications(Duration::from_secs(1)).map(Arc::new);
        let both = vec![Arc::clone(&first), Arc::clone(&last)];
        let waiting = (0..64).map(|to| (format!("r{to}").into(), both.clone()));
        let waiting = waiting.chain([("late".into(), vec![last])]).collect();
        let kept = KeptAlerts { waiting, ..kept("sin-1".into()) };
        write_alerts(directory.path(), &kept).unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), kept);
        let text = fs::read_to_string(directory.path().join(FILE)).unwrap();
        assert_eq!(text.matches(&*first.summary).count(), 4, "each in a summary of its own and of its alert");
    }

    #[test]
    fn what_the_last_release_wrote_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let kept = kept("sin-1".into());
        let earlier = json!({ "steerdns_alerts": 1, "told": kept.reported, "waiting": kept.waiting });
        fs::write(directory.path().join(FILE), earlier.to_string()).unwrap();
        assert_eq!(read_alerts(directory.path()).unwrap(), kept);
    }

    #[test]
    fn an_oversized_state_does_not_replace_a_readable_file() {
        let directory = tempfile::tempdir().unwrap();
        let small = kept("sin-1".into());
        write_alerts(directory.path(), &small).unwrap();
        // In JSON each of these has six octets.
        let large = "\u{1}".repeat(SIZE_MAX / 6 + 1);
        let error = write_alerts(directory.path(), &kept(large)).unwrap_err();
        assert_eq!(error.to_string(), "larger than 64 MiB");
        assert_eq!(read_alerts(directory.path()).unwrap(), small);
    }
}
