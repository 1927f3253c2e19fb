//! The RTMP client session: the handshake (C0 C1 -> S0 S1 S2 -> C2), `connect` -> `_result`, and the commands
//! shared by playing and publishing.

mod amf;
pub(super) mod chunk;
pub(super) mod play;
pub(super) mod publish;

use std::io::ErrorKind;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use self::amf::{
    NULL, begin_command, find_string_property, read_length_prefixed, read_number, write_length_prefixed,
    write_string, write_strings,
};
use self::chunk::{ChunkDecoder, RtmpMessage, encode_message};
use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use steerdns_core::health::check::{CheckSecrets, RtmpCheck};

/// The version in C0 and S0.
const VERSION: u8 = 3;
/// Length of C1, C2, S1 and S2, in bytes.
const HANDSHAKE_LEN: usize = 1536;
/// Maximum number of bytes to read while waiting for an expected response.
pub(super) const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// The codecs of Enhanced RTMP v2. MediaMTX sends most of them only to a player that announces them.
const PLAYABLE_CODECS: [&str; 11] =
    ["av01", "vp09", "vp08", "hvc1", "avc1", "Opus", "fLaC", "ac-3", "ec-3", "mp4a", ".mp3"];

const ACKNOWLEDGEMENT: u8 = 3;
/// A user control message (§6.2).
pub(super) const USER_CONTROL: u8 = 4;
/// The event type of PingResponse (§7.1.7).
const PING_RESPONSE: [u8; 2] = [0, 7];
const WINDOW_SIZE: u8 = 5;
const COMMAND_AMF3: u8 = 17;
/// A command in AMF0 (§7.1.1).
pub(super) const COMMAND_AMF0: u8 = 20;

/// The scheme of a `tcUrl`, and its default port.
#[derive(Clone, Copy, Debug)]
pub(super) struct RtmpScheme(&'static str, u16);

pub(super) const RTMP_SCHEME: RtmpScheme = RtmpScheme("rtmp", 1935);
pub(super) const RTMPS_SCHEME: RtmpScheme = RtmpScheme("rtmps", 443);

/// An RTMP connection that has completed the handshake.
#[derive(Debug)]
pub(super) struct RtmpSession<S> {
    stream: S,
    pub decoder: ChunkDecoder,
    pub bytes_received: usize,
    pub pong_count: usize,
    bytes_acknowledged: usize,
    ack_window: usize,
    /// Secrets to redact from the server's messages.
    secrets: CheckSecrets,
}

pub(super) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    check: &RtmpCheck,
    secrets: &CheckSecrets,
    scheme: RtmpScheme,
    address: SocketAddr,
    deadline: &ProbeDeadline,
) -> Result<RtmpSession<S>, ProbeError> {
    let s1 = deadline.run_step("handshake", handshake(&mut stream)).await?;
    let decoder = ChunkDecoder::new();
    let mut session = RtmpSession {
        stream,
        decoder,
        bytes_received: 0,
        pong_count: 0,
        bytes_acknowledged: 0,
        ack_window: usize::MAX,
        secrets: secrets.clone(),
    };
    // C2 and the command are sent together.
    let command =
        [s1, encode_message(3, COMMAND_AMF0, 0, &encode_connect_command(check, secrets, scheme, address))]
            .concat();
    deadline.run_step("application", session.call_command("connect", 1.0, &command)).await?;
    Ok(session)
}

