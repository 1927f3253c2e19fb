//! A nameserver with the production scheduler, stream rules and publisher, whose probes read a [`Stream`].

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::check::CheckKind;
use steerdns_core::health::http_resource::HlsCheck;
use steerdns_core::health::scheduler::{ProbeId, ProbeScheduler, SchedulerAction};
use steerdns_core::health::stream::frame_cache::{CacheRead, CacheReadResult};
use steerdns_core::health::stream::held_response::classify_timeout;
use steerdns_core::health::stream::media_wait::{MediaTimeout, MediaWait, MediaWaits, WATCH_LIMIT};
use steerdns_core::health::stream::playlist::{MediaPlaylist, PlaylistObservation, PlaylistProgress};
use steerdns_core::health::stream::segment_cursor::{
    LIVE_EDGE_SEGMENTS, SegmentCursor, SegmentDecision, SegmentId, SegmentResponse,
};
use steerdns_core::health::stream::{ObservedTarget, PriorStatus, StreamMonitor};
use steerdns_core::health::target::ProbeSpec;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};

use super::platform::{Edge, PlaybackStart, Stream};
use crate::support::dns_client::{TestQuery, TestResponse, test_now};

const PASS: ProbeResult = ProbeResult::Succeeded(Duration::from_millis(50));

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum StreamRules {
    Production,
    /// A playlist fails after three target durations without a change, and any media must arrive within `timeout`.
    /// A held response is a hang.
    Naive,
}

pub(super) struct Nameserver {
    rules: StreamRules,
    publisher: Publisher,
    scheduler: ProbeScheduler,
    snapshot: Snapshot,
    monitor: StreamMonitor,
    targets: HashMap<u64, TargetState>,
    connections: Vec<PlaybackConnection>,
    cache_readers: Vec<CacheReader>,
    /// The results that the next step delivers.
    results: Vec<(ProbeId, ProbeResult)>,
    /// The probes that get no response, and their deadlines.
    timeouts: Vec<(ProbeId, FailureCause, Instant)>,
    worker: Worker,
}

#[derive(Default)]
struct TargetState {
    spec: Option<Arc<ProbeSpec>>,
    status: PriorStatus,
    progress: PlaylistProgress,
    cursor: SegmentCursor,
    waits: MediaWaits,
    /// For [`StreamRules::Naive`].
    last_change: Option<(MediaPlaylist, Instant)>,
}

struct PlaybackConnection {
    probe: ProbeId,
    spec: Arc<ProbeSpec>,
    wait: MediaWait,
    started: Instant,
    playback: PlaybackStart,
    has_result: bool,
}

struct CacheReader {
    target: u64,
    edge: usize,
    playback: PlaybackStart,
    read: CacheRead,
    started: Instant,
    last_frame_at: Instant,
}

impl Nameserver {
    pub(super) fn start(plan: &Arc<Plan>, rules: StreamRules, now: Instant) -> Nameserver {
        Nameserver::with_publisher(Publisher::new(Arc::clone(plan), &[], now), rules, now)
    }

    fn with_publisher(publisher: Publisher, rules: StreamRules, now: Instant) -> Nameserver {
        let mut server = Nameserver {
            rules,
            publisher,
            scheduler: ProbeScheduler::new(now),
            snapshot: Snapshot::default(),
            monitor: StreamMonitor::default(),
            targets: HashMap::new(),
            connections: Vec::new(),
            cache_readers: Vec::new(),
            results: Vec::new(),
            timeouts: Vec::new(),
            worker: Worker::default(),
        };
        server.load_targets(now);
        server
    }

    /// Keeps only the stored health status.
    pub(super) fn restart(&mut self, plan: &Arc<Plan>, now: Instant) {
        let stored = self.publisher.health_table().to_stored(now);
        *self = Nameserver::with_publisher(Publisher::new(Arc::clone(plan), &stored, now), self.rules, now);
    }

    pub(super) fn reload(&mut self, plan: &Arc<Plan>, now: Instant) {
        self.publisher.handle_event(PublisherEvent::PlanLoaded(Arc::clone(plan)), now);
        self.load_targets(now);
    }

    /// Returns the index of each edge in the answer. There are none while queries wait for the first probes.
    pub(super) fn resolve(&mut self, query: &TestQuery, now: Instant) -> Vec<usize> {
        let mut buf = query.to_bytes();
        let query_len = buf.len();
        buf.resize(1232, 0);

        let peer = IpAddr::from([192, 0, 2, 53]);
        let reply = respond(
            &self.snapshot,
            &mut self.worker,
            test_now(now),
            &mut buf,
            query_len,
            peer,
            Transport::Udp,
        );
        let ReplyAction::Send(len, _) = reply else { return Vec::new() };
        TestResponse::parse(&buf[..len], None).addresses().into_iter().map(edge_index).collect()
    }

