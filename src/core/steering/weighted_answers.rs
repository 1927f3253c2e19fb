//! Deals nodes of unequal weight to answers with several addresses.
//!
//! A client picks any address of its answer, so a node must be in a number of answers that is proportional to its
//! weight. Each node takes that many slots, in an order that depends only on its address, and skips those that are full.
//! A node that joins or leaves therefore moves about 2% of the other nodes' clients. Only integers are used, so all
//! nameservers agree.

use super::slots::SLOTS;
use crate::topology::member_set::MemberSet;

/// How many node slots the answers distinguish. It is the same for all lengths, so that a shorter answer resembles the
/// longer one.
pub(super) const WEIGHTED_SLOTS: u16 = 1024;
const _: () = assert!(WEIGHTED_SLOTS.is_multiple_of(SLOTS as u16));

/// The nodes take their slots in this many turns, so that none is left with only full ones.
const ROUNDS: u64 = 32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WeightedMember {
    pub weight: u64,
    /// A hash of the address.
    pub seed: u64,
    /// The member's index in its pool.
    pub index: usize,
}

struct MemberQuota {
    member: WeightedMember,
    slots: u64,
    taken: u64,
    /// How many of its slots the member has tried.
    position: u16,
}

/// Returns the answer for each of the [`WEIGHTED_SLOTS`], or `None` if the weights allow only one address.
pub(super) fn deal_answers(mut members: Vec<WeightedMember>, max_addresses: u8) -> Option<Vec<MemberSet>> {
    // The lightest go first, because a slot matters most to their share.
    members.sort_unstable();
    let total: u64 = members.iter().map(|member| member.weight).sum();
    let length = (total / members.last()?.weight).min(max_addresses.into());
    if length < 2 {
        return None;
    }

    let mut quotas = Vec::new();
    for member in members {
        let slots = (u64::from(WEIGHTED_SLOTS) * length * member.weight + total / 2) / total;
        quotas.push(MemberQuota { member, slots, taken: 0, position: 0 });
    }

    let length = length as usize;
    let mut answers = vec![MemberSet::EMPTY; WEIGHTED_SLOTS.into()];
    for round in 1..=ROUNDS {
        quotas.iter_mut().for_each(|quota| quota.take_slots(round, &mut answers, length));
    }

    // The members that still lack slots are already in these answers.
    for answer in &mut answers {
        while answer.len() < length {
            let absent = quotas.iter_mut().filter(|quota| !answer.contains(quota.member.index));
            let quota = absent.min_by_key(|quota| ((quota.taken + 1) << 20) / quota.slots.max(1))?;
            answer.insert(quota.member.index);
            quota.taken += 1;
        }
    }
    Some(answers)
}

impl MemberQuota {
    /// A member that needs nearly all slots takes them in the first rounds, as in Pareto sampling (Rosén, 1997).
    fn take_slots(&mut self, round: u64, answers: &mut [MemberSet], length: usize) {
        let all = u64::from(WEIGHTED_SLOTS);
        let wanted = self.slots * round;
        let target = (all * wanted).div_ceil(wanted + (2 * ROUNDS - round) * (all - self.slots));

        while self.taken < target && self.position < WEIGHTED_SLOTS {
            let answer = &mut answers[shuffle_slot(self.member.seed, self.position)];
            self.position += 1;
            if answer.len() < length {
                answer.insert(self.member.index);
                self.taken += 1;
            }
        }
    }
}

/// Returns an element of a pseudorandom permutation of the slots.
fn shuffle_slot(seed: u64, position: u16) -> usize {
    let mask = u64::from(WEIGHTED_SLOTS - 1);
    let mut slot = u64::from(position);
    for key in [seed, seed >> 20, seed >> 40] {
        slot = (slot * (key & mask | 1) + (key >> 10 & mask)) & mask;
        slot ^= slot >> 5;
    }
    slot as usize
}
