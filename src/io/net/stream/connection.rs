//! One connection, over TCP or TLS: reads queries and writes answers, each with a length prefix.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;
use tokio::time::{sleep_until, timeout};

use super::desk::Desk;
use super::seats::Seat;
use super::{Limits, now};
use crate::dns::zone::record::rtype;
use crate::io::net::answering::{Action, Answering, HEADER, Respond, header, servfail};
use crate::io::net::errand::Errand;
use crate::io::net::panics::{MakesAnswers, Saved};
use crate::io::net::rights::withheld;
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::transfer::ZoneTransfer;
use crate::serving::answer::worker::{DeferredQuery, Transport};

/// Length of the prefix of each message (RFC 1035 §4.2.2).
pub(super) const PREFIX: usize = 2;
/// The longest DNS message, in octets.
pub(super) const MESSAGE: usize = 65_535;
/// The most octets to read at once: some 300 queries.
pub(super) const READ: usize = 16 * 1024;
/// Once this many octets of answers are pending, they are written before more queries are answered. For a client that
/// does not read, the server thus holds at most `FLUSH` octets plus one answer, the queries that had arrived by then,
/// and [`LATE`] answers of the cold lane.
pub(super) const FLUSH: usize = 16 * 1024;
/// The most questions of one connection in the cold lane at a time.
const LATE: usize = 16;
/// The most transfers of one connection, including those that wait.
const TRANSFERS: usize = 4;
/// The most transfers of all connections of a thread, since each holds an edition of its zone and a message.
const TRANSFERS_IN_ALL: usize = 64;

/// A connection.
pub(super) struct Connection<R, S> {
    stream: S,
    ends: ExchangeEndpoints,
    /// Whether `ends` has the client's own address; else it is that of a proxy.
    is_known: bool,
    tally: Arc<QueryCounters>,
    desk: Rc<RefCell<Desk<R>>>,
    /// Received messages that are not answered yet; the last one may be incomplete.
    unread: Vec<u8>,
    /// Answers that the client's window had no room for.
    unsent: Unsent,
    /// How many questions of this connection are in the cold lane, which may answer in any order (RFC 7766 §6.2.1.1).
    late: usize,
    errands: Option<Errands>,
    /// The zone transfers of this connection, sent one after the other.
    transfers: VecDeque<Running>,
    /// Whether the client has closed its sending side.
    read_all: bool,
}

/// Octets that are still to be sent.
#[derive(Default)]
struct Unsent {
    octets: Vec<u8>,
    /// Whether TLS holds back octets that it has encrypted.
    is_held: bool,
}

impl Unsent {
    /// Writes as much as the client's window has room for. Returns the rest.
    fn write(
        stream: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        octets: &[u8],
    ) -> io::Result<Unsent> {
        if octets.is_empty() {
            return Ok(Unsent::default());
        }
        let mut stream = Pin::new(stream);
        let sent = match stream.as_mut().poll_write(cx, octets) {
            Poll::Ready(sent) => sent?,
            Poll::Pending => 0,
        };
        let is_held = match stream.poll_flush(cx) {
            Poll::Ready(flushed) => flushed.map(|()| false)?,
            Poll::Pending => true,
        };
        Ok(Unsent { octets: octets[sent..].to_vec(), is_held })
    }
}

/// A transfer that counts towards the thread's limit.
struct Running {
    transfer: Box<ZoneTransfer>,
    /// How many messages and octets were sent.
    messages: u64,
    octets: u64,
    _place: Rc<()>,
}

impl Running {
    /// Logs and remembers a transfer that was sent completely.
    #[cold]
    fn tell(&self, ExchangeEndpoints { peer, transport, .. }: ExchangeEndpoints) {
        let (peer, Running { transfer, messages, octets, .. }) = (peer.ip(), self);
        let (zone, serial) = (transfer.zone_version().origin(), transfer.zone_version().serial());
        let is_old_tls = transport == Transport::LegacyTls;
        transfer.zone_version().transfers().record_transfer(peer, serial, now().into_std(), is_old_tls);
        let kind = if transfer.qtype() == rtype::AXFR { "AXFR" } else { "IXFR" };
        tracing::info!(
            target: "steerdns::net::stream::connection",
            %zone, serial, secondary = %peer, messages, octets, "{peer} has {zone} {serial} by {kind}"
        );
    }
}

