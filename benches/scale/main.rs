//! Measures large worlds of growing size: seconds and memory of a load, seconds of a reload that changes one small zone, the processor time
//! of an explanation, nanoseconds of an answer, and how long after a verdict the last outdated answer leaves.
//!
//! ```text
//! cargo bench --bench scale                 every kind, as a table in Markdown
//! cargo bench --bench scale -- services     those whose label holds the word
//! cargo bench --bench scale -- --renew      writes the table into docs/performance.md, and the plot, docs/scale.svg
//! cargo bench --bench scale -- --write DIR platform 10     writes that world's files: to try commands on
//! ```
//!
//! Writes each world to a directory, and loads it in its own process. Uses the embedded country table, since the cost of a City
//! database is the same for all worlds (`cargo bench --bench load`). Linux.
#![allow(clippy::disallowed_methods, reason = "a bench has a clock and a disk of its own")]
#![allow(unsafe_code, reason = "memory is given back to the system before it is counted, as the server does")]

mod plot;
mod worlds;

use std::env;
use std::fs;
use std::hint::black_box;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use steerdns::health::scheduler::HealthReport;
use steerdns::health::state_machine::VerdictTracker;
use steerdns::health::target_status::TargetVerdict;
use steerdns::health::verdict::Verdict;
use steerdns::io::load::geo_data::ActiveGeoSources;
use steerdns::io::load::map_cache::MapCache;
use steerdns::io::load::{ConfigLoader, LoadTimings, LoadedConfig};
use steerdns::serving::answer::respond::respond;
use steerdns::serving::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns::serving::plan::Plan;
use steerdns::serving::plan::input::RrlConfig;
use steerdns::serving::publisher::{Publisher, PublisherEvent};
use steerdns::serving::snapshot::{Snapshot, SnapshotCell};

use plot::{Line, Point};
use worlds::{AXES, Axis, QUESTIONS, Sizes};

/// Marks the inner run.
const INNER: &str = "--of-world";
/// How many times all questions are asked; the median counts.
const PASSES: usize = 9;
/// How many reloads are timed; the median counts.
const RELOADS: usize = 3;
/// The number of verdicts that are timed.
const VERDICTS: usize = 200;
/// The number of queries that the engine answers from one Snapshot.
const BATCH: usize = 32;
const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(91, 198, 174, 53));
const PAGE: &str = "docs/performance.md";
const PICTURE: &str = "docs/scale.svg";
const MARKS: [&str; 2] = ["<!-- scale -->\n", "<!-- /scale -->\n"];

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match args.as_slice() {
        [INNER, label, size, directory] => {
            run(label, size, Path::new(directory));
            Ok(())
        }
        ["--renew"] => renew(),
        ["--write", directory, word, size] => write(Path::new(directory), word, size),
        words => measured(words).map(|(table, _)| print!("{table}")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("scale: {why}");
            ExitCode::FAILURE
        }
    }
}

/// Writes the files of the first world whose label contains the word.
fn write(directory: &Path, word: &str, size: &str) -> io::Result<()> {
    let found = AXES.iter().find(|(_, label, _)| label.contains(word)).zip(size.parse().ok());
    let ((axis, ..), size) = found.ok_or_else(|| io::Error::other(format!("no world `{word}` of {size}")))?;
    Sizes::of(*axis, size).write(directory)
}

/// Updates the table and the plot in the documentation.
fn renew() -> io::Result<()> {
    let (table, lines) = measured(&[])?;
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join(PAGE))?;
    let parts =
        page.split_once(MARKS[0]).and_then(|(before, rest)| Some((before, rest.split_once(MARKS[1])?.1)));
    let (before, after) =
        parts.ok_or_else(|| io::Error::other(format!("{PAGE} has no marks for the table")))?;
    fs::write(root.join(PAGE), [before, MARKS[0], &table, MARKS[1], after].concat())?;
    fs::write(root.join(PICTURE), plot::svg(&lines))
}

/// Measures all kinds whose labels contain all of these words; returns a table, and lines for the plot.
fn measured(words: &[&str]) -> io::Result<(String, Vec<Line>)> {
    let mut table = String::from(
        "| | | load, s | one zone changed, s | resident, MB | explanation, ms | ns per answer | verdict to the last old answer, ms: \
         median, worst |\n| --- | --- | --- | --- | --- | --- | --- | --- |\n",
    );
    let mut lines = Vec::new();
    for (_, label, sizes) in AXES.iter().filter(|(_, label, _)| words.iter().all(|word| label.contains(word)))
    {
        let mut points = Vec::new();
        for size in *sizes {
            let [load, reload, mb, explained, ns, median, worst] = measure(label, *size)?;
            let row = format!(
                "| {label} | {size} | {load:.3} | {reload:.3} | {mb:.0} | {explained:.1} | {ns:.0} | {median:.2}, {worst:.2} |\n"
            );
            eprint!("{row}");
            table.push_str(&row);
            let share = *size as f64 / *sizes.last().expect("each has some") as f64;
            points.push(Point { share, values: [load, mb, ns] });
        }
        lines.push(Line { label: (*label).into(), points });
    }
    Ok((table, lines))
}

