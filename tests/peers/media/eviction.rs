//! Runs packaging/evict/steerdns-evict against nginx-rtmp and MediaMTX, and against mocks of SRS and
//! ZLMediaKit, which have no packages.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::media;
use crate::support::mock_webhook::{MockWebhook, RecordedRequest};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, assert_succeeds, find_conda_programs};
use crate::support::server_process::wait_until;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/evict/steerdns-evict");
const SCRIPT_DEPENDENCIES: [&str; 2] = ["/usr/bin/curl", "/usr/bin/jq"];
const FFMPEG: &str = "/usr/bin/ffmpeg";
/// The script's input for a node on this machine.
const LOCAL_NODE: &str = r#"{"cluster": "sin", "node": "sin-1", "addresses": ["127.0.0.1"]}"#;

/// Runs the script with `input` on its standard input, and with only these environment variables.
fn run_script(args: &[&str], variables: &[(&str, &str)], input: &str) -> Output {
    let mut command = Command::new(SCRIPT);
    command.args(args).env_clear().env("PATH", "/usr/bin:/bin").envs(variables.iter().copied());
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The script does not read its input if its arguments are invalid.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}

/// Runs the script for the node on this machine, and asserts that it closes `count` connections.
#[track_caller]
fn assert_evicts(args: &[&str], variables: &[(&str, &str)], count: usize) {
    let output = run_script(args, variables, LOCAL_NODE);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("connections closed: {count}\n"));
}

/// Runs the script for the node on this machine, and asserts that it fails with `text`.
#[track_caller]
fn assert_fails(args: &[&str], text: &str) {
    let output = run_script(args, &[], LOCAL_NODE);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && stderr.contains(text), "{}: {stderr}", output.status);
}

/// Returns the script's URL argument for an API on this machine.
fn api_url(api: SocketAddr) -> String {
    format!("http://{{address}}:{}", api.port())
}

/// Waits until the page at `url` contains `text` at least `count` times.
fn wait_for_page(url: &str, text: &str, count: usize) {
    wait_until(&format!("{url} contains {count} of {text}"), || {
        let output = Command::new("curl").args(["--silent", "--noproxy", "*", url]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).matches(text).count() >= count
    });
}

fn start_encoder(rtmp: SocketAddr) -> ChildProcess {
    ChildProcess::from_argv(media::ffmpeg_publish_command(rtmp, "show"))
}

fn start_viewer(rtmp: SocketAddr) -> ChildProcess {
    let url = format!("rtmp://{rtmp}/live/show");
    ChildProcess::start(
        FFMPEG,
        &["-nostdin", "-loglevel", "quiet", "-i", &url, "-c", "copy", "-f", "null", "-"],
    )
}

fn wait_for_exit(name: &str, process: ChildProcess) {
    let process = RefCell::new(process);
    wait_until(&format!("the {name} is disconnected"), || process.borrow_mut().has_exited());
}

/// Returns the method and path of each request that `mock` has received.
fn request_lines(mock: &MockWebhook) -> Vec<String> {
    let line = |request: &RecordedRequest| request.head.split(" HTTP/").next().unwrap().to_owned();
    mock.wait_for_requests(0).iter().map(line).collect()
}

#[test]
fn script_passes_shellcheck() {
    let Some([shellcheck]) = find_conda_programs(["shellcheck"]) else { return };
    assert_succeeds(Command::new(shellcheck).arg(SCRIPT));
}

