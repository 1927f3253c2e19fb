//! Keeps DNS threads from reading their sockets while another process still answers on them.

use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use crate::process::threads::spawn_named;

/// Delays the threads that it spawns until it is opened. The default gate is already open.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartGate(Option<Arc<OnceLock<()>>>);

impl StartGate {
    pub(crate) fn new_closed() -> StartGate {
        StartGate(Some(Arc::default()))
    }

    /// Releases the waiting threads. Threads spawned later run immediately.
    pub(crate) fn open(&self) {
        if let Some(opened) = &self.0 {
            let _ = opened.set(());
        }
    }

    /// Spawns a thread with the given name that runs `body` once this gate is open. Panics if the OS cannot
    /// create the thread.
    pub(crate) fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
        let opened = self.0.clone();
        spawn_named(name, move || {
            if let Some(opened) = opened {
                opened.wait();
            }
            body();
        })
    }
}
