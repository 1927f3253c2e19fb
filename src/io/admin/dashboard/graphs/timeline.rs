//! Renders health timelines: strips that show the worst state of a cluster or node in each step of time.
//! Clusters come from the time series, and nodes from the outages in the history.

use std::cmp::Reverse;
use std::ops::Range;

use maud::{Html, html};

use super::axes::TimeAxis;
use super::marks::{render_mark_legend, render_strip_ticks};
use crate::admin::dashboard::DashboardData;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::ClusterStatus;

/// The height of a strip in SVG units.
const STRIP_HEIGHT: u32 = 16;
/// The maximum number of bars in a strip. Beyond that, neighboring steps are combined.
const MAX_BARS: usize = 48;
/// How many clusters have a strip below the main graph.
const MAX_FEATURED_CLUSTERS: usize = 4;
/// How many of the most recent problems the text alternative of a strip lists.
const MAX_DESCRIBED_BARS: usize = 3;

/// The health that a timeline shows for one step, from the least to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StripState {
    NoData,
    Up,
    PartlyOut,
    Degraded,
    OutOfRotation,
    Down,
}

impl StripState {
    /// `None` means that nothing was recorded.
    fn from_cluster_state(state: Option<DisplayState>) -> StripState {
        match state.unwrap_or_default() {
            DisplayState::Unknown | DisplayState::Unused | DisplayState::Starting => StripState::NoData,
            DisplayState::Up | DisplayState::Suspect => StripState::Up,
            DisplayState::PartlyOut => StripState::PartlyOut,
            DisplayState::PartlyDown | DisplayState::HeldUp => StripState::Degraded,
            DisplayState::Draining | DisplayState::Drained | DisplayState::TakenOut => {
                StripState::OutOfRotation
            }
            DisplayState::Down => StripState::Down,
        }
    }

    /// A cluster below `min_nodes` or awaiting failback is out of rotation although some of its nodes are up.
    fn with_rotation(self, is_out_of_rotation: bool) -> StripState {
        if is_out_of_rotation && self != StripState::NoData {
            self.max(StripState::OutOfRotation)
        } else {
            self
        }
    }

    /// Returns the label, the CSS color class, and the height of the bar. The height differs so that color is
    /// not the only indicator.
    fn appearance(self) -> (&'static str, &'static str, u32) {
        match self {
            StripState::NoData => ("no data", "graph-none", 1),
            StripState::Up => ("up", "graph-good", 5),
            StripState::PartlyOut => ("partially out of rotation", "graph-muted", 8),
            StripState::Degraded => ("partially down", "graph-warn", 8),
            StripState::OutOfRotation => ("out of rotation", "graph-muted", 12),
            StripState::Down => ("down", "graph-bad", 12),
        }
    }
}

/// Shows `cluster`, or else the clusters with the worst and most recent problems in the period, and the
/// legend for all timelines.
pub(super) fn render_timelines(data: &DashboardData, cluster: Option<&ClusterStatus>) -> Html {
    let shown = cluster.map_or_else(|| rank_affected_clusters(data), |cluster| vec![cluster]);
    let states = [
        StripState::Up,
        StripState::Degraded,
        StripState::Down,
        StripState::OutOfRotation,
        StripState::NoData,
    ];
    html! {
        div #graph-timelines {
            @for cluster in shown.iter().take(MAX_FEATURED_CLUSTERS) {
                div.strip-row {
                    a href=(data.params.cluster_url(&cluster.cluster)) title=(cluster.cluster) { (cluster.cluster) }
                    (render_cluster_timeline(data, &cluster.cluster, &[*cluster]))
                }
            }
            ul.graph-legend {
                li { b { "Health timelines" }
                    @if shown.len() > MAX_FEATURED_CLUSTERS { " (" (MAX_FEATURED_CLUSTERS) " of " (shown.len()) " affected clusters)" } }
                @for (label, color, _) in states.map(StripState::appearance) {
                    li { span class={ "graph-key " (color) } {} (label) }
                }
                (render_mark_legend())
            }
        }
    }
}