/// Receives the answers of the cold lane; has room for [`LATE`].
struct Errands {
    put: mpsc::Sender<Option<Box<[u8]>>>,
    take: mpsc::Receiver<Option<Box<[u8]>>>,
}

/// Brings the outcome of one question from the cold lane back to its connection, exactly once: the answer, or `None` if
/// the question was dropped.
struct Back {
    put: mpsc::Sender<Option<Box<[u8]>>>,
    answer: Option<Box<[u8]>>,
}

impl Back {
    fn tell(mut self, message: &[u8]) {
        self.answer = Some(message.into());
    }
}

impl Drop for Back {
    fn drop(&mut self) {
        // An error means that the connection has ended.
        let _ = self.put.try_send(self.answer.take());
    }
}

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::io::net) enum End {
    /// The client closed the connection, or sent something other than DNS.
    Theirs,
    /// No complete message arrived in time.
    Idle,
    /// The client did not read its answers in time.
    Stalled,
    /// The server stops, and the client has its answers.
    Drained,
    /// The TLS handshake failed, or a proxy sent an invalid header.
    Failed,
}

/// An event on a connection.
enum Step {
    /// Octets were read. `any`: a query was answered or went to the cold lane; `more`: further messages may be waiting.
    Answered { any: bool, more: bool },
    /// The cold lane has answered a question, or dropped it.
    Late(Option<Box<[u8]>>),
    /// The next message of a transfer can be sent.
    Pull,
    /// The client has closed its sending side.
    ReadAll,
}

impl<R: Respond, S: AsyncRead + AsyncWrite + Unpin> Connection<R, S> {
    pub(super) fn new(
        stream: S,
        ends: ExchangeEndpoints,
        is_known: bool,
        tally: Arc<QueryCounters>,
        desk: Rc<RefCell<Desk<R>>>,
    ) -> Connection<R, S> {
        let (unread, unsent, transfers) = (Vec::new(), Unsent::default(), VecDeque::new());
        let (late, errands, read_all) = (0, None, false);
        Connection { stream, ends, is_known, tally, desk, unread, unsent, late, errands, transfers, read_all }
    }

    /// Serves the connection until it ends.
    pub(super) async fn run(mut self, seat: &Seat, limits: &Limits, draining: watch::Receiver<bool>) -> End {
        let end = self.serve(seat, limits, draining).await.unwrap_or(End::Theirs);
        if end != End::Stalled {
            let _ = timeout(limits.write, self.stream.shutdown()).await;
        }
        end
    }

    async fn serve(
        &mut self,
        seat: &Seat,
        limits: &Limits,
        mut draining: watch::Receiver<bool>,
    ) -> io::Result<End> {
        let mut idle = pin!(sleep_until(seat.active.get() + limits.idle));
        loop {
            if !self.unsent.octets.is_empty() || self.unsent.is_held {
                let unsent = std::mem::take(&mut self.unsent).octets;
                let written = async {
                    self.stream.write_all(&unsent).await?;
                    self.stream.flush().await
                };
                match timeout(limits.write, written).await {
                    Ok(written) => written?,
                    Err(_) => return Ok(End::Stalled),
                }
            }
            // Before the next read, which fails if the client has reset the connection at the last message.
            if let Some(running) = self.transfers.front().filter(|running| running.transfer.is_finished()) {
                running.tell(self.ends);
                self.transfers.pop_front();
            }
            let owes = self.late > 0 || !self.transfers.is_empty();
            if self.read_all && !owes {
                return Ok(End::Theirs);
            }
            let drain = *draining.borrow();
            let step = tokio::select! {
                biased;
                step = std::future::poll_fn(|cx| self.step(cx)) => step?,
                // Sends the next message of a transfer only once all received queries are answered.
                () = std::future::ready(()), if !self.transfers.is_empty() => Step::Pull,
                () = std::future::ready(()), if drain && !owes => return Ok(End::Drained),
                _ = draining.changed(), if !drain => continue,
                () = &mut idle => {
                    let until = seat.active.get() + limits.idle;
                    if until <= now() {
                        return Ok(End::Idle);
                    }
                    idle.as_mut().reset(until);
                    continue;
                }
            };
            match step {
                Step::Answered { any, more } => {
                    if any {
                        seat.active.set(now());
                    }
                    if more {
                        yield_now().await; // to the other connections
                    }
                }
                Step::Late(answer) => {
                    self.late -= 1;
                    if let Some(answer) = answer
                        && let Ok(len) = u16::try_from(answer.len())
                    {
                        self.unsent.octets.extend(len.to_be_bytes());
                        self.unsent.octets.extend(&answer);
                    }
                }
                Step::Pull => {
                    std::future::poll_fn(|cx| Poll::Ready(self.pull(cx))).await?;
                    seat.active.set(now());
                    yield_now().await; // to the other connections
                }
                Step::ReadAll => self.read_all = true,
            }
        }
    }

