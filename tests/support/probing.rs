//! Runs single probes and returns their results as text.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::{
    CheckKind, DnsCheck, DnsCheckTransport, ExecCheck, HealthCheck, RtmpCheck, SrtCheck, SrtRejectPolicy,
};
use steerdns_core::health::http_resource::HttpResource;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::stream::PriorStatus;
use steerdns_core::health::target::{ProbeSpec, TargetKey};
use steerdns_core::health::verdict::ProbeResult;
use steerdns_io::probe::check_state::SharedCheckState;
use steerdns_io::probe::{TargetProbeState, run_probe};

/// How far a probe may overrun its timeout on a machine that other tests keep busy.
pub const TIMEOUT_SLACK: Duration = LONG_TIMEOUT;

/// The timeout for probes that expect no response.
pub const SHORT_TIMEOUT: Duration = Duration::from_millis(400);

/// The timeout for probes that expect a response. It is long because machines stall.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for probes that must get part of the way, and then time out.
pub const EXPIRING_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the timeout for a probe whose result should be `expected`. It is long unless the probe must time out.
pub fn timeout_for_result(expected: &str) -> Duration {
    let expiry = format!("within {} ms", EXPIRING_TIMEOUT.as_millis());
    if expected.contains(&expiry) { EXPIRING_TIMEOUT } else { LONG_TIMEOUT }
}

/// Builds the spec for a check of `kind` on the node `sin-1` (192.0.2.11), probed at `probe_addr`.
pub fn probe_spec(kind: CheckKind, probe_addr: SocketAddr) -> ProbeSpec {
    // A zero check timeout prevents an extension after connecting, so the test's timeout is final.
    let check = HealthCheck { timeout: Duration::ZERO, ..HealthCheck::new("c", kind, probe_addr.port()) };
    let address = "192.0.2.11".parse().unwrap();
    let key = TargetKey { cluster: "sin".into(), node: "sin-1".into(), address, check: "c".into() };
    ProbeSpec { key, probe_addr, check: Arc::new(check), named_host: None, site: None, full_load: None }
}

/// Runs one probe, and returns its result as text together with its details. Panics if the probe overruns
/// `timeout`.
pub async fn probe_with_details(
    kind: CheckKind,
    probe_addr: SocketAddr,
    timeout: Duration,
) -> (String, Vec<ProbeDetail>) {
    let spec = probe_spec(kind, probe_addr);
    let prepared = SharedCheckState::new(&spec.check);
    probe_with_state(&spec, &prepared, &initial_state(&spec.check.kind), timeout).await
}

/// The target of a playback check starts as down. A new one would have no result while its first keyframe may still come.
pub(crate) fn initial_state(kind: &CheckKind) -> TargetProbeState {
    let state = TargetProbeState::default();
    if matches!(kind, CheckKind::Flv(_) | CheckKind::Rtmp(_) | CheckKind::Rtmps(..)) {
        state.set_prior_status(PriorStatus::Down);
    }
    state
}

/// Runs one probe with the state left by earlier probes, and returns its result as text together with its
/// details.
pub async fn probe_with_state(
    spec: &ProbeSpec,
    prepared: &SharedCheckState,
    memory: &TargetProbeState,
    timeout: Duration,
) -> (String, Vec<ProbeDetail>) {
    let started = Instant::now();
    let (result, mut details) = run_probe(spec, prepared, memory, timeout).await;
    // Ignore the clock detail, because a local server's clock is always correct.
    details.retain(|detail| !matches!(detail, ProbeDetail::Clock { ahead_secs: -5..=5 }));
    assert!(started.elapsed() < timeout + TIMEOUT_SLACK, "the probe overran its timeout");
    let text = match result {
        ProbeResult::Succeeded(duration) => {
            assert!(duration <= started.elapsed());
            "succeeded".into()
        }
        ProbeResult::SucceededUntimed => "succeeded".into(),
        ProbeResult::Failed(cause) => cause.to_string(),
        other => format!("{other:?}"),
    };
    (text, details)
}

/// Runs one probe, and returns `succeeded` or a description of the failure.
pub async fn probe_once(kind: CheckKind, probe_addr: SocketAddr, timeout: Duration) -> String {
    probe_with_details(kind, probe_addr, timeout).await.0
}

/// Returns a DNS check that expects an authoritative A record for `name` over UDP.
pub(crate) fn dns_check(name: &str) -> DnsCheck {
    let name = Name::parse(name, Some(&Name::root())).unwrap();
    DnsCheck {
        name,
        rtype: 1,
        transport: DnsCheckTransport::Udp,
        rcode: 0,
        min_answers: 1,
        authoritative: true,
    }
}

pub(crate) fn exec_check(args: &[&str]) -> CheckKind {
    CheckKind::Exec(ExecCheck {
        command: args.iter().map(|arg| (*arg).to_owned()).collect(),
        load_label: "load".into(),
        has_load_key: false,
        unknown_is_failure: false,
        expected_statuses: Vec::new(),
    })
}

pub(crate) fn http_resource(path: &str) -> HttpResource {
    HttpResource { path: path.into(), host: None, headers: Vec::new(), tls: None }
}

/// Returns an RTMP check that plays `stream` from the app `live`.
pub(crate) fn rtmp_play_check(stream: &str) -> RtmpCheck {
    RtmpCheck { app: "live".into(), host: None, play: Some(stream.into()), publish: None }
}

pub(crate) fn srt_check(streamid: Option<&str>, on_reject: SrtRejectPolicy) -> CheckKind {
    CheckKind::Srt(SrtCheck { streamid: streamid.map(Into::into), on_reject, publish: None })
}
