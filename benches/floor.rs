//! Benchmarks the overhead of the UDP engine over the kernel's own cost. Compares its CPU time per query with
//! that of an echo thread that only calls recvmmsg, sets QR, and calls sendmmsg. Run `cargo bench --bench
//! floor [-- [rounds] [kind]]`. Linux only.
//!
//! Without a kind, the engine also only sets QR, which isolates its overhead. With a kind (`"static A"`,
//! `"steered, ECS"`; see `benches/support`), it sends real responses, using the GeoIP database in
//! `STEERDNS_CITY_DB` if that is set.
//!
//! Also reports quantiles of the cost per batch, to expose outliers that a mean hides. These use the thread's
//! CPU clock, which stops while another thread runs on its core.
//!
//! Each round drives the echo server, the engine and a second echo server (in reverse order every other
//! round) from a closed loop on another core, and reads the CPU clocks of their threads. The ratio between
//! the two echo servers shows the measurement noise.
#![allow(unsafe_code, reason = "the baseline measures raw system calls")]
#![allow(clippy::disallowed_methods, reason = "the benchmark uses clocks and sockets")]

#[cfg(target_os = "linux")]
mod support;

fn main() {
    #[cfg(target_os = "linux")]
    linux::run_benchmark();
    #[cfg(not(target_os = "linux"))]
    println!("floor: this benchmark requires Linux");
}

#[cfg(target_os = "linux")]
mod linux {
    use std::cell::RefCell;
    use std::mem::{take, zeroed};
    use std::net::{IpAddr, SocketAddr, UdpSocket};
    use std::os::fd::AsRawFd;
    use std::os::unix::thread::JoinHandleExt;
    use std::ptr::null_mut;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread::{self, JoinHandle};
    use std::time::{Duration, Instant};

    use steerdns_core::authority::answer::counters::QueryCounters;
    use steerdns_core::authority::answer::respond;
    use steerdns_core::authority::answer::worker::{QueryTime, ReplyAction, ResponseInfo, Transport, Worker};
    use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
    use steerdns_core::topology::cluster::IpFamily;
    use steerdns_net::handler::{HandlerContext, QueryHandler};
    use steerdns_net::{deferred, listen, udp};

    use super::support::{self, BenchFixture, NETWORK_COUNT, QUERY_CASES, QueryCase, QueryRunner};

    const ROUNDS: usize = 40;
    /// Queries per measurement, which takes about 0.1 s.
    const QUERIES_PER_SLICE: usize = 100_000;
    /// The maximum number of unanswered queries.
    const MAX_IN_FLIGHT: usize = 128;
    const BATCH_SIZE: usize = 32;
    /// The same size as in the engine, for a fair comparison.
    const BUFFER_LEN: usize = 1344;

