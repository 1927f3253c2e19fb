//! The wait for media in FLV and RTMP playback probes. [`media_wait`](steerdns_core::health::stream::media_wait) and
//! [`frame_cache`](steerdns_core::health::stream::frame_cache) have the rules.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::ProbeContext;
use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::stream::frame_cache::{CacheRead, CacheReadResult};
use steerdns_core::health::stream::media_wait::{
    FirstFrame, MediaTimeout, MediaWait, MediaWaits, WATCH_LIMIT,
};

pub(super) const LAYER: &str = "media";

/// A connection on which the server has accepted the request for a stream.
pub(super) trait MediaSource: Send + 'static {
    /// If the future is dropped, the next call continues.
    fn receive_first_frame(&mut self) -> impl Future<Output = Result<FirstFrame, ProbeError>> + Send;

    /// Reads until the connection has received more than `count` complete frames, and returns their number.
    fn receive_frames_after(
        &mut self,
        count: u32,
    ) -> impl Future<Output = Result<u32, CacheReadResult>> + Send;

    fn timeout_error(&self, deadline: &ProbeDeadline) -> ProbeError;
}

/// Abandons the wait on drop, which includes the cancellation of its probe.
struct ActiveWait {
    waits: Arc<Mutex<MediaWaits>>,
    wait: MediaWait,
    has_media: bool,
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
    let active = ActiveWait { waits: Arc::clone(waits), wait, has_media: false };

    let mut outcome = MediaTimeout::Pass;
    if !passes_at_once {
        let received = deadline.wait(source.receive_first_frame()).await;
        if let Some(frame) = received {
            return active.record_media(frame?, source, deadline);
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
    let received = clock.wait_for(limit, source.receive_first_frame()).await;
    if let Some(Ok(frame)) = received {
        // The watcher's probe already has its result.
        let _ = active.record_media(frame, source, &clock);
    }
}

/// `clock` starts at the first frame, and only measures the time.
async fn read_past_cache(
    mut source: impl MediaSource,
    mut read: CacheRead,
    waits: Arc<Mutex<MediaWaits>>,
    clock: ProbeDeadline,
) {
    let result = loop {
        let received = clock.wait_for(read.max_silence, source.receive_frames_after(read.frame_count)).await;
        match received {
            Some(Ok(count)) => read.frame_count = count,
            Some(Err(result)) => break result,
            None => break CacheReadResult::Silent,
        }
        if read.is_past_cache(clock.elapsed()) {
            break CacheReadResult::Passed;
        }
    };
    lock_ignore_poison(&waits).end_cache_read(&read, result, Instant::now());
}

impl ActiveWait {
    /// Returns the probe's result. Closes `source`, unless it must read past the cache.
    fn record_media(
        mut self,
        frame: FirstFrame,
        source: impl MediaSource,
        clock: &ProbeDeadline,
    ) -> Result<(), ProbeError> {
        self.has_media = true;
        let local_pause = clock.stall_time();
        let decision =
            lock_ignore_poison(&self.waits).record_media(&self.wait, frame, local_pause, Instant::now());
        if let Some(read) = decision.cache_read {
            tokio::spawn(read_past_cache(source, read, Arc::clone(&self.waits), clock.restart()));
        }

        if !decision.passes {
            return Err(ProbeError::at_layer(LAYER, "received no new frame; the stream may have stopped"));
        }
        Ok(())
    }
}

impl Drop for ActiveWait {
    fn drop(&mut self) {
        if !self.has_media {
            lock_ignore_poison(&self.waits).abandon(&self.wait);
        }
    }
}
