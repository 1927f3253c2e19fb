//! Who sends a request, by which way, and whether it is allowed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use base64::prelude::{BASE64_STANDARD, Engine};

use super::desk::{By, Desk};
use super::problem::Problem;
use crate::serving::plan::access::AdminRole;

/// The other end of a connection.
#[derive(Clone, Debug)]
pub enum Peer {
    /// A process of this user ID, at the control socket. Whoever may open that may do everything.
    Process(Option<u32>),
    /// A client of the admin listener.
    Client(SocketAddr, Stay),
}

impl FromRequestParts<Desk> for Peer {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &Desk) -> Result<Peer, Problem> {
        let peer = parts.extensions.get::<ConnectInfo<Peer>>();
        let unknown = || {
            Problem::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the other end of the connection is unknown: this is a bug",
            )
        };
        peer.map(|ConnectInfo(peer)| peer.clone()).ok_or_else(unknown)
    }
}

/// Whether a connection may stay longer than others, since it reads events.
#[derive(Clone, Debug, Default)]
pub struct Stay(Arc<AtomicBool>);

/// The connection may stay as long as this value lives.
#[derive(Debug)]
pub struct Staying(Stay);

impl Stay {
    /// Lets the connection stay.
    pub fn grant(&self) -> Staying {
        self.0.store(true, Ordering::Relaxed);
        Staying(self.clone())
    }

    pub(super) fn is_granted(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for Staying {
    fn drop(&mut self) {
        self.0.0.store(false, Ordering::Relaxed);
    }
}

/// A client that may read. It uses the control socket, or it calls the admin listener by one of its names, is no page
/// of another site, and has a token if the files demand one.
#[derive(Debug)]
pub struct Reader(pub Peer);

impl FromRequestParts<Desk> for Reader {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, desk: &Desk) -> Result<Reader, Problem> {
        admit(parts, desk, AdminRole::Read).await.map(|(peer, _)| Reader(peer))
    }
}

/// A client that may change things: it has a token with the role `operate`, or uses the control socket. A page of
/// another site cannot send a token.
#[derive(Debug)]
pub struct Operator {
    peer: Peer,
    token: Option<Arc<str>>,
}

impl FromRequestParts<Desk> for Operator {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, desk: &Desk) -> Result<Operator, Problem> {
        admit(parts, desk, AdminRole::Operate).await.map(|(peer, token)| Operator { peer, token })
    }
}

impl Operator {
    /// Who the operator is, and from where; `name` comes with the request. With a token, its name always appears, so that nobody can use
    /// another one's name.
    pub fn by(&self, name: Option<&str>) -> By {
        let name = name.map(str::trim).filter(|name| !name.is_empty());
        let from = match &self.peer {
            Peer::Process(Some(uid)) => format!("uid {uid}"),
            Peer::Process(None) => "control socket".into(),
            Peer::Client(address, _) => address.ip().to_canonical().to_string(),
        };
        let who = match (name, self.token.as_deref()) {
            (Some(name), Some(token)) if name != token => format!("{name} (token {token})"),
            (_, Some(token)) => token.to_owned(),
            (Some(name), None) => name.to_owned(),
            (None, None) => from.clone(),
        };
        By { who, from, token: self.token.clone() }
    }
}

async fn admit(parts: &mut Parts, desk: &Desk, role: AdminRole) -> Result<(Peer, Option<Arc<str>>), Problem> {
    let peer = Peer::from_request_parts(parts, desk).await?;
    let Peer::Client(address, _) = &peer else { return Ok((peer, None)) };
    by_our_name(parts, &desk.names)?;
    of_no_strangers_page(&parts.headers, named(parts), &desk.names)?;
    // A browser sends the password with every request, so it is enough for reading only.
    let typed = (role == AdminRole::Read).then(|| password(&parts.headers)).flatten();
    let token = desk.guard.admit(role, bearer(&parts.headers).or(typed.as_deref()), address.ip())?;
    Ok((peer, token))
}