    /// Returns whether there is a new snapshot.
    pub(super) fn step(&mut self, stream: &Stream, edges: &[Edge], now_ms: u64, now: Instant) -> bool {
        self.advance_connections(edges, now_ms, now);
        self.advance_cache_readers(edges, now_ms, now);
        for (probe, cause, _) in self.timeouts.extract_if(.., |(_, _, deadline)| now >= *deadline) {
            self.results.push((probe, ProbeResult::Failed(cause)));
        }

        let mut actions = Vec::new();
        for (probe, result) in std::mem::take(&mut self.results) {
            if let ProbeResult::Failed(cause) = &result
                && let Some(TargetState { spec: Some(spec), status, .. }) = self.targets.get(&probe.target)
            {
                self.monitor.record_failure(ObservedTarget { spec, status: *status }, cause, now);
            }
            self.scheduler.complete_probe(probe, result, now, &mut actions);
        }
        self.scheduler.tick(now, &mut actions);
        for action in actions {
            match action {
                SchedulerAction::Start { probe, spec, .. } => {
                    self.start_probe(probe, spec, stream, edges, now_ms, now)
                }
                SchedulerAction::Cancel(probe) => self.cancel_probe(probe),
                SchedulerAction::Report(_) => {}
            }
        }

        if let Some(report) = self.scheduler.take_report(now) {
            self.publisher.handle_event(PublisherEvent::HealthReport(report), now);
        }
        self.publisher.handle_event(PublisherEvent::Tick, now);
        let (snapshot, changes) = self.publisher.publish(now);
        if changes.plan_activated || changes.probe_list_changed {
            self.load_targets(now);
        }
        snapshot.map(|snapshot| self.snapshot = snapshot).is_some()
    }

    fn load_targets(&mut self, now: Instant) {
        let list = self.publisher.build_probe_list();
        list.targets.iter().for_each(|entry| self.monitor.add_target(entry, now));
        self.scheduler.set_targets(&list, now, &mut Vec::new());
    }

    fn start_probe(
        &mut self,
        probe: ProbeId,
        spec: Arc<ProbeSpec>,
        stream: &Stream,
        edges: &[Edge],
        now_ms: u64,
        now: Instant,
    ) {
        let edge = &edges[edge_index(spec.key.address)];
        let state = self.targets.entry(probe.target).or_default();
        state.spec = Some(Arc::clone(&spec));
        state.status = self.scheduler.prior_status(probe);
        let target = ObservedTarget { spec: &spec, status: state.status };

        if edge.reboot.contains(&now_ms) {
            state.cursor.record_failed_probe();
            self.results.push((probe, ProbeResult::Failed(FailureCause::refused("connect"))));
        } else if edge.stall.contains(&now_ms) && (edge.freezes || stream.holds_responses(edge)) {
            state.cursor.record_failed_probe();
            let has_control_response = !edge.freezes && self.rules == StreamRules::Production;
            let timeout = FailureCause::new("request", "no response");
            let cause = classify_timeout(timeout, "/monitor", has_control_response.then_some(404));
            self.timeouts.push((probe, cause, now + spec.check.timeout));
        } else if let CheckKind::Hls(check) = &spec.check.kind {
            let (playlist, age) = stream.playlist(edge, now_ms);
            let observation = PlaylistObservation { playlist: &playlist, age, local_pause: Duration::ZERO };
            let result = match self.rules {
                StreamRules::Production => {
                    state.probe_hls(&mut self.monitor, target, check, observation, stream, now)
                }
                StreamRules::Naive => state.probe_hls_naively(observation, now),
            };
            self.results.push((probe, result.map_or_else(ProbeResult::Failed, |()| PASS)));
        } else {
            let wait = self.monitor.begin_media_wait(target, &mut state.waits, now);
            let has_result = wait.passes_at_once && self.rules == StreamRules::Production;
            if has_result {
                self.results.push((probe, PASS));
            }
            let playback = stream.start_playback(edge, now_ms);
            self.connections.push(PlaybackConnection {
                probe,
                spec,
                wait,
                started: now,
                playback,
                has_result,
            });
        }
    }

    fn cancel_probe(&mut self, probe: ProbeId) {
        for connection in self.connections.extract_if(.., |other| other.probe == probe && !other.has_result) {
            self.targets.get_mut(&probe.target).unwrap().waits.abandon(&connection.wait);
        }
    }

