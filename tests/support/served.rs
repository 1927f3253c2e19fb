//! Runs the program: `steerdns serve` as a child process with its log and ports, and the other commands.

use std::fmt::Debug;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::ask::{Answer, Question};

/// The patience of these tests: longer than anything takes on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// The interval of polling.
pub const LOOK: Duration = Duration::from_millis(5);

/// `steerdns serve`, answering; killed when dropped.
#[derive(Debug)]
pub struct Served {
    /// Its addresses, with the ports that the system chose.
    pub addresses: Vec<SocketAddr>,
    /// The admin listener.
    pub admin: Option<SocketAddr>,
    /// Its configuration file.
    pub config: PathBuf,
    child: Child,
    log: Arc<Log>,
}

/// Its log, as JSON lines.
#[derive(Debug, Default)]
struct Log {
    lines: Mutex<Lines>,
    more: Condvar,
}

#[derive(Debug, Default)]
struct Lines {
    lines: Vec<Value>,
    ended: bool,
}

/// Runs a command of the program to its end.
pub fn steerdns(words: &[&str], config: &Path) -> Output {
    steerdns_with(words, config, &[])
}

/// Runs a command of the program with these environment variables.
pub fn steerdns_with(words: &[&str], config: &Path, variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    command.args(words).arg("--config").arg(config).env_remove("RUST_LOG").envs(variables.iter().copied());
    command.stdin(Stdio::null()).output().unwrap()
}

impl Served {
    /// Starts the server, and waits until it logs its addresses; panics with its output if it does not.
    pub fn start(config: &Path) -> Served {
        Served::start_with(config, &[])
    }

    /// Starts the server with these environment variables.
    pub fn start_with(config: &Path, variables: &[(&str, &str)]) -> Served {
        Served::start_by(&[], config, variables)
    }

    /// Starts the server by a command that becomes it, such as `setpriv` with its options.
    pub fn start_by(wrapper: &[&str], config: &Path, variables: &[(&str, &str)]) -> Served {
        let words = [wrapper, &[env!("CARGO_BIN_EXE_steerdns")]].concat();
        let mut child = Command::new(words[0])
            .args(&words[1..])
            .args(["serve", "--config"])
            .arg(config)
            .env_remove("RUST_LOG")
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = Arc::<Log>::default();
        let (stderr, writing) = (child.stderr.take().unwrap(), Arc::clone(&log));
        thread::spawn(move || writing.follow(BufReader::new(stderr)));
        let (addresses, admin, config) = (Vec::new(), None, config.to_owned());
        let mut served = Served { addresses, admin, config, child, log };
        let answering = served.until_logged(0, "answering on ");
        served.addresses = answering.split(", ").map(|address| address.parse().unwrap()).collect();
        let messages = served.messages();
        let admin = messages.iter().find_map(|message| message.strip_prefix("metrics and state on http://"));
        served.admin = admin.map(|address| address.parse().unwrap());
        served
    }

    /// Waits for a message with this beginning after the first `from` lines, and returns the rest of it.
    pub fn until_logged(&self, from: usize, beginning: &str) -> String {
        let until = Instant::now() + PATIENCE;
        let mut lines = self.log.lines.lock().unwrap();
        loop {
            let rest = lines.lines.iter().skip(from).find_map(|line| message(line).strip_prefix(beginning));
            if let Some(rest) = rest {
                return rest.to_owned();
            }
            let left = until.saturating_duration_since(Instant::now());
            assert!(!left.is_zero() && !lines.ended, "`{beginning}` is not in {:#?}", lines.lines);
            lines = self.log.more.wait_timeout(lines, left).unwrap().0;
        }
    }

    /// The number of log lines.
    pub fn logged(&self) -> usize {
        self.log.lines.lock().unwrap().lines.len()
    }

    /// The fields of each log line.
    pub fn log(&self) -> Vec<Value> {
        self.log.lines.lock().unwrap().lines.clone()
    }

