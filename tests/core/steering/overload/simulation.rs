//! A closed loop in virtual time: viewers load nodes, load slows the nodes' probes, and a router's answers move the
//! viewers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::{NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_core::topology::cluster::OverrideKind;

use super::baselines::{IdealRouter, PlainRouter, Rankings, TTL_SECS};
use super::deployment::{ClusterSize, node_address};
use super::nameservers::NameserverFleet;
use super::node::{Node, NodeModel};
use crate::support::dns_client::TestQuery;
use crate::support::seeded_rng::SeededRng;

const TICK: Duration = Duration::from_millis(50);
const TICKS_PER_SEC: usize = 20;
const RECONNECT_TICKS: usize = 10 * TICKS_PER_SEC;
const RETRY_TICKS: usize = 2 * TICKS_PER_SEC;
/// More than any TTL.
const EXPIRY_TICKS: usize = 8 * TICKS_PER_SEC;
/// Overloads of a cluster that are closer together than this count as one.
const OVERLOAD_GAP_TICKS: usize = 2 * TICKS_PER_SEC;
/// A node with a cold cache starts with this share of its capacity, and gains the rest over `WARM_UP_TICKS`.
const COLD_CAPACITY: f64 = 0.3;
const WARM_UP_TICKS: usize = 30 * TICKS_PER_SEC;

#[derive(Clone, Copy)]
pub(super) enum RouterKind<'r> {
    Steerdns { nameservers: usize },
    Plain(&'r Rankings),
    Ideal(&'r Rankings),
}

enum ActiveRouter {
    Steerdns(Box<NameserverFleet>),
    Plain(PlainRouter),
    Ideal(IdealRouter),
}

struct Viewer {
    home: usize,
    /// The queries for the service's name and for its backup name.
    queries: [Vec<u8>; 2],
    node: Option<usize>,
    /// The tick, modulo the interval, at which the viewer reconnects.
    phase: usize,
    /// The nodes in the resolver's cache. Other clients renew the entry as soon as it expires.
    cached: Vec<usize>,
}

/// What viewers have experienced. Times are means over all viewers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outcome {
    pub(super) frozen_secs: f64,
    /// The time on another cluster than the nearest.
    pub(super) away_secs: f64,
    pub(super) overloads: u32,
}

pub(super) struct OverloadSimulation {
    pub(super) now: Instant,
    pub(super) model: NodeModel,
    pub(super) nodes: Vec<Node>,
    /// Whether viewers query the backup name while no node of their nearest cluster works.
    pub(super) uses_backup_name: bool,
    /// Whether viewers move as soon as their cached answer changes.
    pub(super) follows_dns: bool,
    /// Whether nodes report their load once a second.
    pub(super) reports_load: bool,
    pub(super) opens_reserves: bool,
    pub(super) outcome: Outcome,
    tick: usize,
    router: ActiveRouter,
    viewers: Vec<Viewer>,
    /// For each tick modulo [`EXPIRY_TICKS`], the viewers whose cached answers expire.
    expiring: Vec<Vec<usize>>,
    /// For each tick modulo [`RETRY_TICKS`], the viewers who may reconnect.
    retrying: Vec<Vec<usize>>,
    away_viewers: usize,
    /// Each node's [`Node::frozen_share`] at the start of the tick.
    frozen_shares: Vec<f64>,
    /// The last tick at which each cluster had an overloaded node.
    overloaded_at: Vec<Option<usize>>,
    rng: SeededRng,
}

impl OverloadSimulation {
    pub(super) fn new(
        plan: &Arc<Plan>,
        clusters: &[ClusterSize],
        nameservers: usize,
        seed: u64,
    ) -> OverloadSimulation {
        OverloadSimulation::with_router(plan, clusters, RouterKind::Steerdns { nameservers }, seed)
    }

