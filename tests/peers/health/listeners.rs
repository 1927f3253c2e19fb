//! Tests health checks of nginx and HAProxy listeners that require a PROXY protocol header or a client
//! certificate, or that use certificates created by OpenSSL.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use crate::support::checks::{CheckCase, wait_for_cases, write_cases};
use crate::support::fixture::ServerFixture;
use crate::support::nginx;
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, assert_succeeds};
use crate::support::server_process::wait_until;

const HAPROXY: &str = "/usr/sbin/haproxy";
const OPENSSL: &str = "/usr/bin/openssl";

/// A script that creates the certificates `rsa` and `ec` (version 1 before OpenSSL 3.2), `ca` (CA:TRUE), and
/// `probe`, which `ca` signs. Each has a `.pem` and a `.key` file.
const CERTIFICATE_SCRIPT: &str = "set -e
    ec='-newkey ec -pkeyopt ec_paramgen_curve:P-384'
    request() { openssl req -new $2 -nodes -keyout $1.key -out $1.csr -subj /CN=$1.example; }
    request rsa '-newkey rsa:2048'; openssl x509 -req -in rsa.csr -signkey rsa.key -out rsa.pem
    request ec \"$ec\"; openssl x509 -req -in ec.csr -signkey ec.key -out ec.pem
    openssl req -x509 $ec -nodes -keyout ca.key -out ca.pem -subj /CN=ca.example
    request probe \"$ec\"; openssl x509 -req -in probe.csr -CA ca.pem -CAkey ca.key -set_serial 2 -out probe.pem
    cat ca.pem ca.key >both.pem";
const TRUSTED: &str = "client_certificate = \"probe.pem\"; client_key = \"probe.key\"";
const UNTRUSTED: &str = "client_certificate = \"ec.pem\"; client_key = \"ec.key\"";

/// Creates a fixture with the certificates in `zones`. Returns `None` if a program is missing.
fn fixture_with_certificates() -> Option<ServerFixture> {
    if !are_installed(&[HAPROXY, OPENSSL]) || !nginx::is_installed() {
        return None;
    }
    let fixture = ServerFixture::new();
    assert_succeeds(
        Command::new("/bin/sh").args(["-c", CERTIFICATE_SCRIPT]).current_dir(fixture.path("zones")),
    );
    Some(fixture)
}

fn wait_until_listening(addr: SocketAddr) {
    wait_until("the server listens", || TcpStream::connect(addr).is_ok());
}

/// Starts nginx with these `server` blocks.
fn start_nginx(directory: &Path, servers: &str) -> ChildProcess {
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log error.log; events {{}}
        http {{
            access_log off; client_body_temp_path body; proxy_temp_path proxy;
            fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
            {servers}
        }}"
    );
    std::fs::write(directory.join("nginx.conf"), config).unwrap();
    let [binary, arguments @ ..] = nginx::command_line(directory);
    ChildProcess::start(binary.to_str().unwrap(), &arguments)
}

/// Starts a server with one check per case, and waits until each check has its expected result.
fn assert_cases(fixture: &ServerFixture, cases: &[CheckCase]) {
    cases.iter().for_each(|case| wait_until_listening(case.address));
    write_cases(fixture, cases);
    wait_for_cases(&fixture.start_server(), cases);
}

#[test]
fn self_signed_certificates_from_openssl_pass_if_unverified_or_listed_in_roots() {
    let Some(fixture) = fixture_with_certificates() else { return };
    let (mut servers, mut cases) = (String::new(), Vec::new());
    for name in ["rsa", "ec", "ca"] {
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let addr = free_port();
            servers += &format!(
                "server {{ listen {addr} ssl; ssl_protocols {protocol}; return 200;
                    ssl_certificate zones/{name}.pem; ssl_certificate_key zones/{name}.key; }}\n"
            );
            let listed = format!("roots = \"{name}.pem\"");
            cases.push(CheckCase::expect_up("https", "verify = false", addr));
            cases.push(CheckCase::expect_up("https", &format!("{listed}; host = \"{name}.example\""), addr));
            cases.push(CheckCase::expect_down("https", &listed, addr, "not valid for name"));
        }
    }
    let _nginx = start_nginx(&fixture.path(""), &servers);
    assert_cases(&fixture, &cases);
}

