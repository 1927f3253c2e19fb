//! Reads the logs that `steerdns learn` is given.
#![allow(clippy::disallowed_methods)] // A shell: it reads files and the clock.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use flate2::bufread::MultiGzDecoder;

use crate::files::tables::rtt_log::{self, RttLogSample};
use crate::files::text::archives::ArchiveFormat;
use crate::files::text::wording::{format_count, format_value};
use crate::io::clock::unix_now;
use crate::places::cluster::{ClusterId, Inventory};
use crate::steering::learn::samples::SampleCollector;

/// A line may be so much later than this machine's clock.
const AHEAD: Duration = Duration::from_secs(3600);
/// The longest line of a log.
const LINE_MAX: u64 = 64 << 10;
/// The byte order mark of UTF-8.
const BOM: &[u8] = b"\xef\xbb\xbf";
/// How text begins that a Windows program saved in 16 bits a character.
const UTF_16: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

/// Counts of lines.
#[derive(Debug, Default)]
struct Lines {
    read: u64,
    /// Those without a round-trip time, such as HTTP/3's.
    timeless: u64,
    /// Those that are later than this machine's clock.
    ahead: u64,
    wrong: u64,
    /// Why the first wrong one is wrong.
    first: String,
}

impl Lines {
    fn wrong(&mut self, why: impl FnOnce() -> String) {
        if self.wrong == 0 {
            self.first = why();
        }
        self.wrong += 1;
    }

    fn told(&self) -> String {
        let Lines { read, timeless, ahead, wrong, first } = self;
        let mut told = format!("{}\n", format_count(*read as usize, "line"));
        let mut also = |count: u64, what: &str| {
            if count > 0 {
                told += &format!("{count} of them left out: {what}\n");
            }
        };
        also(*wrong, first);
        also(*timeless, "they have no round-trip time, as those of HTTP/3");
        also(*ahead, "they are later than this machine's clock");
        told
    }
}

/// Reads logs.
pub(super) struct Reader<'i> {
    clusters: HashMap<&'i str, ClusterId>,
    samples: SampleCollector,
    lines: Lines,
    /// The latest time that a line may have, in seconds since 1970.
    latest: u32,
    /// When the newest log was written, since 1970.
    written: Duration,
}

impl<'i> Reader<'i> {
    pub(super) fn new(inventory: &'i Inventory, recent: Duration) -> Reader<'i> {
        let clusters = (0..).map(ClusterId).zip(&inventory.clusters).map(|(id, cluster)| (&*cluster.key, id));
        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        let latest = seconds(unix_now() + AHEAD);
        Reader {
            clusters: clusters.collect(),
            samples: SampleCollector::new(seconds(recent)),
            lines: Lines::default(),
            latest,
            written: Duration::ZERO,
        }
    }

    /// Reads a log: `FILE`, or `CLUSTER=FILE`.
    pub(super) fn log(&mut self, log: &Path) -> Result<(), String> {
        let named = log.to_str().and_then(|log| log.split_once('='));
        let own = named.and_then(|(key, path)| Some((*self.clusters.get(key)?, Path::new(path))));
        let (of, path) = own.map_or((None, log), |(id, path)| (Some(id), path));
        let (file, written): (Box<dyn Read>, _) = match path.as_os_str().as_encoded_bytes() {
            b"-" => (Box::new(io::stdin()), None),
            _ => {
                let file = File::open(path).map_err(|error| error.to_string())?;
                let written = file.metadata().and_then(|about| about.modified()).ok();
                (Box::new(file), written.and_then(|written| written.duration_since(UNIX_EPOCH).ok()))
            }
        };
        self.written = self.written.max(written.unwrap_or_else(unix_now));
        let mut plain = BufReader::with_capacity(1 << 16, file);
        let is_gzip = ArchiveFormat::detect(plain.fill_buf().map_err(|error| error.to_string())?)
            == Some(ArchiveFormat::Gzip);
        let read = match is_gzip {
            true => self.text(&mut BufReader::with_capacity(1 << 16, MultiGzDecoder::new(plain)), of),
            false => self.text(&mut plain, of),
        };
        read.map_err(|error| error.to_string())
    }

    /// The samples, the time of the newest one since 1970, and what to say of the lines. Where no line has a time, the hour in which the newest
    /// log was written stands for it.
    pub(super) fn end(self) -> (SampleCollector, Duration, String) {
        let until = self.samples.newest_timestamp().map_or(self.written.as_secs() / 3600 * 3600, u64::from);
        (self.samples, Duration::from_secs(until), self.lines.told())
    }

    fn text(&mut self, text: &mut impl BufRead, of: Option<ClusterId>) -> io::Result<()> {
        let start = text.fill_buf()?;
        if UTF_16.iter().any(|mark| start.starts_with(mark)) {
            return Err(io::Error::other("it is UTF-16, as Windows programs save text: save it as UTF-8"));
        }
        if let Some(packing) = ArchiveFormat::detect(start) {
            let command = packing.extract_command();
            return Err(io::Error::other(format!(
                "it is packed: pipe `{command} FILE` into `steerdns learn -`"
            )));
        }
        if start.starts_with(BOM) {
            text.consume(BOM.len());
        }
        if text.fill_buf()?.trim_ascii_start().starts_with(b"{") {
            return rtt_log::parse_srt_connections(text, |sample| self.take(&sample, of))
                .map_err(io::Error::other);
        }
        let mut line = Vec::new();
        while text.by_ref().take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
            let words = line.trim_ascii();
            if !words.is_empty() && !words.starts_with(b"#") {
                match std::str::from_utf8(words).ok().and_then(rtt_log::parse_log_line) {
                    Some(sample) => self.take(&sample, of),
                    None => {
                        self.lines.read += 1;
                        self.lines.wrong(|| {
                            let words = String::from_utf8_lossy(words);
                            format!(
                                "`{}` is not like `1767571200,203.0.113.7,sin,12500`",
                                format_value(&words)
                            )
                        });
                    }
                }
            }
            line.clear();
        }
        Ok(())
    }

    /// Takes a sample. `of` is the cluster of the log, for lines that name none.
    fn take(&mut self, sample: &RttLogSample<'_>, of: Option<ClusterId>) {
        self.lines.read += 1;
        let cluster = match sample.cluster {
            None => of,
            Some(key) => {
                self.clusters.get(key).or_else(|| self.clusters.get(&*key.to_ascii_lowercase())).copied()
            }
        };
        let Some(cluster) = cluster else {
            return self.lines.wrong(|| match sample.cluster {
                Some(key) => format!("no cluster is called `{}`", format_value(key)),
                None => {
                    "they name no cluster: write e.g. `sin=access.log` for a log of the cluster `sin`".into()
                }
            });
        };
        match sample.rtt_micros {
            None => self.lines.timeless += 1,
            Some(_) if sample.unix_time.is_some_and(|at| at > self.latest) => self.lines.ahead += 1,
            Some(micros) => self.samples.add_sample(sample.address, cluster, micros, sample.unix_time),
        }
    }
}
