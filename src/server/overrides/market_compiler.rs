//! Keeps the plan's maps in step with the drains for some clients. It compiles from the active plan, so neither a pinned
//! commit nor broken files are in its way.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use crate::context::ServerContext;
use crate::process::threads::spawn_background;
use crate::requests::PublisherRequest;
use crate::stats::ServerStats;
use steerdns_core::authority::plan::market_drains::MarketMaps;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_io::load::LoadedConfig;
use steerdns_io::load::location_source::LocationSource;

/// How long before a drain starts or ends its maps are compiled, which takes seconds with a City database.
const LEAD_TIME: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Compiles on a background thread, one set of drains at a time.
#[derive(Default)]
pub(crate) struct MarketCompiler {
    is_compiling: bool,
    compiled: Option<Box<MarketMaps>>,
    failed_at: Option<Instant>,
}

impl MarketCompiler {
    /// Activates the maps that are due, and starts to compile the next ones.
    pub(crate) fn update(&mut self, publisher: &mut Publisher, context: &ServerContext, now: Instant) {
        let active = publisher.overrides().market_drains();
        if let Some(maps) = self.compiled.take_if(|maps| maps.drains == active) {
            publisher.handle_event(PublisherEvent::MarketsCompiled(maps), now);
        }

        let plan = publisher.plan();
        let wanted = if plan.market_drains == active {
            publisher.overrides().next_market_drains(now + LEAD_TIME).filter(|next| *next != active)
        } else {
            Some(active)
        };
        self.compiled.take_if(|maps| Some(&maps.drains) != wanted.as_ref() || !maps.applies_to(plan));

        let is_paused = self.failed_at.is_some_and(|failed_at| now < failed_at + RETRY_DELAY);
        let Some(drains) = wanted else { return };
        if self.is_compiling || self.compiled.is_some() || is_paused {
            return;
        }

        let plan = plan.clone();
        let source = context.stats.state.location_source();
        let requests = context.requests.clone();
        self.is_compiling = true;
        let started = spawn_background("markets", move || {
            let result = catch_unwind(AssertUnwindSafe(|| source?.compile_market_drains(&plan, drains)));
            let result = result.unwrap_or_else(|_| Err("internal error; this is a bug".into()));
            requests.send_blocking(PublisherRequest::MarketsCompiled(result.map(Box::new)));
        });
        if let Err(error) = started {
            self.finish(Err(format!("cannot start a thread: {error}")), now);
        }
    }

    pub(crate) fn finish(&mut self, result: Result<Box<MarketMaps>, String>, now: Instant) {
        self.is_compiling = false;
        match result {
            Ok(maps) => self.compiled = Some(maps),
            Err(error) => {
                log_failure(&error);
                self.failed_at = Some(now);
            }
        }
    }
}

/// Blocks, so that not even the first answer lacks a drain.
pub(crate) fn restore_market_drains(publisher: &mut Publisher, stats: &ServerStats, now: Instant) {
    let mut overrides = publisher.overrides().clone();
    overrides.advance_time(now, &mut Vec::new());
    let drains = overrides.market_drains();
    if drains.is_empty() {
        return;
    }

    match stats
        .state
        .location_source()
        .and_then(|source| source.compile_market_drains(publisher.plan(), drains))
    {
        Ok(maps) => publisher.handle_event(PublisherEvent::MarketsCompiled(Box::new(maps)), now),
        Err(error) => log_failure(&error),
    }
}

/// Blocks, so that a reload does not send the clients back for a moment. Expectations and the removal guard must have seen
/// `loaded` before.
pub(crate) fn keep_market_drains(loaded: &mut LoadedConfig, drains: &[NodeSelector]) {
    if drains.is_empty() {
        return;
    }

    let maps = match &loaded.locations {
        Some(locations) => {
            Ok(loaded.plan.compile_market_drains(drains.to_vec(), locations, loaded.geo_fingerprint))
        }
        None => LocationSource::new(loaded).compile_market_drains(&loaded.plan, drains.to_vec()),
    };
    match maps {
        Ok(maps) => loaded.plan = loaded.plan.with_market_maps(maps),
        Err(error) => log_failure(&error),
    }
}

fn log_failure(error: &str) {
    tracing::error!("failed to apply the drains for some clients, and will retry: {error}");
}
