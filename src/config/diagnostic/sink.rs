//! The list of diagnostics that all tables and values of a document report to.

use std::cell::RefCell;

use super::Diagnostic;

/// Collects diagnostics through a shared reference, in the order in which they are reported.
#[derive(Default)]
pub(crate) struct DiagnosticSink(RefCell<Vec<Diagnostic>>);

impl DiagnosticSink {
    pub(crate) fn push(&self, diagnostic: Diagnostic) {
        self.0.borrow_mut().push(diagnostic);
    }

    pub(crate) fn extend(&self, diagnostics: impl IntoIterator<Item = Diagnostic>) {
        diagnostics.into_iter().for_each(|diagnostic| self.push(diagnostic));
    }

    pub(crate) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Passes the diagnostics from the index `start` onward to `visit`, which must not report any.
    pub(crate) fn visit_from<T>(&self, start: usize, visit: impl FnOnce(&mut [Diagnostic]) -> T) -> T {
        visit(&mut self.0.borrow_mut()[start..])
    }

    /// Runs `read`, and returns what it reports instead of keeping it.
    pub(crate) fn capture<T>(&self, read: impl FnOnce() -> T) -> (T, Vec<Diagnostic>) {
        let start = self.len();
        let result = read();
        (result, self.0.borrow_mut().split_off(start))
    }
}
