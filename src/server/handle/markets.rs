//! The steps before and after an override that only a drain for some clients needs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;

use super::ServerHandle;
use steerdns_core::authority::impact::market_moves::find_destinations;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::text::join_truncated;
use steerdns_core::health::overrides::{NodeSelector, OverrideChange};
use steerdns_core::steering::market::Market;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::OverrideRequest;

/// How long a command waits for the new maps. The admin listener closes a connection after a minute.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_LISTED_CLUSTERS: usize = 3;

/// What the reply to a new drain needs.
pub(super) struct CheckedMarket {
    market: Market,
    locations: LocationTable,
    before: Arc<Snapshot>,
}

impl ServerHandle {
    /// Fails if a drain would match no client, or would be ignored by a member of the fleet. Returns `None` for other changes.
    pub(super) async fn check_market(
        &self,
        change: &OverrideChange,
        request: &OverrideRequest,
    ) -> Result<Option<CheckedMarket>, AdminError> {
        let OverrideChange::Set(runtime) = change else { return Ok(None) };
        let NodeSelector::Market { clients, .. } = &runtime.target else { return Ok(None) };

        if !request.here
            && let Some(name) = self.find_unsupporting_member().await
        {
            return Err(AdminError::conflict(format!(
                "nameserver `{name}` runs a release that ignores drains for some clients; upgrade it first, or use a \
                 rule with `only`"
            )));
        }

        let source = self.context.stats.state.location_source();
        let locations = spawn_blocking(move || source?.read()).await;
        let locations =
            locations.unwrap_or_else(|error| Err(error.to_string())).map_err(AdminError::internal)?;

        let market: Market = clients.parse().map_err(AdminError::invalid)?;
        if let Some(reason) = market.explain_mismatch(&locations.locations) {
            return Err(AdminError::invalid(reason));
        }
        Ok(Some(CheckedMarket { market, locations, before: self.current_snapshot() }))
    }

    async fn find_unsupporting_member(&self) -> Option<Arc<str>> {
        let fleet = self.fleet.wait_for_join().await?;
        let member = fleet.member();
        let mut peers = member.peers().iter();
        let (name, _) = peers.find(|(_, peer)| peer.ignores_market_drains())?;
        Some(Arc::clone(name))
    }

    /// Waits until the answers show that the drain of `target` was set or cleared. Returns the lines to append to the reply.
    pub(super) async fn await_market_maps(
        &self,
        target: &NodeSelector,
        checked: Option<CheckedMarket>,
    ) -> Result<String, AdminError> {
        let deadline = Instant::now() + COMPILE_TIMEOUT;
        let after = loop {
            let snapshot = self.current_snapshot();
            let is_active = snapshot.overrides.iter().any(|runtime| runtime.target == *target);
            if snapshot.plan.market_drains.contains(target) == is_active {
                break snapshot;
            }
            if Instant::now() > deadline {
                return Err(AdminError::unavailable(format!(
                    "the change of {target} was accepted, but is not in effect yet; see `steerdns overrides` and the log"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };

        let Some(CheckedMarket { market, locations, before }) = checked else { return Ok(String::new()) };
        let destinations =
            spawn_blocking(move || find_destinations(&before, &after, &market, &locations)).await;
        let moves = match destinations.unwrap_or_default() {
            none if none.is_empty() => {
                "no further clients move: they already get another cluster, or this is the only one left"
                    .into()
            }
            keys => format!("these clients move to {}", join_truncated(keys, MAX_LISTED_CLUSTERS)),
        };
        Ok(format!("\n{moves}\nclients whose resolver is elsewhere and sends no client subnet stay"))
    }

    fn current_snapshot(&self) -> Arc<Snapshot> {
        arc_swap::Guard::into_inner(self.context.snapshot_cell.load())
    }
}
