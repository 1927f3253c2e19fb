//! The world map: which cluster serves which places, the state of clusters, and where queries come from.

use maud::{Markup, html};

use super::clusters::{Full, shape};
use super::shown::{name, number, percent};
use super::{View, heading};
use crate::insight::status::{ClusterStatus, ServerStatus};
use crate::places::geo::grid::grid_position;
use crate::places::geo::location::GeoPoint;
use crate::serving::impact::coverage_map::{AreaCoverage, CellOwner, ClusterCoverage, CoverageMap};

/// The width of a grid cell in the drawing.
const CELL: f64 = 10.0;
/// The rows of the grid that are drawn, without the ice in the north.
const FIRST_ROW: f64 = 4.0;
const ROWS: f64 = 90.0;
/// The number of hues for territories. Neighbours share none as long as there are enough.
const HUES: usize = 12;
/// The approximate width and height of a label's letter.
const LETTER: [f64; 2] = [16.0, 26.0];
/// The radius of a cluster's mark.
const MARK: f64 = 15.0;
/// The radius of a cluster that is down, which must catch the eye.
const DOWN: f64 = 22.0;
/// How many times overlapping marks are moved apart.
const ROUNDS: usize = 30;
/// How many countries are named as sources of queries.
const COUNTRIES: usize = 12;

/// The map, the choice of a service, and the content of the map as text.
pub(super) fn markup(view: &View, services: &[&str]) -> Markup {
    let title = "Who is served by whom";
    let map = match &view.map {
        Ok(map) => map,
        Err(why) => {
            return html! { (heading(title, "/map")) (form(services, &view.asked.map)) p.refused { (why) } };
        }
    };
    let twin = format!("/map?name={}&type={}", name(&map.service), map.family);
    html! {
        (heading(title, &twin))
        (form(services, &format!("{} {}", map.service, map.family)))
        figure {
            (drawing(map, &view.status))
            figcaption {
                "A dot is land, in the hue of the cluster that most clients there get. "
                @if map.unanswered + map.dead > 0.0 { "Red dashes are clients who get no answer, or nodes that are down. " }
                @if view.status.clusters.iter().any(|cluster| matches!(Full::of(cluster), Some(Full::Known(_)))) {
                    "The ring around a cluster is how full it is. "
                }
                @if map.queries > 0 { "Circles are where queries of the last 15 minutes came from, by a sample of " (number(map.queries)) "." }
            }
        }
        details {
            summary { "The same in words" }
            (words(map))
        }
    }
}

/// The choice of a service. `chosen` may be missing from it, since a service may have been renamed.
fn form(services: &[&str], chosen: &str) -> Markup {
    let all =
        || services.iter().flat_map(|service| ["A", "AAAA"].map(|family| format!("{service} {family}")));
    html! {
        form.inline method="get" action="/#map" {
            label { "Service" select name="map" {
                @if !all().any(|this| this == chosen) { option value="" selected disabled { "choose one" } }
                @for this in all() {
                    option value=(this) selected[this == chosen] { (this.replacen(". ", " ", 1)) }
                }
            } }
            button { "Show" }
        }
    }
}

/// The map as text: the countries of each cluster, and where queries come from.
fn words(map: &CoverageMap) -> Markup {
    let mostly = |part: &AreaCoverage, cluster: &str| {
        part.by.first().is_some_and(|(by, _)| by.as_deref() == Some(cluster)) && part.country.is_some()
    };
    let served = |cluster: &str| {
        let countries = map.countries.iter().filter(|part| mostly(part, cluster));
        countries.filter_map(|part| part.country.as_deref()).collect::<Vec<_>>().join(" ")
    };
    let asking = map.countries.iter().filter(|part| part.queries > 0).take(COUNTRIES);
    let share = |part: &AreaCoverage| percent(part.queries as f64 / map.queries.max(1) as f64);
    html! {
        @if map.queries > 0 {
            p { "Queries come from " @for (at, part) in asking.enumerate() {
                @if at > 0 { ", " } (part.country.as_deref().unwrap_or("an unknown place")) " " (share(part))
            } "." }
        }
        dl { @for served_by in &map.clusters {
            dt { (served_by.cluster) } dd { (percent(served_by.clients)) " of clients: " (served(&served_by.cluster)) }
        } }
    }
}

/// A cluster on the map.
struct Mark<'m> {
    key: &'m str,
    at: (f64, f64),
    shape: &'static str,
    word: &'static str,
    full: Option<Full>,
    hue: usize,
}

