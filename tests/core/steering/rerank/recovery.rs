//! Sites with several pools fail and recover, one at a time or together with their origin.

use steerdns_core::authority::plan::{ClientMapping, ServiceRoute};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::topology::cluster::IpFamily;

use super::*;
use crate::steering::viewers::{BOTH_LAGS, Conditions, Event, Steering};
use crate::support::quick_or_full;

/// Each cluster's key, its capacity, and the country of its viewers.
const SITES: [(&str, f64, &str); 4] =
    [("cdg", 4.0, "FR"), ("lhr", 2.0, "GB"), ("ber", 3.0, "PL"), ("iad", 9.0, "US")];
const PARIS: usize = 0;
const LONDON: usize = 1;
const ASHBURN: usize = 3;
const CDN: usize = 4;
/// Paris fits into Europe, but not into London.
const USUAL_LOADS: [f64; 4] = [0.6, 0.3, 0.3, 0.3];

#[derive(Clone, Copy, Debug)]
struct Setup {
    has_cdn: bool,
    has_ipv6: bool,
    /// The `demand` of an ingest service with its own check. Its true load is zero.
    ingest_demand: Option<f64>,
    is_balanced: bool,
}

impl Setup {
    fn all() -> impl Iterator<Item = Setup> {
        (0..8).map(|bits| Setup {
            has_cdn: bits & 1 != 0,
            has_ipv6: bits & 2 != 0,
            ingest_demand: (bits & 4 != 0).then_some(1.0),
            is_balanced: true,
        })
    }

    fn config_files(self) -> MemoryFiles {
        let mut clusters = String::from("check.push = { kind = 'tcp', port = 1935 }\n");
        clusters += "check.edge = { kind = 'http', load = { json = '/load', max = 1 } }\n";
        let mut feed = String::new();
        let mut keys = Vec::new();
        for (index, (key, capacity, country)) in SITES.iter().enumerate() {
            clusters += &format!("[cluster.{key}]\nplace = '{key}'\ncheck = 'edge'\nramp = '30s'\n");
            if self.is_balanced {
                clusters += &format!("capacity = {capacity}00\n");
            }
            let ipv6 = if self.has_ipv6 { format!(", '2001:db8::1{index}'") } else { String::new() };
            clusters += &format!("node.{key}-1 = ['192.0.2.1{index}'{ipv6}]\n");
            feed += &format!("2{index}.0.0.0/8,{country},,,\n2a0{index}::/16,{country},,,\n");
            keys.push(*key);
        }
        if self.has_cdn {
            clusters += "[cluster.cdn]\ntarget = 'play.cdn.example.net'\ncheck = 'push'\n";
            keys.push("cdn");
        }

        let mut files = config_files_with_clusters(&clusters, &format!("clusters = {keys:?}\n"), "");
        let server = "listen = ['127.0.0.1:5300']\nzones = 'zones'\n";
        files.insert(
            "steerdns.toml",
            &format!("{server}[geoip]\nbuiltin = 'countries'\ndatabases = ['nowhere.mmdb']\ngeofeeds = ['geoip/own.csv']\n"),
        );
        files.insert("geoip/own.csv", &feed);
        if let Some(demand) = self.ingest_demand {
            files.append(
                "zones/x.test.toml",
                &format!("[service.ingest]\ncheck = 'push'\ndemand = {demand}\n"),
            );
        }
        files
    }
}

struct Sites {
    sim: SimServer,
    reranker: Reranker,
    loads: Vec<ReportedLoad>,
    /// The clusters that serve nobody, whether or not the nameserver has detected it.
    stopped: Vec<usize>,
    /// The answers in each second.
    answers: Vec<Vec<Vec<f64>>>,
}

type Platform = Event<Sites>;

impl Steering for Sites {
    fn step(event: &mut Platform) {
        event.move_viewers();
        for cluster in event.steering.stopped.clone() {
            event.viewers.iter_mut().for_each(|viewers| viewers[cluster] = 0.0);
            event.history.last_mut().unwrap()[cluster] = 0.0;
        }

        let running = (0..SITES.len()).filter(|cluster| !event.steering.stopped.contains(cluster));
        let sim = &event.steering.sim;
        let loads = running.map(|cluster| load_report(sim, SITES[cluster].0, event.measured_load(cluster)));
        event.steering.loads = loads.collect();

        event.steering.sim.advance(Duration::from_secs(1));
        event.steering.rerank();
        event.answers = (0..SITES.len()).map(|site| event.steering.shares("s", site)).collect();
        event.steering.answers.push(event.answers.clone());
    }
}