#[test]
fn drain_disconnects_the_clients_of_nginx_rtmp() {
    if !are_installed(&SCRIPT_DEPENDENCIES)
        || !are_installed(&[media::NGINX_BINARY, media::RTMP_MODULE, FFMPEG])
    {
        return;
    }
    let (dir, [rtmp, http]) = (tempfile::tempdir().unwrap(), [(); 2].map(|()| free_port()));
    let command = media::nginx_command(dir.path(), rtmp, http);
    let path = dir.path().join("nginx.conf");
    let locations = "location /control { rtmp_control all; } location /stat { rtmp_stat all; } location / {";
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("location / {", locations)).unwrap();
    let _nginx = ChildProcess::from_argv(command);
    let stat = format!("http://{http}/stat");
    wait_for_page(&stat, "<rtmp>", 1);
    let encoder = start_encoder(rtmp);
    wait_for_page(&stat, "<publishing/>", 1);
    let viewer = start_viewer(rtmp);
    wait_for_page(&stat, "<client>", 2);
    assert_evicts(&["--viewers", "nginx-rtmp", &format!("{}/control", api_url(http))], &[], 1);
    wait_for_exit("viewer", viewer);
    wait_for_page(&stat, "<publishing/>", 1);
    assert_fails(&["nginx-rtmp", &api_url(http)], "status 404");

    // The fixture's nodes have documentation addresses, so the hook names nginx directly.
    let fixture = ServerFixture::new();
    let hook = format!(
        "[evict.edges]\nkind = \"exec\"\ncauses = [\"drain\"]\ndelay = \"1s\"\n\
         command = [\"{SCRIPT}\", \"nginx-rtmp\", \"http://{http}/control\"]\n"
    );
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{hook}"));
    let server = fixture.start_warm_server();
    server.cli_stdout(&["drain", "sin-1", "--reason", "kernel"]);
    server.wait_for_log(0, "evicted the clients of sin/sin-1");
    wait_for_exit("encoder", encoder);
}

#[test]
fn script_disconnects_the_clients_of_mediamtx() {
    let Some([mediamtx]) = find_conda_programs(["mediamtx"]) else { return };
    if !are_installed(&SCRIPT_DEPENDENCIES) || !are_installed(&[FFMPEG]) {
        return;
    }
    let (dir, [rtmp, api]) = (tempfile::tempdir().unwrap(), [(); 2].map(|()| free_port()));
    let settings = format!(
        "rtsp: no\nhls: no\nwebrtc: no\nsrt: no\nrtmpAddress: {rtmp}\napi: yes\napiAddress: {api}\n\
         authInternalUsers:\n\
         - {{ user: any, permissions: [{{ action: publish }}, {{ action: read }}] }}\n\
         - {{ user: steerdns, pass: s3cret, permissions: [{{ action: api }}] }}\n\
         paths: {{ all_others: {{}} }}\n"
    );
    fs::write(dir.path().join("mediamtx.yml"), settings).unwrap();
    let _server = ChildProcess::start_in(&mediamtx, &["mediamtx.yml"], dir.path());
    let list = |kind: &str| format!("http://steerdns:s3cret@{api}/v3/{kind}/list");
    wait_for_page(&list("rtmpconns"), "itemCount", 1);
    let encoder = start_encoder(rtmp);
    wait_for_page(&list("paths"), "\"ready\":true", 1);
    let viewer = start_viewer(rtmp);
    wait_for_page(&list("rtmpconns"), "\"state\":\"read\"", 1);
    let (url, login) = (api_url(api), [("EVICT_USER", "steerdns"), ("EVICT_PASSWORD", "s3cret")]);
    assert_fails(&["mediamtx", &url], "status 401");
    assert_evicts(&["--viewers", "mediamtx", &url], &login, 1);
    wait_for_exit("viewer", viewer);
    assert_evicts(&["mediamtx", &url], &login, 1);
    wait_for_exit("encoder", encoder);
}

#[test]
fn script_deletes_the_clients_of_srs() {
    if !are_installed(&SCRIPT_DEPENDENCIES) {
        return;
    }
    let srs = MockWebhook::with_handler(|request| {
        let response = if request.head.starts_with("GET ") {
            json!({ "code": 0, "clients": [
                { "id": "encoder", "publish": true },
                { "id": "a b", "publish": false },
                { "id": "gone", "publish": false },
            ] })
        } else {
            json!({ "code": if request.head.contains("/gone ") { 2049 } else { 0 } })
        };
        (200, response.to_string())
    });
    let url = api_url(srs.address);
    assert_evicts(&["--viewers", "srs", &url], &[], 2);
    let mut deletions = request_lines(&srs).split_off(1);
    deletions.sort();
    assert_eq!(deletions, ["DELETE /api/v1/clients/a%20b", "DELETE /api/v1/clients/gone"]);
    assert_evicts(&["srs", &url], &[], 3);
    assert!(request_lines(&srs).contains(&"DELETE /api/v1/clients/encoder".to_owned()));
}

