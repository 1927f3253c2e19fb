//! Reads the output of a running child process with a timeout, so that a missing line fails the test instead of hanging it.

use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;

use super::server_process::TEST_TIMEOUT;

/// Iterates over the lines of a child's standard output until it is closed. Panics if a line takes longer than [`TEST_TIMEOUT`].
pub struct StdoutLines(Receiver<String>);

impl StdoutLines {
    /// Takes the standard output of `child`, which must be piped.
    pub fn new(child: &mut Child) -> StdoutLines {
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || stdout.lines().try_for_each(|line| sender.send(line.unwrap())));
        StdoutLines(receiver)
    }
}

impl Iterator for StdoutLines {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        match self.0.recv_timeout(TEST_TIMEOUT) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                panic!("the child process printed no line for {TEST_TIMEOUT:?}")
            }
        }
    }
}
