//! SRT probes: the caller's handshake (draft-sharabayko-srt §4.3.1): induction, and a conclusion if a stream is named.
//!
//! ```text
//! induction  ->            version 4, type 1                    costs the listener nothing: it keeps no state, writes no log
//!            <- induction  version 5, magic, a cookie
//! conclusion ->            version 5, the cookie, HSREQ, SID    only where a stream is named; KMREQ with a passphrase
//!            <- conclusion accepted, or a rejection 1000 + code
//! data       ->            a picture, then padding              only where the check publishes: `sending`
//! shutdown   ->            a second after the stream was accepted, even if that came too late for the probe
//! ```

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::Probe;
use super::fault::Fault;
use super::sending::Accepted;
use super::udp::{self, Datagrams};
use crate::health::check::{SrtCheck, SrtRejectPolicy};

/// The length of a packet header, in octets (§3).
pub(super) const HEADER: usize = 16;
/// The length of a handshake without extensions, including the header (§3.2.1).
const HANDSHAKE: usize = 64;
/// The first two octets of control packets: the control bit and the type.
const IS_HANDSHAKE: u16 = 0x8000;
pub(super) const IS_SHUTDOWN: u16 = 0x8005;
/// The extension field of an induction: 2 from the caller, the magic from the listener.
const DATAGRAMS: u16 = 2;
const MAGIC: u16 = 0x4A17;
/// Types of handshakes (§3.2.1); from 1000 on they are rejections.
const INDUCTION: u32 = 1;
const CONCLUSION: u32 = 0xFFFF_FFFF;
const REJECTIONS: u32 = 1000;
/// How long to wait, after the probe, for a late acceptance that must be shut down. A listener drops a silent caller by itself after 5 s
/// (libsrt).
const FAREWELL_WITHIN: Duration = Duration::from_secs(5);
/// How long an accepted stream stays open. If it closes before the listener's program has taken it from libsrt, the program may hang and
/// accept no other stream (srt-live-transmit 1.5.1).
const FAREWELL_AFTER: Duration = Duration::from_secs(1);
/// The extensions that follow: HSREQ, and CONFIG with the stream id.
const FLAGS: u16 = 1 | 4;
/// The flag of the extension with key material, and the types of that extension in the request and the response (§3.2.1.2).
const HAS_KEY: u16 = 2;
const KMREQ: u16 = 3;
const KMRSP: u16 = 4;
/// The encryption field that proposes AES-128.
const AES_128: u8 = 2;
/// The type of the listener's response to HSREQ (§3.2.1.1).
const HSRSP: u16 = 2;
/// The rejection that libsrt sends when its program has stopped accepting callers.
const BACKLOG_FULL: u32 = 1005;
/// The rejection of a wrong passphrase.
const WRONG_PASSPHRASE: u32 = 1010;
/// HSREQ (§3.2.1.1): our version, the flags of a live sender, and latencies in both directions in ms.
const HSREQ: [u8; 16] = [0, 1, 0, 3, 0, 1, 5, 1, 0, 0, 0, 0xBF, 0, 120, 0, 120];
/// The type of the stream id's extension (§3.2.1.3).
const SID: u16 = 5;

/// Names of rejection codes (libsrt's access control); others are reported by number.
const REASONS: [(u32, &str); 28] = [
    (1000, "unknown"),
    (1001, "system"),
    (1002, "by the application"),
    (1003, "no resources"),
    (1004, "rogue"),
    (1005, "backlog full"),
    (1006, "internal error"),
    (1007, "closing"),
    (1008, "version"),
    (1009, "cookie"),
    (1010, "wrong passphrase"),
    (1011, "a passphrase on one side alone"),
    (1012, "message API"),
    (1013, "congestion control"),
    (1014, "packet filter"),
    (1015, "group"),
    (1016, "timeout"),
    (1017, "cipher"),
    (2400, "bad request"),
    (2401, "unauthorized"),
    (2402, "overload"),
    (2403, "forbidden"),
    (2404, "not found"),
    (2405, "mode not supported"),
    (2409, "conflict"),
    (2423, "locked"),
    (2500, "internal server error"),
    (2503, "down"),
];

