//! The admin listener: HTTP for operators and their tools.
//!
//! Reading takes no token unless the files demand one, so the listener belongs on loopback or on an operator's own network.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::caller::Peer;
use super::desk::Desk;
use super::routes::router;
use super::seats::Seats;

/// The default address of the admin listener.
pub const DEFAULT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 9353);

/// Connections at a time; one more closes the oldest that reads no events.
const CONNECTIONS: usize = 64;
/// How long a connection may last, idle or not, unless it reads events.
const KEEP: Duration = Duration::from_secs(60);
/// How long responses under way may take when the server stops.
const DRAIN: Duration = Duration::from_secs(2);

/// Answers on `listener` until `stop` receives a value or its sender is dropped.
pub async fn serve(listener: TcpListener, desk: Desk, stop: oneshot::Receiver<()>) -> io::Result<()> {
    serve_seats(Seats::new(listener, CONNECTIONS, KEEP), desk, stop).await
}

async fn serve_seats(seats: Seats, desk: Desk, stop: oneshot::Receiver<()>) -> io::Result<()> {
    let (stop, overdue) = with_drain(async { _ = stop.await });
    let service = router(desk).into_make_service_with_connect_info::<Peer>();
    let served = axum::serve(seats, service).with_graceful_shutdown(stop);
    tokio::select! {
        served = served.into_future() => served,
        () = overdue => Ok(()),
    }
}