/// Shows the worst state among the `parts` of the cluster or site `name`, and the ticks of the first.
pub(in crate::admin::dashboard) fn render_cluster_timeline(
    data: &DashboardData,
    name: &str,
    parts: &[&ClusterStatus],
) -> Html {
    let mut states = vec![StripState::NoData; data.recorded.series.answers_per_s.len()];
    let mut current = StripState::NoData;
    for part in parts {
        for (worst, state) in states.iter_mut().zip(cluster_states(data, part)) {
            *worst = state.max(*worst);
        }
        let state = StripState::from_cluster_state(Some(part.state));
        current = current.max(state.with_rotation(part.failover.is_some()));
    }

    let ticks = parts.first().map_or_default(|part| render_strip_ticks(data, part, None, STRIP_HEIGHT));
    render_strip(data, name, &states, current, &ticks)
}

/// The node is partially down while only some of its addresses or health checks fail.
pub(in crate::admin::dashboard) fn render_node_timeline(
    data: &DashboardData,
    cluster: &ClusterStatus,
    node: &str,
) -> Html {
    let axis = TimeAxis::from_view(&data.recorded.series);
    let mut states = vec![StripState::NoData; axis.steps];
    if let Ok(activity) = &data.recorded.activity {
        let target_count = cluster.targets.iter().filter(|target| *target.node == *node).count();
        // The history lists only outages, so a node counts as up only while its cluster was being probed.
        for (step, cluster_state) in cluster_states(data, cluster).into_iter().enumerate() {
            let was_probed = target_count > 0 && cluster_state != StripState::NoData;
            if was_probed && activity.has_data_for(&axis.period_ms(step..step + 1)) {
                states[step] = StripState::Up;
            }
        }
        let outages = activity.node_outages(&cluster.cluster, node, &axis.period_ms(0..axis.steps));
        for (span, state) in combine_outages(&outages, target_count) {
            for worst in &mut states[axis.step_at(span.start)..=axis.step_at(span.end - 1)] {
                *worst = state.max(*worst);
            }
        }
    }

    let current = cluster.nodes.iter().find(|status| *status.node == *node).map(|status| status.state);
    let ticks = render_strip_ticks(data, cluster, Some(node), STRIP_HEIGHT);
    render_strip(data, node, &states, StripState::from_cluster_state(current), &ticks)
}

/// Returns the configured clusters that were not always up in the period of the graphs, ordered by their worst
/// state and then by how recent it was.
fn rank_affected_clusters(data: &DashboardData) -> Vec<&ClusterStatus> {
    let mut affected: Vec<((StripState, usize), &ClusterStatus)> = Vec::new();
    for cluster in &data.status.clusters {
        let worst = cluster_states(data, cluster).into_iter().zip(0_usize..).max();
        affected.extend(worst.filter(|(state, _)| *state > StripState::Up).map(|worst| (worst, cluster)));
    }
    affected.sort_by_key(|(worst, _)| Reverse(*worst));
    affected.into_iter().map(|(_, cluster)| cluster).collect()
}

/// Returns the worst recorded state in each step.
fn cluster_states(data: &DashboardData, cluster: &ClusterStatus) -> Vec<StripState> {
    match data.recorded.find_cluster(&cluster.cluster) {
        Some(series) => convert_states(&series.state, &series.out_of_rotation),
        None => vec![StripState::NoData; data.recorded.series.answers_per_s.len()],
    }
}

/// The last step is empty until its first sample, so it repeats the one before; otherwise an ongoing outage
/// would seem to have ended.
fn convert_states(recorded: &[Option<DisplayState>], out_of_rotation: &[Option<bool>]) -> Vec<StripState> {
    let mut states = Vec::new();
    for (state, is_out) in recorded.iter().zip(out_of_rotation) {
        states.push(StripState::from_cluster_state(*state).with_rotation(*is_out == Some(true)));
    }
    if let (Some(None), [.., previous, last]) = (recorded.last(), &mut states[..]) {
        *last = *previous;
    }
    states
}

/// Converts the `outages` of a node's targets into periods in which all `target_count` were down, or only
/// some. No period is empty.
fn combine_outages(outages: &[Range<u64>], target_count: usize) -> Vec<(Range<u64>, StripState)> {
    let mut edges: Vec<(u64, isize)> = Vec::new();
    for outage in outages.iter().filter(|outage| !outage.is_empty()) {
        edges.extend([(outage.start, 1), (outage.end, -1)]);
    }
    edges.sort_unstable();
    let mut periods = Vec::new();
    let mut down_count = 0_isize;
    for pair in edges.windows(2) {
        down_count += pair[0].1;
        if down_count > 0 && pair[0].0 < pair[1].0 {
            let state =
                if down_count >= target_count as isize { StripState::Down } else { StripState::Degraded };
            periods.push((pair[0].0..pair[1].0, state));
        }
    }
    periods
}