/// A received handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reply {
    version: u32,
    /// The extension field.
    extensions: u16,
    kind: u32,
    /// The listener's socket id.
    socket: u32,
    cookie: u32,
    /// Whether the listener sent key material back: it could unwrap our key.
    has_key: bool,
    /// How long the listener buffers a packet before its program can read it.
    latency: Duration,
}

/// Performs the handshake as far as the check requires.
pub(super) async fn shake(probe: &Probe<'_>, srt: &SrtCheck) -> Result<(), Fault> {
    let (to, secrets, deadline) = (probe.aim.probe_addr, &probe.aim.check.secrets, &probe.deadline);
    let [a, b, c, d, e, f, g, h] = super::random()?;
    // The top bits stay clear: in a socket id they mark groups, in a packet number control packets.
    let socket = u32::from_be_bytes([a & 0x3F, b, c, d]);
    let first = u32::from_be_bytes([e & 0x7F, f, g, h]);
    let asking = udp::connect(to).await?;
    let reply_to_us = |octets: &[u8]| read(octets, socket);

    let hello = handshake([4, INDUCTION, 0], DATAGRAMS, [first, socket], to.ip(), &[]);
    let induced = |octets: &[u8]| reply_to_us(octets).filter(|reply| reply.kind != CONCLUSION);
    let induced = asking.ask("handshake", &hello, deadline, induced).await?;
    if induced.kind >= REJECTIONS {
        return rejected(induced.kind, srt);
    }
    if (induced.version, induced.extensions, induced.kind) != (5, MAGIC, INDUCTION) {
        let Reply { version, extensions, .. } = induced;
        let what = format!("version {version} with {extensions:#06x}, not 5 with {MAGIC:#06x}");
        return Err(Fault::at("handshake", what));
    }
    let streamid = match (&srt.publish, &srt.streamid) {
        (Some(name), _) => probe.memory.next_stream()?.srt_stream_id(srt, name),
        (None, Some(streamid)) => streamid.clone(),
        (None, None) => return Ok(()),
    };

    let key = secrets.passphrase.as_ref().map(|words| probe.prepared.stream_key(words)).transpose()?;
    let material = key.as_ref().map(|key| extension(KMREQ, &key.message)).unwrap_or_default();
    let extensions = [&HSREQ[..], &sid(&secrets.substitute_key(&streamid)), &material].concat();
    let flags = if key.is_some() { FLAGS | HAS_KEY } else { FLAGS };
    let wish = handshake([5, CONCLUSION, induced.cookie], flags, [first, socket], to.ip(), &extensions);
    let mut stream = Stream { asking: Arc::new(asking), socket, answered: None };
    let concluded = stream.asking.ask("stream", &wish, deadline, |octets| conclusion(octets, socket)).await?;
    stream.answered = Some(concluded);
    match concluded.kind {
        // A listener without `enforcedencryption` accepts a caller whose stream it cannot decrypt.
        CONCLUSION if key.is_some() && !concluded.has_key => rejected(WRONG_PASSPHRASE, srt),
        CONCLUSION if srt.publish.is_some() => {
            let accepted = Accepted {
                asking: &stream.asking,
                ours: socket,
                theirs: concluded.socket,
                first,
                since: deadline.passed(),
                latency: concluded.latency,
                key: key.as_ref(),
            };
            accepted.publish(deadline).await
        }
        CONCLUSION => Ok(()),
        REJECTIONS..CONCLUSION => rejected(concluded.kind, srt),
        kind => Err(Fault::at("stream", format!("a handshake of type {kind}, not a conclusion"))),
    }
}

/// A requested stream. Dropping it shuts the stream down, whether the probe ended, timed out or was withdrawn. A listener with a single
/// caller at a time would otherwise be closed to all others for some seconds.
struct Stream {
    asking: Arc<Datagrams>,
    /// Our socket id.
    socket: u32,
    /// The listener's answer, if it has arrived.
    answered: Option<Reply>,
}

