//! Delivers alerts to their receivers, with a task for each, so that a dead or slow one delays no other.
//!
//! ```text
//! carry    notifications in order, each retried until it is accepted         (webhooks, robots, programs, mailboxes)
//! follow   the list of firing alerts, at each change and every minute        (Alertmanager)
//!   pace      waits where a messenger limits the rate
//!   deliver   one notification; if it is refused, its summary alone
//!     robot   the request for DingTalk, Feishu or WeCom
//!     http    one POST over a fresh connection     tls   its encryption     refusal   what the response means
//!     exec    one run of a program                 secrets   hides ours in what a receiver says
//!     mail    one mail to one mailbox              smtp      its connection
//! ```
#![allow(clippy::disallowed_methods, reason = "this shell has a clock and sockets of its own")]

mod exec;
mod follow;
mod http;
mod mail;
mod pace;
mod refusal;
mod robot;
mod secrets;
mod smtp;
mod tls;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

pub use follow::follow;

use self::pace::Pace;
use crate::base::lock::lock_ignore_poison;
use crate::insight::alert::active::{NotificationCount, ReceiverCounters};
use crate::insight::alert::message::{self, MessageContext, RAW_JSON_PLACEHOLDERS};
use crate::insight::alert::notification::{Alert, AlertEvent, Notification};
use crate::insight::alert::queue::NotificationQueue;
use crate::insight::alert::receiver::{AlertReceiver, DeliveryMethod};
use crate::insight::alert::template::BodyEscaping;
use crate::io::clock::since_1970;

/// How much of a response's body, or of a program's output, is read, in octets.
const SAID_MAX: usize = 64 * 1024;
/// The pauses after consecutive failed attempts. The last one also follows all further failures.
const WAITS: [Duration; 6] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(5),
    Duration::from_secs(10),
    Duration::from_secs(30),
    Duration::from_secs(60),
];

/// Why a delivery failed, in a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A later attempt may succeed: the receiver is unreachable or has trouble, or settings must be corrected.
    Passing(String),
    /// An attempt may succeed after this time, which the receiver asked for.
    Later(String, Duration),
    /// The receiver will never accept this message.
    Lasting(String),
    /// The receiver refused, and does not tell whether the message or the settings are the cause. The message is retried, but does not
    /// hold up others for long.
    Unexplained(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Later(words, pause) => {
                write!(f, "{words} (it asks for a pause of {} s)", pause.as_secs_f64().ceil())
            }
            Failure::Passing(words) | Failure::Lasting(words) | Failure::Unexplained(words) => {
                f.write_str(words)
            }
        }
    }
}

/// What a courier has tried to deliver.
#[derive(Clone, Copy, Debug)]
pub enum Attempted<'a> {
    /// A notification.
    Notification(&'a Notification),
    /// The list for an Alertmanager: each alert, and when it ended, if it has.
    List(&'a [(Alert, Option<Duration>)]),
}

/// Is called after each attempt of a courier, with its outcome.
pub type Receipts = Arc<dyn Fn(Attempted<'_>, &Result<(), Failure>) + Send + Sync>;

/// One destination of notifications.
#[derive(Clone, Debug, PartialEq)]
pub struct Courier {
    /// The receiver.
    pub receiver: Arc<AlertReceiver>,
    /// For email: one of the receiver's mailboxes.
    pub mailbox: Option<Arc<str>>,
    /// The name of this nameserver.
    pub server: Arc<str>,
}

impl Courier {
    /// The couriers of a receiver: one, or for email one for each mailbox, since mailboxes fail separately.
    pub fn all(receiver: &Arc<AlertReceiver>, server: &Arc<str>) -> Vec<Courier> {
        let mailboxes = match &receiver.delivery {
            DeliveryMethod::Email(mail) => mail.to.iter().map(|to| Some(to.as_str().into())).collect(),
            DeliveryMethod::Webhook(..)
            | DeliveryMethod::ChatBot(..)
            | DeliveryMethod::Exec(_)
            | DeliveryMethod::Alertmanager(_) => vec![None],
        };
        let courier =
            |mailbox| Courier { receiver: Arc::clone(receiver), mailbox, server: Arc::clone(server) };
        mailboxes.into_iter().map(courier).collect()
    }

    /// The name of the destination: receiver and mailbox.
    pub fn name(&self) -> Arc<str> {
        match &self.mailbox {
            Some(mailbox) => format!("{} ({mailbox})", self.receiver.name).into(),
            None => Arc::clone(&self.receiver.name),
        }
    }

    fn letterhead(&self) -> MessageContext<'_> {
        MessageContext { server: &self.server, runbook: &self.receiver.runbook }
    }
}

/// The queue of one destination, shared by its producer and its courier.
#[derive(Debug, Default)]
pub struct Mailbox {
    queue: Mutex<NotificationQueue>,
    more: Notify,
}

impl Mailbox {
    /// Adds a notification without waiting, and returns those that were dropped for it.
    pub fn push(&self, notification: Arc<Notification>) -> Vec<Arc<Notification>> {
        let gone = self.queue().push(notification);
        self.more.notify_one();
        gone
    }

    /// All waiting notifications.
    pub fn waiting(&self) -> Vec<Arc<Notification>> {
        self.queue().pending().cloned().collect()
    }

    /// Takes back a notification that waits.
    pub fn withdraw(&self, notification: &Arc<Notification>) {
        self.queue().remove(notification);
    }

    async fn first(&self) -> Arc<Notification> {
        loop {
            if let Some(first) = self.queue().peek() {
                return Arc::clone(first);
            }
            self.more.notified().await;
        }
    }

    fn queue(&self) -> MutexGuard<'_, NotificationQueue> {
        lock_ignore_poison(&self.queue)
    }
}

