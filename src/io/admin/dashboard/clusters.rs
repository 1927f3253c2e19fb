//! Renders the searchable list of clusters. Their roles and nodes are listed in each cluster's detail view.

use std::collections::{BTreeSet, HashMap, HashSet};

use maud::{Html, html};

use super::format::{format_count, format_number, render_message};
use super::health::{ClusterUtilization, HealthBadge, HealthCategory, describe_overload};
use super::list::{
    ATTENTION_FILTER, ListPage, OptionalColumn, SearchTerms, matches_state, render_filter_buttons,
    render_search_field, render_select, render_state_select,
};
use super::nodes::NodeRow;
use super::traffic::{
    describe_share_basis, render_failover, render_load, render_load_notices, render_routing_notices,
    render_share, render_shed_destinations, render_traffic,
};
use super::{DashboardData, DashboardParams, actions, graphs, map, render_heading};
use steerdns_core::observability::alert::condition::AlertLabel;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{ClusterStatus, ServerStatus};
use steerdns_core::topology::geo::cities::all_cities;
use steerdns_core::topology::geo::location::GeoPoint;
use steerdns_core::topology::machines::MachineId;

/// The number of clusters on one page.
const CLUSTERS_PER_PAGE: usize = 25;
/// The maximum number of nodes, and of destinations, that a cluster's row names.
const MAX_NAMED: usize = 3;
/// The values of the `sort` query parameter, with their labels.
const ORDERS: [(&str, &str); 4] =
    [("", "problems first"), ("name", "name"), ("share", "share"), ("load", "load")];
/// How far a cluster may be from a city by whose name the search finds it.
const MAX_CITY_DISTANCE_KM: f64 = 50.0;

/// A row of the table: a cluster, or a site with all of its roles.
pub(super) struct ClusterRow<'s> {
    name: &'s str,
    /// At least one, the most urgent first.
    parts: Vec<&'s ClusterStatus>,
    /// The badge of the first part.
    pub(super) badge: HealthBadge,
    /// The nodes that the search found in each part that it did not find by its name or location.
    found_nodes: Vec<(&'s ClusterStatus, Vec<NodeRow<'s>>)>,
}

impl<'s> ClusterRow<'s> {
    /// `parts` must not be empty.
    pub(super) fn new(name: &'s str, mut parts: Vec<&'s ClusterStatus>) -> ClusterRow<'s> {
        parts.sort_by_cached_key(|part| HealthBadge::from_cluster(part).category);
        ClusterRow { name, badge: HealthBadge::from_cluster(parts[0]), parts, found_nodes: Vec::new() }
    }

    /// Returns one row for each site, in the order of the configuration.
    pub(super) fn collect(status: &'s ServerStatus) -> Vec<ClusterRow<'s>> {
        let mut sites: Vec<Vec<&ClusterStatus>> = Vec::new();
        let mut indexes: HashMap<&str, usize> = HashMap::new();
        for cluster in &status.clusters {
            let index = *indexes.entry(&cluster.site).or_insert(sites.len());
            if index == sites.len() {
                sites.push(Vec::new());
            }
            sites[index].push(cluster);
        }
        sites.into_iter().map(|parts| ClusterRow::new(&parts[0].site, parts)).collect()
    }

    pub(super) fn count_machines(&self) -> (usize, usize) {
        count_machines(self.parts.iter().copied())
    }

    /// Returns the share of traffic that the parts which are out of rotation had before.
    fn lost_share(&self) -> f64 {
        let failovers = self.parts.iter().filter_map(|part| part.failover.as_ref());
        failovers.fold(0.0, |sum, failover| sum + failover.before.fraction)
    }

    /// A part that is out of rotation counts with its earlier share.
    fn usual_share(&self) -> f64 {
        let serving = self.parts.iter().filter(|part| part.failover.is_none());
        serving.filter_map(|part| part.share).fold(self.lost_share(), |sum, share| sum + share.fraction)
    }

    /// Returns the part with the highest load, if any has one. An estimate never hides a report.
    fn fullest_part(&self) -> Option<(&'s ClusterStatus, ClusterUtilization)> {
        let loads =
            self.parts.iter().filter_map(|part| Some((*part, ClusterUtilization::from_cluster(part)?)));
        let is_reported = |load| matches!(load, ClusterUtilization::Reported(_));
        loads.max_by(|(_, a), (_, b)| {
            is_reported(*a).cmp(&is_reported(*b)).then(a.fraction().total_cmp(&b.fraction()))
        })
    }

    fn load(&self) -> f64 {
        self.fullest_part().map_or(0.0, |(_, load)| load.fraction())
    }

    /// Returns whether any part passes the search and filters, and sets `found_nodes`. `alerted` has the clusters with an alert.
    fn apply_filters(
        &mut self,
        search: &SearchTerms,
        params: &DashboardParams,
        alerted: &HashSet<&str>,
    ) -> bool {
        let mut is_named = false;
        for &part in &self.parts {
            let has_state = matches_state(params, HealthBadge::from_cluster(part).category)
                || matches_state(params, HealthCategory::Overloaded) && describe_overload(part).is_some()
                || params.get("state") == ATTENTION_FILTER && alerted.contains(&*part.cluster);
            let region = part.region.as_deref().unwrap_or_default();
            if !has_state || !["", region].contains(&params.get("region")) {
                continue;
            }

            let mut fields = vec![&*part.cluster, region];
            if !params.get("q").is_empty() {
                fields.extend(list_city_names(part));
            }
            if search.matches(fields) {
                is_named = true;
                continue;
            }

            let mut nodes = NodeRow::collect(part);
            nodes.retain(|node| node.matches(search, part));
            if !nodes.is_empty() {
                self.found_nodes.push((part, nodes));
            }
        }
        is_named || !self.found_nodes.is_empty()
    }
}

