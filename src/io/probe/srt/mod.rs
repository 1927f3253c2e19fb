//! SRT probes: performs the caller's handshake (draft-sharabayko-srt §4.3.1). It sends an induction, plus a
//! conclusion if the check names a stream.
//!
//! ```text
//! induction  ->            version 4, type 1                    free for the listener: it stores no state and logs nothing
//!            <- induction  version 5, magic, cookie
//! conclusion ->            version 5, cookie, HSREQ, SID        only if a stream is named; adds KMREQ with a passphrase
//!            <- conclusion accepted, or rejected with 1000 + code
//! data       ->            test frames, then padding            only if the check publishes: see `publish`
//! shutdown   ->            one second after the stream was accepted, even if that was too late for the probe
//! ```

pub(super) mod crypto;
mod publish;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use self::publish::SrtSender;
use super::ProbeContext;
use super::error::ProbeError;
use super::udp::{self, UdpProbeSocket};
use steerdns_core::health::check::{SrtCheck, SrtRejectPolicy};

/// Length of a packet header, in bytes (§3).
pub(super) const HEADER_LEN: usize = 16;
/// Length of a handshake packet without extensions, including the header (§3.2.1).
const HANDSHAKE_LEN: usize = 64;
/// The first two bytes of control packets: the control bit and the type.
const TYPE_HANDSHAKE: u16 = 0x8000;
pub(super) const TYPE_SHUTDOWN: u16 = 0x8005;
/// The extension field of an induction: 2 from the caller, the magic value from the listener.
const UDT_DGRAM: u16 = 2;
const SRT_MAGIC: u16 = 0x4A17;
/// Handshake types (§3.2.1). Values from 1000 up are rejections.
const INDUCTION: u32 = 1;
const CONCLUSION: u32 = 0xFFFF_FFFF;
const REJECTION_BASE: u32 = 1000;
/// How long to wait after the probe for a late acceptance, which must be shut down. A libsrt listener drops a
/// silent caller on its own after 5 s.
const LATE_ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an accepted stream stays open. If it closes before the listening application has accepted it from
/// libsrt, the application may hang and accept no further streams (srt-live-transmit 1.5.1).
const SHUTDOWN_DELAY: Duration = Duration::from_secs(1);
/// Flags for the extensions that follow: HSREQ, and CONFIG with the stream ID.
const EXTENSION_FLAGS: u16 = 1 | 4;
/// The flag for the key material extension, and that extension's types in the request and the response
/// (§3.2.1.2).
const KMREQ_FLAG: u16 = 2;
const KMREQ: u16 = 3;
const KMRSP: u16 = 4;
/// The encryption field that proposes AES-128.
const AES_128: u8 = 2;
/// The type of the listener's response to HSREQ (§3.2.1.1).
const HSRSP: u16 = 2;
/// The rejection that libsrt sends when its application has stopped accepting callers.
const BACKLOG_FULL: u32 = 1005;
/// The rejection for a wrong passphrase.
const WRONG_PASSPHRASE: u32 = 1010;
/// HSREQ (§3.2.1.1): our version, the flags of a live sender, and latencies in both directions in ms.
const HSREQ: [u8; 16] = [0, 1, 0, 3, 0, 1, 5, 1, 0, 0, 0, 0xBF, 0, 120, 0, 120];
/// The type of the stream ID extension (§3.2.1.3).
const SID: u16 = 5;

/// Names of rejection codes (libsrt's access control). Other codes are reported by number.
const REJECTION_REASONS: [(u32, &str); 28] = [
    (1000, "unknown reason"),
    (1001, "system error"),
    (1002, "denied by the application"),
    (1003, "out of resources"),
    (1004, "invalid handshake data"),
    (1005, "backlog full"),
    (1006, "internal error"),
    (1007, "socket is closing"),
    (1008, "incompatible version"),
    (1009, "cookie collision"),
    (1010, "wrong passphrase"),
    (1011, "passphrase set on only one side"),
    (1012, "message API mismatch"),
    (1013, "congestion control mismatch"),
    (1014, "packet filter mismatch"),
    (1015, "group settings mismatch"),
    (1016, "timeout"),
    (1017, "cipher mode mismatch"),
    (2400, "bad request"),
    (2401, "unauthorized"),
    (2402, "overloaded"),
    (2403, "forbidden"),
    (2404, "not found"),
    (2405, "mode not supported"),
    (2409, "conflict"),
    (2423, "locked"),
    (2500, "internal server error"),
    (2503, "service unavailable"),
];

