//! Formats an explanation for `_why` TXT records. The keywords that begin the lines are a released interface.

use std::net::IpAddr;

use super::{AnswerExplanation, ExplainedCluster, ExplainedNode, format_omitted_count};
use crate::observability::full_nodes::FULL_NODE_NOTICE;
use crate::topology::cluster::OverrideKind;

// These limits keep a usual response within one datagram.
const MAX_CLUSTERS: usize = 4;
const MAX_NODES: usize = 8;
const MAX_ADDRESSES: usize = 64;
/// The maximum length of a string in a TXT record, in bytes (RFC 1035 §3.3).
const MAX_TXT_STRING_LEN: usize = 255;

impl AnswerExplanation {
    /// Formats the explanation as a few lines of at most 255 bytes each.
    pub fn to_short_lines(&self) -> Vec<String> {
        let mut lines = vec![format!("client {}", self.client)];
        if !self.follows.is_empty() {
            lines.push(format!("follows {}", self.follows));
        }
        if !self.place.is_empty() {
            lines.push(format!("place {}", self.place));
            lines.push(format!("rule {}", self.short_rule));
        } else if !self.location_error.is_empty() {
            lines.push(format!(
                "place unknown ({}); the RTTs shown are averages for all clients with the same cluster ranking",
                self.location_error
            ));
        }
        if !self.share.is_empty() {
            lines.push(format!("share {}", self.share));
        }

        lines.push(self.format_policy_line());
        lines.push(format!("slot {} scope {}: {}", self.format_slot(), self.scope, self.scope_why));
        lines.extend(self.format_answer_lines());
        if self.is_ttl_reduced {
            lines.push(format!("ttl {}: {}", self.ttl_s, self.ttl_why));
        }

        lines.extend(self.format_skipped(MAX_CLUSTERS).iter().map(|phrase| format!("skipped {phrase}")));
        let troubled = self.list.iter().filter_map(|entry| Some((&entry.cluster, entry.path_note.as_ref()?)));
        for (cluster, note) in troubled.take(MAX_CLUSTERS) {
            lines.push(format!("path {cluster} is {note}"));
        }
        let penalized = self.list.iter().filter(|entry| entry.penalty_ms > 0.0).take(MAX_CLUSTERS);
        lines.extend(penalized.filter_map(|entry| Some(format!("{} {}", entry.cluster, entry.path?))));
        lines.extend(self.format_node_lines());

        lines.iter_mut().for_each(|line| truncate_with_ellipsis(line, MAX_TXT_STRING_LEN));
        lines
    }

    fn format_policy_line(&self) -> String {
        // The key of an inline policy only repeats the queried name. A named policy's key has no space.
        let name = if self.policy.starts_with("service ") { "ranking" } else { self.policy.as_str() };
        let clusters: Vec<String> = self.list.iter().take(MAX_CLUSTERS).map(format_cluster).collect();
        let omitted = format_omitted_count(self.list.len(), MAX_CLUSTERS, "");
        format!("policy {name}: {}{omitted} (n/m: nodes in rotation)", clusters.join(", "))
    }

    fn format_answer_lines(&self) -> Vec<String> {
        let cluster = self.cluster.as_deref().unwrap_or(self.reason);
        let mut remarks = self.format_other_clusters();
        if let Some(rotation) = self.describe_rotation() {
            remarks += &format!(", {rotation}");
        }
        let separator = if remarks.is_empty() { "" } else { "," };
        let mut line = format!("answer {cluster} ({}){remarks}{separator} ttl {}:", self.reason, self.ttl_s);

        let addresses = self.possible_addresses();
        let mut values: Vec<String> = self.target.iter().cloned().collect();
        values.extend(addresses.iter().take(MAX_ADDRESSES).map(IpAddr::to_string));
        if addresses.len() > MAX_ADDRESSES {
            values.push(format!("and {} more", addresses.len() - MAX_ADDRESSES));
        }

        let mut lines = Vec::new();
        for value in values {
            if line.len() + value.len() >= MAX_TXT_STRING_LEN {
                lines.push(std::mem::replace(&mut line, "answer continued:".into()));
            }
            line += &format!(" {value}");
        }
        lines.push(line);
        lines
    }

