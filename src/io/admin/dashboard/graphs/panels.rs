//! Selects the time series, labels and colors of each of the dashboard's graphs.

use std::collections::{HashMap, HashSet};

use super::chart::{ChartLayer, ChartQuantity, ChartShape, ChartSpec, ChartThreshold};
use crate::admin::dashboard::DashboardData;
use crate::admin::dashboard::map::assign_hues;
use steerdns_core::observability::series::sampler::count_healthy_machines;
use steerdns_core::observability::series::view::{ClusterSeries, RcodeSeries, SeriesView};
use steerdns_core::observability::status::{ClusterStatus, ServerStatus};

/// How many areas the graph of answers has at most. With more clusters, the last area combines the smallest.
const MAX_STACKED_AREAS: usize = 9;
/// How many destinations of a shedding cluster the graph of answers prefers to larger clusters.
const MAX_FEATURED_DESTINATIONS: usize = 3;
/// How many clusters the graph of load shows. More lines could not be told apart.
const MAX_LOAD_LINES: usize = 6;
/// The number of hues that the style sheet defines.
const HUE_COUNT: usize = 12;
/// The number of shades of each hue, which distinguish clusters that have the same color on the map.
const SHADE_COUNT: usize = 3;

/// Returns the main graph of answers by cluster, and the smaller graphs of response codes, healthy nodes and
/// probe latency.
pub(super) fn build_server_charts(data: &DashboardData) -> (ChartSpec, Vec<ChartSpec>) {
    let view = &data.recorded.series;
    let (largest, rest) =
        split_largest_clusters(&view.clusters, &find_rebalanced_clusters(&data.status.clusters));
    let colors = choose_colors(data, largest.iter().map(|series| &*series.cluster));
    let mut layers = Vec::new();
    for (series, color) in largest.into_iter().zip(&colors) {
        let mut layer = new_layer(&series.cluster, color, ChartShape::Area, &sum_answers(view, &[series]));
        let is_configured = data.status.clusters.iter().any(|cluster| cluster.cluster == series.cluster);
        layer.link = is_configured.then(|| data.params.cluster_url(&series.cluster));
        layers.push(layer);
    }
    if !rest.is_empty() {
        let label = format!("{} other clusters", rest.len());
        layers.push(new_layer(&label, "graph-muted", ChartShape::Area, &sum_answers(view, &rest)));
    }
    let mut latency = build_latency_chart(&view.probe_ms);
    if view.clusters.len() > 1 {
        let slowest =
            |step: usize| view.clusters.iter().filter_map(|series| series.probe_ms[step]).reduce(f32::max);
        let values: Vec<Option<f32>> = (0..view.probe_ms.len()).map(slowest).collect();
        latency.layers.push(new_layer("slowest cluster", "graph-warn", ChartShape::Line, &values));
    }
    let others = vec![
        build_rcode_chart(&view.responses),
        build_nodes_chart(&view.healthy_nodes, &view.nodes, &data.status.clusters),
        latency,
    ];
    (new_chart("graph-answers", "Answers per second by cluster", layers), others)
}

/// Returns the main graph of the cluster's answers, and the smaller graphs of its healthy nodes and probe
/// latency.
pub(super) fn build_cluster_charts(data: &DashboardData, name: &str) -> (ChartSpec, Vec<ChartSpec>) {
    let (answers, healthy, nodes, probe_ms) = data
        .recorded
        .find_cluster(name)
        .map(|series| (&*series.answers_per_s, &*series.healthy_nodes, &*series.nodes, &*series.probe_ms))
        .unwrap_or_default();
    let layer = new_layer(name, &choose_colors(data, [name])[0], ChartShape::Area, answers);
    let cluster = data.status.clusters.iter().find(|cluster| *cluster.cluster == *name);
    let others = vec![build_nodes_chart(healthy, nodes, cluster), build_latency_chart(probe_ms)];
    (new_chart("graph-answers", "Answers per second", vec![layer]), others)
}

/// Returns the graph of the clusters with the highest peak and current loads, or `None` if no load was reported.
pub(super) fn build_server_load_chart(data: &DashboardData) -> Option<ChartSpec> {
    let reporting =
        data.recorded.series.clusters.iter().filter(|series| series.load.iter().any(Option::is_some));
    let mut ranked: Vec<(f32, &ClusterSeries)> = Vec::new();
    for series in reporting {
        // The last step may have no sample yet.
        let current = find_peak(&series.load[series.load.len().saturating_sub(2)..]);
        ranked.push((find_peak(&series.load) + current, series));
    }
    if ranked.is_empty() {
        return None;
    }

    let title = if ranked.len() > MAX_LOAD_LINES {
        "Load in % of capacity, for the fullest clusters"
    } else {
        "Load in % of capacity, by cluster"
    };
    ranked.sort_by(|a, b| b.0.total_cmp(&a.0));
    ranked.truncate(MAX_LOAD_LINES);
    ranked.sort_by(|a, b| a.1.cluster.cmp(&b.1.cluster));

    let colors = choose_colors(data, ranked.iter().map(|(_, series)| &*series.cluster));
    let mut layers = Vec::new();
    for ((_, series), color) in ranked.into_iter().zip(&colors) {
        let cluster = data.status.clusters.iter().find(|cluster| cluster.cluster == series.cluster);
        let current = cluster.and_then(|cluster| cluster.reported_load);
        let mut layer = new_load_layer(&series.cluster, color, &series.load, current);
        layer.link = cluster.map(|cluster| data.params.cluster_url(&cluster.cluster));
        layers.push(layer);
    }
    Some(new_load_chart(title, layers, &data.status))
}

