//! Reads the access logs for `steerdns learn`.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use flate2::bufread::MultiGzDecoder;

use super::UnitArgument;
use super::progress::{LogProgress, ProgressReader};
use super::samples::{CLOCK_TOLERANCE, LogSampleSink, SampleRules};
use super::skipped::{SkipReason, SkippedLines};
use steerdns_config::tables::rtt_log::srt::{self, SrtListItem};
use steerdns_config::tables::rtt_log::{LogLineError, LogLineParser, LogParseOptions};
use steerdns_config::text::file_kind::FileKind;
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::{format_count, format_list};
use steerdns_core::steering::learn::samples::SampleCollector;
use steerdns_core::topology::cluster::{ClusterId, Inventory};
use steerdns_io::clock::unix_now;

/// How far a line's timestamp may be ahead of the system clock.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(1);
const MAX_LINE_BYTES: usize = 64 << 10;
/// How much of a log is examined to detect its kind.
const HEAD_BYTES: u64 = 8 << 10;
const BUFFER_BYTES: usize = 64 << 10;
/// The number of column names that an error lists.
const LISTED_COLUMNS_MAX: usize = 30;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Collects RTT samples from access logs.
pub(super) struct AccessLogReader<'i> {
    rules: SampleRules<'i>,
    options: LogParseOptions,
    samples: SampleCollector,
    skipped: SkippedLines,
    warnings: Vec<String>,
    line_count: usize,
    /// The modification time of the newest log, as Unix time.
    newest_mtime: Duration,
}

/// The contents of all access logs.
pub(super) struct LogContents {
    pub(super) samples: SampleCollector,
    /// The Unix time of the newest sample, but not in the future. If no line has a timestamp, this is the hour in which the newest
    /// log was modified.
    pub(super) measured_until: Duration,
    /// How many lines were read and skipped.
    pub(super) summary: String,
    pub(super) warnings: Vec<String>,
}

/// Parses the text of one log.
struct LogScanner<'a> {
    path: &'a str,
    parser: LogLineParser<'a>,
    sink: LogSampleSink<'a>,
    /// The number of lines or SRT connections, without headers and comments.
    line_count: usize,
    has_samples: bool,
    /// What the file seems to be instead of a log. Reported only if it has no samples.
    wrong_kind: Option<String>,
}

