//! Sends a notification by email to a single recipient.
//!
//! Each recipient has its own delivery task. If one mailbox is rejected or full, the others still get the
//! email, and none gets it twice.

use std::time::Duration;

use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::commands;
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, Message};
use tokio::time::timeout;

use super::smtp::connect;
use super::{DeliveryError, with_timeout};
use steerdns_core::observability::alert::condition::sanitize_line;
use steerdns_core::observability::alert::delivery::receiver::EmailConfig;
use steerdns_core::observability::alert::notification::Notification;
use steerdns_core::observability::alert::text::message::{self, MessageContext};

/// Timeout for each SMTP step before the message content (RFC 5321 §4.5.3.2). Some servers are deliberately
/// slow.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout for the server to accept the message, including filtering (RFC 5321 §4.5.3.2.6). A client that
/// gives up sooner would resend an accepted message.
const DATA_TIMEOUT: Duration = Duration::from_mins(10);
/// Timeout for QUIT, at which point the delivery result is already known.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn send_email(
    config: &EmailConfig,
    to: &str,
    notification: &Notification,
    context: MessageContext<'_>,
) -> Result<(), DeliveryError> {
    let email = OutgoingEmail::new(config, to, notification, context)?;
    let connection = with_timeout(COMMAND_TIMEOUT, connect_and_authenticate(config)).await?;
    email.send_and_quit(connection).await
}

/// Connects, starts TLS and logs in. Errors at this stage are unrelated to the message, so they are
/// transient.
async fn connect_and_authenticate(config: &EmailConfig) -> Result<AsyncSmtpConnection, DeliveryError> {
    let mut connection = connect(config, &local_ehlo_name(config)).await?;
    if let Some((user, password)) = &config.login {
        let credentials = Credentials::new(user.clone(), password.0.clone());
        connection.auth(DEFAULT_MECHANISMS, &credentials).await.map_err(to_transient_error)?;
    }
    Ok(connection)
}

/// Returns the name that this machine sends in EHLO (RFC 5321 §4.1.1.1).
fn local_ehlo_name(config: &EmailConfig) -> ClientId {
    choose_ehlo_name(&rustix::system::uname().nodename().to_string_lossy(), &config.from)
}

/// Returns `host` if it is fully qualified, or else the domain of the sender `from`. Large relays reject
/// short names and bare addresses.
fn choose_ehlo_name(host: &str, from: &str) -> ClientId {
    let is_fqdn = |name: &&str| {
        name.contains('.')
            && name.split('.').all(|label| {
                !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            })
    };
    let domain = from.rsplit('@').next().unwrap_or_default().trim_end_matches('>');
    let fqdn = [host.trim_end_matches('.'), domain].into_iter().find(is_fqdn);
    fqdn.map_or_else(ClientId::default, |name| ClientId::Domain(name.to_owned()))
}

struct OutgoingEmail {
    from: Address,
    to: Address,
    bytes: Vec<u8>,
}

impl OutgoingEmail {
    /// The envelope recipient is `to`. The To header lists all configured recipients.
    fn new(
        config: &EmailConfig,
        to: &str,
        notification: &Notification,
        context: MessageContext<'_>,
    ) -> Result<OutgoingEmail, DeliveryError> {
        let parse_mailbox = |address: &str| {
            let parsed = address.parse::<Mailbox>();
            parsed.map_err(|error| {
                DeliveryError::Transient(format!("invalid email address `{address}`: {error}"))
            })
        };
        let (subject, text) = message::format_email(notification, context);
        let from = parse_mailbox(&config.from)?;
        let to = parse_mailbox(to)?;
        let mut builder =
            Message::builder().from(from.clone()).subject(sanitize_line(&subject)).message_id(None);
        // The To header lists all recipients.
        for recipient in &config.to {
            builder = builder.to(parse_mailbox(recipient)?);
        }
        let built = builder.singlepart(SinglePart::plain(text));
        let built =
            built.map_err(|error| DeliveryError::Permanent(format!("cannot build the email: {error}")))?;
        Ok(OutgoingEmail { from: from.email, to: to.email, bytes: built.formatted() })
    }

    async fn send_and_quit(self, mut connection: AsyncSmtpConnection) -> Result<(), DeliveryError> {
        let result = self.run_transaction(&mut connection).await;
        let _ = timeout(QUIT_TIMEOUT, connection.quit()).await;
        result
    }

