//! The publisher, the only writer of Snapshots: takes events, and makes the next Snapshot and its News.

mod coming;
mod down;
mod failback;
mod fleet;
pub mod news;
mod outcomes;
mod pools;
mod proofs;
mod rehearsal;
mod relief;
mod reloads;
pub mod rest;
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::coming::Coming;
use self::fleet::Fleet;
use self::news::News;
use self::pools::{Made, World, pools_of};
use self::relief::{Relief, needing};
use self::written::Replacements;
use crate::dns::dnssec::signer::SigningState;
use crate::dns::dynamic::journal::RecordJournal;
use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge::{self, ChallengeStore};
use crate::dns::zone::version::ZoneVersion;
use crate::health::clock_step::ClockStep;
use crate::health::failback::FailbackTracker;
use crate::health::isolation_detector::ConnectivityLoss;
use crate::health::overrides::{ClearScope, OverrideChange, OverrideEntry, OverrideStore};
use crate::health::probe_details::ProbeDetail;
use crate::health::quorum::Quorum;
use crate::health::scheduler::{HealthReport, IsolationLevel, ProbeList};
use crate::health::state_table::HealthTable;
use crate::health::target::{ProbeSpec, ProbeTarget, TargetId};
use crate::health::target_status::StoredVerdict;
use crate::places::cluster::{ClusterId, OverrideKind};
use crate::serving::dynamic::DynamicZones;
use crate::serving::plan::Plan;
use crate::serving::plan::parts::Commit;
use crate::serving::snapshot::{ClusterPools, Snapshot};
use crate::steering::rerank::RankAdjustments;

/// How long steered answers wait for the first outcomes after a start.
pub const WARMING_MAX: Duration = Duration::from_secs(1);

/// How often details that do not affect answers are published.
const LOOK: Duration = Duration::from_secs(1);

/// An event that may change the next Snapshot.
#[derive(Debug)]
pub enum Event {
    /// The files were reloaded.
    Loaded(Arc<Plan>),
    /// The files are unchanged, but their commit is now this one.
    Committed(Option<Commit>),
    /// The state of targets changed.
    Reported(HealthReport),
    /// A probe learnt something beside its outcome.
    Noted(Arc<ProbeSpec>, ProbeDetail),
    /// A zone's secondaries get new content.
    Edited(Arc<ZoneVersion>),
    /// An operator set or cleared an override.
    Override(OverrideChange),
    /// The system clock was set.
    Reclocked(ClockStep),
    /// The TXT records at ACME challenge names changed, by these steps.
    Proven(Vec<(Name, acme_challenge::TokenChange)>),
    /// RRsets of dynamic zones were written; the journal's head with them.
    Written(Vec<Arc<RrsetWrite>>, u64),
    /// Whether the server may lack records that others of its fleet have.
    CatchingUp(bool),
    /// Other nameservers of the fleet voted, came or went.
    Heard(Arc<Quorum>),
    /// The ranked lists of this Plan have a new current order, by path quality and load.
    Bent(Arc<Plan>, Arc<RankAdjustments>),
    /// The keys that sign the zones of this Plan are now these.
    Keyed(Arc<Plan>, Arc<SigningState>),
    /// Time passed.
    Tick,
}

