//! An RTMP session: C0 C1 -> S0 S1 S2 -> C2, `connect` -> `_result`, and the commands that viewers and encoders share.

use std::io::ErrorKind;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::amf::{NULL, called, counted, property, read_number, read_string, string};
use super::chunks::{Chunks, Message, chunked};
use super::deadline::Deadline;
use super::fault::Fault;
use crate::health::check::{CheckSecrets, RtmpCheck};

/// The version in C0 and S0.
const VERSION: u8 = 3;
/// The length of C1, C2, S1 and S2, in octets.
const HANDSHAKE: usize = 1536;
/// How much is read, in octets, before an expected answer must have arrived.
pub(super) const ANSWER_MAX: usize = 64 * 1024;

const ACKNOWLEDGEMENT: u8 = 3;
/// A user control message (§6.2).
pub(super) const USER_CONTROL: u8 = 4;
/// The event type of PingResponse (§7.1.7).
const PONG: [u8; 2] = [0, 7];
const WINDOW_SIZE: u8 = 5;
const COMMAND_AMF3: u8 = 17;
/// A command in AMF0 (§7.1.1).
pub(super) const COMMAND: u8 = 20;

/// The scheme of a `tcUrl`, and its default port.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scheme(&'static str, u16);

/// RTMP over TCP.
pub(super) const PLAIN: Scheme = Scheme("rtmp", 1935);
/// RTMP over TLS.
pub(super) const ENCRYPTED: Scheme = Scheme("rtmps", 443);

/// A connection after the handshake.
#[derive(Debug)]
pub(super) struct Session<S> {
    stream: S,
    /// The received chunks.
    pub chunks: Chunks,
    /// The number of octets received.
    pub read: usize,
    /// The number of responses to pings.
    pub pongs: usize,
    acknowledged: usize,
    window: usize,
    /// What must not be repeated of the server's words.
    secrets: CheckSecrets,
}

/// Shakes hands and sends `connect`.
pub(super) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    rtmp: &RtmpCheck,
    secrets: &CheckSecrets,
    scheme: Scheme,
    to: SocketAddr,
    deadline: &Deadline,
) -> Result<Session<S>, Fault> {
    let s1 = deadline.step("handshake", handshake(&mut stream)).await?;
    let chunks = Chunks::new();
    let mut session = Session {
        stream,
        chunks,
        read: 0,
        pongs: 0,
        acknowledged: 0,
        window: usize::MAX,
        secrets: secrets.clone(),
    };
    // C2 and the command are sent together.
    let command = [s1, chunked(3, COMMAND, 0, &command(rtmp, secrets, scheme, to))].concat();
    deadline.step("application", session.ask("connect", 1.0, &command)).await?;
    Ok(session)
}