impl Drop for Stream {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (asking, socket, answered) = (self.asking.clone(), self.socket, self.answered);
        runtime.spawn(async move {
            let late = asking.receive(|octets| conclusion(octets, socket));
            let reply = match answered {
                Some(reply) => reply,
                None => match tokio::time::timeout(FAREWELL_WITHIN, late).await {
                    Ok(Ok(reply)) => reply,
                    _ => return,
                },
            };
            if reply.kind == CONCLUSION {
                tokio::time::sleep(FAREWELL_AFTER).await;
                asking.send_and_forget(&shutdown(reply.socket));
            }
        });
    }
}

/// Reads the answer to a conclusion. A second answer to a repeated induction is ignored.
fn conclusion(octets: &[u8], socket: u32) -> Option<Reply> {
    read(octets, socket).filter(|reply| reply.kind != INDUCTION)
}

fn rejected(code: u32, srt: &SrtCheck) -> Result<(), Fault> {
    match srt.on_reject {
        SrtRejectPolicy::Pass if code != BACKLOG_FULL => Ok(()),
        SrtRejectPolicy::Pass | SrtRejectPolicy::Fail => {
            let reason = REASONS.iter().find(|(known, _)| *known == code);
            let reason = reason.map_or(String::new(), |(_, words)| format!(" ({words})"));
            Err(Fault::at("stream", format!("rejected: {code}{reason}")))
        }
    }
}

