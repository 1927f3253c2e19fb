//! Tests caching resolvers between viewers and steerdns. A viewer must get what steerdns would answer it now,
//! or did up to one TTL ago.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::env;
use std::net::UdpSocket;
use std::thread;
use std::time::{Duration, Instant};

use super::{CDN_ZONE, CdnFixture, SERVICE_NAME, TTL};
use crate::daemons::{DnsDaemon, StubZones};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::{connect_udp, udp_exchange};

const ORIGIN: &str = "live.example.com.";
/// The names in the steerdns zone that a CNAME chain may include.
const OWNERS: [&str; 3] =
    [SERVICE_NAME, "fra.watch.steerdns.live.example.com.", "sin.watch.steerdns.live.example.com."];
const TYPES: [&str; 3] = ["A", "AAAA", "HTTPS"];
/// The number of subnets in each of Singapore and Germany.
const SUBNETS_PER_COUNTRY: usize = 8;
/// Resolvers count whole seconds.
const TTL_ROUNDING: Duration = Duration::from_secs(1);
/// How often the authoritative answers are refreshed, and the pause between viewer queries.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_millis(2);

/// An RRset, with each record as its type and data. An HTTPS record is split into tokens, because the address
/// hints of the two families change independently.
type RecordSet = BTreeSet<String>;
/// The client subnet (`None` for a resolver that sends none), owner name and type of a query.
type QueryKey = (Option<String>, &'static str, &'static str);

/// The answers that steerdns gave to each query, and when each first appeared.
struct AnswerHistory {
    server: UdpSocket,
    answers: HashMap<QueryKey, Vec<(Instant, RecordSet)>>,
    refreshed_at: Instant,
}

/// A resolver under test and its query statistics.
struct CachingResolver {
    name: &'static str,
    daemon: DnsDaemon,
    sends_subnets: bool,
    queries: usize,
    /// The number of answers with a decremented TTL.
    from_cache: usize,
    /// The number of answers per CNAME target.
    targets: BTreeMap<String, usize>,
}

/// The viewers, their resolvers, and the answers that they may receive.
struct ViewerSimulation {
    viewers: Vec<String>,
    resolvers: Vec<CachingResolver>,
    history: AnswerHistory,
    rng: SeededRng,
}

/// Builds an EDNS query, with `viewer` as the client subnet if it is given.
fn build_query(viewer: Option<&str>, owner: &str, qtype: &str) -> TestQuery {
    let query = TestQuery { edns: Some(1232), ..TestQuery::new(owner, qtype) };
    match viewer {
        Some(viewer) => query.with_subnet(viewer),
        None => query,
    }
}

/// Returns the records of `owner` in the answer section.
fn extract_records(answer: &TestResponse, owner: &str) -> RecordSet {
    let lines = answer.answers();
    let own = lines.iter().filter_map(|line| line.strip_prefix(owner)?.strip_prefix(' ')?.split_once(' '));
    let tokenize = |(_ttl, record): (&str, &str)| match record.starts_with("HTTPS") {
        true => record.split([' ', ',']).map(str::to_owned).collect(),
        false => vec![record.to_owned()],
    };
    own.flat_map(tokenize).collect()
}

impl AnswerHistory {
    fn new(fixture: &CdnFixture, viewers: &[String]) -> AnswerHistory {
        let subnets = viewers.iter().cloned().map(Some).chain([None]);
        let entries = subnets.flat_map(|viewer| {
            let each = OWNERS.iter().flat_map(|owner| TYPES.map(|qtype| (*owner, qtype)));
            each.map(move |(owner, qtype)| ((viewer.clone(), owner, qtype), Vec::new()))
        });
        let server = connect_udp(fixture.server.addresses[0]);
        let mut history = AnswerHistory { server, answers: entries.collect(), refreshed_at: Instant::now() };
        history.refresh();
        history
    }

    /// Sends every query directly to steerdns, and records the answers that changed.
    fn refresh(&mut self) {
        for ((viewer, owner, qtype), changes) in &mut self.answers {
            let response =
                udp_exchange(&self.server, &build_query(viewer.as_deref(), owner, qtype).to_bytes());
            let records = extract_records(&TestResponse::parse(&response.unwrap(), None), owner);
            if changes.last().is_none_or(|(_, last)| *last != records) {
                changes.push((Instant::now(), records));
            }
        }
        self.refreshed_at = Instant::now();
    }

    /// Formats the answers that steerdns gave to `viewer`, with the age of each change.
    fn format_history(&self, viewer: Option<&str>, qtype: &'static str) -> String {
        let format_owner = |owner| {
            let changes = &self.answers[&(viewer.map(Into::into), owner, qtype)];
            let changes: Vec<_> = changes.iter().map(|(time, records)| (time.elapsed(), records)).collect();
            format!("{owner} {qtype} was {changes:?}\n")
        };
        OWNERS.map(format_owner).concat()
    }

    /// Returns whether steerdns has served each of `records` since `since`. If `records` is empty, returns
    /// whether it has served an empty answer.
    fn was_served(&self, key: &QueryKey, records: &RecordSet, since: Instant) -> bool {
        let changes = &self.answers[key];
        let ends = changes.iter().skip(1).map(|(next, _)| Some(*next)).chain([None]);
        let recent = changes.iter().zip(ends).filter(|(_, end)| end.is_none_or(|end| end > since));
        let mut recent = recent.map(|((_, records), _)| records);
        match records.is_empty() {
            true => recent.any(RecordSet::is_empty),
            false => records.is_subset(&recent.flatten().cloned().collect()),
        }
    }
}

