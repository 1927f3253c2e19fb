//! Renders the world map: which cluster serves which locations, the state of each cluster, and where queries
//! come from.

use maud::{Markup, html};

use super::clusters::{ClusterUtilization, state_icon};
use super::format::{format_number, format_percent, strip_trailing_dot};
use super::{DashboardData, render_heading};
use steerdns_core::authority::impact::coverage_map::{AreaCoverage, CellOwner, ClusterCoverage, CoverageMap};
use steerdns_core::observability::status::{ClusterStatus, ServerStatus};
use steerdns_core::topology::geo::grid::grid_position;
use steerdns_core::topology::geo::location::GeoPoint;

/// The width of a grid cell in SVG units.
const CELL_SIZE: f64 = 10.0;
/// The range of grid rows that is drawn, which excludes the Arctic ice.
const FIRST_ROW: f64 = 4.0;
const ROW_COUNT: f64 = 90.0;
/// The number of hues for service areas. Neighbors get different hues as long as there are enough.
const HUE_COUNT: usize = 12;
/// The approximate width and height of a character in a label.
const CHAR_SIZE: [f64; 2] = [16.0, 26.0];
/// The radius of a cluster's marker.
const MARKER_RADIUS: f64 = 15.0;
/// The marker radius of a cluster that is down, which is larger so that it stands out.
const DOWN_MARKER_RADIUS: f64 = 22.0;
/// How many passes are made to move overlapping markers apart.
const SEPARATION_PASSES: usize = 30;
/// How many countries are listed as query sources.
const MAX_LISTED_COUNTRIES: usize = 12;

/// Renders the dashboard section with the world map of which cluster serves each area: a selector for one of
/// `services`, the map, and its text version.
pub(super) fn render_map_section(data: &DashboardData, services: &[&str]) -> Markup {
    let title = "Routing map";
    let map = match &data.map {
        Ok(map) => map,
        Err(message) => {
            return html! { (render_heading(title, "/map")) (render_service_selector(services, data.params.get("map"))) p.refused { (message) } };
        }
    };
    let json_url = format!("/map?name={}&type={}", strip_trailing_dot(&map.service), map.family);
    html! {
        (render_heading(title, &json_url))
        (render_service_selector(services, &format!("{} {}", map.service, map.family)))
        figure {
            (render_svg(map, &data.status))
            figcaption {
                "Each area has the color of the cluster that serves most of its clients. "
                @if map.unanswered + map.dead > 0.0 { "Red dashes mark areas where clients get no answer or are sent to nodes that are down. " }
                @if data.status.clusters.iter().any(|cluster| matches!(ClusterUtilization::from_cluster(cluster), Some(ClusterUtilization::Reported(_)))) {
                    "The ring around a cluster shows its utilization. "
                }
                @if map.queries > 0 { "Circles show query sources in the last 15 minutes (sample size: " (format_number(map.queries)) ")." }
            }
        }
        details {
            summary { "Show as text" }
            (render_text_summary(map))
        }
    }
}

/// Renders the dashboard form that selects the service and record type shown on the world map. `selected` may
/// be missing from `services`, because a service may have been renamed.
fn render_service_selector(services: &[&str], selected: &str) -> Markup {
    let choices =
        || services.iter().flat_map(|service| ["A", "AAAA"].map(|family| format!("{service} {family}")));
    html! {
        form.inline method="get" action="/#map" {
            label { "Service" select name="map" {
                @if !choices().any(|choice| choice == selected) { option value="" selected disabled { "Select a service" } }
                @for choice in choices() {
                    option value=(choice) selected[choice == selected] { (choice.replacen(". ", " ", 1)) }
                }
            } }
            button { "Show" }
        }
    }
}

