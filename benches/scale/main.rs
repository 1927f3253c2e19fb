//! Benchmarks configurations of increasing size: load time and memory, reload time after one small zone
//! changes, CPU time of an explanation, time per response, and the delay from a health status change to the
//! last stale response.
//!
//! ```text
//! cargo bench --bench scale                 all configurations, as a Markdown table
//! cargo bench --bench scale -- services     those whose label contains "services"
//! cargo bench --bench scale -- --write DIR platform 10     writes that configuration, to try commands on
//! ```
//!
//! Each configuration is written to a directory and loaded in its own process. Uses the built-in country
//! table, because a City database costs the same for all of them (see `cargo bench --bench load`). Linux
//! only. Responses take longer in large configurations because the data does not fit in the CPU caches.
//!
//! To time reloads with all crates optimized for speed, run
//! `CARGO_PROFILE_RELEASE_OPT_LEVEL=3 cargo bench --profile release --bench scale -- platform`.
#![allow(unsafe_code, reason = "returns free memory to the OS before measuring, as the server does")]

mod configs;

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

use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{QueryTime, ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::input::RrlConfig;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::health::scheduler::HealthReport;
use steerdns_core::health::state_machine::VerdictTracker;
use steerdns_core::health::target_status::TargetVerdict;
use steerdns_core::health::verdict::Verdict;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::map_cache::MapCache;
use steerdns_io::load::{ConfigLoader, LoadTimings, LoadedConfig};

use configs::{AXES, ConfigSizes, QUERY_COUNT, ScaleAxis};

/// The flag that selects the child process, which measures one configuration.
const CHILD_FLAG: &str = "--of-config";
/// The number of passes over all queries. The median is reported.
const PASSES: usize = 9;
/// The number of timed reloads. The median is reported.
const RELOADS: usize = 3;
/// The number of timed health status changes.
const VERDICT_CHANGES: usize = 200;
/// The number of queries that the engine answers from one snapshot.
const BATCH_SIZE: usize = 32;
const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(91, 198, 174, 53));

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args.as_slice() {
        [CHILD_FLAG, label, size, directory] => {
            measure_config(label, size, Path::new(directory));
            Ok(())
        }
        ["--write", directory, filter, size] => write_config(Path::new(directory), filter, size),
        filters => measure_axes(filters).map(|table| print!("{table}")),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("scale: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// Writes the configuration of the given size for the first axis whose label contains `filter`.
fn write_config(directory: &Path, filter: &str, size: &str) -> io::Result<()> {
    let found = AXES.iter().find(|(_, label, _)| label.contains(filter)).zip(size.parse().ok());
    let ((axis, ..), size) = found
        .ok_or_else(|| io::Error::other(format!("no configuration matches `{filter}` with size {size}")))?;
    ConfigSizes::new(*axis, size).write_config(directory)
}

/// Measures every axis whose label contains all `filters`. Returns a Markdown table.
fn measure_axes(filters: &[&str]) -> io::Result<String> {
    let mut table = String::from(
        "| | | load, s | reload of one zone, s | resident, MB | explain, ms | ns per response | status change to last stale \
         response, ms: median, max |\n| --- | --- | --- | --- | --- | --- | --- | --- |\n",
    );
    for (_, label, sizes) in
        AXES.iter().filter(|(_, label, _)| filters.iter().all(|filter| label.contains(filter)))
    {
        for size in *sizes {
            let [load, reload, mb, explain_ms, ns, median, worst] = measure_in_child(label, *size)?;
            let row = format!(
                "| {label} | {size} | {load:.3} | {reload:.3} | {mb:.0} | {explain_ms:.1} | {ns:.0} | {median:.2}, {worst:.2} |\n"
            );
            eprint!("{row}");
            table.push_str(&row);
        }
    }
    Ok(table)
}

/// Measures one configuration in a child process. Returns the seven figures of its table row.
fn measure_in_child(label: &str, size: usize) -> io::Result<[f64; 7]> {
    let directory = tempfile::tempdir()?;
    ConfigSizes::new(find_axis(label), size).write_config(directory.path())?;
    let output = Command::new(env::current_exe()?)
        .args([CHILD_FLAG, label, &size.to_string()])
        .arg(directory.path())
        // As in the server, large allocations go directly to the operating system.
        .env("GLIBC_TUNABLES", "glibc.malloc.mmap_threshold=1048576:glibc.malloc.trim_threshold=1048576")
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let numbers: Vec<f64> = text.split_whitespace().filter_map(|field| field.parse().ok()).collect();
    let child_error =
        || io::Error::other(format!("{label} {size}: {}", String::from_utf8_lossy(&output.stderr)));
    numbers.try_into().map_err(|_| child_error())
}

fn find_axis(label: &str) -> ScaleAxis {
    let (axis, ..) = AXES.into_iter().find(|(_, axis_label, _)| *axis_label == label).expect("unknown axis");
    axis
}

/// Loads the configuration in `directory` and prints its measurements. Runs in the child process.
fn measure_config(label: &str, size: &str, directory: &Path) {
    let size = size.parse().expect("the size should be a number");
    let (axis, sizes) = (find_axis(label), ConfigSizes::new(find_axis(label), size));
    let cache = Arc::<MapCache>::default();
    let (LoadedConfig { mut plan, geo_data: geography, .. }, load) = timed_load(directory, &cache);
    let sources = ActiveGeoSources::new(geography);
    // SAFETY: `malloc_trim` has no preconditions, and does not touch memory that is in use.
    unsafe { libc::malloc_trim(0) };
    let mb = resident_mb();
    let explain_ms = measure_explain_ms(&sources);
    let reload = measure_reload_secs(directory, &cache);
    // Include the cost of rate limiting, with a limit that is never reached.
    plan.settings.rrl = Some(RrlConfig::new(u32::MAX, 2, 24, 56, vec![]));
    let plan = Arc::new(plan);
    let queries = sizes.generate_queries(axis);
    let ns = measure_response_ns(&Snapshot::all_up(Arc::clone(&plan)), &queries);
    let [median, worst] = measure_propagation_ms(plan, queries);
    println!("{load} {reload} {mb} {explain_ms} {ns} {median} {worst}");
}

/// Loads the configuration, caching maps as a server does. Returns it with the load time in seconds.
fn timed_load(directory: &Path, cache: &Arc<MapCache>) -> (LoadedConfig, f64) {
    let loaded =
        ConfigLoader { map_cache: Some(cache), ..ConfigLoader::new(&directory.join("steerdns.toml")) }.load();
    let mut loaded = loaded.unwrap_or_else(|diagnostics| panic!("{:#?}", &diagnostics[..1]));
    loaded.cache_update.take().expect("caching is enabled").run().expect("cannot write the map cache");
    let LoadTimings { reading, geo_data: geography, compiling } = loaded.timings;
    (loaded, (reading + geography + compiling).as_secs_f64())
}

/// Returns the median reload time after a change to one zone (a small zone, if there is one).
fn measure_reload_secs(directory: &Path, cache: &Arc<MapCache>) -> f64 {
    let zones =
        ["z0.example.net.zone", "live.example.com.zone"].map(|name| directory.join("zones").join(name));
    let zone = zones.into_iter().find(|zone| zone.exists()).expect("the main zone always exists");
    let text = fs::read_to_string(&zone).expect("cannot read the zone file");
    let reload = |n: usize| {
        fs::write(&zone, format!("{text}news A 192.0.2.{n}\n")).expect("cannot write zone file");
        timed_load(directory, cache).1
    };
    median((0..RELOADS).map(reload).collect())
}

/// Returns the median CPU time needed to geolocate one client in all GeoIP sources.
fn measure_explain_ms(sources: &ActiveGeoSources) -> f64 {
    let explain = |n: usize| {
        // Use the process clock, because a database may be read on two threads.
        let start = read_clock_ns(libc::CLOCK_PROCESS_CPUTIME_ID);
        black_box(
            sources
                .lookup_vicinity(IpAddr::V4(Ipv4Addr::new(20 + n as u8, 1, 2, 3)))
                .expect("the GeoIP sources have not changed"),
        );
        (read_clock_ns(libc::CLOCK_PROCESS_CPUTIME_ID) - start) / 1e6
    };
    median((0..PASSES).map(explain).collect())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the resident memory of this process in MB, as reported by the kernel.
fn resident_mb() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)).and_then(|kib| kib.parse::<f64>().ok());
    kib.unwrap_or(0.0) * 1024.0 / 1e6
}

