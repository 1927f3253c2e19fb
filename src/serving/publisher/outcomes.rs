//! Writes the prober's reports and notes onto the board, and marks the clusters whose pools they outdate.

use std::time::Instant;

use super::Publisher;
use super::coming::Coming;
use super::news::CertificateNews;
use crate::health::board::Affects;
use crate::health::certificate::CertificateChange;
use crate::health::note::Note;
use crate::health::rounds::Report;
use crate::health::target::Aim;

impl Publisher {
    /// Applies the states of targets that the prober reports, unless a target is gone or is probed in another way now.
    pub(super) fn hear(&mut self, report: Report) {
        for (aim, known) in &report.known {
            for id in self.board.kin(aim) {
                let target = self.board.target(id);
                // Another nameserver of the fleet may have taken this probe over. No later outcome would correct this
                // one, so it must not become a vote.
                if !self.fleet.shares.probes(&target.aim.key) {
                    continue;
                }
                let cluster = target.cluster;
                match self.board.update(id, known) {
                    Some(Affects::Answers) => {
                        self.dirty.insert(cluster);
                        self.changed = true;
                    }
                    Some(Affects::Display) => _ = self.noted.insert(cluster),
                    None => {}
                }
            }
            if let Some(Coming { board, shares, .. }) = &mut self.coming {
                for id in board.kin(aim) {
                    if shares.probes(&board.target(id).aim.key) {
                        board.update(id, known);
                    }
                }
            }
        }
        if self.doubting.is_some() != report.doubting.is_some() {
            self.dirty.extend(self.plan.inventory.ids());
            self.changed = true;
        }
        self.changed |= self.isolation != report.isolation;
        (self.doubting, self.no_way, self.isolation) = (report.doubting, report.no_way, report.isolation);
        self.news.turned.extend(report.turned);
        self.news.doubts.extend(report.doubts);
        self.news.buried.extend(report.buried);
    }

    /// Applies what a probe learnt beside its outcome: a load, a warning, a wish to be drained, or a certificate.
    pub(super) fn note(&mut self, aim: &Aim, note: &Note, now: Instant) {
        if let Some(Coming { board, .. }) = &mut self.coming {
            // A node that asks for a drain while a reload waits must stay drained once that is in force.
            let _ = board.note(aim, note, now);
        }
        let Some((id, look)) = self.board.note(aim, note, now) else { return };
        let cluster = self.board.target(id).cluster;
        if let Note::Load { .. } | Note::Warning(_) = note {
            // Loads and warnings change no pool, and thousands of nodes may report them each second.
            self.noted.insert(cluster);
            return;
        }
        self.dirty.insert(cluster);
        self.changed = true;
        let renewed = match look {
            CertificateChange::Other => return,
            CertificateChange::Near => false,
            CertificateChange::Renewed => true,
        };
        let ends = self.board.certificate(id).map_or(now, |certificate| certificate.ends());
        let (aim, left) = (self.board.target(id).aim.clone(), ends.saturating_duration_since(now));
        self.news.certificates.push(CertificateNews { aim, left, renewed });
    }
}
