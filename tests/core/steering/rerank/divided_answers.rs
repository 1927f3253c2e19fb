//! Answers for a resolver without ECS while load balancing divides its ranking.

use std::collections::BTreeSet;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::IpFamily;

use super::*;
use crate::support::dns_client::{TestQuery, TestResponse};

const KEYS: [&str; 4] = ["sin", "jkt", "bkk", "fra"];
const JAKARTA: usize = 1;
const FRANKFURT: usize = 3;
const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(64, 7, 1, 53));
const VARIANTS: usize = 512;

struct DividedSim {
    sim: SimServer,
    reranker: Reranker,
    worker: Worker,
    files: MemoryFiles,
}

impl DividedSim {
    /// The addresses of cluster n are 192.0.n.x and 2001:db8::n0x. `service` follows the header of the service `s`.
    fn start(nodes: u8, service: &str, loads: [f64; 4]) -> DividedSim {
        let mut clusters = String::from("[check.edge]\nkind = 'tcp'\nport = 80\n");
        for (index, key) in KEYS.iter().enumerate() {
            let place = if index == JAKARTA { "cgk" } else { key };
            clusters += &format!(
                "[cluster.{key}]\nplace = '{place}'\ncheck = 'edge'\ncapacity = 100\nramp = '30s'\n"
            );
            for node in 1..=nodes {
                clusters +=
                    &format!("node.{key}-{node} = ['192.0.{index}.{node}', '2001:db8::{index}{node:02x}']\n");
            }
        }
        if service.contains("cdn") {
            clusters += "[cluster.cdn]\ntarget = 'play.cdn.example.net'\ncheck = 'edge'\n";
        }
        let mut files = config_files_with_clusters(&clusters, "", "");
        files.insert("zones/x.test.toml", &format!("[service.s]\n{service}"));

        let mut sim = DividedSim {
            sim: start_all_up(&files),
            reranker: Reranker::default(),
            worker: Worker::default(),
            files,
        };
        sim.run(loads, 90);
        sim
    }

    /// Neither Singapore nor Bangkok has spare capacity for all of Jakarta's viewers.
    fn after_failover(nodes: u8, service: &str) -> DividedSim {
        let mut sim = DividedSim::start(nodes, service, [0.5, 0.6, 0.5, 0.5]);
        sim.set_jakarta(false);
        sim.run([0.5, 0.6, 0.5, 0.5], 1);
        sim
    }

    fn during_surge(service: &str) -> DividedSim {
        let mut sim = DividedSim::start(8, service, [0.6, 0.6, 0.1, 0.3]);
        sim.run([0.6, 1.3, 0.1, 0.3], 6);
        sim
    }

    fn run(&mut self, loads: [f64; 4], seconds: u32) {
        rerank_with_loads(&mut self.sim, &mut self.reranker, loads, seconds);
    }

    fn set_jakarta(&mut self, is_up: bool) {
        for target in self.sim.select_targets("jkt", None) {
            if is_up { self.sim.bring_up(&target) } else { self.sim.bring_down(&target) }
        }
    }

    fn answers(&mut self, label: &str, qtype: &str) -> Vec<TestResponse> {
        self.answers_to(RESOLVER, label, qtype, VARIANTS)
    }

    fn answers_to(&mut self, peer: IpAddr, label: &str, qtype: &str, count: usize) -> Vec<TestResponse> {
        let query =
            TestQuery { peer, edns: Some(1232), ..TestQuery::new(&format!("{label}.x.test."), qtype) };
        (0..count).map(|_| query.resolve(&self.sim.snapshot, &mut self.worker, self.sim.now)).collect()
    }

    /// Returns the clusters in any of the A answers.
    fn clusters(&mut self, label: &str) -> BTreeSet<usize> {
        self.answers(label, "A").iter().flat_map(TestResponse::addresses).map(cluster_of).collect()
    }

    /// Returns each cluster's share of the slots of the resolver's ranking.
    fn slot_shares(&self) -> [f64; 4] {
        let plan = &self.sim.snapshot.plan;
        let route = &plan.routes[0];
        let mut mapping = plan.map_client(route, &plan.identify_client(route, None, RESOLVER));
        let mut shares = [0.0; 4];
        for slot in 0..64 {
            mapping.slot = slot;
            let cluster = self.sim.snapshot.choose_cluster(route, &mapping).unwrap().cluster;
            shares[KEYS.iter().position(|key| **key == *plan.inventory.cluster(cluster).key).unwrap()] +=
                1.0 / 64.0;
        }
        shares
    }
}

