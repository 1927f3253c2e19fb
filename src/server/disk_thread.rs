//! Puts a time limit on disk operations, which can hang indefinitely on a cloud or network volume.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use crate::process::threads::spawn_named;

/// A write that takes longer counts as failed. Replacing a file takes two `fsync` calls, and a disk that needs a few
/// seconds for each still works.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs one operation at a time. An operation cannot be canceled, so one that has timed out may still succeed. Until
/// it ends, all others fail without running, and dropping this value blocks.
#[derive(Debug)]
pub(crate) struct DiskThread {
    operations: mpsc::Sender<Box<dyn FnOnce() + Send>>,
    is_busy: Arc<AtomicBool>,
}

impl DiskThread {
    /// The thread inherits the caller's priority.
    pub(crate) fn start() -> DiskThread {
        let (operations, queue) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        spawn_named("disk", move || queue.into_iter().for_each(|operation| operation()));
        DiskThread { operations, is_busy: Arc::default() }
    }

    pub(crate) fn run<T: Send + 'static>(
        &mut self,
        timeout: Duration,
        operation: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.ensure_idle()?;
        self.is_busy.store(true, Ordering::Release);

        let (result_tx, result_rx) = mpsc::channel();
        let is_busy = Arc::clone(&self.is_busy);
        let _ = self.operations.send(Box::new(move || {
            let result = operation();
            is_busy.store(false, Ordering::Release);
            let _ = result_tx.send(result);
        }));

        match result_rx.recv_timeout(timeout) {
            Ok(result) => result,
            Err(RecvTimeoutError::Timeout) => Err(timeout_error()),
            Err(RecvTimeoutError::Disconnected) => {
                Err(io::Error::other("the disk thread crashed; this is a bug"))
            }
        }
    }

    /// Fails while an operation that has timed out is still running.
    pub(crate) fn ensure_idle(&self) -> io::Result<()> {
        if self.is_busy.load(Ordering::Acquire) { Err(timeout_error()) } else { Ok(()) }
    }

    pub(crate) fn wait_until_idle(&self) {
        let (done_tx, done_rx) = mpsc::channel::<()>();
        let _ = self.operations.send(Box::new(move || drop(done_tx)));
        let _ = done_rx.recv();
    }
}

impl Drop for DiskThread {
    /// A late write must not replace a file of the process that takes the state directory over.
    fn drop(&mut self) {
        self.wait_until_idle();
    }
}

pub(crate) fn timeout_error() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the disk is not responding")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_queues_up_behind_an_operation_that_hangs() {
        let mut disk = DiskThread::start();
        let (unblock_tx, unblock_rx) = mpsc::channel::<()>();
        let hung = disk.run(Duration::ZERO, move || Ok(unblock_rx.recv()));
        assert_eq!(hung.unwrap_err().kind(), io::ErrorKind::TimedOut);

        let (ran_tx, ran_rx) = mpsc::channel();
        assert!(disk.run(Duration::MAX, move || Ok(ran_tx.send(()))).is_err());

        drop(unblock_tx);
        disk.wait_until_idle();
        assert_eq!(disk.run(Duration::MAX, || Ok(7)).unwrap(), 7);
        assert!(ran_rx.recv().is_err());
    }
}
