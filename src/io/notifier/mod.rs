//! Delivers alerts to their receivers. Each destination has its own task, so a slow or unreachable one does
//! not delay the others.
//!
//! ```text
//! run_delivery_loop      sends notifications in order, with retries            (webhooks, chat bots, programs, email)
//! run_alertmanager_sync  sends the firing alerts on change and every minute    (Alertmanager)
//!   rate_limit             waits to stay within a chat platform's rate limit
//!   deliver_notification   sends one notification; falls back to its summary if it is rejected
//!     chat_bot  builds the request for DingTalk, Feishu or WeCom
//!     http      sends one POST on a new connection   tls     TLS handshake   response  classifies the response
//!     proxy     connects through an HTTP proxy
//!     exec      runs a program once                  redact  removes secrets from a receiver's output
//!     mail      sends one email to one recipient     smtp    opens the SMTP connection
//! ```

mod alertmanager;
mod chat_bot;
mod exec;
pub(crate) mod http;
mod mail;
mod proxy;
mod rate_limit;
mod redact;
mod response;
mod smtp;
pub(crate) mod tls;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

pub use alertmanager::run_alertmanager_sync;

use self::rate_limit::DeliveryRateLimiter;
use crate::clock::unix_now;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::active::{NotificationCount, ReceiverCounters};
use steerdns_core::observability::alert::delivery::queue::NotificationQueue;
use steerdns_core::observability::alert::delivery::receiver::{AlertReceiver, DeliveryMethod};
use steerdns_core::observability::alert::notification::{Alert, AlertEvent, Notification};
use steerdns_core::observability::alert::text::message::{self, MessageContext, RAW_JSON_PLACEHOLDERS};
use steerdns_core::observability::alert::text::template::BodyEscaping;

/// Maximum number of bytes read from a response body or a program's output.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Backoff after each consecutive failed attempt. The last delay repeats for all further failures.
const RETRY_DELAYS: [Duration; 6] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(5),
    Duration::from_secs(10),
    Duration::from_secs(30),
    Duration::from_secs(60),
];

/// Why a notification was not delivered. Each variant holds a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum DeliveryError {
    /// A retry may succeed: the receiver is unreachable or failing, or the settings need to be fixed.
    Transient(String),
    /// A retry may succeed after this delay, which the receiver requested.
    #[display("{_0} (retry requested after {}s)", _1.as_secs_f64().ceil())]
    RetryAfter(String, Duration),
    /// The receiver will never accept this message.
    Permanent(String),
    /// The receiver rejected the message without indicating whether the message or the settings are at fault.
    /// The message is retried, but cannot block the queue for long.
    Ambiguous(String),
}

#[derive(Clone, Copy, Debug)]
pub enum DeliveryPayload<'a> {
    Notification(&'a Notification),
    /// The alert list for an Alertmanager: each alert, with its end time if it is resolved.
    AlertList(&'a [(Alert, Option<Duration>)]),
}

/// Called after each delivery attempt with its payload and result.
pub type DeliveryCallback = Arc<dyn Fn(DeliveryPayload<'_>, &Result<(), DeliveryError>) + Send + Sync>;

/// What notifications call this server.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SenderName {
    pub display: Arc<str>,
    /// See [`MessageContext::key_prefix`].
    pub key_prefix: Arc<str>,
}

/// One destination for notifications: a receiver, or a single recipient of an email receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct NotifyDestination {
    pub receiver: Arc<AlertReceiver>,
    /// For email, one of the receiver's recipient addresses.
    pub recipient: Option<Arc<str>>,
    pub server_name: SenderName,
}

impl NotifyDestination {
    /// Email has one destination per recipient, because recipients fail independently; all other receivers
    /// have one.
    pub fn for_receiver(receiver: &Arc<AlertReceiver>, server_name: &SenderName) -> Vec<NotifyDestination> {
        let recipients = match &receiver.delivery {
            DeliveryMethod::Email(mail) => mail.to.iter().map(|to| Some(to.as_str().into())).collect(),
            DeliveryMethod::Webhook(..)
            | DeliveryMethod::ChatBot(..)
            | DeliveryMethod::Exec(_)
            | DeliveryMethod::Alertmanager(_) => vec![None],
        };
        let make_destination = |recipient| NotifyDestination {
            receiver: Arc::clone(receiver),
            recipient,
            server_name: server_name.clone(),
        };
        recipients.into_iter().map(make_destination).collect()
    }

