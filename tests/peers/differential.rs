//! Compares answers to random questions about random zones with NSD, Knot and BIND: they are the same, or a licence explains the
//! difference. `STEERDNS_DIFFERENTIAL_ROUNDS` and `STEERDNS_DIFFERENTIAL_SEED` set the length and the seed; `STEERDNS_DIFFERENTIAL_FIRST`
//! skips rounds.

#![allow(unreachable_pub)]
// Nothing is reachable from a test binary.
// It asks the clock for what the core is told, and what is not there fails it.

mod chain;
mod compare;
mod facts;
mod faults;
mod licences;
mod plot;
mod sabotage;
mod worlds;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::support::ask::{Question, at};
use crate::support::dice::Dice;
use crate::support::message::Said;
use crate::support::peers::{Peer, Program, ZoneText};
use compare::{Case, compare};
use facts::Facts;
use faults::{FAULTS, Fault};
use licences::LICENCES;
use sabotage::SABOTAGES;
use steerdns::dns::wire::name::Name;
use steerdns::places::geo::location_table::LocationTable;
use steerdns::serving::answer::respond::respond;
use steerdns::serving::answer::worker::{ReplyAction, Transport, Worker};
use steerdns::serving::plan::Plan;
use steerdns::serving::plan::input::{AuthoritySettings, PlanInput, ZoneInput};
use steerdns::serving::publisher::Publisher;
use steerdns::serving::snapshot::Snapshot;
use worlds::World;

/// The number of worlds served at once.
const WORLDS: usize = 16;
/// The number of questions to each.
const QUESTIONS: usize = 400;
/// The number of rounds, each with new worlds.
const ROUNDS: u64 = 4;
/// The number of rounds with `STEERDNS_LONG`: a million questions.
const ROUNDS_LONG: u64 = 160;
/// The most errors that are printed.
const SHOWN: usize = 12;
/// The other servers.
const PEERS: [Program; 3] = [Program::Nsd, Program::Knot, Program::Bind];

/// The worlds and their servers.
struct Arena {
    worlds: Vec<World>,
    facts: Facts,
    ours: Snapshot,
    peers: Vec<Peer>,
}

impl Arena {
    fn new(worlds: Vec<World>) -> Option<Arena> {
        let zones = |of: &dyn Fn(&World) -> bool| -> Vec<ZoneText> {
            worlds.iter().filter(|world| of(world)).flat_map(|world| world.zones.iter().cloned()).collect()
        };
        let peers = PEERS.map(|program| match program {
            Program::Bind => Peer::start(program, &zones(&World::is_for_bind)),
            _ => Peer::start(program, &zones(&|_| true)),
        });
        let peers: Option<Vec<Peer>> = peers.into_iter().collect();
        let parts = worlds.iter().flat_map(|world| world.parts.iter().cloned()).collect();
        Some(Arena { facts: Facts::new(&worlds), ours: snapshot(parts), peers: peers?, worlds })
    }

    fn random(seed: u64) -> Option<Arena> {
        let mut worlds: Vec<World> = Vec::new();
        for number in 0..WORLDS {
            let others = worlds.last().map_or(&[][..], |world| &world.names);
            let world = World::new(seed, number, others);
            worlds.push(world);
        }
        Arena::new(worlds)
    }

    /// Whether the peer has all zones that the answer involves.
    fn is_asked(&self, peer: &Peer, case: &Case<'_>, ours: &Said) -> bool {
        let lacks = |name: &Name| {
            let holds = |world: &&World| world.parts.iter().any(|part| name.is_within(&part.origin));
            self.worlds.iter().find(holds).is_some_and(|world| !world.is_for_bind())
        };
        let stream = Question { transport: Transport::Tcp, ..case.question.clone() };
        let whole = if ours.is("tc") { (case.ask_ours)(&stream) } else { ours.clone() };
        peer.program != Program::Bind || !chain::names_of(case, &whole, &whole).iter().any(lacks)
    }

