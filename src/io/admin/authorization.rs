//! Identifies the sender of an admin request and checks that the request is allowed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use base64::prelude::{BASE64_STANDARD, Engine};

use super::backend::{AuditActor, SharedBackend};
use super::problem::ApiError;
use super::token_auth::HttpClient;
use steerdns_core::authority::plan::access::AdminRole;

/// The headers that a reverse proxy adds.
const FORWARDING_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];

/// The remote end of an admin connection.
#[derive(Clone, Debug)]
pub(crate) enum AdminPeer {
    /// A process with this user ID on the control socket. Anyone who can open the socket has full access.
    ControlSocket(Option<u32>),
    /// A client of the admin listener.
    Http(HttpClient, StreamingFlag),
}

impl FromRequestParts<SharedBackend> for AdminPeer {
    type Rejection = ApiError;

    /// Fails with status 500 if the listener did not record the peer.
    async fn from_request_parts(parts: &mut Parts, _: &SharedBackend) -> Result<AdminPeer, ApiError> {
        let peer = parts.extensions.get::<ConnectInfo<AdminPeer>>();
        let unknown = || {
            ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "internal error: the peer address of the connection is unavailable (this is a bug)",
            )
        };
        let mut peer = peer.ok_or_else(unknown)?.0.clone();

        if let AdminPeer::Http(client, _) = &mut peer {
            client.is_forwarded = FORWARDING_HEADERS.iter().any(|name| parts.headers.contains_key(*name));
        }
        Ok(peer)
    }
}

/// A shared flag that exempts a connection from the lifetime limit while it streams events.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamingFlag(Arc<AtomicBool>);

/// Keeps a connection's streaming flag set until dropped.
#[derive(Debug)]
pub(crate) struct StreamingGuard(StreamingFlag);

impl StreamingFlag {
    pub(crate) fn set(&self) -> StreamingGuard {
        self.0.store(true, Ordering::Relaxed);
        StreamingGuard(self.clone())
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for StreamingGuard {
    fn drop(&mut self) {
        self.0.0.store(false, Ordering::Relaxed);
    }
}

/// An extractor for a client with read access. The client either uses the control socket, or addresses the
/// admin listener by an allowed host name, is not a cross-site page, and has a token if the configuration
/// requires one.
#[derive(Debug)]
pub(crate) struct ReadAccess(pub AdminPeer);

impl FromRequestParts<SharedBackend> for ReadAccess {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, backend: &SharedBackend) -> Result<ReadAccess, ApiError> {
        authorize(parts, backend, AdminRole::Read).await.map(|(peer, _)| ReadAccess(peer))
    }
}

/// An extractor for a client that may make changes: it has a token with the `operate` role or uses the
/// control socket. A cross-site page cannot send a token.
#[derive(Debug)]
pub(crate) struct OperatorAccess {
    peer: AdminPeer,
    token_name: Option<Arc<str>>,
}

impl FromRequestParts<SharedBackend> for OperatorAccess {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        backend: &SharedBackend,
    ) -> Result<OperatorAccess, ApiError> {
        authorize(parts, backend, AdminRole::Operate)
            .await
            .map(|(peer, token)| OperatorAccess { peer, token_name: token })
    }
}

impl OperatorAccess {
    /// Rejects the request with status 403 unless it arrived on the control socket.
    pub(crate) fn require_control_socket(&self) -> Result<(), ApiError> {
        match self.peer {
            AdminPeer::ControlSocket(_) => Ok(()),
            AdminPeer::Http(..) => Err(ApiError::new(
                StatusCode::FORBIDDEN,
                "this request is accepted only on the control socket; run the command on the nameserver",
            )),
        }
    }

    /// Combines the `name` that the request claims with its origin. The token's name is always included, so
    /// that an operator cannot impersonate another.
    pub(crate) fn actor(&self, name: Option<&str>) -> AuditActor {
        let name = name.map(str::trim).filter(|name| !name.is_empty());
        let from = match &self.peer {
            AdminPeer::ControlSocket(Some(uid)) => format!("uid {uid}"),
            AdminPeer::ControlSocket(None) => "control socket".into(),
            AdminPeer::Http(client, _) => client.ip.to_canonical().to_string(),
        };
        let who = match (name, self.token_name.as_deref()) {
            (Some(name), Some(token)) if name != token => format!("{name} (token {token})"),
            (_, Some(token)) => token.to_owned(),
            (Some(name), None) => name.to_owned(),
            (None, None) => from.clone(),
        };
        AuditActor { token_name: self.token_name.clone(), ..AuditActor::new(who, from) }
    }
}