/// Measures one world in its own process.
fn measure(label: &str, size: usize) -> io::Result<[f64; 7]> {
    let directory = tempfile::tempdir()?;
    Sizes::of(axis(label), size).write(directory.path())?;
    let run = Command::new(env::current_exe()?)
        .args([INNER, label, &size.to_string()])
        .arg(directory.path())
        // As in the server: large allocations come from the system directly.
        .env("GLIBC_TUNABLES", "glibc.malloc.mmap_threshold=1048576:glibc.malloc.trim_threshold=1048576")
        .output()?;
    let text = String::from_utf8_lossy(&run.stdout);
    let numbers: Vec<f64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let told = || io::Error::other(format!("{label} {size}: {}", String::from_utf8_lossy(&run.stderr)));
    numbers.try_into().map_err(|_| told())
}

fn axis(label: &str) -> Axis {
    let (axis, ..) = AXES.into_iter().find(|(_, known, _)| *known == label).expect("a label of ours");
    axis
}

/// Loads a world and prints its figures.
fn run(label: &str, size: &str, directory: &Path) {
    let size = size.parse().expect("a number of ours");
    let (axis, sizes) = (axis(label), Sizes::of(axis(label), size));
    let life = Arc::<MapCache>::default();
    let (LoadedConfig { mut plan, geo_data: geography, .. }, load) = loaded(directory, &life);
    let sources = ActiveGeoSources::new(geography);
    // SAFETY: it has no precondition, and changes nothing that is in use.
    unsafe { libc::malloc_trim(0) };
    let mb = resident_mb();
    let explained = ms_of_an_explanation(&sources);
    let reload = s_with_one_zone_changed(directory, &life);
    // Counts towards rate limits like a real server, but never reaches them.
    plan.settings.rrl = Some(RrlConfig::new(u32::MAX, 2, 24, 56, vec![]));
    let plan = Arc::new(plan);
    let questions = sizes.questions(axis);
    let ns = ns_per_answer(&Snapshot::all_up(Arc::clone(&plan)), &questions);
    let [median, worst] = ms_to_the_last_old_answer(plan, questions);
    println!("{load} {reload} {mb} {explained} {ns} {median} {worst}");
}

/// Loads the files, and gives the seconds that it took. Keeps what a server keeps.
fn loaded(directory: &Path, life: &Arc<MapCache>) -> (LoadedConfig, f64) {
    let loaded =
        ConfigLoader { map_cache: Some(life), ..ConfigLoader::new(&directory.join("steerdns.toml")) }.load();
    let loaded = loaded.unwrap_or_else(|issues| panic!("{:#?}", &issues[..1]));
    let LoadTimings { reading, geo_data: geography, compiling } = loaded.timings;
    (loaded, (reading + geography + compiling).as_secs_f64())
}

/// The seconds of a reload after a change of one zone, a small one if there is any.
fn s_with_one_zone_changed(directory: &Path, life: &Arc<MapCache>) -> f64 {
    let zones =
        ["z0.example.net.zone", "live.example.com.zone"].map(|name| directory.join("zones").join(name));
    let zone = zones.into_iter().find(|zone| zone.exists()).expect("each world has the second one");
    let text = fs::read_to_string(&zone).expect("it was written just now");
    let reload = |n: usize| {
        fs::write(&zone, format!("{text}news A 192.0.2.{n}\n")).expect("it can be written again");
        loaded(directory, life).1
    };
    median((0..RELOADS).map(reload).collect())
}

/// The processor time in which the places of a client are found.
fn ms_of_an_explanation(sources: &ActiveGeoSources) -> f64 {
    let explain = |n: usize| {
        // A database may be read on two threads.
        let began = ns_by(libc::CLOCK_PROCESS_CPUTIME_ID);
        black_box(
            sources
                .lookup_vicinity(IpAddr::V4(Ipv4Addr::new(20 + n as u8, 1, 2, 3)))
                .expect("no file has changed"),
        );
        (ns_by(libc::CLOCK_PROCESS_CPUTIME_ID) - began) / 1e6
    };
    median((0..PASSES).map(explain).collect())
}

fn median(mut of: Vec<f64>) -> f64 {
    of.sort_by(f64::total_cmp);
    of[of.len() / 2]
}

/// This process's memory by the kernel's figures, in MB.
fn resident_mb() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)).and_then(|kib| kib.parse::<f64>().ok());
    kib.unwrap_or(0.0) * 1024.0 / 1e6
}

/// The time of an answer on an otherwise idle thread, without the time to write the query.
fn ns_per_answer(snapshot: &Snapshot, questions: &[Vec<u8>]) -> f64 {
    let mut asker = Asker::new(questions);
    let now = QueryTime { instant: Instant::now(), unix_secs: 1_800_000_000 };
    let mut median = |answers: bool| {
        let mut passes: Vec<f64> = (0..PASSES)
            .map(|_| {
                let began = cpu_ns();
                for _ in 0..QUESTIONS {
                    let len = asker.prepare();
                    if answers {
                        asker.answer(snapshot, now, len);
                    }
                }
                (cpu_ns() - began) / QUESTIONS as f64
            })
            .collect();
        passes.sort_by(f64::total_cmp);
        passes[PASSES / 2]
    };
    median(true) - median(false)
}

