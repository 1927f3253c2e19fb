//! Learns a table of round-trip times from those that clusters measured to their clients.
//!
//! ```text
//! samples   address, cluster, time -> the fastest time of each network to each cluster, and the samples of the last hours
//! ground    the country, cell and carrier of a network; the cells in which a country and its carriers have clients
//! votes     a network's fastest time, less what its distance suggests; networks whose times contradict their place have no votes
//! usual     votes -> corrections for each country, cell and carrier
//! present   the samples of the last hours -> how much longer than usual routes take now
//! rows      distance + correction + rise -> the rows of the table
//! ```
//!
//! Networks that never sent a sample get the times of their neighbours. Medians keep liars out, and a network's fastest time has neither
//! queues nor a full cluster in it.

mod ground;
mod medians;
mod present;
mod rows;
pub mod samples;
mod thinned;
mod usual;
mod votes;

use self::ground::Ground;
use self::samples::Samples;
use self::votes::Votes;
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::location_table::LocationTable;
use crate::steering::rules::Rtt;

/// What samples teach.
#[derive(Debug, Default, PartialEq)]
pub struct Lesson {
    /// The rows of the table, in the order in which they are written.
    pub rows: Vec<Rtt>,
    /// What became of the samples.
    pub account: Account,
}

/// What became of the samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// Networks whose times count.
    pub networks: usize,
    /// Of how many networks one was looked at, since all would not fit into memory; a power of 2.
    pub one_of: u64,
    /// Networks that no source places.
    pub unplaced: usize,
    /// Networks that lie, or are elsewhere than the sources say: a time of theirs is shorter than light takes.
    pub elsewhere: usize,
    /// Clusters most of whose times are shorter than light takes: they are measured to a proxy, not to clients.
    pub proxied: Vec<ClusterId>,
    /// Countries with networks that count.
    pub countries: usize,
    /// Routes of countries, cells and carriers that take longer now than usual.
    pub risen: usize,
    /// Rows beyond the greatest size of a table, which are left out.
    pub left_out: usize,
}

/// Learns a table of at most `rows_max` rows.
pub fn learn(samples: Samples, places: &LocationTable, inventory: &Inventory, rows_max: usize) -> Lesson {
    let samples = samples.settled();
    let mut account = Account { one_of: samples.one_of, ..Account::default() };
    let (votes, excesses) = Votes::new(samples, places, inventory, &mut account);
    let rises = present::rises(excesses, &votes);
    account.risen = rises.0.values().filter(|rise| rise.ms > 0.0).count();
    let usual = usual::corrections(votes);
    account.countries = usual.countries.len();
    let mut rows = rows::rows(&usual, &rises, &Ground::new(places), inventory);
    account.left_out = rows.len().saturating_sub(rows_max);
    rows.truncate(rows_max);
    Lesson { rows, account }
}
