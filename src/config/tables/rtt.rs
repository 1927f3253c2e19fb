//! Parses and formats tables of measured round-trip times: CSV with the header `from,cluster,ms`.
//!
//! ```text
//! from,cluster,ms
//! # a network, an autonomous system, a subdivision, a country, a measured point
//! 203.0.113.0/24,sin,12.5
//! AS64500,sin,18
//! US-CA,pdx,31
//! ID,jkt,9
//! 3.139;101.687,sin,8
//! AS64500;3.139;101.687,sin,11
//! ```
//!
//! A learned table has more: the `networks` column counts the measured networks, the `only_in` column limits
//! a point to one country, the `recent_delay_ms` column has the temporary part of `ms` or `timeout`, and a comment
//! dates the newest measurement: `# measured until 2026-12-20T03:00:00Z`. Another lists the clusters whose logs stopped
//! earlier: `# stale clusters: sin=2026-12-18T09:00:00Z`.
//!
//! Columns may be in any order, and extra columns are ignored. The file often comes from a program or another
//! organization, so an invalid line is skipped with a warning and the rest is used.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use jiff::Timestamp;

use crate::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan, has_errors};
use crate::document::SpannedValue;
use crate::tables::csv::{CsvDiagnostics, CsvField, CsvLine, SEPARATORS, data_lines};
use crate::text::file_kind::explain_parse_failure;
use crate::text::geo_codes::{parse_country_lenient, unknown_subdivision_message};
use crate::text::networks::{is_longer_than_client_subnet, long_prefix_warning};
use crate::text::wording::{closest_match, format_value};
use steerdns_core::base::text::join_truncated;
use steerdns_core::steering::rules::{LearnedTableMetadata, PathTrouble, RttRow, RttSource};
use steerdns_core::topology::cluster::ClusterId;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Country, GeoPoint, Prefix, Subdivision};

const REQUIRED_COLUMNS: [&str; 3] = ["from", "cluster", "ms"];
/// An optional column: the number of networks that a row is based on.
const NETWORKS_COLUMN: &str = "networks";
/// An optional column: the only country whose clients a point applies to.
const ONLY_IN_COLUMN: &str = "only_in";
/// An optional column: the [`PathTrouble`] that `ms` includes.
const DELAY_COLUMN: &str = "recent_delay_ms";
/// Stands for a connection that failed, in a table and in a log.
pub(super) const TIMEOUT_KEYWORD: &str = "timeout";
/// What a timeout adds to `ms`, so that a reader that ignores [`DELAY_COLUMN`] also avoids the cluster.
const TIMEOUT_DELAY_MS: f64 = 10_000.0;
/// How many lines are searched for the header, since titles may precede it.
const HEADER_SEARCH_LINES: usize = 3;
/// Maximum number of rows in a table.
pub const ROWS_MAX: usize = 1_000_000;

/// The start of the comment that dates the newest measurement.
const DATE_COMMENT_PREFIX: &str = "# measured until ";
const STALE_COMMENT_PREFIX: &str = "# stale clusters: ";
/// Marks a table without rows as intended. `steerdns-rtt --empty` writes it.
const EMPTY_COMMENT: &str = "# intentionally empty";
/// Announces [`END_COMMENT`], so that a table which was cut short is not applied.
const END_ANNOUNCEMENT: &str = "# incomplete without its last line";
const END_COMMENT: &str = "# end of table";
/// How many unknown clusters the note on a learned table names.
const NAMED_CLUSTERS_MAX: usize = 5;
/// How many lines are searched for these comments.
const COMMENT_SEARCH_LINES: usize = 10;

/// A table of round-trip times.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ParsedRttTable {
    pub rows: Vec<RttRow>,
    /// `None` unless `steerdns learn` generated the table.
    pub learned: Option<Arc<LearnedTableMetadata>>,
}

