//! Copies queries and responses from worker threads to observers: dnstap and the query log.
//!
//! ```text
//! worker thread   QueryTap::capture_query -> respond -> QueryTap::submit -> queue -> TapReceiver::pop_exchange
//! ```
//!
//! Each thread copies sampled messages to its own queue and never blocks: what does not fit is dropped and
//! counted. Without observers, the cost per batch is one read of a flag.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Instant;

use rtrb::{Consumer, Producer, RingBuffer};

use super::exchange::{ResponseInfo, Transport};
use crate::base::hash::splitmix64;

/// Maximum number of exchanges in a thread's queue: 20 ms at 400,000 queries per second.
const QUEUE_EXCHANGES_MAX: usize = 8192;
/// Maximum number of message bytes in a thread's queue. The OS only commits the memory that is written to.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// An observer of queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TapObserver {
    /// dnstap, which gets whole messages.
    Dnstap,
    /// The query log, which gets a line for each query.
    Log,
}

impl TapObserver {
    pub const ALL: [TapObserver; 2] = [TapObserver::Dnstap, TapObserver::Log];
}

/// The client and server addresses of an exchange, and its transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExchangeEndpoints {
    pub peer: SocketAddr,
    pub local: SocketAddr,
    /// The transport, which limits the response size.
    pub transport: Transport,
}

/// Shared settings for which queries the observers sample. May change while threads are answering.
#[derive(Debug, Default)]
pub struct TapSampling {
    is_enabled: AtomicBool,
    /// Each observer's sampling probability, 0 to 1, as the bits of an `f64`.
    rates: [AtomicU64; 2],
    /// How many more lines the log accepts in this second.
    log_budget: AtomicU32,
}

impl TapSampling {
    /// Sets the probabilities for dnstap, then the query log; 0 disables an observer.
    pub fn set_rates(&self, rates: [f64; 2]) {
        self.rates
            .iter()
            .zip(rates)
            .for_each(|(stored, rate)| stored.store(rate.to_bits(), Ordering::Relaxed));
        self.is_enabled.store(rates.iter().any(|rate| *rate > 0.0), Ordering::Relaxed);
    }

    /// Allows `lines` more lines, up to a total of `burst`.
    pub fn refill_log_budget(&self, lines: u32, burst: u32) {
        let refill = |remaining: u32| Some(remaining.saturating_add(lines).min(burst));
        let _ = self.log_budget.try_update(Ordering::Relaxed, Ordering::Relaxed, refill);
    }

    /// Returns `false` if the budget is exhausted, in which case the query must not be logged.
    fn try_take_log_line(&self) -> bool {
        let decrement = |remaining: u32| remaining.checked_sub(1);
        self.log_budget.try_update(Ordering::Relaxed, Ordering::Relaxed, decrement).is_ok()
    }
}

/// How a query was handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryOutcome {
    Answered(ResponseInfo),
    /// Answering the query panicked; the client got SERVFAIL.
    Panicked,
    /// A zone transfer started.
    Transferred,
    /// The rate limit suppressed the response.
    RateLimited,
    /// The packet is not a query that gets a response.
    Dropped,
}

/// The metadata of a queued exchange. The messages are in a separate ring buffer.
#[derive(Clone, Copy, Debug)]
struct ExchangeHeader {
    sampled_by: [bool; 2],
    endpoints: ExchangeEndpoints,
    received_at: Instant,
    answered_at: Instant,
    outcome: QueryOutcome,
    query_len: usize,
    response_len: usize,
}

/// A sampled query with its response and outcome.
#[derive(Clone, Copy, Debug)]
pub struct TappedExchange<'o> {
    sampled_by: [bool; 2],
    pub endpoints: ExchangeEndpoints,
    /// When the batch with the query was received.
    pub received_at: Instant,
    /// When the response was ready.
    pub answered_at: Instant,
    pub outcome: QueryOutcome,
    /// The query as received.
    pub query: &'o [u8],
    /// The response as sent; empty if there was none.
    pub response: &'o [u8],
}

impl TappedExchange<'_> {
    pub fn is_sampled_by(&self, observer: TapObserver) -> bool {
        self.sampled_by[observer as usize]
    }
}

