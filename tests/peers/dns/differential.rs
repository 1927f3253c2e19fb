//! Compares answers to random queries about random zones with those of NSD, Knot and BIND. They must be
//! equal, apart from allowed differences. `STEERDNS_DIFFERENTIAL_ROUNDS` and `STEERDNS_DIFFERENTIAL_SEED` set
//! the length and the seed; `STEERDNS_DIFFERENTIAL_FIRST` skips rounds.

#![allow(unreachable_pub)]
// No item of a test binary is reachable from outside. The test reads the clock to pass the time to the core,
// and fails if something is missing.

mod allowed_differences;
mod chain;
mod compare;
mod generator;
mod mutants;
mod peer_bugs;
mod zone_generator;
mod zone_model;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::support::dns_client::{TestQuery, test_now};
use crate::support::message::ParsedMessage;
use crate::support::peers::{PeerKind, PeerServer, ZoneText};
use crate::support::seeded_rng::SeededRng;
use allowed_differences::ALLOWED_DIFFERENCES;
use compare::{ComparisonCase, compare_responses};
use generator::ZoneSet;
use mutants::MUTANTS;
use peer_bugs::{PEER_BUGS, PeerBug};
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::input::{AuthoritySettings, PlanInput, ZoneInput};
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::geo::location_table::LocationTable;
use zone_model::ZoneModel;

/// The number of zone sets served at once.
const ZONE_SETS: usize = 16;
/// The number of queries per zone set.
const QUERIES_PER_SET: usize = 400;
/// The number of rounds, each with new zone sets.
const ROUNDS: u64 = 4;
/// The number of rounds with `STEERDNS_LONG`: a million queries.
const ROUNDS_LONG: u64 = 160;
/// The maximum number of errors to print.
const MAX_PRINTED_ERRORS: usize = 12;
/// The reference servers.
const PEERS: [PeerKind; 3] = [PeerKind::Nsd, PeerKind::Knot, PeerKind::Bind];

/// Zone sets, and the servers that serve them.
struct DifferentialFixture {
    zone_sets: Vec<ZoneSet>,
    model: ZoneModel,
    ours: Snapshot,
    peers: Vec<PeerServer>,
}

impl DifferentialFixture {
    /// Loads `zone_sets` into steerdns and all peers. Returns `None` if a peer is not installed.
    fn new(zone_sets: Vec<ZoneSet>) -> Option<DifferentialFixture> {
        let zones = |include: &dyn Fn(&ZoneSet) -> bool| -> Vec<ZoneText> {
            zone_sets
                .iter()
                .filter(|zone_set| include(zone_set))
                .flat_map(|zone_set| zone_set.zones.iter().cloned())
                .collect()
        };
        let peers = PEERS.map(|program| match program {
            PeerKind::Bind => PeerServer::start(program, &zones(&ZoneSet::is_loadable_by_bind)),
            _ => PeerServer::start(program, &zones(&|_| true)),
        });
        let peers: Option<Vec<PeerServer>> = peers.into_iter().collect();
        let parts = zone_sets.iter().flat_map(|zone_set| zone_set.parts.iter().cloned()).collect();
        Some(DifferentialFixture {
            model: ZoneModel::new(&zone_sets),
            ours: build_snapshot(parts),
            peers: peers?,
            zone_sets,
        })
    }

    fn from_seed(seed: u64) -> Option<DifferentialFixture> {
        let mut zone_sets: Vec<ZoneSet> = Vec::new();
        for number in 0..ZONE_SETS {
            let others = zone_sets.last().map_or(&[][..], |zone_set| &zone_set.names);
            let zone_set = ZoneSet::generate(seed, number, others);
            zone_sets.push(zone_set);
        }
        DifferentialFixture::new(zone_sets)
    }

