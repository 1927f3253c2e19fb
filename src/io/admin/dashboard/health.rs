//! Decides how the dashboard labels, sorts and filters a cluster or node, from its health and its load.

use std::collections::HashSet;

use maud::Html;

use super::format::format_percent;
use super::render_state;
use steerdns_core::authority::impact::displaced::DisplacementReason;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::ClusterStatus;

/// The lowest utilization that is displayed as more than 100%. Load balancing may fill a cluster exactly.
const OVERLOAD_UTILIZATION: f64 = 1.005;

/// A group of states by which clusters and nodes are counted and filtered. The most urgent sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "lowercase")]
pub(super) enum HealthCategory {
    /// Out of rotation because health checks fail.
    Down,
    /// Partially down, suspect, or healthy but not back in rotation.
    Degraded,
    /// Healthy, but with more load than it can carry.
    Overloaded,
    /// Partially or completely removed from rotation on purpose.
    Drained,
    /// Without a health check result yet.
    Pending,
    Healthy,
    /// Not used by any service.
    Unused,
}

impl HealthCategory {
    /// Returns the value in the `state` query parameter, which is also the label.
    pub(super) fn name(self) -> &'static str {
        self.into()
    }

    /// Returns whether an operator should look at a cluster or node in this category: it is down, degraded or
    /// overloaded.
    pub(super) fn needs_attention(self) -> bool {
        self <= HealthCategory::Overloaded
    }
}

#[derive(Clone, Copy)]
pub(super) struct HealthBadge {
    pub(super) category: HealthCategory,
    /// The name of the icon, which is also the CSS class that sets the color.
    pub(super) icon: &'static str,
    pub(super) label: &'static str,
}

impl HealthBadge {
    /// Shows an overload instead of `up` if `utilization` exceeds the capacity.
    pub(super) fn new(state: DisplayState, utilization: Option<ClusterUtilization>) -> HealthBadge {
        if let (DisplayState::Up, Some(label)) =
            (state, utilization.and_then(ClusterUtilization::overload_label))
        {
            return HealthBadge::overloaded(label);
        }
        let (category, icon) = match state {
            DisplayState::Up => (HealthCategory::Healthy, "up"),
            DisplayState::HeldUp | DisplayState::PartlyDown => (HealthCategory::Degraded, "partly"),
            DisplayState::Suspect => (HealthCategory::Degraded, "doubt"),
            DisplayState::Down => (HealthCategory::Down, "down"),
            DisplayState::PartlyOut => (HealthCategory::Drained, "partly"),
            DisplayState::Draining | DisplayState::Drained | DisplayState::TakenOut => {
                (HealthCategory::Drained, "drain")
            }
            DisplayState::Starting | DisplayState::Unknown => (HealthCategory::Pending, "unknown"),
            DisplayState::Unused => (HealthCategory::Unused, "unknown"),
        };
        HealthBadge { category, icon, label: state.display_name() }
    }

    /// A cluster whose nodes are all up counts as healthy only if it is also in rotation and within its
    /// capacity.
    pub(super) fn from_cluster(cluster: &ClusterStatus) -> HealthBadge {
        let degraded = |label| HealthBadge { category: HealthCategory::Degraded, icon: "partly", label };
        let down = |label| HealthBadge { category: HealthCategory::Down, icon: "down", label };
        let is_short =
            cluster.bypass.as_ref().is_some_and(|bypass| bypass.reasons.contains(&DisplacementReason::Short));
        match cluster.state {
            DisplayState::PartlyDown if cluster.failover.is_some() => down("out of rotation"),
            DisplayState::PartlyDown if is_short => down("below min_nodes"),
            DisplayState::PartlyOut if cluster.failover.is_some() => degraded("out of rotation"),
            DisplayState::Up if cluster.held_back_s.is_some() => degraded("awaiting failback"),
            DisplayState::Up if cluster.client_limit.is_some() => degraded("clients limited"),
            DisplayState::Up if cluster.failover.is_some() => degraded("out of rotation"),
            state @ (DisplayState::Up | DisplayState::PartlyOut) => {
                describe_overload(cluster).map_or(HealthBadge::new(state, None), HealthBadge::overloaded)
            }
            state => HealthBadge::new(state, None),
        }
    }