impl Mark<'_> {
    fn radius(&self) -> f64 {
        if self.shape == "down" { DOWN } else { MARK }
    }
}

/// The position of a cluster's label, and which part of the text is there, since browsers differ in the width of letters.
struct Label {
    x: f64,
    y: f64,
    anchor: &'static str,
}

fn drawing(map: &CoverageMap, status: &ServerStatus) -> Markup {
    let marks = marks(map, status);
    let labels = labels(&marks);
    let (width, height) = (180.0 * CELL, ROWS * CELL);
    let served = |at: usize| map.clusters.get(at).map_or(0.0, |served| served.clients);
    html! {
        svg.world viewBox={ "0 " (FIRST_ROW * CELL) " " (width) " " (height) } role="group" aria-label="Map of the world: clusters and whom they serve" {
            path.land.unknown d=(dots(map, CellOwner::Unknown)) {}
            path.land.nobody d=(dots(map, CellOwner::Unserved)) {}
            @for (at, mark) in marks.iter().enumerate() {
                a.territory href={ "#cluster-" (mark.key) } {
                    title { (mark.key) ": " (mark.word) ", serves " (percent(served(at))) " of clients" @if let Some(full @ (Full::Known(_) | Full::Assumed(_))) = mark.full { ", " (full.words()) } }
                    path class={ "land hue" (mark.hue) } d=(dots(map, CellOwner::Cluster(at))) {}
                    circle.reach cx=(mark.at.0) cy=(mark.at.1) r=(2.0 * MARK) {}
                }
            }
            g.queries {
                @for part in map.places.iter().filter(|part| part.queries > 0) {
                    @if let Some((x, y)) = part.at.and_then(|[lat, lon]| GeoPoint::new(lat, lon)).map(drawn) {
                        circle cx=(x) cy=(y) r=(format!("{:.0}", 7.0 + 45.0 * (part.queries as f64 / map.queries as f64).sqrt())) {}
                    }
                }
            }
            g.marks aria-hidden="true" {
                @for (mark, label) in drawn_last(&marks, &labels) {
                    @let radius = mark.radius();
                    g class={ "mark " (mark.shape) " hue" (mark.hue) } {
                        g.sign {
                            circle.disc cx=(mark.at.0) cy=(mark.at.1) r=(radius) {}
                            @if mark.shape != "up" {
                                use href={ "#s-" (mark.shape) } x=(mark.at.0 - radius * 0.7) y=(mark.at.1 - radius * 0.7) width=(radius * 1.4) height=(radius * 1.4) {}
                            }
                        }
                        @if let Some(Full::Known(part)) = mark.full {
                            circle.full cx=(mark.at.0) cy=(mark.at.1) r=(radius + 5.0) pathLength="100"
                                stroke-dasharray={ (format!("{:.0}", 100.0 * part.clamp(0.0, 1.0))) " 100" }
                                transform={ "rotate(-90 " (mark.at.0) " " (mark.at.1) ")" } {}
                        }
                        text x=(label.x) y=(format!("{:.0}", label.y)) text-anchor=(label.anchor) { (mark.key) }
                    }
                }
            }
        }
    }
}

/// Marks with their labels. Clusters that are down are drawn last, so that nothing covers them.
fn drawn_last<'m>(marks: &'m [Mark<'m>], labels: &'m [Label]) -> Vec<(&'m Mark<'m>, &'m Label)> {
    let mut all: Vec<_> = marks.iter().zip(labels).collect();
    all.sort_by_key(|(mark, _)| mark.shape == "down");
    all
}

/// Where a point is drawn.
fn drawn(point: GeoPoint) -> (f64, f64) {
    let (x, y) = grid_position(point);
    ((x * CELL).round(), (y * CELL).round())
}

fn marks<'m>(map: &'m CoverageMap, status: &ServerStatus) -> Vec<Mark<'m>> {
    let mark = |(served, hue): (&'m ClusterCoverage, usize)| {
        let cluster = status.clusters.iter().find(|cluster| *cluster.cluster == *served.cluster);
        let state = cluster.map(ClusterStatus::effective_state).unwrap_or_default();
        let (shape, word, full) = (shape(state), state.display_name(), cluster.and_then(Full::of));
        Mark { key: &served.cluster, at: place(served), shape, word, full, hue }
    };
    let mut marks: Vec<Mark> = map.clusters.iter().zip(hues(map)).map(mark).collect();
    spread(&mut marks);
    marks
}

