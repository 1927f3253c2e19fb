//! Tests the recipe in docs/geoip.md with real programs: a browser runs the measuring script, and `steerdns learn` reads
//! the logs of nginx and HAProxy.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use rcgen::generate_simple_self_signed;
use serde_json::{Value, json};

use crate::support::fixture::{SERVER_TOML, ServerFixture, resolve_play};
use crate::support::geo_databases::TestDatabase;
use crate::support::netns::{NetworkMode, run_checked, run_in_namespaces};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, assert_succeeds, find_node_module};
use crate::support::server_process::{run_steerdns, stderr_text, wait_until};
use crate::support::{nginx, read_repo_file, repo_path};

const CHROMIUM: &str = "/usr/bin/chromium";
const HAPROXY: &str = "/usr/sbin/haproxy";
const PAGE_HEAD: &str = "<!doctype html><link rel=icon href=data:,>";
/// The snippet of releases before 0.4.0, which operators have copied into their pages.
const INLINE_SNIPPET: &str = r#"<script>for (const to of ["play", ["sin", "fra", "iad"][Math.random() * 3 | 0]]) fetch(`https://${to}.live.example.com/rtt`, { cache: "no-store", credentials: "omit", referrerPolicy: "no-referrer" }).catch(() => {})</script>"#;

/// Starts a server in the fixture's directory, and waits until it listens on `addr`.
fn start_and_wait(
    fixture: &ServerFixture,
    program: &OsStr,
    args: &[impl AsRef<OsStr>],
    addr: SocketAddr,
) -> ChildProcess {
    let process = ChildProcess::start_in(program.to_str().unwrap(), args, &fixture.path(""));
    wait_until("the server listens", || TcpStream::connect(addr).is_ok());
    process
}

/// Returns the lines of docs/geoip.md that start with one of `prefixes`.
fn documented_lines(prefixes: &[&str]) -> String {
    let lines = include_str!("../../../docs/geoip.md").lines();
    let found: Vec<&str> =
        lines.filter(|line| prefixes.iter().any(|prefix| line.starts_with(prefix))).collect();
    assert!(found.len() >= prefixes.len(), "{prefixes:?}");
    found.join("\n")
}

/// Starts one nginx with the manual's lines for `cluster`. It logs to `CLUSTER.log`, and serves the fixture's directory.
/// Its pages are isolated from other origins, which is the strictest case for the script's requests.
fn start_nginx(fixture: &ServerFixture, cluster: &str, listen: &str, addr: SocketAddr) -> ChildProcess {
    let certificate = generate_simple_self_signed(["*.example.com".into()]).unwrap();
    fixture.write_file("tls.pem", &(certificate.cert.pem() + &certificate.signing_key.serialize_pem()));
    fixture.write_file("steerdns-paths.js", &read_repo_file("packaging/player/steerdns-paths.js"));

    let formats = documented_lines(&["map $arg_timeout", "log_format rtt"])
        .replace("default sin,", &format!("default {cluster},"));
    let location = documented_lines(&["location = /rtt"])
        .replace("/var/log/nginx/rtt.log rtt;", &format!("{cluster}.log rtt; access_log seen.log seen;"));
    let config = format!(
        "daemon off; master_process off; user root root; pid {cluster}.pid; events {{}}
        http {{
            client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
            {formats}
            log_format seen '$host $http_cookie $http_referer';
            access_log seen.log seen;
            add_header Cross-Origin-Embedder-Policy require-corp;
            server {{ listen {listen}; ssl_certificate tls.pem; ssl_certificate_key tls.pem; root .; default_type text/html; {location} }}
        }}"
    );
    fixture.write_file("nginx.conf", &config);

    let directory = fixture.path("");
    let [program, args @ ..] = nginx::command_line(&directory);
    start_and_wait(fixture, program, &args, addr)
}

fn has_browser() -> bool {
    nginx::is_installed() && are_installed(&[CHROMIUM]) && find_node_module("playwright-core").is_some()
}

/// Opens the fixture's page `watch`, and then runs the views of each round at the same time.
fn run_browser(host_rules: &str, rounds: &[Vec<Value>]) {
    let mut node = Command::new("node");
    node.arg(repo_path("tests/peers/steering/learn.js")).args([
        CHROMIUM,
        host_rules,
        &json!(rounds).to_string(),
    ]);
    assert_succeeds(node.env("NODE_PATH", find_node_module("playwright-core").unwrap().join("node_modules")));
}

/// Waits until sin.log has `count` lines, and asserts that `learn` parses an address, a cluster and a time
/// from each. Returns the log.
fn assert_log_is_parsed(fixture: &ServerFixture, count: usize) -> String {
    let path = fixture.path("sin.log");
    let read_log = || fs::read_to_string(&path).unwrap();
    wait_until("the requests are logged", || read_log().lines().count() == count);

    // Loopback has no location, so only parsing can be tested.
    let stderr = stderr_text(&run_steerdns(
        &["learn", "--recent", "5m", path.to_str().unwrap()],
        &fixture.config_path(),
    ));
    let skipped_lines = stderr.lines().any(|line| line.contains("skipped ") && line.contains(" line"));
    assert!(!skipped_lines && stderr.contains("1 network with an unknown location"), "{stderr}");
    read_log()
}