    pub(super) fn run_benchmark() {
        let args: Vec<String> = std::env::args().skip(1).collect();
        let rounds = args.iter().find_map(|arg| arg.parse().ok()).unwrap_or(ROUNDS);
        let kind = QUERY_CASES.into_iter().find(|kind| args.iter().any(|arg| arg == kind.label));
        let fixture = kind.map(|_| BenchFixture::new());
        // Creating the runner precomputes every signature that these queries need.
        let snapshot = kind
            .zip(fixture.as_ref())
            .map(|(kind, fixture)| QueryRunner::new(fixture, kind).snapshot().clone());
        let mut load = LoadGenerator::new(kind, fixture.map(|fixture| fixture.networks).unwrap_or_default());
        let two_cores = thread::available_parallelism().is_ok_and(|cores| cores.get() >= 2);
        let server_core = two_cores.then_some(1);
        let stop = Arc::new(AtomicBool::new(false));
        let servers = [
            spawn_server(&stop, server_core, run_echo_server),
            spawn_server(&stop, server_core, move |socket, stop| match snapshot {
                Some(snapshot) => run_engine(socket, stop, snapshot, respond_timed),
                None => run_engine(socket, stop, Snapshot::default(), respond_qr_only),
            }),
            spawn_server(&stop, server_core, run_echo_server),
        ];
        if two_cores {
            pin_to_core(0);
        }
        let mut ratios = [Vec::new(), Vec::new()];
        let mut cpu_ns_per_query = [Vec::new(), Vec::new()];
        for round in 0..=rounds {
            let mut ns = [0.0; 3];
            let order = if round % 2 == 0 { [0, 1, 2] } else { [2, 1, 0] };
            for i in order {
                ns[i] = load.measure_slice(&servers[i]);
            }
            if round == 0 {
                continue; // Warm-up round.
            }
            let baseline_ns = (ns[0] + ns[2]) / 2.0;
            cpu_ns_per_query[0].push(baseline_ns);
            cpu_ns_per_query[1].push(ns[1]);
            ratios[0].push(ns[2] / ns[0]);
            ratios[1].push(ns[1] / baseline_ns);
        }
        stop.store(true, Ordering::Relaxed);
        let batches = servers.map(|server| server.thread.join().expect("the server thread panicked"));
        println!("{}", kind.map_or("QR bit only", |kind| kind.label));
        println!("{rounds} rounds of {QUERIES_PER_SLICE} queries; lower quartile, median, upper quartile");
        println!("  echo     ns per query    {}", format_quartiles(&mut cpu_ns_per_query[0], 0));
        println!("  steerdns ns per query    {}", format_quartiles(&mut cpu_ns_per_query[1], 0));
        println!("  echo / echo              {}", format_quartiles(&mut ratios[0], 3));
        println!("  steerdns / echo          {}", format_quartiles(&mut ratios[1], 3));
        println!("thread CPU time per full batch of {BATCH_SIZE}, in µs: median, p90, p99, p99.9, max");
        for (server, mut batches) in ["echo", "steerdns", "echo"].into_iter().zip(batches) {
            batches.sort_unstable();
            let quantile =
                |fraction: f64| batches.get((batches.len() as f64 * fraction) as usize).or(batches.last());
            let quantiles_us = [0.5, 0.9, 0.99, 0.999, 1.0]
                .map(|fraction| quantile(fraction).map_or(0.0, |ns| *ns as f64 / 1e3));
            println!("  {server:<8} {}", quantiles_us.map(|us| format!("{us:>8.1}")).concat());
        }
    }

    /// Sorts `values` and formats their three quartiles with `digits` decimal places.
    fn format_quartiles(values: &mut [f64], digits: usize) -> String {
        values.sort_by(f64::total_cmp);
        let quantile = |fraction: f64| values[((values.len() - 1) as f64 * fraction).round() as usize];
        format!("{:>8.digits$} {:>8.digits$} {:>8.digits$}", quantile(0.25), quantile(0.5), quantile(0.75))
    }

    /// A server under test. Its thread returns the CPU time of each full batch, in ns.
    struct ServerThread {
        address: SocketAddr,
        thread: JoinHandle<Vec<u64>>,
    }

    thread_local! {
        static BATCH_TIMER: RefCell<BatchTimer> = RefCell::default();
    }

    /// Records this thread's CPU time for each full batch, from one receive call to the next.
    #[derive(Default)]
    struct BatchTimer {
        /// The current batch: its receive time as the query handler sees it, its start on the thread's CPU
        /// clock, and its number of queries.
        received_at: Option<Instant>,
        start_cpu_ns: u64,
        queries: usize,
        samples_ns: Vec<u64>,
    }

    impl BatchTimer {
        /// Starts timing a new batch, and records the previous one if it was full.
        fn start_batch(&mut self, queries: usize) {
            let now = current_thread_cpu_ns();
            if self.queries == BATCH_SIZE {
                self.samples_ns.push(now - self.start_cpu_ns);
            }
            (self.start_cpu_ns, self.queries) = (now, queries);
        }
    }

    /// Binds a loopback UDP socket and runs `serve` on a new thread, pinned to `core` if given.
    fn spawn_server(
        stop: &Arc<AtomicBool>,
        core: Option<usize>,
        serve: impl FnOnce(UdpSocket, &Arc<AtomicBool>) + Send + 'static,
    ) -> ServerThread {
        let local_addr = SocketAddr::from(([127, 0, 0, 1], 0));
        let listeners = listen::bind_listeners(local_addr, 1, 0).expect("loopback has free ports");
        let socket = listeners.udp.into_iter().next().expect("one UDP socket was requested");
        let stop = Arc::clone(stop);
        let thread = thread::spawn(move || {
            if let Some(core) = core {
                pin_to_core(core);
            }
            serve(socket, &stop);
            BATCH_TIMER.with_borrow_mut(|batches| take(&mut batches.samples_ns))
        });
        ServerThread { address: listeners.address, thread }
    }

