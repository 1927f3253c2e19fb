//! Parses round-trip times (RTTs) from access logs.
//!
//! ```text
//! 1767571200.123,203.0.113.7,sin,12500                              the standard format
//! Jan  5 00:00:00 lb haproxy[9]: 1767571200,203.0.113.7,sin,12500   syslog: the prefix is ignored
//! {"log":"1767571200,203.0.113.7,sin,12500\n"}                      Docker: the wrapper is ignored
//! client_ip,status,rtt_ms                                           a header names the columns
//! {"remote_addr":"203.0.113.7","tcpinfo_rtt":12500}                 so do JSON keys
//! remote_addr=203.0.113.7 rtt=12.5ms                                and `key=value` pairs
//! {"items":[{"remoteAddr":"203.0.113.7:5000","msRTT":12.5}]}        MediaMTX's list of SRT connections
//! ```
//!
//! A column is read because of its name, its place in the standard format, or the operator's selection, and
//! never because its values look like RTTs: so do sizes, ports and status codes.

pub mod columns;
mod delimited;
mod json;
pub mod srt;
mod standard;
pub mod time;
pub mod values;

use std::borrow::Cow;
use std::net::IpAddr;

use self::columns::{ColumnResolver, ColumnSelection, LogField, NameSource};
use self::delimited::{HeaderlessParser, LogHeader};
use self::time::LogTime;
use self::values::RttField;
use crate::tables::csv;

/// The possible field separators. A space is last, because it also occurs inside fields.
const LOG_SEPARATORS: [u8; 5] = *b",\t;| ";
/// How many JSON wrappers may surround a line, such as a log shipper's around Docker's.
const WRAPPERS_MAX: usize = 2;

/// One RTT measurement from a log.
#[derive(Clone, Debug, PartialEq)]
pub struct RttLogSample<'t> {
    pub address: IpAddr,
    /// The cluster that the client connected to, or failed to, if the line names one.
    pub cluster: Option<Cow<'t, str>>,
    /// Set if `cluster` is from a column that may hold something else, such as a CDN's point of presence.
    pub is_cluster_tentative: bool,
    pub rtt: RttField,
    pub time: LogTime,
}

/// Why a log line has no valid sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLineError {
    /// The line is not in the standard format, and its columns have no names.
    UnknownFormat,
    /// The line starts like a JSON object, but is truncated or malformed.
    InvalidJson,
    /// The line has more or fewer fields than the header.
    FieldCountMismatch,
    /// No column was found for the field.
    MissingColumn(LogField),
    /// Several columns could hold the field.
    AmbiguousColumn(LogField),
    /// The field's value cannot be parsed.
    InvalidValue(LogField),
}

/// The operator's settings for parsing logs.
#[derive(Clone, Debug, Default)]
pub struct LogParseOptions {
    /// The columns that were selected explicitly.
    pub columns: ColumnSelection,
    /// The UTC offset of timestamps that have none.
    pub utc_offset_secs: Option<i32>,
}

/// Parses the lines of one log, in order. Lines may differ in format.
#[derive(Debug)]
pub struct LogLineParser<'o> {
    options: &'o LogParseOptions,
    /// The most recent header line.
    header: Option<LogHeader>,
    /// The column names of the most recent header, JSON object or line of `key=value` pairs.
    resolver: ColumnResolver,
    headerless: HeaderlessParser,
    has_samples: bool,
    /// The first column that was read as the RTT although its name does not suggest one.
    doubtful_rtt_name: Option<String>,
}

impl RttLogSample<'_> {
    fn into_owned(self) -> RttLogSample<'static> {
        let RttLogSample { address, cluster, is_cluster_tentative, rtt, time } = self;
        let cluster = cluster.map(|cluster| Cow::Owned(cluster.into_owned()));
        RttLogSample { address, cluster, is_cluster_tentative, rtt, time }
    }
}

