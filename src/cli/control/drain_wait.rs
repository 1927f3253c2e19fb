//! `--wait` of `steerdns drain` and `down`: polls the server until the overridden nodes can be stopped.

use std::time::{Duration, Instant};

use super::change_args::ChangeArgs;
use super::polling::poll_server;
use crate::cli::support::table::format_age;
use steerdns_config::text::duration::format_duration;
use steerdns_core::observability::status::{DrainProgress, OverrideStatus, StatusKeyword};

const CLIENTS_HINT: &str =
    "--ignore-clients skips the wait for clients, and for eviction hooks, which can disconnect them";

/// What the operator does not want to wait for.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct SkippedWaits {
    /// With --wait, do not wait the extra minute for which browsers cache DNS answers
    #[arg(long, requires = "wait")]
    ignore_browsers: bool,
    /// With --wait, do not wait for connected clients or eviction hooks; stopping the nodes then cuts the clients off
    #[arg(long, requires = "wait")]
    ignore_clients: bool,
}

/// An override whose nodes the operator wants to stop.
pub(super) struct AwaitedOverride {
    target: String,
    verdict: StatusKeyword,
    /// The scheduled start, if any.
    begins: Option<String>,
    is_fleet_wide: bool,
    /// The progress that was last printed, without its countdown.
    printed: Option<DrainProgress>,
}

impl AwaitedOverride {
    pub(super) fn from_status(entry: &OverrideStatus) -> AwaitedOverride {
        AwaitedOverride {
            target: entry.target.clone(),
            verdict: entry.verdict.clone(),
            begins: entry.begins.clone(),
            is_fleet_wide: entry.fleet,
            printed: None,
        }
    }

    /// Fails if waiting is futile: the override has ended, or its nodes are in rotation.
    fn find_progress<'o>(&self, overrides: &'o [OverrideStatus]) -> Result<&'o DrainProgress, String> {
        let AwaitedOverride { target, verdict, begins, is_fleet_wide, .. } = self;
        let entry = overrides.iter().find(|entry| {
            (&entry.target, &entry.verdict, &entry.begins, &entry.fleet)
                == (target, verdict, begins, is_fleet_wide)
        });
        let entry = entry.ok_or_else(|| {
            format!(
                "not safe to stop {target}: its `{verdict}` override was cleared, was replaced or has expired, or the \
                 node has left its inventory"
            )
        })?;
        match &entry.progress {
            None => Err(format!(
                "not safe to stop {target}: its `{verdict}` override no longer matches any node; the machine \
                 may be in rotation under another name"
            )),
            Some(progress) if progress.in_rotation.is_empty() => Ok(progress),
            Some(progress) if !progress.unpaired.is_empty() => {
                Err(format!("not safe to stop {target}: {}", progress.describe_rotation()))
            }
            Some(progress) if !progress.in_rotation.iter().any(|node| entry.nodes.contains(node)) => {
                Err(format!(
                    "not safe to stop {target}: {} with the same address; drain every node of the machine",
                    progress.describe_rotation()
                ))
            }
            Some(progress) => Err(format!(
                "not safe to stop {target}: {}; either some clients have no other healthy node that they can reach, \
                 or a newer `up` override applies",
                progress.describe_rotation()
            )),
        }
    }

    /// Returns whether `progress` should be printed. A change in only the countdown does not count.
    fn record_progress(&mut self, progress: &DrainProgress) -> bool {
        let current = Some(DrainProgress {
            caches_expire: String::new(),
            caches_expire_in_s: progress.caches_expire_in_s.min(1),
            browser_caches_expire_in_s: progress.browser_caches_expire_in_s.min(1),
            ..progress.clone()
        });
        let has_changed = self.printed != current;
        self.printed = current;
        has_changed
    }
}

/// Prints each change in progress. Fails on `timeout`, or if an override has ended, a node is in rotation, or
/// the server is unreachable.
pub(super) fn wait_until_safe_to_stop(
    change: &ChangeArgs,
    mut awaited: Vec<AwaitedOverride>,
    skipped: SkippedWaits,
    timeout: Option<Duration>,
) -> Result<(), String> {
    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let mut hint = (!skipped.ignore_clients).then_some(CLIENTS_HINT);
    let remaining = poll_server(
        change.server(),
        deadline,
        || vec!["/overrides".into()],
        |overrides| report_progress(change, &mut awaited, skipped, &mut hint, &overrides),
    )?;

    match timeout {
        Some(timeout) if !remaining.is_empty() => Err(format!(
            "timed out after {}; it is not yet safe to stop the nodes\n{}",
            format_duration(timeout),
            remaining.join("\n")
        )),
        _ => Ok(()),
    }
}

/// Prints any changed progress, and takes `hint` to print it once clients hold up the wait. Returns one line for each
/// override that is still awaited.
fn report_progress(
    change: &ChangeArgs,
    awaited: &mut [AwaitedOverride],
    skipped: SkippedWaits,
    hint: &mut Option<&str>,
    overrides: &[OverrideStatus],
) -> Result<Vec<String>, String> {
    let mut remaining = Vec::new();
    for entry in awaited {
        let mut progress = entry.find_progress(overrides)?.clone();
        if skipped.ignore_browsers {
            progress.safe_to_stop |= progress.safe_except_for_browsers;
            progress.complete |= progress.complete_except_for_browsers;
        }
        if skipped.ignore_clients {
            progress.pending_evictions.clear();
        }

        let is_complete = progress.safe_to_stop || progress.complete;
        let awaits_browsers = !skipped.ignore_browsers && progress.browser_caches_expire_in_s > 0;
        let is_cut_short = skipped.ignore_clients && progress.have_caches_expired() && !awaits_browsers;
        let note = match is_complete {
            false if is_cut_short => " (not waiting for clients)",
            false if awaits_browsers && progress.complete_except_for_browsers => {
                " (--ignore-browsers skips this wait)"
            }
            _ => "",
        };

        let line = format!("{}: {}{note}", entry.target, progress.describe(format_age));
        if entry.record_progress(&progress) {
            change.print_message(&line);
        }
        if let Some(hint) = hint.take_if(|_| progress.have_caches_expired() && progress.awaits_clients()) {
            change.print_message(hint);
        }
        if !is_complete && !is_cut_short {
            remaining.push(line);
        }
    }
    Ok(remaining)
}
