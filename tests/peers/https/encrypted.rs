//! Tests the encrypted listeners with third-party clients: curl and kdig (the sessions in the manual),
//! unbound, dnsperf, dig, and two players in a browser.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};

use crate::daemons::DnsDaemon;
use crate::support::dns_client::TestQuery;
use crate::support::encrypted::{EncryptedClient, HTTPS_TOML, write_certificate};
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, find_node_module};
use crate::support::report_missing;
use crate::support::server_process::{ServerProcess, wait_until};

/// The pages that show the HTTPS endpoints, encrypted DNS and reverse proxies.
const MANUAL_PAGES: &str = concat!(
    include_str!("../../../docs/streaming.md"),
    include_str!("../../../docs/security.md"),
    include_str!("../../../docs/anycast.md"),
);
const NGINX: &str = "/usr/sbin/nginx";
const CHROMIUM: &str = "/usr/bin/chromium";
const CLUSTERS: &str = "[check.edge]\nkind = \"tcp\"\nport = 80\n\
                        [cluster.sin]\nplace = [1.35, 103.82]\n[cluster.sin.node]\n\
                        sin-1 = { addresses = [\"192.0.2.11\", \"2001:db8:1::11\"], probe = [\"AT\", \"AT\"] }\n\
                        [cluster.fra]\nplace = [50.11, 8.68]\n[cluster.fra.node]\nfra-1 = { addresses = [\"192.0.2.21\", \"2001:db8:2::21\"], probe = [\"AT\", \"AT\"] }\n";
const SERVICES: &str = "expose = { names = \"clusters\", check = \"edge\" }\n\
                        [service.play]\nclusters = [\"sin\", \"fra\"]\ncheck = \"edge\"\nttl = \"5s\"\n\
                        [service.ingest]\nclusters = [\"sin\", \"fra\"]\ncheck = \"edge\"\nttl = \"5s\"\n";

/// Starts a server with the setup that the manual assumes, and also returns its encrypted listener
/// addresses.
fn start_server() -> (ServerFixture, ServerProcess, EncryptedClient) {
    let fixture = ServerFixture::new();
    write_certificate(&fixture);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{HTTPS_TOML}"));
    fixture
        .write_file("zones/clusters.toml", &CLUSTERS.replace("AT", &fixture.backends[0].address.to_string()));
    fixture.write_file("zones/live.example.com.toml", SERVICES);
    let server = fixture.start_warm_server();
    let encrypted = EncryptedClient::new(&server);
    (fixture, server, encrypted)
}

/// Runs a shell command line and asserts that it succeeds. Returns `None` if one of `programs` is not
/// installed.
fn run_shell(programs: &[&str], line: &str) -> Option<Output> {
    let is_installed =
        |program: &&&str| Command::new("which").arg(program).output().unwrap().status.success();
    if let Some(absent) = programs.iter().find(|program| !is_installed(program)) {
        report_missing(absent);
        return None;
    }
    let output = Command::new("sh").args(["-c", line]).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    Some(output)
}

/// Returns the code blocks in [`MANUAL_PAGES`] that are tagged with `language`.
fn doc_code_blocks(language: &str) -> impl Iterator<Item = &'static str> {
    let fence = format!("\n```{language}\n");
    let after: Vec<&str> = MANUAL_PAGES.split(&*fence).skip(1).collect();
    after.into_iter().map(|rest| rest.split("\n```").next().unwrap())
}

#[test]
fn documented_console_sessions_match_actual_output() {
    let (fixture, _server, encrypted) = start_server();
    let certificate = fixture.path("certificate.pem");
    let port = encrypted.https.port();
    let curl =
        format!("curl --resolve dns.live.example.com:{port}:127.0.0.1 --cacert {}", certificate.display());
    let mut sessions = 0;
    for block in doc_code_blocks("console") {
        for session in block.split("$ ").skip(1) {
            let (command, expected) = session.split_once('\n').unwrap();
            let listener = match command {
                _ if command.contains("+tls") => encrypted.dot,
                _ if command.contains("+quic") => encrypted.doq,
                _ => encrypted.https,
            };
            let line = command
                .replace("curl", &curl)
                .replace("//dns.live.example.com/", &format!("//dns.live.example.com:{port}/"))
                .replace("@ns1.example.com", &format!("@127.0.0.1 -p {}", listener.port()));
            let programs = if command.contains("curl") { &["curl", "jq"][..] } else { &["kdig"] };
            let Some(output) = run_shell(programs, &line) else { continue };
            assert_eq!(
                String::from_utf8(output.stdout).unwrap().trim_end(),
                expected.trim_end(),
                "{command}"
            );
            sessions += 1;
        }
    }
    assert!(sessions >= 6 || std::env::var_os(crate::support::REQUIRE_PEERS_VAR).is_none(), "{sessions}");
}

