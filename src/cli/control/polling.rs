//! Polls the running server for the commands that have `--wait`.

use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;

use crate::cli::block_on;
use crate::cli::support::control_client::{ControlClient, ControlError, parse_reply};
use steerdns_config::text::duration::parse_duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time after which a request counts as failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be unreachable, which is enough for a restart.
const RECONNECT_PERIOD: Duration = Duration::from_secs(30);

/// Requests each of `paths`, and passes all entries of the replies to `find_remaining`, which returns a line for each thing
/// that is still awaited. Repeats that until nothing remains or `deadline` has passed, and returns the last lines.
///
/// Fails if `find_remaining` does, if a reply is invalid, or if the server stays unreachable.
pub(super) fn poll_server<T: DeserializeOwned>(
    server: &ControlClient,
    deadline: Option<Instant>,
    paths: impl Fn() -> Vec<String>,
    mut find_remaining: impl FnMut(Vec<T>) -> Result<Vec<String>, String>,
) -> Result<Vec<String>, String> {
    let mut last_reply = Instant::now();
    loop {
        let remaining = match block_on(fetch_replies(server, paths()))? {
            Ok(replies) => {
                last_reply = Instant::now();
                let mut entries = Vec::new();
                for reply in replies {
                    entries.extend(parse_reply::<Vec<T>>(&reply)?);
                }
                find_remaining(entries)?
            }
            // A node that has left its inventory is unknown to the server, until it returns.
            Err(ControlError::Rejected(message)) if deadline.is_some() => {
                last_reply = Instant::now();
                vec![message]
            }
            Err(error) if last_reply.elapsed() < RECONNECT_PERIOD => vec![error.to_string()],
            Err(error) => return Err(error.to_string()),
        };
        if remaining.is_empty() || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Ok(remaining);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

async fn fetch_replies(server: &ControlClient, paths: Vec<String>) -> Result<Vec<String>, ControlError> {
    let mut replies = Vec::new();
    for path in paths {
        let request = server.request_text("GET", &path, String::new());
        let Ok(reply) = tokio::time::timeout(REQUEST_TIMEOUT, request).await else {
            return Err(ControlError::NoResponse("the server is not responding".into()));
        };
        replies.push(reply?);
    }
    Ok(replies)
}

pub(super) fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| "expected a duration with a unit, such as `90s` or `10m`".to_owned())
}
