//! Lets a handover end the writes to the state directory by threads that nothing else waits for.

use std::sync::{PoisonError, RwLock};

/// The permission of detached threads, such as those that cache routing maps, to write the state directory.
#[derive(Debug, Default)]
pub(crate) struct WritePermit {
    is_revoked: RwLock<bool>,
}

impl WritePermit {
    /// Returns `None` without running `write` if the directory has been released to another process.
    pub(crate) fn run<T>(&self, write: impl FnOnce() -> T) -> Option<T> {
        let is_revoked = self.is_revoked.read().unwrap_or_else(PoisonError::into_inner);
        (!*is_revoked).then(write)
    }

    /// Waits for the writes in progress, and prevents all later ones, so that another process can take the
    /// directory over.
    pub(crate) fn revoke(&self) {
        *self.is_revoked.write().unwrap_or_else(PoisonError::into_inner) = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_written_after_the_permit_is_revoked() {
        let permit = WritePermit::default();
        assert_eq!(permit.run(|| permit.is_revoked.try_write().is_err()), Some(true));
        permit.revoke();
        assert_eq!(permit.run(|| true), None);
    }
}
