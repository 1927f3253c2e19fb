//! Runs the real prober and records each verdict change.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use steerdns_core::health::check::{CheckKind, HealthCheck};
use steerdns_core::health::scheduler::{ProbeList, ProbeListEntry};
use steerdns_core::health::target::{ProbeSpec, TargetKey};
use steerdns_core::health::target_status::TargetVerdict;
use steerdns_core::health::verdict::{ProbeResult, Verdict};
use steerdns_io::probe::runner::{DEFAULT_MAX_IN_FLIGHT, ProberMessage, run_prober};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};

/// Returns a check with the default settings of clusters.toml.
pub(crate) fn default_check(key: &str, kind: CheckKind) -> Arc<HealthCheck> {
    Arc::new(HealthCheck::new(key, kind, 1))
}

/// A running prober and its recorded results.
#[derive(Debug)]
pub(crate) struct ProberObserver {
    state: Arc<Mutex<ObserverState>>,
    /// The prober's runtime, which stops on drop.
    _runtime: Runtime,
    _list_sender: watch::Sender<Arc<ProbeList>>,
}

#[derive(Debug)]
struct ObserverState {
    verdicts: Vec<TargetVerdict>,
    changes: Vec<VerdictChange>,
    /// The latest probe result of each target.
    last_results: HashMap<usize, (Instant, ProbeResult)>,
}

/// Counts of a target's verdict changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransitionCounts {
    /// Changes to suspect.
    pub(crate) suspect: u64,
    /// Changes to down.
    pub(crate) down: u64,
}

/// A verdict change.
#[derive(Clone, Debug)]
pub(crate) struct VerdictChange {
    pub(crate) target: usize,
    pub(crate) time: Instant,
    pub(crate) to: Verdict,
    /// The most recent probe failure.
    pub(crate) cause: String,
}

impl ProberObserver {
    /// Starts probing the targets in `list`, which are identified by their index. Checks with the same key
    /// must be identical.
    pub(crate) fn start(list: &[(Arc<HealthCheck>, SocketAddr)]) -> ProberObserver {
        let now = Instant::now();
        let targets = list.iter().enumerate().map(|(index, (check, addr))| {
            let node = index.to_string().into();
            let key = TargetKey { cluster: "c".into(), node, address: addr.ip(), check: check.key.clone() };
            let spec = Arc::new(ProbeSpec {
                key,
                probe_addr: *addr,
                check: check.clone(),
                named_host: None,
                site: None,
                full_load: None,
            });
            ProbeListEntry { spec, status: TargetVerdict::unknown(now), is_withdrawn: false }
        });
        let target_list = ProbeList { targets: targets.collect(), ..ProbeList::default() };
        let verdicts = vec![TargetVerdict::unknown(now); list.len()];
        let (list_sender, list_receiver) = watch::channel(Arc::new(target_list));
        let (sender, receiver) = mpsc::channel(4096);
        let state = Arc::new(Mutex::new(ObserverState {
            verdicts,
            changes: Vec::new(),
            last_results: HashMap::new(),
        }));
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.spawn(run_prober(list_receiver, watch::channel(None).1, sender, DEFAULT_MAX_IN_FLIGHT));
        runtime.spawn(record_messages(receiver, state.clone()));
        ProberObserver { state, _runtime: runtime, _list_sender: list_sender }
    }

    pub(crate) fn verdict(&self, target: usize) -> Verdict {
        self.state.lock().unwrap().verdicts[target].tracker.verdict()
    }

    /// Returns whether `target` is up and not suspect.
    pub(crate) fn is_up(&self, target: usize) -> bool {
        self.verdict(target) == Verdict::Up
    }

    /// Returns the transition counts of `target` since the start.
    pub(crate) fn transition_counts(&self, target: usize) -> TransitionCounts {
        let state = self.state.lock().unwrap();
        let mut counts = TransitionCounts::default();
        for change in state.changes.iter().filter(|change| change.target == target) {
            counts.suspect += u64::from(matches!(change.to, Verdict::Suspect { .. }));
            counts.down += u64::from(change.to == Verdict::Down);
        }
        counts
    }

    /// Describes the state of `target` for failure messages.
    pub(crate) fn describe_target(&self, target: usize) -> String {
        let state = self.state.lock().unwrap();
        let status = state.verdicts[target].tracker.dated_verdict();
        let cause = status.cause.as_ref().map(ToString::to_string).unwrap_or_default();
        let last = state.last_results.get(&target).map(|(time, result)| (time.elapsed(), result));
        format!("{}, {cause}; last seen: {last:?}", status.verdict.as_str())
    }

    /// Returns the verdict changes of `target` since `since`, oldest first.
    pub(crate) fn changes_since(&self, target: usize, since: Instant) -> Vec<VerdictChange> {
        let state = self.state.lock().unwrap();
        state
            .changes
            .iter()
            .filter(|change| change.target == target && change.time >= since)
            .cloned()
            .collect()
    }
}

fn target_index(spec: &ProbeSpec) -> usize {
    spec.key.node.parse().unwrap()
}

/// Applies the prober's messages to `state` until the channel closes.
async fn record_messages(mut receiver: mpsc::Receiver<ProberMessage>, state: Arc<Mutex<ObserverState>>) {
    while let Some(message) = receiver.recv().await {
        let mut state = state.lock().unwrap();
        match message {
            ProberMessage::Observation(observation) => {
                let seen = (observation.timed.timestamp, observation.timed.result);
                state.last_results.insert(target_index(&observation.spec), seen);
            }
            ProberMessage::StateReport(report) => {
                for (spec, verdict) in report.statuses {
                    state.verdicts[target_index(&spec)] = verdict;
                }
                for transition in report.verdict_changes {
                    let cause = transition.cause.as_ref().map(ToString::to_string).unwrap_or_default();
                    let target = target_index(&transition.spec);
                    state.changes.push(VerdictChange {
                        target,
                        time: Instant::now(),
                        to: transition.to,
                        cause,
                    });
                }
            }
            ProberMessage::Detail(..) | ProberMessage::Heartbeat { .. } => {}
        }
    }
}