/// `name` identifies the table in alerts, and `clusters` maps cluster names to IDs.
pub(crate) fn parse_rtt_table(
    source: &Arc<SourceFile>,
    name: &str,
    clusters: &BTreeMap<&str, ClusterId>,
) -> (ParsedRttTable, Vec<Diagnostic>) {
    let has_end =
        || source.text.lines().rev().any(|line| line.trim_start_matches('"').starts_with(END_COMMENT));
    if find_comment(&source.text, END_ANNOUNCEMENT).is_some() && !has_end() {
        let message = format!("`{}` was cut short: its last line, `{END_COMMENT}`, is missing", source.path);
        return (
            ParsedRttTable::default(),
            vec![Diagnostic::global_error(message).with_external_file(&source.path)],
        );
    }

    let learned = parse_learned_metadata(&source.text, name, clusters);
    let unknown_clusters =
        if learned.is_some() { UnknownClusters::Retired } else { UnknownClusters::Invalid };
    let (mut rows, mut diagnostics) = parse_rows(source, clusters, unknown_clusters);
    if rows.is_empty() && unknown_clusters == UnknownClusters::Retired {
        // A table without any known cluster belongs to another configuration.
        (rows, diagnostics) = parse_rows(source, clusters, UnknownClusters::Invalid);
    }
    if rows.is_empty() && !has_errors(&diagnostics) && find_comment(&source.text, EMPTY_COMMENT).is_some() {
        diagnostics.clear();
    }
    (ParsedRttTable { rows, learned: learned.map(Arc::new) }, diagnostics)
}

/// What the rows of unknown clusters mean.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnknownClusters {
    /// In a handwritten table, each is an invalid line.
    Invalid,
    /// A learned table has them from the commit that retires or renames a cluster until its next run.
    Retired,
}

fn parse_learned_metadata(
    text: &str,
    name: &str,
    clusters: &BTreeMap<&str, ClusterId>,
) -> Option<LearnedTableMetadata> {
    let measured_until = parse_unix_time(find_comment(text, DATE_COMMENT_PREFIX)?)?;

    let mut stale_clusters = Vec::new();
    for entry in find_comment(text, STALE_COMMENT_PREFIX).unwrap_or_default().split(' ') {
        if let Some((key, time)) = entry.split_once('=') {
            stale_clusters.extend(clusters.get(key).copied().zip(parse_unix_time(time)));
        }
    }
    Some(LearnedTableMetadata { file: name.into(), measured_until, stale_clusters })
}

/// Returns the rest of the line after `prefix`.
fn find_comment<'t>(text: &'t str, prefix: &str) -> Option<&'t str> {
    let mut lines = text.lines().take(COMMENT_SEARCH_LINES);
    lines.find_map(|line| line.trim_start_matches(['\u{feff}', '"']).strip_prefix(prefix))
}

/// Ignores the separators and quotes that a spreadsheet appends.
fn parse_unix_time(text: &str) -> Option<Duration> {
    let time: Timestamp = text.split([' ', ',', ';', '"']).next()?.parse().ok()?;
    u64::try_from(time.as_second()).ok().map(Duration::from_secs)
}

fn parse_rows(
    source: &Arc<SourceFile>,
    clusters: &BTreeMap<&str, ClusterId>,
    unknown_clusters: UnknownClusters,
) -> (Vec<RttRow>, Vec<Diagnostic>) {
    let mut remaining_lines = data_lines(&source.text);
    let path = &source.path;
    let unusable =
        |message: String| (Vec::new(), vec![Diagnostic::global_error(message).with_external_file(path)]);
    let Some(header) =
        remaining_lines.by_ref().take(HEADER_SEARCH_LINES).find_map(|line| ColumnLayout::parse(&line))
    else {
        let reason = match data_lines(&source.text).next() {
            Some(line) if super::csv::is_misencoded(line.text) => super::csv::MISENCODED,
            _ => "is not a valid RTT table: missing header `from,cluster,ms`",
        };
        return unusable(format!("`{path}` {}", explain_parse_failure(source.text.as_bytes(), reason)));
    };

    let mut parser = RttRowParser {
        header,
        clusters,
        unknown_clusters,
        retired_keys: BTreeSet::new(),
        diagnostics: CsvDiagnostics::new(source),
    };
    let mut rows: Vec<RttRow> = Vec::new();
    // Compare parsed values, not their spelling: `us` and `US` are the same country.
    let mut seen: HashMap<(RttOriginKey, Option<Country>, ClusterId), f64> = HashMap::new();
    // The first prefix that is longer than a client subnet, and the number of further ones.
    let mut long_prefixes: Option<(SpannedValue<Prefix>, usize)> = None;
    let mut fields = Vec::new();

    for line in remaining_lines {
        let Some(rtt) = parser.parse_row(&line, &mut fields) else {
            if parser.diagnostics.should_abort(rows.len()) {
                break;
            }
            continue;
        };

        match seen.get(&(RttOriginKey::new(rtt.source), rtt.country_filter, rtt.cluster)) {
            Some(first) if *first == rtt.ms => {}
            Some(first) => parser.skip_line(&line, None, || {
                (
                    format!(
                        "duplicate row with the same `from` and `cluster` values; using the first RTT \
                         ({first} ms)"
                    ),
                    None,
                )
            }),
            None if rows.len() == ROWS_MAX => {
                return unusable(format!("`{path}` has more than {ROWS_MAX} rows"));
            }
            None => {
                seen.insert((RttOriginKey::new(rtt.source), rtt.country_filter, rtt.cluster), rtt.ms);
                if let RttSource::Prefix(value) = rtt.source
                    && is_longer_than_client_subnet(value)
                {
                    let first = || SpannedValue {
                        value,
                        span: SourceSpan { source: Arc::clone(source), range: line.span() },
                    };
                    long_prefixes =
                        Some(long_prefixes.map_or_else(|| (first(), 0), |(first, more)| (first, more + 1)));
                }
                rows.push(rtt);
            }
        }
    }

    let mut diagnostics = parser.diagnostics.finish(rows.len(), "RTT table", "203.0.113.0/24,sin,12.5");
    diagnostics.extend(
        long_prefixes.map(|(first, more)| Diagnostic {
            severity: Severity::Note,
            ..long_prefix_warning(&first, more)
        }),
    );
    if !parser.retired_keys.is_empty() {
        let keys = parser.retired_keys.iter().map(|key| format!("`{}`", format_value(key)));
        let message = format!(
            "ignoring the rows of clusters that are not configured: {}",
            join_truncated(keys, NAMED_CLUSTERS_MAX)
        );
        let note = Diagnostic::note(SourceSpan { source: Arc::clone(source), range: 0..0 }, message);
        diagnostics
            .push(note.with_hint("`steerdns learn` drops these rows once it runs with this configuration"));
    }
    (rows, diagnostics)
}

