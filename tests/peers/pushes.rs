//! Checks that publish, against real media servers, with the checks and settings that docs/media-servers.md shows.

mod matrix;
mod nginx;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns::files::clusters;
use steerdns::files::diagnostic::SourceFile;
use steerdns::health::check::{CheckKind, RtmpCheck, SrtCheck, SrtRejectPolicy};
use steerdns::health::probe_details::ProbeDetail;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::support::ports::free_port;
use crate::support::probing::{LONG, SHORT};
use crate::support::programs::{Program, found, node_module};
use crate::support::served::{PATIENCE, until_or};
use crate::support::web::Prober;
use crate::support::{media, skipped};

const FFMPEG: &str = "/usr/bin/ffmpeg";
const SRT: &str = "/usr/bin/srt-live-transmit";
/// Where `./check peers --install` puts MediaMTX, if it has micromamba.
const MEDIAMTX: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/conda/bin/mediamtx");
const KEY: &str = "the-probes-key";
const PASSPHRASE: &str = "correct horse battery";

/// The code blocks of one language in a section of the page, for a nameserver on this machine.
fn shown(section: &str, language: &str) -> Vec<String> {
    let mut sections = include_str!("../../docs/media-servers.md").split("\n## ");
    let section = sections.find_map(|text| text.strip_prefix(&format!("{section}\n"))).unwrap();
    let blocks = section.split("```").filter_map(|block| block.strip_prefix(&format!("{language}\n")));
    blocks.map(|block| block.replace("192.0.2.53", "127.0.0.1")).collect()
}

/// A check of a section of the page.
fn check(section: &str, key: &str) -> CheckKind {
    let source = SourceFile { path: "clusters.toml".into(), text: shown(section, "toml").remove(0) };
    let checks = clusters::parse_clusters_config(&Arc::new(source), &mut Vec::new()).checks;
    checks.into_iter().find(|check| &*check.key.value == key).unwrap().check.kind
}

fn rtmp(app: &str, publish: Option<&str>) -> RtmpCheck {
    RtmpCheck { app: app.into(), host: None, play: None, publish: publish.map(Into::into) }
}

fn srt(publish: Option<&str>) -> CheckKind {
    CheckKind::Srt(SrtCheck {
        streamid: None,
        on_reject: SrtRejectPolicy::Fail,
        publish: publish.map(Into::into),
    })
}

