//! Tests alert delivery to real receivers: Alertmanager, a mail server (aiosmtpd) with STARTTLS and
//! authentication, and webhooks behind an HTTP proxy (Tinyproxy).

use crate::support::report_missing;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::child_output::StdoutLines;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::mock_webhook::MockWebhook;
use crate::support::ports::free_port;
use crate::support::server_process::{run_steerdns, wait_until_with_details};
use serde_json::Value;
use tempfile::TempDir;

const ALERTMANAGER: &str = "/usr/bin/prometheus-alertmanager";
/// The system Python, which has Debian's aiosmtpd package.
const PYTHON: &str = "/usr/bin/python3";

const TIMING: &str = "[alert]\nhold = \"300ms\"\nresolve_after = \"1s\"\ngroup_wait = \"500ms\"\n";

/// A child process that is killed on drop.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct AlertmanagerProcess {
    addr: SocketAddr,
    dir: TempDir,
    process: Option<ChildGuard>,
}

impl AlertmanagerProcess {
    fn start(config: &str) -> AlertmanagerProcess {
        let mut alertmanager =
            AlertmanagerProcess { addr: free_port(), dir: tempfile::tempdir().unwrap(), process: None };
        std::fs::write(alertmanager.dir.path().join("config.yml"), config).unwrap();
        alertmanager.spawn_process();
        alertmanager
    }

    /// Starts or restarts Alertmanager, and waits until it listens.
    fn spawn_process(&mut self) {
        let path = |name: &str| self.dir.path().join(name);
        let log = File::create(path("log")).unwrap();
        let child = Command::new(ALERTMANAGER)
            .arg(format!("--config.file={}", path("config.yml").display()))
            .arg(format!("--storage.path={}", path("data").display()))
            .arg(format!("--web.listen-address={}", self.addr))
            .arg("--cluster.listen-address=")
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.process = Some(ChildGuard(child.unwrap()));
        let log = || std::fs::read_to_string(path("log")).unwrap_or_default();
        wait_until_with_details("Alertmanager listens", || TcpStream::connect(self.addr).is_ok(), log);
    }

    /// Returns a fixture whose receiver `oncall` is this Alertmanager.
    fn create_fixture(&self) -> ServerFixture {
        let fixture = ServerFixture::new();
        let receiver =
            format!("[alert.to.oncall]\nkind = \"alertmanager\"\nurl = \"http://{}\"\n", self.addr);
        fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{TIMING}{receiver}"));
        fixture
    }

    fn kill_process(&mut self) {
        self.process = None;
    }

    /// Returns the firing alerts, or an empty list if Alertmanager is unreachable.
    fn firing_alerts(&self) -> Vec<Value> {
        let Ok(mut stream) = TcpStream::connect(self.addr) else { return Vec::new() };
        let request = "GET /api/v2/alerts HTTP/1.0\r\nhost: alertmanager\r\n\r\n";
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        let _ = stream.read_to_string(&mut response);
        let body = response.split_once("\r\n\r\n").map_or("[]", |(_, body)| body);
        serde_json::from_str(body).unwrap_or_default()
    }

    /// Waits until exactly `count` alerts are firing, and returns them.
    fn wait_for_alerts(&self, count: usize) -> Vec<Value> {
        let describe = || format!("{:#?}", self.firing_alerts());
        let description = format!("Alertmanager's number of firing alerts is {count}");
        wait_until_with_details(&description, || self.firing_alerts().len() == count, describe);
        self.firing_alerts()
    }
}