    /// The messages in the log.
    pub fn messages(&self) -> Vec<String> {
        self.log().iter().map(|line| message(line).to_owned()).collect()
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends it a signal, by its process id.
    pub fn signal(&self, name: &str) {
        let sent = Command::new("kill").arg(format!("-{name}")).arg(self.child.id().to_string()).status();
        assert!(sent.unwrap().success());
    }

    /// Waits until it has ended.
    pub fn ended(&mut self) -> ExitStatus {
        let until = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < until, "it does not end: {:#?}", self.messages());
            thread::sleep(LOOK);
        }
    }

    /// Stops it with SIGTERM.
    pub fn stop(mut self) -> ExitStatus {
        self.signal("TERM");
        self.ended()
    }

    /// The output of a successful command for this server.
    pub fn told(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command for this server.
    pub fn run(&self, words: &[&str]) -> Output {
        steerdns(words, &self.config)
    }

    /// The admin listener's response to `GET` of a path.
    pub fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.admin.unwrap()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.lines().next().unwrap().ends_with("200 OK"), "{head}");
        body.to_owned()
    }

    /// The value of a metric, by its name and labels as in the exposition.
    pub fn metric(&self, name: &str) -> f64 {
        let text = self.get("/metrics");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("`{name}` is not in\n{text}")).parse().unwrap()
    }

    /// The sum of a metric over all its labels.
    pub fn total(&self, name: &str) -> f64 {
        self.total_of(name, "")
    }

    /// The sum of a metric over all series with this label.
    pub fn total_of(&self, name: &str, label: &str) -> f64 {
        let text = self.get("/metrics");
        let is_name = |line: &str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
        let of = |line: &str| is_name(line) && line.contains(label);
        let values = text.lines().filter(|line| of(line)).map(|line| line.rsplit(' ').next().unwrap());
        values.map(|value| value.parse::<f64>().unwrap()).sum()
    }

    /// Asks its first address over UDP.
    pub fn ask(&self, question: &Question) -> Answer {
        let octets = exchange(&client(self.addresses[0]), &question.octets());
        Answer::read(&octets.expect("it answers"), None)
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Log {
    fn follow(&self, stderr: impl BufRead) {
        for line in stderr.lines().map_while(Result::ok) {
            // Lines that are not JSON come from the program, not from its log.
            let json = serde_json::from_str::<Value>(&line);
            let fields = json.unwrap_or_else(|_| serde_json::json!({ "message": line }));
            self.lines.lock().unwrap().lines.push(fields);
            self.more.notify_all();
        }
        self.lines.lock().unwrap().ended = true;
        self.more.notify_all();
    }
}

fn message(line: &Value) -> &str {
    line["message"].as_str().unwrap_or_default()
}

/// A UDP socket connected to the server.
pub fn client(server: SocketAddr) -> UdpSocket {
    let any: SocketAddr = if server.is_ipv4() { ([0; 4], 0).into() } else { ([0u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// Sends a query, and returns the answer with its ID; a timeout is an error.
pub fn exchange(socket: &UdpSocket, query: &[u8]) -> std::io::Result<Vec<u8>> {
    socket.send(query)?;
    let mut buf = [0; 4096];
    loop {
        let len = socket.recv(&mut buf)?;
        if len >= 12 && buf[..2] == query[..2] {
            return Ok(buf[..len].to_vec());
        }
    }
}

/// Polls until a condition holds.
pub fn until(what: &str, so: impl Fn() -> bool) {
    until_or(what, so, String::new);
}

/// Polls until a condition holds; `tell` adds details to the panic if it does not.
pub fn until_or(what: &str, so: impl Fn() -> bool, tell: impl Fn() -> String) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < PATIENCE, "not yet: {what}\n{}", tell());
        thread::sleep(LOOK);
    }
}

/// Polls until both give the same, and returns it: on a busy machine a late probe may make a node suspect for a moment. Where they once differ,
/// they must agree three times in a row.
pub fn until_equal<T: PartialEq + Debug>(mut one: impl FnMut() -> T, mut other: impl FnMut() -> T) -> T {
    let (begun, mut needed) = (Instant::now(), 1);
    loop {
        let (one, other) = (one(), other());
        needed = if one == other { needed - 1 } else { 3 };
        if needed == 0 {
            return one;
        }
        if begun.elapsed() > PATIENCE {
            assert_eq!(one, other);
        }
    }
}

/// The lines of `check --format short` without the note on the age of the built-in GeoIP table, which depends on today's date.
pub(crate) fn without_age_note(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter(|line| !line.contains("the built-in GeoIP table is over a year old"))
}
