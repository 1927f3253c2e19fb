//! Code shared by all transports: query handling, clocks and shutdown.

use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::time::interval;

use crate::deferred::SlowPathSender;
use crate::panics::{HandlerPanicGuard, HandlerPanicLog, SavedPacket};
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::query_tap::{ExchangeEndpoints, QueryOutcome};
use steerdns_core::authority::answer::transfer::ZoneTransfer;
use steerdns_core::authority::answer::worker::{DeferredQuery, QueryTime, ReplyAction, Transport, Worker};
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::dns::wire::client::DRILL_OPTION;
use steerdns_core::dns::wire::name::wire_len;
use steerdns_core::dns::wire::query::HEADER_LEN;

/// The maximum time until a transport notices a shutdown request.
pub const STOP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A function with the signature of `answer::respond::respond`. Tests substitute their own.
///
/// It is a pointer rather than a type parameter so that the transports are compiled in this crate, which is
/// optimized for speed, and not in the caller's.
pub type QueryHandler =
    fn(&Snapshot, &mut Worker, QueryTime, &mut [u8], usize, IpAddr, Transport) -> ReplyAction;

/// Everything that a transport needs to answer queries. Each of its threads has a clone.
#[derive(Clone, Debug)]
pub struct HandlerContext {
    pub snapshot_cell: Arc<SnapshotCell>,
    pub respond: QueryHandler,
    /// The queue for queries that transport threads do not answer themselves.
    pub slow_path: SlowPathSender,
    /// Logs handler panics, once per source location.
    pub panic_log: Arc<HandlerPanicLog>,
    /// Set this to stop every thread within [`STOP_POLL_INTERVAL`], plus the time that its transport needs to
    /// drain.
    pub stop: Arc<AtomicBool>,
}

/// The monotonic and wall clocks of a transport. Reading both for every batch would cost as much as answering
/// a query, so the wall clock is cached.
#[derive(Debug)]
pub struct CachedClock {
    refreshed_at: Instant,
    unix_secs: u64,
}

/// The maximum age of the cached wall-clock time. Cookies and signatures have a resolution of one second at
/// best.
const WALL_CLOCK_MAX_AGE: Duration = Duration::from_millis(250);

impl CachedClock {
    pub fn start() -> CachedClock {
        CachedClock { refreshed_at: Instant::now(), unix_secs: read_unix_secs() }
    }

    /// The Unix time is cached, and reread if it is at least 250 ms old.
    #[inline]
    pub fn now(&mut self) -> QueryTime {
        let instant = Instant::now();
        if instant.saturating_duration_since(self.refreshed_at) >= WALL_CLOCK_MAX_AGE {
            *self = CachedClock { refreshed_at: instant, unix_secs: read_unix_secs() };
        }
        QueryTime { instant, unix_secs: self.unix_secs }
    }
}

