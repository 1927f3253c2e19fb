//! Imports generated dual-stack sources from Route 53 and PowerDNS, and compares the answers with the source's
//! own rules: for several clients, in both address families, while healthy and after each single failure.
//! An import that is called exact must also pass `check --strict`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use steerdns_core::health::verdict::ProbeResult;
use steerdns_import::ImportFormat;

use super::route53::record_sets_json;
use super::{
    CLIENT_DE, CLIENT_GB, CLIENT_JP, CLIENT_US, assert_passes_strict_check, import_in_memory, resolve_name,
    serve_imported,
};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::SimServer;

struct Client {
    subnet: &'static str,
    /// The entries of [`AREAS`] that contain the client.
    areas: &'static [&'static str],
    /// Nearest first.
    regions: [&'static str; 3],
}

const EUROPE: &str = "eu-central-1";
const AMERICA: &str = "us-east-1";
const JAPAN: &str = "ap-northeast-1";
const CLIENTS: [Client; 4] = [
    Client { subnet: CLIENT_DE, areas: &["DE", "EU", "*"], regions: [EUROPE, AMERICA, JAPAN] },
    Client { subnet: CLIENT_GB, areas: &["GB", "EU", "*"], regions: [EUROPE, AMERICA, JAPAN] },
    Client { subnet: CLIENT_US, areas: &["US", "NA", "*"], regions: [AMERICA, EUROPE, JAPAN] },
    Client { subnet: CLIENT_JP, areas: &["*"], regions: [JAPAN, EUROPE, AMERICA] },
];
/// Countries, then continents.
const AREAS: [&str; 5] = ["DE", "GB", "US", "EU", "NA"];

/// The warnings that excuse another number of addresses, but no other address.
const COUNT_WARNINGS: [&str; 3] =
    ["more addresses at some sites", "different numbers of addresses", "weighted group"];
/// The warnings that excuse another address after a failure.
const FAILOVER_WARNINGS: [&str; 3] =
    ["weight 0 below another weighted record", "points to addresses with weight 0", "has nested weights"];

/// The port of every health check in the sources. A check that the import adds has another.
const CHECK_PORT: u16 = 80;
const WEIGHTS: [[u32; 2]; 5] = [[1, 1], [3, 1], [1, 0], [0, 5], [0, 0]];

