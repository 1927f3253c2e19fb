//! Answering one message after the other for all connections of a thread.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::sync::oneshot;

use super::connection::{FLUSH, MESSAGE, PREFIX, READ};
use crate::io::net::answering::{Action, Answering, Clocks, HEADER, Respond, servfail};
use crate::io::net::errand::Errand;
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::Worker;

/// The answering state that the connections of a thread share, in turns.
pub(in crate::io::net) struct Desk<R> {
    pub(super) answering: Answering<R>,
    pub(super) worker: Worker,
    pub(super) clocks: Clocks,
    pub(super) input: Box<[u8]>,
    pub(super) output: Box<[u8]>,
    /// Each transfer of the thread, running or waiting, holds a clone: the number of clones limits transfers.
    pub(super) places: Rc<()>,
}

/// What becomes of one query.
enum Answered {
    /// The answer; `None`: the query gets none.
    Now(Option<Vec<u8>>),
    /// The cold lane will answer; it closes the channel where it does not.
    Later(oneshot::Receiver<Vec<u8>>),
}

impl<R> Desk<R> {
    pub(in crate::io::net) fn new(answering: Answering<R>, worker: Worker) -> Desk<R> {
        let input = vec![0; PREFIX + MESSAGE + READ].into();
        let output = vec![0; FLUSH + PREFIX + MESSAGE].into();
        Desk { answering, worker, clocks: Clocks::looked_at(), input, output, places: Rc::default() }
    }

    /// The [`Answering`] that all transports share.
    pub(in crate::io::net) fn answering(&self) -> &Answering<R> {
        &self.answering
    }
}

impl<R: Respond> Desk<R> {
    fn answer(&mut self, tally: &QueryCounters, query: &[u8], ends: ExchangeEndpoints) -> Answered {
        let Desk { answering, worker, clocks, output, .. } = self;
        let buf = &mut output[..MESSAGE];
        let Some(begin) = buf.get_mut(..query.len()) else { return Answered::Now(None) };
        begin.copy_from_slice(query);
        let snapshot = answering.live.load();
        match answering.answer(&snapshot, worker, tally, clocks.now(), buf, query.len(), ends) {
            Action::Answer(len) => Answered::Now(Some(buf[..len].to_vec())),
            Action::Later(ask) => {
                let (put, take) = oneshot::channel();
                let way = |message: &[u8]| _ = put.send(message.to_vec());
                if answering.lane.put(Errand::new(ask, ends, way)) {
                    tally.counts[QueryEvent::Deferred].increment();
                    return Answered::Later(take);
                }
                tally.record_slow_path_full();
                Answered::Now(query.first_chunk::<HEADER>().map(|header| servfail(*header).to_vec()))
            }
            // Transports that end here carry no transfers.
            Action::Nothing | Action::Transfer(_) => Answered::Now(None),
        }
    }
}

/// Answers one query, for transports with messages of their own; `None`: it gets no answer. Waits where the cold lane has to answer.
pub(in crate::io::net) async fn answer<R: Respond>(
    desk: &RefCell<Desk<R>>,
    tally: &QueryCounters,
    query: &[u8],
    ends: ExchangeEndpoints,
) -> Option<Vec<u8>> {
    let answered = desk.borrow_mut().answer(tally, query, ends);
    match answered {
        Answered::Now(answer) => answer,
        Answered::Later(answer) => answer.await.ok(),
    }
}
