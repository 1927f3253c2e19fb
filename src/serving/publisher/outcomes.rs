//! Writes the prober's reports and notes onto the board, and marks the clusters whose pools they outdate.

use std::time::Instant;

use super::Publisher;
use super::coming::Coming;
use super::news::CertificateNews;
use crate::health::certificate::CertificateChange;
use crate::health::probe_details::ProbeDetail;
use crate::health::scheduler::HealthReport;
use crate::health::state_table::ChangeEffect;
use crate::health::target::ProbeSpec;

impl Publisher {
    /// Applies the states of targets that the prober reports, unless a target is gone or is probed in another way now.
    pub(super) fn hear(&mut self, report: HealthReport) {
        for (aim, known) in &report.statuses {
            for id in self.board.matching_targets(aim) {
                let target = self.board.target(id);
                // Another nameserver of the fleet may have taken this probe over. No later outcome would correct this
                // one, so it must not become a vote.
                if !self.fleet.shares.should_probe(&target.spec.key) {
                    continue;
                }
                let cluster = target.cluster;
                match self.board.update_status(id, known) {
                    Some(ChangeEffect::Answers) => {
                        self.dirty.insert(cluster);
                        self.changed = true;
                    }
                    Some(ChangeEffect::Display) => _ = self.noted.insert(cluster),
                    None => {}
                }
            }
            if let Some(Coming { board, shares, .. }) = &mut self.coming {
                for id in board.matching_targets(aim) {
                    if shares.should_probe(&board.target(id).spec.key) {
                        board.update_status(id, known);
                    }
                }
            }
        }
        if self.doubting.is_some() != report.isolated_since.is_some() {
            self.dirty.extend(self.plan.inventory.ids());
            self.changed = true;
        }
        self.changed |= self.isolation != report.isolation;
        (self.doubting, self.no_way, self.isolation) =
            (report.isolated_since, report.connectivity_loss, report.isolation);
        self.news.turned.extend(report.verdict_changes);
        self.news.doubts.extend(report.isolation_events);
        self.news.buried.extend(report.deferred_failures);
    }

    /// Applies what a probe learnt beside its outcome: a load, a warning, a wish to be drained, or a certificate.
    pub(super) fn note(&mut self, aim: &ProbeSpec, note: &ProbeDetail, now: Instant) {
        if let Some(Coming { board, .. }) = &mut self.coming {
            // A node that asks for a drain while a reload waits must stay drained once that is in force.
            let _ = board.record_detail(aim, note, now);
        }
        let Some((id, look)) = self.board.record_detail(aim, note, now) else { return };
        let cluster = self.board.target(id).cluster;
        if let ProbeDetail::Load { .. } | ProbeDetail::Warning(_) = note {
            // Loads and warnings change no pool, and thousands of nodes may report them each second.
            self.noted.insert(cluster);
            return;
        }
        self.dirty.insert(cluster);
        self.changed = true;
        let renewed = match look {
            CertificateChange::Other => return,
            CertificateChange::ExpiringSoon => false,
            CertificateChange::Renewed => true,
        };
        let ends = self.board.certificate(id).map_or(now, |certificate| certificate.expires_at());
        let (aim, left) = (self.board.target(id).spec.clone(), ends.saturating_duration_since(now));
        self.news.certificates.push(CertificateNews { aim, left, renewed });
    }
}