/// Renders the text version of the dashboard's world map: the countries that each cluster serves, and where
/// queries come from.
fn render_text_summary(map: &CoverageMap) -> Markup {
    let is_main_cluster = |part: &AreaCoverage, cluster: &str| {
        part.by.first().is_some_and(|(by, _)| by.as_deref() == Some(cluster)) && part.country.is_some()
    };
    let countries_served = |cluster: &str| {
        let countries = map.countries.iter().filter(|part| is_main_cluster(part, cluster));
        countries.filter_map(|part| part.country.as_deref()).collect::<Vec<_>>().join(" ")
    };
    let sources = map.countries.iter().filter(|part| part.queries > 0).take(MAX_LISTED_COUNTRIES);
    let share = |part: &AreaCoverage| format_percent(part.queries as f64 / map.queries.max(1) as f64);
    html! {
        @if map.queries > 0 {
            p { "Top query sources: " @for (index, part) in sources.enumerate() {
                @if index > 0 { ", " } (part.country.as_deref().unwrap_or("unknown location")) " " (share(part))
            } "." }
        }
        dl { @for served_by in &map.clusters {
            dt { (served_by.cluster) } dd { (format_percent(served_by.clients)) " of clients: " (countries_served(&served_by.cluster)) }
        } }
    }
}

/// A cluster's marker on the map.
struct MapMarker<'m> {
    key: &'m str,
    position: (f64, f64),
    icon: &'static str,
    state_label: &'static str,
    utilization: Option<ClusterUtilization>,
    hue: usize,
}

impl MapMarker<'_> {
    /// Returns the radius of a cluster's marker on the dashboard's world map. A cluster that is down has a
    /// different radius.
    fn radius(&self) -> f64 {
        if self.icon == "down" { DOWN_MARKER_RADIUS } else { MARKER_RADIUS }
    }
}

/// The position and text anchor of a cluster's label. The anchor is needed because character widths vary
/// between browsers.
struct LabelPosition {
    x: f64,
    y: f64,
    anchor: &'static str,
}

/// Renders the dashboard's world map as SVG: land colored by the cluster that serves it, circles for query
/// sources, and a marker with each cluster's health.
fn render_svg(map: &CoverageMap, status: &ServerStatus) -> Markup {
    let markers = build_markers(map, status);
    let labels = layout_labels(&markers);
    let (width, height) = (180.0 * CELL_SIZE, ROW_COUNT * CELL_SIZE);
    let client_share =
        |index: usize| map.clusters.get(index).map_or(0.0, |client_share| client_share.clients);
    html! {
        svg.world viewBox={ "0 " (FIRST_ROW * CELL_SIZE) " " (width) " " (height) } role="group" aria-label="World map of clusters and the areas they serve" {
            path.land.unknown d=(land_path(map, CellOwner::Unknown)) {}
            path.land.nobody d=(land_path(map, CellOwner::Unserved)) {}
            @for (index, marker) in markers.iter().enumerate() {
                a.territory href={ "#cluster-" (marker.key) } {
                    title { (marker.key) ": " (marker.state_label) ", serves " (format_percent(client_share(index))) " of clients" @if let Some(utilization @ (ClusterUtilization::Reported(_) | ClusterUtilization::Estimated(_))) = marker.utilization { ", " (utilization.to_label()) } }
                    path class={ "land hue" (marker.hue) } d=(land_path(map, CellOwner::Cluster(index))) {}
                    circle.reach cx=(marker.position.0) cy=(marker.position.1) r=(2.0 * MARKER_RADIUS) {}
                }
            }
            g.queries {
                @for part in map.places.iter().filter(|part| part.queries > 0) {
                    @if let Some((x, y)) = part.at.and_then(|[lat, lon]| GeoPoint::new(lat, lon)).map(project_point) {
                        circle cx=(x) cy=(y) r=(format!("{:.0}", 7.0 + 45.0 * (part.queries as f64 / map.queries as f64).sqrt())) {}
                    }
                }
            }
            g.marks aria-hidden="true" {
                @for (marker, label) in sort_for_drawing(&markers, &labels) {
                    @let radius = marker.radius();
                    g class={ "mark " (marker.icon) " hue" (marker.hue) } {
                        g.sign {
                            circle.disc cx=(marker.position.0) cy=(marker.position.1) r=(radius) {}
                            @if marker.icon != "up" {
                                use href={ "#s-" (marker.icon) } x=(marker.position.0 - radius * 0.7) y=(marker.position.1 - radius * 0.7) width=(radius * 1.4) height=(radius * 1.4) {}
                            }
                        }
                        @if let Some(ClusterUtilization::Reported(part)) = marker.utilization {
                            circle.full cx=(marker.position.0) cy=(marker.position.1) r=(radius + 5.0) pathLength="100"
                                stroke-dasharray={ (format!("{:.0}", 100.0 * part.clamp(0.0, 1.0))) " 100" }
                                transform={ "rotate(-90 " (marker.position.0) " " (marker.position.1) ")" } {}
                        }
                        text x=(label.x) y=(format!("{:.0}", label.y)) text-anchor=(label.anchor) { (marker.key) }
                    }
                }
            }
        }
    }
}

