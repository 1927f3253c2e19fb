//! Keeps requests within the rate limits of chat platforms. DingTalk blocks a bot for ten minutes after the
//! 21st message in a minute, and a large outage produces more notifications than that.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use steerdns_core::observability::alert::receiver::{ChatPlatform, DeliveryMethod};

/// A token bucket that allows an initial burst of requests, then one per interval.
pub(super) struct DeliveryRateLimiter {
    burst: u32,
    /// Must be shorter than the 5 s after which another fleet member takes over a stalled queue.
    interval: Duration,
    /// When the bucket will be full again.
    full_at: Instant,
}

impl DeliveryRateLimiter {
    /// Creates the limiter that keeps alert notifications within the rate limit that the receiving service
    /// documents. Only chat bots have one; with any other delivery `method`, notifications never wait.
    pub(super) fn for_method(method: &DeliveryMethod) -> DeliveryRateLimiter {
        let (burst, interval_ms) = match method {
            // 5 per second and 100 per minute.
            DeliveryMethod::ChatBot(_, bot) if bot.platform == ChatPlatform::Feishu => (3, 650),
            // 20 per minute.
            DeliveryMethod::ChatBot(..) => (5, 4000),
            _ => (1, 0),
        };
        DeliveryRateLimiter { burst, interval: Duration::from_millis(interval_ms), full_at: Instant::now() }
    }

    /// Waits until the receiving service's rate limit allows another alert notification, and counts that
    /// notification against the limit.
    pub(super) async fn acquire(&mut self) {
        let now = Instant::now();
        let wait = (self.full_at - now).saturating_sub(self.interval * (self.burst - 1));
        if !wait.is_zero() {
            sleep_until(now + wait).await;
        }
        self.full_at = self.full_at.max(now) + self.interval;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::observability::alert::receiver::{ChatBotConfig, WebhookEndpoint};

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_alerts_stays_below_each_documented_rate() {
        let rates =
            [(ChatPlatform::DingTalk, 20, 60), (ChatPlatform::Feishu, 5, 1), (ChatPlatform::Feishu, 100, 60)];
        for (platform, limit, window_secs) in rates {
            let bot = ChatBotConfig { platform, secret: None, mentions: Vec::new() };
            let (mut limiter, mut times) = (
                DeliveryRateLimiter::for_method(&DeliveryMethod::ChatBot(WebhookEndpoint::localhost(), bot)),
                Vec::new(),
            );
            for _ in 0..300 {
                limiter.acquire().await;
                times.push(Instant::now());
            }
            assert_eq!(times[0], times[2], "the first ones do not wait");
            let is_within_limit =
                |window: &[Instant]| window[limit] - window[0] > Duration::from_secs(window_secs);
            assert!(times.windows(limit + 1).all(is_within_limit), "{platform:?}");
        }
    }
}
