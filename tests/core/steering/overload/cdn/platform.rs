//! Own clusters and a CDN in virtual time. Viewers follow the CNAMEs that their resolvers have cached, and the nodes
//! report the resulting load from byte counters.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::health::quality::ReportedLoad;

use crate::support::dns_client::{TestQuery, test_now};
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};

/// The key of each site, and the country of its usual viewers.
pub(super) const SITES: [(&str, &str); 7] =
    [("sin", "SG"), ("jkt", "ID"), ("hkg", "HK"), ("nrt", "JP"), ("bom", "IN"), ("fra", "DE"), ("iad", "US")];
pub(super) const SINGAPORE: usize = 0;
/// The sites from this one on are outside Asia.
const FRANKFURT: usize = 5;
const CDN: usize = SITES.len();
/// Countries without a site.
const OTHER_COUNTRIES: [&str; 6] = ["TH", "MY", "VN", "PH", "AU", "KR"];
const TTL_SECS: u64 = 5;
const DETECTION_SECS: u64 = 3;
const COUNTER_WINDOW_SECS: usize = 6;
/// A saturated link hides any further load.
const MAX_REPORTED_LOAD: f64 = 1.046;
const RESOLVERS: usize = 30;
/// The share of an audience that is behind those resolvers, unless all send a client subnet.
const RESOLVER_SHARE: f64 = 0.88;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Cdn {
    Unlimited,
    /// With this capacity, in nodes.
    Limited(usize),
    Dead,
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) nodes: [usize; SITES.len()],
    /// The load of each site from its usual viewers, unless the audience is in its country.
    pub(super) base_load: f64,
    /// The audience is divided evenly among these.
    pub(super) countries: &'static [&'static str],
    pub(super) cdn: Cdn,
    /// Whether a rule lists Asia's clusters, and then the CDN.
    pub(super) has_rule: bool,
    pub(super) has_ecs: bool,
    /// Whether only a share of a thousandth names the CDN.
    pub(super) is_canary: bool,
    /// The mean time between two connections of a viewer.
    pub(super) connection_secs: f64,
}

/// The viewers behind one cache.
struct Source {
    query: Vec<u8>,
    peer: IpAddr,
    /// In nodes, or as a share of the audience.
    size: f64,
    is_audience: bool,
    is_asian: bool,
    cached: usize,
    /// The second within each TTL at which the cache expires.
    phase: u64,
    /// By cluster, in nodes.
    connected: [f64; CDN + 1],
}

/// What happened since the start. Shares are of Asia's viewers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outcome {
    pub(super) peak_load: f64,
    pub(super) last_load: f64,
    pub(super) mean_cdn_share: f64,
    pub(super) last_cdn_share: f64,
    /// The mean share that Asia's clusters cannot carry at 87.5%.
    pub(super) mean_excess: f64,
    pub(super) peak_share_abroad: f64,
}

pub(super) struct Platform {
    layout: Layout,
    sim: SimServer,
    reranker: Reranker,
    worker: Worker,
    sources: Vec<Source>,
    /// By site, when it died.
    died_secs: [Option<u64>; SITES.len()],
    /// The load of each site in the last seconds.
    history: VecDeque<[f64; SITES.len()]>,
    reports: Vec<Option<ReportedLoad>>,
}

impl Layout {
    fn to_files(&self) -> MemoryFiles {
        let mut files = MemoryFiles::default();
        files.insert(
            "steerdns.toml",
            "listen = ['127.0.0.1:5300']\n[geoip]\nbuiltin = 'countries'\ndatabases = ['nowhere.mmdb']\ngeofeeds = ['own.csv']\n",
        );
        for country in all_countries() {
            files.append("own.csv", &format!("{}/6,{country},,,\n", network(country, 0)));
        }
        files.insert(
            "zones/x.test.zone",
            "$TTL 300\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.253\n",
        );

        let mut clusters =
            String::from("[check.play]\nkind = 'http'\nload = { json = '/sent', max = 1, rate = true }\n");
        for (site, (key, _)) in SITES.iter().enumerate() {
            writeln!(clusters, "[cluster.{key}]\nplace = '{key}'\ncheck = 'play'\ncapacity_per_node = 1000")
                .unwrap();
            for node in 1..=self.nodes[site] {
                writeln!(clusters, "node.{key}-{node} = ['192.0.2.{}']", 20 * site + node).unwrap();
            }
        }
        clusters +=
            "[check.edge]\nkind = 'http'\n[cluster.cdn]\ntarget = 'cdn.example.net'\ncheck = 'edge'\n";
        if let Cdn::Limited(nodes) = self.cdn {
            writeln!(clusters, "capacity = {}", 1000 * nodes).unwrap();
        }
        files.insert("zones/clusters.toml", &clusters);

        let keys = SITES.map(|(key, _)| key);
        let mut service = String::from("[service.play]\n");
        if self.is_canary {
            service += "share = { own = 99.9, cdn = 0.1 }\n";
        } else {
            writeln!(service, "clusters = {:?}", [&keys[..], &["cdn"]].concat()).unwrap();
        }
        if self.has_rule {
            writeln!(service, "[[service.play.rule]]\nfrom = {{ continent = ['AS'] }}").unwrap();
            writeln!(service, "only = [{:?}, 'cdn']", &keys[..FRANKFURT]).unwrap();
        }
        files.insert("zones/x.test.toml", &service);
        files
    }
}

