//! Learns a table of round-trip times from those that clusters measured to their clients.
//!
//! ```text
//! samples   address, cluster, time -> the fastest time of each network to each cluster, and its usual time of late
//! ground    the country, cell and carrier of each network; the cells in which a country and its carriers have clients
//! votes     a network's time, less what its distance suggests; networks whose times contradict their place have none
//! medians   votes -> corrections for each country, cell and carrier
//! rows      distance + correction -> the rows of the table
//! ```
//!
//! Networks that never sent a sample get the times of their neighbours. Medians keep liars out, and each network's fastest time has neither
//! queues nor a full cluster in it.

mod ground;
mod medians;
mod rows;
pub mod samples;
mod votes;

use self::ground::Ground;
use self::samples::Samples;
use self::votes::Votes;
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::places::Places;
use crate::steering::rules::Rtt;

/// What samples teach.
#[derive(Debug, Default, PartialEq)]
pub struct Learnt {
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
    /// Networks that no source places.
    pub unplaced: usize,
    /// Networks that are elsewhere than the sources say: a time of theirs is shorter than light takes.
    pub elsewhere: usize,
    /// Clusters most of whose times are shorter than light takes: they are measured to a proxy, not to clients.
    pub proxied: Vec<ClusterId>,
    /// Countries with networks that count.
    pub countries: usize,
    /// Countries and carriers whose route takes longer of late than usual.
    pub risen: usize,
    /// Rows beyond the greatest size of a table, which are left out.
    pub left_out: usize,
}

/// Learns a table of at most `rows_max` rows.
pub fn learn(samples: &Samples, places: &Places, inventory: &Inventory, rows_max: usize) -> Learnt {
    let ground = Ground::new(places);
    let mut account = Account::default();
    let votes = Votes::new(samples, places, inventory, &mut account);
    let rows = rows::rows(&votes, &ground, inventory, rows_max, &mut account);
    Learnt { rows, account }
}
