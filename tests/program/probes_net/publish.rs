//! Tests RTMP and SRT publish probes against mock servers that accept streams, reject them, or only pretend
//! to accept them.

use std::collections::HashSet;
use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use steerdns_core::health::check::{CheckKind, RtmpCheck, SrtCheck, SrtRejectPolicy};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::mock_udp::spawn_udp_server;
use super::rtmp::{encode_command, encode_message, encode_on_status};
use super::srt::handshake_reply;
use crate::support::fixture::{SERVICES_TOML, SINGAPORE, ServerFixture, resolve_play, wait_for_verdict};
use crate::support::probing::{LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::support::server_process::wait_until;
use crate::support::web::TestProber;

/// How the mock server handles `publish`.
#[derive(Clone, Copy, Debug)]
enum IngestBehavior {
    Accepts,
    /// Accepts the stream, but does not answer pings.
    AcceptsWithoutPings,
    /// Accepts the stream, then responds to nothing until the client closes the connection.
    AcceptsSilently,
    /// Reads the stream while it checks the key: answers the ping, and then closes.
    AnswersAndCloses,
    /// Reads nothing after the start, and closes cleanly seconds later, as MediaMTX does over TLS.
    StartsAndClosesLate,
    /// Answers pings until the start, then closes only when the client does, like a proxy in front of a
    /// frozen server.
    FreezesBehindProxy,
    /// Rejects the stream, and echoes the name and the key in the error.
    Rejects,
    Closes,
    /// Sends `NetStream.Publish.Start` only in `onFCPublish`, as SRS does while its hook hangs.
    Hangs,
    StartsAndCloses,
    StartsAndFreezes,
}

/// A mock RTMP ingest server.
struct MockIngestServer {
    addr: SocketAddr,
    behavior: Mutex<IngestBehavior>,
    /// The stream names of all `publish` commands.
    stream_names: Mutex<Vec<String>>,
    /// For each connection that was read to the end: its commands, and the first two bytes of each video
    /// message.
    transcripts: Mutex<Vec<Vec<String>>>,
}

impl MockIngestServer {
    async fn start(behavior: IngestBehavior) -> Arc<MockIngestServer> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, behavior) = (listener.local_addr().unwrap(), Mutex::new(behavior));
        let ingest = Arc::new(MockIngestServer {
            addr,
            behavior,
            stream_names: Mutex::default(),
            transcripts: Mutex::default(),
        });
        let serving = ingest.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve_connection(stream));
            }
        });
        ingest
    }

    async fn serve_connection(self: Arc<MockIngestServer>, mut stream: TcpStream) -> std::io::Result<()> {
        stream.read_exact(&mut [0; 1537]).await?;
        stream.write_all(&[&[3][..], &[0; 2 * 1536]].concat()).await?;
        stream.read_exact(&mut [0; 1536]).await?;
        let behavior = *self.behavior.lock().unwrap();
        let mut transcript = Vec::<String>::new();
        while let Ok((kind, body)) = read_message(&mut stream).await {
            let has_started = transcript.iter().any(|command_name| command_name == "publish");
            if kind == 4
                && matches!(
                    behavior,
                    IngestBehavior::Accepts
                        | IngestBehavior::AnswersAndCloses
                        | IngestBehavior::FreezesBehindProxy
                )
            {
                stream.write_all(&encode_message(4, &[0, 7, 0, 0, 0, 0])).await?;
                if has_started && matches!(behavior, IngestBehavior::AnswersAndCloses) {
                    stream.shutdown().await?;
                }
            }
            transcript.extend((kind == 9).then(|| format!("{:02x?}", &body[..2])));
            if kind != 20 {
                continue;
            }
            let (command_name, rest) = parse_amf0_string(&body);
            let transaction = f64::from_be_bytes(rest[1..9].try_into().unwrap());
            let answer = match &*command_name {
                _ if has_started && matches!(behavior, IngestBehavior::AcceptsSilently) => Vec::new(),
                "connect" => encode_command("_result", transaction, &[]),
                // Servers need not know this command.
                "releaseStream" => encode_command("_error", transaction, &[]),
                "FCPublish" => encode_command(
                    "onFCPublish",
                    0.0,
                    &encode_amf0_object(&[("code", "NetStream.Publish.Start")]),
                ),
                "createStream" => {
                    encode_command("_result", transaction, &[&[0][..], &1f64.to_be_bytes()].concat())
                }
                "publish" => self.respond_to_publish(behavior, parse_amf0_string(&rest[10..]).0),
                _ => Vec::new(),
            };
            stream.write_all(&answer).await?;
            match (&*command_name, behavior) {
                ("publish", IngestBehavior::Closes | IngestBehavior::StartsAndCloses) => {
                    stream.shutdown().await?
                }
                ("publish", IngestBehavior::StartsAndFreezes) => std::future::pending().await,
                ("publish", IngestBehavior::StartsAndClosesLate) => {
                    tokio::time::sleep(5 * SHORT_TIMEOUT).await;
                    stream.shutdown().await?;
                    return stream.read_to_end(&mut Vec::new()).await.map(drop);
                }
                ("publish", IngestBehavior::FreezesBehindProxy) => {
                    return stream.read_to_end(&mut Vec::new()).await.map(drop);
                }
                _ => transcript.push(command_name),
            }
        }
        self.transcripts.lock().unwrap().push(transcript);
        Ok(())
    }

    /// Records the stream name, and returns the response to `publish`.
    fn respond_to_publish(&self, behavior: IngestBehavior, name: String) -> Vec<u8> {
        self.stream_names.lock().unwrap().push(name.clone());
        let description = format!("{name} has the key {}", name.rsplit('=').next().unwrap());
        match behavior {
            IngestBehavior::Closes | IngestBehavior::Hangs => Vec::new(),
            IngestBehavior::Rejects => encode_command(
                "onStatus",
                0.0,
                &encode_amf0_object(&[("level", "error"), ("code", &description)]),
            ),
            _ => encode_on_status("status", "NetStream.Publish.Start"),
        }
    }

    /// Returns a prober that publishes to this server with the key `s3cret`.
    fn build_prober(&self) -> TestProber {
        let rtmp =
            RtmpCheck { app: "live".into(), host: None, play: None, publish: Some("p?k=${KEY}".into()) };
        TestProber::new(CheckKind::Rtmp(rtmp), self.addr)
            .with_secrets(Some("s3cret"), None)
            .with_timeout(LONG_TIMEOUT)
    }
}