/// Probes until the outcome and the notes are the wanted ones.
async fn until(prober: &Prober, wanted: impl Fn(&str, &[ProbeDetail]) -> bool) -> String {
    let began = Instant::now();
    loop {
        let (outcome, notes) = prober.probe().await;
        if wanted(&outcome, &notes) {
            return outcome;
        }
        assert!(began.elapsed() < PATIENCE / 2, "still: {outcome} {notes:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn listens(kind: CheckKind, at: SocketAddr) {
    until(&Prober::new(kind, at).within(SHORT), |outcome, _| outcome == "succeeded").await;
}

/// Waits until a check reads a load above 0, while a stream is played.
async fn reads_load(section: &str, at: SocketAddr, rtmp: SocketAddr, stream: &str) {
    let _encoder = Program::run(media::publisher(rtmp, stream));
    let play = format!(
        "until ffmpeg -nostdin -v quiet -i 'rtmp://{rtmp}/live/{stream}' -c copy -f null -; do sleep 0.2; done"
    );
    let _viewer = Program::start("sh", &["-c", &play]);
    let is_load = |note: &ProbeDetail| matches!(note, ProbeDetail::Load { used } if *used > 0.0);
    until(&Prober::new(check(section, "load"), at), |_, notes| notes.iter().any(is_load)).await;
}

/// Waits until ffmpeg decodes a file of this format, without a complaint, to two black frames of 64 x 64 pixels.
fn holds_the_picture(file: &Path, format: &str) {
    let decoded = || {
        let output = "-fps_mode passthrough -pix_fmt gray -f rawvideo -".split(' ');
        Command::new(FFMPEG)
            .args(["-nostdin", "-v", "error", "-f", format, "-i"])
            .arg(file)
            .args(output)
            .output()
            .unwrap()
    };
    let is_black = || matches!(decoded(), run if run.stdout == [0; 2 * 64 * 64] && run.stderr.is_empty());
    until_or("the picture is there", is_black, || String::from_utf8_lossy(&decoded().stderr).into());
}

#[tokio::test(flavor = "multi_thread")]
async fn ffmpeg_as_a_listener_gets_the_picture() {
    if !found(&[FFMPEG]) {
        return;
    }
    let (scratch, [one, other]) = (tempfile::tempdir().unwrap(), [(); 2].map(|()| free_port()));
    let listeners = [
        (
            format!("-listen 1 -i rtmp://{one}/live/probe"),
            CheckKind::Rtmp(rtmp("live", Some("probe"))),
            one,
            None,
        ),
        (
            format!("-f mpegts -i srt://{other}?mode=listener&passphrase=0123456789"),
            srt(Some("probe")),
            other,
            Some("0123456789"),
        ),
    ];
    for (input, kind, at, passphrase) in listeners {
        let file = scratch.path().join(format!("{}.h264", at.port()));
        let words = format!("-nostdin -v quiet {input} -c copy {}", file.display());
        let _listener = Program::start(FFMPEG, &words.split(' ').collect::<Vec<_>>());
        let prober = Prober::new(kind, at).knowing(None, passphrase).within(LONG);
        assert_eq!(until(&prober, |outcome, _| outcome != "connect: refused").await, "succeeded", "{input}");
        holds_the_picture(&file, "h264");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn srt_live_transmit_decrypts_the_picture_or_rejects_the_passphrase() {
    if !found(&[SRT, FFMPEG]) {
        return;
    }
    let wrong = "stream: rejected: 1010 (wrong passphrase)";
    let cases = [
        ("", None, "succeeded"),
        ("&passphrase=0123456789", Some("0123456789"), "succeeded"),
        ("&passphrase=0123456789&pbkeylen=32", Some("0123456789"), "succeeded"),
        ("&passphrase=0123456789", Some("9876543210"), wrong),
        ("&passphrase=0123456789&enforcedencryption=false", Some("9876543210"), wrong),
        ("", Some("0123456789"), "stream: rejected: 1011 (a passphrase on one side alone)"),
    ];
    for (options, passphrase, told) in cases {
        let (scratch, at) = (tempfile::tempdir().unwrap(), free_port());
        let output = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let urls =
            [format!("srt://{at}?mode=listener{options}"), format!("udp://{}", output.local_addr().unwrap())];
        let _listener = Program::start(SRT, &["-q", "-loglevel:fatal", &urls[0], &urls[1]]);
        listens(srt(None), at).await;
        let prober = Prober::new(srt(Some("probe")), at).knowing(None, passphrase).within(LONG);
        assert_eq!(prober.outcome().await, told, "{options}");
        if told == "succeeded" {
            let (file, mut got) = (scratch.path().join("got.ts"), vec![0; 1500]);
            let length = timeout(LONG, output.recv(&mut got)).await.unwrap().unwrap();
            fs::write(&file, &got[..length]).unwrap();
            holds_the_picture(&file, "mpegts");
        }
    }
}

/// node-media-server says `NetStream.Publish.Start` before it checks the signature, and answers no pings.
#[tokio::test]
async fn node_media_server_starts_a_stream_that_it_refuses_and_is_not_believed() {
    let Some(modules) = node_module("node-media-server") else { return };
    let refused = "publish: closed after `NetStream.Publish.Start`: is the key right?";
    for (auth, told) in [("publish: false", "succeeded"), ("publish: true, secret: 'a'", refused)] {
        let [at, http] = [(); 2].map(|()| free_port());
        let mut words = media::node_media_server(at, http);
        words[2] = words[2].replace("publish: false", auth);
        let _server = Program::start_in(&words[0], &words[1..], &modules);
        listens(CheckKind::Rtmp(rtmp("live", None)), at).await;
        let prober = Prober::new(CheckKind::Rtmp(rtmp("live", Some("probe"))), at).within(LONG);
        // A busy server may close only after the probe has stopped waiting.
        until(&prober, |outcome, _| outcome == told).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mediamtx_takes_the_pushes_of_the_page_and_tells_its_load() {
    if !Path::new(MEDIAMTX).exists() || !found(&[FFMPEG]) {
        return skipped("MediaMTX is not installed (`./check peers --install`, with micromamba)");
    }
    let (scratch, [over_rtmp, over_srt, metrics]) =
        (tempfile::tempdir().unwrap(), [(); 3].map(|()| free_port()));
    let own = "  - { user: show, pass: show, permissions: [{ action: publish }, { action: read }] }\npaths:";
    let settings =
        shown("MediaMTX", "yaml").remove(0).replace("THE-KEY", KEY).replace("THE-PASSPHRASE", PASSPHRASE);
    let settings = format!(
        "{}rtsp: no\nhls: no\nwebrtc: no\nrtmpAddress: {over_rtmp}\nsrtAddress: {over_srt}\nmetricsAddress: {metrics}\n\
         logDestinations: [file]\nlogFile: log\npathDefaults: {{ runOnReady: 'touch hook-ran' }}\n",
        settings.replace("paths:", own)
    );
    fs::write(scratch.path().join("mediamtx.yml"), settings).unwrap();
    let _server = Program::start_in(MEDIAMTX, &["mediamtx.yml"], scratch.path());
    listens(srt(None), over_srt).await;
    let log = || fs::read_to_string(scratch.path().join("log")).unwrap();
    let prober = |name, at, key, passphrase| {
        Prober::new(check("MediaMTX", name), at).knowing(Some(key), Some(passphrase)).within(LONG)
    };
    for (count, (name, at)) in (1..).zip([("push", over_rtmp), ("push-srt", over_srt)]) {
        assert_eq!(prober(name, at, KEY, PASSPHRASE).outcome().await, "succeeded", "{name}: {}", log());
        until_or(
            "it took the stream",
            || log().matches("is publishing to path 'live/probe-").count() == count,
            log,
        );
    }
    let wrong = [
        prober("push", over_rtmp, "wrong", PASSPHRASE),
        prober("push-srt", over_srt, "wrong", PASSPHRASE),
        prober("push-srt", over_srt, KEY, "another passphrase"),
    ];
    let told = tokio::join!(wrong[0].outcome(), wrong[1].outcome(), wrong[2].outcome());
    println!("MediaMTX with wrong secrets: {told:?}");
    assert!(told.0.starts_with("publish: "), "{told:?}");
    assert!(told.1.starts_with("stream: rejected") && told.2.starts_with("stream: rejected"), "{told:?}");
    assert!(!scratch.path().join("hook-ran").exists());
    reads_load("MediaMTX", metrics, over_rtmp, "show?user=show&pass=show").await;
}