    async fn run_transaction(self, connection: &mut AsyncSmtpConnection) -> Result<(), DeliveryError> {
        let OutgoingEmail { from, to, bytes } = self;
        let from = commands::Mail::new(Some(from), Vec::new());
        with_timeout(COMMAND_TIMEOUT, async { connection.command(from).await.map_err(to_transient_error) })
            .await?;
        let to = commands::Rcpt::new(to, Vec::new());
        with_timeout(COMMAND_TIMEOUT, async { connection.command(to).await.map_err(classify_rejection) })
            .await?;
        with_timeout(COMMAND_TIMEOUT, async {
            connection.command(commands::Data).await.map_err(classify_rejection)
        })
        .await?;
        with_timeout(DATA_TIMEOUT, async { connection.message(&bytes).await.map_err(classify_rejection) })
            .await?;
        Ok(())
    }
}

/// An error from before RCPT concerns this server or the mail server, and can be fixed while the email stays
/// queued.
pub(super) fn to_transient_error(error: smtp::Error) -> DeliveryError {
    DeliveryError::Transient(format_smtp_error(&error))
}

/// For errors from RCPT on. A 5xx reply is permanent (RFC 5321 §4.2.1), unless it concerns authentication
/// (RFC 4954 §6); all other errors are transient.
fn classify_rejection(error: smtp::Error) -> DeliveryError {
    let is_auth_error = matches!(error.status().map(u16::from), Some(530..=538));
    match error.is_permanent() && !is_auth_error {
        true => DeliveryError::Permanent(format_smtp_error(&error)),
        false => DeliveryError::Transient(format_smtp_error(&error)),
    }
}

