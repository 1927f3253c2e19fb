//! Slow start: a recovering cluster or node regains its clients gradually, so that its cold cache is not
//! overloaded.

use std::time::{Duration, Instant};

use super::slots::SLOTS;

/// The number of slots that a recovering cluster or node gets immediately: a tenth, rounded up.
pub(crate) const INITIAL_SLOTS: u8 = 7;

/// A slow start, which grows linearly from [`INITIAL_SLOTS`] to all slots over its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlowStart {
    pub started_at: Instant,
    pub duration: Duration,
}

impl SlowStart {
    pub(crate) fn slots_at(&self, now: Instant) -> u8 {
        let elapsed = now.saturating_duration_since(self.started_at);
        if elapsed >= self.duration {
            return SLOTS;
        }
        let gradual_slots = u128::from(SLOTS - INITIAL_SLOTS);
        let gained = elapsed.as_nanos() * gradual_slots / self.duration.as_nanos().max(1);
        INITIAL_SLOTS + u8::try_from(gained).unwrap_or(SLOTS - INITIAL_SLOTS)
    }

    /// Returns when another slot is regained, or `None` if all are.
    pub(crate) fn next_step_at(&self, now: Instant) -> Option<Instant> {
        let gained = u32::from(self.slots_at(now).checked_sub(INITIAL_SLOTS)?);
        let gradual_slots = u32::from(SLOTS - INITIAL_SLOTS);
        if gained >= gradual_slots {
            return None;
        }
        // Round up, so that the slot has been gained by then.
        let scaled_nanos = self.duration.as_nanos() * u128::from(gained + 1);
        let nanos = u64::try_from(scaled_nanos.div_ceil(u128::from(gradual_slots))).unwrap_or(u64::MAX);
        self.started_at.checked_add(Duration::from_nanos(nanos))
    }

    /// All nameservers regain slots in the same evenly spread order: by bit-reversed slot number.
    pub(crate) fn is_slot_regained(slot: u8, slot_count: u8) -> bool {
        (slot << 2).reverse_bits() & 63 < slot_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_start_grows_from_a_tenth_to_all_slots() {
        let slow_start = SlowStart { started_at: Instant::now(), duration: Duration::from_secs(57) };
        let time_at = |s| slow_start.started_at + Duration::from_secs(s);
        let slots = [0, 1, 28, 56, 57, 1000].map(|s| slow_start.slots_at(time_at(s)));
        assert_eq!(slots, [7, 8, 35, 63, 64, 64]);
        assert_eq!(slow_start.next_step_at(time_at(0)), Some(time_at(1)));
        assert_eq!(slow_start.next_step_at(time_at(56)), Some(time_at(57)));
        assert_eq!(slow_start.next_step_at(time_at(57)), None);
        // If the clock lags behind, the slow start counts as just started.
        assert_eq!(slow_start.slots_at(slow_start.started_at - Duration::from_secs(1)), 7);
    }

    #[test]
    fn each_step_occurs_at_the_predicted_time() {
        for duration_ms in [1, 10, 999, 60_000, 3_600_000] {
            let slow_start =
                SlowStart { started_at: Instant::now(), duration: Duration::from_millis(duration_ms) };
            let mut now = slow_start.started_at;
            let mut slots = slow_start.slots_at(slow_start.started_at);
            while let Some(next) = slow_start.next_step_at(now) {
                assert!(next > now);
                now = next;
                assert!(
                    slow_start.slots_at(now) > slots,
                    "{duration_ms} ms: no step at {:?}",
                    now - slow_start.started_at
                );
                slots = slow_start.slots_at(now);
            }
            assert_eq!(slots, SLOTS);
        }
    }

    #[test]
    fn slots_are_regained_one_at_a_time_and_never_lost() {
        for slot in 0..SLOTS {
            let regained: Vec<bool> =
                (0..=SLOTS).map(|slots| SlowStart::is_slot_regained(slot, slots)).collect();
            assert!(regained.is_sorted() && !regained[0] && regained[usize::from(SLOTS)]);
        }
        for slots in 0..=SLOTS {
            assert_eq!(
                (0..SLOTS).filter(|slot| SlowStart::is_slot_regained(*slot, slots)).count(),
                usize::from(slots)
            );
        }
        let first: Vec<u8> = (0..SLOTS).filter(|slot| SlowStart::is_slot_regained(*slot, 4)).collect();
        assert_eq!(first, [0, 16, 32, 48]);
    }
}
