//! Parses log lines with arbitrary columns: rows below a header, `key=value` pairs, and numbered columns.

use std::borrow::Cow;

use super::columns::{ColumnIndexes, ColumnResolver, NameSource, is_non_rtt_name};
use super::{LOG_SEPARATORS, LogLineError, LogParseOptions, RttLogSample};
use crate::tables::csv::CsvLine;

/// The directive that names the columns in the W3C Extended Log File Format, which CloudFront and IIS use.
const W3C_FIELDS_DIRECTIVE: &str = "#Fields:";

/// A line that names the columns of the following lines.
#[derive(Debug)]
pub(super) struct LogHeader {
    /// `None` in the W3C format, whose rows have tabs or spaces, and whose times are in UTC.
    separator: Option<u8>,
    column_count: usize,
    columns: Result<ColumnIndexes, LogLineError>,
    is_exclusive: bool,
    /// The name of the last column, if it is read as the RTT although the name does not suggest one.
    pub(super) doubtful_rtt_name: Option<String>,
}

/// Parses lines without a header, by the keys of their `key=value` pairs and the selected column numbers.
#[derive(Debug, Default)]
pub(super) struct HeaderlessParser {
    /// The index in [`LOG_SEPARATORS`] of the previous sample's separator, which is tried first.
    separator_index: usize,
}

impl LogHeader {
    /// Returns `None` unless the line names a client address or RTT column.
    pub(super) fn parse(
        line: &str,
        options: &LogParseOptions,
        resolver: &mut ColumnResolver,
    ) -> Option<LogHeader> {
        // Almost every other line has an address or a time of day, so this rejects it quickly.
        if line.as_bytes().windows(3).any(|bytes| matches!(bytes, [b'0'..=b'9', b'.' | b':', b'0'..=b'9'])) {
            return None;
        }
        LOG_SEPARATORS.into_iter().find_map(|separator| {
            let mut names = split_values(line, separator)?;
            while names.last().is_some_and(|name| name.is_empty()) {
                names.pop();
            }
            if names.len() < 2 || names.iter().any(|name| name.starts_with(|c: char| c.is_ascii_digit())) {
                return None;
            }
            // A sentence such as `client closed connection` is not a header.
            let min_known = if separator == b' ' { 2 } else { 1 };
            (names.iter().filter(|name| options.columns.is_known_name(name)).count() >= min_known)
                .then(|| LogHeader::from_names(&names, Some(separator), options, resolver))
        })
    }

    /// Returns `None` unless the comment is a `#Fields:` directive.
    pub(super) fn parse_w3c(
        comment: &str,
        options: &LogParseOptions,
        resolver: &mut ColumnResolver,
    ) -> Option<LogHeader> {
        let names = comment.strip_prefix(W3C_FIELDS_DIRECTIVE)?.split_whitespace();
        let names: Vec<Cow<'_, str>> = names.map(Cow::Borrowed).collect();
        Some(LogHeader::from_names(&names, None, options, resolver))
    }

    fn from_names(
        names: &[Cow<'_, str>],
        separator: Option<u8>,
        options: &LogParseOptions,
        resolver: &mut ColumnResolver,
    ) -> LogHeader {
        let columns = resolver.resolve(names, NameSource::Header, &options.columns);
        let contradicts_standard_format =
            options.columns.has_names() || names.last().is_some_and(|name| is_non_rtt_name(name));
        let is_exclusive = columns.is_err() && contradicts_standard_format;
        let is_rtt_doubtful = columns.is_ok_and(|columns| columns.is_rtt_doubtful);
        let doubtful_rtt_name = if is_rtt_doubtful { names.last().map(ToString::to_string) } else { None };
        LogHeader { separator, column_count: names.len(), columns, is_exclusive, doubtful_rtt_name }
    }

    /// Returns whether both the client address and the RTT column are known.
    pub(super) fn is_complete(&self) -> bool {
        self.columns.is_ok()
    }

    /// Returns whether the lines below must be parsed only by this header, because the default format would
    /// read a wrong column as the RTT.
    pub(super) fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    pub(super) fn parse_row<'t>(
        &self,
        line: &'t str,
        options: &LogParseOptions,
    ) -> Result<RttLogSample<'t>, LogLineError> {
        let columns = self.columns?;
        let (separator, utc_offset_secs) = match self.separator {
            Some(separator) => (separator, options.utc_offset_secs),
            None => (if line.contains('\t') { b'\t' } else { b' ' }, options.utc_offset_secs.or(Some(0))),
        };
        // A separator inside an unquoted value would shift the later columns.
        let values = split_values(line, separator).filter(|values| {
            values.get(self.column_count..).is_some_and(|extra| extra.iter().all(|value| value.is_empty()))
        });
        columns.read_sample(&values.ok_or(LogLineError::FieldCountMismatch)?, utc_offset_secs)
    }
}