    /// Returns the name for logs: the receiver's, plus the recipient's address for email.
    pub fn name(&self) -> Arc<str> {
        match &self.recipient {
            Some(recipient) => format!("{} ({recipient})", self.receiver.name).into(),
            None => Arc::clone(&self.receiver.name),
        }
    }

    fn message_context(&self) -> MessageContext<'_> {
        let SenderName { display, key_prefix } = &self.server_name;
        MessageContext { server: display, key_prefix, runbook: &self.receiver.runbook }
    }
}

/// The pending notifications of one destination, shared between the producer and the delivery task.
#[derive(Debug, Default)]
pub struct DeliveryQueue {
    queue: Mutex<NotificationQueue>,
    pushed: Notify,
    /// Belongs to the queue because a reload restarts the delivery task, which must not allow a new burst.
    limiter: DeliveryRateLimiter,
    /// Whether an attempt has failed for the notification that the delivery task is working on.
    is_retrying: AtomicBool,
}

impl DeliveryQueue {
    /// Enqueues a notification without blocking. Returns the notifications that were dropped to make space
    /// for it.
    pub fn push(&self, notification: Arc<Notification>) -> Vec<Arc<Notification>> {
        let dropped = self.lock_queue().push(notification);
        self.pushed.notify_one();
        dropped
    }

    pub fn pending_notifications(&self) -> Vec<Arc<Notification>> {
        self.lock_queue().pending().cloned().collect()
    }

    /// Increases whenever a notification is added or removed.
    pub fn revision(&self) -> u64 {
        self.lock_queue().revision()
    }

    pub fn is_empty(&self) -> bool {
        self.lock_queue().peek().is_none()
    }

    /// Returns whether a notification is being sent for the first time, or is waiting only for the rate
    /// limit. Other nameservers wait for such an attempt instead of sending the same alert.
    pub fn is_first_attempt_running(&self) -> bool {
        !self.is_retrying.load(Ordering::Relaxed) && !self.is_empty()
    }

    pub fn remove(&self, notification: &Arc<Notification>) {
        self.lock_queue().remove(notification);
    }

    /// Waits until the queue is not empty, then returns its first notification without removing it.
    async fn wait_for_front(&self) -> Arc<Notification> {
        loop {
            if let Some(first) = self.lock_queue().peek() {
                return Arc::clone(first);
            }
            self.pushed.notified().await;
        }
    }

    fn lock_queue(&self) -> MutexGuard<'_, NotificationQueue> {
        lock_ignore_poison(&self.queue)
    }
}

/// Delivers in order, retrying failed notifications and dropping those that are permanently rejected. Runs
/// until the future is dropped.
pub async fn run_delivery_loop(
    destination: NotifyDestination,
    queue: Arc<DeliveryQueue>,
    counters: Arc<ReceiverCounters>,
    on_attempt: DeliveryCallback,
) {
    let name = destination.name();
    let mut backoff = RetryBackoff::new(&name);
    let mut rejections = AmbiguousRejections::default();
    let mut last_failed: Option<Arc<Notification>> = None;

    loop {
        let front = queue.wait_for_front().await;
        let is_retry = last_failed.take().is_some_and(|failed| Arc::ptr_eq(&failed, &front));
        queue.is_retrying.store(is_retry, Ordering::Relaxed);

        // Read the queue again after the rate-limit wait, because the notification may have been removed in
        // the meantime.
        queue.limiter.acquire(&destination.receiver.delivery).await;
        let notification = queue.wait_for_front().await;
        let result = deliver_within_rate_limit(&destination, &notification, &queue.limiter).await;
        let result = result.map_err(|error| rejections.escalate(error, &notification, &queue));
        on_attempt(DeliveryPayload::Notification(&notification), &result);

        let is_done = match result {
            Ok(()) => {
                counters[NotificationCount::Delivered].increment_shared();
                backoff.record_success();
                true
            }
            Err(DeliveryError::Permanent(reason)) => {
                counters[NotificationCount::Refused].increment_shared();
                tracing::error!(
                    receiver = %name, summary = %notification.summary,
                    "dropped a notification because receiver {name} rejected it: {reason}"
                );
                true
            }
            Err(error) => {
                counters[NotificationCount::Failed].increment_shared();
                queue.is_retrying.store(true, Ordering::Relaxed);
                last_failed = Some(Arc::clone(&notification));
                sleep(backoff.record_failure(&error)).await;
                false
            }
        };
        if is_done {
            queue.lock_queue().remove(&notification);
        }
    }
}