impl Sites {
    fn rerank(&mut self) {
        let measurements = RerankMeasurements { loads: self.loads.clone(), ..Default::default() };
        let adjustments = self.reranker.rerank_lists(&self.sim.snapshot, &measurements, self.sim.now);
        let plan = Arc::clone(&self.sim.snapshot.plan);
        self.sim.handle_event(PublisherEvent::Reranked(plan, Arc::new(adjustments)));
    }

    /// Returns each cluster's share of the site's audience, a fifth of which uses IPv6 if the service has it.
    fn shares(&self, service: &str, site: usize) -> Vec<f64> {
        let plan = &self.sim.snapshot.plan;
        let name = Name::parse(&format!("{service}.x.test."), None).unwrap();
        let ipv4 = plan.find_route(&name, IpFamily::V4).unwrap();
        // Next to a CDN, one CNAME serves both families.
        let ipv6 =
            ipv4.other_family.map(|id| &plan.routes[id.0 as usize]).filter(|route| route.is_steering());
        let ipv6 = ipv6.unwrap_or(ipv4);

        let mut shares = vec![0.0; SITES.len() + 1];
        self.add_answers(ipv4, site, 0.8, &mut shares);
        self.add_answers(ipv6, site, 0.2, &mut shares);
        shares
    }

    fn add_answers(&self, route: &ServiceRoute, site: usize, weight: f64, shares: &mut [f64]) {
        let plan = &self.sim.snapshot.plan;
        let address = match route.family {
            IpFamily::V4 => format!("2{site}.0.0.1"),
            IpFamily::V6 => format!("2a0{site}::1"),
        };
        let mapping = plan.map_client(route, &plan.identify_client(route, None, address.parse().unwrap()));
        for slot in 0..64 {
            // A client without an IPv6 answer uses IPv4, which these tests need not follow.
            let Ok(choice) = self.sim.snapshot.choose_cluster(route, &ClientMapping { slot, ..mapping })
            else {
                continue;
            };
            let key = &plan.inventory.cluster(choice.cluster).key;
            shares[SITES.iter().position(|site| site.0 == &**key).unwrap_or(CDN)] += weight / 64.0;
        }
    }

    fn targets(&self, clusters: &[usize]) -> Vec<ProbeTarget> {
        clusters.iter().flat_map(|cluster| self.sim.select_targets(SITES[*cluster].0, None)).collect()
    }

    /// Changes the status of `targets` one by one within two seconds, with a balancing step after each.
    fn detect(&mut self, targets: &[ProbeTarget], is_up: bool) {
        for target in targets {
            self.sim.advance(Duration::from_secs(2) / targets.len() as u32);
            if is_up {
                self.sim.bring_up(target)
            } else {
                self.sim.bring_down(target)
            }
            self.rerank();
        }
    }
}

impl Platform {
    fn start(setup: Setup, loads: [f64; 4]) -> Platform {
        let sim = start_all_up(&setup.config_files());
        let (reranker, reports, stopped, answers) = Default::default();
        let sites = Sites { sim, reranker, loads: reports, stopped, answers };
        let capacities = SITES.iter().map(|site| site.1).chain([f64::INFINITY]).collect();
        let audience = SITES.iter().zip(loads).map(|(site, load)| site.1 * load).collect();

        let mut platform =
            Event::new(sites, Conditions { connection_secs: 60.0, ..BOTH_LAGS }, capacities, audience);
        platform.answers = (0..SITES.len()).map(|site| platform.steering.shares("s", site)).collect();
        platform.run(120);
        platform.forget_history();
        platform
    }

    fn forget_history(&mut self) {
        self.history.clear();
        self.steering.answers.clear();
    }

    fn stop(&mut self, clusters: &[usize]) {
        self.steering.stopped.extend(clusters);
        self.steering.detect(&self.steering.targets(clusters), false);
    }

