//! Watches the configuration files and reloads them once they have stopped changing.
//!
//! The thread polls, because OS notifications (inotify) miss changes made by another machine on a network
//! file system, as well as replaced symlinks within a path.

use std::path::PathBuf;
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::{Duration, Instant, SystemTime};

use super::load::find_config_commit;
use crate::audit_log::AuditLog;
use crate::error::StartError;
use crate::process::threads::spawn_background;
use crate::requests::{PublisherRequest, PublisherSender};
use steerdns_config::server::{ReloadConfig, ServerConfig};
use steerdns_io::load::file_stamps::FileStamps;

/// Minimum and maximum polling interval.
const POLL_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

#[derive(Clone, Debug)]
pub(crate) struct WatchedFiles {
    /// The state of the files at the last load, even if that load was rejected.
    pub(crate) file_versions: FileStamps,
    /// Whether the last load is active. Otherwise it was rejected, and an earlier configuration is serving.
    pub(crate) is_accepted: bool,
    /// The active steerdns.toml, which controls whether and when to reload.
    pub(crate) config: Arc<ServerConfig>,
    /// The RTT tables of the last load, or `None` if it was rejected.
    pub(crate) rtt_tables: Option<Vec<PathBuf>>,
}

/// Initially watches the files loaded at startup. Send those of each later load from disk through the
/// returned sender, before replying to that reload.
pub(crate) fn start_file_watcher(
    initial: WatchedFiles,
    requests: &PublisherSender,
    audit_log: &Arc<AuditLog>,
) -> Result<std_mpsc::Sender<WatchedFiles>, StartError> {
    let (sender, loads) = std_mpsc::channel();
    let requests = requests.clone();
    let audit_log = Arc::clone(audit_log);
    spawn_background("watch", move || watch_files(initial, &loads, &requests, &audit_log))
        .map_err(|error| StartError(format!("cannot start the file watcher thread: {error}")))?;
    Ok(sender)
}

/// Runs until shutdown. `loads` delivers the new set of files to watch after each load.
fn watch_files(
    mut watched: WatchedFiles,
    loads: &std_mpsc::Receiver<WatchedFiles>,
    requests: &PublisherSender,
    audit_log: &AuditLog,
) {
    let mut debouncer = ChangeDebouncer::default();
    loop {
        let ReloadConfig { watch, debounce: settle, .. } = watched.config.reload;
        let next = match watch {
            true => loads.recv_timeout((settle / 2).clamp(POLL_INTERVAL_RANGE.0, POLL_INTERVAL_RANGE.1)),
            false => loads.recv().map_err(|_| std_mpsc::RecvTimeoutError::Disconnected),
        };
        match next {
            Ok(newer) => {
                watched = WatchedFiles { rtt_tables: newer.rtt_tables.or(watched.rtt_tables), ..newer };
                continue;
            }
            Err(std_mpsc::RecvTimeoutError::Disconnected) => return,
            Err(std_mpsc::RecvTimeoutError::Timeout) => {}
        }

        let on_disk = watched.file_versions.rescan();
        if !debouncer.has_settled(&watched.file_versions, &on_disk, settle, Instant::now())
            || on_disk.is_git_busy(SystemTime::now())
        {
            continue;
        }

        let Some(path) = on_disk.first_changed_path(&watched.file_versions) else {
            // Only the commit has changed. That is irrelevant for rejected files, because an earlier
            // configuration is serving.
            match watched.is_accepted.then(|| find_config_commit(&watched.config, &on_disk)) {
                Some(Ok(commit)) => {
                    requests
                        .send_blocking(PublisherRequest::CommitChanged(Arc::clone(&watched.config), commit));
                }
                Some(Err(error)) => tracing::warn!("{error}"),
                None => {}
            }
            watched.file_versions = on_disk;
            debouncer = ChangeDebouncer::default();
            continue;
        };

        let has_only_tables = on_disk
            .changed_paths(&watched.file_versions)
            .all(|path| watched.rtt_tables.iter().flatten().any(|table| table == path));
        let path = path.display();
        tracing::info!(
            %path,
            "`{path}` changed; reloading the configuration"
        );
        // The reload logs its result and sends the files it saw through `loads`. If nothing arrives, either
        // the server is shutting down and `loads` closes, or the reload thread could not start and later
        // polls find the same change again.
        let _ = audit_log.reload_and_record(requests, has_only_tables.then(|| path.to_string()));
        debouncer = ChangeDebouncer::default();
    }
}

