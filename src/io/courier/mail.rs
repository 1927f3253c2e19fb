//! One mail to one mailbox.
//!
//! Each mailbox has its own courier: if one is rejected or full, the others still get their mail, and none gets it twice.

use std::fs;
use std::time::Duration;

use lettre::message::Mailbox;
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::commands;
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, Message};
use tokio::time::timeout;

use super::smtp::connect;
use super::{Failure, within};
use crate::insight::alert::condition::sanitize_line;
use crate::insight::alert::message::{self, MessageContext};
use crate::insight::alert::notification::Notification;
use crate::insight::alert::receiver::EmailConfig;

/// The deadline of each step before the mail itself (RFC 5321 §4.5.3.2): some servers are slow on purpose.
const STEP: Duration = Duration::from_secs(300);
/// The deadline for accepting the mail, filters included (RFC 5321 §4.5.3.2.6). A client that gives up sooner sends an accepted mail
/// again.
const TAKING: Duration = Duration::from_secs(600);
/// The deadline of QUIT, when the fate of the mail is already known.
const GOODBYE: Duration = Duration::from_secs(5);

/// Sends a notification to one of the receiver's mailboxes.
pub(super) async fn send(
    mail: &EmailConfig,
    to: &str,
    notification: &Notification,
    letterhead: MessageContext<'_>,
) -> Result<(), Failure> {
    let letter = Letter::of(mail, to, notification, letterhead)?;
    let connection = within(STEP, connected(mail)).await?;
    letter.hand_over(connection).await
}

/// Connects, starts TLS and logs in. Errors here have nothing to do with the mail.
async fn connected(mail: &EmailConfig) -> Result<AsyncSmtpConnection, Failure> {
    let mut connection = connect(mail, &own_name(mail)).await?;
    if let Some((user, password)) = &mail.login {
        let login = Credentials::new(user.clone(), password.0.clone());
        connection.auth(DEFAULT_MECHANISMS, &login).await.map_err(passing)?;
    }
    Ok(connection)
}

/// Files with the host name on Linux. The first is hidden from some services.
const HOST_NAMES: [&str; 2] = ["/proc/sys/kernel/hostname", "/etc/hostname"];

/// The name for EHLO (RFC 5321 §4.1.1.1).
fn own_name(mail: &EmailConfig) -> ClientId {
    let host = HOST_NAMES.iter().find_map(|path| fs::read_to_string(path).ok());
    greeting(host.as_deref().unwrap_or_default().trim(), &mail.from)
}

/// The fully qualified host name, or else the domain of the sender: large relays reject short names and bare addresses.
fn greeting(host: &str, from: &str) -> ClientId {
    let is_whole = |name: &&str| {
        name.contains('.')
            && name.split('.').all(|label| {
                !label.is_empty() && label.bytes().all(|octet| octet.is_ascii_alphanumeric() || octet == b'-')
            })
    };
    let domain = from.rsplit('@').next().unwrap_or_default().trim_end_matches('>');
    let whole = [host.trim_end_matches('.'), domain].into_iter().find(is_whole);
    whole.map_or_else(ClientId::default, |name| ClientId::Domain(name.to_owned()))
}

/// A mail with its envelope.
struct Letter {
    from: Address,
    to: Address,
    octets: Vec<u8>,
}

impl Letter {
    fn of(
        mail: &EmailConfig,
        to: &str,
        notification: &Notification,
        letterhead: MessageContext<'_>,
    ) -> Result<Letter, Failure> {
        let mailbox = |address: &str| {
            let read = address.parse::<Mailbox>();
            read.map_err(|error| Failure::Passing(format!("`{address}` is no address: {error}")))
        };
        let (subject, text) = message::format_email(notification, letterhead);
        let (from, to) = (mailbox(&mail.from)?, mailbox(to)?);
        let mut builder =
            Message::builder().from(from.clone()).subject(sanitize_line(&subject)).message_id(None);
        // Recipients see each other.
        for reader in &mail.to {
            builder = builder.to(mailbox(reader)?);
        }
        let written = builder.body(text);
        let written =
            written.map_err(|error| Failure::Lasting(format!("the mail cannot be written: {error}")))?;
        Ok(Letter { from: from.email, to: to.email, octets: written.formatted() })
    }