    /// Returns whether `peer` has all zones that the answer involves.
    fn has_zones_for(&self, peer: &PeerServer, case: &ComparisonCase<'_>, ours: &ParsedMessage) -> bool {
        let lacks = |name: &Name| {
            let contains_name =
                |zone_set: &&ZoneSet| zone_set.parts.iter().any(|part| name.is_within(&part.origin));
            self.zone_sets.iter().find(contains_name).is_some_and(|zone_set| !zone_set.is_loadable_by_bind())
        };
        let tcp_query = TestQuery { transport: Transport::Tcp, ..case.question.clone() };
        let full = if ours.has_flag("tc") { (case.query_ours)(&tcp_query) } else { ours.clone() };
        peer.kind != PeerKind::Bind || !chain::chain_names(case, &full, &full).iter().any(lacks)
    }

    /// Compares our answer to `question` with the answer of each peer.
    fn compare_with_peers(
        &self,
        question: &TestQuery,
        query_ours: &dyn Fn(&TestQuery) -> ParsedMessage,
    ) -> QueryComparison {
        let ours = query_ours(question);
        let name = Name::parse(&question.name, None).unwrap();
        let comparisons = self.peers.iter().map(|peer| {
            let query_theirs = |question: &TestQuery| {
                let answer = peer.query(&question.to_bytes(), question.transport);
                ParsedMessage::parse(&answer).unwrap_or_else(|error| panic!("{:?}: {error}", peer.kind))
            };
            let name = name.clone();
            let case = ComparisonCase {
                question,
                name,
                model: &self.model,
                query_ours,
                query_theirs: &query_theirs,
            };
            // Knot 3.2 stops responding in about one round in fifty and is then skipped. Other servers must
            // respond.
            let is_silent = || {
                let silent = peer.has_timed_out.load(Ordering::Relaxed);
                assert!(
                    !silent || peer.kind == PeerKind::Knot,
                    "{:?} did not respond to {question:?}",
                    peer.kind
                );
                silent
            };
            if is_silent() || !self.has_zones_for(peer, &case, &ours) {
                return PeerComparison::Skipped;
            }
            let theirs = query_theirs(question);
            if is_silent() {
                return PeerComparison::Skipped;
            }
            match compare_responses(&case, &ours, &theirs) {
                Ok(allowed) => PeerComparison::Agrees(allowed),
                Err(_) if is_silent() => PeerComparison::Skipped,
                Err(difference) => {
                    let matches_bug =
                        |bug: &PeerBug| (bug.applies)(&case, &difference.ours, &difference.theirs);
                    let known = |bug: &&PeerBug| bug.program == peer.kind && matches_bug(bug);
                    let message = format!("{:?}: {}\n    {theirs}", peer.kind, difference.description);
                    PeerComparison::Differs(PEER_BUGS.iter().find(known).map(|bug| bug.name), message)
                }
            }
        });
        QueryComparison { comparisons: comparisons.collect(), ours }
    }
}

