//! A closed loop in virtual time: answers move audiences, and the nodes report the resulting load.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker, collect_learned_demand};
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::steering::slots::SLOTS;
use steerdns_core::topology::cluster::{ClusterId, IpFamily};

use super::layout::{Layout, SINGAPORE, SITES};
use super::reports::{LoadMeter, LoadSource, Reporting};
use crate::support::dns_client::{TestQuery, test_now};
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::SimServer;

/// How long resolvers keep an answer.
const CACHE_SECS: u64 = 3;
/// Probes run only after a change, and this often so that their results do not expire.
const RENEWAL_SECS: u64 = 540;
/// All viewers of a node stall at this load above 100%, and a part of them below it.
const STALLING_EXCESS: f64 = 0.1;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Service {
    Play,
    Ingest,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) site: usize,
    pub(super) key: String,
    pub(super) capacity: f64,
    /// By service and address family.
    pub(super) works: [[bool; 2]; 2],
    pub(super) is_drained: bool,
    /// Whether it serves no client, even if it passes its checks.
    pub(super) is_broken: bool,
    /// The load that does not come from viewers.
    pub(super) other_load: f64,
    pub(super) meter: LoadMeter,
    host: u8,
}

/// The clients of one service in one country and address family, in one network for each slot.
pub(super) struct Audience {
    pub(super) home: usize,
    pub(super) service: Service,
    pub(super) family: IpFamily,
    pub(super) viewers: f64,
    pub(super) uses_backup_name: bool,
    /// By node, the share of the clients that are connected to it, and the share that gets it in answers.
    pub(super) connected: Vec<f64>,
    pub(super) answers: Vec<f64>,
    /// The cluster that each network gets now, and the one that it got at the start.
    pub(super) choices: Vec<Option<ClusterId>>,
    pub(super) first_choices: Vec<Option<ClusterId>>,
    /// For each network, the queries for the service's name and for its backup name.
    queries: Vec<[Vec<u8>; 2]>,
}

pub(super) struct Platform {
    pub(super) layout: Layout,
    pub(super) sim: SimServer,
    pub(super) nodes: Vec<Node>,
    pub(super) audiences: Vec<Audience>,
    /// By site, whether manual failback may keep viewers away.
    pub(super) has_failed: [bool; SITES.len()],
    /// By site, whether any node has failed or been drained.
    pub(super) is_disturbed: [bool; SITES.len()],
    pub(super) have_rules_always_fit: bool,
    /// By site, whether all probes fail although the nodes work.
    pub(super) are_probes_blocked: [bool; SITES.len()],
    /// The time that the average viewer has been without a node, or has had too little of an overloaded one.
    pub(super) lost_secs: f64,
    pub(super) is_verbose: bool,
    /// The latest report for each probe target.
    reports: Vec<Option<ReportedLoad>>,
    reranker: Reranker,
    worker: Worker,
    /// The index of each probe target's node, and whether its last probe succeeded.
    targets: Vec<(usize, bool)>,
}

impl Node {
    pub(super) fn serves(&self, audience: &Audience) -> bool {
        !self.is_broken && self.works[audience.service as usize][audience.family as usize]
    }
}

impl Service {
    fn label(self) -> &'static str {
        if self == Service::Play { "play" } else { "ingest" }
    }
}

impl Platform {
    pub(super) fn start(layout: Layout, rng: &mut SeededRng) -> Platform {
        let mut sim = SimServer::start(&layout.to_files()).unwrap_or_else(|error| panic!("{error}"));
        sim.bring_all_up();

        let mut nodes = Vec::new();
        let mut audiences = Vec::new();
        for (index, site) in layout.sites.iter().enumerate() {
            for number in 0..site.nodes {
                let is_weak = layout.weak_site == Some(index) && number + 1 == site.nodes;
                nodes.push(Node {
                    site: index,
                    key: format!("{}-{number}", SITES[index].0),
                    capacity: site.capacity * if is_weak { 0.7 } else { 1.0 },
                    works: [[true; 2]; 2],
                    is_drained: false,
                    is_broken: false,
                    other_load: 0.0,
                    meter: LoadMeter::new(),
                    host: (10 * (index + 1) + number) as u8,
                });
            }

            let percent = 30 + rng.next_below(layout.max_load_percent - 29);
            let viewers = site.capacity * (site.nodes * percent) as f64 / 100.0;
            for family in layout.families() {
                let share = if layout.has_ipv6 { [0.7, 0.3][*family as usize] } else { 1.0 };
                audiences.push(Audience::new(
                    &sim.snapshot.plan,
                    index,
                    Service::Play,
                    *family,
                    share * viewers,
                ));
            }
        }
        audiences.push(Audience::new(&sim.snapshot.plan, SINGAPORE, Service::Ingest, IpFamily::V4, 1.0));

        let node_index = |key: &str| nodes.iter().position(|node| node.key == key).unwrap();
        let targets = sim
            .snapshot
            .plan
            .targets
            .iter()
            .map(|target| (node_index(&target.spec.key.node), true))
            .collect();
        let mut platform = Platform {
            reports: vec![None; sim.snapshot.plan.targets.len()],
            layout,
            sim,
            nodes,
            audiences,
            has_failed: Default::default(),
            is_disturbed: Default::default(),
            have_rules_always_fit: true,
            are_probes_blocked: Default::default(),
            lost_secs: 0.0,
            is_verbose: false,
            reranker: Reranker::default(),
            worker: Worker::default(),
            targets,
        };

        platform.resolve();
        for audience in &mut platform.audiences {
            audience.connected = audience.answers.clone();
            audience.first_choices = audience.choices.clone();
        }
        platform
    }