/// Samples the queries of one worker thread and writes them to its queue.
#[derive(Debug)]
pub struct QueryTap {
    sampling: Arc<TapSampling>,
    /// For each observer, the probability that `skip_counts` was drawn with. `skip_counts` holds the number
    /// of queries to skip before the next sample.
    rates: [u64; 2],
    skip_counts: [u64; 2],
    rng_state: u64,
    /// A copy of the current query, if any observer sampled it.
    buffer: Vec<u8>,
    sampled_by: [bool; 2],
    headers: Producer<ExchangeHeader>,
    messages: Producer<u8>,
    dropped: Arc<[AtomicU64; 2]>,
}

/// The reading end of a thread's queue.
#[derive(Debug)]
pub struct TapReceiver {
    headers: Consumer<ExchangeHeader>,
    messages: Consumer<u8>,
    dropped: Arc<[AtomicU64; 2]>,
}

impl QueryTap {
    /// Creates both ends of a thread's queue. `seed` must be random.
    pub fn new(sampling: Arc<TapSampling>, seed: u64) -> (QueryTap, TapReceiver) {
        let (headers, header_reader) = RingBuffer::new(QUEUE_EXCHANGES_MAX);
        let (messages, message_reader) = RingBuffer::new(QUEUE_BYTES_MAX);
        let dropped = Arc::<[AtomicU64; 2]>::default();
        let queue =
            TapReceiver { headers: header_reader, messages: message_reader, dropped: Arc::clone(&dropped) };
        let rates = [0; 2];
        let skip_counts = [u64::MAX; 2];
        let sampled_by = [false; 2];
        let buffer = Vec::new();
        (
            QueryTap {
                sampling,
                rates,
                skip_counts,
                rng_state: seed,
                buffer,
                sampled_by,
                headers,
                messages,
                dropped,
            },
            queue,
        )
    }

    /// If no observer would sample any of the next `queries`, counts them all as skipped and returns `false`.
    #[inline]
    pub fn may_sample_batch(&mut self, queries: usize) -> bool {
        self.sampling.is_enabled.load(Ordering::Relaxed) && !self.try_skip_batch(queries as u64)
    }

    /// Counts the next `queries` as skipped if no observer would sample any. Returns whether it did.
    fn try_skip_batch(&mut self, queries: u64) -> bool {
        self.refresh_rates();
        let is_log_throttled = self.sampling.log_budget.load(Ordering::Relaxed) == 0;
        let [dnstap, log] = self.skip_counts;
        let can_skip = dnstap >= queries && (is_log_throttled || log >= queries);
        if can_skip {
            // The log's next sample may already be due; it waits until the budget allows a line.
            self.skip_counts = [dnstap - queries, log.saturating_sub(queries)];
        }
        can_skip
    }

    /// Copies the query if an observer samples it. Call this before answering in place. If it returns `true`,
    /// the caller must then call `submit`.
    #[inline]
    pub fn capture_query(&mut self, query: &[u8]) -> bool {
        self.sampling.is_enabled.load(Ordering::Relaxed) && self.sample_and_copy(query)
    }

    /// Returns whether any observer samples the query.
    fn sample_and_copy(&mut self, query: &[u8]) -> bool {
        self.refresh_rates();
        self.sampled_by = TapObserver::ALL.map(|observer| self.sample_next(observer));
        let is_sampled = self.sampled_by != [false; 2];
        if is_sampled {
            self.buffer.clear();
            self.buffer.extend_from_slice(query);
        }
        is_sampled
    }

    /// Returns whether `observer` samples the next query, and updates its skip count.
    fn sample_next(&mut self, observer: TapObserver) -> bool {
        let index = observer as usize;
        if self.skip_counts[index] > 0 {
            self.skip_counts[index] -= 1;
            return false;
        }
        if observer == TapObserver::Log && !self.sampling.try_take_log_line() {
            return false;
        }
        self.skip_counts[index] = self.draw_skip_count(self.rates[index]);
        true
    }

