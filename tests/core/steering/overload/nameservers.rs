//! The simulated nameservers, which run the production probe schedule, publisher and responder.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::time::CurrentTime;
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::health::quorum::{Quorum, QuorumPeer, VotesByCluster};
use steerdns_core::health::scheduler::{ProbeId, ProbeScheduler, SchedulerAction};
use steerdns_core::health::shared_details::DetailsByCluster;
use steerdns_core::health::verdict::ProbeResult;
use steerdns_core::steering::choose::ChoiceReason;
use steerdns_core::steering::failover_load::AnswerTotals;

use super::node::{Node, NodeModel, NodeProber};
use crate::support::dns_client::test_now;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_fleet::{cluster_details, cluster_votes};

type PeerGossip = (Arc<VotesByCluster>, Arc<DetailsByCluster>);

const GOSSIP_DELAY: Duration = Duration::from_millis(300);
/// The size of an OPT record with a /24 client subnet.
const OPT_LEN: usize = 22;
/// The size of an A record with a compressed name.
const RECORD_LEN: usize = 16;

pub(super) struct NameserverFleet {
    servers: Vec<Nameserver>,
    started_at: Instant,
    /// The gossip of all nameservers, with the time at which it arrives.
    in_transit: VecDeque<(Instant, Vec<PeerGossip>)>,
    latest_gossip: Vec<PeerGossip>,
    /// The index of each node, by the last byte of its address.
    node_by_host: [usize; 256],
    worker: Worker,
    rng: SeededRng,
}

struct Nameserver {
    name: Arc<str>,
    publisher: Publisher,
    scheduler: ProbeScheduler,
    reranker: Reranker,
    snapshot: Snapshot,
    prober: NodeProber,
    /// The running probes, in the order in which they end.
    probes: VecDeque<(Instant, ProbeId, ProbeResult)>,
    /// Indexed by cluster ID.
    answers: Vec<AnswerTotals>,
    /// Indexed by service ID.
    service_answers: Vec<u64>,
}

impl NameserverFleet {
    pub(super) fn new(
        plan: &Arc<Plan>,
        size: usize,
        nodes: &[Node],
        mut rng: SeededRng,
        now: Instant,
    ) -> NameserverFleet {
        let servers = (1..=size).map(|number| Nameserver {
            name: format!("ns{number}").into(),
            publisher: Publisher::new(Arc::clone(plan), &[], now),
            scheduler: ProbeScheduler::new(now),
            reranker: Reranker::default(),
            snapshot: Snapshot::default(),
            prober: NodeProber::new(nodes.len(), rng.fork()),
            probes: VecDeque::new(),
            answers: vec![AnswerTotals::default(); plan.inventory.clusters.len()],
            service_answers: vec![0; plan.services.len()],
        });
        let mut node_by_host = [usize::MAX; 256];
        for (index, node) in nodes.iter().enumerate() {
            node_by_host[last_byte(node.address)] = index;
        }
        NameserverFleet {
            servers: servers.collect(),
            started_at: now,
            in_transit: VecDeque::new(),
            latest_gossip: vec![PeerGossip::default(); size],
            node_by_host,
            worker: Worker::default(),
            rng,
        }
    }

    pub(super) fn snapshots(&self) -> impl Iterator<Item = &Snapshot> {
        self.servers.iter().map(|server| &server.snapshot)
    }

    pub(super) fn broadcast(&mut self, event: impl Fn() -> PublisherEvent, now: Instant) {
        self.servers.iter_mut().for_each(|server| server.publisher.handle_event(event(), now));
    }

    pub(super) fn step(&mut self, nodes: &[Node], model: NodeModel, now: Instant) {
        let started_at = self.started_at;
        let time = || CurrentTime {
            instant: now,
            unix_time: Duration::from_secs(1_800_000_000) + (now - started_at),
        };
        if self.in_transit.front().is_some_and(|(arrives_at, _)| *arrives_at <= now) {
            self.deliver_gossip(time());
        } else {
            for server in &mut self.servers {
                let renewal = PublisherEvent::QuorumChanged(Arc::clone(&server.snapshot.quorum));
                server.publisher.handle_event(renewal, now);
            }
        }

        let has_peers = self.servers.len() > 1;
        let mut has_changed = false;
        for (server, latest) in self.servers.iter_mut().zip(&mut self.latest_gossip) {
            if server.step(nodes, &self.node_by_host, model, now) && has_peers {
                let gossip = (
                    Arc::new(cluster_votes(&server.snapshot)),
                    Arc::new(cluster_details(&server.snapshot, time(), |text| text)),
                );
                has_changed |= gossip != *latest;
                *latest = gossip;
            }
        }
        if has_changed {
            self.in_transit.push_back((now + GOSSIP_DELAY, self.latest_gossip.clone()));
        }
    }