/// Resolvers in Jakarta's area, with various slots.
fn resolvers() -> impl Iterator<Item = IpAddr> {
    (0..32).map(|network| Ipv4Addr::new(64, network, 1, 53).into())
}

fn cluster_of(address: IpAddr) -> usize {
    match address {
        IpAddr::V4(v4) => v4.octets()[2].into(),
        IpAddr::V6(v6) => v6.octets()[14].into(),
    }
}

fn address_shares(answer: &TestResponse) -> [f64; 4] {
    let addresses = answer.addresses();
    let mut shares = [0.0; 4];
    addresses.iter().for_each(|address| shares[cluster_of(*address)] += 1.0 / addresses.len() as f64);
    shares
}

#[test]
fn answers_and_counters_follow_the_slots_with_any_number_of_nodes() {
    for (nodes, answers) in [(1, 8), (2, 8), (3, 8), (8, 8), (20, 8), (8, 2), (8, 5)] {
        let mut sim = DividedSim::after_failover(nodes, &format!("answers = {answers}\n"));
        let expected = sim.slot_shares();
        assert!(expected[0] > 0.3 && expected[2] > 0.3, "{expected:?}");

        let mut mean = [0.0; 4];
        let mut counted = [0.0; 4];
        let mut distinct = BTreeSet::new();
        for answer in [sim.answers("s", "A"), sim.answers("s", "A")].concat() {
            let addresses: BTreeSet<IpAddr> = answer.addresses().into_iter().collect();
            assert!(
                addresses.len() == answer.addresses().len() && addresses.len() <= answers,
                "{addresses:?}"
            );
            distinct.insert(addresses);

            let decision = answer.info.unwrap().decision.unwrap();
            let key = &sim.sim.snapshot.plan.inventory.cluster(decision.cluster).key;
            counted[KEYS.iter().position(|known| **known == **key).unwrap()] += 0.5 / VARIANTS as f64;
            for (cluster, share) in address_shares(&answer).into_iter().enumerate() {
                mean[cluster] += 0.5 * share / VARIANTS as f64;
                assert!(
                    nodes < 8 || (share - expected[cluster]).abs() <= 1.1 / answers as f64,
                    "{share} {expected:?}"
                );
            }
        }

        let context = format!("{nodes} nodes, {answers} answers: {mean:?} instead of {expected:?}");
        assert!((0..4).all(|cluster| (mean[cluster] - expected[cluster]).abs() < 0.04), "{context}");
        assert_eq!(counted, expected, "{context}");
        assert!(distinct.len() <= VARIANTS, "{context}");
        assert_eq!(
            distinct.iter().flatten().collect::<BTreeSet<_>>().len(),
            2 * usize::from(nodes),
            "{context}"
        );
    }
}

#[test]
fn divided_answer_has_only_healthy_nodes_and_their_lowest_ttl_also_after_a_reload() {
    let mut sim = DividedSim::after_failover(8, "");
    sim.sim.reload(&sim.files).unwrap();
    sim.sim.select_targets("sin/sin-1", None).iter().for_each(|target| sim.sim.bring_down(target));
    for target in sim.sim.select_targets("bkk/bkk-1", None) {
        sim.sim.record_late_probe(&target, Duration::from_secs(2));
    }

    for answer in sim.answers("s", "A") {
        let records = answer.answers();
        assert!(address_shares(&answer)[0] > 0.0 && address_shares(&answer)[2] > 0.0, "{records:?}");
        assert!(!records.iter().any(|record| record.ends_with(" 192.0.0.1")), "{records:?}");
        assert!(answer.message.answers.iter().all(|record| record.ttl <= 2), "{records:?}");
    }
}