    /// Compares our answer to one question with those of the peers.
    fn judge(&self, question: &Question, ask_ours: &dyn Fn(&Question) -> Said) -> Judged {
        let ours = ask_ours(question);
        let name = Name::parse(&question.name, None).unwrap();
        let verdicts = self.peers.iter().map(|peer| {
            let ask_theirs = |question: &Question| {
                let answer = peer.ask(&question.octets(), question.transport);
                Said::read(&answer).unwrap_or_else(|error| panic!("{:?}: {error}", peer.program))
            };
            let name = name.clone();
            let case = Case { question, name, facts: &self.facts, ask_ours, ask_theirs: &ask_theirs };
            // Knot 3.2 stops answering in about one of fifty rounds: then it is no longer asked. Other servers must answer.
            let is_silent = || {
                let silent = peer.silent.load(Ordering::Relaxed);
                assert!(
                    !silent || peer.program == Program::Knot,
                    "{:?} is silent: {question:?}",
                    peer.program
                );
                silent
            };
            if is_silent() || !self.is_asked(peer, &case, &ours) {
                return Verdict::NotAsked;
            }
            let theirs = ask_theirs(question);
            if is_silent() {
                return Verdict::NotAsked;
            }
            match compare(&case, &ours, &theirs) {
                Ok(licences) => Verdict::Agrees(licences),
                Err(_) if is_silent() => Verdict::NotAsked,
                Err(how) => {
                    let is = |fault: &Fault| (fault.is)(&case, &how.ours, &how.theirs);
                    let known = |fault: &&Fault| fault.program == peer.program && is(fault);
                    let told = format!("{:?}: {}\n    {theirs}", peer.program, how.what);
                    Verdict::Differs(FAULTS.iter().find(known).map(|fault| fault.name), told)
                }
            }
        });
        Judged { verdicts: verdicts.collect(), ours }
    }
}

