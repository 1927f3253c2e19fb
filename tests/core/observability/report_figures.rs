//! Tests the figures of incident reports against the DNS answers that a simulated server gave.
//!
//! The expected figures come from response packets, the nodes' health status and the constants below. They
//! use nothing from the history or from the impact analysis.

mod incidents;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::observability::history::entry::{HistoryEntry, HistoryEvent};
use steerdns_core::observability::history::report::IncidentReport;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::shares::ClusterShareBasis;
use steerdns_core::steering::choose::ChoiceReason;
use steerdns_core::topology::cluster::AnswerCounterId;

use crate::observability::history::{RecordedServer, START_MS};
use crate::support::dns_client::{TestQuery, test_now};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer};

const CLUSTERS: usize = 3;
const NODES: usize = 2;
/// All clients: their country, the first byte of their IPv4 network, their IPv6 network, and their size. An
/// IPv4 network of size 1 is a /6.
const COUNTRIES: [(&str, u8, &str, u8); 3] =
    [("IS", 20, "2400::/16", 1), ("GB", 32, "2600::/15", 2), ("DE", 48, "2a00::/14", 4)];
const TOTAL_SIZE: f64 = 7.0;
const SERVICE: &str = "play.live.example.com.";
/// The length of a response's header and question.
const ANSWER_OFFSET: usize = 12 + SERVICE.len() + 1 + 4;

/// A node, as the indexes of its cluster and of itself.
type NodeIndex = (usize, usize);

/// Simulated clients that all get the same answer.
struct SampledClient {
    query: Vec<u8>,
    /// The cluster that the clients prefer.
    home: usize,
    /// The clients' part of the address space, in 64ths of a country of size 1.
    size: u64,
}

/// A compiled configuration, and clients that together represent all of its address space.
struct SampledDeployment {
    plan: Arc<Plan>,
    clients: Vec<SampledClient>,
}