#[test]
fn aaaa_answers_and_their_hints_have_the_cluster_of_the_resolvers_slot() {
    let mut sim = DividedSim::after_failover(8, "https = true\n");
    let mut chosen = BTreeSet::new();
    for peer in resolvers() {
        let answers = sim.answers_to(peer, "s", "AAAA", 16);
        let addresses: BTreeSet<IpAddr> = answers.iter().flat_map(TestResponse::addresses).collect();
        let clusters: BTreeSet<usize> = addresses.iter().copied().map(cluster_of).collect();
        assert_eq!(clusters.len(), 1, "{peer}: {addresses:?}");
        chosen.extend(clusters);

        for hints in sim.answers_to(peer, "s", "HTTPS", 16) {
            for address in &addresses {
                let IpAddr::V6(address) = address else { unreachable!() };
                assert!(hints.bytes.windows(16).any(|bytes| bytes == address.octets()), "{peer}: {address}");
            }
        }

        let snapshot = &sim.sim.snapshot;
        let route = snapshot.plan.find_route(&Name::parse("s.x.test.", None).unwrap(), IpFamily::V6).unwrap();
        let explanation = explain_route(snapshot, route, None, peer, sim.sim.now, &ExplainContext::default());
        assert_eq!(explanation.answer.into_iter().collect::<BTreeSet<_>>(), addresses);
        assert_eq!(explanation.divided_among, []);
    }

    assert_eq!(chosen, [0, 2].into(), "the resolvers together follow the load balancer");
    assert_eq!(sim.clusters("s"), [0, 2].into());
}

#[test]
fn divided_cname_does_not_depend_on_the_query_type() {
    for label in ["s", "b"] {
        let mut sim =
            DividedSim::after_failover(8, "backup = 'b'\nclusters = ['sin', 'jkt', 'bkk', 'fra', 'cdn']\n");
        let mut sequences = BTreeSet::new();
        for qtype in ["A", "AAAA", "HTTPS", "CNAME"] {
            let answers = sim.answers(label, qtype);
            sequences.insert(answers.iter().map(|answer| answer.answers()[0].clone()).collect::<Vec<_>>());
        }

        assert_eq!(sequences.len(), 1, "{label}");
        assert_eq!(sequences.iter().flatten().collect::<BTreeSet<_>>().len(), 2, "{label}");
    }
}

/// Frankfurt is the fallback. Each of the other clusters is idle, overloaded or down.
#[test]
fn no_hostname_returns_the_fallback_while_two_ranked_clusters_accept_the_client() {
    const LOADS: [Option<f64>; 3] = [Some(0.3), Some(1.3), None];

    let mut divided_count = 0;
    for ranked in [&KEYS[..2], &KEYS[..3]] {
        for states in 0..3usize.pow(ranked.len() as u32) {
            let states: Vec<_> =
                (0..ranked.len() as u32).map(|index| LOADS[states / 3usize.pow(index) % 3]).collect();
            let up_count = states.iter().flatten().count();
            let service = format!("backup = 'b'\nclusters = {ranked:?}\nall_down = {{ fallback = 'fra' }}\n");
            let mut loads = [0.3; 4];
            let mut sim = DividedSim::start(2, &service, loads);
            for (index, state) in states.iter().enumerate() {
                match state {
                    Some(load) => loads[index] = *load,
                    None => sim
                        .sim
                        .select_targets(KEYS[index], None)
                        .iter()
                        .for_each(|target| sim.sim.bring_down(target)),
                }
            }
            sim.run(loads, 6);
            divided_count += usize::from(sim.clusters("s").len() > 1);

            for (label, qtype) in [("s", "A"), ("s", "AAAA"), ("b", "A"), ("b", "AAAA")] {
                let answers = resolvers().flat_map(|peer| sim.answers_to(peer, label, qtype, 2));
                let has_fallback =
                    answers.flat_map(|answer| answer.addresses()).any(|ip| cluster_of(ip) == FRANKFURT);

                // The only healthy cluster keeps the fallback as the backup of its own clients.
                let is_needed = up_count == 0 || label == "b" && up_count == 1 && states[JAKARTA].is_some();
                assert_eq!(has_fallback, is_needed, "{label} {qtype}: {states:?}");
            }
        }
    }
    assert!(divided_count >= 4, "{divided_count}");
}

