//! Renders the world map: which cluster serves which locations, the state of each cluster, and where queries
//! come from.
//!
//! Each area on the map has the color of the cluster that serves most of the area's IP addresses. An area
//! without clients has the same color as the nearest area with clients in the same country. The server reads
//! the areas from its cache when the map is first viewed, and frees them ten minutes after the last view.

use std::collections::HashMap;

use maud::{Html, html};

use super::format::{format_number, format_percent, render_message, strip_trailing_dot};
use super::health::{ClusterUtilization, HealthBadge};
use super::{DashboardData, DashboardParams, MAX_LISTED_SERVICES, render_heading};
use steerdns_core::authority::impact::coverage_map::{AreaCoverage, CellOwner, ClusterCoverage, CoverageMap};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{ClusterStatus, ServerStatus, ServiceStatus};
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
/// The maximum number of clusters with a marker. More would hide the map and each other.
const MAX_MARKERS: usize = 40;
/// How many countries are listed as query sources.
const MAX_LISTED_COUNTRIES: usize = 12;

pub(super) fn render_map_section(data: &DashboardData) -> Html {
    let services = &data.status.services;
    let title = "Routing map";
    let map = match &data.map {
        Ok(map) => map,
        Err(message) => {
            return html! { (render_heading(title, "/map")) (render_service_selector(services, data.params.get("map"), &data.params)) p.refused { (render_message(message)) } };
        }
    };

    let json_url = format!("/map?name={}&type={}", strip_trailing_dot(&map.service), map.family);
    let hues = assign_hues(map);
    let markers = build_markers(map, &hues, &data.status);

    html! {
        (render_heading(title, &json_url))
        (render_service_selector(services, &format!("{} {}", map.service, map.family), &data.params))
        figure {
            (render_svg(map, &markers, &hues, &data.params))
            figcaption {
                "Each area has the color of the cluster that serves most of its clients. "
                @if markers.len() < map.clusters.len() { "Markers show " (markers.len()) " of " (map.clusters.len()) " clusters: those with problems, then the largest. " }
                @if map.unanswered + map.dead > 0.0 { "Red dashes mark areas where clients get no answer or are sent to nodes that are down. " }
                @if data.status.clusters.iter().any(|cluster| matches!(ClusterUtilization::from_cluster(cluster), Some(ClusterUtilization::Reported(_)))) {
                    "The ring around a cluster shows its utilization. "
                }
                @if map.queries > 0 { "Circles show query sources in the last 15 minutes (sample size: " (format_number(map.queries)) ")." }
            }
        }
        details {
            summary { "Show as text" }
            (render_text_summary(map, &markers))
        }
    }
}

/// `selected` may be missing from `services`, because a service may have been renamed. If there are too many
/// for a drop-down list, the user types the name.
fn render_service_selector(services: &[ServiceStatus], selected: &str, params: &DashboardParams) -> Html {
    let mut choices = Vec::new();
    for ServiceStatus { service, is_ipv4_only, .. } in services {
        choices.push(format!("{service} A"));
        if !is_ipv4_only {
            choices.push(format!("{service} AAAA"));
        }
    }

    html! {
        form.inline method="get" action="/#map" {
            @if services.len() > MAX_LISTED_SERVICES {
                label { "Service" input name="map" list="services" value=(selected.replacen(". ", " ", 1)) autocomplete="off" spellcheck="false"; }
            } @else {
                label { "Service" select name="map" data-submit {
                    @if !choices.iter().any(|choice| choice == selected) { option value="" selected disabled { "Select a service" } }
                    @for choice in &choices {
                        option value=(choice) selected[choice == selected] { (choice.replacen(". ", " ", 1)) }
                    }
                } }
            }
            button.secondary { "Show" }
            (params.render_hidden_fields(&["map"]))
        }
    }
}

fn render_text_summary(map: &CoverageMap, markers: &[MapMarker]) -> Html {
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
        dl { @for marker in markers {
            dt { (marker.key) } dd { (format_percent(marker.address_share)) " of address space: " (countries_served(marker.key)) }
        } }
    }
}

struct MapMarker<'m> {
    key: &'m str,
    /// The cluster's index in [`CoverageMap::clusters`].
    index: usize,
    address_share: f64,
    position: (f64, f64),
    icon: &'static str,
    state_label: &'static str,
    utilization: Option<ClusterUtilization>,
    hue: usize,
}

impl MapMarker<'_> {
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

