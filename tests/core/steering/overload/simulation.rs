//! A closed loop in virtual time: viewers load nodes, load slows the nodes' probes, and the nameservers'
//! answers move the viewers. The nameservers run the production prober schedule, publisher and responder on
//! the files that `steerdns init` writes.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_config::init::{CommentLanguage, InitCluster, InitConfig, input};
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::time::CurrentTime;
use steerdns_core::health::overrides::{NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::health::quorum::{ClusterVotes, Quorum, QuorumPeer, VotesByCluster, fingerprint_targets};
use steerdns_core::health::scheduler::{ProbeId, ProbeScheduler, SchedulerAction};
use steerdns_core::health::shared_details::{ClusterDetails, DetailsByCluster};
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::steering::choose::ChoiceReason;
use steerdns_core::steering::failover_load::AnswersByPool;
use steerdns_core::topology::cluster::OverrideKind;

use crate::support::dns_client::TestQuery;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::MemoryFiles;

type PeerGossip = (VotesByCluster, DetailsByCluster);

const TICK: Duration = Duration::from_millis(50);
const GOSSIP_DELAY: Duration = Duration::from_millis(300);
const RECONNECT_TICKS: u64 = 200;
const RETRY_TICKS: u64 = 40;
/// Overloads of a cluster that are closer together than this count as one.
const OVERLOAD_GAP: Duration = Duration::from_secs(2);
/// A node with a cold cache starts with this share of its capacity, and gains the rest over `WARM_UP`.
const COLD_CAPACITY: f64 = 0.3;
const WARM_UP: Duration = Duration::from_secs(30);

/// The location of each cluster, in the order in which scenarios list them: its key, and the geofeed fields
/// of its viewers.
pub(super) const SITES: [(&str, &str); 6] = [
    ("sin", "SG,,"),
    ("jkt", "ID,ID-JK,Jakarta"),
    ("bom", "IN,IN-MH,Mumbai"),
    ("nrt", "JP,JP-13,Tokyo"),
    ("fra", "DE,DE-HE,Frankfurt"),
    ("syd", "AU,AU-NSW,Sydney"),
];

#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterSize {
    pub(super) nodes: usize,
    /// The viewers that one node can serve.
    pub(super) capacity: usize,
    /// The viewers for whom this cluster is nearest.
    pub(super) viewers: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum NodeModel {
    /// Responds in 3 ms up to 60% load, rising linearly to 2 s at 100% and on from there.
    Gradual,
    /// Responds in 3 ms up to 100% load, and not at all beyond it.
    Cliff,
    /// Responds in 600 ms from 10% load, and not at all beyond 100%.
    SlowPage,
    /// Responds in 3 ms at any load, so only its load reports show an overload.
    AlwaysFast,
}

struct Node {
    cluster: usize,
    address: IpAddr,
    capacity: usize,
    viewers: usize,
    is_running: bool,
    cold_since: Option<Instant>,
}

struct Viewer {
    home: usize,
    subnet: String,
    query: TestQuery,
    node: Option<usize>,
    /// The tick, modulo the interval, at which the viewer reconnects.
    phase: u64,
    /// The nodes in the resolver's cache. Other clients renew the entry as soon as it expires.
    cached: Vec<usize>,
    expires_at: Instant,
    frozen: Duration,
}

struct Nameserver {
    name: Arc<str>,
    publisher: Publisher,
    scheduler: ProbeScheduler,
    reranker: Reranker,
    snapshot: Snapshot,
    probes: Vec<(Instant, ProbeId, ProbeResult)>,
    answers: AnswersByPool,
}

/// What viewers experienced since the start, or since [`OverloadSimulation::reset_outcome`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    /// The mean over the viewers who froze at all.
    pub(super) frozen_secs: f64,
    pub(super) affected_viewers: usize,
    pub(super) overloads: u32,
}

pub(super) struct OverloadSimulation {
    pub(super) now: Instant,
    pub(super) model: NodeModel,
    tick: u64,
    nodes: Vec<Node>,
    viewers: Vec<Viewer>,
    servers: Vec<Nameserver>,
    /// The votes of all nameservers, with the time at which they arrive.
    gossip: VecDeque<(Instant, Vec<PeerGossip>)>,
    last_votes: Vec<PeerGossip>,
    overloaded_at: Vec<Option<Instant>>,
    overloads: u32,
    worker: Worker,
    rng: SeededRng,
}