    /// Sets QR and counts the query, which is the minimum work for a query handler.
    fn respond_qr_only(
        _: &Snapshot,
        _: &mut Worker,
        _: QueryTime,
        buf: &mut [u8],
        len: usize,
        _: IpAddr,
        _: Transport,
    ) -> ReplyAction {
        buf[2] |= 0x80;
        ReplyAction::Send(len, ResponseInfo { qtype: 1, ..ResponseInfo::default() })
    }

    /// Answers a query normally, and reads the CPU clock at the start of each batch.
    fn respond_timed(
        snapshot: &Snapshot,
        worker: &mut Worker,
        now: QueryTime,
        buf: &mut [u8],
        len: usize,
        peer: IpAddr,
        transport: Transport,
    ) -> ReplyAction {
        BATCH_TIMER.with_borrow_mut(|batches| {
            if batches.received_at != Some(now.instant) {
                batches.received_at = Some(now.instant);
                batches.start_batch(0);
            }
            batches.queries += 1;
        });
        respond::respond(snapshot, worker, now, buf, len, peer, transport)
    }

    /// Runs the steerdns UDP engine with the given query handler until `stop` is set.
    fn run_engine(socket: UdpSocket, stop: &Arc<AtomicBool>, snapshot: Snapshot, respond: QueryHandler) {
        let snapshot_cell = Arc::new(SnapshotCell::new(snapshot));
        let (slow_path, _deferred) = deferred::slow_path_channel(1);
        let context = HandlerContext {
            snapshot_cell,
            respond,
            slow_path,
            panic_log: Arc::default(),
            stop: Arc::clone(stop),
        };
        let counters = QueryCounters::new(Transport::Udp, IpFamily::V4);
        udp::serve(&Arc::new(socket), &context, Worker::default(), &counters, 1232)
            .expect("the UDP engine failed");
    }

    /// Buffers and headers for recvmmsg and sendmmsg. Self-referential, so it must never move.
    #[repr(C, align(64))]
    struct MessageBatch {
        headers: [libc::mmsghdr; BATCH_SIZE],
        iovs: [libc::iovec; BATCH_SIZE],
        peers: [libc::sockaddr_in; BATCH_SIZE],
        buffers: [[u8; BUFFER_LEN]; BATCH_SIZE],
    }

    impl MessageBatch {
        /// Allocates a batch. `with_peers` adds space for peer addresses, which an unconnected socket needs.
        fn new(with_peers: bool) -> Box<MessageBatch> {
            // SAFETY: all fields are plain data for which zero is valid.
            let mut messages: Box<MessageBatch> = Box::new(unsafe { zeroed() });
            let ptr = &raw mut *messages;
            for i in 0..BATCH_SIZE {
                // SAFETY: the pointers stay within `messages`, which is boxed and does not move.
                unsafe {
                    (*ptr).iovs[i].iov_base = (&raw mut (*ptr).buffers[i]).cast();
                    (*ptr).iovs[i].iov_len = BUFFER_LEN;
                    let header = &raw mut (*ptr).headers[i].msg_hdr;
                    (*header).msg_iov = &raw mut (*ptr).iovs[i];
                    (*header).msg_iovlen = 1;
                    if with_peers {
                        (*header).msg_name = (&raw mut (*ptr).peers[i]).cast();
                        (*header).msg_namelen = size_of::<libc::sockaddr_in>() as u32;
                    }
                }
            }
            messages
        }

        /// Receives up to one batch, and returns the number of datagrams (0 on error or timeout).
        fn receive(&mut self, socket: &UdpSocket) -> usize {
            let (fd, headers) = (socket.as_raw_fd(), self.headers.as_mut_ptr());
            // SAFETY: the headers point to buffers of the stated sizes within `self`.
            let n = unsafe {
                libc::recvmmsg(fd, headers, BATCH_SIZE as u32, libc::MSG_WAITFORONE as _, null_mut())
            };
            usize::try_from(n).unwrap_or(0)
        }

