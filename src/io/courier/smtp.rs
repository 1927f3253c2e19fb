//! Opens SMTP connections, with or without TLS.
//!
//! lettre's own TLS cannot take a certificate verifier, so the handshake is done here, and mail trusts `roots` as other receivers do.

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

use super::mail::passing;
use super::{Failure, http, tls};
use crate::base::io_error;
use crate::insight::alert::receiver::{EmailConfig, MailTls};

/// lettre reads a greeting on every new stream, but a server sends none after STARTTLS (RFC 3207 §4.2).
const GREETING: &[u8] = b"220 ready\r\n";

/// Connects, starts TLS as configured, and sends EHLO.
pub(super) async fn connect(mail: &EmailConfig, hello: &ClientId) -> Result<AsyncSmtpConnection, Failure> {
    let stream = http::connect(&mail.host, mail.port).await?;
    let (stream, greeting) = match mail.tls {
        MailTls::None => return open(stream, hello).await,
        MailTls::Tls => (stream, &[][..]),
        MailTls::StartTls => (request_tls(stream, hello).await?, GREETING),
    };
    let stream = tls::handshake(stream, &mail.host, mail.root_certs.as_deref(), &[]).await?;
    open(EncryptedStream { greeting, stream }, hello).await
}

async fn open(
    stream: impl AsyncTokioStream + 'static,
    hello: &ClientId,
) -> Result<AsyncSmtpConnection, Failure> {
    AsyncSmtpConnection::connect_with_transport(Box::new(stream), hello).await.map_err(passing)
}

/// Sends EHLO and STARTTLS, and returns the connection ready for the handshake. Any further plaintext that was read is discarded.
async fn request_tls(stream: TcpStream, hello: &ClientId) -> Result<TcpStream, Failure> {
    let failed = |error| Failure::Passing(format!("cannot start TLS: {}", io_error::describe_error(&error)));
    // lettre does not give a stream back, so it gets a duplicate of the socket.
    let socket = stream.into_std().map_err(failed)?;
    let duplicate = socket.try_clone().and_then(TcpStream::from_std).map_err(failed)?;
    let mut plaintext = open(duplicate, hello).await?;
    if !plaintext.can_starttls() {
        return Err(Failure::Passing("STARTTLS is not supported on this server".into()));
    }
    plaintext.command(Starttls).await.map_err(passing)?;
    TcpStream::from_std(socket).map_err(failed)
}

/// A TLS connection for lettre, which reads `greeting` before the server's first bytes.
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
