//! Times short pieces of code: reports the median of many rounds, each long enough to measure accurately.

use std::hint::black_box;
use std::time::{Duration, Instant};

/// The approximate duration of one round.
const MIN_ROUND_TIME: Duration = Duration::from_millis(10);
const ROUNDS: usize = 101;

/// Times `work` and prints one row: the median ns per call, and the range of the middle three quarters of all
/// rounds.
pub(crate) fn run_bench<T>(label: &str, mut work: impl FnMut() -> T) {
    let mut calls = 1;
    while time_calls(calls, &mut work) < MIN_ROUND_TIME {
        calls *= 2;
    }
    let mut rounds: Vec<f64> =
        (0..ROUNDS).map(|_| time_calls(calls, &mut work).as_nanos() as f64 / f64::from(calls)).collect();
    rounds.sort_by(f64::total_cmp);
    let octile = |n: usize| rounds[(ROUNDS - 1) * n / 8];
    println!("{label:<40} {:9.1} ns   {:.1} to {:.1}", octile(4), octile(1), octile(7));
}

/// Returns the total time that `calls` calls of `work` take.
fn time_calls<T>(calls: u32, work: &mut impl FnMut() -> T) -> Duration {
    let start = Instant::now();
    for _ in 0..calls {
        black_box(work());
    }
    start.elapsed()
}
