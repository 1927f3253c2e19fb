//! Probes: each reaches one [`ProbeResult`] by its deadline, over a fresh connection if it needs one.
//!
//! ```text
//! schedule   carries out the actions of Rounds: starts and withdraws probes, reports to the publisher
//!   once     one probe
//!     tcp    connects                     closing      ends a connection without an error at the target
//!     tls    encrypts, and notes when the server's certificate expires
//!     http   one exchange over a conversation (HTTP/1.1 or HTTP/2); body, and the load that it reports
//!     rtmp   handshake, and `connect` -> `_result` in amf over chunks; play: media of a stream; publish: a picture
//!     hls    fetches a playlist, follows a reference to the first variant, and checks that its position advances
//!     flv    plays until tags of media have arrived
//!     whip   sends OPTIONS, or begins a session: an offer in sdp, and one connectivity check in ice
//!     grpc   asks a health service
//!     srt    induction, and a conclusion for a stream; sending: a picture; keying: its encryption
//!     stun   a binding request            dns    a query           udp  datagrams of srt, stun, dns and ice
//!     icmp   echoes                       agent  a line of HAProxy's agent-check
//!     exec   a Nagios plugin; perfdata: the load that it reports; stderr: its error message
//!     resolve the address of a target that clients reach by name
//!   prepared state that all probes of a check share   memory  state that a target's probes leave for later ones
//!   parent   not a probe: the DS records that a parent zone has for a signed zone
//!   fault    why a probe did not succeed: the target's fault, or this server's   deadline  of a probe
//!   clock    counts the time for which this server was stalled, which extends deadlines
//! ```

mod agent;
mod amf;
mod body;
mod chunks;
mod clock;
mod closing;
mod conversation;
mod deadline;
pub mod dns;
mod exec;
mod fault;
mod flv;
mod grpc;
mod hls;
mod http;
mod ice;
mod icmp;
mod keying;
mod load;
mod memory;
pub mod parent;
mod perfdata;
mod picture;
mod play;
mod playlist;
mod position;
pub mod prepared;
mod publish;
mod reference;
mod resolve;
mod rtmp;
pub mod schedule;
mod sdp;
mod sending;
mod srt;
mod stderr;
mod stun;
mod tags;
mod tcp;
mod tls;
mod udp;
mod whip;

use std::net::SocketAddr;
use std::time::Duration;

use deadline::Deadline;
use fault::Fault;
pub use memory::Memory;
use prepared::Prepared;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::health::check::{CheckKind, RtmpCheck};
use crate::health::probe_details::ProbeDetail;
use crate::health::stalls::LONG_STALL;
use crate::health::target::ProbeSpec;
use crate::health::verdict::ProbeResult;

/// One probe of a target.
struct Probe<'p> {
    aim: &'p ProbeSpec,
    prepared: &'p Prepared,
    /// What earlier probes of the same target left.
    memory: &'p Memory,
    deadline: Deadline,
}

impl Probe<'_> {
    /// Opens a TCP connection to the target.
    async fn connect(&self) -> Result<TcpStream, Fault> {
        tcp::connect(self.aim.probe_addr, self.aim.check.proxy_protocol, &self.deadline).await
    }
}

/// Makes one probe, and returns its outcome with the details that it learned.
///
/// The deadline is `allowed` from now. `HealthCheck::extended_timeout` extends it once the probe has
/// connected, and a command gets all of it from the time when it has a slot. Stalls of this server, which the
/// clock in `memory` counts, extend it too.
///
/// Dropping the future ends the probe. Only `memory` remains, and for some seconds the tasks that end the
/// session of a whip, srt or rtmp probe, or look up the target's name.
pub async fn once(
    aim: &ProbeSpec,
    prepared: &Prepared,
    memory: &Memory,
    allowed: Duration,
) -> (ProbeResult, Vec<ProbeDetail>) {
    let deadline = Deadline::on_clock(memory.stall_clock.clone(), allowed)
        .once_connected(aim.check.extended_timeout(allowed));
    let mut notes = Vec::new();
    let resolved_aim;
    let mut probe = Probe { aim, prepared, memory, deadline };
    let ended = match &aim.named_host {
        None => by_kind(&probe, &mut notes).await,
        Some(by) => match prepared.resolving().address(by, memory, &probe.deadline).await {
            Ok(ip) => {
                resolved_aim =
                    ProbeSpec { probe_addr: SocketAddr::new(ip, aim.probe_addr.port()), ..aim.clone() };
                probe.aim = &resolved_aim;
                // The resolver's time tells nothing about the path to the CDN.
                let resolved = probe.deadline.passed();
                by_kind(&probe, &mut notes).await.map(|took| took.saturating_sub(resolved))
            }
            Err(fault) => Err(fault),
        },
    };
    let stalled = probe.deadline.stalled();
    if stalled >= LONG_STALL {
        // The target's `Date` was compared with a later time.
        notes.retain(|note| !matches!(note, ProbeDetail::Clock { .. }));
    }
    let outcome = match ended {
        Ok(took) if stalled.is_zero() => ProbeResult::Succeeded(took),
        // Subtracting the stall would be wrong too: the response may have been on its way meanwhile.
        Ok(_) => ProbeResult::SucceededUntimed,
        Err(Fault::Target(_)) if probe.deadline.is_failure_excused() => ProbeResult::Interrupted,
        Err(Fault::Target(cause)) => ProbeResult::Failed(cause),
        Err(Fault::Local(what)) => ProbeResult::LocalError(what),
        Err(Fault::Unsent(what)) => ProbeResult::Unsent(what),
    };
    (outcome, notes)
}