/// Where clusters without a place stand: in the empty south of the Pacific.
const ELSEWHERE: [f64; 2] = [-50.0, -130.0];

/// The position of a cluster, before [`spread`].
fn place(served: &ClusterCoverage) -> (f64, f64) {
    let [lat, lon] = served.place.unwrap_or(ELSEWHERE);
    GeoPoint::new(lat, lon).map_or((0.0, 0.0), drawn)
}

/// The hue of each cluster. In turn, each gets the hue whose nearest cluster so far is the farthest away, so that neighbours differ.
pub(super) fn hues(map: &CoverageMap) -> Vec<usize> {
    let mut given: Vec<((f64, f64), usize)> = Vec::new();
    for at in map.clusters.iter().map(place) {
        let apart = |hue: usize| {
            let same = given.iter().filter(|(_, other)| *other == hue);
            same.map(|(other, _)| (other.0 - at.0).hypot(other.1 - at.1)).fold(f64::INFINITY, f64::min)
        };
        let hue = (0..HUES).rev().max_by(|a, b| apart(*a).total_cmp(&apart(*b))).unwrap_or(0);
        given.push((at, hue));
    }
    given.into_iter().map(|(_, hue)| hue).collect()
}

/// Moves marks apart that would cover one another.
fn spread(marks: &mut [Mark]) {
    for _ in 0..ROUNDS {
        for one in 1..marks.len() {
            let (before, rest) = marks.split_at_mut(one);
            for other in before {
                let (x, y) = (rest[0].at.0 - other.at.0, rest[0].at.1 - other.at.1);
                let apart = x.hypot(y).max(0.1);
                let short = (rest[0].radius() + other.radius() + 4.0 - apart) / 2.0;
                if short > 0.0 {
                    let (x, y) = (short * x / apart, short * y / apart);
                    rest[0].at = (rest[0].at.0 + x, rest[0].at.1 + y);
                    other.at = (other.at.0 - x, other.at.1 - y);
                }
            }
        }
    }
    marks.iter_mut().for_each(|mark| mark.at = (mark.at.0.round(), mark.at.1.round()));
}

/// Places labels so that they cover no mark and no other label if there is room.
fn labels(marks: &[Mark]) -> Vec<Label> {
    type Space = [f64; 4];
    let meets = |a: &Space, b: &Space| a[0] < b[2] && b[0] < a[2] && a[1] < b[3] && b[1] < a[3];
    let around = |mark: &Mark| {
        let ((x, y), radius) = (mark.at, mark.radius());
        [x - radius, y - radius, x + radius, y + radius]
    };
    let mut taken: Vec<Space> = marks.iter().map(around).collect();
    let label = |mark: &Mark| {
        let [width, height] = [LETTER[0] * mark.key.chars().count() as f64, LETTER[1]];
        let ((x, y), beside) = (mark.at, mark.radius() + 9.0);
        // To the right, to the left, below, above, and to the sides of those.
        let places = [
            (x + beside, y - height / 2.0, "start"),
            (x - beside, y - height / 2.0, "end"),
            (x, y + beside, "middle"),
            (x, y - beside - height, "middle"),
            (x + beside, y - height, "start"),
            (x + beside, y, "start"),
            (x - beside, y - height, "end"),
            (x - beside, y, "end"),
        ];
        let space = |(x, top, anchor): &(f64, f64, &str)| {
            let left = match *anchor {
                "start" => *x,
                "end" => x - width,
                _ => x - width / 2.0,
            };
            [left, *top, left + width, top + height]
        };
        let hits = |place: &&_| taken.iter().filter(|other| meets(&space(place), other)).count();
        let best = *places.iter().min_by_key(hits).unwrap_or(&places[0]);
        taken.push(space(&best));
        Label { x: best.0, y: best.1 + height - 5.0, anchor: best.2 }
    };
    marks.iter().map(label).collect()
}

/// The cells of a holder as a path: each run of neighbours is one line, which is drawn as dots.
fn dots(map: &CoverageMap, holder: CellOwner) -> String {
    use std::fmt::Write;
    let mut cells = map.land.iter().filter(|(_, own)| *own == holder).map(|(cell, _)| *cell).peekable();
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
        // The line ends before it would draw one more dot.
        let _ = write!(path, "M{x} {y}h{}", length * 10 - 5);
    }
    path
}
