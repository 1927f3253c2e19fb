//! Measures what a change of the files does to clients: compares two Plans, both with all nodes up except those that overrides
//! exclude.
//!
//! ```text
//! moves     which clients go from which cluster to which, from which countries and autonomous systems
//! named     which records, services, clusters and signatures of zones are added, removed or changed
//! text      a Change as text and Markdown
//! ```

mod moves;
mod named;
mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use super::result::{Part, Spread};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;
use crate::places::geo::location_table::LocationTable as AllPlaces;
use crate::serving::snapshot::Snapshot;

/// One side of the comparison.
#[derive(Clone, Copy)]
pub struct Side<'s> {
    /// The side's Plan, as a Snapshot with all nodes up.
    pub snapshot: &'s Snapshot,
    /// The places of the side's clients.
    pub places: &'s AllPlaces,
    /// The side's zones with all of their records.
    pub zones: &'s [(Name, Vec<Record>)],
    /// Formats a record's type and RDATA.
    pub write: &'s dyn Fn(&Record) -> (String, String),
}

/// What a change does. All shares are 0..=1.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Change {
    /// The share of clients whom another cluster answers, in the services of [`Change::most_moved`], so that unaffected
    /// services do not hide it.
    pub moved: f64,
    /// The share of clients who lose their answer, in the service with the most of them.
    pub unanswered: f64,
    /// The share of queries for the services of [`Change::most_moved`] that another cluster answers, by a running
    /// server's counts; `null` without them.
    pub queries: Option<f64>,
    /// What no longer has an answer: zones; services, or one of their types.
    pub gone: Vec<String>,
    /// The moves of clients.
    pub moves: Vec<Moves>,
    /// Changed records, grouped by name and type.
    pub records: Vec<Changed>,
    /// Services.
    pub services: Vec<Changed>,
    /// Clusters and their nodes.
    pub clusters: Vec<Changed>,
    /// Zones that are signed (DNSSEC) from now on, no longer, or in another way.
    pub signing: Vec<Changed>,
    /// Guarantees that the change breaks: names that had answers, serials that must rise, N-1, the one-TTL promise, expectations.
    pub broken: Vec<String>,
}

/// Services with the same answers, and the moves of their clients.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Moves {
    /// The services' names.
    pub services: Vec<String>,
    /// `A`, `AAAA` or both.
    pub types: Vec<&'static str>,
    /// The services' policy after the change.
    pub policy: String,
    /// What moves the clients, if it is the table of round-trip times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub because: Option<String>,
    /// Clients whom another cluster answers.
    pub moved: Part,
    /// Clients who lose their answer.
    pub unanswered: Part,
    /// The moves between clusters, the largest first.
    pub moves: Vec<Moved>,
    /// The share of clients who were at each cluster before.
    #[serde(skip)]
    there: BTreeMap<String, f64>,
}

/// Clients who move from one cluster to another.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Moved {
    /// The old cluster; `null`: the clients had no answer.
    pub from: Option<String>,
    /// The new cluster; `null`: the clients get no answer.
    pub to: Option<String>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or `servfail`.
    pub gets: &'static str,
    /// The share of clients who make this move.
    #[serde(flatten)]
    pub part: Part,
    /// The increase of the clients' costs by the policy, in ms; `null` where no list has both clusters, or no costs are
    /// known.
    pub added_ms: Option<Spread>,
    /// The countries of most of the clients.
    pub countries: Vec<Places>,
    /// The autonomous systems of most of the clients, where a database has AS numbers.
    pub asns: Vec<Places>,
}

/// A country or an autonomous system.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Places {
    /// `ID`, `AS7713`.
    pub name: String,
    /// The place's share of the clients who make this move.
    pub part: f64,
}

/// Something that was added, removed or changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Changed {
    /// The item: a name and its type, a service's name, or a cluster's key.
    pub what: String,
    /// How the item changed.
    pub how: How,
    /// Details that were removed.
    pub was: Vec<String>,
    /// Details that were added.
    pub is: Vec<String>,
}

/// How something changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum How {
    /// The item was added.
    New,
    /// The item was removed.
    Gone,
    /// The item's details changed.
    Other,
}

impl Moves {
    /// The names in short: `play.live.example.com. and 2 more`.
    pub fn named(&self) -> String {
        text::named(&self.services)
    }
}

impl Change {
    /// Compares two sides. `answered` has the number of answers that a running server gave with each cluster.
    pub fn new(before: &Side<'_>, after: &Side<'_>, answered: Option<&BTreeMap<Arc<str>, u64>>) -> Change {
        let mut moves = moves::moves(before, after);
        if let Some(answered) = answered {
            weigh(&mut moves, before, answered);
        }
        let gone = named::gone(before, after);
        let (records, unraised) = named::records(before, after);
        let mut broken: Vec<String> = gone.iter().map(|what| format!("{what} is answered no more")).collect();
        broken.extend(moves.iter().filter(|of| of.unanswered.share > 0.0).map(text::unanswered));
        broken.extend(unraised);
        let mut change = Change {
            moved: 0.0,
            unanswered: moves.iter().map(|of| of.unanswered.share).fold(0.0, f64::max),
            queries: None,
            gone,
            moves,
            records,
            services: [named::services(before, after), named::dynamic(before, after)].concat(),
            clusters: named::clusters(before, after),
            signing: named::signing(before, after),
            broken,
        };
        if let Some(Part { share, queries, .. }) = change.most_moved().map(|of| of.moved) {
            (change.moved, change.queries) = (share, queries);
        }
        change
    }

    /// The services of which most clients move; weighted by queries where those are known.
    pub fn most_moved(&self) -> Option<&Moves> {
        let weight = |of: &Moves| of.moved.queries.unwrap_or(of.moved.share);
        let moved = self.moves.iter().filter(|of| of.moved.share > 0.0);
        moved.max_by(|a, b| weight(a).total_cmp(&weight(b)))
    }

    /// Whether the change has no visible effect.
    pub fn is_none(&self) -> bool {
        let Change { moves, records, services, clusters, signing, broken, .. } = self;
        moves.is_empty()
            && records.is_empty()
            && services.is_empty()
            && clusters.is_empty()
            && signing.is_empty()
            && broken.is_empty()
    }
}

/// Adds query-based shares: the queries that a cluster answered are divided evenly among its clients.
fn weigh(moves: &mut [Moves], before: &Side<'_>, answered: &BTreeMap<Arc<str>, u64>) {
    let there = moves::there(before);
    let asked = |cluster: &str, share: f64| match there.get(cluster) {
        Some(all) if *all > 0.0 => answered.get(cluster).copied().unwrap_or(0) as f64 * share / all,
        _ => 0.0,
    };
    for of in moves {
        let all: f64 = of.there.iter().map(|(cluster, share)| asked(cluster, *share)).sum();
        let [mut moved, mut lost] = [0.0; 2];
        for of in &mut of.moves {
            let queries = asked(of.from.as_deref().unwrap_or_default(), of.part.share);
            let queries = if all > 0.0 { (queries / all).min(1.0) } else { 0.0 };
            of.part.queries = Some(queries);
            *(if of.gets == "answered" { &mut moved } else { &mut lost }) += queries;
        }
        (of.moved.queries, of.unanswered.queries) = (Some(moved), Some(lost));
    }
}
