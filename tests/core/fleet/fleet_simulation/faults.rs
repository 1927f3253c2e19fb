//! The faults and the operator actions of a simulation.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::{ClearScope, NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_core::topology::cluster::OverrideKind;

use super::config::{CONFIGS, LASTING_NODE, MARKET_DRAIN, NODES, OVERRIDE_TARGETS, SITE};
use super::process::Disk;
use super::simulation::{Request, Simulation};
use super::site::ListFault;

impl Simulation {
    pub(super) fn inject_random_event(&mut self) {
        let (index, other) = (self.rng.next_below(self.hosts.len()), self.rng.next_below(self.hosts.len()));
        let duration = [1, 2, 3, 6, 12, 25, 70][self.rng.next_below(7)];
        let description = match self.rng.next_below(100) {
            0..14 => {
                let kinds =
                    [None, None, Some(OverrideKind::Drain), Some(OverrideKind::Down), Some(OverrideKind::Up)];
                let (target, kind) =
                    (self.rng.choose(&OVERRIDE_TARGETS), kinds[self.rng.next_below(kinds.len())]);
                let kind = kind.map(|kind| if target == MARKET_DRAIN { OverrideKind::Drain } else { kind });
                format!("change {} requested: {kind:?} {target}", self.request_override(index, target, kind))
            }
            14..26 => {
                self.hosts[index].requests.extend(self.observed.next_record().map(Request::Update));
                return;
            }
            26..40 => {
                let node = self.rng.next_below(NODES.len());
                self.is_node_up[node] ^= true;
                return self.log(format!("{} is up: {}", NODES[node].0, self.is_node_up[node]));
            }
            40..44 => format!("reload to version {}", self.reload(index, 1 - self.hosts[index].plan_version)),
            44..54 if self.hand_over(index, duration.min(4)) => "handover".into(),
            44..58 => {
                self.stop(index);
                self.take_offline(index, duration);
                format!("stopped for {duration} s")
            }
            58..64 => {
                self.take_offline(index, duration);
                format!("killed for {duration} s")
            }
            64..69 => {
                self.hosts[index].paused_until = self.second + 1 + duration;
                self.observed.release_peer(index);
                self.observed.owed[index].fill(0);
                format!("paused for {duration} s")
            }
            69..75 => format!(
                "partitioned from ns{other}: {}",
                self.set_partition(index, other, !self.links[index][other].0)
            ),
            75..79 => {
                let is_isolated = !self.links[index][other].0;
                (0..self.hosts.len()).for_each(|peer| _ = self.set_partition(index, peer, is_isolated));
                format!("isolated: {is_isolated}")
            }
            79..83 => {
                // An isolated member whose clock is off by a whole retention period is like one that was absent that long.
                let far = if self.has_short_retention() { 70 } else { 3600 };
                self.hosts[index].clock_offset_secs = [0, 0, 30, -30, far, -far][self.rng.next_below(6)];
                format!("clock offset {} s", self.hosts[index].clock_offset_secs)
            }
            83..87 => {
                let host = &mut self.hosts[index];
                host.backups.push(host.disk.clone());
                format!("backup {}", host.backups.len() - 1)
            }
            87..90 => {
                self.stop(index);
                self.take_offline(index, duration);
                let host = &mut self.hosts[index];
                let number = self.rng.next_below(host.backups.len() + 1);
                let restored = host.backups.get(number).cloned().unwrap_or_default();
                self.replace_disk(index, restored);
                format!(
                    "restored backup {number} of {}, offline for {duration} s",
                    self.hosts[index].backups.len()
                )
            }
            90..94 => {
                self.hosts[index].is_disk_full ^= true;
                format!("disk full: {}", self.hosts[index].is_disk_full)
            }
            94..97 => {
                self.hosts[index].unreachable_receiver = [None, Some(0), Some(1)][self.rng.next_below(3)];
                format!("cannot reach receiver {:?}", self.hosts[index].unreachable_receiver)
            }
            _ => {
                self.hosts[index].unreachable_node =
                    self.rng.next_bool(60).then(|| self.rng.next_below(NODES.len()));
                format!("cannot reach node {:?}", self.hosts[index].unreachable_node)
            }
        };
        self.log(format!("ns{index}: {description}"));
    }

    pub(super) fn inject_site_event(&mut self) {
        let index = self.rng.next_below(self.hosts.len());
        let description = match self.rng.next_below(100) {
            0..20 => {
                let kinds =
                    [None, Some(OverrideKind::Drain), Some(OverrideKind::Down), Some(OverrideKind::Down)];
                let (target, kind) = (
                    format!("{SITE}/edge-{}", self.rng.next_below(2)),
                    kinds[self.rng.next_below(kinds.len())],
                );
                let number = self.request_override(index, &target, kind);
                format!("ns{index}: change {number} requested: {kind:?} {target}")
            }
            20..28 => {
                self.hosts[index].is_inventory_unreachable ^= true;
                format!("ns{index}: inventory unreachable: {}", self.hosts[index].is_inventory_unreachable)
            }
            28..34 => {
                self.hosts[index].are_hooks_failing ^= true;
                format!("ns{index}: hooks fail: {}", self.hosts[index].are_hooks_failing)
            }
            34..41 => {
                let (number, secs) = (
                    self.request_override(index, SITE, Some(OverrideKind::Drain)),
                    8 + self.rng.next_u64_below(25),
                );
                if let Some(Request::Override(_, OverrideChange::Set(drain))) =
                    self.hosts[index].requests.back_mut()
                {
                    drain.until = Some(drain.since + Duration::from_secs(secs));
                }
                format!("ns{index}: change {number} requested: Drain {SITE} for {secs} s")
            }
            41..46 => {
                (0..self.hosts.len()).for_each(|index| _ = self.hand_over(index, 1));
                "handover on all hosts".into()
            }
            _ => {
                for address in self.site.release_addresses(self.second) {
                    self.site_observed.with_clients.remove(&address);
                }
                self.site.change_randomly(&mut self.rng, self.second)
            }
        };
        self.log(description);
    }

