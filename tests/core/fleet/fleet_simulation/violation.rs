//! The names of the invariants, and the violations that are known but not yet fixed.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Invariant {
    NoDenial,
    SerialRises,
    ProblemShown,
    AgreementIsTrue,
    MembersConverge,
    ChangesHold,
    AgreementShown,
    RecordsHold,
    OutageNotified,
    IncidentsResolved,
    AlertsCleared,
    FailOpenKeepsNodes,
    WorkingNodesStay,
    OverrideFollowsMachine,
    OverrideSurvivesDelisting,
    OutageIsNotScaling,
    ScalingDoesNotPage,
    EvictionWaitsForCaches,
    EvictionRunsOnce,
    NodesMatchList,
    OverrideEndsWithMachine,
    SiteOutageNotified,
    ClientsEvicted,
}

/// The invariants that some seeds still violate, each with one such seed. New events change what every seed does,
/// so they require new examples.
pub(super) const KNOWN_VIOLATIONS: &[(Invariant, u64)] = &[
    // A new process returns a delisted machine before it first assesses evictions, and then trusts an older claim.
    (Invariant::ClientsEvicted, 63),
    // The causes of the others are unknown.
    (Invariant::IncidentsResolved, 132),
    (Invariant::AgreementShown, 612),
    (Invariant::OutageIsNotScaling, 659),
    (Invariant::EvictionRunsOnce, 917),
];

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) invariant: Invariant,
    pub(super) detail: String,
}

pub(super) type InvariantResult = Result<(), Violation>;

impl Invariant {
    pub(super) fn violated(self, detail: String) -> InvariantResult {
        Err(Violation { invariant: self, detail })
    }
}
