//! Counts the skipped lines of access logs by reason and by file, and formats the counts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use steerdns_config::tables::rtt_log::LogLineError;
use steerdns_config::tables::rtt_log::columns::LogField;
use steerdns_config::text::wording::{closest_match, format_value};
use steerdns_core::base::text::format_count;

/// The number of unknown cluster names that are counted separately.
const UNKNOWN_CLUSTERS_MAX: usize = 256;
/// The number of unknown cluster names in the summary.
const LISTED_CLUSTERS_MAX: usize = 5;
/// The number of files in the summary for each reason.
const LISTED_FILES_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SkipReason {
    Malformed(LogLineError),
    TooLong,
    /// A response from MediaMTX's API that is not a complete list of SRT connections.
    InvalidResponse,
    MissingCluster,
    /// An unknown cluster that is not listed by name.
    OtherCluster,
    MissingRtt,
    RttTooLow,
    RttTooHigh,
    FutureTimestamp,
    TimeoutWithoutCluster,
    TimeoutWithoutTime,
    TimeoutWithoutWindow,
}

/// The lines that were skipped for one reason.
#[derive(Debug, Default)]
struct SkipCounts {
    /// The number of lines in each log, by its index on the command line.
    by_log: BTreeMap<usize, u64>,
    /// Describes the first line.
    example: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct SkippedLines {
    by_reason: BTreeMap<SkipReason, SkipCounts>,
    by_unknown_cluster: BTreeMap<String, SkipCounts>,
}

impl SkipReason {
    /// Returns the words that follow "skipped 3 lines", such as "longer than 64 KiB", and a hint.
    fn describe(self) -> (String, Option<String>) {
        let fixed = |reason: &str, hint: Option<&str>| (reason.to_owned(), hint.map(str::to_owned));
        match self {
            SkipReason::Malformed(error) => describe_line_error(error),
            SkipReason::TooLong => fixed("longer than 64 KiB", None),
            SkipReason::InvalidResponse => {
                fixed("from MediaMTX without a complete list of connections", None)
            }
            SkipReason::MissingCluster => fixed(
                "without a cluster name",
                Some("pass the log as `CLUSTER=FILE`, or select the column with `--columns cluster=COLUMN`"),
            ),
            SkipReason::OtherCluster => fixed("with other unknown clusters", None),
            SkipReason::MissingRtt => fixed("without an RTT (this is normal for HTTP/3 requests)", None),
            SkipReason::RttTooLow => fixed("with an implausibly low RTT", Some("check the unit (`--unit`)")),
            SkipReason::RttTooHigh => {
                fixed("with an implausibly high RTT", Some("check the unit (`--unit`)"))
            }
            SkipReason::FutureTimestamp => {
                fixed("with a timestamp in the future", Some("correct the node's clock or time zone"))
            }
            SkipReason::TimeoutWithoutCluster => fixed(
                "with a timeout but no cluster name",
                Some("log the name of the cluster that the client could not reach"),
            ),
            SkipReason::TimeoutWithoutTime => fixed("with a timeout but no usable timestamp", None),
            SkipReason::TimeoutWithoutWindow => {
                fixed("with a timeout", Some("to avoid unreachable clusters, add `--recent 5m`"))
            }
        }
    }
}

impl SkipCounts {
    /// `describe` is called only while there is no example yet.
    fn count(&mut self, log: usize, describe: impl FnOnce() -> Option<String>) {
        *self.by_log.entry(log).or_default() += 1;
        if self.example.is_none() {
            self.example = describe();
        }
    }

    fn total(&self) -> u64 {
        self.by_log.values().sum()
    }

    /// Formats "skipped 3 lines" and `reason`, followed by the logs that had the most, an example and the
    /// `hint`.
    fn format(&self, noun: &str, (reason, hint): (String, Option<String>), paths: &[String]) -> String {
        let mut logs: Vec<(&usize, &u64)> = self.by_log.iter().collect();
        logs.sort_by_key(|(_, count)| Reverse(**count));
        let listed = logs.iter().take(LISTED_FILES_MAX);
        let mut files: Vec<String> =
            listed.map(|(log, count)| format!("{count} in `{}`", paths[**log])).collect();
        if logs.len() > LISTED_FILES_MAX {
            files.push(format!("the rest in {}", format_count(logs.len() - LISTED_FILES_MAX, "other file")));
        }
        let total = format_count(self.total() as usize, noun);
        let mut text = format!("skipped {total} {reason}\n  {}\n", files.join(", "));
        text.extend(self.example.iter().map(|example| format!("  {example}\n")));
        text.extend(hint.map(|hint| format!("  hint: {hint}\n")));
        text
    }
}

impl SkippedLines {
    /// Returns whether all `line_count` lines of a log were skipped, or most named an unknown cluster. A log with a wrong cluster
    /// name still has usable timeouts, because those name other clusters. `log` is the log's index on the command line.
    pub(super) fn is_log_unusable(&self, log: usize, line_count: u64) -> bool {
        let unknown: u64 =
            self.by_unknown_cluster.values().filter_map(|counts| counts.by_log.get(&log)).sum();
        let others: u64 = self.by_reason.values().filter_map(|counts| counts.by_log.get(&log)).sum();
        line_count > 0 && (unknown + others == line_count || 2 * unknown > line_count)
    }