/// Completes the handshake, and closes the connection without sending a command.
pub(super) async fn handshake_only(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<(), Fault> {
    let c2 = handshake(&mut stream).await?;
    // The server has responded; the rest only keeps errors out of its log.
    let _ = stream.write_all(&c2).await;
    let _ = stream.shutdown().await;
    Ok(())
}

async fn handshake(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<Vec<u8>, Fault> {
    let io = |error| Fault::io("handshake", &error);
    let mut c0_c1 = vec![0; 1 + HANDSHAKE];
    c0_c1[0] = VERSION;
    // C1: a time of 0, a version of 0, and 1528 arbitrary octets. With that version, servers look for no digest in them.
    c0_c1[9..].iter_mut().zip(1u8..=u8::MAX).for_each(|(octet, value)| *octet = value);
    stream.write_all(&c0_c1).await.map_err(io)?;
    let version = stream.read_u8().await.map_err(io)?;
    if version != VERSION {
        return Err(Fault::at("handshake", format!("S0 says version {version}, not {VERSION}")));
    }
    let mut s1_s2 = vec![0; 2 * HANDSHAKE];
    stream.read_exact(&mut s1_s2).await.map_err(io)?;
    s1_s2.truncate(HANDSHAKE);
    Ok(s1_s2)
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    /// Sends a command and waits for its `_result`; returns what follows the transaction id.
    async fn ask(&mut self, word: &str, transaction: f64, command: &[u8]) -> Result<Vec<u8>, Fault> {
        let layer = "application";
        self.send(layer, command).await?;
        let from = self.read;
        while self.read - from <= ANSWER_MAX {
            while let Some(message) = self.next(layer)? {
                if let Some(answer) = answer(&message, word, transaction, &self.secrets) {
                    return answer;
                }
            }
            if !self.more(layer).await? {
                let hint = if word == "connect" { ": is there such an application?" } else { "" };
                return Err(Fault::at(layer, format!("closed after `{word}`{hint}")));
            }
        }
        Err(Fault::at(layer, format!("64 KiB received, and no answer to `{word}`")))
    }

    /// Sends the commands `before` and `createStream`; returns the id of the message stream.
    pub(super) async fn create_stream(
        &mut self,
        before: &[u8],
        transaction: f64,
        deadline: &Deadline,
    ) -> Result<u32, Fault> {
        let mut create = called("createStream", transaction);
        create.push(NULL);
        let commands = [before, &chunked(3, COMMAND, 0, &create)].concat();
        let created = deadline.step("application", self.ask("createStream", transaction, &commands)).await?;
        stream_id(&created)
            .ok_or_else(|| Fault::at("application", "`createStream` is answered without a stream"))
    }

    /// The failure of the command `word`, if this message is its `_error`, or an `onStatus` of level `error`.
    pub(super) fn refusal(
        &self,
        layer: &'static str,
        word: &str,
        transaction: f64,
        message: &Message,
    ) -> Option<Fault> {
        let (name, answered, values) = read_command(message)?;
        let is_refused = match name {
            b"onStatus" => property(values, "level").as_deref() == Some("error"),
            b"_error" => answered == transaction,
            _ => false,
        };
        is_refused.then(|| refused(layer, word, values, &self.secrets))
    }

    /// Closes our side of the connection. An error is left to the next read, which may still find the server's last words.
    pub(super) async fn shut_down(&mut self) {
        let _ = self.stream.shutdown().await;
    }

    /// Sends chunks.
    pub(super) async fn send(&mut self, layer: &'static str, chunks: &[u8]) -> Result<(), Fault> {
        self.stream.write_all(chunks).await.map_err(|error| Fault::io(layer, &error))?;
        // TLS may buffer them.
        self.stream.flush().await.map_err(|error| Fault::io(layer, &error))
    }

    /// The next whole message that has arrived.
    pub(super) fn next(&mut self, layer: &'static str) -> Result<Option<Message>, Fault> {
        let message = self.chunks.next().map_err(|what| Fault::at(layer, what))?;
        if let Some(Message { kind: WINDOW_SIZE, body }) = &message
            && let Ok(size) = <[u8; 4]>::try_from(&body[..])
        {
            self.window = u32::from_be_bytes(size) as usize;
        }
        if message.as_ref().is_some_and(is_pong) {
            self.pongs += 1;
        }
        Ok(message)
    }

    /// Reads more, and sends the acknowledgements that the server requires (§5.4.3); `false` once it has closed.
    pub(super) async fn more(&mut self, layer: &'static str) -> Result<bool, Fault> {
        let mut octets = [0; 4096];
        let more = match self.stream.read(&mut octets).await {
            // Many servers close TLS without close_notify.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => 0,
            read => read.map_err(|error| Fault::io(layer, &error))?,
        };
        self.chunks.push(&octets[..more]);
        self.read += more;
        if self.read - self.acknowledged >= self.window {
            self.acknowledged = self.read;
            let so_far = u32::try_from(self.read).unwrap_or(u32::MAX).to_be_bytes();
            self.send(layer, &chunked(2, ACKNOWLEDGEMENT, 0, &so_far)).await?;
        }
        Ok(more > 0)
    }
}

/// The `connect` command with its one argument, in AMF0.
fn command(
    rtmp: &RtmpCheck,
    secrets: &CheckSecrets,
    Scheme(scheme, usual_port): Scheme,
    to: SocketAddr,
) -> Vec<u8> {
    let host = rtmp.host.clone().unwrap_or_else(|| match to {
        SocketAddr::V4(v4) => v4.ip().to_string(),
        SocketAddr::V6(v6) => format!("[{}]", v6.ip()),
    });
    let port = if to.port() == usual_port { String::new() } else { format!(":{}", to.port()) };
    let app = secrets.substitute_key(&rtmp.app);
    let url = format!("{scheme}://{host}{port}/{app}");
    let mut body = called("connect", 1.0);
    body.push(3);
    let properties =
        [("app", &*app), ("type", "nonprivate"), ("flashVer", "FMLE/3.0 (steerdns)"), ("tcUrl", &url)];
    for (name, value) in properties {
        counted(&mut body, name);
        string(&mut body, value);
    }
    body.extend([0, 0, 9]);
    body
}

/// Reads a command: its name, its transaction id, and the rest.
fn read_command(message: &Message) -> Option<(&[u8], f64, &[u8])> {
    let command = match (message.kind, &message.body[..]) {
        (COMMAND, body) => body,
        (COMMAND_AMF3, [0, body @ ..]) => body,
        _ => return None,
    };
    let (name, rest) = read_string(command.strip_prefix(&[2])?)?;
    let (transaction, rest) = read_number(rest)?;
    Some((name, transaction, rest))
}

/// The id of the message stream in the `_result` of `createStream`, which follows a null.
fn stream_id(result: &[u8]) -> Option<u32> {
    let (_, rest) = result.split_first()?;
    let (id, _) = read_number(rest)?;
    (id.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&id)).then_some(id as u32)
}

/// Whether a message is the response to a ping.
pub(super) fn is_pong(message: &Message) -> bool {
    message.kind == USER_CONTROL && message.body.starts_with(&PONG)
}

/// Whether a message is the `_result` or the `_error` of a transaction.
pub(super) fn is_response(message: &Message, transaction: f64) -> bool {
    matches!(read_command(message), Some((b"_result" | b"_error", answered, _)) if answered == transaction)
}

/// The code of an `onStatus`.
pub(super) fn status(message: &Message) -> Option<String> {
    read_command(message)
        .filter(|(name, ..)| *name == b"onStatus")
        .and_then(|(.., values)| property(values, "code"))
}

/// The result of a command, if this message answers it.
fn answer(
    message: &Message,
    word: &str,
    asked: f64,
    secrets: &CheckSecrets,
) -> Option<Result<Vec<u8>, Fault>> {
    match read_command(message)? {
        (b"_result", transaction, rest) if transaction == asked => Some(Ok(rest.to_vec())),
        (b"_error", transaction, rest) if transaction == asked => {
            Some(Err(refused("application", word, rest, secrets)))
        }
        _ => None,
    }
}

/// The failure of a command that the server refused, with its reason.
fn refused(layer: &'static str, word: &str, values: &[u8], secrets: &CheckSecrets) -> Fault {
    let words = property(values, "description").filter(|words| !words.is_empty());
    let words = words.or_else(|| property(values, "code")).unwrap_or_default();
    Fault::at(layer, format!("`{word}` refused: {}", secrets.redact_key(&words)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;
    use crate::io::probe::amf::number;

    fn answer(message: &Message, word: &str, asked: f64) -> Option<Result<Vec<u8>, Fault>> {
        super::answer(message, word, asked, &CheckSecrets::default())
    }

    fn reply(name: &str, transaction: f64) -> Message {
        let mut body = called(name, transaction);
        body.push(3);
        counted(&mut body, "code");
        string(&mut body, "NetConnection.Connect.Rejected");
        counted(&mut body, "description");
        string(&mut body, "no such application");
        body.extend([0, 0, 9]);
        Message { kind: COMMAND, body }
    }

    #[test]
    fn a_result_of_our_connect_is_success() {
        assert!(matches!(answer(&reply("_result", 1.0), "connect", 1.0), Some(Ok(_))));
        assert!(answer(&reply("_result", 2.0), "connect", 1.0).is_none());
        assert!(answer(&reply("onBWDone", 1.0), "connect", 1.0).is_none());
    }

    #[test]
    fn a_result_in_amf3_is_understood() {
        let Message { body, .. } = reply("_result", 1.0);
        let message = Message { kind: COMMAND_AMF3, body: [&[0], &body[..]].concat() };
        assert!(matches!(answer(&message, "connect", 1.0), Some(Ok(_))));
    }

    #[test]
    fn an_error_has_the_servers_reason() {
        let Some(Err(Fault::Target(cause))) = answer(&reply("_error", 1.0), "connect", 1.0) else {
            panic!("no failure")
        };
        assert_eq!(cause.to_string(), "application: `connect` refused: no such application");
    }

    #[test]
    fn the_url_names_scheme_host_port_and_application() {
        let rtmp = RtmpCheck { app: "live".into(), host: None, play: None, publish: None };
        let has = |scheme: Scheme, to: &str, url: &str| {
            assert_eq!(
                property(&command(&rtmp, &CheckSecrets::default(), scheme, to.parse().unwrap()), "tcUrl")
                    .unwrap(),
                url
            );
        };
        has(PLAIN, "192.0.2.1:1935", "rtmp://192.0.2.1/live");
        has(PLAIN, "[2001:db8::1]:1936", "rtmp://[2001:db8::1]:1936/live");
        has(ENCRYPTED, "192.0.2.1:443", "rtmps://192.0.2.1/live");
    }

    #[test]
    fn a_stream_is_a_whole_number_behind_a_null() {
        let mut result = vec![NULL];
        number(&mut result, 1.0);
        assert_eq!(stream_id(&result), Some(1));
        result.truncate(5);
        assert_eq!(stream_id(&result), None);
        for wrong in [0.5, -1.0, 1e12, f64::NAN] {
            let mut result = vec![NULL];
            number(&mut result, wrong);
            assert_eq!(stream_id(&result), None, "{wrong}");
        }
    }

    proptest! {
        // Reading an answer never panics.
        #[test]
        fn garbage_is_no_answer(kind in 16u8..22, body in prop::collection::vec(any::<u8>(), 0..200)) {
            let message = Message { kind, body };
            let _ = (stream_id(&message.body), status(&message), answer(&message, "connect", 1.0));
        }
    }
}