/// The notification that was most recently rejected without a clear cause, and its rejection count.
#[derive(Default)]
struct AmbiguousRejections(Option<(Arc<Notification>, usize)>);

impl AmbiguousRejections {
    /// Makes an ambiguous `error` permanent once it has outlasted all [`RETRY_DELAYS`] (about two minutes)
    /// and another notification, which the receiver may accept, is waiting in `queue`. Otherwise returns
    /// `error` unchanged.
    fn escalate(
        &mut self,
        error: DeliveryError,
        rejected: &Arc<Notification>,
        queue: &DeliveryQueue,
    ) -> DeliveryError {
        let DeliveryError::Ambiguous(reason) = error else { return error };
        let previous_count =
            self.0.take().filter(|(last, _)| Arc::ptr_eq(last, rejected)).map_or(0, |(_, count)| count);
        self.0 = Some((Arc::clone(rejected), previous_count + 1));
        match previous_count >= RETRY_DELAYS.len() && queue.lock_queue().pending().nth(1).is_some() {
            true => DeliveryError::Permanent(reason),
            false => DeliveryError::Ambiguous(reason),
        }
    }
}

/// Counts consecutive delivery failures. Logs the first failure and the recovery.
struct RetryBackoff {
    name: Arc<str>,
    failure_count: usize,
}

impl RetryBackoff {
    fn new(name: &Arc<str>) -> RetryBackoff {
        RetryBackoff { name: Arc::clone(name), failure_count: 0 }
    }

    /// Returns the delay before the next attempt, which is at least any delay that the receiver requested in
    /// `error`.
    fn record_failure(&mut self, error: &DeliveryError) -> Duration {
        let name = &self.name;
        if self.failure_count == 0 {
            tracing::warn!(
                receiver = %name, "failed to deliver a notification to receiver {name} (will retry): {error}"
            );
        }
        let backoff = RETRY_DELAYS[self.failure_count.min(RETRY_DELAYS.len() - 1)];
        self.failure_count += 1;
        match error {
            DeliveryError::RetryAfter(_, requested) => backoff.max(*requested),
            DeliveryError::Transient(_) | DeliveryError::Permanent(_) | DeliveryError::Ambiguous(_) => {
                backoff
            }
        }
    }

    /// Resets the count of failed attempts, and logs the recovery if there were any.
    fn record_success(&mut self) {
        let name = &self.name;
        if std::mem::take(&mut self.failure_count) > 0 {
            tracing::info!(
                receiver = %name, "notification delivery to receiver {name} has recovered"
            );
        }
    }
}

/// Makes one attempt. If the receiver rejects the message itself, tries shortened versions, because few
/// services report that a message is too long.
pub async fn deliver_notification(
    destination: &NotifyDestination,
    notification: &Notification,
) -> Result<(), DeliveryError> {
    deliver_within_rate_limit(destination, notification, &DeliveryRateLimiter::default()).await
}

/// Like [`deliver_notification`]. The caller has counted the first request against `limiter`; each shortened
/// version waits for it again.
async fn deliver_within_rate_limit(
    destination: &NotifyDestination,
    notification: &Notification,
    limiter: &DeliveryRateLimiter,
) -> Result<(), DeliveryError> {
    let send = move |version: Notification| async move { send_once(destination, &version).await };
    send_or_shorten(destination, notification, limiter, send).await
}

