//! What all transports share: answering a message, clocks, and stopping.

use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::time::interval;

use super::errand::Lane;
use super::panics::{MakesAnswers, Panics, Saved};
use crate::serving::answer::tally::{QueryCount, Tally};
use crate::serving::answer::transfer::Transfer;
use crate::serving::answer::witness::{Ends, Fate};
use crate::serving::answer::worker::{Ask, Now, Reply, Transport, Worker};
use crate::serving::snapshot::{Live, Snapshot};

/// The longest time until a transport notices that it must stop.
pub const STOP_SEEN: Duration = Duration::from_millis(250);

/// Octets of a message's header (RFC 1035 §4.1.1).
pub(super) const HEADER: usize = 12;

/// A function with the signature of `answer::respond::respond`. Transports are generic over it, so that tests can pass another
/// one, and the call still costs nothing.
pub trait Respond:
    Fn(&Snapshot, &mut Worker, Now, &mut [u8], usize, IpAddr, Transport) -> Reply + Copy + Send + Sync + 'static
{
}

impl<F> Respond for F where
    F: Fn(&Snapshot, &mut Worker, Now, &mut [u8], usize, IpAddr, Transport) -> Reply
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
    pub live: Arc<Live>,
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
    pub fn now(&mut self) -> Now {
        let instant = Instant::now();
        if instant.saturating_duration_since(self.looked) >= LOOK_AGAIN {
            *self = Clocks { looked: instant, unix_s: unix_s() };
        }
        Now { instant, unix_s: self.unix_s }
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
    Later(Ask),
    /// The answer is a zone transfer: many messages, one after the other.
    Transfer(Box<Transfer>),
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
        tally: &Tally,
        now: Now,
        buf: &mut [u8],
        len: usize,
        ends: Ends,
    ) -> Action {
        let Some(saved) = Saved::of(buf, len) else {
            tally.counts[QueryCount::Dropped].increment();
            return Action::Nothing;
        };
        let is_watched = worker.witness.as_mut().is_some_and(|witness| witness.look(&buf[..len]));
        let _makes = MakesAnswers::begin();
        // A Worker holds only counters and scratch space, so it is valid even after a panic.
        let respond = AssertUnwindSafe(|| {
            (self.respond)(snapshot, worker, now, buf, len, ends.peer.ip(), ends.transport)
        });
        let (said, fate) = match catch_unwind(respond) {
            Ok(Reply::Done(len, fact)) => {
                tally.answered(&fact);
                if fact.steered.is_some() {
                    tally.recent.asked(&snapshot.plan, worker, ends.peer.ip(), now.unix_s);
                }
                (Action::Answer(len), Fate::Answered(fact))
            }
            Ok(Reply::Later(ask)) => return Action::Later(ask), // the cold lane reports its answer
            Ok(Reply::Stream(transfer)) => {
                tally.transferred(transfer.qtype());
                (Action::Transfer(transfer), Fate::Transferred)
            }
            Ok(Reply::Limited) => {
                tally.counts[QueryCount::Limited].increment();
                (Action::Nothing, Fate::Limited)
            }
            Ok(Reply::Drop) => {
                tally.counts[QueryCount::Dropped].increment();
                (Action::Nothing, Fate::Dropped)
            }
            Err(_) => {
                tally.panicked();
                self.panics.tell(&saved, buf);
                buf[..HEADER].copy_from_slice(&servfail(saved.header));
                (Action::Answer(HEADER), Fate::Panicked)
            }
        };
        if let Some(witness) = worker.witness.as_mut().filter(|_| is_watched) {
            let answer = if let Action::Answer(len) = said { &buf[..len] } else { &[] };
            #[expect(clippy::disallowed_methods, reason = "a transport is where time comes from")]
            witness.tell(ends, now.instant, Instant::now(), fate, answer);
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