fn format_smtp_error(error: &smtp::Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    sanitize_line(&text)
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use lettre::transport::smtp::client::AsyncTokioStream;
    use tokio::io::{
        AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream, ReadBuf, duplex,
    };
    use tokio::time::{Instant, sleep};

    use super::*;
    use steerdns_core::observability::alert::delivery::receiver::MailTls;

    /// An in-memory connection, which works with paused time.
    #[derive(Debug)]
    struct MemoryStream(DuplexStream);

    impl AsyncRead for MemoryStream {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_read(cx, buf)
        }
    }

    impl AsyncWrite for MemoryStream {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.0).poll_write(cx, bytes)
        }
        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_flush(cx)
        }
        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(cx)
        }
    }

    impl AsyncTokioStream for MemoryStream {
        fn peer_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 25).into())
        }
    }

    /// A mock server's behavior: command prefix, delay in seconds, and reply. The prefix `.` matches the end
    /// of the message.
    type ServerScript = &'static [(&'static str, u64, &'static str)];

    async fn run_mock_server(stream: DuplexStream, script: ServerScript) {
        let mut stream = BufReader::new(stream);
        stream.write_all(b"220 test\r\n").await.unwrap();
        let mut line = String::new();
        while stream.read_line(&mut line).await.unwrap_or(0) > 0 {
            let step = script.iter().find(|(prefix, ..)| match *prefix {
                "." => line == ".\r\n",
                prefix => line.starts_with(prefix),
            });
            if let Some((_, seconds, reply)) = step {
                sleep(Duration::from_secs(*seconds)).await;
                let _ = stream.write_all(format!("{reply}\r\n").as_bytes()).await;
            }
            line.clear();
        }
    }

    fn build_email(summary: &str) -> OutgoingEmail {
        let config = EmailConfig {
            host: "mail.example.com".into(),
            port: 25,
            tls: MailTls::None,
            root_certs: None,
            login: None,
            from: "steerdns@example.com".into(),
            to: vec!["ana@example.com".into(), "bo@example.com".into()],
        };
        let [fired, _] = message::test_notifications(Duration::ZERO);
        OutgoingEmail::new(
            &config,
            "ana@example.com",
            &Notification { summary: summary.into(), ..fired },
            MessageContext { server: "test", key_prefix: "test", runbook: &Default::default() },
        )
        .unwrap()
    }

    /// Sends an email to a server that follows `script`. Returns the result and the elapsed seconds.
    async fn send_to_mock_server(script: ServerScript) -> (Result<(), DeliveryError>, u64) {
        let start = Instant::now();
        let (client, server) = duplex(1024);
        tokio::spawn(run_mock_server(server, script));
        let name = ClientId::default();
        let connection = AsyncSmtpConnection::connect_with_transport(Box::new(MemoryStream(client)), &name);
        let email = build_email("test");
        let text = String::from_utf8(email.bytes.clone()).unwrap();
        assert!(text.contains("To: ana@example.com, bo@example.com\r\n"), "{text}");
        let result = email.send_and_quit(connection.await.unwrap()).await;
        (result, start.elapsed().as_secs())
    }

    #[test]
    fn email_declares_utf8_and_needs_no_8bit_transport() {
        let text = String::from_utf8(build_email("更换硬盘").bytes).unwrap();
        let (head, _) = text.split_once("\r\n\r\n").unwrap();
        for header in ["MIME-Version: 1.0", "Content-Type: text/plain; charset=utf-8"] {
            assert!(head.lines().any(|line| line == header), "{text}");
        }
        assert!(text.is_ascii(), "{text}");
    }

    #[test]
    fn ehlo_uses_a_fully_qualified_name() {
        for (host, from, expected) in [
            ("ns1.example.net", "steerdns@example.com", "ns1.example.net"),
            ("ns1", "steerdns@example.com", "example.com"),
            ("localhost", "Steerdns <steerdns@example.com>", "example.com"),
            ("", "steerdns@localhost", "[127.0.0.1]"),
        ] {
            assert_eq!(choose_ehlo_name(host, from).to_string(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn email_is_delivered_when_filtering_takes_minutes() {
        let script: ServerScript = &[
            ("EHLO", 0, "250 test"),
            ("MAIL FROM:<steerdns@example.com>", 20, "250 ok"),
            ("RCPT TO:<ana@example.com>", 20, "250 ok"),
            ("DATA", 0, "354 go on"),
            (".", 590, "250 taken"),
            ("QUIT", 0, "221 bye"),
        ];
        assert_eq!(send_to_mock_server(script).await, (Ok(()), 630));
    }

    #[tokio::test(start_paused = true)]
    async fn accepted_email_stays_delivered_when_quit_hangs() {
        let script: ServerScript = &[
            ("EHLO", 0, "250 test"),
            ("MAIL", 0, "250 ok"),
            ("RCPT", 0, "250 ok"),
            ("DATA", 0, "354 go on"),
            (".", 0, "250 taken"),
            ("QUIT", 3600, "221 bye"),
        ];
        assert_eq!(send_to_mock_server(script).await, (Ok(()), QUIT_TIMEOUT.as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_server_times_out() {
        let script: ServerScript = &[("EHLO", 0, "250 test"), ("MAIL", 0, "250 ok"), ("QUIT", 0, "221 bye")];
        let timeout_error = DeliveryError::Transient("timed out after 300s".into());
        assert_eq!(send_to_mock_server(script).await, (Err(timeout_error), 300));
    }

    #[tokio::test(start_paused = true)]
    async fn recipient_rejection_is_permanent_but_sender_rejection_is_not() {
        let classify = |result: Result<(), DeliveryError>| match result {
            Err(DeliveryError::Permanent(text)) => (true, text),
            Err(
                DeliveryError::Transient(text)
                | DeliveryError::RetryAfter(text, _)
                | DeliveryError::Ambiguous(text),
            ) => (false, text),
            Ok(()) => panic!("expected the email to be rejected"),
        };
        let (result, _) =
            send_to_mock_server(&[("EHLO", 0, "250 x"), ("MAIL", 0, "550 not you"), ("QUIT", 0, "221 bye")])
                .await;
        assert_eq!(classify(result), (false, "permanent error (550): not you".into()));
        for (reply, is_permanent) in
            [("550 no such mailbox", true), ("452 it is full", false), ("530 log in", false)]
        {
            let script: ServerScript = match reply {
                "550 no such mailbox" => {
                    &[("EHLO", 0, "250 x"), ("MAIL", 0, "250 ok"), ("RCPT", 0, "550 no such mailbox")]
                }
                "452 it is full" => {
                    &[("EHLO", 0, "250 x"), ("MAIL", 0, "250 ok"), ("RCPT", 0, "452 it is full")]
                }
                _ => &[("EHLO", 0, "250 x"), ("MAIL", 0, "250 ok"), ("RCPT", 0, "530 log in")],
            };
            let (was_permanent, text) = classify(send_to_mock_server(script).await.0);
            assert_eq!(was_permanent, is_permanent, "{text}");
            assert!(text.ends_with(&reply[4..]), "{text}");
        }
    }
}