impl<'i> AccessLogReader<'i> {
    /// `recent` is the period at the end of the logs in which to look for unusually slow routes. Reads the
    /// clock once, to detect timestamps in the future. Fails if one of `units` is for an unknown cluster.
    pub(super) fn new(
        inventory: &'i Inventory,
        recent: Duration,
        options: LogParseOptions,
        units: &[UnitArgument],
    ) -> Result<AccessLogReader<'i>, String> {
        let default_unit = units.iter().rfind(|argument| argument.cluster.is_none());
        let mut rules = SampleRules {
            inventory,
            cluster_ids: inventory.ids().map(|id| (&*inventory.cluster(id).key, id)).collect(),
            units: vec![default_unit.map(|argument| argument.unit); inventory.clusters.len()],
            max_timestamp: to_secs(unix_now() + MAX_CLOCK_SKEW),
        };
        for UnitArgument { cluster, unit } in units {
            let Some(name) = cluster else { continue };
            let unknown = || format!("invalid `--unit`: unknown cluster `{}`", format_value(name));
            let id = rules.find_cluster(name).ok_or_else(unknown)?;
            rules.units[usize::from(id.0)] = Some(*unit);
        }
        Ok(AccessLogReader {
            rules,
            options,
            samples: SampleCollector::new(to_secs(recent)),
            skipped: SkippedLines::default(),
            warnings: Vec::new(),
            line_count: 0,
            newest_mtime: Duration::ZERO,
        })
    }

    /// Reads logs given as `FILE` or `CLUSTER=FILE`. A truncated or corrupt log is read up to the damage, and
    /// an archive or other binary file is skipped, both with a warning. Fails if that applies to all logs, or
    /// if one cannot be opened.
    pub(super) fn read_logs(mut self, arguments: &[PathBuf]) -> Result<LogContents, String> {
        let logs: Vec<_> = arguments.iter().map(|argument| self.split_argument(argument)).collect();
        let paths: Vec<String> = logs.iter().map(|(_, path)| path.display().to_string()).collect();
        let file_size =
            |path: &Path| fs::metadata(path).ok().filter(|file| file.is_file()).map(|file| file.len());
        let mut progress = LogProgress::new(logs.iter().map(|(_, path)| file_size(path)).sum());

        let mut damaged_count = 0;
        for (index, (cluster, path)) in logs.into_iter().enumerate() {
            let name = &paths[index];
            let log = self.open_log(path).map_err(|message| format!("cannot read `{name}`: {message}"))?;
            let sink = LogSampleSink::new(&self.rules, &mut self.samples, &mut self.skipped, index, cluster);
            let parser = LogLineParser::new(&self.options);
            let mut scanner =
                LogScanner { path: name, parser, sink, line_count: 0, has_samples: false, wrong_kind: None };
            let scanned = scanner.scan_file(ProgressReader { log, progress: &mut progress });
            let LogScanner { parser, sink, line_count, has_samples, wrong_kind, .. } = scanner;

            self.line_count += line_count;
            self.warnings.extend(sink.finish(name));
            self.warnings.extend(parser.doubtful_rtt_name().map(|column| {
                format!(
                    "assuming that the last column of `{name}`, `{}`, is the RTT; to confirm this or select \
                     another column, use `--columns rtt=NAME`",
                    format_value(column)
                )
            }));
            if !has_samples && let Some(problem) = wrong_kind {
                self.warnings.push(format!("`{name}` {problem}"));
            } else if self.skipped.is_log_unusable(index, line_count as u64) {
                self.warnings.push(format!(
                    "skipped most or all lines of `{name}`; check its format and the name of its cluster"
                ));
            }

            let Err(error) = scanned else { continue };
            damaged_count += 1;
            match describe_damage(name, &error, line_count) {
                Some(warning) if damaged_count < arguments.len() => self.warnings.push(warning),
                _ => return Err(format!("cannot read `{name}`: {error}")),
            }
        }

        let keys: Vec<&str> = self.rules.inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
        let skipped = self.skipped.format_summary(&paths, &keys);
        let until =
            self.samples.newest_timestamp().map_or(self.newest_mtime.as_secs() / 3600 * 3600, u64::from);
        let now = unix_now();
        self.samples.set_latest_valid_time(to_secs(now + CLOCK_TOLERANCE));
        Ok(LogContents {
            samples: self.samples,
            measured_until: Duration::from_secs(until).min(now),
            summary: format!("read {}\n{skipped}", format_count(self.line_count, "line")),
            warnings: self.warnings,
        })
    }

    /// Splits a `CLUSTER=FILE` argument. If it does not start with a configured cluster, all of it is the path.
    fn split_argument<'p>(&self, argument: &'p Path) -> (Option<ClusterId>, &'p Path) {
        let named = argument.to_str().and_then(|argument| argument.split_once('='));
        let with_cluster =
            named.and_then(|(key, path)| Some((self.rules.find_cluster(key)?, Path::new(path))));
        with_cluster.map_or((None, argument), |(id, path)| (Some(id), path))
    }

    /// Opens the access log at `path`, or standard input for `-`, and records its modification time.
    fn open_log(&mut self, path: &Path) -> Result<Box<dyn Read>, String> {
        if path.as_os_str() == "-" {
            self.newest_mtime = self.newest_mtime.max(unix_now());
            return Ok(Box::new(io::stdin()));
        }
        let file =
            File::open(path).map_err(|error| match path.to_str().and_then(|path| path.split_once('=')) {
                Some((key, rest)) if rest == "-" || Path::new(rest).exists() => {
                    format!("unknown cluster `{}`", format_value(key))
                }
                _ => error.to_string(),
            })?;
        let modified = file.metadata().and_then(|metadata| metadata.modified()).ok();
        let modified = modified.and_then(|modified| modified.duration_since(UNIX_EPOCH).ok());
        self.newest_mtime = self.newest_mtime.max(modified.unwrap_or_else(unix_now));
        Ok(Box::new(file))
    }
}

