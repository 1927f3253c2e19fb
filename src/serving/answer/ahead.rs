//! Reads all questions of a batch before the first one is answered, and prefetches what the answers need.
//!
//! With many names or client networks, the data for an answer is rarely in a cache. It takes several dependent reads: the slot
//! of the name's hash, the node, the name and the template, the client's tile. This does one such step for the whole batch at a
//! time, so that the processor waits for all reads of a step at once.
//!
//! ```text
//! read  each packet -> Question          look  slots | nodes | names, templates | places          turn  respond takes what was read
//! ```

use std::hint::black_box;
use std::mem;
use std::net::{IpAddr, Ipv4Addr};

use super::worker::{Question, Worker};
use crate::dns::zone::lookup::{LookupResult, PrefetchHint};
use crate::serving::plan::Plan;

/// The size of names and templates below which they stay in a core's caches between batches, so that prefetching costs more
/// than it saves.
const CACHED: usize = 256 * 1024;

/// The questions of a batch.
#[derive(Debug)]
#[expect(clippy::vec_box, reason = "a question changes places with the worker's by its pointer")]
pub struct Ahead {
    questions: Vec<Box<Question>>,
    glimpses: Vec<PrefetchHint>,
    /// Whether any question has a client subnet.
    subnets: bool,
}

impl Ahead {
    /// For batches of at most this size.
    pub fn of(batch: usize) -> Ahead {
        let questions = (0..batch).map(|_| Box::default()).collect();
        Ahead { questions, glimpses: vec![PrefetchHint::default(); batch], subnets: false }
    }

    /// Reads the question at `at`, in the first `len` octets of `buf`.
    #[inline]
    pub fn read(&mut self, at: usize, buf: &[u8], len: usize) {
        let question = &mut self.questions[at];
        question.read_ahead(buf, len);
        self.subnets |= question.query.edns.as_ref().is_some_and(|edns| edns.subnet.is_some());
    }

    /// Lets the processor fetch the data for answering the first `count` questions. Has no other effect.
    #[inline]
    pub fn look(&mut self, plan: &Plan, count: usize) {
        let subnets = mem::take(&mut self.subnets);
        if count > 1 && (subnets || plan.zones.memory_bytes() > CACHED) {
            self.fetch(plan, count);
        }
    }

    fn fetch(&mut self, plan: &Plan, count: usize) {
        let questions = &self.questions[..count];
        let glimpses = &mut self.glimpses[..count];
        for (question, glimpse) in questions.iter().zip(&mut *glimpses) {
            *glimpse = plan.zones.prefetch_slot(question.name.hash());
        }
        for (question, glimpse) in questions.iter().zip(&mut *glimpses) {
            plan.zones.prefetch_node(glimpse, question.query.qtype);
        }
        for glimpse in &*glimpses {
            black_box(plan.zones.prefetch_answer(glimpse));
        }
        for (question, glimpse) in questions.iter().zip(&*glimpses) {
            let subnet = question.query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
            if let (LookupResult::Steered(route), Some(subnet)) = (glimpse.result, subnet) {
                let route = plan.route(route);
                let client = plan.client(route, Some(subnet), IpAddr::V4(Ipv4Addr::UNSPECIFIED));
                black_box(plan.place(route, &client).list.clusters.first());
            }
        }
    }

    /// Hands the question at `at` to the worker that answers it next.
    #[inline]
    pub fn turn(&mut self, at: usize, worker: &mut Worker) {
        mem::swap(&mut self.questions[at], &mut worker.question);
    }

    /// Forgets what was read, so that each question is read again when it is answered.
    #[cold]
    pub fn forget(&mut self) {
        self.questions.iter_mut().for_each(|question| question.forget());
    }
}
