//! Tests with a real Prometheus that the metrics can be scraped, the rules fire when they should, and every
//! Grafana panel has data.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use steerdns_io::admin::client::AdminEndpoint;
use steerdns_io::admin::control::socket_path;
use tempfile::TempDir;

use crate::support::full_stats::{send_varied_queries, start_busy_server};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::repo_path;
use crate::support::server_process::{ServerProcess, wait_until, wait_until_with_details};

const PROMETHEUS: &str = "/usr/bin/prometheus";
const PROMTOOL: &str = "/usr/bin/promtool";

/// Runs promtool with `args`, and with `input` on its standard input.
fn run_promtool(args: &[&str], input: &str) -> Output {
    let mut command = Command::new(PROMTOOL);
    command.args(args).current_dir(repo_path("")).stdin(Stdio::piped());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

fn assert_success(output: &Output) {
    let text = [&output.stdout[..], &output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

struct PrometheusProcess {
    addr: SocketAddr,
    dir: TempDir,
    _process: ChildProcess,
}

impl PrometheusProcess {
    /// Starts a Prometheus that scrapes `server` as docs/monitoring.md describes, but more often.
    fn start(server: &ServerProcess) -> PrometheusProcess {
        let (addr, dir) = (free_port(), tempfile::tempdir().unwrap());
        let path = |name: &str| dir.path().join(name);
        let config = format!(
            "global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\nrule_files: [ {} ]\n\
             scrape_configs: [ {{ job_name: steerdns, static_configs: [ {{ targets: [ \"{}\" ] }} ] }} ]\n",
            repo_path("docs/prometheus-rules.yml").display(),
            server.admin.unwrap(),
        );
        fs::write(path("prometheus.yml"), config).unwrap();
        let mut command = Command::new(PROMETHEUS);
        command
            .arg(format!("--config.file={}", path("prometheus.yml").display()))
            .arg(format!("--storage.tsdb.path={}", path("data").display()))
            .arg(format!("--web.listen-address={addr}"))
            .stderr(File::create(path("log")).unwrap());
        let prometheus = PrometheusProcess { addr, _process: ChildProcess::spawn(command), dir };
        wait_until_with_details(
            "Prometheus is ready",
            || prometheus.http_get("/-/ready").is_some(),
            || prometheus.read_log(),
        );
        prometheus
    }

    fn read_log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Returns the response body of `GET path`, or `None` unless the status is 200.
    fn http_get(&self, path: &str) -> Option<String> {
        // Before Prometheus listens, the kernel may connect the socket to itself.
        let mut stream =
            TcpStream::connect(self.addr).ok().filter(|stream| stream.local_addr().unwrap() != self.addr)?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        head.lines().next()?.ends_with("200 OK").then(|| body.to_owned())
    }

    /// Returns the `data` field of the API response at `path`.
    fn get_api_data(&self, path: &str) -> Value {
        let body = self.http_get(path).unwrap_or_else(|| panic!("{path}: refused\n{}", self.read_log()));
        serde_json::from_str::<Value>(&body).unwrap()["data"].take()
    }

    /// Returns the number of series that `expression` currently yields.
    fn count_series(&self, expression: &str) -> usize {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.get_api_data(&format!("/api/v1/query?query={encoded}"))["result"].as_array().unwrap().len()
    }
}

/// Returns each panel title and expression of the Grafana dashboard, with variables substituted as Grafana
/// does.
fn dashboard_expressions() -> Vec<(String, String)> {
    let dashboard: Value =
        serde_json::from_str(&fs::read_to_string(repo_path("docs/grafana.json")).unwrap()).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let panel_expressions = |panel: &Value| {
        let title = panel["title"].as_str().unwrap().to_owned();
        let targets = panel["targets"].as_array().cloned().unwrap_or_default();
        assert_eq!(targets.is_empty(), panel["type"] == "row", "{title}");
        targets.into_iter().map(move |target| {
            assert_eq!(target["datasource"]["uid"], "${datasource}", "{title}");
            let expression = target["expr"].as_str().unwrap();
            let variables =
                [("$job", "steerdns"), ("$server", ".*"), ("$__rate_interval", "1m"), ("$__range", "1h")];
            let expanded =
                variables.iter().fold(expression.to_owned(), |text, (name, value)| text.replace(name, value));
            assert!(!expanded.contains('$'), "{title}: undefined variable in {expanded}");
            (title.clone(), expanded)
        })
    };
    panels.iter().flat_map(panel_expressions).collect()
}

#[test]
fn promtool_accepts_the_metrics_and_the_rule_tests_pass() {
    if !are_installed(&[PROMTOOL]) {
        return;
    }
    assert_success(&run_promtool(&["test", "rules", "tests/data/prometheus/rules.test.yml"], ""));
    let (_fixture, server) = start_busy_server();
    send_varied_queries(&server);
    wait_until("load metrics are exported", || {
        server.admin_get("/metrics").contains("steerdns_load_assigned{")
    });
    assert_success(&run_promtool(&["check", "metrics"], &server.admin_get("/metrics")));
}

#[test]
fn prometheus_has_data_for_every_grafana_panel_and_evaluates_every_rule() {
    if !are_installed(&[PROMETHEUS]) {
        return;
    }
    let (fixture, server) = start_busy_server();
    let socket = socket_path(&fixture.path("state"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let prometheus = PrometheusProcess::start(&server);
    let expressions = dashboard_expressions();
    assert!(expressions.len() > 40, "{expressions:#?}");
    for (title, expression) in &expressions {
        let has_data = || {
            send_varied_queries(&server);
            let endpoint = AdminEndpoint::Socket(socket.clone());
            let report = endpoint.call("PUT", "/load/fra/fra-1", r#"{"load": 0.2}"#.into());
            assert!(runtime.block_on(report).is_ok());
            prometheus.count_series(expression) > 0
        };
        wait_until(&format!("`{title}` has data: {expression}"), has_data);
    }
    let rules = || prometheus.get_api_data("/api/v1/rules")["groups"][0]["rules"].as_array().unwrap().clone();
    let describe = || format!("{:#?}", rules());
    wait_until_with_details(
        "all rules are evaluated",
        || rules().iter().all(|rule| rule["health"] == "ok"),
        describe,
    );
    let state = |name: &str| rules().iter().find(|rule| rule["name"] == name).unwrap()["state"].clone();
    assert_eq!(state("SteerdnsReloadRefused"), "pending", "a reload was just rejected");
    for alert in ["SteerdnsUnreachable", "SteerdnsUnwatched", "SteerdnsUnasked", "SteerdnsPromiseBroken"] {
        assert_eq!(state(alert), "inactive", "{alert}");
    }
}
