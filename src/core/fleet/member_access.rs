//! How a periodic task reaches this server's [`LocalMember`].

use super::local::LocalMember;
use crate::base::time::CurrentTime;

/// Lends the member for one short operation at a time, so that a slow task does not delay heartbeats or votes.
pub trait MemberAccess {
    /// Returns `None` while this server is not in a fleet.
    fn with_member<T>(&mut self, operation: impl FnOnce(&mut LocalMember, CurrentTime) -> T) -> Option<T>;
}
