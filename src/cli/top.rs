//! `steerdns top`
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::failed;
use super::running::{Running, json_from};
use super::screen::Screen;
use super::summary::{self, answers, text};
use super::table::{is_coloured, lines};
use crate::insight::alert::display_state::DisplayState;
use crate::insight::status::{ClusterLoadStatus, NodeStateCounts, ServerStatus};

/// How often `top` asks the server.
const LOOK: Duration = Duration::from_secs(1);
/// The number of replies over which rates are computed.
const LOOKS: usize = 6;
/// Events to ask for: more than most terminals have rows.
const EVENTS: usize = 50;

/// Shows the running server, live: queries per second, each cluster's share of the answers, what is wrong, and events. `q` ends it.
#[derive(Debug, clap::Args)]
pub(super) struct Top {
    #[command(flatten)]
    server: Running,
}

/// The server's replies at a moment.
struct Look {
    at: Instant,
    status: ServerStatus,
    events: Value,
}

impl Top {
    pub(super) fn run(self) -> ExitCode {
        match super::wait(self.watch()) {
            Ok(Ok(())) => ExitCode::SUCCESS,
            Ok(Err(what)) | Err(what) => failed(what),
        }
    }

    async fn watch(self) -> Result<(), String> {
        let socket = self.server.socket()?;
        let look = async || {
            let status = json_from(&socket, "GET", "/status", String::new()).await?;
            let events = json_from(&socket, "GET", &format!("/events?last={EVENTS}"), String::new()).await?;
            Ok::<Look, String>(Look { at: Instant::now(), status, events })
        };
        let mut looks = VecDeque::from([look().await?]);
        let mut ends = Ends::new()?;
        let no_terminal =
            |error: io::Error| format!("`top` needs a terminal ({error}); `steerdns status` needs none");
        let screen = Screen::take().map_err(no_terminal)?;
        let is_coloured = is_coloured();
        let mut tick = tokio::time::interval(LOOK);
        let mut trouble = None;
        loop {
            let mut shown = frame(&looks[0], &looks[looks.len() - 1], is_coloured);
            shown.splice(1..1, trouble.take());
            screen.show(&shown).map_err(|error| error.to_string())?;
            tokio::select! {
                _ = tick.tick() => match tokio::select! {
                    look = look() => look,
                    // A server that is stopped or busy must not keep the terminal.
                    () = ends.come() => return Ok(()),
                } {
                    Ok(newer) => {
                        // After a restart the server counts from 0 again.
                        if newer.status.answered < looks[0].status.answered {
                            looks.clear();
                        }
                        looks.push_back(newer);
                        if looks.len() > LOOKS {
                            looks.pop_front();
                        }
                    }
                    Err(what) => trouble = Some(format!("! {what}")),
                },
                () = ends.come() => return Ok(()),
            }
        }
    }
}

/// What ends `top`: the key `q`, the end of standard input, or a signal.
struct Ends {
    keys: mpsc::UnboundedReceiver<u8>,
    signals: [tokio::signal::unix::Signal; 3],
}

