//! Marks reloads, overrides and server starts on the dashboard's graphs and health timelines.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use super::axes::TimeAxis;
use crate::admin::dashboard::DashboardData;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::history::activity::{ActivityEvent, ActivitySubject};
use steerdns_core::observability::status::ClusterStatus;

/// Events of one kind in the same slot of the time axis share a mark, so that marks do not overlap.
const MAX_MARK_SLOTS: usize = 60;
/// How many events the tooltip of a mark lists.
const MAX_EVENTS_PER_TOOLTIP: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ChangeMarkKind {
    Start,
    Reload,
    Override,
}

impl ChangeMarkKind {
    /// A new Git commit counts as a reload.
    fn from_event(event: &ActivityEvent) -> ChangeMarkKind {
        match event.kind.as_str() {
            "start" => ChangeMarkKind::Start,
            "override" => ChangeMarkKind::Override,
            _ => ChangeMarkKind::Reload,
        }
    }

    /// Returns the name in the legend and in CSS classes.
    fn name(self) -> &'static str {
        ["start", "reload", "override"][self as usize]
    }

    /// Returns the SVG path of a square, triangle or diamond above the point (0, 0).
    fn symbol(self) -> &'static str {
        ["M-3.5-8h7v7h-7z", "M-5-9h10L0 0z", "M0-11l5 5.5L0 0l-5-5.5z"][self as usize]
    }
}

/// Returns whether an operator's override of `selector` applies to `node` of `cluster`, or without a node to
/// any part of `cluster`.
pub(in crate::admin::dashboard) fn is_override_of(
    selector: &NodeSelector,
    cluster: &ClusterStatus,
    node: Option<&str>,
) -> bool {
    if let NodeSelector::Address(address) = selector {
        let address = address.to_string();
        let mut owners = cluster.targets.iter().filter(|target| *target.address == *address);
        return owners.any(|target| node.is_none_or(|node| *target.node == *node));
    }
    let matches = |node: Option<&str>| {
        let names = [&*cluster.cluster, &*cluster.site];
        names.into_iter().any(|name| selector.matches_names(name, cluster.region.as_deref(), node))
    };
    matches(node)
        && (node.is_some()
            || selector.selects_entire_clusters()
            || cluster.nodes.iter().any(|status| matches(Some(&*status.node))))
}

/// Returns the reloads, overrides and server starts in the period of the graphs, oldest first. With `cluster`,
/// omits overrides that apply to other clusters, and with `node` also those that apply to other nodes.
fn select_events<'d>(
    data: &'d DashboardData,
    cluster: Option<&ClusterStatus>,
    node: Option<&str>,
) -> Vec<&'d ActivityEvent> {
    let axis = TimeAxis::from_view(&data.recorded.series);
    let period = axis.period_ms(0..axis.steps);
    let events = data.recorded.activity.iter().flat_map(|activity| activity.marks());
    let selected = events.filter(|event| {
        period.contains(&event.ms)
            && match (&event.subject, cluster) {
                (ActivitySubject::Override(selector), Some(cluster)) => {
                    is_override_of(selector, cluster, node)
                }
                _ => true,
            }
    });
    selected.collect()
}

/// With `cluster`, omits the overrides of other clusters.
pub(super) fn render_chart_marks(data: &DashboardData, cluster: Option<&ClusterStatus>) -> Html {
    let axis = TimeAxis::from_view(&data.recorded.series);
    let mut marks: BTreeMap<(usize, ChangeMarkKind), Vec<&ActivityEvent>> = BTreeMap::new();
    for event in select_events(data, cluster, None) {
        let slot = axis.step_at(event.ms) / axis.steps.div_ceil(MAX_MARK_SLOTS);
        marks.entry((slot, ChangeMarkKind::from_event(event))).or_default().push(event);
    }
    html! {
        @for ((_, kind), events) in &marks {
            svg class={ "graph-mark graph-" (kind.name()) } x=(axis.format_position(axis.step_at(events[0].ms) as f64 + 0.5)) {
                title {
                    @for (index, event) in events.iter().take(MAX_EVENTS_PER_TOOLTIP).enumerate() {
                        @if index > 0 { "\n" }
                        (axis.format_time((event.ms / 1000) as i64)) " " (event.message.replace('`', ""))
                    }
                    @if events.len() > MAX_EVENTS_PER_TOOLTIP { "\nand " (events.len() - MAX_EVENTS_PER_TOOLTIP) " more" }
                }
                line y2="100%" {}
                path d=(kind.symbol()) {}
            }
        }
    }
}

/// The strip is one SVG unit wide per step and `height` units high. An override's tick crosses it, and a
/// reload's stays above the bars.
pub(super) fn render_strip_ticks(
    data: &DashboardData,
    cluster: &ClusterStatus,
    node: Option<&str>,
    height: u32,
) -> Html {
    let axis = TimeAxis::from_view(&data.recorded.series);
    let events = select_events(data, Some(cluster), node);
    html! {
        @for (kind, length) in [(ChangeMarkKind::Reload, height / 4), (ChangeMarkKind::Override, height)] {
            @let of_kind = events.iter().filter(|event| ChangeMarkKind::from_event(event) == kind);
            @let steps = of_kind.map(|event| axis.step_at(event.ms)).collect::<BTreeSet<usize>>();
            @if !steps.is_empty() {
                @let ticks = steps.iter().map(|step| format!("M{step}.5 0v{length}")).collect::<Vec<String>>();
                path class={ "strip-ticks graph-" (kind.name()) } d=(ticks.concat()) { title { (kind.name()) } }
            }
        }
    }
}

pub(super) fn render_mark_legend() -> Html {
    html! {
        @for kind in [ChangeMarkKind::Reload, ChangeMarkKind::Override, ChangeMarkKind::Start] {
            li {
                svg class={ "graph-symbol graph-" (kind.name()) } viewBox="-6 -11 12 12" aria-hidden="true" { path d=(kind.symbol()) {} }
                (kind.name())
            }
        }
    }
}