/// A handshake packet from the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HandshakeReply {
    version: u32,
    extension_field: u16,
    kind: u32,
    socket_id: u32,
    cookie: u32,
    /// Whether the listener echoed the key material, which means it could unwrap our key.
    has_key_material: bool,
    /// How long the listener buffers a packet before its application can read it.
    latency: Duration,
}

/// Probes an SRT listener: performs as much of the handshake as the check requires, and publishes a short
/// test video if configured.
pub(super) async fn probe_srt(probe: &ProbeContext<'_>, check: &SrtCheck) -> Result<(), ProbeError> {
    let address = probe.spec.probe_addr;
    let secrets = &probe.spec.check.secrets;
    let deadline = &probe.deadline;
    let [a, b, c, d, e, f, g, h] = super::random_bytes()?;
    // Clear the top bits: they mark a group in a socket ID, and a control packet in a sequence number.
    let socket_id = u32::from_be_bytes([a & 0x3F, b, c, d]);
    let initial_sequence = u32::from_be_bytes([e & 0x7F, f, g, h]);
    let udp_socket = udp::connect(address).await?;
    let parse_own_reply = |bytes: &[u8]| parse_handshake(bytes, socket_id);

    let induction =
        build_handshake([4, INDUCTION, 0], UDT_DGRAM, [initial_sequence, socket_id], address.ip(), &[]);
    let parse_induction = |bytes: &[u8]| parse_own_reply(bytes).filter(|reply| reply.kind != CONCLUSION);
    let induction_reply = udp_socket.send_request("handshake", &induction, deadline, parse_induction).await?;
    if induction_reply.kind >= REJECTION_BASE {
        return evaluate_rejection(induction_reply.kind, check);
    }
    if (induction_reply.version, induction_reply.extension_field, induction_reply.kind)
        != (5, SRT_MAGIC, INDUCTION)
    {
        let HandshakeReply { version, extension_field, .. } = induction_reply;
        let message = format!(
            "expected version 5 with magic number {SRT_MAGIC:#06x}, \
             got version {version} with magic number {extension_field:#06x}"
        );
        return Err(ProbeError::at_layer("handshake", message));
    }
    let streamid = match (&check.publish, &check.streamid) {
        (Some(name), _) => probe.target_state.next_stream_suffix()?.srt_stream_id(check, name),
        (None, Some(streamid)) => streamid.clone(),
        (None, None) => return Ok(()),
    };
    deadline.mark_connected();

    let key = secrets
        .passphrase
        .as_ref()
        .map(|passphrase| probe.check_state.generate_stream_key(passphrase))
        .transpose()?;
    let key_material = key.as_ref().map(|key| build_extension(KMREQ, &key.key_material)).unwrap_or_default();
    let extensions =
        [&HSREQ[..], &build_stream_id_extension(&secrets.substitute_key(&streamid)), &key_material].concat();
    let flags = if key.is_some() { EXTENSION_FLAGS | KMREQ_FLAG } else { EXTENSION_FLAGS };
    let conclusion = build_handshake(
        [5, CONCLUSION, induction_reply.cookie],
        flags,
        [initial_sequence, socket_id],
        address.ip(),
        &extensions,
    );
    let mut guard = SrtShutdownGuard { udp_socket: Arc::new(udp_socket), socket_id, reply: None };
    let conclusion_reply = guard
        .udp_socket
        .send_request("stream", &conclusion, deadline, |bytes| parse_conclusion_reply(bytes, socket_id))
        .await?;
    guard.reply = Some(conclusion_reply);
    match conclusion_reply.kind {
        // A listener without `enforcedencryption` accepts a caller whose stream it cannot decrypt.
        CONCLUSION if key.is_some() && !conclusion_reply.has_key_material => {
            evaluate_rejection(WRONG_PASSPHRASE, check)
        }
        CONCLUSION if check.publish.is_some() => {
            let sender = SrtSender {
                socket: &guard.udp_socket,
                local_socket_id: socket_id,
                peer_socket_id: conclusion_reply.socket_id,
                initial_sequence,
                accepted_at: deadline.elapsed(),
                latency: conclusion_reply.latency,
                key: key.as_ref(),
            };
            sender.publish(deadline).await
        }
        CONCLUSION => Ok(()),
        REJECTION_BASE..CONCLUSION => evaluate_rejection(conclusion_reply.kind, check),
        kind => {
            Err(ProbeError::at_layer("stream", format!("expected a conclusion handshake, got type {kind}")))
        }
    }
}

/// Shuts down a requested stream on drop, whether the probe finished, timed out or was canceled. Otherwise a
/// listener that accepts one caller at a time would be blocked for several seconds.
struct SrtShutdownGuard {
    udp_socket: Arc<UdpProbeSocket>,
    socket_id: u32,
    /// The listener's reply to the conclusion, if it has arrived.
    reply: Option<HandshakeReply>,
}