#[test]
fn script_overlaps_its_requests() {
    const CLIENTS: usize = 20;
    if !are_installed(&SCRIPT_DEPENDENCIES) {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = api_url(listener.local_addr().unwrap());
    thread::spawn(move || {
        let clients: Vec<_> = (0..CLIENTS).map(|id| json!({ "id": id.to_string() })).collect();
        let other_protocols = std::iter::repeat((1, json!({ "items": [] })));
        let rtmp = [(1, json!({ "items": clients })), (CLIENTS, json!({}))];
        for (count, body) in rtmp.into_iter().chain(other_protocols) {
            // No kick gets a response until all of them have arrived.
            let streams: Vec<_> = listener.incoming().take(count).map(Result::unwrap).collect();
            for mut stream in streams {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes()).unwrap();
            }
        }
    });
    assert_evicts(&["mediamtx", &url], &[], CLIENTS);
}

/// The API of an SRS node that has spare capacity for only one request. As in SRS 5 and 6, requests and TCP
/// clients share `max_connections`, and the first connection above it stops the API for good.
#[derive(Default)]
struct FullSrs {
    /// The IDs are `TYPE-NUMBER`.
    clients: BTreeSet<String>,
    /// Whether deleted clients keep their connections, as they do while an `on_stop` hook hangs.
    has_hung_hook: bool,
    open_requests: usize,
    peak_requests: usize,
}

impl FullSrs {
    const ROUND_TRIP: Duration = Duration::from_millis(50);

    fn with_clients(counts: &[(&str, usize)]) -> FullSrs {
        let mut srs = FullSrs::default();
        for (kind, count) in counts {
            srs.clients.extend((0..*count).map(|number| format!("{kind}-{number}")));
        }
        srs
    }

    /// Returns the script's URL argument, and the node's state.
    fn start(self) -> (String, Arc<Mutex<FullSrs>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = api_url(listener.local_addr().unwrap());
        let max_connections = self.connections() + 2;
        let shared = Arc::new(Mutex::new(self));
        let srs = Arc::clone(&shared);
        thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let mut state = srs.lock().unwrap();
                state.open_requests += 1;
                state.peak_requests = state.peak_requests.max(state.open_requests);
                if state.connections() > max_connections {
                    return;
                }
                let srs = Arc::clone(&srs);
                thread::spawn(move || {
                    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                    thread::sleep(FullSrs::ROUND_TRIP);
                    let body = srs.lock().unwrap().respond(head[0].split(' ').nth(1).unwrap());
                    stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes()).unwrap();
                });
            }
        });
        (url, shared)
    }

    /// A request counts twice, because SRS may not have freed the connection of the previous one.
    fn connections(&self) -> usize {
        self.clients.iter().filter(|id| !id.starts_with("rtc")).count() + 2 * self.open_requests
    }

    fn respond(&mut self, target: &str) -> Value {
        self.open_requests -= 1;
        let resource = target.strip_prefix("/api/v1/clients/").unwrap();
        let Some(query) = resource.strip_prefix("?start=") else {
            if !self.has_hung_hook {
                self.clients.remove(resource);
            }
            return json!({ "code": 0 });
        };
        let start: usize = query.split('&').next().unwrap().parse().unwrap();
        let describe = |id: &String| json!({ "id": id, "type": id.rsplit_once('-').unwrap().0 });
        let clients: Vec<Value> = self.clients.iter().skip(start).map(describe).collect();
        json!({ "code": 0, "clients": clients })
    }
}