impl SampledDeployment {
    /// Compiles a configuration in which each of [`COUNTRIES`] prefers the clusters in one of `orders`.
    /// `cluster_keys` and `service_keys` are added to each cluster and to the service. If they can give the
    /// clients of one country different answers, each hash slot gets its own client.
    fn new(orders: [[usize; CLUSTERS]; 3], cluster_keys: &str, service_keys: &str) -> SampledDeployment {
        // Without a database, the built-in table would locate other addresses too.
        let database = crate::support::countries::build_from_networks([([20, 0, 0, 0], 16, "IS")]);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("iceland.mmdb");
        std::fs::write(&path, database).unwrap();

        let mut files = MemoryFiles::default();
        let geoip = format!(
            "[geoip]\nbuiltin = 'countries'\ndatabases = [\"{}\"]\ngeofeeds = [\"own.csv\"]\n",
            path.display()
        );
        files.insert("steerdns.toml", &format!("listen = [\"127.0.0.1:5300\"]\n{geoip}"));
        let mut text =
            String::from("[check.edge]\nkind = \"tcp\"\nport = 80\nfall = 2\nrise = 2\nhold_down = \"0s\"\n");
        // Slow start needs a client for each slot, which takes 64 times as long.
        let ramp = if cluster_keys.contains("ramp") { "" } else { "ramp = \"0s\"\n" };
        for cluster in 0..CLUSTERS {
            writeln!(text, "[cluster.c{cluster}]\nplace = [1, 1]\ncheck = \"edge\"\n{ramp}{cluster_keys}")
                .unwrap();
            for node in 0..NODES {
                writeln!(text, "node.n{node} = [\"192.0.2.{}{node}\"]", cluster + 1).unwrap();
            }
        }
        text += "[policy.main]\nspread.ipv4 = 24\n";
        for ((country, first_byte, ipv6, size), order) in COUNTRIES.into_iter().zip(orders) {
            let ipv4 = format!("{first_byte}.0.0.0/{}", 6 - size.ilog2());
            files.append("own.csv", &format!("{ipv4},{country},,,\n{ipv6},{country},,,\n"));
            // The last rule also applies to clients with an unknown location.
            let from = if country == "DE" {
                String::new()
            } else {
                format!("from = {{ country = [\"{country}\"] }}")
            };
            let prefer = order.map(|cluster| format!("c{cluster}"));
            writeln!(text, "[[policy.main.rule]]\n{from}\nprefer = {prefer:?}").unwrap();
        }
        files.insert("zones/clusters.toml", &text);
        files.insert(
            "zones/live.example.com.toml",
            &format!("[service.play]\npolicy = \"main\"\n{service_keys}\n"),
        );
        files.insert(
            "zones/live.example.com.zone",
            "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
        );
        let plan = Arc::clone(&SimServer::start(&files).unwrap().snapshot.plan);

        let slots = if cluster_keys.contains("ramp") || service_keys.contains("answers") { 64 } else { 1 };
        let mut clients = Vec::new();
        for ((_, first_byte, _, size), order) in COUNTRIES.into_iter().zip(orders) {
            let mut by_slot = BTreeMap::new();
            for network in 0..u32::from(size) << 18 {
                if by_slot.len() == slots {
                    break;
                }
                let address = IpAddr::V4(Ipv4Addr::from((u32::from(first_byte) << 24) + (network << 8)));
                let (route, subnet) = (&plan.routes[0], ClientSubnet::new(address, 24).unwrap());
                let client = plan.map_client(route, &plan.identify_client(route, Some(&subnet), address));
                // Reports sample the first node slot of each slot.
                if slots == 1 || client.node_slot == u16::from(client.slot) {
                    by_slot.entry(client.slot).or_insert(address);
                }
            }
            assert_eq!(by_slot.len(), slots);
            clients.extend(by_slot.into_values().map(|address| SampledClient {
                query: TestQuery::new(SERVICE, "A").with_subnet(&format!("{address}/24")).to_bytes(),
                home: order[0],
                size: u64::from(size) * 64 / slots as u64,
            }));
        }
        SampledDeployment { plan, clients }
    }
}

/// Where clients went: the cluster that they prefer, the one in their answer, and the report's word for it.
type ObservedMove = (usize, Option<usize>, &'static str);

/// What the clients got during one second.
#[derive(Debug, Default)]
struct ObservedSecond {
    /// The shares of address space and of queries that did not get healthy nodes of their preferred cluster.
    moves: BTreeMap<ObservedMove, [f64; 2]>,
    is_served: [[bool; NODES]; CLUSTERS],
    is_down: [[bool; NODES]; CLUSTERS],
}

/// A server whose history is recorded while its clients query it once per second.
struct ObservedServer<'d> {
    deployment: &'d SampledDeployment,
    recorded: RecordedServer,
    /// How often the clients of each cluster query, relative to their address space. `None` if the history
    /// gets no query counts.
    query_rates: Option<[u64; CLUSTERS]>,
    counts: HashMap<(AnswerCounterId, ChoiceReason), u64>,
    worker: Worker,
    buffer: Vec<u8>,
    seconds: Vec<ObservedSecond>,
    /// The nodes whose probes fail.
    is_broken: [[bool; NODES]; CLUSTERS],
    is_overridden: [bool; CLUSTERS],
    /// Each node failure: the node, the second of its first failed probe, and whether it had an override.
    failures: Vec<(NodeIndex, usize, bool)>,
}