/// Merges consecutive steps with the same state, and returns each bar's range of steps. If there would be
/// more than [`MAX_BARS`], lowers the resolution and keeps the worse state, so that no outage disappears.
fn merge_into_bars(states: &[StripState]) -> Vec<(Range<usize>, StripState)> {
    let mut width = 1;
    loop {
        let mut bars: Vec<(Range<usize>, StripState)> = Vec::new();
        for (index, chunk) in states.chunks(width).enumerate() {
            let state = chunk.iter().copied().max().unwrap_or(StripState::NoData);
            let end = index * width + chunk.len();
            match bars.last_mut() {
                Some((steps, last)) if *last == state => steps.end = end,
                _ => bars.push((index * width..end, state)),
            }
        }
        if bars.len() <= MAX_BARS {
            return bars;
        }
        width *= 2;
    }
}

/// `states` has the health in each step. The strip has tooltips, a text alternative, and the `ticks` for reloads
/// and overrides.
fn render_strip(
    data: &DashboardData,
    name: &str,
    states: &[StripState],
    current: StripState,
    ticks: &Html,
) -> Html {
    let axis = TimeAxis::from_view(&data.recorded.series);
    let describe = |(steps, state): &(Range<usize>, StripState)| {
        let label = state.appearance().0;
        // The step in progress shows its worst state, which may be over.
        if steps.end == axis.steps && *state > current.max(StripState::Up) {
            return format!("{label} from {}, but not any more", axis.format_time(axis.secs_at(steps.start)));
        }
        format!("{label} from {}", axis.format_period(steps))
    };

    let mut bars = merge_into_bars(states);
    let problems: Vec<String> =
        bars.iter().rev().filter(|bar| bar.1 > StripState::Up).map(describe).collect();
    let summary = match problems.len() {
        0 if states.contains(&StripState::Up) => "no outages recorded".to_owned(),
        0 => "no data".to_owned(),
        1..=MAX_DESCRIBED_BARS => problems.join("; "),
        count => {
            format!("{}; {} earlier", problems[..MAX_DESCRIBED_BARS].join("; "), count - MAX_DESCRIBED_BARS)
        }
    };
    // Problems are drawn last, because their outline makes even a single step visible.
    bars.sort_by_key(|bar| bar.1);
    html! {
        svg.strip role="img" aria-label={ "Health of " (name) ": " (summary) }
            viewBox={ "0 0 " (axis.steps) " " (STRIP_HEIGHT) } preserveAspectRatio="none" {
            @for bar in &bars {
                @let (_, color, height) = bar.1.appearance();
                rect class=(color) x=(bar.0.start) y=(STRIP_HEIGHT - height) width=(bar.0.len()) height=(height) {
                    title { (describe(bar)) }
                }
            }
            (ticks)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_down_only_while_all_of_its_targets_are() {
        let expected =
            [(10..20, StripState::Degraded), (20..30, StripState::Down), (30..40, StripState::Degraded)];
        assert_eq!(combine_outages(&[20..40, 10..30], 2), expected);
        assert_eq!(
            combine_outages(&[10..20, 20..30], 2),
            [(10..20, StripState::Degraded), (20..30, StripState::Degraded)]
        );
    }

    #[test]
    fn outage_continues_in_a_step_that_has_just_started() {
        let down = Some(DisplayState::Down);
        assert_eq!(
            convert_states(&[down, None, down, None], &[Some(true), None, Some(true), None]),
            [StripState::Down, StripState::NoData, StripState::Down, StripState::Down]
        );
    }

    #[test]
    fn partially_down_cluster_is_shown_to_leave_rotation() {
        assert_eq!(
            convert_states(&[Some(DisplayState::PartlyDown); 2], &[Some(false), Some(true)]),
            [StripState::Degraded, StripState::OutOfRotation]
        );
    }

    #[test]
    fn flapping_limits_the_bars_without_hiding_an_outage() {
        let mut states = [StripState::Up, StripState::Degraded].repeat(180);
        states[201] = StripState::Down;
        let expected =
            [(0..200, StripState::Degraded), (200..202, StripState::Down), (202..360, StripState::Degraded)];
        assert_eq!(merge_into_bars(&states), expected);
    }
}