/// Sends ever shorter versions while the receiver rejects their content, waiting for `limiter` before each.
/// Returns the last result.
async fn send_or_shorten<Sending: Future<Output = Result<(), DeliveryError>>>(
    destination: &NotifyDestination,
    notification: &Notification,
    limiter: &DeliveryRateLimiter,
    send: impl Fn(Notification) -> Sending,
) -> Result<(), DeliveryError> {
    let mut result = send(notification.clone()).await;
    // Mail servers reject recipients rather than long messages, and Alertmanager has no summary form for
    // several alerts.
    if matches!(destination.receiver.delivery, DeliveryMethod::Email(_) | DeliveryMethod::Alertmanager(_)) {
        return result;
    }

    let mut last_body = render_template(destination, notification);
    for shorter in
        std::iter::successors(message::shorten_notification(notification), message::shorten_notification)
    {
        let Err(DeliveryError::Permanent(reason) | DeliveryError::Ambiguous(reason)) = result.clone() else {
            break;
        };
        // A template that uses neither details nor summary would repeat the same request, which could repeat
        // a phone call.
        let body = render_template(destination, &shorter);
        if body.is_some() && body == last_body {
            continue;
        }

        limiter.acquire(&destination.receiver.delivery).await;
        (last_body, result) = (body, send(shorter).await);
        if result.is_ok() {
            let name = destination.name();
            tracing::warn!(
                receiver = %name, summary = %notification.summary,
                "sent only the summary to receiver {name} because the full notification was rejected: \
                 {reason}"
            );
        }
    }
    result
}

/// Makes one attempt to send `body`, such as an eviction request, unchanged to a webhook or a program. Other
/// delivery methods fail.
pub async fn deliver_body(delivery: &DeliveryMethod, body: String) -> Result<(), DeliveryError> {
    match delivery {
        DeliveryMethod::Webhook(endpoint, ..) => http::post(endpoint, &endpoint.path, body, None).await,
        DeliveryMethod::Exec(exec_config) => exec::deliver_via_program(exec_config, body).await,
        DeliveryMethod::ChatBot(..) | DeliveryMethod::Alertmanager(_) | DeliveryMethod::Email(_) => {
            Err(DeliveryError::Permanent("this receiver type supports only alert notifications".into()))
        }
    }
}

/// Sends without retries or fallback to a shorter message.
async fn send_once(
    destination: &NotifyDestination,
    notification: &Notification,
) -> Result<(), DeliveryError> {
    let context = destination.message_context();
    let body = || render_template(destination, notification).unwrap_or_default();
    match &destination.receiver.delivery {
        DeliveryMethod::Webhook(endpoint, ..) => http::post(endpoint, &endpoint.path, body(), None).await,
        DeliveryMethod::ChatBot(endpoint, bot) => {
            let (path, body) =
                chat_bot::build_request(bot, &endpoint.path, notification, context, unix_now());
            http::post(endpoint, &path, body, Some(bot.platform)).await
        }
        DeliveryMethod::Exec(exec_config) => exec::deliver_via_program(exec_config, body()).await,
        DeliveryMethod::Alertmanager(endpoint) => {
            let now = unix_now();
            let ended_at = (notification.event == AlertEvent::Resolved).then_some(now);
            let to_json = |alert| message::to_alertmanager_json(alert, context, ended_at, now);
            let alerts: Vec<Value> = notification.alerts.iter().map(to_json).collect();
            http::post(endpoint, &endpoint.path, Value::from(alerts).to_string(), None).await
        }
        DeliveryMethod::Email(mail) => match &destination.recipient {
            Some(to) => mail::send_email(mail, to, notification, context).await,
            None => Err(DeliveryError::Permanent("no recipient specified".into())),
        },
    }
}