fn all_countries() -> impl Iterator<Item = &'static str> {
    SITES.iter().map(|(_, country)| *country).chain(OTHER_COUNTRIES)
}

/// Each country has 1024 networks of 65,536 addresses.
fn network(country: &str, number: usize) -> Ipv4Addr {
    let index = all_countries().position(|other| other == country).unwrap();
    Ipv4Addr::from((((12 + 4 * index) << 24) + (number << 16)) as u32)
}

impl Source {
    fn new(rng: &mut SeededRng, country: &str, has_ecs: bool, size: f64, is_audience: bool) -> Source {
        let network = network(country, rng.next_below(1024));
        let query = TestQuery::new("play.x.test.", "A");
        Source {
            query: if has_ecs { query.with_subnet(&format!("{network}/24")) } else { query }.to_bytes(),
            peer: if has_ecs { [192, 0, 2, 53].into() } else { network.into() },
            size,
            is_audience,
            is_asian: !["DE", "US"].contains(&country),
            cached: 0,
            phase: rng.next_below(TTL_SECS as usize) as u64,
            connected: [0.0; CDN + 1],
        }
    }
}

impl Platform {
    /// Runs for half a minute with `audience`, which is in nodes.
    pub(super) fn start(layout: Layout, audience: f64, rng: &mut SeededRng) -> Platform {
        let mut sim = SimServer::start(&layout.to_files()).unwrap_or_else(|error| panic!("{error}"));
        sim.bring_all_up();

        let mut sources = Vec::new();
        let harmonic_sum: f64 = (1..=RESOLVERS).map(|rank| 1.0 / rank as f64).sum();
        let resolver_share = if layout.has_ecs { 0.0 } else { RESOLVER_SHARE };
        let part = 1.0 / layout.countries.len() as f64;
        for country in layout.countries {
            for rank in 1..=RESOLVERS {
                let size = part * resolver_share / harmonic_sum / rank as f64;
                sources.push(Source::new(rng, country, false, size, true));
            }
            for _ in 0..200 {
                sources.push(Source::new(rng, country, true, part * (1.0 - resolver_share) / 200.0, true));
            }
        }
        for ((_, country), nodes) in SITES.iter().zip(layout.nodes) {
            for _ in 0..if layout.countries.contains(country) { 0 } else { 60 } {
                sources.push(Source::new(rng, country, true, layout.base_load * nodes as f64 / 60.0, false));
            }
        }

        let mut platform = Platform {
            reports: vec![None; sim.snapshot.plan.targets.len()],
            layout,
            sim,
            reranker: Reranker::default(),
            worker: Worker::default(),
            sources,
            died_secs: Default::default(),
            history: VecDeque::new(),
        };
        if platform.layout.cdn == Cdn::Dead {
            platform.report_down("cdn");
        }
        platform.run_for(30, |_| audience);
        platform
    }

    pub(super) fn crash(&mut self, site: usize) {
        self.died_secs[site] = Some(self.sim.uptime().as_secs());
    }

    fn report_down(&mut self, cluster: &str) {
        let plan = Arc::clone(&self.sim.snapshot.plan);
        for target in plan.targets.iter().filter(|target| *target.spec.key.cluster == *cluster) {
            self.sim.bring_down(target);
        }
    }

    /// `audience` gets the seconds since the call, and returns the size in nodes.
    pub(super) fn run_for(&mut self, secs: u32, audience: impl Fn(f64) -> f64) -> Outcome {
        let mut outcome = Outcome::default();
        for second in 0..secs {
            self.sim.advance(Duration::from_secs(1));
            for (site, (key, _)) in SITES.iter().enumerate() {
                if self.died_secs[site]
                    .is_some_and(|died| died + DETECTION_SECS == self.sim.uptime().as_secs())
                {
                    self.report_down(key);
                }
            }

            self.balance();
            self.resolve();
            self.move_viewers(audience(second.into()));
            self.measure(&mut outcome, secs.into());
            self.sim.changes.clear();
        }
        outcome
    }

