//! Has the health table decide a cluster's targets with the reports of the other fleet members.

use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::changes::CertificateExpiryEvent;
use crate::health::certificate::CertificateChange;
use crate::health::state_table::peer_reports::ClusterVoters;
use crate::topology::cluster::ClusterId;

impl Publisher {
    /// Returns when to count again, or `None` if no timer is pending.
    pub(super) fn count_votes(&mut self, cluster: ClusterId, now: Instant) -> Option<Instant> {
        let index = usize::from(cluster.0);
        let range = self.target_ranges[index].clone();
        let fleet = &self.fleet;
        let reports = if fleet.quorum.peers.is_empty() {
            ClusterVoters::default()
        } else {
            let key = &self.plan.inventory.cluster(cluster).key;
            let targets = &self.plan.targets[range.start as usize..range.end as usize];
            ClusterVoters::new(&fleet.quorum, &fleet.voter_regions, key, fleet.fingerprints[index], targets)
        };

        let decision = self.health.decide_cluster(range, &reports, now);
        self.changes.verdicts.extend(decision.verdict_changes);
        for (id, change) in decision.certificate_changes {
            let Some(expiry) = self.health.record(id).certificate else { continue };
            self.changes.certificates.push(CertificateExpiryEvent {
                spec: Arc::clone(&self.health.target(id).spec),
                remaining: expiry.expires_at().saturating_duration_since(now),
                profile: expiry.profile,
                renewed: change == CertificateChange::Renewed,
            });
        }
        decision.deadlines.into_iter().min()
    }
}