/// An extractor for a form that was submitted from one of this listener's own pages. That alone grants nothing:
/// the form must also contain a token.
#[derive(Debug)]
pub(crate) struct SameOriginForm(AdminPeer);

impl FromRequestParts<SharedBackend> for SameOriginForm {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        backend: &SharedBackend,
    ) -> Result<SameOriginForm, ApiError> {
        let peer = AdminPeer::from_request_parts(parts, backend).await?;
        let names = backend.allowed_hosts();
        if let AdminPeer::Http(..) = peer {
            check_host(parts, names)?;
            // Stricter than for other requests: a form on another site is a navigation, like a link.
            let is_own_page = match (parts.headers.get("sec-fetch-site"), parts.headers.get(header::ORIGIN)) {
                (Some(site), _) => site.as_bytes() == b"same-origin",
                (None, Some(origin)) => is_same_origin(origin, request_authority(parts).as_ref(), names),
                (None, None) => false,
            };
            if !is_own_page {
                let message =
                    "this form is accepted only from the dashboard; use `POST /overrides` in scripts";
                return Err(ApiError::new(StatusCode::FORBIDDEN, message));
            }
        }
        Ok(SameOriginForm(peer))
    }
}

impl SameOriginForm {
    /// Checks that `token`, which the user entered in the form, has the `operate` role. Credentials that a
    /// browser sends automatically are never considered. The control socket needs no token.
    pub(crate) fn authorize(self, backend: &SharedBackend, token: &str) -> Result<OperatorAccess, ApiError> {
        let token_name = match &self.0 {
            AdminPeer::ControlSocket(_) => None,
            AdminPeer::Http(..) if token.is_empty() => {
                return Err(ApiError::new(StatusCode::FORBIDDEN, "a token with role `operate` is required"));
            }
            AdminPeer::Http(client, _) => {
                backend.authenticator().authorize(AdminRole::Operate, Some(token), *client)?
            }
        };
        Ok(OperatorAccess { peer: self.0, token_name })
    }
}

/// Adds an HTTP Basic challenge to `error` if it is about a missing or invalid token. The challenge makes a
/// browser prompt for the token and send it with all of the dashboard's requests.
pub(super) fn add_login_prompt(error: ApiError) -> ApiError {
    match error.status {
        StatusCode::UNAUTHORIZED => error
            .with_header(header::WWW_AUTHENTICATE, "Basic realm=\"steerdns: enter a token as the password\""),
        _ => error,
    }
}

/// Control socket users may act in any `role`; HTTP clients must pass the Host, cross-site and token checks.
/// Returns the sender, and the name of the token if one was required.
async fn authorize(
    parts: &mut Parts,
    backend: &SharedBackend,
    role: AdminRole,
) -> Result<(AdminPeer, Option<Arc<str>>), ApiError> {
    let peer = AdminPeer::from_request_parts(parts, backend).await?;
    let AdminPeer::Http(client, _) = &peer else { return Ok((peer, None)) };
    check_host(parts, backend.allowed_hosts())?;
    reject_cross_site(&parts.headers, request_authority(parts), backend.allowed_hosts())?;
    if role == AdminRole::Read && parts.uri.path() == "/metrics" && backend.authenticator().has_open_metrics()
    {
        return Ok((peer, None));
    }

    let token = presented_token(&parts.headers, role);
    let token_name = backend.authenticator().authorize(role, token.as_deref(), *client)?;
    Ok((peer, token_name))
}

/// A browser sends its password with every request, so that counts only for read access.
pub(super) fn presented_token(headers: &HeaderMap, role: AdminRole) -> Option<String> {
    match bearer_token(headers) {
        None if role == AdminRole::Read => basic_auth_password(headers),
        token => token.map(str::to_owned),
    }
}

/// Returns the request's bearer token (RFC 6750).
pub(super) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Returns the HTTP Basic password (RFC 7617), which is how a browser user enters the token. The user name is
/// ignored.
fn basic_auth_password(headers: &HeaderMap) -> Option<String> {
    let (scheme, credentials) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let credentials = BASE64_STANDARD.decode(credentials.trim()).ok()?;
    let (_, password) = std::str::from_utf8(&credentials).ok()?.split_once(':')?;
    Some(password.to_owned())
}