/// The CPU time of this thread.
fn cpu_ns() -> f64 {
    ns_by(libc::CLOCK_THREAD_CPUTIME_ID)
}

fn ns_by(clock: libc::clockid_t) -> f64 {
    // SAFETY: the place lives until the call returns.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(clock, &raw mut time);
        time
    };
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}

/// Asks questions in turn, in one buffer, like an answering thread.
struct Asker<'q> {
    questions: &'q [Vec<u8>],
    worker: Worker,
    next: usize,
    buf: Box<[u8; 1280]>,
}

impl<'q> Asker<'q> {
    fn new(questions: &'q [Vec<u8>]) -> Asker<'q> {
        Asker { questions, worker: Worker::new(1, 7), next: 0, buf: Box::new([0; 1280]) }
    }

    fn prepare(&mut self) -> usize {
        let question = &self.questions[self.next];
        self.next = (self.next + 1) % self.questions.len();
        self.buf[..question.len()].copy_from_slice(black_box(question));
        question.len()
    }

    fn answer(&mut self, snapshot: &Snapshot, now: QueryTime, len: usize) {
        let reply = respond(snapshot, &mut self.worker, now, &mut self.buf[..], len, PEER, Transport::Udp);
        assert!(
            matches!(reply, ReplyAction::Send(_, fact) if fact.rcode == 0),
            "every name that is asked for exists"
        );
    }
}

/// The time from the outcome that changes a verdict to the end of the last batch that used an older Snapshot: median and maximum.
fn ms_to_the_last_old_answer(plan: Arc<Plan>, questions: Vec<Vec<u8>>) -> [f64; 2] {
    let now = Instant::now();
    let mut publisher = Publisher::new_simulated(plan, |_| false, now);
    let targets: Vec<_> = publisher.health_table().target_ids().collect();
    let turn = |publisher: &mut Publisher, target, verdict| {
        let (aim, at) = (Arc::clone(&publisher.health_table().target(target).spec), Instant::now());
        let known = vec![(aim, TargetVerdict::from_tracker(VerdictTracker::from_verdict(verdict, at, None)))];
        publisher.handle_event(
            PublisherEvent::HealthReport(HealthReport { statuses: known, ..HealthReport::default() }),
            at,
        );
    };
    let live = Arc::new(SnapshotCell::new(publisher.publish(now).0.expect("the first one is new")));
    let reader = Reader::start(Arc::clone(&live), questions);
    // Keeps old Snapshots alive, since a new one could otherwise get the address of an old one.
    let mut graves = Vec::new();
    let mut took: Vec<f64> = (0..VERDICTS)
        .map(|n| {
            let target = targets[n * 7919 % targets.len()];
            let began = Instant::now();
            turn(&mut publisher, target, Verdict::Down);
            let snapshot = Arc::new(publisher.publish(began).0.expect("a verdict is another one"));
            let generation = Arc::as_ptr(&snapshot) as usize;
            graves.push(live.replace(snapshot));
            let ended = reader.last_before(generation);
            turn(&mut publisher, target, Verdict::Up);
            graves.push(live.replace(Arc::new(publisher.publish(Instant::now()).0.expect("it is up again"))));
            ended.saturating_duration_since(began).as_secs_f64() * 1e3
        })
        .collect();
    reader.end();
    took.sort_by(f64::total_cmp);
    [took[VERDICTS / 2], took[VERDICTS - 1]]
}

/// A thread that answers continuously.
struct Reader {
    /// Each change of Snapshot: which one, and when the last batch with another one ended.
    turned: mpsc::Receiver<(usize, Instant)>,
    stop: Arc<AtomicBool>,
    thread: thread::JoinHandle<()>,
}

impl Reader {
    fn start(live: Arc<SnapshotCell>, questions: Vec<Vec<u8>>) -> Reader {
        let (turn, turned) = mpsc::channel();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let mut asker = Asker::new(&questions);
            let (mut last, mut ended) = (0, Instant::now());
            while !stopped.load(Ordering::Relaxed) {
                let snapshot = live.load();
                let now = QueryTime { instant: Instant::now(), unix_secs: 1_800_000_000 };
                let generation = Arc::as_ptr(&snapshot) as usize;
                if std::mem::replace(&mut last, generation) != generation {
                    let _ = turn.send((generation, ended));
                }
                for _ in 0..BATCH {
                    let len = asker.prepare();
                    asker.answer(&snapshot, now, len);
                }
                ended = Instant::now();
            }
        });
        Reader { turned, stop, thread }
    }

    /// When the last batch ended that used an earlier Snapshot than this one.
    fn last_before(&self, generation: usize) -> Instant {
        let mut turns = self.turned.iter();
        turns.find(|turn| turn.0 == generation).expect("the thread goes on").1
    }

    fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("it ends in order");
    }
}