    fn resolve(&mut self) {
        let mut buf = [0; 1232];
        for source in &mut self.sources {
            if !self.history.is_empty() && self.sim.uptime().as_secs() % TTL_SECS != source.phase {
                continue;
            }

            let len = source.query.len();
            buf[..len].copy_from_slice(&source.query);
            let now = test_now(self.sim.now);
            let reply = respond(
                &self.sim.snapshot,
                &mut self.worker,
                now,
                &mut buf,
                len,
                source.peer,
                Transport::Udp,
            );
            let ReplyAction::Send(_, info) = reply else { panic!("no immediate response") };

            let key = &self.sim.snapshot.plan.inventory.cluster(info.decision.unwrap().cluster).key;
            source.cached = SITES.iter().position(|(site, _)| **site == **key).unwrap_or(CDN);
        }
    }

    fn move_viewers(&mut self, audience: f64) {
        let is_dead = |cluster: usize| self.died_secs.get(cluster).is_some_and(Option::is_some);
        for source in &mut self.sources {
            for (cluster, viewers) in source.connected.iter_mut().enumerate() {
                *viewers *= if is_dead(cluster) { 0.0 } else { 1.0 - 1.0 / self.layout.connection_secs };
            }

            let wanted = source.size * if source.is_audience { audience } else { 1.0 };
            if !is_dead(source.cached) {
                source.connected[source.cached] += (wanted - source.connected.iter().sum::<f64>()).max(0.0);
            }
        }
    }

    fn measure(&mut self, outcome: &mut Outcome, total_secs: f64) {
        let mut loads = [0.0; SITES.len()];
        let mut asians = [0.0; CDN + 1];
        for source in &self.sources {
            for (cluster, viewers) in source.connected.iter().enumerate() {
                if cluster < CDN {
                    loads[cluster] += viewers / self.layout.nodes[cluster] as f64;
                }
                if source.is_asian {
                    asians[cluster] += viewers;
                }
            }
        }
        self.history.push_front(loads);
        self.history.truncate(COUNTER_WINDOW_SECS);

        let total: f64 = asians.iter().sum();
        let alive = (0..FRANKFURT).filter(|site| self.died_secs[*site].is_none());
        let capacity: f64 = alive.map(|site| 0.875 * self.layout.nodes[site] as f64).sum();
        outcome.last_load = loads.into_iter().fold(0.0, f64::max);
        outcome.peak_load = outcome.peak_load.max(outcome.last_load);
        outcome.last_cdn_share = asians[CDN] / total;
        outcome.mean_cdn_share += outcome.last_cdn_share / total_secs;
        outcome.mean_excess += (1.0 - capacity / total).max(0.0) / total_secs;
        outcome.peak_share_abroad =
            outcome.peak_share_abroad.max(asians[FRANKFURT..CDN].iter().sum::<f64>() / total);
    }

    /// Each node reports every other second.
    fn balance(&mut self) {
        let plan = Arc::clone(&self.sim.snapshot.plan);
        for (index, (target, report)) in plan.targets.iter().zip(&mut self.reports).enumerate() {
            let key = &target.spec.key;
            let Some(site) = SITES.iter().position(|(site, _)| **site == *key.cluster) else { continue };

            if self.died_secs[site].is_some() || self.history.is_empty() {
                *report = None;
            } else if (self.sim.uptime().as_secs() + index as u64).is_multiple_of(2) {
                let sum: f64 = self.history.iter().map(|loads| loads[site].min(MAX_REPORTED_LOAD)).sum();
                *report = Some(ReportedLoad {
                    cluster: Arc::clone(&key.cluster),
                    node: Arc::clone(&key.node),
                    check: Some(Arc::clone(&key.check)),
                    used: sum / self.history.len() as f64,
                    reported_at: self.sim.now,
                });
            }
        }

        let loads = self.reports.iter().flatten().cloned().collect();
        let measurements = RerankMeasurements { loads, ..RerankMeasurements::default() };
        let adjustments = self.reranker.rerank_lists(&self.sim.snapshot, &measurements, self.sim.now);
        self.sim.handle_event(PublisherEvent::Reranked(plan, Arc::new(adjustments)));
    }
}
