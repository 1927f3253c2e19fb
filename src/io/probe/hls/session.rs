//! Requests HLS resources as one player would, so that a media server counts a nameserver as one viewer.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hyper::Response;
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap};

use crate::probe::ProbeContext;
use crate::probe::error::ProbeError;
use crate::probe::http::body::{BodyReader, MAX_BODY_BYTES};
use crate::probe::http::client::HttpConnection;
use crate::probe::http::keep_alive::KeepAliveClient;
use crate::probe::secret_key::{display_uri, headers_with_key};
use steerdns_core::health::probe_details::ProbeDetail;

/// A session is replaced after this time, to test that new viewers can join.
pub(super) const MAX_SESSION_AGE: Duration = Duration::from_secs(30);
/// Maximum redirects followed per request. MediaMTX sends one to test whether the player stores cookies.
const MAX_REDIRECTS: usize = 5;
const MAX_COOKIES: usize = 16;
const MAX_COOKIE_BYTES: usize = 4096;

/// What a player would keep between its requests.
#[derive(Clone, Debug)]
pub(crate) struct HlsSession {
    pub(super) started: Instant,
    /// Where the last probe found the media playlist.
    media_path: Option<String>,
    /// Whether `media_path` belongs to a session. Otherwise each probe starts at the configured path.
    is_path_personal: bool,
    /// All requests go to one server, and a session is brief, so the cookies' attributes are ignored.
    cookies: BTreeMap<String, String>,
}

/// The end of a chain of redirects.
pub(super) enum FetchOutcome {
    Received(HlsResponse),
    /// A redirect leads away from the probed node.
    Elsewhere(ProbeError),
}

pub(super) struct HlsResponse {
    pub(super) response: Response<Incoming>,
    /// The path after redirects.
    pub(super) path: String,
    /// The body arrives only while this exists.
    pub(super) connection: HttpConnection,
}

impl HlsSession {
    pub(crate) fn new(now: Instant) -> HlsSession {
        HlsSession { started: now, media_path: None, is_path_personal: false, cookies: BTreeMap::new() }
    }

    pub(super) fn playlist_path<'s>(&'s self, configured: &'s str) -> &'s str {
        match self.media_path.as_deref() {
            Some(path) if self.is_path_personal => path,
            _ => configured,
        }
    }

    /// Returns whether a new session would send different requests.
    pub(super) fn has_state(&self) -> bool {
        self.is_path_personal || !self.cookies.is_empty()
    }

    /// Starts over as a new viewer.
    pub(super) fn restart(&mut self, now: Instant) {
        *self = HlsSession { media_path: self.media_path.take(), ..HlsSession::new(now) };
    }

    /// A path belongs to a session if the server gives each viewer a different path, or a cookie.
    pub(super) fn record_media_path(&mut self, path: &str, configured: &str) {
        let has_changed = self.media_path.replace(path.to_owned()).is_some_and(|previous| previous != path);
        self.is_path_personal = path != configured && (self.has_state() || has_changed);
    }

    /// Follows redirects that stay on the node. With TLS, adds the certificate's expiry to `details`.
    pub(super) async fn fetch(
        &mut self,
        probe: &ProbeContext<'_>,
        client: &mut KeepAliveClient,
        mut path: String,
        headers: &[(String, String)],
        details: &mut Vec<ProbeDetail>,
    ) -> Result<FetchOutcome, ProbeError> {
        for _ in 0..=MAX_REDIRECTS {
            let headers = self.add_cookies(headers_with_key(headers, probe.secrets()));
            let (response, connection) = client.get(&path, headers, &probe.deadline, details).await?;
            self.store_cookies(response.headers());
            let status = response.status();
            let location =
                if status.is_redirection() { response.headers().get(header::LOCATION) } else { None };
            let Some(location) = location else {
                return Ok(FetchOutcome::Received(HlsResponse { response, path, connection }));
            };
            path = match client.follow_uri(probe.spec, location.as_bytes(), &path) {
                Ok(path) => path,
                Err(reason) => {
                    let code = status.as_u16();
                    let path = display_uri(&path, probe.secrets());
                    let location = display_uri(location, probe.secrets());
                    let message =
                        format!("cannot follow {code} redirect from `{path}` to `{location}`: {reason}");
                    return Ok(FetchOutcome::Elsewhere(ProbeError::at_layer("status", message)));
                }
            };
            let body = BodyReader::new(response.into_body(), MAX_BODY_BYTES);
            client.drain_and_reuse(connection, body, &probe.deadline).await;
        }
        Err(ProbeError::at_layer(
            "status",
            format!(
                "more than {MAX_REDIRECTS} redirects (last target: `{}`)",
                display_uri(&path, probe.secrets())
            ),
        ))
    }

    /// A `Cookie` header in the configuration takes precedence over the server's cookies.
    fn add_cookies(&self, mut headers: Vec<(String, String)>) -> Vec<(String, String)> {
        if !self.cookies.is_empty() && !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("cookie")) {
            let pairs: Vec<String> =
                self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
            headers.push(("Cookie".into(), pairs.join("; ")));
        }
        headers
    }

    fn store_cookies(&mut self, headers: &HeaderMap) {
        let values = headers.get_all(header::SET_COOKIE).iter().filter_map(|value| value.to_str().ok());
        let pairs =
            values.filter_map(|value| value.split(';').next()).filter(|pair| pair.len() <= MAX_COOKIE_BYTES);
        for (name, value) in pairs.filter_map(|pair| pair.split_once('=')) {
            let name = name.trim();
            let value = value.trim();
            self.cookies.remove(name);
            if !value.is_empty() && self.cookies.len() < MAX_COOKIES {
                self.cookies.insert(name.into(), value.into());
            }
        }
    }
}

impl HlsResponse {
    pub(super) fn require_success(&self, probe: &ProbeContext<'_>) -> Result<(), ProbeError> {
        let status = self.response.status();
        match status.is_success() {
            true => Ok(()),
            false => Err(ProbeError::http_status(
                status,
                format!("for `{}`", display_uri(&self.path, probe.secrets())),
            )),
        }
    }
}
