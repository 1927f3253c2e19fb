//! Writes the files in the state directory on a background thread.
//!
//! ```text
//! overrides, verdicts, serials, alerts … --latest content of each file--> one thread --> disk
//!                                                                  ^---- retry until it succeeds --/
//! ```
//!
//! A single thread writes these files, so a slow disk delays nothing else. It retries a write that fails or times
//! out until it succeeds. In the meantime, [`WriteErrorTracker`](crate::stats::write_errors::WriteErrorTracker)
//! lists the file for `/status` and the `StateUnwritten` alert.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::disk_thread::{DiskThread, WRITE_TIMEOUT, timeout_error};
use crate::error::SHUTTING_DOWN;
use crate::stats::ServerStats;
use crate::write_permit::WritePermit;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_io::admin::error::AdminError;
use steerdns_io::clock::unix_now;

/// Initial and maximum delay before retrying a failed write. The delay doubles after each failure.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// Writes one file, given the state directory. The closure owns the content.
type WriteFn = Arc<Mutex<dyn FnMut(&Path) -> io::Result<()> + Send>>;
/// Called with the result of the first write attempt.
type WriteCallback = Box<dyn FnOnce(&Result<(), String>) + Send>;

/// Queues state files for the writer thread.
#[derive(derive_more::Debug)]
#[debug("StateWriter")]
pub(crate) struct StateWriter {
    queue: Arc<WriteQueue>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Guards the writes that [`StateWriter::shutdown`] does not wait for.
    pub(crate) permit: Arc<WritePermit>,
}

/// Reports the first attempt at a queued write. Dropping it does not cancel the write.
#[derive(Debug)]
pub(crate) struct WriteHandle(oneshot::Receiver<Result<(), String>>);

impl WriteHandle {
    pub(crate) async fn wait(self) -> Result<(), String> {
        self.0.await.unwrap_or_else(|_| Err(SHUTTING_DOWN.into()))
    }
}

#[derive(Default)]
struct WriteQueue {
    state: Mutex<WriteQueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct WriteQueueState {
    /// Pending writes, by file name.
    pending: BTreeMap<&'static str, PendingWrite>,
    /// Whether the last attempt timed out.
    is_stalled: bool,
    is_shutting_down: bool,
    /// Whether the thread has exited, so that nothing will be written anymore.
    has_exited: bool,
}

struct PendingWrite {
    write: WriteFn,
    callbacks: Vec<WriteCallback>,
    queued_at: Instant,
    due: Instant,
    /// The delay to apply if the next attempt fails.
    retry_delay: Duration,
}

impl WriteQueue {
    fn lock(&self) -> MutexGuard<'_, WriteQueueState> {
        lock_ignore_poison(&self.state)
    }
}

impl StateWriter {
    /// `spawn` chooses the writer thread's name and priority.
    pub(crate) fn start(
        state_dir: &Path,
        stats: &Arc<ServerStats>,
        spawn: impl FnOnce(Box<dyn FnOnce() + Send>) -> Option<JoinHandle<()>>,
    ) -> StateWriter {
        StateWriter::start_with_timeout(state_dir, stats, WRITE_TIMEOUT, spawn)
    }

    pub(crate) fn start_with_timeout(
        state_dir: &Path,
        stats: &Arc<ServerStats>,
        timeout: Duration,
        spawn: impl FnOnce(Box<dyn FnOnce() + Send>) -> Option<JoinHandle<()>>,
    ) -> StateWriter {
        let queue = Arc::<WriteQueue>::default();
        let thread_queue = Arc::clone(&queue);
        let state_dir = Arc::<Path>::from(state_dir);
        let stats = Arc::clone(stats);
        let thread = spawn(Box::new(move || run_writer(&thread_queue, &state_dir, timeout, &stats)));
        StateWriter { queue, thread: Mutex::new(thread), permit: Arc::default() }
    }

    /// `write` replaces any older write of `file` that is still pending.
    pub(crate) fn enqueue(
        &self,
        file: &'static str,
        write: impl FnMut(&Path) -> io::Result<()> + Send + 'static,
    ) {
        self.push_write(file, Arc::new(Mutex::new(write)), None);
    }

    /// Calls `callback` with the result of the first attempt.
    pub(crate) fn enqueue_with_callback(
        &self,
        file: &'static str,
        write: impl FnMut(&Path) -> io::Result<()> + Send + 'static,
        callback: impl FnOnce(&Result<(), String>) + Send + 'static,
    ) {
        self.push_write(file, Arc::new(Mutex::new(write)), Some(Box::new(callback)));
    }

    pub(crate) fn enqueue_with_handle(
        &self,
        file: &'static str,
        write: impl FnMut(&Path) -> io::Result<()> + Send + 'static,
    ) -> WriteHandle {
        let (sender, receiver) = oneshot::channel();
        self.enqueue_with_callback(file, write, move |result| _ = sender.send(result.clone()));
        WriteHandle(receiver)
    }

