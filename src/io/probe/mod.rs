//! Health check probes. Each probe produces one [`ProbeResult`] by its deadline, on a new connection if it
//! needs one.
//!
//! ```text
//! runner        executes the scheduler's actions: starts and cancels probes, reports to the publisher
//!   run_probe   runs one probe
//!     tcp       connects; graceful_close ends the connection without causing an error at the target
//!     tls       performs the handshake; tls/expiry finds the certificate that expires first; tls/eof ends a response
//!     http      one request through http/client (HTTP/1.1 or HTTP/2); http/body and http/load read the response;
//!     rtmp      handshake, then `connect` -> `_result` (rtmp/amf, rtmp/chunk); rtmp/play waits for media; rtmp/publish sends test_frame
//!     hls       fetches a playlist or its first variant (hls/playlist, uri_reference) for the stream monitor;
//!               hls/segments identifies its newest segments, and hls/media requests them; hls/session keeps a viewer's state,
//!               and http/keep_alive a probe's connection
//!     flv       plays a stream until media tags arrive (flv_tags)
//!               held_response tells a missing stream from a hang, for flv and hls
//!     playback  the wait for media of rtmp/play and flv; media_frames recognizes the frames that a player can decode
//!     webrtc    whip sends OPTIONS, or an offer (sdp) and one connectivity check (ice); stun sends a binding request
//!     grpc      calls the health service
//!     srt       induction, and a conclusion for a stream; srt/publish sends test_frame; srt/crypto encrypts it
//!     dns       a query                     udp    the socket for srt, stun, dns and ice
//!     icmp      an echo request             agent  a status line of HAProxy's agent-check
//!     exec      runs a Nagios plugin; perfdata parses its load; stderr extracts its error message
//!     resolve   looks up the address of a target that clients reach by name
//!   check_state   state shared by all probes of a check      target_state  state carried between a target's probes
//!   parent_ds     not a probe: looks up a signed zone's DS records in its parent zone
//!   delegation    not a probe: queries a zone's parent and nameservers for `check --delegation`
//!   error         why a probe did not succeed: a target failure or a local error
//!   deadline      a probe's deadline      stall_clock  measures this server's stalls, which extend deadlines
//! ```

mod agent;
pub mod check_state;
mod command_output;
mod deadline;
pub mod delegation;
pub mod dns;
mod error;
mod exec;
mod flv;
mod flv_tags;
mod graceful_close;
mod grpc;
mod held_response;
mod hls;
mod http;
mod icmp;
mod media_frames;
mod ordered_resolver;
pub mod parent_ds;
mod perfdata;
mod playback;
pub(crate) mod resolve;
mod rtmp;
pub mod runner;
mod secret_key;
mod srt;
mod stall_clock;
mod target_state;
mod tcp;
mod test_frame;
mod tls;
mod udp;
mod uri_reference;
mod webrtc;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use check_state::SharedCheckState;
use deadline::ProbeDeadline;
use error::ProbeError;
use http::load::PendingLoad;
pub use target_state::TargetProbeState;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::check::{CheckKind, CheckSecrets, RtmpCheck};
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::stalls::LONG_STALL;
use steerdns_core::health::stream::ObservedTarget;
use steerdns_core::health::target::ProbeSpec;
use steerdns_core::health::verdict::ProbeResult;

/// Everything that a single probe of a target needs.
struct ProbeContext<'p> {
    spec: &'p ProbeSpec,
    check_state: &'p SharedCheckState,
    /// State from earlier probes of the same target.
    target_state: &'p TargetProbeState,
    deadline: ProbeDeadline,
    pending_load: Mutex<Option<Box<PendingLoad>>>,
    /// Set if the rest of the probe does not count toward its duration.
    duration: OnceLock<Duration>,
}

struct ProbeOutput {
    result: ProbeResult,
    details: Vec<ProbeDetail>,
    pending_load: Option<Box<PendingLoad>>,
    /// `None` unless a hostname was resolved.
    address_count: Option<usize>,
}

impl ProbeContext<'_> {
    fn secrets(&self) -> &CheckSecrets {
        &self.spec.check.secrets
    }

    fn observed_target(&self) -> ObservedTarget<'_> {
        ObservedTarget { spec: self.spec, status: *lock_ignore_poison(&self.target_state.prior_status) }
    }

    /// Opens a TCP connection to the probed address, and sends the PROXY protocol header if the health check
    /// uses one.
    async fn connect(&self) -> Result<TcpStream, ProbeError> {
        tcp::connect(self.spec.probe_addr, self.spec.check.proxy_protocol, &self.deadline).await
    }
}