/// Adds the comments of a learned table to `table`. The other arguments are as in [`LearnedTableMetadata`], with the
/// clusters' keys.
pub fn add_learned_comments(
    table: &str,
    measured_until: Duration,
    stale_clusters: &[(&str, Duration)],
) -> String {
    let mut text = format!("{DATE_COMMENT_PREFIX}{}\n", to_timestamp(measured_until));
    if !stale_clusters.is_empty() {
        let entries: Vec<String> =
            stale_clusters.iter().map(|(key, until)| format!("{key}={}", to_timestamp(*until))).collect();
        text += &format!("{STALE_COMMENT_PREFIX}{}\n", entries.join(" "));
    }
    format!("{text}{END_ANNOUNCEMENT}\n{table}{END_COMMENT}\n")
}

fn to_timestamp(unix_time: Duration) -> Timestamp {
    Timestamp::UNIX_EPOCH.checked_add(Duration::from_secs(unix_time.as_secs())).unwrap_or(Timestamp::MAX)
}

/// `cluster_keys` is indexed by cluster ID.
pub fn format_rtt_table(rows: &[RttRow], cluster_keys: &[&str]) -> String {
    let has_trouble = rows.iter().any(|row| row.trouble.is_some());
    let delay_header = if has_trouble { format!(",{DELAY_COLUMN}") } else { String::new() };
    let mut text =
        format!("{},{NETWORKS_COLUMN},{ONLY_IN_COLUMN}{delay_header}\n", REQUIRED_COLUMNS.join(","));

    for RttRow { source, cluster, ms, trouble, networks, country_filter, is_temporary: _ } in rows {
        let ms = trouble.map_or(*ms, |trouble| round_to_micros(ms + delay_ms(trouble)));
        let networks = networks.map(|count| count.to_string()).unwrap_or_default();
        let only_in = country_filter.map(|country| country.to_string()).unwrap_or_default();
        let _ = write!(text, "{source},{},{ms},{networks},{only_in}", cluster_keys[usize::from(cluster.0)]);
        let _ = match trouble {
            Some(PathTrouble::Slow { added_ms }) => writeln!(text, ",{added_ms}"),
            Some(PathTrouble::Blocked) => writeln!(text, ",{TIMEOUT_KEYWORD}"),
            None if has_trouble => writeln!(text, ","),
            None => writeln!(text),
        };
    }
    text
}

/// A hashable form of a measurement's origin.
#[derive(PartialEq, Eq, Hash)]
enum RttOriginKey {
    Prefix(Prefix),
    /// An ASN, and the bit patterns of latitude and longitude.
    Carrier(u32, u64, u64),
    Asn(u32),
    Subdivision(Subdivision),
    Country(Country),
    /// The bit patterns of latitude and longitude.
    Point(u64, u64),
}