/// The token that a request shows (RFC 6750).
pub(super) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The token that a browser's user typed as the password, under any name (RFC 7617).
fn password(headers: &HeaderMap) -> Option<String> {
    let (scheme, pair) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let pair = BASE64_STANDARD.decode(pair.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (_, password) = std::str::from_utf8(&pair).ok()?.split_once(':')?;
    Some(password.to_owned())
}

/// Rejects requests whose Host is neither an address, nor `localhost`, nor a configured name. By DNS rebinding, a page
/// of another site can give its own name our address, and would read everything through the browser of an operator.
fn by_our_name(parts: &Parts, names: &[String]) -> Result<(), Problem> {
    // RFC 9110 §7.2: every browser sends Host.
    if parts.uri.authority().is_none() && !parts.headers.contains_key(header::HOST) {
        return Ok(());
    }
    let named = named(parts);
    if named.as_ref().is_some_and(|named| is_ours(named.host(), names)) {
        return Ok(());
    }
    let named = named.map_or_else(|| "that".into(), |named| format!("`{}`", named.host()));
    let what = format!(
        "{named} is no name of this listener: ask by its address, or write the name into `[admin] names`"
    );
    Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, what))
}

/// The name by which a request calls this listener.
fn named(parts: &Parts) -> Option<Authority> {
    let host = || Authority::try_from(parts.headers.get(header::HOST)?.as_bytes()).ok();
    parts.uri.authority().cloned().or_else(host)
}

fn is_ours(host: &str, names: &[String]) -> bool {
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    bare.parse::<std::net::IpAddr>().is_ok() || name == "localhost" || names.contains(&name)
}

/// Rejects requests of other sites' pages, except links that an operator follows. Such a page could not read the replies, but it could keep
/// this listener busy.
fn of_no_strangers_page(
    headers: &HeaderMap,
    host: Option<Authority>,
    names: &[String],
) -> Result<(), Problem> {
    let says =
        |name: &str, word: &str| headers.get(name).is_some_and(|value| value.as_bytes() == word.as_bytes());
    let is_followed = says("sec-fetch-mode", "navigate") && says("sec-fetch-dest", "document");
    let is_strange = match headers.contains_key("sec-fetch-site") {
        true => says("sec-fetch-site", "cross-site") && !is_followed,
        // Browsers send Sec-Fetch-Site to https and loopback alone. Elsewhere they send Origin with CORS requests and
        // with all methods but GET and HEAD, so links, images and frames of other sites pass.
        false => headers.get(header::ORIGIN).is_some_and(|origin| !is_own(origin, host.as_ref(), names)),
    };
    match is_strange {
        true => Err(Problem::new(StatusCode::FORBIDDEN, "requests from pages of other sites are rejected")),
        false => Ok(()),
    }
}

/// Whether an origin, such as `http://192.0.2.5:9353`, is the listener that was asked, or has one of its names. A proxy may leave the port
/// out of Host.
fn is_own(origin: &HeaderValue, host: Option<&Authority>, names: &[String]) -> bool {
    let authority = origin.to_str().ok().and_then(|text| text.split_once("://")?.1.parse::<Authority>().ok());
    authority.is_some_and(|origin| {
        let same = |host: &Authority| {
            host.host().eq_ignore_ascii_case(origin.host())
                && host.port_u16().is_none_or(|port| origin.port_u16() == Some(port))
        };
        host.is_some_and(same) || names.contains(&origin.host().to_ascii_lowercase())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_speaks_in_the_name_of_another_ones_token() {
        let client = Peer::Client(([192, 0, 2, 7], 4711).into(), Stay::default());
        let by = |peer: &Peer, token: Option<&str>, said| {
            let operator = Operator { peer: peer.clone(), token: token.map(Into::into) };
            let By { who, from, .. } = operator.by(said);
            (who, from)
        };
        let known = |who: &str, from: &str| (who.to_owned(), from.to_owned());
        assert_eq!(by(&client, Some("bob"), Some("ana")), known("ana (token bob)", "192.0.2.7"));
        assert_eq!(by(&client, Some("bob"), Some("bob")), known("bob", "192.0.2.7"));
        assert_eq!(by(&client, Some("bob"), Some(" ")), known("bob", "192.0.2.7"));
        assert_eq!(by(&Peer::Process(Some(0)), None, Some("ana")), known("ana", "uid 0"));
        assert_eq!(by(&Peer::Process(Some(0)), None, None), known("uid 0", "uid 0"));
    }
}