        /// Sends the first `n` messages, skipping any that fail.
        fn send(&mut self, socket: &UdpSocket, n: usize) {
            let mut sent = 0;
            while sent < n {
                let (fd, headers) = (socket.as_raw_fd(), self.headers[sent..n].as_mut_ptr());
                // SAFETY: as in `receive`.
                let done = unsafe { libc::sendmmsg(fd, headers, (n - sent) as u32, 0) };
                sent += usize::try_from(done).unwrap_or(0).max(1);
            }
        }
    }

    /// Runs the baseline server, which returns each query with QR set, until `stop` is set.
    fn run_echo_server(socket: UdpSocket, stop: &Arc<AtomicBool>) {
        let mut messages = MessageBatch::new(true);
        while !stop.load(Ordering::Relaxed) {
            let n = messages.receive(&socket);
            BATCH_TIMER.with_borrow_mut(|batches| batches.start_batch(n));
            for i in 0..n {
                messages.iovs[i].iov_len = messages.headers[i].msg_len as usize;
                messages.buffers[i][2] |= 0x80;
            }
            messages.send(&socket, n);
            for i in 0..n {
                messages.iovs[i].iov_len = BUFFER_LEN;
            }
        }
    }

    /// Generates the queries that are sent to the servers.
    struct LoadGenerator {
        query: Vec<u8>,
        subnet_offset: Option<usize>,
        networks: Vec<[u8; 3]>,
        next_network: usize,
    }

    impl LoadGenerator {
        fn new(kind: Option<QueryCase>, networks: Vec<[u8; 3]>) -> LoadGenerator {
            let (query, subnet_offset) = support::build_query(kind.unwrap_or(QUERY_CASES[0]));
            LoadGenerator { query, subnet_offset, networks, next_network: 0 }
        }

        /// Drives a server in a closed loop. Returns its thread's CPU time per response, in ns.
        fn measure_slice(&mut self, server: &ServerThread) -> f64 {
            let client = UdpSocket::bind("127.0.0.1:0").expect("loopback has free ports");
            client.connect(server.address).expect("loopback is reachable");
            client.set_read_timeout(Some(Duration::from_millis(200))).expect("the timeout is not zero");
            let (mut queries, mut answers) = (MessageBatch::new(false), MessageBatch::new(false));
            for i in 0..BATCH_SIZE {
                queries.buffers[i][..self.query.len()].copy_from_slice(&self.query);
                queries.iovs[i].iov_len = self.query.len();
            }
            let start_ns = thread_cpu_ns(&server.thread);
            let (mut answered, mut in_flight) = (0, 0);
            while answered < QUERIES_PER_SLICE {
                while in_flight + BATCH_SIZE <= MAX_IN_FLIGHT {
                    if let Some(offset) = self.subnet_offset {
                        for buffer in &mut queries.buffers {
                            buffer[offset..offset + 3].copy_from_slice(&self.networks[self.next_network]);
                            self.next_network = (self.next_network + 1) % NETWORK_COUNT;
                        }
                    }
                    queries.send(&client, BATCH_SIZE);
                    in_flight += BATCH_SIZE;
                }
                let n = answers.receive(&client);
                answered += n;
                in_flight = if n == 0 { 0 } else { in_flight - n }; // A timeout means that the remaining queries were lost.
            }
            (thread_cpu_ns(&server.thread) - start_ns) as f64 / answered as f64
        }
    }

    fn thread_cpu_ns<T>(thread: &JoinHandle<T>) -> u64 {
        let mut clock = 0;
        // SAFETY: the thread has not been joined, and `clock` outlives the call.
        assert_eq!(unsafe { libc::pthread_getcpuclockid(thread.as_pthread_t(), &raw mut clock) }, 0);
        read_clock_ns(clock)
    }

    fn current_thread_cpu_ns() -> u64 {
        read_clock_ns(libc::CLOCK_THREAD_CPUTIME_ID)
    }

    fn read_clock_ns(clock: libc::clockid_t) -> u64 {
        // SAFETY: `time` is plain data and outlives the call.
        unsafe {
            let mut time: libc::timespec = zeroed();
            assert_eq!(libc::clock_gettime(clock, &raw mut time), 0);
            time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
        }
    }

    /// Pins this thread to one core, if permitted.
    fn pin_to_core(core: usize) {
        // SAFETY: `set` is plain data and outlives the call.
        unsafe {
            let mut set: libc::cpu_set_t = zeroed();
            libc::CPU_SET(core, &mut set);
            libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const set);
        }
    }
}