#[test]
fn test_alert_reaches_the_receiver_behind_alertmanager() {
    if !Path::new(ALERTMANAGER).exists() {
        return report_missing("prometheus-alertmanager");
    }
    let pager = MockWebhook::start(&[]);
    let alertmanager = AlertmanagerProcess::start(&format!(
        "route: {{ receiver: pager, group_wait: 2s }}\n\
         receivers: [ {{ name: pager, webhook_configs: [ {{ url: 'http://{}/' }} ] }} ]\n",
        pager.address
    ));
    let fixture = alertmanager.create_fixture();

    let output = run_steerdns(&["alert", "test"], &fixture.config_path());
    assert_eq!(String::from_utf8_lossy(&output.stdout), "oncall: delivered the test alert\n");
    assert!(output.status.success());

    let notification = pager.wait_for_requests(1).remove(0).body;
    assert_eq!(notification["status"], "firing");
    assert_eq!(notification["commonLabels"]["alertname"], "Test");
}

#[test]
fn alertmanager_receives_firing_and_resolved_alerts_even_after_a_restart() {
    if !Path::new(ALERTMANAGER).exists() {
        return report_missing("prometheus-alertmanager");
    }
    let mut alertmanager =
        AlertmanagerProcess::start("route: { receiver: none }\nreceivers: [ { name: none } ]\n");
    let mut fixture = alertmanager.create_fixture();
    let served = fixture.start_warm_server();
    fixture.backends[0].close();
    let firing = alertmanager.wait_for_alerts(1).remove(0);
    let labels = serde_json::json!({
        "alertname": "NodeDown", "job": "steerdns", "server": "test", "severity": "warning",
        "cluster": "sin", "node": "sin-1", "address": "192.0.2.11", "check": "edge",
    });
    assert_eq!(firing["labels"], labels);
    assert_eq!(
        firing["annotations"]["summary"],
        format!(
            "node sin-1 (192.0.2.11) in cluster sin is down (health check \"edge\", tcp {}): connect: refused",
            fixture.backends[0].address
        )
    );
    fixture.backends[0].open();
    alertmanager.wait_for_alerts(0);
    // After a restart, Alertmanager receives both the alerts that it missed and the alerts that it lost.
    fixture.backends[1].close();
    alertmanager.wait_for_alerts(1);
    let log_offset = served.log_line_count();
    alertmanager.kill_process();
    fixture.backends[0].close();
    served.wait_for_log(log_offset, "failed to deliver a notification to receiver oncall");
    alertmanager.spawn_process();
    let firing = alertmanager.wait_for_alerts(2);
    let clusters_down = firing.iter().filter(|alert| alert["labels"]["alertname"] == "ClusterDown").count();
    assert_eq!(clusters_down, 1, "expected the earlier node alert and one cluster alert: {firing:#?}");
}

/// A mail server that requires STARTTLS and a password, and prints the messages that it accepts. Its second
/// port uses implicit TLS.
const MAIL_SERVER: &str = r#"
import asyncio, ssl, sys
from aiosmtpd.smtp import SMTP, AuthResult
class Handler:
    async def handle_DATA(self, server, session, envelope):
        print("from", envelope.mail_from, "to", ",".join(envelope.rcpt_tos), "tls" if session.ssl else "plain")
        print(envelope.content.decode(), flush=True)
        print("end", flush=True)
        return "250 taken"
def login(server, session, envelope, mechanism, data):
    # Not handled: its own 535 is sent.
    return AuthResult(success=(data.login, data.password) == (b"steerdns", b"s3cret"), handled=False)
