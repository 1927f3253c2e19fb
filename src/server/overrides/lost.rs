//! Reconstructs overrides that were lost with a damaged state file. Until the next restart, the `StateLost`
//! alert lists the commands that restore them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::requested_start_time;
use crate::stats::ServerStats;
use steerdns_config::text::duration;
use steerdns_core::health::overrides::OverrideEntry;
use steerdns_core::observability::history::entry::replicating_server;
use steerdns_core::observability::legacy;
use steerdns_io::admin::requests::OverrideRequest;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{self, OVERRIDES_FILE};

/// Number of audit log entries to search for overrides.
const MAX_AUDIT_ENTRIES: usize = 15_000;
/// Maximum number of lost overrides listed in the alert.
const MAX_LISTED_OVERRIDES: usize = 3;

/// Includes the commands to set them again, as far as the audit log shows. `restored` holds the overrides
/// that could still be read. In a fleet, lists only the local overrides, because peers still have the others.
pub(crate) fn report_lost_overrides(
    stats: &ServerStats,
    state_dir: &Path,
    restored: &[OverrideEntry],
    is_in_fleet: bool,
) {
    let audit = state::read_audit_entries(state_dir, MAX_AUDIT_ENTRIES).unwrap_or_default();
    let mut lost = replay_overrides(&audit, unix_now());
    lost.retain(|(target, _), (request, _)| {
        // The other nameservers in a fleet still have the fleet-wide overrides.
        (request.here || !is_in_fleet)
            && !restored.iter().any(|restored| restored.runtime.target.to_string() == *target)
    });
    let commands: Vec<String> = lost
        .iter()
        .map(|((target, _), (request, remaining))| format_override_command(target, request, *remaining))
        .collect();
    let more = match commands.len().saturating_sub(MAX_LISTED_OVERRIDES) {
        0 => String::new(),
        more => format!(" and {more} more (see `steerdns audit`)"),
    };
    let listed =
        commands.iter().take(MAX_LISTED_OVERRIDES).map(|command| format!("`{command}`")).collect::<Vec<_>>();
    let advice = match listed.len() {
        0 if is_in_fleet => return,
        0 => "runtime overrides were lost; see `steerdns audit`".into(),
        _ => format!("overrides were lost; to restore them, run {}{more}", listed.join(", ")),
    };
    let message = format!("{OVERRIDES_FILE} was corrupt at startup: {advice}");
    stats.state.record_corrupt_file(OVERRIDES_FILE, &message, unix_now());
}

/// Replays the audit log to find the active and scheduled overrides, each with its request and its remaining
/// duration, if it expires. The key is the node selector and, for a scheduled override, its start time.
fn replay_overrides(
    audit: &[Value],
    now: Duration,
) -> BTreeMap<(String, String), (OverrideRequest, Option<Duration>)> {
    let mut overrides = BTreeMap::new();
    let changes = audit.iter().filter(|entry| entry["what"] == "override" && entry["done"] == true);
    // A replicated change is logged as a fleet command, not as a request, and its author still has it.
    for entry in changes.filter(|entry| replicating_server(entry).is_none()) {
        let Ok(mut request) = serde_json::from_value::<OverrideRequest>(entry["asked"].clone()) else {
            continue;
        };
        let target = entry["resolved"]["target"].as_str();
        let target = target.or_else(|| legacy::parse_override_target(entry["outcome"].as_str()?));
        let target = target.unwrap_or(&request.target).to_owned();
        if request.verdict == "clear" {
            overrides.retain(|(other, _), _| *other != target);
            continue;
        }

        let logged_at = entry["at"].as_str().and_then(|logged_at| logged_at.parse::<jiff::Timestamp>().ok());
        let logged_at =
            logged_at.and_then(|logged_at| Duration::try_from(logged_at.as_duration()).ok()).unwrap_or(now);
        let starts_at = requested_start_time(&request, logged_at);
        if starts_at <= now {
            request.at.clear();
        }

        let remaining = duration::parse_duration(&request.length)
            .map(|length| length.saturating_sub(now.saturating_sub(starts_at)));
        let key = (target, request.at.clone());
        match remaining == Some(Duration::ZERO) {
            true => drop(overrides.remove(&key)),
            false => _ = overrides.insert(key, (request, remaining)),
        }
    }
    overrides
}

/// Formats the command that sets a lost override again. `remaining` is the time until it expires, if it does.
fn format_override_command(target: &str, request: &OverrideRequest, remaining: Option<Duration>) -> String {
    let shell_quote = |text: &str| format!("'{}'", text.replace('\'', "'\\''"));
    let is_plain = target.chars().all(|c| c.is_ascii_alphanumeric() || "-/:".contains(c));
    let target = if is_plain { target.to_owned() } else { shell_quote(target) };
    let for_flag = remaining.map_or_else(String::new, |remaining| {
        format!(" --duration {}", duration::format_duration(Duration::from_secs(remaining.as_secs().max(1))))
    });
    let here_flag = if request.here { " --local" } else { "" };
    let at_flag =
        if request.at.is_empty() { String::new() } else { format!(" --at {}", shell_quote(&request.at)) };
    format!(
        "steerdns {} {target}{at_flag}{for_flag}{here_flag} --reason {}",
        request.verdict,
        shell_quote(&request.why)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use steerdns_core::base::time::format_rfc3339;

    #[test]
    fn restore_commands_are_reconstructed_from_the_audit_log() {
        let entry = |time: u64, target: &str, verdict: &str, length: &str, outcome: &str| {
            let time = format_rfc3339(Duration::from_secs(time));
            let request = json!({ "target": target, "verdict": verdict, "why": "ana's disk", "who": "ana", "for": length });
            json!({ "at": time, "what": "override", "asked": request, "done": true, "outcome": outcome })
        };
        let scheduled = |target: &str, time: &str, verdict: &str, length: &str| {
            let mut entry = entry(
                1_800_000_002,
                target,
                verdict,
                length,
                &format!("{target} (1 node): {verdict} from {time}"),
            );
            entry["asked"]["at"] = time.into();
            entry
        };
        let audit = [
            entry(1_800_000_000, "sin-1", "drain", "", "sin/sin-1 (1 node): drain until cleared"),
            entry(1_800_000_000, "fra", "down", "2h", "fra (2 nodes): down for 2h"),
            entry(1_800_000_000, "lhr", "down", "1h", "lhr (2 nodes): down for 1h"),
            entry(1_800_000_000, "region:eu", "up", "", "region:eu (2 nodes): up until cleared"),
            entry(
                1_800_000_001,
                "region:eu",
                "clear",
                "",
                "region:eu: override cleared; health checks apply again",
            ),
            json!({ "what": "reload", "done": true }),
            scheduled("iad", "2027-01-15 10:00", "drain", "1h"),
            scheduled("gru", "2027-01-15 08:30", "drain", "1h"),
        ];
        let overrides = replay_overrides(&audit, Duration::from_secs(1_800_003_600));
        let commands: Vec<String> = overrides
            .iter()
            .map(|((target, _), (request, remaining))| format_override_command(target, request, *remaining))
            .collect();
        let expected = [
            "steerdns down fra --duration 1h --reason 'ana'\\''s disk'",
            "steerdns drain gru --duration 30m --reason 'ana'\\''s disk'",
            "steerdns drain iad --at '2027-01-15 10:00' --duration 1h --reason 'ana'\\''s disk'",
            "steerdns drain sin/sin-1 --reason 'ana'\\''s disk'",
        ];
        assert_eq!(commands, expected);
    }
}
