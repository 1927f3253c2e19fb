//! Reports probes that could fill the connection tracking table of a stateful firewall. Linux then drops queries.

use std::path::Path;
use std::time::Duration;

use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_core::health::check::CheckKind;
use steerdns_core::health::target::ProbeTarget;

const SETTINGS_DIR: &str = "/proc/sys/net/netfilter";
/// How long Linux keeps the entry of a closed TCP connection by default.
const TCP_ENTRY_LIFETIME: Duration = Duration::from_mins(2);
const DATAGRAM_ENTRY_LIFETIME: Duration = Duration::from_secs(30);

/// The result is only a note, because the configuration may be for another machine.
pub fn lint_conntrack_limit(targets: &[ProbeTarget]) -> Option<Diagnostic> {
    let checks = targets.iter().map(|target| &target.spec.check);
    let entries: u64 = checks.map(|check| estimate_entries(&check.kind, check.interval)).sum();
    let limit = find_low_limit(Path::new(SETTINGS_DIR), entries)?;
    let message = format!(
        "health checks need about {entries} connection tracking entries, and this machine drops queries once \
         its limit of {limit} is reached"
    );
    let note = Diagnostic { severity: Severity::Note, ..Diagnostic::global_error(message) };
    Some(note.with_hint("raise `net.netfilter.nf_conntrack_max`"))
}

fn estimate_entries(kind: &CheckKind, interval: Duration) -> u64 {
    let lifetime = if kind.is_datagram_protocol() { DATAGRAM_ENTRY_LIFETIME } else { TCP_ENTRY_LIFETIME };
    (lifetime.as_millis() / interval.as_millis().max(1)) as u64
}

/// Returns the table's limit if it is visible, in use, and leaves less than half of the entries for queries.
fn find_low_limit(settings_dir: &Path, probe_entries: u64) -> Option<u64> {
    let read = |name: &str| std::fs::read_to_string(settings_dir.join(name)).ok()?.trim().parse::<u64>().ok();
    // A limit of 0 means unlimited.
    let limit = read("nf_conntrack_max").filter(|limit| (1..2 * probe_entries).contains(limit))?;
    (read("nf_conntrack_count")? > 0).then_some(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_table_that_is_in_use_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let entries = 60 * estimate_entries(&CheckKind::Tcp, Duration::from_millis(500));
        assert_eq!((entries, find_low_limit(directory.path(), entries)), (14_400, None));
        for (limit, count, expected) in
            [("8192\n", "9\n", Some(8192)), ("8192\n", "0\n", None), ("262144\n", "9\n", None)]
        {
            std::fs::write(directory.path().join("nf_conntrack_max"), limit).unwrap();
            std::fs::write(directory.path().join("nf_conntrack_count"), count).unwrap();
            assert_eq!(find_low_limit(directory.path(), entries), expected);
        }
    }
}
