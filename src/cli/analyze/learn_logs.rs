//! Reads the access logs for `steerdns learn`.
#![allow(clippy::disallowed_methods)] // I/O layer: reads files and the clock.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use flate2::bufread::MultiGzDecoder;

use steerdns_config::tables::rtt_log::{self, RttLogSample};
use steerdns_config::text::archives::ArchiveFormat;
use steerdns_config::text::wording::{format_count, format_value};
use steerdns_core::steering::learn::samples::SampleCollector;
use steerdns_core::topology::cluster::{ClusterId, Inventory};
use steerdns_io::clock::unix_now;

/// How far a line's timestamp may be ahead of the system clock.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);
/// The maximum length of a log line.
const MAX_LINE_BYTES: u64 = 64 << 10;
/// The UTF-8 byte order mark.
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
/// The UTF-16 byte order marks, which start text saved by some Windows programs.
const UTF16_BOMS: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

/// Counts of log lines read and skipped.
#[derive(Debug, Default)]
struct LogLineCounts {
    total: u64,
    /// Lines without a round-trip time, such as those for HTTP/3.
    without_rtt: u64,
    /// Lines with a timestamp in the future.
    in_future: u64,
    invalid: u64,
    /// The error for the first invalid line.
    first_error: String,
}

impl LogLineCounts {
    /// Counts an invalid line. Calls `describe` only for the first one.
    fn count_invalid(&mut self, describe: impl FnOnce() -> String) {
        if self.invalid == 0 {
            self.first_error = describe();
        }
        self.invalid += 1;
    }

    /// Formats the total line count, then one line for each reason why log lines were skipped.
    fn format_summary(&self) -> String {
        let LogLineCounts { total, without_rtt, in_future, invalid, first_error } = self;
        let mut summary = format!("read {}\n", format_count(*total as usize, "line"));
        let mut add_line = |count: u64, reason: &str| {
            if count > 0 {
                summary += &format!("skipped {} {reason}\n", format_count(count as usize, "line"));
            }
        };
        add_line(*invalid, &format!("with errors (first error: {first_error})"));
        add_line(*without_rtt, "without an RTT (this is normal for HTTP/3 requests)");
        add_line(*in_future, "with a timestamp in the future");
        summary
    }
}

/// Collects RTT samples from access logs.
pub(crate) struct AccessLogReader<'i> {
    clusters: HashMap<&'i str, ClusterId>,
    samples: SampleCollector,
    lines: LogLineCounts,
    /// The latest acceptable timestamp, in Unix seconds.
    max_timestamp: u32,
    /// The modification time of the newest log, as Unix time.
    newest_mtime: Duration,
}