#[test]
fn script_empties_a_full_srs_node_and_adds_connections_as_clients_leave() {
    if !are_installed(&SCRIPT_DEPENDENCIES) {
        return;
    }
    let (url, srs) = FullSrs::with_clients(&[("rtc-play", 20), ("rtmp-play", 300)]).start();
    assert_evicts(&["srs", &url], &[], 320);
    let srs = srs.lock().unwrap();
    assert_eq!(srs.clients.len(), 0);
    assert!(srs.peak_requests > 4, "{}", srs.peak_requests);
}

#[test]
fn script_keeps_to_one_connection_while_deleted_srs_clients_remain() {
    if !are_installed(&SCRIPT_DEPENDENCIES) {
        return;
    }
    let (url, srs) = FullSrs { has_hung_hook: true, ..FullSrs::with_clients(&[("flv-play", 20)]) }.start();
    assert_evicts(&["srs", &url], &[], 20);
    assert_eq!(srs.lock().unwrap().peak_requests, 1);
}

#[test]
fn script_kicks_the_sessions_of_zlmediakit() {
    if !are_installed(&SCRIPT_DEPENDENCIES) {
        return;
    }
    let zlmediakit = MockWebhook::with_handler(|request| {
        let response = match request.head.split([' ', '?']).nth(1).unwrap() {
            _ if request.body != "secret=a%26b" => json!({ "code": -100, "msg": "Incorrect secret" }),
            "/index/api/getAllSession" => json!({ "code": 0, "data": [
                { "id": "1-10", "typeid": "mediakit::RtmpSession" },
                { "id": "2-11", "typeid": "mediakit::RtmpSession" },
                { "id": "3-12", "typeid": "mediakit::RtpSession" },
            ] }),
            "/index/api/getMediaList" => {
                let published = json!({ "originSock": { "identifier": "1-10" } });
                let rtp = json!({ "originSock": { "identifier": "camera" } });
                json!({ "code": 0, "data": [published, rtp, { "originSock": null }] })
            }
            "/index/api/kick_session" => json!({ "code": 0 }),
            "/index/api/kick_sessions" => json!({ "code": 0, "count_hit": 2 }),
            _ => json!({ "code": -500 }),
        };
        (200, format!("{response:#}"))
    });
    let (url, secret) = (api_url(zlmediakit.address), [("EVICT_SECRET", "a&b")]);
    assert_evicts(&["--viewers", "zlmediakit", &url], &secret, 1);
    assert_eq!(request_lines(&zlmediakit)[2..], ["POST /index/api/kick_session?id=2-11"]);
    assert_evicts(&["zlmediakit", &url], &secret, 2);
    assert_fails(&["zlmediakit", &url], "Incorrect secret");
}

#[test]
fn script_tries_each_address_and_sends_nothing_for_invalid_input() {
    if !are_installed(&SCRIPT_DEPENDENCIES) {
        return;
    }
    let proxy = MockWebhook::with_handler(|request| match request.head.contains("/192.0.2.11/") {
        true => (200, "3".to_owned()),
        false => (502, String::new()),
    });
    let url = format!("http://{}/{{node}}/{{address}}", proxy.address);
    for input in
        ["", "{}", r#"{"node": "a/b", "addresses": ["192.0.2.11"]}"#, r#"{"node": "a", "addresses": ["x"]}"#]
    {
        assert_eq!(run_script(&["nginx-rtmp", &url], &[], input).status.code(), Some(65), "{input}");
    }
    assert_eq!(run_script(&["wowza", &url], &[], LOCAL_NODE).status.code(), Some(65));
    let input = r#"{"node": "sin-1", "addresses": ["2001:db8::11", "192.0.2.11", "192.0.2.12"]}"#;
    assert!(run_script(&["nginx-rtmp", &url], &[], input).status.success());
    assert_eq!(
        request_lines(&proxy),
        ["GET /sin-1/[2001:db8::11]/drop/client", "GET /sin-1/192.0.2.11/drop/client"]
    );
}