    /// Blocks until the first attempt completes, and returns its result. A failed write is still retried.
    pub(crate) fn write_blocking(
        &self,
        file: &'static str,
        write: impl FnMut(&Path) -> io::Result<()> + Send + 'static,
    ) -> Result<(), String> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.enqueue_with_callback(file, write, move |result| _ = sender.send(result.clone()));
        receiver.recv().unwrap_or_else(|_| Err(SHUTTING_DOWN.into()))
    }

    fn push_write(&self, file: &'static str, write: WriteFn, callback: Option<WriteCallback>) {
        let now = Instant::now();
        let mut state = self.queue.lock();
        if state.has_exited {
            drop(state);
            callback.into_iter().for_each(|callback| callback(&Err(SHUTTING_DOWN.into())));
            return;
        }
        // Callers waiting for the replaced content now wait for the new content, which supersedes it.
        let previous = state.pending.remove(file);
        // A file that keeps changing must not lose its turn on a slow disk.
        let due = previous.as_ref().map_or(now, |previous| previous.due.min(now));
        let callbacks =
            previous.into_iter().flat_map(|previous| previous.callbacks).chain(callback).collect();
        state.pending.insert(
            file,
            PendingWrite { write, callbacks, queued_at: now, due, retry_delay: RETRY_BACKOFF.0 },
        );
        self.queue.changed.notify_one();
    }

    /// Rejects an `action` that would hang with the disk. A disk that merely fails its writes passes.
    pub(crate) fn ensure_responding(&self, action: &str) -> Result<(), AdminError> {
        if self.queue.lock().is_stalled {
            return Err(AdminError::storage(format!("cannot {action}: {}", timeout_error())));
        }
        Ok(())
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.queue.lock().has_exited
    }

    /// Makes one last attempt at all pending writes, and waits for the writer thread to exit.
    pub(crate) fn shutdown(&self) {
        self.queue.lock().is_shutting_down = true;
        self.queue.changed.notify_one();
        let thread = lock_ignore_poison(&self.thread).take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }
}

/// Marks the writer thread as exited, even after a panic, so that nothing waits for it.
struct WriterExitGuard<'f>(&'f WriteQueue);

impl Drop for WriterExitGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.has_exited = true;
        // Dropping the callbacks wakes any blocked callers.
        state.pending.clear();
    }
}

/// Performs the queued writes and retries failed ones with backoff, until shutdown.
fn run_writer(queue: &WriteQueue, state_dir: &Arc<Path>, timeout: Duration, stats: &ServerStats) {
    let _exit_guard = WriterExitGuard(queue);
    let mut disk = DiskThread::start();
    let mut state = queue.lock();
    loop {
        let now = Instant::now();
        // Files with a waiting caller go first, so that an operator's command does not wait for the verdicts
        // of thousands of nodes.
        let priority = |file: &PendingWrite| (file.due.max(now), file.callbacks.is_empty(), file.due);
        let next =
            state.pending.iter().min_by_key(|(_, file)| priority(file)).map(|(name, file)| (*name, file.due));
        state = match next {
            None if state.is_shutting_down => return,
            None => queue.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            Some((_, due)) if due > now && !state.is_shutting_down => {
                queue.changed.wait_timeout(state, due - now).unwrap_or_else(PoisonError::into_inner).0
            }
            Some((name, _)) => {
                let Some(mut file) = state.pending.remove(name) else { continue };
                let is_last_attempt = state.is_shutting_down;
                drop(state);

                if is_last_attempt {
                    disk.wait_until_idle();
                }
                let write = Arc::clone(&file.write);
                let state_dir = Arc::clone(state_dir);
                let attempt = disk.run(timeout, move || {
                    Ok(write.lock().unwrap_or_else(PoisonError::into_inner)(&state_dir))
                });
                queue.lock().is_stalled = attempt.is_err();
                let result = attempt.and_then(|written| written).map_err(|error| error.to_string());
                report_attempt(name, &mut file, &result, stats);

                let mut state = queue.lock();
                if result.is_err() && !is_last_attempt && !state.pending.contains_key(name) {
                    file.due = Instant::now() + file.retry_delay;
                    file.retry_delay = (2 * file.retry_delay).min(RETRY_BACKOFF.1);
                    state.pending.insert(name, file);
                }
                state
            }
        };
    }
}

