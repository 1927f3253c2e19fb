//! `steerdns top`: a live full-screen view of the running server.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::cli::report_failure;
use crate::cli::support::control_client::ControlClient;
use crate::cli::support::screen::AlternateScreen;
use crate::cli::support::status_text::{self, answer_counts, json_str};
use crate::cli::support::table::{format_table, is_color_enabled};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{ClusterLoadStatus, NodeStateCounts, ServerStatus};

/// How often `top` polls the server.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of samples over which rates are computed.
const RATE_WINDOW_SAMPLES: usize = 6;
/// The number of events to request, which is more than most terminals have rows.
const EVENT_COUNT: usize = 50;

/// Show a live view of the running server.
///
/// Shows the query rate, current problems, recent events, and each cluster's share of answers. Press `q` to
/// quit.
#[derive(Debug, clap::Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    server: ControlClient,
}

/// The server's status and events at one point in time.
struct StatusSample {
    time: Instant,
    status: ServerStatus,
    events: Value,
}

impl TopArgs {
    pub(crate) fn run(self) -> ExitCode {
        match crate::cli::block_on(self.run_display_loop()) {
            Ok(Ok(())) => ExitCode::SUCCESS,
            Ok(Err(message)) | Err(message) => report_failure(message),
        }
    }

    async fn run_display_loop(self) -> Result<(), String> {
        let fetch_sample = async || {
            let status = self.server.request_json("GET", "/status", String::new()).await?;
            let events = self
                .server
                .request_json("GET", &format!("/events?last={EVENT_COUNT}"), String::new())
                .await?;
            Ok::<StatusSample, String>(StatusSample { time: Instant::now(), status, events })
        };

        let mut samples = VecDeque::from([fetch_sample().await?]);
        let mut quit_signal = QuitListener::new()?;
        let no_terminal =
            |error: io::Error| format!("`top` requires a terminal ({error}); use `steerdns status` instead");
        let screen = AlternateScreen::enter().map_err(no_terminal)?;
        let use_color = is_color_enabled();

        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut error_line = None;
        loop {
            let mut frame_lines = render_frame(&samples[0], &samples[samples.len() - 1], use_color);
            frame_lines.splice(1..1, error_line.take());
            screen.draw(&frame_lines).map_err(|error| error.to_string())?;
            tokio::select! {
                _ = tick.tick() => match tokio::select! {
                    sample = fetch_sample() => sample,
                    // A stopped or busy server must not keep the user from quitting.
                    () = quit_signal.wait_for_quit() => return Ok(()),
                } {
                    Ok(newer) => {
                        // The counters reset when the server restarts.
                        if newer.status.answered < samples[0].status.answered {
                            samples.clear();
                        }
                        samples.push_back(newer);
                        if samples.len() > RATE_WINDOW_SAMPLES {
                            samples.pop_front();
                        }
                    }
                    Err(message) => error_line = Some(format!("! {message}")),
                },
                () = quit_signal.wait_for_quit() => return Ok(()),
            }
        }
    }
}

/// Listens for anything that quits `top`: the `q` key, the end of standard input, or a signal.
struct QuitListener {
    keys: mpsc::UnboundedReceiver<u8>,
    signals: [tokio::signal::unix::Signal; 3],
}