    /// Describes the nodes that fail, drain, are full or have an override.
    fn format_node_lines(&self) -> Vec<String> {
        let mut nodes: Vec<_> =
            self.list.iter().flat_map(|entry| entry.nodes.iter().map(move |node| (entry, node))).collect();
        // For the healthy nodes of other clusters, the `skipped` lines say enough.
        nodes.retain(|(entry, node)| {
            is_failing(node) || self.is_in_answer(entry) || entry.pool_status == "short"
        });
        // An override or a full node needs only one line, however many checks the address passes.
        nodes.dedup_by(|(_, next), (_, first)| {
            next.address == first.address
                && !is_failing(next)
                && (next.override_kind.is_some() || next.is_full)
        });
        // The limit must not hide an override that keeps a failed node in the answer, or failures behind drains.
        nodes.sort_by_key(|(entry, node)| {
            let is_forced_into_answer =
                self.is_in_answer(entry) && node.override_kind == Some(OverrideKind::Up);
            (!is_failing(node), !is_forced_into_answer)
        });
        let mut lines: Vec<String> = nodes.into_iter().filter_map(|(_, node)| format_node(node)).collect();

        if lines.len() > MAX_NODES {
            let omitted = format_omitted_count(lines.len(), MAX_NODES, " nodes");
            lines.truncate(MAX_NODES);
            truncate_with_ellipsis(&mut lines[MAX_NODES - 1], MAX_TXT_STRING_LEN - omitted.len());
            lines[MAX_NODES - 1].push_str(&omitted);
        }
        lines
    }
}

fn format_cluster(entry: &ExplainedCluster) -> String {
    let ExplainedCluster { cluster, penalty_ms, nodes_in_rotation, node_count, .. } = entry;
    let penalty = if *penalty_ms > 0.0 { format!("+{penalty_ms:.0}ms") } else { String::new() };
    let note = match entry.client_limit {
        Some(share) => format!(" (limited, accepts {:.0}%)", 100.0 * share),
        None if entry.held_back_s.is_some() => " (awaiting failback)".into(),
        None => String::new(),
    };
    let rtt = entry.format_rtt(0);
    format!("{cluster} {rtt}{penalty} {}{note} {nodes_in_rotation}/{node_count}", entry.display_status())
}

fn is_failing(node: &ExplainedNode) -> bool {
    !node.cause.is_empty() || node.has_split_vote()
}

/// Omits who set an override and why, because anyone behind an allowed resolver can read the answer.
fn format_node(node: &ExplainedNode) -> Option<String> {
    let rotation = match node.override_kind {
        Some(OverrideKind::Up) => ", forced up by an override",
        Some(OverrideKind::Down) => ", forced down by an override",
        Some(OverrideKind::Drain) => ", drained by an override",
        None if node.drains => ", draining at the node's request",
        None => "",
    };
    let rotation = if node.is_full { format!("{rotation}, {FULL_NODE_NOTICE}") } else { rotation.to_owned() };
    let cause = if node.has_split_vote() { node.format_votes() } else { node.format_cause() };
    if rotation.is_empty() && cause.is_empty() {
        return None;
    }

    let separator = if cause.is_empty() { "" } else { ": " };
    let check = if cause.is_empty() || node.check.is_empty() {
        String::new()
    } else {
        format!(" (health check {})", node.check)
    };
    let status = node.format_status();
    Some(format!("{} {} {status}{check}{rotation}{separator}{cause}", node.node, node.address))
}

/// Truncates `text` to at most `max_bytes` bytes, ending it with `…` if anything was removed.
fn truncate_with_ellipsis(text: &mut String, max_bytes: usize) {
    if text.len() > max_bytes {
        while text.len() + '…'.len_utf8() > max_bytes {
            text.pop();
        }
        text.push('…');
    }
}
