//! A mock SMTP server on loopback that records mail and responds to RCPT as configured.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Instant;

use super::server_process::TEST_TIMEOUT;

/// For each mailbox, the replies to its successive RCPT commands; the last one repeats. Other mailboxes get
/// 250.
pub type RcptReplies = &'static [(&'static str, &'static [&'static str])];

/// A running mock SMTP server.
#[derive(Debug)]
pub struct MockSmtpServer {
    pub address: SocketAddr,
    state: Arc<SmtpState>,
}

#[derive(Debug, Default)]
struct SmtpState {
    replies: RcptReplies,
    /// The number of RCPT commands received for each mailbox.
    rcpt_counts: Mutex<HashMap<String, usize>>,
    delivered: Mutex<Vec<(String, String)>>,
    mail_added: Condvar,
}

impl MockSmtpServer {
    /// Starts a server on a free loopback port that responds to RCPT with `replies`.
    pub fn start(replies: RcptReplies) -> MockSmtpServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(SmtpState { replies, ..SmtpState::default() });
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let state = Arc::clone(&shared);
                thread::spawn(move || state.handle_connection(stream.unwrap()));
            }
        });
        MockSmtpServer { address, state }
    }

    /// Waits until at least `count` messages have been delivered. Returns all of them as (mailbox, subject),
    /// sorted by mailbox.
    pub fn wait_for_mail(&self, count: usize) -> Vec<(String, String)> {
        let deadline = Instant::now() + TEST_TIMEOUT;
        let mut delivered = self.state.delivered.lock().unwrap();
        while delivered.len() < count {
            let remaining = deadline.saturating_duration_since(Instant::now());
            assert!(!remaining.is_zero(), "timed out waiting for {count} messages; received {delivered:#?}");
            delivered = self.state.mail_added.wait_timeout(delivered, remaining).unwrap().0;
        }
        let mut delivered = delivered.clone();
        delivered.sort_by(|(a, _), (b, _)| a.cmp(b));
        delivered
    }
}

impl SmtpState {
    /// Runs one SMTP session, and records each accepted recipient with the subject.
    fn handle_connection(&self, mut stream: TcpStream) {
        let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map_while(Result::ok);
        let mut send_line = |words: &str| _ = stream.write_all(format!("{words}\r\n").as_bytes());
        let mut mailboxes = Vec::new();
        send_line("220 post office");
        while let Some(line) = lines.next() {
            match line.get(..4).unwrap_or_default() {
                "RCPT" => {
                    let mailbox = line.split(['<', '>']).nth(1).unwrap_or_default().to_owned();
                    let reply = self.next_rcpt_reply(&mailbox);
                    if reply.starts_with('2') {
                        mailboxes.push(mailbox);
                    }
                    send_line(reply);
                }
                "DATA" => {
                    send_line("354 go on");
                    let mail: Vec<_> = lines.by_ref().take_while(|line| line != ".").collect();
                    let subject = mail.iter().find_map(|line| line.strip_prefix("Subject: "));
                    let subject = subject.unwrap_or_default();
                    let delivered = mailboxes.drain(..).map(|mailbox| (mailbox, subject.to_owned()));
                    self.delivered.lock().unwrap().extend(delivered);
                    self.mail_added.notify_all();
                    send_line("250 taken");
                }
                "QUIT" => return send_line("221 bye"),
                _ => send_line("250 ok"),
            }
        }
    }

    /// Returns the configured reply to the next RCPT command for `mailbox`.
    fn next_rcpt_reply(&self, mailbox: &str) -> &'static str {
        let mut rcpt_counts = self.rcpt_counts.lock().unwrap();
        let count = rcpt_counts.entry(mailbox.to_owned()).or_default();
        let replies = self
            .replies
            .iter()
            .find(|(name, _)| *name == mailbox)
            .map_or(&["250 ok"][..], |(_, replies)| replies);
        let reply = replies[(*count).min(replies.len() - 1)];
        *count += 1;
        reply
    }
}
