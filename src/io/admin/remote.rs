//! Connects to the admin listener of a nameserver, with a token and usually with TLS.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::http::request::Builder;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::lookup_host;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use crate::connect::{ConnectError, connect_to_any};
use crate::detached::detach_blocking;
use steerdns_core::base::io_error::describe_error;
use steerdns_core::base::ip::is_public;
use steerdns_core::base::tls_client::{ServerTrust, client_config};

/// The time after which a server counts as dead if there are others to try.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for the only server.
const SINGLE_SERVER_TIMEOUT: Duration = Duration::from_secs(10);

/// The admin listener of one nameserver. Displayed as its URL.
#[derive(Clone, Debug)]
pub struct RemoteServer {
    url: Url,
    /// Marked as sensitive, so that `Debug` omits it.
    authorization: Option<HeaderValue>,
    tls: Arc<ClientConfig>,
    pub(super) timeout: Duration,
}

pub(super) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

impl RemoteServer {
    /// `urls` is separated by commas or spaces. `roots` is a PEM file that replaces the built-in root certificates.
    pub fn parse_list(
        urls: &str,
        token: Option<&str>,
        roots: Option<&[u8]>,
    ) -> Result<Vec<RemoteServer>, String> {
        let mut parsed: Vec<Url> = Vec::new();
        for text in urls.split([',', ' ', '\t', '\r', '\n']).filter(|text| !text.is_empty()) {
            let url = parse_url(text)?;
            if !parsed.contains(&url) {
                parsed.push(url);
            }
        }
        if parsed.is_empty() {
            return Err(
                "the list of servers is empty; use a URL such as `https://ns1.example.com:9353`".into()
            );
        }

        let authorization = token.map(format_authorization).transpose()?;
        let tls = client_config(ServerTrust::from_roots(roots), None);
        let tls = Arc::new(tls.map_err(|error| format!("invalid CA file ({error})"))?);
        let timeout = if parsed.len() > 1 { FAILOVER_TIMEOUT } else { SINGLE_SERVER_TIMEOUT };

        let servers = parsed.into_iter().map(|url| RemoteServer {
            url,
            authorization: authorization.clone(),
            tls: Arc::clone(&tls),
            timeout,
        });
        Ok(servers.collect())
    }

    /// Returns the addresses of the URL's host, with `port`.
    pub async fn resolve(&self, port: u16) -> io::Result<Vec<SocketAddr>> {
        let host = self.host();
        let addresses = detach_blocking(lookup_host((host, port))).await;
        let addresses = addresses.map_err(|error| {
            io::Error::other(format!("cannot resolve `{host}`: {}", describe_error(&error)))
        })?;
        Ok(addresses.collect())
    }

    pub(super) async fn connect(&self) -> io::Result<Box<dyn Connection>> {
        let is_plain = self.url.scheme() == "http";
        let addresses = self.resolve(self.url.port_or_known_default().unwrap_or_default()).await?;
        if let Some(public) = addresses.iter().find(|address| is_public(address.ip().to_canonical()))
            && is_plain
            && self.authorization.is_some()
        {
            return Err(io::Error::other(format!(
                "the token would be sent unencrypted to the public address {}; use `https://`",
                public.ip()
            )));
        }

        let (stream, _) = connect_to_any(addresses, self.timeout).await.map_err(|error| match error {
            ConnectError::NoAddress => io::Error::other("the hostname has no addresses"),
            ConnectError::Failed(_, error) => io::Error::other(describe_error(&error)),
        })?;
        stream.set_nodelay(true)?;
        if is_plain {
            return Ok(Box::new(stream));
        }

        let name = ServerName::try_from(self.host().to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(&self.tls)).connect(name, stream).await;
        Ok(Box::new(stream.map_err(explain_tls_error)?))
    }

    /// `uri` is relative to the URL's path, under which a proxy may serve the API.
    pub(super) fn start_request(&self, uri: &str) -> Builder {
        let request = Builder::new()
            .uri(format!("{}{uri}", self.url.path().trim_end_matches('/')))
            .header(HOST, &self.url[Position::BeforeHost..Position::AfterPort]);

        match &self.authorization {
            Some(authorization) => request.header(AUTHORIZATION, authorization),
            None => request,
        }
    }

    /// Without the brackets of an IPv6 address.
    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default().trim_matches(['[', ']'])
    }
}

impl fmt::Display for RemoteServer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.url.as_str().trim_end_matches('/'))
    }
}

fn parse_url(text: &str) -> Result<Url, String> {
    // Such a URL may contain a secret, so the error does not quote it.
    if text.contains(['@', '?', '#']) {
        return Err("invalid server URL: it must not have a user, password or query; pass the token in \
                    STEERDNS_TOKEN or --token-file"
            .into());
    }

    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        _ => Err(format!("invalid server URL `{text}`: use the form `https://ns1.example.com:9353`")),
    }
}

fn format_authorization(token: &str) -> Result<HeaderValue, String> {
    let header = HeaderValue::try_from(format!("Bearer {token}"));
    let mut header = header.map_err(|_| "invalid token: it must be one line without control characters")?;
    header.set_sensitive(true);
    Ok(header)
}

fn explain_tls_error(error: io::Error) -> io::Error {
    let message = match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "the server's certificate is from an unknown issuer; pass the issuer's certificate to --ca-file"
                .into()
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => "the server's certificate is not valid for this hostname; use a name that it lists".into(),
        Some(rustls::Error::InvalidCertificate(reason)) => {
            format!("the server's certificate is not trusted ({reason}); check the hostname and --ca-file")
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            "the port does not use TLS; set `certificate` and `key` in `[admin]`, or use `http://`".into()
        }
        _ => format!("the TLS handshake failed ({error})"),
    };
    io::Error::other(message)
}
