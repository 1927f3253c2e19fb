//! Runs two closures in parallel.

use std::panic::resume_unwind;
use std::thread;

/// Runs `a` on a new thread and `b` on the current one, and returns both results. Used to halve the time of a
/// configuration load.
pub(crate) fn join<A: Send, B>(a: impl FnOnce() -> A + Send, b: impl FnOnce() -> B) -> (A, B) {
    thread::scope(|scope| {
        let a = scope.spawn(a);
        let b = b();
        (a.join().unwrap_or_else(|panic| resume_unwind(panic)), b)
    })
}