/// Records the result in `stats`, and passes it to the waiting callbacks.
fn report_attempt(
    name: &'static str,
    file: &mut PendingWrite,
    result: &Result<(), String>,
    stats: &ServerStats,
) {
    match result {
        Ok(()) => {
            if stats.state.write_errors.record_success(name, file.queued_at) {
                tracing::info!("wrote `{name}` successfully after earlier failures");
            }
        }
        Err(error) => {
            if stats.state.write_errors.record_failure(name, error, unix_now()) {
                tracing::error!(
                    "failed to write `{name}`: {error}; unsaved changes will be lost if the server restarts \
                     before a retry succeeds"
                );
            }
        }
    }
    file.callbacks.drain(..).for_each(|callback| callback(result));
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::process::threads::spawn_named;

    fn start_test_writer() -> (Arc<ServerStats>, StateWriter) {
        let stats = Arc::new(ServerStats::new(Instant::now()));
        let writer = StateWriter::start_with_timeout(Path::new(""), &stats, Duration::MAX, |body| {
            Some(spawn_named("test", body))
        });
        (stats, writer)
    }

    #[test]
    fn writes_fail_while_the_disk_hangs_and_the_newest_content_is_saved_afterward() {
        let stats = Arc::new(ServerStats::new(Instant::now()));
        let writer = StateWriter::start_with_timeout(Path::new(""), &stats, Duration::ZERO, |body| {
            Some(spawn_named("test", body))
        });
        let (unblock_tx, unblock_rx) = channel::<()>();
        let hung = writer.write_blocking("a.json", move |_| unblock_rx.recv().or(Ok(())));
        assert!(hung.is_err() && writer.ensure_responding("test").is_err());

        let (written_tx, written_rx) = channel();
        for number in 0..100 {
            let written_tx = written_tx.clone();
            let write = move |_: &Path| written_tx.send(number).map_err(io::Error::other);
            assert_eq!(writer.write_blocking("b.json", write), hung);
        }
        assert_eq!(stats.state.write_errors.faults().len(), 2);

        drop(unblock_tx);
        writer.shutdown();
        assert_eq!(written_rx.try_recv(), Ok(99));
    }

    #[test]
    fn slow_write_raises_no_fault_and_counts_as_saved_only_once_it_has_ended() {
        let (stats, writer) = start_test_writer();
        let errors = &stats.state.write_errors;
        writer.write_blocking("a.json", |_| Ok(())).unwrap();

        let changed_at = Instant::now();
        let (unblock_tx, unblock_rx) = channel::<()>();
        writer.enqueue("a.json", move |_| unblock_rx.recv().or(Ok(())));
        assert!(errors.faults().is_empty() && errors.is_change_unsaved("a.json", changed_at));

        drop(unblock_tx);
        writer.shutdown();
        assert!(errors.faults().is_empty() && !errors.is_change_unsaved("a.json", changed_at));
    }

    #[test]
    fn failed_write_is_retried_until_it_succeeds() {
        let (stats, writer) = start_test_writer();
        let started_at = Instant::now();
        let (mut failures, (attempt_tx, attempt_rx)) = (1, channel());
        let write = move |_: &Path| {
            failures -= 1;
            attempt_tx.send(()).unwrap();
            if failures >= 0 { Err(io::Error::other("no space left")) } else { Ok(()) }
        };
        assert_eq!(writer.write_blocking("a.json", write), Err("no space left".into()));
        let faults = stats.state.write_errors.faults();
        assert_eq!((&*faults[0].file, &*faults[0].reason), ("a.json", "no space left"));
        assert!(stats.state.write_errors.is_change_unsaved("a.json", started_at));
        (0..2).for_each(|_| attempt_rx.recv().unwrap());
        writer.shutdown();
        assert!(
            stats.state.write_errors.faults().is_empty()
                && !stats.state.write_errors.is_change_unsaved("a.json", started_at)
        );
    }

    #[test]
    fn file_with_a_waiting_caller_is_written_first() {
        let (_, writer) = start_test_writer();
        let ((unblock_tx, unblock_rx), (written_tx, written_rx)) = (channel::<()>(), channel());
        let (started_tx, started_rx) = channel();
        writer.enqueue("slow.json", move |_| {
            started_tx.send(()).unwrap();
            unblock_rx.recv().map_err(io::Error::other)
        });
        started_rx.recv().unwrap();
        let write = |name: &'static str| {
            let written_tx = written_tx.clone();
            move |_: &Path| written_tx.send(name).map_err(io::Error::other)
        };
        writer.enqueue("alerts.json", write("alerts.json"));
        writer.enqueue_with_callback("overrides.json", write("overrides.json"), |_| ());
        writer.enqueue("verdicts.json", write("verdicts.json"));
        unblock_tx.send(()).unwrap();
        writer.shutdown();
        assert_eq!(
            written_rx.try_iter().collect::<Vec<_>>(),
            ["overrides.json", "alerts.json", "verdicts.json"]
        );
    }

    #[test]
    fn newer_content_replaces_pending_writes_and_is_flushed_on_shutdown() {
        let (_, writer) = start_test_writer();
        let (unblock_tx, unblock_rx) = channel::<()>();
        writer.enqueue("slow.json", move |_| unblock_rx.recv().map_err(io::Error::other));
        let (written_tx, written_rx) = channel();
        for number in 0..100 {
            let written_tx = written_tx.clone();
            writer.enqueue("a.json", move |_| written_tx.send(number).map_err(io::Error::other));
        }
        unblock_tx.send(()).unwrap();
        writer.shutdown();
        let values: Vec<_> = written_rx.try_iter().collect();
        assert!(values.last() == Some(&99) && values.len() <= 2, "{values:?}");
    }
}