/// Runs one health probe and returns its result, along with any details that it collected, such as the node's
/// load.
///
/// The deadline is `timeout` from now. `HealthCheck::extended_timeout` extends it once the probe has
/// connected. A playback probe gets the full time again when it requests its stream, and an `exec` command
/// when the concurrency limit lets it start.
/// Time in which this process is stalled (unable to run), measured by the clock in `target_state`, also
/// extends it.
///
/// Dropping the future cancels the probe. Only `target_state` remains, plus, for a few seconds, the
/// background tasks that end a WHIP, SRT or RTMP session, wait for a keyframe, read past a cache or resolve the target's name.
pub async fn run_probe(
    spec: &ProbeSpec,
    check_state: &SharedCheckState,
    target_state: &TargetProbeState,
    timeout: Duration,
) -> (ProbeResult, Vec<ProbeDetail>) {
    let mut output = run_until_result(spec, check_state, target_state, timeout, 0).await;
    if let Some(load) = output.pending_load {
        output.details.extend(load.read(target_state).await);
    }
    (output.result, output.details)
}

/// Like [`run_probe`], but does not wait for a load in the response body. `turn` selects one of a hostname's addresses.
async fn run_until_result(
    spec: &ProbeSpec,
    check_state: &SharedCheckState,
    target_state: &TargetProbeState,
    timeout: Duration,
    turn: usize,
) -> ProbeOutput {
    let deadline = ProbeDeadline::with_clock(target_state.stall_clock.clone(), timeout)
        .with_connected_timeout(spec.check.extended_timeout(timeout));
    let mut details = Vec::new();
    let mut address_count = None;
    let resolved_spec;
    let mut probe = ProbeContext {
        spec,
        check_state,
        target_state,
        deadline,
        pending_load: Mutex::default(),
        duration: OnceLock::new(),
    };

    let result = match &spec.named_host {
        None => dispatch_probe(&probe, &mut details).await,
        Some(hostname) => {
            let lookup = check_state.resolver.resolve(hostname, target_state, &probe.deadline, &mut details);
            match Box::pin(lookup).await {
                Ok(addresses) => {
                    address_count = Some(addresses.len());
                    let ip = addresses[turn % addresses.len()];
                    resolved_spec =
                        ProbeSpec { probe_addr: SocketAddr::new(ip, spec.probe_addr.port()), ..spec.clone() };
                    probe.spec = &resolved_spec;

                    // Exclude the lookup time, which is unrelated to the network path to the CDN.
                    let lookup_time = probe.deadline.elapsed();
                    let result = dispatch_probe(&probe, &mut details).await;
                    result
                        .map(|elapsed| elapsed.saturating_sub(lookup_time))
                        .map_err(|error| error.at_address(ip))
                }
                Err(error) => Err(error),
            }
        }
    };

    let pending_load = lock_ignore_poison(&probe.pending_load).take();
    let has_count = details.iter().any(|detail| matches!(detail, ProbeDetail::Clients(_)));
    if spec.check.kind.counts_clients() && !has_count && pending_load.is_none() {
        // An outdated count could end a drain too early, or keep it from ending.
        details.push(ProbeDetail::Clients(None));
    }
    let stalled = probe.deadline.stall_time();
    if stalled >= LONG_STALL {
        // The target's `Date` was compared with a local time read after the stall.
        details.retain(|detail| !matches!(detail, ProbeDetail::Clock { .. }));
    }

    let probe_result = match result {
        Ok(elapsed) if stalled.is_zero() => ProbeResult::Succeeded(elapsed),
        // Subtracting the stall would also be wrong, because the response may have been in flight during it.
        Ok(_) => ProbeResult::SucceededUntimed,
        Err(ProbeError::Target(_)) if probe.deadline.may_have_failed_from_stall() => ProbeResult::Interrupted,
        Err(ProbeError::Target(cause)) => ProbeResult::Failed(cause),
        Err(ProbeError::Local(message)) => ProbeResult::Local(message),
        Err(ProbeError::NoRoute(message)) => ProbeResult::NoRoute(message),
        Err(ProbeError::Undecided) => ProbeResult::Interrupted,
    };
    if let ProbeResult::Failed(cause) = &probe_result
        && spec.check.kind.plays_stream()
    {
        check_state.lock_stream_monitor().record_failure(probe.observed_target(), cause, Instant::now());
    }
    ProbeOutput { result: probe_result, details, pending_load, address_count }
}

/// Returns the elapsed time on success. Adds anything else that the probe learns, such as the node's load, to
/// `details`.
async fn dispatch_probe(
    probe: &ProbeContext<'_>,
    details: &mut Vec<ProbeDetail>,
) -> Result<Duration, ProbeError> {
    start_protocol(probe, details).await.map(|()| *probe.duration.get_or_init(|| probe.deadline.elapsed()))
}

