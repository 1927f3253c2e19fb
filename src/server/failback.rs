//! Manual failback: its file, its events, and what a `clear` means for clients.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::path::Path;
use std::time::{Instant, SystemTime};

use serde_json::json;

use super::alerting::unix_now;
use super::keeping::Keeper;
use crate::files::text::duration;
use crate::health::overrides::{ClearScope, NodeSelector};
use crate::io::admin::events::EventKind;
use crate::io::state::{self, FAILBACKS_FILE};
use crate::server::stats::Stats;
use crate::serving::publisher::Publisher;
use crate::serving::publisher::changes::FailbackEvent;

/// The clusters whose clients a `clear` lets back, a line each; empty: there are none.
pub(super) fn returning(publisher: &Publisher, target: &NodeSelector, reach: ClearScope) -> Vec<String> {
    let inventory = &publisher.plan().inventory;
    let of_all = if reach == ClearScope::All { publisher.releasable_clusters(target) } else { Vec::new() };
    let line = |id| {
        let cluster = inventory.cluster(id);
        match publisher.is_held_back(id) {
            // The cluster is down, or an override keeps it out at the moment.
            false => format!("{}: its clients return as soon as it is up", cluster.key),
            true if cluster.slow_start.is_zero() => format!("{}: its clients return", cluster.key),
            true => {
                format!(
                    "{}: its clients return over {} (`ramp`)",
                    cluster.key,
                    duration::format_duration(cluster.slow_start)
                )
            }
        }
    };
    of_all.into_iter().map(line).collect()
}

/// Has the memory of clusters that failed written.
pub(super) fn keep(keeper: &Keeper, state: &Path, publisher: &Publisher) {
    let (state, kept, now) =
        (state.to_owned(), publisher.failbacks().to_stored(Instant::now()), SystemTime::now());
    keeper.keep(FAILBACKS_FILE, move || {
        state::write_failbacks(&state, &kept, now).map_err(|error| error.to_string())
    });
}

/// Logs that a cluster is up again without its clients, or that these return, and adds that to the events.
pub(super) fn report(news: &FailbackEvent, stats: &Stats) {
    let FailbackEvent { cluster, is_held_back } = news;
    let what = match is_held_back {
        true => format!(
            "{cluster} is up again, but its clients stay elsewhere until an operator runs `steerdns clear {cluster}`"
        ),
        false => format!("clients return to {cluster}"),
    };
    tracing::warn!(%cluster, "{what}");
    let details = json!({ "cluster": &**cluster, "held_back": is_held_back });
    stats.events().publish(unix_now(), EventKind::Failback, &what, details);
}
