//! Carries the health of targets over a reload.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::Instant;

use super::coverage::ResultCoverage;
use super::{HealthTable, HealthTableEntry};
use crate::health::first_success::{EstablishedClusters, FirstSuccess, UpHistory};
use crate::health::probe_details::SelfReport;
use crate::health::record::HealthRecord;
use crate::health::target::{ProbeTarget, TargetId};
use crate::health::target_status::TargetVerdict;
use crate::health::verdict::Verdict;
use crate::health::verdict_source::VerdictSource;

/// How an old check of an address relates to a new or changed one, closest last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckRelation {
    Unrelated,
    /// The reload removed the old check from the address, so the new one probably takes its place.
    Removed,
    Edited,
}

impl HealthTable {
    /// Builds the table for the targets of a reloaded configuration, carrying over the state in this table.
    ///
    /// A target inherits the state of an old target that was probed the same way
    /// ([`ProbeSpec::has_same_probe`](crate::health::target::ProbeSpec::has_same_probe)), even if its node, cluster
    /// or check was renamed. If an address is now probed differently, responses use the verdict of the check that
    /// was replaced until probes produce a new one. An added check starts from the address's best verdict, because a
    /// wrong "up" is corrected quickly. All other targets are unknown, unless their stream has stopped everywhere.
    pub fn rebuild_for_targets(&self, targets: Vec<ProbeTarget>, now: Instant) -> HealthTable {
        let old_keys =
            self.entries.iter().map(|entry| (&entry.target.spec.key, entry.first_success.has_been_up()));
        let history = UpHistory::new(old_keys);
        let established = self
            .entries
            .iter()
            .filter(|entry| entry.first_success.has_been_up() || entry.joined_established_cluster);
        let established = EstablishedClusters::new(established.map(|entry| &entry.target.spec.key));

        let old_ids: Vec<Option<TargetId>> =
            targets.iter().map(|target| self.matching_targets(&target.spec).next()).collect();
        let continued: HashSet<TargetId> = old_ids.iter().flatten().copied().collect();
        let mut by_address: HashMap<IpAddr, Vec<TargetId>> = HashMap::new();
        for id in self.target_ids().filter(|id| self.up_or_down(*id).is_some()) {
            by_address.entry(self.target(id).spec.key.address).or_default().push(id);
        }

        let stopped_streams = self.find_stopped_streams();

        let mut table = HealthTable::default();
        for (target, old_id) in targets.into_iter().zip(old_ids) {
            if let Some(old_id) = old_id {
                table.push_entry(HealthTableEntry { target, ..self.entry(old_id).clone() });
                continue;
            }

            let candidates = by_address.get(&target.spec.key.address).into_iter().flatten().map(|id| {
                let relation = if self.target(*id).spec.key.check == target.spec.key.check {
                    CheckRelation::Edited
                } else if continued.contains(id) {
                    CheckRelation::Unrelated
                } else {
                    CheckRelation::Removed
                };
                (relation, self.entry(*id))
            });
            let predecessor = candidates.max_by_key(|(relation, old)| {
                (*relation, old.own_verdict().up_or_down() == Some(Verdict::Up))
            });

            let has_been_up = history.has_been_up(&target.spec.key).unwrap_or(false);
            let mut entry = HealthTableEntry::unknown(target, FirstSuccess::from_history(has_been_up), now);
            entry.joined_established_cluster = established.has_cluster_of(&entry.target.spec.key);
            if let Some((relation, old)) = predecessor {
                entry.inherit_status(old, relation, now);
            } else if let Some(stalled) = stopped_streams.get(&*entry.target.spec.key.check)
                && !entry.was_starting
            {
                // An unknown target would get every client, because it is preferred to failing open.
                entry.set_status(
                    TargetVerdict::provisional(Verdict::Down, VerdictSource::StoppedStream, now),
                    None,
                );
                entry.record.copy_symptom(stalled);
            }
            table.push_entry(entry);
        }
        table
    }

    /// Returns the stream checks that no target passes, each with the record of a target that lacks the stream.
    fn find_stopped_streams(&self) -> HashMap<&str, &HealthRecord> {
        let mut stopped = HashMap::new();
        let mut alive = HashSet::new();
        for id in self.target_ids() {
            let HealthTableEntry { target, record, .. } = self.entry(id);
            match self.up_or_down(id) {
                _ if !target.spec.check.kind.checks_stream() => {}
                Some(Verdict::Up) => _ = alive.insert(&*target.spec.key.check),
                Some(_) if record.may_lack_stream => _ = stopped.insert(&*target.spec.key.check, record),
                _ => {}
            }
        }
        stopped.retain(|check, _| !alive.contains(check));
        stopped
    }

    /// Returns whether the target has replaced one with another probe, and has no result of its own yet.
    pub(crate) fn is_unconfirmed_replacement(&self, id: TargetId) -> bool {
        self.entry(id).is_replacement && self.is_awaiting_first_result(id)
    }

    fn push_entry(&mut self, entry: HealthTableEntry) {
        let id = TargetId(u32::try_from(self.entries.len()).expect("a plan's target count fits in u32"));
        let target = &entry.target;
        self.by_key.insert(target.spec.key.clone(), id);
        self.by_probe_addr.entry(target.spec.probe_addr).or_default().push(id);
        self.pools.entry((target.cluster, target.check, target.family())).or_default().push(id);
        self.entries.push(entry);
    }
}

impl HealthTableEntry {
    fn unknown(target: ProbeTarget, first_success: FirstSuccess, now: Instant) -> HealthTableEntry {
        let status = TargetVerdict::unknown(now);
        HealthTableEntry {
            record: HealthRecord::new(status.tracker.dated_verdict()),
            has_fleet_record: false,
            was_starting: target.is_discovered && !first_success.has_been_up(),
            target,
            status,
            certificate: None,
            self_report: SelfReport::default(),
            adopted: None,
            failed_at: None,
            failure_restored_at: None,
            coverage: ResultCoverage::default(),
            handoff: None,
            first_success,
            joined_established_cluster: false,
            is_held_out: false,
            released_at: None,
            is_replacement: false,
            inherited_recovery: None,
        }
    }

    fn inherit_status(&mut self, old: &HealthTableEntry, relation: CheckRelation, now: Instant) {
        let verdict = old.own_verdict().up_or_down().unwrap_or_default();
        self.set_status(TargetVerdict::provisional(verdict, VerdictSource::EarlierCheck, now), None);
        if relation == CheckRelation::Unrelated {
            return;
        }

        self.is_replacement = true;
        // The old symptom applies until the new check has failed too.
        self.record.copy_symptom(&old.record);
        self.adopted = old.adopted;
        self.inherited_recovery = old.member_verdict().recovered_at;
        self.coverage = old.coverage.for_changed_check();
        self.self_report.stale_lookup.clone_from(&old.self_report.stale_lookup);
    }
}