    fn restart(&mut self, clusters: &[usize]) {
        self.steering.detect(&self.steering.targets(clusters), true);
        self.steering.stopped.retain(|cluster| !clusters.contains(cluster));
    }
}

/// Returns the orders in which all clusters may fail. A quick run has those that end with each cluster.
fn failure_orders() -> Vec<Vec<usize>> {
    let orders =
        (0..256).map(|digits| (0..4).map(|position| digits >> (2 * position) & 3).collect::<Vec<usize>>());
    let orders = orders.filter(|order| (0..4).all(|cluster| order.contains(&cluster)));
    orders.step_by(quick_or_full(6, 1)).collect()
}

#[test]
fn load_balancing_keeps_nobody_from_home_after_an_outage() {
    for setup in Setup::all() {
        for failing in failure_orders().into_iter().chain([vec![PARIS], vec![ASHBURN]]) {
            for outages in [1, 3] {
                let mut recovering = failing.clone();
                recovering.rotate_left(outages % failing.len());
                let [balanced, plain] = [true, false].map(|is_balanced| {
                    let mut platform = Platform::start(Setup { is_balanced, ..setup }, [0.6, 0.3, 0.3, 0.2]);
                    for _ in 0..outages {
                        platform.stop(&failing);
                        platform.run(8);
                        platform.restart(&recovering);
                        platform.run(12);
                    }
                    platform.run(60);
                    platform
                });

                let context = format!("{setup:?}, {outages} times {failing:?}");
                let seconds = balanced.steering.answers.iter().zip(&plain.steering.answers);
                for (second, (balanced, plain)) in seconds.enumerate() {
                    for site in 0..SITES.len() {
                        let excess = plain[site][site] - balanced[site][site];
                        assert!(
                            excess < 0.07,
                            "{context}, second {second}: {balanced:?} instead of {plain:?}"
                        );
                    }
                }
                assert!(balanced.peak_load(0..4) < 1.0, "{context}: {}", balanced.peak_load(0..4));
            }
        }
    }
}

#[test]
fn clusters_that_fail_together_get_no_limit_and_log_none() {
    for setup in Setup::all() {
        let mut platform = Platform::start(setup, USUAL_LOADS);
        for _ in 0..4 {
            platform.stop(&[0, 1, 2, 3]);
            platform.run(2);
            assert!(!setup.has_cdn || platform.answers.iter().all(|shares| shares[CDN] > 0.79), "{setup:?}");
            platform.restart(&[0, 1, 2, 3]);
            platform.run(15);
        }
        platform.run(20);

        assert!((0..4).all(|site| platform.answers[site][site] > 0.95), "{setup:?}: {:?}", platform.answers);
        assert!(
            platform.steering.sim.changes.iter().all(|changes| changes.client_limits.is_empty()),
            "{setup:?}"
        );
    }
}

#[test]
fn last_own_cluster_next_to_a_cdn_is_limited_if_it_keeps_failing() {
    let mut platform = Platform::start(Setup::all().find(|setup| setup.has_cdn).unwrap(), USUAL_LOADS);
    platform.stop(&[1, 2, 3]);
    for _ in 0..2 {
        platform.run(30);
        platform.stop(&[PARIS]);
        platform.restart(&[PARIS]);
    }
    platform.run(25);
    assert!(platform.answers[PARIS][PARIS] < 0.51, "{:?}", platform.answers);
}

#[test]
fn failover_does_not_depend_on_how_many_pools_close_or_in_which_order() {
    for setup in Setup::all() {
        // At 20%, London has spare capacity for everyone.
        // A CDN takes what the neighbors keep free for a large resolver.
        let (divided, cdn_share) = if setup.has_cdn { (0.3..0.5, 0.1) } else { (0.4..0.5, 0.0) };
        for (paris_load, london_shares, max_cdn_share) in [(0.6, divided, cdn_share), (0.2, 0.99..1.01, 0.0)]
        {
            let pool_count = Platform::start(setup, USUAL_LOADS).steering.targets(&[PARIS]).len();
            for (first, spares_ingest) in (0..pool_count).flat_map(|first| [(first, false), (first, true)]) {
                let mut platform = Platform::start(setup, [paris_load, 0.3, 0.3, 0.3]);
                let mut targets = platform.steering.targets(&[PARIS]);
                targets.rotate_left(first);
                targets.retain(|target| !spares_ingest || &*target.spec.key.check != "push");
                platform.steering.stopped.push(PARIS);
                platform.steering.detect(&targets, false);
                platform.run(50);

                let shares = &platform.answers[PARIS];
                let context = format!("{setup:?}, pool {first} first, {spares_ingest}: {shares:?}");
                assert!(london_shares.contains(&shares[LONDON]), "{context}");
                assert!(shares[ASHBURN] == 0.0 && shares[CDN] <= max_cdn_share, "{context}");
                assert!(platform.peak_load(0..4) < 0.9, "{context}: {}", platform.peak_load(0..4));
            }
        }
    }
}