/// Pairs markers with their labels in drawing order. Clusters that are down come last, so that nothing covers
/// them.
fn sort_for_drawing<'m>(
    markers: &'m [MapMarker<'m>],
    labels: &'m [LabelPosition],
) -> Vec<(&'m MapMarker<'m>, &'m LabelPosition)> {
    let mut pairs: Vec<_> = markers.iter().zip(labels).collect();
    pairs.sort_by_key(|(marker, _)| marker.icon == "down");
    pairs
}

/// Projects a geographic point to SVG coordinates.
fn project_point(point: GeoPoint) -> (f64, f64) {
    let (x, y) = grid_position(point);
    ((x * CELL_SIZE).round(), (y * CELL_SIZE).round())
}

/// Builds each cluster's marker for the dashboard's world map, with its position, color and health, and moves
/// overlapping markers apart.
fn build_markers<'m>(map: &'m CoverageMap, status: &ServerStatus) -> Vec<MapMarker<'m>> {
    let marker = |(served, hue): (&'m ClusterCoverage, usize)| {
        let cluster = status.clusters.iter().find(|cluster| *cluster.cluster == *served.cluster);
        let state = cluster.map(ClusterStatus::effective_state).unwrap_or_default();
        let (icon, state_label, utilization) =
            (state_icon(state), state.display_name(), cluster.and_then(ClusterUtilization::from_cluster));
        MapMarker {
            key: &served.cluster,
            position: cluster_position(served),
            icon,
            state_label,
            utilization,
            hue,
        }
    };
    let mut markers: Vec<MapMarker> = map.clusters.iter().zip(assign_hues(map)).map(marker).collect();
    separate_markers(&mut markers);
    markers
}

/// Where clusters without a location are drawn: in the empty South Pacific.
const FALLBACK_LOCATION: [f64; 2] = [-50.0, -130.0];

/// Returns a cluster's position on the dashboard's world map in SVG coordinates, before [`separate_markers`]
/// moves overlapping markers apart.
fn cluster_position(served: &ClusterCoverage) -> (f64, f64) {
    let [lat, lon] = served.place.unwrap_or(FALLBACK_LOCATION);
    GeoPoint::new(lat, lon).map_or((0.0, 0.0), project_point)
}

/// Returns a color index for each cluster on the dashboard's world map. Each cluster in turn gets the hue
/// whose nearest existing use is farthest away, so that neighbors differ.
pub(super) fn assign_hues(map: &CoverageMap) -> Vec<usize> {
    let mut assigned: Vec<((f64, f64), usize)> = Vec::new();
    for pos in map.clusters.iter().map(cluster_position) {
        let nearest_use = |hue: usize| {
            let same = assigned.iter().filter(|(_, other)| *other == hue);
            same.map(|(other, _)| (other.0 - pos.0).hypot(other.1 - pos.1)).fold(f64::INFINITY, f64::min)
        };
        let hue =
            (0..HUE_COUNT).rev().max_by(|a, b| nearest_use(*a).total_cmp(&nearest_use(*b))).unwrap_or(0);
        assigned.push((pos, hue));
    }
    assigned.into_iter().map(|(_, hue)| hue).collect()
}