impl RttOriginKey {
    fn new(from: RttSource) -> RttOriginKey {
        match from {
            RttSource::Prefix(prefix) => RttOriginKey::Prefix(prefix),
            RttSource::Carrier(asn, point) => {
                RttOriginKey::Carrier(asn, point.lat().to_bits(), point.lon().to_bits())
            }
            RttSource::Asn(asn) => RttOriginKey::Asn(asn),
            RttSource::Subdivision(subdivision) => RttOriginKey::Subdivision(subdivision),
            RttSource::Country(country) => RttOriginKey::Country(country),
            RttSource::Point(point) => RttOriginKey::Point(point.lat().to_bits(), point.lon().to_bits()),
        }
    }
}

/// The separator and column positions from the header line.
struct ColumnLayout {
    separator: u8,
    /// The index of each of [`REQUIRED_COLUMNS`].
    required_indices: [usize; 3],
    /// The index of the `networks` column, if present.
    networks_index: Option<usize>,
    /// The index of the `only_in` column, if present.
    only_in_index: Option<usize>,
    /// The index of the `recent_delay_ms` column, if present.
    delay_index: Option<usize>,
}

impl ColumnLayout {
    /// Tries each separator. Returns `None` if a required column is missing.
    fn parse(line: &CsvLine<'_>) -> Option<ColumnLayout> {
        let mut fields = Vec::new();
        SEPARATORS.into_iter().find_map(|separator| {
            line.split_fields(separator, &mut fields).ok()?;
            let column_index =
                |name: &str| fields.iter().position(|field| field.text.eq_ignore_ascii_case(name));
            let [from, cluster, ms] = REQUIRED_COLUMNS.map(column_index);
            Some(ColumnLayout {
                separator,
                required_indices: [from?, cluster?, ms?],
                networks_index: column_index(NETWORKS_COLUMN),
                only_in_index: column_index(ONLY_IN_COLUMN),
                delay_index: column_index(DELAY_COLUMN),
            })
        })
    }
}

struct RttRowParser<'a> {
    header: ColumnLayout,
    clusters: &'a BTreeMap<&'a str, ClusterId>,
    unknown_clusters: UnknownClusters,
    /// The [retired](UnknownClusters::Retired) clusters so far.
    retired_keys: BTreeSet<String>,
    diagnostics: CsvDiagnostics<'a>,
}

