//! Runs the real prober, and records each change of a verdict.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use steerdns::health::check::{CheckKind, HealthCheck};
use steerdns::health::scheduler::{ProbeList, ProbeListEntry};
use steerdns::health::target::{ProbeSpec, TargetKey};
use steerdns::health::target_status::TargetVerdict;
use steerdns::health::verdict::{ProbeResult, Verdict};
use steerdns::io::probe::runner::{DEFAULT_MAX_IN_FLIGHT, ProberMessage, run_prober};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};

/// A check with the defaults of clusters.toml.
pub(crate) fn check(key: &str, kind: CheckKind) -> Arc<HealthCheck> {
    Arc::new(HealthCheck::new(key, kind, 1))
}

/// A prober at work.
#[derive(Debug)]
pub(crate) struct Watch {
    held: Arc<Mutex<Held>>,
    /// The prober's threads, which end with it.
    _threads: Runtime,
    _lists: watch::Sender<Arc<ProbeList>>,
}

#[derive(Debug)]
struct Held {
    known: Vec<TargetVerdict>,
    turns: Vec<Turn>,
    /// The last outcome of each target.
    last: HashMap<usize, (Instant, ProbeResult)>,
}

/// Counts of a target's verdict changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transitions {
    /// Changes to suspect.
    pub(crate) suspect: u64,
    /// Changes to down.
    pub(crate) down: u64,
}

/// A verdict change.
#[derive(Clone, Debug)]
pub(crate) struct Turn {
    pub(crate) target: usize,
    pub(crate) at: Instant,
    pub(crate) to: Verdict,
    /// The last failure.
    pub(crate) cause: String,
}

impl Watch {
    /// Starts to probe these targets, which are numbered by position. Checks with the same key are the same.
    pub(crate) fn start(list: &[(Arc<HealthCheck>, SocketAddr)]) -> Watch {
        let now = Instant::now();
        let targets = list.iter().enumerate().map(|(n, (check, at))| {
            let node = n.to_string().into();
            let key = TargetKey { cluster: "c".into(), node, address: at.ip(), check: check.key.clone() };
            let aim = Arc::new(ProbeSpec { key, probe_addr: *at, check: check.clone(), named_host: None });
            ProbeListEntry { spec: aim, status: TargetVerdict::unknown(now), is_withdrawn: false }
        });
        let listed = ProbeList { targets: targets.collect(), ..ProbeList::default() };
        let known = vec![TargetVerdict::unknown(now); list.len()];
        let (lists, taken) = watch::channel(Arc::new(listed));
        let (tell, told) = mpsc::channel(4096);
        let held = Arc::new(Mutex::new(Held { known, turns: Vec::new(), last: HashMap::new() }));
        let threads =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        threads.spawn(run_prober(taken, watch::channel(None).1, tell, DEFAULT_MAX_IN_FLIGHT));
        threads.spawn(hear(told, held.clone()));
        Watch { held, _threads: threads, _lists: lists }
    }

    pub(crate) fn verdict(&self, target: usize) -> Verdict {
        self.held.lock().unwrap().known[target].tracker.verdict()
    }

    /// Whether a target is up and not suspect.
    pub(crate) fn up(&self, target: usize) -> bool {
        self.verdict(target) == Verdict::Up
    }

    /// The counts of a target since the start.
    pub(crate) fn counted(&self, target: usize) -> Transitions {
        let held = self.held.lock().unwrap();
        let mut counted = Transitions::default();
        for turn in held.turns.iter().filter(|turn| turn.target == target) {
            counted.suspect += u64::from(matches!(turn.to, Verdict::Suspect { .. }));
            counted.down += u64::from(turn.to == Verdict::Down);
        }
        counted
    }

    /// The state of a target in words.
    pub(crate) fn told(&self, target: usize) -> String {
        let held = self.held.lock().unwrap();
        let what = held.known[target].tracker.dated_verdict();
        let cause = what.cause.as_ref().map(ToString::to_string).unwrap_or_default();
        let last = held.last.get(&target).map(|(at, outcome)| (at.elapsed(), outcome));
        format!("{}, {cause}; last seen: {last:?}", what.verdict.as_str())
    }

    /// The verdict changes of a target since a moment, oldest first.
    pub(crate) fn turns(&self, target: usize, since: Instant) -> Vec<Turn> {
        let held = self.held.lock().unwrap();
        held.turns.iter().filter(|turn| turn.target == target && turn.at >= since).cloned().collect()
    }
}

fn number(aim: &ProbeSpec) -> usize {
    aim.key.node.parse().unwrap()
}

async fn hear(mut told: mpsc::Receiver<ProberMessage>, held: Arc<Mutex<Held>>) {
    while let Some(told) = told.recv().await {
        let mut held = held.lock().unwrap();
        match told {
            ProberMessage::Observation(observation) => {
                let seen = (observation.timed.timestamp, observation.timed.result);
                held.last.insert(number(&observation.spec), seen);
            }
            ProberMessage::StateReport(report) => {
                for (aim, known) in report.statuses {
                    held.known[number(&aim)] = known;
                }
                for turned in report.verdict_changes {
                    let cause = turned.cause.as_ref().map(ToString::to_string).unwrap_or_default();
                    let target = number(&turned.spec);
                    held.turns.push(Turn { target, at: Instant::now(), to: turned.to, cause });
                }
            }
            ProberMessage::Detail(..) | ProberMessage::Heartbeat { .. } => {}
        }
    }
}
