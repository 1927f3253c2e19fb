//! Reloads files that change, once they have been unchanged for a while.
//!
//! The thread polls, since notifications of the system (inotify) miss changes that another machine makes on a network
//! disk, and links within a path that are replaced.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::sync::Arc;
use std::sync::mpsc as std_mpsc;
use std::time::{Duration, Instant, SystemTime};

use super::clerk::Clerk;
use super::reading::commit;
use super::requests::{Request, Requests};
use super::start::NotStarted;
use super::threads::background;
use crate::files::server::{ReloadConfig, ServerConfig};
use crate::io::load::file_stamps::FileStamps;

/// The shortest and the longest time between looks.
const LOOK: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The files to look at.
#[derive(Clone, Debug)]
pub(super) struct Watched {
    /// The files, as the last load saw them, even if it was rejected.
    pub(super) seen: FileStamps,
    /// Whether the files of the last load are in force; else they were rejected, and earlier ones serve.
    pub(super) is_taken: bool,
    /// The steerdns.toml in force, which sets whether and when to reload.
    pub(super) server: Arc<ServerConfig>,
}

/// Starts the thread that watches the files, at first those of the start. The sender takes the files of each later load
/// from the disk, before the reply to that reload goes out.
pub(super) fn start(
    first: Watched,
    requests: &Requests,
    clerk: &Arc<Clerk>,
) -> Result<std_mpsc::Sender<Watched>, NotStarted> {
    let (watched, loads) = std_mpsc::channel();
    let (requests, clerk) = (requests.clone(), Arc::clone(clerk));
    background("watch", move || watch(first, &loads, &requests, &clerk))
        .map_err(|error| NotStarted(format!("no thread that looks at the files: {error}")))?;
    Ok(watched)
}

/// Polls for changed files, and has them reloaded, until the server ends.
fn watch(mut watched: Watched, loads: &std_mpsc::Receiver<Watched>, requests: &Requests, clerk: &Clerk) {
    let mut settling = Settling::default();
    loop {
        let ReloadConfig { watch, debounce: settle, .. } = watched.server.reload;
        let next = match watch {
            true => loads.recv_timeout((settle / 2).clamp(LOOK.0, LOOK.1)),
            false => loads.recv().map_err(|_| std_mpsc::RecvTimeoutError::Disconnected),
        };
        match next {
            Ok(newer) => {
                watched = newer;
                continue;
            }
            Err(std_mpsc::RecvTimeoutError::Disconnected) => return,
            Err(std_mpsc::RecvTimeoutError::Timeout) => {}
        }
        let now = watched.seen.rescan();
        if !settling.is_over(&watched.seen, &now, settle, Instant::now())
            || now.is_git_busy(SystemTime::now())
        {
            continue;
        }
        let Some(path) = now.first_changed_path(&watched.seen) else {
            // Only the commit has changed. That of rejected files does not matter, since earlier files serve.
            match watched.is_taken.then(|| commit(&watched.server, &now)) {
                Some(Ok(commit)) => {
                    requests.send_blocking(Request::Commit(Arc::clone(&watched.server), commit));
                }
                Some(Err(what)) => tracing::warn!("{what}"),
                None => {}
            }
            (watched.seen, settling) = (now, Settling::default());
            continue;
        };
        let path = path.display();
        tracing::info!(%path, "`{path}` changed: the files are reloaded");
        // The reload logs its outcome, and sends the files that it saw through `loads`. If
        // none come, the server is ending, and `loads` closes; or no thread could start for
        // the reload, and the next looks find the same change again.
        let _ = clerk.reload(requests, "files");
        settling = Settling::default();
    }
}

/// Files that differ from the last load, and since when they have been as they are.
#[derive(Debug, Default)]
struct Settling(Option<(FileStamps, Instant)>);

impl Settling {
    /// Whether the files on the disk (`there`) differ from those
    /// that were `read`, and have been unchanged for `settle`.
    fn is_over(&mut self, read: &FileStamps, there: &FileStamps, settle: Duration, now: Instant) -> bool {
        match &self.0 {
            _ if read == there => self.0 = None,
            Some((last, since)) if last == there => return now.saturating_duration_since(*since) >= settle,
            _ => self.0 = Some((there.clone(), now)),
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::io::load::ConfigLoader;

    fn seen(config: &Path) -> FileStamps {
        ConfigLoader::new(config).load_tracked().stamps
    }

    #[test]
    fn what_goes_on_changing_is_not_read_and_what_is_as_it_was_neither() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("steerdns.toml");
        fs::write(&config, "listen = [\"127.0.0.1:0\"]\n").unwrap();
        let (begun, settle) = (Instant::now(), Duration::from_secs(2));
        let mut settling = Settling::default();
        let mut looks = |read: &FileStamps, there: &FileStamps, second: u64| {
            settling.is_over(read, there, settle, begun + Duration::from_secs(second))
        };
        let first = seen(&config);
        assert!(!looks(&first, &first.rescan(), 0));
        fs::write(&config, "listen = [\"127.0.0.1:0\"]\nzones").unwrap();
        let half = first.rescan();
        assert!(half != first && !looks(&first, &half, 1) && !looks(&first, &half, 2));
        fs::write(&config, "listen = [\"127.0.0.1:0\"]\nzones = \"z\"\n").unwrap();
        let whole = first.rescan();
        assert!(whole != half && !looks(&first, &whole, 3) && !looks(&first, &whole, 4));
        assert!(looks(&first, &whole, 5));
        // The file was read and rejected, and has not changed since.
        assert!(!looks(&whole, &whole, 10) && !looks(&whole, &whole, 20));
    }

    #[test]
    fn what_was_missing_is_looked_at_too() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("steerdns.toml");
        fs::write(&config, "listen = [\"127.0.0.1:0\"]\n").unwrap();
        let refused = seen(&config);
        let zones = directory.path().join("zones");
        fs::create_dir(&zones).unwrap();
        assert_eq!(refused.rescan().first_changed_path(&refused), Some(&*zones));
        let refused = seen(&config);
        fs::write(zones.join(".live.zone.swp"), "").unwrap();
        assert_eq!(refused.rescan(), refused, "an editor's file is none of ours");
        fs::write(zones.join("x.test.zone"), "").unwrap();
        assert_eq!(refused.rescan().first_changed_path(&refused), Some(&*zones));
    }

    #[test]
    fn while_a_git_is_at_work_in_the_tree_nothing_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("etc/steerdns.toml");
        fs::create_dir_all(directory.path().join(".git")).unwrap();
        fs::create_dir_all(directory.path().join("etc/zones")).unwrap();
        fs::write(&config, "listen = [\"127.0.0.1:0\"]\n").unwrap();
        let seen = seen(&config);
        let now = SystemTime::now();
        assert!(!seen.is_git_busy(now));
        fs::write(directory.path().join(".git/index.lock"), "").unwrap();
        let now = SystemTime::now();
        assert!(seen.is_git_busy(now));
        assert!(!seen.is_git_busy(now + Duration::from_secs(600)), "that git died");
    }
}
