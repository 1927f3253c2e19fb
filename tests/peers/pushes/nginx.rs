//! Pushes to nginx-rtmp, whose hooks go to a backend of the test.

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use steerdns::health::check::{CheckKind, ExecCheck};
use tempfile::TempDir;

use super::{FFMPEG, KEY, check, holds_the_picture, listens, reads_load, rtmp, shown};
use crate::probing::encrypted;
use crate::support::media::{NGINX, RTMP_MODULE};
use crate::support::ports::free_port;
use crate::support::probing::LONG;
use crate::support::programs::{Program, found};
use crate::support::served::until;
use crate::support::site::{SERVICES, SINGAPORE, World, played};
use crate::support::web::{Asked, Prober, status, tls, web};

const XSLT_MODULE: &str = "/usr/lib/nginx/modules/ngx_http_xslt_filter_module.so";

/// What the backend does with `on_publish`.
#[derive(Clone, Copy, Debug)]
enum Backend {
    WantsTheKey,
    AdmitsAll,
    Fails,
    Hangs,
}

/// nginx with the settings of the page. Its application `live` has hooks, and records.
pub(super) struct Nginx {
    pub(super) rtmp: SocketAddr,
    http: SocketAddr,
    backend: Arc<Mutex<Backend>>,
    /// The bodies of all calls of hooks.
    calls: Arc<Mutex<Vec<String>>>,
    pub(super) program: Program,
    home: TempDir,
}

impl Nginx {
    pub(super) async fn start() -> Option<Nginx> {
        if !found(&[NGINX, RTMP_MODULE, XSLT_MODULE, FFMPEG]) {
            return None;
        }
        let (backend, calls) = (Arc::new(Mutex::new(Backend::WantsTheKey)), Arc::new(Mutex::new(Vec::new())));
        let (manner, heard) = (backend.clone(), calls.clone());
        let hooks = web(None, move |asked: Asked| {
            let (manner, call) =
                (*manner.lock().unwrap(), String::from_utf8_lossy(asked.body()).into_owned());
            heard.lock().unwrap().push(call.clone());
            async move {
                match manner {
                    Backend::WantsTheKey if !call.ends_with(&format!("&key={KEY}")) => status(403, ""),
                    Backend::WantsTheKey | Backend::AdmitsAll => status(200, ""),
                    Backend::Fails => status(500, ""),
                    Backend::Hangs => std::future::pending().await,
                }
            }
        })
        .await;
        let (home, [at, http]) = (tempfile::tempdir().unwrap(), [(); 2].map(|()| free_port()));
        let root = home.path().display().to_string();
        let [location, application] = <[String; 2]>::try_from(shown("nginx-rtmp", "nginx")).unwrap();
        let location = location.replace("/etc/nginx", &root);
        let config = format!(
            "daemon off; master_process off; user root root; pid nginx.pid; error_log error.log;
            load_module {RTMP_MODULE}; load_module {XSLT_MODULE}; events {{ worker_connections 256; }}
            http {{
                access_log off; client_body_temp_path body; proxy_temp_path proxy;
                fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
                server {{ listen {http}; {location} }}
            }}
            rtmp {{ access_log off; server {{ listen {at}; {application} application live {{
                live on; record all; record_path {root}; on_publish http://{hooks}/; on_publish_done http://{hooks}/;
            }} }} }}"
        );
        fs::write(home.path().join("nginx.conf"), config).unwrap();
        fs::write(home.path().join("load.xsl"), shown("nginx-rtmp", "xml").remove(0)).unwrap();
        let program = Program::start(NGINX, &["-p", &root, "-c", "nginx.conf", "-e", "error.log"]);
        listens(CheckKind::Rtmp(rtmp("live", None)), at).await;
        Some(Nginx { rtmp: at, http, backend, calls, program, home })
    }

