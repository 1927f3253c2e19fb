//! Probes that publish, against servers of ours that take streams, refuse them, or only pretend to take them.

use std::collections::HashSet;
use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use steerdns::health::check::{CheckKind, RtmpCheck, SrtCheck, SrtRejectPolicy};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::fake::datagrams;
use super::rtmp::{command, message, status};
use super::srt::reply;
use crate::support::probing::{LONG, SHORT};
use crate::support::served::until;
use crate::support::site::{SERVICES, SINGAPORE, World, played, until_held};
use crate::support::web::Prober;

/// What a server does with `publish`.
#[derive(Clone, Copy, Debug)]
enum Manner {
    Takes,
    /// It takes the stream, and answers no pings.
    TakesWithoutPings,
    /// It takes the stream, and responds to nothing until the client closes the connection.
    TakesSilently,
    /// It reads the stream while it checks the key: it answers the ping, and then closes.
    AnswersAndCloses,
    /// It reads nothing after the start, and closes in order seconds later, as MediaMTX does over TLS.
    StartsAndClosesLate,
    /// It answers pings until the start, and then only closes when the client does, as a proxy does for a frozen server.
    FreezesBehindProxy,
    /// It repeats the name and the key in its refusal.
    Refuses,
    Closes,
    /// It says `NetStream.Publish.Start` in `onFCPublish` alone, as SRS does while its hook hangs.
    Hangs,
    StartsAndCloses,
    StartsAndFreezes,
}

/// An RTMP server of ours.
struct Ingest {
    at: SocketAddr,
    manner: Mutex<Manner>,
    /// The names in all `publish` commands.
    names: Mutex<Vec<String>>,
    /// For each connection that was read to its end, its commands and the first two octets of its video messages.
    stories: Mutex<Vec<Vec<String>>>,
}

impl Ingest {
    async fn start(manner: Manner) -> Arc<Ingest> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (at, manner) = (listener.local_addr().unwrap(), Mutex::new(manner));
        let ingest = Arc::new(Ingest { at, manner, names: Mutex::default(), stories: Mutex::default() });
        let serving = ingest.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        ingest
    }

    async fn serve(self: Arc<Ingest>, mut stream: TcpStream) -> std::io::Result<()> {
        stream.read_exact(&mut [0; 1537]).await?;
        stream.write_all(&[&[3][..], &[0; 2 * 1536]].concat()).await?;
        stream.read_exact(&mut [0; 1536]).await?;
        let manner = *self.manner.lock().unwrap();
        let mut story = Vec::<String>::new();
        while let Ok((kind, body)) = next(&mut stream).await {
            let has_started = story.iter().any(|word| word == "publish");
            if kind == 4
                && matches!(manner, Manner::Takes | Manner::AnswersAndCloses | Manner::FreezesBehindProxy)
            {
                stream.write_all(&message(4, &[0, 7, 0, 0, 0, 0])).await?;
                if has_started && matches!(manner, Manner::AnswersAndCloses) {
                    stream.shutdown().await?;
                }
            }
            story.extend((kind == 9).then(|| format!("{:02x?}", &body[..2])));
            if kind != 20 {
                continue;
            }
            let (word, rest) = text(&body);
            let transaction = f64::from_be_bytes(rest[1..9].try_into().unwrap());
            let answer = match &*word {
                _ if has_started && matches!(manner, Manner::TakesSilently) => Vec::new(),
                "connect" => command("_result", transaction, &[]),
                // Servers need not know this command.
                "releaseStream" => command("_error", transaction, &[]),
                "FCPublish" => command("onFCPublish", 0.0, &object(&[("code", "NetStream.Publish.Start")])),
                "createStream" => command("_result", transaction, &[&[0][..], &1f64.to_be_bytes()].concat()),
                "publish" => self.answer(manner, text(&rest[10..]).0),
                _ => Vec::new(),
            };
            stream.write_all(&answer).await?;
            match (&*word, manner) {
                ("publish", Manner::Closes | Manner::StartsAndCloses) => stream.shutdown().await?,
                ("publish", Manner::StartsAndFreezes) => std::future::pending().await,
                ("publish", Manner::StartsAndClosesLate) => {
                    tokio::time::sleep(5 * SHORT).await;
                    stream.shutdown().await?;
                    return stream.read_to_end(&mut Vec::new()).await.map(drop);
                }
                ("publish", Manner::FreezesBehindProxy) => {
                    return stream.read_to_end(&mut Vec::new()).await.map(drop);
                }
                _ => story.push(word),
            }
        }
        self.stories.lock().unwrap().push(story);
        Ok(())
    }

    fn answer(&self, manner: Manner, name: String) -> Vec<u8> {
        self.names.lock().unwrap().push(name.clone());
        let words = format!("{name} has the key {}", name.rsplit('=').next().unwrap());
        match manner {
            Manner::Closes | Manner::Hangs => Vec::new(),
            Manner::Refuses => command("onStatus", 0.0, &object(&[("level", "error"), ("code", &words)])),
            _ => status("status", "NetStream.Publish.Start"),
        }
    }

    fn prober(&self) -> Prober {
        let rtmp =
            RtmpCheck { app: "live".into(), host: None, play: None, publish: Some("p?k=${KEY}".into()) };
        Prober::new(CheckKind::Rtmp(rtmp), self.at).knowing(Some("s3cret"), None).within(LONG)
    }
}