/// Returns how many machines are in rotation for any role, and the total.
pub(super) fn count_machines<'s>(clusters: impl Iterator<Item = &'s ClusterStatus>) -> (usize, usize) {
    let mut in_rotation: HashSet<&MachineId> = HashSet::new();
    let mut all: HashSet<&MachineId> = HashSet::new();
    for cluster in clusters {
        in_rotation.extend(cluster.nodes_in_rotation().map(|node| &node.machine));
        all.extend(cluster.nodes.iter().map(|node| &node.machine));
    }
    (in_rotation.len(), all.len())
}

/// A cluster has only coordinates, even if its configuration names a city.
fn list_city_names(cluster: &ClusterStatus) -> Vec<&str> {
    let Some(point) = cluster.place.and_then(|[lat, lon]| GeoPoint::new(lat, lon)) else { return Vec::new() };
    let nearby = all_cities().filter(|city| city.point().distance_km(point) <= MAX_CITY_DISTANCE_KM);
    nearby.flat_map(|city| [city.name, city.chinese_name]).collect()
}

/// Applies the search, the filters and the order in the dashboard's URL.
fn select_rows(rows: &mut Vec<ClusterRow>, status: &ServerStatus, params: &DashboardParams) {
    let labels =
        status.account.problems.iter().filter_map(|problem| problem.labels.get(AlertLabel::Cluster.name()));
    let alerted: HashSet<&str> = labels.map(|cluster| &**cluster).collect();
    let search = SearchTerms::parse(params.get("q"));
    rows.retain_mut(|row| row.apply_filters(&search, params, &alerted));
    rows.sort_by(|a, b| match params.get("sort") {
        "name" => a.name.cmp(b.name),
        "share" => b.usual_share().total_cmp(&a.usual_share()),
        "load" => b.load().total_cmp(&a.load()),
        // Current shares are not used, so that rows stay in place between refreshes.
        _ => a.badge.category.cmp(&b.badge.category).then(b.lost_share().total_cmp(&a.lost_share())),
    });
}

pub(super) fn render_clusters(data: &DashboardData) -> Html {
    let status = &data.status;
    let params = &data.params;
    let mut rows = ClusterRow::collect(status);
    let total = rows.len();
    select_rows(&mut rows, status, params);
    let page = ListPage::new(&rows, params, "page", CLUSTERS_PER_PAGE);
    let names: BTreeSet<&str> =
        status.clusters.iter().filter_map(|cluster| cluster.region.as_deref()).collect();
    let mut regions = vec![("", "all regions")];
    regions.extend(names.into_iter().map(|region| (region, region)));
    html! {
        (render_heading("Clusters", "/nodes"))
        form.filters method="get" action="/#clusters" role="search" aria-label="Clusters" {
            (render_search_field(params, "q", "Search", "Cluster, city, node, address or error"))
            (render_state_select(params))
            @if regions.len() > 1 { (render_select(params, "region", "Region", &regions)) }
            (render_select(params, "sort", "Order", &ORDERS))
            (render_filter_buttons(params, "clusters"))
        }
        p.small {
            span role="status" {
                @if rows.len() < total { (format_number(rows.len() as u64)) " of " } (format_count(total as u64, "cluster", "clusters")) "."
            }
            @if !rows.is_empty() { " " (describe_share_basis(status)) }
        }
        @if !rows.is_empty() { (render_cluster_table(data, page.items)) }
        (page.render_links(params, "clusters", "clusters"))
    }
}

