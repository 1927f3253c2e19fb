//! The wait for media in FLV and RTMP playback probes. [`media_wait`](steerdns_core::health::stream::media_wait) has the
//! rules.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::ProbeContext;
use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::stream::media_wait::{
    FirstMedia, MediaTimeout, MediaWait, MediaWaits, WATCH_LIMIT,
};

pub(super) const LAYER: &str = "media";

/// A connection on which the server has accepted the request for a stream.
pub(super) trait MediaSource: Send + 'static {
    /// Reads until enough media has arrived. If the future is dropped, the next call continues.
    fn receive_media(&mut self) -> impl Future<Output = Result<FirstMedia, ProbeError>> + Send;

    fn timeout_error(&self, deadline: &ProbeDeadline) -> ProbeError;
}

/// Abandons the wait on drop, which includes the cancellation of its probe.
struct ActiveWait {
    waits: Arc<Mutex<MediaWaits>>,
    /// `None` once media has arrived.
    wait: Option<MediaWait>,
}

pub(super) async fn wait_for_media(
    probe: &ProbeContext<'_>,
    mut source: impl MediaSource,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let waits = probe.target_state.media_waits.get_or_init(Arc::default);
    let target = probe.observed_target();
    let wait = probe.check_state.lock_stream_monitor().begin_media_wait(
        target,
        &mut lock_ignore_poison(waits),
        Instant::now(),
    );
    let MediaWait { passes_at_once, is_watcher, .. } = wait;
    let active = ActiveWait { waits: Arc::clone(waits), wait: Some(wait) };

    let mut outcome = MediaTimeout::Pass;
    if !passes_at_once {
        if let Some(result) = deadline.wait(source.receive_media()).await {
            return result.map(|media| active.record_media(media, deadline.stall_time()));
        }
        let target = probe.observed_target();
        outcome = probe.check_state.lock_stream_monitor().check_media_timeout(
            target,
            &lock_ignore_poison(waits),
            Instant::now(),
        );
    }

    let result = match outcome {
        MediaTimeout::Pass => Ok(()),
        MediaTimeout::Undecided => Err(ProbeError::Undecided),
        MediaTimeout::Fail => Err(source.timeout_error(deadline)),
    };
    if is_watcher {
        let remaining = WATCH_LIMIT.saturating_sub(deadline.elapsed());
        tokio::spawn(watch_for_media(source, active, deadline.restart(), remaining));
    }
    result
}

/// `clock` only measures the time and this server's stalls.
async fn watch_for_media(
    mut source: impl MediaSource,
    active: ActiveWait,
    clock: ProbeDeadline,
    limit: Duration,
) {
    if let Some(Ok(media)) = clock.wait_for(limit, source.receive_media()).await {
        active.record_media(media, clock.stall_time());
    }
}

impl ActiveWait {
    fn record_media(mut self, media: FirstMedia, local_pause: Duration) {
        if let Some(wait) = self.wait.take() {
            lock_ignore_poison(&self.waits).record_media(&wait, media, local_pause, Instant::now());
        }
    }
}

impl Drop for ActiveWait {
    fn drop(&mut self) {
        if let Some(wait) = &self.wait {
            lock_ignore_poison(&self.waits).abandon(wait);
        }
    }
}