impl Drop for SrtShutdownGuard {
    /// Sends the shutdown packet from a background task, if the listener accepted. Waits briefly for a late
    /// acceptance if no reply has arrived.
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let udp_socket = self.udp_socket.clone();
        let socket_id = self.socket_id;
        let received_reply = self.reply;
        runtime.spawn(async move {
            let late_reply = udp_socket.receive(|bytes| parse_conclusion_reply(bytes, socket_id));
            let reply = match received_reply {
                Some(reply) => reply,
                None => match tokio::time::timeout(LATE_ACCEPT_TIMEOUT, late_reply).await {
                    Ok(Ok(reply)) => reply,
                    _ => return,
                },
            };
            if reply.kind == CONCLUSION {
                tokio::time::sleep(SHUTDOWN_DELAY).await;
                udp_socket.send_and_forget(&build_shutdown(reply.socket_id));
            }
        });
    }
}

/// Ignores a duplicate reply to a retransmitted induction.
fn parse_conclusion_reply(bytes: &[u8], socket_id: u32) -> Option<HandshakeReply> {
    parse_handshake(bytes, socket_id).filter(|reply| reply.kind != INDUCTION)
}

/// A rejection is a success if the check accepts rejections, unless the listener's backlog is full.
fn evaluate_rejection(code: u32, check: &SrtCheck) -> Result<(), ProbeError> {
    match check.on_reject {
        SrtRejectPolicy::Pass if code != BACKLOG_FULL => Ok(()),
        SrtRejectPolicy::Pass | SrtRejectPolicy::Fail => {
            let reason = REJECTION_REASONS.iter().find(|(known, _)| *known == code);
            let reason = reason.map_or(String::new(), |(_, name)| format!(" ({name})"));
            Err(ProbeError::at_layer("stream", format!("rejected with code {code}{reason}")))
        }
    }
}