impl LogScanner<'_> {
    /// The log may be compressed with gzip.
    fn scan_file(&mut self, file: impl Read) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, file);
        match FileKind::detect(reader.fill_buf()?) {
            Some(FileKind::Gzip) => {
                self.scan_text(&mut BufReader::with_capacity(BUFFER_BYTES, MultiGzDecoder::new(reader)))
            }
            _ => self.scan_text(&mut reader),
        }
    }

    /// Detects whether the log has one record per line or MediaMTX's lists of SRT connections. Fails with
    /// [`ErrorKind::InvalidData`] for a binary file.
    fn scan_text(&mut self, text: &mut impl BufRead) -> io::Result<()> {
        let mut buffer = Vec::new();
        let head_result = text.by_ref().take(HEAD_BYTES).read_to_end(&mut buffer);
        let head = buffer.strip_prefix(UTF8_BOM).unwrap_or(&buffer);
        self.wrong_kind = match FileKind::detect(&buffer) {
            Some(kind) if kind.is_text() => Some(kind.error_message()),
            Some(kind) => {
                let message = format!(
                    "the file {} (logs must be text, or compressed once with gzip)",
                    kind.error_message()
                );
                return Err(io::Error::new(ErrorKind::InvalidData, message));
            }
            None => describe_json_document(head).map(Into::into),
        };
        if let Err(error) = head_result {
            // The last line may end in the middle of a number.
            let complete = head.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
            return self.scan_lines(&mut &head[..complete]).and(Err(error));
        }
        if srt::has_srt_list(head) {
            self.wrong_kind = None;
            return self.scan_srt_lists(head.chain(text));
        }
        self.scan_lines(&mut head.chain(text))
    }

    fn scan_lines(&mut self, text: &mut impl BufRead) -> io::Result<()> {
        let mut line = Vec::new();
        let mut line_number = 0_u64;
        let mut is_continued = false;
        while text.by_ref().take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut line)? > 0 {
            let is_cut = line.len() == MAX_LINE_BYTES && !line.ends_with(b"\n");
            line_number += u64::from(!is_continued);

            // A user agent in another encoding must not invalidate the line.
            let decoded =
                std::str::from_utf8(&line).map_or_else(|_| String::from_utf8_lossy(&line), Cow::Borrowed);
            let parsed = match is_cut || is_continued {
                true => Err(SkipReason::TooLong),
                false => self.parser.parse_line(&decoded).map_err(SkipReason::Malformed),
            };
            match parsed {
                Ok(Some(sample)) => {
                    self.line_count += 1;
                    self.has_samples = true;
                    self.sink.add_sample(&sample);
                }
                Ok(None) => {}
                // A file of MediaMTX responses can start with any number of errors.
                Err(_) if !self.has_samples && srt::has_srt_list(&line) => {
                    return self.scan_srt_lists(line.as_slice().chain(text));
                }
                Err(_) if is_continued => {}
                Err(reason) => self.skip_line(reason, line_number, &decoded),
            }

            is_continued = is_cut;
            line.clear();
        }
        Ok(())
    }

    /// Counts a log line that cannot be parsed, and keeps the first one for each `reason` as an example.
    fn skip_line(&mut self, reason: SkipReason, line_number: u64, line: &str) {
        self.line_count += 1;
        let path = self.path;
        let parser = &self.parser;
        self.sink.skip_line(reason, || {
            let mut example = format!("example ({path}:{line_number}): `{}`", format_value(line.trim()));
            let names: Vec<String> =
                parser.column_names().take(LISTED_COLUMNS_MAX).map(format_value).collect();
            let is_about_columns = matches!(
                reason,
                SkipReason::Malformed(LogLineError::MissingColumn(_) | LogLineError::AmbiguousColumn(_))
            );
            if is_about_columns && !names.is_empty() {
                example += &format!("\n  columns: {}", format_list(&names, "and"));
            }
            Some(example)
        });
    }

    /// Reads concatenated MediaMTX API responses, each a list of SRT connections. Counts invalid responses as
    /// skipped.
    fn scan_srt_lists(&mut self, text: impl BufRead) -> io::Result<()> {
        srt::parse_srt_connections(text, |item| match item {
            SrtListItem::Sample(sample) => {
                self.line_count += 1;
                self.has_samples = true;
                self.sink.add_sample(&sample);
            }
            SrtListItem::Invalid(response) => self.sink.skip_line(SkipReason::InvalidResponse, || {
                Some(format!("example: `{}`", format_value(&String::from_utf8_lossy(response))))
            }),
            SrtListItem::Truncated => self.sink.skip_line(SkipReason::InvalidResponse, || None),
        })
    }
}

/// Returns the warning for a log whose contents caused `error` after `line_count` lines, or `None` for an I/O
/// error.
fn describe_damage(path: &str, error: &io::Error, line_count: usize) -> Option<String> {
    match error.kind() {
        ErrorKind::InvalidData => Some(format!("skipped `{path}`: {error}")),
        // These are the errors of the gzip decoder.
        ErrorKind::UnexpectedEof | ErrorKind::InvalidInput => Some(format!(
            "`{path}` is truncated or corrupt ({error}); skipped the rest of the file after {}",
            format_count(line_count, "line")
        )),
        _ => None,
    }
}

fn to_secs(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}

/// If a file that starts with `head` is JSON, but not one object per line, returns the text that follows its
/// path in a warning, with the command that converts it.
fn describe_json_document(head: &[u8]) -> Option<&'static str> {
    match head.trim_ascii_start() {
        [b'[', rest @ ..] if rest.trim_ascii_start().starts_with(b"{") => {
            Some("is a JSON array; pipe `jq -c '.[]' FILE` into `steerdns learn -`")
        }
        [b'{', b'\n' | b'\r', ..] => {
            Some("has JSON objects that span several lines; pipe `jq -c . FILE` into `steerdns learn -`")
        }
        _ => None,
    }
}
