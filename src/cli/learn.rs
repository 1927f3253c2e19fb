//! `steerdns learn`
#![allow(clippy::disallowed_methods)] // A shell: it reads logs and the clock.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use flate2::bufread::MultiGzDecoder;

use super::{Config, failed, print};
use crate::files::issue::show;
use crate::files::tables::rtt::{self, ROWS_MAX};
use crate::files::tables::rtt_log::{self, Sample};
use crate::files::text::duration;
use crate::files::text::words::{counted, listed, shown};
use crate::io::clock::since_1970;
use crate::io::load::{Loading, Located};
use crate::places::cluster::{ClusterId, Inventory};
use crate::steering::learn::samples::Samples;
use crate::steering::learn::{Account, Learnt, learn};

/// Turns access logs into a table of round-trip times, for the `rtt` of a policy. Each cluster's log has the time of each viewer's connection;
/// viewers who never sent one get the times of their neighbours.
#[derive(Debug, clap::Args)]
pub(super) struct Learn {
    /// Logs of `[unix time,]address,cluster,microseconds`, also .gz; `-` is standard input. `sin=FILE` is a log of the cluster sin, whose
    /// lines need not name it, or MediaMTX's list of SRT connections
    #[arg(required = true, value_name = "LOG")]
    logs: Vec<PathBuf>,
    /// Follow routes that have changed within this time before the newest line, e.g. 1h
    #[arg(long, value_name = "TIME", value_parser = recent)]
    recent: Option<Duration>,
    /// Write the table here, in place of the last one, instead of to standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    config: Config,
}

/// The `rtt_margin` that a learnt table wants.
const MARGIN: Duration = Duration::from_millis(5);
/// A line may be so much later than this machine's clock.
const AHEAD: Duration = Duration::from_secs(3600);
/// The longest line of a log.
const LINE_MAX: u64 = 64 << 10;
/// How a compressed file begins.
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// How text begins that a Windows program saved in 16 bits a character.
const UTF_16: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

fn recent(text: &str) -> Result<Duration, String> {
    let known = duration::parse(text).filter(|length| (60..=86_400).contains(&length.as_secs()));
    known.ok_or_else(|| "write a time from `1m` to `24h`, e.g. `1h`".into())
}

impl Learn {
    pub(super) fn run(self) -> ExitCode {
        match self.learnt() {
            Ok((table, account)) => {
                eprint!("{account}");
                match &self.output {
                    None => print(table),
                    Some(path) => match replace(path, &table) {
                        Ok(()) => ExitCode::SUCCESS,
                        Err(error) => failed(format_args!("`{}` cannot be written: {error}", path.display())),
                    },
                }
            }
            Err(what) => failed(what),
        }
    }

    /// The table as text, and what to say of it.
    fn learnt(&self) -> Result<(String, String), String> {
        let located = Loading::of(&self.config.file()).located();
        let Located { inventory, places, policies } =
            located.map_err(|issues| show::issues(&issues, show::Format::Full))?;
        let mut reader = Reader::new(&inventory, self.recent.unwrap_or_default());
        for log in &self.logs {
            reader.log(log).map_err(|what| format!("`{}`: {what}", shown(&log.to_string_lossy())))?;
        }
        let Reader { mut samples, lines, .. } = reader;
        samples.settle();
        let Learnt { rows, account } = learn(&samples, &places, &inventory, ROWS_MAX);
        let mut told = lines.told(&samples);
        if account.networks == 0 {
            return Err(format!("{told}no network could be learnt from: {}", told_of(&account, &inventory)));
        }
        told += &told_of(&account, &inventory);
        told += &format!("{} of a table\n", counted(rows.len(), "row"));
        if !policies.iter().any(|policy| policy.clusters.len() > 1 && policy.rtt_margin <= MARGIN) {
            told += "a policy with this table wants `rtt_margin = \"5ms\"`: the default, 20 ms, is for tables that are thin\n";
        }
        let keys: Vec<&str> = inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
        let until = samples.newest().map_or_else(since_1970, |newest| Duration::from_secs(newest.into()));
        Ok((rtt::write(&rows, &keys, Some(until)), told))
    }
}

/// What became of the networks, a line each.
fn told_of(account: &Account, inventory: &Inventory) -> String {
    let Account { networks, unplaced, elsewhere, proxied, countries, risen, left_out } = account;
    let mut told = format!("{} of {countries} countries\n", counted(*networks, "network"));
    let mut also = |count: usize, what: &str| {
        if count > 0 {
            told += &format!("{} {what}\n", counted(count, "network"));
        }
    };
    also(*unplaced, "left out, since no GeoIP source places them: a city database knows more");
    also(
        *elsewhere,
        "left out, since their times are shorter than light takes from where GeoIP sources say they are",
    );
    if !proxied.is_empty() {
        let keys: Vec<&str> = proxied.iter().map(|id| &*inventory.cluster(*id).key).collect();
        told += &format!(
            "left out the times of {}: most are shorter than light takes, so they are those of a proxy\n",
            listed(&keys, "and")
        );
    }
    if *risen > 0 {
        told += &format!("{} longer now than usual\n", counted(*risen, "route"));
    }
    if *left_out > 0 {
        told += &format!(
            "{} left out, of the carriers with the fewest networks: a table has at most {ROWS_MAX}\n",
            counted(*left_out, "row")
        );
    }
    told
}