/// Makes the probe of the check's kind; returns how long it took.
async fn by_kind(probe: &Probe<'_>, notes: &mut Vec<ProbeDetail>) -> Result<Duration, Fault> {
    let Probe { aim, deadline, .. } = probe;
    let ended = match &aim.check.kind {
        CheckKind::Tcp => {
            let stream = probe.connect().await?;
            probe.prepared.closings().close(stream);
            Ok(())
        }
        CheckKind::Http(http) | CheckKind::Https(http, _) => http::exchange(probe, http, notes).await,
        CheckKind::Rtmp(rtmp) => {
            let stream = probe.connect().await?;
            over_rtmp(stream, rtmp, rtmp::PLAIN, probe).await
        }
        CheckKind::Rtmps(rtmp, how) => {
            let config = probe.prepared.tls()?;
            let name = tls::server_name(how, rtmp.host.as_deref(), aim.probe_addr.ip())?;
            let stream = probe.connect().await?;
            let stream = tls::handshake(stream, config, name, deadline, notes).await?;
            over_rtmp(stream, rtmp, rtmp::ENCRYPTED, probe).await
        }
        CheckKind::Srt(srt) => srt::shake(probe, srt).await,
        CheckKind::Stun => stun::bind(aim.probe_addr, deadline).await,
        CheckKind::Dns(dns) => dns::ask(probe, dns).await,
        CheckKind::Icmp(icmp) => {
            icmp::echo(aim.probe_addr, icmp, probe.prepared.echoes(), probe.memory, deadline).await
        }
        CheckKind::Exec(exec) => {
            exec::run(aim, exec, probe.prepared.slots(), probe.memory, notes, deadline).await
        }
        CheckKind::Agent => {
            let stream = probe.connect().await?;
            agent::hear(stream, notes, deadline).await
        }
        CheckKind::Tls(how, protocols) => tls::shake(probe, how, protocols, notes).await,
        CheckKind::Hls(hls) => hls::look(probe, hls, notes).await,
        CheckKind::Flv(flv) => flv::play(probe, flv, notes).await,
        CheckKind::Whip(whip) => whip::ask(probe, whip, notes).await,
        CheckKind::Grpc(grpc) => grpc::check(probe, grpc, notes).await,
        // A check that combines others has no targets: these belong to the checks that it combines.
        CheckKind::Composite(_) => Err(Fault::Local("this check probes nothing itself".into())),
    };
    ended.map(|()| deadline.passed())
}

async fn over_rtmp(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    rtmp: &RtmpCheck,
    scheme: rtmp::Scheme,
    probe: &Probe<'_>,
) -> Result<(), Fault> {
    let (secrets, deadline) = (&probe.aim.check.secrets, &probe.deadline);
    if rtmp.app.is_empty() {
        return deadline.step("handshake", rtmp::handshake_only(stream)).await;
    }
    let session = rtmp::connect(stream, rtmp, secrets, scheme, probe.aim.probe_addr, deadline).await?;
    match (&rtmp.publish, &rtmp.play) {
        (Some(name), _) => {
            let name = probe.memory.next_stream()?.stream_name(name);
            publish::publish(session, &secrets.substitute_key(&name), deadline).await
        }
        (None, Some(name)) => play::play(session, &secrets.substitute_key(name), deadline).await,
        (None, None) => Ok(()),
    }
}

/// Unpredictable octets, so that a stranger cannot forge the answer to a probe.
fn random<const N: usize>() -> Result<[u8; N], Fault> {
    let mut octets = [0; N];
    getrandom::fill(&mut octets)
        .map_err(|error| Fault::Local(format!("no random octets: {error}").into()))?;
    Ok(octets)
}