    /// Sends `query` to any nameserver, appends the nodes in the response to `answer`, and returns the TTL in seconds.
    /// A full parser would take most of the simulation's time.
    pub(super) fn resolve(&mut self, query: &[u8], answer: &mut Vec<usize>, now: Instant) -> u64 {
        let index = self.rng.next_below(self.servers.len());
        let server = &mut self.servers[index];
        let mut buf = [0; 1232];
        buf[..query.len()].copy_from_slice(query);
        let peer = IpAddr::from([192, 0, 2, 53]);
        let reply = respond(
            &server.snapshot,
            &mut self.worker,
            test_now(now),
            &mut buf,
            query.len(),
            peer,
            Transport::Udp,
        );
        let ReplyAction::Send(len, info) = reply else { panic!("no immediate response") };
        let decision = info.decision.unwrap();
        server.answers[usize::from(decision.cluster.0)]
            .add(decision.reason, u64::from(decision.reason != ChoiceReason::Backup));
        server.service_answers[decision.service.0 as usize] += 1;
        let count = usize::from(buf[7]);
        // A response that fails open ends in an Extended DNS Error.
        assert!(len == query.len() + count * RECORD_LEN || decision.reason == ChoiceReason::ServeAll);
        let records = &buf[query.len() - OPT_LEN..];
        for record in 0..count {
            answer.push(self.node_by_host[usize::from(records[(record + 1) * RECORD_LEN - 1])]);
        }
        u64::from(records[9])
    }

    pub(super) fn report_answers(&mut self, now: Instant) {
        for server in &mut self.servers {
            let clusters = server.snapshot.plan.inventory.clusters.iter();
            let pools = clusters.map(|cluster| (Arc::clone(&cluster.key), Some(Arc::<str>::from("play"))));
            let by_pool = pools.zip(server.answers.iter().copied()).collect();
            let services = server.snapshot.plan.services.iter().map(|service| service.owner.clone());
            let by_service = services.zip(server.service_answers.iter().copied()).collect();
            server.publisher.handle_event(PublisherEvent::AnswersCounted(by_pool, by_service), now);
        }
    }

    pub(super) fn report_loads(&mut self, nodes: &[Node], opens_reserves: bool, now: Instant) {
        let plan = Arc::clone(&self.servers[0].snapshot.plan);
        let reports = plan.targets.iter().map(|target| &target.spec.key).filter_map(|key| {
            let node = &nodes[self.node_by_host[last_byte(key.address)]];
            node.is_running.then(|| ReportedLoad {
                cluster: Arc::clone(&key.cluster),
                node: Arc::clone(&key.node),
                check: None,
                used: node.reported_load(),
                reported_at: now,
            })
        });
        let measurements = RerankMeasurements { loads: reports.collect(), ..RerankMeasurements::default() };
        for server in &mut self.servers {
            let mut adjustments = server.reranker.rerank_lists(&server.snapshot, &measurements, now);
            adjustments.open_reserves.retain(|_, _| opens_reserves);
            let adjustments = Arc::new(adjustments);
            server.publisher.handle_event(PublisherEvent::Reranked(Arc::clone(&plan), adjustments), now);
        }
    }

    fn deliver_gossip(&mut self, time: CurrentTime) {
        let (_, gossip) = self.in_transit.pop_front().unwrap();
        let names: Vec<Arc<str>> = self.servers.iter().map(|server| Arc::clone(&server.name)).collect();
        for server in &mut self.servers {
            let peers = names.iter().zip(&gossip).filter(|(name, _)| **name != server.name);
            let peers = peers.map(|(name, (votes, details))| QuorumPeer {
                cluster_details: Arc::clone(details),
                name: Arc::clone(name),
                region: "".into(),
                cluster_votes: Arc::clone(votes),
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
            server.publisher.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)), time.instant);
        }
    }
}

impl Nameserver {
    /// Returns whether there is a new snapshot.
    fn step(&mut self, nodes: &[Node], node_by_host: &[usize], model: NodeModel, now: Instant) -> bool {
        let mut actions = Vec::new();
        while self.probes.front().is_some_and(|(ends_at, ..)| *ends_at <= now) {
            let (_, probe, result) = self.probes.pop_front().unwrap();
            self.scheduler.complete_probe(probe, result, now, &mut actions);
        }
        self.scheduler.tick(now, &mut actions);
        if let Some(report) = self.scheduler.take_report(now) {
            self.publisher.handle_event(PublisherEvent::HealthReport(report), now);
        }
        self.publisher.handle_event(PublisherEvent::Tick, now);
        let (snapshot, changes) = self.publisher.publish(now);
        if changes.plan_activated || changes.probe_list_changed || !changes.overrides.is_empty() {
            self.scheduler.set_targets(&self.publisher.build_probe_list(), now, &mut actions);
        }
        for action in actions {
            let SchedulerAction::Start { probe, spec, timeout, .. } = action else { continue };
            let node = node_by_host[last_byte(spec.key.address)];
            let (duration, result) = match &*spec.key.cluster {
                "lab" => (Duration::ZERO, ProbeResult::Succeeded(Duration::from_millis(3))),
                _ => self.prober.probe(nodes, node, model, spec.check.extended_timeout(timeout)),
            };
            let ends_at = now + duration;
            let position = self.probes.partition_point(|(other, ..)| *other <= ends_at);
            self.probes.insert(position, (ends_at, probe, result));
        }
        let Some(snapshot) = snapshot else { return false };
        self.snapshot = snapshot;
        true
    }
}

fn last_byte(address: IpAddr) -> usize {
    let IpAddr::V4(address) = address else { panic!("nodes have IPv4 addresses") };
    address.octets()[3].into()
}
