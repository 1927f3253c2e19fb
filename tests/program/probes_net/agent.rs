//! HAProxy's agent-check, with many status lines.

use std::net::SocketAddr;

use steerdns::health::check::CheckKind;
use steerdns::health::probe_details::ProbeDetail;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::support::probing::{LONG, SHORT, learned};

/// An agent that sends this line; if it `stays`, it keeps the connection open.
async fn agent(says: &str, stays: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (at, says) = (listener.local_addr().unwrap(), says.to_owned());
    tokio::spawn(async move {
        let mut kept = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(says.as_bytes()).await;
            kept.extend(stays.then_some(stream));
        }
    });
    at
}

#[tokio::test]
async fn an_agent_is_taken_at_its_word() {
    let load = |used: f64| ProbeDetail::Load { used };
    let cases = [
        ("up\n", "succeeded", vec![ProbeDetail::Drain(false)]),
        ("ready 75%\r\n", "succeeded", vec![ProbeDetail::Drain(false), load(0.25)]),
        ("up 120%\n", "succeeded", vec![ProbeDetail::Drain(false)]),
        ("drain\n", "succeeded", vec![ProbeDetail::Drain(true)]),
        ("0%\n", "succeeded", vec![ProbeDetail::Drain(true), load(1.0)]),
        ("down#disk full\n", "agent: down: disk full", vec![]),
        ("maint\nup\n", "agent: maint", vec![]),
        ("up stopped\n", "agent: stopped", vec![]),
        ("220 mail.example.com ESMTP\r\n", "agent: says `220 mail.example.com ESMTP`", vec![]),
    ];
    for (says, told, notes) in cases {
        // The line's end is enough: the agent need not close.
        for stays in [true, false] {
            let heard = learned(CheckKind::Agent, agent(says, stays).await, LONG).await;
            assert_eq!(heard, (told.to_owned(), notes.clone()), "{says}");
        }
    }
}

#[tokio::test]
async fn an_agent_without_a_whole_line_fails() {
    let cases = [
        ("up", false, "agent: closed before the end of the line"),
        ("", false, "agent: closed before the end of the line"),
        ("up", true, "agent: no answer within 400 ms"),
        (&"up ".repeat(100), true, "agent: no end of the line within 256 octets"),
    ];
    for (says, stays, told) in cases {
        let allowed = if told.contains("no answer") { SHORT } else { LONG };
        assert_eq!(learned(CheckKind::Agent, agent(says, stays).await, allowed).await.0, told, "{says}");
    }
}
