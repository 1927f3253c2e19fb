//! `steerdns events`: lists or follows the running server's events.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;

use crate::cli::support::control_client::{ControlClient, ControlError};
use crate::cli::support::output::OutputFormat;
use crate::cli::support::status_text::json_str;
use crate::cli::support::table::{format_table, is_color_enabled};
use crate::cli::{print_stderr_line, print_stdout, report_failure};
use steerdns_io::admin::dashboard::{MAX_DASHBOARD_EVENTS, is_minor_verdict_change};

/// How long --follow waits before it reconnects after the server stops.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// List the running server's recent events, oldest first.
///
/// Events include health status changes, overrides, reloads, alerts, drills and commits. On a terminal,
/// events for nodes that were only briefly suspect are hidden by default.
#[derive(Debug, clap::Args)]
pub(crate) struct EventsArgs {
    /// Number of recent events to show
    #[arg(long, value_name = "COUNT", default_value_t = 50)]
    last: usize,
    /// Include events that are hidden by default on a terminal
    #[arg(long)]
    all: bool,
    /// Stream new events until interrupted, reconnecting if the server restarts
    #[arg(long, short)]
    follow: bool,
    /// Output format; `json` prints one object per line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    server: ControlClient,
}

impl EventsArgs {
    pub(crate) fn run(self) -> ExitCode {
        if !self.follow {
            // Request extra events, because some will be filtered out.
            let count = if self.shows_all_events() { self.last } else { self.last.max(MAX_DASHBOARD_EVENTS) };
            let events = match self.server.get_typed::<Value>(&format!("/events?last={count}")) {
                Ok(events) => events.as_array().cloned().unwrap_or_default(),
                Err(message) => return report_failure(message),
            };
            let events: Vec<Value> = events.into_iter().filter(|event| self.should_show(event)).collect();
            return print_stdout(self.format_events(&events[events.len().saturating_sub(self.last)..]));
        }

        match crate::cli::block_on(self.follow_events(format!("/events?last={}", self.last))) {
            Ok(Ok(())) => ExitCode::SUCCESS,
            Ok(Err(message)) | Err(message) => report_failure(message),
        }
    }

    /// Reconnects as needed, until standard output is closed.
    async fn follow_events(&self, mut path: String) -> Result<(), String> {
        let mut is_stdout_open = true;
        let mut has_received = false;
        // The server and ID of the last event. IDs are timestamps, and a server replays its buffer for one that is ahead of it.
        let mut last_event: Option<(String, u64)> = None;
        while is_stdout_open {
            let endpoint = match self.server.select_endpoint().await {
                Ok(endpoint) => endpoint,
                Err(error) if !has_received => return Err(error.into()),
                Err(_) => {
                    tokio::time::sleep(RECONNECT_DELAY).await;
                    continue;
                }
            };

            let current_path = path.clone();
            let source = endpoint.to_string();
            let seen_elsewhere = last_event.as_ref().filter(|(other, _)| *other != source).map(|(_, id)| *id);
            if seen_elsewhere.is_some() {
                print_stderr_line(format_args!("steerdns: following the events of `{source}`"));
            }

            let stream = endpoint.follow_events(&current_path, |event| {
                let Ok(event) = serde_json::from_str::<Value>(event) else { return true };
                let id = event["id"].as_u64().unwrap_or_default();
                if seen_elsewhere.is_some_and(|seen| id <= seen) {
                    return true;
                }

                path = format!("/events?after={id}");
                last_event = Some((source.clone(), id));
                has_received = true;
                if !self.should_show(&event) {
                    return true;
                }
                let mut out = io::stdout().lock();
                is_stdout_open =
                    write!(out, "{}", self.format_events(&[event])).and_then(|()| out.flush()).is_ok();
                is_stdout_open
            });

            match stream.await.map_err(|error| self.server.record_error(endpoint, error)) {
                Err(ControlError::NoResponse(_)) => tokio::time::sleep(RECONNECT_DELAY).await,
                Err(ControlError::Denied(message)) if self.server.is_remote() => return Err(message),
                Err(error) if !has_received => return Err(error.into()),
                _ if is_stdout_open => tokio::time::sleep(RECONNECT_DELAY).await,
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns whether to print even the events of nodes that only briefly failed a check.
    fn shows_all_events(&self) -> bool {
        self.all || self.format == OutputFormat::Json || !io::stdout().is_terminal()
    }

    /// Health changes among `up`, `suspect` and `unknown` are hidden, unless the options ask for all events.
    fn should_show(&self, event: &Value) -> bool {
        self.shows_all_events() || !is_minor_verdict_change(event)
    }

    fn format_events(&self, events: &[Value]) -> String {
        let row = |event: &Value| {
            let [timestamp, kind, message] =
                ["at", "kind", "what"].map(|key| json_str(event, key).to_owned());
            vec![format!("{timestamp:<24}"), format!("{kind:<11}"), message]
        };
        let lines = match self.format {
            OutputFormat::Json => events.iter().map(Value::to_string).collect(),
            OutputFormat::Text => {
                format_table(&events.iter().map(row).collect::<Vec<_>>(), is_color_enabled())
            }
        };
        lines.into_iter().map(|line| line + "\n").collect()
    }
}
