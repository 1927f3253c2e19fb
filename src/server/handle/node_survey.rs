//! Reports whether nodes are back in rotation, for `clear`.

use std::time::Duration;

use crate::error::shutting_down;
use crate::fleet::node_surveys::survey_nodes;
use crate::handle::ServerHandle;
use steerdns_core::base::text::format_count;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::status::node_survey::{PendingNode, SURVEYED_TARGETS_MAX};
use steerdns_io::admin::error::AdminError;

/// The maximum number of nodes that the reply to `clear` names.
const MAX_LISTED_NODES: usize = 5;

impl ServerHandle {
    pub(crate) async fn find_pending_nodes(
        &self,
        selector: NodeSelector,
        max_probe_age: Duration,
    ) -> Result<Vec<PendingNode>, AdminError> {
        let survey =
            survey_nodes(&self.context, selector.clone(), max_probe_age).await.ok_or_else(shutting_down)?;
        if survey.count_targets() > SURVEYED_TARGETS_MAX {
            return Err(AdminError::invalid(format!(
                "cannot wait for more than {SURVEYED_TARGETS_MAX} health checks of addresses; select fewer nodes"
            )));
        }
        let Some(fleet) = self.fleet.wait_for_join().await else {
            return Ok(survey.find_pending_nodes(&[]));
        };

        // Survey again, because a peer may confirm a status that has changed here in the meantime.
        let peers = fleet.survey_peers(&selector, max_probe_age).await;
        let survey = survey_nodes(&self.context, selector, max_probe_age).await.ok_or_else(shutting_down)?;
        Ok(survey.find_pending_nodes(&peers))
    }

    /// Returns a line for each of the first few nodes that stay out of rotation without their override.
    pub(super) async fn describe_obstacles(&self, selector: NodeSelector) -> Vec<String> {
        let Some(survey) = survey_nodes(&self.context, selector, Duration::ZERO).await else {
            return Vec::new();
        };
        let mut lines: Vec<String> = survey.describe_obstacles().collect();
        if lines.len() > MAX_LISTED_NODES {
            let others = format_count(lines.len() - MAX_LISTED_NODES, "other node");
            lines.truncate(MAX_LISTED_NODES);
            lines.push(format!("run `steerdns nodes` to see {others}"));
        }
        lines
    }
}
