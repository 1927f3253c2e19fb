//! Tests the admin listener behind nginx, with the configuration from the manual.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::nginx::start_nginx_with_site;

const TOKEN: &str = "0123456789abcdef-ana";

#[tokio::test]
async fn documented_proxy_passes_events_at_once_and_keeps_the_host_check() {
    let fixture = ServerFixture::new();
    fixture.write_file("ana.token", TOKEN);
    let admin = "names = ['steerdns.example.com']\ntoken.ana = { file = 'ana.token', role = 'read' }\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{admin}"));
    let server = fixture.start_warm_server();

    let (_, block) = include_str!("../../../docs/security.md").split_once("```nginx\n").unwrap();
    let socket = fixture.path("proxy.sock");
    let site = block[..block.find("```").unwrap()]
        .replace("443", &format!("unix:{}", socket.display()))
        .replace("127.0.0.1:9353", &server.admin.unwrap().to_string())
        .replace("/etc/ssl/steerdns/", "");
    let Some(_nginx) = start_nginx_with_site(&site).await else { return };

    for (url, has_token, expected) in [
        ("https://steerdns.example.com/", true, "HTTP/1.1 200"),
        ("https://steerdns.example.com/audit", false, "HTTP/1.1 401"),
        ("https://other.example.net/", true, "HTTP/1.1 421"),
        ("https://steerdns.example.com/events?last=0", true, "retry:"),
    ] {
        let mut command = Command::new("curl");
        command.args(["-sikN", "--noproxy", "*", "--max-time", "10", url, "--unix-socket"]).arg(&socket);
        if has_token {
            command.args(["--oauth2-bearer", TOKEN]);
        }
        let mut curl = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(curl.stdout.take().unwrap()).lines();
        let is_found = lines.any(|line| line.unwrap().starts_with(expected));
        curl.kill().unwrap();
        curl.wait().unwrap();
        assert!(is_found, "{url}");
    }
}
