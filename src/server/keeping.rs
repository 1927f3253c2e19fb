//! The writer of the state directory.
//!
//! ```text
//! overrides, verdicts, serials, alerts … --the newest content of each file--> one thread --> the disk
//!                                                         ^------- again, until it succeeds --/
//! ```
//!
//! One thread writes these files, so that a slow disk delays nothing else. It repeats a failed write until it succeeds;
//! meanwhile [`Unwritten`](crate::server::stats::unwritten::Unwritten) lists the file, for `/status` and the alert
//! `StateUnwritten`.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::alerting::unix_now;
use super::requests::ENDING;
use crate::base::lock::lock_ignore_poison;
use crate::server::stats::Stats;

/// The pause after the first failed write, which doubles with each further failure; and the longest pause.
const AGAIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// Writes a file; the closure holds the content.
type Write = Box<dyn FnMut() -> Result<(), String> + Send>;
/// Called with the outcome of the first try.
type Done = Box<dyn FnOnce(&Result<(), String>) + Send>;

/// Hands files of the state directory to the thread that writes them.
pub(super) struct Keeper {
    files: Arc<Files>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Files {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    /// The files that are to be written, by name.
    files: BTreeMap<&'static str, File>,
    is_ending: bool,
    /// The thread has ended, and nothing is written any more.
    is_over: bool,
}

/// A file that is to be written.
struct File {
    write: Write,
    done: Vec<Done>,
    /// When the content was handed over.
    taken: Instant,
    due: Instant,
    /// The pause if the next try fails.
    pause: Duration,
}

impl Files {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        lock_ignore_poison(&self.waiting)
    }
}

impl std::fmt::Debug for Keeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keeper").finish_non_exhaustive()
    }
}

impl Keeper {
    /// Starts the thread with `start`, which chooses its name and priority.
    pub(super) fn start(
        stats: &Arc<Stats>,
        start: impl FnOnce(Box<dyn FnOnce() + Send>) -> Option<JoinHandle<()>>,
    ) -> Keeper {
        let files = Arc::<Files>::default();
        let (writing, stats) = (Arc::clone(&files), Arc::clone(stats));
        let thread = start(Box::new(move || run(&writing, &stats)));
        Keeper { files, thread: Mutex::new(thread) }
    }

    /// Has a file written, in place of older content that still waits.
    pub(super) fn keep(
        &self,
        file: &'static str,
        write: impl FnMut() -> Result<(), String> + Send + 'static,
    ) {
        self.hand_over(file, Box::new(write), None);
    }

    /// Has a file written, and calls `done` with the outcome of the first try.
    pub(super) fn keep_then(
        &self,
        file: &'static str,
        write: impl FnMut() -> Result<(), String> + Send + 'static,
        done: impl FnOnce(&Result<(), String>) + Send + 'static,
    ) {
        self.hand_over(file, Box::new(write), Some(Box::new(done)));
    }

    /// Has a file written, and waits for the first try.
    ///
    /// # Errors
    /// The first try failed; others follow.
    pub(super) fn wait(
        &self,
        file: &'static str,
        write: impl FnMut() -> Result<(), String> + Send + 'static,
    ) -> Result<(), String> {
        let (sender, outcome) = mpsc::sync_channel(1);
        self.keep_then(file, write, move |written| _ = sender.send(written.clone()));
        outcome.recv().unwrap_or_else(|_| Err(ENDING.into()))
    }

    fn hand_over(&self, file: &'static str, write: Write, done: Option<Done>) {
        let now = Instant::now();
        let mut waiting = self.files.lock();
        if waiting.is_over {
            drop(waiting);
            done.into_iter().for_each(|done| done(&Err(ENDING.into())));
            return;
        }
        // Callers that wait for the replaced content wait for the new one, which includes it.
        let earlier = waiting.files.remove(file).map(|earlier| earlier.done).unwrap_or_default();
        let done = earlier.into_iter().chain(done).collect();
        waiting.files.insert(file, File { write, done, taken: now, due: now, pause: AGAIN.0 });
        self.files.changed.notify_one();
    }

    /// Tries once more to write all files that wait, and ends the thread.
    pub(super) fn end(&self) {
        self.files.lock().is_ending = true;
        self.files.changed.notify_one();
        let thread = lock_ignore_poison(&self.thread).take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }
}

/// Marks the end of the thread, even by a panic, so that nothing waits for it.
struct Over<'f>(&'f Files);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        let mut waiting = self.0.lock();
        waiting.is_over = true;
        // Dropping the callbacks wakes callers that wait.
        waiting.files.clear();
    }
}