/// Returns `None` if the cluster has reported no load.
pub(super) fn build_cluster_load_chart(data: &DashboardData, cluster: &ClusterStatus) -> Option<ChartSpec> {
    let series = data.recorded.find_cluster(&cluster.cluster)?;
    if series.load.iter().all(Option::is_none) {
        return None;
    }

    let fullest = cluster.targets.iter().filter_map(|target| target.load).reduce(f64::max);
    let layers = vec![
        new_load_layer("fullest node", "graph-ink", &series.fullest_node_load, fullest),
        new_load_layer("cluster", "graph-accent", &series.load, cluster.reported_load),
    ];
    Some(new_load_chart("Load in % of capacity", layers, &data.status))
}

/// Returns the thresholds of load balancing in percent, lowest first, or else the capacity.
pub(super) fn list_load_thresholds(status: &ServerStatus) -> Vec<ChartThreshold> {
    let Some(thresholds) = status.load_thresholds else {
        return vec![ChartThreshold { label: "capacity", color: "graph-bad", value: 100.0 }];
    };
    vec![
        ChartThreshold { label: "low threshold", color: "graph-warn", value: 100.0 * thresholds.low },
        ChartThreshold { label: "high threshold", color: "graph-bad", value: 100.0 * thresholds.high },
    ]
}

fn new_load_chart(title: &'static str, layers: Vec<ChartLayer>, status: &ServerStatus) -> ChartSpec {
    let thresholds = list_load_thresholds(status);
    ChartSpec { id: "graph-load", title, quantity: ChartQuantity::Load, layers, thresholds }
}

/// `loads` and `current` are fractions of capacity.
fn new_load_layer(label: &str, color: &str, loads: &[Option<f32>], current: Option<f64>) -> ChartLayer {
    let percents: Vec<Option<f32>> =
        loads.iter().map(|load| load.map(|load| (100.0 * load).round())).collect();
    let current = current.map(|load| (100.0 * load).round());
    ChartLayer { current, ..new_layer(label, color, ChartShape::Line, &percents) }
}

/// Returns the graph of responses per second by response code. Omits error codes that did not occur.
fn build_rcode_chart(responses: &[RcodeSeries]) -> ChartSpec {
    let is_shown = |series: &&RcodeSeries| {
        series.rcode == "NOERROR" || series.per_s.iter().flatten().any(|rate| *rate > 0.0)
    };
    let layers = responses.iter().filter(is_shown).map(|series| {
        let color = match series.rcode {
            "NOERROR" => "graph-good",
            "NXDOMAIN" => "hue0",
            "SERVFAIL" => "graph-bad",
            "REFUSED" => "graph-warn",
            "FORMERR" => "hue3",
            "NOTIMP" => "hue6",
            _ => "graph-muted",
        };
        new_layer(series.rcode, color, ChartShape::Area, &series.per_s)
    });
    new_chart("graph-rcodes", "Responses per second by code", layers.collect())
}

fn build_nodes_chart<'c>(
    healthy: &[Option<u32>],
    total: &[Option<u32>],
    clusters: impl IntoIterator<Item = &'c ClusterStatus>,
) -> ChartSpec {
    let nodes = clusters.into_iter().flat_map(|cluster| &cluster.nodes);
    let current =
        Some(count_healthy_machines(nodes.map(|node| (node.machine.clone(), node.state))).healthy.into());
    let layers = vec![
        ChartLayer { current, ..new_layer("healthy", "graph-good", ChartShape::Area, healthy) },
        new_layer("total", "graph-ink", ChartShape::Line, total),
    ];
    ChartSpec { quantity: ChartQuantity::NodeCount, ..new_chart("graph-nodes", "Healthy nodes", layers) }
}

fn build_latency_chart(probe_ms: &[Option<f32>]) -> ChartSpec {
    let average = new_layer("average", "graph-accent", ChartShape::Line, probe_ms);
    new_chart("graph-latency", "Probe latency in ms", vec![average])
}

fn new_chart(id: &'static str, title: &'static str, layers: Vec<ChartLayer>) -> ChartSpec {
    ChartSpec { id, title, quantity: ChartQuantity::Continuous, layers, thresholds: Vec::new() }
}

fn new_layer<T: Copy + Into<f64>>(
    label: &str,
    color: &str,
    shape: ChartShape,
    values: &[Option<T>],
) -> ChartLayer {
    let values = values.iter().map(|value| value.map(Into::<f64>::into)).collect();
    ChartLayer { label: label.into(), color: color.into(), shape, link: None, values, current: None }
}

