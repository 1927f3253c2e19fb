//! The cold lane: a queue for questions that wait for the first probes, lack a signature, or need the disk or the
//! publisher; each with its way back to the client.

use std::fmt;

use tokio::sync::mpsc;

use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::DeferredQuery;

/// The sending end of the cold lane. The queue is bounded, and a full one refuses questions.
#[derive(Clone, Debug)]
pub struct Lane(mpsc::Sender<Errand>);

/// A question with its way back to the client.
pub struct Errand {
    /// The question.
    pub ask: DeferredQuery,
    /// Client, server and transport.
    pub ends: ExchangeEndpoints,
    way: Way,
}

/// Sends an answer to the client.
type Way = Box<dyn FnOnce(&[u8]) + Send>;

/// A cold lane with room for `room` questions (at least 1), and its receiving end.
pub fn lane(room: usize) -> (Lane, mpsc::Receiver<Errand>) {
    let (sender, receiver) = mpsc::channel(room.max(1));
    (Lane(sender), receiver)
}

impl Lane {
    /// Queues a question without waiting. `false` where the lane is full or closed.
    pub(super) fn put(&self, errand: Errand) -> bool {
        self.0.try_send(errand).is_ok()
    }
}

impl Errand {
    pub(super) fn new(
        ask: DeferredQuery,
        ends: ExchangeEndpoints,
        way: impl FnOnce(&[u8]) + Send + 'static,
    ) -> Errand {
        Errand { ask, ends, way: Box::new(way) }
    }

    /// Sends the answer from the socket on which the question came. Never waits: over UDP, an answer that finds no room
    /// is lost like any datagram. If the errand is dropped instead, the client gets no answer.
    pub fn answer(self, message: &[u8]) {
        (self.way)(message);
    }
}

impl fmt::Debug for Errand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Errand { ask, ends, way: _ } = self;
        f.debug_struct("Errand").field("ask", ask).field("ends", ends).finish()
    }
}
