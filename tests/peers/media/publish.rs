//! Tests health checks that publish a stream against real media servers, using the checks and settings in
//! docs/media-servers.md.

mod load_recipes;
mod matrix;
mod nginx;
mod node_exporter;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_config::clusters;
use steerdns_config::diagnostic::SourceFile;
use steerdns_core::health::check::{CheckKind, RtmpCheck, SrtCheck, SrtRejectPolicy};
use steerdns_core::health::probe_details::ProbeDetail;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::support::ports::free_port;
use crate::support::probing::{LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::support::programs::{ChildProcess, are_installed, find_node_module};
use crate::support::server_process::{TEST_TIMEOUT, wait_until_with_details};
use crate::support::web::TestProber;
use crate::support::{media, report_skipped};

const FFMPEG: &str = "/usr/bin/ffmpeg";
const SRT_LIVE_TRANSMIT: &str = "/usr/bin/srt-live-transmit";
/// Where `./check peers --install` puts MediaMTX, if micromamba is available.
const MEDIAMTX: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/conda/bin/mediamtx");
const KEY: &str = "the-probes-key";
const PASSPHRASE: &str = "correct horse battery";

/// Returns the `language` code blocks in a `section` of docs/media-servers.md, with the nameserver's address
/// replaced by loopback.
fn doc_code_blocks(section: &str, language: &str) -> Vec<String> {
    let mut sections = include_str!("../../../docs/media-servers.md").split("\n## ");
    let section = sections.find_map(|text| text.strip_prefix(&format!("{section}\n"))).unwrap();
    let blocks = section.split("```").filter_map(|block| block.strip_prefix(&format!("{language}\n")));
    blocks.map(|block| block.replace("192.0.2.53", "127.0.0.1")).collect()
}

/// Returns the check named `key` in a `section` of docs/media-servers.md.
fn documented_check(section: &str, key: &str) -> CheckKind {
    let source =
        SourceFile { path: "clusters.toml".into(), text: doc_code_blocks(section, "toml").remove(0) };
    let checks = clusters::parse_clusters_config(&Arc::new(source), &mut Vec::new()).checks;
    checks.into_iter().find(|check| &*check.key.value == key).unwrap().check.kind
}

fn rtmp_check(app: &str, publish: Option<&str>) -> RtmpCheck {
    RtmpCheck { app: app.into(), host: None, play: None, publish: publish.map(Into::into) }
}

fn srt_check(publish: Option<&str>) -> CheckKind {
    CheckKind::Srt(SrtCheck {
        streamid: None,
        on_reject: SrtRejectPolicy::Fail,
        publish: publish.map(Into::into),
    })
}

/// Probes until `is_expected` accepts the result and its details, and returns that result.
async fn probe_until(prober: &TestProber, is_expected: impl Fn(&str, &[ProbeDetail]) -> bool) -> String {
    let start = Instant::now();
    loop {
        let (result, details) = prober.probe().await;
        if is_expected(&result, &details) {
            return result;
        }
        assert!(start.elapsed() < TEST_TIMEOUT / 2, "timed out; last result: {result} {details:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a probe of `kind` succeeds against `addr`.
async fn wait_until_ready(kind: CheckKind, addr: SocketAddr) {
    probe_until(&TestProber::new(kind, addr).with_timeout(SHORT_TIMEOUT), |result, _| result == "succeeded")
        .await;
}

/// Waits until ffmpeg decodes `file` without errors to the probe's video: two black frames of 64 x 64 pixels.
fn wait_for_probe_video(file: &Path, format: &str) {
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
    wait_until_with_details("the probe's video decodes", is_black, || {
        String::from_utf8_lossy(&decoded().stderr).into()
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn ffmpeg_listener_receives_the_probe_video() {
    if !are_installed(&[FFMPEG]) {
        return;
    }
    let (dir, [one, other]) = (tempfile::tempdir().unwrap(), [(); 2].map(|()| free_port()));
    let listeners = [
        (
            format!("-listen 1 -i rtmp://{one}/live/probe"),
            CheckKind::Rtmp(rtmp_check("live", Some("probe"))),
            one,
            None,
        ),
        (
            format!("-f mpegts -i srt://{other}?mode=listener&passphrase=0123456789"),
            srt_check(Some("probe")),
            other,
            Some("0123456789"),
        ),
    ];
    for (input, kind, addr, passphrase) in listeners {
        let file = dir.path().join(format!("{}.h264", addr.port()));
        let args = format!("-nostdin -v quiet {input} -c copy {}", file.display());
        let _listener = ChildProcess::start(FFMPEG, &args.split(' ').collect::<Vec<_>>());
        let prober = TestProber::new(kind, addr).with_secrets(None, passphrase).with_timeout(LONG_TIMEOUT);
        assert_eq!(
            probe_until(&prober, |result, _| result != "connect: refused").await,
            "succeeded",
            "{input}"
        );
        wait_for_probe_video(&file, "h264");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn srt_live_transmit_decrypts_the_probe_video_or_rejects_the_passphrase() {
    if !are_installed(&[SRT_LIVE_TRANSMIT, FFMPEG]) {
        return;
    }
    let wrong = "stream: rejected with code 1010 (wrong passphrase)";
    let cases = [
        ("", None, "succeeded"),
        ("&passphrase=0123456789", Some("0123456789"), "succeeded"),
        ("&passphrase=0123456789&pbkeylen=32", Some("0123456789"), "succeeded"),
        ("&passphrase=0123456789", Some("9876543210"), wrong),
        ("&passphrase=0123456789&enforcedencryption=false", Some("9876543210"), wrong),
        ("", Some("0123456789"), "stream: rejected with code 1011 (passphrase set on only one side)"),
    ];
    for (options, passphrase, expected) in cases {
        let (dir, addr) = (tempfile::tempdir().unwrap(), free_port());
        let output = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let urls = [
            format!("srt://{addr}?mode=listener{options}"),
            format!("udp://{}", output.local_addr().unwrap()),
        ];
        let _listener =
            ChildProcess::start(SRT_LIVE_TRANSMIT, &["-q", "-loglevel:fatal", &urls[0], &urls[1]]);
        wait_until_ready(srt_check(None), addr).await;
        let prober = TestProber::new(srt_check(Some("probe")), addr)
            .with_secrets(None, passphrase)
            .with_timeout(LONG_TIMEOUT);
        assert_eq!(prober.probe_result().await, expected, "{options}");
        if expected == "succeeded" {
            let (file, mut buf) = (dir.path().join("got.ts"), vec![0; 1500]);
            let length = timeout(LONG_TIMEOUT, output.recv(&mut buf)).await.unwrap().unwrap();
            fs::write(&file, &buf[..length]).unwrap();
            wait_for_probe_video(&file, "mpegts");
        }
    }
}

/// node-media-server sends `NetStream.Publish.Start` before it checks the signature, and does not answer
/// pings.
#[tokio::test]
async fn publish_fails_when_node_media_server_starts_and_then_rejects_the_stream() {
    let Some(modules) = find_node_module("node-media-server") else { return };
    let rejected = "publish: connection closed after `NetStream.Publish.Start`; check the stream key";
    for (auth, expected) in [("publish: false", "succeeded"), ("publish: true, secret: 'a'", rejected)] {
        let [addr, http] = [(); 2].map(|()| free_port());
        let mut args = media::node_media_server_command(addr, http);
        args[2] = args[2].replace("publish: false", auth);
        let _server = ChildProcess::start_in(&args[0], &args[1..], &modules);
        wait_until_ready(CheckKind::Rtmp(rtmp_check("live", None)), addr).await;
        let prober = TestProber::new(CheckKind::Rtmp(rtmp_check("live", Some("probe"))), addr)
            .with_timeout(LONG_TIMEOUT);
        // A busy server may close only after the probe has stopped waiting.
        probe_until(&prober, |result, _| result == expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mediamtx_accepts_the_documented_publish_checks() {
    if !Path::new(MEDIAMTX).exists() || !are_installed(&[FFMPEG]) {
        return report_skipped("MediaMTX is not installed (`./check peers --install`, with micromamba)");
    }
    let dir = tempfile::tempdir().unwrap();
    let rtmp_addr = free_port();
    let srt_addr = free_port();
    let settings = doc_code_blocks("MediaMTX", "yaml")
        .remove(0)
        .replace("THE-KEY", KEY)
        .replace("THE-PASSPHRASE", PASSPHRASE);
    let settings = format!(
        "{settings}rtsp: no\nhls: no\nwebrtc: no\nrtmpAddress: {rtmp_addr}\nsrtAddress: {srt_addr}\n\
         logDestinations: [file]\nlogFile: log\npathDefaults: {{ runOnReady: 'touch hook-ran' }}\n"
    );
    fs::write(dir.path().join("mediamtx.yml"), settings).unwrap();
    let _server = ChildProcess::start_in(MEDIAMTX, &["mediamtx.yml"], dir.path());
    wait_until_ready(srt_check(None), srt_addr).await;
    let log = || fs::read_to_string(dir.path().join("log")).unwrap();
    let prober = |name, addr, key, passphrase| {
        TestProber::new(documented_check("MediaMTX", name), addr)
            .with_secrets(Some(key), Some(passphrase))
            .with_timeout(LONG_TIMEOUT)
    };
    for (count, (name, addr)) in (1..).zip([("push", rtmp_addr), ("push-srt", srt_addr)]) {
        assert_eq!(
            prober(name, addr, KEY, PASSPHRASE).probe_result().await,
            "succeeded",
            "{name}: {}",
            log()
        );
        wait_until_with_details(
            "MediaMTX accepts the stream",
            || log().matches("is publishing to path 'live/probe-").count() == count,
            log,
        );
    }
    let wrong = [
        prober("push", rtmp_addr, "wrong", PASSPHRASE),
        prober("push-srt", srt_addr, "wrong", PASSPHRASE),
        prober("push-srt", srt_addr, KEY, "another passphrase"),
    ];
    let results = tokio::join!(wrong[0].probe_result(), wrong[1].probe_result(), wrong[2].probe_result());
    println!("MediaMTX with wrong secrets: {results:?}");
    assert!(results.0.starts_with("publish: "), "{results:?}");
    assert!(
        results.1.starts_with("stream: rejected") && results.2.starts_with("stream: rejected"),
        "{results:?}"
    );
    assert!(!dir.path().join("hook-ran").exists());
}