/// `kind` is the handshake type (induction or conclusion), and `cookie` is the SYN cookie. `extensions` are
/// already encoded.
fn build_handshake(
    [version, kind, cookie]: [u32; 3],
    extension_field: u16,
    [initial_sequence, socket_id]: [u32; 2],
    peer: IpAddr,
    extensions: &[u8],
) -> Vec<u8> {
    let mut bytes = build_control_header(TYPE_HANDSHAKE, 0);
    bytes.extend(version.to_be_bytes());
    bytes.extend([0, if kind == CONCLUSION && extension_field & KMREQ_FLAG != 0 { AES_128 } else { 0 }]);
    bytes.extend(extension_field.to_be_bytes());
    // The initial sequence number, then libsrt's default MTU and flow window.
    for value in [initial_sequence, 1500, 8192, kind, socket_id, cookie] {
        bytes.extend(value.to_be_bytes());
    }
    bytes.extend(swap_word_bytes(&match peer {
        IpAddr::V4(v4) => [&v4.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    }));
    bytes.extend(extensions);
    bytes
}

/// `socket_id` is the destination. The timestamp is 0, the start of the connection.
pub(super) fn build_control_header(kind: u16, socket_id: u32) -> Vec<u8> {
    let mut bytes = kind.to_be_bytes().to_vec();
    bytes.extend([0; 10]);
    bytes.extend(socket_id.to_be_bytes());
    bytes
}

fn build_shutdown(socket_id: u32) -> Vec<u8> {
    [build_control_header(TYPE_SHUTDOWN, socket_id), vec![0; 4]].concat()
}

/// Configuration validation limits the ID to 512 bytes.
fn build_stream_id_extension(streamid: &str) -> Vec<u8> {
    let mut text = streamid.as_bytes().to_vec();
    text.resize(text.len().next_multiple_of(4), 0);
    build_extension(SID, &swap_word_bytes(&text))
}

/// The length of `content` must be a multiple of four bytes.
fn build_extension(kind: u16, content: &[u8]) -> Vec<u8> {
    let word_count = u16::try_from(content.len() / 4).unwrap_or(u16::MAX);
    [&kind.to_be_bytes()[..], &word_count.to_be_bytes(), content].concat()
}

/// Returns whether there is a KMRSP with key material. A four-byte KMRSP is an error code from the listener
/// instead.
fn has_key_material(extensions: &[u8]) -> bool {
    find_extension(extensions, KMRSP).is_some_and(|content| content.len() > 4)
}

/// Reads the listener's receive latency from the upper half of the third word of HSRSP. Returns zero if that
/// is missing.
fn parse_latency(extensions: &[u8]) -> Duration {
    let latency_field = find_extension(extensions, HSRSP).and_then(|content| content.get(8..)?.first_chunk());
    Duration::from_millis(latency_field.map_or(0, |ms| u16::from_be_bytes(*ms).into()))
}

fn find_extension(mut extensions: &[u8], kind: u16) -> Option<&[u8]> {
    while let Some(([a, b, c, d], rest)) = extensions.split_first_chunk() {
        let word_count = usize::from(u16::from_be_bytes([*c, *d]));
        let (content, rest) = rest.split_at_checked(4 * word_count)?;
        if u16::from_be_bytes([*a, *b]) == kind {
            return Some(content);
        }
        extensions = rest;
    }
    None
}

/// Reverses each four-byte group, as libsrt does for all non-numeric handshake fields, such as the peer's IP
/// address.
fn swap_word_bytes(bytes: &[u8]) -> Vec<u8> {
    bytes.chunks(4).flat_map(|group| group.iter().rev().copied()).collect()
}

/// Parses an SRT handshake packet. Returns `None` unless it is addressed to `socket_id`.
fn parse_handshake(bytes: &[u8], socket_id: u32) -> Option<HandshakeReply> {
    let (bytes, extensions) = bytes.split_first_chunk::<HANDSHAKE_LEN>()?;
    let read_u32 = |offset: usize| {
        u32::from_be_bytes([bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]])
    };
    let read_u16 = |offset: usize| u16::from_be_bytes([bytes[offset], bytes[offset + 1]]);
    let is_ours = read_u16(0) == TYPE_HANDSHAKE && read_u32(HEADER_LEN - 4) == socket_id;
    is_ours.then(|| HandshakeReply {
        version: read_u32(HEADER_LEN),
        extension_field: read_u16(HEADER_LEN + 6),
        kind: read_u32(HEADER_LEN + 20),
        socket_id: read_u32(HEADER_LEN + 24),
        cookie: read_u32(HEADER_LEN + 28),
        has_key_material: has_key_material(extensions),
        latency: parse_latency(extensions),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert, proptest};

    use super::*;

    #[test]
    fn handshake_round_trips() {
        let bytes =
            build_handshake([5, CONCLUSION, 7], EXTENSION_FLAGS, [1, 9], "192.0.2.1".parse().unwrap(), &[]);
        let addressed = [&bytes[..12], &9u32.to_be_bytes(), &bytes[16..]].concat();
        let reply = HandshakeReply {
            version: 5,
            extension_field: EXTENSION_FLAGS,
            kind: CONCLUSION,
            socket_id: 9,
            cookie: 7,
            has_key_material: false,
            latency: Duration::ZERO,
        };
        assert_eq!(bytes.len(), HANDSHAKE_LEN);
        assert_eq!(parse_handshake(&addressed, 9), Some(reply));
        assert_eq!(parse_handshake(&addressed, 8), None, "the packet is for another socket");
    }

    #[test]
    fn addresses_and_stream_ids_are_byte_swapped() {
        let bytes = build_handshake([4, 1, 0], 2, [0, 0], "192.0.2.1".parse().unwrap(), &[]);
        assert_eq!(bytes[48..56], [1, 2, 0, 192, 0, 0, 0, 0]);
        assert_eq!(build_stream_id_extension("#!::r"), [0, 5, 0, 2, b':', b':', b'!', b'#', 0, 0, 0, b'r']);
    }

    #[test]
    fn failing_rejection_includes_its_reason() {
        let check = |rejected| SrtCheck { streamid: Some("s".into()), on_reject: rejected, publish: None };
        assert!(evaluate_rejection(1011, &check(SrtRejectPolicy::Pass)).is_ok());
        assert!(
            evaluate_rejection(BACKLOG_FULL, &check(SrtRejectPolicy::Pass)).is_err(),
            "the application has stopped accepting callers"
        );
        let cause = |code| match evaluate_rejection(code, &check(SrtRejectPolicy::Fail)) {
            Err(ProbeError::Target(cause)) => cause.to_string(),
            other => panic!("{other:?}"),
        };
        assert_eq!(cause(1011), "stream: rejected with code 1011 (passphrase set on only one side)");
        assert_eq!(cause(3000), "stream: rejected with code 3000");
    }

    proptest! {
        // Packets for other sockets are ignored.
        #[test]
        fn parsing_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..100), socket_id in any::<u32>()) {
            let is_ours = bytes.get(12..16) == Some(&socket_id.to_be_bytes()[..]);
            prop_assert!(is_ours || parse_handshake(&bytes, socket_id).is_none());
        }
    }
}
