//! The lines of docs/learn.md in real programs: `steerdns learn` reads the logs of nginx and HAProxy, and a browser runs the line for players.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use rcgen::generate_simple_self_signed;

use crate::support::nginx;
use crate::support::ports::free_port;
use crate::support::programs::{Program, found, node_module};
use crate::support::served::{steerdns, until};
use crate::support::site::World;

const CHROMIUM: &str = "/usr/bin/chromium";
const HAPROXY: &str = "/usr/sbin/haproxy";

/// Starts a server in the world's directory, and waits until it listens.
fn started(world: &World, program: &OsStr, words: &[impl AsRef<OsStr>], at: SocketAddr) -> Program {
    let running = Program::start_in(program.to_str().unwrap(), words, &world.path(""));
    until("the server listens", || TcpStream::connect(at).is_ok());
    running
}

/// The line of the page that begins so.
fn shown(beginning: &str) -> &'static str {
    include_str!("../../docs/learn.md").lines().find(|line| line.starts_with(beginning)).unwrap()
}

/// Waits for so many lines of a log, and requires that `learn` reads an address, a cluster and a time in each.
fn is_read(world: &World, lines: usize) {
    let log = world.path("rtt.log");
    until("the requests are logged", || fs::read_to_string(&log).unwrap().lines().count() == lines);
    let said =
        String::from_utf8(steerdns(&["learn", log.to_str().unwrap()], &world.config()).stderr).unwrap();
    // Loopback has no place, so reading is as far as it goes.
    assert!(
        !said.contains("of them left out") && said.contains("1 network left out, since no GeoIP"),
        "{said}"
    );
}

#[test]
fn a_browser_measures_two_clusters_without_cookie_or_referrer_and_nginx_logs_the_times() {
    if !nginx::installed() || !found(&[CHROMIUM]) {
        return;
    }
    let Some(modules) = node_module("playwright-core") else { return };
    let (world, at) = (World::new(), free_port());
    let certificate = generate_simple_self_signed(["*.example.com".into()]).unwrap();
    world.write("tls.pem", &(certificate.cert.pem() + &certificate.signing_key.serialize_pem()));
    world.write("watch", &format!("<!doctype html><link rel=icon href=data:,>{}", shown("<script>")));
    let config = format!(
        "daemon off; master_process off; user root root; pid nginx.pid; events {{}}
        http {{
            client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
            {}
            log_format seen '$host $http_cookie $http_referer';
            access_log rtt.log rtt; access_log seen.log seen;
            server {{ listen {at} ssl; ssl_certificate tls.pem; ssl_certificate_key tls.pem; root .; default_type text/html; {} }}
        }}",
        shown("log_format rtt"),
        shown("location = /rtt")
    );
    world.write("nginx.conf", &config);
    let directory = world.path("");
    let [program, words @ ..] = nginx::words(&directory);
    let _nginx = started(&world, program, &words, at);

    let mut node = Command::new("node");
    node.args([
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/learn.js"),
        CHROMIUM,
        &at.port().to_string(),
    ]);
    let ended = node.env("NODE_PATH", modules.join("node_modules")).output().unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    is_read(&world, 3);
    let seen = || fs::read_to_string(world.path("seen.log")).unwrap();
    until("the requests are logged", || seen().lines().count() == 3);
    let seen = seen();
    assert!(seen.starts_with("www.example.com viewer=ana -\n"), "the page has a cookie: {seen}");
    assert!(
        seen.contains("play.live.example.com - -\n") && seen.matches(".live.example.com - -\n").count() == 2,
        "{seen}"
    );
}

#[test]
fn haproxy_logs_times_that_learn_reads() {
    if !found(&[HAPROXY]) {
        return;
    }
    let (world, at) = (World::new(), free_port());
    let config = format!(
        "defaults\nmode http\ntimeout client 60s\nfrontend viewers\nbind {at}\nlog stdout format rfc3164 local0\noption dontlognull\n{}\n\
         http-request return status 204\n",
        shown("log-format")
    );
    world.write("haproxy.cfg", &config);
    let _haproxy =
        started(&world, "sh".as_ref(), &["-c", &format!("exec {HAPROXY} -f haproxy.cfg >rtt.log")], at);
    let mut viewer = TcpStream::connect(at).unwrap();
    viewer.write_all(b"GET / HTTP/1.1\r\nHost: play\r\n\r\n").unwrap();
    viewer.read_exact(&mut [0; 12]).unwrap();
    is_read(&world, 1);
}
