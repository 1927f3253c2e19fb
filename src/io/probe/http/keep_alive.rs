//! Sends the requests of one probe on one connection, unless the server closes it. A distant node has no time for a
//! TCP and TLS handshake per request.

use std::time::Duration;

use hyper::Response;
use hyper::body::Incoming;

use super::body::BodyReader;
use super::client::{HttpConnection, HttpOrigin, ProbeRequest};
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::target::ProbeSpec;

/// How long to wait for the unneeded rest of a body. A short body arrives right after its headers.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) struct KeepAliveClient {
    pub(crate) origin: HttpOrigin,
    /// A connection whose last response was read completely.
    idle: Option<HttpConnection>,
    has_changed_host: bool,
}

impl KeepAliveClient {
    pub(crate) fn new(origin: HttpOrigin) -> KeepAliveClient {
        KeepAliveClient { origin, idle: None, has_changed_host: false }
    }

    /// Like [`HttpOrigin::resolve_uri`], but also accepts the probed node's own hostname, which all later requests then use.
    pub(crate) fn follow_uri(
        &mut self,
        spec: &ProbeSpec,
        reference: &[u8],
        base: &str,
    ) -> Result<String, &'static str> {
        self.origin.resolve_uri(reference, base).or_else(|reason| {
            let hostnames = spec.check.node_zones.iter().flat_map(|zone| {
                [spec.site_key(), &spec.key.cluster]
                    .map(|cluster| format!("{}.{cluster}.{zone}", spec.key.node))
            });
            let mut origins = hostnames.filter_map(|hostname| self.origin.with_hostname(hostname));
            let (path, origin) = origins
                .find_map(|origin| Some((origin.resolve_uri(reference, base).ok()?, origin)))
                .ok_or(reason)?;

            *self = KeepAliveClient { origin, idle: None, has_changed_host: true };
            Ok(path)
        })
    }

    pub(crate) fn has_changed_host(&self) -> bool {
        self.has_changed_host
    }

    /// The body arrives only while the returned connection exists. A TLS handshake adds the certificate's expiry
    /// to `details`.
    pub(crate) async fn get(
        &mut self,
        path: &str,
        mut headers: Vec<(String, String)>,
        deadline: &ProbeDeadline,
        details: &mut Vec<ProbeDetail>,
    ) -> Result<(Response<Incoming>, HttpConnection), ProbeError> {
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("connection")) {
            headers.push(("Connection".into(), "keep-alive".into()));
        }
        let request = || ProbeRequest { headers: &headers, ..ProbeRequest::get(path) };
        if let Some(mut connection) = self.idle.take()
            && deadline.wait(connection.wait_until_ready()).await == Some(true)
        {
            let result = connection.send_request(request(), deadline).await;
            // A server may close a used connection without notice (RFC 9112 §9.3.1), so an error is retried.
            if result.is_ok() || deadline.remaining().is_zero() {
                return Ok((result?, connection));
            }
        }
        let mut connection = self.origin.connect(deadline, details).await?;
        let response = connection.send_request(request(), deadline).await?;
        Ok((response, connection))
    }

    /// The last response on `connection` must have been read completely.
    pub(crate) fn reuse(&mut self, connection: HttpConnection) {
        if self.origin.is_host_of(&connection) {
            self.idle = Some(connection);
        }
    }

    /// Closes `connection` instead if the rest of `body` is long or slow.
    pub(crate) async fn drain_and_reuse(
        &mut self,
        connection: HttpConnection,
        mut body: BodyReader,
        deadline: &ProbeDeadline,
    ) {
        let rest = deadline.wait_for(DRAIN_TIMEOUT.min(deadline.remaining()), body.read_to_end()).await;
        if matches!(rest, Some(Ok(_))) {
            self.reuse(connection);
        }
    }
}