    /// Waits for the next event.
    fn step(&mut self, cx: &mut Context) -> Poll<io::Result<Step>> {
        if let Some(errands) = &mut self.errands
            && let Poll::Ready(Some(answer)) = errands.take.poll_recv(cx)
        {
            return Poll::Ready(Ok(Step::Late(answer)));
        }
        if self.read_all { Poll::Pending } else { self.turn(cx) }
    }

    /// Reads once, answers, and writes once, within one poll, since all connections of a thread share one [`Desk`].
    fn turn(&mut self, cx: &mut Context) -> Poll<io::Result<Step>> {
        let desk = Rc::clone(&self.desk);
        let desk = &mut *desk.borrow_mut();
        let (mut have, mut full) = (self.unread.len(), false);
        desk.input[..have].copy_from_slice(&self.unread);
        if frame(&desk.input[..have]).is_none() {
            let mut room = ReadBuf::new(&mut desk.input[have..have + READ]);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut room))?;
            let read = room.filled().len();
            if read == 0 {
                return Poll::Ready(Ok(Step::ReadAll));
            }
            (have, full) = (have + read, read == READ);
        }
        let late_before = self.late;
        let (taken, written) = self.answer(desk, have)?;
        self.unread = desk.input[taken..have].to_vec();
        self.unsent = Unsent::write(&mut self.stream, cx, &desk.output[..written])?;
        let more = full || frame(&self.unread).is_some();
        let any = written > 0 || self.late > late_before;
        Poll::Ready(Ok(Step::Answered { any, more }))
    }

    /// Answers the messages in the first `have` octets of the input, until there is enough output. Returns how many
    /// octets of input and output were used.
    fn answer(&mut self, desk: &mut Desk<R>, have: usize) -> io::Result<(usize, usize)> {
        let Desk { answering, worker, clocks, input, output, places } = desk;
        let now = clocks.now();
        let snapshot = answering.live.load();
        let (mut taken, mut written) = (0, 0);
        while let Some(query) = frame(&input[taken..have])
            && written < FLUSH
        {
            let len = query.len();
            if len < HEADER {
                // What follows an invalid message is unlikely to be DNS.
                return Err(io::ErrorKind::InvalidData.into());
            }
            taken += PREFIX + len;
            let (prefix, buf) = output[written..].split_at_mut(PREFIX);
            let buf = &mut buf[..MESSAGE];
            buf[..len].copy_from_slice(query);
            let ends = if self.is_known { self.ends } else { withheld(query, self.ends) };
            let answer = match answering.answer(&snapshot, worker, &self.tally, now, buf, len, ends) {
                Action::Nothing => None,
                Action::Answer(len) => Some(len),
                Action::Later(ask) => self.later(answering, ask, ends, buf),
                Action::Transfer(transfer) => self.transfer(transfer, places, query, buf),
            };
            if let Some(len) = answer {
                let len = u16::try_from(len).expect("`respond` writes no further than its buffer of 65,535");
                prefix.copy_from_slice(&len.to_be_bytes());
                written += PREFIX + usize::from(len);
            }
        }
        Ok((taken, written))
    }

    /// Begins a transfer; answers SERVFAIL where there are too many, so that the secondary retries.
    #[cold]
    fn transfer(
        &mut self,
        transfer: Box<ZoneTransfer>,
        places: &Rc<()>,
        query: &[u8],
        buf: &mut [u8],
    ) -> Option<usize> {
        if self.transfers.len() < TRANSFERS && Rc::strong_count(places) <= TRANSFERS_IN_ALL {
            let (messages, octets) = (0, 0);
            self.transfers.push_back(Running { transfer, messages, octets, _place: Rc::clone(places) });
            return None;
        }
        buf[..HEADER].copy_from_slice(&servfail(header(query, query.len())?));
        Some(HEADER)
    }

    /// Writes the next message of the first transfer, as far as the client's window has room.
    fn pull(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Some(running) = self.transfers.front_mut() else { return Ok(()) };
        let transfer = &mut running.transfer;
        let desk = &mut *self.desk.borrow_mut();
        let (prefix, message) = desk.output.split_at_mut(PREFIX);
        let _makes = MakesAnswers::begin();
        let next = || transfer.write_next_message(&mut message[..MESSAGE], desk.clocks.now().unix_secs);
        let Ok(next) = catch_unwind(AssertUnwindSafe(next)) else {
            self.tally.record_panic();
            desk.answering.panics.tell(&Saved::NONE, &[]);
            return Err(io::ErrorKind::Other.into());
        };
        // A record fits no message: the transfer cannot end rightly, and must not count.
        let len = next.ok_or(io::ErrorKind::InvalidData)?;
        running.messages += 1;
        running.octets += len as u64;
        prefix.copy_from_slice(&u16::try_from(len).expect("within a message").to_be_bytes());
        self.unsent = Unsent::write(&mut self.stream, cx, &desk.output[..PREFIX + len])?;
        Ok(())
    }

    /// Hands a question to the cold lane. If that is full, answers SERVFAIL at once, since a TCP client would wait.
    #[cold]
    fn later(
        &mut self,
        answering: &Answering<R>,
        ask: DeferredQuery,
        ends: ExchangeEndpoints,
        buf: &mut [u8],
    ) -> Option<usize> {
        let query = header(&ask.query, ask.query.len())?;
        if self.late >= LATE {
            self.tally.counts[QueryEvent::DeferredDropped].increment();
        } else {
            let errands = self.errands.get_or_insert_with(|| {
                let (put, take) = mpsc::channel(LATE);
                Errands { put, take }
            });
            let back = Back { put: errands.put.clone(), answer: None };
            self.late += 1; // until `back` reports the outcome, also of a question that the lane refuses
            let way = |message: &[u8]| back.tell(message);
            if answering.lane.put(Errand::new(ask, ends, way)) {
                self.tally.counts[QueryEvent::Deferred].increment();
                return None;
            }
            self.tally.record_slow_path_full();
        }
        buf[..HEADER].copy_from_slice(&servfail(query));
        Some(HEADER)
    }
}

/// The first message in `octets`, if it is complete.
fn frame(octets: &[u8]) -> Option<&[u8]> {
    let (prefix, rest) = octets.split_first_chunk()?;
    rest.get(..usize::from(u16::from_be_bytes(*prefix)))
}

#[cfg(test)]
mod tests {
    use super::frame;

    #[test]
    fn a_frame_is_taken_when_all_of_it_is_there() {
        assert_eq!(frame(&[]), None);
        assert_eq!(frame(&[0]), None);
        assert_eq!(frame(&[0, 0]), Some(&[][..]));
        assert_eq!(frame(&[0, 2, 7]), None);
        assert_eq!(frame(&[0, 2, 7, 8, 0]), Some(&[7, 8][..]));
    }
}