    fn overloaded(label: &'static str) -> HealthBadge {
        HealthBadge { category: HealthCategory::Overloaded, icon: "doubt", label }
    }

    pub(super) fn to_markup(self) -> Html {
        render_state(self.icon, self.label)
    }
}

/// A cluster that is taking its clients back counts as overloaded while this fraction of them is still away.
const NOTABLE_SHED_SHARE: f64 = 0.1;

/// Returns a label if the cluster or one of its nodes is above capacity, or would be without shedding.
pub(super) fn describe_overload(cluster: &ClusterStatus) -> Option<&'static str> {
    if let Some(label) =
        ClusterUtilization::from_cluster(cluster).and_then(ClusterUtilization::overload_label)
    {
        return Some(label);
    }
    if cluster.load.as_ref().is_some_and(|load| load.known && load.shed_share > 0.0 && !load.returning) {
        return Some("shedding load");
    }
    if cluster.load.as_ref().is_some_and(|load| load.known && load.shed_share >= NOTABLE_SHED_SHARE) {
        return Some("recovering from overload");
    }

    let targets = cluster.targets.iter().filter(|target| target.load >= Some(OVERLOAD_UTILIZATION));
    let overloaded: HashSet<&str> = targets.map(|target| &*target.node).collect();
    let has_overloaded_node = cluster.nodes_in_rotation().any(|node| overloaded.contains(&*node.node));
    has_overloaded_node.then_some("partially overloaded")
}

/// The load of a cluster or node as a fraction of its capacity. Above 1 it is overloaded.
#[derive(Clone, Copy)]
pub(super) enum ClusterUtilization {
    /// The nodes report their load.
    Reported(f64),
    /// No node reports its load. The value is estimated from clients and capacities.
    Estimated(f64),
    /// The nodes have stopped reporting their load.
    Expired,
    /// No node is up.
    NoCapacity,
}

impl ClusterUtilization {
    /// Returns `None` if there is neither a report nor a meaningful estimate.
    pub(super) fn from_cluster(cluster: &ClusterStatus) -> Option<ClusterUtilization> {
        let is_down = matches!(cluster.state, DisplayState::Down | DisplayState::Starting);
        if !is_down && let Some(fraction) = cluster.reported_load {
            return Some(ClusterUtilization::Reported(fraction));
        }

        let load = cluster.load.as_ref().filter(|load| load.known || !load.is_minor)?;
        Some(if is_down || load.capacity <= 0.0 {
            ClusterUtilization::NoCapacity
        } else if load.known {
            ClusterUtilization::Expired
        } else {
            ClusterUtilization::Estimated(load.assigned / load.capacity)
        })
    }

    /// Returns 0 if there is no load to show.
    pub(super) fn fraction(self) -> f64 {
        match self {
            ClusterUtilization::Reported(fraction) | ClusterUtilization::Estimated(fraction) => fraction,
            ClusterUtilization::Expired | ClusterUtilization::NoCapacity => 0.0,
        }
    }

    pub(super) fn is_overloaded(self) -> bool {
        self.fraction() >= OVERLOAD_UTILIZATION
    }

    fn overload_label(self) -> Option<&'static str> {
        match self {
            _ if !self.is_overloaded() => None,
            ClusterUtilization::Reported(_) => Some("overloaded"),
            _ => Some("may be overloaded"),
        }
    }

    /// Marks estimates as such. Returns a dash if there is no capacity.
    pub(super) fn to_label(self) -> String {
        match self {
            ClusterUtilization::Reported(fraction) => format!("{} used", format_percent(fraction)),
            ClusterUtilization::Estimated(fraction) => format!("~{:.0}% (estimated)", 100.0 * fraction),
            ClusterUtilization::Expired => "no load reports".into(),
            ClusterUtilization::NoCapacity => "–".into(),
        }
    }
}