/// Delivers the notifications of a mailbox in order, for as long as it is polled.
pub async fn carry(courier: Courier, mailbox: Arc<Mailbox>, sent: Arc<ReceiverCounters>, receipts: Receipts) {
    let name = courier.name();
    let mut attempts = Attempts::new(&name);
    let (mut pace, mut unexplained) = (Pace::of(&courier.receiver.delivery), Unexplained::default());
    loop {
        // The wait comes between two looks at the queue, since a notification may be withdrawn meanwhile.
        mailbox.first().await;
        pace.turn().await;
        let notification = mailbox.first().await;
        let delivered = deliver(&courier, &notification).await;
        let delivered = delivered.map_err(|failure| unexplained.settle(failure, &notification, &mailbox));
        receipts(Attempted::Notification(&notification), &delivered);
        let ended = match delivered {
            Ok(()) => {
                sent[NotificationCount::Delivered].increment_shared();
                attempts.succeeded();
                true
            }
            Err(Failure::Lasting(words)) => {
                sent[NotificationCount::Refused].increment_shared();
                tracing::error!(
                    target: "steerdns::courier",
                    receiver = %name, summary = %notification.summary, "{name} rejects a notification, which is dropped: {words}"
                );
                true
            }
            Err(failure) => {
                sent[NotificationCount::Failed].increment_shared();
                sleep(attempts.failed(&failure)).await;
                false
            }
        };
        if ended {
            mailbox.queue().remove(&notification);
        }
    }
}

/// The notification that was last refused without an explanation, and how often.
#[derive(Default)]
struct Unexplained(Option<(Arc<Notification>, usize)>);

impl Unexplained {
    /// Makes an unexplained refusal a lasting one once it has outlasted all [`WAITS`], some two minutes, and holds up another
    /// notification: the receiver may well accept that one.
    fn settle(&mut self, failure: Failure, refused: &Arc<Notification>, mailbox: &Mailbox) -> Failure {
        let Failure::Unexplained(words) = failure else { return failure };
        let before =
            self.0.take().filter(|(last, _)| Arc::ptr_eq(last, refused)).map_or(0, |(_, times)| times);
        self.0 = Some((Arc::clone(refused), before + 1));
        match before >= WAITS.len() && mailbox.queue().pending().nth(1).is_some() {
            true => Failure::Lasting(words),
            false => Failure::Unexplained(words),
        }
    }
}

/// Consecutive failures to deliver. Logs the first one, and the success that ends them.
struct Attempts {
    name: Arc<str>,
    failed: usize,
}

impl Attempts {
    fn new(name: &Arc<str>) -> Attempts {
        Attempts { name: Arc::clone(name), failed: 0 }
    }

    /// The pause before the next attempt: at least as long as the receiver asked for.
    fn failed(&mut self, failure: &Failure) -> Duration {
        let name = &self.name;
        if self.failed == 0 {
            tracing::warn!(
                target: "steerdns::courier",
                receiver = %name, "notifications to {name} fail and are retried: {failure}"
            );
        }
        let wait = WAITS[self.failed.min(WAITS.len() - 1)];
        self.failed += 1;
        match failure {
            Failure::Later(_, asked) => wait.max(*asked),
            Failure::Passing(_) | Failure::Lasting(_) | Failure::Unexplained(_) => wait,
        }
    }

    fn succeeded(&mut self) {
        let name = &self.name;
        if std::mem::take(&mut self.failed) > 0 {
            tracing::info!(
                target: "steerdns::courier",
                receiver = %name, "notifications to {name} are delivered again"
            );
        }
    }
}