/// Returns the files that `init` writes for these clusters, with a geofeed that locates their viewers.
pub(super) fn init_files(clusters: &[ClusterSize]) -> MemoryFiles {
    let cluster = |(index, size): (usize, &ClusterSize)| {
        let nodes: Vec<String> = (0..size.nodes).map(|node| node_address(index, node).to_string()).collect();
        InitCluster {
            key: SITES[index].0.into(),
            location: input::parse_location(SITES[index].0).unwrap(),
            nodes: input::parse_nodes(&nodes.join(",")).unwrap(),
        }
    };
    let config = InitConfig {
        zone: "live.example.com".into(),
        clusters: clusters.iter().enumerate().map(cluster).collect(),
        services: vec![input::parse_service("play=http").unwrap()],
        nameservers: Vec::new(),
        listen: vec!["127.0.0.1:5300".parse().unwrap()],
        admin: "127.0.0.1:9353".parse().unwrap(),
        state: "state",
        language: CommentLanguage::English,
    };
    let mut files = MemoryFiles(config.render_files().into_iter().collect());
    // The built-in table would take most of the time.
    let server = &files.0[std::path::Path::new("steerdns.toml")];
    let top_level = server.split("\n[").next().unwrap();
    let server =
        format!("{top_level}\n[geoip]\ndatabases = [\"countries.mmdb\"]\ngeofeeds = [\"own.csv\"]\n");
    files.insert("steerdns.toml", &server);
    let feed = (11..).zip(SITES).map(|(network, (_, location))| format!("{network}.0.0.0/8,{location},\n"));
    files.insert("own.csv", &feed.collect::<String>());
    files
}

/// Like [`init_files`], but Singapore's viewers are in a private network, and a cluster `lab` serves one idle /24.
pub(super) fn files_with_private_viewers_and_lab(clusters: &[ClusterSize]) -> MemoryFiles {
    let mut files = init_files(clusters);
    let keys: Vec<&str> = SITES[..clusters.len()].iter().map(|(key, _)| *key).collect();
    files.append("zones/clusters.toml", "[cluster.lab]\nplace = \"sin\"\nnode.lab-1 = [\"198.51.100.1\"]\n");
    let rule = |from: &str, only: String| format!("[[service.play.rule]]\n{from}\nonly = {only}\n");
    let rules = [
        rule("from = { prefix = [\"19.0.0.0/24\"] }", "[\"lab\", \"sin\"]".into()),
        rule("from = { prefix = [\"10.0.0.0/8\"] }", format!("{keys:?}")),
        rule("", format!("[{keys:?}]")),
    ];
    files.append("zones/live.example.com.toml", &rules.concat());
    files.insert("own.csv", &files.0[std::path::Path::new("own.csv")].replace("11.0.0.0/8,SG,,,\n", ""));
    files
}

fn node_address(cluster: usize, node: usize) -> IpAddr {
    [192, 0, 2, (10 * (cluster + 1) + node) as u8].into()
}