impl RttRowParser<'_> {
    /// Ignores letter case, unless a cluster has exactly this key.
    fn find_cluster(&self, text: &str) -> Option<ClusterId> {
        if let Some(id) = self.clusters.get(text) {
            return Some(*id);
        }
        self.clusters.iter().find(|(key, _)| key.eq_ignore_ascii_case(text)).map(|(_, id)| *id)
    }

    fn skip_line(
        &mut self,
        line: &CsvLine<'_>,
        field: Option<&CsvField<'_>>,
        describe: impl FnOnce() -> (String, Option<String>),
    ) {
        self.diagnostics.warn(&field.map_or_else(|| line.span(), |field| field.span.clone()), describe);
        self.diagnostics.count_skipped_line();
    }

    /// `fields` is a scratch buffer. Returns `None`, with a warning, if the line is skipped.
    fn parse_row<'t>(&mut self, line: &CsvLine<'t>, fields: &mut Vec<CsvField<'t>>) -> Option<RttRow> {
        if line.split_fields(self.header.separator, fields).is_err() {
            self.skip_line(line, None, || ("unterminated quoted field".into(), None));
            return None;
        }
        let indices = self.header.required_indices;
        let Some([from, cluster, ms]) =
            fields.get(..=indices.into_iter().max()?).map(|fields| indices.map(|index| &fields[index]))
        else {
            self.skip_line(line, None, || ("this line has fewer fields than the header".into(), None));
            return None;
        };

        // Ignore an invalid count: it does not affect any answer.
        let networks = self.header.networks_index.and_then(|index| fields.get(index)?.text.parse().ok());

        let Some(origin) = parse_origin(&from.text) else {
            self.skip_line(line, Some(from), || {
                let message = format!(
                    "invalid `from` value `{}`: expected a prefix, an ASN (`AS64500`), a region (`US-CA`), \
                     a country (`US`), `lat;lon` or `ASN;lat;lon`",
                    format_value(&from.text)
                );
                let hint = match from.text.split_once('/') {
                    Some((address, prefix_len)) => enclosing_network_hint(address, prefix_len),
                    None if from.text.contains(';') => {
                        Some("latitude must be from -90 to 90, and longitude from -180 to 180".to_owned())
                    }
                    None => None,
                };
                (message, hint)
            });
            return None;
        };
        if let RttSource::Subdivision(subdivision) = origin
            && countries::is_invalid_subdivision(subdivision)
        {
            self.diagnostics.warn(&from.span, || (unknown_subdivision_message(subdivision), None));
        }

        let Some(to) = self.find_cluster(&cluster.text) else {
            if self.unknown_clusters == UnknownClusters::Retired {
                self.retired_keys.insert(cluster.text.to_string());
                return None;
            }

            let suggestion = closest_match(&cluster.text, self.clusters.keys().copied());
            self.skip_line(line, Some(cluster), || {
                (
                    format!("unknown cluster `{}`", format_value(&cluster.text)),
                    suggestion.map(|key| format!("did you mean `{key}`?")),
                )
            });
            return None;
        };

        let Some(ms) = parse_milliseconds(&ms.text) else {
            self.skip_line(line, Some(ms), || {
                (
                    format!(
                        "invalid RTT `{}`: expected milliseconds, such as `12` or `12.5`",
                        format_value(&ms.text)
                    ),
                    None,
                )
            });
            return None;
        };

        let only_in_field = self
            .header
            .only_in_index
            .and_then(|index| fields.get(index))
            .filter(|field| !field.text.is_empty());
        let is_point = matches!(origin, RttSource::Point(_) | RttSource::Carrier(..));
        let only_in =
            if is_point { only_in_field.and_then(|field| parse_country_lenient(&field.text)) } else { None };
        if let (Some(field), None) = (only_in_field, only_in) {
            self.skip_line(line, Some(field), || {
                let message = format!(
                    "invalid `{ONLY_IN_COLUMN}` value: expected a country code (such as `MY`) in a row whose \
                     `from` field contains coordinates (such as `3.1;101.7`)"
                );
                (message, None)
            });
            return None;
        }

        let row = RttRow {
            source: origin,
            cluster: to,
            ms,
            trouble: None,
            networks,
            country_filter: only_in,
            is_temporary: false,
        };
        let delay_field = self.header.delay_index.and_then(|index| fields.get(index));
        let Some(delay) = delay_field.filter(|field| !field.text.is_empty()) else { return Some(row) };
        let troubled_row = separate_delay(row, &delay.text);
        if troubled_row.is_none() {
            self.skip_line(line, Some(delay), || {
                let message = format!(
                    "invalid `{DELAY_COLUMN}` value `{}`: expected `{TIMEOUT_KEYWORD}`, or at most the row's `ms`",
                    format_value(&delay.text)
                );
                (message, None)
            });
        }
        troubled_row
    }
}

/// Moves the part of `row.ms` that `delay` states to `row.trouble`. Returns `None` if `delay` is invalid.
fn separate_delay(row: RttRow, delay: &str) -> Option<RttRow> {
    let trouble = if delay.eq_ignore_ascii_case(TIMEOUT_KEYWORD) {
        PathTrouble::Blocked
    } else {
        match parse_milliseconds(delay).filter(|ms| *ms <= row.ms)? as u32 {
            0 => return Some(row),
            added_ms => PathTrouble::Slow { added_ms },
        }
    };

    let usual_ms = row.ms - delay_ms(trouble);
    let ms = if usual_ms >= 0.0 { round_to_micros(usual_ms) } else { row.ms };
    Some(RttRow { ms, trouble: Some(trouble), ..row })
}

fn delay_ms(trouble: PathTrouble) -> f64 {
    match trouble {
        PathTrouble::Slow { added_ms } => added_ms.into(),
        PathTrouble::Blocked => TIMEOUT_DELAY_MS,
    }
}

/// Removes the rounding error of a sum or difference.
fn round_to_micros(ms: f64) -> f64 {
    (ms * 1000.0).round() / 1000.0
}