#[test]
fn neighbors_that_close_their_pools_in_turn_overload_no_survivor() {
    for setup in Setup::all() {
        let mut platform = Platform::start(setup, USUAL_LOADS);
        let pools = platform.steering.targets(&[PARIS]).into_iter().zip(platform.steering.targets(&[LONDON]));
        let targets: Vec<_> = pools.flat_map(|(paris, london)| [paris, london]).collect();
        platform.steering.stopped.extend([PARIS, LONDON]);
        platform.steering.detect(&targets, false);
        platform.run(50);

        assert!((0.75..1.0).contains(&platform.load(2)), "{setup:?}: {:?}", platform.viewers);
        assert!(platform.peak_load(0..4) < 1.0, "{setup:?}: {}", platform.peak_load(0..4));
    }
}

#[test]
fn viewers_stay_if_only_ingest_fails_and_a_small_ingest_service_gets_the_nearest_cluster() {
    for (demand, london_shares) in [(1.0, 0.4..0.5), (0.01, 0.99..1.01)] {
        let setup = Setup { has_cdn: false, has_ipv6: true, ingest_demand: Some(demand), is_balanced: true };
        let mut platform = Platform::start(setup, USUAL_LOADS);
        platform.steering.detect(&platform.steering.sim.select_targets("cdg", Some("push")), false);
        let shares = platform.steering.shares("ingest", PARIS);
        assert!(london_shares.contains(&shares[LONDON]) && shares[ASHBURN] == 0.0, "{demand}: {shares:?}");

        assert!(platform.run(280) > 0.99, "{demand}: {:?}", platform.answers);
    }
}

#[test]
fn shared_outage_keeps_the_division_of_an_earlier_failover_or_surge() {
    for setup in Setup::all().filter(|setup| !setup.has_cdn) {
        // In the added order, London sheds Paris's viewers to Ashburn just before both fail.
        let orders = failure_orders().into_iter().chain([vec![PARIS, 2, ASHBURN, LONDON]]);
        for (mut failing, is_surge) in orders.flat_map(|order| [(order.clone(), false), (order, true)]) {
            let mut platform = Platform::start(setup, USUAL_LOADS);
            if is_surge {
                platform.ramp_to(PARIS, 1.3 * SITES[PARIS].1, 60);
            } else {
                platform.stop(&[PARIS]);
                failing.retain(|cluster| *cluster != PARIS);
            }
            platform.run(100);
            platform.forget_history();
            let before = platform.answers[PARIS].clone();

            platform.stop(&failing);
            platform.run(8);
            failing.reverse();
            platform.restart(&failing);
            // Until the others have had time to recover, the service fails open.
            platform.steering.stopped = (0..SITES.len()).collect();
            platform.run(5);

            let after = platform.answers[PARIS].clone();
            let context = format!("{setup:?} {failing:?} {is_surge}: {after:?} instead of {before:?}");
            // Paris reports less load while its viewers reconnect, so it takes some of them back.
            assert!(after[PARIS] < before[PARIS] + 0.15, "{context}");
            assert!((LONDON..=ASHBURN).all(|site| after[site] < before[site] + 0.05), "{context}");

            // As without load balancing, the first cluster to recover also gets a few slots of all others.
            platform.steering.stopped.retain(|cluster| !failing.contains(cluster));
            platform.run(40);
            assert!(platform.peak_load(0..4) < 1.1, "{context}: {}", platform.peak_load(0..4));
        }
    }
}