impl OverloadSimulation {
    /// Starts `nameservers` nameservers with `plan`, and runs until all viewers watch their nearest cluster.
    pub(super) fn new(
        plan: &Arc<Plan>,
        clusters: &[ClusterSize],
        nameservers: usize,
        seed: u64,
    ) -> OverloadSimulation {
        let (now, mut rng) = (Instant::now(), SeededRng::new(seed));
        let (mut nodes, mut viewers) = (Vec::new(), Vec::new());
        for (cluster, size) in clusters.iter().enumerate() {
            let first_node = nodes.len();
            nodes.extend((0..size.nodes).map(|node| Node {
                cluster,
                address: node_address(cluster, node),
                capacity: size.capacity,
                viewers: 0,
                is_running: true,
                cold_since: None,
            }));
            for viewer in 0..size.viewers {
                let is_private = cluster == 0 && plan.inventory.find_id("lab").is_some();
                let subnet =
                    format!("{}.{}.0.0/24", if is_private { 10 } else { 11 + cluster }, rng.next_below(256));
                let node = first_node + viewer % size.nodes;
                nodes[node].viewers += 1;
                viewers.push(Viewer {
                    home: cluster,
                    query: TestQuery::new("play.live.example.com.", "A").with_subnet(&subnet),
                    subnet,
                    node: Some(node),
                    phase: rng.next_u64_below(RECONNECT_TICKS),
                    cached: vec![node],
                    expires_at: now + Duration::from_millis(1000 + rng.next_u64_below(5000)),
                    frozen: Duration::ZERO,
                });
            }
        }
        let servers = (1..=nameservers).map(|number| Nameserver {
            name: format!("ns{number}").into(),
            publisher: Publisher::new(Arc::clone(plan), &[], now),
            scheduler: ProbeScheduler::new(now),
            reranker: Reranker::default(),
            snapshot: Snapshot::default(),
            probes: Vec::new(),
            answers: AnswersByPool::new(),
        });
        let mut sim = OverloadSimulation {
            now,
            model: NodeModel::Gradual,
            tick: 0,
            nodes,
            viewers,
            servers: servers.collect(),
            gossip: VecDeque::new(),
            last_votes: Vec::new(),
            overloaded_at: vec![None; clusters.len()],
            overloads: 0,
            worker: Worker::default(),
            rng,
        };
        sim.run_for(20.0 + (seed % 10) as f64 / 20.0);
        assert!((0..clusters.len()).all(|cluster| sim.share_at_home(cluster) == 1.0));
        sim.reset_outcome();
        sim
    }

    pub(super) fn reset_outcome(&mut self) {
        self.viewers.iter_mut().for_each(|viewer| viewer.frozen = Duration::ZERO);
        self.overloads = 0;
    }

    /// Crashes a cluster's node, or all of its nodes.
    pub(super) fn stop(&mut self, cluster: usize, node: Option<usize>) {
        self.select(cluster, node).for_each(|node| node.is_running = false);
        for viewer in &mut self.viewers {
            if let Some(node) = viewer.node.take_if(|node| !self.nodes[*node].is_running) {
                self.nodes[node].viewers -= 1;
            }
        }
    }

    pub(super) fn start(&mut self, cluster: usize, node: Option<usize>) {
        self.select(cluster, node).for_each(|node| node.is_running = true);
    }

    pub(super) fn start_with_cold_caches(&mut self, cluster: usize) {
        let now = self.now;
        self.select(cluster, None).for_each(|node| (node.is_running, node.cold_since) = (true, Some(now)));
    }

    /// Makes a cluster's nearest viewers use `name` once their cached answers expire.
    pub(super) fn switch_name(&mut self, cluster: usize, name: &str) {
        for viewer in self.viewers.iter_mut().filter(|viewer| viewer.home == cluster) {
            viewer.query = TestQuery::new(name, "A").with_subnet(&viewer.subnet);
        }
    }

    /// Reports each running node's load to the nameservers, and returns the loads.
    pub(super) fn report_loads(&mut self) -> Vec<f64> {
        let plan = Arc::clone(&self.servers[0].snapshot.plan);
        let reports = plan.targets.iter().map(|target| &target.spec.key).filter_map(|key| {
            let index = self.find_node(key.address);
            let (cluster, node) = (Arc::clone(&key.cluster), Arc::clone(&key.node));
            self.nodes[index].is_running.then(|| ReportedLoad {
                cluster,
                node,
                used: self.load(index),
                reported_at: self.now,
            })
        });
        let measurements = RerankMeasurements { loads: reports.collect(), ..RerankMeasurements::default() };
        for server in &mut self.servers {
            let adjustments =
                Arc::new(server.reranker.rerank_lists(&server.snapshot, &measurements, self.now));
            server.publisher.handle_event(PublisherEvent::Reranked(Arc::clone(&plan), adjustments), self.now);
        }
        measurements.loads.iter().map(|load| load.used).collect()
    }

