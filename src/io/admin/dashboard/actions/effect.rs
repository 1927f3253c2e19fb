//! Renders the predicted effect of a drain or a clear.

use maud::{Html, html};

use crate::admin::dashboard::format::{format_count, format_percent, render_message};
use crate::admin::dashboard::health::ClusterUtilization;
use crate::admin::override_preview::{OverridePreview, PreviewedMove};
use steerdns_core::observability::shares::ClusterShareBasis;
use steerdns_core::observability::status::ClusterStatus;

/// The maximum number of moves in the table. The rest are summed up in one line.
const MAX_LISTED_MOVES: usize = 8;

pub(super) fn render_effect(preview: &OverridePreview) -> Html {
    let (listed, others) = preview.moves.split_at(preview.moves.len().min(MAX_LISTED_MOVES));
    let basis = preview.share_basis.label();
    let has_latency = listed.iter().any(|moved| moved.added_ms.is_some());
    let has_load = listed.iter().any(|moved| moved.utilization.is_some());

    html! {
        p #action-effect { (summarize_moves(preview)) }
        @if !listed.is_empty() {
            table {
                thead { tr {
                    th scope="col" { "From" } th scope="col" { "To" } th scope="col" { "Share of " (basis) }
                    @if has_latency { th scope="col" { "RTT change" } }
                    @if has_load { th scope="col" { "Projected load" } }
                } }
                tbody {
                    @for moved in listed {
                        tr {
                            td { (moved.from.as_deref().unwrap_or("no healthy cluster")) }
                            td {
                                @if moved.from == moved.to { "other nodes of " }
                                (moved.to.as_deref().unwrap_or("no healthy cluster"))
                            }
                            td { (format_percent(moved.share)) }
                            @if has_latency { td { (moved.added_ms.map_or_else(|| "–".to_owned(), |ms| format!("{ms:+.0}\u{a0}ms"))) } }
                            @if has_load { td { (render_load(moved.utilization)) } }
                        }
                    }
                }
            }
        }
        p.small {
            @if !others.is_empty() {
                "Not listed: " (format_count(others.len() as u64, "smaller move", "smaller moves")) " with "
                (format_percent(sum_shares(others.iter()))) " of " (basis) ". "
            }
            "Predicted from this nameserver's current node health and overrides."
            @if preview.share_basis == ClusterShareBasis::Queries && !listed.is_empty() {
                " Each cluster's recent queries are divided among its destinations by address space."
            }
        }
        @for warning in &preview.warnings { p.warning { b { "Warning: " } (render_message(warning)) } }
        @for note in &preview.notes { p { (render_message(note)) } }
    }
}

/// Warns about the first few `clusters` that are already above capacity and would take over more clients.
/// Skips moves with a projected load, because the preview table marks those.
pub(crate) fn describe_overloaded_destinations(
    moves: &[PreviewedMove],
    clusters: &[ClusterStatus],
) -> Vec<String> {
    let takes_over = |cluster: &&ClusterStatus| {
        moves.iter().any(|moved| {
            moved.to.as_ref() == Some(&cluster.cluster)
                && moved.from != moved.to
                && moved.utilization.is_none()
        })
    };
    let warnings = clusters.iter().filter(takes_over).filter_map(|cluster| {
        let load = ClusterUtilization::from_cluster(cluster).filter(|load| load.is_overloaded())?;
        Some(format!(
            "{} will take over clients, but its load is already {}",
            cluster.cluster,
            load.to_label()
        ))
    });
    warnings.take(MAX_LISTED_MOVES).collect()
}

/// Returns one or two sentences, such as `46% of queries will move to another cluster.`
fn summarize_moves(preview: &OverridePreview) -> String {
    let describe = |predicate: fn(&PreviewedMove) -> bool, consequence: &str| {
        let mut matching = preview.moves.iter().filter(|moved| predicate(moved)).peekable();
        matching.peek()?;
        let share = format_percent(sum_shares(matching));
        let basis = preview.share_basis.label();
        Some(format!("{share} of {basis} will {consequence}."))
    };
    let sentences: Vec<String> = [
        describe(|moved| moved.to.is_none(), "have no healthy cluster"),
        describe(|moved| moved.to.is_some() && moved.from != moved.to, "move to another cluster"),
        describe(|moved| moved.from == moved.to, "move to other nodes of the same cluster"),
    ]
    .into_iter()
    .flatten()
    .collect();
    if sentences.is_empty() { "No clients will move.".into() } else { sentences.join(" ") }
}

fn sum_shares<'m>(moves: impl Iterator<Item = &'m PreviewedMove>) -> f64 {
    moves.map(|moved| moved.share).sum()
}

/// `utilization` is a fraction of the capacity. Marks an overload, and renders a dash if the load is unknown.
fn render_load(utilization: Option<f64>) -> Html {
    match utilization {
        Some(fraction) if fraction > 1.0 => {
            html! { b.refused { (format_percent(fraction)) " (overload)" } }
        }
        Some(fraction) => html! { (format_percent(fraction)) },
        None => html! { "–" },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_that_is_already_overloaded_gets_a_warning() {
        let cluster = |(name, assigned): (&str, f64)| -> ClusterStatus {
            let load = serde_json::json!({ "assigned": assigned, "capacity": 1.0, "known": false });
            serde_json::from_value(serde_json::json!({ "cluster": name, "state": "up", "load": load }))
                .unwrap()
        };
        let moved = |to: &str| PreviewedMove {
            from: Some("jkt".into()),
            to: Some(to.into()),
            share: 0.1,
            added_ms: None,
            utilization: None,
        };
        let clusters = [("sgn", 1.78), ("bkk", 0.6), ("eze", 2.2)].map(cluster);
        assert_eq!(
            describe_overloaded_destinations(&["sgn", "bkk"].map(moved), &clusters),
            ["sgn will take over clients, but its load is already ~178% (estimated)"]
        );
    }

    #[test]
    fn many_moves_are_summed_up_and_an_overload_is_marked() {
        let moved = |number: usize| PreviewedMove {
            from: Some("sin".into()),
            to: Some(format!("edge-{number}").into()),
            share: 0.02,
            added_ms: Some(12.4),
            utilization: (number == 0).then_some(2.2),
        };
        let preview = OverridePreview {
            node_count: 2,
            is_fleet_wide: false,
            moves: (0..MAX_LISTED_MOVES + 2).map(moved).collect(),
            share_basis: ClusterShareBasis::Queries,
            warnings: vec!["sin falls below `min_nodes`".into()],
            notes: vec!["<script>".into()],
            removes_last_node: false,
        };
        let page = render_effect(&preview).into_string();
        for expected in [
            "20% of queries will move to another cluster.",
            "2 smaller moves with 4.0% of queries",
            "+12\u{a0}ms",
            "220% (overload)",
            "<code>min_nodes</code>",
            "&lt;script&gt;",
        ] {
            assert!(page.contains(expected), "`{expected}` is not in {page}");
        }
        assert_eq!(page.matches("edge-").count(), MAX_LISTED_MOVES);
    }
}