/// Rejects a request unless its Host is an IP address, `localhost`, or one of `names`. Otherwise another site
/// could point its own name at our address (DNS rebinding) and read everything through an operator's browser.
fn check_host(parts: &Parts, names: &[String]) -> Result<(), ApiError> {
    // RFC 9110 §7.2: every browser sends Host.
    if parts.uri.authority().is_none() && !parts.headers.contains_key(header::HOST) {
        return Ok(());
    }
    let authority = request_authority(parts);
    if authority.as_ref().is_some_and(|authority| is_allowed_host(authority.host(), names)) {
        return Ok(());
    }
    let problem = authority.map_or_else(
        || "invalid Host header".into(),
        |authority| format!("host `{}` is not allowed", authority.host()),
    );
    let message = format!("{problem}: connect by IP address, or add the hostname to `[admin] names`");
    Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, message))
}

/// Returns the host and port that a request is addressed to, from its URI or Host header.
fn request_authority(parts: &Parts) -> Option<Authority> {
    let host = || Authority::try_from(parts.headers.get(header::HOST)?.as_bytes()).ok();
    parts.uri.authority().cloned().or_else(host)
}

fn is_allowed_host(host: &str, names: &[String]) -> bool {
    let unbracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let name = host.trim_suffix('.').to_ascii_lowercase();
    unbracketed.parse::<std::net::IpAddr>().is_ok() || name == "localhost" || names.contains(&name)
}

/// Rejects cross-site requests, except for links that an operator follows. A cross-site page could not read
/// the responses, but it could keep this listener busy.
fn reject_cross_site(headers: &HeaderMap, host: Option<Authority>, names: &[String]) -> Result<(), ApiError> {
    let has_header = |name: &str, expected: &str| {
        headers.get(name).is_some_and(|value| value.as_bytes() == expected.as_bytes())
    };
    let is_navigation = has_header("sec-fetch-mode", "navigate") && has_header("sec-fetch-dest", "document");
    let is_cross_site = match headers.contains_key("sec-fetch-site") {
        true => has_header("sec-fetch-site", "cross-site") && !is_navigation,
        // Browsers send Sec-Fetch-Site only to HTTPS and loopback. Elsewhere they send Origin with CORS
        // requests and with all methods except GET and HEAD, so cross-site links, images and frames are not
        // rejected.
        false => {
            headers.get(header::ORIGIN).is_some_and(|origin| !is_same_origin(origin, host.as_ref(), names))
        }
    };
    match is_cross_site {
        true => Err(ApiError::new(StatusCode::FORBIDDEN, "cross-site requests are not allowed")),
        false => Ok(()),
    }
}

/// Returns whether `origin`, such as `http://192.0.2.5:9353`, matches the request's `host` or one of `names`.
/// A proxy may omit the port from Host.
fn is_same_origin(origin: &HeaderValue, host: Option<&Authority>, names: &[String]) -> bool {
    let authority = origin.to_str().ok().and_then(|text| text.split_once("://")?.1.parse::<Authority>().ok());
    authority.is_some_and(|origin| {
        let matches_origin = |host: &Authority| {
            host.host().eq_ignore_ascii_case(origin.host())
                && host.port_u16().is_none_or(|port| origin.port_u16() == Some(port))
        };
        host.is_some_and(matches_origin) || names.contains(&origin.host().to_ascii_lowercase())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claimed_name_cannot_hide_the_token_name() {
        let client = AdminPeer::Http(HttpClient::direct([192, 0, 2, 7].into()), StreamingFlag::default());
        let identify = |peer: &AdminPeer, token: Option<&str>, claimed_name| {
            let operator = OperatorAccess { peer: peer.clone(), token_name: token.map(Into::into) };
            let AuditActor { name: who, origin: from, .. } = operator.actor(claimed_name);
            (who, from)
        };
        let expected = |who: &str, from: &str| (who.to_owned(), from.to_owned());
        assert_eq!(identify(&client, Some("bob"), Some("ana")), expected("ana (token bob)", "192.0.2.7"));
        assert_eq!(identify(&client, Some("bob"), Some("bob")), expected("bob", "192.0.2.7"));
        assert_eq!(identify(&client, Some("bob"), Some(" ")), expected("bob", "192.0.2.7"));
        assert_eq!(identify(&AdminPeer::ControlSocket(Some(0)), None, Some("ana")), expected("ana", "uid 0"));
        assert_eq!(identify(&AdminPeer::ControlSocket(Some(0)), None, None), expected("uid 0", "uid 0"));
    }
}