    pub(super) fn drain(&mut self, cluster: &str, duration: Duration) {
        let change = OverrideChange::Set(RuntimeOverride {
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
        for server in &mut self.servers {
            server.publisher.handle_event(PublisherEvent::Override(change.clone()), self.now);
        }
    }

    pub(super) fn snapshots(&self) -> impl Iterator<Item = &Snapshot> {
        self.servers.iter().map(|server| &server.snapshot)
    }

    fn select(&mut self, cluster: usize, node: Option<usize>) -> impl Iterator<Item = &mut Node> {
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

    pub(super) fn outcome(&self) -> Outcome {
        let affected_viewers = self.viewers.iter().filter(|viewer| !viewer.frozen.is_zero()).count();
        let total: Duration = self.viewers.iter().map(|viewer| viewer.frozen).sum();
        let frozen_secs = total.as_secs_f64() / affected_viewers.max(1) as f64;
        Outcome { frozen_secs, affected_viewers, overloads: self.overloads }
    }

    pub(super) fn run_for(&mut self, secs: f64) {
        let end = self.now + Duration::from_secs_f64(secs);
        while self.now < end {
            (self.now, self.tick) = (self.now + TICK, self.tick + 1);
            self.exchange_votes();
            (0..self.servers.len()).for_each(|server| self.run_nameserver(server));
            self.move_viewers();
            self.count_overloads();
        }
    }

    fn load(&self, node: usize) -> f64 {
        let Node { viewers, capacity, cold_since, .. } = self.nodes[node];
        let warmth = cold_since.map_or(1.0, |since| (self.now - since).div_duration_f64(WARM_UP).min(1.0));
        viewers as f64 / capacity as f64 / (COLD_CAPACITY + (1.0 - COLD_CAPACITY) * warmth)
    }

    fn find_node(&self, address: IpAddr) -> usize {
        self.nodes.iter().position(|node| node.address == address).unwrap()
    }

    /// Returns how long a probe that starts now takes, and its result.
    fn probe(&self, node: usize, timeout: Duration) -> (Duration, ProbeResult) {
        if !self.nodes[node].is_running {
            return (Duration::ZERO, ProbeResult::Failed(FailureCause::refused("connect")));
        }
        let extra_secs = match (self.model, self.load(node)) {
            (NodeModel::AlwaysFast, _) => 0.0,
            (NodeModel::Gradual, load) => (load - 0.6).max(0.0) / 0.4 * 1.997,
            (NodeModel::SlowPage, load @ ..=1.0) => (6.0 * load).min(0.6),
            (NodeModel::Cliff | NodeModel::SlowPage, load) => f64::from(u8::from(load > 1.0)) * 60.0,
        };
        match Duration::from_secs_f64(0.003 + extra_secs) {
            latency if latency <= timeout => (latency, ProbeResult::Succeeded(latency)),
            _ => (timeout, ProbeResult::Failed(FailureCause::new("request", "no response"))),
        }
    }

    fn run_nameserver(&mut self, index: usize) {
        let (now, mut actions) = (self.now, Vec::new());
        let server = &mut self.servers[index];
        server.probes.sort_by_key(|(ends_at, ..)| *ends_at);
        let ended = server.probes.partition_point(|(ends_at, ..)| *ends_at <= now);
        for (_, probe, result) in server.probes.drain(..ended) {
            server.scheduler.complete_probe(probe, result, now, &mut actions);
        }
        server.scheduler.tick(now, &mut actions);
        if let Some(report) = server.scheduler.take_report(now) {
            server.publisher.handle_event(PublisherEvent::HealthReport(report), now);
        }
        server.publisher.handle_event(PublisherEvent::Tick, now);
        if self.tick.is_multiple_of(20) {
            server.publisher.handle_event(PublisherEvent::AnswersCounted(server.answers.clone()), now);
        }
        let (snapshot, changes) = server.publisher.publish(now);
        if let Some(snapshot) = snapshot {
            server.snapshot = snapshot;
        }
        if changes.plan_activated || changes.probe_list_changed || !changes.overrides.is_empty() {
            server.scheduler.set_targets(&server.publisher.build_probe_list(), now, &mut actions);
        }
        for action in actions {
            if let SchedulerAction::Start { probe, spec, timeout } = action {
                let (duration, result) = match &*spec.key.cluster {
                    "lab" => (Duration::ZERO, ProbeResult::Succeeded(Duration::from_millis(3))),
                    _ => self.probe(self.find_node(spec.key.address), spec.check.extended_timeout(timeout)),
                };
                self.servers[index].probes.push((now + duration, probe, result));
            }
        }
    }

    fn exchange_votes(&mut self) {
        if self.servers.len() == 1 {
            return;
        }
        let time = CurrentTime { instant: self.now, unix_time: Duration::ZERO };
        let votes: Vec<PeerGossip> =
            self.servers.iter().map(|server| (server.votes(), server.details(time))).collect();
        if votes != self.last_votes {
            self.gossip.push_back((self.now + GOSSIP_DELAY, votes.clone()));
            self.last_votes = votes;
        }
        if self.gossip.front().is_none_or(|(arrives_at, _)| *arrives_at > self.now) {
            return;
        }
        let (_, votes) = self.gossip.pop_front().unwrap();
        let names: Vec<Arc<str>> = self.servers.iter().map(|server| Arc::clone(&server.name)).collect();
        for server in &mut self.servers {
            let peers = names.iter().zip(&votes).filter(|(name, _)| **name != server.name);
            let peers = peers.map(|(name, (votes, details))| QuorumPeer {
                cluster_details: Arc::new(details.clone()),
                name: Arc::clone(name),
                region: "".into(),
                cluster_votes: Arc::new(votes.clone()),
                failbacks: Arc::default(),
            });
            let (name, peers) = (Arc::clone(&server.name), peers.collect());
            let quorum = Quorum {
                name,
                region: "".into(),
                peers,
                region_probers: names.clone(),
                built_at: Some(time),
            };
            server.publisher.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)), self.now);
        }
    }

