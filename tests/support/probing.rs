//! Makes single probes, and returns their outcomes in words.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns::health::check::{CheckKind, HealthCheck};
use steerdns::health::probe_details::ProbeDetail;
use steerdns::health::target::{ProbeSpec, TargetKey};
use steerdns::health::verdict::ProbeResult;
use steerdns::io::probe::check_state::SharedCheckState;
use steerdns::io::probe::{TargetProbeState, run_probe};

/// How much longer a probe may take on a machine that other tests keep busy.
pub const BUSY: Duration = Duration::from_secs(10);

/// The deadline of probes that get no answer.
pub const SHORT: Duration = Duration::from_millis(400);

/// The deadline of probes that get an answer: machines stall.
pub const LONG: Duration = Duration::from_secs(20);

pub fn aim(kind: CheckKind, to: SocketAddr) -> ProbeSpec {
    // No extension after connecting: the test's deadline is final.
    let check = HealthCheck { timeout: Duration::ZERO, ..HealthCheck::new("c", kind, to.port()) };
    let address = "192.0.2.11".parse().unwrap();
    let key = TargetKey { cluster: "sin".into(), node: "sin-1".into(), address, check: "c".into() };
    ProbeSpec { key, probe_addr: to, check: Arc::new(check), named_host: None }
}

/// Probes once, and returns the outcome in words, with the notes. Panics if the probe exceeds its deadline.
pub async fn learned(kind: CheckKind, to: SocketAddr, allowed: Duration) -> (String, Vec<ProbeDetail>) {
    let aim = aim(kind, to);
    let prepared = SharedCheckState::new(&aim.check);
    remembering(&aim, &prepared, &TargetProbeState::default(), allowed).await
}

/// Probes once with the memory of earlier probes, and returns the outcome in words, with the notes.
pub async fn remembering(
    aim: &ProbeSpec,
    prepared: &SharedCheckState,
    memory: &TargetProbeState,
    allowed: Duration,
) -> (String, Vec<ProbeDetail>) {
    let started = Instant::now();
    let (outcome, mut notes) = run_probe(aim, prepared, memory, allowed).await;
    // That is always right here.
    notes.retain(|note| !matches!(note, ProbeDetail::Clock { ahead_secs: -5..=5 }));
    assert!(started.elapsed() < allowed + BUSY, "outlived its deadline");
    let told = match outcome {
        ProbeResult::Succeeded(took) => {
            assert!(took <= started.elapsed());
            "succeeded".into()
        }
        ProbeResult::SucceededUntimed => "succeeded".into(),
        ProbeResult::Failed(cause) => cause.to_string(),
        other => format!("{other:?}"),
    };
    (told, notes)
}

/// Probes once, and returns the outcome in words.
pub async fn probe(kind: CheckKind, to: SocketAddr, allowed: Duration) -> String {
    learned(kind, to, allowed).await.0
}
