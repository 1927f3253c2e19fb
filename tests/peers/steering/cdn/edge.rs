//! A mock web server on a loopback address that acts as a CDN edge or a node.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A web server that responds `200` to every request until it is closed.
pub(super) struct MockEdge {
    pub(super) addr: SocketAddr,
    state: Arc<Mutex<EdgeState>>,
    listener: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

/// The requests received so far, and the response delay.
#[derive(Default)]
struct EdgeState {
    hosts: BTreeSet<String>,
    requests: usize,
    delay: Duration,
}

impl MockEdge {
    pub(super) fn start(addr: SocketAddr) -> MockEdge {
        let mut edge = MockEdge { addr, state: Arc::default(), listener: None };
        edge.open();
        edge
    }

    /// Starts accepting connections.
    pub(super) fn open(&mut self) {
        let listener = TcpListener::bind(self.addr).unwrap();
        let stop = Arc::<AtomicBool>::default();
        let (stopped, state) = (Arc::clone(&stop), Arc::clone(&self.state));
        let thread = thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if stopped.load(Ordering::SeqCst) {
                    return;
                }
                let state = Arc::clone(&state);
                thread::spawn(move || handle_request(&stream, &state));
            }
        });
        self.listener = Some((stop, thread));
    }

    /// Refuses connections from now on.
    pub(super) fn close(&mut self) {
        let Some((stop, thread)) = self.listener.take() else { return };
        stop.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.addr);
        thread.join().unwrap();
    }

    /// Delays future responses by `delay`, or until the client gives up.
    pub(super) fn set_delay(&self, delay: Duration) {
        self.state.lock().unwrap().delay = delay;
    }

    /// Returns all distinct Host headers received.
    pub(super) fn hosts(&self) -> Vec<String> {
        self.state.lock().unwrap().hosts.iter().cloned().collect()
    }

    pub(super) fn request_count(&self) -> usize {
        self.state.lock().unwrap().requests
    }
}

/// Reads one request, records it and responds.
fn handle_request(mut stream: &TcpStream, state: &Mutex<EdgeState>) {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    for line in lines.take_while(|line| !line.is_empty()) {
        let header = line.split_once(": ").filter(|(name, _)| name.eq_ignore_ascii_case("host"));
        if let Some((_, host)) = header {
            let mut state = state.lock().unwrap();
            state.hosts.insert(host.into());
            state.requests += 1;
        }
    }
    let delay = state.lock().unwrap().delay;
    if !delay.is_zero() {
        stream.set_read_timeout(Some(delay)).unwrap();
        let _ = stream.read(&mut [0]);
    }
    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
}

impl Drop for MockEdge {
    fn drop(&mut self) {
        self.close();
    }
}
