//! Says whose result decides a target's status.

use serde::{Deserialize, Serialize};

/// In order of precedence. The [state table](super::state_table) chooses among the sources up to `Handoff`, and the
/// [scheduler](super::scheduler) among the others. Those differ from `Probes` only if they change the status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VerdictSource {
    /// No nameserver can probe the target, so it follows the node's address in the other family.
    OtherFamily,
    /// The votes are split just after a failure, so the majority may be outdated.
    RecoveryVeto,
    Votes,
    /// Nobody votes, and the peers that probe the target have never seen it up.
    PeersStarting,
    /// This nameserver's vote is outdated, and the other voters have left.
    LastVotes,
    /// The probes are moving between nameservers, so the last status applies.
    Handoff,
    /// This nameserver is isolated, so the status from before that applies.
    Frozen,
    /// The target counts as up, because this nameserver's loss of the address family explains its failure.
    FamilyLost,
    /// A reload changed the check, which has no result yet.
    EarlierCheck,
    /// A new target counts as down until its first result, because its stream has stopped everywhere.
    StoppedStream,
    /// The status is from the state file, and no probe has confirmed it.
    Restored,
    /// This nameserver's own probes, with hold-down and partial failure.
    #[default]
    #[serde(other)]
    Probes,
}