/// Gives `stop`, and a future that ends [`DRAIN`] later: a client that keeps its connection open does not keep the
/// server from ending.
pub(super) fn with_drain(
    stop: impl Future<Output = ()>,
) -> (impl Future<Output = ()>, impl Future<Output = ()>) {
    let (stopping, stopped) = oneshot::channel();
    let stop = async {
        stop.await;
        let _ = stopping.send(());
    };
    let overdue = async {
        let _ = stopped.await;
        sleep(DRAIN).await;
    };
    (stop, overdue)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::base::metrics::{Exposition, MetricKind};
    use crate::dns::wire::digest::HashedToken;
    use crate::insight::status::{ServerStatus, TargetStatus};
    use crate::io::admin::desk::{Refused, Whose};
    use crate::io::admin::events;
    use crate::io::admin::guard::Guard;
    use crate::io::admin::routes::BODY_MAX;
    use crate::serving::plan::access::{AdminAccess, AdminRole, AdminToken};

    /// An admin listener in this task's runtime.
    struct Admin {
        address: SocketAddr,
        stop: oneshot::Sender<()>,
        task: tokio::task::JoinHandle<io::Result<()>>,
    }

    fn desk() -> Desk {
        let granted =
            |name: &str, role| AdminToken { name: name.into(), role, token: HashedToken::new(name) };
        let tokens = vec![granted("secret", AdminRole::Push), granted("ana", AdminRole::Operate)];
        let access = Arc::new(AdminAccess { tokens, requires_read_token: false });
        Desk {
            names: Arc::new(["admin".to_owned()]),
            guard: Arc::new(Guard::new(move || Arc::clone(&access), drop)),
            events: Arc::default(),
            metrics: Arc::new(|| {
                let mut text = Exposition::default();
                text.family("steerdns_up", MetricKind::Gauge, "One.").add_sample(&[], 1_u64);
                text
            }),
            ready: Arc::new(|| Err("it warms up".into())),
            overrides: Arc::new(Vec::new),
            status: Arc::new(|| ServerStatus { version: "steerdns 1".into(), ..ServerStatus::default() }),
            nodes: Arc::new(|target| {
                let node = |key: String| vec![TargetStatus { node: key.into(), ..TargetStatus::default() }];
                target.map(node).ok_or_else(|| "which?".into())
            }),
            plan: Arc::new(|| json!({})),
            explain: Arc::new(Ok),
            map: Arc::new(|_| Err("no map".into())),
            records: Arc::new(|_| Ok(Vec::new())),
            audit: Arc::new(|count| Ok(count.into())),
            history: Arc::new(|_| Box::pin(async { Err("no history".into()) })),
            drill: Arc::new(|id| Box::pin(async move { id.map(Value::from).ok_or_else(|| "none".into()) })),
            change: Arc::new(|change, by| {
                Box::pin(async move { Ok(json!([change.asked, by.who, by.from])) })
            }),
            push: Arc::new(|push| match &push.whose {
                Whose::Node { cluster, node } if cluster == "sin" && node == "sin-1" => Ok(()),
                Whose::Device(device, ip) if device == "sin-1" && ip == "192.0.2.11" => Ok(()),
                _ => Err(Refused::Unknown("no such node".into())),
            }),
        }
    }

    async fn admin() -> Admin {
        admin_with(CONNECTIONS, KEEP).await
    }

    async fn admin_with(connections: usize, keep: Duration) -> Admin {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let seats = Seats::new(listener, connections, keep);
        Admin { address, stop, task: tokio::spawn(serve_seats(seats, desk(), stopped)) }
    }

    async fn said(admin: &Admin, request: &str) -> String {
        let mut client = TcpStream::connect(admin.address).await.unwrap();
        let head = format!("{request} HTTP/1.1\r\nHost: admin\r\nConnection: close\r\n\r\n");
        client.write_all(head.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn each_path_says_what_it_is_for() {
        let admin = admin().await;
        let metrics = said(&admin, "GET /metrics").await;
        assert!(metrics.starts_with("HTTP/1.1 200 OK\r\n"), "{metrics}");
        assert!(metrics.contains("content-type: text/plain; version=0.0.4; charset=utf-8\r\n"), "{metrics}");
        assert!(metrics.ends_with("# TYPE steerdns_up gauge\nsteerdns_up 1\n"), "{metrics}");
        let status = said(&admin, "GET /status").await;
        assert!(status.contains("content-type: application/json\r\n"), "{status}");
        assert!(status.contains("\"version\":\"steerdns 1\""), "{status}");
        assert!(said(&admin, "GET /healthz").await.ends_with("\r\n\r\nok\n"));
    }

    #[tokio::test]
    async fn a_page_that_gives_its_own_name_our_address_reads_nothing() {
        let admin = admin().await;
        let asked = async |path: &str, host: &str| {
            let mut client = TcpStream::connect(admin.address).await.unwrap();
            let head = format!("GET {path} HTTP/1.1\r\n{host}Connection: close\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.unwrap();
            answer
        };
        for ours in
            ["admin", "Admin.", "admin:9353", "127.0.0.1:9353", "[::1]:9353", "192.0.2.1", "LocalHost:80"]
        {
            let answer = asked("/status", &format!("Host: {ours}\r\n")).await;
            assert!(answer.starts_with("HTTP/1.1 200 "), "{ours}: {answer}");
        }
        for path in ["/status", "/metrics", "http://evil.example/status"] {
            for strange in
                ["evil.example", "127.0.0.1.evil.example:9353", "admin.evil.example", "1", "[]", "a b", ""]
            {
                let answer = asked(path, &format!("Host: {strange}\r\n")).await;
                let refused = ["HTTP/1.1 421 ", "HTTP/1.1 400 "];
                assert!(refused.iter().any(|status| answer.starts_with(status)), "{strange}: {answer}");
                assert!(!answer.contains("clusters") && !answer.contains("steerdns_up"), "{answer}");
            }
        }
        let told = asked("/status", "Host: evil.example:9353\r\n").await;
        let words = "`evil.example` is no name of this listener: ask by its address, or write the name into `[admin] names`";
        assert!(told.contains(words), "{told}");
        // `/healthz` tells nothing, and a request without Host comes from no browser.
        assert!(asked("/healthz", "Host: evil.example\r\n").await.ends_with("ok\n"));
        let mut client = TcpStream::connect(admin.address).await.unwrap();
        client.write_all(b"GET /status HTTP/1.0\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.0 200 "), "{answer}");
    }

    #[tokio::test]
    async fn another_path_is_told_which_there_are() {
        let admin = admin().await;
        let answer = said(&admin, "GET /metricz").await;
        assert!(answer.starts_with("HTTP/1.1 404 Not Found\r\n"), "{answer}");
        assert!(answer.contains("there is no `/metricz`, only /"), "{answer}");
        assert!(
            answer.contains("/metrics, ") && answer.contains("content-type: application/problem+json"),
            "{answer}"
        );
    }

    #[tokio::test]
    async fn changes_take_a_token_which_no_page_of_a_strangers_has() {
        let admin = admin().await;
        assert!(said(&admin, "POST /status").await.starts_with("HTTP/1.1 405 "));
        let reload = "POST /reload";
        let token = "Authorization: Bearer ana\r\n";
        assert!(told(&admin, reload, "", "").await.contains("401"));
        assert!(
            told(&admin, reload, "Content-Type: text/plain\r\nOrigin: http://evil.example\r\n", "")
                .await
                .contains("403")
        );
        assert!(
            told(&admin, reload, "Authorization: Bearer secret\r\n", "").await.contains("403"),
            "a node's"
        );
        assert!(told(&admin, reload, token, "").await.contains("200"));
        assert!(told(&admin, reload, token, "[]").await.contains("400"));
        let stranger = format!("{token}Sec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: cors\r\n");
        assert!(told(&admin, reload, &stranger, "").await.contains("403"));
        assert!(
            told(&admin, "OPTIONS /reload", "Origin: http://evil.example\r\n", "").await.contains("405"),
            "no CORS"
        );
    }

    #[tokio::test]
    async fn pages_of_strangers_get_no_work_done_and_links_are_followed() {
        let admin = admin().await;
        let site = "Sec-Fetch-Site: cross-site\r\n";
        assert!(told(&admin, "GET /explain", site, "").await.contains("403"));
        let link = format!("{site}Sec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: document\r\n");
        assert!(told(&admin, "GET /status", &link, "").await.contains("200"));
        assert!(told(&admin, "GET /status", &link.replace("document", "iframe"), "").await.contains("403"));
        // Without TLS, browsers leave Sec-Fetch-Site out.
        for (origin, status) in [
            ("http://evil.example", "403"),
            ("http://localhost", "403"),
            ("null", "403"),
            ("http://admin", "200"),
        ] {
            let answer = answered(&admin, "GET /status", &format!("Origin: {origin}\r\n"), b"").await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{origin}: {answer}");
            assert!(answer.contains("x-content-type-options: nosniff"), "{answer}");
        }
    }

    #[tokio::test]
    async fn who_looks_on_stays_as_long_as_he_reads_and_ends_with_the_server() {
        let desk = desk();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_stop, stopped) = oneshot::channel();
        let seats = Seats::new(listener, CONNECTIONS, Duration::from_millis(500));
        tokio::spawn(serve_seats(seats, desk.clone(), stopped));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET /events HTTP/1.1\r\nHost: admin\r\nLast-Event-ID: 5\r\n\r\n").await.unwrap();
        let mut heard = String::new();
        for number in 10..13 {
            let what = format!("event {number}");
            desk.events.tell(Duration::from_millis(number), events::Kind::Reload, &what, Value::Null);
            while !heard.contains(&what) {
                let mut octets = [0; 4096];
                let length = client.read(&mut octets).await.unwrap();
                assert!(length > 0, "{heard}");
                heard += std::str::from_utf8(&octets[..length]).unwrap();
            }
            // Longer than others may stay.
            sleep(Duration::from_millis(600)).await;
        }
        assert!(heard.contains("content-type: text/event-stream\r\n"), "{heard}");
        assert!(heard.contains("id: 9\ndata: ") && heard.contains("\"kind\":\"lost\""), "{heard}");
        assert!(heard.contains("id: 12\ndata: {"), "{heard}");
        desk.events.end();
        client.read_to_string(&mut heard).await.unwrap();
        assert!(heard.ends_with("\r\n0\r\n\r\n"), "{heard:?}");
    }

    /// The status line of the response to a request with a body.
    async fn told(admin: &Admin, request: &str, headers: &str, body: &str) -> String {
        answered(admin, request, headers, body.as_bytes()).await.lines().next().unwrap().to_owned()
    }

    async fn answered(admin: &Admin, request: &str, headers: &str, body: &[u8]) -> String {
        let mut client = TcpStream::connect(admin.address).await.unwrap();
        let length = body.len();
        let head = format!(
            "{request} HTTP/1.1\r\nHost: admin\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        client.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn who_has_the_token_may_say_how_busy_a_node_is() {
        let admin = admin().await;
        let bearer = |token: &str| format!("Authorization: Bearer {token}\r\n");
        let put = "PUT /load/sin/sin-1";
        let load = r#"{"load": 0.4}"#;
        assert!(told(&admin, put, &bearer("secret"), load).await.contains("200"));
        assert!(told(&admin, put, &bearer("wrong"), load).await.contains("401"));
        assert!(told(&admin, put, "", load).await.contains("401"));
        assert!(told(&admin, "PUT /load/sin/sin-9", &bearer("secret"), load).await.contains("404"));
        assert!(told(&admin, put, &bearer("secret"), "0.4").await.contains("422"));
        assert!(told(&admin, put, &bearer("secret"), &"x".repeat(BODY_MAX + 1)).await.contains("413"));
    }

    #[tokio::test]
    async fn whatever_is_wrong_with_a_push_of_load_comes_as_a_problem() {
        let admin = admin().await;
        let long = "x".repeat(BODY_MAX + 1);
        let cases: [(&str, &[u8], u16); 4] = [
            ("PUT /load/sin/sin-1", long.as_bytes(), 413),
            ("PUT /load/sin/sin-1", b"\xff", 400),
            ("PUT /load/sin/%ff", b"{}", 400),
            ("POST /load/srs", b"\xff", 400),
        ];
        for (request, body, status) in cases {
            let answer = answered(&admin, request, "Authorization: Bearer secret\r\n", body).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {answer}");
            assert!(answer.contains("content-type: application/problem+json\r\n"), "{request}: {answer}");
        }
    }

    #[tokio::test]
    async fn the_heartbeat_of_an_srs_is_understood() {
        let admin = admin().await;
        // As SRS 6 writes it, shortened.
        let heartbeat = r#"{"device_id":"sin-1","ip":"192.0.2.11","summaries":{"code":0,"data":{"ok":true,"now_ms":1,
            "self":{"version":"6.0","cpu_percent":0.05},"system":{"cpu_percent":0.42,"net_sendi_bytes":1}}}}"#;
        let post = "POST /load/srs?token=secret";
        assert!(told(&admin, post, "", heartbeat).await.contains("200"));
        assert!(told(&admin, "POST /load/srs", "", heartbeat).await.contains("401"));
        assert!(told(&admin, post, "", r#"{"device_id":"sin-1","ip":"192.0.2.11"}"#).await.contains("422"));
    }

    #[tokio::test]
    async fn connections_that_are_held_open_give_way_in_time() {
        let admin = admin_with(2, Duration::from_secs(1)).await;
        let mut held = Vec::new();
        for _ in 0..10 {
            held.push(TcpStream::connect(admin.address).await.unwrap());
        }
        assert!(said(&admin, "GET /healthz").await.ends_with("ok\n"));
        assert_eq!(held[0].read(&mut [0]).await.unwrap(), 0, "its time was over");
    }

    #[tokio::test]
    async fn half_a_request_keeps_nobody_out() {
        let admin = admin_with(2, KEEP).await;
        let mut held = Vec::new();
        for head in [
            "GET /healthz HTTP/1.1\r\nHost: adm",
            "",
            "PUT /load/sin/sin-1 HTTP/1.1\r\nContent-Length: 9\r\n\r\n{",
        ] {
            for _ in 0..3 {
                let mut client = TcpStream::connect(admin.address).await.unwrap();
                client.write_all(head.as_bytes()).await.unwrap();
                held.push(client);
            }
            let asked = tokio::time::timeout(KEEP / 2, said(&admin, "GET /healthz"));
            assert!(asked.await.expect("it is answered at once").ends_with("ok\n"), "{head}");
        }
    }

    #[tokio::test]
    async fn it_stops_when_told_though_a_client_holds_on() {
        let admin = admin().await;
        let _silent = TcpStream::connect(admin.address).await.unwrap();
        assert!(said(&admin, "GET /healthz").await.ends_with("ok\n"));
        admin.stop.send(()).unwrap();
        admin.task.await.unwrap().unwrap();
        assert!(TcpStream::connect(admin.address).await.is_err());
    }
}
