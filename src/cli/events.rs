//! `steerdns events`

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;

use super::running::{Running, unanswered};
use super::status::Form;
use super::summary::text;
use super::table::{is_coloured, lines};
use super::{failed, print};
use crate::io::admin::control;
use crate::io::admin::dashboard::{MAX_DASHBOARD_EVENTS, is_minor_verdict_change};

/// How soon --follow connects again after the server ended.
const AGAIN: Duration = Duration::from_secs(1);

/// Lists what happened on the running server: verdicts, overrides, reloads, alerts, drills, commits; the newest last. On a terminal it
/// leaves out nodes that were suspect for a moment and stayed up.
#[derive(Debug, clap::Args)]
pub(super) struct Events {
    /// Number of events
    #[arg(long, value_name = "COUNT", default_value_t = 50)]
    last: usize,
    /// List all events on a terminal, too
    #[arg(long)]
    all: bool,
    /// Go on with new events, also after restarts of the server, until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Output format; `json`: one object a line
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    server: Running,
}

impl Events {
    pub(super) fn run(self) -> ExitCode {
        if !self.follow {
            // More than asked for, since some are left out.
            let asked = if self.is_whole() { self.last } else { self.last.max(MAX_DASHBOARD_EVENTS) };
            let events = match self.server.json(&format!("/events?last={asked}")) {
                Ok(events) => events.as_array().cloned().unwrap_or_default(),
                Err(what) => return failed(what),
            };
            let events: Vec<Value> = events.into_iter().filter(|event| self.shows(event)).collect();
            return print(self.shown(&events[events.len().saturating_sub(self.last)..]));
        }
        let socket = match self.server.socket() {
            Ok(socket) => socket,
            Err(what) => return failed(what),
        };
        match super::wait(self.follow(&socket, format!("/events?last={}", self.last))) {
            Ok(Ok(())) => ExitCode::SUCCESS,
            Ok(Err(what)) | Err(what) => failed(what),
        }
    }

    /// Prints events until standard output is closed.
    async fn follow(&self, socket: &Path, mut what: String) -> Result<(), String> {
        let (mut is_read, mut was_there) = (true, false);
        while is_read {
            let asked = what.clone();
            let heard = control::follow_events(socket, &asked, |event| {
                let Ok(event) = serde_json::from_str::<Value>(event) else { return true };
                what = format!("/events?after={}", event["id"]);
                was_there = true;
                if !self.shows(&event) {
                    return true;
                }
                let mut out = io::stdout().lock();
                is_read = write!(out, "{}", self.shown(&[event])).and_then(|()| out.flush()).is_ok();
                is_read
            });
            match heard.await {
                Err(error) if !was_there => {
                    return Err(unanswered(socket, &error).into());
                }
                _ if is_read => tokio::time::sleep(AGAIN).await,
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether the command prints all events, also those of nodes that were suspect for a moment.
    fn is_whole(&self) -> bool {
        self.all || self.format == Form::Json || !io::stdout().is_terminal()
    }

    fn shows(&self, event: &Value) -> bool {
        self.is_whole() || !is_minor_verdict_change(event)
    }

    fn shown(&self, events: &[Value]) -> String {
        let row = |event: &Value| {
            let [at, kind, what] = ["at", "kind", "what"].map(|key| text(event, key).to_owned());
            vec![format!("{at:<24}"), format!("{kind:<11}"), what]
        };
        let lines = match self.format {
            Form::Json => events.iter().map(Value::to_string).collect(),
            Form::Text => lines(&events.iter().map(row).collect::<Vec<_>>(), is_coloured()),
        };
        lines.into_iter().map(|line| line + "\n").collect()
    }
}
