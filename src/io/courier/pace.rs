//! Keeps requests below the rates that messengers allow. DingTalk answers the 21st message of a minute with ten minutes of silence, and
//! a large outage has more notifications than that.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::insight::alert::receiver::{ChatPlatform, DeliveryMethod};

/// A token bucket: some requests at once, then one in each interval.
pub(super) struct Pace {
    at_once: u32,
    /// Shorter than the 5 s after which another server of a fleet takes over a queue that does not move.
    interval: Duration,
    /// When the bucket is full again.
    full: Instant,
}

impl Pace {
    /// The pace of a receiver; those without a documented rate never wait.
    pub(super) fn of(way: &DeliveryMethod) -> Pace {
        let (at_once, interval_ms) = match way {
            // 5 a second, and 100 a minute.
            DeliveryMethod::ChatBot(_, robot) if robot.platform == ChatPlatform::Feishu => (3, 650),
            // 20 a minute.
            DeliveryMethod::ChatBot(..) => (5, 4000),
            _ => (1, 0),
        };
        Pace { at_once, interval: Duration::from_millis(interval_ms), full: Instant::now() }
    }

    /// Waits until the next request may begin.
    pub(super) async fn turn(&mut self) {
        let now = Instant::now();
        let wait = (self.full - now).saturating_sub(self.interval * (self.at_once - 1));
        if !wait.is_zero() {
            sleep_until(now + wait).await;
        }
        self.full = self.full.max(now) + self.interval;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insight::alert::receiver::{ChatBotConfig, WebhookEndpoint};

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_alerts_stays_below_each_documented_rate() {
        let rates =
            [(ChatPlatform::DingTalk, 20, 60), (ChatPlatform::Feishu, 5, 1), (ChatPlatform::Feishu, 100, 60)];
        for (messenger, most, within_s) in rates {
            let robot = ChatBotConfig { platform: messenger, secret: None, mentions: Vec::new() };
            let (mut pace, mut times) =
                (Pace::of(&DeliveryMethod::ChatBot(WebhookEndpoint::localhost(), robot)), Vec::new());
            for _ in 0..300 {
                pace.turn().await;
                times.push(Instant::now());
            }
            assert_eq!(times[0], times[2], "the first ones do not wait");
            let is_slow = |run: &[Instant]| run[most] - run[0] > Duration::from_secs(within_s);
            assert!(times.windows(most + 1).all(is_slow), "{messenger:?}");
        }
    }
}