fn run(files: &Files, stats: &Stats) {
    let _over = Over(files);
    let mut waiting = files.lock();
    loop {
        let now = Instant::now();
        // An operator's command waits for its file, but not for the verdicts of thousands of nodes before it.
        let turn = |file: &File| (file.due.max(now), file.done.is_empty(), file.due);
        let next =
            waiting.files.iter().min_by_key(|(_, file)| turn(file)).map(|(name, file)| (*name, file.due));
        waiting = match next {
            None if waiting.is_ending => return,
            None => files.changed.wait(waiting).unwrap_or_else(PoisonError::into_inner),
            Some((_, due)) if due > now && !waiting.is_ending => {
                files.changed.wait_timeout(waiting, due - now).unwrap_or_else(PoisonError::into_inner).0
            }
            Some((name, _)) => {
                let Some(mut file) = waiting.files.remove(name) else { continue };
                drop(waiting);
                let is_written = write(name, &mut file, stats);
                let mut waiting = files.lock();
                if !is_written && !waiting.is_ending && !waiting.files.contains_key(name) {
                    file.due = Instant::now() + file.pause;
                    file.pause = (2 * file.pause).min(AGAIN.1);
                    waiting.files.insert(name, file);
                }
                waiting
            }
        };
    }
}

/// Writes a file, and calls back those who wait.
fn write(name: &'static str, file: &mut File, stats: &Stats) -> bool {
    let written = (file.write)();
    match &written {
        Ok(()) => {
            if stats.unwritten().written(name, file.taken) {
                tracing::info!("`{name}` is written again");
            }
        }
        Err(what) => {
            if stats.unwritten().failed(name, what, unix_now()) {
                tracing::error!(
                    "`{name}` cannot be written: {what}; the server keeps trying, and a restart would forget the changes"
                );
            }
        }
    }
    file.done.drain(..).for_each(|done| done(&written));
    written.is_ok()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::server::threads::named;

    fn keeper() -> (Arc<Stats>, Keeper) {
        let stats = Arc::new(Stats::new(Instant::now()));
        let keeper = Keeper::start(&stats, |body| Some(named("test", body)));
        (stats, keeper)
    }

    #[test]
    fn what_the_disk_does_not_take_is_tried_again_until_it_is_there() {
        let (stats, keeper) = keeper();
        let begun = Instant::now();
        let (mut failures, (tried, tries)) = (1, channel());
        let write = move || {
            failures -= 1;
            tried.send(()).unwrap();
            if failures >= 0 { Err("no space left".into()) } else { Ok(()) }
        };
        assert_eq!(keeper.wait("a.json", write), Err("no space left".into()));
        let faults = stats.unwritten().faults();
        assert_eq!((&*faults[0].file, &*faults[0].reason), ("a.json", "no space left"));
        assert!(stats.unwritten().lacks("a.json", begun));
        (0..2).for_each(|_| tries.recv().unwrap());
        keeper.end();
        assert!(stats.unwritten().faults().is_empty() && !stats.unwritten().lacks("a.json", begun));
    }

    #[test]
    fn a_file_that_somebody_waits_for_is_written_before_the_others() {
        let (_, keeper) = keeper();
        let ((busy, free), (wrote, written)) = (channel::<()>(), channel());
        let (started, begins) = channel();
        keeper.keep("slow.json", move || {
            started.send(()).unwrap();
            free.recv().map_err(|error| error.to_string())
        });
        begins.recv().unwrap();
        let write = |name: &'static str| {
            let wrote = wrote.clone();
            move || wrote.send(name).map_err(|error| error.to_string())
        };
        keeper.keep("alerts.json", write("alerts.json"));
        keeper.keep_then("overrides.json", write("overrides.json"), |_| ());
        keeper.keep("verdicts.json", write("verdicts.json"));
        busy.send(()).unwrap();
        keeper.end();
        assert_eq!(
            written.try_iter().collect::<Vec<_>>(),
            ["overrides.json", "alerts.json", "verdicts.json"]
        );
    }

    #[test]
    fn what_waits_is_replaced_by_what_is_newer_and_the_last_is_written_at_the_end() {
        let (_, keeper) = keeper();
        let (busy, free) = channel::<()>();
        keeper.keep("slow.json", move || free.recv().map_err(|error| error.to_string()));
        let (wrote, written) = channel();
        for number in 0..100 {
            let wrote = wrote.clone();
            keeper.keep("a.json", move || wrote.send(number).map_err(|error| error.to_string()));
        }
        busy.send(()).unwrap();
        keeper.end();
        let written: Vec<_> = written.try_iter().collect();
        assert!(written.last() == Some(&99) && written.len() <= 2, "{written:?}");
    }
}
