//! Tests publishing to nginx-rtmp, whose hooks call a mock backend.

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use steerdns_core::health::check::{CheckKind, ExecCheck};
use tempfile::TempDir;

use super::{
    FFMPEG, KEY, doc_code_blocks, documented_check, rtmp_check, wait_for_probe_video, wait_until_ready,
};
use crate::health::probing::start_tls_proxy;
use crate::support::fixture::{SERVICES_TOML, SINGAPORE, ServerFixture, resolve_play};
use crate::support::media::{NGINX_BINARY, RTMP_MODULE};
use crate::support::ports::free_port;
use crate::support::probing::LONG_TIMEOUT;
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::server_process::wait_until;
use crate::support::web::{BufferedRequest, TestProber, start_web_server, status_response, tls_settings};

/// How the mock backend responds to `on_publish`.
#[derive(Clone, Copy, Debug)]
enum HookBehavior {
    RequiresKey,
    AcceptsAll,
    Fails,
    Hangs,
}

/// nginx with the settings in docs/media-servers.md. Its application `live` has hooks and records streams.
pub(super) struct RtmpNginx {
    pub(super) rtmp: SocketAddr,
    hook_behavior: Arc<Mutex<HookBehavior>>,
    /// The request bodies of all hook calls.
    hook_calls: Arc<Mutex<Vec<String>>>,
    pub(super) process: ChildProcess,
    dir: TempDir,
}

impl RtmpNginx {
    pub(super) async fn start() -> Option<RtmpNginx> {
        if !are_installed(&[NGINX_BINARY, RTMP_MODULE, FFMPEG]) {
            return None;
        }
        let (hook_behavior, hook_calls) =
            (Arc::new(Mutex::new(HookBehavior::RequiresKey)), Arc::new(Mutex::new(Vec::new())));
        let (shared_behavior, recorded) = (hook_behavior.clone(), hook_calls.clone());
        let hooks = start_web_server(None, move |request: BufferedRequest| {
            let (behavior, call) =
                (*shared_behavior.lock().unwrap(), String::from_utf8_lossy(request.body()).into_owned());
            recorded.lock().unwrap().push(call.clone());
            async move {
                match behavior {
                    HookBehavior::RequiresKey if !call.ends_with(&format!("&key={KEY}")) => {
                        status_response(403, "")
                    }
                    HookBehavior::RequiresKey | HookBehavior::AcceptsAll => status_response(200, ""),
                    HookBehavior::Fails => status_response(500, ""),
                    HookBehavior::Hangs => std::future::pending().await,
                }
            }
        })
        .await;
        let dir = tempfile::tempdir().unwrap();
        let addr = free_port();
        let root = dir.path().display().to_string();
        let application = doc_code_blocks("nginx-rtmp", "nginx").remove(0);
        let config = format!(
            "daemon off; master_process off; user root root; pid nginx.pid; error_log error.log;
            load_module {RTMP_MODULE}; events {{ worker_connections 256; }}
            rtmp {{ access_log off; server {{ listen {addr}; {application} application live {{
                live on; record all; record_path {root}; on_publish http://{hooks}/; on_publish_done http://{hooks}/;
            }} }} }}"
        );
        fs::write(dir.path().join("nginx.conf"), config).unwrap();
        let process =
            ChildProcess::start(NGINX_BINARY, &["-p", &root, "-c", "nginx.conf", "-e", "error.log"]);
        wait_until_ready(CheckKind::Rtmp(rtmp_check("live", None)), addr).await;
        Some(RtmpNginx { rtmp: addr, hook_behavior, hook_calls, process, dir })
    }