/// Returns the CPU time per response on an otherwise idle thread, excluding the time to copy the query.
fn measure_response_ns(snapshot: &Snapshot, queries: &[Vec<u8>]) -> f64 {
    let mut runner = QueryRunner::new(queries);
    let now = QueryTime { instant: Instant::now(), unix_secs: 1_800_000_000 };
    let mut median = |with_response: bool| {
        let mut passes: Vec<f64> = (0..PASSES)
            .map(|_| {
                let start = thread_cpu_ns();
                for _ in 0..QUERY_COUNT {
                    let len = runner.prepare_query();
                    if with_response {
                        runner.answer_query(snapshot, now, len);
                    }
                }
                (thread_cpu_ns() - start) / QUERY_COUNT as f64
            })
            .collect();
        passes.sort_by(f64::total_cmp);
        passes[PASSES / 2]
    };
    median(true) - median(false)
}

/// Returns the CPU time that this thread has used.
fn thread_cpu_ns() -> f64 {
    read_clock_ns(libc::CLOCK_THREAD_CPUTIME_ID)
}

fn read_clock_ns(clock: libc::clockid_t) -> f64 {
    // SAFETY: `time` outlives the call.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(clock, &raw mut time);
        time
    };
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}

/// Answers a list of queries in rotation from one buffer, as a worker thread does.
struct QueryRunner<'q> {
    queries: &'q [Vec<u8>],
    worker: Worker,
    next_index: usize,
    buf: Box<[u8; 1280]>,
}