/// Renders the table of the clusters in `rows`. A second line explains a cluster's problems, if it has any.
pub(super) fn render_cluster_table(data: &DashboardData, rows: &[ClusterRow]) -> Html {
    let loads = rows.iter().map(|row| {
        row.fullest_part().map_or_default(|(part, load)| html! { (render_load(load)) (render_traffic(part)) })
    });
    let timelines = rows.iter().map(|row| {
        let fullest = row.fullest_part().map_or(row.parts[0], |(part, _)| part);
        html! { (graphs::render_load_history(data, fullest)) (graphs::render_cluster_timeline(data, row.name, &row.parts)) }
    });
    let controls = rows.iter().map(|row| actions::render_cluster_actions(data, row.name, &row.parts));
    let columns = [
        OptionalColumn::new("Load", "load", loads),
        OptionalColumn::new("History", "timeline", timelines),
        OptionalColumn::new("Actions", "actions", controls),
    ];
    let column_count = 5 + columns.iter().filter(|column| column.is_shown()).count();

    let hues = data.map.as_ref().map_or_default(map::assign_hues);
    let find_hue = |row: &ClusterRow| {
        let served = &data.map.as_ref().ok()?.clusters;
        let index =
            served.iter().position(|served| row.parts.iter().any(|part| *served.cluster == *part.cluster))?;
        hues.get(index).copied()
    };

    html! {
        table.rows #cluster-table {
            thead { tr {
                th scope="col" { "Cluster" } th scope="col" { "State" } th.region scope="col" { "Region" } th scope="col" { "In rotation" } th scope="col" { "Share" }
                @for column in &columns { (column.render_header()) }
            } }
            @for (index, row) in rows.iter().enumerate() {
                @let (in_rotation, total) = row.count_machines();
                @let notes = collect_row_notes(data, row);
                tbody id={ "cluster-" (row.name) } class={ "is-" (row.badge.icon) } {
                    tr {
                        th scope="row" {
                            @if let Some(hue) = find_hue(row) {
                                svg class={ "swatch hue" (hue) } viewBox="0 0 10 10" aria-hidden="true" { circle cx="5" cy="5" r="4.5" {} }
                            }
                            a href=(data.params.cluster_url(row.name)) { (row.name) }
                        }
                        td.health { (render_row_state(row)) }
                        td.region { (row.parts[0].region.as_deref().unwrap_or_default()) }
                        td.count { (in_rotation) " of " (format_count(total as u64, "node", "nodes")) }
                        td.share { (render_row_share(row)) }
                        @for column in &columns { (column.render_cell(index)) }
                    }
                    @if !notes.is_empty() {
                        tr.notes { td colspan=(column_count) { @for note in &notes { p { (note) } } } }
                    }
                }
            }
        }
    }
}

/// Names the part whose state is shown if the others have another.
fn render_row_state(row: &ClusterRow) -> Html {
    let others = &row.parts[1..];
    let is_mixed = others.iter().any(|part| HealthBadge::from_cluster(part).label != row.badge.label);
    html! {
        (row.badge.to_markup())
        @if is_mixed { " " span.small { "(" (row.parts[0].cluster) ")" } }
        @else if !others.is_empty() { " " span.small { "(" (row.parts.len()) " roles)" } }
    }
}

/// A site that still serves some roles shows their share. Its notes have the earlier share of the others.
fn render_row_share(row: &ClusterRow) -> Html {
    let mut serving = row.parts.clone();
    serving.retain(|part| part.failover.is_none() && part.share.is_some());
    if serving.is_empty() { render_share(&row.parts) } else { render_share(&serving) }
}