impl HeaderlessParser {
    /// Tries each field separator. If none works, returns the error for the one that gives the most fields.
    pub(super) fn parse_line<'t>(
        &mut self,
        line: &'t str,
        options: &LogParseOptions,
        resolver: &mut ColumnResolver,
    ) -> Result<RttLogSample<'t>, LogLineError> {
        let has_numbers = options.columns.has_numbers();
        let mut error = LogLineError::UnknownFormat;
        let mut most_fields = 0;
        // A log may have many unrelated lines, which are not worth splitting.
        if !(has_numbers || options.columns.has_names() || line.contains("rtt") || line.contains("RTT")) {
            return Err(error);
        }

        for step in 0..LOG_SEPARATORS.len() {
            let index = (self.separator_index + step) % LOG_SEPARATORS.len();
            let separator = LOG_SEPARATORS[index];
            let Some(fields) = split_values(line, separator).filter(|fields| fields.len() > 1) else {
                continue;
            };
            let (mut names, values): (Vec<&str>, Vec<Cow<'t, str>>) =
                fields.into_iter().map(|field| split_key(field, separator)).unzip();
            if separator == b' ' && is_common_log_format(line) && names.len() > 3 {
                names[0] = "remote_addr";
                names[3] = "time_local";
            }
            if !has_numbers && names.iter().all(|name| name.is_empty()) {
                continue;
            }

            let columns = resolver.resolve(&names, NameSource::Inline, &options.columns);
            match columns.and_then(|columns| columns.read_sample(&values, options.utc_offset_secs)) {
                Ok(sample) => {
                    self.separator_index = index;
                    return Ok(sample);
                }
                Err(found) if values.len() > most_fields => (error, most_fields) = (found, values.len()),
                Err(_) => {}
            }
        }
        Err(error)
    }
}

/// Splits a log line into its fields. Returns `None` if a CSV quote is not closed.
fn split_values(line: &str, separator: u8) -> Option<Vec<Cow<'_, str>>> {
    if separator == b' ' {
        return Some(split_words(line));
    }
    let mut fields = Vec::new();
    CsvLine { text: line, start: 0 }.split_fields_until(separator, None, &mut fields).ok()?;
    Some(fields.into_iter().map(|field| field.text).collect())
}

/// Splits a log line at spaces. Text in double quotes or square brackets stays together, as in the Common Log
/// Format. Inside them, a backslash escapes the next character.
fn split_words(line: &str) -> Vec<Cow<'_, str>> {
    let mut words = Vec::new();
    let mut start = 0;
    let mut closer = None;
    let mut is_escaped = false;
    for (offset, byte) in line.bytes().enumerate() {
        match (byte, closer) {
            _ if is_escaped => is_escaped = false,
            (b'\\', Some(_)) => is_escaped = true,
            (_, Some(expected)) if byte == expected => closer = None,
            (b'"', None) => closer = Some(b'"'),
            (b'[', None) if offset == start => closer = Some(b']'),
            (b' ', None) => {
                words.push(&line[start..offset]);
                start = offset + 1;
            }
            _ => {}
        }
    }
    words.push(&line[start..]);
    words.into_iter().filter(|word| !word.is_empty()).map(Cow::Borrowed).collect()
}

/// Splits a field of the form `key=value`, or `key:value` if the separator is a tab (LTSV), and unquotes the
/// value. The key of any other field is empty.
fn split_key(field: Cow<'_, str>, separator: u8) -> (&str, Cow<'_, str>) {
    let text = match field {
        Cow::Borrowed(text) => text,
        Cow::Owned(text) => return ("", Cow::Owned(text)),
    };
    let is_key = |key: &str| {
        key.starts_with(|c: char| c.is_ascii_alphabetic())
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
    };
    let pair = text.split_once(|c: char| c == '=' || (c == ':' && separator == b'\t'));
    let (key, value) = pair.filter(|(key, _)| is_key(key)).unwrap_or(("", text));
    (key, Cow::Borrowed(value.trim_matches('"')))
}

/// Returns whether a log line starts like the Common Log Format of Apache and nginx:
/// `address - user [time]`.
fn is_common_log_format(line: &str) -> bool {
    let mut words = line.split(' ');
    words.nth(1) == Some("-") && words.nth(1).is_some_and(|word| word.starts_with('['))
}