/// Tracks files that differ from the last load, and when they last changed.
#[derive(Debug, Default)]
struct ChangeDebouncer(Option<(FileStamps, Instant)>);

impl ChangeDebouncer {
    /// Returns whether the files `on_disk` differ from those that were `loaded` and have been unchanged for
    /// `settle`.
    fn has_settled(
        &mut self,
        loaded: &FileStamps,
        on_disk: &FileStamps,
        settle: Duration,
        now: Instant,
    ) -> bool {
        match &self.0 {
            _ if loaded == on_disk => self.0 = None,
            Some((last, since)) if last == on_disk => return now.saturating_duration_since(*since) >= settle,
            _ => self.0 = Some((on_disk.clone(), now)),
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use steerdns_io::load::ConfigLoader;

    fn load_file_versions(config_path: &Path) -> FileStamps {
        ConfigLoader::new(config_path).load_tracked().stamps
    }

    #[test]
    fn reload_waits_for_changes_to_settle_and_skips_unchanged_files() {
        let directory = tempfile::tempdir().unwrap();
        let config_path = directory.path().join("steerdns.toml");
        fs::write(&config_path, "listen = [\"127.0.0.1:0\"]\n").unwrap();
        let start = Instant::now();
        let settle = Duration::from_secs(2);
        let mut debouncer = ChangeDebouncer::default();
        let mut is_due = |loaded: &FileStamps, on_disk: &FileStamps, second: u64| {
            debouncer.has_settled(loaded, on_disk, settle, start + Duration::from_secs(second))
        };
        let first = load_file_versions(&config_path);
        assert!(!is_due(&first, &first.rescan(), 0));
        fs::write(&config_path, "listen = [\"127.0.0.1:0\"]\nzones").unwrap();
        let partial = first.rescan();
        assert!(partial != first && !is_due(&first, &partial, 1) && !is_due(&first, &partial, 2));
        fs::write(&config_path, "listen = [\"127.0.0.1:0\"]\nzones = \"z\"\n").unwrap();
        let complete = first.rescan();
        assert!(complete != partial && !is_due(&first, &complete, 3) && !is_due(&first, &complete, 4));
        assert!(is_due(&first, &complete, 5));
        // The file was loaded and rejected, and has not changed since.
        assert!(!is_due(&complete, &complete, 10) && !is_due(&complete, &complete, 20));
    }

    #[test]
    fn missing_paths_are_watched() {
        let directory = tempfile::tempdir().unwrap();
        let config_path = directory.path().join("steerdns.toml");
        fs::write(&config_path, "listen = [\"127.0.0.1:0\"]\n").unwrap();
        let rejected = load_file_versions(&config_path);
        let zones = directory.path().join("zones");
        fs::create_dir(&zones).unwrap();
        assert_eq!(rejected.rescan().first_changed_path(&rejected), Some(&*zones));
        let rejected = load_file_versions(&config_path);
        fs::write(zones.join(".live.zone.swp"), "").unwrap();
        assert_eq!(rejected.rescan(), rejected, "editor swap files must be ignored");
        fs::write(zones.join("x.test.zone"), "").unwrap();
        assert_eq!(rejected.rescan().first_changed_path(&rejected), Some(&*zones));
    }

    #[test]
    fn reload_waits_while_git_holds_the_index_lock() {
        let directory = tempfile::tempdir().unwrap();
        let config_path = directory.path().join("etc/steerdns.toml");
        fs::create_dir_all(directory.path().join(".git")).unwrap();
        fs::create_dir_all(directory.path().join("etc/zones")).unwrap();
        fs::write(&config_path, "listen = [\"127.0.0.1:0\"]\n").unwrap();
        let file_versions = load_file_versions(&config_path);
        let now = SystemTime::now();
        assert!(!file_versions.is_git_busy(now));
        fs::write(directory.path().join(".git/index.lock"), "").unwrap();
        let now = SystemTime::now();
        assert!(file_versions.is_git_busy(now));
        assert!(!file_versions.is_git_busy(now + Duration::from_secs(600)), "a stale lock must be ignored");
    }
}