#[test]
fn nginx_accepts_the_proxy_header_and_the_client_certificate() {
    let Some(fixture) = fixture_with_certificates() else { return };
    let [plain, mutual] = [(); 2].map(|()| free_port());
    let servers = format!(
        "server {{ listen {plain} proxy_protocol; return 200 \"from $proxy_protocol_addr\"; }}
        server {{
            listen {mutual} ssl proxy_protocol; ssl_certificate zones/rsa.pem; ssl_certificate_key zones/rsa.key;
            ssl_verify_client on; ssl_client_certificate zones/ca.pem;
            location / {{ return 200 $ssl_client_s_dn; }}
        }}"
    );
    let _nginx = start_nginx(&fixture.path(""), &servers);
    let mut cases = vec![CheckCase::expect_down("http", "", plain, "request")];
    for version in ["v1", "v2"] {
        let proxy = format!("proxy_protocol = \"{version}\"");
        let tls = format!("{proxy}; verify = false");
        cases.extend([
            CheckCase::expect_up("http", &format!("{proxy}; expect.body = \"from 127.0.0.1\""), plain),
            CheckCase::expect_up(
                "https",
                &format!("{tls}; {TRUSTED}; expect.body = \"CN=probe.example\""),
                mutual,
            ),
            CheckCase::expect_down("https", &format!("{tls}; {UNTRUSTED}"), mutual, "400"),
            CheckCase::expect_down("https", &tls, mutual, "400"),
        ]);
    }
    assert_cases(&fixture, &cases);
}

#[tokio::test]
async fn haproxy_accepts_the_proxy_header_and_the_client_certificate() {
    let Some(fixture) = fixture_with_certificates() else { return };
    let nginx = nginx::start_nginx().await.unwrap();
    let [rtmp, rtmps, tls12, tls13] = [(); 4].map(|()| free_port());
    let mutual = "accept-proxy ssl crt zones/both.pem ca-file zones/ca.pem verify required";
    let config = format!(
        "global\n maxconn 100\n nbthread 1\ndefaults\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n\
         listen ingest\n bind {rtmp} accept-proxy\n bind {rtmps} {mutual}\n server nginx {}\n\
         listen web\n bind {tls12} {mutual} ssl-max-ver TLSv1.2\n bind {tls13} {mutual} ssl-min-ver TLSv1.3\n server nginx {}\n",
        nginx.rtmp, nginx.http
    );
    fixture.write_file("haproxy.cfg", &config);
    let _haproxy = ChildProcess::start_in(HAPROXY, &["-db", "-f", "haproxy.cfg"], &fixture.path(""));
    let mut cases = vec![CheckCase::expect_down("rtmp", "", rtmp, "handshake")];
    for (version, web) in [("v1", tls12), ("v2", tls13)] {
        let proxy = format!("proxy_protocol = \"{version}\"");
        let tls = format!("{proxy}; verify = false");
        let (trusted, untrusted) = (format!("{tls}; {TRUSTED}"), format!("{tls}; {UNTRUSTED}"));
        cases.extend([
            CheckCase::expect_up("rtmp", &proxy, rtmp),
            CheckCase::expect_up("rtmps", &trusted, rtmps),
            CheckCase::expect_up("https", &trusted, web),
            CheckCase::expect_up("tls", &trusted, web),
            CheckCase::expect_down("https", &untrusted, web, "UnknownCA"),
            CheckCase::expect_down("tls", &untrusted, web, "UnknownCA"),
        ]);
    }
    assert_cases(&fixture, &cases);
}