    fn advance_connections(&mut self, edges: &[Edge], now_ms: u64, now: Instant) {
        for mut connection in std::mem::take(&mut self.connections) {
            let state = self.targets.get_mut(&connection.probe.target).unwrap();
            let waited = now - connection.started;
            let is_closed = edges[edge_index(connection.spec.key.address)].reboot.contains(&now_ms)
                || connection.has_result && (!connection.wait.is_watcher || waited >= WATCH_LIMIT);
            let no_media = || ProbeResult::Failed(FailureCause::new("media", "no response"));

            let mut result = None;
            let mut stays_open = false;
            if is_closed {
                state.waits.abandon(&connection.wait);
                result = Some(no_media());
            } else if now_ms >= connection.playback.arrives_at {
                let playback = connection.playback;
                let decision =
                    state.waits.record_media(&connection.wait, playback.frame, Duration::ZERO, now);
                let passes = decision.passes || self.rules == StreamRules::Naive;
                result = Some(if passes { ProbeResult::Succeeded(waited) } else { no_media() });

                if let Some(read) = decision.cache_read {
                    self.cache_readers.push(CacheReader {
                        target: connection.probe.target,
                        edge: edge_index(connection.spec.key.address),
                        playback,
                        read,
                        started: now,
                        last_frame_at: now,
                    });
                }
            } else {
                stays_open = true;
                if !connection.has_result && waited >= connection.spec.check.timeout {
                    let target = ObservedTarget { spec: &connection.spec, status: state.status };
                    result = Some(
                        match (self.rules, self.monitor.check_media_timeout(target, &state.waits, now)) {
                            (StreamRules::Naive, _) | (_, MediaTimeout::Fail) => no_media(),
                            (_, MediaTimeout::Pass) => ProbeResult::Succeeded(waited),
                            (_, MediaTimeout::Undecided) => ProbeResult::Interrupted,
                        },
                    );
                }
            }

            if let Some(result) = result
                && !std::mem::replace(&mut connection.has_result, true)
            {
                self.results.push((connection.probe, result));
            }
            if stays_open {
                self.connections.push(connection);
            }
        }
    }

    fn advance_cache_readers(&mut self, edges: &[Edge], now_ms: u64, now: Instant) {
        for mut reader in std::mem::take(&mut self.cache_readers) {
            let Some(result) = reader.advance(&edges[reader.edge], now_ms, now) else {
                self.cache_readers.push(reader);
                continue;
            };
            self.targets.get_mut(&reader.target).unwrap().waits.end_cache_read(&reader.read, result, now);
        }
    }
}

impl CacheReader {
    /// Returns `None` while the read continues.
    fn advance(&mut self, edge: &Edge, now_ms: u64, now: Instant) -> Option<CacheReadResult> {
        if edge.reboot.contains(&now_ms) {
            return Some(CacheReadResult::Closed);
        }

        let frame_count = self.playback.frame_count(edge, now_ms);
        if frame_count == self.read.frame_count {
            return (now - self.last_frame_at >= self.read.max_silence).then_some(CacheReadResult::Silent);
        }

        self.read.frame_count = frame_count;
        self.last_frame_at = now;
        self.read.is_past_cache(now - self.started).then_some(CacheReadResult::Passed)
    }
}

impl TargetState {
    fn probe_hls(
        &mut self,
        monitor: &mut StreamMonitor,
        target: ObservedTarget<'_>,
        check: &HlsCheck,
        observation: PlaylistObservation<'_>,
        stream: &Stream,
        now: Instant,
    ) -> Result<(), FailureCause> {
        monitor.check_playlist(target, check, &mut self.progress, observation, now)?;

        let playlist = observation.playlist;
        let live_edge =
            playlist.next_sequence() - playlist.segments.min(LIVE_EDGE_SEGMENTS)..playlist.next_sequence();
        let mut ids: Vec<_> = live_edge.map(|sequence| SegmentId { sequence, byte_offset: 0 }).collect();
        loop {
            let request = self.cursor.select(&ids, playlist, now).unwrap();
            let is_uploading =
                stream.settings.has_late_uploads && request.index + 1 == LIVE_EDGE_SEGMENTS as usize;
            let is_missing = is_uploading || stream.missing_segment == Some(ids[request.index].sequence);
            let response = if is_missing { SegmentResponse::Missing } else { SegmentResponse::Delivered };
            match self.cursor.record_response(request, response, now) {
                SegmentDecision::Pass => return Ok(()),
                SegmentDecision::Retry => {}
                SegmentDecision::RetryOlder => ids.truncate(request.index),
                SegmentDecision::Undecided | SegmentDecision::Fail => {
                    return Err(FailureCause::http_status(404, "404"));
                }
            }
        }
    }

    fn probe_hls_naively(
        &mut self,
        observation: PlaylistObservation<'_>,
        now: Instant,
    ) -> Result<(), FailureCause> {
        let playlist = observation.playlist;
        let (last, since) = self.last_change.get_or_insert_with(|| (playlist.clone(), now - observation.age));
        if last != playlist {
            (*last, *since) = (playlist.clone(), now);
        }

        if now - *since > 3 * playlist.target_duration {
            return Err(FailureCause::new("playlist", "has not advanced"));
        }
        Ok(())
    }
}

fn edge_index(address: IpAddr) -> usize {
    let IpAddr::V4(address) = address else { panic!("edges have IPv4 addresses") };
    usize::from(address.octets()[3] - 1)
}