/// Owns all changing state, and makes Snapshots of it.
#[derive(Debug)]
pub struct Publisher {
    plan: Arc<Plan>,
    board: HealthTable,
    /// A reload that waits for first outcomes of its clusters.
    coming: Option<Coming>,
    /// Since when the server distrusts its own network; `None` while it does not.
    doubting: Option<Instant>,
    /// Why probes cannot leave this server, if it distrusts its network for that.
    no_way: Option<Arc<ConnectivityLoss>>,
    /// For each address family, whether this server may have lost its own connectivity.
    isolation: [IsolationLevel; 2],
    pools: Vec<Arc<ClusterPools>>,
    /// The targets of each cluster, which are consecutive.
    targets: Vec<Range<u32>>,
    /// For each group of the Plan, whether all of its clusters are down.
    all_down: Vec<bool>,
    /// The other nameservers of a fleet, with their votes.
    fleet: Fleet,
    /// Overrides that operators set at run time.
    overrides: OverrideStore,
    /// The clusters with manual failback that have failed, until an operator lets their clients back.
    failbacks: FailbackTracker,
    /// The keys of clusters that were reported as up again while their clients wait for an operator.
    held_back: BTreeSet<Arc<str>>,
    /// The current order of ranked lists, where path quality or load changes it.
    bends: Arc<RankAdjustments>,
    /// The TXT records at ACME challenge names.
    proofs: Arc<ChallengeStore>,
    /// The records of dynamic zones.
    dynamic: Arc<DynamicZones>,
    /// Dynamic names that keep replaced addresses until the new ones have been probed.
    replacements: Replacements,
    /// Clusters whose pools are out of date.
    dirty: BTreeSet<ClusterId>,
    /// Clusters whose displayed details changed but whose answers did not.
    noted: BTreeSet<ClusterId>,
    /// When displayed details that do not affect answers are published next.
    look: Instant,
    /// Clusters with a slow start under way, and when its next step is due.
    steps: BTreeMap<ClusterId, Instant>,
    /// The groups of services whose clusters were all down, by index, and until when the first clusters to recover wait
    /// for the others, since they would get all clients.
    returning: BTreeMap<usize, Instant>,
    /// When steered answers stop waiting for first outcomes; `None` where they do not wait.
    warming: Option<Instant>,
    changed: bool,
    /// The commit of the files.
    commit: Option<Commit>,
    /// The content that each zone's secondaries get.
    editions: Vec<Option<Arc<ZoneVersion>>>,
    /// The DNSSEC keys, and the signatures that they have made.
    signing: Arc<SigningState>,
    news: News,
}

impl Publisher {
    /// Begins with a first Plan, and the verdicts that an earlier run kept.
    pub fn new(plan: Arc<Plan>, kept: &[StoredVerdict], now: Instant) -> Publisher {
        Publisher::with_records(&plan, &RecordJournal::default(), kept, now)
    }

    /// Begins like [`Publisher::new`], and with the records of dynamic zones that an earlier run kept.
    pub fn with_records(
        plan: &Arc<Plan>,
        journal: &RecordJournal,
        kept: &[StoredVerdict],
        now: Instant,
    ) -> Publisher {
        let dynamic = DynamicZones::of(journal, plan);
        Publisher::begin(dynamic.seated(plan), Arc::new(dynamic), kept, now)
    }

    fn begin(plan: Arc<Plan>, dynamic: Arc<DynamicZones>, kept: &[StoredVerdict], now: Instant) -> Publisher {
        let mut publisher = Publisher {
            plan: plan.clone(),
            board: HealthTable::default(),
            coming: None,
            doubting: None,
            no_way: None,
            isolation: Default::default(),
            pools: Vec::new(),
            targets: Vec::new(),
            all_down: Vec::new(),
            fleet: Fleet::default(),
            overrides: OverrideStore::default(),
            failbacks: FailbackTracker::default(),
            held_back: BTreeSet::new(),
            bends: Arc::default(),
            proofs: Arc::default(),
            dynamic,
            replacements: Replacements::new(),
            dirty: BTreeSet::new(),
            noted: BTreeSet::new(),
            look: now + LOOK,
            steps: BTreeMap::new(),
            returning: BTreeMap::new(),
            warming: Some(now + WARMING_MAX),
            changed: true,
            commit: None,
            editions: Vec::new(),
            signing: Arc::default(),
            news: News::default(),
        };
        let board = publisher.board.rebuild_for_targets(plan.targets.clone(), now);
        publisher.take(plan, board, now);
        publisher.board.restore_verdicts(kept, now);
        publisher
    }

    /// Restores the overrides that an earlier run kept.
    pub fn restore_overrides(&mut self, kept: Vec<OverrideEntry>, now: Instant) {
        self.overrides.restore(kept, now);
        self.dirty = self.plan.inventory.ids().collect();
    }

