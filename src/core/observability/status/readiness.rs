//! The parts of the server status that say why `/readyz` fails.

use super::ServerStatus;
use crate::observability::alert::condition::withdrawal::Withdrawal;

impl ServerStatus {
    /// Returns a line that says why `/readyz` fails, if the server is shutting down or an operator has
    /// withdrawn it from its routers and load balancers.
    pub fn describe_unreadiness(&self) -> Option<String> {
        if self.shutting_down {
            return Some("Not ready: shutting down".into());
        }
        let Withdrawal { since, who, why } = self.withdrawn.as_ref()?;
        Some(format!(
            "Not ready: withdrawn by {who} at {since} ({why}); run `steerdns announce` to undo this"
        ))
    }
}