/// How a source answers the queries of one address family. Every address has a health check.
#[derive(Debug)]
enum Routing {
    /// Returns all healthy addresses.
    Pool(Vec<IpAddr>),
    /// Uses any healthy child, but one with weight 0 only if there is no other.
    Weighted(Vec<(u32, Routing)>),
    Failover(Vec<Routing>),
    /// Uses the nearest healthy region.
    Latency(Vec<(&'static str, Routing)>),
    /// Uses the first healthy child whose area contains the client.
    Geolocation(Vec<(&'static str, Routing)>),
    /// Uses the first child with an area that contains the client, even if that child is down.
    Branches(Vec<(Vec<&'static str>, Routing)>),
}

type Answer = BTreeSet<IpAddr>;

impl Routing {
    /// Returns every healthy answer that `client` can get while `down` has failed.
    fn answers(&self, client: &Client, down: Option<IpAddr>) -> Vec<Answer> {
        let in_order: Vec<&Routing> = match self {
            Routing::Pool(addresses) => {
                let healthy: Answer =
                    addresses.iter().copied().filter(|address| Some(*address) != down).collect();
                return if healthy.is_empty() { Vec::new() } else { vec![healthy] };
            }
            Routing::Weighted(children) => {
                let mut active = Vec::new();
                let mut standby = Vec::new();
                for (weight, child) in children {
                    let answers = if *weight > 0 { &mut active } else { &mut standby };
                    answers.extend(child.answers(client, down));
                }
                return if active.is_empty() { standby } else { active };
            }
            Routing::Failover(children) => children.iter().collect(),
            Routing::Latency(children) => {
                let regions = client.regions.iter();
                let nearest = regions.filter_map(|region| children.iter().find(|child| child.0 == *region));
                nearest.map(|child| &child.1).collect()
            }
            Routing::Geolocation(children) => children
                .iter()
                .filter(|child| client.areas.contains(&child.0))
                .map(|child| &child.1)
                .collect(),
            Routing::Branches(children) => {
                let matching =
                    children.iter().filter(|child| child.0.iter().any(|area| client.areas.contains(area)));
                matching.map(|child| &child.1).take(1).collect()
            }
        };
        let mut answers = in_order.into_iter().map(|child| child.answers(client, down));
        answers.find(|answers| !answers.is_empty()).unwrap_or_default()
    }
}

/// The Route 53 policies that a record set may use. Each value allows the policies of the earlier ones.
#[derive(Clone, Copy, PartialEq)]
enum Policies {
    Weighted = 1,
    Failover = 2,
    All = 4,
}

/// How the Route 53 records of a source are connected.
#[derive(Clone, Copy, PartialEq)]
enum Layout {
    /// Aliases link the records, and each record has its own machine.
    Aliases,
    /// Like `Aliases`, but records that are not below weighted ones may use the same machine.
    SharedMachines,
    /// CNAME records point to dual-stack hosts and pools.
    Cnames,
}

/// Generates the routing of one address family. The same seed gives both families a similar shape.
struct Generator {
    record_type: &'static str,
    layout: Layout,
    /// Decides where this family deviates from the common shape.
    deviations: SeededRng,
    addresses: Vec<IpAddr>,
}

impl Generator {
    fn new(record_type: &'static str, seed: u64) -> Generator {
        let deviations = SeededRng::new(2 * seed + u64::from(record_type == "A") + 1_000_000);
        Generator { record_type, layout: Layout::Aliases, deviations, addresses: Vec::new() }
    }

    /// Returns the random numbers for one part of the routing.
    fn part_rng(&mut self, parent: &mut SeededRng) -> SeededRng {
        let common = parent.fork();
        if self.layout != Layout::Cnames && self.deviations.next_bool(12) {
            self.deviations.fork()
        } else {
            common
        }
    }

    /// The addresses geolocate to Germany, because an import with unknown locations is not exact.
    fn pool(&mut self, size: usize) -> Routing {
        let first = self.addresses.len();
        for number in first + 1..=first + size {
            self.addresses.push(match self.record_type {
                "A" => IpAddr::V4(Ipv4Addr::new(91, 0, 0, number as u8)),
                _ => IpAddr::V6(Ipv6Addr::new(0x2003, 0, 0, 0, 0, 0, 0, number as u16)),
            });
        }
        Routing::Pool(self.addresses[first..].to_vec())
    }

    fn route53(&mut self, parent: &mut SeededRng, depth: usize, policies: Policies) -> Routing {
        let rng = &mut self.part_rng(parent);
        if self.layout == Layout::Cnames && depth > 0 {
            return self.cname_target(rng);
        }
        if rng.next_bool([0, 40, 75, 100][depth]) {
            let may_share = self.layout == Layout::SharedMachines && policies != Policies::Weighted;
            if may_share && !self.addresses.is_empty() && rng.next_bool(50) {
                return Routing::Pool(vec![self.addresses[rng.next_below(self.addresses.len())]]);
            }
            return self.pool(1 + usize::from(rng.next_bool(20)));
        }

        let depth = depth + 1;
        match rng.next_below(policies as usize) {
            0 => {
                let weights = WEIGHTS[rng.next_below(WEIGHTS.len())];
                let children = weights.map(|weight| (weight, self.route53(rng, depth, Policies::Weighted)));
                Routing::Weighted(children.into())
            }
            1 => Routing::Failover((0..2).map(|_| self.route53(rng, depth, policies)).collect()),
            2 => {
                let mut regions = vec![EUROPE, AMERICA, JAPAN];
                rng.shuffle(&mut regions);
                regions.truncate(2 + rng.next_below(2));
                let children =
                    regions.into_iter().map(|region| (region, self.route53(rng, depth, Policies::Failover)));
                Routing::Latency(children.collect())
            }
            _ => {
                let mut areas: Vec<&'static str> = AREAS.into_iter().filter(|_| rng.next_bool(30)).collect();
                areas.push("*");
                Routing::Geolocation(
                    areas.into_iter().map(|area| (area, self.route53(rng, depth, policies))).collect(),
                )
            }
        }
    }

    fn cname_target(&mut self, rng: &mut SeededRng) -> Routing {
        match rng.next_below(5) {
            0 => self.pool(2),
            1 => {
                let weights = WEIGHTS[rng.next_below(WEIGHTS.len())];
                Routing::Weighted(weights.map(|weight| (weight, self.pool(1))).into())
            }
            _ => self.pool(1),
        }
    }

    fn lua(&mut self, parent: &mut SeededRng) -> Routing {
        let rng = &mut self.part_rng(parent);
        let mut branches = Vec::new();
        for _ in 0..rng.next_below(4) {
            let mut areas = AREAS.to_vec();
            rng.shuffle(&mut areas);
            areas.truncate(1 + rng.next_below(2));
            branches.push((areas, self.lua_groups(rng)));
        }
        branches.push((vec!["*"], self.lua_groups(rng)));
        Routing::Branches(branches)
    }

    /// Generates the address groups of one call of `ifportup`.
    fn lua_groups(&mut self, parent: &mut SeededRng) -> Routing {
        let rng = &mut self.part_rng(parent);
        let is_random = rng.next_bool(15);
        let mut groups = Vec::new();
        for _ in 0..=rng.next_below(2) {
            let size = 1 + self.part_rng(rng).next_below(2);
            groups.push(match is_random {
                true => Routing::Weighted((0..size).map(|_| (1, self.pool(1))).collect()),
                false => self.pool(size),
            });
        }
        Routing::Failover(groups)
    }
}

/// Appends the records of `name`, and of the names that its aliases point to.
fn add_route53_records(name: &str, record_type: &str, routing: &Routing, records: &mut Vec<Value>) {
    let single_addresses: Vec<Routing>;
    let children: Vec<(&str, Value, &Routing)> = match routing {
        Routing::Pool(addresses) => {
            single_addresses = addresses.iter().map(|address| Routing::Pool(vec![*address])).collect();
            single_addresses.iter().map(|child| ("MultiValueAnswer", json!(true), child)).collect()
        }
        Routing::Weighted(children) => {
            children.iter().map(|(weight, child)| ("Weight", json!(weight), child)).collect()
        }
        Routing::Failover(children) => {
            let roles = ["PRIMARY", "SECONDARY"].into_iter().zip(children);
            roles.map(|(role, child)| ("Failover", json!(role), child)).collect()
        }
        Routing::Latency(children) => {
            children.iter().map(|(region, child)| ("Region", json!(region), child)).collect()
        }
        // Route 53 ignores the order of the records.
        Routing::Geolocation(children) => children
            .iter()
            .rev()
            .map(|(area, child)| ("GeoLocation", route53_location(area), child))
            .collect(),
        Routing::Branches(_) => unreachable!("only Lua records have branches"),
    };

    for (index, (key, policy, child)) in children.into_iter().enumerate() {
        let mut record = json!({
            "Name": format!("{name}.example.com."), "Type": record_type, "SetIdentifier": format!("set-{index}"),
        });
        record[key] = policy;
        match child {
            Routing::Pool(addresses) if addresses.len() == 1 => {
                record["TTL"] = json!(60);
                record["HealthCheckId"] = json!("c");
                record["ResourceRecords"] = json!([{ "Value": addresses[0].to_string() }]);
            }
            _ => {
                let target = format!("{name}-{index}");
                record["AliasTarget"] =
                    json!({ "DNSName": format!("{target}.example.com."), "EvaluateTargetHealth": true });
                add_route53_records(&target, record_type, child, records);
            }
        }
        records.push(record);
    }
}

/// Turns the A records of `play` into CNAME records, which also replace its AAAA records. A record with an address
/// points to a new host instead, and keeps its health check.
fn link_by_cname(records: &mut Vec<Value>) {
    let mut cnames = Vec::new();
    for record in records.iter_mut().filter(|record| record["Name"] == "play.example.com.") {
        let index = record["SetIdentifier"].as_str().unwrap().trim_start_matches("set-");
        let target = format!("play-{index}.example.com.");
        if record["Type"] == "A" {
            let mut cname = record.clone();
            cname.as_object_mut().unwrap().remove("AliasTarget");
            cname["Type"] = json!("CNAME");
            cname["TTL"] = json!(60);
            cname["ResourceRecords"] = json!([{ "Value": target }]);
            cnames.push(cname);
        }
        if let Some(values) = record.get("ResourceRecords").cloned() {
            *record = json!({ "Name": target, "Type": record["Type"], "TTL": 60, "ResourceRecords": values });
        }
    }

    records.retain(|record| record["Name"] != "play.example.com.");
    records.extend(cnames);
}

fn is_continent(area: &str) -> bool {
    matches!(area, "EU" | "NA")
}

fn route53_location(area: &str) -> Value {
    if is_continent(area) { json!({ "ContinentCode": area }) } else { json!({ "CountryCode": area }) }
}

/// Returns Lua code for `routing`, split into quoted strings between branches.
fn format_lua(routing: &Routing) -> String {
    match routing {
        Routing::Pool(addresses) => {
            addresses.iter().map(|address| format!("'{address}'")).collect::<Vec<_>>().join(",")
        }
        Routing::Weighted(children) => {
            children.iter().map(|child| format_lua(&child.1)).collect::<Vec<_>>().join(",")
        }
        Routing::Failover(groups) => {
            let selector = if matches!(groups[0], Routing::Pool(_)) { "all" } else { "random" };
            let groups: Vec<String> =
                groups.iter().map(|group| format!("{{{}}}", format_lua(group))).collect();
            format!("ifportup({CHECK_PORT}, {{{}}}, {{selector='{selector}'}})", groups.join(","))
        }
        Routing::Branches(branches) => {
            let mut code = String::from("\";\"");
            for (areas, child) in branches {
                let tests = areas.iter().map(|area| {
                    format!("{}('{area}')", if is_continent(area) { "continent" } else { "country" })
                });
                let condition = tests.collect::<Vec<_>>().join(" or ");
                code += &match areas[0] {
                    "*" => format!(" \"return {}\"", format_lua(child)),
                    _ => format!(" \"if {condition} then return {} end \"", format_lua(child)),
                };
            }
            code
        }
        Routing::Latency(_) | Routing::Geolocation(_) => unreachable!("only Route 53 has these policies"),
    }
}

/// Returns a new server with the plan of `imported`, on which only `down` fails the health check of the source.
fn restart_with_failure(imported: &SimServer, down: Option<IpAddr>) -> SimServer {
    let mut sim = SimServer::from_plan(Arc::clone(&imported.snapshot.plan));
    let targets = sim.select_targets("all", None);
    for _ in 0..targets.iter().map(|target| target.spec.check.rise).max().unwrap() {
        sim.record_result_for_all(&targets, &ProbeResult::Succeeded(Duration::from_millis(10)));
    }

    let down = down.map(|address| address.to_string());
    for target in &targets {
        if target.spec.check.port == CHECK_PORT && Some(target.spec.key.address.to_string()) == down {
            sim.bring_down(target);
        }
    }
    sim
}

struct Comparison {
    has_same_answers: bool,
    /// Whether the summary reports nothing as approximated or left out.
    is_called_exact: bool,
}

/// Asserts that `play.example.com` is answered as the two `families` prescribe, or that a warning covers the
/// difference.
fn compare_with_source(
    format: ImportFormat,
    files: &[(&str, &str)],
    families: &[(Generator, Routing)],
) -> Comparison {
    let output = import_in_memory(format, files).unwrap();
    let summary = &output.summary;
    let is_called_exact =
        summary.approximated_names.is_empty() && summary.approximated_settings + summary.omitted == 0;
    if is_called_exact {
        assert_passes_strict_check(&output);
    }

    let (imported, diagnostics) = serve_imported(Ok(output));
    let warnings: String = diagnostics.lines().filter(|line| line.contains("`play.example.com.`")).collect();
    let is_count_reported = COUNT_WARNINGS.iter().any(|warning| warnings.contains(*warning));
    let is_failover_reported = FAILOVER_WARNINGS.iter().any(|warning| warnings.contains(*warning));

    let mut has_same_answers = true;
    let addresses = families.iter().flat_map(|(generator, _)| &generator.addresses);
    for down in std::iter::once(None).chain(addresses.copied().map(Some)) {
        let sim = restart_with_failure(&imported, down);
        for (generator, routing) in families {
            for client in &CLIENTS {
                let expected = routing.answers(client, down);
                let text = resolve_name(&sim, "play.example.com", generator.record_type, client.subnet);
                let actual: Answer = text.split(' ').filter_map(|address| address.parse().ok()).collect();

                // Both fail open, except that steerdns lets clients use IPv4 if only IPv6 is down.
                let fails_open =
                    actual.iter().copied().eq(down) || actual.is_empty() && generator.record_type == "AAAA";
                if expected.contains(&actual) || expected.is_empty() && fails_open {
                    continue;
                }

                let is_healthy = !actual.is_empty() && down.is_none_or(|down| !actual.contains(&down));
                let is_allowed =
                    actual.iter().all(|address| expected.iter().any(|answer| answer.contains(address)));
                // After a failure, the remaining weights may allow a longer answer.
                let may_differ_in_count = is_count_reported || down.is_some() && expected.len() > 1;
                let is_reported = may_differ_in_count && is_allowed || is_failover_reported && down.is_some();
                assert!(
                    is_healthy && is_reported,
                    "{} gets {text} instead of one of {expected:?} while {down:?} is down\n{routing:?}\n{files:?}\n{diagnostics}",
                    client.subnet
                );
                has_same_answers = false;
            }
        }
    }
    Comparison { has_same_answers, is_called_exact }
}

/// Runs `compare` for each seed. Most sources must keep their answers, and some must have no warning, so that
/// warnings cannot excuse everything.
fn assert_mostly_exact(compare: fn(u64) -> Comparison) {
    let count: usize = quick_or_full(20, 200);
    let results: Vec<Comparison> = (0..count).map(|seed| compare(seed as u64)).collect();
    let exact = results.iter().filter(|result| result.has_same_answers).count();
    assert!(2 * exact >= count, "only {exact} of {count} sources were imported exactly");

    // Few sources with shared machines have no warning, so a quick run may need further seeds to find one.
    let mut all_results = results.into_iter().chain((count..200).map(|seed| compare(seed as u64)));
    assert!(all_results.any(|result| result.is_called_exact), "no import was called exact");
}

fn compare_with_route53(seed: u64, layout: Layout) -> Comparison {
    let mut zone: Value = serde_json::from_str(&record_sets_json(&[])).unwrap();
    let records = zone["ResourceRecordSets"].as_array_mut().unwrap();
    let mut families = Vec::new();
    for record_type in ["A", "AAAA"] {
        let mut generator = Generator { layout, ..Generator::new(record_type, seed) };
        let routing = generator.route53(&mut SeededRng::new(seed), 0, Policies::All);
        add_route53_records("play", record_type, &routing, records);
        families.push((generator, routing));
    }
    if layout == Layout::Cnames {
        link_by_cname(records);
    }

    let zone = zone.to_string();
    let config = json!({ "Type": "TCP", "Port": CHECK_PORT, "RequestInterval": 10 });
    let checks = json!({ "HealthChecks": [{ "Id": "c", "HealthCheckConfig": config }] }).to_string();
    compare_with_source(ImportFormat::Route53, &[("z.json", &zone), ("checks.json", &checks)], &families)
}

#[test]
fn generated_route53_records_keep_their_answers_or_get_a_warning() {
    assert_mostly_exact(|seed| compare_with_route53(seed, Layout::Aliases));
}

#[test]
fn generated_route53_records_that_share_machines_keep_their_answers_or_get_a_warning() {
    assert_mostly_exact(|seed| compare_with_route53(seed, Layout::SharedMachines));
}

#[test]
fn generated_route53_cnames_keep_their_answers_or_get_a_warning() {
    assert_mostly_exact(|seed| compare_with_route53(seed, Layout::Cnames));
}

#[test]
fn generated_lua_records_keep_their_answers_or_get_a_warning() {
    assert_mostly_exact(|seed| {
        let mut zone = String::from("$TTL 60\n@ SOA ns.example.net. h 1 1h 1h 1w 1h\n@ NS ns.example.net.\n");
        let mut families = Vec::new();
        for record_type in ["A", "AAAA"] {
            let mut generator = Generator::new(record_type, seed);
            let routing = generator.lua(&mut SeededRng::new(seed));
            zone += &format!("play LUA {record_type} {}\n", format_lua(&routing));
            families.push((generator, routing));
        }
        compare_with_source(ImportFormat::Pdns, &[("example.com.zone", zone.as_str())], &families)
    });
}