/// `hues` has the color index of every cluster.
fn render_svg(map: &CoverageMap, markers: &[MapMarker], hues: &[usize], params: &DashboardParams) -> Html {
    let labels = layout_labels(markers);
    let (width, height) = (180.0 * CELL_SIZE, ROW_COUNT * CELL_SIZE);

    // The areas of clusters without a marker are drawn as one path for each color.
    let mut unmarked_hues: Vec<Option<usize>> = hues.iter().copied().map(Some).collect();
    for marker in markers {
        unmarked_hues[marker.index] = None;
    }
    let unmarked_land = |hue: usize| {
        land_path(
            map,
            |owner| matches!(owner, CellOwner::Cluster(index) if unmarked_hues.get(index) == Some(&Some(hue))),
        )
    };

    html! {
        svg.world viewBox={ "0 " (FIRST_ROW * CELL_SIZE) " " (width) " " (height) } role="group" aria-label="World map of clusters and the areas they serve" {
            path.land.unknown d=(land_path(map, |owner| owner == CellOwner::Unknown)) {}
            path.land.nobody d=(land_path(map, |owner| owner == CellOwner::Unserved)) {}
            g.unmarked {
                @for hue in (0..HUE_COUNT).filter(|hue| unmarked_hues.contains(&Some(*hue))) { path class={ "land hue" (hue) } d=(unmarked_land(hue)) {} }
            }
            @for marker in markers {
                a.territory href=(params.cluster_url(marker.key)) {
                    title { (marker.key) ": " (marker.state_label) ", serves " (format_percent(marker.address_share)) " of address space" @if let Some(utilization @ (ClusterUtilization::Reported(_) | ClusterUtilization::Estimated(_))) = marker.utilization { ", " (utilization.to_label()) } }
                    path class={ "land hue" (marker.hue) } d=(land_path(map, |owner| owner == CellOwner::Cluster(marker.index))) {}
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
                @for (marker, label) in sort_for_drawing(markers, &labels) {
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

fn project_point(point: GeoPoint) -> (f64, f64) {
    let (x, y) = grid_position(point);
    ((x * CELL_SIZE).round(), (y * CELL_SIZE).round())
}

/// If there are too many clusters, those with problems and then those that serve the most address space get a
/// marker.
fn build_markers<'m>(map: &'m CoverageMap, hues: &[usize], status: &ServerStatus) -> Vec<MapMarker<'m>> {
    let by_name: HashMap<&str, &ClusterStatus> =
        status.clusters.iter().map(|cluster| (&*cluster.cluster, cluster)).collect();
    let mut candidates = Vec::new();
    for (index, (served, hue)) in map.clusters.iter().zip(hues).enumerate() {
        let cluster = by_name.get(served.cluster.as_str()).copied();
        let badge = cluster.map_or(HealthBadge::new(DisplayState::Unknown, None), HealthBadge::from_cluster);
        let marker = MapMarker {
            key: &served.cluster,
            index,
            address_share: served.clients,
            position: cluster_position(served),
            icon: badge.icon,
            state_label: badge.label,
            utilization: cluster.and_then(ClusterUtilization::from_cluster),
            hue: *hue,
        };
        candidates.push((badge.category, marker));
    }
    candidates.sort_by(|a, b| a.0.cmp(&b.0).then(b.1.address_share.total_cmp(&a.1.address_share)));
    let mut markers: Vec<MapMarker> =
        candidates.into_iter().take(MAX_MARKERS).map(|(_, marker)| marker).collect();
    // In configuration order, markers and labels do not move when the shares change.
    markers.sort_by_key(|marker| marker.index);
    separate_markers(&mut markers);
    markers
}

/// Where clusters without a location are drawn: in the empty South Pacific.
const FALLBACK_LOCATION: [f64; 2] = [-50.0, -130.0];

/// Returns SVG coordinates, before [`separate_markers`] moves overlapping markers apart.
fn cluster_position(served: &ClusterCoverage) -> (f64, f64) {
    let [lat, lon] = served.place.unwrap_or(FALLBACK_LOCATION);
    GeoPoint::new(lat, lon).map_or((0.0, 0.0), project_point)
}

/// Each cluster in turn gets the hue whose nearest existing use is farthest away, so that neighbors differ.
pub(super) fn assign_hues(map: &CoverageMap) -> Vec<usize> {
    let mut assigned: Vec<((f64, f64), usize)> = Vec::new();
    for pos in map.clusters.iter().map(cluster_position) {
        let mut nearest_use = [f64::INFINITY; HUE_COUNT];
        for (other, hue) in &assigned {
            nearest_use[*hue] = nearest_use[*hue].min(vector_length(other.0 - pos.0, other.1 - pos.1));
        }
        let hue =
            (0..HUE_COUNT).rev().max_by(|a, b| nearest_use[*a].total_cmp(&nearest_use[*b])).unwrap_or(0);
        assigned.push((pos, hue));
    }
    assigned.into_iter().map(|(_, hue)| hue).collect()
}

/// Cheaper than `hypot`, which guards against an overflow that map coordinates cannot cause.
fn vector_length(x: f64, y: f64) -> f64 {
    (x * x + y * y).sqrt()
}

fn separate_markers(markers: &mut [MapMarker]) {
    for _ in 0..SEPARATION_PASSES {
        for index in 1..markers.len() {
            let (before, rest) = markers.split_at_mut(index);
            for other in before {
                let (x, y) = (rest[0].position.0 - other.position.0, rest[0].position.1 - other.position.1);
                let distance = vector_length(x, y).max(0.1);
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
        let (x, y) = marker.position;
        let radius = marker.radius();
        [x - radius, y - radius, x + radius, y + radius]
    };
    let mut occupied: Vec<BoundingBox> = markers.iter().map(marker_bounds).collect();

    let label = |marker: &MapMarker| {
        let [width, height] = [CHAR_SIZE[0] * marker.key.chars().count() as f64, CHAR_SIZE[1]];
        let (x, y) = marker.position;
        let offset = marker.radius() + 9.0;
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

/// Each run of adjacent cells is one line, which is stroked as dots.
fn land_path(map: &CoverageMap, is_included: impl Fn(CellOwner) -> bool) -> String {
    use std::fmt::Write;
    let mut cells =
        map.land.iter().filter(|(_, owner)| is_included(*owner)).map(|(cell, _)| *cell).peekable();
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