    fn set(&self, backend: Backend) {
        *self.backend.lock().unwrap() = backend;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_takes_the_pushes_of_the_page_and_tells_its_load() {
    let Some(nginx) = Nginx::start().await else { return };
    let push = |kind, at, key| Prober::new(kind, at).knowing(Some(key), None).within(LONG);
    let apart = push(CheckKind::Rtmp(rtmp("probe", Some("probe"))), nginx.rtmp, "");
    assert_eq!(apart.outcome().await, "succeeded");
    assert!(nginx.calls.lock().unwrap().is_empty(), "the application for probes runs no hooks");

    assert_eq!(push(check("nginx-rtmp", "push"), nginx.rtmp, KEY).outcome().await, "succeeded");
    until("the stream has ended", || {
        nginx.calls.lock().unwrap().iter().any(|call| call.contains("call=publish_done"))
    });
    let mut files = fs::read_dir(nginx.home.path()).unwrap().map(|entry| entry.unwrap().path());
    holds_the_picture(&files.find(|path| path.extension().is_some_and(|end| end == "flv")).unwrap(), "flv");
    let refused = push(check("nginx-rtmp", "push"), nginx.rtmp, "wrong").outcome().await;
    assert_eq!(refused, "publish: closed after `publish`: does the server let the probe publish?");

    let (proxy, roots) = encrypted(nginx.rtmp).await;
    let rtmps = CheckKind::Rtmps(rtmp("live", Some("probe?key=${KEY}")), tls(Some(&roots)));
    assert_eq!(push(rtmps, proxy, KEY).outcome().await, "succeeded");
    reads_load("nginx-rtmp", nginx.http, nginx.rtmp, &format!("show?key={KEY}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wrapper_of_the_page_lets_a_push_by_ffmpeg_fail() {
    let Some(nginx) = Nginx::start().await else { return };
    // The patience is that of a busy machine.
    let script = shown("A push by ffmpeg", "sh").remove(0).replace("KILL 4", "KILL 19");
    let command = vec!["/bin/sh".into(), "-c".into(), script];
    let exec = CheckKind::Exec(ExecCheck { command, load_label: "load".into(), unknown_is_failure: false });
    let prober = Prober::new(exec, nginx.rtmp).within(LONG);
    let told = prober.outcome().await;
    assert!(told.starts_with("command: ") && told.contains("ffmpeg could not publish"), "{told}");
    nginx.set(Backend::AdmitsAll);
    assert_eq!(prober.outcome().await, "succeeded");
}

/// With `STEERDNS_LONG` at the default pace and a TTL of 20 s; else faster, under a TTL that `steerdns check` just accepts.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_accepts_connections_but_no_streams_leaves_the_answers_within_one_ttl_and_returns() {
    let (Some(one), Some(other)) = (Nginx::start().await, Nginx::start().await) else { return };
    let is_long = std::env::var_os("STEERDNS_LONG").is_some();
    let (pace, ttl_s) = if is_long { ("", 20) } else { ("interval = \"1s\"\n", 9) };
    let world = World::new();
    let clusters = format!(
        "[check.edge]\nkind = \"rtmp\"\npublish = \"probe?key=${{KEY}}\"\nkey_file = \"../push.key\"\nhold_down = \"0s\"\n{pace}\
         [policy.everywhere]\n[cluster.sin]\nplace = [1.35, 103.82]\n\
         node.sin-1 = {{ addresses = [\"192.0.2.11\"], probe = [\"{}\"] }}\n\
         node.sin-2 = {{ addresses = [\"192.0.2.12\"], probe = [\"{}\"] }}\n",
        one.rtmp, other.rtmp
    );
    world.write("zones/clusters.toml", &clusters);
    world.write("zones/live.example.com.toml", &SERVICES.replace("5s", &format!("{ttl_s}s")));
    world.write("push.key", KEY);
    let served = world.serve_warm();
    let answers = |addresses: &[&str]| {
        until(&format!("{addresses:?} answer"), || played(&served, SINGAPORE) == addresses)
    };
    answers(&["192.0.2.11", "192.0.2.12"]);
    for fault in [Backend::Fails, Backend::Hangs] {
        let began = Instant::now();
        one.set(fault);
        answers(&["192.0.2.12"]);
        let unseen = began.elapsed();
        assert!(unseen < Duration::from_secs(ttl_s), "{fault:?}: {unseen:?}");
        let connects = Prober::new(CheckKind::Rtmp(rtmp("live", None)), one.rtmp).within(LONG);
        assert_eq!(connects.outcome().await, "succeeded", "a check without `publish` sees nothing");

        let began = Instant::now();
        one.set(Backend::WantsTheKey);
        answers(&["192.0.2.11", "192.0.2.12"]);
        println!("the hook {fault:?}: out after {unseen:.1?}, back after {:.1?}", began.elapsed());
    }
}