    pub(super) fn run_for(&mut self, secs: u32) {
        for _ in 0..secs {
            self.sim.advance(Duration::from_secs(1));
            if self.sim.uptime().as_secs().is_multiple_of(CACHE_SECS) {
                self.resolve();
            }
            if self.sim.uptime().as_secs().is_multiple_of(RENEWAL_SECS) {
                self.renew_probe_results();
            }
            self.move_viewers();
            self.count_losses();
            self.balance();
            self.sim.changes.clear();

            if self.is_verbose && self.sim.uptime().as_secs().is_multiple_of(6) {
                println!("{}, {:.1} s lost", self.describe_loads(), self.lost_secs);
                self.print_details();
            }
        }
    }

    pub(super) fn restart_nameserver(&mut self) {
        let learned = collect_learned_demand(&self.sim.snapshot.plan, &self.sim.snapshot.rank_adjustments);
        self.reranker = Reranker::from_learned_demand(learned.into_iter().collect());
        self.reports.fill(None);

        let mut restarted = self.sim.restart_after(Duration::ZERO);
        restarted.restore_overrides_from(&self.sim);
        self.sim = restarted;
        self.renew_probe_results();
        self.rerank(Vec::new());
    }

    fn renew_probe_results(&mut self) {
        let plan = Arc::clone(&self.sim.snapshot.plan);
        for (target, (_, is_up)) in plan.targets.iter().zip(&self.targets) {
            if *is_up { self.sim.bring_up(target) } else { self.sim.bring_down(target) }
        }
    }

    /// Reports the nodes whose health has changed to the server.
    pub(super) fn probe(&mut self) {
        let plan = Arc::clone(&self.sim.snapshot.plan);
        for (target, (node, was_up)) in plan.targets.iter().zip(&mut self.targets) {
            let service = usize::from(*target.spec.key.check == *"ingest");
            let node = &self.nodes[*node];
            let is_up = node.works[service][usize::from(target.spec.key.address.is_ipv6())]
                && !self.are_probes_blocked[node.site];
            if std::mem::replace(was_up, is_up) != is_up {
                if is_up { self.sim.bring_up(target) } else { self.sim.bring_down(target) }
            }
        }

        for (index, site) in self.layout.sites.iter().enumerate() {
            let healthy = self
                .nodes
                .iter()
                .filter(|node| node.site == index && node.works[0] == [true; 2] && !node.is_drained);
            self.has_failed[index] |= healthy.count() < site.min_nodes;
        }
        for node in &self.nodes {
            self.is_disturbed[node.site] |= node.is_drained || node.works != [[true; 2]; 2];
        }
        self.have_rules_always_fit &= self.do_rules_fit();
    }

    pub(super) fn viewers_on(&self, node: usize) -> f64 {
        self.audiences.iter().map(|audience| audience.viewers * audience.connected[node]).sum()
    }

    pub(super) fn node_load(&self, node: usize) -> f64 {
        self.viewers_on(node) / self.nodes[node].capacity + self.nodes[node].other_load
    }

    /// If the viewers fit nowhere, load balancing overloads all clusters alike on purpose, so only the excess counts.
    fn count_losses(&mut self) {
        let is_any_overloaded = (0..self.nodes.len()).any(|node| self.node_load(node) > 1.0);
        let is_unavoidable = is_any_overloaded && !self.fits_within(1.0, |_, _| true);

        let mut served = 0.0;
        for node in 0..self.nodes.len() {
            let load = self.node_load(node).max(1.0);
            let playing = if is_unavoidable { 1.0 / load } else { 1.0 - (load - 1.0) / STALLING_EXCESS };
            served += self.viewers_on(node) * playing.max(0.0);
        }

        let viewers: f64 = self.audiences.iter().map(|audience| audience.viewers).sum();
        self.lost_secs += 1.0 - served / viewers;
    }