    pub(super) fn count(
        &mut self,
        reason: SkipReason,
        log: usize,
        describe: impl FnOnce() -> Option<String>,
    ) {
        self.by_reason.entry(reason).or_default().count(log, describe);
    }

    pub(super) fn count_unknown_cluster(&mut self, name: &str, log: usize) {
        if let Some(counts) = self.by_unknown_cluster.get_mut(name) {
            counts.count(log, || None);
        } else if self.by_unknown_cluster.len() < UNKNOWN_CLUSTERS_MAX {
            self.by_unknown_cluster.entry(name.to_owned()).or_default().count(log, || None);
        } else {
            self.count(SkipReason::OtherCluster, log, || None);
        }
    }

    /// Lists the most common reason first. `cluster_keys` is for "did you mean" hints.
    pub(super) fn format_summary(mut self, paths: &[String], cluster_keys: &[&str]) -> String {
        let mut unknown: Vec<(String, SkipCounts)> = self.by_unknown_cluster.into_iter().collect();
        unknown.sort_by_key(|(_, counts)| Reverse(counts.total()));
        let unlisted = unknown.split_off(unknown.len().min(LISTED_CLUSTERS_MAX));
        for (log, count) in unlisted.into_iter().flat_map(|(_, counts)| counts.by_log) {
            let other = self.by_reason.entry(SkipReason::OtherCluster).or_default();
            *other.by_log.entry(log).or_default() += count;
        }
        let mut sections: Vec<(u64, String)> = Vec::new();
        for (index, (name, counts)) in unknown.iter().enumerate() {
            let suggestion = closest_match(name, cluster_keys.iter().copied());
            let suggestion = suggestion.map(|key| format!(" (did you mean `{key}`?)")).unwrap_or_default();
            let reason = format!("with the unknown cluster `{}`{suggestion}", format_value(name));
            let hint = (index == 0).then(|| suggest_fix_for_unknown_cluster(name).to_owned());
            sections.push((counts.total(), counts.format("line", (reason, hint), paths)));
        }
        for (reason, counts) in &self.by_reason {
            let noun = if *reason == SkipReason::InvalidResponse { "response" } else { "line" };
            sections.push((counts.total(), counts.format(noun, reason.describe(), paths)));
        }
        sections.sort_by_key(|(total, _)| Reverse(*total));
        sections.into_iter().map(|(_, text)| text).collect()
    }
}

fn suggest_fix_for_unknown_cluster(name: &str) -> &'static str {
    // A number may be the RTT, in which case ignoring it would select the wrong column.
    if name.parse::<f64>().is_ok() {
        return "the lines have a number in place of the cluster; select the columns, as in `--columns \
                address=1,rtt=2`";
    }
    "to ignore the name, pass the log as `CLUSTER=FILE` with `--columns cluster=none`; for another layout, \
     select the columns, as in `--columns address=1,rtt=2`"
}

/// Returns the words that follow "skipped 3 lines", and a hint.
fn describe_line_error(error: LogLineError) -> (String, Option<String>) {
    let noun = |field: LogField| match field {
        LogField::Time => "timestamp",
        LogField::Address => "client address",
        LogField::Cluster => "cluster",
        LogField::Rtt => "RTT",
    };
    let select = |field: LogField| {
        format!("select the column by name or number with `--columns {}=COLUMN`", field.keyword())
    };

    let (reason, hint) = match error {
        LogLineError::UnknownFormat => (
            "in an unknown format".to_owned(),
            "log lines such as `1767571200,203.0.113.7,sin,12500`, or select the columns, as in `--columns \
             address=1,rtt=-1`"
                .to_owned(),
        ),
        LogLineError::InvalidJson => return ("with truncated or invalid JSON".into(), None),
        LogLineError::FieldCountMismatch => (
            "with more or fewer fields than the header".into(),
            "quote values that contain the separator".into(),
        ),
        LogLineError::MissingColumn(field) => (
            format!("without a recognized {} column", noun(field)),
            format!("{}, or log lines such as `1767571200,203.0.113.7,sin,12500`", select(field)),
        ),
        LogLineError::AmbiguousColumn(field) => {
            (format!("with several possible {} columns", noun(field)), select(field))
        }
        LogLineError::InvalidValue(LogField::Time) => (
            "with an invalid timestamp".into(),
            "the field before the address must be a Unix or ISO 8601 time; select the columns, as in \
             `--columns address=2,rtt=-1`, or ignore that field with `--columns time=none`"
                .into(),
        ),
        LogLineError::InvalidValue(field) => (format!("with an invalid {}", noun(field)), select(field)),
    };
    (reason, Some(hint))
}
