//! The admin listener: an HTTP or HTTPS server for operators and their tools.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::authorization::AdminPeer;
use super::backend::SharedBackend;
use super::connection_limit::LimitedListener;
use super::routes::build_router;
use super::tls_listener::TlsListener;

/// The connection limit. A further connection closes the oldest one that is not streaming events.
pub const MAX_CONNECTIONS: usize = 64;
/// How long a connection may stay open, idle or not, unless it is streaming events.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);
/// How long in-flight responses may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves admin requests on `listener` until `stop` completes.
pub async fn serve(
    listener: TcpListener,
    tls: Option<rustls::ServerConfig>,
    backend: SharedBackend,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let listener = LimitedListener::new(listener, MAX_CONNECTIONS, CONNECTION_LIFETIME);
    match tls {
        Some(tls) => serve_until_stopped(TlsListener::new(listener, tls)?, backend, stop).await,
        None => serve_until_stopped(listener, backend, stop).await,
    }
}

/// Serves the admin API until `stop` resolves, then lets open connections finish until the drain deadline.
async fn serve_until_stopped<L: Listener<Addr = SocketAddr>>(
    listener: L,
    backend: SharedBackend,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()>
where
    AdminPeer: for<'s> Connected<IncomingStream<'s, L>>,
{
    let (stop, drain_deadline) = with_drain_deadline(stop);
    let service = build_router(backend).into_make_service_with_connect_info::<AdminPeer>();
    let served = axum::serve(listener, service).with_graceful_shutdown(stop);
    tokio::select! {
        served = served.into_future() => served,
        () = drain_deadline => Ok(()),
    }
}

/// Returns `stop` together with a future that completes [`DRAIN_TIMEOUT`] after it, so that a client that
/// holds its connection open cannot block shutdown.
pub(super) fn with_drain_deadline(
    stop: impl Future<Output = ()>,
) -> (impl Future<Output = ()>, impl Future<Output = ()>) {
    let (stopping, stopped) = oneshot::channel();
    let stop = async {
        stop.await;
        let _ = stopping.send(());
    };
    let drain_deadline = async {
        let _ = stopped.await;
        sleep(DRAIN_TIMEOUT).await;
    };
    (stop, drain_deadline)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use std::sync::Arc;

    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::admin::backend::{AdminBackend, AuditContext};
    use crate::admin::error::AdminError;
    use crate::admin::events;
    use crate::admin::explain_request::ExplainRequest;
    use crate::admin::override_preview::{OverrideAction, OverridePreview};
    use crate::admin::requests::{
        ChangeRequest, HistoryRequest, LoadReporter, MapRequest, PushedLoad, RecordQuery,
    };
    use crate::admin::responses::{ChangeResponse, DrillStatus, ListedRecord};
    use crate::admin::routes::MAX_BODY_BYTES;
    use crate::admin::token_auth::TokenAuthenticator;
    use steerdns_core::authority::impact::coverage_map::CoverageMap;
    use steerdns_core::authority::plan::access::{AdminAccess, AdminRole, AdminToken};
    use steerdns_core::authority::publisher::live_state::LiveState;
    use steerdns_core::base::metrics::{Exposition, MetricKind};
    use steerdns_core::dns::wire::digest::HashedToken;
    use steerdns_core::observability::event::EventPayload;
    use steerdns_core::observability::explain::AnswerExplanation;
    use steerdns_core::observability::history::activity::ActivityIndex;
    use steerdns_core::observability::history::entry::HistoryPage;
    use steerdns_core::observability::series::store::SeriesStore;
    use steerdns_core::observability::series::view::{SeriesRequest, SeriesView};
    use steerdns_core::observability::status::node_survey::PendingNode;
    use steerdns_core::observability::status::{OverrideStatus, ServerStatus, TargetStatus};

    /// An admin listener running on the test's runtime.
    struct TestListener {
        address: SocketAddr,
        stop: oneshot::Sender<()>,
        task: tokio::task::JoinHandle<io::Result<()>>,
    }

    fn test_backend() -> SharedBackend {
        let granted =
            |name: &str, role| AdminToken { name: name.into(), role, token: HashedToken::new(name) };
        let tokens = vec![granted("secret", AdminRole::Push), granted("ana", AdminRole::Operate)];
        let access = Arc::new(AdminAccess { tokens, ..AdminAccess::default() });
        Arc::new(TestBackend {
            allowed_hosts: vec!["admin".into()],
            authenticator: TokenAuthenticator::new(move || Arc::clone(&access), drop),
            events: Arc::default(),
        })
    }

    struct TestBackend {
        allowed_hosts: Vec<String>,
        authenticator: TokenAuthenticator,
        events: Arc<events::EventLog>,
    }

    #[async_trait::async_trait]
    impl AdminBackend for TestBackend {
        fn allowed_hosts(&self) -> &[String] {
            &self.allowed_hosts
        }

        fn authenticator(&self) -> &TokenAuthenticator {
            &self.authenticator
        }

        fn events(&self) -> &Arc<events::EventLog> {
            &self.events
        }

        fn metrics(&self) -> Exposition {
            let mut text = Exposition::default();
            text.family("steerdns_up", MetricKind::Gauge, "One.").add_sample(&[], 1_u64);
            text
        }

        fn check_ready(&self) -> Result<(), AdminError> {
            Err(AdminError::unavailable("warming up"))
        }

        fn status(&self) -> ServerStatus {
            ServerStatus { version: "steerdns 1".into(), ..ServerStatus::default() }
        }

        fn overrides(&self) -> Vec<OverrideStatus> {
            Vec::new()
        }

        fn preview_override(
            &self,
            _: OverrideAction,
            _: &str,
            _: &str,
        ) -> Result<OverridePreview, AdminError> {
            Err(AdminError::not_found("no nodes"))
        }

        fn nodes(&self, target: Option<&str>) -> Result<Vec<TargetStatus>, AdminError> {
            let key = target.ok_or_else(|| AdminError::invalid("which?"))?;
            Ok(vec![TargetStatus { node: key.into(), ..TargetStatus::default() }])
        }

        async fn pending_nodes(&self, _: &str, _: Duration) -> Result<Vec<PendingNode>, AdminError> {
            Ok(Vec::new())
        }

        fn plan(&self) -> Value {
            json!({})
        }

        fn explain(&self, _: &ExplainRequest) -> Result<AnswerExplanation, AdminError> {
            Err(AdminError::not_found("no service"))
        }

        fn routing_map(&self, _: &MapRequest) -> Result<CoverageMap, AdminError> {
            Err(AdminError::not_found("no map"))
        }

        fn series(&self, request: &SeriesRequest) -> Result<SeriesView, AdminError> {
            Ok(SeriesView::new(&SeriesStore::default(), request, Duration::from_secs(1_800_000_000)))
        }

        fn dynamic_records(&self, _: &RecordQuery) -> Result<Vec<ListedRecord>, AdminError> {
            Ok(Vec::new())
        }

        fn audit_entries(&self, count: usize) -> Result<Vec<Value>, AdminError> {
            Ok(vec![count.into()])
        }

        fn activity(&self) -> Result<Arc<ActivityIndex>, AdminError> {
            Ok(Arc::default())
        }

        async fn history(&self, _: HistoryRequest) -> Result<HistoryPage, AdminError> {
            Err(AdminError::conflict("no history"))
        }

        async fn poll_drill(&self, id: Option<u64>) -> Result<DrillStatus, AdminError> {
            id.map(|_| DrillStatus::default()).ok_or_else(|| AdminError::not_found("none"))
        }

        async fn live_state(&self) -> Result<LiveState, AdminError> {
            Ok(LiveState::default())
        }

        fn replace_status(&self) -> crate::admin::responses::ReplaceStatus {
            Default::default()
        }

        async fn apply_change(
            self: Arc<Self>,
            _: ChangeRequest,
            audit: AuditContext,
        ) -> Result<ChangeResponse, AdminError> {
            let outcome = json!([audit.params, audit.actor.name, audit.actor.origin]).to_string();
            Ok(ChangeResponse::Outcome(outcome.into()))
        }

        async fn audit_malformed_change(&self, _: &'static str, _: AuditContext, _: &AdminError) {}

        fn report_load(&self, report: &PushedLoad) -> Result<(), AdminError> {
            match &report.reporter {
                LoadReporter::Node { cluster, node } if cluster == "sin" && node == "sin-1" => Ok(()),
                LoadReporter::SrsDevice(device, ip) if device == "sin-1" && ip == "192.0.2.11" => Ok(()),
                _ => Err(AdminError::not_found("no such node")),
            }
        }

        fn log_rejected_heartbeat(&self, _: std::net::IpAddr, _: &str) {}
    }

    async fn start_listener() -> TestListener {
        start_listener_with_limits(MAX_CONNECTIONS, CONNECTION_LIFETIME).await
    }

    async fn start_listener_with_limits(connections: usize, lifetime: Duration) -> TestListener {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let limited_listener = LimitedListener::new(listener, connections, lifetime);
        TestListener {
            address,
            stop,
            task: tokio::spawn(serve_until_stopped(limited_listener, test_backend(), async {
                _ = stopped.await
            })),
        }
    }

    async fn fetch(admin: &TestListener, request: &str) -> String {
        let mut client = TcpStream::connect(admin.address).await.unwrap();
        let head = format!("{request} HTTP/1.1\r\nHost: admin\r\nConnection: close\r\n\r\n");
        client.write_all(head.as_bytes()).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn routes_return_their_content_and_media_type() {
        let admin = start_listener().await;
        let metrics = fetch(&admin, "GET /metrics").await;
        assert!(metrics.starts_with("HTTP/1.1 200 OK\r\n"), "{metrics}");
        assert!(metrics.contains("content-type: text/plain; version=0.0.4; charset=utf-8\r\n"), "{metrics}");
        assert!(metrics.ends_with("# TYPE steerdns_up gauge\nsteerdns_up 1\n"), "{metrics}");
        let status = fetch(&admin, "GET /status").await;
        assert!(status.contains("content-type: application/json\r\n"), "{status}");
        assert!(status.contains("\"version\":\"steerdns 1\""), "{status}");
        assert!(fetch(&admin, "GET /healthz").await.ends_with("\r\n\r\nok\n"));
    }

    #[tokio::test]
    async fn series_default_to_the_last_hour_and_reject_an_unknown_range() {
        let admin = start_listener().await;
        assert!(fetch(&admin, "GET /series").await.contains("\"range\":\"hour\""));
        assert!(fetch(&admin, "GET /series?range=week").await.contains("\"step_s\":1800"));
        let response = fetch(&admin, "GET /series?range=month").await;
        assert!(response.starts_with("HTTP/1.1 422 ") && response.contains("found `month`"), "{response}");
    }

    #[tokio::test]
    async fn dns_rebinding_is_rejected() {
        let admin = start_listener().await;
        let get_with_host = async |path: &str, host: &str| {
            let mut client = TcpStream::connect(admin.address).await.unwrap();
            let head = format!("GET {path} HTTP/1.1\r\n{host}Connection: close\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            response
        };
        for allowed in
            ["admin", "Admin.", "admin:9353", "127.0.0.1:9353", "[::1]:9353", "192.0.2.1", "LocalHost:80"]
        {
            let response = get_with_host("/status", &format!("Host: {allowed}\r\n")).await;
            assert!(response.starts_with("HTTP/1.1 200 "), "{allowed}: {response}");
        }
        for path in ["/status", "/metrics", "http://evil.example/status"] {
            for foreign in
                ["evil.example", "127.0.0.1.evil.example:9353", "admin.evil.example", "1", "[]", "a b", ""]
            {
                let response = get_with_host(path, &format!("Host: {foreign}\r\n")).await;
                let rejected = ["HTTP/1.1 421 ", "HTTP/1.1 400 "];
                assert!(rejected.iter().any(|status| response.starts_with(status)), "{foreign}: {response}");
                assert!(!response.contains("clusters") && !response.contains("steerdns_up"), "{response}");
            }
        }
        let rejection = get_with_host("/status", "Host: evil.example:9353\r\n").await;
        let message = "host `evil.example` is not allowed";
        assert!(rejection.contains(message), "{rejection}");
        // `/healthz` reveals nothing, and a request without Host does not come from a browser.
        assert!(get_with_host("/healthz", "Host: evil.example\r\n").await.ends_with("ok\n"));
        let mut client = TcpStream::connect(admin.address).await.unwrap();
        client.write_all(b"GET /status HTTP/1.0\r\n\r\n").await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 200 "), "{response}");
    }

    #[tokio::test]
    async fn unknown_path_lists_the_valid_paths() {
        let admin = start_listener().await;
        let response = fetch(&admin, "GET /metricz").await;
        assert!(response.starts_with("HTTP/1.1 404 Not Found\r\n"), "{response}");
        assert!(response.contains("path `/metricz` not found; valid paths: /"), "{response}");
        assert!(
            response.contains("/metrics, ") && response.contains("content-type: application/problem+json"),
            "{response}"
        );
    }

    #[tokio::test]
    async fn changes_require_an_operator_token_and_reject_cross_site_requests() {
        let admin = start_listener().await;
        assert!(fetch(&admin, "POST /status").await.starts_with("HTTP/1.1 405 "));
        let reload = "POST /reload";
        let token = "Authorization: Bearer ana\r\n";
        assert!(fetch_status_line(&admin, reload, "", "").await.contains("401"));
        assert!(
            fetch_status_line(
                &admin,
                reload,
                "Content-Type: text/plain\r\nOrigin: http://evil.example\r\n",
                ""
            )
            .await
            .contains("403")
        );
        assert!(
            fetch_status_line(&admin, reload, "Authorization: Bearer secret\r\n", "").await.contains("403"),
            "a `push` token cannot trigger a reload"
        );
        assert!(fetch_status_line(&admin, reload, token, "").await.contains("200"));
        assert!(fetch_status_line(&admin, reload, token, "[]").await.contains("400"));
        let cross_site = format!("{token}Sec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: cors\r\n");
        assert!(fetch_status_line(&admin, reload, &cross_site, "").await.contains("403"));
        assert!(
            fetch_status_line(&admin, "OPTIONS /reload", "Origin: http://evil.example\r\n", "")
                .await
                .contains("405"),
            "no CORS"
        );
    }

    #[tokio::test]
    async fn cross_site_requests_are_rejected_except_followed_links() {
        let admin = start_listener().await;
        let site = "Sec-Fetch-Site: cross-site\r\n";
        assert!(fetch_status_line(&admin, "GET /explain", site, "").await.contains("403"));
        let link = format!("{site}Sec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: document\r\n");
        assert!(fetch_status_line(&admin, "GET /status", &link, "").await.contains("200"));
        assert!(
            fetch_status_line(&admin, "GET /status", &link.replace("document", "iframe"), "")
                .await
                .contains("403")
        );
        // Without TLS, browsers omit Sec-Fetch-Site.
        for (origin, status) in [
            ("http://evil.example", "403"),
            ("http://localhost", "403"),
            ("null", "403"),
            ("http://admin", "200"),
        ] {
            let response =
                fetch_with_body(&admin, "GET /status", &format!("Origin: {origin}\r\n"), b"").await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{origin}: {response}");
            assert!(response.contains("x-content-type-options: nosniff"), "{response}");
        }
    }

    #[tokio::test]
    async fn event_stream_outlives_the_connection_lifetime_and_ends_at_shutdown() {
        let backend = test_backend();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let limited_listener = LimitedListener::new(listener, MAX_CONNECTIONS, Duration::from_millis(500));
        tokio::spawn(serve_until_stopped(limited_listener, backend.clone(), std::future::pending()));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET /events HTTP/1.1\r\nHost: admin\r\nLast-Event-ID: 5\r\n\r\n").await.unwrap();
        let mut received = String::new();
        for number in 10..13 {
            let message = format!("event {number}");
            let event =
                EventPayload::Drill { kill: "sin".into(), who: "ana".into(), description: message.clone() };
            backend.events().publish(Duration::from_millis(number), &event);
            while !received.contains(&message) {
                let mut buffer = [0; 4096];
                let length = client.read(&mut buffer).await.unwrap();
                assert!(length > 0, "{received}");
                received += std::str::from_utf8(&buffer[..length]).unwrap();
            }
            // Longer than the connection lifetime.
            sleep(Duration::from_millis(600)).await;
        }
        assert!(received.contains("content-type: text/event-stream\r\n"), "{received}");
        assert!(received.contains("id: 9\ndata: ") && received.contains("\"kind\":\"lost\""), "{received}");
        assert!(received.contains("id: 12\ndata: {"), "{received}");
        backend.events().close();
        client.read_to_string(&mut received).await.unwrap();
        assert!(received.ends_with("\r\n0\r\n\r\n"), "{received:?}");
    }

    /// Sends a request with a body and returns the status line of the response.
    async fn fetch_status_line(admin: &TestListener, request: &str, headers: &str, body: &str) -> String {
        fetch_with_body(admin, request, headers, body.as_bytes()).await.lines().next().unwrap().to_owned()
    }

    async fn fetch_with_body(admin: &TestListener, request: &str, headers: &str, body: &[u8]) -> String {
        let mut client = TcpStream::connect(admin.address).await.unwrap();
        let length = body.len();
        let head = format!(
            "{request} HTTP/1.1\r\nHost: admin\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        client.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn load_reports_require_a_push_token() {
        let admin = start_listener().await;
        let bearer = |token: &str| format!("Authorization: Bearer {token}\r\n");
        let put = "PUT /load/sin/sin-1";
        let load = r#"{"load": 0.4}"#;
        assert!(fetch_status_line(&admin, put, &bearer("secret"), load).await.contains("200"));
        assert!(fetch_status_line(&admin, put, &bearer("wrong"), load).await.contains("401"));
        assert!(fetch_status_line(&admin, put, "", load).await.contains("401"));
        assert!(
            fetch_status_line(&admin, "PUT /load/sin/sin-9", &bearer("secret"), load).await.contains("404")
        );
        assert!(fetch_status_line(&admin, put, &bearer("secret"), "0.4").await.contains("422"));
        assert!(
            fetch_status_line(&admin, put, &bearer("secret"), &"x".repeat(MAX_BODY_BYTES + 1))
                .await
                .contains("413")
        );
    }

    #[tokio::test]
    async fn invalid_load_reports_return_problem_json() {
        let admin = start_listener().await;
        let long = "x".repeat(MAX_BODY_BYTES + 1);
        let cases: [(&str, &[u8], u16); 4] = [
            ("PUT /load/sin/sin-1", long.as_bytes(), 413),
            ("PUT /load/sin/sin-1", b"\xff", 400),
            ("PUT /load/sin/%ff", b"{}", 400),
            ("POST /load/srs", b"\xff", 400),
        ];
        for (request, body, status) in cases {
            let response = fetch_with_body(&admin, request, "Authorization: Bearer secret\r\n", body).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {response}");
            assert!(response.contains("content-type: application/problem+json\r\n"), "{request}: {response}");
        }
    }

    #[tokio::test]
    async fn srs_heartbeat_is_accepted() {
        let admin = start_listener().await;
        // A shortened SRS 6 heartbeat.
        let heartbeat = r#"{"device_id":"sin-1","ip":"192.0.2.11","summaries":{"code":0,"data":{"ok":true,"now_ms":1,
            "self":{"version":"6.0","cpu_percent":0.05},"system":{"cpu_percent":0.42,"net_sendi_bytes":1}}}}"#;
        let post = "POST /load/srs/token/secret";
        for request in [post, "POST /load/srs?token=secret"] {
            assert!(fetch_status_line(&admin, request, "", heartbeat).await.contains("200"), "{request}");
        }
        assert!(fetch_status_line(&admin, "POST /load/srs", "", heartbeat).await.contains("401"));
        assert!(
            fetch_status_line(&admin, post, "", r#"{"device_id":"sin-1","ip":"192.0.2.11"}"#)
                .await
                .contains("422")
        );
    }

    #[tokio::test]
    async fn heartbeat_routes_do_not_hide_a_cluster_named_srs() {
        let admin = start_listener().await;
        for request in ["PUT /load/srs/srs-1", "PUT /load/srs/tokyo-1"] {
            let response =
                fetch_with_body(&admin, request, "Authorization: Bearer secret\r\n", br#"{"load": 0.5}"#)
                    .await;
            assert!(response.contains("no such node"), "{request}: {response}");
        }
    }

    #[tokio::test]
    async fn idle_connections_are_closed_for_new_ones() {
        let admin = start_listener_with_limits(2, Duration::from_secs(1)).await;
        let mut held = Vec::new();
        for _ in 0..10 {
            held.push(TcpStream::connect(admin.address).await.unwrap());
        }
        assert!(fetch(&admin, "GET /healthz").await.ends_with("ok\n"));
        assert_eq!(held[0].read(&mut [0]).await.unwrap(), 0, "the connection has expired");
    }

    #[tokio::test]
    async fn incomplete_requests_do_not_block_other_clients() {
        let admin = start_listener_with_limits(2, CONNECTION_LIFETIME).await;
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
            let response = tokio::time::timeout(CONNECTION_LIFETIME / 2, fetch(&admin, "GET /healthz"));
            assert!(response.await.expect("the request is answered immediately").ends_with("ok\n"), "{head}");
        }
    }

    #[tokio::test]
    async fn shutdown_completes_despite_an_open_connection() {
        let admin = start_listener().await;
        let _silent = TcpStream::connect(admin.address).await.unwrap();
        assert!(fetch(&admin, "GET /healthz").await.ends_with("ok\n"));
        admin.stop.send(()).unwrap();
        admin.task.await.unwrap().unwrap();
        assert!(TcpStream::connect(admin.address).await.is_err());
    }
}