    pub(super) fn resolve(&mut self) {
        let mut buf = [0; 1232];
        let peer = IpAddr::from([192, 0, 2, 53]);
        let mut node_by_host = [0; 256];
        self.nodes.iter().enumerate().for_each(|(index, node)| node_by_host[usize::from(node.host)] = index);

        for audience in &mut self.audiences {
            audience.answers = vec![0.0; self.nodes.len()];
            audience.choices.clear();
            let (record_len, opt_len) = if audience.family == IpFamily::V4 { (16, 22) } else { (28, 25) };
            for queries in &audience.queries {
                let query = &queries[usize::from(audience.uses_backup_name)];
                buf[..query.len()].copy_from_slice(query);
                let now = test_now(self.sim.now);
                let reply = respond(
                    &self.sim.snapshot,
                    &mut self.worker,
                    now,
                    &mut buf,
                    query.len(),
                    peer,
                    Transport::Udp,
                );
                let ReplyAction::Send(_, info) = reply else { panic!("no immediate response") };
                audience.choices.push(info.decision.map(|decision| decision.cluster));

                let count = usize::from(buf[7]);
                for record in 1..=count {
                    let host = buf[query.len() - opt_len + record * record_len - 1];
                    audience.answers[node_by_host[usize::from(host)]] +=
                        1.0 / count as f64 / f64::from(SLOTS);
                }
            }
        }
    }

    /// The viewers of a failed node reconnect at once, and skip the failed addresses of their answer.
    fn move_viewers(&mut self) {
        for audience in &mut self.audiences {
            let mut staying = 0.0;
            for index in 0..self.nodes.len() {
                audience.connected[index] *= if self.nodes[index].serves(audience) {
                    1.0 - 1.0 / self.layout.connection_secs
                } else {
                    0.0
                };
                staying += audience.connected[index];
            }
            for index in 0..self.nodes.len() {
                if self.nodes[index].serves(audience) {
                    audience.connected[index] += (1.0 - staying) * audience.answers[index];
                }
            }
        }
    }

    fn balance(&mut self) {
        let Reporting { source, pause_secs } = self.layout.reporting;
        let mut measured = Vec::new();
        for node in 0..self.nodes.len() {
            let load = self.node_load(node);
            measured.push(self.nodes[node].meter.measure(load, source));
        }

        let targets = self.sim.snapshot.plan.targets.iter().zip(&self.targets);
        for ((target, &(node, is_up)), report) in targets.zip(&mut self.reports) {
            let key = &target.spec.key;
            let is_pushed = source == LoadSource::Push;
            let is_reporting = if is_pushed { self.nodes[node].works[0][0] } else { is_up };
            if !is_reporting || *key.check != *"play" || key.cluster.ends_with("ingest") {
                *report = None;
            } else if (self.sim.uptime().as_secs() + node as u64).is_multiple_of(1 + pause_secs) {
                *report = Some(ReportedLoad {
                    cluster: Arc::clone(&key.cluster),
                    node: Arc::clone(&key.node),
                    check: if is_pushed { None } else { Some(Arc::clone(&key.check)) },
                    used: measured[node],
                    reported_at: self.sim.now,
                });
            }
        }
        self.rerank(self.reports.iter().flatten().cloned().collect());
    }

    fn rerank(&mut self, loads: Vec<ReportedLoad>) {
        let plan = Arc::clone(&self.sim.snapshot.plan);
        let measurements = RerankMeasurements { loads, ..RerankMeasurements::default() };
        let adjustments = self.reranker.rerank_lists(&self.sim.snapshot, &measurements, self.sim.now);
        self.sim.handle_event(PublisherEvent::Reranked(plan, Arc::new(adjustments)));
    }
}

impl Audience {
    fn new(plan: &Plan, home: usize, service: Service, family: IpFamily, viewers: f64) -> Audience {
        let name = format!("{}.x.test.", service.label());
        let route = plan.find_route(&Name::parse(&name, None).unwrap(), family).unwrap();

        let mut networks = BTreeMap::new();
        for number in 0..2048u16 {
            let (address, len): (IpAddr, u8) = match family {
                IpFamily::V4 => {
                    ([(64 * home + 11) as u8 + (number >> 8) as u8, number as u8, 0, 0].into(), 24)
                }
                IpFamily::V6 => ([0x2a00 + home as u16, number, 0, 0, 0, 0, 0, 0].into(), 48),
            };
            let client =
                plan.identify_client(route, Some(&ClientSubnet::new(address, len).unwrap()), address);
            networks
                .entry(plan.map_client(route, &client).slot)
                .or_insert_with(|| format!("{address}/{len}"));
        }
        assert_eq!(networks.len(), usize::from(SLOTS));

        let to_queries = |subnet: &String| {
            [&*name, if service == Service::Play { "backup.x.test." } else { "ingest-backup.x.test." }]
                .map(|name| TestQuery::new(name, family.rtype()).with_subnet(subnet).to_bytes())
        };
        Audience {
            home,
            service,
            family,
            viewers,
            uses_backup_name: false,
            connected: Vec::new(),
            answers: Vec::new(),
            choices: Vec::new(),
            first_choices: Vec::new(),
            queries: networks.values().map(to_queries).collect(),
        }
    }
}