context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
context.load_cert_chain("cert.pem", "key.pem")
async def main():
    make = lambda: SMTP(Handler(), tls_context=context, require_starttls=True, authenticator=login, auth_required=True)
    server = await asyncio.get_running_loop().create_server(make, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    make_implicit = lambda: SMTP(Handler(), authenticator=login, auth_require_tls=False)
    implicit = await asyncio.get_running_loop().create_server(make_implicit, "127.0.0.1", 0, ssl=context)
    print(implicit.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()
asyncio.run(main())
"#;

/// Reads the next message from the output of the mail server.
fn read_mail(lines: &mut StdoutLines) -> String {
    lines.take_while(|line| line != "end").map(|line| line + "\n").collect()
}

#[test]
fn mail_is_sent_only_with_trusted_tls_and_a_valid_password() {
    let import_status = Command::new(PYTHON).args(["-c", "import aiosmtpd"]).stderr(Stdio::null()).status();
    if !import_status.is_ok_and(|status| status.success()) {
        return report_missing("python3-aiosmtpd");
    }
    let mut fixture = ServerFixture::new();
    // CA:TRUE, as `openssl req -x509` creates it.
    let mut params = rcgen::CertificateParams::new(["localhost".into()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let signing_key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertifiedKey { cert: params.self_signed(&signing_key).unwrap(), signing_key };
    fixture.write_file("cert.pem", &certificate.cert.pem());
    fixture.write_file("key.pem", &certificate.signing_key.serialize_pem());
    fixture.write_file("password", "s3cret\n");
    let child = Command::new(PYTHON)
        .args(["-c", MAIL_SERVER])
        .current_dir(fixture.path(""))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn();
    let mut server = ChildGuard(child.unwrap());
    let mut lines = StdoutLines::new(&mut server.0);
    let port = lines.next().unwrap();
    let implicit_port = lines.next().unwrap();
    let receiver = format!(
        "[alert.to.mail]\nkind = \"email\"\nserver = \"localhost:{port}\"\nroots = \"cert.pem\"\nuser = \"steerdns\"\n\
         password_file = \"password\"\nfrom = \"steerdns@example.com\"\nto = [\"a@example.com\", \"b@example.com\"]\n"
    );
    let config = format!("{SERVER_TOML}{TIMING}{receiver}");
    fixture.write_file("steerdns.toml", &config);
    let served = fixture.start_warm_server();
    fixture.backends[0].close();
    let mut messages = [read_mail(&mut lines), read_mail(&mut lines)];
    messages.sort_unstable();
    for (message, recipient) in messages.iter().zip(["a@example.com", "b@example.com"]) {
        assert!(message.starts_with(&format!("from steerdns@example.com to {recipient} tls\n")), "{message}");
        assert!(message.contains("To: a@example.com, b@example.com\n"), "{message}");
        // The subject is long enough to be folded (RFC 5322 §2.2.3).
        let subject = "Subject: [steerdns test] warning: node sin-1 (192.0.2.11) in cluster sin is down";
        assert!(message.replace("\n ", " ").contains(subject), "{message}");
        assert!(message.contains("Alert: NodeDown\nFiring in this group: 1\n"), "{message}");
    }
    fixture.backends[0].open();
    for message in [read_mail(&mut lines), read_mail(&mut lines)] {
        assert!(message.contains("resolved: node sin-1"), "{message}");
    }
    served.stop();
    let run_alert_test = |config: &str| {
        fixture.write_file("steerdns.toml", config);
        let output = run_steerdns(&["alert", "test"], &fixture.config_path());
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    };
    let expected = ["a", "b"].map(|recipient| {
        format!("mail ({recipient}@example.com): delivered the test alert and the resolved notification\n")
    });
    assert_eq!(run_alert_test(&config), (true, expected.concat()));
    let implicit = config.replace(&format!(":{port}\"\n"), &format!(":{implicit_port}\"\ntls = \"tls\"\n"));
    assert_eq!(run_alert_test(&implicit), (true, expected.concat()));
    // Nothing is sent if the certificate is untrusted or the password is wrong.
    let (succeeded, stdout) = run_alert_test(&config.replace("roots = \"cert.pem\"\n", ""));
    assert!(!succeeded && stdout.contains("invalid peer certificate"), "{stdout}");
    fixture.write_file("password", "wrong\n");
    let (succeeded, stdout) = run_alert_test(&config);
    assert!(!succeeded && stdout.contains("535"), "{stdout}");
}

const TINYPROXY: &str = "/usr/bin/tinyproxy";

/// A webhook with a plaintext port and a TLS port, which it prints first. For each request, it prints the path
/// and whether the request had a `Proxy-Authorization` header.
const WEBHOOK_SERVER: &str = r#"
import http.server, ssl, threading
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        print(self.path, "proxy-authorization" in self.headers, flush=True)
        self.send_response(204)
        self.end_headers()
context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
context.load_cert_chain("cert.pem", "key.pem")
plain, tls = (http.server.HTTPServer(("127.0.0.1", 0), Handler) for _ in range(2))
tls.socket = context.wrap_socket(tls.socket, server_side=True)
for server in plain, tls:
    print(server.server_port, flush=True)
threading.Thread(target=plain.serve_forever).start()
tls.serve_forever()
"#;

#[test]
fn webhooks_are_reached_through_a_proxy_that_requires_a_password() {
    if !Path::new(TINYPROXY).exists() {
        return report_missing("tinyproxy-bin");
    }
    let fixture = ServerFixture::new();
    let certificate = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fixture.write_file("cert.pem", &certificate.cert.pem());
    fixture.write_file("key.pem", &certificate.signing_key.serialize_pem());
    let spawn = |program: &str, args: &[&str], stdout: Stdio| {
        let mut command = Command::new(program);
        command.args(args).current_dir(fixture.path("")).stdin(Stdio::null()).stdout(stdout);
        ChildGuard(command.spawn().unwrap())
    };
    let mut webhook = spawn(PYTHON, &["-c", WEBHOOK_SERVER], Stdio::piped());
    let mut lines = StdoutLines::new(&mut webhook.0);
    let mut next_line = || lines.next().unwrap();
    let (plain_port, tls_port, proxy_addr) = (next_line(), next_line(), free_port());
    let proxy_config = format!(
        "Listen 127.0.0.1\nPort {}\nTimeout 60\nMaxClients 10\nConnectPort {tls_port}\nBasicAuth ana s3cret\n",
        proxy_addr.port()
    );
    fixture.write_file("tinyproxy.conf", &proxy_config);
    let log_file = File::create(fixture.path("tinyproxy.log")).unwrap();
    let _proxy = spawn(TINYPROXY, &["-d", "-c", "tinyproxy.conf"], log_file.into());
    let log = || std::fs::read_to_string(fixture.path("tinyproxy.log")).unwrap_or_default();
    wait_until_with_details("Tinyproxy listens", || TcpStream::connect(proxy_addr).is_ok(), log);
    let common = format!(
        "kind = \"webhook\"\nsend_resolved = false\nproxy = \"http://{proxy_addr}\"\nproxy_user = \"ana\"\n\
         proxy_password_file = \"password\"\n"
    );
    let config = format!(
        "{SERVER_TOML}[alert.to.plain]\n{common}url = \"http://127.0.0.1:{plain_port}/plain\"\n\
         [alert.to.tls]\n{common}url = \"https://127.0.0.1:{tls_port}/tls\"\nroots = \"cert.pem\"\n"
    );
    let run_alert_test = |config: &str, password: &str| {
        fixture.write_file("steerdns.toml", config);
        fixture.write_file("password", password);
        let output = run_steerdns(&["alert", "test"], &fixture.config_path());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let expected = "plain: delivered the test alert\ntls: delivered the test alert\n";
    assert_eq!(run_alert_test(&config, "s3cret\n"), expected, "{}", log());
    assert_eq!([next_line(), next_line()], ["/plain False", "/tls False"]);
    let output = run_alert_test(&config, "wr0ngpassword\n");
    assert!(output.matches("status 40").count() == 2 && !output.contains("wr0ngpassword"), "{output}");
    // The receiver's certificate is verified through the tunnel.
    let output = run_alert_test(&config.replace("roots = \"cert.pem\"\n", ""), "s3cret\n");
    assert!(output.contains("invalid peer certificate"), "{output}");
}
