//! Tracks whether a target has ever been up, which distinguishes a node that is booting from one that failed.
//!
//! A node that has never been up is not lost capacity. A node from an inventory is *starting* until then: it
//! is not served, and its failed probes are not failures. Nameservers do not vote on it either, so any vote
//! shows the rest of the fleet that it has been up.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::Instant;

use super::target::TargetKey;
use crate::topology::cluster::IpFamily;

/// Whether a target has passed its health check since it was added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstSuccess {
    /// The target has never been up.
    Pending,
    /// Another nameserver has just seen an inventory node come up. Until this deadline, local failures do not
    /// count, because this nameserver may not have completed `rise` probes yet.
    SeenByPeers(Instant),
    /// The target has been up.
    Seen,
}

/// Which targets had been up before a reload or a restart.
#[derive(Debug, Default)]
pub(super) struct UpHistory<'k> {
    by_key: HashMap<&'k TargetKey, bool>,
    /// Whether each address had been up under all of its health checks.
    by_address: HashMap<IpAddr, bool>,
}

impl<'k> UpHistory<'k> {
    /// Each target is given with whether it had ever been up.
    pub(super) fn new(targets: impl Iterator<Item = (&'k TargetKey, bool)>) -> UpHistory<'k> {
        let mut history = UpHistory::default();
        for (key, has_been_up) in targets {
            history.by_key.insert(key, has_been_up);
            *history.by_address.entry(key.address).or_insert(true) &= has_been_up;
        }
        history
    }

    /// If the check in `key` is new, the address must have passed all of its earlier checks. Returns `None`
    /// if the address is new.
    pub(super) fn has_been_up(&self, key: &TargetKey) -> Option<bool> {
        self.by_key.get(key).or_else(|| self.by_address.get(&key.address)).copied()
    }
}

/// The clusters that have had clients, each with the address family.
#[derive(Debug)]
pub(super) struct EstablishedClusters<'k>(HashSet<(&'k str, IpFamily)>);

impl<'k> EstablishedClusters<'k> {
    /// `targets` are those that show their cluster to have had clients.
    pub(super) fn new(targets: impl Iterator<Item = &'k TargetKey>) -> EstablishedClusters<'k> {
        EstablishedClusters(targets.map(|key| (&*key.cluster, IpFamily::from_address(key.address))).collect())
    }

    pub(super) fn has_cluster_of(&self, key: &TargetKey) -> bool {
        self.0.contains(&(&*key.cluster, IpFamily::from_address(key.address)))
    }
}

impl FirstSuccess {
    pub(super) fn from_history(has_been_up: bool) -> FirstSuccess {
        if has_been_up { FirstSuccess::Seen } else { FirstSuccess::Pending }
    }

    pub(super) fn grace_end(self) -> Option<Instant> {
        if let FirstSuccess::SeenByPeers(deadline) = self { Some(deadline) } else { None }
    }

    pub(super) fn expire_grace(&mut self, now: Instant) {
        if self.grace_end().is_some_and(|deadline| deadline <= now) {
            *self = FirstSuccess::Seen;
        }
    }

    /// Returns whether this nameserver or another one has ever seen the target up.
    pub(super) fn has_been_up(self) -> bool {
        self != FirstSuccess::Pending
    }
}