/// The result of comparing one peer's answer with ours.
enum PeerComparison {
    /// The peer does not have the zones.
    Skipped,
    /// The answers are equal apart from these allowed differences.
    Agrees(Vec<&'static str>),
    /// The answers differ. Holds the known peer bug that explains it, if any, and a description.
    Differs(Option<&'static str>, String),
}

/// The comparison with each peer for one query.
struct QueryComparison {
    comparisons: Vec<PeerComparison>,
    ours: ParsedMessage,
}

impl QueryComparison {
    /// Returns whether our answer is acceptable. Agreement with one peer is enough, since peers may differ
    /// among themselves. A query for which all peers have known bugs proves nothing, and passes.
    fn is_acceptable(&self) -> bool {
        let agrees = |comparison: &PeerComparison| matches!(comparison, PeerComparison::Agrees(_));
        let known = |comparison: &PeerComparison| {
            matches!(comparison, PeerComparison::Differs(Some(_), _) | PeerComparison::Skipped)
        };
        self.comparisons.iter().any(agrees) || self.comparisons.iter().all(known)
    }

    /// Returns whether a peer differs without a known bug.
    fn has_unexplained_difference(&self) -> bool {
        self.comparisons.iter().any(|comparison| matches!(comparison, PeerComparison::Differs(None, _)))
    }
}

/// The statistics of a run.
#[derive(Default)]
struct ComparisonStats {
    queries: usize,
    /// How often each allowed difference and known bug applied, per peer.
    used: BTreeMap<&'static str, [usize; PEERS.len()]>,
    /// The number of answers per combination of agreeing peers.
    agreed: BTreeMap<[bool; PEERS.len()], usize>,
    wrong: Vec<String>,
    /// Cases in which one peer agrees and another differs without a known bug.
    unexplained: Vec<String>,
}

impl ComparisonStats {
    fn record(&mut self, result: &QueryComparison, question: &TestQuery, round: u64) {
        self.queries += 1;
        let mut agrees = [false; PEERS.len()];
        for (peer, comparison) in result.comparisons.iter().enumerate() {
            agrees[peer] = matches!(comparison, PeerComparison::Agrees(_));
            let names = match comparison {
                PeerComparison::Skipped => &[],
                PeerComparison::Agrees(allowed) => &allowed[..],
                PeerComparison::Differs(bug, _) => bug.as_slice(),
            };
            for name in names {
                self.used.entry(name).or_default()[peer] += 1;
            }
        }
        *self.agreed.entry(agrees).or_default() += 1;
        if result.is_acceptable() && !result.has_unexplained_difference() {
            return;
        }
        let mut message = format!("round {round}: {question:?}\n    ours {}", result.ours);
        for comparison in &result.comparisons {
            if let PeerComparison::Differs(_, difference) = comparison {
                message += &format!("\n  {difference}");
            }
        }
        if result.is_acceptable() { self.unexplained.push(message) } else { self.wrong.push(message) }
    }

    fn print_summary(&self) {
        let reasons = ALLOWED_DIFFERENCES
            .iter()
            .map(|allowed_difference| (allowed_difference.name, allowed_difference.reason));
        let bugs = PEER_BUGS.iter().map(|bug| (bug.name, bug.reason));
        let format_counts = |counts: [usize; PEERS.len()]| counts.map(|count| format!("{count:7}")).concat();
        eprintln!("{}", PEERS.map(|program| format!("{:>7}", format!("{program:?}"))).concat());
        for (name, reason) in reasons.chain(bugs) {
            eprintln!(
                "{}  {name}: {reason}",
                format_counts(self.used.get(name).copied().unwrap_or_default())
            );
        }
        for (agrees, count) in &self.agreed {
            let agreeing = PEERS.iter().zip(agrees).filter_map(|(program, agrees)| agrees.then_some(program));
            eprintln!("{count:7} answers of {} agree with {:?}", self.queries, agreeing.collect::<Vec<_>>());
        }
        eprintln!("{:7} peer answers differ without a known bug", self.unexplained.len());
    }
}

fn build_snapshot(zones: Vec<ZoneInput>) -> Snapshot {
    let settings = AuthoritySettings { payload_max: 1232, ..AuthoritySettings::default() };
    let plan = Plan::new(PlanInput { zones, settings, ..PlanInput::default() }, &LocationTable::new_empty())
        .unwrap();
    let now = Instant::now();
    Publisher::new(Arc::new(plan), &[], now).publish(now).0.unwrap()
}

/// Answers `question` from `snapshot` in process, and parses the response.
fn query_snapshot(snapshot: &Snapshot, question: &TestQuery) -> ParsedMessage {
    let query = question.to_bytes();
    let mut buf = vec![0xaa; 65_535];
    buf[..query.len()].copy_from_slice(&query);
    let worker = &mut Worker::default();
    let now = Instant::now();
    match respond(snapshot, worker, test_now(now), &mut buf, query.len(), question.peer, question.transport) {
        ReplyAction::Send(len, _) => {
            ParsedMessage::parse(&buf[..len]).unwrap_or_else(|error| panic!("{question:?}: {error}"))
        }
        reply => panic!("expected a response, got {reply:?}"),
    }
}

/// Returns the number in the environment variable `name`, or `default` if it is not set.
fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |value| value.parse().unwrap())
}

