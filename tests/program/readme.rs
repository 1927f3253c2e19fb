//! Replays the dig sessions in the READMEs against the demo that their first command starts, and serves
//! their configuration example.

use crate::support::{is_timed_run, report_missing};
use std::io::Write;
use std::net::{IpAddr, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::child_output::StdoutLines;
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::mock_webhook::MockWebhook;
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until};

/// Upper limit for any wait; generous to allow for busy machines.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running demo, started as in the README but on different ports.
struct DemoProcess {
    child: Child,
    stdout: StdoutLines,
    socket: UdpSocket,
    address: String,
}

impl DemoProcess {
    fn start() -> DemoProcess {
        let mut child = Command::new(env!("CARGO_BIN_EXE_steerdns"))
            .args(["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdout = StdoutLines::new(&mut child);
        let first_line = stdout.next().unwrap();
        let address =
            first_line.split("answering on ").nth(1).unwrap_or_else(|| panic!("{first_line}")).to_owned();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(&address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        DemoProcess { child, stdout, socket, address }
    }

    /// Writes a command to the demo's stdin and returns its reply.
    fn send_command(&mut self, command: &str) -> String {
        writeln!(self.child.stdin.as_mut().unwrap(), "{command}").unwrap();
        let key = command.split_whitespace().nth(1).unwrap();
        self.stdout.find(|line| line.starts_with(key)).unwrap()
    }

    /// Emulates a dig command line and returns its output. The lines are sorted because answers rotate.
    fn emulate_dig(&self, command: &str) -> Vec<String> {
        let mut name = None;
        let mut qtype = "A";
        let mut subnet = None;
        let mut short = false;
        let mut args = command.split_whitespace().skip(1);
        while let Some(arg) = args.next() {
            match arg {
                "-p" => drop(args.next()),
                "+short" => short = true,
                "A" | "AAAA" | "TXT" => qtype = arg,
                _ if arg.starts_with("+subnet=") => subnet = arg.strip_prefix("+subnet="),
                _ if arg.starts_with('+') || arg.starts_with('@') => {}
                _ => name = Some(format!("{}.", arg.trim_end_matches('.'))),
            }
        }
        let mut query = TestQuery::new(&name.unwrap(), qtype);
        query.edns = Some(1232);
        if let Some(subnet) = subnet {
            // dig truncates the address to the prefix.
            query = query.with_subnet(subnet);
        }
        let response = self.send_query(&query);
        let lines = response.message.answers.iter().map(|record| {
            let data = match qtype {
                "TXT" => format!("\"{}\"", record.data),
                _ => record.data.to_string(),
            };
            if short {
                data
            } else {
                format!("{} {} IN {} {data}", record.name, record.ttl, record.record_type())
            }
        });
        normalize_lines(lines)
    }

    /// Sends a query over UDP, retrying until a response arrives.
    fn send_query(&self, query: &TestQuery) -> TestResponse {
        let started = Instant::now();
        let mut buf = [0; 4096];
        while started.elapsed() < TIMEOUT {
            self.socket.send(&query.to_bytes()).unwrap();
            if let Ok(len) = self.socket.recv(&mut buf) {
                return TestResponse::parse(&buf[..len], None);
            }
        }
        panic!("no response from {}", self.address);
    }
}

impl Drop for DemoProcess {
    fn drop(&mut self) {
        // A clean exit also deletes the demo's files.
        if self.child.stdin.as_mut().is_none_or(|stdin| writeln!(stdin, "quit").is_err()) {
            let _ = self.child.kill();
        }
        let _ = self.child.wait();
    }
}

/// Collapses the whitespace in each line and sorts the lines.
fn normalize_lines(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<String> =
        lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    lines.sort();
    lines
}

/// A step in the README: a dig command with its expected output, or a command for the demo.
#[derive(Debug)]
enum ReadmeStep {
    Dig(String, Vec<String>),
    Input(String),
}

/// Extracts the steps from the README's `console` and `text` code blocks.
fn parse_steps(readme: &str) -> Vec<ReadmeStep> {
    let mut steps = Vec::new();
    let mut block_lang = "";
    for line in readme.lines() {
        if let Some(lang) = line.strip_prefix("```") {
            block_lang = lang;
        } else if block_lang == "console" {
            match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push(ReadmeStep::Dig(command.into(), Vec::new())),
                (None, Some(ReadmeStep::Dig(_, expected))) => expected.push(line.to_owned()),
                (None, _) => panic!("output without a command: {line}"),
            }
        } else if block_lang == "text" && line.starts_with("kill ") {
            steps.push(ReadmeStep::Input(line.into()));
        }
    }
    steps
}

#[test]
fn readme_sessions_match_the_demo() {
    replay_sessions(include_str!("../../README.md"));
}

#[test]
fn chinese_readme_sessions_match_the_demo() {
    replay_sessions(include_str!("../../README.zh-CN.md"));
}

#[test]
fn configuration_example_serves_the_nearest_cluster_and_a_backup() {
    for readme in [include_str!("../../README.md"), include_str!("../../README.zh-CN.md")] {
        let dir = tempfile::tempdir().unwrap();
        let init = readme.lines().find(|line| line.starts_with("steerdns init ")).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_steerdns"))
            .args(init.split_whitespace().skip(1))
            .args(["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
            .current_dir(dir.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let write_files = |example: &str| {
            for file in example.split("# zones/").skip(1) {
                let (name, text) = file.split_once('\n').unwrap();
                std::fs::write(dir.path().join("zones").join(name), text).unwrap();
            }
        };
        let example: String = readme.split("```").filter_map(|block| block.strip_prefix("toml\n")).collect();
        write_files(&example);
        let config = dir.path().join("steerdns.toml");
        let output = run_steerdns(&["check", "--strict"], &config);
        assert!(output.status.success(), "{output:?}");

        // The example's addresses do not exist, so the probes go to a mock.
        let node = MockWebhook::start(&[]);
        let probe = format!("\"], probe = [\"{}\"] }}", node.address);
        write_files(&example.replace("[\"", "{ addresses = [\"").replace("\"]", &probe));
        let server = ServerProcess::start(&config);
        for (name, expected) in [("play", [192, 0, 2, 11]), ("play-backup", [198, 51, 100, 11])] {
            // A client in Kuala Lumpur.
            let query =
                TestQuery::new(&format!("{name}.live.example.com."), "A").with_subnet("175.139.142.0/24");
            wait_until(name, || server.query(&query).addresses().contains(&IpAddr::from(expected)));
        }
    }
}

fn replay_sessions(readme: &str) {
    let mut demo = DemoProcess::start();
    let steps = parse_steps(readme);
    assert!(steps.len() >= 3, "{steps:?}");
    for step in steps {
        match step {
            ReadmeStep::Dig(command, expected) => {
                assert!(command.starts_with("dig @127.0.0.1 -p 5300 "), "{command}");
                // On a busy machine, a late probe may briefly make a node suspect.
                let (expected, started) = (normalize_lines(expected.into_iter()), Instant::now());
                let is_excerpt = expected.iter().any(|line| line == "…");
                let matches = |actual: &Vec<String>| match is_excerpt {
                    true => expected.iter().all(|line| line == "…" || actual.contains(line)),
                    false => *actual == expected,
                };
                let query = || (demo.emulate_dig(&command), run_real_dig(&demo.address, &command));
                let (emulated, real) = loop {
                    let (emulated, real) = query();
                    let is_expected = matches(&emulated) && real.iter().all(matches);
                    if is_expected || started.elapsed() >= TIMEOUT {
                        break (emulated, real);
                    }
                };
                assert!(matches(&emulated), "{command}: {emulated:?}");
                assert!(real.iter().all(matches), "real dig: {command}: {real:?}");
            }
            ReadmeStep::Input(command) => {
                let reply = demo.send_command(&command);
                let seconds = reply
                    .split(" was removed from rotation after ")
                    .nth(1)
                    .unwrap_or_else(|| panic!("{reply}"));
                let seconds: f64 = seconds.trim_end_matches('s').parse().unwrap();
                assert!(!is_timed_run() || seconds < 20.0, "within the TTL: {reply}");
            }
        }
    }
}

/// Runs the real dig against the port of `address` and returns its sorted output. Returns `None` if dig is
/// not installed or fails.
fn run_real_dig(address: &str, command: &str) -> Option<Vec<String>> {
    let (_, port) = address.rsplit_once(':')?;
    let args = command.split_whitespace().skip(1).map(|arg| if arg == "5300" { port } else { arg });
    let output = Command::new("dig").args(args).output();
    match output {
        Ok(output) if output.status.success() => {
            let text = String::from_utf8(output.stdout).ok()?;
            Some(normalize_lines(text.lines().filter(|line| !line.is_empty()).map(str::to_owned)))
        }
        _ => {
            report_missing("dig");
            None
        }
    }
}
