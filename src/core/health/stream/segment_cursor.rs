//! Chooses the HLS segment that a target's probes request, and decides when a failed request counts.
//!
//! Players skip a single bad segment, so one in [`EXCUSE_INTERVAL`] is excused if another segment arrives instead. The
//! cursor stays on any further bad segment, which then fails `fall` probes.

use std::time::{Duration, Instant};

use super::playlist::MediaPlaylist;
use crate::health::http_resource::HlsCheck;

/// Players start this far from the end of a playlist (RFC 8216 §6.3.3), so older segments are not requested.
pub const LIVE_EDGE_SEGMENTS: u64 = 3;
const EXCUSE_INTERVAL: Duration = Duration::from_mins(5);
/// More than the probes that overlap with one request.
const MAX_DELIVERIES: usize = 8;
/// A cache releases its waiting requests within this time. In nginx, each polls the lock every 500 ms.
const CACHE_RELEASE_TIME: Duration = Duration::from_millis(750);

/// Identifies a segment. Later segments are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentId {
    pub sequence: u64,
    /// See [`MediaPlaylist::byte_offset`].
    pub byte_offset: u64,
}

/// The segment that a target's probes request. It advances once the node has delivered that segment.
#[derive(Debug, Default)]
pub struct SegmentCursor {
    /// The segment, and when it was first requested. A segment that replaces an undelivered one inherits that time, or
    /// else segments much shorter than the target duration would never be overdue.
    current: Option<(SegmentId, Instant)>,
    is_delivered: bool,
    /// The bad segment that is skipped, and since when.
    excused: Option<(SegmentId, Instant)>,
    /// The latest successful requests, oldest first.
    deliveries: Vec<SegmentDelivery>,
    /// Whether the node has delivered a segment since its last failed probe.
    is_working: bool,
}

#[derive(Debug)]
struct SegmentDelivery {
    id: SegmentId,
    started: Instant,
    ended: Instant,
}

#[derive(Clone, Copy, Debug)]
pub struct SegmentRequest {
    /// The segment's index among those passed to [`SegmentCursor::select`].
    pub index: usize,
    id: SegmentId,
    started: Instant,
    /// Until when a cache may still be fetching the segment.
    fill_deadline: Instant,
    first_requested: Instant,
    has_alternative: bool,
    is_newest: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentResponse {
    Delivered,
    /// The probe cannot request the segment.
    Skipped,
    /// The node responds, but does not have the segment.
    Missing,
    Failed,
    TimedOut,
}

/// What a [`SegmentResponse`] means for its probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentDecision {
    Pass,
    /// The segment is excused, and the next one that the cursor selects decides.
    Retry,
    /// The newest segment may have been listed before its upload, and players do not need it yet. Select among the others.
    RetryOlder,
    /// The probe has no result.
    Undecided,
    Fail,
}

impl SegmentCursor {
    /// Moves to the oldest segment of `live_edge` that the node has yet to deliver, or else to the newest.
    pub fn select(
        &mut self,
        live_edge: &[SegmentId],
        playlist: &MediaPlaylist,
        now: Instant,
    ) -> Option<SegmentRequest> {
        self.excused.take_if(|(_, since)| now >= *since + EXCUSE_INTERVAL);
        let has_alternative = live_edge.len() > 1;
        let is_usable = |id: &SegmentId| !has_alternative || !self.is_excused(*id);
        let is_due = |id: &SegmentId| {
            self.current.is_some_and(|(current, _)| *id > current || *id == current && !self.is_delivered)
        };

        let oldest_due = live_edge.iter().position(|id| is_usable(id) && is_due(id));
        let index = oldest_due.or_else(|| live_edge.iter().rposition(is_usable))?;
        let id = live_edge[index];

        let kept = self.current.filter(|(previous, _)| *previous == id || !self.is_delivered);
        let first_requested = kept.map_or(now, |(_, since)| since);
        self.is_delivered &= kept.is_some();
        self.current = Some((id, first_requested));

        let fill_deadline = first_requested + playlist.target_duration.min(playlist.stall_limit(None));
        let is_newest = id.sequence.saturating_add(1) >= playlist.next_sequence();
        Some(SegmentRequest {
            index,
            id,
            started: now,
            fill_deadline,
            first_requested,
            has_alternative,
            is_newest,
        })
    }

    pub fn record_response(
        &mut self,
        request: SegmentRequest,
        response: SegmentResponse,
        now: Instant,
    ) -> SegmentDecision {
        let is_success = matches!(response, SegmentResponse::Delivered | SegmentResponse::Skipped);
        self.is_working |= is_success;
        // An overlapping probe may have advanced the cursor.
        if self.current.is_some_and(|(_, since)| since == request.first_requested) {
            self.is_delivered = is_success;
        }

        match response {
            SegmentResponse::Delivered => {
                if self.deliveries.len() == MAX_DELIVERIES {
                    self.deliveries.remove(0);
                }
                self.deliveries.push(SegmentDelivery {
                    id: request.id,
                    started: request.started,
                    ended: now,
                });
                SegmentDecision::Pass
            }
            SegmentResponse::Skipped => SegmentDecision::Pass,
            SegmentResponse::TimedOut if self.may_be_filling(request, now) => {
                if self.is_working {
                    SegmentDecision::Pass
                } else {
                    SegmentDecision::Undecided
                }
            }
            SegmentResponse::Missing if request.is_newest && request.has_alternative => {
                SegmentDecision::RetryOlder
            }
            SegmentResponse::Missing | SegmentResponse::Failed | SegmentResponse::TimedOut => {
                if request.has_alternative {
                    self.excused.get_or_insert((request.id, now));
                }
                let has_time = response != SegmentResponse::TimedOut;
                if has_time && request.has_alternative && self.is_excused(request.id) {
                    SegmentDecision::Retry
                } else {
                    SegmentDecision::Fail
                }
            }
        }
    }

    /// Call this if a probe fails for any reason.
    pub fn record_failed_probe(&mut self) {
        self.is_working = false;
    }

    /// Returns whether status 401 or 403 only means that the segments need a viewer's token.
    pub fn may_need_token(&self, check: &HlsCheck) -> bool {
        check.segments.is_none() && self.deliveries.is_empty()
    }

    fn is_excused(&self, id: SegmentId) -> bool {
        self.excused.is_some_and(|(excused, _)| excused == id)
    }

    /// A cache makes requests wait while it fetches a new segment, which players do not need yet. It streams the segment
    /// to the first request, so only the success of a later one shows that this request hung.
    fn may_be_filling(&self, request: SegmentRequest, now: Instant) -> bool {
        let was_overtaken = self.deliveries.iter().any(|other| {
            other.id == request.id
                && other.started > request.started
                && now > other.ended + CACHE_RELEASE_TIME
        });
        now < request.fill_deadline && !was_overtaken
    }
}