/// Returns the future of the health check's protocol. It is boxed, because every waiting probe would
/// otherwise take as much memory as one of the largest kind.
fn start_protocol<'p>(
    probe: &'p ProbeContext<'_>,
    details: &'p mut Vec<ProbeDetail>,
) -> Pin<Box<dyn Future<Output = Result<(), ProbeError>> + Send + 'p>> {
    let ProbeContext { spec, check_state, target_state, deadline, .. } = probe;
    match &spec.check.kind {
        CheckKind::Tcp => Box::pin(async move {
            let stream = probe.connect().await?;
            check_state.closer.close(stream);
            Ok(())
        }),
        CheckKind::Http(http) | CheckKind::Https(http, _) => Box::pin(http::probe_http(probe, http, details)),
        CheckKind::Rtmp(rtmp) => Box::pin(async move {
            let stream = probe.connect().await?;
            probe_rtmp(stream, rtmp, rtmp::RTMP_SCHEME, probe).await
        }),
        CheckKind::Rtmps(rtmp, tls_check) => Box::pin(async move {
            let config = check_state.tls_config()?;
            let name = tls::choose_server_name(tls_check, rtmp.host.as_deref(), spec.probe_addr.ip())?;
            let stream = probe.connect().await?;
            let stream = tls::handshake(stream, config, name, deadline, details).await?;
            probe_rtmp(stream, rtmp, rtmp::RTMPS_SCHEME, probe).await
        }),
        CheckKind::Srt(srt) => Box::pin(srt::probe_srt(probe, srt)),
        CheckKind::Stun => {
            Box::pin(webrtc::stun::probe_stun(spec.probe_addr, &target_state.source_ports, deadline))
        }
        CheckKind::Dns(dns) => Box::pin(dns::probe_dns(probe, dns)),
        CheckKind::Icmp(icmp) => Box::pin(icmp::probe_icmp(
            spec.probe_addr,
            icmp,
            &check_state.icmp_sockets,
            target_state,
            deadline,
        )),
        CheckKind::Exec(exec) => {
            Box::pin(exec::probe_exec(spec, exec, &check_state.exec_state, target_state, details, deadline))
        }
        CheckKind::Agent => Box::pin(async move {
            let stream = probe.connect().await?;
            agent::probe_agent(stream, details, deadline).await
        }),
        CheckKind::Tls(tls_check, protocols) => {
            Box::pin(tls::probe_tls(probe, tls_check, protocols, details))
        }
        CheckKind::Hls(hls) => Box::pin(hls::probe_hls(probe, hls, details)),
        CheckKind::Flv(flv) => Box::pin(flv::probe_flv(probe, flv, details)),
        CheckKind::Whip(whip) => Box::pin(webrtc::whip::probe_whip(probe, whip, details)),
        CheckKind::Grpc(grpc) => Box::pin(grpc::probe_grpc(probe, grpc, details)),
        // A composite check has no targets of its own: they belong to the checks that it combines.
        CheckKind::Composite(_) => Box::pin(async {
            Err(ProbeError::Local("a composite health check cannot be probed directly".into()))
        }),
    }
}

/// Runs an RTMP check on a connected stream: the handshake, then `connect` and `publish` or `play` if the
/// check configures them.
async fn probe_rtmp(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    rtmp: &RtmpCheck,
    scheme: rtmp::RtmpScheme,
    probe: &ProbeContext<'_>,
) -> Result<(), ProbeError> {
    let secrets = &probe.spec.check.secrets;
    let deadline = &probe.deadline;
    if rtmp.app.is_empty() {
        return deadline.run_step("handshake", rtmp::handshake_only(stream)).await;
    }
    let session = rtmp::connect(stream, rtmp, secrets, scheme, probe.spec.probe_addr, deadline).await?;
    match (&rtmp.publish, &rtmp.play) {
        (Some(name), _) => {
            let name = probe.target_state.next_stream_suffix()?.stream_name(name);
            rtmp::publish::publish_stream(session, &secrets.substitute_key(&name), deadline).await
        }
        (None, Some(name)) => rtmp::play::play_stream(probe, session, &secrets.substitute_key(name)).await,
        (None, None) => Ok(()),
    }
}

/// Returns unpredictable bytes, so that a third party cannot forge the response to a probe.
fn random_bytes<const N: usize>() -> Result<[u8; N], ProbeError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| ProbeError::Local(format!("cannot generate random bytes: {error}").into()))?;
    Ok(bytes)
}
