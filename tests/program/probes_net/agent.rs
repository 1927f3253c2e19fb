//! Tests probes that use HAProxy's agent-check protocol, with a range of status lines.

use std::net::SocketAddr;

use steerdns_core::health::check::CheckKind;
use steerdns_core::health::probe_details::ProbeDetail;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::support::probing::{LONG_TIMEOUT, SHORT_TIMEOUT, probe_with_details};

/// Starts an agent that sends `line`, and then closes the connection unless `keep_open` is set.
async fn spawn_agent(line: &str, keep_open: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (addr, line) = (listener.local_addr().unwrap(), line.to_owned());
    tokio::spawn(async move {
        let mut open_streams = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(line.as_bytes()).await;
            open_streams.extend(keep_open.then_some(stream));
        }
    });
    addr
}

#[tokio::test]
async fn agent_status_line_determines_the_result() {
    let load = |used: f64| ProbeDetail::Load { used };
    let cases = [
        ("up\n", "succeeded", vec![ProbeDetail::Drain(false)]),
        ("ready 75%\r\n", "succeeded", vec![ProbeDetail::Drain(false), load(0.25)]),
        ("up 120%\n", "succeeded", vec![ProbeDetail::Drain(false), load(0.0)]),
        ("drain\n", "succeeded", vec![ProbeDetail::Drain(true)]),
        ("0%\n", "succeeded", vec![ProbeDetail::Drain(true), load(1.0)]),
        ("down#disk full\n", "agent: reported `down` (disk full)", vec![]),
        ("maint\nup\n", "agent: reported `maint`", vec![]),
        ("up stopped\n", "agent: reported `stopped`", vec![]),
        (
            "220 mail.example.com ESMTP\r\n",
            "agent: unrecognized status line `220 mail.example.com ESMTP`",
            vec![],
        ),
    ];
    for (line, expected, details) in cases {
        // The newline is enough: the agent does not have to close the connection.
        for keep_open in [true, false] {
            let result =
                probe_with_details(CheckKind::Agent, spawn_agent(line, keep_open).await, LONG_TIMEOUT).await;
            assert_eq!(result, (expected.to_owned(), details.clone()), "{line}");
        }
    }
}

#[tokio::test]
async fn agent_without_a_complete_line_fails() {
    let cases = [
        ("up", false, "agent: connection closed before the end of the status line"),
        ("", false, "agent: connection closed before the end of the status line"),
        ("up", true, "agent: no response within 400 ms"),
        (&"up ".repeat(100), true, "agent: status line exceeds 256 bytes"),
    ];
    for (line, keep_open, expected) in cases {
        let deadline = if expected.contains("no response") { SHORT_TIMEOUT } else { LONG_TIMEOUT };
        assert_eq!(
            probe_with_details(CheckKind::Agent, spawn_agent(line, keep_open).await, deadline).await.0,
            expected,
            "{line}"
        );
    }
}