/// The type and the body of the probe's next message, which has a full header and chunks of 128 octets.
async fn next(stream: &mut TcpStream) -> std::io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 12];
    stream.read_exact(&mut header).await?;
    let mut body = vec![0; usize::from(u16::from_be_bytes([header[5], header[6]]))];
    for (at, chunk) in body.chunks_mut(128).enumerate() {
        if at > 0 {
            stream.read_u8().await?;
        }
        stream.read_exact(chunk).await?;
    }
    Ok((header[7], body))
}

/// A short string in AMF0, and the rest.
fn text(octets: &[u8]) -> (String, &[u8]) {
    let (text, rest) = octets[3..].split_at(usize::from(octets[2]));
    (String::from_utf8(text.into()).unwrap(), rest)
}

fn object(properties: &[(&str, &str)]) -> Vec<u8> {
    let counted = |text: &str| [&[0, text.len() as u8], text.as_bytes()].concat();
    let properties =
        properties.iter().flat_map(|(name, value)| [counted(name), vec![2], counted(value)].concat());
    [3].into_iter().chain(properties).chain([0, 0, 9]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_starts_a_stream_sends_a_key_frame_and_ends_the_stream() {
    let push = async |manner, receipt| {
        let ingest = Ingest::start(manner).await;
        assert_eq!(ingest.prober().outcome().await, "succeeded", "{manner:?}");
        until("the connection has ended", || !ingest.stories.lock().unwrap().is_empty());
        assert_eq!(
            ingest.stories.lock().unwrap()[0].join(" "),
            format!(
                "connect releaseStream FCPublish createStream publish [17, 00] [17, 01] [27, 01] {receipt}FCUnpublish deleteStream"
            )
        );
        let name = ingest.names.lock().unwrap()[0].clone();
        assert!(name.starts_with("p-") && name.ends_with("-000?k=s3cret"), "{name}");
    };
    tokio::join!(
        push(Manner::Takes, ""),
        push(Manner::TakesWithoutPings, "createStream "),
        push(Manner::TakesSilently, "createStream ")
    );
}

#[tokio::test]
async fn a_server_that_accepts_connections_but_no_streams_fails() {
    let cases = [
        (Manner::Refuses, LONG, "-000?… has the key ${KEY}"),
        (Manner::Closes, LONG, "closed after `publish`: does the server let the probe publish?"),
        (Manner::StartsAndCloses, LONG, "closed after `NetStream.Publish.Start`: is the key right?"),
        (Manner::AnswersAndCloses, LONG, "closed after `NetStream.Publish.Start`: is the key right?"),
        (Manner::StartsAndClosesLate, LONG, "closed after `NetStream.Publish.Start`: is the key right?"),
        (
            Manner::FreezesBehindProxy,
            5 * SHORT,
            "the stream started, and the server did not read it within 2000 ms",
        ),
        (Manner::Hangs, 5 * SHORT, "no answer within 2000 ms"),
        (
            Manner::StartsAndFreezes,
            5 * SHORT,
            "the stream started, and the server did not read it within 2000 ms",
        ),
    ];
    let refused = cases.map(|(manner, allowed, end)| async move {
        let told = Ingest::start(manner).await.prober().within(allowed).outcome().await;
        assert!(told.starts_with("publish: ") && told.ends_with(end), "{manner:?}: {told}");
    });
    JoinSet::from_iter(refused).join_all().await;
}

#[tokio::test]
async fn simultaneous_probes_of_two_nameservers_share_no_stream_name() {
    let ingest = Ingest::start(Manner::Takes).await;
    let nameservers = [Arc::new(ingest.prober()), Arc::new(ingest.prober())];
    let probes =
        nameservers.iter().cycle().take(20).cloned().map(|prober| async move { prober.outcome().await });
    assert_eq!(probes.collect::<JoinSet<_>>().join_all().await, ["succeeded"; 20]);
    assert_eq!(ingest.names.lock().unwrap().iter().collect::<HashSet<_>>().len(), 20);
}

/// The outcome of a push to an SRT listener that accepts the stream, and answers the picture with control packets of these types.
async fn over_srt(answers: &'static [u8], passphrase: Option<&str>) -> String {
    let caller = Mutex::new([0; 4]);
    let server = datagrams(move |_, heard| match (heard[0] >> 7, heard.len()) {
        (1, 64) => vec![reply(heard, 5, 0x4A17, 1)],
        (1, 65..) => {
            caller.lock().unwrap().copy_from_slice(&heard[40..44]);
            vec![reply(heard, 5, 5, 0xFFFF_FFFF)]
        }
        (1, _) => Vec::new(),
        _ => {
            let next = (u32::from_be_bytes(heard[..4].try_into().unwrap()) + 1).to_be_bytes();
            let caller = *caller.lock().unwrap();
            answers.iter().map(|kind| [&[0x80, *kind][..], &[0; 10], &caller, &next].concat()).collect()
        }
    })
    .await;
    let srt = SrtCheck { streamid: None, on_reject: SrtRejectPolicy::Fail, publish: Some("probe".into()) };
    let allowed = if answers.is_empty() { 5 * SHORT } else { LONG };
    Prober::new(CheckKind::Srt(srt), server.at).knowing(None, passphrase).within(allowed).outcome().await
}

#[tokio::test]
async fn an_srt_listener_must_acknowledge_the_picture_and_keep_the_stream() {
    const ACK: u8 = 2;
    const SHUTDOWN: u8 = 5;
    let shut_down = "publish: accepted, then shut down: does the server let the probe publish?";
    assert_eq!(over_srt(&[ACK], None).await, "succeeded");
    assert_eq!(over_srt(&[SHUTDOWN], None).await, shut_down);
    assert_eq!(over_srt(&[ACK, SHUTDOWN], None).await, shut_down);
    assert_eq!(over_srt(&[], None).await, "publish: no answer within 2000 ms");
    // It takes the stream without the key to read it.
    assert_eq!(over_srt(&[ACK], Some("0123456789")).await, "stream: rejected: 1010 (wrong passphrase)");
}

/// The outcome of a push to an SRT listener whose ACK of the n-th data packet (from 0) reports `free(n)` packets of buffer space.
async fn over_srt_with_buffer(free: fn(u32) -> u32, allowed: Duration) -> String {
    let caller = Mutex::new([0; 4]);
    let server = datagrams(move |_, heard| match (heard[0] >> 7, heard.len()) {
        (1, 64) => vec![reply(heard, 5, 0x4A17, 1)],
        (1, 65..) => {
            caller.lock().unwrap().copy_from_slice(&heard[40..44]);
            vec![reply(heard, 5, 5, 0xFFFF_FFFF)]
        }
        (1, _) => Vec::new(),
        _ => {
            let next = u32::from_be_bytes(heard[..4].try_into().unwrap()) + 1;
            let body = [next, 0, 0, free(u32::from(heard[7]) - 1)].map(u32::to_be_bytes).concat();
            vec![[&[0x80, 2][..], &[0; 10], &*caller.lock().unwrap(), &body].concat()]
        }
    })
    .await;
    let srt = SrtCheck { streamid: None, on_reject: SrtRejectPolicy::Fail, publish: Some("probe".into()) };
    Prober::new(CheckKind::Srt(srt), server.at).within(allowed).outcome().await
}

#[tokio::test]
async fn an_srt_listener_whose_buffer_only_fills_is_not_reading() {
    assert_eq!(over_srt_with_buffer(|_| 8190, LONG).await, "succeeded");
    assert_eq!(over_srt_with_buffer(|packet| 8190 - packet.min(4), LONG).await, "succeeded", "it reads late");
    assert_eq!(
        over_srt_with_buffer(|packet| 8190 - packet, 5 * SHORT).await,
        "publish: the stream was accepted, and the server did not read it within 2000 ms"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_comes_from_its_file_at_each_reload_and_is_shown_nowhere() {
    let (ingest, spare) = (Ingest::start(Manner::Takes).await, Ingest::start(Manner::Takes).await);
    let world = World::new();
    let clusters = format!(
        "[check.edge]\nkind = \"rtmp\"\npublish = \"p?k=${{KEY}}\"\nkey_file = \"../push.key\"\ninterval = \"200ms\"\n[policy.everywhere]\n\
         [cluster.sin]\nplace = [1.35, 103.82]\nnode.sin-1 = {{ addresses = [\"192.0.2.11\"], probe = [\"{}\"] }}\n\
         node.sin-2 = {{ addresses = [\"192.0.2.12\"], probe = [\"{}\"] }}\n",
        ingest.at, spare.at
    );
    world.write("zones/clusters.toml", &clusters);
    world.write("zones/live.example.com.toml", &SERVICES.replace("5s", "20s"));
    world.write("push.key", "\u{feff}s3cret-1\r\n");
    let served = world.serve_warm();
    let has_pushed = |end: &str| ingest.names.lock().unwrap().iter().any(|name| name.ends_with(end));
    until("the key is sent", || has_pushed("?k=s3cret-1"));
    let checked = served.run(&["check"]);
    let checked = String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap();
    assert!(checked.contains("push.key` holds a secret, and its mode"), "{checked}");

    world.write("push.key", "s3cret-2\n");
    served.told(&["reload"]);
    until("the new key is sent", || has_pushed("?k=s3cret-2"));
    *ingest.manner.lock().unwrap() = Manner::Refuses;
    until_held(&served, "sin-1", "down");
    until("it has left the answers", || played(&served, SINGAPORE) == ["192.0.2.12"]);
    assert!(served.get("/status").contains("has the key ${KEY}"));

    let mut shown = Vec::from(["/status", "/metrics", "/"].map(|path| served.get(path)));
    shown.push(served.told(&["explain", "play.live.example.com", "--client", SINGAPORE]));
    shown.extend([checked, served.told(&["nodes"]), format!("{:?}", served.log())]);
    served.stop();
    shown.push(fs::read_to_string(world.path("state/verdicts.json")).unwrap());
    for text in shown {
        assert!(!text.contains("s3cret"), "{text}");
    }
}