impl<'i> AccessLogReader<'i> {
    /// Creates a reader that collects round-trip time samples from the access logs of the configured clusters
    /// in `inventory`. `recent` is the period at the end of the logs in which to look for unusually slow
    /// routes. Reads the clock once, to detect timestamps in the future.
    pub(crate) fn new(inventory: &'i Inventory, recent: Duration) -> AccessLogReader<'i> {
        let clusters = (0..).map(ClusterId).zip(&inventory.clusters).map(|(id, cluster)| (&*cluster.key, id));
        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        let max_timestamp = seconds(unix_now() + MAX_CLOCK_SKEW);
        AccessLogReader {
            clusters: clusters.collect(),
            samples: SampleCollector::new(seconds(recent)),
            lines: LogLineCounts::default(),
            max_timestamp,
            newest_mtime: Duration::ZERO,
        }
    }

    /// Reads the round-trip time samples from one access log, given as `FILE` or `CLUSTER=FILE`. `CLUSTER`
    /// applies to the samples that name no cluster.
    pub(crate) fn read_log(&mut self, log: &Path) -> Result<(), String> {
        let named = log.to_str().and_then(|log| log.split_once('='));
        let with_cluster = named.and_then(|(key, path)| Some((*self.clusters.get(key)?, Path::new(path))));
        let (default_cluster, path) = with_cluster.map_or((None, log), |(id, path)| (Some(id), path));
        let (file, modified): (Box<dyn Read>, _) = match path.as_os_str().as_encoded_bytes() {
            b"-" => (Box::new(io::stdin()), None),
            _ => {
                let file = File::open(path).map_err(|error| error.to_string())?;
                let modified = file.metadata().and_then(|metadata| metadata.modified()).ok();
                (Box::new(file), modified.and_then(|modified| modified.duration_since(UNIX_EPOCH).ok()))
            }
        };
        self.newest_mtime = self.newest_mtime.max(modified.unwrap_or_else(unix_now));
        let mut reader = BufReader::with_capacity(1 << 16, file);
        let is_gzip = ArchiveFormat::detect(reader.fill_buf().map_err(|error| error.to_string())?)
            == Some(ArchiveFormat::Gzip);
        let read = match is_gzip {
            true => self.parse_log(
                &mut BufReader::with_capacity(1 << 16, MultiGzDecoder::new(reader)),
                default_cluster,
            ),
            false => self.parse_log(&mut reader, default_cluster),
        };
        read.map_err(|error| error.to_string())
    }

    /// Returns the RTT samples from the access logs, the Unix time of the newest one, and a summary of the
    /// lines read and skipped. If no line has a timestamp, the time is the hour in which the newest log was
    /// modified.
    pub(crate) fn finish(self) -> (SampleCollector, Duration, String) {
        let until =
            self.samples.newest_timestamp().map_or(self.newest_mtime.as_secs() / 3600 * 3600, u64::from);
        (self.samples, Duration::from_secs(until), self.lines.format_summary())
    }

    /// Parses an uncompressed log, either CSV lines or a JSON connection list. `default_cluster` applies to
    /// samples that name no cluster.
    fn parse_log(&mut self, text: &mut impl BufRead, default_cluster: Option<ClusterId>) -> io::Result<()> {
        let start = text.fill_buf()?;
        if UTF16_BOMS.iter().any(|mark| start.starts_with(mark)) {
            return Err(io::Error::other("the file is encoded as UTF-16; convert it to UTF-8"));
        }
        if let Some(compression) = ArchiveFormat::detect(start) {
            let command = compression.extract_command();
            return Err(io::Error::other(format!(
                "the file is compressed or archived; pipe `{command} FILE` into `steerdns learn -`"
            )));
        }
        if start.starts_with(UTF8_BOM) {
            text.consume(UTF8_BOM.len());
        }
        if text.fill_buf()?.trim_ascii_start().starts_with(b"{") {
            return rtt_log::parse_srt_connections(text, |sample| self.add_sample(&sample, default_cluster))
                .map_err(io::Error::other);
        }
        let mut line = Vec::new();
        while text.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? > 0 {
            let trimmed = line.trim_ascii();
            if !trimmed.is_empty() && !trimmed.starts_with(b"#") {
                match std::str::from_utf8(trimmed).ok().and_then(rtt_log::parse_log_line) {
                    Some(sample) => self.add_sample(&sample, default_cluster),
                    None => {
                        self.lines.total += 1;
                        self.lines.count_invalid(|| {
                            let trimmed = String::from_utf8_lossy(trimmed);
                            format!(
                                "expected a line such as `1767571200,203.0.113.7,sin,12500`, found `{}`",
                                format_value(&trimmed)
                            )
                        });
                    }
                }
            }
            line.clear();
        }
        Ok(())
    }

    /// Adds one round-trip time sample from an access log, or counts why it is skipped. `default_cluster`
    /// applies if the sample names no cluster.
    fn add_sample(&mut self, sample: &RttLogSample<'_>, default_cluster: Option<ClusterId>) {
        self.lines.total += 1;
        let cluster = match sample.cluster {
            None => default_cluster,
            Some(key) => {
                self.clusters.get(key).or_else(|| self.clusters.get(&*key.to_ascii_lowercase())).copied()
            }
        };
        let Some(cluster) = cluster else {
            return self.lines.count_invalid(|| match sample.cluster {
                Some(key) => format!("unknown cluster `{}`", format_value(key)),
                None => "missing cluster name; pass the log as `CLUSTER=FILE`, as in `sin=access.log`".into(),
            });
        };
        match sample.rtt_micros {
            None => self.lines.without_rtt += 1,
            Some(_) if sample.unix_time.is_some_and(|time| time > self.max_timestamp) => {
                self.lines.in_future += 1
            }
            Some(micros) => self.samples.add_sample(sample.address, cluster, micros, sample.unix_time),
        }
    }
}
