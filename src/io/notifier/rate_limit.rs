//! Keeps requests within the rate limits of chat platforms. DingTalk blocks a bot for ten minutes after the
//! 21st message in a minute, and a large outage produces more notifications than that.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::delivery::receiver::{ChatPlatform, DeliveryMethod};

/// A token bucket that allows an initial burst of requests, then one per interval.
#[derive(Debug, Default)]
pub(super) struct DeliveryRateLimiter {
    /// When the bucket will be full again, or `None` before the first request.
    full_at: Mutex<Option<Instant>>,
}

impl DeliveryRateLimiter {
    /// Waits until the receiver's documented rate limit allows another request, and counts it. Only chat bots
    /// have a limit.
    pub(super) async fn acquire(&self, method: &DeliveryMethod) {
        // Each interval must be shorter than the 5 s after which a fleet member of an earlier release takes
        // over a stalled queue.
        let (burst, interval) = match method {
            // 5 per second and 100 per minute.
            DeliveryMethod::ChatBot(_, bot) if bot.platform == ChatPlatform::Feishu => {
                (3_u32, Duration::from_millis(650))
            }
            // 20 per minute.
            DeliveryMethod::ChatBot(..) => (5, Duration::from_secs(4)),
            _ => return,
        };
        let now = Instant::now();
        let full_at = lock_ignore_poison(&self.full_at).unwrap_or(now).max(now);
        let wait = (full_at - now).saturating_sub(interval * (burst - 1));
        if !wait.is_zero() {
            sleep_until(now + wait).await;
        }
        *lock_ignore_poison(&self.full_at) = Some(full_at + interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::observability::alert::delivery::receiver::{ChatBotConfig, WebhookEndpoint};

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_alerts_stays_below_each_documented_rate() {
        let rates =
            [(ChatPlatform::DingTalk, 20, 60), (ChatPlatform::Feishu, 5, 1), (ChatPlatform::Feishu, 100, 60)];
        for (platform, limit, window_secs) in rates {
            let bot = ChatBotConfig { platform, secret: None, mentions: Vec::new() };
            let method = DeliveryMethod::ChatBot(WebhookEndpoint::localhost(), bot);
            let limiter = DeliveryRateLimiter::default();
            let mut times = Vec::new();
            for _ in 0..300 {
                limiter.acquire(&method).await;
                times.push(Instant::now());
            }
            assert_eq!(times[0], times[2], "the first ones do not wait");
            let is_within_limit =
                |window: &[Instant]| window[limit] - window[0] > Duration::from_secs(window_secs);
            assert!(times.windows(limit + 1).all(is_within_limit), "{platform:?}");
        }
    }
}