/// Returns the clusters that shed clients, and those that get most of them.
fn find_rebalanced_clusters(clusters: &[ClusterStatus]) -> HashSet<&str> {
    let mut names = HashSet::new();
    for cluster in clusters {
        for destination in cluster.shed_destinations().iter().take(MAX_FEATURED_DESTINATIONS) {
            names.extend([&*cluster.cluster, &*destination.cluster]);
        }
    }
    names
}

/// Returns 0 if there are only gaps.
pub(super) fn find_peak(values: &[Option<f32>]) -> f32 {
    values.iter().flatten().copied().fold(0.0, f32::max)
}

/// Returns the `featured` clusters and those with the highest peak rates, which are drawn individually, and the rest.
/// The former are sorted by name, so that they keep their order between refreshes.
fn split_largest_clusters<'c>(
    clusters: &'c [ClusterSeries],
    featured: &HashSet<&str>,
) -> (Vec<&'c ClusterSeries>, Vec<&'c ClusterSeries>) {
    // By its total, a small cluster that has just taken over from a large one would stay among the rest.
    let mut ranked: Vec<(f32, &ClusterSeries)> =
        clusters.iter().map(|series| (find_peak(&series.answers_per_s), series)).collect();
    ranked.sort_by(|a, b| b.0.total_cmp(&a.0));
    ranked.sort_by_key(|(_, series)| !featured.contains(&*series.cluster));

    let mut largest: Vec<&ClusterSeries> = ranked.into_iter().map(|(_, series)| series).collect();
    let rest =
        if largest.len() > MAX_STACKED_AREAS { largest.split_off(MAX_STACKED_AREAS - 1) } else { Vec::new() };
    largest.sort_by(|a, b| a.cluster.cmp(&b.cluster));
    (largest, rest)
}

/// A step is `None` only if the server was not running; a cluster that was not configured at the time counts
/// as zero.
fn sum_answers(view: &SeriesView, clusters: &[&ClusterSeries]) -> Vec<Option<f32>> {
    let sum_at = |step: usize| {
        clusters.iter().filter_map(|series| series.answers_per_s[step]).fold(0.0_f32, |sum, rate| sum + rate)
    };
    view.answers_per_s.iter().enumerate().map(|(step, total)| total.map(|_| sum_at(step))).collect()
}

/// Returns the CSS classes that color each cluster as on the map. Clusters that share a hue there get
/// different shades of it, and a cluster that is not on the map gets a hue that is still free.
fn choose_colors<'n>(data: &DashboardData, names: impl IntoIterator<Item = &'n str>) -> Vec<String> {
    let map_hues: HashMap<&str, usize> = match &data.map {
        Ok(map) => {
            map.clusters.iter().map(|coverage| coverage.cluster.as_str()).zip(assign_hues(map)).collect()
        }
        Err(_) => HashMap::new(),
    };
    let hues: Vec<Option<usize>> = names.into_iter().map(|name| map_hues.get(name).copied()).collect();
    let mut free_hues = (0..HUE_COUNT).filter(|hue| !hues.contains(&Some(*hue)));
    let mut colors = Vec::new();
    for (index, hue) in hues.iter().enumerate() {
        let shade = hues[..index].iter().filter(|earlier| hue.is_some() && *earlier == hue).count();
        let hue = hue.or_else(|| free_hues.next()).unwrap_or(0);
        colors.push(format!("hue{hue} graph-shade{}", shade % SHADE_COUNT));
    }
    colors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::dashboard::RecordedData;

    #[test]
    fn smallest_clusters_are_combined_and_only_downtime_is_a_gap() {
        let mut view = RecordedData::default().series;
        view.answers_per_s = vec![Some(66.0), None, Some(0.0)];
        for rate in (0..12_u8).rev() {
            view.clusters.push(ClusterSeries {
                cluster: format!("c{rate:02}").into(),
                answers_per_s: vec![Some(rate.into()), None, None],
                ..ClusterSeries::default()
            });
        }
        let (largest, _) = split_largest_clusters(&view.clusters, &HashSet::from(["c01"]));
        assert_eq!((&*largest[0].cluster, &*largest[1].cluster), ("c01", "c05"));
        let (largest, rest) = split_largest_clusters(&view.clusters, &HashSet::new());
        let names: Vec<&str> = largest.iter().map(|series| &*series.cluster).collect();
        assert_eq!(names, ["c04", "c05", "c06", "c07", "c08", "c09", "c10", "c11"]);
        assert_eq!(sum_answers(&view, &rest), [Some(6.0), None, Some(0.0)]);
        assert!(
            split_largest_clusters(&view.clusters[..9], &HashSet::new()).1.is_empty(),
            "a single cluster keeps its name"
        );

        // c00 takes over from c11 in the last step.
        for series in &mut view.clusters {
            series.answers_per_s = vec![series.answers_per_s[0]; 100];
        }
        view.clusters[0].answers_per_s[99] = Some(0.0);
        view.clusters[11].answers_per_s[99] = Some(11.0);
        let (largest, _) = split_largest_clusters(&view.clusters, &HashSet::new());
        assert_eq!((&*largest[0].cluster, &*largest[7].cluster), ("c00", "c11"));
    }
}
