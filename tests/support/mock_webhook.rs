//! A mock webhook on loopback that records requests and responds as configured. It ignores `ProbesBehind`
//! alerts, which can fire on any busy machine.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Instant;

use serde_json::Value;

use super::server_process::TEST_TIMEOUT;

/// How the webhook responds to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MockReply {
    /// Responds with this HTTP status.
    Status(u16),
    /// Keeps the connection open without responding, until [`MockWebhook::close_hung_connections`].
    Hang,
}

/// A recorded request.
#[derive(Clone, Debug)]
pub struct RecordedRequest {
    /// The request line and headers.
    pub head: String,
    /// The body, as a JSON string if it is not valid JSON.
    pub body: Value,
    /// The status and body of the response, if a [`RequestHandler`] produced it.
    pub response: Option<(u16, String)>,
}

/// Returns the HTTP status and body for a request.
pub type RequestHandler = fn(&RecordedRequest) -> (u16, String);

/// A running mock webhook.
#[derive(Debug)]
pub struct MockWebhook {
    pub address: SocketAddr,
    state: Arc<WebhookState>,
}

#[derive(Debug, Default)]
struct WebhookState {
    requests: Mutex<Vec<RecordedRequest>>,
    request_added: Condvar,
    replies: Mutex<VecDeque<MockReply>>,
    hung_connections: Mutex<Vec<TcpStream>>,
    handler: Option<RequestHandler>,
}

impl MockWebhook {
    /// Starts a webhook that sends these replies in order, and status 200 after that.
    pub fn start(replies: &[MockReply]) -> MockWebhook {
        MockWebhook::spawn(WebhookState {
            replies: Mutex::new(replies.iter().copied().collect()),
            ..WebhookState::default()
        })
    }

    /// Starts a webhook whose responses come from `handler`.
    pub fn with_handler(handler: RequestHandler) -> MockWebhook {
        MockWebhook::spawn(WebhookState { handler: Some(handler), ..WebhookState::default() })
    }

    /// Binds a loopback port and serves requests on a new thread.
    fn spawn(state: WebhookState) -> MockWebhook {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(state);
        let thread_state = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming() {
                thread_state.handle_connection(stream.unwrap());
            }
        });
        MockWebhook { address, state }
    }

    /// Waits until at least `count` requests have arrived, and returns all of them.
    pub fn wait_for_requests(&self, count: usize) -> Vec<RecordedRequest> {
        let deadline = Instant::now() + TEST_TIMEOUT;
        let mut requests = self.state.requests.lock().unwrap();
        while requests.len() < count {
            let remaining = deadline.saturating_duration_since(Instant::now());
            assert!(!remaining.is_zero(), "timed out waiting for {count} requests; received {requests:#?}");
            requests = self.state.request_added.wait_timeout(requests, remaining).unwrap().0;
        }
        requests.clone()
    }

    /// Closes the connections that were left without a response.
    pub fn close_hung_connections(&self) {
        self.state.hung_connections.lock().unwrap().clear();
    }
}

impl WebhookState {
    /// Reads one HTTP request, records it, and responds as configured.
    fn handle_connection(&self, stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let (mut head, mut length) = (String::new(), 0);
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line).unwrap_or(0) == 0 || line == "\r\n" {
                break;
            }
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
            head += &line;
        }
        let mut body = vec![0; length];
        if reader.read_exact(&mut body).is_err() || head.is_empty() {
            return;
        }
        let body: Value =
            serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into());
        if body["alert"] == "ProbesBehind" {
            let _ = (&stream).write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            return;
        }
        let mut request = RecordedRequest { head, body, response: None };
        request.response = self.handler.map(|handler| handler(&request));
        let reply = self.replies.lock().unwrap().pop_front().unwrap_or(MockReply::Status(200));
        // Hold the lock while writing the response, so that a test that sees its effect also finds the
        // request recorded.
        let mut requests = self.requests.lock().unwrap();
        match reply {
            MockReply::Status(status) => {
                let (status, response_body) =
                    request.response.clone().unwrap_or((status, "its own words".into()));
                let response = format!(
                    "HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{response_body}",
                    response_body.len()
                );
                let _ = (&stream).write_all(response.as_bytes());
            }
            MockReply::Hang => self.hung_connections.lock().unwrap().push(stream),
        }
        requests.push(request);
        self.request_added.notify_all();
    }
}
