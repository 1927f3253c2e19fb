//! Reads what a running server says is wrong: `steerdns status`, the operator's page and the alerts. It asks through the control socket,
//! which also works from other network namespaces.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use steerdns::io::admin::control;

use super::judge::{Said, Voice};
use crate::support::served::{steerdns, until_or};

/// The pause between two looks.
const PAUSE: Duration = Duration::from_secs(1);
/// What a busy machine makes true in a test: its probes are late.
const BUSY: [&str; 2] = ["ProbesBehind", "probes and verdicts are"];

fn is_busy(thing: &str) -> bool {
    BUSY.iter().any(|busy| thing.contains(busy))
}

/// What a server said, since `begun`.
pub(crate) struct Ears {
    config: PathBuf,
    begun: Instant,
    said: Mutex<Vec<Said>>,
}

impl Ears {
    /// For the server with this steerdns.toml, whose state directory is beside it.
    pub(crate) fn of(config: &Path, begun: Instant) -> Ears {
        Ears { config: config.to_owned(), begun, said: Mutex::default() }
    }

    /// Listens until the end.
    pub(crate) fn listen(&self, over: &AtomicBool) {
        while !over.load(Ordering::Relaxed) {
            let next = Instant::now() + PAUSE;
            self.look();
            thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    }

    /// All that was heard.
    pub(crate) fn heard(&self) -> Vec<Said> {
        self.said.lock().unwrap().clone()
    }

    /// Waits until the server says that all is well, but for late probes.
    pub(crate) fn until_well(&self) {
        let is_well = || of_status(&self.status()).0.iter().all(|thing| is_busy(thing));
        until_or("all is well at first", is_well, || self.status());
    }

    fn look(&self) {
        let now = || self.begun.elapsed();
        let status = (now(), of_status(&self.status()));
        let page = (now(), self.get("/").map(|page| of_headline(&headline(&page))));
        let alerts =
            (now(), self.get("/status").map(|status| of_alerts(&serde_json::from_str(&status).unwrap())));
        let ((paged, Some(page)), (alerted, Some(alerts))) = (page, alerts) else { return };
        let all = [status, (paged, page), (alerted, alerts)];
        let heard = now();
        let is_late = all.iter().any(|(_, (things, _))| things.iter().any(|thing| is_busy(thing)));
        let said = Voice::ALL.into_iter().zip(all).map(|(by, (at, (mut things, has_more)))| {
            things.retain(|thing| !is_busy(thing));
            Said { at, heard, by, things, has_more, is_late }
        });
        self.said.lock().unwrap().extend(said);
    }

    fn status(&self) -> String {
        let output = steerdns(&["status", "--format", "text"], &self.config);
        String::from_utf8(output.stdout).unwrap()
    }

    /// The response to `GET` of a path; `None`: the server does not run.
    fn get(&self, path: &str) -> Option<String> {
        let mut stream =
            UnixStream::connect(control::socket_path(&self.config.with_file_name("state"))).ok()?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").as_bytes()).ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned())
    }
}

/// The headline of the page: the first `h2` of its verdict, as text.
fn headline(page: &str) -> String {
    let verdict = page.split_once("class=\"verdict").expect("the page has a verdict").1;
    let heading = verdict.split_once("<h2>").expect("it has a heading").1;
    let text = heading.split(['<']).next().unwrap_or_default();
    text.replace("&amp;", "&").trim().to_owned()
}

/// What a headline says is wrong, and whether it counts more than that.
fn of_headline(text: &str) -> (Vec<String>, bool) {
    if text.contains("All is well") || text.contains("Nothing is wrong") {
        return (Vec::new(), false);
    }
    let counts = ["more thing", "things are wrong", "nodes are down", "nodes down", "clusters are down"];
    (vec![text.to_owned()], counts.iter().any(|words| text.contains(words)))
}

/// The first line, and the list of what is wrong.
fn of_status(text: &str) -> (Vec<String>, bool) {
    let (mut things, _) = of_headline(text.lines().next().unwrap_or_default());
    let list = text.lines().skip_while(|line| *line != "what is wrong").skip(1);
    let list = list.take_while(|line| !line.is_empty()).filter(|line| !line.trim_start().starts_with("over"));
    let list: Vec<String> = list.map(|line| line.trim().to_owned()).collect();
    let has_more = list.iter().any(|line| line.starts_with("and ") && line.contains(" more: "));
    things.extend(list.into_iter().filter(|line| !line.starts_with("and ")));
    (things, has_more)
}

/// The alerts that fire: kind, labels and sentence of each.
fn of_alerts(status: &Value) -> (Vec<String>, bool) {
    let firing = status["alerts"].as_array().into_iter().flatten().filter(|alert| alert["stage"] == "firing");
    let thing = |alert: &Value| {
        let word = |key: &str| alert[key].as_str().unwrap_or_default();
        format!("{}: {}", word("alert"), word("summary"))
    };
    (firing.map(thing).collect(), false)
}