impl<'d> ObservedServer<'d> {
    /// Starts a server with all nodes up, and runs it for two seconds.
    fn start(deployment: &'d SampledDeployment, query_rates: Option<[u64; CLUSTERS]>) -> ObservedServer<'d> {
        let mut server = ObservedServer {
            deployment,
            recorded: RecordedServer::from_sim(SimServer::from_plan(Arc::clone(&deployment.plan))),
            query_rates,
            counts: HashMap::new(),
            worker: Worker::default(),
            buffer: vec![0; 70_000],
            seconds: Vec::new(),
            is_broken: Default::default(),
            is_overridden: Default::default(),
            failures: Vec::new(),
        };
        server.run_secs(2);
        server
    }

    /// Records the history and the answers once per second, as the server's threads do after each change.
    fn run_secs(&mut self, seconds: usize) {
        for _ in 0..seconds {
            let RecordedServer { sim, moves, entries, .. } = &mut self.recorded;
            if self.query_rates.is_some() {
                let ms = START_MS + sim.uptime().as_secs() * 1000;
                let rate = moves.record_answer_counts(self.counts.clone(), sim.now);
                entries.extend(rate.map(|queries_per_s| HistoryEntry {
                    ms,
                    event: HistoryEvent::Traffic { queries_per_s },
                }));
            }
            self.recorded.record_snapshot();
            let second = self.query_all_clients();
            self.seconds.push(second);
            self.recorded.sim.advance(Duration::from_secs(1));
        }
    }

    /// Sends each client's query, and classifies the responses.
    fn query_all_clients(&mut self) -> ObservedSecond {
        let (sim, clients, mut second) =
            (&self.recorded.sim, &self.deployment.clients, ObservedSecond::default());
        for state in sim.snapshot.pools.iter().flat_map(|pools| &pools.targets) {
            let IpAddr::V4(address) = state.target.spec.key.address else { unreachable!() };
            let (cluster, node) = parse_node(address.octets()[3]);
            second.is_down[cluster][node] = state.effective_verdict == Verdict::Down;
        }
        let rates = self.query_rates.unwrap_or([1; CLUSTERS]);
        let all_queries: u64 = clients.iter().map(|client| client.size * rates[client.home]).sum();
        let (now, resolver) = (test_now(sim.now), IpAddr::V4(Ipv4Addr::new(192, 0, 2, 53)));
        for SampledClient { query, home, size } in clients {
            self.buffer[..query.len()].copy_from_slice(query);
            let reply = respond(
                &sim.snapshot,
                &mut self.worker,
                now,
                &mut self.buffer,
                query.len(),
                resolver,
                Transport::Udp,
            );
            let ReplyAction::Send(_, info) = reply else { panic!("{reply:?}") };
            let queries = size * rates[*home];
            if let Some(decision) = info.decision {
                *self.counts.entry((decision.counter_id, decision.reason)).or_default() += queries;
            }
            let (mut to, mut gets) = (None, if self.buffer[3] & 15 == 2 { "servfail" } else { "answered" });
            // An A record with a compressed name has 16 bytes, of which the last four are the address.
            for record in self.buffer[ANSWER_OFFSET..].as_chunks::<16>().0.iter().take(self.buffer[7].into())
            {
                assert_eq!(record[12..15], [192, 0, 2]);
                let (cluster, node) = parse_node(record[15]);
                (to, second.is_served[cluster][node]) = (Some(cluster), true);
                if second.is_down[cluster][node] {
                    gets = "dead nodes";
                }
            }
            if (to, gets) != (Some(*home), "answered") {
                let shares = second.moves.entry((*home, to, gets)).or_default();
                shares[0] += *size as f64 / 64.0 / TOTAL_SIZE;
                shares[1] += queries as f64 / all_queries as f64;
            }
        }
        second
    }

    /// Fails two probes, a second apart, of those of `nodes` that work.
    fn fail(&mut self, nodes: &[NodeIndex]) {
        let mut targets = Vec::new();
        for &(cluster, node) in nodes {
            if !std::mem::replace(&mut self.is_broken[cluster][node], true) {
                self.failures.push(((cluster, node), self.seconds.len(), self.is_overridden[cluster]));
                targets.extend(self.recorded.sim.select_targets(&format!("c{cluster}/n{node}"), None));
            }
        }
        targets.iter().for_each(|target| self.recorded.sim.record_failure(target));
        self.run_secs(1);
        targets.iter().for_each(|target| self.recorded.sim.record_failure(target));
    }

    /// Brings `nodes` up.
    fn recover(&mut self, nodes: &[NodeIndex]) {
        for &(cluster, node) in nodes {
            self.is_broken[cluster][node] = false;
            let sim = &mut self.recorded.sim;
            sim.select_targets(&format!("c{cluster}/n{node}"), None)
                .iter()
                .for_each(|target| sim.bring_up(target));
        }
    }

    /// Applies `drain`, `hold-down` or `clear` to a cluster.
    fn apply_override(&mut self, action: &str, cluster: usize) {
        self.is_overridden[cluster] = action != "clear";
        self.recorded.sim.apply_override(action, &format!("c{cluster}"), None).unwrap();
    }

    /// Builds the report on all observed seconds, and asserts that its figures equal the observed ones.
    fn verified_report(&mut self, context: &str) -> IncidentReport {
        let end_ms = to_unix_ms(self.seconds.len());
        self.recorded.entries.push(HistoryEntry { ms: end_ms, event: HistoryEvent::Alive });
        let report = self.recorded.build_report();
        self.verify_summary(&report, context);
        self.verify_moves(&report, context);
        self.verify_failures(&report, context);
        report
    }

    /// Asserts that the affected shares of the report's incidents add up in every second. If only one incident has
    /// any, also checks its totals.
    fn verify_summary(&self, report: &IncidentReport, context: &str) {
        let incidents = std::iter::once(&report.summary).chain(&report.other_incidents);
        let impacts: Vec<_> = incidents
            .map(|incident| &incident.traffic)
            .filter(|traffic| !traffic.timeline.is_empty())
            .collect();
        let has_moves = self.seconds.iter().any(|second| !second.moves.is_empty());
        let has_queries = self.query_rates.is_some() && has_moves;
        for traffic in &impacts {
            assert_eq!(traffic.basis == ClusterShareBasis::Queries, has_queries, "{context}");
        }

        let (mut affected, mut failed) = (Vec::<f64>::new(), Vec::<f64>::new());
        for (index, second) in self.seconds.iter().enumerate() {
            let sum = |include: fn(&str) -> bool| -> f64 {
                let moves = second.moves.iter().filter(|((.., gets), _)| include(gets));
                moves.map(|(_, shares)| shares[usize::from(has_queries)]).sum()
            };
            let expected = [sum(|_| true), sum(|gets| gets != "answered")];
            let points = impacts
                .iter()
                .filter_map(|traffic| traffic.timeline.iter().rfind(|point| point.at.0 <= to_unix_ms(index)));
            let reported = points.fold([0.0_f64; 2], |sums, point| {
                [sums[0] + point.affected_share, sums[1] + point.failed_share]
            });
            assert_close(&reported, &expected, || format!("{context}, second {index}: {second:?}"));
            affected.extend((expected[0] > 0.0).then_some(expected[0]));
            failed.extend((expected[1] > 0.0).then_some(expected[1]));
        }

        let [traffic] = impacts[..] else { return };
        let peak = |shares: &[f64]| shares.iter().copied().fold(0.0, f64::max);
        let at_peak = affected.iter().filter(|share| **share > peak(&affected) * 0.995).count();
        let mean = affected.iter().sum::<f64>() / affected.len().max(1) as f64;
        assert_close(
            &[traffic.duration_s, traffic.mean_share, traffic.peak_share, traffic.peak_s],
            &[affected.len() as f64, mean, peak(&affected), at_peak as f64],
            || format!("{context}: affected traffic"),
        );
        assert_close(
            &[traffic.failed_s, traffic.failed_peak_share],
            &[failed.len() as f64, peak(&failed)],
            || format!("{context}: failed traffic"),
        );
    }

    /// Asserts that for each source, destination and outcome, the report's moves cover exactly the seconds in
    /// which clients went that way, and that their mean shares multiplied by their durations add up.
    fn verify_moves(&self, report: &IncidentReport, context: &str) {
        let parse_cluster = |key: &str| key[1..].parse::<usize>().unwrap();
        let mut reported = BTreeMap::new();
        let empty = || (vec![false; self.seconds.len()], [0.0_f64; 2]);
        for shift in &report.moves {
            let key = &shift.key;
            assert!(key.idle.is_none() || key.to.as_ref() != Some(&key.from), "{context}: {shift:?}");
            assert_eq!(shift.mean_query_share.is_some(), self.query_rates.is_some(), "{context}: {shift:?}");
            let way = (parse_cluster(&key.from), key.to.as_deref().map(parse_cluster), key.gets.as_str());
            let (is_ongoing, share_secs) = reported.entry(way).or_insert_with(empty);
            let [since, until] = [shift.since, shift.until].map(|time| to_second(time.0));
            is_ongoing[since..until].fill(true);
            share_secs[0] += shift.mean_share * (until - since) as f64;
            share_secs[1] += shift.mean_query_share.unwrap_or(shift.mean_share) * (until - since) as f64;
        }
        let mut observed = BTreeMap::new();
        for (index, second) in self.seconds.iter().enumerate() {
            for (way, shares) in &second.moves {
                let (is_ongoing, share_secs) = observed.entry(*way).or_insert_with(empty);
                is_ongoing[index] = true;
                *share_secs = [share_secs[0] + shares[0], share_secs[1] + shares[1]];
            }
        }
        assert!(reported.keys().eq(observed.keys()), "{context}: {reported:?} != {observed:?}");
        for ((way, reported), observed) in reported.iter().zip(observed.values()) {
            assert_eq!(reported.0, observed.0, "{context}: {way:?}");
            assert_close(&reported.1, &observed.1, || format!("{context}: {way:?}"));
        }
    }

    /// Asserts that the report has each node failure, with its times to detection, removal and recovery.
    fn verify_failures(&self, report: &IncidentReport, context: &str) {
        assert_eq!(report.failures.len(), self.failures.len(), "{context}: {:#?}", report.failures);
        for &((cluster, node), first_probe, was_overridden) in &self.failures {
            // A simulated probe takes 10 ms.
            let (since_ms, down) = (to_unix_ms(first_probe) - 10, first_probe + 1);
            let names = (format!("c{cluster}"), format!("n{node}"));
            let failure = report.failures.iter().find(|failure| {
                (&failure.cluster, &failure.node, failure.since.0) == (&names.0, &names.1, since_ms)
            });
            let failure =
                failure.unwrap_or_else(|| panic!("{context}: {names:?} is not in {:#?}", report.failures));
            let up = (down..self.seconds.len()).find(|index| !self.seconds[*index].is_down[cluster][node]);
            let expected_end = (to_unix_ms(up.unwrap_or(self.seconds.len())), up.is_some());
            assert_eq!((failure.until.0, failure.ended), expected_end, "{context}: {failure:?}");
            if was_overridden {
                continue;
            }
            assert_eq!(failure.detection_s, Some(1.01), "{context}: {failure:?}");
            let is_served = |index: &usize| self.seconds[*index].is_served[cluster][node];
            let removed = (down..up.unwrap_or(self.seconds.len())).find(|index| !is_served(index));
            assert_eq!(failure.out.map(|out| out.0), removed.map(to_unix_ms), "{context}: {failure:?}");
            // Without an override, only failing open delays a removal, and that time does not count.
            let removal_s = removed.and(failure.detection_s);
            assert_eq!((failure.removal_s, failure.stayed), (removal_s, removed.is_none()), "{context}");
        }
    }
}

/// Returns the node whose address ends with `last_byte`.
fn parse_node(last_byte: u8) -> NodeIndex {
    (usize::from(last_byte / 10 - 1), usize::from(last_byte % 10))
}

/// Returns all nodes of `clusters`.
fn nodes_of(clusters: &[usize]) -> Vec<NodeIndex> {
    clusters.iter().flat_map(|cluster| (0..NODES).map(move |node| (*cluster, node))).collect()
}

/// Converts a number of seconds since the server started to Unix milliseconds.
fn to_unix_ms(second: usize) -> u64 {
    START_MS + second as u64 * 1000
}

/// Converts Unix milliseconds to the number of seconds since the server started.
fn to_second(unix_ms: u64) -> usize {
    ((unix_ms - START_MS) / 1000) as usize
}

/// Asserts that the `reported` figures equal the `observed` ones, except for rounding errors.
fn assert_close(reported: &[f64], observed: &[f64], context: impl Fn() -> String) {
    let is_close =
        reported.iter().zip(observed).all(|(reported, observed)| (reported - observed).abs() < 1e-6);
    assert!(is_close, "{}: reported {reported:?}, observed {observed:?}", context());
}

#[test]
fn report_figures_equal_those_computed_from_the_answers_in_random_scenarios() {
    let variants = [
        ("", ""),
        ("", "all_down = \"servfail\""),
        ("min_nodes = 2", ""),
        ("failback = \"manual\"", ""),
        ("", ""),
        ("min_nodes = 2\nfailback = \"manual\"", "all_down = \"servfail\""),
        // This regains at least nine slots per second, so the history records every step that the clients sample.
        ("ramp = \"6s\"", ""),
        ("", "answers = 1"),
    ];
    let mut rng = SeededRng::new(48);
    let deployments = variants.map(|(cluster_keys, service_keys)| {
        let orders = [(); 3].map(|()| {
            let mut order = [0, 1, 2];
            rng.shuffle(&mut order);
            order
        });
        SampledDeployment::new(orders, cluster_keys, service_keys)
    });
    let mut outcomes: BTreeMap<String, usize> = BTreeMap::new();
    for seed in 0..quick_or_full(50, 200) {
        let mut rng = SeededRng::new(seed);
        let query_rates = rng.next_bool(60).then(|| [(); CLUSTERS].map(|()| 1 + rng.next_u64_below(30)));
        let mut server = ObservedServer::start(&deployments[seed as usize % variants.len()], query_rates);
        for _ in 0..10 {
            let (cluster, node) = (rng.next_below(CLUSTERS), rng.next_below(NODES));
            match rng.next_below(12) {
                0..3 => server.fail(&nodes_of(&[cluster])),
                3 | 4 => server.fail(&[(cluster, node)]),
                5 => server.fail(&nodes_of(&[0, 1, 2])),
                6 | 7 => server.recover(&nodes_of(&[cluster])),
                8 | 9 => server.recover(&[(cluster, node)]),
                10 => server.apply_override(rng.choose(&["drain", "hold-down"]), cluster),
                _ => server.apply_override("clear", cluster),
            }
            server.run_secs(1 + rng.next_below(3));
        }
        for shift in server.verified_report(&format!("seed {seed}")).moves {
            *outcomes.entry(shift.key.gets).or_default() += 1;
            *outcomes.entry(format!("{:?}", shift.key.why)).or_default() += 1;
        }
    }
    let expected =
        ["answered", "dead nodes", "servfail", "Down", "Short", "Override", "HeldBack", "SlowStart"];
    assert!(expected.iter().all(|outcome| outcomes.contains_key(*outcome)), "too few cases: {outcomes:?}");
}

#[test]
fn brief_peak_is_not_reported_for_the_whole_outage() {
    // All clients prefer c0. Those in Iceland fail over to c2, and all others to c1.
    let deployment = SampledDeployment::new([[0, 2, 1], [0, 1, 2], [0, 1, 2]], "", "");
    let mut server = ObservedServer::start(&deployment, None);
    server.fail(&nodes_of(&[0]));
    server.run_secs(34);
    server.fail(&nodes_of(&[1]));
    server.run_secs(5);
    server.recover(&nodes_of(&[0, 1]));
    server.run_secs(1);
    let report = server.verified_report("a brief second outage");
    let shift = report.moves.iter().find(|shift| shift.key.to.as_deref() == Some("c2")).unwrap();
    assert_close(&[shift.share, shift.peak_s, shift.mean_share], &[1.0, 5.0, 0.25], || format!("{shift:?}"));
    let markdown = build_report_document(&report, 0).to_markdown();
    let row = "| 40.0 s | c0 | c2 | 25.0% of address space | 100.0% for 5.0 s |";
    assert!(markdown.contains(row), "{markdown}");
}

#[test]
fn recovered_nodes_are_not_reported_as_dead_while_they_wait_for_other_clusters() {
    let deployment = SampledDeployment::new([[0, 1, 2], [1, 0, 2], [1, 2, 0]], "", "");
    let mut server = ObservedServer::start(&deployment, None);
    for cluster in 0..CLUSTERS {
        server.fail(&nodes_of(&[cluster]));
        server.run_secs(3);
    }
    // The answer still contains the second node after the first has recovered.
    server.recover(&[(0, 0)]);
    server.run_secs(1);
    let recovered = server.seconds.len();
    server.recover(&[(0, 1)]);
    server.run_secs(8);
    let report = server.verified_report("a total outage");
    let waiting = &server.seconds[recovered].moves;
    assert!(waiting.keys().eq([&(1, Some(1), "dead nodes")]), "only the clients of c1 wait: {waiting:?}");
    let own = report.moves.iter().filter(|shift| shift.key.from == "c0" && shift.key.gets == "dead nodes");
    assert_eq!(own.map(|shift| shift.until.0).max(), Some(to_unix_ms(recovered)), "{:#?}", report.moves);
}

#[test]
fn shares_are_of_queries_if_the_server_counted_them() {
    // Iceland has a seventh of the address space, and sends half of the queries.
    let deployment = SampledDeployment::new([[0, 1, 2], [1, 0, 2], [1, 2, 0]], "", "");
    let mut server = ObservedServer::start(&deployment, Some([6, 1, 1]));
    server.fail(&nodes_of(&[0]));
    server.run_secs(20);
    let report = server.verified_report("a busy cluster");
    let json = json!(report);
    let shares = ["share", "query_share"].map(|key| json["moves"][0][key].as_f64().unwrap());
    assert_close(&shares, &[1.0 / 7.0, 0.5], || json["moves"].to_string());
    assert_eq!(json["summary"]["traffic"]["basis"], "queries");
    let markdown = build_report_document(&report, 0).to_markdown();
    assert!(markdown.contains("- **Traffic affected:** 50.0% of queries for 20.0 s."), "{markdown}");
}

#[test]
fn sampled_queries_divide_a_clusters_share_among_its_destinations() {
    // c0 has three quarters of the queries. Iceland has a third of its addresses, but nine in ten of its sampled queries.
    let deployment = SampledDeployment::new([[0, 1, 2], [0, 2, 1], [1, 2, 0]], "", "");
    let mut server = ObservedServer::start(&deployment, Some([4, 1, 1]));
    let networks =
        [(20, 90), (32, 10), (48, 33)].map(|(first, count)| vec![IpAddr::from([first, 0, 1, 0]); count]);
    server.recorded.moves.recent_networks = networks.concat();
    server.fail(&nodes_of(&[0]));
    server.run_secs(20);

    let markdown = build_report_document(&server.recorded.build_report(), 0).to_markdown();
    let positions =
        ["| c0 | c1 | 67.5% of queries |", "| c0 | c2 | 7.5% of queries |"].map(|row| markdown.find(row));
    assert!(positions[0].is_some() && positions.is_sorted(), "{markdown}");
}
