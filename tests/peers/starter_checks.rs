//! The checks that `steerdns init` writes accept an nginx that they know nothing about, and detect that it is frozen.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Instant;

use crate::support::nginx;
use crate::support::ports::free_port;
use crate::support::programs::{Program, assert_succeeds};
use crate::support::served::{Served, until};
use crate::support::site::verdicts;

#[test]
fn any_response_passes_and_a_frozen_nginx_is_removed() {
    if !nginx::installed() {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let [http, https, rtmp] = [(); 3].map(|()| free_port());
    // An untrusted certificate for another name, a redirect to nowhere, an error, and no application `live`.
    nginx::prepare(home.path(), "other.example", &[http], &[https], &[rtmp]);
    let config = fs::read_to_string(home.path().join("nginx.conf")).unwrap();
    let config = config.replacen("200 alive", "302 http://gone.invalid/", 1).replace("200 alive", "403");
    fs::write(home.path().join("nginx.conf"), config.replace("application live", "application show"))
        .unwrap();
    let [binary, arguments @ ..] = nginx::words(home.path());
    let nginx = Program::start(binary.to_str().unwrap(), &arguments);
    until("nginx listens", || [http, https, rtmp].iter().all(|to| TcpStream::connect(to).is_ok()));

    let flags = format!(
        "init --zone live.example.com --listen 127.0.0.1:0 --admin 127.0.0.1:0 --cluster sin=192.0.2.1@127.0.0.1 \
         --service a=http:{} --service b=https:{} --service c=rtmp:{}",
        http.port(),
        https.port(),
        rtmp.port()
    );
    let mut init = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    assert_succeeds(init.args(flags.split_whitespace()).current_dir(home.path()));
    let served = Served::start(&home.path().join("steerdns.toml"));
    let all_are =
        |expected: &str| verdicts(&served).iter().filter(|(_, verdict, _)| verdict == expected).count() == 3;
    until("all checks pass", || all_are("up"));
    nginx.signal("STOP");
    let frozen = Instant::now();
    until("all checks fail", || all_are("down"));
    println!("all checks were down after {:?}", frozen.elapsed());
    nginx.signal("CONT");
}