/// Moves overlapping cluster markers on the dashboard's world map apart.
fn separate_markers(markers: &mut [MapMarker]) {
    for _ in 0..SEPARATION_PASSES {
        for index in 1..markers.len() {
            let (before, rest) = markers.split_at_mut(index);
            for other in before {
                let (x, y) = (rest[0].position.0 - other.position.0, rest[0].position.1 - other.position.1);
                let distance = x.hypot(y).max(0.1);
                let overlap = (rest[0].radius() + other.radius() + 4.0 - distance) / 2.0;
                if overlap > 0.0 {
                    let (x, y) = (overlap * x / distance, overlap * y / distance);
                    rest[0].position = (rest[0].position.0 + x, rest[0].position.1 + y);
                    other.position = (other.position.0 - x, other.position.1 - y);
                }
            }
        }
    }
    markers
        .iter_mut()
        .for_each(|marker| marker.position = (marker.position.0.round(), marker.position.1.round()));
}

/// Positions each marker's label so that, where possible, it covers no marker and no other label.
fn layout_labels(markers: &[MapMarker]) -> Vec<LabelPosition> {
    type BoundingBox = [f64; 4];
    let overlaps =
        |a: &BoundingBox, b: &BoundingBox| a[0] < b[2] && b[0] < a[2] && a[1] < b[3] && b[1] < a[3];
    let marker_bounds = |marker: &MapMarker| {
        let ((x, y), radius) = (marker.position, marker.radius());
        [x - radius, y - radius, x + radius, y + radius]
    };
    let mut occupied: Vec<BoundingBox> = markers.iter().map(marker_bounds).collect();
    let label = |marker: &MapMarker| {
        let [width, height] = [CHAR_SIZE[0] * marker.key.chars().count() as f64, CHAR_SIZE[1]];
        let ((x, y), offset) = (marker.position, marker.radius() + 9.0);
        // Right, left, below, above, then the four diagonals.
        let candidates = [
            (x + offset, y - height / 2.0, "start"),
            (x - offset, y - height / 2.0, "end"),
            (x, y + offset, "middle"),
            (x, y - offset - height, "middle"),
            (x + offset, y - height, "start"),
            (x + offset, y, "start"),
            (x - offset, y - height, "end"),
            (x - offset, y, "end"),
        ];
        let label_bounds = |(x, top, anchor): &(f64, f64, &str)| {
            let left = match *anchor {
                "start" => *x,
                "end" => x - width,
                _ => x - width / 2.0,
            };
            [left, *top, left + width, top + height]
        };
        let count_overlaps = |candidate: &&_| {
            occupied.iter().filter(|other| overlaps(&label_bounds(candidate), other)).count()
        };
        let best = *candidates.iter().min_by_key(count_overlaps).unwrap_or(&candidates[0]);
        occupied.push(label_bounds(&best));
        LabelPosition { x: best.0, y: best.1 + height - 5.0, anchor: best.2 }
    };
    markers.iter().map(label).collect()
}

/// Returns the SVG path for the world map's land cells whose clients go to `holder`: a cluster, no cluster,
/// or unknown. Each run of adjacent cells is one line, which is stroked as dots.
fn land_path(map: &CoverageMap, holder: CellOwner) -> String {
    use std::fmt::Write;
    let mut cells =
        map.land.iter().filter(|(_, cell_holder)| *cell_holder == holder).map(|(cell, _)| *cell).peekable();
    let mut path = String::new();
    while let Some(first) = cells.next() {
        let mut length = 1;
        while cells
            .next_if(|next| next.row() == first.row() && next.column() == first.column() + length)
            .is_some()
        {
            length += 1;
        }
        let (x, y) = (first.column() * 10 + 5, first.row() * 10 + 5);
        // End the line just before it would draw another dot.
        let _ = write!(path, "M{x} {y}h{}", length * 10 - 5);
    }
    path
}
