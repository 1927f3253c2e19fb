//! The query counts of a running server, by which `drill --live` and `diff --live` weight its clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::live_notes::LiveNotes;
use crate::cli::support::control_client::ControlClient;
use crate::cli::support::status_text::answer_counts;
use steerdns_core::observability::status::ServerStatus;

/// How many queries a server has steered to each cluster, by cluster name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AnswerWeights {
    /// The queries in the recent period that the shares in `steerdns status` cover.
    Recent(BTreeMap<Arc<str>, u64>),
    /// All queries since the server started, because it has too few recent ones.
    SinceStartup(BTreeMap<Arc<str>, u64>),
    /// There are no queries, so all client addresses count equally.
    AddressSpace,
}

impl AnswerWeights {
    pub(crate) fn fetch(server: &ControlClient) -> Result<AnswerWeights, String> {
        Ok(AnswerWeights::from_status(&server.get_typed("/status")?))
    }

    /// Returns the counts by cluster name, or `None` if there are no queries yet.
    pub(crate) fn by_cluster(&self) -> Option<&BTreeMap<Arc<str>, u64>> {
        match self {
            AnswerWeights::Recent(counts) | AnswerWeights::SinceStartup(counts) => Some(counts),
            AnswerWeights::AddressSpace => None,
        }
    }

    /// Adds a warning to `notes` unless the weights are recent queries.
    pub(crate) fn add_warning_to(&self, notes: &mut LiveNotes) {
        match self {
            AnswerWeights::Recent(_) => {}
            AnswerWeights::SinceStartup(_) => notes.add_warning(
                "the server reports too few recent queries, so shares of queries cover the time since it \
                 started",
            ),
            AnswerWeights::AddressSpace => notes.add_warning(
                "the server has not answered any service queries yet, so all shares are of address space",
            ),
        }
    }

    /// Prefers recent counts to those since startup, and falls back to address space.
    fn from_status(status: &ServerStatus) -> AnswerWeights {
        if let Some(window) = status.share_window {
            let counts = status.clusters.iter().filter_map(|cluster| {
                let count = (cluster.share?.fraction * window.queries as f64).round() as u64;
                Some((Arc::clone(&cluster.cluster), count))
            });
            return AnswerWeights::Recent(counts.collect());
        }
        let counts: BTreeMap<Arc<str>, u64> =
            answer_counts(status).into_iter().map(|(cluster, count)| (cluster.into(), count)).collect();
        match counts.values().any(|count| *count > 0) {
            true => AnswerWeights::SinceStartup(counts),
            false => AnswerWeights::AddressSpace,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn recent_queries_take_precedence_over_those_since_startup() {
        let weigh = |status: &Value| {
            AnswerWeights::from_status(&serde_json::from_value::<ServerStatus>(status.clone()).unwrap())
        };
        let mut status = json!({});
        assert_eq!(weigh(&status), AnswerWeights::AddressSpace);
        status["answers_by_cluster"] = json!([{ "cluster": "sin", "reason": "first", "answers": 9000 }]);
        assert_eq!(weigh(&status), AnswerWeights::SinceStartup([("sin".into(), 9000)].into()));
        status["share_window"] = json!({ "seconds": 60, "queries": 200 });
        status["clusters"] = json!([
            { "cluster": "fra", "share": { "fraction": 0.9, "of": "queries" } },
            { "cluster": "sin", "share": { "fraction": 0.1, "of": "queries" } },
        ]);
        assert_eq!(weigh(&status), AnswerWeights::Recent([("fra".into(), 180), ("sin".into(), 20)].into()));
    }
}
