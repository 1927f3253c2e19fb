//! Opens SMTP connections, with or without TLS.
//!
//! lettre's TLS support cannot use a custom certificate verifier. The handshake is done here so that email
//! trusts `roots` like other receivers do.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::Starttls;
use lettre::transport::smtp::extension::ClientId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::mail::to_transient_error;
use super::{DeliveryError, http, tls};
use steerdns_core::base::io_error;
use steerdns_core::observability::alert::delivery::receiver::{EmailConfig, MailTls};

/// lettre expects a greeting on every new stream, but servers send none after STARTTLS (RFC 3207 §4.2).
const SYNTHETIC_GREETING: &[u8] = b"220 ready\r\n";

/// Connects to the SMTP server, starts TLS as configured, and sends EHLO.
pub(super) async fn connect(
    config: &EmailConfig,
    ehlo_name: &ClientId,
) -> Result<AsyncSmtpConnection, DeliveryError> {
    let stream = http::connect_tcp(&config.host, config.port).await?;
    let (stream, greeting) = match config.tls {
        MailTls::None => return start_session(stream, ehlo_name).await,
        MailTls::Tls => (stream, &[][..]),
        MailTls::StartTls => (negotiate_starttls(stream, ehlo_name).await?, SYNTHETIC_GREETING),
    };
    let stream = tls::handshake(stream, &config.host, config.root_certs.as_deref(), &[]).await?;
    start_session(EncryptedStream { greeting, stream }, ehlo_name).await
}

/// Reads the server's greeting on `stream` and sends EHLO.
async fn start_session(
    stream: impl AsyncTokioStream + 'static,
    ehlo_name: &ClientId,
) -> Result<AsyncSmtpConnection, DeliveryError> {
    AsyncSmtpConnection::connect_with_transport(Box::new(stream), ehlo_name).await.map_err(to_transient_error)
}

/// Sends EHLO and STARTTLS, and returns the connection ready for the TLS handshake. Discards any further
/// plaintext already read.
async fn negotiate_starttls(stream: TcpStream, ehlo_name: &ClientId) -> Result<TcpStream, DeliveryError> {
    let to_error =
        |error| DeliveryError::Transient(format!("cannot start TLS: {}", io_error::describe_error(&error)));
    // lettre never returns its stream, so give it a duplicate of the socket.
    let socket = stream.into_std().map_err(to_error)?;
    let duplicate = socket.try_clone().and_then(TcpStream::from_std).map_err(to_error)?;
    let mut plaintext = start_session(duplicate, ehlo_name).await?;
    if !plaintext.can_starttls() {
        return Err(DeliveryError::Transient("the mail server does not support STARTTLS".into()));
    }
    plaintext.command(Starttls).await.map_err(to_transient_error)?;
    TcpStream::from_std(socket).map_err(to_error)
}

/// A TLS stream for lettre that yields `greeting` before the server's first bytes.
#[derive(Debug)]
struct EncryptedStream {
    greeting: &'static [u8],
    stream: TlsStream<TcpStream>,
}

impl AsyncTokioStream for EncryptedStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.stream.get_ref().0.peer_addr()
    }
}

impl AsyncRead for EncryptedStream {
    /// Reads the stored SMTP `greeting` first, and then from the underlying TLS stream.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.greeting.is_empty() {
            true => Pin::new(&mut self.stream).poll_read(cx, buf),
            false => Pin::new(&mut self.greeting).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for EncryptedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