impl QuitListener {
    /// Spawns a thread that reads standard input, and installs handlers for SIGINT, SIGTERM and SIGHUP.
    fn new() -> Result<QuitListener, String> {
        let (key_tx, keys) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for key in io::stdin().lock().bytes().map_while(Result::ok) {
                let _ = key_tx.send(key);
            }
        });
        let listen = |kind| signal(kind).map_err(|error| format!("cannot install a signal handler: {error}"));
        let signals = [
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::hangup())?,
        ];
        Ok(QuitListener { keys, signals })
    }

    /// Waits for the `q` key, the end of standard input, or a signal.
    async fn wait_for_quit(&mut self) {
        let [interrupt, term, hangup] = &mut self.signals;
        let quit = async {
            // The end of standard input also quits.
            while !matches!(self.keys.recv().await, None | Some(b'q' | b'Q')) {}
        };
        tokio::select! {
            () = quit => {}
            _ = interrupt.recv() => {}
            _ = term.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

fn render_frame(first: &StatusSample, last: &StatusSample, use_color: bool) -> Vec<String> {
    let seconds =
        last.time.saturating_duration_since(first.time).as_secs_f64().max(POLL_INTERVAL.as_secs_f64());
    let status = &last.status;
    let query_rate = status.answered.saturating_sub(first.status.answered) as f64 / seconds;
    let mut out = vec![
        format!("{query_rate:.0} queries/s   {}", status_text::format_server_line(status)),
        status.account.one_line_summary(),
    ];

    let then = answer_counts(&first.status);
    let now = answer_counts(status);
    let steered = |key: &str| {
        let [now, then] = [&now, &then].map(|counts| counts.get(key).copied().unwrap_or(0));
        now.saturating_sub(then) as f64
    };
    let total: f64 = now.keys().map(|key| steered(key)).sum();
    let header = ["cluster", "region", "answers/s", "query share", "in rotation", "load", ""]
        .map(str::to_owned)
        .to_vec();
    let clusters = status.clusters.iter().map(|cluster| {
        let key = &*cluster.cluster;
        let NodeStateCounts { in_rotation, total: nodes, .. } = cluster.count_nodes();
        let share = if total > 0.0 { 100.0 * steered(key) / total } else { 0.0 };
        vec![
            key.to_owned(),
            cluster.region.as_deref().unwrap_or_default().to_owned(),
            format!("{:9.0}", steered(key) / seconds),
            format!("{share:10.0}%"),
            format!("{in_rotation}/{nodes}"),
            if matches!(cluster.state, DisplayState::Down | DisplayState::Starting) {
                "   –".into()
            } else if let Some(load) = cluster.reported_load {
                format!("{:4.0}%", 100.0 * load)
            } else {
                format_estimate(cluster.load.as_ref())
            },
            status_text::cluster_notes(cluster).join("; "),
        ]
    });

    let events = last.events.as_array().into_iter().flatten().rev();
    let events =
        events.map(|event| ["at", "kind", "what"].map(|key| json_str(event, key).to_owned()).to_vec());
    for rows in [
        std::iter::once(header).chain(clusters).collect::<Vec<_>>(),
        status_text::problem_rows(status),
        status_text::problem_node_rows(status),
        events.collect(),
    ] {
        if !rows.is_empty() {
            out.push(String::new());
            out.extend(format_table(&rows, use_color));
        }
    }
    out
}

/// Formats the assumed load of a cluster without reports. What expired reports said is not shown.
fn format_estimate(load: Option<&ClusterLoadStatus>) -> String {
    match load {
        None => String::new(),
        Some(load) if load.capacity <= 0.0 || load.known => "   –".into(),
        Some(load) => format!("{:>4}%", format!("~{:.0}", 100.0 * load.assigned / load.capacity)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn from_json<T: serde::de::DeserializeOwned>(json: Value) -> T {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn shares_are_computed_over_the_recent_window() {
        let start = Instant::now();
        let sample = |seconds: u64, answered: u64, sin: u64, fra: u64| StatusSample {
            time: start + Duration::from_secs(seconds),
            status: from_json(json!({
                "version": "steerdns 1", "answered": answered,
                "answers_by_cluster": [
                    { "cluster": "sin", "reason": "first", "answers": sin },
                    { "cluster": "sin", "reason": "next", "answers": 5 },
                    { "cluster": "fra", "reason": "first", "answers": fra },
                ],
                "clusters": [{
                    "cluster": "sin", "state": "partly-down",
                    "nodes": [{ "node": "sin-1", "state": "partly-down" }, { "node": "sin-2", "state": "up" }],
                    "targets": [
                        { "node": "sin-1", "fleet": { "verdict": "up" }, "counts_as": "up" },
                        { "node": "sin-1", "fleet": { "verdict": "down", "cause": "connect: refused" }, "counts_as": "down" },
                        { "node": "sin-2", "fleet": { "verdict": "up" }, "counts_as": "up" },
                    ],
                }],
            })),
            events: json!([{ "at": "t", "kind": "verdict", "what": "first" }, { "at": "t", "kind": "reload", "what": "then" }]),
        };
        let frame_lines = render_frame(&sample(0, 1000, 100, 0), &sample(4, 1400, 400, 100), false);
        assert!(frame_lines[0].starts_with("100 queries/s   steerdns 1, up "), "{frame_lines:?}");
        let sin = frame_lines.iter().find(|line| line.starts_with("sin ")).unwrap();
        let cells: Vec<&str> = sin.split_whitespace().collect();
        assert_eq!(cells, ["sin", "75", "75%", "2/2", "1", "partially", "down"]);
        assert!(frame_lines.iter().any(|line| line.contains("connect: refused")), "{frame_lines:?}");
        let utilization = |assigned, capacity, known| {
            let load = from_json(json!({ "assigned": assigned, "capacity": capacity, "known": known }));
            format_estimate(Some(&load)).trim().to_owned()
        };
        assert_eq!(
            [utilization(3, 4, true), utilization(5, 4, false), utilization(0, 0, false)],
            ["–", "~125%", "–"]
        );
        assert!(
            frame_lines.last().unwrap().ends_with("first"),
            "events must be listed newest first: {frame_lines:?}"
        );
    }
}
