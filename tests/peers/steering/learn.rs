//! Tests the snippets in docs/geoip.md with real programs: `steerdns learn` reads the logs of nginx and
//! HAProxy, and a browser runs the player snippet.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use rcgen::generate_simple_self_signed;

use crate::support::fixture::ServerFixture;
use crate::support::nginx;
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, find_node_module};
use crate::support::server_process::{run_steerdns, wait_until};

const CHROMIUM: &str = "/usr/bin/chromium";
const HAPROXY: &str = "/usr/sbin/haproxy";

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

/// Returns the line of docs/geoip.md that starts with `prefix`.
fn documented_line(prefix: &str) -> &'static str {
    include_str!("../../../docs/geoip.md").lines().find(|line| line.starts_with(prefix)).unwrap()
}

/// Waits until rtt.log has `lines` lines, and asserts that `learn` parses an address, a cluster and a time
/// from each.
fn assert_log_is_parsed(fixture: &ServerFixture, lines: usize) {
    let log = fixture.path("rtt.log");
    wait_until("the requests are logged", || fs::read_to_string(&log).unwrap().lines().count() == lines);
    let stderr =
        String::from_utf8(run_steerdns(&["learn", log.to_str().unwrap()], &fixture.config_path()).stderr)
            .unwrap();
    // Loopback has no location, so only parsing can be tested.
    let skipped_lines = stderr.lines().any(|line| line.contains("skipped ") && line.contains(" line"));
    assert!(!skipped_lines && stderr.contains("1 network with an unknown location"), "{stderr}");
}

#[test]
fn a_browser_measures_two_clusters_without_cookie_or_referrer_and_nginx_logs_the_times() {
    if !nginx::is_installed() || !are_installed(&[CHROMIUM]) {
        return;
    }
    let Some(modules) = find_node_module("playwright-core") else { return };
    let (fixture, addr) = (ServerFixture::new(), free_port());
    let certificate = generate_simple_self_signed(["*.example.com".into()]).unwrap();
    fixture.write_file("tls.pem", &(certificate.cert.pem() + &certificate.signing_key.serialize_pem()));
    fixture.write_file(
        "watch",
        &format!("<!doctype html><link rel=icon href=data:,>{}", documented_line("<script>")),
    );
    let config = format!(
        "daemon off; master_process off; user root root; pid nginx.pid; events {{}}
        http {{
            client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
            {}
            log_format seen '$host $http_cookie $http_referer';
            access_log rtt.log rtt; access_log seen.log seen;
            server {{ listen {addr} ssl; ssl_certificate tls.pem; ssl_certificate_key tls.pem; root .; default_type text/html; {} }}
        }}",
        documented_line("log_format rtt"),
        documented_line("location = /rtt")
    );
    fixture.write_file("nginx.conf", &config);
    let directory = fixture.path("");
    let [program, args @ ..] = nginx::command_line(&directory);
    let _nginx = start_and_wait(&fixture, program, &args, addr);

    let mut node = Command::new("node");
    node.args([
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/steering/learn.js"),
        CHROMIUM,
        &addr.port().to_string(),
    ]);
    let output = node.env("NODE_PATH", modules.join("node_modules")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_log_is_parsed(&fixture, 3);
    let seen = || fs::read_to_string(fixture.path("seen.log")).unwrap();
    wait_until("the requests are logged", || seen().lines().count() == 3);
    let seen = seen();
    assert!(seen.starts_with("www.example.com viewer=ana -\n"), "the page has a cookie: {seen}");
    assert!(
        seen.contains("play.live.example.com - -\n") && seen.matches(".live.example.com - -\n").count() == 2,
        "{seen}"
    );
}

#[test]
fn learn_parses_rtts_logged_by_haproxy() {
    if !are_installed(&[HAPROXY]) {
        return;
    }
    let (fixture, addr) = (ServerFixture::new(), free_port());
    let config = format!(
        "defaults\nmode http\ntimeout client 60s\nfrontend viewers\nbind {addr}\nlog stdout format rfc3164 local0\noption dontlognull\n{}\n\
         http-request return status 204\n",
        documented_line("log-format")
    );
    fixture.write_file("haproxy.cfg", &config);
    let _haproxy = start_and_wait(
        &fixture,
        "sh".as_ref(),
        &["-c", &format!("exec {HAPROXY} -f haproxy.cfg >rtt.log")],
        addr,
    );
    let mut viewer = TcpStream::connect(addr).unwrap();
    viewer.write_all(b"GET / HTTP/1.1\r\nHost: play\r\n\r\n").unwrap();
    viewer.read_exact(&mut [0; 12]).unwrap();
    assert_log_is_parsed(&fixture, 1);
}