fn handshake(
    [version, kind, cookie]: [u32; 3],
    field: u16,
    [first, socket]: [u32; 2],
    peer: IpAddr,
    extensions: &[u8],
) -> Vec<u8> {
    let mut octets = control(IS_HANDSHAKE, 0);
    octets.extend(version.to_be_bytes());
    octets.extend([0, if kind == CONCLUSION && field & HAS_KEY != 0 { AES_128 } else { 0 }]);
    octets.extend(field.to_be_bytes());
    // The first packet number, the MTU, the flow window: libsrt's defaults.
    for word in [first, 1500, 8192, kind, socket, cookie] {
        octets.extend(word.to_be_bytes());
    }
    octets.extend(swapped(&match peer {
        IpAddr::V4(v4) => [&v4.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    }));
    octets.extend(extensions);
    octets
}

/// The header of a control packet with this type and destination socket. Its timestamp is 0: the connection begins with it.
pub(super) fn control(kind: u16, socket: u32) -> Vec<u8> {
    let mut octets = kind.to_be_bytes().to_vec();
    octets.extend([0; 10]);
    octets.extend(socket.to_be_bytes());
    octets
}

fn shutdown(socket: u32) -> Vec<u8> {
    [control(IS_SHUTDOWN, socket), vec![0; 4]].concat()
}

/// The stream id extension. `check` limits the id to 512 octets.
fn sid(streamid: &str) -> Vec<u8> {
    let mut text = streamid.as_bytes().to_vec();
    text.resize(text.len().next_multiple_of(4), 0);
    extension(SID, &swapped(&text))
}

/// An extension of a handshake; its content is whole words.
fn extension(kind: u16, content: &[u8]) -> Vec<u8> {
    let words = u16::try_from(content.len() / 4).unwrap_or(u16::MAX);
    [&kind.to_be_bytes()[..], &words.to_be_bytes(), content].concat()
}

/// Whether these extensions have key material. A KMRSP of one word is the listener's error instead.
fn has_key(extensions: &[u8]) -> bool {
    find_extension(extensions, KMRSP).is_some_and(|content| content.len() > 4)
}

/// The listener's latency as a receiver: the upper half of the third word of HSRSP.
fn latency(extensions: &[u8]) -> Duration {
    let field = find_extension(extensions, HSRSP).and_then(|content| content.get(8..)?.first_chunk());
    Duration::from_millis(field.map_or(0, |ms| u16::from_be_bytes(*ms).into()))
}

/// The content of the first extension of a type.
fn find_extension(mut extensions: &[u8], kind: u16) -> Option<&[u8]> {
    while let Some(([a, b, c, d], rest)) = extensions.split_first_chunk() {
        let words = usize::from(u16::from_be_bytes([*c, *d]));
        let (content, rest) = rest.split_at_checked(4 * words)?;
        if u16::from_be_bytes([*a, *b]) == kind {
            return Some(content);
        }
        extensions = rest;
    }
    None
}

/// Reverses each word of four octets, as libsrt does with everything that is not a number.
fn swapped(octets: &[u8]) -> Vec<u8> {
    octets.chunks(4).flat_map(|word| word.iter().rev().copied()).collect()
}

/// Reads a handshake that is addressed to our socket.
fn read(octets: &[u8], socket: u32) -> Option<Reply> {
    let (octets, extensions) = octets.split_first_chunk::<HANDSHAKE>()?;
    let word = |at: usize| u32::from_be_bytes([octets[at], octets[at + 1], octets[at + 2], octets[at + 3]]);
    let half = |at: usize| u16::from_be_bytes([octets[at], octets[at + 1]]);
    let ours = half(0) == IS_HANDSHAKE && word(HEADER - 4) == socket;
    ours.then(|| Reply {
        version: word(HEADER),
        extensions: half(HEADER + 6),
        kind: word(HEADER + 20),
        socket: word(HEADER + 24),
        cookie: word(HEADER + 28),
        has_key: has_key(extensions),
        latency: latency(extensions),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert, proptest};

    use super::*;

    #[test]
    fn a_handshake_reads_as_it_was_written() {
        let octets = handshake([5, CONCLUSION, 7], FLAGS, [1, 9], "192.0.2.1".parse().unwrap(), &[]);
        let to_nine = [&octets[..12], &9u32.to_be_bytes(), &octets[16..]].concat();
        let reply = Reply {
            version: 5,
            extensions: FLAGS,
            kind: CONCLUSION,
            socket: 9,
            cookie: 7,
            has_key: false,
            latency: Duration::ZERO,
        };
        assert_eq!(octets.len(), HANDSHAKE);
        assert_eq!(read(&to_nine, 9), Some(reply));
        assert_eq!(read(&to_nine, 8), None, "it is for another");
    }

    #[test]
    fn addresses_and_stream_ids_stand_word_by_word_the_other_way_round() {
        let octets = handshake([4, 1, 0], 2, [0, 0], "192.0.2.1".parse().unwrap(), &[]);
        assert_eq!(octets[48..56], [1, 2, 0, 192, 0, 0, 0, 0]);
        assert_eq!(sid("#!::r"), [0, 5, 0, 2, b':', b':', b'!', b'#', 0, 0, 0, b'r']);
    }

    #[test]
    fn a_rejection_has_its_reason_where_it_is_a_failure() {
        let srt = |rejected| SrtCheck { streamid: Some("s".into()), on_reject: rejected, publish: None };
        assert!(rejected(1011, &srt(SrtRejectPolicy::Pass)).is_ok());
        assert!(
            rejected(BACKLOG_FULL, &srt(SrtRejectPolicy::Pass)).is_err(),
            "the program accepts no callers"
        );
        let cause = |code| match rejected(code, &srt(SrtRejectPolicy::Fail)) {
            Err(Fault::Target(cause)) => cause.to_string(),
            other => panic!("{other:?}"),
        };
        assert_eq!(cause(1011), "stream: rejected: 1011 (a passphrase on one side alone)");
        assert_eq!(cause(3000), "stream: rejected: 3000");
    }

    proptest! {
        // Packets for other sockets are ignored.
        #[test]
        fn reading_never_panics(octets in prop::collection::vec(any::<u8>(), 0..100), socket in any::<u32>()) {
            let ours = octets.get(12..16) == Some(&socket.to_be_bytes()[..]);
            prop_assert!(ours || read(&octets, socket).is_none());
        }
    }
}
