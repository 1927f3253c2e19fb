//! The parts of the server status that say why `/readyz` fails.

use serde::{Deserialize, Serialize};

use super::ServerStatus;

/// An operator's request that routers and load balancers stop sending queries to this nameserver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    /// When the nameserver was withdrawn (RFC 3339).
    pub since: String,
    /// The operator's name.
    pub who: String,
    /// The operator's reason.
    pub why: String,
}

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