impl Ends {
    fn new() -> Result<Ends, String> {
        let (pressed, keys) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for key in io::stdin().lock().bytes().map_while(Result::ok) {
                let _ = pressed.send(key);
            }
        });
        let of = |kind| signal(kind).map_err(|error| format!("signals cannot be received: {error}"));
        let signals = [of(SignalKind::interrupt())?, of(SignalKind::terminate())?, of(SignalKind::hangup())?];
        Ok(Ends { keys, signals })
    }

    async fn come(&mut self) {
        let [interrupt, term, hangup] = &mut self.signals;
        let quit = async {
            // The end of standard input, too.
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

/// The lines to show: the state of `last`, and rates since `first`.
fn frame(first: &Look, last: &Look, is_coloured: bool) -> Vec<String> {
    let seconds = last.at.saturating_duration_since(first.at).as_secs_f64().max(LOOK.as_secs_f64());
    let status = &last.status;
    let queries = status.answered.saturating_sub(first.status.answered) as f64 / seconds;
    let mut out =
        vec![format!("{queries:.0} queries/s   {}", summary::serving(status)), status.one_line_summary()];
    let (then, now) = (answers(&first.status), answers(status));
    let steered = |key: &str| {
        let [now, then] = [&now, &then].map(|counts| counts.get(key).copied().unwrap_or(0));
        now.saturating_sub(then) as f64
    };
    let all: f64 = now.keys().map(|key| steered(key)).sum();
    let head = ["cluster", "region", "answers/s", "share", "nodes", "load", ""].map(str::to_owned).to_vec();
    let clusters = status.clusters.iter().map(|cluster| {
        let (key, NodeStateCounts { up, total: nodes, other_states: rest }) =
            (&*cluster.cluster, cluster.count_nodes());
        let share = if all > 0.0 { 100.0 * steered(key) / all } else { 0.0 };
        vec![
            key.to_owned(),
            cluster.region.as_deref().unwrap_or_default().to_owned(),
            format!("{:9.0}", steered(key) / seconds),
            format!("{share:4.0} %"),
            format!("{up}/{nodes} up"),
            if cluster.effective_state() == DisplayState::Down {
                "   –".into()
            } else {
                full(cluster.load.as_ref())
            },
            rest,
        ]
    });
    let events = last.events.as_array().into_iter().flatten().rev();
    let events = events.map(|event| ["at", "kind", "what"].map(|key| text(event, key).to_owned()).to_vec());
    for rows in [
        std::iter::once(head).chain(clusters).collect::<Vec<_>>(),
        summary::wrong(status),
        summary::troubles(status),
        events.collect(),
    ] {
        if !rows.is_empty() {
            out.push(String::new());
            out.extend(lines(&rows, is_coloured));
        }
    }
    out
}

/// A cluster's load in percent of its capacity; with `~` it is assumed, since no node reports its load.
fn full(load: Option<&ClusterLoadStatus>) -> String {
    match load {
        None => String::new(),
        Some(load) if load.capacity <= 0.0 => "   –".into(),
        Some(load) => {
            let sign = if load.known { "" } else { "~" };
            format!("{:>4} %", format!("{sign}{:.0}", 100.0 * load.assigned / load.capacity))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read<T: serde::de::DeserializeOwned>(json: Value) -> T {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn shares_are_those_of_the_last_seconds() {
        let at = Instant::now();
        let look = |seconds: u64, answered: u64, sin: u64, fra: u64| Look {
            at: at + Duration::from_secs(seconds),
            status: read(json!({
                "version": "steerdns 1", "answered": answered,
                "answers_by_cluster": [
                    { "cluster": "sin", "reason": "first", "answers": sin },
                    { "cluster": "sin", "reason": "next", "answers": 5 },
                    { "cluster": "fra", "reason": "first", "answers": fra },
                ],
                "clusters": [{ "cluster": "sin", "targets": [
                    { "node": "sin-1", "verdict": "up", "counts_as": "up" },
                    { "node": "sin-1", "verdict": "down", "counts_as": "down", "cause": "connect: refused" },
                    { "node": "sin-2", "verdict": "up", "counts_as": "up" },
                ] }],
            })),
            events: json!([{ "at": "t", "kind": "verdict", "what": "first" }, { "at": "t", "kind": "reload", "what": "then" }]),
        };
        let shown = frame(&look(0, 1000, 100, 0), &look(4, 1400, 400, 100), false);
        assert!(shown[0].starts_with("100 queries/s   steerdns 1, up "), "{shown:?}");
        let sin = shown.iter().find(|line| line.starts_with("sin ")).unwrap();
        let words: Vec<&str> = sin.split_whitespace().collect();
        assert_eq!(words, ["sin", "75", "75", "%", "1/2", "up", "1", "partly", "down"]);
        assert!(shown.iter().any(|line| line.contains("connect: refused")), "{shown:?}");
        let full = |assigned, capacity, known| {
            let load = read(json!({ "assigned": assigned, "capacity": capacity, "known": known }));
            full(Some(&load)).trim().to_owned()
        };
        assert_eq!([full(3, 4, true), full(5, 4, false), full(0, 0, false)], ["75 %", "~125 %", "–"]);
        assert!(shown.last().unwrap().ends_with("first"), "the newest event first: {shown:?}");
    }
}