impl<'o> LogLineParser<'o> {
    pub fn new(options: &'o LogParseOptions) -> LogLineParser<'o> {
        LogLineParser {
            options,
            header: None,
            resolver: ColumnResolver::default(),
            headerless: HeaderlessParser::default(),
            has_samples: false,
            doubtful_rtt_name: None,
        }
    }

    /// Returns `None` for a header, a comment or an empty line.
    pub fn parse_line<'t>(&mut self, line: &'t str) -> Result<Option<RttLogSample<'t>>, LogLineError> {
        let parsed = self.parse_unwrapped(line, 0);
        self.has_samples |= matches!(parsed, Ok(Some(_)));
        parsed
    }

    /// Returns the column names that the log used most recently, so that an error message can list them.
    pub fn column_names(&self) -> impl Iterator<Item = &str> {
        self.resolver.names().iter().map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns the first column that was read as the RTT only because it is the last, although its name does
    /// not suggest one.
    pub fn doubtful_rtt_name(&self) -> Option<&str> {
        self.doubtful_rtt_name.as_deref()
    }

    /// `wrappers` counts the JSON objects that the line was extracted from, and limits the recursion. Returns
    /// `None` for a header, a comment or an empty line.
    fn parse_unwrapped<'t>(
        &mut self,
        line: &'t str,
        wrappers: usize,
    ) -> Result<Option<RttLogSample<'t>>, LogLineError> {
        // Concatenated files have a byte order mark in the middle.
        let line = line.strip_prefix('\u{feff}').unwrap_or(line);
        let trimmed = line.trim_ascii();
        if trimmed.is_empty() {
            return Ok(None);
        }
        if trimmed.starts_with('#') {
            if let Some(header) = LogHeader::parse_w3c(trimmed, self.options, &mut self.resolver) {
                self.header = Some(header);
            }
            return Ok(None);
        }

        if let Some(object) = json::parse_object(trimmed) {
            return self.parse_json(&object, wrappers);
        }

        // Keep tabs at either end, because they delimit empty fields.
        let line = line.trim_end_matches(['\n', '\r', ' ']).trim_start_matches(' ');
        let error = match self.parse_text(line) {
            Ok(sample) => return Ok(Some(sample)),
            Err(error) => error,
        };
        if trimmed.starts_with('{') {
            return Err(LogLineError::InvalidJson);
        }

        // After the first sample, a stray line must not replace a working header with a useless one.
        let header = LogHeader::parse(line, self.options, &mut self.resolver);
        match header.filter(|header| header.is_complete() || !self.has_samples) {
            Some(header) => self.header = Some(header),
            None if csv::data_lines(line).next().is_none() => {}
            None => return Err(error),
        }
        Ok(None)
    }

    /// Tries the current header, then the standard format, then `key=value` pairs and selected column
    /// numbers. If all fail, returns the first error that is specific to a format.
    fn parse_text<'t>(&mut self, line: &'t str) -> Result<RttLogSample<'t>, LogLineError> {
        let mut first_error = None;
        if let Some(header) = &self.header {
            match header.parse_row(line, self.options) {
                Err(error) if !header.is_exclusive() => first_error = Some(error),
                Err(error) => return Err(error),
                Ok(sample) => {
                    if self.doubtful_rtt_name.is_none() {
                        self.doubtful_rtt_name.clone_from(&header.doubtful_rtt_name);
                    }
                    return Ok(sample);
                }
            }
        }
        if !self.options.columns.has_numbers() {
            for separator in LOG_SEPARATORS {
                match standard::parse_line(line, separator, self.options) {
                    Ok(sample) => return Ok(sample),
                    Err(LogLineError::UnknownFormat) => {}
                    Err(error) => first_error = first_error.or(Some(error)),
                }
            }
        }
        let parsed = self.headerless.parse_line(line, self.options, &mut self.resolver);
        parsed.map_err(|error| first_error.unwrap_or(error))
    }

    /// Reads the keys of `object`, or the line that a log shipper has wrapped in it. Returns `None` if that
    /// line is a header, a comment or empty.
    fn parse_json(
        &mut self,
        object: &json::JsonLogObject,
        wrappers: usize,
    ) -> Result<Option<RttLogSample<'static>>, LogLineError> {
        let wrapped = if wrappers < WRAPPERS_MAX { json::find_wrapped_line(object) } else { None };
        if let Some((line, true)) = wrapped {
            return match self.parse_unwrapped(line, wrappers + 1) {
                Ok(sample) => Ok(sample.map(RttLogSample::into_owned)),
                // A log shipper may have parsed the line into keys.
                Err(error) => self.parse_json_keys(object).map(Some).map_err(|_| error),
            };
        }
        self.parse_json_keys(object).map(Some).or_else(|error| {
            let sample =
                wrapped.and_then(|(line, _)| self.parse_unwrapped(line, wrappers + 1).ok().flatten());
            sample.map(|sample| Some(sample.into_owned())).ok_or(error)
        })
    }

    fn parse_json_keys(
        &mut self,
        object: &json::JsonLogObject,
    ) -> Result<RttLogSample<'static>, LogLineError> {
        let (names, values) = json::flatten(object);
        let columns = self.resolver.resolve(&names, NameSource::Json, &self.options.columns)?;
        columns.read_sample(&values, self.options.utc_offset_secs).map(RttLogSample::into_owned)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the cluster, the RTT as written and the time of a line's sample.
    fn parse(text: &str) -> Option<(Option<String>, Option<f64>, LogTime)> {
        let options = LogParseOptions::default();
        let sample = LogLineParser::new(&options).parse_line(text).ok()??;
        assert_eq!(sample.address, IpAddr::from([203, 0, 113, 7]), "{text}");
        Some((sample.cluster.map(Cow::into_owned), sample.rtt.measured().map(|rtt| rtt.value), sample.time))
    }

    #[test]
    fn parses_the_standard_format() {
        let sin = Some("sin");
        let rtt = Some(12_500.0);
        let time = LogTime::Unix(1_767_571_200);
        for (text, cluster, rtt, time) in [
            ("203.0.113.7,sin,12500", sin, rtt, LogTime::Absent),
            ("1767571200,203.0.113.7,sin,12500\r", sin, rtt, time),
            ("1767571200.123,203.0.113.7,sin,12500", sin, rtt, time),
            ("\"1767571200\", \"203.0.113.7\", \"sin\", \"12500\"", sin, rtt, time),
            ("Jan  5 00:00:00 lb haproxy[9]: 1767571200,203.0.113.7:443,sin,12500", sin, rtt, time),
            ("a, b: 203.0.113.7,sin,12500", sin, rtt, LogTime::Absent),
            ("1767571200,203.0.113.7,sin,-", sin, None, time),
            ("203.0.113.7,sin,0", sin, None, LogTime::Absent),
            ("1767571200,203.0.113.7,12500", None, rtt, time),
            ("203.0.113.7,12500", None, rtt, LogTime::Absent),
        ] {
            assert_eq!(parse(text), Some((cluster.map(String::from), rtt, time)), "{text}");
        }
        for text in [
            "time,address,cluster,microseconds",
            "203.0.113.7,sin,fast",
            "203.0.113.7,sin,-5",
            "203.0.113.7,sin,NaN",
            "noon,203.0.113.7,sin,12500",
            "Connection from 203.0.113.7 port 52314",
            "sshd[9]: 203.0.113.7 52314",
            "unix:,sin,12500",
            "sin",
            "",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn stray_line_does_not_replace_the_header() {
        let options = LogParseOptions::default();
        let mut parser = LogLineParser::new(&options);
        assert_eq!(parser.parse_line("rtt,ip,bytes"), Ok(None));
        for stray in ["client closed connection", "client,status", "{\"level\":\"info\"}", "12500,203.0"] {
            assert!(parser.parse_line("12500,203.0.113.7,99").is_ok_and(|sample| sample.is_some()));
            assert!(parser.parse_line(stray).is_err(), "{stray}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(
            lines in prop::collection::vec(
                "(ip|rtt|time|date|µs|é|1\\.2\\.3\\.4|2026-01-05|12:00:00|#Fields: |[-0-9,;|\t =:\"\\\\\\[\\]{}]){0,12}",
                1..5,
            ),
            columns in prop::sample::select(vec!["time=none", "address=1,rtt=-1", "rtt=é,cluster=-9"]),
        ) {
            let columns = ColumnSelection::parse(columns).unwrap();
            let options = LogParseOptions { columns, utc_offset_secs: None };
            let mut parser = LogLineParser::new(&options);
            for line in &lines {
                if let Ok(Some(RttLogSample { rtt: RttField::Measured(rtt), .. })) = parser.parse_line(line) {
                    prop_assert!(rtt.value > 0.0 && rtt.value.is_finite());
                }
            }
        }
    }
}