#[test]
fn documented_ingest_lookup_retries_a_silent_nameserver_and_then_fails() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let session = MANUAL_PAGES.lines().find(|line| line.contains("/d?host=ingest.")).unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let command = session.trim_start_matches("$ ").replace("dns.live.example.com", &address);
    let Some(output) = run_shell(&["curl", "jq"], &format!("{command} || echo failed")) else { return };
    assert_eq!(output.stdout, b"failed\n");
    silent.set_nonblocking(true).unwrap();
    assert!(silent.incoming().map_while(Result::ok).count() > 1);
}

#[test]
fn unbound_queries_over_tls_and_dig_over_https() {
    let (fixture, server, encrypted) = start_server();
    let documented = doc_code_blocks("text").find(|block| block.contains("stub-tls-upstream")).unwrap();
    let certificate = fixture.path("certificate.pem").display().to_string();
    let documented = documented
        .replace("/etc/ssl/certs/ca-certificates.crt", &certificate)
        .replace("192.0.2.53@853", &format!("127.0.0.1@{}", encrypted.dot.port()));
    let config = |directory: &str, port: u16| {
        format!(
            "server:\n username: \"\"\n chroot: \"\"\n directory: \"{directory}\"\n pidfile: \"\"\n do-daemonize: no\n use-syslog: no\n \
             interface: 127.0.0.1@{port}\n do-ip6: no\n do-not-query-localhost: no\n module-config: \"iterator\"\n\
             remote-control:\n control-enable: no\n{documented}\n"
        )
    };
    let args = |directory: &Path| vec!["-dc".into(), directory.join("conf").display().to_string()];
    if let Some(unbound) = DnsDaemon::start("unbound", "conf", config, args, None, "live.example.com.", &[]) {
        let answer = unbound.query(&TestQuery::new("play.live.example.com.", "A"));
        assert_eq!(answer.addresses(), ["192.0.2.11".parse::<std::net::IpAddr>().unwrap()]);
        // unbound's first query is for the zone's SOA.
        assert!(server.wait_for_log(0, "DNS over TLS on ").contains(&encrypted.dot.port().to_string()));
    }
    let line = format!("dig @127.0.0.1 -p {} +https +short play.live.example.com", encrypted.https.port());
    if let Some(output) = run_shell(&["dig"], &line) {
        assert_eq!(output.stdout, b"192.0.2.11\n");
    }
}

/// Uses the nginx configuration from docs/anycast.md, on a free port and without TLS.
#[test]
fn nginx_forwards_the_client_address() {
    if !are_installed(&[NGINX]) {
        return;
    }
    let fixture = ServerFixture::new();
    fixture.write_file(
        "steerdns.toml",
        &format!("{SERVER_TOML}[https]\nlisten = [\"127.0.0.1:0\"]\nproxies = [\"127.0.0.1\"]\n"),
    );
    let server = fixture.start_warm_server();
    let addr = free_port();
    let documented = doc_code_blocks("text").find(|block| block.starts_with("# nginx")).unwrap();
    let documented = documented
        .replace("listen 443 ssl;", &format!("listen {addr};"))
        .replace("127.0.0.1:8053", &server.wait_for_log(0, "HTTPS on "));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}\nhttp {{ access_log off; client_body_temp_path body; \
         proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;\n{documented}\n}}\n"
    );
    fixture.write_file("nginx.conf", &config);
    let mut nginx = Command::new(NGINX);
    nginx.arg("-p").arg(fixture.path("")).args(["-c", "nginx.conf", "-e", "error.log"]);
    let _nginx = ChildProcess::spawn(nginx);
    wait_until("nginx listens", || TcpStream::connect(addr).is_ok());
    let line = format!(
        "curl -s --interface 127.0.0.9 'http://{addr}/resolve?name=_why.play.live.example.com&type=TXT'"
    );
    let Some(output) = run_shell(&["curl"], &line) else { return };
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains("client 127.0.0.9"), "{stdout}");
}

