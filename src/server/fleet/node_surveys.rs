//! Asks the connected peers whether nodes are back in rotation, and answers their requests.
//!
//! ```text
//! request = "survey" JSON of SurveyRequest          reply = JSON of PeerSurvey
//! ```

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::Fleet;
use crate::context::{ServerContext, lock_quality};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::status::node_survey::{NodeSurvey, PeerSurvey};

pub(super) const REQUEST_PREFIX: &str = "survey";
/// Shorter than the time for which `clear --wait` waits for this server.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
struct SurveyRequest {
    target: String,
    max_probe_age: Duration,
}

/// Counts the probes that started at most `max_probe_age` ago. Returns `None` during shutdown.
pub(crate) async fn survey_nodes(
    context: &ServerContext,
    selector: NodeSelector,
    max_probe_age: Duration,
) -> Option<NodeSurvey> {
    let now = Instant::now();
    let since = now.checked_sub(max_probe_age).unwrap_or(now);
    let context = context.clone();

    // This takes a while with thousands of nodes.
    let survey = tokio::task::spawn_blocking(move || {
        let snapshot = arc_swap::Guard::into_inner(context.snapshot_cell.load());
        NodeSurvey::new(&snapshot, &selector, |key| {
            lock_quality(&context.quality).latest_result_since(key, since)
        })
    });
    survey.await.ok()
}

impl Fleet {
    /// A peer's survey is `None` if it did not respond.
    pub(crate) async fn survey_peers(
        self: &Arc<Fleet>,
        selector: &NodeSelector,
        max_probe_age: Duration,
    ) -> Vec<(Arc<str>, Option<PeerSurvey>)> {
        let request = SurveyRequest { target: selector.to_string(), max_probe_age };
        let request = format!("{REQUEST_PREFIX}{}", serde_json::to_string(&request).unwrap_or_default());

        let mut calls = JoinSet::new();
        for (peer, _) in self.mesh.connected_peers() {
            let fleet = Arc::clone(self);
            let request = request.clone();
            calls.spawn(async move {
                let reply =
                    tokio::time::timeout(REPLY_TIMEOUT, fleet.mesh.call_peer(&peer, request.as_bytes()))
                        .await;
                (peer, reply.ok().and_then(Result::ok).and_then(|reply| serde_json::from_slice(&reply).ok()))
            });
        }

        let mut surveys = calls.join_all().await;
        surveys.sort_by(|(a, _), (b, _)| a.cmp(b));
        surveys
    }

    pub(super) async fn serve_survey(&self, request: &[u8]) -> Option<Vec<u8>> {
        let SurveyRequest { target, max_probe_age } = serde_json::from_slice(request).ok()?;
        let survey = survey_nodes(&self.shared, NodeSelector::parse(&target).ok()?, max_probe_age).await?;
        serde_json::to_vec(&survey.into_peer_survey()).ok()
    }
}