    /// Runs until all viewers watch their nearest cluster.
    pub(super) fn with_router(
        plan: &Arc<Plan>,
        clusters: &[ClusterSize],
        router: RouterKind<'_>,
        seed: u64,
    ) -> OverloadSimulation {
        let now = Instant::now();
        let mut rng = SeededRng::new(seed);
        let mut nodes: Vec<Node> = Vec::new();
        let mut viewers = Vec::new();
        let mut expiring = vec![Vec::new(); EXPIRY_TICKS];
        let mut retrying = vec![Vec::new(); RETRY_TICKS];
        for (cluster, size) in clusters.iter().enumerate() {
            let first_node = nodes.len();
            nodes.extend((0..size.nodes).map(|node| Node {
                cluster,
                address: node_address(cluster, node),
                capacity: size.capacity,
                warmth: 1.0,
                hidden_limit: 1.0,
                viewers: 0,
                is_running: true,
                errors_in_three: 0,
                check_fault: None,
            }));
            let is_private = cluster == 0 && plan.inventory.find_id("lab").is_some();
            for viewer in 0..size.viewers {
                let subnet =
                    format!("{}.{}.0.0/24", if is_private { 10 } else { 11 + cluster }, rng.next_below(256));
                let queries = ["play.live.example.com.", "play-backup.live.example.com."]
                    .map(|name| TestQuery::new(name, "A").with_subnet(&subnet).to_bytes());
                let node = first_node + viewer % size.nodes;
                let phase = rng.next_below(RECONNECT_TICKS);
                nodes[node].viewers += 1;
                retrying[phase % RETRY_TICKS].push(viewers.len());
                expiring[TICKS_PER_SEC + 1 + rng.next_below(5 * TICKS_PER_SEC)].push(viewers.len());
                viewers.push(Viewer { home: cluster, queries, node: Some(node), phase, cached: vec![node] });
            }
        }
        let router_rng = rng.fork();
        let router =
            match router {
                RouterKind::Steerdns { nameservers } => ActiveRouter::Steerdns(Box::new(
                    NameserverFleet::new(plan, nameservers, &nodes, router_rng, now),
                )),
                RouterKind::Plain(rankings) => {
                    ActiveRouter::Plain(PlainRouter::new(rankings.clone(), nodes.len(), router_rng))
                }
                RouterKind::Ideal(rankings) => ActiveRouter::Ideal(IdealRouter::new(rankings.clone())),
            };
        let mut sim = OverloadSimulation {
            now,
            model: NodeModel::Gradual,
            frozen_shares: vec![0.0; nodes.len()],
            nodes,
            uses_backup_name: false,
            follows_dns: false,
            reports_load: false,
            opens_reserves: true,
            outcome: Outcome::default(),
            tick: 0,
            router,
            viewers,
            expiring,
            retrying,
            away_viewers: 0,
            overloaded_at: vec![None; clusters.len()],
            rng,
        };
        sim.run_for(20.0 + (seed % 10) as f64 / 20.0);
        assert_eq!(sim.away_viewers, 0);
        sim.outcome = Outcome::default();
        sim
    }

    /// Returns a cluster's node, or all of its nodes.
    pub(super) fn select(&mut self, cluster: usize, node: Option<usize>) -> impl Iterator<Item = &mut Node> {
        let nodes = self.nodes.iter_mut().filter(move |node| node.cluster == cluster).enumerate();
        nodes.filter(move |(index, _)| node.is_none_or(|node| node == *index)).map(|(_, node)| node)
    }

    /// Returns the share of a cluster's nearest viewers who are connected to it.
    pub(super) fn share_at_home(&self, cluster: usize) -> f64 {
        let viewers = || self.viewers.iter().filter(|viewer| viewer.home == cluster);
        let is_at_home =
            |viewer: &&Viewer| viewer.node.is_some_and(|node| self.nodes[node].cluster == cluster);
        viewers().filter(is_at_home).count() as f64 / viewers().count() as f64
    }

    pub(super) fn stop(&mut self, cluster: usize, node: Option<usize>) {
        self.select(cluster, node).for_each(|node| node.is_running = false);
        for viewer in 0..self.viewers.len() {
            if self.viewers[viewer].node.is_some_and(|node| !self.nodes[node].is_running) {
                self.connect(viewer, None);
            }
        }
    }

    pub(super) fn start(&mut self, cluster: usize, node: Option<usize>) {
        self.select(cluster, node).for_each(|node| node.is_running = true);
    }

    pub(super) fn start_with_cold_caches(&mut self, cluster: usize) {
        self.start(cluster, None);
        self.select(cluster, None).for_each(|node| node.warmth = COLD_CAPACITY);
    }

    pub(super) fn drain(&mut self, cluster: &str, duration: Duration) {
        let change = OverrideChange::Set(RuntimeOverride {
            coverage: Default::default(),
            target: NodeSelector::parse(cluster).unwrap(),
            kind: OverrideKind::Drain,
            reason: "maintenance".into(),
            operator: "ana".into(),
            since: self.now,
            scheduled_start: None,
            until: Some(self.now + duration),
            stamp: None,
            addresses: Vec::new(),
        });
        let ActiveRouter::Steerdns(fleet) = &mut self.router else { panic!("only steerdns has overrides") };
        fleet.broadcast(|| PublisherEvent::Override(change.clone()), self.now);
    }

    pub(super) fn snapshots(&self) -> impl Iterator<Item = &Snapshot> {
        let ActiveRouter::Steerdns(fleet) = &self.router else { panic!("only steerdns has snapshots") };
        fleet.snapshots()
    }

