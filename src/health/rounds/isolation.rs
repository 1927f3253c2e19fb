//! Detects that this server may have lost its own connectivity in one address family.
//!
//! An address family that is down is removed from DNS responses, which cuts off the clients that have no other. So that needs
//! evidence that the fault is not this server's. [`doubt`](crate::health::doubt) reacts to many targets failing at once; this module
//! looks at the current state, so it also covers a server that starts without connectivity, or has no canaries in that family.

use std::collections::HashSet;

use super::{Probed, Rounds};
use crate::base::io_error::REFUSED;
use crate::health::check::Kind;
use crate::health::verdict::{DRILL, PARTLY, Verdict};
use crate::places::cluster::IpFamily;

/// How likely it is that this server, and not the nodes, has lost an address family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    /// Something responds over this family, or the failures look like those of the nodes.
    #[default]
    None,
    /// Nothing responds over this family although nodes work over the other one, and the family has no canaries.
    Suspected,
    /// The canaries of this family fail too, or probes cannot be sent.
    Confirmed,
}

impl Rounds {
    /// The isolation of each family of node addresses. An address may be probed over the other family (`probe`).
    pub(super) fn isolation(&self) -> [Isolation; 2] {
        let over = IpFamily::ALL.map(|family| self.isolation_over(family));
        let mut of_addresses = [Isolation::None; 2];
        if over != of_addresses {
            for probed in self.targets.values().filter(|probed| !probed.is_canary) {
                let own = &mut of_addresses[IpFamily::from_address(probed.aim.key.address) as usize];
                *own = over[IpFamily::from_address(probed.aim.probe.ip()) as usize].max(*own);
            }
        }
        of_addresses
    }

    /// The isolation of the probes that are sent over a family.
    fn isolation_over(&self, family: IpFamily) -> Isolation {
        if self.doubts[family as usize].since.is_some() {
            return Isolation::Confirmed;
        }
        let probed = || {
            let all =
                self.targets.values().filter(|probed| probed.is_probed_over(family) && probed.is_sender());
            all.filter(|probed| probed.own_verdict() != Verdict::Unknown)
        };
        let nodes = || probed().filter(|probed| !probed.is_canary);
        if probed().any(Probed::gets_response) || !nodes().any(|probed| probed.own_verdict() == Verdict::Down)
        {
            return Isolation::None;
        }
        if probed().any(|probed| probed.is_canary) {
            return Isolation::Confirmed;
        }
        let silent: HashSet<&str> = nodes().map(|probed| &*probed.aim.key.cluster).collect();
        let works_otherwise = self.targets.values().any(|probed| {
            !probed.is_probed_over(family)
                && probed.own_verdict() == Verdict::Up
                && silent.contains(&*probed.aim.key.cluster)
        });
        // If a single cluster goes silent, its own network is the likelier cause, unless this server never reached it.
        let was_reached = nodes().any(|probed| probed.pace.tracker().death().last_success.is_some());
        if works_otherwise && (silent.len() > 1 || !was_reached) {
            Isolation::Suspected
        } else {
            Isolation::None
        }
    }
}

impl Probed {
    fn own_verdict(&self) -> Verdict {
        self.pace.tracker().verdict()
    }

    /// Whether the target's host responds to probes, if only with an error or a refused connection.
    fn gets_response(&self) -> bool {
        let tracker = self.pace.tracker();
        if tracker.verdict() == Verdict::Up || tracker.verdict() == Verdict::Down && tracker.passes() {
            return true;
        }
        let is_connectionless =
            matches!(self.aim.check.kind, Kind::Srt(_) | Kind::Stun | Kind::Dns(_) | Kind::Icmp(_));
        tracker.dated().cause.is_some_and(|cause| match cause.layer {
            DRILL | PARTLY => true,
            "late" | "connect" => &*cause.what == REFUSED,
            _ => !is_connectionless || &*cause.what == REFUSED,
        })
    }
}
