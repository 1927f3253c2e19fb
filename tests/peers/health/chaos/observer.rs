//! Records the problems that a running server reports in `steerdns status`, the dashboard and the alerts.
//! Uses the control socket, which also works from other network namespaces.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use steerdns_io::admin::control;

use super::oracle::{ReportSource, StatusObservation};
use crate::support::server_process::{run_steerdns, wait_until_with_details};

/// The time between two polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Substrings of the reports of late probes, which a busy test machine can cause.
const LATE_PROBE_MARKERS: [&str; 2] = ["ProbesBehind", "health checks are running"];

fn is_late_probe_report(problem: &str) -> bool {
    LATE_PROBE_MARKERS.iter().any(|marker| problem.contains(marker))
}

/// Polls a server and records what it reports. Times are relative to `start`.
pub(crate) struct StatusObserver {
    config: PathBuf,
    start: Instant,
    observations: Mutex<Vec<StatusObservation>>,
}

impl StatusObserver {
    /// Creates an observer for the server whose steerdns.toml is `config`. The state directory must be next
    /// to that file.
    pub(crate) fn new(config: &Path, start: Instant) -> StatusObserver {
        StatusObserver { config: config.to_owned(), start, observations: Mutex::default() }
    }

    /// Polls the server until `stop` is set.
    pub(crate) fn poll_until_stopped(&self, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            let next = Instant::now() + POLL_INTERVAL;
            self.poll_once();
            thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    }

    /// Returns all observations so far.
    pub(crate) fn observations(&self) -> Vec<StatusObservation> {
        self.observations.lock().unwrap().clone()
    }

    /// Waits until the server reports no problems other than late probes.
    pub(crate) fn wait_until_healthy(&self) {
        let is_healthy =
            || parse_status(&self.status_text()).0.iter().all(|problem| is_late_probe_report(problem));
        wait_until_with_details("the server initially reports no problems", is_healthy, || {
            self.status_text()
        });
    }

    /// Records one observation of each source, or none if the server is not running.
    fn poll_once(&self) {
        let now = || self.start.elapsed();
        let status = (now(), parse_status(&self.status_text()));
        let page = (now(), self.http_get("/").map(|page| parse_headline(&extract_headline(&page))));
        let alerts = (
            now(),
            self.http_get("/status").map(|status| parse_alerts(&serde_json::from_str(&status).unwrap())),
        );
        let ((page_time, Some(page)), (alerts_time, Some(alerts))) = (page, alerts) else { return };
        let all = [status, (page_time, page), (alerts_time, alerts)];
        let received_at = now();
        let is_late =
            all.iter().any(|(_, (problems, _))| problems.iter().any(|problem| is_late_probe_report(problem)));
        let observations = ReportSource::ALL.into_iter().zip(all).map(
            |(source, (requested_at, (mut problems, has_more)))| {
                problems.retain(|problem| !is_late_probe_report(problem));
                StatusObservation { requested_at, received_at, source, problems, has_more, is_late }
            },
        );
        self.observations.lock().unwrap().extend(observations);
    }

    fn status_text(&self) -> String {
        let output = run_steerdns(&["status", "--format", "text"], &self.config);
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the response body of `GET path`, or `None` if the server is not running.
    fn http_get(&self, path: &str) -> Option<String> {
        let mut stream =
            UnixStream::connect(control::socket_path(&self.config.with_file_name("state"))).ok()?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").as_bytes()).ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned())
    }
}

/// Returns the dashboard's headline as text: the first `h2` in its verdict section.
fn extract_headline(page: &str) -> String {
    let verdict = page.split_once("class=\"verdict").expect("the dashboard has a status section").1;
    let heading = verdict.split_once("<h2>").expect("the status section has a heading").1;
    let text = heading.split("<a ").next().unwrap_or_default().replace("<code>", "`").replace("</code>", "`");
    text.replace("&amp;", "&").trim().to_owned()
}

/// Returns the problems that a headline names, and whether it indicates more problems than it names.
fn parse_headline(text: &str) -> (Vec<String>, bool) {
    if text.contains("No problems") {
        return (Vec::new(), false);
    }
    let count_phrases = ["other problem", "problems; most severe", "nodes are down", "clusters are down"];
    (vec![text.to_owned()], count_phrases.iter().any(|phrase| text.contains(phrase)))
}

/// Returns the problems in the first line and the problem list of `steerdns status`, and whether the list is
/// truncated.
fn parse_status(text: &str) -> (Vec<String>, bool) {
    let (mut problems, _) = parse_headline(text.lines().next().unwrap_or_default());
    let list = text.lines().skip_while(|line| *line != "problems").skip(1);
    let list = list.take_while(|line| !line.is_empty());
    let list: Vec<String> = list.map(|line| line.trim().to_owned()).collect();
    let has_more = list.iter().any(|line| line.starts_with("and ") && line.contains(" more ("));
    problems.extend(list.into_iter().filter(|line| !line.starts_with("and ")));
    (problems, has_more)
}

/// Returns the name and summary of each firing alert. The flag is always `false`, because the list is never
/// truncated.
fn parse_alerts(status: &Value) -> (Vec<String>, bool) {
    let firing = status["alerts"].as_array().into_iter().flatten().filter(|alert| alert["stage"] == "firing");
    let describe = |alert: &Value| {
        let field = |key: &str| alert[key].as_str().unwrap_or_default();
        format!("{}: {}", field("alert"), field("summary"))
    };
    (firing.map(describe).collect(), false)
}