/// Reads the probe's next RTMP message, and returns its type and body. Expects a full header and 128-byte
/// chunks.
async fn read_message(stream: &mut TcpStream) -> std::io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 12];
    stream.read_exact(&mut header).await?;
    let mut body = vec![0; usize::from(u16::from_be_bytes([header[5], header[6]]))];
    for (index, chunk) in body.chunks_mut(128).enumerate() {
        if index > 0 {
            stream.read_u8().await?;
        }
        stream.read_exact(chunk).await?;
    }
    Ok((header[7], body))
}

/// Parses a short AMF0 string, and returns it with the remaining bytes.
fn parse_amf0_string(bytes: &[u8]) -> (String, &[u8]) {
    let (text, rest) = bytes[3..].split_at(usize::from(bytes[2]));
    (String::from_utf8(text.into()).unwrap(), rest)
}

fn encode_amf0_object(properties: &[(&str, &str)]) -> Vec<u8> {
    let length_prefixed = |text: &str| [&[0, text.len() as u8], text.as_bytes()].concat();
    let properties = properties
        .iter()
        .flat_map(|(name, value)| [length_prefixed(name), vec![2], length_prefixed(value)].concat());
    [3].into_iter().chain(properties).chain([0, 0, 9]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_starts_a_stream_sends_a_key_frame_and_ends_the_stream() {
    let push = async |behavior, extra_command| {
        let ingest = MockIngestServer::start(behavior).await;
        assert_eq!(ingest.build_prober().probe_result().await, "succeeded", "{behavior:?}");
        wait_until("the connection is closed", || !ingest.transcripts.lock().unwrap().is_empty());
        assert_eq!(
            ingest.transcripts.lock().unwrap()[0].join(" "),
            format!(
                "connect releaseStream FCPublish createStream publish [17, 00] [17, 01] [27, 01] {extra_command}FCUnpublish deleteStream"
            )
        );
        let name = ingest.stream_names.lock().unwrap()[0].clone();
        assert!(name.starts_with("p-") && name.ends_with("-000?k=s3cret"), "{name}");
    };
    tokio::join!(
        push(IngestBehavior::Accepts, ""),
        push(IngestBehavior::AcceptsWithoutPings, "createStream "),
        push(IngestBehavior::AcceptsSilently, "createStream ")
    );
}

#[tokio::test]
async fn server_that_accepts_connections_but_not_streams_fails() {
    let cases = [
        (IngestBehavior::Rejects, LONG_TIMEOUT, "-000?… has the key ${KEY}"),
        (
            IngestBehavior::Closes,
            LONG_TIMEOUT,
            "closed after `publish`; check that the server allows the probe to publish",
        ),
        (
            IngestBehavior::StartsAndCloses,
            LONG_TIMEOUT,
            "closed after `NetStream.Publish.Start`; check the stream key",
        ),
        (
            IngestBehavior::AnswersAndCloses,
            LONG_TIMEOUT,
            "closed after `NetStream.Publish.Start`; check the stream key",
        ),
        (
            IngestBehavior::StartsAndClosesLate,
            LONG_TIMEOUT,
            "closed after `NetStream.Publish.Start`; check the stream key",
        ),
        (
            IngestBehavior::FreezesBehindProxy,
            5 * SHORT_TIMEOUT,
            "server accepted the stream but did not read it within 2000 ms",
        ),
        (IngestBehavior::Hangs, 5 * SHORT_TIMEOUT, "no response within 2000 ms"),
        (
            IngestBehavior::StartsAndFreezes,
            5 * SHORT_TIMEOUT,
            "server accepted the stream but did not read it within 2000 ms",
        ),
    ];
    let probes = cases.map(|(behavior, deadline, suffix)| async move {
        let result = MockIngestServer::start(behavior)
            .await
            .build_prober()
            .with_timeout(deadline)
            .probe_result()
            .await;
        assert!(result.starts_with("publish: ") && result.ends_with(suffix), "{behavior:?}: {result}");
    });
    JoinSet::from_iter(probes).join_all().await;
}

#[tokio::test]
async fn concurrent_probes_from_two_nameservers_use_unique_stream_names() {
    let ingest = MockIngestServer::start(IngestBehavior::Accepts).await;
    let nameservers = [Arc::new(ingest.build_prober()), Arc::new(ingest.build_prober())];
    let probes =
        nameservers.iter().cycle().take(20).cloned().map(|prober| async move { prober.probe_result().await });
    assert_eq!(probes.collect::<JoinSet<_>>().join_all().await, ["succeeded"; 20]);
    assert_eq!(ingest.stream_names.lock().unwrap().iter().collect::<HashSet<_>>().len(), 20);
}

/// Publishes to an SRT listener that accepts the stream and replies to the frame with control packets of
/// `reply_types`. Returns the probe result as text.
async fn publish_over_srt(reply_types: &'static [u8], passphrase: Option<&str>) -> String {
    let caller = Mutex::new([0; 4]);
    let server = spawn_udp_server(move |_, request| match (request[0] >> 7, request.len()) {
        (1, 64) => vec![handshake_reply(request, 5, 0x4A17, 1)],
        (1, 65..) => {
            caller.lock().unwrap().copy_from_slice(&request[40..44]);
            vec![handshake_reply(request, 5, 5, 0xFFFF_FFFF)]
        }
        (1, _) => Vec::new(),
        _ => {
            let next = (u32::from_be_bytes(request[..4].try_into().unwrap()) + 1).to_be_bytes();
            let caller = *caller.lock().unwrap();
            reply_types.iter().map(|kind| [&[0x80, *kind][..], &[0; 10], &caller, &next].concat()).collect()
        }
    })
    .await;
    let srt = SrtCheck { streamid: None, on_reject: SrtRejectPolicy::Fail, publish: Some("probe".into()) };
    let deadline = if reply_types.is_empty() { 5 * SHORT_TIMEOUT } else { LONG_TIMEOUT };
    TestProber::new(CheckKind::Srt(srt), server.addr)
        .with_secrets(None, passphrase)
        .with_timeout(deadline)
        .probe_result()
        .await
}

#[tokio::test]
async fn srt_listener_must_acknowledge_the_frame_and_keep_the_stream_open() {
    const ACK: u8 = 2;
    const SHUTDOWN: u8 = 5;
    let shut_down = "publish: server accepted the stream, then shut it down; \
                     check that the server allows the probe to publish";
    assert_eq!(publish_over_srt(&[ACK], None).await, "succeeded");
    assert_eq!(publish_over_srt(&[SHUTDOWN], None).await, shut_down);
    assert_eq!(publish_over_srt(&[ACK, SHUTDOWN], None).await, shut_down);
    assert_eq!(publish_over_srt(&[], None).await, "publish: no response within 2000 ms");
    // The listener accepts the stream, but has no key to decrypt it.
    assert_eq!(
        publish_over_srt(&[ACK], Some("0123456789")).await,
        "stream: rejected with code 1010 (wrong passphrase)"
    );
}

/// Publishes to an SRT listener whose ACK of data packet `n` (from 0) reports `free(n)` packets of buffer
/// space. Returns the probe result as text.
async fn publish_over_srt_with_buffer(free: fn(u32) -> u32, deadline: Duration) -> String {
    let caller = Mutex::new([0; 4]);
    let server = spawn_udp_server(move |_, request| match (request[0] >> 7, request.len()) {
        (1, 64) => vec![handshake_reply(request, 5, 0x4A17, 1)],
        (1, 65..) => {
            caller.lock().unwrap().copy_from_slice(&request[40..44]);
            vec![handshake_reply(request, 5, 5, 0xFFFF_FFFF)]
        }
        (1, _) => Vec::new(),
        _ => {
            let next = u32::from_be_bytes(request[..4].try_into().unwrap()) + 1;
            let body = [next, 0, 0, free(u32::from(request[7]) - 1)].map(u32::to_be_bytes).concat();
            vec![[&[0x80, 2][..], &[0; 10], &*caller.lock().unwrap(), &body].concat()]
        }
    })
    .await;
    let srt = SrtCheck { streamid: None, on_reject: SrtRejectPolicy::Fail, publish: Some("probe".into()) };
    TestProber::new(CheckKind::Srt(srt), server.addr).with_timeout(deadline).probe_result().await
}

#[tokio::test]
async fn an_srt_listener_whose_buffer_only_fills_is_not_reading() {
    assert_eq!(publish_over_srt_with_buffer(|_| 8190, LONG_TIMEOUT).await, "succeeded");
    assert_eq!(
        publish_over_srt_with_buffer(|packet| 8190 - packet.min(4), LONG_TIMEOUT).await,
        "succeeded",
        "a listener that starts reading late is healthy"
    );
    assert_eq!(
        publish_over_srt_with_buffer(|packet| 8190 - packet, 5 * SHORT_TIMEOUT).await,
        "publish: server accepted the stream but did not read it within 2000 ms"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn key_file_is_reread_on_reload_and_the_key_is_never_exposed() {
    let (ingest, spare) = (
        MockIngestServer::start(IngestBehavior::Accepts).await,
        MockIngestServer::start(IngestBehavior::Accepts).await,
    );
    let fixture = ServerFixture::new();
    let clusters = format!(
        "[check.edge]\nkind = \"rtmp\"\npublish = \"p?k=${{KEY}}\"\nkey_file = \"../push.key\"\ninterval = \"200ms\"\n[policy.everywhere]\n\
         [cluster.sin]\nplace = [1.35, 103.82]\nnode.sin-1 = {{ addresses = [\"192.0.2.11\"], probe = [\"{}\"] }}\n\
         node.sin-2 = {{ addresses = [\"192.0.2.12\"], probe = [\"{}\"] }}\n",
        ingest.addr, spare.addr
    );
    fixture.write_file("zones/clusters.toml", &clusters);
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", "20s"));
    fixture.write_file("push.key", "\u{feff}s3cret-1\r\n");
    let server = fixture.start_warm_server();
    let has_pushed =
        |suffix: &str| ingest.stream_names.lock().unwrap().iter().any(|name| name.ends_with(suffix));
    wait_until("the key is sent", || has_pushed("?k=s3cret-1"));
    let checked = server.run_cli(&["check"]);
    let checked = String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap();
    assert!(checked.contains("push.key` contains a secret"), "{checked}");

    fixture.write_file("push.key", "s3cret-2\n");
    server.cli_stdout(&["reload"]);
    wait_until("the new key is sent", || has_pushed("?k=s3cret-2"));
    *ingest.behavior.lock().unwrap() = IngestBehavior::Rejects;
    wait_for_verdict(&server, "sin-1", "down");
    wait_until("sin-1 is out of rotation", || resolve_play(&server, SINGAPORE) == ["192.0.2.12"]);
    assert!(server.admin_get("/status").contains("has the key ${KEY}"));

    let mut outputs = Vec::from(["/status", "/metrics", "/"].map(|path| server.admin_get(path)));
    outputs.push(server.cli_stdout(&["explain", "play.live.example.com", "--client", SINGAPORE]));
    outputs.extend([checked, server.cli_stdout(&["nodes"]), format!("{:?}", server.log_entries())]);
    server.stop();
    outputs.push(fs::read_to_string(fixture.path("state/verdicts.json")).unwrap());
    for text in outputs {
        assert!(!text.contains("s3cret"), "{text}");
    }
}