impl<'q> QueryRunner<'q> {
    fn new(queries: &'q [Vec<u8>]) -> QueryRunner<'q> {
        QueryRunner { queries, worker: Worker::new(7), next_index: 0, buf: Box::new([0; 1280]) }
    }

    /// Copies the next query into the buffer and returns its length.
    fn prepare_query(&mut self) -> usize {
        let query = &self.queries[self.next_index];
        self.next_index = (self.next_index + 1) % self.queries.len();
        self.buf[..query.len()].copy_from_slice(black_box(query));
        query.len()
    }

    /// Answers the `len`-byte query in the buffer, and asserts that the result is NOERROR.
    fn answer_query(&mut self, snapshot: &Snapshot, now: QueryTime, len: usize) {
        let reply = respond(snapshot, &mut self.worker, now, &mut self.buf[..], len, PEER, Transport::Udp);
        assert!(
            matches!(reply, ReplyAction::Send(_, info) if info.rcode == 0),
            "every queried name should exist"
        );
    }
}

/// Measures the delay from a health status change to the end of the last batch that used an older snapshot.
/// Returns the median and the maximum.
fn measure_propagation_ms(plan: Arc<Plan>, queries: Vec<Vec<u8>>) -> [f64; 2] {
    let now = Instant::now();
    let mut publisher = Publisher::new_simulated(plan, |_| false, now);
    let targets: Vec<_> = publisher.health_table().target_ids().collect();
    let set_verdict = |publisher: &mut Publisher, target, verdict| {
        let (spec, now) = (Arc::clone(&publisher.health_table().target(target).spec), Instant::now());
        let statuses =
            vec![(spec, TargetVerdict::from_tracker(VerdictTracker::from_verdict(verdict, now, None)))];
        publisher.handle_event(
            PublisherEvent::HealthReport(HealthReport { statuses, ..HealthReport::default() }),
            now,
        );
    };
    let snapshot_cell = Arc::new(SnapshotCell::new(publisher.publish(now).0.expect("no initial snapshot")));
    let reader = WorkerThread::start(Arc::clone(&snapshot_cell), queries);
    // Keep old snapshots alive, so that a new one cannot reuse the address of an old one.
    let mut old_snapshots = Vec::new();
    let mut delays_ms: Vec<f64> = (0..VERDICT_CHANGES)
        .map(|n| {
            let target = targets[n * 7919 % targets.len()];
            let start = Instant::now();
            set_verdict(&mut publisher, target, Verdict::Down);
            let snapshot = Arc::new(publisher.publish(start).0.expect("a status change yields a snapshot"));
            let generation = Arc::as_ptr(&snapshot) as usize;
            old_snapshots.push(snapshot_cell.replace(snapshot));
            let batch_end = reader.wait_for_switch(generation);
            set_verdict(&mut publisher, target, Verdict::Up);
            old_snapshots.push(
                snapshot_cell
                    .replace(Arc::new(publisher.publish(Instant::now()).0.expect("no new snapshot"))),
            );
            batch_end.saturating_duration_since(start).as_secs_f64() * 1e3
        })
        .collect();
    reader.stop_and_join();
    delays_ms.sort_by(f64::total_cmp);
    [delays_ms[VERDICT_CHANGES / 2], delays_ms[VERDICT_CHANGES - 1]]
}

/// A thread that answers queries continuously.
struct WorkerThread {
    /// One message per snapshot switch: the new snapshot's address, and when the last batch with the previous
    /// one ended.
    switches: mpsc::Receiver<(usize, Instant)>,
    stop: Arc<AtomicBool>,
    thread: thread::JoinHandle<()>,
}

impl WorkerThread {
    fn start(snapshot_cell: Arc<SnapshotCell>, queries: Vec<Vec<u8>>) -> WorkerThread {
        let (sender, switches) = mpsc::channel();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let mut runner = QueryRunner::new(&queries);
            let (mut last, mut batch_end) = (0, Instant::now());
            while !stopped.load(Ordering::Relaxed) {
                let snapshot = snapshot_cell.load();
                let now = QueryTime { instant: Instant::now(), unix_secs: 1_800_000_000 };
                let generation = Arc::as_ptr(&snapshot) as usize;
                if std::mem::replace(&mut last, generation) != generation {
                    let _ = sender.send((generation, batch_end));
                }
                for _ in 0..BATCH_SIZE {
                    let len = runner.prepare_query();
                    runner.answer_query(&snapshot, now, len);
                }
                batch_end = Instant::now();
            }
        });
        WorkerThread { switches, stop, thread }
    }

    /// Waits until the thread uses the snapshot at address `generation`. Returns when its last batch with an
    /// older snapshot ended.
    fn wait_for_switch(&self, generation: usize) -> Instant {
        let mut switches = self.switches.iter();
        switches.find(|switch| switch.0 == generation).expect("the worker thread exited").1
    }

    fn stop_and_join(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the worker thread panicked");
    }
}