    fn set_hook_behavior(&self, hook_behavior: HookBehavior) {
        *self.hook_behavior.lock().unwrap() = hook_behavior;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_accepts_the_documented_publish_checks() {
    let Some(nginx) = RtmpNginx::start().await else { return };
    let push = |kind, addr, key| {
        TestProber::new(kind, addr).with_secrets(Some(key), None).with_timeout(LONG_TIMEOUT)
    };
    let probe_app = push(CheckKind::Rtmp(rtmp_check("probe", Some("probe"))), nginx.rtmp, "");
    assert_eq!(probe_app.probe_result().await, "succeeded");
    assert!(nginx.hook_calls.lock().unwrap().is_empty(), "the application for probes runs no hooks");

    assert_eq!(
        push(documented_check("nginx-rtmp", "push"), nginx.rtmp, KEY).probe_result().await,
        "succeeded"
    );
    wait_until("the stream has ended", || {
        nginx.hook_calls.lock().unwrap().iter().any(|call| call.contains("call=publish_done"))
    });
    let mut files = fs::read_dir(nginx.dir.path()).unwrap().map(|entry| entry.unwrap().path());
    wait_for_probe_video(
        &files.find(|path| path.extension().is_some_and(|extension| extension == "flv")).unwrap(),
        "flv",
    );
    let rejected = push(documented_check("nginx-rtmp", "push"), nginx.rtmp, "wrong").probe_result().await;
    assert_eq!(
        rejected,
        "publish: connection closed after `publish`; check that the server allows the probe to publish"
    );

    let (proxy, roots) = start_tls_proxy(nginx.rtmp).await;
    let rtmps = CheckKind::Rtmps(rtmp_check("live", Some("probe?key=${KEY}")), tls_settings(Some(&roots)));
    assert_eq!(push(rtmps, proxy, KEY).probe_result().await, "succeeded");
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_wrapper_reports_a_failed_ffmpeg_publish() {
    let Some(nginx) = RtmpNginx::start().await else { return };
    // Allow enough time for a busy machine.
    let script = include_str!("../../../../packaging/checks/push-check").replace("KILL 4", "KILL 19");
    let command = vec!["/bin/sh".into(), "-c".into(), script];
    let exec = CheckKind::Exec(ExecCheck {
        command,
        load_label: "load".into(),
        has_load_key: false,
        unknown_is_failure: false,
        expected_statuses: Vec::new(),
    });
    let prober = TestProber::new(exec, nginx.rtmp).with_timeout(LONG_TIMEOUT);
    let result = prober.probe_result().await;
    assert!(result.starts_with("command: ") && result.contains("ffmpeg could not publish"), "{result}");
    nginx.set_hook_behavior(HookBehavior::AcceptsAll);
    assert_eq!(prober.probe_result().await, "succeeded");
}

/// With `STEERDNS_LONG`, uses the default probe interval and a TTL of 20 s. Otherwise probes faster, with the
/// lowest TTL that `steerdns check` accepts.
#[tokio::test(flavor = "multi_thread")]
async fn server_that_accepts_connections_but_no_streams_is_removed_within_one_ttl_and_restored() {
    let (Some(one), Some(other)) = (RtmpNginx::start().await, RtmpNginx::start().await) else { return };
    let is_long = std::env::var_os("STEERDNS_LONG").is_some();
    let (interval, ttl_secs) = if is_long { ("", 20) } else { ("interval = \"1s\"\n", 9) };
    let fixture = ServerFixture::new();
    let clusters = format!(
        "[check.edge]\nkind = \"rtmp\"\npublish = \"probe?key=${{KEY}}\"\nkey_file = \"../push.key\"\nhold_down = \"0s\"\n{interval}\
         [policy.everywhere]\n[cluster.sin]\nplace = [1.35, 103.82]\n\
         node.sin-1 = {{ addresses = [\"192.0.2.11\"], probe = [\"{}\"] }}\n\
         node.sin-2 = {{ addresses = [\"192.0.2.12\"], probe = [\"{}\"] }}\n",
        one.rtmp, other.rtmp
    );
    fixture.write_file("zones/clusters.toml", &clusters);
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", &format!("{ttl_secs}s")));
    fixture.write_file("push.key", KEY);
    let server = fixture.start_warm_server();
    let wait_for_addresses = |addresses: &[&str]| {
        wait_until(&format!("{addresses:?} are served"), || resolve_play(&server, SINGAPORE) == addresses)
    };
    wait_for_addresses(&["192.0.2.11", "192.0.2.12"]);
    for fault in [HookBehavior::Fails, HookBehavior::Hangs] {
        let start = Instant::now();
        one.set_hook_behavior(fault);
        wait_for_addresses(&["192.0.2.12"]);
        let detection_time = start.elapsed();
        assert!(detection_time < Duration::from_secs(ttl_secs), "{fault:?}: {detection_time:?}");
        let connects =
            TestProber::new(CheckKind::Rtmp(rtmp_check("live", None)), one.rtmp).with_timeout(LONG_TIMEOUT);
        assert_eq!(connects.probe_result().await, "succeeded", "a check without `publish` misses the fault");

        let start = Instant::now();
        one.set_hook_behavior(HookBehavior::RequiresKey);
        wait_for_addresses(&["192.0.2.11", "192.0.2.12"]);
        println!(
            "hook {fault:?}: removed after {detection_time:.1?}, restored after {:.1?}",
            start.elapsed()
        );
    }
}