/// Sends reports to a server of the cluster `sin`, and asserts that only a plain name is logged as a timeout, and that
/// only `/rtt` is opened to other origins.
fn assert_only_names_are_logged(fixture: &ServerFixture, addr: SocketAddr) {
    let too_long = "a".repeat(64);
    let invalid = [
        "",
        "fra,1",
        "fra%2C1",
        "\"fra\"",
        "fra%22",
        "fra%0A",
        "fra%0D%0A1,1.1.1.1,sin",
        "a,b&timeout=fra",
        &too_long,
    ];
    let reports = invalid.iter().chain(&["fra"]).map(|name| format!("/rtt?timeout={name}"));
    for path in ["/".into(), "/rtt".into()].into_iter().chain(reports) {
        let mut viewer = TcpStream::connect(addr).unwrap();
        viewer
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: play\r\nConnection: close\r\n\r\n").as_bytes())
            .unwrap();
        let mut response = String::new();
        viewer.read_to_string(&mut response).unwrap();
        for header in ["access-control-allow-origin: *", "cross-origin-resource-policy: cross-origin"] {
            assert_eq!(response.to_lowercase().contains(header), path != "/", "{path}: {response}");
        }
    }

    let log = assert_log_is_parsed(fixture, invalid.len() + 2);
    let samples: Vec<&str> = log.lines().map(|line| line.split_once(",127.0.0.1,").unwrap().1).collect();
    let is_rtt = |sample: &&str| sample.strip_prefix("sin,").is_some_and(|rtt| rtt.parse::<u32>().is_ok());
    assert_eq!(samples.into_iter().filter(|sample| !is_rtt(sample)).collect::<Vec<_>>(), ["fra,timeout"]);
}

#[test]
fn script_and_inline_snippet_measure_two_clusters_without_cookie_or_referrer() {
    if !has_browser() {
        return;
    }
    let (fixture, addr) = (ServerFixture::new(), free_port());
    fixture.write_file("watch", &format!("{PAGE_HEAD}{}{INLINE_SNIPPET}", documented_lines(&["<script"])));
    let _nginx = start_nginx(&fixture, "sin", &format!("{addr} ssl"), addr);

    run_browser(&format!("MAP *.example.com {addr}"), &[]);

    assert_log_is_parsed(&fixture, 4);
    let seen = || fs::read_to_string(fixture.path("seen.log")).unwrap();
    wait_until("the requests are logged", || seen().lines().count() == 6);
    let seen = seen();
    assert!(seen.starts_with("www.example.com viewer=ana -\n"), "the page has a cookie: {seen}");
    assert_eq!(seen.matches("play.live.example.com - -\n").count(), 2, "{seen}");
    assert_eq!(seen.matches(".live.example.com - -\n").count(), 4, "{seen}");
}

#[test]
fn script_reports_only_timeouts_and_bounds_its_requests() {
    if find_node_module("playwright-core").is_some() {
        let output =
            Command::new("node").arg(repo_path("tests/peers/steering/paths_script.js")).output().unwrap();
        assert_eq!(output.stdout, b"all passed\n", "{}", stderr_text(&output));
    }
}

#[test]
fn nginx_logs_rtts_and_timeouts() {
    if !nginx::is_installed() {
        return;
    }
    let (fixture, addr) = (ServerFixture::new(), free_port());
    let _nginx = start_nginx(&fixture, "sin", &addr.to_string(), addr);
    assert_only_names_are_logged(&fixture, addr);
}

#[test]
fn haproxy_logs_rtts_and_timeouts() {
    if !are_installed(&[HAPROXY]) {
        return;
    }
    let (fixture, addr) = (ServerFixture::new(), free_port());
    // The backend responds like a media server to a CORS preflight.
    let config = format!(
        "defaults\nmode http\ntimeout client 60s\nfrontend viewers\nbind {addr}\nlog stdout format rfc3164 local0\noption dontlognull\n{}\n\
         default_backend media\nbackend media\nhttp-request return status 204\n",
        documented_lines(&["log-format", "http-request", "http-after-response"])
    );
    fixture.write_file("haproxy.cfg", &config);
    let command = format!("exec {HAPROXY} -f haproxy.cfg >sin.log");
    let _haproxy = start_and_wait(&fixture, "sh".as_ref(), &["-c", &command], addr);
    assert_only_names_are_logged(&fixture, addr);
}

