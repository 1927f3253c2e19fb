//! Makes single probes, and returns their outcomes in words.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns::health::check::{Check, Kind};
use steerdns::health::note::Note;
use steerdns::health::target::{Aim, TargetKey};
use steerdns::health::verdict::Outcome;
use steerdns::io::probe::prepared::Prepared;
use steerdns::io::probe::{Memory, once};

/// How much longer a probe may take on a machine that other tests keep busy.
pub const BUSY: Duration = Duration::from_secs(10);

/// The deadline of probes that get no answer.
pub const SHORT: Duration = Duration::from_millis(400);

/// The deadline of probes that get an answer: machines stall.
pub const LONG: Duration = Duration::from_secs(20);

pub fn aim(kind: Kind, to: SocketAddr) -> Aim {
    // No extension after connecting: the test's deadline is final.
    let check = Check { timeout: Duration::ZERO, ..Check::new("c", kind, to.port()) };
    let address = "192.0.2.11".parse().unwrap();
    let key = TargetKey { cluster: "sin".into(), node: "sin-1".into(), address, check: "c".into() };
    Aim { key, probe: to, check: Arc::new(check), by_name: None }
}

/// Probes once, and returns the outcome in words, with the notes. Panics if the probe exceeds its deadline.
pub async fn learned(kind: Kind, to: SocketAddr, allowed: Duration) -> (String, Vec<Note>) {
    let aim = aim(kind, to);
    let prepared = Prepared::new(&aim.check);
    remembering(&aim, &prepared, &Memory::default(), allowed).await
}

/// Probes once with the memory of earlier probes, and returns the outcome in words, with the notes.
pub async fn remembering(
    aim: &Aim,
    prepared: &Prepared,
    memory: &Memory,
    allowed: Duration,
) -> (String, Vec<Note>) {
    let started = Instant::now();
    let (outcome, mut notes) = once(aim, prepared, memory, allowed).await;
    // That is always right here.
    notes.retain(|note| !matches!(note, Note::Clock { ahead_s: -5..=5 }));
    assert!(started.elapsed() < allowed + BUSY, "outlived its deadline");
    let told = match outcome {
        Outcome::Succeeded(took) => {
            assert!(took <= started.elapsed());
            "succeeded".into()
        }
        Outcome::SucceededUntimed => "succeeded".into(),
        Outcome::Failed(cause) => cause.to_string(),
        other => format!("{other:?}"),
    };
    (told, notes)
}

/// Probes once, and returns the outcome in words.
pub async fn probe(kind: Kind, to: SocketAddr, allowed: Duration) -> String {
    learned(kind, to, allowed).await.0
}
