//! What all transports share: answering a message, clocks, and stopping.

use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::time::interval;

use super::errand::Lane;
use super::panics::{MakesAnswers, Panics, Saved};
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::query_tap::{ExchangeEndpoints, QueryOutcome};
use crate::serving::answer::transfer::ZoneTransfer;
use crate::serving::answer::worker::{DeferredQuery, QueryTime, ReplyAction, Transport, Worker};
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// The longest time until a transport notices that it must stop.
pub const STOP_SEEN: Duration = Duration::from_millis(250);

/// Octets of a message's header (RFC 1035 §4.1.1).
pub(super) const HEADER: usize = 12;

/// A function with the signature of `answer::respond::respond`. Transports are generic over it, so that tests can pass another
/// one, and the call still costs nothing.
pub trait Respond:
    Fn(&Snapshot, &mut Worker, QueryTime, &mut [u8], usize, IpAddr, Transport) -> ReplyAction
    + Copy
    + Send
    + Sync
    + 'static
{
}

impl<F> Respond for F where
    F: Fn(&Snapshot, &mut Worker, QueryTime, &mut [u8], usize, IpAddr, Transport) -> ReplyAction
        + Copy
        + Send
        + Sync
        + 'static
{
}

/// Everything that a transport needs to answer. Each of its threads has a clone.
#[derive(Clone, Debug)]
pub struct Answering<R> {
    /// The Snapshot in force.
    pub live: Arc<SnapshotCell>,
    /// The function that answers a packet: see [`Respond`].
    pub respond: R,
    /// The cold lane, for questions that the transport's threads do not answer themselves.
    pub lane: Lane,
    /// The places in the code of the panics that were logged.
    pub panics: Arc<Panics>,
    /// Set it to end every thread within [`STOP_SEEN`], plus the time that its transport needs to drain.
    pub stop: Arc<AtomicBool>,
}

/// The clocks of a transport. Reading two for each batch would cost as much as an answer, so the wall clock is read only now
/// and then.
#[derive(Debug)]
pub struct Clocks {
    looked: Instant,
    unix_s: u64,
}

/// How old a reading of the wall clock may be. Cookies and signatures are checked to the second at best.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

#[expect(clippy::disallowed_methods, reason = "a transport is where time comes from")]
impl Clocks {
    /// Reads both clocks.
    pub fn looked_at() -> Clocks {
        Clocks { looked: Instant::now(), unix_s: unix_s() }
    }

    /// The current time.
    #[inline]
    pub fn now(&mut self) -> QueryTime {
        let instant = Instant::now();
        if instant.saturating_duration_since(self.looked) >= LOOK_AGAIN {
            *self = Clocks { looked: instant, unix_s: unix_s() };
        }
        QueryTime { instant, unix_secs: self.unix_s }
    }
}