    pub(super) fn run_for(&mut self, secs: f64) {
        if let ActiveRouter::Ideal(router) = &mut self.router {
            let homes: Vec<usize> = self.viewers.iter().map(|viewer| viewer.home).collect();
            router.assign_viewers(&self.nodes, &homes);
        }
        let mut is_on_backup = vec![self.uses_backup_name; self.overloaded_at.len()];
        self.nodes.iter().for_each(|node| is_on_backup[node.cluster] &= !node.is_working());
        for _ in 0..(secs * TICKS_PER_SEC as f64).round() as usize {
            self.now += TICK;
            self.tick += 1;
            self.step_router();
            self.step_nodes();
            self.renew_answers(&is_on_backup);
            self.reconnect_viewers();
        }
    }

    fn step_router(&mut self) {
        match &mut self.router {
            ActiveRouter::Steerdns(fleet) => {
                if self.tick.is_multiple_of(TICKS_PER_SEC) {
                    fleet.report_answers(self.now);
                    if self.reports_load {
                        fleet.report_loads(&self.nodes, self.opens_reserves, self.now);
                    }
                }
                fleet.step(&self.nodes, self.model, self.now);
            }
            ActiveRouter::Plain(router) => router.step(&self.nodes, self.model, self.now),
            ActiveRouter::Ideal(_) => {}
        }
    }

    /// Warms the caches, and adds the tick to the outcome.
    fn step_nodes(&mut self) {
        let mut frozen_viewers = self.viewers.len() as f64;
        for (node, frozen_share) in self.nodes.iter_mut().zip(&mut self.frozen_shares) {
            node.warmth = (node.warmth + (1.0 - COLD_CAPACITY) / WARM_UP_TICKS as f64).min(1.0);
            *frozen_share = node.frozen_share();
            frozen_viewers -= node.viewers as f64 * (1.0 - *frozen_share);
            if node.load() > 1.0 {
                let last = self.overloaded_at[node.cluster].replace(self.tick);
                self.outcome.overloads +=
                    u32::from(last.is_none_or(|last| self.tick - last > OVERLOAD_GAP_TICKS));
            }
        }
        let viewer_ticks_per_sec = (self.viewers.len() * TICKS_PER_SEC) as f64;
        self.outcome.frozen_secs += frozen_viewers / viewer_ticks_per_sec;
        self.outcome.away_secs += self.away_viewers as f64 / viewer_ticks_per_sec;
    }

    /// `is_on_backup` is indexed by the viewers' nearest cluster.
    fn renew_answers(&mut self, is_on_backup: &[bool]) {
        while let Some(index) = self.expiring[self.tick % EXPIRY_TICKS].pop() {
            let Viewer { home, queries, cached, .. } = &mut self.viewers[index];
            let mut ttl_secs = TTL_SECS;
            cached.clear();
            match &mut self.router {
                ActiveRouter::Steerdns(fleet) => {
                    ttl_secs = fleet.resolve(&queries[usize::from(is_on_backup[*home])], cached, self.now);
                }
                ActiveRouter::Plain(router) => cached.extend_from_slice(&router.answers[*home]),
                ActiveRouter::Ideal(router) => cached.push(router.answers[index]),
            }
            let expires_at = self.tick + (ttl_secs as usize * TICKS_PER_SEC).max(1);
            self.expiring[expires_at % EXPIRY_TICKS].push(index);
            if self.follows_dns {
                self.reconnect(index);
            }
        }
    }

    fn reconnect_viewers(&mut self) {
        let due = std::mem::take(&mut self.retrying[self.tick % RETRY_TICKS]);
        for &index in &due {
            let viewer = &self.viewers[index];
            if viewer.phase == self.tick % RECONNECT_TICKS
                || viewer.node.is_none_or(|node| self.frozen_shares[node] > 0.0)
            {
                self.reconnect(index);
            }
        }
        self.retrying[self.tick % RETRY_TICKS] = due;
    }

    fn reconnect(&mut self, index: usize) {
        let viewer = &mut self.viewers[index];
        // A crashed node refuses the connection, and the viewer tries the next address.
        self.rng.shuffle(&mut viewer.cached);
        let node = viewer.cached.iter().copied().find(|node| self.nodes[*node].is_running);
        self.connect(index, node);
    }

    fn connect(&mut self, viewer: usize, node: Option<usize>) {
        let viewer = &mut self.viewers[viewer];
        if let Some(old) = std::mem::replace(&mut viewer.node, node) {
            self.nodes[old].viewers -= 1;
            self.away_viewers -= usize::from(self.nodes[old].cluster != viewer.home);
        }
        if let Some(new) = node {
            self.nodes[new].viewers += 1;
            self.away_viewers += usize::from(self.nodes[new].cluster != viewer.home);
        }
    }
}
