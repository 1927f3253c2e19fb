//! Overrides that a damaged state file held: until the next start, the alert `StateLost` has the commands that give
//! them again.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::alerting::unix_now;
use super::overrides::OverrideRequest;
use crate::files::text::duration;
use crate::health::overrides::OverrideEntry;
use crate::io::state::{self, OVERRIDES_FILE};
use crate::server::stats::Stats;

/// How many entries of the audit log are searched for overrides.
const ENTRIES_MAX: usize = 15_000;
/// How many lost overrides are named.
const NAMED_MAX: usize = 3;

/// Records overrides that cannot be read, with the commands that give them again as far as the audit log knows them.
pub(super) fn lose_overrides(stats: &Stats, state: &Path, kept: &[OverrideEntry], is_in_fleet: bool) {
    let audit = state::read_audit_entries(state, ENTRIES_MAX).unwrap_or_default();
    let mut lost = given(&audit, unix_now());
    lost.retain(|(target, _), (asked, _)| {
        // The other nameservers of a fleet have those that hold on all.
        (asked.here || !is_in_fleet) && !kept.iter().any(|kept| kept.runtime.target.to_string() == *target)
    });
    let commands: Vec<String> =
        lost.iter().map(|((target, _), (asked, left))| command(target, asked, *left)).collect();
    let more = match commands.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more, see `steerdns audit`"),
    };
    let named = commands.iter().take(NAMED_MAX).map(|command| format!("`{command}`")).collect::<Vec<_>>();
    let then = match named.len() {
        0 if is_in_fleet => return,
        0 => "overrides given by command are lost; see `steerdns audit`".into(),
        _ => format!("overrides are lost; to give them again: {}{more}", named.join(", ")),
    };
    let what = format!("{OVERRIDES_FILE} was damaged when this server started: {then}");
    stats.lose(OVERRIDES_FILE, &what, unix_now());
}

/// The overrides that stand or wait according to the audit log, each with the time that it has left: by target and, where
/// they wait, the time at which they begin.
fn given(audit: &[Value], now: Duration) -> BTreeMap<(String, String), (OverrideRequest, Option<Duration>)> {
    let mut given = BTreeMap::new();
    for entry in audit.iter().filter(|entry| entry["what"] == "override" && entry["done"] == true) {
        let Ok(mut asked) = serde_json::from_value::<OverrideRequest>(entry["asked"].clone()) else {
            continue;
        };
        // The outcome begins with the target as the inventory has it: `sin/sin-1 (1 node): drain …`, `sin/sin-1: override cleared`.
        let outcome = entry["outcome"].as_str().unwrap_or_default();
        let target = outcome.split(" (").next().and_then(|first| first.split(": ").next());
        let target = target.filter(|target| !target.is_empty()).unwrap_or(&asked.target).to_owned();
        if asked.verdict == "clear" {
            given.retain(|(other, _), _| *other != target);
            continue;
        }
        let at = entry["at"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
        let at = at.and_then(|at| Duration::try_from(at.as_duration()).ok()).unwrap_or(now);
        let begins = asked.begins(at);
        if begins <= now {
            asked.at.clear();
        }
        let left = duration::parse_duration(&asked.length)
            .map(|length| length.saturating_sub(now.saturating_sub(begins)));
        let key = (target, asked.at.clone());
        match left == Some(Duration::ZERO) {
            true => drop(given.remove(&key)),
            false => _ = given.insert(key, (asked, left)),
        }
    }
    given
}

/// The command that gives an override again.
fn command(target: &str, asked: &OverrideRequest, left: Option<Duration>) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "'\\''"));
    let is_plain = target.chars().all(|c| c.is_ascii_alphanumeric() || "-/:".contains(c));
    let target = if is_plain { target.to_owned() } else { quoted(target) };
    let length = left.map_or_else(String::new, |left| {
        format!(" --for {}", duration::format_duration(Duration::from_secs(left.as_secs().max(1))))
    });
    let here = if asked.here { " --here" } else { "" };
    let at = if asked.at.is_empty() { String::new() } else { format!(" --at {}", quoted(&asked.at)) };
    format!("steerdns {} {target}{at}{length}{here} --why {}", asked.verdict, quoted(&asked.why))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_audit_log_tells_which_overrides_stood_and_how_to_give_them_again() {
        let entry = |at: u64, target: &str, verdict: &str, length: &str, outcome: &str| {
            let at = crate::insight::alert::message::format_rfc3339(Duration::from_secs(at));
            let asked = json!({ "target": target, "verdict": verdict, "why": "ana's disk", "who": "ana", "for": length });
            json!({ "at": at, "what": "override", "asked": asked, "done": true, "outcome": outcome })
        };
        let later = |target: &str, at: &str, verdict: &str, length: &str| {
            let mut entry = entry(
                1_800_000_002,
                target,
                verdict,
                length,
                &format!("{target} (1 node): {verdict} from {at}"),
            );
            entry["asked"]["at"] = at.into();
            entry
        };
        let audit = [
            entry(1_800_000_000, "sin-1", "drain", "", "sin/sin-1 (1 node): drain until it is cleared"),
            entry(1_800_000_000, "fra", "down", "2h", "fra (2 nodes): down for 2h"),
            entry(1_800_000_000, "lhr", "down", "1h", "lhr (2 nodes): down for 1h"),
            entry(1_800_000_000, "region:eu", "up", "", "region:eu (2 nodes): up until it is cleared"),
            entry(
                1_800_000_001,
                "region:eu",
                "clear",
                "",
                "region:eu: override cleared, probes decide again",
            ),
            json!({ "what": "reload", "done": true }),
            later("iad", "2027-01-15 10:00", "drain", "1h"),
            later("gru", "2027-01-15 08:30", "drain", "1h"),
        ];
        let stand = given(&audit, Duration::from_secs(1_800_003_600));
        let commands: Vec<String> =
            stand.iter().map(|((of, _), (asked, left))| command(of, asked, *left)).collect();
        let expected = [
            "steerdns down fra --for 1h --why 'ana'\\''s disk'",
            "steerdns drain gru --for 30m --why 'ana'\\''s disk'",
            "steerdns drain iad --at '2027-01-15 10:00' --for 1h --why 'ana'\\''s disk'",
            "steerdns drain sin/sin-1 --why 'ana'\\''s disk'",
        ];
        assert_eq!(commands, expected);
    }
}