    /// Redraws the skip count of each observer whose rate changed.
    fn refresh_rates(&mut self) {
        for index in 0..self.rates.len() {
            let rate = self.sampling.rates[index].load(Ordering::Relaxed);
            if rate != self.rates[index] {
                self.rates[index] = rate;
                self.skip_counts[index] = self.draw_skip_count(rate);
            }
        }
    }

    /// Draws the number of queries to skip before the next sample, so that each query has the same
    /// probability. `rate` holds the bits of an `f64`. A fixed interval could see only the A queries of a
    /// client that alternates between A and AAAA.
    fn draw_skip_count(&mut self, rate: u64) -> u64 {
        let rate = f64::from_bits(rate);
        if rate <= 0.0 {
            return u64::MAX;
        }
        // Steele, Lea, Flood: SplitMix64.
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let nonzero = (splitmix64(self.rng_state) >> 11) as f64 + 1.0;
        let uniform = nonzero / (1u64 << 53) as f64;
        (uniform.ln() / (1.0 - rate).ln()) as u64
    }

    /// Queues the query that `capture_query` copied, or counts it as dropped if the queue is full.
    pub fn submit(
        &mut self,
        endpoints: ExchangeEndpoints,
        received_at: Instant,
        answered_at: Instant,
        outcome: QueryOutcome,
        response: &[u8],
    ) {
        let sampled_by = self.sampled_by;
        let query_len = self.buffer.len();
        self.buffer.extend_from_slice(response);
        let header = ExchangeHeader {
            sampled_by,
            endpoints,
            received_at,
            answered_at,
            outcome,
            query_len,
            response_len: response.len(),
        };
        // Only this thread writes to the queue, so a free entry stays free.
        let is_queued = !self.headers.is_full() && self.push_messages() && self.headers.push(header).is_ok();
        if !is_queued {
            for (dropped, is_sampled) in self.dropped.iter().zip(sampled_by) {
                dropped.fetch_add(is_sampled.into(), Ordering::Relaxed);
            }
        }
    }

    /// Queues the buffered bytes if they all fit. Returns whether they did.
    fn push_messages(&mut self) -> bool {
        let Ok(mut chunk) = self.messages.write_chunk(self.buffer.len()) else { return false };
        let (front, rest) = chunk.as_mut_slices();
        let (first_part, second_part) = self.buffer.split_at(front.len());
        front.copy_from_slice(first_part);
        rest.copy_from_slice(second_part);
        chunk.commit_all();
        true
    }
}