/// Follows the CNAME chain in `answer`, and checks each RRset against what was served to `viewer` since
/// `since`. The error is the first RRset that is wrong for this viewer.
fn check_chain(
    history: &AnswerHistory,
    cdn_nameserver: &DnsDaemon,
    viewer: Option<&str>,
    qtype: &'static str,
    answer: &TestResponse,
    since: Instant,
) -> Result<(), String> {
    let mut owner = SERVICE_NAME.to_owned();
    loop {
        let actual = extract_records(answer, &owner);
        let is_correct = match OWNERS.iter().find(|own| **own == owner) {
            Some(own) => history.was_served(&(viewer.map(Into::into), own, qtype), &actual, since),
            // The CDNs give all clients the same answer.
            None => {
                owner.ends_with(CDN_ZONE)
                    && actual
                        == extract_records(&cdn_nameserver.query(&TestQuery::new(&owner, qtype)), &owner)
            }
        };
        if !is_correct {
            return Err(format!("{owner} {actual:?}"));
        }
        match actual.iter().find_map(|record| record.strip_prefix("CNAME ")) {
            Some(target) => owner = target.to_owned(),
            None => return Ok(()),
        }
    }
}

/// Starts each installed resolver twice: with and without EDNS Client Subnet.
fn start_resolvers(fixture: &CdnFixture) -> Vec<CachingResolver> {
    let zones: &StubZones<'_> = &[(ORIGIN, fixture.server.addresses[0]), (CDN_ZONE, fixture.nameserver.addr)];
    let started = [
        ("unbound", DnsDaemon::start_unbound(zones, None), false),
        ("unbound with client subnets", DnsDaemon::start_unbound(zones, Some("127.0.0.1")), true),
        ("PowerDNS Recursor", DnsDaemon::start_recursor(zones, None), false),
        ("PowerDNS Recursor with client subnets", DnsDaemon::start_recursor(zones, Some(ORIGIN)), true),
    ];
    let resolver = |(name, daemon, sends_subnets): (_, Option<DnsDaemon>, _)| {
        Some(CachingResolver {
            name,
            daemon: daemon?,
            sends_subnets,
            queries: 0,
            from_cache: 0,
            targets: BTreeMap::new(),
        })
    };
    started.into_iter().filter_map(resolver).collect()
}

impl ViewerSimulation {
    /// Sends queries from random viewers for `seconds`.
    fn run_queries(&mut self, seconds: u64, fixture: &CdnFixture) {
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(seconds) {
            if self.history.refreshed_at.elapsed() > REFRESH_INTERVAL {
                self.history.refresh();
            }
            self.query_and_check(fixture);
            thread::sleep(PAUSE);
        }
    }

    /// Sends one query from a random viewer to a random resolver. Panics if the answer is wrong for that
    /// viewer.
    fn query_and_check(&mut self, fixture: &CdnFixture) {
        let (index, viewer) =
            (self.rng.next_below(self.resolvers.len()), self.rng.next_below(self.viewers.len()));
        let (resolver, qtype) = (&mut self.resolvers[index], TYPES[self.rng.next_below(TYPES.len())]);
        let viewer = resolver.sends_subnets.then_some(&*self.viewers[viewer]);
        let since = Instant::now() - TTL - TTL_ROUNDING;
        let answer = resolver.daemon.query(&build_query(viewer, SERVICE_NAME, qtype));
        let check = |history: &AnswerHistory| {
            check_chain(history, &fixture.nameserver, viewer, qtype, &answer, since)
        };
        if check(&self.history).is_err() {
            // The authoritative answer may have changed since the last refresh.
            self.history.refresh();
        }
        if let Err(error) = check(&self.history) {
            let history_text = self.history.format_history(viewer, qtype);
            panic!("{} to {viewer:?}: {error} in {:#?}\n{history_text}", resolver.name, answer.answers());
        }
        resolver.count_answer(&answer);
    }
}

/// RFC 7871 §7.3.1: an answer for one network must not reach another one outside its scope.
#[test]
fn resolvers_never_serve_a_cached_answer_outside_its_scope() {
    let Some(mut fixture) = CdnFixture::start() else { return };
    let seed = env::var("STEERDNS_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let viewers: Vec<String> = (0..SUBNETS_PER_COUNTRY)
        .flat_map(|index| [0, 16].map(|country| format!("11.{country}.{index}.0/24")))
        .collect();
    let history = AnswerHistory::new(&fixture, &viewers);
    let mut simulation = ViewerSimulation {
        viewers,
        resolvers: start_resolvers(&fixture),
        history,
        rng: SeededRng::new(seed),
    };
    simulation.run_queries(2, &fixture);
    // Longer than failure detection plus one TTL.
    fixture.fra.close();
    simulation.run_queries(6, &fixture);
    fixture.fra.open();
    // Make one change at a time, so that no refresh misses one.
    simulation.run_queries(3, &fixture);
    fixture.cdn_a.close();
    simulation.run_queries(6, &fixture);
    for CachingResolver { name, sends_subnets, queries, from_cache, targets, .. } in &simulation.resolvers {
        println!("{name}: {queries} answers, {from_cache} from the cache; CNAME targets {targets:?}");
        assert!(*from_cache > 0, "{name} never answered from its cache");
        assert!(!sends_subnets || targets.len() == 4, "{name} returned only the targets {targets:?}");
    }
}

impl CachingResolver {
    fn count_answer(&mut self, answer: &TestResponse) {
        self.queries += 1;
        let first = &answer.message.answers[0];
        self.from_cache += usize::from(u64::from(first.ttl) < TTL.as_secs());
        *self.targets.entry(first.data.to_string()).or_default() += 1;
    }
}
