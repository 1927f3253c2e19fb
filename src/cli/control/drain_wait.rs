//! `--wait` of `steerdns drain` and `down`: polls the server until the overridden nodes can be stopped.

use std::time::{Duration, Instant};

use super::change_args::ChangeArgs;
use super::polling::poll_server;
use crate::cli::support::table::format_age;
use steerdns_config::text::duration::format_duration;
use steerdns_core::observability::status::{DrainProgress, OverrideStatus, StatusKeyword};

/// Whether to wait for the DNS caches of browsers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BrowserCaches {
    Await,
    Ignore,
}

/// An override whose nodes the operator wants to stop.
pub(super) struct AwaitedOverride {
    target: String,
    verdict: StatusKeyword,
    /// The scheduled start, if any.
    begins: Option<String>,
    is_fleet_wide: bool,
    browsers: BrowserCaches,
    /// The progress that was last printed, without its countdown.
    printed: Option<DrainProgress>,
}

impl AwaitedOverride {
    pub(super) fn from_status(entry: &OverrideStatus, browsers: BrowserCaches) -> AwaitedOverride {
        AwaitedOverride {
            target: entry.target.clone(),
            verdict: entry.verdict.clone(),
            begins: entry.begins.clone(),
            is_fleet_wide: entry.fleet,
            browsers,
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
                "not safe to stop {target}: its `{verdict}` override was cleared, was replaced or has expired"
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
    timeout: Option<Duration>,
) -> Result<(), String> {
    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let remaining = poll_server(
        change.server(),
        deadline,
        || vec!["/overrides".into()],
        |overrides| report_progress(change, &mut awaited, &overrides),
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

/// Prints any changed progress. Returns one line for each override whose nodes cannot be stopped yet.
fn report_progress(
    change: &ChangeArgs,
    awaited: &mut [AwaitedOverride],
    overrides: &[OverrideStatus],
) -> Result<Vec<String>, String> {
    let mut remaining = Vec::new();
    for entry in awaited {
        let mut progress = entry.find_progress(overrides)?.clone();
        progress.safe_to_stop |= entry.browsers == BrowserCaches::Ignore && progress.safe_except_for_browsers;
        let mut line = format!("{}: {}", entry.target, progress.describe(format_age));
        if !progress.safe_to_stop
            && progress.safe_except_for_browsers
            && progress.browser_caches_expire_in_s > 0
        {
            line += " (--ignore-browsers skips this wait)";
        }
        if entry.record_progress(&progress) {
            change.print_message(&line);
        }
        if !progress.safe_to_stop {
            remaining.push(line);
        }
    }
    Ok(remaining)
}