    /// Sends the mail over an open connection.
    async fn hand_over(self, mut connection: AsyncSmtpConnection) -> Result<(), Failure> {
        let taken = self.taken(&mut connection).await;
        let _ = timeout(GOODBYE, connection.quit()).await;
        taken
    }

    async fn taken(self, connection: &mut AsyncSmtpConnection) -> Result<(), Failure> {
        let Letter { from, to, octets } = self;
        let from = commands::Mail::new(Some(from), Vec::new());
        within(STEP, async { connection.command(from).await.map_err(passing) }).await?;
        let to = commands::Rcpt::new(to, Vec::new());
        within(STEP, async { connection.command(to).await.map_err(refused) }).await?;
        within(STEP, async { connection.command(commands::Data).await.map_err(refused) }).await?;
        within(TAKING, async { connection.message(&octets).await.map_err(refused) }).await?;
        Ok(())
    }
}

/// An error before RCPT concerns this server or the mail server, and can be corrected while the mail waits.
pub(super) fn passing(error: smtp::Error) -> Failure {
    Failure::Passing(words(&error))
}

/// An error from RCPT on: 5xx is permanent (RFC 5321 §4.2.1), unless it concerns our login (RFC 4954 §6).
fn refused(error: smtp::Error) -> Failure {
    let is_of_login = matches!(error.status().map(u16::from), Some(530..=538));
    match error.is_permanent() && !is_of_login {
        true => Failure::Lasting(words(&error)),
        false => Failure::Passing(words(&error)),
    }
}