    /// Applies an event. It takes effect with the next [`Publisher::publish`].
    pub fn handle(&mut self, event: Event, now: Instant) {
        match event {
            Event::Loaded(plan) => self.load(plan, now),
            Event::Committed(commit) => {
                self.changed |= commit != self.commit;
                self.commit = commit;
            }
            Event::Reported(report) => self.hear(report),
            Event::Noted(aim, note) => self.note(&aim, &note, now),
            Event::Edited(edition) => self.edit(edition),
            Event::Override(change) => self.override_nodes(change, now),
            Event::Reclocked(set) => {
                self.overrides.apply_clock_step(set, now, &mut self.news.overrides);
                self.dirty = self.plan.inventory.ids().collect();
                self.changed = true;
            }
            Event::Proven(steps) => self.prove(&steps, now),
            Event::Written(writes, head) => self.write(&writes, head, now),
            Event::CatchingUp(is_so) => self.catch_up(is_so),
            Event::Heard(council) => self.convene(council, now),
            Event::Bent(plan, bends) => self.bend(&plan, bends),
            Event::Keyed(plan, signing) => {
                if Arc::ptr_eq(&plan, &self.plan) {
                    (self.signing, self.changed) = (signing, true);
                }
            }
            Event::Tick => self.look(now),
        }
    }

    /// Makes the next Snapshot, if anything changed, and returns it with the News since the last call.
    pub fn publish(&mut self, now: Instant) -> (Option<Snapshot>, News) {
        if let Some(Coming { plan, dynamic, board, .. }) = self.coming.take_if(|coming| coming.is_due(now)) {
            self.dynamic = dynamic;
            self.take(plan, board, now);
        }
        self.warm(now);
        self.pass(now);
        if !self.changed {
            return (None, std::mem::take(&mut self.news));
        }
        std::mem::take(&mut self.dirty).into_iter().for_each(|cluster| self.remake(cluster, now));
        self.finish_replacements(now);
        std::mem::take(&mut self.dirty).into_iter().for_each(|cluster| self.remake(cluster, now));
        self.changed = false;
        // Clusters whose nodes fail most probes come last, since they answer only if the others lack room.
        needing(&self.pools).into_iter().for_each(|cluster| self.remake(cluster, now));
        self.count_down(now);
        let (warming, all_down) = (self.warming.is_some(), self.all_down.clone());
        let news = std::mem::take(&mut self.news);
        let (plan, pools, editions) = (self.plan.clone(), self.pools.clone(), self.editions.clone());
        let (overrides, expired) = (&self.overrides, self.overrides.recently_expired().cloned().collect());
        let scheduled = overrides.scheduled_overrides().cloned().collect();
        let (overrides, doubting) = (overrides.active_overrides().cloned().collect(), self.doubting);
        let (bends, proofs) = (Arc::clone(&self.bends), Arc::clone(&self.proofs));
        let commit = self.commit.clone();
        let snapshot = Snapshot {
            plan,
            commit,
            pools,
            regional: self.regional(),
            council: Arc::clone(&self.fleet.council),
            failbacks: self.failbacks.records(),
            warming,
            all_down,
            returning: self.returning(),
            editions,
            bends,
            proofs,
            dynamic: Arc::clone(&self.dynamic),
            doubting,
            no_way: self.no_way.clone(),
            isolated: self.isolated(),
            overrides,
            scheduled,
            expired,
            signing: Arc::clone(&self.signing),
        };
        (Some(snapshot), news)
    }

    /// Makes the pools of a cluster.
    fn remake(&mut self, cluster: ClusterId, now: Instant) {
        let settled = self.agree(cluster, now);
        let (plan, board, overrides) = (&self.plan, &self.board, &self.overrides);
        let (failbacks, shares) = (&self.failbacks, &self.fleet.shares);
        let relief = Relief { inventory: &self.plan.inventory, pools: &self.pools, bends: &self.bends };
        let world = World { plan, board, overrides, failbacks, shares, relief, region: None, now };
        let targets = self.targets[usize::from(cluster.0)].clone().map(TargetId);
        let Made { pools, step, strengths } = pools_of(&world, cluster, targets);
        self.pools[usize::from(cluster.0)] = Arc::new(pools);
        self.remember(cluster, &strengths, now);
        self.set_apart(cluster, now);
        match [settled, step].into_iter().flatten().min() {
            Some(step) => self.steps.insert(cluster, step),
            None => self.steps.remove(&cluster),
        };
    }

    /// The Plan in force.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Overrides that operators set at run time.
    pub fn overrides(&self) -> &OverrideStore {
        &self.overrides
    }

    /// The records of dynamic zones.
    pub fn dynamic(&self) -> &DynamicZones {
        &self.dynamic
    }

