//! Previews an override for the dashboard.

use crate::error::shutting_down;
use crate::handle::ServerHandle;
use crate::overrides::validate_request;
use crate::requests::PublisherRequest;
use std::sync::Arc;
use std::time::Instant;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::override_preview::{OverrideAction, OverridePreview};
use steerdns_io::admin::requests::OverrideRequest;
use steerdns_io::clock::unix_now;

impl ServerHandle {
    /// Changes nothing. Blocks, and can be slow. Fails if the change itself would be rejected.
    pub(crate) fn preview_override(
        &self,
        action: OverrideAction,
        target: &str,
        at: &str,
    ) -> Result<OverridePreview, AdminError> {
        let request = OverrideRequest {
            target: target.into(),
            verdict: action.keyword().into(),
            why: "preview".into(),
            at: at.into(),
            keep_scheduled: action == OverrideAction::Clear && at.is_empty(),
            ..OverrideRequest::default()
        };
        let plan = Arc::clone(&self.context.snapshot_cell.load().plan);
        let change = validate_request(&request, &plan.inventory, Instant::now(), unix_now())
            .map_err(AdminError::invalid)?;
        let simulated =
            self.context.requests.try_call_blocking(|reply| PublisherRequest::PreviewOverride(change, reply));
        let simulated = simulated.unwrap_or_else(|| Err(shutting_down()))?;
        Ok(simulated.into_preview(action, &self.context.stats, self.fleet.get().is_some()))
    }
}