/// An SMTP error with all its sources, as one line.
fn words(error: &smtp::Error) -> String {
    let mut words = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(deeper) = source {
        let deeper_words = deeper.to_string();
        if !words.contains(&deeper_words) {
            words = format!("{words}: {deeper_words}");
        }
        source = deeper.source();
    }
    sanitize_line(&words)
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
    use crate::insight::alert::receiver::MailTls;

    /// An in-memory connection, which works with paused time.
    #[derive(Debug)]
    struct Pipe(DuplexStream);

    impl AsyncRead for Pipe {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_read(cx, buf)
        }
    }

    impl AsyncWrite for Pipe {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            octets: &[u8],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.0).poll_write(cx, octets)
        }
        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_flush(cx)
        }
        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(cx)
        }
    }

    impl AsyncTokioStream for Pipe {
        fn peer_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 25).into())
        }
    }

    /// The answers of a server: the start of the line, the delay in seconds, the answer. `.` is the end of the mail.
    type Answers = &'static [(&'static str, u64, &'static str)];

    async fn serve(stream: DuplexStream, answers: Answers) {
        let mut stream = BufReader::new(stream);
        stream.write_all(b"220 test\r\n").await.unwrap();
        let mut line = String::new();
        while stream.read_line(&mut line).await.unwrap_or(0) > 0 {
            let found = answers.iter().find(|(beginning, ..)| match *beginning {
                "." => line == ".\r\n",
                beginning => line.starts_with(beginning),
            });
            if let Some((_, seconds, answer)) = found {
                sleep(Duration::from_secs(*seconds)).await;
                let _ = stream.write_all(format!("{answer}\r\n").as_bytes()).await;
            }
            line.clear();
        }
    }

    /// The result of a mail to a server with these answers, and the seconds that it takes.
    async fn handed(answers: Answers) -> (Result<(), Failure>, u64) {
        let begun = Instant::now();
        let (own, other) = duplex(1024);
        tokio::spawn(serve(other, answers));
        let name = ClientId::default();
        let connection = AsyncSmtpConnection::connect_with_transport(Box::new(Pipe(own)), &name);
        let mail = EmailConfig {
            host: "mail.example.com".into(),
            port: 25,
            tls: MailTls::None,
            root_certs: None,
            login: None,
            from: "steerdns@example.com".into(),
            to: vec!["ana@example.com".into(), "bo@example.com".into()],
        };
        let sent = &message::test_notifications(Duration::ZERO)[0];
        let letter = Letter::of(
            &mail,
            "ana@example.com",
            sent,
            MessageContext { server: "test", runbook: &Default::default() },
        )
        .unwrap();
        let text = String::from_utf8(letter.octets.clone()).unwrap();
        assert!(text.contains("To: ana@example.com, bo@example.com\r\n"), "{text}");
        let outcome = letter.hand_over(connection.await.unwrap()).await;
        (outcome, begun.elapsed().as_secs())
    }

    #[test]
    fn a_relay_is_greeted_by_a_whole_name() {
        for (host, from, expected) in [
            ("ns1.example.net", "steerdns@example.com", "ns1.example.net"),
            ("ns1", "steerdns@example.com", "example.com"),
            ("localhost", "Steerdns <steerdns@example.com>", "example.com"),
            ("", "steerdns@localhost", "[127.0.0.1]"),
        ] {
            assert_eq!(greeting(host, from).to_string(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_filter_may_read_for_minutes_and_the_mail_is_taken() {
        let answers: Answers = &[
            ("EHLO", 0, "250 test"),
            ("MAIL FROM:<steerdns@example.com>", 20, "250 ok"),
            ("RCPT TO:<ana@example.com>", 20, "250 ok"),
            ("DATA", 0, "354 go on"),
            (".", 590, "250 taken"),
            ("QUIT", 0, "221 bye"),
        ];
        assert_eq!(handed(answers).await, (Ok(()), 630));
    }

    #[tokio::test(start_paused = true)]
    async fn an_accepted_mail_stays_accepted_whatever_quit_returns() {
        let answers: Answers = &[
            ("EHLO", 0, "250 test"),
            ("MAIL", 0, "250 ok"),
            ("RCPT", 0, "250 ok"),
            ("DATA", 0, "354 go on"),
            (".", 0, "250 taken"),
            ("QUIT", 3600, "221 bye"),
        ];
        assert_eq!(handed(answers).await, (Ok(()), GOODBYE.as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_says_nothing_is_given_up_in_time() {
        let answers: Answers = &[("EHLO", 0, "250 test"), ("MAIL", 0, "250 ok"), ("QUIT", 0, "221 bye")];
        let late = Failure::Passing("no answer within 300 s".into());
        assert_eq!(handed(answers).await, (Err(late), 300));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_refused_for_good_is_the_mailbox_or_the_mail_and_not_the_sender() {
        let refused = |failure: Result<(), Failure>| match failure {
            Err(Failure::Lasting(words)) => (true, words),
            Err(Failure::Passing(words) | Failure::Later(words, _) | Failure::Unexplained(words)) => {
                (false, words)
            }
            Ok(()) => panic!("it was taken"),
        };
        let (outcome, _) =
            handed(&[("EHLO", 0, "250 x"), ("MAIL", 0, "550 not you"), ("QUIT", 0, "221 bye")]).await;
        assert_eq!(refused(outcome), (false, "permanent error (550): not you".into()));
        for (answer, lasts) in
            [("550 no such mailbox", true), ("452 it is full", false), ("530 log in", false)]
        {
            let answers: Answers = match answer {
                "550 no such mailbox" => {
                    &[("EHLO", 0, "250 x"), ("MAIL", 0, "250 ok"), ("RCPT", 0, "550 no such mailbox")]
                }
                "452 it is full" => {
                    &[("EHLO", 0, "250 x"), ("MAIL", 0, "250 ok"), ("RCPT", 0, "452 it is full")]
                }
                _ => &[("EHLO", 0, "250 x"), ("MAIL", 0, "250 ok"), ("RCPT", 0, "530 log in")],
            };
            let (was_lasting, words) = refused(handed(answers).await.0);
            assert_eq!(was_lasting, lasts, "{words}");
            assert!(words.ends_with(&answer[4..]), "{words}");
        }
    }
}