#[test]
fn answers_match_nsd_knot_and_bind() {
    let seed = env_number("STEERDNS_DIFFERENTIAL_SEED", 1);
    let mut stats = ComparisonStats::default();
    let rounds = if std::env::var_os("STEERDNS_LONG").is_some() { ROUNDS_LONG } else { ROUNDS };
    let first = env_number("STEERDNS_DIFFERENTIAL_FIRST", 0);
    for round in first..first + env_number("STEERDNS_DIFFERENTIAL_ROUNDS", rounds) {
        let Some(fixture) = DifferentialFixture::from_seed(seed * 1000 + round) else { return };
        let rng = &mut SeededRng::new(seed ^ round << 32);
        for zone_set in &fixture.zone_sets {
            for _ in 0..QUERIES_PER_SET {
                let question = zone_set.random_query(rng);
                let result = fixture
                    .compare_with_peers(&question, &|question| query_snapshot(&fixture.ours, question));
                stats.record(&result, &question, round);
            }
        }
    }
    stats.print_summary();
    let format_errors = |messages: &[String]| {
        messages.iter().take(MAX_PRINTED_ERRORS).cloned().collect::<Vec<_>>().join("\n\n")
    };
    let ComparisonStats { wrong, unexplained, .. } = &stats;
    assert!(wrong.is_empty(), "{} answers match no peer:\n{}", wrong.len(), format_errors(wrong));
    assert!(
        unexplained.is_empty(),
        "{} peer answers differ for no known reason:\n{}",
        unexplained.len(),
        format_errors(unexplained)
    );
}

/// Tests the generator and the comparison: every deliberately broken rule must be detected.
#[test]
fn every_mutant_is_detected_by_the_comparison() {
    let Some(fixture) = DifferentialFixture::from_seed(0) else { return };
    let questions: Vec<TestQuery> = {
        let rng = &mut SeededRng::new(0);
        let generate_queries =
            |zone_set: &ZoneSet| (0..QUERIES_PER_SET).map(|_| zone_set.random_query(rng)).collect::<Vec<_>>();
        fixture.zone_sets.iter().flat_map(generate_queries).collect()
    };
    let parts =
        || fixture.zone_sets.iter().flat_map(|zone_set| zone_set.parts.iter().cloned()).collect::<Vec<_>>();
    let query_original = |question: &TestQuery| query_snapshot(&fixture.ours, question);
    let false_positive = questions
        .iter()
        .find(|question| !fixture.compare_with_peers(question, &query_original).is_acceptable());
    assert!(false_positive.is_none(), "false positive without a mutant: {false_positive:?}");
    let mut missed = Vec::new();
    for mutant in MUTANTS {
        let mut parts = parts();
        (mutant.mutate_records)(&fixture.model, &mut parts);
        let mutated = build_snapshot(parts);
        let query_mutant = |question: &TestQuery| {
            let mut response = query_snapshot(&mutated, question);
            (mutant.mutate_response)(&fixture.model, question, &mut response);
            response
        };
        match questions
            .iter()
            .position(|question| !fixture.compare_with_peers(question, &query_mutant).is_acceptable())
        {
            Some(index) => eprintln!("detected by query {:5}: {}", index + 1, mutant.name),
            None => missed.push(mutant.name),
        }
    }
    assert!(missed.is_empty(), "undetected mutants: {missed:#?}");
}

/// Every record type parses to the same bytes as in the peers.
#[test]
fn all_record_types_parse_as_in_nsd_knot_and_bind() {
    let zones = vec![ZoneText {
        origin: "types.test.".into(),
        text: include_str!("../../data/zones/types.zone").into(),
    }];
    let zone_set = ZoneSet::from_zone_files(zones, Vec::new());
    let Some(fixture) = DifferentialFixture::new(vec![zone_set]) else { return };
    let mut stats = ComparisonStats::default();
    let zone_set = &fixture.zone_sets[0];
    for record in &zone_set.parts[0].records {
        let mut question = TestQuery::new(&record.owner.to_string(), "A");
        question.qtype = record.rtype;
        question.edns = Some(1232);
        stats.record(
            &fixture.compare_with_peers(&question, &|question| query_snapshot(&fixture.ours, question)),
            &question,
            0,
        );
    }
    assert!(stats.queries > 75, "{}", stats.queries);
    assert!(
        stats.wrong.is_empty() && stats.unexplained.is_empty(),
        "{}\n{}",
        stats.wrong.join("\n\n"),
        stats.unexplained.join("\n\n")
    );
}