/// Completes the RTMP handshake, then closes the connection without sending a command.
pub(super) async fn handshake_only(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<(), ProbeError> {
    let c2 = handshake(&mut stream).await?;
    // The server has already responded. The rest only keeps errors out of its log.
    let _ = stream.write_all(&c2).await;
    let _ = stream.shutdown().await;
    Ok(())
}

/// Starts the RTMP handshake: sends C0 and C1, and reads S0, S1 and S2. Returns S1, which the caller must
/// echo as C2.
async fn handshake(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<Vec<u8>, ProbeError> {
    let to_error = |error| ProbeError::from_io("handshake", &error);
    let mut c0_c1 = vec![0; 1 + HANDSHAKE_LEN];
    c0_c1[0] = VERSION;
    // C1: time 0, version 0 and 1528 arbitrary bytes. With version 0, servers do not look for a digest in
    // them.
    c0_c1[9..].iter_mut().zip(1u8..=u8::MAX).for_each(|(byte, value)| *byte = value);
    stream.write_all(&c0_c1).await.map_err(to_error)?;
    let version = stream.read_u8().await.map_err(to_error)?;
    if version != VERSION {
        return Err(ProbeError::at_layer(
            "handshake",
            format!("unsupported RTMP version {version} in S0 (expected {VERSION})"),
        ));
    }
    let mut s1_s2 = vec![0; 2 * HANDSHAKE_LEN];
    stream.read_exact(&mut s1_s2).await.map_err(to_error)?;
    s1_s2.truncate(HANDSHAKE_LEN);
    Ok(s1_s2)
}

impl<S: AsyncRead + AsyncWrite + Unpin> RtmpSession<S> {
    /// Waits for the `_result` for `transaction_id`, and returns the encoded values after that ID.
    async fn call_command(
        &mut self,
        command_name: &str,
        transaction_id: f64,
        command: &[u8],
    ) -> Result<Vec<u8>, ProbeError> {
        let layer = "application";
        self.send(layer, command).await?;
        let start_bytes = self.bytes_received;
        while self.bytes_received - start_bytes <= MAX_RESPONSE_BYTES {
            while let Some(message) = self.next_message(layer)? {
                if let Some(result) =
                    parse_command_result(&message, command_name, transaction_id, &self.secrets)
                {
                    return result;
                }
            }
            if !self.receive_more(layer).await? {
                let hint = if command_name == "connect" { "; check that the application exists" } else { "" };
                return Err(ProbeError::at_layer(
                    layer,
                    format!("connection closed after `{command_name}`{hint}"),
                ));
            }
        }
        Err(ProbeError::at_layer(layer, format!("no response to `{command_name}` after reading 64 KiB")))
    }

    /// Sends the encoded commands in `preamble`, followed by `createStream`. Returns the ID of the new
    /// message stream.
    pub(super) async fn create_stream(
        &mut self,
        preamble: &[u8],
        transaction_id: f64,
        deadline: &ProbeDeadline,
    ) -> Result<u32, ProbeError> {
        let mut create = begin_command("createStream", transaction_id);
        create.push(NULL);
        let commands = [preamble, &encode_message(3, COMMAND_AMF0, 0, &create)].concat();
        let created = deadline
            .run_step("application", self.call_command("createStream", transaction_id, &commands))
            .await?;
        parse_stream_id(&created).ok_or_else(|| {
            ProbeError::at_layer("application", "`createStream` response has no valid stream ID")
        })
    }

    /// Returns a failure if `message` is the `_error` response to `transaction_id`, or an `onStatus` with
    /// level `error`.
    pub(super) fn detect_rejection(
        &self,
        layer: &'static str,
        command_name: &str,
        transaction_id: f64,
        message: &RtmpMessage,
    ) -> Option<ProbeError> {
        let (name, response_id, values) = parse_command(message)?;
        let is_rejected = match name {
            b"onStatus" => find_string_property(values, "level").as_deref() == Some("error"),
            b"_error" => response_id == transaction_id,
            _ => false,
        };
        is_rejected.then(|| rejection_error(layer, command_name, values, &self.secrets))
    }

    /// Closes the sending side of the connection. Errors are left to the next read, which may still receive
    /// the server's final messages.
    pub(super) async fn shutdown(&mut self) {
        let _ = self.stream.shutdown().await;
    }

    pub(super) async fn send(&mut self, layer: &'static str, bytes: &[u8]) -> Result<(), ProbeError> {
        self.stream.write_all(bytes).await.map_err(|error| ProbeError::from_io(layer, &error))?;
        // TLS may buffer the data.
        self.stream.flush().await.map_err(|error| ProbeError::from_io(layer, &error))
    }

    /// Returns the next message that has already been received, if any. Records the acknowledgement window
    /// size and counts ping responses.
    pub(super) fn next_message(&mut self, layer: &'static str) -> Result<Option<RtmpMessage>, ProbeError> {
        let message = self.decoder.next_message().map_err(|reason| ProbeError::at_layer(layer, reason))?;
        if let Some(RtmpMessage { kind: WINDOW_SIZE, body }) = &message
            && let Ok(size) = <[u8; 4]>::try_from(&body[..])
        {
            self.ack_window = u32::from_be_bytes(size) as usize;
        }
        if message.as_ref().is_some_and(is_pong) {
            self.pong_count += 1;
        }
        Ok(message)
    }

    /// Reads more bytes into the decoder, and sends any acknowledgement that the server requires (RTMP
    /// specification §5.4.3). Returns `false` once the server has closed the connection.
    pub(super) async fn receive_more(&mut self, layer: &'static str) -> Result<bool, ProbeError> {
        let mut buf = [0; 4096];
        let len = match self.stream.read(&mut buf).await {
            // Many servers close TLS without close_notify.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => 0,
            read => read.map_err(|error| ProbeError::from_io(layer, &error))?,
        };
        self.decoder.push(&buf[..len]);
        self.bytes_received += len;
        if self.bytes_received - self.bytes_acknowledged >= self.ack_window {
            self.bytes_acknowledged = self.bytes_received;
            let total = u32::try_from(self.bytes_received).unwrap_or(u32::MAX).to_be_bytes();
            self.send(layer, &encode_message(2, ACKNOWLEDGEMENT, 0, &total)).await?;
        }
        Ok(len > 0)
    }
}

/// The URL uses the check's host, or else the probed `address`. `secrets` supplies any key in the application
/// name.
fn encode_connect_command(
    check: &RtmpCheck,
    secrets: &CheckSecrets,
    RtmpScheme(scheme, default_port): RtmpScheme,
    address: SocketAddr,
) -> Vec<u8> {
    let host = check.host.clone().unwrap_or_else(|| match address {
        SocketAddr::V4(v4) => v4.ip().to_string(),
        SocketAddr::V6(v6) => format!("[{}]", v6.ip()),
    });
    let port = if address.port() == default_port { String::new() } else { format!(":{}", address.port()) };
    let app = secrets.substitute_key(&check.app);
    let url = format!("{scheme}://{host}{port}/{app}");
    let mut body = begin_command("connect", 1.0);
    body.push(3);
    let properties =
        [("app", &*app), ("type", "nonprivate"), ("flashVer", "FMLE/3.0 (steerdns)"), ("tcUrl", &url)];
    for (name, value) in properties {
        write_length_prefixed(&mut body, name);
        write_string(&mut body, value);
    }
    if check.play.is_some() {
        write_length_prefixed(&mut body, "fourCcList");
        write_strings(&mut body, &PLAYABLE_CODECS);
    }
    body.extend([0, 0, 9]);
    body
}

/// Returns the command's name, transaction ID and remaining AMF0-encoded values, or `None` if it is not a
/// valid command.
fn parse_command(message: &RtmpMessage) -> Option<(&[u8], f64, &[u8])> {
    let command = match (message.kind, &message.body[..]) {
        (COMMAND_AMF0, body) => body,
        (COMMAND_AMF3, [0, body @ ..]) => body,
        _ => return None,
    };
    let (name, rest) = read_length_prefixed(command.strip_prefix(&[2])?)?;
    let (transaction_id, rest) = read_number(rest)?;
    Some((name, transaction_id, rest))
}

/// Parses the message stream ID from the `_result` of `createStream`, where it follows a null.
fn parse_stream_id(result: &[u8]) -> Option<u32> {
    let (_, rest) = result.split_first()?;
    let (id, _) = read_number(rest)?;
    (id.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&id)).then_some(id as u32)
}

pub(super) fn is_pong(message: &RtmpMessage) -> bool {
    message.kind == USER_CONTROL && message.body.starts_with(&PING_RESPONSE)
}

pub(super) fn is_response(message: &RtmpMessage, transaction_id: f64) -> bool {
    matches!(parse_command(message), Some((b"_result" | b"_error", response_id, _)) if response_id == transaction_id)
}

/// Returns the `code` property, such as `NetStream.Publish.Start`, if `message` is an RTMP `onStatus`
/// command.
pub(super) fn parse_status_code(message: &RtmpMessage) -> Option<String> {
    parse_command(message)
        .filter(|(name, ..)| *name == b"onStatus")
        .and_then(|(.., values)| find_string_property(values, "code"))
}

/// Returns the encoded result values, or an error for a rejection. Returns `None` if `message` is not the
/// response to `expected_id`.
fn parse_command_result(
    message: &RtmpMessage,
    command_name: &str,
    expected_id: f64,
    secrets: &CheckSecrets,
) -> Option<Result<Vec<u8>, ProbeError>> {
    match parse_command(message)? {
        (b"_result", transaction_id, rest) if transaction_id == expected_id => Some(Ok(rest.to_vec())),
        (b"_error", transaction_id, rest) if transaction_id == expected_id => {
            Some(Err(rejection_error("application", command_name, rest, secrets)))
        }
        _ => None,
    }
}

/// Takes the reason from the response's AMF0-encoded `values`, with secrets redacted.
fn rejection_error(
    layer: &'static str,
    command_name: &str,
    values: &[u8],
    secrets: &CheckSecrets,
) -> ProbeError {
    let reason = find_string_property(values, "description").filter(|reason| !reason.is_empty());
    let reason = reason.or_else(|| find_string_property(values, "code")).unwrap_or_default();
    ProbeError::at_layer(layer, format!("`{command_name}` rejected: {}", secrets.redact_key(&reason)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;
    use crate::probe::rtmp::amf::write_number;

    fn parse_result(
        message: &RtmpMessage,
        command_name: &str,
        expected_id: f64,
    ) -> Option<Result<Vec<u8>, ProbeError>> {
        super::parse_command_result(message, command_name, expected_id, &CheckSecrets::default())
    }

    fn build_reply(name: &str, transaction_id: f64) -> RtmpMessage {
        let mut body = begin_command(name, transaction_id);
        body.push(3);
        write_length_prefixed(&mut body, "code");
        write_string(&mut body, "NetConnection.Connect.Rejected");
        write_length_prefixed(&mut body, "description");
        write_string(&mut body, "no such application");
        body.extend([0, 0, 9]);
        RtmpMessage { kind: COMMAND_AMF0, body }
    }

    #[test]
    fn only_the_matching_result_completes_connect() {
        assert!(matches!(parse_result(&build_reply("_result", 1.0), "connect", 1.0), Some(Ok(_))));
        assert!(parse_result(&build_reply("_result", 2.0), "connect", 1.0).is_none());
        assert!(parse_result(&build_reply("onBWDone", 1.0), "connect", 1.0).is_none());
    }

    #[test]
    fn amf3_result_is_parsed() {
        let RtmpMessage { body, .. } = build_reply("_result", 1.0);
        let message = RtmpMessage { kind: COMMAND_AMF3, body: [&[0], &body[..]].concat() };
        assert!(matches!(parse_result(&message, "connect", 1.0), Some(Ok(_))));
    }

    #[test]
    fn error_includes_the_servers_reason() {
        let Some(Err(ProbeError::Target(cause))) = parse_result(&build_reply("_error", 1.0), "connect", 1.0)
        else {
            panic!("expected a target failure")
        };
        assert_eq!(cause.to_string(), "application: `connect` rejected: no such application");
    }

    #[test]
    fn tc_url_contains_scheme_host_port_and_application() {
        let check = RtmpCheck { app: "live".into(), host: None, play: None, publish: None };
        let assert_url = |scheme: RtmpScheme, address: &str, url: &str| {
            assert_eq!(
                find_string_property(
                    &encode_connect_command(
                        &check,
                        &CheckSecrets::default(),
                        scheme,
                        address.parse().unwrap()
                    ),
                    "tcUrl"
                )
                .unwrap(),
                url
            );
        };
        assert_url(RTMP_SCHEME, "192.0.2.1:1935", "rtmp://192.0.2.1/live");
        assert_url(RTMP_SCHEME, "[2001:db8::1]:1936", "rtmp://[2001:db8::1]:1936/live");
        assert_url(RTMPS_SCHEME, "192.0.2.1:443", "rtmps://192.0.2.1/live");
    }

    #[test]
    fn only_a_player_announces_codecs() {
        let list = b"\0\x0afourCcList\x0a\0\0\0\x0b\x02\0\x04av01";
        for play in [None, Some("monitor".into())] {
            let check = RtmpCheck { app: "live".into(), host: None, play, publish: None };
            let address = "192.0.2.1:1935".parse().unwrap();
            let command = encode_connect_command(&check, &CheckSecrets::default(), RTMP_SCHEME, address);
            assert_eq!(command.windows(list.len()).any(|window| window == list), check.play.is_some());
        }
    }

    #[test]
    fn stream_id_is_an_integer_after_a_null() {
        let mut result = vec![NULL];
        write_number(&mut result, 1.0);
        assert_eq!(parse_stream_id(&result), Some(1));
        result.truncate(5);
        assert_eq!(parse_stream_id(&result), None);
        for invalid in [0.5, -1.0, 1e12, f64::NAN] {
            let mut result = vec![NULL];
            write_number(&mut result, invalid);
            assert_eq!(parse_stream_id(&result), None, "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(kind in 16u8..22, body in prop::collection::vec(any::<u8>(), 0..200)) {
            let message = RtmpMessage { kind, body };
            let _ = (parse_stream_id(&message.body), parse_status_code(&message), parse_result(&message, "connect", 1.0));
        }
    }
}