/// Returns `None` unless the destination is a webhook or a program, since others have no template.
fn render_template(destination: &NotifyDestination, notification: &Notification) -> Option<String> {
    let (template, escaping, token) = match &destination.receiver.delivery {
        DeliveryMethod::Webhook(endpoint, template, escaping) => {
            (template, *escaping, endpoint.token.as_ref())
        }
        DeliveryMethod::Exec(exec_config) => (&exec_config.body, BodyEscaping::Json, None),
        DeliveryMethod::ChatBot(..) | DeliveryMethod::Alertmanager(_) | DeliveryMethod::Email(_) => {
            return None;
        }
    };
    let lookup =
        |name: &str| message::placeholder_value(name, notification, destination.message_context(), token);
    Some(match escaping {
        BodyEscaping::Json => template.render_json(&lookup, &RAW_JSON_PLACEHOLDERS),
        BodyEscaping::Form => template.render_form(&lookup),
    })
}

/// Fails with a transient error if `attempt` takes longer than `limit`.
async fn with_timeout<T>(
    limit: Duration,
    attempt: impl Future<Output = Result<T, DeliveryError>>,
) -> Result<T, DeliveryError> {
    let on_timeout = |_| Err(DeliveryError::Transient(format!("timed out after {}s", limit.as_secs())));
    timeout(limit, attempt).await.unwrap_or_else(on_timeout)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use tokio::time::Instant;

    use super::*;
    use steerdns_core::observability::alert::delivery::receiver::{
        ChatBotConfig, ChatPlatform, WebhookEndpoint,
    };

    #[tokio::test(start_paused = true)]
    async fn shortened_messages_count_against_the_rate_limit() {
        let bot = ChatBotConfig { platform: ChatPlatform::DingTalk, secret: None, mentions: Vec::new() };
        let receiver = AlertReceiver::unfiltered(DeliveryMethod::ChatBot(WebhookEndpoint::localhost(), bot));
        let destination = NotifyDestination {
            receiver: Arc::new(receiver),
            recipient: None,
            server_name: SenderName::default(),
        };
        let [fired, _] = message::test_notifications(Duration::ZERO);
        let long = Notification { summary: "x".repeat(200), ..fired };
        let limiter = DeliveryRateLimiter::default();
        let times = RefCell::new(Vec::new());
        let send = |version: Notification| {
            times.borrow_mut().push(Instant::now());
            ready(if version == long { Err(DeliveryError::Permanent("unsafe link".into())) } else { Ok(()) })
        };
        for _ in 0..16 {
            limiter.acquire(&destination.receiver.delivery).await;
            assert_eq!(send_or_shorten(&destination, &long, &limiter, send).await, Ok(()));
        }
        let times = times.into_inner();
        assert_eq!(times.len(), 32);
        assert!(times.windows(21).all(|window| window[20] - window[0] > Duration::from_secs(60)));
    }

    #[test]
    fn ambiguous_rejection_is_retried_until_it_blocks_another_alert() {
        let [first, second] = message::test_notifications(Duration::ZERO).map(Arc::new);
        let queue = DeliveryQueue::default();
        let mut rejections = AmbiguousRejections::default();
        let mut is_dropped = |rejected| {
            matches!(
                rejections.escalate(DeliveryError::Ambiguous("no".into()), rejected, &queue),
                DeliveryError::Permanent(_)
            )
        };
        queue.push(Arc::clone(&first));
        assert!(
            (0..100).all(|_| !is_dropped(&first)),
            "the only queued notification is retried indefinitely"
        );
        queue.push(Arc::clone(&second));
        assert!(is_dropped(&first));
        assert_eq!(
            (0..100).position(|_| is_dropped(&second)),
            Some(RETRY_DELAYS.len()),
            "attempts are counted per notification"
        );
    }

    #[test]
    fn backoff_honors_the_delay_requested_by_the_receiver() {
        let mut backoff = RetryBackoff::new(&"chat".into());
        assert_eq!(
            backoff.record_failure(&DeliveryError::RetryAfter("too many".into(), response::MAX_RETRY_AFTER)),
            response::MAX_RETRY_AFTER
        );
        assert_eq!(backoff.record_failure(&DeliveryError::Transient("unreachable".into())), RETRY_DELAYS[1]);
    }
}