    /// Ends all faults, except an outage of [`LASTING_NODE`] or of the site's machines.
    pub(super) fn end_faults(&mut self) {
        self.log("the faults end".into());
        (self.site.fault, self.site_observed.calm_since) = (ListFault::None, Some(self.second));
        self.is_node_up = std::array::from_fn(|node| node != LASTING_NODE || self.is_node_up[node]);
        for index in 0..self.hosts.len() {
            (0..index).for_each(|peer| _ = self.set_partition(index, peer, false));
            let host = &mut self.hosts[index];
            (host.is_disk_full, host.clock_offset_secs, host.paused_until, host.starts_at) = (false, 0, 0, 0);
            (host.unreachable_node, host.unreachable_receiver) = (None, None);
            (host.is_inventory_unreachable, host.are_hooks_failing) = (false, false);
            self.reload(index, 0);
        }
    }

    /// Leaves the overrides of the site's machines, which must end by themselves.
    pub(super) fn clear_all_overrides(&mut self) {
        self.log("all problems end".into());
        OVERRIDE_TARGETS.into_iter().for_each(|target| _ = self.request_override(0, target, None));
    }

    /// Returns the number of the change. Without a `kind`, it clears the override.
    pub(super) fn request_override(
        &mut self,
        index: usize,
        target: &str,
        kind: Option<OverrideKind>,
    ) -> usize {
        let (number, target) = (self.observed.next_override(), NodeSelector::parse(target).unwrap());
        let change = match kind {
            Some(kind) => OverrideChange::Set(RuntimeOverride {
                coverage: Default::default(),
                target,
                kind,
                reason: number.to_string().into(),
                operator: "ana".into(),
                since: self.clock(index).instant,
                scheduled_start: None,
                until: None,
                stamp: None,
                addresses: Default::default(),
            }),
            None => OverrideChange::Clear(target, ClearScope::All),
        };
        self.hosts[index].requests.push_back(Request::Override(number, change));
        number
    }

    fn reload(&mut self, index: usize, version: usize) -> usize {
        let (now, host) = (self.clock(index).instant, &mut self.hosts[index]);
        if std::mem::replace(&mut host.plan_version, version) != version
            && let Some(process) = &mut host.process
        {
            process.reload(&CONFIGS[version], now);
        }
        version
    }

    /// Hands over or restarts, as an upgrade does.
    pub(super) fn restart(&mut self, index: usize) {
        if self.rng.next_bool(50) {
            self.hand_over(index, 1);
            self.log(format!("ns{index}: handover"));
        } else {
            self.stop(index);
            self.take_offline(index, 1);
            self.log(format!("ns{index}: restart"));
        }
    }

    /// Returns `false` if the host has no running process.
    fn hand_over(&mut self, index: usize, duration: u64) -> bool {
        if self.hosts[index].process.is_none() || self.is_paused(index) {
            return false;
        }
        let last_snapshot = self.hosts[index].suspended.take().or_else(|| self.stop(index));
        self.stop(index);
        (self.hosts[index].suspended, self.hosts[index].starts_at) = (last_snapshot, self.second + duration);
        true
    }

    /// Stops a host's process in an orderly way, if it has one, and returns its last snapshot.
    fn stop(&mut self, index: usize) -> Option<Arc<Snapshot>> {
        let now = self.clock(index).instant;
        let last_snapshot = self.hosts[index].process.as_mut()?.suspend(now);
        self.flush(index);
        self.end_process(index);
        Some(last_snapshot)
    }

    pub(super) fn take_offline(&mut self, index: usize, duration: u64) {
        self.end_process(index);
        let host = &mut self.hosts[index];
        (host.suspended, host.starts_at) = (None, self.second + duration);
        host.requests.clear();
    }

    pub(super) fn replace_disk(&mut self, index: usize, disk: Disk) {
        let host = &mut self.hosts[index];
        self.observed.note_state_change(index, &host.name, &host.disk, &disk);
        self.site_observed.note_state_loss(index);
        self.health_observed.note_state_loss(index);
        host.disk = disk;
    }

    fn set_partition(&mut self, one: usize, other: usize, is_partitioned: bool) -> bool {
        if std::mem::replace(&mut self.links[one][other].0, is_partitioned) != is_partitioned {
            self.reset_connection(one, other);
            (self.observed.owed[one][other], self.observed.owed[other][one]) = (0, 0);
        }
        is_partitioned
    }
}