impl TapReceiver {
    /// Copies both messages into `bytes`. Returns `None` if the queue is empty.
    pub fn pop_exchange<'o>(&mut self, bytes: &'o mut Vec<u8>) -> Option<TappedExchange<'o>> {
        let ExchangeHeader {
            sampled_by,
            endpoints,
            received_at,
            answered_at,
            outcome,
            query_len,
            response_len,
        } = self.headers.pop().ok()?;
        let chunk = self
            .messages
            .read_chunk(query_len + response_len)
            .expect("the query tap queues each query and response before their header");
        let (front, rest) = chunk.as_slices();
        bytes.clear();
        bytes.extend_from_slice(front);
        bytes.extend_from_slice(rest);
        chunk.commit_all();
        let (query_bytes, response_len) = bytes.split_at(query_len);
        Some(TappedExchange {
            sampled_by,
            endpoints,
            received_at,
            answered_at,
            outcome,
            query: query_bytes,
            response: response_len,
        })
    }

    /// Returns the exchanges dropped since the last call: first for dnstap, then for the query log.
    pub fn take_dropped_counts(&self) -> [u64; 2] {
        TapObserver::ALL.map(|observer| self.dropped[observer as usize].swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_tap(rates: [f64; 2]) -> (Arc<TapSampling>, QueryTap, TapReceiver) {
        let sampling = Arc::<TapSampling>::default();
        sampling.set_rates(rates);
        let (tap, queue) = QueryTap::new(Arc::clone(&sampling), 7);
        (sampling, tap, queue)
    }

    /// Passes a query through the tap as a transport does. Returns whether any observer sampled it.
    fn run_exchange(tap: &mut QueryTap, query: &[u8], response: &[u8]) -> bool {
        let endpoints = ExchangeEndpoints {
            peer: "192.0.2.1:5000".parse().unwrap(),
            local: "192.0.2.53:53".parse().unwrap(),
            transport: Transport::Udp,
        };
        let is_sampled = tap.capture_query(query);
        if is_sampled {
            let now = Instant::now();
            tap.submit(endpoints, now, now, QueryOutcome::Dropped, response);
        }
        is_sampled
    }

    #[test]
    fn exchanges_are_read_intact_and_in_order_across_wraparound() {
        let (_, mut tap, mut queue) = new_tap([1.0, 0.0]);
        let mut bytes = Vec::new();
        for round in 0..200_u32 {
            let len = 40_000 + 501 * round as usize % 65_000;
            assert!(run_exchange(&mut tap, &round.to_be_bytes(), &vec![round as u8; len]));
            assert!(run_exchange(&mut tap, b"a query", &[]));
            let exchange = queue.pop_exchange(&mut bytes).unwrap();
            assert_eq!(
                (exchange.query, exchange.response),
                (&round.to_be_bytes()[..], &vec![round as u8; len][..])
            );
            assert!(exchange.is_sampled_by(TapObserver::Dnstap) && !exchange.is_sampled_by(TapObserver::Log));
            assert_eq!(queue.pop_exchange(&mut bytes).unwrap().query, b"a query");
            assert!(queue.pop_exchange(&mut bytes).is_none());
        }
        assert_eq!(queue.take_dropped_counts(), [0, 0]);
    }

    #[test]
    fn overflow_is_counted_and_does_not_corrupt_the_queue() {
        let (sampling, mut tap, mut queue) = new_tap([1.0, 1.0]);
        sampling.refill_log_budget(10, 10);
        for _ in 0..100 {
            run_exchange(&mut tap, b"q", &[1; 65_000]);
        }
        let mut bytes = Vec::new();
        let mut seen = 0;
        let mut lines = 0;
        while let Some(exchange) = queue.pop_exchange(&mut bytes) {
            assert_eq!((exchange.query, exchange.response.len()), (&b"q"[..], 65_000));
            (seen, lines) = (seen + 1, lines + u64::from(exchange.is_sampled_by(TapObserver::Log)));
        }
        let [dnstap, log] = queue.take_dropped_counts();
        assert!(dnstap > 0);
        assert_eq!((seen + dnstap, lines + log), (100, 10));
        assert_eq!(queue.take_dropped_counts(), [0, 0]);
        assert!(run_exchange(&mut tap, b"q", &[]) && queue.pop_exchange(&mut bytes).is_some());
    }

    #[test]
    fn sampling_rate_applies_to_batches_and_single_queries_and_can_change() {
        let (sampling, mut tap, _queue) = new_tap([0.0, 0.0]);
        let mut count_samples = |queries: usize| {
            let mut samples = 0;
            for _ in 0..queries / 32 {
                if tap.may_sample_batch(32) {
                    samples += (0..32).filter(|_| tap.capture_query(b"q")).count();
                }
            }
            samples + (0..queries).filter(|_| tap.capture_query(b"q")).count()
        };
        assert_eq!(count_samples(32_000), 0);
        sampling.set_rates([0.01, 0.0]);
        // 640,000 draws with a probability of 0.01: 6,400, with a standard deviation of 80.
        assert!((6_000..6_800).contains(&count_samples(320_000)));
        sampling.set_rates([1.0, 0.0]);
        assert_eq!(count_samples(3_200), 6_400);
        sampling.set_rates([0.0, 0.0]);
        assert_eq!(count_samples(32_000), 0);
    }

    #[test]
    fn log_samples_up_to_its_budget_then_skips_batches() {
        let (sampling, mut tap, _queue) = new_tap([0.0, 1.0]);
        assert!(!tap.may_sample_batch(32));
        sampling.refill_log_budget(3, 10);
        assert!(tap.may_sample_batch(32));
        assert_eq!((0..32).filter(|_| tap.capture_query(b"q")).count(), 3);
        assert!(!tap.may_sample_batch(32));
        sampling.refill_log_budget(100, 10);
        assert_eq!((0..32).filter(|_| tap.capture_query(b"q")).count(), 10);
    }
}