/// Parses the `from` column: a prefix, an ASN, a subdivision, a country, `lat;lon`, or `ASN;lat;lon`.
fn parse_origin(text: &str) -> Option<RttSource> {
    let asn = |text: &str| match text.split_at_checked(2) {
        Some((head, digits)) if head.eq_ignore_ascii_case("AS") && is_digits(digits) => digits.parse().ok(),
        _ => None,
    };
    if let Some((head, coordinates)) = text.split_once(';') {
        match asn(head.trim()) {
            Some(asn) => parse_point(coordinates).map(|point| RttSource::Carrier(asn, point)),
            None => parse_point(text).map(RttSource::Point),
        }
    } else if text.contains(['/', ':', '.']) {
        Prefix::parse(text).map(RttSource::Prefix)
    } else if text.contains('-') {
        Subdivision::parse(text).map(RttSource::Subdivision)
    } else if text.len() > 2 {
        asn(text).map(RttSource::Asn)
    } else {
        parse_country_lenient(text).map(RttSource::Country)
    }
}

/// Parses a number of milliseconds, with or without `ms`. A comma within a field is a
/// decimal comma: `12,5`. Before three digits it could be a thousands separator, so `1,234` is rejected.
pub(super) fn parse_milliseconds(text: &str) -> Option<f64> {
    let number = text.trim_suffix("ms").trim_end();
    let normalized = match number.split_once(',') {
        Some((integer, fraction)) if fraction.len() != 3 && is_digits(fraction) => {
            format!("{integer}.{fraction}")
        }
        _ => number.to_owned(),
    };
    normalized.parse().ok().filter(|ms: &f64| ms.is_finite() && *ms >= 0.0)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Parses `latitude;longitude` in degrees.
fn parse_point(text: &str) -> Option<GeoPoint> {
    let (lat, lon) = text.split_once(';')?;
    GeoPoint::new(lat.trim().parse().ok()?, lon.trim().parse().ok()?)
}

/// Suggests `address/prefix_len` with its host bits cleared.
fn enclosing_network_hint(address: &str, prefix_len: &str) -> Option<String> {
    let address = address.parse().ok()?;
    if !is_digits(prefix_len) {
        return None;
    }
    let prefix = Prefix::new_masked(address, prefix_len.parse().ok()?);
    Some(format!("did you mean `{prefix}`?"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse_text(text: &str) -> (Vec<RttRow>, Vec<Diagnostic>) {
        let clusters = BTreeMap::from([("sin", ClusterId(0)), ("fra-2", ClusterId(1))]);
        let source = Arc::new(SourceFile { path: "rtt.csv".into(), text: text.into() });
        super::parse_rows(&source, &clusters, UnknownClusters::Invalid)
    }

    /// Formats each diagnostic together with the text that it points to.
    fn format_diagnostics(text: &str) -> Vec<String> {
        let diagnostics = parse_text(text).1.into_iter();
        let formatted = diagnostics.map(|diagnostic| {
            let hint = diagnostic.hint.map_or(String::new(), |hint| format!(" ({hint})"));
            format!(
                "{:?}: {}{hint}",
                diagnostic.span.map_or("", |span| &text[span.range]),
                diagnostic.message
            )
        });
        formatted.collect()
    }

    #[test]
    fn parses_every_kind_of_origin() {
        let text = "# measured in May\r\nfrom, cluster, ms\r\n203.0.113.0/24,sin,12.5\r\n2001:db8::/32,sin,1\r\n\
                    192.0.2.7,sin,2\r\nas64500,sin,18\r\nus-ca,fra-2,150\r\n\r\nAS,sin,9\r\n 3.139;101.687 , sin , 8 \r\nuk,sin,12ms\r\nAS64500;3.139;101.687,sin,11\r\n";
        let (rows, diagnostics) = parse_text(text);
        assert!(
            diagnostics.iter().all(|diagnostic| diagnostic.message.contains("is longer than /24")),
            "{diagnostics:?}"
        );
        let from: Vec<RttSource> = rows.iter().map(|row| row.source).collect();
        assert_eq!(
            from,
            [
                RttSource::Prefix(Prefix::parse("203.0.113.0/24").unwrap()),
                RttSource::Prefix(Prefix::parse("2001:db8::/32").unwrap()),
                RttSource::Prefix(Prefix::parse("192.0.2.7/32").unwrap()),
                RttSource::Asn(64500),
                RttSource::Subdivision(Subdivision::parse("US-CA").unwrap()),
                RttSource::Country(Country::parse("AS").unwrap()),
                RttSource::Point(GeoPoint::new(3.139, 101.687).unwrap()),
                RttSource::Country(Country::parse("GB").unwrap()),
                RttSource::Carrier(64500, GeoPoint::new(3.139, 101.687).unwrap()),
            ]
        );
        assert_eq!((rows[4].cluster, rows[4].ms, rows[7].ms), (ClusterId(1), 150.0, 12.0));
    }

    #[test]
    fn parses_date_comment_and_network_counts() {
        let clusters = BTreeMap::from([("sin", ClusterId(0))]);
        let table = |text: &str| {
            let (table, diagnostics) = super::parse_rtt_table(
                &Arc::new(SourceFile { path: "rtt.csv".into(), text: text.into() }),
                "rtt.csv",
                &clusters,
            );
            assert!(diagnostics.is_empty(), "{diagnostics:?}");
            (table.learned.map(|learned| learned.measured_until.as_secs()), table.rows[0].networks)
        };
        let text = "# measured until 2026-12-20T03:00:00Z\nfrom,cluster,ms,networks\nSG,sin,1,41\n";
        assert_eq!(table(text), (Some(1_797_735_600), Some(41)));
        let by_spreadsheet =
            "\"# measured until 2026-12-20T03:00:00Z\";;;\r\nfrom;cluster;ms;networks\r\nSG;sin;1;41\r\n";
        assert_eq!(table(by_spreadsheet), (Some(1_797_735_600), Some(41)));
        assert_eq!(table("# measured until May\nfrom,cluster,ms,networks\nSG,sin,1,\n"), (None, None));
    }

    #[test]
    fn table_round_trips_and_only_in_requires_a_point() {
        let text = "from,cluster,ms,networks,only_in\n3.1;101.7,sin,8,41,MY\n3.1;101.7,sin,9,1,SG\nAS64500;3.1;101.7,fra-2,9.5,2,\n";
        assert_eq!(format_rtt_table(&parse_text(text).0, &["sin", "fra-2"]), text);
        let (rows, diagnostics) =
            parse_text("from,cluster,ms,only_in\nSG,sin,1,MY\n1;1,sin,1,Mars\n1;1,sin,1,my\n");
        assert_eq!((rows.len(), rows[0].country_filter, diagnostics.len()), (1, Country::parse("MY"), 2));
    }

    #[test]
    fn recent_delay_is_part_of_the_rtt_and_round_trips() {
        let text = "from,cluster,ms,networks,only_in,recent_delay_ms\nMY,sin,92.3,4,,80\nID,sin,10012.3,9,,timeout\nSG,sin,2,0,,\n";
        let (rows, diagnostics) = parse_text(text);
        let parsed: Vec<_> = rows.iter().map(|row| (row.ms, row.trouble)).collect();
        let slow = PathTrouble::Slow { added_ms: 80 };
        assert_eq!(parsed, [(12.3, Some(slow)), (12.3, Some(PathTrouble::Blocked)), (2.0, None)]);
        assert!(diagnostics.is_empty(), "{diagnostics:?}");
        assert_eq!(format_rtt_table(&rows, &["sin"]), text);

        let edited =
            "from,cluster,ms,recent_delay_ms\nMY,sin,12,Timeout\nID,sin,12,0\nSG,sin,12,13\nTH,sin,12,down\n";
        let (rows, diagnostics) = parse_text(edited);
        let parsed: Vec<_> = rows.iter().map(|row| (row.ms, row.trouble)).collect();
        assert_eq!((parsed, diagnostics.len()), (vec![(12.0, Some(PathTrouble::Blocked)), (12.0, None)], 2));
    }

    #[test]
    fn parses_all_spreadsheet_export_variants() {
        let expected = parse_text("from,cluster,ms\nSG,sin,1.5\n3.1;101,sin,8\n").0;
        assert_eq!(expected.len(), 2);
        for text in [
            "From,Cluster,MS\nSG,sin,1.5\n3.1;101,sin,8\n",
            "\"from\",\"cluster\",\"ms\"\n\"SG\",\"sin\",\"1.5\"\n\"3.1;101\",\"sin\",\"8\"\n",
            "from,cluster,ms,remarks\nSG,sin,1.5,checked\n3.1;101,sin,8,\n",
            "Times of May,,\ncluster,from,ms\nsin,SG,1.5\nsin,3.1;101,8\n",
            "from,cluster,ms\nSG,SIN,\"1,5\"\n3.1;101,Sin,8\n",
            "from;cluster;ms\nSG;sin;1,5\n\"3.1;101\";sin;8\n;;\n",
            "from\tcluster\tms\nSG\tsin\t1,5\n3.1;101\tsin\t8\nSG\tsin\t1,5\n",
        ] {
            let (rows, diagnostics) = parse_text(text);
            assert!(rows == expected && diagnostics.is_empty(), "{text}: {rows:?} {diagnostics:?}");
        }
    }

    #[test]
    fn invalid_lines_are_reported_and_skipped() {
        let from = "expected a prefix, an ASN (`AS64500`), a region (`US-CA`), a country (`US`), \
                    `lat;lon` or `ASN;lat;lon`";
        let text = "from,cluster,ms\n192.0.2.1/24,sin,1\n91;0,sin,1\nASx,sin,1\nAS4294967296,sin,1\nUS,fra2,12ms\n\
                    US,tokyo,-1\nUS,sin,-1\nUS,sin\nUS,sin,NaN\nSG,sin,1\nsg,sin,2\nSG,sin,1\n,sin,1\nXY,sin,1\nMY,sin,\"1,234\"\n";
        assert_eq!(
            format_diagnostics(text),
            [
                format!(
                    "\"192.0.2.1/24\": invalid `from` value `192.0.2.1/24`: {from} (did you mean \
                     `192.0.2.0/24`?)"
                ),
                format!(
                    "\"91;0\": invalid `from` value `91;0`: {from} (latitude must be from -90 to 90, and \
                     longitude from -180 to 180)"
                ),
                format!("\"ASx\": invalid `from` value `ASx`: {from}"),
                format!("\"AS4294967296\": invalid `from` value `AS4294967296`: {from}"),
                "\"fra2\": unknown cluster `fra2` (did you mean `fra-2`?)".into(),
                "\"tokyo\": unknown cluster `tokyo`".into(),
                "\"-1\": invalid RTT `-1`: expected milliseconds, such as `12` or `12.5`".into(),
                "\"US,sin\": this line has fewer fields than the header".into(),
                "\"NaN\": invalid RTT `NaN`: expected milliseconds, such as `12` or `12.5`".into(),
                "\"sg,sin,2\": duplicate row with the same `from` and `cluster` values; using the first RTT \
                 (1 ms)"
                    .into(),
                format!("\"\": invalid `from` value ``: {from}"),
                format!("\"XY\": invalid `from` value `XY`: {from}"),
                "\"\\\"1,234\\\"\": invalid RTT `1,234`: expected milliseconds, such as `12` or `12.5`"
                    .into(),
            ]
        );
        let (rows, diagnostics) = parse_text(text);
        assert!(
            rows.len() == 1 && diagnostics.iter().all(|diagnostic| diagnostic.severity == Severity::Warning),
            "{rows:?}"
        );
    }

    #[test]
    fn second_row_for_a_state_is_a_duplicate_under_any_of_its_codes() {
        for second in ["IN-TS", "in-tg"] {
            let (rows, diagnostics) = parse_text(&format!("from,cluster,ms\nIN-TG,sin,1\n{second},sin,2\n"));
            assert_eq!(rows.iter().map(|row| row.ms).collect::<Vec<_>>(), [1.0]);
            assert_eq!(
                diagnostics.iter().map(|found| found.severity).collect::<Vec<_>>(),
                [Severity::Warning]
            );
        }
    }

    #[test]
    fn missing_header_or_wrong_format_is_rejected() {
        let message = "`rtt.csv` is not a valid RTT table: missing header `from,cluster,ms`";
        for text in ["US,sin,1\n", "# nothing\n", ""] {
            assert_eq!(format_diagnostics(text), [format!("\"\": {message}")]);
        }
        let other = "from,cluster,ms\n".to_owned() + &"x\n".repeat(100_000);
        let diagnostics = parse_text(&other).1;
        assert!(diagnostics.len() == 1 && diagnostics[0].external_file.is_some(), "{diagnostics:?}");
        assert_eq!(
            diagnostics[0].message,
            "`rtt.csv` is not a valid RTT table: its first 100 lines are all invalid"
        );
    }

    proptest! {
        // Parsing never panics, and every diagnostic span lies within the text.
        #[test]
        fn reading_never_panics(rows in "([A-Za-z0-9é;:/.,# \"-]{0,30}\n){0,6}") {
            let text = format!("from,cluster,ms\n{rows}");
            for diagnostic in parse_text(&text).1 {
                prop_assert!(text.get(diagnostic.span.unwrap().range).is_some());
            }
            parse_text(&rows);
        }
    }
}