    fn move_viewers(&mut self) {
        let is_overloaded: Vec<bool> = (0..self.nodes.len()).map(|node| self.load(node) > 1.0).collect();
        let mut viewers = std::mem::take(&mut self.viewers);
        for viewer in &mut viewers {
            if viewer.expires_at <= self.now {
                let index = self.rng.next_below(self.servers.len());
                let server = &mut self.servers[index];
                let response = viewer.query.resolve(&server.snapshot, &mut self.worker, self.now);
                let decision = response.info.unwrap().decision.unwrap();
                let key = &server.snapshot.plan.inventory.cluster(decision.cluster).key;
                server
                    .answers
                    .entry((Arc::clone(key), Some("play".into())))
                    .or_default()
                    .add(decision.reason, u64::from(decision.reason != ChoiceReason::Backup));
                viewer.cached = response.addresses().into_iter().map(|ip| self.find_node(ip)).collect();
                viewer.expires_at = self.now + Duration::from_secs(response.message.answers[0].ttl.into());
            }
            let is_frozen = viewer.node.is_none_or(|node| is_overloaded[node]);
            if is_frozen {
                viewer.frozen += TICK;
            }
            if (self.tick + viewer.phase).is_multiple_of(if is_frozen {
                RETRY_TICKS
            } else {
                RECONNECT_TICKS
            }) {
                if let Some(node) = viewer.node {
                    self.nodes[node].viewers -= 1;
                }
                // A crashed node refuses the connection, and the viewer tries the next address.
                self.rng.shuffle(&mut viewer.cached);
                viewer.node = viewer.cached.iter().copied().find(|node| self.nodes[*node].is_running);
                if let Some(node) = viewer.node {
                    self.nodes[node].viewers += 1;
                }
            }
        }
        self.viewers = viewers;
    }

    fn count_overloads(&mut self) {
        for node in 0..self.nodes.len() {
            if self.load(node) > 1.0 {
                let last = self.overloaded_at[self.nodes[node].cluster].replace(self.now);
                self.overloads += u32::from(last.is_none_or(|last| self.now - last > OVERLOAD_GAP));
            }
        }
    }
}

impl Nameserver {
    fn details(&self, time: CurrentTime) -> DetailsByCluster {
        let clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.snapshot.pools);
        let details = clusters.map(|(cluster, pools)| {
            let text =
                ClusterDetails::encode(pools.targets.iter().filter_map(|state| state.shared_details(time)));
            (Arc::clone(&cluster.key), Arc::new(ClusterDetails::parse(&text)))
        });
        details.collect()
    }

    fn votes(&self) -> VotesByCluster {
        let clusters = self.snapshot.plan.inventory.clusters.iter().zip(&self.snapshot.pools);
        let votes = clusters.map(|(cluster, pools)| {
            let votes = ClusterVotes {
                targets_fingerprint: fingerprint_targets(pools.targets.iter().map(|state| &state.target)),
                votes: pools.targets.iter().map(|state| state.vote).collect(),
                target_hashes: Vec::new(),
            };
            (Arc::clone(&cluster.key), Arc::new(votes))
        });
        votes.collect()
    }
}