#[test]
fn other_answers_have_one_cluster() {
    assert_eq!(DividedSim::start(8, "", [0.5; 4]).clusters("s"), [JAKARTA].into());
    for service in ["sticky = true\n", "answers = 1\n"] {
        assert_eq!(DividedSim::after_failover(8, service).clusters("s").len(), 1, "{service}");
    }

    let mut sim = DividedSim::after_failover(8, "");
    for network in 0..64 {
        let query = TestQuery::new("s.x.test.", "A").with_subnet(&format!("64.{network}.0.0/24"));
        assert!(
            address_shares(&query.resolve(&sim.sim.snapshot, &mut sim.worker, sim.sim.now)).contains(&1.0)
        );
    }

    // Singapore has spare capacity for everyone, so only the slow start divides the slots.
    let loads = [0.2; 4];
    let mut sim = DividedSim::start(8, "", loads);
    sim.set_jakarta(false);
    sim.run(loads, 10);
    sim.set_jakarta(true);
    for _ in 0..7 {
        sim.run(loads, 5);
        assert_eq!(sim.clusters("s").len(), 1, "{:?}", sim.slot_shares());
    }
}

#[test]
fn backup_name_avoids_the_clusters_of_a_surge_but_follows_a_failover() {
    for cdn in ["", "clusters = ['sin', 'jkt', 'bkk', 'fra', 'cdn']\n"] {
        let service = format!("backup = 'b'\n{cdn}");
        let mut sim = DividedSim::during_surge(&service);
        let primary = sim.clusters("s");
        assert!(
            primary.len() > 1 && primary.contains(&JAKARTA) && !primary.contains(&FRANKFURT),
            "{primary:?}"
        );
        let backup = sim.clusters("b");
        assert!(backup.len() == 1 && backup.is_disjoint(&primary), "{backup:?} {primary:?}");

        let mut sim = DividedSim::after_failover(8, &service);
        assert_eq!(sim.clusters("b"), sim.clusters("s"));
    }

    let mut sim = DividedSim::during_surge("backup = 'b'\nclusters = ['jkt', 'bkk']\n");
    assert_eq!((sim.clusters("s").len(), sim.clusters("b").len()), (2, 1));
}

#[test]
fn cname_changes_from_query_to_query_and_its_target_keeps_one_cluster() {
    let mut sim = DividedSim::after_failover(8, "clusters = ['sin', 'jkt', 'bkk', 'fra', 'cdn']\n");
    let answers = sim.answers("s", "A");
    assert!(answers.iter().all(|answer| address_shares(answer).contains(&1.0)));
    let in_singapore = answers.iter().filter(|answer| answer.answers()[0].contains("CNAME sin.")).count();
    assert_eq!(in_singapore as f64 / VARIANTS as f64, sim.slot_shares()[0]);
    assert_eq!(sim.clusters("bkk.s.steerdns"), [2].into());
}

#[test]
fn explain_and_https_hints_agree_with_the_answers() {
    for (label, service) in [("s", ""), ("b", ""), ("s", "clusters = ['sin', 'jkt', 'bkk', 'fra', 'cdn']\n")]
    {
        let service = format!("backup = 'b'\n{service}");
        for mut sim in [DividedSim::after_failover(8, &service), DividedSim::during_surge(&service)] {
            let answers = sim.answers(label, "A").into_iter();
            let answers: BTreeSet<BTreeSet<IpAddr>> =
                answers.map(|answer| answer.addresses().into_iter().collect()).collect();
            let snapshot = &sim.sim.snapshot;
            let name = Name::parse(&format!("{label}.x.test."), None).unwrap();
            let route = snapshot.plan.find_route(&name, IpFamily::V4).unwrap();
            let explanation =
                explain_route(snapshot, route, None, RESOLVER, sim.sim.now, &ExplainContext::default());

            let lines = explanation.to_short_lines().join("\n");
            assert!(answers.contains(&explanation.answer.iter().copied().collect()), "{lines}");
            let possible: BTreeSet<_> = explanation.answer.iter().chain(&explanation.rotates_among).collect();
            assert_eq!(possible, answers.iter().flatten().collect(), "{lines}");
            assert_eq!(lines.contains("divided by load balancing"), answers.len() > 1, "{lines}");
        }
    }

    let mut sim = DividedSim::after_failover(8, "https = true\n");
    for (hints, answer) in sim.answers("s", "HTTPS").into_iter().zip(sim.answers("s", "A")) {
        for address in answer.addresses() {
            let IpAddr::V4(address) = address else { unreachable!() };
            assert!(
                hints.bytes.windows(4).any(|bytes| bytes == address.octets()),
                "{address}: {:?}",
                hints.answers()
            );
        }
    }
}