    /// All targets to probe: those of the files in force, and those of a reload that waits.
    pub fn list(&self) -> ProbeList {
        let (mut targets, mut distrust) = (Vec::new(), &self.plan.distrust);
        if let Some(Coming { plan, board, shares, .. }) = &self.coming {
            let coming = board.probe_list_entries(|target| self.is_withdrawn(plan, target));
            targets.extend(coming.filter(|listed| shares.should_probe(&listed.spec.key)));
            distrust = &plan.distrust;
        }
        let is_there = |aim: &ProbeSpec| {
            self.coming.as_ref().is_some_and(|coming| coming.board.matching_targets(aim).next().is_some())
        };
        let own = self.board.probe_list_entries(|target| self.is_withdrawn(&self.plan, target));
        let own = own.filter(|listed| self.fleet.shares.should_probe(&listed.spec.key));
        targets.extend(own.filter(|listed| !is_there(&listed.spec)));
        ProbeList { targets, isolation_config: distrust.clone() }
    }

    /// Whether an override excludes a target's node from answers, be it from the files or set at run time.
    fn is_withdrawn(&self, plan: &Plan, target: &ProbeTarget) -> bool {
        let cluster = plan.inventory.cluster(target.cluster);
        let said = self.overrides.effective_override(cluster, &cluster.nodes[usize::from(target.node)]);
        said.is_some_and(|said| matches!(said.kind, OverrideKind::Drain | OverrideKind::Down))
    }

    /// The state of all targets.
    pub fn board(&self) -> &HealthTable {
        &self.board
    }

    /// Publishes, once a second, details that do not affect answers.
    fn look(&mut self, now: Instant) {
        if now < self.look {
            return;
        }
        self.look = now + LOOK;
        self.confer(now);
        self.dirty.append(&mut self.noted);
        self.changed |= !self.dirty.is_empty();
    }

    fn override_nodes(&mut self, change: OverrideChange, now: Instant) {
        // Lets clients return to the cleared clusters. Other nameservers of a fleet follow: see
        // `FailbackTracker::sync_with_peers`.
        if let OverrideChange::Clear(target, ClearScope::All) = &change {
            self.let_back(target, now);
        }
        let before = self.news.overrides.len();
        self.overrides.apply_change(change, &mut self.news.overrides);
        self.outdate_overridden(before);
    }

    /// Applies a new order of ranked lists, unless a reload has replaced their Plan.
    fn bend(&mut self, plan: &Arc<Plan>, bends: Arc<RankAdjustments>) {
        if Arc::ptr_eq(plan, &self.plan) {
            self.bends = bends;
            self.changed = true;
        }
    }

    /// Does everything that is due: removes expired challenge records, begins and ends overrides, advances slow starts,
    /// and ends the wait of recovered clusters for the others.
    fn pass(&mut self, now: Instant) {
        if self.proofs.has_expired_tokens(now) {
            self.expire_proofs(now);
        }
        let before = self.news.overrides.len();
        self.overrides.advance_time(now, &mut self.news.overrides);
        self.outdate_overridden(before);
        let due: Vec<_> = self.steps.iter().filter(|(_, at)| **at <= now).map(|(id, _)| *id).collect();
        self.changed |= !due.is_empty() || self.returning.values().any(|until| *until <= now);
        self.changed |= self.replacements.values().any(|replacement| replacement.until <= now);
        self.returning.retain(|_, until| *until > now);
        self.dirty.extend(due);
    }

    /// Marks the clusters as out of date that are affected by override news from index `from` on.
    fn outdate_overridden(&mut self, from: usize) {
        for news in &self.news.overrides[from..] {
            let reached =
                |id: &ClusterId| news.runtime.target.matches_cluster(self.plan.inventory.cluster(*id));
            self.dirty.extend(self.plan.inventory.ids().filter(reached));
            self.changed = true;
        }
    }

    /// Ends the wait for first outcomes, once all are there or the time is over.
    fn warm(&mut self, now: Instant) {
        let Some(until) = self.warming else { return };
        // Targets that cannot be probed here never get an outcome, and are not awaited.
        let awaited = self.board.target_ids().any(|id| self.board.status(id).is_awaiting_first_result());
        if !awaited || now >= until {
            self.warming = None;
            self.changed = true;
        }
    }
}
