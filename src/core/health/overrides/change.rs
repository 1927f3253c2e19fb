//! Operator commands that set or clear overrides.

use super::{NodeSelector, RuntimeOverride};

/// An operator's change to the overrides.
#[derive(Clone, Debug, PartialEq)]
pub enum OverrideChange {
    /// Sets an override, replacing any with the same [`OverrideIdentity`].
    Set(RuntimeOverride),
    /// Clears the overrides with this target.
    Clear(NodeSelector, ClearScope),
}

/// Which overrides of a target to clear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClearScope {
    /// Overrides that apply only to this nameserver, except those that start after this Unix time, in milliseconds.
    Local(u64),
    /// The fleet override scheduled for this Unix time, in milliseconds. `None` selects the one that took
    /// effect immediately.
    Fleet(Option<u64>),
    /// Like `Fleet`, but also a local override.
    Starting(Option<u64>),
    /// All overrides of the target, except those that start after this Unix time, in milliseconds.
    StartedBy(u64),
    /// All overrides of the target.
    All,
}

/// The properties that identify an override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverrideIdentity<'o> {
    pub target: &'o NodeSelector,
    /// Whether the override applies to all nameservers of the fleet.
    pub is_fleet_wide: bool,
    /// The scheduled start, as Unix time in milliseconds. `None` if the override took effect immediately.
    pub start_unix_ms: Option<u64>,
}

impl OverrideChange {
    pub fn target(&self) -> &NodeSelector {
        match self {
            OverrideChange::Set(runtime) => &runtime.target,
            OverrideChange::Clear(target, _) => target,
        }
    }

    pub(crate) fn removes_override(&self, identity: OverrideIdentity<'_>) -> bool {
        match self {
            OverrideChange::Set(runtime) => runtime.identity() == identity,
            OverrideChange::Clear(target, scope) => identity.target == target && scope.includes(identity),
        }
    }
}

impl ClearScope {
    /// Does not compare which nodes the overrides select.
    pub fn includes(self, identity: OverrideIdentity<'_>) -> bool {
        match self {
            ClearScope::Local(unix_ms) => {
                !identity.is_fleet_wide && ClearScope::StartedBy(unix_ms).includes(identity)
            }
            ClearScope::Fleet(start_unix_ms) => {
                identity.is_fleet_wide && identity.start_unix_ms == start_unix_ms
            }
            ClearScope::Starting(start_unix_ms) => identity.start_unix_ms == start_unix_ms,
            ClearScope::StartedBy(unix_ms) => identity.start_unix_ms.is_none_or(|start| start <= unix_ms),
            ClearScope::All => true,
        }
    }

    /// Excludes the overrides that start after this Unix time, in milliseconds.
    pub fn started_by(self, unix_ms: u64) -> ClearScope {
        match self {
            ClearScope::Local(_) => ClearScope::Local(unix_ms),
            ClearScope::All => ClearScope::StartedBy(unix_ms),
            ClearScope::Fleet(_) | ClearScope::Starting(_) | ClearScope::StartedBy(_) => self,
        }
    }

    /// Returns whether clearing also ends a wait for manual failback.
    pub fn releases_failback(self) -> bool {
        matches!(self, ClearScope::StartedBy(_) | ClearScope::All)
    }
}