/// Tries to deliver a notification. Few services say that a message is too long, so whenever one refuses the message itself, its shorter
/// forms follow at once.
///
/// # Errors
/// Why the notification was not accepted, in the receiver's words if it gave any.
pub async fn deliver(courier: &Courier, notification: &Notification) -> Result<(), Failure> {
    let mut delivered = send(courier, notification).await;
    // Mail servers refuse mailboxes, and Alertmanager has no summary of several alerts.
    if matches!(courier.receiver.delivery, DeliveryMethod::Email(_) | DeliveryMethod::Alertmanager(_)) {
        return delivered;
    }
    let mut last = filled(courier, notification);
    for shorter in
        std::iter::successors(message::shorten_notification(notification), message::shorten_notification)
    {
        let Err(Failure::Lasting(words) | Failure::Unexplained(words)) = delivered.clone() else { break };
        // A template without details or summary would be the same request again, and may be the same phone call.
        let body = filled(courier, &shorter);
        if body.is_some() && body == last {
            continue;
        }
        (last, delivered) = (body, send(courier, &shorter).await);
        if delivered.is_ok() {
            let name = courier.name();
            tracing::warn!(
                target: "steerdns::courier",
                receiver = %name, summary = %notification.summary, "{name} took the summary alone, and refused more: {words}"
            );
        }
    }
    delivered
}

/// Sends a notification, once.
async fn send(courier: &Courier, notification: &Notification) -> Result<(), Failure> {
    let letterhead = courier.letterhead();
    let body = || filled(courier, notification).unwrap_or_default();
    match &courier.receiver.delivery {
        DeliveryMethod::Webhook(hook, ..) => http::post(hook, &hook.path, body(), None).await,
        DeliveryMethod::ChatBot(hook, robot) => {
            let (path, body) = robot::request(robot, &hook.path, notification, letterhead, since_1970());
            http::post(hook, &path, body, Some(robot.platform)).await
        }
        DeliveryMethod::Exec(notifier) => exec::run(notifier, body()).await,
        DeliveryMethod::Alertmanager(hook) => {
            let now = since_1970();
            let ended = (notification.event == AlertEvent::Resolved).then_some(now);
            let alert = |alert| message::to_alertmanager_json(alert, letterhead, ended, now);
            let alerts: Vec<Value> = notification.alerts.iter().map(alert).collect();
            http::post(hook, &hook.path, Value::from(alerts).to_string(), None).await
        }
        DeliveryMethod::Email(mail) => match &courier.mailbox {
            Some(to) => mail::send(mail, to, notification, letterhead).await,
            None => Err(Failure::Lasting("no mailbox is named".into())),
        },
    }
}

/// The receiver's template, filled with a notification; `None`: it has no template.
fn filled(courier: &Courier, notification: &Notification) -> Option<String> {
    let (template, escaping, token) = match &courier.receiver.delivery {
        DeliveryMethod::Webhook(hook, template, escaping) => (template, *escaping, hook.token.as_ref()),
        DeliveryMethod::Exec(notifier) => (&notifier.body, BodyEscaping::Json, None),
        DeliveryMethod::ChatBot(..) | DeliveryMethod::Alertmanager(_) | DeliveryMethod::Email(_) => {
            return None;
        }
    };
    let value = |name: &str| message::placeholder_value(name, notification, courier.letterhead(), token);
    Some(match escaping {
        BodyEscaping::Json => template.render_json(&value, &RAW_JSON_PLACEHOLDERS),
        BodyEscaping::Form => template.render_form(&value),
    })
}

/// Limits an attempt to `allowed`.
async fn within<T>(allowed: Duration, what: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let late = |_| Err(Failure::Passing(format!("no answer within {} s", allowed.as_secs())));
    timeout(allowed, what).await.unwrap_or_else(late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unexplained_refusal_is_retried_until_it_holds_up_another_alert() {
        let [first, second] = message::test_notifications(Duration::ZERO).map(Arc::new);
        let (mailbox, mut unexplained) = (Mailbox::default(), Unexplained::default());
        let mut is_dropped = |refused| {
            matches!(
                unexplained.settle(Failure::Unexplained("no".into()), refused, &mailbox),
                Failure::Lasting(_)
            )
        };
        mailbox.push(Arc::clone(&first));
        assert!((0..100).all(|_| !is_dropped(&first)), "alone, it waits for better settings");
        mailbox.push(Arc::clone(&second));
        assert!(is_dropped(&first));
        assert_eq!(
            (0..100).position(|_| is_dropped(&second)),
            Some(WAITS.len()),
            "each has its own attempts"
        );
    }

    #[test]
    fn the_pause_that_a_receiver_asks_for_is_waited_out() {
        let mut attempts = Attempts::new(&"chat".into());
        assert_eq!(
            attempts.failed(&Failure::Later("too many".into(), refusal::AFTER_MAX)),
            refusal::AFTER_MAX
        );
        assert_eq!(attempts.failed(&Failure::Passing("away".into())), WAITS[1]);
    }
}