/// Writes a file whole or not at all.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut fresh = path.to_owned().into_os_string();
    fresh.push(".new");
    fs::write(&fresh, text)
        .and_then(|()| File::open(&fresh)?.sync_all())
        .and_then(|()| fs::rename(&fresh, path))
}

/// Counts of lines.
#[derive(Debug, Default)]
struct Lines {
    read: u64,
    /// Those without a time, such as HTTP/3's.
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

    fn told(&self, samples: &Samples) -> String {
        let Lines { read, timeless, ahead, wrong, first } = self;
        let mut told = format!("{read} lines\n");
        let mut also = |count: u64, what: &str| {
            if count > 0 {
                told += &format!("{count} of them left out: {what}\n");
            }
        };
        also(*wrong, first);
        also(*timeless, "they have no round-trip time, as those of HTTP/3");
        also(*ahead, "they are later than this machine's clock");
        if samples.one_of() > 1 {
            told +=
                &format!("there are more networks than fit into memory: 1 of {} counts\n", samples.one_of());
        }
        told
    }
}

/// Reads logs.
struct Reader<'i> {
    clusters: HashMap<&'i str, ClusterId>,
    samples: Samples,
    lines: Lines,
    /// Seconds since 1970, and a little more.
    now: u32,
}

impl<'i> Reader<'i> {
    fn new(inventory: &'i Inventory, recent: Duration) -> Reader<'i> {
        let clusters = (0..).map(ClusterId).zip(&inventory.clusters).map(|(id, cluster)| (&*cluster.key, id));
        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        let now = seconds(since_1970() + AHEAD);
        Reader {
            clusters: clusters.collect(),
            samples: Samples::new(seconds(recent)),
            lines: Lines::default(),
            now,
        }
    }

    /// Reads a log: `FILE`, or `CLUSTER=FILE`.
    fn log(&mut self, log: &Path) -> Result<(), String> {
        let named = log.to_str().and_then(|log| log.split_once('='));
        let own = named.and_then(|(key, path)| Some((*self.clusters.get(key)?, Path::new(path))));
        let (of, path) = own.map_or((None, log), |(id, path)| (Some(id), path));
        let file: Box<dyn Read> = match path.as_os_str().as_encoded_bytes() {
            b"-" => Box::new(io::stdin()),
            _ => Box::new(File::open(path).map_err(|error| error.to_string())?),
        };
        let mut plain = BufReader::with_capacity(1 << 16, file);
        let is_gzip = plain.fill_buf().map_err(|error| error.to_string())?.starts_with(&GZIP);
        let read = match is_gzip {
            true => self.text(&mut BufReader::with_capacity(1 << 16, MultiGzDecoder::new(plain)), of),
            false => self.text(&mut plain, of),
        };
        read.map_err(|error| error.to_string())
    }

    fn text(&mut self, text: &mut impl BufRead, of: Option<ClusterId>) -> io::Result<()> {
        let start = text.fill_buf()?;
        if UTF_16.iter().any(|mark| start.starts_with(mark)) {
            return Err(io::Error::other("it is UTF-16, as Windows programs save text: save it as UTF-8"));
        }
        if start.trim_ascii_start().first() == Some(&b'{') {
            let mut whole = String::new();
            text.read_to_string(&mut whole)?;
            for sample in rtt_log::connections(&whole).map_err(io::Error::other)? {
                self.take(&sample, of);
            }
            return Ok(());
        }
        let mut line = Vec::new();
        while text.by_ref().take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
            let words = line.trim_ascii().strip_prefix(b"\xef\xbb\xbf").unwrap_or(line.trim_ascii());
            if !words.is_empty() && !words.starts_with(b"#") {
                match std::str::from_utf8(words).ok().and_then(rtt_log::line) {
                    Some(sample) => self.take(&sample, of),
                    None => {
                        self.lines.read += 1;
                        self.lines.wrong(|| {
                            let words = String::from_utf8_lossy(words);
                            format!("`{}` is not like `1767571200,203.0.113.7,sin,12500`", shown(&words))
                        });
                    }
                }
            }
            line.clear();
        }
        Ok(())
    }

    /// Takes a sample. `of` is the cluster of the log, for lines that name none.
    fn take(&mut self, sample: &Sample<'_>, of: Option<ClusterId>) {
        self.lines.read += 1;
        let cluster = match sample.cluster {
            None => of,
            Some(key) => {
                self.clusters.get(key).or_else(|| self.clusters.get(&*key.to_ascii_lowercase())).copied()
            }
        };
        let Some(cluster) = cluster else {
            return self.lines.wrong(|| match sample.cluster {
                Some(key) => format!("no cluster is called `{}`", shown(key)),
                None => {
                    "they name no cluster: write e.g. `sin=access.log` for a log of the cluster `sin`".into()
                }
            });
        };
        match sample.micros {
            None => self.lines.timeless += 1,
            Some(_) if sample.at.is_some_and(|at| at > self.now) => self.lines.ahead += 1,
            Some(micros) => self.samples.add(sample.address, cluster, micros, sample.at),
        }
    }
}
