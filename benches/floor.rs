//! Measures what our UDP engine adds to the kernel's own cost: its CPU time per query, compared with a thread that only calls
//! recvmmsg, sets QR, and calls sendmmsg. `cargo bench --bench floor [-- [rounds] [kind]]`; Linux.
//!
//! Without a kind, the engine also only sets QR, which shows its own cost. With one (`"static A"`, `"steered, ECS"`, as in
//! `benches/support`), it gives real answers, with the geography of `STEERDNS_CITY_DB` where that names a file.
//!
//! Also reports quantiles of the cost of single batches, which show what a mean hides. They use the thread's CPU clock, which
//! stops while another thread has its core.
//!
//! Each round loads the echo, the engine, and the echo again (in reverse in every second round) from a closed loop on another
//! core, and reads the CPU clocks of their threads. The ratio of the two echoes shows how reliable the machine's figures are.
#![allow(unsafe_code, reason = "the floor is made of the system calls themselves")]
#![allow(clippy::disallowed_methods, reason = "a bench has clocks and sockets of its own")]

#[cfg(target_os = "linux")]
mod support;

fn main() {
    #[cfg(target_os = "linux")]
    linux::run();
    #[cfg(not(target_os = "linux"))]
    println!("floor: the engine that it measures is for Linux");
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

    use steerdns::io::net::handler::{HandlerContext, QueryHandler};
    use steerdns::io::net::{deferred, listen, udp};
    use steerdns::places::cluster::IpFamily;
    use steerdns::serving::answer::counters::QueryCounters;
    use steerdns::serving::answer::respond;
    use steerdns::serving::answer::worker::{QueryTime, ReplyAction, ResponseInfo, Transport, Worker};
    use steerdns::serving::snapshot::{Snapshot, SnapshotCell};

    use super::support::{self, Asker, KINDS, Kind, NETWORKS, World};

    const ROUNDS: usize = 40;
    /// Queries of one measurement: some 0.1 s.
    const QUERIES: usize = 100_000;
    /// The most unanswered queries at a time.
    const WINDOW: usize = 128;
    const BATCH: usize = 32;
    /// As in the engine, for a fair comparison.
    const BUFFER: usize = 1344;

    pub(super) fn run() {
        let args: Vec<String> = std::env::args().skip(1).collect();
        let rounds = args.iter().find_map(|arg| arg.parse().ok()).unwrap_or(ROUNDS);
        let kind = KINDS.into_iter().find(|kind| args.iter().any(|arg| arg == kind.label));
        let world = kind.map(|_| World::new());
        // An Asker has every signature made that these questions need.
        let snapshot =
            kind.zip(world.as_ref()).map(|(kind, world)| Asker::new(world, kind).snapshot().clone());
        let mut load = Load::new(kind, world.map(|world| world.networks).unwrap_or_default());
        let two_cores = thread::available_parallelism().is_ok_and(|cores| cores.get() >= 2);
        let server_core = two_cores.then_some(1);
        let stop = Arc::new(AtomicBool::new(false));
        let servers = [
            started(&stop, server_core, echo),
            started(&stop, server_core, move |socket, stop| match snapshot {
                Some(snapshot) => engine(socket, stop, snapshot, answer),
                None => engine(socket, stop, Snapshot::default(), respond),
            }),
            started(&stop, server_core, echo),
        ];
        if two_cores {
            pin(0);
        }
        let mut ratios = [Vec::new(), Vec::new()];
        let mut spent = [Vec::new(), Vec::new()];
        for round in 0..=rounds {
            let mut ns = [0.0; 3];
            let order = if round % 2 == 0 { [0, 1, 2] } else { [2, 1, 0] };
            for i in order {
                ns[i] = load.slice(&servers[i]);
            }
            if round == 0 {
                continue; // warms up
            }
            let floor = (ns[0] + ns[2]) / 2.0;
            spent[0].push(floor);
            spent[1].push(ns[1]);
            ratios[0].push(ns[2] / ns[0]);
            ratios[1].push(ns[1] / floor);
        }
        stop.store(true, Ordering::Relaxed);
        let batches = servers.map(|server| server.thread.join().expect("a server's thread ends in order"));
        println!("{}", kind.map_or("nothing but QR", |kind| kind.label));
        println!("{rounds} rounds of {QUERIES} queries; lower quartile, median, upper quartile");
        println!("  echo     ns per query    {}", quartiles(&mut spent[0], 0));
        println!("  steerdns ns per query    {}", quartiles(&mut spent[1], 0));
        println!("  echo     to itself       {}", quartiles(&mut ratios[0], 3));
        println!("  steerdns to echo         {}", quartiles(&mut ratios[1], 3));
        println!("full batches of {BATCH}, µs of their thread's clock: median, 90, 99, 99.9 %, the dearest");
        for (server, mut batches) in ["echo", "steerdns", "echo"].into_iter().zip(batches) {
            batches.sort_unstable();
            let at = |share: f64| batches.get((batches.len() as f64 * share) as usize).or(batches.last());
            let told = [0.5, 0.9, 0.99, 0.999, 1.0].map(|share| at(share).map_or(0.0, |ns| *ns as f64 / 1e3));
            println!("  {server:<8} {}", told.map(|us| format!("{us:>8.1}")).concat());
        }
    }

    fn quartiles(values: &mut [f64], digits: usize) -> String {
        values.sort_by(f64::total_cmp);
        let at = |share: f64| values[((values.len() - 1) as f64 * share).round() as usize];
        format!("{:>8.digits$} {:>8.digits$} {:>8.digits$}", at(0.25), at(0.5), at(0.75))
    }

    struct Served {
        address: SocketAddr,
        thread: JoinHandle<Vec<u64>>,
    }

    thread_local! {
        static BATCHES: RefCell<Batches> = RefCell::default();
    }

    /// The cost of full batches for this thread, from one reception to the next.
    #[derive(Default)]
    struct Batches {
        /// The current batch: when it was received, by the clock that answers see and by the thread's CPU clock, and its number
        /// of queries.
        received: Option<Instant>,
        began: u64,
        queries: usize,
        ns: Vec<u64>,
    }

    impl Batches {
        fn next(&mut self, queries: usize) {
            let now = own_cpu_ns();
            if self.queries == BATCH {
                self.ns.push(now - self.began);
            }
            (self.began, self.queries) = (now, queries);
        }
    }

    fn started(
        stop: &Arc<AtomicBool>,
        core: Option<usize>,
        serve: impl FnOnce(UdpSocket, &Arc<AtomicBool>) + Send + 'static,
    ) -> Served {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listeners = listen::bind_listeners(any, 1, 0).expect("loopback has free ports");
        let socket = listeners.udp.into_iter().next().expect("one was asked for");
        let stop = Arc::clone(stop);
        let thread = thread::spawn(move || {
            if let Some(core) = core {
                pin(core);
            }
            serve(socket, &stop);
            BATCHES.with_borrow_mut(|batches| take(&mut batches.ns))
        });
        Served { address: listeners.address, thread }
    }

    /// Sets QR and counts the query: the least that an engine can do.
    fn respond(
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

    /// Answers, and reads the clock where a batch begins.
    fn answer(
        snapshot: &Snapshot,
        worker: &mut Worker,
        now: QueryTime,
        buf: &mut [u8],
        len: usize,
        peer: IpAddr,
        transport: Transport,
    ) -> ReplyAction {
        BATCHES.with_borrow_mut(|batches| {
            if batches.received != Some(now.instant) {
                batches.received = Some(now.instant);
                batches.next(0);
            }
            batches.queries += 1;
        });
        respond::respond(snapshot, worker, now, buf, len, peer, transport)
    }

    fn engine<R: QueryHandler>(socket: UdpSocket, stop: &Arc<AtomicBool>, snapshot: Snapshot, respond: R) {
        let live = Arc::new(SnapshotCell::new(snapshot));
        let (lane, _errands) = deferred::slow_path_channel(1);
        let answering = HandlerContext {
            snapshot_cell: live,
            respond,
            slow_path: lane,
            panic_log: Arc::default(),
            stop: Arc::clone(stop),
        };
        let tally = QueryCounters::new(Transport::Udp, IpFamily::V4);
        udp::serve(&Arc::new(socket), &answering, Worker::default(), &tally, 1232)
            .expect("the socket is good");
    }

    /// Messages for recvmmsg and sendmmsg, which must never move.
    #[repr(C, align(64))]
    struct Messages {
        headers: [libc::mmsghdr; BATCH],
        iovs: [libc::iovec; BATCH],
        peers: [libc::sockaddr_in; BATCH],
        buffers: [[u8; BUFFER]; BATCH],
    }

    impl Messages {
        fn new(named: bool) -> Box<Messages> {
            // SAFETY: all of it is plain data that may be zero.
            let mut it: Box<Messages> = Box::new(unsafe { zeroed() });
            let all = &raw mut *it;
            for i in 0..BATCH {
                // SAFETY: the pointers stay within `it`, which is boxed and does not move.
                unsafe {
                    (*all).iovs[i].iov_base = (&raw mut (*all).buffers[i]).cast();
                    (*all).iovs[i].iov_len = BUFFER;
                    let header = &raw mut (*all).headers[i].msg_hdr;
                    (*header).msg_iov = &raw mut (*all).iovs[i];
                    (*header).msg_iovlen = 1;
                    if named {
                        (*header).msg_name = (&raw mut (*all).peers[i]).cast();
                        (*header).msg_namelen = size_of::<libc::sockaddr_in>() as u32;
                    }
                }
            }
            it
        }

        fn receive(&mut self, socket: &UdpSocket) -> usize {
            let (fd, headers) = (socket.as_raw_fd(), self.headers.as_mut_ptr());
            // SAFETY: the headers lead to what they say, within `self`.
            let n =
                unsafe { libc::recvmmsg(fd, headers, BATCH as u32, libc::MSG_WAITFORONE as _, null_mut()) };
            usize::try_from(n).unwrap_or(0)
        }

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

    /// The baseline server.
    fn echo(socket: UdpSocket, stop: &Arc<AtomicBool>) {
        let mut messages = Messages::new(true);
        while !stop.load(Ordering::Relaxed) {
            let n = messages.receive(&socket);
            BATCHES.with_borrow_mut(|batches| batches.next(n));
            for i in 0..n {
                messages.iovs[i].iov_len = messages.headers[i].msg_len as usize;
                messages.buffers[i][2] |= 0x80;
            }
            messages.send(&socket, n);
            for i in 0..n {
                messages.iovs[i].iov_len = BUFFER;
            }
        }
    }

    /// The queries that servers get.
    struct Load {
        query: Vec<u8>,
        subnet_at: Option<usize>,
        networks: Vec<[u8; 3]>,
        next: usize,
    }

    impl Load {
        fn new(kind: Option<Kind>, networks: Vec<[u8; 3]>) -> Load {
            let (query, subnet_at) = support::query(kind.unwrap_or(KINDS[0]));
            Load { query, subnet_at, networks, next: 0 }
        }

        /// Loads a server in a closed loop; returns its thread's CPU nanoseconds per answer.
        fn slice(&mut self, server: &Served) -> f64 {
            let client = UdpSocket::bind("127.0.0.1:0").expect("loopback has free ports");
            client.connect(server.address).expect("loopback is reachable");
            client.set_read_timeout(Some(Duration::from_millis(200))).expect("a timeout that is not zero");
            let (mut queries, mut answers) = (Messages::new(false), Messages::new(false));
            for i in 0..BATCH {
                queries.buffers[i][..self.query.len()].copy_from_slice(&self.query);
                queries.iovs[i].iov_len = self.query.len();
            }
            let begun = cpu_ns(&server.thread);
            let (mut answered, mut under_way) = (0, 0);
            while answered < QUERIES {
                while under_way + BATCH <= WINDOW {
                    if let Some(at) = self.subnet_at {
                        for buffer in &mut queries.buffers {
                            buffer[at..at + 3].copy_from_slice(&self.networks[self.next]);
                            self.next = (self.next + 1) % NETWORKS;
                        }
                    }
                    queries.send(&client, BATCH);
                    under_way += BATCH;
                }
                let n = answers.receive(&client);
                answered += n;
                under_way = if n == 0 { 0 } else { under_way - n }; // nothing arrives any more, so the rest is lost
            }
            (cpu_ns(&server.thread) - begun) as f64 / answered as f64
        }
    }

    fn cpu_ns<T>(thread: &JoinHandle<T>) -> u64 {
        let mut clock = 0;
        // SAFETY: the thread has not been joined; the place lives until the call returns.
        assert_eq!(unsafe { libc::pthread_getcpuclockid(thread.as_pthread_t(), &raw mut clock) }, 0);
        read(clock)
    }

    fn own_cpu_ns() -> u64 {
        read(libc::CLOCK_THREAD_CPUTIME_ID)
    }

    fn read(clock: libc::clockid_t) -> u64 {
        // SAFETY: the time is plain data, and lives until the call returns.
        unsafe {
            let mut time: libc::timespec = zeroed();
            assert_eq!(libc::clock_gettime(clock, &raw mut time), 0);
            time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
        }
    }

    /// Pins this thread to one core, if permitted.
    fn pin(core: usize) {
        // SAFETY: the set is plain data, and lives until the call returns.
        unsafe {
            let mut set: libc::cpu_set_t = zeroed();
            libc::CPU_SET(core, &mut set);
            libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const set);
        }
    }
}