/// Creates a fixture in which the carriers 1 and 2 have `10.CARRIER.0.0/16`. Both clusters are near them.
fn fixture_with_two_carriers() -> ServerFixture {
    let fixture = ServerFixture::new();
    let record = |asn: u32| {
        json!({
            "country": { "iso_code": "SG" },
            "city": { "names": { "en": "Singapore" } },
            "location": { "latitude": 1.35, "longitude": 103.82, "accuracy_radius": 5 },
            "autonomous_system_number": asn,
        })
    };
    let database =
        TestDatabase::new("Test-City", &[("10.1.0.0/16", record(64501)), ("10.2.0.0/16", record(64502))]);
    fs::write(fixture.path("carriers.mmdb"), database.encode()).unwrap();
    fixture.write_file("steerdns.toml", &SERVER_TOML.replace("countries.mmdb", "carriers.mmdb"));
    fixture.write_file("own.csv", "10.1.0.0/16,SG,,Singapore,\n10.2.0.0/16,SG,,Singapore,\n");

    // The margin is wider than the noise of loopback.
    let policy =
        "[policy.everywhere]\ndistance = \"great-circle\"\nrtt = \"../rtt.csv\"\nrtt_margin = \"1s\"\n";
    let clusters = fixture.clusters_toml(&["sin-1"], "").replace("[policy.everywhere]\n", policy);
    fixture.write_file("zones/clusters.toml", &clusters.replace("[50.11, 8.68]", "[1.9, 103.3]"));
    fixture.write_file("rtt.csv", "from,cluster,ms\n");
    fixture.write_file("watch", &format!("{PAGE_HEAD}{}", documented_lines(&["<script src"])));
    fixture
}

#[test]
fn carrier_leaves_a_cluster_that_drops_its_packets_and_returns_after_the_repair() {
    if !has_browser() {
        return;
    }
    run_in_namespaces(|mode| {
        if mode == NetworkMode::Namespaces {
            block_and_repair_path();
        }
    });
}

/// Adds 10 ms to the RTT of a log line, because `learn` rejects those of loopback as implausible.
fn add_network_delay(line: &str) -> String {
    let (rest, rtt) = line.rsplit_once(',').unwrap();
    match rtt.parse::<u32>() {
        Ok(micros) => format!("{rest},{}\n", micros + 10_000),
        Err(_) => format!("{line}\n"),
    }
}

fn block_and_repair_path() {
    const NETWORKS: u8 = 10;
    let fixture = fixture_with_two_carriers();
    let _sin = start_nginx(&fixture, "sin", "8001 ssl", ([127, 0, 0, 1], 8001).into());
    let _fra = start_nginx(&fixture, "fra", "8002 ssl", ([127, 0, 0, 1], 8002).into());
    let server = fixture.start_warm_server();

    // A connection to a local address comes from that address, so each network has its own names for the clusters.
    run_checked(&["ip", "route", "add", "local", "10.0.0.0/14", "dev", "lo"]);
    let mut host_rules = String::from("MAP www.example.com 127.0.0.1:8002");
    for (carrier, network) in
        [1, 2].into_iter().flat_map(|carrier| (0..NETWORKS).map(move |network| (carrier, network)))
    {
        for (cluster, port) in [("sin", 8001), ("fra", 8002)] {
            host_rules +=
                &format!(", MAP {cluster}.n{carrier}-{network}.example.com 10.{carrier}.{network}.7:{port}");
        }
    }

    let cluster_of = |carrier: u8| match &*resolve_play(&server, &format!("10.{carrier}.200.0/24"))[0] {
        "192.0.2.11" => "sin",
        _ => "fra",
    };
    let views_of = |carrier: u8| -> Vec<Value> {
        let view = |network| {
            let domain = format!("n{carrier}-{network}.example.com");
            json!({ "domain": domain, "service": cluster_of(carrier), "clusters": ["sin", "fra"] })
        };
        (0..NETWORKS).map(view).collect()
    };
    let update_table = || {
        let logs = ["sin.log", "fra.log"].map(|name| fs::read_to_string(fixture.path(name)).unwrap());
        fixture.write_file("all.log", &logs.concat().lines().map(add_network_delay).collect::<String>());

        let [table, log] = ["rtt.csv", "all.log"].map(|name| fixture.path(name).display().to_string());
        let args = ["learn", "--recent", "5m", "--output", &table, &log];
        let output = run_steerdns(&args, &fixture.config_path());
        assert!(output.status.success(), "{}", stderr_text(&output));
        server.cli_stdout(&["reload"]);
        stderr_text(&output)
    };

    run_browser(&host_rules, &[views_of(2)]);
    let summary = update_table();
    assert_eq!([1, 2].map(cluster_of), ["sin", "sin"], "{summary}");

    // A timeout counts only if the cluster had a connection 15 seconds before the report, which takes at least 5.
    sleep(Duration::from_secs(10));
    run_checked(&[
        "nft",
        "table ip paths { chain in { type filter hook input priority 0; ip saddr 10.1.0.0/16 tcp dport 8001 drop; }; }",
    ]);
    run_browser(&host_rules, &[views_of(1), views_of(2)]);
    let summary = update_table();
    assert_eq!([1, 2].map(cluster_of), ["fra", "sin"], "{summary}");
    let status = server.cli_stdout(&["status", "--format", "text"]);
    assert!(status.contains("AS64501 in SG cannot reach sin"), "{status}");

    // Half of the views measure the repaired path.
    run_checked(&["nft", "flush", "ruleset"]);
    run_browser(&host_rules, &vec![views_of(1); 6]);
    let summary = update_table();
    assert_eq!([1, 2].map(cluster_of), ["sin", "sin"], "{summary}");
}