/// A peer's answer compared with ours.
enum Verdict {
    /// The peer does not have the zones.
    NotAsked,
    /// The answers are equal, once these allowed differences are set aside.
    Agrees(Vec<&'static str>),
    /// Different: because of a known fault of the peer, if any, and how.
    Differs(Option<&'static str>, String),
}

/// The results for one question, by peer.
struct Judged {
    verdicts: Vec<Verdict>,
    ours: Said,
}

impl Judged {
    /// Agreement with one peer is enough, since peers may differ among themselves. If all have known faults, the question shows nothing.
    fn is_right(&self) -> bool {
        let agrees = |verdict: &Verdict| matches!(verdict, Verdict::Agrees(_));
        let known = |verdict: &Verdict| matches!(verdict, Verdict::Differs(Some(_), _) | Verdict::NotAsked);
        self.verdicts.iter().any(agrees) || self.verdicts.iter().all(known)
    }

    /// Whether a peer differs without a known fault.
    fn is_open(&self) -> bool {
        self.verdicts.iter().any(|verdict| matches!(verdict, Verdict::Differs(None, _)))
    }
}

/// The counts of a run.
#[derive(Default)]
struct Tally {
    asked: usize,
    /// The uses of licences and faults, by peer.
    used: BTreeMap<&'static str, [usize; PEERS.len()]>,
    /// How often we agree with which peers.
    agreed: BTreeMap<[bool; PEERS.len()], usize>,
    wrong: Vec<String>,
    /// Cases in which one peer agrees and another differs without a known fault.
    open: Vec<String>,
}

impl Tally {
    fn count(&mut self, judged: &Judged, question: &Question, round: u64) {
        self.asked += 1;
        let mut right = [false; PEERS.len()];
        for (peer, verdict) in judged.verdicts.iter().enumerate() {
            right[peer] = matches!(verdict, Verdict::Agrees(_));
            let names = match verdict {
                Verdict::NotAsked => &[],
                Verdict::Agrees(licences) => &licences[..],
                Verdict::Differs(fault, _) => fault.as_slice(),
            };
            for name in names {
                self.used.entry(name).or_default()[peer] += 1;
            }
        }
        *self.agreed.entry(right).or_default() += 1;
        if judged.is_right() && !judged.is_open() {
            return;
        }
        let mut told = format!("round {round}: {question:?}\n    ours {}", judged.ours);
        for verdict in &judged.verdicts {
            if let Verdict::Differs(_, how) = verdict {
                told += &format!("\n  {how}");
            }
        }
        if judged.is_right() { self.open.push(told) } else { self.wrong.push(told) }
    }

    fn print(&self) {
        let reasons = LICENCES.iter().map(|licence| (licence.name, licence.why));
        let faults = FAULTS.iter().map(|fault| (fault.name, fault.why));
        let of = |counts: [usize; PEERS.len()]| counts.map(|count| format!("{count:7}")).concat();
        eprintln!("{}", PEERS.map(|program| format!("{:>7}", format!("{program:?}"))).concat());
        for (name, why) in reasons.chain(faults) {
            eprintln!("{}  {name}: {why}", of(self.used.get(name).copied().unwrap_or_default()));
        }
        for (right, count) in &self.agreed {
            let with = PEERS.iter().zip(right).filter_map(|(program, right)| right.then_some(program));
            eprintln!("{count:7} answers of {} agree with {:?}", self.asked, with.collect::<Vec<_>>());
        }
        eprintln!("{:7} times one of them differs by no known fault", self.open.len());
    }
}

fn snapshot(zones: Vec<ZoneInput>) -> Snapshot {
    let settings = AuthoritySettings { payload_max: 1232, ..AuthoritySettings::default() };
    let plan = Plan::new(PlanInput { zones, settings, ..PlanInput::default() }, &LocationTable::new_empty())
        .unwrap();
    let now = Instant::now();
    Publisher::new(Arc::new(plan), &[], now).publish(now).0.unwrap()
}

fn ask(snapshot: &Snapshot, question: &Question) -> Said {
    let query = question.octets();
    let mut buf = vec![0xaa; 65_535];
    buf[..query.len()].copy_from_slice(&query);
    let worker = &mut Worker::default();
    let now = Instant::now();
    match respond(snapshot, worker, at(now), &mut buf, query.len(), question.peer, question.transport) {
        ReplyAction::Send(len, _) => {
            Said::read(&buf[..len]).unwrap_or_else(|error| panic!("{question:?}: {error}"))
        }
        reply => panic!("no answer but {reply:?}"),
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |value| value.parse().unwrap())
}

#[test]
fn answers_are_those_of_nsd_knot_and_bind() {
    let seed = setting("STEERDNS_DIFFERENTIAL_SEED", 1);
    let mut tally = Tally::default();
    let rounds = if std::env::var_os("STEERDNS_LONG").is_some() { ROUNDS_LONG } else { ROUNDS };
    let first = setting("STEERDNS_DIFFERENTIAL_FIRST", 0);
    for round in first..first + setting("STEERDNS_DIFFERENTIAL_ROUNDS", rounds) {
        let Some(arena) = Arena::random(seed * 1000 + round) else { return };
        let dice = &mut Dice::new(seed ^ round << 32);
        for world in &arena.worlds {
            for _ in 0..QUESTIONS {
                let question = world.question(dice);
                let judged = arena.judge(&question, &|question| ask(&arena.ours, question));
                tally.count(&judged, &question, round);
            }
        }
    }
    tally.print();
    let shown = |told: &[String]| told.iter().take(SHOWN).cloned().collect::<Vec<_>>().join("\n\n");
    let Tally { wrong, open, .. } = &tally;
    assert!(wrong.is_empty(), "{} answers agree with none:\n{}", wrong.len(), shown(wrong));
    assert!(open.is_empty(), "{} times a peer differs for no known reason:\n{}", open.len(), shown(open));
}

/// Tests the generator and the comparison: every deliberately broken rule is found.
#[test]
fn every_broken_rule_is_found() {
    let Some(arena) = Arena::random(0) else { return };
    let questions: Vec<Question> = {
        let dice = &mut Dice::new(0);
        let of = |world: &World| (0..QUESTIONS).map(|_| world.question(dice)).collect::<Vec<_>>();
        arena.worlds.iter().flat_map(of).collect()
    };
    let parts = || arena.worlds.iter().flat_map(|world| world.parts.iter().cloned()).collect::<Vec<_>>();
    let honest = |question: &Question| ask(&arena.ours, question);
    let mistaken = questions.iter().find(|question| !arena.judge(question, &honest).is_right());
    assert!(mistaken.is_none(), "something is found where no rule is broken: {mistaken:?}");
    let mut missed = Vec::new();
    for sabotage in SABOTAGES {
        let mut parts = parts();
        (sabotage.records)(&arena.facts, &mut parts);
        let spoiled = snapshot(parts);
        let ask_spoiled = |question: &Question| {
            let mut said = ask(&spoiled, question);
            (sabotage.view)(&arena.facts, question, &mut said);
            said
        };
        match questions.iter().position(|question| !arena.judge(question, &ask_spoiled).is_right()) {
            Some(at) => eprintln!("found by question {:5}: {}", at + 1, sabotage.name),
            None => missed.push(sabotage.name),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:#?}");
}

/// Every record type is parsed like the peers parse it, to the octet.
#[test]
fn all_types_are_read_as_nsd_knot_and_bind_read_them() {
    let zones = vec![ZoneText {
        origin: "types.test.".into(),
        text: include_str!("../data/zones/types.zone").into(),
    }];
    let world = World::of(zones, Vec::new());
    let Some(arena) = Arena::new(vec![world]) else { return };
    let mut tally = Tally::default();
    let world = &arena.worlds[0];
    for record in &world.parts[0].records {
        let mut question = Question::new(&record.owner.to_string(), "A");
        question.qtype = record.rtype;
        question.edns = Some(1232);
        tally.count(&arena.judge(&question, &|question| ask(&arena.ours, question)), &question, 0);
    }
    assert!(tally.asked > 75, "{}", tally.asked);
    assert!(
        tally.wrong.is_empty() && tally.open.is_empty(),
        "{}\n{}",
        tally.wrong.join("\n\n"),
        tally.open.join("\n\n")
    );
}