/// Sends a HEAD request over HTTP/2.
#[test]
fn health_endpoint_supports_head_requests() {
    let (fixture, _server, encrypted) = start_server();
    let certificate = fixture.path("certificate.pem");
    let line = format!(
        "curl -sI --cacert {} https://localhost:{}/healthz",
        certificate.display(),
        encrypted.https.port()
    );
    let Some(output) = run_shell(&["curl"], &line) else { return };
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.starts_with("HTTP/2 200") && stdout.contains("content-length: 3"), "{stdout}");
}

#[test]
fn dnsperf_loses_no_answer_over_tls_and_https() {
    let (fixture, _server, encrypted) = start_server();
    fixture
        .write_file("queries", "play.live.example.com A\nns1.live.example.com A\nno.live.example.com AAAA\n");
    // dnsperf 2.10 counts only one of several HTTP responses that arrive together, so send one query at a
    // time.
    for (mode, listener, load) in
        [("dot", encrypted.dot, "-c 10 -q 100 -n 2000"), ("doh", encrypted.https, "-c 1 -q 1 -n 100")]
    {
        let queries = fixture.path("queries");
        let options = format!("-s 127.0.0.1 -l 30 {load} -O doh-uri=https://localhost/dns-query");
        let line = format!("dnsperf -m {mode} {options} -p {} -d {}", listener.port(), queries.display());
        let Some(output) = run_shell(&["dnsperf"], &line) else { return };
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(stdout.contains("(100.00%)"), "{stdout}");
    }
}

#[test]
fn libraries_for_public_resolvers_find_the_nearest_cluster() {
    let (fixture, _server, encrypted) = start_server();
    let [Some(modules), Some(_)] = ["dohdec", "dns-over-http-resolver"].map(find_node_module) else { return };
    let mut node = Command::new("node");
    node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/peers/https/httpdns.mjs"));
    node.arg(format!("https://localhost:{}", encrypted.https.port()));
    node.env("NODE_PATH", modules.join("node_modules"));
    let output = node.env("NODE_EXTRA_CA_CERTS", fixture.path("certificate.pem")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "192.0.2.11\n".repeat(3), "{output:?}");
}

#[test]
fn players_lose_their_cluster_and_keep_playing() {
    run_player_script("players.js");
}

/// Runs behind a proxy that has its own path and requires a token.
#[test]
fn players_lose_all_clusters_and_resume_when_the_first_recovers() {
    run_player_script("players_outage.js");
}

/// Starts 20 players, or 200 with `STEERDNS_LONG`.
#[test]
fn steered_players_all_show_a_picture() {
    run_player_script("players_start.js");
}

/// The health checks pass throughout, so only the players can detect these faults.
#[test]
fn players_retry_a_missing_manifest_and_leave_a_frozen_stream() {
    run_player_script("players_recovery.js");
}

#[test]
fn players_start_without_their_steering_host_and_follow_it_when_it_returns() {
    run_player_script("players_steering_host.js");
}

#[test]
fn players_resume_without_a_reload_after_an_ingest_failover() {
    run_player_script("players_ingest.js");
}

#[test]
fn players_prefer_the_primary_hostname_and_return_from_the_backup() {
    run_player_script("players_redundant.js");
}

#[test]
fn flv_player_fails_over_and_backs_off() {
    if find_node_module("mpegts.js").is_some() && find_node_module("node-media-server").is_some() {
        run_player_script("players_flv.js");
    }
}

/// Runs a script from this directory in which browser players play a live stream.
fn run_player_script(script: &str) {
    let directory = tempfile::tempdir().unwrap();
    if run_shell(&["ffmpeg"], "ffmpeg -version").is_some() {
        let modules = ["hls.js", "dashjs", "shaka-player", "video.js"];
        run_browser_script(script, &modules, &[directory.path().to_str().unwrap()]);
    }
}

#[test]
fn demo_player_switches_clusters() {
    run_browser_script("players_demo.js", &[], &[]);
}

/// Runs a script from this directory that drives a browser, provided that the Node.js `modules` are
/// installed.
fn run_browser_script(script: &str, modules: &[&str], args: &[&str]) {
    let Some(modules_dir) = find_node_module("playwright-core").filter(|_| are_installed(&[CHROMIUM])) else {
        return;
    };
    if !modules.iter().all(|module| find_node_module(module).is_some()) {
        return;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/peers/https").join(script);
    let mut node = Command::new("node");
    node.arg(script).arg(env!("CARGO_BIN_EXE_steerdns")).arg(CHROMIUM).args(args);
    let output =
        node.env("NODE_PATH", modules_dir.join("node_modules")).env_remove("RUST_LOG").output().unwrap();
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