#[cold]
#[expect(clippy::disallowed_methods, reason = "a transport is where time comes from")]
fn unix_s() -> u64 {
    // With a clock before 1970, all cookies and signatures are invalid.
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// What to do with a message.
#[derive(Debug)]
pub(super) enum Action {
    /// Nothing.
    Nothing,
    /// The buffer's first octets are the answer.
    Answer(usize),
    /// The question goes to the cold lane.
    Later(DeferredQuery),
    /// The answer is a zone transfer: many messages, one after the other.
    Transfer(Box<ZoneTransfer>),
}

impl<R: Respond> Answering<R> {
    /// Whether the transport must stop.
    #[inline]
    pub(super) fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Waits until the transport must stop.
    pub(super) async fn until_stopped(&self) {
        let mut look = interval(STOP_SEEN);
        while !self.stopped() {
            look.tick().await;
        }
    }

    /// Answers one message in place, counts it, and reports it to observers (dnstap, the query log). A panic becomes SERVFAIL.
    ///
    /// For transports that handle messages one by one. `net::udp` has a faster loop for batches that no observer wants.
    #[expect(clippy::too_many_arguments, reason = "those of `respond`, and where to count")]
    pub(super) fn answer(
        &self,
        snapshot: &Snapshot,
        worker: &mut Worker,
        tally: &QueryCounters,
        now: QueryTime,
        buf: &mut [u8],
        len: usize,
        ends: ExchangeEndpoints,
    ) -> Action {
        let Some(saved) = Saved::of(buf, len) else {
            tally.counts[QueryEvent::Dropped].increment();
            return Action::Nothing;
        };
        let is_watched = worker.tap.as_mut().is_some_and(|witness| witness.capture_query(&buf[..len]));
        let _makes = MakesAnswers::begin();
        // A Worker holds only counters and scratch space, so it is valid even after a panic.
        let respond = AssertUnwindSafe(|| {
            (self.respond)(snapshot, worker, now, buf, len, ends.peer.ip(), ends.transport)
        });
        let (said, fate) = match catch_unwind(respond) {
            Ok(ReplyAction::Send(len, fact)) => {
                tally.record_response(&fact);
                if fact.decision.is_some() {
                    tally.recent_clients.record_query(&snapshot.plan, worker, ends.peer.ip(), now.unix_secs);
                }
                (Action::Answer(len), QueryOutcome::Answered(fact))
            }
            Ok(ReplyAction::Defer(ask)) => return Action::Later(ask), // the cold lane reports its answer
            Ok(ReplyAction::Stream(transfer)) => {
                tally.record_transfer(transfer.qtype());
                (Action::Transfer(transfer), QueryOutcome::Transferred)
            }
            Ok(ReplyAction::RateLimited) => {
                tally.counts[QueryEvent::RateLimited].increment();
                (Action::Nothing, QueryOutcome::RateLimited)
            }
            Ok(ReplyAction::Drop) => {
                tally.counts[QueryEvent::Dropped].increment();
                (Action::Nothing, QueryOutcome::Dropped)
            }
            Err(_) => {
                tally.record_panic();
                self.panics.tell(&saved, buf);
                buf[..HEADER].copy_from_slice(&servfail(saved.header));
                (Action::Answer(HEADER), QueryOutcome::Panicked)
            }
        };
        if let Some(witness) = worker.tap.as_mut().filter(|_| is_watched) {
            let answer = if let Action::Answer(len) = said { &buf[..len] } else { &[] };
            #[expect(clippy::disallowed_methods, reason = "a transport is where time comes from")]
            witness.submit(ends, now.instant, Instant::now(), fate, answer);
        }
        said
    }
}

/// The header of a message of `len` octets; `None` where the message is shorter.
#[inline]
pub(super) fn header(buf: &[u8], len: usize) -> Option<[u8; HEADER]> {
    let header = *buf.first_chunk()?;
    (len >= HEADER).then_some(header)
}

/// The answer where answering has panicked: SERVFAIL with the query's ID, opcode and RD. Has no question, since finding its end
/// may be what failed.
#[cold]
pub(super) fn servfail(query: [u8; HEADER]) -> [u8; HEADER] {
    let [id_high, id_low, flags, ..] = query;
    let (qr, opcode_and_rd, rcode) = (0x80, flags & 0b0111_1001, 2);
    [id_high, id_low, qr | opcode_and_rd, rcode, 0, 0, 0, 0, 0, 0, 0, 0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servfail_keeps_id_opcode_and_rd_and_clears_the_rest() {
        let query = [0xAB, 0xCD, 0b0010_1111, 0xFF, 0, 1, 0, 2, 0, 3, 0, 4];
        assert_eq!(servfail(query), [0xAB, 0xCD, 0b1010_1001, 2, 0, 0, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn less_than_a_header_is_none() {
        assert_eq!(header(&[7; 64], 11), None);
        assert_eq!(header(&[7; 11], 12), None);
        assert_eq!(header(&[7; 64], 12), Some([7; 12]));
    }
}