/// In a site, each note starts with a link to its part.
fn collect_row_notes(data: &DashboardData, row: &ClusterRow) -> Vec<Html> {
    let mut notes = Vec::new();
    for &part in &row.parts {
        let found = row.found_nodes.iter().find(|(cluster, _)| cluster.cluster == part.cluster);
        let mut part_notes = collect_notes(data, part, found.map_or_default(|(_, nodes)| nodes.as_slice()));
        if row.parts.len() == 1 {
            return part_notes;
        }

        if part.failover.is_some() {
            part_notes.push(render_share(&[part]));
        }
        part_notes.extend(render_role_override(data, part));
        for note in part_notes {
            notes.push(
                html! { a href=(data.params.cluster_url(&part.cluster)) { (part.cluster) } ": " (note) },
            );
        }
    }
    notes
}

/// Renders the override of one role with its own Clear, because that of the site's row does not end it.
fn render_role_override(data: &DashboardData, part: &ClusterStatus) -> Option<Html> {
    let entry = data.status.overrides.iter().find(|entry| *entry.target == *part.cluster)?;
    Some(html! {
        @if entry.begins_in_s.is_some() { "scheduled " }
        (entry.verdict) " override (" (render_message(&entry.why)) ") "
        (actions::render_override_actions(data, entry))
    })
}

/// Returns the notes below a cluster's row: the nodes that the search found or else those with problems,
/// which clusters took over its traffic, and why it has no clients although it is up.
fn collect_notes(data: &DashboardData, cluster: &ClusterStatus, found_nodes: &[NodeRow]) -> Vec<Html> {
    let params = &data.params;
    let mut notes = Vec::new();
    if found_nodes.is_empty() {
        let mut nodes = NodeRow::collect(cluster);
        nodes.retain(|node| node.badge.category <= HealthCategory::Drained);
        notes.extend(render_node_summary(&nodes));
    } else {
        let url =
            params.url_with(&[("cluster", &*cluster.cluster), ("state", ""), ("region", ""), ("page", "")]);
        let count = format_count(found_nodes.len() as u64, "matching node", "matching nodes");
        let summary = render_node_summary(found_nodes).unwrap_or_default();
        notes.push(html! { a href={ (url) "#nodes" } { (count) } ": " (summary) });
    }
    notes.extend(cluster.failover.as_ref().map(|failover| render_failover(failover, MAX_NAMED, params)));
    notes.extend(render_load_notices(cluster));
    notes.extend(render_shed_destinations(cluster, MAX_NAMED, params));
    notes.extend(render_routing_notices(cluster));
    notes.extend(render_unused_reason(data, cluster));
    notes
}

/// Renders the first few `nodes`, such as `sin-1, sin-2 down (connect: refused)`. Groups consecutive nodes
/// with the same state and error.
fn render_node_summary(nodes: &[NodeRow]) -> Option<Html> {
    let named = &nodes[..nodes.len().min(MAX_NAMED)];
    let groups = named.chunk_by(|a, b| a.badge.label == b.badge.label && a.cause() == b.cause());
    let summary = html! {
        @for (index, group) in groups.enumerate() {
            @if index > 0 { "; " }
            (group.iter().map(|node| &*node.status.node).collect::<Vec<_>>().join(", ")) " " (group[0].badge.label)
            @if let Some(cause) = group[0].cause() { " (" (render_message(cause)) ")" }
        }
        @if nodes.len() > named.len() { "; and " (nodes.len() - named.len()) " more" }
    };
    (!nodes.is_empty()).then_some(summary)
}

/// Renders why a cluster gets no clients of the map's service. Returns `None` if it has clients, or is not
/// up, which is explanation enough.
pub(super) fn render_unused_reason(data: &DashboardData, cluster: &ClusterStatus) -> Option<Html> {
    let served =
        data.map.as_ref().ok()?.clusters.iter().find(|served| *served.cluster == *cluster.cluster)?;
    // A cluster with a tiny share of the address space can still get many queries.
    let has_queries = data.status.share_window.is_some()
        && cluster.failover.is_none()
        && cluster.share.is_some_and(|share| share.fraction > 0.0);
    if cluster.state != DisplayState::Up || has_queries {
        return None;
    }
    let reason = served.unused?;
    Some(html! { "No clients: " (render_message(reason.description())) })
}