/// Reads the system clock. Returns 0 if it is set before 1970.
#[cold]
fn read_unix_secs() -> u64 {
    // If the clock is set before 1970, all cookies and signatures are invalid.
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// What a transport should do after a query has been handled.
#[derive(Debug)]
pub(crate) enum QueryAction {
    /// Send no response.
    Discard,
    /// Send this many bytes from the start of the buffer.
    Respond(usize),
    /// Hand the query to the slow path.
    Defer(DeferredQuery),
    /// Stream a zone transfer as a sequence of messages.
    Transfer(Box<ZoneTransfer>),
}

impl HandlerContext {
    #[inline]
    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    pub(crate) async fn wait_for_stop(&self) {
        let mut ticker = interval(STOP_POLL_INTERVAL);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !self.is_stopping() {
            ticker.tick().await;
        }
    }

    /// Handles the query in the first `len` bytes of `buf` and writes the response in place. Updates
    /// `counters` and reports to the query tap (dnstap, query log). A panic results in SERVFAIL.
    ///
    /// This is for transports that process one message at a time. `net::udp` has a faster loop for batches
    /// that are not tapped.
    #[expect(clippy::too_many_arguments, reason = "takes the arguments of `respond`, plus the counters")]
    pub(crate) fn handle_query(
        &self,
        snapshot: &Snapshot,
        worker: &mut Worker,
        counters: &QueryCounters,
        now: QueryTime,
        buf: &mut [u8],
        len: usize,
        endpoints: ExchangeEndpoints,
    ) -> QueryAction {
        let Some(saved) = SavedPacket::capture(buf, len) else {
            counters.counts[QueryEvent::Dropped].increment();
            return QueryAction::Discard;
        };

        let is_tapped = worker.tap.as_mut().is_some_and(|tap| tap.capture_query(&buf[..len]));
        // Only a program on this machine can exclude its queries from the counters.
        let is_drill = endpoints.transport == Transport::Tcp
            && buf[..len].ends_with(DRILL_OPTION)
            && endpoints.peer.ip().to_canonical() == endpoints.local.ip().to_canonical();

        let _guard = HandlerPanicGuard::enter();
        // The worker holds only counters and scratch space, so it is valid even after a panic.
        let respond = AssertUnwindSafe(|| {
            (self.respond)(snapshot, worker, now, buf, len, endpoints.peer.ip(), endpoints.transport)
        });
        let (action, outcome) = match catch_unwind(respond) {
            Ok(ReplyAction::Send(len, info)) if is_drill => {
                (QueryAction::Respond(len), QueryOutcome::Answered(info))
            }
            Ok(ReplyAction::Send(len, info)) => {
                counters.record_response(&info);
                if info.decision.is_some() {
                    counters.recent_clients.record_query(
                        &snapshot.plan,
                        worker,
                        endpoints.peer.ip(),
                        now.unix_secs,
                    );
                }
                (QueryAction::Respond(len), QueryOutcome::Answered(info))
            }
            Ok(ReplyAction::Defer(deferred)) => return QueryAction::Defer(deferred), // the slow path reports its own response
            Ok(ReplyAction::Stream(transfer)) => {
                counters.record_transfer(transfer.qtype());
                (QueryAction::Transfer(transfer), QueryOutcome::Transferred)
            }
            Ok(ReplyAction::RateLimited) => {
                counters.counts[QueryEvent::RateLimited].increment();
                (QueryAction::Discard, QueryOutcome::RateLimited)
            }
            Ok(ReplyAction::Drop) => {
                counters.counts[QueryEvent::Dropped].increment();
                (QueryAction::Discard, QueryOutcome::Dropped)
            }
            Err(_) => {
                counters.record_panic();
                self.panic_log.log_panic(&saved, buf);
                (QueryAction::Respond(write_servfail(saved.header, &mut buf[..len])), QueryOutcome::Panicked)
            }
        };

        if is_tapped && let Some(tap) = &mut worker.tap {
            let response = if let QueryAction::Respond(len) = action { &buf[..len] } else { &[] };
            tap.submit(endpoints, now.instant, Instant::now(), outcome, response);
        }
        action
    }
}

/// Returns the header of the `len`-byte message in `buf`, or `None` if the message is shorter than a header.
#[inline]
pub(crate) fn read_header(buf: &[u8], len: usize) -> Option<[u8; HEADER_LEN]> {
    let header = *buf.first_chunk()?;
    (len >= HEADER_LEN).then_some(header)
}

/// Turns `query` into a SERVFAIL response with its ID, opcode, RD bit and question, and returns the length. An
/// unreadable question is omitted. The header is passed separately, because a response may have overwritten it.
#[cold]
pub(crate) fn write_servfail(query_header: [u8; HEADER_LEN], query: &mut [u8]) -> usize {
    let [id_high, id_low, flags, _, count_high, count_low, ..] = query_header;
    let question_end = wire_len(&query[HEADER_LEN..]).map(|name_len| HEADER_LEN + name_len + 4);
    let question_end = question_end.filter(|end| [count_high, count_low] == [0, 1] && *end <= query.len());
    let qr = 0x80;
    let opcode_and_rd = flags & 0b0111_1001;
    let rcode = 2;
    let count = u8::from(question_end.is_some());
    query[..HEADER_LEN].copy_from_slice(&[
        id_high,
        id_low,
        qr | opcode_and_rd,
        rcode,
        0,
        count,
        0,
        0,
        0,
        0,
        0,
        0,
    ]);
    question_end.unwrap_or(HEADER_LEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servfail_keeps_id_opcode_rd_and_a_readable_question() {
        let header = [0xAB, 0xCD, 0b0010_1111, 0xFF, 0, 1, 0, 2, 0, 3, 0, 4];
        let question = [1, b'a', 0, 0, 1, 0, 1];
        for (sent_len, count) in [(7, 1), (6, 0), (0, 0)] {
            let mut message = [&header, &question[..sent_len]].concat();
            let len = write_servfail(header, &mut message);
            assert_eq!(message[..HEADER_LEN], [0xAB, 0xCD, 0b1010_1001, 2, 0, count, 0, 0, 0, 0, 0, 0]);
            assert_eq!(message[HEADER_LEN..len], question[..7 * usize::from(count)]);
        }
    }

    #[test]
    fn message_shorter_than_a_header_has_no_header() {
        assert_eq!(read_header(&[7; 64], 11), None);
        assert_eq!(read_header(&[7; 11], 12), None);
        assert_eq!(read_header(&[7; 64], 12), Some([7; 12]));
    }
}
