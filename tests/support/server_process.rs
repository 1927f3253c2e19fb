//! Runs the `steerdns` binary: `serve` as a child process, with access to its log and ports, and the other
//! subcommands.

use std::fmt::Debug;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::dns_client::{TestQuery, TestResponse};
use super::retry_interrupted;

/// The timeout for anything that a test waits for. Long enough for a busy machine.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The time between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A running `steerdns serve` process, killed on drop.
#[derive(Debug)]
pub struct ServerProcess {
    /// The DNS listen addresses, with the ports that the system assigned.
    pub addresses: Vec<SocketAddr>,
    /// The address of the admin listener.
    pub admin: Option<SocketAddr>,
    /// The path of the configuration file.
    pub config: PathBuf,
    child: Child,
    log: Arc<ServerLog>,
}

/// The server's captured JSON log.
#[derive(Debug, Default)]
struct ServerLog {
    buffer: Mutex<LogBuffer>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct LogBuffer {
    lines: Vec<Value>,
    is_closed: bool,
}

/// Runs `steerdns` with these arguments and this configuration file, and waits for it to exit.
pub fn run_steerdns(args: &[&str], config: &Path) -> Output {
    run_steerdns_with_env(args, config, &[])
}

/// Runs `steerdns` with additional environment variables, and waits for it to exit.
pub fn run_steerdns_with_env(args: &[&str], config: &Path, env_vars: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    command.args(args).arg("--config").arg(config).env_remove("RUST_LOG").envs(env_vars.iter().copied());
    command.stdin(Stdio::null()).output().unwrap()
}

pub fn stdout_text(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub fn stderr_text(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Returns stdout followed by stderr.
pub fn combined_output(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

impl ServerProcess {
    /// Starts the server, and waits until it logs its addresses. Panics with its output if it does not.
    pub fn start(config: &Path) -> ServerProcess {
        ServerProcess::start_with_env(config, &[])
    }

    /// Starts the server with these environment variables.
    pub fn start_with_env(config: &Path, env_vars: &[(&str, &str)]) -> ServerProcess {
        ServerProcess::start_with_wrapper(&[], config, env_vars)
    }

    /// Starts the server through a wrapper command that execs it, such as `setpriv` with its options.
    pub fn start_with_wrapper(wrapper: &[&str], config: &Path, env_vars: &[(&str, &str)]) -> ServerProcess {
        let argv = [wrapper, &[env!("CARGO_BIN_EXE_steerdns")]].concat();
        ServerProcess::start_command(Command::new(argv[0]).args(&argv[1..]), config, env_vars)
    }

    /// Starts the server by appending `serve` and its options to `command`.
    pub fn start_command(command: &mut Command, config: &Path, env_vars: &[(&str, &str)]) -> ServerProcess {
        let mut child = command
            .args(["serve", "--config"])
            .arg(config)
            .env_remove("RUST_LOG")
            .envs(env_vars.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = Arc::<ServerLog>::default();
        let (stderr, thread_log) = (child.stderr.take().unwrap(), Arc::clone(&log));
        thread::spawn(move || thread_log.capture(BufReader::new(stderr)));
        let (addresses, admin, config) = (Vec::new(), None, config.to_owned());
        let mut server = ServerProcess { addresses, admin, config, child, log };
        let address_list = server.wait_for_log(0, "answering on ");
        server.addresses = address_list.split(", ").map(|address| address.parse().unwrap()).collect();
        let messages = server.log_messages();
        let admin = messages.iter().find_map(|message| {
            Some(message.strip_prefix("serving the dashboard and API on ")?.split_once("://")?.1)
        });
        server.admin = admin.map(|address| address.parse().unwrap());
        server
    }

    /// Waits for a log message that starts with `prefix`, ignoring the first `skip_lines` lines. Returns the
    /// rest of the message.
    pub fn wait_for_log(&self, skip_lines: usize, prefix: &str) -> String {
        let deadline = Instant::now() + TEST_TIMEOUT;
        let mut buffer = self.log.buffer.lock().unwrap();
        loop {
            let rest =
                buffer.lines.iter().skip(skip_lines).find_map(|line| log_message(line).strip_prefix(prefix));
            if let Some(rest) = rest {
                return rest.to_owned();
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            assert!(
                !remaining.is_zero() && !buffer.is_closed,
                "no log message starts with `{prefix}`: {:#?}",
                buffer.lines
            );
            buffer = self.log.changed.wait_timeout(buffer, remaining).unwrap().0;
        }
    }

    /// Returns the number of lines logged so far.
    pub fn log_line_count(&self) -> usize {
        self.log.buffer.lock().unwrap().lines.len()
    }

    /// Returns the JSON fields of each log line.
    pub fn log_entries(&self) -> Vec<Value> {
        self.log.buffer.lock().unwrap().lines.clone()
    }

    /// Returns the message of each log line.
    pub fn log_messages(&self) -> Vec<String> {
        self.log_entries().iter().map(|line| log_message(line).to_owned()).collect()
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends the named signal, such as `HUP`, to the server.
    pub fn send_signal(&self, name: &str) {
        let status = Command::new("kill").arg(format!("-{name}")).arg(self.child.id().to_string()).status();
        assert!(status.unwrap().success());
    }

    /// Waits until the server has exited.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < deadline, "the server did not exit: {:#?}", self.log_messages());
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Stops the server with SIGTERM, and waits for it to exit.
    pub fn stop(mut self) -> ExitStatus {
        self.send_signal("TERM");
        self.wait_for_exit()
    }

    /// Runs a subcommand against this server, and returns its standard output. Panics if it fails.
    pub fn cli_stdout(&self, args: &[&str]) -> String {
        let output = self.run_cli(args);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a subcommand with this server's configuration file.
    pub fn run_cli(&self, args: &[&str]) -> Output {
        run_steerdns(args, &self.config)
    }

    /// Sends `GET path` to the admin listener, and returns the response body. Panics unless the status is
    /// 200.
    pub fn admin_get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.admin.unwrap()).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.lines().next().unwrap().ends_with("200 OK"), "{head}");
        body.to_owned()
    }

    /// Returns the value of one metric series. `name` includes the labels, exactly as in /metrics.
    pub fn metric(&self, name: &str) -> f64 {
        let text = self.admin_get("/metrics");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("metric `{name}` not found in:\n{text}")).parse().unwrap()
    }

    /// Returns the sum of all series of a metric.
    pub fn metric_sum(&self, name: &str) -> f64 {
        self.metric_sum_with_label(name, "")
    }

    /// Returns the sum of the series of a metric whose line contains `label`.
    pub fn metric_sum_with_label(&self, name: &str, label: &str) -> f64 {
        let text = self.admin_get("/metrics");
        let is_name = |line: &str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
        let is_match = |line: &str| is_name(line) && line.contains(label);
        let values = text.lines().filter(|line| is_match(line)).map(|line| line.rsplit(' ').next().unwrap());
        values.map(|value| value.parse::<f64>().unwrap()).sum()
    }

    /// Sends a query to the server's first address over UDP, and returns the response.
    pub fn query(&self, query: &TestQuery) -> TestResponse {
        let bytes = udp_exchange(&connect_udp(self.addresses[0]), &query.to_bytes());
        TestResponse::parse(&bytes.expect("the server responds"), None)
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl ServerLog {
    /// Appends each line of the server's standard error to the log, until it is closed.
    fn capture(&self, stderr: impl BufRead) {
        for line in stderr.lines().map_while(Result::ok) {
            // Lines that are not JSON were printed directly rather than logged.
            let json = serde_json::from_str::<Value>(&line);
            let fields = json.unwrap_or_else(|_| serde_json::json!({ "message": line }));
            self.buffer.lock().unwrap().lines.push(fields);
            self.changed.notify_all();
        }
        self.buffer.lock().unwrap().is_closed = true;
        self.changed.notify_all();
    }
}

fn log_message(line: &Value) -> &str {
    line["message"].as_str().unwrap_or_default()
}

/// Returns a UDP socket that is connected to `server`.
pub fn connect_udp(server: SocketAddr) -> UdpSocket {
    let local_addr: SocketAddr = if server.is_ipv4() { ([0; 4], 0).into() } else { ([0u16; 8], 0).into() };
    let socket = UdpSocket::bind(local_addr).unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket
}

/// Sends a query, and returns the first response with the same ID. A timeout is an error.
pub fn udp_exchange(socket: &UdpSocket, query: &[u8]) -> std::io::Result<Vec<u8>> {
    socket.send(query)?;
    let mut buf = [0; 4096];
    loop {
        let len = retry_interrupted(|| socket.recv(&mut buf))?;
        if len >= 12 && buf[..2] == query[..2] {
            return Ok(buf[..len].to_vec());
        }
    }
}

/// Polls until `condition` is true. On timeout, panics with `description`.
pub fn wait_until(description: &str, condition: impl Fn() -> bool) {
    wait_until_with_details(description, condition, String::new);
}

/// Polls until `condition` is true. On timeout, panics with `description` and the output of `details`.
pub fn wait_until_with_details(
    description: &str,
    condition: impl Fn() -> bool,
    details: impl Fn() -> String,
) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TEST_TIMEOUT, "timed out waiting until: {description}\n{}", details());
        thread::sleep(POLL_INTERVAL);
    }
}

/// Polls until both closures return the same value, and returns it. After a mismatch, they must agree three
/// times in a row.
///
/// Retrying is needed because, on a busy machine, a late probe may briefly make a node suspect.
pub fn wait_until_equal<T: PartialEq + Debug>(
    mut first: impl FnMut() -> T,
    mut second: impl FnMut() -> T,
) -> T {
    let (start, mut needed) = (Instant::now(), 1);
    loop {
        let (first, second) = (first(), second());
        needed = if first == second { needed - 1 } else { 3 };
        if needed == 0 {
            return first;
        }
        if start.elapsed() > TEST_TIMEOUT {
            assert_eq!(first, second);
        }
    }
}

/// Returns the output lines of `check --format short`, without the note about the age of the built-in GeoIP
/// table, which depends on the date.
pub(crate) fn without_age_note(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter(|line| !line.contains("the built-in GeoIP table is over a year old"))
}
